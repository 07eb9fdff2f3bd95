//! Data that a replica keeps outside its container and outside named volumes: in bind-mounted
//! directories and in anonymous volumes, which include an image's `VOLUME`s.
//!
//! A spec alone does not tell where that data is. Only the node knows the image's volumes and the
//! file system of a directory, so its agent reports them as [`Storage`]. The managers keep a single
//! replica on the node that has its [`LocalData`], and hand the slot's volumes to its next task as
//! [`SlotData`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::{
    id::NodeId,
    policy::places::{clean, is_under},
    service::{
        Mode, Service, ServiceSpec, Slot,
        container::{ContainerSpec, Mount, MountSource},
        task::Task,
    },
};

/// Removed services whose directories the cluster remembers; beyond that the oldest is forgotten.
pub const MAX_FORMER_HOMES: usize = 1_024;

/// File systems whose files every node can reach, as mount(8) names them.
const NETWORK_FILE_SYSTEMS: [&str; 21] = [
    "afs",
    "beegfs",
    "ceph",
    "cifs",
    "fuse.ceph-fuse",
    "fuse.gcsfuse",
    "fuse.glusterfs",
    "fuse.juicefs",
    "fuse.rclone",
    "fuse.s3fs",
    "fuse.sshfs",
    "gfs2",
    "glusterfs",
    "gpfs",
    "lustre",
    "nfs",
    "nfs4",
    "ocfs2",
    "panfs",
    "smb3",
    "wekafs",
];

/// Paths that Compose files often mount without `:ro`, although they hold no application data.
const SYSTEM_PATHS: [&str; 7] =
    ["/dev", "/proc", "/sys", "/etc/localtime", "/etc/timezone", "/run/dbus", "/tmp/.X11-unix"];

/// Whether a file system type is a network or cluster file system.
pub fn is_network_file_system(kind: &str) -> bool {
    NETWORK_FILE_SYSTEMS.contains(&kind)
}

/// What an agent has found out about the mounts of a task's containers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Storage {
    /// The engine's names of the slot's anonymous volumes, by their path in the container.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, String>,
    /// Paths in the container whose bind mount is on a network file system.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub network: BTreeSet<String>,
}

impl Storage {
    /// Whether there is neither an anonymous volume nor a network mount.
    pub fn is_empty(&self) -> bool {
        self.volumes.is_empty() && self.network.is_empty()
    }

    /// The anonymous volumes that a container of `spec` mounts, as (path, name). The others stay on
    /// record for a rollback, while another mount has their path.
    pub fn volumes_of<'a>(&'a self, spec: &ContainerSpec) -> impl Iterator<Item = (&'a String, &'a String)> {
        let is_kept = |mount: &Mount| mount.source == MountSource::Anonymous && !mount.cache;
        self.volumes.iter().filter(move |(target, _)| spec.mount_at(target).is_none_or(is_kept))
    }
}

/// What the managers tell an agent about the data of a task's slot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SlotData {
    /// The anonymous volumes to mount again, and the mounts that were on a network file system.
    pub storage: Storage,
    /// The container must not start if one of those volumes is gone or a file system is not mounted.
    pub is_required: bool,
    /// The task may run beside its predecessor, so it needs a host name of its own.
    pub overlaps: bool,
    /// The task is a hook that never runs beside a replica of its service on the node.
    pub is_exclusive: bool,
    /// Set until the first container of a new release has run, if the slot's data is protected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<Box<PreviousRun>>,
    /// Paths in the container at which a change of any file prevents the automatic rollback of the task's release.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub watched: Vec<String>,
    /// See [`ServiceSpec::new_directories`](crate::service::ServiceSpec::new_directories).
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub new_directories: BTreeSet<String>,
}

/// Where the previous release of a single replica had its data. Only the agent can tell whether the
/// next container finds that data, because only the node knows images and directories.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PreviousRun {
    /// The engine's id of the image.
    pub image: String,
    /// The mounts that [hold data](Mount::holds_data).
    pub mounts: Vec<Mount>,
}

impl SlotData {
    /// Whether there is nothing to tell.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The node on which a removed service left directories. A new service with the same name or
/// stack that mounts one of them goes there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerHome {
    /// The service's name.
    pub service: String,
    /// The node of its replica.
    pub node: NodeId,
    /// The directories that the replica wrote to.
    pub directories: Vec<String>,
}

/// Data that exists on one node only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalData {
    /// A path of the node.
    Directory(String),
    /// An anonymous volume, by its path in the container.
    AnonymousVolume(String),
}

