//! What registries need beyond a question over HTTPS: plain HTTP where it was declared, and few
//! redirects.

use http::{
    HeaderName, HeaderValue, Method, Uri,
    header::{AUTHORIZATION, LOCATION},
};
use https::{Answer, Client, Error};

/// A list of manifests for many architectures has some ten KiB; registries refuse more than 4 MiB.
const MAX_BODY: usize = 4 << 20;
/// Registries send manifests themselves; some stand behind another name.
const MAX_REDIRECTS: usize = 3;

/// Why there was no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum WireError {
    #[error("{0}; --plain-http is for registries on plain HTTP")]
    NoTls(Error),
    #[error(transparent)]
    NoAnswer(Error),
    #[error("it sends elsewhere more than {MAX_REDIRECTS} times, or to where it may not: {0}")]
    Redirect(String),
    #[error("it sends a login on to {0}, which is not followed")]
    LoginSentOn(String),
}

impl From<Error> for WireError {
    fn from(error: Error) -> Self {
        if matches!(error, Error::NoTls(_)) { Self::NoTls(error) } else { Self::NoAnswer(error) }
    }
}

/// How a registry is connected to.
pub(super) struct Wire {
    client: Client,
    plain: bool,
    /// Another host that the registry redirects to, and the `Authorization` that only this host gets.
    guest: Option<(Uri, String)>,
}

/// An answer, and who gave it.
pub(super) struct Reply {
    pub(super) answer: Answer,
    /// The address on another host that a redirect led to; `None`: the first host answered.
    pub(super) elsewhere: Option<Uri>,
}

impl Wire {
    /// `plain`: the registry was declared so; otherwise nothing is ever sent unencrypted.
    pub(super) fn new(authority: Option<&str>, plain: bool) -> Result<Self, WireError> {
        Ok(Self { client: https::client(authority, crate::USER_AGENT)?, plain, guest: None })
    }

    /// From now on, redirects to the host of this address carry `authorization`.
    pub(super) fn authorize_at(&mut self, address: Uri, authorization: String) {
        self.guest = Some((address, authorization));
    }

    /// Asks, and follows where it is sent. An `Authorization` among `headers` goes to the first host
    /// only; a body, which may hold a login, is never sent on.
    pub(super) async fn exchange(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &[(HeaderName, String)],
        body: Option<String>,
    ) -> Result<Reply, WireError> {
        let mut at = uri.clone();
        for _ in 0..=MAX_REDIRECTS {
            let is_elsewhere = at.authority() != uri.authority();
            let mut request = self.client.request(method.clone(), at.to_string());
            for (name, value) in headers {
                if *name != AUTHORIZATION || !is_elsewhere {
                    request = request.header(name, value);
                }
            }
            if let Some((host, authorization)) = &self.guest
                && is_elsewhere
                && host.authority() == at.authority()
            {
                request = request.header(AUTHORIZATION, authorization);
            }
            let answer = https::ask(request.body(body.clone().unwrap_or_default()), MAX_BODY).await?;
            let moved = answer.status.is_redirection().then(|| answer.headers.get(LOCATION)).flatten();
            let Some(location) = moved else {
                return Ok(Reply { answer, elsewhere: is_elsewhere.then_some(at) });
            };
            at = next(&at, location, self.plain)?;
            if body.is_some() {
                return Err(WireError::LoginSentOn(shown(&at)));
            }
        }
        Err(WireError::Redirect(shown(&at)))
    }
}

/// Where a redirect leads: never from TLS to none, nor anywhere plain unless the registry itself is.
fn next(from: &Uri, location: &HeaderValue, plain: bool) -> Result<Uri, WireError> {
    let text = location.to_str().unwrap_or_default();
    let wrong = || {
        let to = text.parse::<Uri>().ok().filter(|to| to.host().is_some());
        WireError::Redirect(to.map_or_else(|| "what is no address".into(), |to| shown(&to)))
    };
    let to = if text.starts_with('/') && !text.starts_with("//") {
        let (scheme, authority) = (from.scheme_str().unwrap_or("https"), from.authority().ok_or_else(wrong)?);
        format!("{scheme}://{authority}{text}")
    } else {
        text.to_owned()
    };
    let to: Uri = to.parse().map_err(|_| wrong())?;
    let plainly = plain && from.scheme_str() == Some("http") && to.scheme_str() == Some("http");
    if to.scheme_str() == Some("https") || plainly { Ok(to) } else { Err(wrong()) }
}

/// An address without what may be secret in it: a name, a path, a query.
pub(super) fn shown(address: &Uri) -> String {
    format!("{}://{}", address.scheme_str().unwrap_or_default(), address.host().unwrap_or_default())
}
