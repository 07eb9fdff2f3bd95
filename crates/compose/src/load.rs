//! From files to one tree: variables, includes, services that extend others, and files on top of each other.
//!
//! Rules: <https://github.com/compose-spec/compose-spec/blob/main/13-merge.md>. Paths are
//! made absolute where they are read: they start at the first file of their project, and an
//! included or extended file is a project of its own.

use std::{
    collections::{BTreeMap, HashMap},
    path::{Path, PathBuf},
};

use serde_json::{Map, Value};
use serde_saphyr::PropertySyntax;

use super::{
    flags::OWN,
    section::{Notes, Verdict, pair, scalar, short_volume},
    tags::{self, OVERRIDE, RESET, Tree, at, untagged},
};
use spec_flags::{
    InputError, Source,
    yaml::{as_compose, check, respell, without_values},
};

/// Files that include files, and services that extend services.
const MAX_DEPTH: usize = 16;
/// Lists that a later file replaces as a whole.
const REPLACED: [&str; 3] = ["command", "entrypoint", "test"];
/// Lists of `KEY=VALUE` that are mappings as well.
const MAPPINGS: [&str; 5] = ["environment", "labels", "extra_hosts", "sysctls", "annotations"];
/// Lists of names that are mappings as well, with more about each.
const NAMES: [&str; 2] = ["depends_on", "networks"];
/// Mappings whose keys people choose: a service may be called `dns`.
const BY_NAME: [&str; 7] = ["services", "jobs", "volumes", "networks", "secrets", "configs", "depends_on"];
/// Lists of which one value may stand alone.
const LISTS: [&str; 6] = ["dns", "dns_opt", "dns_search", "env_file", "label_file", "tmpfs"];

/// What an entry of `include` may say.
const INCLUDE: [&str; 3] = ["path", "project_directory", "env_file"];

/// The key under which a service of an included file carries that project's variables.
const VARIABLES: &str = "x-included-variables";

/// Reads files, later ones on top of earlier ones.
pub fn read(
    files: &[PathBuf],
    variables: &BTreeMap<String, String>,
    notes: &Notes<'_>,
) -> Result<Map<String, Value>, InputError> {
    match project(files, None, variables, notes, 0)? {
        Value::Object(tree) => Ok(tree),
        _ => Err(InputError::invalid("a Compose file is a mapping")),
    }
}

/// Takes the variables of their own projects out of the services that were included.
pub fn included_variables(tree: &mut Map<String, Value>) -> BTreeMap<String, BTreeMap<String, String>> {
    let services = tree.get_mut("services").and_then(Value::as_object_mut).into_iter().flatten();
    let own = |(name, service): (&String, &mut Value)| {
        let variables = service.as_object_mut()?.remove(VARIABLES)?;
        Some((name.clone(), serde_json::from_value(variables).ok()?))
    };
    services.filter_map(own).collect()
}

/// Files with all that they include and extend. Their relative paths start at `directory`, or
/// beside the first.
fn project(
    files: &[PathBuf],
    directory: Option<&Path>,
    variables: &BTreeMap<String, String>,
    notes: &Notes<'_>,
    depth: usize,
) -> Result<Value, InputError> {
    let directory = directory.or_else(|| files.first()?.parent()).unwrap_or(Path::new(""));
    let mut whole = Value::Object(Map::new());
    for file in files {
        if depth > MAX_DEPTH {
            return Err(InputError::invalid(format!(
                "{}: files include each other in a circle",
                file.display()
            )));
        }
        for tree in parse(file, variables, notes)? {
            whole = untagged(merge("", whole, document(tree, directory, variables, notes, depth)?));
        }
    }
    Ok(whole)
}

