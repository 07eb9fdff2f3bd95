//! Who may begin a deployment of a stack. Each of its steps is judged like an ordinary request.

use control::stack::live;
use model::{
    access::UserRole,
    request::ApiError,
    stack::{Revision, StackAction, StackRequest},
};
use store::{Owner, Store};

use super::Person;

impl Person<'_> {
    pub(super) fn stack(
        &self,
        StackRequest { name, action, dry_run }: &StackRequest,
    ) -> Result<(), ApiError> {
        if self.operates() || (*dry_run && self.is(&UserRole::Viewer)) {
            return Ok(());
        }
        let is_allowed = |owner: Owner<'_>| self.has(owner) || (*dry_run && self.views(owner));
        let views_a_team = *dry_run && self.roles.iter().any(|role| matches!(role, UserRole::TeamViewer(_)));
        let members = members(self.store, name);
        // Even a step that changes nothing would confirm a guess of another team's variables.
        let mut named = members.iter().copied().filter(|member| match action {
            StackAction::Deploy { spec, .. } => {
                spec.services.iter().any(|it| it.name == member.name)
                    || spec.crons.iter().any(|it| it.name == member.name)
            }
            StackAction::Rollback(_) => *dry_run,
            StackAction::Remove => true,
        });
        let shows_history = *dry_run && matches!(action, StackAction::Rollback(_));
        let revisions =
            self.store.stack(name).filter(|_| shows_history).into_iter().flat_map(|stack| stack.revisions());
        let has_a_share = match &members[..] {
            [] => views_a_team || self.scopes().next().is_some(),
            members => members.iter().copied().any(is_allowed),
        };
        if has_a_share && named.all(is_allowed) && revisions.flat_map(owners).all(is_allowed) {
            return Ok(());
        }
        let (verb, whose) = (
            if *dry_run { "compare" } else { action.verb() },
            if members.is_empty() { "" } else { ", which is another team's" },
        );
        self.refuse(&format!("{verb} stack \"{name}\"{whose}"), "operator, or the team of its services")
    }

    /// Whether the caller may read the logs of all services of a stack, which its messages may quote.
    pub(crate) fn reads_stack(&self, name: &str) -> bool {
        self.reads_all_logs() || members(self.store, name).into_iter().all(|owner| self.has(owner))
    }
}

/// The services and crons of a stack. If it has none left, those of its revisions say whose it is.
fn members<'s>(store: &'s Store, stack: &str) -> Vec<Owner<'s>> {
    let services = live::services(store, stack).map(|service| Owner::of(&service.spec));
    let mut members: Vec<_> =
        services.chain(live::crons(store, stack).map(|cron| Owner::of_cron(&cron.spec))).collect();
    if members.is_empty() {
        members.extend(store.stack(stack).into_iter().flat_map(|stack| stack.revisions()).flat_map(owners));
    }
    members
}

fn owners(revision: &Revision) -> impl Iterator<Item = Owner<'_>> {
    let services = revision.services.iter().map(|service| Owner::of(&service.spec));
    services.chain(revision.crons.iter().map(|cron| Owner::of_cron(cron)))
}
