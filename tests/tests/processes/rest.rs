//! The cluster's objects as JSON, asked for by a program that knows HTTP and nothing of ours.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use model::cluster::ObjectKind;
use reqwest::{Client, ClientBuilder, Method, StatusCode};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use serde_json::{Value, json};
use tests::{
    binaries::Binaries,
    cluster::{Cluster, Plan, ctl::Ctl},
    command::run,
    image::MIMIC_1,
};
use tokio::runtime::Runtime;

use super::PATIENCE;

/// A client of the cluster in `certificates`; it shows one of its own, or nothing.
pub(super) fn client(certificates: &Path, shows: bool) -> Client {
    builder(certificates, shows).build().expect("a client")
}

fn builder(certificates: &Path, shows: bool) -> ClientBuilder {
    Client::builder().tls_backend_preconfigured(tls(certificates, shows))
}

fn tls(certificates: &Path, shows: bool) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_file_iter(certificates.join("ca.pem")).expect("the authority") {
        roots.add(root.expect("PEM")).expect("an authority");
    }
    let config = ClientConfig::builder_with_provider(https::provider());
    let config =
        config.with_safe_default_protocol_versions().expect("versions").with_root_certificates(roots);
    if shows {
        let chain = CertificateDer::pem_file_iter(certificates.join("cert.pem")).expect("a certificate");
        let key = PrivateKeyDer::from_pem_file(certificates.join("key.pem")).expect("a key");
        config.with_client_auth_cert(chain.map(|part| part.expect("PEM")).collect(), key).expect("a pair")
    } else {
        config.with_no_client_auth()
    }
}

/// What came back: the status, the `ETag`, the body.
type Said = (StatusCode, String, Value);

pub(super) struct Site {
    pub(super) runtime: Runtime,
    pub(super) cluster: Cluster,
    pub(super) client: Client,
}

impl Site {
    pub(super) fn start() -> Site {
        Site::of(Plan::loopback(1))
    }

    pub(super) fn of(plan: Plan) -> Site {
        let cluster = Cluster::start(plan).expect("a manager");
        let certificates = cluster.dir().join("docker");
        let dir = certificates.display().to_string();
        cluster.ctl().ok(&["context", "docker", "--dir", &dir]).expect("an admin's certificate");
        let client = client(&certificates, true);
        Site { runtime: Runtime::new().expect("a runtime"), cluster, client }
    }

    fn say(&self, client: &Client, ask: (Method, &str), headers: &[(&str, &str)], body: &Value) -> Said {
        let url = format!("https://{}/v1{}", self.cluster.address(0), ask.1);
        let mut request = client.request(ask.0, url);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if !body.is_null() {
            request = request.body(body.to_string());
        }
        self.runtime.block_on(async {
            let answer = request.send().await.expect("an answer");
            let tag = answer.headers().get("etag").map_or("", |tag| tag.to_str().expect("a tag")).to_owned();
            let status = answer.status();
            let text = answer.text().await.expect("a body");
            (status, tag, serde_json::from_str(&text).unwrap_or(Value::Null))
        })
    }

    pub(super) fn ask(&self, method: Method, path: &str, headers: &[(&str, &str)], body: &Value) -> Said {
        self.say(&self.client, (method, path), headers, body)
    }

