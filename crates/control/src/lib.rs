//! The decisions of a leading manager: what is, what is wanted, and the next commands in between.
//!
//! What comes in: the [`Store`](store::Store), the time, and notes of what changed. What goes out: a [`Plan`] of
//! [`Decision`](model::command::Decision)s, each naming what it was decided on. Not here: how a plan is committed (`manager-core`),
//! what it does (`store`), who hears of it (`dispatch`). Nothing here knows of Raft, of a wire or of a clock.
//!
//! Guarantees: the same store, time and notes give the same plan; [`Control::mark_all`] reaches the decisions that
//! notes one by one reach; a converged cluster gives empty plans; every refusal to act says why ([`explain()`], [`waiting`]).
//! Nothing is moved for balance unless somebody asks for that ([`moves`]).
//!
//! Read in this order: [`plan`], `control`, `pass`, `slots`, `reconcile/`, `update/` with `fetches`,
//! `scheduler/`, `home`, `local_data`, `sole_writer`, `claims`, `standby`, `cron` with [`schedule`], then the small ones: `restart`,
//! `enforce`, `reports`, `balance`, `reap`, `stack`, `needs`, `order`, `loads`, `upgrade`, [`certificates`],
//! [`failover`], `explain` with `words`, `counted`, [`liveness`].

pub mod autoscale;
pub mod certificates;
mod claims;
mod control;
mod enforce;
pub mod failover;
mod fetches;
mod home;
pub mod jobs;
mod lease;
pub mod liveness;
mod needs;
mod order;
mod pass;
pub mod plan;
mod reconcile;
mod reconnect;
mod reports;
mod rollout;
mod room;
pub mod routes;
mod scheduler;
mod slots;
mod sole_writer;
pub mod stack;
mod standby;
mod status;
mod upgrade;
mod volume_loss;
mod volumes;
mod words;

pub use control::Control;
pub use fetches::{Fetch, Fetches};
pub use home::{excluded as excludes_home, stopped_for_move};
pub use liveness::Liveness;
pub use needs::{circle as needs_in_a_circle, missing as missing_need};
pub use plan::{IdSource, MAX_DECISIONS, Plan};
pub use reconcile::global::wants as wants_global;
pub use reports::NODES_CONNECT;
pub use room::{Stuck, disturbed, lacks, stuck};
pub use scheduler::{
    balance::{Move, moves},
    host_ports::{
        clashes as host_port_clashes_with, host_port_clashes, port_closed_by_return, port_of_way_back,
        ports_meeting_on,
    },
};
pub use sole_writer::slot_data;
pub use status::{
    explain::{explain, frozen_behind, frozen_sentence, is_given_up, keeps_slot, waiting},
    explain_jobs::waiting_cron,
    explain_traffic::problems_on_nodes,
    service::{task_node, wanted_beside, wanted_tasks},
    stacks::explain_stack,
};
pub use volume_loss::required_volumes;
pub use volumes::{
    backup::{backup_is_due, backup_is_late, backup_waits_for_freeze, backup_waits_for_workstation},
    loads::migrates,
    local_data::prevents_move,
    writers::{two_writers, two_writers_on_return, writers_meeting_on},
};
pub use words::{cause, subject};
