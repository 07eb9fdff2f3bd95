//! deploy/gitlab as GitLab reads it: which jobs a pipeline gets, which of them begin by themselves, and what a click on an environment does.
//! The script lines are run against a cluster by `cargo xtask scenario releases`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use tests::binaries::workspace;

/// Jobs, templates and settings by their keys.
type Config = Map<String, Value>;

/// What starts a pipeline: the variables that GitLab sets for it.
type Cause = [(&'static str, &'static str)];

const MAIN: &Cause = &[("CI_PIPELINE_SOURCE", "push"), ("CI_COMMIT_BRANCH", "main"), PROTECTED];
const BRANCH: &Cause = &[("CI_PIPELINE_SOURCE", "push"), ("CI_COMMIT_BRANCH", "fix")];
const BRANCH_UNDER_REVIEW: &Cause =
    &[("CI_PIPELINE_SOURCE", "push"), ("CI_COMMIT_BRANCH", "fix"), ("CI_OPEN_MERGE_REQUESTS", "mx/ispyb!7")];
const MERGE_REQUEST: &Cause = &[("CI_PIPELINE_SOURCE", "merge_request_event")];
const TAG: &Cause = &[("CI_PIPELINE_SOURCE", "push"), ("CI_COMMIT_TAG", "v1"), PROTECTED];
const PROTECTED: (&str, &str) = ("CI_COMMIT_REF_PROTECTED", "true");

/// The templates as `include` merges them: mappings key by key, anything else as the last one says.
fn include(files: &[&str]) -> Config {
    let mut whole = Value::Object(Config::new());
    for file in files {
        let text = std::fs::read_to_string(workspace().join("deploy/gitlab").join(file)).expect("a template");
        merge(&mut whole, serde_saphyr::from_str(&text).expect("YAML"));
    }
    let Value::Object(whole) = whole else { panic!("a mapping") };
    whole
}

fn merge(into: &mut Value, from: Value) {
    match (into, from) {
        (Value::Object(into), Value::Object(from)) => {
            for (key, value) in from {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, from) => *into = from,
    }
}

/// A job with what it extends.
fn job(config: &Config, name: &str) -> Value {
    let own = config.get(name).unwrap_or_else(|| panic!("there is no job {name}"));
    let mut whole = own["extends"].as_str().map_or(Value::Null, |base| job(config, base));
    merge(&mut whole, own.clone());
    whole
}

fn jobs(config: &Config) -> BTreeMap<&str, Value> {
    let names = config.keys().filter(|name| name.starts_with("orch:"));
    names.map(|name| (name.as_str(), job(config, name))).collect()
}

/// Whether an expression of `rules:if` holds: variables, texts, `==` and `&&` are all that the templates use.
fn holds(expression: &str, cause: &Cause) -> bool {
    let value = |word: &str| match word.strip_prefix('$') {
        Some("CI_DEFAULT_BRANCH") => Some("main".to_owned()),
        Some(name) => cause.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()),
        None => Some(word.trim_matches('"').to_owned()),
    };
    expression.split("&&").map(str::trim).all(|term| match term.split_once("==") {
        Some((one, other)) => value(one.trim()) == value(other.trim()),
        None => value(term).is_some_and(|value| !value.is_empty()),
    })
}

/// The jobs of a pipeline: `name` begins by itself, `name?` waits for a click and holds nobody up.
fn pipeline(config: &Config, cause: &Cause) -> String {
    let mut found = Vec::new();
    for (name, job) in jobs(config) {
        let automatic = serde_json::json!({});
        let rule = match job["rules"].as_array() {
            Some(rules) => {
                rules.iter().find(|rule| rule["if"].as_str().is_none_or(|text| holds(text, cause)))
            }
            // Jobs without rules are for branches and tags.
            None => (cause != MERGE_REQUEST).then_some(&automatic),
        };
        match rule.map(|rule| (rule["when"].as_str().unwrap_or("on_success"), &rule["allow_failure"])) {
            None | Some(("never", _)) => {}
            Some(("on_success", _)) => found.push(name.to_owned()),
            Some(("manual", Value::Bool(true))) => found.push(format!("{name}?")),
            other => panic!("{name}: {other:?} would hold the pipeline up"),
        }
    }
    let there: BTreeSet<&str> = found.iter().map(|name| name.trim_end_matches('?')).collect();
    for name in &there {
        for needed in job(config, name)["needs"].as_array().into_iter().flatten() {
            let needed = needed.as_str().expect("a name");
            assert!(there.contains(needed), "{name} needs {needed}, which {cause:?} does not bring");
        }
    }
    found.join(" ")
}

