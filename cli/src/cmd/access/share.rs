//! `share …`

use std::collections::BTreeSet;

use http::Method;
use model::{
    access::{
        share,
        share::{Resource, Share, ShareSpec},
    },
    cluster::{Object, ObjectKind},
    request::{ErrorCode, ItemView, Request, Response},
    service::item::ItemKind,
};

use crate::{
    args::ShareCommand,
    client::Client,
    cmd::{Session, delete, object::escaped},
    exit::{Code, Failure},
    output::{self, age, table::Table},
};

/// Runs a command about shares.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: ShareCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        ShareCommand::Set { resource, with, all_teams } => {
            let with = if all_teams { vec![share::all_teams()] } else { with };
            let spec = ShareSpec { name: resource.to_string(), with };
            let shares: Vec<Share> =
                client.ask::<Response>(Request::List(ObjectKind::Share)).await?.declared()?;
            client.change(Request::put(Object::Share(spec.clone()))).await?;
            let loses = |old: &ShareSpec| old.with.iter().any(|team| !spec.with.contains(team));
            let old = shares.iter().map(|share| &share.spec).find(|old| old.name == spec.name);
            if let Some(old) = old.filter(|old| !spec.is_with_all() && loses(old)) {
                output::warn(format!(
                    "it was shared with {}; give --with for each team that is to keep it",
                    teams(old)
                ));
            }
            if let Some(old) = old.filter(|old| spec.is_with_all() && !old.is_with_all()) {
                output::warn(format!("it was shared only with {}; --with limits it again", teams(old)));
            }
            let Resource { kind, name } = resource;
            let found = client.rest(Method::GET, &format!("/v1/{kind}s/{}", escaped(&name)), None).await;
            if found.is_err_and(|failure| failure.api == Some(ErrorCode::NotFound)) {
                output::warn(format!("no {kind} {name} is declared: this share holds for whoever does that"));
            }
            session.print(&spec, || format!("{} is shared with {}", spec.name, teams(&spec)));
        }
        ShareCommand::Ls(flags) => {
            let shares: Vec<Share> =
                client.ask::<Response>(Request::List(ObjectKind::Share)).await?.declared()?;
            session.list(&flags, &shares, |share| share.spec.name.clone(), || table(&shares))?;
        }
        ShareCommand::Rm { resources } => {
            delete(session, &client, ObjectKind::Share, &resources).await?;
            // It is removed, whatever becomes of this question.
            drop(tell_of_guests(&client, &resources).await);
        }
    }
    Ok(Code::DONE)
}

/// A new value does not lock out those who mount a secret already.
async fn tell_of_guests(client: &Client, resources: &[String]) -> Result<(), Failure> {
    let secrets: Vec<ItemView> = client.ask(Request::List(ObjectKind::Item(ItemKind::Secret))).await?;
    for ItemView { spec, versions, .. } in secrets {
        let users: BTreeSet<String> = versions.into_iter().flat_map(|version| version.mounted_by).collect();
        if resources.contains(&Resource::new(spec.kind, &spec.name).to_string()) && !users.is_empty() {
            output::warn(format!(
                "these mount secret {} and get its new values too, until it is taken out of them: {}",
                spec.name,
                Vec::from_iter(users).join(", ")
            ));
        }
    }
    Ok(())
}

fn teams(spec: &ShareSpec) -> String {
    let names: Vec<String> = spec.with.iter().map(ToString::to_string).collect();
    if spec.is_with_all() { "all teams".to_owned() } else { names.join(", ") }
}

fn table(shares: &[Share]) -> Table {
    let mut table = Table::new(["NAME", "WITH", "BY", "SET"]);
    for share in shares {
        table.row([share.spec.name.clone(), teams(&share.spec), share.by.to_string(), age::date(share.set)]);
    }
    table
}
