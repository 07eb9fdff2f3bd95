//! Command lines and files against the declarations that they make, written as the files that `inspect --spec` prints.

use clap::Parser as _;
use model::service::{Mode, ServiceSpec};
use spec_flags::{InputError, Local, create, file, update};

use crate::args::{Cli, Command, ServiceCommand};

fn created(line: &[&str]) -> Result<ServiceSpec, InputError> {
    let words = ["orchctl", "service", "create"].iter().chain(line);
    match Cli::try_parse_from(words).expect("the command line is read").command {
        Command::Service(ServiceCommand::Create(flags)) => create::spec(&flags, &Local),
        other => panic!("{other:?}"),
    }
}

fn updated(current: &ServiceSpec, line: &[&str]) -> Result<(ServiceSpec, Vec<String>), InputError> {
    let words = ["orchctl", "service", "update", "ispyb"].iter().chain(line);
    match Cli::try_parse_from(words).expect("the command line is read").command {
        Command::Service(ServiceCommand::Update(flags)) => update::spec(&flags, current, &Local),
        other => panic!("{other:?}"),
    }
}

fn check(line: &[&str], expected: &str) {
    let spec = created(line).expect("the flags are right");
    assert_eq!(file::to_toml(&spec).trim(), expected.trim());
    assert_eq!(file::parse(&file::to_toml(&spec)).expect("it reads back").spec, spec);
    assert_eq!(file::parse(&file::tree(&spec).to_string()).expect("so does JSON").spec, spec);
}

fn paths(failure: InputError) -> Vec<String> {
    failure.problems.into_iter().map(|problem| problem.path).collect()
}

#[test]
fn the_smallest_service_is_a_name_and_an_image() {
    check(
        &["--name", "ispyb", "ispyb:1.2"],
        r#"
name = "ispyb"

[mode]
replicated = 1

[template.container]
image = "ispyb:1.2"
"#,
    );
}

#[test]
fn failover_is_declared_changed_and_taken_back() {
    let line = ["--name", "ispyb", "--mount", "type=volume,src=data,dst=/data", "--failover", "any-backup"];
    assert_eq!(paths(created(&[&line[..], &["a:1"]].concat()).expect_err("two could write")), ["failover"]);
    let leased = [&line[..], &["--failover-after", "1h", "--lease", "30s", "a:1"]].concat();
    let spec = created(&leased).expect("the flags are right");
    let text = file::to_toml(&spec);
    assert!(text.contains("[failover]\nafter = \"1h\"\nto = \"any-backup\""), "{text}");
    assert_eq!(file::parse(&text).expect("it reads back").spec, spec);
    let (later, _) = updated(&spec, &["--failover-after", "2h"]).expect("it is changed");
    assert_eq!(later.failover.map(|policy| policy.after.as_secs()), Some(7_200));
    let (waits, _) = updated(&spec, &["--failover", "wait"]).expect("it is taken back");
    assert_eq!(waits.failover, None);
    let refused = updated(&waits, &["--failover-after", "2h"]).expect_err("nothing happens then");
    assert_eq!(paths(refused), ["--failover-after"]);
}

