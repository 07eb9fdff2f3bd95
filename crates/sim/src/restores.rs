//! All managers are lost, and one is restored from a backup that is behind: databases were updated,
//! moved and have failed over since. The administrator does what docs/cluster.md says, and late.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use manager_core::{Persist, Recovered};
use model::{
    cluster::{ClusterSettings, UNKNOWN_HOME},
    request::Request,
    service::{Mode, RolloutState},
    status::ReasonCode,
};
use seal::Keyring;
use store::Store;

use crate::{
    client::Purpose,
    databases::DATABASES,
    disk::Writer,
    queue::{SEC, Time},
    rng::SimRng,
    workload::Wish,
    world::{Event, Phase, World},
};

/// No fault comes for so long after the restore: the docs ask for all nodes to be there.
const ALL_THERE: Time = 20 * SEC;

/// What happens, in this order.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    BackUp,
    Lose,
    Restore,
    /// The administrator accepts the restored state.
    Confirm,
    /// The administrator looks at what waits, again and again.
    Decide,
}

/// The restore of one world.
pub(crate) struct Restores {
    rng: SimRng,
    /// The state, the keys, and the term of the leader.
    backup: Option<(Store, Keyring, u64)>,
    /// When the managers were lost, and after that when they were restored.
    since: Option<Time>,
    /// The node on which each database last got a row: what the times of its files tell.
    newest: BTreeMap<&'static str, usize>,
    /// The release that wrote it, as its count of forced updates.
    releases: BTreeMap<&'static str, u64>,
    /// Releases of the backup that must not write to a node's copy again unless somebody says so.
    replaced: BTreeSet<(&'static str, u64, usize)>,
    /// Databases that the administrator has scaled to 0.
    stopped: BTreeSet<&'static str>,
}

impl Restores {
    pub(crate) fn new(seed: u64) -> Self {
        let (backup, since, newest, releases, replaced, stopped) = Default::default();
        Self { rng: SimRng::new(seed, "restores"), backup, since, newest, releases, replaced, stopped }
    }

    /// Whether no other fault may come now.
    pub(crate) fn keeps_faults_off(&self, now: Time) -> bool {
        self.since.is_some_and(|since| self.backup.is_some() || now < since + ALL_THERE)
    }
}

impl World {
    /// Takes a step if it can be taken now, and plans the next one.
    pub(crate) fn restore_step(&mut self, step: Step) {
        let is_storm = self.phase == Phase::Storm;
        let (next, most_ms) = match step {
            Step::BackUp | Step::Lose if !is_storm => return,
            Step::BackUp if self.back_up() => (Step::Lose, 60_000),
            Step::Lose if self.lose_managers() => (Step::Restore, 20_000),
            Step::Restore => {
                self.restore();
                self.queue.after(ALL_THERE, Event::Restore(Step::Decide));
                (Step::Confirm, 10_000)
            }
            Step::Confirm if self.confirm() => return,
            Step::Decide => {
                self.decide();
                (Step::Decide, 30_000)
            }
            Step::BackUp | Step::Lose | Step::Confirm => (step, 1_000),
        };
        let pause = self.restores.as_mut().map_or(0, |restores| restores.rng.millis(200, most_ms));
        self.queue.after(pause, Event::Restore(next));
    }

    /// A node has written to its copy of a volume.
    pub(crate) fn note_newest(&mut self, name: &'static str, node: usize) {
        let Some(restores) = &mut self.restores else { return };
        restores.newest.insert(name, node);
        let release = || {
            let store = self.checks.frontier()?;
            let task = store.task(self.nodes[node].engine.users(name).next()?.labels?.task)?;
            Some(store.service(task.service)?.template_of(task.template)?.force)
        };
        let Some(release) = release() else { return };
        restores.releases.insert(name, release);
        if restores.replaced.contains(&(name, release, node)) {
            let what =
                format!("{name} runs on n{node} with the backup's release, on the files of a newer one");
            self.violate("I27", what, vec![name.into()]);
        }
    }

    fn back_up(&mut self) -> bool {
        let backup = self.managers.iter().find_map(|host| {
            let core = &host.process.as_ref()?.core;
            let has_all = DATABASES.iter().all(|name| core.store().service_by_name(name).is_some());
            let status = core.status();
            (status.serving && has_all).then(|| (core.store().clone(), host.keyring.clone(), status.term))
        });
        let (Some(restores), Some(backup)) = (&mut self.restores, backup) else { return false };
        let applied = backup.0.applied();
        restores.backup = Some(backup);
        self.trace.fault(self.now(), || format!("backup of the managers at entry {applied}"));
        true
    }

    /// Not while one of them joins: its answer would come from the former cluster.
    fn lose_managers(&mut self) -> bool {
        self.look_at_voters();
        if self.faults.settled.is_none() || self.managers.iter().any(|host| host.removed || host.replacing) {
            return false;
        }
        for manager in 0..self.managers.len() {
            self.managers[manager].removed = true;
            self.crash_manager(manager, "for good");
        }
        let now = self.now();
        self.restores.iter_mut().for_each(|restores| restores.since = Some(now));
        // The storm goes on for a while after the restore.
        self.faults.until = self.faults.until.max(now + 4 * ALL_THERE);
        true
    }

