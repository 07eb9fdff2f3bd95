//! `image push`: an archive of images to nodes, through the managers. A node keeps what came, so
//! that whatever breaks the way costs no more than the pieces under way.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::Path,
    process::Command,
    time::Duration,
};

use bytes::Bytes;
use model::{
    exec::{Exec, Frame, MAX_DATA, Upload, Work},
    node::NodeState,
    request::{Request, Response},
    status::ReasonCode,
};
use ring::digest::{Context, SHA256};
use serde::Serialize;
use tokio::{sync::mpsc, task::spawn_blocking, time::sleep};

use super::Session;
use crate::{
    args::ImageCommand,
    client::{Client, ExecOutput, unexpected},
    exit::{Code, Failure},
    output::{
        self,
        progress::{Line, Progress},
        rows::size,
    },
};

/// Attempts in a row that bring a node nothing. It may take a node 10 s to notice that the one
/// before has ended.
const TRIES: u32 = 10;
/// Before the next one; a manager that takes over needs about a second.
const PAUSE: Duration = Duration::from_secs(2);
const READ_AHEAD: usize = 4;

/// What a node has now.
#[derive(Serialize)]
struct Loaded {
    node: String,
    images: Vec<String>,
}

/// How an attempt ended, if not well.
enum Cut {
    /// The way broke: the next attempt goes on there.
    Broke(String),
    /// Nothing began.
    Refused(Failure),
    Over(Failure),
}

impl From<Failure> for Cut {
    fn from(failure: Failure) -> Self {
        Self::Over(failure)
    }
}

/// Runs it.
///
/// # Errors
/// There is no such image, or a node did not take it.
pub async fn run(session: &Session, command: ImageCommand) -> Result<Code, Failure> {
    let ImageCommand::Push(push) = command;
    let client = session.client()?;
    let nodes = if push.node.is_empty() { ready(&client).await? } else { push.node.clone() };
    let (archive, upload) = spawn_blocking(move || open(&push.image))
        .await
        .map_err(|error| Failure::error(format!("reading the archive ended: {error}")))??;
    let mut shown = Shown { progress: Progress::new(session.global.json), lines: Vec::new() };
    let (mut loaded, mut failed) = (Vec::new(), Vec::new());
    for node in nodes {
        let exec = Exec {
            work: Work::Load(upload.clone()),
            limit: session.global.timeout,
            despite_freeze: push.despite_freeze.clone(),
        };
        match bring(&client, &node, exec, &archive, &mut shown).await {
            Ok(images) => loaded.push(Loaded { node, images }),
            // The others are worth an attempt all the same.
            Err(failure) => failed.push((node, failure)),
        }
    }
    shown.progress.finish();
    session.print(&loaded, || {
        let lines = loaded.iter().map(|Loaded { node, images }| format!("{node}: {}", images.join(", ")));
        lines.collect::<Vec<_>>().join("\n")
    });
    let mut failures = failed.into_iter().map(|(node, failure)| {
        let message = format!("{node}: {}", failure.message);
        Failure { message, ..failure }
    });
    let Some(first) = failures.next() else { return Ok(Code::DONE) };
    failures.for_each(|failure| output::warn(failure.message));
    Err(first)
}

/// The nodes that are there; the others are named.
async fn ready(client: &Client) -> Result<Vec<String>, Failure> {
    let Response::Nodes(nodes) = client.call(Request::ListNodes).await?.response else {
        return Err(unexpected());
    };
    let (ready, away): (Vec<_>, Vec<_>) =
        nodes.into_iter().map(|view| view.node).partition(|node| node.state == NodeState::Ready);
    for node in away {
        output::warn(format!("{} is not there: push again when it is back", node.facts.hostname));
    }
    let mut names: Vec<String> = ready.into_iter().map(|node| node.facts.hostname).collect();
    names.sort();
    Ok(names)
}

/// The archive that is meant, and what nodes know it by.
fn open(image: &str) -> Result<(File, Upload), Failure> {
    let path = Path::new(image);
    let mut archive = if image == "-" {
        let mut archive = temporary()?;
        io::copy(&mut io::stdin().lock(), &mut archive)
            .map_err(|error| Failure::error(format!("standard input: {error}")))?;
        archive
    } else if path.exists() {
        File::open(path).map_err(|error| Failure::file("reading", path, &error))?
    } else {
        save(image)?
    };
    let read = |error: io::Error| Failure::error(format!("the archive cannot be read: {error}"));
    archive.seek(SeekFrom::Start(0)).map_err(read)?;
    let (mut context, mut size) = (Context::new(&SHA256), 0);
    let mut piece = vec![0; MAX_DATA];
    while let read @ 1.. = archive.read(&mut piece).map_err(read)? {
        context.update(&piece[..read]);
        size += read as u64;
    }
    let digest = context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    Ok((archive, Upload { digest, size }))
}

fn temporary() -> Result<File, Failure> {
    tempfile::tempfile().map_err(|error| Failure::error(format!("a temporary file: {error}")))
}

/// An image of the engine that the docker command speaks with here.
fn save(image: &str) -> Result<File, Failure> {
    let archive = temporary()?;
    let out = archive.try_clone().map_err(|error| Failure::error(format!("a temporary file: {error}")))?;
    let said = Command::new("docker").args(["image", "save", "--", image]).stdout(out).output();
    let why = match said {
        Ok(said) if said.status.success() => return Ok(archive),
        Ok(said) => String::from_utf8_lossy(&said.stderr).trim().to_owned(),
        Err(error) => format!("docker cannot be run: {error}"),
    };
    Err(Failure::invalid(format!("{image} is no file here, and no image: {why}")))
}

