//! The database versions under test, each in a root directory like that of an image.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use tests::command::{cached, run};
use tests::debian;

/// What the scripts need besides a database.
const TOOLS: [&str; 5] = ["coreutils", "dash", "grep", "sed", "util-linux"];
/// Where a package of conda-forge is inside the root directory.
const CONDA_PREFIX: &str = "/opt/conda";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Database {
    MariaDb,
    Postgres,
}

#[derive(Clone, Copy)]
pub struct Version {
    pub name: &'static str,
    pub database: Database,
    /// A stable release of Debian.
    suite: &'static str,
    packages: &'static [&'static str],
    /// For a version that no stable release of Debian has.
    pub conda_package: Option<&'static str>,
}

pub const MARIADB_10_11: Version = Version {
    name: "mariadb-10.11",
    database: Database::MariaDb,
    suite: "bookworm",
    packages: &["mariadb-server-core", "mariadb-client"],
    conda_package: None,
};
pub const MARIADB_11_8: Version = Version { name: "mariadb-11.8", suite: "trixie", ..MARIADB_10_11 };
pub const POSTGRES_15: Version = Version {
    name: "postgres-15",
    database: Database::Postgres,
    suite: "bookworm",
    packages: &["postgresql-15"],
    conda_package: None,
};
pub const POSTGRES_18: Version =
    Version { name: "postgres-18.6", packages: &[], conda_package: Some("postgresql=18.6"), ..POSTGRES_15 };

/// `PATH` inside a root directory.
pub fn path() -> String {
    format!("/usr/sbin:/usr/bin:/sbin:/bin:/usr/lib/postgresql/15/bin:{CONDA_PREFIX}/bin")
}

impl Version {
    /// The root directory, which is made on first use.
    pub fn root(self) -> Result<PathBuf> {
        cached("database-pairs", self.name, |root| self.install(root))
    }

    fn install(self, root: &Path) -> Result<()> {
        debian::unpack(self.suite, &[&TOOLS, self.packages].concat(), root)?;
        if let Some(package) = self.conda_package {
            let mut create = Command::new("micromamba");
            create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
            create.args(["--relocate-prefix", CONDA_PREFIX, "--prefix"]).arg(root.join(&CONDA_PREFIX[1..]));
            run(create.arg(package))?;
        }
        // Packages of newer releases have their files in /usr only.
        for name in ["bin", "sbin", "lib", "lib64"] {
            if !root.join(name).exists() {
                symlink(format!("usr/{name}"), root.join(name))?;
            }
        }
        for mount_point in ["data", "dev", "proc", "run", "tmp"] {
            fs::create_dir_all(root.join(mount_point))?;
        }
        let users = "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\nmysql:x:998:998::/:/bin/sh\n";
        fs::write(root.join("etc/passwd"), users)?;
        fs::write(root.join("etc/group"), "root:x:0:\npostgres:x:999:\nmysql:x:998:\n")?;
        Ok(symlink("/run/hosts", root.join("etc/hosts"))?)
    }
}
