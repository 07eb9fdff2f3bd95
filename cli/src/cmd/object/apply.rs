//! `apply` and `diff`: declarations from files, compared with what there is.

use std::collections::{BTreeMap, BTreeSet};

use http::{Method, StatusCode};
use model::{
    access::hidden::HIDDEN,
    request::{ErrorCode, ItemView, PreviewedTask, Request},
    service::{
        RolloutState, Service, ServiceSpec, Slot, TemplateVersion, item::ItemKind, placement::Constraint,
    },
    status::{Reason, ReasonCode},
    validate::{Problem, lint_service},
};
use serde_json::{Value, json};

use super::{Kind, Told, declared, delete, escaped, kinds, named, unreadable};
use crate::{
    args::{Apply, Diff},
    client::Client,
    cmd::{Session, item::if_there},
    exit::{Code, Failure},
    output::{self, json, progress::Progress, redact::Redaction},
    spec::documents::{self, Document},
    wait::{self, Target, converge::Expected},
};

/// `diff` found something, as with kubectl.
const DIFFERENT: Code = Code(1);

/// A declaration, and what the managers say that it would do.
struct Step<'a> {
    kind: &'a Kind,
    document: Document,
    /// What its request says besides, see [`together`].
    query: String,
    /// `Err`: they cannot say before something is there that comes earlier.
    told: Result<Told, Failure>,
}

impl Step<'_> {
    fn is_new(&self) -> bool {
        self.told.as_ref().map_or(true, |told| told.change != "unchanged")
    }
}

/// Makes what files declare true.
///
/// # Errors
/// A declaration is wrong or refused. What could be known beforehand is told before anything changes.
pub async fn apply(session: &Session, apply: Apply) -> Result<Code, Failure> {
    let mut done = Vec::new();
    let ended = make_true(session, apply, &mut done).await;
    if session.global.json && (ended.is_ok() || !done.is_empty()) {
        json::print(&done);
    }
    ended.map(|()| Code::DONE)
}

