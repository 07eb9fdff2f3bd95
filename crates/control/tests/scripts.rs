//! Clusters as text: each file of `scripts/` holds operations (lines that begin with `>`) and what they print.
//!
//! Messages are scrambled and printed as their reasons, so no decision may depend on words.
//!
//! `UPDATE=1 cargo test -p control --test scripts` writes the outputs anew; the diff is the review.

mod common;
#[path = "common/jobs.rs"]
mod jobs;
#[path = "common/random.rs"]
mod random;
#[path = "common/stacks.rs"]
mod stacks;

use std::{fmt::Write as _, path::Path, time::Duration};

use common::{World, facts};
use model::{
    cluster::{Object, ObjectKind},
    command::{Command, Decision},
    id::{NodeId, ServiceId, TaskId},
    message,
    node::{
        Availability, NodeClass,
        freeze::{FreezeSpec, Window},
    },
    policy::PolicySpec,
    service::{
        CanaryPolicy, Failover, FailureAction, Mode, Promotion, ReleaseNote, RolloutState, RolloutStep,
        ServiceSpec, Slot, TemplateVersion, UpdateOrder,
        container::{Mount, MountSource, PortSpec},
        task::{DesiredState, Exit, Health, Task, TaskState},
    },
    stack::NAMESPACE,
    status::scramble_messages,
    traffic::route::{HttpPort, IngressPort},
    volume::{DataNote, MoveStep, VolumeFailover, VolumeMove, VolumeSpec},
};

#[test]
#[expect(clippy::disallowed_methods, reason = "a test reads its scripts and its switch")]
fn every_script_prints_what_it_says() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let update = std::env::var("UPDATE").is_ok();
    let mut paths: Vec<_> = std::fs::read_dir(&folder)
        .expect("the scripts are there")
        .map(|entry| entry.expect("a readable folder").path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "txt"))
        .collect();
    paths.sort();
    assert!(paths.len() >= 10, "the scripts are found");
    let mut wrong = Vec::new();
    for path in paths {
        let expected = std::fs::read_to_string(&path).expect("a readable script");
        let name = path.file_name().expect("a file").to_string_lossy().into_owned();
        let Ok(actual) = std::panic::catch_unwind(|| run(&name, &expected)) else {
            wrong.push(format!("{name}: a step has panicked"));
            continue;
        };
        if actual != expected {
            match update {
                true => std::fs::write(&path, &actual).expect("a writable script"),
                false => wrong.push(format!("{name}:\n{}", first_difference(&expected, &actual))),
            }
        }
    }
    assert!(wrong.is_empty(), "{}\nUPDATE=1 writes what is printed now", wrong.join("\n"));
}

/// What is printed for steps that are separated by semicolons.
fn steps(world: &mut World, script: &str) -> String {
    let mut output = String::new();
    for line in script.split("; ") {
        operate(world, &Vec::from_iter(line.split(' ')), line, line, &mut output);
    }
    output
}

#[test]
fn a_release_outlasts_the_failover_to_a_secondary_and_can_go_back() {
    let (mut world, mut output) = (World::new(), String::new());
    let mut play = |world: &mut World, script: &str| output.push_str(&steps(world, script));
    play(&mut world, "node a volume=data files=kept; node b files=kept; data data restoring");
    play(&mut world, "data data restored; service db volume=data lease=30s on-failure=rollback; settle");
    play(&mut world, "down a; settle; update db image=crashes:2; settle; advance 70s; settle");
    let (db, from, to) = (service(&world, "db"), node(&world, "a"), node(&world, "b"));
    let secondary = Some("copy".to_owned());
    let failover = VolumeFailover { service: db, lost: world.now, backup: None, secondary };
    for step in [MoveStep::Promote, MoveStep::Done] {
        let (services, failover) = (vec![(db, 1)], Some(failover.clone()));
        let (problem, last_try) = (String::new(), String::new());
        let moving = VolumeMove { from, to, replace: true, step, services, problem, last_try, failover };
        world.must(Command::MoveVolume { volume: "data".into(), moving: Box::new(moving) });
        play(&mut world, "settle; advance 3600s; settle");
    }
    assert!(output.contains("rollout db: RolledBack: ReplicaCrashLooping(replica=slot 1 on b)"), "{output}");
}

#[test]
fn a_replica_that_keeps_crashing_holds_up_unready_ones_only_as_their_successor() {
    let mut world = World::new();
    let mut play = |script: &str| steps(&mut world, script);
    play("node a; node b; node c; service web replicas=3; settle; advance 400s; settle");
    let output = play("report t3 crash-loop; report t1 unready; report t2 unready; advance 10s; decide");
    assert!(output.contains("stop t2: UnreadyTooLong(seconds=10)"), "{output}");
    let output = play("report t2 stopped; decide; report t4 crash-loop; advance 600s; decide");
    assert!(!output.contains("stop t1"), "{output}");
}

