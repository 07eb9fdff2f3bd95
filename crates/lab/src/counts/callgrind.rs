//! Valgrind's callgrind: runs a program instruction by instruction and counts them, on a busy machine as on an idle one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

/// What the standard library's allocator calls.
const ALLOCATES: [&str; 4] = ["malloc", "calloc", "realloc", "posix_memalign"];
const FREES: &str = "free";
const SYNCS: [&str; 2] = ["fdatasync", "fsync"];
/// The allocator takes its memory from the kernel once, before the piece. Otherwise it depends on
/// all that was allocated before, the path of the program included, whether it does so inside.
const ONE_HEAP: &str =
    "glibc.malloc.top_pad=268435456:glibc.malloc.trim_threshold=1073741824:glibc.malloc.mmap_max=0";

/// What a piece of work costs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cost {
    /// Of the processor, without the kernel's and the allocator's. The allocator's depend on what
    /// was freed before: the length of the program's path alone moves a commit by 5 %.
    pub instructions: u64,
    /// Calls of the allocator that may give memory.
    pub allocations: u64,
    /// Into the kernel, syncs included.
    pub system_calls: u64,
    /// Of files and directories.
    pub syncs: u64,
}

/// What callgrind writes about one run.
pub struct Profile {
    /// The file.
    pub path: PathBuf,
    /// Counts while this function runs, with all that it calls. Its whole name, as a debugger shows it.
    pub function: &'static str,
}

impl Profile {
    /// Runs a program so that it writes the profile at its end.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("valgrind");
        command
            .env("GLIBC_TUNABLES", ONE_HEAP)
            .args(["--quiet", "--vgdb=no", "--tool=callgrind", "--collect-systime=yes"])
            // The reader below needs whole names and addresses, and costs by instruction.
            .args(["--compress-strings=no", "--compress-pos=no", "--dump-instr=yes"])
            .arg(format!("--toggle-collect={}", self.function))
            .arg(format!("--callgrind-out-file={}", self.path.display()))
            .arg(program);
        command
    }

    /// Adds it up.
    ///
    /// # Errors
    /// There is no profile, or the function was never called.
    pub fn read(&self) -> Result<Cost> {
        let text = std::fs::read_to_string(&self.path).with_context(|| self.path.display().to_string())?;
        let cost = read(&text, self.function).context("callgrind's profile cannot be read")?;
        ensure!(cost.instructions > 0, "nothing was counted: is {} called otherwise now?", self.function);
        Ok(cost)
    }
}

/// Callgrind notes calls and system calls outside of the function too, but no instructions. So a call is counted by the first
/// instruction of who is called, and system calls by what a call of the function cost in all.
fn read(profile: &str, function: &str) -> Option<Cost> {
    let mut lines = profile.lines();
    let mut header = |name| lines.find_map(|line: &str| line.strip_prefix(name));
    // `positions: instr line`: so many columns stand before the costs.
    let positions = header("positions: ")?.split(' ').count();
    let events: Vec<&str> = header("events: ")?.split(' ').collect();
    let column = |name| Some(positions + events.iter().position(|event| *event == name)?);
    let (instructions, system_calls) = (column("Ir")?, column("sysCount")?);
    // Zeros at the end of a line are left out.
    let cost_in = |line: &str, column| line.split(' ').nth(column).map_or(Some(0), |text| text.parse().ok());
    // A function is sometimes written in two parts, of which only one begins where it does.
    let (mut cost, mut entries) = (Cost::default(), BTreeMap::new());
    let (mut in_libc, mut of_allocator) = (false, 0);
    while let Some(line) = lines.next() {
        if let Some(object) = line.strip_prefix("ob=") {
            in_libc = object.contains("/libc.so");
        } else if let Some(name) = line.strip_prefix("fn=") {
            if ALLOCATES.contains(&name) || SYNCS.contains(&name) {
                let first = lines.next()?;
                let address = first.split(' ').next()?.strip_prefix("0x");
                let address = address.and_then(|hex| u64::from_str_radix(hex, 16).ok()).unwrap_or(u64::MAX);
                let part = (address, cost_in(first, instructions)?);
                entries.entry(name).and_modify(|known| *known = part.min(*known)).or_insert(part);
            }
        } else if let Some(called) = line.strip_prefix("cfn=") {
            let _calls = lines.next()?;
            let whole = lines.next()?;
            if called == function {
                cost.instructions += cost_in(whole, instructions)?;
                cost.system_calls += cost_in(whole, system_calls)?;
            } else if !in_libc && (called == FREES || ALLOCATES.contains(&called)) {
                // Inside libc one of them calls another, which is part of the first one's cost.
                of_allocator += cost_in(whole, instructions)?;
            }
        }
    }
    cost.instructions = cost.instructions.saturating_sub(of_allocator);
    let calls = |names: &[&str]| names.iter().filter_map(|name| Some(entries.get(name)?.1)).sum();
    Some(Cost { allocations: calls(&ALLOCATES), syncs: calls(&SYNCS), ..cost })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of a program that allocates three times, writes three times and syncs three times in `counted`, and writes ten times outside.
    const PROFILE: &str = "\
# callgrind format
version: 1
positions: instr line
event: sysTime : sysTime (elapsed ms)
events: Ir sysCount sysTime
summary: 4195 77 301

ob=/usr/lib/libc.so.6
fl=./malloc/./malloc/malloc.c
fn=realloc
0x99000 3400
cfn=malloc
calls=1 0x98930 3281
0x99010 3410 50

fn=malloc
0x98a8d 3190 24

fn=malloc
0x98930 3281 3
+2 3281 3
cfn=_int_malloc
calls=2 0x97000 1338
0x98a00 3315 132

fl=./io/../sysdeps/unix/sysv/linux/write.c
fn=write
0xf8340 26 3
0xf834e 26 0 13

fn=fdatasync
0xfecd0 28 3
0xfecde 28 0 3 19

fn=fdatasync
0xfece0 28 3

ob=/program
fn=counted
0x11c5 0 10
cfn=malloc
calls=3 0x98930 3281
0x11d0 0 170
cfn=free
calls=3 0x98ef0 3350
0x11e0 0 25

fn=main
cfn=write
calls=10 0xf8340 26
0x1201 0 0 10
cfn=counted
calls=1 0x11c5 0
0x120b 0 4100 9 19
cfn=malloc
calls=5 0x98930 3281
0x1211 0
cfn=counted
calls=1 0x11c5 0
0x1220 0 95

totals: 4195 19 19
";

    #[test]
    fn only_what_happens_inside_the_function_and_outside_the_allocator_counts() {
        let cost = Cost { instructions: 4000, allocations: 3, system_calls: 9, syncs: 3 };
        assert_eq!(read(PROFILE, "counted"), Some(cost));
    }

    #[test]
    fn function_that_is_not_called_costs_nothing_and_no_profile_is_none() {
        assert_eq!(read(PROFILE, "renamed").map(|cost| cost.instructions), Some(0));
        assert_eq!(read("", "counted"), None);
        assert_eq!(read(&PROFILE.replace(" 4100 ", " x "), "counted"), None);
    }
}
