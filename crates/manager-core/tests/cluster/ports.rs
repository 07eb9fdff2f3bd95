//! Published ports: new declarations take none of the cluster's own and none of the machines', and what is there goes on.

use std::time::Duration;

use model::{
    audit::Origin,
    cluster::Object,
    command::{Command, Entry},
    id::ServiceId,
    node::freeze::{FreezeSpec, Window},
    policy::{Grants, PolicySpec},
    request::{ErrorCode, NodeChange, Request, Response},
    service::{
        ReleaseNote, ServiceSpec,
        container::{Mount, MountSource, PortSpec, Protocol},
        cron::CronSpec,
        job::JobPolicy,
    },
    traffic::route::IngressPort,
};

use crate::world::{ONE, World, admin, spec, told};

fn publishing(name: &str, published: u16) -> ServiceSpec {
    let port =
        IngressPort { published, target: 80, http: None, proxy_protocol: false, ..IngressPort::default() };
    ServiceSpec { ports: vec![port], ..spec(name, 1) }
}

fn refusal(world: &mut World, request: Request) -> String {
    let error = world.insist(admin(), request).expect_err("refused");
    assert_eq!(error.code, ErrorCode::Denied);
    told(&error)
}

#[test]
fn ports_of_the_cluster_and_of_the_machines_are_not_published() {
    let mut world = World::new(91);
    let address = world.store(ONE).members().next().expect("a member").address.clone();
    let listens: u16 = address.rsplit_once(':').expect("a port").1.parse().expect("a port");
    for (port, why) in [(listens, "managers"), (7421, "nodes"), (22, "--grant-port 22")] {
        let text = refusal(&mut world, Request::CreateService(publishing("web", port).into()));
        assert!(text.contains(why), "{port}: {text}");
    }
    world.admin(Request::CreateService(publishing("web", 443).into()));
    let grants = Grants { ports: vec!["1-100".parse().expect("a range")], ..Grants::default() };
    let spec = PolicySpec { name: "ports".into(), grants, ..PolicySpec::default() };
    world.admin(Request::put(Object::Policy(Box::new(spec))));
    world.admin(Request::CreateService(publishing("mail", 25).into()));
    refusal(&mut world, Request::CreateService(publishing("dns", 7420).into()));
}

#[test]
fn a_port_of_a_nodes_own_and_one_of_all_nodes_do_not_meet() {
    let mut world = World::new(95);
    let node = world.join_node();
    let on_its_node = |name: &str, constraint: &str| {
        let mut spec = spec(name, 1);
        let port = PortSpec { target: 80, published: 9100, protocol: Protocol::Tcp, address: None };
        spec.template.container.ports = vec![port];
        spec.template.placement.constraints = vec![constraint.parse().expect("a constraint")];
        Request::CreateService(spec.into())
    };
    let refused = |world: &mut World, request| told(&world.insist(admin(), request).expect_err("refused"));
    world.admin(Request::CreateService(publishing("web", 9100).into()));
    let there = format!("node.id=={node}");
    let text = refused(&mut world, on_its_node("exporter", &there));
    assert!(
        text.contains("template.container.ports[0].published: port 9100 answers for service web"),
        "{text}"
    );
    world.admin(on_its_node("exporter", "node.labels.beamline==id23"));

    world.admin(Request::RemoveService("web".into()));
    world.run_for(Duration::from_secs(30));
    world.admin(on_its_node("exporter-2", &there));
    let text = refused(&mut world, Request::CreateService(publishing("web", 9100).into()));
    assert!(text.contains("ports[0].published: port 9100 belongs to service exporter-2"), "{text}");
    world.admin(Request::CreateService(publishing("web", 9101).into()));
}

