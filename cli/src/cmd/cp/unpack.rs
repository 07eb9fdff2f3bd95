//! Unpacks what a container sent. It may be anybody's: nothing is written outside of the target, whatever names and links say.

use std::{
    collections::BTreeSet,
    error::Error as _,
    ffi::OsStr,
    fs::{self, Permissions},
    io::{self, Read},
    iter::successors,
    os::unix::fs::PermissionsExt as _,
    path::{Component, Path, PathBuf},
};

use tar::{Archive, Entry, Unpacked};

use crate::{exit::Failure, output};

/// Unpacks an archive of `path` as `cp` would copy it: into `to` if that is a directory, else as `to`.
///
/// # Errors
/// The archive is not whole, a name leads elsewhere, or the disk refuses.
pub fn unpack(archive: impl Read, path: &str, to: &Path) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::error(format!("{}: {error}", to.display()));
    let path = path.trim_end_matches('/');
    let is_inside = path.ends_with("/.") || path.is_empty();
    let top = Path::new(path).file_name().filter(|_| !is_inside);
    if to.is_dir() {
        return all(archive, top, to).map_err(|error| failed(&error));
    }
    // The copy is renamed to its place, which would replace a device or a link instead of writing to it.
    let resolved = fs::canonicalize(to);
    let to = resolved.as_deref().unwrap_or(to);
    if fs::symlink_metadata(to).is_ok_and(|found| !found.is_file()) {
        return Err(failed(&"it is neither a directory nor a regular file"));
    }
    let parent = to.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // Beside the target, so that it gets its name in one step, and only when it is whole.
    let beside = Beside::new(parent).map_err(|error| failed(&error))?;
    all(archive, top, &beside.0).map_err(|error| failed(&error))?;
    let unpacked = if is_inside {
        beside.0.clone()
    } else {
        let only = fs::read_dir(&beside.0).and_then(|mut all| all.next().transpose());
        only.map_err(|error| failed(&error))?.ok_or_else(|| failed(&"nothing came"))?.path()
    };
    moved(&unpacked, to).map_err(|error| failed(&error))
}

/// Gives a file or directory its place. A directory that nobody may write cannot be moved either.
fn moved(from: &Path, to: &Path) -> io::Result<()> {
    let about = fs::symlink_metadata(from)?;
    if !about.is_dir() {
        return fs::rename(from, to);
    }
    fs::set_permissions(from, Permissions::from_mode(0o700))?;
    fs::rename(from, to)?;
    fs::set_permissions(to, about.permissions())
}

/// A directory that goes when it is done with.
struct Beside(PathBuf);

impl Beside {
    fn new(parent: &Path) -> io::Result<Self> {
        let at = parent.join(format!(".orchctl-{}", std::process::id()));
        fs::create_dir(&at)?;
        Ok(Self(at))
    }
}

