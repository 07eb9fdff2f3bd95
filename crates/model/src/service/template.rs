//! Placeholders in configs, filled in for each task.
//!
//! ```text
//! url = jdbc:mariadb://db/{{ service.name }}
//! slot = {{ task.slot }} on {{ node.hostname }} in rack {{ node.labels.rack }}
//! password = {{ secret "db" }}
//! literal braces: {{ "{{" }}
//! ```
//!
//! Strict: what is not known is refused when the config is declared, with its line and column, so that no task finds it out.
//!
//! Host names and variables have Swarm's templates instead: [`TaskFacts`].

use std::fmt;

use crate::{
    hash::Fnv,
    id::{NodeId, TaskId},
    service::Slot,
};

/// One part of a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// As it stands.
    Text(String),
    /// To be filled in.
    Value(Value),
}

/// What can be filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// The service's name.
    ServiceName,
    /// The task's slot.
    TaskSlot,
    /// The task's id.
    TaskId,
    /// The node's host name.
    NodeHostname,
    /// The node's id.
    NodeId,
    /// A label of the node; a task whose node does not have it cannot run there.
    NodeLabel(String),
    /// A secret's value; the service must mount it too.
    Secret(String),
}

/// Where a template is wrong, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TemplateError {
    /// From 1.
    pub line: usize,
    /// In letters, from 1.
    pub column: usize,
    /// In words.
    pub message: String,
}

impl fmt::Display for TemplateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}: {}", self.line, self.column, self.message)
    }
}

/// Takes a template apart.
///
/// # Errors
/// The first place that is wrong.
pub fn parse(text: &str) -> Result<Vec<Piece>, TemplateError> {
    let mut pieces = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find("{{") {
        let (before, open) = rest.split_at(start);
        if !before.is_empty() {
            pieces.push(Piece::Text(before.to_owned()));
        }
        let wrong = |message: String| error(text, text.len() - open.len(), message);
        let (inner, after) = inside(&open[2..]).ok_or_else(|| wrong("this {{ has no }}".into()))?;
        pieces.push(piece(inner.trim()).map_err(wrong)?);
        rest = after;
    }
    if !rest.is_empty() {
        pieces.push(Piece::Text(rest.to_owned()));
    }
    Ok(pieces)
}

/// The secrets that a template names, each once, in order.
pub fn secrets(pieces: &[Piece]) -> Vec<String> {
    let mut names: Vec<String> = pieces
        .iter()
        .filter_map(|piece| match piece {
            Piece::Value(Value::Secret(name)) => Some(name.clone()),
            Piece::Value(_) | Piece::Text(_) => None,
        })
        .collect();
    names.sort();
    names.dedup();
    names
}

/// What is between the braces and what follows them; braces in quotes are letters.
fn inside(open: &str) -> Option<(&str, &str)> {
    let mut quoted = false;
    for (at, letter) in open.char_indices() {
        match letter {
            '"' => quoted = !quoted,
            '}' if !quoted && open[at..].starts_with("}}") => return Some((&open[..at], &open[at + 2..])),
            '\n' => return None,
            _ => {}
        }
    }
    None
}

fn piece(inner: &str) -> Result<Piece, String> {
    if let Some(literal) = quoted(inner) {
        return Ok(Piece::Text(literal.to_owned()));
    }
    let value = match inner {
        "service.name" => Value::ServiceName,
        "task.slot" => Value::TaskSlot,
        "task.id" => Value::TaskId,
        "node.hostname" => Value::NodeHostname,
        "node.id" => Value::NodeId,
        _ => match (inner.strip_prefix("node.labels."), inner.strip_prefix("secret ")) {
            (Some(label), _) if !label.is_empty() && !label.contains(char::is_whitespace) => {
                Value::NodeLabel(label.to_owned())
            }
            (_, Some(name)) => {
                let name = quoted(name.trim()).filter(|name| !name.is_empty());
                Value::Secret(name.ok_or_else(|| format!("{inner}: write secret \"NAME\""))?.to_owned())
            }
            _ => return Err(unknown(inner)),
        },
    };
    Ok(Piece::Value(value))
}

fn unknown(inner: &str) -> String {
    let shown: String = inner.chars().take(64).collect();
    format!(
        "{shown:?} is not filled in; known are service.name, task.slot, task.id, node.hostname, node.id, node.labels.KEY, \
         secret \"NAME\", and \"TEXT\" for a text as it stands"
    )
}

fn quoted(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    (!inner.contains('"')).then_some(inner)
}

fn error(text: &str, at: usize, message: String) -> TemplateError {
    let before = &text[..at];
    let line = before.rsplit('\n').next().unwrap_or_default();
    TemplateError { line: before.matches('\n').count() + 1, column: line.chars().count() + 1, message }
}

