//! A manager's data directory: who it is, its certificate and key, and the log below `raft/`.
//!
//! ```text
//! DIR/identity.toml   cluster, member, name, address; written once by init or join, rewritten by recover
//! DIR/manager.toml    settings, optional, the administrator's
//! DIR/ca.pem  DIR/certificate.pem
//! DIR/key.pem         its key (0600), unless that is sealed in the keyring: see `keyring`
//! DIR/raft/           write-ahead log and snapshots
//! DIR/snapshots/      hourly copies of the state for `restore`: see `backup::local`
//! DIR/manager.sock    where root on this machine is an admin without a certificate, while the manager runs
//! DIR/peers.toml      where the other managers were last, for the day that the log cannot tell
//! DIR/replacement.toml  while a manager that lost its log becomes another one: see `replace`
//! ```

use std::{
    fs,
    io::Write,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use backup::file::NewFile;
use model::id::{ClusterId, MemberId};
use rpc::tls::Credentials;
use serde::{Deserialize, Serialize};

/// The format of `identity.toml`, and with it of all that the directory holds; a newer one is refused. Each release raises it whose log
/// or state an earlier one would not keep whole. 1: up to 0.2. 2: 0.3.
const FORMAT: u32 = 3;

/// The key of a manager's certificate in clear.
pub const KEY: &str = "key.pem";

/// Who a manager is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The format of this file.
    pub format: u32,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its Raft id.
    pub member: MemberId,
    /// Its name, for people.
    pub name: String,
    /// Where peers, agents and clients reach it, `host:port`; `manager.toml` may say otherwise.
    pub address: String,
    /// Managers to ask until the replicated state names them.
    #[serde(default)]
    pub seeds: Vec<Seed>,
}

/// Another manager, as the answer to a join named it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seed {
    /// Its Raft id.
    pub member: MemberId,
    /// `host:port`.
    pub address: String,
}

impl Identity {
    /// A new identity in the present format.
    pub fn new(cluster: ClusterId, member: MemberId, name: &str, address: &str, seeds: Vec<Seed>) -> Self {
        Self { format: FORMAT, cluster, member, name: name.to_owned(), address: address.to_owned(), seeds }
    }
}

/// The other managers, for `peers.toml`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Peers {
    #[serde(default)]
    peers: Vec<Seed>,
}

/// Who a manager becomes that lost its log, as the leader's answer said. It keeps its key.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Replacement {
    /// The id that is gone.
    pub former: MemberId,
    /// The authority's bundle.
    pub authority: String,
    /// Its certificate.
    pub certificate: String,
    /// Who it is from now on.
    pub identity: Identity,
}

impl Replacement {
    /// Puts it together.
    pub fn new(former: MemberId, identity: Identity, authority: String, certificate: String) -> Self {
        Self { former, authority, certificate, identity }
    }
}

/// The three PEM texts.
#[derive(Clone)]
pub struct Pems {
    /// The authority's [`bundle`](model::cluster::Authority::bundle).
    pub authority: String,
    /// The manager's own.
    pub certificate: String,
    /// Its key.
    pub key: String,
}

impl Pems {
    /// As the TLS layer takes them.
    pub fn credentials(&self) -> Result<Credentials> {
        Ok(Credentials::from_pem(&self.certificate, &self.authority, &self.key)?)
    }
}

/// The directory.
#[derive(Debug, Clone)]
pub struct DataDir {
    root: PathBuf,
}

impl DataDir {
    /// Names a directory; touches nothing.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Its path.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Where the log lies.
    pub fn raft(&self) -> PathBuf {
        self.root.join("raft")
    }

    /// Where root on this machine asks.
    pub fn socket(&self) -> PathBuf {
        self.root.join("manager.sock")
    }

    /// Makes the directory for a new manager; refuses one that holds a manager already.
    pub fn create(&self) -> Result<()> {
        if self.root.join("identity.toml").exists() {
            bail!(
                "{} already holds a manager: choose another --dir, or start it with `orch-manager run --dir {0}`",
                self.root.display()
            );
        }
        self.has_no_state()?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(self.raft())
            .with_context(|| format!("cannot make {}", self.raft().display()))
    }