    pub(super) fn get(&self, path: &str) -> Value {
        let (status, _, body) = self.ask(Method::GET, path, &[], &Value::Null);
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    pub(super) fn put(&self, path: &str, body: &Value) -> Said {
        self.ask(Method::PUT, path, &[], body)
    }
}

pub(super) fn web(image: &str) -> Value {
    json!({
        "labels": { "team": "mx" },
        "mode": { "replicated": 2 },
        "template": { "container": { "image": image, "stop_grace": "45s" } },
    })
}

#[test]
fn a_declaration_leaves_versions_and_labels_of_secrets_to_the_cluster() {
    let site = Site::start();
    let post = |path, headers| site.ask(Method::POST, path, headers, &Value::Null).0;
    assert_eq!(site.put("/secrets/pw", &json!({ "value": "good", "labels": { "app": "mx" } })).0, 201);
    assert_eq!(site.put("/configs/app", &json!({ "value": "plain", "template": true })).0, 201);
    let mut declared = web("registry.example/web:1");
    declared["template"]["container"]["secrets"] = json!([{ "name": "pw" }]);
    declared["template"]["container"]["configs"] = json!([{ "name": "app" }]);
    assert_eq!(site.put("/services/web", &declared).0, 201);
    assert_eq!(site.put("/secrets/pw", &json!({ "value": "bad" })).0, 200, "its labels stay");
    assert_eq!(site.put("/configs/app", &json!({ "value": "bad" })).0, 200);
    assert_eq!(post("/services/web/rollback", &[]), 202);
    let (_, tag, again) = site.put("/services/web", &site.get("/services/web?spec=true"));
    assert_eq!(again["service"]["template"], 4, "the rollback is its last release");

    let lacking = site.put("/configs/app", &json!({ "value": "{{ secret \"other\" }}" }));
    assert!(
        lacking.2.to_string().contains("service web mounts config app but not secret other"),
        "{lacking:?}"
    );
    let headers = [("idempotency-key", "r1"), ("if-match", &*tag)];
    assert_eq!([(); 2].map(|()| post("/services/web/restart", &headers)), [202; 2], "it happened once");
    let null = site.client.post(format!("https://{}/v1/services/nobody/restart", site.cluster.address(0)));
    let null = site.runtime.block_on(null.body("null").send()).expect("an answer");
    assert_eq!(null.status(), 404, "null is no body");
    assert_eq!(site.ask(Method::GET, "/services/nobody/why", &[], &Value::Null).0, 404);
    assert_eq!(site.ask(Method::GET, "/nodes/web/why", &[], &Value::Null).0, 404, "it is no node");
}

#[test]
fn a_restart_that_meets_another_change_happens_and_only_once() {
    let site = &Site::start();
    let declared = json!({ "mode": { "replicated": 0 }, "template": { "container": { "image": "app:1" } } });
    for name in ["a", "b", "c", "d", "e"] {
        let path = &format!("/services/{name}");
        site.put(path, &declared);
        let restart = |key: &str| {
            let key = format!("{name}-{key}");
            let headers = [("idempotency-key", &*key)];
            let (status, _, said) =
                site.ask(Method::POST, &format!("{path}/restart"), &headers, &Value::Null);
            assert_eq!(status, 202, "{said}");
        };
        std::thread::scope(|scope| {
            scope.spawn(|| restart("one"));
            restart("two");
        });
        ["one", "two"].into_iter().for_each(restart);
        assert_eq!(site.get(path)["service"]["template"], 3);
    }
}

#[test]
fn a_key_that_another_caller_has_used_is_free() {
    let site = Site::start();
    let path = |name: &str| site.cluster.dir().join(name).display().to_string();
    let ctl = site.cluster.ctl();
    ctl.ok(&["user", "create", "ann", "--role", "operator", "--out", &path("ann.toml")]).expect("a user");
    let ann = ctl.with_config(path("ann.toml").into());
    ann.ok(&["context", "docker", "--dir", &path("ann")]).expect("her certificate");
    site.put("/services/web", &web("registry.example/web:1"));
    for client in [&site.client, &client(Path::new(&path("ann")), true)] {
        site.ask(Method::POST, "/services/web/scale", &[], &json!({ "replicas": 0 }));
        let key = [("idempotency-key", "pipeline-7")];
        site.say(client, (Method::POST, "/services/web/scale"), &key, &json!({ "replicas": 3 }));
        assert_eq!(site.get("/services/web")["service"]["spec"]["mode"], json!({ "replicated": 3 }));
    }
}

#[test]
fn no_rollback_restores_a_replaced_value_of_a_secret() {
    let site = Site::start();
    let post = |path, body| site.ask(Method::POST, path, &[], &body).0;
    let mut declared = web("registry.example/web:1");
    declared["template"]["container"]["secrets"] = json!([{ "name": "pw" }]);
    declared["mode"]["replicated"] = json!(0);
    assert_eq!(site.put("/secrets/pw", &json!({ "value": "old" })).0, 201);
    assert_eq!(site.put("/services/web", &declared).0, 201);
    assert_eq!(post("/services/web/scale", json!({ "replicas": 1 })), 202);
    for value in ["mistyped", "new"] {
        assert_eq!(site.put("/secrets/pw", &json!({ "value": value })).0, 200);
    }
    assert_eq!(post("/services/web/rollback", Value::Null), 409);
    assert_eq!(post("/services/web/rollback", json!({ "release": 1 })), 409);
}

#[test]
fn a_service_is_declared_read_changed_and_removed_over_http() {
    let site = Site::start();
    let first = web("registry.example/web:1");
    let (status, tag, made) = site.put("/services/web", &first);
    assert_eq!(status, 201, "{made}");
    let read = &site.get("/services/web")["service"]["spec"];
    assert_eq!(read["template"]["container"]["stop_grace"], "45s", "durations are as people write them");
    assert_eq!(site.put("/services/web", read).0, 200, "what is read can be declared");

    let second = web("registry.example/web:2");
    let none = site.ask(Method::PUT, "/services/web", &[("if-none-match", "*")], &second);
    let stale = site.ask(Method::PUT, "/services/web", &[("if-match", "\"1\"")], &second);
    assert_eq!((none.0, stale.0), (StatusCode::PRECONDITION_FAILED, StatusCode::PRECONDITION_FAILED));
    let preview = site.put("/services/web?dry-run=true", &second);
    assert_eq!((preview.0, &preview.2["change"]), (StatusCode::OK, &json!("changed")), "{preview:?}");
    assert_eq!(preview.2["after"]["template"]["container"]["image"], "registry.example/web:2");
    let same = site.put("/services/web?dry-run=true", &site.get("/services/web?spec=true"));
    assert_eq!(same.2["change"], "unchanged", "{same:?}");
    let changed = site.ask(Method::PUT, "/services/web", &[("if-match", &tag)], &second);
    assert_eq!(changed.0, 200, "{changed:?}");

    let rolled = [("idempotency-key", "b7")];
    let back = || site.ask(Method::POST, "/services/web/rollback", &rolled, &Value::Null);
    let (first, again) = (back(), back());
    assert_eq!(first.0, 202, "{first:?}");
    assert_eq!(first.1, again.1, "what is asked for twice under one key happens once");
    let image = || site.get("/services/web")["service"]["spec"]["template"]["container"]["image"].clone();
    assert_eq!(image(), "registry.example/web:1");
    let scale = |replicas: u32| {
        let body = json!({ "replicas": replicas });
        site.ask(Method::POST, "/services/web/scale", &rolled, &body).2["service"]["spec"]["mode"].clone()
    };
    assert_eq!((scale(5), scale(6)), (json!({ "replicated": 5 }), json!({ "replicated": 6 })));

    let tag = site.ask(Method::GET, "/services/web", &[], &Value::Null).1;
    let scale = |key| {
        let headers = [("idempotency-key", key), ("if-match", &*tag)];
        site.ask(Method::POST, "/services/web/scale", &headers, &json!({ "replicas": 7 })).0
    };
    assert_eq!((scale("c8"), scale("c8")), (StatusCode::ACCEPTED, StatusCode::ACCEPTED), "it happened once");
    assert_eq!(scale("d9"), 412, "another request, for a generation that is gone");
    let any = |path| site.ask(Method::PUT, path, &[("if-match", "*")], &second).0;
    assert_eq!(
        (any("/services/web"), any("/services/new")),
        (StatusCode::OK, StatusCode::PRECONDITION_FAILED)
    );

    let id = site.get("/services/web")["service"]["id"].as_str().expect("an id").to_owned();
    let by_id = site.put(&format!("/services/{id}"), &web("registry.example/other:1"));
    assert_eq!((by_id.0, &by_id.2["problems"][0]["path"]), (StatusCode::BAD_REQUEST, &json!("name")));
    let stale = site.ask(Method::DELETE, "/services/web", &[("if-match", "\"1\"")], &Value::Null);
    assert_eq!(stale.0, 412, "{stale:?}");

    let wrong = site.put("/services/web", &json!({ "template": { "container": { "imagee": "a" } } }));
    assert_eq!((wrong.0, &wrong.2["code"]), (StatusCode::BAD_REQUEST, &json!("invalid")));
    assert_eq!(wrong.2["problems"][0]["path"], "template.container.imagee");
    let foreign = [("origin", "https://elsewhere.example")];
    let foreign = site.ask(Method::DELETE, "/services/web", &foreign, &Value::Null);
    assert_eq!(foreign.0, 403, "no page of another site asks in a user's name");

    assert_eq!(site.put("/services/api", &web("registry.example/api:1")).0, 201);
    let page = site.get("/services?limit=1&label=team%3Dmx");
    assert_eq!((&page["items"][0]["service"]["spec"]["name"], &page["next"]), (&json!("api"), &json!("api")));
    assert_eq!(site.ask(Method::GET, "/services?label=team!%3Dmx", &[], &Value::Null).0, 400);
    let rest = site.get("/services?limit=1&after=api");
    assert_eq!((&rest["items"][0]["service"]["spec"]["name"], &rest["next"]), (&json!("web"), &Value::Null));
    let mistaken = site.ask(Method::GET, "/services?labell=team", &[], &Value::Null);
    assert_eq!(mistaken.0, 400, "a filter with a mistake in its name does not list everything");

    let events = |query: &str| {
        site.runtime.block_on(async {
            let url = format!("https://{}/v1/events{query}", site.cluster.address(0));
            let mut answer = site.client.get(url).send().await.expect("events");
            assert_eq!(answer.headers()["x-accel-buffering"], "no", "nginx would hold them back");
            String::from_utf8(answer.chunk().await.expect("a part").expect("events").to_vec()).expect("text")
        })
    };
    let history = events("?after=0.0");
    assert!(history.lines().any(|line| line.starts_with("id:")), "{history}");
    let begun = events("");
    let place = begun.lines().find_map(|line| line.strip_prefix("id: ")).expect("a place to go on from");

    assert_eq!(site.ask(Method::DELETE, "/services/web", &[], &Value::Null).0, 202);
    let missed = events(&format!("?after={place}"));
    assert!(missed.contains("data:") && !missed.contains("resync"), "{missed}");
    for path in ["/services/nothing", "/services/web/frobnicate", "/nothing"] {
        let missing = site.ask(Method::GET, path, &[], &Value::Null);
        assert_eq!((missing.0, &missing.2["code"]), (StatusCode::NOT_FOUND, &json!("not-found")), "{path}");
    }
    let torn = site.ask(Method::GET, "/services/%ff", &[], &Value::Null);
    assert_eq!((torn.0, &torn.2["code"]), (StatusCode::BAD_REQUEST, &json!("invalid")), "no text: {torn:?}");
}

#[test]
fn every_example_of_the_description_works() {
    let site = Site::start();
    let description = site.get("/openapi.json");
    let kinds = description["tags"].as_array().expect("kinds").iter().filter_map(|tag| tag["name"].as_str());
    let mut declared = Vec::new();
    for kind in kinds {
        let calls = &description["paths"][format!("/v1/{kind}/{{name}}")];
        let example = &calls["put"]["requestBody"]["content"]["application/json"]["example"];
        // A node joins by itself.
        if example.is_null() || kind == "nodes" {
            continue;
        }
        let name = calls["parameters"][0]["example"].as_str().expect("a name").replace('/', "%2F");
        let path = format!("/{kind}/{name}");
        let answer = site.put(&path, example);
        assert!(answer.0.is_success(), "{path}: {answer:?}");
        site.get(&path);
        declared.push(path);
    }
    for verb in ["deploy", "scale", "rollback"] {
        let call = &description["paths"][format!("/v1/services/{{name}}/{verb}")]["post"];
        let example = &call["requestBody"]["content"]["application/json"]["example"];
        let answer = site.ask(Method::POST, &format!("/services/web/{verb}"), &[], example);
        assert_eq!(answer.0, 202, "{verb}: {answer:?}");
    }
    assert!(declared.len() >= ObjectKind::PLAIN.len(), "{declared:?}");
    for path in declared.iter().rev() {
        let answer = site.ask(Method::DELETE, path, &[], &Value::Null);
        assert!(answer.0.is_success(), "{path}: {answer:?}");
    }
}

#[test]
fn every_kind_is_listed_and_what_is_declared_as_a_whole_is_declared_and_deleted_alike() {
    let site = Site::start();
    let paths = site.get("")["paths"].as_array().expect("paths").clone();
    assert!(paths.len() > ObjectKind::PLAIN.len());
    for path in &paths {
        let path = path.as_str().expect("text").trim_start_matches("/v1");
        assert!(site.get(path)["items"].is_array(), "{path}");
    }
    let freeze = json!({ "reason": "beam time", "windows": [{ "from": 4_102_444_800_000_000_u64, "until": 4_102_444_801_000_000_u64 }] });
    let (status, tag, shown) = site.put("/freezes/id23", &freeze);
    assert_eq!(
        (status, &shown["freeze"]["spec"]["reason"]),
        (StatusCode::CREATED, &json!("beam time")),
        "{shown}"
    );
    assert_eq!(tag, "", "freezes keep no generation");
    assert_eq!(site.ask(Method::PUT, "/freezes/id23", &[("if-none-match", "*")], &freeze).0, 412);
    let again = site.put("/freezes/id23", &shown["freeze"]["spec"]);
    assert_eq!(again.0, 200, "what is read can be declared: {again:?}");
    let careful = site.ask(Method::DELETE, "/freezes/id23?dry=true", &[], &Value::Null);
    assert_eq!(careful.0, 400, "a parameter that is not known is not dropped: {careful:?}");
    let wrong = site.put("/freezes/id23", &json!({ "reasons": "beam time" }));
    assert_eq!((wrong.0, &wrong.2["problems"][0]["path"]), (StatusCode::BAD_REQUEST, &json!("reasons")));
    assert_eq!(site.put("/freezes/id23", &json!({ "name": "other" })).0, 400);
    assert_eq!(site.ask(Method::DELETE, "/freezes/id23", &[], &Value::Null).0, 204);
    assert_eq!(site.get("/freezes")["items"], json!([]));
    assert_eq!(site.put("/nodes/a", &json!({})).0, 404, "a node joins by itself");
    assert_eq!(site.put("/tasks/a", &json!({})).0, 405);

    let (status, tag, shown) = site.put("/policies/mx", &json!({ "contact": "it@site.example" }));
    assert_eq!(status, 201, "{shown}");
    let change = |header, contact: &str| {
        site.ask(Method::PUT, "/policies/mx", &[header], &json!({ "contact": contact })).0
    };
    assert_eq!(site.put("/policies/mx", &Value::Null).0, 400, "no body is no empty policy");
    assert_eq!(change(("if-none-match", "*"), "ann"), 412);
    assert_eq!(change(("if-match", &tag), "bob"), 200);
    assert_eq!(change(("if-match", &tag), "eve"), 412, "it changed meanwhile");
}

/// Declarations of every kind but nodes, each with a change that it takes.
fn declarations() -> Vec<(&'static str, Value, Value)> {
    let job = json!({ "job": {}, "template": { "restart": { "condition": "none" }, "container": { "image": "registry.example/sync:1", "stop_grace": "45s" } } });
    vec![
        ("policies/mx", json!({ "contact": "it@site.example" }), json!({ "quota": { "memory": "64GiB" } })),
        (
            "registries/registry.example",
            json!({ "login": { "password": { "username": "ci", "password": "hunter2" } }, "plain_http": true }),
            json!({ "plain_http": false }),
        ),
        (
            "issuers/gitlab",
            json!({ "url": "https://gitlab.example", "audience": "orch" }),
            json!({ "audience": "other" }),
        ),
        ("users/ann", json!({ "roles": ["viewer"], "life": "8h" }), json!({ "roles": ["operator"] })),
        ("networks/db", json!({ "labels": { "team": "mx" } }), json!({})),
        ("secrets/db", json!({ "value": "hunter2" }), json!({ "value": "hunter3" })),
        ("configs/app", json!({ "value": "a = 1\n" }), json!({ "value_base64": "//4=" })),
        ("volumes/data", json!({ "service": "web" }), json!({ "labels": { "team": "bio" } })),
        ("shares/network%2Fdb", json!({ "with": ["team:team=bio"] }), json!({ "with": ["team:team=em"] })),
        (
            "freezes/id23",
            json!({ "windows": [{ "from": "2100-01-01T00:00:00Z", "until": "2100-01-02T00:00:00Z" }] }),
            json!({ "reason": "beam time" }),
        ),
        ("services/web", web("registry.example/web:1"), json!({ "mode": { "replicated": 3 } })),
        (
            "crons/sync",
            json!({ "schedule": "12 4 * * *", "job": job }),
            json!({ "missed": { "run-once": "2h" } }),
        ),
        (
            "deploy-bindings/web",
            json!({ "service": "web", "image": "registry.example/web", "issuer": "gitlab", "project_id": 7,
                    "ref": "main", "allow": ["deploy"] }),
            json!({}),
        ),
    ]
}

#[test]
fn what_is_shown_of_any_kind_is_declared_again_and_changes_nothing_and_can_be_changed() {
    let site = Site::start();
    let tried = |path: &str, body: &Value| {
        let (status, _, told) = site.put(&format!("/{path}?dry-run=true"), body);
        assert_eq!(status, 200, "{path}: {told}");
        told
    };
    for (path, declared, change) in declarations() {
        assert_eq!(tried(path, &declared)["change"], "created", "{path}");
        let (status, _, made) = site.put(&format!("/{path}"), &declared);
        assert_eq!(status, 201, "{path}: {made}");
        let mut shown = site.get(&format!("/{path}?spec=true"));
        assert!(!shown.to_string().contains("hunter2"), "{path}: a secret is shown: {shown}");
        for body in [&declared, &shown] {
            let told = tried(path, body);
            assert_eq!(told["change"], "unchanged", "{path}: {body} {told}");
            assert_eq!(told["before"], told["after"], "{path}");
            assert_eq!(site.put(&format!("/{path}"), body).0, 200, "{path}");
        }
        assert_eq!(site.get(&format!("/{path}?spec=true")), shown, "{path}");
        let kind = path.split_once('/').expect("a kind").0;
        let listed = site.get(&format!("/{kind}?spec=true"));
        assert!(listed["items"].as_array().expect("a list").contains(&shown), "{path}: {listed}");

        for (field, value) in change.as_object().expect("fields") {
            shown[field] = value.clone();
            if field == "value_base64" {
                shown["value"].take();
            }
        }
        if change != json!({}) {
            let told = tried(path, &shown);
            assert_eq!(told["change"], "changed", "{path}: {told}");
            assert!(!told.to_string().contains("hunter"), "{path}: a secret is shown: {told}");
            let (status, _, changed) = site.put(&format!("/{path}"), &shown);
            assert_eq!(status, 200, "{path}: {changed}");
            assert_eq!(tried(path, &shown)["change"], "unchanged", "{path}");
        }
        shown["labls"] = json!({ "a": "b" });
        let wrong = site.put(&format!("/{path}"), &shown);
        assert_eq!((wrong.0, &wrong.2["problems"][0]["path"]), (StatusCode::BAD_REQUEST, &json!("labls")));
    }
    let fixed = site.put("/networks/db", &json!({ "internal": true }));
    assert_eq!((fixed.0, &fixed.2["problems"][0]["path"]), (StatusCode::BAD_REQUEST, &json!("internal")));
    assert_eq!(site.put("/networks/inner", &json!({ "internal": true })).0, 201);
    assert_eq!(site.put("/networks/inner", &json!({ "internal": false })).0, 400, "nor the other way");
    let empty = site.put("/secrets/other", &json!({}));
    assert_eq!((empty.0, &empty.2["problems"][0]["path"]), (StatusCode::BAD_REQUEST, &json!("value")));
    let wrong = site.put("/policies/mx", &json!({ "caps": { "replicas": "many" } }));
    assert_eq!(wrong.2["problems"][0]["path"], "caps.replicas", "{wrong:?}");
    for (path, ..) in declarations().iter().rev() {
        let told = site.ask(Method::DELETE, &format!("/{path}?dry-run=true"), &[], &Value::Null);
        assert_eq!((told.0, &told.2["change"]), (StatusCode::OK, &json!("deleted")), "{path}: {told:?}");
        let gone = site.ask(Method::DELETE, &format!("/{path}"), &[], &Value::Null);
        assert!(gone.0.is_success(), "{path}: {gone:?}");
    }
}

#[test]
fn a_pipeline_deploys_with_its_token_and_does_nothing_else() {
    let site = Site::start();
    site.put("/services/web", &web("registry.example/web:1"));
    let args =
        ["deploy-token", "create", "--quiet", "ci", "--service", "web", "--image", "registry.example/web"];
    let token = format!("Bearer {}", site.cluster.ctl().ok(&args).expect("a token").trim());
    let nobody = client(&site.cluster.dir().join("docker"), false);
    let post = |path: &str, token: &str, body: Value| {
        site.say(&nobody, (Method::POST, path), &[("authorization", token)], &body)
    };
    let image = json!({ "image": format!("registry.example/web@sha256:{}", "a".repeat(64)) });
    let tag = site.ask(Method::GET, "/services/web", &[], &Value::Null).1;
    let once = |key: &str, body: &Value| {
        let headers = [("authorization", &*token), ("idempotency-key", key), ("if-match", &*tag)];
        site.say(&nobody, (Method::POST, "/services/web/deploy"), &headers, body).0
    };
    assert_eq!([(); 2].map(|()| once("job-1", &image)), [202; 2], "it happened once");
    let other = json!({ "image": format!("registry.example/web@sha256:{}", "b".repeat(64)) });
    assert_eq!(once("job-2", &other), 412);
    assert_eq!(post("/services/web/scale", &token, json!({ "replicas": 9 })).0, 403);
    assert_eq!(post("/services/web/deploy", "Bearer none", image.clone()).0, 401);
    assert_eq!(site.say(&nobody, (Method::POST, "/services/web/deploy"), &[], &image).0, 401);
}

/// Where `orchctl dashboard` leads the first browser that comes by the address that it opens.
fn led_to(ctl: &Ctl) -> String {
    let mut command = ctl.command(&["dashboard"]);
    let mut orchctl = command.stderr(Stdio::piped()).spawn().expect("orchctl starts");
    let said = BufReader::new(orchctl.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let address = said
        .into_iter()
        .find_map(|line| Some(line.trim().to_owned()).filter(|line| line.starts_with("http:")));
    let address = address.expect("an address");
    let ask = |path: &str| {
        let at = address.trim_start_matches("http://").split('/').next().expect("a host").to_owned();
        let mut socket = TcpStream::connect(at).expect("it listens");
        write!(socket, "GET {path} HTTP/1.1\r\nHost: here\r\n\r\n").expect("asked");
        std::io::read_to_string(socket).expect("an answer")
    };
    assert!(ask("/another").starts_with("HTTP/1.1 404"), "who does not know the address is led nowhere");
    let answer = ask(&address[address.rfind('/').expect("a path")..]);
    assert!(orchctl.wait().expect("it ends").success());
    let location = answer.lines().find_map(|line| line.strip_prefix("Location: "));
    location.unwrap_or_else(|| panic!("{answer}")).to_owned()
}

#[test]
fn a_dashboard_session_holds_at_every_manager_until_logout_or_until_its_user_is_disabled() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("managers");
    let (file, config) = (cluster.dir().join("ann.out.toml"), cluster.dir().join("ann.toml"));
    let file = file.to_str().expect("a path");
    cluster.ctl().ok(&["user", "create", "ann", "--role", "operator", "--out", file]).expect("a user");
    let ann = cluster.ctl().with_config(config);
    ann.ok(&["context", "import", file]).expect("imported");
    let login = |link: &str| {
        let (_, parts) = link.trim().split_once("#login=").expect("what stays in the browser");
        let (certificate, token) = parts.split_once('.').expect("two parts");
        assert_eq!(URL_SAFE_NO_PAD.decode(token).expect("base64").len(), 32, "a token, and no private key");
        json!({ "certificate": certificate, "token": token })
    };
    let (first, second) = (login(&led_to(&ann)), login(&ann.ok(&["dashboard", "--print"]).expect("a link")));

    let certificates = cluster.dir().join("docker");
    cluster
        .ctl()
        .ok(&["context", "docker", "--dir", &certificates.display().to_string()])
        .expect("an authority");
    let (browser, runtime) = (client(&certificates, false), Runtime::new().expect("a runtime"));
    let ask = |manager: usize, ask: (Method, &str), headers: &[(&str, &str)], body: Value| {
        let mut request = browser.request(ask.0, format!("https://{}/v1{}", cluster.address(manager), ask.1));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        runtime.block_on(request.body(body.to_string()).send()).expect("an answer")
    };
    let opened = ask(0, (Method::POST, "/session"), &[], first.clone());
    assert_eq!(opened.status(), 200);
    assert_eq!(ask(1, (Method::POST, "/session"), &[], first).status(), 401, "a login address works once");
    let cookie = opened.headers()["set-cookie"].to_str().expect("text").to_owned();
    assert!(cookie.ends_with("; Path=/; Secure; HttpOnly; SameSite=Strict"), "{cookie}");
    let cookie = ("cookie", cookie.split(';').next().expect("a pair"));
    let key_of = |opened: reqwest::Response| {
        let body: Value =
            serde_json::from_str(&runtime.block_on(opened.text()).expect("a body")).expect("JSON");
        body["key"].as_str().expect("a key").to_owned()
    };
    let key = key_of(opened);
    let both = [cookie, ("orch-key", &key)];

    let key_to_close = key_of(ask(2, (Method::POST, "/session"), &[], second));
    let closed = [cookie, ("orch-key", &key_to_close)];
    let events = ask(1, (Method::GET, "/events"), &closed, Value::Null);
    assert_eq!(ask(2, (Method::DELETE, "/session"), &closed, Value::Null).status(), 200);
    let events = runtime.block_on(async { tokio::time::timeout(PATIENCE, events.text()).await });
    assert!(events.expect("the stream ends with its session").expect("a body").contains("session has ended"));

    let list = |manager, headers: &[(&str, &str)]| {
        ask(manager, (Method::GET, "/services"), headers, Value::Null).status().as_u16()
    };
    assert_eq!([0, 1, 2].map(|manager| list(manager, &both)), [200; 3]);
    assert_eq!([0, 1, 2].map(|manager| list(manager, &closed)), [401; 3], "a logout holds everywhere");
    let other = URL_SAFE_NO_PAD.encode([7; 32]);
    assert_eq!([list(1, &[cookie]), list(1, &both[1..]), list(1, &[cookie, ("orch-key", &other)])], [401; 3]);
    let network = |from: &str| {
        let headers = [&both[..], &[("sec-fetch-site", from), ("origin", "https://proxy.example")]].concat();
        ask(0, (Method::POST, "/services/web/restart"), &headers, json!({})).status().as_u16()
    };
    assert_eq!([network("same-site"), network("same-origin")], [403, 404], "a neighbour's page asks nothing");

    cluster.ctl().ok(&["user", "update", "ann", "--disable"]).expect("disabled");
    assert_eq!([0, 1, 2].map(|manager| list(manager, &both) >= 400), [true; 3]);

    cluster.ctl().ok(&["user", "update", "ann", "--enable"]).expect("enabled");
    cluster.ask("it to be known", PATIENCE, || (list(0, &both) == 200).then_some(())).expect("it is");
    (1..3).for_each(|manager| cluster.manager(manager).kill().expect("killed"));
    let overview = ask(0, (Method::GET, "/overview"), &both, Value::Null);
    let offered = ask(0, (Method::GET, "/session"), &[], Value::Null);
    assert_eq!([overview, offered].map(|it| it.status().as_u16()), [200; 2], "it works while nobody leads");
}

#[test]
fn the_overview_is_answered_by_a_manager_that_is_alone_and_says_so() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("managers");
    let certificates = cluster.dir().join("docker");
    let dir = certificates.display().to_string();
    cluster.ctl().ok(&["context", "docker", "--dir", &dir]).expect("an admin's certificate");
    let words =
        ["service", "create", "--name", "web", "--replicas", "2", "--detach", "registry.example/web:1"];
    cluster.ctl().ok(&words).expect("a service that waits for a node");
    let (admin, runtime) = (client(&certificates, true), Runtime::new().expect("a runtime"));
    let overview = || {
        let url = format!("https://{}/v1/overview", cluster.address(0));
        let text = runtime.block_on(async { admin.get(url).send().await.ok()?.text().await.ok() })?;
        serde_json::from_str::<Value>(&text).ok()
    };
    let waits = || overview().filter(|seen| seen["level"] == "down");
    let seen = cluster.ask("the service to be missed", PATIENCE, waits).expect("missed");
    assert!(
        seen["summary"].as_str().is_some_and(|text| text.starts_with("web: 0 of 2 replicas serve")),
        "{seen}"
    );
    assert_eq!((&seen["cut_off"], &seen["services"][0]["may"][0]), (&json!(false), &json!("logs")));

