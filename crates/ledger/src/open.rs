//! Opening, and setting aside what does not open.
//!
//! sled meets some damage with an error and some with a panic, which ends a daemon that was built to abort. Therefore a
//! mark is left before each try and taken away after it: who finds many marks knows that opening kills, and sets aside.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
};

use crate::{Ledger, LedgerError, Opened, room};

/// Small: the ledger is read once at the start and written afterwards.
const CACHE_BYTES: u64 = 2 << 20;
/// Power cuts and kills end a try too, even several in a row: a host that boots badly, an impatient person. Without
/// managers a ledger that was set aside costs every task until they are back, so it takes more than bad luck; a supervisor
/// that waits a second between two starts gets there in eight.
const FATAL_TRIES: u8 = 8;

impl Ledger {
    /// Opens the ledger in a directory, making it when there is none.
    ///
    /// # Errors
    /// [`LedgerError::Busy`] when another process has it; otherwise the directory cannot be used at all.
    pub fn open(directory: &Path) -> Result<Opened, LedgerError> {
        room::release(directory);
        let mark = directory.with_extension("opening");
        let tries = tries_so_far(&mark);
        if tries < FATAL_TRIES {
            leave_mark(&mark, tries + 1)?;
            match try_open(directory) {
                Ok(ledger) => {
                    fs::remove_file(&mark)?;
                    return Ok(Opened { ledger, set_aside: None });
                }
                Err(error) if is_no_damage(&error) => {
                    fs::remove_file(&mark)?;
                    return Err(error);
                }
                Err(error) => return start_anew(directory, &mark, error.to_string()),
            }
        }
        start_anew(directory, &mark, format!("opening it ended the process {FATAL_TRIES} times"))
    }
}

/// Whether the ledger may well open later: another process has it, or the machine lacks something.
fn is_no_damage(error: &LedgerError) -> bool {
    /// ENFILE and EMFILE, which have no kind.
    const NO_DESCRIPTORS: [Option<i32>; 2] = [Some(23), Some(24)];
    match error {
        LedgerError::Io(error) | LedgerError::Storage(sled::Error::Io(error)) => {
            use io::ErrorKind::{OutOfMemory, QuotaExceeded, ReadOnlyFilesystem, StorageFull};
            matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem | OutOfMemory)
                || NO_DESCRIPTORS.contains(&error.raw_os_error())
        }
        error => matches!(error, LedgerError::Busy),
    }
}

/// The mark's size is the number of tries.
fn tries_so_far(mark: &Path) -> u8 {
    fs::metadata(mark).map_or(0, |metadata| u8::try_from(metadata.len()).unwrap_or(u8::MAX))
}

fn leave_mark(mark: &Path, tries: u8) -> io::Result<()> {
    let file = File::create(mark)?;
    // Without contents, so that it takes no room on a full disk.
    file.set_len(tries.into())?;
    file.sync_all()
}

fn try_open(directory: &Path) -> Result<Ledger, LedgerError> {
    // sled's files are for everybody to read, and the directory above may be open too. A failure
    // here is no reason to set a ledger aside: sled tells whether the directory can be used.
    drop(fs::create_dir_all(directory));
    // An earlier release may have set one aside that is still open.
    for closed in [directory, &directory.with_extension("damaged")] {
        drop(fs::set_permissions(closed, Permissions::from_mode(0o700)));
    }
    // What an opening has left that a full disk or a power cut has ended; sled would take it for
    // damage (tests/upstream/sled-reads-its-unfinished-snapshot.sh).
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|ending| ending == "generating") {
            fs::remove_file(entry.path())?;
        }
    }
    let config = sled::Config::new().path(directory).cache_capacity(CACHE_BYTES).flush_every_ms(None);
    let opened = panic::catch_unwind(AssertUnwindSafe(|| config.open()));
    let panicked = |_| Err(sled::Error::ReportableBug("it panicked while it was opened".to_owned()));
    let db = opened.unwrap_or_else(panicked).map_err(busy_or_broken)?;
    let file = OpenOptions::new().write(true).open(directory.join("db"))?;
    let ledger = Ledger { db, file, reserve: room::reserve(directory) };
    ledger.sync()?;
    sync_directory(directory)?;
    if let Some(parent) = directory.parent() {
        sync_directory(parent)?;
    }
    Ok(ledger)
}

fn busy_or_broken(error: sled::Error) -> LedgerError {
    match &error {
        sled::Error::Io(io) if io.to_string().contains("could not acquire lock") => LedgerError::Busy,
        _ => LedgerError::Storage(error),
    }
}

/// Only the newest damaged ledger is kept: they never fill the disk.
fn start_anew(directory: &Path, mark: &Path, reason: String) -> Result<Opened, LedgerError> {
    let aside: PathBuf = directory.with_extension("damaged");
    if aside.exists() {
        fs::remove_dir_all(&aside)?;
    }
    fs::rename(directory, &aside)?;
    let ledger = try_open(directory)?;
    fs::remove_file(mark)?;
    Ok(Opened { ledger, set_aside: Some((aside, reason)) })
}

fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
