//! What the agent and its mesh process say to each other, over a Unix socket in the agent's directory.
//!
//! The mesh process outlives the agent: an agent that starts finds it by the socket, says hello and configures it anew. Each
//! frame is a length (u32, big-endian, at most [`MAX_FRAME`]) and a MessagePack value with field names.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use model::{
    id::{NodeId, ServiceId, TaskId},
    status::Message,
    traffic::{
        WAITS_MS,
        route::{RouteTable, RouteVersion},
    },
};
use serde::{Deserialize, Serialize};

/// The largest frame: a table of 100,000 endpoints, and then some.
pub const MAX_FRAME: usize = 64 << 20;

/// One of this node's tasks, as its mesh reaches it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalTask {
    /// Which.
    pub task: TaskId,
    /// Whose; 0 from an agent that does not say.
    #[serde(default)]
    pub service: ServiceId,
    /// Its container's address, reachable from this host.
    pub address: Ipv4Addr,
    /// It takes no traffic, whatever the table says: its checks fail or have not succeeded yet, and
    /// there is no manager to take it out of the routes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unready: bool,
    /// The number of its container.
    #[serde(default)]
    pub attempt: u32,
}

/// Everything that a mesh process is to do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshConfig {
    /// What the managers say.
    pub table: RouteTable,
    /// This node's tasks whose containers run: only these are opened for others.
    pub locals: Vec<LocalTask>,
    /// Where this node's mesh listens for other nodes, `address:port`; `None`: it only dials out.
    pub listen: Option<String>,
    /// The addresses of each running container of this node: it finds the names of all its networks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Vec<Ipv4Addr>>,
    /// Addresses of containers of this node that bring name servers of their own, with those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resolvers: Vec<(Ipv4Addr, Vec<IpAddr>)>,
    /// Addresses of containers of this node that belong to a stack, with its name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<(Ipv4Addr, String)>,
    /// This node's running containers that stand by or are being stopped. They are reached only at their own addresses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<LocalTask>,
    /// A service may need the node's port 53, so the node's resolver listens on
    /// [another port](crate::names::MOVED_DNS_PORT). Once set, this stays set: each move loses a few queries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub frees_dns_port: bool,
}

/// Agent to mesh.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AgentFrame {
    /// The first frame.
    Hello {
        /// The agent's software version: a mesh process of another version hands its listeners over to a new one.
        version: String,
        /// Which node this is.
        node: NodeId,
    },
    /// Serve this from now on; answered by [`MeshFrame::Applied`]. A newer one replaces one that is not yet answered.
    Configure {
        /// Counts up; the answer repeats it.
        number: u64,
        /// What.
        config: Box<MeshConfig>,
    },
    /// This node's task is to be stopped, or stands by: say when nothing of its traffic is under way any more. It takes no new
    /// streams until a configuration has it among the node's tasks again. Answered by [`MeshFrame::Drained`] at once when nothing is,
    /// else as soon as nothing is.
    Drain {
        /// Which.
        task: TaskId,
        /// What is still open after this time is cut, since no end of the container does it. `None`: its container ends.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cut_after: Option<Duration>,
    },
    /// Answered by [`MeshFrame::Stats`].
    Stats,
    /// Answered by [`MeshFrame::Counts`].
    Counts,
    /// Answered by [`MeshFrame::Disconnected`]. The proxy judges its connections at each of these.
    Disconnected,
}

/// Mesh to agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MeshFrame {
    /// The answer to hello.
    Hello {
        /// The mesh's software version.
        version: String,
        /// Its process.
        pid: u32,
        /// Differs when its build or its settings do.
        #[serde(default)]
        fingerprint: String,
    },
    /// From now on no new connection or request goes by an older table.
    Applied {
        /// Which configuration.
        number: u64,
        /// The version of its table.
        version: RouteVersion,
        /// What cannot be done, in words: a port that is taken, a certificate that cannot be read.
        problems: Vec<String>,
    },
    /// What cannot be done has changed since it was last said; nothing at the greeting. It is tried again each second.
    Problems(#[serde(deserialize_with = "model::status::wire::messages_or_texts")] Vec<Message>),
    /// Nothing of this task's traffic is under way.
    Drained {
        /// Which.
        task: TaskId,
    },
    /// What was seen of each replica since the process started.
    Stats(Vec<TaskStats>),
    /// The same, and what was seen of each service.
    Counts {
        /// By replica.
        tasks: Vec<TaskStats>,
        /// By service.
        services: Vec<ServiceStats>,
    },
    /// This node's containers that have not replaced their broken connections.
    Disconnected(Vec<Disconnected>),
}

/// A container that has had clients since its connections to a service were cut, and has opened no new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disconnected {
    /// The container's task.
    pub task: TaskId,
    /// The number of the container.
    pub attempt: u32,
    /// The name of the service.
    pub service: String,
}

/// What of one endpoint's traffic this node has seen, as the sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStats {
    /// Which.
    pub task: TaskId,
    /// Connections and requests under way.
    pub in_flight: u32,
    /// Connections and requests in all.
    pub total: u64,
    /// Of those, how many it failed: refused, broken, too late.
    pub failed: u64,
    /// Requests that it answered, by the first digit of the status: informational answers first, server errors last.
    #[serde(default)]
    pub answers: [u64; 5],
    /// Whose answer had not begun in the time that the port declares.
    #[serde(default)]
    pub late: u64,
    /// It is not chosen at the moment, because it failed lately or does not answer.
    pub ejected: bool,
}

impl TaskStats {
    /// Answered with a status of 500 or more.
    pub fn errors(&self) -> u64 {
        self.answers[4]
    }
}

/// What of a service's requests this node has seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStats {
    /// Which.
    pub service: ServiceId,
    /// Requests that a replica answered, by how long that took to begin: up to each of [`WAITS_MS`], the last one for longer.
    pub waits: [u64; WAITS_MS.len() + 1],
    /// All of these times together.
    pub waited: Duration,
    /// Requests that no replica answered, by the status that their clients got.
    pub refused: BTreeMap<u16, u64>,
    /// Requests whose client got a status of 500 or more, whoever answered.
    #[serde(default)]
    pub errors: u64,
}
