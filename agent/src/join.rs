//! Joining: a key is made here, a token proves the invitation, a manager says who this node is.

use std::path::Path;

use agent_core::engine::labels::NODE;
use anyhow::{Context, Result, bail, ensure};
use model::{
    access::identity::JoinRole,
    request::{JoinRequest, Request, Response},
    traffic::network::AddressPool,
};
use pki::{CaCertificate, JoinToken, KeyAndCsr};
use rpc::tls::ClientTls;
use telemetry::{Secret, note, say};

use crate::{
    args::Join,
    ask::ask,
    config::Config,
    directory::Directory,
    engine::Engine,
    host::facts,
    identity::{Given, Identity},
    network,
    ours::Ours,
};

/// Joins, and keeps the identity. Nothing is written before a manager agreed.
///
/// # Errors
/// The token is not accepted, no manager answers, the node has joined before, or its engine is not
/// supported.
pub async fn join(args: Join) -> Result<()> {
    let told = Secret::told("join token", args.token_file.as_deref(), args.token)?;
    let token: JoinToken = told.expose().parse().context("the join token")?;
    ensure!(
        token.role() == JoinRole::Agent,
        "this is a token for a manager; make one with: orchctl token create --role agent"
    );
    let directory = Directory::take(&args.dir)?;
    if let Some(old) = Identity::load(&directory)? {
        // Whoever joins twice must not be sent to remove the node's containers and its identity.
        let authorities = CaCertificate::all_from_pem(&old.authority).unwrap_or_default();
        if authorities.iter().any(|it| it.fingerprint() == token.fingerprint()) {
            bail!(
                "this machine is node {} of the token's cluster already; start the agent with: \
                 orch-agent run --dir {dir}\nonly if that node was removed, or this machine is a \
                 copy of it: orch-agent leave --dir {dir}, and join again",
                old.node,
                dir = args.dir.display()
            );
        }
        bail!(
            "this machine is node {} of cluster {} already; first: orch-agent leave --dir {}",
            old.node,
            old.cluster,
            args.dir.display()
        );
    }
    if let Err(refusal) = engine_of(&args.dir).supported().await {
        bail!(refusal);
    }
    let labels: std::collections::BTreeMap<_, _> = args.labels.into_iter().collect();
    let pair = KeyAndCsr::generate()?;
    let request = Request::Join(Box::new(JoinRequest {
        role: JoinRole::Agent,
        token: token.id(),
        secret: token.secret().to_vec(),
        csr: pair.csr_pem.clone(),
        facts: facts::read(
            config_of(&args.dir).hostname.as_deref().or(args.hostname.as_deref()),
            labels.clone(),
        ),
        address: String::new(),
        listens: false,
        key: None,
    }));
    let tls = ClientTls::pinned(*token.fingerprint().as_bytes())?;
    let response = ask(&args.managers, &tls, &request).await?;
    let Response::Joined { certificate, authority, cluster, node: Some(node), managers, pool, .. } = response
    else {
        bail!("the manager gave another answer than asked for: are its version and this one's alike?");
    };
    let presented = CaCertificate::from_pem(&authority)?;
    ensure!(presented.fingerprint() == token.fingerprint(), "the authority in the answer is not the token's");
    let mut addresses = args.managers.clone();
    addresses.extend(managers.into_iter().map(|manager| manager.address));
    addresses.sort();
    addresses.dedup();
    let given = Given { cluster, node, authority, certificate };
    let mut identity = Identity::new(given, pair.key_pem(), addresses);
    identity.labels = labels;
    identity.hostname = args.hostname;
    identity.credentials()?;
    identity.save(&directory)?;
    say!("joined cluster {cluster} as node {node}");
    let others = engine_of(&args.dir).other_nodes(Ours { cluster, node }).await.unwrap_or_default();
    for other in &others {
        note!(
            "warning: the engine has containers or networks of node {other}. If this machine was that node, they \
             are in the way. Remove them (volumes stay), and reboot, which ends that node's bridges and the \
             process that holds its ports:\n  \
             docker ps -aq --filter label={NODE}={other} | xargs -r docker stop | xargs -r docker rm\n  \
             docker network prune --force --filter label={NODE}={other}"
        );
    }
    if let Some(pool) = pool {
        warn_of_overlaps(&pool, &args.dir).await;
    }
    say!("start the agent with: orch-agent run --dir {}", args.dir.display());
    Ok(())
}

/// Says what of the pool's addresses this machine reaches elsewhere: containers could not reach those machines.
async fn warn_of_overlaps(pool: &AddressPool, directory: &Path) {
    let overlaps = network::keep::overlaps(pool, &engine_of(directory)).await;
    if overlaps.is_empty() {
        return;
    }
    note!(
        "warning: networks of this cluster get their addresses out of {pool}, and this machine has other uses for some of them:"
    );
    overlaps.iter().for_each(|overlap| note!("  {overlap}"));
    note!(
        "containers cannot reach those machines, and a network that overlaps a subnet of this machine cannot start here; to change the pool: orchctl network pool set ADDRESSES"
    );
}

/// What the agent will go by, as far as that is written already.
fn config_of(directory: &Path) -> Config {
    Config::read(None, &directory.join("agent.toml")).unwrap_or_default()
}

fn engine_of(directory: &Path) -> Engine {
    Engine::new(config_of(directory).engine())
}
