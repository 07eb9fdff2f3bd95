//! Agents as text: each file in `tests/scripts` is a story, with what the agent does after every line of it.
//!
//! `UPDATE=1 cargo test -p agent-core --test scripts` writes what happens now; the diff is the review.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![expect(clippy::disallowed_methods, reason = "the test reads its scripts; the crate does not")]

mod world;

use std::{fmt::Write, fs, path::Path, sync::Arc, time::Duration};

use agent_core::{
    engine::{Cause, EngineErrorKind},
    event::Event,
};
use model::{
    exec::{Exec, Work},
    id::TaskId,
    node::session::{FetchWish, LogOptions, ManagerAddress, ManagerMessage},
    registry::DefaultRegistry,
    service::{
        ImagePin, RestartCondition, RestartPolicy,
        container::{ContainerSpec, Mount, MountSource, PullPolicy},
        probe::{Check, Diagnosis, DiagnosisBy, Probe},
        task::{DesiredState, Health},
    },
    volume::{DataTask, DataWork},
};
use world::{World, assignment, print};

#[test]
fn every_script_tells_what_happens() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty());
    let mut differing = Vec::new();
    for path in paths {
        let expected = fs::read_to_string(&path).unwrap();
        // No decision may depend on words, so messages are printed as their reasons.
        model::status::scramble_messages(true);
        let actual = play(&expected);
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, actual).unwrap();
        } else if actual != expected {
            differing.push(format!("{}:\n{actual}", path.display()));
        }
    }
    assert!(differing.is_empty(), "scripts differ; this happens now:\n{}", differing.join("\n"));
}

#[test]
fn an_agent_leaves_a_manager_of_an_unsupported_protocol() {
    let mut world = World::new(1);
    world.connect();
    let (protocol, heartbeat) = (model::node::session::PROTOCOL - 1, Duration::from_secs(1));
    world.say(ManagerMessage::Welcome { protocol, fence: world.fence, heartbeat, managers: Vec::new() });
    assert!(!world.agent.is_in_session() && world.connection.is_none());
}

#[test]
fn events_add_no_timers_to_a_task_that_waits() {
    let mut world = World::new(1);
    let script = include_str!("scripts/lost-volume.txt").lines().take_while(|line| *line != "state");
    for line in script.filter(|line| !line.starts_with([' ', '#'])) {
        command(&mut world, &Vec::from_iter(line.split(' ')));
    }
    for _ in 0..10 {
        world.advance(Duration::from_millis(10));
        world.engine_up();
        world.run();
    }
    let end = world.now + Duration::from_secs(2);
    let mut wakes = 0;
    while let Some(at) = world.agent.poll_timeout().filter(|at| *at <= end && wakes < 100) {
        world.advance(at.since(world.now));
        wakes += 1;
    }
    assert!((10..30).contains(&wakes), "woken {wakes} times in 2 s");
}

#[test]
fn an_answer_that_is_older_than_a_list_brings_no_container_back() {
    let mut world = World::new(1);
    let start = "engine up,session,want 1,assign,stored,answer,carry-out";
    let loss = "engine down,lose-containers,engine up,hear,run";
    for line in start.split(',').chain(loss.split(',')) {
        command(&mut world, &Vec::from_iter(line.split(' ')));
    }
    assert_eq!(world.container_of(1).as_deref(), Some("c2"));
}

#[test]
fn a_task_that_was_dropped_and_brought_back_stays_ended_after_a_restart() {
    let mut world = World::new(1);
    let end = "engine up,session,want 1 restart=none,assign,run,die 1 0,run";
    let back = "drop 1,assign,want 1 restart=none,assign,run";
    let restart = "lose-containers,restart,engine up,session,assign,run";
    for line in [end, back, restart].into_iter().flat_map(|lines| lines.split(',')) {
        command(&mut world, &Vec::from_iter(line.split(' ')));
    }
    assert_eq!(world.container_of(1), None);
}

