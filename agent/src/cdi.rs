//! Devices of this machine, as specifications of the Container Device Interface (CDI) describe them.
//!
//! Vendors' tools write these files, as `nvidia-ctk cdi generate` does. Each says what a container needs to use a device: nodes below
//! `/dev`, files, variables, programs to run. Engines from Docker 25 on follow them themselves where that is switched on; for others
//! [`Devices::needs`] says what to put into the container, and the engine is told that.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::Arc,
};

use model::counted::MAX_DEVICES;
use serde::{Deserialize, de::IgnoredAny};

/// Where specifications are, by their own specification; the later one wins.
const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// Bytes of a file, and files of a directory; a machine with eight GPUs has one of 50 KiB.
const MAX_FILE: u64 = 4 << 20;
const MAX_FILES: usize = 64;
/// What vendors call all devices of a kind together.
const ALL: &str = "all";

/// Where this machine's specifications are.
#[derive(Debug, Clone, Default)]
pub struct Devices {
    directories: Arc<[PathBuf]>,
}

/// A file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Specification {
    kind: String,
    #[serde(default)]
    devices: Vec<Described>,
    #[serde(default)]
    container_edits: Needs,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Described {
    name: String,
    #[serde(default)]
    container_edits: Needs,
}

/// What a container needs to use some devices.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Needs {
    /// `NAME=VALUE`
    pub env: Vec<String>,
    /// Below `/dev`.
    pub device_nodes: Vec<DeviceNode>,
    /// Of this machine.
    pub mounts: Vec<Place>,
    /// Groups whose files it may use.
    pub additional_gids: Vec<u32>,
    /// Programs that an engine runs when it makes the container.
    hooks: Vec<Ignored>,
}

/// Something whose contents only engines understand.
#[derive(Debug, Clone, Deserialize)]
struct Ignored(IgnoredAny);

impl PartialEq for Ignored {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// A device node.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeviceNode {
    /// In the container.
    pub path: String,
    /// On the machine; empty: the same.
    pub host_path: String,
    /// Of `r`, `w` and `m`; empty: all.
    pub permissions: String,
}

/// A file or directory of the machine.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Place {
    /// On the machine.
    pub host_path: String,
    /// In the container.
    pub container_path: String,
    /// As `mount` has them.
    pub options: Vec<String>,
}

impl Needs {
    /// Whether programs are to be run, which only an engine can do.
    pub fn has_hooks(&self) -> bool {
        !self.hooks.is_empty()
    }

    /// Adds what is not there yet: the devices of one file share most of it.
    fn add(&mut self, more: &Self) {
        fn extend<T: Clone + PartialEq>(all: &mut Vec<T>, more: &[T]) {
            for one in more {
                if !all.contains(one) {
                    all.push(one.clone());
                }
            }
        }
        let Self { env, device_nodes, mounts, additional_gids, hooks } = more;
        extend(&mut self.env, env);
        extend(&mut self.device_nodes, device_nodes);
        extend(&mut self.mounts, mounts);
        extend(&mut self.additional_gids, additional_gids);
        extend(&mut self.hooks, hooks);
    }

    fn paths(&self) -> BTreeSet<&str> {
        self.device_nodes.iter().map(|node| node.path.as_str()).collect()
    }
}

impl Devices {
    /// Of these directories; empty: the usual ones.
    pub fn new(directories: &[PathBuf]) -> Self {
        match directories {
            [] => Self { directories: DIRECTORIES.map(PathBuf::from).into() },
            _ => Self { directories: directories.into() },
        }
    }

    /// The devices that there are, such as `nvidia.com/gpu=0`; each piece of hardware once, under the shortest of its names.
    pub fn list(&self) -> BTreeSet<String> {
        let mut kinds: BTreeMap<String, Vec<(String, Needs)>> = BTreeMap::new();
        for specification in self.specifications() {
            let devices = specification.devices.into_iter().filter(|device| device.name != ALL);
            let devices = devices.map(|device| (device.name, device.container_edits));
            kinds.entry(specification.kind).or_default().extend(devices);
        }
        let names = kinds.into_iter().flat_map(|(kind, devices)| {
            distinct(devices).into_iter().map(move |name| format!("{kind}={name}"))
        });
        names.take(MAX_DEVICES).collect()
    }

    /// What a container needs to use these devices.
    ///
    /// # Errors
    /// One of them is not there any more.
    pub fn needs(&self, devices: &[String]) -> Result<Needs, String> {
        let known = self.specifications();
        let mut all = Needs::default();
        for device in devices {
            let found = known.iter().rev().find_map(|specification| {
                let name = device.strip_prefix(&specification.kind)?.strip_prefix('=')?;
                let found = specification.devices.iter().find(|device| device.name == name)?;
                Some((&specification.container_edits, &found.container_edits))
            });
            let (shared, own) = found.ok_or_else(|| {
                format!("no CDI specification of this node describes device {device} any more")
            })?;
            all.add(shared);
            all.add(own);
        }
        Ok(all)
    }

