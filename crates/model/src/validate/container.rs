//! A container's declaration.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    item::{files, files_bytes},
    probe::{diagnosis, probes, probes_bytes},
    resources::{counted, log, log_files, resources, ulimits},
    runtime::{remote_volume, runtime},
    security::{security, security_bytes},
    service::{at_most, labels_bytes},
    signer::identity,
};
use crate::{
    access::hidden::HIDDEN,
    audit::MAX_TEXT,
    exec::{Exec, MAX_UPLOAD, Program, Upload, Work},
    problems::{Problems, labels},
    service::{
        container::{ContainerSpec, Healthcheck, Mount, MountSource, PortSpec, PullPolicy, Tmpfs},
        hook::LifecycleHook,
    },
    signature::{
        ImageSignature, MAX_CERTIFICATE, MAX_ENCODED, MAX_ENTRY, MAX_PAYLOAD, MAX_SIGNATURES,
        MAX_SIGNED_BYTES,
    },
    text,
    volume::{DataTask, LATEST, MAX_HOOK},
};

/// Environment variables, and bytes of one value: the kernel's own bound for one string is 128 KiB.
const MAX_ENV: usize = 1_000;
const MAX_ENV_VALUE: usize = 32 << 10;
/// Bytes of a command that somebody runs, with its variables: it goes by the agent's session, beside heartbeats.
const MAX_EXEC: usize = 64 << 10;
/// Words of a command.
const MAX_WORDS: usize = 256;
const MAX_MOUNTS: usize = 64;
const MAX_LIFECYCLE_HOOKS: usize = 16;
const MAX_PORTS: usize = 128;
/// Ports on the task's node. The engine starts a process for each, and all are part of every assignment.
const MAX_HOST_PORTS: usize = 1_024;
/// What one of them takes in an assignment.
const HOST_PORT_BYTES: usize = 48;
/// Networks of one container: an interface each.
const MAX_NETWORKS: usize = 16;
/// A host name inside a container: the kernel's bound is 64.
const MAX_HOSTNAME: usize = 63;
/// Agents renew leases every second, and a change of leaders takes some.
const LEAST_LEASE: Duration = Duration::from_secs(10);
/// Beyond the stop grace period, which a container has before its lease ends.
const LEASE_SPARE: Duration = Duration::from_secs(5);
/// The kill path is a normal path: nobody waits longer for a stop.
const MAX_GRACE: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);
const MAX_RETRIES: u32 = 1_000;

