//! The replica count that a load leads to.

mod common;

use std::time::Duration;

use common::{World, facts};
use control::autoscale::{Advice, Load, LoadHistory};
use model::{
    cluster::Object,
    command::Command,
    id::ServiceId,
    node::{
        NodeSpec,
        freeze::{FreezeSpec, Window},
    },
    service::{Mode, ServiceSpec, autoscale::Autoscale},
    status::{Reason, ReasonCode},
};

const POLICY: Autoscale =
    Autoscale { min: 2, max: 20, cpu_percent: 50, requests: 0, down_after: Duration::from_secs(60) };

struct Scaled {
    world: World,
    id: ServiceId,
    history: LoadHistory,
}

impl Scaled {
    fn new(replicas: u32, autoscale: Option<Autoscale>) -> Self {
        let mut world = World::new();
        world.join(facts("a", 64_000, 64_000), NodeSpec::default());
        let mut spec = ServiceSpec {
            name: "web".into(),
            mode: Mode::Replicated(replicas),
            autoscale,
            ..ServiceSpec::default()
        };
        spec.update.monitor = Duration::ZERO;
        spec.template.container.image = "app:1".into();
        let id = world.create(spec);
        world.settle();
        Self { world, id, history: LoadHistory::default() }
    }

    /// The advice after so many rounds of 5 s, in which each ready replica uses so many percent of a core.
    fn after(&mut self, rounds: usize, ready: u32, percent: u64) -> Option<Advice> {
        let is_complete = self.world.service(self.id).spec.mode == Mode::Replicated(ready);
        let load = Load { ready, cpu_millis: u64::from(ready) * percent * 10, in_flight: 0, is_complete };
        let mut advice = None;
        for _ in 0..rounds {
            self.world.advance(Duration::from_secs(5));
            advice =
                self.history.advise(&self.world.store, self.world.service(self.id), load, self.world.now);
        }
        advice
    }

    fn count_after(&mut self, rounds: usize, ready: u32, percent: u64) -> Option<u32> {
        self.after(rounds, ready, percent).map(|advice| advice.replicas)
    }
}

#[test]
fn count_rises_after_two_rounds_and_at_most_doubles() {
    let mut web = Scaled::new(6, Some(POLICY));
    assert_eq!(web.count_after(5, 6, 54), None, "within the tolerance");
    assert_eq!(web.count_after(2, 6, 75), Some(9));
    assert_eq!(web.count_after(2, 6, 400), Some(12));
}

#[test]
fn count_falls_only_after_a_lasting_low_and_at_most_by_half() {
    let mut web = Scaled::new(8, Some(POLICY));
    assert_eq!(web.count_after(10, 8, 1), None);
    assert_eq!(web.count_after(2, 8, 50), None);
    assert_eq!(web.count_after(10, 8, 1), None, "the wait has begun again");
    assert_eq!(web.count_after(5, 8, 1), Some(5), "the most that was needed during the wait");
    assert_eq!(Scaled::new(8, Some(POLICY)).count_after(15, 8, 1), Some(4));
}

#[test]
fn starting_replicas_cause_no_step_in_either_direction() {
    let mut web = Scaled::new(4, Some(POLICY));
    assert_eq!(web.count_after(30, 2, 100), None);
    assert_eq!(web.count_after(30, 2, 1), None);
}

#[test]
fn freeze_holds_the_count_until_it_ends() {
    let mut web = Scaled::new(2, Some(POLICY));
    let windows = vec![Window { from: web.world.now, until: web.world.now + Duration::from_secs(100) }];
    let freeze = FreezeSpec { name: "beam".into(), nodes: [].into(), windows, reason: String::new() };
    web.world.must(Command::put(Object::Freeze(freeze)));
    let held = web.after(2, 2, 100).expect("the load needs more");
    assert_eq!((held.wanted, held.replicas), (4, 2));
    assert_eq!(held.obstacle.and_then(|it| it.reason().map(Reason::code)), Some(ReasonCode::AutoscaleFrozen));
    assert_eq!(web.count_after(20, 2, 100), Some(4));
}

#[test]
fn rollback_keeps_autoscaling_that_was_set_after_the_release() {
    let Scaled { mut world, id, .. } = Scaled::new(2, None);
    world.update(id, |spec| spec.template.container.image = "app:2".into());
    world.settle();
    world.update(id, |spec| spec.autoscale = Some(POLICY));
    world.must(Command::RollbackService { id, to: None, note: model::service::ReleaseNote::default() });
    let spec = &world.service(id).spec;
    assert_eq!((&*spec.template.container.image, spec.autoscale), ("app:1", Some(POLICY)));
}