#[test]
fn every_flag_lands_in_its_field() {
    let line = "--name ispyb --replicas 3 --replicas-max-per-node 1 --env A=1 -e B= --label team=mx \
        --container-label tier=web --constraint node.labels.beamline==id23-1 --placement-pref spread=node.labels.rack \
        --mount type=bind,src=/data,dst=/data,ro --tmpfs /tmp:size=64m --publish 8080:80 -p 53/udp --limit-cpu 1.5 \
        --limit-memory 512m --limit-pids 100 --reserve-cpu 0.5 --reserve-memory 256m --restart-condition on-failure \
        --restart-delay 2s --restart-max-attempts 5 --restart-window 1m30s --update-parallelism 2 --update-order \
        start-first --update-delay 5s --update-monitor 10s --update-failure-action rollback --health-interval 10s \
        --health-timeout 3s --health-retries 4 --health-start-period 1m --stop-signal SIGINT --stop-grace-period 30s \
        --init --read-only --ulimit nofile=1024:4096 --user 1000:1000 --workdir /srv --log-max-size 5m \
        --log-max-files 2 --pull never";
    let mut words: Vec<&str> = line.split_whitespace().collect();
    words.extend([
        "--hostname",
        "{{.Service.Name}}-{{.Task.Slot}}",
        "--health-cmd",
        "curl -f http://localhost/",
    ]);
    words.extend(["--entrypoint", "java -jar", "ispyb:1.2", "--port", "80", "-v"]);
    check(
        &words,
        r#"
name = "ispyb"

[labels]
team = "mx"

[mode]
replicated = 3

[[ports]]
proxy_protocol = false
published = 8080
target = 80

[template.container]
args = [
    "--port",
    "80",
    "-v",
]
command = [
    "java",
    "-jar",
]
hostname = "{{.Service.Name}}-{{.Task.Slot}}"
image = "ispyb:1.2"
init = true
pull = "never"
read_only = true
stop_grace = "30s"
stop_signal = "SIGINT"
user = "1000:1000"
workdir = "/srv"

[template.container.env]
A = "1"
B = ""

[template.container.healthcheck]
interval = "10s"
retries = 4
start_period = "1m"
test = [
    "CMD-SHELL",
    "curl -f http://localhost/",
]
timeout = "3s"

[template.container.labels]
tier = "web"

[template.container.log]
max_files = 2
max_size = "5MiB"

[[template.container.mounts]]
read_only = true
target = "/data"

[template.container.mounts.source]
bind = "/data"

[[template.container.mounts]]
read_only = false
target = "/tmp"

[template.container.mounts.source.tmpfs]
mode = 0
size = "64MiB"

[[template.container.ports]]
protocol = "udp"
published = 0
target = 53

[template.container.resources]
cpu_limit_millis = 1500
cpu_reserve_millis = 500
memory_limit = "512MiB"
memory_reserve = "256MiB"
pids_limit = 100

[[template.container.ulimits]]
hard = 4096
name = "nofile"
soft = 1024

[template.placement]
constraints = ["node.labels.beamline==id23-1"]
max_per_node = 1
spread = ["node.labels.rack"]

[template.restart]
condition = "on-failure"
delay = "2s"
max_attempts = 5
window = "1m30s"

[update]
delay = "5s"
failure_action = "rollback"
monitor = "10s"
order = "start-first"
parallelism = 2
"#,
    );
}

#[test]
fn the_usual_time_to_stand_by_is_kept_if_it_is_given_and_auto_takes_it_back() {
    let spec = created(&["--name", "ispyb", "--update-standby", "10m", "ispyb:1"]).unwrap();
    assert!(spec.update.standby.is_some());
    assert_eq!(file::parse(&file::to_toml(&spec)).unwrap().spec, spec);
    assert_eq!(updated(&spec, &["--update-standby", "auto"]).unwrap().0.update.standby, None);
}

#[test]
fn a_global_service_has_no_count() {
    check(
        &["--name", "agent", "--mode", "global", "--no-healthcheck", "a"],
        r#"
mode = "global"
name = "agent"

[template.container]
image = "a"

[template.container.healthcheck]
interval = "0s"
retries = 0
start_period = "0s"
test = ["NONE"]
timeout = "0s"
"#,
    );
    let refused = created(&["--name", "a", "--mode", "global", "--replicas", "2", "a"]).unwrap_err();
    assert_eq!(paths(refused), ["--replicas"]);
}

#[test]
fn the_first_device_as_docker_names_it_is_not_taken_for_none() {
    let refused = created(&["--name", "a", "--device", "nvidia.com/gpu=0", "a:1"]).expect_err("no GPU");
    assert!(refused.to_string().contains("write nvidia.com/gpu=1"), "{refused}");
}

#[test]
fn capabilities_that_were_added_or_dropped_are_taken_back() {
    let plain = created(&["--name", "web", "web:1"]).unwrap();
    for flag in ["--cap-add", "--cap-drop"] {
        let with = |name: &str| created(&["--name", "web", flag, name, "web:1"]).unwrap();
        assert_eq!(updated(&with("ALL"), &[flag, ""]).unwrap().0, plain, "{flag}");
        assert_eq!(updated(&with("ALL"), &[flag, "", flag, "CHOWN"]).unwrap().0, with("CHOWN"), "{flag}");
    }
}

