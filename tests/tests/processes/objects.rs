//! Objects of every kind through `get`, `apply`, `diff` and `delete`, and lists through `--filter` and `--format`.

use std::path::Path;

use tests::cluster::{Cluster, PATIENCE, Plan};

/// One of each kind that can be declared without a node, in an order in which they cannot be applied.
const DECLARATIONS: &str = r#"
kind: deploy-binding
name: web
service: web
image: registry.example/web
issuer: gitlab
project_id: 7
ref: main
allow: [deploy]
---
kind: cron
name: sync
schedule: 12 4 * * *
job:
  job: {}
  labels: { team: mx }
  template: { restart: { condition: none }, container: { image: "registry.example/sync:1" } }
---
kind: service
name: web
labels: { team: mx }
mode: { replicated: 2 }
template:
  container:
    image: registry.example/web:1
    stop_grace: 45s
    networks: [front]
    configs: [{ name: app }]
    secrets: [{ name: db }]
---
kind: network
name: front
labels: { team: mx }
---
kind: config
name: app
labels: { team: mx }
value: |
  # a comment
  colour: "red"
---
kind: secret
name: db
value: hunter2
---
kind: volume
name: data
service: web
---
kind: share
name: network/front
with: ["team:team=bio"]
---
kind: freeze
name: id23
windows: [{ from: "2100-01-01T00:00:00Z", until: "2100-01-02T00:00:00Z" }]
---
kind: policy
name: mx
contact: it@site.example
quota: { memory: 64GiB }
---
kind: registry
name: registry.example
plain_http: true
---
kind: issuer
name: gitlab
url: https://gitlab.example
audience: orch
---
kind: user
name: ann
roles: [viewer]
life: 8h
"#;

fn apply(cluster: &Cluster, text: &str) -> String {
    let said = cluster.ctl().say_to(&["apply", "--detach", "-f", "-"], text);
    assert_eq!(said.code, 0, "{}", said.all());
    said.out
}

fn write(dir: &Path, name: &str, text: &str) -> String {
    let path = dir.join(name);
    std::fs::write(&path, text).expect("written");
    path.display().to_string()
}

#[test]
fn what_get_prints_of_every_kind_can_be_applied_again_after_all_of_it_was_deleted() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    let wanted = write(cluster.dir(), "all.yaml", DECLARATIONS);
    let ahead = ctl.say(&["apply", "-f", &wanted, "--dry-run"]);
    assert_eq!((ahead.code, ahead.out.lines().count()), (0, 13), "{}", ahead.all());
    assert_eq!(ctl.ok(&["get", "services", "-o", "name"]).expect("none"), "", "a dry run does nothing");

    let made = apply(&cluster, DECLARATIONS);
    assert_eq!(made.lines().filter(|line| line.ends_with(" created")).count(), 13, "{made}");
    assert!(made.find("network/front") < made.find("service/web"), "what is needed comes first: {made}");
    let of_team = ctl.ok(&["get", "all", "-l", "team=mx"]).expect("their tables");
    assert!(of_team.contains("front") && !of_team.contains("gitlab"), "{of_team}");
    let policies = ctl.ok(&["policy", "ls", "--format", "{{.Quotas}}"]).expect("a list");
    assert_eq!(policies, "1");
    let tasks = |label| ctl.ok(&["get", "tasks", "-l", label]).expect("a table or none");
    cluster.ask("tasks", PATIENCE, || tasks("team=mx").contains("web").then_some(())).expect("listed");
    assert_eq!(tasks("team=bio"), "");
    let again = apply(&cluster, DECLARATIONS);
    assert!(again.lines().all(|line| line.ends_with(" unchanged")), "{again}");

    let kinds = ctl.json(&["get"]).expect("kinds");
    let declared = kinds.as_array().expect("a list").iter().filter(|kind| kind["declared"] == true);
    let mut shown = Vec::new();
    for kind in declared {
        let yaml =
            ctl.ok(&["get", kind["path"].as_str().expect("text"), "-o", "yaml"]).expect("declarations");
        assert!(!yaml.contains("hunter2"), "{yaml}");
        shown.push(yaml);
    }
    // Nobody reads a secret back, so that its value has to come from elsewhere.
    let shown = shown.join("\n---\n").replace("name: db\n---", "name: db\nvalue: hunter2\n---");
    let shown = write(cluster.dir(), "shown.yaml", &shown);
    for file in [&wanted, &shown] {
        let same = ctl.say(&["diff", "-f", file]);
        assert_eq!((same.code, &*same.out), (0, ""), "{}", same.all());
    }

    let gone = ctl.say(&["delete", "-f", &wanted]);
    assert_eq!(gone.code, 0, "{}", gone.all());
    assert_eq!(ctl.ok(&["get", "networks", "-o", "name"]).expect("none"), "");
    assert_eq!(ctl.say(&["diff", "-f", &shown]).code, 1);
    let back = ctl.say(&["apply", "--detach", "-f", &shown]);
    assert_eq!(back.code, 0, "{}", back.all());
    let same = ctl.say(&["diff", "-f", &wanted]);
    assert_eq!((same.code, &*same.out), (0, ""), "{}", same.all());
}

