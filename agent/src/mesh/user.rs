//! The user that carries traffic: what reads bytes from the open web is not root.
//!
//! The process starts as root, enters a directory of its own inside the agent's, and gives root up
//! before it reads anything from the network. The agent's directory is closed to that user, so all
//! paths are relative to the directory that it is in.

use std::{
    fs::{self, DirBuilder, Permissions},
    io,
    os::unix::{
        fs::{DirBuilderExt, MetadataExt, PermissionsExt, lchown, symlink},
        net::UnixStream,
    },
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use model::legacy;
use rustix::{
    process::{Gid, Uid, getegid, geteuid},
    thread::{
        CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_keep_capabilities, set_thread_gid,
        set_thread_groups, set_thread_uid,
    },
};
use tokio::net::UnixListener;

use super::{handover, last_config};
use crate::{
    directory::ignore_missing,
    identity::{FILE, TRAFFIC, load, share_identity},
};

/// The user, unless the admin names another. A machine without it leaves the process to the agent's.
const USER: &str = "orch-traffic";
/// Where that process finds the agent for other nodes that want images.
pub const IMAGES_SOCKET: &str = "images.sock";
/// Ports below 1024, and pipes for more than a thousand connections.
const POWERS: CapabilitySet = CapabilitySet::NET_BIND_SERVICE.union(CapabilitySet::SYS_RESOURCE);

/// Where a process serves from.
#[derive(Debug)]
pub struct Home {
    /// Its directory.
    pub directory: PathBuf,
    /// To the process that serves now, which may be root's; `None`: there is none.
    pub former: Option<UnixStream>,
}

/// Makes this process, as long as it has one thread, that of `asked` or of [`USER`].
///
/// # Errors
/// The user was asked for and does not exist, or the agent's directory cannot be used.
pub fn enter(agent: &Path, asked: Option<&str>) -> Result<Home> {
    let former = UnixStream::connect(current(agent).join(handover::SOCKET)).ok();
    let ours = (geteuid().as_raw(), getegid().as_raw());
    let stays = asked.is_none() && reads_files_as_root(agent);
    let owner = user_of(asked)?.filter(|_| !stays).unwrap_or(ours);
    let home = agent.join(TRAFFIC);
    match DirBuilder::new().mode(0o700).create(&home) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(error).context("its directory");
        }
        _ => {}
    }
    for name in legacy::TRAFFIC_FILES {
        let (from, to) = (agent.join(name), home.join(name));
        if fs::symlink_metadata(&from).is_ok_and(|found| !found.is_symlink()) {
            let moved = give(&from, ours.0, owner).and_then(|()| fs::rename(&from, &to));
            moved.with_context(|| format!("{}", from.display()))?;
        }
    }
    let former_owner = fs::symlink_metadata(&home)?.uid();
    give(&home, former_owner, owner).context("its directory")?;
    symlink_anew(&Path::new(TRAFFIC).join("access"), &agent.join("access"))?;
    // On a full disk the one that is there will do: the agent shares each renewal.
    let shared = share_identity(agent, &load(&agent.join(FILE))?);
    if !home.join(FILE).exists() {
        shared.context("its identity")?;
    }
    if owner == ours {
        return Ok(Home { directory: home, former });
    }
    std::env::set_current_dir(&home).context("its directory")?;
    become_user(owner).with_context(|| format!("becoming user {}", owner.0))?;
    Ok(Home { directory: PathBuf::from("."), former })
}

/// The numbers of the user that the process becomes, and of its group; `None`: the agent's own.
///
/// # Errors
/// The user was asked for and does not exist.
pub fn user_of(asked: Option<&str>) -> Result<Option<(u32, u32)>> {
    let user = if geteuid().is_root() { find(asked.unwrap_or(USER))? } else { None };
    if let (Some(name), None) = (asked, user) {
        bail!("traffic_user: this machine has no user {name}, or this agent is not root");
    }
    Ok(user)
}

/// Whether the process has been root so far, and serves a port of 0.2 with a key that is a file of
/// the machine: another user could not read it. What another user has stored does not count.
fn reads_files_as_root(agent: &Path) -> bool {
    let is_ours = fs::symlink_metadata(current(agent)).is_ok_and(|found| found.uid() == geteuid().as_raw());
    let Some(config) = is_ours.then(|| last_config(agent)).flatten() else { return false };
    let mut ports = config.table.services.iter().flat_map(|route| &route.ports);
    ports.any(|port| port.tls().is_some_and(|tls| tls.secret().is_none()))
}

