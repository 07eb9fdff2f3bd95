//! What a tag means, asked once: its registry says what the image is, or, where that is not declared or cannot be asked, the first
//! node that is to run the template. The answer goes into the log, and every node then runs the same contents.
//!
//! An image whose name tells no registry is first of all the nodes': the default registry, if there
//! is one, is asked when the node does not have it.
//!
//! A release that neither names an image nor deploys one keeps the image of the one before. So does
//! any release with the same tag when the registry refuses or is
//! away, and so does a cron's next run.
//!
//! Only tasks that have not begun anywhere wait for the answer, and not for long: a registry that is down must not keep
//! services down whose images are on the nodes. A question that came to nothing is asked again, ever more rarely, and then
//! nobody waits for it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use model::{
    command::Command,
    id::{NodeId, ServiceId},
    node::session::ManagerMessage,
    registry::{DefaultRegistry, ImageName, is_digest, names_contents, tells_registry},
    service::{ImagePin, Service, TaskTemplate, TemplateVersion, task::Task},
    time::Instant,
};
use store::Store;

use crate::{
    Action,
    agents::{Agents, dispatch::PinState},
    effects::{Effects, proposals::Purpose},
    images::{Images, logins::own_login},
    pki::Pki,
    raft::Raft,
};

pub(crate) type Key = (ServiceId, TemplateVersion);

/// Ids of one image that a node is told, besides the pin: there are two kinds of image stores, and
/// people who build on each node.
pub(crate) const MAX_IDS: usize = 4;
/// The pause after the first failure; it doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// A registry that was down for a day is asked within minutes after it is back, and seldom enough until then.
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// One question; `failures` counts the answers that said nothing.
#[derive(Clone, Copy)]
enum Ask {
    /// To be asked of the next node that is told of the template.
    Due { failures: u32 },
    /// Asked, a node or else its registry, and not given up before this time.
    Waiting { connection: Option<u64>, until: Instant, failures: u32 },
    /// Not asked again before this time.
    Failed { again: Instant, failures: u32 },
}

/// What was asked, by template.
#[derive(Default)]
pub(crate) struct Pins {
    asked: BTreeMap<Key, Ask>,
    /// What a node has answered while a [newer one](Manager::ask_newer_node) is asked.
    first_answers: BTreeMap<Key, ImagePin>,
    /// Services that have changed and whose template has no pin.
    changed: BTreeSet<ServiceId>,
    /// Read once for all new tasks of one state, which is that of the log's index `seen_at`.
    seen: BTreeMap<Key, Seen>,
    seen_at: u64,
}

/// The ids of an image other than its pin, each with the nodes that have run it.
type Seen = BTreeMap<Arc<str>, BTreeSet<NodeId>>;

impl Pins {
    /// A service changed: what it no longer has, or has the answer to, is forgotten.
    pub(super) fn service_changed(&mut self, id: ServiceId, store: &Store) {
        let service = store.service(id);
        self.changed.extend(service.filter(|it| !it.pins.contains_key(&it.template)).map(|it| it.id));
        self.asked.retain(|(of, template), _| {
            *of != id
                || service.is_some_and(|service| {
                    service.template_of(*template).is_some() && !service.pins.contains_key(template)
                })
        });
        self.first_answers.retain(|key, _| self.asked.contains_key(key));
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.asked.values().filter_map(Ask::deadline).min()
    }
}

impl Ask {
    fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Due { .. } => None,
            Self::Waiting { until: at, .. } | Self::Failed { again: at, .. } => Some(*at),
        }
    }

    fn failures(&self) -> u32 {
        match self {
            Self::Due { failures } | Self::Waiting { failures, .. } | Self::Failed { failures, .. } => {
                *failures
            }
        }
    }
}

