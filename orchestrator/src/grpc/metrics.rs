//! What is counted as it happens, for the next scrape of `/metrics`.

use std::time::Duration;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::{Registry, Unit},
};

const ACCEPTED: &str = "accepted";
const REFUSED: &str = "refused";

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    outcome: &'static str,
}

/// What happens between two scrapes.
#[derive(Debug, Clone)]
pub struct Metrics {
    changes: Family<Outcome, Histogram, fn() -> Histogram>,
    answers: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        // From a commit on a fast disk to what nobody waits for any more.
        let seconds = || Histogram::new([0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0, 30.0]);
        let changes = Family::new_with_constructor(seconds as fn() -> Histogram);
        for outcome in [ACCEPTED, REFUSED] {
            drop(changes.get_or_create(&Outcome { outcome }));
        }
        Self { changes, answers: Counter::default() }
    }
}

impl Metrics {
    /// Adds them to a scrape.
    pub fn register(&self, registry: &mut Registry) {
        registry.register_with_unit(
            "change_duration",
            "From a change that is asked for to its answer, by this manager",
            Unit::Seconds,
            self.changes.clone(),
        );
        registry.register_with_unit(
            "answers",
            "What this manager answered, streams left out",
            Unit::Bytes,
            self.answers.clone(),
        );
    }

    /// Somebody had a change answered.
    pub fn changed(&self, accepted: bool, took: Duration) {
        let outcome = if accepted { ACCEPTED } else { REFUSED };
        self.changes.get_or_create(&Outcome { outcome }).observe(took.as_secs_f64());
    }

    /// Somebody had an answer of so many bytes.
    pub fn answered(&self, bytes: usize) {
        self.answers.inc_by(bytes as u64);
    }
}
