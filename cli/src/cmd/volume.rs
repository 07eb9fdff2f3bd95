//! `volume …`

mod data;
mod relocate;

use std::collections::BTreeMap;

use model::{
    cluster::ObjectKind,
    id::NodeId,
    node::NodeState,
    request::{ClusterStatus, NodeView, Request, ServiceRow},
    service::{Mode, ServiceSpec, container::MountSource},
    time::ClusterTime,
    volume::{UNFINISHED, Volume, VolumeMove, replaced_of},
};
use serde::Serialize;

use super::{Session, get_node, network};
use crate::{
    args::VolumeCommand,
    client::Client,
    exit::{Code, Failure},
    output::{self, age, table::Table},
    terminal,
};

/// A named volume on one node.
#[derive(Debug, Default, Serialize)]
struct Row {
    name: String,
    /// Empty: its home was removed, and no node has a copy.
    node: String,
    /// The node can be reached.
    ready: bool,
    /// An administrator said that this node has it.
    declared: bool,
    /// Another node is its home: no service uses this copy.
    old_copy: bool,
    /// Its home was removed, or is in doubt after a restore: any copy may be the newest.
    home_unknown: bool,
    /// The service whose team may mount it; empty: no service ever declared it.
    owner: String,
    services: Vec<String>,
    /// Its owner is still declared, and no service mounts it: what is backed up is not in use.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    unmounted: bool,
    /// When its last good backup ended, in microseconds since 1970.
    backed_up: Option<ClusterTime>,
    /// Why the last scheduled backup failed; empty: it did not.
    backup_problem: String,
    /// That a restore by hook was cut off, in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    partial: Option<String>,
    /// Its way to another node, if it is under way or failed last time, or if the node was lost meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    moving: Option<Box<VolumeMove>>,
}

/// Runs a command about volumes.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: VolumeCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        VolumeCommand::Ls(flags) => {
            let rows = rows(&client).await?;
            session.list(&flags, &rows, |row| row.name.clone(), || table(&rows))?;
        }
        VolumeCommand::SetHome { name, node, confirm } => {
            let home = get_node(&client, node).await?.node;
            let host = &home.facts.hostname;
            output::note(format!(
                "services with volume {name} will start with what {host} has of it, or with an empty volume: nothing is copied"
            ));
            let services: Vec<ServiceRow> = client.ask(Request::ListServices).await?;
            let mounts = |spec: &&ServiceSpec| spec.template.container.has_volume(&name);
            let users: Vec<&ServiceSpec> =
                services.iter().map(|row| &*row.service.spec).filter(mounts).collect();
            // The managers never take the replicas' own copies away for a fresh start.
            if home.facts.volumes.contains(&name) {
                users.iter().filter_map(|spec| loses_copies(spec, &name)).for_each(output::warn);
            }
            let typed = match confirm {
                Some(typed) => typed,
                None => terminal::line("the volume's name, to go on: ", "--confirm NAME")?,
            };
            check_confirmation(Some(&typed), &name)?;
            client.change(Request::SetVolumeHome { volume: name.clone(), node: home.id.to_string() }).await?;
            let volumes: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
            match volumes.iter().find(|volume| volume.spec.name == name) {
                Some(volume) => {
                    volume.spec.why_suspended().into_iter().for_each(|why| output::note(why.as_str()))
                }
                None if users.is_empty() => {
                    output::note(format!("no service has mounted a volume {name} yet"))
                }
                None => {}
            }
            let document = serde_json::json!({ "volume": name, "node": home.id });
            session.print(&document, || format!("volume {name} is confirmed on {host}"));
        }
        VolumeCommand::Create(create) => data::create(session, &client, create).await?,
        VolumeCommand::Inspect { name, node } => data::inspect(session, &client, name, node).await?,
        VolumeCommand::Rm { name, node, confirm } => {
            data::remove(session, &client, (name, node), confirm).await?;
        }
        VolumeCommand::Backup(backup) => data::backup(session, &client, backup).await?,
        VolumeCommand::Snapshots { name, flags } => data::snapshots(session, &client, name, &flags).await?,
        VolumeCommand::Restore(restore) => data::restore(session, &client, restore).await?,
        VolumeCommand::Set(set) => data::set(session, &client, set).await?,
        VolumeCommand::Move { name, to: None, .. } => {
            client.change(Request::MoveVolume { volume: name.clone(), to: None, replace: false }).await?;
            session.print(&serde_json::json!({ "name": name }), || format!("{name} stays where it was"));
        }
        VolumeCommand::Move { name, to: Some(to), confirm, .. } => {
            relocate::run(session, &client, relocate::Move { name, to, confirm }).await?;
        }
        VolumeCommand::Repository { secret } => {
            let mut settings = network::settings(&client).await?;
            if let Some(secret) = secret {
                if secret.is_empty() {
                    return Err(Failure::invalid(
                        "SECRET is empty; a repository can be replaced, but not unset",
                    ));
                }
                let before = std::mem::replace(&mut settings.volume_repository, secret);
                client.change(Request::SetSettings(settings.clone())).await?;
                if !before.is_empty() && before != settings.volume_repository {
                    output::warn(format!(
                        "if secret {before} names another repository, its snapshots are out of reach now, though \
                         `volume ls` still shows their age: back each volume up"
                    ));
                }
                data::try_repository(session, &client).await;
            }
            session.print(&settings.volume_repository, || match &*settings.volume_repository {
                "" => "no secret tells where snapshots are kept: orchctl volume repository SECRET".to_owned(),
                secret => format!("secret {secret} tells where snapshots are kept"),
            });
        }
    }
    Ok(Code::DONE)
}

