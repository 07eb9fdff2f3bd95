//! A declaration of Docker's in the cluster's words. What `orchctl stack` makes of the same Compose file is the measure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use declaration::swarm::{self, Role};
use model::service::RollbackPolicy;
use model::{
    node::counted::generic,
    service::{
        FailureAction, Mode, RestartCondition, RestartPolicy, ServiceSpec, Share, TaskTemplate, UpdateOrder,
        UpdatePolicy,
        container::{ContainerSpec, Healthcheck, Mount, MountSource, PortSpec, Protocol, Tmpfs, Ulimit},
        item::{FileMode, FileMount},
        job::JobPolicy,
        placement::{Constraint, Placement},
        runtime::{LogDriver, Runtime},
        security::{Security, capability_name},
    },
    traffic::route::IngressPort,
};
use serde_json::Value;

use super::{Known, show::ALL_AT_ONCE};
use crate::docker::fields::{Fields, Notes};

/// Where published ports are chosen that nobody chose, as in Swarm.
const FREE_PORTS: std::ops::RangeInclusive<u16> = 30_000..=32_767;

/// The fields of a `ContainerSpec` in the newest version of the API that is answered.
const CONTAINER_FIELDS: &[&str] = &[
    "Image",
    "Labels",
    "Command",
    "Args",
    "Hostname",
    "Env",
    "Dir",
    "User",
    "Groups",
    "Privileges",
    "Init",
    "StopSignal",
    "TTY",
    "OpenStdin",
    "ReadOnly",
    "Mounts",
    "StopGracePeriod",
    "Healthcheck",
    "Hosts",
    "DNSConfig",
    "Secrets",
    "Configs",
    "Isolation",
    "Sysctls",
    "CapabilityAdd",
    "CapabilityDrop",
    "Ulimits",
    "OomScoreAdj",
];

/// Reads all of it; `present`: what the service is now, if it is there.
pub fn spec(given: &Value, known: &Known, present: Option<&ServiceSpec>, notes: &Notes) -> ServiceSpec {
    let given = Fields::new(given, notes);
    let mut spec = ServiceSpec {
        name: given.text("Name").unwrap_or_default(),
        labels: given.map("Labels"),
        ..ServiceSpec::default()
    };
    let task = given.section("TaskTemplate");
    spec.template = template(&task, &spec.name);
    swarm::fill_templates(&mut spec);
    mode(&given.section("Mode"), &mut spec);
    if given.has("UpdateConfig") {
        spec.update = update(&given.section("UpdateConfig"));
    }
    if given.has("RollbackConfig") {
        spec.update.rollback = Some(rollback(&given.section("RollbackConfig")));
    }
    // Clients of before 1.25 say them beside the template.
    let networks = if task.has("Networks") { task.sections("Networks") } else { given.sections("Networks") };
    self::networks(networks, &mut spec, known);
    ports(&given.section("EndpointSpec"), &mut spec, (known, present));
    spec
}

fn mode(given: &Fields<'_>, spec: &mut ServiceSpec) {
    let count = |section: Fields<'_>, name| if section.has(name) { section.count(name) } else { 1 };
    if given.has("Global") {
        spec.mode = Mode::Global;
    } else if given.has("ReplicatedJob") || given.has("GlobalJob") {
        let job = given.section("ReplicatedJob");
        let at_once = count(job.clone(), "MaxConcurrent");
        let total = if job.has("TotalCompletions") { job.count("TotalCompletions") } else { at_once };
        spec.mode = if given.has("GlobalJob") { Mode::Global } else { Mode::Replicated(total) };
        spec.job = Some(JobPolicy {
            concurrency: if at_once >= total { 0 } else { at_once },
            ..JobPolicy::default()
        });
        let restart = &mut spec.template.restart;
        let RestartPolicy { condition, max_attempts, .. } = swarm::restart_of_job(restart);
        (restart.condition, restart.max_attempts) = (condition, max_attempts);
    } else {
        spec.mode = Mode::Replicated(count(given.section("Replicated"), "Replicas"));
    }
}

