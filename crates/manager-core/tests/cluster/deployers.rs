//! Bearers of deploy tokens: what they may ask, what they are shown, and when their streams end.

use std::time::Duration;

use manager_core::{RegistryAnswer, RegistryQuestion, RegistryResponse};
use model::{
    access::{
        deployer::{DeployTokenSpec, DeployVerb, TokenDigest},
        identity::{Identity, JoinRole},
    },
    cluster::{Object, ObjectKind},
    command::Answer,
    event::EventKind,
    id::{DeployTokenId, Generation},
    node::{NodeSpec, freeze::FreezeSpec, session::LogOptions},
    registry::RegistrySpec,
    request::{Consistency, ErrorCode, NodeChange, Request, Response, TaskFilter},
    service::{
        CanaryPolicy, Promotion, ReleaseNote, RolloutStep, ServiceSpec, Share, TemplateVersion,
        container::PullPolicy,
    },
};

use crate::world::{CSR, ONE, World, admin, spec};

const TTL: Duration = Duration::from_secs(3_600);

fn grant(allow: &[DeployVerb]) -> DeployTokenSpec {
    DeployTokenSpec {
        name: "ci".into(),
        service: "web".into(),
        image: "reg.example/web".into(),
        allow: allow.iter().copied().collect(),
        ..DeployTokenSpec::default()
    }
}

fn token_of(world: &mut World, spec: DeployTokenSpec, ttl: Duration) -> Identity {
    let digest = TokenDigest([7; 32]);
    let name = spec.name.clone();
    match world.admin(Request::put(Object::DeployToken { spec: Box::new(spec), ttl, digest })) {
        Response::Changed { answer: Answer::DeployToken { id, .. }, .. } => {
            Identity::Deployer { id, name, job: None }
        }
        other => panic!("{other:?}"),
    }
}

fn token(world: &mut World, ttl: Duration) -> Identity {
    token_of(world, grant(&DeployVerb::ALL), ttl)
}

fn service(name: &str, image: &str) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.template.container.image = image.into();
    spec.template.container.env.insert("PASSWORD".into(), "hunter2".into());
    spec
}

fn with_services(mut world: World) -> World {
    world.admin(Request::CreateService(service("web", "reg.example/web:1").into()));
    world.admin(Request::CreateService(service("api", "reg.example/web:1").into()));
    world
}

fn digest(letter: char) -> String {
    format!("reg.example/web@sha256:{}", letter.to_string().repeat(64))
}

fn deploy(service: &str, image: &str, note: ReleaseNote) -> Request {
    Request::Deploy { service: service.into(), image: image.into(), note: Box::new(note) }
}

fn watch() -> Request {
    Request::Watch { after: None, until: None, stack: None }
}

fn logs(of: &str) -> Request {
    Request::Logs { of: of.into(), options: LogOptions::default() }
}

