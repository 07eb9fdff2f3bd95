//! Commands over ssh, with a script in the place of `ssh`.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use model::{
    access::identity::Identity,
    cluster::ObjectKind,
    id::{Generation, MemberId, NodeId, ServiceId},
    message,
    node::Availability,
    request::{ApiError, ErrorCode, MemberStatus, Request, Response, ServiceRow},
    service::{
        Failover,
        container::{Mount, MountSource},
    },
    status::Conditions,
    time::ClusterTime,
    validate::Problem,
    volume::{MoveStep, UsedBackup, Volume, VolumeFailover, VolumeMove, VolumeSpec},
};

use crate::{
    fake::Site,
    objects::{changed, node, service, silent_manager, status},
    unexpected,
};

/// A host that answers as the arms of a `case` on its command say. To others it says nothing.
fn host(site: &Site, arms: &str) {
    let script = format!(
        r#"
cd '{}'
for line; do :; done
echo orchctl-begins
case $line in
  *"id -u"*) echo 0 ;;
  {arms}
esac
"#,
        site.dir.path().display()
    );
    site.program("ssh", &script);
}

/// The command that upgrades to 9.0.0.
fn upgrade(site: &Site) -> String {
    for package in ["orch-manager_9.0.0_amd64.deb", "orch-agent_9.0.0_amd64.deb"] {
        std::fs::write(site.dir.path().join(package), "").expect("written");
    }
    format!("upgrade --packages {}", site.dir.path().display())
}

/// The list of volumes, with one called `db`.
fn volume(spec: VolumeSpec) -> Response {
    let (spec, by) = (VolumeSpec { name: "db".into(), ..spec }, Identity::Manager(MemberId(1)));
    Response::Volumes(vec![Volume { spec, generation: Generation(1), by, set: ClusterTime(1) }])
}

/// A move from the first node to the second.
fn moving(step: MoveStep) -> VolumeMove {
    VolumeMove {
        from: NodeId(1),
        to: NodeId(2),
        replace: false,
        step,
        services: Vec::new(),
        problem: String::new(),
        last_try: String::new(),
        failover: None,
    }
}

/// A volume that has left the first node for a backup.
fn failed_over() -> Response {
    let backup =
        UsedBackup { snapshot: "3fa9c1d2".into(), taken: ClusterTime(1), dump: false, verified: true };
    let failover =
        VolumeFailover { service: ServiceId(1), lost: ClusterTime(2), backup: Some(backup), secondary: None };
    let moved = VolumeMove { failover: Some(failover), ..moving(MoveStep::Done) };
    volume(VolumeSpec { moving: Some(Box::new(moved)), ..VolumeSpec::default() })
}

/// A cluster with one node and nothing else.
fn one_node(request: &Request) -> Result<Response, ApiError> {
    match request {
        Request::ListNodes => Ok(Response::Nodes(vec![node()])),
        Request::ListMembers => Ok(Response::Members(Vec::new())),
        Request::List(ObjectKind::Volume) => Ok(Response::Volumes(Vec::new())),
        Request::List(_) => Ok(Response::Freezes(Vec::new())),
        Request::ListServices => Ok(Response::Services(Vec::new())),
        Request::ListTasks(_) => Ok(Response::Tasks(Vec::new())),
        Request::GetStatus => Ok(Response::Status(Box::new(status()))),
        Request::UpdateNode { .. } => Ok(changed()),
        request => unexpected(request),
    }
}

#[tokio::test]
async fn a_node_that_is_activated_during_its_patch_is_not_rebooted() {
    let site = Site::new();
    let arms = r#"
  *my-patch*) : >patched ;;
  *"systemctl reboot"*) echo "it was rebooted" >&2; exit 1 ;;
"#;
    host(&site, &format!("*uname*) echo node={} ;; {arms}", NodeId(1)));
    let patched = site.dir.path().join("patched");
    let script = move |request: &Request, _| match request {
        Request::GetNode(_) => {
            let mut view = node();
            if !patched.exists() {
                view.node.spec.availability = Availability::Drain;
            }
            Ok(Response::Node(Box::new(view)))
        }
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    let ended = site.run(&manager, "node maintain h1 --reboot --run my-patch").await;
    ended.check(1, &["h1: somebody has ended its drain; its reboot is still due"]);
    assert!(!ended.out.contains("takes no tasks"), "{ended:?}");
}

