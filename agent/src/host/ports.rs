//! Who of this machine has a port.
//!
//! A service that restarts leaves its port for a moment. Whoever takes it just then keeps that service from coming back, and an admin out
//! when it is sshd. So what belongs to a service of the machine is left to it, also while nobody listens there; only what a container
//! or one of our own processes had is free as soon as they are gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, fs,
    sync::{Mutex, PoisonError},
};

use agent_core::engine::{ContainerRequest, EngineError, EngineErrorKind, labels::Labels};
use model::{
    id::ServiceId,
    policy::ports::is_common,
    service::{TemplateVersion, container::Protocol},
};

use crate::host::listener_group;

/// The program that carries a published port of a container to it.
const DOCKER_PROXY: &str = "docker-proxy";

/// Who listens on a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Holder {
    /// A service of the machine, by its unit's or program's name: it comes back.
    Service(String),
    /// A container, or a process of ours that is on its way out.
    Passing(String),
    /// Some other program.
    Program(String),
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => write!(
                f,
                "it belongs to {name}, a service of this machine, also while that is stopped; publish another port, or this one anew \
                 once the service is gone for good"
            ),
            Self::Passing(name) | Self::Program(name) => f.write_str(name),
        }
    }
}

/// Who listens on a port; `None`: nobody. Reads the tables of the kernel, which takes milliseconds on a busy machine.
pub fn holder(port: u16, protocol: Protocol) -> Option<Holder> {
    let tables = match protocol {
        Protocol::Tcp => ["tcp", "tcp6"],
        Protocol::Udp => ["udp", "udp6"],
    };
    let read = |table: &str| fs::read_to_string(format!("/proc/self/net/{table}")).unwrap_or_default();
    let sockets: BTreeSet<String> = tables.iter().flat_map(|table| listening(&read(table), port)).collect();
    if sockets.is_empty() {
        return None;
    }
    let Some(process) = processes().find(|process| has_one_of(process, &sockets)) else {
        return Some(hidden(port, protocol));
    };
    let about =
        |process: &str, file: &str| fs::read_to_string(format!("/proc/{process}/{file}")).unwrap_or_default();
    let program = about(&process, "comm").trim().to_owned();
    if program == DOCKER_PROXY || program == about("self", "comm").trim() {
        return Some(Holder::Passing(program));
    }
    let unit = unit(&about(&process, "cgroup")).filter(|unit| Some(unit) != unit_of_ours().as_ref());
    Some(match unit {
        Some(unit) => Holder::Service(unit),
        // It listens for a service that it starts on demand.
        None if process == "1" => Holder::Service(program),
        // Nobody listens there for a while only.
        None if !is_common(port) => Holder::Service(program),
        None => Holder::Program(program),
    })
}

/// Who has a port when that process shows its open files to nobody with fewer powers, which under the
/// agent's unit is most services: its control group names it.
fn hidden(port: u16, protocol: Protocol) -> Holder {
    let group = listener_group::of_listener(port, protocol).unwrap_or_default();
    let processes = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    if processes.lines().any(|process| is_docker_proxy(process, port)) {
        return Holder::Passing(DOCKER_PROXY.into());
    }
    match unit(&format!("0::{}", group.display())) {
        Some(unit) if Some(&unit) == unit_of_ours().as_ref() => Holder::Passing(unit),
        Some(unit) => Holder::Service(unit),
        None if group.ends_with("init.scope") => Holder::Service("systemd".into()),
        None => Holder::Program("another program".into()),
    }
}

/// Whether a process carries this port to a container. It shares its group with the engine, which may
/// listen itself.
fn is_docker_proxy(process: &str, port: u16) -> bool {
    let line = fs::read_to_string(format!("/proc/{process}/cmdline")).unwrap_or_default();
    let mut words = line.split('\0');
    words.next().is_some_and(|program| program.ends_with(DOCKER_PROXY))
        && words.skip_while(|word| *word != "-host-port").nth(1) == Some(&port.to_string())
}

/// Who had a port when a container wanted it, and the declaration that wanted it.
type Holders = BTreeMap<(u16, Protocol), (Holder, ServiceId, TemplateVersion)>;

/// Ports that containers were refused on this node.
#[derive(Debug, Default)]
pub struct Refused(Mutex<Holders>);

