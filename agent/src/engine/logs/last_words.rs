//! What a container says before it goes: its last lines, and what it answers when it is asked what it does.

use std::{
    future::{pending, ready},
    pin::pin,
    time::Duration,
};

use agent_core::engine::{AttemptId, EngineError, EngineErrorKind, OpOutcome};
use bollard::{errors::Error as DockerError, query_parameters::KillContainerOptionsBuilder};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, future::select};
use model::service::hook::LifecycleHook;
use model::service::probe::{Diagnosis, DiagnosisBy, program_of};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use tokio::time::timeout;

use crate::{
    attempts::{self, Line, What},
    engine::{
        Engine,
        error::{Doing, sorted},
        exec::MAX_OUTPUT,
        logs::stamped,
    },
};

/// For the last lines of a container; it is removed with or without them.
const WITHIN: Duration = Duration::from_secs(5);
/// A process that has answered a signal and then prints nothing for so long has said all.
const SILENCE: Duration = Duration::from_secs(1);
/// Bytes of one of the last lines, so that a long one leaves room for those before it.
const LONGEST: usize = 16 << 10;
/// Lines of a diagnosis, the last ones: with their times they fit into its file.
const MOST_REPORTED: usize = 20_000;

impl Engine {
    /// Keeps the last lines of a container that is about to be removed. What cannot be read or written is only said.
    pub(in crate::engine) async fn keep_last_words(&self, container: &str, attempt: AttemptId) {
        let read = timeout(WITHIN, self.last_lines(container)).await;
        match read {
            Ok(Ok(lines)) => self.keep(attempt, What::Output, lines).await,
            Ok(Err(error)) => {
                tracing::debug!(container, reason = error, "its last lines cannot be read");
            }
            Err(_) => tracing::debug!(container, "its last lines did not come in time"),
        }
    }

    /// Asks a container what it does, and keeps what a program prints.
    ///
    /// # Errors
    /// The engine's, and [`EngineErrorKind::Invalid`] for a program that fails or is late.
    pub(in crate::engine) async fn diagnose(
        &self,
        container: &str,
        diagnosis: &Diagnosis,
        attempt: AttemptId,
        runs_on: bool,
    ) -> Result<OpOutcome, EngineError> {
        match &diagnosis.by {
            DiagnosisBy::Signal(signal) => {
                let options = KillContainerOptionsBuilder::new().signal(signal).build();
                let client = self.client().await.map_err(using)?;
                let since = OffsetDateTime::now_utc();
                client.kill_container(container, Some(options)).await.map_err(using)?;
                // Its successor waits meanwhile. A declared time is kept: it may write to a file.
                let printed = async {
                    if diagnosis.within.is_zero()
                        && let Ok(log) = self.log(container, true, Some(1), None).await
                    {
                        let is_new = |(_, line): &(bool, Bytes)| stamped(line).0 >= Some(since);
                        fall_silent(log.filter(|line| ready(line.as_ref().is_ok_and(is_new)))).await;
                    } else {
                        pending().await
                    }
                };
                // A process that the signal ends has nothing more to print.
                let mut end = client.wait_container(container, None);
                let _ = timeout(diagnosis.within(), select(pin!(printed), end.next())).await;
            }
            DiagnosisBy::Exec(command) => {
                let program = LifecycleHook { command: command.clone(), ..LifecycleHook::default() };
                self.run_and_keep(container, &program, diagnosis.within(), attempt, runs_on).await?;
            }
        }
        Ok(OpOutcome::Done)
    }

    /// Runs lifecycle hooks, one after the other.
    pub(in crate::engine) async fn run_hooks(
        &self,
        container: &str,
        hooks: &[LifecycleHook],
        within: Duration,
        attempt: AttemptId,
    ) -> Result<OpOutcome, EngineError> {
        let began = tokio::time::Instant::now();
        for hook in hooks {
            let left = within.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
            self.run_and_keep(container, hook, left, attempt, false).await?;
        }
        Ok(OpOutcome::Done)
    }