#[test]
fn all_wrong_flags_are_reported_at_once() {
    let line = [
        "--limit-memory",
        "lots",
        "--publish",
        "http",
        "--env",
        "NOT_SET_ANYWHERE",
        "--restart-delay",
        "soon",
    ];
    let mut found = paths(created(&line).unwrap_err());
    found.sort();
    assert_eq!(found, ["--env", "--limit-memory", "--name", "--publish", "--restart-delay", "IMAGE"]);
    let line =
        ["--name", "Not A Name", "--mount", "type=bind,src=a,dst=/a", "--constraint", "node.x==1", "a:1"];
    let mut found = paths(created(&line).unwrap_err());
    found.sort();
    assert_eq!(found, ["--constraint", "name", "template.container.mounts[0].source"]);
}

#[test]
fn an_environment_file_is_read_and_flags_win_over_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("env");
    std::fs::write(&path, "# comment\n\nA=1\nB=x=y\n").unwrap();
    let path = path.to_str().unwrap();
    let spec = created(&["--name", "a", "--env-file", path, "--env", "A=2", "a"]).unwrap();
    let env: Vec<(&str, &str)> =
        spec.template.container.env.iter().map(|(k, v)| (k.as_str(), v.as_str())).collect();
    assert_eq!(env, [("A", "2"), ("B", "x=y")]);
    let quoted = "export A=\"se \\\"cret\" # as told\nB='a\\n$B#1'\nC=x y # z\nD=#1\nE=\n";
    std::fs::write(path, quoted).unwrap();
    let env = created(&["--name", "a", "--env-file", path, "a"]).unwrap().template.container.env;
    let values: Vec<&str> = env.values().map(String::as_str).collect();
    assert_eq!(values, ["se \"cret", "a\\n$B#1", "x y", "#1", ""]);
    std::fs::write(path, "A=\"open").unwrap();
    let open = created(&["--name", "a", "--env-file", path, "a"]).unwrap_err();
    assert!(open.to_string().contains("does not end with it"), "{open}");
    let missing = created(&["--name", "a", "--env-file", "/does/not/exist", "a"]).unwrap_err();
    assert!(missing.to_string().contains("/does/not/exist"), "{missing}");
}

#[test]
fn an_update_changes_what_it_names_and_nothing_else() {
    let before = created(&[
        "--name",
        "ispyb",
        "--env",
        "A=1",
        "--env",
        "B=2",
        "--publish",
        "80",
        "--publish",
        "90:90",
        "--mount",
        "src=vol,dst=/v",
        "--constraint",
        "node.hostname!=h1",
        "ispyb:1",
    ])
    .unwrap();
    let line = "--image ispyb:2 --env-add A=9 --env-rm B --publish-rm 90 --publish-add 8080:80 --mount-rm /v \
        --constraint-rm node.hostname!=h1 --constraint-add node.class==server --replicas 4 --health-retries 7";
    let (after, warnings) = updated(&before, &line.split_whitespace().collect::<Vec<_>>()).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    let expected = created(&[
        "--name",
        "ispyb",
        "--env",
        "A=9",
        "--publish",
        "8080:80",
        "--constraint",
        "node.class==server",
        "--replicas",
        "4",
        "--health-retries",
        "7",
        "ispyb:2",
    ]);
    assert_eq!(after, expected.unwrap());
    assert_eq!(updated(&before, &[]).unwrap().0, before);
}

#[test]
fn an_update_mounts_one_secret_at_two_paths_as_create_does() {
    let (x, y) = ("key,target=/x", "key,target=/y");
    let both = created(&["--name", "web", "--secret", x, "--secret", y, "web:1"]).unwrap();
    let none = created(&["--name", "web", "web:1"]).unwrap();
    assert_eq!(updated(&none, &["--secret-add", x, "--secret-add", y]).unwrap().0, both);
    assert_eq!(updated(&both, &["--secret-add", y]).unwrap().0, both);
    let at = |path: &str| created(&["--name", "web", "--secret", path, "web:1"]).unwrap();
    assert_eq!(updated(&at(x), &["--secret-add", y]).unwrap().0, at(y), "the only one moves");
}

