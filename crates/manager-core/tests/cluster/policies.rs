//! Policies at the leader: what it refuses, what it could not know, what a retry is answered.

use model::{
    access::{
        DEFAULT_LIFE, UserRole, UserSpec,
        identity::{Identity, Role},
    },
    audit::Origin,
    cluster::{Object, ObjectKind},
    command::{Command, Entry},
    id::ServiceId,
    policy::PolicySpec,
    request::{ErrorCode, Request, Response},
    service::{
        ServiceSpec,
        container::{Mount, MountSource},
    },
    traffic::route::{HttpPort, IngressPort, PortTls},
};

use crate::world::{ONE, World, admin, spec, told};

fn set() -> Request {
    let mut spec = PolicySpec { name: "digests".into(), contact: "ops".into(), ..PolicySpec::default() };
    spec.require.digest = true;
    Request::put(Object::Policy(Box::new(spec)))
}

fn create(name: &str) -> Request {
    Request::CreateService(spec(name, 1).into())
}

#[test]
fn a_declaration_that_is_proposed_beside_a_policy_is_refused_if_it_comes_after_it() {
    let mut world = World::new(61);
    world.admin(Request::GetStatus);
    let policy = world.ask(ONE, admin(), Some(1), set());
    let late = world.ask(ONE, admin(), Some(2), create("web"));
    assert!(world.store(ONE).policies().is_empty(), "the policy is still on its way");
    world.until("both are answered", |world| world.answer(policy).is_some() && world.answer(late).is_some());
    world.answer(policy).expect("an answer").as_ref().expect("set");
    let put_off = world.answer(late).expect("an answer").as_ref().expect_err("not admitted");
    assert_eq!(put_off.code, ErrorCode::Unavailable, "the manager that was asked sends it again");
    let refusal = world.insist_as(admin(), 2, create("web")).expect_err("refused");
    assert_eq!(refusal.code, ErrorCode::Denied);
    assert!(
        refusal.message.as_str().contains("require.digest") && refusal.message.as_str().contains("ask ops"),
        "{refusal}"
    );
    assert_eq!(world.store(ONE).services().count(), 0);
}

#[test]
fn what_was_admitted_stays_so_for_its_retry_and_not_for_another_request() {
    let mut world = World::new(62);
    let first = world.insist_as(admin(), 7, create("web")).expect("free");
    world.insist(admin(), set()).expect("set");
    let answer = |response| match response {
        Response::Changed { answer, .. } => answer,
        other => panic!("{other:?}"),
    };
    assert_eq!(answer(world.insist_as(admin(), 7, create("web")).expect("the same answer")), answer(first));
    let other = world.insist_as(admin(), 8, create("api")).expect_err("refused");
    assert_eq!(other.code, ErrorCode::Denied);
}

#[test]
fn what_runs_against_a_policy_is_told_and_who_only_reads_sets_none() {
    let mut world = World::new(63);
    world.create("web", 1);
    let Response::PolicyCheck(none) = world.admin(Request::CheckPolicies { with: None, ownership: false })
    else {
        panic!("a check")
    };
    assert!(none.is_empty());
    let Request::Put { object: Object::Policy(spec), .. } = set() else { panic!("a policy") };
    let Response::PolicyCheck(some) =
        world.admin(Request::CheckPolicies { with: Some(spec), ownership: false })
    else {
        panic!("a check")
    };
    assert_eq!(some.iter().map(|verdict| verdict.what.as_str()).collect::<Vec<_>>(), ["service web"]);
    world.admin(set());
    let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
    assert!(
        status
            .waiting
            .iter()
            .any(|waiting| waiting.what == "service web" && waiting.why.as_str().contains("require.digest"))
    );
    let viewer = Identity::Operator { name: "vic".into(), role: Role::Viewer };
    assert_eq!(world.insist(viewer.clone(), set()).expect_err("denied").code, ErrorCode::Denied);
    let remove = Request::delete(ObjectKind::Policy, "digests");
    assert_eq!(world.insist(viewer.clone(), remove).expect_err("denied").code, ErrorCode::Denied);
    assert!(
        matches!(world.insist(viewer, Request::List(ObjectKind::Policy)), Ok(Response::Policies(list)) if list.len() == 1)
    );
}

/// As 0.2 declared it: a directory of the system's, and a certificate by its path.
fn old(name: &str) -> ServiceSpec {
    let mut old = spec(name, 1);
    let source = MountSource::Bind("/home/ann".into());
    old.template.container.mounts = vec![Mount {
        source,
        target: "/data".into(),
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    }];
    let (certificate, key) = ("/etc/tls.pem".into(), "/etc/tls.key".into());
    let tls = PortTls { certificate, key, ..PortTls::default() };
    let http = HttpPort { tls: Some(tls), ..HttpPort::default() };
    old.ports = vec![IngressPort {
        published: 443,
        target: 80,
        http: Some(http),
        proxy_protocol: false,
        ..IngressPort::default()
    }];
    old
}

#[test]
fn what_a_declaration_names_of_its_nodes_is_asked_when_it_is_new_and_never_of_the_log() {
    let mut world = World::new(64);
    let roles = vec![UserRole::Operator];
    world.admin(Request::put(Object::User(UserSpec { name: "ann".into(), roles, life: DEFAULT_LIFE })));
    let ann = world.store(ONE).users()[0].identity();
    let refusal = world.insist(ann, Request::CreateService(old("web").into())).expect_err("refused");
    let text = told(&refusal);
    assert!(text.contains("--grant-bind /home/ann"), "{text}");
    assert!(text.contains("cat /etc/tls.pem /etc/tls.key | orchctl secret create web-tls -"), "{text}");
    let refusal = world.insist(admin(), Request::CreateService(old("web").into())).expect_err("refused");
    let text = told(&refusal);
    assert!(
        !text.contains("/home/ann") && text.contains("secret create"),
        "an admin may name places: {text}"
    );

    // An entry of 0.2 is applied, and what it declared goes on.
    let create = Command::CreateService { id: ServiceId(7), spec: old("web").into() };
    let mut store = world.store(ONE).clone();
    let (at, origin) = (store.time(), Origin::default());
    let entry = Entry { at, actor: admin(), request: None, command: create, origin, is_admitted: false };
    store.apply(store.applied() + 1, &entry).outcome.expect("applied");
    let found = store.out_of_policy(&[], false);
    let rules: Vec<&str> = found[0].1.breaches.iter().map(|breach| breach.rule.as_str()).collect();
    assert_eq!((&*found[0].0.name, rules), ("web", vec!["grants.binds", "certificates"]));
}

#[test]
fn status_says_that_an_admin_may_change_what_only_an_admin_could_declare() {
    let mut world = World::new(65);
    world.admin(Request::CreateService(ServiceSpec { ports: Vec::new(), ..old("web") }.into()));
    let why = |world: &mut World| {
        let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
        let mut reasons = status.waiting.iter().map(|waiting| waiting.why.clone());
        reasons.find(|why| why.as_str().contains("grants.binds")).expect("it is told")
    };
    assert!(why(&mut world).as_str().contains("unless an admin makes it"));
    world.admin(set());
    assert!(!why(&mut world).as_str().contains("admin"));
}
