//! The part of a service that a deploy token may see.

use std::{iter::once, sync::Arc};

use model::{
    request::ServiceView,
    service::{
        Rollout, Service, ServiceSpec, TaskTemplate, UpdatePolicy, container::ContainerSpec, hook::Hook,
        placement::Placement, release::Release,
    },
};

/// A service as its pipeline needs it: which images, how many, how far. Environment, commands, mounts and labels are none of
/// its business: passwords lie there.
pub(crate) fn narrowed(view: ServiceView) -> ServiceView {
    let whole = &view.service;
    let narrower = Narrower::new(whole);
    let release = |release: &Arc<Release>| {
        Arc::new(Release { spec: narrower.spec(&release.spec), ..(**release).clone() })
    };
    let rollout = |rollout: Rollout| Rollout { hook: rollout.hook.map(silent), ..rollout };
    let templates = whole.templates.iter().map(|(number, it)| (*number, Arc::new(narrower.template(it))));
    let service = Service {
        spec: narrower.spec(&whole.spec),
        templates: templates.collect(),
        previous: whole.previous.as_deref().map(|spec| narrower.spec(spec)),
        rollout: whole.rollout.clone().map(rollout),
        releases: whole.releases.iter().map(release).collect(),
        ..whole.clone()
    };
    ServiceView { service, ..view }
}

/// Leaves of one service's declarations what its pipeline may see.
struct Narrower<'a> {
    declared: &'a ServiceSpec,
    /// All its templates [`beside_image`], the declared one first.
    kinds: Vec<TaskTemplate>,
}

impl<'a> Narrower<'a> {
    fn new(whole: &'a Service) -> Self {
        let specs = whole.releases.iter().map(|release| &release.spec).chain(&whole.previous);
        let others = whole.templates.values().map(|it| &**it).chain(specs.map(|spec| &spec.template));
        let kinds = once(&whole.spec.template).chain(others).map(beside_image).collect();
        Self { declared: &whole.spec, kinds }
    }

    fn spec(&self, spec: &ServiceSpec) -> Arc<ServiceSpec> {
        let pre_deploy = spec.update.pre_deploy.clone().map(silent);
        Arc::new(ServiceSpec {
            name: spec.name.clone(),
            mode: spec.mode,
            template: self.template(&spec.template),
            update: UpdatePolicy { pre_deploy, ..spec.update.clone() },
            job: spec.job.clone(),
            ..ServiceSpec::default()
        })
    }

    fn template(&self, template: &TaskTemplate) -> TaskTemplate {
        // Its signatures tell that a tag with a digest is the tag that was deployed.
        let (image, signatures) = (template.container.image.clone(), template.container.signatures.clone());
        // Of an image that is never pulled nobody misses what its registry says.
        let pull = template.container.pull;
        let container = ContainerSpec { image, signatures, pull, ..ContainerSpec::default() };
        // Readers compare templates to tell old replicas from new ones and to find the way back.
        // So what differs unseen differs in this number, which is 0 for what is declared now.
        let own = beside_image(template);
        let force = self.kinds.iter().take_while(|kind| **kind != own).count() as u64;
        let mut shown = TaskTemplate { container, force, ..TaskTemplate::default() };
        // Who waits for the deployment must know that such replicas are well between their runs.
        if self.declared.repeats(template) {
            shown.restart.delay = template.restart.delay;
        }
        shown
    }
}

/// A template without its image and placement: the rest, whose change replaces every replica.
fn beside_image(template: &TaskTemplate) -> TaskTemplate {
    let container =
        ContainerSpec { image: String::new(), signatures: Vec::new(), ..template.container.clone() };
    TaskTemplate { container, placement: Placement::default(), ..template.clone() }
}

fn silent(hook: Hook) -> Hook {
    Hook { command: Vec::new(), ..hook }
}
