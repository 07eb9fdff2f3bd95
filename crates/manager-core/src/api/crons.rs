//! Crons: what a declaration means is worked out here, by whoever leads, and the log carries the result.

use std::sync::Arc;

use control::jobs::schedule::Schedule;
use model::{
    command::Command,
    id::{CronId, ServiceId},
    message,
    request::{ApiError, ErrorCode},
    service::{
        container::Mount,
        cron::{Cron, CronSpec, Overlap},
    },
    status::Message,
    time::ClusterTime,
    validate::Problem,
};
use store::Store;

use crate::{
    api::{
        Parts,
        items::with_item_versions,
        services::{has_one_writer, host_ports_are_free, in_a_network, keeps_options},
    },
    effects::Effects,
    lookup::not_found,
    raft::Raft,
    volumes::changes::check_replaced_volumes,
};

pub(super) fn set_cron(parts: &mut Parts<'_>, spec: Arc<CronSpec>) -> Result<Command, ApiError> {
    let old = parts.raft.store().cron_by_name(&spec.name).map(|cron| &*cron.spec.job);
    has_one_writer(parts.raft.store(), parts.effects, None, old, &spec.job)?;
    if old.is_none_or(|old| old.template.container.ports != spec.job.template.container.ports) {
        host_ports_are_free(parts.raft, None, &spec.job)?;
    }
    old.map_or(Ok(()), |old| keeps_options(old, &spec.job))?;
    old.map_or(Ok(()), |old| check_replaced_volumes(parts.raft.store(), &spec.name, old, &spec.job))?;
    runs_have_one_writer(parts.raft.store().cron_by_name(&spec.name), &spec)?;
    let job = parts.images.with_signatures(
        parts.raft,
        with_item_versions(parts.raft, parts.pki, in_a_network(parts.raft.store(), spec.job.clone(), old))?,
        &spec.name,
        None,
    );
    let spec = if job == spec.job { spec } else { Arc::new(CronSpec { job, ..(*spec).clone() }) };
    let next = next_time(parts.raft, &spec)?;
    Ok(Command::SetCron { id: CronId(parts.effects.next_id()), spec, next })
}

pub(super) fn suspend_cron(parts: &mut Parts<'_>, name: &str, suspended: bool) -> Result<Command, ApiError> {
    let spec = CronSpec { suspended, ..(*find_cron(parts.raft.store(), name)?.spec).clone() };
    set_cron(parts, Arc::new(spec))
}

pub(super) fn run_cron(store: &Store, effects: &mut Effects, name: &str) -> Result<Command, ApiError> {
    let cron = find_cron(store, name)?;
    if cron.spec.overlap == Overlap::Forbid
        && let Some(run) = store.run_of_former_cron(cron)
    {
        let message = message!(CronRunActive { name, job: run.spec.name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    let id = cron.id;
    Ok(Command::RunCron { id, job: ServiceId(effects.next_id()) })
}

pub(super) fn find_cron<'s>(store: &'s Store, name: &str) -> Result<&'s Cron, ApiError> {
    store.cron_by_name(name).ok_or_else(|| not_found("cron", name))
}

/// When a cron that is declared now is due first.
///
/// # Errors
/// Its schedule or its zone means nothing, or no time at all.
fn next_time(raft: &Raft, spec: &CronSpec) -> Result<Option<ClusterTime>, ApiError> {
    let problem = |path: &str, message: Message| ApiError::from(vec![Problem { path: path.into(), message }]);
    let schedule = Schedule::parse(&spec.schedule, &spec.zone)
        .map_err(|(path, detail)| problem(path, message!(InvalidValue { detail })))?;
    let Some(next) = schedule.next(raft.cluster_time()) else {
        let message = message!(ScheduleNeverDue { schedule: spec.schedule });
        return Err(problem("schedule", message));
    };
    Ok((!spec.suspended).then_some(next))
}

/// # Errors
/// Two runs would write to one volume at once. What the `old` cron did so goes on.
fn runs_have_one_writer(old: Option<&Cron>, new: &CronSpec) -> Result<(), ApiError> {
    fn volumes(cron: &CronSpec) -> impl Iterator<Item = &str> {
        let mounts = cron.job.template.container.mounts.iter();
        mounts.filter(|_| cron.overlap != Overlap::Forbid).filter_map(Mount::exclusive_volume)
    }
    let is_new = |volume: &&str| old.is_none_or(|old| volumes(&old.spec).all(|other| other != *volume));
    let Some(volume) = volumes(new).find(is_new) else { return Ok(()) };
    let message = message!(RunsShareVolume { volume });
    Err(vec![Problem { path: "overlap".to_owned(), message }].into())
}