#[test]
fn declarations_that_need_each_other_come_and_go_in_one_run() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let of_admin = r#"
        { kind: policy, name: site, services: { names: [bk] }, grants: { binds: ["/etc:ro"] } }
        { kind: service, name: bk, template: { container: { image: "bk:1", mounts: [{ source: { bind: /etc }, target: /host, read_only: true }] } } }
        { kind: freeze, name: over, windows: [{ from: "2020-01-01T00:00:00Z", until: "2020-01-02T00:00:00Z" }] }"#;
    let of_team = r#"
        { kind: share, name: service/db, with: ["team:*"] }
        { kind: share, name: volume/data, with: ["team:*"] }
        { kind: volume, name: data, service: db, labels: { app: mx }, backup: { schedule: "0 2 * * *", hook: dump } }
        { kind: service, name: db, labels: { app: mx }, template: { container: { image: "db:1", mounts: [{ source: { volume: data }, target: /data }] } } }"#;
    let context = cluster.dir().join("ann.toml");
    let user = ["user", "create", "ann", "--role", "team:app=mx", "--out", context.to_str().expect("text")];
    cluster.ctl().ok(&user).expect("a user");
    for (ctl, lines) in [(cluster.ctl(), of_admin), (&cluster.ctl().with_config(context), of_team)] {
        let file = write(cluster.dir(), "all.yaml", &lines.replace("\n        ", "\n---\n"));
        for verb in [&["apply", "--detach"][..], &["diff"], &["delete"], &["delete"]] {
            let said = ctl.say(&[verb, &["-f", &file]].concat());
            assert_eq!(said.code, 0, "{verb:?}: {}", said.all());
        }
    }
    let wrong = of_team.replace("\n        ", "\n---\n").replace("0 2 * * *", "nonsense");
    let said = cluster.ctl().say_to(&["apply", "--detach", "-f", "-"], &wrong);
    assert_eq!((said.code, &*said.out), (2, ""), "{}", said.all());
}