impl fmt::Display for LocalData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => write!(f, "directory {path}"),
            Self::AnonymousVolume(target) => write!(f, "the anonymous volume at {target}"),
        }
    }
}

impl Mount {
    /// The path on the node, if the container may write application data there. That includes a
    /// volume whose driver options name a path or a disk of the node.
    pub fn writable_path(&self) -> Option<&str> {
        let path = match &self.source {
            MountSource::Bind(path) => path,
            MountSource::Remote { options, .. } if !self.is_remote_share() => {
                return options
                    .get("device")
                    .filter(|it| !self.read_only && it.starts_with('/'))
                    .map(|it| &**it);
            }
            _ => return None,
        };
        let is_system = SYSTEM_PATHS.iter().any(|system| is_under(&clean(path), system));
        (!self.read_only && !is_system && !path.ends_with(".sock")).then_some(path)
    }

    /// Whether the container writes to a named volume or a directory through this mount.
    pub fn holds_data(&self) -> bool {
        let is_volume = matches!(self.source, MountSource::Volume(_)) || self.is_remote_share();
        !self.cache && ((is_volume && !self.read_only) || self.writable_path().is_some())
    }

    /// Whether this is a volume whose driver mounts the same files on every node.
    pub fn is_remote_share(&self) -> bool {
        let MountSource::Remote { driver, options, .. } = &self.source else { return false };
        driver != "local" || options.get("type").is_some_and(|kind| is_network_file_system(kind))
    }
}

impl ContainerSpec {
    /// The mount at a path in the container.
    pub fn mount_at(&self, target: &str) -> Option<&Mount> {
        let target = clean(target);
        self.mounts.iter().find(|mount| clean(&mount.target) == target)
    }

    /// The writable paths of the node that are not known to be on a network file system.
    pub fn local_directories<'a>(&'a self, storage: &Storage) -> impl Iterator<Item = &'a str> {
        let is_local = |mount: &&Mount| !storage.network.contains(&clean(&mount.target));
        self.mounts.iter().filter(is_local).filter_map(Mount::writable_path)
    }

    /// The first writable mount that other nodes reach too, and that allows one writer only.
    pub fn shared_storage(&self, storage: &Storage) -> Option<&str> {
        let mut exclusive = self.mounts.iter().filter(|mount| !mount.read_only && !mount.shared);
        exclusive.find_map(|mount| match &mount.source {
            MountSource::Remote { name, .. } if mount.is_remote_share() => Some(name.as_str()),
            _ => mount.writable_path().filter(|_| storage.network.contains(&clean(&mount.target))),
        })
    }

    /// Whether the container mounts this directory of its node, a part of it, or a parent.
    pub fn uses_directory(&self, directory: &str) -> bool {
        let directory = clean(directory);
        let writable = self.mounts.iter().filter_map(Mount::writable_path).map(clean);
        let mut overlapping =
            writable.filter(|path| is_under(path, &directory) || is_under(&directory, path));
        overlapping.next().is_some() || self.binds().any(|path| clean(path) == directory)
    }

    /// Keeps each named volume of `present` at whose path this spec has an anonymous volume, as
    /// Compose does when it recreates a container. The data would otherwise be left behind.
    pub fn keep_named_volumes(&mut self, present: &Self) {
        for mount in self.mounts.iter_mut().filter(|it| it.source == MountSource::Anonymous && !it.cache) {
            let named = present.mount_at(&mount.target);
            if let Some(named) = named.filter(|it| matches!(it.source, MountSource::Volume(_))) {
                *mount = Mount { read_only: mount.read_only, ..named.clone() };
            }
        }
    }
}

impl ServiceSpec {
    /// Whether the service has at most one replica and is no job.
    pub fn is_single_replica(&self) -> bool {
        self.job.is_none() && matches!(self.mode, Mode::Replicated(0 | 1))
    }

    /// Whether local directories and anonymous volumes hold the only copy of the service's data.
    pub fn protects_local_data(&self) -> bool {
        self.is_single_replica() && !self.movable
    }

    /// Whether [`LocalData`] keeps the replica on its node. A lease is a request to fail over.
    pub fn is_pinned_by_data(&self) -> bool {
        self.protects_local_data() && self.template.container.lease.is_none()
    }
}

impl Task {
    /// What the agent has reported about the task's mounts.
    pub fn storage(&self) -> &Storage {
        static NONE: Storage = Storage { volumes: BTreeMap::new(), network: BTreeSet::new() };
        self.observed.storage.as_deref().unwrap_or(&NONE)
    }

