//! A reader of the log that stops reading, as a journal does whose disk hangs.

use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use telemetry::{LogConfig, init};

/// Set for the child, which runs the one test below in a process of its own.
const CHILD: &str = "TELEMETRY_TEST_LOGS";
/// Far more than a pipe or a socket holds.
const LINES: usize = 20_000;

#[test]
fn a_daemon_goes_on_and_says_later_how_many_lines_it_dropped() {
    if std::env::var_os(CHILD).is_some() {
        return log_much();
    }
    let (reader, writer) = io::pipe().expect("a pipe");
    stall(reader, writer.into());
    let (reader, writer) = UnixStream::pair().expect("a socket, as the journal's");
    stall(reader, writer.into());
}

fn stall(log: impl Read, stderr: OwnedFd) {
    let mut child = Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", "--nocapture", "a_daemon_goes_on_and_says_later_how_many_lines_it_dropped"])
        .env(CHILD, "1")
        .env_remove("ORCH_LOG")
        .stdout(Stdio::piped())
        .stderr(stderr)
        .spawn()
        .expect("the child runs");
    let (said, (done, is_done)) = (child.stdout.take().expect("piped"), mpsc::channel());
    let mut said = BufReader::new(said).lines().map_while(Result::ok);
    thread::spawn(move || done.send(said.any(|line| line.contains("went on"))));
    let went_on = is_done.recv_timeout(Duration::from_secs(60));

    let mut lines = BufReader::new(log).lines().map_while(Result::ok).enumerate();
    let told = went_on.ok().and_then(|_| lines.find(|(_, line)| line.contains("were dropped")));
    child.kill().and_then(|()| child.wait()).expect("ended");
    let (written, told) = told.expect("the child waits for its log");
    let dropped: usize = told.rsplit_once("lines=").and_then(|(_, n)| n.parse().ok()).expect(&told);
    assert!(written > 0 && written + dropped >= LINES, "{written} lines, then {told}");
}

fn log_much() {
    init(&LogConfig::default()).expect("the first call");
    (0..LINES).for_each(|line| tracing::info!(line, "something happened"));
    println!("went on");
    for _ in 0..6_000 {
        thread::sleep(Duration::from_millis(10));
        tracing::info!("something else happened");
    }
}
