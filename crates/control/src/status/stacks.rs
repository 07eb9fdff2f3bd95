//! What people are told of a stack's deployment.

use model::{
    message,
    request::Waiting,
    stack::{Deployment, DeploymentState},
    status::{Message, ReasonCode, SubjectKind},
};
use store::Store;

use crate::stack::live;

fn describe(deployment: &Deployment) -> Message {
    let (revision, progress) = (&deployment.revision, &deployment.progress);
    message!(DeploymentIs { stack: revision.stack, revision: revision.number, state: progress.state })
        .because(&progress.message)
}

/// The state of a stack's newest deployment; `None`: there is no such stack.
pub fn explain_stack(store: &Store, name: &str) -> Option<Message> {
    live::find(store, name).map(|stack| describe(stack.newest()))
}

/// The stacks that are left between two revisions. A paused rollout is reported with its service.
pub(super) fn waiting(store: &Store) -> impl Iterator<Item = Waiting> {
    let needs_person = |Deployment { progress, .. }: &&Deployment| match progress.state {
        DeploymentState::Paused => !progress.message.is(ReasonCode::ServicePaused),
        DeploymentState::Failed => progress.is_returning,
        _ => false,
    };
    store.stacks().map(|stack| stack.newest()).filter(needs_person).map(|deployment| {
        let object = SubjectKind::Stack.named(&deployment.revision.stack);
        Waiting::new(object, describe(deployment), deployment.progress.stepped)
    })
}
