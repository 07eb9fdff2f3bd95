//! `get`

use std::collections::BTreeSet;

use clap::Parser as _;
use http::Method;
use serde_json::json;

use super::{Kind, kinds, targets};
use crate::{
    args::{Cli, Get, ListFlags, OutputArg},
    client::Client,
    cmd::{Session, carry_out},
    exit::{Code, Failure},
    output::{self, json, table::Table},
    spec::documents::{Document, to_toml, to_yaml},
};

/// Shows objects of any kind.
///
/// # Errors
/// There is no such kind or object, or nobody could be asked.
pub async fn get(session: &Session, get: Get) -> Result<Code, Failure> {
    let client = session.client()?;
    let kinds = kinds(&client).await?;
    let Some(first) = &get.kind else { return list_kinds(session, &kinds) };
    let targets = targets(&kinds, first, &get.names)?;
    let output = if session.global.json { Some(OutputArg::Json) } else { get.output };
    let Some(output) = output.filter(|output| *output != OutputArg::Wide) else {
        return tables(session, &client, &targets, &get).await;
    };
    let selector = get.selector.as_deref();
    if let Some((kind, _)) = targets.iter().find(|(kind, _)| !kind.declared) {
        if output != OutputArg::Json {
            let message =
                format!("{} are not declared, so they are shown as a table or with --json", kind.path);
            return Err(Failure::invalid(message));
        }
        return print_objects(&client, &targets, selector).await;
    }
    let mut documents = Vec::new();
    for (kind, name) in &targets {
        match name {
            None => documents.extend(kind.declarations(&client, selector).await?),
            Some(name) => {
                let tree = client.rest(Method::GET, &kind.at(name, "?spec=true"), None).await?.1;
                documents.push(Document::new(tree).map_err(Failure::error)?);
            }
        }
    }
    if first == "all" && output != OutputArg::Name {
        super::export::mark_nodes(&mut documents);
        if let Some(names) = super::export::needed_values(documents.iter()) {
            let note = format!("Secret values are not exported. Another cluster needs those of: {names}");
            if matches!(output, OutputArg::Yaml | OutputArg::Toml) {
                output::print(format!("# {note}"));
            }
            output::note(note);
        }
    }
    match (output, &documents[..]) {
        (OutputArg::Name, all) => {
            all.iter().for_each(|document| output::print(format!("{}/{}", document.kind, document.name)));
        }
        (OutputArg::Yaml, []) => {}
        // To the last blank: it may be the end of a config.
        (OutputArg::Yaml, all) => output::raw(to_yaml(all).as_bytes()),
        (OutputArg::Toml, all) => output::raw(to_toml(all).as_bytes()),
        (_, [only]) if !get.names.is_empty() || first.contains('/') => json::print(only),
        (_, all) => json::print(&json!({ "items": all })),
    }
    Ok(Code::DONE)
}

/// Prints objects that have no declaration as the HTTP API shows them.
async fn print_objects(
    client: &Client,
    targets: &[(&Kind, Option<String>)],
    selector: Option<&str>,
) -> Result<Code, Failure> {
    let mut items = Vec::new();
    for (kind, name) in targets {
        match name {
            Some(name) => items.push(client.rest(Method::GET, &kind.at(name, ""), None).await?.1),
            None => items.extend(kind.list(client, false, selector).await?),
        }
    }
    match (targets, &items[..]) {
        ([(_, Some(_))], [only]) => json::print(only),
        _ => json::print(&json!({ "items": items })),
    }
    Ok(Code::DONE)
}

fn list_kinds(session: &Session, kinds: &[Kind]) -> Result<Code, Failure> {
    let trees: Vec<_> = kinds
        .iter()
        .map(|kind| json!({ "kind": kind.kind, "path": kind.path, "short": kind.short, "declared": kind.declared }))
        .collect();
    session.list(
        &ListFlags::default(),
        &trees,
        |_| String::new(),
        || {
            let mut table = Table::new(["KIND", "ALSO", "APPLY"]);
            for kind in kinds {
                let declared = if kind.declared { "yes" } else { "no" };
                table.row([kind.path.clone(), kind.short.join(", "), declared.into()]);
            }
            table
        },
    )?;
    Ok(Code::DONE)
}

fn list_command(kind: &Kind) -> Vec<&str> {
    match kind.kind.as_str() {
        "task" => vec!["ps"],
        "joiner" => vec!["manager", "pending"],
        other => vec![other, "ls"],
    }
}

/// Each kind has a list of its own, with what matters of it.
async fn tables(
    session: &Session,
    client: &Client,
    targets: &[(&Kind, Option<String>)],
    get: &Get,
) -> Result<Code, Failure> {
    let mut lists: Vec<(&Kind, Vec<String>)> = Vec::new();
    for (kind, name) in targets {
        if let Some(name) = name {
            // What is not there is an error here, and no empty list.
            client.rest(Method::GET, &kind.at(name, ""), None).await?;
        }
        let filter = name.iter().map(|name| format!("name={name}"));
        match lists.iter_mut().find(|(known, _)| known.kind == kind.kind) {
            Some((_, filters)) => filters.extend(filter),
            None => lists.push((kind, filter.collect())),
        }
    }
    let mut is_first = true;
    for (kind, mut filters) in lists {
        if let Some(label) = &get.selector {
            // Some kinds have no labels, and their lists no such filter.
            let labelled = kind.list(client, false, Some(label)).await?;
            if labelled.is_empty() {
                continue;
            }
            if kind.kind == "task" {
                // A task's labels are those of its service.
                let services: BTreeSet<_> =
                    labelled.iter().filter_map(|row| row["service"].as_str()).collect();
                filters.extend(services.iter().map(|name| format!("service={name}")));
            } else {
                filters.push(format!("label={label}"));
            }
        }
        if !std::mem::take(&mut is_first) {
            output::print("");
        }
        let words = list_command(kind);
        let mut line: Vec<String> = ["orchctl"].into_iter().chain(words).map(str::to_owned).collect();
        line.extend(filters.into_iter().map(|filter| format!("--filter={filter}")));
        if get.output == Some(OutputArg::Wide) {
            line.push("--labels".into());
        }
        let Ok(cli) = Cli::try_parse_from(line) else {
            // A kind of later managers, which this orchctl has no list for.
            let all = kind.declarations(client, get.selector.as_deref()).await?;
            all.iter().for_each(|document| output::print(&document.name));
            continue;
        };
        Box::pin(carry_out(Cli { global: session.global.clone(), ..cli })).await?;
    }
    if let (true, Some(label)) = (is_first, &get.selector) {
        output::note(format!("none has the label {label}"));
    }
    Ok(Code::DONE)
}
