//! Archives of images that people send to this node.
//!
//! What came of one stays when its client or the line goes away, and whoever sends the same archive
//! within a day goes on there.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use model::exec::{Frame, Upload};
use ring::digest::{Context, SHA256};
use rustix::fs::statvfs;
use tokio::task::spawn_blocking;
use tokio_util::io::ReaderStream;

use super::stream::{Cut, FromClient, ToClient};
use crate::{directory::Locked, engine::Engine};

/// In the agent's directory.
pub const DIRECTORY: &str = "uploads";
/// A part that nobody has added to for so long goes.
const KEPT: Duration = Duration::from_secs(24 * 3600);
/// The agent and its neighbours need room on that disk too.
const SPARE: u64 = 1 << 30;
/// With fewer bytes free, no part is kept.
const NEARLY_FULL: u64 = 64 << 20;
const TIDY_EVERY: Duration = Duration::from_secs(60);
const PIECE: usize = 64 << 10;

/// Receives what is missing of an archive, has the engine load it, and answers the images' names.
pub async fn load(
    engine: &Engine,
    upload: &Upload,
    mut from: FromClient<'_>,
    to: ToClient<'_>,
) -> Result<i64, Cut> {
    let agent = engine.agent_directory().ok_or_else(|| Cut::Over("this node takes no images".into()))?;
    let (directory, wanted) = (agent.join(DIRECTORY), upload.clone());
    let opened = blocking(move || Part::open(&directory, &wanted)).await?;
    let mut part = opened.map_err(unkept)?;
    to.send(Frame::Has(part.length)).await?;
    while part.length < upload.size {
        match from.next().await {
            Some(Frame::Data { bytes, .. }) => {
                part = blocking(move || part.with(&bytes)).await?.map_err(unkept)?;
            }
            Some(Frame::End) => return Err(Cut::Over("the archive ended too early".into())),
            Some(_) => {}
            None => return Err(Cut::Gone),
        }
    }
    let expected = upload.digest.to_lowercase();
    let (digest, part) = blocking(move || (part.digest(), part)).await?;
    if digest.map_err(unkept)? != expected {
        blocking(move || part.remove()).await?;
        return Err(Cut::Over("what came is not what was sent: send it again".into()));
    }
    let archive = tokio::fs::File::open(&part.path).await.map_err(unkept)?;
    let loaded = engine.load(ReaderStream::with_capacity(archive, PIECE)).await;
    if let Err(why) = &loaded
        && engine.ping_runtime().await.is_err()
    {
        return Err(Cut::Over(format!("{why}; the node keeps the archive for the same command")));
    }
    blocking(move || part.remove()).await?;
    let names = loaded.map_err(Cut::Over)?.join("\n");
    to.send(Frame::Data { stderr: false, bytes: names.into() }).await?;
    Ok(0)
}

fn unkept(error: io::Error) -> Cut {
    Cut::Over(format!("the archive cannot be kept: {error}"))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Cut> {
    spawn_blocking(work).await.map_err(|error| Cut::Over(error.to_string()))
}

/// What there is of an archive. While it is open nobody else adds to it.
struct Part {
    path: PathBuf,
    file: Locked,
    length: u64,
}

impl Part {
    fn open(directory: &Path, upload: &Upload) -> io::Result<Self> {
        match fs::DirBuilder::new().mode(0o700).create(directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        remove_unwanted(directory, 0)?;
        let path = directory.join(upload.digest.to_lowercase());
        let file = OpenOptions::new().create(true).append(true).read(true).mode(0o600).open(&path)?;
        let file =
            Locked::take(file).ok_or_else(|| io::Error::other("somebody sends it to this node already"))?;
        let mut length = file.0.metadata()?.len();
        if length > upload.size {
            file.0.set_len(0)?;
            length = 0;
        }
        let free = free_bytes(directory)?;
        let missing = upload.size - length;
        if free < missing.saturating_add(SPARE) {
            let message = format!(
                "{missing} bytes are missing, and {} has {free} left, of which 1 GiB has to stay",
                directory.display()
            );
            return Err(io::Error::other(message));
        }
        Ok(Self { path, file, length })
    }

    fn with(mut self, bytes: &[u8]) -> io::Result<Self> {
        if let Err(error) = self.file.0.write_all(bytes) {
            // Most likely the disk is full.
            self.remove();
            return Err(error);
        }
        self.length += bytes.len() as u64;
        Ok(self)
    }

    fn digest(&self) -> io::Result<String> {
        let (mut file, mut context) = (File::open(&self.path)?, Context::new(&SHA256));
        let mut piece = vec![0; PIECE];
        while let read @ 1.. = file.read(&mut piece)? {
            context.update(&piece[..read]);
        }
        Ok(context.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect())
    }

    /// Blocks while gigabytes are freed, which happens when the file is closed.
    fn remove(self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(%error, path = %self.path.display(), "an archive of images stays for a day");
        }
    }
}

/// Removes the parts in an agent's directory that are old, and all when its disk is nearly full.
pub fn tidy_uploads(agent: &Path) {
    match remove_unwanted(&agent.join(DIRECTORY), NEARLY_FULL) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "old archives of images stay")
        }
        _ => {}
    }
}

/// Does that again and again.
pub async fn keep_uploads_tidy(agent: PathBuf) {
    loop {
        tokio::time::sleep(TIDY_EVERY).await;
        let agent = agent.clone();
        drop(spawn_blocking(move || tidy_uploads(&agent)).await);
    }
}

/// Of the parts that nobody sends: the old ones, and all where fewer bytes than `needed` are free.
fn remove_unwanted(directory: &Path, needed: u64) -> io::Result<()> {
    let is_full = free_bytes(directory)? < needed;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let age = entry.metadata()?.modified()?.elapsed().unwrap_or_default();
        if (is_full || age > KEPT)
            && let Some(_held) = Locked::take(File::open(entry.path())?)
        {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn free_bytes(directory: &Path) -> io::Result<u64> {
    let disk = statvfs(directory)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_that_nobody_sends_go_when_they_are_old_or_the_disk_is_full() {
        let place = tempfile::tempdir().unwrap();
        let part =
            |digest: &str| Part::open(place.path(), &Upload { digest: digest.into(), size: 10 }).unwrap();
        let (_sent, left, old) = (part("a"), part("b").path, part("c").path);
        File::open(&old).unwrap().set_modified(std::time::SystemTime::now() - KEPT * 2).unwrap();
        remove_unwanted(place.path(), 0).unwrap();
        assert_eq!((left.exists(), old.exists()), (true, false));
        remove_unwanted(place.path(), u64::MAX).unwrap();
        assert_eq!((place.path().join("a").exists(), left.exists()), (true, false));
    }

    #[test]
    fn an_archive_goes_on_where_it_was_cut_and_one_client_at_a_time_sends_it() {
        let place = tempfile::tempdir().unwrap();
        let upload = Upload { digest: "AB".repeat(32), size: 10 };
        let part = Part::open(place.path(), &upload).unwrap().with(b"hello").unwrap();
        assert!(Part::open(place.path(), &upload).is_err(), "it is being sent");
        drop(part);
        let part = Part::open(place.path(), &upload).unwrap();
        assert_eq!(part.length, 5);
        assert_eq!(
            part.digest().unwrap(),
            "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"
        );
    }
}