    /// In the order in which later ones win.
    fn specifications(&self) -> Vec<Specification> {
        let mut all = Vec::new();
        for directory in &*self.directories {
            let Ok(entries) = fs::read_dir(directory) else { continue };
            let mut paths: Vec<PathBuf> =
                entries.filter_map(|entry| Some(entry.ok()?.path())).filter(is_specification).collect();
            paths.sort();
            for path in paths.into_iter().take(MAX_FILES) {
                match read(&path) {
                    Ok(specification) => all.push(specification),
                    Err(error) => {
                        tracing::debug!(path = %path.display(), %error, "no CDI specification");
                    }
                }
            }
        }
        all
    }
}

#[expect(clippy::ptr_arg, reason = "the form that filters ask for")]
fn is_specification(path: &PathBuf) -> bool {
    path.extension().is_some_and(|extension| ["json", "yaml", "yml"].iter().any(|known| extension == *known))
}

fn read(path: &PathBuf) -> io::Result<Specification> {
    if fs::metadata(path)?.len() > MAX_FILE {
        return Err(io::Error::other("it is too large"));
    }
    // JSON is YAML.
    serde_saphyr::from_str(&fs::read_to_string(path)?).map_err(io::Error::other)
}

/// One name for each piece of hardware: vendors list a GPU by its number and by its serial number, and a GPU that is divided beside its
/// parts.
fn distinct(mut devices: Vec<(String, Needs)>) -> Vec<String> {
    devices.sort_by(|(one, _), (other, _)| (one.len(), one).cmp(&(other.len(), other)));
    let mut kept: Vec<(String, Needs)> = Vec::new();
    for (name, needs) in devices {
        let same =
            |(known, has): &(String, Needs)| *known == name || (needs != Needs::default() && *has == needs);
        if !kept.iter().any(same) {
            kept.push((name, needs));
        }
    }
    let is_divided = |whole: &Needs| {
        let own = whole.paths();
        !own.is_empty()
            && kept.iter().any(|(_, part)| part.paths().len() > own.len() && own.is_subset(&part.paths()))
    };
    kept.iter().filter(|(_, needs)| !is_divided(needs)).map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices(files: &[(&str, &str)]) -> (tempfile::TempDir, Devices) {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(directory.path().join(name), text).unwrap();
        }
        let devices = Devices::new(&[directory.path().to_owned()]);
        (directory, devices)
    }

    /// In the form of what `nvidia-ctk cdi generate` writes.
    const GPUS: &str = r#"---
cdiVersion: 0.5.0
kind: nvidia.com/gpu
containerEdits:
  env: [NVIDIA_VISIBLE_DEVICES=void]
  deviceNodes: [{ path: /dev/nvidiactl }]
  hooks:
    - hookName: createContainer
      path: /usr/bin/nvidia-cdi-hook
      args: [nvidia-cdi-hook, update-ldcache]
  mounts:
    - hostPath: /usr/bin/nvidia-smi
      containerPath: /usr/bin/nvidia-smi
      options: [ro, nosuid, nodev, bind]
devices:
  - name: "0"
    containerEdits: { deviceNodes: [{ path: /dev/nvidia0 }] }
  - name: GPU-8c1c
    containerEdits: { deviceNodes: [{ path: /dev/nvidia0 }] }
  - name: "1"
    containerEdits: { deviceNodes: [{ path: /dev/nvidia1 }] }
  - name: "1:0"
    containerEdits: { deviceNodes: [{ path: /dev/nvidia1 }, { path: /dev/nvidia-caps/nvidia-cap30 }] }
  - name: "1:1"
    containerEdits: { deviceNodes: [{ path: /dev/nvidia1 }, { path: /dev/nvidia-caps/nvidia-cap39 }] }
  - name: all
    containerEdits: { deviceNodes: [{ path: /dev/nvidia0 }, { path: /dev/nvidia1 }] }
"#;

    #[test]
    fn each_piece_of_hardware_has_one_name() {
        let camera =
            r#"{"cdiVersion": "0.3.0", "kind": "esrf.fr/camera", "devices": [{"name": "a"}, {"name": "b"}]}"#;
        let (_directory, devices) =
            devices(&[("nvidia.yaml", GPUS), ("camera.json", camera), ("x.json", "{"), ("README", "no")]);
        let names = [
            "esrf.fr/camera=a",
            "esrf.fr/camera=b",
            "nvidia.com/gpu=0",
            "nvidia.com/gpu=1:0",
            "nvidia.com/gpu=1:1",
        ];
        assert_eq!(devices.list().into_iter().collect::<Vec<_>>(), names);
    }

    #[test]
    fn two_devices_of_a_file_need_what_they_share_once() {
        let (_directory, devices) = devices(&[("nvidia.yaml", GPUS)]);
        let needs = devices.needs(&["nvidia.com/gpu=0".into(), "nvidia.com/gpu=1:0".into()]).unwrap();
        let paths: Vec<_> = needs.device_nodes.iter().map(|node| node.path.as_str()).collect();
        assert_eq!(
            paths,
            ["/dev/nvidiactl", "/dev/nvidia0", "/dev/nvidia1", "/dev/nvidia-caps/nvidia-cap30"]
        );
        assert!(needs.has_hooks() && needs.mounts.len() == 1 && needs.env.len() == 1);
        assert!(devices.needs(&["nvidia.com/gpu=7".into()]).unwrap_err().contains("gpu=7"));
    }
}
