//! A declaration with what somebody changed in a copy that says less.

use model::service::ServiceSpec;
use serde_json::{Map, Value, to_value};

/// `present`, with what differs between `base` (the copy as it was) and `theirs` (the copy as it came back).
///
/// # Errors
/// The parts do not make a declaration; then the translation does not keep the order of a list.
pub fn specs(
    present: &ServiceSpec,
    base: &ServiceSpec,
    theirs: &ServiceSpec,
) -> serde_json::Result<ServiceSpec> {
    serde_json::from_value(merged(tree(present)?, &tree(base)?, tree(theirs)?))
}

/// With the sections that are left out when they say nothing: they are merged field by field too.
fn tree(spec: &ServiceSpec) -> serde_json::Result<Value> {
    let (mut tree, container) = (to_value(spec)?, &spec.template.container);
    tree["template"]["container"]["runtime"] = to_value(&container.runtime)?;
    tree["template"]["container"]["security"] = to_value(&container.security)?;
    Ok(tree)
}

fn merged(present: Value, base: &Value, theirs: Value) -> Value {
    if *base == theirs {
        return present;
    }
    match (present, base, theirs) {
        (Value::Object(present), Value::Object(base), Value::Object(theirs)) => {
            Value::Object(merged_objects(present, base, theirs))
        }
        (Value::Array(present), Value::Array(base), Value::Array(theirs)) if present.len() == base.len() => {
            let entry = |(at, new): (usize, &Value)| match origin(base, &theirs, at) {
                Some(old) => merged(present[old].clone(), &base[old], new.clone()),
                None => new.clone(),
            };
            Value::Array(theirs.iter().enumerate().map(entry).collect())
        }
        (_, _, theirs) => theirs,
    }
}

/// Which entry of `base` the one of `theirs` at a position was. A mount, a secret or a config of
/// another source is a new one, wherever it stands.
fn origin(base: &[Value], theirs: &[Value], at: usize) -> Option<usize> {
    let new = &theirs[at];
    // Its size and mode are part of its source.
    let is_same_tmpfs = |old: &Value| {
        [old, new].iter().all(|mount| mount.pointer("/source/tmpfs").is_some())
            && old["target"] == new["target"]
    };
    let changed = || match ["source", "name"].into_iter().find(|key| new.get(key).is_some()) {
        Some(key) => base.iter().position(|old| old.get(key) == new.get(key) && !theirs.contains(old)),
        None => (base.len() == theirs.len()).then_some(at),
    };
    base.iter().position(|old| old == new).or_else(|| base.iter().position(is_same_tmpfs)).or_else(changed)
}

fn merged_objects(
    mut present: Map<String, Value>,
    base: &Map<String, Value>,
    theirs: Map<String, Value>,
) -> Map<String, Value> {
    // What the copy had and has no more.
    present.retain(|key, _| theirs.contains_key(key) || !base.contains_key(key));
    for (key, theirs) in theirs {
        let value = match (present.remove(&key), base.get(&key)) {
            (Some(present), Some(base)) => merged(present, base, theirs),
            // The copy says what the declaration leaves out, and nobody changed it.
            (None, Some(base)) if *base == theirs => continue,
            _ => theirs,
        };
        present.insert(key, value);
    }
    present
}
