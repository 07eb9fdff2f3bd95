//! Which user of this machine is at the other end of a connection to a loopback port.
//!
//! The address that a browser is opened with stands on its command line, where every user of the
//! machine reads it. So knowing it proves nothing.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};

use crate::output;

/// The kernel's tables are read in pieces, and a row can be missed while others come and go.
const READINGS: usize = 3;

/// The next connection of this user, of the one who ran `sudo`, or of root.
pub(super) async fn accept_own(listener: &TcpListener) -> Option<TcpStream> {
    let by_sudo = std::env::var("SUDO_UID").ok().and_then(|user| user.parse::<u32>().ok());
    accept_from(listener, &[rustix::process::geteuid().as_raw(), by_sudo.unwrap_or(0), 0]).await
}

/// `None`: it was not of one of these users, and is closed.
async fn accept_from(listener: &TcpListener, users: &[u32]) -> Option<TcpStream> {
    let (stream, from) = listener.accept().await.ok()?;
    let to = stream.local_addr().ok()?;
    match (0..READINGS).find_map(|_| owner(from, to)) {
        Some(user) if users.contains(&user) => return Some(stream),
        Some(user) => output::warn(format!("refused a connection of user {user} of this machine")),
        None => output::warn(
            "refused a connection whose user is unknown; for a browser elsewhere there are \
             `dashboard --print`, and `login` without `--browser`",
        ),
    }
    None
}

/// The user of the socket that is connected from one address to another (proc(5), `/proc/net/tcp`).
fn owner(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    // A socket of IPv6 has these at the end of its addresses.
    let (from, to) = (as_listed(from)?, as_listed(to)?);
    let user = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // One that was closed has no inode, and is listed as root's.
        let is_it =
            fields.get(1)?.ends_with(&from) && fields.get(2)?.ends_with(&to) && *fields.get(9)? != "0";
        if is_it { fields.get(7)?.parse::<u32>().ok() } else { None }
    };
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"];
    tables.into_iter().find_map(|table| std::fs::read_to_string(table).ok()?.lines().find_map(&user))
}

fn as_listed(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_of_another_user_is_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let _first = TcpStream::connect(address).await.unwrap();
        let another = rustix::process::geteuid().as_raw() + 1;
        assert!(accept_from(&listener, &[another]).await.is_none());
        let _second = TcpStream::connect(address).await.unwrap();
        assert!(accept_own(&listener).await.is_some());
    }
}
