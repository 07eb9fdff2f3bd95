//! Reads uploaded Compose files in a child process with limits on memory and time. Variables, anchors and includes
//! multiply, so a few lines can ask for more memory than the manager's machine has.

use std::{
    io::{Read as _, Write as _},
    process::Stdio,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use compose::{Remark, Upload, Verdict};
use declaration::operations::DeployStack;
use model::{
    message,
    request::{ApiError, ErrorCode},
    stack::StackSpec,
    validate::Problem,
};
use proto::codec;
use rustix::process::{Resource, Rlimit, setrlimit};
use spec_flags::InputError;
use tokio::{io::AsyncWriteExt as _, process::Command, sync::Semaphore, time::timeout};

/// The hidden command of the child process.
pub const COMMAND: &str = "read-compose";
const MAX_MEMORY: u64 = 512 << 20;
const MAX_TIME: Duration = Duration::from_secs(20);
/// No log entry holds more.
const MAX_RESULT: usize = 16 << 20;
static READERS: Semaphore = Semaphore::const_new(2);

/// The stack that the files describe, and the remarks about their keys.
type Outcome = Result<(StackSpec, Vec<String>), Vec<Problem>>;

/// Reads the files of a stack.
///
/// # Errors
/// Each mistake in the files, or that they exceed the limits.
pub async fn read(name: &str, files: &DeployStack) -> Result<(StackSpec, Vec<String>), ApiError> {
    let _turn = READERS.acquire().await;
    let failed = |error: std::io::Error| ApiError::internal(format!("cannot read Compose files: {error}"));
    // The program on disk may be another version by now.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg(COMMAND)
        .env_clear()
        .kill_on_drop(true)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = command.spawn().map_err(failed)?;
    let ended = async {
        child.stdin.take().expect("it is piped").write_all(&codec::encode(&(name, files))).await?;
        child.wait_with_output().await
    };
    let output =
        timeout(MAX_TIME, ended).await.ok().transpose().map_err(failed)?.filter(|it| it.status.success());
    let output = output.ok_or_else(|| ApiError::new(ErrorCode::Invalid, message!(ComposeTooLarge)))?;
    let outcome: Outcome =
        codec::decode(&output.stdout).map_err(|error| ApiError::internal(error.to_string()))?;
    Ok(outcome?)
}

/// The child process: reads the request from standard input, and writes its [`Outcome`].
///
/// # Errors
/// The pipes fail, or the outcome is too large.
pub fn run() -> anyhow::Result<()> {
    setrlimit(Resource::Data, Rlimit { current: Some(MAX_MEMORY), maximum: Some(MAX_MEMORY) })?;
    let mut input = Vec::new();
    std::io::stdin().read_to_end(&mut input)?;
    let (name, files): (String, DeployStack) = codec::decode(&input)?;
    let outcome: Outcome = convert(&name, files).map_err(|InputError { message, problems, .. }| {
        if problems.is_empty() { vec![Problem::invalid("compose", message)] } else { problems }
    });
    let output = codec::encode(&outcome);
    anyhow::ensure!(output.len() <= MAX_RESULT, "the result is too large");
    let mut stdout = std::io::stdout();
    Ok(stdout.write_all(&output).and_then(|()| stdout.flush())?)
}

fn convert(name: &str, input: DeployStack) -> Result<(StackSpec, Vec<String>), InputError> {
    let DeployStack { compose, files, binary_files, variables, profiles, directory, prune } = input;
    let mut all = Vec::new();
    for (path, encoded) in binary_files {
        let contents = STANDARD
            .decode(encoded)
            .map_err(|_| vec![Problem::invalid(format!("binary_files.{path}"), "it is not Base64")])?;
        all.push((path, contents));
    }
    all.extend(
        files
            .into_iter()
            .chain([("compose.yaml".to_owned(), compose)])
            .map(|(path, text)| (path, text.into_bytes())),
    );
    let stack = Upload::new(directory.as_deref(), all, variables).stack(name, profiles)?;
    stack.check_prune(prune)?;
    let remark = |Remark { path, verdict }: &Remark| match verdict {
        Verdict::Honoured | Verdict::NeedsGrant(_) | Verdict::Refused(_) => None,
        Verdict::Mapped(how) => Some(format!("{path}: {how}")),
        Verdict::Ignored(instead) => Some(format!("{path} has no effect: {instead}")),
    };
    Ok((stack.spec(), stack.remarks.iter().filter_map(remark).collect()))
}
