//! Secrets and configs as somebody types them, and what of them lies on the managers' disks.

use std::path::PathBuf;
use std::process::Command;

use tests::cluster::ctl::Said;
use tests::cluster::{Cluster, Plan};
use tests::files::holding;
use tests::{command, wait};

use super::PATIENCE;

/// No file.
const NONE: [PathBuf; 0] = [];

const CANARY: &str = "canary-d41d8cd98f00b204";

fn secret(cluster: &Cluster, words: &[&str], value: &str) -> String {
    let said = cluster.ctl().say_to(&[&["secret"], words].concat(), value);
    assert_eq!(said.code, 0, "{said:?}");
    said.out
}

/// How the PKCS#8 form of every key on P-256 begins in PEM: what the authority's key would be found by.
const KEY: &str = "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg";

/// A login method whose directory is searched by an account; its password is typed.
const METHOD: [&str; 12] = [
    "login-method",
    "set",
    "ad",
    "--ldap",
    "ldaps://ldap.example",
    "--search-base",
    "dc=example",
    "--bind-dn",
    "cn=orch,dc=example",
    "--bind-password-stdin",
    "--role",
    "viewer@*",
];

fn newest(cluster: &Cluster, kind: &str, name: &str) -> u64 {
    let view = cluster.ctl().json(&[kind, "inspect", name]).expect("it is there");
    let versions = view["versions"].as_array().expect("versions");
    versions.last().and_then(|version| version["number"].as_u64()).expect("one")
}

#[test]
fn secret_lies_in_clear_on_no_managers_disk_and_survives_their_restart() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("three managers");
    let ctl = cluster.ctl();
    secret(&cluster, &["create", "db", "-"], CANARY);
    assert_eq!(newest(&cluster, "secret", "db"), 1);
    let shown = ctl.ok(&["secret", "inspect", "db", "--json"]).expect("shown");
    assert!(!shown.contains(CANARY) && !shown.contains("\"value\""), "{shown}");
    let again = secret(&cluster, &["update", "db", "-"], CANARY);
    assert!(again.contains("db") && newest(&cluster, "secret", "db") == 1, "the same value: {again}");
    secret(&cluster, &["update", "db", "-"], &format!("{CANARY}-2"));
    assert_eq!(newest(&cluster, "secret", "db"), 2);
    ctl.ok(&["secret", "rotate-key"]).expect("a new key");
    let keys = ctl.json(&["secret", "keys"]).expect("keys");
    assert_eq!((keys["active"].as_u64(), keys["behind"].as_u64()), (Some(2), Some(0)), "{keys}");
    cluster.managers().iter().for_each(|manager| manager.kill().expect("killed"));
    cluster.managers().iter().for_each(|manager| manager.start().expect("started"));
    cluster.wait_voters(3).expect("all of them");
    let again = secret(&cluster, &["update", "db", "-"], &format!("{CANARY}-2"));
    assert!(again.contains("db") && newest(&cluster, "secret", "db") == 2, "it opens still: {again}");
    assert_eq!(holding(cluster.dir(), CANARY), NONE);
    ctl.ok(&["secret", "rm", "db"]).expect("removed");
    assert_eq!(ctl.ok(&["secret", "ls", "--quiet"]).expect("a list"), "");
}

