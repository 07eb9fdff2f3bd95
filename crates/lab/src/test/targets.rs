//! The workspace's test programs, from cargo's own messages.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use ::tests::command::{cargo, line_of};
use anyhow::{Context, Result, bail};
use serde_json::Value;

/// A program that runs tests.
#[derive(Debug, Clone)]
pub struct TestProgram {
    /// Of the package.
    pub package: String,
    /// Of the test file; of the package's library or program for those inside its sources.
    pub name: String,
    /// Whether its tests lie inside the sources.
    pub unit: bool,
    /// What to run.
    pub program: PathBuf,
    /// The package's directory: cargo runs tests there.
    pub directory: PathBuf,
}

/// Compiles every test of the workspace, all at once: chosen by package, each choice would give the dependencies
/// other features and compile them again. Cargo shows its progress.
///
/// # Errors
/// Something does not compile.
pub fn build() -> Result<Vec<TestProgram>> {
    let mut command = cargo();
    command.args(["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]);
    let output = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        bail!("{}: {}", line_of(&command), output.status);
    }
    let messages = String::from_utf8(output.stdout).context("cargo's messages")?;
    Ok(messages.lines().filter_map(|line| test_program(&serde_json::from_str(line).ok()?)).collect())
}

fn test_program(message: &Value) -> Option<TestProgram> {
    let program = PathBuf::from(message["executable"].as_str()?);
    if !message["profile"]["test"].as_bool()? {
        return None;
    }
    let directory = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
    Some(TestProgram {
        package: package(message["package_id"].as_str()?)?,
        name: message["target"]["name"].as_str()?.to_owned(),
        unit: message["target"]["kind"].as_array()?.iter().all(|kind| kind != "test"),
        program,
        directory,
    })
}

/// The name in `path+file:///DIR/NAME#0.1.0` or `path+file:///DIR#NAME@0.1.0`.
fn package(id: &str) -> Option<String> {
    let (path, version) = id.rsplit_once('#')?;
    let name = match version.split_once('@') {
        Some((name, _)) => name,
        None => path.rsplit('/').next()?,
    };
    Some(name.to_owned())
}

/// Variables for the tests. They name the programs that tests start, built by [`build`] or beside it,
/// so that no test asks cargo for them again.
///
/// # Errors
/// They do not compile.
pub fn settings() -> Result<Vec<(&'static str, OsString)>> {
    let programs = ::tests::binaries::Binaries::get()?;
    let directory = programs.manager.parent().context("programs lie in a directory")?;
    let mimic = ::tests::image::mimic_binary()?;
    Ok(vec![
        (::tests::binaries::DIRECTORY, directory.as_os_str().to_owned()),
        (::tests::image::MIMIC, mimic.into_os_string()),
        // Docker 20.10 starts itself anew for each container, and half of such a start is Go's
        // collection of garbage.
        ("GOGC", "400".into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::package;

    #[test]
    fn package_is_named_by_its_directory_or_behind_it() {
        assert_eq!(package("path+file:///srv/orch/crates/wal#0.2.0").as_deref(), Some("wal"));
        assert_eq!(package("path+file:///srv/orch/tests/mimic#web@0.2.0").as_deref(), Some("web"));
    }
}
