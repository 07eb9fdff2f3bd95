//! Networks: containers find services by name, and only those of their own networks.

use super::*;

/// What the mimic in a service's first container prints.
pub fn inside(site: &Site, service: &str, words: &[&str]) -> Result<String, String> {
    let container = site.cluster.containers(service).into_iter().next().ok_or("no container")?;
    let (node, _) = site.cluster.locate(&container).map_err(|error| format!("{error:#}"))?;
    let args: Vec<&str> =
        ["exec", &container.id, "/mimic"].into_iter().chain(words.iter().copied()).collect();
    node.engine().docker(&args).map_err(|error| format!("{error:#}"))
}

/// The same, once it succeeds: programs that have just started do not listen yet, and the engine's
/// own resolver, which passes questions on, may be busy.
fn told(site: &Site, service: &str, words: &[&str]) -> String {
    wait::until(&format!("{service}: {words:?}"), PATIENCE, || inside(site, service, words).ok())
        .unwrap_or_else(|error| {
            panic!("{error:#}: {:?}\n{}", inside(site, service, words), site.cluster.last_words())
        })
}

#[test]
fn containers_reach_services_of_their_network_by_name_on_whatever_node() {
    let Some(site) = Site::start("names", 2) else { return };
    site.ok(&["network", "create", "shop"]);
    site.ok(&["network", "create", "vault"]);
    let on = |node: usize| format!("node.hostname=={}", site.cluster.node(node).name());
    site.create("mariadb", 1, &["--network", "shop", "--constraint", &on(0)]);
    site.create("near", 1, &["--network", "shop", "--constraint", &on(0)]);
    site.create("far", 1, &["--network", "shop", "--constraint", &on(1)]);
    site.create("stranger", 1, &["--network", "vault", "--constraint", &on(0)]);
    let mut addresses = Vec::new();
    for from in ["near", "far"] {
        assert!(told(&site, from, &["get", "mariadb:8080", "/version"]).contains("hostname"));
        addresses.push(told(&site, from, &["resolve", "mariadb"]));
        let task = told(&site, from, &["resolve", "tasks.mariadb"]);
        assert_ne!(addresses.last(), Some(&task));
        // The task itself answers.
        told(&site, from, &["get", &format!("{}:8080", task.trim()), "/version"]);
    }
    assert_eq!(addresses[0], addresses[1], "the name means one address everywhere");
    let refusal = || inside(&site, "stranger", &["resolve", "mariadb"]).expect_err("not its network");
    wait::until_true("the name to be unknown there", PATIENCE, || refusal().contains("no such name"))
        .unwrap_or_else(|error| panic!("{error:#}: {}", refusal()));
    inside(&site, "stranger", &["get", &format!("{}:8080", addresses[0].trim()), "/version"])
        .expect_err("another network's address");

    // A container whose host name is a service's does not hide that from its neighbours.
    let hidden = ["--network", "shop", "--constraint", &on(0), "--hostname", "mariadb"];
    site.create("other", 1, &hidden);
    assert_eq!(told(&site, "near", &["resolve", "mariadb"]), addresses[0]);

    // The address outlives its replicas, and what is removed by hand comes back.
    site.ok(&["service", "update", "mariadb", "--force", "--quiet"]);
    assert_eq!(told(&site, "near", &["resolve", "mariadb"]), addresses[0]);
    let mut flush = site.host(0).command("nft");
    flush.args(["flush", "ruleset"]);
    tests::command::run(&mut flush).expect("nft");
    told(&site, "near", &["get", "mariadb:8080", "/version"]);
    let mut closed = site.host(0).command("sh");
    tests::command::run(closed.args(["-c", "echo 0 > /proc/sys/net/ipv4/ip_forward"])).expect("set");
    let is_told = || site.ok(&["status"]).contains("set net.ipv4.ip_forward to 1").then_some(());
    site.cluster.ask("the node's problem", PATIENCE, is_told).expect("it is told");
    site.ok(&["service", "update", "far", "--detach", "--network-add", "name=shop,alias=NEAR"]);
    let why = site.ok(&["why", "near"]);
    assert!(why.contains("service far is called \"near\" in network shop too; it means near"), "{why}");

    // A stack finds its own service by a name that an older one has too.
    let own = ["--network", "name=shop,alias=mariadb", "--label", "com.docker.stack.namespace=dev"];
    site.create("dev_db", 1, &own);
    site.create("dev_app", 1, &["--network", "shop", "--container-label", "com.docker.stack.namespace=dev"]);
    let own = told(&site, "dev_app", &["resolve", "dev_db"]);
    assert_eq!(told(&site, "dev_app", &["resolve", "mariadb"]), own);
    assert_eq!(told(&site, "near", &["resolve", "mariadb"]), addresses[0]);
    let refused = site.cluster.ctl().say(&["network", "rm", "shop"]);
    assert_eq!(refused.code, 5, "{}", refused.all());
}