#[test]
fn aliases_stay_until_others_are_named_or_their_network_is_left() {
    let with =
        |first: &str| created(&["--name", "web", "--network", first, "--network", "back", "web:1"]).unwrap();
    let (db, sql) = ("name=shop,alias=db", "name=shop,alias=sql");
    let after = |line: &[&str]| updated(&with(db), line).unwrap().0;
    assert_eq!(after(&["--network-add", "shop"]), with(db));
    let warning = "--network-add gives all aliases, so this is gone: db".to_owned();
    assert_eq!(updated(&with(db), &["--network-add", sql]).unwrap(), (with(sql), vec![warning]));
    assert_eq!(after(&["--network-rm", "shop", "--network-add", "shop"]), with("shop"));
}

#[test]
fn the_start_interval_of_a_check_is_changed_alone() {
    let (spec, _) =
        updated(&created(&["--name", "web", "web:1"]).unwrap(), &["--health-start-interval", "2s"]).unwrap();
    assert_eq!(spec.template.container.healthcheck.unwrap().start_interval.as_secs(), 2);
}

#[test]
fn options_of_the_log_driver_that_go_for_others_are_named() {
    let line = "--name web --log-driver syslog --log-opt syslog-address=udp://logs:514 web:1";
    let spec = created(&line.split(' ').collect::<Vec<_>>()).unwrap();
    for line in [&["--log-driver", "syslog", "--log-opt", "tag=web"][..], &["--log-driver", "syslog"]] {
        let (_, warnings) = updated(&spec, line).unwrap();
        assert_eq!(warnings, ["--log-opt gives the whole list, so this is gone: syslog-address"]);
    }
}

#[test]
fn the_times_of_a_stop_are_taken_back() {
    let plain = created(&["--name", "web", "web:1"]).unwrap();
    let (slow, _) = updated(&plain, &["--drain", "1m", "--stop-grace-period", "1m"]).unwrap();
    assert_eq!(updated(&slow, &["--drain", "", "--stop-grace-period", ""]).unwrap().0, plain);
}

#[test]
fn removing_what_is_not_there_is_refused() {
    let spec = created(&["--name", "ispyb", "a"]).unwrap();
    for flag in ["--env-rm", "--mount-rm", "--secret-rm", "--network-rm", "--publish-rm", "--label-rm"] {
        assert_eq!(updated(&spec, &[flag, "x"]).unwrap_err().problems[0].path, flag);
    }
}

#[test]
fn part_of_a_flag_that_would_be_dropped_is_refused() {
    for (flag, text) in [
        ("--network", "name=shop,aliass=db"),
        ("--mount", "type=bind,src=/a,dst=/a,volume-opt=o=ro"),
        ("--mount", "src=a,dst=/a,tmpfs-size=1m"),
        ("--mount", "type=tmpfs,src=a,dst=/a"),
    ] {
        assert_eq!(created(&["--name", "web", flag, text, "web:1"]).unwrap_err().problems[0].path, flag);
    }
}

#[test]
fn devices_are_removed_before_they_are_added_and_one_that_is_not_there_is_refused() {
    let with = |device: &str| created(&["--name", "web", "--device", device, "web:1"]).unwrap();
    let line = ["--device-rm", "esrf.fr/camera", "--device", "esrf.fr/camera=2"];
    let (after, warnings) = updated(&with("esrf.fr/camera=1"), &line).unwrap();
    assert_eq!((after, warnings.len()), (with("esrf.fr/camera=2"), 0));
    let line = ["--device-rm", "/dev/kwm", "--device-rm", "esrf.fr/camera"];
    assert_eq!(updated(&with("/dev/kvm"), &line).unwrap_err().problems.len(), 2);
}