/// Adds to `done` what it has done with each object.
async fn make_true(
    session: &Session,
    apply: Apply,
    done: &mut Vec<serde_json::Value>,
) -> Result<(), Failure> {
    let waits = !apply.detach && !apply.dry_run;
    let documents = documents::load(&apply.files.files)?;
    if documents.is_empty() && apply.selector.is_some() {
        return Err(Failure::invalid(
            "the files declare nothing, so --prune would delete all; nothing was changed",
        ));
    }
    let client = session.client()?;
    let kinds = kinds(&client).await?;
    let steps = plan(&client, &kinds, documents).await?;
    for Step { kind, document, told, .. } in &steps {
        for advice in new_advice(document, told.as_ref().ok().map(|told| &told.before)) {
            output::warn(format!("{}/{}: {advice}", kind.kind, document.name));
        }
    }
    let mut surplus = match &apply.selector {
        Some(label) => surplus(&client, &kinds, &steps, label, &apply.prune).await?,
        None => Vec::new(),
    };
    let note = if apply.dry_run { " (dry run)" } else { "" };
    let mut tell = |kind: &Kind, name: &str, change: &str| {
        if !session.global.json {
            output::step(format!("{}/{name} {change}{note}", kind.kind));
        }
        done.push(json!({ "kind": kind.kind, "name": name, "change": change }));
    };
    let mut awaited = Vec::new();
    let all = steps.len();
    for (place, Step { kind, document, query, told }) in steps.iter().enumerate() {
        let change = match told {
            Ok(told) if apply.dry_run => told.change.as_str(),
            Ok(told) if told.change == "unchanged" => {
                if waits && kind.kind == "service" {
                    // A command that is repeated has arrived no more than the first.
                    let (view, _) = wait::view(&client, document.name.clone()).await?;
                    if !view.conditions.is_ready() {
                        awaited.push((document.name.clone(), Expected::again(view.service.rollout)));
                    }
                }
                told.change.as_str()
            }
            Err(_) if apply.dry_run => "unchecked",
            _ => {
                // A release of before says nothing of this change.
                let before = if waits && kind.kind == "service" {
                    let view = wait::view(&client, document.name.clone()).await.ok();
                    Some(view.map(|(view, _)| view.service))
                } else {
                    None
                };
                let mut mounting = Vec::new();
                if waits {
                    // Those of the files come by themselves.
                    let mut others = mounters(&client, kind, &document.name).await?;
                    others.retain(|name| {
                        !steps.iter().any(|it| it.kind.kind == "service" && it.document.name == *name)
                    });
                    for name in others {
                        let Some((view, _)) = if_there(wait::view(&client, name.clone()).await)? else {
                            continue;
                        };
                        mounting.push((name, view.service));
                    }
                }
                let (path, tree) = (kind.at(&document.name, &format!("?{query}")), document.tree());
                let mut put = client.rest(Method::PUT, &path, Some(&tree)).await;
                // Somebody has made it at the same moment: now it is changed.
                if put.as_ref().is_err_and(|failure| failure.api == Some(ErrorCode::AlreadyExists)) {
                    put = client.rest(Method::PUT, &path, Some(&tree)).await;
                }
                let mut givers: Vec<&Document> = steps[..place]
                    .iter()
                    .filter(|it| it.kind.kind == "service")
                    .map(|it| &it.document)
                    .collect();
                while let Some(giver) =
                    put.as_ref().err().and_then(|failure| take_giver(&mut givers, failure))
                {
                    output::note(format!("{} waits for a port of {giver}", document.name));
                    let (view, index) = wait::view(&client, giver.to_owned()).await?;
                    let what = format!("the release of {giver}, after which this has to be applied again,");
                    let waited =
                        wait::bounded(&client, &what, wait::idle(&client, view.service.id, index, true));
                    waited.await.map_err(|failure| of(document, failure, all - place - 1))?;
                    put = client.rest(Method::PUT, &path, Some(&tree)).await;
                }
                let (status, _) = put.map_err(|failure| of(document, failure, all - place - 1))?;
                for (name, service) in mounting {
                    let made = release_since(&client, Some(&service)).await;
                    if let Some((_, expected)) = awaited.iter_mut().find(|(known, _)| *known == name) {
                        // The release of a second value takes the place of that of the first.
                        expected.made = made.or(expected.made);
                    } else {
                        let expected = Expected { before: service.rollout, made, ..Expected::default() };
                        awaited.push((name, expected));
                    }
                }
                if let Some(before) = before {
                    let first = status == StatusCode::CREATED;
                    let made = release_since(&client, before.as_ref()).await;
                    let again = Expected::again(before.and_then(|service| service.rollout));
                    let made = made.or(again.made);
                    // It may have made a release, whose way back is a failure.
                    awaited.push((document.name.clone(), Expected { rollback: false, first, made, ..again }));
                }
                if status == StatusCode::CREATED { "created" } else { "changed" }
            }
        };
        tell(kind, &document.name, change);
        if let (Err(failure), true) = (told, apply.dry_run) {
            output::note(format!("  it needs what is not there yet: {failure}"));
        }
    }
    // A command that is repeated has brought a value no further than the first.
    let is_repeated = |step: &&Step<'_>| !step.is_new() && has_value(&step.document.tree());
    for step in steps.iter().filter(|_| waits).filter(is_repeated) {
        let Some(item) = item(&client, step.kind, &step.document.name).await? else { continue };
        for name in item.versions.iter().flat_map(|version| &version.mounted_by) {
            let is_seen_to = awaited.iter().any(|(known, _)| known == name)
                || steps.iter().any(|it| it.kind.kind == "service" && it.document.name == *name)
                || surplus.iter().any(|(kind, gone)| kind.kind == "service" && gone == name);
            if !is_seen_to && let Some(expected) = due(&client, &item, name).await? {
                awaited.push((name.clone(), expected));
            }
        }
    }
    arrival(session, &client, awaited).await?;
    if let Some(label) = apply.selector.as_ref().filter(|_| !surplus.is_empty()) {
        // During the waits somebody may have removed one, or taken the label off to keep it.
        let still = self::surplus(&client, &kinds, &steps, label, &apply.prune).await?;
        surplus.retain(|(kind, name)| still.iter().any(|(of, it)| of.kind == kind.kind && it == name));
    }
    for (place, (kind, name)) in surplus.iter().enumerate() {
        if !apply.dry_run {
            match delete::end(session, &client, kind, name).await {
                Err(held) if is_kept_for_rollback(&held) => {
                    output::warn(format!("{}/{name} stays: {held}", kind.kind));
                    continue;
                }
                ended => ended?,
            }
        } else if let Err(failure) = delete::check(&client, kind, name, &surplus[..place]).await {
            // What is applied before may end that.
            tell(kind, name, "unchecked");
            output::note(format!("  as things are now it cannot be deleted: {failure}"));
            continue;
        }
        tell(kind, name, "deleted");
    }
    Ok(())
}