    cluster.manager(1).kill().expect("killed");
    cluster.manager(2).kill().expect("killed");
    let alone = || overview().filter(|seen| seen["cut_off"] == true);
    let seen = cluster.ask("the last manager to say that it is alone", PATIENCE, alone).expect("it does");
    assert_eq!(seen["services"][0]["name"], "web", "it shows what it knew last");
}

#[test]
fn no_way_back_leads_past_a_migration_unasked() {
    // A migration counts once it has had a node.
    let site = Site::of(Plan::preview(1, 1));
    let hook = ["--pre-deploy", "migrate", "--pre-deploy-migration=true"];
    let create =
        [&["service", "create", "--detach", "--name", "web"], &hook[..], &["registry.example/web:1"]];
    site.cluster.ctl().ok(&create.concat()).expect("declared");
    let post = |verb: &str, body| site.ask(Method::POST, &format!("/services/web/{verb}"), &[], &body);
    assert_eq!(post("deploy", json!({ "image": "registry.example/web:2" })).0, 202);
    for verb in ["rollback", "abort"] {
        let (status, _, said) = post(verb, json!({}));
        assert!(status.is_client_error() && said.to_string().contains("came with a migration"), "{said}");
    }
    assert_eq!(post("abort", json!({ "keep_migration": true })).0, 202);
}

