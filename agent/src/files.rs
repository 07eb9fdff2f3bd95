//! Tasks' secrets and configs in memory: files on a tmpfs that the engine mounts into containers, read-only.
//!
//! ```text
//! DIR/NODE/              0700
//! DIR/NODE/TASK/0        a secret or config, in the order in which the task mounts them; made whole, then named
//! DIR/NODE/leases/       when containers must have ended: see `watchdog`
//! DIR/NODE/docker/       sockets of containers: see `docker_api`
//! DIR/held-NODE/         mounts of places that containers are about to get: see `engine::hold`
//! DIR/tls-NODE/          0711, and DIR too once this is there
//! DIR/tls-NODE/SECRET    0600: a published port's certificate and key, for the mesh's user
//! ```
//!
//! DIR is on a tmpfs or nothing is kept: a secret that would lie on a disk is refused, and its task with it. The agent mounts no tmpfs of
//! its own, because a service manager may give it a view of mounts that the engine does not share. What is on a tmpfs goes with a
//! reboot; it can reach a swap device, unless that is encrypted or there is none.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::{Path, PathBuf},
};

use agent_core::action::KeptFile;
use model::{
    cluster::sealed::Clear,
    id::{NodeId, TaskId},
    traffic::route::RouteTable,
};
use rustix::{fs::statfs, process::geteuid};

use crate::directory::ignore_missing;

/// Where the kernel keeps files in memory: the one name of a tmpfs.
const TMPFS_MAGIC: i64 = 0x0102_1994;
/// The directory below each place.
const NAME: &str = "orch-agent";
/// That of sockets, beside those of tasks; no task's id looks so.
const DOCKER: &str = "docker";
/// That of leases.
const LEASES: &str = "leases";
/// The mode of a directory that only the agent enters.
const PRIVATE: u32 = 0o700;
/// What lets others reach the files of a directory by name, and neither list nor change it.
const SEARCHABLE: u32 = 0o011;

/// Where this node's files are. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Files {
    /// What was configured, or where memory usually is.
    places: Vec<PathBuf>,
    node: NodeId,
    /// The user of the mesh process, where that is not the agent's.
    mesh_user: Option<u32>,
}

/// Every user may write there, and a directory of one is of no use to the agents of others.
fn in_shared_memory(user: u32) -> PathBuf {
    Path::new("/dev/shm").join(if user == 0 { NAME.to_owned() } else { format!("{NAME}-{user}") })
}

impl Files {
    /// In this directory; `None`: in the first usual one that is on a tmpfs.
    pub fn new(configured: Option<&Path>, node: NodeId) -> Self {
        let usual = || {
            let own = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
            let places = [Some(PathBuf::from("/run")), own].into_iter().flatten();
            places.map(|place| place.join(NAME)).chain([in_shared_memory(geteuid().as_raw())]).collect()
        };
        Self { places: configured.map_or_else(usual, |place| vec![place.to_owned()]), node, mesh_user: None }
    }

    /// Gives certificates to the user of the mesh process, also those that are there: the user may
    /// have been another one. One that cannot be given is forgotten, so that it is asked for again.
    #[must_use]
    pub fn with_mesh_user(mut self, user: Option<u32>) -> Self {
        self.mesh_user = user;
        if user.is_some() {
            // A certificate that has not come yet is then missing for the mesh, not forbidden.
            drop(self.home_called(&self.certificates(), PRIVATE | SEARCHABLE));
        }
        for secret in self.kept_certificates() {
            let value = fs::read(self.certificate(&secret)).map(Clear::new);
            if !value.is_ok_and(|value| self.keep_certificate(&secret, &value).is_ok()) {
                drop(self.wipe_certificate(&secret));
            }
        }
        self
    }

    /// Whether there is memory to keep files in.
    pub fn is_usable(&self) -> bool {
        self.places.iter().any(|place| {
            place.ancestors().find(|parent| parent.exists()).is_some_and(|p| in_memory(p).unwrap_or(false))
        })
    }

    /// Where a file is, if the task's are kept.
    pub fn path(&self, task: TaskId, place: u32) -> Option<PathBuf> {
        self.homes()
            .map(|home| home.join(task.to_string()))
            .find(|home| home.is_dir())
            .map(|home| home.join(place.to_string()))
    }

