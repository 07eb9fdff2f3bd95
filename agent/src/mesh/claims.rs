//! Published ports that somebody else of this machine has: who, and when they may be opened after all.

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use model::service::container::Protocol;
use tokio::time::Instant;

use super::sockets::{Binding, Sockets};
use crate::host::ports::{Holder, holder};

/// A program that is no service may restart too, and is back within this time.
const RESTART: Duration = Duration::from_secs(10);
/// A port can go from one to another while it is not looked at.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// Ports that were taken when they were to be opened. Those of services are kept in a file: after a reboot the mesh may be there
/// before them.
#[derive(Debug)]
pub struct Claims {
    file: PathBuf,
    /// Where ports are opened; `None`: on all addresses.
    address: Option<IpAddr>,
    ports: BTreeMap<Binding, Claim>,
}

#[derive(Debug)]
struct Claim {
    holder: Holder,
    looked: Instant,
    free_since: Option<Instant>,
}

impl Claims {
    /// Those that an earlier process kept in a directory.
    pub fn load(directory: &Path, address: Option<IpAddr>) -> Self {
        let file = directory.join("mesh.claims");
        let text = fs::read_to_string(&file).unwrap_or_default();
        let now = Instant::now();
        let claim = |line: &str| {
            let (port, name) = line.split_once(' ')?;
            let holder = Holder::Service(name.to_owned());
            let (number, protocol) =
                port.strip_suffix("/udp").map_or((port, Protocol::Tcp), |number| (number, Protocol::Udp));
            Some(((number.parse().ok()?, protocol), Claim { holder, looked: now, free_since: None }))
        };
        let ports = text.lines().filter_map(claim).collect();
        Self { file, address, ports }
    }

    /// Forgets ports that are published no more: whoever publishes one anew means it.
    pub fn keep(&mut self, is_published: impl Fn(Binding) -> bool) {
        let known = self.ports.len();
        self.ports.retain(|port, _| is_published(*port));
        if self.ports.len() != known {
            self.save();
        }
    }

    /// A port could not be opened, because it is taken.
    pub fn note(&mut self, port: Binding) {
        // Nobody: it was the port of an outgoing connection, or is free by now.
        let Some(holder) = holder(port.0, port.1) else { return };
        let claim = Claim { holder, looked: Instant::now(), free_since: None };
        self.ports.insert(port, claim);
        self.save();
    }

    /// It is open.
    pub fn forget(&mut self, port: Binding) {
        if self.ports.remove(&port).is_some() {
            self.save();
        }
    }

    /// Whose a port is, if it is to be left to them.
    pub fn holder(&mut self, port: Binding) -> Option<String> {
        let claim = self.ports.get(&port)?;
        let (is_free, now) = (Sockets::is_free(self.address, port), Instant::now());
        if !is_free && now.duration_since(claim.looked) > LOOK_AGAIN {
            self.note(port);
        }
        let claim = self.ports.get_mut(&port)?;
        (!claim.gives_way(is_free, now)).then(|| match &claim.holder {
            service @ Holder::Service(_) => service.to_string(),
            other => format!("{other} has it"),
        })
    }

    fn save(&self) {
        let services = self.ports.iter().filter_map(|((port, protocol), claim)| match &claim.holder {
            Holder::Service(name) if protocol.is_tcp() => Some(format!("{port} {name}\n")),
            Holder::Service(name) => Some(format!("{port}/udp {name}\n")),
            Holder::Passing(_) | Holder::Program(_) => None,
        });
        if let Err(error) = fs::write(&self.file, services.collect::<String>()) {
            tracing::warn!(%error, "ports of this machine's services are not kept");
        }
    }
}

impl Claim {
    /// Whether the port may be opened.
    fn gives_way(&mut self, is_free: bool, now: Instant) -> bool {
        if !is_free {
            self.free_since = None;
            return false;
        }
        let since = *self.free_since.get_or_insert(now);
        match self.holder {
            Holder::Service(_) => false,
            Holder::Passing(_) => true,
            Holder::Program(_) => now.duration_since(since) >= RESTART,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(holder: fn(String) -> Holder) -> Claim {
        Claim { holder: holder("x".into()), looked: Instant::now(), free_since: None }
    }

    #[test]
    fn a_port_is_left_to_whoever_comes_back() {
        let now = Instant::now();
        let gives_way = |claim: &mut Claim, after| claim.gives_way(true, now + Duration::from_secs(after));
        let mut service = claim(Holder::Service);
        assert!([0, 3_600, 86_400].iter().all(|after| !gives_way(&mut service, *after)));
        assert!(gives_way(&mut claim(Holder::Passing), 0));
        let mut program = claim(Holder::Program);
        assert!(!gives_way(&mut program, 0) && !gives_way(&mut program, 9));
        assert!(!program.gives_way(false, now + Duration::from_secs(10)), "it is back");
        assert!(!gives_way(&mut program, 11) && gives_way(&mut program, 21));
    }

    #[test]
    fn a_service_is_known_after_a_reboot_until_its_port_is_published_no_more() {
        let place = tempfile::tempdir().unwrap();
        let mut claims = Claims::load(place.path(), None);
        claims.ports.insert((22, Protocol::Tcp), claim(Holder::Service));
        claims.ports.insert((53, Protocol::Udp), claim(Holder::Service));
        claims.ports.insert((8080, Protocol::Tcp), claim(Holder::Program));
        claims.save();
        let mut later = Claims::load(place.path(), None);
        assert_eq!(
            later.ports.keys().copied().collect::<Vec<_>>(),
            [(22, Protocol::Tcp), (53, Protocol::Udp)]
        );
        later.keep(|_| false);
        assert!(Claims::load(place.path(), None).ports.is_empty());
    }
}
