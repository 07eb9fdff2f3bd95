//! What a container's log names as the cause of its end, or of its silence, where the exit code says nothing.

use std::{env::consts::ARCH, time::Duration};

use agent_core::engine::Cause;
use bollard::{Docker, errors::Error as DockerError, query_parameters::LogsOptionsBuilder};
use futures_util::TryStreamExt;
use model::printable::on_one_line;
use time::{OffsetDateTime, macros::format_description};

use crate::engine::logs::{before_now, stamped};

/// Lines that are looked at, the last ones.
const LINES: u32 = 2_000;
/// What was printed earlier has been survived.
const RECENT: Duration = Duration::from_secs(600);
/// Bytes kept of an error.
const MAX_ERROR: usize = 160;
/// Such as `java.lang.OutOfMemoryError: Java heap space`.
const JAVA: &str = "java.lang.OutOfMemoryError";
/// `standalone.sh` of WildFly and JBoss says `*** JBossAS process (77) received KILL signal ***`, and ends with 0.
const JBOSS: (&str, &str, &str) = ("*** JBossAS process (", ") received ", " signal ***");
/// The script says the same of each signal that it hands on. A JVM goes on after this one.
const THREAD_DUMP: &str = "QUIT";
/// What the container runtime prints when the kernel cannot run the first program.
const NO_PROGRAM: (&str, &str) = ("exec ", ": exec format error");

/// Reads the end of a container's log; `None` also when it cannot be read.
pub(in crate::engine) async fn in_log(client: &Docker, container: &str) -> Option<Cause> {
    match read(client, container).await {
        Ok(cause) => cause,
        Err(error) => {
            tracing::debug!(container, %error, "its log cannot be searched for a cause");
            None
        }
    }
}

async fn read(client: &Docker, container: &str) -> Result<Option<Cause>, DockerError> {
    let since = before_now(RECENT);
    let query = LogsOptionsBuilder::new()
        .stdout(true)
        .stderr(true)
        .timestamps(true)
        .since(i32::try_from(since.unix_timestamp()).unwrap_or_default())
        .tail(&LINES.to_string())
        .build();
    let mut pieces = client.logs(container, Some(query));
    let mut found = Found::default();
    while let Some(piece) = pieces.try_next().await? {
        let bytes = piece.into_bytes();
        bytes.split(|byte| *byte == b'\n').for_each(|line| found.look_at(line));
    }
    Ok(found.cause())
}

/// What was found so far.
#[derive(Debug, Default)]
struct Found(Cause);

impl Found {
    /// Takes a line that begins with the engine's time. The first error and the last signal count.
    fn look_at(&mut self, line: &[u8]) {
        let (at, text) = stamped(line);
        let text = String::from_utf8_lossy(text);
        if self.0.error.is_none()
            && let Some(place) = text.find(JAVA)
        {
            // Every user reads the cause. What a logger puts behind the JVM's words, such as the
            // other fields of a line of JSON, is for those who may read the log.
            let is_jvms = |letter: &char| letter.is_ascii_alphanumeric() || " .,:/()-".contains(*letter);
            let error: String = text[place..].chars().take_while(is_jvms).take(MAX_ERROR).collect();
            self.0.error = Some(error.trim_end().to_owned() + &at.and_then(clock).unwrap_or_default());
        }
        if self.0.error.is_none() && text.starts_with(NO_PROGRAM.0) && text.trim_end().ends_with(NO_PROGRAM.1)
        {
            self.0.error = Some(format!(
                "exec format error: the image is not built for {ARCH}, or its script does not begin with #!"
            ));
        }
        let (before, between, after) = JBOSS;
        let rest = text.split_once(before).and_then(|(_, rest)| rest.split_once(between));
        if let Some((signal, _)) = rest.and_then(|(_, rest)| rest.split_once(after))
            && signal.len() <= 10
            && signal != THREAD_DUMP
        {
            self.0.signal = Some(on_one_line(signal));
        }
    }

    fn cause(self) -> Option<Cause> {
        Some(self.0).filter(|cause| *cause != Cause::default())
    }
}

fn clock(at: OffsetDateTime) -> Option<String> {
    at.to_offset(time::UtcOffset::UTC)
        .format(format_description!(" at [year]-[month]-[day] [hour]:[minute]:[second] UTC"))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause(lines: &[&str]) -> Option<(String, bool)> {
        let mut found = Found::default();
        lines.iter().for_each(|line| found.look_at(line.as_bytes()));
        found.cause().and_then(|cause| Some((cause.message()?.to_string(), cause.signal.is_some())))
    }

    #[test]
    fn a_full_heap_is_told_with_the_time_of_the_first_error() {
        let lines = [
            "2026-12-18T21:55:58.1Z 22:55:58,100 INFO [org.jboss.as] JAVA_OPTS: -XX:+ExitOnOutOfMemoryError",
            "2026-12-18T21:56:00.123456789Z ERROR [io.undertow] UT005023: Exception: java.lang.OutOfMemoryError: Java heap space\r",
            "2026-12-18T21:56:09Z Caused by: java.lang.OutOfMemoryError: GC overhead limit exceeded",
        ];
        let expected = "java.lang.OutOfMemoryError: Java heap space at 2026-12-18 21:56:00 UTC".to_owned();
        assert_eq!(cause(&lines), Some((expected, false)));
        assert_eq!(cause(&lines[..1]), None);
        assert_eq!(cause(&[]), None);
    }

    #[test]
    fn the_rest_of_a_line_is_no_part_of_the_cause() {
        let error = "java.lang.OutOfMemoryError: unable to create native thread: process/resource limits";
        for line in [format!(r#"{{"error":"{error}","user":"ann"}}"#), format!("{error} [user=ann]")] {
            assert_eq!(cause(&[&line]), Some((error.to_owned(), false)));
        }
    }

    #[test]
    fn a_signal_that_a_start_script_hides_is_found() {
        let killed = "2026-12-18T21:56:00Z *** JBossAS process (77) received KILL signal ***";
        assert_eq!(cause(&[killed]), Some(("its process was ended by SIGKILL".to_owned(), true)));
        let both = ["2026-12-18T21:56:00Z java.lang.OutOfMemoryError: Metaspace", killed];
        let expected = "java.lang.OutOfMemoryError: Metaspace at 2026-12-18 21:56:00 UTC".to_owned();
        assert_eq!(cause(&both), Some((expected, true)));
    }

    #[test]
    fn a_thread_dump_is_no_end_and_hides_no_error() {
        let dump = "2026-12-18T21:55:00Z *** JBossAS process (77) received QUIT signal ***";
        assert_eq!(cause(&[dump]), None);
        let (message, killed) = cause(&[dump, "java.lang.OutOfMemoryError: Metaspace"]).expect("found");
        assert!(message.contains("Metaspace") && !killed, "{message}");
    }

    #[test]
    fn an_image_of_another_architecture_is_named_as_the_cause() {
        let (message, _) = cause(&["2026-12-18T21:56:00Z exec /app: exec format error\r"]).expect("found");
        assert!(message.contains(&format!("not built for {ARCH}")), "{message}");
    }

    #[test]
    fn what_a_stranger_prints_is_bounded_and_obeys_no_terminal() {
        let long = format!("java.lang.OutOfMemoryError: \u{1b}[31m{}", "ä".repeat(1_000));
        let (message, _) = cause(&[&long]).expect("found");
        assert!(message.len() <= MAX_ERROR && !message.contains('\u{1b}'), "{message}");
    }
}