#[test]
fn a_mount_is_found_with_or_without_a_slash_at_its_end() {
    let with = |mount: &str| created(&["--name", "web", "--mount", mount, "web:1"]).unwrap();
    let (old, new) = (with("src=old,dst=/d/"), "src=new,dst=/d");
    assert!(updated(&old, &["--mount-rm", "/d"]).unwrap().0.template.container.mounts.is_empty());
    assert_eq!(updated(&old, &["--mount-add", new]).unwrap().0, with(new));
}

#[test]
fn force_counts_up_and_a_file_that_does_not_mention_it_leaves_it() {
    let spec = created(&["--name", "ispyb", "a"]).unwrap();
    let (forced, _) = updated(&spec, &["--force"]).unwrap();
    assert_eq!(forced.template.force, 1);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("spec.toml");
    std::fs::write(&path, file::to_toml(&spec)).unwrap();
    let path = path.to_str().unwrap();
    assert_eq!(updated(&forced, &["--file", path]).unwrap().0, forced);
    // Nor does an export go back to the count of its day.
    let (again, _) = updated(&forced, &["--force"]).unwrap();
    std::fs::write(path, file::to_toml(&forced)).unwrap();
    assert_eq!(updated(&again, &["--file", path]).unwrap().0, again);
    std::fs::write(path, file::to_toml(&spec).replace("ispyb", "other")).unwrap();
    assert_eq!(paths(updated(&forced, &["--file", path]).unwrap_err()), ["name"]);
}

#[test]
fn a_file_creates_a_service_and_flags_apply_on_top() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("spec.toml");
    std::fs::write(&path, "name='a'\nmode={replicated=3}\ntemplate.container.image='a:1'\n").unwrap();
    let spec = created(&["--file", path.to_str().unwrap(), "--replicas", "5"]).unwrap();
    assert_eq!((spec.name.as_str(), spec.mode), ("a", Mode::Replicated(5)));
}

#[test]
fn a_flag_replaces_what_a_file_has_in_the_same_place() {
    let old =
        "--name a --ulimit nofile=1:2 --secret old,target=key --config old,target=/c --network shop a:1";
    let new =
        "--name a --ulimit nofile=3:4 --secret new,target=key --config new,target=/c --network shop a:1";
    let [old, new] = [old, new].map(|line| line.split(' ').collect::<Vec<_>>());
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("spec.toml");
    std::fs::write(&path, file::to_toml(&created(&old).unwrap())).unwrap();
    let line = [&["--file", path.to_str().unwrap()][..], &new[..]].concat();
    assert_eq!(created(&line).unwrap(), created(&new).unwrap());
}

#[test]
fn a_flag_replaces_a_mount_of_a_file_however_its_path_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("spec.toml");
    let mut old = created(&["--name", "a", "--tmpfs", "/data", "a:1"]).unwrap();
    old.template.container.mounts[0].target = "/data/".into();
    std::fs::write(&path, file::to_toml(&old)).unwrap();
    let new = created(&["--file", path.to_str().unwrap(), "--tmpfs", "/data"]).unwrap();
    assert_eq!(new.template.container.mounts.len(), 1);
    assert_eq!(new.template.container.mounts[0].target, "/data");
}

#[test]
fn unknown_fields_and_wrong_values_are_refused_with_their_paths_all_at_once() {
    let text = r#"
        name = 3
        colour = "red"
        mode = "sometimes"
        [template.container]
        image = "a"
        imagee = "b"
        init = "yes"
        ports = [{ target = 80, colour = "blue" }, { target = 70000 }]
        [template.restart]
        delay = "soon"
        max_attempts = -1
    "#;
    // Unreadable units do not hide the rest.
    let mut found = paths(file::parse(text).unwrap_err());
    found.sort();
    let expected = [
        "colour",
        "mode",
        "name",
        "template.container.imagee",
        "template.container.init",
        "template.container.ports[0].colour",
        "template.container.ports[1]",
        "template.restart.delay",
        "template.restart.max_attempts",
    ];
    assert_eq!(found, expected);
}

