//! What a container gets of this machine is what was looked at, although the engine is given a path.
//!
//! The engine follows the path of a bind when the container starts, some time after it was judged. Whoever may write beside the place, from
//! another container say, could lead the path elsewhere in between. So the place is opened, the opened one is judged and mounted in a
//! directory of the agent's own, where nobody else can change a path, and the engine is given that. A container that runs has a mount of its
//! own; ours is released.
//!
//! A backup has the same problem with each directory of a volume, since restic goes by paths as
//! root. It reads through a mount that follows no links.
//!
//! The mount has to be where the engine looks. An agent whose service manager gave it a view of its own, as `orch-agent.service` does, must
//! not mount anything, and could not for the engine; it has the service manager run this program outside of those bounds for each step.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File},
    io,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::{fs::DirBuilderExt, net::UnixStream},
    },
    path::{Component, Path, PathBuf},
    process::Command,
    sync::{Mutex, MutexGuard, PoisonError},
    thread,
};

use rustix::{
    fs::{CWD, FileType, Mode, OFlags, fchmod, fstat, mkdirat, open, openat, stat},
    io::Errno,
    mount::{
        MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount_bind_recursive,
        mount_change, mount_remount, move_mount, open_tree, unmount,
    },
    net::sockopt::socket_peercred,
    process::geteuid,
    thread::{LinkNameSpaceType, move_into_link_name_space},
};

use crate::files::Files;

/// Ends the name of the directory that says what was held for a container, a file for each place.
const NOTES: &str = ".places";
/// What `orch-agent.service` hides from the agent or replaces, so that the agent cannot open what
/// the engine means. Only root changes paths there, but for [`SHARED`].
const REPLACED: [&str; 4] = ["/dev", "/proc", "/usr/lib/modules", "/lib/modules"];
/// Where everybody writes, and the agent sees what the engine sees.
const SHARED: [&str; 2] = ["/dev/shm", "/dev/mqueue"];

/// Beside a mount that follows no links: the one that it was made from.
const FIRST: &str = "first";
/// Of a directory that is created, as Docker has it.
const DIRECTORY_MODE: Mode = Mode::from_raw_mode(0o755);

/// A file or directory that is kept open, so that its path may come to mean something else.
#[derive(Debug)]
pub struct Place {
    opened: OwnedFd,
    /// Where it lies, without links.
    pub path: PathBuf,
}

/// Tells a file or directory from all others of the machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inode {
    device: u64,
    number: u64,
}

impl Place {
    /// Opens what a path leads to, without reading it.
    ///
    /// # Errors
    /// It is not there, or may not be looked at.
    pub fn open(path: &Path) -> io::Result<Self> {
        let opened = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        let path = fs::read_link(handle(&opened))?;
        Ok(Self { opened, path })
    }

    /// What and where it is, as one text.
    fn note(&self) -> io::Result<String> {
        let Inode { device, number } = self.inode()?;
        Ok(format!("{device}:{number} {}", self.path.display()))
    }

    /// Creates the directories of a relative path below this one, and follows no link on the way.
    fn make_below(&self, path: &Path) -> io::Result<()> {
        let mut parent = self.opened.try_clone()?;
        for part in path.components() {
            let Component::Normal(name) = part else { continue };
            match mkdirat(&parent, name, DIRECTORY_MODE) {
                Err(Errno::EXIST) => {}
                // The process's umask may have taken rights away.
                made => made.and_then(|()| {
                    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                    fchmod(openat(&parent, name, flags, Mode::empty())?, DIRECTORY_MODE)
                })?,
            }
            parent = openat(
                &parent,
                name,
                OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                Mode::empty(),
            )?;
        }
        Ok(())
    }

