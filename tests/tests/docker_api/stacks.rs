//! One Compose file, deployed by either client.

use super::{PATIENCE, Site};

const SHOP: &str = r#"
services:
  web:
    image: orch/mimic:1
    environment: { A: "1" }
    secrets: [pw]
    depends_on: [db]
    deploy: { replicas: 2, update_config: { monitor: 1s }, placement: { constraints: ["node.platform.os == linux"] } }
  db:
    image: orch/mimic:1
secrets:
  pw: { file: ./pw }
"#;

#[test]
fn a_stack_is_the_same_for_docker_and_for_orchctl() {
    let Some(site) = Site::start("stacks", 1, &[]) else { return };
    let file = site.cluster.dir().join("shop.yaml");
    std::fs::write(&file, format!("version: '3.8'\n{SHOP}")).expect("written");
    std::fs::write(site.cluster.dir().join("pw"), "pa55").expect("written");
    let file = file.display().to_string();
    let deploy = ["stack", "deploy", "--resolve-image", "never", "--detach=false", "-c", &file, "shop"];
    site.docker(0, &deploy);
    site.cluster.wait_one_per_slot("shop_web", 2, PATIENCE).expect("two");
    let both = || [site.running("shop_web"), site.running("shop_db")].concat();
    let first = both();
    assert_eq!(site.docker(0, &["stack", "ls", "--format", "{{.Name}} {{.Services}}"]), "shop 2");

    site.docker(0, &deploy);
    site.cluster.ctl().ok(&["stack", "deploy", "-c", &file, "shop"]).expect("known to orchctl");
    site.docker(0, &deploy);
    assert_eq!(both(), first, "the same file replaces nothing, whoever brings it");

    std::fs::write(site.cluster.dir().join("pw"), "other").expect("written");
    let changed = site.say(0, &deploy);
    assert!(changed.err.contains("only updates to Labels are allowed"), "{changed:?}");
    site.docker(0, &["stack", "rm", "shop"]);
    for kind in ["secret", "network", "service"] {
        let left = site.docker(0, &[kind, "ls", "--quiet"]);
        assert!(left.lines().all(|id| id == "host"), "no {kind} is left: {left}");
    }
}

#[test]
fn docker_deploys_a_stack_of_orchctl_again_but_drops_no_route() {
    let Some(site) = Site::start("stack of orchctl", 1, &[]) else { return };
    let (ctl, file) = (site.cluster.ctl(), site.cluster.dir().join("app.yaml"));
    std::fs::write(site.cluster.dir().join("pw"), "pa55").expect("written");
    let path = file.display().to_string();
    let by_orchctl = |more: &str| {
        let web = format!(
            "{{ image: 'orch/mimic:1', secrets: [pw], deploy: {{ replicas: 0, labels: [app=mx] }}{more} }}"
        );
        let text = format!("version: '3.8'\nservices: {{ web: {web} }}\nsecrets: {{ pw: {{ file: ./pw }} }}");
        std::fs::write(&file, text).expect("written");
        ctl.ok(&["stack", "deploy", "-c", &path, "app"]).expect("deployed");
    };
    let by_docker = ["stack", "deploy", "--resolve-image", "never", "-c", &path, "app"];
    by_orchctl("");
    site.docker(0, &by_docker);
    let action = ["service", "inspect", "--format", "{{.Spec.UpdateConfig.FailureAction}}", "app_web"];
    assert_eq!(site.docker(0, &action), "rollback", "as orchctl has it where a file does not say");
    site.docker(0, &["service", "scale", "--detach", "app_web=1"]);
    assert_eq!(ctl.say(&["stack", "drift", "app"]).code, 1);

    by_orchctl(", x-orch: { publish: 'published=8085,target=80,http' }");
    let refused = site.say(0, &by_docker);
    assert!(refused.code != 0 && refused.err.contains("route on port 8085"), "{refused:?}");
}
