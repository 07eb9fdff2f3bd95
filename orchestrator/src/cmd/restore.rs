//! `orch-manager restore`: a cluster of one from a backup, in an empty data directory.
//!
//! Who the cluster is comes from the backup: its id, its authority, its users and nodes. So whoever has a certificate is known as
//! before. The manager's own key is made here.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use ::backup::{Backup, Opener};
use anyhow::{Context, Result, bail, ensure};
use model::{id::ClusterId, time::ClusterTime};
use pki::KeyAndCsr;
use rpc::tls::{ClientTls, TlsError, with_port};
use telemetry::say;
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::{
    backup::local,
    cmd::{
        recover::{certify, say_next_step},
        unlock,
    },
    config::set_listen,
    dir::{DataDir, Identity, Pems},
    entropy, keyring,
    keyring::Found,
    shared::now,
    storage,
};

/// A manager that is there answers within this time.
const PATIENCE: Duration = Duration::from_secs(3);

/// What `restore` is told.
pub struct RestoreArgs {
    /// The data directory.
    pub dir: PathBuf,
    /// The backup.
    pub file: PathBuf,
    /// A file with private keys, if it is sealed to public ones.
    pub identity: Option<PathBuf>,
    /// The manager's name.
    pub name: String,
    /// `host:port` where others reach it.
    pub address: String,
    /// Where to listen, if not on every address.
    pub listen: Option<String>,
    /// The other managers are not asked whether they are there.
    pub others_are_gone: bool,
    /// It is a copy beside the real cluster, and leaves alone what the two share.
    pub rehearsal: bool,
}

/// Restores and says what to do next.
///
/// # Errors
/// The directory is not empty, the backup does not open, or a former manager is there; nothing is written then.
pub async fn restore(args: &RestoreArgs) -> Result<()> {
    let address = with_port(&args.address);
    let root = &args.dir;
    is_empty(root)?;
    let Backup { view, keyring: ring, state } = open(&args.file, args.identity.as_deref())?;
    let wall = now(std::time::Instant::now()).wall;
    let recovery = manager_core::restore(&state, view.term, &address, args.rehearsal, wall)
        .with_context(|| format!("{} cannot be used", args.file.display()))?;
    let cluster = recovery.state.cluster().context("the backup has no cluster")?;
    if args.rehearsal {
        ensure!(
            !view.managers.contains(&address),
            "--address: the real nodes look for a manager at {address}, and would run what the backup says; \
             give a rehearsal an address that no manager has had"
        );
    } else if !args.others_are_gone {
        alone(&view.managers, &cluster.authority.bundle(), cluster.id).await?;
    }

    let member = recovery.member;
    // A passphrase may have been asked for long ago, and what a failure removes must be ours.
    is_empty(root)?;
    let write = || {
        let dir = DataDir::new(root);
        dir.create()?;
        let Found::Open(file, _) = keyring::find(&dir)? else {
            bail!("{} has a keyring with a passphrase: it is another manager's", root.display());
        };
        file.keep(0, &ring)?;
        if let Some(listen) = &args.listen {
            set_listen(&dir, listen)?;
        }
        let key = KeyAndCsr::generate()?;
        let certificate = certify(cluster, &ring, (member, &address), &key, wall)?;
        let authority = cluster.authority.bundle();
        dir.write_pems(&Pems { authority, certificate, key: key.key_pem() })?;
        storage::write_first(&dir.raft(), recovery.recovered, entropy::number()?)?;
        // Last: without it the directory holds no manager.
        dir.write_identity(&Identity::new(cluster.id, member, &args.name, &address, Vec::new()))
    };
    // What is left would refuse the next try, as after a full disk.
    write().inspect_err(|_| {
        for path in data_in(root) {
            drop(fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)));
        }
    })?;

    say!(
        "Manager {member} has the state of cluster {} of {}, and is its only member. Start it:\n",
        cluster.id,
        declaration::units::time_text(ClusterTime(view.made.0))
    );
    say!("    orch-manager run --dir {}\n", root.display());
    recovery.held.iter().for_each(|held| say!("note: {held}"));
    if cluster.rehearsal {
        say!(
            "It is a rehearsal: it has no alerts, backs up no volume and orders no certificate. Nodes that \
             join it run the real services with the real secrets. Lead no real node to it."
        );
        return Ok(());
    }
    say!(
        "note: a backup has neither manager.toml ([backup], aliases) nor what `orch-manager lock` has set: \
         bring them back before the start."
    );
    say_next_step(cluster);
    if let Some(own) = recovery.state.member(member).filter(|own| own.name != args.name) {
        say!("note: it is listed as {}: a restored manager is named by its address.", own.name);
    }
    say!("Then join new managers (`orchctl token create --role manager`); never start the old ones again.");
    if !view.managers.contains(&address) {
        say!(
            "No manager was at {address} before. Nodes that are not led there by a name need it in agent.toml, \
             before this manager starts: managers = [\"{address}\"]; people need it in orchctl's config.toml."
        );
    }
    Ok(())
}

