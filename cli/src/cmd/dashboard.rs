//! `dashboard`: a browser gets what a context has, and is logged in by it.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use pki::{LeafCertificate, PrivateKey};
use rpc::tls::with_port;
use tokio::{net::TcpStream, time::timeout};

use super::Session;
use crate::{
    args::Dashboard,
    context::Contexts,
    exit::{Code, Failure},
    oidc,
};

/// For a manager to take a connection.
const PATIENCE: Duration = Duration::from_secs(2);

/// `dashboard`
///
/// # Errors
/// The context has no certificate, or no browser comes.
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
    let key = PrivateKey::from_pem(&credentials.key).map_err(|error| unusable(&error))?.to_der();
    let [certificate, key] = [&*certificate, &*key].map(|bytes| URL_SAFE_NO_PAD.encode(bytes));
    let manager = reachable(&context.managers).await.ok_or_else(|| unusable(&"it names no manager"))?;
    // What stands behind the # stays in the browser.
    let link = format!("https://{manager}/#login={certificate}.{key}");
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