fn rollback(given: &Fields<'_>) -> RollbackPolicy {
    let UpdatePolicy { parallelism, order, delay, monitor, failure_action, max_failures, .. } = update(given);
    RollbackPolicy {
        parallelism: Some(parallelism),
        order: Some(order).filter(|order| *order != UpdateOrder::Auto),
        delay: Some(delay),
        monitor: Some(monitor),
        failure_action: Some(if failure_action == FailureAction::Continue {
            failure_action
        } else {
            FailureAction::Pause
        }),
        max_failures: Some(max_failures),
    }
}

fn update(given: &Fields<'_>) -> UpdatePolicy {
    let mut update = UpdatePolicy::default();
    if given.has("Parallelism") {
        update.parallelism = match given.count("Parallelism") {
            0 => ALL_AT_ONCE,
            count => count,
        };
    }
    update.delay = given.duration("Delay").unwrap_or_default();
    // Go writes 0 for "not said".
    update.monitor = given.duration("Monitor").filter(|time| !time.is_zero()).unwrap_or(update.monitor);
    update.failure_action = match given.text("FailureAction").as_deref() {
        None => FailureAction::Auto,
        Some("pause") => FailureAction::Pause,
        Some("continue") => FailureAction::Continue,
        Some("rollback") => FailureAction::Rollback,
        Some(other) => {
            given.notes.problem(
                &given.path("FailureAction"),
                format!("\"{other}\" is none; write pause, continue or rollback"),
            );
            FailureAction::Pause
        }
    };
    if let Some(ratio) = given.get("MaxFailureRatio").and_then(Value::as_f64).filter(|ratio| *ratio > 0.0) {
        update.max_failures = Share::Percent((ratio.min(1.0) * 100.0).round() as u32);
    }
    update.order = match given.text("Order").as_deref() {
        None => UpdateOrder::Auto,
        Some("start-first") => UpdateOrder::StartFirst,
        Some("stop-first") => UpdateOrder::StopFirst,
        Some(other) => {
            given.notes.problem(
                &given.path("Order"),
                format!("\"{other}\" is none; write start-first or stop-first"),
            );
            UpdateOrder::Auto
        }
    };
    update
}

fn template(given: &Fields<'_>, service: &str) -> TaskTemplate {
    match given.text("Runtime").as_deref() {
        None | Some("container") => {}
        Some(other) => {
            given.notes.problem(
                &given.path("Runtime"),
                format!("\"{other}\": services are made of containers here"),
            );
        }
    }
    let mut container = container(&given.section("ContainerSpec"), service);
    let (limits, kept) = {
        let resources = given.section("Resources");
        (resources.section("Limits"), resources.section("Reservations"))
    };
    let millis = |section: &Fields<'_>| section.number("NanoCPUs").div_ceil(1_000_000);
    let resources = &mut container.resources;
    (resources.cpu_limit_millis, resources.memory_limit) = (millis(&limits), limits.number("MemoryBytes"));
    let is_unlimited = limits.get("Pids").and_then(Value::as_i64).is_some_and(i64::is_negative);
    resources.pids_limit = if is_unlimited { swarm::UNLIMITED_PIDS } else { limits.count("Pids") };
    (resources.cpu_reserve_millis, resources.memory_reserve) = (millis(&kept), kept.number("MemoryBytes"));
    for resource in kept.sections("GenericResources") {
        let discrete = resource.section("DiscreteResourceSpec");
        match (discrete.text("Kind"), discrete.count("Value")) {
            (Some(kind), count @ 1..) => {
                container.counted.insert(generic(&kind).to_owned(), count);
            }
            _ => {
                let instead = "write a DiscreteResourceSpec with a Kind and a Value from 1";
                kept.notes.problem(&kept.path("GenericResources"), instead);
            }
        }
    }
    if given.has("LogDriver") {
        let driver = given.section("LogDriver");
        let name = driver.text("Name").unwrap_or_else(|| "json-file".into());
        let options = driver.map("Options");
        let is_default = name == "json-file" && options.is_empty();
        container.runtime.log_driver = (!is_default).then_some(LogDriver { name, options });
    }
    TaskTemplate {
        container,
        placement: placement(&given.section("Placement")),
        restart: restart(&given.section("RestartPolicy")),
        force: given.number("ForceUpdate"),
    }
}

