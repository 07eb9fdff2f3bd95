//! A service never starts with an empty or older volume in place of its own without a confirmation.

use std::{collections::BTreeSet, time::Duration};

use model::{
    access::identity::Identity,
    exec::{Exec, Work},
    id::NodeId,
    node::{Facts, session::AgentMessage},
    request::{ApiError, ExecEnd, Request, Response},
    service::{
        Failover, FailoverTo, Mode, RestartPolicy, ServiceSpec,
        container::{Mount, MountSource},
        job::JobPolicy,
        task::{Task, TaskState},
    },
    volume::{DataTask, DataWork, Snapshot},
};

use crate::{
    agent::report,
    world::{ONE, World, admin, spec, text, told},
};

#[test]
fn pruned_volume_holds_its_replica_back_until_a_fresh_start_is_confirmed() {
    let (mut world, node) = with_db(401);
    scale(&mut world, "db", 0);
    has(&mut world, node, &[]);
    scale(&mut world, "db", 1);
    assert_waits(&mut world, "db", &format!("is missing on node {}", host(node)));
    assert_waits(&mut world, "db", &format!("orchctl volume set-home data {} --confirm data", host(node)));

    // Any `docker run -v` brings the name back.
    has(&mut world, node, &["data"]);
    assert_waits(&mut world, "db", "may have been recreated");
    has(&mut world, node, &[]);

    confirm(&mut world, "data", node);
    assert_eq!(nodes_of(&world, "db"), [node].into());
    assert!(world.agents[&node].held.values().all(|it| it.required_volumes.is_empty()));
}

#[test]
fn confirmation_covers_one_loss() {
    let (mut world, node) = with_db(402);
    for _ in 0..2 {
        has(&mut world, node, &["data"]);
        has(&mut world, node, &[]);
        reject(&mut world, "db", node);
        assert_waits(&mut world, "db", "is missing on node");
        confirm(&mut world, "data", node);
        assert_eq!(nodes_of(&world, "db"), [node].into());
    }
}

#[test]
fn node_is_told_not_to_create_a_volume_that_it_has_reported() {
    let (mut world, node) = with_db(403);
    scale(&mut world, "db", 0);
    scale(&mut world, "db", 1);
    let wanted = world.agents[&node].held.values().filter(|it| it.desired.has_container());
    assert_eq!(wanted.map(|it| it.required_volumes.clone()).collect::<Vec<_>>(), [["data"]]);
}

#[test]
fn volume_that_came_and_went_unreported_is_missed() {
    let (mut world, nodes) = with_nodes(404, 2);
    create(&mut world, mounting("db", 1, "data"));
    let node = nodes_of(&world, "db").pop_first().expect("placed");
    assert!(nodes.iter().all(|node| world.agents[node].volumes.is_empty()));
    reject(&mut world, "db", node);
    assert_waits(&mut world, "db", "is missing on node");
}

#[test]
fn loss_outlasts_the_service_and_the_leader() {
    for removes_node in [false, true] {
        let (mut world, node) = with_db(405);
        let other = world.join_node();
        if removes_node {
            remove_node(&mut world, node);
        }
        remove(&mut world, "db");
        if !removes_node {
            has(&mut world, node, &[]);
        }
        world.crash(ONE);
        world.restart(ONE);
        create(&mut world, mounting("db", 1, "data"));
        assert_waits(&mut world, "db", "orchctl volume set-home data");
        confirm(&mut world, "data", other);
        assert_eq!(nodes_of(&world, "db"), [other].into());
    }
}

