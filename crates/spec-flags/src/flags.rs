//! The values that `create` and `update` take alike.

use std::time::Duration;

use declaration::{Problems, swarm};
use model::service::{
    Failover, FailoverTo, Mode, RestartPolicy, RollbackPolicy, ServiceSpec, UpdatePolicy,
    container::{ContainerSpec, Healthcheck},
    hook::{Hook, LifecycleHook},
    probe::Probes,
};

use super::runtime;
use crate::{
    Source,
    args::{FailoverArg, HookFlags, SpecFlags},
    value,
};

/// Writes what the flags say into a declaration; what they do not say stays.
pub fn apply(flags: &SpecFlags, spec: &mut ServiceSpec, problems: &mut Problems, source: &dyn Source) {
    match (flags.replicas, &mut spec.mode) {
        (Some(wanted), Mode::Replicated(replicas)) => *replicas = wanted,
        (Some(_), Mode::Global) => {
            problems.add("--replicas", "a global service has one task per node, no count")
        }
        (None, _) => {}
    }
    Reader(problems).field("--autoscale", flags.autoscale.as_deref(), value::autoscale, &mut spec.autoscale);
    if let (Some(policy), Mode::Replicated(replicas @ 1..), Some(_)) =
        (spec.autoscale, &mut spec.mode, &flags.autoscale)
    {
        *replicas = (*replicas).min(policy.max).max(policy.min);
    }
    let page = |path: &str| match path {
        "" => Ok(String::new()),
        path => source.text(path.as_ref()).map_err(|error| format!("cannot read {path}: {error}")),
    };
    Reader(problems).field(
        "--maintenance-page",
        flags.maintenance_page.as_deref(),
        page,
        &mut spec.maintenance_page,
    );
    set(&mut spec.template.placement.max_per_node, flags.replicas_max_per_node);
    if let Some(names) = &flags.needs {
        let names = names.split(',').map(str::trim).filter(|name| !name.is_empty());
        spec.needs = names.map(str::to_owned).collect();
        spec.restart_with.retain(|name| spec.needs.contains(name));
    }
    container(flags, &mut spec.template.container, problems);
    failover(flags, &mut spec.failover, problems);
    set(&mut spec.movable, flags.movable);
    set_text(&mut spec.pull_secret, flags.pull_secret.as_ref());
    Reader(problems).field(
        "--lost-after",
        flags.lost_after.as_deref(),
        duration_or_auto,
        &mut spec.lost_after,
    );
    restart(flags, &mut spec.template.restart, problems);
    update(flags, &mut spec.update, problems);
    health(flags, &mut spec.template.container, problems);
    probes(flags, &mut spec.template.container.probes, problems);
    let container = &mut spec.template.container;
    runtime::apply(&flags.runtime, &mut container.runtime, problems);
    let programs = [
        ("--diagnose", &flags.diagnose, &mut container.probes.diagnosis),
        ("--remedy", &flags.remedy, &mut container.probes.remedy),
        ("--on-standby", &flags.on_standby, &mut container.on_standby),
        ("--on-resume", &flags.on_resume, &mut container.on_resume),
    ];
    for (flag, text, field) in programs {
        let declared = text.as_deref().and_then(|text| problems.take(flag, value::probe::diagnosis(text)));
        set(field, declared);
    }
    super::security::apply(&flags.security, spec, problems);
}

