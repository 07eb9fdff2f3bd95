//! `upgrade`: another version of Orch on all managers and nodes, one step after the other.
//!
//! Each step puts the new program there, restarts the daemon and waits until the managers see it at work with the new version; else the
//! program of before runs again, and the upgrade stops. Managers come first, since an agent may speak of things that only newer ones know;
//! the leader is the last of them, after it handed over. A daemon's restart touches no container.

use std::{cell::Cell, time::Duration};

use model::{
    id::MemberId,
    node::{NodeClass, NodeState},
    request::{ErrorCode, MemberStatus, NodeView},
    version::{OLDEST_SUPPORTED, is_unsupported},
};
use semver::Version;

use super::{
    Board, LATE_HEARTBEATS, Outcome, Report, Session, await_data_work, destination, frozen, host_of,
    may_restart, nodes,
    programs::{self, Daemon, Facts, Programs},
    seen, seen_within,
};
use crate::{
    args,
    client::Client,
    cmd::{
        cluster::{freeze, manager},
        get_node,
    },
    exit::{Code, Failure},
    ssh::{Error, Host},
};

/// Ends with 0 while the agent tells systemd that it speaks with a manager.
const IN_SESSION: &str = "systemctl show --property StatusText --value orch-agent | grep -q '^in session'";
/// So long a step waits for a backup, restore or move.
const DATA_PATIENCE: Duration = Duration::from_secs(15 * 60);

/// What all steps need.
struct Upgrade<'a> {
    client: &'a Client,
    board: Board,
    programs: Programs,
    user: Option<&'a str>,
    /// A step has failed: nothing else is begun.
    stopped: Cell<bool>,
}

/// `upgrade`
///
/// # Errors
/// Something is newer already or too old, managers are missing, or it was interrupted. What fails on a host is said there.
pub async fn upgrade(session: &Session, flags: &args::Upgrade) -> Result<Code, Failure> {
    let client = session.client()?;
    client.wait_longer();
    let programs = Programs::new(flags.flags.packages.as_deref())?;
    let (new_manager, new_agent) = (programs.version(Daemon::Manager)?, programs.version(Daemon::Agent)?);
    let members = manager::members(&client).await?;
    let mut nodes = nodes(&client).await?;
    // The managers list them as they joined, which an admin cannot foresee.
    nodes.sort_by(|one, other| one.node.facts.hostname.cmp(&other.node.facts.hostname));
    refuse_unsupported(&members, &nodes)?;
    refuse_downgrade(&members, &nodes, (&new_manager, &new_agent))?;

    let upgrade = Upgrade {
        client: &client,
        board: Board::new(session),
        programs,
        user: flags.user.as_deref(),
        stopped: Cell::new(false),
    };
    let mut reports = upgrade.managers(members, &new_manager).await?;
    reports.extend(upgrade.nodes(nodes, &new_agent, flags.flags.parallel).await?);
    Ok(upgrade.board.conclude(session, &reports, &[Outcome::Failed, Outcome::NotBegun]))
}

/// New managers cannot run beside an unsupported one, and would disconnect an unsupported agent. A
/// node that is down has no connection to lose, and is upgraded like any other.
fn refuse_unsupported(members: &[MemberStatus], nodes: &[NodeView]) -> Result<(), Failure> {
    let managers = members.iter().map(|status| ("manager", &status.member.name, &status.member.version));
    let ready = nodes.iter().map(|view| &view.node).filter(|node| node.state == NodeState::Ready);
    let agents = ready.map(|node| ("node", &node.facts.hostname, &node.facts.agent));
    match managers.chain(agents).find(|(_, _, version)| is_unsupported(version)) {
        Some((kind, name, version)) => Err(Failure::invalid(format!(
            "{kind} {name} has version {version}, which cannot run beside this release. Run orchctl upgrade \
             of version {OLDEST_SUPPORTED} first. Nothing was changed"
        ))),
        None => Ok(()),
    }
}

/// Nobody promises that an older version reads what a newer one wrote.
fn refuse_downgrade(
    members: &[MemberStatus],
    nodes: &[NodeView],
    (manager, agent): (&Version, &Version),
) -> Result<(), Failure> {
    let managers =
        members.iter().map(|status| ("manager", &status.member.name, &status.member.version, manager));
    let agents = nodes.iter().map(|view| ("node", &view.node.facts.hostname, &view.node.facts.agent, agent));
    let newer = managers.chain(agents).find(|(_, _, has, new)| is_newer(has, new));
    match newer {
        Some((kind, name, has, new)) => Err(Failure::invalid(format!(
            "{kind} {name} has version {has} and would go back to {new}: an older version may not read what a newer one wrote. \
             Nothing was changed"
        ))),
        None => Ok(()),
    }
}

