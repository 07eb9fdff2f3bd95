//! `/distribution`, `/auth`, and the logins to registries that clients send along.
//!
//! A client asks what a tag means before it makes or updates a service, and declares the image by its digest: so a stack that is deployed
//! again gets what was pushed under the same tag since.

use ::http::{HeaderMap, StatusCode};
use axum::{Json, body::Body, extract::Path};
use base64::{
    Engine as _,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use manager_core::{RegistryQuestion, RegistryRefusal, RegistryRequest, RegistryResponse};
use model::{
    access::{Verb, Verdict},
    cluster::ObjectKind,
    registry::{HUB, ImageName, Login, RegistrySpec, Secret, canonical_host, tells_registry},
    request::{ApiError, ClusterStatus, RegistryView, Request},
};
use serde_json::{Value, json};

use super::{
    Answered, Refusal, declaration,
    fields::{Fields, Notes},
    unexpected,
};
use crate::{http::Caller, registry};

/// Clients pad or do not.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// `GET /distribution/{name}/json`
pub async fn inspect(caller: Caller, Path(path): Path<String>, headers: HeaderMap) -> Answered {
    let image = path.strip_suffix("/json").unwrap_or(&path);
    let status = status_for_creator(&caller).await?;
    let unknown =
        || Refusal::new(StatusCode::NOT_FOUND, format!("{image}: {}", model::registry::where_from(image)));
    let name = status.settings.default_registry.complete(image).ok_or_else(unknown)?;
    let name = ImageName::parse(&name).ok_or_else(unknown)?;
    // Clients leave its name out of what they declare then, and that would mean an image of the nodes.
    if name.host == HUB && status.settings.default_registry.host() != Some(HUB) {
        return Err(unknown());
    }
    let registry = to_ask(&caller, &status, name.host, login_at(name.host, image, &headers)).await?;
    let wish =
        RegistryRequest::Digest { repository: name.repository(), reference: name.reference.to_owned() };
    match registry::ask(RegistryQuestion { registry, wish }).await {
        Ok(RegistryResponse::Digest(digest)) => Ok(Json(json!({
            "Descriptor": { "mediaType": "application/vnd.oci.image.index.v1+json", "digest": digest, "size": 0 },
            "Platforms": [],
        }))),
        Ok(_) => Err(unexpected().into()),
        Err(refusal) => Err(Refusal::new(StatusCode::NOT_FOUND, format!("{image}: {refusal}"))),
    }
}

/// `POST /auth`: `docker login` has a login checked, and keeps it itself. Nothing is stored here.
pub async fn log_in(caller: Caller, body: Body) -> Answered {
    let status = status_for_creator(&caller).await?;
    let given = declaration(&caller, body).await?;
    let host = server_of(&given);
    let Some(login) = login_of(&given) else {
        return Err(Refusal::new(StatusCode::BAD_REQUEST, "a name and a password are expected"));
    };
    let registry = to_ask(&caller, &status, &host, Some(login)).await?;
    match registry::ask(RegistryQuestion { registry, wish: RegistryRequest::LogIn }).await {
        Ok(_) => Ok(Json(json!({ "Status": "Login Succeeded", "IdentityToken": "" }))),
        Err(RegistryRefusal::Denied(why)) => {
            Err(Refusal::new(StatusCode::UNAUTHORIZED, format!("{host}: {why}")))
        }
        Err(refusal) => Err(Refusal::new(StatusCode::BAD_GATEWAY, format!("{host}: {refusal}"))),
    }
}

/// The registry that a login is for. Clients write a host or a URL, or nothing for Docker Hub.
fn server_of(given: &Value) -> String {
    let notes = Notes::default();
    let address = Fields::new(given, &notes).text("serveraddress").unwrap_or_else(|| HUB.to_owned());
    let rest = address.split_once("://").map_or(address.as_str(), |(_, rest)| rest);
    canonical_host(rest.split_once('/').map_or(rest, |(host, _)| host)).to_owned()
}

/// Whoever makes no services has no reason to let managers ask others.
async fn status_for_creator(caller: &Caller) -> Result<ClusterStatus, Refusal> {
    let may = Request::CanI { verb: Verb::Create, object: None };
    let may: Verdict = caller.look(may).await?.try_into()?;
    if !may.allowed {
        return Err(Refusal::new(StatusCode::FORBIDDEN, may.reason));
    }
    let status: ClusterStatus = caller.look(Request::GetStatus).await?.try_into()?;
    Ok(status)
}

/// A registry that managers may ask, with the client's login.
async fn to_ask(
    caller: &Caller,
    status: &ClusterStatus,
    host: &str,
    login: Option<Login>,
) -> Result<RegistrySpec, Refusal> {
    let declared = declared(caller, host).await?;
    // What a client names must not send managers anywhere.
    if declared.is_none() && status.settings.default_registry.host() != Some(host) {
        let why = format!("managers ask declared registries only: orchctl registry set {host}");
        return Err(Refusal::new(StatusCode::NOT_FOUND, why));
    }
    Ok(RegistrySpec {
        host: host.to_owned(),
        login,
        authority: declared.as_ref().and_then(|registry| registry.authority.clone()),
        plain_http: declared.is_some_and(|registry| registry.plain_http),
        ..RegistrySpec::default()
    })
}

/// What is to be said of a login that came with a service: nodes pull with the cluster's.
pub async fn unused_login(
    caller: &Caller,
    headers: &HeaderMap,
    image: &str,
) -> Result<Option<String>, ApiError> {
    let Some(host) = ImageName::parse(image).map(|name| name.host).filter(|_| login(headers).is_some())
    else {
        return Ok(None);
    };
    let has_login = declared(caller, host).await?.is_some_and(|registry| registry.login.is_some());
    Ok((!has_login).then(|| {
        format!("the login to {host} has no effect: nodes pull with the cluster's logins and their own; declare it with orchctl registry set {host} --username NAME --password-stdin")
    }))
}

async fn declared(caller: &Caller, host: &str) -> Result<Option<RegistryView>, ApiError> {
    let all: Vec<RegistryView> = caller.look(Request::List(ObjectKind::Registry)).await?.try_into()?;
    Ok(all.into_iter().find(|registry| registry.host.eq_ignore_ascii_case(host)))
}

/// The client's login, if it is meant for the registry that is asked about `image`. With a name that
/// tells no registry, clients send the one that they have at Docker Hub.
fn login_at(host: &str, image: &str, headers: &HeaderMap) -> Option<Login> {
    login(headers).filter(|_| tells_registry(image) || host == HUB)
}

/// `X-Registry-Auth`: JSON in base64; `{}` is no login.
fn login(headers: &HeaderMap) -> Option<Login> {
    let given = BASE64.decode(headers.get("x-registry-auth")?).ok()?;
    let given: Value = serde_json::from_slice(&given).ok()?;
    login_of(&given)
}

fn login_of(given: &Value) -> Option<Login> {
    let notes = Notes::default();
    let given = Fields::new(given, &notes);
    if let Some(token) = given.text("identitytoken") {
        return Some(Login::Token(Secret::new(token)));
    }
    let (username, password) = (given.text("username")?, given.text("password")?);
    Some(Login::Password { username, password: Secret::new(password) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_at_docker_hub_does_not_go_to_the_default_registry() {
        let given = BASE64.encode(r#"{"username":"ann","password":"pw"}"#);
        let headers = [("x-registry-auth".parse().unwrap(), given.parse().unwrap())].into_iter().collect();
        let asked = [("reg.example", "mx/web:1"), ("reg.example", "reg.example/mx/web:1"), (HUB, "mx/web:1")];
        assert_eq!(asked.map(|(host, image)| login_at(host, image, &headers).is_some()), [false, true, true]);
    }

    #[test]
    fn the_registry_of_a_login_is_read_from_a_host_or_a_url() {
        let of = |address: &str| server_of(&json!({ "serveraddress": address }));
        assert_eq!(["", "https://index.docker.io/v1/"].map(of), [HUB; 2]);
        assert_eq!(["reg.example:5000", "https://reg.example:5000/v2/"].map(of), ["reg.example:5000"; 2]);
    }

    #[test]
    fn a_login_is_read_with_and_without_padding_and_an_empty_one_is_none() {
        let login = |text: &str| {
            login(&[("x-registry-auth".parse().unwrap(), text.parse().unwrap())].into_iter().collect())
        };
        let ann = Login::Password { username: "ann".into(), password: Secret::new("pw") };
        assert_eq!(login("eyJ1c2VybmFtZSI6ImFubiIsInBhc3N3b3JkIjoicHcifQ=="), Some(ann.clone()));
        assert_eq!(login("eyJ1c2VybmFtZSI6ImFubiIsInBhc3N3b3JkIjoicHcifQ"), Some(ann));
        assert_eq!(login("e30="), None);
        assert_eq!(login("?"), None);
    }
}
