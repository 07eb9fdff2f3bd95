//! `node maintain`: patches and reboots hosts one after another.
//!
//! One host is empty, patched, rebooted and well again before the next one is touched. What needs a person stops everything, with the
//! host's name and what is left to do; the same command goes on from there.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use model::{
    cluster::ObjectKind,
    id::NodeId,
    node::{Availability, Node, NodeClass, NodeState},
    request::{ClusterStatus, MemberStatus, NodeChange, NodeView, Request, ServiceRow},
    service::FailoverTo,
    status::{Message, ReasonCode, SubjectKind},
    volume::Volume,
};

use super::{
    Board, Outcome, Report, Session, await_data_work, destination, frozen, may_restart, nodes,
    programs::{AGENT_RUNS, Daemon, Facts},
    seen_within,
};
use crate::{
    args::Maintain,
    client::Client,
    cmd::{
        cluster::{freeze, manager},
        get_node,
    },
    exit::{Code, Failure},
    output::progress::Progress,
    ssh::{Error, Host},
    value, wait,
};

/// A file whose text changes with each start of the kernel.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Checks Ubuntu's marker file and `needs-restarting` of Fedora and Red Hat. Debian has neither by
/// default, so a kernel newer than the last boot also counts
/// (`tests/upstream/debian-kernel-asks-for-no-reboot.sh`).
const NEEDS_REBOOT: &str = r#"
started=$(sed -n 's/^btime //p' /proc/stat)
if [ -e /run/reboot-required ] || [ -n "$(find /boot -maxdepth 1 -name 'vmlinuz*' -newerct "@$started" 2>/dev/null)" ]; then
  echo yes
elif command -v needs-restarting >/dev/null && ! needs-restarting -r >/dev/null; then
  echo yes
fi"#;
/// Prints why the host refuses, as systemd does since 257 while a program inhibits its shutdown.
/// The shutdown itself may make `systemctl` fail, which is no refusal.
const REBOOT: &str = r#"
said=$(systemctl reboot 2>&1) && exit
[ $? -gt 128 ] || [ "$(systemctl is-system-running)" = stopping ] || printf %s "$said"
"#;

/// A machine with a node, a manager, or both.
#[derive(Default)]
struct Machine {
    node: Option<NodeView>,
    manager: Option<MemberStatus>,
    /// Another node has the same name.
    has_namesake: bool,
}

/// `node maintain`
///
/// # Errors
/// A host is unknown, or it was interrupted. What fails on a host is said there.
pub async fn maintain(session: &Session, client: &Client, flags: &Maintain) -> Result<Code, Failure> {
    client.wait_longer();
    let hosts = chosen(machines(client).await?, flags)?;
    let (stopped, done, drained) = Default::default();
    let all = Maintenance { client, flags, board: Board::new(session), stopped, done, drained };
    let reports = all.board.each(&hosts, 1, async |host| all.host(host).await).await;
    // Another run would take the drain for somebody's decision, and leave it.
    let reports = reports.map_err(|failure| match all.drained.take() {
        Some(name) => {
            let message = format!(
                "interrupted; the drain of {name} goes on, and so does a command that has begun there. Once it is well: \
                 orchctl node activate {name}, then run this again"
            );
            Failure { message, ..failure }
        }
        None => failure,
    })?;
    Ok(all.board.conclude(session, &reports, &[Outcome::Failed, Outcome::NotBegun]))
}

/// By name: a manager's host is the node of its name, until the host says [otherwise](identify).
async fn machines(client: &Client) -> Result<BTreeMap<String, Machine>, Failure> {
    let mut machines: BTreeMap<String, Machine> = BTreeMap::new();
    for view in nodes(client).await? {
        let name = view.node.facts.hostname.clone();
        let machine = machines.entry(name).or_default();
        machine.has_namesake = machine.node.replace(view).is_some();
    }
    for status in manager::members(client).await? {
        let name = status.member.name.clone();
        machines.entry(name).or_default().manager = Some(status);
    }
    Ok(machines)
}

