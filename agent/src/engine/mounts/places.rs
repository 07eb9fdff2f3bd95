//! Where binds lead on this machine. Managers admit the path that a service declares; only here can be seen where its symbolic links lead.
//!
//! A bind is refused when what it leads to is no place for data, and the declared path is not that place itself, which managers admitted by its
//! name; and when it leads to what is the agent's, the engine's or a manager's own, wherever that lies. What was looked at is [held](super::hold)
//! until the container has it, so that a link which is changed meanwhile leads nowhere else.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use agent_core::engine::{ContainerRequest, EngineError, EngineErrorKind};
use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfig, Mount as DockerMount, MountType},
    query_parameters::CreateContainerOptions,
};
use model::{
    policy::places::{clean, is_under, protected, system},
    service::container::{ContainerSpec, MountSource, Propagation},
};

use super::hold::{Holds, Place};
use crate::{
    directory::{is_of_identity, managers},
    engine::error::{Doing, sorted},
};

/// What a bind leads to.
struct Found<'a> {
    /// As the service declares it.
    declared: &'a str,
    /// Where that may lead: the declared path with the link at its beginning resolved. A link at the root of the file system is an admin's.
    expected: String,
    /// Where it leads, clean.
    path: String,
    read_only: bool,
}

/// How long places may take to be opened and held; an automounter needs seconds.
pub(in crate::engine) const PATIENCE: Duration = Duration::from_secs(30);

/// Does what blocks on `places`, for `limit` at most. A file server that is away holds the thread
/// until it is back, so nothing more is tried on the same places until then.
///
/// # Errors
/// They do not answer; in words.
pub(in crate::engine) async fn within<T: Send + 'static>(
    places: String,
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    static STUCK: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let stuck = || STUCK.lock().unwrap_or_else(PoisonError::into_inner);
    let silent = format!("{places} does not answer; is its file server away?");
    if stuck().contains(&places) {
        return Err(silent);
    }
    let mut work = tokio::task::spawn_blocking(work);
    if let Ok(done) = tokio::time::timeout(limit, &mut work).await {
        return done.map_err(|error| format!("looking at {places}: {error}"));
    }
    stuck().insert(places.clone());
    tokio::spawn(async move {
        drop(work.await);
        stuck().remove(&places);
    });
    Err(silent)
}

/// The request with every bind's held path in place of the declared one. Blocks. `own`: what no
/// service gets. `container`: names what is held, which is all of its places or none.
pub(in crate::engine) fn resolved(
    request: &ContainerRequest,
    container: &str,
    own: &[String],
    holds: Option<&Holds>,
) -> Result<ContainerRequest, EngineError> {
    hold_each(request, container, own, holds).inspect_err(|_| {
        if let Some(holds) = holds {
            holds.forget(container);
        }
    })
}

fn hold_each(
    request: &ContainerRequest,
    container: &str,
    own: &[String],
    holds: Option<&Holds>,
) -> Result<ContainerRequest, EngineError> {
    let mut request = request.clone();
    let mut spec: ContainerSpec = (*request.spec).clone();
    let security = &spec.security;
    let may_mount = security.privileged
        || security.cap_add.iter().any(|name| name.ends_with("SYS_ADMIN") || name == "ALL");
    for (number, mount) in spec.mounts.iter_mut().enumerate() {
        let MountSource::Bind(source) = &mut mount.source else { continue };
        let Some(place) = open(source)? else { continue };
        let found = Found {
            declared: source,
            expected: expected(source),
            path: clean(text(source, &place.path)?),
            read_only: mount.read_only,
        };
        judge(&found, own)?;
        // A held place passes mounts on in one direction only. A container that may mount has the node anyway.
        mount.propagation = match mount.propagation {
            Propagation::Shared if !may_mount => Propagation::Slave,
            Propagation::Rshared if !may_mount => Propagation::Rslave,
            other => other,
        };
        let path = match holds
            .filter(|_| !matches!(mount.propagation, Propagation::Shared | Propagation::Rshared))
        {
            Some(holds) => holds.hold(container, number, &place).map_err(other)?,
            None => place.path.clone(),
        };
        *source = text(source, &path)?.to_owned();
    }
    request.spec = Arc::new(spec);
    Ok(request)
}

