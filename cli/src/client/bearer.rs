//! A deploy token in place of a certificate: the token pins the authority, and goes as metadata with every call.

use pki::DeployToken;
use rpc::tls::with_port;
use tonic::metadata::{Ascii, MetadataValue};

use crate::{
    context::Context,
    exit::{Code, Failure},
};

/// What the environment of a pipeline says: `ORCH_TOKEN` or `ORCH_TOKEN_FILE`, and `ORCH_MANAGERS`; `None`: neither token.
///
/// # Errors
/// The file cannot be read, or there is a token and no manager.
pub fn from_environment() -> Result<Option<Context>, Failure> {
    from(|name| std::env::var(name).ok().filter(|value| !value.trim().is_empty()))
}

fn from(var: impl Fn(&str) -> Option<String>) -> Result<Option<Context>, Failure> {
    let token = match (var("ORCH_TOKEN"), var("ORCH_TOKEN_FILE")) {
        (Some(token), _) => token,
        (None, Some(path)) => std::fs::read_to_string(&path).map_err(|error| {
            // A token that was put there by mistake is not repeated.
            let shown = if path.to_ascii_uppercase().contains("ORCHD1-") {
                "(a token: use ORCH_TOKEN)"
            } else {
                &path
            };
            Failure::file("read ORCH_TOKEN_FILE", shown.as_ref(), &error)
        })?,
        (None, None) => return Ok(None),
    };
    let managers = var("ORCH_MANAGERS").ok_or_else(|| {
        Failure::invalid(
            "there is a deploy token (ORCH_TOKEN or ORCH_TOKEN_FILE) but no manager to present it to: set ORCH_MANAGERS to \
             HOST[:PORT],…",
        )
    })?;
    let context = Context {
        name: "ORCH_MANAGERS".into(),
        managers: self::managers(&managers),
        token: Some(token.trim().to_owned()),
        ..Context::default()
    };
    context.check()?;
    Ok(Some(context))
}

/// Looks whether a context that nobody has typed is of the managers that the environment names. A
/// file that `ORCH_CONFIG` names was chosen on purpose, and may spell their addresses otherwise.
///
/// # Errors
/// It has none of them, as when a pipeline for staging lacks its token on a runner whose current
/// context is production.
pub fn agrees_with(context: &Context) -> Result<(), Failure> {
    let var = |name| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let Some(list) = var("ORCH_MANAGERS").filter(|_| var("ORCH_CONFIG").is_none()) else { return Ok(()) };
    if context.managers.iter().any(|own| managers(&list).contains(&with_port(own))) {
        return Ok(());
    }
    Err(Failure::error(format!(
        "ORCH_MANAGERS names {list}, but the command would go to the managers of context {0}\n\
         for those of the variable, set ORCH_TOKEN and leave ORCH_CONTEXT out; for the others, say --context {0}",
        context.name
    )))
}

/// The addresses that `ORCH_MANAGERS` lists.
pub(super) fn managers(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|address| !address.is_empty()).map(with_port).collect()
}

/// Reads a token.
///
/// # Errors
/// Exit 4: it is cut off, mistyped, or no deploy token.
pub fn token(text: &str) -> Result<DeployToken, Failure> {
    text.parse().map_err(|error: pki::DeployTokenError| Failure::new(Code::DENIED, error.to_string()))
}

/// How it is presented.
pub fn metadata(token: &DeployToken) -> MetadataValue<Ascii> {
    let text = format!("Bearer {}", token.reveal());
    let mut value = MetadataValue::try_from(text).expect("a token is ASCII without control letters");
    value.set_sensitive(true);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(set: &[(&str, &str)]) -> Result<Option<Context>, Failure> {
        from(|name| set.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()))
    }

    #[test]
    fn a_token_and_managers_are_all_that_a_pipeline_needs() {
        assert_eq!(of(&[("ORCH_MANAGERS", "m1")]), Ok(None));
        let context = of(&[("ORCH_TOKEN", "ORCHD1-x\n"), ("ORCH_MANAGERS", "m1, m2:7421,[::1]:7000,[::2]")]);
        let context = context.unwrap().unwrap();
        assert_eq!(context.managers, ["m1:7420", "m2:7421", "[::1]:7000", "[::2]:7420"]);
        assert_eq!(context.token.as_deref(), Some("ORCHD1-x"));
        assert!(of(&[("ORCH_TOKEN", "ORCHD1-x")]).unwrap_err().message.contains("ORCH_MANAGERS"));
        let missing = of(&[("ORCH_TOKEN_FILE", "/nowhere"), ("ORCH_MANAGERS", "m1")]).unwrap_err();
        assert!(missing.message.contains("/nowhere"), "{missing}");
    }

    #[test]
    fn what_is_no_token_is_refused_before_anything_is_sent() {
        let failure = token("ORCHD1-abc").unwrap_err();
        assert_eq!(failure.code, Code::DENIED);
        assert!(failure.message.contains("cut off or mistyped"), "{failure}");
    }
}
