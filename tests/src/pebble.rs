//! An authority that issues certificates by ACME (Debian's pebble, Let's Encrypt's server for tests) in a laboratory.
//!
//! It listens on the switch, looks for hosts at the laboratory's [name server](crate::names), and comes to their port 80 as any authority
//! does. Whatever it knows is gone when it ends.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::json;

use crate::hosts::{Lab, namespace};
use crate::packages;
use crate::process::{Process, tail};
use crate::registry::certify;
use crate::wait;

const PORT: u16 = 14_000;
const START: Duration = Duration::from_secs(90);

/// A running one.
#[derive(Debug)]
pub struct Pebble {
    address: SocketAddr,
    authority: PathBuf,
    namespace: String,
    logs: PathBuf,
    config: PathBuf,
    process: Mutex<Option<Process>>,
}

impl Pebble {
    /// Starts one whose certificates live so long.
    ///
    /// # Errors
    /// The package cannot be installed, or it does not come up.
    pub fn start(lab: &Lab, life: Duration) -> Result<Pebble> {
        packages::ensure(&packages::ACME)?;
        let dir = lab.dir().join("pebble");
        std::fs::create_dir_all(&dir)?;
        let host = lab.switch().address();
        let authority = certify(&dir, host)?;
        let config = json!({ "pebble": {
            "listenAddress": format!("{host}:{PORT}"),
            "managementListenAddress": format!("{host}:{}", PORT + 1),
            "certificate": dir.join("certificate.pem"),
            "privateKey": dir.join("key.pem"),
            "httpPort": 80,
            "tlsPort": 443,
            "certificateValidityPeriod": life.as_secs(),
        }});
        let file = dir.join("config.json");
        std::fs::write(&file, config.to_string())?;
        let pebble = Pebble {
            address: (host, PORT).into(),
            authority,
            namespace: lab.switch().namespace().to_owned(),
            logs: lab.logs(),
            config: file,
            process: Mutex::default(),
        };
        pebble.restart()?;
        Ok(pebble)
    }

    /// The address of its directory.
    pub fn directory(&self) -> String {
        format!("https://{}/dir", self.address)
    }

    /// The file with the certificate of the authority that vouches for that address.
    pub fn authority(&self) -> &Path {
        &self.authority
    }

    /// The root of the certificates that it issues, PEM; another one after each start.
    ///
    /// # Errors
    /// It does not answer.
    pub fn root(&self) -> Result<String> {
        let vouches = std::fs::read_to_string(&self.authority)?;
        let url = format!("https://{}:{}/roots/0", self.address.ip(), PORT + 1);
        let asked = namespace::within(&self.namespace, || -> Result<String> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let client = https::client(Some(&vouches), "tests")?;
            let answer = runtime.block_on(https::ask(client.get(url), 64 * 1024))?;
            Ok(String::from_utf8(answer.body.to_vec())?)
        });
        asked?
    }

    /// Ends it: connections are refused.
    ///
    /// # Errors
    /// It does not end.
    pub fn stop(&self) -> Result<()> {
        self.process.lock().expect("no panic").take().context("it does not run")?.kill()
    }

    /// Starts it again; it knows nothing of what was.
    ///
    /// # Errors
    /// It does not come up.
    pub fn restart(&self) -> Result<()> {
        let mut command = std::process::Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.namespace)).args(["--", "pebble", "-config"]);
        command.arg(&self.config).arg("-dnsserver").arg(format!("{}:53", self.address.ip()));
        // Otherwise it waits for up to 15 s before it looks at a host.
        command.env("PEBBLE_VA_NOSLEEP", "1");
        // It refuses good nonces on purpose. With its own 5 %, three in a row failed an order once in
        // some hundred runs, and the next try comes later than these short certificates end.
        command.env("PEBBLE_WFE_NONCEREJECT", "1");
        let process = Process::spawn("pebble", &self.logs, command)?;
        let listens = || {
            let connect = || TcpStream::connect_timeout(&self.address, Duration::from_millis(500)).is_ok();
            namespace::within(&self.namespace, connect).unwrap_or(false) || process.exited().is_some()
        };
        wait::until_true("pebble to listen", START, listens)?;
        if process.exited().is_some() {
            bail!("pebble does not come up:\n{}", tail(&process.log_text(), 20));
        }
        *self.process.lock().expect("no panic") = Some(process);
        Ok(())
    }
}