/// Creates the missing directory of a bind mount, if the service may have it there. Blocks.
pub(super) fn make(declared: &str, own: &[String]) -> Result<(), EngineError> {
    let failed = |error| invalid(format!("directory {declared} cannot be created: {error}"));
    let wanted = clean(declared);
    let wanted = Path::new(&wanted);
    let Some(existing) = wanted.ancestors().find(|path| path.exists()).filter(|path| *path != wanted) else {
        return Ok(());
    };
    let (parent, rest) =
        (Place::open(existing).map_err(failed)?, wanted.strip_prefix(existing).unwrap_or(wanted));
    let path = clean(text(declared, &parent.path.join(rest))?);
    judge(&Found { declared, expected: expected(declared), path, read_only: false }, own)?;
    parent.make_directory(rest).map_err(failed)
}

/// Whether this node has all these paths. Blocks.
pub(in crate::engine) fn exist(binds: &[String]) -> Result<(), EngineError> {
    binds.iter().try_for_each(|source| open(source).map(drop))
}

/// Whether the engine sees a path; the agent's unit has a `/dev` of its own.
///
/// Docker looks at the mounts of a new container before it looks for its image, so with an image
/// that cannot exist nothing is made. An engine that says nothing of the mount is believed to have
/// it.
pub(in crate::engine) async fn exists_for_engine(client: &Docker, path: &str) -> Result<(), EngineError> {
    let (source, target) = (Some(path.to_owned()), Some("/path".to_owned()));
    let mounts =
        Some(vec![DockerMount { typ: Some(MountType::BIND), source, target, ..DockerMount::default() }]);
    let body = ContainerCreateBody {
        image: Some(format!("sha256:{}", "0".repeat(64))),
        host_config: Some(HostConfig { mounts, ..HostConfig::default() }),
        ..ContainerCreateBody::default()
    };
    let answer = client.create_container(None::<CreateContainerOptions>, body).await;
    let is_missing =
        answer.is_err_and(|error| sorted(Doing::Create, &error).kind == EngineErrorKind::MountMissing);
    if is_missing { Err(missing(path)) } else { Ok(()) }
}

fn missing(path: &str) -> EngineError {
    EngineError { kind: EngineErrorKind::BindMissing, message: path.to_string() }
}

/// `None`: it is left to the engine.
fn open(source: &str) -> Result<Option<Place>, EngineError> {
    match Place::open(Path::new(source)) {
        Ok(place) => Ok(Some(place)),
        // This process may see less of the system than the engine does. No service changes paths
        // there.
        Err(error) if error.kind() == ErrorKind::NotFound && protected(&clean(source), true).is_some() => {
            Ok(None)
        }
        // Some engines would make an empty directory of it, and the service run without its data.
        Err(error) if error.kind() == ErrorKind::NotFound => Err(missing(source)),
        Err(error) => Err(invalid(format!("cannot look where the mount {source} leads: {error}"))),
    }
}

fn judge(found: &Found<'_>, own: &[String]) -> Result<(), EngineError> {
    let Found { declared, expected, path, read_only } = found;
    let is_declared = *path == clean(declared);
    if let Some(place) = protected(path, *read_only) {
        if is_declared {
            return Ok(());
        }
        return Err(invalid(format!(
            "the mount {declared} leads to {path} on this node, and {place} gives power over it; mount {path} itself, with a grant for it"
        )));
    }
    let beside = Path::new(expected).parent().and_then(Path::to_str).unwrap_or("/");
    if !is_declared && !is_under(path, beside) && system(path, *read_only).is_some() {
        return Err(invalid(format!(
            "the mount {declared} leads to {path} on this node, which is no place for data; mount {path} itself, with a grant for it"
        )));
    }
    let is_own = |place: &&String| is_under(path, place) || is_under(place, path);
    match own.iter().find(is_own) {
        Some(place) => Err(invalid(format!("the mount {declared} leads to {place}, which no service gets"))),
        None if is_of_identity(Path::new(path)) => Err(invalid(format!(
            "the mount {declared} leads into an identity of the cluster, which no service gets"
        ))),
        None => Ok(()),
    }
}

/// A declared path with the link at its beginning resolved.
fn expected(declared: &str) -> String {
    let path = clean(declared);
    let (top, rest) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
    let top = format!("/{top}");
    let real = std::fs::canonicalize(&top).ok().and_then(|real| real.to_str().map(str::to_owned));
    clean(&format!("{}/{rest}", real.unwrap_or(top)))
}