/// A version that nobody told is none.
fn is_newer(has: &str, new: &Version) -> bool {
    Version::parse(has).is_ok_and(|has| has > *new)
}

/// Daemons tell the version of their sources, without the `+site1` of a package.
fn has(text: &str, version: &Version) -> bool {
    Version::parse(text).is_ok_and(|has| has.cmp_precedence(version).is_eq())
}

/// Whether there is nothing to do; of a site's own build nobody can tell.
fn is_done(text: &str, version: &Version) -> bool {
    version.build.is_empty() && has(text, version)
}

impl Upgrade<'_> {
    /// Followers, then who leads by then.
    async fn managers(&self, mut members: Vec<MemberStatus>, to: &Version) -> Result<Vec<Report>, Failure> {
        let (mut reports, mut had_turn) = (Vec::new(), Vec::new());
        loop {
            let left = members.iter().filter(|status| !had_turn.contains(&status.member.id));
            let Some(status) = left.min_by_key(|status| (status.leader, status.member.id)) else {
                return Ok(reports);
            };
            had_turn.push(status.member.id);
            let step = async |status: &MemberStatus| self.manager(status, to).await;
            reports.extend(self.board.each(std::slice::from_ref(status), 1, step).await?);
            // Anew: one may have been removed, or replaced by one that has the old version.
            if !self.stopped.get() {
                members = manager::members(self.client).await.unwrap_or(members);
            }
        }
    }

    async fn manager(&self, status: &MemberStatus, to: &Version) -> Report {
        let member = &status.member;
        let name = format!("manager {}", member.name);
        if self.stopped.get() {
            return Report::new(&name, Outcome::NotBegun, "not begun");
        }
        if is_newer(&member.version, to) {
            return Report::new(&name, Outcome::Unchanged, format!("has version {}", member.version));
        }
        if is_done(&member.version, to) {
            // It may have told its version and crashed, after an upgrade that was interrupted.
            let answers = async || {
                let members = manager::members(self.client).await?;
                Ok(members.into_iter().find(|now| now.member.id == member.id && now.reachable))
            };
            if !status.reachable && seen_within(LATE_HEARTBEATS, answers).await.is_none() {
                let message = format!(
                    "has version {to} and does not answer: journalctl -u orch-manager there says why"
                );
                return self.judge(&name, Err(Failure::error(message)), to);
            }
            return Report::new(&name, Outcome::Unchanged, format!("has version {to}"));
        }
        let work = async {
            self.board.say(&name, "connecting");
            let host = Host::connect(&destination(self.user, host_of(&member.address))).await?;
            let facts = Facts::of(&host, Daemon::Manager).await?;
            if facts.member != Some(member.id.to_string()) {
                return Err(Failure::error(format!("ssh's {} is not that manager", host.destination())));
            }
            await_data_work(self.client, (&self.board, &name), &host, (None, true), DATA_PATIENCE).await?;
            let reached = may_restart(self.client, member.id).await?;
            let back = async || {
                let members = manager::members(self.client).await?;
                let own = members.into_iter().find(|now| now.member.id == member.id);
                Ok(own.filter(|now| {
                    now.reachable && has(&now.member.version, to) && (now.leader || now.matched >= reached)
                }))
            };
            self.step(&name, &host, Some(member.id), (&facts, &member.version), back).await
        };
        self.judge(&name, work.await, to)
    }

    /// Servers one after the other, then workstations; what is frozen or off is left for another time.
    async fn nodes(&self, nodes: Vec<NodeView>, to: &Version, parallel: u16) -> Result<Vec<Report>, Failure> {
        let step = async |view: &NodeView| self.node(view, to).await;
        let (servers, workstations): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|view| view.node.spec.class == NodeClass::Server);
        let mut reports = self.board.each(&servers, 1, &step).await?;
        reports.extend(self.board.each(&workstations, parallel, &step).await?);
        Ok(reports)
    }

    async fn node(&self, view: &NodeView, to: &Version) -> Report {
        let name = &view.node.facts.hostname;
        // Also after a failure, so that the summary tells which nodes are left to do.
        if is_done(&view.node.facts.agent, to) {
            return Report::new(name, Outcome::Unchanged, format!("has version {to}"));
        }
        if self.stopped.get() {
            return Report::new(name, Outcome::NotBegun, "not begun");
        }
        let id = view.node.id.to_string();
        let work = async {
            // Anew for each: since the upgrade began, it may have been removed, upgraded or frozen.
            let known = get_node(self.client, id.clone()).await;
            if known.as_ref().is_err_and(|failure| failure.api == Some(ErrorCode::NotFound)) {
                return Ok(Some(Report::new(name, Outcome::Unchanged, "left alone: it was removed")));
            }
            let view = known.as_ref().unwrap_or(view);
            let agent = &view.node.facts.agent;
            if is_done(agent, to) || is_newer(agent, to) {
                return Ok(Some(Report::new(name, Outcome::Unchanged, format!("has version {agent}"))));
            }
            if let Some(report) = frozen(&freeze::views(self.client).await?, view) {
                return Ok(Some(report));
            }
            self.board.say(name, "connecting");
            let host = match Host::connect(&destination(self.user, name)).await {
                Ok(host) => host,
                Err(Error::Off(_))
                    if get_node(self.client, id.clone()).await?.node.state != NodeState::Ready =>
                {
                    let message = "is off: run orchctl upgrade again when it is on";
                    return Ok(Some(Report::new(name, Outcome::Off, message)));
                }
                Err(error) => return Err(error.into()),
            };
            let facts = Facts::of(&host, Daemon::Agent).await?;
            if facts.node.as_ref() != Some(&id) {
                return Err(Failure::error(format!("ssh's {} is not that node", host.destination())));
            }
            let roles = (Some(&view.node), false);
            if await_data_work(self.client, (&self.board, name), &host, roles, DATA_PATIENCE).await? {
                // What was read before the wait is old.
                return Ok(Some(Box::pin(self.node(view, to)).await));
            }
            let back = async || {
                // The managers cannot tell a site's build from the agent before.
                if !to.build.is_empty() {
                    host.run(IN_SESSION, &[]).await?;
                }
                let node = get_node(self.client, id.clone()).await?.node;
                Ok((node.state == NodeState::Ready && has(&node.facts.agent, to)).then_some(()))
            };
            self.step(name, &host, None, (&facts, agent), back).await.map(|()| None)
        };
        match work.await {
            Ok(Some(left_alone)) => left_alone,
            done => self.judge(name, done.map(drop), to),
        }
    }

    /// The new program in place of the old one; back again when `back` sees nothing.
    /// `manager`: `None` for the host's agent. `worked`: the version that the managers saw last.
    async fn step<T>(
        &self,
        name: &str,
        host: &Host,
        manager: Option<MemberId>,
        (facts, worked): (&Facts, &str),
        back: impl AsyncFnMut() -> Result<Option<T>, Failure>,
    ) -> Result<(), Failure> {
        let daemon = if manager.is_some() { Daemon::Manager } else { Daemon::Agent };
        let work = async {
            // What an interrupted upgrade has left is no way back: a program that never worked, or
            // the one before that which works.
            if facts.version.as_deref() == Some(worked) {
                programs::keep(host, daemon).await?;
            } else {
                programs::go_back(host, daemon).await?;
            }
            self.board.say(name, "installing");
            let package = self.programs.upload(host, daemon, facts).await?;
            // Again: another manager may have failed during the upload.
            if let Some(manager) = manager {
                may_restart(self.client, manager).await?;
            }
            programs::install(host, daemon, package).await?;
            self.board.say(name, "restarting");
            programs::restart(host, daemon).await?;
            self.board.say(name, "waiting until the managers see it");
            let seen = seen(back).await;
            seen.ok_or_else(|| Failure::error("the managers do not see it with the new version"))
        };
        let Err(failure) = work.await else { return programs::keep(host, daemon).await };
        self.board.say(name, "going back");
        match programs::go_back(host, daemon).await {
            Ok(()) => Err(Failure::error(format!("{failure}; the program of before runs again"))),
            Err(worse) => Err(Failure::error(format!(
                "{failure}; and the program of before does not run either, look at it now: {worse}"
            ))),
        }
    }

    fn judge(&self, name: &str, done: Result<(), Failure>, to: &Version) -> Report {
        match done {
            Ok(()) => Report::new(name, Outcome::Upgraded, format!("has version {to} now")),
            Err(failure) => {
                self.stopped.set(true);
                Report::new(name, Outcome::Failed, failure.to_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_older_version_is_a_way_back() {
        let new = Version::new(0, 10, 0);
        assert!(is_newer("0.11.0", &new) && is_newer("1.0.0-rc1", &new));
        let own = Version::parse("0.10.0+site1").unwrap();
        assert!(has("0.10.0", &own) && !is_done("0.10.0", &own) && is_done("0.10.0", &new));
        assert!(!is_newer("0.9.9", &new) && !is_newer("0.10.0", &new) && !is_newer("", &new));
    }
}
