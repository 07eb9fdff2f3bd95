//! The fields in which two specs differ.

use std::collections::{BTreeMap, BTreeSet};

use model::service::{ServiceSpec, cron::CronSpec};
use serde::Serialize;
use serde_json::Value;
use spec_flags::file;

use crate::{args::ShowValues, output::redact::Redaction};

/// A field of a spec that changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Field {
    /// Such as `template.container.image`.
    pub path: String,
    /// `None`: the default.
    pub before: Option<Value>,
    /// `None`: the default.
    pub after: Option<Value>,
}

impl std::fmt::Display for Field {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let shown = |value: &Option<Value>| match value {
            None => "(default)".to_owned(),
            Some(Value::String(text)) => text.clone(),
            Some(value) => value.to_string(),
        };
        write!(f, "{}: {} -> {}", self.path, shown(&self.before), shown(&self.after))
    }
}

/// The fields that differ, without the values that may contain a password.
pub(super) fn of_service(before: &ServiceSpec, after: &ServiceSpec, shown: ShowValues) -> Vec<Field> {
    let mut fields = differences(&flat(before), &flat(after));
    let redaction = Redaction { kind: "service", show_values: shown.show_values };
    for Field { path, before, after } in &mut fields {
        before.iter_mut().chain(after).for_each(|value| redaction.apply(path, value));
    }
    fields.extend(after.template.container.files().filter_map(|(kind, mount)| {
        let old = before.template.container.mounts_item(kind, &mount.name).max()?;
        let new = mount.version.filter(|new| *new != old)?;
        Some(Field {
            path: format!("version of {kind} {}", mount.name),
            before: Some(old.into()),
            after: Some(new.into()),
        })
    }));
    fields
}

/// The same of a cron and its job.
pub(super) fn of_cron(before: &CronSpec, after: &CronSpec, shown: ShowValues) -> Vec<Field> {
    let [old, new] = [before, after].map(|cron| {
        let (mut tree, mut fields) = (serde_json::json!(cron), BTreeMap::new());
        tree["job"] = Value::Null;
        flatten(&mut fields, String::new(), tree);
        fields
    });
    [of_service(&before.job, &after.job, shown), differences(&old, &new)].concat()
}

fn differences(before: &BTreeMap<String, Value>, after: &BTreeMap<String, Value>) -> Vec<Field> {
    let paths: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let fields = paths.into_iter().map(|path| Field {
        path: path.clone(),
        before: before.get(path).cloned(),
        after: after.get(path).cloned(),
    });
    fields.filter(|field| field.before != field.after).collect()
}

/// Every value of a spec that is no default, by its path, but for what the managers fill in.
fn flat(spec: &ServiceSpec) -> BTreeMap<String, Value> {
    let (mut spec, mut fields) = (spec.clone(), BTreeMap::new());
    spec.template.force = 0;
    spec.template.container.files_mut().for_each(|(_, mount)| mount.version = None);
    flatten(&mut fields, String::new(), file::tree(&spec));
    fields
}

fn flatten(fields: &mut BTreeMap<String, Value>, path: String, value: Value) {
    let below = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    match value {
        Value::Object(map) => map.into_iter().for_each(|(key, value)| flatten(fields, below(&key), value)),
        Value::Array(list) if list.iter().any(Value::is_object) => {
            let all = list.into_iter().enumerate();
            all.for_each(|(at, value)| flatten(fields, format!("{path}[{at}]"), value));
        }
        value => drop(fields.insert(path, value)),
    }
}
