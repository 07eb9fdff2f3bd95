//! `/v1/stacks`: Compose text deployed without `orchctl`.

use reqwest::Method;
use serde_json::{Value, json};

use crate::{PATIENCE, rest::Site, stack_history::spec};

fn files(tag: &str) -> Value {
    json!({
        "compose": "services: { web: { image: 'web:${TAG}', env_file: web.env, secrets: [keys], deploy: { replicas: 0 } } }\nsecrets: { keys: { file: keys.p12 } }",
        "files": { "web.env": "A=1" },
        "binary_files": { "keys.p12": "AP+A" },
        "variables": { "TAG": tag },
    })
}

#[test]
fn a_stack_is_compared_deployed_rolled_back_and_removed() {
    let site = Site::start();
    let image = || spec(&site.cluster, "shop_web")["template"]["container"]["image"].clone();
    let succeeds = |started: Value| {
        let is_done = |stack: &Value| stack["last_good"] == started["revision"];
        site.cluster
            .ask("the deployment's end", PATIENCE, || Some(site.get("/stacks/shop")).filter(is_done))
            .expect("it ends");
    };
    let (status, _, diff) = site.ask(Method::POST, "/stacks/shop/diff", &[], &files("1"));
    assert_eq!(
        (status.as_u16(), diff["differences"].as_array().map(Vec::len), &diff["refusal"]),
        (200, Some(3), &Value::Null),
        "{diff}"
    );
    assert_eq!(site.get("/stacks")["items"], json!([]));
    for tag in ["1", "2"] {
        succeeds(site.put("/stacks/shop", &files(tag)).2);
        assert_eq!(image(), format!("web:{tag}"));
    }
    succeeds(site.ask(Method::POST, "/stacks/shop/rollback", &[], &Value::Null).2);
    assert_eq!(image(), "web:1");
    assert_eq!(site.ask(Method::DELETE, "/stacks/shop", &[], &Value::Null).0, 202);
    let is_gone = || (site.get("/stacks")["items"] == json!([])).then_some(());
    site.cluster.ask("the removal", PATIENCE, is_gone).expect("it is gone");
    assert_eq!(site.get("/secrets")["items"], json!([]));
}

#[test]
fn mistakes_are_named_and_no_file_of_the_manager_is_read() {
    let site = Site::start();
    let own = site.cluster.manager(0).dir().join("ca.pem");
    assert!(own.exists());
    for (compose, path) in [
        (
            format!(
                "services: {{ web: {{ image: 'web:1', configs: [a] }} }}\nconfigs: {{ a: {{ file: {} }} }}",
                own.display()
            ),
            "configs.a.file",
        ),
        (
            "services: { web: { image: 'web:1', volumes: ['./data:/data'] } }".to_owned(),
            "services.web.volumes",
        ),
        ("services: [".to_owned(), "compose"),
    ] {
        let (status, _, refusal) = site.put("/stacks/shop", &json!({ "compose": compose }));
        assert_eq!((status.as_u16(), &refusal["problems"][0]["path"]), (400, &json!(path)), "{refusal}");
    }
    assert_eq!(site.get("/stacks")["items"], json!([]));
}

#[test]
fn variables_that_multiply_end_their_request_and_not_the_manager() {
    let site = Site::start();
    let files = json!({ ".env": format!("A=x\n{}", "A=${A}${A}\n".repeat(40)) });
    let (status, _, refusal) = site
        .put("/stacks/shop", &json!({ "compose": "services: { web: { image: 'web:1' } }", "files": files }));
    assert_eq!((status.as_u16(), &refusal["reason"]), (400, &json!("ComposeTooLarge")), "{refusal}");
    assert_eq!(site.get("/stacks")["items"], json!([]));
}
