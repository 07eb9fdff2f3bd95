//! A real browser, driven by a script in Python.

use std::process::Command;

use anyhow::{Result, anyhow};

use crate::binaries::workspace;
use crate::cluster::Cluster;
use crate::command::run;
use crate::python;

const SELENIUM: &str = "selenium";
const SCRIPT: &str = "tests/tests/dashboard/browser.py";

/// A login link. It is short-lived, so the browser's driver is installed first.
///
/// # Errors
/// The driver cannot be installed, or the managers refuse the link.
pub fn login_link(cluster: &Cluster) -> Result<String> {
    python::packages(&[SELENIUM])?;
    cluster.ctl().ok(&["dashboard", "--print"])
}

/// What a function of the script does in a browser; returns what it printed.
///
/// # Errors
/// It fails; with the last words of the cluster.
pub fn browse(cluster: &Cluster, function: &str, words: &[&str]) -> Result<String> {
    let mut command = Command::new("python3");
    command
        .arg(workspace().join(SCRIPT))
        .arg(function)
        .args(words)
        .env("PYTHONPATH", python::packages(&[SELENIUM])?);
    // Its profile ends with the cluster.
    command.env("TMPDIR", cluster.dir()).env("HOME", cluster.dir());
    // The cause comes first: CI shows no more than the beginning of a long message.
    run(&mut command).map_err(|error| anyhow!("{error:#}\n{}", cluster.last_words()))
}