    /// The tasks whose files are there.
    pub fn kept(&self) -> BTreeSet<TaskId> {
        let entries = self.homes().filter_map(|home| fs::read_dir(home).ok()).flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }

    /// Keeps the files of a task, in place of any that there were.
    ///
    /// # Errors
    /// There is no memory to keep them in, or an owner cannot be set; nothing is left then.
    pub fn keep(&self, task: TaskId, files: &[KeptFile]) -> Result<(), String> {
        let home = self.home()?;
        let (fresh, whole) = (home.join(format!(".{task}")), home.join(task.to_string()));
        let written = remove(&fresh)
            .and_then(|()| DirBuilder::new().mode(0o700).create(&fresh))
            .and_then(|()| files.iter().try_for_each(|file| write(&fresh, file)))
            .and_then(|()| remove(&whole))
            .and_then(|()| fs::rename(&fresh, &whole));
        written.map_err(|error| {
            drop(remove(&fresh));
            format!("{}: {error}", home.display())
        })
    }

    /// Forgets the files of a task.
    ///
    /// # Errors
    /// They cannot be removed.
    pub fn wipe(&self, task: TaskId) -> io::Result<()> {
        self.homes().try_for_each(|home| {
            remove(&home.join(format!(".{task}")))?;
            remove(&home.join(task.to_string()))
        })
    }

    /// Keeps the certificate of a published port, in place of an earlier one.
    ///
    /// # Errors
    /// There is no memory to keep it in.
    pub fn keep_certificate(&self, secret: &str, value: &Clear) -> Result<(), String> {
        // The directory stays the agent's, so that the mesh cannot put a link where root writes.
        let place = self.home_called(&self.certificates(), PRIVATE | SEARCHABLE)?;
        let fresh = place.join(format!(".{secret}"));
        let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&fresh);
        let written = opened
            .and_then(|mut file| {
                file.write_all(value.reveal()).and_then(|()| fchown(&file, self.mesh_user, None))
            })
            .and_then(|()| fs::rename(&fresh, place.join(secret)));
        written.map_err(|error| format!("{}: {error}", place.display()))
    }

    /// Forgets a certificate.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn wipe_certificate(&self, secret: &str) -> io::Result<()> {
        self.homes_called(self.certificates())
            .try_for_each(|home| ignore_missing(fs::remove_file(home.join(secret))))
    }

    /// The secrets whose certificates are there.
    pub fn kept_certificates(&self) -> BTreeSet<String> {
        let places = self.homes_called(self.certificates()).filter_map(|home| fs::read_dir(home).ok());
        let names = places.flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok());
        names.filter(|name| !name.starts_with('.')).collect()
    }

    /// Says beside each port whose certificate is a secret where the mesh finds it.
    pub fn locate_certificates(&self, table: &mut RouteTable) {
        let ports = table.services.iter_mut().flat_map(|route| &mut route.ports);
        for tls in ports.filter_map(|port| port.http.as_mut()?.tls.as_mut()) {
            let Some(secret) = tls.secret() else { continue };
            let path = self.certificate(secret).to_string_lossy().into_owned();
            (tls.certificate, tls.key) = (path.clone(), path);
        }
    }

    /// Where a certificate is, or is expected.
    fn certificate(&self, secret: &str) -> PathBuf {
        let usual = || self.places.first().map(|place| place.join(self.certificates()).join(secret));
        let mut paths = self.homes_called(self.certificates()).map(|home| home.join(secret));
        paths.find(|path| path.exists()).or_else(usual).unwrap_or_default()
    }

    /// The name of the directory of certificates.
    fn certificates(&self) -> String {
        format!("tls-{}", self.node)
    }

    /// The directory of held places: never removed with what is in it, since that is somebody's data.
    ///
    /// # Errors
    /// There is none that only this agent may write.
    pub fn held(&self) -> Result<PathBuf, String> {
        self.home_called(&format!("held-{}", self.node), PRIVATE)
    }

    /// The directory of containers' sockets of the managers' Docker API, which may not be there yet.
    ///
    /// # Errors
    /// There is none that only this agent may write.
    pub fn docker(&self) -> Result<PathBuf, String> {
        Ok(self.home()?.join(DOCKER))
    }

    /// The directory of containers' leases.
    ///
    /// # Errors
    /// There is none that only this agent may write.
    pub fn leases(&self) -> Result<PathBuf, String> {
        let place = self.home()?.join(LEASES);
        match DirBuilder::new().mode(0o700).create(&place) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                Err(format!("{}: {error}", place.display()))
            }
            _ => Ok(place),
        }
    }

    /// Forgets the files of all tasks, and all certificates.
    ///
    /// # Errors
    /// They cannot be removed.
    pub fn wipe_all(&self) -> io::Result<()> {
        self.homes().chain(self.homes_called(self.certificates())).try_for_each(|home| remove(&home))
    }

    fn homes(&self) -> impl Iterator<Item = PathBuf> {
        self.homes_called(self.node.to_string())
    }

    /// Those that are there and this agent's own: every user may make one in shared memory.
    fn homes_called(&self, name: String) -> impl Iterator<Item = PathBuf> {
        let own = self.places.iter().filter(|place| is_own(place));
        own.map(move |place| place.join(&name)).filter(|home| is_own(home))
    }

    /// The directory to write in: on a tmpfs, ours, and for nobody else.
    fn home(&self) -> Result<PathBuf, String> {
        self.home_called(&self.node.to_string(), PRIVATE)
    }

    fn home_called(&self, name: &str, mode: u32) -> Result<PathBuf, String> {
        let mut why = Vec::new();
        for place in &self.places {
            match prepare(place, name, mode) {
                Ok(home) => return Ok(home),
                Err(error) => why.push(format!("{}: {error}", place.display())),
            }
        }
        Err(format!("{}; set `memory_dir` in agent.toml to a directory on a tmpfs", why.join("; ")))
    }
}

