//! The operations of the HTTP API that do not declare an object, and conditions.

use std::io::Read as _;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tests::{cluster::Plan, image::MIMIC_1};

use super::{
    PATIENCE,
    rest::{Site, client, web},
};

fn send(site: &Site, method: Method, path: &str, body: &Value) -> (StatusCode, Value) {
    let (status, _, answer) = site.ask(method, path, &[], body);
    (status, answer)
}

fn post(site: &Site, path: &str, body: &Value) -> Value {
    let (status, answer) = send(site, Method::POST, path, body);
    assert!(status.is_success(), "{path}: {status} {answer}");
    answer
}

fn url(site: &Site, manager: usize, path: &str) -> String {
    format!("https://{}/v1{path}", site.cluster.address(manager))
}

#[test]
fn tokens_are_created_listed_and_revoked() {
    let site = Site::start();
    let ctl = site.cluster.ctl();
    let made = post(&site, "/tokens", &json!({ "ttl": "2h", "uses": 5 }));
    assert!(made["token"].is_string(), "{made}");
    let listed = site.get("/tokens");
    let token = listed["items"].as_array().expect("a list").iter().find(|token| token["uses_left"] == 5);
    let id = token.expect("the new token")["id"].as_str().expect("an id");
    assert!(ctl.ok(&["get", "tokens"]).expect("a table").contains(id));
    assert_eq!(ctl.json(&["get", "token", id]).expect("the token")["uses_left"], 5);
    assert_eq!(send(&site, Method::DELETE, &format!("/tokens/{id}"), &Value::Null).0, 204);
    assert_eq!(send(&site, Method::GET, &format!("/tokens/{id}"), &Value::Null).0, 404);
    let (status, wrong) = send(&site, Method::POST, "/tokens", &json!({ "use": 5 }));
    assert_eq!((status, &wrong["problems"][0]["path"]), (StatusCode::BAD_REQUEST, &json!("use")));

    assert_eq!(site.put("/services/web", &web("registry.example/web:1")).0, 201);
    let wanted = json!({ "name": "ci", "service": "web", "image": "registry.example/web" });
    let create = || site.ask(Method::POST, "/deploy-tokens", &[("idempotency-key", "a")], &wanted);
    let token = create().2["token"].as_str().expect("a token").to_owned();
    assert_eq!(create().0, 409, "a repetition must not return a token that does not work");
    let pipeline = client(&site.cluster.dir().join("docker"), false);
    let status = |method, path| {
        let request = pipeline.request(method, url(&site, 0, path)).bearer_auth(&token);
        site.runtime.block_on(async { request.send().await }).expect("an answer").status()
    };
    assert_eq!(status(Method::GET, "/services/web"), 200);
    for path in ["/tokens", "/keys/rotate", "/authority/revoke-init", "/rebalance"] {
        assert_eq!(status(Method::POST, path), 403, "{path}");
    }
    assert_eq!(send(&site, Method::DELETE, "/deploy-tokens/ci", &Value::Null).0, 204);
    assert_eq!(status(Method::GET, "/services/web"), 401);
}

#[test]
fn a_cluster_is_administered_without_orchctl() {
    let site = Site::start();
    let patch = |body| send(&site, Method::PATCH, "/settings", &body).1;
    let workstation = site.get("/settings")["patience"]["workstation"].clone();
    assert_eq!(patch(json!({ "approve_managers": true }))["approve_managers"], true);
    let settings = patch(json!({ "patience": { "server": "42s" } }));
    assert_eq!(settings["patience"], json!({ "server": "42s", "workstation": workstation }));
    assert_eq!(settings["approve_managers"], true, "what is left out stays");
    assert_eq!(site.get("/can-i?verb=deploy")["allowed"], true);
    assert_eq!(site.get("/policy-check")["items"], json!([]));

    let key = site.get("/keys")["active"].clone();
    post(&site, "/keys/rotate", &Value::Null);
    site.cluster
        .ask("a new key", PATIENCE, || (site.get("/keys")["active"] != key).then_some(()))
        .expect("rotated");

    let identity = age::pq::Identity::generate();
    let body = json!({ "recipients": [identity.to_public().to_string()] });
    let request = site.client.post(url(&site, 0, "/backups")).body(body.to_string());
    let file = site.runtime.block_on(async { request.send().await?.error_for_status()?.bytes().await });
    let file = file.expect("a backup");
    let sealed = age::Decryptor::new(&file[..]).expect("an age file");
    let mut opened = sealed.decrypt(std::iter::once(&identity as &dyn age::Identity)).expect("our key");
    assert!(opened.read_to_end(&mut Vec::new()).expect("the whole file") > 0);
    assert_eq!(send(&site, Method::POST, "/backups", &Value::Null).0, 400);

    let current = site.get("/authority")["certificate"].clone();
    post(&site, "/authority/rotate", &json!({ "current": current }));
    assert_eq!(site.get("/authority")["former"][0]["certificate"], current);
}