/// The release that a service has got since it was as `before`, if it has got one.
async fn release_since(client: &Client, before: Option<&Service>) -> Option<TemplateVersion> {
    let before = before?;
    let (now, _) = wait::view(client, before.id.to_string()).await.ok()?;
    (now.service.template != before.template).then_some(now.service.template)
}

/// Takes the service out whose unfinished release keeps a port, if that is why a declaration was
/// refused.
fn take_giver<'a>(services: &mut Vec<&'a Document>, failure: &Failure) -> Option<&'a str> {
    let keeps_it = |document: &&Document| {
        failure.reason.reasons().iter().any(|reason| matches!(reason, Reason::PortKeptForRollback { service, .. } if *service == document.name))
    };
    Some(&services.swap_remove(services.iter().position(keeps_it)?).name)
}

/// Whether a removal is refused only for a release of before, which goes by itself in time.
fn is_kept_for_rollback(failure: &Failure) -> bool {
    failure.api == Some(ErrorCode::Conflict) && failure.reason.is_kept_for_rollback()
}

/// Waits for services, each with what is expected of it.
///
/// # Errors
/// One of them does not become as declared.
async fn arrival(
    session: &Session,
    client: &Client,
    services: Vec<(String, Expected)>,
) -> Result<(), Failure> {
    let (mut targets, mut since) = (Vec::new(), 0);
    for (name, expected) in services {
        let (view, index) = wait::view(client, name.clone()).await?;
        since = index;
        if view.service.job.is_none() {
            targets.push(Target { id: view.service.id, name, expected });
        }
    }
    if targets.is_empty() {
        return Ok(());
    }
    let mut progress = Progress::new(session.global.json);
    let waiting = wait::services(client, &targets, since, &mut progress);
    let waited = wait::bounded(client, "the change", waiting).await;
    progress.finish();
    waited.map(drop)
}

/// The services that mount a secret or config; none of any other kind, or of one that is new.
async fn mounters(client: &Client, kind: &Kind, name: &str) -> Result<BTreeSet<String>, Failure> {
    let view = item(client, kind, name).await?;
    Ok(view.into_iter().flat_map(|view| view.versions).flat_map(|it| it.mounted_by).collect())
}

/// A secret or config; none of any other kind, or of one that is new.
async fn item(client: &Client, kind: &Kind, name: &str) -> Result<Option<ItemView>, Failure> {
    let kind = match kind.kind.as_str() {
        "secret" => ItemKind::Secret,
        "config" => ItemKind::Config,
        _ => return Ok(None),
    };
    if_there(client.ask(Request::GetItem { kind, name: name.to_owned() }).await)
}

/// What is expected of a service if the release that was to bring it the newest value has not
/// ended well.
async fn due(client: &Client, item: &ItemView, mounter: &str) -> Result<Option<Expected>, Failure> {
    let seen = if_there(wait::view(client, mounter.to_owned()).await)?;
    let service = seen.map(|(view, _)| view.service).filter(|service| !service.removing);
    let (Some(service), Some(newest)) = (service, item.versions.last()) else { return Ok(None) };
    let Some(rollout) = &service.rollout else { return Ok(None) };
    let (kind, name) = (item.spec.kind, &item.spec.name);
    let lacks_it = |spec: &ServiceSpec| spec.with_version(kind, name, newest.number) != *spec;
    if !lacks_it(&service.spec) {
        let is_due = (rollout.state.is_open() || rollout.has_gone_past_failures())
            && service.previous.as_deref().is_some_and(lacks_it);
        return Ok(is_due.then(|| Expected::again(Some(rollout.clone()))));
    }
    let goes_back = matches!(rollout.state, RolloutState::RollingBack | RolloutState::RolledBack)
        || rollout.is_paused_rollback();
    let left = service.releases.iter().rfind(|release| release.number < service.template);
    if !goes_back || left.is_none_or(|left| lacks_it(&left.spec)) {
        return Ok(None);
    }
    output::note(format!(
        "service {mounter} has left the value of {kind} {name}; orchctl {kind} update tries it anew"
    ));
    // With nothing before it, the way back counts as the failure of this change.
    Ok(Some(Expected::default()))
}

