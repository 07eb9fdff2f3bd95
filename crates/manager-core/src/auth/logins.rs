//! Logins: somebody without a certificate proves oneself to a directory or an issuer, and becomes a user for some hours.
//!
//! The leader has the proof judged, through its shell; which groups have which roles is decided here, by the method as it was
//! declared when the proof was judged. What is wrong about a name and a password is said in one sentence whichever it is.
//!
//! A directory locks whoever fails too often. So a name that failed some times is not asked about for a while, whoever asks
//! and from wherever: nobody locks another's account through us. Nor does that keep a person out: where somebody was let in lately,
//! the name has a try of its own. All of it is soft: a new leader counts anew.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use model::{
    command::Command,
    login::{LogInRequest, LoginMethod, LoginOffer, Password, Proof, Provider, user_name},
    message,
    request::{ApiError, ErrorCode, LoginMethodView, RegistrySaid, Request, Waiting},
    status::SubjectKind,
    time::{ClusterTime, Instant},
};
use planted::Bug;
use store::Store;

use crate::effects::proposals::Refused;
use crate::{
    Action, LoginAnswer, LoginQuestion, LoginRefusal, Proven, SpaceState,
    audit::Audit,
    auth::Auth,
    effects::{
        Effects,
        ask::{Ask, Asked},
        certificate_request::{Admitted, Issue, Subject},
        proposals::Purpose,
    },
    pki::Pki,
    raft::Raft,
};

/// Questions under way at once.
const MAX_OPEN: usize = 64;
/// Attempts of one login, which clients repeat while nobody answers.
const MAX_ATTEMPTS: usize = 8;
/// Failures of one name: fewer than any directory locks for.
const MAX_FAILURES: u32 = 3;
/// Failures beyond, from where the name was let in last.
const OWN_FAILURES: u32 = 1;
/// For so long they count.
const MEMORY: Duration = Duration::from_secs(600);
/// Names that are remembered; beyond, the one whose failure is the oldest is forgotten.
const MAX_NAMES: usize = 4_096;
/// A directory is asked for a few things in turn, and may be far away; the shell gives up earlier.
const PATIENCE: Duration = Duration::from_secs(15);
/// Tokens that were used and name no key, until they have ended.
const MAX_USED: usize = 4_096;

struct Open {
    /// All attempts of one login.
    asks: Vec<Ask>,
    method: String,
    set: ClusterTime,
    /// Whose failures count, for a password, and from where they come.
    name: Option<Tried>,
    until: Instant,
}

#[derive(Clone, Copy)]
struct Failures {
    count: u32,
    since: Instant,
}

/// A name, and the address from which somebody brings it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Tried {
    name: String,
    source: Option<String>,
}

/// What is asked, and what failed lately.
#[derive(Default)]
pub(crate) struct Logins {
    open: BTreeMap<u64, Open>,
    failures: BTreeMap<String, Failures>,
    /// From where each name was let in last.
    homes: BTreeMap<String, String>,
    used: VecDeque<String>,
    said: BTreeMap<String, RegistrySaid>,
}

