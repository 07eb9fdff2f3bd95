//! What containers wrote, kept on a node's disk after they are gone, and searched there.
//!
//! In go lines, each with its time and its source; out come those that a query asks for, in the order of time. Each service has a
//! directory, each container of it a chain of segments: the last one is plain text, those before it
//! are compressed. All lines are on the disk, so a restart finds them as they were; only backlogs
//! are kept in memory.
//!
//! Not here: where lines come from, and who may read them.
//!
//! Read in this order: `line` (a line and its time), `segment` (files), `store` (writing, limits), `search`.
//! `position` stands apart: how far a log of the engine was read.

mod line;
mod position;
mod search;
mod segment;
mod store;

pub use line::{Batch, MAX_LINE, Stamp};
pub use position::{Piece, Position};
pub use search::{Query, Search, Step};
pub use segment::Source;
pub use store::{Backlog, Last, Limits, Resumed, Store, Writer};