pub(super) fn container(problems: &mut Problems, path: &str, spec: &ContainerSpec, service: &str) {
    let at = |field: &str| format!("{path}.{field}");
    problems.judge(at("image"), text::image(&spec.image));
    let local = spec.image.starts_with("sha256:");
    problems.ensure(!(local && spec.pull == PullPolicy::Always), at("pull"), || {
        "an image id cannot be pulled; write pull: missing or never, or name the image".into()
    });
    words(problems, &at("command"), &spec.command);
    words(problems, &at("args"), &spec.args);
    env(problems, &at("env"), &spec.env);
    labels(problems, &at("labels"), &spec.labels);
    for key in spec.labels.keys().filter(|key| key.starts_with("orch.")) {
        problems.add(at("labels"), format!("{}: labels that begin with orch. are ours", text::quote(key)));
    }
    if let Some(user) = &spec.user {
        problems.judge(at("user"), text::user(user));
    }
    if let Some(workdir) = &spec.workdir {
        problems.judge(at("workdir"), text::absolute_path(workdir));
    }
    if let Some(name) = &spec.hostname {
        problems.judge(at("hostname"), hostname(name, service));
    }
    mounts(problems, &at("mounts"), &spec.mounts);
    lifecycle_hooks(problems, &at("post_start"), &spec.post_start);
    lifecycle_hooks(problems, &at("pre_stop"), &spec.pre_stop);
    ports(problems, &at("ports"), &spec.ports);
    resources(problems, &at("resources"), &spec.resources);
    counted(problems, &at("counted"), &spec.counted);
    if let Some(check) = &spec.healthcheck {
        healthcheck(problems, &at("healthcheck"), check);
    }
    probes(problems, &at("probes"), &spec.probes);
    for (name, program) in [("on_standby", &spec.on_standby), ("on_resume", &spec.on_resume)] {
        if let Some(program) = program {
            diagnosis(problems, &at(name), program);
        }
    }
    if let Some(signal) = &spec.stop_signal {
        problems.judge(at("stop_signal"), text::signal(signal));
    }
    at_most(
        problems,
        path,
        &[("stop_grace", spec.stop_grace(), MAX_GRACE), ("drain", spec.drain(), MAX_GRACE)],
    );
    if let Some(lease) = spec.lease {
        let least = LEAST_LEASE.max(spec.stop_grace().saturating_add(LEASE_SPARE));
        problems.ensure((least..=MAX_GRACE).contains(&lease), at("lease"), || {
            format!(
                "between {} s, which is the stop grace period and time to renew it, and {} s",
                least.as_secs_f32(),
                MAX_GRACE.as_secs()
            )
        });
    }
    networks(problems, &at("networks"), &spec.networks);
    ulimits(problems, &at("ulimits"), &spec.ulimits);
    log(problems, &at("log"), &spec.log);
    log_files(problems, &at("log_files"), &spec.log_files);
    runtime(problems, &at("runtime"), &spec.runtime);
    security(problems, &at("security"), spec);
    files(problems, path, spec);
    signatures(problems, &at("signatures"), &spec.signatures);
}

/// What somebody does in a container.
pub(super) fn exec_work(problems: &mut Problems, exec: &Exec) {
    match &exec.work {
        Work::Run(program) => self::program(problems, program),
        Work::Read { path } | Work::ReadPrevious { path } | Work::Write { path } => {
            problems.judge("path", text::absolute_path(path))
        }
        Work::Forward { ports } => {
            let right = (1..=MAX_PORTS).contains(&ports.len()) && !ports.contains(&0);
            problems.ensure(right, "ports", || format!("name 1 to {MAX_PORTS} ports"));
        }
        Work::Load(Upload { digest, size }) => {
            let is_digest = digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
            problems.ensure(is_digest, "digest", || "write the archive's SHA-256, 64 hex digits".into());
            problems.ensure((1..=MAX_UPLOAD).contains(size), "size", || {
                format!("an archive has 1 to {MAX_UPLOAD} bytes")
            });
        }
        Work::Data(work) => {
            problems.ensure(!work.task.is_for_managers(), "task", || "only managers ask for this".into());
            if let Some(hook) = work.hook.as_ref().filter(|hook| !hook.is_empty()) {
                problems.script("hook", hook, MAX_HOOK);
            }
            if let Some(node) = &work.node {
                problems.line("node", node, MAX_TEXT);
            }
            if let DataTask::Create(options) = &work.task {
                options.check(problems);
            }
            if let DataTask::Restore { snapshot, .. } = &work.task {
                let right = snapshot == LATEST
                    || (4..=64).contains(&snapshot.len())
                        && snapshot.bytes().all(|byte| byte.is_ascii_hexdigit());
                problems.ensure(right, "snapshot", || {
                    format!("write {LATEST}, or an id of orchctl volume snapshots NAME")
                });
            }
        }
    }
    if let Some(reason) = &exec.despite_freeze {
        problems.line("despite_freeze", reason, MAX_TEXT);
    }
}

fn program(problems: &mut Problems, program: &Program) {
    let names_program = program.command.first().is_some_and(|word| !word.is_empty());
    problems.ensure(names_program, "command", || "it names no program".into());
    words(problems, "command", &program.command);
    env(problems, "env", &program.env);
    let pairs = program.env.iter().flat_map(|(key, value)| [key, value]);
    let bytes: usize = program.command.iter().chain(pairs).map(String::len).sum();
    problems.ensure(bytes <= MAX_EXEC, "command", || {
        format!(
            "with its variables it has {bytes} bytes; at most {MAX_EXEC} are possible: send more as its input"
        )
    });
    if let Some(user) = &program.user {
        problems.judge("user", text::user(user));
    }
    if let Some(workdir) = &program.workdir {
        problems.judge("workdir", text::absolute_path(workdir));
    }
}

