//! The files of a volume on their way to another node, in several passes: the first copies
//! everything while services write, the last only the blocks that have changed since.
//!
//! The sender notes a hash of each block that it sends in an index. The receiver keeps that index
//! beside its copy and returns it when the next pass begins. So the receiver never reads its copy,
//! and in the last pass the sender reads only files whose inode has changed. rsync and restic read
//! or rewrite a changed file as a whole on both nodes, and a database has most of its data in such
//! a file.
//!
//! Read in this order: this file (volumes and streams), [`wire`], [`send`], [`receive`]. [`local`] uses
//! the same passes for a backup.

pub mod local;
mod receive;
mod send;
#[cfg(test)]
mod tests;
mod wire;

use std::{io, os::unix::net::UnixStream};

use anyhow::Context as _;
use bytes::BytesMut;
use model::{
    exec::{Frame, MAX_DATA},
    volume::copy_of,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::volume;
use crate::{
    engine::Engine,
    exec::stream::{Cut, FromClient, ToClient},
};

/// One pass on the node that has the volume. In the `last` one nobody may use it.
pub async fn send(
    engine: &Engine,
    name: &str,
    last: bool,
    peer: (FromClient<'_>, ToClient<'_>),
) -> Result<(), Cut> {
    let directory = engine.volume_directory(name).await?;
    let directory = directory.ok_or_else(|| format!("this node has no volume {name}"))?;
    // Nobody would stop it for the last pass, and the services would have stopped for nothing.
    if let Some(other) = engine.foreign_users_of_volume(name).await?.first() {
        return Err(
            format!("container {other} runs with volume {name} and is of no service: stop it first").into()
        );
    }
    let unused = volume::is_unused(engine, name).await;
    let is_unused = unused.is_ok();
    if last {
        unused?;
    }
    carry(peer, move |socket| send::pass(&directory, (last, is_unused), socket).map(drop)).await
}

/// One pass on the other node. After the `last` one the copy becomes the volume, and data that was
/// there under its name, which takes `replace`, is set aside.
pub async fn receive(
    engine: &Engine,
    name: &str,
    (replace, last): (bool, bool),
    peer: (FromClient<'_>, ToClient<'_>),
) -> Result<(), Cut> {
    let is_free = async || match replace {
        true => Ok(()),
        false => {
            volume::is_free(engine, name).await.map_err(|why| why.replace("this node", "the receiving node"))
        }
    };
    // Before the last pass it may be this move's own copy, of which an earlier leader has not
    // heard.
    if !last {
        is_free().await?;
    }
    let copy = copy_of(name);
    volume::is_unused(engine, &copy).await?;
    let directory = engine.make_volume(&copy).await?;
    let files = receive::files_of(&directory);
    let place = format!("the receiving node's {}", directory.display());
    carry(peer, move |socket| receive::pass(&directory, last, socket).context(place)).await?;
    if last {
        is_free().await?;
        volume::set_aside(engine, name).await?;
        volume::put_in_place(engine, &files, name).await?;
        engine.remove_volume(&copy).await?;
    }
    Ok(())
}

/// Runs `work` on a thread of its own, with a socket that leads to the other node. When this
/// future is dropped the socket closes, which ends the work.
async fn carry(
    (mut from, to): (FromClient<'_>, ToClient<'_>),
    work: impl FnOnce(&UnixStream) -> anyhow::Result<()> + Send + 'static,
) -> Result<(), Cut> {
    let (mut own, theirs) = sockets().map_err(|error| format!("no socket: {error}"))?;
    let working = tokio::task::spawn_blocking(move || work(&theirs));
    let (mut reader, mut writer) = own.split();
    let inbound = async {
        while let Some(frame) = from.next().await {
            if let Frame::Data { bytes, .. } = frame {
                // Work that reads no more has ended, and says why.
                let _ = writer.write_all(&bytes).await;
            }
        }
    };
    let outbound = async {
        loop {
            let mut bytes = BytesMut::with_capacity(MAX_DATA);
            match reader.read_buf(&mut bytes).await {
                Ok(1..) => to.send(Frame::Data { stderr: false, bytes: bytes.freeze() }).await?,
                _ => return Ok::<_, Cut>(()),
            }
        }
    };
    tokio::select! {
        sent = outbound => sent?,
        () = inbound => return Err(Cut::Gone),
    }
    let done = working.await.map_err(|error| error.to_string())?;
    Ok(done.map_err(|error| crate::exec::stream::with_unit_hint(format!("{error:#}")))?)
}

fn sockets() -> io::Result<(tokio::net::UnixStream, UnixStream)> {
    let (own, theirs) = UnixStream::pair()?;
    own.set_nonblocking(true)?;
    Ok((tokio::net::UnixStream::from_std(own)?, theirs))
}
