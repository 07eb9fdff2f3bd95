//! What changes services: create, update, rollback, remove.

use std::sync::Arc;

use model::{
    access::{Verb, Verdict, hidden::HIDDEN},
    id::ServiceId,
    request::{ErrorCode, Request},
    service::{Mode, ReleaseNote, Rollout, RolloutState, Service, ServiceSpec, TemplateVersion},
    traffic::route::changed_target,
    validate::lint_service,
};
use spec_flags::Local;

use super::Session;
use crate::{
    args::{Create, KeepMigration, Update, WaitFlags},
    client::Client,
    cmd::{made, scale},
    exit::{Code, Failure},
    output::{self, json, progress::Progress},
    wait::{self, Target, converge::Expected},
};

/// A service may be touched by the cluster itself (an image was resolved, a rollout moved) between our reading and our
/// writing; so often we look again before we call it a conflict.
const UPDATE_ATTEMPTS: usize = 5;

/// `service create`
pub async fn create(session: &Session, create: &Create) -> Result<Code, Failure> {
    let spec = spec_flags::create::spec(create, &Local)?;
    advise(&spec);
    let name = spec.name.clone();
    let client = session.client()?;
    let (answer, index) = client.change(Request::CreateService(spec.into())).await?;
    let expected = Expected { first: true, ..Expected::default() };
    let target = Target { id: made(&answer)?, name, expected };
    scale::finish(session, &client, vec![target], index, &create.wait).await
}

/// `service update`
pub async fn update(session: &Session, update: &Update) -> Result<Code, Failure> {
    let client = session.client()?;
    let (seen, _) = wait::view(&client, update.service.clone()).await?;
    may_update(&client, &seen.service.spec).await?;
    let (spec, warnings) = spec_flags::update::spec(update, &seen.service.spec, &Local)?;
    warnings.iter().for_each(output::warn);
    advise(&spec);
    let has_count = update.flags.replicas.is_some() || update.file.is_some();
    let spec = Arc::new(spec);
    let (before, index) = send(&client, &seen.service, &spec, has_count, update.image.is_none()).await?;
    seen.service.spreads_paused_image(&spec).iter().for_each(output::warn);
    let made = Expected::release_of(&seen.service, &spec);
    let mut expected = Expected::declared(before, made);
    if made.is_none() && spec != seen.service.spec && update.file.is_none() {
        // As with `scale`, the release that is under way is somebody else's.
        expected.made = None;
        expected.replicas = update.flags.replicas;
    }
    let target = Target { id: seen.service.id, name: seen.service.spec.name.clone(), expected };
    scale::finish(session, &client, vec![target], index, &update.wait).await
}

/// Who may not change a service is not shown its values. What is made of that view is invalid and
/// would never reach the managers, who know what is really missing: a role.
async fn may_update(client: &Client, spec: &ServiceSpec) -> Result<(), Failure> {
    let container = &spec.template.container;
    let is_concealed = container.mounts.iter().any(|mount| mount.source.is_concealed());
    if container.is_redacted() || is_concealed || container.env.values().any(|value| value == HIDDEN) {
        let question = Request::CanI { verb: Verb::Update, object: Some(spec.name.clone()) };
        let Verdict { allowed, reason } = client.ask(question).await?;
        if !allowed {
            return Err(Failure::new(Code::DENIED, reason));
        }
    }
    Ok(())
}

/// Sends the declaration until it meets the version that it was made from. A conflict with another person's change is
/// a conflict; one with the cluster's own bookkeeping is not.
///
/// # Errors
/// The managers refuse it.
pub async fn send(
    client: &Client,
    seen: &Service,
    spec: &Arc<ServiceSpec>,
    has_count: bool,
    keeps_image: bool,
) -> Result<(Option<Rollout>, u64), Failure> {
    let service = seen.id.to_string();
    let mut now = seen.clone();
    let (mut spec, mut attempt) = (spec.clone(), 1);
    loop {
        let request = Request::UpdateService {
            service: service.clone(),
            expected: now.generation,
            spec: spec.clone(),
            keeps_image,
        };
        match client.change(request).await {
            Ok((_, index)) => return Ok((now.rollout, index)),
            Err(failure) if failure.api == Some(ErrorCode::Conflict) && attempt < UPDATE_ATTEMPTS => {
                let (again, _) = wait::view(client, service.clone()).await?;
                let rebased = rebased(&spec, (&now.spec, &again.service.spec), has_count);
                let Some(rebased) = rebased.filter(|_| !again.service.removing) else { return Err(failure) };
                spec = Arc::new(rebased);
                now = again.service;
                attempt += 1;
            }
            Err(failure) => return Err(failure),
        }
    }
}

