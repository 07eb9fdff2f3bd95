//! `/v1/services/NAME/exec` and `/v1/tasks/NAME/exec`: a command in a task, over a WebSocket.
//!
//! As in Kubernetes, the first byte of each binary message is its channel.

use std::time::Duration;

use axum::{
    extract::ws::{Message, WebSocket, WebSocketUpgrade, rejection::WebSocketUpgradeRejection},
    response::IntoResponse as _,
};
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _, stream::BoxStream};
use model::{
    exec::{Exec, Frame, MAX_DATA, Program, TerminalSize, Work},
    message,
};
use serde_json::json;
use tokio::sync::mpsc;

use super::{Answered, Params, Path, invalid};
use crate::http::{Caller, Refusal};

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
/// The last message: `exit_code`, or `message` and `reason`, as JSON.
const STATUS: u8 = 3;
/// `columns` and `rows` as JSON.
const RESIZE: u8 = 4;
/// Followed by [`STDIN`]: the end of the input.
const CLOSE: u8 = 255;

const MAX_MESSAGE: usize = 1 << 20;
/// How long a client may take to read the status and to close its side.
const LAST_MESSAGES: Duration = Duration::from_mins(10);
const PING_EVERY: Duration = Duration::from_secs(10);
const FIRST_SIZE: TerminalSize = TerminalSize { columns: 80, rows: 24 };

/// `GET /v1/services/{name}/exec`, and the same for tasks.
pub async fn connect(
    caller: Caller,
    Path(name): Path<String>,
    Params(parameters): Params<Vec<(String, String)>>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Answered {
    let upgrade =
        upgrade.map_err(|error| invalid(format!("this path takes a WebSocket over HTTP/1.1: {error}")))?;
    let (input, output) = caller.exec(name, exec(parameters)?).await?;
    Ok(upgrade
        .max_message_size(MAX_MESSAGE)
        .on_upgrade(|socket| carry(socket, input, output))
        .into_response())
}

/// `command` and `env` may be repeated.
fn exec(parameters: Vec<(String, String)>) -> Result<Exec, Refusal> {
    let (mut program, mut despite_freeze) = (Program::default(), None);
    for (key, value) in parameters {
        let flag = || value.parse::<bool>().map_err(|_| invalid(format!("{key}: write true or false")));
        match &*key {
            "command" => program.command.push(value),
            "stdin" => program.stdin = flag()?,
            "tty" => program.terminal = flag()?.then_some(FIRST_SIZE),
            "user" => program.user = Some(value),
            "workdir" => program.workdir = Some(value),
            "despite-freeze" => despite_freeze = Some(value),
            "env" => {
                let (name, value) = value.split_once('=').ok_or_else(|| invalid("env: write NAME=VALUE"))?;
                program.env.insert(name.to_owned(), value.to_owned());
            }
            _ => return Err(invalid(format!("{key}: unknown parameter"))),
        }
    }
    program.stdin |= program.terminal.is_some();
    Ok(Exec { work: Work::Run(program), limit: None, despite_freeze })
}

/// Runs the command until it ends or the client goes away.
async fn carry(socket: WebSocket, input: mpsc::Sender<Frame>, mut output: BoxStream<'static, Frame>) {
    let (mut sink, mut messages) = socket.split();
    let reading = async {
        // What a command that has ended does not get is lost, as in a pipe.
        let _ = input.send(Frame::Ready).await;
        while let Some(Ok(message)) = messages.next().await {
            let frames = match message {
                Message::Binary(bytes) => frames(&bytes),
                Message::Text(_) => None,
                Message::Ping(_) | Message::Pong(_) | Message::Close(_) => continue,
            };
            let Some(frames) = frames else {
                return Some(json!(message!(ExecChannelUnknown)));
            };
            for frame in frames {
                let _ = input.send(frame).await;
            }
        }
        None
    };
    let writing = async {
        loop {
            // While the command does not take its input, only this shows that the client has gone.
            let Ok(frame) = tokio::time::timeout(PING_EVERY, output.next()).await else {
                sink.send(Message::Ping(Bytes::new())).await.ok()?;
                continue;
            };
            match frame {
                Some(Frame::Data { stderr, bytes }) => {
                    sink.send(on_channel(if stderr { STDERR } else { STDOUT }, &bytes)).await.ok()?;
                }
                Some(Frame::Exited(code)) => return Some(json!({ "exit_code": code })),
                Some(Frame::Failed(detail)) => return Some(json!(message!(ExecFailed { detail }))),
                Some(Frame::Interrupted(why)) => return Some(json!(why)),
                None => return Some(json!(message!(ExecLeaderLost))),
                Some(_) => {}
            }
        }
    };
    let status = tokio::select! {
        status = reading => status,
        status = writing => status,
    };
    drop((input, output));
    if let Some(status) = status {
        let closing = async {
            sink.send(on_channel(STATUS, status.to_string().as_bytes())).await.ok()?;
            sink.close().await.ok()
        };
        // Closing a socket with unread input would reset it, and lose output that is on its way.
        let discarding = async { while let Some(Ok(_)) = messages.next().await {} };
        let _ = tokio::time::timeout(LAST_MESSAGES, async { tokio::join!(closing, discarding) }).await;
    }
}

fn on_channel(channel: u8, bytes: &[u8]) -> Message {
    Message::Binary([&[channel], bytes].concat().into())
}

/// The frames for a client's message; `None` if it is not understood.
fn frames(message: &[u8]) -> Option<Vec<Frame>> {
    let data = |bytes| Frame::Data { stderr: false, bytes: Bytes::copy_from_slice(bytes) };
    match message {
        [STDIN, bytes @ ..] => Some(bytes.chunks(MAX_DATA).map(data).collect()),
        [RESIZE, size @ ..] => Some(vec![Frame::Resize(serde_json::from_slice(size).ok()?)]),
        [CLOSE, STDIN] => Some(vec![Frame::End]),
        _ => None,
    }
}
