//! A site uses the addresses of Orch's networks behind its router, and its nodes stay reachable.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::process::Command;

use anyhow::{Result, ensure};
use rustix::net::{AddressFamily, SocketType, bind, connect, socket, sockopt};
use tests::command::run;

use super::networks::inside;
use super::*;

const PUBLISHED: u16 = 18080;
/// Of a container in a network, and of one without a network.
const HOST_PORTS: [u16; 2] = [18081, 18082];
/// For one try.
const TIMEOUT: Duration = Duration::from_secs(3);

#[test]
fn node_and_site_reach_each_other_at_the_addresses_of_its_bridges() {
    let Some(site) = Site::start("site addresses", 1) else { return };
    let (host, node) = (site.host(0), site.cluster.node(0));
    let on_host = |script: &str| shell(host.command("sh"), script);
    let router = site.cluster.lab().switch().address();
    on_host(&format!("ip route add default via {router}; echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter"));
    let rules = on_host("ip rule");

    site.ok(&["network", "create", "shop"]);
    let [in_network, isolated] = HOST_PORTS.map(|port| format!("published={port},target=8080,mode=host"));
    let (published, probe) = (format!("{PUBLISHED}:8080"), "--probe-readiness=tcp:8080");
    site.create("web", 1, &["--network", "shop", "--publish", &published, "--publish", &in_network, probe]);
    site.create("alone", 1, &["--publish", &isolated, probe]);
    let machines = add_site_machines(&site);
    assert_reachable(&site, &machines);

    // The kernel restores the route in the main table when a bridge comes up.
    let bridges = "ip -brief link show type bridge group 7422 | cut -d ' ' -f 1";
    on_host(&format!("for name in $({bridges}); do ip link set $name down; ip link set $name up; done"));
    assert_reachable(&site, &machines);

    // As wg-quick does: rules without a priority go before all others.
    on_host(&format!(
        "ip route add default via {router} table 51820; ip rule add not fwmark 51820 table 51820"
    ));
    on_host("ip rule add table main suppress_prefixlength 0");
    assert_reachable(&site, &machines);
    on_host("ip rule del table 51820; ip rule del table main suppress_prefixlength 0");

    host.engine().restart().expect("the engine restarts");
    site.whole("web", 1);
    site.whole("alone", 1);
    assert_reachable(&site, &add_site_machines(&site));

    node.agent().stop().expect("the agent stops");
    let left = node.agent().call(&["leave"]).expect("leave runs");
    assert_eq!(left.code, 0, "{}", left.all());
    assert_eq!(on_host("ip rule"), rules);
    assert!(!on_host("nft list tables").contains("orch"));
}

#[test]
fn bridges_of_the_previous_release_are_separated_while_their_containers_run() {
    let Some(site) = Site::start("site addresses after an upgrade", 1) else { return };
    let (host, node) = (site.host(0), site.cluster.node(0));
    let on_host = |script: &str| shell(host.command("sh"), script);
    on_host(&format!("ip route add default via {}", site.cluster.lab().switch().address()));
    site.ok(&["network", "create", "shop"]);
    site.create("web", 1, &["--network", "shop", "--publish", &format!("{PUBLISHED}:8080")]);
    let container = site.cluster.containers("web").remove(0);
    let started_at = || node.engine().inspect(&container.id, "{{.State.StartedAt}}").expect("the container");
    let (_, address) = site.cluster.locate(&container).expect("its address");
    let before = started_at();

    // The routes and rules of 0.3.
    node.agent().stop().expect("the agent stops");
    on_host(
        "set -- $(ip route show table 7422); ip route add 10.128.0.0/16 dev $3 proto kernel src $9
        ip link set $3 group 0; ip route flush table 7422; nft delete table ip orch_routing
        ip rule add priority 0 table local; ip rule del priority 0 suppress_ifgroup 7422
        ip rule flush; ip rule add priority 32766 table main",
    );
    let machine = Ipv4Addr::new(10, 128, 200, 7);
    add_site_machine(&site, machine);
    exchange_from_site(&site, machine).expect_err("0.3 hides the machine");

    node.agent().start().expect("the agent starts");
    eventually("the site reaches the host", || exchange_from_site(&site, machine));
    eventually("the published port answers", || get_from_site(&site, machine, PUBLISHED));
    assert!(on_host("ip rule").contains("uidrange"), "a proxy of 0.3 may still have requests under way");
    eventually("such a proxy reaches the container", || host.get(address, "/version").map(drop));
    assert_eq!(started_at(), before);
}

/// Gives the site machines with the addresses of both containers, of their gateways, of a service
/// and of another node's container.
fn add_site_machines(site: &Site) -> Vec<Ipv4Addr> {
    let mut machines = vec![Ipv4Addr::new(10, 128, 200, 7)];
    let service =
        wait::until("the service's address", PATIENCE, || inside(site, "web", &["resolve", "web"]).ok());
    machines.push(service.expect("a name").parse().expect("an address"));
    for service in ["web", "alone"] {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{.Gateway}}{{end}}";
        let found = site.cluster.node(0).engine().inspect(&site.cluster.containers(service)[0].id, format);
        machines
            .extend(found.expect("the container").split(' ').map(|word| word.parse::<Ipv4Addr>().unwrap()));
    }
    machines.iter().for_each(|machine| add_site_machine(site, *machine));
    machines
}