#[test]
fn a_task_is_read_also_when_it_has_ended() {
    let site = Site::of(Plan::preview(1, 1));
    // The preview engine has no such image.
    let template = json!({ "restart": { "condition": "none" }, "container": { "image": "nothing:1" } });
    let once = json!({ "job": {}, "labels": { "team": "mx" }, "template": template });
    assert_eq!(site.put("/services/once", &once).0, 201);
    let ended = || {
        let list = site.get("/tasks?all=true&label=team%3Dmx");
        let row =
            list["items"].as_array()?.iter().find(|row| row["task"]["observed"]["state"] == "rejected")?;
        row["task"]["id"].as_str().map(str::to_owned)
    };
    let id = site.cluster.ask("a task to end", PATIENCE, ended).expect("one has");
    assert_eq!(site.get(&format!("/tasks/{id}"))["service"], "once");
    assert_eq!(site.get("/tasks?all=true&label=team%3Did")["items"], json!([]));
}

#[test]
fn what_a_person_has_halted_is_not_let_go_in_passing() {
    let site = Site::start();
    assert_eq!(site.put("/services/web", &web("registry.example/web:1")).0, 201);
    let post = |verb: &str, body| site.ask(Method::POST, &format!("/services/web/{verb}"), &[], &body).0;
    assert_eq!(post("deploy", json!({ "image": "registry.example/web:2" })), 202);
    assert_eq!(post("pause", json!({})), 202);
    assert_eq!(post("restart", json!({})), 409);

    assert_eq!(site.put("/services/api", &web("registry.example/api:1")).0, 201);
    let api = |verb: &str, key: &str| {
        site.ask(Method::POST, &format!("/services/api/{verb}"), &[("idempotency-key", key)], &Value::Null).0
    };
    assert_eq!(
        [api("restart", "r1"), api("pause", "p1"), api("restart", "r1")],
        [202; 3],
        "it happened once"
    );
    assert_eq!(api("restart", "r2"), 409);

    let job = json!({ "job": {}, "template": { "restart": { "condition": "none" }, "container": { "image": "registry.example/web:1" } } });
    let mut cron = json!({ "schedule": "0 3 * * *", "job": job });
    let made = site.put("/crons/purge", &cron);
    assert_eq!(made.0, 201, "{made:?}");
    site.cluster.ctl().ok(&["cron", "suspend", "purge"]).expect("suspended");
    let is_suspended = |cron: &Value| {
        assert_eq!(site.put("/crons/purge", cron).0, 200);
        site.get("/crons/purge?spec=true")["suspended"] == true
    };
    assert!(is_suspended(&cron));
    cron["suspended"] = false.into();
    assert!(!is_suspended(&cron));
}

