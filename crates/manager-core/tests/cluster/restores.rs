//! Managers with an older state than the nodes have seen change nothing until an admin confirms.

use std::time::Duration;

use manager_core::Recovered;
use model::{
    access::{UserRole, UserSpec, identity::Identity},
    cluster::{Object, ObjectKind},
    id::{NodeId, TaskId},
    request::{ErrorCode, Request, Response, Waiting},
    status::ReasonCode,
};

use crate::{
    backup::{make, restore_unconfirmed},
    world::{ONE, TWO, World, admin, spec},
};

const CONFIRM: Request = Request::ConfirmRestore { keep_credentials: false };
/// Longer than any patience with a node.
const LONG: Duration = Duration::from_secs(45);

#[test]
fn restored_managers_list_the_differences_and_wait() {
    let (mut world, node) = with_version_1(World::new(1));
    let backup = make(&mut world);
    deploy_version_2_and_another_service(&mut world, node);
    restore_unconfirmed(&mut world, &backup, false);
    assert_waits_for_confirmation(&mut world, node);
}

#[test]
fn manager_recovered_from_a_stale_survivor_waits() {
    let (mut world, node) = with_version_1(World::of_three(2));
    let stale = world.hosts[&TWO].disk.recovered();
    deploy_version_2_and_another_service(&mut world, node);
    let keyring = make(&mut world).keyring;
    let all: Vec<_> = world.running().map(|(id, _)| id).collect();
    all.into_iter().for_each(|id| world.crash(id));
    let recovery = manager_core::recover(&stale, "elsewhere:7443", world.now.wall).expect("recovered");
    world.boot(manager_core::Config { keyring, ..world.config(recovery.member) }, recovery.recovered);
    assert_waits_for_confirmation(&mut world, node);
}

#[test]
fn data_directory_that_was_copied_back_is_detected() {
    let (mut world, node) = with_version_1(World::new(3));
    let copy = world.hosts[&ONE].disk.recovered();
    deploy_version_2_and_another_service(&mut world, node);
    copy_back(&mut world, copy);
    assert_waits_for_confirmation(&mut world, node);
}

#[test]
fn copied_back_directory_is_detected_after_term_and_index_have_caught_up() {
    let (mut world, node) = with_version_1(World::new(4));
    let copy = world.hosts[&ONE].disk.recovered();
    deploy_version_2_and_another_service(&mut world, node);
    let lost = world.manager(ONE).status();
    world.away.insert(node);
    copy_back(&mut world, copy);
    while world.manager(ONE).status().applied <= lost.applied + 10 {
        world.create(&format!("s{}", world.manager(ONE).status().applied), 0);
        world.crash(ONE);
        world.restart(ONE);
    }
    assert!(world.manager(ONE).status().term > lost.term);
    world.away.remove(&node);
    assert_waits_for_confirmation(&mut world, node);
}

#[test]
fn pending_restore_outlasts_a_restart_and_a_service_removed_meanwhile_never_starts() {
    let (mut world, node) = with_version_1(World::new(5));
    let copy = world.hosts[&ONE].disk.recovered();
    deploy_version_2_and_another_service(&mut world, node);
    copy_back(&mut world, copy);
    world.run_for(LONG);
    world.crash(ONE);
    world.restart(ONE);
    world.run_for(LONG);
    assert!(restore_lines(&mut world).contains("service late"));
    let starts = world.agents[&node].starts.clone();
    world.admin(Request::RemoveService("app".into()));
    world.admin(CONFIRM);
    world.until("an empty node", |world| world.agents[&node].held.is_empty());
    assert_eq!(world.agents[&node].starts, starts);
}

#[test]
fn restarts_and_an_absent_node_are_no_restore() {
    let (mut world, node) = with_version_1(World::of_three(6));
    world.away.insert(node);
    world.hang_up(node);
    let user = create_user(&mut world, "bob", UserRole::Viewer);
    world.admin(Request::delete(ObjectKind::User, user_name(&user)));
    world.create("late", 1);
    let leader = world.leader().expect("a leader");
    world.crash(leader);
    world.restart(leader);
    world.run_for(LONG);
    world.away.remove(&node);
    world.until("both services", |world| images(world, node).len() == 2);
    assert_eq!(restore_lines(&mut world), "");
}

#[test]
fn checkpoint_with_a_wrong_signature_stops_nothing() {
    let (mut world, node) = with_version_1(World::new(7));
    let agent = world.agents.get_mut(&node).expect("an agent");
    let mut position = agent.checkpoint.position.to_vec();
    *position.last_mut().expect("a position") ^= 1;
    agent.checkpoint.position = position.into();
    world.hang_up(node);
    world.create("late", 1);
    world.until("both services", |world| images(world, node).len() == 2);
    assert_eq!(restore_lines(&mut world), "");
}

