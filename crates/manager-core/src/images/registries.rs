//! What declared registries say: whether a login is right, whether an image is there, what its tag means now.
//!
//! The leader asks, through its shell, and only registries that were declared. A change that brings a new image waits for the
//! answer, and is refused when the registry does not know the image; nobody has to find that out from a rollout. A registry that
//! is down, slow or refuses the login holds nothing up: after a bounded time everything goes on as if it were not declared,
//! with what the nodes have and know. Only signatures that a policy asks for are as good as not there while nobody can read them.
//!
//! A deployment of a tag that the service has already waits as well: it is one only if the tag
//! means something else by now. Where no declared registry can say that, one of the service's nodes
//! is asked.
//!
//! All of it is soft: a new leader asks again.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use model::{
    cluster::{Object, ObjectKind},
    id::ServiceId,
    message,
    registry::{DefaultRegistry, ImageName, RegistrySpec, names_contents, tells_registry},
    request::{ApiError, ErrorCode, RegistrySaid, Request, Response, Waiting},
    service::{ImagePin, ServiceSpec, container::PullPolicy},
    status::SubjectKind,
    time::{ClusterTime, Instant},
    validate::Problem,
};
use store::Store;

use crate::{
    Action, RegistryAnswer, RegistryQuestion, RegistryRefusal, RegistryRequest, RegistryResponse,
    agents::Agents,
    effects::{Effects, Signal, ask::Ask},
    images::{
        Images,
        pins::{Resolution, sound},
        signatures::Finding,
        tags::node_to_be_asked,
    },
    pki::Pki,
    raft::Raft,
};

/// Questions under way at once; what comes beyond goes on unasked.
const MAX_OPEN: usize = 64;
/// Signatures are read with so many times the patience that a digest is.
const SIGNATURES_TAKE: u32 = 2;
/// An answer to a change is still right when its tasks are sent out; later the tag may have moved.
pub(super) const FRESH: Duration = Duration::from_secs(30);
/// So long an image is not asked for again whose registry could not say what it means: the nodes are asked.
pub(super) const DOUBT: Duration = Duration::from_secs(30);

/// Who waits for an answer.
pub(crate) enum Waiter {
    /// A change that brings an image, or a registry.
    Change(Box<Ask>),
    /// Templates whose tag's meaning is wanted.
    Pin,
}

/// What a registry is asked about.
pub(crate) struct Topic {
    pub(super) registry: RegistrySpec,
    /// `None`: its login.
    pub(super) image: Option<String>,
    /// Who signed it is asked too.
    pub(super) signatures: bool,
}

pub(crate) struct Open {
    /// The registry; empty where a node is asked.
    pub(super) host: String,
    /// The connection of the node that is asked instead of a registry.
    pub(super) node: Option<u64>,
    pub(super) image: Option<String>,
    pub(super) signatures: bool,
    pub(super) waiter: Waiter,
    pub(super) until: Instant,
}

/// What is asked, and what was said lately.
#[derive(Default)]
pub(crate) struct Registries {
    pub(super) open: BTreeMap<u64, Open>,
    said: BTreeMap<String, RegistrySaid>,
    /// By host: since when it refuses the login for a repository that services have had images of.
    denied: BTreeMap<String, ClusterTime>,
    /// What images mean, and until when that is taken for true. A registry's answer holds for all
    /// services (`None`), a node's for the one that it was asked about.
    pub(super) fresh: BTreeMap<(String, Option<ServiceId>), (ImagePin, Instant)>,
    /// Images of which nobody could say what they mean, why, and until when that is taken for true.
    pub(super) doubted: BTreeMap<String, (String, Instant)>,
    /// What was said of images' signatures, by the names that were asked for.
    findings: BTreeMap<String, (Finding, Instant)>,
}

