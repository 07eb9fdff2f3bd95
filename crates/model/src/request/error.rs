//! Why a request is refused.

use serde::{Deserialize, Serialize};

use crate::{
    id::MemberId,
    message,
    problems::Problem,
    status::{Message, ReasonCode},
};

/// How a request is refused, by what the caller can do about it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ErrorCode {
    /// Mend the request.
    Invalid,
    /// There is no such thing.
    NotFound,
    /// The name is taken.
    AlreadyExists,
    /// It changed meanwhile, or something else is under way: read again, retry.
    Conflict,
    /// Not allowed to.
    Denied,
    /// No certificate, or one that is not accepted.
    Unauthenticated,
    /// A beam-time window forbids it.
    Frozen,
    /// Not decided in time. It may still happen: ask again with the same request id.
    Deadline,
    /// No leader or no quorum right now: retry.
    Unavailable,
    /// This manager does not lead: ask the leader.
    NotLeader,
    /// A bound was reached, named in the message: disk, queue, history.
    Exhausted,
    /// A defect of ours.
    Internal,
}

impl ErrorCode {
    /// The exit code of `orchctl`: 1 error, 2 invalid, 4 denied, 5 busy or conflict, 6 frozen, 7 deadline.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Invalid => 2,
            Self::Denied | Self::Unauthenticated => 4,
            Self::AlreadyExists | Self::Conflict => 5,
            Self::Frozen => 6,
            Self::Deadline => 7,
            Self::NotFound | Self::Unavailable | Self::NotLeader | Self::Exhausted | Self::Internal => 1,
        }
    }
}

/// A refusal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// What kind.
    pub code: ErrorCode,
    /// What is wrong and what to do.
    #[serde(flatten)]
    pub message: Message,
    /// Every problem of a spec, each with its path.
    pub problems: Vec<Problem>,
    /// With [`ErrorCode::NotLeader`]: who leads.
    pub leader: Option<MemberId>,
}

impl ApiError {
    /// A refusal without details.
    pub fn new(code: ErrorCode, message: Message) -> Self {
        Self { code, message, problems: Vec::new(), leader: None }
    }

    /// A defect of Orch itself.
    pub fn internal(detail: impl std::fmt::Display) -> Self {
        Self::new(ErrorCode::Internal, message!(InternalError { detail }))
    }

    /// A request that cannot be read, such as a parameter of the wrong form.
    pub fn malformed(detail: impl std::fmt::Display) -> Self {
        Self::new(ErrorCode::Invalid, message!(MalformedRequest { detail }))
    }

    /// Whether this reason is in the error or in one of its problems.
    pub fn has(&self, code: ReasonCode) -> bool {
        self.message.has(code) || self.problems.iter().any(|problem| problem.message.has(code))
    }
}

impl From<Vec<Problem>> for ApiError {
    fn from(problems: Vec<Problem>) -> Self {
        let count = problems.len();
        let message = match &problems[..] {
            [only] => only.with_path(),
            _ => message!(InvalidRequest { count }),
        };
        Self { code: ErrorCode::Invalid, message, problems, leader: None }
    }
}
