//! What Swarm's words mean here. They come in Compose files and through Docker's API, and have to
//! mean the same both ways.

use std::collections::BTreeMap;

use model::service::{
    RestartCondition, RestartPolicy, ServiceSpec,
    placement::{Attribute, Constraint, ParsePlacementError},
};

/// Bytes of a label that is filled in. Managers do that before they judge sizes, and a long one
/// that is named many times would take their memory.
const MAX_FILLED: usize = 256;

/// The most processes that Linux allows (`PID_MAX_LIMIT`), so the same as Docker's -1 for no limit.
pub const UNLIMITED_PIDS: u32 = 1 << 22;

/// What to write instead of a bind mount that treats its submounts differently.
pub const ALWAYS_RECURSIVE: &str =
    "a bind mount includes its submounts, so remove the option or mount each directory by its own path";
/// What to write instead of `nocopy`.
pub const ALWAYS_COPIES: &str = "an empty volume gets the image's files at its target, so remove nocopy or choose a target that is empty in the image";

/// The replicas that a rollout replaces at once, where 0 means all.
pub fn parallelism(count: u32) -> u32 {
    if count == 0 { 1_000 } else { count }
}

/// What a node is in a Swarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Here a node of the data centre.
    Manager,
    /// Here any node: managers run no services.
    Worker,
}

/// The role that a constraint asks for, if it is about that.
pub fn role(constraint: &str) -> Option<Role> {
    match constraint.replace(' ', "").to_ascii_lowercase().as_str() {
        "node.role==manager" | "node.role!=worker" => Some(Role::Manager),
        "node.role==worker" | "node.role!=manager" => Some(Role::Worker),
        _ => None,
    }
}

/// Reads a constraint that asks for no [`role`].
///
/// # Errors
/// The text is none.
pub fn constraint(text: &str) -> Result<Constraint, ParsePlacementError> {
    Constraint::of_swarm(&with_lower_attribute(text))
}

/// Reads what replicas are spread over.
///
/// # Errors
/// Nodes have no such attribute.
pub fn attribute(text: &str) -> Result<Attribute, ParsePlacementError> {
    with_lower_attribute(text).parse()
}

/// Swarm takes `node.Labels.Rack` too; only the label's own key and the value keep their case.
fn with_lower_attribute(text: &str) -> String {
    let name = text.split(['=', '!']).next().unwrap_or_default();
    let lower = name.to_ascii_lowercase();
    let end = lower.find(".labels.").map_or(name.len(), |at| at + ".labels.".len());
    format!("{}{}", &lower[..end], &text[end..])
}

/// The restart policy of a job. A job is retried only if its policy gives a number or says
/// `on-failure`, which means three retries. The delays between attempts stay.
pub fn restart_of_job(said: &RestartPolicy) -> RestartPolicy {
    let retries = RestartPolicy::retries(match said.condition {
        RestartCondition::None => 0,
        RestartCondition::OnFailure => said.max_attempts.unwrap_or(3),
        RestartCondition::Any => said.max_attempts.unwrap_or(0),
    });
    RestartPolicy { delay: said.delay, max_delay: said.max_delay, stable_after: said.stable_after, ..retries }
}

/// Writes a health check with more than one word after `CMD-SHELL` as the engine runs it. Returns
/// whether it was one.
pub fn spell_out_shell(test: &mut Vec<String>) -> bool {
    let has_more = test.len() > 2 && test[0] == "CMD-SHELL";
    if has_more {
        test.splice(..1, ["CMD", "/bin/sh", "-c"].map(str::to_owned));
    }
    has_more
}

/// Whether a port's mode, in any case, is `host`.
///
/// # Errors
/// It is no mode. Taken for `ingress`, it would open the port on every server node.
pub fn is_host_mode(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "host" => Ok(true),
        "ingress" | "" => Ok(false),
        _ => Err(format!("\"{text}\" is no mode; write host or ingress")),
    }
}

/// Why an option of a network's driver can be ignored.
///
/// # Errors
/// Any other option, which may restrict or allow traffic.
pub fn network_option(name: &str) -> Result<&'static str, String> {
    match name {
        "encrypted" => Ok("traffic between nodes is always encrypted"),
        "com.docker.network.driver.mtu" => Ok("networks have the MTU of each node's link"),
        _ => Err(format!(
            "option \"{name}\" is not supported; remove it, or make the network internal to isolate it"
        )),
    }
}

/// Checks the options of a volume that is a directory of the node (`o: bind`).
///
/// # Errors
/// An option such as `noexec` would be lost, since the volume becomes a plain bind mount.
pub fn check_bind_options(driver: &str, options: &BTreeMap<String, String>) -> Result<(), String> {
    let flags: Vec<&str> = options.get("o").into_iter().flat_map(|flags| flags.split(',')).collect();
    if driver != "local" || !flags.iter().any(|flag| ["bind", "rbind"].contains(flag)) {
        return Ok(());
    }
    let known_flags = ["", "bind", "rbind", "ro", "rw", "defaults", "private", "rprivate"];
    let unknown_key = options.keys().map(String::as_str).find(|key| !["type", "o", "device"].contains(key));
    match unknown_key.or(flags.into_iter().find(|flag| !known_flags.contains(flag))) {
        Some(option) => {
            Err(format!("option \"{option}\" is not supported with bind; write o: bind or o: bind,ro"))
        }
        None => Ok(()),
    }
}

/// Fills in `{{index .Service.Labels "KEY"}}`, by which files name their own stack; agents do not.
pub fn fill_templates(spec: &mut ServiceSpec) {
    let labels = &spec.labels;
    let label = |inside: &str| match inside.split_whitespace().collect::<Vec<_>>()[..] {
        ["index", ".Service.Labels", key] => {
            labels.get(key.trim_matches(['"', '`'])).filter(|value| value.len() <= MAX_FILLED).cloned()
        }
        _ => None,
    };
    let container = &mut spec.template.container;
    for value in container.env.values_mut() {
        *value = replaced(value, label);
    }
    if let Some(name) = &mut container.hostname {
        // Managers know the other ones in a host name only without spaces.
        let tight = |inside: &str| ["{{", inside.trim(), "}}"].concat();
        *name = replaced(name, |inside| label(inside).or_else(|| Some(tight(inside))));
    }
}

/// The text with the value of each `{{…}}` that has one.
fn replaced(text: &str, value: impl Fn(&str) -> Option<String>) -> String {
    let one = |part: &str| {
        let (before, inside) = part.strip_suffix("}}")?.rsplit_once("{{")?;
        Some(format!("{before}{}", value(inside)?))
    };
    text.split_inclusive("}}").map(|part| one(part).unwrap_or_else(|| part.to_owned())).collect()
}