/// One of a file's YAML documents.
fn document(
    mut tree: Map<String, Value>,
    directory: &Path,
    variables: &BTreeMap<String, String>,
    notes: &Notes<'_>,
    depth: usize,
) -> Result<Value, InputError> {
    let mut whole = Value::Object(Map::new());
    for (position, included) in as_list(tree.remove("include")).into_iter().enumerate() {
        let wrong = |why: String| InputError::invalid(format!("include[{position}]: {why}"));
        only_keys(&included, &INCLUDE).map_err(wrong)?;
        let of = |key: &str, value: Option<&Value>| {
            let texts: Option<Vec<String>> = as_list(value.cloned()).iter().map(scalar).collect();
            let texts = texts.ok_or_else(|| wrong(format!("{key}: a path is expected here")))?;
            Ok::<Vec<PathBuf>, InputError>(texts.iter().map(|path| directory.join(path)).collect())
        };
        let paths = of("path", if included.is_object() { included.get("path") } else { Some(&included) })?;
        let first = paths.first().ok_or_else(|| wrong("it names no path".to_owned()))?;
        let home = of("project_directory", included.get("project_directory"))?.into_iter().next();
        let home = home.as_deref().or(first.parent());
        let mut env_files = of("env_file", included.get("env_file"))?;
        if env_files.is_empty() {
            let usual = home.map(|directory| directory.join(".env"));
            env_files.extend(usual.filter(|path| notes.source.may_exist(path)));
        }
        // Theirs are only defaults below those of whoever includes them.
        let theirs = super::with_defaults(variables.clone(), &env_files, notes)?;
        let mut included = project(&paths, home, &theirs, notes, depth + 1)?;
        // It does not name the project that includes it.
        included.as_object_mut().map(|tree| tree.remove("name"));
        for service in mappings(included.get_mut("services")) {
            service.entry(VARIABLES).or_insert_with(|| serde_json::json!(theirs));
        }
        for kind in ["configs", "secrets"] {
            mappings(included.get_mut(kind)).for_each(|source| take_variable(source, &theirs));
        }
        note_namesakes(&whole, &included, notes);
        whole = merge("", included, whole);
        notes.remark("include", Verdict::Honoured);
    }
    for kind in ["services", "jobs"] {
        let Some(Value::Object(services)) = at(&mut tree, kind) else { continue };
        let known = extendable(&whole, services, directory, notes);
        for (name, service) in services.iter_mut() {
            let extended = extend(service.take(), &known, directory, variables, notes, 0);
            *service =
                extended.map_err(|error| InputError::invalid(format!("{kind}.{name}.extends: {error}")))?;
        }
    }
    for kind in ["configs", "secrets"] {
        for source in mappings(at(&mut tree, kind)) {
            absolute(at(source, "file"), directory, notes.source);
        }
    }
    for options in mappings(at(&mut tree, "volumes")).filter_map(|volume| at(volume, "driver_opts")) {
        if options
            .get("o")
            .and_then(scalar)
            .is_some_and(|flags| flags.split(',').any(|flag| matches!(flag, "bind" | "rbind")))
        {
            absolute(options.get_mut("device"), directory, notes.source);
        }
    }
    Ok(on_top(whole, Value::Object(tree)))
}

/// The services that those of a document may extend: its own, on top of those that it includes.
fn extendable(
    included: &Value,
    own: &Map<String, Value>,
    directory: &Path,
    notes: &Notes<'_>,
) -> Map<String, Value> {
    let mut own = own.clone();
    for service in own.values_mut().filter_map(Value::as_object_mut) {
        prepare(service, directory, notes);
    }
    let below = serde_json::json!({ "services": included["services"] });
    let all = on_top(below, serde_json::json!({ "services": own }));
    all["services"].as_object().cloned().unwrap_or_default()
}

/// As [`merge`], and the tags of `over` still hold for the files before this one.
fn on_top(base: Value, over: Value) -> Value {
    let mut merged = merge("", untagged(base), over.clone());
    tags::restore(&mut merged, &over);
    merged
}

/// Refuses a mapping that has other keys than these, and `x-` ones.
fn only_keys(value: &Value, known: &[&str]) -> Result<(), String> {
    let mut keys = value.as_object().into_iter().flat_map(Map::keys);
    let unknown = keys.find(|key| !known.contains(&key.as_str()) && !key.starts_with("x-"));
    unknown.map_or(Ok(()), |key| Err(format!("there is no key {key}, only {}", known.join(", "))))
}

/// Refuses services that two included projects define, each in its way.
fn note_namesakes(earlier: &Value, later: &Value, notes: &Notes<'_>) {
    let own = |service: &Value| {
        let mut service = service.as_object()?.clone();
        service.remove(VARIABLES);
        Some(service)
    };
    for (name, service) in later["services"].as_object().into_iter().flatten() {
        if own(&earlier["services"][name]).is_some_and(|first| Some(first) != own(service)) {
            let why = "two included files define this service differently; rename one, or list both files in one path";
            notes.problem(&format!("services.{name}"), why);
        }
    }
}