impl Registries {
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.open.values().map(|open| open.until).min()
    }

    /// The declarations changed: what was not known may be now, and a name that tells no registry
    /// may mean another one's image.
    pub(super) fn on_declaration_changed(&mut self, default: &DefaultRegistry) {
        self.doubted.clear();
        self.fresh.retain(|(image, _), (pin, _)| sound(image, pin.clone(), default).is_ok());
    }

    /// What was said last, and just now, of the image of a service.
    pub(crate) fn fresh(&self, image: &str, service: Option<ServiceId>, now: Instant) -> Option<&ImagePin> {
        let said = [None, service].into_iter().filter_map(|of| self.fresh.get(&(image.to_owned(), of)));
        said.filter(|(_, until)| *until > now).max_by_key(|(_, until)| *until).map(|(pin, _)| pin)
    }

    /// What was said of an image holds no more, whoever said it.
    pub(super) fn forget(&mut self, image: &str) {
        self.fresh.retain(|(of, _), _| of != image);
    }

    /// What was said just now of the signatures of an image, by a name that does.
    pub(super) fn finding(&self, mut does: impl FnMut(&str) -> bool, now: Instant) -> Option<&Finding> {
        let mut fresh = self.findings.iter().filter(|(_, (_, until))| *until > now);
        fresh.find(|(asked, _)| does(asked)).map(|(_, (finding, _))| finding)
    }

    /// Why nobody could say just now what an image means.
    pub(super) fn doubt(&self, image: &str, now: Instant) -> Option<&str> {
        self.doubted.get(image).filter(|(_, until)| *until > now).map(|(why, _)| why.as_str())
    }

    fn forget_old(&mut self, now: Instant) {
        self.fresh.retain(|_, (_, until)| *until > now);
        self.doubted.retain(|_, (_, until)| *until > now);
        self.findings.retain(|_, (_, until)| *until > now);
    }
}

/// Whether a kept release has a digest of an image's repository.
fn has_given(store: &Store, image: &str) -> bool {
    let repository = pinned(store.default_registry().complete(image).as_deref().unwrap_or(image), "");
    let mut pins = store.services().flat_map(|service| service.pins.values());
    pins.any(|pin| matches!(pin, ImagePin::Digest(it) if it.starts_with(&repository)))
}

/// The error for a change whose registry has refused a question. `None`: the change goes on.
fn refusal_of_change(
    effects: &mut Effects,
    host: &str,
    image: Option<String>,
    signatures: bool,
    refusal: RegistryRefusal,
) -> Option<ApiError> {
    match (refusal, image) {
        (RegistryRefusal::Missing(why), Some(image)) => {
            let message = message!(ImageNotInRegistry { host, image, detail: why });
            Some(vec![Problem { path: "image".into(), message }].into())
        }
        // The policies that ask for signatures refuse the change, and say why there are none.
        (_, Some(_)) if signatures => None,
        (refusal, Some(image)) => {
            effects.notice(format!(
                "registry {host} could not say whether it has {image}: {refusal}; it is brought all the same, \
                 and the nodes find out"
            ));
            None
        }
        (refusal, None) => {
            Some(ApiError::new(ErrorCode::Invalid, message!(RegistryRefused { host, refusal })))
        }
    }
}

impl Images {
    /// Holds back a change that brings a new image or registry until the registry or a node has answered.
    /// Returns the change if nobody has to be asked.
    pub(crate) fn resolve_image_first(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &Agents,
        ask: Ask,
    ) -> Option<Ask> {
        // A client gives one try less time than signatures may take: its next one gets the answer.
        let open = self.lead.iter_mut().flat_map(|lead| lead.registries.open.values_mut());
        let mut waiting = open.filter_map(|open| match &mut open.waiter {
            Waiter::Change(ask) => Some(ask),
            Waiter::Pin => None,
        });
        let is_same = |it: &Ask| {
            ask.request_id.is_some()
                && (it.request_id, &it.identity, &it.request) == (ask.request_id, &ask.identity, &ask.request)
        };
        if let Some(former) = waiting.find(|it| is_same(it) && !effects.is_open(it.handle)) {
            **former = ask;
            return None;
        }
        let (topic, node) =
            (self.to_be_asked(raft, &ask.request), node_to_be_asked(raft.store(), agents, &ask.request));
        if self.lead.as_ref().is_none_or(|lead| lead.registries.open.len() >= MAX_OPEN) {
            return Some(ask);
        }
        match (topic, node) {
            (Some(topic), _) => self.ask_registry(raft, effects, pki, topic, Waiter::Change(Box::new(ask))),
            (None, Some((connection, image))) => self.ask_node(raft, effects, pki, connection, image, ask),
            (None, None) => return Some(ask),
        }
        None
    }