/// Lines that begin with a space are what happened; they are written anew. `#` and empty lines stay.
fn play(script: &str) -> String {
    let mut world = World::new(1);
    world.log.clear();
    let mut out = String::new();
    for line in script.lines().filter(|line| !line.starts_with(' ')) {
        writeln!(out, "{line}").unwrap();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        if words[0] == "state" {
            for (task, observed) in world.agent.tasks() {
                writeln!(out, "  {} {}", task.0, print::state(observed)).unwrap();
            }
            continue;
        }
        command(&mut world, &words);
        for action in std::mem::take(&mut world.log) {
            if let Some(text) = print::action(&action) {
                writeln!(out, "  {text}").unwrap();
            }
        }
    }
    out
}

fn command(world: &mut World, words: &[&str]) {
    let number = |index: usize| words[index].parse::<u64>().unwrap();
    match words[0] {
        "session" => world.open_session(),
        "grant" => {
            let password = model::registry::Secret::new("secret");
            let login = words.get(2).map(|name| model::registry::Login::Password {
                username: (*name).into(),
                password: password.clone(),
            });
            world.say(ManagerMessage::PullGranted { pull: TaskId(number(1)), login, from: None });
        }
        "registry" => {
            world.registry = match words[1] {
                "none" => DefaultRegistry::Disabled,
                host => DefaultRegistry::Host(host.into()),
            };
        }
        "fetch" | "look-for" | "fetch-always" => {
            let registry = world.registry.clone();
            let pull = match words[0] {
                "fetch" => PullPolicy::Missing,
                "look-for" => PullPolicy::Never,
                _ => PullPolicy::Always,
            };
            let (binds, words): (Vec<&str>, Vec<&str>) = words.iter().partition(|word| word.starts_with('/'));
            let wish = |pair: &[&str]| FetchWish {
                fetch: TaskId(pair[0].parse().unwrap()),
                service: model::id::ServiceId(1),
                image: pair[1].into(),
                pull,
                pin: None,
                ids: Vec::new(),
                registry: registry.clone(),
                binds: binds.iter().map(ToString::to_string).collect(),
            };
            world.say(ManagerMessage::Fetch(words[1..].chunks(2).map(wish).collect()));
        }
        "queue" => world.say(ManagerMessage::PullQueued { pull: TaskId(number(1)) }),
        "manual-grants" => world.grants_pulls = false,
        "connect" => world.connect(),
        "welcome" => world.welcome(),
        "hang-up" => world.close_session(),
        "redirect" => world.say(ManagerMessage::Redirect {
            leader: Some(ManagerAddress { id: model::id::MemberId(2), address: words[1].into() }),
            managers: (words[2..]
                .iter()
                .map(|it| ManagerAddress { id: model::id::MemberId(3), address: (*it).into() }))
            .collect(),
        }),
        "older-session" => {
            world.fence.session -= 2;
            world.open_session();
        }
        "same-session" => {
            world.fence.session -= 1;
            world.open_session();
        }
        "refuse" => world.say(ManagerMessage::Refused { message: "removed".into(), again: None }),
        "want" => want(world, number(1), &words[2..]),
        "drop" => {
            world.desired.remove(&TaskId(number(1)));
        }
        "assign" => world.assign(),
        "assign-again" => {
            world.fence.sequence -= 1;
            world.assign();
        }
        "stored" => world.store_all(),
        "engine" if words[1] == "up" => world.engine_up(),
        "engine" if words[1] == "locks" => world.engine.locked = words.get(2).map(ToString::to_string),
        "engine" if words[1] == "awakes" => world.engine_awakes(),
        "engine" => world.engine_down(),
        "power-off" => world.engine.power_off(world.now),
        "volumes" => world.feed(Event::EngineVolumes(words[1..].iter().map(ToString::to_string).collect())),
        "lose-containers" => world.engine.containers.clear(),
        "missing" => world.engine.missing.push(words[1].into()),
        "answer" => (0..words.get(1).map_or(1, |n| n.parse().unwrap())).for_each(|_| world.answer_one()),
        "carry-out" => world.carry_out_one(),
        "hear" => world.hear_answers(),
        "fail" => world.fail_one(kind(words[1]), &words[2..].join(" "), false),
        "lose-answer" => world.fail_one(kind(words[1]), &words[2..].join(" "), true),
        "run" => world.run(),
        "advance" => world.advance(Duration::from_millis(number(1))),
        // No timer is served meanwhile.
        "sleep" => world.now = world.now + Duration::from_millis(number(1)),
        "restart" if words.get(1) == Some(&"while-hung") => world.restart_while_hung(),
        "restart" => world.restart(),
        "lose-ledger" => world.ledger = agent_core::state::stored::Stored::default(),
        "mute" => world.mute = true,
        "die" => {
            let container = world.container_of(number(1)).unwrap();
            // So many milliseconds after a signal, of which only a list tells.
            let after = words.get(3).map(|after| after.parse().unwrap());
            world.engine.containers.get_mut(&container).unwrap().ms_after_signal = after;
            world.engine.end(&container, number(2).try_into().unwrap(), world.now);
            world.deliver_events();
        }
        // Of a container that has ended, as the event stream of a busy engine tells it.
        "memory" | "signal" => {
            use agent_core::engine::Change;
            let labels = world.engine.containers[words[1]].labels;
            let change = if words[0] == "memory" { Change::OutOfMemory } else { Change::Signalled };
            world.feed(Event::EngineChanged(agent_core::engine::ContainerChange {
                id: words[1].into(),
                labels,
                change,
            }));
        }
        // What the log of a container names: of one that died the engine tells it with the end.
        "prints" => {
            let container = world.container_of(number(1)).unwrap();
            world.engine.containers.get_mut(&container).unwrap().cause = Some(cause(&words[2..]));
        }
        // The same of a container whose end was told without it.
        "printed" => {
            let (id, change) = (words[1].to_owned(), agent_core::engine::Change::Cause(cause(&words[2..])));
            let labels = world.engine.containers[&id].labels;
            world.feed(Event::EngineChanged(agent_core::engine::ContainerChange { id, labels, change }));
        }
        "health" => {
            let container = world.container_of(number(1)).unwrap();
            let labels = world.engine.containers[&container].labels;
            let health = match words[2] {
                "unhealthy" | "untold" => Health::Unhealthy,
                "unready" => Health::Unready,
                _ => Health::Healthy,
            };
            let checked = world.engine.containers.get_mut(&container).unwrap();
            (checked.health, checked.check) = (health, words[3..].join(" "));
            if words[2] == "untold" {
                return;
            }
            let change = agent_core::engine::Change::Health(health);
            world.feed(Event::EngineChanged(agent_core::engine::ContainerChange {
                id: container,
                labels,
                change,
            }));
        }
        "probe-ok" => world.answer_probe(words[1], Ok(())),
        "probe-fails" => world.answer_probe(words[1], Err(words[2..].join(" "))),
        "probe-skipped" => {
            let (probe, _) = world.probes.pop_front().unwrap();
            world.feed(Event::ProbeSkipped { probe });
        }
        "destroy" => {
            let container = world.container_of(number(1)).unwrap();
            let call = agent_core::engine::EngineCall::Remove {
                container,
                keep: None,
                force: true,
                volumes: agent_core::engine::DiscardVolumes::All,
            };
            world.engine.call(&call, world.now).unwrap();
            world.deliver_events();
        }
        "foreign" => {
            let container = world.container_of(number(1)).unwrap();
            world.engine.containers.get_mut(&container).unwrap().labels.node = model::id::NodeId(99);
        }
        "tells-late" => world.tells_late = true,
        "tell" => world.tell_one(),
        "resolve" => {
            let registry = world.registry.clone();
            world.say(ManagerMessage::ResolveImage {
                image: words[1].into(),
                registry,
                current: false,
                login: None,
            });
        }
        "load" => {
            let task = DataTask::Restore { snapshot: "latest".into(), replace: true };
            let work = DataWork { task, hook: Some("mariadb".into()), ..DataWork::default() };
            let exec = Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() });
            world.say(ManagerMessage::OpenExec { stream: 1, task: TaskId(number(1)), exec });
        }
        "loaded" => world.feed(Event::ReadEnded { container: world.container_of(number(1)).unwrap() }),
        "logs" => world.say(ManagerMessage::OpenLogs {
            stream: 1,
            task: TaskId(number(1)),
            options: LogOptions::default(),
        }),
        "shutdown" => world.feed(Event::ShutdownRequested { hold: Duration::from_secs(30) }),
        other => panic!("no command {other}"),
    }
}