#[test]
fn unknown_fields_inside_lists_and_optional_parts_are_refused() {
    let text = r#"
        name = "a"
        [template.container]
        image = "a"
        ports = [{ target = 80, mode = "host" }]
        healthcheck = { test = ["CMD", "true"], intervall = "3s" }
        env = { anything = "goes", N = 1 }
    "#;
    let mut found = paths(file::parse(text).unwrap_err());
    found.sort();
    let wrong = ["env.N", "healthcheck.intervall", "ports[0].mode"];
    assert_eq!(found, wrong.map(|path| format!("template.container.{path}")));
}

#[test]
fn what_only_few_services_ask_for_reads_back_too() {
    let line = "--name a --dns 10.0.0.2 --shm-size 64m --sysctl net.core.somaxconn=1024 --tty --oom-score-adj 5 \
        --network name=shop,alias=db --needs tcp:db.example:3306 a:1";
    let spec = created(&line.split_whitespace().collect::<Vec<_>>()).expect("the flags are right");
    assert_eq!(file::parse(&file::to_toml(&spec)).expect("it reads back").spec, spec);
    let wrong = file::to_toml(&spec).replace("shm_size", "shm");
    assert_eq!(paths(file::parse(&wrong).unwrap_err()), ["template.container.runtime.shm"]);
}

#[test]
fn a_file_that_is_neither_toml_nor_json_says_where() {
    assert!(file::parse("name = \n").unwrap_err().message.contains("no TOML"));
    assert!(file::parse("{ \"name\": }").unwrap_err().message.contains("no JSON"));
}

#[test]
fn a_wrong_line_of_a_file_is_told_by_its_number_and_not_quoted() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("env");
    std::fs::write(&path, "KEY=first\nhunter2\n").unwrap();
    let told = created(&["--name", "a", "--env-file", path.to_str().unwrap(), "a"]).unwrap_err().to_string();
    assert!(told.contains("env:2") && !told.contains("hunter"), "{told}");
    let told = file::parse("env = { PW = 'hunter2' B = '1' }").unwrap_err().to_string();
    assert!(told.contains("line 1") && !told.contains("hunter"), "{told}");
}

#[test]
fn an_empty_command_brings_the_health_check_of_the_image_back() {
    let plain = created(&["--name", "web", "web:1"]).unwrap();
    for flag in ["--health-cmd=false", "--no-healthcheck"] {
        let spec = created(&["--name", "web", flag, "web:1"]).unwrap();
        assert_eq!(updated(&spec, &["--health-cmd", ""]).unwrap().0, plain, "{flag}");
    }
}

#[test]
fn probes_read_back_and_are_taken_away_one_by_one() {
    let line = [
        "--name",
        "ispyb",
        "--probe-startup",
        "tcp:8080,deadline=3m",
        "--probe-readiness",
        "http:8080/status,body-not=Exception,interval=2s",
        "--probe-liveness",
        "exec:/check alive,timeout=5s,failures=4",
        "--diagnose",
        "exec:jcmd 1 Thread.print,within=20s",
        "ispyb:1.2",
    ];
    check(
        &line,
        r#"
name = "ispyb"

[mode]
replicated = 1

[template.container]
image = "ispyb:1.2"

[template.container.probes]
start_deadline = "3m"

[template.container.probes.diagnosis]
within = "20s"

[template.container.probes.diagnosis.by]
exec = [
    "jcmd",
    "1",
    "Thread.print",
]

[template.container.probes.liveness]
failures = 4
timeout = "5s"

[template.container.probes.liveness.check]
exec = [
    "/check",
    "alive",
]

[template.container.probes.readiness]
interval = "2s"

[template.container.probes.readiness.check.http]
body_not = "Exception"
path = "/status"
port = 8080

[template.container.probes.startup.check]
tcp = 8080
"#,
    );
    let spec = created(&line).unwrap();
    let (spec, _) =
        updated(&spec, &["--probe-startup", "none", "--probe-liveness", "none", "--diagnose", "none"])
            .unwrap();
    let probes = spec.template.container.probes;
    assert!(
        probes.diagnosis.is_none()
            && probes.startup.is_none()
            && probes.liveness.is_none()
            && probes.readiness.is_some()
    );
    assert!(probes.start_deadline.is_zero());
}

