//! Writes flow while leaders and followers are killed and frozen.

use std::time::{Duration, Instant};

use tests::cluster::{Cluster, Plan};
use tests::shim::Shim;
use tests::wait;
use tests::workload::Workload;

use super::PATIENCE;

/// Enough to be sure that writes flow again.
const SOME: usize = 25;

fn three() -> Cluster {
    Cluster::start(Plan::loopback(3)).expect("three managers")
}

/// Waits until `SOME` more changes were acknowledged.
fn writes_flow(workload: &Workload) {
    let before = workload.acknowledged();
    let begun = Instant::now();
    wait::until_true("writes to be acknowledged", PATIENCE, || workload.acknowledged() >= before + SOME)
        .expect("writes flow");
    println!("{SOME} more changes acknowledged after {:?}", begun.elapsed());
}

/// A manager that leads, or one that does not.
fn choose(cluster: &Cluster, leading: bool) -> usize {
    let leader = cluster.leader().expect("a leader");
    if leading { leader } else { (leader + 1) % cluster.managers().len() }
}

#[test]
fn acknowledged_writes_survive_kills_of_leaders_and_followers() {
    let cluster = three();
    let workload = Workload::new(cluster.ctl().config(), 3);
    workload.run_while(3, || {
        writes_flow(&workload);
        for leading in [true, false, true] {
            let victim = choose(&cluster, leading);
            cluster.manager(victim).kill().expect("killed");
            writes_flow(&workload);
            cluster.manager(victim).start().expect("started again");
            cluster.wait_voters(3).expect("three voters");
            writes_flow(&workload);
        }
    });
    workload.check();
}

#[test]
fn frozen_leader_serves_nothing_old_when_it_is_thawed() {
    let cluster = three();
    let workload = Workload::new(cluster.ctl().config(), 2);
    workload.run_while(3, || {
        for leading in [true, false] {
            let victim = choose(&cluster, leading);
            cluster.manager(victim).freeze().expect("frozen");
            writes_flow(&workload);
            cluster.manager(victim).thaw().expect("thawed");
            writes_flow(&workload);
        }
    });
    workload.check();
}

#[test]
fn frozen_leader_holds_up_no_call_that_another_manager_takes() {
    let cluster = three();
    cluster
        .ctl()
        .ok(&["service", "create", "--name", "web", "--replicas", "0", "--detach", "orch/mimic:1"])
        .expect("created");
    // A busy machine may take longer to elect another leader: then that one is frozen in its turn.
    cluster
        .ask("calls that are not held up", PATIENCE, || {
            let leader = cluster.leader().expect("a leader");
            let other = (leader + 1) % 3;
            // The other manager has a connection to the leader, on which it would wait.
            cluster.manager_says(other, &["service", "ls"]);
            cluster.manager(leader).freeze().expect("frozen");
            let accepted = (1..=3).all(|replicas| {
                let scale = format!("web={replicas}");
                cluster.manager_says(other, &["scale", &scale, "--detach", "--timeout", "5s"]).code == 0
            });
            cluster.manager(leader).thaw().expect("thawed");
            accepted.then_some(())
        })
        .expect("accepted");
}

#[test]
fn leader_whose_disk_hangs_gives_the_lead_away_and_the_status_names_it() {
    let cluster = three();
    let library = Shim::compile(cluster.dir()).expect("a library");
    for manager in cluster.managers() {
        let orders = cluster.dir().join(format!("{}.orders", manager.name()));
        manager.set_shim(Shim::new(&library, orders).expect("a shim"));
        manager.kill().expect("killed");
        manager.start().expect("started again");
    }
    cluster.ask("a leader", PATIENCE, || cluster.leader().ok()).expect("a leader");
    let workload = Workload::new(cluster.ctl().config(), 2);
    workload.run_while(3, || {
        writes_flow(&workload);
        let old = cluster.leader().expect("a leader");
        let disk = cluster.manager(old).shim().expect("just set");
        disk.hang_syncs(true).expect("hangs");
        let begun = Instant::now();
        let next = || (0..3).find(|index| *index != old && leads(&cluster, *index));
        cluster.ask("another leader", PATIENCE, next).expect("it hands over");
        println!("another manager leads after {:?}", begun.elapsed());
        writes_flow(&workload);
        let name = cluster.manager(old).name();
        let named = |line: &str| line.contains(name) && line.contains("its disk does not answer");
        let told = || cluster.ctl().ok(&["status"]).ok()?.lines().any(named).then_some(());
        cluster.ask("the status to name it", PATIENCE, told).expect("named");
        assert!(!leads(&cluster, old));
        disk.hang_syncs(false).expect("goes on");
        writes_flow(&workload);
    });
    workload.check();
}

