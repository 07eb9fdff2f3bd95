//! All managers and their disks are gone; another host gets the backup, and the nodes go on.

use std::io::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tests::cluster::boot::set_managers;
use tests::cluster::daemon::Daemon;
use tests::command::run;
use tests::meanwhile;

use super::{PATIENCE, Site};

const CANARY: &str = "canary-47b1f0c2";

/// A manager in a directory of its own, on the port that nobody knows.
fn restore(manager: &Daemon, file: &str, key: &str) -> String {
    let address = format!("{}:8420", manager.seat().address());
    let words = ["restore", file, "--identity", key, "--name", "phoenix", "--address", &address];
    let said = manager.call(&[&words[..], &["--listen", &address]].concat()).expect("it ends");
    assert_eq!(said.code, 0, "{}", said.all());
    assert!(said.out.contains(&address) && said.out.contains("agent.toml"), "{}", said.out);
    address
}

impl Site {
    /// A secret as the processes of the replicas see it.
    fn secrets(&self, service: &str) -> Vec<String> {
        let all = self.cluster.containers(service).into_iter().filter(|container| container.running);
        let read = |container: tests::cluster::Container| {
            let (node, _) = self.cluster.locate(&container).expect("on a node");
            let pid = node.engine().inspect(&container.id, "{{.State.Pid}}").expect("it runs");
            let host = node.agent().seat().host().expect("on a host");
            run(host.command("cat").arg(format!("/proc/{pid}/root/run/secrets/db"))).expect("it is there")
        };
        all.map(read).collect()
    }
}

#[test]
fn cluster_comes_back_from_a_backup_on_another_host_and_no_container_notices() {
    let Some(site) = Site::start("a restore") else { return };
    let ctl = site.cluster.ctl();
    let said = ctl.say_to(&["secret", "create", "db", "-"], CANARY);
    assert_eq!(said.code, 0, "{said:?}");
    site.raise_patience();
    site.create("web", 3, &["--secret", "db"]);
    let before = site.ids("web");
    #[expect(deprecated, reason = "such keys are the usual ones")]
    let (pair, dir) = (age::x25519::Identity::generate(), site.cluster.dir());
    let (key, file) = (dir.join("key.txt"), dir.join("orch.age"));
    let text = age::secrecy::ExposeSecret::expose_secret(&pair.to_string()).to_owned();
    std::fs::write(&key, text).expect("written");
    let [key, file] = [key, file].map(|path| path.to_string_lossy().into_owned());

    // Somebody declares services all the time.
    let (acknowledged, over) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let known = || acknowledged.lock().expect("no panic").clone();
    let promised = std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in 0.. {
                let name = format!("s{number}");
                let create =
                    ["service", "create", "--name", &name, "--replicas", "0", "--detach", "orch/mimic:1"];
                site.ok(&create);
                acknowledged.lock().expect("no panic").push(name);
                if over.load(Ordering::Relaxed) {
                    return;
                }
            }
        });
        let wait = |more: usize| {
            let many = || (known().len() >= more).then_some(());
            site.cluster.ask("services", PATIENCE, many).expect("written");
        };
        meanwhile::work(&over, || {
            wait(10);
            let promised = known();
            // The nodes have to find the restored manager in the usual time.
            site.reset_patience();
            site.ok(&["backup", "--recipient", &pair.to_public().to_string(), &file]);
            site.raise_patience();
            wait(promised.len() + 5);
            promised
        })
    });
    site.create("late", 1, &[]);

    for manager in site.cluster.managers() {
        manager.kill().expect("killed");
        std::fs::remove_dir_all(manager.dir()).expect("removed");
    }
    site.stays("web");
    let phoenix = site.cluster.manager(1);
    let address = restore(phoenix, &file, &key);
    // Nothing leads the nodes there; a restart of an agent disturbs no container.
    for node in site.cluster.nodes() {
        let config = node.agent().dir().join("agent.toml");
        let mut config = std::fs::OpenOptions::new().append(true).open(config).expect("a configuration");
        writeln!(config, "managers = [\"{address}\"]").expect("written");
        node.agent().stop().expect("stopped");
        node.agent().start().expect("started");
    }
    phoenix.start().expect("started");
    set_managers(ctl.config(), std::slice::from_ref(&address)).expect("the context");
    site.cluster.ask("an answer", PATIENCE, || ctl.ok(&["status"]).ok()).expect("it serves");
    site.raise_patience();
    (0..3).for_each(|index| site.becomes(index, "ready"));
    let is_listed = || ctl.say(&["status"]).out.contains("service late: node").then_some(());
    site.cluster.ask("the difference", PATIENCE, is_listed).expect("it is listed");
    site.stays("late");
    site.ok(&["manager", "confirm-restore"]);
    site.whole("web", 3);
    site.stays("web");
    assert_eq!(site.ids("web"), before, "adopted, not restarted");

    let services = site.ok(&["service", "ls", "--quiet"]);
    let there = ctl.json(&["service", "ls"]).expect("a list").to_string();
    for name in &promised {
        assert!(there.contains(&format!("\"name\":\"{name}\"")), "{name} was acknowledged: {services}");
    }
    // What the backup does not know ends.
    assert!(!there.contains("\"name\":\"late\""), "{there}");
    let gone = || site.cluster.containers("late").is_empty().then_some(());
    site.cluster.ask("the late service to end", PATIENCE, gone).expect("gone");

    // The new manager opens secrets: new replicas get theirs, on any node.
    site.ok(&["scale", "web=6"]);
    site.whole("web", 6);
    assert_eq!(site.secrets("web"), vec![CANARY.to_owned(); 6]);
}