/// Linear in the service's tasks; empty for an image of a registry.
fn ids_seen(store: &Store, (id, template): Key) -> Seen {
    let mut seen = Seen::new();
    let Some(service) = store.service(id) else { return seen };
    let own @ Some(ImagePin::LocalId(pin)) = service.pins.get(&template) else { return seen };
    let ran = |task: &&Task| service.pins.get(&task.template) == own;
    for task in store.tasks_of_service(id).filter(ran) {
        let image = &task.observed.image;
        if **image != **pin && is_digest(image) {
            seen.entry(image.clone()).or_default().extend(task.node);
        }
    }
    seen
}

/// The newest pin of the releases before this one, as far back as they are alike.
fn pin_before(
    service: &Service,
    version: TemplateVersion,
    is_alike: impl Fn(&TaskTemplate) -> bool,
) -> Option<&ImagePin> {
    let template = |version| match service.release(version) {
        Some(release) => Some(&release.spec.template),
        None => service.template_of(version).map(|template| &**template),
    };
    let before = (1..version.0).rev().map(TemplateVersion);
    before
        .take_while(|version| template(*version).is_some_and(&is_alike))
        .find_map(|version| service.pins.get(&version))
}

/// The image that a release takes over: whoever changes a variable or rotates a password has not asked
/// for another one.
fn pin_kept(service: &Service, version: TemplateVersion) -> Option<ImagePin> {
    let keeps = |version: &TemplateVersion| service.release(*version).is_some_and(|it| it.keeps_image);
    // Earlier ones have no pin yet if they were superseded before any node was asked.
    let mut chain = (2..=version.0).rev().map(TemplateVersion).take_while(keeps);
    let declared = chain.find_map(|later| service.pins.get(&TemplateVersion(later.0 - 1)));
    let own = service.template_of(version)?;
    declared.or_else(|| pin_before(service, version, |other| has_same_contents(own, other))).cloned()
}

/// Whether templates differ at most in their placement, and the values of secrets and configs.
pub(crate) fn has_same_contents(one: &TaskTemplate, other: &TaskTemplate) -> bool {
    let [one, other] = [one, other].map(|template| {
        let mut template = template.clone();
        template.container.files_mut().for_each(|(_, mount)| mount.version = None);
        template
    });
    one.differs_in_placement_at_most(&other)
}

/// What its registry said last of a template's tag: for the release before, or an earlier run of
/// its cron. A node's own tag is no substitute, since pulls by digest do not move it.
fn last_digest(store: &Store, (id, version): Key) -> Option<ImagePin> {
    let service = store.service(id)?;
    let image = &service.template_of(version)?.container.image;
    let has_tag = |template: &TaskTemplate| template.container.image == *image;
    let cron = service.job.as_ref().and_then(|job| store.cron(job.cron.as_ref()?.cron));
    let runs = cron.into_iter().flat_map(|cron| cron.runs.iter().rev());
    let jobs = runs.filter_map(|run| store.service(run.job.as_ref()?.0));
    let of_run =
        || jobs.take_while(|job| has_tag(&job.spec.template)).find_map(|job| job.pins.get(&job.template));
    pin_before(service, version, has_tag)
        .or_else(of_run)
        .filter(|pin| matches!(pin, ImagePin::Digest(_)))
        .cloned()
}

/// After so many failures in a row.
fn pause(failures: u32) -> Duration {
    let doubled = 1u32.checked_shl(failures.saturating_sub(1)).unwrap_or(u32::MAX);
    FIRST_PAUSE.saturating_mul(doubled).min(LONGEST_PAUSE)
}

/// An answer to the question what a tag means.
pub(crate) struct Resolution<'a> {
    /// The connection of the node that answers; `None` for the registry.
    pub(crate) from: Option<u64>,
    pub(crate) image: &'a str,
    pub(crate) outcome: Result<ImagePin, String>,
}