fn restart(given: &Fields<'_>) -> RestartPolicy {
    let mut restart = RestartPolicy::default();
    restart.condition = match given.text("Condition").as_deref() {
        None | Some("any") => RestartCondition::Any,
        Some("on-failure") => RestartCondition::OnFailure,
        Some("none") => RestartCondition::None,
        Some(other) => {
            given.notes.problem(
                &given.path("Condition"),
                format!("\"{other}\" is none; write none, on-failure or any"),
            );
            RestartCondition::Any
        }
    };
    restart.delay = given.duration("Delay").unwrap_or(restart.delay);
    restart.max_delay = restart.max_delay.max(restart.delay);
    restart.max_attempts = Some(given.count("MaxAttempts")).filter(|count| *count > 0);
    restart.window = given.duration("Window").unwrap_or_default();
    restart
}

fn placement(given: &Fields<'_>) -> Placement {
    let mut placement = Placement { max_per_node: given.count("MaxReplicas"), ..Placement::default() };
    let path = given.path("Constraints");
    for text in given.texts("Constraints") {
        match swarm::role(&text) {
            Some(Role::Manager) => {
                given.notes.warn(format!(
                    "{text}: managers run no services; it is a node of the data centre (node.class==server). To choose certain nodes, \
                     label them and write node.labels.KEY==VALUE"
                ));
                placement.constraints.extend("node.class==server".parse::<Constraint>().ok());
            }
            Some(Role::Worker) => {
                given.notes.warn("node.role is dropped: it may run on nodes that have a manager too");
            }
            None if text.trim_start().starts_with("node.ip") => {
                given.notes.problem(&path, format!("\"{text}\": write node.hostname or node.labels.KEY"));
            }
            None => placement.constraints.extend(given.notes.check(&path, swarm::constraint(&text))),
        }
    }
    for preference in given.sections("Preferences") {
        let spread = preference.section("Spread").text("SpreadDescriptor").unwrap_or_default();
        placement.spread.extend(given.notes.check(&given.path("Preferences"), swarm::attribute(&spread)));
    }
    placement
}

fn container(given: &Fields<'_>, service: &str) -> ContainerSpec {
    given.refuse_unknown(CONTAINER_FIELDS);
    // A name alone takes a variable of the image away, which cannot be said here; Compose files have them for variables that are not set.
    let pair = |text: String| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut container = ContainerSpec {
        image: given.text("Image").unwrap_or_default(),
        command: given.texts("Command"),
        args: given.texts("Args"),
        env: given.texts("Env").into_iter().filter_map(pair).collect(),
        labels: given.map("Labels"),
        user: given.text("User"),
        workdir: given.text("Dir"),
        hostname: given.text("Hostname"),
        stop_signal: given.text("StopSignal"),
        // What is meant anyway is no difference, which would replace the tasks.
        stop_grace: given.duration("StopGracePeriod").filter(|grace| *grace != Duration::from_secs(10)),
        init: given.flag("Init"),
        read_only: given.flag("ReadOnly"),
        mounts: given.sections("Mounts").iter().filter_map(|given| mount(given, service)).collect(),
        healthcheck: given.has("Healthcheck").then(|| healthcheck(&given.section("Healthcheck"))),
        runtime: runtime(given),
        security: security(given),
        secrets: given.sections("Secrets").iter().filter_map(|file| self::file(file, "SecretName")).collect(),
        configs: given.sections("Configs").iter().filter_map(|file| self::file(file, "ConfigName")).collect(),
        ..ContainerSpec::default()
    };
    // This takes the image's entry point away, so that the arguments are all.
    if container.command == [""] && !container.args.is_empty() {
        container.command = std::mem::take(&mut container.args);
    }
    for limit in given.sections("Ulimits") {
        // What is too large is "unlimited", written without a sign.
        let number =
            |name| limit.get(name).map_or(0, |it| it.as_i64().unwrap_or(if it.is_u64() { -1 } else { 0 }));
        let name = limit.text("Name").unwrap_or_default();
        container.ulimits.push(Ulimit { name, soft: number("Soft"), hard: number("Hard") });
    }
    container
}

