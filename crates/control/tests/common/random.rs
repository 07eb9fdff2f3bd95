//! Random scripts: releases with hooks and canaries, needs, stacks, volumes, leases, jobs, freezes
//! and new leaders, all at once. A failure prints a script that can be saved in `scripts/`.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::Arc,
};

use model::{
    command::{Decision, Rejection},
    node::{Availability, NodeState},
    service::{
        FailureAction, Mode, RolloutState, Service, ServiceSpec, Slot, TemplateVersion, UpdateOrder,
        container::Mount,
        job::OnLost,
        release::Release,
        task::{Task, TaskState},
    },
    status::{Message, ReasonCode},
    validate::validate_service,
};
use proptest::{collection::vec, prelude::*, sample::select};
use store::Store;

use super::{common, common::World, operate, set};

const NODES: &[&str] = &["a", "b", "c", "d"];
const SERVICES: &[&str] = &["db", "web", "api"];
const IMAGES: &[&str] = &["app:1", "app:2", "app:3", "app:4", "sick:1", "crashes:1", "refused:1", "slow:1"];
const OPTIONS: &[&str] = &[
    "replicas=2",
    "replicas=3",
    "global",
    "auto",
    "auto",
    "start-first",
    "parallelism=2",
    "monitor=5s",
    "delay=5s",
    "on-failure=rollback",
    "on-failure=rollback",
    "on-failure=continue",
    "max-failures=1",
    "canary=1",
    "soak=20s",
    "manual",
    "hook=job",
    "hook=job migration",
    "hook=fails",
    "hook=slow migration",
    "standby=0s",
    "memory=3000",
    "memory=5000",
    "max=1",
    "port=8080",
    "constraint=node.labels.on!=no",
    "volume=SELF",
    "volume=SELF",
    "shared=common",
    "lease=30s",
    "counted=licence=1",
    "spread=node.labels.on",
    "failover=60s",
    "whole=300s",
    "stop-first",
    "unmount",
    "unpublish",
    "anywhere",
    "max=0",
    "memory=1000",
    "hook=none",
    "history=1",
    "readiness",
    "needs=db",
    "needs=db",
    "needs=migrate",
    "stack=lab",
];
const JOB_OPTIONS: &[&str] = &[
    "image=job:1",
    "image=fails:1",
    "completions=2",
    "global",
    "needs=db",
    "volume=db",
    "lost=fail",
    "within=100s",
    "memory=5000",
    "stack=lab",
];

fn options(all: &'static [&'static str], most: usize) -> impl Strategy<Value = String> {
    vec(select(all), 0..=most).prop_map(|options| options.join(" "))
}

/// A verb of these with one of the names, and one of the endings.
fn phrase(
    verbs: &'static [&'static str],
    names: &'static [&'static str],
    endings: &'static [&'static str],
) -> impl Strategy<Value = String> {
    (select(verbs), select(names), select(endings)).prop_map(|(a, b, c)| format!("{a} {b}{c}"))
}

fn declaration(name: impl Strategy<Value = &'static str>) -> impl Strategy<Value = String> {
    (name, options(OPTIONS, 6)).prop_map(|(name, options)| format!("service {name} {options}"))
}

