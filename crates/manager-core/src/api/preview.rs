//! What a change would do, without doing it: it is admitted like the change itself, and then applied to a copy
//! of the state, so that nothing here could say something else than what happens.

use model::{
    access::identity::Identity,
    audit::Origin,
    command::{Answer, Command, Entry},
    id::ServiceId,
    request::{ApiError, Preview, PreviewedMove, PreviewedTask, Reply, Response},
    service::{ImagePin, Service, Slot, task::Task},
};
use store::Store;

use crate::{
    api::{Parts, changes::command_of},
    auth::{authorize::authorize, users::check_roles_settled},
    effects::ask::{Ask, Asked},
    images::{Images, tags::deployed_again},
    raft::Raft,
};

/// Answers what the change would do, or why it would be refused. Nothing of it is on record.
pub(super) fn answer_preview(parts: &mut Parts<'_>, ask: Ask, asked: &Asked) {
    let Ask { handle, identity, request, .. } = ask;
    let allowed = authorize(parts.raft, &identity, &request)
        .and_then(|()| check_roles_settled(parts.raft.store(), parts.effects, &identity))
        .and_then(|()| parts.images.check_tag_resolved(parts.raft, &identity, &request));
    let previewed = allowed.and_then(|()| match deployed_again(parts.raft.store(), &request) {
        // A job is never updated, but its stack makes it anew when its tag has moved.
        Some((job, image)) if job.job.is_some() => Ok(Preview {
            changes: Some(parts.images.is_moved(parts.raft, job, image)?),
            ..Preview::default()
        }),
        _ => {
            let command = command_of(parts, handle, &identity, request, asked)?;
            foresee(parts.raft, parts.images, &identity, command)
        }
    });
    let index = parts.raft.node().applied();
    let reply = |preview| Reply { response: Response::Preview(preview), index, stale: false };
    parts.effects.reply(handle, previewed.map(reply));
}

fn foresee(
    raft: &Raft,
    images: &Images,
    identity: &Identity,
    mut command: Command,
) -> Result<Preview, ApiError> {
    // Each step of a release is another generation, and a preview overwrites nobody's change.
    if let Command::UpdateService { id, expected, .. } = &mut command
        && let Some(service) = raft.store().service(*id)
    {
        *expected = service.generation;
    }
    if let Command::MoveTasks(_) = command {
        return Ok(foresee_moves(raft));
    }
    let mut next: Store = raft.store().clone();
    let at = raft.cluster_time();
    let apply = |next: &mut Store, actor: Identity, command| {
        let entry = Entry { at, request: None, actor, command, origin: Origin::default(), is_admitted: true };
        next.apply(next.applied() + 1, &entry)
    };
    let declared = match &command {
        Command::Put { object, .. } => Some((object.kind(), object.name().to_owned())),
        _ => None,
    };
    let applied = apply(&mut next, identity.clone(), command);
    // A freeze or silence that is over is dropped as it comes.
    let is_dropped = declared.is_some_and(|(kind, name)| {
        [raft.store(), &next].iter().all(|store| store.digest_of(kind, &name).is_none())
    });
    let changes = Some(!applied.changes.is_empty() && !is_dropped);
    let Answer::Service { id, .. } = applied.outcome? else {
        return Ok(Preview { changes, ..Preview::default() });
    };
    if let Some(command) = same_image(raft.store(), id, &next) {
        apply(&mut next, Identity::Manager(raft.config().member), command).outcome?;
    }
    let Some(service) = next.service(id) else { return Ok(Preview { changes, ..Preview::default() }) };
    let image = match images.just_said(raft, id, &service.spec.template.container.image) {
        Some(ImagePin::Digest(image)) => Some(image),
        _ => None,
    };
    Ok(Preview { changes, image, ..effect_on_replicas(&next, service) })
}

/// The replicas that a service replaces or stops for the spec that it has just got.
pub(super) fn effect_on_replicas(store: &Store, service: &Service) -> Preview {
    let is_wanted = |task: &Task| match task.slot {
        _ if service.removing => false,
        Slot::Replica(number) => service.rank(number).is_some(),
        Slot::Node(_) => true,
    };
    let told = |task: &Task| PreviewedTask {
        slot: task.slot,
        node: task.node.and_then(|id| store.node(id)).map(|node| node.facts.hostname.clone()),
    };
    let active = || store.replicas_of_service(service.id).filter(|task| task.is_active());
    let mut preview = Preview {
        changes: Some(true),
        replaced: active().filter(|task| is_wanted(task) && !store.is_current(task)).map(told).collect(),
        stopped: active().filter(|task| !is_wanted(task)).map(told).collect(),
        ..Preview::default()
    };
    preview.replaced.sort_by_key(|task| task.slot);
    preview.stopped.sort_by_key(|task| task.slot);
    preview
}

fn foresee_moves(raft: &Raft) -> Preview {
    let name = |id| raft.store().node(id).map(|node| node.facts.hostname.clone()).unwrap_or_default();
    let told = |moved: control::Move| PreviewedMove {
        replica: moved.replica,
        from: name(moved.from),
        to: name(moved.to),
    };
    let moved: Vec<PreviewedMove> = control::moves(&raft.present()).into_iter().map(told).collect();
    Preview { changes: Some(!moved.is_empty()), moved, ..Preview::default() }
}

/// Nodes are asked what a new release's image means. The same name is taken to mean what it did.
fn same_image(store: &Store, id: ServiceId, next: &Store) -> Option<Command> {
    let (old, new) = (store.service(id)?, next.service(id)?);
    let same = old.spec.template.container.image == new.spec.template.container.image;
    let pin = old.pins.get(&old.template).filter(|_| same && !new.pins.contains_key(&new.template))?;
    Some(Command::PinImage { service: id, template: new.template, pin: pin.clone() })
}
