//! Declarations as people write them, in files and in bodies of requests: as trees, whichever text they came from.
//!
//! The structure is the model's own. Durations are written as `1m30s` and sizes as `512MiB` in the fields that hold
//! such. A field that is not known is refused with its path, and so is every value of a wrong type, all at once: each
//! field is tried alone in an otherwise empty declaration. What equals the default is not printed.

pub mod kinds;
pub mod operations;
mod problems;
mod service_units;
pub mod swarm;
pub mod text;
pub mod typed;
pub mod units;

use std::time::Duration;

use model::{
    service::{
        ServiceSpec,
        probe::{Check, Diagnosis, DiagnosisBy, GrpcCheck, HttpCheck, Probe},
        security::Security,
    },
    validate::Problem,
};
use serde_json::{Map, Value, json};

use model::cluster::declared::Unit;
use model::service::Mode;
pub use problems::Problems;
pub use service_units::SERVICE_UNITS;
use typed::{Cause, Mismatch, from_tree};

/// Why the bearer of a deploy token is given no declaration.
pub const PARTIAL: &str = "a deploy token sees only a part of its service, and applying that would \
    remove the rest: look with orchctl service inspect, or export it as an operator";

/// What a tree says.
#[derive(Debug)]
pub struct Loaded {
    /// The declaration.
    pub spec: ServiceSpec,
    /// Whether it says when to restart: a job has another default than a service.
    pub has_restart_condition: bool,
}

impl Loaded {
    /// The declaration in place of `present`, with what it leaves to the cluster: the count of
    /// forced updates, and the versions of secrets and configs, which a rollback may have chosen.
    /// Those that `newest` names, as in `secret/db`, are left open.
    pub fn over(&self, present: &ServiceSpec, newest: &[&str]) -> ServiceSpec {
        let mut spec = self.spec.clone();
        if spec.autoscale.is_some()
            && matches!((spec.mode, present.mode), (Mode::Replicated(1..), Mode::Replicated(_)))
        {
            spec.mode = present.mode;
        }
        // An export has the count of its day; going back to that would replace all replicas.
        spec.template.force = spec.template.force.max(present.template.force);
        for (kind, mount) in spec.template.container.files_mut() {
            let mounted = present.template.container.mounts_item(kind, &mount.name).next();
            let is_open = newest.contains(&&*format!("{kind}/{}", mount.name));
            mount.version = mount.version.or(mounted.filter(|_| !is_open));
        }
        spec
    }
}

/// Reads a declaration.
///
/// # Errors
/// All unknown fields and wrong values, each with its path.
pub fn read(mut tree: Value) -> Result<Loaded, Vec<Problem>> {
    let mut problems = Problems::default();
    read_units(&mut tree, service_unit, &mut problems);
    let default = tree_of(&ServiceSpec::default());
    check_fields(&tree, &default, &default, &mut Vec::new(), &mut problems);
    problems.finish(())?;
    let has_restart_condition = tree.pointer("/template/restart/condition").is_some();
    let spec = from_tree(tree).map_err(|error| vec![Problem::invalid("", error)])?;
    Ok(Loaded { spec, has_restart_condition })
}

/// The declaration as a tree in this file's words: without what equals the default.
pub fn tree(spec: &ServiceSpec) -> Value {
    let [mut tree, mut default] = [spec, &ServiceSpec::default()].map(tree_of);
    let probes = &tree["template"]["container"]["probes"];
    for kind in
        ["startup", "warm_up", "readiness", "liveness"].into_iter().filter(|kind| probes[kind].is_object())
    {
        default["template"]["container"]["probes"][kind] = default_probe();
    }
    if probes["diagnosis"].is_object() {
        let open = Diagnosis { by: DiagnosisBy::Signal(String::new()), within: Duration::ZERO };
        default["template"]["container"]["probes"]["diagnosis"] =
            serde_json::to_value(open).expect("a diagnosis is plain data");
    }
    write_units(&mut tree, service_unit);
    write_units(&mut default, service_unit);
    forget_versions(&mut tree);
    prune(&mut tree, &default);
    drop_nulls(&mut tree);
    if let (Value::Object(fields), mode) = (&mut tree, spec.mode) {
        fields.insert("mode".into(), serde_json::to_value(mode).expect("a mode is plain data"));
    }
    tree
}

