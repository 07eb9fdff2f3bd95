//! Images are what they are, not what they are called: whom a name is asked of, what a tag means by
//! now, and releases whose image never comes.

use std::time::Duration;

use manager_core::{RegistryAnswer, RegistryQuestion, RegistryRequest, RegistryResponse};
use model::{
    cluster::{ClusterSettings, Object, sealed::Clear},
    id::NodeId,
    node::session::AgentMessage,
    registry::{DefaultRegistry, RegistrySpec},
    request::{ApiError, ErrorCode, Request, Response},
    service::{
        CanaryPolicy, FailureAction, ImagePin, Mode, Promotion, ReleaseNote, RestartPolicy, RolloutState,
        RolloutStep, Service, ServiceSpec, UpdateOrder,
        container::{Mount, MountSource},
        cron::{CronSpec, Overlap},
        item::{FileMount, ItemKind, ItemSpec},
        job::JobPolicy,
        task::TaskState,
    },
};

use crate::world::{ONE, World, admin, spec, text};

const OWN: &str = "lab/web:1";
const TAG: &str = "reg.example/app:latest";

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

fn says(digit: &str, question: &RegistryQuestion) -> RegistryAnswer {
    match &question.wish {
        RegistryRequest::LogIn => Ok(RegistryResponse::Accepted),
        RegistryRequest::Digest { .. } | RegistryRequest::Signatures { .. } => {
            Ok(RegistryResponse::Digest(digest(digit)))
        }
    }
}

fn ones(question: &RegistryQuestion) -> RegistryAnswer {
    says("1", question)
}

fn twos(question: &RegistryQuestion) -> RegistryAnswer {
    says("2", question)
}

/// A node, in a cluster with this default registry, and a registry that is declared.
fn site(default: DefaultRegistry, host: &str) -> (World, NodeId) {
    let mut world = World::new(51);
    let node = world.join_node();
    set_default(&mut world, default);
    world.registry = Some(ones);
    let spec = RegistrySpec { host: host.into(), ..RegistrySpec::default() };
    world.admin(Request::Put { object: Object::Registry(Box::new(spec)), expected: None, check: true });
    (world, node)
}

fn set_default(world: &mut World, default_registry: DefaultRegistry) {
    let settings = world.store(ONE).cluster().expect("a cluster").settings.clone();
    world.admin(Request::SetSettings(ClusterSettings { default_registry, ..settings }));
}

fn agent(world: &mut World, node: NodeId) -> &mut crate::agent::Agent {
    world.agents.get_mut(&node).expect("an agent")
}

fn create(world: &mut World, image: &str) {
    let mut spec = spec("web", 1);
    spec.template.container.image = image.into();
    spec.update.order = UpdateOrder::StopFirst;
    spec.update.progress_deadline = Duration::from_secs(20);
    spec.update.monitor = Duration::from_millis(100);
    spec.update.failure_action = FailureAction::Pause;
    world.admin(Request::CreateService(spec.into()));
    settled(world);
}

fn settled(world: &mut World) {
    world.until("it runs as declared", |world| {
        let service = web(world);
        let current = |task: &&model::service::task::Task| task.template == service.template;
        let healthy = |task: &model::service::task::Task| task.observed.is_healthy();
        !service.is_rolling() && world.store(ONE).tasks().filter(current).any(healthy)
    });
}

fn web(world: &World) -> &Service {
    world.store(ONE).service_by_name("web").expect("the service")
}

fn deploy(world: &mut World, image: &str) -> Result<Response, ApiError> {
    let note = Box::<ReleaseNote>::default();
    world.insist(admin(), Request::Deploy { service: "web".into(), image: image.into(), note })
}

/// The number of the newest release, and what its image means.
fn release(world: &World) -> (u64, Option<ImagePin>) {
    let service = web(world);
    (service.template.0, service.pins.get(&service.template).cloned())
}

fn asked_for_images(world: &World) -> usize {
    world.asked.iter().filter(|question| question.wish != RegistryRequest::LogIn).count()
}

#[test]
fn image_of_no_registry_is_asked_of_nodes_and_of_no_registry() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "docker.io");
    agent(&mut world, node).images.insert(OWN.into(), digest("7"));
    create(&mut world, OWN);
    assert_eq!(release(&world), (1, Some(ImagePin::LocalId(digest("7")))));
    assert_eq!(asked_for_images(&world), 0, "docker.io is declared, and the name does not tell it");
}

