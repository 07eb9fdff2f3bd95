//! What is allowed and will hurt one night. A warning names the night.

use crate::{
    problems::{Problem, Problems},
    service::{
        ServiceSpec, UpdateOrder,
        container::{ContainerSpec, MountSource, Tmpfs},
    },
    text::{TEMPLATES, quote, split_tag},
};

/// Warnings about a valid declaration.
pub fn lint_service(spec: &ServiceSpec) -> Vec<Problem> {
    let mut problems = Problems::default();
    let container = &spec.template.container;
    image(&mut problems, &container.image);
    if spec.job.is_none() {
        health(&mut problems, container);
    }
    java(&mut problems, container);
    stops(&mut problems, container);
    templates(&mut problems, container);
    tmpfs_modes(&mut problems, container);
    let order = spec.order();
    if spec.update.order == UpdateOrder::StartFirst && !order.start_first {
        problems.add("update.order", format!("the old replica is stopped first all the same: {}", order.why));
    } else if spec.update.order == UpdateOrder::StartFirst {
        for (position, port) in container.ports.iter().enumerate().filter(|(_, port)| port.published != 0) {
            let message = format!(
                "host port {} is held by the old replica while the new one starts: start-first needs another node for \
                 every replica that it replaces",
                port.published
            );
            problems.add(format!("template.container.ports[{position}].published"), message);
        }
    }
    for (position, port) in spec.ports.iter().enumerate() {
        if port.http.as_ref().is_some_and(|http| http.path.contains('*')) {
            let message = "a * stands for itself here; a path such as /api has all that is below it";
            problems.add(format!("ports[{position}].http.path"), message);
        }
    }
    problems.0
}

/// A declaration has the mode as a plain number, and people write 1777.
fn tmpfs_modes(problems: &mut Problems, container: &ContainerSpec) {
    for (position, mount) in container.mounts.iter().enumerate() {
        let MountSource::Tmpfs(Tmpfs { mode, .. }) = mount.source else { continue };
        let is_odd = mode > 0o777 && mode & 0o700 != 0o700;
        if let Some(meant) = u32::from_str_radix(&mode.to_string(), 8).ok().filter(|_| is_odd) {
            problems.add(
                format!("template.container.mounts[{position}].source.mode"),
                format!("{mode} is read as a decimal number, which is mode {mode:o}; for mode {mode} write {meant}"),
            );
        }
    }
}

/// What is still under way when the drain is over has the grace and no more.
fn stops(problems: &mut Problems, container: &ContainerSpec) {
    let (grace, drain) = (container.stop_grace(), container.drain());
    if grace < drain {
        problems.add(
            "template.container.stop_grace",
            format!("{grace:?} is shorter than the drain of {drain:?}: a request that outlasts the drain is cut sooner than it waited"),
        );
    }
}

/// Agents fill in known templates with spaces too. Unknown ones with spaces are not refused: 0.2
/// took them, their services have to get releases, and they may be the program's own.
fn templates(problems: &mut Problems, container: &ContainerSpec) {
    let is_unknown = |inner: &&str| {
        [".Service.", ".Task.", ".Node."].iter().any(|prefix| inner.starts_with(prefix))
            && !TEMPLATES.iter().any(|known| known.trim_matches(['{', '}']) == *inner)
    };
    for (name, value) in &container.env {
        let mut braced = value.split("{{").skip(1).filter_map(|rest| Some(rest.split_once("}}")?.0.trim()));
        if let Some(inner) = braced.find(is_unknown) {
            let message = format!(
                "{} is not filled in, and reaches the program with its braces; known are {}",
                quote(inner),
                TEMPLATES.join(" ")
            );
            problems.add(format!("template.container.env.{name}"), message);
        }
    }
}

fn image(problems: &mut Problems, image: &str) {
    if image.contains("sha256:") {
        return;
    }
    let says = match split_tag(image).1 {
        None => "no tag means latest, which",
        Some("latest") => "latest",
        Some(_) => return,
    };
    let message = format!(
        "{}: {says} is another build at every update, and nobody can tell which; name a version",
        quote(image)
    );
    problems.add("template.container.image", message);
}

fn health(problems: &mut Problems, container: &ContainerSpec) {
    let path = "template.container.healthcheck";
    let starts_slowly = container.healthcheck.as_ref().is_some_and(|check| !check.start_period.is_zero());
    if starts_slowly && container.probes.liveness.is_some() && container.probes.startup.is_none() {
        problems.add(
            "template.container.probes.liveness",
            "it is asked during the health check's start period too, and ends a slow start; add a start-up probe",
        );
    }
    if container.probes.readiness.is_some() || container.probes.liveness.is_some() {
        return;
    }
    match &container.healthcheck {
        None => problems.add(
            path,
            "none: unless the image has one, a process that hangs counts as healthy, and so does a bad update",
        ),
        Some(check) if check.test.first().is_some_and(|word| word == "NONE") => {
            problems.add(path, "turned off: a process that hangs counts as healthy, and so does a bad update");
        }
        Some(_) => {}
    }
}

/// The heap against the limit, and what happens when it is full: the two usual ends of a Java server.
fn java(problems: &mut Problems, container: &ContainerSpec) {
    let limit = container.resources.memory_limit;
    let mut heap = false;
    for (path, word) in words(container) {
        let share = word.strip_prefix("-XX:MaxRAMPercentage=").and_then(|it| it.parse::<f64>().ok());
        if limit != 0 && share.is_some_and(|percent| percent > 80.0) {
            problems.add(
                path.clone(),
                "-XX:MaxRAMPercentage gives the heap nearly all of the memory limit: the kernel kills it before Java \
                 collects; leave a quarter of the limit to the rest of the process",
            );
        }
        let size = word.strip_prefix("-Xmx").or_else(|| word.strip_prefix("-XX:MaxHeapSize="));
        let Some(size) = size.and_then(java_size) else { continue };
        heap = true;
        if limit != 0 && size >= limit {
            let message = format!(
                "-Xmx allows a heap of {size} bytes but the memory limit is {limit}: the kernel kills it before Java \
                 collects; leave a quarter of the limit to the rest of the process"
            );
            problems.add(path, message);
        } else if limit != 0 && limit < size.saturating_mul(2) {
            let message = format!(
                "-Xmx allows a heap of {size} bytes and the memory limit is {limit}: an application server needs about twice its heap in all"
            );
            problems.add(path, message);
        }
    }
    let ends = |word: &str| matches!(word, "-XX:+ExitOnOutOfMemoryError" | "-XX:+CrashOnOutOfMemoryError");
    if heap && !words(container).any(|(_, word)| ends(word)) {
        problems.add(
            "template.container",
            "-Xmx without -XX:+ExitOnOutOfMemoryError: with a full heap Java lives on and answers nothing",
        );
    }
}

/// Every word that may reach a Java command line, with its place.
fn words(container: &ContainerSpec) -> impl Iterator<Item = (String, &str)> {
    let lists = [("command", &container.command), ("args", &container.args)];
    let listed = lists.into_iter().flat_map(|(name, list)| {
        list.iter()
            .enumerate()
            .map(move |(position, text)| (format!("template.container.{name}[{position}]"), text))
    });
    let env = container.env.iter().map(|(name, value)| (format!("template.container.env.{name}"), value));
    listed.chain(env).flat_map(|(path, text)| {
        let words = text.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
        words.map(move |word| (path.clone(), word))
    })
}

/// `512m`, `2G`, `1073741824`.
fn java_size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match &*text[digits.len()..].to_ascii_lowercase() {
        "" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        "t" => 40,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}