#[test]
fn a_replica_is_found_by_its_host_name_on_whatever_node() {
    let Some(site) = Site::start("host names", 2) else { return };
    site.ok(&["network", "create", "shop"]);
    site.create("etcd", 2, &["--network", "shop", "--hostname", "Etcd-{{.Task.Slot}}"]);
    site.create("exporter", 2, &["--network", "shop", "--hostname", "{{.Node.Hostname}}"]);
    site.create("client", 1, &["--network", "shop"]);
    let is_itself = |slot: u32| {
        let said = inside(&site, "client", &["get", &format!("etcd-{slot}:8080"), "/version"]);
        said.is_ok_and(|said| said.contains(&format!("Etcd-{slot}")))
    };
    let both = || wait::until_true("each by its name", PATIENCE, || is_itself(1) && is_itself(2));
    both().expect("they are found");
    told(&site, "client", &["resolve", "tasks.exporter"]);
    inside(&site, "client", &["resolve", site.cluster.node(1).name()]).expect_err("a machine's name");
    site.ok(&["service", "update", "etcd", "--force", "--quiet"]);
    both().expect("their successors are found");

    // While a replica has no place, another stack's with its host name does not stand in for it.
    site.ok(&["service", "update", "etcd", "--detach", "--replicas", "3", "--replicas-max-per-node", "1"]);
    site.create(
        "third",
        1,
        &["--network", "shop", "--hostname", "etcd-3", "--label", "com.docker.stack.namespace=dev"],
    );
    told(&site, "client", &["resolve", "tasks.third"]);
    assert_eq!(inside(&site, "client", &["resolve", "etcd-3"]).unwrap_or_default(), "");
    site.ok(&["service", "update", "third", "--quiet", "--label-rm", "com.docker.stack.namespace"]);
    let is_found = || inside(&site, "client", &["resolve", "etcd-3"]).is_ok_and(|said| !said.is_empty());
    wait::until_true("one of the same stack", PATIENCE, is_found).expect("it stands in");
}

/// Containers keep the MAC address of their name server for half a minute.
#[test]
fn a_bridge_keeps_its_address_when_ports_come_also_one_of_an_earlier_version() {
    let Some(site) = Site::start("bridges", 1) else { return };
    let ip =
        |words: &str| tests::command::run(site.host(0).command("ip").args(words.split(' '))).expect("ip");
    let bridges = || -> Vec<(String, String)> {
        let ours = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [name, _, address, ..] if name.starts_with("or") => Some((name.into(), address.into())),
            _ => None,
        };
        ip("-brief link show type bridge").lines().filter_map(ours).collect()
    };
    site.ok(&["network", "create", "new"]);
    site.create("one", 1, &["--network", "new"]);
    site.ok(&["network", "create", "old"]);
    let old: serde_json::Value =
        serde_json::from_str(&site.ok(&["network", "inspect", "old", "--json"])).expect("JSON");
    let (new, id) = (bridges().remove(0).0, old["network"]["id"].as_str().expect("an id"));
    let old = format!("{}{}", &new[..new.len() - 9], &id[id.len() - 9..]);
    ip(&format!("link add {old} type bridge"));
    site.create("other", 1, &["--network", "old"]);

    let before = bridges();
    assert_eq!(before.len(), 2, "{before:?}");
    for (number, (bridge, _)) in before.iter().enumerate() {
        ip(&format!("link add low{number} address 02:00:00:00:00:01 master {bridge} type veth"));
    }
    assert_eq!(bridges(), before);

    // As a network manager may do.
    ip(&format!("link del {new}"));
    // As an admin may.
    tests::command::run(site.host(0).command("iptables").args(["-F", "FORWARD"])).expect("flushed");
    let addresses = || ip(&format!("-4 -brief address show dev {old}"));
    let gateway = addresses().split_whitespace().last().expect("an address").to_owned();
    ip(&format!("-4 address flush dev {old}"));
    // As the engine makes it after a boot.
    ip(&format!("link set {old} alias "));
    let has_alias = || ip(&format!("link show dev {old}")).contains("alias ");
    let is_back = || (addresses().contains(&gateway) && has_alias()).then_some(());
    site.cluster.ask("the gateway's address", PATIENCE, is_back).expect("it is mended");
    told(&site, "one", &["get", "one:8080", "/version"]);
    let is_told =
        || site.cluster.ctl().say(&["status"]).all().contains("packet rules are gone").then_some(());
    site.cluster.ask("news of the flush", PATIENCE, is_told).expect("it is told");
}

