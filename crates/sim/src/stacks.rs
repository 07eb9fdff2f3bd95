//! What a team does with a stack: it deploys, rolls back, removes, scales, and lets a pipeline deploy an image.
//!
//! Nobody follows a deployment, so each client is as good as dead once it has sent its request.

use std::time::Duration;

use model::{
    request::Request,
    service::{FailureAction, Mode, RestartPolicy, ServiceSpec, UpdateOrder, job::JobPolicy},
    stack::{NAMESPACE, StackAction, StackRequest, StackRollback, StackSpec},
};
use store::Store;

use crate::{engine::app::Behaviour, rng::SimRng};

pub(crate) const STACK: &str = "lab";
pub(crate) const WEB: &str = "lab_web";
/// The job that [`WEB`] waits for.
pub(crate) const MIGRATION: &str = "lab_migrate";
const DATABASE: &str = "lab_db";
/// Services that only some revisions have.
const OPTIONAL: [&str; 2] = ["lab_cache", "lab_worker"];
/// The variable that tells the specs of a service apart.
const VERSION: &str = "VERSION";

pub(crate) struct Stacks {
    rng: SimRng,
    versions: u64,
    /// The Compose files, as far as nothing in them is broken.
    files: Vec<ServiceSpec>,
}

impl Stacks {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: SimRng::new(seed, "stacks"), versions: 0, files: Vec::new() }
    }

    /// Most deployments get the time to end.
    pub(crate) fn step(&mut self, store: &Store) -> Option<Request> {
        let is_busy = store.stack(STACK).is_some_and(|stack| stack.newest().progress.state.is_progressing());
        if !self.rng.permille(if is_busy { 20 } else { 600 }) {
            return None;
        }
        let (rng, name) = (&mut self.rng, STACK.to_owned());
        let action = match rng.range(0, 99) {
            0..4 => return Some(Request::GetStacks(Some(name))),
            4..8 => return Some(Request::ScaleServices(vec![(WEB.to_owned(), rng.range(1, 3) as u32)])),
            8..12 => {
                let image = format!("app:v{}", rng.range(2, 4));
                return Some(Request::Deploy { service: WEB.to_owned(), image, note: Box::default() });
            }
            12..14 => StackAction::Remove,
            14..22 => StackAction::Rollback(StackRollback {
                keep_migration: rng.permille(700),
                ..StackRollback::default()
            }),
            _ => StackAction::Deploy { prune: rng.permille(600), spec: Box::new(self.edit()) },
        };
        Some(Request::Stack(Box::new(StackRequest { name, action, dry_run: self.rng.permille(50) })))
    }

    /// Changes some services of the files, and sometimes breaks one for this deployment.
    fn edit(&mut self) -> StackSpec {
        let mut files = Vec::new();
        for name in [DATABASE, MIGRATION, WEB].into_iter().chain(OPTIONAL) {
            let kept =
                self.files.iter().find(|it| it.name == name).filter(|_| self.rng.permille(500)).cloned();
            if !OPTIONAL.contains(&name) || self.rng.permille(500) {
                files.push(kept.unwrap_or_else(|| self.spec(name, false)));
            }
        }
        let has_good_revision = !std::mem::replace(&mut self.files, files.clone()).is_empty();
        if has_good_revision && self.rng.permille(450) {
            let broken = self.rng.below(files.len());
            files[broken] = self.spec(&files[broken].name.clone(), true);
        }
        StackSpec { services: files, ..StackSpec::default() }
    }

    fn spec(&mut self, name: &str, is_broken: bool) -> ServiceSpec {
        self.versions += 1;
        let (rng, mut spec) =
            (&mut self.rng, ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() });
        spec.labels.insert(NAMESPACE.to_owned(), STACK.to_owned());
        spec.mode = Mode::Replicated(if name == WEB { 2 } else { 1 });
        spec.update.order = if rng.permille(500) { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
        (spec.update.monitor, spec.update.progress_deadline) = (rng.span(0, 500), rng.span(8_000, 15_000));
        (spec.update.failure_action, spec.update.standby) = (FailureAction::Auto, Some(Duration::ZERO));
        let behaviour = match (is_broken, name) {
            (true, _) => Behaviour::Broken,
            (false, MIGRATION) => Behaviour::Job,
            (false, _) => Behaviour::Serve,
        };
        let container = &mut spec.template.container;
        (container.image, container.command) = ("app:v1".to_owned(), behaviour.command(rng.range(50, 2_000)));
        container.env.insert(VERSION.to_owned(), self.versions.to_string());
        (container.stop_grace, container.drain) = (Some(rng.span(600, 2_000)), Some(Duration::ZERO));
        match name {
            WEB => spec.needs = vec![DATABASE.to_owned(), MIGRATION.to_owned()],
            MIGRATION => {
                spec.needs = vec![DATABASE.to_owned()];
                spec.job = Some(JobPolicy { deadline: Duration::from_secs(30), ..JobPolicy::default() });
                spec.template.restart = RestartPolicy::retries(0);
            }
            _ => {}
        }
        spec
    }
}

/// What tells this spec from the others of its service.
pub(crate) fn version_of(spec: &ServiceSpec) -> Option<&String> {
    spec.template.container.env.get(VERSION)
}