#[test]
fn short_name_means_docker_hub_only_if_no_node_has_loaded_that_repository() {
    let mut world = World::new(52);
    let node = world.join_node();
    create(&mut world, "nginx:1.27");
    assert!(matches!(release(&world).1, Some(ImagePin::Digest(image)) if image.starts_with("nginx@")));
    agent(&mut world, node).images.insert(OWN.into(), digest("7"));
    world.hang_up(node);
    world.connect(node, None);
    world.run_for(Duration::from_secs(1));
    deploy(&mut world, "lab/web:2").expect("accepted");
    world.run_for(Duration::from_secs(10));
    assert_eq!(release(&world), (2, None), "a stranger's lab/web:2 is not pulled");
}

#[test]
fn pull_secret_must_exist_and_stays_while_it_is_used() {
    let mut world = World::new(53);
    let (kind, name) = (ItemKind::Secret, "logins".to_owned());
    let web = ServiceSpec { pull_secret: Some(name.clone()), ..spec("web", 0) };
    let create = Request::CreateService(web.into());
    assert_eq!(
        world.insist(admin(), create.clone()).expect_err("it could become another team's").code,
        ErrorCode::NotFound
    );
    let spec = ItemSpec { kind, name: name.clone(), labels: [].into(), template: false };
    world.admin(Request::put(Object::Item { spec, value: Clear::new("reg.example ci:secret") }));
    world.admin(create);
    assert!(world.store(ONE).item_users(kind, &name).next().is_some());
}

#[test]
fn nodes_go_before_the_default_registry_and_what_they_lack_is_its() {
    let (mut world, node) = site(DefaultRegistry::Host("reg.example".into()), "reg.example");
    agent(&mut world, node).images.insert(OWN.into(), digest("7"));
    create(&mut world, OWN);
    assert_eq!(release(&world), (1, Some(ImagePin::LocalId(digest("7")))));
    assert_eq!(asked_for_images(&world), 0);
    // The node's engine has no login there; the managers have.
    agent(&mut world, node).reaches_registries = false;
    deploy(&mut world, "app:1").expect("accepted");
    settled(&mut world);
    let pin = ImagePin::Digest(format!("reg.example/app@{}", digest("1")));
    assert_eq!(release(&world), (2, Some(pin)));
    // What the node did not know a moment ago is asked of the registry again.
    world.registry = Some(twos);
    update(&mut world, |spec| spec.template.force += 1);
    settled(&mut world);
    let pin = ImagePin::Digest(format!("reg.example/app@{}", digest("2")));
    assert_eq!(release(&world), (3, Some(pin)));
    // And what that has said is nothing to another default registry.
    set_default(&mut world, DefaultRegistry::Host("other.example".into()));
    agent(&mut world, node).reaches_registries = true;
    let mut other = spec("other", 1);
    other.template.container.image = "app:1".into();
    world.admin(Request::CreateService(other.into()));
    let pin = |world: &World| world.store(ONE).service_by_name("other")?.pins.values().next().cloned();
    world.until("it is resolved", |world| pin(world).is_some());
    assert!(matches!(pin(&world), Some(ImagePin::Digest(image)) if image.starts_with("other.example/")));
}

#[test]
fn settings_of_a_client_that_knows_no_default_registry_leave_it_as_it_is() {
    let (mut world, _) = site(DefaultRegistry::Disabled, "docker.io");
    set_default(&mut world, DefaultRegistry::Undeclared);
    assert_eq!(world.store(ONE).default_registry(), DefaultRegistry::Disabled);
}

#[test]
fn tag_is_deployed_again_when_it_means_something_else_and_only_then() {
    let (mut world, _) = site(DefaultRegistry::Disabled, "reg.example");
    create(&mut world, TAG);
    deploy(&mut world, TAG).expect("nothing new");
    assert_eq!(release(&world).0, 1);
    world.registry = Some(twos);
    deploy(&mut world, TAG).expect("accepted");
    settled(&mut world);
    let pin = ImagePin::Digest(format!("reg.example/app@{}", digest("2")));
    assert_eq!(release(&world), (2, Some(pin)));
    deploy(&mut world, TAG).expect("nothing new");
    assert_eq!(release(&world).0, 2);
}

