//! Checks the steps of a deployment as ordinary requests, each on the state that the steps before it leave.

use std::collections::BTreeMap;

use control::stack::Executor;
use model::{
    access::{Scope, identity::Identity},
    audit::Origin,
    command::{Answer, Command, Entry, StackStep, StepNote},
    request::{ApiError, Preview, Request},
    service::item::ItemKind,
    stack::Revision,
};
use proto::codec::Message as _;
use store::Store;

use crate::{
    api::{Parts, changes::step_of, preview::effect_on_replicas},
    auth::authorize::authorize_step,
    effects::ask::Asked,
};

/// The bytes of the steps in one log entry, after which the others go into the next entry.
const FULL: usize = 512 * 1024;

/// While it exists, all parts of the manager read a copy of the state.
pub(super) struct Rehearsal<'a, 'p> {
    parts: &'a mut Parts<'p>,
    /// The replicated state.
    original: Store,
    stack: String,
    revision: u64,
    author: Asked,
    /// See [`Revision::team`].
    team: Option<Scope>,
    steps: Vec<StackStep>,
    /// The bytes of the steps; `None` during a [trial](Self::trial), which has no limit.
    size: Option<usize>,
    /// The crons that get a new value of a config only when the deployment has succeeded.
    pub(super) later_crons: Vec<String>,
    /// What each update does to the replicas, by service.
    pub(super) effects: BTreeMap<String, Preview>,
}

impl<'a, 'p> Rehearsal<'a, 'p> {
    pub(super) fn new(parts: &'a mut Parts<'p>, revision: &Revision) -> Self {
        let copy = parts.raft.present();
        let identity = revision.by.clone();
        Self {
            original: parts.raft.replace_store(copy),
            parts,
            stack: revision.stack.clone(),
            revision: revision.number,
            author: Asked { handle: 0, identity, request_id: None, origin: Origin::default(), about: None },
            team: revision.team.clone(),
            steps: Vec::new(),
            size: Some(0),
            later_crons: Vec::new(),
            effects: BTreeMap::new(),
        }
    }

    pub(super) fn parts(&self) -> &Parts<'p> {
        self.parts
    }

    /// Names the revision whose steps follow.
    pub(super) fn continue_as(&mut self, revision: &Revision) {
        self.revision = revision.number;
    }

    /// # Errors
    /// The author's roles do not allow this request.
    pub(super) fn authorize(&self, request: &Request) -> Result<(), ApiError> {
        authorize_step(self.store(), (&self.author.identity, self.team.as_ref()), request)
    }

    /// Takes a step; see [`Executor::submit`].
    pub(super) fn take(
        &mut self,
        request: Request,
        note: StepNote,
        is_rollback: bool,
    ) -> Result<Answer, ApiError> {
        if !is_rollback {
            self.authorize(&request)?;
        }
        let mut command = step_of(self.parts, request, &self.author, !is_rollback)?;
        if let Command::UpdateItem { kind: ItemKind::Config, except_crons, .. } = &mut command {
            except_crons.clone_from(&self.later_crons);
        }
        let (entry, mut next) = (self.entry(command), self.store().clone());
        let answer = next.rehearse_step(&entry, &note, self.revision)?;
        if let Command::UpdateService { id, .. } = entry.command
            && let Some(service) = next.service(id).filter(|_| self.size.is_none())
        {
            self.effects.insert(service.spec.name.clone(), effect_on_replicas(&next, service));
        }
        self.parts.raft.replace_store(next);
        self.size = self.size.map(|size| size + entry.to_bytes().len());
        self.steps.push(StackStep { command: entry.command, note });
        Ok(answer)
    }

    /// Runs `run` and takes its steps back. Returns its result and those steps.
    pub(super) fn trial<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> (T, Vec<StackStep>) {
        let (store, size, taken) = (self.store().clone(), self.size.take(), self.steps.len());
        let result = run(self);
        self.parts.raft.replace_store(store);
        self.size = size;
        (result, self.steps.split_off(taken))
    }

    /// The steps that were taken.
    pub(super) fn finish(mut self) -> Vec<StackStep> {
        std::mem::take(&mut self.steps)
    }

    fn entry(&self, command: Command) -> Entry {
        let (at, actor): (_, Identity) = (self.parts.raft.cluster_time(), self.author.identity.clone());
        Entry { at, request: None, actor, command, origin: Origin::default(), is_admitted: true }
    }
}

impl Executor for Rehearsal<'_, '_> {
    fn store(&self) -> &Store {
        self.parts.raft.store()
    }

    fn submit(&mut self, request: Request, note: StepNote, is_rollback: bool) -> Result<(), ApiError> {
        self.take(request, note, is_rollback).map(drop)
    }

    fn is_full(&self) -> bool {
        self.size.is_some_and(|size| size >= FULL)
    }

    fn assume_settled(&mut self) {
        let mut next = self.store().clone();
        next.assume_settled(&self.stack, &self.entry(Command::Decide(Vec::new())));
        self.parts.raft.replace_store(next);
    }
}

impl Drop for Rehearsal<'_, '_> {
    fn drop(&mut self) {
        self.parts.raft.replace_store(std::mem::take(&mut self.original));
    }
}