/// Which version of a secret or config is mounted is the cluster's to say: a file that is read again later must not bring an old one back.
fn forget_versions(tree: &mut Value) {
    for files in ["secrets", "configs"] {
        let files = tree.pointer_mut(&format!("/template/container/{files}")).and_then(Value::as_array_mut);
        for file in files.into_iter().flatten().filter_map(Value::as_object_mut) {
            file.remove("version");
        }
    }
}

/// A probe that leaves open whatever it can: none is there by default, and yet what one leaves open has its default.
fn default_probe() -> Value {
    let mut probe = serde_json::to_value(Probe::of(Check::Tcp(0))).expect("a probe is plain data");
    probe["check"] = json!({ "http": HttpCheck::default(), "grpc": GrpcCheck::default() });
    probe
}

/// What an item of a list leaves open is left out: TOML has no word for it.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

fn tree_of(spec: &ServiceSpec) -> Value {
    let mut tree = serde_json::to_value(spec).expect("a declaration is plain data");
    // A declaration that asks for none of them says nothing of them, so that it is stored as it always was.
    if let Value::Object(fields) = &mut tree {
        fields.entry("job").or_insert(Value::Null);
        fields.entry("connections").or_insert(0.into());
        fields.entry("needs").or_insert_with(|| Value::Array(Vec::new()));
        fields.entry("restart_with").or_insert_with(|| Value::Array(Vec::new()));
        fields.entry("aliases").or_insert_with(|| json!({}));
        fields.entry("failover").or_insert(Value::Null);
        fields.entry("movable").or_insert(false.into());
        fields.entry("lost_after").or_insert(Value::Null);
        fields.entry("external_volumes").or_insert_with(|| Value::Array(Vec::new()));
    }
    if let Value::Object(update) = &mut tree["update"] {
        update.entry("failure_action").or_insert("auto".into());
    }
    if let Value::Object(container) = &mut tree["template"]["container"] {
        let none = serde_json::to_value(Security::default()).expect("security is plain data");
        container.entry("security").or_insert(none);
        container.entry("runtime").or_insert_with(|| json!({}));
        for files in ["secrets", "configs"] {
            container.entry(files).or_insert_with(|| Value::Array(Vec::new()));
        }
    }
    tree
}

/// Calls `act` on every value below the root, outermost first, with its path; lists have `[]` in theirs.
fn visit(value: &mut Value, path: &mut String, act: &mut impl FnMut(&str, &mut Value)) {
    if !path.is_empty() {
        act(path, value);
    }
    let length = path.len();
    match value {
        Value::Object(fields) => {
            for (key, field) in fields {
                if length > 0 {
                    path.push('.');
                }
                path.push_str(key);
                visit(field, path, act);
                path.truncate(length);
            }
        }
        Value::Array(items) => {
            path.push_str("[]");
            for item in items {
                visit(item, path, act);
            }
            path.truncate(length);
        }
        _ => {}
    }
}

/// The unit of a field of a service's declaration.
fn service_unit(path: &str) -> Option<Unit> {
    SERVICE_UNITS.iter().find_map(|(known, unit)| (*known == path).then_some(*unit))
}

/// `"1m30s"` and `"512MiB"` become what the model reads, in the fields that have a unit; lists have `[]` in their paths. What cannot
/// be read becomes zero and a problem, so that it does not hide the others.
pub fn read_units(tree: &mut Value, unit: impl Fn(&str) -> Option<Unit>, problems: &mut Problems) {
    visit(tree, &mut String::new(), &mut |path, value| {
        if let (Value::String(text), Some(unit)) = (&*value, unit(path)) {
            let read = problems.take(path, units::read_in(unit, text));
            *value = read.unwrap_or_else(|| units::zero(unit));
        }
    });
}

/// The reverse of [`read_units`].
pub fn write_units(tree: &mut Value, unit: impl Fn(&str) -> Option<Unit>) {
    visit(tree, &mut String::new(), &mut |path, value| {
        if let Some(text) = unit(path).and_then(|unit| units::write_in(unit, value)) {
            *value = text;
        }
    });
}