/// Whether a manager says of itself that it leads; asked for its own view, so that a leader without
/// a disk cannot hold it up.
fn leads(cluster: &Cluster, index: usize) -> bool {
    let said = cluster.manager_says(index, &["manager", "ls", "--stale", "--json"]);
    let members: serde_json::Value = serde_json::from_str(&said.out).unwrap_or_default();
    let name = cluster.manager(index).name();
    let rows = members.as_array().into_iter().flatten();
    rows.into_iter().any(|row| row["leader"] == true && row["member"]["name"] == name)
}

#[test]
fn whole_cluster_killed_at_once_keeps_every_acknowledged_write() {
    let cluster = three();
    let workload = Workload::new(cluster.ctl().config(), 2);
    workload.run_while(3, || {
        writes_flow(&workload);
        cluster.managers().iter().for_each(|manager| manager.kill().expect("killed"));
        cluster.managers().iter().for_each(|manager| manager.start().expect("started again"));
        writes_flow(&workload);
    });
    workload.check();
}

#[test]
fn without_a_quorum_only_stale_reads_are_answered_and_say_so() {
    let cluster = three();
    let ctl = cluster.ctl();
    ctl.ok(&["service", "create", "--name", "kept", "--replicas", "0", "--detach", "orch/mimic:1"])
        .expect("created");
    let leader = cluster.leader().expect("a leader");
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    // All three know of the service before two of them go.
    cluster
        .ask("every manager to have it", PATIENCE, || {
            (0..3)
                .all(|index| cluster.manager_says(index, &["service", "ls", "--stale"]).out.contains("kept"))
                .then_some(())
        })
        .expect("replicated");
    others.iter().for_each(|index| cluster.manager(*index).kill().expect("killed"));

    let refused = || {
        let read = ctl.say(&["service", "ls", "--timeout", "3s"]);
        assert_eq!(read.code, 1, "{read:?}");
        assert!(read.err.contains("--stale"), "it says what still works: {}", read.err);
        let write = ctl.say(&["scale", "kept=1", "--timeout", "3s"]);
        assert_eq!(write.code, 1, "{write:?}");
    };
    wait::until_quick("two refusals", Duration::from_secs(20), PATIENCE, refused)
        .expect("it gives up when it was told to");

    let stale = ctl.say(&["service", "ls", "--stale"]);
    assert_eq!(stale.code, 0, "{stale:?}");
    assert!(stale.out.contains("kept"), "{stale:?}");
    assert!(stale.all().contains("newer changes may be missing"), "marked as stale: {stale:?}");
    let export = ctl.say(&["get", "all", "-o", "yaml", "--stale"]);
    assert!(export.code == 0 && export.out.contains("name: kept"), "{export:?}");
    assert!(export.err.contains("newer changes may be missing"), "marked as stale: {export:?}");
    let write = ctl.say(&["scale", "kept=1", "--stale", "--timeout", "3s"]);
    assert!(write.err.contains("needs a leader, also with --stale"), "{write:?}");
    let status = ctl.ok(&["status", "--stale"]).expect("a status");
    assert!(status.contains("LOST"), "{status}");

    cluster.manager(others[0]).start().expect("started again");
    cluster.ask("a quorum", PATIENCE, || ctl.ok(&["service", "ls"]).ok()).expect("reads again");
}

#[test]
fn a_watch_that_was_quiet_for_long_outlives_its_manager() {
    /// Longer than a watch looks for a manager.
    const QUIET: Duration = Duration::from_secs(62);
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let mut follow = cluster.ctl().command(&["events", "--follow", "--after", "0.0"]);
    let clock = tests::shim::Shim::create(cluster.dir(), "watch").expect("a shim");
    clock.put_under(&mut follow);
    let watch = tests::process::Process::spawn("watch", cluster.dir(), follow).expect("it starts");
    cluster.ctl().ok(&["network", "create", "before"]).expect("created");
    watch.wait_for_line("before", PATIENCE).expect("its event");
    clock.skip_time(QUIET).expect("time passes");
    cluster.manager(0).kill().expect("killed");
    cluster.manager(0).start().expect("started");
    cluster.ctl().ok(&["network", "create", "later"]).expect("created");
    watch.wait_for_line("later", PATIENCE).expect("its event");
}

#[test]
fn a_manager_without_a_majority_says_so_to_a_command_that_opens_a_stream() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("three managers");
    tests::cluster::boot::set_managers(cluster.ctl().config(), &[cluster.address(0)]).expect("a context");
    for index in [1, 2] {
        cluster.manager(index).kill().expect("killed");
    }
    let is_told = || {
        let said = cluster.ctl().say(&["--timeout", "2s", "logs", "web"]);
        said.err.contains("no manager leads").then_some(())
    };
    tests::wait::until("the cause", PATIENCE, is_told).expect("it is told");
}