#[test]
fn containers_without_a_network_reach_the_node_and_no_neighbour() {
    let Some(site) = Site::start("alone", 1) else { return };
    site.create("one", 1, &[]);
    site.create("other", 1, &["--publish", "published=18080,target=8080"]);
    let container = site.cluster.containers("other").into_iter().next().expect("a container");
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let engine = site.cluster.node(0).engine();
    let address = engine.docker(&["inspect", "--format", format, &container.id]).expect("an address");
    let address = address.trim();
    told(&site, "other", &["get", &format!("{address}:8080"), "/version"]);
    inside(&site, "one", &["get", &format!("{address}:8080"), "/version"])
        .expect_err("a stranger's container");
    let node = site.host(0).address();
    // What is published.
    told(&site, "one", &["get", &format!("{node}:18080"), "/version"]);
}

#[test]
fn a_container_in_two_networks_finds_the_names_of_both_whichever_comes_first() {
    let Some(site) = Site::start("both", 2) else { return };
    site.ok(&["network", "create", "front"]);
    site.ok(&["network", "create", "back"]);
    let on = |node: usize| format!("node.hostname=={}", site.cluster.node(node).name());
    site.create("web", 1, &["--network", "front", "--constraint", &on(1)]);
    site.create("mariadb", 1, &["--network", "back", "--constraint", &on(1)]);
    for (name, networks) in [("one", ["front", "back"]), ("other", ["back", "front"])] {
        let flags = ["--network", networks[0], "--network", networks[1], "--constraint", &on(0)];
        site.create(name, 1, &flags);
        for wanted in ["web", "mariadb"] {
            told(&site, name, &["get", &format!("{wanted}:8080"), "/version"]);
        }
    }
    // Whoever is in one of them does not get into the other through that.
    let address = told(&site, "one", &["resolve", "mariadb"]);
    inside(&site, "web", &["get", &format!("{}:8080", address.trim()), "/version"])
        .expect_err("not its network");
}

#[test]
fn a_server_in_two_networks_is_reached_in_that_of_its_client() {
    let Some(site) = Site::start("server in both", 2) else { return };
    for network in ["admin", "aside", "back"] {
        site.ok(&["network", "create", network]);
    }
    let on = |node: usize| format!("node.hostname=={}", site.cluster.node(node).name());
    site.create("db", 1, &["--network", "admin", "--network", "back", "--constraint", &on(1)]);
    site.create("near", 1, &["--network", "back", "--constraint", &on(1)]);
    site.create("far", 1, &["--network", "aside", "--network", "back", "--constraint", &on(0)]);
    site.create("admin", 1, &["--network", "admin", "--constraint", &on(0)]);
    let server = site.cluster.containers("db").remove(0).id;
    for (client, network, port) in
        [("admin", "admin", 9000), ("near", "back", 9000), ("admin", "admin", 9001)]
    {
        let address = told(&site, client, &["resolve", "tasks.db"]);
        let variables = [("ADDRESS", address.trim()), ("PORT", &port.to_string()), ("VERSION", network)]
            .map(|(name, value)| format!("--env=MIMIC_{name}={value}"));
        let [a, b, c] = &variables;
        site.cluster.node(1).engine().docker(&["exec", "--detach", a, b, c, &server, "/mimic"]).unwrap();
    }
    let reached = |client, server| told(&site, client, &["get", server, "/version"]);
    for (client, network) in [("admin", "admin"), ("near", "back"), ("far", "back")] {
        // In this order: on its own node a replica's address waits for that very listener.
        for server in ["tasks.db:9000", "db:9000"] {
            assert!(reached(client, server).contains(network), "{client} asks {server}");
        }
    }
    assert!(reached("far", "db:9001").contains("admin"), "it listens on its first address alone");
}

