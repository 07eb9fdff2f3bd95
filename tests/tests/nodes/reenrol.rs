//! A node that was off for longer than its certificate lives.

use serde_json::Value;
use tests::cluster::ctl::Said;
use tests::cluster::daemon::Daemon;
use tests::command::{finish, run};
use tests::shim::Shim;
use tests::versions::{self, Version};

use super::{PATIENCE, Site};

const DAY_S: i64 = 86_400;

#[test]
fn node_that_was_off_for_longer_than_its_certificate_lives_re_enrols_unless_it_was_removed() {
    re_enrol(None);
}

#[test]
#[ignore = "needs other versions of Docker: cargo xtask test --lane mixed-engines"]
fn node_that_boots_with_a_newer_engine_re_enrols() {
    re_enrol(Some(versions::ALL[2]));
}

/// `next_engine` is the engine that the node boots with after its longest absence.
fn re_enrol(next_engine: Option<Version>) {
    let Some(site) = Site::with_web("re-enrolment", 1, &[]) else { return };
    let (manager, agent) = (site.cluster.manager(0), site.node().agent());
    let library = Shim::compile(site.cluster.dir()).expect("a library");
    let shim = |name: &str| Shim::new(&library, site.cluster.dir().join(name)).expect("a shim");
    let under = |daemon: &Daemon| {
        daemon.stop().expect("it ends");
        daemon.set_shim(shim(&format!("{}.orders", daemon.name())));
    };
    under(agent);
    under(manager);
    let clock = shim("orchctl.orders");
    let later = |days: i64| {
        for shim in [manager.shim().expect("it has one"), agent.shim().expect("it has one"), &clock] {
            shim.set_clock(days * DAY_S).expect("set");
        }
    };
    let say = |words: &[&str]| -> Said {
        let mut command = site.cluster.ctl().command(words);
        clock.put_under(&mut command);
        finish(&mut command).expect("orchctl starts").into()
    };
    let node = site.node().name();
    let recorded = |said: &Said| said.code == 0 && said.out.contains("re-enrol");

    later(40);
    manager.start().expect("started");
    agent.start().expect("started");
    let back = site.cluster.ask("the node", PATIENCE, || Some(say(&["audit", "ls"])).filter(recorded));
    back.unwrap_or_else(|error| panic!("{error:#}\n{}", agent.log_text()));
    let log = agent.log_text();
    assert!(log.contains("it re-enrols by proof of its key") && log.contains("seconds too late"), "{log}");
    let scaled = say(&["scale", "web=2"]);
    assert_eq!(scaled.code, 0, "it takes work again: {}\n{}", scaled.all(), agent.log_text());

    // Off again, for most of a year. Its clock starts where its battery ended, its network has other addresses, and
    // what it boots may have another engine.
    let host = site.host();
    host.power_off().expect("off");
    manager.stop().expect("it ends");
    later(300);
    agent.shim().expect("it has one").set_clock(0).expect("set");
    manager.start().expect("started");
    if let Some(version) = next_engine {
        host.upgrade_engine(version);
    }
    host.power_on().expect("on");
    let [net, lab, subnet, _] = host.address().octets();
    let address = format!("{net}.{lab}.{subnet}.200/24");
    let change = "ip address flush dev eth0 && ip address add $1 dev eth0";
    run(host.command("sh").args(["-c", change, "sh", &address])).expect("another address");
    host.engine().start().expect("the engine starts with what the old one left");
    agent.start().expect("started");
    // Until it is back, its tasks are as it last reported them.
    let behind = || say(&["status"]).out.contains("s behind that of manager").then_some(());
    let named = site.cluster.ask("its clock to be named", PATIENCE, behind);
    named.unwrap_or_else(|error| panic!("{error:#}\n{}", agent.log_text()));
    let returned = |said: &Said| {
        let tasks: Vec<Value> = serde_json::from_str(&said.out).unwrap_or_default();
        tasks.iter().filter(|task| task["task"]["observed"]["state"] == "running").count() == 2
    };
    let tasks = ["ps", "--service", "web", "--json"];
    let back = site.cluster.ask("its replicas", PATIENCE, || Some(say(&tasks)).filter(returned));
    back.unwrap_or_else(|error| panic!("{error:#}\n{}", agent.log_text()));

    // Off again, and given up meanwhile.
    agent.stop().expect("it ends");
    manager.stop().expect("it ends");
    later(340);
    manager.start().expect("started");
    let gone = site.cluster.ask("its removal", PATIENCE, || {
        Some(say(&["node", "rm", "--force", node])).filter(|said| said.code == 0)
    });
    gone.expect("removed");
    agent.start().expect("started");
    let refused = site.cluster.ask("its refusal", PATIENCE, || {
        Some(agent.log_text()).filter(|log| log.contains("with a fresh token"))
    });
    refused.unwrap_or_else(|error| panic!("{error:#}\n{}", agent.log_text()));
    let nodes = say(&["node", "ls", "--json"]);
    assert_eq!((nodes.code, nodes.out.as_str()), (0, "[]"), "it stays away: {nodes:?}");
}