#[test]
fn node_says_what_a_tag_means_by_now_where_no_declared_registry_does() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "other.example");
    agent(&mut world, node).images.insert(OWN.into(), digest("7"));
    create(&mut world, OWN);
    deploy(&mut world, OWN).expect("nothing new");
    assert_eq!(release(&world).0, 1);
    agent(&mut world, node).images.insert(OWN.into(), digest("8"));
    deploy(&mut world, OWN).expect("accepted");
    settled(&mut world);
    assert_eq!(release(&world), (2, Some(ImagePin::LocalId(digest("8")))));
    deploy(&mut world, TAG).expect("accepted");
    settled(&mut world);
    agent(&mut world, node).digit = "3";
    deploy(&mut world, TAG).expect("accepted");
    settled(&mut world);
    let pin = ImagePin::Digest(format!("reg.example/app@{}", digest("3")));
    assert_eq!(release(&world), (4, Some(pin)));
}

#[test]
fn node_that_has_missed_a_build_does_not_bring_the_one_before_back() {
    let (mut world, node, stale) = after_two_builds("7");
    release_on(&mut world, stale, 1);
    assert_eq!(release(&world), (3, Some(ImagePin::LocalId(digest("8")))));
    // Nor is it the one that a deployment asks.
    update(&mut world, |spec| {
        (spec.mode, spec.template.placement) = (Mode::Replicated(2), Default::default())
    });
    world.run_for(Duration::from_secs(60));
    let before = release(&world);
    deploy(&mut world, OWN).expect("nothing new");
    assert_eq!(release(&world), before);
    // The tag may be moved back on purpose.
    agent(&mut world, node).images.insert(OWN.into(), digest("7"));
    release_on(&mut world, stale, 1);
    assert_eq!(release(&world).1, Some(ImagePin::LocalId(digest("7"))));
}

#[test]
fn node_with_a_build_that_no_release_had_is_believed() {
    let (mut world, _, other) = after_two_builds("9");
    release_on(&mut world, other, 0);
    assert_eq!(release(&world).1, Some(ImagePin::LocalId(digest("8"))), "it has only moved");
    release_on(&mut world, other, 1);
    assert_eq!(release(&world).1, Some(ImagePin::LocalId(digest("9"))));
}

#[test]
fn old_build_counts_if_the_newer_node_has_lost_the_tag() {
    let (mut world, node, stale) = after_two_builds("7");
    agent(&mut world, node).images.clear();
    agent(&mut world, node).reaches_registries = false;
    release_on(&mut world, stale, 1);
    assert_eq!(release(&world).1, Some(ImagePin::LocalId(digest("7"))), "not the default registry's");
}

/// `web` has run builds 7 and 8 on the first node; the second one has this one under the tag.
fn after_two_builds(digit: &str) -> (World, NodeId, NodeId) {
    let (mut world, node) = site(DefaultRegistry::Host("reg.example".into()), "reg.example");
    agent(&mut world, node).images.insert(OWN.into(), digest("7"));
    create(&mut world, OWN);
    agent(&mut world, node).images.insert(OWN.into(), digest("8"));
    deploy(&mut world, OWN).expect("accepted");
    settled(&mut world);
    let other = world.join_node();
    agent(&mut world, other).images.insert(OWN.into(), digest(digit));
    (world, node, other)
}

/// A release on one node, which is the first to be asked for its image.
fn release_on(world: &mut World, node: NodeId, force: u64) {
    // What was said of the tag holds for a while.
    world.run_for(Duration::from_secs(60));
    update(world, |spec| {
        (spec.template.force, spec.update.order) = (spec.template.force + force, UpdateOrder::StartFirst);
        spec.template.placement.constraints = Vec::from_iter(format!("node.id=={node}").parse());
    });
}

/// Changes the declaration of `web`.
fn update(world: &mut World, change: impl FnOnce(&mut ServiceSpec)) {
    let (expected, mut spec) = (web(world).generation, (*web(world).spec).clone());
    change(&mut spec);
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: spec.into(),
        keeps_image: false,
    });
    settled(world);
}

fn of_registry(digit: &str) -> Option<ImagePin> {
    Some(ImagePin::Digest(format!("reg.example/app@{}", digest(digit))))
}

