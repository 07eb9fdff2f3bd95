//! Sockets of the managers' Docker API for containers, where programs look for an engine's.
//!
//! ```text
//! DIR/NODE/docker/TASK.ATTEMPT/docker.sock    DIR/NODE as in `files`
//! ```
//!
//! The container gets the directory and not the socket, so that it finds the one of the agent's next run too. What is said there goes to
//! a manager as it is, on a stream of its own, with the word of this node whose container says it. Nothing is decided here.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use model::{id::TaskId, printable::printable};
use proto::v1::{DockerPull, DockerPush, agents_client::AgentsClient};
use rpc::tls::{ClientTls, channel};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Streaming;

use crate::{directory::ignore_missing, files::Files, renew::Addresses};

/// The socket's name in its directory.
pub const SOCKET: &str = "docker.sock";
/// Connections of one container at a time; more wait to be accepted.
const CONNECTIONS: usize = 32;
/// For one manager to take a connection.
const DIAL: Duration = Duration::from_secs(3);
/// Bytes that are read at a time.
const PIECE: usize = 16 << 10;
/// Pieces that wait for the network.
const PIECES: usize = 4;
/// After something that may pass.
const PAUSE: Duration = Duration::from_secs(1);

/// The sockets of this node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DockerApi(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    files: Files,
    tls: ClientTls,
    managers: Addresses,
    /// The manager that has this node's session, or took a connection since that one did not.
    last: Mutex<String>,
    /// By container, as its directory is called.
    open: Mutex<BTreeMap<String, AbortOnDropHandle<()>>>,
}

/// Whose container asks.
#[derive(Debug, Clone)]
pub struct Asker {
    /// The task.
    pub task: TaskId,
    /// The name of its service.
    pub service: String,
}

impl DockerApi {
    /// Beside the secrets of containers, towards these managers.
    pub fn new(files: Files, tls: ClientTls, managers: Addresses) -> Self {
        Self(Arc::new(Inner { files, tls, managers, last: Mutex::default(), open: Mutex::default() }))
    }

