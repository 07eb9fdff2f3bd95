//! Commands about the cluster itself: nodes, managers, tokens, contexts, the one-machine cluster.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use model::{
    access::identity::JoinRole,
    node::{Availability, NodeClass},
};
use spec_flags::choice;

use super::{ListFlags, Maintain, WaitFlags};

/// `network …`
#[derive(Debug, Subcommand)]
pub enum NetworkCommand {
    /// Make a network: its services reach each other by name
    Create {
        /// Its name: letters, digits, _ . and -, at most 63
        name: String,
        /// A label
        #[arg(long, short, value_name = "KEY=VALUE", value_parser = crate::value::pair)]
        label: Vec<(String, String)>,
        /// Its containers reach nothing but their networks and their own node
        #[arg(long)]
        internal: bool,
        /// New services with its labels are in it, unless they name other networks
        #[arg(long, requires = "label")]
        default: bool,
    },
    /// List networks
    Ls(ListFlags),
    /// Show a network: its addresses and who is in it
    Inspect {
        /// Name, id, or the beginning of an id
        network: String,
    },
    /// Forget networks that no service is in
    #[command(visible_alias = "remove")]
    Rm {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        networks: Vec<String>,
    },
    /// Where the addresses of networks come from
    #[command(subcommand)]
    Pool(PoolCommand),
}

/// `network pool …`
#[derive(Debug, Subcommand)]
pub enum PoolCommand {
    /// Show it, and how much of it is taken
    Show,
    /// Change it: new networks get their /16 out of it; those that there are keep theirs
    Set {
        /// A prefix of private addresses, /8 to /16, such as 10.64.0.0/10
        #[arg(value_name = "ADDRESSES", value_parser = crate::value::pool)]
        pool: model::traffic::network::AddressPool,
    },
}

/// `node …`
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// List nodes
    Ls(ListFlags),
    /// Show everything about a node
    Inspect {
        /// Name, id, or the beginning of an id
        node: String,
    },
    /// Change availability, class and labels
    Update(NodeUpdate),
    /// Move all tasks elsewhere and take no new one
    Drain {
        /// Name, id, or the beginning of an id
        node: String,
        /// Why it is drained although it is frozen
        #[arg(long, value_name = "REASON")]
        despite_freeze: Option<String>,
        /// Stop replicas that no other node can take, too
        ///
        /// They run again when there is room, or when this node takes tasks again
        #[arg(long, short)]
        force: bool,
        /// How to wait.
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// Take tasks again
    Activate {
        /// Name, id, or the beginning of an id
        node: String,
    },
    /// Patch and reboot hosts, one after another, by ssh
    ///
    /// Each is emptied first and takes tasks again afterwards; the next one's turn comes when everything is well again. Hosts in beam
    /// time are left out and named
    Maintain(Maintain),
    /// Keep the tasks, take no new one
    Pause {
        /// Name, id, or the beginning of an id
        node: String,
    },
    /// Show or set how long a node may be silent before its replicas start elsewhere
    Patience {
        /// For servers
        #[arg(long, value_name = "DURATION", value_parser = crate::value::duration)]
        server: Option<Duration>,
        /// For workstations
        #[arg(long, value_name = "DURATION", value_parser = crate::value::duration)]
        workstation: Option<Duration>,
    },
    /// Make nodes of hosts, over ssh: install the agent, let it join, and wait until it is ready
    #[command(
        after_help = "Example:\n  orchctl node install --class workstation --label beamline=id30 root@ws1 root@ws2"
    )]
    Install(super::NodeInstall),
    /// Take hosts out of the cluster, over ssh, and leave nothing of Orch there
    Uninstall(super::NodeUninstall),
    /// Forget a node
    Rm {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        nodes: Vec<String>,
        /// Although it is up: its containers go on until `orch-agent leave` is run there
        #[arg(long, short)]
        force: bool,
    },
}

/// `node update`
#[derive(Debug, Args)]
pub struct NodeUpdate {
    /// Name, id, or the beginning of an id
    pub node: String,
    /// Whether it takes tasks
    #[arg(long, value_enum)]
    pub availability: Option<AvailabilityArg>,
    /// A workstation may be silent for longer, and does not answer on published ports
    #[arg(long, value_enum)]
    pub class: Option<ClassArg>,
    /// Set a label
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::value::pair)]
    pub label_add: Vec<(String, String)>,
    /// Remove a label
    #[arg(long, value_name = "KEY")]
    pub label_rm: Vec<String>,
    /// How many it has of something that services ask for by name, such as detector-license=2; =0 takes it away
    #[arg(long, value_name = "NAME=N", value_parser = crate::value::counted)]
    pub resource: Vec<(String, u32)>,
    /// Why it is drained, or loses a label or its class, although it is frozen
    #[arg(long, value_name = "REASON")]
    pub despite_freeze: Option<String>,
    /// Change it although replicas would have no place, or two services one volume or port
    #[arg(long, short)]
    pub force: bool,
}