#[test]
fn a_manager_is_verified_under_its_aliases_also_after_a_renewal() {
    let Site { runtime, cluster, .. } = Site::start();
    let (certificates, manager) = (cluster.dir().join("docker"), cluster.manager(0));
    let address: SocketAddr = cluster.address(0).parse().expect("an address");
    let is_verified = |name: &str| {
        let client =
            builder(&certificates, false).no_proxy().resolve(name, address).build().expect("a client");
        let url = format!("https://{name}:{}/v1/docs", address.port());
        runtime.block_on(async { client.get(url).send().await.is_ok() })
    };
    manager.stop().expect("stopped");
    let settings = manager.dir().join("manager.toml");
    let before = std::fs::read_to_string(&settings).unwrap_or_default();
    std::fs::write(&settings, format!("aliases = [\"orch.example\"]\n{before}")).expect("written");
    manager.start().expect("started");
    cluster.ask("the alias", PATIENCE, || is_verified("orch.example").then_some(())).expect("verified");
    assert!(!is_verified("other.example"));

    cluster.ctl().ok(&["authority", "rotate"]).expect("rotated");
    let dir = certificates.display().to_string();
    cluster.ctl().ok(&["context", "docker", "--dir", &dir]).expect("the new authority");
    assert!(is_verified("orch.example"));
}