/// Gives a secret or config of an included file the value of the variable that it names.
fn take_variable(source: &mut Map<String, Value>, variables: &BTreeMap<String, String>) {
    if let Some(value) =
        source.get("environment").and_then(Value::as_str).and_then(|name| variables.get(name))
    {
        source.remove("environment");
        source.insert("content".to_owned(), value.clone().into());
    }
}

fn parse(
    file: &Path,
    variables: &BTreeMap<String, String>,
    notes: &Notes<'_>,
) -> Result<Vec<Map<String, Value>>, InputError> {
    let text =
        respell(&notes.source.text(file).map_err(|error| InputError::unreadable(file, &error))?, as_compose);
    if text.trim().is_empty() {
        notes.remark(&file.display().to_string(), Verdict::Ignored(super::EMPTY_FILE.to_owned()));
    }
    check(&text).map_err(|why| InputError::invalid(format!("{}: {why}", file.display())))?;
    let mapping = |Tree(tree)| match tree {
        Value::Object(tree) => Ok(tree),
        _ => Err(InputError::invalid(format!("{}: a Compose file is a mapping", file.display()))),
    };
    let read = |options| serde_saphyr::from_str_multiple_with_options::<Tree, Vec<_>>(&text, options);
    let documents = read(yaml(variables)).map_err(|error| {
        let why = lacking(&error).unwrap_or_else(|| without_values(&text, &error));
        InputError::invalid(format!("{}: {why}", file.display()))
    })?;
    // Once more without variables, which leaves them as they are written: only the parser knows
    // what is a comment.
    for Tree(written) in read(options(PropertySyntax::default())).unwrap_or_default() {
        note_unset(&written, variables, notes);
    }
    documents.iter().for_each(|Tree(tree)| notes.document(file, tree.clone()));
    documents.into_iter().map(mapping).collect()
}

/// Puts variables into a text that is no YAML.
pub fn fill(text: &str, variables: &BTreeMap<String, String>, notes: &Notes<'_>) -> Result<String, String> {
    if !text.contains('$') {
        return Ok(text.to_owned());
    }
    let text = Value::String(text.to_owned());
    note_unset(&text, variables, notes);
    // A text of JSON is one of YAML, so that one reader puts all variables in.
    let quoted = text.to_string();
    // The parser's own messages quote the text, which may be a password.
    serde_saphyr::from_str_with_options(&quoted, yaml(variables)).map_err(|error| {
        lacking(&error).unwrap_or_else(|| {
            "a $ in the value begins no variable; write ${NAME}, or put the value in single quotes".to_owned()
        })
    })
}

/// What to do about a variable that `${NAME:?}` asks for, if that is the error.
fn lacking(error: &serde_saphyr::Error) -> Option<String> {
    use serde_saphyr::Error::{PropertyRequiredButEmpty, PropertyRequiredButUnset};
    let (PropertyRequiredButUnset { name, message, .. } | PropertyRequiredButEmpty { name, message, .. }) =
        error.original_error()
    else {
        return None;
    };
    let hint = if message.is_empty() { String::new() } else { format!(" ({message})") };
    Some(format!("variable {name} needs a value{hint}: set it in the environment or in .env"))
}

fn yaml(variables: &BTreeMap<String, String>) -> serde_saphyr::Options {
    let properties: HashMap<String, String> = variables.clone().into_iter().collect();
    options(PropertySyntax::DockerCompose).with_properties(properties)
}

fn options(syntax: PropertySyntax) -> serde_saphyr::Options {
    serde_saphyr::options! {
        property_syntax: syntax,
        // As Compose reads `mode: 0440` and `restart: no`.
        legacy_octal_numbers: true,
        strict_booleans: true,
        // Large files name one volume or network in a hundred services. What aliases may grow to is
        // limited all the same.
        budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
    }
}

fn note_unset(written: &Value, variables: &BTreeMap<String, String>, notes: &Notes<'_>) {
    match written {
        Value::Object(fields) => fields.values().for_each(|value| note_unset(value, variables, notes)),
        Value::Array(values) => values.iter().for_each(|value| note_unset(value, variables, notes)),
        Value::String(text) => {
            for name in without_default(text).into_iter().filter(|name| !variables.contains_key(*name)) {
                let why = "it is not set, and empty here";
                notes.remark(&format!("${{{name}}}"), Verdict::Ignored(why.to_owned()));
            }
        }
        Value::Number(_) | Value::Bool(_) | Value::Null => {}
    }
}