fn rotate(world: &mut World, value: &str) -> Result<Response, ApiError> {
    let (kind, name, value) = (ItemKind::Secret, "password".to_owned(), Clear::new(value.to_owned()));
    world.insist(admin(), Request::UpdateItem { kind, name, value, same: false, except: Vec::new() })
}

/// `web` in its second release, which mounts a secret.
fn with_password() -> World {
    let (mut world, _) = site(DefaultRegistry::Disabled, "reg.example");
    let (kind, name) = (ItemKind::Secret, "password".to_owned());
    let spec = ItemSpec { kind, name: name.clone(), labels: [].into(), template: false };
    world.admin(Request::put(Object::Item { spec, value: Clear::new("one") }));
    create(&mut world, TAG);
    let mount = FileMount { name: name.clone(), ..FileMount::default() };
    update(&mut world, |spec| spec.template.container.secrets.push(mount));
    world
}

#[test]
fn a_new_password_promotes_no_canary_and_resumes_no_release() {
    let mut world = with_password();
    let canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() });
    let note = Box::new(ReleaseNote { canary, ..ReleaseNote::default() });
    world.admin(Request::Deploy { service: "web".into(), image: "reg.example/app:2".into(), note });
    let steer = |step| Request::SteerRollout { service: "web".into(), release: None, step };
    for step in [RolloutStep::Pause, RolloutStep::Abort] {
        assert_eq!(rotate(&mut world, "two").expect_err("held").code, ErrorCode::Conflict);
        world.admin(steer(step));
    }
    world.until("it is back", |world| !web(world).is_rolling());
    rotate(&mut world, "wrong").expect("accepted");
    world.admin(steer(RolloutStep::Pause));
    rotate(&mut world, "right").expect("a wrong value is mended by the next");
}

#[test]
fn a_changed_setting_promotes_no_canary() {
    let mut world = with_password();
    let canary = CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() };
    let note = Box::new(ReleaseNote { canary: Some(canary.clone()), ..ReleaseNote::default() });
    world.admin(Request::Deploy { service: "web".into(), image: "reg.example/app:2".into(), note });
    world.run_for(Duration::from_secs(30));
    let mut holding = |image: &str| {
        let (expected, mut spec) = (web(&world).generation, (*web(&world).spec).clone());
        spec.template.container.image = image.into();
        spec.template.force += 1;
        world.admin(Request::UpdateService {
            service: "web".into(),
            expected,
            spec: spec.into(),
            keeps_image: false,
        });
        world.run_for(Duration::from_secs(30));
        web(&world).rollout.as_ref().and_then(|rollout| rollout.holding().cloned())
    };
    assert_eq!(holding("reg.example/app:2"), Some(canary));
    assert_eq!(holding(TAG), None, "the image on trial is gone");
}

#[test]
fn an_aborted_canary_returns_to_the_image_before_whatever_was_changed_meanwhile() {
    let mut world = with_password();
    let canary = Some(CanaryPolicy { promotion: Promotion::Manual, ..CanaryPolicy::default() });
    let note = Box::new(ReleaseNote { canary: canary.clone(), ..ReleaseNote::default() });
    world.admin(Request::Deploy { service: "web".into(), image: "reg.example/app:2".into(), note });
    for _ in 0..2 {
        world.run_for(Duration::from_secs(30));
        let (expected, mut spec) = (web(&world).generation, (*web(&world).spec).clone());
        spec.template.container.secrets.clear();
        spec.template.force += 1;
        spec.update.canary = Some(CanaryPolicy::default());
        world.admin(Request::UpdateService {
            service: "web".into(),
            expected,
            spec: spec.into(),
            keeps_image: false,
        });
        assert_eq!(web(&world).rollout.as_ref().and_then(|rollout| rollout.holding()), canary.as_ref());
    }
    world.admin(Request::SteerRollout { service: "web".into(), release: None, step: RolloutStep::Abort });
    assert_eq!(web(&world).spec.template.container.image, TAG);
}

#[test]
fn a_forced_update_brings_a_tag_that_has_just_moved() {
    let (mut world, _) = site(DefaultRegistry::Disabled, "reg.example");
    create(&mut world, TAG);
    world.registry = Some(twos);
    update(&mut world, |spec| spec.template.force += 1);
    assert_eq!(release(&world), (2, of_registry("2")));
}