/// Every request, and what a token that allows all of its service says to it: `None` = it goes on.
fn table() -> Vec<(Request, Option<&'static str>)> {
    let plain = ReleaseNote::default;
    let node_change = NodeChange::default();
    let settings = model::cluster::ClusterSettings::default();
    let cron = model::service::cron::CronSpec {
        name: "sync".into(),
        schedule: "12 4 * * *".into(),
        zone: "Europe/Paris".into(),
        job: {
            let mut job = spec("sum", 1);
            job.job = Some(model::service::job::JobPolicy::default());
            job.into()
        },
        ..model::service::cron::CronSpec::default()
    };
    let freeze = FreezeSpec {
        name: "beam".into(),
        windows: vec![model::node::freeze::Window {
            from: model::time::ClusterTime(1),
            until: model::time::ClusterTime(u64::MAX),
        }],
        ..FreezeSpec::default()
    };
    let registry = RegistrySpec { host: "reg.example".into(), ..RegistrySpec::default() };
    let update = Request::UpdateService {
        service: "web".into(),
        expected: Generation(1),
        spec: service("web", &digest('b')).into(),
        keeps_image: false,
    };
    let issuer = model::access::issuer::IssuerSpec {
        name: "gitlab".into(),
        url: "https://gitlab.example".into(),
        audience: "orch.example".into(),
        authority: None,
    };
    let binding = model::access::binding::BindingSpec {
        name: "ci".into(),
        service: "web".into(),
        image: "reg.example/web".into(),
        allow: DeployVerb::ALL.into(),
        issuer: "gitlab".into(),
        project_id: 42,
        ref_name: "main".into(),
        ..model::access::binding::BindingSpec::default()
    };
    let exchange = model::access::binding::ExchangeRequest {
        id_token: model::registry::Secret::default(),
        binding: None,
        digest: TokenDigest([1; 32]),
        proof: None,
    };
    let steer = |step| Request::SteerRollout { service: "web".into(), release: None, step };
    let back =
        |service: &str, release| Request::ReturnTo { service: service.into(), release, note: Box::default() };
    let canary =
        CanaryPolicy { replicas: Share::Count(1), soak: Duration::ZERO, promotion: Promotion::Automatic };
    vec![
        (deploy("web", &digest('a'), plain()), None),
        (deploy("web", &digest('a'), ReleaseNote { canary: Some(canary), ..plain() }), None),
        (deploy("web", &digest('a'), ReleaseNote { at_next_window: true, ..plain() }), None),
        (
            deploy("web", &digest('a'), ReleaseNote { despite_freeze: Some("now".into()), ..plain() }),
            Some("freeze"),
        ),
        (deploy("api", &digest('a'), plain()), Some("no other")),
        (deploy("ghost", &digest('a'), plain()), Some("no other")),
        (deploy("web", "reg.example/web:latest", plain()), Some("tomorrow")),
        (deploy("web", "reg.example/web", plain()), Some("tomorrow")),
        (deploy("web", "reg.example/api:1", plain()), Some("none of them")),
        (back("web", None), None),
        (back("web", Some(TemplateVersion(1))), None),
        (back("api", None), Some("no other")),
        (Request::RollbackService("web".into()), None),
        (Request::RollbackService("api".into()), Some("no other")),
        (steer(RolloutStep::Abort), None),
        (steer(RolloutStep::Pause), Some("promote")),
        (steer(RolloutStep::Resume), Some("promote")),
        (steer(RolloutStep::Promote), Some("promote")),
        (Request::GetService("web".into()), None),
        (Request::GetService("api".into()), Some("no other")),
        (Request::GetService("ghost".into()), Some("no other")),
        (watch(), None),
        (logs("web"), None),
        (logs("web.1"), None),
        (logs("api"), Some("no other")),
        (logs("api.1"), Some("no other")),
        (logs("ghost"), Some("no other")),
        (update, Some("anything but the image")),
        (Request::CreateService(spec("mine", 1).into()), Some("create services")),
        (Request::ScaleServices(vec![("web".into(), 9)]), Some("scale")),
        (Request::RemoveService("web".into()), Some("remove")),
        (Request::UpdateNode { node: "n".into(), change: node_change }, Some("nodes")),
        (Request::RemoveNode { node: "n".into(), force: true }, Some("nodes")),
        (
            Request::CreateToken { role: JoinRole::Agent, ttl: TTL, uses: 1, node_spec: NodeSpec::default() },
            Some("join tokens"),
        ),
        (Request::RevokeToken(model::id::TokenId(1)), Some("join tokens")),
        (
            Request::put(Object::DeployToken {
                spec: Box::new(grant(&DeployVerb::ALL)),
                ttl: TTL,
                digest: TokenDigest([1; 32]),
            }),
            Some("deploy tokens"),
        ),
        (Request::delete(ObjectKind::DeployToken, "ci"), Some("deploy tokens")),
        (
            Request::put(Object::User(model::access::UserSpec {
                name: "me".into(),
                roles: vec![model::access::UserRole::Admin],
                life: TTL,
            })),
            Some("users"),
        ),
        (Request::UpdateUser { user: "ann".into(), change: Default::default() }, Some("users")),
        (Request::delete(ObjectKind::User, "ann"), Some("users")),
        (Request::CertifyUser { user: "ann".into(), csr: CSR.into() }, Some("users")),
        (Request::List(ObjectKind::User), Some("users")),
        (Request::put(Object::Policy(Box::default())), Some("policies")),
        (Request::delete(ObjectKind::Policy, "images"), Some("policies")),
        (Request::List(ObjectKind::Policy), Some("policies")),
        (Request::CheckPolicies { with: None, ownership: false }, Some("policies")),
        (Request::Whoami, None),
        (Request::CanI { verb: model::access::Verb::Deploy, object: None }, Some("roles")),
        (Request::SetSettings(settings), Some("settings")),
        (Request::TransferLeader { to: None }, Some("managers")),
        (Request::RemoveMember(ONE), Some("managers")),
        (Request::ReplaceMember { address: "m:1".into(), csr: CSR.into() }, Some("managers")),
        (Request::UpdateMember { address: "m:1".into(), version: "9".into() }, Some("managers")),
        (
            Request::put(Object::Network(model::traffic::network::NetworkSpec {
                name: "n".into(),
                ..Default::default()
            })),
            Some("networks"),
        ),
        (Request::delete(ObjectKind::Network, "shop"), Some("networks")),
        (Request::put(Object::Freeze(freeze)), Some("freezes")),
        (Request::delete(ObjectKind::Freeze, "beam"), Some("freezes")),
        (Request::put(Object::Cron(cron.into())), Some("crons")),
        (Request::delete(ObjectKind::Cron, "sync"), Some("crons")),
        (Request::SuspendCron { name: "sync".into(), suspended: true }, Some("crons")),
        (Request::RunCron("sync".into()), Some("crons")),
        (Request::put(Object::Registry(Box::new(registry))), Some("registries")),
        (Request::delete(ObjectKind::Registry, "reg.example"), Some("registries")),
        (Request::RenewCertificate { csr: CSR.into(), key: None }, Some("certificate")),
        (Request::ListServices, Some("list services")),
        (
            Request::ListTasks(TaskFilter { service: Some("web".into()), ..TaskFilter::default() }),
            Some("list tasks"),
        ),
        (Request::List(ObjectKind::Network), Some("networks")),
        (Request::GetNetwork("shop".into()), Some("networks")),
        (Request::List(ObjectKind::Freeze), Some("freezes")),
        (Request::List(ObjectKind::Cron), Some("crons")),
        (Request::List(ObjectKind::Registry), Some("registries")),
        (
            Request::put(Object::LoginMethod { spec: Box::new(crate::logins::method()), password: None }),
            Some("login methods"),
        ),
        (Request::List(ObjectKind::LoginMethod), Some("login methods")),
        (Request::GetEndpoints("web".into()), Some("endpoints")),
        (Request::ListNodes, Some("nodes")),
        (Request::GetNode("n".into()), Some("nodes")),
        (Request::ListMembers, Some("managers")),
        (Request::ListTokens, Some("join tokens")),
        (Request::List(ObjectKind::DeployToken), Some("deploy tokens")),
        (Request::put(Object::Issuer(Box::new(issuer))), Some("issuers")),
        (Request::delete(ObjectKind::Issuer, "gitlab"), Some("issuers")),
        (Request::put(Object::DeployBinding(Box::new(binding))), Some("deploy bindings")),
        (Request::delete(ObjectKind::DeployBinding, "ci"), Some("deploy bindings")),
        (Request::Exchange(Box::new(exchange)), Some("ID token")),
        (Request::List(ObjectKind::Issuer), Some("issuers")),
        (Request::List(ObjectKind::DeployBinding), Some("deploy bindings")),
        (Request::GetStatus, Some("status of the cluster")),
        (Request::Explain("web".into()), Some("why")),
    ]
}

