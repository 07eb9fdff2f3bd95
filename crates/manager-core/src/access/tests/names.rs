//! Names and labels that the cluster itself derives from another team's, or groups by.

use model::{
    cluster::Object,
    service::container::{Mount, MountSource},
    stack::NAMESPACE,
};

use super::*;

#[test]
fn a_team_adds_nothing_to_the_stack_of_another() {
    let mut world = World::new();
    let (mx, shop) = (world.user(&["team:app=mx"]), world.user(&["team:app=shop"]));
    let of_stack = |name: &str, app: &str| {
        let mut spec = (*service(name, app)).clone();
        spec.labels.insert(NAMESPACE.into(), "store".into());
        Arc::new(spec)
    };
    let labels = of_stack("", "mx").labels.clone();
    let item = ItemSpec { labels: labels.clone(), ..secret("store_key", "mx") };
    let spec = of_stack("ispyb", "mx");
    let requests = [
        Request::CreateService(of_stack("guest", "mx")),
        Request::UpdateService { service: "ispyb".into(), expected: Generation(1), spec, keeps_image: false },
        Request::put(Object::Item { spec: item, value: Clear::default() }),
        Request::put(Object::Network(NetworkSpec {
            name: "store_back".into(),
            labels,
            ..NetworkSpec::default()
        })),
    ];
    let verdicts = |world: &World| requests.iter().map(|it| world.verdict(&mx, it)).collect::<String>();
    assert_eq!(verdicts(&world), "yyyy", "nobody has it yet");
    world.apply(Command::CreateService { id: ServiceId(7), spec: of_stack("store_web", "shop") });
    assert_eq!(verdicts(&world), "----");
    assert_eq!(world.verdict(&shop, &Request::CreateService(of_stack("store_db", "shop"))), 'y');
    world.apply(Command::CreateService { id: ServiceId(8), spec: of_stack("store_api", "mx") });
    assert_eq!(verdicts(&world), "yyyy", "an operator has mixed them");
}

#[test]
fn a_team_does_not_take_the_name_of_a_run_of_anothers_cron() {
    let mut world = World::new();
    let (mx, shop) = (world.user(&["team:app=mx"]), world.user(&["team:app=shop"]));
    let run = cron("mx").job_name(ClusterTime(1_800_000_000_000_000));
    let create = |name: &str, app: &str| Request::CreateService(service(name, app));
    assert_eq!(world.verdict(&shop, &create(&run, "shop")), '-');
    assert_eq!(world.verdict(&mx, &create(&run, "mx")), 'y');
    assert_eq!(world.verdict(&shop, &create("report-2", "shop")), 'y');
    assert_eq!(world.verdict(&shop, &create("report-20270102", "shop")), 'y');
}

#[test]
fn what_was_set_aside_of_a_volume_does_not_go_to_the_next_of_its_name() {
    let mut world = World::new();
    let mx = world.user(&["team:app=mx"]);
    let volumes = ["shop.before-1800000000", "wiki.moving", "wikis"].map(String::from).into();
    let facts = Facts { hostname: "n2".into(), volumes, ..Facts::default() };
    world.apply(Command::NodeUp { id: NodeId(2), incarnation: Incarnation(2), facts });
    let kept = world.store.may_forget_volume("shop").expect_err("its former data is there");
    assert!(kept.to_string().contains("volume rm shop.before-1800000000 --node n2"), "{kept}");
    let mounting = |volume: &str| {
        let mut spec = (*service("guest", "mx")).clone();
        let (source, target) = (MountSource::Volume(volume.into()), "/data".into());
        let mount = Mount {
            source,
            target,
            read_only: false,
            cache: false,
            shared: false,
            subpath: String::new(),
            propagation: Default::default(),
        };
        spec.template.container.mounts.push(mount);
        world.verdict(&mx, &Request::CreateService(spec.into()))
    };
    assert_eq!(["wiki", "wik"].map(mounting), ['-', 'y']);
}

