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
    /// With programs that are not optimised, as the test suite has them
    #[arg(long)]
    pub debug: bool,
    /// Repeat an event that only took too long, until it has had so many tries: a busy machine can
    /// make anything slow, and nothing fast. Not every scenario's events can be repeated
    #[arg(long, default_value_t = 1)]
    tries: u32,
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

/// How long something took, and whether that was too long.
pub struct Figure {
    told: String,
    took: Duration,
    missed: bool,
}

impl Figure {
    pub fn new(what: &str, took: Duration) -> Figure {
        Figure { told: format!("{what} {:.1} s", took.as_secs_f64()), took, missed: false }
    }

    pub fn within(self, limit: Duration) -> Figure {
        let told = format!("{} (at most {:.1})", self.told, limit.as_secs_f64());
        Figure { told, missed: self.took > limit, ..self }
    }

    /// Something that may not happen at all.
    pub fn wrong(what: String) -> Figure {
        Figure::judged(what, false)
    }

    /// Something else than a time, and whether it is as it should be.
    pub fn judged(what: String, is_right: bool) -> Figure {
        Figure { told: what, took: Duration::ZERO, missed: !is_right }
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
    let wanted = |event: &&Event<S>| match &choice.only[..] {
        [] => event.short || !choice.short,
        only => only.iter().any(|only| event.name.contains(only.as_str())),
    };
    let chosen: Vec<_> = events.iter().filter(wanted).collect();
    let names = || events.iter().map(|event| event.name).collect::<Vec<_>>().join("\n  ");
    ensure!(!chosen.is_empty(), "no such event; there are\n  {}", names());
    let mut missed = 0;
    for event in chosen {
        for left in (0..choice.tries.max(1)).rev() {
            let cost = live_through(event).context(event.name)?;
            if tell(event, &cost)? {
                break;
            }
            if left == 0 || !was_only_slow(event, &cost) {
                missed += 1;
                break;
            }
        }
    }
    Ok(missed)
}

fn was_only_slow<S>(event: &Event<S>, cost: &Cost) -> bool {
    let is_wrong = |figure: &Figure| figure.missed && figure.took.is_zero();
    event.lost.is_none_or(|limit| cost.count <= limit) && !cost.figures.iter().any(is_wrong)
}

/// Prints what an event cost; whether that is no more than it may.
fn tell<S>(event: &Event<S>, cost: &Cost) -> Result<bool> {
    let mut missed = event.lost.is_some_and(|limit| cost.count > limit);
    let mut line = format!("{:<34} {}", event.name, cost.sent);
    for figure in &cost.figures {
        line += &format!("; {}", figure.told);
        missed |= figure.missed;
    }
    println!("{line}; load {}{}", load()?, if missed { "; MISSED" } else { "" });
    for (after, why) in cost.lost.iter().take(if missed { 5 } else { 0 }) {
        println!("    at {:.1} s: {why}", after.as_secs_f64());
    }
    Ok(!missed)
}

/// How many programs want a core, over the last minute.
fn load() -> Result<String> {
    let text = std::fs::read_to_string("/proc/loadavg")?;
    Ok(text.split(' ').next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Of an event whose tries lose so much and have these figures.
    fn missed(tries: Vec<(usize, Figure)>) -> usize {
        let event = Event { name: "it", short: true, lost: Some(0), act: |(): &()| Ok(Vec::new()) };
        let choice = Choice { only: Vec::new(), short: true, debug: true, tries: 2 };
        let tries = RefCell::new(tries.into_iter());
        let next = |_: &Event<()>| {
            let (count, figure) = tries.borrow_mut().next().context("a try too many")?;
            Ok(Cost { sent: String::new(), lost: Vec::new(), count, figures: vec![figure] })
        };
        play(&[event], &choice, next).unwrap()
    }

    #[test]
    fn only_what_took_too_long_is_tried_again() {
        let took =
            |seconds| Figure::new("after", Duration::from_secs(seconds)).within(Duration::from_secs(5));
        assert_eq!(missed(vec![(0, took(1))]), 0);
        assert_eq!(missed(vec![(0, took(9)), (0, took(1))]), 0);
        assert_eq!(missed(vec![(0, took(9)), (0, took(9))]), 1);
        assert_eq!(missed(vec![(1, took(9))]), 1, "something was lost");
        assert_eq!(missed(vec![(0, Figure::wrong("two primaries".into()))]), 1);
    }
}