#[test]
fn every_request_is_answered_as_the_table_says_and_a_refusal_changes_nothing() {
    let mut world = with_services(World::new(51));
    let bearer = token(&mut world, TTL);
    for (request, refusal) in table() {
        let before = world.store(ONE).objects_hash();
        let request_id = 1 + world.roll(u64::MAX);
        let handle = world.ask(ONE, bearer.clone(), Some(request_id), request.clone());
        world.until("it is answered", |world| world.answer(handle).is_some());
        let answer = world.answer(handle).cloned().expect("answered");
        match (refusal, answer) {
            (Some(why), Err(error)) => {
                assert_eq!(error.code, ErrorCode::Denied, "{request:?}: {error}");
                assert!(error.message.as_str().contains(why), "{request:?} says {why:?}: {error}");
                assert!(error.message.as_str().contains("ask an administrator"), "{error}");
                assert_eq!(world.store(ONE).objects_hash(), before, "{request:?}");
            }
            (None, Err(error)) => {
                // Nothing to return to, no such task: that is not the token's fault.
                assert!(
                    matches!(error.code, ErrorCode::Conflict | ErrorCode::NotFound),
                    "{request:?}: {error}"
                );
            }
            (None, Ok(_)) => {}
            (Some(_), Ok(reply)) => panic!("{request:?} was answered {reply:?}"),
        }
    }
}