fn signatures(problems: &mut Problems, path: &str, signatures: &[ImageSignature]) {
    problems.at_most(signatures.len(), MAX_SIGNATURES, path, "signatures");
    for (position, signature) in signatures.iter().enumerate() {
        let path = format!("{path}[{position}]");
        let small = signature.payload.len() <= MAX_PAYLOAD && signature.signature.len() <= MAX_ENCODED;
        problems.ensure(small, &path, || {
            format!("a payload has at most {MAX_PAYLOAD} bytes, and its signature {MAX_ENCODED}")
        });
        let Some(certified) = &signature.certified else { continue };
        let small = certified.certificate.len() <= MAX_CERTIFICATE && certified.entry.len() <= MAX_ENTRY;
        problems.ensure(small, format!("{path}.certified"), || {
            format!("a certificate has at most {MAX_CERTIFICATE} bytes, and the log's entry {MAX_ENTRY}")
        });
        identity(problems, &format!("{path}.certified.by"), &certified.by);
    }
    let bytes = signatures.iter().map(ImageSignature::bytes).sum::<usize>();
    problems.ensure(bytes <= MAX_SIGNED_BYTES, path, || {
        format!("signatures have {bytes} bytes; at most {MAX_SIGNED_BYTES} are allowed")
    });
}

pub(super) fn words(problems: &mut Problems, path: &str, words: &[String]) {
    problems.at_most(words.len(), MAX_WORDS, path, "words");
    problems.ensure(words.iter().all(|word| !word.contains('\0')), path, || {
        "a word may not contain a zero byte".into()
    });
    problems.ensure(words != [HIDDEN], path, || {
        format!(
            "{HIDDEN} marks an incomplete view of another team's service; ask that team for the declaration"
        )
    });
    let is_command = path.ends_with(".command");
    problems.ensure(!is_command || words.first().is_none_or(|word| !word.is_empty()), path, || {
        "the first word names the program; leave the list out for the image's own".into()
    });
}

fn env(problems: &mut Problems, path: &str, env: &BTreeMap<String, String>) {
    problems.at_most(env.len(), MAX_ENV, path, "variables");
    for (name, value) in env {
        problems.judge(path, text::env_name(name));
        let path = format!("{path}.{name}");
        problems.ensure(value.len() <= MAX_ENV_VALUE && !value.contains('\0'), &path, || {
            format!("a value has at most {MAX_ENV_VALUE} bytes and no zero byte; mount a file for more")
        });
        problems.ensure(value != HIDDEN, &path, || {
            format!(
                "{HIDDEN} stands for a value that you may not see; write the value, or leave the variable out"
            )
        });
        // Braces that do not look like ours belong to the program.
        let ours = |template: &&str| {
            ["{{.Service.", "{{.Task.", "{{.Node."].iter().any(|prefix| template.starts_with(prefix))
        };
        if let Some(template) = text::unknown_template(value).filter(ours) {
            problems.add(&path, unknown(template));
        }
    }
}

fn hostname(name: &str, service: &str) -> Result<(), String> {
    if let Some(template) = text::unknown_template(name) {
        return Err(unknown(template));
    }
    let task_name = format!("{service}.10000.0000000000000");
    let longest = ["10000", "0000000000000", "host", "0000000000000", &task_name];
    let values = std::iter::once(service).chain(longest);
    let filled = text::TEMPLATES
        .iter()
        .zip(values)
        .fold(name.to_owned(), |name, (template, value)| name.replace(template, value));
    // Containers have names with `_`, as their services do.
    text::host_name(&filled.replace('_', "-"))?;
    let length = filled.len();
    (length <= MAX_HOSTNAME)
        .then_some(())
        .ok_or_else(|| format!("{length} bytes when filled in; a host name has at most {MAX_HOSTNAME}"))
}