fn want(world: &mut World, task: u64, options: &[&str]) {
    let mut wanted = assignment(task);
    wanted.registry = world.registry.clone();
    let mut spec = ContainerSpec { image: "app:1".into(), ..Default::default() };
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("image", image) => spec.image = image.into(),
            ("volume", name) => {
                let (source, target) = (MountSource::Volume(name.into()), "/data".into());
                spec.mounts.push(Mount {
                    source,
                    target,
                    read_only: false,
                    cache: false,
                    shared: false,
                    subpath: String::new(),
                    propagation: Default::default(),
                });
            }
            ("required", name) => wanted.required_volumes.push(name.into()),
            ("replica", _) => wanted.is_replica = true,
            ("hook", _) => wanted.slot = model::service::Slot::HOOK,
            ("restored", _) => wanted.is_restored = true,
            ("stopped", _) => wanted.desired = DesiredState::Stopped,
            ("pull", "never") => spec.pull = PullPolicy::Never,
            ("pull", _) => spec.pull = PullPolicy::Always,
            ("digest", digest) => wanted.pin = Some(ImagePin::Digest(digest.into())),
            ("also", id) => wanted.ids.push(id.into()),
            ("local", id) => wanted.pin = Some(ImagePin::LocalId(id.into())),
            ("service", id) => {
                wanted.service = model::id::ServiceId(id.parse().unwrap());
                wanted.service_name = format!("service{id}");
            }
            ("standby", _) => wanted.desired = DesiredState::Standby,
            ("switch", only) => {
                let told = |what: &str| Diagnosis {
                    by: DiagnosisBy::Exec(vec![what.into()]),
                    within: Duration::ZERO,
                };
                (spec.on_standby, spec.on_resume) = (Some(told("pause")), Some(told("resume")));
                spec.on_standby.take_if(|_| only == "resume");
                spec.on_resume.take_if(|_| only == "standby");
            }
            ("warm-up", count) => {
                let probe = Probe { successes: count.parse().unwrap(), ..probe("warm-up").unwrap() };
                spec.probes.warm_up = Some(probe);
            }
            ("startup", _) => spec.probes.startup = probe("startup"),
            ("readiness", _) => spec.probes.readiness = probe("readiness"),
            ("liveness", _) => spec.probes.liveness = probe("liveness"),
            ("diagnose", _) => {
                let by = DiagnosisBy::Signal("SIGQUIT".into());
                spec.probes.diagnosis = Some(Diagnosis { by, within: Duration::ZERO });
            }
            ("remedy", _) => {
                let by = DiagnosisBy::Exec(vec!["flush".into()]);
                spec.probes.remedy = Some(Diagnosis { by, within: Duration::ZERO });
            }
            ("restart", "none") => wanted.restart.condition = RestartCondition::None,
            ("restart", _) => wanted.restart.condition = RestartCondition::OnFailure,
            ("max", n) => {
                wanted.restart =
                    RestartPolicy { max_attempts: Some(n.parse().unwrap()), ..wanted.restart.clone() };
            }
            ("window", ms) => wanted.restart.window = Duration::from_millis(ms.parse().unwrap()),
            other => panic!("no option {other:?}"),
        }
    }
    wanted.container = Arc::new(spec);
    world.desired.insert(TaskId(task), wanted);
}

fn probe(word: &str) -> Option<Probe> {
    Some(Probe::of(Check::Exec(vec![word.to_owned()])))
}

fn kind(text: &str) -> EngineErrorKind {
    use EngineErrorKind as E;
    match text {
        "not-found" => E::NotFound,
        "conflict" => E::Conflict,
        "pull-failed" => E::ImagePullFailed,
        "image-missing" => E::ImageMissing,
        "image-denied" => E::ImageDenied,
        "pull-blocked" => E::PullBlocked,
        "port-taken" => E::PortTaken,
        "volume-in-use" => E::InUse,
        "mount-missing" => E::MountMissing,
        "invalid" => E::Invalid,
        "unavailable" => E::Unavailable,
        "timeout" => E::Timeout,
        _ => E::Other,
    }
}

fn cause(words: &[&str]) -> Cause {
    match words.last().and_then(|last| last.strip_prefix("SIG")) {
        Some(signal) => Cause { error: None, signal: Some(signal.into()) },
        None => Cause { error: Some(words.join(" ")), signal: None },
    }
}
