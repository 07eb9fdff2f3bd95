//! The control group of whoever listens on a port, as the kernel tells it (sock_diag(7)).
//!
//! The agent's unit leaves it fewer powers than most services of a machine have, and the kernel shows
//! nobody the open files of a process with more powers than its own. A socket's control group is no
//! secret, and with systemd it names the unit.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use model::service::container::Protocol;
use netlink_packet_core::Nla as _;
use netlink_packet_sock_diag::{
    constants::{AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP},
    inet::{InetResponse, StateFlags, nlas::Nla},
};

use crate::host::sock_diag;

/// `INET_DIAG_CGROUP_ID` of linux/inet_diag.h, since Linux 5.8: the group's inode, eight bytes.
const CGROUP_ID: u16 = 21;
/// Where the second version of control groups is: alone, or beside the first.
const HIERARCHIES: [&str; 2] = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"];
/// Groups within groups that are looked at; a unit is seldom below the fifth.
const MAX_DEPTH: usize = 10;

/// The control group of a socket that takes what comes to a port, below the hierarchy's root. `None`:
/// nobody listens, or the kernel or this machine's control groups are too old to tell.
pub fn of_listener(port: u16, protocol: Protocol) -> Option<PathBuf> {
    let id = [AF_INET, AF_INET6].into_iter().find_map(|family| id(port, protocol, family).ok()?)?;
    HIERARCHIES.iter().find_map(|root| find(Path::new(root), id, MAX_DEPTH))
}

fn id(port: u16, protocol: Protocol, family: u8) -> io::Result<Option<u64>> {
    // UDP has no listeners: its state CLOSE is that of a socket without another end.
    let (protocol, states) = match protocol {
        Protocol::Tcp => (IPPROTO_TCP, StateFlags::LISTEN),
        Protocol::Udp => (IPPROTO_UDP, StateFlags::CLOSE),
    };
    Ok(sock_diag::with_port(port, family, protocol, states)?.and_then(|socket| group(&socket)))
}

fn group(socket: &InetResponse) -> Option<u64> {
    socket.nlas.iter().find_map(|attribute| match attribute {
        Nla::Other(other) if other.kind() == CGROUP_ID => {
            let mut id = [0; 8];
            (other.value_len() == id.len()).then(|| other.emit_value(&mut id))?;
            Some(u64::from_ne_bytes(id))
        }
        _ => None,
    })
}

fn find(group: &Path, id: u64, depth: usize) -> Option<PathBuf> {
    if fs::metadata(group).ok()?.ino() == id {
        return Some(group.to_owned());
    }
    let inner =
        fs::read_dir(group).ok()?.flatten().filter(|entry| entry.file_type().is_ok_and(|is| is.is_dir()));
    if depth == 0 {
        None
    } else {
        inner.map(|entry| entry.path()).find_map(|path| find(&path, id, depth - 1))
    }
}