impl Logins {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.open.values().map(|open| open.until).min()
    }

    /// Counts a try of a name before it is made, so that many at once count as many in turn.
    ///
    /// # Errors
    /// How long nobody is asked about this name.
    fn try_name(&mut self, tried: &Tried, now: Instant) -> Result<(), Duration> {
        let Tried { name, source } = tried;
        self.failures.retain(|_, failures| now.since(failures.since) < MEMORY);
        let is_home = source.is_some() && self.homes.get(name) == source.as_ref();
        let most = if is_home { MAX_FAILURES + OWN_FAILURES } else { MAX_FAILURES };
        if self.failures.len() >= MAX_NAMES && !self.failures.contains_key(name) {
            let oldest = self.failures.iter().min_by_key(|(_, failures)| failures.since);
            if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
                self.failures.remove(&oldest);
            }
        }
        let failures = self.failures.entry(name.clone()).or_insert(Failures { count: 0, since: now });
        if failures.count >= most {
            return Err(MEMORY.saturating_sub(now.since(failures.since)));
        }
        failures.count += 1;
        Ok(())
    }

    /// Nobody judged the try.
    fn forgive(&mut self, tried: &Tried) {
        if let Some(failures) = self.failures.get_mut(&tried.name) {
            failures.count = failures.count.saturating_sub(1);
        }
    }

    /// The try was right.
    fn welcome(&mut self, tried: Tried) {
        let Tried { name, source } = tried;
        self.failures.remove(&name);
        if let Some(source) =
            source.filter(|_| self.homes.len() < MAX_NAMES || self.homes.contains_key(&name))
        {
            self.homes.insert(name, source);
        }
    }

    /// Whether a proof comes for the first time.
    fn is_new(&mut self, once: &str) -> bool {
        if self.used.iter().any(|used| used == once) {
            return false;
        }
        if self.used.len() >= MAX_USED {
            self.used.pop_front();
        }
        self.used.push_back(once.to_owned());
        true
    }
}

impl Auth {
    /// Takes a login; this member leads and serves.
    pub(crate) fn log_in(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        audit: &mut Audit,
        pki: &Pki,
        ask: Ask,
    ) {
        let asked = Asked::of(&ask);
        if let Err(error) = self.ask_login(raft, effects, pki, ask) {
            audit.refuse(raft, effects, &asked, error);
        }
    }

