//! Docker's API as plain HTTP, where no client of Docker's and no engine is needed.

use std::io::{BufRead as _, BufReader, Write as _};

use reqwest::{Client, Method, StatusCode};
use serde_json::{Value, json};
use tests::cluster::Plan;

use super::PATIENCE;
use super::rest::{Site, client, web};

#[test]
fn dockers_log_of_a_task_keeps_its_frames_when_its_service_gets_a_terminal() {
    let site = Site::of(Plan::preview(1, 1));
    let ctl = |line: &str| site.cluster.ctl().ok(&line.split(' ').collect::<Vec<_>>()).expect("accepted");
    ctl("service create --detach --name web --update-order start-first orch/mimic:1");
    let runs = || site.cluster.tasks("web").ok()?.into_iter().find(|task| task.state == "running");
    let task = site.cluster.ask("a task to run", PATIENCE, runs).expect("one does");
    // The preview engine has no such image, so the task stays.
    ctl("service update --detach --tty --update-failure-action pause --image nothing:1 web");
    let url = format!("https://{}/tasks/{}/logs?stdout=1", site.cluster.address(0), task.id);
    let answer = site.runtime.block_on(async { site.client.get(url).send().await }).expect("an answer");
    assert_eq!(answer.headers()["content-type"], "application/vnd.docker.multiplexed-stream");
}

#[test]
fn the_name_of_an_image_sends_no_manager_to_a_registry_that_is_not_declared() {
    let site = Site::start();
    let stranger = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let host = stranger.local_addr().expect("an address");
    let url = format!("https://{}/v1.41/distribution/{host}/app:1/json", site.cluster.address(0));
    let said = site.runtime.block_on(async { site.client.get(url).send().await?.text().await });
    assert!(said.as_ref().is_ok_and(|text| text.contains("orchctl registry set")), "{said:?}");
    stranger.set_nonblocking(true).expect("a socket");
    assert!(stranger.accept().is_err());
}

#[test]
fn dockers_login_succeeds_if_the_registry_takes_the_password() {
    let site = Site::start();
    let registry = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let host = registry.local_addr().expect("an address").to_string();
    std::thread::spawn(move || {
        for mut stream in registry.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            // ann:pw
            let is_known = head.iter().any(|line| line.ends_with(": Basic YW5uOnB3"));
            let status = if is_known { "200 OK" } else { "401 Unauthorized" };
            let fields = "www-authenticate: Basic realm=\"x\"\r\ncontent-length: 0\r\nconnection: close";
            stream.write_all(format!("HTTP/1.1 {status}\r\n{fields}\r\n\r\n").as_bytes()).expect("sent");
        }
    });
    site.cluster.ctl().ok(&["registry", "set", &host, "--plain-http", "--no-check"]).expect("declared");
    let log_in = |password: &str| {
        let login = json!({ "username": "ann", "password": password, "serveraddress": host });
        site.ask(Method::POST, ".43/auth", &[], &login)
    };
    let (status, _, body) = log_in("pw");
    assert_eq!(status, StatusCode::OK, "{body}");
    assert_eq!(body, json!({ "Status": "Login Succeeded", "IdentityToken": "" }));
    let (status, _, body) = log_in("wrong");
    assert_eq!(status, StatusCode::UNAUTHORIZED, "{body}");
}