fn container(flags: &SpecFlags, container: &mut ContainerSpec, problems: &mut Problems) {
    let mut read = Reader(problems);
    read.field("--entrypoint", flags.entrypoint.as_deref(), value::words, &mut container.command);
    let hook = |text: &str| Ok(LifecycleHook { command: value::words(text)?, ..LifecycleHook::default() });
    runtime::list(&mut container.post_start, "--post-start", &flags.post_start, read.0, hook);
    runtime::list(&mut container.pre_stop, "--pre-stop", &flags.pre_stop, read.0, hook);
    set(&mut container.pull, flags.pull.map(Into::into));
    set_text(&mut container.user, flags.user.as_ref());
    set_text(&mut container.workdir, flags.workdir.as_ref());
    set_text(&mut container.hostname, flags.hostname.as_ref());
    set(&mut container.init, flags.init);
    set(&mut container.read_only, flags.read_only);
    set_text(&mut container.stop_signal, flags.stop_signal.as_ref());
    let or_default = |text: &str| (!text.is_empty()).then(|| value::duration(text)).transpose();
    let grace = flags.stop_grace_period.as_deref();
    read.field("--stop-grace-period", grace, or_default, &mut container.stop_grace);
    read.field("--drain", flags.drain.as_deref(), or_default, &mut container.drain);
    read.field(
        "--lease",
        flags.lease.as_deref(),
        |text| value::duration(text).map(|lease| Some(lease).filter(|lease| !lease.is_zero())),
        &mut container.lease,
    );
    read.field("--log-max-size", flags.log_max_size.as_deref(), value::bytes, &mut container.log.max_size);
    set(&mut container.log.max_files, flags.log_max_files);
    let resources = &mut container.resources;
    read.field("--limit-cpu", flags.limit_cpu.as_deref(), value::cores, &mut resources.cpu_limit_millis);
    read.field("--limit-memory", flags.limit_memory.as_deref(), value::bytes, &mut resources.memory_limit);
    read.field(
        "--reserve-cpu",
        flags.reserve_cpu.as_deref(),
        value::cores,
        &mut resources.cpu_reserve_millis,
    );
    read.field(
        "--reserve-memory",
        flags.reserve_memory.as_deref(),
        value::bytes,
        &mut resources.memory_reserve,
    );
    set(&mut resources.pids_limit, flags.limit_pids);
}

fn failover(flags: &SpecFlags, declared: &mut Option<Failover>, problems: &mut Problems) {
    let to = match flags.failover {
        Some(FailoverArg::Wait) => return *declared = None,
        Some(FailoverArg::Backup) => Some(FailoverTo::Backup),
        Some(FailoverArg::AnyBackup) => Some(FailoverTo::AnyBackup),
        Some(FailoverArg::Secondary) => Some(FailoverTo::Secondary),
        Some(FailoverArg::Primary) => Some(FailoverTo::Primary),
        None => None,
    };
    if let Some(to) = to {
        let policy = declared.get_or_insert_default();
        if policy.to != to {
            *policy = Failover { to, after: policy.after, ..Failover::default() };
        }
    }
    let Some(policy) = declared else {
        let details = [
            ("--failover-after", &flags.failover_after),
            ("--failover-peer", &flags.failover_peer),
            ("--failover-hook", &flags.failover_hook),
        ];
        for (flag, _) in details.into_iter().filter(|(_, value)| value.is_some()) {
            problems.add(flag, "say with --failover what happens when its node is lost");
        }
        return;
    };
    Reader(problems).duration("--failover-after", flags.failover_after.as_deref(), &mut policy.after);
    set(&mut policy.peer, flags.failover_peer.clone());
    set(&mut policy.hook, flags.failover_hook.clone());
}

fn restart(flags: &SpecFlags, policy: &mut RestartPolicy, problems: &mut Problems) {
    let mut read = Reader(problems);
    set(&mut policy.condition, flags.restart_condition.map(Into::into));
    if let Some(attempts) = flags.restart_max_attempts {
        policy.max_attempts = (attempts > 0).then_some(attempts);
    }
    read.duration("--restart-delay", flags.restart_delay.as_deref(), &mut policy.delay);
    // Docker knows only the delay: one that is longer than the cap lifts the cap with it.
    if flags.restart_max_delay.is_none() {
        policy.max_delay = policy.max_delay.max(policy.delay);
    }
    read.duration("--restart-max-delay", flags.restart_max_delay.as_deref(), &mut policy.max_delay);
    read.duration("--restart-window", flags.restart_window.as_deref(), &mut policy.window);
    read.duration("--restart-stable-after", flags.restart_stable_after.as_deref(), &mut policy.stable_after);
}

fn duration_or_auto(text: &str) -> Result<Option<std::time::Duration>, String> {
    if text == "auto" { Ok(None) } else { value::duration(text).map(Some) }
}

