//! The flags of what a container may do to its node.

use model::{
    node::counted::GPU,
    service::{
        ServiceSpec,
        container::ContainerSpec,
        security::{Device, Security, capability_name},
    },
};

use super::update::put_at_paths;
use crate::{
    args::{NamespaceArg, SecurityFlags},
    value::counted,
};
use declaration::Problems;

/// The network of this name is the node's own, as Docker has it.
const HOST: &str = "host";

/// Writes what the flags say into a declaration; what they do not say stays.
pub fn apply(flags: &SecurityFlags, spec: &mut ServiceSpec, problems: &mut Problems) {
    let security = &mut spec.template.container.security;
    security.privileged = flags.privileged.unwrap_or(security.privileged);
    // The other flag only moves a name to the other list: neither leads back to the default.
    if flags.cap_add.iter().any(String::is_empty) {
        security.cap_add.clear();
    }
    if flags.cap_drop.iter().any(String::is_empty) {
        security.cap_drop.clear();
    }
    for name in flags.cap_add.iter().filter(|name| !name.is_empty()).map(|name| capability_name(name)) {
        move_to(name, &mut security.cap_drop, &mut security.cap_add);
    }
    for name in flags.cap_drop.iter().filter(|name| !name.is_empty()).map(|name| capability_name(name)) {
        move_to(name, &mut security.cap_add, &mut security.cap_drop);
    }
    for path in &flags.device_rm {
        security.devices.retain(|device| device.host != *path);
    }
    let (paths, kinds): (Vec<_>, Vec<_>) = flags.device.iter().cloned().partition(|text| !is_kind(text));
    let added = problems.all("--device", &paths, device);
    put_at_paths(&mut security.devices, &added, |a, b| a.host == b.host, |a, b| a.target() == b.target());
    let is_host = |arg: NamespaceArg| arg == NamespaceArg::Host;
    security.pid_host = flags.pid.map_or(security.pid_host, is_host);
    security.ipc_host = flags.ipc.map_or(security.ipc_host, is_host);
    for text in &flags.security_opt {
        if let Err(message) = option(security, text) {
            problems.add("--security-opt", message);
        }
    }
    let mut counts = problems.all("--device", &kinds, counted);
    counts.extend(problems.all("--resource", &flags.resource, counted));
    counts.extend(flags.gpu.map(|count| (GPU.to_owned(), count)));
    let wanted = &mut spec.template.container.counted;
    // Removals come first, as everywhere: what the same command adds stays.
    wanted.retain(|name, _| !(is_kind(name) && flags.device_rm.contains(name)));
    wanted.extend(counts);
    wanted.retain(|_, count| *count > 0);
    spec.connections = flags.connections.unwrap_or(spec.connections);
}

/// `--network host` is no network of the cluster.
pub fn take_host_network(container: &mut ContainerSpec) {
    let before = container.networks.len();
    container.networks.retain(|network| network != HOST);
    container.security.network_host |= container.networks.len() < before;
}

/// `--network-rm host`; whether that was it.
pub fn leave_host_network(container: &mut ContainerSpec, network: &str) -> bool {
    network == HOST && std::mem::take(&mut container.security.network_host)
}

fn move_to(name: String, from: &mut Vec<String>, to: &mut Vec<String>) {
    from.retain(|other| *other != name);
    if !to.contains(&name) {
        to.push(name);
    }
}

/// Whether this names a kind of devices and no path.
pub fn is_kind(text: &str) -> bool {
    !text.starts_with('/') && text.contains('/')
}

/// Reads `/dev/x`, `/dev/x:/dev/y`, `/dev/x:r` or `/dev/x:/dev/y:rw`. Other colons belong to a
/// path, as in the names below `/dev/serial/by-path`.
pub fn device(text: &str) -> Result<Device, String> {
    // Any short word counts, so that wrong permissions are refused as such.
    let is_word = |last: &str| last.len() <= 4 && last.bytes().all(|byte| byte.is_ascii_alphabetic());
    let (paths, permissions) = text.rsplit_once(':').filter(|(_, last)| is_word(last)).unwrap_or((text, ""));
    // `/dev/x::r` leaves the second path out.
    let paths = paths.strip_suffix(':').unwrap_or(paths);
    let (host, container) = paths.find(":/").map_or((paths, ""), |at| (&paths[..at], &paths[at + 1..]));
    if container.contains(":/") {
        return Err(format!("\"{text}\" is no device; write /dev/NAME[:/dev/NAME][:rwm]"));
    }
    Ok(Device { host: host.into(), container: container.into(), permissions: permissions.into() })
}

