//! Moves the cursors of stacks as a leader does, with the checks of the state machine alone.

use control::stack::{Executor, advance, live, record_images};
use model::{
    access::identity::Identity,
    command::{Command, Entry, StackChange, StackStep, StepNote},
    id::{MemberId, ServiceId},
    request::{ApiError, Request},
    stack::Stack,
};
use store::Store;

use super::World;

struct Steps {
    store: Store,
    revision: u64,
    next_service: u64,
    taken: Vec<StackStep>,
}

impl Executor for Steps {
    fn store(&self) -> &Store {
        &self.store
    }

    fn submit(&mut self, request: Request, note: StepNote, _: bool) -> Result<(), ApiError> {
        let id = |reference: &str| self.store.resolve_service(reference).map(|service| service.id);
        let command = match request {
            Request::CreateService(spec) => {
                self.next_service += 1;
                Command::CreateService { id: ServiceId(self.next_service), spec }
            }
            Request::UpdateService { service, expected, spec, .. } => {
                Command::UpdateService { id: id(&service)?, expected, spec, note: Default::default() }
            }
            Request::RemoveService(service) => Command::RemoveService { id: id(&service)? },
            other => panic!("no script has such a step: {other:?}"),
        };
        let (at, actor) = (self.store.time(), Identity::Manager(MemberId(1)));
        let entry =
            Entry { at, request: None, actor, command, origin: Default::default(), is_admitted: true };
        self.store.rehearse_step(&entry, &note, self.revision)?;
        self.taken.push(StackStep { command: entry.command, note });
        Ok(())
    }

    fn is_full(&self) -> bool {
        false
    }

    fn assume_settled(&mut self) {
        unreachable!("scripts rehearse no deployment");
    }
}

impl World {
    /// Takes the steps of all deployments that are due.
    pub fn deploy_stacks(&mut self) {
        for _ in 0..100 {
            let store = self.store.clone();
            let Some(change) = store.stacks().find_map(|stack| self.next_change(stack)) else { return };
            self.must(Command::Stack(Box::new(change)));
        }
        panic!("a deployment never rests");
    }

    fn next_change(&mut self, stack: &Stack) -> Option<StackChange> {
        let mut deployment = stack.newest().clone();
        let mut change = StackChange::new(stack, &deployment.revision.by, self.store.time());
        if !deployment.progress.state.is_active() {
            change.added.extend(record_images(&self.store, stack, self.now));
            change.forgets = live::is_empty(&self.store, &stack.name);
            return (change.forgets || !change.added.is_empty()).then_some(change);
        }
        let (store, revision) = (self.store.seen_at(self.now), deployment.revision.number);
        let mut steps = Steps { store, revision, next_service: self.next_service, taken: Vec::new() };
        advance(&mut steps, &mut deployment, self.now);
        (self.next_service, change.steps) = (steps.next_service, steps.taken);
        change.progress = Some(deployment.progress).filter(|progress| *progress != stack.newest().progress);
        (change.progress.is_some() || !change.steps.is_empty()).then_some(change)
    }
}