fn unknown(template: &str) -> String {
    format!("{} is not filled in; known are {}", text::quote(template), text::TEMPLATES.join(" "))
}

fn mounts(problems: &mut Problems, path: &str, mounts: &[Mount]) {
    problems.at_most(mounts.len(), MAX_MOUNTS, path, "mounts");
    let mut targets = BTreeSet::new();
    for (position, mount) in mounts.iter().enumerate() {
        let path = format!("{path}[{position}]");
        let target = text::normal_path(&mount.target);
        problems.judge(format!("{path}.target"), text::absolute_path(&mount.target));
        problems.ensure(target != "/", format!("{path}.target"), || {
            "nothing can be mounted over the root; mount on a directory in it".into()
        });
        match &mount.source {
            MountSource::Bind(source) => {
                problems.judge(format!("{path}.source"), text::absolute_path(source))
            }
            MountSource::Volume(name) => problems.judge(format!("{path}.source"), text::volume_name(name)),
            MountSource::Remote { .. } => remote_volume(problems, &format!("{path}.source"), &mount.source),
            MountSource::Tmpfs(Tmpfs { mode, .. }) => {
                problems.ensure(*mode <= 0o7777, format!("{path}.source.mode"), || {
                    format!("{mode:o} is no mode; write an octal number such as 1777")
                });
            }
            MountSource::Anonymous | MountSource::DockerApi => {}
        }
        if !mount.subpath.is_empty() {
            let is_volume = matches!(mount.source, MountSource::Volume(_) | MountSource::Remote { .. });
            problems
                .ensure(is_volume, format!("{path}.subpath"), || "only a named volume has a subpath".into());
            let is_inside = !mount.subpath.starts_with('/')
                && mount.subpath.split('/').all(|part| part != "..")
                && !mount.subpath.contains('\0');
            problems.ensure(is_inside, format!("{path}.subpath"), || {
                format!(
                    "{} is no path inside the volume; write it without a leading / and without ..",
                    text::quote(&mount.subpath)
                )
            });
        }
        let is_bind = matches!(mount.source, MountSource::Bind(_));
        problems.ensure(is_bind || mount.propagation.is_private(), format!("{path}.propagation"), || {
            "only a bind mount has a propagation".into()
        });
        problems.ensure(targets.insert(target), format!("{path}.target"), || {
            format!("{} is mounted on twice", text::quote(&mount.target))
        });
    }
}

/// The hooks of one stage.
fn lifecycle_hooks(problems: &mut Problems, path: &str, hooks: &[LifecycleHook]) {
    problems.at_most(hooks.len(), MAX_LIFECYCLE_HOOKS, path, "hooks");
    for (position, hook) in hooks.iter().enumerate() {
        let at = |field: &str| format!("{path}[{position}].{field}");
        problems.ensure(!hook.command.is_empty(), at("command"), || "the hook has no command".into());
        words(problems, &at("command"), &hook.command);
        env(problems, &at("env"), &hook.env);
        if let Some(user) = &hook.user {
            problems.judge(at("user"), text::user(user));
        }
        if let Some(workdir) = &hook.workdir {
            problems.judge(at("workdir"), text::absolute_path(workdir));
        }
    }
}

fn ports(problems: &mut Problems, path: &str, ports: &[PortSpec]) {
    problems.at_most(ports.len(), MAX_HOST_PORTS, path, "ports");
    let (mut published, mut chosen) = (BTreeMap::<_, Vec<usize>>::new(), BTreeSet::new());
    for (position, port) in ports.iter().enumerate() {
        let path = format!("{path}[{position}]");
        problems.ensure(port.target != 0, format!("{path}.target"), || "0; write 1 to 65535".into());
        if port.published == 0 {
            problems.ensure(chosen.insert((port.target, port.protocol, port.address)), &path, || {
                format!("port {} is listed twice", port.target)
            });
            continue;
        }
        let earlier = published.entry(port.binding()).or_default();
        let overlaps = |other: &&usize| ports[**other].address.zip(port.address).is_none_or(|(a, b)| a == b);
        if let Some(first) = earlier.iter().find(overlaps) {
            problems.add(
                format!("{path}.published"),
                format!("host port {} is published by ports[{first}] already; each once", port.published),
            );
        }
        earlier.push(position);
    }
}

