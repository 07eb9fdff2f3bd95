//! What can be asked where, as `orchestrator/src/rest` answers it. Each kind of object has the same calls; services have some of their own.

use std::{collections::BTreeMap, time::Duration};

use model::{
    access::{
        User, UserRole,
        binding::{Binding, BindingSpec},
        deployer::DeployTokenView,
        issuer::{IssuerSpec, IssuerView},
        share::{Share, ShareSpec},
    },
    audit::Page,
    cluster::{
        ObjectKind, Token,
        alert::{AlertSpec, AlertView},
        declared::{Declared, Unit},
    },
    event::Event,
    node::{
        NodeSpec,
        freeze::{FreezeSpec, FreezeView},
    },
    overview::Overview,
    policy::{Policy, PolicySpec},
    registry::RegistrySpec,
    request::{
        ClusterStatus, ErrorCode, ItemView, JoinerView, LoginMethodView, MemberStatus, NetworkView, NodeView,
        PreviewedTask, RegistryView, ServiceRow, ServiceView, TaskRow,
    },
    service::{
        ServiceSpec,
        cron::{Cron, CronSpec},
        release::Release,
    },
    traffic::{
        Span, Traffic,
        acme::{AcmeSpec, AcmeView},
        network::NetworkSpec,
    },
    validate::Problem,
    volume::{Volume, VolumeSpec},
};
use schemars::JsonSchema;
use serde_json::{Map, Value, json};

use super::{
    call::{CHANGES, Call},
    schemas::{Schemas, camel},
};

/// The description of a row of the table of kinds.
struct Kind {
    path: &'static str,
    /// What it is.
    about: &'static str,
    /// The name of one, for examples.
    name: &'static str,
    in_list: Value,
    alone: Value,
    /// What can be declared, with an example of it. Others come and end by themselves.
    declared: Option<(Value, Value)>,
}

/// A person who may ask.
#[derive(JsonSchema)]
#[schemars(rename = "UserDeclaration")]
#[expect(dead_code, reason = "only its schema is of use")]
struct DeclaredUser {
    /// What they may do.
    #[schemars(default)]
    roles: Vec<UserRole>,
    /// How long each certificate lives, at most `30d`.
    life: Option<Duration>,
    /// Whether they are let in no more; null: as it is.
    disabled: Option<bool>,
}

/// A secret or config with its value.
#[derive(JsonSchema)]
#[schemars(rename = "ItemDeclaration")]
#[expect(dead_code, reason = "only its schema is of use")]
struct DeclaredItem {
    /// Free labels; those of one that is there stay.
    labels: Option<BTreeMap<String, String>>,
    /// Whether `{{ … }}` in the value stands for something else.
    #[schemars(default)]
    template: bool,
    /// Its value, if that is text; null: as it is.
    value: Option<String>,
    /// Its value in base64, if that is no text.
    value_base64: Option<String>,
}

impl Kind {
    fn new<View: JsonSchema>(
        schemas: &mut Schemas,
        path: &'static str,
        about: &'static str,
        name: &'static str,
    ) -> Self {
        let view = schemas.with_conditions::<View>();
        Self { path, about, name, in_list: view.clone(), alone: view, declared: None }
    }

    fn declared<Spec: JsonSchema>(self, schemas: &mut Schemas, example: Value) -> Self {
        let schema = schemas.declared::<Spec>(&self.noun().replace(' ', "-"));
        Self { declared: Some((schema, example)), ..self }
    }

    /// Such as "deploy binding".
    fn noun(&self) -> String {
        let one = match self.path.strip_suffix("ies") {
            Some(stem) => format!("{stem}y"),
            None => self.path.trim_end_matches('s').to_owned(),
        };
        one.replace('-', " ")
    }

    /// Such as "an issuer".
    fn one(&self) -> String {
        let noun = self.noun();
        format!("{} {noun}", if noun.starts_with(['a', 'i']) { "an" } else { "a" })
    }
}

