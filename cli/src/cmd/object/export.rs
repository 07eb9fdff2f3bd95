//! What an export cannot contain, and another cluster therefore needs: the values of secrets, the
//! logins of registries, and the nodes.

use model::request::ErrorCode;

use super::Kind;
use crate::{client::Client, exit::Failure, spec::documents::Document};

/// Marks the declaration of a node that is skipped where no node of its name has joined.
const IF_JOINED: &str = "if_joined";

/// Lets the nodes of a whole cluster's export be absent from the cluster that it is applied to.
pub fn mark_nodes(documents: &mut [Document]) {
    for node in documents.iter_mut().filter(|document| document.kind == "node") {
        node.fields.insert(IF_JOINED.into(), true.into());
    }
}

/// Says which secret values the documents leave out, if any.
pub fn needed_values<'a>(documents: impl Iterator<Item = &'a Document>) -> Option<String> {
    let names: Vec<String> =
        documents.filter(|it| lacks_value(it)).map(|it| format!("{}/{}", it.kind, it.name)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Whether a document declares a secret without its value, or a registry's login without its password.
fn lacks_value(Document { kind, fields, .. }: &Document) -> bool {
    match kind.as_str() {
        "secret" => !fields.contains_key("value") && !fields.contains_key("value_base64"),
        "registry" => fields.get("login").is_some_and(|login| {
            serde_json::from_value::<model::registry::Login>(login.clone()).is_err()
                && serde_json::from_value::<model::registry::LoginKind>(login.clone()).is_ok()
        }),
        _ => false,
    }
}

/// Leaves out the marked nodes that have not joined this cluster.
///
/// # Errors
/// The cluster lacks secrets or logins whose values the documents leave out; all of them are named.
pub async fn fit(
    client: &Client,
    kinds: &[Kind],
    documents: Vec<Document>,
) -> Result<Vec<Document>, Failure> {
    let (mut kept, mut missing) = (Vec::new(), Vec::new());
    for mut document in documents {
        let is_optional =
            document.kind == "node" && document.fields.remove(IF_JOINED).is_some_and(|it| it == true);
        let is_absent = (is_optional || lacks_value(&document)) && {
            let path = super::declared(kinds, &document)?.at(&document.name, "");
            let found = client.rest(http::Method::GET, &path, None).await;
            found.is_err_and(|failure| failure.api == Some(ErrorCode::NotFound))
        };
        match (is_absent, is_optional) {
            (false, _) => kept.push(document),
            (true, true) => crate::output::note(format!(
                "node/{} is skipped: it has not joined this cluster",
                document.name
            )),
            (true, false) => missing.push(document),
        }
    }
    let Some(names) = needed_values(missing.iter()) else { return Ok(kept) };
    Err(Failure::invalid(format!(
        "this cluster lacks {names}, and the files have no value for them. Add value or value_base64 to each \
         secret and the password to each login, or create them first. Nothing was changed"
    )))
}
