//! Tools for cargo: installed into a cache of their own, so that nothing of the user's changes.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use tests::command::{cached, cargo, run};

/// The version that deny.toml is written for.
const DENY_VERSION: &str = "0.19.0";

/// `cargo deny`, installed on first use: conda-forge's build where the machine has micromamba, or
/// else compiled, which takes a few minutes.
///
/// # Errors
/// It cannot be fetched or built.
pub fn deny() -> Result<Command> {
    let root = cached("cargo-deny", DENY_VERSION, |root| {
        eprintln!("installing cargo-deny {DENY_VERSION}");
        download(&root.join("installed")).or_else(|_| compile(&root.join("installed")))
    })?;
    let mut command = Command::new(root.join("installed/bin/cargo-deny"));
    command.current_dir(tests::binaries::workspace());
    Ok(command)
}

fn download(root: &Path) -> Result<()> {
    let mut create = Command::new("micromamba");
    create.args(["create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge", "--prefix"]);
    run(create.arg(root).arg(format!("cargo-deny={DENY_VERSION}"))).map(drop)
}

fn compile(root: &Path) -> Result<()> {
    let mut install = cargo();
    install.args(["install", "--quiet", "--locked", "cargo-deny", &format!("--version={DENY_VERSION}")]);
    // It runs for a second: optimised, it takes three times as long to compile.
    install.arg("--debug").env("CARGO_PROFILE_DEV_DEBUG", "false");
    run(install.arg("--root").arg(root)).map(drop)
}