#[test]
fn each_pipeline_has_the_jobs_that_are_for_it() {
    let releases = include(&["orch.gitlab-ci.yml"]);
    let of_main = "orch:build orch:deploy orch:rollback?";
    let with_canary = [MAIN, &[("ORCH_CANARY", "true")]].concat();
    assert_eq!(pipeline(&releases, &with_canary), "orch:build orch:canary orch:rollback?");
    for (cause, jobs) in [(MAIN, of_main), (BRANCH, "orch:build"), (MERGE_REQUEST, ""), (TAG, "orch:build")] {
        assert_eq!(pipeline(&releases, cause), jobs, "{cause:?}");
    }
    let with_tokens = include(&["orch.gitlab-ci.yml", "orch-id-token.gitlab-ci.yml"]);
    assert_eq!(pipeline(&with_tokens, MAIN), of_main);
    let reviews = include(&["orch.gitlab-ci.yml", "review.gitlab-ci.yml"]);
    let of_request = "orch:build orch:review orch:review:stop?";
    for (cause, jobs) in [
        (MAIN, of_main),
        (BRANCH, "orch:build"),
        (BRANCH_UNDER_REVIEW, ""),
        (MERGE_REQUEST, of_request),
        (TAG, "orch:build"),
    ] {
        assert_eq!(pipeline(&reviews, cause), jobs, "{cause:?}");
    }
}

#[test]
fn who_stops_an_environment_ends_a_review_and_never_touches_production() {
    let config = include(&["orch.gitlab-ci.yml", "review.gitlab-ci.yml"]);
    let jobs = jobs(&config);
    let mut stopped = BTreeSet::new();
    for (name, job) in &jobs {
        let environment = &job["environment"];
        if environment["action"] == "stop" {
            assert_ne!(environment["name"], "production", "{name} would mark production as stopped");
        }
        let Some(stop) = environment["on_stop"].as_str() else { continue };
        let ends = &jobs[stop];
        assert_eq!(
            (&ends["environment"]["name"], &ends["environment"]["action"]),
            (&environment["name"], &"stop".into())
        );
        let script = ends["script"].to_string();
        assert!(
            script.contains("service rm \\\"$ORCH_REVIEW\\\"") && !script.contains("rollback"),
            "{stop}: {script}"
        );
        stopped.insert(environment["name"].as_str().expect("a name"));
    }
    assert_eq!(stopped, BTreeSet::from(["review/$CI_COMMIT_REF_SLUG"]));
}

#[test]
fn production_is_changed_from_the_protected_default_branch_only_and_taken_back_without_waiting_for_anything()
{
    let config = include(&["orch.gitlab-ci.yml"]);
    for (name, job) in jobs(&config) {
        if job["environment"]["name"] != "production" {
            continue;
        }
        for rule in job["rules"].as_array().expect("rules") {
            let condition = rule["if"].as_str().expect("a condition");
            assert!(!holds(condition, &MAIN[..2]), "{name} runs for an unprotected branch");
        }
    }
    for name in ["orch:deploy", "orch:canary"] {
        assert!(job(&config, name)["needs"].is_null(), "{name} would not wait for the project's tests");
    }
    assert_eq!(config["stages"][1], "test", "the stage of jobs that name none");
    let rollback = job(&config, "orch:rollback");
    assert_eq!(
        rollback["needs"],
        serde_json::json!([]),
        "a deployment that failed or is under way is no reason to wait"
    );
}

