//! How a command fails: one type that carries the message, every problem, and the exit code that scripts branch on.
//!
//! 0 done, 1 error, 2 invalid, 3 rolled back or paused, 4 denied, 5 busy or conflict, 6 frozen, 7 deadline,
//! 130 interrupted, 141 nobody reads the output.

use std::{fmt, io};

use model::{
    message,
    request::{ApiError, ErrorCode},
    status::{Message, ReasonCode},
    validate::Problem,
};
use spec_flags::InputError;

/// An exit code of `orchctl`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Code(pub u8);

impl Code {
    /// Done.
    pub const DONE: Self = Self(0);
    /// Something else went wrong.
    pub const ERROR: Self = Self(1);
    /// The request or the command line must be mended.
    pub const INVALID: Self = Self(2);
    /// The rollout failed: it was paused or rolled back.
    pub const ROLLED_BACK: Self = Self(3);
    /// Not allowed, or not accepted as who one claims to be.
    pub const DENIED: Self = Self(4);
    /// It changed meanwhile, or something else is under way.
    pub const CONFLICT: Self = Self(5);
    /// Waited long enough; the change goes on.
    pub const DEADLINE: Self = Self(7);
    /// Ctrl-C; the change goes on.
    pub const INTERRUPTED: Self = Self(130);
}

/// Why a command did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The exit code.
    pub code: Code,
    /// What is wrong, and what to do; several lines where that helps.
    pub message: String,
    /// Every problem of a spec or a command line, each with its path.
    pub problems: Vec<Problem>,
    /// The API's word, where it was the API that refused.
    pub api: Option<ErrorCode>,
    /// The reason, for programs; empty for a fault in the command line or on this machine.
    pub reason: Message,
}

impl Failure {
    /// A failure without details.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), problems: Vec::new(), api: None, reason: Message::NONE }
    }

    /// Whether a field of the reason, or of one of the problems, names an object.
    pub fn names(&self, name: &str) -> bool {
        let goes_on = |letter: char| letter.is_alphanumeric() || "-_=".contains(letter);
        let is_word = |text: &str, at: usize| {
            !text[..at].ends_with(goes_on) && !text[at + name.len()..].starts_with(goes_on)
        };
        self.values().iter().any(|text| text.match_indices(name).any(|(at, _)| is_word(text, at)))
    }

    /// The values of the fields of the reason and of the problems.
    pub fn values(&self) -> Vec<String> {
        let problems = self.problems.iter().flat_map(|problem| problem.with_path().values());
        self.reason.values().into_iter().chain(problems).collect()
    }

    /// Whether this reason is in the failure or in one of its problems.
    pub fn has(&self, code: ReasonCode) -> bool {
        self.reason.has(code) || self.problems.iter().any(|problem| problem.message.has(code))
    }

    /// A failure with a reason.
    pub fn of(code: Code, reason: Message) -> Self {
        Self { reason: reason.clone(), ..Self::new(code, reason.to_string()) }
    }

    /// A failure that no other code describes.
    pub fn error(message: impl Into<String>) -> Self {
        Self::new(Code::ERROR, message)
    }

    /// A wrong command line or file.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::INVALID, message)
    }

    /// A file or directory that could not be read or written.
    pub fn file(doing: &str, path: &std::path::Path, error: &io::Error) -> Self {
        Self::error(format!("cannot {doing} {}: {error}", path.display()))
    }

    /// As the failure of a command whose exit code 1 says that something differs: 2, as with
    /// diff(1).
    pub fn of_comparison(self) -> Self {
        Self { code: if self.code == Code::ERROR { Code::INVALID } else { self.code }, ..self }
    }

    /// The failure as the one JSON document of `--json`.
    pub fn to_json(&self) -> serde_json::Value {
        let reason = match self.reason.some() {
            Some(reason) => reason.clone(),
            None if self.code == Code::INVALID => message!(InvalidUsage),
            None => message!(CommandFailed),
        };
        let mut error = serde_json::json!({ "exit": self.code.0, "code": self.api, "metadata": {}, "problems": self.problems });
        let fields = serde_json::json!(reason).as_object().cloned().unwrap_or_default();
        fields.into_iter().for_each(|(name, value)| error[name] = value);
        error["message"] = self.message.as_str().into();
        serde_json::json!({ "error": error })
    }
}

