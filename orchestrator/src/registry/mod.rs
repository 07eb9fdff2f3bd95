//! Asks registries of images what the core wants to know, over their HTTP API, version 2.
//!
//! In comes a question with the registry's declaration; out goes a digest, signatures, or why there is none, in words that a person can act
//! on and without the login. Each question is a few requests on connections of their own, within a limit on time, on redirects
//! and on what is read: a registry may be anything.
//!
//! What is needed are a few requests of the API, so this is no published client of the whole.
//!
//! Read in this order: this file, [`wire`], [`challenge`], [`signatures`], [`bundles`].

mod bundles;
mod challenge;
mod signatures;
#[cfg(test)]
mod tests;
mod wire;

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{Method, StatusCode, Uri, header};
use https::Answer;
use manager_core::{
    RegistryAnswer, RegistryQuestion, RegistryRefusal as Refusal, RegistryRequest, RegistryResponse,
};
use model::{
    audit::Digest,
    registry::{HUB, Login, RegistrySpec, is_digest},
};
use serde::Deserialize;

use challenge::Challenge;
use wire::{Reply, Wire, WireError};

/// A question as a whole. The core goes on without an answer earlier; this ends what it left.
const LIMIT: Duration = Duration::from_secs(15);
/// Docker's own registry is not where its images' names say.
const HUB_HOST: &str = "registry-1.docker.io";
/// What every registry answers, whatever images it has.
const GREETING: &str = "/v2/";
/// What is asked for: every kind of manifest, lists of them first, so that one digest serves all architectures.
const MANIFESTS: &str = "application/vnd.oci.image.index.v1+json, \
     application/vnd.docker.distribution.manifest.list.v2+json, application/vnd.oci.image.manifest.v1+json, \
     application/vnd.docker.distribution.manifest.v2+json";

/// Asks.
pub async fn ask(question: RegistryQuestion) -> RegistryAnswer {
    let asked = async {
        let mut session = Session::new(&question.registry)?;
        match &question.wish {
            RegistryRequest::LogIn => session.greet().await.map(|()| RegistryResponse::Accepted),
            RegistryRequest::Digest { repository, reference } => {
                session.digest(repository, reference).await.map(RegistryResponse::Digest)
            }
            RegistryRequest::Signatures { repository, reference } => {
                let digest = session.digest(repository, reference).await?;
                let found = session.signatures(repository, &digest).await?;
                Ok(RegistryResponse::Signatures(digest, found))
            }
        }
    };
    let late = || Refusal::Unreachable(format!("it did not answer within {} s", LIMIT.as_secs()));
    tokio::time::timeout(LIMIT, asked).await.unwrap_or_else(|_elapsed| Err(late()))
}

/// One question's way.
struct Session<'a> {
    spec: &'a RegistrySpec,
    wire: Wire,
    base: String,
    /// What the question is about, unless it is about the login alone.
    repository: Option<String>,
    authorization: Option<String>,
}

impl<'a> Session<'a> {
    fn new(spec: &'a RegistrySpec) -> Result<Self, Refusal> {
        let scheme = if spec.plain_http { "http" } else { "https" };
        let host = if spec.host == HUB { HUB_HOST } else { &spec.host };
        let wire = Wire::new(spec.authority.as_deref(), spec.plain_http).map_err(unreachable)?;
        Ok(Self { spec, wire, base: format!("{scheme}://{host}"), repository: None, authorization: None })
    }

    async fn greet(&mut self) -> Result<(), Refusal> {
        let answer = self.request(Method::GET, GREETING).await?;
        match answer.status {
            StatusCode::OK if values(&answer, "docker-distribution-api-version").next().is_some() => Ok(()),
            StatusCode::OK => is_no_page(&answer),
            // It has offered tokens: `request` refuses every other 401 without a login.
            StatusCode::UNAUTHORIZED if self.spec.login.is_none() => Ok(()),
            status => Err(self.refused(status, &answer)),
        }
    }

    async fn digest(&mut self, repository: &str, reference: &str) -> Result<String, Refusal> {
        self.repository = Some(repository.to_owned());
        let path = format!("/v2/{repository}/manifests/{reference}");
        let head = self.request(Method::HEAD, &path).await?;
        if head.status == StatusCode::OK
            && let Some(digest) = values(&head, "docker-content-digest").next().filter(|text| is_digest(text))
        {
            return Ok(digest.to_owned());
        }
        // Some registries hide an image from strangers, and say only in the greeting how to log in.
        let may_be_hidden = matches!(head.status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN);
        if may_be_hidden && self.spec.login.is_some() && self.authorization.is_none() {
            self.request(Method::GET, GREETING).await?;
        }
        // A refusal without a body does not say whether a registry speaks at all, nor a manifest without a digest what it is.
        let answer = self.request(Method::GET, &path).await?;
        match answer.status {
            StatusCode::OK if is_manifest(&answer.body) => Ok(digest_of(&answer.body)),
            StatusCode::OK => {
                is_no_page(&answer).and(Err(Refusal::Unreachable("its answer is no manifest".into())))
            }
            status => Err(self.refused(status, &answer)),
        }
    }

