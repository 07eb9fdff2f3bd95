//! What a team sees of other teams' objects: names and states.
//!
//! `declarations` rebuilds each spec from an allow-list. `messages` hides free text, which can quote
//! a command line, a probe or a container's output, from callers who may not read the logs. This
//! file decides which of them applies to each response.

mod declarations;
mod messages;

use std::collections::{BTreeMap, BTreeSet};

use model::{
    access::{
        Scope,
        identity::Identity,
        share::{Resource, ResourceKind},
    },
    request::{Difference, ItemView, NodeView, Response, StackDetails, StackView},
    service::Service,
    stack::{self},
};

use store::Owner;

use crate::access::Person;

type Labels = BTreeMap<String, String>;

/// Redacts responses for a caller whose roles cover only some services.
pub(crate) struct Redactor<'a> {
    person: &'a Person<'a>,
    /// The labels that define teams, as key and value.
    team_labels: BTreeSet<(&'a str, &'a str)>,
}

impl<'a> Redactor<'a> {
    /// `None` for viewers, operators and managers, and for pipelines, which get their own service only.
    pub(crate) fn of(person: &'a Person<'a>) -> Option<Self> {
        let is_user = !matches!(person.identity, Identity::Manager(_) | Identity::Deployer { .. });
        let team_labels = person.store.teams().filter_map(|team| match team {
            Scope::Label(label) => Some((label.key.as_str(), label.value.as_str())),
            Scope::Name(_) => None,
        });
        (is_user && !person.reads_all_logs()).then(|| Self { person, team_labels: team_labels.collect() })
    }

    /// The match has no wildcard, so that a new response does not compile without a decision here.
    pub(crate) fn response(&self, response: &mut Response) {
        let node = |view: &mut NodeView| view.tasks.iter_mut().for_each(|task| self.task(task));
        match response {
            Response::Services(rows) => rows.iter_mut().for_each(|row| self.service(&mut row.service)),
            Response::Service(view) => {
                self.service(&mut view.service);
                view.tasks.iter_mut().for_each(|task| self.task(task));
            }
            Response::Stacks(views) => views.iter_mut().for_each(|view| self.stack(view)),
Response::Tasks(rows) => rows.iter_mut().for_each(|row| self.task(&mut row.task)),
            Response::Nodes(views) => views.iter_mut().for_each(node),
            Response::Node(view) => node(view),
            Response::Crons(crons) => {
                for cron in crons.iter_mut().filter(|cron| !self.person.may_change_cron(cron)) {
                    if !self.person.views(Owner::of_cron(&cron.spec)) {
                        cron.spec = self.cron_spec(&cron.spec).into();
                    }
                    cron.runs.iter_mut().for_each(|run| messages::hide(&mut run.message));
                }
            }
            Response::Networks(views) => {
                let specs = views.iter_mut().map(|view| &mut view.network.spec);
                for spec in specs.filter(|spec| !self.reads_network(&spec.name)) {
                    *spec = self.network_spec(spec);
                }
            }
            Response::Volumes(volumes) => {
                for volume in volumes.iter_mut().filter(|it| !self.owns(ResourceKind::Volume, &it.spec.name)) {
                    volume.spec = self.volume_spec(&volume.spec);
                }
            }
            Response::Items(views) => views.iter_mut().for_each(|view| self.item(view)),
            Response::Item(view) => self.item(view),
            Response::Endpoints(view) => {
                if !self.owns(ResourceKind::Service, &view.service) {
                    view.ports = view.ports.iter().map(declarations::port).collect();
                }
            }
            Response::PolicyCheck(verdicts) => verdicts.iter_mut().for_each(|it| self.policy_verdict(it)),
            Response::Status(status) => status.waiting.iter_mut().for_each(|it| self.waiting(it)),
            Response::Events(events) => events.iter_mut().for_each(|event| self.event(event)),
            // Redacted by `explanation`, which knows the subject.
            Response::Explanation(_)
            // Names and numbers.
            | Response::Traffic(_)
            | Response::Resync { .. }
            | Response::EventsEnd
            // Objects of the cluster itself, which belong to no team.
            | Response::Freezes(_)
            | Response::Declared(_)
            | Response::Alerts(_)
            | Response::AcmeAuthorities(_)
            | Response::Registries(_)
            | Response::Policies(_)
            | Response::Members(_)
            | Response::Tokens(_)
            | Response::Users(_)
            | Response::DeployTokens(_)
            | Response::Keys(_)
            | Response::Issuers(_)
            | Response::Bindings(_)
            | Response::LoginMethods(_)
            | Response::Logins(_)
            | Response::Joiners(_)
            | Response::Authority(_)
            // About the caller, or sent only to callers with a right to the object.
            | Response::Changed { .. }
            | Response::Token { .. }
            | Response::Joined { .. }
            | Response::Waits { .. }
            | Response::Preview(_) | Response::StackPlan(_)
            | Response::Backup(_)
            | Response::BackupEnd(_)
            | Response::LogPlan(_)
            | Response::Exec(_)
            | Response::Whoami(_)
            | Response::Verdict(_)
            | Response::Audit(_) => {}
        }
    }

    fn service(&self, service: &mut Service) {
        if !self.person.may_change(service) {
            if !self.person.views_service(service) {
                *service = self.service_declarations(service);
            }
            self.service_messages(service);
        }
    }

    fn stack(&self, view: &mut StackView) {
        if self.person.reads_stack(&view.name) {
            return;
        }
        for deployment in &mut view.deployments {
            messages::hide(&mut deployment.message);
            deployment.warnings.clear();
        }
        let Some(StackDetails { services, drift, .. }) = &mut view.details else { return };
        let is_shown = |owner: Owner<'_>| self.person.may_change_owned(owner) || self.person.views(owner);
        let is_readable = |Difference { specs, crons, .. }: &Difference| {
            specs.iter().flat_map(|(live, wanted)| [live, wanted]).all(|spec| is_shown(Owner::of(spec)))
                && crons
                    .iter()
                    .flat_map(|(live, wanted)| live.iter().chain([wanted]))
                    .all(|cron| is_shown(Owner::of_cron(cron)))
        };
        let may_compare = services.iter().all(|view| is_shown(Owner::of(&view.service.spec)));
        drift.take_if(|drift| !may_compare || !drift.iter().all(is_readable));
        for view in services {
            self.service(&mut view.service);
            view.tasks.iter_mut().for_each(|task| self.task(task));
        }
    }

    fn item(&self, view: &mut ItemView) {
        if !self.person.has_item(&view.spec) {
            view.spec.labels = self.labels(&view.spec.labels);
        }
    }

    fn owns(&self, kind: ResourceKind, name: &str) -> bool {
        self.person.has_resource(&Resource::new(kind, name))
    }

    fn reads_network(&self, name: &str) -> bool {
        let owners = self.person.store.owners(&Resource::new(ResourceKind::Network, name));
        self.owns(ResourceKind::Network, name) || owners.into_iter().any(|owner| self.person.views(owner))
    }

    /// The labels that name an object's team and stack.
    fn labels(&self, labels: &Labels) -> Labels {
        let is_public = |(key, value): &(&String, &String)| {
            *key == stack::NAMESPACE || self.team_labels.contains(&(key.as_str(), value.as_str()))
        };
        labels.iter().filter(is_public).map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}