    /// The registry that has to say something about a change, and what it is asked.
    fn to_be_asked(&self, raft: &Raft, request: &Request) -> Option<Topic> {
        let about = |image: String, signatures| {
            let registry = raft.store().registry_of(&image)?.spec.clone();
            Some(Topic { registry, image: Some(image), signatures })
        };
        if let Some(image) = self.unsigned_image(raft, request) {
            return about(image, true);
        }
        let brings = |spec: &ServiceSpec, old: Option<&ServiceSpec>| {
            let image = &spec.template.container.image;
            let known = old.is_some_and(|old| old.template.container.has_image(image));
            // A name without a registry is the nodes' first, whatever the default registry has. With a pull secret, the
            // cluster's login may not see the image.
            let asked = !known
                && spec.pull_secret.is_none()
                && tells_registry(image)
                && spec.template.container.pull != PullPolicy::Never;
            asked.then(|| image.clone())
        };
        let stored = |reference: &str| raft.store().resolve_service(reference).ok();
        let image = match request {
            Request::Put { object: Object::Registry(spec), check: true, .. } => {
                return Some(Topic { registry: (**spec).clone(), image: None, signatures: false });
            }
            Request::CreateService(spec) => brings(spec, None),
            Request::UpdateService { service, spec, .. } => {
                brings(spec, stored(service).map(|service| &*service.spec))
            }
            Request::Deploy { service, image, .. } => {
                let spec = &stored(service)?.spec;
                let container = &spec.template.container;
                let same = container.has_image(image) && names_contents(image);
                let asked = !same
                    && spec.pull_secret.is_none()
                    && tells_registry(image)
                    && container.pull != PullPolicy::Never;
                asked.then(|| image.clone())
            }
            _ => None,
        }?;
        about(image, false)
    }

    /// Asks what a tag means, if its registry is declared and lately knew an answer.
    pub(super) fn resolve_at_registry(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        image: &str,
    ) -> bool {
        let now = raft.now().mono;
        let Some(registry) = raft.store().registry_of(image).map(|registry| registry.spec.clone()) else {
            return false;
        };
        let Some(lead) = &self.lead else { return false };
        // A manager that lacks the data key still can ask nodes.
        if pki.registry_login(raft, &registry).is_err() {
            return false;
        }
        if lead.registries.doubt(image, now).is_some() || lead.registries.open.len() >= MAX_OPEN {
            return false;
        }
        let same = |open: &Open| matches!(open.waiter, Waiter::Pin) && open.image.as_deref() == Some(image);
        if !lead.registries.open.values().any(same) {
            let topic = Topic { registry, image: Some(image.to_owned()), signatures: false };
            self.ask_registry(raft, effects, pki, topic, Waiter::Pin);
        }
        true
    }

