//! Events that a cluster lives through one after the other, with a printed line each: what it cost, and whether that was too much.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;

/// Which events, and on which programs.
#[derive(Args, Debug, Clone)]
pub struct Choice {
    /// Only the events whose name has this in it; may be given several times
    #[arg(long)]
    only: Vec<String>,
    /// Only the most telling events, as the test suite has them
    #[arg(long)]
    pub short: bool,
    /// Run as a test, with unoptimised programs: print times, but do not enforce their limits
    #[arg(long)]
    pub debug: bool,
}

impl Choice {
    /// Whether an event is to be played.
    pub fn includes<S>(&self, event: &Event<S>) -> bool {
        match &self.only[..] {
            [] => event.short || !self.short,
            only => only.iter().any(|only| event.name.contains(only.as_str())),
        }
    }
}

/// Something that happens to a stage.
pub struct Event<S> {
    pub name: &'static str,
    /// Part of the short form.
    pub short: bool,
    /// So many of what the clients send may be lost by it; `None`: as many as fall into the outage.
    pub lost: Option<usize>,
    pub act: fn(&S) -> Result<Vec<Figure>>,
}

/// One result of an event: a time, or a fact that is right or wrong.
pub struct Figure {
    text: String,
    took: Duration,
    is_slow: bool,
    is_wrong: bool,
}

impl Figure {
    pub fn new(what: &str, took: Duration) -> Figure {
        Figure { text: format!("{what} {:.1} s", took.as_secs_f64()), took, is_slow: false, is_wrong: false }
    }

    /// Adds a time limit. Only a benchmark run enforces the limit, because a test shares its machine
    /// with other tests. The event must therefore also wait for its outcome, and fail without it.
    pub fn within(self, limit: Duration) -> Figure {
        let text = format!("{} (at most {:.1})", self.text, limit.as_secs_f64());
        Figure { text, is_slow: self.took > limit, ..self }
    }

    /// Something that may not happen at all.
    pub fn wrong(what: String) -> Figure {
        Figure::judged(what, false)
    }

    /// Something else than a time, and whether it is as it should be.
    pub fn judged(what: String, is_right: bool) -> Figure {
        Figure { text: what, took: Duration::ZERO, is_slow: false, is_wrong: !is_right }
    }
}

/// How long some work takes.
pub fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<Duration> {
    let began = Instant::now();
    work()?;
    Ok(began.elapsed())
}

/// What an event cost.
pub struct Cost {
    /// What the clients sent, as the line begins.
    pub sent: String,
    /// What was lost of it: after how long, and why. More may have been lost than are told here.
    pub lost: Vec<(Duration, String)>,
    pub count: usize,
    pub figures: Vec<Figure>,
}

/// Has `live_through` live through the chosen events and prints a line each; how many of them cost too much.
///
/// # Errors
/// Something does not come back, or no event has such a name.
pub fn play<S>(
    events: &[Event<S>],
    choice: &Choice,
    live_through: impl Fn(&Event<S>) -> Result<Cost>,
) -> Result<usize> {
    let chosen: Vec<_> = events.iter().filter(|event| choice.includes(event)).collect();
    let names = || events.iter().map(|event| event.name).collect::<Vec<_>>().join("\n  ");
    ensure!(!chosen.is_empty(), "no such event; there are\n  {}", names());
    let mut missed = 0;
    for event in chosen {
        let cost = live_through(event).context(event.name)?;
        let is_missed = misses(event, &cost, choice);
        print(event, &cost, is_missed)?;
        missed += usize::from(is_missed);
    }
    Ok(missed)
}

fn misses<S>(event: &Event<S>, cost: &Cost, choice: &Choice) -> bool {
    let is_missed = |figure: &Figure| figure.is_wrong || (figure.is_slow && !choice.debug);
    event.lost.is_some_and(|limit| cost.count > limit) || cost.figures.iter().any(is_missed)
}

fn print<S>(event: &Event<S>, cost: &Cost, is_missed: bool) -> Result<()> {
    let figures: String = cost.figures.iter().map(|figure| format!("; {}", figure.text)).collect();
    let mark = if is_missed { "; MISSED" } else { "" };
    println!("{:<34} {}{figures}; load {}{mark}", event.name, cost.sent, load()?);
    for (after, why) in cost.lost.iter().take(if is_missed { 5 } else { 0 }) {
        println!("    at {:.1} s: {why}", after.as_secs_f64());
    }
    Ok(())
}

/// How many programs want a core, over the last minute.
fn load() -> Result<String> {
    let text = std::fs::read_to_string("/proc/loadavg")?;
    Ok(text.split(' ').next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether an event that lost `count` requests fails, as a benchmark and as a test.
    fn fails(count: usize, figure: Figure) -> [bool; 2] {
        let event = Event { name: "event", short: true, lost: Some(0), act: |(): &()| Ok(Vec::new()) };
        let cost = Cost { sent: String::new(), lost: Vec::new(), count, figures: vec![figure] };
        [false, true].map(|debug| misses(&event, &cost, &Choice { only: Vec::new(), short: true, debug }))
    }

    #[test]
    fn a_slow_event_fails_only_a_benchmark_and_a_wrong_result_fails_every_run() {
        let took =
            |seconds| Figure::new("after", Duration::from_secs(seconds)).within(Duration::from_secs(5));
        assert_eq!(fails(0, took(1)), [false, false]);
        assert_eq!(fails(0, took(9)), [true, false]);
        assert_eq!(fails(1, took(1)), [true, true], "a request was lost");
        assert_eq!(fails(0, Figure::wrong("two primaries".into())), [true, true]);
    }
}