#[test]
fn followers_find_what_they_have_just_made_and_tell_what_the_leader_knows() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("managers");
    let certificates = cluster.dir().join("docker");
    let dir = certificates.display().to_string();
    cluster.ctl().ok(&["context", "docker", "--dir", &dir]).expect("an admin's certificate");
    let (admin, runtime) = (client(&certificates, true), Runtime::new().expect("a runtime"));
    let follower = (cluster.leader().expect("a leader") + 1) % 3;
    let url = |path: &str| format!("https://{}{path}", cluster.address(follower));
    let get = |path: &str| runtime.block_on(admin.get(url(path)).send()).expect("an answer");
    // Side by side, so that the follower is often a step behind.
    let make_and_find = |name: String| {
        let (body, path) = (json!({ "Name": name, "Driver": "overlay" }), format!("/v1.44/networks/{name}"));
        let made = runtime.block_on(admin.post(url("/v1.44/networks/create")).body(body.to_string()).send());
        assert_eq!(made.expect("an answer").status(), 201);
        assert_eq!(get(&path).status(), 200);
        assert_eq!(runtime.block_on(admin.delete(url(&path)).send()).expect("an answer").status(), 204);
    };
    std::thread::scope(|scope| {
        for client in 0..6 {
            scope.spawn(move || (0..30).for_each(|number| make_and_find(format!("n{client}-{number}"))));
        }
    });
    cluster.manager((follower + 1) % 3).kill().expect("killed");
    let text = |path| runtime.block_on(get(path).text()).expect("a body");
    let is_missed = || text("/v1/status").contains("it cannot be reached").then_some(());
    cluster.ask("the other follower to be missed", PATIENCE, is_missed).expect("as the leader says");
}

