//! Names that a user has nearly right. The services of a stack have its name as a prefix, which people leave out.

use model::{
    request::{ErrorCode, Request, ServiceRow, ServiceView},
    stack::{NAMESPACE, is_of, main_service},
    status::Reason,
};

use super::Session;
use crate::{client::Client, exit::Failure, wait};

/// The names that a failure suggests.
const SUGGESTED: usize = 5;

/// The service of this name, or else the service that is called like the stack of this name, with the index of the log.
///
/// # Errors
/// There is neither.
pub(super) async fn service_or_main(client: &Client, name: &str) -> Result<(ServiceView, u64), Failure> {
    let failure = match wait::view(client, name.to_owned()).await {
        Err(failure) if failure.api == Some(ErrorCode::NotFound) => failure,
        found => return found,
    };
    let main = wait::view(client, main_service(name)).await.ok();
    // A deploy token sees no labels.
    main.filter(|(view, _)| client.is_bearer() || is_of(name, &view.service.spec.labels)).ok_or(failure)
}

/// Adds similar names to the failure that a service or stack does not exist.
pub(super) async fn with_suggestion(session: &Session, mut failure: Failure) -> Failure {
    let (name, is_stack) = match failure.reason.reason() {
        _ if session.global.json => return failure,
        Some(Reason::NotFound { kind, name }) if kind.starts_with("service") => (name.clone(), false),
        Some(Reason::StackNotFound { stack }) => (stack.clone(), true),
        _ => return failure,
    };
    let Some(client) = session.client().ok().filter(|client| !client.is_bearer()) else { return failure };
    let rows: Vec<ServiceRow> = client.ask(Request::ListServices).await.unwrap_or_default();
    let specs = rows.iter().map(|row| &row.service.spec);
    let similar =
        similar(&name, specs.map(|spec| (&*spec.name, spec.labels.get(NAMESPACE).map(|it| &**it))), is_stack);
    if !similar.is_empty() {
        failure.message += &format!("; did you mean {}?", similar.join(" or "));
    }
    failure
}

/// `services`: each one's name and stack.
fn similar<'a>(
    name: &str,
    services: impl Iterator<Item = (&'a str, Option<&'a str>)>,
    is_stack: bool,
) -> Vec<&'a str> {
    let is_near = |other: &str| {
        strsim::damerau_levenshtein(&name.to_lowercase(), &other.to_lowercase()) <= name.len().min(8) / 4
    };
    let meant = services.filter_map(|(service, stack)| {
        let short = stack.map(|stack| compose::short(service, stack));
        let is_meant = [Some(service), short, stack].into_iter().flatten().any(is_near);
        if is_stack { stack } else { Some(service) }.filter(|meant| is_meant && *meant != name)
    });
    std::collections::BTreeSet::from_iter(meant).into_iter().take(SUGGESTED).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_a_stack_and_a_typing_error_lead_to_the_right_name() {
        let services = [("ispyb_db", Some("ispyb")), ("ispyb_web", Some("ispyb")), ("gateway", None)];
        let near = |name, is_stack| similar(name, services.into_iter(), is_stack);
        assert_eq!(near("db", false), ["ispyb_db"]);
        assert_eq!(near("ispyb", false), ["ispyb_db", "ispyb_web"]);
        assert_eq!(near("ispyb-web", false), ["ispyb_web"]);
        assert_eq!(near("gatewya", false), ["gateway"]);
        assert_eq!(near("ispyb_db", true), ["ispyb"]);
        assert!(near("dc", false).is_empty());
    }
}