/// The node and the manager that a host says it is. Nodes choose their own names, and a node and a
/// manager of one host may have different ones.
async fn identify(client: &Client, host: &Host, named: &Machine) -> Result<Machine, Failure> {
    let facts = Facts::of(host, Daemon::Agent).await?;
    let is_node = |view: &NodeView| facts.node == Some(view.node.id.to_string());
    let is_manager = |status: &MemberStatus| facts.member == Some(status.member.id.to_string());
    let other = |kind| Err(Failure::error(format!("ssh's {} is not that {kind}", host.destination())));
    if !named.node.as_ref().is_none_or(is_node) {
        return other("node");
    }
    if !named.manager.as_ref().is_none_or(is_manager) {
        return other("manager");
    }
    let node = nodes(client).await?.into_iter().find(is_node);
    let manager = manager::members(client).await?.into_iter().find(is_manager);
    Ok(Machine { node, manager, has_namesake: false })
}

/// In the order in which they are taken: plain nodes, managers, and the leader last.
fn chosen(machines: BTreeMap<String, Machine>, flags: &Maintain) -> Result<Vec<String>, Failure> {
    if let Some(unknown) = flags.hosts.iter().find(|host| !machines.contains_key(*host)) {
        let message =
            format!("there is no node or manager \"{unknown}\": orchctl node ls and manager ls show all");
        return Err(Failure::invalid(message));
    }
    let is_chosen = |name: &String| flags.all || flags.hosts.contains(name);
    if let Some((name, _)) = machines.iter().find(|(name, machine)| machine.has_namesake && is_chosen(name)) {
        let message = format!("several nodes are called {name}, and ssh reaches one: see orchctl why {name}");
        return Err(Failure::invalid(message));
    }
    let mut chosen: Vec<_> = machines
        .into_iter()
        .filter(|(name, _)| is_chosen(name))
        .map(|(name, machine)| (machine.manager.map(|status| status.leader), name))
        .collect();
    chosen.sort();
    Ok(chosen.into_iter().map(|(_, name)| name).collect())
}

struct Maintenance<'a> {
    client: &'a Client,
    flags: &'a Maintain,
    board: Board,
    /// A host did not come back well: nothing else is begun.
    stopped: Cell<bool>,
    /// Nodes that had their turn, and under which name.
    done: RefCell<BTreeMap<NodeId, String>>,
    /// The node that this run has drained and not yet given back.
    drained: Cell<Option<String>>,
}