#[test]
fn a_new_password_brings_no_other_image() {
    let mut world = with_password();
    world.registry = Some(twos);
    world.run_for(Duration::from_secs(60));
    rotate(&mut world, "two").expect("accepted");
    settled(&mut world);
    assert_eq!(release(&world), (3, of_registry("1")));
    update(&mut world, |spec| spec.template.container.env.extend([("A".into(), "1".into())]));
    assert_eq!(release(&world), (4, of_registry("1")));
    let (expected, mut spec) = (web(&world).generation, (*web(&world).spec).clone());
    spec.template.force += 1;
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: spec.into(),
        keeps_image: true,
    });
    settled(&mut world);
    assert_eq!(release(&world), (5, of_registry("1")), "a restart");
    update(&mut world, |spec| spec.template.force += 1);
    assert_eq!(release(&world), (6, of_registry("2")), "a deployment");
}

#[test]
fn without_its_registry_a_tag_means_what_it_meant_last() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "other.example");
    agent(&mut world, node).digit = "2";
    create(&mut world, TAG);
    let mut job = spec("any", 1);
    (job.job, job.template.container.image) = (Some(JobPolicy::default()), TAG.into());
    job.template.restart = RestartPolicy::retries(0);
    let (name, schedule, overlap) = ("dump".into(), "* * * * *".into(), Overlap::Allow);
    world.admin(Request::put(Object::Cron(
        CronSpec { name, schedule, overlap, job: job.into(), ..CronSpec::default() }.into(),
    )));
    let pins = |world: &World| {
        let jobs = world.store(ONE).services().filter(|service| service.job.is_some());
        jobs.map(|job| job.pins.get(&job.template).cloned()).collect::<Vec<_>>()
    };
    world.run_for(Duration::from_secs(70));

    // Its own tag is that of a pull of long ago.
    let agent = agent(&mut world, node);
    (agent.reaches_registries, agent.stale_digit) = (false, Some("1"));
    update(&mut world, |spec| spec.template.force += 1);
    assert_eq!(release(&world), (2, of_registry("2")));
    world.run_for(Duration::from_secs(65));
    let pins = pins(&world);
    assert!(pins.len() > 1 && pins.iter().all(|pin| *pin == of_registry("2")), "{pins:?}");
}

#[test]
fn nothing_is_concluded_of_a_tag_that_nobody_can_explain() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "other.example");
    create(&mut world, TAG);
    agent(&mut world, node).resolves = false;
    let refusal = deploy(&mut world, TAG).expect_err("nobody knows");
    assert_eq!(refusal.code, ErrorCode::Invalid);
    assert!(refusal.to_string().contains("nobody can say what that means now"), "{refusal}");
    assert_eq!(release(&world).0, 1);
}

#[test]
fn release_whose_image_never_comes_fails_with_the_reason_and_stops_nothing() {
    for (fetched, why) in [
        (Some(Err("manifest unknown".to_owned())), "manifest unknown"),
        (None, "not within 20 s: no route to host"),
    ] {
        let (mut world, node) = site(DefaultRegistry::Disabled, "reg.example");
        create(&mut world, TAG);
        let before = agent(&mut world, node).states.clone();
        agent(&mut world, node).fetched = fetched;
        deploy(&mut world, "reg.example/app:2").expect("accepted");
        world.until("the release fails", |world| {
            web(world).rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Paused)
        });
        let message = web(&world).rollout.clone().expect("a rollout").message;
        assert!(
            message.as_str().contains("cannot fetch reg.example/app:2: ") && message.as_str().contains(why),
            "{message}"
        );
        world.run_for(Duration::from_secs(60));
        assert_eq!(agent(&mut world, node).states, before, "what ran goes on");
    }
}

/// The replica runs on, `status` says why, and it follows once the image can be had.
fn follows_only_with_the_image(world: &mut World, node: NodeId, why: &str) {
    let before = agent(world, node).states.clone();
    world.run_for(Duration::from_secs(200));
    assert_eq!(agent(world, node).states, before, "what ran goes on");
    let Ok(Response::Status(status)) = world.insist(admin(), Request::GetStatus) else { panic!("no status") };
    let says = |text: &str| text.contains("keep the older template") && text.ends_with(why);
    assert!(status.waiting.iter().any(|waiting| says(waiting.why.as_str())), "{:?}", status.waiting);
    agent(world, node).fetched = Some(Ok(()));
    world.run_for(Duration::from_secs(61));
    settled(world);
}

