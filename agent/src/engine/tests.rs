//! Against a real Docker Engine in a laboratory of its own.

use std::{
    collections::BTreeSet,
    os::unix::net::UnixListener,
    sync::{Arc, LazyLock},
    time::Duration,
};

use agent_core::{
    engine::{
        AttemptId, Cause, Change, ContainerRequest, ContainerStatus, ContainerView, EngineCall,
        EngineErrorKind, OpOutcome,
        labels::{Labels, container_name},
    },
    event::Event,
};
use futures_util::StreamExt as _;
use model::{
    id::{ClusterId, NodeId, ServiceId, TaskId},
    node::session::{Assignment, LogFrame, LogOptions},
    registry::DefaultRegistry,
    service::{
        ImagePin, RestartPolicy, Slot, TemplateVersion,
        container::{
            ContainerSpec, Healthcheck, Mount, MountSource, PortSpec, Protocol, Resources, Tmpfs, Ulimit,
        },
        probe::{Diagnosis, DiagnosisBy},
        task::{DesiredState, Health},
    },
};
use tests::{
    hosts::Lab,
    image::{self, MIMIC_1, MIMIC_CHECKED},
    require::{LAB, can_run},
    shell::{SHELL, shell_archive},
    wait,
};
use tokio::sync::mpsc;

use super::{Engine, Parts, watch};
use crate::{
    attempts::{Attempts, Line, What},
    engine::mounts::hold::Holds,
    files::Files,
    kept::keeper::Keeper,
    logs::{self, Wanted},
    ours::Ours,
};

/// For one thing to happen on a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);
const OURS: Ours = Ours { cluster: ClusterId(1), node: NodeId(2) };

/// One host for all tests of this process; each test has tasks of its own.
static HOST: LazyLock<Lab> = LazyLock::new(|| {
    let lab = Lab::start(1).expect("a host with an engine");
    lab.host(0).engine().load(&image::mimic_archive().expect("the mimic's image")).expect("the image loads");
    lab
});

fn engine() -> Engine {
    Engine::new(&HOST.host(0).engine().url())
}

fn run(test: &str, work: impl AsyncFnOnce()) {
    if can_run(&format!("agent: {test}"), &LAB) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(work());
    }
}

fn request(task: u64, spec: ContainerSpec) -> ContainerRequest {
    let spec = Arc::new(spec);
    let assignment = Assignment {
        task: TaskId(task),
        service: ServiceId(3),
        service_name: "web".into(),
        slot: Slot::Replica(1),
        template: TemplateVersion(1),
        desired: DesiredState::Running,
        container: spec.clone(),
        restart: RestartPolicy::default(),
        is_replica: false,
        is_restored: false,
        target_ports: Vec::new(),
        required_volumes: Vec::new(),
        previous_image: None,
        pin: None,
        ids: Vec::new(),
        data: Default::default(),
        devices: Vec::new(),
        registry: DefaultRegistry::default(),
        node: OURS.node,
        node_name: "host".into(),
    };
    ContainerRequest {
        name: container_name(&assignment, 1),
        image: spec.image.clone(),
        hostname: None,
        env: spec.env.clone(),
        labels: Labels::of(OURS.cluster, &assignment, 1).render(&assignment),
        files: None,
        data: Default::default(),
        devices: Vec::new(),
        networks: Vec::new(),
        required_volumes: Vec::new(),
        spec,
    }
}

fn mimic() -> ContainerSpec {
    ContainerSpec { image: MIMIC_1.into(), stop_grace: Some(Duration::from_secs(5)), ..Default::default() }
}

async fn create(engine: &Engine, task: u64, spec: ContainerSpec) -> String {
    match engine.call(EngineCall::Create(Box::new(request(task, spec)))).await {
        Ok(OpOutcome::Created { id }) => id,
        other => panic!("expected a container, got {other:?}"),
    }
}

async fn view(engine: &Engine, call: EngineCall) -> ContainerView {
    match engine.call(call).await {
        Ok(OpOutcome::Container(view)) => view,
        other => panic!("expected a container, got {other:?}"),
    }
}

async fn refused(engine: &Engine, call: EngineCall) -> EngineErrorKind {
    engine.call(call).await.expect_err("it is refused").kind
}