/// Whether the declaration of a secret or config says its value.
fn has_value(tree: &Value) -> bool {
    !tree["value"].is_null() || !tree["value_base64"].is_null()
}

/// Shows what `apply` would change; exit code 1 when there is something.
///
/// # Errors
/// A declaration is wrong or refused.
pub async fn diff(session: &Session, Diff { files, values }: Diff) -> Result<Code, Failure> {
    let documents = documents::load(&files.files)?;
    let client = session.client()?;
    let kinds = kinds(&client).await?;
    let steps = plan(&client, &kinds, documents).await?;
    let mut found = Vec::new();
    for Step { kind, document, told, .. } in steps {
        let redaction = Redaction { kind: &kind.kind, show_values: values.show_values };
        let mut told = match told {
            Ok(told) => told,
            Err(_) => {
                // What is not there, or may not be read, is shown whole.
                let stored = client.rest(Method::GET, &kind.at(&document.name, "?spec=true"), None).await;
                Told {
                    change: "unchecked".into(),
                    before: stored.map(|(_, tree)| tree).unwrap_or_default(),
                    after: document.tree(),
                    replaced: Vec::new(),
                    warnings: Vec::new(),
                    stopped: Vec::new(),
                }
            }
        };
        if told.change == "unchanged" {
            continue;
        }
        if !session.global.json {
            output::print(format!("{}/{} {}", kind.kind, document.name, told.change));
            difference(&told, redaction).iter().for_each(|line| output::print(format!("  {line}")));
        }
        redaction.apply("", &mut told.before);
        redaction.apply("", &mut told.after);
        let (replaced, stopped) = (&told.replaced, &told.stopped);
        found.push(json!({
            "kind": kind.kind, "name": document.name, "change": told.change,
            "before": told.before, "after": told.after, "replaced": replaced, "stopped": stopped,
        }));
    }
    if session.global.json {
        json::print(&found);
    }
    Ok(if found.is_empty() { Code::DONE } else { DIFFERENT })
}

/// Asks what each declaration would do, in the order in which they can be applied.
///
/// # Errors
/// One is refused, and nothing before it could change that.
async fn plan<'a>(
    client: &Client,
    kinds: &'a [Kind],
    documents: Vec<Document>,
) -> Result<Vec<Step<'a>>, Failure> {
    let documents = super::export::fit(client, kinds, documents).await?;
    let mounts = mounts(&documents);
    let mut steps: Vec<(usize, Document)> = Vec::new();
    for document in documents {
        let found = declared(kinds, &document)?;
        let place = kinds.iter().position(|kind| kind.kind == found.kind).unwrap_or_default();
        steps.push((place, document));
    }
    steps.sort_by_key(|(place, _)| *place);
    let mut planned: Vec<Step<'a>> = Vec::new();
    for (place, document) in steps {
        let kind = &kinds[place];
        let query = together(&document, &mounts);
        let told = foretell(client, kind, &document, &query).await?;
        for warning in told.iter().flat_map(|told| &told.warnings).chain(&misspelt(&document)) {
            output::warn(format!("{}/{}: {warning}", kind.kind, document.name));
        }
        planned.push(Step { kind, document, query, told });
    }
    judge_followers(client, &mut planned, &mounts).await?;
    let mut is_last = vec![false; planned.len()];
    for (place, Step { document, told, .. }) in planned.iter().enumerate() {
        let Err(failure) = told else { continue };
        let new = || planned.iter().enumerate().filter(|(_, step)| step.is_new());
        // Services are declared after their volumes and shares, unless those need them.
        let lacks_owner = matches!(failure.api, Some(ErrorCode::Denied | ErrorCode::NotFound));
        let awaited = new().find(|(_, step)| lacks_owner && is_owner(&step.document, document));
        // A config that names another secret waits for the crons that mount that from now on.
        let is_cron = |step: &Step<'_>| {
            step.kind.kind == "cron"
                && matches!(failure.reason.reason(), Some(Reason::ItemNeedsSecret { what, user, .. }) if what == "cron" && *user == step.document.name)
        };
        let awaited = awaited.or_else(|| new().find(|(_, step)| document.kind == "config" && is_cron(step)));
        // Such as a service in a network that is declared beside it.
        let awaited =
            awaited.or_else(|| new().find(|(at, step)| *at < place && may_end(failure, &step.document)));
        let Some((at, _)) = awaited else { return Err(of(document, failure.clone(), 0)) };
        is_last[place] |= at > place || is_last[at];
        for (later, Step { document: user, .. }) in planned.iter().enumerate() {
            let mounts_it = user.kind == "service" && mounts.contains(&(user.name.clone(), id(document)));
            is_last[later] |= mounts_it && is_last[place];
        }
    }
    let mut ordered: Vec<_> = is_last.into_iter().zip(planned).collect();
    ordered.sort_by_key(|(is_last, _)| *is_last);
    Ok(ordered.into_iter().map(|(_, step)| step).collect())
}