#[test]
fn logins_and_the_authoritys_key_lie_in_clear_on_no_managers_disk() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("three managers");
    let ctl = cluster.ctl();
    let set = ["registry", "set", "reg.example", "--username", "ci", "--password-stdin", "--no-check"];
    let said = ctl.say_to(&set, CANARY);
    assert_eq!(said.code, 0, "{said:?}");
    let shown = ctl.ok(&["registry", "inspect", "reg.example", "--json"]).expect("shown");
    assert!(shown.contains("ci") && !shown.contains(CANARY) && !shown.contains("sealed"), "{shown}");
    let said = ctl.say_to(&METHOD, CANARY);
    assert_eq!(said.code, 0, "{said:?}");
    let shown = ctl.ok(&["login-method", "inspect", "ad", "--json"]).expect("shown");
    assert!(shown.contains("cn=orch") && !shown.contains("password"), "{shown}");
    ctl.ok(&["secret", "rotate-key"]).expect("a new key");
    let rotated = cluster.ask("everything under the new key", PATIENCE, || {
        let keys = ctl.json(&["secret", "keys"]).ok()?;
        (keys["active"] == 2 && keys["behind"] == 0 && keys["next"].is_null()).then_some(())
    });
    rotated.expect("rotated");
    cluster.managers().iter().for_each(|manager| manager.kill().expect("killed"));
    cluster.managers().iter().for_each(|manager| manager.start().expect("started"));
    cluster.wait_voters(3).expect("all of them");
    assert_eq!(ctl.say_to(&set, CANARY).code, 0, "the same again");
    assert_eq!(ctl.say_to(&METHOD, CANARY).code, 0, "the same again");
    ctl.ok(&["token", "create"]).expect("the authority's key opens: a token is made with it");
    assert_eq!(holding(cluster.dir(), CANARY), NONE);
    for manager in cluster.managers() {
        let found = holding(manager.dir(), KEY);
        let own = |file: &PathBuf| file.ends_with("key.pem");
        assert!(found.len() == 1 && found.iter().all(own), "only its own key is there: {found:?}");
    }
}

#[test]
fn a_support_bundle_tells_all_but_what_is_secret() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    secret(&cluster, &["create", "db", "-"], CANARY);
    let config = cluster.dir().join("app.conf");
    std::fs::write(&config, CANARY).expect("written");
    ctl.ok(&["config", "create", "app", &config.display().to_string()]).expect("a config");
    let set = ["registry", "set", "reg.example", "--username", "ci", "--password-stdin", "--no-check"];
    assert_eq!([ctl.say_to(&set, CANARY).code, ctl.say_to(&METHOD, CANARY).code], [0, 0]);
    let (env, label) = (format!("PASSWORD={CANARY}"), format!("proxy.users=ann:{CANARY}"));
    let (check, header) =
        (format!("mysqladmin -p{CANARY} ping"), format!("http:8080/,header=X-Key:{CANARY}"));
    let flags = ["--env", &env, "--container-label", &label, "--health-cmd", &check, "--entrypoint", CANARY];
    let create = ["service", "create", "--detach", "--name"];
    let image = ["--pre-deploy", &check, "registry.example/web:1", CANARY];
    ctl.ok(&[&create[..], &["control"], &flags, &image].concat()).expect("a service");
    let query = format!("http:8080/health?token={CANARY}");
    let share = format!(
        "source=nas,target=/d,volume-opt=type=cifs,volume-opt=device=//nas/x,volume-opt=o=password={CANARY}"
    );
    let probed = ["probed", "--probe-liveness", &header, "--probe-readiness", &query, "--mount", &share];
    ctl.ok(&[&create[..], &probed, &["registry.example/web:1"]].concat()).expect("another one");
    ctl.ok(&["alert", "set", "chat", "--webhook", &format!("https://127.0.0.1:9/hooks/{CANARY}")])
        .expect("an alert");
    let job = [
        "cron",
        "set",
        "--name",
        "nightly",
        "--schedule",
        "0 4 * * *",
        "--env",
        &env,
        "registry.example/web:1",
        CANARY,
    ];
    ctl.ok(&job).expect("a cron");
    let tokens = [
        ctl.ok(&["token", "create"]).expect("a join token"),
        ctl.ok(&["deploy-token", "create", "ci", "--service", "control", "--image", "registry.example/web"])
            .expect("a deploy token"),
    ];

    let file = cluster.dir().join("bundle.tar.gz").display().to_string();
    let told = ctl.ok(&["support-bundle", "-o", &file]).expect("a bundle");
    for name in ["status.json", "services.json", "releases.json", "events.json", "metrics.txt", "about.txt"] {
        assert!(told.contains(name), "{told}");
    }
    let text = command::run(Command::new("tar").args(["-xzOf", &file])).expect("its contents");
    for present in ["\"control\"", "PASSWORD", "nightly", "orch_raft_term", "reg.example", "//nas/x"] {
        assert!(text.contains(present), "{present} is not in it");
    }
    assert!(
        !text.contains(CANARY),
        "{:?}",
        text.lines().filter(|line| line.contains(CANARY)).collect::<Vec<_>>()
    );
    for token in &tokens {
        let secret = token.rsplit('-').nth(1).expect("a secret before the check digits");
        assert!(secret.len() == 64 && !text.contains(secret), "a token is in it");
    }
    assert_eq!(ctl.say(&["support-bundle", "-o", &file]).code, 1, "no file is replaced");
}