#[test]
fn a_host_on_port_80_is_its_teams_on_443_too() {
    let mut world = World::new();
    let (mx, shop) = (world.user(&["team:app=mx"]), world.user(&["team:app=shop"]));
    let at = |name: &str, app: &str, published: u16, host: &str, path: &str| {
        let http = HttpPort { hosts: vec![host.into()], path: path.into(), ..HttpPort::default() };
        let mut spec = (*service(name, app)).clone();
        spec.ports = vec![IngressPort {
            published,
            target: 80,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        }];
        Arc::new(spec)
    };
    let spec = at("lims", "shop", 80, "lims.example", "/app");
    world.apply(Command::CreateService { id: ServiceId(7), spec });
    for (published, host, path, verdict) in [
        (443, "lims.example", "/app", '-'),
        (443, "lims.example", "/app/login", '-'),
        (443, "mx.example", "/app", 'y'),
        (8080, "lims.example", "/app", 'y'),
    ] {
        let request = Request::CreateService(at("guest", "mx", published, host, path));
        assert_eq!(world.verdict(&mx, &request), verdict, "{host}:{published}{path}");
    }
    let own = Request::CreateService(at("secure", "shop", 443, "lims.example", "/app"));
    assert_eq!(world.verdict(&shop, &own), 'y');
}

#[test]
fn a_team_covers_on_port_80_no_host_that_another_has_on_443() {
    let mut world = World::new();
    let mx = world.user(&["team:app=mx"]);
    let at = |name: &str, app: &str, published: u16, hosts: Option<&str>| {
        let hosts = hosts.map(|all| all.split_whitespace().map(str::to_owned).collect());
        let http = hosts.map(|hosts| HttpPort { hosts, ..HttpPort::default() });
        let mut spec = (*service(name, app)).clone();
        spec.ports = vec![IngressPort {
            published,
            target: 80,
            http,
            proxy_protocol: false,
            ..IngressPort::default()
        }];
        Arc::new(spec)
    };
    let guest = |hosts: Option<&str>| Request::CreateService(at("guest", "mx", 80, hosts));
    let spec = at("lims", "shop", 443, Some("lims.example"));
    world.apply(Command::CreateService { id: ServiceId(7), spec });
    for (hosts, verdict) in
        [(Some("*.example"), '-'), (Some(""), '-'), (None, '-'), (Some("*.mx.example"), 'y')]
    {
        assert_eq!(world.verdict(&mx, &guest(hosts)), verdict, "{hosts:?}");
    }
    let spec = at("door", "shop", 80, Some("lims.example"));
    world.apply(Command::CreateService { id: ServiceId(8), spec });
    assert_eq!(world.verdict(&mx, &guest(Some("*.example"))), 'y', "the owner's own route goes before");
}

#[test]
fn a_team_brings_no_certificate_for_the_host_of_another() {
    let mut world = World::new();
    let mx = world.user(&["team:app=mx"]);
    let at = |name: &str, app: &str, host: &str, path: &str, secret: &str| {
        let tls = Some(PortTls::of_secret(secret));
        let http = HttpPort { hosts: vec![host.into()], path: path.into(), tls, ..HttpPort::default() };
        let mut spec = (*service(name, app)).clone();
        spec.ports = vec![IngressPort {
            published: 443,
            target: 80,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        }];
        Arc::new(spec)
    };
    let spec = at("lims", "shop", "lims.example", "/app", "auto");
    world.apply(Command::CreateService { id: ServiceId(7), spec });
    for (host, secret, verdict) in
        [("lims.example", "mx-tls", '-'), ("lims.example", "auto", 'y'), ("mx.example", "mx-tls", 'y')]
    {
        let request = Request::CreateService(at("guest", "mx", host, "/other", secret));
        assert_eq!(world.verdict(&mx, &request), verdict, "{host} with {secret}");
    }
}

