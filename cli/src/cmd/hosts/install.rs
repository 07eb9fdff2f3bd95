//! `node install`

use std::time::Duration;

use model::{
    node::NodeState,
    request::{ErrorCode, NodeView},
};

use super::{
    Board, Outcome, Report, Session,
    programs::{self, Daemon, Facts, PATIENTLY, Programs},
    seen,
};
use crate::{
    args::{NodeInstall, RoleArg, TokenCreate},
    client::Client,
    cmd::{access::token, cluster::manager, get_node},
    exit::{Code, Failure},
    ssh::{Host, Input},
};

/// A token is used within seconds.
const TOKEN_LIFE: Duration = Duration::from_secs(600);

/// The distribution's own engine, started now and at each start of the machine.
const INSTALL_ENGINE: &str = r#"
set -eu
exec >&2
if command -v apt-get >/dev/null; then
  # The source that fails may be one that is not needed.
  patiently apt-get -qq update || true
  patiently apt-get -qq -y install docker.io
elif command -v dnf >/dev/null; then dnf -q -y install moby-engine
elif command -v zypper >/dev/null; then zypper -q -n install docker
else echo "its distribution is none that orchctl knows: install Docker's engine by hand"; exit 1
fi
systemctl enable --now docker
"#;

/// Argument: managers. The token comes on standard input. Prints the agent's warnings.
const JOIN: &str = r#"
said=$(orch-agent join --manager "$1" --token-file - 2>&1 >/dev/null) || { printf '%s\n' "$said" >&2; exit 1; }
printf %s "$said"
"#;

/// `node install HOST…`
///
/// # Errors
/// The managers cannot be asked, or there are no programs. What fails on a host is said there, and the others go on.
pub async fn install(session: &Session, client: &Client, flags: &NodeInstall) -> Result<Code, Failure> {
    let programs = Programs::new(flags.flags.packages.as_deref())?;
    programs.version(Daemon::Agent)?;
    let managers: Vec<String> =
        manager::members(client).await?.into_iter().map(|status| status.member.address).collect();
    let managers = managers.join(",");
    let board = Board::new(session);
    let work = async |host: &String| {
        let done = one(client, &board, &programs, &managers, flags, host).await;
        done.unwrap_or_else(|failure| Report::new(host, Outcome::Failed, failure.to_string()))
    };
    let reports = board.each(&flags.hosts, flags.flags.parallel, work).await?;
    Ok(board.conclude(session, &reports, &[Outcome::Failed]))
}

async fn one(
    client: &Client,
    board: &Board,
    programs: &Programs,
    managers: &str,
    flags: &NodeInstall,
    name: &str,
) -> Result<Report, Failure> {
    board.say(name, "connecting");
    let host = Host::connect(name).await?;
    let facts = Facts::of(&host, Daemon::Agent).await?;
    if let Some(id) = &facts.node {
        let version = facts.version.as_deref().unwrap_or("unknown");
        let node = get_node(client, id.clone()).await.map_err(|failure| match failure.api {
            Some(ErrorCode::NotFound) => Failure::error(format!(
                "it is node {id} of another cluster, or was removed from this one; first: orchctl node uninstall {name}"
            )),
            _ => failure,
        })?;
        let mut text = format!("is node {} already, with version {version}", node.node.facts.hostname);
        if flags.class.is_some() || !flags.label.is_empty() {
            text.push_str("; its labels and class stay as they are, orchctl node update changes them");
        }
        if node.node.state != NodeState::Ready || host.run(programs::AGENT_RUNS, &[]).await.is_err() {
            start(client, board, &host, name).await?;
        }
        return Ok(Report::new(name, Outcome::Unchanged, text));
    }
    if !facts.systemd {
        return Err(Failure::error("systemd does not run there, and nothing else starts the agent"));
    }
    if !facts.engine {
        if !flags.install_engine {
            return Err(Failure::error(
                "it has no Docker Engine: install one (https://docs.docker.com/engine/install), or repeat with --install-engine",
            ));
        }
        board.say(name, "installing Docker's engine");
        host.run(&[PATIENTLY, INSTALL_ENGINE].concat(), &[]).await?;
    }
    board.say(name, "installing the agent");
    let package = programs.upload(&host, Daemon::Agent, &facts).await?;
    programs::install(&host, Daemon::Agent, package).await?;
    programs::keep(&host, Daemon::Agent).await?;
    board.say(name, "joining");
    let create = TokenCreate {
        role: RoleArg::Agent,
        ttl: TOKEN_LIFE,
        uses: 1,
        class: flags.class,
        label: flags.label.clone(),
        quiet: true,
    };
    let (text, _) = token::create(client, &create).await?;
    let said = host.run_with(JOIN, &[managers], Input::Bytes(text.as_bytes())).await?;
    for warning in said.split("warning: ").map(str::trim).filter(|warning| !warning.is_empty()) {
        board.progress.borrow().warn(format!("{name}: {warning}"));
    }
    let view = start(client, board, &host, name).await?;
    let text = format!("is node {}, with version {}", view.node.facts.hostname, view.node.facts.agent);
    Ok(Report::new(name, Outcome::Installed, text))
}

/// Starts a node's agent, now and at each start of the machine, and waits until it is ready.
async fn start(client: &Client, board: &Board, host: &Host, name: &str) -> Result<NodeView, Failure> {
    host.run("systemctl enable --quiet orch-agent", &[]).await?;
    programs::restart(host, Daemon::Agent).await?;
    board.say(name, "waiting until the managers see it");
    let id = Facts::of(host, Daemon::Agent).await?.node;
    let id = id.ok_or_else(|| Failure::error("the agent has joined and kept no identity"))?;
    let ready = seen(async || {
        let view = get_node(client, id.clone()).await?;
        Ok((view.node.state == NodeState::Ready).then_some(view))
    });
    ready.await.ok_or_else(|| {
        Failure::error(format!(
            "node {id} has joined, and no manager hears from it: journalctl -u orch-agent there says why"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A host whose apt is busy until somebody has slept. No real program is found there.
    const BUSY: &str = r#"
printf '#!/bin/sh\n[ -e free ] || { echo "E: Could not get lock"; exit 100; }\necho "$*" >>asked\n' >apt-get
chmod +x apt-get
PATH=$PWD
sleep() { : >free; }
systemctl() { :; }
"#;

    #[test]
    fn the_engine_is_installed_once_automatic_updates_are_done() {
        let dir = tempfile::tempdir().expect("a directory");
        let script = [BUSY, PATIENTLY, INSTALL_ENGINE].concat();
        let output = std::process::Command::new("sh").args(["-c", &script]).current_dir(&dir).output();
        let asked = std::fs::read_to_string(dir.path().join("asked")).unwrap_or_default();
        assert_eq!(asked, "-qq update\n-qq -y install docker.io\n", "{output:?}");
    }
}