#[test]
fn each_verb_is_needed_for_what_it_is_for() {
    let wishes = [
        (DeployVerb::Deploy, deploy("web", &digest('a'), ReleaseNote::default())),
        (DeployVerb::Rollback, Request::RollbackService("web".into())),
        (DeployVerb::Status, Request::GetService("web".into())),
        (DeployVerb::Status, watch()),
        (DeployVerb::Logs, logs("web")),
    ];
    for (needed, request) in wishes {
        let others: Vec<_> = match needed {
            DeployVerb::Status => vec![DeployVerb::Logs],
            _ => DeployVerb::ALL.into_iter().filter(|verb| *verb != needed).collect(),
        };
        let mut world = with_services(World::new(52));
        let without = token_of(&mut world, grant(&others), TTL);
        let error = world.insist(without, request.clone()).expect_err("refused");
        assert!(error.message.as_str().contains(&format!("does not allow {needed}")), "{error}");
    }
}

#[test]
fn status_comes_with_deploy_and_with_rollback() {
    for verb in [DeployVerb::Deploy, DeployVerb::Rollback] {
        let mut world = with_services(World::new(52));
        let bearer = token_of(&mut world, grant(&[verb]), TTL);
        world.insist(bearer, Request::GetService("web".into())).expect("shown");
    }
}

#[test]
fn bearer_is_shown_its_service_without_what_lies_beside_the_image() {
    let mut world = with_services(World::new(53));
    let bearer = token(&mut world, TTL);
    world.insist(bearer.clone(), deploy("web", &digest('a'), ReleaseNote::default())).expect("accepted");
    let seen = world.insist(bearer, Request::GetService("web".into())).expect("shown");
    assert!(!format!("{seen:?}").contains("hunter2"), "{seen:?}");
    let Response::Service(view) = seen else { panic!("{seen:?}") };
    let (shown, kept) = (&view.service, world.store(ONE).service_by_name("web").expect("it"));
    assert_eq!((shown.template, shown.releases.len()), (kept.template, kept.releases.len()));
    assert_eq!(shown.spec.template.container.image, digest('a'));
    assert_eq!(view.wanted, Some(1));
    let whole = world.admin(Request::GetService("web".into()));
    assert!(format!("{whole:?}").contains("hunter2"), "an operator sees it all");
}

#[test]
fn bearer_watches_events_of_its_service_alone() {
    let mut world = with_services(World::new(54));
    let bearer = token(&mut world, TTL);
    let handle = world.ask(ONE, bearer, None, watch());
    world.until("it began", |world| world.answer(handle).is_some());
    world.join_node();
    for name in ["api", "web", "api"] {
        world.admin(Request::ScaleServices(vec![(name.into(), 0)]));
        world.admin(Request::ScaleServices(vec![(name.into(), 1)]));
    }
    world.run_for(Duration::from_millis(200));
    let mut seen = 0;
    for reply in &world.replies[&handle] {
        let Response::Events(events) = &reply.as_ref().expect("it goes on").response else { panic!() };
        for event in events {
            let (EventKind::Service { name, .. }
            | EventKind::Rollout { name, .. }
            | EventKind::Task { name, .. }) = &event.kind
            else {
                panic!("{event:?}")
            };
            assert_eq!(name, "web");
            seen += 1;
        }
    }
    assert!(seen >= 2, "{seen} events");
}

