//! GPUs, devices by CDI and counted resources: Compose names them for one machine, here the managers choose.

use model::node::counted::{Counts, GPU, generic};
use serde_json::Value;

use super::section::{Notes, Section, Verdict, scalar};

/// The capabilities for which Docker gives a GPU.
const OF_GPUS: [&str; 8] = [GPU, "nvidia", "compute", "compat32", "graphics", "utility", "video", "display"];

/// `deploy.resources.reservations.devices`, and `gpus` beside the image.
pub(super) fn devices(section: &mut Section<'_>, key: &str, counted: &mut Counts) {
    let (path, notes) = (section.at(key), section.notes);
    for entry in section.list(key) {
        if scalar(&entry).as_deref() == Some("all") {
            add(counted, GPU, 1);
            notes.remark(&path, all());
            continue;
        }
        let mut device = Section::new(&path, entry, notes);
        let driver = device.text("driver").unwrap_or_default();
        let ids = device.texts("device_ids");
        let capabilities = device.texts("capabilities");
        let count = device.text("count");
        device.refuse(&[("options", "write the options in the device's CDI specification")]);
        device.finish();
        if driver == "cdi" {
            by_cdi(&ids, &path, notes, counted);
            continue;
        }
        if !capabilities.is_empty() && !capabilities.iter().any(|name| OF_GPUS.contains(&name.as_str())) {
            notes.problem(
                &path,
                "GPUs are known here; for others write driver: cdi, and device_ids: [VENDOR/CLASS=NAME]",
            );
            continue;
        }
        let name = if driver == "nvidia" { "nvidia.com/gpu" } else { GPU };
        match count.as_deref() {
            _ if !ids.is_empty() => {
                add(counted, name, u32::try_from(ids.len()).unwrap_or(u32::MAX));
                notes
                    .remark(&path, Verdict::Mapped(format!("{} GPUs: the managers choose which", ids.len())));
            }
            None | Some("all" | "-1") => {
                add(counted, name, 1);
                notes.remark(&path, all());
            }
            Some(text) => match text.parse() {
                Ok(count) => add(counted, name, count),
                Err(_) => notes.problem(&path, format!("count: \"{text}\" is no whole number")),
            },
        }
    }
}

/// Devices by their names of CDI, such as `nvidia.com/gpu=0`.
pub(super) fn by_cdi(ids: &[String], path: &str, notes: &Notes<'_>, counted: &mut Counts) {
    for id in ids {
        let kind = id.split_once('=').map_or(id.as_str(), |(kind, _)| kind);
        // GPUs are interchangeable. Another camera or disk would deliver other data.
        if kind != id && !kind.ends_with("/gpu") {
            let instead = format!("write its path in devices, or x-orch: {{ device: {kind}=1 }} for any one");
            notes.problem(path, format!("device \"{id}\" cannot be chosen by name; {instead}"));
        }
        add(counted, kind, 1);
    }
    notes.remark(path, Verdict::Mapped("one of its kind for each name: the managers choose which".into()));
}

/// `deploy.resources.reservations.generic_resources`
pub(super) fn generic_resources(section: &mut Section<'_>, counted: &mut Counts) {
    let (path, notes) = (section.at("generic_resources"), section.notes);
    for entry in section.list("generic_resources") {
        let spec = entry.get("discrete_resource_spec");
        let kind = spec.and_then(|spec| spec.get("kind")).and_then(Value::as_str);
        let value =
            spec.and_then(|spec| spec.get("value")).and_then(scalar).and_then(|text| text.parse().ok());
        match (kind, value) {
            (Some(kind), Some(value)) => add(counted, generic(kind), value),
            _ => notes.problem(&path, "write discrete_resource_spec: { kind: NAME, value: N }"),
        }
    }
}

fn add(counted: &mut Counts, name: &str, count: u32) {
    let all = counted.entry(name.to_owned()).or_default();
    *all = all.saturating_add(count);
}

fn all() -> Verdict {
    Verdict::Mapped("one GPU, which is chosen among those of all nodes; write count: N for more".into())
}