fn line() -> impl Strategy<Value = String> {
    let states = &["running", "unhealthy", "unready", "starting", "crash-loop", "completed", "failed"][..];
    let times = &["1s", "6s", "6s", "31s", "120s", "700s"][..];
    prop_oneof![
        5 => phrase(&["down", "up", "up"], NODES, &[""]),
        3 => phrase(&["drain", "pause", "activate", "activate"], NODES, &[""]),
        1 => phrase(&["drain"], NODES, &["if-room"]),
        1 => phrase(&["label"], NODES, &[" on=no", " on=yes"]),
        1 => phrase(&["engine"], NODES, &[" on", " on", " off", " lost"]),
        1 => phrase(&["disk"], NODES, &[" full", " free"]),
        1 => phrase(&["node"], NODES, &[" files=kept resource=licence=3", " files=kept resource=licence=3 class=workstation"]),
        1 => phrase(&["forget"], NODES, &[""]),
        2 => select(&["freeze beam 0 300", "freeze beam 10 5000 on=yes", "thaw beam"][..]).prop_map(String::from),
        1 => Just("elect".into()),
        1 => declaration(select(SERVICES)),
        1 => options(JOB_OPTIONS, 3).prop_map(|options| format!("job migrate {options}")),
        8 => (select(SERVICES), select(IMAGES), options(OPTIONS, 3))
            .prop_map(|(name, image, option)| format!("update {name} image={image} skips {option}")),
        2 => phrase(&["scale"], SERVICES, &["=0", "=1", "=2", "=4"]),
        2 => phrase(&["rollback"], SERVICES, &[""]),
        3 => phrase(&["steer"], SERVICES, &[" pause", " resume", " abort", " promote"]),
        1 => phrase(&["rm"], &["db", "web", "migrate"], &[""]),
        3 => (0..12, select(states)).prop_map(|(task, state)| format!("report {task} {state}")),
        8 => select(times).prop_map(|time| format!("advance {time}")),
        12 => select(&["decide", "decide", "agents"][..]).prop_map(String::from),
        14 => Just("settle".into()),
        8 => Just("plan".into()),
        3 => phrase(&["agents"], NODES, &[""]),
        1 => Just("balance".into()),
        1 => phrase(&["rollback"], SERVICES, &[" 1", " 2", " 3"]),
        3 => (select(SERVICES), options(OPTIONS, 2)).prop_map(|(name, options)| format!("update {name} skips {options}")),
        5 => select(&["fetched", "fetched", "fetched", "unfetchable"][..]).prop_map(String::from),
        1 => phrase(&["data"], &["db"], &[" loading", " cut", " restored", " restored"]),
        1 => phrase(&["fault", "restarted"], &["0", "1", "2", "3"], &[""]),
        1 => phrase(&["cron"], &["report */5_*_*_*_*"], &[" image=job:1", " overlap=replace needs=db", " shared=common"]),
    ]
}

/// A cluster and the lines that it has been through.
#[derive(Default)]
struct Run {
    world: World,
    script: Vec<String>,
    /// Nodes get every image that they ask for.
    is_mended: bool,
}

