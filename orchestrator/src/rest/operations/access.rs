//! Tokens, certificates, keys and rights.

use std::time::Duration;

use declaration::operations::{
    CanI, CertificateRequest, CheckPolicies, CreateDeployToken, CreateToken, FinishRotation,
    IssuedCertificate, NewDeployToken, NewToken, NoInput, PolicyCheck, RotateAuthority, SetLoginMethod,
};
use model::{
    access::{
        DEFAULT_LIFE, Verdict,
        deployer::{DeployTokenSpec, DeployVerb},
        identity::JoinRole,
    },
    cluster::Object,
    command::Answer,
    login::LoginMethodSpec,
    request::{ApiError, AuthorityView, KeysView, Request, Response},
};
use pki::{DeploySecret, DeployToken};

use super::{change, not_for_browsers};
use crate::http::{Caller, Refusal, unexpected};

const JOIN_TOKEN_LIFE: Duration = Duration::from_hours(1);
const DEPLOY_TOKEN_LIFE: Duration = Duration::from_hours(30 * 24);
const DEPLOY_VERBS: [DeployVerb; 3] = [DeployVerb::Deploy, DeployVerb::Status, DeployVerb::Logs];

pub(super) async fn create_token(caller: Caller, _: String, input: CreateToken) -> Result<NewToken, Refusal> {
    not_for_browsers(&caller)?;
    let request = Request::CreateToken {
        role: input.role.unwrap_or(JoinRole::Agent),
        ttl: input.ttl.unwrap_or(JOIN_TOKEN_LIFE),
        uses: input.uses.unwrap_or(1),
        node_spec: input.node,
    };
    let Response::Token { text, expires } = caller.ask(request).await? else {
        return Err(unexpected().into());
    };
    Ok(NewToken { token: text, expires })
}

pub(super) async fn create_deploy_token(
    mut caller: Caller,
    _: String,
    input: CreateDeployToken,
) -> Result<NewDeployToken, Refusal> {
    not_for_browsers(&caller)?;
    let CreateDeployToken { name, service, image, stack, team, allow, ttl } = input;
    let authority = caller.authority()?;
    let random = crate::entropy::bytes().map_err(|error| ApiError::internal(error.to_string()))?;
    // A repetition has another secret, so it must be refused and not get the first answer.
    caller.tell_apart(&random);
    let secret = DeploySecret::from_bytes(random);
    let allow = DeployVerb::with_implied(allow.as_deref().unwrap_or(&DEPLOY_VERBS));
    let spec = Box::new(DeployTokenSpec { name, service, image, allow, stack, team });
    let token = Object::DeployToken { spec, ttl: ttl.unwrap_or(DEPLOY_TOKEN_LIFE), digest: secret.digest() };
    let Response::Changed { answer: Answer::DeployToken { id, expires }, .. } =
        caller.ask(Request::put(token)).await?
    else {
        return Err(unexpected().into());
    };
    Ok(NewDeployToken { id, token: DeployToken::new(authority, id, secret).reveal(), expires })
}

pub(super) async fn set_login_method(
    caller: Caller,
    _: String,
    input: SetLoginMethod,
) -> Result<(), Refusal> {
    not_for_browsers(&caller)?;
    let SetLoginMethod { name, provider, rules, life, password } = input;
    let spec = Box::new(LoginMethodSpec { name, provider, rules, life: life.unwrap_or(DEFAULT_LIFE) });
    change(&caller, Request::put(Object::LoginMethod { spec, password })).await
}

pub(super) async fn can_i(
    caller: Caller,
    _: String,
    CanI { verb, object }: CanI,
) -> Result<Verdict, Refusal> {
    Ok(caller.read_state(Request::CanI { verb, object }).await?.try_into()?)
}

pub(super) async fn check_policies(
    caller: Caller,
    _: String,
    input: CheckPolicies,
) -> Result<PolicyCheck, Refusal> {
    let request = Request::CheckPolicies { with: None, ownership: input.ownership };
    Ok(PolicyCheck { items: caller.read_state(request).await?.try_into()? })
}

pub(super) async fn renew_certificate(
    caller: Caller,
    _: String,
    input: CertificateRequest,
) -> Result<IssuedCertificate, Refusal> {
    issue(&caller, Request::RenewCertificate { csr: input.csr, key: None }).await
}

pub(super) async fn certify_user(
    caller: Caller,
    user: String,
    input: CertificateRequest,
) -> Result<IssuedCertificate, Refusal> {
    issue(&caller, Request::CertifyUser { user, csr: input.csr }).await
}

async fn issue(caller: &Caller, request: Request) -> Result<IssuedCertificate, Refusal> {
    not_for_browsers(caller)?;
    match caller.ask(request).await? {
        Response::Joined { certificate, authority, .. } => Ok(IssuedCertificate { certificate, authority }),
        _ => Err(unexpected().into()),
    }
}

pub(super) async fn read_authority(caller: Caller, _: String, _: NoInput) -> Result<AuthorityView, Refusal> {
    Ok(caller.read_state(Request::GetAuthority).await?.try_into()?)
}

pub(super) async fn rotate_authority(
    caller: Caller,
    _: String,
    input: RotateAuthority,
) -> Result<(), Refusal> {
    change(&caller, Request::RotateAuthority { current: input.current, successor: None }).await
}

pub(super) async fn finish_rotation(caller: Caller, _: String, input: FinishRotation) -> Result<(), Refusal> {
    let FinishRotation { current, leave_behind } = input;
    change(&caller, Request::FinishRotation { current, leave_behind }).await
}

pub(super) async fn revoke_init(caller: Caller, _: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::RevokeInitCertificate).await
}

pub(super) async fn read_keys(caller: Caller, _: String, _: NoInput) -> Result<KeysView, Refusal> {
    Ok(caller.read_state(Request::GetKeys).await?.try_into()?)
}

pub(super) async fn rotate_key(caller: Caller, _: String, _: NoInput) -> Result<(), Refusal> {
    change(&caller, Request::RotateKey).await
}