/// The connection of another node to ask, if the node at `from` has answered with the build of an
/// older release, as a workstation does that was off when the next one was loaded. A node that has
/// run the previous release knows better, also if the tag was moved back on purpose.
fn newer_node(store: &Store, agents: &Agents, key: Key, answer: &ImagePin, from: u64) -> Option<u64> {
    let service = store.service(key.0)?;
    let image = &service.template_of(key.1)?.container.image;
    let last = pin_before(service, key.1, |other| other.container.image == *image)?;
    let (ImagePin::LocalId(id), ImagePin::LocalId(last)) = (answer, last) else { return None };
    let is_old = id != last && service.pins.values().any(|pin| pin == answer);
    let ran = store.tasks_of_service(key.0).filter(|task| is_old && *task.observed.image == **last);
    let can_say = |task: &&Task| task.node.and_then(|id| store.node(id)).is_some_and(|it| it.facts.engine_ok);
    let others: Vec<u64> = ran.filter(can_say).filter_map(|task| agents.connection_of(task.node)).collect();
    others.first().copied().filter(|_| !others.contains(&from))
}

impl Images {
    /// Keeps what a registry said when a release was admitted. Its first task may come days later,
    /// after a freeze or from zero replicas, when the tag means an image that nobody has deployed.
    pub(crate) fn pin_as_admitted(&mut self, raft: &Raft, effects: &mut Effects, pki: &Pki) {
        let Some(lead) = &mut self.lead else { return };
        for id in std::mem::take(&mut lead.pins.changed) {
            let Some(service) = raft.store().service(id) else { continue };
            if self.just_said(raft, id, &service.spec.template.container.image).is_some() {
                // With an answer at hand no node is asked.
                self.pin_of(raft, effects, pki, (id, service.template), 0, true);
            }
        }
    }

    /// What a template's tag means. `begun`: what is there does not wait for the answer.
    pub(super) fn pin_of(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        key: Key,
        connection: u64,
        begun: bool,
    ) -> PinState {
        let Some(service) = raft.store().service(key.0) else { return PinState::Known(None) };
        if let Some(pin) = service.pins.get(&key.1) {
            return PinState::Known(Some(pin.clone()));
        }
        let image = service.template_of(key.1).map(|template| template.container.image.clone());
        let Some(image) = image.filter(|image| !names_contents(image)) else { return PinState::Known(None) };
        let Some(lead) = &mut self.lead else { return PinState::Known(None) };
        let ask = lead.pins.asked.get(&key).copied().unwrap_or(Ask::Due { failures: 0 });
        if let Ask::Due { failures } = ask {
            let known = pin_kept(service, key.1).or_else(|| self.just_said(raft, key.0, &image));
            let asked_node = known.is_none() && self.ask_for_pin(raft, effects, pki, key, &image, connection);
            let knobs = &raft.config().knobs;
            // A registry that does not answer is given up first, and a node asked instead.
            let patience = match (asked_node, failures) {
                (false, _) => knobs.registry_patience * 2,
                (true, 0) => knobs.pin_patience,
                // No task waits any more, and a node gives a slow registry half a minute.
                (true, _) => knobs.pin_patience * 12,
            };
            let (until, connection) = (raft.now().mono + patience, asked_node.then_some(connection));
            if let Some(lead) = &mut self.lead {
                lead.pins.asked.insert(key, Ask::Waiting { connection, until, failures });
            }
            if let Some(pin) = known {
                let (service, template) = key;
                effects.propose_own(Command::PinImage { service, template, pin }, Purpose::Nobody);
            }
        }
        if begun || ask.failures() > 0 { PinState::Known(None) } else { PinState::Asked }
    }