    /// A request, repeated once with what the registry asks for, and once with what a host asks for
    /// that it redirects to.
    async fn request(&mut self, method: Method, path: &str) -> Result<Answer, Refusal> {
        let uri: Uri = format!("{}{path}", self.base).parse().map_err(|_| no_address(&self.base))?;
        let Reply { answer, elsewhere } = self.send_with_login(&method, &uri).await?;
        let Some(other) = elsewhere.filter(|_| answer.status == StatusCode::UNAUTHORIZED) else {
            return Ok(answer);
        };
        let denied = || {
            let other = wire::shown(&other);
            Refusal::Denied(format!(
                "it redirects to {other}, which asks for a login; logins go to no other host"
            ))
        };
        let bearer =
            values(&answer, "www-authenticate").filter_map(Challenge::parse).find_map(Challenge::bearer);
        let Some(bearer) = bearer else { return Err(denied()) };
        if path == GREETING && self.spec.login.is_none() {
            return Ok(answer);
        }
        // Only the registry itself says where its login goes, so this token is an anonymous one.
        let token = match self.token(&bearer.or_pull(self.repository.as_deref()), None).await {
            Err(Refusal::Denied(_)) => return Err(denied()),
            token => token?,
        };
        self.wire.authorize_at(other.clone(), format!("Bearer {token}"));
        let answer = self.send(&method, &uri).await?.answer;
        if answer.status == StatusCode::UNAUTHORIZED { Err(denied()) } else { Ok(answer) }
    }

    /// Sends, and answers a challenge of the registry itself.
    async fn send_with_login(&mut self, method: &Method, uri: &Uri) -> Result<Reply, Refusal> {
        let reply = self.send(method, uri).await?;
        let is_challenged = reply.answer.status == StatusCode::UNAUTHORIZED && reply.elsewhere.is_none();
        if !is_challenged || self.authorization.is_some() {
            return Ok(reply);
        }
        let Some(challenge) = values(&reply.answer, "www-authenticate").find_map(Challenge::parse) else {
            return Err(Refusal::Denied("it refuses without saying how to log in (401)".into()));
        };
        let authorization = match challenge {
            Challenge::Basic => match &self.spec.login {
                Some(Login::Password { username, password }) => basic(username, password.reveal()),
                Some(Login::Token(_)) => {
                    return Err(Refusal::Denied("it takes a name and a password, no token".into()));
                }
                None => return Err(wants_login()),
            },
            // Quay gives strangers a token for a public image, but none for a greeting.
            Challenge::Bearer(_) if uri.path() == GREETING && self.spec.login.is_none() => return Ok(reply),
            Challenge::Bearer(bearer) => {
                let bearer = bearer.or_pull(self.repository.as_deref());
                format!("Bearer {}", self.token(&bearer, self.spec.login.as_ref()).await?)
            }
        };
        self.authorization = Some(authorization);
        self.send(method, uri).await
    }

    async fn send(&self, method: &Method, uri: &Uri) -> Result<Reply, Refusal> {
        let mut headers = vec![(header::ACCEPT, MANIFESTS.to_owned())];
        headers.extend(self.authorization.clone().map(|value| (header::AUTHORIZATION, value)));
        self.wire.exchange(method, uri, &headers, None).await.map_err(unreachable)
    }

    /// A token for what was asked, from where the registry sends us.
    async fn token(&self, bearer: &challenge::Bearer, login: Option<&Login>) -> Result<String, Refusal> {
        let realm: Uri = bearer.realm.parse().map_err(|_| no_address(&bearer.realm))?;
        if realm.scheme_str() != Some("https") && !self.spec.plain_http {
            let why = format!("it sends logins to {}, which is not encrypted", bearer.realm);
            return Err(Refusal::Denied(why));
        }
        let reply = match login {
            Some(Login::Token(token)) => {
                let form = bearer.form(token.reveal());
                let kind = (header::CONTENT_TYPE, "application/x-www-form-urlencoded".to_owned());
                self.wire.exchange(&Method::POST, &realm, &[kind], Some(form)).await
            }
            login => {
                let uri: Uri = bearer.question().parse().map_err(|_| no_address(&bearer.realm))?;
                let authorization = match login {
                    Some(Login::Password { username, password }) => {
                        vec![(header::AUTHORIZATION, basic(username, password.reveal()))]
                    }
                    Some(Login::Token(_)) | None => Vec::new(),
                };
                self.wire.exchange(&Method::GET, &uri, &authorization, None).await
            }
        };
        let answer = reply.map_err(unreachable)?.answer;
        match answer.status {
            StatusCode::OK => {}
            // It says nothing about any image.
            StatusCode::NOT_FOUND => {
                let host = realm.host().unwrap_or_default();
                return Err(Refusal::Unreachable(format!("{host}, where it has tokens from, answers 404")));
            }
            status => return Err(self.refused(status, &answer)),
        }
        let token: Token = serde_json::from_slice(&answer.body)
            .map_err(|_| Refusal::Unreachable(format!("{} gives no token", bearer.realm)))?;
        let token = token.token.or(token.access_token).filter(|token| !token.is_empty());
        token.ok_or_else(|| Refusal::Denied(format!("{} gives no token", bearer.realm)))
    }

