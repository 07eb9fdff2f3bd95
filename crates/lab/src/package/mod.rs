//! `package`: the three programs as packages of Debian and of systems with RPM, and as one archive, each with its units, users, examples,
//! manual pages and completions, its licences and its bill of materials.
//!
//! What the packages say of themselves, and what they do when they come and go, is in `deploy/packages`; the distributions' own tools
//! make them. Read this file first, then `tree` (which file goes where), `licences`.

mod licences;
mod tree;

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use ::tests::binaries::{Binaries, workspace};
use ::tests::command::{call, run as finish};
use ::tests::packages;
use anyhow::{Context, Result, bail};
use clap::Args;

use crate::sbom;

/// What packages say when they were made, for the same bytes from the same sources.
const DATE: &str = "SOURCE_DATE_EPOCH";

/// Options of `package`.
#[derive(Args, Debug)]
pub struct Options {
    /// Where the packages go
    #[arg(long, value_name = "DIR", default_value = "target/package")]
    pub out: PathBuf,
    /// The packages' version, such as 0.3.0+site1 for one with changes of your own
    /// [default: that of the sources]
    #[arg(long)]
    pub version: Option<String>,
    /// Package the programs as tests use them: nothing is optimised, and little compressed
    #[arg(long)]
    pub debug: bool,
}

/// What all packages of one run have in common.
struct Release {
    version: String,
    /// Seconds since 1970.
    date: String,
    /// Where everything is put together, and removed in the end.
    work: PathBuf,
    /// Where the finished files come first.
    made: PathBuf,
    is_debug: bool,
}

/// Makes the packages.
///
/// # Errors
/// The programs do not compile, a tool is missing, or the disk is full.
pub fn run(options: &Options) -> Result<ExitCode> {
    packages::ensure(&packages::PACKAGING)?;
    let programs = programs(options.debug)?;
    let out = workspace().join(&options.out);
    let release = Release {
        // Both kinds of packages sort what follows a tilde before the version itself.
        version: options.version.as_deref().unwrap_or(env!("CARGO_PKG_VERSION")).replace('-', "~"),
        date: date()?,
        made: out.join(".work/made"),
        work: out.join(".work"),
        is_debug: options.debug,
    };
    drop(fs::remove_dir_all(&release.work));
    fs::create_dir_all(&release.made).with_context(|| out.display().to_string())?;
    release.make(&programs)?;
    for file in release.files()? {
        fs::rename(release.made.join(&file), out.join(&file))?;
        println!("{}", out.join(&file).display());
    }
    fs::remove_dir_all(&release.work)?;
    Ok(ExitCode::SUCCESS)
}

/// The three programs, by their packages' names.
fn programs(is_debug: bool) -> Result<Vec<(&'static str, PathBuf)>> {
    if !is_debug {
        println!("Compiling the programs with optimisation: about ten minutes on two cores.");
    }
    let programs = if is_debug { Binaries::get()? } else { Binaries::release()? };
    let built = [programs.manager, programs.agent, programs.ctl];
    let find = |name: &'static str| {
        let found = built.iter().find(|path| path.file_name().is_some_and(|file| file == name));
        Ok((name, found.cloned().with_context(|| format!("there is no program {name}"))?))
    };
    sbom::PROGRAMS.into_iter().map(|(name, _)| find(name)).collect()
}

/// That of the sources, as far as it is known.
fn date() -> Result<String> {
    if let Ok(date) = std::env::var(DATE) {
        return Ok(date);
    }
    let mut git = Command::new("git");
    git.args(["log", "-1", "--format=%ct"]).current_dir(workspace());
    finish(&mut git).or_else(|_| call("date", &["+%s"]))
}