    /// Whether a container of the task has run, or the task has taken over its slot's storage.
    pub fn has_run(&self) -> bool {
        self.observed.storage.is_some() || self.has_had_container()
    }

    /// Whether a container was created for the task.
    pub fn has_had_container(&self) -> bool {
        !self.observed.image.is_empty() || !self.observed.attempts.is_empty()
    }

    /// The data that this task keeps on its node and a container of `next` would use.
    pub fn local_data(&self, service: &Service, next: &ContainerSpec) -> Option<LocalData> {
        let own = &service.template_of(self.template)?.container;
        // A directory that was renamed on its node is still there.
        let is_renamed = |path: &str| {
            let mut mounts = own.mounts.iter().filter(|mount| mount.writable_path() == Some(path));
            mounts.any(|mount| next.mount_at(&mount.target).and_then(Mount::writable_path).is_some())
        };
        let directory =
            own.local_directories(self.storage()).find(|path| next.uses_directory(path) || is_renamed(path));
        directory.map(|path| LocalData::Directory(path.to_owned())).or_else(|| {
            let (target, _) = self.storage().volumes_of(next).next()?;
            Some(LocalData::AnonymousVolume(target.clone()))
        })
    }

    /// The data that pins this replica to its node.
    pub fn pinned_by(&self, service: &Service) -> Option<LocalData> {
        let is_pinned = service.spec.is_pinned_by_data() && self.slot != Slot::HOOK && self.has_run();
        is_pinned.then(|| self.local_data(service, &service.spec.template.container))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(source: MountSource, target: &str) -> Mount {
        Mount {
            source,
            target: target.into(),
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        }
    }

    fn container(mounts: Vec<Mount>) -> ContainerSpec {
        ContainerSpec { mounts, ..ContainerSpec::default() }
    }

    fn remote(kind: &str, device: &str) -> Mount {
        let options = [("type".into(), kind.into()), ("device".into(), device.into())].into();
        mount(MountSource::Remote { name: "share".into(), driver: "local".into(), options }, "/share")
    }

    #[test]
    fn only_writable_application_paths_are_data() {
        let bind = |path: &str| mount(MountSource::Bind(path.into()), "/x");
        for path in ["/srv/db", "/srv/app.sqlite", "/devices"] {
            assert_eq!(bind(path).writable_path(), Some(path));
        }
        for path in ["/etc/localtime", "/dev/bus/usb", "/run/docker.sock", "/sys"] {
            assert_eq!(bind(path).writable_path(), None, "{path}");
        }
        assert_eq!(Mount { read_only: true, ..bind("/srv/db") }.writable_path(), None);
        assert_eq!(remote("ext4", "/dev/sdb1").writable_path(), Some("/dev/sdb1"));
        assert_eq!(remote("cifs", "//nas/share").writable_path(), None);
        assert_eq!(remote("tmpfs", "tmpfs").writable_path(), None);
    }

    #[test]
    fn a_directory_on_a_network_file_system_is_shared_storage_and_no_local_data() {
        let spec = container(vec![mount(MountSource::Bind("/nfs/wiki".into()), "/data/")]);
        let on_nfs = Storage { network: ["/data".to_owned()].into(), ..Storage::default() };
        assert_eq!(spec.local_directories(&on_nfs).count(), 0);
        assert_eq!(spec.shared_storage(&on_nfs), Some("/nfs/wiki"));
        assert_eq!(Vec::from_iter(spec.local_directories(&Storage::default())), ["/nfs/wiki"]);
        assert_eq!(spec.shared_storage(&Storage::default()), None);
        assert_eq!(container(vec![remote("nfs", ":/x")]).shared_storage(&Storage::default()), Some("share"));
        let shared = Mount { shared: true, ..remote("nfs", ":/x") };
        assert_eq!(container(vec![shared]).shared_storage(&Storage::default()), None);
    }

    #[test]
    fn an_anonymous_volume_in_place_of_a_named_one_keeps_the_named_one() {
        let present = container(vec![mount(MountSource::Volume("shop_db-data".into()), "/data")]);
        let other = mount(MountSource::Anonymous, "/other");
        let mut next = container(vec![mount(MountSource::Anonymous, "/data"), other.clone()]);
        next.keep_named_volumes(&present);
        assert_eq!(next.mounts, [present.mounts[0].clone(), other]);
    }
}
