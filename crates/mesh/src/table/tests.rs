use model::traffic::{acme::Challenge, route::RouteTable};

use super::*;
use crate::{
    control::LocalTask,
    names::{Kind, Reply, resolve},
};

const NETWORK: NetworkId = NetworkId(5);

fn seal(service: ServiceId, task: TaskId) -> String {
    format!("{:08x}{:08x}", service.0, task.0)
}

fn compile(services: Vec<ServiceRoute>) -> (Table, Vec<String>) {
    Table::compile(&config(services), &seal)
}

fn config(services: Vec<ServiceRoute>) -> MeshConfig {
    let network = NetworkRoute {
        network: NETWORK,
        name: "back".into(),
        base: Ipv4Addr::new(10, 20, 0, 0),
        number: 1,
        internal: false,
    };
    let table = RouteTable { ingress: true, services, networks: vec![network], ..RouteTable::default() };
    let locals = vec![LocalTask {
        task: TaskId(1),
        service: ServiceId(1),
        address: Ipv4Addr::new(10, 20, 1, 2),
        attempt: 1,
        unready: false,
    }];
    // Of one container, which is in another network as well.
    let members = vec![vec![Ipv4Addr::new(10, 21, 1, 8), Ipv4Addr::new(10, 20, 1, 8)]];
    MeshConfig { table, locals, members, ..MeshConfig::default() }
}

fn service(id: u64, ports: Vec<IngressPort>) -> ServiceRoute {
    let endpoint = |task: u64| Endpoint {
        is_unheard: false,
        attempt: 1,
        listening: None,
        task: TaskId(task),
        node: NodeId(task),
        addresses: vec![NetworkAddress { network: NETWORK, address: Ipv4Addr::new(10, 20, task as u8, 2) }],
        targets: Vec::new(),
        hostname: String::new(),
        ..Endpoint::default()
    };
    ServiceRoute {
        service: ServiceId(id),
        name: format!("s{id}"),
        addresses: vec![NetworkAddress { network: NETWORK, address: Ipv4Addr::new(10, 20, 255, id as u8) }],
        ports,
        endpoints: vec![endpoint(1), endpoint(2)],
        ..ServiceRoute::default()
    }
}

fn http(hosts: &[&str], path: &str) -> IngressPort {
    let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
    let settings = HttpPort { hosts, path: path.to_owned(), ..HttpPort::default() };
    IngressPort {
        published: 80,
        target: 8080,
        http: Some(settings),
        proxy_protocol: false,
        ..IngressPort::default()
    }
}

fn tcp() -> IngressPort {
    IngressPort { published: 80, target: 8080, http: None, proxy_protocol: false, ..IngressPort::default() }
}

fn found(table: &Table, host: &str, path: &str) -> Option<u64> {
    let Port::Http(routes) = &table.ports[&80] else { panic!("not HTTP") };
    routes.find(host, path).map(|route| route.service.id.0)
}

#[test]
fn the_longest_path_wins() {
    let (table, problems) = compile(vec![
        service(1, vec![http(&[], "/")]),
        service(2, vec![http(&[], "/ispyb/rest")]),
        service(3, vec![http(&[], "/ispyb")]),
    ]);
    assert_eq!(problems, [""; 0]);
    let expected = [("/", 1), ("/ispyb", 3), ("/ispybx", 1), ("/ispyb/rest/1", 2), ("/ispyb/res", 3)];
    for (path, id) in expected {
        assert_eq!(found(&table, "any", path), Some(id), "{path}");
    }
}

#[test]
fn a_named_host_is_more_than_a_long_path() {
    let (table, _) = compile(vec![
        service(1, vec![http(&[], "/ispyb")]),
        service(2, vec![http(&["*.example.org"], "/")]),
        service(3, vec![http(&["www.example.org"], "/")]),
    ]);
    assert_eq!(found(&table, "www.example.org", "/ispyb"), Some(3));
    assert_eq!(found(&table, "x.example.org", "/ispyb"), Some(2));
    assert_eq!(found(&table, "elsewhere", "/ispyb"), Some(1));
    assert_eq!(found(&table, "elsewhere", "/"), None);
}