/// An object without a row of its own is described by its declaration: by the first paragraph of its
/// documentation, and by its first example.
fn plain<Spec: JsonSchema>(all: &mut Schemas, path: &'static str) -> Kind {
    let schema = schemars::schema_for!(Spec).to_value();
    let about =
        schema["description"].as_str().and_then(|text| text.split("\n\n").next()).expect("documented");
    let example = schema["examples"][0].clone();
    assert!(example.is_object(), "the declaration of {path} has no example");
    Kind::new::<Declared<Spec>>(all, path, about.replace('\n', " ").leak(), "example")
        .declared::<Spec>(all, example)
}

macro_rules! add_plain_kinds {
    ($($kind:ident: $($spec:ident)::+ $(in $holder:ident)?, $one:literal, $many:literal;)*) => {
        fn plain_kind(all: &mut Schemas, path: &str) -> Kind {
            match path {
                $($many => plain::<model::$($spec)::+>(all, $many),)*
                _ => panic!("{path} need a row in `with_rows`"),
            }
        }
    };
}

model::with_object_kinds!(add_plain_kinds);

/// One for each row of the table.
fn kinds(all: &mut Schemas) -> Vec<(declaration::kinds::Kind, Kind)> {
    let mut described = with_rows(all);
    let describe = |row: declaration::kinds::Kind| {
        let kind = described.extract_if(.., |kind| kind.path == row.path).next();
        let kind = kind.unwrap_or_else(|| plain_kind(all, row.path));
        assert_eq!(kind.declared.is_some(), row.is_declared(), "{}", row.path);
        (row, kind)
    };
    declaration::kinds::all().map(describe).collect()
}

/// The kinds that are not shown as they were declared.
fn with_rows(all: &mut Schemas) -> Vec<Kind> {
    let service = json!({
        "mode": { "replicated": 2 },
        "template": { "container": { "image": "registry.example/web:1", "stop_grace": "45s" } },
    });
    let job = json!({
        "job": {},
        "template": { "restart": { "condition": "none" }, "container": { "image": "registry.example/sync:1" } },
    });
    let binding = json!({
        "service": "web", "image": "registry.example/web", "allow": ["deploy"],
        "issuer": "gitlab", "project_id": 42, "ref": "main",
    });
    let window = json!({ "from": "2100-01-01T08:00:00Z", "until": "2100-01-01T20:00:00Z" });
    let services =
        Kind::new::<ServiceRow>(all, "services", "Programs that run as a number of replicas.", "web");
    let services = Kind { alone: all.shown::<ServiceView>(), ..services };
    vec![
        services.declared::<ServiceSpec>(all, service),
        Kind::new::<TaskRow>(all, "tasks", "Replicas, each on its node.", "0k3v9d2m5x7qa"),
        Kind::new::<Cron>(all, "crons", "Jobs that run by a schedule.", "nightly")
            .declared::<CronSpec>(all, json!({ "schedule": "0 4 * * *", "job": job })),
        Kind::new::<NodeView>(
            all,
            "nodes",
            "Machines that run containers. They join by `orch-agent join`.",
            "node-1",
        )
        .declared::<NodeSpec>(all, json!({ "availability": "drain" })),
        Kind::new::<MemberStatus>(all, "managers", "Machines that keep the cluster's state.", "1"),
        Kind::new::<NetworkView>(all, "networks", "Services that reach one another by name.", "front")
            .declared::<NetworkSpec>(all, json!({ "labels": { "team": "mx" } })),
        Kind::new::<ItemView>(
            all,
            "secrets",
            "Files of containers that nobody reads back here.",
            "db-password",
        )
        .declared::<DeclaredItem>(all, json!({ "value": "correct horse" })),
        Kind::new::<ItemView>(all, "configs", "Files of containers.", "app.conf")
            .declared::<DeclaredItem>(all, json!({ "value": "debug = false\n" })),
        Kind::new::<Volume>(all, "volumes", "Whose a named volume is.", "data")
            .declared::<VolumeSpec>(all, json!({ "service": "web" })),
        Kind::new::<Share>(
            all,
            "shares",
            "What one team lets others name in their declarations.",
            "volume/data",
        )
        .declared::<ShareSpec>(all, json!({ "with": ["team:app=mx"] })),
        Kind::new::<AlertView>(
            all,
            "alerts",
            "Who is told what needs a person: by mail, in a chat, through a webhook.",
            "it",
        )
        .declared::<AlertSpec>(all, json!({ "url": "https://pager.example/orch", "after": "1m" })),
        Kind::new::<AcmeView>(
            all,
            "acme-authorities",
            "Who issues certificates of published ports by ACME.",
            "site",
        )
        .declared::<AcmeSpec>(all, json!({ "directory": "https://ca.site.example/acme/acme/directory" })),
        Kind::new::<User>(all, "users", "People, and what they may do.", "ann")
            .declared::<DeclaredUser>(all, json!({ "roles": ["viewer"], "life": "8h" })),
        Kind::new::<Policy>(all, "policies", "What services may and must be.", "mx")
            .declared::<PolicySpec>(all, json!({ "contact": "it@site.example" })),
        Kind::new::<FreezeView>(
            all,
            "freezes",
            "Times in which nodes are left alone, such as beam time.",
            "id23",
        )
        .declared::<FreezeSpec>(all, json!({ "reason": "beam time", "windows": [window] })),
        Kind::new::<RegistryView>(
            all,
            "registries",
            "Where images come from, and how to log in.",
            "registry.example",
        )
        .declared::<RegistrySpec>(all, json!({ "plain_http": false })),
        Kind::new::<IssuerView>(all, "issuers", "Who signs ID tokens of pipelines.", "gitlab")
            .declared::<IssuerSpec>(all, json!({ "url": "https://gitlab.example", "audience": "orch" })),
        Kind::new::<Binding>(all, "deploy-bindings", "Which pipeline deploys which service.", "web-main")
            .declared::<BindingSpec>(all, binding),
        Kind::new::<JoinerView>(all, "joiners", "Managers that wait for approval to join.", "m2"),
        Kind::new::<Token>(all, "tokens", "Tokens with which nodes and managers join.", "0k3v9d2m5x7qa"),
        Kind::new::<DeployTokenView>(
            all,
            "deploy-tokens",
            "Tokens with which a pipeline deploys one service.",
            "ci",
        ),
        Kind::new::<LoginMethodView>(
            all,
            "login-methods",
            "Directories and providers that people log in with.",
            "site",
        ),
    ]
}