impl Run {
    /// Carries a line out, unless it names what is not there or a manager would refuse it.
    fn offer(&mut self, line: &str) {
        let name = line.split([' ', '=']).nth(1).unwrap_or_default();
        let line = line.replace("SELF", name);
        let words: Vec<&str> = line.split_whitespace().collect();
        let store = &self.world.store;
        let (service, node) = (store.service_by_name(name), store.node_by_name(name));
        let live = service.filter(|service| !service.removing);
        let is_possible = match words[..] {
            ["node", ..] => node.is_none(),
            ["down" | "engine" | "disk", ..] => node.is_some_and(|node| node.state == NodeState::Ready),
            ["up", _] => node.is_some_and(|node| node.state != NodeState::Ready),
            ["drain" | "pause" | "activate" | "label" | "forget", ..] | ["agents", _] => node.is_some(),
            ["plan" | "elect"] => self.world.planned.is_none(),
            ["fetched" | "unfetchable"] => !self.world.control.fetches().open(store).is_empty(),
            ["balance"] => !control::moves(store).is_empty(),
            ["cron", ..] => store.cron_by_name(name).is_none(),
            ["uncron", _] => store.cron_by_name(name).is_some(),
            ["data", _, note] => {
                let is_loading =
                    store.cluster().is_some_and(|it| it.volumes.iter().any(|it| it.spec.load.is_some()));
                let has_it = live.is_some_and(|it| it.spec.template.container.has_volume(name));
                if note == "loading" { has_it && !is_loading } else { is_loading }
            }
            ["service", _, ref options @ ..] => service.is_none() && is_accepted(store, None, name, options),
            ["job", ..] => service.is_none(),
            ["update", _, ref options @ ..] => live.is_some() && is_accepted(store, live, name, options),
            ["scale", change] => {
                let option = change.replace(name, "replicas");
                live.is_some_and(|it| it.spec.mode != Mode::Global)
                    && is_accepted(store, live, name, &[&option])
            }
            ["rollback", _, ref to @ ..] => {
                let to = to.first().map(|to| TemplateVersion(to.parse().expect("a number")));
                live.is_some_and(|it| control::two_writers_on_return(store, it, to).is_none())
            }
            ["steer" | "rm", ..] => live.is_some(),
            [verb @ ("report" | "fault" | "restarted"), number, ref rest @ ..] => {
                let state = rest.first().copied().unwrap_or("\"killed\"");
                let is_heard = |task: &&Task| {
                    let node = task.node.and_then(|id| store.node(id));
                    let may_end = task.slot == Slot::HOOK
                        || store.service(task.service).is_some_and(|it| it.job.is_some());
                    (task.observed.state == TaskState::Running
                        && node.is_some_and(|it| it.state == NodeState::Ready))
                        && may_end == matches!(state, "completed" | "failed")
                };
                let task = store.tasks().filter(is_heard).nth(number.parse().expect("a number"));
                if let Some(id) = task.map(|task| task.id.0) {
                    self.run(&format!("{verb} t{id} {state}"));
                }
                false
            }
            _ => true,
        };
        if is_possible {
            self.run(&words.join(" "));
        }
    }

    fn run(&mut self, line: &str) {
        self.script.push(format!("> {line}"));
        match line {
            "decide" => drop(self.decide()),
            "settle" => {
                let is_quiet = (0..300).any(|_| !self.decide() && !self.world.agents());
                assert!(is_quiet, "never quiet");
                self.everything_that_waits_says_why();
            }
            _ => operate(&mut self.world, &Vec::from_iter(line.split(' ')), line, line, &mut String::new()),
        }
        if line == "settle"
            && self.is_mended
            && !self.world.control.fetches().open(&self.world.store).is_empty()
        {
            self.run("fetched");
            self.run("settle");
        }
        if line == "elect" {
            self.ready_nodes().into_iter().for_each(|node| self.run(&format!("heard {node}")));
        }
        self.report_volumes();
    }

    fn ready_nodes(&self) -> Vec<String> {
        let ready = self.world.store.nodes().filter(|node| node.state == NodeState::Ready);
        ready.map(|node| node.facts.hostname.clone()).collect()
    }

    /// An engine makes the volumes of its containers.
    fn report_volumes(&mut self) {
        let store = &self.world.store;
        let new = store.tasks().filter(|task| !task.observed.container.is_empty()).find_map(|task| {
            let node = store.node(task.node?).filter(|node| node.state == NodeState::Ready)?;
            let mut volumes = store.service(task.service)?.template_of(task.template)?.container.volumes();
            let volume = volumes.find(|volume| !node.facts.volumes.contains(*volume))?;
            Some(format!("has {} {volume}", node.facts.hostname))
        });
        new.inspect(|line| self.run(line));
    }