#[test]
fn lost_copy_holds_back_only_its_own_replica() {
    let mut copies = mounting("db", 2, "data");
    copies.template.placement.max_per_node = 1;
    for service in [copies, ServiceSpec { mode: Mode::Global, ..mounting("db", 1, "data") }] {
        let (mut world, nodes) = with_nodes(406, 2);
        create(&mut world, service);
        nodes.iter().for_each(|node| has(&mut world, *node, &["data"]));
        has(&mut world, nodes[0], &[]);
        reject(&mut world, "db", nodes[0]);
        assert_eq!(nodes_of(&world, "db"), [nodes[1]].into());
        assert!(why(&world, "db").contains(&format!("set-home data {} --confirm data", host(nodes[0]))));
        for _ in 0..2 {
            confirm(&mut world, "data", nodes[0]);
            assert_eq!(nodes_of(&world, "db"), nodes.iter().copied().collect());
        }
        assert_eq!(world.agents[&nodes[1]].starts.len(), 1, "the other replica ran on");
    }
}

#[test]
fn global_service_misses_a_copy_that_its_last_run_did_not_use() {
    let (mut world, nodes) = with_nodes(419, 2);
    let everywhere = ServiceSpec { mode: Mode::Global, ..mounting("db", 1, "data") };
    create(&mut world, everywhere.clone());
    nodes.iter().for_each(|node| has(&mut world, *node, &["data"]));
    remove(&mut world, "db");
    let mut on_one = everywhere.clone();
    on_one.template.placement.constraints = vec![format!("node.id=={}", nodes[1]).parse().expect("valid")];
    create(&mut world, on_one);
    remove(&mut world, "db");
    has(&mut world, nodes[0], &[]);
    create(&mut world, everywhere);
    assert_eq!(nodes_of(&world, "db"), [nodes[1]].into());
}

#[test]
fn external_volume_is_not_created_on_further_nodes() {
    let mut copies = mounting("db", 2, "data");
    copies.template.placement.max_per_node = 1;
    for service in [copies, ServiceSpec { mode: Mode::Global, ..mounting("db", 1, "data") }] {
        let (mut world, nodes) = with_nodes(418, 2);
        has(&mut world, nodes[0], &["data"]);
        create(&mut world, ServiceSpec { external_volumes: ["data".to_owned()].into(), ..service });
        assert_eq!(nodes_of(&world, "db"), [nodes[0]].into());
        assert!(why(&world, "db").contains("volume data is external"), "{}", why(&world, "db"));
        confirm(&mut world, "data", nodes[1]);
        assert_eq!(nodes_of(&world, "db"), nodes.iter().copied().collect());
        assert!(world.agents[&nodes[1]].held.values().all(|it| it.required_volumes.is_empty()));
    }
}

#[test]
fn replicas_that_share_an_external_volume_run_where_it_is() {
    let (mut world, nodes) = with_nodes(420, 3);
    has(&mut world, nodes[1], &["data"]);
    let mut service =
        ServiceSpec { external_volumes: ["data".to_owned()].into(), ..mounting("web", 3, "data") };
    service.template.container.mounts[0].shared = true;
    create(&mut world, service);
    assert_eq!(active(&world, "web").map(|task| task.node).collect::<Vec<_>>(), [Some(nodes[1]); 3]);
}

#[test]
fn storage_is_not_replaced_by_a_new_plugin_volume_or_an_anonymous_one() {
    let plugin =
        |name: &str| MountSource::Remote { name: name.into(), driver: "ceph".into(), options: [].into() };
    for (before, after, advice) in [
        (plugin("old"), plugin("new"), "set-home new"),
        (MountSource::Bind("/srv/db".into()), MountSource::Anonymous, "--movable"),
    ] {
        let (mut world, _) = with_nodes(421, 1);
        let mut service = mounting("db", 1, "data");
        service.template.container.mounts[0].source = before;
        create(&mut world, service);
        let refusal = update(&mut world, "db", |spec| spec.template.container.mounts[0].source = after);
        assert!(told(&refusal.expect_err(advice)).contains(advice));
    }
}

#[test]
fn removed_node_s_copy_is_not_given_up_by_redeploying() {
    let (mut world, nodes) = with_nodes(407, 2);
    let mut service = mounting("db", 2, "data");
    service.template.placement.max_per_node = 1;
    create(&mut world, service.clone());
    nodes.iter().for_each(|node| has(&mut world, *node, &["data"]));
    let spare = world.join_node();
    remove_node(&mut world, nodes[0]);
    remove(&mut world, "db");
    create(&mut world, service);
    assert_eq!(nodes_of(&world, "db"), [nodes[1]].into());
    confirm(&mut world, "data", spare);
    assert_eq!(nodes_of(&world, "db"), [nodes[1], spare].into());
}

