//! Asks registries and nodes about the images of a stack before it is admitted: whether they exist, who has signed
//! them, and whether their tags have moved.

use std::{collections::BTreeSet, sync::Arc};

use control::stack::{Facts, Refused, live, of_files, of_removal};
use model::{
    cluster::Object,
    id::ServiceId,
    message,
    registry::names_contents,
    request::{ApiError, Request},
    service::{RolloutState, Service},
    stack::{StackAction, StackObject, StackObjectKind, StackService},
    status::Message,
};
use store::Store;

use crate::{api::Parts, effects::ask::Ask, raft::Raft};

/// Questions of one request at a time, so that other changes have room.
const MAX_OPEN: usize = 48;

#[derive(Default)]
pub(super) struct Lookups(Vec<Lookup>);

struct Lookup {
    object: StackObject,
    image: String,
    /// The ordinary request for which the same question would be asked.
    request: Request,
    state: State,
}

enum State {
    Due,
    Open,
    /// Nobody had to be asked, or nobody could be.
    Skipped,
    Answered,
    Refused(ApiError),
}

impl Lookups {
    pub(super) fn new(raft: &Raft, ask: &Ask) -> Self {
        let Request::Stack(request) = &ask.request else { return Self::default() };
        let StackAction::Deploy { spec, .. } = &request.action else { return Self::default() };
        let (store, name) = (raft.store(), &request.name);
        let stack = live::find(store, name);
        let empty = of_removal(name, stack.as_deref(), &ask.identity, raft.cluster_time());
        let draft = of_files(store, stack.as_deref(), empty, spec, &Facts::default());
        let services = draft
            .services
            .iter()
            .map(|wanted| of_service(wanted, live::service(store, name, &wanted.spec.name)));
        let crons = draft.crons.iter().map(|cron| Lookup {
            object: StackObjectKind::Cron.named(&cron.name),
            image: cron.job.template.container.image.clone(),
            request: Request::put(Object::Cron(Arc::clone(cron))),
            state: State::Due,
        });
        Self(services.chain(crons).collect())
    }

    pub(super) fn is_done(&self) -> bool {
        !self.0.iter().any(|lookup| matches!(lookup.state, State::Due | State::Open))
    }

    /// Sends as many questions as there is room for.
    pub(super) fn ask(&mut self, parts: &mut Parts<'_>, ask: &Ask) {
        let mut open = self.0.iter().filter(|lookup| matches!(lookup.state, State::Open)).count();
        for lookup in self.0.iter_mut().filter(|lookup| matches!(lookup.state, State::Due)) {
            if open == MAX_OPEN {
                return;
            }
            let question = Ask {
                identity: ask.identity.clone(),
                request: lookup.request.clone(),
                is_preview: true,
                origin: ask.origin.clone(),
                ..*ask
            };
            let unasked = parts.images.resolve_image_first(
                parts.raft,
                parts.effects,
                parts.pki,
                parts.agents,
                question,
            );
            open += usize::from(unasked.is_none());
            lookup.state = if unasked.is_none() { State::Open } else { State::Skipped };
        }
    }

    pub(super) fn on_answer(&mut self, request: &Request, refusal: Option<ApiError>) {
        if let Some(lookup) =
            self.0.iter_mut().find(|lookup| matches!(lookup.state, State::Open) && lookup.request == *request)
        {
            lookup.state = refusal.map_or(State::Answered, State::Refused);
        }
    }

    /// The first new image that its registry does not have.
    pub(super) fn refusal(&self) -> Option<Refused> {
        self.0.iter().find_map(|lookup| match &lookup.state {
            State::Refused(error) if !lookup.is_of_tag() => {
                Some(Refused { object: lookup.object.clone(), error: error.clone() })
            }
            _ => None,
        })
    }

    /// What the answers say of the services' images. `notes` gets a warning for each tag that nobody could check.
    pub(super) fn facts(&self, parts: &Parts<'_>, notes: &mut Vec<Message>) -> Facts {
        let (store, mut facts): (&Store, _) = (parts.raft.store(), Facts::default());
        let mut answered = BTreeSet::new();
        for lookup in self.0.iter().filter(|lookup| lookup.object.kind == StackObjectKind::Service) {
            let (name, image) = (&lookup.object.name, &lookup.image);
            let live = store.service_by_name(name).filter(|_| lookup.is_of_tag());
            answered.extend(matches!(lookup.state, State::Answered).then_some(image));
            // An answer from before this request may be older than the last push.
            let pin = parts.images.just_said(parts.raft, live.map_or(ServiceId(0), |live| live.id), image);
            facts.pins.extend(pin.filter(|_| answered.contains(image)).map(|pin| (name.clone(), pin)));
            let is_moved = match (&lookup.state, live) {
                (_, None) => continue,
                (State::Refused(error), _) => Err(error.clone()),
                (_, Some(live)) => parts.images.is_moved(parts.raft, live, image),
            };
            match is_moved {
                Ok(is_moved) => facts.moved.extend(is_moved.then(|| name.clone())),
                Err(error) => notes.push(message!(TagNotChecked { service: name }).because(error.message)),
            }
        }
        facts
    }
}

impl Lookup {
    /// Whether it asks what the tag of a live service means now.
    fn is_of_tag(&self) -> bool {
        matches!(self.request, Request::Deploy { .. })
    }
}

fn of_service(wanted: &StackService, live: Option<&Service>) -> Lookup {
    let (spec, container) = (wanted.spec.clone(), &wanted.spec.template.container);
    let (image, request) = match live.filter(|live| live.job.is_some() == spec.job.is_some()) {
        Some(live) if may_have_moved(live, wanted) => {
            let image = wanted.file_image.clone();
            (image.clone(), Request::Deploy { service: live.id.to_string(), image, note: Box::default() })
        }
        Some(live) => {
            let (service, expected) = (live.id.to_string(), live.generation);
            (container.image.clone(), Request::UpdateService { service, expected, spec, keeps_image: false })
        }
        None => (container.image.clone(), Request::CreateService(spec)),
    };
    Lookup { object: StackObjectKind::Service.named(&wanted.spec.name), image, request, state: State::Due }
}

/// Whether a service keeps the tag of the Compose files, and has contents for it that may be outdated.
fn may_have_moved(live: &Service, wanted: &StackService) -> bool {
    let (present, tag) = (&live.spec.template.container, &wanted.file_image);
    let is_pinned = !present.signatures.is_empty() || live.pins.contains_key(&live.template);
    // It may have lacked an image that exists by now.
    let is_paused = live.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Paused);
    (is_pinned || is_paused)
        && !names_contents(tag)
        && present.has_image(tag)
        && wanted.spec.template.container.has_image(tag)
}