    /// One plan with its checks; whether it decided something.
    fn decide(&mut self) -> bool {
        if self.world.planned.is_some() {
            // What came in between may refuse any of it, and has not been thought of.
            self.world.decide();
            volumes_have_one_writer(&self.world.store);
            return true;
        }
        let before = self.world.store.clone();
        let (plan, rejected) = self.world.decide();

        // A step of a run that its cron replaces in the same plan is needed no more.
        let runs_cron = plan.decisions.iter().any(|decision| matches!(decision, Decision::RunCron { .. }));
        let is_later = |(_, why): &(usize, Rejection)| match why {
            Rejection::Stale { name, .. } => runs_cron && name.starts_with("report-"),

            Rejection::Conflict(why) => runs_cron && why.as_str().contains("is over"),
            _ => false,
        };
        assert!(rejected.iter().all(is_later), "refused: {rejected:?} of {:?}", plan.decisions);
        let spins = plan.decisions.is_empty() && plan.wake_at.is_some_and(|at| at <= self.world.now);
        assert!(!spins, "it wakes at once and decides nothing");
        for decision in &plan.decisions {
            freeze_holds(&self.world, &before, decision);
            if let Decision::CreateTask { id, node: Some(_), .. } | Decision::AssignTask { id, .. } = decision
            {
                self.world.store.task(*id).into_iter().for_each(|task| may_start(&before, task));
            }
        }
        before.services().for_each(|service| release_holds(&self.world, &before, service, &plan.decisions));
        volumes_have_one_writer(&self.world.store);
        !plan.decisions.is_empty()
    }

    fn everything_that_waits_says_why(&self) {
        let store = &self.world.store;
        let waiting = control::waiting(store);
        for service in store.services().filter(|service| !service.removing) {
            let name = &service.spec.name;
            assert!(!control::explain(store, name).is_empty(), "nothing is said of {name}");
            let (Mode::Replicated(replicas), None) = (service.spec.mode, &service.job) else { continue };
            let is_there = |slot: &u32| {
                let mut tasks = store.tasks_of_slot(service.id, Slot::Replica(*slot));
                tasks.any(|task| {
                    self.world.is_healthy(task)
                        || task.observed.health == model::service::task::Health::Starting
                })
            };
            let is_whole = service.slots().filter(is_there).count() == replicas as usize;
            let is_listed = waiting.iter().any(|waiting| waiting.what.split(' ').nth(1) == Some(name));
            assert!(is_whole || is_listed, "{name} lacks replicas, and its status is silent");
        }
    }

    /// I13: with nobody's help and whatever is broken, every rollout ends or waits for a person.
    fn rollouts_end(&mut self) {
        ["thaw beam", "uncron report", "data db restored"].into_iter().for_each(|line| self.offer(line));
        for _ in 0..40 {
            self.run("settle");
            let goes_on = |service: &&Service| {
                let Some(rollout) = service.rollout.as_ref().filter(|_| !service.removing) else {
                    return false;
                };
                let is_manual =
                    rollout.holding().is_some_and(|it| it.promotion == model::service::Promotion::Manual);
                service.is_rolling() && !is_manual
            };
            if !self.world.store.services().any(|service| goes_on(&service)) {
                return;
            }
            self.run("advance 900s");
        }
        panic!("a rollout does not end");
    }

    /// I14.
    fn drains_end(&mut self) {
        for _ in 0..20 {
            let store = &self.world.store;
            let drained = store.nodes().filter(|node| {
                (node.spec.availability == Availability::Drain && !node.spec.drains_if_room)
                    && node.state == NodeState::Ready
                    && node.facts.engine_ok
            });
            if !drained
                .flat_map(|node| store.tasks_on_node(node.id))
                .any(|task| task.is_active() && task.slot != Slot::HOOK)
            {
                return;
            }
            self.run("advance 900s");
            self.run("settle");
        }
        panic!("a drain does not end");
    }

