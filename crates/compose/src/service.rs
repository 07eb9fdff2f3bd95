//! One service of a file: each key of the specification, honoured, mapped with a remark, or refused with what
//! to write instead.

use std::collections::{BTreeMap, BTreeSet};

use declaration::swarm;
use model::service::{
    ServiceSpec,
    container::{ContainerSpec, Healthcheck, Mount, MountSource, PullPolicy, Ulimit},
    cron::CronSpec,
    hook::LifecycleHook,
    item::{FileMode, FileMount, ItemKind},
    runtime::{LogDriver, Runtime},
    security::{Device, capability_name},
};
use serde_json::Value;

use super::{
    Known, NAMESPACE, advice,
    deploy::{deploy, note_overruled, order_for_volumes, platform, resources, restart},
    device, directory, env_file, environment,
    flags::{OWN, job_flags, own_flags, refuse_beside_file, scheduled, take_job_flags},
    keys, port,
    section::{Section, Verdict, scalar},
    short, volume,
};
use model::service::Mode;
use spec_flags::{value, value::Published};

/// The key of `x-orch` that makes a cron of a service.
const SCHEDULE: &str = "schedule";
/// What a command with `: ` in it is told when YAML has made a mapping of it.
const NO_COMMAND: &str = "a text or a list is expected here; put it in quotes";

/// What services say of others, by their names in the cluster.
#[derive(Default)]
pub(super) struct Said {
    /// Those with a schedule, each with the declaration of its jobs by name.
    pub crons: Vec<CronSpec>,
    /// Those that say nothing of restarts, and nothing that only a server would say.
    pub may_end: Vec<String>,
    /// Who calls whom how.
    pub links: Vec<[String; 3]>,
    /// Those whose replica count is written.
    pub counted: BTreeSet<String>,
}

/// A service as the cluster has it.
pub(super) fn convert(name: &str, mut section: Section<'_>, known: &Known, said: &mut Said) -> ServiceSpec {
    refuse_beside_file(&section);
    let mut spec = ServiceSpec { name: known.scoped(name), ..ServiceSpec::default() };
    spec.labels.insert(NAMESPACE.to_owned(), known.stack.clone());

    if !["restart", "deploy", "ports", "expose", "healthcheck", OWN].iter().any(|key| section.has(key)) {
        said.may_end.push(spec.name.clone());
    }
    restart(&mut section, &mut spec.template.restart);
    let has_scale = section.has("scale");
    let writes = |key, name| section.peek(key).is_some_and(|keys| !keys[name].is_null());
    if has_scale || writes("deploy", "replicas") || writes(OWN, "replicas") || writes(OWN, "file") {
        said.counted.insert(spec.name.clone());
    }
    resources(&mut section, &mut spec);
    if let Some(deploy) = section.section("deploy") {
        let before = spec.clone();
        self::deploy(deploy, &mut spec);
        note_overruled(&section, has_scale, &before, &spec);
    }
    // As Docker has it: what reads labels on the nodes, such as a collector of logs, knows the stack by it.
    spec.template.container.labels.insert(NAMESPACE.to_owned(), known.stack.clone());
    container(&mut section, &mut spec, known);
    swarm::fill_templates(&mut spec);
    platform(&mut section, &mut spec);
    networks(name, &mut section, &mut spec, known);
    runtime(&mut section, &mut spec.template.container.runtime);
    security(&mut section, &mut spec);
    mounts(&mut section, &mut spec, known);
    order_for_volumes(&section, &mut spec);
    let has_ports = section.has("ports");
    for (position, entry) in section.list("ports").into_iter().enumerate() {
        for port in port::entry(entry, &section, position) {
            // Such as for IPv4 and for IPv6, or in a range and by itself.
            let own = &mut spec.template.container.ports;
            match port {
                Published::Host(port) if port.published == 0 || !own.contains(&port) => own.push(port),
                Published::Ingress(port) if !spec.ports.contains(&port) => spec.ports.push(*port),
                Published::Host(_) | Published::Ingress(_) => {}
            }
        }
    }
    if spec.template.container.security.network_host && has_ports {
        (spec.ports, spec.template.container.ports) = (Vec::new(), Vec::new());
        let why = "on the network of its node it is reached there, by the ports on which it listens";
        section.notes.remark(&section.at("ports"), Verdict::Ignored(why.to_owned()));
    }
    needs(&mut section, &mut spec, known, said);
    if let Some(verdict) = advice::discovery(&spec) {
        section.notes.remark(&section.path, verdict);
    }
    match section.take("profiles") {
        None => {}
        Some(Value::Array(names)) => drop(section.all_texts("profiles", &names)),
        Some(_) => section.notes.problem(&section.at("profiles"), "a list is expected here; write [NAME]"),
    }
    section.accept("cgroup", &["private"]);
    section.accept("runtime", &["runc"]);
    section.refuse(keys::UNSUPPORTED_SERVICE);
    section.ignore(keys::IGNORED_SERVICE);
    let mut own = section.take(OWN);
    let (path, notes) = (section.at(OWN), section.notes);
    let service = Section::new(&section.path, Value::Null, notes);
    section.finish();
    if own.as_ref().is_none_or(|flags| flags.get(SCHEDULE).is_none()) {
        let is_awaited = known.complete.contains(name);
        let of_job = own.as_mut().filter(|_| is_awaited || spec.job.is_some()).map(take_job_flags);
        let flagged = own.and_then(|flags| notes.check(&path, own_flags(flags, &spec, &service)));
        let mut spec = flagged.unwrap_or(spec);
        if let Some(flags) = of_job {
            notes.check(&path, job_flags(flags, spec.job.get_or_insert_default()));
        }
        if let Some(failover) = spec.failover.as_mut().filter(|it| known.services.contains(&it.peer)) {
            failover.peer = known.scoped(&failover.peer);
        }
        port::suggest_http(&spec, &service);
        if spec.autoscale.is_some() && said.counted.contains(&spec.name) && spec.mode != Mode::Replicated(0) {
            let how = "the count of the first deployment; from then on autoscale sets it";
            notes.remark(
                &service.at(if has_scale { "scale" } else { "deploy.replicas" }),
                Verdict::Mapped(how.to_owned()),
            );
        }
        return spec;
    }
    match notes.check(&path, scheduled(own.unwrap_or_default(), &spec, &service)) {
        None => spec,
        Some(mut cron) => {
            let job = ServiceSpec { name: spec.name, ..(*cron.job).clone() };
            cron.job = job.clone().into();
            said.crons.push(cron);
            job
        }
    }
}

