//! What was tried without success, and how that is told: which addresses, and why each.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    time::{Duration, Instant},
};

use model::{
    message,
    request::{ApiError, ErrorCode},
    status::Message,
};
use rpc::tls::{Refusal, TlsError};

use super::{ATTEMPT_LIMIT, hedge::HEDGE};
use crate::exit::{Code, Failure};

/// For so long after a manager's last answer somebody is taken to be there.
const BUSY_COUNTS: Duration = Duration::from_secs(60);
/// Longer than a command waits that has no `--timeout` and follows nothing.
const TROUBLE_IS_TOLD: Duration = Duration::from_secs(20);

/// Why a manager could not be asked.
struct Reason {
    text: String,
    /// One side does not know the other's authority.
    is_wrong_ca: bool,
}

/// The fruitless attempts of one call.
pub struct Attempts {
    context: String,
    managers: usize,
    patience: Duration,
    began: Instant,
    /// Per address, the newest reason.
    reasons: BTreeMap<String, Reason>,
    /// Addresses where only a person can help.
    hopeless: BTreeSet<String>,
    /// The last answer of a manager that could not decide, and when it came.
    busy: Option<(ApiError, Instant)>,
    first_trouble: Option<Instant>,
    has_warned: bool,
}

impl Attempts {
    /// Nothing tried yet.
    pub fn new(context: &str, managers: usize, patience: Duration) -> Self {
        Self {
            context: context.into(),
            managers,
            patience,
            began: Instant::now(),
            reasons: BTreeMap::new(),
            hopeless: BTreeSet::new(),
            busy: None,
            first_trouble: None,
            has_warned: false,
        }
    }

    /// A manager answered that it cannot decide.
    pub fn busy(&mut self, error: ApiError) {
        self.first_trouble.get_or_insert_with(Instant::now);
        self.busy = Some((error, Instant::now()));
    }

    /// A manager could not be asked.
    ///
    /// # Errors
    /// No manager can be asked, and trying again would not help: a certificate is refused everywhere.
    pub fn failed(&mut self, address: String, status: &tonic::Status) -> Result<(), Failure> {
        self.first_trouble.get_or_insert_with(Instant::now);
        let tls = TlsError::in_chain(status);
        let retry = tls.as_ref().is_none_or(is_passing);
        let is_wrong_ca = matches!(tls, Some(TlsError::WrongCa | TlsError::Refused(Refusal::UnknownCa)));
        let text = tls.map_or_else(|| status.message().to_owned(), |error| with_causes(&error));
        if retry {
            self.hopeless.remove(&address);
        } else {
            self.hopeless.insert(address.clone());
        }
        self.reasons.insert(address, Reason { text, is_wrong_ca });
        if self.hopeless.len() == self.managers { Err(self.unreachable()) } else { Ok(()) }
    }

    /// How long a manager may take to open a stream: with others to ask, a moment at first, then what it takes.
    pub fn opening_limit(&self) -> Duration {
        if self.managers > 1 && self.reasons.len() < self.managers { HEDGE } else { ATTEMPT_LIMIT }
    }

    /// Every manager was tried once more.
    ///
    /// # Errors
    /// None could be reached for as long as we are patient.
    pub fn round(&self) -> Result<(), Failure> {
        let is_answered = self.busy.as_ref().is_some_and(|(_, at)| at.elapsed() < BUSY_COUNTS);
        if !is_answered && self.began.elapsed() >= self.patience {
            return Err(self.unreachable());
        }
        Ok(())
    }

    /// Tells the user, once, why there has been no answer for a while.
    pub fn warn_if_long(&mut self) {
        if let Some(why) = self.news(TROUBLE_IS_TOLD) {
            crate::output::warn(format!("waiting: {why}"));
        }
    }

    /// What is wrong, once it has been for so long; only once.
    fn news(&mut self, after: Duration) -> Option<String> {
        if self.first_trouble?.elapsed() < after || std::mem::replace(&mut self.has_warned, true) {
            return None;
        }
        Some(self.busy.as_ref().map_or_else(|| self.nobody(), |(error, _)| error.message.clone()).to_string())
    }