#[test]
fn recovery_needs_the_keyring_because_it_signs_with_the_authoritys_key() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let manager = cluster.manager(0);
    manager.stop().expect("it ends");
    let files = std::fs::read_dir(manager.dir()).expect("a directory").flatten().map(|entry| entry.path());
    let key = files.into_iter().find(|path| {
        path.extension().is_some_and(|end| end == "key") && path.to_string_lossy().contains("unlock-")
    });
    let key = key.expect("a key file opens the keyring");
    let away = cluster.dir().join("apart");
    std::fs::rename(&key, &away).expect("moved");
    let said = manager.call(&["recover", "--others-are-gone"]).expect("it ends");
    assert!(said.code != 0 && said.err.contains("which opens the keyring"), "{said:?}");
    std::fs::rename(&away, &key).expect("brought back");
    let said = manager.call(&["recover", "--others-are-gone"]).expect("it ends");
    assert_eq!(said.code, 0, "{said:?}");
}

#[test]
fn what_is_mounted_is_pinned_and_kept_and_what_is_wrong_is_refused() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let ctl = cluster.ctl();
    let create = ["service", "create", "--name", "web", "--replicas", "0", "--detach"];
    let missing = ctl.say(&[&create[..], &["--secret", "db", "orch/mimic:1"]].concat());
    assert_eq!(missing.code, 2, "{missing:?}");
    assert!(missing.err.contains("secrets.db"), "{}", missing.err);
    secret(&cluster, &["create", "db", "-"], CANARY);
    let wrong = ctl.say_to(&["config", "create", "--template", "app.conf", "-"], "a\nb {{ task.name }}");
    assert_eq!(wrong.code, 2);
    assert!(wrong.err.contains("line 2, column 3"), "{}", wrong.err);
    let right = ctl.say_to(&["config", "create", "--template", "app.conf", "-"], "p={{ secret \"db\" }}");
    assert_eq!(right.code, 0, "{right:?}");
    let alone = ctl.say(&[&create[..], &["--config", "app.conf", "orch/mimic:1"]].concat());
    assert!(alone.code == 2 && alone.err.contains("mount that secret too"), "{alone:?}");
    let mounts = ["--config", "app.conf", "--secret", "db,target=/etc/db,mode=0400,uid=1000", "orch/mimic:1"];
    ctl.ok(&[&create[..], &mounts].concat()).expect("declared");

    secret(&cluster, &["update", "--detach", "db", "-"], "another");
    let inspected = ctl.ok(&["service", "inspect", "web"]).expect("shown");
    assert!(inspected.contains("db version 2 at /etc/db"), "{inspected}");
    let history = ctl.ok(&["service", "history", "web"]).expect("a history");
    assert!(history.contains("secret db 1 -> 2"), "{history}");
    let spec = ctl.ok(&["service", "inspect", "--spec", "web"]).expect("a file");
    assert!(spec.contains("mode = \"0400\"") && !spec.contains("version"), "{spec}");
    let back = ctl.say(&["service", "rollback", "--detach", "web"]);
    assert!(back.code == 5 && back.err.contains("never restores a replaced value"), "{back:?}");
    let inspected = ctl.ok(&["service", "inspect", "web"]).expect("shown");
    assert!(inspected.contains("db version 2 at /etc/db"), "{inspected}");

    secret(&cluster, &["create", "token", "-"], "t");
    ctl.ok(&["alert", "set", "pager", "--webhook", "https://pager.example/", "--secret", "token"])
        .expect("set");
    let held = ctl.say(&["secret", "rm", "token"]);
    assert!(held.code == 5 && held.err.contains("alert \"pager\" is sent with it"), "{held:?}");
    let held = ctl.say(&["secret", "rm", "db"]);
    assert!(held.code == 5 && held.err.contains("service \"web\" mounts it"), "{held:?}");
    assert!(ctl.ok(&["config", "inspect", "--value", "app.conf"]).expect("shown").contains("secret \"db\""));
    ctl.ok(&["service", "rm", "web"]).expect("removed");
    ctl.ok(&["secret", "rm", "db"]).expect("removed");
    assert_eq!(holding(cluster.dir(), CANARY), NONE);
}

