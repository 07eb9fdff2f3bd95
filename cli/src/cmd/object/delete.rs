//! `delete`

use http::Method;
use model::request::ErrorCode;

use super::{Kind, declared, kinds, targets};
use crate::{
    args::Delete,
    client::Client,
    cmd::Session,
    exit::{Code, Failure, Failures},
    output::{self, json, progress::Progress},
    spec::documents,
    wait,
};

/// Ends objects of any kind.
///
/// # Errors
/// There is no such object, something needs it, or nobody could be asked.
pub async fn delete(session: &Session, delete: Delete) -> Result<Code, Failure> {
    // Before anybody is asked: the files may be wrong.
    let documents = if delete.files.is_empty() { Vec::new() } else { documents::load(&delete.files)? };
    let client = session.client()?;
    let kinds = kinds(&client).await?;
    let mut wanted: Vec<(&Kind, String)> = Vec::new();
    if let Some(first) = &delete.kind {
        for (kind, name) in targets(&kinds, first, &delete.names)? {
            let name = name.ok_or_else(|| {
                Failure::invalid(format!("say which of the {}: delete {first} NAME…", kind.path))
            })?;
            wanted.push((kind, name));
        }
    }
    for document in documents {
        wanted.push((declared(&kinds, &document)?, document.name));
    }
    // What is named by others goes after them.
    wanted.sort_by_key(|(kind, _)| std::cmp::Reverse(kinds.iter().position(|known| known.kind == kind.kind)));
    let (mut gone, mut failures) = (Vec::new(), Failures::default());
    let mut before = Vec::new();
    for (kind, name) in &wanted {
        let ended = if delete.dry_run {
            check(&client, kind, name, &before).await
        } else {
            end(session, &client, kind, name).await
        };
        let is_missing = match ended.as_ref().err().and_then(|failure| failure.api) {
            // What is gone is no team's any more, as a share that has ended with its service.
            Some(ErrorCode::Denied) => {
                let found = client.rest(Method::GET, &kind.at(name, ""), None).await;
                found.is_err_and(|failure| failure.api == Some(ErrorCode::NotFound))
            }
            code => code == Some(ErrorCode::NotFound),
        };
        let change = match ended {
            Ok(()) => "deleted",
            // Of a file, what is not there is as it should be.
            Err(_) if is_missing && delete.kind.is_none() => "missing",
            // What a file declares belongs together: the rest stays with what is refused.
            Err(failure) => match failures.goes_on_after(failure) && delete.kind.is_some() {
                true => continue,
                false => break,
            },
        };
        before.push((*kind, name.clone()));
        if !session.global.json {
            output::step(format!(
                "{}/{name} {change}{}",
                kind.kind,
                if delete.dry_run { " (dry run)" } else { "" }
            ));
        }
        gone.push(serde_json::json!({ "kind": kind.kind, "name": name, "change": change }));
    }
    // Only now: what needs one may have gone with it.
    let services = before.iter().filter(|(kind, _)| kind.kind == "service" && !delete.dry_run);
    let services: Vec<&str> = services.map(|(_, name)| name.as_str()).collect();
    if !services.is_empty() {
        wait::warn_of_needs(&client, &services).await;
    }
    let ended = failures.into_result();
    if session.global.json && (ended.is_ok() || !gone.is_empty()) {
        json::print(&gone);
    }
    ended.map(|()| Code::DONE)
}

/// Whether one could be ended after those that go `before` it, which may be what needs it now.
pub async fn check(
    client: &Client,
    kind: &Kind,
    name: &str,
    before: &[(&Kind, String)],
) -> Result<(), Failure> {
    let is_over_by_then = |failure: &Failure| {
        failure.api == Some(ErrorCode::Conflict) && before.iter().any(|(_, gone)| failure.names(gone))
    };
    match client.rest(Method::DELETE, &kind.at(name, "?dry-run=true"), None).await {
        Err(failure) if !is_over_by_then(&failure) => Err(failure),
        _ => Ok(()),
    }
}

/// Ends one, and waits until its containers have stopped: what they use can only go then.
pub async fn end(session: &Session, client: &Client, kind: &Kind, name: &str) -> Result<(), Failure> {
    let id = if kind.kind == "service" { Some(wait::view(client, name.to_owned()).await?) } else { None };
    if kind.end(client, name).await?
        && let Some((view, index)) = id
    {
        wait::warn_of_replicas_out_of_reach(&view, |_| true);
        let mut progress = Progress::new(session.global.json);
        let ids = [view.service.id];
        let waited =
            wait::bounded(client, "the removal", wait::removal(client, &ids, index, &mut progress)).await;
        progress.finish();
        waited?;
        wait::warn_of_nodes_lost_since(client, &[view]).await;
    }
    Ok(())
}