fn is_empty(root: &Path) -> Result<()> {
    let shown = root.display();
    ensure!(
        data_in(root).is_empty(),
        "{shown} is not empty: a backup is restored into an empty directory (--dir). Rename it, which keeps its \
         local snapshots and their key, or empty it if a restore was cut off there"
    );
    Ok(())
}

/// What lies in a directory, but for what every new file system has.
fn data_in(root: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_name() != "lost+found").map(|entry| entry.path()).collect()
}

fn open(path: &Path, identity: Option<&Path>) -> Result<Backup> {
    if local::is_snapshot(path) {
        let (keys, _) = unlock::open(&local::data_dir_of(path, identity)?)?;
        return local::open(path, &keys);
    }
    let read = || fs::File::open(path).with_context(|| format!("cannot open {}", path.display()));
    let buffered = || read().map(std::io::BufReader::new);
    let opener = match identity {
        Some(identity) => {
            let text = fs::read_to_string(identity);
            Opener::Keys(Zeroizing::new(text.with_context(|| format!("cannot read {}", identity.display()))?))
        }
        None => {
            let wants = ::backup::wants_passphrase(buffered()?);
            let wants = wants.with_context(|| path.display().to_string())?;
            ensure!(
                wants,
                "{} is sealed to public keys: name the file with a private one (--identity FILE)",
                path.display()
            );
            let passphrase = unlock::ask("Passphrase of the backup: ")?;
            Opener::Passphrase(Zeroizing::new(std::str::from_utf8(&passphrase)?.to_owned()))
        }
    };
    ::backup::open(buffered()?, &opener).with_context(|| path.display().to_string())
}

/// # Errors
/// A manager of this cluster is where the backup says.
async fn alone(managers: &[String], authority: &str, cluster: ClusterId) -> Result<()> {
    let tls = ClientTls::anonymous(authority)?;
    let mut there = Vec::new();
    for address in managers {
        match timeout(PATIENCE, tls.connect(address)).await {
            Ok(Ok(_)) => there.push(address.as_str()),
            Ok(Err(TlsError::WrongCa | TlsError::BadCertificate { .. })) => bail!(
                "something answers at {address} with an authority that this backup does not know. If that is cluster \
                 {cluster} after several rotations, it still runs, and its nodes would not trust these managers. \
                 --others-are-gone restores nevertheless"
            ),
            _ => {}
        }
    }
    ensure!(
        there.is_empty(),
        "cluster {cluster} still has a manager at {}: with two clusters of one identity, nodes would run now what the one wants, now \
         what the other does, and each would remove the other's snapshots of volumes. Stop it for good, or, when a majority is lost: orch-manager recover there. --others-are-gone restores \
         nevertheless; --rehearsal tries the backup beside it",
        there.join(", ")
    );
    Ok(())
}
