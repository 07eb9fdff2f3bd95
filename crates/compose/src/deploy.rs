//! How many replicas a service has, where they run and with what, and how they are restarted and
//! updated: `deploy`, and the keys beside the image that say the same.

use declaration::swarm::{self, Role};
use model::service::{
    FailureAction, Mode, RestartCondition, RestartPolicy, RollbackPolicy, ServiceSpec, Share, UpdateOrder,
    placement::Constraint,
};

use super::{
    device,
    section::{Section, Verdict, scalar},
};
use spec_flags::value;

pub(super) fn restart(section: &mut Section<'_>, restart: &mut RestartPolicy) {
    let Some(text) = section.text("restart").filter(|text| !text.is_empty()) else { return };
    let (name, count) = text.split_once(':').unwrap_or((&text, ""));
    restart.condition = match name {
        "no" | "false" => RestartCondition::None,
        "on-failure" => RestartCondition::OnFailure,
        "always" | "unless-stopped" => RestartCondition::Any,
        _ => {
            return section.notes.problem(&section.at("restart"), format!("\"{text}\" is no restart policy"));
        }
    };
    if !count.is_empty() {
        let read = count.parse::<u32>().map_err(|_| format!("\"{count}\" is no whole number"));
        // To Docker 0 is no limit.
        restart.max_attempts = section.notes.check(&section.at("restart"), read).filter(|count| *count > 0);
    }
}

/// What older files say of resources beside the image.
pub(super) fn resources(section: &mut Section<'_>, spec: &mut ServiceSpec) {
    if let Some(count) = section.count("scale") {
        spec.mode = Mode::Replicated(count);
    }
    let resources = &mut spec.template.container.resources;
    resources.memory_limit = section.bytes("mem_limit").unwrap_or_default();
    resources.memory_reserve = section.bytes("mem_reservation").unwrap_or_default();
    resources.cpu_limit_millis = section.read("cpus", value::cores).unwrap_or_default();
    resources.pids_limit = limit_of_pids(section, "pids_limit");
    device::devices(section, "gpus", &mut spec.template.container.counted);
}

/// A successor runs where its volume is, so with one replica on a node it cannot start first.
pub(super) fn order_for_volumes(section: &Section<'_>, spec: &mut ServiceSpec) {
    let has_volume = spec.template.container.volumes().next().is_some();
    if has_volume && spec.template.placement.max_per_node == 1 && spec.update.order == UpdateOrder::StartFirst
    {
        spec.update.order = UpdateOrder::StopFirst;
        let text = "stop-first: the new replica needs the node of its volume, which takes only one";
        section.notes.remark(&section.at("deploy.update_config.order"), Verdict::Mapped(text.to_owned()));
    }
}

/// Refuses keys beside the image that `deploy` contradicts, as Compose does.
pub(super) fn note_overruled(
    section: &Section<'_>,
    has_scale: bool,
    before: &ServiceSpec,
    after: &ServiceSpec,
) {
    let tries = before.template.restart.max_attempts;
    if tries.is_some() && tries != after.template.restart.max_attempts {
        let text = "restart_policy replaces its number, as with Compose; write max_attempts there";
        section.notes.remark(&section.at("restart"), Verdict::Mapped(text.to_owned()));
    }
    let (old, new) = (before.template.container.resources, after.template.container.resources);
    let differs = |old: u64, new: u64| old != 0 && old != new;
    for (key, is_replaced, by) in [
        ("scale", has_scale && before.mode != after.mode, "mode or replicas"),
        ("cpus", differs(old.cpu_limit_millis, new.cpu_limit_millis), "resources"),
        ("mem_limit", differs(old.memory_limit, new.memory_limit), "resources"),
        ("mem_reservation", differs(old.memory_reserve, new.memory_reserve), "resources"),
    ] {
        if is_replaced {
            section
                .notes
                .problem(&section.at(key), format!("conflicts with {by} in deploy; write one of them"));
        }
    }
}