#[test]
fn a_change_is_shown_before_it_is_made_and_what_is_left_over_goes_by_its_label_alone() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    apply(&cluster, DECLARATIONS);
    let service = ctl.ok(&["get", "svc/web", "-o", "yaml"]).expect("a declaration");
    let service = service.replace("web:1", "web:2");
    let file = write(cluster.dir(), "web.yaml", &service);
    let told = ctl.say(&["diff", "-f", &file]);
    assert_eq!(told.code, 1, "{}", told.all());
    for line in [
        "- template.container.image: registry.example/web:1",
        "+ template.container.image: registry.example/web:2",
        "replaces replicas: 1, 2",
    ] {
        assert!(told.out.contains(line), "{line} in {}", told.out);
    }
    let ahead = ctl.ok(&["apply", "-f", &file, "--prune", "-l", "team=mx", "--dry-run"]).expect("a dry run");
    assert!(ahead.contains("cron/sync deleted") && ahead.contains("config/app unchecked"), "{ahead}");
    let pruned = ctl.say(&["apply", "--detach", "-f", &file, "--prune", "-l", "team=mx"]);
    assert_eq!(pruned.code, 5, "the config is in use still: {}", pruned.all());
    let names = |kind: &str| ctl.ok(&["get", kind, "-o", "name"]).expect("names");
    assert_eq!((&*names("crons"), &*names("secrets")), ("", "secret/db"), "{}", pruned.all());

    let wrong = ctl.say_to(
        &["apply", "--detach", "-f", "-"],
        "kind: service\nname: web\nmode: { replicated: 9 }\nlabls: {}\n",
    );
    assert_eq!((wrong.code, wrong.err.contains("labls")), (2, true), "{}", wrong.all());
    let missing = ctl.say(&["get", "service", "nothing"]);
    assert_eq!((missing.code, missing.err.contains("nothing")), (1, true), "{}", missing.all());

    let table = ctl.ok(&["get", "services", "web"]).expect("a table");
    assert!(table.starts_with("ID") && table.contains("web:2"), "{table}");
    let format = ["service", "ls", "--filter", "team=team=mx", "--format", "{{.Name}}\\t{{.Image}}"];
    assert_eq!(ctl.ok(&format).expect("a line"), "web\tregistry.example/web:2");
    assert_eq!(ctl.ok(&["ps", "--filter", "name=web.2", "--format", "{{.Names}}"]).expect("a line"), "web.2");
    let unknown = ctl.say(&["service", "ls", "--filter", "colour=red"]);
    assert_eq!((unknown.code, unknown.err.contains("known are id, name")), (2, true), "{}", unknown.all());
    let events = ["events", "--after", "0.0", "--filter", "kind=network", "--format", "{{.Name}} {{.State}}"];
    assert_eq!(ctl.ok(&events).expect("events"), "front created");

    let nobody = service.replace("replicated: 2", "replicated: 0");
    let waited = ctl.say_to(&["apply", "-f", "-"], &nobody);
    assert_eq!((waited.code, &*waited.out), (0, "service/web changed"), "{}", waited.all());
}

#[test]
fn a_service_and_the_values_that_it_mounts_make_one_release() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    let files = |config: &str, value: &str, more: &str| {
        let web = service("web", &format!("configs: [{{ name: {config} }}], {more}"));
        format!(
            "{web}---\nkind: config\nname: {config}\nlabels: {{ team: mx }}\ntemplate: true\nvalue: '{value}'\n\
             ---\nkind: secret\nname: api\nvalue: key\n"
        )
    };
    let has = |release: u64, version: u64| {
        let web = ctl.json(&["service", "inspect", "web"]).expect("shown");
        let web = web.get(0).unwrap_or(&web)["service"].clone();
        let mounted = &web["spec"]["template"]["container"]["configs"][0]["version"];
        assert_eq!((web["template"].as_u64(), mounted.as_u64()), (Some(release), Some(version)), "{web}");
    };
    apply(&cluster, &files("app", "one", ""));
    assert!(apply(&cluster, &files("app", "two", "")).contains("service/web changed"));
    has(2, 2);
    let history = ctl.ok(&["service", "history", "web"]).expect("shown");
    assert!(history.contains("config app 1 -> 2"), "{history}");
    let with_secret = files("app", "{{ secret \"api\" }}", "secrets: [{ name: api }]");
    apply(&cluster, &with_secret);
    has(3, 3);
    ctl.ok(&["service", "rollback", "web"]).expect("back");
    apply(&cluster, &with_secret);
    has(5, 3);
    assert!(!apply(&cluster, &with_secret).contains(" changed"));

    // Without nodes a release of a replica does not end.
    let on_trial = |value| files("app", value, "env: { A: b }").replace("replicated: 0", "replicated: 1");
    apply(&cluster, &on_trial("one"));
    ctl.ok(&["deploy", "pause", "web"]).expect("paused");
    for files in [on_trial("two"), on_trial("two").replacen("team: mx", "team: mx, commit: b", 1)] {
        let refused = ctl.say_to(&["apply", "--detach", "-f", "-"], &files);
        assert!(refused.code == 5 && refused.err.contains("to every replica"), "{}", refused.all());
    }

    let pruned = ctl
        .say_to(&["apply", "--detach", "-f", "-", "--prune", "-l", "team=mx"], &files("renamed", "two", ""));
    assert!(pruned.code == 0 && pruned.err.contains("config/app stays"), "{}", pruned.all());
}

