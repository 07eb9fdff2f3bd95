//! `/secrets` and `/configs`
//!
//! Docker's never change, and ours have versions: each version has an id of its own, and only the newest one is shown.

use std::sync::Arc;

use ::http::StatusCode;
use axum::{
    Json, Router,
    body::Body,
    extract::Path,
    routing::{get, post},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use model::{
    cluster::{Object, ObjectKind, sealed::Clear},
    message,
    request::{ApiError, ErrorCode, ItemView, Request, Response},
    service::{
        container::ContainerSpec,
        item::{ItemKind, ItemSpec},
    },
};
use serde_json::{Value, json};

use super::{
    Answered, Refusal, change, declaration,
    fields::{Fields, Notes},
    item_id,
    query::Params,
    spec, time,
};
use crate::{grpc::control::Control, http::Caller};

/// The calls of a kind.
pub fn routes(path: &str, kind: ItemKind) -> Router<Arc<Control>> {
    Router::new()
        .route(
            &format!("/{path}"),
            get(async move |caller: Caller, params: Params| list(caller, kind, params).await),
        )
        .route(
            &format!("/{path}/create"),
            post(async move |caller: Caller, params: Params, body: Body| {
                create(caller, kind, params, body).await
            }),
        )
        .route(
            &format!("/{path}/{{id}}"),
            get(async move |caller: Caller, Path(id): Path<String>| inspect(caller, kind, id).await)
                .delete(async move |caller: Caller, Path(id): Path<String>| remove(caller, kind, id).await),
        )
        .route(
            &format!("/{path}/{{id}}/update"),
            post(async move |caller: Caller, Path(id): Path<String>, body: Body| {
                update(caller, kind, id, body).await
            }),
        )
}

async fn list(caller: Caller, kind: ItemKind, params: Params) -> Answered {
    let filters = params.filters(&["id", "label", "name", "names"])?;
    let mut shown = Vec::new();
    for item in all(&caller, kind).await? {
        let spec = &item.spec;
        let is_wanted = filters.begins("id", &newest(&item))
            && filters.begins("name", &spec.name)
            && filters.is("names", &spec.name)
            && filters.labels("label", &spec.labels);
        if is_wanted {
            shown.push(self::shown(&caller, item).await?);
        }
    }
    Ok(Json(Value::Array(shown)))
}

async fn inspect(caller: Caller, kind: ItemKind, id: String) -> Answered {
    let item = find(&caller, kind, &id).await?;
    Ok(Json(shown(&caller, item).await?))
}

async fn create(
    caller: Caller,
    kind: ItemKind,
    params: Params,
    body: Body,
) -> Result<(StatusCode, Json<Value>), Refusal> {
    let given = declaration(&caller, body).await?;
    let (spec, value) = read(kind, &given)?;
    let name = spec.name.clone();
    let request = Request::put(Object::Item { spec, value });
    if params.flag("dry-run") {
        caller.ask(Request::Preview(Box::new(request))).await?;
        return Ok((StatusCode::OK, Json(json!({}))));
    }
    change(&caller, request).await.map_err(|error| match error.code {
        ErrorCode::AlreadyExists => {
            ApiError::new(ErrorCode::AlreadyExists, message!(ItemExists { kind, name }))
        }
        _ => error,
    })?;
    Ok((StatusCode::CREATED, Json(json!({ "ID": item_id(kind, &name, 1) }))))
}

async fn update(caller: Caller, kind: ItemKind, id: String, body: Body) -> Result<(), Refusal> {
    let given = declaration(&caller, body).await?;
    let item = find(&caller, kind, &id).await?;
    if let Some(value) = unchanged(&item.spec, &given)? {
        let name = item.spec.name;
        caller.ask(Request::UpdateItem { kind, name, value, same: true, except: Vec::new() }).await?;
    }
    Ok(())
}

async fn remove(caller: Caller, kind: ItemKind, id: String) -> Result<StatusCode, Refusal> {
    let name = find(&caller, kind, &id).await?.spec.name;
    let uses = |container: &ContainerSpec| container.mounts_item(kind, &name).next().is_some();
    match super::remove(&caller, Request::Delete { kind: ObjectKind::Item(kind), name: name.clone() }, uses)
        .await
    {
        Ok(_) => Ok(StatusCode::NO_CONTENT),
        Err(error) if error.code == ErrorCode::Conflict => {
            let message = format!("{kind} '{name}' is in use by the following service: {}", error.message);
            Err(Refusal::new(StatusCode::BAD_REQUEST, message))
        }
        Err(error) => Err(error.into()),
    }
}

fn read(kind: ItemKind, given: &Value) -> Result<(ItemSpec, Clear), ApiError> {
    let notes = Notes::default();
    let given = Fields::new(given, &notes);
    if given.has("Driver") {
        notes.problem("Driver", "values lie in the cluster; there are no drivers");
    }
    let language = given.section("Templating").text("Name");
    if language.as_deref().is_some_and(|name| name != "golang") {
        notes.problem("Templating.Name", "write golang, or leave it out");
    }
    let template = language.is_some();
    let spec = ItemSpec {
        kind,
        name: given.text("Name").unwrap_or_default(),
        labels: given.map("Labels"),
        template,
    };
    let value = value(&given);
    Ok(notes.finish((spec, value))?.0)
}

/// The value in a declaration, which has to be the present one; `None`: there is none.
fn unchanged(spec: &ItemSpec, given: &Value) -> Result<Option<Clear>, ApiError> {
    let notes = Notes::default();
    let given = Fields::new(given, &notes);
    if given.text("Name").is_some_and(|name| name != spec.name) {
        notes.problem("Name", format!("a {} keeps its name", spec.kind));
    }
    // `orchctl stack deploy` adds labels that `docker stack deploy` does not know of.
    if given.map("Labels").iter().any(|(key, value)| spec.labels.get(key) != Some(value)) {
        notes.problem(
            "Labels",
            format!("those of a {} cannot be changed; remove it, and create it anew", spec.kind),
        );
    }
    let value = given.has("Data").then(|| value(&given));
    Ok(notes.finish(value)?.0)
}

fn value(fields: &Fields<'_>) -> Clear {
    let text = fields.text("Data").unwrap_or_default();
    let value = STANDARD.decode(text).map_err(|_| "base64 is expected here");
    Clear::new(fields.notes.check("Data", value).unwrap_or_default())
}

async fn all(caller: &Caller, kind: ItemKind) -> Result<Vec<ItemView>, ApiError> {
    caller.look(Request::List(ObjectKind::Item(kind))).await?.try_into()
}

/// By the id of a version that is kept, the name, or the beginning of the newest version's id.
async fn find(caller: &Caller, kind: ItemKind, reference: &str) -> Result<ItemView, Refusal> {
    let items = all(caller, kind).await?;
    let has_id = |item: &&ItemView| {
        item.versions.iter().any(|version| item_id(kind, &item.spec.name, version.number) == reference)
    };
    let exact = items.iter().find(has_id).or_else(|| items.iter().find(|item| item.spec.name == reference));
    if let Some(item) = exact {
        return Ok(item.clone());
    }
    let mut begin = items.iter().filter(|item| newest(item).starts_with(reference));
    match (begin.next(), begin.next()) {
        (Some(item), None) if !reference.is_empty() => Ok(item.clone()),
        _ => Err(Refusal::missing(&kind.to_string(), reference)),
    }
}

fn newest(item: &ItemView) -> String {
    item_id(item.spec.kind, &item.spec.name, item.versions.last().map_or(1, |version| version.number))
}

async fn shown(caller: &Caller, item: ItemView) -> Result<Value, ApiError> {
    let (kind, name) = (item.spec.kind, item.spec.name.clone());
    let mut shown = json!({
        "ID": newest(&item),
        "Version": { "Index": item.updated.0 },
        "CreatedAt": time(item.created),
        "UpdatedAt": time(item.updated),
        "Spec": { "Name": name, "Labels": spec::labels(&item.spec.labels) },
    });
    if item.spec.template {
        shown["Spec"]["Templating"] = json!({ "Name": "golang" });
    }
    if kind == ItemKind::Config
        && let Response::Item(whole) = caller.look(Request::GetItem { kind, name }).await?
    {
        let value = whole.value.as_ref().map(|value| STANDARD.encode(value.reveal()));
        shown["Spec"]["Data"] = json!(value.unwrap_or_default());
    }
    Ok(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_golang_makes_a_template_and_a_name_stays() {
        let config = |language: &str| {
            let given = json!({ "Name": "conf", "Templating": { "Name": language } });
            read(ItemKind::Config, &given).ok().map(|(spec, _)| spec)
        };
        let plain = config("").expect("valid");
        assert!(!plain.template && config("golang").expect("valid").template && config("jinja").is_none());
        assert!(unchanged(&plain, &json!({ "Name": "conf" })).is_ok());
        assert!(unchanged(&plain, &json!({ "Name": "other" })).is_err());
    }
}
