//! `job …` and `cron …`

use clap::Subcommand;

use super::{CronSet, JobCreate, ListFlags, Logs, Names, WaitFlags};

/// `job …`
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// Run something to its end, and wait for it
    Create(Box<JobCreate>),
    /// List jobs
    Ls(ListFlags),
    /// List the tasks of jobs, ended ones too
    Ps {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        jobs: Vec<String>,
        /// Which, and how.
        #[command(flatten)]
        list: ListFlags,
    },
    /// Show everything about jobs
    Inspect {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        jobs: Vec<String>,
        /// Print the declaration only, as `--file` reads it
        #[arg(long)]
        spec: bool,
    },
    /// Wait for the end of a job; exit code 0 when it completed, 1 when it failed
    Wait {
        /// Name, id, or the beginning of an id
        job: String,
        /// Print no progress
        #[arg(long, short)]
        quiet: bool,
    },
    /// Print logs of a job
    Logs(Logs),
    /// Stop what still runs of jobs, and forget them
    #[command(visible_alias = "remove")]
    Rm {
        /// Names, ids, or beginnings of ids
        #[arg(required = true)]
        jobs: Vec<String>,
        /// How to wait.
        #[command(flatten)]
        wait: WaitFlags,
    },
}

/// `cron …`
#[derive(Debug, Subcommand)]
pub enum CronCommand {
    /// Run a job again and again; a cron of the same name is replaced
    Set(Box<CronSet>),
    /// List crons
    Ls(ListFlags),
    /// Show a cron and what became of its runs
    Inspect {
        /// Its name
        name: String,
    },
    /// Nothing is due until it is resumed
    Suspend {
        /// Its name
        name: String,
    },
    /// What comes from now on is due again; what came meanwhile is not
    Resume {
        /// Its name
        name: String,
    },
    /// Run it now, beside its schedule
    RunNow {
        /// Its name
        name: String,
        /// How to wait.
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// End crons; their jobs that run go on to their end
    #[command(visible_alias = "remove")]
    Rm(Names),
}
