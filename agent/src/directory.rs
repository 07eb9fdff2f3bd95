//! The agent's directory: who holds it, and files that are whole or not there.

use std::{
    fs::{self, DirBuilder, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};

/// Users below this number are the system's (`UID_MIN` of login.defs(5)).
const FIRST_PERSON: u32 = 1000;

/// A file that nobody else can lock, as long as the value lives.
#[derive(Debug)]
pub struct Locked(pub File);

impl Locked {
    /// `None`: somebody else has it.
    pub fn take(file: File) -> Option<Self> {
        file.try_lock().is_ok().then(|| Self(file))
    }
}

impl Drop for Locked {
    /// Closing is not enough: a child that another thread is starting has a copy of each open file
    /// until it runs its program, and would keep the lock for so long.
    fn drop(&mut self) {
        drop(self.0.unlock());
    }
}

/// A directory that this process alone uses, as long as the value lives.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    _lock: Locked,
}

impl Directory {
    /// Takes the directory, making it when it is missing.
    ///
    /// # Errors
    /// Another agent uses it, or it cannot be used.
    pub fn take(path: &Path) -> Result<Self> {
        let shown = path.display();
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .with_context(|| format!("directory {shown}"))?;
        let file = path.join("lock");
        let lock = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&file)
            .with_context(|| format!("lock file {}", file.display()))?;
        let Some(mut lock) = Locked::take(lock) else {
            let holder = fs::read_to_string(&file)?;
            bail!("{shown} is in use by another orch-agent (process {}); stop that one first", holder.trim());
        };
        lock.0.set_len(0)?;
        // Only for the message above: a full disk is no reason not to start.
        drop(writeln!(lock.0, "{}", std::process::id()));
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A file's path in it.
    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Replaces a file, readable by its owner only: after a power cut there is the old one or the new one.
    ///
    /// # Errors
    /// The disk is full or fails; the old file is still there.
    pub fn replace(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        let fresh = self.join(&format!("{name}.new"));
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&fresh)?;
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&fresh, self.join(name))?;
        File::open(&self.path)?.sync_all()
    }
}

/// The result of removing or renaming a file, where it is no error that there was none.
pub fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The directories of managers that run on this machine, wherever they lie: each has a socket there for root.
///
/// Every user can have the kernel list any bytes as a socket's name, so the file has to be there,
/// and to belong to a user of the system or to the agent's.
pub fn managers() -> Vec<PathBuf> {
    let own = rustix::process::geteuid().as_raw();
    managers_of(|user| user < FIRST_PERSON || user == own)
}

fn managers_of(is_trusted: impl Fn(u32) -> bool) -> Vec<PathBuf> {
    let sockets = fs::read("/proc/net/unix").unwrap_or_default();
    let directory = |line: &str| {
        let named = line.split_once(" /")?.1.strip_suffix("/manager.sock")?;
        let directory = fs::canonicalize(format!("/{named}")).ok()?;
        let socket = fs::symlink_metadata(directory.join("manager.sock")).ok()?;
        (socket.file_type().is_socket() && is_trusted(socket.uid())).then_some(directory)
    };
    let mut managers: Vec<PathBuf> =
        String::from_utf8_lossy(&sockets).lines().filter_map(directory).collect();
    managers.sort();
    managers.dedup();
    managers
}

/// Whether a file is a part of an identity on this machine: an agent's own file, or anything in a manager's directory. `path` has no links.
pub fn is_of_identity(path: &Path) -> bool {
    path.ends_with("identity.json") || path.ancestors().any(|place| place.join("identity.toml").exists())
}

#[cfg(test)]
mod tests {
    use std::os::{
        linux::net::SocketAddrExt,
        unix::{
            fs::PermissionsExt,
            net::{SocketAddr, UnixListener},
        },
    };

    use super::*;

    #[test]
    fn two_agents_never_share_a_directory() {
        let place = tempfile::tempdir().unwrap();
        let held = Directory::take(place.path()).unwrap();
        let refusal = Directory::take(place.path()).unwrap_err().to_string();
        assert!(refusal.contains(&std::process::id().to_string()), "{refusal}");
        drop(held);
        Directory::take(place.path()).unwrap();
    }

    #[test]
    fn a_lock_ends_although_a_copy_of_its_file_is_open() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let take = || Locked::take(file.reopen().unwrap());
        let held = take().unwrap();
        let _of_a_child = held.0.try_clone().unwrap();
        assert!(take().is_none());
        drop(held);
        assert!(take().is_some());
    }

    #[test]
    fn a_managers_directory_is_known_by_what_lies_in_it() {
        let place = tempfile::tempdir().unwrap();
        let manager = place.path().join("manager");
        fs::create_dir(&manager).unwrap();
        fs::write(manager.join("identity.toml"), "").unwrap();
        assert!(is_of_identity(&manager.join("key.pem")) && is_of_identity(&manager.join("raft/0.log")));
        assert!(is_of_identity(&place.path().join("agent/identity.json")));
        assert!(!is_of_identity(&place.path().join("tls.key")));
    }

    #[test]
    fn a_manager_that_runs_is_found_by_its_socket() {
        let place = tempfile::tempdir().unwrap();
        let _listener = UnixListener::bind(place.path().join("manager.sock")).unwrap();
        assert!(managers().contains(&place.path().canonicalize().unwrap()));
    }

    #[test]
    fn sockets_of_other_users_neither_pose_as_a_manager_nor_hide_one() {
        let places = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [real, named] = places.each_ref().map(|place| place.path().canonicalize().unwrap());
        let _manager = UnixListener::bind(real.join("manager.sock")).unwrap();
        let name = [&b"\xff "[..], named.join("manager.sock").to_str().unwrap().as_bytes()].concat();
        let _other = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name).unwrap()).unwrap();
        let found = managers();
        assert!(found.contains(&real) && !found.contains(&named), "{found:?}");
        assert!(managers_of(|_| false).is_empty());
    }

    #[test]
    fn a_directory_that_is_made_is_closed_to_other_users() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::take(&place.path().join("agent")).unwrap();
        assert_eq!(fs::metadata(directory.path()).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn a_replaced_file_is_for_its_owner_only() {
        let place = tempfile::tempdir().unwrap();
        let directory = Directory::take(place.path()).unwrap();
        directory.replace("secret", b"one").unwrap();
        directory.replace("secret", b"two").unwrap();
        let path = directory.join("secret");
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
