//! `policy …`

use model::{
    cluster::{Object, ObjectKind, Ownership},
    id::Generation,
    policy::{Policy, PolicySpec},
    request::{PolicyVerdict, Request},
};

use crate::{
    args::{Names, PolicyCommand, PolicySet, SwitchArg},
    client::Client,
    cmd::{Session, delete, network},
    exit::{Code, Failure},
    output::{self, policy as rows},
    spec::policy as file,
};

/// Services and crons that a warning names.
const NAMED: usize = 5;

/// Runs a command about policies.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: PolicyCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        PolicyCommand::Set(set) => return self::set(session, &client, *set).await,
        PolicyCommand::Ls(flags) => {
            let policies = policies(&client).await?;
            let name = |policy: &Policy| policy.spec.name.clone();
            session.list(&flags, &policies, name, || rows::policies(&policies))?;
        }
        PolicyCommand::Inspect { name, spec } => {
            let policies = policies(&client).await?;
            let policy = policies.iter().find(|policy| policy.spec.name == name);
            let policy = policy.ok_or_else(|| Failure::error(format!("policy \"{name}\" does not exist")))?;
            match spec {
                true => session.print(&policy.spec, || file::to_toml(&policy.spec).trim_end().to_owned()),
                false => session.print(policy, || rows::policy(policy)),
            }
        }
        PolicyCommand::Rm(Names { names }) => {
            let before = check(&client, None, false).await?;
            delete(session, &client, ObjectKind::Policy, &names).await?;
            warn_of_new(&before, &check(&client, None, false).await?);
        }
        PolicyCommand::Ownership { switch } => {
            let mut settings = network::settings(&client).await?;
            if let Some(switch) = switch {
                settings.ownership = if switch == SwitchArg::On { Ownership::On } else { Ownership::Off };
                client.change(Request::SetSettings(settings.clone())).await?;
            }
            session.print(&settings.ownership, || {
                match settings.ownership {
                    Ownership::On => "on: teams name only what is theirs, shared or granted",
                    Ownership::Off | Ownership::Undeclared => {
                        "off: nobody is asked whose volumes, networks, hosts and directories are"
                    }
                }
                .to_owned()
            });
        }
        PolicyCommand::Check { file, ownership } => {
            let with = file.as_deref().map(file::load).transpose()?.map(Box::new);
            let verdicts = check(&client, with, ownership).await?;
            session.print(&verdicts, || rows::verdicts(&verdicts));
            return Ok(if verdicts.is_empty() { Code::DONE } else { Code::DENIED });
        }
    }
    Ok(Code::DONE)
}

async fn set(session: &Session, client: &Client, set: PolicySet) -> Result<Code, Failure> {
    let known = policies(client).await?;
    let (base, expected) = match (&set.file, &set.name) {
        (Some(path), _) => (file::load(path)?, None),
        (None, name) => {
            let known = known.into_iter().find(|policy| Some(&policy.spec.name) == name.as_ref());
            // Whoever adds to what he saw must not undo what came since.
            let seen = known.as_ref().map_or(Generation(0), |policy| policy.generation);
            (known.map(|policy| policy.spec).unwrap_or_default(), Some(seen))
        }
    };
    let spec: PolicySpec = file::apply(&set, base)?;
    let verdicts = check(client, Some(Box::new(spec.clone())), false).await?;
    if set.dry_run {
        session.print(&verdicts, || rows::verdicts(&verdicts));
        return Ok(if verdicts.is_empty() { Code::DONE } else { Code::DENIED });
    }
    let (name, before) = (spec.name.clone(), check(client, None, false).await?);
    client
        .change(Request::Put { object: Object::Policy(Box::new(spec.clone())), expected, check: false })
        .await?;
    warn_of_new(&before, &verdicts);
    session.print(&spec, || name);
    Ok(Code::DONE)
}

/// Names what a change of the policies has put out of them.
fn warn_of_new(before: &[PolicyVerdict], after: &[PolicyVerdict]) {
    let mut new: Vec<&str> = after.iter().filter(|it| !before.contains(it)).map(|it| &*it.what).collect();
    if new.is_empty() {
        return;
    }
    let more = format!("{} more", new.len().saturating_sub(NAMED));
    if new.len() > NAMED {
        new.splice(NAMED.., [&*more]);
    }
    output::warn(format!(
        "{} would be refused now: services run on, but each run of a cron is judged; see orchctl policy check",
        new.join(", ")
    ));
}

async fn policies(client: &Client) -> Result<Vec<Policy>, Failure> {
    client.ask(Request::List(ObjectKind::Policy)).await
}

async fn check(
    client: &Client,
    with: Option<Box<PolicySpec>>,
    ownership: bool,
) -> Result<Vec<PolicyVerdict>, Failure> {
    client.ask(Request::CheckPolicies { with, ownership }).await
}
