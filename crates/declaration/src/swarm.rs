//! What Swarm's words mean here. They come in Compose files and through Docker's API, and have to
//! mean the same both ways.

use model::{
    placement::{Attribute, Constraint, ParsePlacementError},
    service::{RestartCondition, RestartPolicy, ServiceSpec},
};

/// Bytes of a label that is filled in. Managers do that before they judge sizes, and a long one
/// that is named many times would take their memory.
const MAX_FILLED: usize = 256;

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
