//! `/v1/KIND` and `/v1/KIND/NAME`, alike for every kind.

use std::{cmp::Reverse, collections::BTreeSet};

use ::http::{HeaderMap, StatusCode};
use axum::{Json, body::Body, response::IntoResponse};
use declaration::kinds::Is;
use model::{
    cluster::ObjectKind,
    node::Availability,
    request::{ErrorCode, NodeChange, NodeView, Preview, Request as Question, Response, TaskFilter},
    status::Message,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Answered, Expected, Nothing, Params, Path, body, expected, invalid, json as answer, kind::Kind, missing,
    only_read, optional_body, services, tagged,
};
use crate::http::{Caller, Refusal};

/// Items of a page if the caller does not say, and at most.
const PAGE: usize = 500;

/// `GET /v1`
pub async fn kinds(_: Params<Nothing>) -> Json<Value> {
    Json(Kind::all())
}

/// Which items of a list, and how.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    limit: Option<usize>,
    after: Option<String>,
    label: Option<String>,
    service: Option<String>,
    node: Option<String>,
    all: bool,
    spec: bool,
}

/// `GET /v1/{kind}`
pub async fn list(caller: Caller, Path(kind): Path<String>, Params(filter): Params<Filter>) -> Answered {
    let kind = Kind::of(&kind)?;
    let Filter { limit, after, label, service, node, all, spec } = filter;
    let question = match kind.list() {
        Question::ListTasks(_) => Question::ListTasks(TaskFilter { service, node, all }),
        _ if service.is_some() || node.is_some() || all => {
            return Err(invalid("service, node and all are filters of /v1/tasks"));
        }
        list => list,
    };
    let mut found = caller.read_state(question).await?;
    if let (true, Response::Nodes(views)) = (spec, &mut found) {
        // Of a machine that has joined anew, the name means the newer node.
        views.sort_by_key(|view| Reverse((view.node.joined, view.node.id)));
        let mut names = BTreeSet::new();
        views.retain(|view| names.insert(view.node.facts.hostname.clone()));
    }
    let mut items = kind.items(found)?;
    if spec {
        // Nobody declared the runs of a cron: applied elsewhere they would run again.
        items.retain(|item| kind.object(item).pointer("/job/cron").is_none_or(Value::is_null));
        // Nor the users that logins make: they cannot be declared.
        items.retain(|item| kind.is != Is::Object(ObjectKind::User) || item["origin"].is_null());
    }
    if let Some(label) = &label {
        declaration::selector(label).map_err(|why| invalid(format!("label: {why}")))?;
        let (key, value) = label.split_once('=').map_or((&**label, None), |(key, value)| (key, Some(value)));
        let has_label = |object: &Value| {
            // A cron's are those of its jobs.
            let labels = object.pointer("/spec/labels").or_else(|| object.pointer("/spec/job/labels"));
            let found = labels.and_then(|labels| labels.get(key)).and_then(Value::as_str);
            found.is_some_and(|found| value.is_none_or(|value| value == found))
        };
        if kind.is == Is::Task {
            // A task's are those of its service.
            let services = Kind::of("services")?;
            let rows = services.items(caller.read_state(services.list()).await?)?;
            let labelled = rows.iter().map(|row| services.object(row)).filter(|service| has_label(service));
            let ids: Vec<&Value> = labelled.map(|service| &service["id"]).collect();
            items.retain(|item| ids.contains(&&kind.object(item)["service"]));
        } else {
            items.retain(|item| has_label(kind.object(item)));
        }
    }
    let limit = limit.unwrap_or(PAGE);
    if !(1..=PAGE).contains(&limit) {
        return Err(invalid(format!("limit: {limit} is none; write 1 to {PAGE}")));
    }
    let next = kind.page(&mut items, after.as_deref(), limit);
    for item in &mut items {
        if spec {
            *item = declaration(&caller, &kind, item).await?;
        } else if kind.is == Is::Service {
            services::shorten(&mut item["service"]);
        }
    }
    answer(json!({ "items": items, "next": next }))
}

async fn declaration(caller: &Caller, kind: &Kind, item: &Value) -> Result<Value, Refusal> {
    if !kind.is_declared() {
        return Err(invalid(format!("{} have no declaration: leave spec out", kind.path)));
    }
    Ok(kind.shown(&kind.present(caller, item).await?))
}