#[test]
fn a_move_whose_successors_end_for_good_has_pauses_and_an_end() {
    let mut world = World::new();
    let mut play = |script: &str| steps(&mut world, script);
    play("node a; service web replicas=2 start-first; settle; node b; balance; decide");
    let output = play("report t3 failed; settle");
    assert!(output.contains("cancel the move of t1") && !output.contains("create"), "{output}");
    let output = play("drain a; decide; settle; advance 60s; decide; report t5 failed; settle");
    assert!(output.contains("stop t2") && !output.contains("t6") && !output.contains("stop t1"), "{output}");
    let output = play("advance 60s; decide; report t6 failed; settle");
    assert!(output.contains("stop t1: NodeDrained(node=a)") && !output.contains("t7"), "{output}");
}

#[test]
fn a_job_that_has_not_begun_leaves_a_lost_engine_unless_it_must_run_once() {
    let mut world = World::new();
    let mut play = |script: &str| steps(&mut world, script);
    play("node a; job sums; decide; job once lost=fail; decide; job busy; decide; node b");
    let output = play("report t1 preparing; report t2 preparing; report t3 running; engine a off; decide");
    assert!(!output.contains("stop"), "{output}");
    let output = play("engine a lost; decide");
    assert!(output.contains("stop t1: TaskEngineDown(node=a)"), "{output}");
    assert!(output.contains("create t4 sums.1 template 1 on b"), "{output}");
    assert!(!output.contains("stop t2") && !output.contains("stop t3"), "{output}");
    let output = play("report t4 rejected; decide");
    assert!(output.contains("create t5 sums.1"), "{output}");
}

#[test]
fn events_add_no_passes_while_a_stack_waits_for_its_migration() {
    let mut world = World::new();
    steps(
        &mut world,
        "node a; file lab db; file lab web needs=db; stack up lab; settle; file lab db image=db:2",
    );
    steps(&mut world, "file lab web image=app:2 hook=slow migration; stack up lab; settle");
    let web = service(&world, "web");
    for _ in 0..10 {
        world.advance(Duration::from_millis(50));
        world.control.mark(&store::Change::Service(web));
        world.plan();
    }
    let end = world.now + Duration::from_secs(10);
    let mut passes = 0;
    while let Some(at) = world.plan().wake_at.filter(|at| *at < end && passes < 100) {
        world.now = at;
        passes += 1;
    }
    assert!(passes < 20, "{passes} passes in 10 s");
}

#[test]
fn a_backup_does_not_wait_for_the_freeze_of_a_node_with_an_old_copy() {
    let mut world = World::new();
    let mut play = |script: &str| steps(&mut world, script);
    play("node a zone=x; node b volume=data; service view reads=data replicas=0 constraint=node.hostname==c");
    play("service db volume=data; settle; has a data; scale view=1; settle");
    play("data data restoring; data data restored; freeze beam 0 86400 zone=x");
    let volume = &world.store.cluster().expect("founded").volumes[0];
    assert!(!control::backup_waits_for_freeze(&world.store, volume, world.store.time()));
}

fn first_difference(expected: &str, actual: &str) -> String {
    let pairs = expected.lines().chain(["(end)"]).zip(actual.lines().chain(["(end)"]));
    let ((old, new), number) = pairs.zip(1..).find(|((old, new), _)| old != new).unwrap_or_default();
    format!("  line {number}\n  - {old}\n  + {new}")
}

fn run(name: &str, script: &str) -> String {
    scramble_messages(true);
    let mut world = World::new();
    let mut output = String::new();
    for (number, line) in script.lines().enumerate() {
        if let Some(operation) = line.strip_prefix("> ") {
            writeln!(output, "{line}").expect("text");
            let words: Vec<&str> = operation.split_whitespace().collect();
            let at = format!("{name}:{}", number + 1);
            operate(&mut world, &words, operation, &at, &mut output);
        } else if line.starts_with('#') || line.trim().is_empty() {
            writeln!(output, "{line}").expect("text");
        }
    }
    output
}

