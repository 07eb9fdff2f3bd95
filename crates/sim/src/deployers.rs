//! What pipelines and the people behind them do: they deploy, go back to older releases, pause, resume, abort and promote, two
//! of them at once, and none looks at what the other one does.
//!
//! Their services have names of their own: which declaration a way back leads to is not for the linearizability check.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use model::{
    cluster::{Object, ObjectKind},
    node::freeze::{FreezeSpec, Window},
    request::Request,
    service::{
        CanaryPolicy, Promotion, ReleaseNote, RolloutStep, Service, ServiceSpec, Share, TemplateVersion,
        UpdateOrder, hook::Hook,
    },
    time::ClusterTime,
};

use crate::{engine::app::Behaviour, rng::SimRng};

/// Names of services that are deployed.
pub(crate) const RELEASED: [&str; 2] = ["shop", "mail"];
/// How a deployment's job begins: the release that it saw as the newest one follows.
pub(crate) const AFTER: &str = "after ";

/// An image that answers most requests with an error, however well it seems.
pub(crate) const SOUR: &str = "app:v6";

/// What one of them does next.
pub(crate) enum Step {
    /// This request.
    Ask(Box<Request>),
    /// A service of this name, which the usual workload declares.
    Create(&'static str),
}

/// All of them, with the choices of one world.
pub(crate) struct Deployers {
    rng: SimRng,
    hooks: SimRng,
    /// See [`Knobs::errors`](crate::knobs::Knobs::errors).
    errors: bool,
    /// The newest release of each service, as somebody last read it.
    seen: BTreeMap<String, TemplateVersion>,
    /// Those that had no release under way then.
    at_rest: BTreeSet<String>,
    /// The cluster's time, as far as what was read tells.
    time: ClusterTime,
}

impl Deployers {
    pub(crate) fn new(seed: u64, errors: bool) -> Self {
        let (rng, hooks) = (SimRng::new(seed, "deployers"), SimRng::new(seed, "hooks"));
        Self { rng, hooks, errors, seen: BTreeMap::new(), at_rest: BTreeSet::new(), time: ClusterTime(0) }
    }

    /// A service was read.
    pub(crate) fn saw(&mut self, service: &Service) {
        let known = service.rollout.as_ref().map(|rollout| rollout.since);
        self.time = self.time.max(service.updated).max(known.unwrap_or_default());
        if RELEASED.contains(&service.spec.name.as_str()) {
            self.seen.insert(service.spec.name.clone(), service.template);
            if !service.is_rolling() {
                self.at_rest.insert(service.spec.name.clone());
            }
        }
    }

    /// Every third step is theirs; nearly all where routers are to judge.
    pub(crate) fn step(&mut self) -> Option<Step> {
        if !self.rng.permille(if self.errors { 900 } else { 350 }) {
            return None;
        }
        let name = *self.rng.pick(&RELEASED).expect("not empty");
        let service = name.to_owned();
        let seen = self.seen.get(name).copied();
        if self.errors {
            return Some(self.patient_step(name));
        }
        Some(Step::Ask(Box::new(match self.rng.range(0, 99) {
            0..14 => return Some(Step::Create(name)),
            14..34 => Request::GetService(service),
            34..60 => {
                let image = if self.rng.permille(100) {
                    "app:missing".to_owned()
                } else {
                    format!("app:v{}", self.rng.range(1, 6))
                };
                let job = seen.map_or_else(String::new, |seen| format!("{AFTER}{}", seen.0));
                let canary = self.rng.permille(300).then(|| self.canary());
                Request::Deploy {
                    service,
                    image,
                    note: Box::new(ReleaseNote {
                        job,
                        after: seen,
                        canary,
                        at_next_window: true,
                        ..ReleaseNote::default()
                    }),
                }
            }
            60..70 => {
                let newest = seen.map_or(1, |seen| seen.0);
                let release = Some(TemplateVersion(self.rng.range(1, newest.max(2))));
                let release = release.filter(|_| self.rng.permille(800));
                Request::ReturnTo { service, release, note: Box::default() }
            }
            70..86 => {
                let steps = [
                    RolloutStep::Pause,
                    RolloutStep::Resume,
                    RolloutStep::Resume,
                    RolloutStep::Abort,
                    RolloutStep::Promote,
                ];
                let step = *self.rng.pick(&steps).expect("not empty");
                Request::SteerRollout { service, release: seen.filter(|_| self.rng.permille(300)), step }
            }
            86..90 => Request::ScaleServices(vec![(service, self.rng.range(0, 5) as u32)]),
            90..98 => self.freeze(),
            _ => Request::RemoveService(service),
        })))
    }

