//! The configuration file; every key is optional.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail};
use declaration::text;
use model::{
    node::Facts,
    validate::{validate_address, validate_facts},
};
use serde::Deserialize;

use crate::{
    engine,
    kept::ship::Collector,
    mesh::{self, AccessLogBounds, Settings},
};

/// Where nodes reach each other's containers, unless the configuration says another port.
pub const MESH_PORT: u16 = 7421;

/// What an admin may set.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Where the engine listens: `unix:///path`, or `http://host:port` on a machine where that is safe.
    pub engine: Option<String>,
    /// The file with `docker login`'s answers [default: `$DOCKER_CONFIG/config.json`, else `~/.docker/config.json`].
    pub docker_config: Option<PathBuf>,
    /// Managers to dial besides those that the cluster names, HOST[:PORT].
    pub managers: Vec<String>,
    /// Labels for placement constraints; they win over those given at joining.
    pub labels: BTreeMap<String, String>,
    /// The host name to report instead of the machine's own.
    pub hostname: Option<String>,
    /// The address of this machine at which published ports and other nodes' connections are taken [default: all], once the mesh
    /// process starts anew. With one address each, several nodes can be on one machine.
    pub listen_address: Option<IpAddr>,
    /// The TCP port on which other nodes reach this one's containers [default: 7421]. 0: this node is not dialled, it dials out.
    pub mesh_port: Option<u16>,
    /// Where other nodes dial that port, HOST [default: `listen_address`, else the address that this machine has towards the managers].
    pub mesh_address: Option<String>,
    /// MiB of one file of the access log [default: 16], once the mesh process starts anew.
    pub access_log_mib: Option<u32>,
    /// Files of the access log [default: 4], once the mesh process starts anew.
    pub access_log_files: Option<u32>,
    /// The user of this machine that the mesh process runs as [default: `orch-traffic`, where there is one, else the agent's own],
    /// once that process starts anew.
    pub traffic_user: Option<String>,
    /// MiB of what containers wrote that are kept, compressed, also after their end [default: 2048]; 0: nothing.
    pub logs_mib: Option<u32>,
    /// Where those lines are sent, too [default: nowhere].
    pub logs_to: Option<Collector>,
    /// Where secrets and configs of containers are kept, on a tmpfs [default: /run/orch-agent, $XDG_RUNTIME_DIR/orch-agent or
    /// /dev/shm/orch-agent (with -UID for others than root), the first that is on one].
    pub memory_dir: Option<PathBuf>,
    /// How full the engine's disk may be, in percent, before images are removed that this node fetched and no service needs
    /// [default: 85]. 100: never.
    pub images_max_disk_percent: Option<u8>,
    /// Directories with CDI specifications of the machine's devices [default: /etc/cdi and /var/run/cdi]; the later one wins.
    pub cdi_dirs: Vec<PathBuf>,
    /// Where `/metrics` is answered in clear to whoever asks, `address:port` [default: nowhere].
    pub metrics: Option<SocketAddr>,
    /// error, warn, info, debug, trace, or a list of directives. `ORCH_LOG` wins.
    pub log: Option<String>,
    /// JSON lines instead of text.
    pub log_json: bool,
}

impl Config {
    /// Where the engine listens.
    pub fn engine(&self) -> &str {
        self.engine.as_deref().unwrap_or(engine::DEFAULT_ADDRESS)
    }

    /// What the mesh process is started with.
    pub fn mesh(&self) -> Settings {
        let log = AccessLogBounds {
            size: self.access_log_mib.map_or(mesh::ACCESS_LOG_SIZE, |mib| u64::from(mib.max(1)) << 20),
            files: self.access_log_files.unwrap_or(mesh::ACCESS_LOG_FILES),
        };
        Settings { log, listen_address: self.listen_address, user: self.traffic_user.clone() }
    }

    /// Tells at the start what the managers would refuse the node for.
    ///
    /// # Errors
    /// Names the key.
    pub fn check(&self) -> Result<()> {
        let is_name = |host: &&String| self.mesh_port != Some(0) && host.parse::<IpAddr>().is_err();
        let facts = Facts {
            hostname: self.hostname.clone().unwrap_or_else(|| "node".to_owned()),
            labels: self.labels.clone(),
            mesh: self.mesh_address.as_ref().filter(is_name).map(|host| format!("{host}:{MESH_PORT}")),
            ..Facts::default()
        };
        match validate_facts(&facts).first() {
            None => Ok(()),
            Some(problem) if problem.path == "facts.mesh" => {
                bail!("mesh_address: write a host name or IP address alone; the port is mesh_port")
            }
            Some(problem) => bail!("{}: {}", problem.path.trim_start_matches("facts."), problem.message),
        }
    }

