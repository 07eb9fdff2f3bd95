//! A deployment of a tag that the service has already is a release if the tag means something else by
//! now. A declared registry says so ([`registries`](crate::registries)); where there is none, one of
//! the service's nodes is asked, and the deployment waits for it as briefly as for a registry.

use model::{
    message,
    registry::{names_contents, tells_registry},
    request::{ApiError, Request},
    service::{ImagePin, Mode, Service},
    session::ManagerMessage,
    task::{Task, TaskState},
    validate::Problem,
};

use crate::{
    Action, Manager,
    pins::sound,
    query::Ask,
    registries::{DOUBT, FRESH, Open, Topic, Waiter},
    session::State,
};

impl Manager {
    /// Whether a tag that a service has already means something else by now. It was asked for just
    /// before ([`registries`](crate::registries)).
    ///
    /// # Errors
    /// Nobody knows: then nothing is concluded, neither that it runs already nor that it should be
    /// replaced.
    pub(crate) fn is_moved(&self, service: &Service, image: &str) -> Result<bool, ApiError> {
        let registries = self.lead.as_ref().map(|lead| &lead.registries);
        let said = registries.and_then(|said| said.fresh(image, Some(service.id), self.now.mono));
        match said {
            _ if names_contents(image) => Ok(false),
            Some(pin) => Ok(!self.runs(service, image, pin)),
            // Whoever asks again follows what is under way.
            None if service.is_rolling() => Ok(false),
            None => {
                let why = registries.and_then(|said| said.doubt(image, self.now.mono));
                let why = why.unwrap_or("no node is connected that could be asked");
                let message = message!(TagUnresolved { service: service.spec.name, image, detail: why });
                Err(vec![Problem { path: "image".into(), message }].into())
            }
        }
    }

    /// Whether the newest release of a service is of these contents.
    fn runs(&self, service: &Service, image: &str, pin: &ImagePin) -> bool {
        let present = service.pins.get(&service.template);
        let (ImagePin::Digest(text) | ImagePin::LocalId(text)) = pin;
        let id = text.rsplit_once('@').map_or(text.as_str(), |(_, digest)| digest);
        if let (Some(ImagePin::Digest(_)), ImagePin::LocalId(_), false) =
            (present, pin, tells_registry(image))
        {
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
            let mut tasks = self.store.tasks_of_service(service.id);
            service.is_rolled_out() && !tasks.any(|task| service.is_current(task.template))
        };
        let is_open = present.is_none() && (service.spec.mode == Mode::Replicated(0) || is_untried());
        is_pinned
            || is_open
            || service.spec.template.container.image.ends_with(id)
            || self.store.tasks_of_service(service.id).any(|task| task.is_active() && runs(task))
    }

    /// The node that says what a deployment's tag means now, where no declared registry does: one
    /// of the service's, which knows what its own containers run, or else any.
    pub(crate) fn node_to_be_asked(&self, request: &Request) -> Option<(u64, String)> {
        let Request::Deploy { service, image, .. } = request else { return None };
        let service = self.store.resolve_service(service).ok()?;
        let again = self.deployed_again(request).is_some();
        let by_default = !tells_registry(image) && self.store.registry_of(image).is_some();
        if names_contents(image) || !(again || by_default) {
            return None;
        }
        let sessions = &self.sessions;
        let is_open = |connection: &u64| {
            let session = sessions.by_connection.get(connection);
            session.is_some_and(|session| matches!(session.state, State::Open(_)))
        };
        let has_image =
            |task: &&Task| task.observed.is_healthy() || task.observed.state == TaskState::Completed;
        let mut tasks: Vec<&Task> = self.store.tasks_of_service(service.id).filter(has_image).collect();
        // A node that runs another build may not have got the newest one.
        if let Some(ImagePin::LocalId(id)) = service.pins.get(&service.template) {
            tasks.sort_by_key(|task| *task.observed.image != **id);
        }
        let tasks = tasks.into_iter();
        let theirs = tasks.filter_map(|task| sessions.by_node.get_key_value(&task.node?));
        let (_, connection) = theirs.chain(&sessions.by_node).find(|(node, connection)| {
            is_open(connection) && self.store.node(**node).is_some_and(|node| node.facts.engine_ok)
        })?;
        Some((*connection, image.clone()))
    }

    /// The service and the image, if the request deploys the image that it has.
    pub(crate) fn deployed_again<'a>(&self, request: &'a Request) -> Option<(&Service, &'a str)> {
        let Request::Deploy { service, image, .. } = request else { return None };
        let service: &Service = self.store.resolve_service(service).ok()?;
        service.spec.template.container.has_image(image).then_some((service, image))
    }

    pub(crate) fn ask_node(&mut self, connection: u64, image: String, ask: Ask) {
        let job = self.next_id();
        // The node asks a registry in turn; less than any client waits.
        let until = self.now.mono + self.config.knobs.pin_patience * 2;
        let registry = self.store.default_registry();
        // An image that was only built or loaded on the nodes needs no answer of a registry.
        let current = self.deployed_again(&ask.request).is_some_and(|(service, _)| {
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
        let message = ManagerMessage::ResolveImage { image, registry, current };
        self.act(Action::SendAgent { connection, message });
    }

    /// A node says what an image means; deployments may wait for that.
    pub(crate) fn node_said(&mut self, connection: u64, image: &str, outcome: &Result<ImagePin, String>) {
        let Some(lead) = &self.lead else { return };
        let asked = |open: &Open| open.node == Some(connection) && open.image.as_deref() == Some(image);
        let open = lead.registries.open.iter().filter(|(_, open)| asked(open));
        let jobs: Vec<u64> = open.map(|(job, _)| *job).collect();
        for job in jobs {
            self.node_answered(job, outcome.clone());
        }
    }

    pub(crate) fn node_answered(&mut self, job: u64, outcome: Result<ImagePin, String>) {
        let now = self.now.mono;
        let default = self.store.default_registry();
        let Some(lead) = &mut self.lead else { return };
        let Some(Open { image: Some(image), waiter: Waiter::Change(ask), .. }) =
            lead.registries.open.remove(&job)
        else {
            return;
        };
        if !self.queries.is_open(ask.handle) {
            return;
        }
        match outcome.and_then(|pin| sound(&image, pin, &default)) {
            Ok(pin) => {
                if let Request::Deploy { service, .. } = &ask.request
                    && let Ok(service) = self.store.resolve_service(service)
                {
                    lead.registries.fresh.insert((image, Some(service.id)), (pin, now + FRESH));
                }
            }
            Err(why) => {
                // The tag may have been moved since the answer before.
                lead.registries.forget(&image);
                lead.registries.doubted.insert(image.clone(), (why, now + DOUBT));
                let registry = self.store.registry_of(&image).filter(|_| !tells_registry(&image));
                if let Some(registry) = registry.map(|registry| registry.spec.clone()) {
                    let topic = Topic { registry, image: Some(image), signatures: false };
                    return self.ask_registry(topic, Waiter::Change(ask));
                }
            }
        }
        self.carry_on(*ask);
    }
}