    /// Under which ids nodes have run a template's image of no registry, those of this node first:
    /// engines with another image store than the one that was asked have another id for it. So a
    /// way back leads to the same image everywhere, whatever its tag means by now.
    /// See `tests/upstream/docker-one-archive-two-image-ids.sh`.
    pub(super) fn ids_of_pin(&mut self, store: &Store, key: Key, node: NodeId) -> Vec<String> {
        let Some(Pins { seen, seen_at, .. }) = self.lead.as_mut().map(|lead| &mut lead.pins) else {
            return Vec::new();
        };
        if std::mem::replace(seen_at, store.applied()) != *seen_at {
            seen.clear();
        }
        let ids = seen.entry(key).or_insert_with(|| ids_seen(store, key));
        let of = |own: bool| ids.iter().filter(move |(_, nodes)| nodes.contains(&node) == own);
        of(true).chain(of(false)).map(|(id, _)| id.to_string()).take(MAX_IDS).collect()
    }

    /// Has somebody asked what a tag means. Whether it was a node.
    fn ask_for_pin(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        key: Key,
        image: &str,
        connection: u64,
    ) -> bool {
        let login =
            raft.store().service(key.0).and_then(|service| own_login(raft, pki, &service.spec, image));
        if login.is_none() && tells_registry(image) && self.resolve_at_registry(raft, effects, pki, image) {
            return false;
        }
        let (registry, current) =
            (raft.store().default_registry_for(image), last_digest(raft.store(), key).is_some());

        let message = ManagerMessage::ResolveImage { image: image.to_owned(), registry, current, login };
        effects.act(Action::SendAgent { connection, message });
        true
    }

    /// What was said of a service's tag within the last moments.
    pub(crate) fn just_said(&self, raft: &Raft, service: ServiceId, image: &str) -> Option<ImagePin> {
        self.lead.as_ref()?.registries.fresh(image, Some(service), raft.now().mono).cloned()
    }

    /// The registry could not say what a tag means.
    pub(super) fn ask_nodes_instead(&mut self, store: &Store, agents: &mut Agents, image: &str) {
        self.change_asked(store, agents, |(service, template), ask| {
            let template = store.service(*service).and_then(|service| service.template_of(*template));
            let same = template.is_some_and(|template| template.container.image == image);
            let waits = matches!(ask, Ask::Waiting { connection: None, .. });
            (same && waits).then(|| Ask::Due { failures: ask.failures() })
        });
    }

    /// Takes what a registry or a node says that a tag means. Of a node's answer, only the part that
    /// the node was asked for is used.
    pub(crate) fn on_image_resolved(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        pki: &Pki,
        agents: &mut Agents,
        resolution: Resolution<'_>,
    ) {
        let (store, Resolution { from, image, outcome }) = (raft.store(), resolution);
        if let Some(connection) = from {
            self.node_said(raft, effects, pki, connection, image, &outcome);
        }
        let asked = |ask: &Ask| {
            from.is_none() || matches!(ask, Ask::Waiting { connection, .. } if *connection == from)
        };
        let asks = self.lead.iter().flat_map(|lead| &lead.pins.asked);
        let keys: Vec<Key> = asks.filter(|(_, ask)| asked(ask)).map(|(key, _)| *key).collect();
        let same = keys.into_iter().filter(|(service, template)| {
            let template = store.service(*service).and_then(|service| service.template_of(*template));
            template.is_some_and(|template| template.container.image == image)
        });
        let mut same: Vec<Key> = same.collect();
        // The newer node no longer has the tag: then the first one's counts, and no registry's.
        same.retain(|&(service, template)| {
            let first =
                self.lead.as_mut().and_then(|lead| lead.pins.first_answers.remove(&(service, template)));
            let Some(pin) = first.filter(|_| outcome.is_err()) else { return true };
            effects.propose_own(Command::PinImage { service, template, pin }, Purpose::Nobody);
            false
        });
        if same.is_empty() {
            return;
        }
        match outcome.and_then(|pin| sound(image, pin, &store.default_registry_for(image))) {
            Ok(pin) => {
                for (service, template) in same {
                    let key = (service, template);
                    if let Some(other) = from.and_then(|from| newer_node(store, agents, key, &pin, from)) {
                        let connection =
                            self.ask_for_pin(raft, effects, pki, key, image, other).then_some(other);
                        self.await_second_answer(raft, agents, key, connection, pin.clone());
                        continue;
                    }
                    let command = Command::PinImage { service, template, pin: pin.clone() };
                    effects.propose_own(command, Purpose::Nobody);
                }
            }
            // The node does not have it either: then it may be the default registry's.
            Err(_)
                if from.is_some()
                    && !tells_registry(image)
                    && self.resolve_at_registry(raft, effects, pki, image) =>
            {
                let until = raft.now().mono + raft.config().knobs.registry_patience * 2;
                self.change_asked(store, agents, |key, ask| {
                    let failures = ask.failures();
                    same.contains(key).then_some(Ask::Waiting { connection: None, until, failures })
                });
            }
            Err(why) => self.nobody_knows(raft, effects, agents, image, &why, same),
        }
    }