fn container(section: &mut Section<'_>, spec: &mut ServiceSpec, known: &Known) {
    let notes = section.notes;
    let variables = known.included.get(short(&spec.name, &known.stack)).unwrap_or(&known.variables);
    let container = &mut spec.template.container;
    match section.text("image").filter(|image| !image.is_empty()) {
        Some(image) => container.image = image,
        None => notes.problem(
            &section.at("image"),
            "nodes pull images and build none: build and push it, and write its name here",
        ),
    }
    container.pull = pull(section);
    start(section, container);
    container.env.extend(environment::read(section, variables));
    for file in section.texts("label_file") {
        match env_file(file.as_ref(), variables, &BTreeMap::new(), notes) {
            Ok(pairs) => container.labels.extend(pairs),
            Err(failure) => notes.problem(&section.at("label_file"), failure.to_string()),
        }
    }
    container.labels.extend(section.labels("labels"));
    // `user: ${USER:-}` is as good as none.
    let mut text = |key| section.text(key).filter(|text| !text.is_empty());
    container.user = text("user");
    container.workdir = text("working_dir");
    container.hostname = text("hostname");
    container.stop_signal = text("stop_signal");
    container.stop_grace = section.duration("stop_grace_period");
    container.post_start = hooks(section, "post_start", variables);
    container.pre_stop = hooks(section, "pre_stop", variables);
    container.init = section.flag("init").unwrap_or_default();
    container.read_only = section.flag("read_only").unwrap_or_default();
    if let Some(limits) = section.take("ulimits") {
        container.ulimits = notes.check(&section.at("ulimits"), ulimits(limits)).unwrap_or_default();
    }
    if let Some(check) = section.section("healthcheck") {
        container.healthcheck = Some(healthcheck(check));
    }
    for (key, names) in [("secrets", &known.secrets), ("configs", &known.configs)] {
        let declared = section.list(key).into_iter().filter_map(|entry| file(entry, key, section, names));
        let kind = if key == "secrets" { ItemKind::Secret } else { ItemKind::Config };
        let mounts = declared.flat_map(|mount| directory::mounts(mount, kind, known)).collect();
        if key == "secrets" { container.secrets = mounts } else { container.configs = mounts }
    }
}

