//! Certificates that the managers order for published ports.

use std::{collections::BTreeMap, time::Duration};

use manager_core::Event;
use model::{
    cluster::{Object, ObjectKind, sealed::Clear},
    id::NodeId,
    request::{Request, Response},
    service::{
        ServiceSpec,
        item::{ItemKind, ItemSpec, MAX_ITEMS},
    },
    time::ClusterTime,
    traffic::{
        acme::{AcmeSpec, Issued, Order, Ordered, Refused, Renewal},
        route::{HttpPort, IngressPort, PortTls},
    },
};
use seal::Keyring;

use crate::world::{ONE, World, admin, spec, text};

const HOST: &str = "web.site.example";
const SECRET: &str = "acme:web.site.example";
const LIFE: Duration = Duration::from_secs(600);

fn issues(order: &Order) -> Ordered {
    let account = order.account.is_none().then(|| Clear::new("account"));
    let (value, ends) = (Clear::new("certificate and key"), ClusterTime(u64::MAX / 2));
    Ordered { account, outcome: Ok(Issued { value, life: LIFE, ends }) }
}

fn opens_account(order: &Order) -> Ordered {
    Ordered { account: Some(Clear::new(order.authority.directory.clone())), ..issues(order) }
}

fn refuses(_: &Order) -> Ordered {
    let refused = Refused { why: "no such host".into(), too_often: false };
    Ordered { account: None, outcome: Err(refused) }
}

fn authority(world: &mut World, email: &str) {
    let (name, directory) = ("site".into(), "https://ca.site.example/dir".into());
    let spec = AcmeSpec { name, directory, email: Some(email.into()), ..AcmeSpec::default() };
    world.admin(Request::put(Object::AcmeAuthority(Box::new(spec))));
}

fn web() -> Request {
    let (hosts, tls) = (vec![HOST.to_owned()], Some(PortTls::of_secret("auto")));
    let http = HttpPort { hosts, tls, ..HttpPort::default() };
    let port = IngressPort {
        published: 443,
        target: 80,
        http: Some(http),
        proxy_protocol: false,
        ..IngressPort::default()
    };
    Request::CreateService(ServiceSpec { ports: vec![port], ..spec("web", 1) }.into())
}

/// The version of the certificate that a node is told to present.
fn presented(world: &World, node: NodeId) -> Option<u64> {
    let route = world.agents[&node].routes.values().next()?;
    let tls = route.ports[0].tls()?;
    assert_eq!(tls.secret(), Some(SECRET));
    Some(tls.version)
}

fn why(world: &mut World) -> String {
    match world.insist(admin(), Request::Explain("web".into())) {
        Ok(Response::Explanation(lines)) => text(&lines),
        other => panic!("{other:?}"),
    }
}

#[test]
fn certificate_is_ordered_once_and_renewed_after_two_thirds_of_its_life_by_whoever_leads() {
    let mut world = World::of_three(91);
    let node = world.join_node();
    let refused = world.insist(admin(), web()).expect_err("nobody issues it");
    assert!(refused.problems[0].message.as_str().contains("orchctl acme set"), "{refused:?}");
    world.issue = Some(issues);
    authority(&mut world, "it@site.example");
    world.insist(admin(), web()).expect("declared");
    world.until("the certificate", |world| presented(world, node) == Some(1));
    let said = why(&mut world);
    assert!(!said.contains("certificate"), "{said}");

    let Response::Items(items) = world.admin(Request::List(ObjectKind::Item(ItemKind::Secret))) else {
        panic!("secrets")
    };
    assert_eq!(items, [], "nobody is shown them");

    world.crash(world.leader().expect("a leader"));
    world.until("another leader", |world| world.leader().is_some());
    world.connect(node, world.leader());
    world.run_for(LIFE * 3 / 5);
    assert_eq!(world.orders.len(), 1, "the new leader orders nothing that is there");
    world.until("the next one", |world| presented(world, node) == Some(2));
    assert_eq!(world.orders.len(), 2);
    assert_eq!(world.orders[1].account, Some(Clear::new("account")), "at the same account");
}

#[test]
fn authority_that_refuses_is_asked_again_after_growing_pauses_and_when_it_is_declared_anew() {
    let mut world = World::new(92);
    world.join_node();
    world.issue = Some(refuses);
    authority(&mut world, "it@site.example");
    world.insist(admin(), web()).expect("declared");
    world.run_for(Duration::from_secs(100));
    assert_eq!(world.orders.len(), 1);
    let said = why(&mut world);
    assert!(said.contains("site has issued no certificate for web.site.example: no such host"), "{said}");
    world.run_for(Duration::from_secs(900));
    assert_eq!(world.orders.len(), 4, "after 2, 4 and 8 minutes: {:?}", world.store(ONE).certificates());
    authority(&mut world, "ops@site.example");
    world.until("another order", |world| world.orders.len() == 5);
}