    /// Mistakes that the agent runs with. They are not refused: a node that has them must come
    /// back after an upgrade.
    pub fn warnings(&self) -> Vec<String> {
        let percent = self.images_max_disk_percent.filter(|percent| *percent > 100).map(|percent| {
            format!("images_max_disk_percent: {percent} is above 100, so no image is ever removed")
        });
        // They are dialled all the same: a resolver takes more names than the managers do.
        let is_wrong = |manager: &&String| !validate_address("", &rpc::tls::with_port(manager)).is_empty();
        let managers = self.managers.iter().filter(is_wrong);
        let managers =
            managers.map(|manager| format!("managers: {manager:?} does not look like HOST[:PORT]"));
        percent.into_iter().chain(managers).collect()
    }

    /// Reads a file. A file that was not asked for by name may be missing.
    ///
    /// # Errors
    /// It cannot be read, or holds a key that does not exist; says where.
    pub fn read(asked: Option<&Path>, default: &Path) -> Result<Self> {
        let path = asked.unwrap_or(default);
        match text::read(path) {
            Ok(text) => {
                text::from_toml(&text).map_err(|why| anyhow!("configuration {}: {why}", path.display()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && asked.is_none() => Ok(Self::default()),
            Err(error) => Err(error).with_context(|| format!("configuration {}", path.display())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_unknown_key_is_named() {
        let error = toml::from_str::<Config>("engin = \"unix:///x\"").unwrap_err().to_string();
        assert!(error.contains("engin"), "{error}");
    }

    #[test]
    fn a_mistake_is_told_by_its_line_without_the_login_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        for (wrong, says) in [
            ("header = { Authorization = 'hunter2' }", "line 3: logs_to.header: unknown field"),
            ("headers = { Authorization: 'hunter2' }", "line 3: "),
            ("headers = 'Authorization: hunter2'", "line 3: logs_to.headers: a mapping"),
            ("headers =\u{a0}{ Authorization = 'hunter2' }", "line 3: column 10 has a no-break"),
        ] {
            fs::write(&path, format!("[logs_to]\nurl = 'http://a/'\n{wrong}\n")).unwrap();
            let told = format!("{:#}", Config::read(None, &path).unwrap_err());
            assert!(told.contains(says) && !told.contains("hunter"), "{told}");
        }
    }

    #[test]
    fn value_that_the_managers_would_refuse_is_named() {
        let check = |text: &str| toml::from_str::<Config>(text).unwrap().check();
        check("mesh_address = 'fd00::7'\nhostname = 'n1'\nlabels = { rack = 'b3' }").unwrap();
        for (key, value) in
            [("mesh_address", "'n1:7421'"), ("hostname", "'n 1'"), ("labels", "{ 'a b' = 'c' }")]
        {
            let error = check(&format!("{key} = {value}")).unwrap_err().to_string();
            assert!(error.starts_with(key), "{error}");
        }
    }

    #[test]
    fn a_mistake_that_the_agent_can_run_with_is_named_and_not_refused() {
        let warnings = |text: &str| {
            let config = toml::from_str::<Config>(text).unwrap();
            config.check().unwrap();
            config.warnings()
        };
        let right = "images_max_disk_percent = 100\nmanagers = ['m1', 'm2:1', 'fd00::7', '[fd00::7]:1']";
        assert_eq!(warnings(right), Vec::<String>::new());
        for (key, value) in [
            ("images_max_disk_percent", "200"),
            ("managers", "['https://m1:7420']"),
            ("managers", "['m1,m2']"),
            ("managers", "['m1:74200']"),
            ("managers", "['']"),
        ] {
            let told = warnings(&format!("{key} = {value}"));
            assert!(told.len() == 1 && told[0].starts_with(key), "{value}: {told:?}");
        }
    }

    #[test]
    fn the_commented_configuration_names_every_key_as_it_is() {
        let text = include_str!("../../deploy/systemd/agent.toml");
        let keys =
            text.lines().filter_map(|line| line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')));
        let config: Config = toml::from_str(&keys.collect::<Vec<_>>().join("\n")).unwrap();
        assert!(
            config.engine.is_some() && config.docker_config.is_some() && config.labels.contains_key("rack")
        );
    }

    #[test]
    fn a_missing_default_file_is_fine_and_a_missing_named_one_is_not() {
        let nowhere = Path::new("/nonexistent/agent.toml");
        assert_eq!(Config::read(None, nowhere).unwrap(), Config::default());
        assert!(Config::read(Some(nowhere), nowhere).is_err());
    }
}