#[test]
fn a_pre_deploy_hook_reads_back_and_is_taken_away() {
    let line = [
        "--name",
        "ispyb",
        "--pre-deploy",
        "/opt/migrate --to 'latest one'",
        "--pre-deploy-timeout",
        "15m",
        "--pre-deploy-migration",
        "true",
        "ispyb:1.2",
    ];
    check(
        &line,
        r#"
name = "ispyb"

[mode]
replicated = 1

[template.container]
image = "ispyb:1.2"

[update.pre_deploy]
command = [
    "/opt/migrate",
    "--to",
    "latest one",
]
migration = true
retries = 0
timeout = "15m"
"#,
    );
    let spec = created(&line).unwrap();
    let (changed, _) =
        updated(&spec, &["--pre-deploy-retries", "2", "--pre-deploy-migration", "false"]).unwrap();
    let hook = changed.update.pre_deploy.unwrap();
    assert_eq!((hook.retries, hook.migration, hook.command.len()), (2, false, 3));
    let (without, _) = updated(&spec, &["--pre-deploy", ""]).unwrap();
    assert_eq!(without.update.pre_deploy, None);
    assert_eq!(paths(updated(&without, &["--pre-deploy-retries", "2"]).unwrap_err()), ["--pre-deploy"]);
}

#[test]
fn the_access_log_of_a_port_is_declared_by_its_share() {
    let port = "published=80,target=8080,http,log=1/100,log-mask=keys/*,log-query";
    check(
        &["--name", "ispyb", "--publish", port, "ispyb:1.2"],
        r#"
name = "ispyb"

[mode]
replicated = 1

[[ports]]
proxy_protocol = false
published = 80
target = 8080

[ports.http]
backend = "http1"
hosts = []
log = "1/100"
log_mask = ["keys/*"]
log_query = true
path = "/"
sticky = false
timeout = "1m"
try_timeout = "1h"

[template.container]
image = "ispyb:1.2"
"#,
    );
    let wrong = "name = \"a\"\n[[ports]]\npublished = 80\ntarget = 80\n[ports.http]\nlog = \"some\"\n";
    assert_eq!(paths(file::parse(wrong).unwrap_err()), ["ports[].http.log"]);
}

#[test]
fn one_of_several_ports_of_a_target_is_removed_and_what_else_goes_is_said() {
    let route = "published=80,target=8080,http,host=a.example";
    let before = created(&["--name", "web", "--publish", route, "--publish", "443:8080", "web:1"]).unwrap();
    let after = |line: &[&str]| {
        let (spec, warnings) = updated(&before, line).unwrap();
        (spec.ports.iter().map(|port| port.published).collect::<Vec<_>>(), warnings.concat())
    };
    assert_eq!(after(&["--publish-rm", "443:8080"]), (vec![80], String::new()));
    assert!(after(&["--publish-rm", "8080"]).1.contains("removes 2 ports"));
    assert_eq!(after(&["--publish-add", "80:8080,host=b.example"]), (vec![80, 443, 80], String::new()));
    assert_eq!(after(&["--publish-add", "80:8081,host=a.example"]), (vec![80, 443], String::new()));
    assert_eq!(after(&["--publish-add", "80:8080,host=a.example,host=b.example"]).1, "");
    assert!(after(&["--publish-add", "80:8080"]).1.contains("no longer has the route a.example"));
    assert!(after(&["--image", "web:1"]).1.contains("orchctl deploy web"));
}

#[test]
fn a_route_without_tls_ends_no_other_route_with_it_and_a_new_protocol_is_warned_of() {
    let before = created(&["--name", "web", "-p", "443:8080,host=a.example,tls=a", "web:1"]).unwrap();
    let add = |port| updated(&before, &["--publish-add", port]).map(|(_, warnings)| warnings.concat());
    assert!(add("443:8080,host=b.example").is_err());
    assert_eq!(add("443:8080,host=a.example").unwrap(), "");
    assert!(
        updated(&before, &["--publish-rm", "443:8080", "--publish-add", "443:8080,host=b.example"]).is_ok()
    );
    assert!(add("443:8081,host=a.example,tls=a,backend=h2c").unwrap().contains("change at once"));
}

