//! Thousands of agents in one process: what managers see of them is what they see of real ones.
//!
//! Each joins with a token, holds a certificate of its own and speaks the agents' protocol over TLS; its decisions are those of
//! `agent-core`. Only engine and ledger are memory. They share one thread: when that stands still, all of them do, so they join as
//! workstations, whose silence means something only after half a minute.

mod agent;
mod connection;
mod engine;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use agent_core::agent::{Config, ENGINE_PATIENCE};
use anyhow::{Context, Result, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use model::{
    access::identity::JoinRole,
    node::{Facts, NodeClass, NodeSpec, NodeState},
    request::{JoinRequest, Request, Response},
    validate::MAX_TOKEN_USES,
};
use pki::{JoinToken, KeyAndCsr};
use rpc::tls::{CertReloader, ClientTls, Credentials};
use tests::cluster::Cluster;
use tokio::{runtime::Runtime, sync::watch, task::JoinSet};

use crate::client::{Client, block_on};
use agent::Agent;
pub use agent::Tally;

/// The label by which services find these nodes, or avoid them.
pub const LABEL: &str = "simulated";
/// Joining together; each costs the leader a commit and a signature.
const JOINING: usize = 16;
const PATIENCE: Duration = Duration::from_secs(30);

/// The agents.
pub struct Fleet {
    /// How many.
    count: usize,
    /// `host:port` of each manager.
    managers: Vec<String>,
    /// To join with, each as often as a token may be used.
    tokens: Vec<JoinToken>,
    /// What they count.
    pub tally: Arc<Tally>,
}

impl Fleet {
    /// So many agents for a cluster, with their tokens.
    ///
    /// # Errors
    /// Tokens are refused.
    pub fn new(cluster: &Cluster, client: &Client, count: usize) -> Result<Self> {
        let request = Request::CreateToken {
            role: JoinRole::Agent,
            ttl: Duration::from_secs(3600),
            uses: MAX_TOKEN_USES,
            node_spec: NodeSpec { class: NodeClass::Workstation, ..NodeSpec::default() },
        };
        let token = |_| match block_on(client.call(&request, PATIENCE))?.response {
            Response::Token { text, .. } => Ok(text.parse()?),
            other => bail!("no token: {other:?}"),
        };
        let tokens = (0..count.div_ceil(MAX_TOKEN_USES as usize)).map(token).collect::<Result<_>>()?;
        let managers = (0..cluster.managers().len()).map(|index| cluster.address(index)).collect();
        Ok(Self { count, managers, tokens, tally: Arc::default() })
    }

    /// Joins all of them, and lives on this thread until it is told to stop.
    ///
    /// # Errors
    /// One cannot join.
    pub fn live(&self, stop: watch::Receiver<bool>) -> Result<()> {
        let runtime: Runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let joins = (0..self.count).map(|number| self.join(number));
            let mut living: JoinSet<()> = JoinSet::new();
            let mut joined = stream::iter(joins).buffer_unordered(JOINING);
            while let Some(agent) = joined.try_next().await? {
                living.spawn(agent.live(stop.clone()));
            }
            while let Some(ended) = living.join_next().await {
                ended.context("a simulated agent panicked")?;
                ensure!(*stop.borrow(), "a simulated agent ended by itself");
            }
            Ok(())
        })
    }

    async fn join(&self, number: usize) -> Result<Agent> {
        let token = &self.tokens[number / MAX_TOKEN_USES as usize];
        let pair = KeyAndCsr::generate()?;
        let facts = Facts {
            hostname: format!("s{number}"),
            os: "linux".to_owned(),
            arch: "x86_64".to_owned(),
            labels: BTreeMap::from([(LABEL.to_owned(), "yes".to_owned())]),
            ..Facts::default()
        };
        let request = Request::Join(Box::new(JoinRequest {
            role: JoinRole::Agent,
            token: token.id(),
            secret: token.secret().to_vec(),
            csr: pair.csr_pem.clone(),
            facts: facts.clone(),
            address: String::new(),
            listens: false,
            key: None,
        }));
        let pinned = ClientTls::pinned(*token.fingerprint().as_bytes())?;
        let manager = &self.managers[number % self.managers.len()];
        let reply = Client::with(manager, pinned).call(&request, PATIENCE).await?;
        let Response::Joined { certificate, authority, cluster, node: Some(node), .. } = reply.response
        else {
            bail!("no answer to a join");
        };
        let credentials = Credentials::from_pem(&certificate, &authority, &pair.key_pem())?;
        let tls = ClientTls::mutual(&authority, CertReloader::new(credentials))?;
        let managers = self.managers.clone();
        let config = Config {
            cluster,
            node,
            managers,
            facts,
            mesh: None,
            seed: number as u64,
            engine_patience: ENGINE_PATIENCE,
        };
        Ok(Agent::new(config, tls, self.tally.clone()))
    }
}

/// Nodes that are not ready, by name.
///
/// # Errors
/// Nobody answers.
pub fn missing(client: &Client) -> Result<Vec<String>> {
    match block_on(client.call(&Request::ListNodes, PATIENCE))?.response {
        Response::Nodes(views) => {
            let nodes = views.into_iter().map(|view| view.node);
            Ok(nodes.filter(|node| node.state != NodeState::Ready).map(|node| node.facts.hostname).collect())
        }
        other => bail!("no nodes: {other:?}"),
    }
}
