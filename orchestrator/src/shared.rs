//! What the core's loop and the sockets have in common: what it lets them know, the clocks, and the
//! bound of a message.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use arc_swap::ArcSwap;
use model::{
    access::identity::Identity,
    id::MemberId,
    time::{Instant, Now, WallTime},
};
use tokio::sync::watch;

/// The largest message on any service. Lists and full assignment sets are the large ones; a bound against exhaustion,
/// not a target.
pub const MAX_MESSAGE: usize = 32 << 20;

/// What the rest of the daemon may know at any time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standing {
    /// This manager leads.
    pub is_leader: bool,
    /// The term.
    pub term: u64,
    /// Who leads.
    pub leader: Option<MemberId>,
    /// Since when nobody is known to lead.
    pub leaderless: Option<std::time::Instant>,
    /// Where the other managers are.
    pub addresses: BTreeMap<MemberId, String>,
    /// This manager's disk does not answer.
    pub disk_hangs: bool,
    /// This manager's disk is nearly full.
    pub disk_is_full: bool,
}

impl Standing {
    /// Whether the state here keeps up with the leader's. A follower whose disk hangs still hears
    /// the leader, but applies nothing.
    pub fn is_current(&self) -> bool {
        self.leader.is_some() && (self.is_leader || !self.disk_hangs)
    }
}

/// What the loop shares with the sockets.
#[derive(Clone)]
pub struct Shared {
    /// The newest standing, and its changes.
    pub standing: watch::Receiver<Standing>,
    /// Identities that are refused.
    pub revoked: Arc<ArcSwap<BTreeSet<Identity>>>,
    /// What the authority is, and its changes; `None` before the state says it.
    pub authority: watch::Receiver<Option<AuthorityNews>>,
}

/// What the state says of the authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorityNews {
    /// Whom to trust, and what to present beside the own certificate, PEM.
    pub bundle: String,
    /// This manager's certificate is of an authority that is being replaced.
    pub renew: bool,
}

/// Both clocks, read once.
pub fn now(origin: std::time::Instant) -> Now {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now {
        mono: Instant(u64::try_from(origin.elapsed().as_nanos()).unwrap_or(u64::MAX)),
        wall: WallTime(u64::try_from(wall.as_micros()).unwrap_or(u64::MAX)),
    }
}
