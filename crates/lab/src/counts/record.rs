//! The figures on record, and what a change of them means.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};

use super::callgrind::Cost;

/// Smaller changes come with every other commit, and with other versions of the compiler's libraries; and of a hundred requests
/// through a runtime with several threads now and then one wakes up once more.
const SLACK: f64 = 0.05;

const HEAD: &str = "\
# What fixed pieces of work cost, as `cargo xtask counts` counts it in the simulator's build (the proxy's: in that of the tests) on x86-64.
# `cargo xtask counts --update` writes this file. The message of a commit that raises a figure says why.
";

/// Something that is counted.
struct Measure {
    name: &'static str,
    of: fn(&Cost) -> u64,
    slack: f64,
}

const MEASURES: [Measure; 4] = [
    Measure { name: "instructions", of: |cost| cost.instructions, slack: SLACK },
    Measure { name: "allocations", of: |cost| cost.allocations, slack: SLACK },
    Measure { name: "system calls", of: |cost| cost.system_calls, slack: SLACK },
    // They are few and dear: a single one more is a finding.
    Measure { name: "syncs", of: |cost| cost.syncs, slack: 0.0 },
];

/// What each piece of work costs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record(pub BTreeMap<String, Cost>);

/// A piece that costs something else than the record says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// More than it may.
    Dearer { piece: String, measure: &'static str, before: u64, now: u64 },
    /// Less, so much that the record would let half of that come back unnoticed.
    Cheaper { piece: String, measure: &'static str, before: u64, now: u64 },
    /// Only one of both has it.
    Unknown { piece: String },
}

impl Record {
    /// The one in the sources.
    ///
    /// # Errors
    /// It is not there, or not what [`Record::write`] writes.
    pub fn read() -> Result<Self> {
        let path = path();
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        Ok(Self(toml::from_str(&text).with_context(|| path.display().to_string())?))
    }

    /// Whether a piece that is on record costs more than it may.
    pub fn is_exceeded(&self, piece: &str, now: &Cost) -> bool {
        let exceeds =
            |before| MEASURES.iter().any(|Measure { of, slack, .. }| change(of(before), of(now)) > *slack);
        self.0.get(piece).is_some_and(exceeds)
    }

    /// Puts it into the sources.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self) -> Result<()> {
        Ok(std::fs::write(path(), format!("{HEAD}\n{}", toml::to_string(&self.0)?))?)
    }
}

fn path() -> PathBuf {
    ::tests::binaries::workspace().join("crates/lab/counts.toml")
}

/// Every figure that left its bounds, and every piece that only one of both has.
pub fn compare(record: &Record, counted: &Record) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (piece, now) in &counted.0 {
        let Some(before) = record.0.get(piece) else {
            findings.push(Finding::Unknown { piece: piece.clone() });
            continue;
        };
        for Measure { name, of, slack } in MEASURES {
            let (piece, measure, before, now) = (piece.clone(), name, of(before), of(now));
            let share = change(before, now);
            if share > slack {
                findings.push(Finding::Dearer { piece, measure, before, now });
            } else if share < -slack {
                findings.push(Finding::Cheaper { piece, measure, before, now });
            }
        }
    }
    let gone = record.0.keys().filter(|piece| !counted.0.contains_key(*piece));
    findings.extend(gone.map(|piece| Finding::Unknown { piece: piece.clone() }));
    findings
}

/// By what part of it a figure rose.
fn change(before: u64, now: u64) -> f64 {
    // Whatever comes where nothing was is more than any slack.
    (now as f64 - before as f64) / before.max(1) as f64
}

impl Finding {
    /// Whether the change may not go in as it is.
    pub fn fails(&self) -> bool {
        !matches!(self, Self::Cheaper { .. })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dearer { piece, measure, before, now } => {
                let percent = change(*before, *now) * 100.0;
                write!(f, "{piece}: {percent:.1} % more {measure} than on record ({now}, not {before}). ")?;
                f.write_str(
                    "Make it cheaper, or run `cargo xtask counts --update` and say in the commit's message why",
                )
            }
            Self::Cheaper { piece, measure, before, now } => {
                let percent = -change(*before, *now) * 100.0;
                write!(f, "{piece}: {percent:.1} % fewer {measure} than on record ({now}, not {before}). ")?;
                f.write_str("Run `cargo xtask counts --update`, so that it stays so")
            }
            Self::Unknown { piece } => {
                write!(f, "{piece}: only on record, or not there yet: run `cargo xtask counts --update`")
            }
        }
    }
}

/// A line for each piece: every figure with its change.
pub fn table(record: &Record, counted: &Record) -> String {
    let mut text = format!("{:<11}", "piece");
    for measure in &MEASURES {
        let _ = write!(text, "{:>20}", measure.name);
    }
    for (piece, now) in &counted.0 {
        let _ = write!(text, "\n{piece:<11}");
        for Measure { of, .. } in &MEASURES {
            let before = record.0.get(piece).map(of);
            let change = before.map_or("new".to_owned(), |before| percent(change(before, of(now))));
            let _ = write!(text, "{:>11} {change:>8}", of(now));
        }
    }
    text + "\n"
}

fn percent(share: f64) -> String {
    if share == 0.0 { "=".to_owned() } else { format!("{:+.1} %", share * 100.0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COST: Cost = Cost { instructions: 100_000, allocations: 100, system_calls: 3, syncs: 1 };

    fn check(now: Cost) -> Vec<(bool, String)> {
        let record = |cost| Record([("commit".to_owned(), cost)].into());
        let findings = compare(&record(COST), &record(now));
        findings.iter().map(|finding| (finding.fails(), finding.to_string())).collect()
    }

    #[test]
    fn rise_of_more_than_five_percent_fails_and_says_what_to_do() {
        assert_eq!(check(Cost { instructions: 105_000, allocations: 105, ..COST }), []);
        let [(fails, said)] = &check(Cost { instructions: 105_001, ..COST })[..] else {
            panic!("one finding")
        };
        assert!(fails);
        assert!(said.starts_with("commit: 5.0 % more instructions"), "{said}");
        assert!(said.contains("cargo xtask counts --update"), "{said}");
        assert!(check(Cost { allocations: 106, ..COST })[0].0);
    }

    #[test]
    fn single_sync_or_system_call_more_fails() {
        assert!(check(Cost { system_calls: 4, ..COST })[0].0);
        assert!(check(Cost { syncs: 2, ..COST })[0].0);
    }

    #[test]
    fn fall_is_to_be_put_on_record_and_fails_nothing() {
        let [(fails, said)] = &check(Cost { instructions: 94_000, ..COST })[..] else {
            panic!("one finding")
        };
        assert!(!fails);
        assert!(said.starts_with("commit: 6.0 % fewer instructions"), "{said}");
    }

    #[test]
    fn piece_that_only_one_side_has_fails() {
        let (known, empty) = (Record([("commit".to_owned(), COST)].into()), Record::default());
        for (record, counted) in [(&known, &empty), (&empty, &known)] {
            assert!(compare(record, counted).iter().all(Finding::fails));
            assert_eq!(compare(record, counted).len(), 1);
        }
    }

    #[test]
    fn record_in_the_sources_can_be_read() {
        assert!(!Record::read().unwrap().0.is_empty());
    }
}
