//! Reports nodes whose clock differs from the leader's, and a cluster time that differs from both.

use std::time::Duration;

use model::{message, request::Waiting, status::SubjectKind, time::WallTime};

use crate::{
    agents::{Agents, session::Session},
    raft::Raft,
};

/// So far a clock may be off: the network and a busy machine take their time, and logs are compared by people.
pub(super) const CLOCK_OFF: Duration = Duration::from_secs(30);

/// A cluster's time that is off by less is right again within the hour.
pub(super) const TIME_OFF: Duration = Duration::from_secs(6 * 60);

/// By how much a clock is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockError {
    pub(super) off: Duration,
    pub(super) is_ahead: bool,
}

impl ClockError {
    /// `None`: it is right enough.
    pub(crate) fn of(clock: WallTime, own: WallTime) -> Option<Self> {
        let off = Duration::from_micros(clock.0.abs_diff(own.0));
        (off >= CLOCK_OFF).then_some(Self { off, is_ahead: clock > own })
    }
}

impl Agents {
    /// Compares a node's clock with that of this machine.
    pub(super) fn note_clock(&mut self, raft: &Raft, connection: u64, clock: Option<WallTime>) {
        let (own, now) = (raft.now().wall, raft.now().mono);
        let session = self.sessions.by_connection.get_mut(&connection);
        let Some((session, clock)) = session.zip(clock) else { return };
        let error = ClockError::of(clock, own);
        let since = session.clock.map_or(now, |(_, since)| since);
        session.clock = error.map(|error| (error, since));
    }

    /// Nodes whose clocks are wrong, for the status.
    pub(crate) fn clocks_waiting(&self, raft: &Raft) -> Vec<Waiting> {
        let waiting = |session: &Session| {
            let (ClockError { off, is_ahead }, since) = session.clock?;
            let name = &raft.store().node(session.node)?.facts.hostname;
            let why = message!(NodeClockOff {
                seconds: off.as_secs(),
                side: if is_ahead { "ahead of" } else { "behind" },
                manager: raft.config().name
            });
            let since = raft.time_before(raft.now().mono.since(since));
            Some(Waiting::new(SubjectKind::Node.named(name), why, since))
        };
        self.sessions.by_connection.values().filter_map(waiting).collect()
    }
}

/// That the cluster's time is not that of this machine, for the status.
pub(crate) fn time_waiting(raft: &Raft) -> Option<Waiting> {
    let since = raft.cluster_time();
    let error = ClockError::of(WallTime(since.0), raft.now().wall);
    let ClockError { off, is_ahead } = error.filter(|error| error.off >= TIME_OFF)?;
    let (side, remedy) = match is_ahead {
        true => ("ahead of", "a backup from before that time ends it"),
        false => ("behind", "stopping all managers together ends it"),
    };
    let why = message!(ClusterTimeOff { seconds: off.as_secs(), side, manager: raft.config().name, remedy });
    Some(Waiting::new(SubjectKind::Cluster.named("cluster time"), why, since))
}
