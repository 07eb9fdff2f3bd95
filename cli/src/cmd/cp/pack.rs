//! Packs files for a container. There they are root's, as with `docker cp`; modes, times and links are kept.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata},
    io::{self, Read as _, Write},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use tar::{Builder, EntryType, Header};

use super::pieces::Sink;
use crate::exit::Failure;

/// Packs a file or a directory with all below, under its own name or that of the place that it goes to.
///
/// # Errors
/// Something of it cannot be read.
pub fn pack(from: &Path, to: Option<&Path>, sink: Sink) -> Result<(), Failure> {
    let packed = write(from, to, sink.writer());
    packed.map_err(|(path, error)| {
        let message = format!("cannot copy {}: {error}", path.display());
        sink.fail_now(&message);
        Failure::error(message)
    })
}

type Problem = (PathBuf, io::Error);

fn write(from: &Path, to: Option<&Path>, sink: impl Write) -> Result<(), Problem> {
    let at = |path: &Path| {
        let path = path.to_owned();
        move |error| (path, error)
    };
    // `..` has no name of its own, and a link that is named means what it leads to.
    let whole = from.canonicalize().map_err(at(from))?;
    let name = to.and_then(Path::file_name).or(from.file_name()).or(whole.file_name());
    // Of `DIR/.` a directory that exists gets what is inside, and keeps its own owner and mode.
    let is_inside =
        to.is_none() && from.to_string_lossy().trim_end_matches('/').rsplit('/').next() == Some(".");
    let name = name.filter(|_| !is_inside).map(PathBuf::from).unwrap_or_default();
    let mut archive = Builder::new(sink);
    let mut left = vec![(whole, name)];
    let mut first_names = BTreeMap::<_, PathBuf>::new();
    while let Some((path, name)) = left.pop() {
        let about = fs::symlink_metadata(&path).map_err(at(&path))?;
        let inode = (about.dev(), about.ino());
        let original = first_names.get(&inode).map(PathBuf::as_path);
        if !name.as_os_str().is_empty() {
            one(&mut archive, &path, &name, &about, original).map_err(at(&path))?;
        }
        if about.is_file() && about.nlink() > 1 {
            first_names.entry(inode).or_insert_with(|| name.clone());
        }
        if about.is_dir() {
            for entry in fs::read_dir(&path).map_err(at(&path))? {
                let entry = entry.map_err(at(&path))?;
                left.push((entry.path(), name.join(entry.file_name())));
            }
        }
    }
    archive.finish().map_err(at(from))
}

/// `original`: the name under which the same file is in the archive already.
fn one(
    archive: &mut Builder<impl Write>,
    path: &Path,
    name: &Path,
    about: &Metadata,
    original: Option<&Path>,
) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_metadata(about);
    // The library writes a time before 1970 as one that the engine refuses.
    header.set_mtime(about.mtime().try_into().unwrap_or(0));
    header.set_uid(0);
    header.set_gid(0);
    if let Some(original) = original {
        header.set_entry_type(EntryType::Link);
        header.set_size(0);
        return archive.append_link(&mut header, name, original);
    }
    let kind = about.file_type();
    if kind.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        header.set_size(0);
        return archive.append_link(&mut header, name, fs::read_link(path)?);
    }
    if kind.is_dir() {
        return archive.append_data(&mut header, name, io::empty());
    }
    if kind.is_socket() || kind.is_fifo() || kind.is_block_device() || kind.is_char_device() {
        return Err(io::Error::other("it is neither a file nor a directory"));
    }
    // One that grows meanwhile, such as a log, is copied as long as it was.
    let mut file = File::open(path)?.take(about.len());
    archive.append_data(&mut header, name, &mut file)?;
    if file.limit() > 0 { Err(io::Error::other("it became shorter while it was read")) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use tar::Archive;

    use super::*;

    #[test]
    fn a_time_before_1970_is_packed_as_its_beginning() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_modified(std::time::UNIX_EPOCH - std::time::Duration::from_secs(3_600)).unwrap();
        let mut archive = Vec::new();
        write(file.path(), None, &mut archive).unwrap();
        let mut archive = Archive::new(&archive[..]);
        assert_eq!(archive.entries().unwrap().next().unwrap().unwrap().header().mtime().unwrap(), 0);
    }

    #[test]
    fn a_directory_is_packed_under_its_own_name_or_the_one_that_it_gets() {
        let here = tempfile::tempdir().unwrap();
        let log = here.path().join("log");
        fs::create_dir_all(log.join("old")).unwrap();
        fs::write(log.join("old/a"), "text").unwrap();
        std::os::unix::fs::symlink("old/a", log.join("b")).unwrap();
        let (inside, new) = (log.join("."), Some(Path::new("/srv/new")));
        for (from, to, top) in
            [(&log, None, "log"), (&log, new, "new"), (&inside, None, ""), (&inside, new, "new")]
        {
            let mut archive = Vec::new();
            write(from, to, &mut archive).unwrap();
            let mut archive = Archive::new(&archive[..]);
            let mut names: Vec<String> = Vec::new();
            for entry in archive.entries().unwrap() {
                let entry = entry.unwrap();
                assert_eq!((entry.header().uid().unwrap(), entry.header().gid().unwrap()), (0, 0));
                let link = entry.link_name().unwrap().map(|link| format!(" {}", link.display()));
                names.push(format!("{}{}", entry.path().unwrap().display(), link.unwrap_or_default()));
            }
            names.sort();
            let expected = ["", "/b old/a", "/old", "/old/a"].map(|rest| format!("{top}{rest}"));
            let expected = expected.iter().map(|name| name.trim_start_matches('/'));
            assert_eq!(names, expected.filter(|name| !name.is_empty()).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_second_name_of_a_file_is_packed_as_a_hard_link_to_the_first() {
        let here = tempfile::tempdir().unwrap();
        fs::write(here.path().join("a"), "text").unwrap();
        fs::hard_link(here.path().join("a"), here.path().join("b")).unwrap();
        let mut archive = Vec::new();
        write(here.path(), Some(Path::new("/srv/new")), &mut archive).unwrap();
        let there = tempfile::tempdir().unwrap();
        Archive::new(&archive[..]).unpack(there.path()).unwrap();
        let [a, b] = ["new/a", "new/b"].map(|name| fs::metadata(there.path().join(name)).unwrap());
        assert_eq!((a.ino(), a.len()), (b.ino(), 4));
    }
}