pub fn tags() -> Value {
    let kinds = kinds(&mut Schemas::default());
    let kinds = kinds.iter().map(|(_, kind)| json!({ "name": kind.path, "description": kind.about }));
    let cluster = json!({ "name": "cluster", "description": "The cluster as a whole." });
    let stacks =
        json!({ "name": "stacks", "description": "Applications from Compose files, deployed as a whole." });
    [cluster, stacks].into_iter().chain(kinds).collect()
}

pub fn all(schemas: &mut Schemas) -> Map<String, Value> {
    let mut paths = Map::new();
    let refusal = json!({
        "type": "object",
        "description": "Why a request was refused (RFC 9457).",
        "required": ["title", "status", "detail", "code", "problems"],
        "properties": {
            "title": { "type": "string", "description": "The status in words." },
            "status": { "type": "integer", "description": "The status of the answer." },
            "detail": { "type": "string", "description": "What is wrong and what to do." },
            "code": schemas.shown::<ErrorCode>(),
            "type": { "type": "string", "description": "The reason's entry in the manual." },
            "reason": { "type": "string", "description": "The cause, for programs." },
            "metadata": { "type": "object", "description": "The fields of the reason." },
            "problems": {
                "type": "array",
                "items": schemas.shown::<Problem>(),
                "description": "Each field that is wrong.",
            },
        },
    });
    schemas.add("Refusal", refusal);
    let task = schemas.shown::<PreviewedTask>();
    let tasks = |about: &str| json!({ "type": "array", "items": task, "description": about });
    let declaration = |about: &str| json!({ "type": ["object", "null"], "description": about });
    let change = json!({
        "type": "object",
        "description": "What a change would do, for who asks with `dry-run`.",
        "required": ["change", "before", "after", "replaced", "stopped"],
        "properties": {
            "change": { "type": "string", "enum": ["created", "changed", "unchanged", "deleted"] },
            "before": declaration("The declaration as it is; null: there is none."),
            "after": declaration("The declaration as it would be."),
            "replaced": tasks("Replicas that would be replaced, in that order."),
            "warnings": { "type": "array", "items": { "type": "string" }, "description": "Of a service: what else it would bring about." },
            "stopped": tasks("Replicas that would be stopped for good."),
        },
    });
    schemas.add("Change", change);
    cluster(schemas, &mut paths);
    for (row, kind) in kinds(schemas) {
        of_kind(schemas, &kind, row, &mut paths);
    }
    services(schemas, &mut paths);
    some_kinds(&mut paths);
    test_of_alerts(&mut paths);
    session(schemas, &mut paths);
    super::operations::add(schemas, &mut paths);
    super::operations::add_exec(&mut paths);
    paths
}

