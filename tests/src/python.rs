//! Programs and libraries of PyPI that tests run.

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use anyhow::Result;

use crate::command::{cache, call, run};

/// A value for `PYTHONPATH` with these packages, such as `docker==7.2.0`; their programs are in its `bin`. Fetched once for
/// all clones on this machine.
///
/// # Errors
/// No registry answers.
pub fn packages(wanted: &[&str]) -> Result<PathBuf> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _fetching = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    // What is compiled for one version of Python does not load in another.
    let python = call("python3", &["-c", "import sys; print(sys.implementation.cache_tag)"])?;
    let place = cache()?.join(python.trim()).join(wanted.join("+"));
    if !place.is_dir() {
        let unfinished = place.with_extension(std::process::id().to_string());
        run(Command::new("pip3").args(["install", "--quiet", "--target"]).arg(&unfinished).args(wanted))?;
        std::fs::rename(&unfinished, &place)?;
    }
    Ok(place)
}