fn hooks(service: &mut Section<'_>, key: &str, variables: &BTreeMap<String, String>) -> Vec<LifecycleHook> {
    let is_privileged = service.peek("privileged") == Some(&Value::Bool(true));
    let entries = service.list(key).into_iter().enumerate();
    let hook = |(position, entry)| {
        let mut section = Section::new(&format!("{}[{position}]", service.at(key)), entry, service.notes);
        if section.flag("privileged") == Some(true) && !is_privileged {
            section.notes.problem(&section.at("privileged"), "a hook has the privileges of its container; write user: root, or make the service privileged");
        }
        let passed_on = |(name, value): (String, Option<String>)| {
            Some((name.clone(), value.or_else(|| variables.get(&name).cloned())?))
        };
        let hook = LifecycleHook {
            command: command(&mut section, "command"),
            user: section.text("user").filter(|text| !text.is_empty()),
            workdir: section.text("working_dir").filter(|text| !text.is_empty()),
            env: section.pairs("environment").into_iter().filter_map(passed_on).collect(),
        };
        section.finish();
        hook
    };
    entries.map(hook).collect()
}

fn pull(section: &mut Section<'_>) -> PullPolicy {
    match section.text("pull_policy").as_deref() {
        None | Some("missing" | "if_not_present") => PullPolicy::Missing,
        Some("always") => PullPolicy::Always,
        Some("never") => PullPolicy::Never,
        Some(other) => {
            let path = section.at("pull_policy");
            if ["build", "refresh", "daily", "weekly"].contains(&other) || other.starts_with("every_") {
                let text = "nodes pull what they lack, and each stack deploy looks up what the tag means now";
                section.notes.remark(&path, Verdict::Mapped(text.to_owned()));
            } else {
                let text =
                    format!("\"{other}\" is none of missing, always, never, daily, weekly, every_12h, build");
                section.notes.problem(&path, text);
            }
            PullPolicy::Missing
        }
    }
}

/// What the container starts. An entry point that is there and empty takes that of the image away, so
/// that `command` is all.
fn start(section: &mut Section<'_>, container: &mut ContainerSpec) {
    let is_given = section.has("entrypoint");
    container.command = command(section, "entrypoint");
    container.args = command(section, "command");
    if container.command == [""] {
        container.command.clear();
    }
    if is_given && container.command.is_empty() {
        container.command = std::mem::take(&mut container.args);
        if container.command.is_empty() {
            let text = "an empty entrypoint needs a command; write the program to start in command";
            section.notes.problem(&section.at("entrypoint"), text);
        }
    }
}

/// A text is split as Compose does it
/// (`tests/upstream/compose-command-is-not-split-as-by-a-shell.sh`).
fn command(section: &mut Section<'_>, key: &str) -> Vec<String> {
    match section.take(key) {
        None => Vec::new(),
        Some(Value::Array(words)) => section.all_texts(key, &words),
        Some(text) => {
            let path = section.at(key);
            let text = scalar(&text).ok_or_else(|| NO_COMMAND.to_owned());
            let text = section.notes.check(&path, text).unwrap_or_default();
            let split = |text: &str| {
                value::words_with(text, |escaped| match escaped {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                })
            };
            let words = section.notes.check(&path, split(&text)).unwrap_or_default();
            // A space in its place would end a word: it is neither quoted nor escaped.
            let is_bare = |sign: &&str| {
                let spaced = words.iter().map(|word| word.replace(*sign, " "));
                split(&text.replace(*sign, " ")).is_ok_and(|other| !spaced.eq(other))
            };
            if let Some(sign) = ["&&", "||", ">>", "|", ";", ">", "<", "&"].into_iter().find(is_bare) {
                // Compose drops the rest of the line, and Swarm passes it on as arguments.
                let text = format!("no shell interprets {sign} here; write sh -c '…', or quote the argument");
                section.notes.problem(&path, text);
            }
            words
        }
    }
}

fn ulimits(limits: Value) -> Result<Vec<Ulimit>, String> {
    let Value::Object(limits) = limits else { return Err("a mapping is expected here".into()) };
    let number = |value: Option<&Value>| {
        let number = value.and_then(scalar).and_then(|text| text.parse::<i64>().ok());
        number.ok_or("whole numbers are expected here")
    };
    let one = |(name, limit): (String, Value)| {
        let (soft, hard) = match &limit {
            Value::Object(both) => (number(both.get("soft"))?, number(both.get("hard"))?),
            _ => (number(Some(&limit))?, number(Some(&limit))?),
        };
        Ok(Ulimit { name, soft, hard })
    };
    limits.into_iter().map(one).collect()
}