#[test]
fn a_path_that_is_published_leads_to_no_other_however_it_is_written() {
    let (alone, _) = compile(vec![service(1, vec![http(&[], "/public")])]);
    for path in [
        "/public/../admin",
        "/public/%2e%2e/admin",
        "/public/..%2fadmin",
        "/public/..;/admin",
        "/public/x%2F..%2F..%2Fadmin",
        "/public%2fx",
        "//public/x",
        "/public\\..\\admin",
    ] {
        assert_eq!(found(&alone, "any", path), None, "{path}");
    }
    for path in
        ["/public/a%20b", "/public//a", "/public/group%2Fproject", "/public/a;jsessionid=1", "/public/.x"]
    {
        assert_eq!(found(&alone, "any", path), Some(1), "{path}");
    }
}

#[test]
fn a_path_of_another_service_is_not_had_by_another_way_to_write_it() {
    let (table, _) = compile(vec![
        service(1, vec![http(&[], "/")]),
        service(2, vec![http(&[], "/admin")]),
        service(3, vec![http(&["files.example"], "/")]),
    ]);
    for path in ["//admin", "/%61dmin/x", "/admin;x/y", "/admin%2fx", "/\\admin", "/./admin", "/x/../admin"] {
        assert_eq!(found(&table, "any", path), None, "{path}");
    }
    for path in ["/a//b", "/login;jsessionid=1", "/a%2Fb"] {
        assert_eq!(found(&table, "any", path), Some(1), "{path}");
    }
    assert_eq!(found(&table, "files.example", "/x/../admin"), Some(3), "it has every path of its host");
}

#[test]
fn of_two_claims_to_the_same_the_first_has_it_and_the_other_is_a_problem() {
    let (table, problems) =
        compile(vec![service(1, vec![http(&[], "/a")]), service(2, vec![http(&[], "/a")])]);
    assert_eq!(problems, ["port 80 of s2: s1 has the same host and path"]);
    assert_eq!(found(&table, "any", "/a"), Some(1));
    let (_, problems) = compile(vec![service(1, vec![tcp()]), service(2, vec![tcp()])]);
    assert_eq!(problems, ["port 80 of s2: taken by s1"]);
    let (_, problems) = compile(vec![service(1, vec![http(&[], "/")]), service(2, vec![tcp()])]);
    assert_eq!(problems, ["port 80 of s2: another service has HTTP there"]);
}

#[test]
fn a_virtual_address_is_its_service_and_a_container_its_replica_for_askers_of_the_network() {
    let (table, _) = compile(vec![service(7, vec![])]);
    let inside = Ipv4Addr::new(10, 20, 1, 9);
    let service = table.at_address(Ipv4Addr::new(10, 20, 255, 7), inside).unwrap();
    assert_eq!((service.id, service.endpoints.len()), (ServiceId(7), 2));
    let container = table.at_address(Ipv4Addr::new(10, 20, 2, 2), inside).unwrap();
    assert_eq!(container.endpoints.iter().map(|r| r.task).collect::<Vec<_>>(), [TaskId(2)]);
    assert!(table.at_address(Ipv4Addr::new(10, 20, 255, 7), Ipv4Addr::new(10, 21, 1, 9)).is_none());
    assert!(table.at_address(Ipv4Addr::new(10, 20, 255, 7), Ipv4Addr::new(10, 21, 1, 8)).is_some());
    assert!(table.at_address(Ipv4Addr::new(10, 20, 255, 8), inside).is_none());
}

