//! A preloaded library between a daemon and the kernel: a sync that fails or hangs, slow reads,
//! a wall clock that jumps, an accept that hangs, switched from here.
//!
//! Rejected: error-injecting block devices (device mapper is missing on most runners) and setting the machine's clock.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::command::run;

const SOURCE: &str = include_str!("shim.c");
/// The size of `struct orders` in `shim.c`; the offsets of its fields follow.
const ORDERS: u64 = 40;
const SYNC_AT: u64 = 8;
const ACCEPT_AT: u64 = 16;
const MONOTONIC_AT: u64 = 24;
const READ_DELAY_AT: u64 = 32;

/// One daemon's shim.
#[derive(Debug)]
pub struct Shim {
    library: PathBuf,
    orders: PathBuf,
    file: File,
}

impl Shim {
    /// Compiles the library into `dir` and returns where it is.
    ///
    /// # Errors
    /// There is no gcc that knows C23.
    pub fn compile(dir: &Path) -> Result<PathBuf> {
        let (source, library) = (dir.join("shim.c"), dir.join("shim.so"));
        std::fs::write(&source, SOURCE)?;
        let mut gcc = Command::new("gcc");
        run(gcc.args(["-std=gnu23", "-O1", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source))?;
        Ok(library)
    }

    /// A shim that changes nothing yet; `orders` is the file that it is switched by.
    ///
    /// # Errors
    /// The file cannot be made.
    pub fn new(library: &Path, orders: PathBuf) -> Result<Shim> {
        let file = File::create(&orders).with_context(|| orders.display().to_string())?;
        file.set_len(ORDERS)?;
        Ok(Shim { library: library.to_owned(), orders, file })
    }

    /// Compiles the library into `dir` and creates a shim for the program called `name`.
    ///
    /// # Errors
    /// As [`Shim::compile`] and [`Shim::new`].
    pub fn create(dir: &Path, name: &str) -> Result<Shim> {
        // A directory of its own, because compiling overwrites a library that may be loaded.
        let dir = dir.join(format!("shim-{name}"));
        std::fs::create_dir(&dir)?;
        Shim::new(&Shim::compile(&dir)?, dir.join("orders"))
    }

    /// Moves the wall clock by so many seconds from the true time.
    ///
    /// # Errors
    /// The file is gone.
    pub fn set_clock(&self, offset_s: i64) -> Result<()> {
        Ok(self.file.write_all_at(&offset_s.to_ne_bytes(), 0)?)
    }

    /// Sets the monotonic clocks ahead of the true ones, so that timeouts expire without waiting. The
    /// program notices when it next wakes up. The offset must never shrink.
    ///
    /// # Errors
    /// The file is gone.
    pub fn skip_time(&self, ahead: Duration) -> Result<()> {
        Ok(self.file.write_all_at(&ahead.as_secs().to_ne_bytes(), MONOTONIC_AT)?)
    }

    /// Delays each read of 128 KiB or more from a file, as a slow disk does.
    ///
    /// # Errors
    /// The file is gone.
    pub fn delay_large_reads(&self, delay: Duration) -> Result<()> {
        Ok(self.file.write_all_at(&i64::try_from(delay.as_millis())?.to_ne_bytes(), READ_DELAY_AT)?)
    }

    /// Makes every sync fail, or succeed again.
    ///
    /// # Errors
    /// The file is gone.
    pub fn fail_syncs(&self, fail: bool) -> Result<()> {
        self.order_syncs(i64::from(fail))
    }

    /// Makes syncs wait, or go on.
    ///
    /// # Errors
    /// The file is gone.
    pub fn hang_syncs(&self, hang: bool) -> Result<()> {
        self.order_syncs(if hang { 2 } else { 0 })
    }

    /// Makes a thread that has accepted a TCP connection write "accept hangs" and wait, or go on.
    ///
    /// # Errors
    /// The file is gone.
    pub fn hang_accepts(&self, hang: bool) -> Result<()> {
        Ok(self.file.write_all_at(&i64::from(hang).to_ne_bytes(), ACCEPT_AT)?)
    }

    fn order_syncs(&self, order: i64) -> Result<()> {
        Ok(self.file.write_all_at(&order.to_ne_bytes(), SYNC_AT)?)
    }

    /// Puts it under a program that is not a daemon, such as `orchctl`.
    pub fn put_under(&self, command: &mut Command) {
        command.envs(self.environment());
    }

    pub(crate) fn environment(&self) -> [(&'static str, &Path); 2] {
        [("LD_PRELOAD", &self.library), ("ORCH_SHIM", &self.orders)]
    }
}
