//! What this machine is; what the engine is, the core learns from the engine.

use std::{
    collections::BTreeMap,
    fs::File,
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use agent_core::event::{Event, Part};
use model::{message, node::Facts, status::Message};
use tokio::{sync::mpsc, time::MissedTickBehavior};

use crate::{
    config::{Config, MESH_PORT},
    engine::Engine,
    host::cdi::Devices,
    identity,
};

/// Between two looks at what may change while the agent runs.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// A disk with less is full.
const FEW_BYTES: u64 = 16 << 20;
const FEW_INODES: u64 = 100;

/// Any address beyond the default route will do: nothing is sent. This one is for examples (RFC
/// 5737).
const FAR_AWAY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1)), 9);

/// How this node's mesh is reached.
#[derive(Debug, Clone)]
pub struct MeshAddress {
    /// 0: it only dials out.
    port: u16,
    host: Option<String>,
    /// Stays as it is while the agent runs.
    listen: IpAddr,
    managers: Arc<Mutex<Vec<String>>>,
}

impl MeshAddress {
    /// With what it advertises at first. `managers`: all that the agent knows of; without a
    /// configured address it has the one towards them. May wait for a name server.
    pub fn new(config: &Config, managers: Arc<Mutex<Vec<String>>>) -> (Self, Option<String>) {
        let mut address = Self {
            port: config.mesh_port.unwrap_or(MESH_PORT),
            host: config.mesh_address.clone(),
            listen: config.listen_address.unwrap_or(Ipv6Addr::UNSPECIFIED.into()),
            managers,
        };
        let first = address.advertised(None);
        // Its own address may come later. A site that does not use IPv6 may have no firewall for
        // it.
        let is_ipv6 = |address: &String| address.starts_with('[');
        let uses_ipv6 = first.as_ref().map_or_else(|| address.managers().iter().any(is_ipv6), is_ipv6);
        if config.listen_address.is_none() && !uses_ipv6 {
            address.listen = Ipv4Addr::UNSPECIFIED.into();
        }
        (address, first)
    }

    /// Where it listens.
    pub fn listen(&self) -> Option<String> {
        (self.port != 0).then(|| SocketAddr::from((self.listen, self.port)).to_string())
    }

    /// Where others dial it; `None`: it only dials out. What was said `before` stays while the
    /// machine has that address, or no other. May wait for a name server.
    fn advertised(&self, before: Option<String>) -> Option<String> {
        let at = |address: IpAddr| SocketAddr::from((address, self.port)).to_string();
        if self.port == 0 {
            return None;
        }
        if let Some(host) = &self.host {
            return Some(host.parse().map_or_else(|_| format!("{host}:{}", self.port), at));
        }
        if !self.listen.is_unspecified() {
            return Some(at(self.listen));
        }
        // Binding tells nothing where `ip_nonlocal_bind` is set, as it is beside keepalived.
        let is_own =
            |known: SocketAddr| !known.ip().is_loopback() && source_towards(known) == Some(known.ip());
        if before.as_ref().is_some_and(|before| before.parse().is_ok_and(is_own)) {
            return before;
        }
        let managers = self.managers();
        let there = managers.iter().flat_map(|manager| manager.to_socket_addrs().into_iter().flatten());
        let mut own = best(there.filter_map(source_towards));
        // Debian has a machine's own name mean 127.0.1.1 on it.
        let is_name = |it: &String| it.parse::<SocketAddr>().is_err() && !it.starts_with("localhost:");
        if own.is_some_and(|own| own.is_loopback()) && managers.iter().any(is_name) {
            own = source_towards(FAR_AWAY).or(own);
        }
        match own {
            Some(own) => (own.is_ipv4() || self.listen.is_ipv6()).then(|| at(own)),
            None => before,
        }
    }