/// A declaration that was made from `before`, for a service that is `now`; `None`: it would undo
/// somebody's change. A count that it does not set is left as it is: the move of a volume changes
/// that.
fn rebased(
    spec: &ServiceSpec,
    (before, now): (&ServiceSpec, &ServiceSpec),
    has_count: bool,
) -> Option<ServiceSpec> {
    let recounted = |spec: &ServiceSpec| ServiceSpec {
        mode: if has_count { spec.mode } else { now.mode },
        ..spec.clone()
    };
    (recounted(before) == *now).then(|| recounted(spec))
}

/// `service rollback`
pub async fn rollback(
    session: &Session,
    service: String,
    (to, once, migration): (Option<TemplateVersion>, bool, KeepMigration),
    note: ReleaseNote,
    flags: &WaitFlags,
) -> Result<Code, Failure> {
    let client = session.client()?;
    let (seen, mut index) = wait::view(&client, service).await?;
    let service = seen.service;
    let mut expected = Expected { rollback: true, ..Expected::default() };
    let is_back = |service: &Service| {
        let state = service.rollout.as_ref().map(|rollout| rollout.state);
        let returns_to = service.release(service.template).and_then(|release| release.returns_to);
        once && matches!(state, Some(RolloutState::RollingBack | RolloutState::RolledBack))
            && (to.is_none() || to == returns_to)
    };
    if is_back(&service) {
        output::note(format!("{}: release {} is a way back already", service.spec.name, service.template.0));
        expected.made = Some(service.template);
    } else {
        if let Some(why) = service.unclear_way_back().filter(|_| to.is_none()) {
            return Err(Failure::new(Code::CONFLICT, why));
        }
        keeps_migrations(&service, to, migration)?;
        let before = service.previous.as_ref().filter(|_| to.is_none()).map(|previous| previous.mode);
        if let (Some(Mode::Replicated(then)), Mode::Replicated(now)) = (before, service.spec.mode)
            && then != now
        {
            let name = &service.spec.name;
            output::warn(format!(
                "the count came with the release and goes back to {then}; to keep it: orchctl scale {name}={now}"
            ));
        }
        let (id, after) = (service.id.to_string(), once.then_some(service.template));
        let note = ReleaseNote { after, ..note };
        let request = match to.is_none() && note.is_empty() {
            true => Request::RollbackService(id.clone()),
            false => Request::ReturnTo { service: id.clone(), release: to, note: Box::new(note) },
        };
        match client.change(request).await {
            Ok((_, at)) => index = at,
            // The managers have gone back by themselves at this moment.
            Err(_) if once && is_back(&wait::view(&client, id).await?.0.service) => {}
            Err(failure) => return Err(failure),
        }
        if let Ok((now, _)) = wait::view(&client, service.id.to_string()).await {
            warn_of_way_back(&service, to, &now.service);
            expected.made = Some(now.service.template);
        }
        expected.before = service.rollout;
    }
    let target = Target { id: service.id, name: service.spec.name.clone(), expected };
    scale::finish(session, &client, vec![target], index, flags).await
}