impl Drop for Beside {
    fn drop(&mut self) {
        // It may have become the target.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// `top`: the name that was asked for; `None`: all that is in a directory.
fn all(archive: impl Read, top: Option<&OsStr>, into: &Path) -> io::Result<()> {
    let mut archive = Archive::new(archive);
    let mut directories = Vec::new();
    let mut skipped = BTreeSet::new();
    for entry in archive.entries()? {
        let entry = entry?;
        // They get their modes and times last: one that may not be written could take nothing.
        if entry.header().entry_type().is_dir() {
            below(&entry.path()?, top, into)?;
            directories.push(entry);
        } else if is_special(&entry, &skipped)? {
            let name = below(&entry.path()?, top, into)?;
            let why = format!("{name:?} is a FIFO or a device, and is not copied");
            if top == Some(name.as_os_str()) {
                return Err(io::Error::other(why));
            }
            output::warn(why);
            skipped.insert(entry.path()?.into_owned());
        } else {
            one(entry, top, into)?;
        }
    }
    directories.sort_by(|a, b| b.path_bytes().cmp(&a.path_bytes()));
    // Their names are checked again: a link may have come after them.
    directories.into_iter().try_for_each(|entry| one(entry, top, into))
}

/// A FIFO or a device, of which the library would make an empty file, or a hard link to one.
fn is_special(entry: &Entry<'_, impl Read>, skipped: &BTreeSet<PathBuf>) -> io::Result<bool> {
    let kind = entry.header().entry_type();
    if kind.is_hard_link() {
        return Ok(entry.link_name()?.is_some_and(|original| skipped.contains(&*original)));
    }
    Ok(kind.is_fifo() || kind.is_character_special() || kind.is_block_special())
}

/// A name of the archive below `into`. The library only keeps an entry within `into`, which may be
/// somebody's home.
fn below(name: &Path, top: Option<&OsStr>, into: &Path) -> io::Result<PathBuf> {
    let name: PathBuf =
        name.components().filter(|part| !matches!(part, Component::RootDir | Component::CurDir)).collect();
    let mut around = name.ancestors().skip(1).filter(|directory| !directory.as_os_str().is_empty());
    let why = if name.components().any(|part| part == Component::ParentDir) {
        "leads out of the target"
    } else if top.is_some_and(|top| !name.starts_with(top)) {
        "was not asked for"
    } else if around.any(|directory| into.join(directory).is_symlink()) {
        "would be written through a link"
    } else {
        return Ok(name);
    };
    Err(io::Error::other(format!("{name:?} {why}")))
}

fn one(mut entry: Entry<'_, impl Read>, top: Option<&OsStr>, into: &Path) -> io::Result<()> {
    let name = below(&entry.path()?, top, into)?;
    let kind = entry.header().entry_type();
    let link = entry.link_name()?.unwrap_or_default().into_owned();
    if kind.is_symlink() && top == Some(name.as_os_str()) {
        // The next copy to the same target would take it for the user's own, and follow it.
        return Err(io::Error::other(format!("{name:?} is a link: copy what it leads to, {link:?}")));
    }
    if kind.is_hard_link() {
        let linked = hard_link(&into.join(below(&link, top, into)?), &into.join(&name));
        return linked.map_err(|error| io::Error::other(format!("{name:?}, a link to {link:?}: {error}")));
    }
    // The library's own message names only the file.
    let with_cause = |error: io::Error| match successors(error.source(), |&cause| cause.source()).last() {
        Some(cause) => io::Error::other(format!("{error}: {cause}")),
        None => error,
    };
    if !kind.is_file() || name.as_os_str().is_empty() {
        return entry.unpack_in(into).map(drop).map_err(with_cause);
    }
    let place = into.join(&name);
    place.parent().map_or(Ok(()), fs::create_dir_all)?;
    // It takes the place of an older one only when it is whole.
    let part = place.with_file_name(format!(".orchctl-{}.part", std::process::id()));
    let written = entry.unpack(&part).map_err(with_cause).and_then(|unpacked| {
        // NFS tells of an exceeded quota only now, and dropping the file would ignore that.
        if let Unpacked::File(file) = unpacked {
            nix::unistd::close(file)?;
        }
        fs::rename(&part, &place)
    });
    written.map_err(|error| {
        let _ = fs::remove_file(&part);
        io::Error::other(format!("{name:?}: {error}"))
    })
}

/// The library makes no room for one, follows an original that is a symbolic link, and looks for
/// `/bin/sh`, as an archive of `/` names it, on this machine.
fn hard_link(original: &Path, place: &Path) -> io::Result<()> {
    place.parent().map_or(Ok(()), fs::create_dir_all)?;
    if fs::symlink_metadata(place).is_ok() {
        fs::remove_file(place)?;
    }
    fs::hard_link(original, place)
}

#[cfg(test)]
mod tests {
    use tar::{Builder, EntryType, Header};

    use super::*;

    /// An archive with these entries: a kind, a name, and what a link leads to or a file holds.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new());
        for (kind, name, what) in entries {
            let mut header = Header::new_gnu();
            header.set_entry_type(*kind);
            header.set_mode(if *kind == EntryType::Directory { 0o555 } else { 0o640 });
            header.set_mtime(1_000_000_000);
            // As somebody writes it who means harm.
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            let is_file = *kind == EntryType::Regular;
            if !is_file && !what.is_empty() {
                header.as_old_mut().linkname[..what.len()].copy_from_slice(what.as_bytes());
            }
            let data = if is_file { what.as_bytes() } else { &[] };
            header.set_size(data.len() as u64);
            header.set_cksum();
            builder.append(&header, data).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn a_directory_comes_with_its_modes_times_and_links() {
        let here = tempfile::tempdir().unwrap();
        let log = archive(&[
            (EntryType::Directory, "log/", ""),
            (EntryType::Regular, "log/a", "text"),
            (EntryType::Symlink, "log/b", "a"),
        ]);
        for (to, found) in [("new", "new"), ("", "log")] {
            unpack(&log[..], "/var/log", &here.path().join(to)).unwrap();
            let found = here.path().join(found);
            assert_eq!(fs::read_to_string(found.join("b")).unwrap(), "text");
            assert_eq!(fs::read_link(found.join("b")).unwrap(), Path::new("a"));
            let file = fs::metadata(found.join("a")).unwrap();
            assert_eq!(file.permissions().mode() & 0o777, 0o640);
            let age = file.modified().unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
            assert_eq!(age.as_secs(), 1_000_000_000);
            assert_eq!(fs::metadata(&found).unwrap().permissions().mode() & 0o777, 0o555);
        }
        assert_eq!(fs::read_dir(here.path()).unwrap().count(), 2, "nothing else is left");
    }

    #[test]
    fn all_that_is_in_a_directory_comes_however_it_is_named() {
        let both = archive(&[(EntryType::Regular, "a", ""), (EntryType::Regular, "b", "")]);
        for path in ["/log/.", "/log/./", "/"] {
            let here = tempfile::tempdir().unwrap();
            unpack(&both[..], path, &here.path().join("new")).unwrap();
            assert_eq!(fs::read_dir(here.path().join("new")).unwrap().count(), 2, "{path}");
        }
    }

    #[test]
    fn a_second_copy_replaces_hard_links_and_a_failure_names_its_cause() {
        let here = tempfile::tempdir().unwrap();
        for text in ["old", "new"] {
            let both = archive(&[(EntryType::Regular, "h/a", text), (EntryType::Link, "h/b", "h/a")]);
            unpack(&both[..], "/h", here.path()).unwrap();
            assert_eq!(fs::read_to_string(here.path().join("h/b")).unwrap(), text);
        }
        let failure = unpack(&archive(&[(EntryType::Regular, "h", "")])[..], "/h", here.path()).unwrap_err();
        assert!(failure.message.contains("os error"), "{failure}");
    }

    #[test]
    fn a_copy_that_is_cut_off_leaves_the_file_of_before() {
        let here = tempfile::tempdir().unwrap();
        let file = here.path().join("dump.sql");
        fs::write(&file, "of yesterday").unwrap();
        let whole = archive(&[(EntryType::Regular, "dump.sql", "of today")]);
        for to in [here.path(), &file] {
            unpack(&whole[..512 + 4], "/dump.sql", to).unwrap_err();
            assert_eq!(fs::read_to_string(&file).unwrap(), "of yesterday");
            assert_eq!(fs::read_dir(here.path()).unwrap().count(), 1);
        }
    }

    #[test]
    fn a_hard_link_leads_to_what_was_copied_and_to_nothing_else() {
        let home = tempfile::tempdir().unwrap();
        let root = archive(&[
            (EntryType::Regular, "/bin/a", "text"),
            (EntryType::Link, "/sbin/b", "/bin/a"),
            (EntryType::Symlink, "/bin/c", "/nowhere"),
            (EntryType::Link, "/bin/d", "/bin/c"),
        ]);
        unpack(&root[..], "/", home.path()).unwrap();
        assert_eq!(fs::read_to_string(home.path().join("sbin/b")).unwrap(), "text");
        assert_eq!(fs::read_link(home.path().join("bin/d")).unwrap(), Path::new("/nowhere"));
        for original in ["bin/a", "log/../bin/a", "log/up/bin/a"] {
            let log = archive(&[(EntryType::Symlink, "log/up", ".."), (EntryType::Link, "log/x", original)]);
            unpack(&log[..], "/log", home.path()).unwrap_err();
        }
    }

    #[test]
    fn nothing_is_written_outside_of_the_target() {
        let here = tempfile::tempdir().unwrap();
        let (target, outside) = (here.path().join("target"), here.path().join("outside"));
        fs::create_dir(&target).unwrap();
        fs::create_dir(&outside).unwrap();
        let place = outside.to_str().unwrap();
        for entries in [
            vec![(EntryType::Regular, "../outside/x", "evil")],
            vec![(EntryType::Symlink, "a", place), (EntryType::Regular, "a/x", "evil")],
            vec![(EntryType::Symlink, "b", "../outside"), (EntryType::Regular, "b/x", "evil")],
        ] {
            unpack(&archive(&entries)[..], "/a/.", &target).unwrap_err();
            assert_eq!(fs::read_dir(&outside).unwrap().count(), 0, "{entries:?}");
        }
    }

    #[test]
    fn a_copy_changes_only_what_was_asked_for_whatever_an_earlier_one_has_left() {
        let home = tempfile::tempdir().unwrap();
        let own = home.path().join("own");
        fs::create_dir(&own).unwrap();
        unpack(&archive(&[(EntryType::Symlink, "log/d", "../own")])[..], "/log", home.path()).unwrap();
        for name in ["log/d/x", "own/x"] {
            unpack(&archive(&[(EntryType::Regular, name, "text")])[..], "/log", home.path()).unwrap_err();
            assert_eq!(fs::read_dir(&own).unwrap().count(), 0, "{name}");
        }
        let (link, dump) = (archive(&[(EntryType::Symlink, "dump", "own")]), home.path().join("dump"));
        for to in [home.path(), dump.as_path()] {
            let failure = unpack(&link[..], "/tmp/dump", to).unwrap_err();
            assert!(failure.message.contains("is a link") && !dump.is_symlink(), "{failure}");
        }
    }

    #[test]
    fn a_directory_is_not_made_through_a_link_that_comes_after_it() {
        let home = tempfile::tempdir().unwrap();
        let log = archive(&[(EntryType::Directory, "log/d/own/", ""), (EntryType::Symlink, "log/d", "..")]);
        let failure = unpack(&log[..], "/log", home.path()).unwrap_err();
        assert!(failure.message.contains("through a link") && !home.path().join("own").exists(), "{failure}");
    }

    #[test]
    fn a_link_is_written_through_and_a_special_file_is_left_alone() {
        let here = tempfile::tempdir().unwrap();
        let [real, link, socket] = ["real", "link", "socket"].map(|name| here.path().join(name));
        let file = archive(&[(EntryType::Regular, "a", "new")]);
        fs::write(&real, "old").unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        unpack(&file[..], "/a", &link).unwrap();
        assert!(link.is_symlink() && fs::read(&real).unwrap() == b"new");
        let _listening = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        unpack(&file[..], "/a", &socket).unwrap_err();
    }

    #[test]
    fn an_archive_that_breaks_off_leaves_nothing() {
        let here = tempfile::tempdir().unwrap();
        let file = archive(&[(EntryType::Regular, "a", &"x".repeat(4_000))]);
        unpack(&file[..2_000], "/a", &here.path().join("new")).unwrap_err();
        assert_eq!(fs::read_dir(here.path()).unwrap().count(), 0);
    }

    #[test]
    fn fifos_and_devices_do_not_come_as_empty_files() {
        let here = tempfile::tempdir().unwrap();
        let run = archive(&[
            (EntryType::Fifo, "run/fifo", ""),
            (EntryType::Link, "run/same", "run/fifo"),
            (EntryType::Char, "run/null", ""),
            (EntryType::Block, "run/disk", ""),
            (EntryType::Regular, "run/pid", "1"),
        ]);
        unpack(&run[..], "/run", here.path()).unwrap();
        assert_eq!(fs::read_dir(here.path().join("run")).unwrap().count(), 1);
        unpack(&archive(&[(EntryType::Fifo, "fifo", "")])[..], "/fifo", here.path()).unwrap_err();
    }
}
