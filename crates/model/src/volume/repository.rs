//! The restic repositories that hold snapshots of volumes, and their passwords.
//!
//! Whoever opens a restic repository reads all of it, so each volume has its own, in a directory of
//! the *root* repository that an admin has named. Its password is derived from the root's, so an admin
//! who kept that one reads every snapshot without Orch, and a node learns only its own volumes'.
//!
//! Snapshots of 0.3 lie in the root itself. Nodes read them with another derived password, which is
//! added to the root as a second key.

use std::fmt::Write as _;

use ring::hmac;

use crate::cluster::sealed::Clear;

/// The variable with a repository's location.
pub const LOCATION: &str = "RESTIC_REPOSITORY";
/// The variable with its password.
pub const PASSWORD: &str = "RESTIC_PASSWORD";

/// Reads a line `NAME=VALUE` of a repository's secret, as a shell would.
pub fn variable(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.trim().split_once('=')?;
    let quoted = ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    Some((name.trim_start_matches("export ").trim(), quoted.unwrap_or(value)))
}

/// The secret that names the root repository. Agents report what is wrong with it.
pub struct RootSecret<'a>(&'a str);

impl<'a> RootSecret<'a> {
    /// `None`: the secret is no text.
    pub fn new(secret: &'a Clear) -> Option<Self> {
        str::from_utf8(secret.reveal()).ok().map(Self)
    }

    /// The variables that open a volume's own repository.
    pub fn of_volume(&self, volume: &str) -> Clear {
        let directory = format!("volume-{volume}");
        self.rewrite(&join(self.get(LOCATION), &directory), &self.derive(&directory))
    }

    /// The variables that open the root with the nodes' key, from which no other password follows.
    pub fn for_nodes(&self) -> Clear {
        self.rewrite(self.get(LOCATION), &self.derive("nodes"))
    }

    /// Variables that reach the root but do not open it: enough to see that it is there.
    pub fn without_key(&self) -> Clear {
        self.rewrite(self.get(LOCATION), &self.derive("none"))
    }

    /// Changes with the root's location and password. Short, since it is stored unsealed.
    pub fn fingerprint(&self) -> String {
        self.derive(&format!("fingerprint {}", self.get(LOCATION))).chars().take(8).collect()
    }

    /// The last assignment counts, as in a process's environment.
    fn get(&self, name: &str) -> &str {
        self.0.lines().filter_map(variable).rfind(|(own, _)| *own == name).map_or("", |(_, value)| value)
    }

    /// HMAC-SHA256 in hex; empty without a password, which restic refuses.
    fn derive(&self, purpose: &str) -> String {
        let (password, mut hex) = (self.get(PASSWORD), String::new());
        if !password.is_empty() {
            let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, password.as_bytes()), purpose.as_bytes());
            tag.as_ref().iter().for_each(|byte| write!(hex, "{byte:02x}").expect("a string takes any text"));
        }
        hex
    }

    /// Keeps the line numbers for error messages, and drops comments, which may hold a password.
    fn rewrite(&self, location: &str, password: &str) -> Clear {
        let line = |line: &str| match variable(line) {
            _ if line.trim_start().starts_with('#') => "\n".to_owned(),
            Some((LOCATION, _)) => format!("{LOCATION}='{location}'\n"),
            Some((PASSWORD, _)) => format!("{PASSWORD}='{password}'\n"),
            _ => format!("{line}\n"),
        };
        Clear::new(self.0.lines().map(line).collect::<String>())
    }
}

fn join(root: &str, directory: &str) -> String {
    // These back ends put a colon between the bucket and the path.
    let lacks_path = matches!(root.split_once(':'), Some(("b2" | "gs", bucket)) if !bucket.contains(':'));
    let separator = match root {
        _ if lacks_path => ":",
        _ if root.ends_with(['/', ':']) => "",
        _ => "/",
    };
    format!("{root}{separator}{directory}")
}