/// `manager …`
#[derive(Debug, Subcommand)]
pub enum ManagerCommand {
    /// List managers
    Ls(ListFlags),
    /// Hand the lead to another manager
    Transfer {
        /// Name or id; without it, the most advanced follower
        to: Option<String>,
    },
    /// Say whether managers that join wait for an administrator, or show it
    Approval {
        /// on: they wait; off: their token is enough
        switch: Option<SwitchArg>,
    },
    /// List managers that wait to join
    Pending(ListFlags),
    /// Let a manager join that waits: compare its fingerprint first
    Approve {
        /// Its name, or the beginning of its fingerprint
        manager: String,
    },
    /// Refuse a manager that waits to join
    Deny {
        /// Its name, or the beginning of its fingerprint
        manager: String,
    },
    /// Apply a restored state to the nodes; `orchctl status` lists what that changes
    ConfirmRestore {
        /// Keep all users and tokens although no node has reported which were revoked since
        #[arg(long)]
        keep_credentials: bool,
    },
    /// Take a manager out of the group for good
    #[command(visible_alias = "rm")]
    Remove {
        /// Name or id
        manager: String,
    },
}

/// On or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum SwitchArg {
    /// On
    On,
    /// Off
    Off,
}

/// `token …`
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Make a token that admits a node (or a manager)
    Create(TokenCreate),
    /// List tokens, without their secrets
    Ls(ListFlags),
    /// End tokens
    #[command(visible_alias = "rm")]
    Revoke {
        /// Ids
        #[arg(required = true)]
        tokens: Vec<String>,
    },
}

/// `token create`
#[derive(Debug, Args)]
pub struct TokenCreate {
    /// What it admits
    #[arg(long, value_enum, default_value = "agent")]
    pub role: RoleArg,
    /// How long it lives, at most 30d
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = crate::value::duration)]
    pub ttl: Duration,
    /// How often it may be used
    #[arg(long, default_value_t = 1)]
    pub uses: u32,
    /// The class that a node gets
    #[arg(long, value_enum)]
    pub class: Option<ClassArg>,
    /// A label that a node gets
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::value::pair)]
    pub label: Vec<(String, String)>,
    /// Print the token only
    #[arg(long, short)]
    pub quiet: bool,
}

/// `context …`
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// List contexts
    Ls(ListFlags),
    /// Choose the one that commands use
    Use {
        /// Its name
        name: String,
    },
    /// Show one, without its key
    Show {
        /// Its name; without it, the current one
        name: Option<String>,
    },
    /// Replace the certificate, while it is valid, by one over a new key with a life of its own
    Renew {
        /// Its name; without it, the current one
        name: Option<String>,
    },
    /// Ask the cluster for its managers, and use all of them from now on
    Sync,
    /// Let Docker's clients use one: write its certificate as they want it, and print the variables
    ///
    /// In a shell: eval "$(orchctl context docker)"
    Docker {
        /// Its name; without it, the current one
        name: Option<String>,
        /// Where the three files go; without it, beside the contexts
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Forget contexts
    Rm {
        /// Their names
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Add the contexts of a file, as orch-manager init writes it
    Import {
        /// The file
        file: PathBuf,
        /// Under this name, when the file holds one context
        #[arg(long)]
        name: Option<String>,
        /// Replace what is there under the same name
        #[arg(long, short)]
        force: bool,
    },
    /// Add a context from its parts
    Add {
        /// Its name
        name: String,
        /// A manager, host:port; may be given several times
        #[arg(long, required = true, value_name = "HOST:PORT")]
        manager: Vec<String>,
        /// The authority's certificate, a PEM file
        #[arg(long, value_name = "FILE")]
        ca: PathBuf,
        /// The operator's certificate, a PEM file
        #[arg(long, value_name = "FILE")]
        certificate: PathBuf,
        /// Its key, a PEM file
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        /// Replace what is there under the same name
        #[arg(long, short)]
        force: bool,
    },
}

/// `dev …`
#[derive(Debug, Subcommand)]
pub enum DevCommand {
    /// Start a manager and an agent here and make their context the current one
    Up {
        /// Where everything is kept
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        /// The manager's port on 127.0.0.1; without it, a free one
        #[arg(long)]
        port: Option<u16>,
        /// Use the preview engine, which needs neither Docker nor root and runs only orch/mimic images; as happens without a
        /// Docker Engine
        #[arg(long)]
        preview: bool,
    },
    /// Stop both, and remove what they and `dev up` made, also the volumes of their services with
    /// all data
    Down {
        /// Where everything is kept
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
        /// Only stop the processes: the next `dev up` goes on from here
        #[arg(long)]
        keep_data: bool,
    },
    /// Show whether both run
    Status {
        /// Where everything is kept
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

choice!(
    /// An availability.
    AvailabilityArg => Availability {
        /// Takes new tasks
        Active => Availability::Active,
        /// Keeps its tasks, takes no new one
        Pause => Availability::Pause,
        /// Its tasks move elsewhere
        Drain => Availability::Drain,
    }
);
choice!(
    /// A node class.
    ClassArg => NodeClass {
        /// Always on: its tasks move soon after it falls silent
        Server => NodeClass::Server,
        /// May be off: a longer patience
        Workstation => NodeClass::Workstation,
    }
);
choice!(
    /// What a token admits.
    RoleArg => JoinRole {
        /// A node's agent
        Agent => JoinRole::Agent,
        /// Another manager
        Manager => JoinRole::Manager,
    }
);