#[test]
fn a_replica_that_a_freeze_keeps_in_its_network_keeps_its_name_there() {
    let Some(site) = Site::start("frozen", 2) else { return };
    site.ok(&["network", "create", "old"]);
    site.ok(&["network", "create", "new"]);
    let on = |node: usize| format!("node.hostname=={}", site.cluster.node(node).name());
    site.create("web", 1, &["--network", "old", "--constraint", &on(0)]);
    site.ok(&["freeze", "set", "beam", "--for", "1h"]);
    site.ok(&["service", "update", "--detach", "--network-rm", "old", "--network-add", "new", "web"]);
    site.create("client", 1, &["--network", "old", "--constraint", &on(1)]);
    told(&site, "client", &["get", "web:8080", "/version"]);
    site.ok(&["freeze", "rm", "beam"]);
    let is_gone = || inside(&site, "client", &["resolve", "web"]).is_err().then_some(());
    site.cluster.ask("its name to go", PATIENCE, is_gone).expect("gone");
}

#[test]
fn the_pool_can_be_changed_and_a_machine_that_joins_says_what_it_uses_of_it() {
    let Some(site) = Site::start("pool", 1) else { return };
    assert!(
        site.ok(&["network", "pool", "show"]).starts_with("10.128.0.0/10, 64 networks of which 0 are taken")
    );
    site.ok(&["network", "pool", "set", "10.192.0.0/12"]);
    site.ok(&["network", "create", "shop"]);
    assert!(site.ok(&["network", "ls"]).contains("10.192.0.0/16"));

    let (host, node) = (site.host(0), site.cluster.node(0));
    let ip = |words: &str| {
        tests::command::run(host.command("ip").args(words.split(' '))).expect(words);
    };
    ip("link add own0 type bridge");
    ip("addr add 10.195.7.1/24 dev own0");
    ip("link set own0 up");
    ip("route add 10.0.0.0/8 dev own0 via 10.195.7.2");
    node.engine().docker(&["network", "create", "--subnet", "10.197.0.0/20", "theirs"]).expect("docker");
    site.ok(&["service", "create", "--name", "left", MIMIC_1]);
    let dir = tempfile::tempdir().expect("a directory");
    let engine = format!("engine = {:?}\n", node.engine().url());
    std::fs::write(dir.path().join("agent.toml"), engine).expect("a file");
    let token = site.ok(&["token", "create", "--quiet", "--role", "agent"]);
    let mut join = host.command(node.agent().program());
    join.args(["join", "--manager", &site.cluster.address(0), "--token", token.trim(), "--dir"])
        .arg(dir.path());
    let said = join.output().expect("orch-agent join");
    let words = String::from_utf8_lossy(&said.stderr);
    assert!(said.status.success(), "{words}");
    for expected in
        ["10.192.0.0/12", "10.195.7.0/24, a route", "10.197.0.0/20, the engine's network theirs", "pool set"]
    {
        assert!(words.contains(expected), "{expected}: {words}");
    }
    assert!(words.contains("the engine has containers or networks of node"), "{words}");
    assert!(!words.contains("10.0.0.0/8"), "a wide route by a gateway is no clash: {words}");
}