/// What only some kinds have.
fn some_kinds(paths: &mut Map<String, Value>) {
    let sentences = json!({
        "type": "object",
        "required": ["sentences"],
        "properties": { "sentences": { "type": "array", "items": { "type": "string" } } },
    });
    for (path, noun) in [("services", "Service"), ("nodes", "Node"), ("tasks", "Task")] {
        let parameters = paths[&format!("/v1/{path}/{{name}}")]["parameters"].clone();
        let why = Call::new(path, &format!("explain{noun}"), "Read why it is as it is").answer(
            "200",
            "Sentences, the most telling first.",
            Some(sentences.clone()),
        );
        let why = json!({ "parameters": parameters, "get": why.refused(&["404"]) });
        paths.insert(format!("/v1/{path}/{{name}}/why"), why);
        if path == "nodes" {
            let body = json!({
                "type": "object",
                "required": ["availability"],
                "properties": { "availability": { "$ref": "#/components/schemas/Availability" } },
            });
            let put = Call::new(path, "setAvailability", "Say whether a node takes tasks")
                .body(body, json!({ "availability": "drain" }), true)
                .answer("202", "Its tasks move, if it is drained.", None);
            let put = json!({ "parameters": parameters, "put": put.refused(CHANGES) });
            paths.insert("/v1/nodes/{name}/availability".into(), put);
            continue;
        }
        let number = || json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX });
        let mut logs = Call::new(path, &format!("read{noun}Logs"), "Read log lines, each a JSON object")
            .query("tail", number(), "So many lines of each replica.")
            .query(
                "since",
                number(),
                "Only lines of the last so many seconds, also of containers that are gone.",
            )
            .query("until", number(), "Only lines that are older than so many seconds.")
            .query("grep", json!({ "type": "string" }), "Only lines that this regular expression matches.")
            .query("release", number(), "Only lines of this release.")
            .query("slot", json!({ "type": "string" }), "Only lines of this replica.")
            .query("node", json!({ "type": "string" }), "Only lines of replicas on this node.")
            .query(
                "follow",
                json!({ "type": "boolean" }),
                "Go on with new lines, for a service also of later replicas.",
            )
            .answer("200", "Lines, each with its task, node and time.", None);
        logs.0["responses"]["200"]["content"] =
            json!({ "application/x-ndjson": { "schema": { "type": "string" } } });
        let logs = json!({ "parameters": parameters, "get": logs.refused(&["404"]) });
        paths.insert(format!("/v1/{path}/{{name}}/logs"), logs);
    }
}

/// Whether the receiver of an alert hears it.
fn test_of_alerts(paths: &mut Map<String, Value>) {
    let parameters = paths["/v1/alerts/{name}"]["parameters"].clone();
    let test = Call::new("alerts", "testAlert", "Send a message that says that it is a test").answer(
        "204",
        "The receiver took it.",
        None,
    );
    let test = json!({ "parameters": parameters, "post": test.refused(&["404", "409"]) });
    paths.insert("/v1/alerts/{name}/test".into(), test);
}