    /// Keeps a node's answer while another node, or the registry, is asked too.
    fn await_second_answer(
        &mut self,
        raft: &Raft,
        agents: &mut Agents,
        key: Key,
        connection: Option<u64>,
        first: ImagePin,
    ) {
        if let Some(lead) = &mut self.lead {
            lead.pins.first_answers.insert(key, first);
        }
        let until = raft.now().mono + raft.config().knobs.pin_patience;
        self.change_asked(raft.store(), agents, |of, ask| {
            (*of == key).then(|| Ask::Waiting { connection, until, failures: ask.failures() })
        });
    }

    /// Neither a registry nor a node could say what the tag of these templates means.
    fn nobody_knows(
        &mut self,
        raft: &Raft,
        effects: &mut Effects,
        agents: &mut Agents,
        image: &str,
        why: &str,
        mut keys: Vec<Key>,
    ) {
        keys.retain(|&(service, template)| {
            // After a first failure tasks have begun with the tag, which may mean something newer.
            let asked = self.lead.as_ref().and_then(|lead| lead.pins.asked.get(&(service, template)));
            let is_first = asked.is_none_or(|ask| ask.failures() == 0);
            let Some(pin) = last_digest(raft.store(), (service, template)).filter(|_| is_first) else {
                return true;
            };
            effects.propose_own(Command::PinImage { service, template, pin }, Purpose::Nobody);
            false
        });
        let instead = match keys.is_empty() {
            true => "what it meant last is used",
            false => "nodes use the tag, and it is asked again",
        };
        effects.notice(format!("what \"{image}\" means could not be found out: {why}; {instead}"));
        self.give_up(raft, agents, |key, ask| keys.contains(key) && matches!(ask, Ask::Waiting { .. }));
    }

    /// Gives up what was not answered in time, and asks again what failed long enough ago.
    pub(crate) fn expire_pins(&mut self, raft: &Raft, agents: &mut Agents) {
        let now = raft.now().mono;
        let late = |ask: &Ask| ask.deadline().is_some_and(|at| at <= now);
        self.give_up(raft, agents, |_, ask| late(ask) && matches!(ask, Ask::Waiting { .. }));
        self.ask_again(raft.store(), agents, |ask| late(ask) && matches!(ask, Ask::Failed { .. }));
    }

    /// The agent that was asked is gone: another one will be.
    pub(crate) fn forget_pins_asked_of(&mut self, store: &Store, agents: &mut Agents, connection: u64) {
        self.ask_again(
            store,
            agents,
            |ask| matches!(ask, Ask::Waiting { connection: asked, .. } if *asked == Some(connection)),
        );
    }

    fn ask_again(&mut self, store: &Store, agents: &mut Agents, which: impl Fn(&Ask) -> bool) {
        self.change_asked(store, agents, |_, ask| which(ask).then(|| Ask::Due { failures: ask.failures() }));
    }

