//! What nodes count: GPUs and other devices, and resources such as licences.
//!
//! Whoever needs some asks by name and number. A name with a slash is a kind of device, as specifications of the Container Device
//! Interface (CDI) call it: `nvidia.com/gpu`. [`GPU`] is a device of that class from any vendor. Every other name is a resource that an
//! admin declares on nodes.

use std::collections::BTreeMap;

/// How many, by name; never 0.
pub type Counts = BTreeMap<String, u32>;

/// Any vendor's GPU.
pub const GPU: &str = "gpu";
/// Devices of a node that managers are told of.
pub const MAX_DEVICES: usize = 256;

/// Whether this name asks for devices, which are handed over, and not for a resource, which is only counted.
pub fn is_device(name: &str) -> bool {
    name == GPU || name.contains('/')
}

/// Whether a device such as `nvidia.com/gpu=0` is one of those that a name asks for.
pub fn is_one_of(device: &str, name: &str) -> bool {
    let kind = device.split_once('=').map_or(device, |(kind, _)| kind);
    kind == name || (name == GPU && kind.ends_with("/gpu"))
}

/// What a generic resource of Docker Swarm is called here: its manual's `NVIDIA-GPU` is a device.
pub fn generic(kind: &str) -> &str {
    match kind {
        "NVIDIA-GPU" => "nvidia.com/gpu",
        "GPU" => GPU,
        _ => kind,
    }
}

/// The devices for somebody who asks for so many: the first ones of those that are free. `None`: there are too few. Names of resources
/// are not looked at.
pub fn choose(asked: &Counts, mut free: Vec<&str>) -> Option<Vec<String>> {
    let mut chosen = Vec::new();
    // Any vendor's GPU comes last: it takes what others leave.
    let (any, named): (Vec<_>, Vec<_>) =
        asked.iter().filter(|(name, _)| is_device(name)).partition(|(name, _)| *name == GPU);
    for (name, count) in named.into_iter().chain(any) {
        let mine: Vec<&str> =
            free.iter().filter(|device| is_one_of(device, name)).take(*count as usize).copied().collect();
        if mine.len() < *count as usize {
            return None;
        }
        free.retain(|device| !mine.contains(device));
        chosen.extend(mine.into_iter().map(str::to_owned));
    }
    Some(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(asked: &[(&str, u32)], free: &[&str]) -> Option<Vec<String>> {
        let asked = asked.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
        choose(&asked, free.to_vec())
    }

    #[test]
    fn a_device_is_chosen_once_and_any_gpu_takes_what_a_vendor_leaves() {
        let free = ["amd.com/gpu=0", "nvidia.com/gpu=0", "nvidia.com/gpu=1", "esrf.fr/camera=a"];
        assert_eq!(chosen(&[("nvidia.com/gpu", 2)], &free).expect("two"), free[1..3]);
        assert_eq!(chosen(&[("gpu", 1), ("amd.com/gpu", 1)], &free).expect("two"), free[..2]);
        assert_eq!(chosen(&[("gpu", 2), ("nvidia.com/gpu", 2)], &free), None);
        assert_eq!(chosen(&[("esrf.fr/camera", 2)], &free), None);
        assert_eq!(chosen(&[("licence", 9)], &free).expect("no device"), [""; 0]);
    }
}