/// Writes every span of time as text, wherever it is.
pub fn write_durations(value: &mut Value) {
    match value {
        Value::Object(fields) if fields.len() == 2 && fields.contains_key("secs") => {
            if let Ok(duration) = serde_json::from_value::<Duration>(value.clone()) {
                *value = units::duration_text(duration).into();
            }
        }
        Value::Object(fields) => fields.values_mut().for_each(write_durations),
        Value::Array(items) => items.iter_mut().for_each(write_durations),
        _ => {}
    }
}

/// Checks what chooses objects by a label: `KEY=VALUE`, or `KEY`.
///
/// # Errors
/// What else kubectl reads. It would match nothing here, and nobody would notice.
pub fn selector(text: &str) -> Result<String, &'static str> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    let has_more =
        value.starts_with('=') || value.split_once(',').is_some_and(|(_, rest)| rest.contains('='));
    if key.is_empty() || key.contains([' ', '!', ',']) || has_more {
        return Err("it is one KEY=VALUE, or a KEY; lists, ==, != and in are not supported");
    }
    Ok(text.to_owned())
}

/// Tries each field alone: those of a wrong type, and those that no declaration has, are problems.
fn check_fields(
    value: &Value,
    known: &Value,
    default: &Value,
    place: &mut Vec<String>,
    problems: &mut Problems,
) {
    match (value, known) {
        (Value::Object(fields), Value::Object(names)) if !names.is_empty() && !is_choice(place) => {
            for (key, field) in fields {
                place.push(key.clone());
                match names.get(key) {
                    Some(known) => check_fields(field, known, default, place, problems),
                    // It may be one that is left out where nobody asks for it.
                    None => try_alone(field, false, default, place, place.join("."), problems),
                }
                place.pop();
            }
        }
        (Value::Object(fields), _) if place.last().is_some_and(|last| last == "env" || last == "labels") => {
            for (key, field) in fields {
                if let Err(error) = from_tree::<String>(field.clone()) {
                    problems.add(&format!("{}.{key}", place.join(".")), error.inner());
                }
            }
        }
        (Value::Array(items), Value::Array(_)) => {
            for (number, item) in items.iter().enumerate() {
                let path = format!("{}[{number}]", place.join("."));
                try_alone(item, true, default, place, path, problems);
            }
        }
        _ => try_alone(value, false, default, place, place.join("."), problems),
    }
}

/// `mode` is one of several shapes; it is tried as a whole.
fn is_choice(place: &[String]) -> bool {
    place == ["mode"]
}

/// Reads a declaration that says nothing but this value, as the only item of a list where it is one.
fn try_alone(
    value: &Value,
    is_item: bool,
    default: &Value,
    place: &[String],
    mut path: String,
    problems: &mut Problems,
) {
    let Some((last, parents)) = place.split_last() else { return };
    let parent: String = parents.iter().map(|key| format!("/{key}")).collect();
    let read = |part: Value| {
        let mut alone = default.clone();
        let fields = alone.pointer_mut(&parent).and_then(Value::as_object_mut);
        let said = if is_item { Value::Array(vec![part]) } else { part };
        fields.expect("its parent was found in the default").insert(last.clone(), said);
        from_tree::<ServiceSpec>(alone).map(|spec| tree_of(&spec))
    };
    let tree = match read(value.clone()) {
        Ok(tree) => tree,
        Err(error) => {
            // `path` ends at an item of a list, or at a field that is tried as a whole.
            let depth = place.len() + usize::from(is_item);
            let below = error.path().iter().skip(depth).map(ToString::to_string);
            let parts: Vec<String> = below.chain([error.inner().to_string()]).collect();
            return problems.add(&path, parts.join(": "));
        }
    };
    let Some(Value::Object(kept)) = tree.pointer(&parent) else { return };
    match kept.get(last) {
        Some(kept) => find_unknown(value, if is_item { &kept[0] } else { kept }, &read, &mut path, problems),
        None if is_field(&read) => find_unknown(value, &json!({}), &read, &mut path, problems),
        None => problems.add(&path, unknown(kept)),
    }
}

