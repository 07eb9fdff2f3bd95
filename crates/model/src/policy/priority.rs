//! Ulimits that let a process take the CPU from everything else on its node, the agent included.
//!
//! They give the same power as the capability `SYS_NICE`, so the same grant allows them.

use super::{Grants, admit::Judge};
use crate::service::container::Ulimit;

const CAPABILITY: &str = "SYS_NICE";
/// The lowest nice value that a process may set is 20 minus its limit; see getrlimit(2).
const NICE_ZERO: i64 = 20;

impl Judge<'_> {
    pub(super) fn priorities(&mut self) {
        let allows = |grants: &Grants| {
            grants.privileged || grants.capabilities.iter().any(|name| name == CAPABILITY || name == "ALL")
        };
        if self.is_granted(allows) {
            return;
        }
        for (position, ulimit) in self.new.template.container.ulimits.iter().enumerate() {
            let Some(effect) = raised_priority(ulimit) else { continue };
            let Ulimit { name, soft, hard } = ulimit;
            let path = format!("template.container.ulimits[{position}]");
            let message = format!("ulimit {name}={soft}:{hard} allows {effect} and needs a grant");
            let flag = format!("--grant-cap {CAPABILITY}");
            self.needs_grant(("grants.capabilities", &flag), None, path, message);
        }
    }
}

fn raised_priority(ulimit: &Ulimit) -> Option<&'static str> {
    // A process can raise its soft limit to the hard one; -1 is unlimited.
    let exceeds = |harmless| [ulimit.soft, ulimit.hard].iter().any(|limit| !(0..=harmless).contains(limit));
    match ulimit.name.as_str() {
        "rtprio" if exceeds(0) => Some("real-time scheduling"),
        "nice" if exceeds(NICE_ZERO) => Some("negative nice values"),
        _ => None,
    }
}