#[test]
fn a_removal_by_docker_that_is_refused_costs_no_service_its_releases() {
    let site = Site::start();
    let ctl = site.cluster.ctl();
    let run = |line: &str| drop(ctl.ok(&line.split(' ').collect::<Vec<_>>()).expect(line));
    // Behind the /v1 of our own API: a version of Docker's.
    let remove = || site.ask(Method::DELETE, ".43/secrets/key", &[], &Value::Null).0;
    let releases = || {
        let views = ctl.json(&["service", "inspect", "web"]).expect("it is there");
        views[0]["service"]["releases"].as_array().expect("a list").len()
    };
    assert_eq!(ctl.say_to(&["secret", "create", "key", "-"], "value").code, 0);
    run("service create --name web --replicas 0 --secret key app:1");
    run("service update --secret-rm key web");

    run("alert set pager --webhook https://pager.example/ --secret key");
    assert_eq!((remove(), releases()), (StatusCode::BAD_REQUEST, 2), "an alert needs it");
    run("alert rm pager");

    // Its release waits for a node.
    run("service create --name worker --detach --secret key app:1");
    run("service update --detach --secret-rm key worker");
    run("deploy pause worker");
    assert_eq!((remove(), releases()), (StatusCode::BAD_REQUEST, 2), "a paused release may go back to it");
    run("service rm worker");

    assert_eq!((remove(), releases()), (StatusCode::NO_CONTENT, 1));
}

#[test]
fn services_that_docker_makes_at_once_get_a_port_each() {
    let site = Site::start();
    let create = |number: u32| {
        let declared = json!({
            "Name": format!("web{number}"),
            "TaskTemplate": { "ContainerSpec": { "Image": "app:1" } },
            "EndpointSpec": { "Ports": [{ "TargetPort": 80 }] },
        });
        let (status, _, body) = site.ask(Method::POST, ".43/services/create", &[], &declared);
        assert_eq!(status, StatusCode::CREATED, "{body}");
    };
    std::thread::scope(|scope| (0..8).for_each(|number| drop(scope.spawn(move || create(number)))));
}

#[test]
fn dockers_past_events_have_each_change_of_a_service_also_of_one_that_is_gone() {
    let site = Site::start();
    let mut declared = web("registry.example/web:1");
    assert_eq!(site.put("/services/web", &declared).0, 201);
    declared["labels"]["team"] = json!("saxs");
    assert_eq!(site.put("/services/web", &declared).0, 200);
    assert_eq!(site.ask(Method::POST, "/services/web/scale", &[], &json!({ "replicas": 3 })).0, 202);
    assert_eq!(site.ask(Method::DELETE, "/services/web", &[], &Value::Null).0, 202);
    let now = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs_f64();
    let url = format!("https://{}/events?since=1&until={now}", site.cluster.address(0));
    let told = site.runtime.block_on(async { site.client.get(url).send().await?.text().await });
    let told = told.expect("events");
    let events = told.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    let of_web = events.filter(|event| event["Actor"]["Attributes"] == json!({ "name": "web" }));
    let actions: Value = of_web.map(|event| event["Action"].clone()).collect();
    assert_eq!(actions, json!(["create", "update", "update", "remove"]), "{told}");
}

#[test]
fn dockers_list_of_services_is_of_now_and_of_what_its_caller_may_see() {
    let site = Site::start();
    let path = |name: &str| site.cluster.dir().join(name);
    let (file, certificates) = (path("ann.out.toml").display().to_string(), path("ann"));
    site.cluster.ctl().ok(&["user", "create", "ann", "--role", "viewer", "--out", &file]).expect("a user");
    let ann = site.cluster.ctl().with_config(path("ann.toml"));
    ann.ok(&["context", "import", &file]).expect("imported");
    ann.ok(&["context", "docker", "--dir", &certificates.display().to_string()]).expect("a certificate");
    let viewer = client(&certificates, true);
    let listed = |client: &Client| {
        let request = client.get(format!("https://{}/services?status=1", site.cluster.address(0)));
        let text = site.runtime.block_on(async { request.send().await?.text().await });
        let all: Vec<Value> = serde_json::from_str(&text.expect("a list")).expect("JSON");
        assert!(all.iter().all(|service| service["ServiceStatus"]["DesiredTasks"] == 2), "{all:?}");
        all.iter().map(|it| it["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"][0].clone()).collect::<Value>()
    };
    assert_eq!(listed(&site.client), json!([]));
    for value in ["1", "2"] {
        let mut declared = web("registry.example/web:1");
        declared["template"]["container"]["env"] = json!({ "A": value });
        for name in ["/services/one", "/services/two"] {
            assert!(site.put(name, &declared).0.is_success());
        }
        let shown = format!("A={value}");
        assert_eq!(listed(&site.client), json!([shown, shown]));
        assert_eq!(listed(&viewer), json!(["A=(hidden)", "A=(hidden)"]));
        assert_eq!(listed(&site.client), json!([shown, shown]));
    }
}

