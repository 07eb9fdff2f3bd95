//! The flags as clap reads them. Values such as sizes and mounts stay text here, so that all their problems are
//! reported at once.

mod hook;
mod job;
mod runtime;
mod security;
mod service;

use clap::Args;

pub use self::{
    hook::HookFlags,
    job::{CronSet, JobCreate, JobFlags, OnLostArg, OverlapArg, Run},
    runtime::RuntimeFlags,
    security::{NamespaceArg, SecurityFlags},
    service::{
        ConditionArg, Create, CreateLists, FailoverArg, FailureActionArg, IMAGE, ModeArg, OrderArg,
        PromotionArg, PullArg, SpecFlags, Update, UpdateLists,
    },
};

/// Declares the values of a flag, each with its help text and its value in the model.
#[macro_export]
macro_rules! choice {
    ($(#[$doc:meta])* $name:ident => $model:ty { $($(#[$help:meta])* $variant:ident => $value:expr,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
        pub enum $name {
            $($(#[$help])* $variant,)*
        }

        impl From<$name> for $model {
            fn from(choice: $name) -> Self {
                match choice {
                    $($name::$variant => $value,)*
                }
            }
        }
    };
}

/// How a changing command waits.
#[derive(Debug, Clone, Default, Args)]
pub struct WaitFlags {
    /// Return as soon as the cluster has accepted the change.
    #[arg(long, short)]
    pub detach: bool,
    /// Print the id only, and no progress.
    #[arg(long, short)]
    pub quiet: bool,
}