/// Where the process that serves an agent's directory has its files.
pub fn current(agent: &Path) -> PathBuf {
    let home = agent.join(TRAFFIC);
    // In a directory of 0.2 the socket is at the top. Sockets outlast their processes, so after a
    // failed upgrade there is one in both places. A directory restored from an archive has none.
    let made = |directory: &Path| {
        let socket = fs::symlink_metadata(directory.join("mesh.sock")).ok()?;
        socket.modified().ok().filter(|_| !socket.is_symlink())
    };
    if home.is_dir() && made(&home) >= made(agent) { home } else { agent.to_owned() }
}

/// Removes what a process that has ended left of the node: its routes and its identity.
///
/// # Errors
/// The disk fails.
pub fn forget(agent: &Path) -> io::Result<()> {
    for path in
        [agent.join("mesh.table"), agent.join(TRAFFIC).join("mesh.table"), agent.join(TRAFFIC).join(FILE)]
    {
        ignore_missing(fs::remove_file(path))?;
    }
    Ok(())
}

/// Hears the process when another node wants an image.
///
/// # Errors
/// The process has never run, or the disk fails.
pub fn listen_for_images(agent: &Path) -> io::Result<UnixListener> {
    let home = agent.join(TRAFFIC);
    let owner = fs::metadata(&home)?;
    // Made where that user cannot put a link in its place.
    let fresh = agent.join("images.fresh");
    ignore_missing(fs::remove_file(&fresh))?;
    let listener = UnixListener::bind(&fresh)?;
    fs::set_permissions(&fresh, Permissions::from_mode(0o600))?;
    lchown(&fresh, Some(owner.uid()), Some(owner.gid()))?;
    fs::rename(&fresh, home.join(IMAGES_SOCKET))?;
    Ok(listener)
}

/// The number of a user of this machine, and that of its group.
fn find(name: &str) -> Result<Option<(u32, u32)>> {
    let users = fs::read_to_string("/etc/passwd").context("/etc/passwd")?;
    Ok(users.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        (fields.first() == Some(&name))
            .then(|| Some((fields.get(2)?.parse().ok()?, fields.get(3)?.parse().ok()?)))?
    }))
}

/// Gives a user what is `former`'s at a path and below. What is another's was linked to from there, and
/// stays theirs.
fn give(path: &Path, former: u32, owner: (u32, u32)) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    if found.uid() != former {
        return Ok(());
    }
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            give(&entry?.path(), former, owner)?;
        }
    }
    lchown(path, Some(owner.0), Some(owner.1))
}

fn symlink_anew(target: &Path, link: &Path) -> io::Result<()> {
    if fs::read_link(link).is_ok_and(|found| found == target) {
        return Ok(());
    }
    let fresh = link.with_extension("link");
    ignore_missing(fs::remove_file(&fresh))?;
    symlink(target, &fresh)?;
    fs::rename(&fresh, link)
}

/// Only for a process of one thread: the kernel changes one at a time.
fn become_user((uid, gid): (u32, u32)) -> io::Result<()> {
    set_keep_capabilities(true)?;
    set_thread_groups(&[])?;
    set_thread_gid(Gid::from_raw(gid))?;
    set_thread_uid(Uid::from_raw(uid))?;
    // In a container root may not have both.
    let powers = POWERS & capabilities(None)?.permitted;
    let inheritable = CapabilitySet::empty();
    set_capabilities(None, CapabilitySets { effective: powers, permitted: powers, inheritable })?;
    // Another user's process may be dumped again.
    telemetry::forbid_core_dumps()
}

#[cfg(test)]
mod tests {
    use mesh::control::MeshConfig;
    use model::{
        id::ServiceId,
        traffic::route::{HttpPort, IngressPort, PortTls, ServiceRoute},
    };

    use super::{super::storage::Storage, *};

    #[test]
    fn root_is_kept_only_for_files_that_root_has_served() {
        let agent = tempfile::tempdir().unwrap();
        let stays = |tls: PortTls| {
            let http = Some(HttpPort { tls: Some(tls), ..HttpPort::default() });
            let mut config = MeshConfig::default();
            config.table.services.push(ServiceRoute {
                service: ServiceId(1),
                name: "web".into(),
                addresses: Vec::new(),
                ports: vec![IngressPort {
                    published: 443,
                    target: 80,
                    http,
                    proxy_protocol: false,
                    ..IngressPort::default()
                }],
                endpoints: Vec::new(),
                ..ServiceRoute::default()
            });
            Storage::new(agent.path()).save(&config).unwrap();
            reads_files_as_root(agent.path())
        };
        let files =
            PortTls { certificate: "/etc/a.pem".into(), key: "/etc/a.key".into(), ..PortTls::default() };
        assert!(stays(files.clone()) && !stays(PortTls::of_secret("web")));
        if geteuid().is_root() {
            lchown(agent.path(), Some(65_534), None).unwrap();
            assert!(!stays(files));
        }
    }
}