    pub(super) fn ask_registry(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        topic: Topic,
        waiter: Waiter,
    ) {
        let Topic { registry, image, signatures } = topic;
        let job = effects.next_id();
        let until = raft.now().mono + registry_patience(raft, signatures);
        let host = registry.host.clone();
        let complete = image.as_deref().and_then(|image| completed_name(raft.store(), image));
        let place = complete.as_deref().and_then(ImageName::parse);
        let place = place.map(|name| (name.repository(), name.reference.to_owned()));
        let wish = match place {
            Some((repository, reference)) if signatures => {
                RegistryRequest::Signatures { repository, reference }
            }
            Some((repository, reference)) => RegistryRequest::Digest { repository, reference },
            None => RegistryRequest::LogIn,
        };
        let opened = pki.open_registry(raft, &registry);
        let Some(lead) = &mut self.lead else { return };
        let open = Open { host, node: None, image, signatures, waiter, until };
        lead.registries.open.insert(job, open);
        let registry = match opened {
            Ok(registry) => registry,
            Err(error) => {
                let why = format!("its login cannot be opened: {error}");
                return effects.signal(Signal::RegistryUnreachable { job, why });
            }
        };
        effects.act(Action::AskRegistry { job, question: Box::new(RegistryQuestion { registry, wish }) });
    }

    pub(crate) fn on_registry_answered(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,

        pki: &Pki,
        agents: &mut Agents,
        job: u64,
        answer: RegistryAnswer,
    ) {
        let store = raft.store();
        let (now, at) = (raft.now().mono, raft.cluster_time());
        let default = store.default_registry();
        let Some(lead) = &mut self.lead else { return };
        let Some(open) = lead.registries.open.remove(&job) else { return };
        let Open { host, image, signatures, waiter, .. } = open;
        // An image that it does not know says nothing against the registry.
        let problem = match &answer {
            Ok(_) | Err(RegistryRefusal::Missing(_)) => None,
            Err(refusal) => Some(refusal.to_string()),
        };
        match (&answer, &image) {
            // It answers so to a mistyped name too.
            (Err(RegistryRefusal::Denied(_)), Some(image)) if has_given(store, image) => {
                lead.registries.denied.entry(host.clone()).or_insert(at);
            }
            (Ok(_), _) => drop(lead.registries.denied.remove(&host)),
            (Err(_), _) => {}
        }
        // A login that is refused says nothing of one that is declared.
        let is_declared = store.registries().iter().any(|it| it.spec.host == host);
        if image.is_some() || problem.is_none() || !is_declared {
            lead.registries.said.insert(host.clone(), RegistrySaid { at, problem });
        }
        lead.registries.forget_old(now);
        if let Some(image) = image.as_ref().filter(|_| signatures) {
            let finding = match &answer {
                Ok(RegistryResponse::Signatures(digest, found)) => Ok((digest.clone(), found.clone())),
                Ok(_) => Err("it told nothing of signatures".to_owned()),
                Err(refusal) => Err(refusal.to_string()),
            };
            lead.registries.findings.insert(image.clone(), (finding, now + FRESH));
        }
        let answer = answer.map(|word| match (&image, word) {
            (Some(image), RegistryResponse::Digest(digest) | RegistryResponse::Signatures(digest, _)) => {
                let complete = default.complete(image);
                Some(ImagePin::Digest(pinned(complete.as_deref().unwrap_or(image), &digest)))
            }
            (None, _) | (_, RegistryResponse::Accepted) => None,
        });
        match (&image, &answer) {
            (Some(image), Ok(Some(pin))) => {
                lead.registries.forget(image);
                lead.registries.fresh.insert((image.clone(), None), (pin.clone(), now + FRESH));
                // That a node did not know it must not keep the next question from the registry.
                lead.registries.doubted.remove(image);
            }
            (Some(image), Err(refusal)) => {
                lead.registries.forget(image);
                lead.registries.doubted.insert(image.clone(), (refusal.to_string(), now + DOUBT));
            }
            _ => {}
        }
        match (waiter, answer) {
            (Waiter::Change(ask), _) if !effects.is_open(ask.handle) => {}
            (Waiter::Change(ask), Ok(_)) => {
                // A tag that turned out to be of another image has signatures of its own.
                match self.to_be_asked(raft, &ask.request).filter(|topic| topic.signatures && !signatures) {
                    Some(topic) => self.ask_registry(raft, effects, pki, topic, Waiter::Change(ask)),
                    None => effects.signal(Signal::Resume(ask)),
                }
            }
            (Waiter::Change(ask), Err(refusal)) => {
                let signal = match refusal_of_change(effects, &host, image, signatures, refusal) {
                    Some(error) => Signal::Refuse { ask, error: Box::new(error) },
                    None => Signal::Resume(ask),
                };
                effects.signal(signal);
            }
            (Waiter::Pin, Ok(None)) => {}
            (Waiter::Pin, Ok(Some(pin))) => {
                let resolution =
                    Resolution { from: None, image: &image.unwrap_or_default(), outcome: Ok(pin) };
                self.on_image_resolved(raft, effects, pki, agents, resolution);
            }
            (Waiter::Pin, Err(refusal)) => {
                let image = image.unwrap_or_default();
                effects.notice(format!(
                    "registry {host} could not say what \"{image}\" means: {refusal}; a node is asked"
                ));
                self.ask_nodes_instead(raft.store(), agents, &image);
            }
        }
    }