#[test]
fn repeated_apply_of_a_value_ends_as_the_release_of_that_value_does() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    let config = |value: &str| format!("kind: config\nname: app\nvalue: {value}\n");
    let ends = |value: &str, time: &str, code: i32, text: &str| {
        let said = ctl.say_to(&["apply", "-f", "-", "--wait", "--timeout", time], &config(value));
        assert!(said.code == code && said.all().contains(text), "{said:?}");
    };
    apply(&cluster, &config("one"));
    apply(&cluster, &service("web", "configs: [{ name: app }]"));
    ends("two", "30s", 0, "config/app changed");
    ends("two", "30s", 0, "config/app unchanged");
    ctl.ok(&["service", "rollback", "web"]).expect("back");
    ends("two", "30s", 3, "was rolled back");

    // Without nodes a release of a replica does not end.
    ctl.ok(&["scale", "--detach", "web=1"]).expect("a replica that finds no node");
    apply(&cluster, &config("three"));
    ends("three", "1s", 7, "");
    ctl.ok(&["deploy", "pause", "web"]).expect("paused");
    ends("three", "30s", 3, "orchctl deploy resume web");
}

#[test]
fn new_values_are_shown_with_what_they_change_and_applied_in_an_order_that_works() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let diff = |files: &str| cluster.ctl().say_to(&["diff", "-f", "-"], files).all();
    let files = |value: &str, secrets: &str| {
        let mounts = format!("configs: [{{ name: app }}], secrets: [{secrets}]");
        let web = service("web", &mounts).replace("replicated: 0", "replicated: 1");
        format!(
            "{web}---\nkind: config\nname: app\ntemplate: true\nvalue: '{value}'\n---\nkind: cron\nname: sync\n\
             schedule: 12 4 * * *\njob:\n  job: {{}}\n  template:\n    restart: {{ condition: none }}\n    \
             container: {{ image: 'registry.example/sync:1', {mounts} }}\n"
        )
    };
    apply(&cluster, &files("one", ""));
    let shown = diff(&files("two", ""));
    assert!(shown.contains("replaces replica: 1"), "{shown}");

    let with_secret =
        files("{{ secret \"api\" }}", "{ name: api }") + "---\nkind: secret\nname: api\nvalue: key\n";
    let shown = diff(&with_secret);
    assert!(shown.contains("secrets[0].name: api") && !shown.contains("image"), "{shown}");
    apply(&cluster, &with_secret);
    assert_eq!(diff(&with_secret).trim(), "");

    let presenting = |pem: &str| {
        let port = "ports: [{ published: 8443, target: 80, http: { tls: { secret: pem } } }]";
        format!("{}{port}\n---\nkind: secret\nname: pem\nvalue: {pem:?}\n", service("front", ""))
    };
    assert_eq!(
        cluster.ctl().say_to(&["apply", "--detach", "-f", "-"], &presenting("no certificate")).code,
        2
    );
    let made = rcgen::generate_simple_self_signed(["front.example".to_owned()]).expect("made");
    apply(&cluster, &presenting(&(made.cert.pem() + &made.signing_key.serialize_pem())));
}