#[test]
fn leader_that_dies_during_an_order_leaves_it_to_the_next_one_after_a_pause() {
    let mut world = World::of_three(93);
    let node = world.join_node();
    authority(&mut world, "it@site.example");
    world.insist(admin(), web()).expect("declared");
    world.until("an order", |world| !world.orders.is_empty());
    let opened = Event::AccountOpened { authority: "site".into(), account: Clear::new("first") };
    world.feed(world.leader().expect("a leader"), opened);
    world.run_for(Duration::from_secs(1));
    world.crash(world.leader().expect("a leader"));
    world.until("another leader", |world| world.leader().is_some());
    world.connect(node, world.leader());
    world.issue = Some(issues);
    world.run_for(Duration::from_secs(80));
    assert_eq!(world.orders.len(), 1);
    assert!(why(&mut world).contains("a certificate for web.site.example is ordered from site"));
    world.until("the certificate", |world| presented(world, node) == Some(1));
    assert_eq!(world.orders.len(), 2);
    assert_eq!(world.orders[1].account, Some(Clear::new("first")), "at the account of the first order");
}

#[test]
fn leader_without_the_data_key_orders_nothing_that_it_could_not_keep() {
    let mut world = World::new(97);
    let node = world.join_node();
    world.issue = Some(issues);
    authority(&mut world, "it@site.example");
    world.insist(admin(), web()).expect("declared");
    world.until("the certificate", |world| presented(world, node) == Some(1));
    let swap_keys = |world: &mut World, ring| {
        world.crash(ONE);
        let ring = std::mem::replace(&mut world.hosts.get_mut(&ONE).expect("a host").config.keyring, ring);
        world.restart(ONE);
        ring
    };
    let ring = swap_keys(&mut world, Keyring::default());
    world.run_for(LIFE * 3 / 4);
    assert_eq!(world.orders.len(), 1);
    swap_keys(&mut world, ring);
    world.until("the next one", |world| presented(world, node) == Some(2));
}

#[test]
fn certificate_for_which_there_is_no_room_is_not_ordered() {
    let mut world = World::new(97);
    let node = world.join_node();
    world.issue = Some(issues);
    for number in 0..MAX_ITEMS {
        let (kind, name) = (ItemKind::Config, format!("c{number}"));
        let spec = ItemSpec { kind, name, labels: BTreeMap::new(), template: false };
        world.admin(Request::put(Object::Item { spec, value: Clear::new("x") }));
    }
    authority(&mut world, "it@site.example");
    world.insist(admin(), web()).expect("declared");
    world.run_for(Duration::from_secs(5));
    assert_eq!((world.orders.len(), presented(&world, node)), (0, Some(0)));
    assert!(why(&mut world).contains("secrets and configs, the most there may be; remove some"));
}

#[test]
fn certificate_that_comes_during_a_rotation_of_the_data_key_is_kept() {
    for after in (0..120).step_by(10) {
        let mut world = World::new(98);
        let node = world.join_node();
        authority(&mut world, "it@site.example");
        world.issue = Some(issues);
        world.slow.insert(ONE, Duration::from_millis(30));
        world.ask(ONE, admin(), Some(98), Request::RotateKey);
        world.run_for(Duration::from_millis(after));
        world.ask(ONE, admin(), Some(99), web());
        world.until("the certificate", |world| presented(world, node) == Some(1));
        assert_eq!(world.orders.len(), 1);
    }
}

#[test]
fn port_that_loses_its_first_host_presents_its_certificate_until_the_next_one_is_there() {
    let mut world = World::new(94);
    let node = world.join_node();
    world.issue = Some(issues);
    authority(&mut world, "it@site.example");
    let with = |hosts: &[&str]| {
        let Request::CreateService(mut spec) = web() else { panic!("a service") };
        let http = std::sync::Arc::make_mut(&mut spec).ports[0].http.as_mut().expect("HTTP");
        http.hosts = hosts.iter().map(ToString::to_string).collect();
        spec
    };
    world.admin(Request::CreateService(with(&[HOST, "www.site.example"])));
    world.until("the certificate", |world| presented(world, node) == Some(1));
    world.issue = Some(refuses);
    let expected = world.store(ONE).resolve_service("web").expect("declared").generation;
    world.admin(Request::UpdateService {
        service: "web".into(),
        expected,
        spec: with(&["www.site.example"]),
        keeps_image: false,
    });
    world.run_for(Duration::from_secs(5));
    assert_eq!((presented(&world, node), world.orders.len()), (Some(1), 2));
    assert!(why(&mut world).contains("presents that of its other hosts"), "{}", why(&mut world));

    let expected = world.store(ONE).resolve_service("web").expect("declared").generation;
    let spec = with(&[HOST, "www.site.example"]);
    world.admin(Request::UpdateService { service: "web".into(), expected, spec, keeps_image: false });
    let listed = world.insist(admin(), Request::List(ObjectKind::AcmeAuthority));
    let Ok(Response::AcmeAuthorities(views)) = listed else { panic!("{listed:?}") };
    let secrets: Vec<&str> = views[0].certificates.iter().map(|it| it.secret.as_str()).collect();
    assert_eq!(secrets, [SECRET], "nobody waits for the one that was refused");
}

