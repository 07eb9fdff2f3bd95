//! Takes a deployment back: one that has failed, or the last one when somebody asks for it.

use std::{iter::successors, sync::Arc};

use model::{
    id::ServiceId,
    message,
    request::{ApiError, ErrorCode, Preview, Request},
    service::{
        ImagePin, Mode, Release, RolloutState, Service, ServiceSpec, TemplateVersion, container::Mount,
        item::ItemKind, job::JobState,
    },
    stack::REMOVED,
    traffic::external::address_of,
};

use super::{
    admit::is_of_quotas,
    deploy::{declare, remove_services},
    former::FormerConfigs,
    plan::{Change, ServicePlan, stamp},
    present, services,
};
use crate::{
    args::{KeepMigration, WaitFlags},
    client::Client,
    cmd::{Session, made, scale, service::keeps_migrations},
    compose::Stack,
    exit::{Code, Failure},
    output::{self, progress::Progress},
    wait::{
        self, Target,
        converge::{Expected, how_to_end_pause},
    },
};

/// How the change of one service is taken back.
pub(super) enum Undo {
    Remove,
    /// To this declaration, from the release that was made.
    RollBack(Option<Arc<ServiceSpec>>, Option<TemplateVersion>),
    /// It made no release, so a rollback would go to an earlier one. The declaration that it had,
    /// the one that it got, and the release of both.
    Declare(Arc<ServiceSpec>, Arc<ServiceSpec>, TemplateVersion),
    /// It took the place of this one, without which those that need it could start no replica.
    Restore(Arc<ServiceSpec>, Arc<FormerConfigs>),
    /// The job before it had failed, and is not worth another run.
    Keep,
}

impl Undo {
    pub(super) fn of(
        service: &ServicePlan,
        known: Option<&Service>,
        made: Option<TemplateVersion>,
        former: &Arc<FormerConfigs>,
    ) -> Self {
        match known {
            None => Self::Remove,
            Some(Service { job: Some(job), .. }) if job.state == JobState::Failed => Self::Keep,
            Some(known) if service.change == Change::Again => {
                let mut spec = known.spec.clone();
                let is_for_its_tag = spec.template.force != service.spec.template.force;
                // By its tag it would be the one that has failed.
                if let Some(ImagePin::Digest(image) | ImagePin::LocalId(image)) =
                    known.pins.get(&known.template).filter(|_| is_for_its_tag)
                {
                    Arc::make_mut(&mut spec).template.container.image.clone_from(image);
                }
                Self::Restore(spec, former.clone())
            }
            Some(known) if known.spec.template == service.spec.template => {
                Self::Declare(known.spec.clone(), Arc::new(service.spec.clone()), known.template)
            }
            Some(known) => Self::RollBack(Some(known.spec.clone()), made),
        }
    }

    /// The name of a service that was removed, unless it was a job.
    pub(super) fn removed(&self) -> Option<&str> {
        let Self::Restore(spec, _) = self else { return None };
        spec.job.is_none().then_some(&spec.name)
    }
}

/// Services that go back.
#[derive(Default)]
pub(super) struct Return {
    targets: Vec<Target>,
    /// Of the log, since when they do.
    index: u64,
}

impl Return {
    /// Waits until they are back, or warns.
    pub(super) async fn wait(self, session: &Session, client: &Client, flags: &WaitFlags) {
        let mut progress = Progress::new(flags.quiet || session.global.json);
        let waiting = wait::services(client, &self.targets, self.index, &mut progress);
        let waited = wait::bounded(client, "the return", waiting).await;
        progress.finish();
        if let Err(failure) = waited {
            output::warn(format!("it is not back yet: {failure}"));
        }
    }
}

