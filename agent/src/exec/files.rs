//! Files that a client copies, as archives that the engine packs and unpacks.

use bytes::Bytes;
use futures_util::StreamExt as _;
use model::exec::{Frame, MAX_DATA};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{
    FRAMES,
    stream::{Cut, FromClient, ToClient},
};
use crate::engine::Engine;

/// Sends what lies at a path.
pub async fn read(
    engine: &Engine,
    container: &str,
    path: &str,
    from: FromClient<'_>,
    to: ToClient<'_>,
) -> Result<i64, Cut> {
    let _copying = engine.begin_copy(container, path).await.map_err(Cut::Over)?;
    let archive = engine.read_archive(container, path).await.map_err(Cut::Over)?;
    let mut archive = std::pin::pin!(archive);
    let sending = async {
        while let Some(piece) = archive.next().await {
            let mut piece: Bytes = piece.map_err(Cut::Over)?;
            while !piece.is_empty() {
                let bytes = piece.split_to(piece.len().min(MAX_DATA));
                to.send(Frame::Data { stderr: false, bytes }).await?;
            }
        }
        Ok(0)
    };
    tokio::select! {
        done = sending => done,
        () = from.gone() => Err(Cut::Gone),
    }
}

/// Unpacks what the client sends: in the path if that is a directory, else beside it.
pub async fn write(
    engine: &Engine,
    container: &str,
    path: &str,
    mut from: FromClient<'_>,
    to: ToClient<'_>,
) -> Result<i64, Cut> {
    let _copying = engine.begin_copy(container, path).await.map_err(Cut::Over)?;
    let directory = engine.is_directory(container, path).await;
    to.send(Frame::Found { directory }).await?;
    let beside = path.trim_end_matches('/').rsplit_once('/').map_or("", |(parent, _)| parent);
    let into = match (directory, beside) {
        (true, _) => path,
        (false, "") => "/",
        (false, beside) => beside,
    };
    let (pieces, archive) = mpsc::channel(FRAMES);
    let reading = async {
        loop {
            match from.next().await {
                // An engine that takes no more says why.
                Some(Frame::Data { bytes, .. }) => drop(pieces.send(Ok(bytes)).await),
                Some(Frame::End) => break,
                Some(_) => {}
                None => return,
            }
        }
        drop(pieces);
        from.gone().await;
    };
    tokio::select! {
        done = engine.write_archive(container, into, ReceiverStream::new(archive)) => {
            done.map(|()| 0).map_err(Cut::Over)
        }
        () = reading => Err(Cut::Gone),
    }
}