    /// Refuses a directory that has lost only its identity: new keys would take the place of those
    /// that open its state.
    fn has_no_state(&self) -> Result<()> {
        let has_log = fs::read_dir(self.raft()).is_ok_and(|mut files| files.next().is_some());
        let advice = match self.root.join("identity.toml.left").exists() {
            true => "that manager has left its cluster;",
            false => "if identity.toml was lost, put that file back; else",
        };
        ensure!(
            !(has_log && self.root.join("keys.sealed").exists()),
            "{} holds no manager, but the log and keys of one: {advice} move the directory away to begin anew",
            self.root.display()
        );
        Ok(())
    }

    /// Reads who the manager is.
    pub fn identity(&self) -> Result<Identity> {
        let path = self.root.join("identity.toml");
        if !path.exists() {
            self.has_no_state()?;
        }
        let text = fs::read_to_string(&path).with_context(|| {
            format!(
                "{} holds no manager (cannot read {}): run `orch-manager init`, `join` or `restore` first",
                self.root.display(),
                path.display()
            )
        })?;
        let identity: Identity =
            toml::from_str(&text).with_context(|| format!("{} is malformed", path.display()))?;
        ensure!(
            identity.format <= FORMAT,
            "{} has format {}; this program reads up to {FORMAT}: upgrade it",
            path.display(),
            identity.format
        );
        Ok(identity)
    }

    /// Writes who the manager is; the last step of init and join, so that a half-made directory holds no manager.
    pub fn write_identity(&self, identity: &Identity) -> Result<()> {
        let text = toml::to_string(identity).context("the identity does not encode")?;
        write_durably(&self.root.join("identity.toml"), text.as_bytes(), 0o600)
    }

    /// Whether a program of an earlier release may still start here.
    pub fn has_way_back(&self) -> Result<bool> {
        Ok(self.identity()?.format < FORMAT)
    }

    /// From now on programs of earlier releases refuse to start here.
    pub fn close_way_back(&self) -> Result<()> {
        self.write_identity(&Identity { format: FORMAT, ..self.identity()? })
    }

    /// Reads the certificate; its key comes from the [keyring](crate::keyring::KeyFile::identity).
    pub fn pems(&self, key: &str) -> Result<Pems> {
        let read = |name: &str| {
            let path = self.root.join(name);
            let text =
                fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
            ensure!(text.contains("-----END "), "{} is damaged: it holds no certificate", path.display());
            Ok(text)
        };
        Ok(Pems { authority: read("ca.pem")?, certificate: read("certificate.pem")?, key: key.to_owned() })
    }

    /// The key of the certificate, where it lies in clear.
    pub fn clear_key(&self) -> Option<String> {
        fs::read_to_string(self.root.join(KEY)).ok()
    }

    /// Writes certificate and key, of a new manager.
    pub fn write_pems(&self, pems: &Pems) -> Result<()> {
        write_durably(&self.root.join(KEY), pems.key.as_bytes(), 0o600)?;
        write_durably(&self.root.join("ca.pem"), pems.authority.as_bytes(), 0o644)?;
        write_durably(&self.root.join("certificate.pem"), pems.certificate.as_bytes(), 0o644)
    }

    /// Replaces the certificate alone: it was renewed over the same key.
    pub fn write_certificate(&self, pem: &str) -> Result<()> {
        write_durably(&self.root.join("certificate.pem"), pem.as_bytes(), 0o644)
    }

    /// Replaces the authority's bundle alone.
    pub fn write_authority(&self, bundle: &str) -> Result<()> {
        write_durably(&self.root.join("ca.pem"), bundle.as_bytes(), 0o644)
    }

    /// Remembers where the other managers are.
    pub fn write_peers(&self, peers: Vec<Seed>) -> Result<()> {
        let text = toml::to_string(&Peers { peers }).context("the peers do not encode")?;
        write_durably(&self.root.join("peers.toml"), text.as_bytes(), 0o600)
    }