#[test]
fn manager_that_is_locked_with_a_passphrase_waits_for_it_and_votes_again() {
    let cluster = Cluster::start(Plan::loopback(3)).expect("three managers");
    secret(&cluster, &["create", "db", "-"], CANARY);
    let locked = cluster.manager(2);
    assert!(locked.call(&["lock", "--key-file"]).expect("it ends").err.contains("stop the manager first"));
    locked.stop().expect("it ends");
    let type_it = |words: &[&str], typed: &str| -> Said {
        let mut command = std::process::Command::new(locked.program());
        command.args(words).arg("--dir").arg(locked.dir());
        tests::command::finish_with(&mut command, typed).expect("it starts").into()
    };
    assert_eq!(holding(locked.dir(), KEY).len(), 1, "its own key lies beside the key file");
    let said = type_it(&["lock", "--passphrase"], "correct horse battery\n");
    assert_eq!(said.code, 0, "{said:?}");
    assert_eq!(holding(locked.dir(), KEY), NONE, "whoever has the disk speaks as nobody");
    locked.start().expect("started");
    wait::until_true("it waits", PATIENCE, || locked.dir().join("unlock.sock").exists()).expect("locked");
    assert_eq!(type_it(&["unlock"], "a wrong passphrase\n").code, 1);
    let reachable = |cluster: &Cluster| {
        let members = cluster.ctl().json(&["manager", "ls"]).expect("a list");
        let is = |member: &serde_json::Value| member["reachable"] == true;
        members.as_array().expect("a list").iter().filter(|member| is(member)).count()
    };
    wait::until_true("it is missed", PATIENCE, || reachable(&cluster) == 2).expect("it takes no part");
    let said = type_it(&["unlock"], "correct horse battery\n");
    assert_eq!((said.code, said.out.as_str()), (0, "unlocked"), "{said:?}");
    wait::until_true("it is back", PATIENCE, || reachable(&cluster) == 3).expect("it takes part");
    assert_eq!(holding(locked.dir(), KEY), NONE);
    let said = type_it(&["transfer"], "correct horse battery\n");
    assert_eq!(said.code, 0, "it proves who it is with its sealed key: {said:?}");
}

#[test]
fn new_value_in_a_stack_comes_and_goes_with_the_release_of_its_deployment() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let stack = |verb: &str, (image, value, label): (u32, &str, &str)| {
        let web = format!(
            "image: 'orch/mimic:{image}', configs: [conf], deploy: {{ replicas: 0, labels: [{label}] }}"
        );
        let text = format!("services: {{ web: {{ {web} }} }}\nconfigs: {{ conf: {{ content: {value} }} }}\n");
        std::fs::write(&file, text).expect("written");
        ctl.ok(&["stack", verb, "-c", file.to_str().expect("text"), "app"]).expect(verb)
    };
    let has = |image: u32, version: u32| {
        let shown = ctl.ok(&["service", "inspect", "app_web"]).expect("shown");
        let (image, version) = (format!("orch/mimic:{image}"), format!("app_conf version {version}"));
        assert!(shown.contains(&image) && shown.contains(&version), "not {image} and {version}: {shown}");
    };
    stack("deploy", (1, "one", "a=1"));
    assert!(stack("diff", (1, "two", "a=1")).contains("config app_conf: another value"));
    stack("deploy", (2, "two", "a=1"));
    has(2, 2);
    ctl.ok(&["stack", "rollback", "app"]).expect("back");
    has(1, 1);
    stack("deploy", (1, "two", "a=1"));
    has(1, 2);
    stack("deploy", (1, "two", "a=2"));
    ctl.ok(&["stack", "rollback", "app"]).expect("only the label goes back");
    has(1, 2);
    assert_eq!(crate::stack_history::spec(&cluster, "app_web")["labels"]["a"], "1");
}