fn operate(world: &mut World, words: &[&str], line: &str, at: &str, output: &mut String) {
    match words {
        ["node", name, options @ ..] => add_node(world, name, options, at),
        ["fetching"] => (world.control, world.fetches) = (control::Control::with_fetches(), true),
        [word @ ("fetched" | "unfetchable")] => {
            let outcome = if *word == "fetched" { Ok(world.now) } else { Err("no such image".to_owned()) };
            for fetch in world.control.fetches().open(&world.store) {
                world
                    .control
                    .fetches()
                    .settled(fetch, outcome.clone().map_err(|why| model::legacy::translate(&why)));
                world.control.mark(&store::Change::Service(fetch.service));
            }
        }
        ["elect"] => {
            world.control = control::Control::new().began(world.now, world.store.time());
            world.leader = Some((world.now, world.store.time(), Vec::new()));
        }
        ["heard", name] => {
            let id = node(world, name);
            world.leader.as_mut().expect(at).2.push(id);
        }
        ["down", name] => world.down(node(world, name)),
        ["up", name] => world.up(node(world, name)),
        ["drain", name] => availability(world, name, Availability::Drain),
        ["drain", name, "if-room"] => world.change_node(node(world, name), |spec| {
            (spec.availability, spec.drains_if_room) = (Availability::Drain, true);
        }),
        ["pause", name] => availability(world, name, Availability::Pause),
        ["activate", name] => availability(world, name, Availability::Active),
        ["label", name, label] => {
            let (key, value) = label.split_once('=').expect(at);
            world.change_node(node(world, name), |spec| {
                spec.labels.insert(key.into(), value.into());
            });
        }
        ["devices", name, devices @ ..] => {
            let id = node(world, name);
            let node = world.store.node(id).expect(at).clone();
            let devices = devices.iter().map(|device| (*device).to_owned()).collect();
            let facts = model::node::Facts { devices, ..node.facts };
            world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
        }
        ["managers", version] => {
            let (id, address) = (model::id::MemberId(1), "127.0.0.1:1".into());
            world.must(Command::UpdateMember { id, address, version: (*version).into(), key: None });
        }
        ["agent", name, version] => {
            let id = node(world, name);
            let node = world.store.node(id).expect(at).clone();
            let facts = model::node::Facts { agent: (*version).into(), ..node.facts };
            world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
        }
        ["engine", name, state] => {
            let id = node(world, name);
            let node = world.store.node(id).expect(at).clone();
            let (engine_ok, engine_lost) = (*state == "on", *state == "lost");
            let facts = model::node::Facts { engine_ok, engine_lost, ..node.facts };
            world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
        }
        ["disk", name, state @ ("full" | "free")] => {
            let id = node(world, name);
            let node = world.store.node(id).expect(at).clone();
            let full = (*state == "full").then(|| message!(DiskFull { owner: "engine", detail: "is full" }));
            let facts = model::node::Facts { problems: full.into_iter().collect(), ..node.facts };
            world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
        }
        [verb @ ("has" | "lacks"), name, volume] => {
            let id = node(world, name);
            let node = world.store.node(id).expect(at).clone();
            let mut facts = node.facts;
            facts.volumes.insert((*volume).into());
            if *verb == "lacks" {
                facts.volumes.remove(*volume);
            }
            world.must(Command::NodeFacts { id, incarnation: node.incarnation, facts });
        }
        ["home", volume, name] => {
            let mut settings = world.store.cluster().expect(at).settings.clone();
            settings.volume_homes.insert((*volume).into(), node(world, name));
            world.must(Command::SetSettings(settings));
        }
        ["data", volume, note] => {
            let note = match *note {
                "loading" => DataNote::Loading,
                "restoring" => DataNote::Restoring,
                "cut" => DataNote::Cut,
                "restored" => DataNote::Restored,
                _ => panic!("{at}: {note}"),
            };
            if matches!(note, DataNote::Loading | DataNote::Restoring) {
                let spec =
                    VolumeSpec { name: (*volume).into(), service: "db".into(), ..VolumeSpec::default() };
                world.must(Command::put(Object::Volume(spec.into())));
            }
            world.must(Command::NoteData { volume: (*volume).into(), note });
        }
        ["forget", name] => {
            let id = node(world, name);
            for note in world.store.losses_of_node_removal(id) {
                world.must(note);
            }
            world.must(Command::RemoveNode { id, force: true });
        }
        ["confirm", volume, name] => {
            world.must(world.store.confirmation(volume, node(world, name)));
        }
        ["service", name, options @ ..] => {
            let mut spec = plain(name);
            options.iter().for_each(|option| set(&mut spec, option, at));
            world.create(spec);
        }
        ["job" | "cron" | "uncron" | "run" | "jobs" | "crons", ..] => jobs::operate(world, words, at, output),
        ["file" | "unfile" | "stack", ..] => stacks::operate(world, words, at, output),
        ["update", name, options @ ..] => {
            let old = world.service(service(world, name));
            let (id, expected, mut spec) = (old.id, old.generation, (*old.spec).clone());
            options.iter().for_each(|option| set(&mut spec, option, at));
            let note = ReleaseNote { skips_unfinished: options.contains(&"skips"), ..ReleaseNote::default() };
            tell(world.commit(Command::UpdateService { id, expected, spec: spec.into(), note }).0, output);
        }
        ["restored"] => {
            let (survivor, address) = (model::id::MemberId(1_000), "elsewhere:7443".into());
            world.must(Command::RecoverMembers { survivor, address, from_backup: true, rehearsal: false });
        }
        ["unconfirmed"] => {
            let held = world.store.tasks().filter(|task| {
                task.is_active()
                    && world.store.service(task.service).is_some_and(|it| task.is_unconfirmed(it))
            });
            writeln!(output, "  {} tasks", held.count()).expect("text");
        }
        ["successors"] => {
            for lost in control::failover::lost(&world.store) {
                let found = control::failover::successor(&world.store, &lost, &[]);
                let node = found.map_or("none".into(), |node| format!("node {node}"));
                writeln!(output, "  {}: {node}", lost.volume).expect("text");
            }
        }
        ["balance"] => {
            let moves = control::moves(&world.store);
            for moved in &moves {
                let to = &world.store.node(moved.to).expect(at).facts.hostname;
                writeln!(output, "  {} to {to}", moved.replica).expect("text");
            }
            world.must(Command::MoveTasks(moves.iter().map(|moved| moved.task).collect()));
        }
        ["scale", change] => {
            let (name, replicas) = change.split_once('=').expect(at);
            let scales = vec![(service(world, name), replicas.parse().expect(at))];
            world.must(Command::ScaleServices(scales));
        }
        ["rollback", name] => {
            let command =
                Command::RollbackService { id: service(world, name), to: None, note: Default::default() };
            tell(world.commit(command).0, output);
        }
        ["rollback", name, to] => {
            let (id, to) = (service(world, name), Some(TemplateVersion(to.parse().expect(at))));
            let command = Command::RollbackService { id, to, note: Default::default() };
            tell(world.commit(command).0, output);
        }
        ["freeze", name, from, until, labels @ ..] => {
            let now = world.store.time();
            let at_seconds = |text: &&str| now + Duration::from_secs(text.parse().expect(at));
            let window = Window { from: at_seconds(from), until: at_seconds(until) };
            let pair = |label: &&str| label.split_once('=').map(|(key, value)| (key.into(), value.into()));
            let nodes = labels.iter().map(pair).collect::<Option<_>>().expect(at);
            let (name, reason) = ((*name).into(), "users are here".into());
            let spec = FreezeSpec { name, nodes, windows: vec![window], reason };
            tell(world.commit(Command::put(Object::Freeze(spec))).0, output);
        }
        ["connections", most] => {
            let mut spec = PolicySpec { name: "cap".into(), ..PolicySpec::default() };
            spec.caps.connections = most.parse().expect(at);
            tell(world.commit(Command::put(Object::Policy(spec.into()))).0, output);
        }
        ["hook", name] => {
            let hook = world.store.service_by_name(name).and_then(|it| it.hook_of(it.template));
            writeln!(output, "  {:?}", hook.map(|hook| &hook.command)).expect("text");
        }
        ["thaw", name] => {
            tell(world.commit(Command::delete(ObjectKind::Freeze, *name)).0, output);
        }
        ["deploy", name, image, options @ ..] => deploy(world, name, image, options, at, output),
        ["room", name] => {
            let id = node(world, name);
            let mut spec = world.store.node(id).expect(at).spec.clone();
            spec.availability = Availability::Drain;
            for stuck in control::stuck(&world.store, id, &spec) {
                writeln!(output, "  {}: {:?}", stuck.replica, stuck.why).expect("text");
            }
        }
        ["unlabel?", name, key] => {
            let old = world.store.node(node(world, name)).expect(at);
            let mut spec = old.spec.clone();
            spec.labels.remove(*key);
            let why = control::disturbed(&world.store, old, &spec);
            writeln!(output, "  {}", why.as_ref().map_or("accepted".to_owned(), |why| format!("{why:?}")))
                .expect("text");
        }
        ["takeover"] => {
            for lost in control::failover::lost(&world.store) {
                let node = control::failover::successor(&world.store, &lost, &[]).expect(at);
                writeln!(output, "  {}", world.store.node(node).expect(at).facts.hostname).expect("text");
            }
        }
        // What a declaration would be told, and nothing is declared.
        ["writers", name, options @ ..] => {
            let old = world.store.service_by_name(name);
            let mut spec = old.map_or_else(ServiceSpec::default, |old| (*old.spec).clone());
            options.iter().for_each(|option| set(&mut spec, option, at));
            for problem in control::two_writers(&world.store, old, None, &spec) {
                writeln!(output, "  {}: {:?}", problem.path, problem.message).expect("text");
            }
        }
        ["writers-back", name, to @ ..] => {
            let to = to.first().map(|to| TemplateVersion(to.parse().expect(at)));
            let why = control::two_writers_on_return(&world.store, world.service(service(world, name)), to);
            writeln!(output, "  {}", why.as_ref().map_or("accepted".to_owned(), |why| format!("{why:?}")))
                .expect("text");
        }
        ["excluded", name, option] => {
            let old = world.service(service(world, name));
            let mut spec = (*old.spec).clone();
            set(&mut spec, option, at);
            let why = control::excludes_home(&world.store, old, &spec);
            writeln!(output, "  {}", why.as_ref().map_or("accepted".to_owned(), |why| format!("{why:?}")))
                .expect("text");
        }
        ["steer", name, step] => {
            let id = service(world, name);
            let step = match *step {
                "pause" => RolloutStep::Pause,
                "resume" => RolloutStep::Resume,
                "abort" => RolloutStep::Abort,
                "promote" => RolloutStep::Promote,
                _ => panic!("{at}: {step}"),
            };
            let release = world.service(id).template;
            tell(world.commit(Command::SteerRollout { id, release, step, keeps_secrets: true }).0, output);
        }
        ["history", name] => {
            for release in &world.service(service(world, name)).releases {
                let of = release.returns_to.map_or(String::new(), |of| format!(" (that of {})", of.0));
                let image = &release.spec.template.container.image;
                let (number, result, message) = (
                    release.number.0,
                    release.result,
                    release.message.some().map(|it| format!("{it:?}")).unwrap_or_default(),
                );
                let job = if release.job.is_empty() { String::new() } else { format!(" by {}", release.job) };
                let line = format!("  {number}{of} {image}{job}: {result} {message}");
                writeln!(output, "{}", line.trim_end()).expect("text");
            }
        }
        ["rm", name] => {
            let id = service(world, name);
            world.must(Command::RemoveService { id });
        }
        ["fault", task, ..] => {
            let task = TaskId(task.strip_prefix('t').and_then(|id| id.parse().ok()).expect(at));
            let release = world.store.task(task).expect(at).template;
            let message = message!(RequestsFailed { failures: 31, requests: 60, others: "" });
            tell(world.commit(Command::NoteFault { task, release, message }).0, output);
        }
        // What its agent has found at /data.
        ["stores", task, what] => {
            let task = TaskId(task.strip_prefix('t').and_then(|id| id.parse().ok()).expect(at));
            let mut storage = slot_data(world, task).storage;
            match *what {
                "network" => storage.network = ["/data".to_owned()].into(),
                _ => drop(storage.volumes.entry("/data".into()).or_insert(format!("of-t{}", task.0))),
            }
            world.report(task, |observed| observed.storage = Some(Box::new(storage)));
        }
        // Its node reports that it has not reconnected to a service, or that it has.
        ["disconnected", task, to @ ..] => {
            let task = TaskId(task.strip_prefix('t').and_then(|id| id.parse().ok()).expect(at));
            let lost = to.first().map(|service| message!(ConnectionsLost { service }));
            world.report(task, |observed| observed.message = lost.into());
        }
        ["changes", task] => {
            let task = TaskId(task.strip_prefix('t').and_then(|id| id.parse().ok()).expect(at));
            world.report(task, |observed| observed.changed_data = true);
        }
        ["slot-data", task] => {
            let task = TaskId(task.strip_prefix('t').and_then(|id| id.parse().ok()).expect(at));
            writeln!(output, "  {:?}", slot_data(world, task)).expect("text");
        }
        ["report", task, state, ..] => report(world, task, state, line, at),
        // Its container ended so, and the next one runs.
        ["restarted", task, rest @ ..] => {
            let ran = if let ["after", time, ..] = rest { Some(duration(time, at)) } else { None };
            let task = TaskId(task.strip_prefix('t').and_then(|id| id.parse().ok()).expect(at));
            let message = line.split_once('"').expect(at).1.trim_end_matches('"').to_owned();
            world.report(task, |observed| {
                observed.restarts += 1;
                let exit = Exit { message: model::legacy::translate(&message), code: 1, oom: false };
                let startup =
                    if let [_, _, "ready", time, ..] = rest { duration(time, at) } else { Duration::ZERO };
                let attempt = |ran| model::service::task::Attempt {
                    ran,
                    startup,
                    exit: exit.clone(),
                    ..Default::default()
                };
                observed.attempts.extend(ran.map(attempt));
                observed.exit = Some(Box::new(exit));
            });
        }
        ["advance", time] => world.advance(duration(time, at)),
        ["decide"] => {
            let (plan, rejected) = world.decide();
            show(world, &plan.decisions, output);
            for (place, rejection) in rejected {
                writeln!(output, "  REFUSED {place}: {rejection}").expect("text");
            }
            let soon = |at: &model::time::ClusterTime| at.since(world.now) < Duration::from_secs(86_400);
            if let Some(wake) = plan.wake_at.filter(soon) {
                let wait = wake.since(world.now).as_millis();
                writeln!(output, "  wakes in {} s", wait.div_ceil(1_000)).expect("text");
            }
        }
        ["plan"] => world.planned = Some(world.plan()),
        ["agents", only @ ..] => {
            world.agents_of(only.first().map(|name| node(world, name)));
        }
        ["settle"] => {
            let decisions = world.settle();
            show(world, &decisions, output);
        }
        ["tasks"] => tasks(world, false, output),
        ["endpoints", name] => {
            let route = control::routes::service_route(&world.store, world.service(service(world, name)));
            let tasks =
                route.expect(at).endpoints.into_iter().map(|endpoint| format!("t{}", endpoint.task.0));
            writeln!(output, "  [{}]", tasks.collect::<Vec<_>>().join(", ")).expect("text");
        }
        ["tasks", "all"] => tasks(world, true, output),
        ["ports", name] => {
            let ports = world.service(service(world, name)).spec.ports.iter().map(|port| port.published);
            writeln!(output, "  {:?}", ports.collect::<Vec<_>>()).expect("text");
        }
        ["rollout", name] => {
            let service = world.service(service(world, name));
            let rollout = service.rollout.as_ref().expect(at);
            let message =
                if rollout.message.is_empty() { String::new() } else { format!(": {:?}", rollout.message) };
            writeln!(output, "  {:?} to template {}{message}", rollout.state, rollout.target.0)
                .expect("text");
        }
        ["why", reference] => {
            let reference = reference
                .strip_prefix('t')
                .and_then(|id| id.parse().ok())
                .map_or_else(|| (*reference).to_owned(), |id| TaskId(id).to_string());
            for line in control::explain(&world.store, &reference) {
                writeln!(output, "  {line:?}").expect("text");
            }
        }
        ["waiting"] => {
            for waiting in control::waiting(&world.store) {
                writeln!(output, "  {}: {:?}", waiting.aspect.describe(&waiting.object), waiting.why)
                    .expect("text");
            }
        }
        _ => panic!("{at}: no such operation: {line}"),
    }
}