/// What programs ask of `/v1/session`. How browsers log in and out is the dashboard's own.
fn session(schemas: &mut Schemas, paths: &mut Map<String, Value>) {
    let text = |about: &str| json!({ "type": "string", "description": about });
    let right = json!({
        "type": "object",
        "required": ["verb", "extent"],
        "properties": {
            "verb": text("As `orchctl can-i` takes it."),
            "extent": { "description": "`all`, `nothing`, or an object with the roles for which it holds in `only`." },
        },
    });
    let me = json!({
        "type": "object",
        "required": ["identity"],
        "properties": {
            "identity": { "type": ["string", "null"], "description": "Who you are; null: nobody." },
            "roles": { "type": "array", "items": schemas.shown::<UserRole>() },
            "rights": { "type": "array", "items": right },
            "ends": { "type": "boolean", "description": "It is a browser's login, which can be ended." },
        },
    });
    let read = Call::new("cluster", "readSession", "Read who you are, and what you may do").answer(
        "200",
        "You.",
        Some(me),
    );
    let given = json!({
        "type": "object",
        "required": ["id_token"],
        "properties": {
            "id_token": text("The job's ID token."),
            "binding": text("The deploy binding to ask by, where several let the job in."),
        },
        "additionalProperties": false,
    });
    let token = text("For `Authorization: Bearer`; good for an hour at most.");
    let token = json!({ "type": "object", "required": ["token"], "properties": { "token": token } });
    let mut open = Call::new("cluster", "openSession", "Get a deploy token for the ID token of a job")
        .describe("Ask without a certificate: with one it is refused.")
        .body(given, json!({ "id_token": "eyJ…" }), true)
        .answer("200", "The deploy token.", Some(token));
    open.0["security"] = json!([]);
    let calls = json!({ "get": read.refused(&[]), "post": open.refused(&["404", "413", "429"]) });
    paths.insert("/v1/session".into(), calls);
}

fn cluster(schemas: &mut Schemas, paths: &mut Map<String, Value>) {
    let listed = json!({
        "type": "object",
        "required": ["paths", "kinds"],
        "properties": {
            "paths": { "type": "array", "items": { "type": "string" } },
            "kinds": { "type": "array", "items": {
                "type": "object",
                "required": ["kind", "path", "short", "declared"],
                "properties": {
                    "kind": { "type": "string", "description": "As a declaration says it." },
                    "path": { "type": "string", "description": "Below `/v1`." },
                    "short": { "type": "array", "items": { "type": "string" }, "description": "Other names of it." },
                    "declared": { "type": "boolean", "description": "Whether `PUT` takes one." },
                },
            } },
        },
    });
    let get = |call| json!({ "get": call });
    let kinds = Call::new("cluster", "listKinds", "List the paths of all kinds of objects");
    paths.insert("/v1".into(), get(kinds.answer("200", "The paths.", Some(listed)).refused(&[])));
    let status = Call::new("cluster", "readStatus", "Read the managers, and what waits");
    let answer = schemas.shown::<ClusterStatus>();
    paths.insert("/v1/status".into(), get(status.answer("200", "The status.", Some(answer)).refused(&[])));

    schemas.shown::<Event>();
    let mut events = Call::new("cluster", "watchEvents", "Watch what happens, as server-sent events")
        .describe(
            "The data of each is an `Event`, its id the place to go on from. An event named `resync` says that some are \
             missing: read the state again. One named `problem` ends the stream.",
        )
        .query("after", json!({ "type": "string", "examples": ["0.0"] }), "Begin after this id; `0.0`: with the oldest that is kept.")
        .headers(&["Last-Event-ID"])
        .answer("200", "Events, without end.", None);
    events.0["responses"]["200"]["content"] =
        json!({ "text/event-stream": { "schema": { "type": "string" } } });
    paths.insert("/v1/events".into(), get(events.refused(&[])));

    let answer = schemas.shown::<Overview>();
    let overview = Call::new("cluster", "readOverview", "Read all of it in short, as the dashboard shows it")
        .answer(
            "200",
            "What is wrong, releases of the last day, and each replica with its node.",
            Some(answer),
        );
    paths.insert("/v1/overview".into(), get(overview.refused(&[])));
    let span = schemas.shown::<Span>();
    let answer = schemas.shown::<Traffic>();
    let traffic = Call::new(
        "cluster",
        "readTraffic",
        "Read how many requests services get, how fast and how well they answer",
    )
    .describe("The leader counts them in its memory: what was before its time is not known.")
    .query("service", json!({ "type": "string" }), "Only this one, the last hour in steps of 10 s.")
    .query("span", span, "How far back: `hour` in steps of a minute, `day` in steps of 5.")
    .answer("200", "Numbers for each step.", Some(answer));
    paths.insert("/v1/traffic".into(), get(traffic.refused(&["404"])));
    let answer = schemas.shown::<Page>();
    let audit = Call::new("cluster", "readAudit", "Read who did what")
        .query("after", json!({ "type": "integer", "minimum": 0 }), "Only records after this number.")
        .answer("200", "The next part of the audit.", Some(answer));
    paths.insert("/v1/audit".into(), get(audit.refused(&[])));

    let mut own = Call::new("cluster", "readDescription", "Read this description").answer(
        "200",
        "An OpenAPI document.",
        Some(json!({ "type": "object" })),
    );
    own.0["security"] = json!([]);
    paths.insert("/v1/openapi.json".into(), get(own.0));
    let mut page =
        Call::new("cluster", "readDocs", "Read this description as a page").answer("200", "HTML.", None);
    page.0["responses"]["200"]["content"] = json!({ "text/html": { "schema": { "type": "string" } } });
    page.0["security"] = json!([]);
    paths.insert("/v1/docs".into(), get(page.0));
}