    fn ask_login(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        mut ask: Ask,
    ) -> Result<(), ApiError> {
        if raft.space() != SpaceState::Enough {
            let message = message!(LoginDiskFull);
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        let Request::LogIn(login) = &mut ask.request else {
            return Err(ApiError::internal("a change was taken for a proof"));
        };
        let now = raft.now().mono;
        let method = raft.store().login_method(&login.method).cloned().ok_or_else(|| {
            let message = message!(LoginMethodUnknown { method: login.method });
            ApiError::new(ErrorCode::NotFound, message)
        })?;
        let password = pki.searcher(raft, &method)?;
        let unavailable = || ApiError::new(ErrorCode::Unavailable, message!(LeaderJustChanged));
        let lead = self.lead.as_mut().ok_or_else(unavailable)?;
        let is_same = |other: &Ask| {
            let same_key = matches!(&other.request, Request::LogIn(known) if known.csr == login.csr);
            other.request_id == ask.request_id && same_key
        };
        let same = |open: &&mut Open| ask.request_id.is_some() && open.asks.iter().any(is_same);
        // Another attempt of the same login: who judges it is asked once.
        if let Some(open) = lead.logins.open.values_mut().find(same) {
            open.asks.retain(|other| effects.is_open(other.handle));
            if open.asks.len() >= MAX_ATTEMPTS {
                return Err(ApiError::new(ErrorCode::Exhausted, message!(LoginInProgress)));
            }
            let LogInRequest { proof, .. } = &mut **login;
            *proof = blank(proof);
            open.asks.push(ask);
            return Ok(());
        }
        if lead.logins.open.len() >= MAX_OPEN {
            let message = message!(TooManyLogins { max: MAX_OPEN });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        let name = match &login.proof {
            Proof::Password { user, .. } => Some(Tried {
                name: format!("{}:{}", login.method, user.to_ascii_lowercase()),
                source: ask.origin.source.clone(),
            }),
            Proof::IdToken(_) => None,
        };
        if let Some(tried) = &name
            && let Err(left) = lead.logins.try_name(tried, now)
        {
            // Tries that nobody has judged yet may all be right.
            if lead.logins.open.values().flat_map(|open| &open.name).any(|other| other.name == tried.name) {
                let message = message!(OtherLoginsInProgress);
                return Err(ApiError::new(ErrorCode::Unavailable, message));
            }
            let message = message!(LoginThrottled { seconds: left.as_secs().max(1) });
            return Err(ApiError::new(ErrorCode::Exhausted, message));
        }
        let blank = blank(&login.proof);
        let proof = std::mem::replace(&mut login.proof, blank);
        let csr = login.csr.clone();
        let LoginMethod { spec, set, .. } = method;
        let job = effects.next_id();
        let open = Open { asks: vec![ask], method: spec.name.clone(), set, name, until: now + PATIENCE };
        if let Some(lead) = &mut self.lead {
            lead.logins.open.insert(job, open);
        }
        let question = LoginQuestion { method: spec, password, proof, csr };
        effects.act(Action::AskLogin { job, question: Box::new(question) });
        Ok(())
    }

    pub(crate) fn on_login_answered(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        audit: &mut Audit,
        pki: &mut Pki,
        job: u64,
        answer: LoginAnswer,
    ) {
        let at = raft.cluster_time();
        let Some(lead) = &mut self.lead else { return };
        let Some(Open { asks, method, set, name, .. }) = lead.logins.open.remove(&job) else { return };
        let problem = match &answer {
            Err(LoginRefusal::Unreachable(why)) => Some(why.clone()),
            _ => None,
        };
        lead.logins.said.insert(method.clone(), RegistrySaid { at, problem });
        if let Some(tried) = name {
            match &answer {
                Ok(_) => lead.logins.welcome(tried),
                Err(LoginRefusal::Unusable(_) | LoginRefusal::Unreachable(_)) => lead.logins.forgive(&tried),
                Err(LoginRefusal::Wrong(_)) => {}
            }
        }
        let admitted = answer.and_then(|proven| match &proven.once {
            Some(once) if !lead.logins.is_new(once) => {
                Err(LoginRefusal::Wrong("the ID token was used before: log in again".into()))
            }
            _ => Ok(proven),
        });
        let admitted = match admitted {
            Ok(proven) => admit_login(raft.store(), effects, &method, set, proven),
            Err(LoginRefusal::Wrong(why)) => {
                Err(ApiError::new(ErrorCode::Unauthenticated, message!(LoginRefused { detail: why })))
            }
            Err(LoginRefusal::Unusable(why)) => {
                Err(ApiError::new(ErrorCode::Denied, message!(LoginUnusable { detail: why })))
            }
            Err(LoginRefusal::Unreachable(why)) => {
                effects.warn(format!("login method {method} cannot judge anybody: {why}"));
                let message = message!(LoginMethodUnreachable { method });
                Err(ApiError::new(ErrorCode::Conflict, message))
            }
        };
        let (mut asks, left): (VecDeque<_>, VecDeque<_>) =
            asks.into_iter().partition(|ask| effects.is_open(ask.handle));
        // One login is recorded once: its other attempts are answered alike.
        let Some(first) = asks.pop_front() else {
            // Or passwords could be tried without a record.
            let why = message!(LoginAbandoned);
            let error = admitted.err().unwrap_or_else(|| ApiError::new(ErrorCode::Conflict, why));
            if let Some(ask) = left.front() {
                audit.refuse(raft, effects, &Asked::of(ask), error);
            }
            return;
        };
        match admitted {
            Ok(admitted) => {
                for ask in std::iter::once(first).chain(asks) {
                    let_in(raft, effects, audit, pki, ask, admitted.clone());
                }
            }
            Err(error) => {
                let handles = asks.iter().chain([&first]).map(|ask| ask.handle).collect();
                audit.refuse_attempts(raft, effects, &Asked::of(&first), Refused { handles, error });
            }
        }
    }

    /// Nobody waits longer than the patience, whatever the shell does.
    pub(crate) fn expire_logins(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        audit: &mut Audit,
        pki: &mut Pki,
    ) {
        let now = raft.now().mono;
        let Some(lead) = &self.lead else { return };
        let late: Vec<u64> =
            lead.logins.open.iter().filter(|(_, open)| open.until <= now).map(|(job, _)| *job).collect();
        for job in late {
            let why = format!("it did not answer within {} s", PATIENCE.as_secs());
            self.on_login_answered(raft, effects, audit, pki, job, Err(LoginRefusal::Unreachable(why)));
        }
    }

    /// The lead ends: who waits asks the next leader.
    pub(super) fn end_logins(&mut self, effects: &mut Effects) {
        let Some(lead) = &mut self.lead else { return };
        let open = std::mem::take(&mut lead.logins.open);
        for ask in open.into_values().flat_map(|open| open.asks) {
            let message = message!(LeaderChanged);
            effects.reply(ask.handle, Err(ApiError::new(ErrorCode::Unavailable, message)));
        }
    }

    /// Methods that could not judge their last login. Why is for admins only.
    pub(crate) fn logins_waiting(&self, store: &Store) -> impl Iterator<Item = Waiting> {
        self.lead.iter().flat_map(|lead| &lead.logins.said).filter_map(|(name, said)| {
            store.login_method(name).filter(|method| said.problem.is_some() && method.set <= said.at)?;
            let why = message!(LoginMethodFailed { name });
            Some(Waiting::new(SubjectKind::Cluster.named(format!("login method {name}")), why, said.at))
        })
    }

    pub(crate) fn login_method_views(&self, raft: &Raft) -> Vec<LoginMethodView> {
        let now = raft.expiry_time();
        let said = |name: &str| self.lead.as_ref().and_then(|lead| lead.logins.said.get(name).cloned());
        let users = |name: &str| {
            let origins = raft.store().users().iter().filter_map(|user| user.origin.as_ref());
            let present = origins.filter(|origin| origin.method == name && origin.expires > now).count();
            u32::try_from(present).unwrap_or(u32::MAX)
        };
        let view = |LoginMethod { spec, by, set, .. }: &LoginMethod| LoginMethodView {
            spec: spec.clone(),
            by: by.clone(),
            set: *set,
            users: users(&spec.name),
            // What was seen of an earlier declaration says nothing of this one.
            said: said(&spec.name).filter(|said| said.at >= *set),
        };
        raft.store().login_methods().iter().map(view).collect()
    }
}

/// Which roles the groups of somebody have here.
fn admit_login(
    store: &Store,
    effects: &mut Effects,
    method: &str,
    set: ClusterTime,
    proven: Proven,
) -> Result<Admitted, ApiError> {
    let Proven { user, subject, groups, .. } = proven;
    let name = user_name(method, &user).map_err(|why| {
        ApiError::new(ErrorCode::Denied, message!(LoginNameInvalid { method, detail: why }))
    })?;
    let is_same = |declared: &&LoginMethod| declared.set == set || planted::is(Bug::StaleLogin);
    let declared = store.login_method(method).filter(is_same);
    let declared = declared.ok_or_else(|| {
        let message = message!(LoginMethodChanged { name: method });
        ApiError::new(ErrorCode::Conflict, message)
    })?;
    let roles = declared.spec.roles_of(&groups);
    let is_directory = matches!(declared.spec.provider, Provider::Ldap(_));
    let mut outdated = Vec::new();
    for user in store.users() {
        let Some(origin) = user.origin.as_ref().filter(|origin| origin.method == method) else {
            continue;
        };
        let is_it = origin.subject == subject;
        // A name means one entry of a directory: the earlier one has moved, or lost the name.
        let has_moved = is_directory && !is_it && user.spec.name == name;
        if user.disabled && has_moved && !roles.is_empty() {
            store.known_user(user.id, &name)?;
        }
        // The roles of an earlier login end too. A disabled user has none, and stays disabled.
        if !user.disabled && (has_moved || (is_it && roles.is_empty())) {
            outdated.push(user.id);
        }
    }
    for id in outdated {
        effects.propose_own(Command::RemoveUser { id }, Purpose::Nobody);
    }
    if roles.is_empty() {
        let none = if groups.is_empty() { " (it names no group at all)" } else { "" };
        let message = message!(NoRoleForGroups { name, none });
        return Err(ApiError::new(ErrorCode::Denied, message));
    }
    Ok(Admitted { method: method.to_owned(), set, subject, name, roles })
}

fn let_in(
    raft: &Raft,
    effects: &mut Effects,
    audit: &mut Audit,
    pki: &mut Pki,
    ask: Ask,
    admitted: Admitted,
) {
    let Request::LogIn(login) = &ask.request else { return };
    let issue = Issue {
        handle: ask.handle,
        request_id: ask.request_id,
        actor: ask.identity.clone(),
        csr: login.csr.clone(),
        subject: Subject::Proven(Box::new(admitted)),
        origin: ask.origin.clone(),
        key: None,
    };
    if let Err(error) = pki.queue_issue(issue) {
        audit.refuse(raft, effects, &Asked::of(&ask), error);
    }
}

pub(crate) fn login_offers(store: &Store) -> Vec<LoginOffer> {
    store.login_methods().iter().map(|method| method.spec.offer()).collect()
}

/// The same without what is secret, for what is told of it.
fn blank(proof: &Proof) -> Proof {
    match proof {
        Proof::Password { user, .. } => Proof::Password { user: user.clone(), password: Password::default() },
        Proof::IdToken(_) => Proof::IdToken(Password::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Instant {
        Instant(secs * 1_000_000_000)
    }

    fn tried(name: &str) -> Tried {
        from(name, "10.0.0.9")
    }

    fn from(name: &str, source: &str) -> Tried {
        Tried { name: name.into(), source: Some(source.into()) }
    }

    #[test]
    fn a_name_that_failed_is_left_alone_for_a_while_and_others_are_not() {
        let mut logins = Logins::default();
        for _ in 0..MAX_FAILURES {
            assert_eq!(logins.try_name(&tried("ldap:ann"), at(0)), Ok(()));
        }
        assert_eq!(logins.try_name(&tried("ldap:ann"), at(60)), Err(MEMORY - Duration::from_secs(60)));
        assert_eq!(logins.try_name(&tried("ldap:bob"), at(60)), Ok(()));
        assert_eq!(logins.try_name(&tried("ldap:ann"), at(MEMORY.as_secs())), Ok(()));
    }

    #[test]
    fn failures_from_elsewhere_keep_nobody_out_where_he_was_let_in_before() {
        let mut logins = Logins::default();
        logins.welcome(from("ldap:ann", "10.0.0.1"));
        for _ in 0..MAX_FAILURES {
            assert_eq!(logins.try_name(&from("ldap:ann", "10.6.6.6"), at(0)), Ok(()));
        }
        assert!(logins.try_name(&from("ldap:ann", "10.6.6.7"), at(0)).is_err());
        assert_eq!(logins.try_name(&from("ldap:ann", "10.0.0.1"), at(0)), Ok(()));
        assert!(
            logins.try_name(&from("ldap:ann", "10.0.0.1"), at(0)).is_err(),
            "a directory would lock the name"
        );
    }

    #[test]
    fn what_was_right_or_judged_by_nobody_is_no_failure() {
        let mut logins = Logins::default();
        let ann = tried("ldap:ann");
        for _ in 0..10 {
            assert_eq!(logins.try_name(&ann, at(0)), Ok(()));
            logins.forgive(&ann);
        }
        for _ in 0..MAX_FAILURES {
            assert_eq!(logins.try_name(&ann, at(0)), Ok(()));
        }
        logins.welcome(ann.clone());
        assert_eq!(logins.try_name(&ann, at(0)), Ok(()));
    }

    #[test]
    fn names_that_are_remembered_are_bounded() {
        let mut logins = Logins::default();
        for number in 0..=MAX_NAMES as u64 {
            let tried = tried(&format!("ldap:u{number}"));
            assert_eq!(logins.try_name(&tried, at(0)), Ok(()));
        }
        assert_eq!(logins.failures.len(), MAX_NAMES);
    }

    #[test]
    fn a_proof_that_names_no_key_is_taken_once() {
        let mut logins = Logins::default();
        assert!(logins.is_new("a") && logins.is_new("b") && !logins.is_new("a"));
    }
}
