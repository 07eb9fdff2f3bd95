//! `orch-manager recover`: a cluster of one from a survivor's disk.
//!
//! The new log is written beside the old one and takes its place by renames; a crash in between leaves something that
//! `recover` can be run on again. The old log is kept.

use std::{fs, path::Path};

use anyhow::{Context, Result, bail};
use model::{
    access::identity::{CertName, Identity},
    cluster::{Cluster, restore::CONFIRM_COMMAND},
    id::MemberId,
    time::WallTime,
};
use pki::{ClusterCa, KeyAndCsr, PrivateKey, Subject};
use rpc::tls::with_port;
use seal::Keyring;
use telemetry::say;

use crate::{
    cmd::unlock,
    config::FileConfig,
    core_loop::CERTIFICATE_LIFE,
    dir::{DataDir, Identity as MemberIdentity},
    entropy,
    shared::now,
    storage,
};

/// Serial numbers of certificates made here: far above those that the log counts, apart from those of init.
const FIRST_SERIAL: u64 = (1 << 62) + (1 << 32);

/// How the directory of an old log begins; the id of its successor follows.
const KEPT: &str = "raft.before-";

/// Recovers and says what to do next.
pub fn recover(root: &Path, address: Option<&str>) -> Result<()> {
    let dir = DataDir::new(root);
    let identity = dir.identity()?;
    // The next start goes by the file.
    let set = FileConfig::read(&dir)?.address.as_deref().map(with_port);
    let address = address.map(with_port).or(set.clone()).unwrap_or_else(|| identity.address.clone());
    if let Some(set) = set.filter(|set| *set != address) {
        bail!("--address: manager.toml says address = \"{set}\"; change or remove that first");
    }
    let fresh = root.join("raft.recovered");
    if fresh.exists() {
        put_back(&dir)?;
    }
    let (wal, old) = storage::open(&dir.raft(), false, 0)?;
    drop(wal);
    let (key_file, ring) = unlock::open(&dir)?;
    let wall = now(std::time::Instant::now()).wall;
    let recovery = manager_core::recover(&old, &address, wall)
        .with_context(|| format!("nothing can be recovered from {}", dir.raft().display()))?;

    if fresh.exists() {
        fs::remove_dir_all(&fresh).with_context(|| format!("cannot remove {}", fresh.display()))?;
    }
    storage::write_first(&fresh, recovery.recovered, entropy::number()?)?;

    let key = KeyAndCsr::for_key(PrivateKey::from_pem(&key_file.identity(&dir, &ring)?)?)?;
    let cluster = recovery.state.cluster().context("the recovered state has no cluster")?;
    let certificate = certify(cluster, &ring, (recovery.member, &address), &key, wall)?;

    let kept = root.join(format!("{KEPT}{}", recovery.member));
    fs::rename(dir.raft(), &kept).with_context(|| format!("cannot rename {}", dir.raft().display()))?;
    fs::rename(&fresh, dir.raft()).with_context(|| format!("cannot rename {}", fresh.display()))?;
    dir.write_authority(&cluster.authority.bundle())?;
    dir.write_certificate(&certificate)?;
    dir.write_identity(&MemberIdentity::new(
        cluster.id,
        recovery.member,
        &identity.name,
        &address,
        Vec::new(),
    ))?;
    say!(
        "Manager {} was recovered as {}, the only member of cluster {}.",
        identity.member,
        recovery.member,
        cluster.id
    );
    say!("The old log is kept in {}. Start it:\n", kept.display());
    say!("    orch-manager run --dir {}\n", root.display());
    recovery.held.iter().for_each(|held| say!("note: {held}"));
    say_next_step(cluster);
    say!(
        "Then join new managers (`orchctl token create --role manager`); never start the old ones again with their data."
    );
    Ok(())
}

/// Names the command that a restored or recovered manager waits for.
pub fn say_next_step(cluster: &Cluster) {
    if cluster.pending_restore.is_some() {
        say!(
            "The manager starts, stops and removes nothing on nodes until you confirm. Review the differences \
             in `orchctl status`, then run `{CONFIRM_COMMAND}`."
        );
    }
}

/// Brings back the old log, if a recovery was cut off when there was none.
fn put_back(dir: &DataDir) -> Result<()> {
    if fs::read_dir(dir.raft()).is_ok_and(|mut files| files.next().is_some()) {
        return Ok(());
    }
    let number = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_prefix(KEPT)?.parse::<u64>().ok();
    let Some(newest) = fs::read_dir(dir.root())?.flatten().filter_map(number).max() else { return Ok(()) };
    let kept = dir.root().join(format!("{KEPT}{newest}"));
    fs::rename(&kept, dir.raft()).with_context(|| format!("cannot rename {}", kept.display()))
}

/// The certificate of the only manager that there is in a state, signed with the authority's key that the state has.
///
/// # Errors
/// That key does not open.
pub fn certify(
    cluster: &Cluster,
    ring: &Keyring,
    (member, address): (MemberId, &str),
    key: &KeyAndCsr,
    wall: WallTime,
) -> Result<String> {
    let authority = manager_core::authority_key(cluster, ring)
        .context("the authority's key does not open, and without it nobody can be admitted")?;
    let ca = ClusterCa::from_pem(&cluster.authority.certificate, std::str::from_utf8(authority.reveal())?)?;
    let name = CertName { cluster: cluster.id, identity: Identity::Manager(member) };
    let subject = Subject { name: &name, address: Some(address), aliases: &[] };
    Ok(ca.issue(key.csr_pem.as_bytes(), subject, CERTIFICATE_LIFE, wall, FIRST_SERIAL + member.0)?)
}