#[test]
fn an_overview_without_a_login_hides_what_a_probe_has_printed() {
    let site = Site::of(Plan::preview(1, 1));
    let (cluster, manager) = (&site.cluster, site.cluster.manager(0));
    manager.stop().expect("it ends");
    let config = manager.dir().join("manager.toml");
    let before = std::fs::read_to_string(&config).unwrap_or_default();
    std::fs::write(&config, format!("open_overview = true\n{before}")).expect("written");
    manager.start().expect("it starts");
    let probe = "--probe-readiness=http:8080/env?name=PW,body=^ok,interval=1s";
    let words = ["service", "create", "--name=web", "--env=PW=hunter2", "--detach", probe, MIMIC_1];
    cluster.ctl().ok(&words).expect("a service that is not ready");
    let told = |client: &Client| {
        let quotes = || {
            let text = site.say(client, (Method::GET, "/overview"), &[], &Value::Null).2.to_string();
            text.contains("the body does not match").then_some(text)
        };
        cluster.ask("the probe to fail", PATIENCE, quotes).expect("it fails")
    };
    assert!(told(&site.client).contains("hunter2"));
    let open = told(&client(&cluster.dir().join("docker"), false));
    assert!(!open.contains("hunter2") && !open.contains("name=PW"), "{open}");
}

