//! An image with a shell and the usual small programs, for what the mimic cannot do: people who look around in a container.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::json;

use crate::command::{cached, run};
use crate::{debian, image};

/// Its name.
pub const SHELL: &str = "orch/shell:1";
/// Debian's release that it is from.
const SUITE: &str = "bookworm";
const ARCHIVE: &str = "image.tar";

/// The archive for `docker load`; made once on a machine.
///
/// # Errors
/// Debian's package cannot be had, or the disk is full.
pub fn shell_archive() -> Result<PathBuf> {
    Ok(cached("images", &format!("shell-{SUITE}"), build)?.join(ARCHIVE))
}

fn build(directory: &Path) -> Result<()> {
    let work = tempfile::tempdir_in(directory)?;
    let (root, package) = (work.path().join("root"), work.path().join("package"));
    std::fs::create_dir_all(&package)?;
    debian::unpack(SUITE, &["busybox-static"], &package)?;
    let found = ["bin/busybox", "usr/bin/busybox"].map(|at| package.join(at));
    let busybox = found.iter().find(|at| at.is_file()).context("the package has no busybox")?;
    for directory in ["bin", "etc", "tmp"] {
        std::fs::create_dir_all(root.join(directory))?;
    }
    std::fs::set_permissions(root.join("tmp"), std::fs::Permissions::from_mode(0o1777))?;
    std::fs::write(root.join("etc/passwd"), "root:x:0:0::/:/bin/sh\nann:x:1001:1001::/tmp:/bin/sh\n")?;
    std::fs::write(root.join("etc/group"), "root:x:0:\nann:x:1001:\n")?;
    std::fs::copy(busybox, root.join("bin/busybox"))?;
    let programs = run(Command::new(busybox).arg("--list"))?;
    for program in programs.lines().filter(|name| *name != "busybox") {
        symlink("busybox", root.join("bin").join(program))?;
    }
    let config = json!({ "Env": ["PATH=/bin"], "Cmd": ["sleep", "1000000"] });
    image::archive_of(work.path(), &[json!({ "name": SHELL, "config": config })], &directory.join(ARCHIVE))
}