/// The last word on a stream, if it has ended.
fn end(world: &World, handle: u64) -> Option<ErrorCode> {
    world.replies.get(&handle)?.last()?.as_ref().err().map(|error| error.code)
}

#[test]
fn streams_of_a_token_that_is_removed_or_expires_end_within_a_second() {
    let mut world = with_services(World::new(55));
    let removed = token(&mut world, TTL);
    let other = token_of(
        &mut world,
        DeployTokenSpec { name: "short".into(), ..grant(&DeployVerb::ALL) },
        Duration::from_secs(5),
    );
    let open: Vec<u64> = [watch(), logs("web")]
        .into_iter()
        .map(|request| world.ask(ONE, removed.clone(), None, request))
        .collect();
    let short: Vec<u64> = [watch(), logs("web")]
        .into_iter()
        .map(|request| world.ask(ONE, other.clone(), None, request))
        .collect();
    let operator = world.ask(ONE, admin(), None, watch());
    let begun = |world: &World| open.iter().chain(&short).all(|handle| world.answer(*handle).is_some());
    world.until("they began", begun);
    assert!(open.iter().chain(&short).all(|handle| end(&world, *handle).is_none()));

    world.admin(Request::delete(ObjectKind::DeployToken, "ci"));
    world.run_for(Duration::from_millis(1));
    for handle in &open {
        assert_eq!(end(&world, *handle), Some(ErrorCode::Unauthenticated));
    }
    assert!(short.iter().all(|handle| end(&world, *handle).is_none()), "another token's go on");
    world.run_for(Duration::from_secs(7));
    for handle in &short {
        assert_eq!(end(&world, *handle), Some(ErrorCode::Unauthenticated));
    }
    assert_eq!(end(&world, operator), None);
    for bearer in [removed, other] {
        let error =
            world.insist(bearer, deploy("web", &digest('a'), ReleaseNote::default())).expect_err("over");
        assert_eq!(error.code, ErrorCode::Unauthenticated, "{error}");
    }
}

#[test]
fn a_token_ends_with_the_authority_of_its_time() {
    let mut world = with_services(World::new(57));
    let before = token(&mut world, TTL);
    crate::authority::rotate(&mut world, "second").expect("replaced");
    let later = token_of(&mut world, DeployTokenSpec { name: "new".into(), ..grant(&DeployVerb::ALL) }, TTL);
    let streams = [before, later].map(|bearer| world.ask(ONE, bearer, None, watch()));
    world.until("they began", |world| streams.iter().all(|handle| world.answer(*handle).is_some()));
    crate::authority::renew(&mut world, Identity::Manager(ONE));
    crate::authority::finish(&mut world, true).expect("finished");
    world.run_for(Duration::from_secs(1));
    assert_eq!(streams.map(|handle| end(&world, handle)), [Some(ErrorCode::Unauthenticated), None]);
}

#[test]
fn change_that_is_on_its_way_when_its_token_is_removed_is_not_applied() {
    let mut world = with_services(World::new(56));
    let bearer = token(&mut world, TTL);
    // Both wait for one write: the removal is applied first.
    let remove = world.ask(ONE, admin(), Some(1), Request::delete(ObjectKind::DeployToken, "ci"));
    let late = world.ask(ONE, bearer, Some(2), deploy("web", &digest('a'), ReleaseNote::default()));
    world.until("both are answered", |world| world.answer(remove).is_some() && world.answer(late).is_some());
    assert!(world.answer(remove).expect("answered").is_ok());
    let error = world.answer(late).expect("answered").as_ref().expect_err("refused");
    assert_eq!(error.code, ErrorCode::Unauthenticated, "{error}");
    assert!(world.store(ONE).service_by_name("web").expect("it").rollout.is_none());
}