    fn refused(&self, status: StatusCode, answer: &Answer) -> Refusal {
        let said = ErrorBody::of(&answer.body);
        let words = said.as_ref().map_or_else(String::new, |error| format!(": {}", self.words(error)));
        match (status, &self.spec.login) {
            (StatusCode::NOT_FOUND, _) if said.as_ref().is_some_and(ErrorBody::is_missing) => {
                Refusal::Missing(format!("it answers 404{words}"))
            }
            (StatusCode::NOT_FOUND, _) => {
                Refusal::Unreachable("it answers 404 as no registry does: is it one?".into())
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, None) => wants_login(),
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, Some(login)) => {
                let who = match login {
                    Login::Password { username, .. } => format!("of {username}"),
                    Login::Token(_) => "by token".to_owned(),
                };
                Refusal::Denied(format!("it refuses the login {who} ({}{words})", status.as_u16()))
            }
            (StatusCode::TOO_MANY_REQUESTS, _) => Refusal::Unreachable("it was asked too often (429)".into()),
            _ => Refusal::Unreachable(format!("it answers {}{words}", status.as_u16())),
        }
    }

    /// What a registry says, as far as it may be shown: it may repeat what it was sent.
    fn words(&self, error: &ErrorBody) -> String {
        let mut words = error.words();
        for secret in self.secrets() {
            words = words.replace(&secret, "…");
        }
        words.chars().take(MAX_WORDS).collect()
    }

    /// The login's secret in every form in which it is sent, the longest first.
    fn secrets(&self) -> Vec<String> {
        let mut secrets: Vec<String> = match &self.spec.login {
            Some(Login::Password { username, password }) => {
                let password = password.reveal();
                vec![STANDARD.encode(format!("{username}:{password}")), password.to_owned()]
            }
            Some(Login::Token(token)) => {
                let sent = https::form(&[("", token.reveal())]);
                vec![sent.trim_start_matches('=').to_owned(), token.reveal().to_owned()]
            }
            None => Vec::new(),
        };
        let bearer = self.authorization.as_deref().and_then(|value| value.strip_prefix("Bearer "));
        secrets.extend(bearer.map(str::to_owned));
        secrets.retain(|secret| !secret.is_empty());
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        secrets
    }
}

fn wants_login() -> Refusal {
    Refusal::Denied(
        "it asks for a login, and none is declared: orchctl registry set HOST --username … --password-stdin, and its --ca or --plain-http"
            .into(),
    )
}

fn basic(username: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{username}:{password}")))
}

fn unreachable(error: WireError) -> Refusal {
    Refusal::Unreachable(error.to_string())
}

fn no_address(text: &str) -> Refusal {
    Refusal::Unreachable(format!("{text} is no address"))
}

/// Every value of a header that may be there more than once.
fn values<'a>(answer: &'a Answer, name: &str) -> impl Iterator<Item = &'a str> {
    answer.headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok())
}

/// What stands before a registry may answer everything with 200 and a page for people.
fn is_no_page(answer: &Answer) -> Result<(), Refusal> {
    if answer.body.trim_ascii_start().first().is_none_or(|first| *first == b'{') {
        return Ok(());
    }
    Err(Refusal::Unreachable("it answers with a web page, such as one of a login or of maintenance".into()))
}

fn is_manifest(body: &[u8]) -> bool {
    serde_json::from_slice::<serde_json::Value>(body).is_ok_and(|tree| tree.get("schemaVersion").is_some())
}

fn digest_of(body: &[u8]) -> String {
    format!("sha256:{}", Digest::of(body))
}

#[derive(Deserialize)]
struct Token {
    token: Option<String>,
    access_token: Option<String>,
}

/// What a registry says of a refusal.
#[derive(Deserialize)]
struct ErrorBody {
    errors: Vec<OneError>,
}

#[derive(Deserialize)]
struct OneError {
    code: String,
    #[serde(default)]
    message: String,
}

/// What is kept of a registry's words.
const MAX_WORDS: usize = 200;

impl ErrorBody {
    fn of(body: &[u8]) -> Option<Self> {
        serde_json::from_slice(body).ok().filter(|body: &Self| !body.errors.is_empty())
    }

    fn is_missing(&self) -> bool {
        // The last is Quay's, of a tag that was deleted.
        let missing = ["MANIFEST_UNKNOWN", "NAME_UNKNOWN", "NOT_FOUND", "TAG_EXPIRED"];
        self.errors.iter().any(|error| missing.contains(&error.code.as_str()))
    }

    fn words(&self) -> String {
        let first = &self.errors[0];
        let words = if first.message.is_empty() { &first.code } else { &first.message };
        words.chars().filter(|letter| !letter.is_control()).collect()
    }
}