#[test]
fn a_task_is_reached_here_or_through_its_node() {
    let (table, _) = compile(vec![service(1, vec![])]);
    let service = table.at_address(Ipv4Addr::new(10, 20, 255, 1), Ipv4Addr::new(10, 20, 1, 9)).unwrap();
    let reach = |index: usize, own| table.reach(&service.endpoints[index], NodeId(own));
    assert_eq!(reach(0, 1), Some(Reach::Local(Ipv4Addr::new(10, 20, 1, 2))));
    assert_eq!(reach(1, 1), Some(Reach::Remote(NodeId(2))));
    assert_eq!(reach(1, 2), None, "its container is not there yet");
}

#[test]
fn a_node_without_ingress_publishes_nothing() {
    let table = RouteTable { services: vec![service(1, vec![tcp()])], ..RouteTable::default() };
    let (table, _) = Table::compile(&MeshConfig { table, ..MeshConfig::default() }, &seal);
    assert!(table.ports.is_empty());
    assert_eq!(table.destinations().len(), 2);
}

#[test]
fn a_cookie_names_a_replica_only_as_long_as_it_takes_requests() {
    let mut route = service(1, vec![tcp()]);
    let (table, _) = compile(vec![route.clone()]);
    let Port::Tcp(port) = &table.ports[&80] else { panic!("not TCP") };
    let opaque = port.service.endpoints[1].opaque.clone();
    assert_eq!(port.service.named(&opaque).map(|replica| replica.task), Some(TaskId(2)));
    route.endpoints.pop();
    let (table, _) = compile(vec![route]);
    let Port::Tcp(port) = &table.ports[&80] else { panic!("not TCP") };
    assert_eq!(port.service.named(&opaque), None);
}

#[test]
fn what_an_authority_looks_for_is_answered_at_port_80_whoever_has_that_or_nobody() {
    let compile = |ingress: bool, ports: Vec<IngressPort>| {
        let challenges = vec![Challenge { token: "token".into(), answer: "token.key".into() }];
        let table =
            RouteTable { ingress, challenges, services: vec![service(1, ports)], ..RouteTable::default() };
        Table::compile(&MeshConfig { table, ..MeshConfig::default() }, &seal).0
    };
    let path = "/.well-known/acme-challenge/token";
    let published = compile(true, vec![http(&[], "/")]);
    assert_eq!(published.challenge(path), Some("token.key"));
    assert_eq!(published.challenge("/.well-known/acme-challenge/other"), None, "that is the service's");
    assert_eq!(found(&published, "any", "/.well-known/acme-challenge/other"), Some(1));
    assert_eq!(found(&compile(true, Vec::new()), "any", path), None, "the port is open for it alone");
    assert!(compile(false, Vec::new()).ports.is_empty(), "no client reaches this node");
}

#[test]
fn names_of_tasks_follow_this_nodes_containers_when_the_table_is_old() {
    let mut config = config(vec![service(1, Vec::new())]);
    let named =
        |config: &MeshConfig| Table::compile(config, &seal).0.networks[0].names.services["s1"].tasks.clone();
    let (moved, remote) = (Ipv4Addr::new(10, 20, 1, 8), Ipv4Addr::new(10, 20, 2, 2));
    config.locals[0].address = Ipv4Addr::new(10, 21, 1, 8);
    assert_eq!(named(&config), [moved, remote]);
    config.locals.clear();
    assert_eq!(named(&config), [remote]);
}

#[test]
fn unready_task_takes_traffic_from_itself_only() {
    let mut config = config(vec![service(1, vec![tcp()])]);
    let (service, own) = (Ipv4Addr::new(10, 20, 255, 1), config.locals[0].address);
    assert_eq!(Table::compile(&config, &seal).0.calls_itself(service, own), None);
    config.locals[0].unready = true;
    let table = Table::compile(&config, &seal).0;
    assert_eq!((&table.endpoints, table.local(TaskId(1))), (&[TaskId(2)].into(), None));
    assert_eq!(table.calls_itself(service, own), Some(&config.locals[0]));
    assert_eq!(table.calls_itself(service, Ipv4Addr::new(10, 20, 1, 8)), None);
    config.table.services[0].endpoints.remove(0);
    assert_eq!(
        Table::compile(&config, &seal).0.calls_itself(service, own),
        None,
        "a new one joins the others"
    );
}