    /// I16: with every fault mended and a good release, every service is whole.
    fn heals(&mut self) {
        self.is_mended = true;
        for node in NODES {
            for line in [
                "node _ files=kept resource=licence=3",
                "up _",
                "activate _",
                "label _ on=yes",
                "engine _ on",
                "disk _ free",
            ] {
                self.offer(&line.replace('_', node));
            }
        }
        self.offer("rm migrate");
        self.run("settle");
        self.offer("job migrate image=job:1");
        self.offer("service db");
        for _ in 0..4 {
            self.run("settle");
            let store = &self.world.store;
            let running = store.tasks().filter(|task| {
                task.is_active() && task.slot != Slot::HOOK && task.observed.state != TaskState::Pending
            });
            let sick = running
                .filter(|task| !task.observed.is_healthy() && is_good(store, task))
                .map(|task| task.id.0);
            Vec::from_iter(sick).into_iter().for_each(|id| self.run(&format!("report t{id} running")));
            self.run("advance 700s");
        }
        self.run("settle");
        // What was declared well needs no further release.
        for service in
            self.world.store.services().filter(|service| service.rollout.is_none() || service.is_rolled_out())
        {
            let (container, update) = (&service.spec.template.container, &service.spec.update);
            let has_room = container.resources.memory_reserve == 0
                && (update.order != UpdateOrder::StartFirst
                    || service.spec.template.placement.max_per_node == 0);
            let unwell = self.unwell(service).filter(|_| container.image.starts_with("app") && has_room);
            assert!(unwell.is_none(), "it does not heal by itself: {unwell:#?}");
        }
        let mut released = Vec::new();
        for name in SERVICES {
            let before = self.world.store.service_by_name(name).map(|service| service.template);
            self.offer(&format!("update {name} image=app:9 skips hook=none memory=0 auto"));
            // It is refused where a rollback has brought a volume back to several replicas.
            let service = self.world.store.service_by_name(name);
            released.extend(service.filter(|service| Some(service.template) != before).map(|it| it.id));
            self.offer(&format!("update {name} skips max=0"));
        }
        for _ in 0..12 {
            self.run("settle");
            if self.world.store.services().all(|service| self.unwell(service).is_none()) {
                for service in self.world.store.services().filter(|service| released.contains(&service.id)) {
                    let why = &Message::from(service.rollout.as_ref().map(|rollout| &rollout.message));
                    let is_kept = service.spec.template.container.image == "app:9"
                        || wants_a_person(why)
                        || why.has(ReasonCode::DeploymentFailed);
                    assert!(is_kept, "a good release of {} went back: {why}", service.spec.name);
                }
                return;
            }
            self.run("advance 70s");
            for name in SERVICES {
                let rollout = self.world.store.service_by_name(name).and_then(|it| it.rollout.as_ref());
                if rollout.is_some_and(|rollout| rollout.state == RolloutState::AwaitingPromotion) {
                    self.offer(&format!("steer {name} promote"));
                }
            }
        }
        let unwell: Vec<_> = self.world.store.services().filter_map(|service| self.unwell(service)).collect();
        panic!("it does not heal: {unwell:#?}");
    }

    /// What is said of a service that is not whole although it could be.
    fn unwell(&self, service: &Service) -> Option<Vec<Message>> {
        let store = &self.world.store;
        let wanted = match service.spec.mode {
            Mode::Replicated(replicas) => replicas as usize,
            Mode::Global => store.node_count(),
        };
        let is_new = |task: &&Task| self.world.is_healthy(task) && store.is_current(task);
        let is_whole =
            store.replicas_of_service(service.id).filter(is_new).count() == wanted && !service.is_rolling();
        let why = control::explain(&store.seen_at(self.world.now), &service.spec.name);
        (service.job.is_none() && !is_whole && !why.iter().any(wants_a_person)).then_some(why)
    }
}

/// Data on a removed node, a port of two services, a need without replicas, and a volume that a way
/// back has brought to several replicas.
fn wants_a_person(why: &Message) -> bool {
    use ReasonCode::*;
    let data = [
        ConfirmStart,
        ConfirmReplicaStart,
        HomeUnknown,
        HomeRemoved,
        HomeUnclear,
        HomeUnclearForReplicas,
        MachineJoinedAgain,
        ReadsOtherCopy,
        VolumesApart,
        WaitsForEmptyHome,
        WaitsForHome,
        DataNodeUnfit,
    ];
    let others = [
        HostPortTaken,
        DependencyMissing,
        DependencyUnhealthy,
        DependencyJobFailed,
        DependencyJobIncomplete,
        WaitsForReplicaLimit,
    ];
    data.into_iter().chain(others).any(|code| why.has(code))
}

