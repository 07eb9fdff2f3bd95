//! A service's variables: those of `env_file`, and on top of them those of `environment`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use serde_json::Value;

use super::{
    env_file,
    section::{Notes, Section, Verdict, pair, scalar},
};
use serde_json::Map;
use spec_flags::{InputError, Source, env::check_env_name};

/// What its containers get. `variables` are those of its project.
pub(super) fn read(
    section: &mut Section<'_>,
    variables: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let mut pairs = section.pairs("environment");
    pairs.retain(|(name, _)| section.notes.check(&section.at("environment"), check_env_name(name)).is_some());
    let own = pairs.iter().filter_map(|pair| passed_on(pair.clone(), variables));
    let own: BTreeMap<String, String> = own.collect();
    // Compose interpolates an `env_file` with `environment`, which project variables override
    // (`tests/upstream/compose-env-file-reads-environment.sh`).
    let named = own.clone().into_iter().chain(variables.clone()).collect();
    let mut all = BTreeMap::new();
    for (position, file) in section.list("env_file").into_iter().enumerate() {
        let path = format!("{}[{position}]", section.at("env_file"));
        all.extend(env_entry(file, &path, &named, &all, section.notes));
    }
    // One that is named and not set is not set.
    all.retain(|name, _| pairs.iter().all(|(own, _)| own != name));
    all.extend(own);
    section.notes.environments.borrow_mut().insert(section.path.clone(), all.clone());
    all
}

/// Replaces `env_file` and `environment` by the variables that were read, which may depend on an included project's.
pub(super) fn resolve(tree: &mut Map<String, Value>, notes: &Notes<'_>) {
    let groups = tree.iter_mut().filter(|(kind, _)| ["services", "jobs"].contains(&kind.as_str()));
    for (name, service) in groups.filter_map(|(_, all)| all.as_object_mut()).flatten() {
        let read = notes.environments.borrow_mut().remove(&format!("services.{name}"));
        if let (Some(service), Some(variables)) = (service.as_object_mut(), read) {
            service.retain(|key, _| key != "env_file" && key != "environment");
            service.extend(
                (!variables.is_empty()).then(|| ("environment".to_owned(), Value::from_iter(variables))),
            );
        }
    }
}

/// A variable without a value is passed on from here, if it is set.
fn passed_on(
    (name, value): (String, Option<String>),
    variables: &BTreeMap<String, String>,
) -> Option<(String, String)> {
    let value = value.or_else(|| variables.get(&name).cloned())?;
    Some((name, value))
}

/// The variables of one entry of `env_file`: a path, or a mapping that says more about it.
fn env_entry(
    entry: Value,
    path: &str,
    variables: &BTreeMap<String, String>,
    earlier: &BTreeMap<String, String>,
    notes: &Notes<'_>,
) -> Vec<(String, String)> {
    let (mut file, mut is_needed, mut is_raw) = (scalar(&entry), true, false);
    if file.is_none() {
        let mut entry = Section::new(path, entry, notes);
        file = entry.text("path");
        is_needed = entry.flag("required").unwrap_or(true);
        is_raw = entry.choice("format", &[("raw", true)]).unwrap_or_default();
        entry.finish();
    }
    let file = PathBuf::from(file.unwrap_or_default());
    if !notes.source.may_exist(&file) {
        if is_needed {
            let text =
                format!("there is no file {}; make it, or write path: with required: false", file.display());
            notes.problem(path, text);
        }
        return Vec::new();
    }
    let read =
        if is_raw { raw(&file, variables, notes.source) } else { env_file(&file, variables, earlier, notes) };
    let pairs = notes.check(path, read.map_err(|failure| failure.to_string())).unwrap_or_default();
    let of_swarm = raw(&file, variables, notes.source).unwrap_or_default();
    let differs = |(name, _): &&(String, String)| {
        let last = |all: &[(String, String)]| {
            all.iter().rfind(|(other, _)| other == name).map(|(_, value)| value.clone())
        };
        last(&of_swarm).is_some_and(|value| Some(value) != last(&pairs))
    };
    let names: BTreeSet<&str> = pairs.iter().filter(differs).map(|(name, _)| name.as_str()).collect();
    if !names.is_empty() {
        let how = format!(
            "{} read as by Compose, which interprets $, quotes and comments; for the values that Swarm passes on, write path: with format: raw",
            Vec::from_iter(names).join(", ")
        );
        notes.remark(path, Verdict::Mapped(how));
    }
    pairs
}

/// Variables as `docker run --env-file` reads them: quotes and dollars are part of the value.
fn raw(
    file: &Path,
    variables: &BTreeMap<String, String>,
    source: &dyn Source,
) -> Result<Vec<(String, String)>, InputError> {
    let text = source.text(file).map_err(|error| InputError::unreadable(file, &error))?;
    let lines = (1..).zip(text.lines().map(str::trim_start));
    let mut pairs = Vec::new();
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let pair = pair(line);
        check_env_name(&pair.0)
            .map_err(|why| InputError::invalid(format!("{}:{number}: {why}", file.display())))?;
        pairs.extend(passed_on(pair, variables));
    }
    Ok(pairs)
}
