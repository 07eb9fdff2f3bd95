//! `login` and `logout`: a certificate for whoever proves oneself, in place of one that somebody hands over.

use std::path::Path;

use model::{
    access::Whoami,
    login::{LogInRequest, LoginOffer, OfferKind, Password, Proof},
    request::{Request, Response},
    time::ClusterTime,
};
use pki::{CaCertificate, Fingerprint, KeyAndCsr, LeafCertificate};
use rpc::tls::with_port;

use crate::{
    args::{Login, Logout},
    client::{Client, unexpected},
    cmd::Session,
    context::{Context, Contexts},
    exit::{Code, Failure},
    oidc,
    output::{self, age, users},
    terminal,
};

/// What a first context is called.
const FIRST: &str = "orch";

/// `login`
///
/// # Errors
/// The proof is not taken, nobody could judge it, or the context cannot be written.
pub async fn run(session: &Session, flags: Login) -> Result<Code, Failure> {
    let contexts = Contexts::load(&session.config)?;
    let base = base(session, &contexts, &flags)?;
    let name = name(session, &contexts, &flags);
    if let Ok(known) = contexts.get(&name)
        && known.method.is_none()
        && !flags.force
    {
        return Err(Failure::invalid(format!(
            "context \"{name}\" did not come by a login, and its key would be lost: orchctl login OTHERNAME, or --force"
        )));
    }
    let client = base.client(session)?;
    let offer = choose(&client, flags.method.as_deref().or(base.method.as_deref())).await?;
    let pair = KeyAndCsr::generate().map_err(|error| Failure::error(format!("no key: {error}")))?;
    let (proof, user) = match &offer.kind {
        OfferKind::Password => {
            let user = user(&flags, base.user.as_deref())?;
            let password = Password::new(terminal::password("Password: ", flags.password_stdin)?.as_str());
            (Proof::Password { user: user.clone(), password }, Some(user))
        }
        OfferKind::IdToken(issuer) => {
            (Proof::IdToken(oidc::token(issuer, &pair.csr_pem, flags.browser).await?), None)
        }
    };
    let login = LogInRequest { method: offer.method.clone(), proof, csr: pair.csr_pem.clone() };
    let answer = client.call(Request::LogIn(Box::new(login))).await?.response;
    let Response::Joined { certificate, authority, cluster, managers, .. } = answer else {
        return Err(unexpected());
    };
    let known = contexts.get(&name).ok().and_then(|known| known.cluster.as_ref());
    if known.is_some_and(|known| *known != cluster.to_string()) && !flags.force {
        return Err(Failure::invalid(format!(
            "context \"{name}\" is of another cluster: orchctl login OTHERNAME --manager …, or --force"
        )));
    }
    let mut managers: Vec<String> = managers.into_iter().map(|manager| manager.address).collect();
    // A load balancer or a tunnel may be the only way from here.
    let typed = Some(client.address().to_owned()).filter(|typed| !managers.contains(typed));
    managers.extend(typed.clone());
    let mut context = Context {
        name: name.clone(),
        managers,
        ca: authority,
        certificate,
        key: pair.key_pem(),
        token: None,
        cluster: Some(cluster.to_string()),
        method: Some(offer.method),
        user,
    };
    let client = Client::new(&context, &session.config, false, session.global.timeout)?;
    let me: Whoami = client.ask(Request::Whoami).await?;
    // Only then it comes first: Docker's clients get the first address, and cannot verify that one.
    if typed.as_deref() == Some(client.address()) {
        context.managers.rotate_right(1);
    }
    let until = until(&context)?;
    // What was read above is as old as the prompt, or the wait for the browser.
    let current = Contexts::change(&session.config, |contexts| {
        contexts.put(context);
        Ok(contexts.current.get_or_insert_with(|| name.clone()).clone())
    })?;
    if *session.global.context.as_ref().unwrap_or(&current) != name {
        output::note(format!("logged in as context {name}, which is not in use: orchctl context use {name}"));
    }
    let document = serde_json::json!({
        "context": name, "identity": me.identity, "roles": me.roles, "valid_until": until,
    });
    session.print(&document, || users::me(&me, Some(until), age::now()));
    Ok(Code::DONE)
}

/// `logout`: the key and the certificate go, what is needed for the next login stays.
///
/// # Errors
/// The context did not come by a login, or cannot be written.
pub fn end(session: &Session, flags: Logout) -> Result<Code, Failure> {
    let name = flags.name.or_else(|| session.global.context.clone());
    let name = Contexts::change(&session.config, |contexts| {
        let mut context = contexts.choose(name.as_deref())?.clone();
        if context.method.is_none() {
            return Err(Failure::invalid(format!(
                "context \"{}\" did not come by a login; orchctl context rm forgets it",
                context.name
            )));
        }
        (context.certificate, context.key) = (String::new(), String::new());
        let name = context.name.clone();
        contexts.put(context);
        Ok(name)
    })?;
    session.print(&serde_json::json!({ "context": name }), || {
        format!("logged out of {name}; orchctl login comes back")
    });
    Ok(Code::DONE)
}