fn networks(problems: &mut Problems, path: &str, networks: &[String]) {
    problems.at_most(networks.len(), MAX_NETWORKS, path, "networks");
    let mut seen = BTreeSet::new();
    for (position, name) in networks.iter().enumerate() {
        let path = format!("{path}[{position}]");
        problems.judge(&path, text::object_name(name));
        problems.ensure(seen.insert(name), &path, || format!("{} is listed twice", text::quote(name)));
    }
}

fn healthcheck(problems: &mut Problems, path: &str, check: &Healthcheck) {
    let words: Vec<&str> = check.test.iter().map(String::as_str).collect();
    let right = match words[..] {
        [] | ["NONE"] => true,
        ["CMD", program, ..] => !program.is_empty(),
        ["CMD-SHELL", line] => !line.trim().is_empty(),
        _ => false,
    };
    problems.ensure(right, format!("{path}.test"), || {
        r#"write ["CMD", PROGRAM, ARGUMENT…], ["CMD-SHELL", LINE], or ["NONE"] to turn the image's check off"#.into()
    });
    problems.ensure(words.iter().all(|word| !word.contains('\0')), format!("{path}.test"), || {
        "a word may not contain a zero byte".into()
    });
    problems.at_most(words.len(), MAX_WORDS, format!("{path}.test"), "words");
    let spans = [
        ("interval", check.interval, DAY),
        ("timeout", check.timeout, DAY),
        ("start_period", check.start_period, DAY),
        ("start_interval", check.start_interval, DAY),
    ];
    at_most(problems, path, &spans);
    for (name, span, _) in spans {
        problems.ensure(span.is_zero() || span >= Duration::from_millis(1), format!("{path}.{name}"), || {
            format!("{span:?}; the engine knows nothing below 1 ms")
        });
    }
    problems.ensure(check.retries <= MAX_RETRIES, format!("{path}.retries"), || {
        format!("{}; write at most {MAX_RETRIES}", check.retries)
    });
}

/// Bytes of all texts.
pub(super) fn container_bytes(spec: &ContainerSpec) -> usize {
    let list = |words: &[String]| words.iter().map(String::len).sum::<usize>();
    let option = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let mounts = spec.mounts.iter().map(|mount| {
        let source = match &mount.source {
            MountSource::Bind(text) | MountSource::Volume(text) => text.len(),
            MountSource::Remote { name, driver, options } => {
                name.len() + driver.len() + labels_bytes(options)
            }
            MountSource::Anonymous | MountSource::Tmpfs(_) | MountSource::DockerApi => 0,
        };
        source + mount.target.len() + mount.subpath.len()
    });
    spec.image.len()
        + list(&spec.command)
        + list(&spec.args)
        + labels_bytes(&spec.env)
        + labels_bytes(&spec.labels)
        + [&spec.user, &spec.workdir, &spec.hostname, &spec.stop_signal]
            .into_iter()
            .map(option)
            .sum::<usize>()
        + mounts.sum::<usize>()
        + list(&spec.networks)
        + spec.ports.len() * HOST_PORT_BYTES
        + spec.counted.keys().map(String::len).sum::<usize>()
        + spec.healthcheck.as_ref().map_or(0, |check| list(&check.test))
        + probes_bytes(&spec.probes)
        + spec
            .lifecycle_hooks()
            .map(|hook| list(&hook.command) + labels_bytes(&hook.env) + option(&hook.workdir))
            .sum::<usize>()
        + spec.runtime.bytes()
        + security_bytes(&spec.security)
        + files_bytes(spec)
}
