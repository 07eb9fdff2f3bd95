//! Ulimits that raise a container's scheduling priority need a grant.

use model::{
    cluster::{Object, ObjectKind},
    policy::PolicySpec,
    request::{ErrorCode, Request},
    service::container::Ulimit,
};

use crate::world::{ONE, World, admin, spec, told};

fn create(service: &str, name: &str, soft: i64, hard: i64) -> Request {
    let mut spec = spec(service, 1);
    spec.template.container.ulimits = vec![Ulimit { name: name.into(), soft, hard }];
    Request::CreateService(spec.into())
}

#[test]
fn real_time_priority_and_negative_nice_values_need_a_grant() {
    let mut world = World::new(1);
    for (name, soft, hard) in [("rtprio", 99, 99), ("rtprio", 0, 1), ("rtprio", -1, -1), ("nice", 0, 21)] {
        let refused = world.insist(admin(), create("daq", name, soft, hard)).expect_err(name);
        assert_eq!(refused.code, ErrorCode::Denied);
        assert!(told(&refused).contains("--service daq --grant-cap SYS_NICE"), "{refused}");
    }
    for (name, limit) in [("rtprio", 0), ("nice", 20), ("memlock", -1)] {
        world.admin(create(name, name, limit, limit));
    }
}

#[test]
fn a_service_with_real_time_priority_and_no_grant_is_still_scaled_and_deployed() {
    let mut world = World::new(2);
    let mut policy = PolicySpec { name: "daq".into(), ..PolicySpec::default() };
    (policy.services.names, policy.grants.capabilities) = (vec!["daq".into()], vec!["SYS_NICE".into()]);
    world.admin(Request::put(Object::Policy(policy.into())));
    world.admin(create("daq", "rtprio", 99, 99));
    world.admin(Request::delete(ObjectKind::Policy, "daq"));

    world.admin(Request::ScaleServices(vec![("daq".into(), 2)]));
    world.admin(Request::Deploy { service: "daq".into(), image: "app:2".into(), note: Box::default() });
    let service = world.store(ONE).service_by_name("daq").expect("declared");
    assert_eq!(service.spec.template.container.image, "app:2");
}