/// How an object is shown.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct View {
    /// Only what was declared, as `PUT` takes it.
    pub spec: bool,
}

/// `GET /v1/{kind}/{name}`
pub async fn read(
    caller: Caller,
    Path((path, name)): Path<(String, String)>,
    Params(view): Params<View>,
) -> Answered {
    let kind = Kind::of(&path)?;
    let item = kind.find(&caller, &name).await?.ok_or_else(|| missing(&path, &name))?;
    let generation = kind.generation(&item);
    tagged(generation, if view.spec { declaration(&caller, &kind, &item).await? } else { item })
}

/// How a change is taken.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Options {
    /// Say what it would do, and do nothing.
    pub dry_run: bool,
}

/// How an object is deleted.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Deleting {
    /// Say what it would do, and do nothing.
    dry_run: bool,
    /// Of a node: although it is up.
    force: bool,
}

/// How a declaration is taken.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct Declaring {
    /// Say what it would do, and do nothing.
    dry_run: bool,
    /// Of a secret or config: services that do not get its new value now, such as `web,api`.
    except: String,
}

/// `GET /v1/{kind}/{name}/why`: why a service, node or task is as it is, the most telling sentence
/// first.
pub async fn why(caller: Caller, Path((kind, name)): Path<(String, String)>, _: Params<Nothing>) -> Answered {
    // The cluster explains whatever has the name, a service before a node.
    let reference = match &*kind {
        "services" => {
            caller.ask(Question::GetService(name.clone())).await?;
            name.clone()
        }
        "nodes" => match caller.ask(Question::GetNode(name.clone())).await {
            // Nodes that share the name are explained together.
            Err(error) if error.code == ErrorCode::Conflict => name.clone(),
            answer => NodeView::try_from(answer?)?.node.id.to_string(),
        },
        "tasks" => name.clone(),
        _ => return Err(missing(&kind, "explanations")),
    };
    let messages: Vec<Message> = caller.ask(Question::Explain(reference)).await?.try_into()?;
    let sentences = Vec::from_iter(messages.iter().map(Message::as_str));
    if sentences.is_empty() {
        return Err(missing(&kind, &name));
    }
    Ok(Json(json!({ "sentences": sentences })).into_response())
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Available {
    availability: Availability,
}

/// `PUT /v1/nodes/{name}/availability`: whether a node takes tasks.
pub async fn availability(
    mut caller: Caller,
    Path(node): Path<String>,
    _: Params<Nothing>,
    headers: HeaderMap,
    given: Body,
) -> Result<StatusCode, Refusal> {
    if expected(&headers)?.is_some() {
        let kind = Kind::of("nodes")?;
        kind.check(&headers, &node, kind.find(&caller, &node).await?.as_ref())?;
    }
    let given = serde_json::from_value(body(&mut caller, given).await?);
    let Available { availability } = given.map_err(|error| invalid(format!("the body: {error}")))?;
    // As with orchctl, replicas that no other node can take are not stopped.
    let if_room = availability == Availability::Drain;
    let change = NodeChange { availability: Some(availability), if_room, ..NodeChange::default() };
    caller.ask(Question::UpdateNode { node, change }).await?;
    Ok(StatusCode::ACCEPTED)
}

/// `PUT /v1/{kind}/{name}`
pub async fn put(
    mut caller: Caller,
    Path((path, name)): Path<(String, String)>,
    Params(options): Params<Declaring>,
    headers: HeaderMap,
    declared: Body,
) -> Answered {
    let kind = Kind::of(&path)?;
    if !kind.is_declared() {
        return only_read(format!("{path} cannot be declared with PUT; /v1/docs lists their operations"));
    }
    // A script whose program has failed sends none, and would take all from the object.
    let declared = optional_body(&mut caller, declared).await?;
    let declared = declared.ok_or_else(|| invalid("the body is empty; {} declares the defaults"))?;
    let mut wanted = kind.read(&name, declared)?;
    let before = kind.find(&caller, &name).await?;
    kind.check(&headers, &name, before.as_ref())?;
    let present = match &before {
        Some(item) => Some(kind.present(&caller, item).await?),
        None => None,
    };
    kind.fill(&mut wanted, present.as_ref());
    let mut changes = kind.changes(&wanted, present.as_ref())?;
    if let Some(Question::Put { expected: generation, .. }) = changes.first_mut()
        && matches!(kind.is, Is::Object(ObjectKind::Policy | ObjectKind::Issuer | ObjectKind::Volume))
    {
        // Others may be as quick: where generations are kept, the cluster compares again.
        *generation = expected(&headers)?.and_then(Expected::generation);
    }
    if let Some(Question::UpdateItem { except, .. }) = changes.first_mut() {
        *except = options.except.split_terminator(',').map(str::to_owned).collect();
    }
    // Another node may have the same name.
    if let (Some(Question::UpdateNode { node, .. }), Some(item)) = (changes.first_mut(), &before) {
        kind.object(item)["id"].as_str().into_iter().for_each(|id| id.clone_into(node));
    }
    if options.dry_run {
        let states = (present.map(|present| kind.shown(&present)), Some(kind.shown(&wanted)));
        return foretell(&caller, changes.into_iter().next(), states).await;
    }
    for (place, change) in changes.into_iter().enumerate() {
        if place > 0 {
            caller.tell_apart(b"next");
        }
        caller.ask(change).await?;
    }
    // A freeze whose windows are over is gone at once.
    let Some(item) = kind.find(&caller, &name).await? else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };
    let mut response = tagged(kind.generation(&item), item)?;
    if before.is_none() {
        *response.status_mut() = StatusCode::CREATED;
    }
    Ok(response)
}