/// Warnings about constraints that flags and Compose files would translate, such as `amd64`. A
/// declaration is taken as it is.
fn misspelt(document: &Document) -> Vec<String> {
    let tree = document.tree();
    // A cron has them in its job.
    let lists = [&tree, &tree["job"]].map(|spec| &spec["template"]["placement"]["constraints"]);
    let warning = |text: &str| {
        let (given, meant) = (text.parse::<Constraint>().ok()?, Constraint::of_swarm(text).ok()?);
        (given != meant).then(|| format!("constraint {given}: no node says {}; write {meant}", given.value))
    };
    lists
        .into_iter()
        .filter_map(Value::as_array)
        .flatten()
        .filter_map(Value::as_str)
        .filter_map(warning)
        .collect()
}

/// What the cluster accepts of a service or cron but nobody should want, unless that was so before.
fn new_advice(document: &Document, before: Option<&Value>) -> Vec<Problem> {
    let lint = |tree: &Value| {
        let mut tree = match document.kind.as_str() {
            "service" => tree.as_object()?.clone(),
            "cron" => tree["job"].as_object()?.clone(),
            _ => return None,
        };
        tree.remove("kind");
        Some(lint_service(&declaration::read(Value::Object(tree)).ok()?.spec))
    };
    let known = before.and_then(lint).unwrap_or_default();
    lint(&document.tree()).into_iter().flatten().filter(|advice| !known.contains(advice)).collect()
}

/// What the managers say of a declaration: what it would do, or their refusal.
///
/// # Errors
/// They cannot be asked.
async fn foretell(
    client: &Client,
    kind: &Kind,
    document: &Document,
    query: &str,
) -> Result<Result<Told, Failure>, Failure> {
    let path = kind.at(&document.name, &format!("?{query}&dry-run=true"));
    match client.rest(Method::PUT, &path, Some(&document.tree())).await {
        Ok((_, told)) => Ok(Ok(serde_json::from_value(told).map_err(unreadable)?)),
        Err(failure) if failure.api.is_some() => Ok(Err(failure)),
        Err(failure) => Err(of(document, failure, 0)),
    }
}

