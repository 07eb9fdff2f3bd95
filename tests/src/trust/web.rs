//! The same questions over HTTP: another door with the same decision behind it.

use http_body_util::{BodyExt as _, Full};
use model::{
    cluster::{Object, ObjectKind},
    request::Request,
    service::item::ItemKind,
};
use serde_json::{Value, json};
use tonic::{Status, body::Body, codegen::http};

use super::{
    answer::{Answer, Verdict},
    site::Site,
};
use crate::client::{Client, block_on};

/// A call of the HTTP API.
pub struct Call {
    method: &'static str,
    path: String,
    body: Option<Value>,
}

impl Call {
    /// What asks the same; `None` where the HTTP API has no such call. `changes`: done by somebody who may, it would change the world.
    pub fn of(request: &Request, changes: bool) -> Option<Self> {
        let call = |method, path: String, body| Some(Self { method, path, body });
        let get = |path: &str| call("GET", path.to_owned(), None);
        let delete = |path: String| {
            let dry = if changes { "?dry-run=true" } else { "" };
            call("DELETE", format!("{path}{dry}"), None)
        };
        match request {
            Request::ListServices => get("services"),
            Request::ListTasks(_) => get("tasks"),
            Request::List(ObjectKind::Network) => get("networks"),
            Request::List(ObjectKind::Cron) => get("crons"),
            Request::ListNodes => get("nodes"),
            Request::ListMembers => get("managers"),
            Request::List(ObjectKind::User) => get("users"),
            Request::List(ObjectKind::Item(kind)) => get(path_of_items(*kind)),
            Request::List(kind) => get(kind.path()),
            Request::GetStatus => get("status"),
            Request::ListTokens => get("tokens"),
            Request::ListJoiners => get("joiners"),
            Request::GetKeys => get("keys"),
            Request::GetAuthority => get("authority"),
            Request::CheckPolicies { .. } => get("policy-check"),
            Request::GetEndpoints(name) => get(&format!("services/{name}/endpoints")),
            Request::GetTraffic { .. } => get("traffic"),
            Request::GetAudit { .. } => get("audit"),
            Request::Watch { .. } => get("events"),
            Request::GetService(name) => get(&format!("services/{name}")),
            Request::GetNode(name) => get(&format!("nodes/{name}")),
            Request::Explain(name) => get(&format!("services/{name}/why")),
            Request::Logs { of, .. } => get(&format!("services/{of}/logs?tail=1")),
            Request::CreateService(spec) | Request::UpdateService { spec, .. } => {
                let path = format!("services/{}?dry-run=true", spec.name);
                call("PUT", path, Some(declaration::tree(spec)))
            }
            Request::ScaleServices(scales) => match &scales[..] {
                [(name, replicas)] => {
                    call("POST", format!("services/{name}/scale"), Some(json!({ "replicas": replicas })))
                }
                _ => None,
            },
            Request::Deploy { service, image, .. } => {
                call("POST", format!("services/{service}/deploy"), Some(json!({ "image": image })))
            }
            Request::RollbackService(name) => call("POST", format!("services/{name}/rollback"), None),
            // What is not there is not found before anybody asks whose it is.
            Request::RemoveService(name) if changes => delete(format!("services/{name}")),
            Request::Delete { kind: ObjectKind::Network, name } => delete(format!("networks/{name}")),
            Request::Delete { kind: ObjectKind::User, name } => delete(format!("users/{name}")),
            Request::Delete { kind: ObjectKind::Cron, name } => delete(format!("crons/{name}")),
            Request::Delete { kind: ObjectKind::Item(kind), name } => {
                delete(format!("{}/{name}", path_of_items(*kind)))
            }
            Request::Delete { kind, name } => delete(format!("{}/{name}", kind.path())),
            Request::Put { object: Object::Freeze(spec), .. } => {
                call("PUT", format!("freezes/{}?dry-run=true", spec.name), Some(json!(spec)))
            }
            _ => None,
        }
    }
}

fn path_of_items(kind: ItemKind) -> &'static str {
    match kind {
        ItemKind::Secret => "secrets",
        ItemKind::Config => "configs",
    }
}

impl Site<'_> {
    /// Asks over HTTP and judges the answer; what nobody decided is asked again.
    pub fn ask_web(&self, client: &Client, call: &Call) -> Answer {
        Answer::decided(|| block_on(ask(client, call)).unwrap_or_else(|status| Answer::of_status(&status)))
    }
}

async fn ask(client: &Client, call: &Call) -> Result<Answer, Status> {
    let body = call.body.as_ref().map(Value::to_string).unwrap_or_default();
    let request = http::Request::builder().method(call.method).uri(format!("/v1/{}", call.path));
    let request = request.body(Body::new(Full::from(body))).expect("a path of letters");
    let response = client.web(request).await?;
    let status = response.status().as_u16();
    if status < 400 {
        // An answer may be without end.
        return Ok(Answer::done());
    }
    let body = response.into_body().collect().await?.to_bytes();
    let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
    let verdict = match status {
        401 => Verdict::Unauthenticated,
        403 => Verdict::Denied,
        429 | 500.. => Verdict::Undecided,
        _ => Verdict::Allowed,
    };
    Ok(Answer::refused(verdict, problem["detail"].as_str().unwrap_or_default()))
}
