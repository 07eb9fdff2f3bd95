//! What a service's container may do at the managers' Docker API.

use model::policy::{Grants, PolicySpec, Selector};

use super::*;

/// Service `ispyb`, whose task 1 is on node 1.
fn container(task: u64, node: u64) -> Identity {
    Identity::Service { name: "ispyb".into(), task: TaskId(task), node: NodeId(node) }
}

fn grant(world: &mut World, roles: &[&str]) {
    let roles = roles.iter().map(|role| role.parse().expect("a role")).collect();
    let spec = PolicySpec {
        name: "socket".into(),
        services: Selector { names: vec!["ispyb".into()], ..Selector::default() },
        grants: Grants { docker_api: roles, ..Grants::default() },
        ..PolicySpec::default()
    };
    world.apply(Command::put(Object::Policy(spec.into())));
}

#[test]
fn a_container_may_what_a_user_with_the_granted_role_may_and_gets_no_certificate() {
    for role in ["viewer", "team:app=mx"] {
        let mut world = World::new();
        grant(&mut world, &[role]);
        let user = world.user(&[role]);
        for row in matrix::rows() {
            let kind = Kind::of(&row.request);
            let expected = match kind {
                Kind::RenewCertificate | Kind::ListLogins | Kind::ChangeSession | Kind::CheckSession => '-',
                _ => world.verdict(&user, &row.request),
            };
            assert_eq!(world.verdict(&container(1, 1), &row.request), expected, "{} as {role}", row.name);
        }
    }
}

#[test]
fn without_a_grant_it_may_nothing_and_the_refusal_says_which_command_grants_it() {
    let mut world = World::new();
    let ask = |world: &World, who| decide(&world.store, &who, &Request::ListServices);
    let refusal = ask(&world, container(1, 1)).expect_err("nobody granted it");
    assert_eq!(refusal.code, ErrorCode::Denied);
    assert!(refusal.message.as_str().ends_with("--service ispyb --grant-docker-api"), "{refusal}");
    grant(&mut world, &["viewer"]);
    assert_eq!(ask(&world, container(1, 1)), Ok(()));
    world.apply(Command::delete(ObjectKind::Policy, "socket"));
    assert!(ask(&world, container(1, 1)).is_err(), "a grant that was taken back");
}

#[test]
fn a_node_speaks_for_what_it_runs_and_for_nothing_else() {
    let mut world = World::new();
    grant(&mut world, &["viewer"]);
    let another = Identity::Service { name: "shop".into(), task: TaskId(1), node: NodeId(1) };
    for who in [container(1, 2), container(2, 2), container(2, 1), container(9, 1), another] {
        let refusal = decide(&world.store, &who, &Request::ListServices).expect_err("not its container");
        assert_eq!(refusal.code, ErrorCode::Unauthenticated, "{who:?}");
    }
}
