//! `proto/openapi.json` describes the HTTP API as the types of `model` have it. The managers serve that file; only this
//! test compiles what makes it. `tests/tests/processes/openapi.rs` holds a running manager against it.
//!
//! After a change of the API:
//! `ORCH_GENERATE=1 cargo test --workspace --features declaration/schema --test openapi`.
//! Run it twice after adding a field with a unit, since the description uses what `units` writes.
//! What would break clients is not written, unless no release has it yet: then with `ORCH_GENERATE=breaking`.

mod breaking;
mod call;
mod operations;
mod paths;
mod schemas;
mod units;

use std::{fs, path::Path};

use serde_json::{Value, json};

fn document() -> Value {
    let mut schemas = schemas::Schemas::default();
    let paths = paths::all(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Orch",
            "version": "1",
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
            "description": "Services and all other objects of a cluster, on the one port of any manager. \
                Fields may be added to answers at any time; none is removed or changes its meaning below /v1.",
        },
        "servers": [{ "url": "/" }],
        "security": [{ "certificate": [] }, { "token": [] }],
        "tags": paths::tags(),
        "paths": paths,
        "components": {
            "schemas": schemas.finish(),
            "parameters": paths::parameters(),
            "headers": paths::headers(),
            "responses": paths::refusals(),
            "securitySchemes": {
                "certificate": {
                    "type": "mutualTLS",
                    "description": "A certificate of the cluster: `orchctl context docker` writes yours as PEM files.",
                },
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "A deploy token, which reads and deploys its service and does nothing else.",
                },
            },
        },
    })
}

#[test]
fn the_description_is_that_of_the_code_and_breaks_no_client() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto/openapi.json");
    let kept = fs::read_to_string(&path).unwrap_or_else(|_| "{}".into());
    let kept: Value = serde_json::from_str(&kept).expect("the description is JSON");
    let fresh = document();
    let generate = std::env::var("ORCH_GENERATE").ok();
    let broken = breaking::changes(&kept, &fresh);
    assert!(
        broken.is_empty() || generate.as_deref() == Some("breaking"),
        "clients of before would break; see this test's head:\n{}",
        broken.join("\n")
    );
    if generate.is_some() {
        let text = serde_json::to_string_pretty(&fresh).expect("JSON");
        fs::write(&path, text + "\n").expect("the description can be written");
    } else {
        assert!(fresh == kept, "proto/openapi.json is not what the types say now: see this test's head");
    }
}

/// With a default, those for Java send what nobody has set, or do not compile; with another format
/// they cut times to 32 bits.
#[test]
fn generators_meet_no_default_and_only_integers_that_they_know() {
    let text = document().to_string();
    assert!(!text.contains(r#""default":"#) && !text.contains(r#""format":"uint"#));
}