#[test]
fn a_cron_has_its_port_on_the_nodes_and_a_job_until_it_has_ended() {
    let mut world = World::new(97);
    world.join_node();
    let job = |name: &str, published: u16| {
        let mut job = crate::jobs::job(name);
        job.template.container.ports =
            vec![PortSpec { target: 80, published, protocol: Protocol::Tcp, address: None }];
        job
    };
    let cron = |published: u16| {
        let (name, schedule, job) = ("sync".into(), "1 1 1 1 *".into(), job("", published).into());
        Request::put(Object::Cron(CronSpec { name, schedule, job, ..CronSpec::default() }.into()))
    };
    let api = |published: u16| Request::CreateService(publishing("api", published).into());
    world.admin(Request::CreateService(publishing("web", 9100).into()));
    let text = told(&world.insist(admin(), cron(9100)).expect_err("taken"));
    assert!(text.contains("port 9100 answers for service web"), "{text}");
    world.admin(cron(9101));
    let text = told(&world.insist(admin(), api(9101)).expect_err("taken"));
    assert!(text.contains("port 9101 belongs to cron sync"), "{text}");

    let policy = JobPolicy { deadline: Duration::from_secs(1), ..JobPolicy::default() };
    world.admin(Request::CreateService(ServiceSpec { job: Some(policy), ..job("once", 9102) }.into()));
    world.until("it has ended", |world| {
        let once = world.store(ONE).service_by_name("once");
        once.and_then(|once| once.job.as_ref()).is_some_and(|job| job.is_over())
    });
    world.admin(api(9102));
}

#[test]
fn a_port_does_not_change_its_mode_in_a_release_that_waits() {
    let mut world = World::new(96);
    world.join_node();
    world.admin(Request::CreateService(publishing("web", 9100).into()));
    let mut update = |spec: &ServiceSpec| {
        world.run_for(Duration::from_secs(1));
        let expected = world.store(ONE).resolve_service("web").expect("there").generation;
        world.insist(
            admin(),
            Request::UpdateService {
                service: "web".into(),
                expected,
                spec: spec.clone().into(),
                keeps_image: false,
            },
        )
    };
    let mut on_its_node = spec("web", 1);
    on_its_node.template.container.ports =
        vec![PortSpec { target: 80, published: 9100, protocol: Protocol::Tcp, address: None }];
    on_its_node.update.canary = Some(Default::default());
    let text = told(&update(&on_its_node).expect_err("the other replicas would get no request"));
    assert!(text.contains("port 9100 changes its mode"), "{text}");
    on_its_node.update.canary = None;
    update(&on_its_node).expect("nothing holds it");

    world.until("it is done", |world| {
        world.store(ONE).resolve_service("web").is_ok_and(|it| it.is_rolled_out())
    });
    let from = world.store(ONE).time();
    let windows = vec![Window { from, until: from + Duration::from_secs(3_600) }];
    let freeze = FreezeSpec { name: "beam".into(), reason: "users".into(), windows, ..FreezeSpec::default() };
    world.admin(Request::put(Object::Freeze(freeze)));
    let back = |despite_freeze| {
        let note = Box::new(ReleaseNote { despite_freeze, ..ReleaseNote::default() });
        Request::ReturnTo { service: "web".into(), release: None, note }
    };
    let text = told(&world.insist(admin(), back(None)).expect_err("it would be closed for an hour"));
    assert!(text.contains("port 9100 changes its mode"), "{text}");
    world.admin(back(Some("it is broken".into())));
}

#[test]
fn a_number_is_kept_for_the_way_back_of_an_unfinished_release() {
    let mut world = World::new(98);
    world.join_node();
    let on_its_node = |mut spec: ServiceSpec, published| {
        spec.template.container.ports =
            vec![PortSpec { target: 80, published, protocol: Protocol::Tcp, address: None }];
        spec
    };
    world.admin(Request::CreateService(on_its_node(publishing("web", 9100), 9101).into()));
    world.run_for(Duration::from_secs(1));
    let expected = world.store(ONE).resolve_service("web").expect("there").generation;
    let mut next = publishing("web", 9200);
    next.ports[0].target = 81;
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: next.into(),
        keeps_image: false,
    });
    let takers = [
        publishing("a", 9100),
        publishing("b", 9101),
        on_its_node(spec("c", 1), 9100),
        on_its_node(spec("d", 1), 9101),
    ];
    for taker in &takers {
        let error = world.insist(admin(), Request::CreateService(taker.clone().into())).expect_err("kept");
        assert!(told(&error).contains("is needed again if release 2 of service web goes back"), "{error}");
    }
    world.admin(Request::ScaleServices(vec![("web".into(), 0)]));
    world.until("it is done", |world| {
        world.store(ONE).resolve_service("web").is_ok_and(|it| it.is_rolled_out())
    });
    world.admin(Request::CreateService(takers[0].clone().into()));
    let error =
        world.insist(admin(), Request::RollbackService("web".into())).expect_err("it would not serve");
    assert!(error.message.as_str().contains("service a by now, and port 9200 leads to 81"), "{error}");
}