#[test]
fn a_job_of_a_stack_runs_again_for_a_config_and_a_left_out_profile_changes_nothing() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let deploy = |script: &str, password: &str, more: &[&str]| {
        let idle = "image: 'app:1', volumes: ['data:/data'], deploy: { replicas: 1 }";
        let text = format!(
            "services:\n  db: {{ {idle} }}\n  backup: {{ {idle}, configs: [sql], profiles: [tools] }}\n  \
             migrate: {{ image: 'app:1', configs: [sql], secrets: [pw], deploy: {{ mode: replicated-job }} }}\n\
             volumes: {{ data: }}\nconfigs: {{ sql: {{ content: {script} }} }}\nsecrets: {{ pw: {{ content: {password} }} }}\n"
        );
        std::fs::write(&file, text).expect("written");
        let words = ["stack", "deploy", "--detach", "-c", file.to_str().expect("text"), "app"];
        ctl.ok(&[&words, more].concat()).expect("deployed");
        ctl.ok(&["service", "inspect", "app_migrate"]).expect("shown")
    };
    deploy("one", "one", &["--profile", "tools"]);
    let declared = ctl.ok(&["stack", "export", "app"]).expect("declarations");
    assert!(deploy("one", "two", &[]).contains("app_pw version 1"), "not for a password");
    assert_eq!(ctl.ok(&["stack", "export", "app"]).expect("declarations"), declared);
    assert!(deploy("two", "two", &[]).contains("app_sql version 2"));
    assert!(ctl.ok(&["service", "inspect", "app_backup"]).expect("shown").contains("app_sql version 1"));
}

#[test]
fn a_refused_first_deployment_leaves_nothing() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let text = "services: { web: { image: 'app:1', configs: [c], cap_add: [NET_ADMIN] } }\n\
                configs: { c: { content: one } }";
    std::fs::write(&file, text).expect("written");
    assert_eq!(ctl.say(&["stack", "deploy", "-c", file.to_str().expect("text"), "app"]).code, 4);
    for kind in ["config", "network", "stack"] {
        assert_eq!(ctl.ok(&[kind, "ls", "--quiet"]).expect("listed").trim(), "", "{kind}");
    }
    assert!(ctl.say(&["stack", "rm", "app"]).err.contains("there is no stack"));
}

#[test]
fn a_rollback_leaves_no_stack_between_two_deployments() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let deploy = |web: u32, db: u32| {
        let service = |image| format!("{{ image: 'app:{image}', deploy: {{ replicas: 0 }} }}");
        std::fs::write(&file, format!("services: {{ web: {}, db: {} }}", service(web), service(db)))
            .expect("written");
        ctl.ok(&["stack", "deploy", "-c", file.to_str().expect("text"), "app"]).expect("deployed");
    };
    let rolls_back_to = |expected: [&str; 2]| {
        ctl.ok(&["stack", "rollback", "app"]).expect("rolled back");
        let image =
            |name| crate::stack_history::spec(&cluster, name)["template"]["container"]["image"].clone();
        assert_eq!(["app_web", "app_db"].map(image), expected);
    };
    deploy(1, 1);
    deploy(2, 2);
    deploy(3, 2);
    rolls_back_to(["app:2", "app:2"]);
    rolls_back_to(["app:1", "app:1"]);

    deploy(4, 4);
    ctl.ok(&["deploy", "app_web", "--image", "app:5"]).expect("an image from a pipeline");
    let recorded = || ctl.ok(&["stack", "history", "app"]).ok().filter(|it| it.contains("image of app_web"));
    cluster.ask("its revision", PATIENCE, recorded).expect("recorded");
    rolls_back_to(["app:4", "app:4"]);
}

