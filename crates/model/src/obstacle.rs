//! What stands against a change, where clients act on it and the code of the refusal does not tell.
//!
//! Managers of older versions say it in words alone, and applying an entry must refuse it in the
//! same words everywhere. So these words must not change. Who refuses takes them from here; those
//! of a quota are held by the tests of `policy::quota`.

use crate::problems::Problem;

/// The command that makes a service forget its earlier releases.
pub const SETTLE: &str = "orchctl deploy settle";
/// Who may still mount what a service declares no longer.
pub const TASK_OR_WAY_BACK: &str = "a task or a way back";
/// Follows whom to ask, in each breach that a grant would end.
pub(crate) const CAN_GRANT: &str = ", who can grant it: ";
/// Ends the refusal of a change that has only come at a bad moment.
pub const ASK_AGAIN: &str = "ask again";
/// Follows the object in [`Rejection::Stale`](crate::command::Rejection::Stale).
pub(crate) const HAS_CHANGED: &str = "has changed: decided on version";
const THERE_IS_NO: &str = "there is no ";

/// Why something is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// A quota of a policy is used up.
    Quota,
    /// A rule, by default or of a policy, from which a grant makes an exception.
    Grant,
    /// A declaration names something that is not there: see [`missing`].
    Missing,
    /// What is to be removed is kept for an earlier release of a service, or for its tasks.
    WayBack,
    /// The object has changed between the decision and its entry in the log.
    Changed,
}

impl Obstacle {
    /// Whether the message of a refusal, or of one of its problems, tells of it.
    pub fn is_in(self, message: &str) -> bool {
        match self {
            // A breach names its rule in brackets.
            Self::Quota => message.contains("(quota."),
            Self::Grant => message.contains(CAN_GRANT),
            Self::Missing => message.contains(THERE_IS_NO),
            Self::WayBack => message.contains(SETTLE) || message.contains(TASK_OR_WAY_BACK),
            Self::Changed => message.contains(HAS_CHANGED),
        }
    }
}

/// Ends the refusal of a port that the way back of a service's unfinished release needs.
pub fn port_kept_by(service: &str) -> String {
    format!("of service {service} goes back; take it when that is done")
}

/// The problem of a declaration that names what is not there.
pub fn missing(path: String, what: &str, advice: &str) -> Problem {
    Problem { path, message: format!("{THERE_IS_NO}{what}; {advice}") }
}