/// Fields that reading and writing again has lost were not understood, or are left out for being
/// empty. `read` tells which: it reads a declaration with a value in the place of `given`.
pub fn find_unknown(
    given: &Value,
    kept: &Value,
    read: &dyn Fn(Value) -> Result<Value, Mismatch>,
    path: &mut String,
    problems: &mut Problems,
) {
    let length = path.len();
    match (given, kept) {
        (Value::Object(given), Value::Object(kept)) => {
            for (key, field) in given {
                if length > 0 {
                    path.push('.');
                }
                path.push_str(key);
                let below = |part: Value| read(json!({ key: part }));
                match kept.get(key) {
                    Some(kept) => find_unknown(field, kept, &below, path, problems),
                    None if is_field(&below) => find_unknown(field, &json!({}), &below, path, problems),
                    None => problems.add(path, unknown(kept)),
                }
                path.truncate(length);
            }
        }
        (Value::Array(given), Value::Array(kept)) => {
            for (number, (given, kept)) in given.iter().zip(kept).enumerate() {
                path.push_str(&format!("[{number}]"));
                find_unknown(given, kept, &|item| read(json!([item])), path, problems);
                path.truncate(length);
            }
        }
        _ => {}
    }
}

/// No field holds a fraction, so one that is known refuses it, and others are passed over.
fn is_field(read: &dyn Fn(Value) -> Result<Value, Mismatch>) -> bool {
    read(json!(0.5)).is_err_and(|error| !matches!(error.inner(), Cause::Missing(_)))
}

fn unknown(known: &Map<String, Value>) -> String {
    if known.is_empty() {
        return "unknown field".to_owned();
    }
    let names: Vec<&str> = known.keys().map(String::as_str).collect();
    format!("unknown field; known here are {}", names.join(", "))
}

/// Removes what equals the default, and null, which TOML does not have.
pub fn prune(value: &mut Value, default: &Value) {
    let Value::Object(fields) = value else { return };
    fields.retain(|key, field| {
        let default = default.get(key).unwrap_or(&Value::Null);
        if field.is_null() || field == default {
            return false;
        }
        prune(field, default);
        true
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_quotes_and_keys_without_values_give_the_clean_declaration() {
        let clean = json!({ "mode": { "replicated": 2 }, "ports": [{ "published": 8099, "target": 80 }], "movable": true });
        let saved = json!({
            "mode": { "replicated": "2" },
            "ports": [{ "published": "8099", "target": 80.0 }],
            "movable": "true",
            "labels": null,
            "template": { "container": { "env": null, "mounts": null, "resources": null } },
        });
        assert_eq!(read(saved).unwrap().spec, read(clean).unwrap().spec);
    }

    #[test]
    fn a_value_of_another_type_is_told_in_plain_words_and_not_quoted() {
        let container = |container: Value| json!({ "template": { "container": container } });
        for (tree, says) in [
            (container(json!({ "env": "PW=4711" })), "env: a mapping of keys to values is expected here"),
            (container(json!({ "env": { "PW": 4711 } })), "env.PW: a text in quotes is expected here"),
            (container(json!({ "args": "--password 4711" })), "args: a list is expected here"),
            (
                json!({ "ports": [{ "published": 471_100 }] }),
                "ports[0]: published: a whole number from 0 to 65535",
            ),
            (json!({ "lost_after": 4711 }), "lost_after: a duration such as"),
        ] {
            let told = read(tree).unwrap_err()[0].to_string();
            assert!(told.contains(says) && !told.contains("4711"), "{told}");
        }
    }

    #[test]
    fn field_that_is_not_stored_when_empty_is_known() {
        let with = |container: Value| read(json!({ "template": { "container": container } }));
        let mount = json!({ "source": { "volume": "data" }, "target": "/data", "cache": false });
        with(json!({ "mounts": [mount], "runtime": { "tty": false }, "log_files": [] })).unwrap();
        let problems = with(json!({ "runtime": { "ttty": false } })).unwrap_err();
        assert_eq!(problems[0].path, "template.container.runtime.ttty");
    }
}
