//! What people do in the container of a task: run commands, copy files, reach its ports; and what travels between the two.
//!
//! The client's stream goes to any manager, from there to the leader, and from there to the agent, which dials out to the leader
//! for it: no node needs an open port. Each side of it sends [`Frame`]s.

use std::{collections::BTreeMap, fmt, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    status::Message,
    volume::{DataTask, DataWork},
};

/// The longest life of a command: a working day.
pub const MAX_LIFE: Duration = Duration::from_secs(12 * 3600);
/// A command that reads and writes nothing for so long is ended: somebody forgot it. Long enough for a backup that writes into a file.
pub const MAX_IDLE: Duration = Duration::from_secs(2 * 3600);
/// Bytes of one [`Frame::Data`] at most; larger ones would delay others on the same connection.
pub const MAX_DATA: usize = 64 << 10;
/// Bytes of one encoded frame at most: its data, and what is around them.
pub const MAX_FRAME: usize = MAX_DATA + 1_024;

/// Why work has failed whose node was lost meanwhile.
pub const NODE_LOST: &str = "the connection to the node broke";

/// Connections of one [`Work::Forward`] at a time.
pub const FORWARD_CONNECTIONS: usize = 128;
/// Streams that yamux allows. It counts one for a moment after its end, and closes all when there
/// is one too many.
pub const FORWARD_STREAMS: usize = 2 * FORWARD_CONNECTIONS;
/// Stands in place of a port, before the id of another stream whose client is gone. yamux does not
/// tell that once a stream has sent its end.
pub const FORWARD_RESET: u16 = 0;
/// What may lie unread of them at each end; yamux wants 256 KiB for each.
pub const FORWARD_WINDOW: usize = FORWARD_STREAMS * (256 << 10);

/// The word for [`Work::Load`] in the audit.
pub const LOAD: &str = "load images on";
/// Bytes of an archive of images at most.
pub const MAX_UPLOAD: u64 = 1 << 40;

/// What somebody wants to do in a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exec {
    /// What.
    pub work: Work,
    /// How long it may take; at most [`MAX_LIFE`], which `None` stands for.
    pub limit: Option<Duration>,
    /// Why it is done although the node is frozen.
    pub despite_freeze: Option<String>,
}

/// What can be done in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    /// Run a command.
    Run(Program),
    /// Send what lies at a path: a tar archive, whose first name is the path's last one.
    Read {
        /// Absolute.
        path: String,
    },
    /// The same from the task's container that ended last, whether or not another runs.
    ReadPrevious {
        /// Absolute.
        path: String,
    },
    /// Unpack a tar archive. The agent says first whether the path is a directory ([`Frame::Found`]): then the archive is unpacked in it,
    /// else beside it, where its first name should be the path's last one.
    Write {
        /// Absolute.
        path: String,
    },
    /// Connect to ports of the container, again and again: the bytes are a yamux connection whose client opens streams, each beginning
    /// with the port's two bytes.
    Forward {
        /// Those that may be connected to.
        ports: Vec<u16>,
    },
    /// Back up, list or restore the data of a volume, which is named in place of a task. What it answers is written as [`Frame::Data`],
    /// and on standard error how far it is.
    Data(Box<DataWork>),
    /// Load an archive of images on the node that is named in place of a task. The agent says how much of it came in earlier attempts
    /// ([`Frame::Has`]), and the client sends the rest.
    Load(Upload),
}

/// An archive that is sent to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Upload {
    /// SHA-256 of the archive, in hex. By it the node knows what it has a part of.
    pub digest: String,
    /// Its bytes.
    pub size: u64,
}

impl Default for Work {
    fn default() -> Self {
        Self::Run(Program::default())
    }
}

/// A command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Program {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Standard input comes from the client; else it is empty.
    pub stdin: bool,
    /// It gets a terminal, which begins with this size. Standard error and output are one then.
    pub terminal: Option<TerminalSize>,
    /// Variables beside those of the container.
    pub env: BTreeMap<String, String>,
    /// As whom, `USER[:GROUP]`; `None`: as the container's user.
    pub user: Option<String>,
    /// Where; `None`: in the container's directory.
    pub workdir: Option<String>,
}

impl Exec {
    /// How long it may take.
    pub fn life(&self) -> Duration {
        self.limit.unwrap_or(MAX_LIFE).min(MAX_LIFE)
    }
}

impl Work {
    /// The word for it in the audit.
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Run(_) => "exec",
            Self::Read { .. } | Self::ReadPrevious { .. } => "copy from",
            Self::Write { .. } => "copy to",
            Self::Forward { .. } => "forward to",
            Self::Data(work) => work.task.verb(),
            Self::Load(_) => LOAD,
        }
    }

    /// Whether it is done in the task's container that ended last.
    pub fn is_in_previous(&self) -> bool {
        matches!(self, Self::ReadPrevious { .. })
    }

    /// Whether a container reads a dump for it.
    pub fn reads_dump(&self) -> bool {
        let is_restore = |work: &DataWork| matches!(work.task, DataTask::Restore { .. });
        matches!(self, Self::Data(work) if is_restore(work) && work.hook.is_some())
    }

    /// What it is done to, as the audit calls it.
    pub fn object(&self) -> &'static str {
        match self {
            Self::Data(_) => "volume",
            Self::Load(_) => "node",
            _ => "task",
        }
    }

    /// As whom it is done, if not as the container's user. The engine copies files as root, whoever the container is.
    pub fn user(&self) -> Option<&str> {
        match self {
            Self::Run(program) => program.user.as_deref(),
            Self::Read { .. } | Self::ReadPrevious { .. } | Self::Write { .. } => Some("0"),
            Self::Forward { .. } | Self::Data(_) | Self::Load(_) => None,
        }
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run(program) => f.write_str(&program.command.join(" ")),
            Self::ReadPrevious { path } => write!(f, "{path} of the container that ended last"),
            Self::Read { path } | Self::Write { path } => f.write_str(path),
            Self::Forward { ports } => {
                let ports: Vec<String> = ports.iter().map(ToString::to_string).collect();
                write!(f, "port {}", ports.join(", "))
            }
            Self::Data(work) => work.fmt(f),
            Self::Load(upload) => write!(f, "{} bytes, sha256:{}", upload.size, upload.digest),
        }
    }
}

/// Characters that fit into a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    /// In a line.
    pub columns: u16,
    /// Lines.
    pub rows: u16,
}

/// One piece of the stream between a client and a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Frame {
    /// The first frame of each side. The command begins when the agent has the client's, so that an attempt whose answer was lost
    /// runs nothing.
    Ready,
    /// Input or output, at most [`MAX_DATA`] bytes.
    Data {
        /// Standard error when true.
        stderr: bool,
        /// The bytes.
        bytes: Bytes,
    },
    /// Client to agent: the input has ended.
    End,
    /// Client to agent: the terminal has another size.
    Resize(TerminalSize),
    /// Agent to client, before a [`Work::Write`] is sent: whether its path is a directory.
    Found {
        /// Else it is a file, or not there.
        directory: bool,
    },
    /// Agent to client, before a [`Work::Load`] is sent: so many bytes of it came earlier.
    Has(u64),
    /// Agent to client, the last frame: the command's exit code; 0 of all else.
    Exited(i64),
    /// Agent to client, the last frame: it could not be run, or was ended, and why.
    Failed(String),
    /// The last frame of work that was ended from outside, and may be partly done.
    Interrupted(Message),
}
