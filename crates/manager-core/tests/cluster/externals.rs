//! Addresses outside the cluster that services need.

use std::time::Duration;

use model::{
    request::{Request, Response},
    service::task::Task,
};

use crate::world::{ONE, World, admin, spec, text};

const NEED: &str = "tcp:db.site.example:3306";

fn is_placed(world: &World) -> bool {
    world.store(ONE).tasks().any(|task: &Task| task.node.is_some())
}

#[test]
fn a_service_waits_until_managers_reach_what_it_needs_outside_the_cluster() {
    let mut world = World::new(43);
    world.join_node();
    world.is_external_away = true;
    let mut wanted = spec("web", 1);
    wanted.needs = vec![NEED.to_owned()];
    world.admin(Request::CreateService(wanted.into()));
    world.until("it is known to be away", |world| world.store(ONE).external(&NEED[4..]).is_some());
    world.run_for(Duration::from_secs(5));
    assert!(!is_placed(&world));
    let why = world.insist(admin(), Request::Explain("web".into()));
    let Ok(Response::Explanation(lines)) = why else { panic!("{why:?}") };
    assert!(text(&lines).contains("db.site.example:3306, which managers cannot reach: refused"), "{lines:?}");

    let before = world.store(ONE).applied();
    world.is_external_away = false;
    world.until("it starts", is_placed);
    assert!(world.store(ONE).external(&NEED[4..]).is_some_and(|known| known.problem.is_empty()));
    world.run_for(Duration::from_secs(60));
    assert!(world.store(ONE).applied() - before < 30, "a look that finds nothing new is not in the log");

    let update = |needs: &[&str]| {
        let mut wanted = spec("other", 1);
        wanted.needs = needs.iter().map(|need| (*need).to_owned()).collect();
        Request::CreateService(wanted.into())
    };
    for wrong in ["tcp:db.site.example", "tcp:", "udp:db:1"] {
        let refused = world.insist(admin(), update(&[wrong])).expect_err(wrong);
        assert_eq!(refused.problems[0].path, "needs[0]", "{refused:?}");
    }
}
