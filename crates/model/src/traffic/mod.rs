//! Requests of services over time: what routers count, and what readers see of it.
//!
//! Nodes tell the leader every few seconds; it keeps the last hour and day in memory and never in the log.

pub mod acme;
pub mod external;
pub mod network;
pub mod route;
pub mod rules;

use serde::{Deserialize, Serialize};

use crate::{id::ServiceId, time::ClusterTime};

/// The bounds by which waits for an answer are sorted, in milliseconds: from a page in memory to what nobody waits for.
pub const WAITS_MS: [u64; 12] = [1, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 10_000, 30_000];

/// HTTP requests of one service, counted for a while.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Requests that a replica answered, by how long that took to begin: up to each of [`WAITS_MS`], the last one for longer.
    pub waits: [u32; WAITS_MS.len() + 1],
    /// Requests that no replica answered.
    pub refused: u32,
    /// Of all these, how many got a status of 500 or more.
    pub errors: u32,
}

impl Counts {
    /// Requests in all.
    pub fn requests(&self) -> u32 {
        self.waits.iter().fold(self.refused, |sum, count| sum.saturating_add(*count))
    }

    /// Counts others besides.
    pub fn add(&mut self, other: &Self) {
        for (sum, more) in self.waits.iter_mut().zip(other.waits) {
            *sum = sum.saturating_add(more);
        }
        self.refused = self.refused.saturating_add(other.refused);
        self.errors = self.errors.saturating_add(other.errors);
    }

    /// Takes a part of them away, such as 3 of 10; rounded down, so that nothing is counted twice.
    #[must_use]
    pub fn split(&mut self, part: u64, of: u64) -> Self {
        let take = |count: &mut u32| {
            let taken = u64::from(*count) * part.min(of) / of.max(1);
            let taken = u32::try_from(taken).unwrap_or(*count);
            *count -= taken;
            taken
        };
        Self {
            waits: self.waits.each_mut().map(take),
            refused: take(&mut self.refused),
            errors: take(&mut self.errors),
        }
    }

    /// Within how many milliseconds so many of a hundred answers began; 0 without any. Within a bucket answers are taken to be spread evenly.
    pub fn percentile_ms(&self, percent: u64) -> u32 {
        let answered: u64 = self.waits.iter().map(|count| u64::from(*count)).sum();
        let wanted = (answered * percent).div_ceil(100);
        let (mut below, mut lower) = (0, 0);
        for (count, upper) in self.waits.iter().map(|count| u64::from(*count)).zip(WAITS_MS) {
            if wanted > 0 && below + count >= wanted {
                let within = ((upper - lower) * (wanted - below)).div_ceil(count);
                return u32::try_from(lower + within).unwrap_or(u32::MAX);
            }
            (below, lower) = (below + count, upper);
        }
        u32::try_from(if answered > 0 { lower } else { 0 }).unwrap_or(u32::MAX)
    }
}

/// What one node's router counted of a service since it last told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCounts {
    /// Which.
    pub service: ServiceId,
    /// What.
    pub counts: Counts,
}

/// How far a reader looks back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Span {
    /// The last hour.
    #[default]
    Hour,
    /// The last day.
    Day,
}

/// Requests of services in steps of equal length. All lists of numbers have as many, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Traffic {
    /// Since when it is counted: each leader begins anew. What was before is not known, and is 0 here.
    pub since: ClusterTime,
    /// When the last step ends. It is the newest one that all nodes have told of.
    pub until: ClusterTime,
    /// Length of a step.
    pub step_seconds: u32,
    /// By name; only those that were asked for anything.
    pub services: Vec<ServiceTraffic>,
}

/// Requests of one service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ServiceTraffic {
    /// Its name.
    pub service: String,
    /// HTTP requests in each step.
    pub requests: Vec<u32>,
    /// Of those, how many got a status of 500 or more.
    pub errors: Vec<u32>,
    /// Within so many milliseconds half of the answers began.
    pub median_ms: Vec<u32>,
    /// Within so many milliseconds 95 of 100 answers began.
    pub slow_ms: Vec<u32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_lies_in_the_bucket_of_its_answer() {
        let mut counts = Counts::default();
        assert_eq!(counts.percentile_ms(95), 0);
        counts.waits[0] = 90;
        counts.waits[6] = 10;
        assert_eq!((counts.percentile_ms(50), counts.percentile_ms(95)), (1, 175), "half of 100 to 250 ms");
        counts.waits = Default::default();
        counts.waits[WAITS_MS.len()] = 1;
        assert_eq!(counts.percentile_ms(50), 30_000);
    }

    #[test]
    fn what_is_split_off_is_counted_once() {
        let mut counts = Counts { refused: 1, errors: 7, ..Counts::default() };
        counts.waits[2] = 9;
        let all = counts.requests();
        let part = counts.split(3, 10);
        assert_eq!((part.waits[2], part.refused, part.errors), (2, 0, 2));
        assert_eq!(part.requests() + counts.requests(), all);
    }
}