fn healthcheck(mut section: Section<'_>) -> Healthcheck {
    let is_off = section.flag("disable").unwrap_or_default();
    let mut test = match section.take("test") {
        Some(Value::String(line)) => vec!["CMD-SHELL".to_owned(), line],
        Some(Value::Array(words)) => section.all_texts("test", &words),
        None => Vec::new(),
        Some(_) => {
            section.notes.problem(&section.at("test"), NO_COMMAND);
            Vec::new()
        }
    };
    if swarm::spell_out_shell(&mut test) {
        let how = "the shell runs only the word after CMD-SHELL, as with Compose; write one line to pass the others";
        section.notes.remark(&section.at("test"), Verdict::Mapped(how.into()));
    }
    let check = Healthcheck {
        test: if is_off { vec!["NONE".to_owned()] } else { test },
        interval: section.duration("interval").unwrap_or_default(),
        timeout: section.duration("timeout").unwrap_or_default(),
        start_period: section.duration("start_period").unwrap_or_default(),
        start_interval: section.duration("start_interval").unwrap_or_default(),
        retries: section.count("retries").unwrap_or_default(),
    };
    section.finish();
    check
}

/// A secret or config as a file: under the name that it has in the Compose file.
fn file(
    entry: Value,
    key: &str,
    service: &Section<'_>,
    names: &BTreeMap<String, String>,
) -> Option<FileMount> {
    let (path, notes) = (service.at(key), service.notes);
    let (source, mut mount) = match scalar(&entry) {
        Some(source) => (source, FileMount::default()),
        None => {
            let mut section = Section::new(&path, entry, notes);
            let mount = FileMount {
                target: section.text("target"),
                uid: section.count("uid"),
                gid: section.count("gid"),
                // As a number it was octal in the file; as a text it still is.
                mode: section.take("mode").and_then(|mode| match mode.as_u64().map(u32::try_from) {
                    Some(Ok(number)) => Some(FileMode(number)),
                    _ => notes.check(&path, scalar(&mode).unwrap_or_else(|| mode.to_string()).parse()),
                }),
                ..FileMount::default()
            };
            let source = section.text("source").unwrap_or_default();
            section.finish();
            (source, mount)
        }
    };
    let Some(name) = names.get(&source) else {
        notes.problem(&path, format!("there is no \"{source}\" below {key}:"));
        return None;
    };
    mount.name.clone_from(name);
    mount.target.get_or_insert(source);
    Some(mount)
}

fn networks(name: &str, section: &mut Section<'_>, spec: &mut ServiceSpec, known: &Known) {
    let (path, notes) = (section.at("networks"), section.notes);
    let container = &mut spec.template.container;
    if let Some(own) = container.hostname.as_ref().filter(|own| *own != name) {
        let has_dot =
            own.split("}}").filter_map(|part| part.split("{{").next()).any(|text| text.contains('.'));
        let how = match has_dot {
            true => "the container's own name; with a dot others find it by that only if it is an alias too",
            false if own == "{{.Node.Hostname}}" => "the container's own name; others find the node by it",
            false => "others find the replica by it, unless another service has that name",
        };
        notes.remark(&section.at("hostname"), Verdict::Mapped(how.into()));
    }
    let mut also = vec![name.to_owned()];
    if let Some(other) = section.text("container_name") {
        let how = "another name in the service's networks; replicas have names of their own";
        notes.remark(&section.at("container_name"), Verdict::Mapped(how.into()));
        also.push(other);
    }
    let mut wanted: Vec<(String, Vec<String>)> = Vec::new();
    match section.take("networks") {
        None => {}
        Some(Value::Array(names)) => {
            let names = section.all_texts("networks", &names);
            wanted.extend(names.into_iter().map(|name| (name, Vec::new())))
        }
        Some(all) => {
            let Value::Object(all) = all else {
                return notes.problem(&path, "a list or a mapping is expected here");
            };
            for (network, settings) in all {
                let mut settings = Section::new(&format!("{path}.{network}"), settings, notes);
                let aliases = settings.texts("aliases");
                settings.refuse(keys::UNSUPPORTED_ATTACHMENT);
                settings.finish();
                wanted.push((network, aliases));
            }
        }
    }
    let mode = section.text("network_mode");
    if matches!(mode.as_deref(), Some("host" | "bridge" | "default")) && !wanted.is_empty() {
        notes.problem(&path, "conflicts with network_mode; write one of them");
    }
    match mode.as_deref() {
        None | Some("") => {}
        Some("host") => container.security.network_host = true,
        Some("bridge" | "default") => {
            if section.has("links") {
                let advice = "links need a network of the stack; remove network_mode";
                notes.problem(&section.at("links"), advice);
            }
            let how = "it is in no network of the stack, so it finds no service by name";
            return notes.remark(&section.at("network_mode"), Verdict::Mapped(how.into()));
        }
        Some("none") => notes.problem(
            &section.at("network_mode"),
            "\"none\": write networks: with one of its own that has internal: true",
        ),
        Some(other) => notes.problem(
            &section.at("network_mode"),
            format!(
                "\"{other}\": write networks: with one that both are in, and call the other by name; \
                 they share neither localhost nor a tunnel"
            ),
        ),
    }
    if container.security.network_host {
        return;
    }
    if wanted.is_empty() {
        wanted.push((super::DEFAULT.to_owned(), Vec::new()));
    }
    for (network, aliases) in wanted {
        let in_cluster = match known.networks.get(&network) {
            Some(Some(in_cluster)) if in_cluster == "bridge" => {
                let how = "the engine's network bridge is left out: no service is found in it";
                notes.remark(&path, Verdict::Mapped(how.into()));
                continue;
            }
            Some(Some(in_cluster)) => in_cluster.clone(),
            Some(None) => {
                container.security.network_host = true;
                continue;
            }
            None if network == super::DEFAULT => known.scoped(super::DEFAULT),
            None => {
                notes.problem(&path, format!("there is no network {network} below networks:"));
                continue;
            }
        };
        let names: BTreeSet<String> = also.iter().cloned().chain(aliases).collect();
        spec.aliases.insert(in_cluster.clone(), names.into_iter().collect());
        container.networks.push(in_cluster);
    }
}