/// Takes a deployment back if this is the failure of a release, and gives the failure back.
pub(super) async fn go_back(
    session: &Session,
    client: &Client,
    stack: &Stack,
    changed: &[(ServiceId, Undo)],
    flags: &WaitFlags,
    mut failure: Failure,
) -> Failure {
    if failure.code != Code::ROLLED_BACK {
        for name in changed.iter().filter_map(|(_, undo)| undo.removed()) {
            output::warn(format!(
                "service {name} is gone already; to have it back, deploy the files of before"
            ));
        }
        return failure;
    }
    // A deployment that is repeated has only followed the one before.
    if changed.is_empty() {
        return failure;
    }
    let (back, mut is_whole) = take_back(client, changed).await;
    // Whoever followed that advice now would return to the release that has failed.
    for Target { name, .. } in &back.targets {
        if !failure.message.contains(&(how_to_end_pause(name) + " --to")) {
            failure.message = failure.message.replace(&how_to_end_pause(name), "");
        }
    }
    is_whole &= !stack.services.iter().any(|it| failure.message.contains(&how_to_end_pause(&it.name)));
    let extent = if is_whole { "as a whole" } else { "in part" };
    output::note(format!("stack {} goes back {extent}", stack.name));
    // Those go back too, and would seem to be left halfway.
    if let Some(at) = failure.message.find(wait::UNFINISHED).filter(|_| is_whole) {
        failure.message.truncate(at.saturating_sub(1));
    }
    back.wait(session, client, flags).await;
    failure
}

/// Undoes what a deployment did, as far as it can be undone; what cannot is said. Returns the
/// services that go back, and whether all of it could be undone.
pub(super) async fn take_back(client: &Client, changed: &[(ServiceId, Undo)]) -> (Return, bool) {
    let tell =
        |name: &str| output::note(format!("the stack goes back when the migration of {name} has ended"));
    // A way back would stop it, or its database, halfway. Errors are told below.
    drop(wait::migrations(client, changed.iter().map(|(id, _)| *id).collect(), tell).await);
    let (mut back, mut is_whole) = (Return::default(), true);
    let needs_ports = changed.iter().any(|(_, undo)| match undo {
        Undo::Restore(..) => true,
        Undo::Declare(before, ..) => !before.ports.is_empty(),
        // It does not wait, and gets its ports afterwards.
        Undo::RollBack(..) | Undo::Remove | Undo::Keep => false,
    });
    for (id, undo) in changed.iter().rev() {
        let undone = match undo {
            // It keeps its ports until it is gone.
            Undo::Remove if needs_ports => remove_services(client, &[id.to_string()]).await,
            Undo::Remove => client.change(Request::RemoveService(id.to_string())).await.map(drop),
            Undo::RollBack(before, made) => roll_back(client, *id, *made).await.map(|(target, at, reached)| {
                if reached != before.as_deref().and_then(stamp) {
                    output::warn(format!(
                        "service {} goes back further than the others, since its release before was not done: deploy \
                         the files that you want again",
                        target.name
                    ));
                    is_whole = false;
                }
                back.targets.push(target);
                back.index = back.index.max(at);
            }),
            Undo::Declare(spec, sent, release) => {
                declare_again(client, *id, (spec, sent), *release).await.map(|target| {
                    let is_awaited = back.targets.iter().any(|known| known.id == *id);
                    back.targets.extend(target.filter(|_| !is_awaited));
                })
            }
            Undo::Keep => Ok(()),
            Undo::Restore(spec, former) => restore(client, *id, spec, former).await.map(|restored| {
                let Some((target, is_as_before)) = restored else { return };
                back.targets.push(target);
                is_whole &= is_as_before;
            }),
        };
        if let Err(failure) = undone {
            let known = wait::view(client, id.to_string()).await.ok();
            let name = match (known, undo) {
                (Some((view, _)), _) => view.service.spec.name.clone(),
                (None, Undo::Restore(spec, _)) => spec.name.clone(),
                (None, _) => id.to_string(),
            };
            output::warn(format!("service {name} stays as it is: {failure}"));
            is_whole = false;
        }
    }
    let created = changed.iter().filter(|(_, undo)| matches!(undo, Undo::Remove));
    let created: Vec<String> = created.map(|(id, _)| id.to_string()).collect();
    for (id, undo) in changed {
        if let Undo::RollBack(Some(before), _) = undo {
            is_whole &= regains_ports(client, *id, before, &created).await;
        }
    }
    (back, is_whole)
}