#[test]
fn a_node_that_leaves_without_its_engine_removes_its_own_bridges_alone() {
    let Some(site) = Site::start("leave", 1) else { return };
    site.ok(&["network", "create", "shop"]);
    site.create("web", 1, &["--network", "shop"]);
    let ip = |words: &str| {
        let mut ip = site.host(0).command("ip");
        tests::command::run(ip.args(words.split(' '))).expect("ip")
    };
    let ours = || {
        let listed = ip("-oneline link show type bridge");
        listed.lines().filter(|line| line.contains(": or")).map(str::to_owned).collect::<Vec<_>>()
    };
    let [own] = &ours()[..] else { panic!("{:?}", ours()) };
    assert!(own.contains("alias orch:"), "{own}");
    ip("link add or9aaaaaaaaa type bridge");
    ip("link set or9aaaaaaaaa alias orch:another");
    // As an agent leaves it that ends right after the engine has removed the network.
    let alias = own.split(' ').find(|word| word.starts_with("orch:")).expect("an alias");
    ip("link add or9bbbbbbbbb type bridge");
    ip(&format!("link set or9bbbbbbbbb alias {alias}"));
    site.cluster
        .ask("its own stray bridge to go", PATIENCE, || (ours().len() == 2).then_some(()))
        .expect("gone");

    let node = site.cluster.node(0);
    node.agent().stop().expect("it ends");
    site.host(0).engine().stop().expect("it ends");
    let left = node.agent().call(&["leave", "--without-engine"]).expect("it ends");
    assert_eq!(left.code, 0, "{}", left.all());
    assert!(matches!(&ours()[..], [other] if other.contains("or9aaaaaaaaa")), "{:?}", ours());
}

#[test]
fn the_last_network_goes_also_if_an_earlier_agent_has_left_it() {
    let Some(site) = Site::start("last", 1) else { return };
    site.ok(&["network", "create", "shop"]);
    site.create("web", 1, &["--network", "shop"]);
    let node = site.cluster.node(0);
    let docker = |words: &str| node.engine().docker(&words.split_whitespace().collect::<Vec<_>>());
    let ours = || docker("network ls --quiet --filter name=orch-shop").expect("a list");
    let format = "{{range $key, $value := .Labels}}--label={{$key}}={{$value}} {{end}}";
    let labels = node.engine().docker(&["network", "inspect", "--format", format, ours().trim()]);
    let labels = labels.expect("its labels");
    site.ok(&["service", "rm", "web"]);
    let is_gone = || ours().trim().is_empty().then_some(());
    site.cluster.ask("the network to go", PATIENCE, is_gone).expect("gone");

    // As an agent leaves it that ends right after it was told that none is wanted.
    node.agent().stop().expect("it ends");
    docker(&format!("network create {labels} --opt com.docker.network.bridge.name=or9bbbbbbbbb orch-shop.9"))
        .expect("made");
    node.agent().start().expect("it starts");
    site.cluster.ask("what was left to go", PATIENCE, is_gone).expect("gone");
}

/// Each would make the kernel pause for up to two minutes, long after the other node is back.
#[test]
fn connection_between_nodes_hears_of_no_unreachable_host() {
    let Some(site) = Site::start("unreachable", 2) else { return };
    site.ok(&["network", "create", "shop"]);
    for (name, node) in [("mariadb", 0), ("web", 1)] {
        let on = format!("node.hostname=={}", site.cluster.node(node).name());
        site.create(name, 1, &["--network", "shop", "--constraint", &on]);
    }
    told(&site, "web", &["get", "mariadb:8080", "/version"]);
    let nft = |script: &str| tests::command::run(site.host(1).command("nft").arg(script)).expect("nft");
    // As the kernel answers its own packets when an ARP lookup has failed.
    nft("table ip outage {
        chain out { type filter hook output priority 0
            ct state established ct original protocol 6 ct original proto-dst 7421 reject with icmp type host-unreachable; }
        chain sent { type filter hook input priority -20; icmp type destination-unreachable counter; }
        chain heard { type filter hook input priority 20; icmp type destination-unreachable counter; }
    }");
    let web = site.cluster.containers("web").remove(0).id;
    site.host(1)
        .engine()
        .docker(&["exec", "--detach", &web, "/mimic", "get", "mariadb:8080", "/"])
        .expect("asks");
    let is_none = |chain: &str| nft(&format!("list chain ip outage {chain}")).contains("packets 0 ");
    wait::until_true("an ICMP error", PATIENCE, || !is_none("sent")).expect("sent");
    assert!(is_none("heard"));
}