#[test]
fn workstation_that_was_off_for_a_release_keeps_its_replica_until_it_has_the_image() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "reg.example");
    let mut spec = ServiceSpec { mode: Mode::Global, ..spec("web", 1) };
    spec.template.container.image = TAG.into();
    spec.update.order = UpdateOrder::StopFirst;
    // The release is done once another node has run it.
    world.join_node();
    world.admin(Request::CreateService(spec.into()));
    settled(&mut world);
    world.away.insert(node);
    world.hang_up(node);
    world.run_for(Duration::from_secs(60));
    deploy(&mut world, "reg.example/app:2").expect("accepted");
    world.until("the release is done", |world| web(world).is_rolled_out());
    agent(&mut world, node).fetched = Some(Err("pull failed".into()));
    world.away.remove(&node);
    world.run_for(Duration::from_secs(10));
    assert!(!web(&world).rollout.as_ref().expect("a rollout").has_gone_past_failures());
    follows_only_with_the_image(&mut world, node, "last try: pull failed");
    assert_eq!(web(&world).rollout.as_ref().expect("a rollout").message.as_str(), "");
}

#[test]
fn replica_that_starts_again_after_a_boot_is_not_stopped_before_its_node_has_the_image() {
    for state in [TaskState::Restarting, TaskState::Starting] {
        let (mut world, node) = site(DefaultRegistry::Disabled, "reg.example");
        create(&mut world, TAG);
        let task = world.store(ONE).tasks().next().expect("a task").id;
        world.say(node, AgentMessage::Report(vec![crate::agent::report(task, state)]));
        world.until("it is known", |world| world.store(ONE).tasks().all(|task| task.observed.state == state));
        agent(&mut world, node).fetched = None;
        deploy(&mut world, "reg.example/app:2").expect("accepted");
        world.run_for(Duration::from_secs(10));
        assert!(world.store(ONE).task(task).is_some_and(|task| task.is_active()), "{state}");
    }
}

#[test]
fn release_that_goes_past_failures_stops_no_replica_whose_node_was_refused_the_image() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "reg.example");
    create(&mut world, TAG);
    update(&mut world, |spec| spec.update.failure_action = FailureAction::Continue);
    agent(&mut world, node).fetched = Some(Err("manifest unknown".into()));
    deploy(&mut world, "reg.example/app:2").expect("accepted");
    follows_only_with_the_image(&mut world, node, "last try: manifest unknown");
}

#[test]
fn rollback_says_which_image_it_waits_for() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "reg.example");
    create(&mut world, TAG);
    deploy(&mut world, "reg.example/app:2").expect("accepted");
    settled(&mut world);
    agent(&mut world, node).fetched = None;
    world.admin(Request::RollbackService("web".into()));
    let message = |world: &World| web(world).rollout.clone().expect("a rollout").message;
    world.until("the reason", |world| message(world).as_str().ends_with("last try: no route to host"));
    assert!(message(&world).as_str().starts_with(&format!("rolled back on request; fetches {TAG} on ")));
    let why = text(&control::explain(world.store(ONE), "web"));
    assert!(
        why.contains("because rolled back on request: 1 tasks to go; before it stops a replica it fetches"),
        "{why}"
    );
}

#[test]
fn new_path_is_looked_for_only_where_the_replica_is_to_stay() {
    let (mut world, _) = site(DefaultRegistry::Disabled, "reg.example");
    create(&mut world, TAG);
    let other = world.join_node();
    let update = |world: &mut World, spec: ServiceSpec| {
        let expected = web(world).generation;
        world.admin(Request::UpdateService {
            service: "web".into(),
            expected,
            spec: spec.into(),
            keeps_image: false,
        });
    };
    let mut spec = (*web(&world).spec).clone();
    let (source, target) = (MountSource::Bind("/data".into()), "/data".into());
    spec.template.container.mounts = vec![Mount {
        source,
        target,
        read_only: true,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }];
    update(&mut world, spec.clone());
    world.until("the release fails", |world| {
        web(world)
            .rollout
            .as_ref()
            .is_some_and(|rollout| rollout.message.as_str().contains("constrain the service"))
    });
    spec.template.placement.constraints = vec![format!("node.id=={other}").parse().expect("a constraint")];
    update(&mut world, spec);
    settled(&mut world);
    // What a replica mounts already is asked for only with a new image.
    let mut spec = (*web(&world).spec).clone();
    spec.template.force += 1;
    update(&mut world, spec);
    settled(&mut world);
    deploy(&mut world, "reg.example/app:2").expect("accepted");
    world.until("the release fails", |world| {
        web(world)
            .rollout
            .as_ref()
            .is_some_and(|rollout| rollout.message.as_str().contains("constrain the service"))
    });
}