#[tokio::test]
async fn a_host_that_refuses_to_reboot_says_why() {
    let site = Site::new();
    // Under another name, so that the real one is never found.
    site.program("refuser", "echo 'Operation inhibited by APT' >&2; exit 1");
    let refuses = r#"printf %s "$line" | sed s/systemctl/refuser/g | sh | sed 1d"#;
    check_reboot(&site, refuses, "h1: it refuses to reboot: Operation inhibited by APT").await;
}

#[tokio::test]
async fn a_reboot_that_ssh_did_not_deliver_is_told_with_its_error() {
    let said = "the order to reboot may not have arrived: too many sessions";
    check_reboot(&Site::new(), "echo too many sessions >&2; exit 255", said).await;
}

/// `node maintain` fails with these words if ssh does this in place of the reboot.
async fn check_reboot(site: &Site, instead: &str, said: &str) {
    let reboot = format!(r#"*"systemctl reboot"*) {instead} ;;"#);
    host(site, &format!("*uname*) echo node={} ;; {reboot}", NodeId(1)));
    let script = |request: &Request, _| match request {
        Request::GetNode(_) => {
            let mut view = node();
            view.node.spec.availability = Availability::Drain;
            Ok(Response::Node(Box::new(view)))
        }
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    let ended = site.run(&manager, "node maintain h1 --reboot --patience 5s").await;
    ended.check(1, &[said, "orchctl node activate h1"]);
}

#[tokio::test]
async fn the_machine_that_runs_the_command_is_patched_but_not_rebooted() {
    use Availability::{Active, Drain};
    for (flags, wanted) in [("", &[][..]), ("--run my-patch", &[Drain, Active])] {
        let site = Site::new();
        let arms = r#"
  *boot_id*) cat /proc/sys/kernel/random/boot_id ;;
  *my-patch*) : >patched ;;
  *"systemctl reboot"*) echo "it was rebooted" ;;
"#;
        host(&site, &format!("*uname*) echo node={} ;; {arms}", NodeId(1)));
        let (sender, changes) = std::sync::mpsc::channel();
        let script = move |request: &Request, _| match request {
            Request::GetNode(_) => {
                let mut view = node();
                (view.node.spec.availability, view.node.facts.engine_ok) = (Drain, true);
                Ok(Response::Node(Box::new(view)))
            }
            Request::UpdateNode { change, .. } => {
                sender.send(change.availability).expect("the test waits");
                Ok(changed())
            }
            request => one_node(request),
        };
        let manager = site.manager(Vec::new(), script).await;
        let ended = site.run(&manager, format!("node maintain h1 --reboot {flags}").trim_end()).await;
        ended.check(1, &["h1: its reboot is still due, since this command runs on it"]);
        assert_eq!(changes.try_iter().flatten().collect::<Vec<_>>(), wanted);
        assert_eq!(site.dir.path().join("patched").exists(), !flags.is_empty());
    }
}

#[tokio::test]
async fn a_node_that_is_removed_before_its_turn_is_not_patched() {
    let site = Site::new();
    host(&site, "*my-patch*) : >patched ;;");
    let script = |request: &Request, call: usize| match request {
        Request::ListNodes if call > 0 => Ok(Response::Nodes(Vec::new())),
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, "node maintain --all --run my-patch").await.check(0, &["h1: left alone"]);
    assert!(!site.dir.path().join("patched").exists());
}

#[tokio::test]
async fn a_node_that_is_removed_before_its_turn_does_not_end_an_upgrade() {
    let site = Site::new();
    host(&site, "");
    let script = |request: &Request, _| match request {
        Request::GetNode(_) => {
            Err(ApiError::new(ErrorCode::NotFound, message!(LoggedError { detail: "there is no such node" })))
        }
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, &upgrade(&site)).await.check(0, &["h1: left alone: it was removed"]);
}

#[tokio::test]
async fn an_upgrade_goes_by_the_version_that_a_node_has_at_its_turn() {
    for version in ["9.0.0", "9.1.0"] {
        let site = Site::new();
        host(&site, "");
        let mut view = node();
        view.node.facts.agent = version.into();
        let script = move |request: &Request, _| match request {
            Request::GetNode(_) => Ok(Response::Node(Box::new(view.clone()))),
            request => one_node(request),
        };
        let manager = site.manager(Vec::new(), script).await;
        site.run(&manager, &upgrade(&site)).await.check(0, &[&format!("h1: has version {version}")]);
    }
}

