//! What `/v1/openapi.json` says holds on a running cluster: for requests that are made of it at random, and for a client
//! that is made of it.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use tests::{
    binaries::workspace,
    cluster::{Cluster, Plan},
    command::run,
    image::MIMIC_1,
    python::packages,
    require::{Need, can_run},
};

use super::PATIENCE;

/// Hypothesis chooses the requests: another version chooses others.
const SCHEMATHESIS: &[&str] = &["schemathesis", "hypothesis"];
/// With HTTP/2 for its clients.
const GENERATOR: &[&str] = &["openapi-python-client", "h2"];
/// Requests of each call.
const EXAMPLES: &str = "3";
const CHECKS: &str = "not_a_server_error,status_code_conformance,content_type_conformance,\
                      response_headers_conformance,response_schema_conformance";

struct Site {
    cluster: Cluster,
    certificates: PathBuf,
}

impl Site {
    /// A cluster with objects of most kinds. `None` where the test cannot run.
    fn start(test: &str) -> Option<Site> {
        if !can_run(&format!("openapi: {test}"), &[Need::Python]) {
            return None;
        }
        let cluster = Cluster::start(Plan::preview(1, 1)).expect("a manager and a node");
        let ctl = cluster.ctl();
        for item in ["secret", "config"] {
            assert_eq!(ctl.say_to(&[item, "create", "example", "-"], "value").code, 0, "{item}");
        }
        let registry = [
            "registry",
            "set",
            "registry.site.example",
            "--no-check",
            "--username",
            "ci",
            "--password-stdin",
        ];
        assert_eq!(ctl.say_to(&registry, "hunter2").code, 0, "a registry");
        let context = cluster.dir().join("ann.toml").display().to_string();
        ctl.ok(&["user", "create", "ann", "--role", "viewer", "--out", &context]).expect("a user");
        ctl.ok(&["network", "create", "front"]).expect("a network");
        ctl.ok(&["cron", "set", "--name", "nightly", "--schedule", "0 4 * * *", MIMIC_1]).expect("a cron");
        ctl.ok(&["service", "create", "--name", "app", MIMIC_1]).expect("a service");
        cluster.wait_healthy("app", 1, PATIENCE).expect("a replica");
        let certificates = cluster.dir().join("docker");
        ctl.ok(&["context", "docker", "--dir", &certificates.display().to_string()]).expect("a certificate");
        Some(Site { cluster, certificates })
    }

    fn url(&self) -> String {
        format!("https://{}", self.cluster.address(0))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.certificates.join(name)
    }
}

/// Python with these packages and their programs.
fn python(library: &Path, more: &Path) -> Command {
    let mut command = Command::new("python3");
    let path = std::env::var("PATH").unwrap_or_default();
    command
        .env("PATH", format!("{}:{path}", library.join("bin").display()))
        .env("PYTHONPATH", format!("{}:{}", library.display(), more.display()))
        .current_dir(more);
    // They would count more than the cluster's authority.
    ["REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "SSL_CERT_FILE"]
        .iter()
        .for_each(|name| _ = command.env_remove(name));
    command
}

fn description() -> PathBuf {
    workspace().join("proto/openapi.json")
}

#[test]
fn no_request_that_the_description_allows_gets_an_answer_outside_it() {
    let Some(site) = Site::start("schemathesis") else { return };
    let library = packages(SCHEMATHESIS).expect("schemathesis");
    // At random of every call, and each border of every parameter where nothing changes.
    for phases in [&["examples,fuzzing"][..], &["coverage", "--include-method", "GET"]] {
        let mut command = python(&library, site.cluster.dir());
        command.args(["-m", "schemathesis.cli", "run"]).arg(description()).args(["--url", &site.url()]);
        command.arg("--tls-verify").arg(site.file("ca.pem"));
        command.arg("--request-cert").arg(site.file("cert.pem"));
        command.arg("--request-cert-key").arg(site.file("key.pem"));
        command.args(["--checks", CHECKS, "--max-examples", EXAMPLES, "--phases"]).args(phases);
        // Ten seconds are the default.
        command.args(["--request-timeout", "90"]);
        command.args(["--seed", "1", "--generation-database", "none", "--warnings", "off", "--no-color"]);
        // Those answers need not end. Tokens that are none are for other tests: who tries them waits longer each time.
        command.args([
            "--exclude-path-regex",
            "/(events|logs|stats|exec)$",
            "--exclude-operation-id",
            "openSession",
            // It would revoke the certificate that asks.
            "--exclude-operation-id",
            "revokeInit",
            "--generation-with-security-parameters",
            "false",
        ]);
        let said = run(&mut command);
        let said = said.unwrap_or_else(|error| panic!("{error:#}\n{}", site.cluster.last_words()));
        assert!(said.contains(" passed"), "{said}");
    }
}

#[test]
fn a_client_that_is_made_of_the_description_changes_a_service() {
    let Some(site) = Site::start("a generated client") else { return };
    let library = packages(GENERATOR).expect("a generator of clients");
    let dir = site.cluster.dir();
    let mut generate = python(&library, dir);
    generate.args(["-m", "openapi_python_client", "generate", "--meta", "none"]);
    run(generate.arg("--path").arg(description()).arg("--output-path").arg(dir.join("orch")))
        .expect("a client");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/client.py");
    let said = run(python(&library, dir).arg(script).arg(site.url()).arg(&site.certificates));
    let said = said.unwrap_or_else(|error| panic!("{error:#}\n{}", site.cluster.last_words()));
    assert!(said.ends_with("done"), "{said}");
}
