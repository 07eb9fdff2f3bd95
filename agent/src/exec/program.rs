//! A program that a client talks to.

use std::io;

use model::{
    exec::{Frame, Program},
    message,
};
use tokio::io::AsyncWriteExt as _;

use super::stream::{Cut, FromClient, ToClient};
use crate::engine::{Attached, Engine};

/// Carries a program's input and output to its end; its exit code.
pub async fn talk(
    engine: &Engine,
    program: &Program,
    attached: &mut Attached,
    mut from: FromClient<'_>,
    to: ToClient<'_>,
) -> Result<i64, Cut> {
    let Attached { id, output, input, awaits_input } = attached;
    let id = &*id;
    let writes = async {
        let is_incomplete = loop {
            match output.next().await {
                Ok(Some((stderr, bytes))) => to.send(Frame::Data { stderr, bytes }).await?,
                Ok(None) => break false,
                // The socket is also reset when a program ends without having read its input.
                Err(error) => break error.kind() == io::ErrorKind::UnexpectedEof,
            }
        };
        let code = engine.exit_code(id).await;
        let code = code.map_err(|why| Cut::Over(format!("nobody knows how it ended: {why}")))?;
        if is_incomplete {
            return Err(Cut::Interrupted(message!(ExecOutputIncomplete { code })));
        }
        Ok(code)
    };
    let reads = async {
        if let Some(size) = program.terminal {
            engine.resize(id, size).await;
        }
        while let Some(frame) = from.next().await {
            // A program need not read what it is sent: then that is lost, as in a pipe.
            match frame {
                Frame::Data { bytes, .. } => drop(input.write_all(&bytes).await),
                Frame::End => {
                    *awaits_input = false;
                    let _ = input.shutdown().await;
                }
                Frame::Resize(size) => engine.resize(id, size).await,
                Frame::Ready
                | Frame::Found { .. }
                | Frame::Has(_)
                | Frame::Exited(_)
                | Frame::Failed(_)
                | Frame::Interrupted(_) => {}
            }
        }
    };
    tokio::select! {
        code = writes => code,
        () = reads => Err(Cut::Gone),
    }
}
