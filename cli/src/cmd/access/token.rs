//! `token …`

use std::collections::BTreeMap;

use declaration::Problems;
use model::{
    access::identity::JoinRole,
    cluster::Token,
    id::TokenId,
    node::{Availability, NodeSpec},
    request::{Request, Response},
    time::ClusterTime,
};

use crate::{
    args::{TokenCommand, TokenCreate},
    client::{Client, unexpected},
    cmd::Session,
    exit::{Code, Failure},
    output::{self, age, rows},
};

/// Runs a command about tokens.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: TokenCommand) -> Result<Code, Failure> {
    match command {
        TokenCommand::Create(create) => print_new(session, create).await,
        TokenCommand::Ls(flags) => {
            let tokens: Vec<Token> = session.client()?.ask(Request::ListTokens).await?;
            session.list(
                &flags,
                &tokens,
                |token| token.id.to_string(),
                || rows::tokens(&tokens, age::now()),
            )?;
            Ok(Code::DONE)
        }
        TokenCommand::Revoke { tokens } => revoke(session, &tokens).await,
    }
}

/// Makes a token; returns its text and when it ends.
///
/// # Errors
/// Those of the call.
pub async fn create(client: &Client, create: &TokenCreate) -> Result<(String, ClusterTime), Failure> {
    let node_spec = NodeSpec {
        availability: Availability::Active,
        class: create.class.map(Into::into).unwrap_or_default(),
        labels: create.label.iter().cloned().collect(),
        ..NodeSpec::default()
    };
    let request =
        Request::CreateToken { role: create.role.into(), ttl: create.ttl, uses: create.uses, node_spec };
    match client.call(request).await?.response {
        Response::Token { text, expires } => Ok((text, expires)),
        _ => Err(unexpected()),
    }
}

async fn print_new(session: &Session, flags: TokenCreate) -> Result<Code, Failure> {
    let client = session.client()?;
    let (text, expires) = create(&client, &flags).await?;
    if session.global.json {
        output::json::print(&serde_json::json!({ "token": text, "expires": expires }));
        return Ok(Code::DONE);
    }
    output::print(&text);
    if !flags.quiet {
        let program = match flags.role.into() {
            JoinRole::Agent => "orch-agent",
            JoinRole::Manager => "orch-manager",
        };
        let uses = if flags.uses == 1 { "once".into() } else { format!("{} times", flags.uses) };
        output::note(format!(
            "works {uses}, until {}; on the new machine, which asks for it:\n  {program} join --manager {} --token-file -",
            age::date(expires),
            client.manager(),
        ));
    }
    Ok(Code::DONE)
}

async fn revoke(session: &Session, texts: &[String]) -> Result<Code, Failure> {
    let mut problems = Problems::default();
    let tokens =
        problems.all("TOKEN", texts, |text| text.parse::<TokenId>().map_err(|error| error.to_string()));
    let tokens: BTreeMap<_, _> = texts.iter().map(String::as_str).zip(problems.finish(tokens)?).collect();
    crate::cmd::remove(session, &session.client()?, texts, |text| Request::RevokeToken(tokens[&*text]))
        .await?;
    Ok(Code::DONE)
}
