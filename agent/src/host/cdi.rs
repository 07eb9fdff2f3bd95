//! Devices of this machine, as specifications of the Container Device Interface (CDI) describe them.
//!
//! Vendors' tools write these files, as `nvidia-ctk cdi generate` does. Each says what a container needs to use a device: nodes below
//! `/dev`, files, variables, programs to run. Engines from Docker 25 on follow them themselves where that is switched on; for others
//! [`Devices::needs`] says what to put into the container, and the engine is told that.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use model::{
    node::{Facts, counted::MAX_DEVICES},
    validate::validate_facts,
};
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

    /// On the machine: in their containers, different devices may have one path.
    fn paths(&self) -> BTreeSet<&str> {
        let nodes = self.device_nodes.iter();
        let mut paths: BTreeSet<&str> = nodes
            .map(|node| if node.host_path.is_empty() { &*node.path } else { &*node.host_path })
            .collect();
        // NVIDIA's tool gives the nodes for graphics to a whole GPU, and not to its parts.
        if paths.iter().any(|path| path.starts_with("/dev/nvidia")) {
            paths.retain(|path| !path.starts_with("/dev/dri/"));
        }
        paths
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

    /// The devices that there are, such as `nvidia.com/gpu=GPU-8c1c`, each piece of hardware once; and a
    /// line for each file that is not used.
    pub fn list(&self) -> (BTreeSet<String>, Vec<String>) {
        let mut kinds: BTreeMap<String, Vec<(String, Needs)>> = BTreeMap::new();
        let (specifications, problems) = self.specifications();
        for specification in specifications {
            let devices = specification.devices.into_iter().filter(|device| device.name != ALL);
            let known = kinds.entry(specification.kind).or_default();
            for device in devices {
                // The later directory counts. Two versions of a tool describe one GPU differently.
                known.retain(|(name, _)| *name != device.name);
                known.push((device.name, device.container_edits));
            }
        }
        // Other tools describe a vendor's devices again, under a longer kind of their own.
        let mut kinds: Vec<_> = kinds.into_iter().collect();
        kinds.sort_by_key(|(kind, _)| kind.len());
        let (mut names, mut seen) = (BTreeSet::new(), Vec::new());
        for (kind, devices) in kinds {
            let mut own = distinct(devices);
            own.retain(|(_, needs)| needs.device_nodes.is_empty() || !seen.contains(needs));
            names.extend(own.iter().map(|(name, _)| format!("{kind}={name}")));
            seen.extend(own.into_iter().map(|(_, needs)| needs));
        }
        (names.into_iter().take(MAX_DEVICES).collect(), problems)
    }

    /// What a container needs to use these devices.
    ///
    /// # Errors
    /// One of them is not there any more.
    pub fn needs(&self, devices: &[String]) -> Result<Needs, String> {
        let (known, _) = self.specifications();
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

    /// In the order in which later ones win, and what is wrong with the other files.
    ///
    /// As in the engines' CDI library, a device that one directory describes twice is dropped, whatever
    /// the other directories say.
    fn specifications(&self) -> (Vec<Specification>, Vec<String>) {
        let (mut all, mut problems) = (Vec::new(), Vec::new());
        let mut conflicts = BTreeSet::new();
        for directory in &*self.directories {
            let Ok(entries) = fs::read_dir(directory) else { continue };
            let mut paths: Vec<PathBuf> =
                entries.filter_map(|entry| Some(entry.ok()?.path())).filter(is_specification).collect();
            paths.sort();
            let mut described: BTreeMap<String, PathBuf> = BTreeMap::new();
            for path in paths.into_iter().take(MAX_FILES) {
                match read(&path) {
                    Ok(specification) => {
                        let mut first = None;
                        for device in &specification.devices {
                            let name = format!("{}={}", specification.kind, device.name);
                            if let Some(other) = described.insert(name.clone(), path.clone()) {
                                first.get_or_insert((name.clone(), other));
                                conflicts.insert(name);
                            }
                        }
                        problems.extend(first.map(|(name, other)| conflict(&name, &other, &path)));
                        all.push(specification);
                    }
                    Err(error) => {
                        let text = format!("CDI specification {} is not used: {error}", path.display());
                        // The parser goes on with the lines around the mistake.
                        problems.extend(text.split(char::is_control).next().map(str::to_owned));
                    }
                }
            }
        }
        for Specification { kind, devices, .. } in &mut all {
            devices.retain(|device| !conflicts.contains(&format!("{kind}={}", device.name)));
        }
        (all, problems)
    }
}

fn conflict(device: &str, one: &Path, other: &Path) -> String {
    let (one, other) = (one.display(), other.display());
    format!("CDI devices that both {one} and {other} describe are not used, such as {device}: remove one")
        .replace(char::is_control, " ")
}

#[expect(clippy::ptr_arg, reason = "the form that filters ask for")]
fn is_specification(path: &PathBuf) -> bool {
    path.extension().is_some_and(|extension| ["json", "yaml"].iter().any(|known| extension == *known))
}

fn read(path: &PathBuf) -> io::Result<Specification> {
    if fs::metadata(path)?.len() > MAX_FILE {
        return Err(io::Error::other("it is too large"));
    }
    // JSON is YAML.
    let read: Specification = serde_saphyr::from_str(&fs::read_to_string(path)?).map_err(io::Error::other)?;
    // The managers refuse a node that tells them of such a device.
    let devices = read.devices.iter().map(|device| format!("{}={}", read.kind, device.name));
    let facts = Facts { devices: devices.take(MAX_DEVICES).collect(), ..Facts::default() };
    match validate_facts(&facts).into_iter().find(|problem| problem.path == "facts.devices") {
        Some(problem) => Err(io::Error::other(problem.message.to_string())),
        None => Ok(read),
    }
}

/// One name for each piece of hardware: vendors list a GPU by its number and by its serial number, and a GPU that is divided beside its
/// parts.
fn distinct(mut devices: Vec<(String, Needs)>) -> Vec<(String, Needs)> {
    // A number goes to the next GPU when one fails, while a replica has that one.
    let is_number = |name: &str| name.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
    devices.sort_by_cached_key(|(name, _)| (is_number(name), name.len(), name.clone()));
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
    kept.iter().filter(|(_, needs)| !is_divided(needs)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::message;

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
    containerEdits:
      deviceNodes: [{ path: /dev/nvidia1 }, { path: /dev/dri/card2 }, { path: /dev/dri/renderD129 }]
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
        let again = GPUS.replace("kind: nvidia.com", "kind: k8s.device-plugin.nvidia.com");
        let (_directory, devices) = devices(&[
            ("nvidia.yaml", GPUS),
            ("k8s.yaml", &again),
            ("camera.json", camera),
            ("README", "no"),
        ]);
        let names = [
            "esrf.fr/camera=a",
            "esrf.fr/camera=b",
            "nvidia.com/gpu=1:0",
            "nvidia.com/gpu=1:1",
            "nvidia.com/gpu=GPU-8c1c",
        ];
        assert_eq!(devices.list(), (names.map(str::to_owned).into(), Vec::new()));
    }

    fn cameras(names: &[&str], node: &str) -> String {
        let device = |name| {
            format!("{{ name: {name}, containerEdits: {{ deviceNodes: [{{ path: {node}{name} }}] }} }}")
        };
        format!(
            "kind: site.example/camera\ndevices: [{}]",
            names.iter().map(device).collect::<Vec<_>>().join(", ")
        )
    }

    #[test]
    fn a_device_in_two_files_of_one_directory_is_dropped_and_reported() {
        let (_directory, devices) = devices(&[
            ("new.yaml", &cameras(&["a", "b"], "/dev/new")),
            ("old.yaml", &cameras(&["a"], "/dev/old")),
        ]);
        let (names, problems) = devices.list();
        assert_eq!(names, ["site.example/camera=b".to_owned()].into());
        assert!(matches!(&problems[..], [one] if one.contains("new.yaml") && one.contains("old.yaml")));
        assert!(devices.needs(&["site.example/camera=a".into()]).is_err());
    }

    #[test]
    fn the_later_directory_wins_and_yml_files_are_not_read() {
        let (first, _) = devices(&[("z.yaml", &cameras(&["a"], "/dev/old"))]);
        let (second, _) =
            devices(&[("a.yaml", &cameras(&["a"], "/dev/new")), ("b.yml", &cameras(&["b"], "/dev/new"))]);
        let devices = Devices::new(&[first.path().to_owned(), second.path().to_owned()]);
        let name = "site.example/camera=a".to_owned();
        assert_eq!(devices.list(), ([name.clone()].into(), Vec::new()));
        assert_eq!(devices.needs(&[name]).unwrap().device_nodes[0].path, "/dev/newa");
    }

    #[test]
    fn devices_with_one_path_in_their_containers_are_no_parts_of_each_other() {
        let cameras = "kind: site.example/camera
devices:
  - name: a
    containerEdits: { deviceNodes: [{ path: /dev/camera, hostPath: /dev/video0 }] }
  - name: b
    containerEdits: { deviceNodes: [{ path: /dev/camera, hostPath: /dev/video1 }, { path: /dev/ttyUSB0 }] }
";
        let (_directory, devices) = devices(&[("camera.yaml", cameras)]);
        assert_eq!(devices.list().0.len(), 2);
    }

    #[test]
    fn a_wrong_file_is_told_of_and_costs_no_other_device() {
        let blank = r#"{"kind": "esrf.fr/frame grabber", "devices": [{"name": "a"}]}"#;
        let (_directory, devices) =
            devices(&[("nvidia.yaml", GPUS), ("a.json", blank), ("b.json", "{\n\"kind")]);
        let (devices, problems) = devices.list();
        assert!(problems[0].contains("a.json is not used") && problems[1].contains("b.json"), "{problems:?}");
        assert_eq!(devices.len(), 3);
        assert_eq!(
            validate_facts(&Facts {
                hostname: "h".into(),
                devices,
                problems: problems.iter().map(|detail| message!(DeviceProblem { detail })).collect(),
                ..Facts::default()
            }),
            []
        );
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
