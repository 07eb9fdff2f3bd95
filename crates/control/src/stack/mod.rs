//! Deploys stacks: as a whole or not at all, whoever dies meanwhile.
//!
//! `revise` makes a revision of what a client asks for, and `checks` refuses one that would lose data. `plan`
//! compares a revision with the live state; dry runs, drift and deployments share it. `start` turns that into a
//! stored cursor. `controller` moves the cursor: it takes the `steps` whose dependencies are ready, and rolls back
//! on a bad `verdict`. Every step is an ordinary request, which an [`Executor`] checks and applies to a copy of the
//! state.

mod checks;
mod controller;
mod images;
pub mod live;
mod plan;
mod revise;
mod start;

mod steps;
mod verdict;

pub use checks::{check, warnings};
pub use controller::{advance, rehearse};
pub use images::record_images;
pub use plan::{drift, plan};
pub use revise::{Facts, of_files, of_removal, of_rollback, rollback_target};
pub use start::{remove_surplus_first, start};

pub use steps::{Executor, Refused};
