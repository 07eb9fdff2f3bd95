//! Reads the listening sockets of a container from the kernel, without connecting to them.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{BufRead, BufReader},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use agent_core::event::Listeners;
use tokio::{task::spawn_blocking, time::timeout};

use super::Engine;

/// An engine that takes longer is asked again.
const TIMEOUT: Duration = Duration::from_secs(5);
/// `TCP_LISTEN`, as proc_net(5) writes it.
const LISTEN: &str = "0A";

/// Whether this agent has ever found the process of a container. From then on, a process that is not
/// found has ended, and the engine has yet to notice.
static SEES_PROCESSES: AtomicBool = AtomicBool::new(false);

impl Engine {
    /// The ports on which a running container accepts connections.
    pub async fn listeners(&self, container: &str) -> Listeners {
        let Ok(Some(process)) = timeout(TIMEOUT, self.process_of(container)).await else {
            return Listeners::Unknown;
        };
        let id = container.to_owned();
        match spawn_blocking(move || read(&Path::new("/proc").join(process.to_string()), &id)).await {
            Ok(Some(ports)) => {
                SEES_PROCESSES.store(true, Ordering::Relaxed);
                Listeners::Ports(ports.into_iter().collect())
            }
            Ok(None) if !SEES_PROCESSES.load(Ordering::Relaxed) => Listeners::Hidden,
            _ => Listeners::Unknown,
        }
    }
}

/// `None`: the process is not one of this container, as seen from the agent's PID namespace.
fn read(process: &Path, container: &str) -> Option<BTreeSet<u16>> {
    fs::read_to_string(process.join("cgroup")).ok()?.contains(container).then_some(())?;
    // A kernel without IPv6 has no second table.
    let tables = ["net/tcp", "net/tcp6"].into_iter().filter_map(|table| File::open(process.join(table)).ok());
    Some(tables.flat_map(|table| open_ports(BufReader::new(table))).collect())
}

/// The ports of a socket table that are open to other hosts. Listening sockets come first, so the
/// connections of a busy server are not read.
fn open_ports(table: impl BufRead) -> impl Iterator<Item = u16> {
    let listeners = table.lines().map_while(Result::ok).skip(1).map_while(|line| {
        let mut fields = line.split_whitespace();
        let (address, port) = fields.nth(1)?.split_once(':')?;
        (fields.nth(1)? == LISTEN).then_some((parse_address(address)?, u16::from_str_radix(port, 16).ok()?))
    });
    listeners.filter(|(address, _)| !address.to_canonical().is_loopback()).map(|(_, port)| port)
}

/// The kernel prints an address as 32-bit words in the host's byte order.
fn parse_address(text: &str) -> Option<IpAddr> {
    let word =
        |index: usize| Some(u32::from_str_radix(text.get(index * 8..index * 8 + 8)?, 16).ok()?.to_ne_bytes());
    if text.len() == 8 {
        return Some(Ipv4Addr::from(word(0)?).into());
    }
    let bytes: [u8; 16] = [word(0)?, word(1)?, word(2)?, word(3)?].as_flattened().try_into().ok()?;
    Some(Ipv6Addr::from(bytes).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_endian = "little")]
    fn only_listeners_that_other_hosts_reach_count() {
        let table = "sl local_address rem_address st\n\
            0: 00000000:0CEA 00000000:0000 0A\n\
            1: 0B00007F:9C41 00000000:0000 0A\n\
            2: 00000000000000000000000001000000:2706 00000000000000000000000000000000:0000 0A\n\
            3: 0000000000000000FFFF00000100007F:2707 00000000000000000000000000000000:0000 0A\n\
            4: 00000000000000000000000000000000:1F90 00000000000000000000000000000000:0000 0A\n\
            5: 0201800A:D431 0100800A:0CEA 01\n";
        assert_eq!(open_ports(table.as_bytes()).collect::<Vec<_>>(), [3306, 8080]);
    }
}