#[test]
fn a_team_that_has_a_host_beside_another_may_change_where_its_port_leads() {
    let mut world = World::new();
    let mx = world.user(&["team:app=mx"]);
    let at = |name: &str, app: &str, published: u16, target: u16, path: &str| {
        let http = HttpPort { hosts: vec!["lims.example".into()], path: path.into(), ..HttpPort::default() };
        let mut spec = (*service(name, app)).clone();
        spec.ports = vec![IngressPort {
            published,
            target,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        }];
        Arc::new(spec)
    };
    world.apply(Command::CreateService { id: ServiceId(7), spec: at("door", "shop", 80, 80, "/app") });
    world.apply(Command::CreateService { id: ServiceId(8), spec: at("lims", "mx", 443, 80, "/app") });
    let verdict = |path: &str| {
        let spec = at("lims", "mx", 443, 8080, path);
        world.verdict(
            &mx,
            &Request::UpdateService {
                service: "lims".into(),
                expected: Generation(1),
                spec,
                keeps_image: false,
            },
        )
    };
    assert_eq!(["/app", "/app/login"].map(verdict), ['y', '-']);
}

#[test]
fn a_guest_on_its_host_does_not_keep_a_team_from_another_certificate() {
    let at = |name: &str, app: &str, path: &str, secret: &str| {
        let (hosts, tls) = (vec!["lims.example".into()], Some(PortTls::of_secret(secret)));
        let http = HttpPort { hosts, path: path.into(), tls, ..HttpPort::default() };
        let mut spec = (*service(name, app)).clone();
        spec.ports = vec![IngressPort {
            published: 443,
            target: 80,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        }];
        Arc::new(spec)
    };
    for of_guest in ["auto", "shop"] {
        let mut world = World::new();
        let (mx, shop) = (world.user(&["team:app=mx"]), world.user(&["team:app=shop"]));
        world.apply(Command::CreateService { id: ServiceId(7), spec: at("lims", "shop", "/app", "shop") });
        world.apply(Command::CreateService { id: ServiceId(8), spec: at("guest", "mx", "/other", of_guest) });
        let renewed = |name: &str, app: &str, path: &str| Request::UpdateService {
            service: name.into(),
            expected: Generation(1),
            spec: at(name, app, path, "tls-2"),
            keeps_image: false,
        };
        assert_eq!(world.verdict(&shop, &renewed("lims", "shop", "/app")), 'y', "{of_guest}");
        assert_eq!(world.verdict(&shop, &Request::CreateService(at("api", "shop", "/api", "shop"))), 'y');
        assert_eq!(world.verdict(&mx, &renewed("guest", "mx", "/other")), '-', "{of_guest}");
    }
}

#[test]
fn a_team_adds_no_host_to_the_certificate_that_is_ordered_for_another() {
    let mut world = World::new();
    let (mx, shop) = (world.user(&["team:app=mx"]), world.user(&["team:app=shop"]));
    let at = |name: &str, app: &str, published: u16, hosts: &[&str]| {
        let hosts = hosts.iter().map(ToString::to_string).collect();
        let http = HttpPort { hosts, tls: Some(PortTls::of_secret("auto")), ..HttpPort::default() };
        let mut spec = (*service(name, app)).clone();
        spec.ports = vec![IngressPort {
            published,
            target: 80,
            http: Some(http),
            proxy_protocol: false,
            ..IngressPort::default()
        }];
        Arc::new(spec)
    };
    world
        .apply(Command::CreateService { id: ServiceId(7), spec: at("lims", "shop", 443, &["lims.example"]) });
    let guest = |hosts: &[&str]| Request::CreateService(at("guest", "mx", 8443, hosts));
    assert_eq!(world.verdict(&mx, &guest(&["lims.example", "nowhere.example"])), '-');
    assert_eq!(world.verdict(&mx, &guest(&["lims.example"])), 'y');
    assert_eq!(world.verdict(&mx, &guest(&["nowhere.example", "lims.example"])), 'y', "one of its own");
    let own = Request::CreateService(at("secure", "shop", 8443, &["lims.example", "www.example"]));
    assert_eq!(world.verdict(&shop, &own), 'y');
}
