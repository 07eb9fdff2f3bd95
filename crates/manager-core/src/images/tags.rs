//! A deployment of a tag that the service has already is a release if the tag means something else by
//! now. A declared registry says so ([`registries`](crate::images::registries)); where there is none, one of
//! the service's nodes is asked, and the deployment waits for it as briefly as for a registry.

use model::{
    access::identity::Identity,
    message,
    node::session::ManagerMessage,
    registry::{ImageName, names_contents, tells_registry},
    request::{ApiError, ErrorCode, Request},
    service::{
        ImagePin, Mode, Service,
        task::{Task, TaskState},
    },
    validate::Problem,
};
use store::Store;

use super::logins::login_of_request;
use crate::{
    Action,
    agents::Agents,
    effects::{Effects, Signal, ask::Ask},
    images::{
        Images,
        pins::sound,
        registries::{DOUBT, FRESH, Open, Topic, Waiter},
    },
    pki::Pki,
    raft::Raft,
};

impl Images {
    /// A deployer's tag has to mean something now: the leader asked its registry, and what it said is what will run.
    ///
    /// # Errors
    /// Its registry is not declared, or did not say.
    pub(crate) fn check_tag_resolved(
        &self,
        raft: &Raft,
        identity: &Identity,
        request: &Request,
    ) -> Result<(), ApiError> {
        let store = raft.store();
        let (Identity::Deployer { .. }, Request::Deploy { service, image, .. }) = (identity, request) else {
            return Ok(());
        };
        let there = store.service_by_name(service).or_else(|| store.resolve_service(service).ok());
        let present = there.is_some_and(|service| service.spec.template.container.has_image(image));
        let pinned = ImageName::parse(image).is_some_and(|name| name.is_digest());
        let service = there.map(|service| service.id);
        let fresh =
            self.lead.as_ref().and_then(|lead| lead.registries.fresh(image, service, raft.now().mono));
        if present || pinned || fresh.is_some() {
            return Ok(());
        }
        let (code, why) = match store.registry_of(image) {
            Some(_) => {
                (ErrorCode::Unavailable, "its registry does not say what the tag means now: ask again")
            }
            None => (
                ErrorCode::Denied,
                "its registry is not declared (registry set), so nobody knows what the tag means",
            ),
        };
        Err(ApiError::new(code, message!(TagNotAllowed { image, detail: why })))
    }

    /// Whether a tag that a service has already means something else by now. It was asked for just
    /// before ([`registries`](crate::images::registries)).
    ///
    /// # Errors
    /// Nobody knows: then nothing is concluded, neither that it runs already nor that it should be
    /// replaced.
    pub(crate) fn is_moved(&self, raft: &Raft, service: &Service, image: &str) -> Result<bool, ApiError> {
        let registries = self.lead.as_ref().map(|lead| &lead.registries);
        let said = registries.and_then(|said| said.fresh(image, Some(service.id), raft.now().mono));
        match said {
            _ if names_contents(image) => Ok(false),
            Some(pin) => Ok(!runs_image(raft.store(), service, image, pin)),
            // Whoever asks again follows what is under way.
            None if service.is_rolling() => Ok(false),
            None => {
                let why = registries.and_then(|said| said.doubt(image, raft.now().mono));
                let why = why.unwrap_or("no node is connected that could be asked");
                let message = message!(TagUnresolved { service: service.spec.name, image, detail: why });
                Err(vec![Problem { path: "image".into(), message }].into())
            }
        }
    }

    pub(super) fn ask_node(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        connection: u64,
        image: String,
        ask: Ask,
    ) {
        let job = effects.next_id();
        // The node asks a registry in turn; less than any client waits.
        let until = raft.now().mono + raft.config().knobs.pin_patience * 2;
        let registry = raft.store().default_registry_for(&image);
        let login = login_of_request(raft, pki, &ask.request, &image);
        // An image that was only built or loaded on the nodes needs no answer of a registry.
        let current = deployed_again(raft.store(), &ask.request).is_some_and(|(service, _)| {
            !matches!(service.pins.get(&service.template), Some(ImagePin::LocalId(_)))
        });
        let Some(lead) = &mut self.lead else { return };
        let open = Open {
            host: String::new(),
            node: Some(connection),
            image: Some(image.clone()),
            signatures: false,
            waiter: Waiter::Change(Box::new(ask)),
            until,
        };
        lead.registries.open.insert(job, open);
        let message = ManagerMessage::ResolveImage { image, registry, current, login };
        effects.act(Action::SendAgent { connection, message });
    }

    /// A node says what an image means; deployments may wait for that.
    pub(super) fn node_said(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        connection: u64,
        image: &str,
        outcome: &Result<ImagePin, String>,
    ) {
        let Some(lead) = &self.lead else { return };
        let asked = |open: &Open| open.node == Some(connection) && open.image.as_deref() == Some(image);
        let open = lead.registries.open.iter().filter(|(_, open)| asked(open));
        let jobs: Vec<u64> = open.map(|(job, _)| *job).collect();
        for job in jobs {
            self.node_answered(raft, effects, pki, job, outcome.clone());
        }
    }