/// What a task's agent is told when the task is new.
fn slot_data(world: &World, task: TaskId) -> model::service::storage::SlotData {
    let task = world.store.task(task).expect("a known task");
    control::slot_data(&world.store, world.service(task.service), task)
}

/// A service without options.
fn plain(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
    spec.update.monitor = Duration::ZERO;
    spec.lost_after = Some(Duration::ZERO);
    spec.update.failure_action = FailureAction::Pause;
    spec.update.order = UpdateOrder::StopFirst;
    spec.update.standby = Some(spec.update.standby_time());
    spec.template.container.image = "app:1".into();
    spec.template.container.drain = Some(Duration::ZERO);
    spec
}

/// The newest release is the one that is compared with, unless `after=` says another.
fn deploy(world: &mut World, name: &str, image: &str, options: &[&str], at: &str, output: &mut String) {
    let service = world.service(service(world, name)).clone();
    let mut spec = (*service.spec).clone();
    spec.template.container.image = image.into();
    let mut note = ReleaseNote { after: Some(service.template), ..ReleaseNote::default() };
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("after", number) => note.after = Some(TemplateVersion(number.parse().expect(at))),
            ("job", job) => note.job = job.into(),
            ("skips", _) => note.skips_unfinished = true,
            ("despite", why) => note.despite_freeze = Some(why.into()),
            _ => panic!("{at}: {option}"),
        }
    }
    let (id, expected) = (service.id, service.generation);
    tell(world.commit(Command::UpdateService { id, expected, spec: spec.into(), note }).0, output);
}