/// Runs a job of a merge request with an `orchctl` that lists `services` and whose `deploy` and
/// `create` end with `code`; the job's exit code, and the changes that it asked for.
fn review(name: &str, services: &str, code: i32) -> (Option<i32>, String) {
    let job = job(&include(&["orch.gitlab-ci.yml", "review.gitlab-ci.yml"]), name);
    let orchctl = format!(
        r#"orchctl() {{
            [ -z "${{ORCH_TOKEN:-}}" ] || return 4
            case "$1 $2" in
                "service ls") printf '%s\n' {services} ;;
                "service ps") ;;
                deploy*) echo deploy; return {code} ;;
                "service create") echo create; return {code} ;;
                *) echo "$2" ;;
            esac
        }}"#
    );
    run(
        &job,
        orchctl,
        &[("ORCH_REVIEW", "web-mr-3"), ("ORCH_TOKEN", "of the project"), ("ORCH_CONFIG", "a file")],
    )
}

/// Runs a job with a shell function for `orchctl`; its exit code and output.
fn run(job: &Value, orchctl: String, variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let lines = ["before_script", "script"].into_iter().flat_map(|key| job[key].as_array().expect("lines"));
    let script = lines.fold(orchctl, |script, line| script + "\n" + line.as_str().expect("a line"));
    let mut shell = std::process::Command::new("sh");
    shell.args(["-ec", &script]).env_remove("ORCH_CONFIG").envs(variables.iter().copied());
    let ended = shell.output().expect("a shell");
    (ended.status.code(), String::from_utf8_lossy(&ended.stdout).trim().to_owned())
}

#[test]
fn a_review_is_made_once_keeps_the_exit_code_of_its_deployment_and_may_be_stopped_twice() {
    assert_eq!(review("orch:review", "web web-mr-30", 0), (Some(0), "create".into()));
    assert_eq!(review("orch:review", "web", 7), (Some(7), "create\n--tail".into()), "with its last lines");
    for code in [0, 1, 3] {
        assert_eq!(review("orch:review", "web web-mr-3", code), (Some(code), "deploy".into()));
    }
    assert_eq!(review("orch:review:stop", "web web-mr-3", 0), (Some(0), "rm".into()));
    assert_eq!(review("orch:review:stop", "web", 0), (Some(0), String::new()));
}

#[test]
fn a_rollback_leaves_another_pipelines_release_alone_unless_one_is_named() {
    for files in [&["orch.gitlab-ci.yml"][..], &["orch.gitlab-ci.yml", "orch-id-token.gitlab-ci.yml"]] {
        let config = include(files);
        // As `deploy status` shows what the deploy job has passed.
        let deployed = |pipeline| {
            let orchctl = r#"orchctl() { echo "web: release 5 by ci ($6) 1 min ago"; }"#.to_owned();
            run(&job(&config, "orch:deploy"), orchctl, &[("CI_PIPELINE_ID", pipeline)]).1
        };
        let goes_back = |status: &str, release| {
            let orchctl = r#"orchctl() { [ "$2" = status ] && echo "$STATUS" || echo "$2"; }"#.to_owned();
            let variables = [("CI_PIPELINE_ID", "7"), ("STATUS", status), ("ORCH_RELEASE", release)];
            let (code, said) = run(&job(&config, "orch:rollback"), orchctl, &variables);
            assert_eq!(code == Some(0), said.contains("rollback"), "{said}");
            code == Some(0)
        };
        assert!(goes_back(&deployed("7"), "") && goes_back("web: release 5 by ann 1 min ago", ""));
        assert!(!goes_back(&deployed("70"), "") && goes_back(&deployed("70"), "3"));
    }
}

#[test]
fn no_job_takes_the_runners_own_contexts_and_no_merge_request_those_of_production() {
    let config = include(&["orch.gitlab-ci.yml", "review.gitlab-ci.yml", "stack.gitlab-ci.yml"]);
    for name in ["orch:stack:deploy", "orch:stack:diff", "orch:review"] {
        let variables = [("ORCH_CONTEXT_FILE", if name.ends_with("diff") { "of production" } else { "" })];
        let (code, said) = run(&job(&config, name), "orchctl() { echo ran; }".to_owned(), &variables);
        assert!(code != Some(0) && said.is_empty(), "{name}: {said}");
    }
}