/// Brings back the declaration that a service had with a release, unless it has left that release:
/// the declaration would bring it again. Returns the service if it is on a way back.
async fn declare_again(
    client: &Client,
    id: ServiceId,
    (spec, sent): (&Arc<ServiceSpec>, &Arc<ServiceSpec>),
    release: TemplateVersion,
) -> Result<Option<Target>, Failure> {
    let service = wait::view(client, id.to_string()).await?.0.service;
    if service.template == release {
        if stamp(&service.spec) != stamp(sent) {
            return Err(Failure::error("another deployment has changed it meanwhile"));
        }
        let back = with_later_changes(spec, sent, &service.spec);
        if back != **spec {
            output::warn(format!("service {} keeps what somebody has changed meanwhile", spec.name));
        }
        return declare(client, id, &Arc::new(back)).await.map(|_| None);
    }
    let target = returning(&service).ok_or_else(|| is_overtaken(&spec.name))?;
    if let (Mode::Replicated(now), Mode::Replicated(before)) = (service.spec.mode, spec.mode)
        && now != before
    {
        output::warn(format!(
            "service {} has {now} replicas, and had {before} before this deployment",
            spec.name
        ));
    }
    Ok(Some(target))
}

/// The declaration of `before`, with what somebody has changed since a deployment `sent` its own.
fn with_later_changes(before: &ServiceSpec, sent: &ServiceSpec, now: &ServiceSpec) -> ServiceSpec {
    fn pick<T: PartialEq>([before, sent, now]: [T; 3]) -> T {
        if now == sent { before } else { now }
    }
    let all = [before, sent, now];
    let label = |key: &String| Some((key.clone(), pick(all.map(|it| it.labels.get(key)))?.clone()));
    ServiceSpec {
        labels: before.labels.keys().chain(now.labels.keys()).filter_map(label).collect(),
        mode: pick(all.map(|it| it.mode)),
        update: pick(all.map(|it| &it.update)).clone(),
        ports: pick(all.map(|it| &it.ports)).clone(),
        connections: pick(all.map(|it| it.connections)),
        needs: pick(all.map(|it| &it.needs)).clone(),
        restart_with: pick(all.map(|it| &it.restart_with)).clone(),
        aliases: pick(all.map(|it| &it.aliases)).clone(),
        failover: pick(all.map(|it| &it.failover)).clone(),
        movable: pick(all.map(|it| it.movable)),
        lost_after: pick(all.map(|it| it.lost_after)),
        ..before.clone()
    }
}

/// A service to wait for, if it goes back already, or has.
fn returning(service: &Service) -> Option<Target> {
    let state = service.rollout.as_ref()?.state;
    let expected = Expected { rollback: true, ..Expected::default() };
    matches!(state, RolloutState::RolledBack | RolloutState::RollingBack).then(|| Target {
        id: service.id,
        name: service.spec.name.clone(),
        expected,
    })
}

/// A service to wait for, if its way back is under way or paused.
fn not_back_yet(service: &Service) -> Option<Target> {
    let rollout = service.rollout.as_ref()?;
    let is_open = rollout.state == RolloutState::RollingBack || rollout.is_paused_rollback();
    let expected = Expected { rollback: true, made: Some(rollout.target), ..Expected::default() };
    is_open.then(|| Target { id: service.id, name: service.spec.name.clone(), expected })
}

/// The declaration of the release that a service has left last.
fn left_spec(service: &Service) -> Option<&ServiceSpec> {
    service.releases.iter().rfind(|release| release.number < service.template).map(|release| &*release.spec)
}

/// The declaration that a rollback returns to.
fn way_back(service: &Service) -> Option<&ServiceSpec> {
    service.previous.as_deref().or_else(|| Some(&*service.earlier()?.spec))
}

/// The release that first brought what a service runs. A way back has the labels of the moment.
fn origin(service: &Service) -> Option<&Arc<Release>> {
    successors(service.release(service.template), |release| service.release(release.returns_to?)).last()
}

fn is_overtaken(service: &str) -> Failure {
    Failure::error(format!("somebody has made another release meanwhile: orchctl service history {service}"))
}

