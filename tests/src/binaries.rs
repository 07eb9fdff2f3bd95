//! The programs under test, fresh from the sources: a test against a stale binary proves nothing.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, Result};

use crate::command::{cargo, run};

/// A directory with programs built elsewhere, such as those of an earlier release.
pub const DIRECTORY: &str = "ORCH_BIN_DIR";
/// Where the three programs are.
#[derive(Debug, Clone)]
pub struct Binaries {
    pub manager: PathBuf,
    pub agent: PathBuf,
    pub ctl: PathBuf,
    /// The server of the tests' images, with the preview engine; earlier releases have none.
    pub mimic: PathBuf,
    /// What `cargo xtask` hands over to.
    pub lab: PathBuf,
}

impl Binaries {
    /// The programs of `ORCH_BIN_DIR`, or else of this workspace, built now; built once a process.
    ///
    /// # Errors
    /// They do not build.
    pub fn get() -> Result<Binaries> {
        static BUILT: OnceLock<Result<Binaries, String>> = OnceLock::new();
        // All of the workspace, for the features that the tests' own build has: nothing is built twice.
        built(&BUILT, &["--workspace", "--bins"])
    }

    /// The same with optimisation, for programs whose speed is shown or measured; without `lab`.
    ///
    /// # Errors
    /// They do not build.
    pub fn release() -> Result<Binaries> {
        static BUILT: OnceLock<Result<Binaries, String>> = OnceLock::new();
        built(
            &BUILT,
            &["--release", "--package=orchestrator", "--package=agent", "--package=cli", "--package=mimic"],
        )
    }

    /// The same programs where any user finds them: copies in `directory`, if theirs is closed to others.
    ///
    /// # Errors
    /// The disk is full.
    pub fn for_everybody(&self, directory: &Path) -> Result<Binaries> {
        let is_open =
            |path: &Path| path.metadata().is_ok_and(|found| found.permissions().mode() & 0o001 != 0);
        if self.manager.ancestors().all(is_open) {
            return Ok(self.clone());
        }
        std::fs::create_dir_all(directory)?;
        let copy = |program: &Path| {
            let copy = directory.join(program.file_name().context("a program's name")?);
            // A second name costs nothing, where that is possible.
            std::fs::hard_link(program, &copy).or_else(|_| std::fs::copy(program, &copy).map(drop))?;
            anyhow::Ok(copy)
        };
        Ok(Binaries {
            manager: copy(&self.manager)?,
            agent: copy(&self.agent)?,
            ctl: copy(&self.ctl)?,
            mimic: copy(&self.mimic)?,
            lab: if self.lab.exists() { copy(&self.lab)? } else { self.lab.clone() },
        })
    }
}

fn built(once: &OnceLock<Result<Binaries, String>>, options: &[&str]) -> Result<Binaries> {
    let found = once.get_or_init(|| find(options).map_err(|error| format!("{error:#}")));
    found.clone().map_err(anyhow::Error::msg)
}

fn find(options: &[&str]) -> Result<Binaries> {
    let directory = match std::env::var_os(DIRECTORY) {
        Some(directory) => PathBuf::from(directory),
        None => build(options, None)?.first().and_then(|built| built.parent()).context("no program")?.into(),
    };
    Ok(Binaries {
        manager: directory.join("orch-manager"),
        agent: directory.join("orch-agent"),
        ctl: directory.join("orchctl"),
        mimic: directory.join("mimic"),
        lab: directory.join("lab"),
    })
}

/// Runs `cargo build` in the workspace and returns the programs that it names.
///
/// # Errors
/// The build fails; the message holds the compiler's.
pub fn build(args: &[&str], rustflags: Option<&str>) -> Result<Vec<PathBuf>> {
    let mut cargo = cargo();
    cargo.arg("build").args(args).args(["--quiet", "--message-format=json-render-diagnostics"]);
    if let Some(flags) = rustflags {
        cargo.env("RUSTFLAGS", flags);
    }
    let messages = run(&mut cargo)?;
    let executables = messages.lines().filter_map(|line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        Some(PathBuf::from(message.get("executable")?.as_str()?))
    });
    Ok(executables.collect())
}

/// Cargo's directory for what it builds, found from this program, which lies in it.
///
/// # Errors
/// The program lies elsewhere.
pub fn target_directory() -> Result<PathBuf> {
    let program = std::env::current_exe()?;
    let found = program.ancestors().find(|directory| directory.join("CACHEDIR.TAG").is_file());
    found.map(Path::to_owned).context("this program does not lie in cargo's target directory")
}

/// The root of the workspace.
pub fn workspace() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package lies in the workspace")
}
