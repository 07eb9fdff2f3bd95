//! Images that the nodes of a site get from each other, so that a thin line to the registry carries
//! each once.
//!
//! A node that managers send to another one asks it for the image, at the port where nodes reach
//! each other. What that node's engine packs is loaded here without a name; the pull that follows
//! then finds all layers, and asks the registry for the manifest alone. So names, digests and who
//! may have an image are as with any pull, and if anything goes wrong here the registry gives what
//! is missing.
//!
//! A node gives what it has pulled for services itself, to nodes of its cluster that know the
//! digest.

mod archive;

use std::{
    io::{self, BufWriter, Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures_util::StreamExt as _;
use model::node::session::ImageSource;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{UnixListener, UnixStream},
    sync::mpsc,
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use crate::{engine::Engine, frame, mesh};

/// Nodes that get images from this one at a time. Managers send two; after a change of leaders it
/// may be more.
const MAX_TAKERS: usize = 4;
/// A node that has just got its first image may still be starting the process that takes
/// connections.
const START: Duration = Duration::from_secs(60);
/// A node looks what it has.
const ANSWER: Duration = Duration::from_secs(60);
/// Engines may write a whole image to their disk before they send the first byte.
const SILENCE: Duration = Duration::from_secs(300);
/// The process that carries traffic makes the directory for the socket at its first start.
const LISTEN_AGAIN: Duration = Duration::from_secs(1);
/// Bytes that are read at once, and how many of such pieces are read ahead.
const PIECE: usize = 64 << 10;
const PIECES: usize = 8;

/// The first word of a node that wants an image.
#[derive(Debug, Serialize, Deserialize)]
struct Ask {
    /// Its name, with a digest.
    image: String,
}

/// What the other one says to it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Answer {
    /// It has the image, and sends it when it hears [`Begin`].
    Offer(Offer),
    Refusal(String),
}

#[derive(Debug, Serialize, Deserialize)]
struct Begin {}

/// An image that a node has.
#[derive(Debug, Serialize, Deserialize)]
pub struct Offer {
    /// By the engine's id.
    pub id: String,
    /// Whether the engine has its layers as the registry has them. Engines whose store wants them
    /// so have no use for others.
    pub as_published: bool,
}

/// Gives images to other nodes for as long as it is polled. `directory`: the agent's.
pub async fn serve(engine: Engine, directory: PathBuf) {
    let listener = loop {
        match mesh::listen_for_images(&directory) {
            Ok(listener) => break listener,
            Err(error) => tracing::debug!(%error, "images cannot be given to other nodes yet"),
        }
        sleep(LISTEN_AGAIN).await;
    };
    accept(&engine, &listener).await;
}

async fn accept(engine: &Engine, listener: &UnixListener) {
    let mut takers = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if takers.len() < MAX_TAKERS => match accepted {
                Ok((taker, _)) => {
                    let engine = engine.clone();
                    takers.spawn(async move {
                        if let Err(error) = give(&engine, taker).await {
                            tracing::info!(error = %format!("{error:#}"), "an image was not given to another node");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a node that wants an image");
                    sleep(LISTEN_AGAIN).await;
                }
            },
            Some(_) = takers.join_next() => {}
        }
    }
}

async fn give(engine: &Engine, mut taker: UnixStream) -> Result<()> {
    let asked = timeout(ANSWER, frame::read(&mut taker)).await.context("it asks for nothing")??;
    let Some(Ask { image }) = asked else { return Ok(()) };
    let (answer, id) = match engine.offer(&image).await {
        Ok(offer) => (Answer::Offer(Offer { id: offer.id.clone(), ..offer }), offer.id),
        Err(why) => {
            frame::write(&mut taker, &Answer::Refusal(why.clone())).await?;
            bail!("{image}: {why}");
        }
    };
    frame::write(&mut taker, &answer).await?;
    let begins = timeout(ANSWER, frame::read(&mut taker)).await.context("it does not begin")??;
    let Some(Begin {}) = begins else { return Ok(()) };
    let mut pieces = std::pin::pin!(engine.packed(&id).await.map_err(anyhow::Error::msg)?);
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(anyhow::Error::msg)?;
        timeout(SILENCE, taker.write_all(&piece)).await.context("it takes nothing any more")??;
    }
    taker.shutdown().await?;
    tracing::info!(image, "an image was given to another node");
    Ok(())
}

/// Has the engine load an image that another node has, if it is of use here. `directory`: the
/// agent's.
///
/// # Errors
/// The other node cannot be reached or does not have it, or what it sent is not an image.
pub async fn take(engine: &Engine, directory: &Path, source: &ImageSource, image: &str) -> Result<()> {
    let began = Instant::now();
    let (mut giver, answer) = loop {
        match ask(directory, source, image).await {
            Ok(answered) => break answered,
            Err(error) if began.elapsed() > START => return Err(error),
            Err(_) => sleep(LISTEN_AGAIN).await,
        }
    };
    let offer = match answer {
        Answer::Offer(offer) => offer,
        Answer::Refusal(why) => bail!("it says: {why}"),
    };
    if !engine.has_use_for(&offer).await.map_err(anyhow::Error::msg)? {
        return Ok(());
    }
    frame::write(&mut giver, &Begin {}).await?;
    load(engine, giver).await?;
    tracing::info!(image, node = %source.node, "the layers came from another node");
    Ok(())
}

async fn ask(
    directory: &Path,
    source: &ImageSource,
    image: &str,
) -> Result<(impl AsyncRead + AsyncWrite + Unpin + use<>, Answer)> {
    let mut giver = mesh::dial_for_images(directory, source).await?;
    frame::write(&mut giver, &Ask { image: image.to_owned() }).await?;
    let answer = timeout(ANSWER, frame::read(&mut giver)).await.context("it does not answer")??;
    Ok((giver, answer.context("it closed the connection")?))
}

async fn load(engine: &Engine, giver: impl AsyncRead + Unpin) -> Result<()> {
    let (pieces, archive) = mpsc::channel(PIECES);
    let (copied, copy) = mpsc::channel(PIECES);
    let copying = spawn_blocking(move || {
        let from = Pieces { queue: archive, rest: Bytes::new() };
        let to = BufWriter::with_capacity(PIECE, Copy(copied.clone()));
        if let Err(error) = archive::copy_without_names(from, to) {
            // The engine does not take what ends with an error for whole.
            drop(copied.blocking_send(Err(io::Error::new(error.kind(), error.to_string()))));
            return Err(error);
        }
        Ok(())
    });
    let (loaded, ()) = tokio::join!(engine.load(ReceiverStream::new(copy)), read(giver, pieces));
    copying.await?.context("the archive that came")?;
    loaded.map(drop).map_err(anyhow::Error::msg)
}

/// Reads until the end, or until nobody wants more.
async fn read(mut giver: impl AsyncRead + Unpin, pieces: mpsc::Sender<io::Result<Bytes>>) {
    loop {
        let mut piece = Vec::with_capacity(PIECE);
        let read = timeout(SILENCE, giver.read_buf(&mut piece)).await;
        let next = match read.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(0) => return,
            Ok(_) => Ok(Bytes::from(piece)),
            Err(error) => Err(error),
        };
        let is_last = next.is_err();
        if pieces.send(next).await.is_err() || is_last {
            return;
        }
    }
}

/// What comes, for a reader that blocks.
struct Pieces {
    queue: mpsc::Receiver<io::Result<Bytes>>,
    rest: Bytes,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() {
            self.rest = self.queue.blocking_recv().transpose()?.unwrap_or_default();
        }
        let piece = self.rest.split_to(self.rest.len().min(buffer.len()));
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

/// What goes on to the engine, from a writer that blocks.
struct Copy(mpsc::Sender<io::Result<Bytes>>);

impl Write for Copy {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let sent = self.0.blocking_send(Ok(Bytes::copy_from_slice(piece)));
        sent.map(|()| piece.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
