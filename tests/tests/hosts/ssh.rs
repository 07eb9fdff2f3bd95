//! An admin's commands over ssh, on hosts with systemd and sshd: nodes come, get another version, and go without a trace.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use tests::binaries::Binaries;
use tests::cluster::PATIENCE;
use tests::command::run;
use tests::hosts::Host;
use tests::image::{self, MIMIC_1};
use tests::require::{LAB, Need, can_run};
use tests::site::{Site, release, version};
use tests::wait;

const ANSIBLE: &str = "ansible-core";

/// A program that says that it is of a version, and does nothing else.
const BROKEN: &str =
    "#!/bin/sh\n[ \"$1\" = --version ] && echo \"$0 VERSION\" && exit\necho 'it is broken' >&2\nexit 1\n";

/// A directory with a package of the agent, as Debian would have it.
fn package(programs: &Path) -> String {
    let (into, tree) = (programs.join("packages"), programs.join("tree"));
    let architecture = run(Command::new("dpkg").arg("--print-architecture")).expect("dpkg");
    let control = format!(
        "Package: orch-agent\nVersion: {}\nArchitecture: {architecture}\nMaintainer: nobody\nDescription: a test\n",
        version(0)
    );
    for (file, place) in [
        ("orch-agent", "usr/bin/orch-agent"),
        ("orch-agent.service", "usr/lib/systemd/system/orch-agent.service"),
        ("orch-agent.sysusers", "usr/lib/sysusers.d/orch-agent.conf"),
    ] {
        let to = tree.join(place);
        std::fs::create_dir_all(to.parent().expect("a directory")).expect("a directory");
        std::fs::copy(programs.join(file), to).expect("a copy");
    }
    std::fs::create_dir_all(tree.join("DEBIAN")).expect("a directory");
    std::fs::create_dir_all(&into).expect("a directory");
    std::fs::write(tree.join("DEBIAN/control"), control).expect("written");
    let file = into.join(format!("orch-agent_{}_{architecture}.deb", version(0)));
    run(Command::new("dpkg-deb").args(["--root-owner-group", "-Znone", "--build"]).arg(&tree).arg(file))
        .expect("a package");
    into.display().to_string()
}