fn is_good(store: &Store, task: &Task) -> bool {
    let template = store.service(task.service).and_then(|service| service.template_of(task.template));
    template.is_some_and(|template| template.container.image.starts_with("app"))
}

/// Whether a manager would let this declaration into the log.
fn is_accepted(store: &Store, old: Option<&Service>, name: &str, options: &[&str]) -> bool {
    let mut spec = old.map_or_else(|| super::plain(name), |old| ServiceSpec::clone(&old.spec));
    options.iter().for_each(|option| set(&mut spec, option, option));
    let keeps_its_kind = old.is_none_or(|old| (old.spec.mode == Mode::Global) == (spec.mode == Mode::Global));
    (keeps_its_kind && validate_service(&spec).is_empty())
        && control::two_writers(store, old, None, &spec).is_empty()
        && control::needs_in_a_circle(store, &spec).is_none()
        && old.is_none_or(|old| control::excludes_home(store, old, &spec).is_none())
}

/// No release takes a healthy replica from a frozen node, unless its successor was there before.
fn freeze_holds(world: &World, before: &Store, decision: &Decision) {
    let Decision::StopTask { id, keeps: None, reason, .. } = decision else { return };
    let task = before.task(*id).expect("decided on it");
    let service = before.service(task.service).expect("it has a task");
    let is_frozen = task.node.is_some_and(|node| before.freeze_of(node, world.now).is_some());
    let is_protected =
        is_frozen && task.observed.is_healthy() && task.faulted.is_none() && !service.overrides_freezes();
    assert!(!(is_protected && reason.as_str().starts_with("replaced by")), "{id} is stopped in a freeze");
}

/// I11: a release takes no more replicas down than it may, and is not done while one is down by it.
fn release_holds(world: &World, before: &Store, service: &Service, decisions: &[Decision]) {
    let (store, update) = (&world.store, &service.spec.update);
    let is_strict = update.failure_action != FailureAction::Continue && update.max_failures.of(10) == 0;
    let Some(rollout) = service.rollout.as_ref().filter(|_| service.is_rolling() && is_strict) else {
        return;
    };
    let is_heard = |task: &Task| {
        task.node.and_then(|id| store.node(id)).is_some_and(|it| {
            it.state == NodeState::Ready && it.facts.engine_ok && it.spec.availability == Availability::Active
        })
    };
    let is_empty = |slot: &Slot| {
        !store.tasks_of_slot(service.id, *slot).any(|task| task.is_active() && world.is_healthy(task))
    };
    let empty: Vec<Slot> = service.slots().map(Slot::Replica).filter(is_empty).collect();
    let count = |is_one: &dyn Fn(&Task) -> bool| {
        empty
            .iter()
            .filter(|slot| {
                before.tasks_of_slot(service.id, **slot).any(|task| is_heard(task) && is_one(task))
            })
            .count()
    };
    let is_stopped = |task: &Task| {
        decisions.iter().any(|decision| matches!(decision, Decision::StopTask { id, reason, .. } if *id == task.id && reason.as_str().starts_with("replaced by")))
    };
    let stopped = count(&|task| task.is_active() && world.is_healthy(task) && is_stopped(task));
    let down = count(&|task| task.is_active() && task.template == rollout.target && !world.is_healthy(task));
    let name = &service.spec.name;
    let is_auto = service.spec.order().start_first;
    assert!(
        is_auto || stopped == 0 || stopped + down <= update.parallelism as usize,
        "{name}: {stopped} stop while {down} are down"
    );
    let is_done = store
        .service(service.id)
        .and_then(|it| it.rollout.as_ref())
        .is_some_and(|it| it.state == RolloutState::Done);
    assert!(!is_done || down == 0, "{name} is done while {down} are down");
}