impl Release {
    fn make(&self, programs: &[(&'static str, PathBuf)]) -> Result<()> {
        let graph = sbom::graph()?;
        let bill = format!("{}\n", serde_json::to_string_pretty(&sbom::bill(&graph)?)?);
        fs::write(self.made.join(format!("orch-{}.cdx.json", self.version)), &bill)?;
        let whole = self.work.join(format!("orch-{}-{ARCH}-linux", self.version));
        fs::create_dir(&whole)?;
        for (name, program) in programs {
            let root = self.work.join(name);
            tree::make(&root, name, program, &licences::of(&graph, name)?, &bill)?;
            finish(Command::new("cp").args(["--archive", "--link"]).arg(root.join(".")).arg(&whole))?;
        }
        self.archive(&whole)?;
        self.rpm(&whole)?;
        programs.iter().try_for_each(|(name, _)| self.deb(name))?;
        let mut sums = Command::new("sha256sum");
        let sums = finish(sums.args(self.files()?).current_dir(&self.made))?;
        fs::write(self.made.join("SHA256SUMS"), format!("{sums}\n"))?;
        Ok(())
    }

    /// A tool that is told when it is.
    fn tool(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env(DATE, &self.date).current_dir(&self.work);
        command
    }

    fn archive(&self, whole: &Path) -> Result<()> {
        let name = whole.file_name().context("a directory")?.to_string_lossy().into_owned();
        let mut tar = self.tool("tar");
        tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
        tar.arg(format!("--mtime=@{}", self.date));
        tar.arg(format!("--use-compress-program=gzip --no-name -{}", if self.is_debug { 1 } else { 9 }));
        tar.arg("--file").arg(self.made.join(format!("{name}.tar.gz"))).arg(name);
        finish(&mut tar).map(drop)
    }

    fn rpm(&self, whole: &Path) -> Result<()> {
        let mut build = self.tool("rpmbuild");
        build.args(["-bb", "--quiet"]).arg(workspace().join("deploy/packages/orch.spec"));
        for (name, value) in [
            ("_topdir", self.work.join("rpm").display().to_string()),
            ("_rpmdir", self.made.display().to_string()),
            ("_binary_payload", if self.is_debug { "w1.zstdio" } else { "w6.xzdio" }.to_owned()),
            ("orch_files", whole.display().to_string()),
            ("orch_version", self.version.clone()),
        ] {
            build.arg("--define").arg(format!("{name} {value}"));
        }
        finish(&mut build).map(drop)
    }

    /// As `dpkg-buildpackage` would, without its build.
    fn deb(&self, name: &str) -> Result<()> {
        let root = self.work.join(name);
        let sources = workspace().join("deploy/packages/debian");
        let debian = self.work.join("debian");
        fs::create_dir_all(&debian)?;
        fs::copy(sources.join("control"), debian.join("control"))?;
        let date = call("date", &["--utc", "--rfc-email", &format!("--date=@{}", self.date)])?;
        let changes = format!(
            "orch ({}) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- Orch <orch@packages.invalid>  {date}\n",
            self.version
        );
        fs::write(debian.join("changelog"), changes)?;
        let needs = format!("-Tdebian/{name}.substvars");
        // The distribution's libraries come first. A compiler that was installed by hand brings a
        // `libgcc_s` of its own, which belongs to no package and is not where the program will run.
        let libraries = format!("-l/usr/lib/{ARCH}-linux-gnu");
        finish(self.tool("dpkg-shlibdeps").arg(libraries).arg(&needs).arg(root.join("usr/bin").join(name)))?;
        fs::create_dir(root.join("DEBIAN"))?;
        let mut control = self.tool("dpkg-gencontrol");
        finish(control.arg(format!("-p{name}")).arg(&needs).arg(format!("-P{}", root.display())))?;
        if root.join("usr/lib/systemd").exists() {
            for script in ["postinst", "prerm", "postrm"] {
                fs::copy(sources.join(script), root.join("DEBIAN").join(script))?;
            }
        }
        tree::open(&root)?;
        let mut build = self.tool("dpkg-deb");
        build.args(if self.is_debug { ["-Zzstd", "-z1"] } else { ["-Zxz", "-z6"] });
        finish(build.args(["--root-owner-group", "--build"]).arg(&root).arg(&self.made)).map(drop)
    }

    /// What is finished, in the order of names.
    fn files(&self) -> Result<Vec<String>> {
        let entries = fs::read_dir(&self.made)?.collect::<std::io::Result<Vec<_>>>()?;
        let mut names: Vec<String> =
            entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        if names.is_empty() {
            bail!("nothing was made");
        }
        Ok(names)
    }
}