    fn give_up(&mut self, raft: &Raft, agents: &mut Agents, which: impl Fn(&Key, &Ask) -> bool) {
        let now = raft.now().mono;
        self.change_asked(raft.store(), agents, |key, ask| {
            let failures = ask.failures().saturating_add(1);
            which(key, ask).then(|| Ask::Failed { again: now + pause(failures), failures })
        });
    }

    /// What is changed is looked at again on every node that runs it.
    fn change_asked(
        &mut self,
        store: &Store,
        agents: &mut Agents,
        change: impl Fn(&Key, &Ask) -> Option<Ask>,
    ) {
        let Some(lead) = &mut self.lead else { return };
        let mut services = BTreeSet::new();
        for (key, ask) in &mut lead.pins.asked {
            if let Some(next) = change(key, ask) {
                *ask = next;
                services.insert(key.0);
            }
        }
        services.into_iter().for_each(|service| agents.mark_service(store, service));
    }
}

/// A node may say which contents a repository's tag has, and nothing else: not that an image which
/// only nodes have is some registry's.
pub(super) fn sound(image: &str, pin: ImagePin, default: &DefaultRegistry) -> Result<ImagePin, String> {
    let complete = default.complete(image);
    let right = match &pin {
        ImagePin::Digest(text) => text.split_once('@').is_some_and(|(repository, digest)| {
            let place = |name| ImageName::parse(name).map(|name| (name.host.to_owned(), name.repository()));
            let untagged = repository_of(repository) == repository;
            let same = complete.as_deref().is_some_and(|image| place(repository) == place(image));
            is_digest(digest) && untagged && same
        }),
        ImagePin::LocalId(text) => is_digest(text),
    };
    if right { Ok(pin) } else { Err(format!("the answer {pin:?} is not one")) }
}

fn repository_of(image: &str) -> &str {
    match image.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => image,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_cannot_make_a_tag_mean_another_repository() {
        let sound = |image: &str, pin: ImagePin| super::sound(image, pin, &DefaultRegistry::Undeclared);
        let digest = "a".repeat(64);
        let pin = |repository: &str| ImagePin::Digest(format!("{repository}@sha256:{digest}"));
        for (image, repository) in [
            ("nginx:1", "nginx"),
            ("nginx", "docker.io/library/nginx"),
            ("host:5000/team/app:2", "host:5000/team/app"),
            ("host:5000/app", "host:5000/app"),
        ] {
            assert!(sound(image, pin(repository)).is_ok(), "{image} {repository}");
        }
        assert!(sound("nginx:1", pin("evil/other")).is_err());
        assert!(sound("nginx:1", pin("evilnginx")).is_err());
        assert!(sound("nginx:1", pin("evil.example/nginx")).is_err());
        assert!(sound("nginx:1", pin("docker.io/evil/nginx")).is_err());
        assert!(sound("team/app:1", pin("evil.example/team/app")).is_err());
        assert!(sound("index.docker.io/nginx:1", pin("nginx")).is_ok());
        assert!(sound("nginx:1", ImagePin::Digest("nginx@sha256:12".into())).is_err());
        assert!(sound("nginx:1", ImagePin::LocalId(format!("sha256:{digest}"))).is_ok());
    }

    #[test]
    fn image_of_no_registry_is_no_registrys_whatever_a_node_says() {
        let hex = "a".repeat(64);
        let (disabled, own) = (DefaultRegistry::Disabled, DefaultRegistry::Host("reg.example".into()));
        let pin = |repository: &str| ImagePin::Digest(format!("{repository}@sha256:{hex}"));
        assert!(sound("lab/web:1", pin("lab/web"), &disabled).is_err());
        assert!(sound("docker.io/lab/web:1", pin("lab/web"), &disabled).is_ok());
        assert!(sound("lab/web:1", ImagePin::LocalId(format!("sha256:{hex}")), &disabled).is_ok());
        assert!(sound("lab/web:1", pin("reg.example/lab/web"), &own).is_ok());
        assert!(sound("lab/web:1", pin("lab/web"), &own).is_err());
    }
}
