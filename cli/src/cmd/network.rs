//! `network …`

use std::collections::BTreeMap;

use model::{
    cluster::{ClusterSettings, Object, ObjectKind},
    request::{ClusterStatus, NetworkView, Request},
    traffic::network::NetworkSpec,
};

use super::Session;
use crate::{
    args::{NetworkCommand, PoolCommand},
    client::{Client, unexpected},
    exit::{Code, Failure},
    output::rows,
};

/// Runs a command about networks.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: NetworkCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        NetworkCommand::Create { name, label, internal, default } => {
            let labels = label.into_iter().collect();
            let spec = NetworkSpec { name: name.clone(), labels, internal, default };
            client.change(Request::put(Object::Network(spec))).await?;
            let views = views(&client, Request::GetNetwork(name)).await?;
            let id = views.first().map(|view| view.network.id.to_string()).unwrap_or_default();
            session.print(&views.first(), || id);
        }
        NetworkCommand::Ls(flags) => {
            let mut views = views(&client, Request::List(ObjectKind::Network)).await?;
            views.sort_by(|one, other| one.network.spec.name.cmp(&other.network.spec.name));
            let id = |view: &NetworkView| view.network.id.to_string();
            session.list(&flags, &views, id, || rows::networks(&views))?;
        }
        NetworkCommand::Inspect { network } => {
            let views = views(&client, Request::GetNetwork(network)).await?;
            let view = views.first().ok_or_else(unexpected)?;
            session.print(view, || rows::network(view));
        }
        NetworkCommand::Rm { networks } => {
            crate::cmd::delete(session, &client, ObjectKind::Network, &networks).await?;
        }
        NetworkCommand::Pool(PoolCommand::Show) => {
            let (settings, views) =
                (settings(&client).await?, views(&client, Request::List(ObjectKind::Network)).await?);
            let taken = views.iter().filter(|view| settings.pool.holds(view.network.base)).count();
            session.print(&settings.pool, || rows::pool(&settings.pool, taken));
        }
        NetworkCommand::Pool(PoolCommand::Set { pool }) => {
            let settings = ClusterSettings { pool, ..settings(&client).await? };
            client.change(Request::SetSettings(settings)).await?;
            session.print(&pool, || pool.to_string());
        }
    }
    Ok(Code::DONE)
}

/// The cluster's settings, to be changed and sent back; only that change is made. Without the homes
/// of volumes, which a failover may change meanwhile.
///
/// # Errors
/// They cannot be read.
pub async fn settings(client: &Client) -> Result<ClusterSettings, Failure> {
    let settings = client.ask::<ClusterStatus>(Request::GetStatus).await?.settings;
    let settings = ClusterSettings { volume_homes: BTreeMap::new(), ..settings };
    Ok(ClusterSettings { read: Some(Box::new(settings.clone())), ..settings })
}

async fn views(client: &Client, request: Request) -> Result<Vec<NetworkView>, Failure> {
    client.ask(request).await
}