    /// Where the other managers were last, those that the join named included.
    pub fn peers(&self, identity: &Identity) -> Result<Vec<Seed>> {
        let Peers { mut peers } = self.read_toml("peers.toml")?.unwrap_or_default();
        peers.extend(identity.seeds.iter().cloned());
        peers.retain(|peer| peer.member != identity.member);
        peers.sort_by(|one, other| one.address.cmp(&other.address));
        peers.dedup_by(|one, other| one.address == other.address);
        Ok(peers)
    }

    /// Writes down who this manager becomes.
    pub fn write_replacement(&self, replacement: &Replacement) -> Result<()> {
        let text = toml::to_string(replacement).context("the replacement does not encode")?;
        write_durably(&self.root.join("replacement.toml"), text.as_bytes(), 0o600)
    }

    /// Who this manager is about to become.
    pub fn replacement(&self) -> Result<Option<Replacement>> {
        self.read_toml("replacement.toml")
    }

    /// It has become so.
    pub fn remove_replacement(&self) -> Result<()> {
        let path = self.root.join("replacement.toml");
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))
    }

    fn read_toml<T: serde::de::DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let path = self.root.join(name);
        match fs::read_to_string(&path) {
            Ok(text) => {
                let read = toml::from_str(&text);
                read.map(Some).with_context(|| format!("{} is malformed", path.display()))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Makes the manager's identity unusable after it left the cluster; the data stays for a person to look at.
    pub fn retire(&self) -> Result<PathBuf> {
        let from = self.root.join("identity.toml");
        let to = self.root.join("identity.toml.left");
        fs::rename(&from, &to).with_context(|| format!("cannot rename {}", from.display()))?;
        Ok(to)
    }
}

/// Writes a file so that after a crash either the old or the new contents are there: temporary file, sync, rename,
/// directory sync.
pub fn write_durably(path: &Path, contents: &[u8], mode: u32) -> Result<()> {
    let write = || {
        let mut file = NewFile::with_mode(path, mode)?;
        file.write_all(contents)?;
        file.keep()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_a_directory_that_has_lost_its_identity_are_not_replaced() {
        let place = tempfile::tempdir().expect("a directory");
        let dir = DataDir::new(place.path());
        dir.create().expect("a new one");
        fs::write(dir.raft().join("log"), "").expect("written");
        dir.create().expect("a join that was cut off is tried again");
        fs::write(dir.root().join("keys.sealed"), "").expect("written");
        for refused in [dir.create(), dir.identity().map(drop)] {
            assert!(refused.expect_err("refused").to_string().contains("put that file back"));
        }
    }

    #[test]
    fn a_directory_of_an_earlier_release_is_read_and_closed_to_that_one_later() {
        let place = tempfile::tempdir().expect("a directory");
        let dir = DataDir::new(place.path());
        let new = Identity::new(ClusterId(1), MemberId(2), "m2", "m2.example:7420", Vec::new());
        let old = Identity { format: 1, ..new.clone() };
        dir.write_identity(&old).expect("written");
        assert!(dir.has_way_back().expect("read"));
        dir.close_way_back().expect("written");
        assert_eq!((dir.identity().expect("read"), dir.has_way_back().expect("read")), (new.clone(), false));
        dir.write_identity(&Identity { format: FORMAT + 1, ..new }).expect("written");
        assert!(dir.identity().expect_err("of a later release").to_string().contains("upgrade it"));
    }

    #[test]
    fn nothing_is_written_through_what_has_the_temporary_name() {
        let place = tempfile::tempdir().expect("a directory");
        let (path, other) = (place.path().join("admin.toml"), place.path().join("other"));
        std::os::unix::fs::symlink(&other, place.path().join(".admin.toml.new")).expect("a link");
        write_durably(&path, b"key", 0o600).expect("written");
        assert!(!other.exists() && path.is_file());
    }
}