impl Maintenance<'_> {
    async fn host(&self, name: &str) -> Report {
        if self.stopped.get() {
            return Report::new(name, Outcome::NotBegun, "not begun");
        }
        match self.care(name).await {
            Ok(report) => report,
            Err(failure) => {
                self.stopped.set(true);
                Report::new(name, Outcome::Failed, failure.to_string())
            }
        }
    }

    async fn care(&self, name: &str) -> Result<Report, Failure> {
        // Anew: it may have changed since the first host's turn.
        let Some(machine) = machines(self.client).await?.remove(name) else {
            return Ok(Report::new(name, Outcome::Unchanged, "left alone: nothing has this name any more"));
        };
        let node = machine.node.as_ref().map(|view| &view.node);
        let is_off = node.is_some_and(|node| node.state != NodeState::Ready);
        if is_off && node.is_some_and(|node| node.spec.class == NodeClass::Workstation) {
            return Ok(Report::new(name, Outcome::Off, "is off: run it again when it is on"));
        }
        if is_off {
            return Err(Failure::error("it is down already: mend it first"));
        }
        let freezes = freeze::views(self.client).await?;
        let left_alone = |machine: &Machine| frozen(&freezes, machine.node.as_ref()?);
        if let Some(report) = left_alone(&machine) {
            return Ok(report);
        }
        self.board.say(name, "connecting");
        let address = machine.manager.as_ref().map_or(name, |status| super::host_of(&status.member.address));
        let host = Host::connect(&destination(self.flags.user.as_deref(), address)).await?;
        let machine = identify(self.client, &host, &machine).await?;
        if let Some(report) = left_alone(&machine) {
            return Ok(Report { host: name.to_owned(), ..report });
        }
        let is_due = self.flags.run.is_some() || self.flags.reboot || needs_reboot(&host).await?;
        // Before the drain, which would stop the replica that runs a hook.
        if is_due && self.await_data_work(name, &host, &machine).await? {
            // What was read before the wait is old.
            return Box::pin(self.care(name)).await;
        }
        let node = machine.node.as_ref().map(|view| &view.node);
        if let Some(other) = node.and_then(|node| self.done.borrow_mut().insert(node.id, name.to_owned())) {
            return Ok(Report::new(name, Outcome::Unchanged, format!("is the host of {other}")));
        }
        let activate = node.map(|node| format!("orchctl node activate {}", node.facts.hostname));
        // A paused node has replicas, too; one that somebody drained stays so.
        let takes_tasks = node.filter(|node| node.spec.availability != Availability::Drain);
        // Also by an earlier run that did not come to its end.
        let stays = activate.as_ref().filter(|_| takes_tasks.is_none());
        let stays = stays.map(|it| format!("; it was drained and stays so until: {it}")).unwrap_or_default();
        if !is_due {
            return Ok(Report::new(name, Outcome::Unchanged, format!("needs no reboot{stays}")));
        }
        // With a patch it shows only afterwards whether a reboot is due.
        if self.flags.run.is_none() && is_this_machine(&host).await? {
            return Ok(not_rebooted(name));
        }
        if let Some(manager) = &machine.manager {
            may_restart(self.client, manager.member.id).await?;
        }
        if let Some(node) = node {
            has_no_copy(self.client, &node.facts.hostname).await?;
            self.warn_of_failovers(node).await?;
        }
        let (well, former) = (self.services(true).await?, gone_to_backups(self.client, node).await?);
        // Also one that is drained already: its replicas may still be stopping. Not if its engine
        // hangs, which the reboot is to cure.
        let drained = match takes_tasks.or(node.filter(|node| node.facts.engine_ok || !self.flags.reboot)) {
            Some(node) => Some((node.id, self.set(node, Availability::Drain).await?)),
            None => None,
        };
        self.drained.set(takes_tasks.map(|node| node.facts.hostname.clone()));
        let unfinished = |failure: Failure| match &activate {
            Some(activate) => {
                Failure::error(format!("{failure}\nit takes no tasks now; once it is well: {activate}"))
            }
            None => failure,
        };
        let treated = match self.treat(name, &host, &machine, drained).await {
            // Somebody has ended the drain: it does take tasks.
            Err(failure) if failure.code == Code::CONFLICT => return Err(failure),
            treated => treated.map_err(unfinished)?,
        };
        if let Some(node) = takes_tasks {
            // Whoever has paused it meanwhile has the last word.
            let now = get_node(self.client, node.id.to_string()).await.map_err(unfinished)?;
            if now.node.spec.availability == Availability::Drain {
                self.set(node, node.spec.availability).await.map_err(unfinished)?;
            }
        }
        self.drained.set(None);
        self.until(name, "every service is as well as before", async || {
            Ok(self.services(false).await?.is_disjoint(&well).then_some(()))
        })
        .await
        .map_err(|failure| Failure::error(format!("{failure}{stays}")))?;
        if let Some(loss) = gone_to_backups(self.client, node).await?.difference(&former).next() {
            return Err(Failure::error(format!("{loss}{stays}")));
        }
        let rebooted = match treated {
            ControlFlow::Continue(rebooted) => rebooted,
            ControlFlow::Break(report) => return Ok(Report { host: name.to_owned(), ..report }),
        };
        let words = match (self.flags.run.is_some(), rebooted) {
            (true, true) => "patched and rebooted",
            (true, false) => "patched; it needs no reboot",
            (false, _) => "rebooted",
        };
        Ok(Report::new(name, Outcome::Maintained, format!("{words}{stays}")))
    }

    /// Patches and reboots a host once it is empty; `drained` is its node and the index of the
    /// change that empties it. Returns whether it was rebooted, or why it is left unfinished.
    async fn treat(
        &self,
        name: &str,
        host: &Host,
        machine: &Machine,
        drained: Option<(NodeId, u64)>,
    ) -> Result<ControlFlow<Report, bool>, Failure> {
        let left_alone = async || {
            self.await_data_work(name, host, machine).await?;
            let freezes = freeze::views(self.client).await?;
            Ok::<_, Failure>(machine.node.as_ref().and_then(|view| frozen(&freezes, view)))
        };
        if let Some((node, index)) = drained {
            self.board.say(name, format!("waiting until it is empty (orchctl why {name})"));
            let mut silent = Progress::new(true);
            let emptied = wait::drained(self.client, node, (index, false), &mut silent);
            wait::bounded_by(self.client, Some(self.flags.patience), "the drain", emptied).await?;
        }
        if let Some(command) = &self.flags.run {
            if let Some(report) = left_alone().await? {
                return Ok(ControlFlow::Break(report));
            }
            self.board.say(name, format!("running {command}"));
            // Of a failure the last lines are shown, whichever way they came.
            let ran = host.run(&format!("exec >&2\n{command}"), &[]).await;
            ran.map_err(|error| Failure::error(format!("the command has failed: {error}")))?;
        }
        let reboots = self.flags.reboot || needs_reboot(host).await?;
        let mut reached = 0;
        let is_put_off = reboots && is_this_machine(host).await?;
        if reboots && !is_put_off {
            // Again: the drain and the patch may have taken long.
            if let Some(report) = left_alone().await? {
                let message = format!("{}; its reboot is still due", report.message);
                return Ok(ControlFlow::Break(Report { message, ..report }));
            }
            if let Some(manager) = &machine.manager {
                reached = may_restart(self.client, manager.member.id).await?;
            }
            if let Some(view) = &machine.node {
                is_still_drained(self.client, view.node.id).await?;
            }
            let before = boot_id(host).await?;
            // The connection may end before the answer; the boot id tells then.
            let sent = host.run(REBOOT, &[]).await;
            if let Some(refusal) = sent.as_ref().ok().filter(|said| !said.is_empty()) {
                return Err(Failure::error(format!("it refuses to reboot: {refusal}")));
            }
            // Nobody answers for a while, or somebody who is on the way out.
            self.until(name, "it has rebooted", async || match (boot_id(host).await, &sent) {
                (Ok(now), _) if now != before => Ok(Some(())),
                (Ok(_), Err(error)) => {
                    Err(Failure::error(format!("the order to reboot may not have arrived: {error}")))
                }
                _ => Ok(None),
            })
            .await?;
        }
        self.until(name, "the managers see it ready", async || {
            if let Some(view) = &machine.node {
                // An agent that was stopped in order counts as ready for a while.
                match host.run(AGENT_RUNS, &[]).await {
                    Err(Error::Failed(_)) => {
                        return Err(Failure::error(
                            "its agent does not run: see journalctl -u orch-agent there",
                        ));
                    }
                    other => other?,
                };
                let node = get_node(self.client, view.node.id.to_string()).await?.node;
                if node.state != NodeState::Ready {
                    return Ok(None);
                } else if !node.facts.engine_ok {
                    return Err(Failure::error("its engine does not answer"));
                } else if !node.facts.own_problems().is_empty() {
                    return Err(Failure::error(Message::join(node.facts.own_problems()).to_string()));
                }
            }
            let Some(manager) = &machine.manager else { return Ok(Some(())) };
            let is_back = |now: &MemberStatus| {
                now.member.id == manager.member.id && now.reachable && (now.leader || now.matched >= reached)
            };
            Ok(manager::members(self.client).await?.iter().any(is_back).then_some(()))
        })
        .await?;
        Ok(if is_put_off { ControlFlow::Break(not_rebooted(name)) } else { ControlFlow::Continue(reboots) })
    }

    async fn await_data_work(&self, name: &str, host: &Host, machine: &Machine) -> Result<bool, Failure> {
        let roles = (machine.node.as_ref().map(|view| &view.node), machine.manager.is_some());
        await_data_work(self.client, (&self.board, name), host, roles, self.flags.patience).await
    }

    /// Returns the index of the change.
    async fn set(&self, node: &Node, availability: Availability) -> Result<u64, Failure> {
        let drains = availability == Availability::Drain;
        // It is paused afterwards too, so what is stopped by force would not start again.
        let is_paused = node.spec.availability == Availability::Pause;
        let change = NodeChange {
            availability: Some(availability),
            if_room: drains && (is_paused || !self.flags.force),
            ..NodeChange::default()
        };
        match self.client.change(Request::UpdateNode { node: node.id.to_string(), change }).await {
            Ok((_, index)) => Ok(index),
            Err(failure) if is_paused && !failure.problems.is_empty() => {
                let message = format!(
                    "it is paused, so what has no other place would not start there again: orchctl node \
                     activate {}, then run this with --force",
                    node.facts.hostname
                );
                Err(Failure { message, ..failure })
            }
            Err(failure) => Err(failure),
        }
    }

    /// The managers cannot tell a reboot from the loss of a node, even of a drained one.
    async fn warn_of_failovers(&self, node: &Node) -> Result<(), Failure> {
        let homes = self.client.ask::<ClusterStatus>(Request::GetStatus).await?.settings.volume_homes;
        let is_here = |volume: &str| {
            node.facts.volumes.contains(volume) && homes.get(volume).is_none_or(|home| *home == node.id)
        };
        for row in self.client.ask::<Vec<ServiceRow>>(Request::ListServices).await? {
            let spec = &row.service.spec;
            let has_data_here = spec.template.container.volumes().any(is_here);
            let Some(failover) = spec.failover.as_ref().filter(|_| has_data_here) else { continue };
            let to = match failover.to {
                FailoverTo::Backup | FailoverTo::AnyBackup => "a backup, without what was written since",
                FailoverTo::Secondary => "its secondary",
                FailoverTo::Primary => continue,
            };
            let (host, name, after) =
                (&node.facts.hostname, &spec.name, value::duration_text(failover.after));
            self.board.progress.borrow().warn(format!(
                "if {host} is down for more than {after}, service {name} fails over to {to}; to give it more \
                 time: orchctl service update {name} --failover-after TIME"
            ));
        }
        Ok(())
    }

    /// The services that have all that they are to have, or those that lack something. Jobs come
    /// and go.
    async fn services(&self, well: bool) -> Result<BTreeSet<String>, Failure> {
        let rows: Vec<ServiceRow> = self.client.ask(Request::ListServices).await?;
        let fits = |row: &&ServiceRow| row.service.job.is_none() && row.conditions.is_degraded() != well;
        Ok(rows.iter().filter(fits).map(|row| row.service.spec.name.clone()).collect())
    }

    /// Looks again after an error too; the last one is told when the time is over.
    async fn until(
        &self,
        name: &str,
        what: &str,
        mut look: impl AsyncFnMut() -> Result<Option<()>, Failure>,
    ) -> Result<(), Failure> {
        self.board.say(name, format!("waiting until {what}"));
        let seconds = self.flags.patience.as_secs();
        let mut why = String::new();
        let noted = async || {
            let found = look().await;
            why = found.as_ref().err().map(|failure| format!("; {failure}")).unwrap_or_default();
            found
        };
        let seen = seen_within(self.flags.patience, noted).await;
        seen.ok_or_else(|| {
            Failure::error(format!("it did not come back well: waited {seconds} s until {what}{why}"))
        })
    }
}

