//! `manager …`

use model::{
    cluster::Member,
    node::NodeState,
    request::{JoinerView, MemberStatus, NodeView, Request},
};

use super::context;
use crate::{
    args::{ManagerCommand, SwitchArg},
    client::Client,
    cmd::{Session, network},
    exit::{Code, Failure},
    output::{self, age, rows},
};

/// Runs a command about managers.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: ManagerCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        ManagerCommand::Ls(flags) => {
            let members = members(&client).await?;
            session.list(
                &flags,
                &members,
                |status| status.member.id.to_string(),
                || rows::members(&members, age::now()),
            )?;
            context::warn_of_unknown(session, &members);
        }
        ManagerCommand::Transfer { to } => {
            let to = match to {
                Some(name) => Some(find(&members(&client).await?, &name)?.id),
                None => None,
            };
            client.change(Request::TransferLeader { to }).await?;
            let members = members(&client).await?;
            let leader = members.iter().find(|status| status.leader);
            session.print(&members, || {
                leader.map_or("the lead is being handed over".into(), |status| {
                    format!("manager {} ({}) leads", status.member.name, status.member.id)
                })
            });
        }
        ManagerCommand::Approval { switch } => {
            let mut settings = network::settings(&client).await?;
            if let Some(switch) = switch {
                settings.approve_managers = switch == SwitchArg::On;
                client.change(Request::SetSettings(settings.clone())).await?;
            }
            session.print(&settings.approve_managers, || {
                if settings.approve_managers {
                    "managers that join wait for orchctl manager approve".into()
                } else {
                    "managers join with a token alone".into()
                }
            });
        }
        ManagerCommand::ConfirmRestore { keep_credentials } => {
            client.change(Request::ConfirmRestore { keep_credentials }).await?;
            session.print(&true, || "restore confirmed; the managers apply their state to the nodes".into());
        }
        ManagerCommand::Pending(flags) => {
            let views = pending(&client).await?;
            let name = |view: &JoinerView| view.name.clone();
            session.list(&flags, &views, name, || rows::joiners(&views, age::now()))?;
        }
        ManagerCommand::Approve { manager } => {
            client.change(Request::JudgeJoiner { joiner: manager.clone(), approve: true }).await?;
            session.print(&manager, || format!("manager {manager} may join"));
        }
        ManagerCommand::Deny { manager } => {
            client.change(Request::JudgeJoiner { joiner: manager.clone(), approve: false }).await?;
            session.print(&manager, || format!("manager {manager} may not join"));
        }
        ManagerCommand::Remove { manager } => {
            let members = members(&client).await?;
            let Member { id, name, address, .. } = find(&members, &manager)?;
            let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
            client.change(Request::RemoveMember(*id)).await?;
            session.print(id, || format!("manager {name} ({id}) was removed"));
            warn_of_absent(&nodes);
            output::note(
                "other people find new managers only after `orchctl context sync`, which takes one that they know; \
                 pipelines by ORCH_MANAGERS",
            );
            // It may have been the only one that this context knows. Its successor may have its
            // address.
            let is_vacant =
                members.iter().all(|other| other.member.id == *id || other.member.address != *address);
            if let Err(failure) = context::sync(session, &members, is_vacant.then_some(address)) {
                output::warn(format!("the context still names it: {failure}"));
            }
        }
    }
    Ok(Code::DONE)
}

/// A node finds new managers only through one that it knows.
fn warn_of_absent(nodes: &[NodeView]) {
    let away = nodes.iter().map(|view| &view.node).filter(|node| node.state == NodeState::Down);
    let names: Vec<&str> = away.map(|node| node.facts.hostname.as_str()).collect();
    if !names.is_empty() {
        output::warn(format!(
            "nodes that are down know only the managers of before: {}. Keep one of those until they are back, or \
             write the new ones into their agent.toml",
            names.join(", ")
        ));
    }
}

async fn pending(client: &Client) -> Result<Vec<JoinerView>, Failure> {
    client.ask(Request::ListJoiners).await
}

/// All managers.
///
/// # Errors
/// They cannot be read.
pub async fn members(client: &Client) -> Result<Vec<MemberStatus>, Failure> {
    client.ask(Request::ListMembers).await
}

/// The addresses of all managers as `ORCH_MANAGERS` takes them; for who may not list them, of the
/// one that answered.
pub async fn addresses(client: &Client) -> String {
    let Ok(members) = members(client).await else { return client.manager().to_owned() };
    members.into_iter().map(|status| status.member.address).collect::<Vec<_>>().join(",")
}

/// The member of that id or name.
fn find<'a>(members: &'a [MemberStatus], reference: &str) -> Result<&'a Member, Failure> {
    let named: Vec<&MemberStatus> = members
        .iter()
        .filter(|status| status.member.name == reference || reference.parse() == Ok(status.member.id))
        .collect();
    match named[..] {
        [only] => Ok(&only.member),
        [] => Err(Failure::error(format!(
            "manager \"{reference}\" does not exist; orchctl manager ls shows all"
        ))),
        _ => Err(Failure::invalid(format!("several managers are named \"{reference}\": use the id"))),
    }
}
