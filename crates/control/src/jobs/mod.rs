//! Crons and their schedules.

pub(crate) mod cron;
pub mod schedule;