fn of_kind(
    schemas: &mut Schemas,
    kind: &Kind,
    row: declaration::kinds::Kind,
    paths: &mut Map<String, Value>,
) {
    let Kind { path, name, in_list, alone, declared, .. } = kind;
    let (one, id, plural) = (kind.one(), camel(&kind.noun()), path.replace('-', " "));
    // With `spec` only the declaration is shown.
    let or_declared = |view: &Value| match declared {
        Some((schema, _)) => json!({ "anyOf": [view, schema] }),
        None => view.clone(),
    };
    let spec = |call: Call| match declared {
        Some(_) => call.query(
            "spec",
            json!({ "type": "boolean" }),
            "Show only what was declared, as `PUT` takes it.",
        ),
        None => call,
    };
    let page = json!({
        "type": "object",
        "required": ["items", "next"],
        "properties": {
            "items": { "type": "array", "items": or_declared(in_list) },
            "next": { "type": ["string", "null"], "description": "Where the next page begins, as `after`; null: this is the last one." },
        },
    });
    let page = schemas.add(&format!("{id}List"), page);
    let mut list = Call::new(path, &format!("list{}", camel(path)), format!("List {plural}"))
        .query("limit", json!({ "type": "integer", "minimum": 1, "maximum": 500 }), "Items at most.")
        .query("after", json!({ "type": "string" }), "Only items after this `next` of an earlier answer.")
        .query(
            "label",
            json!({ "type": "string" }),
            "Only items with this label, such as `team` or `team=mx`.",
        );
    if *path == "tasks" {
        list = list
            .query("service", json!({ "type": "string" }), "Only tasks of this service.")
            .query("node", json!({ "type": "string" }), "Only tasks on this node.")
            .query("all", json!({ "type": "boolean" }), "With those that have ended.");
    }
    let list = spec(list).answer("200", "A page of the list, by name.", Some(page));
    let missing: &[&str] = if *path == "tasks" { &["404"] } else { &[] };
    paths.insert(format!("/v1/{path}"), json!({ "get": list.refused(missing) }));

    let read = spec(Call::new(path, &format!("read{id}"), format!("Read {one}")));
    let read = read.answer("200", "As it is now.", Some(or_declared(alone))).tagged();
    let mut calls = json!({
        "parameters": [{
            "name": "name", "in": "path", "required": true, "schema": { "type": "string", "minLength": 1 },
            "description": "Its name; a / in it is written %2F.", "example": name,
        }],
        "get": read.refused(&["404"]),
    });
    let change = json!({ "$ref": "#/components/schemas/Change" });
    let dry = |call: Call| {
        call.query("dry-run", json!({ "type": "boolean" }), "Say what it would do, and do nothing.")
    };
    if let Some((declared, example)) = declared {
        let put = dry(Call::new(path, &format!("declare{id}"), format!("Declare {one}")))
            .headers(&["If-Match", "If-None-Match"])
            .body(declared.clone(), example.clone(), true)
            .answer(
                "200",
                "It is as declared; or what would change.",
                Some(json!({ "anyOf": [alone, change] })),
            )
            .answer("201", "It is new.", Some(alone.clone()));
        let text = json!({ "type": "string" });
        let put = match *path {
            "services" => {
                put.query("newest", text, "Of which it gets the newest versions: secret/db,config/app.")
            }
            "secrets" | "configs" => {
                put.query("except", text, "Services that do not get the new value now: web,api.")
            }
            _ => put,
        };
        let ends = |kind: &ObjectKind| kind.units().iter().any(|(_, unit)| *unit == Unit::Time);
        let put = match ObjectKind::PLAIN.iter().any(|kind| kind.path() == *path && ends(kind)) {
            true => put.answer("204", "Its time is over: it is gone already.", None),
            false => put,
        };
        calls["put"] = put.tagged().refused(CHANGES);
        let delete = dry(Call::new(path, &format!("delete{id}"), format!("Delete {one}")))
            .headers(&["If-Match"])
            .answer("200", "What would change.", Some(change));
        let delete = match *path {
            "services" => delete.answer("202", "Its containers are stopped; then it is gone.", None),
            "nodes" => delete.query("force", json!({ "type": "boolean" }), "Although it is up.").answer(
                "204",
                "It is gone.",
                None,
            ),
            _ => delete.answer("204", "It is gone.", None),
        };
        calls["delete"] = delete.refused(CHANGES);
    } else if row.can_be_deleted() {
        let mut delete = Call::new(path, &format!("delete{id}"), format!("Delete {one}"));
        if row.has_dry_run() {
            delete = dry(delete).answer("200", "What would change.", Some(change));
        }
        calls["delete"] = delete.answer("204", "It is gone.", None).refused(CHANGES);
    }
    paths.insert(format!("/v1/{path}/{{name}}"), calls);
}

