//! Data that earlier releases stored opens whole with today's programs.
//!
//! `tests/tests/data/README.md` describes the fixtures. [`log`] reads logs and snapshots in this
//! process; [`manager`] and [`agent`] run the real programs and compare their output with that of
//! the release.

mod agent;
mod compare;
mod log;
mod manager;

use serde_json::Value;
use tests::fixture::{self, Sandbox};
use tests::hosts::Host;

/// The releases that have a directory written by `cargo xtask fixture`.
const RELEASES: [&str; 2] = ["0.3.0", "0.4.0"];

/// Returns a sandbox for the fixture of a release, and the output that the release printed.
fn open<'a>(release: &str, host: Option<&'a Host>) -> (Sandbox<'a>, Value) {
    let directory = fixture::directory(release);
    let expected = fixture::expected(&directory).expect("the recorded output");
    let recorded_at_s = expected["recorded_at_s"].as_i64().expect("the time of the recording");
    (Sandbox::new(&directory, recorded_at_s, host).expect("a sandbox"), expected)
}