/// The variables that a text asks for without a default.
fn without_default(mut rest: &str) -> Vec<&str> {
    let mut found = Vec::new();
    while let Some(at) = rest.find('$') {
        rest = &rest[at + 1..];
        if let Some(escaped) = rest.strip_prefix('$') {
            rest = escaped;
            continue;
        }
        let is_braced = rest.starts_with('{');
        let name_at = &rest[usize::from(is_braced)..];
        let end = name_at.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let (name, behind) = name_at.split_at(end.unwrap_or(name_at.len()));
        if (!is_braced || behind.starts_with('}')) && name.starts_with(|first: char| !first.is_ascii_digit())
        {
            found.push(name);
        }
    }
    found
}

/// A service on top of the one that it extends.
fn extend(
    service: Value,
    known: &Map<String, Value>,
    directory: &Path,
    variables: &BTreeMap<String, String>,
    notes: &Notes<'_>,
    depth: usize,
) -> Result<Value, String> {
    let Value::Object(mut service) = service else { return Ok(service) };
    let base = service.remove("extends");
    prepare(&mut service, directory, notes);
    let Some(base) = base else { return Ok(Value::Object(service)) };
    if depth > MAX_DEPTH {
        return Err("services extend each other in a circle".into());
    }
    only_keys(&base, &["service", "file"])?;
    if base["file"].is_array() || base["file"].is_object() {
        return Err("file: one path is expected here".into());
    }
    let (name, file) = match &base {
        Value::Object(base) => (base.get("service").and_then(scalar), base.get("file").and_then(scalar)),
        other => (scalar(other), None),
    };
    let name = name.ok_or("it names no service")?;
    let among =
        |known: &Map<String, Value>| known.get(&name).or(known.get(&format!("{name}{OVERRIDE}"))).cloned();
    let found = match file {
        None => {
            let base = among(known).ok_or_else(|| format!("there is no service {name}"))?;
            extend(base, known, directory, variables, notes, depth + 1)?
        }
        Some(file) => {
            // This service alone: others there may extend one of the file that asks.
            let file = directory.join(file);
            let trees = parse(&file, variables, notes).map_err(|error| error.message)?;
            let (directory, mut found) = (file.parent().unwrap_or(directory), None);
            for known in trees.iter().filter_map(|tree| tree.get("services")?.as_object()) {
                let Some(base) = among(known) else { continue };
                let base = extend(base, known, directory, variables, notes, depth + 1)?;
                found = Some(on_top(found.unwrap_or_else(|| Map::new().into()), base));
            }
            found.ok_or(format!("there is no service {name}"))?
        }
    };
    Ok(on_top(found, Value::Object(service)))
}

/// Makes paths absolute, and mappings of what may be either, so that they can be merged.
fn prepare(service: &mut Map<String, Value>, directory: &Path, notes: &Notes<'_>) {
    let replaced: Vec<String> =
        service.keys().filter_map(|key| key.strip_suffix(OVERRIDE)).map(str::to_owned).collect();
    for key in &replaced {
        let value = service.remove(&format!("{key}{OVERRIDE}")).unwrap_or_default();
        service.insert(key.clone(), value);
    }
    prepare_keys(service, directory, notes);
    for key in replaced {
        let value = service.remove(&key).unwrap_or_default();
        service.insert(format!("{key}{OVERRIDE}"), value);
    }
}