/// A service of the team `mx` without replicas, with more fields of its container.
fn service(name: &str, more: &str) -> String {
    let template = format!("{{ container: {{ image: 'registry.example/web:1', {more} }} }}");
    format!(
        "kind: service\nname: {name}\nlabels: {{ team: mx }}\nmode: {{ replicated: 0 }}\ntemplate: {template}\n"
    )
}

#[test]
fn prune_goes_by_what_there_is_after_the_wait() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    for name in ["gone", "kept", "old"] {
        apply(&cluster, &service(name, ""));
    }
    let web = service("web", "").replace("replicated: 0", "replicated: 1");
    let words = ["apply", "-f", "-", "--wait", "--prune", "-l", "team=mx", "--timeout", "60s"];
    let said = std::thread::scope(|scope| {
        let applying = scope.spawn(|| cluster.ctl().say_to(&words, &web));
        let shown = || ctl.ok(&["service", "ls"]).ok().filter(|list| list.contains("0/1"));
        cluster.ask("its wait", crate::PATIENCE, shown).expect("it begins");
        ctl.ok(&["service", "rm", "gone"]).expect("removed");
        ctl.ok(&["service", "update", "--detach", "--label-rm", "team", "kept"]).expect("updated");
        // There is no node: without replicas it has arrived.
        ctl.ok(&["scale", "web=0"]).expect("scaled");
        applying.join().expect("it ends")
    });
    assert_eq!(said.code, 0, "{}", said.all());
    let left = ctl.ok(&["get", "services", "-o", "name"]).expect("names");
    assert!(left.contains("service/kept") && !left.contains("service/old"), "{left}");
}

#[test]
fn apply_fails_when_another_release_takes_the_place_of_its_own() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    // Without nodes a release of a replica does not end.
    let web = service("web", "configs: [{ name: app }]").replace("replicated: 0", "replicated: 1");
    let config = |value: &str| format!("kind: config\nname: app\nvalue: {value}\n");
    apply(&cluster, &config("one"));
    for (change, last) in [(web.replace("web:1", "web:2"), "worker"), (config("two"), "mailer")] {
        apply(&cluster, &web);
        let files = format!("{change}---\n{}", service(last, ""));
        let words = ["apply", "-f", "-", "--wait", "--timeout", "60s"];
        let said = std::thread::scope(|scope| {
            let applying = scope.spawn(|| cluster.ctl().say_to(&words, &files));
            let shown = || ctl.ok(&["service", "ls"]).ok().filter(|list| list.contains(last));
            cluster.ask("its last service", crate::PATIENCE, shown).expect("it is made");
            let image = "registry.example/web:3";
            ctl.ok(&["service", "update", "--detach", "--replicas", "0", "--image", image, "web"])
                .expect("updated");
            applying.join().expect("it ends")
        });
        assert!(said.code == 5 && said.err.contains("another change of service web"), "{}", said.all());
    }
}

#[test]
fn prune_deletes_nothing_that_a_file_below_the_folder_declares_and_nothing_for_an_empty_file() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    let folder = cluster.dir().join("declared");
    std::fs::create_dir_all(folder.join("below")).expect("made");
    for (file, name) in [("a.yaml", "a"), ("below/b.yaml", "b"), ("c.YAML", "c")] {
        write(&folder, file, &service(name, ""));
        apply(&cluster, &service(name, ""));
    }
    write(&folder, ".gitlab-ci.yml", "stages: [deploy]");
    let prune = |path: &str| ctl.say(&["apply", "--detach", "-f", path, "--prune", "-l", "team=mx"]);
    let same = prune(&folder.display().to_string());
    assert_eq!((same.code, same.out.matches(" unchanged").count()), (0, 3), "{}", same.all());
    let empty = prune(&write(cluster.dir(), "empty.yaml", "# nothing\n"));
    assert_eq!(empty.code, 2, "{}", empty.all());
    assert_eq!(ctl.ok(&["get", "services", "-o", "name"]).expect("names").lines().count(), 3);

    let ahead = ctl.say(&["policy", "set", "mx", "--label", "team=mx", "--quota-services", "2", "--dry-run"]);
    assert!(ahead.code == 4 && ahead.out.contains("3 services"), "{}", ahead.all());
    apply(&cluster, "kind: policy\nname: mx\nquota: { replicas: 0 }\n");
}