fn limit_of_pids(section: &mut Section<'_>, key: &str) -> u32 {
    let limit =
        section.read(key, |text| text.parse::<i64>().map_err(|_| format!("\"{text}\" is no whole number")));
    limit.map_or(0, |limit| u32::try_from(limit).unwrap_or(swarm::UNLIMITED_PIDS))
}

pub(super) fn deploy(mut section: Section<'_>, spec: &mut ServiceSpec) {
    let mode = section.text("mode").unwrap_or_else(|| "replicated".into());
    let has_count = section.has("replicas");
    if let Some(count) = section.count("replicas") {
        spec.mode = Mode::Replicated(count);
    }
    match mode.as_str() {
        "replicated" => {}
        "global" => spec.mode = Mode::Global,
        "replicated-job" | "global-job" => {
            spec.job = Some(model::service::job::JobPolicy::default());
            spec.template.restart = swarm::restart_of_job(&spec.template.restart);
            if mode == "global-job" {
                spec.mode = Mode::Global;
            }
        }
        other => section.notes.problem(&section.at("mode"), format!("\"{other}\" is no mode")),
    }
    if has_count && spec.mode == Mode::Global {
        let text =
            "a global service has one replica on each node; remove replicas, or write mode: replicated";
        section.notes.problem(&section.at("replicas"), text);
    }
    spec.labels.extend(section.labels("labels"));
    if let Some(mut resources) = section.section("resources") {
        let own = &mut spec.template.container.resources;
        if let Some(mut limits) = resources.section("limits") {
            own.cpu_limit_millis = limits.read("cpus", value::cores).unwrap_or(own.cpu_limit_millis);
            own.memory_limit = limits.bytes("memory").unwrap_or(own.memory_limit);
            let pids = limit_of_pids(&mut limits, "pids");
            if pids.min(own.pids_limit) != 0 && pids != own.pids_limit {
                limits.notes.problem(&limits.at("pids"), "conflicts with pids_limit; write one of them");
            }
            own.pids_limit = own.pids_limit.max(pids);
            limits.finish();
        }
        if let Some(mut kept) = resources.section("reservations") {
            own.cpu_reserve_millis = kept.read("cpus", value::cores).unwrap_or_default();
            own.memory_reserve = kept.bytes("memory").unwrap_or(own.memory_reserve);
            let counted = &mut spec.template.container.counted;
            device::devices(&mut kept, "devices", counted);
            device::generic_resources(&mut kept, counted);
            kept.finish();
        }
        resources.finish();
    }
    if let Some(mut policy) = section.section("restart_policy") {
        let restart = &mut spec.template.restart;
        let words = [
            ("none", RestartCondition::None),
            ("on-failure", RestartCondition::OnFailure),
            ("any", RestartCondition::Any),
            // As `restart` has them, which Compose takes here too.
            ("no", RestartCondition::None),
            ("always", RestartCondition::Any),
            ("unless-stopped", RestartCondition::Any),
        ];
        // A job has no retries so far, and a number of attempts asks for some.
        let is_retried = spec.job.is_some() && policy.has("max_attempts");
        let default = if is_retried { RestartCondition::Any } else { restart.condition };
        restart.condition = policy.choice("condition", &words).unwrap_or(default);
        restart.delay = policy.duration("delay").unwrap_or(restart.delay);
        restart.max_delay = restart.max_delay.max(restart.delay);
        restart.max_attempts = policy.count("max_attempts").filter(|count| *count > 0);
        restart.window = policy.duration("window").unwrap_or_default();
        if spec.job.is_some() && restart.condition != RestartCondition::None {
            let RestartPolicy { condition, max_attempts, .. } = swarm::restart_of_job(restart);
            (restart.condition, restart.max_attempts) = (condition, max_attempts);
        }
        policy.finish();
    }
    if let Some(update) = section.section("update_config") {
        spec.update = policy(update, true).over(&spec.update);
    }
    if let Some(placement) = section.section("placement") {
        self::placement(placement, spec);
    }
    spec.update.rollback = section
        .section("rollback_config")
        .map(|section| policy(section, false))
        .filter(|it| *it != RollbackPolicy::default());
    if section.choice("endpoint_mode", &[("vip", false), ("dnsrr", true)]) == Some(true) {
        let why = "NAME is one address and tasks.NAME those of all replicas, always";
        section.notes.remark(&section.at("endpoint_mode"), Verdict::Ignored(why.to_owned()));
    }
    section.finish();
}

