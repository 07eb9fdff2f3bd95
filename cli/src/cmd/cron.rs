//! `cron …`

use model::{
    cluster::{Object, ObjectKind},
    request::Request,
    service::{
        ServiceSpec,
        cron::{Cron, CronSpec},
    },
    validate::{lint_service, validate_cron},
};
use spec_flags::Local;

use super::{Session, job, made};
use crate::{
    args::{CronCommand, CronSet, Names},
    client::Client,
    exit::{Code, Failure},
    output::{self, age, jobs},
    wait,
};

/// Runs a command about crons.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: CronCommand) -> Result<Code, Failure> {
    match command {
        CronCommand::Set(set) => self::set(session, &set).await?,
        CronCommand::Ls(flags) => {
            let mut crons = crons(&session.client()?).await?;
            crons.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
            let name = |cron: &Cron| cron.spec.name.clone();
            session.list(&flags, &crons, name, || jobs::crons(&crons, age::now()))?;
        }
        CronCommand::Inspect { name } => show(session, &session.client()?, &name).await?,
        CronCommand::Suspend { name } => suspend(session, name, true).await?,
        CronCommand::Resume { name } => suspend(session, name, false).await?,
        CronCommand::RunNow { name, wait } => {
            let client = session.client()?;
            let (answer, index) = client.change(Request::RunCron(name)).await?;
            let id = made(&answer)?;
            let job = wait::view(&client, id.to_string()).await?.0.service.spec.name.clone();
            return job::begun(session, &client, (id, &job), index, &wait).await;
        }
        CronCommand::Rm(Names { names }) => {
            crate::cmd::delete(session, &session.client()?, ObjectKind::Cron, &names).await?;
        }
    }
    Ok(Code::DONE)
}

async fn set(session: &Session, set: &CronSet) -> Result<(), Failure> {
    let spec = spec_flags::job::cron(set, ServiceSpec::default(), &Local)?;
    let problems = validate_cron(&spec);
    if !problems.is_empty() {
        return Err(problems.into());
    }
    lint_service(&spec.job).iter().for_each(|advice| output::warn(advice.to_string()));
    let client = session.client()?;
    let name = spec.name.clone();
    declare(&client, spec).await?;
    show(session, &client, &name).await
}

/// Declares a cron. One that is suspended stays so: whoever did that had a reason.
pub(super) async fn declare(client: &Client, mut spec: CronSpec) -> Result<(), Failure> {
    spec.suspended |=
        crons(client).await?.iter().any(|cron| cron.spec.name == spec.name && cron.spec.suspended);
    client.change(Request::put(Object::Cron(spec.into()))).await.map(drop)
}

async fn suspend(session: &Session, name: String, suspended: bool) -> Result<(), Failure> {
    let client = session.client()?;
    client.change(Request::SuspendCron { name: name.clone(), suspended }).await?;
    show(session, &client, &name).await
}

async fn show(session: &Session, client: &Client, name: &str) -> Result<(), Failure> {
    let crons = crons(client).await?;
    let cron = crons.iter().find(|cron| cron.spec.name == name);
    let cron = cron.ok_or_else(|| Failure::error(format!("there is no cron \"{name}\"")))?;
    session.print(cron, || jobs::cron(cron, age::now()));
    Ok(())
}

/// All crons.
///
/// # Errors
/// They cannot be read.
pub async fn crons(client: &Client) -> Result<Vec<Cron>, Failure> {
    client.ask(Request::List(ObjectKind::Cron)).await
}