    /// Runs a program, and keeps its output with the attempt's logs.
    async fn run_and_keep(
        &self,
        container: &str,
        program: &LifecycleHook,
        within: Duration,
        attempt: AttemptId,
        runs_on: bool,
    ) -> Result<(), EngineError> {
        let (command, mut printed) = (&program.command, Vec::new());
        let ran = timeout(within, self.run(container, program, runs_on, &mut printed)).await;
        let succeeded = matches!(ran, Ok(Ok(0)));
        let end = match ran {
            Ok(Ok(code)) => format!("ended with {code}"),
            Ok(Err(error)) => return Err(using(error)),
            Err(_) => format!("did not end within {within:?}"),
        };
        self.keep(attempt, What::Diagnosis, report(&command.join(" "), &end, &printed)).await;
        if succeeded {
            return Ok(());
        }
        Err(EngineError { kind: EngineErrorKind::Invalid, message: format!("{} {end}", program_of(command)) })
    }

    /// On a thread of its own: a disk that stalls must not hold up the heartbeats.
    async fn keep(&self, attempt: AttemptId, what: What, lines: Vec<Line>) {
        let Some(attempts) = self.0.attempts.clone() else { return };
        let kept = tokio::task::spawn_blocking(move || attempts.keep(attempt, what, &lines));
        if let Ok(Err(error)) = kept.await {
            tracing::warn!(task = %attempt.task, attempt = attempt.number, %error, "what is left of an attempt cannot be kept");
        }
    }

    async fn last_lines(&self, container: &str) -> Result<Vec<Line>, String> {
        let last = self.log(container, false, Some(attempts::LINES), None).await?;
        Ok(last.try_collect::<Vec<_>>().await?.iter().flat_map(lines).collect())
    }
}

/// Returns when a line has come, and then none for [`SILENCE`]; never if none comes.
async fn fall_silent(lines: impl Stream) {
    let mut lines = pin!(lines);
    if lines.next().await.is_none() {
        pending().await
    }
    while let Ok(Some(_)) = timeout(SILENCE, lines.next()).await {}
}

fn using(error: DockerError) -> EngineError {
    sorted(Doing::Use, &error)
}

fn lines((stderr, bytes): &(bool, Bytes)) -> impl Iterator<Item = Line> {
    let texts = bytes.split(|byte| *byte == b'\n').filter(|text| !text.is_empty());
    let texts = texts.map(|text| text.strip_suffix(b"\r").unwrap_or(text));
    texts.map(|text| Line { stderr: *stderr, text: text[..text.len().min(LONGEST)].to_vec() })
}

/// A diagnosis as lines of standard error, each with the present time like a line of the engine's.
fn report(command: &str, end: &str, printed: &[u8]) -> Vec<Line> {
    let now = OffsetDateTime::now_utc().format(&Rfc3339).unwrap_or_default();
    let texts = printed.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    let texts: Vec<&[u8]> = texts.filter(|text| !text.is_empty()).collect();
    let first = texts.len().saturating_sub(MOST_REPORTED);
    let cut = if first > 0 || printed.len() >= MAX_OUTPUT { "; its first lines are left out" } else { "" };
    let head = format!("diagnosis: {command} {end}{cut}");
    let texts = std::iter::once(head.as_bytes()).chain(texts[first..].iter().copied());
    texts.map(|text| Line { stderr: true, text: [now.as_bytes(), b" ", text].concat() }).collect()
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn silence_ends_an_answer_that_has_begun_and_no_other() {
        let mut read = 0;
        let lines = stream::iter(0..3).then(|_| tokio::time::sleep(SILENCE / 2)).inspect(|()| read += 1);
        fall_silent(lines.chain(stream::pending())).await;
        assert_eq!(read, 3);
        assert!(timeout(SILENCE * 3 / 2, fall_silent(stream::pending::<()>())).await.is_err());
    }
}