    pub(super) fn node_answered(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        job: u64,
        outcome: Result<ImagePin, String>,
    ) {
        let store = raft.store();
        let now = raft.now().mono;

        let Some(lead) = &mut self.lead else { return };
        let Some(Open { image: Some(image), waiter: Waiter::Change(ask), .. }) =
            lead.registries.open.remove(&job)
        else {
            return;
        };
        if !effects.is_open(ask.handle) {
            return;
        }
        match outcome.and_then(|pin| sound(&image, pin, &store.default_registry_for(&image))) {
            Ok(pin) => {
                if let Request::Deploy { service, .. } = &ask.request
                    && let Ok(service) = store.resolve_service(service)
                {
                    lead.registries.fresh.insert((image, Some(service.id)), (pin, now + FRESH));
                }
            }
            Err(why) => {
                // The tag may have been moved since the answer before.
                lead.registries.forget(&image);
                lead.registries.doubted.insert(image.clone(), (why, now + DOUBT));
                let registry = store.registry_of(&image).filter(|_| !tells_registry(&image));
                if let Some(registry) = registry.map(|registry| registry.spec.clone()) {
                    let topic = Topic { registry, image: Some(image), signatures: false };
                    return self.ask_registry(raft, effects, pki, topic, Waiter::Change(ask));
                }
            }
        }
        effects.signal(Signal::Resume(ask));
    }
}

/// Whether the newest release of a service is of these contents.
fn runs_image(store: &Store, service: &Service, image: &str, pin: &ImagePin) -> bool {
    let present = service.pins.get(&service.template);
    let (ImagePin::Digest(text) | ImagePin::LocalId(text)) = pin;
    let id = text.rsplit_once('@').map_or(text.as_str(), |(_, digest)| digest);
    if let (Some(ImagePin::Digest(_)), ImagePin::LocalId(_), false) = (present, pin, tells_registry(image)) {
        // A registry was asked for what only the nodes have, and the others looked for it
        // there.
        return false;
    }
    let is_pinned = present.is_some_and(|present| {
        let (ImagePin::Digest(text) | ImagePin::LocalId(text)) = present;
        text.ends_with(id)
    });
    // Ids are those of an image store; the node that was asked runs the service, if any does.
    let runs = |task: &Task| task.template == service.template && &*task.observed.image == id;
    // Without replicas of it nobody has asked what the tag means: the first one will. All may
    // have been skipped, and a second release would be where a rollback leads.
    let is_untried = || {
        let mut tasks = store.tasks_of_service(service.id);
        service.is_rolled_out() && !tasks.any(|task| service.is_current(task.template))
    };
    let is_open = present.is_none() && (service.spec.mode == Mode::Replicated(0) || is_untried());
    is_pinned
        || is_open
        || service.spec.template.container.image.ends_with(id)
        || store.tasks_of_service(service.id).any(|task| task.is_active() && runs(task))
}

/// The node that says what a deployment's tag means now, where no declared registry does: one
/// of the service's, which knows what its own containers run, or else any.
pub(super) fn node_to_be_asked(store: &Store, agents: &Agents, request: &Request) -> Option<(u64, String)> {
    let Request::Deploy { service, image, .. } = request else { return None };
    let service = store.resolve_service(service).ok()?;
    let again = deployed_again(store, request).is_some();
    let by_default = !tells_registry(image) && store.registry_of(image).is_some();
    if names_contents(image) || !(again || by_default) {
        return None;
    }

    let has_image = |task: &&Task| task.observed.is_healthy() || task.observed.state == TaskState::Completed;
    let mut tasks: Vec<&Task> = store.tasks_of_service(service.id).filter(has_image).collect();
    // A node that runs another build may not have got the newest one.
    if let Some(ImagePin::LocalId(id)) = service.pins.get(&service.template) {
        tasks.sort_by_key(|task| *task.observed.image != **id);
    }
    let nodes = tasks.into_iter().filter_map(|task| task.node).chain(agents.connected_nodes());
    let mut able = nodes.filter(|node| store.node(*node).is_some_and(|node| node.facts.engine_ok));
    Some((able.find_map(|node| agents.connection_of(Some(node)))?, image.clone()))
}

/// The service and the image, if the request deploys the image that it has.
pub(crate) fn deployed_again<'s, 'a>(
    store: &'s Store,
    request: &'a Request,
) -> Option<(&'s Service, &'a str)> {
    let Request::Deploy { service, image, .. } = request else { return None };
    let service: &Service = store.resolve_service(service).ok()?;
    service.spec.template.container.has_image(image).then_some((service, image))
}
