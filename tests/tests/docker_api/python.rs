//! docker-py, which writes requests in other words than `docker` does.

use tests::command::run;
use tests::python::packages;
use tests::require::Need;

use super::Site;

const DOCKER_PY: &str = "docker";

#[test]
fn docker_py_makes_scales_and_watches_a_service() {
    let Some(site) = Site::start("docker-py", 1, &[Need::Python]) else { return };
    let library = packages(&[DOCKER_PY]).expect("docker-py");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/docker_api/client.py");
    let said = run(site.client("python3", 0).arg(script).env("PYTHONPATH", library));
    let said = said.unwrap_or_else(|error| panic!("{error:#}\n{}", site.cluster.last_words()));
    assert!(said.ends_with("done"), "{said}");
}