/// Answers what a change would do to an object, whose declarations before and after it are given.
pub async fn foretell(
    caller: &Caller,
    change: Option<Question>,
    declarations: (Option<Value>, Option<Value>),
) -> Answered {
    answer(foresee(caller, change, declarations).await?)
}

/// What [`foretell`] answers.
pub async fn foresee(
    caller: &Caller,
    change: Option<Question>,
    (before, after): (Option<Value>, Option<Value>),
) -> Result<Value, Refusal> {
    let preview: Option<Preview> = match change {
        Some(change) => Some(caller.ask(Question::Preview(Box::new(change))).await?.try_into()?),
        None => None,
    };
    let changes = preview.as_ref().is_some_and(|preview| preview.changes.unwrap_or(before != after));
    let change = match (&before, &after) {
        (None, _) if preview.as_ref().is_some_and(|preview| preview.changes == Some(false)) => "unchanged",
        (None, _) => "created",
        (_, None) => "deleted",
        _ if changes => "changed",
        _ => "unchanged",
    };
    let preview = preview.unwrap_or_default();
    let (replaced, stopped) = (preview.replaced, preview.stopped);
    Ok(
        json!({ "change": change, "before": before, "after": after, "replaced": replaced, "stopped": stopped }),
    )
}

/// `DELETE /v1/{kind}/{name}`
pub async fn delete(
    caller: Caller,
    Path((path, name)): Path<(String, String)>,
    Params(options): Params<Deleting>,
    headers: HeaderMap,
) -> Answered {
    let kind = Kind::of(&path)?;
    if !kind.can_be_deleted() {
        return only_read(format!("{path} can be read here, and not deleted"));
    }
    if options.force && kind.is != Is::Node {
        return Err(invalid("force is a parameter for nodes"));
    }
    if options.dry_run && !kind.has_dry_run() {
        return Err(invalid(format!("{path} have no dry-run")));
    }
    let id = match kind.is {
        Is::Manager => kind.find(&caller, &name).await?.map(|manager| kind.name(&manager)),
        _ => None,
    };
    let question = kind.delete(id.as_ref().unwrap_or(&name), options.force)?;
    if options.dry_run || expected(&headers)?.is_some() {
        let before = kind.find(&caller, &name).await?;
        kind.check(&headers, &name, before.as_ref())?;
        if options.dry_run {
            let before = before.ok_or_else(|| missing(&path, &name))?;
            let present = match kind.is_declared() {
                true => kind.shown(&kind.present(&caller, &before).await?),
                false => before["spec"].clone(),
            };
            return foretell(&caller, Some(question), (Some(present), None)).await;
        }
    }
    caller.ask(question).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
