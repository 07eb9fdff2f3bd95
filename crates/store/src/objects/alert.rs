//! Alerts: who is told what needs a person. The manager that leads sends them.

use std::sync::Arc;

use model::{
    access::Verb,
    cluster::{
        Cluster, ObjectKind,
        alert::{Alert, AlertSpec, AlertView, Delivery, MAX_ALERTS, MAX_TOLD, Told},
        table::Table,
    },
    command::{Answer, Rejection},
    request::Response,
};

use super::{Access, Rules};
use crate::{Store, requests::Outcome, resolve::missing, write::Writer};

impl Rules for AlertSpec {
    const MOST: usize = MAX_ALERTS;
    type Kept = Alert;

    fn all(store: &Store) -> &[Alert] {
        store.cluster().map_or(&[], |cluster| &cluster.alerts)
    }

    fn table(cluster: &mut Cluster) -> &mut Table<Alert> {
        &mut cluster.alerts
    }

    /// It names an address that the managers send to, and a secret for that.
    fn access(_: Option<&Alert>, _: Option<&Self>) -> Access {
        Access::Admin(Verb::Settings)
    }

    fn settle(old: Option<&Alert>, new: Option<&Self>, cluster: &mut Cluster) -> Result<(), Rejection> {
        // Another receiver has heard nothing yet.
        if let Some(old) = old.filter(|old| new.is_none_or(|new| !have_one_receiver(new, &old.spec))) {
            Arc::make_mut(&mut cluster.deliveries).retain(|known| known.alert != old.spec.name);
        }
        Ok(())
    }

    fn view(store: &Store) -> Response {
        let view = |alert: &Alert| {
            let delivery = store.delivery(&alert.spec.name);
            let (told, problem) =
                delivery.map(|known| (known.told.clone(), known.problem.clone())).unwrap_or_default();
            AlertView { alert: alert.clone(), told, problem }
        };
        Response::Alerts(Self::all(store).iter().map(view).collect())
    }
}

/// Whether both send to the same people: what one has told, the other need not.
fn have_one_receiver(one: &AlertSpec, other: &AlertSpec) -> bool {
    // Without an address the secret holds it.
    (&one.url, &one.to) == (&other.url, &other.to) && (!one.url.is_empty() || one.secret == other.secret)
}

impl Store {
    /// What became of the messages of an alert; `None`: there was nothing to tell yet.
    fn delivery(&self, alert: &str) -> Option<&Delivery> {
        self.deliveries().iter().find(|known| known.alert == alert)
    }

    /// Whether an alert has the receiver that it had when it was declared so.
    pub fn has_receiver_of(&self, alert: &AlertSpec) -> bool {
        AlertSpec::named(&alert.name, self).is_some_and(|known| have_one_receiver(&known.spec, alert))
    }

    /// What became of the messages of all alerts.
    pub fn deliveries(&self) -> &[Delivery] {
        self.cluster().map_or(&[], |cluster| &cluster.deliveries)
    }
}

impl Writer<'_> {
    /// What a receiver has heard, or why not.
    pub(crate) fn note_delivery(&mut self, alert: &str, told: &[Told], problem: &str) -> Outcome {
        let mut cluster = (*self.cluster()?).clone();
        if AlertSpec::named(alert, self.store).is_none() {
            return Err(missing(&ObjectKind::Alert.to_string(), alert));
        }
        let known = self.store.delivery(alert).filter(|known| known.problem.is_empty() == problem.is_empty());
        let since = known.map_or(self.at, |known| known.since);
        let all = Arc::make_mut(&mut cluster.deliveries);
        all.retain(|known| known.alert != alert);
        let told = told.iter().take(MAX_TOLD).cloned().collect();
        all.push(Delivery { alert: alert.to_owned(), told, problem: problem.to_owned(), since });
        all.sort_by(|a, b| a.alert.cmp(&b.alert));
        self.put_cluster(cluster);
        Ok(Answer::Done)
    }
}

#[cfg(test)]
mod tests {
    use model::{cluster::Object, command::Command, time::ClusterTime};

    use super::*;
    use crate::testing::World;

    #[test]
    fn what_an_alert_has_told_is_kept_until_it_is_over_or_the_alert_is_gone() {
        let mut world = World::new();
        let spec = AlertSpec { name: "it".into(), ..AlertSpec::default() };
        let told = |names: &[&str]| {
            let one = |name: &&str| Told {
                kind: "service".into(),
                name: (*name).into(),
                down: false,
                degraded: false,
                since: ClusterTime(1),
            };
            let told = names.iter().map(one).collect();
            Command::NoteDelivery { alert: "it".into(), told, problem: String::new() }
        };
        let names = |world: &World| match AlertSpec::view(&world.store) {
            Response::Alerts(views) => {
                views.iter().flat_map(|view| &view.told).map(|told| told.name.clone()).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        };
        world.refused(told(&["web"]));
        world.done(Command::put(Object::Alert(Box::new(spec.clone()))));
        world.done(told(&["web", "db"]));
        assert_eq!(names(&world), ["web", "db"]);
        let later = AlertSpec { about: vec!["web".into()], ..spec.clone() };
        world.done(Command::put(Object::Alert(Box::new(later))));
        assert_eq!(names(&world), ["web", "db"], "another declaration forgets nothing");
        world.done(told(&["db"]));
        assert_eq!(names(&world), ["db"]);
        let elsewhere = AlertSpec { url: "https://other.example".into(), ..spec.clone() };
        world.done(Command::put(Object::Alert(Box::new(elsewhere))));
        assert_eq!(names(&world), [""; 0]);
        world.done(told(&["db"]));
        world.done(Command::delete(ObjectKind::Alert, "it"));
        world.done(Command::put(Object::Alert(Box::new(spec))));
        assert_eq!(names(&world), [""; 0]);
    }
}