#[test]
fn user_and_node_that_were_removed_after_the_backup_stay_out() {
    for is_copied_back in [false, true] {
        let (mut world, node) = with_version_1(World::new(8));
        let removed_node = world.join_node();
        let [kept, removed] = ["bea", "bob"].map(|name| create_user(&mut world, name, UserRole::Operator));
        let (backup, copy) = (make(&mut world), world.hosts[&ONE].disk.recovered());
        world.admin(Request::delete(ObjectKind::User, user_name(&removed)));
        if !is_copied_back {
            world.admin(Request::RemoveNode { node: removed_node.to_string(), force: true });
        }
        world.run_for(Duration::from_secs(2));
        if is_copied_back {
            copy_back(&mut world, copy);
        } else {
            restore_unconfirmed(&mut world, &backup, false);
        }
        world.run_for(LONG);
        assert!(restore_lines(&mut world).contains("user bob"));
        let scale = || Request::ScaleServices(vec![("app".into(), 1)]);
        let refusal = world.insist(kept.clone(), scale()).expect_err("only admins change anything");
        assert!(refusal.message.as_str().contains("confirm-restore"), "{refusal}");
        world.admin(CONFIRM);
        world.insist(kept, scale()).expect("accepted");
        assert_eq!(world.insist(removed, scale()).expect_err("revoked").code, ErrorCode::Unauthenticated);
        let store = world.store(world.leader().expect("a leader"));
        assert_eq!((store.node(node).is_some(), store.node(removed_node).is_some()), (true, is_copied_back));
        assert_eq!(store.tokens().count(), 0, "join tokens may have been used up");
    }
}

#[test]
fn init_certificate_that_was_revoked_after_the_backup_stays_revoked() {
    let (mut world, _) = with_version_1(World::new(10));
    let backup = make(&mut world);
    world.admin(Request::RevokeInitCertificate);
    world.run_for(Duration::from_secs(2));
    restore_unconfirmed(&mut world, &backup, false);
    world.run_for(Duration::from_secs(5));
    let refusal = world.insist(Identity::init_admin(), CONFIRM).expect_err("revoked");
    assert_eq!(refusal.code, ErrorCode::Unauthenticated);
}

#[test]
fn credentials_that_no_node_vouches_for_need_an_explicit_decision() {
    let mut world = World::new(9);
    let user = create_user(&mut world, "bob", UserRole::Admin);
    let backup = make(&mut world);
    restore_unconfirmed(&mut world, &backup, false);
    let keep = Request::ConfirmRestore { keep_credentials: true };
    assert!(world.insist(admin(), CONFIRM).is_err_and(|it| it.message.has(ReasonCode::CredentialsUnchecked)));
    for request in [keep.clone(), Request::RotateKey, Request::GetAudit { after: 0 }] {
        assert_eq!(world.insist(user.clone(), request).expect_err("unchecked").code, ErrorCode::Conflict);
    }
    world.admin(keep);
    world.insist(user, Request::GetAudit { after: 0 }).expect("kept");
}

fn with_version_1(mut world: World) -> (World, NodeId) {
    let node = world.join_node();
    world.create("app", 1);
    world.until("version 1", |world| images(world, node) == ["app app:1"]);
    world.run_for(LONG);
    (world, node)
}

fn deploy_version_2_and_another_service(world: &mut World, node: NodeId) {
    let mut second = spec("app", 1);
    second.template.container.image = "app:2".into();
    let store = world.store(world.leader().expect("a leader"));
    let expected = store.service_by_name("app").expect("declared").generation;
    world.admin(Request::UpdateService {
        service: "app".into(),
        expected,
        spec: second.into(),
        keeps_image: false,
    });
    world.create("late", 1);
    world.run_for(LONG);
    assert_eq!(images(world, node), ["app app:2", "late app:1"]);
}

fn copy_back(world: &mut World, copy: Recovered) {
    world.crash(ONE);
    // The test agent insists on rising route versions; a real one takes those of its session.
    world.agents.values_mut().for_each(|agent| agent.routed = None);
    let config = world.hosts[&ONE].config.clone();
    world.boot(manager_core::Config { rng_seed: config.rng_seed + 1, ..config }, copy);
}

fn assert_waits_for_confirmation(world: &mut World, node: NodeId) {
    let tasks = |world: &World| world.agents[&node].held.keys().copied().collect::<Vec<TaskId>>();
    let before = tasks(world);
    world.run_for(LONG);
    assert_eq!(tasks(world), before, "nothing is started or removed");
    let lines = restore_lines(world);
    for expected in [
        "orchctl manager confirm-restore",
        "runs release 2 (app:2), but the restored state has release 1 (app:1)",
        "service late: node",
    ] {
        assert!(lines.contains(expected), "{expected}: {lines}");
    }
    world.admin(CONFIRM);
    world.until("the restored state", |world| images(world, node) == ["app app:1"]);
    world.hang_up(node);
    world.run_for(LONG);
    assert_eq!(restore_lines(world), "", "one confirmation is enough");
}

/// Service and image of each task that the node is told to run.
fn images(world: &World, node: NodeId) -> Vec<String> {
    let running = world.agents[&node]
        .held
        .values()
        .filter(|it| it.desired == model::service::task::DesiredState::Running);
    let mut images: Vec<_> =
        running.map(|it| format!("{} {}", it.service_name, it.container.image)).collect();
    images.sort();
    images
}

fn restore_lines(world: &mut World) -> String {
    let Response::Status(status) = world.admin(Request::GetStatus) else { panic!("a status") };
    let lines = status.waiting.iter().filter(|it| it.what == Waiting::RESTORE);
    lines.map(|it| it.why.as_str()).collect::<Vec<_>>().join("\n")
}

fn create_user(world: &mut World, name: &str, role: UserRole) -> Identity {
    let spec = UserSpec { name: name.into(), roles: vec![role], life: Duration::from_secs(86_400) };
    world.admin(Request::put(Object::User(spec)));
    let user = world.store(world.leader().expect("a leader")).resolve_user(name).expect("created");
    Identity::User { id: user.id, name: name.into() }
}

fn user_name(user: &Identity) -> String {
    let Identity::User { name, .. } = user else { panic!("a user") };
    name.clone()
}