fn check_confirmation(typed: Option<&str>, name: &str) -> Result<(), Failure> {
    let Some(typed) = typed.filter(|typed| *typed != name) else { return Ok(()) };
    Err(Failure::invalid(format!("\"{typed}\" is not {name}: nothing was changed")))
}

/// That a service has a copy of a volume for each replica, and one home would end that.
fn loses_copies(spec: &ServiceSpec, volume: &str) -> Option<String> {
    let Mode::Replicated(count @ 2..) = spec.mode else { return None };
    (spec.job.is_none() && !spec.has_a_node_each() && spec.template.container.writes_volume(volume)).then(|| {
        format!(
            "all {count} replicas of service {} will have this one copy, or wait: those on other nodes are \
             stopped and leave their own",
            spec.name
        )
    })
}

async fn rows(client: &Client) -> Result<Vec<Row>, Failure> {
    let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
    let services: Vec<ServiceRow> = client.ask(Request::ListServices).await?;
    let homes = client.ask::<ClusterStatus>(Request::GetStatus).await?.settings.volume_homes;
    let users = users(&services);
    let owners: Vec<Volume> = client.ask(Request::List(ObjectKind::Volume)).await?;
    let owner = |name: &str| owners.iter().find(|volume| volume.spec.name == name);
    let is_node = |id: &NodeId| nodes.iter().any(|view| view.node.id == *id);
    let anywhere = |name: &String| Row {
        name: name.clone(),
        home_unknown: homes.get(name).is_some_and(|home| !is_node(home)),
        owner: owner(name).map(|volume| volume.spec.service.clone()).unwrap_or_default(),
        services: users.get(name).cloned().unwrap_or_default(),
        unmounted: !users.contains_key(name)
            && owner(name)
                .is_some_and(|it| services.iter().any(|row| row.service.spec.name == it.spec.service)),
        backed_up: owner(name).and_then(|volume| volume.spec.backed_up),
        backup_problem: owner(name).map(|volume| volume.spec.backup_problem.clone()).unwrap_or_default(),
        ..Row::default()
    };
    let of_node = |view: &NodeView| {
        let (node, users, homes) = (view.node.clone(), &users, &homes);
        let is_news = |name: &String, moving: &VolumeMove| {
            // After a secondary's failover the lost node may be its home again, with a new copy.
            let is_left = moving.failover.is_some() && homes.get(name) != Some(&node.id);
            // A failover that has failed is past when its node is back.
            let is_back =
                moving.failover.is_some() && node.state == NodeState::Ready && !moving.is_in_place();
            let is_told = if moving.problem.is_empty() { is_left } else { !is_back };
            moving.from == node.id && (moving.is_under_way() || is_told)
        };
        let is_old = |name: &String| homes.get(name).is_some_and(|home| *home != node.id && is_node(home));
        let row = |name: &String| Row {
            node: node.facts.hostname.clone(),
            ready: node.state == NodeState::Ready,
            declared: homes.get(name) == Some(&node.id),
            old_copy: is_old(name),
            partial: owner(name)
                .filter(|_| !is_old(name))
                .and_then(|volume| Some(volume.spec.why_partial()?.to_string())),
            services: users.get(name).filter(|_| !is_old(name)).cloned().unwrap_or_default(),
            moving: owner(name)
                .and_then(|volume| volume.spec.moving.clone())
                .filter(|moving| is_news(name, moving)),
            ..anywhere(name)
        };
        node.facts.volumes.iter().map(row).collect::<Vec<_>>()
    };
    let mut rows: Vec<Row> = nodes.iter().flat_map(of_node).collect();
    // Whoever has lost a node looks here for what to restore, and for the age of its backup.
    let is_gone = |name: &&String| !nodes.iter().any(|view| view.node.facts.volumes.contains(*name));
    rows.extend(users.keys().filter(is_gone).map(anywhere).filter(|row| row.home_unknown));
    rows.sort_by(|a, b| (&a.name, &a.node).cmp(&(&b.name, &b.node)));
    Ok(rows)
}

