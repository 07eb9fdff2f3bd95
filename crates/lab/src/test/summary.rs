//! The table at the end of a run.

use std::fmt::Write;
use std::time::Duration;

use super::runner::{Outcome, Timing};

/// Commands that took less are not worth a line.
const LONG: Duration = Duration::from_secs(15);
/// Lines that say why a lane failed, at most, and characters of each.
const CAUSES: usize = 6;
const CAUSE_LENGTH: usize = 400;

/// A lane at its end.
pub struct Ended {
    pub name: &'static str,
    pub outcome: Outcome,
    pub took: Duration,
    pub timings: Vec<Timing>,
    pub counts: Counts,
}

/// Single tests, and those that could not run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Counts {
    passed: u64,
    failed: u64,
    not_run: Vec<String>,
    /// Lines that begin with `NOTE `: what wants mending and fails nothing.
    notes: Vec<String>,
    /// Missed limits, errors and panics. Many CI systems keep only the end of a log.
    causes: Vec<String>,
}

impl Counts {
    /// Adds up the closing lines of all test programs in a lane's output.
    pub fn of(output: &str) -> Counts {
        let mut counts = Counts::default();
        let mut after_panic = false;
        for line in output.lines() {
            let is_panic = line.contains(" panicked at ");
            let is_error = line.starts_with("error: ") || line.starts_with("Error: ");
            if is_panic || after_panic || is_error || line.ends_with("MISSED") {
                counts.causes.push(line.chars().take(CAUSE_LENGTH).collect());
            }
            after_panic = is_panic;
            if let Some(result) = line.strip_prefix("test result: ") {
                let words: Vec<&str> =
                    result.split([' ', ';', '.']).filter(|word| !word.is_empty()).collect();
                let before = |name| {
                    let at = words.iter().position(|word| *word == name)?;
                    words.get(at.checked_sub(1)?)?.parse::<u64>().ok()
                };
                counts.passed += before("passed").unwrap_or_default();
                counts.failed += before("failed").unwrap_or_default();
            } else if line.starts_with("NOT RUN ") {
                counts.not_run.push(line.to_owned());
            } else if line.starts_with("NOTE ") {
                counts.notes.push(line.to_owned());
            }
        }
        counts
    }
}

/// One line a lane, where the time went, and a `NOT RUN` line for everything that was left out.
pub fn table(lanes: &[Ended], compiled: Duration, whole: Duration) -> String {
    let mut text = String::from("\nlane                    result    seconds\n");
    line(&mut text, &format!("{:<34}{:>7.1}", "(compiling)", compiled.as_secs_f64()));
    for lane in lanes {
        let word = match lane.outcome {
            Outcome::Passed => "passed",
            Outcome::Failed(_) => "FAILED",
            Outcome::NotRun(_) => "NOT RUN",
        };
        line(&mut text, &format!("{:<24}{word:<10}{:>7.1}", lane.name, lane.took.as_secs_f64()));
    }
    line(&mut text, &format!("{:<34}{:>7.1}", "all, side by side", whole.as_secs_f64()));
    let mut timings: Vec<&Timing> = lanes.iter().flat_map(|lane| &lane.timings).collect();
    timings.retain(|timing| timing.took >= LONG);
    timings.sort_by_key(|timing| std::cmp::Reverse(timing.took));
    if !timings.is_empty() {
        line(&mut text, "\nwhere the time went");
    }
    for timing in timings {
        line(&mut text, &format!("{:>7.1}  {}", timing.took.as_secs_f64(), timing.command));
    }
    line(&mut text, "");
    for lane in lanes {
        lane.counts.notes.iter().chain(&lane.counts.not_run).for_each(|what| line(&mut text, what));
        match &lane.outcome {
            Outcome::Passed => {}
            Outcome::Failed(what) => {
                line(&mut text, &format!("FAILED {}: {what}", lane.name));
                let causes = &lane.counts.causes;
                for cause in &causes[causes.len().saturating_sub(CAUSES)..] {
                    line(&mut text, &format!("  {cause}"));
                }
            }
            Outcome::NotRun(why) => line(&mut text, &format!("NOT RUN {}: {why}", lane.name)),
        }
    }
    // Lanes without tests of their own count as one each.
    let (mut passed, mut failed) = (0, 0);
    for lane in lanes {
        let ended_well = lane.outcome == Outcome::Passed;
        passed += lane.counts.passed.max(u64::from(ended_well));
        failed += lane.counts.failed.max(u64::from(!ended_well));
    }
    line(&mut text, &format!("{passed} passed, {failed} failed"));
    text
}

fn line(text: &mut String, line: &str) {
    writeln!(text, "{line}").expect("a string takes every write");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(name: &'static str, outcome: Outcome, output: &str) -> Ended {
        let timings = vec![Timing { command: name.to_owned(), took: Duration::from_secs(20) }];
        Ended { name, outcome, took: Duration::from_secs(1), timings, counts: Counts::of(output) }
    }

    #[test]
    fn what_was_left_out_is_named_with_its_reason() {
        let lanes = [
            ended("fmt", Outcome::Passed, ""),
            ended(
                "unit",
                Outcome::Failed("cargo test".to_owned()),
                "test result: ok. 12 passed; 0 failed; 1 ignored\ntest result: FAILED. 3 passed; 2 failed; 0 ignored",
            ),
            ended("nodes", Outcome::Passed, "NOT RUN dev: needs root\ntest result: ok. 4 passed; 0 failed"),
            ended("hosts", Outcome::NotRun("needs root".to_owned()), ""),
        ];
        let text = table(&lanes, Duration::from_secs(5), Duration::from_secs(9));
        assert!(text.contains("fmt                     passed        1.0\n"), "{text}");
        assert!(text.contains("FAILED unit: cargo test\n"), "{text}");
        assert!(text.contains("NOT RUN dev: needs root\n"), "{text}");
        assert!(text.ends_with("NOT RUN hosts: needs root\n20 passed, 3 failed\n"), "{text}");
    }

    #[test]
    fn a_note_is_repeated_at_the_end_and_fails_nothing() {
        let lanes = [ended("planted", Outcome::Passed, "all caught\nNOTE planted: other seeds\nshrunk")];
        let text = table(&lanes, Duration::ZERO, Duration::ZERO);
        assert!(text.ends_with("\n\nNOTE planted: other seeds\n1 passed, 0 failed\n"), "{text}");
    }

    #[test]
    fn the_end_says_why_a_lane_failed() {
        let output = "port 1.0 s\ndisk 9.0 s; MISSED\nthread 'a' panicked at a.rs:1:\nno leader\nnote: more";
        let lanes = [
            ended("unit", Outcome::Passed, "error: as a test expects"),
            ended("faults", Outcome::Failed("lab".to_owned()), output),
        ];
        let text = table(&lanes, Duration::ZERO, Duration::ZERO);
        let end =
            "\n\nFAILED faults: lab\n  disk 9.0 s; MISSED\n  thread 'a' panicked at a.rs:1:\n  no leader\n";
        assert!(text.ends_with(&format!("{end}1 passed, 1 failed\n")), "{text}");
    }
}
