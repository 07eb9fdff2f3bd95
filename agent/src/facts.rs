//! What this machine is; what the engine is, the core learns from the engine.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    path::{Path, PathBuf},
    time::Duration,
};

use agent_core::event::{Event, Part};
use model::node::{FULL_DISK, Facts};
use tokio::sync::mpsc;

use crate::{
    cdi::Devices,
    config::{Config, MESH_PORT},
    engine::Engine,
};

/// Between two looks at what may change while the agent runs.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A disk with less is full.
const FEW_BYTES: u64 = 16 << 20;
const FEW_INODES: u64 = 100;

/// How this node's mesh is reached, as far as the configuration says.
#[derive(Debug, Clone)]
pub struct MeshAddress {
    /// 0: it only dials out.
    port: u16,
    host: Option<String>,
    listen: Option<IpAddr>,
    managers: Vec<String>,
}

impl MeshAddress {
    /// `managers`: without a configured address it has the one towards them.
    pub fn new(config: &Config, managers: &[String]) -> Self {
        Self {
            port: config.mesh_port.unwrap_or(MESH_PORT),
            host: config.mesh_address.clone(),
            listen: config.listen_address,
            managers: managers.to_vec(),
        }
    }

    /// Where it listens.
    pub fn listen(&self) -> Option<String> {
        let address = self.listen.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        (self.port != 0).then(|| SocketAddr::from((address, self.port)).to_string())
    }

    /// Where others dial it; `None`: it only dials out. What was said `before` stays while the
    /// machine has that address, or no other. May wait for a name server.
    pub fn advertised(&self, before: Option<String>) -> Option<String> {
        if self.port == 0 {
            return None;
        }
        if let Some(host) = &self.host {
            return Some(format!("{host}:{}", self.port));
        }
        let known = before.as_ref().and_then(|before| before.parse::<SocketAddr>().ok());
        if known.is_some_and(|known| UdpSocket::bind((known.ip(), 0)).is_ok()) {
            return before;
        }
        let own = self.listen.or_else(|| self.managers.iter().find_map(|manager| address_towards(manager)));
        own.map(|address| SocketAddr::from((address, self.port)).to_string()).or(before)
    }
}

/// Tells the agent whenever the machine has other devices or another address than `facts` says, and
/// which specifications of devices are wrong, and whether the disk of `state` or of the engine is
/// full.
pub async fn watch(
    mut facts: Facts,
    devices: Option<Devices>,
    address: MeshAddress,
    (state, engine): (PathBuf, Engine),
    events: mpsc::Sender<Event>,
) {
    let mut told = BTreeMap::<Part, Vec<String>>::new();
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let (devices, address, before) = (devices.clone(), address.clone(), facts.mesh.clone());
        let disks = [("agent", Some(state.clone())), ("engine", engine.root().map(PathBuf::from))];
        let look = move || {
            let full = disks.iter().filter_map(|(whose, directory)| full_disk(whose, directory.as_ref()?));
            let devices = devices.as_ref().map(Devices::list).unwrap_or_default();
            (devices, address.advertised(before), full.collect())
        };
        let Ok(((devices, wrong), mesh, full)) = tokio::task::spawn_blocking(look).await else { continue };
        for (of, problems) in [(Part::Devices, wrong), (Part::Disks, full)] {
            let is_news = told.insert(of, problems.clone()).unwrap_or_default() != problems;
            if is_news && events.send(Event::Problems { of, problems }).await.is_err() {
                return;
            }
        }
        if (&devices, &mesh) != (&facts.devices, &facts.mesh) {
            tracing::info!(?devices, address = mesh, "other devices or another address than before");
            facts = Facts { devices, mesh, ..facts };
            if events.send(Event::Facts(facts.clone())).await.is_err() {
                return;
            }
        }
    }
}

/// What a directory's disk lacks, if it is next to full. Without figures: they would change at
/// every look.
fn full_disk(whose: &str, directory: &Path) -> Option<String> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    // File systems that have no limit count none.
    let lacks = if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FEW_BYTES {
        "is full"
    } else if disk.f_files > 0 && disk.f_favail < FEW_INODES {
        "has no inodes left"
    } else {
        return None;
    };
    Some(format!("{FULL_DISK}{whose} {lacks}"))
}

/// The address that this machine has towards another: connecting a datagram socket sends nothing.
fn address_towards(manager: &str) -> Option<IpAddr> {
    use std::net::ToSocketAddrs;
    let there = manager.to_socket_addrs().ok()?.next()?;
    let here: SocketAddr = if there.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
    let socket = UdpSocket::bind(here).ok()?;
    socket.connect(there).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Reads the machine's facts. `hostname`: where the configuration says another one.
pub fn read(hostname: Option<&str>, labels: BTreeMap<String, String>) -> Facts {
    let system = rustix::system::uname();
    let text = |part: &std::ffi::CStr| part.to_string_lossy().into_owned();
    Facts {
        hostname: hostname.map_or_else(|| text(system.nodename()), str::to_owned),
        os: std::env::consts::OS.to_owned(),
        arch: std::env::consts::ARCH.to_owned(),
        kernel: text(system.release()),
        labels,
        agent: env!("CARGO_PKG_VERSION").to_owned(),
        signatures: true,
        standby: true,
        ..Facts::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_found_anew_when_the_machine_has_lost_it() {
        let address = MeshAddress::new(&Config::default(), &["127.0.0.1:7420".into()]);
        let after = |before: &str| address.advertised(Some(before.into())).unwrap();
        assert_eq!(after("192.0.2.11:7421"), "127.0.0.1:7421");
        assert_eq!(after("127.0.0.2:7421"), "127.0.0.2:7421");
        let cut_off = MeshAddress::new(&Config::default(), &[]);
        assert_eq!(cut_off.advertised(Some("192.0.2.11:7421".into())).unwrap(), "192.0.2.11:7421");
        assert_eq!((cut_off.advertised(None), cut_off.listen().unwrap()), (None, "0.0.0.0:7421".into()));
    }
}