/// Python's `requests` sends the head and the body apart, and keeps the connection.
#[test]
fn a_request_that_is_refused_before_its_body_leaves_the_connection_open() {
    let site = Site::start();
    let address: SocketAddr = site.cluster.address(0).parse().expect("an address");
    let config = Arc::new(tls(&site.cluster.dir().join("docker"), true));
    let session = rustls::ClientConnection::new(config, address.ip().into()).expect("a session");
    let socket = TcpStream::connect(address).expect("a connection");
    let mut stream = BufReader::new(rustls::StreamOwned::new(session, socket));
    for (path, status) in
        [("/v1/services/web?unknown=1", 400), ("/v1/no/such/path/here", 404), ("/v1/status", 405)]
    {
        let head = format!("PUT {path} HTTP/1.1\r\nHost: m1\r\nContent-Length: 2\r\n\r\n");
        stream.get_mut().write_all(head.as_bytes()).expect("the connection is open");
        let lines = (&mut stream).lines().map(|line| line.expect("an answer"));
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        assert!(head.first().is_some_and(|line| line.contains(&format!(" {status} "))), "{path}: {head:?}");
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        stream.read_exact(&mut vec![0; length.expect("a length")]).expect("the refusal");
        stream.get_mut().write_all(b"{}").expect("the connection is open");
    }
}

#[test]
fn of_two_nodes_with_one_name_the_newer_is_changed_and_the_other_by_its_id() {
    let site = Site::start();
    let ids = ["old", "new"].map(|dir| {
        let token = site.cluster.ctl().ok(&["token", "create", "--quiet"]).expect("a token");
        let mut join = Command::new(&Binaries::get().expect("the programs").agent);
        join.args(["join", "--manager", &site.cluster.address(0), "--token", &token, "--hostname", "n"]);
        run(join.arg("--dir").arg(site.cluster.dir().join(dir))).expect("it joins");
        site.get("/nodes/n")["node"]["id"].as_str().expect("an id").to_owned()
    });
    for (name, age) in [("n", "new"), (&ids[0], "old")] {
        let (status, _, said) = site.put(&format!("/nodes/{name}"), &json!({ "labels": { "age": age } }));
        assert_eq!(status, 200, "{said}");
    }
    let ages = ids.map(|id| site.get(&format!("/nodes/{id}"))["node"]["spec"]["labels"]["age"].take());
    assert_eq!(ages, ["old", "new"]);
}
