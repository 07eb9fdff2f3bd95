//! What Swarm's words mean here. They come in Compose files and through Docker's API, and have to
//! mean the same both ways.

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
