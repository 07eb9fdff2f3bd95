//! Limits, reservations, counted resources, ulimits, logs.

use std::collections::BTreeSet;

use crate::{
    node::counted::{Counts, GPU, is_device},
    problems::Problems,
    service::container::{LogPolicy, Resources, Ulimit, log_name},
    text,
    text::{object_name, quote},
};

/// The engine's own least memory limit.
const MIN_MEMORY: u64 = 6 << 20;
/// The engine's own least share of a core, in thousandths.
const MIN_CPU_MILLIS: u64 = 10;
/// Beyond any machine: such a number is a wrong unit.
const MAX_CPU_MILLIS: u64 = 4_096_000;
const MAX_MEMORY: u64 = 64 << 40;
/// Logs of one container: one file of at least so much, all together at most so much.
const MIN_LOG_SIZE: u64 = 64 << 10;
const MAX_LOGS: u64 = 16 << 30;
const MAX_LOG_FILES: u32 = 100;
/// Files of one container whose lines are kept; each is looked at every second.
const MAX_LOG_FILES_READ: usize = 8;
/// Bytes of such a file's name, which becomes part of others on the node.
const MAX_LOG_NAME: usize = 64;
/// Names of counted resources and kinds of devices, of one container or one node.
const MAX_COUNTED: usize = 32;
/// Of one of them.
const MAX_COUNT: u32 = 1_000_000;
/// What the kernel knows.
const ULIMITS: [&str; 15] = [
    "core",
    "cpu",
    "data",
    "fsize",
    "locks",
    "memlock",
    "msgqueue",
    "nice",
    "nofile",
    "nproc",
    "rss",
    "rtprio",
    "rttime",
    "sigpending",
    "stack",
];

pub(super) fn resources(problems: &mut Problems, path: &str, resources: &Resources) {
    let Resources { cpu_limit_millis, memory_limit, cpu_reserve_millis, memory_reserve, pids_limit: _ } =
        *resources;
    let memory = |bytes: u64| bytes == 0 || (MIN_MEMORY..=MAX_MEMORY).contains(&bytes);
    problems.ensure(memory(memory_limit), format!("{path}.memory_limit"), || {
        format!("{memory_limit} bytes; write 6 MiB to 64 TiB, or 0 for no limit")
    });
    problems.ensure(memory_reserve <= MAX_MEMORY, format!("{path}.memory_reserve"), || {
        format!("{memory_reserve} bytes are more than any node has; write at most 64 TiB")
    });
    problems.ensure(
        cpu_limit_millis == 0 || (MIN_CPU_MILLIS..=MAX_CPU_MILLIS).contains(&cpu_limit_millis),
        format!("{path}.cpu_limit_millis"),
        || format!("{cpu_limit_millis}; write {MIN_CPU_MILLIS} to {MAX_CPU_MILLIS} thousandths of a core, or 0 for no limit"),
    );
    problems.ensure(cpu_reserve_millis <= MAX_CPU_MILLIS, format!("{path}.cpu_reserve_millis"), || {
        format!("{cpu_reserve_millis} thousandths of a core are more than any node has")
    });
    let pairs = [("memory", memory_reserve, memory_limit), ("cpu", cpu_reserve_millis, cpu_limit_millis)];
    for (what, reserve, limit) in pairs {
        problems.ensure(limit == 0 || reserve <= limit, format!("{path}.{what}_reserve"), || {
            format!("{reserve} is reserved but {limit} is the limit; reserve at most the limit")
        });
    }
}

/// What a container asks for of its node's devices and resources.
pub(super) fn counted(problems: &mut Problems, path: &str, counted: &Counts) {
    problems.at_most(counted.len(), MAX_COUNTED, path, "names");
    for (name, count) in counted {
        let path = format!("{path}.{name}");
        problems.judge(&path, counted_name(name));
        problems.ensure((1..=MAX_COUNT).contains(count), &path, || {
            format!("{count}; write 1 to {MAX_COUNT}, or leave it out for none")
        });
    }
}