fn tell(outcome: Result<model::command::Answer, model::command::Rejection>, output: &mut String) {
    if let Err(rejection) = outcome {
        writeln!(output, "  REFUSED: {:?}", rejection.message()).expect("text");
    }
}

fn add_node(world: &mut World, name: &str, options: &[&str], at: &str) {
    let mut facts = facts(name, 4_000, 8_000);
    let mut spec = model::node::NodeSpec::default();
    for option in options {
        match option.split_once('=').expect(at) {
            ("cpu", value) => facts.cpu_millis = value.parse().expect(at),
            ("memory", value) => facts.memory = value.parse().expect(at),
            ("arch", value) => facts.arch = value.into(),
            ("class", "workstation") => spec.class = NodeClass::Workstation,
            ("agent", version) => facts.agent = version.into(),
            ("files", "kept") => facts.files = true,
            ("device", name) => {
                facts.devices.insert(name.into());
            }
            ("volume", name) => {
                facts.volumes.insert(name.into());
            }
            ("resource", counted) => spec.resources.extend([pair(counted, at)]),
            (key, value) => {
                spec.labels.insert(key.into(), value.into());
            }
        }
    }
    world.join(facts, spec);
}

/// `NAME=N`
fn pair(counted: &str, at: &str) -> (String, u32) {
    let (name, count) = counted.split_once('=').expect(at);
    (name.into(), count.parse().expect(at))
}

