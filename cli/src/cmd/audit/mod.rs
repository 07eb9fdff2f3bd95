//! `audit …`: the records of a cluster, or of an export.

mod export;

use std::collections::BTreeSet;

use model::{
    audit::{Link, Record, Verdict},
    request::{ClusterStatus, Request},
    time::ClusterTime,
};
use serde::Serialize;

use super::Session;
use crate::{
    args::{AuditCommand, AuditLs},
    client::Client,
    exit::{Code, Failure},
    output::{self, age, audit, json, select::Rows},
};

/// How often reading begins anew because records went meanwhile.
const TRIES: u32 = 5;

/// A part of the chain: what it follows, its records, its end.
#[derive(Debug, Clone)]
struct Chain {
    anchor: Link,
    head: Link,
    records: Vec<Record>,
}

/// What `verify` found.
#[derive(Debug, Serialize)]
struct Intact {
    records: usize,
    anchor: Link,
    head: Link,
}

/// Runs a command about the audit.
///
/// # Errors
/// Why it did not do what it was asked; the first broken record.
pub async fn run(session: &Session, command: AuditCommand) -> Result<Code, Failure> {
    match command {
        AuditCommand::Ls(wanted) => {
            let chain = read(&session.client()?).await?;
            let records = chosen(&chain.records, &wanted, age::now())?;
            if let Some(hint) = wanted.object.as_deref().and_then(|it| unknown_kind(&chain.records, it)) {
                output::warn(hint);
            }
            let number = |record: &&Record| record.number.to_string();
            session.list(&wanted.list, &records, number, || audit::records(&records))?;
        }
        AuditCommand::Verify { file: Some(file), .. } => told(session, &export::read(&file)?)?,
        AuditCommand::Verify { against, .. } => {
            let chain = read(&session.client()?).await?;
            if let Some(file) = against {
                let exported = export::read(&file)?;
                intact(&exported)?;
                intact(&chain)?;
                export::compare(&exported, &chain).map_err(Failure::error)?;
            }
            told(session, &chain)?;
        }
        AuditCommand::Export { file } => {
            let client = session.client()?;
            let chain = read(&client).await?;
            intact(&chain)?;
            let status: ClusterStatus = client.ask(Request::GetStatus).await?;
            export::write(&file, status.cluster, &chain)?;
        }
    }
    Ok(Code::DONE)
}

/// Everything that is kept. What is recorded while it is read is left out.
async fn read(client: &Client) -> Result<Chain, Failure> {
    for _ in 0..TRIES {
        if let Some(chain) = read_once(client).await? {
            return Ok(chain);
        }
    }
    Err(Failure::error("the records go faster than they are read: try again when less is refused"))
}

/// `None`: some went while they were read.
async fn read_once(client: &Client) -> Result<Option<Chain>, Failure> {
    let mut page = page(client, 0).await?;
    let (anchor, end) = (page.anchor, page.head);
    let mut records: Vec<Record> = Vec::new();
    loop {
        // A manager that is behind the one that answered first has nothing to add.
        let more = !page.records.is_empty();
        records.append(&mut page.records);
        let last = records.last().map_or(anchor.number, |record| record.number);
        if last >= end.number || !more {
            records.truncate(records.partition_point(|record| record.number <= end.number));
            let newest = records.last().map(|record| Link { number: record.number, hash: record.hash });
            let head = if last >= end.number { end } else { newest.unwrap_or(anchor) };
            return Ok(Some(Chain { anchor, head, records }));
        }
        page = self::page(client, last).await?;
        if page.anchor.number > last {
            return Ok(None);
        }
    }
}

async fn page(client: &Client, after: u64) -> Result<model::audit::Page, Failure> {
    client.ask(Request::GetAudit { after }).await
}

/// Checks a chain from its anchor to its head.
fn intact(chain: &Chain) -> Result<(), Failure> {
    let broken = |why: String| Failure::error(format!("the audit is broken: {why}"));
    let end = chain.anchor.follow_all(&chain.records).map_err(|error| broken(error.to_string()))?;
    if end == chain.head {
        return Ok(());
    }
    let first = end.number + 1;
    Err(broken(format!("record {first} is broken: it is missing, the last one is {}", chain.head.number)))
}

fn told(session: &Session, chain: &Chain) -> Result<(), Failure> {
    intact(chain)?;
    let (anchor, head) = (chain.anchor, chain.head);
    let found = Intact { records: chain.records.len(), anchor, head };
    session.print(&found, || {
        format!(
            "{} records form one chain; none was changed or left out\nanchor {} {}\nhead   {} {}",
            found.records, anchor.number, anchor.hash, head.number, head.hash
        )
    });
    Ok(())
}

fn chosen<'a>(records: &'a [Record], wanted: &AuditLs, now: ClusterTime) -> Result<Vec<&'a Record>, Failure> {
    let fits = |record: &&Record| {
        wanted.since.is_none_or(|span| now.since(record.at) <= span)
            && wanted.who.as_deref().is_none_or(|who| is_of(&record.who, who))
            && wanted.object.as_deref().is_none_or(|object| concerns(record, object))
            && wanted.verdict.as_deref().is_none_or(|verdict| ended(record.verdict, verdict))
    };
    let mut found: Vec<&Record> = records.iter().filter(fits).collect();
    // Before the limit, or it would find nothing that is older.
    if !wanted.list.filter.is_empty() {
        let rows = Rows { table: audit::records(&found), trees: found.iter().map(json::tree).collect() };
        found = rows.matching(&wanted.list.filter)?.into_iter().map(|place| found[place]).collect();
    }
    if wanted.limit > 0 {
        found.drain(..found.len().saturating_sub(wanted.limit));
    }
    Ok(found)
}

/// The whole of it, its kind or its name.
fn is_of(holder: &str, who: &str) -> bool {
    holder == who || holder.split_once(' ').is_some_and(|(kind, name)| kind == who || name == who)
}

fn concerns(record: &Record, object: &str) -> bool {
    let named = |name: &str| record.name.split(',').any(|one| one == name);
    match object.split_once('/') {
        Some((kind, name)) if kind == record.kind => named(name),
        _ => record.kind == object || named(object),
    }
}

/// What is said of a `KIND/NAME` whose kind no record has: `svc/web` would read as "nobody has
/// touched it".
fn unknown_kind(records: &[Record], object: &str) -> Option<String> {
    let (kind, _) = object.split_once('/')?;
    if records.iter().any(|record| record.kind == kind || concerns(record, object)) {
        return None;
    }
    let kinds = Vec::from_iter(records.iter().map(|record| record.kind.as_str()).collect::<BTreeSet<_>>());
    Some(format!("--object: no record is of the kind \"{kind}\"; they are of {}", kinds.join(", ")))
}

fn ended(verdict: Verdict, word: &str) -> bool {
    verdict.word() == word || (word == "refused" && verdict != Verdict::Accepted)
}

#[cfg(test)]
mod tests;