/// What an admin counts on a node. `least`: 0 where that takes one away.
pub(super) fn node_resources(problems: &mut Problems, path: &str, resources: &Counts, least: u32) {
    problems.at_most(resources.len(), MAX_COUNTED, path, "names");
    for (name, count) in resources {
        let path = format!("{path}.{name}");
        if is_device(name) {
            let kind = if name == GPU { "GPUs" } else { "devices" };
            problems.add(
                &path,
                format!("{kind} are counted by the node's agent, from CDI specifications in /etc/cdi"),
            );
        } else {
            problems.judge(&path, object_name(name));
        }
        problems.ensure((least..=MAX_COUNT).contains(count), &path, || {
            format!("{count}; write {least} to {MAX_COUNT}")
        });
    }
}

/// `NAME`, or `VENDOR/CLASS` of a device.
pub(super) fn counted_name(name: &str) -> Result<(), String> {
    let (vendor, class) = name.split_once('/').unwrap_or((name, "class"));
    object_name(vendor).and_then(|()| object_name(class)).map_err(|_| {
        format!("{} is neither a resource such as licence nor a device such as nvidia.com/gpu", quote(name))
    })
}

pub(super) fn ulimits(problems: &mut Problems, path: &str, ulimits: &[Ulimit]) {
    let mut seen = BTreeSet::new();
    for (position, ulimit) in ulimits.iter().enumerate() {
        let path = format!("{path}[{position}]");
        let name = &*ulimit.name;
        problems.ensure(ULIMITS.contains(&name), &path, || {
            format!("{} is no ulimit; known are {}", quote(name), ULIMITS.join(", "))
        });
        problems.ensure(seen.insert(name), &path, || format!("{} occurs twice", quote(name)));
        let endless = |value: i64| if value == -1 { i64::MAX } else { value };
        problems.ensure(ulimit.soft >= -1 && ulimit.hard >= -1, &path, || {
            "write 0 or more, or -1 for no limit".into()
        });
        problems.ensure(endless(ulimit.soft) <= endless(ulimit.hard), &path, || {
            format!("the soft limit {} is above the hard limit {}", ulimit.soft, ulimit.hard)
        });
    }
}

/// Files are told apart by their names in what is found.
pub(super) fn log_files(problems: &mut Problems, path: &str, files: &[String]) {
    problems.ensure(files.len() <= MAX_LOG_FILES_READ, path, || {
        format!("{} files; at most {MAX_LOG_FILES_READ} are read", files.len())
    });
    let mut seen = BTreeSet::new();
    for (position, file) in files.iter().enumerate() {
        let path = format!("{path}[{position}]");
        problems.judge(&path, text::absolute_path(file));
        let name = log_name(file);
        let directory = file.rsplit_once('/').map_or("", |(directory, _)| directory);
        problems.ensure(!directory.contains('*'), &path, || {
            "a * stands for a part of the file's name, not of its directory".into()
        });
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        problems.ensure(
            (1..=MAX_LOG_NAME).contains(&name.len()) && name.bytes().all(is_plain),
            &path,
            || {
                format!(
                    "{} is no name of a file of letters, digits, '.', '_' and '-', at most {MAX_LOG_NAME}, with one * at most",
                    quote(file.rsplit('/').next().unwrap_or_default())
                )
            },
        );
        problems.ensure(seen.insert(name.clone()), &path, || {
            format!("{} occurs twice; lines are told apart by the file's name", quote(&name))
        });
    }
}

pub(super) fn log(problems: &mut Problems, path: &str, log: &LogPolicy) {
    problems.ensure(log.max_size >= MIN_LOG_SIZE, format!("{path}.max_size"), || {
        format!("{} bytes; a log file has at least {MIN_LOG_SIZE}", log.max_size)
    });
    problems.ensure((1..=MAX_LOG_FILES).contains(&log.max_files), format!("{path}.max_files"), || {
        format!("{}; write 1 to {MAX_LOG_FILES}", log.max_files)
    });
    problems.ensure(log.max_size.saturating_mul(log.max_files.into()) <= MAX_LOGS, path, || {
        format!("{} files of {} bytes; a container keeps at most 16 GiB of logs", log.max_files, log.max_size)
    });
}