fn runtime(section: &mut Section<'_>, runtime: &mut Runtime) {
    let notes = section.notes;
    let path = section.at("dns");
    let servers = section.texts("dns").into_iter().filter(|text| !text.is_empty());
    let address = |text: String| text.parse().map_err(|_| format!("\"{text}\" is no address"));
    runtime.dns = servers.filter_map(|text| notes.check(&path, address(text))).collect();
    runtime.dns_search = section.texts("dns_search").into_iter().filter(|text| !text.is_empty()).collect();
    runtime.dns_options = section.texts("dns_opt");
    for (name, addresses) in section.labels("extra_hosts") {
        let (first, others) = addresses.split_once(',').unwrap_or((&addresses, ""));
        if !others.is_empty() && others.split(',').any(|other| other != first) {
            notes
                .problem(&section.at("extra_hosts"), format!("host {name} has several addresses; write one"));
        }
        runtime.hosts.insert(name, first.trim_matches(['[', ']']).to_owned());
    }
    runtime.groups = section.texts("group_add");
    runtime.cpuset = section.text("cpuset").unwrap_or_default();
    runtime.sysctls = section.labels("sysctls").into_iter().collect();
    runtime.shm_size = section.bytes("shm_size").unwrap_or_default();
    if let Some(adjust) =
        section.read("oom_score_adj", |text| text.parse::<i64>().map_err(|error| error.to_string()))
    {
        runtime.oom_score_adj = u64::try_from(adjust).unwrap_or_default();
        if adjust < 0 {
            let text = "a negative value is not allowed; write 0 to 1000, or reserve memory for the service";
            notes.problem(&section.at("oom_score_adj"), text);
        }
    }
    runtime.tty = section.flag("tty").unwrap_or_default();
    runtime.stdin = section.flag("stdin_open").unwrap_or_default();
    if let Some(mut logging) = section.section("logging") {
        let name = logging.text("driver").unwrap_or_else(|| "json-file".into());
        let options: BTreeMap<String, String> = logging.labels("options").into_iter().collect();
        logging.finish();
        let is_default = name == "json-file" && options.is_empty();
        runtime.log_driver = (!is_default).then_some(LogDriver { name, options });
    }
}