#[test]
fn a_stack_is_pruned_of_what_can_go_and_takes_no_cron_of_another() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let deploy = |name: &str, text: &str, more: &[&str]| {
        std::fs::write(&file, text.replace("IDLE", "image: 'orch/mimic:1', deploy: { replicas: 0 }"))
            .expect("written");
        ctl.say(&[&["stack", "deploy", "--prune", "-c", file.to_str().expect("text"), name], more].concat())
    };
    let cron = "{ image: 'orch/mimic:1', x-orch: { schedule: '0 3 * * *' }, profiles: [backup] }";
    let first = format!(
        "services: {{ web: {{ IDLE, configs: [conf] }}, old: {{ IDLE, ports: ['8080:80'] }}, db-dump: {cron} }}\n\
         configs: {{ conf: {{ content: one }} }}"
    );
    let said = deploy("app", &first, &["--profile", "backup"]);
    assert_eq!(said.code, 0, "{said:?}");
    // A service has another name, a kept release mounts the config, and the cron's profile is not
    // asked for.
    let second =
        format!("services: {{ web: {{ IDLE }}, new: {{ IDLE, ports: ['8080:80'] }}, db-dump: {cron} }}");
    let said = deploy("app", &second, &[]);
    assert!(said.code == 0 && said.err.contains("config app_conf stays"), "{said:?}");
    let left = ctl.ok(&["stack", "services", "app"]).expect("a list");
    assert!(left.contains("app_new") && left.contains("app-db-dump") && !left.contains("app_old"), "{left}");

    let alone = format!("services: {{ dump: {cron} }}");
    let said = deploy("app-db", &alone, &["--profile", "backup"]);
    assert!(said.code == 2 && said.err.contains("not of this stack"), "{said:?}");
    let said = deploy("other", &alone, &["--profile", "backup"]);
    assert_eq!(said.code, 0, "a cron alone has its network: {said:?}");
}

#[test]
fn a_stack_changes_no_config_of_another() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let deploy = |name: &str, value: &str| {
        let web = "{ image: 'orch/mimic:1', deploy: { replicas: 0 }, configs: [conf] }";
        let text =
            format!("services: {{ web: {web} }}\nconfigs: {{ conf: {{ name: site, content: {value} }} }}");
        std::fs::write(&file, text).expect("written");
        ctl.say(&["stack", "deploy", "-c", file.to_str().expect("text"), name])
    };
    assert_eq!((deploy("first", "one").code, deploy("second", "one").code), (0, 0));
    let said = deploy("second", "two");
    assert!(said.code == 2 && said.err.contains("not of this stack"), "{said:?}");
    let said = ctl.say(&["stack", "diff", "--exit-code", "-c", file.to_str().expect("text"), "second"]);
    assert!(said.code == 1 && said.out.contains("would be refused: there is a config site"), "{said:?}");
    assert_eq!(deploy("first", "two").code, 0);
}

#[test]
fn a_renamed_service_leaves_its_directory_before_its_successor_comes() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    for name in ["db", "postgres"] {
        let service = "{ image: 'orch/mimic:1', deploy: { replicas: 0 }, volumes: ['/srv/pg:/data'] }";
        std::fs::write(&file, format!("services: {{ {name}: {service} }}")).expect("written");
        ctl.ok(&["stack", "deploy", "--prune", "-c", file.to_str().expect("text"), "app"]).expect("deployed");
    }
    let audit = ctl.ok(&["audit", "ls"]).expect("the audit");
    let place =
        |words: [&str; 2]| audit.lines().position(|line| words.iter().all(|word| line.contains(word)));
    let (removed, created) = (place(["remove", "service"]), place(["create", "app_postgres"]));
    assert!(removed.is_some() && removed < created, "{audit}");
}

#[test]
fn a_team_takes_no_stack_of_another_and_removes_no_half_of_one() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let [file, context] = ["compose.yaml", "bob.toml"].map(|name| cluster.dir().join(name));
    let path = context.display().to_string();
    cluster.ctl().ok(&["user", "create", "bob", "--role", "team:app=em", "--out", &path]).expect("a user");
    let (admin, bob) = (cluster.ctl(), cluster.ctl().with_config(context));
    let deploy = |service: &str, team: &str| {
        let declared =
            format!("{{ image: 'orch/mimic:1', deploy: {{ replicas: 0, labels: [app={team}] }} }}");
        std::fs::write(&file, format!("services: {{ {service}: {declared} }}")).expect("written");
        ["stack", "deploy", "-c", file.to_str().expect("text"), "app"]
    };
    admin.ok(&deploy("web", "mx")).expect("deployed");
    let said = bob.say(&deploy("api", "em"));
    assert!(said.code == 4 && said.err.contains("which is another team's"), "{said:?}");

    admin.ok(&deploy("api", "em")).expect("an admin may mix them");
    let said = bob.say(&["stack", "rm", "app"]);
    assert!(said.code == 4 && said.err.contains("may not remove stack"), "{said:?}");
    admin.ok(&["service", "inspect", "app_api"]).expect("it is still there");
}