fn healthcheck(given: &Fields<'_>) -> Healthcheck {
    let mut test = given.texts("Test");
    if swarm::spell_out_shell(&mut test) {
        given.notes.warn("the shell runs only the word after CMD-SHELL; write one line to pass the others");
    }
    Healthcheck {
        test,
        interval: given.duration("Interval").unwrap_or_default(),
        timeout: given.duration("Timeout").unwrap_or_default(),
        start_period: given.duration("StartPeriod").unwrap_or_default(),
        start_interval: given.duration("StartInterval").unwrap_or_default(),
        retries: given.count("Retries"),
    }
}

fn runtime(given: &Fields<'_>) -> Runtime {
    let notes = given.notes;
    let dns = given.section("DNSConfig");
    let path = dns.path("Nameservers");
    let address = |text: String| {
        notes.check(&path, text.parse::<IpAddr>().map_err(|_| format!("\"{text}\" is no address")))
    };
    let mut hosts = BTreeMap::new();
    for line in given.texts("Hosts") {
        if line.split_whitespace().count() < 2 {
            notes
                .problem(&given.path("Hosts"), format!("\"{line}\" is not a host entry; write ADDRESS NAME"));
        }
        let mut words = line.split_whitespace();
        let address = words.next().unwrap_or_default().to_owned();
        for name in words {
            if hosts.insert(name.to_owned(), address.clone()).is_some_and(|before| before != address) {
                notes.problem(&given.path("Hosts"), format!("host {name} has several addresses; write one"));
            }
        }
    }
    if given.text("Isolation").is_some_and(|kind| kind != "default") {
        notes.problem(&given.path("Isolation"), "not supported; remove the field, which is for Windows");
    }
    let adjust = given.get("OomScoreAdj").and_then(Value::as_i64).unwrap_or_default();
    if adjust < 0 {
        notes.problem(&given.path("OomScoreAdj"), "a negative value is not allowed; write 0 to 1000");
    }
    Runtime {
        dns: dns.texts("Nameservers").into_iter().filter_map(address).collect(),
        dns_search: dns.texts("Search"),
        dns_options: dns.texts("Options"),
        hosts,
        groups: given.texts("Groups"),
        sysctls: given.map("Sysctls"),
        oom_score_adj: u64::try_from(adjust).unwrap_or_default(),
        tty: given.flag("TTY"),
        stdin: given.flag("OpenStdin"),
        ..Runtime::default()
    }
}

fn security(given: &Fields<'_>) -> Security {
    let (notes, privileges) = (given.notes, given.section("Privileges"));
    privileges.refuse_unknown(&[
        "CredentialSpec",
        "SELinuxContext",
        "Seccomp",
        "AppArmor",
        "NoNewPrivileges",
    ]);
    if !privileges.section("CredentialSpec").is_empty() {
        notes.problem(&privileges.path("CredentialSpec"), "it is for Windows; leave it out");
    }
    if !privileges.section("SELinuxContext").is_empty() {
        let instead =
            "SELinux labels are the engine's: label what is mounted on the nodes (chcon), and leave it out";
        notes.problem(&privileges.path("SELinuxContext"), instead);
    }
    let profile = |name: &str, off: &str| match privileges.section(name).text("Mode") {
        None => false,
        Some(mode) if mode == "default" => false,
        Some(mode) if mode == off => true,
        Some(mode) => {
            notes.problem(&privileges.path(name), format!("\"{mode}\": write default or {off}"));
            false
        }
    };
    let names = |name| given.texts(name).iter().map(|name| capability_name(name)).collect();
    Security {
        cap_add: names("CapabilityAdd"),
        cap_drop: names("CapabilityDrop"),
        seccomp_unconfined: profile("Seccomp", "unconfined"),
        apparmor_unconfined: profile("AppArmor", "disabled"),
        ..Security::default()
    }
}

