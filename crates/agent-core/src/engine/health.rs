//! What is known of the engine itself: whether it answers, since when not, and what it is.

use std::{collections::BTreeSet, time::Duration};

use model::{
    node::{Facts, MAX_VOLUMES},
    time::Instant,
};

use crate::event::EngineFacts;

/// An engine that was silent for so long is asked whether it lives.
const PING_AFTER: Duration = Duration::from_secs(5);

/// How far we are with the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Reach {
    /// Not reachable, for this reason.
    Down(String),
    /// It answers; it has not yet listed our containers.
    Up,
    /// Its containers are known and its events arrive.
    Ready,
}

/// The engine's state.
#[derive(Debug)]
pub(crate) struct EngineHealth {
    reach: Reach,
    facts: EngineFacts,
    volumes_with_options: BTreeSet<String>,
    answered: Option<Instant>,
    /// It answers calls in time.
    prompt: bool,
    ping_at: Option<Instant>,
    /// While it does not answer: from when it counts as lost.
    lost_at: Option<Instant>,
    lost: bool,
    patience: Duration,
}

impl EngineHealth {
    pub(crate) fn new(patience: Duration) -> Self {
        Self {
            reach: Reach::Down("not reached yet".to_owned()),
            facts: EngineFacts::default(),
            volumes_with_options: BTreeSet::new(),
            answered: None,
            prompt: true,
            ping_at: None,
            lost_at: None,
            lost: false,
            patience,
        }
    }

    pub(crate) fn up(&mut self, facts: EngineFacts, now: Instant) {
        self.facts = facts;
        self.reach = Reach::Up;
        self.heard(now);
    }

    pub(crate) fn down(&mut self, reason: String) {
        self.reach = Reach::Down(reason);
        self.ping_at = None;
    }

    pub(crate) fn listed(&mut self, now: Instant) {
        self.reach = Reach::Ready;
        self.heard(now);
    }

    /// It answered something. True when that is news.
    pub(crate) fn heard(&mut self, now: Instant) -> bool {
        self.answered = Some(now);
        self.ping_at = Some(now + PING_AFTER);
        !std::mem::replace(&mut self.prompt, true)
    }

    /// It did not answer in time. True when that is news.
    pub(crate) fn silent(&mut self) -> bool {
        std::mem::replace(&mut self.prompt, false)
    }

    fn answers(&self) -> bool {
        self.prompt && !matches!(self.reach, Reach::Down(_))
    }

    /// Notes whether it counts as lost now. True when that is news.
    pub(crate) fn judge(&mut self, now: Instant) -> bool {
        self.lost_at = (!self.answers()).then(|| self.lost_at.unwrap_or(now + self.patience));
        let lost = self.lost_at.is_some_and(|at| at <= now);
        std::mem::replace(&mut self.lost, lost) != lost
    }

    /// When to ask whether it lives, or to [judge](Self::judge) it again.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.ping_at().into_iter().chain(self.lost_at.filter(|_| !self.lost)).min()
    }

    /// Whether tasks may be worked on.
    pub(crate) fn is_ready(&self) -> bool {
        self.reach == Reach::Ready
    }

    /// When to ask whether it lives.
    pub(crate) fn ping_at(&self) -> Option<Instant> {
        self.ping_at.filter(|_| self.is_ready())
    }

    pub(crate) fn pinged(&mut self, now: Instant) {
        self.ping_at = Some(now + PING_AFTER);
    }

    /// Milliseconds since its last answer.
    pub(crate) fn age_ms(&self, now: Instant) -> Option<u64> {
        self.answered.map(|at| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX))
    }

    /// The machine's facts with the engine's filled in. An engine that is gone for a while keeps its size: the node
    /// did not shrink.
    pub(crate) fn complete(&self, facts: Facts) -> Facts {
        Facts {
            engine: self.facts.version.clone(),
            engine_api: self.facts.api.clone(),
            cpu_millis: self.facts.cpu_millis,
            memory: self.facts.memory,
            volumes: self.facts.volumes.clone(),
            local_repositories: self.facts.local_repositories.clone(),
            volumes_with_options: &self.volumes_with_options & &self.facts.volumes,
            engine_ok: self.answers(),
            engine_lost: self.lost,
            ..facts
        }
    }

    /// A container was made that has these volumes: so they are there.
    pub(crate) fn has_volumes(&mut self, names: Vec<String>) -> bool {
        let known = self.facts.volumes.len();
        self.facts.volumes.extend(names.into_iter().take(MAX_VOLUMES.saturating_sub(known)));
        self.facts.volumes.len() != known
    }

    pub(crate) fn lists_repositories(&mut self, names: BTreeSet<String>) {
        self.facts.local_repositories = names;
    }

    /// The engine has these volumes and no others. Returns whether that is news.
    pub(crate) fn lists_volumes(&mut self, names: BTreeSet<String>) -> bool {
        let is_news = self.facts.volumes != names;
        self.facts.volumes = names;
        is_news
    }

    /// Returns whether the list has changed.
    pub(crate) fn lists_volumes_with_options(&mut self, names: BTreeSet<String>) -> bool {
        std::mem::replace(&mut self.volumes_with_options, names) != self.volumes_with_options
    }

    /// The machine's facts before anything is known of the engine.
    pub(crate) fn without_engine(facts: Facts) -> Facts {
        Self::new(Duration::ZERO).complete(facts)
    }

    pub(crate) fn status(&self) -> String {
        match &self.reach {
            Reach::Down(reason) => format!("engine not reachable: {reason}"),
            Reach::Up => "engine is listing its containers".to_owned(),
            Reach::Ready if self.prompt => format!("engine {} ready", self.facts.version),
            Reach::Ready => "engine does not answer in time".to_owned(),
        }
    }
}