    /// Creates the directories of a relative path below this one, also where the agent's unit makes it read-only. Blocks.
    ///
    /// # Errors
    /// The file system refuses, or a part of the path is a link.
    pub fn make_directory(&self, path: &Path) -> io::Result<()> {
        match self.make_below(path) {
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                let Inode { device, number } = self.inode()?;
                let (source, inode) = (self.path.to_string_lossy(), format!("{device}:{number}"));
                by_service_manager(
                    &["--make", "--source", &source, "--inode", &inode, "--at"],
                    &Path::new(".").join(path),
                )
            }
            made => made,
        }
    }

    fn inode(&self) -> io::Result<Inode> {
        let found = fstat(&self.opened)?;
        Ok(Inode { device: found.st_dev, number: found.st_ino })
    }

    fn is_directory(&self) -> io::Result<bool> {
        Ok(FileType::from_raw_mode(fstat(&self.opened)?.st_mode) == FileType::Directory)
    }
}

/// The kernel's own way to what is open.
fn handle(opened: &OwnedFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", opened.as_raw_fd()))
}

/// The places that containers which are about to start are to get.
#[derive(Debug, Clone)]
pub struct Holds {
    files: Files,
    /// The engine's socket.
    engine: PathBuf,
}

/// A volume's directory as a backup reads it, until this is dropped.
#[derive(Debug)]
pub struct ForBackup {
    /// Has the same name as the directory, and is the same in each backup of the volume: restic
    /// finds the snapshot before by it.
    pub path: PathBuf,
    /// What is to be released.
    held: Option<(Holds, String)>,
}

impl ForBackup {
    /// The directory itself.
    pub fn unheld(directory: &Path) -> Self {
        Self { path: directory.to_owned(), held: None }
    }
}

impl Drop for ForBackup {
    fn drop(&mut self) {
        let Some((holds, name)) = self.held.take() else { return };
        // The service manager takes its time.
        thread::spawn(move || {
            let mut backups = backups();
            let others = backups.remove(&name).map_or(0, |all| all - 1);
            if others == 0 {
                holds.release(&name);
            } else {
                backups.insert(name, others);
            }
        });
    }
}