async fn boot_id(host: &Host) -> Result<String, Error> {
    host.run(&format!("cat {BOOT_ID}"), &[]).await
}

async fn is_this_machine(host: &Host) -> Result<bool, Error> {
    let theirs = boot_id(host).await?;
    Ok(std::fs::read_to_string(BOOT_ID).is_ok_and(|own| own.trim() == theirs.trim()))
}

/// A reboot of this machine would end the command, and leave its node drained.
fn not_rebooted(name: &str) -> Report {
    let message = format!(
        "its reboot is still due, since this command runs on it; on another machine: orchctl node \
         maintain {name} --reboot"
    );
    Report::new(name, Outcome::Failed, message)
}

async fn needs_reboot(host: &Host) -> Result<bool, Failure> {
    Ok(!host.run(NEEDS_REBOOT, &[]).await?.is_empty())
}

/// The volumes whose last move was a failover from this node to a backup, in words.
async fn gone_to_backups(client: &Client, node: Option<&Node>) -> Result<BTreeSet<String>, Failure> {
    let Some(node) = node else { return Ok(BTreeSet::new()) };
    let volumes: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
    let loss = |Volume { spec, .. }: Volume| {
        let moved =
            spec.moving.filter(|it| it.from == node.id && !it.is_under_way() && it.problem.is_empty())?;
        let data = moved.failover.filter(|failover| failover.backup.is_some())?.data();
        Some(format!(
            "volume {} has failed over meanwhile: {data}. What was written since is still on this host: orchctl \
             volume ls",
            spec.name
        ))
    };
    Ok(volumes.into_iter().filter_map(loss).collect())
}

/// A node that was activated during the patch may have replicas again.
async fn is_still_drained(client: &Client, node: NodeId) -> Result<(), Failure> {
    if get_node(client, node.to_string()).await?.node.spec.availability == Availability::Drain {
        return Ok(());
    }
    Err(Failure::new(Code::CONFLICT, "somebody has ended its drain; its reboot is still due"))
}

/// A machine with a copy of a node's identity would take its place while it reboots.
async fn has_no_copy(client: &Client, node: &str) -> Result<(), Failure> {
    let status: ClusterStatus = client.ask(Request::GetStatus).await?;
    let object = SubjectKind::Node.named(node);
    let copy = status
        .waiting
        .into_iter()
        .find(|waiting| waiting.object == object && waiting.why.is(ReasonCode::IdentityCopied));
    copy.map_or(Ok(()), |copy| Err(Failure::error(format!("nothing was done: {}", copy.why))))
}
