//! Reading stacks, and foreseeing the state after a step of their deployment.

use model::{
    command::Entry,
    service::{RolloutState, Service, item::ItemKind, job::JobState},
    stack::{NAMESPACE, Stack, is_of},
};

use crate::{Store, write::Writer};

impl Store {
    /// A stored stack. One that exists only as labels is not found here.
    pub fn stack(&self, name: &str) -> Option<&Stack> {
        self.stacks.get(name).map(|stack| &**stack)
    }

    /// The stored stack that a service belongs to.
    pub fn stack_of(&self, service: &Service) -> Option<&Stack> {
        self.stack(service.spec.labels.get(NAMESPACE)?)
    }

    /// All stored stacks, by name.
    pub fn stacks(&self) -> impl Iterator<Item = &Stack> {
        self.stacks.values().map(|stack| &**stack)
    }

    /// The versions of a config that revisions of stacks mount. They hold no old value of a secret, which
    /// may have been replaced because it leaked.
    pub(crate) fn versions_in_stacks(&self, kind: ItemKind, name: &str) -> impl Iterator<Item = u64> {
        let revisions = self.stacks().filter(move |_| kind == ItemKind::Config).flat_map(Stack::revisions);
        let specs = revisions.flat_map(|revision| revision.specs());
        specs.flat_map(move |spec| spec.template.container.mounts_item(kind, name))
    }

    /// Ends the rollouts, jobs and removals of a stack's services as if all had gone well. Only for a copy
    /// of the state, on which the later steps of a deployment are checked.
    pub fn assume_settled(&mut self, stack: &str, entry: &Entry) {
        let services = self.services().filter(|service| is_of(stack, &service.spec.labels));
        let services: Vec<Service> = services.cloned().collect();
        self.applied += 1;
        let mut writer = Writer::new(self, entry);
        for mut service in services {
            let is_gone = |version| service.removing || version != service.template;
            let tasks = writer.store.tasks_of_service(service.id).filter(|task| is_gone(task.template));
            for id in tasks.map(|task| task.id).collect::<Vec<_>>() {
                writer.remove_task(id);
            }
            if service.removing {
                writer.remove_service(service.id);
                continue;
            }
            service.rollout.iter_mut().for_each(|rollout| rollout.state = RolloutState::Done);
            service.job.iter_mut().for_each(|job| job.state = JobState::Complete);
            writer.put_service(service);
        }
    }
}