fn prepare(place: &Path, name: &str, mode: u32) -> io::Result<PathBuf> {
    let home = place.join(name);
    // What is there already, or would be made, lies on the file system of the nearest parent that exists.
    let parent = home.ancestors().find(|parent| parent.exists()).unwrap_or(place);
    if !in_memory(parent)? {
        return Err(io::Error::other("not on a tmpfs"));
    }
    for directory in [place, &home] {
        match DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        if !is_own(directory) {
            return Err(io::Error::other("is not a directory of this agent's user"));
        }
    }
    fs::set_permissions(&home, Permissions::from_mode(mode))?;
    if mode & SEARCHABLE != 0 {
        fs::set_permissions(place, Permissions::from_mode(fs::metadata(place)?.mode() | SEARCHABLE))?;
    }
    if in_memory(&home)? { Ok(home) } else { Err(io::Error::other("not on a tmpfs")) }
}

fn is_own(directory: &Path) -> bool {
    fs::symlink_metadata(directory).is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

fn in_memory(path: &Path) -> io::Result<bool> {
    #[allow(clippy::unnecessary_cast, reason = "its width differs between machines")]
    let kind = statfs(path)?.f_type as i64;
    Ok(kind == TMPFS_MAGIC)
}

fn write(directory: &Path, file: &KeptFile) -> io::Result<()> {
    let path = directory.join(file.place.to_string());
    let mut open = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    open.write_all(file.value.reveal())?;
    if file.uid.is_some() || file.gid.is_some() {
        fchown(&open, file.uid, file.gid)?;
    }
    open.set_permissions(Permissions::from_mode(file.mode.0))
}

fn remove(path: &Path) -> io::Result<()> {
    ignore_missing(fs::remove_dir_all(path))
}

#[cfg(test)]
mod tests {
    use model::{
        id::ServiceId,
        service::item::FileMode,
        traffic::route::{HttpPort, IngressPort, PortTls, ServiceRoute},
    };

    use super::*;

    const NODE: NodeId = NodeId(7);
    const TASK: TaskId = TaskId(9);

    fn file(place: u32, value: &str, mode: u32) -> KeptFile {
        let value = Clear::new(value.as_bytes().to_vec());
        KeptFile { place, value, uid: None, gid: None, mode: FileMode(mode) }
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn another_user_leaves_roots_place_in_shared_memory_free() {
        assert_eq!(
            [0, 1000].map(in_shared_memory),
            ["/dev/shm/orch-agent", "/dev/shm/orch-agent-1000"].map(PathBuf::from)
        );
    }

    #[test]
    fn only_directories_of_the_agents_own_are_read_and_wiped() {
        let [place, other] = [(); 2].map(|()| tempfile::tempdir_in("/dev/shm").unwrap());
        Files::new(Some(other.path()), NODE).keep(TASK, &[file(0, "one", 0o400)]).unwrap();
        let [home, others] = [&place, &other].map(|it| it.path().join(NODE.to_string()));
        std::os::unix::fs::symlink(&others, home).unwrap();
        let files = Files::new(Some(place.path()), NODE);
        assert_eq!((files.kept(), files.path(TASK, 0)), ([].into(), None));
        files.wipe(TASK).unwrap();
        assert!(others.join(TASK.to_string()).exists());
    }

    #[test]
    fn files_are_kept_in_memory_as_declared_until_they_are_wiped() {
        let place = tempfile::tempdir_in("/dev/shm").unwrap();
        let files = Files::new(Some(place.path()), NODE);
        assert_eq!(files.path(TASK, 0), None);
        files.keep(TASK, &[file(0, "one", 0o400), file(1, "two", 0o444)]).unwrap();
        files.keep(TASK, &[file(0, "three", 0o440)]).unwrap();
        let path = files.path(TASK, 0).unwrap();
        assert_eq!((fs::read(&path).unwrap().as_slice(), mode(&path)), (&b"three"[..], 0o440));
        assert!(!files.path(TASK, 1).unwrap().exists(), "what is not its any more is gone");
        assert_eq!(mode(&place.path().join(NODE.to_string())), 0o700);
        assert_eq!(files.kept(), [TASK].into());
        files.wipe(TASK).unwrap();
        files.wipe(TASK).unwrap();
        assert_eq!((files.kept(), files.path(TASK, 0)), ([].into(), None));
    }

    #[test]
    fn a_certificate_lies_where_the_mesh_is_told_until_no_port_needs_it() {
        let place = tempfile::tempdir_in("/dev/shm").unwrap();
        let files = Files::new(Some(place.path()), NODE);
        let http = HttpPort { tls: Some(PortTls::of_secret("web")), ..HttpPort::default() };
        let port = IngressPort {
            published: 443,
            target: 80,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        };
        let route = ServiceRoute {
            service: ServiceId(1),
            name: "web".into(),
            addresses: Vec::new(),
            ports: vec![port],
            endpoints: Vec::new(),
            ..ServiceRoute::default()
        };
        let mut table = RouteTable { services: vec![route], ..RouteTable::default() };
        for value in ["one", "another"] {
            files.keep_certificate("web", &Clear::new(value.as_bytes().to_vec())).unwrap();
            files.locate_certificates(&mut table);
            let tls = table.services[0].ports[0].tls().unwrap();
            assert_eq!((fs::read_to_string(&tls.key).unwrap().as_str(), &tls.key), (value, &tls.certificate));
            assert_eq!(mode(Path::new(&tls.key)), 0o600);
        }
        assert_eq!((files.kept_certificates(), files.kept()), (["web".to_owned()].into(), [].into()));
        // Only root can give a file away.
        let user = if geteuid().is_root() { 65_534 } else { geteuid().as_raw() };
        fs::set_permissions(place.path(), Permissions::from_mode(0o700)).unwrap();
        let files = files.with_mesh_user(Some(user));
        let path = files.certificate("web");
        assert_eq!((fs::metadata(&path).unwrap().uid(), fs::read(&path).unwrap()), (user, b"another".into()));
        assert_eq!(path.ancestors().take(3).map(mode).collect::<Vec<_>>(), [0o600, 0o711, 0o711]);
        files.wipe_certificate("web").unwrap();
        files.wipe_certificate("web").unwrap();
        assert_eq!(files.kept_certificates(), [].into());
        files.wipe_all().unwrap();
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
    }

    #[test]
    fn nothing_is_kept_on_a_disk() {
        let place = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let files = Files::new(Some(place.path()), NODE);
        let refusal = files.keep(TASK, &[file(0, "one", 0o400)]).unwrap_err();
        assert!(refusal.contains("not on a tmpfs") && refusal.contains("memory_dir"), "{refusal}");
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
    }
}
