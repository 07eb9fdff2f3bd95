//! The host's resolvers, as its `resolv.conf` names them at the moment.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::SystemTime,
};

/// More than the C library asks are not asked.
const MOST: usize = 3;

/// The list, read anew when the file has changed.
#[derive(Debug)]
pub struct Resolvers {
    path: PathBuf,
    read: Mutex<(Option<SystemTime>, Vec<IpAddr>)>,
}

impl Resolvers {
    /// Those of a file.
    pub fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), read: Mutex::default() }
    }

    /// The list now. Where the file names none it is this machine, as for the C library.
    pub fn list(&self) -> Vec<IpAddr> {
        let written = fs::metadata(&self.path).and_then(|about| about.modified()).ok();
        let mut read = self.read.lock().unwrap_or_else(PoisonError::into_inner);
        // One that is being written in place is empty at first, and may keep its time.
        if written.is_none() || written != read.0 || read.1.is_empty() {
            match fs::read(&self.path) {
                // Such as for lack of file descriptors: the next question tries again.
                Err(_) if written.is_some() => {}
                text => *read = (written, parse(&String::from_utf8_lossy(&text.unwrap_or_default()))),
            }
        }
        if read.1.is_empty() { vec![Ipv4Addr::LOCALHOST.into()] } else { read.1.clone() }
    }
}

/// In the file's order, as the host asks them: one on loopback may know other names.
fn parse(text: &str) -> Vec<IpAddr> {
    let named = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        (words.next()? == "nameserver").then(|| words.next()).flatten()?.parse().ok()
    });
    named.take(MOST).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_asked_in_the_order_of_the_file() {
        let check = |text: &str| parse(text).iter().map(ToString::to_string).collect::<Vec<_>>();
        let both = "# mine\nnameserver 127.0.0.53\nnameserver 192.0.2.1\noptions edns0\nnameserver ::x\n";
        assert_eq!(check(both), ["127.0.0.53", "192.0.2.1"]);
        assert_eq!(check("search example.org\nnameserver 127.0.0.53\n"), ["127.0.0.53"]);
    }

    #[test]
    fn this_machine_is_asked_until_the_file_names_a_server() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("resolv.conf");
        let resolvers = Resolvers::new(&file);
        assert_eq!(resolvers.list(), [Ipv4Addr::LOCALHOST]);
        for (text, asked) in [("search example.org\n", "127.0.0.1"), ("nameserver 192.0.2.1\n", "192.0.2.1")]
        {
            fs::write(&file, text).unwrap();
            assert_eq!(resolvers.list(), [asked.parse::<IpAddr>().unwrap()]);
        }
    }
}