/// Has a node load an archive, however often the way there breaks.
async fn bring(
    client: &Client,
    node: &str,
    exec: Exec,
    archive: &File,
    shown: &mut Shown,
) -> Result<Vec<String>, Failure> {
    let (mut tries, mut had) = (0, 0);
    loop {
        let mut has = had;
        let outcome = attempt(client, node, &exec, archive, &mut has, shown).await;
        match outcome {
            Ok(images) => return Ok(images),
            Err(Cut::Refused(failure) | Cut::Over(failure)) if tries == 0 => return Err(failure),
            Err(Cut::Over(failure)) => return Err(failure),
            // The manager or the node that comes back is not quite there yet.
            Err(Cut::Refused(Failure { message: why, .. }) | Cut::Broke(why)) => {
                tries = if has > had { 1 } else { tries + 1 };
                had = has;
                if tries >= TRIES {
                    let message = format!("the connection broke: {why}; the same command goes on from there");
                    return Err(Failure::error(message));
                }
                shown.show(node, format!("the connection broke, trying again: {why}"), false);
                sleep(PAUSE).await;
            }
        }
    }
}

/// `has`: how much the node had at the beginning.
async fn attempt(
    client: &Client,
    node: &str,
    exec: &Exec,
    archive: &File,
    has: &mut u64,
    shown: &mut Shown,
) -> Result<Vec<String>, Cut> {
    let Work::Load(Upload { size: whole, .. }) = exec.work else { return Err(unexpected().into()) };
    let request = Request::Exec { of: node.to_owned(), exec: Box::new(exec.clone()) };
    let stream = client.exec(request).await.map_err(Cut::Refused)?;
    let (mut output, input) = (stream.output, stream.input);
    *has = loop {
        match output.next().await.map_err(Cut::Broke)? {
            Frame::Has(bytes) => break bytes,
            Frame::Failed(why) => return Err(Cut::Refused(Failure::error(why))),
            Frame::Interrupted(why) => return Err(Cut::Refused(Failure::error(why.to_string()))),
            _ => {}
        }
    };
    let mut pieces = read(archive, *has)?;
    let sending = async {
        let mut sent = *has;
        while let Some(piece) = pieces.recv().await {
            let bytes =
                piece.map_err(|error| Failure::error(format!("the archive cannot be read: {error}")))?;
            sent += bytes.len() as u64;
            input.send(Frame::Data { stderr: false, bytes }).await;
            // In steps: a log gets a line for each.
            shown.show(node, format!("{} % of {}", sent * 10 / whole * 10, size(whole)), false);
        }
        input.send(Frame::End).await;
        shown.show(node, "loads it".to_owned(), false);
        std::future::pending::<Result<Vec<String>, Cut>>().await
    };
    let loaded = tokio::select! {
        loaded = names(&mut output) => loaded?,
        failed = sending => failed?,
    };
    shown.show(node, loaded.join(", "), true);
    Ok(loaded)
}

async fn names(output: &mut ExecOutput) -> Result<Vec<String>, Cut> {
    let mut said = Vec::new();
    loop {
        match output.next().await.map_err(Cut::Broke)? {
            Frame::Data { bytes, .. } => said.extend_from_slice(&bytes),
            Frame::Exited(_) => {
                return Ok(String::from_utf8_lossy(&said).lines().map(str::to_owned).collect());
            }
            Frame::Interrupted(why)
                if why.has(ReasonCode::ExecNodeLost) || why.has(ReasonCode::ExecAgentStops) =>
            {
                return Err(Cut::Broke(why.to_string()));
            }
            Frame::Interrupted(why) => return Err(Failure::error(why.to_string()).into()),
            Frame::Failed(why) => return Err(Failure::error(why).into()),
            _ => {}
        }
    }
}

/// The archive from a place on.
fn read(archive: &File, from: u64) -> Result<mpsc::Receiver<io::Result<Bytes>>, Failure> {
    let failed = |error: io::Error| Failure::error(format!("the archive cannot be read: {error}"));
    let mut archive = archive.try_clone().map_err(failed)?;
    archive.seek(SeekFrom::Start(from)).map_err(failed)?;
    let (pieces, queue) = mpsc::channel(READ_AHEAD);
    spawn_blocking(move || {
        loop {
            let mut piece = vec![0; MAX_DATA];
            let next = match archive.read(&mut piece) {
                Ok(0) => return,
                Ok(read) => {
                    piece.truncate(read);
                    Ok(piece.into())
                }
                Err(error) => Err(error),
            };
            if pieces.blocking_send(next).is_err() {
                return;
            }
        }
    });
    Ok(queue)
}

/// How far all nodes are.
struct Shown {
    progress: Progress,
    lines: Vec<Line>,
}

impl Shown {
    fn show(&mut self, node: &str, text: String, done: bool) {
        let line = Line { label: node.to_owned(), text, done };
        match self.lines.iter_mut().find(|line| line.label == node) {
            Some(known) => *known = line,
            None => self.lines.push(line),
        }
        self.progress.show(&self.lines);
    }
}