#[test]
fn a_port_or_a_device_that_is_added_again_changes_nothing() {
    let line = "--name web -p 53:53/udp -p 54:54/udp --device /dev/kvm --device /dev/fuse web:1";
    let spec = created(&line.split(' ').collect::<Vec<_>>()).unwrap();
    for line in [["--publish-add", "53:53/udp"], ["--device", "/dev/kvm"]] {
        assert_eq!(updated(&spec, &line).unwrap().0, spec, "{line:?}");
    }
}

#[test]
fn one_device_may_be_at_two_paths() {
    let (a, b) = ("/dev/null:/dev/a", "/dev/null:/dev/b");
    let both = created(&["--name", "web", "--device", a, "--device", b, "web:1"]).unwrap();
    assert_eq!(both.template.container.security.devices.len(), 2);
    assert_eq!(updated(&both, &["--device", b]).unwrap().0, both);
    let at = |device: &str| created(&["--name", "web", "--device", device, "web:1"]).unwrap();
    assert_eq!(updated(&at(a), &["--device", b]).unwrap().0, at(b), "the only one moves");
}

#[test]
fn empty_entry_point_takes_the_place_of_the_images() {
    let spec = created(&["--name", "web", "--entrypoint", "", "web:1", "echo", "mine"]).expect("valid");
    let container = spec.template.container;
    assert_eq!((container.command, container.args.len()), (vec!["echo".into(), "mine".into()], 0));
}

#[test]
fn what_is_typed_as_for_docker_is_understood_or_warned_of() {
    let line =
        "--name ispyb --constraint node.platform.arch!=amd64 -p 80:8080 -p 53:53/udp --host a:192.0.2.1 app";
    let spec = created(&line.split(' ').collect::<Vec<_>>()).unwrap();
    assert_eq!(spec.template.placement.constraints[0].value, "x86_64");
    let line = ["--publish-rm", "published=80,target=8080", "--host", "b=[2001:db8::2]"];
    let (changed, warnings) = updated(&spec, &line).unwrap();
    assert_eq!((changed.ports.len(), changed.template.container.ports.len()), (1, 0));
    assert_eq!(warnings, ["--host gives the whole list, so this is gone: a"]);
    assert_eq!(changed.template.container.runtime.hosts["b"], "2001:db8::2");
    let [a, b] = ["a", "b"].map(|host| format!("published=81,target=8080,http,host={host}.example"));
    let (routed, _) = updated(&changed, &["--publish-add", &a, "--publish-add", &b]).unwrap();
    assert_eq!(
        updated(&routed, &["--publish-rm", &a]).unwrap().0.ports,
        [routed.ports[0].clone(), routed.ports[2].clone()]
    );

    let late = |line: &str| {
        let matches = <Cli as clap::CommandFactory>::command().try_get_matches_from(line.split(' '));
        crate::args::flag_after_image(&matches.unwrap())
    };
    assert_eq!(late("orchctl run curl -u name:word").as_deref(), Some("user"));
    for line in ["orchctl run -u app curl --json", "orchctl run curl -- -u x", "orchctl run curl --version"] {
        assert_eq!(late(line), None, "{line}");
    }
    assert_eq!(late("orchctl service update web --image app:2 -u app"), None);
    assert!(crate::value::window::age("2020-01-01T00:00:00Z", 0).unwrap().as_secs() > 86_400);
}

#[test]
fn an_update_with_a_list_of_create_is_told_the_flag_that_adds() {
    let told =
        |line: &str| crate::args::with_tip(Cli::try_parse_from(line.split(' ')).unwrap_err()).to_string();
    assert!(told("orchctl service update web -e A=1").contains("'--env-add'"));
    assert!(told("orchctl service update web --mount x").contains("'--mount-add'"));
    assert!(!told("orchctl service update web --tmpfs /x").contains("--tmpfs-add"));
    assert!(!told("orchctl scale -e A=1").contains("--env-add"));
}