#[test]
fn first_orders_with_a_binding_open_one_account() {
    let mut world = World::new(95);
    world.join_node();
    world.issue = Some(issues);
    let item =
        ItemSpec { kind: ItemKind::Secret, name: "eab".into(), labels: BTreeMap::new(), template: false };
    world.admin(Request::put(Object::Item { spec: item, value: Clear::new("a2V5") }));
    let (name, directory) = ("site".into(), "https://ca.site.example/dir".into());
    let (key_id, key) = (Some("1".into()), Some("eab".into()));
    let site = AcmeSpec { name, directory, key_id, key, ..AcmeSpec::default() };
    world.admin(Request::put(Object::AcmeAuthority(Box::new(site.clone()))));
    let Request::CreateService(mut spec) = web() else { panic!("a service") };
    let mut other = IngressPort { published: 8443, ..spec.ports[0].clone() };
    other.http.as_mut().expect("HTTP").hosts = vec!["b.site.example".into()];
    std::sync::Arc::make_mut(&mut spec).ports.push(other);
    world.admin(Request::CreateService(spec));
    world.until("both orders", |world| world.orders.len() == 2);
    assert_eq!(world.orders[1].account, Some(Clear::new("account")));

    world.run_for(Duration::from_secs(30));
    world.issue = Some(opens_account);
    let directory = "https://other.site.example/dir";
    let moved = AcmeSpec { directory: directory.into(), ..site };
    world.admin(Request::put(Object::AcmeAuthority(Box::new(moved))));
    world.until("both orders at the other directory", |world| world.orders.len() == 4);
    assert_eq!(world.orders[3].account, Some(Clear::new(directory)));
}

#[test]
fn first_orders_without_a_binding_open_one_account() {
    let mut world = World::new(95);
    world.join_node();
    world.issue = Some(issues);
    authority(&mut world, "it@site.example");
    let Request::CreateService(mut spec) = web() else { panic!("a service") };
    for number in 1..10 {
        let mut other = IngressPort { published: 8443 + number, ..spec.ports[0].clone() };
        other.http.as_mut().expect("HTTP").hosts = vec![format!("h{number}.site.example")];
        std::sync::Arc::make_mut(&mut spec).ports.push(other);
    }
    world.admin(Request::CreateService(spec));
    world.until("all orders", |world| world.orders.len() == 10);
    assert_eq!(world.orders.iter().filter(|order| order.account.is_none()).count(), 1);
}

#[test]
fn certificate_is_renewed_in_the_window_that_its_authority_suggests() {
    let mut world = World::new(96);
    let node = world.join_node();
    world.issue = Some(issues);
    authority(&mut world, "it@site.example");
    world.insist(admin(), web()).expect("declared");
    world.until("the certificate", |world| presented(world, node) == Some(1));
    let due = |world: &World| world.store(ONE).certificate(SECRET).expect("noted").due;
    let first = due(&world);

    // A new leader asks at once.
    let minute = Duration::from_secs(60);
    world.renewal = Renewal { window: Some((minute * 8, minute * 9)), retry_after: Some(minute) };
    world.crash(ONE);
    world.restart(ONE);
    world.until("the question", |world| world.renewals_asked == 1);
    world.run_for(minute / 2);
    assert!(due(&world) > first + minute);
    assert_eq!((world.renewals_asked, world.orders.len()), (1, 1));

    // As after a revocation.
    world.renewal.window = Some((Duration::ZERO, Duration::ZERO));
    world.run_for(minute);
    assert_eq!(world.orders.len(), 2);
    assert_eq!(world.orders[1].replaces, Some(Clear::new("certificate and key")));
    world.run_for(minute * 3);
    assert_eq!(world.orders.len(), 2, "an authority that always says so causes no loop");
}

#[test]
fn rehearsal_orders_no_certificate() {
    let mut world = World::of_three(91);
    world.join_node();
    world.issue = Some(refuses);
    authority(&mut world, "it@site.example");
    world.insist(admin(), web()).expect("declared");
    world.until("an order", |world| !world.orders.is_empty());
    let made = crate::backup::make(&mut world);
    crate::backup::bring_back_as(&mut world, &made, true);
    world.orders.clear();
    world.run_for(LIFE);
    assert!(world.orders.is_empty());
}

#[test]
fn certificate_of_several_hosts_is_ordered_from_the_authority_of_the_first() {
    let mut world = World::new(99);
    world.join_node();
    authority(&mut world, "it@site.example");
    let (name, directory) = ("lab".into(), "https://ca.lab.example/dir".into());
    let lab = AcmeSpec { name, directory, hosts: vec!["*.lab.example".into()], ..AcmeSpec::default() };
    world.admin(Request::put(Object::AcmeAuthority(Box::new(lab))));
    let Request::CreateService(mut spec) = web() else { panic!("a service") };
    let http = std::sync::Arc::make_mut(&mut spec).ports[0].http.as_mut().expect("HTTP");
    http.hosts.push("a.lab.example".into());
    world.admin(Request::CreateService(spec));
    world.until("an order", |world| !world.orders.is_empty());
    assert_eq!(world.orders[0].authority.name, "site");
}