/// Says that a login or a certificate is over, by this machine's clock: the managers refuse it by
/// theirs.
pub fn warn_of_end(context: &Context) {
    let Some(ended) = until(context).ok().filter(|until| *until <= age::now()).map(age::date) else { return };
    output::warn(match context.method {
        Some(_) => format!("this login ended at {ended}: orchctl login {}", context.name),
        None => format!(
            "the certificate of this context ended at {ended} and cannot be renewed any more. An admin makes \
             another, or root on a manager with --socket: orchctl user certificate NAME"
        ),
    });
}

/// Where the cluster is, and how one logged in last time.
struct Base {
    managers: Vec<String>,
    trust: Trust,
    method: Option<String>,
    user: Option<String>,
}

/// How one knows that it is the cluster.
enum Trust {
    Authority(String),
    Pinned(Fingerprint),
}

impl Base {
    fn client(&self, session: &Session) -> Result<Client, Failure> {
        let tls = match &self.trust {
            Trust::Authority(pem) => rpc::tls::ClientTls::anonymous(pem),
            Trust::Pinned(fingerprint) => rpc::tls::ClientTls::pinned(*fingerprint.as_bytes()),
        };
        let tls = tls.map_err(|error| Failure::new(Code::DENIED, error.to_string()))?;
        Ok(Client::nobody("login", &self.managers, &tls, session.global.timeout))
    }
}

fn base(session: &Session, contexts: &Contexts, flags: &Login) -> Result<Base, Failure> {
    if !flags.manager.is_empty() {
        let trust = match (&flags.ca_fingerprint, &flags.ca) {
            (Some(text), _) => {
                let plain = text.replace(':', "").to_ascii_lowercase();
                Trust::Pinned(
                    plain.parse().map_err(|error| Failure::invalid(format!("--ca-fingerprint: {error}")))?,
                )
            }
            (None, Some(path)) => Trust::Authority(read(path)?),
            (None, None) => {
                return Err(Failure::invalid(
                    "--manager needs --ca-fingerprint or --ca: ask an admin, whom orchctl login-method inspect tells it",
                ));
            }
        };
        let managers = flags.manager.iter().map(|address| with_port(address)).collect();
        return Ok(Base { managers, trust, method: None, user: None });
    }
    let named = flags.name.as_deref().filter(|name| contexts.get(name).is_ok());
    let context = contexts.choose(named.or(session.global.context.as_deref())).map_err(|failure| {
        let message = format!("{failure}\nor log in: orchctl login --manager HOST --ca-fingerprint HEX");
        Failure { message, ..failure }
    })?;
    let ca = context.authority(&session.config)?;
    Ok(Base {
        managers: context.managers.clone(),
        trust: Trust::Authority(ca),
        method: context.method.clone(),
        user: context.user.clone(),
    })
}

fn read(path: &Path) -> Result<String, Failure> {
    let text = std::fs::read_to_string(path).map_err(|error| Failure::file("read", path, &error))?;
    CaCertificate::from_pem(&text)
        .map_err(|error| Failure::invalid(format!("{}: {error}", path.display())))?;
    Ok(text)
}

/// The context that is written.
fn name(session: &Session, contexts: &Contexts, flags: &Login) -> String {
    let named = flags.name.clone().or_else(|| session.global.context.clone());
    let chosen =
        || contexts.choose(None).ok().filter(|_| flags.manager.is_empty()).map(|own| own.name.clone());
    named.or_else(chosen).unwrap_or_else(|| FIRST.to_owned())
}

async fn choose(client: &Client, wanted: Option<&str>) -> Result<LoginOffer, Failure> {
    let offers: Vec<LoginOffer> = client.ask(Request::ListLogins).await?;
    let names: Vec<&str> = offers.iter().map(|offer| offer.method.as_str()).collect();
    let names = names.join(", ");
    match (wanted, &offers[..]) {
        (_, []) => Err(Failure::error(
            "nobody logs in to this cluster: an admin declares how, orchctl login-method set",
        )),
        (Some(wanted), _) => offers.iter().find(|offer| offer.method == wanted).cloned().ok_or_else(|| {
            Failure::error(format!(
                "login method \"{wanted}\" does not exist; there is {names}: --method NAME"
            ))
        }),
        (None, [only]) => Ok(only.clone()),
        (None, _) => Err(Failure::invalid(format!("which login method? --method {names}"))),
    }
}

fn user(flags: &Login, last: Option<&str>) -> Result<String, Failure> {
    if let Some(user) = &flags.user {
        return Ok(user.clone());
    }
    let prompt = match last {
        Some(last) => format!("User [{last}]: "),
        None => "User: ".to_owned(),
    };
    let line = terminal::line(&prompt, "--user NAME --password-stdin")?;
    match (line.trim(), last) {
        ("", Some(last)) => Ok(last.to_owned()),
        ("", None) => Err(Failure::invalid("nobody logs in without a name: --user NAME")),
        (user, _) => Ok(user.to_owned()),
    }
}

fn until(context: &Context) -> Result<ClusterTime, Failure> {
    let leaf = LeafCertificate::from_pem(&context.certificate)
        .map_err(|error| Failure::error(format!("the certificate: {error}")))?;
    Ok(ClusterTime(leaf.validity.not_after.0))
}