/// Publishes the ports of `before` again if a service went back to it without them, since another
/// one of the stack still had one, such as those that are `leaving`. Warns, and returns false, where
/// that fails.
async fn regains_ports(client: &Client, id: ServiceId, before: &ServiceSpec, leaving: &[String]) -> bool {
    let declared = async {
        let service = wait::view(client, id.to_string()).await?.0.service;
        let has_kept_them = left_spec(&service).is_some_and(|left| left.ports == service.spec.ports);
        if has_kept_them && service.spec.ports != before.ports && stamp(&service.spec) == stamp(before) {
            for other in leaving {
                // It may be gone already; if it stays, the declaration says so.
                drop(remove_services(client, std::slice::from_ref(other)).await);
            }
            let spec = ServiceSpec { ports: before.ports.clone(), ..(*service.spec).clone() };
            declare(client, id, &Arc::new(spec)).await?;
        }
        Ok::<(), Failure>(())
    };
    let warn = |failure: &Failure| {
        output::warn(format!("service {} lacks its ports of before: {failure}", before.name))
    };
    declared.await.inspect_err(warn).is_ok()
}

/// Brings back a job that was replaced, and runs it again, unless its successor does what others
/// need of it: what that has done is not undone. Also a service that was removed. Says whether it
/// has its former secrets and configs.
async fn restore(
    client: &Client,
    id: ServiceId,
    spec: &ServiceSpec,
    former: &FormerConfigs,
) -> Result<Option<(Target, bool)>, Failure> {
    let name = spec.name.clone();
    // By now its name may mean what somebody else has made.
    match wait::view(client, id.to_string()).await {
        Ok((view, _)) => {
            let serves = view.service.job.is_some_and(|job| job.state != JobState::Failed);
            if serves && !view.service.removing && spec.job.is_some() {
                output::note(format!("job {name} stays: what it has done is not undone"));
                return Ok(None);
            }
            remove_services(client, &[id.to_string()]).await?;
        }
        Err(failure) if failure.api == Some(ErrorCode::NotFound) => {}
        Err(failure) => return Err(failure),
    }
    let mut anew = spec.clone();
    // A new declaration can have the newest values only.
    let mut back = Vec::new();
    for mount in &spec.template.container.configs {
        if former.bring_back(client, mount).await {
            back.push((ItemKind::Config, mount));
        }
    }
    anew.template.container.files_mut().for_each(|(_, mount)| mount.version = None);
    let (answer, _) = client.change(Request::CreateService(anew.into())).await?;
    let id = made(&answer)?;
    let now = wait::view(client, id.to_string()).await?.0.service.spec;
    let mounts = spec.template.container.files().zip(now.template.container.files());
    let mut is_as_before = true;
    let changed = mounts.filter(|((_, before), (_, now))| before.version != now.version);
    for (kind, mount) in changed.map(|(before, _)| before).filter(|before| !back.contains(before)) {
        output::warn(format!(
            "service {name} is back with the new value of {kind} {}: deploy the files of before",
            mount.name
        ));
        is_as_before = false;
    }
    Ok(Some((Target { id, name, expected: Expected::default() }, is_as_before)))
}

/// Returns to the declaration before, unless the managers do so already; gives the log index, and
/// the stamp of that declaration.
async fn roll_back(
    client: &Client,
    id: ServiceId,
    made: Option<TemplateVersion>,
) -> Result<(Target, u64, Option<u64>), Failure> {
    let (view, at) = wait::view(client, id.to_string()).await?;
    let service = view.service;
    if let Some(target) = returning(&service) {
        return Ok((target, at, stamp(&service.spec)));
    }
    let name = &service.spec.name;
    // The way back from a later release may lead to the very one that is to be undone.
    let left_to = service.previous_template();
    if made.is_some_and(|made| made != service.template && left_to.is_none_or(|left_to| left_to >= made)) {
        return Err(is_overtaken(name));
    }
    if service.stays_with_data(view.tasks.iter()) {
        return Err(Failure::error(format!(
            "the new release has changed its data; if the previous release works with that data: orchctl service \
             rollback {name}"
        )));
    }
    if service.is_held_by_migration() {
        return Err(Failure::error(format!(
            "the release of {name} came with a migration, and it pauses at failures; if the release before works \
             with the database as it is now: orchctl service rollback {name} --keep-migration"
        )));
    }
    let (target, at) = send_back(client, &service).await?;
    Ok((target, at, service.previous.as_deref().and_then(stamp)))
}