fn set(spec: &mut ServiceSpec, option: &str, at: &str) {
    let resources = &mut spec.template.container.resources;
    let (key, value) = option.split_once('=').unwrap_or((option, ""));
    match key {
        "replicas" => spec.mode = Mode::Replicated(value.parse().expect(at)),
        "connections" => spec.connections = value.parse().expect(at),
        "movable" => spec.movable = true,
        "lost-after" => spec.lost_after = (value != "auto").then(|| duration(value, at)),
        "global" => spec.mode = Mode::Global,
        // Of the release, not of the declaration.
        "skips" => {}
        "image" => spec.template.container.image = value.into(),
        "cpu" => resources.cpu_reserve_millis = value.parse().expect(at),
        "memory" => resources.memory_reserve = value.parse().expect(at),
        "limit" => resources.memory_limit = value.parse().expect(at),
        "redirect" => {
            let http = HttpPort { redirect_https: Some(443), ..HttpPort::default() };
            spec.ports.push(IngressPort {
                published: 80,
                target: 80,
                http: Some(http),
                proxy_protocol: false,
                ..IngressPort::default()
            });
        }
        "ingress" => {
            let port = |published| IngressPort {
                published,
                target: 80,
                http: None,
                proxy_protocol: false,
                ..IngressPort::default()
            };
            spec.ports = value.parse().map(port).into_iter().collect();
        }
        "lease" => spec.template.container.lease = Some(duration(value, at)),
        "failover" => spec.failover = Some(Failover { after: duration(value, at), ..Failover::default() }),
        "counted" => spec.template.container.counted.extend([pair(value, at)]),
        "port" => {
            let published = value.parse().expect(at);
            spec.template.container.ports =
                vec![PortSpec { target: 80, published, protocol: Default::default(), address: None }];
        }
        "volume" | "cache" | "shared" | "reads" | "bind" => spec.template.container.mounts.push(Mount {
            source: if key == "bind" { MountSource::Bind } else { MountSource::Volume }(value.into()),
            target: "/data".into(),
            read_only: key == "reads",
            cache: key == "cache",
            shared: key == "shared",
            subpath: String::new(),
            propagation: Default::default(),
        }),
        "unpublish" => spec.template.container.ports.clear(),
        "unmount" => spec.template.container.mounts.clear(),
        "start-deadline" => {
            let probes = &mut spec.template.container.probes;
            probes.startup = Some(model::service::probe::Probe::of(model::service::probe::Check::Tcp(80)));
            probes.start_deadline = duration(value, at);
        }
        "restart-after" => spec.template.container.probes.restart_after = Some(duration(value, at)),
        "grace" => spec.template.container.stop_grace = Some(duration(value, at)),
        "anywhere" => spec.template.placement.constraints.clear(),
        "constraint" => spec.template.placement.constraints.push(value.parse().expect(at)),
        "spread" => spec.template.placement.spread.push(value.parse().expect(at)),
        "max" => spec.template.placement.max_per_node = value.parse().expect(at),
        "hostname" => spec.template.container.hostname = Some(value.into()),
        "parallelism" => spec.update.parallelism = value.parse().expect(at),
        "rollback-parallelism" => {
            spec.update.rollback.get_or_insert_default().parallelism = Some(value.parse().expect(at))
        }
        "start-first" => spec.update.order = UpdateOrder::StartFirst,
        "stop-first" => spec.update.order = UpdateOrder::StopFirst,
        "auto" => spec.update.order = UpdateOrder::Auto,
        "max-failures" => spec.update.max_failures = value.parse().expect(at),
        "whole" => spec.update.deadline = Some(duration(value, at)),
        "canary" => canary(spec).replicas = value.parse().expect(at),
        "soak" => canary(spec).soak = duration(value, at),
        "manual" => canary(spec).promotion = Promotion::Manual,
        "hook" if value == "none" => spec.update.pre_deploy = None,
        "hook" => spec.update.pre_deploy.get_or_insert_default().command = vec![value.into()],
        "hook-timeout" => spec.update.pre_deploy.get_or_insert_default().timeout = duration(value, at),
        "migration" => spec.update.pre_deploy.get_or_insert_default().migration = true,
        "history" => spec.update.history = value.parse().expect(at),
        "delay" => spec.update.delay = duration(value, at),
        "stack" => drop(spec.labels.insert(NAMESPACE.into(), value.into())),
        "readiness" => {
            let check = model::service::probe::Check::Tcp(80);
            spec.template.container.probes.readiness = Some(model::service::probe::Probe::of(check));
        }
        "needs" => spec.needs = value.split(',').map(Into::into).collect(),
        "restart-with" => spec.restart_with = vec![value.into()],
        "standby" => spec.update.standby = Some(duration(value, at)),
        "monitor" => spec.update.monitor = duration(value, at),
        "restart-delay" => spec.template.restart.delay = duration(value, at),
        "deadline" => spec.update.progress_deadline = duration(value, at),
        "on-failure" => {
            spec.update.failure_action = match value {
                "pause" => FailureAction::Pause,
                "continue" => FailureAction::Continue,
                "rollback" => FailureAction::Rollback,
                "auto" => FailureAction::Auto,
                _ => panic!("{at}: {value}"),
            }
        }
        _ => panic!("{at}: no such option: {option}"),
    }
}