#[test]
fn share_ends_with_its_object_and_a_volume_in_use_keeps_its_owner() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    apply(&cluster, DECLARATIONS);
    apply(&cluster, &service("db", "mounts: [{ source: { volume: data }, target: /data }]"));
    let shared = ["service/web", "network/front", "secret/db", "config/app", "volume/data"];
    let unaddressed = ctl.say(&["share", "set", "secret/db"]);
    assert!(unaddressed.code == 2 && unaddressed.err.contains("--with"), "{unaddressed:?}");
    let unaddressed = ctl.say_to(&["apply", "--detach", "-f", "-"], "{ kind: share, name: secret/db }");
    assert!(unaddressed.code == 2 && unaddressed.all().contains("names no team"), "{unaddressed:?}");
    for name in shared {
        let said = ctl.say(&["share", "set", name, "--all-teams"]);
        assert!(said.code == 0 && !said.err.contains("is declared"), "{said:?}");
    }
    assert!(
        ctl.say(&["share", "set", "network/frnot", "--all-teams"])
            .err
            .contains("no network frnot is declared")
    );
    ctl.ok(&["share", "rm", "network/frnot"]).expect("removed");
    ctl.ok(&["share", "set", "secret/db", "--with", "team:app=mx"]).expect("limited");
    let widened = ctl.say(&["share", "set", "secret/db", "--all-teams"]);
    assert!(widened.err.contains("it was shared only with"), "{}", widened.all());
    let used = ctl.say(&["delete", "volume", "data"]);
    assert!(used.code == 5 && used.err.contains("service \"db\" mounts it"), "{}", used.all());
    ctl.ok(&["delete", "service", "db"]).expect("deleted");
    for (gone, name) in shared.into_iter().enumerate() {
        let left = ctl.ok(&["get", "shares", "-o", "name"]).expect("names");
        assert!(left.contains(name) && left.lines().count() == shared.len() - gone, "{left}");
        ctl.ok(&["delete", name]).expect("deleted");
    }
    assert_eq!(ctl.ok(&["get", "shares", "-o", "name"]).expect("names"), "");
}

#[test]
fn service_stays_in_the_default_network_that_it_came_to() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    let create = |name, more: &[&str]| {
        ctl.say(&[&["network", "create", name, "--default", "--label", "team=mx"], more].concat())
    };
    assert_eq!(create("first", &[]).code, 0);
    let declared = service("web", "").replace("team: mx", "team: mx, site: id23");
    apply(&cluster, &declared);
    let second = create("second", &[]);
    assert!(second.code == 5 && second.err.contains("first"), "{}", second.all());
    assert_eq!(create("narrower", &["--label", "site=id23"]).code, 0);
    assert_eq!(apply(&cluster, &declared), "service/web unchanged");
}

#[test]
fn a_viewer_is_told_of_no_change_in_variables_that_it_cannot_see() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let path = |name: &str| cluster.dir().join(name).display().to_string();
    let (ctl, file, out) = (cluster.ctl(), path("compose.yaml"), path("viewer.toml"));
    let compose = "services: { web: { image: registry.example/web:1, environment: { A: b } }, \
        sum: { image: registry.example/sum:1, environment: { A: b }, x-orch: { schedule: '0 3 * * *' } } }";
    std::fs::write(&file, compose).expect("written");
    ctl.ok(&["stack", "deploy", "--detach", "-c", &file, "shop"]).expect("declared");
    ctl.ok(&["user", "create", "vera", "--role", "viewer", "--out", &out]).expect("a user");
    let viewer = ctl.with_config(out.into());
    let said = viewer.say(&["stack", "diff", "-c", &file, "shop"]);
    assert!(said.out == "nothing to change" && said.err.contains("not compared"), "{said:?}");

    // What a merge request adds is neither refused nor an attempt.
    let more = "services: { a: { image: 'a:1' }, b: { image: 'b:1', x-orch: { schedule: '0 3 * * *' } } }";
    std::fs::write(&file, more).expect("written");
    let said = viewer.say(&["stack", "diff", "-c", &file, "lab"]);
    assert!(said.out.contains("+ cron lab-b") && !said.out.contains("refused"), "{said:?}");
    let audit = ctl.ok(&["audit", "ls"]).expect("the audit");
    assert!(!audit.contains("lab_a") && !audit.contains("lab-b"), "{audit}");
}