#[test]
fn hosts_become_nodes_get_a_new_version_and_are_clean_afterwards() -> Result<()> {
    if !can_run("hosts: ssh", &[&LAB[..], &[Need::Restic]].concat()) {
        return Ok(());
    }
    // Each host has a manager; the admin sits at the first one, the others have engines.
    let (site, built) = (Site::boot(3, false)?, Binaries::get()?);
    let (old, new) = (release(&built, site.lab().dir(), 0)?, release(&built, site.lab().dir(), 1)?);
    site.found(&old, 3)?;
    let nodes = &site.lab().hosts()[1..];
    for host in nodes {
        host.start_engine_as_usual().expect("an engine");
        host.engine().load(&image::mimic_archive().expect("an image")).expect("loaded");
    }

    // One that cannot be reached stops nobody. h3 joins first: upgrades go by name all the same.
    let install = "node install --class workstation --parallel 1 h3 nobody.invalid h2";
    let install: Vec<_> = install.split(' ').collect();
    let said = site.say(&old, &install)?;
    assert_eq!(said.code, 1, "{}", said.all());
    assert!(said.out.contains("h2: is node h2") && said.out.contains("h3: is node h3"), "{}", said.all());
    assert!(said.out.contains("nobody.invalid: ssh: Could not resolve"), "{}", said.all());
    let again = site.ok(&old, &["node", "install", "--class", "server", "h2"])?;
    assert!(again.contains("is node h2 already") && again.contains("class stay as they are"), "{again}");

    site.ok(&old, &["service", "create", "--name", "web", "--replicas", "2", "--pull", "never", MIMIC_1])?;
    let containers = site.containers(nodes)?;
    assert_eq!(containers.len(), 2);

    // Beam time on h3: it waits, the others go on.
    site.ok(&old, &["node", "update", "--label-add", "beamline=id30", "h3"])?;
    site.ok(&old, &["freeze", "set", "id30", "--nodes", "beamline=id30", "--for", "1h", "--reason", "MX-1"])?;
    let said = site.ok(&new, &["upgrade"])?;
    assert!(said.contains("h3: left alone: freeze id30"), "{said}");
    let three = |later| vec![version(later); 3];
    assert_eq!(site.versions(&new)?, (three(1), vec![version(0), version(1)]), "{said}");
    let said = site.ok(&new, &["node", "maintain", "h3", "--reboot"])?;
    assert!(said.contains("h3: left alone: freeze id30"), "{said}");
    site.ok(&new, &["freeze", "rm", "id30"])?;

    let said = site.say(&old, &["upgrade"])?;
    assert!(said.code == 2 && said.err.contains("Nothing was changed"), "{}", said.all());

    // A version that does not run is taken back on the first host, and no other one gets it.
    let before = site.versions(&new)?;
    std::fs::write(new.join("orch-agent"), BROKEN.replace("VERSION", &version(2))).expect("a program");
    // Also where an interrupted run has put it in place already.
    let interrupted =
        "cd /usr/bin && mv orch-agent orch-agent.before && cat > orch-agent && chmod +x orch-agent";
    site.sh(&nodes[0], interrupted, &[], &BROKEN.replace("VERSION", &version(2)))?;
    let said = site.say(&new, &["upgrade", "--parallel", "1"])?;
    assert_eq!(said.code, 1, "{}", said.all());
    assert!(said.out.contains("it is broken"), "{}", said.all());
    assert!(said.out.contains("the program of before runs again"), "{}", said.all());
    assert!(said.out.contains("h3: not begun"), "{}", said.all());
    assert_eq!(site.versions(&new)?, before);
    assert_eq!(site.containers(nodes)?, containers, "no container was touched");

    // Patch day: a host that is a manager and a node is emptied, patched and, since it asks for that, rebooted.
    site.let_reboot(&nodes[0])?;
    // It leads, too.
    site.ok(&new, &["manager", "transfer", "h2"])?;
    let patch = ["node", "maintain", "h2", "--run", "touch /run/reboot-required"];
    let said = site.ok(&new, &patch)?;
    assert!(said.contains("h2: patched and rebooted"), "{said}");
    let services = site.json(&new, &["service", "ls"])?;
    assert_eq!(services[0]["healthy"], 2, "{services}");
    assert_eq!(site.json(&new, &["node", "inspect", "h2"])?["node"]["spec"]["availability"], "active");
    let again = site.ok(&new, &["node", "maintain", "--all"])?;
    assert_eq!(again.matches("needs no reboot").count(), 3, "{again}");
    // Debian's kernels ask for nothing.
    site.sh(&nodes[0], "touch /boot/vmlinuz-new", &[], "")?;
    let said = site.ok(&new, &["node", "maintain", "h2"])?;
    assert!(said.contains("h2: rebooted"), "{said}");

    // A patch that stops the agent is no success, though the managers wait for its return.
    let stops = ["node", "maintain", "h3", "--patience", "3s", "--run", "systemctl stop orch-agent"];
    // It waits for a drain that another command has begun.
    let slow = "service create --name slow --mode global --pull never --env MIMIC_IGNORE_TERM=1 --stop-grace-period 4s";
    site.ok(&new, &slow.split(' ').chain([MIMIC_1]).collect::<Vec<_>>())?;
    site.ok(&new, &["node", "drain", "--detach", "h3"])?;
    site.ok(&new, &["node", "maintain", "h3", "--run", r#"test -z "$(docker ps --quiet)""#])?;
    site.ok(&new, &["service", "rm", "--detach", "slow"])?;
    let said = site.say(&new, &stops)?;
    assert!(said.code == 1 && said.out.contains("its agent does not run"), "{}", said.all());
    site.ok(&new, &["node", "install", "h3"])?;
    let said = site.ok(&new, &["node", "maintain", "h3", "--run", "true"])?;
    assert!(said.contains("stays so until: orchctl node activate h3"), "{said}");
    // A host that is not the node of its name is not touched.
    let swap = r#"sed -i "s/$1/$2/" /var/lib/orch-agent/identity.json"#;
    let id = site.json(&new, &["node", "inspect", "h3"])?["node"]["id"].as_str().expect("an id").to_owned();
    site.sh(&nodes[1], swap, &[&id, "another-node"], "")?;
    let said = site.say(&new, &["node", "maintain", "h3", "--run", "true"])?;
    assert!(said.code == 1 && said.out.contains("is not that node"), "{}", said.all());
    site.sh(&nodes[1], swap, &["another-node", &id], "")?;

    site.ok(&new, &["node", "uninstall", "h3"])?;
    let packages = package(&old);
    let said = site.ok(&old, &["node", "install", "--packages", &packages, "h3"])?;
    assert!(said.contains("h3: is node h3"), "{said}");
    site.ok(&new, &["node", "uninstall", "h3"])?;
    assert_eq!(site.json(&new, &["node", "ls"])?.as_array().map(Vec::len), Some(1));
    let places = "/usr/bin /usr/lib/systemd /usr/lib/sysusers.d /etc /var/lib /var/cache /run";
    let left = format!("find {places} -maxdepth 4 -name 'orch-agent*'; getent passwd orch-traffic || true");
    assert_eq!(site.sh(&nodes[1], &left, &[], "")?, "");
    assert!(site.lab().host(2).engine().lines(&["ps", "--all", "--quiet"]).expect("an engine").is_empty());

    by_ansible(&site, &old);
    assert_eq!(site.json(&new, &["node", "inspect", "h3"])?["node"]["spec"]["labels"]["beamline"], "id30");
    under_the_unit(&site, &new, &nodes[0])
}

/// The drop-in of docs/volumes.md, and an upgrade that has not restarted the program yet.
const PREPARE: &str = r#"
set -eu
mkdir -p /usr/lib/modules /srv/data /mnt/backup /etc/systemd/system/orch-agent.service.d
printf '[Service]\nReadWritePaths=/mnt/backup\n' > /etc/systemd/system/orch-agent.service.d/backup.conf
env "$@" restic --no-cache init
# As systemd does by itself where it is not in a container.
mount --make-shared /run
systemctl daemon-reload
systemctl restart orch-agent
cp /usr/bin/orch-agent /usr/bin/next
mv /usr/bin/next /usr/bin/orch-agent
"#;

/// What needs more of a machine than its engine, within the bounds that the packages set.
fn under_the_unit(site: &Site, programs: &Path, host: &Host) -> Result<()> {
    let ok = |line: &str| site.ok(programs, &line.split_whitespace().collect::<Vec<_>>());
    let secret = |name: &str, value: &str| {
        let file = site.lab().dir().join(name);
        std::fs::write(&file, value)?;
        ok(&format!("secret create {name} {}", file.display()))
    };
    let repository = ["RESTIC_REPOSITORY=/mnt/backup/orch", "RESTIC_PASSWORD=a-long-one"];
    site.sh(host, PREPARE, &repository, "")?;
    secret("snapshots", &repository.join("\n"))?;
    secret("site-tls", &tests::certificate::ended("site.example")?)?;
    ok("volume repository snapshots")?;
    ok(&format!("node update --class server {}", host.name()))?;
    ok(&format!(
        "service create --timeout 90s --name site --pull never --constraint node.hostname=={} --publish 443:8080,tls=site-tls
         --mount type=volume,src=rows,dst=/rows --mount type=bind,src=/srv/data,dst=/data
         --mount type=bind,src=/lib/modules,dst=/modules,readonly {MIMIC_1}",
        host.name()
    ))?;
    ok("volume backup rows")?;
    // The mesh process knows the date only if it can read the certificate.
    let is_read = || ok("status").is_ok_and(|status| status.contains("certificate site-tls ended on"));
    wait::until_true("the certificate to be read", PATIENCE, is_read)
}

/// The role of deploy/ansible makes a node of the third host, once.
fn by_ansible(site: &Site, programs: &Path) {
    let ansible = tests::python::packages(&[ANSIBLE]).expect("Ansible");
    let home = site.lab().dir().join("ansible");
    let collections = home.join("ansible_collections/orch");
    std::fs::create_dir_all(&collections).expect("a directory");
    let collection = tests::binaries::workspace().join("deploy/ansible");
    std::os::unix::fs::symlink(collection, collections.join("cluster")).expect("the collection");
    let variables = serde_json::json!({
        "ansible_python_interpreter": "/usr/bin/python3",
        "ansible_ssh_common_args": format!("-F {}", site.ssh_config().display()),
        // Its own have ssh compress what is sent.
        "ansible_ssh_args": "-o ControlMaster=auto -o ControlPersist=10s",
        "ansible_pipelining": true,
        "orchctl": programs.join("orchctl"),
        "orch_programs": programs,
        "orch_managers": [site.lab().host(0).address()],
        "orch_labels": { "beamline": "id30" },
    });
    let play = |more: &[&str]| {
        let mut command = site.lab().switch().command("python3");
        command.arg(ansible.join("bin/ansible-playbook")).args(["-i", "h3,", "-u", "root"]);
        command.args(["-e", &variables.to_string()]).args(more);
        command.arg(tests::binaries::workspace().join("tests/tests/hosts/playbook.yml"));
        command.env("PYTHONPATH", &ansible).env("ANSIBLE_COLLECTIONS_PATH", &home);
        command.env("HOME", &home).env("LC_ALL", "C.UTF-8").env("ORCH_CONFIG", site.config());
        let said = command.output().expect("Ansible runs");
        (said.status.success(), String::from_utf8_lossy(&[said.stdout, said.stderr].concat()).into_owned())
    };
    let (is_good, said) = play(&["--check"]);
    assert!(is_good && !said.contains("changed=0"), "{said}");
    let (is_good, said) = play(&["-e", "orch_class=laptop"]);
    assert!(!is_good && said.contains("laptop"), "it says why there is no token: {said}");
    for changes in [true, false] {
        let (is_good, said) = play(&["-v"]);
        assert!(is_good && said.contains("changed=0") != changes, "{said}");
    }
    let journal = site.sh(site.lab().host(2), "journalctl --no-pager", &[], "").expect("its journal");
    assert!(journal.contains("ansible") && !journal.contains("ORCHJ"), "the token is in its journal");
}