#[test]
fn new_job_does_not_take_an_older_copy() {
    let (mut world, node) = with_db(408);
    let other = world.join_node();
    has(&mut world, other, &["data"]);
    remove(&mut world, "db");
    has(&mut world, node, &[]);
    let mut job = ServiceSpec { job: Some(JobPolicy::default()), ..mounting("dump", 1, "data") };
    job.template.restart = RestartPolicy::retries(1);
    create(&mut world, job);
    assert_waits(&mut world, "dump", &format!("to start with the copy on node {}", host(other)));
}

#[test]
fn pruned_cache_and_pruned_old_copy_hold_nothing_back() {
    let (mut world, node) = with_db(409);
    let other = world.join_node();
    let mut web = mounting("web", 1, "thumbnails");
    web.template.container.mounts[0].cache = true;
    create(&mut world, web);
    has(&mut world, other, &["data", "thumbnails"]);
    has(&mut world, node, &["data", "thumbnails"]);
    has(&mut world, other, &[]);
    has(&mut world, node, &["data"]);
    assert!(world.store(ONE).cluster().expect("founded").volume_copies.is_empty());
}

#[test]
fn removal_on_request_frees_the_name() {
    let (mut world, node) = with_db(410);
    remove(&mut world, "db");
    remove_volume(&mut world, "data", node);
    create(&mut world, mounting("db", 1, "data"));
    assert_eq!(nodes_of(&world, "db"), [node].into());
}

#[test]
fn restored_volume_needs_no_confirmation() {
    let (mut world, node) = with_db(411);
    has(&mut world, node, &[]);
    reject(&mut world, "db", node);
    has(&mut world, node, &["data"]);
    assert_waits(&mut world, "db", "volume data");
    ended(&mut world, "restore", "data", node);
    assert_eq!(nodes_of(&world, "db"), [node].into());
}

#[test]
fn primary_does_not_start_empty_beside_its_secondary() {
    for is_requested in [false, true] {
        let (mut world, _) = with_nodes(412, 2);
        create(&mut world, failing_over("db", FailoverTo::Secondary, "replica"));
        create(&mut world, failing_over("replica", FailoverTo::Primary, "db"));
        let [primary, secondary] =
            ["db", "replica"].map(|it| nodes_of(&world, it).pop_first().expect("placed"));
        has(&mut world, primary, &["db"]);
        has(&mut world, secondary, &["replica"]);
        scale(&mut world, "db", 0);
        match is_requested {
            true => remove_volume(&mut world, "db", primary),
            false => has(&mut world, primary, &[]),
        }
        scale(&mut world, "db", 1);
        assert_waits(&mut world, "db", "the secondary's volume replica may have all the data");
        confirm(&mut world, "db", primary);
        assert_eq!(nodes_of(&world, "db"), [primary].into());
    }
}

#[test]
fn renamed_volume_is_refused_until_it_is_confirmed() {
    let (mut world, node) = with_db(413);
    world.join_node();
    let steps = [
        (MountSource::Volume("rows".into()), "rows"),
        (MountSource::Bind("/srv/rows".into()), "rows"),
        (MountSource::Volume("tables".into()), "tables"),
    ];
    for (source, volume) in steps {
        let change = |spec: &mut ServiceSpec| spec.template.container.mounts[0].source = source.clone();
        let refusal = told(&update(&mut world, "db", change).expect_err("the data would be left behind"));
        assert!(
            refusal.contains(&format!("set-home {volume} {} --confirm {volume}", host(node))),
            "{refusal}"
        );
        confirm(&mut world, volume, node);
        update(&mut world, "db", change).expect("confirmed");
        has(&mut world, node, &["data", "rows"]);
        assert_eq!(nodes_of(&world, "db"), [node].into());
    }
}

