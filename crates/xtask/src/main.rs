//! `cargo xtask COMMAND`: says at once what comes, compiles what the command needs while the machine's packages are
//! installed, and hands over to the program `lab`, which has the commands.

mod build;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::thread;

use build::Build;
use host_packages::{
    ACME, BACKUPS, BROWSER, COUNTERS, DIRECTORY, DISKS, ENGINE, MAVEN, NAMES, NETWORK, PACKAGING, REGISTRY,
    SSH, SYSTEMS, UNITS, Wanted,
};

/// What the demo's hosts need.
const FOR_DEMO: [&[Wanted]; 2] = [&ENGINE, &NETWORK];
/// What the test suite needs.
const FOR_TESTS: [&[Wanted]; 15] = [
    &ENGINE, &NETWORK, &DISKS, &NAMES, &REGISTRY, &UNITS, &DIRECTORY, &COUNTERS, &MAVEN, &BROWSER,
    &PACKAGING, &SYSTEMS, &SSH, &ACME, &BACKUPS,
];

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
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
        Some("test" | "ci") if !asks_for_help => {
            let is_quick = arguments.iter().any(|argument| argument == "--quick");
            let what = if is_quick { "The quick part of the" } else { "The whole" };
            println!("{what} test suite; `cargo xtask test --list` shows its parts.");
            prepare(&build::PROGRAMS, &FOR_TESTS.concat())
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
