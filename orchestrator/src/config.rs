//! `manager.toml`: what an administrator may set. Every key has a default; an unknown one is refused.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use declaration::text;
use manager_core::Knobs;
use rpc::tls::{MANAGER_PORT, with_port};
use rustls_pki_types::ServerName;
use serde::Deserialize;

use crate::{
    backup::schedule::Schedule,
    dir::{DataDir, write_durably},
};

/// Sets `listen` in `manager.toml`. What an administrator has written there before stays.
pub fn set_listen(dir: &DataDir, listen: &str) -> Result<()> {
    let path = dir.root().join("manager.toml");
    let old = match text::read(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let is_other = |line: &&str| line.split_once('=').is_none_or(|(key, _)| key.trim() != "listen");
    let others: String = old.split_inclusive('\n').filter(is_other).collect();
    write_durably(&path, format!("listen = \"{}\"\n{others}", with_port(listen)).as_bytes(), 0o644)
}

/// The file.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileConfig {
    /// Where to listen, `address:port`; default: every address, on the port of `address`.
    pub listen: Option<String>,
    /// Where others reach this manager, `host:port`; default: what init or join was told. A change is announced to the
    /// cluster at the next start.
    pub address: Option<String>,
    /// Further names or IP addresses in this manager's certificate, such as a load balancer's.
    pub aliases: Vec<String>,
    /// Log level: error, warn, info, debug, trace, or a tracing filter.
    pub log: Option<String>,
    /// Log as JSON lines.
    pub log_json: bool,
    /// Where `/metrics` is answered in clear to whoever asks, `address:port`; default: only at the managers' port, to who has a certificate.
    pub metrics: Option<String>,
    /// Whoever reaches this manager sees the dashboard's first page without a login, and can change
    /// nothing there.
    pub open_overview: bool,
    /// Raft's timing.
    pub raft: RaftConfig,
    /// Snapshots.
    pub snapshot: SnapshotConfig,
    /// Backups that are written by themselves; default: none.
    pub backup: Option<Schedule>,
}

/// `[raft]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RaftConfig {
    /// The unit of the timers, 5-1000 ms; default 10.
    pub tick_ms: Option<u64>,
    /// The shortest election timeout in ticks, at least 5; default 15.
    pub election_ticks: Option<u32>,
}

/// `[snapshot]`
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SnapshotConfig {
    /// Entries between two snapshots, at least 100; default 10,000.
    pub entries: Option<u64>,
}

impl FileConfig {
    /// Reads `manager.toml`, or the defaults when there is none.
    pub fn read(dir: &DataDir) -> Result<Self> {
        let path = dir.root().join("manager.toml");
        let text = match text::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let config: Self = text::from_toml(&text).map_err(|why| anyhow!("{}: {why}", path.display()))?;
        config.check().with_context(|| format!("{} is not valid", path.display()))?;
        Ok(config)
    }

    fn check(&self) -> Result<()> {
        let tick = self.raft.tick_ms.unwrap_or(10);
        ensure!((5..=1000).contains(&tick), "raft.tick_ms: {tick} is outside of 5 to 1000");
        let election = self.raft.election_ticks.unwrap_or(15);
        ensure!((5..=1000).contains(&election), "raft.election_ticks: {election} is outside of 5 to 1000");
        let entries = self.snapshot.entries.unwrap_or(10_000);
        ensure!(entries >= 100, "snapshot.entries: {entries} is below 100");
        if let Some(address) = &self.address {
            let whole = with_port(address);
            let host = whole.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']']);
            ensure!(ServerName::try_from(host).is_ok(), "address: \"{address}\" is not HOST[:PORT]");
        }
        for alias in &self.aliases {
            let is_host = ServerName::try_from(alias.as_str()).is_ok();
            ensure!(is_host, "aliases: \"{alias}\" is no host name or IP address; write it without a port");
        }
        self.backup.as_ref().map_or(Ok(()), Schedule::check)
    }

    /// The core's knobs with what the file sets.
    pub fn knobs(&self) -> Knobs {
        let mut knobs = Knobs::default();
        if let Some(tick) = self.raft.tick_ms {
            knobs.tick = Duration::from_millis(tick);
        }
        if let Some(election) = self.raft.election_ticks {
            knobs.election_ticks = election;
            knobs.election_spread = election;
        }
        if let Some(entries) = self.snapshot.entries {
            knobs.snapshot_entries = entries;
        }
        knobs
    }
}

/// Where to listen for an address that others use: every one of its family, on the same port.
pub fn listen_for(address: &str) -> String {
    let port = address.rsplit_once(':').map_or("", |(_, port)| port);
    let all = if address.starts_with('[') { "[::]" } else { "0.0.0.0" };
    format!("{all}:{}", port.parse().unwrap_or(MANAGER_PORT))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_from_windows_with_a_number_in_quotes_is_read() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("manager.toml"), "\u{feff}[raft]\r\ntick_ms = '20'\r\n").unwrap();
        let dir = DataDir::new(root.path());
        set_listen(&dir, "10.0.0.2:9").unwrap();
        assert_eq!(FileConfig::read(&dir).unwrap().raft.tick_ms, Some(20));
    }

    #[test]
    fn other_settings_outlive_a_new_place_to_listen() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("manager.toml"), "listen = \"[::]:1\"\n[raft]\ntick_ms = 20").unwrap();
        let dir = DataDir::new(root.path());
        set_listen(&dir, "10.0.0.2:9").unwrap();
        let file = FileConfig::read(&dir).unwrap();
        assert_eq!((file.listen.as_deref(), file.raft.tick_ms), (Some("10.0.0.2:9"), Some(20)));
    }

    #[test]
    fn it_listens_in_the_family_of_its_address() {
        assert_eq!(["m1:99", "[fd00::1]:99"].map(listen_for), ["0.0.0.0:99", "[::]:99"]);
    }

    #[test]
    fn address_that_nobody_can_dial_is_refused() {
        let check =
            |address: &str| FileConfig { address: Some(address.into()), ..FileConfig::default() }.check();
        assert!(["m_1", "fd00::1", "10.0.0.1:99"].into_iter().all(|address| check(address).is_ok()));
        assert!(check("https://m1:7420").unwrap_err().to_string().starts_with("address: "));
    }

    #[test]
    fn an_unknown_key_and_an_absurd_number_are_refused() {
        assert!(toml::from_str::<FileConfig>("lisen = \"x\"").is_err());
        let config: FileConfig = toml::from_str("[raft]\ntick_ms = 1").expect("parses");
        assert!(config.check().expect_err("too short").to_string().contains("raft.tick_ms"));
        let config: FileConfig = toml::from_str(r#"aliases = ["fd00::1", "orch:7420"]"#).expect("parses");
        assert!(config.check().expect_err("a port").to_string().contains("aliases: \"orch:7420\""));
    }
}