fn mount(given: &Fields<'_>, service: &str) -> Option<Mount> {
    let notes = given.notes;
    let kind = given.text("Type").unwrap_or_else(|| "volume".into());
    let target = given.text("Target").unwrap_or_default();
    let (source, is_read_only) = match (kind.as_str(), given.text("Source")) {
        ("tmpfs", _) => {
            let options = given.section("TmpfsOptions");
            let (size, mode) = (options.number("SizeBytes"), options.count("Mode"));
            (MountSource::Tmpfs(Tmpfs { size, mode, ..Tmpfs::default() }), false)
        }
        ("bind", Some(source)) => (MountSource::bind_of_swarm(source), false),
        ("volume", Some(name)) => volume(given, name),
        ("volume", None) => match volume(given, unnamed(service, &target)) {
            (MountSource::Volume(_), _) => (MountSource::Anonymous, false),
            with_driver => with_driver,
        },
        _ => {
            notes.problem(
                &given.path("Type"),
                format!(
                    "\"{kind}\" without a source, or there is no such mount; write bind, volume or tmpfs"
                ),
            );
            return None;
        }
    };
    check_options(given, &kind, &target);
    let of_bind = given.section("BindOptions");
    let propagation =
        of_bind.text("Propagation").and_then(|text| notes.check(&of_bind.path("Propagation"), text.parse()));
    Some(Mount {
        read_only: given.flag("ReadOnly") || is_read_only,
        subpath: given.section("VolumeOptions").text("Subpath").unwrap_or_default(),
        propagation: propagation.filter(|_| source != MountSource::DockerApi).unwrap_or_default(),
        ..Mount::new(source, target)
    })
}

/// Refuses the options of a mount that would be dropped, and warns of those that change nothing.
fn check_options(given: &Fields<'_>, kind: &str, target: &str) {
    let notes = given.notes;
    let own_options = match kind {
        "bind" => "BindOptions",
        "volume" => "VolumeOptions",
        _ => "TmpfsOptions",
    };
    given.refuse_unknown(&["Type", "Source", "Target", "ReadOnly", "Consistency", own_options]);
    let warn = |name: &str, why: &str| notes.warn(format!("{target}: {name} has no effect: {why}"));
    let options = given.section(own_options);
    match kind {
        "bind" => {
            let recursion = ["NonRecursive", "ReadOnlyNonRecursive", "ReadOnlyForceRecursive"];
            options.refuse_unknown(&[&["Propagation", "CreateMountpoint"][..], &recursion].concat());
            recursion.into_iter().for_each(|name| options.refuse_flag(name, swarm::ALWAYS_RECURSIVE));
            if options.flag("CreateMountpoint") {
                warn("CreateMountpoint", "make the directory on the nodes");
            }
        }
        "volume" => {
            options.refuse_unknown(&["NoCopy", "Labels", "Subpath", "DriverConfig"]);
            options.refuse_flag("NoCopy", swarm::ALWAYS_COPIES);
            // docker puts this one on every volume of a stack.
            if options.map("Labels").keys().any(|key| key != "com.docker.stack.namespace") {
                warn("VolumeOptions.Labels", "volumes get the cluster's labels");
            }
        }
        _ => {
            options.refuse_unknown(&["SizeBytes", "Mode", "Options"]);
            if options.list("Options").iter().any(|option| option[0] != "noexec") {
                notes.problem(
                    &options.path("Options"),
                    "not supported; orchctl's --tmpfs takes exec, uid and gid",
                );
            }
            if given.text("Source").is_some() {
                notes.problem(
                    &given.path("Source"),
                    "a tmpfs has no source; write volume or bind to keep files",
                );
            }
        }
    }
}

/// The name of a volume that has driver options and no name.
fn unnamed(service: &str, target: &str) -> String {
    let letter = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '-' };
    format!("{service}{}", target.chars().map(letter).collect::<String>())
}

/// With whether its options make it read-only.
fn volume(given: &Fields<'_>, name: String) -> (MountSource, bool) {
    let options = given.section("VolumeOptions");

    let driver = options.section("DriverConfig");
    let (kind, settings) = (driver.text("Name").unwrap_or_else(|| "local".into()), driver.map("Options"));
    given.notes.check(&driver.path("Options"), swarm::check_bind_options(&kind, &settings));
    MountSource::of_driver(name, kind, settings)
}

fn file(given: &Fields<'_>, name: &str) -> Option<FileMount> {
    let Some(item) = given.text(name) else {
        given.notes.problem(&given.path(name), "a name is expected here");
        return None;
    };
    if !given.has("File") {
        given.notes.problem(&given.path("File"), "a file in the container is expected here");
        return None;
    }
    let file = given.section("File");
    file.refuse_unknown(&["Name", "UID", "GID", "Mode"]);
    let owner = |name| {
        let text = file.text(name)?;
        let number = text.parse().map_err(|_| format!("\"{text}\" is no number of a user or group"));
        file.notes.check(&file.path(name), number).filter(|number| *number != 0)
    };
    let mode = if file.has("Mode") { file.count("Mode") } else { 0o444 };
    Some(FileMount {
        name: item,
        version: None,
        target: file.text("Name"),
        uid: owner("UID"),
        gid: owner("GID"),
        mode: Some(FileMode(mode)).filter(|mode| mode.0 != 0o444),
    })
}

