//! A small web application of our own that behaves, and misbehaves, like ISPyB on JBoss.
//!
//! The orchestrator is for programs that start slowly, answer 200 while broken, keep their sessions in memory, hang
//! with an open port and ignore SIGTERM. This one does all of that on request, so that a test can ask for a failure
//! by URL instead of waiting for one. It is a static binary without a runtime: an image of it is one file.
//!
//! Read in this order: [`config`] (what the environment asks for), [`app`] (the state), [`site`] (what each URL
//! answers), [`server`] (sockets and threads), [`signals`] (life as PID 1), [`check`] and [`resolve`] (the health check's client),
//! then [`engine`], which runs this program as containers where there is no Docker.

mod app;
mod check;
mod config;
mod engine;
mod request;
mod resolve;
mod server;
mod signals;
mod site;
mod tools;

use std::fs::File;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use app::App;
use config::Config;

const USAGE: &str = "usage: mimic [serve]
       mimic check [PATH]      exit 0 when PATH answers 200 (default: the schema status, which must not be broken)
       mimic get HOST:PORT PATH  print the answer's body, exit 0 when it is 200
       mimic udp HOST:PORT SIZE  send a datagram, and print the host name of the mimic that echoes it
       mimic append FILE LINE  add a line to the file
       mimic show PATH         print a file, or the names in a directory
       mimic unix SOCKET PATH  print the answer to an HTTP request at a Unix socket
       mimic spin              use one core until it is killed
       mimic resolve NAME      print the name's addresses, one a line
       mimic connect HOST:PORT exit 0 when a connection is accepted, as wait-for-port scripts do
       mimic late MS           serve, but open the port only after so long
       mimic write FILE        write the file and fail, as a release that dies in its own upgrade
       mimic work MS CODE [WORD…]  print the words, work for so long, complain if the code is not 0, end with it
       mimic lines COUNT       print so many numbered lines of 100 bytes
       mimic alone FILE        serve with a lock on the file, and add a line to it: for how many ms another one had the lock
       mimic images            print the images that there are of it, with what they set, as JSON
       mimic engine --socket PATH --dir DIR [--name NAME]
                               a preview of a container engine: speaks Docker's API there and runs these images only

serve reads: MIMIC_ADDRESS (all), MIMIC_PORT (8080), MIMIC_VERSION (1), MIMIC_START_MS (0), MIMIC_FAIL_INIT (exit code),
             MIMIC_BROKEN (1), MIMIC_BREAK_AFTER_MS, MIMIC_FAIL_EVERY (requests), MIMIC_DATABASE (HOST:PORT), MIMIC_IGNORE_TERM (1), MIMIC_DRAIN_MS (2000),
             MIMIC_UDP (a port that echoes)";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    match words.as_slice() {
        // A container: the engine's own commands are not for it.
        [engine::TIED, "engine", ..] => usage(),
        [engine::TIED, words @ ..] => {
            std::thread::spawn(end_with_stdin);
            run(words)
        }
        words => run(words),
    }
}

fn run(words: &[&str]) -> ExitCode {
    match words {
        [] | ["serve"] => serve(),
        ["check"] => check::healthy(check::STATUS_PATH),
        ["check", path] => check::healthy(path),
        ["get", address, path] => check::print(address, path),
        ["udp", address, size] => tools::print(tools::ask(address, size)),
        ["append", file, line] => tools::print(tools::append(file, line)),
        ["show", path] => tools::print(tools::show(path)),
        ["unix", socket, path] => tools::print(tools::get(socket, path)),
        ["spin"] => loop {
            std::hint::spin_loop();
        },
        ["resolve", name] => check::resolve(name),
        ["connect", address] => check::connect(address),
        ["late", time] => time.parse().map_or_else(
            |_| usage(),
            |time| {
                std::thread::sleep(std::time::Duration::from_millis(time));
                serve()
            },
        ),
        ["write", file] => {
            drop(std::fs::write(file, "changed"));
            ExitCode::FAILURE
        }
        ["work", time, code, said @ ..] => work(time, code, said),
        ["lines", count] => count.parse::<u32>().map_or_else(
            |_| usage(),
            |count| {
                (0..count).for_each(|number| println!("{number:099}"));
                ExitCode::SUCCESS
            },
        ),
        ["alone", file] => match lock(file) {
            Ok(_held) => serve(),
            Err(error) => {
                eprintln!("mimic: {file}: {error}");
                ExitCode::FAILURE
            }
        },
        ["images"] => {
            println!("{}", engine::images());
            ExitCode::SUCCESS
        }
        ["engine", options @ ..] => match engine::run(options) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("mimic engine: {error}");
                ExitCode::FAILURE
            }
        },
        ["help" | "--help" | "-h"] => {
            println!("{USAGE}");
            ExitCode::SUCCESS
        }
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    eprintln!("{USAGE}");
    ExitCode::from(2)
}

/// Whoever holds the other end of the pipe has closed it, or is no more.
fn end_with_stdin() {
    drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    std::process::exit(137);
}

/// What a job does.
fn work(time: &str, code: &str, said: &[&str]) -> ExitCode {
    let (Ok(time), Ok(code)) = (time.parse(), code.parse::<u8>()) else { return usage() };
    println!("{}", said.join(" "));
    std::thread::sleep(std::time::Duration::from_millis(time));
    if code != 0 {
        eprintln!("mimic: the work failed with {code}");
    }
    ExitCode::from(code)
}

/// Waits until nobody else has the file, and notes in it for how many milliseconds; 0: not at all.
fn lock(path: &str) -> std::io::Result<File> {
    let (mut file, began) = (File::options().append(true).open(path)?, Instant::now());
    let waited = match file.try_lock() {
        Ok(()) => 0,
        Err(_) => file.lock().map(|()| began.elapsed().as_millis() + 1)?,
    };
    file.write_all(format!("{waited}\n").as_bytes())?;
    Ok(file)
}

fn serve() -> ExitCode {
    let config = match Config::from_env() {
        Ok(config) => config,
        Err(problem) => {
            eprintln!("mimic: {problem}");
            return ExitCode::from(2);
        }
    };
    let app = Arc::new(App::new(config));
    app.log(&format!(
        "mimic {} on {} starting, pid {}, port {}",
        app.config.version,
        app.hostname,
        std::process::id(),
        app.config.port
    ));
    if let Err(error) = signals::watch(Arc::clone(&app)) {
        eprintln!("mimic: cannot watch signals: {error}");
        return ExitCode::FAILURE;
    }
    if let Some(Err(error)) = app.config.udp.map(|port| tools::echo(port, app.hostname.clone())) {
        eprintln!("mimic: cannot listen for UDP: {error}");
        return ExitCode::FAILURE;
    }
    match server::run(&app) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("mimic: cannot listen on {}:{}: {error}", app.config.address, app.config.port);
            ExitCode::FAILURE
        }
    }
}
