//! Packages of Debian in a directory: chosen and checked by apt as for a machine that has nothing, with the keys that this machine
//! trusts. Nothing is installed on the machine itself.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::command::{cached, call, run};
use crate::packages;

/// For a machine whose own packages are not Debian's.
const ARCHIVE: &str = "http://deb.debian.org/debian";
const KEYS: &str = packages::ARCHIVE_KEYS[0].program;

/// Unpacks `packages` of a suite and all that they need into `root`. None of their scripts is run.
///
/// # Errors
/// They cannot be had, or there is no disk.
pub fn unpack(suite: &str, packages: &[&str], root: &Path) -> Result<()> {
    packages::ensure(&packages::ARCHIVE_KEYS)?;
    let apt = root.join("apt");
    for directory in ["lists/partial", "archives/partial", "etc/preferences.d", "etc/apt.conf.d"] {
        fs::create_dir_all(apt.join(directory))?;
    }
    fs::write(apt.join("status"), "")?;
    let source = format!("deb [signed-by={KEYS}] {} {suite} main\n", archive());
    fs::write(apt.join("sources.list"), source)?;
    let get = |words: &[&str]| {
        let mut command = Command::new("apt-get");
        let at = |name: &str, place: &str| format!("{name}={}", apt.join(place).display());
        for option in [
            at("Dir::State", ""),
            at("Dir::State::status", "status"),
            at("Dir::State::lists", "lists"),
            at("Dir::Cache", ""),
            at("Dir::Cache::archives", "archives"),
            at("Dir::Etc", "etc"),
            at("Dir::Etc::sourcelist", "sources.list"),
            "Dir::Etc::sourceparts=-".to_owned(),
            "APT::Sandbox::User=root".to_owned(),
            "Acquire::Languages=none".to_owned(),
        ] {
            command.arg("-o").arg(option);
        }
        run(command.args(["--quiet", "--yes"]).args(words))
    };
    get(&["update"])?;
    get(&[&["install", "--download-only", "--no-install-recommends"], packages].concat())?;
    for package in fs::read_dir(apt.join("archives"))? {
        let package = package?.path();
        if package.extension().is_some_and(|extension| extension == "deb") {
            run(Command::new("dpkg-deb").arg("--extract").arg(&package).arg(root))?;
        }
    }
    fs::remove_dir_all(&apt)?;
    Ok(())
}

/// The words that run a program which [`unpack`] has laid into `root`, with its own libraries: this machine's may be older.
///
/// # Errors
/// It is not there, or nothing that loads its libraries is.
pub fn program(root: &Path, path: &str) -> Result<Vec<PathBuf>> {
    let libraries = root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    let listed = fs::read_dir(&libraries).with_context(|| libraries.display().to_string())?;
    let mut files = listed.flatten().map(|file| file.path());
    let is_loader = |file: &PathBuf| {
        file.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"ld-linux"))
    };
    let loader = files.find(is_loader).context("the suite's libc has no loader")?;
    let program = root.join(path);
    ensure!(program.is_file(), "{} is not there", program.display());
    Ok(vec![loader, "--library-path".into(), libraries, program])
}

/// A whole system of a suite, with systemd and what an agent calls, and nothing more; made on first use, within a minute. Only to be read.
///
/// # Errors
/// Its packages cannot be had, or the disk is full.
pub fn system(suite: &str) -> Result<PathBuf> {
    cached("systems", suite, |root| {
        packages::ensure(&[packages::SYSTEMS, packages::ARCHIVE_KEYS].concat())?;
        let mut make = Command::new("mmdebstrap");
        make.args(["--quiet", "--variant=essential", "--include=systemd,nftables", suite]);
        run(make.arg(root).arg(format!("deb [signed-by={KEYS}] {} {suite} main", archive()))).map(drop)
    })
}

/// Where this machine has Debian's packages from.
fn archive() -> String {
    let targets = call("apt-get", &["indextargets", "--format", "$(LABEL) $(REPO_URI)"]).unwrap_or_default();
    let debian = targets.lines().find_map(|line| line.strip_prefix("Debian "));
    debian.map_or(ARCHIVE, |uri| uri.trim_end_matches('/')).to_owned()
}