/// What the templates in a task's host name and environment stand for.
#[derive(Debug, Clone, Copy)]
pub struct TaskFacts<'a> {
    /// `{{.Service.Name}}`
    pub service: &'a str,
    /// `{{.Task.Slot}}`
    pub slot: Slot,
    /// `{{.Task.ID}}`; `{{.Task.Name}}` is `SERVICE.SLOT.ID`, as in Swarm.
    pub task: TaskId,
    /// `{{.Node.Hostname}}`
    pub node_name: &'a str,
    /// `{{.Node.ID}}`
    pub node: NodeId,
}

impl TaskFacts<'_> {
    /// The host name of a replica that declares none. Programs such as RabbitMQ file their data under
    /// that name, so it changes with the task only if two containers of the slot may overlap. It looks like
    /// Docker's own, and so hides no service's name from the container.
    pub fn generated_hostname(&self, overlaps: bool) -> String {
        let mut hash = Fnv::new();
        hash.write(format!("{}/{}", self.service, self.slot).as_bytes());
        if overlaps {
            hash.write_u64(self.task.0);
        }
        format!("{:012x}", hash.finish_mixed() >> 16)
    }

    /// Fills in the templates. Anything else in braces stays: it may be the application's own.
    pub fn fill(&self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some((before, braced)) = rest.split_once("{{") {
            out.push_str(before);
            let known = braced.split_once("}}").and_then(|(name, after)| Some((self.value(name)?, after)));
            let (value, after) = known.unwrap_or_else(|| ("{{".to_owned(), braced));
            out.push_str(&value);
            rest = after;
        }
        out + rest
    }

    fn value(&self, name: &str) -> Option<String> {
        Some(match name.trim() {
            ".Service.Name" => self.service.to_owned(),
            ".Task.Slot" => self.slot.to_string(),
            ".Task.ID" => self.task.to_string(),
            ".Task.Name" => format!("{}.{}.{}", self.service, self.slot, self.task),
            ".Node.Hostname" => self.node_name.to_owned(),
            ".Node.ID" => self.node.to_string(),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_keeps_its_host_name_and_overlapping_tasks_have_their_own() {
        let name = |task, slot, overlaps| {
            let (slot, task) = (Slot::Replica(slot), TaskId(task));
            TaskFacts { service: "queue", slot, task, node_name: "n", node: NodeId(1) }
                .generated_hostname(overlaps)
        };
        assert_eq!(name(1, 1, false), "05e716204dd3", "stored data is filed under it");
        assert_eq!(name(1, 1, false), name(2, 1, false));
        assert_ne!(name(1, 1, false), name(1, 2, false));
        assert_ne!(name(1, 1, true), name(2, 1, true));
    }

    #[test]
    fn known_templates_are_filled_in_and_other_braces_stay() {
        let facts = TaskFacts {
            service: "web",
            slot: Slot::Replica(7),
            task: TaskId(7),
            node_name: "host",
            node: NodeId(1),
        };
        for (text, filled) in [
            ("{{.Service.Name}}-{{ .Task.Slot }}", "web-7"),
            ("on {{.Node.Hostname}}!", "on host!"),
            ("{{.Task.ID}} {{.Node.ID}}", "0000000000007 0000000000001"),
            ("{{ user.name }} {{", "{{ user.name }} {{"),
            ("{{{{.Task.Slot}}}}", "{{7}}"),
            ("a}}b{", "a}}b{"),
        ] {
            assert_eq!(facts.fill(text), filled);
        }
    }

    fn text(text: &str) -> Piece {
        Piece::Text(text.to_owned())
    }

    #[test]
    fn known_placeholders_are_taken_apart_and_text_stays_as_it_is() {
        let pieces = parse("a {{service.name}}\n{{ node.labels.rack }}{{ secret \"db\" }} }} {").unwrap();
        assert_eq!(
            pieces,
            [
                text("a "),
                Piece::Value(Value::ServiceName),
                text("\n"),
                Piece::Value(Value::NodeLabel("rack".into())),
                Piece::Value(Value::Secret("db".into())),
                text(" }} {"),
            ]
        );
        assert_eq!(secrets(&pieces), ["db"]);
        assert_eq!(parse("{{ \"{{\" }}x{{ \"}}\" }}").unwrap(), [text("{{"), text("x"), text("}}")]);
    }

    #[test]
    fn what_is_not_known_is_refused_with_its_place() {
        for (template, line, column) in [
            ("x\nbé {{ task.name }}", 2, 4),
            ("{{ secret db }}", 1, 1),
            ("ok {{ service.name", 1, 4),
            ("{{}}", 1, 1),
        ] {
            let error = parse(template).unwrap_err();
            assert_eq!((error.line, error.column), (line, column), "{template}: {error}");
        }
    }
}