    /// Where routers are to judge: a release is left alone until it has ended.
    fn patient_step(&mut self, name: &'static str) -> Step {
        let service = name.to_owned();
        if !self.seen.contains_key(name) && self.rng.permille(500) {
            return Step::Create(name);
        }
        Step::Ask(Box::new(match self.at_rest.remove(name) {
            true => {
                let image = if self.rng.permille(600) { SOUR } else { "app:v2" }.to_owned();
                Request::Deploy { service, image, note: Box::default() }
            }
            false => Request::GetService(service),
        }))
    }

    /// A few seconds in which nodes are left alone, or the end of them.
    fn freeze(&mut self) -> Request {
        let rng = &mut self.rng;
        let name = format!("beam-{}", rng.range(1, 2));
        if rng.permille(200) {
            return Request::delete(ObjectKind::Freeze, name);
        }
        let from = self.time + rng.span(0, 2_000);
        let windows = vec![Window { from, until: from + rng.span(2_000, 25_000) }];
        Request::put(Object::Freeze(FreezeSpec { name, windows, ..FreezeSpec::default() }))
    }

    /// A declaration with all that a rollout's policy can say.
    pub(crate) fn released(&mut self, mut spec: ServiceSpec) -> ServiceSpec {
        if self.errors {
            // Its replicas stay healthy, and are watched for long enough to get requests.
            spec.template.container.command = Behaviour::Serve.command(0);
            spec.update.monitor = Duration::from_secs(3);
            return spec;
        }
        let canary = self.rng.permille(400).then(|| self.canary());
        let rng = &mut self.rng;
        let policy = &mut spec.update;
        if rng.permille(500) {
            policy.order = UpdateOrder::Auto;
        }
        if rng.permille(300) {
            policy.max_failures = if rng.permille(500) { Share::Count(1) } else { Share::Percent(40) };
        }
        if rng.permille(300) {
            // Less than all of its batches need, however quick each is.
            policy.progress_deadline = rng.span(3_000, 5_000);
            policy.monitor = rng.span(1_500, 3_000);
            policy.deadline = Some(policy.progress_deadline + rng.span(100, 1_000));
        }
        policy.canary = canary;
        policy.pre_deploy = self.hooks.permille(300).then(|| hook(&mut self.hooks));
        policy.history = rng.range(1, 6) as u32;
        spec
    }

    fn canary(&mut self) -> CanaryPolicy {
        let rng = &mut self.rng;
        CanaryPolicy {
            replicas: if rng.permille(700) {
                Share::Count(rng.range(1, 2) as u32)
            } else {
                Share::Percent(rng.range(10, 60) as u32)
            },
            soak: if rng.permille(600) { rng.span(200, 4_000) } else { Duration::ZERO },
            promotion: if rng.permille(300) { Promotion::Manual } else { Promotion::Automatic },
        }
    }
}

/// A hook that succeeds, fails, or outlasts its time.
fn hook(rng: &mut SimRng) -> Hook {
    let behaviours = [Behaviour::Job, Behaviour::Job, Behaviour::Job, Behaviour::Crash, Behaviour::Serve];
    let behaviour = *rng.pick(&behaviours).expect("not empty");
    Hook {
        command: behaviour.command(rng.range(20, 3_000)),
        timeout: rng.span(2_000, 8_000),
        retries: rng.range(0, 2) as u32,
        migration: false,
    }
}
