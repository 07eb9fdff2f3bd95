//! The label by which an object belongs to a stack.

use std::collections::BTreeMap;

/// The label with the stack's name, as Docker's tools know it.
pub const NAMESPACE: &str = "com.docker.stack.namespace";

/// Whether an object with these labels belongs to a stack.
pub fn is_of(stack: &str, labels: &BTreeMap<String, String>) -> bool {
    labels.get(NAMESPACE).is_some_and(|name| name == stack)
}

/// The secret in which `stack deploy --with-registry-auth` keeps a stack's registry logins.
pub fn registry_auth_secret(stack: &str) -> String {
    format!("{stack}_registry-auth")
}
