//! Programs and libraries of PyPI that tests run, at the versions in `python-constraints.txt`.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::binaries::workspace;
use crate::command::{cached, call, run};

/// A value for `PYTHONPATH` with these packages, such as `docker`; their programs are in its `bin`. Fetched once for
/// all clones on this machine.
///
/// # Errors
/// No registry answers.
pub fn packages(names: &[&str]) -> Result<PathBuf> {
    // What is compiled for one version of Python does not load in another.
    let python = call("python3", &["-c", "import sys; print(sys.implementation.cache_tag)"])?;
    let constraints = workspace().join("tests/python-constraints.txt");
    let mut versions = DefaultHasher::new();
    std::fs::read(&constraints)?.hash(&mut versions);
    cached(&python, &format!("{}-{:016x}", names.join("+"), versions.finish()), |directory| {
        let mut install = Command::new("python3");
        install.args(["-m", "pip", "install", "--quiet", "--constraint"]).arg(&constraints);
        run(install.arg("--target").arg(directory).args(names)).map(drop)
    })
}