#[test]
fn same_tag_again_is_nothing_new_while_no_replica_has_had_it() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "other.example");
    agent(&mut world, node).images.insert(OWN.into(), digest("7"));
    create(&mut world, TAG);
    let name = world.store(ONE).services().next().expect("a service").spec.name.clone();
    world.admin(Request::ScaleServices(vec![(name, 0)]));
    for _ in 0..2 {
        deploy(&mut world, OWN).expect("accepted");
        world.run_for(std::time::Duration::from_secs(30));
    }
    assert_eq!(release(&world).0, 2);
}

#[test]
fn what_a_registry_said_a_moment_ago_does_not_stand_for_an_answer_that_fails() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "reg.example");
    create(&mut world, TAG);
    deploy(&mut world, TAG).expect("nothing new");
    world.registry = Some(|_| Err(manager_core::RegistryRefusal::Unreachable("503".into())));
    agent(&mut world, node).resolves = false;
    deploy(&mut world, TAG).expect_err("the tag may have moved");
}

#[test]
fn release_that_starts_nothing_yet_keeps_what_its_tag_meant_when_it_was_deployed() {
    let (mut world, _) = site(DefaultRegistry::Disabled, "reg.example");
    create(&mut world, TAG);
    let scale = |world: &mut World, replicas| {
        let spec = ServiceSpec { mode: Mode::Replicated(replicas), ..ServiceSpec::clone(&web(world).spec) };
        let expected = web(world).generation;
        world.admin(Request::UpdateService {
            service: "web".into(),
            expected,
            spec: spec.into(),
            keeps_image: false,
        });
        world.run_for(Duration::from_secs(60));
    };
    scale(&mut world, 0);
    deploy(&mut world, "reg.example/app:2").expect("accepted");
    world.registry = Some(twos);
    world.run_for(Duration::from_secs(60));
    scale(&mut world, 1);
    settled(&mut world);
    assert_eq!(release(&world).1, Some(ImagePin::Digest(format!("reg.example/app@{}", digest("1")))));
}

#[test]
fn image_that_was_removed_since_it_was_fetched_stops_no_replica() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "reg.example");
    let mut spec = spec("web", 2);
    spec.template.container.image = TAG.into();
    (spec.update.order, spec.update.delay) = (UpdateOrder::StopFirst, Duration::from_secs(60));
    world.admin(Request::CreateService(spec.into()));
    settled(&mut world);
    deploy(&mut world, "reg.example/app:2").expect("accepted");
    let runs = |world: &World, template| {
        let tasks = world.store(ONE).tasks().filter(|task| task.is_active() && task.observed.is_healthy());
        tasks.filter(|task| task.template.0 == template).count()
    };
    world.until("one is replaced", |world| runs(world, 2) == 1);
    agent(&mut world, node).fetched = None;
    world.run_for(Duration::from_secs(120));
    assert_eq!(runs(&world, 1), 1, "the other one runs on");
    assert!(web(&world).rollout.as_ref().expect("a rollout").message.as_str().ends_with("no route to host"));
    agent(&mut world, node).fetched = Some(Ok(()));
    world.hang_up(node);
    world.until("both are replaced", |world| runs(world, 2) == 2);
}

#[test]
fn what_a_node_says_of_a_tag_holds_for_the_service_that_it_was_asked_about() {
    let (mut world, node) = site(DefaultRegistry::Disabled, "other.example");
    create(&mut world, TAG);
    agent(&mut world, node).digit = "3";
    deploy(&mut world, TAG).expect("accepted");
    agent(&mut world, node).digit = "4";
    let mut other = spec("other", 1);
    other.template.container.image = TAG.into();
    world.admin(Request::CreateService(other.into()));
    let pin = |world: &World| world.store(ONE).service_by_name("other")?.pins.values().next().cloned();
    world.until("it has its image", |world| pin(world).is_some());
    assert_eq!((release(&world).1, pin(&world)), (of_registry("3"), of_registry("4")));
}