/// Looks whether the ports that a container publishes on this node are free for it: the engine takes whatever is free at the moment.
///
/// # Errors
/// One belongs to a service of the machine.
pub fn are_free_for(request: &ContainerRequest, refused: &Refused) -> Result<(), EngineError> {
    let wanted = request.spec.ports.iter().filter(|port| port.published > 0);
    let labels = Labels::parse(|label| request.labels.get(label).map(String::as_str));
    let Some(labels) = labels else { return Ok(()) };
    let mut refused = refused.0.lock().unwrap_or_else(PoisonError::into_inner);
    for port in wanted {
        let key = (port.published, port.protocol);
        if let Some(holder @ Holder::Service(_)) = holder(port.published, port.protocol) {
            refused.insert(key, (holder, labels.service, labels.template));
        }
        // A declaration that is new is asked anew.
        let (service, template) = (labels.service, labels.template);
        refused.retain(|known, (_, of, by)| *known != key || (*of, *by) == (service, template));
        if let Some((holder, ..)) = refused.get(&key) {
            let message = format!("port {} cannot be published here: {holder}", port.published);
            return Err(EngineError { kind: EngineErrorKind::PortTaken, message });
        }
    }
    Ok(())
}

fn unit_of_ours() -> Option<String> {
    unit(&fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// The sockets of a table (proc(5), `/proc/net/tcp`) that take whatever comes to a port.
fn listening(table: &str, port: u16) -> Vec<String> {
    let local = format!(":{port:04X}");
    let socket = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // TCP's state LISTEN; UDP's is that of a socket without another end.
        let takes = matches!(fields.get(3), Some(&"0A" | &"07")) && fields.get(1)?.ends_with(&local);
        takes.then(|| fields.get(9).map(|inode| format!("socket:[{inode}]"))).flatten()
    };
    table.lines().skip(1).filter_map(socket).collect()
}

fn processes() -> impl Iterator<Item = String> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()))
}

fn has_one_of(process: &str, sockets: &BTreeSet<String>) -> bool {
    let open = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
    let mut targets = open.filter_map(|entry| fs::read_link(entry.path()).ok());
    targets.any(|target| target.to_str().is_some_and(|target| sockets.contains(target)))
}

/// The service unit that a process belongs to, by its control groups; sessions and containers are in scopes.
/// What a user's own service manager runs is no service of the machine: everybody can start one.
fn unit(groups: &str) -> Option<String> {
    groups.lines().find_map(|line| {
        let path = line.splitn(3, ':').nth(2)?;
        if path.contains("/user@") {
            return None;
        }
        let innermost =
            path.rsplit('/').find(|part| part.ends_with(".service") || part.ends_with(".scope"))?;
        innermost.ends_with(".service").then(|| innermost.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_service_is_told_from_a_session_and_a_container() {
        let unit = |text: &str| unit(text);
        assert_eq!(unit("0::/system.slice/ssh.service\n").as_deref(), Some("ssh.service"));
        assert_eq!(unit("0::/system.slice/nginx.service/worker").as_deref(), Some("nginx.service"));
        assert_eq!(unit("4:cpu:/\n1:name=systemd:/system.slice/a.service").as_deref(), Some("a.service"));
        for other in [
            "0::/",
            "0::/user.slice/user-0.slice/session-1.scope",
            "0::/system.slice/docker-7a1f.scope",
            "0::/user.slice/user@1000.service/app.slice/app-1.scope",
            "0::/user.slice/user-1000.slice/user@1000.service/app.slice/jupyter.service",
            "0::/sys/fs/cgroup/user.slice/user-1000.slice/user@1000.service/gnome-terminal-server.service",
        ] {
            assert_eq!(unit(other), None, "{other}");
        }
    }

    #[test]
    fn a_listener_is_found_and_a_connection_from_the_same_port_is_none() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
                     0: 00000000:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1\n   \
                     1: 0100007F:1F90 0100007F:0016 01 00000000:00000000 00:00000000 00000000     0        0 4712 1\n";
        assert_eq!(listening(table, 22), ["socket:[4711]"]);
        assert!(listening(table, 8080).is_empty());
    }

    #[test]
    fn whoever_listens_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(matches!(holder(port, Protocol::Tcp), Some(Holder::Passing(_))), "it is this process");
        drop(listener);
        // A process that another test is starting has the socket too, until its `exec`.
        let is_free = || holder(port, Protocol::Tcp).is_none();
        ::tests::wait::until_true("the port to be free", std::time::Duration::from_secs(10), is_free)
            .unwrap();
    }
}