    fn managers(&self) -> Vec<String> {
        self.managers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What is wrong if it advertises this.
    fn problem(&self, advertised: Option<&str>) -> Option<String> {
        (self.port != 0 && advertised.is_none()).then(|| {
            "other nodes know no address of it: restart its agent, or set mesh_address in agent.toml"
                .to_owned()
        })
    }
}

/// The address that others are most likely to reach: IPv4 before IPv6 before loopback.
fn best(addresses: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    let mut others = Vec::new();
    for address in addresses {
        // The rest is not looked up.
        if address.is_ipv4() && !address.is_loopback() {
            return Some(address);
        }
        others.push(address);
    }
    others.into_iter().min_by_key(|address| (address.is_loopback(), address.is_ipv6()))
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
    let mut told = BTreeMap::<Part, Vec<Message>>::new();
    // The first at once: the managers forget what the agent before has said.
    let mut looks = tokio::time::interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let (devices, address, before) = (devices.clone(), address.clone(), facts.mesh.clone());
        let (state, engine) = (state.clone(), engine.clone());
        if engine.root().is_none() {
            // The engine has not said yet where its disk is.
            looks.reset_after(LOOK_EVERY / 10);
        }
        let look = move || {
            let of_engine = [engine.root(), engine.image_root()]
                .iter()
                .flatten()
                .find_map(|root| full_disk("engine", root.as_ref()));
            let full = [full_disk("agent", &state), of_engine, read_only(&state)].into_iter().flatten();
            let (devices, wrong) = devices.as_ref().map(Devices::list).unwrap_or_default();
            let mesh = address.advertised(before);
            let wrong = Vec::from_iter(wrong.iter().map(|detail| message!(DeviceProblem { detail })));
            let unknown = Vec::from_iter(
                address.problem(mesh.as_deref()).map(|detail| message!(AddressProblem { detail })),
            );
            (devices, mesh, [(Part::Devices, wrong), (Part::Disks, full.collect()), (Part::Address, unknown)])
        };
        let Ok((devices, mesh, problems)) = tokio::task::spawn_blocking(look).await else { continue };
        for (of, problems) in problems {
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
fn full_disk(whose: &str, directory: &Path) -> Option<Message> {
    let disk = rustix::fs::statvfs(directory).ok()?;
    // File systems that have no limit count none.
    let lacks = if disk.f_blocks > 0 && disk.f_bavail.saturating_mul(disk.f_frsize) < FEW_BYTES {
        "is full"
    } else if disk.f_files > 0 && disk.f_favail < FEW_INODES {
        "has no inodes left"
    } else {
        return None;
    };
    Some(message!(DiskFull { owner: whose, detail: lacks }))
}

/// That the file system of the agent's directory takes no writes, as after an error of its disk.
/// The flags of its mount need not say so. Nothing is written.
fn read_only(directory: &Path) -> Option<Message> {
    let error = File::options().write(true).open(directory.join(identity::FILE)).err()?;
    (error.kind() == ErrorKind::ReadOnlyFilesystem)
        .then(|| message!(DiskFull { owner: "agent", detail: "is read-only" }))
}

/// The address that this machine has towards another: connecting a datagram socket sends nothing.
fn source_towards(there: SocketAddr) -> Option<IpAddr> {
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

    fn of(config: &str, managers: &[&str]) -> (MeshAddress, Option<String>) {
        let managers = managers.iter().map(|manager| (*manager).to_owned()).collect();
        MeshAddress::new(&toml::from_str(config).unwrap(), Arc::new(Mutex::new(managers)))
    }

    #[test]
    fn address_is_found_anew_when_the_machine_has_lost_it() {
        let lost = || Some("198.51.100.11:7421".to_owned());
        let (address, first) = of("", &[]);
        assert_eq!((first, address.listen().unwrap()), (None, "0.0.0.0:7421".into()));
        assert!(address.problem(None).is_some());
        assert_eq!(address.advertised(lost()), lost());
        // A link-local address without an interface has no route.
        assert_eq!(of("", &["[fe80::1]:7420"]).0.listen().unwrap(), "[::]:7421");
        // A manager that the agent hears of later.
        address.managers.lock().unwrap().push("127.0.0.1:7420".into());
        assert_eq!(address.advertised(lost()).unwrap(), "127.0.0.1:7421");
    }

    #[test]
    fn it_listens_where_it_says_and_never_says_all_addresses() {
        for (config, advertised, listen) in [
            ("listen_address = '0.0.0.0'", "127.0.0.1:7421", "0.0.0.0:7421"),
            ("listen_address = '::'", "127.0.0.1:7421", "[::]:7421"),
            ("listen_address = '192.0.2.7'", "192.0.2.7:7421", "192.0.2.7:7421"),
            ("mesh_address = 'fd00::7'", "[fd00::7]:7421", "[::]:7421"),
            ("mesh_address = 'n1'", "n1:7421", "0.0.0.0:7421"),
        ] {
            let (address, first) = of(config, &["127.0.0.1:7420"]);
            assert_eq!((first.unwrap(), address.listen().unwrap()), (advertised.into(), listen.into()));
        }
    }

    #[test]
    fn ipv4_comes_before_ipv6_and_both_before_loopback() {
        let all = ["127.0.0.1", "fd00::7", "192.0.2.7"].map(|address| address.parse().unwrap());
        for count in 1..=all.len() {
            assert_eq!(best(all.into_iter().take(count)), Some(all[count - 1]));
        }
    }
}
