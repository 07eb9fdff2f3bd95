//! Questions over HTTPS to servers that are not ours: registries of images, issuers of ID tokens.
//!
//! In come a request and the certificates that vouch for the server beside those of the machine; out
//! goes an answer of bounded size, or why there is none, in words that a person can act on. Nothing is
//! followed or sent twice here, and the machine's proxy is not used unless `ORCH_HTTPS_PROXY` names
//! it: a request may hold a login.
//! Limits on time are the caller's, who knows what waits.

use std::{error::Error as _, sync::Arc};

use bytes::{Bytes, BytesMut};
use reqwest::{NoProxy, Proxy, StatusCode, header::HeaderMap, redirect::Policy};
use rustls::{
    CertificateError, ClientConfig, RootCertStore,
    crypto::{CryptoProvider, ring::kx_group},
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};

pub use form_urlencoded::parse as parse_form;
pub use reqwest::{Client, RequestBuilder};

/// The variable that names a web proxy.
const PROXY: &str = "ORCH_HTTPS_PROXY";

/// Why there was no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Nobody answers there.
    #[error("it cannot be reached: {0}")]
    Connect(String),
    /// No authority that is trusted vouches for the server, by this name and now.
    #[error("its certificate is not accepted: {0}")]
    Certificate(String),
    /// Something else than TLS came back.
    #[error("it does not speak TLS: {0}")]
    NoTls(String),
    /// The declared certificates are damaged.
    #[error("the certificates of its authorities cannot be read: {0}")]
    Authority(String),
    /// The web proxy is no URL, does not answer, or opens no tunnel. Its address may hold a login,
    /// and is not repeated.
    #[error("the proxy of {PROXY} {0}")]
    Proxy(String),
    /// The exchange broke off, or was none of HTTP.
    #[error("it does not speak HTTP: {0}")]
    Http(String),
    /// More than the caller reads.
    #[error("it answers more than {0} bytes")]
    TooLong(usize),
}

/// What came back.
#[derive(Debug)]
pub struct Answer {
    /// Whether it went well.
    pub status: StatusCode,
    /// What it says beside the body.
    pub headers: HeaderMap,
    /// As long as the caller wanted at most.
    pub body: Bytes,
}

/// Whose certificates vouch for a server.
#[derive(Debug, Clone, Copy)]
pub enum Trust<'a> {
    /// Those of the machine's authorities, and these (PEM).
    MachineAnd(Option<&'a str>),
    /// These alone (PEM).
    Only(&'a str),
}

/// TLS to servers that are not ours: 1.3 or 1.2, with ring.
///
/// # Errors
/// The declared certificates are damaged.
pub fn tls(trust: Trust<'_>) -> Result<ClientConfig, Error> {
    let unusable = |error: &dyn std::error::Error| Error::Authority(error.to_string());
    let mut roots = RootCertStore::empty();
    let declared = match trust {
        Trust::Only(pem) => Some(pem),
        Trust::MachineAnd(pem) => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            pem
        }
    };
    for certificate in declared.into_iter().flat_map(|pem| CertificateDer::pem_slice_iter(pem.as_bytes())) {
        let certificate = certificate.map_err(|error| unusable(&error))?;
        roots.add(certificate).map_err(|error| unusable(&error))?;
    }
    let versions = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    Ok(versions.map_err(|error| unusable(&error))?.with_root_certificates(roots).with_no_client_auth())
}

/// The algorithms of TLS with servers and clients that are not the cluster's own.
#[expect(deprecated, reason = "the provider with post-quantum key exchange is a large library in C")]
pub fn provider() -> Arc<CryptoProvider> {
    // A client sends a key of the first, and most servers want that one.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..rustls::crypto::ring::default_provider() })
}

/// A client that trusts the machine's authorities and these (PEM), and goes by a name.
///
/// # Errors
/// The declared certificates are damaged, or `ORCH_HTTPS_PROXY` is no URL.
pub fn client(authority: Option<&str>, user_agent: &str) -> Result<Client, Error> {
    client_through(variable(&[PROXY]).as_deref(), authority, user_agent)
}

/// Whether [`client`] uses a web proxy.
pub fn has_proxy() -> bool {
    variable(&[PROXY]).is_some()
}