fn add_site_machine(site: &Site, address: Ipv4Addr) {
    shell(site.cluster.lab().switch().command("sh"), &format!("ip address replace {address}/32 dev lo"));
}

fn assert_reachable(site: &Site, machines: &[Ipv4Addr]) {
    let (host, switch) = (site.host(0), site.cluster.lab().switch());
    for &machine in machines {
        eventually(&format!("{machine} reaches the host"), || exchange_from_site(site, machine));
        // At the number of a host port, which the engine would take for its container's.
        eventually(&format!("the host reaches {machine}"), || {
            let listener = switch.within(|| TcpListener::bind((machine, HOST_PORTS[0])))??;
            let address = listener.local_addr()?;
            exchange(&listener, host.within(|| TcpStream::connect_timeout(&address, TIMEOUT))??)
        });
        for port in [PUBLISHED, HOST_PORTS[0], HOST_PORTS[1]] {
            eventually(&format!("{machine} reaches port {port}"), || get_from_site(site, machine, port));
        }
    }
    for port in HOST_PORTS {
        for address in [Ipv4Addr::LOCALHOST, host.address()] {
            eventually(&format!("the host reaches {address}:{port}"), || {
                host.get((address, port), "/version").map(drop)
            });
        }
        eventually(&format!("another client reaches port {port}"), || {
            get_from_site(site, switch.address(), port)
        });
    }
    let own_node = format!("{}:{PUBLISHED}", host.address());
    for (client, server) in [("web", "web:8080"), ("web", &own_node), ("alone", &own_node)] {
        let get = || inside(site, client, &["get", server, "/version"]).map(drop).map_err(anyhow::Error::msg);
        eventually(&format!("{client} reaches {server}"), get);
    }
    for client in ["web", "alone"] {
        eventually(&format!("{client} reaches the router"), || {
            let listener = switch.within(|| TcpListener::bind((switch.address(), 0)))??;
            let (pid, address) = (pid_of(site, client)?, listener.local_addr()?);
            let script = format!("exec 3<>/dev/tcp/{}/{}", address.ip(), address.port());
            run(host
                .command("timeout")
                .args(["3", "nsenter", "--net", "--target", &pid, "bash", "-c", &script]))
            .map(drop)
        });
    }
}

fn pid_of(site: &Site, service: &str) -> Result<String> {
    site.cluster.node(0).engine().inspect(&site.cluster.containers(service)[0].id, "{{.State.Pid}}")
}

/// A site machine talks to a server of the host, such as sshd.
fn exchange_from_site(site: &Site, machine: Ipv4Addr) -> Result<()> {
    let listener = site.host(0).within(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)))??;
    exchange(&listener, connect_from_site(site, machine, listener.local_addr()?.port())?)
}

/// Checks that the connection has arrived at this listener.
fn exchange(listener: &TcpListener, mut client: TcpStream) -> Result<()> {
    sockopt::set_socket_timeout(listener, sockopt::Timeout::Recv, Some(TIMEOUT))?;
    listener.accept()?.0.write_all(b"!")?;
    client.set_read_timeout(Some(TIMEOUT))?;
    Ok(client.read_exact(&mut [0])?)
}

fn get_from_site(site: &Site, machine: Ipv4Addr, port: u16) -> Result<()> {
    let mut client = connect_from_site(site, machine, port)?;
    client.set_read_timeout(Some(TIMEOUT))?;
    client.write_all(b"GET /version HTTP/1.1\r\nHost: node\r\n\r\n")?;
    let mut status = [0; 12];
    client.read_exact(&mut status)?;
    ensure!(status == *b"HTTP/1.1 200", "{}", String::from_utf8_lossy(&status));
    Ok(())
}

fn connect_from_site(site: &Site, machine: Ipv4Addr, port: u16) -> Result<TcpStream> {
    let client =
        site.cluster.lab().switch().within(|| socket(AddressFamily::INET, SocketType::STREAM, None))??;
    sockopt::set_socket_timeout(&client, sockopt::Timeout::Send, Some(TIMEOUT))?;
    bind(&client, &SocketAddrV4::new(machine, 0))?;
    connect(&client, &SocketAddrV4::new(site.host(0).address(), port))?;
    Ok(client.into())
}

fn eventually(what: &str, check: impl Fn() -> Result<()>) {
    wait::until(what, PATIENCE, || check().ok()).unwrap_or_else(|error| panic!("{error:#}: {:?}", check()));
}

fn shell(mut sh: Command, script: &str) -> String {
    run(sh.args(["-ec", script])).expect("the script succeeds")
}
