//! A service's variables: those of `env_file`, and on top of them those of `environment`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde_json::Value;

use super::{
    env_file,
    section::{Notes, Section, pair, scalar},
};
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
    all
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
    notes.check(path, read.map_err(|failure| failure.to_string())).unwrap_or_default()
}

/// Variables as `docker run --env-file` reads them: quotes and dollars are part of the value.
fn raw(
    file: &Path,
    variables: &BTreeMap<String, String>,
    source: &dyn Source,
) -> Result<Vec<(String, String)>, InputError> {
    let text = source.text(file).map_err(|error| InputError::unreadable(file, &error))?;
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim_start)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let pairs: Vec<_> = lines.map(pair).collect();
    for (name, _) in &pairs {
        check_env_name(name).map_err(|why| InputError::invalid(format!("{}: {why}", file.display())))?;
    }
    Ok(pairs.into_iter().filter_map(|pair| passed_on(pair, variables)).collect())
}
