//! What the leader keeps of the messages that its shell has sent.

use std::time::Duration;

use manager_core::Event;
use model::{
    cluster::{
        Object,
        alert::{AlertSpec, Told},
    },
    request::Request,
    time::ClusterTime,
};

use crate::world::{ONE, World};

#[test]
fn what_was_sent_counts_for_its_receiver_and_not_for_one_that_came_meanwhile() {
    let first = AlertSpec { name: "it".into(), url: "https://chat.example/a".into(), ..AlertSpec::default() };
    let later = AlertSpec { after: Duration::from_secs(60), ..first.clone() };
    let elsewhere = AlertSpec { url: "https://chat.example/b".into(), ..first.clone() };
    for (second, kept) in [(later, 1), (elsewhere, 0)] {
        let mut world = World::new(51);
        for spec in [first.clone(), second] {
            world.admin(Request::put(Object::Alert(Box::new(spec))));
        }
        let (kind, name) = ("service".into(), "web".into());
        let told = vec![Told { kind, name, down: true, degraded: false, since: ClusterTime(1) }];
        world.feed(ONE, Event::AlertSent { alert: Box::new(first.clone()), told, problem: String::new() });
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.store(ONE).deliveries().len(), kept);
    }
}