#[test]
fn only_a_leader_answers_bearers_and_only_once_it_has_verified_them() {
    let mut world = with_services(World::of_three(57));
    let bearer = token(&mut world, TTL);
    let Identity::Deployer { id, .. } = bearer.clone() else { panic!() };
    let leader = world.leader().expect("a leader");
    let follower = *world.hosts.keys().find(|id| **id != leader).expect("a follower");
    let unverified = Identity::Bearer(id);
    for identity in [unverified.clone(), bearer] {
        for consistency in [Consistency::Linearizable, Consistency::Stale] {
            for request in [Request::GetService("web".into()), Request::ListNodes, watch()] {
                let handle = world.ask_with(follower, identity.clone(), None, consistency, request);
                let error = world.answer(handle).expect("answered").as_ref().expect_err("referred");
                assert_eq!((error.code, error.leader), (ErrorCode::NotLeader, Some(leader)));
            }
        }
    }
    let handle = world.ask(leader, unverified, Some(1), deploy("web", &digest('a'), ReleaseNote::default()));
    let error = world.answer(handle).expect("answered").as_ref().expect_err("not verified");
    assert_eq!(error.code, ErrorCode::Unavailable);
    let manager = world.manager(leader);
    assert!(manager.proven(id, |digest| digest.0 == [7; 32]).is_some());
    assert!(manager.proven(id, |_| false).is_none() && manager.proven(DeployTokenId(1), |_| true).is_none());
}

#[test]
fn streams_of_bearers_end_with_the_lead() {
    let mut world = with_services(World::of_three(58));
    let bearer = token(&mut world, TTL);
    let old = world.leader().expect("a leader");
    let handle = world.ask(old, bearer, None, watch());
    world.until("it began", |world| world.answer(handle).is_some());
    world.cut.insert(old);
    world.until("it leads no more", |world| end(world, handle).is_some());
    assert!(matches!(end(&world, handle), Some(ErrorCode::Unavailable)));
}

fn knows_everything(_question: &RegistryQuestion) -> RegistryAnswer {
    Ok(RegistryResponse::Digest(format!("sha256:{}", "1".repeat(64))))
}

#[test]
fn tag_of_a_version_is_taken_where_its_registry_says_what_it_means() {
    let mut world = with_services(World::new(59));
    let bearer = token(&mut world, TTL);
    let tagged = || deploy("web", "reg.example/web:2", ReleaseNote::default());
    let error = world.insist(bearer.clone(), tagged()).expect_err("nobody knows");
    assert!(error.message.as_str().contains("is not declared"), "{error}");
    world.registry = Some(knows_everything);
    let registry = RegistrySpec { host: "reg.example".into(), ..RegistrySpec::default() };
    world.admin(Request::put(Object::Registry(Box::new(registry))));
    world.insist(bearer, tagged()).expect("accepted");
    assert_eq!(
        world.store(ONE).service_by_name("web").expect("it").spec.template.container.image,
        "reg.example/web:2"
    );
}

#[test]
fn canaries_that_the_service_declares_are_not_replaced() {
    let mut world = World::new(60);
    let policy = CanaryPolicy {
        replicas: Share::Count(1),
        soak: Duration::from_secs(60),
        promotion: Promotion::Manual,
    };
    let mut web = service("web", "reg.example/web:1");
    web.update.canary = Some(policy.clone());
    world.admin(Request::CreateService(web.into()));
    let bearer = token(&mut world, TTL);
    let weaker = CanaryPolicy { soak: Duration::ZERO, promotion: Promotion::Automatic, ..policy };
    let note = ReleaseNote { canary: Some(weaker), ..ReleaseNote::default() };
    let error = world.insist(bearer.clone(), deploy("web", &digest('a'), note)).expect_err("refused");
    assert!(error.message.as_str().contains("canaries of its own"), "{error}");
    world.insist(bearer.clone(), deploy("web", &digest('a'), ReleaseNote::default())).expect("accepted");
    let back = || Request::RollbackService("web".into());
    world.insist(bearer.clone(), back()).expect("it was not done");
    let error = world.insist(bearer, back()).expect_err("it would reach all replicas");
    assert!(error.message.as_str().contains("without its canaries"), "{error}");
}