#[tokio::test]
async fn a_node_that_is_paused_during_its_patch_stays_so() {
    let site = Site::new();
    host(&site, &format!("*uname*) echo node={} ;; *my-patch*) : >patched ;;", NodeId(1)));
    let patched = site.dir.path().join("patched");
    let script = move |request: &Request, _| match request {
        Request::GetNode(_) => {
            let mut view = node();
            view.node.facts.engine_ok = true;
            view.node.spec.availability =
                if patched.exists() { Availability::Pause } else { Availability::Drain };
            Ok(Response::Node(Box::new(view)))
        }
        Request::UpdateNode { .. } if patched.exists() => unexpected(request),
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, "node maintain h1 --run my-patch").await.check(0, &["h1: patched"]);
}

#[tokio::test]
async fn force_stops_nothing_that_a_paused_node_would_not_start_again() {
    let site = Site::new();
    host(&site, &format!("*uname*) echo node={} ;;", NodeId(1)));
    let script = |request: &Request, _| match request {
        Request::ListNodes => {
            let mut view = node();
            view.node.spec.availability = Availability::Pause;
            Ok(Response::Nodes(vec![view]))
        }
        Request::UpdateNode { change, .. } if change.if_room => {
            let problems = vec![Problem {
                path: "db.1".into(),
                message: message!(LoggedError { detail: "its volume is here" }),
            }];
            Err(ApiError {
                problems,
                ..ApiError::new(ErrorCode::Conflict, message!(LoggedError { detail: "it is not drained" }))
            })
        }
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, "node maintain h1 --reboot --force").await.check(1, &["h1: it is paused", "db.1"]);
}