#[test]
fn volume_that_is_renamed_together_with_its_path_is_refused() {
    let (mut world, _) = with_db(422);
    let refusal = update(&mut world, "db", |spec| {
        let mount = &mut spec.template.container.mounts[0];
        (mount.source, mount.target) = (MountSource::Volume("new".into()), "/elsewhere".into());
    });
    assert!(told(&refusal.expect_err("it would start empty")).contains("set-home new"));
}

#[test]
fn volume_is_replaced_by_one_that_exists_without_a_confirmation() {
    let (mut world, node) = with_db(414);
    has(&mut world, node, &["data", "imported"]);
    let source = MountSource::Volume("imported".into());
    update(&mut world, "db", |spec| spec.template.container.mounts[0].source = source).expect("it exists");
}

#[test]
fn failover_takes_no_partial_snapshot() {
    let (world, _) = with_db(415);
    let volume = &world.store(ONE).cluster().expect("founded").volumes[0];
    let snapshot = |id: &str, partial| {
        let (id, time) = (id.into(), "2030-01-01T00:00:00Z".into());
        Snapshot { id, time, verified: Some(true), partial, ..Snapshot::default() }
    };
    let all = [snapshot("complete", false), snapshot("partial", true)];
    let used = |all| control::failover::backup(volume, FailoverTo::Backup, all).ok().map(|it| it.snapshot);
    assert_eq!([used(&all), used(&all[1..])], [Some("complete".to_owned()), None]);
}

#[test]
fn failover_is_refused_for_a_volume_with_options() {
    let (mut world, nodes) = with_nodes(416, 1);
    create(&mut world, failing_over("early", FailoverTo::Backup, ""));
    let volumes: BTreeSet<String> = ["early".into(), "late".into()].into();
    let facts =
        Facts { volumes: volumes.clone(), volumes_with_options: volumes, ..world.agents[&nodes[0]].facts() };
    world.say(nodes[0], AgentMessage::Facts(facts));
    settle(&mut world);
    let late = Request::CreateService(failing_over("late", FailoverTo::Backup, "").into());
    let refusal = told(&world.insist(admin(), late).expect_err("it would never fail over"));
    assert!(refusal.contains("volume late has a directory, options or a driver"), "{refusal}");
    assert!(why(&world, "early").contains("cannot fail over"));
    update(&mut world, "early", |spec| spec.template.force += 1).expect("its releases go on");
}

fn with_nodes(seed: u64, count: usize) -> (World, Vec<NodeId>) {
    let mut world = World::new(seed);
    let nodes = (0..count).map(|_| world.join_node()).collect();
    (world, nodes)
}

/// A node whose service `db` runs with the volume `data`.
fn with_db(seed: u64) -> (World, NodeId) {
    let (mut world, nodes) = with_nodes(seed, 1);
    create(&mut world, mounting("db", 1, "data"));
    has(&mut world, nodes[0], &["data"]);
    (world, nodes[0])
}

fn mounting(name: &str, replicas: u32, volume: &str) -> ServiceSpec {
    let mut service = spec(name, replicas);
    let (source, target) = (MountSource::Volume(volume.into()), "/data".into());
    service.template.container.mounts.push(Mount {
        source,
        target,
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    });
    service
}

fn failing_over(name: &str, to: FailoverTo, peer: &str) -> ServiceSpec {
    let hook = if to == FailoverTo::Primary { "complete" } else { "" };
    let failover = Failover { to, after: Duration::from_secs(60), peer: peer.into(), hook: hook.into() };
    let mut service = ServiceSpec { failover: Some(failover), ..mounting(name, 1, name) };
    service.template.container.lease = Some(Duration::from_secs(30));
    service
}

/// Long enough for a rejected task's successor and for a release of one replica.
fn settle(world: &mut World) {
    world.run_for(Duration::from_secs(15));
}

fn change(world: &mut World, request: Request) {
    world.admin(request);
    settle(world);
}