#[test]
fn a_read_shows_what_another_manager_has_just_acknowledged() {
    let site = Site::of(Plan::loopback(3));
    assert_eq!(site.put("/services/web", &web("registry.example/web:1")).0, 201);
    for replicas in 0..60 {
        let scale = site.client.post(url(&site, replicas % 3, "/services/web/scale"));
        let read = site.client.get(url(&site, (replicas + 1) % 3, "/services/web?spec=true"));
        let text = site.runtime.block_on(async {
            scale.body(json!({ "replicas": replicas }).to_string()).send().await?.error_for_status()?;
            read.send().await?.text().await
        });
        let seen: Value = serde_json::from_str(&text.expect("answers")).expect("JSON");
        assert_eq!(seen["mode"]["replicated"], replicas);
    }
}

#[test]
fn followed_logs_include_later_replicas_and_end_with_the_service() {
    let site = Site::of(Plan::preview(1, 1));
    let ctl = site.cluster.ctl();
    ctl.ok(&["service", "create", "--name", "app", MIMIC_1]).expect("a service");
    let request = site.client.get(url(&site, 0, "/services/app/logs?follow=true"));
    let mut logs = site.runtime.block_on(async { request.send().await }).expect("a stream");
    let mut text = String::new();
    let mut read_until = |is_enough: fn(&str) -> bool| {
        let reading = async {
            while !is_enough(&text)
                && let Some(chunk) = logs.chunk().await.expect("lines")
            {
                text.push_str(&String::from_utf8_lossy(&chunk));
            }
        };
        site.runtime.block_on(async { tokio::time::timeout(PATIENCE, reading).await }).expect("in time");
        text.clone()
    };
    read_until(|text| text.contains("\"app.1\""));
    post(&site, "/services/app/scale", &json!({ "replicas": 2 }));
    assert!(read_until(|text| text.contains("\"app.2\"")).contains("\"app.2\""));
    assert_eq!(site.get("/services/app/endpoints")["service"], "app");
    ctl.ok(&["service", "rm", "app"]).expect("removed");
    assert_eq!(read_until(|_| false).matches(" starting, ").count(), 2, "no line comes twice");
}

#[test]
fn conditions_are_the_same_for_http_and_orchctl_wait() {
    let site = Site::of(Plan::preview(1, 1));
    let ctl = site.cluster.ctl();
    ctl.ok(&["service", "create", "--detach", "--name", "app", MIMIC_1]).expect("a service");
    ctl.ok(&["wait", "service", "app", "--for", "Ready"]).expect("it becomes ready");
    let statuses = |path| {
        let object = site.get(path);
        let conditions = object["conditions"].as_array().expect("conditions").iter();
        Vec::from_iter(conditions.map(|it| format!("{}={}", it["type"], it["status"]).replace('"', "")))
    };
    assert_eq!(statuses("/services/app"), ["Ready=True", "Progressing=False", "Degraded=False"]);
    for kind in ["nodes", "tasks", "managers"] {
        assert_eq!(site.get(&format!("/{kind}"))["items"][0]["conditions"][0]["status"], "True", "{kind}");
    }

    let id = site.get("/services/app")["service"]["id"].as_str().expect("an id").to_owned();
    for object in ["task/app.1", "manager/m1", &format!("service/{id}")] {
        assert_eq!(
            ctl.say(&["wait", object, "--for", "delete", "--timeout", "1s"]).code,
            7,
            "{object} exists"
        );
    }
    assert_eq!(ctl.say(&["wait", "service", "", "--for", "delete"]).code, 2);

    let nowhere = ["--constraint", "node.labels.zone==none"];
    ctl.ok(&[&["service", "create", "--detach", "--name", "stuck"][..], &nowhere, &[MIMIC_1]].concat())
        .expect("a service");
    ctl.ok(&["wait", "service/stuck", "--for", "condition=Degraded"]).expect("it has no replica");
    assert_eq!(site.get("/services/stuck")["conditions"][2]["reason"], "NoReplicaAvailable");
    assert_eq!(ctl.say(&["wait", "service", "stuck", "--timeout", "2s"]).code, 7);
    ctl.ok(&["service", "rm", "--detach", "stuck"]).expect("removed");
    ctl.ok(&["wait", "service", "stuck", "--for", "delete"]).expect("it goes");
    let (status, absent) = send(&site, Method::GET, "/services/stuck", &Value::Null);
    assert_eq!((status, &absent["reason"]), (StatusCode::NOT_FOUND, &json!("NotInList")));

    ctl.ok(&["cron", "set", "--name", "nightly", "--schedule", "0 4 * * *", MIMIC_1]).expect("a cron");
    let job = post(&site, "/crons/nightly/run", &Value::Null)["job"].as_str().expect("a name").to_owned();
    assert!(site.get(&format!("/services/{job}"))["service"]["job"].is_object());
    post(&site, "/crons/nightly/suspend", &Value::Null);
    assert_eq!(site.get("/crons/nightly")["spec"]["suspended"], true);
}
