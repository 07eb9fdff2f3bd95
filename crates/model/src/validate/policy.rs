//! A policy's declaration.

use super::{
    resources::counted_name,
    security::capability,
    service::labels_bytes,
    signer::{identity, line},
};
use crate::{
    access::{MAX_ROLES, UserRole},
    cluster::declared::{Declaration, Unit},
    policy::{BindGrant, Grants, MAX_IDENTITIES, MAX_ITEMS, MAX_KEYS, PolicySpec, Selector},
    problems::{Problem, Problems, labels},
    signature::SignerIdentity,
    text,
    text::MAX_ITEM,
};

/// All texts of one policy together: it lies in the cluster's own object, which every manager hashes when it changes.
const MAX_BYTES: usize = 16 << 10;

impl Declaration for PolicySpec {
    fn name(&self) -> &str {
        &self.name
    }

    fn has_generation(&self) -> bool {
        true
    }

    fn units(&self) -> &'static [(&'static str, Unit)] {
        &[
            ("caps.memory", Unit::Size),
            ("caps.memory_total", Unit::Size),
            ("quota.memory", Unit::Size),
            ("quota.state", Unit::Size),
        ]
    }

    fn check(&self, problems: &mut Problems) {
        problems.0.extend(validate_policy(self));
    }
}

/// All that is wrong with a policy.
pub fn validate_policy(spec: &PolicySpec) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.judge("name", text::object_name(&spec.name));
    problems.ensure(line(&spec.contact), "contact", || format!("write at most {MAX_ITEM} bytes on one line"));
    selector(&mut problems, &spec.services);
    items(&mut problems, "require.images", &spec.require.images, image_pattern);
    problems.at_most(spec.require.constraints.len(), MAX_ITEMS, "require.constraints", "constraints");
    problems.at_most(spec.require.signed_by.len(), MAX_KEYS, "require.signed_by", "keys");
    identities(&mut problems, &spec.require.signed_by_identity);
    grants(&mut problems, spec);
    let Grants { capabilities, devices, binds, ports, node_labels, .. } = &spec.grants;
    items(&mut problems, "grants.capabilities", capabilities, capability);
    items(&mut problems, "grants.devices", devices, device);
    items(&mut problems, "grants.binds", binds, |bind| {
        let BindGrant { path, user, .. } = BindGrant::of(bind);
        if user.is_some_and(str::is_empty) {
            return Err("write the user's name or number after user=".into());
        }
        let server =
            path.split_once(":/").filter(|(server, _)| !server.is_empty() && !server.starts_with('/'));
        server.map_or_else(|| text::absolute_path(path), |_| Ok(()))
    });
    items(&mut problems, "grants.node_labels", node_labels, node_label);
    problems.at_most(spec.grants.docker_api.len(), MAX_ROLES, "grants.docker_api", "roles");
    for (position, role) in spec.grants.docker_api.iter().enumerate() {
        let fits = matches!(role, UserRole::Viewer | UserRole::Team(_));
        problems.ensure(fits, format!("grants.docker_api[{position}]"), || {
            format!(
                "{role} is more than a container should have; write viewer, team:SERVICE or team:LABEL=VALUE"
            )
        });
    }
    items(&mut problems, "forbid.binds", &spec.forbid.binds, text::absolute_path);
    items(&mut problems, "forbid.node_labels", &spec.forbid.node_labels, node_label);
    let lists = [capabilities, devices, binds, node_labels, &spec.forbid.binds, &spec.forbid.node_labels];
    let texts = lists.into_iter().chain([&spec.require.images, &spec.services.names, &spec.services.except]);
    let identities = spec.require.signed_by_identity.iter().map(SignerIdentity::bytes);
    let bytes = texts.flatten().map(String::len).chain(identities).sum::<usize>()
        + labels_bytes(&spec.services.labels);
    problems.ensure(bytes <= MAX_BYTES, "", || {
        format!("the policy has {bytes} bytes of text; at most {MAX_BYTES} are allowed: make two of it")
    });
    for (path, ranges) in [("grants.ports", ports), ("forbid.ports", &spec.forbid.ports)] {
        problems.at_most(ranges.len(), MAX_ITEMS, path, "ranges");
    }
    problems.0
}

/// A site's own provider may be anybody's by another name: only whole URLs say who vouches.
fn identities(problems: &mut Problems, identities: &[SignerIdentity]) {
    const AT: &str = "require.signed_by_identity";
    problems.at_most(identities.len(), MAX_IDENTITIES, AT, "identities");
    for (position, one) in identities.iter().enumerate() {
        identity(problems, &format!("{AT}[{position}]"), one);
    }
}

/// A grant names its services: labels are in the hands of whoever may change a service, and a grant to all is none. Only ranges of ports may
/// be for all: they say what a cluster publishes.
fn grants(problems: &mut Problems, spec: &PolicySpec) {
    let Selector { names, .. } = &spec.services;
    let power = Grants { ports: Vec::new(), ..spec.grants.clone() };
    let is_for_all = spec.services == Selector::default();
    let some = power != Grants::default() || (!spec.grants.ports.is_empty() && !is_for_all);
    problems.ensure(!some || !names.is_empty(), "services.names", || {
        "a grant names its services; write names, or leave the grants out".into()
    });
    problems.ensure(!some || names.iter().all(|name| name != "*"), "services.names", || {
        "a grant to * would be one to everybody; name the services".into()
    });
}

fn selector(problems: &mut Problems, selector: &Selector) {
    for (path, names) in [("services.names", &selector.names), ("services.except", &selector.except)] {
        items(problems, path, names, |name| match name.strip_suffix('*') {
            Some("") => Ok(()),
            Some(beginning) => text::object_name(beginning.trim_end_matches(['-', '_', '.'])),
            None => text::object_name(name),
        });
    }
    labels(problems, "services.labels", &selector.labels);
}

fn items(problems: &mut Problems, path: &str, items: &[String], check: impl Fn(&str) -> Result<(), String>) {
    problems.at_most(items.len(), MAX_ITEMS, path, "items");
    for (position, item) in items.iter().enumerate() {
        let path = format!("{path}[{position}]");
        problems.ensure(line(item), &path, || format!("write 1 to {MAX_ITEM} bytes on one line"));
        problems.judge(&path, check(item));
    }
}

fn image_pattern(pattern: &str) -> Result<(), String> {
    let name = pattern.strip_suffix("/*").unwrap_or(pattern);
    let host = name.len() < pattern.len() && !name.contains('/') && text::registry_host(name).is_ok();
    let whole =
        |name: &str| !name.contains('@') && !name.rsplit('/').next().unwrap_or_default().contains(':');
    if host || (whole(name) && text::image(name).is_ok()) {
        return Ok(());
    }
    Err(format!(
        "{} is no repository; write HOST/PATH without a tag, or HOST/* or HOST/PATH/* for all below",
        text::quote(pattern)
    ))
}

/// A path below `/dev`, or a kind of device that CDI specifications describe.
fn device(path: &str) -> Result<(), String> {
    if !path.starts_with('/') {
        let is_kind = path.contains('/') && counted_name(path).is_ok();
        return is_kind
            .then_some(())
            .ok_or_else(|| format!("{} is no device; write /dev/NAME, or VENDOR/CLASS", text::quote(path)));
    }
    text::absolute_path(path)?;
    let below = path.strip_prefix("/dev/").is_some_and(|rest| !rest.is_empty());
    below.then_some(()).ok_or_else(|| format!("{} is not below /dev", text::quote(path)))
}

fn node_label(label: &str) -> Result<(), String> {
    text::label_key(label.split_once('=').map_or(label, |(key, _)| key))
}