fn networks(given: Vec<Fields<'_>>, spec: &mut ServiceSpec, known: &Known) {
    for network in given {
        let target = network.text("Target").unwrap_or_default();
        if target == "host" {
            spec.template.container.security.network_host = true;
            continue;
        }
        let Some(known) = known.network(&target) else {
            network.notes.problem(&network.path("Target"), format!("network {target} not found"));
            continue;
        };
        let name = known.spec.name.clone();
        if !network.map("DriverOpts").is_empty() {
            network
                .notes
                .problem(&network.path("DriverOpts"), "not supported; write Sysctls for kernel settings");
        }
        let aliases: BTreeSet<String> = network.texts("Aliases").into_iter().collect();
        if !aliases.is_empty() {
            spec.aliases.insert(name.clone(), aliases.into_iter().collect());
        }
        spec.template.container.networks.push(name);
    }
}

fn ports(given: &Fields<'_>, spec: &mut ServiceSpec, (known, present): (&Known, Option<&ServiceSpec>)) {
    let mode = given.text("Mode").unwrap_or_else(|| "vip".into());
    if !["vip", "dnsrr"].contains(&mode.as_str()) {
        given.notes.problem(&given.path("Mode"), format!("\"{mode}\" is none; write vip or dnsrr"));
    }
    if mode == "dnsrr" {
        given.notes.warn("the service's name has one address, as in the mode vip, not one for each replica");
    }
    let ports = given.sections("Ports");
    let named: Vec<u64> = ports.iter().map(|port| port.number("PublishedPort")).collect();
    for port in ports {
        port.refuse_unknown(&["Name", "Protocol", "TargetPort", "PublishedPort", "PublishMode"]);
        let number = |name: &str| {
            let number = u16::try_from(port.number(name)).map_err(|_| "it is at most 65535");
            port.notes.check(&port.path(name), number).unwrap_or_default()
        };
        let (target, published) = (number("TargetPort"), number("PublishedPort"));
        let protocol = match port.text("Protocol").map(|text| text.to_ascii_lowercase()).as_deref() {
            None | Some("tcp") => Protocol::Tcp,
            Some("udp") => Protocol::Udp,
            Some(other) => {
                port.notes.problem(&port.path("Protocol"), format!("\"{other}\": write tcp or udp"));
                continue;
            }
        };
        let on_host = swarm::is_host_mode(&port.text("PublishMode").unwrap_or_default());
        let Some(on_host) = port.notes.check(&port.path("PublishMode"), on_host) else { continue };
        if !on_host {
            let published =
                if published > 0 { published } else { free_port(target, spec, &named, known, present) };
            spec.ports.push(IngressPort { published, target, protocol, ..IngressPort::default() });
            continue;
        }

        spec.template.container.ports.push(PortSpec { target, published, protocol, address: None });
    }
}

/// A port that nobody publishes; the one that the service has for this target already, if it was chosen so.
/// `named`: those that the declaration asks for by number.
fn free_port(
    target: u16,
    spec: &ServiceSpec,
    named: &[u64],
    known: &Known,
    present: Option<&ServiceSpec>,
) -> u16 {
    let own = present.into_iter().flat_map(|present| &present.ports);
    let chosen = own.clone().filter(|port| port.target == target && FREE_PORTS.contains(&port.published));
    let chosen = chosen.map(|port| port.published);
    let is_free = |port: &u16| {
        let is_taken = known.taken.contains(port) || named.contains(&u64::from(*port));
        !is_taken && spec.ports.iter().all(|published| published.published != *port)
    };
    // Those of other targets are still to be read, or had clients until now.
    let unused = FREE_PORTS.filter(|number| own.clone().all(|port| port.published != *number));
    chosen.chain(unused).find(is_free).unwrap_or(0)
}
