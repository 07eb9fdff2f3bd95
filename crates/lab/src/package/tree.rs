//! Which file of a package goes where.

use std::fs;
use std::path::Path;
use std::process::Command;

use ::tests::binaries::workspace;
use ::tests::command::run;
use anyhow::{Context, Result};

/// Where each shell looks for what completes a command.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/orchctl"),
    ("zsh", "usr/share/zsh/vendor-completions/_orchctl"),
    ("fish", "usr/share/fish/vendor_completions.d/orchctl.fish"),
];

/// Puts the files of one package below `root`.
///
/// # Errors
/// The program does not run here, or the disk is full.
pub fn make(root: &Path, name: &str, program: &Path, licences: &str, bill: &str) -> Result<()> {
    let own = root.join("usr/bin").join(name);
    fs::create_dir_all(root.join("usr/bin"))?;
    run(Command::new("strip").arg("-o").arg(&own).arg(program))?;

    let manual = root.join("usr/share/man/man1");
    fs::create_dir_all(&manual)?;
    run(Command::new(&own).arg("man").arg(&manual))?;
    run(Command::new("gzip").args(["--recursive", "--no-name", "-9"]).arg(&manual))?;

    let doc = root.join("usr/share/doc").join(name);
    write(&doc.join("copyright"), licences)?;
    write(&doc.join("orch.cdx.json"), bill)?;
    copy("CHANGELOG.md", &doc.join("changelog"))?;
    run(Command::new("gzip")
        .args(["--no-name", "-9"])
        .args([doc.join("orch.cdx.json"), doc.join("changelog")]))?;

    let examples = doc.join("examples");
    if let Some(daemon) = name.strip_prefix("orch-") {
        copy(
            &format!("deploy/systemd/{name}.service"),
            &root.join(format!("usr/lib/systemd/system/{name}.service")),
        )?;
        copy(
            &format!("deploy/systemd/{name}.sysusers"),
            &root.join(format!("usr/lib/sysusers.d/{name}.conf")),
        )?;
        copy(
            &format!("deploy/firewalld/services/{name}.xml"),
            &root.join(format!("usr/lib/firewalld/services/{name}.xml")),
        )?;
        if daemon == "agent" {
            copy("deploy/firewalld/zones/orch.xml", &root.join("usr/lib/firewalld/zones/orch.xml"))?;
        }
        copy(&format!("deploy/systemd/{daemon}.toml"), &examples.join(format!("{daemon}.toml")))?;
    } else {
        for (shell, place) in COMPLETIONS {
            write(
                &root.join(place),
                &format!("{}\n", run(Command::new(&own).args(["completions", shell]))?),
            )?;
        }
        fs::create_dir_all(&examples)?;
        let others = ["ansible", "gitlab", "prometheus"].map(|name| workspace().join("deploy").join(name));
        run(Command::new("cp").arg("--recursive").args(others).arg(&examples))?;
    }
    open(root)
}

/// Lets everybody read what is below `root`, whoever builds it with whichever umask.
///
/// # Errors
/// Something belongs to somebody else.
pub fn open(root: &Path) -> Result<()> {
    run(Command::new("chmod").args(["--recursive", "u=rwX,go=rX"]).arg(root)).map(drop)
}

fn copy(from: &str, to: &Path) -> Result<()> {
    write(to, &fs::read_to_string(workspace().join(from)).with_context(|| from.to_owned())?)
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::create_dir_all(path.parent().context("a file below the root")?)?;
    fs::write(path, text).with_context(|| path.display().to_string())
}