#[test]
fn a_port_that_is_added_during_a_release_leaves_the_way_back_its_own() {
    let mut world = World::new(98);
    world.admin(Request::CreateService(publishing("web", 9100).into()));
    let mut next = publishing("web", 9200);
    next.template.force = 1;
    for more in [Vec::new(), publishing("", 9300).ports] {
        next.ports.extend(more);
        world.run_for(Duration::from_secs(1));
        let expected = world.store(ONE).resolve_service("web").expect("there").generation;
        world.admin(Request::UpdateService {
            service: "web".into(),
            expected,
            spec: next.clone().into(),
            keeps_image: false,
        });
    }
    world.admin(Request::RollbackService("web".into()));
    let ports = &world.store(ONE).resolve_service("web").expect("there").spec.ports;
    assert_eq!(ports.iter().map(|port| port.published).collect::<Vec<_>>(), [9300, 9100]);
}

#[test]
fn a_label_brings_no_two_services_to_one_port_or_volume() {
    let mut world = World::new(99);
    let node = world.join_node();
    let only_on = |label: &str, mut spec: ServiceSpec| {
        let constraint = format!("node.labels.{label}==yes").parse().expect("a constraint");
        spec.template.placement.constraints = vec![constraint];
        Request::CreateService(spec.into())
    };
    let writer = |name| {
        let source = MountSource::Volume("data".into());
        let mut spec = spec(name, 1);
        spec.template.container.mounts = vec![Mount {
            source,
            target: "/data".into(),
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        }];
        spec
    };
    let mut exporter = spec("exporter", 1);
    exporter.template.container.ports =
        vec![PortSpec { target: 80, published: 9100, protocol: Protocol::Tcp, address: None }];
    world.admin(Request::CreateService(publishing("web", 9100).into()));
    for (label, spec) in [("a", writer("one")), ("b", writer("two")), ("c", exporter)] {
        world.admin(only_on(label, spec));
    }
    let mut label = |label: &str, if_room| {
        let set_labels = vec![(label.to_owned(), "yes".to_owned())];
        let change = NodeChange { set_labels, if_room, ..NodeChange::default() };
        world.insist(admin(), Request::UpdateNode { node: node.to_string(), change }).map_err(|it| told(&it))
    };
    label("a", true).expect("one writer");
    assert!(label("b", true).expect_err("two").contains("volume data: service "));
    assert!(label("c", true).expect_err("taken").contains("port 9100: service exporter would have it"));
    label("b", false).expect("on request");
    label("d", true).expect("they could meet before");
}