async fn send_back(client: &Client, service: &Service) -> Result<(Target, u64), Failure> {
    let (_, index) = client.change(Request::RollbackService(service.id.to_string())).await?;
    let expected = Expected { before: service.rollout.clone(), rollback: true, ..Expected::default() };
    Ok((Target { id: service.id, name: service.spec.name.clone(), expected }, index))
}

/// Whether a rollback of the deployment with the stamp `last` would leave this service in step with
/// the others of its stack.
///
/// # Errors
/// Exit 5 while it is being rolled back, or when it had a release since; 1 after a rollback.
fn allows_rollback(service: &Service, last: Option<u64>) -> Result<(), Failure> {
    let name = &service.spec.name;
    let conflict = |why: String| {
        Err(ApiError::new(ErrorCode::Conflict, message!(StackRollbackRefused { name, detail: why })).into())
    };
    let state = service.rollout.as_ref().map(|rollout| rollout.state);
    // Where a rollback of the stack was cut short, the rest may follow.
    let is_ahead = stamp(&service.spec) < last && left_spec(service).is_some_and(|left| stamp(left) == last);
    if state == Some(RolloutState::RollingBack) && !is_ahead {
        return conflict(format!("is being rolled back; `orchctl deploy status {name}` shows how far it is"));
    }
    match way_back(service).and_then(stamp) {
        before if before > last && service.previous.is_some() => Err(Failure::error(format!(
            "service {name} was rolled back already; to go further back, deploy the files of before. No service was changed"
        ))),
        before if before == last && stamp(&service.spec) == last => conflict(format!(
            "has had a release since the stack was deployed (`orchctl service history {name}`); to take the whole \
             stack back, deploy the files of before"
        )),
        _ => Ok(()),
    }
}

/// Whether a port, an alias or a volume that a service had `before` and lacks `now` is `taker`'s.
fn passed((before, now): (&ServiceSpec, &ServiceSpec), taker: &ServiceSpec) -> bool {
    let has_port = |spec: &ServiceSpec, port| spec.ports.iter().any(|own| own.clashes(port));
    let has_alias = |spec: &ServiceSpec, network, alias| spec.names_in(network).any(|own| own == alias);
    let mut aliases =
        before.aliases.iter().flat_map(|(network, all)| all.iter().map(move |it| (network, it)));
    volumes_given_up(before, now).any(|volume| taker.template.container.writes_volume(volume))
        || before.ports.iter().any(|port| !has_port(now, port) && has_port(taker, port))
        || aliases.any(|(network, alias)| !has_alias(now, network, alias) && has_alias(taker, network, alias))
}

/// The volumes that a service had for itself `before`, and does not write to `now`.
fn volumes_given_up<'s>(before: &'s ServiceSpec, now: &ServiceSpec) -> impl Iterator<Item = &'s str> {
    let own = before.template.container.mounts.iter().filter_map(Mount::exclusive_volume);
    own.filter(|volume| !now.template.container.writes_volume(volume))
}

/// The refusal of a rollback, for what the last deployment did.
fn cannot(what: String) -> Failure {
    let message = message!(StackRollbackImpossible { detail: what });
    ApiError::new(ErrorCode::Conflict, message).into()
}

/// # Errors
/// Exit 5 when the way back needs a service or job that is gone: none of its replicas could start.
async fn has_what_it_needed(client: &Client, service: &Service) -> Result<(), Failure> {
    let Some(before) = way_back(service) else { return Ok(()) };
    for need in &before.needs {
        if service.spec.needs.contains(need) || address_of(need).is_some() {
            continue;
        }
        let seen = wait::view(client, need.clone()).await;
        if seen.is_err_and(|failure| failure.api == Some(ErrorCode::NotFound)) {
            return Err(cannot(format!("made {} do without {need}, which is gone by now", before.name)));
        }
    }
    Ok(())
}

