//! Compares today's output with a release's. Later releases may add fields, and nothing else.

use serde_json::{Value, json};
use tests::fixture::Sandbox;

/// Selects fields that are not compared, by their name and recorded value.
pub type Ignore<'a> = &'a dyn Fn(&str, &Value) -> bool;

/// Runs the command lines of a recorded section, and asserts that every recorded value is printed
/// again.
pub fn assert_same_output(sandbox: &Sandbox<'_>, recorded: &Value, is_ignored: Ignore<'_>) {
    let lines = recorded.as_object().expect("a map from command lines to their output");
    assert!(!lines.is_empty(), "the fixture records no output");
    let actual = sandbox.query(lines.keys()).expect("every command succeeds");
    let found = differences("", recorded, &actual, is_ignored);
    assert!(found.is_empty(), "{} values differ:\n{}", found.len(), found[..found.len().min(40)].join("\n"));
}

fn differences(path: &str, recorded: &Value, actual: &Value, is_ignored: Ignore<'_>) -> Vec<String> {
    match (recorded, actual) {
        (Value::Object(recorded), Value::Object(actual)) => {
            let compared = recorded.iter().filter(|(name, value)| !is_ignored(name, value));
            let of_field = |(name, value): (&String, &Value)| match actual.get(name) {
                Some(actual) => differences(&format!("{path}/{name}"), value, actual, is_ignored),
                None => vec![format!("{path}/{name}: recorded {value}, now missing")],
            };
            compared.flat_map(of_field).collect()
        }
        (Value::Array(recorded), Value::Array(actual)) if recorded.len() == actual.len() => {
            let pairs = recorded.iter().zip(actual).enumerate();
            pairs
                .flat_map(|(at, (old, new))| differences(&format!("{path}/{at}"), old, new, is_ignored))
                .collect()
        }
        (Value::Array(recorded), Value::Array(actual)) => {
            vec![format!("{path}: recorded {} items, now {}", recorded.len(), actual.len())]
        }
        _ if recorded == actual => Vec::new(),
        _ => vec![format!("{path}: recorded {recorded}, now {actual}")],
    }
}

#[test]
fn only_added_and_ignored_fields_are_tolerated() {
    let recorded = json!({ "items": [{ "name": "web", "age": 1 }] });
    let check = |actual: Value| differences("", &recorded, &actual, &|name, _| name == "age");
    assert_eq!(check(json!({ "items": [{ "name": "web", "age": 2, "new": true }] })), [""; 0]);
    assert_eq!(check(json!({ "items": [{ "name": "db" }] })), [r#"/items/0/name: recorded "web", now "db""#]);
    assert_eq!(check(json!({ "items": [{}] })), [r#"/items/0/name: recorded "web", now missing"#]);
    assert_eq!(check(json!({ "items": [] })), ["/items: recorded 1 items, now 0"]);
}
