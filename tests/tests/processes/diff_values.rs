//! What pipelines print has no values of variables.

use tests::cluster::{Cluster, Plan};

#[test]
fn comparisons_show_values_only_on_request() {
    let cluster = Cluster::start(Plan::loopback(1)).expect("a manager");
    let ctl = cluster.ctl();
    let write = |name: &str, text: &str| {
        let path = cluster.dir().join(name);
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    };
    let compose = "x-app: &app { image: 'app:1', environment: { DB_PASSWORD: PW }, command: [run, PW] }
services:
  web: { <<: *app, healthcheck: { test: 'check PW' }, labels: { auth: PW }, deploy: { replicas: 0 } }
  sum: { <<: *app, x-orch: { schedule: '0 3 * * *' } }";
    let [old, new] = ["hunter1", "hunter2"].map(|value| write(value, &compose.replace("PW", value)));
    ctl.ok(&["stack", "deploy", "-c", &old, "s"]).expect("deployed");
    let exported = ctl.ok(&["get", "services,crons", "-o", "yaml"]).expect("declarations");
    let config = "\n---\nkind: config\nname: app\nvalue: \"a=1\\npassword=hunter2\\n\"\n";
    let declarations = write("next.yaml", &(exported.replace("hunter1", "hunter2") + config));

    let check = |command: &[&str]| {
        for format in [&[][..], &["--json"]] {
            let hidden = ctl.say(&[command, format].concat()).all();
            assert!(hidden.contains("DB_PASSWORD") && !hidden.contains("hunter"), "{command:?}: {hidden}");
            let shown = ctl.say(&[command, format, &["--show-values"]].concat()).out;
            assert!(shown.contains("hunter1") && shown.contains("hunter2"), "{command:?}: {shown}");
        }
    };
    check(&["stack", "diff", "-c", &new, "s"]);
    check(&["diff", "-f", &declarations]);
    ctl.ok(&["service", "update", "--env-add", "DB_PASSWORD=hunter2", "s_web"]).expect("updated");
    check(&["stack", "drift", "s"]);
}