#[test]
fn the_next_agent_sends_no_second_stop_signal_and_keeps_the_grace() {
    run("one stop signal", async || {
        let directory = tempfile::tempdir().unwrap();
        let agent = || {
            let mut engine = engine();
            Arc::get_mut(&mut engine.0).unwrap().images = Some(super::Images::new(directory.path(), 100));
            engine
        };
        let spec = ContainerSpec { env: [("MIMIC_IGNORE_TERM".into(), "1".into())].into(), ..mimic() };
        let id = create(&agent(), 9, spec).await;
        view(&agent(), EngineCall::Start { container: id.clone() }).await;
        let said = |words| HOST.host(0).engine().docker(&["logs", &id]).unwrap().matches(words).count();
        wait::until_true("its start", PATIENCE, || said("listening") == 1).unwrap();
        let stop =
            |seconds| EngineCall::Stop { container: id.clone(), grace: Some(Duration::from_secs(seconds)) };
        let note = directory.path().join("signalled").join(&id);
        let is_noted = async {
            while !note.metadata().is_ok_and(|it| it.len() > 0) {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let (first, next) = (agent(), agent());
        tokio::select! {
            ended = first.call(stop(60)) => panic!("{ended:?}"),
            () = is_noted => {}
        }
        let waited = tokio::time::timeout(Duration::from_secs(1), next.call(stop(60))).await;
        assert!(waited.is_err() && said("SIGTERM ignored") == 1, "{waited:?}");
        assert!(matches!(view(&next, stop(1)).await.status, ContainerStatus::Ended { .. }));
        next.call(EngineCall::Remove {
            container: id.clone(),
            keep: None,
            force: true,
            volumes: agent_core::engine::DiscardVolumes::All,
        })
        .await
        .unwrap();
        assert!(!note.exists());
    });
}

#[test]
fn a_container_is_made_started_stopped_and_removed() {
    run("a container's life", async || {
        let engine = engine();
        let id = create(&engine, 10, mimic()).await;
        let created = view(&engine, EngineCall::Inspect { container: request(10, mimic()).name }).await;
        assert_eq!((created.id.as_str(), &created.status), (id.as_str(), &ContainerStatus::Created));
        assert_eq!(created.labels.task, TaskId(10));
        let started = view(&engine, EngineCall::Start { container: id.clone() }).await;
        assert!(
            matches!(started.status, ContainerStatus::Running { health: Health::None, .. }),
            "{started:?}"
        );
        let stop = EngineCall::Stop { container: id.clone(), grace: Some(Duration::from_secs(5)) };
        let stopped = view(&engine, stop.clone()).await;
        assert!(matches!(stopped.status, ContainerStatus::Ended { .. }), "{stopped:?}");
        assert_eq!(view(&engine, stop).await.status, stopped.status);
        assert_eq!(
            engine
                .call(EngineCall::Remove {
                    container: id.clone(),
                    keep: None,
                    force: true,
                    volumes: agent_core::engine::DiscardVolumes::All
                })
                .await,
            Ok(OpOutcome::Done)
        );
        assert_eq!(
            refused(&engine, EngineCall::Inspect { container: id.clone() }).await,
            EngineErrorKind::NotFound
        );
        assert_eq!(
            refused(
                &engine,
                EngineCall::Remove {
                    container: id,
                    keep: None,
                    force: true,
                    volumes: agent_core::engine::DiscardVolumes::All
                }
            )
            .await,
            EngineErrorKind::NotFound
        );
    });
}

#[test]
fn a_second_container_of_one_attempt_is_a_conflict() {
    run("a conflict", async || {
        let engine = engine();
        create(&engine, 20, mimic()).await;
        let again = EngineCall::Create(Box::new(request(20, mimic())));
        assert_eq!(refused(&engine, again).await, EngineErrorKind::Conflict);
    });
}

#[test]
fn what_cannot_run_is_refused_by_kind() {
    run("refusals", async || {
        let engine = engine();
        let make = |task, spec| EngineCall::Create(Box::new(request(task, spec)));
        let missing = ContainerSpec { image: "orch/absent:1".into(), ..mimic() };
        assert_eq!(refused(&engine, make(30, missing)).await, EngineErrorKind::ImageMissing);
        let bind = Mount {
            source: MountSource::Bind("/nowhere/at/all".into()),
            target: "/data".into(),
            read_only: true,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        let unbound = ContainerSpec { mounts: vec![bind], ..mimic() };
        let error = engine.call(make(31, unbound)).await.unwrap_err();
        assert_eq!(error.kind, EngineErrorKind::BindMissing);
        assert!(error.message.contains("/nowhere/at/all"), "{error:?}");
        let of_size = |size: &str| {
            let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", size)];
            let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
            let (name, driver) = (format!("orch-test-{}", std::process::id()), "local".into());
            let source = MountSource::Remote { name, driver, options };
            let mount = Mount {
                source,
                target: "/data".into(),
                read_only: true,
                cache: false,
                shared: false,
                subpath: String::new(),
                propagation: Default::default(),
            };
            ContainerSpec { mounts: vec![mount], ..mimic() }
        };
        create(&engine, 35, of_size("size=1m")).await;
        create(&engine, 36, of_size("size=1m")).await;
        assert_eq!(refused(&engine, make(37, of_size("size=9m"))).await, EngineErrorKind::MountMissing);
        let absent = ContainerSpec { command: vec!["/absent".into()], ..mimic() };
        let id = create(&engine, 32, absent).await;
        assert_eq!(refused(&engine, EngineCall::Start { container: id }).await, EngineErrorKind::Invalid);
        let port = ContainerSpec {
            ports: vec![PortSpec { target: 8080, published: 18_080, protocol: Protocol::Tcp, address: None }],
            ..mimic()
        };
        let first = create(&engine, 33, port.clone()).await;
        let second = create(&engine, 34, port).await;
        let bound = view(&engine, EngineCall::Start { container: first }).await;
        assert_eq!(bound.ports.len(), 1);
        assert_eq!((bound.ports[0].target, bound.ports[0].published), (8080, 18_080));
        assert_eq!(
            refused(&engine, EngineCall::Start { container: second }).await,
            EngineErrorKind::PortTaken
        );
    });
}

#[test]
fn an_image_is_resolved_here_or_refused_with_what_the_registry_said() {
    run("images", async || {
        let engine = engine();
        let local = engine
            .call(EngineCall::ResolveImage {
                image: MIMIC_1.into(),
                registry: DefaultRegistry::default(),
                current: true,
                login: None,
            })
            .await;
        let Ok(OpOutcome::Resolved(ImagePin::LocalId(id))) = local else { panic!("{local:?}") };
        assert!(id.starts_with("sha256:"), "{id}");
        let nowhere = "127.0.0.1:9/absent:1".to_owned();
        let registry = DefaultRegistry::Disabled;
        let ask = EngineCall::ResolveImage { image: nowhere.clone(), registry, current: false, login: None };
        let unresolved = engine.call(ask).await.unwrap_err();
        assert!(unresolved.message.contains("127.0.0.1:9"), "{unresolved:?}");
        assert_eq!(
            refused(&engine, EngineCall::Pull { image: nowhere, login: None, from: None }).await,
            EngineErrorKind::ImagePullFailed
        );
    });
}

#[test]
fn a_spec_reaches_the_engine_whole_with_what_is_always_set() {
    run("a spec", async || {
        let spec = ContainerSpec {
            env: [("A".to_owned(), "b=c".to_owned())].into(),
            resources: Resources { cpu_limit_millis: 500_000, memory_limit: 64 << 20, ..Default::default() },
            init: true,
            read_only: true,
            ulimits: vec![Ulimit { name: "nofile".into(), soft: 1_000, hard: 2_000 }],
            mounts: vec![
                Mount {
                    source: MountSource::Volume("orch-vol".into()),
                    target: "/v".into(),
                    read_only: false,
                    cache: false,
                    shared: false,
                    subpath: String::new(),
                    propagation: Default::default(),
                },
                Mount {
                    source: MountSource::Tmpfs(Tmpfs {
                        size: 1 << 20,
                        mode: 0o700,
                        exec: true,
                        uid: Some(1_000),
                        ..Tmpfs::default()
                    }),
                    target: "/t".into(),
                    read_only: false,
                    cache: false,
                    shared: false,
                    subpath: String::new(),
                    propagation: Default::default(),
                },
            ],
            healthcheck: Some(Healthcheck { test: vec!["NONE".into()], ..Default::default() }),
            stop_signal: Some("SIGINT".into()),
            workdir: Some("/tmp".into()),
            ..mimic()
        };
        let engine = engine();
        let (sender, mut events) = mpsc::channel(100);
        let watcher = tokio::spawn(watch(engine.clone(), OURS, [].into(), Keeper::new().0, sender));
        next(&mut events, |event| matches!(event, Event::EngineUp(_)).then_some(())).await;
        let id = create(&engine, 50, spec).await;
        watcher.abort();
        let inspect = |template: &str| HOST.host(0).engine().inspect(&id, template).unwrap();
        assert_eq!(inspect("{{.HostConfig.Memory}} {{.HostConfig.MemorySwap}}"), "67108864 67108864");
        assert_eq!(inspect("{{.HostConfig.PidsLimit}}"), "4096");
        assert_ne!(inspect("{{.HostConfig.NanoCpus}}"), "0");
        assert_eq!(inspect("{{.HostConfig.RestartPolicy.Name}}"), "no");
        assert_eq!(inspect("{{.HostConfig.SecurityOpt}}"), "[no-new-privileges]");
        assert_eq!(inspect("{{.HostConfig.LogConfig}}"), "{json-file map[max-file:3 max-size:10485760]}");
        assert_eq!(inspect("{{.HostConfig.Init}} {{.HostConfig.ReadonlyRootfs}}"), "true true");
        assert_eq!(inspect("{{len .HostConfig.Mounts}} {{len .HostConfig.Ulimits}}"), "1 1");
        assert_eq!(inspect("{{.HostConfig.Tmpfs}}"), "map[/t:rw,exec,size=1048576,mode=700,uid=1000]");
        assert_eq!(
            inspect("{{.Config.StopSignal}} {{.Config.StopTimeout}} {{.Config.WorkingDir}}"),
            "SIGINT 5 /tmp"
        );
        assert!(inspect("{{.Config.Env}}").contains("A=b=c"));
        assert_eq!(inspect("{{.Config.Healthcheck.Test}}"), "[NONE]");
        view(&engine, EngineCall::Start { container: id.clone() }).await;
    });
}

#[test]
fn the_local_log_driver_starts_with_one_file() {
    run("a log of one file", async || {
        let mut spec = mimic();
        spec.log.max_files = 1;
        spec.runtime.log_driver =
            Some(model::service::runtime::LogDriver { name: "local".into(), options: [].into() });
        let engine = engine();
        let container = create(&engine, 51, spec).await;
        view(&engine, EngineCall::Start { container }).await;
    });
}

#[test]
fn logs_of_old_and_new_containers_come_in_order_and_end() {
    run("logs", async || {
        let engine = engine();
        let failing =
            ContainerSpec { env: [("MIMIC_FAIL_INIT".to_owned(), "3".to_owned())].into(), ..mimic() };
        let old = create(&engine, 60, failing).await;
        view(&engine, EngineCall::Start { container: old.clone() }).await;
        let new = create(&engine, 61, mimic()).await;
        view(&engine, EngineCall::Start { container: new.clone() }).await;
        let (sender, mut frames) = mpsc::channel(100);
        let place = tempfile::tempdir().unwrap();
        let attempts = Attempts::new(place.path());
        let line = |text: &str| Line { stderr: false, text: format!("2026-01-01T00:00:00Z {text}").into() };
        let first = AttemptId { task: TaskId(60), number: 1 };
        attempts.keep(first, What::Output, &[line("of the first attempt")]).unwrap();
        attempts.keep(first, What::Diagnosis, &[line("hung")]).unwrap();
        attempts.keep(AttemptId { number: 2, ..first }, What::Output, &[line("just removed")]).unwrap();
        let wanted = Wanted {
            stream: 1,
            task: TaskId(60),
            containers: vec![(2, "absent".to_owned()), (3, old), (4, new.clone())],
            options: LogOptions { follow: true, ..Default::default() },
        };
        let pouring = tokio::spawn({
            let (engine, attempts) = (engine.clone(), attempts.clone());
            async move { logs::pour(&engine, &attempts, wanted, &sender).await }
        });
        let mut text = String::new();
        while !text.contains("starting") {
            match tokio::time::timeout(PATIENCE, frames.recv()).await.unwrap() {
                Some(LogFrame::Data { bytes, .. }) => text.push_str(&String::from_utf8_lossy(&bytes)),
                other => panic!("{other:?} after {text}"),
            }
        }
        assert!(text.starts_with("of the first attempt\nhung\njust removed\n"), "{text}");
        engine
            .call(EngineCall::Remove {
                container: new,
                keep: None,
                force: true,
                volumes: agent_core::engine::DiscardVolumes::All,
            })
            .await
            .unwrap();
        let end = loop {
            match tokio::time::timeout(PATIENCE, frames.recv()).await.unwrap() {
                Some(LogFrame::Data { .. }) => {}
                other => break other,
            }
        };
        assert!(matches!(end, Some(LogFrame::End(_))), "{end:?}");
        pouring.await.unwrap();
    });
}

/// Docker 20.10 ends such a follower after the lines that were there when it was opened.
#[test]
fn a_follower_that_is_behind_gets_the_last_lines_of_a_container() {
    run("a follower behind", async || {
        let engine = engine();
        HOST.host(0).engine().load(&shell_archive().unwrap()).unwrap();
        let script = "trap 'seq 1000; exit' TERM; seq 60000; echo waiting; while :; do sleep 0.1; done";
        let args = ["sh", "-c", script].map(str::to_owned).into();
        let id = create(&engine, 63, ContainerSpec { image: SHELL.into(), args, ..mimic() }).await;
        view(&engine, EngineCall::Start { container: id.clone() }).await;
        let mut ahead = Box::pin(engine.log(&id, true, None, None).await.unwrap());
        while !ahead.next().await.unwrap().unwrap().1.ends_with(b"waiting\n") {}

        let mut behind = Box::pin(engine.log(&id, true, None, None).await.unwrap());
        behind.next().await.unwrap().unwrap();
        HOST.host(0).engine().docker(&["stop", &id]).unwrap();
        assert_eq!(behind.map(Result::unwrap).count().await, 61_000);
    });
}

/// The engine's follower goes on with the newest file, also where those before it are still there.
#[test]
fn a_follower_that_rotation_overtakes_gets_all_lines_or_is_told() {
    run("a follower overtaken", async || {
        let engine = engine();
        HOST.host(0).engine().load(&shell_archive().unwrap()).unwrap();
        // About five files of the log.
        let say = "seq 60000; echo end";
        let script = format!("trap '{say}' USR1; echo ready; while :; do sleep 0.1; done");
        for (task, max_files) in [(64, 8), (65, 2)] {
            let args = ["sh", "-c", &script].map(str::to_owned).into();
            let mut spec = ContainerSpec { image: SHELL.into(), args, ..mimic() };
            (spec.log.max_size, spec.log.max_files) = (1 << 20, max_files);
            let id = create(&engine, task, spec).await;
            view(&engine, EngineCall::Start { container: id.clone() }).await;
            let mut follower = Box::pin(engine.log(&id, true, None, None).await.unwrap());
            follower.next().await.unwrap().unwrap();

            // Nobody reads meanwhile: this holds up the test's one thread.
            let docker = |args: &[&str]| HOST.host(0).engine().docker(args).unwrap();
            docker(&["kill", "--signal=USR1", &id]);
            let is_written = || docker(&["logs", "--tail=1", &id]).contains("end");
            wait::until_true("the last line", PATIENCE, is_written).unwrap();
            let mut lines = BTreeSet::new();
            while !lines.contains("end\n") {
                let (_, line) = follower.next().await.unwrap().unwrap();
                lines.insert(String::from_utf8_lossy(super::split_stamp(&line).1).into_owned());
            }
            let is_told = lines.contains(&format!("{}\n", super::MISSING));
            assert_eq!((lines.len() == 60_001, is_told), (max_files == 8, max_files == 2), "{}", lines.len());
        }
    });
}

/// The engine counts in whole seconds: what was read a moment ago would come again.
#[test]
fn lines_that_are_older_than_asked_for_do_not_come_again() {
    run("logs since", async || {
        let engine = engine();
        let failing =
            ContainerSpec { env: [("MIMIC_FAIL_INIT".to_owned(), "3".to_owned())].into(), ..mimic() };
        let id = create(&engine, 62, failing).await;
        view(&engine, EngineCall::Start { container: id.clone() }).await;
        let place = tempfile::tempdir().unwrap();
        let attempts = Attempts::new(place.path());
        let read = async |options: LogOptions| {
            let (sender, mut frames) = mpsc::channel(100);
            let wanted = Wanted { stream: 1, task: TaskId(62), containers: vec![(1, id.clone())], options };
            logs::pour(&engine, &attempts, wanted, &sender).await;
            let mut text = String::new();
            while let Some(LogFrame::Data { bytes, .. }) = frames.recv().await {
                text.push_str(&String::from_utf8_lossy(&bytes));
            }
            text
        };
        // Followed, it has ended when this returns.
        let all = read(LogOptions { follow: true, ..Default::default() }).await;
        assert!(all.contains("initialisation failed"), "{all}");
        let since = |span| LogOptions { since: Some(span), ..Default::default() };
        assert_eq!(read(since(Duration::ZERO)).await, "");
        assert_eq!(read(since(Duration::from_secs(600))).await, all, "without stamps, as it was asked for");
        let stamped = read(LogOptions { timestamps: true, ..since(Duration::from_secs(600)) }).await;
        assert!(stamped.len() > all.len() && stamped.starts_with("20"), "{stamped}");
    });
}

#[test]
fn removed_container_leaves_its_last_lines_and_what_its_diagnosis_printed() {
    run("last words", async || {
        let place = tempfile::tempdir().unwrap();
        let attempts = Attempts::new(place.path());
        let url = HOST.host(0).engine().url();
        let parts = Parts { attempts: Some(attempts.clone()), ..Parts::default() };
        let engine = Engine::of_node(&url, parts);
        let id = create(&engine, 70, mimic()).await;
        view(&engine, EngineCall::Start { container: id.clone() }).await;
        let attempt = AttemptId { task: TaskId(70), number: 2 };
        let diagnose = async |by: DiagnosisBy, within: u64| {
            let diagnosis = Diagnosis { by, within: Duration::from_millis(within) };
            let call = EngineCall::Diagnose { container: id.clone(), diagnosis, attempt, runs_on: false };
            engine.call(call).await.map_err(|error| error.message)
        };
        let program = |words: &[&str]| DiagnosisBy::Exec(words.iter().map(ToString::to_string).collect());
        diagnose(program(&["/no-such-program"]), 5_000).await.unwrap_err();
        let said = |what: What| {
            let kept = attempts.of(TaskId(70)).remove(&2).unwrap_or_default();
            let lines = if what == What::Output { kept.output } else { kept.diagnosis };
            lines.iter().map(|line| String::from_utf8_lossy(&line.text).into_owned()).collect::<Vec<_>>()
        };
        let diagnosis = said(What::Diagnosis);
        assert!(diagnosis[0].contains("diagnosis: /no-such-program ended with 12"), "{diagnosis:?}");
        diagnose(program(&["/mimic"]), 1).await.unwrap_err();
        let diagnosis = said(What::Diagnosis);
        assert!(diagnosis[0].contains("/mimic did not end within 1ms"), "{diagnosis:?}");
        assert_eq!(diagnose(program(&["/mimic"]), 5_000).await.unwrap_err(), "/mimic ended with 1");
        let diagnosis = said(What::Diagnosis);
        assert!(diagnosis[0].contains("/mimic ended with 1"), "{diagnosis:?}");
        assert!(diagnosis.iter().any(|line| line.contains("cannot listen")), "{diagnosis:?}");
        diagnose(program(&["/mimic", "--help"]), 5_000).await.unwrap();
        diagnose(DiagnosisBy::Signal("SIGTERM".to_owned()), 1_000).await.unwrap();
        engine
            .call(EngineCall::Remove {
                container: id.clone(),
                keep: Some(attempt),
                force: true,
                volumes: agent_core::engine::DiscardVolumes::All,
            })
            .await
            .unwrap();
        let output = said(What::Output);
        assert!(output.iter().any(|line| line.starts_with("20") && line.contains("starting")), "{output:?}");
        let gone = EngineCall::Diagnose {
            runs_on: false,
            container: id,
            diagnosis: Diagnosis { by: DiagnosisBy::Signal("SIGQUIT".to_owned()), within: Duration::ZERO },
            attempt,
        };
        assert_eq!(refused(&engine, gone).await, EngineErrorKind::NotFound);
    });
}

/// A container that prints this, works for so long and ends with 0.
fn printing(text: &str, work_ms: u64) -> ContainerSpec {
    let work = ["work", &work_ms.to_string(), "0"].map(str::to_owned);
    ContainerSpec { args: work.into_iter().chain([text.to_owned()]).collect(), ..mimic() }
}

#[test]
fn a_full_heap_is_read_from_the_log_of_a_container_that_lives_on() {
    run("a full heap", async || {
        let engine = engine();
        let text = "ERROR UT005023: java.lang.OutOfMemoryError: Java heap space";
        let id = create(&engine, 75, printing(text, 600_000)).await;
        let started = view(&engine, EngineCall::Start { container: id.clone() }).await;
        assert_eq!(started.cause, None, "nobody asked");
        let found = async {
            loop {
                if let Some(cause) = view(&engine, EngineCall::Inspect { container: id.clone() }).await.cause
                {
                    return cause;
                }
            }
        };
        let cause = tokio::time::timeout(PATIENCE, found).await.expect("it is printed in time");
        assert!(
            cause
                .message()
                .unwrap()
                .as_str()
                .starts_with("java.lang.OutOfMemoryError: Java heap space at 20"),
            "{cause:?}"
        );
        assert_eq!(cause.signal, None);
        engine
            .call(EngineCall::Remove {
                container: id,
                keep: None,
                force: true,
                volumes: agent_core::engine::DiscardVolumes::All,
            })
            .await
            .unwrap();
    });
}

/// Waits for the event that `wanted` picks out.
async fn next<T>(events: &mut mpsc::Receiver<Event>, wanted: impl Fn(&Event) -> Option<T>) -> T {
    let look = async {
        loop {
            let event = events.recv().await.expect("the watch goes on");
            if let Some(found) = wanted(&event) {
                return found;
            }
        }
    };
    tokio::time::timeout(PATIENCE, look).await.expect("the event comes in time")
}

fn changed(task: u64, change: Change) -> impl Fn(&Event) -> Option<()> {
    move |event| match event {
        Event::EngineChanged(seen) if seen.labels.task == TaskId(task) && seen.change == change => Some(()),
        _ => None,
    }
}

#[test]
fn a_container_that_the_engine_has_locked_holds_up_no_other() {
    run("locked", async || {
        let lab = Lab::start(1).unwrap();
        let host = lab.host(0).engine();
        host.load(&image::mimic_archive().unwrap()).unwrap();
        let engine = Engine::new(&host.url());
        let [locked, free] = [create(&engine, 75, mimic()).await, create(&engine, 76, mimic()).await];
        for container in [locked.clone(), free.clone()] {
            view(&engine, EngineCall::Start { container }).await;
        }
        // A copy whose reader stands still.
        let options = bollard::query_parameters::DownloadFromContainerOptions { path: "/mimic".into() };
        let mut copy = engine.client().await.unwrap().download_from_container(&locked, Some(options));
        futures_util::StreamExt::next(&mut copy).await.unwrap().unwrap();
        let listed = engine.containers(OURS).await.unwrap();
        let status = |id: &str| listed.iter().find(|view| view.id == id).map(|view| view.status.clone());
        assert_eq!(status(&locked), Some(ContainerStatus::Unknown));
        assert!(matches!(status(&free), Some(ContainerStatus::Running { .. })), "{listed:?}");
        let (used, of_locked, of_free) = tokio::join!(
            engine.usage(OURS, None),
            engine.answers_about(&locked),
            engine.answers_about(&free)
        );
        assert!(used.unwrap().iter().any(|used| used.usage.container == free));
        assert!(of_locked.is_err_and(|why| why.contains("did not answer")) && of_free.is_ok());
    });
}

#[test]
fn events_follow_the_list_and_both_come_again_after_the_engine_was_killed() {
    run("events", async || {
        // An engine of its own: it is killed here.
        let lab = Lab::start(1).unwrap();
        let host = lab.host(0).engine();
        host.load(&image::mimic_archive().unwrap()).unwrap();
        let engine = Engine::new(&host.url());
        let old = create(&engine, 70, mimic()).await;
        view(&engine, EngineCall::Start { container: old }).await;
        let (sender, mut events) = mpsc::channel(100);
        let watcher = tokio::spawn(watch(engine.clone(), OURS, [].into(), Keeper::new().0, sender));
        let up = next(&mut events, |event| match event {
            Event::EngineUp(facts) => Some(facts.clone()),
            _ => None,
        })
        .await;
        assert!(up.cpu_millis >= 1_000 && up.memory > 0 && !up.version.is_empty(), "{up:?}");
        let listed = |event: &Event| match event {
            Event::EngineListed { containers } => Some(containers.len()),
            _ => None,
        };
        assert_eq!(next(&mut events, listed).await, 1);
        let checked = create(&engine, 71, ContainerSpec { image: MIMIC_CHECKED.into(), ..mimic() }).await;
        next(&mut events, changed(71, Change::Created)).await;
        view(&engine, EngineCall::Start { container: checked.clone() }).await;
        next(&mut events, changed(71, Change::Started)).await;
        next(&mut events, changed(71, Change::Health(Health::Healthy))).await;
        host.docker(&["kill", &checked]).unwrap();
        next(&mut events, changed(71, Change::Died { code: 137 })).await;
        host.docker(&["rm", &checked]).unwrap();
        next(&mut events, changed(71, Change::Destroyed)).await;
        let hidden = printing("*** JBossAS process (7) received KILL signal ***", 1);
        let hidden = create(&engine, 72, hidden).await;
        view(&engine, EngineCall::Start { container: hidden.clone() }).await;
        let cause = Cause { error: None, signal: Some("KILL".to_owned()) };
        next(&mut events, changed(72, Change::Cause(cause))).await;
        next(&mut events, changed(72, Change::Died { code: 0 })).await;
        host.docker(&["rm", &hidden]).unwrap();
        next(&mut events, changed(72, Change::Destroyed)).await;
        let damaged = create(&engine, 73, printing("done", 0)).await;
        view(&engine, EngineCall::Start { container: damaged.clone() }).await;
        next(&mut events, changed(73, Change::Died { code: 0 })).await;
        let upper = host.docker(&["inspect", "-f", "{{.GraphDriver.Data.UpperDir}}", &damaged]).unwrap();
        host.kill().unwrap();
        next(&mut events, |event| matches!(event, Event::EngineDown { .. }).then_some(())).await;
        assert_eq!(refused(&engine, EngineCall::Ping).await, EngineErrorKind::Unavailable);
        // As a power cut leaves it; the engine then lists the container, and fails to describe it.
        if let Some(layer) = upper.trim().strip_suffix("/diff") {
            std::fs::remove_dir_all(layer).unwrap();
        }
        host.start().unwrap();
        assert_eq!(next(&mut events, listed).await, 2);
        let ended = view(&engine, EngineCall::Inspect { container: damaged.clone() }).await.status;
        assert!(matches!(&ended, ContainerStatus::Ended { exit, .. } if exit.code == 0), "{ended:?}");
        engine
            .call(EngineCall::Remove {
                container: damaged,
                keep: None,
                force: true,
                volumes: agent_core::engine::DiscardVolumes::All,
            })
            .await
            .unwrap();
        watcher.abort();
    });
}

#[tokio::test]
async fn an_engine_that_is_newer_than_our_types_is_asked_in_their_version() {
    for (api, prefix) in [("1.41", String::new()), ("1.99", format!("/v{}", bollard::API_DEFAULT_VERSION))] {
        let engine = super::testing::scripted_as(api, |call| (200, serde_json::json!([{ "Id": call }])));
        let all = bollard::query_parameters::ListContainersOptionsBuilder::new().all(true).build();
        let listed = engine.client().await.unwrap().list_containers(Some(all)).await.unwrap();
        let call = listed[0].id.clone().unwrap();
        assert!(call.starts_with(&format!("GET {prefix}/containers/json?all=true")), "{call}");
    }
}

#[tokio::test]
async fn places_are_released_after_a_failed_create_if_the_engine_has_no_such_container() {
    if !rustix::process::geteuid().is_root() {
        eprintln!("not run as root: nothing is mounted");
        return;
    }
    let (memory, data) = (tempfile::tempdir_in("/dev/shm").unwrap(), tempfile::tempdir().unwrap());
    let socket = memory.path().join("engine.sock");
    let _listener = UnixListener::bind(&socket).unwrap();
    let holds = Holds::new(Files::new(Some(memory.path()), OURS.node), &socket);
    let (source, target) = (MountSource::Bind(data.path().to_str().unwrap().into()), "/data".into());
    let mounts = vec![Mount {
        source,
        target,
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }];
    let mut spec = ContainerSpec { mounts, ..mimic() };
    spec.security.network_host = true;
    for (look, stays_held) in [(503, true), (404, false)] {
        let mut engine = super::testing::scripted(move |call| {
            let status = if call.starts_with("POST") { 500 } else { look };
            (status, serde_json::json!({ "message": "no" }))
        });
        Arc::get_mut(&mut engine.0).unwrap().holds = Some(holds.clone());
        let failure = refused(&engine, EngineCall::Create(Box::new(request(1, spec.clone())))).await;
        let is_held = holds.has_any();
        holds.forget_all();
        assert_eq!((failure, is_held), (EngineErrorKind::Other, stays_held));
    }
}
