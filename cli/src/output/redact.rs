//! Hides values in the output of commands that compare declarations.
//!
//! Pipelines print that output into logs and merge requests. Compose interpolates variables into
//! any text, so every field of free text is hidden, not only the environment. Paths stay, so the
//! reader still sees what changes.

use model::access::hidden::HIDDEN;
use serde_json::Value;

/// Fields that may contain a password, at any depth, with everything below them.
const SENSITIVE: [&str; 12] = [
    "env",
    "command",
    "args",
    // Health checks, probes, and what is run for a diagnosis, a backup or a failover.
    "test",
    "check",
    "by",
    "hook",
    "verify",
    // Of volumes and log drivers.
    "options",
    // Contents of configs and secrets, and logins of registries.
    "value",
    "value_base64",
    "login",
];

/// What to hide in the declarations of one kind.
#[derive(Debug, Clone, Copy)]
pub struct Redaction<'a> {
    /// Such as `service`.
    pub kind: &'a str,
    /// Whether `--show-values` was given.
    pub show_values: bool,
}

impl Redaction<'_> {
    /// Whether the value at a path such as `template.container.args[1]` is hidden.
    pub fn hides(self, path: &str) -> bool {
        path.split(['.', '[']).any(|field| match (self.kind, field) {
            // The managers never return these, so no comparison needs them.
            ("secret", "value" | "value_base64") | ("registry", "login") => true,
            _ if self.show_values => false,
            // Proxies read passwords from labels, and the path of a webhook is its key.
            ("service" | "cron", "labels") | ("alert", "url") => true,
            _ => SENSITIVE.contains(&field),
        })
    }

    /// Hides the values in `tree`, which is at `path` of a declaration.
    pub fn apply(self, path: &str, tree: &mut Value) {
        match tree {
            Value::Object(fields) => {
                fields.iter_mut().for_each(|(key, field)| self.apply(&format!("{path}.{key}"), field));
            }
            Value::Null => {}
            _ if self.hides(path) => *tree = HIDDEN.into(),
            Value::Array(items) => items.iter_mut().for_each(|item| self.apply(path, item)),
            Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(kind: &str, show_values: bool, mut tree: Value) -> String {
        Redaction { kind, show_values }.apply("", &mut tree);
        tree.to_string()
    }

    #[test]
    fn free_text_of_a_service_is_shown_only_on_request() {
        let container = json!({
            "image": "web:2", "env": { "DB_PASSWORD": "hunter2" }, "command": ["hunter2"], "args": ["hunter2"],
            "labels": { "auth": "hunter2" }, "healthcheck": { "test": ["CMD", "hunter2"] },
            "probes": {
                "readiness": { "check": { "http": { "path": "/?key=hunter2" } } },
                "remedy": { "by": { "exec": ["hunter2"] } },
            },
            "mounts": [{ "source": { "remote": { "options": { "o": "password=hunter2" } } }, "target": "/data" }],
        });
        let service = json!({ "template": { "container": container }, "failover": { "hook": "hunter2" } });
        let hidden = shown("service", false, service.clone());
        assert!(!hidden.contains("hunter2"), "{hidden}");
        assert!(["web:2", "DB_PASSWORD", "/data"].iter().all(|part| hidden.contains(part)), "{hidden}");
        assert_eq!(shown("service", true, service.clone()), service.to_string());
    }

    #[test]
    fn value_of_a_secret_is_never_shown() {
        let is_shown = |kind, asked| shown(kind, asked, json!({ "value": "hunter2" })).contains("hunter2");
        assert_eq!([is_shown("config", false), is_shown("config", true)], [false, true]);
        assert!(!is_shown("secret", true));
    }
}