/// Asks the managers about each way back before the first one begins. Returns the services that
/// have to go last: the quota or volume that they need is another's until that has gone back.
///
/// # Errors
/// One would be refused.
async fn ask_ahead(client: &Client, going: &[Service]) -> Result<Vec<ServiceId>, Failure> {
    let mut last = Vec::new();
    for service in going {
        has_what_it_needed(client, service).await?;
        let Some(before) = service.previous.as_deref() else { continue };
        let is_taken = |volume| going.iter().any(|it| it.spec.template.container.writes_volume(volume));
        if volumes_given_up(before, &service.spec).any(is_taken) {
            last.push(service.id);
            continue;
        }
        let request = Request::Preview(Box::new(Request::RollbackService(service.id.to_string())));
        match client.ask::<Preview>(request).await {
            Err(failure) if is_of_quotas(&failure) => last.push(service.id),
            Err(failure) if matches!(failure.api, Some(ErrorCode::Conflict | ErrorCode::Denied)) => {
                let message = format!("service {}: {failure}\nno service was changed", service.spec.name);
                return Err(Failure { message, problems: Vec::new(), ..failure });
            }
            // The rollback itself reports any other failure.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(last)
}

/// `stack rollback`
pub(super) async fn rollback(
    session: &Session,
    stack: &str,
    (once, migration): (bool, KeepMigration),
    flags: &WaitFlags,
) -> Result<Code, Failure> {
    let client = session.client()?;
    let mut rows = services(&client, stack).await?;
    // Jobs and crons have no releases.
    let jobs = rows.extract_if(.., |row| row.service.job.is_some()).map(|row| row.service);
    let jobs: Vec<Service> =
        jobs.filter(|it| it.job.as_ref().is_some_and(|job| job.cron.is_none())).collect();
    let crons = present(&client, stack).await?.crons;
    let last = rows.iter().filter_map(|row| stamp(&row.service.spec)).max();
    let (mut views, mut seen) = (Vec::new(), 0);
    for row in rows.iter().filter(|_| last.is_some()) {
        let (view, at) = wait::view(&client, row.service.id.to_string()).await?;
        views.push(view);
        seen = seen.max(at);
    }
    let has_failed = views.iter().any(|view| left_spec(&view.service).is_some_and(|left| stamp(left) > last));
    if has_failed && once {
        // A rollback that is repeated has arrived no more than the first.
        let open: Vec<_> = views.iter().filter_map(|view| not_back_yet(&view.service)).collect();
        if !open.is_empty() {
            output::note(format!("stack {stack} has begun to go back already"));
            return scale::finish(session, &client, open, seen, flags).await;
        }
        let told = serde_json::json!({ "stack": stack, "changed": [] });
        session.print(&told, || format!("stack {stack} has gone back from its newest deployment already"));
        return Ok(Code::DONE);
    }
    let of_jobs = jobs.iter().map(|job| ("job", &job.spec.name, stamp(&job.spec)));
    let mut others = of_jobs.chain(crons.iter().map(|cron| ("cron", &cron.name, stamp(&cron.job))));
    // What a deployment that has gone back has left is no later one.
    let newest = views.iter().filter_map(|view| stamp(left_spec(&view.service)?)).max().max(last);
    if let Some((kind, name, _)) = others.find(|(.., stamp)| last.is_some() && *stamp > newest) {
        return Err(cannot(format!("changed {kind} {name} and no service")));
    }
    let is_there = |name: &str| rows.iter().any(|row| row.service.spec.name == name);
    let changed = rows.iter().map(|row| &row.service.spec).filter(|spec| stamp(spec) == last);
    let mut removed = changed.filter_map(|spec| spec.labels.get(REMOVED)).flat_map(|names| names.split(','));
    if let Some(name) = removed.find(|name| !is_there(name)) {
        return Err(cannot(format!("has ended service {name}, which the others may need")));
    }
    let (mut going, mut staying, mut ahead) = (Vec::new(), Vec::new(), Vec::new());
    for view in views {
        allows_rollback(&view.service, last)?;
        if stamp(&view.service.spec) != last {
            // It went first, in a rollback that was cut short: the stack is not back without it.
            if left_spec(&view.service).is_some_and(|left| stamp(left) == last) {
                ahead.extend(not_back_yet(&view.service));
            }
            continue;
        }
        // A rollback would take back the release of an earlier deployment.
        if let Some(release) = origin(&view.service).filter(|release| stamp(&release.spec) != last) {
            staying.push((release.spec.clone(), view.service.spec.clone()));
            continue;
        }
        keeps_migrations(&view.service, None, migration).map_err(|failure| Failure {
            message: format!("service {}: {failure}", view.service.spec.name),
            ..failure
        })?;
        going.push(view.service);
    }
    for other in &going {
        let Some(before) = other.previous.as_deref() else { continue };
        let new = going.iter().filter(|it| it.previous.is_none()).map(|it| (&it.spec, &it.spec));
        let mut keep = staying.iter().map(|(before, now)| (before, now)).chain(new);
        let is_partner = |(own_before, own): &(&Arc<ServiceSpec>, &Arc<ServiceSpec>)| {
            passed((before, &other.spec), own) || passed((own_before, own), &other.spec)
        };
        if let Some((_, one)) = keep.find(is_partner) {
            let (one, other) = (&one.name, &other.spec.name);
            let what = format!(
                "moved a port, an alias or a volume between {one} and {other}, and only {other} can go back"
            );
            return Err(cannot(what));
        }
    }
    let later = ask_ahead(&client, &going).await?;
    if has_failed && !going.is_empty() {
        output::warn(format!(
            "stack {stack} has gone back from its newest deployment already, and this takes back the one before; \
             with --once it would not"
        ));
    }
    for name in staying.iter().map(|(_, spec)| &spec.name) {
        output::warn(format!(
            "service {name} stays as it is: the last deployment changed only what is no release, such as replicas or ports; \
             deploy the files of before"
        ));
    }
    // The others wait for a database that is on its way back when they are told.
    going.sort_by_key(|it| !it.spec.needs.is_empty());
    going.sort_by_key(|it| later.contains(&it.id));
    let (mut targets, mut index, mut refused) = (Vec::new(), 0, Vec::new());
    for service in &going {
        if service.template == TemplateVersion(1) {
            let name = &service.spec.name;
            output::warn(format!(
                "service {name} came with that deployment, and stays with its ports: orchctl service rm {name}"
            ));
            refused.push(name.clone());
            continue;
        }
        match send_back(&client, service).await {
            Ok((mut target, at)) => {
                target.expected.made = Some(TemplateVersion(service.template.0 + 1));
                index = index.max(at);
                targets.push(target);
            }
            Err(failure) => {
                output::warn(format!("service {} stays as it is: {failure}", service.spec.name));
                refused.push(service.spec.name.clone());
            }
        }
    }
    for (service, before) in going.iter().filter_map(|it| Some((it, it.previous.as_deref()?))) {
        if !regains_ports(&client, service.id, before, &[]).await {
            refused.push(format!("the ports of {}", before.name));
        }
    }
    for job in jobs.iter().filter(|job| !targets.is_empty() && stamp(&job.spec) >= last) {
        output::warn(format!("job {} stays: what it has done is not undone", job.spec.name));
    }
    for cron in crons.iter().filter(|_| !targets.is_empty()) {
        output::warn(format!(
            "cron {} stays as it is: it has no releases; deploy the files of before",
            cron.name
        ));
    }
    if targets.is_empty() && !refused.is_empty() {
        return Err(Failure::error(format!("stack {stack} stays as it is")));
    }
    if targets.is_empty() {
        return Err(Failure::error(format!(
            "stack \"{stack}\" has nothing to go back to; `orchctl service history` lists the releases of a service"
        )));
    }
    targets.extend(ahead);
    let code = scale::finish(session, &client, targets, index, flags).await?;
    if !refused.is_empty() {
        return Err(Failure::error(format!("stack {stack} went back without {}", refused.join(", "))));
    }
    Ok(code)
}
