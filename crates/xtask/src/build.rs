//! What each command needs compiled, and how long that takes.

use std::path::PathBuf;
use std::process::Command;
use std::thread;

use crate::probe;

/// Some of the workspace's programs.
pub struct Build {
    arguments: &'static [&'static str],
    /// The time on one core, from nothing, as a multiple of the [probe's](probe::compile_time).
    probes: u32,
    release: bool,
}

/// The program with the commands. Chosen as a package, its dependencies would have other features
/// than in the demo and the tests, and be compiled once more.
pub const LAB: Build = Build { arguments: &["--workspace", "--bin=lab"], probes: 3_000, release: false };
/// That, the three programs that users run, and the server that the demo's service is. The time
/// includes the static build of that server, which the demo makes for its image.
pub const DEMO: Build = Build {
    arguments: &[
        "--package=lab",
        "--package=orchestrator",
        "--package=agent",
        "--package=cli",
        "--package=mimic",
    ],
    probes: 4_500,
    release: false,
};
/// The same with optimisation: clients without it would be what the benchmarks measure.
pub const BENCH: Build = Build { arguments: DEMO.arguments, probes: 15_000, release: true };
/// Every program, with the features that the tests' own build has: nothing is compiled twice.
pub const PROGRAMS: Build = Build { arguments: &["--workspace", "--bins"], probes: 4_400, release: false };

impl Build {
    /// Says how long it will take here.
    pub fn announce(&self) {
        if self.directory().join("lab").is_file() {
            println!("Compiling what has changed.");
            return;
        }
        let Some(probe) = probe::compile_time() else { return };
        // Beyond eight cores, packages wait for each other.
        let cores = thread::available_parallelism().map_or(1, |cores| cores.get().min(8)) as u64;
        let minutes = ((probe * self.probes).as_secs() / cores).div_ceil(60);
        println!("Compiling takes about {minutes} min on this machine, and a few seconds the next time.");
    }

    /// Compiles; cargo shows its own progress.
    ///
    /// # Errors
    /// It does not compile; cargo has said why.
    pub fn run(&self) -> Result<(), String> {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let mut command = Command::new(cargo);
        command.arg("build").args(self.arguments).current_dir(env!("CARGO_MANIFEST_DIR")).envs(settings());
        command.args(self.release.then_some("--release"));
        // Build scripts watch what `cargo run` sets for this program, and would run again at every change.
        for (name, _) in std::env::vars_os() {
            if name
                .to_str()
                .is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_"))
            {
                command.env_remove(name);
            }
        }
        let status = command.status().map_err(|error| format!("cargo: {error}"))?;
        if status.success() { Ok(()) } else { Err("it does not compile".to_owned()) }
    }

    /// Where cargo puts the programs: beside this one, or beside its directory.
    pub fn directory(&self) -> PathBuf {
        let own = std::env::current_exe().unwrap_or_default();
        let beside = own.parent().map(PathBuf::from).unwrap_or_default();
        if self.release { beside.with_file_name("release") } else { beside }
    }
}

/// Variables for every call of cargo. A CI compiles once, and what the compiler would keep for a
/// next time costs time to make.
pub fn settings() -> Option<(&'static str, &'static str)> {
    std::env::var("CI").is_ok_and(|value| value == "true").then_some(("CARGO_INCREMENTAL", "0"))
}
