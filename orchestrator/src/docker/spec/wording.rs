//! Values that are said in other words here, or not at all: kept in a label beside what they have become, and given back for as long as
//! that is so. Tools that compare a declaration with their own (Ansible, Terraform) would find a change for ever.

use std::collections::BTreeMap;

pub use model::validate::DOCKER_LABEL as LABEL;
use model::validate::MAX_LABEL_VALUE;
use serde_json::{Map, Value};

use crate::docker::fields::says_nothing;

/// Everybody reads labels, so of the environment only the order of its names is kept.
const ENV: &str = "/TaskTemplate/ContainerSpec/Env";

/// No path: the UDP ports of the mode `ingress`. By their numbers, since their places change.
const UDP: &str = "udp-ingress";

/// What is not kept: ids that a client may write as names, values that the client's own look-ups add, and the labels themselves.
const NOT_KEPT: [&str; 7] = [
    "/Labels",
    "/TaskTemplate/Networks",
    "/Networks",
    "/TaskTemplate/Placement/Platforms",
    "/TaskTemplate/Runtime",
    // docker-java adds it by itself.
    "/Mode/mode",
    // In another order than here; see `chosen_ports`.
    "/EndpointSpec/Ports",
];

/// Notes in `labels` what was `given` and is `shown` otherwise: a JSON object of paths, each with
/// both values. What does not fit into a label is left out, the longest first.
pub fn keep(given: &Value, shown: &Value, labels: &mut BTreeMap<String, String>) {
    let mut kept = Map::new();
    compare(given, Some(shown), String::new(), &mut kept);
    chosen_ports(given, shown, &mut kept);
    unnamed_volumes(given, shown, &mut kept);
    network_options(given, shown, &mut kept);
    absent_resources(given, shown, &mut kept);
    let mut by_length: Vec<_> =
        kept.iter().map(|(path, both)| (both.to_string().len(), path.clone())).collect();
    by_length.sort();
    let mut room = MAX_LABEL_VALUE - "{}".len();
    for (length, path) in by_length {
        match room.checked_sub(length + Value::from(&*path).to_string().len() + ":,".len()) {
            Some(left) => room = left,
            None => drop(kept.remove(&path)),
        }
    }
    if kept.is_empty() {
        labels.remove(LABEL);
    } else {
        labels.insert(LABEL.to_owned(), Value::Object(kept).to_string());
    }
}

/// Gives back what is shown otherwise, unless it has changed since.
pub fn put_back(shown: &mut Value, labels: &BTreeMap<String, String>) {
    let kept = labels.get(LABEL).and_then(|text| serde_json::from_str::<Map<String, Value>>(text).ok());
    for (path, both) in kept.into_iter().flatten() {
        let Value::Array(both) = both else { continue };
        let [now, given] = &both[..] else { continue };
        if path == UDP {
            let ports = shown.pointer_mut("/EndpointSpec/Ports").and_then(Value::as_array_mut);
            for port in ports.into_iter().flatten().filter(|port| port["Protocol"] == "udp") {
                if given.as_array().is_some_and(|kept| kept.contains(&numbers(port))) {
                    put(port, "/PublishMode", "ingress".into());
                }
            }
            continue;
        }
        let present = shown.pointer(&path).unwrap_or(&Value::Null);
        let given =
            if path == ENV { in_order(present, given) } else { (present == now).then(|| given.clone()) };
        if let Some(given) = given {
            put(shown, &path, given);
        }
    }
}

/// `NAME=` for each `NAME=VALUE`; a name alone stays so.
fn names(env: &Value) -> Value {
    let entries = env.as_array().into_iter().flatten().filter_map(Value::as_str);
    entries.map(|entry| entry.split_inclusive('=').next().unwrap_or_default()).collect()
}