/// The keys that `update_config` and `rollback_config` share.
fn policy(mut section: Section<'_>, may_roll_back: bool) -> RollbackPolicy {
    let actions = [
        ("pause", FailureAction::Pause),
        ("continue", FailureAction::Continue),
        ("rollback", FailureAction::Rollback),
    ];
    let ratio = section.read("max_failure_ratio", |text| {
        let ratio = text.parse::<f64>().ok().filter(|ratio| (0.0..=1.0).contains(ratio));
        ratio.ok_or_else(|| format!("\"{text}\" is not between 0 and 1; 30% is 0.3"))
    });
    let policy = RollbackPolicy {
        parallelism: section.count("parallelism").map(swarm::parallelism),
        delay: section.duration("delay"),
        monitor: section.duration("monitor"),
        failure_action: section.choice("failure_action", &actions[..if may_roll_back { 3 } else { 2 }]),
        max_failures: ratio.map(|ratio| Share::Percent((ratio * 100.0).round() as u32)),
        order: section.choice(
            "order",
            &[("stop-first", UpdateOrder::StopFirst), ("start-first", UpdateOrder::StartFirst)],
        ),
    };
    section.finish();
    policy
}

fn placement(mut section: Section<'_>, spec: &mut ServiceSpec) {
    let placement = &mut spec.template.placement;
    let (path, notes) = (section.at("constraints"), section.notes);
    for text in section.texts("constraints") {
        let how = match swarm::role(&text) {
            Some(Role::Manager) => {
                placement.constraints.extend("node.class==server".parse::<Constraint>().ok());
                "a node of the data centre (node.class==server)"
            }
            Some(Role::Worker) => "managers run no services, so that it always holds",
            None => {
                let read = swarm::constraint(&text).map_err(|error| error.to_string());
                placement.constraints.extend(notes.check(&path, read));
                continue;
            }
        };
        notes.remark(&path, Verdict::Mapped(format!("{text}: {how}")));
    }
    let (path, notes) = (section.at("preferences"), section.notes);
    for preference in section.list("preferences") {
        let spread = preference
            .get("spread")
            .and_then(scalar)
            .ok_or_else(|| "write spread: node.labels.KEY".to_owned());
        let read = spread.and_then(|text| swarm::attribute(&text).map_err(|error| error.to_string()));
        placement.spread.extend(notes.check(&path, read));
    }
    placement.max_per_node = section.count("max_replicas_per_node").unwrap_or_default();
    section.finish();
}

/// Nodes of the kind that the image is for, such as `linux/arm64/v8`.
pub(super) fn platform(section: &mut Section<'_>, spec: &mut ServiceSpec) {
    let Some(mut platform) = section.text("platform").filter(|text| !text.is_empty()) else { return };
    // Docker takes an architecture alone too.
    if !platform.contains('/') && !["linux", "windows"].contains(&&*platform.to_ascii_lowercase()) {
        platform.insert_str(0, "linux/");
    }
    let constraints = &mut spec.template.placement.constraints;
    let before = constraints.len();
    for (part, attribute) in platform.split('/').zip(["os", "arch"]) {
        let constraint = Constraint::of_swarm(&format!("node.platform.{attribute}=={part}")).ok();
        // Engines have more names for the others than one.
        let is_sure = |one: &Constraint| attribute == "os" || ["x86_64", "aarch64"].contains(&&*one.value);
        constraints.extend(constraint.filter(is_sure));
    }
    let all: Vec<String> = constraints[before..].iter().map(ToString::to_string).collect();
    section
        .notes
        .remark(&section.at("platform"), Verdict::Mapped(format!("a node with {}", all.join(" and "))));
}