/// Warns if a rollback from `left`, to its previous spec or to a release, has kept
/// ports that the older replicas or their clients may not know.
pub fn warn_of_way_back(left: &Service, to: Option<TemplateVersion>, now: &Service) {
    let earlier = to.map_or(left.previous.as_ref(), |to| Some(&left.release(to)?.spec));
    // A way back that was under way only goes on.
    let earlier = earlier.filter(|_| now.template != left.template);
    let (Some(earlier), name) = (earlier, &now.spec.name) else { return };
    if let Some((kept, lost)) = changed_target(&earlier.ports, &now.spec.ports) {
        output::warn(format!(
            "port {} still leads to {}, and the older release was published as {}:{}; if it does not listen on {1}, \
             change the target with orchctl service update {name} --publish-add",
            kept.published, kept.target, lost.published, lost.target
        ));
    } else if to.is_none() && earlier.ports != now.spec.ports {
        output::warn(format!("{name} keeps its present ports: another service has one of those of before"));
    }
}

/// Says what a way back does not undo, before it begins.
///
/// # Errors
/// A migration would stay, and nobody has said that it may.
pub fn keeps_migrations(
    service: &Service,
    to: Option<TemplateVersion>,
    migration: KeepMigration,
) -> Result<(), Failure> {
    let stays = service.migrations_that_stay(to);
    let told = stays.iter().map(|number| {
        let release = service.release(*number);
        let hook = release.and_then(|release| release.spec.update.pre_deploy.as_ref());
        let command = hook.map(|hook| hook.command.join(" ")).unwrap_or_default();
        // A deploy token is not shown the command.
        let what = match hook {
            None => "the job before it".to_owned(),
            Some(_) if command.is_empty() => "its hook".to_owned(),
            Some(_) => format!("\"{command}\""),
        };
        format!("release {} came with a migration: what {what} changed is not changed back", number.0)
    });
    if migration.keep_migration || stays.is_empty() {
        told.for_each(output::warn);
        return Ok(());
    }
    let told: Vec<String> = told.collect();
    Err(Failure::invalid(format!(
        "{}\nnothing was changed; if the older release works with the database as it is now, add --keep-migration",
        told.join("\n")
    )))
}

/// `service rm`
pub async fn remove(session: &Session, services: &[String], flags: &WaitFlags) -> Result<Code, Failure> {
    let client = session.client()?;
    let mut views = Vec::new();
    for service in services {
        views.push(wait::view(&client, service.clone()).await?.0);
    }
    let index = wait::begin_removal(&client, &views).await?;
    let seen: Vec<_> = views.iter().map(|view| &view.service).collect();
    let names: Vec<&str> = seen.iter().map(|service| service.spec.name.as_str()).collect();
    wait::warn_of_needs(&client, &names).await;
    let ids: Vec<ServiceId> = seen.iter().map(|service| service.id).collect();
    if !flags.detach {
        let mut progress = Progress::new(flags.quiet || session.global.json);
        let what = "the removal";
        let waited = wait::bounded(&client, what, wait::removal(&client, &ids, index, &mut progress)).await;
        progress.finish();
        waited?;
        wait::warn_of_nodes_lost_since(&client, &views).await;
    }
    if session.global.json {
        json::print(&serde_json::json!({ "removed": names, "index": index, "waited": !flags.detach }));
        return Ok(Code::DONE);
    }
    for service in &seen {
        output::print(if flags.quiet { service.id.to_string() } else { service.spec.name.clone() });
    }
    Ok(Code::DONE)
}

/// Warns about what the cluster accepts but nobody should want.
fn advise(spec: &ServiceSpec) {
    lint_service(spec).iter().for_each(|advice| output::warn(advice.to_string()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_goes_with_another_count_unless_it_sets_one() {
        let spec = |count, image: &str| {
            let mut spec = ServiceSpec { mode: Mode::Replicated(count), ..ServiceSpec::default() };
            spec.template.container.image = image.into();
            spec
        };
        let (before, wanted) = (spec(0, "db:1"), spec(0, "db:2"));
        assert_eq!(rebased(&wanted, (&before, &spec(1, "db:1")), false), Some(spec(1, "db:2")));
        assert_eq!(rebased(&wanted, (&before, &spec(1, "db:1")), true), None);
        assert_eq!(rebased(&wanted, (&before, &spec(0, "db:3")), false), None);
        assert_eq!(rebased(&spec(2, "db:2"), (&before, &before), true), Some(spec(2, "db:2")));
    }
}