fn canary(spec: &mut ServiceSpec) -> &mut CanaryPolicy {
    spec.update.canary.get_or_insert_default()
}

fn report(world: &mut World, task: &str, state: &str, line: &str, at: &str) {
    let id = TaskId(task.strip_prefix('t').and_then(|id| id.parse().ok()).expect(at));
    let message = line.split_once('"').map(|(_, message)| message.trim_end_matches('"').to_owned());
    world.report(id, |observed| {
        (observed.state, observed.health) = match state {
            "running" => (TaskState::Running, Health::None),
            "preparing" => (TaskState::Preparing, Health::None),
            "created" => {
                observed.container = format!("container of {id}");
                (TaskState::Starting, Health::None)
            }
            "starting" => (TaskState::Running, Health::Starting),
            "unhealthy" => (TaskState::Running, Health::Unhealthy),
            "unready" => (TaskState::Running, Health::Unready),
            "restarting" => (TaskState::Restarting, Health::None),
            "crash-loop" => (TaskState::CrashLoop, Health::None),
            "rejected" => (TaskState::Rejected, Health::None),
            "failed" => (TaskState::Failed, Health::None),
            "completed" => (TaskState::Completed, Health::None),
            "stopping" => (TaskState::Stopping, Health::None),
            "stopped" => (TaskState::Stopped, Health::None),
            _ => panic!("{at}: no such state: {state}"),
        };
        observed.message = match message.unwrap_or_default() {
            detail if detail.contains("device information") => message!(DeviceUnavailable { detail }),
            sentence => model::legacy::translate(&sentence),
        };
    });
}

fn duration(text: &str, at: &str) -> Duration {
    Duration::from_secs(text.strip_suffix('s').and_then(|n| n.parse().ok()).expect(at))
}

fn availability(world: &mut World, name: &str, availability: Availability) {
    world.change_node(node(world, name), |spec| {
        (spec.availability, spec.drains_if_room) = (availability, false)
    });
}