fn security(section: &mut Section<'_>, spec: &mut ServiceSpec) {
    let notes = section.notes;
    let security = &mut spec.template.container.security;
    security.privileged = section.flag("privileged").unwrap_or_default();
    security.cap_add = section.texts("cap_add").iter().map(|name| capability_name(name)).collect();
    security.cap_drop = section.texts("cap_drop").iter().map(|name| capability_name(name)).collect();
    for (key, field) in [("pid", &mut security.pid_host), ("ipc", &mut security.ipc_host)] {
        *field = match section.text(key).as_deref() {
            Some("host") => true,
            None | Some("private" | "shareable" | "") => false,
            Some("none") if key == "ipc" => {
                let how = "as private: it shares nothing with others, but has a /dev/shm of its own";
                notes.remark(&section.at(key), Verdict::Mapped(how.into()));
                false
            }
            Some(other) => {
                notes.problem(
                    &section.at(key),
                    format!("\"{other}\" is another container's; write host, or leave it out"),
                );
                false
            }
        };
    }
    let path = section.at("devices");
    for entry in section.list("devices") {
        let device: Result<Device, String> = match scalar(&entry) {
            Some(id) if spec_flags::security::is_kind(&id) && id.contains('=') => {
                device::by_cdi(&[id], &path, notes, &mut spec.template.container.counted);
                continue;
            }
            Some(text) => spec_flags::security::device(&text),
            None => {
                let mut entry = Section::new(&path, entry, notes);
                let [host, container, permissions] =
                    ["source", "target", "permissions"].map(|key| entry.text(key).unwrap_or_default());
                entry.finish();
                Ok(Device { host, container, permissions })
            }
        };
        security.devices.extend(notes.check(&path, device));
    }
    let path = section.at("security_opt");
    for text in section.texts("security_opt") {
        // Without it a container is only confined more; other labels may be what confines it.
        if ["label:disable", "label=disable"].contains(&&*text) {
            let instead = "SELinux labels are the engine's; label what it mounts on the nodes (chcon)";
            notes.remark(&path, Verdict::Ignored(instead.to_owned()));
            continue;
        }
        notes.check(&path, spec_flags::security::option(security, &text));
    }
}

fn mounts(section: &mut Section<'_>, spec: &mut ServiceSpec, known: &Known) {
    let entries = section.list("volumes").into_iter().enumerate();
    let container = &mut spec.template.container;
    for (position, entry) in entries {
        let Some((mount, may_create)) = volume::entry(entry, section, position, known) else { continue };
        let path = format!("{}[{position}]", section.at("volumes"));
        spec.new_directories.extend(volume::new_directory(&mount, may_create, &path, section.notes).cloned());
        container.mounts.push(mount);
    }
    let path = section.at("tmpfs");
    for text in section.texts("tmpfs") {
        container.mounts.extend(section.notes.check(&path, value::tmpfs(&text)));
    }
    if section.flag("use_api_socket").unwrap_or_default() {
        let target = MountSource::DOCKER_SOCKET.to_owned();
        let source = volume::bind(target.clone(), &section.at("use_api_socket"), section);
        container.mounts.push(Mount::new(source, target));
    }
}

/// What has to be there first. `links` are that too, and other names.
fn needs(section: &mut Section<'_>, spec: &mut ServiceSpec, known: &Known, said: &mut Said) {
    let notes = section.notes;
    let mut wanted: Vec<String> = Vec::new();
    match section.take("depends_on") {
        None => {}
        Some(Value::Object(all)) => {
            for (name, settings) in all {
                let path = format!("{}.{name}", section.at("depends_on"));
                let mut settings = Section::new(&path, settings, notes);
                let conditions = ["service_started", "service_healthy", "service_completed_successfully"];
                settings.choice("condition", &conditions.map(|word| (word, word)));
                if settings.flag("restart") == Some(true) && known.services.contains(&name) {
                    spec.restart_with.push(known.scoped(&name));
                }
                settings.ignore(keys::IGNORED_DEPENDENCY);
                settings.finish();
                wanted.push(name);
            }
        }
        Some(Value::Array(names)) => wanted.extend(section.all_texts("depends_on", &names)),
        Some(_) => notes.problem(&section.at("depends_on"), "a list or a mapping is expected here"),
    }
    for link in section.texts("links") {
        let (name, alias) = link.split_once(':').unwrap_or((&link, &link));
        wanted.push(name.to_owned());
        if alias != name {
            said.links.push([spec.name.clone(), known.scoped(name), alias.to_owned()]);
        }
    }
    for name in wanted {
        if !known.services.contains(&name) {
            // One that a profile left out is not there to be waited for.
            if !known.left_out.contains(&name) {
                notes.problem(&section.at("depends_on"), format!("there is no service {name}"));
            }
            continue;
        }
        let in_cluster = known.scoped(&name);
        if !spec.needs.contains(&in_cluster) {
            spec.needs.push(in_cluster);
        }
    }
}
