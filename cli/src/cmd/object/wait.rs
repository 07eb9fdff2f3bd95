//! `wait`: until objects have a condition, or are gone.

use std::time::Duration;

use http::Method;
use model::{printable::on_one_line, request::ErrorCode, status::Conditions};
use serde_json::{Value, json};

use super::{Kind, kinds, targets, unreadable};
use crate::{
    args::{Awaited, Wait},
    client::Client,
    cmd::Session,
    exit::{Code, Failure},
    output,
    wait::bounded,
};

/// The pause between two reads doubles from the first to the last of these.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Waits for each object in turn, and names it when its condition holds.
///
/// # Errors
/// An object does not exist or has no such condition; exit 7 when the time is over.
pub async fn wait(session: &Session, wait: Wait) -> Result<Code, Failure> {
    let client = session.client()?;
    let kinds = kinds(&client).await?;
    let mut objects = Vec::new();
    for (kind, name) in targets(&kinds, &wait.kind, &wait.names)? {
        let names = match name {
            // An unset shell variable must not pass for an object that is gone.
            Some(name) if name.is_empty() => return Err(Failure::invalid("the name is empty")),
            Some(name) => vec![name],
            None if kind.declared => {
                kind.declarations(&client, None).await?.into_iter().map(|it| it.name).collect()
            }
            None => return Err(Failure::invalid(format!("name the {} to wait for", kind.path))),
        };
        objects.extend(names.into_iter().map(|name| (kind, name)));
    }
    let waiting = async {
        let mut done = Vec::new();
        for (kind, name) in &objects {
            let conditions = until(&client, kind, name, wait.awaited).await?;
            if !session.global.json {
                let outcome = if wait.awaited == Awaited::Deletion { "deleted" } else { "condition met" };
                output::print(format!("{}/{name} {outcome}", kind.kind));
            }
            done.push(json!({ "kind": kind.kind, "name": name, "conditions": conditions }));
        }
        Ok(done)
    };
    let done: Vec<Value> = bounded(&client, "any change", waiting).await?;
    if session.global.json {
        output::json::print(&done);
    }
    Ok(Code::DONE)
}

async fn until(client: &Client, kind: &Kind, name: &str, awaited: Awaited) -> Result<Conditions, Failure> {
    let mut pause = PAUSES.0;
    loop {
        let seen = match (client.rest(Method::GET, &kind.at(name, ""), None).await, awaited) {
            (Err(gone), Awaited::Deletion) if gone.api == Some(ErrorCode::NotFound) => {
                return Ok(Conditions::default());
            }
            (Err(failure), _) => return Err(failure),
            (Ok(_), Awaited::Deletion) => "it exists".to_owned(),
            (Ok((_, mut object)), Awaited::Condition(wanted, status)) => {
                let conditions: Conditions =
                    serde_json::from_value(object["conditions"].take()).map_err(unreadable)?;
                let lacks_it = || Failure::invalid(format!("{} have no condition {wanted}", kind.path));
                let condition = conditions.get(wanted).ok_or_else(lacks_it)?;
                if condition.status == status {
                    return Ok(conditions);
                }
                let why = condition.message.some().map(|why| format!(": {}", on_one_line(why.as_str())));
                format!("{wanted} is {}{}", condition.status, why.unwrap_or_default())
            }
        };
        client.unfinished.set(format!("\nlast seen: {}/{name}: {seen}", kind.kind));
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSES.1);
    }
}