/// How many backups read through each mount.
fn backups() -> MutexGuard<'static, BTreeMap<String, usize>> {
    static BACKUPS: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());
    BACKUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Holds {
    /// Beside the secrets of containers, for the engine that listens there.
    pub fn new(files: Files, engine: &Path) -> Self {
        Self { files, engine: engine.to_owned() }
    }

    /// The path under which the engine finds a place, for a container that is to be made. What lies
    /// at the root of the file system or is [`REPLACED`] keeps its own: nobody but root changes
    /// paths there. So does everything for an agent that is not root, as in `orchctl dev up`.
    ///
    /// # Errors
    /// It cannot be mounted; in words.
    pub fn hold(&self, container: &str, number: usize, place: &Place) -> Result<PathBuf, String> {
        let at_root = place.path.parent().is_none_or(|parent| parent == Path::new("/"));
        let is_below = |places: &[&str]| places.iter().any(|parent| place.path.starts_with(parent));
        if at_root || (is_below(&REPLACED) && !is_below(&SHARED)) || !geteuid().is_root() {
            return Ok(place.path.clone());
        }
        let at = self.files.held()?.join(container).join(number.to_string());
        let notes = self.files.held()?.join(format!("{container}{NOTES}"));
        let noted = fs::create_dir_all(&notes)
            .and_then(|()| fs::write(notes.join(number.to_string()), place.note()?));
        let held = noted.and_then(|()| self.mount(&at, place, false));
        held.map(|()| at).map_err(|error| format!("{} cannot be held: {error}", place.path.display()))
    }

    /// Mounts a volume's directory so that no link in it is followed; links can still be read.
    /// Kernels before 5.10 follow them all the same. An agent that is not root mounts nothing.
    /// Blocks.
    ///
    /// # Errors
    /// It cannot be mounted; in words.
    pub fn hold_for_backup(&self, volume: &str, directory: &Path) -> Result<ForBackup, String> {
        if !geteuid().is_root() {
            return Ok(ForBackup::unheld(directory));
        }
        let failed = |error| format!("{} cannot be mounted for the backup: {error}", directory.display());
        let place = Place::open(directory).map_err(failed)?;
        let name = format!("{volume}.backup");
        let path = self.files.held()?.join(&name).join(directory.file_name().unwrap_or_default());
        let mut backups = backups();
        // One that a killed agent has left is used again. Its restic may still run, and would take
        // all that it has not read yet for removed.
        if inode(&path).ok() != place.inode().ok() {
            // Half made, or of files that a restore has replaced since.
            self.release(&name);
            self.mount(&path, &place, true).inspect_err(|_| self.release(&name)).map_err(failed)?;
        }
        *backups.entry(name.clone()).or_default() += 1;
        Ok(ForBackup { path, held: Some((self.clone(), name)) })
    }

    /// Holds again what was held for a container, until that is [forgotten](Self::forget): the
    /// engine mounts all of its places once more whenever files are copied. Blocks.
    ///
    /// # Errors
    /// One is not what it was, or cannot be mounted; in words.
    pub fn hold_again(&self, container: &str) -> Result<(), String> {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let Ok(held) = self.files.held() else { return Ok(()) };
        for entry in fs::read_dir(held.join(format!("{container}{NOTES}"))).into_iter().flatten().flatten() {
            let note = fs::read_to_string(entry.path()).map_err(|error| error.to_string())?;
            let number = entry.file_name().to_str().and_then(|number| number.parse::<usize>().ok());
            let (Some(number), Some((_, path))) = (number, note.split_once(' ')) else { continue };
            let place =
                Place::open(Path::new(path)).ok().filter(|place| place.note().is_ok_and(|now| now == note));
            let place = place.ok_or_else(|| format!("{path} is another one than the container has"))?;
            let at = held.join(container).join(number.to_string());
            let _turn = ONE_AT_A_TIME.lock();
            if inode(&at).ok() != place.inode().ok() {
                let mounted = self.mount(&at, &place, false);
                mounted.map_err(|error| format!("{path} cannot be held: {error}"))?;
            }
        }
        Ok(())
    }

    /// Lets go of what was held for a container that is gone, and of the notes about it.
    pub fn forget(&self, container: &str) {
        self.release(container);
        if let Ok(held) = self.files.held() {
            // Nothing is ever mounted there. There is none where nothing was held.
            let _ = fs::remove_dir_all(held.join(format!("{container}{NOTES}")));
        }
    }

    /// [Forgets](Self::forget) all containers.
    pub fn forget_all(&self) {
        let Ok(held) = self.files.held() else { return };
        for entry in fs::read_dir(&held).into_iter().flatten().flatten() {
            self.forget(entry.file_name().to_string_lossy().trim_end_matches(NOTES));
        }
        let _ = fs::remove_dir(held);
    }

    /// Lets go of what was held for a container. Harmless when there is nothing.
    pub fn release(&self, container: &str) {
        let Ok(held) = self.files.held() else { return };
        let at = held.join(container);
        if !at.exists() {
            return;
        }
        let released =
            if self.is_seen_by_engine() { release(&at) } else { by_service_manager(&["--at"], &at) };
        if let Err(error) = released {
            tracing::warn!(container, %error, "places of a container are still held");
        }
    }

    /// Has [`remount`] run in a process of its own, since only one without threads can enter a container. Blocks.
    ///
    /// # Errors
    /// That process fails.
    pub fn remount(&self, source: &Path, pid: u32, target: &Path) -> io::Result<()> {
        let words = ["--into", &pid.to_string(), "--source", &source.to_string_lossy(), "--at"];
        if !self.is_seen_by_engine() {
            return by_service_manager(&words, target);
        }
        let said =
            Command::new(crate::host::program::path()?).arg("hold").args(words).arg(target).output()?;
        if said.status.success() {
            Ok(())
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&said.stderr).into_owned()))
        }
    }

    /// Whether a path is one of those at which places are held.
    pub fn is_own(&self, path: &Path) -> bool {
        self.files.held().is_ok_and(|held| path.starts_with(held))
    }

    /// Whether anything is held, or noted.
    pub fn has_any(&self) -> bool {
        let entries = self.files.held().ok().and_then(|held| fs::read_dir(held).ok());
        entries.is_some_and(|mut entries| entries.next().is_some())
    }

    fn mount(&self, at: &Path, place: &Place, no_links: bool) -> io::Result<()> {
        prepare(at, place)?;
        if self.is_seen_by_engine() {
            bind(place, at, no_links)?;
        } else {
            let Inode { device, number } = place.inode()?;
            let path = place.path.to_str().ok_or_else(|| io::Error::other("its path is no text"))?;
            let inode = format!("{device}:{number}");
            let words = ["--no-links", "--source", path, "--inode", &inode, "--at"];
            by_service_manager(&words[usize::from(!no_links)..], at)?;
        }
        // It is seen here if it was mounted for everybody.
        if inode(at)? == place.inode()? {
            Ok(())
        } else {
            Err(io::Error::other("what was mounted is not there"))
        }
    }

    /// Whether the engine sees the mounts that this process makes.
    fn is_seen_by_engine(&self) -> bool {
        // Who began to listen: the engine, or the service manager, whose view the engine has too.
        let listener = UnixStream::connect(&self.engine).and_then(|stream| Ok(socket_peercred(&stream)?.pid));
        let listener = listener.map_or_else(|_| "1".to_owned(), |pid| pid.to_string());
        let view = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
        view("self").is_some_and(|own| view(&listener) == Some(own))
    }
}