/// What no service gets beside what the engine and this agent know of: the directories of managers that run here.
pub(in crate::engine) fn of_managers() -> impl Iterator<Item = String> {
    managers().into_iter().filter_map(|path| Some(clean(path.to_str()?)))
}

fn text<'a>(declared: &str, real: &'a Path) -> Result<&'a str, EngineError> {
    real.to_str()
        .ok_or_else(|| invalid(format!("the mount {declared} leads to {}, which is no text", real.display())))
}

pub(super) fn invalid(message: String) -> EngineError {
    EngineError { kind: EngineErrorKind::Invalid, message }
}

pub(super) fn other(message: String) -> EngineError {
    EngineError { kind: EngineErrorKind::Other, message }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use model::{id::NodeId, service::container::Mount};

    use super::*;
    use crate::files::Files;

    #[tokio::test]
    async fn places_that_do_not_answer_hold_one_thread() {
        let (back, away) = std::sync::mpsc::channel::<()>();
        let look = |limit| within("/nas".into(), limit, || ());
        assert!(within("/nas".into(), Duration::ZERO, move || away.recv()).await.is_err());
        assert!(look(PATIENCE).await.unwrap_err().contains("/nas does not answer"));
        drop(back);
        while look(PATIENCE).await.is_err() {
            tokio::task::yield_now().await;
        }
    }

    #[test]
    fn mount_of_what_is_not_there_is_refused_and_leaves_no_other_place_held() {
        let (memory, data) = (tempfile::tempdir_in("/dev/shm").unwrap(), tempfile::tempdir().unwrap());
        let socket = memory.path().join("engine.sock");
        let _engine = UnixListener::bind(&socket).unwrap();
        let holds = Holds::new(Files::new(Some(memory.path()), NodeId(7)), &socket);
        let bind = |source: &str| Mount {
            source: MountSource::Bind(source.to_owned()),
            target: "/data".to_owned(),
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        let mounts = vec![bind(data.path().to_str().unwrap()), bind("/nonexistent/data")];
        let request = ContainerRequest {
            name: "x".to_owned(),
            image: "app:1".to_owned(),
            hostname: None,
            env: Default::default(),
            labels: Default::default(),
            files: None,
            data: Default::default(),
            devices: Vec::new(),
            networks: Vec::new(),
            required_volumes: Vec::new(),
            spec: Arc::new(ContainerSpec { mounts, ..ContainerSpec::default() }),
        };
        let error = resolved(&request, "x", &[], Some(&holds)).unwrap_err();
        assert!(!holds.has_any());
        assert_eq!(error.kind, EngineErrorKind::BindMissing);
        assert!(error.message.ends_with("/nonexistent/data"), "{}", error.message);
    }

    fn refused(declared: &str, real: &str) -> bool {
        let found = Found { declared, expected: clean(declared), path: clean(real), read_only: false };
        judge(&found, &["/srv/agent".to_owned()]).is_err()
    }

    #[test]
    fn a_link_leads_to_no_place_that_its_own_path_was_not_granted_for() {
        assert!(!refused("/data", "/data") && !refused("/data", "/mnt/disk1"));
        assert!(
            refused("/data/x", "/etc") && refused("/data/x", "/") && refused("/data/s", "/run/docker.sock")
        );
        assert!(!refused("/etc/app", "/etc/app"), "managers admitted it by its name");
        assert!(!refused("/var/run/docker.sock", "/run/docker.sock"), "one place, two names");
        assert!(refused("/etc/app", "/etc/shadow"));
        assert!(
            refused("/srv/agent", "/srv/agent")
                && refused("/srv/x", "/srv/agent/identity")
                && refused("/srv", "/srv")
        );
    }

    #[test]
    fn a_link_leads_to_no_directory_of_the_system_unless_it_is_an_admins() {
        assert!(refused("/data/x", "/home/ann") && refused("/data/x/y", "/var/lib/dpkg/info"));
        assert!(refused("/home/ann/x", "/home/bob"), "somebody may declare the one and not the other");
        assert!(!refused("/home/ann/x", "/home/ann/x") && !refused("/home/ann/x", "/home/ann/y"));
        // /data is a link to /home/data, as an admin made it.
        let leads = |declared, path: &str| {
            let expected = "/home/data/mx".to_owned();
            judge(&Found { declared, expected, path: path.to_owned(), read_only: false }, &[]).is_ok()
        };
        assert!(leads("/data/mx", "/home/data/mx") && !leads("/data/mx", "/home/ann"));
    }
}
