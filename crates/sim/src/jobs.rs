//! What people do with jobs and crons: they begin them, look at them, remove them, and change, suspend and run crons.
//!
//! Every minute is due: a world has few of them, and a storm begins around each.

use std::sync::Arc;

use model::{
    cluster::{Object, ObjectKind},
    request::Request,
    service::{
        Mode, RestartPolicy, ServiceSpec,
        cron::{CronSpec, MAX_LATE, Missed, Overlap},
        job::{JobPolicy, OnLost},
    },
};

use crate::{engine::app::Behaviour, rng::SimRng};

/// Names of jobs that people begin.
const JOBS: [&str; 3] = ["sum", "scan", "copy"];
/// Names of crons.
const CRONS: [&str; 2] = ["tick", "tock"];

/// All of them, with the choices of one world.
pub(crate) struct Jobs {
    rng: SimRng,
}

impl Jobs {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: SimRng::new(seed, "jobs") }
    }

    /// Every third step is theirs; `base` makes a declaration of a name.
    pub(crate) fn step(&mut self, base: impl FnOnce(&str) -> ServiceSpec) -> Option<Request> {
        if !self.rng.permille(350) {
            return None;
        }
        let job = *self.rng.pick(&JOBS).expect("not empty");
        let cron = (*self.rng.pick(&CRONS).expect("not empty")).to_owned();
        Some(match self.rng.range(0, 99) {
            0..35 => Request::CreateService(Arc::new(self.job(base(job)))),
            35..48 => Request::RemoveService(job.to_owned()),
            48..52 => Request::GetService(job.to_owned()),
            52..54 => Request::ScaleServices(vec![(job.to_owned(), 2)]),
            54..80 => {
                let spec = ServiceSpec { name: String::new(), ..self.job(base(job)) };
                Request::put(Object::Cron(Arc::new(self.cron(cron, spec))))
            }
            80..84 => Request::delete(ObjectKind::Cron, cron),
            84..90 => Request::SuspendCron { name: cron, suspended: self.rng.permille(300) },
            90..97 => Request::RunCron(cron),
            _ => Request::List(ObjectKind::Cron),
        })
    }

    fn job(&mut self, mut spec: ServiceSpec) -> ServiceSpec {
        let rng = &mut self.rng;
        let behaviour = match rng.range(0, 99) {
            0..60 => Behaviour::Job,
            60..70 => Behaviour::Crash,
            70..75 => Behaviour::Leak,
            75..80 => Behaviour::Broken,
            80..95 => Behaviour::Serve,
            _ => Behaviour::Stubborn,
        };
        let container = &mut spec.template.container;
        container.command = behaviour.command(rng.range(50, 8_000));
        container.healthcheck = None;
        container.probes = Default::default();
        container.ports.clear();
        container.counted.clear();
        spec.template.placement.max_per_node = 0;
        let pauses = spec.template.restart.clone();
        spec.template.restart = RestartPolicy {
            delay: pauses.delay,
            max_delay: pauses.max_delay,
            ..RestartPolicy::retries(rng.range(0, 2) as u32)
        };
        spec.ports.clear();
        spec.mode = if rng.permille(150) { Mode::Global } else { Mode::Replicated(rng.range(1, 5) as u32) };
        spec.job = Some(JobPolicy {
            concurrency: rng.range(0, 3) as u32,
            deadline: if rng.permille(300) { rng.span(60_000, 90_000) } else { rng.span(2_000, 30_000) },
            keep: rng.permille(500).then(|| rng.span(0, 20_000)),
            on_lost: if rng.permille(200) { OnLost::Fail } else { OnLost::RunAgain },
        });
        spec
    }

    fn cron(&mut self, name: String, job: ServiceSpec) -> CronSpec {
        let rng = &mut self.rng;
        CronSpec {
            name,
            schedule: "* * * * *".into(),
            zone: "Europe/Paris".into(),
            job: Arc::new(job),
            overlap: *rng
                .pick(&[Overlap::Forbid, Overlap::Forbid, Overlap::Allow, Overlap::Replace])
                .expect("not empty"),
            missed: if rng.permille(500) {
                Missed::Skip
            } else {
                Missed::RunOnce(rng.span(60_000, 600_000).min(MAX_LATE))
            },
            keep_complete: rng.range(0, 2) as u32,
            keep_failed: rng.range(0, 2) as u32,
            suspended: rng.permille(50),
        }
    }
}