#[test]
fn a_rollback_is_refused_where_an_update_would_be() {
    let mut world = World::new(97);
    world.join_node();
    let update = |world: &mut World, spec: ServiceSpec| {
        let (service, expected) =
            (spec.name.clone(), world.store(ONE).resolve_service(&spec.name).expect("there").generation);
        world.admin(Request::UpdateService { service, expected, spec: spec.into(), keeps_image: false });
        world.run_for(Duration::from_secs(1));
    };
    let (mut first, mut second) = (spec("web", 0), spec("web", 0));
    first.template.container.ports =
        vec![PortSpec { target: 80, published: 9100, protocol: Protocol::Tcp, address: None }];
    first.labels.insert(model::stack::NAMESPACE.into(), "lab".into());
    let labels = first.labels.clone();
    second.labels = labels.clone();
    (first.needs, second.template.force) = (vec!["api".into()], 1);
    world.admin(Request::CreateService(first.into()));
    update(&mut world, second);
    world.admin(Request::CreateService(
        ServiceSpec { ports: publishing("", 9100).ports, ..spec("api", 0) }.into(),
    ));
    let back = |world: &mut World| {
        world.insist(admin(), Request::RollbackService("web".into())).map_err(|error| error.message)
    };
    assert!(back(&mut world).expect_err("taken").as_str().contains("port 9100 answers for service api"));
    update(&mut world, ServiceSpec { needs: vec!["web".into()], ..spec("api", 0) });
    assert!(
        back(&mut world).expect_err("a circle").as_str().contains("it would wait for itself, by api, web")
    );
    let ports = publishing("", 9100).ports;
    update(&mut world, ServiceSpec { labels, ports, needs: vec!["web".into()], ..spec("api", 0) });
    back(&mut world).expect("another service of its stack is about to go back too");
}

#[test]
fn what_was_declared_before_goes_on_gets_images_and_is_listed() {
    let mut world = World::new(92);
    // An entry of 0.2, which asked nothing of ports.
    let mut store = world.store(ONE).clone();
    let command = Command::CreateService { id: ServiceId(7), spec: publishing("mail", 25).into() };
    let (at, origin) = (store.time(), Origin::default());
    let entry = Entry { at, actor: admin(), request: None, command, origin, is_admitted: false };
    store.apply(store.applied() + 1, &entry).outcome.expect("applied");
    let found = store.out_of_policy(&[], false);
    assert_eq!(
        (found.len(), &*found[0].0.to_string(), found[0].1.breaches[0].rule.as_str()),
        (1, "service mail", "grants.ports")
    );

    let generation = store.service(ServiceId(7)).expect("there").generation;
    let update = |spec: ServiceSpec| Command::UpdateService {
        id: ServiceId(7),
        expected: generation,
        spec: spec.into(),
        note: Default::default(),
    };
    let mut image = publishing("mail", 25);
    image.template.container.image = "app:2".into();
    assert_eq!(store.may_propose(&admin(), &update(image.clone()), &[]), Ok(()));
    image.template.container.env.insert("A".into(), "B".into());
    assert!(store.may_propose(&admin(), &update(image), &[]).is_err());
    let Response::PolicyCheck(verdicts) =
        world.admin(Request::CheckPolicies { with: None, ownership: false })
    else {
        panic!("no check")
    };
    assert_eq!(verdicts, []);
}

#[test]
fn a_rollback_to_constraints_that_no_node_meets_any_more_is_refused() {
    let mut world = World::new(100);
    let node = world.join_node();
    world.connect(node, None);
    let label = |key: &str, value: &str| {
        let change = NodeChange { set_labels: vec![(key.into(), value.into())], ..NodeChange::default() };
        Request::UpdateNode { node: node.to_string(), change }
    };
    let only_on = |key: &str| {
        let mut spec = ServiceSpec { mode: model::service::Mode::Global, ..spec("scan", 1) };
        // It is about replicas that fail, and is no wish to have none.
        spec.update.failure_action = model::service::FailureAction::Continue;
        spec.template.placement.constraints.push(format!("node.labels.{key}==yes").parse().expect("one"));
        spec.into()
    };
    world.admin(label("new", "yes"));
    world.admin(Request::CreateService(only_on("old")));
    let expected = world.store(ONE).resolve_service("scan").expect("there").generation;
    world.admin(Request::UpdateService {
        service: "scan".into(),
        expected,
        spec: only_on("new"),
        keeps_image: false,
    });
    world.until("its replica", |world| world.store(ONE).tasks_on_node(node).next().is_some());
    let back = Request::RollbackService("scan".into());
    let error = world.insist(admin(), back.clone()).expect_err("it would run nowhere");
    assert!(error.message.as_str().contains("any more (node.labels.old==yes)"), "{error}");
    world.admin(label("old", "yes"));
    world.admin(back);
}