/// The first of these variables that is not empty.
fn variable(names: &[&str]) -> Option<String> {
    names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

/// The same through a web proxy, for what is encrypted and not exempted by `NO_PROXY`.
///
/// # Errors
/// As [`client`].
pub fn client_through(
    proxy: Option<&str>,
    authority: Option<&str>,
    user_agent: &str,
) -> Result<Client, Error> {
    let client = Client::builder()
        .tls_backend_preconfigured(tls(Trust::MachineAnd(authority))?)
        .user_agent(user_agent)
        .http1_only()
        // Some servers close a connection after an answer and do not say so: none is used twice.
        .pool_max_idle_per_host(0)
        .redirect(Policy::none())
        .retry(reqwest::retry::never())
        .no_proxy();
    let Some(proxy) = proxy else { return client.build().map_err(|error| why(&error)) };
    let except = NoProxy::from_string(&plain_hosts(&variable(&["NO_PROXY", "no_proxy"]).unwrap_or_default()));
    // Its scheme is looked at only when the client is built.
    Proxy::https(proxy).and_then(|proxy| client.proxy(proxy.no_proxy(except)).build()).map_err(|_| {
        Error::Proxy("is no URL: write http://HOST:PORT, and # / ? in a password as %23 %2F %3F".into())
    })
}

/// `NO_PROXY` without the `*.` and the ports that dockerd takes, and the library would look for in
/// names. A host is then exempt on all ports. Loopback always is: a proxy would take it for its
/// own.
fn plain_hosts(list: &str) -> String {
    let plain = list.split(',').map(str::trim).map(|entry| {
        // For the library it stands for names only.
        if entry == "*" {
            return "*,0.0.0.0/0,::/0";
        }
        let entry = entry.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(entry);
        entry.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(entry, |(host, _)| host)
    });
    plain.chain(["localhost,127.0.0.0/8,::1"]).collect::<Vec<_>>().join(",")
}

/// Asks, and reads an answer of so many bytes at most.
///
/// # Errors
/// Why there is no answer.
pub async fn ask(request: RequestBuilder, most: usize) -> Result<Answer, Error> {
    let mut response = request.send().await.map_err(|error| why(&error))?;
    let mut body = BytesMut::new();
    while let Some(part) = response.chunk().await.map_err(|error| why(&error))? {
        if body.len() + part.len() > most {
            return Err(Error::TooLong(most));
        }
        body.extend_from_slice(&part);
    }
    let headers = std::mem::take(response.headers_mut());
    Ok(Answer { status: response.status(), headers, body: body.freeze() })
}

/// Sends, and reads of the answer only whether it went well.
///
/// # Errors
/// Why there is no answer.
pub async fn tell(request: RequestBuilder) -> Result<StatusCode, Error> {
    Ok(request.send().await.map_err(|error| why(&error))?.status())
}

/// Fields of a form, or of a query.
pub fn form(fields: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

fn why(error: &reqwest::Error) -> Error {
    // The address, which may hold a secret, is in the error itself and not in its causes.
    let causes = std::iter::successors(error.source(), |cause| (**cause).source());
    let causes: Vec<String> = causes.map(ToString::to_string).collect();
    let mut words = causes.last().cloned().unwrap_or_else(|| "the request is none".into());
    // hyper keeps the types of these errors to itself.
    let is = |kind: &str| causes.iter().any(|cause| cause.starts_with(kind));
    if is("tunnel error") {
        return Error::Proxy(match words.trim_start_matches("tunnel error: ") {
            "unsuccessful" => {
                "refuses this host or port, or cannot reach it (NO_PROXY goes around it)".into()
            }
            "proxy authorization required" => "wants a login, or another one".into(),
            words => format!("does not answer: {words}"),
        });
    }
    if is("dns error") && !has_proxy() && variable(&["HTTPS_PROXY", "https_proxy"]).is_some() {
        words += &format!(" (HTTPS_PROXY is not read: set {PROXY})");
    }
    match error.source().and_then(|cause| tls_error(cause, "it may speak plain HTTP")) {
        Some(error) => error,
        None if error.is_connect() => Error::Connect(words),
        None if error.is_timeout() => Error::Connect("it does not answer in time".into()),
        None => Error::Http(words),
    }
}

/// What TLS has against a server, if that is the cause of another library's error. `instead`: what
/// to try where the server speaks no TLS.
pub fn tls_error(error: &(dyn std::error::Error + 'static), instead: &str) -> Option<Error> {
    Some(match of_tls(error)? {
        rustls::Error::InvalidCertificate(why) => Error::Certificate(fault_of(why)),
        rustls::Error::InvalidMessage(_) => Error::NoTls(instead.into()),
        other => Error::NoTls(other.to_string()),
    })
}

/// What is wrong with a certificate, and what helps.
fn fault_of(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "no trusted authority has signed it; --ca FILE names the one that has".into()
        }
        // What `openssl req -x509` makes. rustls passes this error of webpki on without a name.
        CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
            "it is that of an authority (CA:TRUE); give the server one without that, and name who signed \
             it with --ca FILE"
                .into()
        }
        other => other.to_string(),
    }
}

/// The error of TLS in another one. Errors of input and output do not name what they hold as a cause.
fn of_tls<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a rustls::Error> {
    match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        Some(held) => of_tls(held),
        None => error.downcast_ref().or_else(|| of_tls(error.source()?)),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn hosts_are_exempt_from_a_proxy_as_for_dockerd() {
        let plain = super::plain_hosts("*.site.example, registry:5000,*,::1,10.0.0.0/8");
        assert_eq!(plain, ".site.example,registry,*,0.0.0.0/0,::/0,::1,10.0.0.0/8,localhost,127.0.0.0/8,::1");
    }
}