    fn restore(&mut self) {
        let now = self.now();
        let Some(restores) = &mut self.restores else { return };
        let (state, keyring, term) = restores.backup.take().expect("it was made before the loss");
        restores.since = Some(now);
        for (name, release) in &restores.releases {
            let service = state.service_by_name(name).into_iter();
            let templates = service.flat_map(|service| service.templates.values());
            let older = templates.map(|template| template.force).filter(|force| force < release);
            restores.replaced.extend(older.map(|force| (*name, force, restores.newest[name])));
        }
        self.trace.fault(now, || format!("m0 is restored from entry {}", state.applied()));
        *self.faults.counts.entry("managers restored from a backup").or_default() += 1;
        let (wall, host) = (self.manager_now(0).wall, &mut self.managers[0]);
        let recovery = manager_core::restore(&proto::codec::encode(&state), term, &host.address, false, wall)
            .expect("a backup can be restored");
        host.begin_anew(recovery.member, Vec::new());
        host.keyring = keyring;
        let Recovered { hard_state, snapshot, entries } = recovery.recovered;
        let (truncate_from, reset_log, must_sync) = (None, true, true);
        let (disk, segment) = (Arc::new(host.disk.clone()), self.knobs.segment_bytes);
        let (mut writer, _) = Writer::open(disk, segment, host.member.0, true).expect("an empty disk");
        writer.push(Persist {
            sequence: 1,
            hard_state,
            truncate_from,
            entries,
            snapshot,
            reset_log,
            must_sync,
        });
        writer.finish().expect("an empty disk");
        drop(writer);
        self.faults.forget_disk(0);
        self.forget_managers();
        self.end_faults();
        self.start_watches(recovery.state.revision());
        for manager in 1..self.managers.len() {
            self.queue.after(manager as u64 * SEC, Event::Rejoin { manager });
        }
    }

    /// Sends the confirmation; returns true once it is no longer needed.
    fn confirm(&mut self) -> bool {
        let Some(cluster) = self.checks.frontier().and_then(|store| store.cluster()) else { return false };
        if cluster.restored.is_some() && cluster.pending_restore.is_none() {
            return true;
        }
        let request = Request::ConfirmRestore { keep_credentials: true };
        self.submit(Purpose::Beside, Self::operator(), Wish { request, on: None });
        false
    }

    fn decide(&mut self) {
        let cluster = self.checks.frontier().and_then(|store| store.cluster());
        if cluster.is_some_and(|cluster| cluster.pending_restore.is_some()) {
            return;
        }
        for name in DATABASES {
            let Some(request) = self.decision(name) else { continue };
            self.checks.count("decisions after a restore");
            self.submit(Purpose::Beside, Self::operator(), Wish { request, on: None });
        }
    }

    fn decision(&mut self, name: &'static str) -> Option<Request> {
        let (store, restores) = (self.checks.frontier()?, self.restores.as_mut()?);
        let (service, settings) = (store.service_by_name(name)?, &store.cluster()?.settings);
        let held = store.tasks_of_service(service.id).find(|task| task.is_held_since_restore());
        // Stopping it and starting it again is what people try first, and decides nothing.
        if service.spec.mode == Mode::Replicated(0) && control::stopped_for_move(store, service).is_none() {
            return restores.stopped.contains(name).then(|| Request::ScaleServices(vec![(name.into(), 1)]));
        }
        if held.is_some() && self.phase == Phase::Storm && restores.rng.permille(400) {
            restores.stopped.insert(name);
            return Some(Request::ScaleServices(vec![(name.into(), 0)]));
        }
        let newest = restores.newest.get(name).map(|node| self.nodes[*node].node);
        let home = newest.or_else(|| held?.node).unwrap_or(self.nodes[0].node);
        let mut pending = store
            .pending_tasks()
            .filter(|task| task.service == service.id)
            .filter_map(|task| task.pending.as_deref());
        let is_unknown = settings.volume_homes.get(name) == Some(&UNKNOWN_HOME)
            || pending.any(|reason| reason.message.has(ReasonCode::VolumeOnSeveralNodes));
        if is_unknown || held.is_some_and(|task| task.node != Some(home)) {
            restores.replaced.retain(|(own, ..)| *own != name);
            let volume_homes = [(name.to_owned(), home)].into();
            return Some(Request::SetSettings(ClusterSettings { volume_homes, ..settings.clone() }));
        }
        let is_paused = service.rollout.as_ref().is_some_and(|it| it.state == RolloutState::Paused);
        let mut spec = (*service.spec).clone();
        spec.template.force += 1;
        let (service, expected, spec) = (name.to_owned(), service.generation, Arc::new(spec));
        (held.is_some() || is_paused).then_some(Request::UpdateService {
            service,
            expected,
            spec,
            keeps_image: false,
        })
    }
}