fn update(flags: &SpecFlags, policy: &mut UpdatePolicy, problems: &mut Problems) {
    let mut read = Reader(problems);
    set(&mut policy.parallelism, flags.update_parallelism);
    set(&mut policy.order, flags.update_order.map(Into::into));
    set(&mut policy.failure_action, flags.update_failure_action.map(Into::into));
    read.duration("--update-delay", flags.update_delay.as_deref(), &mut policy.delay);
    read.duration("--update-monitor", flags.update_monitor.as_deref(), &mut policy.monitor);

    read.field("--update-standby", flags.update_standby.as_deref(), duration_or_auto, &mut policy.standby);
    let deadline = flags.update_progress_deadline.as_deref();
    read.duration("--update-progress-deadline", deadline, &mut policy.progress_deadline);
    read.field(
        "--update-max-failures",
        flags.update_max_failures.as_deref(),
        str::parse,
        &mut policy.max_failures,
    );
    read.field("--update-max-errors", flags.update_max_errors.as_deref(), str::parse, &mut policy.max_errors);
    let whole = |text: &str| value::duration(text).map(|whole| (!whole.is_zero()).then_some(whole));
    read.field("--update-deadline", flags.update_deadline.as_deref(), whole, &mut policy.deadline);
    set(&mut policy.history, flags.update_history);
    rollback(flags, &mut policy.rollback, problems);
    canary(flags, policy, problems);
    hook(&flags.hook, &mut policy.pre_deploy, problems);
}

fn rollback(flags: &SpecFlags, declared: &mut Option<RollbackPolicy>, problems: &mut Problems) {
    let (mut policy, mut read) = (declared.unwrap_or_default(), Reader(problems));
    let duration = |text: &str| value::duration(text).map(Some);
    policy.parallelism = flags.rollback_parallelism.map(swarm::parallelism).or(policy.parallelism);
    policy.order = flags.rollback_order.map(Into::into).or(policy.order);
    policy.failure_action = flags.rollback_failure_action.map(Into::into).or(policy.failure_action);
    read.field("--rollback-delay", flags.rollback_delay.as_deref(), duration, &mut policy.delay);
    read.field("--rollback-monitor", flags.rollback_monitor.as_deref(), duration, &mut policy.monitor);
    read.field(
        "--rollback-max-failures",
        flags.rollback_max_failures.as_deref(),
        |text| text.parse().map(Some),
        &mut policy.max_failures,
    );
    *declared = Some(policy).filter(|policy| *policy != RollbackPolicy::default());
}

fn hook(flags: &HookFlags, declared: &mut Option<Hook>, problems: &mut Problems) {
    let command = flags.pre_deploy.as_deref().map(str::trim);
    if command == Some("") {
        *declared = None;
        return;
    }
    let said = flags.pre_deploy_timeout.is_some()
        || flags.pre_deploy_retries.is_some()
        || flags.pre_deploy_migration.is_some();
    if command.is_none() && !(said && declared.is_some()) {
        if said {
            problems.add("--pre-deploy", "there is no hook that the other --pre-deploy flags could speak of");
        }
        return;
    }
    let hook = declared.get_or_insert_default();
    let mut read = Reader(problems);
    read.field("--pre-deploy", command, value::words, &mut hook.command);
    read.duration("--pre-deploy-timeout", flags.pre_deploy_timeout.as_deref(), &mut hook.timeout);
    set(&mut hook.retries, flags.pre_deploy_retries);
    set(&mut hook.migration, flags.pre_deploy_migration);
}

fn canary(flags: &SpecFlags, policy: &mut UpdatePolicy, problems: &mut Problems) {
    if flags.update_canary.as_deref() == Some("0") {
        policy.canary = None;
        return;
    }
    let said = flags.update_canary_soak.is_some() || flags.update_canary_promotion.is_some();
    if flags.update_canary.is_none() && !said {
        return;
    }
    let canary = policy.canary.get_or_insert_default();
    let mut read = Reader(problems);
    read.field("--update-canary", flags.update_canary.as_deref(), str::parse, &mut canary.replicas);
    read.duration("--update-canary-soak", flags.update_canary_soak.as_deref(), &mut canary.soak);
    set(&mut canary.promotion, flags.update_canary_promotion.map(Into::into));
}