/// Services that change only by new values, which the managers do not have yet, count as changed.
/// Each value is judged as if they followed it: it must not end the pause of a release.
async fn judge_followers(
    client: &Client,
    steps: &mut [Step<'_>],
    mounts: &BTreeSet<(String, String)>,
) -> Result<(), Failure> {
    let new: BTreeSet<String> =
        steps.iter().filter(|step| step.is_new()).map(|step| id(&step.document)).collect();
    // Labels and replicas make no release.
    let is_released = |name: &str| {
        let step = steps.iter().find(|step| step.kind.kind == "service" && step.document.name == name);
        let told = step.and_then(|step| step.told.as_ref().ok());
        told.is_none_or(|told| {
            told.change != "unchanged" && told.before["template"] != told.after["template"]
        })
    };
    let (changed, same): (BTreeSet<_>, BTreeSet<_>) =
        mounts.iter().cloned().partition(|(service, _)| is_released(service));
    for Step { kind, document, told, .. } in steps {
        let own = id(document);
        let mut followed = same.iter().filter(|(_, file)| new.contains(file));
        if followed.clone().any(|(_, file)| *file == own) {
            *told = foretell(client, kind, document, &together(document, &changed)).await?;
        } else if let Ok(told) = told
            && followed.any(|(service, _)| own == format!("service/{service}"))
        {
            told.change = "changed".into();
            told.replaced = replicas(client, &document.name).await?;
            told.replaced.retain(|task| !told.stopped.contains(task));
        }
    }
    Ok(())
}

/// The replicas that a service has now.
async fn replicas(client: &Client, service: &str) -> Result<Vec<PreviewedTask>, Failure> {
    let (view, _) = wait::view(client, service.to_owned()).await?;
    let name = |id| view.nodes.iter().find(|node| node.id == id).map(|node| node.name.clone());
    let tasks = view.tasks.iter().filter(|task| task.is_active() && task.slot != Slot::HOOK);
    Ok(tasks.map(|task| PreviewedTask { slot: task.slot, node: task.node.and_then(name) }).collect())
}

/// Such as `config/app`.
fn id(document: &Document) -> String {
    format!("{}/{}", document.kind, document.name)
}

/// The services of the files, each with a secret or config that it mounts and whose value is in the
/// files too. Jobs keep what they began with.
fn mounts(documents: &[Document]) -> BTreeSet<(String, String)> {
    let valued: BTreeSet<String> = documents.iter().filter(|it| has_value(&it.tree())).map(id).collect();
    let mut all = BTreeSet::new();
    for service in documents.iter().filter(|document| document.kind == "service") {
        let mut tree = service.tree();
        tree.as_object_mut().map(|fields| fields.remove("kind"));
        // The managers say what is wrong with it.
        let Ok(loaded) = declaration::read(tree) else { continue };
        let files = loaded.spec.template.container.files().filter(|_| loaded.spec.job.is_none());
        let files = files.map(|(kind, mount)| format!("{kind}/{}", mount.name));
        all.extend(files.filter(|file| valued.contains(file)).map(|file| (service.name.clone(), file)));
    }
    all
}

/// The query that makes one release of a service's change and the new values of its files: they are
/// stored without it, and it asks for the newest.
fn together(document: &Document, mounts: &BTreeSet<(String, String)>) -> String {
    let own = id(document);
    let (key, others): (_, Vec<&str>) = match &*document.kind {
        "service" => ("newest", mounts.iter().filter(|it| it.0 == document.name).map(|it| &*it.1).collect()),
        _ => ("except", mounts.iter().filter(|it| it.1 == own).map(|it| &*it.0).collect()),
    };
    if others.is_empty() { String::new() } else { format!("{key}={}", escaped(&others.join(","))) }
}

/// Whether a volume or share is about what another document declares. That says whose it is, and
/// where the hook of a backup runs.
fn is_owner(owner: &Document, of: &Document) -> bool {
    match of.kind.as_str() {
        "volume" => ["service", "cron"].contains(&&*owner.kind) && of.tree()["service"] == *owner.name,
        "share" => of.name == format!("{}/{}", owner.kind, owner.name),
        _ => false,
    }
}

/// Whether a declaration may end a refusal. A team's name is often that of its objects too, and is
/// in every refusal of its people.
fn may_end(failure: &Failure, declared: &Document) -> bool {
    let (kind, name) = (declared.kind.as_str(), &declared.name);
    match (failure.api, kind) {
        (Some(ErrorCode::Denied), "policy") => {
            failure.names(name)
                || (failure.has(ReasonCode::GrantRequired) && declared.tree()["grants"].is_object())
        }
        (Some(ErrorCode::Denied), _) if kind != "share" => failure.names(name) && failure.names(kind),
        // A secret and a config often have one name.
        (_, "secret" | "config") => failure.names(name) && is_about_items(failure, kind),
        _ => failure.names(name),
    }
}

/// Whether a refusal is about a secret or config, by a field of its reason or by the path of a problem.
fn is_about_items(failure: &Failure, kind: &str) -> bool {
    let without_kind =
        [ReasonCode::MountNeedsSecret, ReasonCode::ConfigNeedsSecret, ReasonCode::CertificateSecretInvalid];
    failure.names(kind)
        || failure.names(&format!("{kind}s"))
        || without_kind.into_iter().any(|it| failure.has(it))
}

/// A refusal with what it is about, and what was left undone for it.
fn of(document: &Document, failure: Failure, left: usize) -> Failure {
    let rest = match left {
        0 => String::new(),
        left => format!("\n{left} more were not tried; what was applied stays, and apply can be repeated"),
    };
    // A single problem is its own message, and is printed below.
    let why = match &failure.problems[..] {
        [only] if only.to_string() == failure.message => "refused",
        _ => &failure.message,
    };
    let message = format!("{}/{}: {why}{rest}", document.kind, document.name);
    Failure { message, ..failure }
}

/// What has the label, is of these kinds and in no file; what others name comes last.
async fn surplus<'a>(
    client: &Client,
    kinds: &'a [Kind],
    steps: &[Step<'_>],
    label: &str,
    pruned: &[String],
) -> Result<Vec<(&'a Kind, String)>, Failure> {
    let pruned = pruned.iter().map(|word| named(kinds, word)).collect::<Result<Vec<_>, _>>()?;
    let mut surplus = Vec::new();
    for kind in kinds.iter().rev().filter(|kind| pruned.iter().any(|pruned| pruned.kind == kind.kind)) {
        for found in kind.declarations(client, Some(label)).await? {
            let is_kept = |step: &Step<'_>| step.kind.kind == kind.kind && step.document.name == found.name;
            if !steps.iter().any(is_kept) {
                surplus.push((kind, found.name));
            }
        }
    }
    Ok(surplus)
}

/// The fields that differ, and the replicas that would go.
fn difference(told: &Told, redaction: Redaction<'_>) -> Vec<String> {
    let [before, after] = [&told.before, &told.after].map(|tree| {
        let mut leaves = BTreeMap::new();
        flatten(tree, String::new(), &mut leaves);
        leaves
    });
    let mut paths: Vec<&String> = before.keys().chain(after.keys()).collect();
    paths.sort();
    paths.dedup();
    let mut lines = Vec::new();
    for path in paths.into_iter().filter(|path| before.get(*path) != after.get(*path)) {
        let shown = |text| if redaction.hides(path) { HIDDEN } else { String::as_str(text) };
        let [old, new] = [before.get(path).map(shown), after.get(path).map(shown)];
        if [old, new].into_iter().flatten().any(|text| text.contains('\n')) {
            lines.push(format!("  {path}:"));
            lines.extend(changed_lines(old.unwrap_or_default(), new.unwrap_or_default()));
            continue;
        }
        lines.extend(old.map(|value| format!("- {path}: {value}")));
        lines.extend(new.map(|value| format!("+ {path}: {value}")));
    }
    if lines.is_empty() && told.change == "changed" {
        let of = if told.after["template"].is_object() { " of a secret or config" } else { "" };
        lines.push(format!("another value{of}, which is not shown"));
    }
    for (word, tasks) in [("replaces", &told.replaced), ("stops", &told.stopped)] {
        if !tasks.is_empty() {
            let replica = |task: &PreviewedTask| match &task.node {
                Some(node) => format!("{} on {node}", task.slot),
                None => task.slot.to_string(),
            };
            let all: Vec<String> = tasks.iter().map(replica).collect();
            lines.push(format!(
                "{word} {}: {}",
                if all.len() == 1 { "replica" } else { "replicas" },
                all.join(", ")
            ));
        }
    }
    lines
}

/// What stands between the lines with which both texts begin and those with which both end.
fn changed_lines(old: &str, new: &str) -> Vec<String> {
    let [old, new] = [old, new].map(|text| text.lines().collect::<Vec<_>>());
    let same = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let [old, new] = [&old[same..], &new[same..]];
    let end = old.iter().rev().zip(new.iter().rev()).take_while(|(old, new)| old == new).count();
    let removed = old[..old.len() - end].iter().map(|line| format!("-   {line}"));
    removed.chain(new[..new.len() - end].iter().map(|line| format!("+   {line}"))).collect()
}

/// Every value that has none below it, by its path. `kind` and `name` are told already.
fn flatten(tree: &Value, path: String, leaves: &mut BTreeMap<String, String>) {
    let below = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    match tree {
        Value::Object(fields) if !fields.is_empty() => {
            let shown = fields
                .iter()
                .filter(|(key, _)| !path.is_empty() || !["kind", "name"].contains(&key.as_str()));
            shown.for_each(|(key, field)| flatten(field, below(key), leaves));
        }
        Value::Array(items) if !items.is_empty() => {
            items.iter().enumerate().for_each(|(at, item)| flatten(item, format!("{path}[{at}]"), leaves));
        }
        Value::Null => {}
        Value::String(text) => _ = leaves.insert(path, text.clone()),
        other => _ = leaves.insert(path, other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use model::{
        access::identity::{Identity, Role},
        command::Rejection,
        id::Generation,
        message,
        policy::{Policy, PolicySpec, Verb, admit},
        request::ApiError,
        time::ClusterTime,
    };

    use super::*;

    #[test]
    fn what_a_policy_forbids_waits_for_a_grant_of_any_name() {
        let by = Identity::Operator { name: "ann".into(), role: Role::Admin };
        let mut spec = PolicySpec { name: "site".into(), ..PolicySpec::default() };
        spec.forbid.node_labels.push("hutch".into());
        let site = Policy { spec, generation: Generation(1), by: by.clone(), set: ClusterTime(1) };
        let mut web = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        web.template.placement.constraints.push("node.labels.hutch==a".parse().expect("a constraint"));
        let refusal = admit(&by, Verb::Create, None, &web, &[site]).expect_err("forbidden");
        let failure = Failure::from(ApiError::from(Rejection::Refused(Box::new(refusal))));
        let grant = json!({ "kind": "policy", "name": "exceptions", "grants": { "node_labels": ["hutch"] } });
        assert!(may_end(&failure, &Document::new(grant).expect("a declaration")), "{failure}");
    }

    #[test]
    fn refusal_waits_only_for_the_object_that_it_is_about() {
        use model::request::ApiError;

        let refused = |code, reason| Failure::from(ApiError::new(code, reason));
        let may_end = |failure, kind: &str, name: &str| {
            may_end(failure, &Document::new(json!({ "kind": kind, "name": name })).expect("a declaration"))
        };
        let denied = refused(
            ErrorCode::Denied,
            message!(RoleRequired {
                identity: "ann",
                roles: "team:app=mx",
                doing: "update service \"portal\"",
                role: "operator",
                whom: ""
            }),
        );
        assert!(!may_end(&denied, "config", "mx") && !may_end(&denied, "network", "portal"));
        let missing = refused(ErrorCode::NotFound, message!(NotFound { kind: "network", name: "mx-front" }));
        assert!(may_end(&missing, "network", "mx-front") && !may_end(&missing, "network", "mx"));
        let missing = refused(
            ErrorCode::Invalid,
            message!(ReferenceMissing { what: "", advice: "", kind: "secret", name: "db" }),
        );
        assert!(may_end(&missing, "secret", "db") && !may_end(&missing, "config", "db"));
    }

    #[test]
    fn a_platform_that_nodes_call_otherwise_is_warned_of() {
        let constraints = ["node.platform.arch==amd64", "node.platform.os==linux", "node.labels.a==amd64"];
        let template = json!({ "placement": { "constraints": constraints } });
        for tree in [
            json!({ "kind": "service", "name": "a", "template": template }),
            json!({ "kind": "cron", "name": "a", "job": { "template": template } }),
        ] {
            let said = misspelt(&Document::new(tree).expect("a declaration"));
            assert!(said.len() == 1 && said[0].ends_with("write node.platform.arch==x86_64"), "{said:?}");
        }
    }

    #[test]
    fn advice_is_given_when_it_is_new() {
        let template = json!({ "container": { "image": "a:latest" } });
        for tree in [
            json!({ "kind": "service", "name": "a", "template": template }),
            json!({ "kind": "cron", "name": "a", "job": { "template": template } }),
        ] {
            let document = Document::new(tree.clone()).expect("a declaration");
            assert_eq!(new_advice(&document, Some(&Value::Null))[0].path, "template.container.image");
            assert!(new_advice(&document, Some(&tree)).is_empty());
        }
    }

    #[test]
    fn a_difference_names_the_fields_and_the_lines_of_a_text_that_changed() {
        let tree = |value: &str, replicas: u32| json!({ "kind": "x", "value": value, "mode": { "replicated": replicas }, "same": [1, 2] });
        let told = |before, after| Told {
            change: "changed".into(),
            before,
            after,
            replaced: Vec::new(),
            warnings: Vec::new(),
            stopped: Vec::new(),
        };
        let all = Redaction { kind: "config", show_values: true };
        let lines = difference(&told(tree("a\nb\nc\n", 2), tree("a\nB\nB\nc\n", 3)), all);
        assert_eq!(
            lines,
            ["- mode.replicated: 2", "+ mode.replicated: 3", "  value:", "-   b", "+   B", "+   B"]
        );
        let hidden = difference(&told(tree("a", 1), tree("a", 1)), all);
        assert_eq!(hidden, ["another value, which is not shown"]);
    }
}
