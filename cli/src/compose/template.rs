//! Swarm's templates in variables and host names, as far as the files know their values.

use model::service::ServiceSpec;

/// Fills in `{{index .Service.Labels "KEY"}}`, by which files name their own stack; agents do not.
pub(super) fn fill(spec: &mut ServiceSpec) {
    let labels = &spec.labels;
    let label = |inside: &str| match inside.split_whitespace().collect::<Vec<_>>()[..] {
        ["index", ".Service.Labels", key] => labels.get(key.trim_matches(['"', '`'])).cloned(),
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
