//! `secret …` and `config …`: values come from files and standard input, never from a command line.

use std::{io::Read as _, path::Path, time::Duration};

use model::{
    cluster::{Object, ObjectKind, sealed::Clear},
    command::Answer,
    request::{ErrorCode, ItemView, KeysView, Request},
    service::{
        Rollout, Service, ServiceSpec,
        item::{FileMount, ItemKind, ItemSpec, MAX_VALUE},
    },
};

use super::{Session, scale};
use crate::{
    args::{ConfigCommand, ItemCreate, ItemUpdate, ListFlags, Names, SecretCommand},
    client::{Client, unexpected},
    exit::{Code, Failure},
    output::{self, items},
    value,
    wait::{self, Target, converge::Expected},
};

/// How often a rotation is looked at while it goes on.
const LOOK: Duration = Duration::from_millis(200);
/// What a change of keys takes when all managers are there.
const USUAL: Duration = Duration::from_secs(3);

/// Runs a command about secrets.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn secret(session: &Session, command: SecretCommand) -> Result<Code, Failure> {
    let kind = ItemKind::Secret;
    match command {
        SecretCommand::Create(create) => self::create(session, kind, create, false).await,
        SecretCommand::Update(update) => self::update(session, kind, update).await,
        SecretCommand::Ls(flags) => list(session, kind, &flags).await,
        SecretCommand::Inspect { name } => {
            let view = view(&session.client()?, kind, name).await?;
            session.print(&view, || items::item(&view));
            Ok(Code::DONE)
        }
        SecretCommand::Rm(Names { names }) => remove(session, kind, &names).await,
        SecretCommand::Keys => {
            let keys = keys(&session.client()?).await?;
            session.print(&keys, || items::keys(&keys));
            Ok(Code::DONE)
        }
        SecretCommand::RotateKey { detach } => rotate(session, detach).await,
    }
}

/// Runs a command about configs.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn config(session: &Session, command: ConfigCommand) -> Result<Code, Failure> {
    let kind = ItemKind::Config;
    match command {
        ConfigCommand::Create { create, template } => self::create(session, kind, create, template).await,
        ConfigCommand::Update(update) => self::update(session, kind, update).await,
        ConfigCommand::Ls(flags) => list(session, kind, &flags).await,
        ConfigCommand::Inspect { name, value } => {
            let view = view(&session.client()?, kind, name).await?;
            if value && view.hidden {
                let name = &view.spec.name;
                let message = format!("you may not read config \"{name}\"; ask its team to share it");
                return Err(Failure::new(Code::DENIED, message));
            }
            if value {
                let value = view.value.as_ref().ok_or_else(|| {
                    Failure::error(
                        "this manager does not have the key that the value is sealed with; try again",
                    )
                })?;
                output::raw(value.reveal());
            } else {
                session.print(&items::json(&view), || items::item(&view));
            }
            Ok(Code::DONE)
        }
        ConfigCommand::Rm(Names { names }) => remove(session, kind, &names).await,
    }
}

async fn create(
    session: &Session,
    kind: ItemKind,
    create: ItemCreate,
    template: bool,
) -> Result<Code, Failure> {
    let labels: Result<_, _> = create.label.iter().map(|label| value::pair(label)).collect();
    let labels = labels.map_err(|wrong| Failure::invalid(format!("--label: {wrong}")))?;
    let value = read(kind, &create.file)?;
    let spec = ItemSpec { kind, name: create.name.clone(), labels, template };
    session.client()?.change(Request::put(Object::Item { spec, value })).await?;
    session.print(&serde_json::json!({ "name": create.name, "version": 1 }), || create.name.clone());
    Ok(Code::DONE)
}

