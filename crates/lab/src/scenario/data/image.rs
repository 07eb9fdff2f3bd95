//! The images of the databases: what Debian's packages have, in one layer, since an engine then
//! unpacks it once.

use std::fs::{self, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tests::{command::cached, debian, image};

const SUITE: &str = "bookworm";
const PACKAGES: [&str; 10] = [
    "mariadb-server-core",
    "mariadb-client",
    "postgresql-15",
    "postgresql-client-15",
    "coreutils",
    "dash",
    "grep",
    "procps",
    "sed",
    "util-linux",
];
/// What nobody reads here.
const UNREAD: [&str; 3] = ["usr/share/doc", "usr/share/locale", "usr/share/man"];
const FILES: [(&str, &str); 2] =
    [("mariadb.sh", include_str!("mariadb.sh")), ("postgres.sh", include_str!("postgres.sh"))];

fn images() -> [Value; 2] {
    let path = "PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    ["mariadb", "postgres"].map(|name| {
        let config = json!({ "Env": [path], "Cmd": [format!("/{name}.sh")] });
        json!({ "name": format!("orch/{name}:1"), "config": config })
    })
}

/// The images in the [`directory`], for `docker load`.
pub const ARCHIVE: &str = "databases.tar";

/// A directory with the [`ARCHIVE`], and its files in `root`. The first call takes a minute.
///
/// # Errors
/// A package cannot be had, or there is no disk.
pub fn directory() -> Result<PathBuf> {
    let mut hasher = DefaultHasher::new();
    (PACKAGES, UNREAD, FILES, images().map(|image| image.to_string())).hash(&mut hasher);
    cached("databases", &format!("{:016x}", hasher.finish()), make)
}

fn make(work: &Path) -> Result<()> {
    println!("makes the images of MariaDB and PostgreSQL, once");
    let root = work.join("root");
    fs::create_dir_all(&root)?;
    debian::unpack(SUITE, &PACKAGES, &root)?;
    for name in UNREAD {
        fs::remove_dir_all(root.join(name)).with_context(|| name)?;
    }
    for (name, text) in FILES {
        fs::write(root.join(name), text)?;
        fs::set_permissions(root.join(name), Permissions::from_mode(0o755))?;
    }
    let users = "root:x:0:0:root:/root:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\nmysql:x:998:998::/:/bin/sh\n";
    fs::write(root.join("etc/passwd"), users)?;
    fs::write(root.join("etc/group"), "root:x:0:\npostgres:x:999:\nmysql:x:998:\n")?;
    for directory in ["tmp", "run", "var/lib/mysql", "var/lib/postgresql/data"] {
        fs::create_dir_all(root.join(directory))?;
    }
    fs::set_permissions(root.join("tmp"), Permissions::from_mode(0o1777))?;
    image::archive_of(work, &images(), &work.join(ARCHIVE))?;
    Ok(fs::remove_dir_all(work.join("archive"))?)
}
