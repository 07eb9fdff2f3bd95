//! `deploy-token …`
//!
//! The secret is drawn here and only its digest is sent: it is in no request, no log and no state, and an answer that was lost
//! loses nothing.

use model::{
    access::deployer::{DeployTokenSpec, DeployTokenView, DeployVerb},
    cluster::{Object, ObjectKind},
    command::Answer,
    request::{ErrorCode, Request},
};
use pki::{DeploySecret, DeployToken};

use super::authority;
use crate::{
    args::{DeployTokenCommand, DeployTokenCreate, Names},
    client::{Client, random, unexpected},
    cmd::{Session, cluster::manager},
    exit::{Code, Failure},
    output::{self, age, rows},
};

/// Runs a command about deploy tokens.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: DeployTokenCommand) -> Result<Code, Failure> {
    match command {
        DeployTokenCommand::Create(flags) => create(session, flags).await?,
        DeployTokenCommand::Ls(flags) => {
            let views: Vec<DeployTokenView> =
                session.client()?.ask(Request::List(ObjectKind::DeployToken)).await?;
            let name = |view: &DeployTokenView| view.spec.name.clone();
            session.list(&flags, &views, name, || rows::deploy_tokens(&views, age::now()))?;
        }
        DeployTokenCommand::Rm(Names { names }) => {
            crate::cmd::delete(session, &session.client()?, ObjectKind::DeployToken, &names).await?;
        }
    }
    Ok(Code::DONE)
}

async fn create(session: &Session, flags: DeployTokenCreate) -> Result<(), Failure> {
    let client = session.client()?;
    if client.is_bearer() {
        let message = "a deploy token makes no others: use an administrator's context";
        return Err(Failure::new(Code::DENIED, message));
    }
    let authority = authority::present(&client).await?;
    let secret = DeploySecret::from_bytes(random::secret()?);
    let spec = DeployTokenSpec {
        name: flags.name,
        service: flags.scope.service.unwrap_or_default(),
        image: flags.scope.image.unwrap_or_default(),
        stack: flags.scope.stack,
        team: flags.scope.team,
        allow: DeployVerb::with_implied(&flags.allow),
    };
    let request = Request::put(Object::DeployToken {
        spec: Box::new(spec.clone()),
        ttl: flags.ttl,
        digest: secret.digest(),
    });
    let (Answer::DeployToken { id, expires }, _) = client.change(request).await? else {
        return Err(unexpected());
    };
    let text = DeployToken::new(authority.fingerprint(), id, secret).reveal();
    if session.global.json {
        let document = serde_json::json!({ "id": id, "name": spec.name, "token": text, "expires": expires });
        output::json::print(&document);
        return Ok(());
    }
    output::print(&text);
    if flags.quiet {
        return Ok(());
    }
    output::note(format!(
        "shown only now; works until {}: {spec}\nin the pipeline set ORCH_TOKEN to it (masked, \
         protected) and ORCH_MANAGERS to {}",
        age::date(expires),
        manager::addresses(&client).await,
    ));
    warn_without(&client, &spec).await;
    Ok(())
}

/// Warns if the service or stack does not exist yet: its name may be wrong.
pub(in crate::cmd) async fn warn_without(client: &Client, grant: &DeployTokenSpec) {
    let (request, subject) = match &grant.stack {
        Some(stack) => (Request::GetStacks(Some(stack.clone())), format!("stack {stack}")),
        None => (Request::GetService(grant.service.clone()), format!("service {}", grant.service)),
    };
    if client.call(request).await.is_err_and(|failure| failure.api == Some(ErrorCode::NotFound)) {
        output::warn(format!("there is no {subject} yet"));
    }
}
