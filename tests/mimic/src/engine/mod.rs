//! A container engine for machines without Docker, root or privileges. It runs this program and nothing else.
//!
//! In: the part of Docker's HTTP API that an agent uses, on a Unix socket, so that neither agents nor managers know the
//! difference. Out: a process of this program for each container, with its own variables, directory and address in
//! 127/8. Not here: isolation, limits, mounts, networks; what asks for them is refused. Nothing is kept: containers end
//! with the engine, also when it is killed.
//!
//! Read in this order: this file (the state), [`api`] (the calls), [`image`], [`container`], [`process`], [`health`],
//! [`exec`], [`events`] and [`logs`]; then [`http`], [`filter`] and [`subnet`].

mod api;
mod container;
mod events;
mod exec;
mod filter;
mod health;
mod http;
mod image;
mod logs;
mod process;
mod subnet;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use container::{Container, Run};
use events::Events;
use exec::Exec;
use http::{Refusal, Reply};
use subnet::Subnet;

pub use image::images;
pub use process::TIED;

/// Docker 20.10's, the oldest that is in use.
const API_VERSION: &str = "1.41";
/// Where the images have this program.
const PROGRAM: &str = "/mimic";
/// Between two looks whether a client that waits for news is still there.
const LOOK: Duration = Duration::from_secs(1);
/// A year.
const FOREVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// The engine: one state, and whoever waits for a change of it.
#[derive(Debug)]
struct Engine {
    name: String,
    dir: PathBuf,
    subnet: Subnet,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    containers: BTreeMap<String, Container>,
    execs: BTreeMap<String, Exec>,
    events: Events,
}

/// Serves `--socket PATH --dir DIR [--name NAME]` until a signal ends it.
///
/// # Errors
/// An option is missing, another engine serves there, or the directory cannot be used.
pub fn run(options: &[&str]) -> io::Result<()> {
    let option =
        |name: &str| options.as_chunks().0.iter().find(|[key, _]| *key == name).map(|[_, value]| *value);
    let needed = |name: &str| option(name).ok_or_else(|| io::Error::other(format!("{name} is missing")));
    let (socket, dir) = (Path::new(needed("--socket")?), Path::new(needed("--dir")?));
    let name = option("--name").map_or_else(crate::app::hostname, str::to_owned);
    // The socket may be in there.
    std::fs::create_dir_all(dir)?;
    let dir = dir.join("containers");
    let listener = listen(socket)?;
    // What an earlier engine had there ended with it.
    if dir.exists() {
        std::fs::remove_dir_all(&dir)?;
    }
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    let (subnet, state, changed) = (Subnet::claim(&name)?, Mutex::default(), Condvar::new());
    println!("mimic engine {name}: a preview that runs only orch/mimic images, on {}", socket.display());
    let engine = Arc::new(Engine { name, dir, subnet, state, changed });
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let engine = Arc::clone(&engine);
            std::thread::spawn(move || api::serve(&engine, &stream));
        }
    });
    signals.forever().next();
    std::fs::remove_file(socket)
}

/// Listens for this user only; a socket that a dead engine left is replaced.
fn listen(socket: &Path) -> io::Result<UnixListener> {
    if UnixStream::connect(socket).is_ok() {
        return Err(io::Error::other(format!("another engine serves {}", socket.display())));
    }
    if socket.exists() {
        std::fs::remove_file(socket)?;
    }
    let listener = UnixListener::bind(socket)?;
    std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

impl Engine {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes whoever waits for a change.
    fn change<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let outcome = act(&mut self.lock());
        self.changed.notify_all();
        outcome
    }

    /// Waits until `probe` finds something in the state; `None` when `limit` passed first.
    fn wait<T>(&self, limit: Option<Duration>, mut probe: impl FnMut(&mut State) -> Option<T>) -> Option<T> {
        let end = Instant::now() + limit.unwrap_or(FOREVER);
        let mut state = self.lock();
        loop {
            let (found, left) = (probe(&mut state), end.saturating_duration_since(Instant::now()));
            if found.is_some() || left.is_zero() {
                return found;
            }
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits for a container's end; its exit code.
    fn ended(&self, id: &str, limit: Option<Duration>) -> Option<i64> {
        self.wait(limit, |state| match state.containers.get(id).map(|container| &container.run) {
            Some(Run::Running { .. }) => None,
            Some(Run::Ended { code, .. }) => Some(*code),
            Some(Run::Created) | None => Some(0),
        })
    }

    /// Sends what `read` finds in the state, now and after each change, until it says that this was all or the client goes.
    fn pour(
        &self,
        mut stream: &UnixStream,
        mut read: impl FnMut(&mut State) -> (Vec<u8>, bool),
    ) -> Result<Reply, Refusal> {
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n")?;
        while !http::is_closed(stream) {
            let news = self.wait(Some(LOOK), |state| {
                Some(read(state)).filter(|(bytes, is_last)| *is_last || !bytes.is_empty())
            });
            let (bytes, is_last) = news.unwrap_or_default();
            stream.write_all(&bytes)?;
            if is_last {
                break;
            }
        }
        Ok(Reply::Streamed)
    }
}

impl State {
    /// The container of this id or name, or the only one whose id begins so.
    fn find(&mut self, name: &str) -> Result<&mut Container, Refusal> {
        let begins = |id: &&String| !name.is_empty() && id.starts_with(name);
        let named = self.containers.values().find(|container| container.name == name).map(|named| &named.id);
        let mut begun = self.containers.keys().filter(begins);
        let id = named.or(begun.next().filter(|_| begun.next().is_none())).cloned();
        let found = id.and_then(|id| self.containers.get_mut(&id));
        found.ok_or_else(|| Refusal(404, format!("No such container: {name}")))
    }

    /// A container while it runs.
    fn running(&mut self, id: &str) -> Option<&mut Container> {
        self.containers.get_mut(id).filter(|container| container.runs())
    }

    fn exec(&mut self, id: &str) -> Result<&mut Exec, Refusal> {
        self.execs.get_mut(id).ok_or_else(|| Refusal(404, format!("No such exec instance: {id}")))
    }

    fn tell(&mut self, id: &str, action: &str, more: Option<(&str, String)>) {
        if let Some(container) = self.containers.get(id) {
            self.events.tell(container, action, more);
        }
    }
}

/// An id that no other has: 64 hexadecimal digits, as clients expect them.
fn fresh_id() -> String {
    (0..4).map(|part| format!("{:016x}", RandomState::new().hash_one((part, std::process::id())))).collect()
}

/// A time as the API writes it.
fn stamp(time: OffsetDateTime) -> String {
    time.format(&Rfc3339).unwrap_or_default()
}

/// A time as queries write it: seconds, perhaps with nine digits behind the point. `None` for none.
fn moment(text: &str) -> Option<OffsetDateTime> {
    let (seconds, nanos) = text.split_once('.').unwrap_or((text, "0"));
    let (seconds, nanos): (i128, i128) = (seconds.parse().ok()?, nanos.parse().ok()?);
    OffsetDateTime::from_unix_timestamp_nanos(seconds * 1_000_000_000 + nanos).ok()
}