/// The failures of a command that names several objects.
#[derive(Debug, Default)]
pub struct Failures(Option<Failure>);

impl Failures {
    /// Adds one; returns whether it is about its object alone, so that the next is worth a try.
    pub fn goes_on_after(&mut self, failure: Failure) -> bool {
        let goes_on =
            matches!(failure.api, Some(ErrorCode::NotFound | ErrorCode::Conflict | ErrorCode::Denied));
        self.0 = Some(match self.0.take() {
            None => failure,
            Some(first) => {
                let message = format!("{first}\n{failure}");
                // Scripts take "not found" for done: it must not hide anything worse.
                let worst = if first.api == Some(ErrorCode::NotFound) { failure } else { first };
                Failure { message, problems: Vec::new(), ..worst }
            }
        });
        goes_on
    }

    /// # Errors
    /// There was any; with all their messages.
    pub fn into_result(self) -> Result<(), Failure> {
        self.0.map_or(Ok(()), Err)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        let told = matches!(&self.problems[..], [only] if self.message.starts_with(&only.to_string()));
        if !told {
            for problem in &self.problems {
                write!(f, "\n  {problem}")?;
            }
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        let mut message = error.message.to_string();
        match error.code {
            ErrorCode::NotLeader => {
                message.push_str("\nno manager can decide right now (no leader or no quorum); reads still work with --stale");
            }
            ErrorCode::Deadline => {
                message.push_str("\nit may still happen: look before you repeat it");
            }
            ErrorCode::Internal => {
                message.push_str("\nthis is a defect of ours; the manager's log says more")
            }
            _ => {}
        }
        Self {
            code: Code(error.code.exit_code()),
            message,
            problems: error.problems,
            api: Some(error.code),
            reason: error.message,
        }
    }
}

impl From<InputError> for Failure {
    fn from(InputError { message, problems, is_unreadable }: InputError) -> Self {
        let code = if is_unreadable { Code::ERROR } else { Code::INVALID };
        let failure = if problems.is_empty() { Self::new(code, "") } else { problems.into() };
        Self { message, ..failure }
    }
}

impl From<Vec<Problem>> for Failure {
    fn from(problems: Vec<Problem>) -> Self {
        let message = match &problems[..] {
            [only] => only.to_string(),
            _ => format!("{} problems:", problems.len()),
        };
        Self {
            code: Code::INVALID,
            message,
            reason: ApiError::from(problems.clone()).message,
            problems,
            api: Some(ErrorCode::Invalid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(path: &str) -> Problem {
        Problem { path: path.into(), message: message!(LoggedError { detail: "is wrong" }) }
    }

    #[test]
    fn every_problem_is_printed_and_a_single_one_only_once() {
        let two = Failure::from(vec![problem("a"), problem("b")]);
        assert_eq!(two.to_string(), "2 problems:\n  a: is wrong\n  b: is wrong");
        assert_eq!(Failure::from(vec![problem("a")]).to_string(), "a: is wrong");
        assert_eq!(two.code, Code::INVALID);
    }

    #[test]
    fn each_refusal_has_the_exit_code_that_scripts_branch_on() {
        let exit = |code| Failure::from(ApiError::new(code, message!(LoggedError { detail: "x" }))).code.0;
        let expected = [
            (ErrorCode::Invalid, 2),
            (ErrorCode::NotFound, 1),
            (ErrorCode::Denied, 4),
            (ErrorCode::Unauthenticated, 4),
            (ErrorCode::Conflict, 5),
            (ErrorCode::AlreadyExists, 5),
            (ErrorCode::Frozen, 6),
            (ErrorCode::Deadline, 7),
            (ErrorCode::Unavailable, 1),
        ];
        for (code, number) in expected {
            assert_eq!(exit(code), number, "{code:?}");
        }
    }

    #[test]
    fn without_a_quorum_the_message_points_to_stale_reads() {
        let failure =
            Failure::from(ApiError::new(ErrorCode::NotLeader, message!(LoggedError { detail: "no leader" })));
        assert!(failure.to_string().contains("--stale"), "{failure}");
        let other = Failure::from(ApiError::new(
            ErrorCode::Unavailable,
            message!(LoggedError { detail: "the issuer is away" }),
        ));
        assert_eq!(other.to_string(), "the issuer is away");
    }
}
