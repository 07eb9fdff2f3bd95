//! Runs the program `nft`.

use std::process::Stdio;

use tokio::{io::AsyncWriteExt, process::Command};

/// Why `nft` did not do what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// It is not there, or only root may use it.
    #[error("nft cannot be used ({0}): service names need it, and an agent that runs as root")]
    Unusable(String),
    #[error("nft refuses our rules: {0}")]
    Refused(String),
}

/// Runs a script of `nft` as one transaction.
///
/// # Errors
/// `nft` is missing or refuses the script.
pub async fn apply(script: &str) -> Result<(), String> {
    nft(script).await.map(drop).map_err(|error| error.to_string())
}

/// Runs a script and returns its output.
pub async fn nft(script: &str) -> Result<String, Failure> {
    let child = Command::new("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let mut child =
        child.map_err(|error| Failure::Unusable(format!("{error}; install the package nftables")))?;
    let refused = |error: std::io::Error| Failure::Refused(error.to_string());
    if let Some(mut input) = child.stdin.take() {
        input.write_all(script.as_bytes()).await.map_err(refused)?;
    }
    let output = child.wait_with_output().await.map_err(refused)?;
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false if said.contains("Operation not permitted") => Err(Failure::Unusable(said)),
        false => Err(Failure::Refused(said)),
    }
}
