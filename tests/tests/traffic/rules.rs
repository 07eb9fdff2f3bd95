//! Rules at the entrance, written in a Compose file.

use tests::http::{self, Answer};

use super::*;

const FILE: &str = r#"
services:
  web:
    image: orch/mimic:1
    deploy: { replicas: 2, update_config: { monitor: 100ms } }
    x-orch: { maintenance-page: ./closed.html }
    ports:
      - published: 8080
        target: 8080
        x-orch: { header: { Strict-Transport-Security: "max-age=60", Content-Type: "text/x-mimic" } }
      - { published: 8080, target: 8080, x-orch: { path: /ws, strip-prefix: true, allow: [BEAMLINE] } }
      - { published: 8080, target: 8080, x-orch: { path: /limited, strip-prefix: true, rate-limit: 3/h } }
      - { published: 8081, target: 8080, x-orch: { allow: [BEAMLINE] } }
"#;

#[test]
fn routes_restrict_and_rewrite_requests_and_show_a_maintenance_page() {
    let Some(site) = Site::start("rules", 2) else { return };
    let (file, beamline) = (site.cluster.dir().join("compose.yaml"), site.host(0));
    std::fs::write(&file, FILE.replace("BEAMLINE", &beamline.address().to_string())).expect("a file");
    std::fs::write(file.with_file_name("closed.html"), "<h1>Back at noon</h1>").expect("a page");
    let deploy = || site.run(&format!("stack deploy -c {} shop", file.display()));
    deploy();
    site.served(8080, "/version");

    let (entrance, tcp) = (site.everywhere(8080)[1], site.everywhere(8081)[1]);
    let ask = |target, path: &str| {
        site.cluster
            .lab()
            .switch()
            .within(|| http::get(target, path, Duration::from_secs(5)))
            .expect("the switch")
    };
    let outside = |path: &str| -> Answer { ask(entrance, path).expect("an answer") };
    let head = outside("/version").head.to_lowercase();
    assert!(head.contains("strict-transport-security: max-age=60"), "{head}");
    assert_eq!((head.matches("content-type").count(), head.contains("text/x-mimic")), (1, true), "{head}");

    assert_eq!(beamline.get(entrance, "/ws/version?a=1").expect("an answer").status, 200);
    assert_eq!(beamline.get(entrance, "/ws").expect("an answer").status, 200);
    assert_eq!(outside("/ws/version").status, 403);
    for detour in ["//ws/version", "/a/../ws/version", "/%77s/version", "/ws;a/version"] {
        assert!(matches!(outside(detour).status, 403 | 404), "{detour}");
    }
    assert_eq!(beamline.get(tcp, "/version").expect("an answer").status, 200);
    ask(tcp, "/version").expect_err("the connection is reset");

    assert_eq!([(); 4].map(|()| outside("/limited/version").status), [200, 200, 200, 429]);
    assert!(outside("/limited/version").head.contains("retry-after: 1"), "some 1,200 s");
    assert_eq!(beamline.get(entrance, "/limited/version").expect("an answer").status, 200, "another client");

    site.run("service maintenance shop_web on");
    wait::until_true("the page", PATIENCE, || outside("/version").status == 503).expect("maintenance");
    deploy();
    assert_eq!(outside("/version").body, "<h1>Back at noon</h1>");
    assert_eq!(outside("/ws/version").status, 403);
    assert!(site.run("why shop_web").contains("maintenance"));
    site.run("service maintenance shop_web off");
    site.served(8080, "/version");
}
