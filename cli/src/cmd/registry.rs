//! `registry …`

use std::io::Read as _;

use model::{
    cluster::{Object, ObjectKind, PullBound},
    registry::{DefaultRegistry, Login, RegistrySpec, Secret, canonical_host},
    request::{RegistryView, Request},
};

use super::{Session, certificates, network, remove};
use crate::{
    args::{RegistryCommand, RegistrySet},
    client::Client,
    exit::{Code, Failure},
    output::{self, rows},
};

/// More than any password or token has.
const MAX_SECRET: u64 = 64 << 10;

/// Runs a command about registries.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: RegistryCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        RegistryCommand::Set(set) => {
            let check = !set.no_check;
            let spec = spec(set)?;
            let host = spec.host.clone();
            client
                .change(Request::Put { object: Object::Registry(Box::new(spec)), expected: None, check })
                .await?;
            let views = views(&client).await?;
            let view = views.iter().find(|view| view.host == host);
            session.print(&view, || view.map_or(host, rows::registry));
        }
        RegistryCommand::Ls(flags) => {
            let views = views(&client).await?;
            let host = |view: &RegistryView| view.host.clone();
            session.list(&flags, &views, host, || rows::registries(&views))?;
        }
        RegistryCommand::Inspect { host } => {
            let views = views(&client).await?;
            let view = views.iter().find(|view| view.host == canonical_host(&host));
            let view = view.ok_or_else(|| Failure::error(format!("registry \"{host}\" is not declared")))?;
            session.print(view, || rows::registry(view));
        }
        RegistryCommand::Pulls { bound } => {
            let mut settings = network::settings(&client).await?;
            if let Some(bound) = bound {
                settings.pulls = PullBound(bound);
                client.change(Request::SetSettings(settings.clone())).await?;
            }
            session.print(&settings.pulls, || settings.pulls.0.to_string());
        }
        RegistryCommand::Default { registry } => {
            let mut settings = network::settings(&client).await?;
            if let Some(host) = registry {
                settings.default_registry = match host.as_str() {
                    "none" => DefaultRegistry::Disabled,
                    host => DefaultRegistry::Host(canonical_host(host).to_owned()),
                };
                client.change(Request::SetSettings(settings.clone())).await?;
            }
            let host = settings.default_registry.host();
            session.print(&host, || host.unwrap_or("none").to_owned());
        }
        RegistryCommand::Rm { hosts } => {
            let before = views(&client).await?;
            let removed = remove(session, &client, &hosts, |host| {
                Request::delete(ObjectKind::Registry, canonical_host(&host))
            })
            .await;
            let after = views(&client).await?;
            let is_gone = |view: &&RegistryView| after.iter().all(|other| other.host != view.host);
            for view in
                before.iter().filter(is_gone).filter(|it| it.login.is_some() && !it.services.is_empty())
            {
                let (host, services) = (&view.host, view.services.join(", "));
                output::warn(format!(
                    "nodes get no login to {host} any more, which has the images of {services}"
                ));
            }
            removed?;
        }
    }
    Ok(Code::DONE)
}

async fn views(client: &Client) -> Result<Vec<RegistryView>, Failure> {
    client.ask(Request::List(ObjectKind::Registry)).await
}

fn spec(set: RegistrySet) -> Result<RegistrySpec, Failure> {
    let login = match (set.username, set.token_stdin) {
        (Some(username), _) => Some(Login::Password { username, password: secret()? }),
        (None, true) => Some(Login::Token(secret()?)),
        (None, false) => None,
    };
    let authority = certificates(set.ca.as_ref())?;
    let host = set.host.trim_start_matches("https://").trim_end_matches('/');
    let host = canonical_host(host).to_owned();
    Ok(RegistrySpec { host, login, authority, plain_http: set.plain_http, ..RegistrySpec::default() })
}

/// The first line of standard input.
///
/// # Errors
/// There is none.
pub fn secret() -> Result<Secret, Failure> {
    let mut text = String::new();
    let read = std::io::stdin().take(MAX_SECRET).read_to_string(&mut text);
    read.map_err(|error| Failure::error(format!("cannot read the secret from standard input: {error}")))?;
    let line = text.trim_end_matches(['\r', '\n']);
    if line.is_empty() {
        return Err(Failure::invalid("there is no secret on standard input"));
    }
    Ok(Secret::new(line))
}
