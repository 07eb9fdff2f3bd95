//! Measures how fast this machine compiles. Machines with the same number of cores differ by a
//! factor of three, so no fixed number of minutes is true for all of them.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Mostly generic code of the standard library, as in a real debug build.
const SOURCE: &str = "
use std::collections::{BTreeMap, HashMap};
pub fn count(text: &str) -> String {
    let mut counts = HashMap::new();
    text.split(' ').for_each(|word| *counts.entry(word.to_lowercase()).or_insert(0) += 1);
    format!(\"{:?}\", counts.into_iter().collect::<BTreeMap<String, u32>>())
}";

/// The time that the compiler takes for a fixed small source; `None` if it does not run. The first
/// run also loads the compiler from disk, so the fastest of three counts.
pub fn compile_time() -> Option<Duration> {
    (0..3).filter_map(|_| compile()).min()
}

fn compile() -> Option<Duration> {
    let begun = Instant::now();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "-Ccodegen-units=1", "--emit=asm=-", "-"]);
    let mut rustc = rustc.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().ok()?;
    let written = rustc.stdin.take()?.write_all(SOURCE.as_bytes());
    (rustc.wait().ok()?.success() && written.is_ok()).then(|| begun.elapsed())
}