/// Services by the volumes that they mount.
fn users(services: &[ServiceRow]) -> BTreeMap<String, Vec<String>> {
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for row in services {
        for mount in &row.service.spec.template.container.mounts {
            if let MountSource::Volume(name) | MountSource::Remote { name, .. } = &mount.source {
                users.entry(name.clone()).or_default().push(row.service.spec.name.clone());
            }
        }
    }
    users
}

fn note(row: &Row) -> String {
    let home = row.declared.then(|| "declared its home".to_owned());
    let home = home.or_else(|| row.old_copy.then(|| "an old copy: another node is its home".to_owned()));
    let unclear = || match (&row.name, &*row.node) {
        (name, "") => format!(
            "no node has it: orchctl volume restore {name} --to NODE, then set-home; for a dump set-home first"
        ),
        (name, node) => {
            format!(
                "its home is not known; if this is the newest copy: orchctl volume set-home {name} {node}"
            )
        }
    };
    let home = home.or_else(|| row.home_unknown.then(unclear));
    let former = replaced_of(&row.name).filter(|_| row.services.is_empty());
    let home = home.or_else(|| {
        former.map(|name| match row.name.ends_with(UNFINISHED) {
            true => format!("files of a restore that has not ended; it has not replaced {name}"),
            false => format!("what {name} had before a restore, move or failover replaced it"),
        })
    });
    let home = home.into_iter().chain(row.unmounted.then(|| "its owner no longer mounts it".to_owned()));
    let problem = Some(&row.backup_problem).filter(|problem| !problem.is_empty());
    let problem = problem.map(|problem| format!("the last backup failed: {problem}"));
    let moving = row.moving.as_ref().map(|moving| match (&*moving.problem, moving.is_under_way()) {
        ("", true) => "on its way to another node".to_owned(),
        ("", false) => {
            "the data of before the failover: another node has the volume, and this is kept".to_owned()
        }
        (problem, _) => format!("its move to another node failed: {problem}"),
    });
    home.chain(row.partial.clone()).chain(problem).chain(moving).collect::<Vec<_>>().join("; ")
}

fn table(rows: &[Row]) -> Table {
    let now = age::now();
    let mut table = Table::new(["VOLUME", "NODE", "STATE", "OWNER", "SERVICES", "BACKUP", "NOTE"]);
    for row in rows {
        table.row([
            row.name.clone(),
            row.node.clone(),
            if row.ready { "ready".into() } else { "away".into() },
            row.owner.clone(),
            row.services.join(", "),
            row.backed_up.map_or_else(|| "never".into(), |at| format!("{} ago", age::since(at, now))),
            note(row),
        ]);
    }
    table
}
