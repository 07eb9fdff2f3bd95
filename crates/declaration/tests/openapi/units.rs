//! Writes `src/service_units.rs`: each `Duration` in a service, and each field with an `x-unit`.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use model::service::ServiceSpec;
use serde_json::Value;

const HEAD: &str = "\
//! Generated from the schema of `ServiceSpec` by `tests/openapi/units.rs`.

use model::cluster::declared::Unit;

/// The fields of a service that people write with a unit, by their paths.
pub const SERVICE_UNITS: &[(&str, Unit)] = &[
";

fn collect<'a>(root: &'a Value, schema: &'a Value, path: &str, found: &mut BTreeMap<String, &'a str>) {
    let reference = schema["$ref"].as_str();
    if let Some(unit) =
        schema["x-unit"].as_str().or(reference.and_then(|to| to.ends_with("/Duration").then_some("Duration")))
    {
        found.insert(path.trim_start_matches('.').to_owned(), unit);
        return;
    }
    let referred = reference.and_then(|to| root.pointer(to.trim_start_matches('#')));
    let shapes = ["anyOf", "oneOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten();
    shapes.chain(referred).for_each(|shape| collect(root, shape, path, found));
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        collect(root, field, &format!("{path}.{name}"), found);
    }
    if let Some(item) = schema.get("items") {
        collect(root, item, &format!("{path}[]"), found);
    }
}

#[test]
fn the_units_of_services_are_those_of_the_model() {
    let (schema, mut found) = (schemars::schema_for!(ServiceSpec).to_value(), BTreeMap::new());
    collect(&schema, &schema, "", &mut found);
    let mut text = HEAD.to_owned();
    for (path, unit) in found {
        writeln!(text, "    (\"{path}\", Unit::{unit}),").expect("text");
    }
    text.push_str("];\n");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/service_units.rs");
    if std::env::var_os("ORCH_GENERATE").is_some() {
        fs::write(&file, &text).expect("the file can be written");
    }
    assert_eq!(fs::read_to_string(file).expect("the file"), text, "see the head of main.rs");
}