#[test]
fn token_that_a_pipeline_uses_is_told_before_it_ends() {
    let day = Duration::from_secs(24 * 3600);
    let mut world = with_services(World::new(77));
    let ci = token(&mut world, 30 * day);
    let told = |world: &World, after: Duration| {
        let store = world.store(ONE);
        let waiting = control::waiting(&store.seen_at(store.time() + after));
        waiting.into_iter().find(|waiting| waiting.what == "deploy-token ci").map(|waiting| waiting.why)
    };
    assert_eq!(told(&world, 28 * day), None, "nobody has used it");
    world.insist(ci, deploy("web", &digest('a'), ReleaseNote::default())).expect("accepted");
    assert_eq!(told(&world, 26 * day), None);
    assert!(told(&world, 28 * day).expect("told").as_str().starts_with("it ends within 48 h"));
    assert!(told(&world, 31 * day).expect("told").as_str().starts_with("it has ended"));
}

#[test]
fn token_for_a_name_without_a_registry_deploys_no_image_of_docker_hub() {
    let mut world = World::new(71);
    let mut settings = world.store(ONE).cluster().expect("a cluster").settings.clone();
    settings.default_registry = model::registry::DefaultRegistry::Host("reg.example".into());
    world.admin(Request::SetSettings(settings));
    world.admin(Request::CreateService(service("web", "mx/web:1").into()));
    let spec = DeployTokenSpec { image: "mx/web".into(), ..grant(&DeployVerb::ALL) };
    let bearer = token_of(&mut world, spec, TTL);
    let mut brings = |repository: &str| {
        let image = format!("{repository}@sha256:{}", "a".repeat(64));
        world.insist(bearer.clone(), deploy("web", &image, ReleaseNote::default())).map_err(|it| it.message)
    };
    assert!(brings("docker.io/mx/web").expect_err("another owner's").as_str().contains("another registry's"));
    brings("mx/web").expect("its own");
}

#[test]
fn a_pipeline_is_shown_that_its_service_is_repeated_work() {
    let mut world = World::new(78);
    let mut web = service("web", "reg.example/web:1");
    web.template.restart.delay = Duration::from_secs(60);
    web.template.restart.max_delay = Duration::from_secs(60);
    world.admin(Request::CreateService(web.into()));
    let ci = token(&mut world, TTL);
    let Response::Service(view) = world.insist(ci, Request::GetService("web".into())).expect("shown") else {
        panic!("no service")
    };
    let shown = &view.service;
    assert!(shown.spec.repeats(&shown.templates[&shown.template]));
}

#[test]
fn a_pipeline_tells_releases_apart_that_differ_in_what_it_is_not_shown() {
    let mut world = with_services(World::new(79));
    let mut web = service("web", "reg.example/web:1");
    web.template.container.env.insert("A".into(), "b".into());
    let expected = world.store(ONE).service_by_name("web").expect("it").generation;
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: web.into(),
        keeps_image: false,
    });
    let ci = token(&mut world, TTL);
    let Response::Service(view) = world.insist(ci, Request::GetService("web".into())).expect("shown") else {
        panic!("no service")
    };
    let (shown, first) = (&view.service, TemplateVersion(1));
    assert!(!shown.is_current(first));
    assert_eq!(shown.previous_template(), Some(first));
    assert_eq!(shown.spec.template.force, 0);
}

#[test]
fn a_pipeline_is_shown_that_its_image_is_never_pulled() {
    let mut world = World::new(80);
    let mut web = service("web", "reg.example/web:1");
    web.template.container.pull = PullPolicy::Never;
    world.admin(Request::CreateService(web.into()));
    let ci = token(&mut world, TTL);
    let Response::Service(view) = world.insist(ci, Request::GetService("web".into())).expect("shown") else {
        panic!("no service")
    };
    assert_eq!(view.service.spec.template.container.pull, PullPolicy::Never);
}