#[test]
fn platforms_are_warned_of_only_if_the_service_may_get_a_node_that_they_leave_out() {
    let site = Site::of(Plan::preview(1, 1));
    let own = std::env::consts::ARCH;
    let is_told = || site.get(".43/nodes").to_string().contains(own).then_some(());
    site.cluster.ask("the node's architecture", PATIENCE, is_told).expect("it has told it");
    let warnings = |listed: &[&str], constraints: &[&str]| {
        let platforms: Value = listed.iter().map(|name| json!({ "Architecture": name })).collect();
        let placement = json!({ "Platforms": platforms, "Constraints": constraints });
        let template = json!({ "ContainerSpec": { "Image": "app:1" }, "Placement": placement });
        let declared = json!({ "TaskTemplate": template });
        let (status, _, body) = site.ask(Method::POST, ".43/services/create", &[], &declared);
        assert_eq!(status, StatusCode::CREATED, "{body}");
        body["Warnings"].clone()
    };
    let said = warnings(&["s390x"], &[]).to_string();
    assert!(said.contains(&format!("is {own}, which it does not list")), "{said}");
    assert_eq!(warnings(&["s390x", own], &[]), Value::Null);
    assert_eq!(warnings(&["s390x"], &["node.platform.arch==s390x"]), Value::Null);
}

#[test]
fn dockers_log_goes_on_at_the_stamp_of_a_line_and_misses_nothing_of_a_refused_task() {
    let site = Site::of(Plan::preview(1, 1));
    let ctl = |line: &str| site.cluster.ctl().ok(&line.split(' ').collect::<Vec<_>>()).expect("accepted");
    let log = |service: &str, more: &str| {
        let path = format!("services/{service}/logs?stdout=1&timestamps=1{more}");
        let request = site.client.get(format!("https://{}/{path}", site.cluster.address(0)));
        site.runtime.block_on(async { request.send().await?.text().await }).expect("an answer")
    };
    ctl("service create --name web orch/mimic:1");
    let is_ready = || Some(log("web", "")).filter(|log| log.contains("ready"));
    let whole = site.cluster.ask("its last line", PATIENCE, is_ready).expect("it is there");
    // Behind the eight bytes of its frame.
    let stamp = whole.lines().last().and_then(|line| line[8..].split(' ').next()).expect("a line");
    let since = tests::command::call("date", &["--date", stamp, "+%s.%N"]).expect("a time");
    let rest = log("web", &format!("&since={}", since.trim()));
    assert!(rest.contains("ready") && !rest.contains("starting"), "{rest}");

    ctl("service create --detach --name lacking nothing:1");
    let tried = || {
        let tasks = site.get(".43/tasks?filters={\"service\":[\"lacking\"]}");
        let waits = |task: &Value| task["Status"]["State"] == "pending";
        tasks.as_array().filter(|all| all.len() > 3 && all.iter().any(waits)).cloned()
    };
    let mut tasks = site.cluster.ask("three tries", PATIENCE, tried).expect("it is tried again");
    assert_eq!(tasks.pop().expect("some")["Status"]["State"], "pending");
    assert!(tasks.iter().rev().map(|task| task["CreatedAt"].as_str()).is_sorted(), "{tasks:?}");
    assert_eq!(log("lacking", ""), "");
}

