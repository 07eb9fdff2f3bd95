//! `orchctl` in scripts: commands that are repeated, pipes that close or stall, and exit codes that
//! mean one thing only.

use std::process::Stdio;

use tests::cluster::{Cluster, Plan};
use tests::image::{MIMIC_1, MIMIC_2};

const NETWORKS: &str =
    "kind: network\nname: one\n---\nkind: network\nname: two\n---\nkind: network\nname: six\n";

fn cluster_and_file() -> (Cluster, String) {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let file = cluster.dir().join("networks.yml");
    std::fs::write(&file, NETWORKS).expect("written");
    (cluster, file.to_string_lossy().into_owned())
}

#[test]
fn several_changes_are_all_made_though_nobody_reads_or_one_name_is_wrong() {
    let (cluster, file) = cluster_and_file();
    let ctl = cluster.ctl();
    for remove in [["network", "rm"], ["delete", "network"]] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        assert!(
            ctl.command(&["apply", "--detach", "-f", &file])
                .stdout(writer)
                .status()
                .expect("it ran")
                .success()
        );
        assert_eq!(ctl.say(&["diff", "-f", &file]).code, 0);
        let said = ctl.say(&[&remove[..], &["--json", "one", "nope", "two", "none", "six"]].concat());
        assert!(said.code == 1 && said.err.contains("nope") && said.err.contains("none"), "{said:?}");
        let gone: Vec<serde_json::Value> = serde_json::from_str(&said.out).expect("a list");
        assert_eq!(gone.len(), 3, "{said:?}");
    }
}

#[test]
fn trouble_is_not_taken_for_a_result() {
    let (cluster, file) = cluster_and_file();
    let ctl = cluster.ctl();
    assert_eq!(ctl.say(&["diff", "-f", &file]).code, 1);
    assert_eq!(ctl.say(&["stack", "drift", "nope"]).code, 2);
    let said = ctl.say(&["check", "--timeout", "5"]);
    assert!(said.code == 3 && said.out.starts_with("ORCH UNKNOWN"), "{said:?}");

    let (reader, _stalled) = std::io::pipe().expect("a pipe");
    let mut reads = ctl.command(&["secret", "create", "key", "-", "--timeout", "1s"]);
    let mut reads = reads.stdin(reader).stderr(Stdio::null()).spawn().expect("it starts");
    cluster.manager(0).kill().expect("killed");
    assert_eq!(ctl.say(&["diff", "-f", &file, "--timeout", "1s"]).code, 2);
    assert_eq!(ctl.say(&["events", "--timeout", "1s"]).code, 1);
    let ended = cluster.ask("its end", super::PATIENCE, || reads.try_wait().expect("a child"));
    assert_eq!(ended.expect("it ends").code(), Some(7));
}

#[test]
fn deployment_names_the_replicas_that_it_has_skipped_also_when_it_is_repeated() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let ctl = cluster.ctl();
    ctl.ok(&["service", "create", "--name", "scan", "--mode", "global", MIMIC_1]).expect("created");
    ctl.ok(&["node", "pause", cluster.node(0).name()]).expect("paused");
    for _ in 0..2 {
        let said = ctl.say(&["deploy", "scan", "--image", MIMIC_2]);
        assert!(said.out.contains("release 2 is done"), "no second release: {said:?}");
        assert!(said.code == 0 && said.err.contains("scan: 1 skipped"), "{said:?}");
    }
}
