//! `dashboard`: logs a browser in with a single-use token.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use model::{
    access::{dashboard, dashboard::SessionChange},
    request::Request,
};
use pki::LeafCertificate;
use rpc::tls::with_port;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    args::Dashboard,
    client::random,
    cmd::Session,
    context::Contexts,
    exit::{Code, Failure},
    oidc,
};

/// For a manager to take a connection.
const PATIENCE: Duration = Duration::from_secs(2);

/// `dashboard`
///
/// # Errors
/// The context has no certificate, the managers refuse the token, or no browser comes.
pub async fn run(session: &Session, flags: &Dashboard) -> Result<Code, Failure> {
    let contexts = Contexts::load(&session.config)?;
    let context = contexts.choose(session.global.context.as_deref())?;
    if context.certificate.is_empty() {
        let message = format!("context \"{}\" has no certificate: orchctl login", context.name);
        return Err(Failure::invalid(message));
    }
    let credentials = context.credentials(&session.config)?;
    let unusable =
        |error: &dyn std::fmt::Display| Failure::invalid(format!("context \"{}\": {error}", context.name));
    let certificate =
        LeafCertificate::der_from_pem(&credentials.certificate).map_err(|error| unusable(&error))?;
    let token = random::secret()?;
    let change = SessionChange::CreateToken(dashboard::digest(&certificate, &token));
    session.client()?.change(Request::ChangeSession(change)).await?;
    let [certificate, token] = [&*certificate, &token[..]].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
    let manager = reachable(&context.managers).await.ok_or_else(|| unusable(&"it names no manager"))?;
    // What stands behind the # stays in the browser.
    let link = format!("https://{manager}/#login={certificate}.{token}");
    if flags.print {
        session.print(&serde_json::json!({ "url": link }), || link.clone());
    } else {
        oidc::lead_to(&link).await?;
    }
    Ok(Code::DONE)
}

/// The first that takes a connection; the first of all if none does, since a browser may have a
/// proxy.
async fn reachable(managers: &[String]) -> Option<&String> {
    for manager in managers.iter().filter(|_| managers.len() > 1) {
        if let Ok(Ok(_)) = timeout(PATIENCE, TcpStream::connect(with_port(manager))).await {
            return Some(manager);
        }
    }
    managers.first()
}