/// What is mounted on has to be there, and of the same kind.
fn prepare(at: &Path, place: &Place) -> io::Result<()> {
    let parent = at.parent().unwrap_or(at);
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let made = if place.is_directory()? { fs::create_dir(at) } else { File::create_new(at).map(drop) };
    match made {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

fn by_service_manager(words: &[&str], at: &Path) -> io::Result<()> {
    let mut command = Command::new("systemd-run");
    command.args(["--quiet", "--collect", "--service-type=oneshot", "--"]);
    let said = command.arg(crate::host::program::path()?).arg("hold").args(words).arg(at).output();
    let said = said.map_err(|error| io::Error::other(format!("systemd-run: {error}")))?;
    if said.status.success() {
        return Ok(());
    }
    // What the step itself says goes to the journal.
    let why = String::from_utf8_lossy(&said.stderr);
    let why = if why.trim().is_empty() { "see `journalctl -t orch-agent` on the node" } else { why.trim() };
    Err(io::Error::other(format!("systemd-run: {why}")))
}

/// `orch-agent hold`: a step that an agent may not do itself. With a source, that is mounted if it still is what the agent opened; without
/// one, everything below `at` is released.
///
/// # Errors
/// It is something else by now, or the kernel refuses.
pub fn step(source: Option<&Path>, wanted: Option<&str>, at: &Path, no_links: bool) -> io::Result<()> {
    let Some(source) = source else { return release(at) };
    bind(&reopen(source, wanted)?, at, no_links)
}

/// `orch-agent hold --make`: see [`Place::make_directory`].
///
/// # Errors
/// The source is something else by now, or the file system refuses.
pub fn make_step(source: &Path, wanted: Option<&str>, path: &Path) -> io::Result<()> {
    reopen(source, wanted)?.make_below(path)
}

/// `orch-agent hold --into`: mounts a file in place of the one at `target` in a process's container.
///
/// # Errors
/// The process has ended, or the kernel is older than 5.2.
pub fn remount(source: &Path, pid: u32, target: &Path) -> io::Result<()> {
    let mount = open_tree(CWD, source, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC)?;
    let view = File::open(format!("/proc/{pid}/ns/mnt"))?;
    move_into_link_name_space(view.as_fd(), Some(LinkNameSpaceType::Mount))?;
    unmount(target, UnmountFlags::DETACH)?;
    Ok(move_mount(&mount, "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
}

fn reopen(source: &Path, wanted: Option<&str>) -> io::Result<Place> {
    let place = Place::open(source)?;
    let Inode { device, number } = place.inode()?;
    if wanted != Some(&format!("{device}:{number}")) {
        return Err(io::Error::other(format!("{} is another one by now", source.display())));
    }
    Ok(place)
}

fn bind(place: &Place, at: &Path, no_links: bool) -> io::Result<()> {
    if no_links {
        // Options that are set later reach no other view, such as the agent's; a new mount takes
        // them along.
        let first = at.with_file_name(FIRST);
        prepare(&first, place)?;
        bind(place, &first, false)?;
        let guarded = MountFlags::NOSYMFOLLOW | MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSUID;
        mount_remount(&first, MountFlags::BIND | guarded, "")?;
        mount_bind_recursive(&first, at)?;
    } else {
        mount_bind_recursive(handle(&place.opened), at)?;
    }
    Ok(stop_propagation(at)?)
}

/// A bind of a shared mount, as all are under systemd, is its peer: what is unmounted below the one
/// is unmounted below the other too, such as the machine's NFS below a directory that was held.
fn stop_propagation(at: &Path) -> rustix::io::Result<()> {
    mount_change(at, MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)
}

/// Never looks below what is mounted: that is somebody's data.
fn release(at: &Path) -> io::Result<()> {
    for entry in fs::read_dir(at)?.flatten() {
        let held = entry.path();
        // Again, for what an earlier version held. One that was never mounted is as good.
        let _ = stop_propagation(&held)
            .and_then(|()| unmount(&held, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW));
        if fs::remove_file(&held).is_err() {
            fs::remove_dir(&held)?;
        }
    }
    fs::remove_dir(at)
}

fn inode(path: &Path) -> io::Result<Inode> {
    let found = stat(path)?;
    Ok(Inode { device: found.st_dev, number: found.st_ino })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use model::id::NodeId;

    use super::*;

    /// For an engine that has this process's view, since it is this process.
    fn holds() -> (tempfile::TempDir, Holds, UnixListener) {
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let socket = memory.path().join("engine.sock");
        let engine = UnixListener::bind(&socket).unwrap();
        let holds = Holds::new(Files::new(Some(memory.path()), NodeId(7)), &socket);
        (memory, holds, engine)
    }

    #[test]
    fn a_place_is_what_was_opened_whatever_its_path_comes_to_mean() {
        let data = tempfile::tempdir().unwrap();
        let [good, evil, path] = ["good", "evil", "path"].map(|name| data.path().join(name));
        for (directory, text) in [(&good, "good"), (&evil, "evil")] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join("file"), text).unwrap();
        }
        std::os::unix::fs::symlink(&good, &path).unwrap();
        let place = Place::open(&path).unwrap();
        assert_eq!(place.path, good);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&evil, &path).unwrap();
        fs::rename(&good, data.path().join("moved")).unwrap();
        fs::rename(&evil, &good).unwrap();
        if !geteuid().is_root() {
            eprintln!("not run as root: nothing is mounted");
            return;
        }
        let (_memory, holds, _engine) = holds();
        let at = holds.hold("task.1", 0, &place).unwrap();
        assert_eq!(fs::read_to_string(at.join("file")).unwrap(), "good");
        let file = Place::open(&at.join("file")).unwrap();
        let beside = holds.hold("task.1", 1, &file).unwrap();
        assert_eq!(fs::read_to_string(beside).unwrap(), "good");
        assert!(holds.has_any());
        holds.release("task.1");
        holds.forget("task.1");
        assert!(!holds.has_any() && !at.exists());
        assert_eq!(fs::read_to_string(data.path().join("moved/file")).unwrap(), "good", "the data is there");
    }

    #[test]
    fn what_is_mounted_below_a_place_stays_when_that_is_released_and_it_can_be_held_again() {
        if !geteuid().is_root() {
            eprintln!("not run as root: nothing is mounted");
            return;
        }
        let data = tempfile::tempdir().unwrap();
        let [top, below, nas] = ["top", "top/below", "nas"].map(|name| data.path().join(name));
        [&below, &nas].into_iter().for_each(|directory| fs::create_dir_all(directory).unwrap());
        fs::write(nas.join("file"), "").unwrap();
        mount_bind_recursive(&top, &top).unwrap();
        mount_change(&top, MountPropagationFlags::SHARED).unwrap();
        mount_bind_recursive(&nas, &below).unwrap();
        let ((_memory, holds, _engine), place) = (holds(), Place::open(&top).unwrap());
        let at = holds.hold("task.1", 0, &place).unwrap();
        holds.release("task.1");
        let stays = below.join("file").exists();
        let again = [(); 2].map(|()| holds.hold_again("task.1"));
        let is_held = at.join("below/file").exists();
        holds.release("task.1");
        unmount(&top, UnmountFlags::DETACH).unwrap();
        assert!(stays, "the machine has lost a file system");
        assert!(is_held && !at.exists(), "{again:?}");
        fs::rename(&top, data.path().join("old")).unwrap();
        fs::create_dir(&top).unwrap();
        assert!(holds.hold_again("task.1").unwrap_err().contains("another one"));
        holds.forget_all();
        assert!(!holds.has_any());
    }

    #[test]
    fn a_backup_reads_links_and_follows_none_until_the_last_one_has_ended() {
        if !geteuid().is_root() {
            eprintln!("not run as root: nothing is mounted");
            return;
        }
        let data = tempfile::tempdir().unwrap();
        let [volume, other] = ["_data", "other"].map(|name| data.path().join(name));
        for directory in [&volume, &other] {
            fs::create_dir(directory).unwrap();
            fs::write(directory.join("file"), "").unwrap();
        }
        std::os::unix::fs::symlink(&other, volume.join("link")).unwrap();
        let (_memory, holds, _engine) = holds();
        let [one, two] = [(); 2].map(|()| holds.hold_for_backup("db", &volume).unwrap());
        let path = one.path.clone();
        let end = |backup: ForBackup, left: Option<&usize>| {
            drop(backup);
            while backups().get("db.backup") != left {
                thread::yield_now();
            }
        };
        end(one, Some(&1));
        let seen = ["file", "link/file"].map(|name| path.join(name).exists());
        let link = fs::read_link(path.join("link"));
        end(two, None);
        assert_eq!((seen, link.unwrap()), ([true, false], other));
        assert!(path.ends_with("_data") && !holds.has_any() && volume.join("link/file").exists());
    }

    #[test]
    fn a_backup_takes_no_files_from_one_that_has_outlived_its_agent() {
        if !geteuid().is_root() {
            eprintln!("not run as root: nothing is mounted");
            return;
        }
        let volume = tempfile::tempdir().unwrap();
        fs::write(volume.path().join("file"), "").unwrap();
        let (_memory, holds, _engine) = holds();
        let hold_and_be_killed = || {
            let mut backup = holds.hold_for_backup("left", volume.path()).unwrap();
            backup.held = None;
            backups().remove("left.backup");
            backup.path.clone()
        };
        let path = hold_and_be_killed();
        let working_directory = Place::open(path.parent().unwrap()).unwrap();
        hold_and_be_killed();
        let file = handle(&working_directory.opened).join(path.file_name().unwrap()).join("file");
        let is_there = file.exists();
        holds.forget_all();
        assert!(is_there && !holds.has_any());
    }

    #[test]
    fn the_service_managers_step_mounts_what_the_agent_opened_or_nothing() {
        let data = tempfile::tempdir().unwrap();
        let error = step(Some(data.path()), Some("1:1"), Path::new("/nowhere"), false).unwrap_err();
        assert!(error.to_string().contains("another one by now"), "{error}");
    }
}