/// What only services can.
fn services(schemas: &mut Schemas, paths: &mut Map<String, Value>) {
    let object = |required: &[&str], properties: Value| json!({ "type": "object", "required": required, "properties": properties, "additionalProperties": false });
    let deploy = object(
        &["image"],
        json!({
            "image": { "type": "string", "description": "The new image, such as `registry.example/web:2`." },
            "job": { "type": "string", "description": "The pipeline's job, for the history." },
        }),
    );
    let scale =
        object(&["replicas"], json!({ "replicas": { "type": "integer", "format": "int64", "minimum": 0 } }));
    let release = json!({ "type": ["integer", "null"], "minimum": 0, "description": "Its number; null: the one before." });
    let keep = json!({ "type": "boolean", "description": "Also past a migration, which is not undone." });
    let back = object(&[], json!({ "release": release, "keep_migration": keep }));
    let abort = object(&[], json!({ "keep_migration": keep }));
    let nothing = object(&[], json!({}));
    let image = json!({ "image": "registry.example/web:2" });
    let verbs = [
        ("deploy", "deployService", "Deploy another image", deploy, image),
        ("scale", "scaleService", "Change the number of replicas", scale, json!({ "replicas": 3 })),
        (
            "maintenance",
            "setMaintenance",
            "Show the maintenance page, or end that",
            object(&["enabled"], json!({ "enabled": { "type": "boolean" } })),
            json!({ "enabled": false }),
        ),
        ("rollback", "rollBackService", "Return to an earlier release", back, json!({})),
        ("restart", "restartService", "Replace all replicas, as by an update", nothing.clone(), json!({})),
        ("promote", "promoteRelease", "Let the others follow the canaries", nothing.clone(), json!({})),
        ("pause", "pauseRelease", "Let every replica keep what it runs", nothing.clone(), json!({})),
        ("resume", "resumeRelease", "Go on with a paused release", nothing, json!({})),
        ("abort", "abortRelease", "End a release, and return to the one before", abort, json!({})),
    ];
    let release = json!({
        "type": "object",
        "required": ["release", "declaration", "before"],
        "properties": {
            "release": schemas.shown::<Release>(),
            "declaration": { "type": "object", "description": "As the service was declared with it." },
            "before": { "type": ["object", "null"], "description": "The same of the release before; null: there is none." },
        },
    });
    let mut parameters = paths["/v1/services/{name}"]["parameters"].clone();
    parameters.as_array_mut().expect("a list").push(json!({
        "name": "number", "in": "path", "required": true, "schema": { "type": "integer", "minimum": 0 },
        "description": "The release's number.", "example": 1,
    }));
    let read = Call::new("services", "readRelease", "Read a release, and what it changed").answer(
        "200",
        "The release.",
        Some(release),
    );
    let read = json!({ "parameters": parameters, "get": read.refused(&["404"]) });
    paths.insert("/v1/services/{name}/releases/{number}".into(), read);
    for (verb, id, summary, body, example) in verbs {
        let view = schemas.shown::<ServiceView>();
        let post = Call::new("services", id, summary)
            .headers(&["If-Match", "Idempotency-Key"])
            .body(body, example, matches!(verb, "deploy" | "scale" | "maintenance"))
            .answer("202", "It is under way.", Some(view))
            .tagged();
        let parameters = paths["/v1/services/{name}"]["parameters"].clone();
        let calls = json!({ "parameters": parameters, "post": post.refused(CHANGES) });
        paths.insert(format!("/v1/services/{{name}}/{verb}"), calls);
    }
}