#[test]
fn an_update_that_completed_earlier_does_not_tell_docker_that_a_service_is_well() {
    let site = Site::of(Plan::preview(1, 1));
    let ctl = |line: &str| site.cluster.ctl().ok(&line.split(' ').collect::<Vec<_>>()).expect("accepted");
    let state = || site.get(".43/services/web")["UpdateStatus"]["State"].clone();
    ctl("service create --name web --update-monitor 1s orch/mimic:1");
    ctl("service update --env-add A=1 web");
    let repeat = || {
        let shown = site.get(".43/services/web");
        let path = format!(".43/services/web/update?version={}", shown["Version"]["Index"]);
        assert!(site.ask(Method::POST, &path, &[], &shown["Spec"]).0.is_success());
    };
    repeat();
    assert_eq!(state(), "completed");
    ctl("node drain --force h1");
    assert_eq!(state(), "completed");
    repeat();
    assert_eq!(state(), Value::Null);
    // A replica that crashes runs for moments.
    ctl("node activate h1");
    site.cluster.wait_healthy("web", 1, PATIENCE).expect("it is back");
    assert_eq!(state(), Value::Null);
    repeat();
    assert_eq!(state(), "completed");
}

#[test]
fn docker_is_told_that_the_same_declaration_resumes_no_release() {
    let site = Site::start();
    let ctl = |line: &str| site.cluster.ctl().ok(&line.split(' ').collect::<Vec<_>>()).expect("accepted");
    ctl("service create --name web --detach app:1");
    ctl("service update --detach --env-add A=1 web");
    ctl("deploy pause web");
    let shown = site.get(".43/services/web");
    let path = format!(".43/services/web/update?version={}", shown["Version"]["Index"]);
    let (status, _, body) = site.ask(Method::POST, &path, &[], &shown["Spec"]);
    assert!(status.is_success() && body.to_string().contains("orchctl deploy resume web"), "{body}");
}

#[test]
fn dockers_tasks_of_a_removed_stack_are_listed_until_they_have_ended() {
    let site = Site::of(Plan::preview(1, 1));
    let ctl = |line: &str| site.cluster.ctl().ok(&line.split(' ').collect::<Vec<_>>()).expect("accepted");
    let (label, slow) = ("com.docker.stack.namespace=s", "--env MIMIC_IGNORE_TERM=1 --stop-grace-period 10m");
    ctl(&format!("service create --name s_db --label {label} {slow} orch/mimic:1"));
    ctl("service rm --detach s_db");
    let tasks = site.get(&format!(".43/tasks?filters={{\"label\":[\"{label}\"]}}"));
    let shown = |task: &Value| [task["DesiredState"].clone(), task["Status"]["State"].clone()];
    assert_eq!(Vec::from_iter(tasks.as_array().expect("a list").iter().map(shown)), [["remove", "running"]]);
    assert_eq!(site.get(".43/services"), json!([]));
}

#[test]
fn docker_brings_the_newest_config_to_a_service_that_was_rolled_back() {
    let site = Site::start();
    let ctl = site.cluster.ctl();
    assert_eq!(ctl.say_to(&["config", "create", "c", "-"], "old").code, 0);
    ctl.ok(&["service", "create", "--name", "web", "--replicas", "0", "--config", "c", "app:1"])
        .expect("made");
    assert_eq!(ctl.say_to(&["config", "update", "c", "-"], "new").code, 0);
    ctl.ok(&["service", "rollback", "web"]).expect("it is back");
    let mounted_after = |id: Option<Value>| {
        let mut shown = site.get(".43/services/web");
        if let Some(id) = id {
            shown["Spec"]["TaskTemplate"]["ContainerSpec"]["Configs"][0]["ConfigID"] = id;
        }
        let path = format!(".43/services/web/update?version={}", shown["Version"]["Index"]);
        assert!(site.ask(Method::POST, &path, &[], &shown["Spec"]).0.is_success());
        let view = site.cluster.service("web").expect("it is there");
        view["service"]["spec"]["template"]["container"]["configs"][0]["version"].clone()
    };
    assert_eq!(mounted_after(None), 1);
    assert_eq!(mounted_after(Some(site.get(".43/configs/c")["ID"].clone())), 2);
}