/// The environment in the order of its [`names`]; `None` when it has others by now.
fn in_order(env: &Value, order: &Value) -> Option<Value> {
    let (env, order) = (env.as_array()?, order.as_array()?);
    let entry = |name: &Value| match name.as_str()? {
        start if start.ends_with('=') => {
            env.iter().find(|entry| entry.as_str().is_some_and(|entry| entry.starts_with(start))).cloned()
        }
        _ => Some(name.clone()),
    };
    let ordered: Vec<Value> = order.iter().map(entry).collect::<Option<_>>()?;
    env.iter().all(|entry| ordered.contains(entry)).then_some(Value::Array(ordered))
}

fn compare(given: &Value, shown: Option<&Value>, path: String, kept: &mut Map<String, Value>) {
    if says_nothing(given) || NOT_KEPT.contains(&path.as_str()) || shown == Some(given) {
        return;
    }
    match (given, shown) {
        // Go writes 1.0 as 1.
        (Value::Number(given), Some(Value::Number(shown))) if given.as_f64() == shown.as_f64() => {}
        _ if path == ENV => drop(kept.insert(path, Value::Array(vec![Value::Null, names(given)]))),
        (Value::Object(given), Some(Value::Object(shown))) => {
            for (key, value) in given {
                let known = shown.iter().find(|(known, _)| known.eq_ignore_ascii_case(key));
                let name = known.map_or(key, |(known, _)| known);
                compare(value, known.map(|(_, value)| value), format!("{path}/{}", escaped(name)), kept);
            }
        }
        (Value::Array(given), Some(Value::Array(shown)))
            if given.len() == shown.len() && given.iter().any(Value::is_object) =>
        {
            for (at, (given, shown)) in given.iter().zip(shown).enumerate() {
                compare(given, Some(shown), format!("{path}/{at}"), kept);
            }
        }
        _ => {
            let shown = shown.cloned().unwrap_or_default();
            kept.insert(path, Value::Array(vec![shown, given.clone()]));
        }
    }
}

/// The entries of a list as they were given and as they are shown; none where the lengths differ.
fn pairs<'a>(given: &'a Value, shown: &'a Value, path: &str) -> Vec<(&'a Value, &'a Value)> {
    let list = |of: &'a Value| path.split('/').skip(1).try_fold(of, field)?.as_array();
    let (Some(given), Some(shown)) = (list(given), list(shown)) else { return Vec::new() };
    if given.len() == shown.len() { given.iter().zip(shown).collect() } else { Vec::new() }
}

/// A volume that nobody named has no name in the declaration, also once it has got one.
fn unnamed_volumes(given: &Value, shown: &Value, kept: &mut Map<String, Value>) {
    let path = "/TaskTemplate/ContainerSpec/Mounts";
    for (at, (given, shown)) in pairs(given, shown, path).into_iter().enumerate() {
        let is_unnamed = field(given, "Source").and_then(Value::as_str).is_none_or(str::is_empty);
        if is_unnamed && let Some(name) = shown.get("Source") {
            let both = vec![name.clone(), "".into()];
            kept.insert(format!("{path}/{at}/Source"), Value::Array(both));
        }
    }
}

/// Only services of 0.3 have them, and Terraform makes a service anew that comes back without them.
fn network_options(given: &Value, shown: &Value, kept: &mut Map<String, Value>) {
    let path = "/TaskTemplate/Networks";
    for (at, (given, _)) in pairs(given, shown, path).into_iter().enumerate() {
        if let Some(options) = field(given, "DriverOpts").filter(|it| !says_nothing(it)) {
            let both = vec![Value::Null, options.clone()];
            kept.insert(format!("{path}/{at}/DriverOpts"), Value::Array(both));
        }
    }
}