pub fn parameters() -> Value {
    let header = |name: &str, description: &str, example: &str| {
        json!({
            "name": name, "in": "header", "description": description,
            "schema": { "type": "string" }, "example": example,
        })
    };
    json!({
        "If-Match": header("If-Match", "The `ETag` of what you read: refused with 412 if it changed meanwhile.", "\"12\""),
        "If-None-Match": header("If-None-Match", "`*`: refused with 412 if it exists.", "*"),
        "Idempotency-Key": header(
            "Idempotency-Key",
            "Any text of yours: the same request with the same key happens once, however often it is sent.",
            "b7a1",
        ),
        "Last-Event-ID": header("Last-Event-ID", "Go on after this id, as browsers do; goes before `after`.", "812.0"),
    })
}

pub fn headers() -> Value {
    json!({ "ETag": {
        "description": "Which generation this is, for `If-Match`; absent where a kind keeps none.",
        "schema": { "type": "string" },
    } })
}

pub fn refusals() -> Map<String, Value> {
    let refusals = [
        ("400", "The request is wrong; `problems` names the fields."),
        ("401", "Who you are is not accepted."),
        ("403", "You may not do this."),
        ("404", "There is no such object."),
        ("409", "It changed meanwhile, or a release is under way: read it again."),
        ("412", "It is not as `If-Match` or `If-None-Match` says: read it again."),
        ("413", "The body is larger than 4 MiB."),
        ("423", "A freeze forbids it now."),
        ("429", "A limit was reached; the text names it."),
        ("503", "No manager leads right now: send it again."),
        ("504", "Not decided in time. It may still happen: send it again with the same `Idempotency-Key`."),
    ];
    let schema = json!({ "$ref": "#/components/schemas/Refusal" });
    let refusal = |description: &str| {
        json!({
            "description": description,
            "content": { "application/problem+json": { "schema": schema } },
        })
    };
    refusals.into_iter().map(|(status, description)| (status.to_owned(), refusal(description))).collect()
}
