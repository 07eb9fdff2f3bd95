//! Commands that do the same on many hosts, by [`ssh`](crate::ssh).
//!
//! Reading order: this file runs work on several hosts at a time and says what came of it; [`programs`] is what lies on a host;
//! [`install`], [`uninstall`], [`upgrade`] and [`maintain`] are the commands.

mod install;
mod maintain;
mod programs;
mod uninstall;
mod upgrade;

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream};
use model::{
    cluster::ObjectKind,
    id::MemberId,
    node::{Node, NodeState, freeze::FreezeView},
    request::{NodeView, Request},
    volume::{AT_WORK, Volume},
};
use serde::Serialize;

pub use self::{install::install, maintain::maintain, uninstall::uninstall, upgrade::upgrade};
use super::Session;
use crate::{
    client::Client,
    cmd::cluster::manager,
    exit::{Code, Failure},
    output::{
        age,
        progress::{Line, Progress},
    },
    ssh, wait,
};

/// Between two looks at what the managers see.
const LOOK_AGAIN: Duration = Duration::from_millis(300);
/// Managers see an agent within seconds; a workstation on an old disk may take longer to start its daemon.
const PATIENCE: Duration = Duration::from_secs(90);
/// A manager counts as unreachable after a few missed heartbeats, as any busy machine has them.
const LATE_HEARTBEATS: Duration = Duration::from_secs(5);
/// Between two looks at work on volumes, at most. Each is a session of ssh and a line of sudo in the
/// host's log, and a login where a host lets no connection be shared.
const LONGEST_REST: Duration = Duration::from_secs(10);
/// Prints something while the agent backs up or restores: the managers keep no note of a backup
/// that runs. `$1` is [`AT_WORK`]. Where systemd does not name
/// the agent, any process may be it.
const BACKS_UP: &str = r#"
agent=$(systemctl show --property MainPID --value orch-agent) || agent='[0-9]*'
if ls -l /proc/$agent/fd 2>/dev/null | grep -q "/memfd:$1 "; then echo yes; fi"#;

/// What came of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Outcome {
    /// It is a new node.
    Installed,
    /// It has another version.
    Upgraded,
    /// It was patched or rebooted, and is well.
    Maintained,
    /// It is no node any more.
    Removed,
    /// There was nothing to do.
    Unchanged,
    /// Nobody answers; later.
    Off,
    /// A freeze forbids it; later.
    Frozen,
    /// Another host failed first.
    NotBegun,
    /// It failed.
    Failed,
}

/// One host, as it is printed.
#[derive(Debug, Clone, Serialize)]
struct Report {
    host: String,
    outcome: Outcome,
    /// In words.
    message: String,
}

impl Report {
    fn new(host: &str, outcome: Outcome, message: impl Into<String>) -> Self {
        Self { host: host.to_owned(), outcome, message: message.into() }
    }
}

impl From<ssh::Error> for Failure {
    fn from(error: ssh::Error) -> Self {
        Self::error(error.to_string())
    }
}

/// The picture of what happens on all hosts.
struct Board {
    progress: RefCell<Progress>,
    lines: RefCell<Vec<Line>>,
}

impl Board {
    fn new(session: &Session) -> Self {
        Self { progress: RefCell::new(Progress::new(session.global.json)), lines: RefCell::default() }
    }

    fn say(&self, host: &str, text: impl Into<String>) {
        self.set(Line { label: host.to_owned(), text: text.into(), done: false });
    }

    fn set(&self, line: Line) {
        let mut lines = self.lines.borrow_mut();
        match lines.iter_mut().find(|known| known.label == line.label) {
            Some(known) => *known = line,
            None => lines.push(line),
        }
        self.progress.borrow_mut().show(&lines);
    }

    /// Does `work` on so many hosts at a time; the reports are in the order of the hosts. Whoever interrupts leaves hosts half done.
    ///
    /// # Errors
    /// Ctrl-C.
    async fn each<'a, T>(
        &self,
        hosts: &'a [T],
        parallel: u16,
        work: impl AsyncFn(&'a T) -> Report,
    ) -> Result<Vec<Report>, Failure> {
        let all = stream::iter(hosts.iter().enumerate().map(async |(place, host)| {
            let report = work(host).await;
            self.set(Line { label: report.host.clone(), text: report.message.clone(), done: true });
            (place, report)
        }));
        let all = all.buffer_unordered(parallel.into()).collect::<Vec<_>>();
        let mut reports = tokio::select! {
            () = crate::terminal::interrupted() => {
                return Err(Failure::new(Code::INTERRUPTED, "interrupted; run it again to complete what was under way"));
            }
            reports = all => reports,
        };
        reports.sort_by_key(|(place, _)| *place);
        Ok(reports.into_iter().map(|(_, report)| report).collect())
    }