/// To Terraform a section of zeros beside its own is one that it has to remove. docker sends both,
/// and its templates expect both.
fn absent_resources(given: &Value, shown: &Value, kept: &mut Map<String, Value>) {
    let given = field(given, "TaskTemplate").and_then(|template| field(template, "Resources"));
    let Some(given) = given.filter(|it| !says_nothing(it)) else { return };
    for name in ["Limits", "Reservations"] {
        let zeros = &shown["TaskTemplate"]["Resources"][name];
        if field(given, name).is_none_or(Value::is_null) && says_nothing(zeros) {
            let both = vec![zeros.clone(), Value::Null];
            kept.insert(format!("/TaskTemplate/Resources/{name}"), Value::Array(both));
        }
    }
}

/// Published ports that nobody chose: they are none in the declaration, also once they have a number.
/// And the mode of UDP ports: `--publish-rm` removes only those of the mode that it names.
fn chosen_ports(given: &Value, shown: &Value, kept: &mut Map<String, Value>) {
    let ports = |of| field(field(of, "EndpointSpec")?, "Ports")?.as_array();
    let (Some(given), Some(shown)) = (ports(given), ports(shown)) else { return };
    let is_open = |port: &&Value| field(port, "PublishedPort").is_none_or(says_nothing);
    for open in given.iter().filter(is_open) {
        let is_it = |port: &&Value| {
            let is_named = given.iter().any(|it| field(it, "PublishedPort") == Some(&port["PublishedPort"]));
            !is_named
                && port["PublishMode"] == "ingress"
                && Some(&port["TargetPort"]) == field(open, "TargetPort")
        };
        for (at, port) in shown.iter().enumerate().filter(|(_, port)| is_it(port)) {
            let path = format!("/EndpointSpec/Ports/{at}/PublishedPort");
            kept.insert(path, Value::Array(vec![port["PublishedPort"].clone(), Value::Null]));
        }
    }
    for (at, port) in shown.iter().enumerate() {
        let is_it = |given: &&Value| {
            let said = |name: &str| field(given, name).filter(|it| !says_nothing(it));
            let is_same = |name: &str| said(name).is_none_or(|it| *it == port[name]);
            ["Protocol", "TargetPort", "PublishedPort"].into_iter().all(is_same)
        };
        // Ports have no names here, and Terraform compares them. One that is open fits any number.
        let name = given.iter().filter(is_it).min_by_key(is_open).and_then(|given| field(given, "Name"));
        if let Some(name) = name.filter(|name| name.as_str().is_some_and(|it| !it.is_empty())) {
            let both = vec![Value::Null, name.clone()];
            kept.insert(format!("/EndpointSpec/Ports/{at}/Name"), Value::Array(both));
        }
    }
    let is_given_so = |port: &&Value| {
        given.iter().any(|given| {
            let said = |name| field(given, name).filter(|it| !says_nothing(it)).unwrap_or(&Value::Null);
            ["Protocol", "TargetPort", "PublishedPort"].into_iter().all(|name| *said(name) == port[name])
                && !said("PublishMode").as_str().is_some_and(|mode| mode.eq_ignore_ascii_case("host"))
        })
    };
    let udp = shown.iter().filter(|port| port["Protocol"] == "udp").filter(is_given_so);
    let udp: Vec<Value> = udp.map(numbers).collect();
    if !udp.is_empty() {
        kept.insert(UDP.to_owned(), Value::Array(vec![Value::Null, udp.into()]));
    }
}

fn numbers(port: &Value) -> Value {
    Value::Array(vec![port["PublishedPort"].clone(), port["TargetPort"].clone()])
}

/// A field as Go finds it.
fn field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    value.as_object()?.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

/// Puts a value to its path; the last object on the way there may lack it.
fn put(tree: &mut Value, path: &str, value: Value) {
    if let Some(place) = tree.pointer_mut(path) {
        *place = value;
    } else if let Some((parent, name)) = path.rsplit_once('/')
        && let Some(Value::Object(parent)) = tree.pointer_mut(parent)
    {
        parent.insert(name.replace("~1", "/").replace("~0", "~"), value);
    }
}

/// As JSON pointers (RFC 6901) have it.
fn escaped(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}