fn create(world: &mut World, service: ServiceSpec) {
    change(world, Request::CreateService(service.into()));
}

fn update(world: &mut World, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), ApiError> {
    let service = world.store(ONE).service_by_name(name).expect("declared");
    let (mut spec, expected) = ((*service.spec).clone(), service.generation);
    edit(&mut spec);
    world.insist(
        admin(),
        Request::UpdateService { service: name.into(), expected, spec: spec.into(), keeps_image: false },
    )?;
    settle(world);
    Ok(())
}

fn scale(world: &mut World, name: &str, replicas: u32) {
    change(world, Request::ScaleServices(vec![(name.into(), replicas)]));
}

fn remove(world: &mut World, name: &str) {
    world.admin(Request::RemoveService(name.into()));
    world.until("the service is gone", |world| world.store(ONE).service_by_name(name).is_none());
}

fn remove_node(world: &mut World, node: NodeId) {
    change(world, Request::RemoveNode { node: node.to_string(), force: true });
}

fn confirm(world: &mut World, volume: &str, node: NodeId) {
    change(world, Request::SetVolumeHome { volume: volume.into(), node: host(node) });
}

/// `orchctl volume rm` of a node's only volume.
fn remove_volume(world: &mut World, volume: &str, node: NodeId) {
    let task = DataTask::Remove { with_data: true };
    let work = DataWork { task, node: Some(host(node)), ..DataWork::default() };
    let exec = Box::new(Exec { work: Work::Data(Box::new(work)), ..Exec::default() });
    world.admin(Request::Exec { of: volume.into(), exec });
    has(world, node, &[]);
    ended(world, "remove", volume, node);
}

fn ended(world: &mut World, verb: &str, volume: &str, node: NodeId) {
    let end = ExecEnd::new(admin(), verb, volume);
    let end = ExecEnd { volume: true, node: Some(node), done: true, outcome: "exit code 0".into(), ..end };
    world.insist(Identity::Manager(ONE), Request::NoteExec(Box::new(end))).expect("noted");
    settle(world);
}

/// The node reports these volumes and no others.
fn has(world: &mut World, node: NodeId, volumes: &[&str]) {
    let agent = world.agents.get_mut(&node).expect("joined");
    agent.volumes = volumes.iter().map(|name| (*name).to_owned()).collect();
    let facts = agent.facts();
    world.say(node, AgentMessage::Facts(facts));
    world.run_for(Duration::from_secs(2));
}

/// The node rejects a service's task, as it does when the task's volume is missing.
fn reject(world: &mut World, name: &str, node: NodeId) {
    let task = active(world, name).find(|task| task.node == Some(node)).expect("placed").id;
    world.say(node, AgentMessage::Report(vec![report(task, TaskState::Rejected)]));
    settle(world);
}

fn active<'w>(world: &'w World, name: &str) -> impl Iterator<Item = &'w Task> + use<'w> {
    let service = world.store(ONE).service_by_name(name).expect("declared").id;
    world.store(ONE).tasks().filter(move |task| task.service == service && task.is_active())
}

fn nodes_of(world: &World, name: &str) -> BTreeSet<NodeId> {
    active(world, name).filter_map(|task| task.node).collect()
}

fn host(node: NodeId) -> String {
    format!("host-{}", node.0 % 1_000)
}

fn why(world: &World, name: &str) -> String {
    text(&control::explain(world.store(ONE), name))
}

/// No task is placed, and both `why` and `status`, which alerts follow, give the reason.
#[track_caller]
fn assert_waits(world: &mut World, name: &str, reason: &str) {
    let why = why(world, name);
    assert!(nodes_of(world, name).is_empty() && why.contains(reason), "{why}");
    let Ok(Response::Status(status)) = world.insist(admin(), Request::GetStatus) else { panic!("no status") };
    assert!(
        status.waiting.iter().any(|waiting| waiting.why.as_str().contains(reason)),
        "{:?}",
        status.waiting
    );
}