fn prepare_keys(service: &mut Map<String, Value>, directory: &Path, notes: &Notes<'_>) {
    let source = notes.source;
    for key in MAPPINGS {
        to_mapping(key, service.get_mut(key));
    }
    to_mapping("labels", service.get_mut("deploy").and_then(|deploy| deploy.get_mut("labels")));
    for key in ["volumes", "configs", "secrets"] {
        if let Some(Value::Array(list)) = service.get_mut(key) {
            // The last one of each place counts.
            let all = std::mem::take(list);
            *list = merge_lists(key, Vec::new(), all);
        }
    }
    for key in ["env_file", "label_file"] {
        match service.get_mut(key) {
            Some(Value::Array(files)) => files.iter_mut().for_each(|file| match file {
                Value::Object(file) => absolute(file.get_mut("path"), directory, source),
                file => absolute(Some(file), directory, source),
            }),
            file => absolute(file, directory, source),
        }
    }
    let page = service.get_mut(OWN).and_then(|flags| flags.get_mut("maintenance-page"));
    absolute(page.filter(|page| **page != ""), directory, source);
    for flag in ["file", "env-file"] {
        let paths = match service.get_mut(OWN).and_then(|flags| flags.get_mut(flag)) {
            Some(Value::Array(paths)) => paths.as_mut_slice(),
            Some(path) => std::slice::from_mut(path),
            None => continue,
        };
        for path in paths {
            // Stacks rely on what the flag finds by itself, from the working directory.
            if path.as_str().is_some_and(|path| path != "-" && !source.may_exist(path.as_ref())) {
                absolute(Some(path), directory, source);
            }
        }
    }
    let Some(Value::Array(volumes)) = service.get_mut("volumes") else { return };
    for volume in volumes {
        match volume {
            Value::String(text) if text.starts_with(['.', '~']) => {
                let (path, rest) = text.split_once(':').unwrap_or((text, ""));
                let path = resolved(path, directory, source);
                notes.note_relative(&path);
                *text = if rest.is_empty() { path } else { format!("{path}:{rest}") };
            }
            Value::Object(volume) if volume.get("type").and_then(Value::as_str) == Some("bind") => {
                if let Some(Value::String(path)) = volume.get_mut("source") {
                    let is_relative = !path.starts_with('/');
                    *path = resolved(path, directory, source);
                    if is_relative {
                        notes.note_relative(path);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Makes a mapping of a list of `KEY=VALUE`, and one text of the addresses of a host.
fn to_mapping(key: &str, value: Option<&mut Value>) {
    let Some(value) = value else { return };
    if let Some(hosts) = value.as_object_mut().filter(|_| key == "extra_hosts") {
        for addresses in hosts.values_mut() {
            let all: Option<Vec<String>> =
                addresses.as_array().and_then(|all| all.iter().map(scalar).collect());
            if let Some(all) = all {
                *addresses = Value::String(all.join(","));
            }
        }
    }
    let Value::Array(lines) = value else { return };
    // Whoever reads the service says what is wrong with other lists.
    let Some(lines) = lines.iter().map(scalar).collect::<Option<Vec<String>>>() else { return };
    let mut mapping = Map::new();
    for line in &lines {
        let (name, mut value) = match line.split_once(':') {
            Some((name, address)) if key == "extra_hosts" && !line.contains('=') => {
                (name.to_owned(), Some(address.to_owned()))
            }
            _ => pair(line),
        };
        // As Compose itself lets several addresses of one name be written.
        if let Some(Value::String(before)) = mapping.get(&name).filter(|_| key == "extra_hosts") {
            value = value.map(|address| format!("{before},{address}"));
        }
        mapping.insert(name, value.map_or(Value::Null, Value::String));
    }
    *value = Value::Object(mapping);
}

fn absolute(path: Option<&mut Value>, directory: &Path, source: &dyn Source) {
    if let Some(Value::String(path)) = path {
        *path = resolved(path, directory, source);
    }
}

/// A path from the root, without `.` and `..`.
pub fn resolved(path: &str, directory: &Path, source: &dyn Source) -> String {
    let home = source.variable("HOME").unwrap_or_default();
    let path = path.strip_prefix('~').map_or_else(|| path.to_owned(), |rest| format!("{home}{rest}"));
    normalized(&source.working_directory().join(directory).join(path)).display().to_string()
}

/// A path without `.` and `..`.
pub fn normalized(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for part in path.components() {
        match part {
            std::path::Component::ParentDir => drop(clean.pop()),
            std::path::Component::CurDir => {}
            part => clean.push(part),
        }
    }
    clean
}

/// What `over` says on top of `base`.
fn merge(key: &str, base: Value, over: Value) -> Value {
    let is_either = |value: &Value| value.is_array() || value.is_object();
    match (base, over) {
        (base, Value::Null) if !REPLACED.contains(&key) => base,
        (base, over) if LISTS.contains(&key) => {
            Value::Array(merge_lists(key, as_list(Some(base)), as_list(Some(over))))
        }
        (base, over)
            if NAMES.contains(&key)
                && is_either(&base)
                && is_either(&over)
                && base.is_array() != over.is_array() =>
        {
            merge(key, by_name(key, base), by_name(key, over))
        }
        // Options are those of one driver.
        (base, over) if key == "logging" && other_driver(&base, &over) => over,
        (Value::Object(mut base), Value::Object(over)) => {
            // A variable without a value is one of the environment, whatever it was before.
            let has_values = MAPPINGS.contains(&key);
            let has_names = BY_NAME.contains(&key);
            for (key, value) in over {
                if let Some(key) = key.strip_suffix(RESET) {
                    base.remove(key);
                    continue;
                }
                if let Some(key) = key.strip_suffix(OVERRIDE) {
                    base.insert(key.to_owned(), value);
                    continue;
                }
                let merged = match base.remove(&key) {
                    Some(known) if !has_values => merge(if has_names { "" } else { &key }, known, value),
                    _ => value,
                };
                base.insert(key, merged);
            }
            Value::Object(base)
        }
        (Value::Array(base), Value::Array(over)) if !REPLACED.contains(&key) => {
            Value::Array(merge_lists(key, base, over))
        }
        (_, over) => over,
    }
}

/// The long form of a list of names.
fn by_name(key: &str, value: Value) -> Value {
    let Value::Array(names) = value else { return value };
    let about = match key {
        "depends_on" => serde_json::json!({ "condition": "service_started" }),
        _ => Value::Null,
    };
    Value::Object(names.iter().filter_map(scalar).map(|name| (name, about.clone())).collect())
}

fn other_driver(base: &Value, over: &Value) -> bool {
    let driver = |value: &Value| value.get("driver").and_then(scalar);
    driver(base).zip(driver(over)).is_some_and(|(base, over)| base != over)
}

/// Both lists; of entries for the same place the last one.
fn merge_lists(key: &str, base: Vec<Value>, over: Vec<Value>) -> Vec<Value> {
    let mut list: Vec<Value> = Vec::new();
    for value in base.into_iter().chain(over) {
        let known = list.iter().position(|known| place(key, known) == place(key, &value));
        match known {
            // Their order says whose variables count, and who is asked first.
            Some(known) if matches!(key, "env_file" | "dns" | "dns_search") => list[known] = value,
            _ => {
                if let Some(known) = known {
                    list.remove(known);
                }
                list.push(value);
            }
        }
    }
    list
}

/// What an entry of a list is for: a later one of the same takes its place.
fn place(key: &str, value: &Value) -> String {
    let of = |name: &str| value.get(name).and_then(scalar);
    let text = scalar(value);
    let directory = |path: &str| path.trim_end_matches('/').to_owned();
    match (key, text) {
        ("volumes", Some(text)) => directory(short_volume(&text).get(1).copied().unwrap_or(&text)),
        ("volumes", None) => directory(&of("target").unwrap_or_default()),
        ("devices", Some(text)) => {
            spec_flags::security::device(&text).map_or(text, |device| device.target().to_owned())
        }
        ("devices", None) => of("target").or(of("source")).unwrap_or_else(|| value.to_string()),
        ("env_file", None) => of("path").unwrap_or_default(),
        ("tmpfs", Some(text)) => directory(text.split(':').next().unwrap_or_default()),
        ("secrets" | "configs", text) => {
            let target = text.or(of("target")).or(of("source")).unwrap_or_default();
            let directory = if key == "secrets" { "/run/secrets" } else { "/" };
            Path::new(directory).join(target).display().to_string()
        }
        ("ports", text) => {
            let long = || {
                let parts = [of("host_ip"), of("published"), of("target")];
                let ports = parts.into_iter().flatten().collect::<Vec<_>>().join(":");
                format!("{ports}/{}", of("protocol").as_deref().unwrap_or("tcp"))
            };
            text.unwrap_or_else(long).trim_end_matches("/tcp").to_owned()
        }
        (_, Some(text)) => text,
        _ => value.to_string(),
    }
}

fn as_list(value: Option<Value>) -> Vec<Value> {
    match value {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(values)) => values,
        Some(value) => vec![value],
    }
}

fn mappings(value: Option<&mut Value>) -> impl Iterator<Item = &mut Map<String, Value>> {
    let all = value.and_then(Value::as_object_mut);
    all.into_iter().flat_map(|all| all.values_mut()).filter_map(Value::as_object_mut)
}
