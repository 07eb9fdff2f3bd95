//! The collection in deploy/ansible, by Ansible itself.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use tests::binaries::workspace;
use tests::cluster::{Cluster, Plan};
use tests::command::run;
use tests::image::{MIMIC_1, MIMIC_FAILING};
use tests::python::packages;
use tests::require::{Need, can_run};

const ANSIBLE: &str = "ansible-core";

#[test]
fn playbook_says_what_it_would_change_changes_it_once_and_takes_it_back() {
    if !can_run("ansible", &[Need::Python]) {
        return;
    }
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ansible = packages(&[ANSIBLE]).expect("Ansible");
    let home = cluster.dir().join("ansible");
    let collections = home.join("ansible_collections/orch");
    fs::create_dir_all(&collections).expect("a directory");
    symlink(workspace().join("deploy/ansible"), collections.join("cluster")).expect("the collection");
    let certificates = home.join("certificates");
    let words = ["context", "docker", "--dir", &certificates.display().to_string()];
    cluster.ctl().ok(&words).expect("a certificate");
    let compose = home.join("compose.yaml");
    // The preview engine has no networks, so no replica of it can start.
    let idle = format!("{{ image: \"{MIMIC_1}\", deploy: {{ replicas: 0 }} }}");
    fs::write(&compose, format!("services: {{ api: {idle}, old: {idle} }}")).expect("written");

    let down = format!("services: {{ api: {{ image: \"{MIMIC_1}\", restart: always }} }}");
    fs::write(home.join("compose.yaml.down"), down).expect("written");
    // With this in its path, Python's syslog writes to a file.
    let (with_syslog, syslog) = (home.join("python"), home.join("syslog"));
    fs::create_dir_all(&with_syslog).expect("a directory");
    let module = format!(
        "LOG_USER = LOG_INFO = LOG_PID = 0\ndef openlog(*_): pass\ndef syslog(_, text): open({syslog:?}, 'a').write(text)\n"
    );
    let hook = format!(
        "import sys, types\nm = sys.modules['syslog'] = types.ModuleType('syslog')\nexec({module:?}, m.__dict__)\n"
    );
    fs::write(with_syslog.join("sitecustomize.py"), hook).expect("written");

    let variables = serde_json::json!({
        "with_syslog": with_syslog,
        "ansible_python_interpreter": "{{ ansible_playbook_python }}",
        "image": MIMIC_1,
        "failing": MIMIC_FAILING,
        "compose": compose,
        "orchctl": cluster.ctl().program(),
        "node": cluster.node(0).agent().name(),
    });
    let play = |more: &[&str]| {
        let mut command = Command::new("python3");
        command.arg(ansible.join("bin/ansible-playbook"));
        command.args(["-i", "localhost,", "-c", "local", "-e", &variables.to_string()]).args(more);
        command.arg(workspace().join("tests/tests/processes/playbook.yml"));
        command.env("PYTHONPATH", &ansible).env("ANSIBLE_COLLECTIONS_PATH", &home);
        command.env("HOME", &home).env("LC_ALL", "C.UTF-8");
        command.env("DOCKER_HOST", format!("tcp://{}", cluster.address(0)));
        command.env("DOCKER_CERT_PATH", &certificates);
        command.env("ORCH_CONFIG", cluster.ctl().config());
        run(&mut command).unwrap_or_else(|error| panic!("{more:?}: {error:#}"))
    };
    let checked = play(&["--check", "--diff"]);
    assert!(
        checked.contains("changed=6") && checked.contains("+    \"value\": \"workers = 4\""),
        "{checked}"
    );
    let services = || cluster.ctl().ok(&["service", "ls", "--quiet"]).expect("services").lines().count();
    assert_eq!(services(), 0, "a check changes nothing");
    for (state, changed) in [("present", 4), ("present", 1), ("present", 0), ("absent", 4), ("absent", 0)] {
        let said = play(&["-e", &format!("state={state}")]);
        assert!(said.contains(&format!("changed={changed} ")), "{state}: {said}");
        // From the second play on one service is to be pruned, and nothing else changes.
        fs::write(&compose, format!("services: {{ api: {idle} }}")).expect("written");
    }
    assert_eq!(services(), 0);
    play(&["-e", "on_failure=rollback"]);
    let logged = fs::read_to_string(syslog).unwrap_or_default();
    assert!(!logged.contains("pa55"), "{logged}");
}