fn node(world: &World, name: &str) -> NodeId {
    let by_id = || world.store.node(name.parse().ok()?);
    world.store.node_by_name(name).or_else(by_id).unwrap_or_else(|| panic!("no node {name}")).id
}

fn service(world: &World, name: &str) -> ServiceId {
    world.store.service_by_name(name).unwrap_or_else(|| panic!("no service {name}")).id
}

fn show(world: &World, decisions: &[Decision], output: &mut String) {
    if decisions.is_empty() {
        writeln!(output, "  nothing").expect("text");
    }
    for decision in decisions {
        writeln!(output, "  {}", text(world, decision)).expect("text");
    }
}

fn text(world: &World, decision: &Decision) -> String {
    let name = |id: &ServiceId| world.store.service(*id).map_or("(gone)".into(), |s| s.spec.name.clone());
    let host = |id: &NodeId| world.store.node(*id).map_or("(gone)".into(), |n| n.facts.hostname.clone());
    let task = |id: &TaskId| format!("t{}", id.0);
    match decision {
        Decision::CreateTask { id, service, slot, template, node, devices, pending, alongside, .. } => {
            let beside = alongside.map(|id| format!(" beside {}", task(&id))).unwrap_or_default();
            let place = match (node, pending) {
                (Some(node), _) => format!("on {}{}", host(node), with(devices)),
                (None, Some(pending)) => format!("waits: {:?}", pending.message),
                (None, None) => "waits".into(),
            };
            let slot = slot_text(world, *slot);
            format!("create {} {}.{slot} template {}{beside} {place}", task(id), name(service), template.0)
        }
        Decision::AssignTask { id, node, devices, .. } => {
            format!("assign {} to {}{}", task(id), host(node), with(devices))
        }
        Decision::ExplainPending { id, reason, .. } => format!("explain {}: {:?}", task(id), reason.message),
        Decision::StopTask { id, reason, .. } => format!("stop {}: {reason:?}", task(id)),
        Decision::KeepSlots { service, vacant, .. } => {
            format!("keep slots of {} but {vacant:?}", name(service))
        }
        Decision::ParkTask { id, successor, .. } => format!("park {} beside {}", task(id), task(successor)),
        Decision::RecallTask { id, .. } => format!("recall {}", task(id)),
        Decision::CancelMove { id, reason, .. } => format!("cancel the move of {}: {reason:?}", task(id)),
        Decision::LoseTask { id, reason, .. } => format!("lose {}: {reason:?}", task(id)),
        Decision::ReapTask { id, .. } => format!("reap {}", task(id)),
        Decision::SetRollout { service, rollout, .. } => {
            let message =
                if rollout.message.is_empty() { String::new() } else { format!(": {:?}", rollout.message) };
            let going = matches!(rollout.state, RolloutState::Updating | RolloutState::RollingBack);
            let whole = rollout.deadline.filter(|_| going);
            let whole = whole.map_or(String::new(), |at| {
                format!(", {} s in all", at.since(rollout.since).as_millis().div_ceil(1_000))
            });
            format!("rollout {}: {:?}{whole}{message}", name(service), rollout.state)
        }
        Decision::RollBack { service, reason, .. } => format!("roll back {}: {reason:?}", name(service)),
        Decision::SetFormerHome { home, .. } => match home {
            Some(home) => {
                format!("remember {:?} of {} on {}", home.directories, home.service, host(&home.node))
            }
            None => "forget the former home".into(),
        },
        Decision::DropService { service, .. } => format!("drop service {}", name(service)),
        Decision::EndJob { .. } | Decision::RemoveJob { .. } | Decision::RunCron { .. } => {
            jobs::text(world, decision)
        }
        Decision::DropToken { id } => format!("drop token {id}"),
    }
}

fn with(devices: &[String]) -> String {
    if devices.is_empty() { String::new() } else { format!(" with {}", devices.join(", ")) }
}

fn slot_text(world: &World, slot: Slot) -> String {
    match slot {
        Slot::Replica(_) => slot.to_string(),
        Slot::Node(id) => world.store.node(id).map_or("(gone)".into(), |node| node.facts.hostname.clone()),
    }
}

fn tasks(world: &World, all: bool, output: &mut String) {
    let shown = |task: &&Task| all || !task.observed.state.is_terminal();
    for service in world.store.services() {
        for task in world.store.tasks_of_service(service.id).filter(shown) {
            let slot = slot_text(world, task.slot);
            let host = task.node.and_then(|id| world.store.node(id)).map_or("-", |node| &node.facts.hostname);
            let wanted = match task.desired {
                _ if task.observed.state.is_terminal() => "",
                DesiredState::Running => "",
                DesiredState::Standby => " (stands by)",
                DesiredState::Stopped => " (to stop)",
            };
            let health = match task.observed.health {
                Health::None => String::new(),
                health => format!(" {health:?}"),
            };
            writeln!(
                output,
                "  {}.{slot} t{} template {} {host} {}{health}{wanted}",
                service.spec.name, task.id.0, task.template.0, task.observed.state
            )
            .expect("text");
        }
    }
}