    /// Nobody waits longer than the patience for a registry, whatever the shell does.
    pub(crate) fn expire_registries(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,

        pki: &Pki,
        agents: &mut Agents,
    ) {
        let now = raft.now().mono;
        let Some(lead) = &self.lead else { return };
        let open = lead.registries.open.iter();
        let late: Vec<(u64, bool, bool)> = open
            .filter(|(_, open)| open.until <= now)
            .map(|(job, open)| (*job, open.signatures, open.node.is_some()))
            .collect();
        for (job, signatures, of_node) in late {
            if of_node {
                self.node_answered(
                    raft,
                    effects,
                    pki,
                    job,
                    Err("the node that was asked does not answer".into()),
                );
                continue;
            }
            let why = format!("it did not answer within {} s", registry_patience(raft, signatures).as_secs());
            self.on_registry_answered(
                raft,
                effects,
                pki,
                agents,
                job,
                Err(RegistryRefusal::Unreachable(why)),
            );
        }
    }

    /// The lead ends: who waits for a registry's word asks the next leader.
    pub(super) fn end_registries(&mut self, effects: &mut Effects) {
        let Some(lead) = &mut self.lead else { return };
        for (_, open) in std::mem::take(&mut lead.registries.open) {
            if let Waiter::Change(ask) = open.waiter {
                let message = message!(LeaderChanged);
                effects.reply(ask.handle, Err(ApiError::new(ErrorCode::Unavailable, message)));
            }
        }
    }

    /// Registries that have begun to refuse the login.
    pub(crate) fn registries_waiting(&self, store: &Store) -> impl Iterator<Item = Waiting> {
        self.lead.iter().flat_map(|lead| &lead.registries.denied).filter_map(|(host, since)| {
            store.registries().iter().find(|it| it.spec.host == *host)?;
            let why = message!(RegistryLoginRefused);
            Some(Waiting::new(SubjectKind::Cluster.named(format!("registry {host}")), why, *since))
        })
    }

    /// A list of objects; of registries with what each said to this leader.
    pub(crate) fn list_objects(&self, raft: &Raft, kind: ObjectKind) -> Response {
        let mut list = raft.present().list(kind);
        if let (Response::Registries(views), Some(lead)) = (&mut list, &self.lead) {
            views.iter_mut().for_each(|view| view.said = lead.registries.said.get(&view.host).cloned());
        }
        list
    }
}

/// For one answer. Signatures take several.
fn registry_patience(raft: &Raft, signatures: bool) -> Duration {
    raft.config().knobs.registry_patience * if signatures { SIGNATURES_TAKE } else { 1 }
}

/// An image's name with its registry; `None`: only nodes can have it.
fn completed_name(store: &Store, image: &str) -> Option<String> {
    store.default_registry_for(image).complete(image).map(Cow::into_owned)
}

/// An image's name with its contents in place of its tag.
fn pinned(image: &str, digest: &str) -> String {
    let name = image.split('@').next().unwrap_or(image);
    let name = match name.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => name,
    };
    format!("{name}@{digest}")
}
