//! `user …`

use std::path::{Path, PathBuf};

use model::{
    access::{User, UserChange, UserRole, UserSpec, deployer::DeployTokenView, find_user},
    cluster::{Object, ObjectKind, Token},
    command::Answer,
    request::{Request, Response},
};
use pki::KeyAndCsr;

use crate::{
    args::{Out, UserCommand, UserCreate, UserUpdate},
    client::{Client, unexpected},
    cmd::Session,
    context::{Context, Contexts},
    exit::{Code, Failure},
    output::{self, age, users},
};

/// What a cluster's context is called that was made without one.
const NAME: &str = "orch";

/// Runs a command about users.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: UserCommand) -> Result<Code, Failure> {
    let client = session.client()?;
    match command {
        UserCommand::Create(create) => self::create(session, &client, create).await?,
        UserCommand::Ls(flags) => {
            let all = list(&client).await?;
            session.list(&flags, &all, |user| user.spec.name.clone(), || users::table(&all, age::now()))?;
        }
        UserCommand::Inspect { user } => {
            let user = find(&client, &user).await?;
            session.print(&user, || users::one(&user, age::now()));
        }
        UserCommand::Update(update) => {
            let name = update.user.clone();
            let change = change(update);
            if change == UserChange::default() {
                return Err(Failure::invalid("nothing to change: --role, --ttl, --disable or --enable"));
            }
            let disables = change.disabled == Some(true);
            client.change(Request::UpdateUser { user: name.clone(), change }).await?;
            let user = find(&client, &name).await?;
            session.print(&user, || users::one(&user, age::now()));
            if disables {
                what_stays(&client, &user).await?.into_iter().for_each(output::warn);
            }
            if disables && user.origin.as_ref().is_some_and(|origin| origin.expires == user.created) {
                output::warn(format!(
                    "nobody is logged in as {name}: only logins with this name are kept out. If the person has \
                     another one, such as a mail address, disable that too (orchctl user ls)"
                ));
            }
        }
        UserCommand::Certificate { user, out } => {
            let user = find(&client, &user).await?;
            let place = place(&user.spec.name, &out)?;
            certify(session, &client, &user, &place).await?;
        }
        UserCommand::Rm { users } => {
            let mut warnings = Vec::new();
            // Who may not list them is refused the removal, and that is recorded.
            let all = list(&client).await.unwrap_or_default();
            for user in users.iter().filter_map(|reference| find_user(&all, reference).ok()?) {
                warnings.extend(what_stays(&client, user).await.unwrap_or_default());
                warnings.extend(lifted_ban(user));
            }
            crate::cmd::delete(session, &client, ObjectKind::User, &users).await?;
            warnings.into_iter().for_each(output::warn);
        }
    }
    Ok(Code::DONE)
}

/// The ways into the cluster that a user has made, and that do not end with the user.
async fn what_stays(client: &Client, user: &User) -> Result<Vec<String>, Failure> {
    let (name, own) = (&user.spec.name, user.identity());
    let tokens: Vec<DeployTokenView> = client.ask(Request::List(ObjectKind::DeployToken)).await?;
    let tokens = tokens.into_iter().filter(|token| token.by == own && !token.expired);
    let others = list(client).await?.into_iter().filter(|other| other.by == own && !other.disabled);
    let made = (tokens.map(|token| ("deploy token", "deploy-token", token.spec.name)))
        .chain(others.filter(|other| other.id != user.id).map(|other| ("user", "user", other.spec.name)));
    let stays = |(kind, command, made)| {
        format!("{kind} {made} was made by {name}, and stays valid: orchctl {command} rm {made}")
    };
    let mut lines: Vec<String> = made.map(stays).collect();
    let joins: Vec<Token> = client.ask(Request::ListTokens).await?;
    if user.spec.roles.contains(&UserRole::Admin) && joins.iter().any(|token| token.created >= user.created) {
        lines.push(format!("join tokens that {name} may have made stay valid: orchctl token ls"));
    }
    Ok(lines)
}

/// That the removal of a disabled user lets the person log in again.
pub(in crate::cmd) fn lifted_ban(user: &User) -> Option<String> {
    let name = &user.spec.name;
    (user.disabled && user.origin.is_some()).then(|| {
        format!("{name} was disabled, and is kept out of logins no more; again: orchctl user update {name} --disable")
    })
}

async fn create(session: &Session, client: &Client, flags: UserCreate) -> Result<(), Failure> {
    let UserCreate { name, role, ttl, out } = flags;
    // Before anything is made that would be of no use without its context.
    let place = place(&name, &out)?;
    let spec = UserSpec { name: name.clone(), roles: role, life: ttl };
    let (Answer::User { .. }, _) = client.change(Request::put(Object::User(spec))).await? else {
        return Err(unexpected());
    };
    let user = find(client, &name).await?;
    certify(session, client, &user, &place).await.map_err(|failure| {
        let message =
            format!("{failure}\nthe user is there, without a certificate: orchctl user certificate {name}");
        Failure { message, ..failure }
    })
}

/// Makes a key here, has it certified, and writes both as a context.
async fn certify(session: &Session, client: &Client, user: &User, place: &Path) -> Result<(), Failure> {
    let pair = KeyAndCsr::generate().map_err(|error| Failure::error(format!("no key: {error}")))?;
    let request = Request::CertifyUser { user: user.id.to_string(), csr: pair.csr_pem.clone() };
    let Response::Joined { certificate, authority, cluster, managers, .. } =
        client.call(request).await?.response
    else {
        return Err(unexpected());
    };
    let name = match &session.global.socket {
        Some(_) => NAME.to_owned(),
        None => {
            let own = Contexts::load(&session.config)?;
            own.choose(session.global.context.as_deref())?.name.clone()
        }
    };
    let context = Context {
        name,
        managers: managers.into_iter().map(|manager| manager.address).collect(),
        ca: authority,
        certificate,
        key: pair.key_pem(),
        cluster: Some(cluster.to_string()),
        ..Context::default()
    };
    Contexts { current: None, contexts: vec![context] }.save(place)?;
    let file = place.display().to_string();
    session.print(&serde_json::json!({ "user": user, "context": file }), || file.clone());
    if !session.global.json {
        output::note(format!(
            "{} has the context of {} with its key: hand it over safely, and remove it here. There:\n  \
             orchctl context import {file}",
            file, user.spec.name
        ));
    }
    Ok(())
}

/// Where the context goes.
fn place(name: &str, out: &Out) -> Result<PathBuf, Failure> {
    let place = out.out.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.context.toml")));
    if place.as_os_str() == "-" || backup::file::is_special(&place) {
        let message =
            format!("--out {}: a context has a key, and goes only into a regular file", place.display());
        return Err(Failure::invalid(message));
    }
    if !out.force && place.exists() {
        let message =
            format!("{} exists already; --force replaces it, --out FILE writes elsewhere", place.display());
        return Err(Failure::invalid(message));
    }
    Ok(place)
}

fn change(update: UserUpdate) -> UserChange {
    let UserUpdate { role, ttl, disable, enable, .. } = update;
    let disabled = (disable || enable).then_some(disable);
    UserChange { roles: Some(role).filter(|roles| !roles.is_empty()), life: ttl, disabled }
}

pub(in crate::cmd) async fn list(client: &Client) -> Result<Vec<User>, Failure> {
    client.ask(Request::List(ObjectKind::User)).await
}

async fn find(client: &Client, reference: &str) -> Result<User, Failure> {
    let users = list(client).await?;
    let found = find_user(&users, reference).ok().flatten().cloned();
    found.ok_or_else(|| Failure::error(format!("user \"{reference}\" does not exist")))
}