pub fn option(security: &mut Security, text: &str) -> Result<(), String> {
    let (name, value) = text.split_once(['=', ':']).unwrap_or((text, "true"));
    let (field, value) = match (name, value) {
        ("seccomp", "unconfined") => (&mut security.seccomp_unconfined, true),
        ("seccomp", "default" | "builtin") => (&mut security.seccomp_unconfined, false),
        ("apparmor", "unconfined") => (&mut security.apparmor_unconfined, true),
        ("apparmor", "default" | "docker-default") => (&mut security.apparmor_unconfined, false),
        ("no-new-privileges", "true") => (&mut security.new_privileges, false),
        ("no-new-privileges", "false") => (&mut security.new_privileges, true),
        _ => {
            return Err(format!(
                "\"{text}\" is not known; write seccomp=unconfined, apparmor=unconfined or no-new-privileges=false, or default and true in \
                 their place"
            ));
        }
    };
    *field = value;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_a_device_may_have_colons() {
        let host = "/dev/serial/by-path/pci-0000:00:14.0-usb-0:1:1.0-port0";
        for (rest, target, permissions) in [
            ("", host, "rwm"),
            (":r", host, "r"),
            ("::r", host, "r"),
            (":/dev/x", "/dev/x", "rwm"),
            (":/dev/x:rw", "/dev/x", "rw"),
        ] {
            let read = device(&format!("{host}{rest}")).expect("a device");
            assert_eq!((read.host.as_str(), read.target(), read.permissions()), (host, target, permissions));
        }
        assert!(device("/dev/a:/dev/b:/dev/c").is_err());
    }

    #[test]
    fn flags_are_read_as_docker_reads_them_and_an_update_takes_back_what_was_said() {
        let mut spec = ServiceSpec::default();
        let read = |flags: &SecurityFlags, spec: &mut ServiceSpec| {
            let mut problems = Problems::default();
            apply(flags, spec, &mut problems);
            problems.finish(())
        };
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        let flags = SecurityFlags {
            privileged: Some(true),
            cap_add: words(&["cap_net_admin", "SYS_TIME"]),
            device: words(&["/dev/ttyUSB0:/dev/ups:rw", "esrf.fr/camera=2", "/dev/kvm"]),
            security_opt: words(&["seccomp=unconfined", "no-new-privileges:false"]),
            connections: Some(20),
            gpu: Some(1),
            resource: words(&["licence=2", "seat=1"]),
            ..SecurityFlags::default()
        };
        read(&flags, &mut spec).expect("right flags");
        let security = &spec.template.container.security;
        assert!(security.privileged && security.seccomp_unconfined && security.new_privileges);
        assert_eq!(security.cap_add, ["NET_ADMIN", "SYS_TIME"]);
        assert_eq!((security.devices[0].target(), security.devices[0].permissions()), ("/dev/ups", "rw"));
        assert_eq!((security.devices[1].target(), security.devices[1].permissions()), ("/dev/kvm", "rwm"));
        assert_eq!(spec.connections, 20);
        let counted: Vec<_> =
            spec.template.container.counted.iter().map(|(name, count)| (name.as_str(), *count)).collect();
        assert_eq!(counted, [("esrf.fr/camera", 2), ("gpu", 1), ("licence", 2), ("seat", 1)]);
        let flags = SecurityFlags {
            cap_drop: words(&["NET_ADMIN"]),
            device_rm: words(&["/dev/kvm", "esrf.fr/camera"]),
            gpu: Some(0),
            resource: words(&["seat=0"]),
            security_opt: words(&["seccomp=default"]),
            ..SecurityFlags::default()
        };
        read(&flags, &mut spec).expect("right flags");
        let security = &spec.template.container.security;
        assert_eq!(
            (&security.cap_add[..], &security.cap_drop[..]),
            (&["SYS_TIME".into()][..], &["NET_ADMIN".into()][..])
        );
        assert!(!security.seccomp_unconfined && security.devices.len() == 1);
        assert_eq!(spec.template.container.counted.keys().collect::<Vec<_>>(), ["licence"]);
        let wrong = SecurityFlags { security_opt: words(&["label=disable"]), ..SecurityFlags::default() };
        assert!(read(&wrong, &mut spec).is_err());
    }
}
