//! `/v1/openapi.json`, what can be asked, for programs that make clients of it; and `/v1/docs`, the same as a page for people.
//!
//! Both are for everybody who reaches the port: they say nothing of this cluster, browsers have no certificate of it, and what is sent is
//! a part of the program, read from no state and made for nobody.

use axum::{
    http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE},
    response::IntoResponse,
};

/// Made of the model's types by a test of `declaration`.
const DOCUMENT: &str = include_str!("../../../proto/openapi.json");
const PAGE: &str = include_str!("docs.html");
/// The page asks this manager for the description, and nobody for anything else.
const ONLY_ITSELF: &str =
    "default-src 'none'; connect-src 'self'; script-src 'unsafe-inline'; style-src 'unsafe-inline'";

/// `GET /v1/openapi.json`
pub async fn document() -> impl IntoResponse {
    ([(CONTENT_TYPE, "application/json")], DOCUMENT)
}

/// `GET /v1/docs`
pub async fn page() -> impl IntoResponse {
    ([(CONTENT_TYPE, "text/html; charset=utf-8"), (CONTENT_SECURITY_POLICY, ONLY_ITSELF)], PAGE)
}

#[cfg(test)]
pub mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    /// The methods that a path has according to the description.
    pub fn methods(path: &str) -> BTreeSet<String> {
        let document: Value = serde_json::from_str(super::DOCUMENT).expect("the description is JSON");
        let calls = document["paths"][path].as_object().unwrap_or_else(|| panic!("{path} is not described"));
        calls.keys().filter(|key| *key != "parameters").cloned().collect()
    }

    /// One that is missing there is added in `crates/declaration/tests/openapi/paths.rs`.
    #[test]
    fn every_path_of_the_router_is_described() {
        let routes = include_str!("mod.rs").split(".route(\"/").skip(1);
        let routes = routes.filter_map(|rest| rest.split_once('"')).map(|(path, _)| path);
        // It is `/v1` once more.
        let routes = routes.filter(|path| *path != "v1/");
        let paths: Vec<String> = routes.map(|path| path.replace("{kind}", "services")).collect();
        assert!(paths.len() > 10, "{paths:?}");
        for path in paths {
            assert!(!methods(format!("/v1/{path}").trim_end_matches('/')).is_empty());
        }
    }
}
