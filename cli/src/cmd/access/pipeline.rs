//! `issuer …` and `deploy-binding …`

use model::{
    access::{
        binding::{Binding, BindingSpec},
        deployer::DeployVerb,
        issuer::{IssuerSpec, IssuerView},
    },
    cluster::{Object, ObjectKind},
    request::Request,
};

use super::{authority, deploy_token::warn_without};
use crate::{
    args::{BindingCommand, BindingCreate, IssuerCommand, IssuerSet, Names},
    client::Client,
    cmd::{Session, certificates, cluster::manager, delete},
    exit::{Code, Failure},
    output::{self, age, pipelines},
};

/// Runs a command about issuers.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn issuer(session: &Session, command: IssuerCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        IssuerCommand::Set(set) => {
            let spec = issuer_spec(set)?;
            let name = spec.name.clone();
            client.change(Request::put(Object::Issuer(Box::new(spec)))).await?;
            let view = issuer_named(&client, &name).await?;
            session.print(&view, || pipelines::issuer(&view));
        }
        IssuerCommand::Ls(flags) => {
            let views = issuers(&client).await?;
            let name = |view: &IssuerView| view.name.clone();
            session.list(&flags, &views, name, || pipelines::issuers(&views))?;
        }
        IssuerCommand::Inspect { name } => {
            let view = issuer_named(&client, &name).await?;
            session.print(&view, || pipelines::issuer(&view));
        }
        IssuerCommand::Rm(Names { names }) => {
            delete(session, &client, ObjectKind::Issuer, &names).await?;
            // The issuer is gone, whether or not this can be read.
            let all = bindings(&client).await.unwrap_or_default();
            for Binding { spec, .. } in all.iter().filter(|it| names.contains(&it.spec.issuer)) {
                output::warn(format!(
                    "deploy binding {0} stays, and would trust the next issuer called {1}: orchctl \
                     deploy-binding rm {0}",
                    spec.name, spec.issuer
                ));
            }
        }
    }
    Ok(Code::DONE)
}

/// Runs a command about deploy bindings.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn binding(session: &Session, command: BindingCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        BindingCommand::Create(flags) => create(session, &client, *flags).await?,
        BindingCommand::Ls(flags) => {
            let all = bindings(&client).await?;
            let name = |binding: &Binding| binding.spec.name.clone();
            session.list(&flags, &all, name, || pipelines::bindings(&all, age::now()))?;
        }
        BindingCommand::Inspect { name } => {
            let all = bindings(&client).await?;
            let binding = all.iter().find(|binding| binding.spec.name == name);
            let binding =
                binding.ok_or_else(|| Failure::error(format!("there is no deploy binding \"{name}\"")))?;
            session.print(binding, || pipelines::binding(binding, age::now()));
        }
        BindingCommand::Rm(Names { names }) => {
            delete(session, &client, ObjectKind::DeployBinding, &names).await?;
        }
    }
    Ok(Code::DONE)
}

async fn create(session: &Session, client: &Client, flags: BindingCreate) -> Result<(), Failure> {
    let spec = BindingSpec {
        name: flags.name,
        service: flags.scope.service.unwrap_or_default(),
        image: flags.scope.image.unwrap_or_default(),
        stack: flags.scope.stack,
        team: flags.scope.team,
        allow: DeployVerb::with_implied(&flags.allow),
        issuer: flags.issuer,
        project_id: flags.project_id,
        job_project_id: flags.job_project_id,
        ref_name: flags.ref_name,
        ref_type: flags.ref_type.into(),
        environment: flags.environment,
        child_pipelines: flags.child_pipelines,
    };
    client.change(Request::put(Object::DeployBinding(Box::new(spec.clone())))).await?;
    session.print(&spec, || spec.name.clone());
    if session.global.json {
        return Ok(());
    }
    let audience = issuer_named(client, &spec.issuer).await.map(|issuer| issuer.audience).unwrap_or_default();
    let authority = authority::present(client).await?.fingerprint();
    output::note(format!(
        "in the job: id_tokens: {{ ORCH_ID_TOKEN: {{ aud: {audience} }} }}, and these variables, which are no secrets:\n\
         ORCH_MANAGERS={}\nORCH_CA={authority}",
        manager::addresses(client).await,
    ));
    warn_without(client, &spec.grant()).await;
    Ok(())
}

async fn issuers(client: &Client) -> Result<Vec<IssuerView>, Failure> {
    client.ask(Request::List(ObjectKind::Issuer)).await
}

async fn issuer_named(client: &Client, name: &str) -> Result<IssuerView, Failure> {
    let views = issuers(client).await?;
    let view = views.into_iter().find(|view| view.name == name);
    view.ok_or_else(|| Failure::error(format!("issuer \"{name}\" is not declared")))
}

async fn bindings(client: &Client) -> Result<Vec<Binding>, Failure> {
    client.ask(Request::List(ObjectKind::DeployBinding)).await
}

fn issuer_spec(set: IssuerSet) -> Result<IssuerSpec, Failure> {
    let authority = certificates(set.ca.as_ref())?;
    Ok(IssuerSpec { name: set.name, url: set.url, audience: set.audience, authority })
}