    /// Prints what came of all, for the end of a command; `bad` outcomes are a failure.
    fn conclude(&self, session: &Session, reports: &[Report], bad: &[Outcome]) -> Code {
        self.progress.borrow().finish();
        session.print(reports, || {
            let line = |report: &Report| format!("{}: {}", report.host, report.message);
            reports.iter().map(line).collect::<Vec<_>>().join("\n")
        });
        let failed = reports.iter().any(|report| bad.contains(&report.outcome));
        if failed { Code::ERROR } else { Code::DONE }
    }
}

/// Looks until there is something, through failures as they happen while managers start anew; `None` when that takes too long.
async fn seen<T>(look: impl AsyncFnMut() -> Result<Option<T>, Failure>) -> Option<T> {
    seen_within(PATIENCE, look).await
}

async fn seen_within<T>(
    patience: Duration,
    mut look: impl AsyncFnMut() -> Result<Option<T>, Failure>,
) -> Option<T> {
    let looks = std::pin::pin!(async {
        loop {
            if let Ok(Some(found)) = look().await {
                return found;
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    });
    tokio::select! {
        biased;
        found = looks => Some(found),
        () = wait::sleep_awake(patience) => None,
    }
}

async fn nodes(client: &Client) -> Result<Vec<NodeView>, Failure> {
    let mut nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
    // A join that was cut off and repeated leaves a node that no host is.
    let is_joining = |view: &NodeView| view.node.state == NodeState::Joining;
    let joined = nodes.iter().filter(|view| !is_joining(view));
    let joined: BTreeSet<String> = joined.map(|view| view.node.facts.hostname.clone()).collect();
    nodes.retain(|view| !is_joining(view) || !joined.contains(&view.node.facts.hostname));
    Ok(nodes)
}

/// Hands the lead over and makes sure that a majority stays while this manager is away; how far its log has to reach afterwards.
async fn may_restart(client: &Client, id: MemberId) -> Result<u64, Failure> {
    let until = tokio::time::Instant::now() + LATE_HEARTBEATS;
    let (members, voters) = loop {
        let members = manager::members(client).await?;
        let voters = members.iter().filter(|status| status.voter).count();
        let others =
            members.iter().filter(|status| status.voter && status.reachable && status.member.id != id);
        let others = others.filter(|status| !status.disk_hangs).count();
        // Two managers decide nothing while one of them restarts, and there is no way around it.
        if others >= (voters / 2 + 1).min(voters.saturating_sub(1)) {
            break (members, voters);
        }
        if tokio::time::Instant::now() >= until {
            return Err(Failure::error(format!(
                "while it restarts {others} of {voters} managers would be left, too few to decide: mend the others first (orchctl status)"
            )));
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    };
    if voters > 1 {
        let other = seen(async || {
            let members = manager::members(client).await?;
            if members.iter().any(|status| status.leader && status.member.id != id) {
                return Ok(Some(()));
            }
            // Again if need be: on a busy machine the lead may come back before anybody looks.
            client.change(Request::TransferLeader { to: None }).await?;
            Ok(None)
        });
        other.await.ok_or_else(|| Failure::error("it leads, and no other manager takes over"))?;
    }
    Ok(members.iter().map(|status| status.matched).max().unwrap_or(0))
}

/// The work on volumes that a restart of a host's node, or of its manager, would cut off, in words.
async fn data_work(
    client: &Client,
    host: &ssh::Host,
    (node, is_manager): (Option<&Node>, bool),
) -> Result<Option<String>, Failure> {
    let volumes: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
    for Volume { spec, .. } in volumes {
        let has_it = node.is_some_and(|node| node.facts.volumes.contains(&spec.name));
        // A manager's restart would cut off a restore, whose stream goes through it, but no move:
        // that goes on under the next leader.
        if spec.is_being_restored() && (has_it || is_manager) {
            return Ok(Some(format!("the restore of volume {}", spec.name)));
        }
        let moving = spec.moving.filter(|moving| moving.is_under_way());
        if moving.zip(node).is_some_and(|(moving, node)| [moving.from, moving.to].contains(&node.id)) {
            return Ok(Some(format!("the move of volume {}", spec.name)));
        }
    }
    let runs = node.is_some() && !host.run(BACKS_UP, &[AT_WORK]).await?.is_empty();
    Ok(runs.then(|| "a backup or restore".to_owned()))
}

/// Waits until there is no [`data_work`]; says whether there was some.
async fn await_data_work(
    client: &Client,
    (board, name): (&Board, &str),
    host: &ssh::Host,
    roles: (Option<&Node>, bool),
    patience: Duration,
) -> Result<bool, Failure> {
    let Some(work) = data_work(client, host, roles).await? else { return Ok(false) };
    board.say(name, format!("waiting until {work} has ended"));
    let began = tokio::time::Instant::now();
    let has_ended = async || {
        tokio::time::sleep(rest_after(began.elapsed())).await;
        Ok(data_work(client, host, roles).await?.is_none().then_some(()))
    };
    seen_within(patience, has_ended).await.map(|()| true).ok_or_else(|| {
        let seconds = patience.as_secs();
        Failure::error(format!("{work} has not ended within {seconds} s: run this again after it"))
    })
}

/// The longer work has lasted, the less often its host is asked.
fn rest_after(waited: Duration) -> Duration {
    (waited / 4).min(LONGEST_REST)
}

/// That a node is left alone, if a freeze covers it now.
fn frozen(freezes: &[FreezeView], view: &NodeView) -> Option<Report> {
    let of_node = freezes.iter().filter(|freeze| freeze.nodes.iter().any(|(id, _)| *id == view.node.id));
    let mut open = of_node.filter_map(|freeze| Some((freeze, freeze.open_until?)));
    let (freeze, until) = open.next()?;
    let message =
        format!("left alone: freeze {} is open until {}", freeze.freeze.spec.name, age::date(until));
    Some(Report::new(&view.node.facts.hostname, Outcome::Frozen, message))
}

/// Whom ssh is to reach.
fn destination(user: Option<&str>, host: &str) -> String {
    user.map_or_else(|| host.to_owned(), |user| format!("{user}@{host}"))
}

/// Of `host:port`, as ssh takes it.
fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

#[cfg(test)]
mod tests {
    use rustix::fs::{MemfdFlags, memfd_create};

    use super::*;

    #[test]
    fn a_backup_is_seen_between_its_runs_of_restic_and_without_systemd() {
        let is_seen = |systemctl: &str| {
            let script = format!("systemctl() {{ {systemctl}; }}{BACKS_UP}");
            let output = std::process::Command::new("sh").args(["-c", &script, "sh", AT_WORK]).output();
            !output.expect("a shell").stdout.is_empty()
        };
        let names_us = format!("echo {}", std::process::id());
        assert!(!is_seen(&names_us));
        let _at_work = memfd_create(AT_WORK, MemfdFlags::CLOEXEC).expect("a file in memory");
        assert!(is_seen(&names_us) && is_seen("false"));
    }

    #[test]
    fn a_host_is_asked_at_once_and_then_seldom() {
        let looks =
            std::iter::successors(Some(Duration::ZERO), |at| Some(*at + LOOK_AGAIN + rest_after(*at)));
        assert_eq!(rest_after(Duration::ZERO), Duration::ZERO);
        assert!(looks.take_while(|at| at.as_secs() < 15 * 60).count() < 110);
    }

    #[tokio::test]
    async fn a_stop_of_the_process_does_not_use_up_the_patience() {
        let (patience, mut is_back) = (Duration::from_millis(750), false);
        let look = async || {
            if is_back {
                return Ok(Some(()));
            }
            tokio::task::yield_now().await;
            // The runtime has one thread, so everything stands still.
            std::thread::sleep(patience);
            is_back = true;
            Ok(None)
        };
        assert_eq!(seen_within(patience, look).await, Some(()));
        assert_eq!(seen_within(Duration::from_millis(1), async || Ok(None::<()>)).await, None);
    }
}