    /// The time is over.
    pub fn deadline(self, is_read: bool) -> Failure {
        if let Some((error, _)) = self.busy {
            return error.into();
        }
        if !self.reasons.is_empty() {
            return self.unreachable();
        }
        let message = if is_read { message!(NoAnswerInTime) } else { message!(NotDecidedInTime) };
        ApiError::new(ErrorCode::Deadline, message).into()
    }

    fn nobody(&self) -> Message {
        message!(NoManagerReachable { context: self.context })
    }

    fn unreachable(&self) -> Failure {
        // A refusal can get lost with its connection: that of one manager speaks for those that said nothing.
        let code = if self.hopeless.is_empty() { Code::ERROR } else { Code::DENIED };
        let mut message = format!("{}:", self.nobody());
        for (address, reason) in &self.reasons {
            message.push_str(&format!("\n  {address}: {}", reason.text));
        }
        if self.reasons.values().any(|reason| reason.is_wrong_ca) {
            message.push_str(
                "\nIf the cluster's authority was replaced, ask an admin for another certificate or deploy token, or log \
                 in with its new certificate.",
            );
        }
        Failure { reason: self.nobody(), ..Failure::new(code, message) }
    }
}

/// The error and what caused it, in one line.
fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        text.push_str(&format!(": {inner}"));
        cause = inner.source();
    }
    text
}

/// Whether another try may succeed without anybody's doing.
fn is_passing(error: &TlsError) -> bool {
    matches!(error, TlsError::Unreachable { .. } | TlsError::TimedOut { .. } | TlsError::Closed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_names_every_address_and_why() {
        let mut attempts = Attempts::new("prod", 2, Duration::ZERO);
        attempts.failed("a:1".into(), &tonic::Status::unavailable("connection refused")).unwrap();
        attempts.failed("b:2".into(), &tonic::Status::unavailable("no route to host")).unwrap();
        let failure = attempts.round().unwrap_err();
        for part in ["prod", "a:1: connection refused", "b:2: no route to host"] {
            assert!(failure.message.contains(part), "{failure}");
        }
        assert_eq!(failure.code, Code::ERROR);
    }

    #[test]
    fn who_waits_is_told_once_that_nobody_answers() {
        let mut attempts = Attempts::new("prod", 1, Duration::ZERO);
        assert_eq!(attempts.news(Duration::ZERO), None);
        attempts.failed("a:1".into(), &tonic::Status::unavailable("connection refused")).unwrap();
        let told =
            [TROUBLE_IS_TOLD, Duration::ZERO, Duration::ZERO].map(|after| attempts.news(after).is_some());
        assert_eq!(told, [false, true, false]);
    }

    #[test]
    fn a_refusal_counts_although_other_managers_say_nothing() {
        let mut attempts = Attempts::new("prod", 2, Duration::ZERO);
        attempts.failed("a:1".into(), &tonic::Status::unavailable("transport error")).unwrap();
        let refused = tonic::Status::from_error(Box::new(TlsError::WrongCa));
        attempts.failed("b:2".into(), &refused).unwrap();
        let failure = attempts.round().unwrap_err();
        assert_eq!(failure.code, Code::DENIED);
        assert!(failure.message.contains("authority was replaced"), "{failure}");
    }

    #[test]
    fn while_a_manager_answers_without_a_leader_the_patience_is_the_deadline() {
        let mut attempts = Attempts::new("prod", 1, Duration::ZERO);
        attempts.busy(ApiError::new(
            ErrorCode::NotLeader,
            message!(LoggedError { detail: "no leader is known" }),
        ));
        assert!(attempts.round().is_ok());
        let failure = attempts.deadline(true);
        assert!(
            failure.message.contains("no leader is known") && failure.message.contains("--stale"),
            "{failure}"
        );
    }
}
