//! What a follower needs of the program that it runs in, and what it gives back.

use std::fmt;

use futures_util::stream::BoxStream;
use model::{
    id::{ServiceId, TaskId},
    node::session::{LogFrame, LogOptions},
    request::{LogSource, ServiceView},
};

/// An open request for logs.
pub struct Logs {
    /// The tasks that it covers.
    pub sources: Vec<LogSource>,
    /// Each frame with the position of its source. A source without [`LogFrame::End`] was cut off.
    pub frames: BoxStream<'static, (usize, LogFrame)>,
}

/// The result of asking for the logs of one task.
pub enum Opened {
    /// They can be read.
    Logs(Logs),
    /// They cannot be read now.
    Later,
    /// The managers no longer know the task.
    Gone,
}

/// The way to the managers, and to the reader of the lines.
pub trait Host {
    /// An error that ends the following.
    type Error;

    /// Asks for the logs of one task.
    fn open(
        &mut self,
        task: TaskId,
        options: LogOptions,
    ) -> impl Future<Output = Result<Opened, Self::Error>>;

    /// Reads a service with its tasks; `None` if it was removed.
    fn view(&self, service: ServiceId) -> impl Future<Output = Result<Option<ServiceView>, Self::Error>>;

    /// Resolves when the reader can take more output.
    fn ready(&self) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    /// Passes output to the reader.
    fn emit(&mut self, output: Output<'_>);
}

/// What a follower tells its reader.
pub enum Output<'a> {
    /// Lines of these tasks will come.
    Sources(&'a [LogSource]),
    /// A task's output.
    Data {
        /// The task.
        source: &'a LogSource,
        /// Whether it is standard error.
        stderr: bool,
        /// Whole lines, except where a line is longer than a frame.
        bytes: &'a [u8],
    },
    /// A line that the task has begun will not be continued.
    EndOfLine(TaskId),
    /// Lines of a task are late or missing.
    Warning(Warning<'a>),
}

/// A problem with the lines of one task.
pub struct Warning<'a> {
    /// The task.
    pub source: &'a LogSource,
    /// The problem.
    pub problem: Problem<'a>,
}

/// Why lines are late or missing.
#[derive(Clone, Copy)]
pub enum Problem<'a> {
    /// The stream broke for this cause. It is opened again, and no line is lost.
    Interrupted(&'a str),
    /// The node has dropped lines before they were read.
    Dropped,
    /// The task was forgotten before its last lines were read.
    TaskGone,
    /// The service or job is over, and the task's last lines have not come.
    Unfinished,
}

impl fmt::Display for Warning<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LogSource { task, label, node, .. } = self.source;
        match self.problem {
            Problem::Interrupted(why) => {
                write!(f, "logs of {label} on {node} are interrupted, trying again: {why}")
            }
            Problem::Dropped => {
                write!(f, "lines of {label} may be missing here: its node has dropped old lines")
            }
            Problem::TaskGone => write!(f, "the last lines of task {task} may be missing: it is gone"),
            Problem::Unfinished => {
                write!(f, "the last lines of task {task} may be missing: orchctl logs {task}")
            }
        }
    }
}