#[tokio::test]
async fn an_upgrade_takes_the_managers_that_there_are_by_then() {
    let site = Site::new();
    host(&site, "");
    let member = |id, version| {
        let mut status = silent_manager(version);
        (status.member.id, status.member.name, status.reachable) = (MemberId(id), format!("m{id}"), true);
        status
    };
    let script = move |request: &Request, call: usize| match request {
        Request::ListMembers if call == 0 => {
            Ok(Response::Members(vec![member(1, "9.0.0"), member(2, "8.0.0")]))
        }
        Request::ListMembers => Ok(Response::Members(vec![member(1, "9.0.0"), member(3, "9.1.0")])),
        Request::ListNodes => Ok(Response::Nodes(Vec::new())),
        request => unexpected(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, &upgrade(&site)).await.check(0, &["manager m3: has version 9.1.0"]);
}

#[tokio::test]
async fn a_host_is_not_drained_during_a_restore_or_a_move() {
    let restored = VolumeSpec { restoring: true, ..VolumeSpec::default() };
    let moved = VolumeSpec { moving: Some(Box::new(moving(MoveStep::Copy))), ..VolumeSpec::default() };
    for (spec, work) in [(restored, "restore"), (moved, "move")] {
        let site = Site::new();
        host(&site, &format!("*uname*) echo node={} ;;", NodeId(1)));
        let script = move |request: &Request, _| match request {
            Request::ListNodes => {
                let mut view = node();
                view.node.facts.volumes.insert("db".into());
                Ok(Response::Nodes(vec![view]))
            }
            Request::List(ObjectKind::Volume) => Ok(volume(spec.clone())),
            Request::UpdateNode { .. } => unexpected(request),
            request => one_node(request),
        };
        let manager = site.manager(Vec::new(), script).await;
        let ended = site.run(&manager, "node maintain h1 --reboot --force --patience 0s").await;
        ended.check(1, &[&format!("h1: the {work} of volume db has not ended")]);
    }
}

#[tokio::test]
async fn no_manager_is_restarted_without_an_answer_about_restores_or_from_0_2() {
    let cases = [("8.0.0", 1, "manager m2: too many calls"), ("0.2.0", 2, "of version 0.3 first")];
    for (version, code, words) in cases {
        let site = Site::new();
        let others = "*) echo the test ends here >&2; exit 1 ;;";
        host(&site, &format!("*uname*) echo member={} ;; {others}", MemberId(2)));
        let script = move |request: &Request, _| match request {
            Request::ListMembers => Ok(Response::Members(vec![silent_manager(version)])),
            Request::ListNodes => Ok(Response::Nodes(Vec::new())),
            _ => Err(ApiError::new(ErrorCode::Exhausted, message!(LoggedError { detail: "too many calls" }))),
        };
        let manager = site.manager(Vec::new(), script).await;
        site.run(&manager, &upgrade(&site)).await.check(code, &[words]);
    }
}

#[tokio::test]
async fn an_upgrade_does_not_disconnect_an_agent_of_0_2() {
    let site = Site::new();
    let mut view = node();
    view.node.facts.agent = "0.2.0".into();
    let script = move |request: &Request, _| match request {
        Request::ListNodes => Ok(Response::Nodes(vec![view.clone()])),
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, &upgrade(&site)).await.check(2, &["node h1 has version 0.2.0", "Nothing was changed"]);
}

/// Three managers that answer: m1 leads, and m2 is still to be upgraded.
fn one_behind() -> Vec<MemberStatus> {
    Vec::from([(1, "9.0.0"), (2, "8.0.0"), (3, "9.0.0")].map(|(id, version)| {
        let mut row = silent_manager(version);
        (row.member.id, row.member.name) = (MemberId(id), format!("m{id}"));
        (row.reachable, row.leader) = (true, id == 1);
        row
    }))
}

#[tokio::test]
async fn no_manager_is_restarted_while_the_majority_would_need_a_disk_that_hangs() {
    let site = Site::new();
    let others = "*) echo the upgrade went on >&2; exit 1 ;;";
    host(&site, &format!("*uname*) echo member={} ;; {others}", MemberId(2)));
    let mut members = one_behind();
    members[2].disk_hangs = true;
    let looks = AtomicU32::new(0);
    let script = move |request: &Request, _| match request {
        // The third look decides. So that the test need not wait until it gives up.
        Request::ListMembers if looks.fetch_add(1, Ordering::Relaxed) == 3 => {
            Err(ApiError::new(ErrorCode::Exhausted, message!(LoggedError { detail: "it looks again" })))
        }
        Request::ListMembers => Ok(Response::Members(members.clone())),
        Request::ListNodes => Ok(Response::Nodes(Vec::new())),
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, &upgrade(&site)).await.check(1, &["manager m2: it looks again"]);
}

#[tokio::test]
async fn no_manager_is_restarted_when_another_one_fails_during_its_upload() {
    let site = Site::new();
    let arms = "*dpkg*--install*) : >installed; exit 1 ;; *orch-package*) : >uploaded ;;";
    host(
        &site,
        &format!("*uname*) echo member={}; echo packages=deb; echo arch=x86_64 ;; {arms}", MemberId(2)),
    );
    let uploaded = site.dir.path().join("uploaded");
    let members = one_behind();
    let script = move |request: &Request, _| match request {
        Request::ListMembers if uploaded.exists() => {
            Err(ApiError::new(ErrorCode::Exhausted, message!(LoggedError { detail: "it looks again" })))
        }
        Request::ListMembers => Ok(Response::Members(members.clone())),
        Request::ListNodes => Ok(Response::Nodes(Vec::new())),
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    site.run(&manager, &upgrade(&site)).await.check(1, &["manager m2: it looks again"]);
    assert!(!site.dir.path().join("installed").exists());
}

#[tokio::test]
async fn an_upgrade_waits_for_a_backup_and_looks_at_the_node_again() {
    let site = Site::new();
    let arms = "*memfd*) [ -e backed-up ] || echo yes; : >backed-up ;;";
    host(&site, &format!("*uname*) echo node={} ;; {arms}", NodeId(1)));
    let backed_up = site.dir.path().join("backed-up");
    let script = move |request: &Request, _| match request {
        Request::GetNode(_) if backed_up.exists() => {
            Err(ApiError::new(ErrorCode::NotFound, message!(LoggedError { detail: "it is gone" })))
        }
        Request::GetNode(_) => Ok(Response::Node(Box::new(node()))),
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    let ended = site.run(&manager, &upgrade(&site)).await;
    ended.check(0, &["waiting until a backup or restore has ended", "h1: left alone: it was removed"]);
}

#[tokio::test]
async fn maintain_warns_of_a_failover_and_ends_after_one_to_a_backup() {
    let site = Site::new();
    host(&site, &format!("*uname*) echo node={} ;; *my-patch*) : >patched ;;", NodeId(1)));
    let patched = site.dir.path().join("patched");
    let mut view = node();
    view.node.facts.volumes.insert("db".into());
    view.node.facts.engine_ok = true;
    view.node.spec.availability = Availability::Drain;
    let mut service = service(1);
    let spec = Arc::make_mut(&mut service.spec);
    spec.failover = Some(Failover::default());
    let (source, target) = (MountSource::Volume("db".into()), "/data".into());
    spec.template.container.mounts.push(Mount {
        source,
        target,
        read_only: false,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    });
    let row = ServiceRow {
        service,
        healthy: 1,
        running: 1,
        wanted: 1,
        completed: 0,
        conditions: Conditions::default(),
    };
    let script = move |request: &Request, _| match request {
        Request::ListNodes => Ok(Response::Nodes(vec![view.clone()])),
        Request::GetNode(_) => Ok(Response::Node(Box::new(view.clone()))),
        Request::ListServices => Ok(Response::Services(vec![row.clone()])),
        Request::List(ObjectKind::Volume) if patched.exists() => Ok(failed_over()),
        request => one_node(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    let ended = site.run(&manager, "node maintain h1 --force --run my-patch").await;
    ended.check(1, &["service ispyb fails over to a backup", "h1: volume db has failed over meanwhile"]);
}

#[tokio::test]
async fn a_move_takes_no_failover_or_other_move_for_its_own() {
    let other = VolumeSpec { moving: Some(Box::new(moving(MoveStep::Done))), ..VolumeSpec::default() };
    for (volumes, code, words) in [(failed_over(), 1, "but failed over"), (volume(other), 5, "another move")]
    {
        let site = Site::new();
        let script = move |request: &Request, _| match request {
            Request::GetNode(_) => Ok(Response::Node(Box::new(node()))),
            Request::MoveVolume { .. } => Ok(changed()),
            Request::List(ObjectKind::Volume) => Ok(volumes.clone()),
            request => one_node(request),
        };
        let manager = site.manager(Vec::new(), script).await;
        site.run(&manager, "volume move db --to h1").await.check(code, &[words]);
    }
}

#[tokio::test]
async fn a_move_whose_node_was_removed_names_the_copy_that_is_left() {
    let (from, to, problem) = (NodeId(2), NodeId(1), "its node was removed".into());
    let failed = VolumeMove { from, to, problem, ..moving(MoveStep::Done) };
    let volumes = volume(VolumeSpec { moving: Some(Box::new(failed)), ..VolumeSpec::default() });
    let mut view = node();
    view.node.facts.volumes.insert("db.moving".into());
    let removed = from.to_string();
    let script = move |request: &Request, _| match request {
        Request::GetNode(id) if *id == removed => {
            Err(ApiError::new(ErrorCode::NotFound, message!(LoggedError { detail: "no such node" })))
        }
        Request::GetNode(_) => Ok(Response::Node(Box::new(view.clone()))),
        Request::MoveVolume { .. } => Ok(changed()),
        Request::List(ObjectKind::Volume) => Ok(volumes.clone()),
        request => one_node(request),
    };
    let site = Site::new();
    let manager = site.manager(Vec::new(), script).await;
    let ended = site.run(&manager, "volume move db --to h1").await;
    ended.check(1, &["db has not moved: its node was removed", "in volume db.moving on h1"]);
}

#[tokio::test]
async fn an_installation_passes_on_the_warnings_of_the_join() {
    let site = Site::new();
    std::fs::write(site.dir.path().join("orch-agent_9.0.0_amd64.deb"), "").expect("written");
    site.program("orch-agent", "echo joined; echo 'warning: the pool overlaps' >&2");
    let arms = r#"
  *uname*) printf '%s\n' arch=x86_64 systemd=yes engine=yes packages=deb ;;
  *"orch-agent join"*) sh -c "$line" | sed 1d ;;
  *"systemctl enable"*) echo "the test ends here" >&2; exit 1 ;;
"#;
    host(&site, arms);
    let script = |request: &Request, _| match request {
        Request::ListMembers => Ok(Response::Members(Vec::new())),
        Request::CreateToken { .. } => Ok(Response::Token { text: "token".into(), expires: ClusterTime(9) }),
        request => unexpected(request),
    };
    let manager = site.manager(Vec::new(), script).await;
    let ended =
        site.run(&manager, &format!("node install --packages {} h1", site.dir.path().display())).await;
    ended.check(1, &["warning: h1: the pool overlaps", "the test ends here"]);
}