/// What must be so before a task gets its node.
fn may_start(before: &Store, task: &Task) {
    let (id, service) = (task.id, before.service(task.service).expect("decided on it"));
    let of_slot = |slot| before.tasks_of_slot(service.id, slot).filter(move |other| other.id != id);
    let has_completed = |other: &Task| other.observed.state == TaskState::Completed;
    if let Some(job) = &service.spec.job {
        assert!(!of_slot(task.slot).any(has_completed), "{id} does again what is complete");
        let has_run = of_slot(task.slot).any(|other| !other.observed.container.is_empty());
        return assert!(!(has_run && job.on_lost == OnLost::Fail), "{id} runs a second time");
    }
    if task.slot == Slot::HOOK {
        let runs = |other: &Task| other.node.is_some() && !other.observed.state.is_terminal();
        return assert!(!of_slot(Slot::HOOK).any(runs), "{id} begins beside another hook");
    }
    let has_contents = |release: &&Arc<Release>| {
        service.template_of(task.template).is_some_and(|it| **it == release.spec.template)
    };
    let unprepared = service.releases.iter().filter(has_contents).map(|it| it.unprepared).min() == Some(true);
    let unprepared = unprepared && service.release(task.template).is_some();
    let awaits_hook =
        service.rollout.as_ref().is_some_and(|it| it.target == task.template && it.hook.is_some());
    assert!(!unprepared && !awaits_hook, "{id} begins without its hook");
    let volumes = |task: &Task| {
        let mounts = service.template_of(task.template).into_iter().flat_map(|it| &it.container.mounts);
        mounts.filter_map(Mount::exclusive_volume).collect::<Vec<_>>()
    };
    let has_data = |other: &&Task| {
        !other.observed.container.is_empty() && volumes(other).iter().any(|name| volumes(task).contains(name))
    };
    let last = of_slot(task.slot).filter(has_data).max_by_key(|other| other.created);
    assert!(last.is_none_or(|last| last.node == task.node), "{id} begins without its data");
}

/// No two replicas that are wanted have one volume. For one on its way out the agent waits.
fn volumes_have_one_writer(store: &Store) {
    for node in store.nodes() {
        let mut volumes = Vec::new();
        for task in store.tasks_on_node(node.id).filter(|task| task.is_active() && task.slot != Slot::HOOK) {
            let service = store.service(task.service).filter(|service| service.job.is_none());
            let mounts = service.and_then(|it| it.template_of(task.template)).map(|it| &it.container.mounts);
            for volume in mounts.into_iter().flatten().filter_map(|mount| mount.exclusive_volume()) {
                assert!(!volumes.contains(&volume), "two write to {volume} on {}", node.facts.hostname);
                volumes.push(volume);
            }
        }
    }
}

proptest! {
    #![proptest_config(common::cases(128))]

    #[test]
    fn whatever_happens_at_once_no_promise_is_broken(
        nodes in 1..=NODES.len(),
        fetches in any::<bool>(),
        first in (declaration(Just("db")), declaration(Just("web"))),
        lines in vec(line(), 0..70),
    ) {
        let mut run = Run::default();
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            if fetches {
                run.offer("fetching");
            }
            NODES[..nodes].iter().for_each(|node| run.offer(&format!("node {node} files=kept resource=licence=3 on=yes")));
            // A declaration that would be refused gives way to a plain one.
            [&first.0, &first.1, "service db", "service web", "settle"].into_iter().for_each(|line| run.offer(line));
            lines.iter().for_each(|line| run.offer(line));
            run.rollouts_end();
            run.drains_end();
            run.heals();
        }));
        if let Err(panic) = outcome {
            let Some(said) = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied()) else { resume_unwind(panic) };
            prop_assert!(false, "{said}\n{}\n", run.script.join("\n"));
        }
    }
}