async fn update(session: &Session, kind: ItemKind, update: ItemUpdate) -> Result<Code, Failure> {
    let value = read(kind, &update.file)?;
    let client = session.client()?;
    let name = update.name.clone();
    // What each rollout was before, so that the one of this change is told from it.
    let mounted = view(&client, kind, name.clone()).await?;
    let mut before = Vec::new();
    for service in mounted.versions.iter().flat_map(|version| &version.mounted_by) {
        before.extend(if_there(wait::view(&client, service.clone()).await)?.map(|(seen, _)| seen.service));
    }
    let (answer, mut index) =
        client.change(Request::UpdateItem { kind, name, value, same: false, except: Vec::new() }).await?;
    let Answer::Item { version, mut services } = answer else { return Err(unexpected()) };
    let known = mounted.versions.last().is_some_and(|newest| newest.number == version);
    // After a rollback the value is the newest one already, and services mount an older one.
    for service in before.iter().filter(|service| known && service.job.is_none()) {
        let mut mounts = service.spec.template.container.files();
        if mounts.any(|(of, it)| of == kind && it.name == update.name && newer(&mounted, it).is_some()) {
            let spec = service.spec.with_version(kind, &update.name, version);
            services.push(spec.name.clone());
            index = super::service::send(&client, service, &spec.into(), false, true).await?.1;
        }
    }
    if !session.global.json && !update.wait.quiet {
        let note = if known { "; it had this value already" } else { "" };
        output::note(format!("{kind} {} has version {version}{note}", update.name));
    }
    let target = |service: Service| {
        let had_other = |old: &ServiceSpec| old.with_version(kind, &update.name, version) != *old;
        let has_not_arrived = |it: &Rollout| it.state.is_open() || it.has_gone_past_failures();
        let is_due = service.rollout.as_ref().is_some_and(has_not_arrived)
            && service.previous.as_deref().is_some_and(had_other);
        let expected = match services.contains(&service.spec.name) {
            true => Expected { before: service.rollout, ..Expected::default() },
            // A command that is repeated has arrived no more than the first.
            false if known && is_due => Expected::again(service.rollout),
            false => return None,
        };
        Some(Target { id: service.id, name: service.spec.name.clone(), expected })
    };
    let mut targets: Vec<Target> = before.into_iter().filter_map(target).collect();
    // Somebody else's value may have come just before this one, or after it.
    for target in targets.iter_mut().filter(|target| services.contains(&target.name)) {
        let Ok((now, _)) = wait::view(&client, target.id.to_string()).await else { continue };
        let has_it = |spec: &ServiceSpec| spec.with_version(kind, &update.name, version) == *spec;
        let made = now.service.releases.iter().rfind(|it| it.returns_to.is_none() && has_it(&it.spec));
        target.expected.made = made.map(|release| release.number);
    }
    if targets.is_empty() {
        let told = serde_json::json!({ "name": update.name, "version": version, "services": services });
        session.print(&told, || update.name.clone());
        return Ok(Code::DONE);
    }
    scale::finish(session, &client, targets, index, &update.wait).await
}

/// The number of the newest version, if a mount has an older one with another value.
pub fn newer(item: &ItemView, mount: &FileMount) -> Option<u64> {
    let own = mount.version?;
    let is_same = item.versions.iter().any(|version| version.number == own && version.same_as_newest);
    Some(item.versions.last()?.number).filter(|newest| *newest != own && !is_same)
}

async fn list(session: &Session, kind: ItemKind, flags: &ListFlags) -> Result<Code, Failure> {
    let views: Vec<ItemView> = session.client()?.ask(Request::List(ObjectKind::Item(kind))).await?;
    session.list(flags, &views, |view| view.spec.name.clone(), || items::items(&views))?;
    Ok(Code::DONE)
}

async fn remove(session: &Session, kind: ItemKind, names: &[String]) -> Result<Code, Failure> {
    super::delete(session, &session.client()?, ObjectKind::Item(kind), names).await?;
    Ok(Code::DONE)
}

/// Waits until everything is sealed with the new key, and says meanwhile what that waits for.
async fn rotate(session: &Session, detach: bool) -> Result<Code, Failure> {
    let client = session.client()?;
    client.change(Request::RotateKey).await?;
    let (mut said, begun) = (String::new(), tokio::time::Instant::now());
    loop {
        let keys = keys(&client).await?;
        let done = keys.next.is_none() && keys.behind == 0;
        if done || detach {
            session.print(&keys, || items::keys(&keys));
            return Ok(Code::DONE);
        }
        if keys.waits != said && begun.elapsed() > USUAL {
            output::note(format!("{} (it goes on without this command)", keys.waits));
            said = keys.waits;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// `None` of what is not there, such as a cron among services. Other failures must not pass for that.
pub(super) fn if_there<T>(read: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match read {
        Err(failure) if matches!(failure.api, Some(ErrorCode::NotFound | ErrorCode::Denied)) => Ok(None),
        read => read.map(Some),
    }
}

async fn view(client: &Client, kind: ItemKind, name: String) -> Result<ItemView, Failure> {
    client.ask(Request::GetItem { kind, name }).await
}

async fn keys(client: &Client) -> Result<KeysView, Failure> {
    client.ask(Request::GetKeys).await
}

/// A value as it stands, its last line's end included; that is said, because a password seldom has one.
fn read(kind: ItemKind, path: &Path) -> Result<Clear, Failure> {
    // One byte more than there may be: so it is seen to be too long.
    let most = MAX_VALUE as u64 + 1;
    let mut bytes = Vec::new();
    let read = if path.as_os_str() == "-" {
        std::io::stdin().take(most).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes))
    };
    read.map_err(|error| Failure::file("read", path, &error))?;
    if bytes.len() > MAX_VALUE {
        return Err(Failure::invalid(format!("{}: a value has at most {MAX_VALUE} bytes", path.display())));
    }
    if kind == ItemKind::Secret
        && bytes.ends_with(b"\n")
        && bytes.iter().filter(|byte| **byte == b'\n').count() == 1
    {
        output::warn(
            "the value is one line and its end, a line feed, belongs to it; leave that out with `printf %s` or `tr -d '\\n'`",
        );
    }
    Ok(Clear::new(bytes))
}
