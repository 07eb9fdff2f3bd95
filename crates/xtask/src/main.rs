//! `cargo xtask COMMAND`: says at once what comes, compiles what the command needs while the machine's packages are
//! installed, and hands over to the program `lab`, which has the commands.

mod build;
mod probe;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Instant;

use build::Build;
use host_packages::{
    ACME, ARCHIVE_KEYS, BACKUPS, BROWSER, DIRECTORY, DISKS, ENGINE, MAVEN, NAMES, NETWORK, PYTHON, REGISTRY,
    UNITS, Wanted,
};

/// What the demo's hosts need.
const FOR_DEMO: [&[Wanted]; 2] = [&ENGINE, &NETWORK];
/// What the default test suite needs. The lanes of `--full` install the rest when they start.
const FOR_TESTS: [&[Wanted]; 13] = [
    &ENGINE,
    &NETWORK,
    &DISKS,
    &NAMES,
    &REGISTRY,
    &UNITS,
    &DIRECTORY,
    &MAVEN,
    &BROWSER,
    &ACME,
    &BACKUPS,
    &PYTHON,
    &ARCHIVE_KEYS,
];

fn main() -> ExitCode {
    let begun = Instant::now();
    let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let command = arguments.first().and_then(|argument| argument.to_str());
    let asks_for_help = arguments.iter().any(|argument| argument == "--help" || argument == "-h");
    let result = match command {
        Some("demo") if !asks_for_help => {
            println!("Orch: replicas that come back, whatever dies\n");
            println!(
                "Three managers, three nodes and a service of three replicas will start on this machine;"
            );
            println!("then a replica, a node and the leading manager are killed, and everything comes back.");
            let needs_docker = !arguments.iter().any(|argument| argument == "--preview");
            prepare(&build::DEMO, &if needs_docker { FOR_DEMO.concat() } else { Vec::new() })
        }
        Some("test") if !asks_for_help => {
            println!("The test suite; `cargo xtask test --list` shows its lanes.");
            let built = prepare(&build::PROGRAMS, &FOR_TESTS.concat());
            arguments.push(format!("--compiled-s={}", begun.elapsed().as_secs()).into());
            built
        }
        Some("bench") if !asks_for_help => prepare(&build::BENCH, &[]),
        _ => build::LAB.run().map(|()| &build::LAB),
    };
    let error = match result {
        // Takes this process's place, so that signals and the exit code are its own.
        Ok(built) => hand_over(built, &arguments).to_string(),
        Err(error) => error,
    };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

/// Compiles and installs side by side: one waits for the processor, the other for the network.
fn prepare<'a>(build: &'a Build, packages: &[Wanted]) -> Result<&'a Build, String> {
    build.announce();
    let installs =
        host_packages::is_root() && packages.iter().any(|item| !host_packages::present(item.program));
    if installs {
        println!(
            "Meanwhile this machine gets the Debian packages that are missing, Docker's engine among them."
        );
    }
    println!();
    thread::scope(|scope| {
        let installed = scope.spawn(|| if installs { host_packages::ensure(packages) } else { Ok(()) });
        build.run()?;
        let installed = installed.join().map_err(|_| "the installation of packages panicked".to_owned())?;
        // The program that is compiled now looks again, and says what can be done without them.
        if let Err(error) = installed {
            eprintln!("warning: {error}");
        }
        Ok(build)
    })
}

fn hand_over(built: &Build, arguments: &[OsString]) -> std::io::Error {
    let programs = built.directory();
    let mut lab = Command::new(programs.join("lab"));
    lab.args(arguments).envs(build::settings());
    if arguments.first().is_some_and(|command| command == "demo" || command == "bench") {
        lab.env("ORCH_BIN_DIR", &programs);
    }
    lab.exec()
}
