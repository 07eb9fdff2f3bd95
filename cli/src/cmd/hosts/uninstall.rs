//! `node uninstall`

use model::{
    node::Availability,
    request::{ClusterStatus, ErrorCode, NodeChange, Request},
};

use super::{
    Board, Outcome, Report, Session,
    programs::{Daemon, Facts, PATIENTLY},
};
use crate::{
    args::NodeUninstall,
    client::Client,
    exit::{Code, Failure},
    output::progress::Progress,
    ssh::Host,
    wait,
};

/// Its containers, its networks and its identity go; without an identity there is nothing to leave.
const LEAVE: &str = r#"
exec >&2
if command -v dockerd >/dev/null || [ -S /var/run/docker.sock ]; then exec orch-agent leave; fi
orch-agent leave || orch-agent leave --without-engine
"#;

/// What packages and `node install` put there, and what the agent made.
const REMOVE: &str = r#"
set -eu
exec >&2
systemctl disable --quiet --now orch-agent 2>/dev/null || true
if cut -d' ' -f2 /proc/self/mounts | grep -E '^/(var/lib|var/cache|run)/orch-agent/'; then
  echo "is mounted below a directory of the agent, and would be emptied with it: unmount it first"
  exit 1
fi
if dpkg -s orch-agent >/dev/null 2>&1; then patiently dpkg --purge orch-agent; fi
if rpm -q orch-agent >/dev/null 2>&1; then patiently rpm --erase orch-agent; fi
rm -f /usr/bin/orch-agent /usr/lib/sysusers.d/orch-agent.conf /etc/systemd/system/orch-agent.service
# Of an upgrade that was interrupted.
for file in /usr/bin/orch-agent /usr/lib/sysusers.d/orch-agent.conf \
  /etc/systemd/system/orch-agent.service /usr/lib/systemd/system/orch-agent.service /lib/systemd/system/orch-agent.service; do
  rm -f "$file.before" "$file.next" "$file.next.new"
done
rm -f /var/cache/orch-package-orch-agent.* /run/orchctl.lock
for own in /var/lib/orch-agent /var/cache/orch-agent /run/orch-agent /etc/systemd/system/orch-agent.service.d; do
  rm -rf "$own" || mountpoint -q "$own"
done
if getent passwd orch-traffic >/dev/null; then userdel orch-traffic; fi
systemctl daemon-reload
systemctl reset-failed orch-agent 2>/dev/null || true
"#;

/// `node uninstall HOST…`
///
/// # Errors
/// It was interrupted. What fails on a host is said there, and the others go on.
pub async fn uninstall(session: &Session, client: &Client, flags: &NodeUninstall) -> Result<Code, Failure> {
    let board = Board::new(session);
    let work = async |host: &String| {
        let done = one(client, &board, flags, host).await;
        done.unwrap_or_else(|failure| Report::new(host, Outcome::Failed, failure.to_string()))
    };
    let reports = board.each(&flags.hosts, flags.parallel, work).await?;
    Ok(board.conclude(session, &reports, &[Outcome::Failed]))
}

async fn one(client: &Client, board: &Board, flags: &NodeUninstall, name: &str) -> Result<Report, Failure> {
    board.say(name, "connecting");
    let host = Host::connect(name).await?;
    let facts = Facts::of(&host, Daemon::Agent).await?;
    if facts.node.is_none() && facts.version.is_none() {
        if facts.systemd {
            // What an interrupted removal left.
            host.run(&[PATIENTLY, REMOVE].concat(), &[]).await?;
        }
        return Ok(Report::new(name, Outcome::Unchanged, "is no node, and has nothing of the agent"));
    }
    if let Some(id) = &facts.node {
        let status: ClusterStatus = client.ask(Request::GetStatus).await?;
        // A node that these managers do not know may run another cluster's replicas.
        if facts.cluster != Some(status.cluster.to_string()) {
            return Err(Failure::error(format!(
                "it is a node of another cluster, {}: use that one's context, or if that cluster is gone run \
                 there: systemctl stop orch-agent; orch-agent leave",
                facts.cluster.as_deref().unwrap_or("unknown")
            )));
        }
        board.say(name, "moving its replicas elsewhere");
        let is_known = drain(client, flags, id).await?;
        board.say(name, "leaving the cluster");
        host.run("systemctl disable --quiet --now orch-agent", &[]).await?;
        if is_known {
            client.change(Request::RemoveNode { node: id.clone(), force: true }).await?;
        }
        // Last: the identity tells another run which node is to be removed.
        host.run(LEAVE, &[]).await?;
    }
    board.say(name, "removing the agent");
    host.run(&[PATIENTLY, REMOVE].concat(), &[]).await?;
    Ok(Report::new(name, Outcome::Removed, "is no node any more, and nothing of the agent is left"))
}

/// Waits until a node is empty; `false`: the managers do not know it.
async fn drain(client: &Client, flags: &NodeUninstall, id: &str) -> Result<bool, Failure> {
    let change = NodeChange {
        availability: Some(Availability::Drain),
        despite_freeze: flags.despite_freeze.clone(),
        if_room: !flags.force,
        ..NodeChange::default()
    };
    let index = match client.change(Request::UpdateNode { node: id.to_owned(), change }).await {
        Ok((_, index)) => index,
        Err(failure) if failure.api == Some(ErrorCode::NotFound) => return Ok(false),
        Err(failure) => return Err(failure),
    };
    let node = id.parse().map_err(|_| Failure::error(format!("\"{id}\" is no node's id")))?;
    // Nobody reports the end of tasks whose agent is down; their containers are removed next.
    wait::bounded(client, "the drain", wait::drained(client, node, (index, true), &mut Progress::new(true)))
        .await?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host that only says what is removed. No real program is found there.
    const TELLING: &str = r#"
PATH=/nonexistent
rm() { printf '%s\n' "$@"; }
systemctl() { :; }
"#;

    #[test]
    fn what_an_interrupted_upgrade_has_left_is_removed_too() {
        let script = [TELLING, REMOVE].concat();
        let output = std::process::Command::new("sh").args(["-c", &script]).output().expect("sh");
        let removed = String::from_utf8_lossy(&output.stderr);
        for file in [
            "/usr/bin/orch-agent.before",
            "/usr/bin/orch-agent.next",
            "/usr/lib/systemd/system/orch-agent.service.before",
            "/var/cache/orch-package-orch-agent.",
            "/run/orchctl.lock",
        ] {
            assert!(removed.contains(file), "{file} in {removed}");
        }
    }
}