    /// Listens for a container; returns the directory that it is to get.
    ///
    /// # Errors
    /// There is no place for it; in words.
    pub fn offer(&self, container: &str, asker: Asker) -> Result<PathBuf, String> {
        let directory = self.0.files.docker()?.join(container);
        let listener = listen(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        let serving = tokio::spawn(serve(self.clone(), listener, asker));
        self.open().insert(container.to_owned(), AbortOnDropHandle::new(serving));
        Ok(directory)
    }

    /// Ends what a container had, with the connections that are open. Harmless when it had nothing.
    pub fn withdraw(&self, container: &str) {
        let was_open = self.open().remove(container).is_some();
        if let Some(directory) = self.0.files.docker().ok().filter(|_| was_open) {
            remove(&directory.join(container));
            // With the last of them.
            let _ = fs::remove_dir(directory);
        }
    }

    /// Whether any container has one.
    pub fn has_any(&self) -> bool {
        !self.open().is_empty()
    }

    /// Listens again for the containers of the agent's last run, and forgets those that are gone.
    /// `known`: all containers that carry our labels; awaited only if the last run had any.
    pub async fn resume(self, known: impl Future<Output = BTreeMap<String, Asker>>) -> Option<PathBuf> {
        let place = self.0.files.docker().ok()?;
        let kept = || fs::read_dir(&place).into_iter().flatten().flatten();
        let kept: Vec<String> = kept().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        if kept.is_empty() {
            return None;
        }
        let known = known.await;
        for container in kept.into_iter().filter(|container| !self.open().contains_key(container)) {
            let Some(asker) = known.get(&container) else {
                remove(&place.join(&container));
                continue;
            };
            if let Err(error) = self.offer(&container, asker.clone()) {
                tracing::error!(container, error, "its socket of the managers' Docker API is lost");
            }
        }
        Some(place)
    }

    /// Connections go to this manager first. One that is cut off from the majority takes them too,
    /// but changes nothing and tells what was; it has no sessions.
    pub fn prefer(&self, address: &str) {
        address.clone_into(&mut self.0.last.lock().unwrap_or_else(PoisonError::into_inner));
    }

    fn managers(&self) -> Vec<String> {
        let last = self.0.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let mut managers = self.0.managers.lock().unwrap_or_else(PoisonError::into_inner).clone();
        managers.sort_by_key(|address| *address != last);
        managers
    }

    /// A stream to the first manager that takes one, the preferred one first.
    async fn dial(&self, asker: &Asker) -> Result<(mpsc::Sender<DockerPush>, Streaming<DockerPull>), String> {
        let mut why = "this node knows no manager".to_owned();
        for address in self.managers() {
            let (sender, pieces) = mpsc::channel(PIECES);
            let (task, service) = (asker.task.0, asker.service.clone());
            // The queue is new.
            drop(sender.try_send(DockerPush { task, service, ..DockerPush::default() }));
            let mut client = AgentsClient::new(channel(&address, self.0.tls.clone()));
            match timeout(DIAL, client.carry_docker(ReceiverStream::new(pieces))).await {
                Ok(Ok(answers)) => {
                    self.prefer(&address);
                    return Ok((sender, answers.into_inner()));
                }
                Ok(Err(status)) => why = format!("{address}: {}", status.message()),
                Err(_elapsed) => why = format!("{address}: no answer within {} s", DIAL.as_secs()),
            }
        }
        Err(why)
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<String, AbortOnDropHandle<()>>> {
        self.0.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whoever is in the container may connect, and nobody else gets to the directory.
fn listen(directory: &Path) -> io::Result<UnixListener> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let socket = directory.join(SOCKET);
    ignore_missing(fs::remove_file(&socket))?;
    let listener = UnixListener::bind(&socket)?;
    fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    fs::set_permissions(&socket, Permissions::from_mode(0o666))?;
    Ok(listener)
}

fn remove(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory) {
        tracing::warn!(directory = %directory.display(), %error, "a container's socket stays");
    }
}

/// Carries a container's connections until it is dropped.
async fn serve(api: DockerApi, listener: UnixListener, asker: Asker) {
    let places = Arc::new(Semaphore::new(CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let Ok(place) = places.clone().acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        let (api, asker) = (api.clone(), asker.clone());
        connections.spawn(async move {
            carry(&api, stream, &asker).await;
            drop(place);
        });
    }
}

async fn carry(api: &DockerApi, mut stream: UnixStream, asker: &Asker) {
    let (to_manager, mut from_manager) = match api.dial(asker).await {
        Ok(dialled) => dialled,
        Err(why) => {
            tracing::debug!(service = asker.service, why, "no manager takes a container's connection");
            drop(stream.write_all(refusal(&why).as_bytes()).await);
            return;
        }
    };
    let (mut reader, mut writer) = stream.split();
    let asking = async {
        loop {
            let mut data = Vec::with_capacity(PIECE);
            match reader.read_buf(&mut data).await {
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
            if to_manager.send(DockerPush { data: data.into(), ..DockerPush::default() }).await.is_err() {
                break;
            }
        }
        // The manager ends the connection once it has answered.
        drop(to_manager);
        std::future::pending().await
    };
    let answering = async {
        while let Ok(Some(DockerPull { data })) = from_manager.message().await {
            if writer.write_all(&data).await.is_err() {
                break;
            }
        }
    };
    tokio::select! {
        () = asking => {}
        () = answering => {}
    }
}

/// As Docker's clients read it.
fn refusal(why: &str) -> String {
    let message = format!("no manager of the cluster answers: {}", printable(why));
    let body = serde_json::json!({ "message": message }).to_string();
    let head = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nConnection: close";
    format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

#[cfg(test)]
mod tests {
    use model::id::NodeId;

    use super::*;

    #[test]
    fn the_preferred_manager_is_dialled_first_and_the_others_after_it() {
        let managers = Arc::new(Mutex::new(["m1", "m2", "m3"].map(String::from).to_vec()));
        let api = DockerApi::new(Files::new(None, NodeId(7)), ClientTls::pinned([0; 32]).unwrap(), managers);
        api.prefer("m2");
        api.prefer("m3");
        assert_eq!(api.managers(), ["m3", "m1", "m2"]);
    }
}