fn health(flags: &SpecFlags, container: &mut ContainerSpec, problems: &mut Problems) {
    if flags.no_healthcheck {
        container.healthcheck = Some(Healthcheck::off());
        return;
    }
    let said = flags.health_cmd.is_some()
        || flags.health_interval.is_some()
        || flags.health_timeout.is_some()
        || flags.health_retries.is_some()
        || flags.health_start_period.is_some()
        || flags.health_start_interval.is_some();
    if !said {
        return;
    }
    let check = container.healthcheck.get_or_insert_default();
    if flags.health_cmd.as_deref() == Some("") {
        // As for docker, the image's check holds again.
        check.test.clear();
    } else if let Some(command) = &flags.health_cmd {
        check.test = vec!["CMD-SHELL".into(), command.clone()];
    } else if check.test.first().is_some_and(|test| test == "NONE") {
        check.test.clear();
    }
    set(&mut check.retries, flags.health_retries);
    let mut read = Reader(problems);
    read.duration("--health-interval", flags.health_interval.as_deref(), &mut check.interval);
    read.duration("--health-timeout", flags.health_timeout.as_deref(), &mut check.timeout);
    read.duration("--health-start-period", flags.health_start_period.as_deref(), &mut check.start_period);
    read.duration(
        "--health-start-interval",
        flags.health_start_interval.as_deref(),
        &mut check.start_interval,
    );
    // One that says nothing would differ from a file without one, and cost a release there.
    container.healthcheck.take_if(|check| *check == Healthcheck::default());
}

/// A start-up probe that is taken away takes its deadline with it.
fn probes(flags: &SpecFlags, probes: &mut Probes, problems: &mut Problems) {
    let startup = flags.probe_startup.as_deref();
    if let Some(declared) =
        startup.and_then(|text| problems.take("--probe-startup", value::probe::probe(text)))
    {
        probes.start_deadline = declared.as_ref().and_then(|declared| declared.deadline).unwrap_or_default();
        probes.startup = declared.map(|declared| declared.probe);
    }
    if let Some(declared) = flags.probe_readiness.as_deref().and_then(|text| value::probe::probe(text).ok()) {
        probes.restart_after = declared.and_then(|declared| declared.restart_after);
    }
    let others = [
        ("--probe-warm-up", &flags.probe_warm_up, &mut probes.warm_up),
        ("--probe-readiness", &flags.probe_readiness, &mut probes.readiness),
        ("--probe-liveness", &flags.probe_liveness, &mut probes.liveness),
    ];
    for (flag, text, probe) in others {
        let Some(declared) = text.as_deref().and_then(|text| problems.take(flag, value::probe::probe(text)))
        else {
            continue;
        };
        if declared.as_ref().is_some_and(|declared| declared.deadline.is_some()) {
            problems.add(flag, "only --probe-startup has a deadline");
        }
        let restarts = declared.as_ref().is_some_and(|declared| declared.restart_after.is_some());
        if restarts && flag != "--probe-readiness" {
            problems.add(flag, "only --probe-readiness has restart-after");
        }
        *probe = declared.map(|declared| declared.probe);
    }
}

fn set<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

/// An empty text returns a field to the image's or the engine's default.
fn set_text(field: &mut Option<String>, value: Option<&String>) {
    if let Some(value) = value {
        *field = (!value.is_empty()).then(|| value.clone());
    }
}

/// Reads texts into fields and notes those that cannot be read.
struct Reader<'a>(&'a mut Problems);

impl Reader<'_> {
    fn field<T>(
        &mut self,
        flag: &str,
        text: Option<&str>,
        read: impl Fn(&str) -> Result<T, String>,
        field: &mut T,
    ) {
        set(field, text.and_then(|text| self.0.take(flag, read(text))));
    }

    fn duration(&mut self, flag: &str, text: Option<&str>, field: &mut Duration) {
        self.field(flag, text, value::duration, field);
    }
}
