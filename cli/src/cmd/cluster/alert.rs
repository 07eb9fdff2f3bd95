//! `alert …`

use http::Method;
use model::{
    cluster::{
        Object, ObjectKind,
        alert::{AlertForm, AlertSpec, AlertView},
    },
    request::{ErrorCode, MemberStatus, Request},
    service::item::ItemKind,
};

use crate::{
    args::{AlertCommand, AlertSet, Names},
    cmd::{Session, certificates, delete},
    exit::{Code, Failure},
    output::{self, age, table::Table},
};

/// Causes that `alert ls` names of each alert; `--json` has all.
const NAMED: usize = 5;

/// Runs a command about alerts.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: AlertCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        AlertCommand::Set(set) => {
            let spec = spec(*set)?;
            client.change(Request::put(Object::Alert(Box::new(spec.clone())))).await?;
            if let Some(name) = &spec.secret {
                let found =
                    client.call(Request::GetItem { kind: ItemKind::Secret, name: name.clone() }).await;
                if found.is_err_and(|failure| failure.api == Some(ErrorCode::NotFound)) {
                    output::warn(format!(
                        "nobody is told until its secret is there: orchctl secret create {name} FILE"
                    ));
                }
            }
            session.print(&spec, || format!("{}; try it: orchctl alert test {0}", spec.name));
        }
        AlertCommand::Ls(flags) => {
            let views: Vec<AlertView> = client.ask(Request::List(ObjectKind::Alert)).await?;
            session.list(&flags, &views, |view| view.alert.spec.name.clone(), || table(&views))?;
        }
        AlertCommand::Test { name } => {
            // It is the leader that sends alerts, and that notes a receiver as back.
            let members: Vec<MemberStatus> = client.ask(Request::ListMembers).await.unwrap_or_default();
            members.iter().filter(|it| it.leader).for_each(|it| client.prefer(&it.member.address));
            client.rest(Method::POST, &format!("/v1/alerts/{name}/test"), None).await?;
            session.print(&name, || format!("{name} took the message"));
        }
        AlertCommand::Rm(Names { names }) => delete(session, &client, ObjectKind::Alert, &names).await?,
    }
    Ok(Code::DONE)
}

fn spec(set: AlertSet) -> Result<AlertSpec, Failure> {
    let AlertSet { name, chat, webhook, mail, secret, username, from, to, about, team, after, ca } = set;
    Ok(AlertSpec {
        name,
        form: if chat.is_some() { AlertForm::Chat } else { AlertForm::Json },
        url: webhook.or(mail).unwrap_or_default(),
        secret: chat.or(secret),
        username,
        from: from.unwrap_or_default(),
        to,
        authority: certificates(ca.as_ref())?,
        about,
        after,
        team,
    })
}

fn table(views: &[AlertView]) -> Table {
    let mut table = Table::new(["NAME", "TO", "ABOUT", "AFTER", "TOLD", "PROBLEM"]);
    for AlertView { alert, told, problem } in views {
        let spec = &alert.spec;
        let to = match (&spec.secret, spec.url.is_empty()) {
            (Some(secret), true) => format!("the address in secret {secret}"),
            _ if spec.to.is_empty() => spec.url.clone(),
            _ => spec.to.join(", "),
        };
        let about = if spec.about.is_empty() { "everything".into() } else { spec.about.join(", ") };
        let more = told.len().checked_sub(NAMED).filter(|more| *more > 0).map(|more| format!("{more} more"));
        let told: Vec<&str> =
            told.iter().take(NAMED).map(|told| &*told.name).chain(more.as_deref()).collect();
        table.row([spec.name.clone(), to, about, age::age(spec.after), told.join(", "), problem.clone()]);
    }
    table
}