#[test]
fn a_host_name_leads_to_replicas_of_one_service_and_hides_none() {
    let mut services = vec![service(1, Vec::new()), service(2, Vec::new())];
    for (service, names) in services.iter_mut().zip([["etcd-1", "s2"], ["etcd-2", "etcd-1"]]) {
        service.endpoints.iter_mut().zip(names).for_each(|(it, name)| it.hostname = name.to_owned());
    }
    let (table, _) = compile(services);
    for (name, address) in [("Etcd-1", [10, 20, 1, 2]), ("s2", [10, 20, 255, 2])] {
        let reply = resolve(&table, &table.networks[0], Ipv4Addr::new(10, 20, 1, 8), name, Kind::A, 0);
        let Reply::Addresses { addresses, .. } = reply else { panic!("{name}: {reply:?}") };
        assert_eq!(addresses, [Ipv4Addr::from(address)], "{name}");
    }
}

#[test]
fn of_services_with_one_alias_a_stack_finds_its_own_and_all_others_the_oldest() {
    let of = |id, stack: &str, created| ServiceRoute {
        aliases: vec![(NETWORK, "db".into())],
        stack: stack.into(),
        created: model::time::ClusterTime(created),
        ..service(id, Vec::new())
    };
    let asker = Ipv4Addr::new(10, 20, 1, 8);
    for (stack, found) in [("dev", 1), ("prod", 2), ("other", 2)] {
        let mut config = config(vec![of(1, "dev", 9), of(2, "prod", 5), of(3, "", 7)]);
        config.stacks = vec![(asker, stack.into())];
        let (table, _) = Table::compile(&config, &seal);
        let reply = resolve(&table, &table.networks[0], asker, "db", Kind::A, 0);
        let Reply::Addresses { addresses, .. } = reply else { panic!("{stack}: {reply:?}") };
        assert_eq!(addresses, [Ipv4Addr::new(10, 20, 255, found)], "{stack}");
    }
}

#[test]
fn the_host_name_of_an_absent_replica_means_nothing_of_another_stack() {
    let own =
        ServiceRoute { stack: "prod".into(), absent_hosts: vec!["mq".into()], ..service(1, Vec::new()) };
    let other = ServiceRoute { aliases: vec![(NETWORK, "mq".into())], ..service(2, Vec::new()) };
    let (asker, mut config) = (Ipv4Addr::new(10, 20, 1, 8), config(vec![own, other]));
    config.stacks = vec![(asker, "prod".into())];
    let (table, _) = Table::compile(&config, &seal);
    assert_eq!(resolve(&table, &table.networks[0], asker, "mq", Kind::A, 0), Reply::Nothing);
}

#[test]
fn an_alias_in_a_network_that_its_service_has_left_means_nothing_of_another_stack() {
    let aliases = vec![(NETWORK, "db".into())];
    let other = ServiceRoute { aliases: aliases.clone(), ..service(2, Vec::new()) };
    let left = ServiceRoute { aliases, stack: "dev".into(), ..ServiceRoute::default() };
    let (asker, mut config) = (Ipv4Addr::new(10, 20, 1, 8), config(vec![left, other]));
    for (stack, name, is_found) in [("dev", "db", false), ("dev", "tasks.db", false), ("other", "db", true)] {
        config.stacks = vec![(asker, stack.into())];
        let (table, _) = Table::compile(&config, &seal);
        let reply = resolve(&table, &table.networks[0], asker, name, Kind::A, 0);
        assert_eq!(reply != Reply::Unknown, is_found, "{name} in {stack}: {reply:?}");
    }
}