#[test]
fn a_stack_goes_back_past_a_migration_only_when_asked_to() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let deploy = |image: u32| {
        // The hook has a node, and so may have migrated, but it does not succeed there.
        let hook = "{ pre-deploy: migrate, pre-deploy-migration: true, update-failure-action: pause, pre-deploy-timeout: 1s }";
        let web = format!("{{ image: 'orch/mimic:{image}', deploy: {{ replicas: 0 }}, x-orch: {hook} }}");
        std::fs::write(&file, format!("services: {{ web: {web} }}")).expect("written");
        ctl.say(&["stack", "deploy", "-c", file.to_str().expect("text"), "app"])
    };
    assert_eq!(deploy(1).code, 0);
    let failed = deploy(2);
    assert!(failed.code == 3 && failed.err.contains("stack rollback app --keep-migration"), "{failed:?}");
    let refused = ctl.say(&["stack", "rollback", "app"]);
    assert!(refused.code == 2 && refused.err.contains("came with a migration"), "{refused:?}");
    ctl.ok(&["stack", "rollback", "app", "--keep-migration"]).expect("back");
}

#[test]
fn two_services_exchange_ports_and_the_logs_of_a_cron_are_refused_with_the_way_to_them() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let deploy = |of_a: u16, of_b: u16| {
        let service = |port| format!("{{ image: 'app:1', ports: ['{port}:80'], deploy: {{ replicas: 0 }} }}");
        let cron = "{ image: 'app:1', x-orch: { schedule: '0 3 1 1 *' } }";
        let text = format!("services: {{ a: {}, b: {}, dump: {cron} }}", service(of_a), service(of_b));
        std::fs::write(&file, text).expect("written");
        ctl.say(&["stack", "deploy", "-c", file.to_str().expect("text"), "app"])
    };
    assert_eq!(deploy(8080, 8081).code, 0);
    let swapped = deploy(8081, 8080);
    assert_eq!(swapped.code, 0, "{swapped:?}");
    assert_eq!(crate::stack_history::spec(&cluster, "app_a")["ports"][0]["published"], 8081);
    let logs = ctl.say(&["logs", "app-dump"]);
    assert!(logs.code == 1 && logs.err.contains("orchctl cron inspect app-dump"), "{logs:?}");
}

#[test]
fn a_rollback_leads_neither_to_an_old_secret_nor_to_one_that_never_worked() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("one manager");
    let say = |line: &str| cluster.ctl().say(&line.split(' ').collect::<Vec<_>>());
    secret(&cluster, &["create", "key", "-"], "first");
    assert_eq!(say("service create --name web --replicas 0 --secret key app:1").code, 0);
    secret(&cluster, &["update", "key", "-"], "old");
    assert_eq!(say("scale --detach web=1").code, 0);
    for value in ["mistyped", "new"] {
        secret(&cluster, &["update", "--detach", "key", "-"], value);
    }
    let said = say("service rollback --detach web");
    assert!(said.code == 5 && said.err.contains("orchctl secret update"), "{said:?}");
    assert_eq!(say("service rollback --detach --to 2 web").code, 5);
    assert!(say("service inspect web").out.contains("key version 4"));
}

#[test]
fn a_stack_that_fails_lets_its_migration_end_and_then_pauses() {
    let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
    let (ctl, file) = (cluster.ctl(), cluster.dir().join("compose.yaml"));
    let deploy = |image: u32, command: &str| {
        let hook = "{ pre-deploy: /mimic work 12000 0, pre-deploy-migration: true }";
        let app = format!(
            "{{ image: 'orch/mimic:{image}', network_mode: bridge, deploy: {{ replicas: 0 }}, x-orch: {hook} }}"
        );
        let web = format!("{{ image: 'orch/mimic:1', network_mode: bridge, {command} }}");
        std::fs::write(&file, format!("services: {{ app: {app}, web: {web} }}")).expect("written");
        ctl.say(&["stack", "deploy", "-c", file.to_str().expect("text"), "shop"])
    };
    assert_eq!(deploy(1, "").code, 0);
    let failed = deploy(2, "command: [work, '1500', '1']");
    assert!(
        failed.code == 3
            && failed.err.contains("shop_app.hook: completed")
            && failed.err.contains("stack rollback shop --keep-migration"),
        "{failed:?}"
    );
}