#[test]
fn what_nothing_has_run_is_not_called_good() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let warns = |line: &str, what: &str| {
        let said = cluster.ctl().say(&line.split(' ').collect::<Vec<_>>());
        assert!(said.code == 0 && said.all().contains(what), "{line}: {said:?}");
    };
    warns("service create --name all --mode global app:1", "all runs on no node");
    warns("service create --name web --replicas 0 app:1", "");
    warns("deploy web --image app:2", "none has tried this image");
    warns("service update web --detach --image app:3 --replicas 2", "");
    warns("service rollback web", "goes back to 0; to keep it: orchctl scale web=2");
    warns("deploy web --image app:4 --canary 1 --manual", "no canary of release");
}

#[test]
fn service_that_takes_a_port_waits_for_the_release_that_gives_it_up() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let service = |name: &str, version: u8, (published, target): (u16, u16)| {
        format!(
            "{{ kind: service, name: {name}, ports: [{{ published: {published}, target: {target} }}], \
             template: {{ container: {{ image: 'app:{version}' }} }} }}\n---\n"
        )
    };
    apply(&cluster, &service("old", 1, (8080, 80)));
    let moved = service("old", 2, (8081, 81)) + &service("new", 1, (8080, 80));
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| apply(&cluster, &moved));
        let shown = || cluster.ctl().ok(&["service", "ls"]).ok().filter(|list| list.contains("app:2"));
        cluster.ask("its release", crate::PATIENCE, shown).expect("it begins");
        // There is no node: without replicas its release is done.
        cluster.ctl().ok(&["scale", "old=0"]).expect("scaled");
        assert!(applying.join().expect("it ends").contains("service/new created"));
    });
}

#[test]
fn an_export_of_all_applies_to_an_empty_cluster_that_has_the_secrets_it_names() {
    let first = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    apply(&first, DECLARATIONS);
    let export = first.ctl().say(&["get", "all", "-o", "yaml"]);
    assert!(export.code == 0 && export.all().contains("secret/db"), "{}", export.all());

    let empty = Cluster::start(Plan::loopback(1)).expect("a manager");
    let refused = empty.ctl().say_to(&["apply", "--detach", "-f", "-"], &export.out);
    assert!(refused.code == 2 && refused.err.contains("secret/db"), "{}", refused.all());
    assert_eq!(empty.ctl().ok(&["get", "networks", "-o", "name"]).expect("none"), "");
    assert_eq!(empty.ctl().say_to(&["secret", "create", "db", "-"], "hunter2").code, 0);
    apply(&empty, &export.out);
    let again = apply(&empty, DECLARATIONS);
    assert!(again.lines().all(|line| line.ends_with(" unchanged")), "{again}");
}

#[test]
fn what_a_file_leaves_out_of_a_node_stays() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let spec = || cluster.ctl().json(&["get", "node", "h1"]).expect("the node").to_string();
    apply(&cluster, "{ kind: node, name: h1, availability: drain }");
    apply(&cluster, "{ kind: node, name: h1, labels: { rack: r7 } }");
    assert!(spec().contains("drain") && spec().contains("r7"), "{}", spec());
    apply(&cluster, "{ kind: node, name: h1, availability: active }");
    assert!(!spec().contains("drain") && spec().contains("r7"), "{}", spec());
    apply(&cluster, "{ kind: node, name: h1, labels: {} }");
    assert!(!spec().contains("r7"), "{}", spec());
}
