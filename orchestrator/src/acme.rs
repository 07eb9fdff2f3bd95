//! Orders certificates from an authority by ACME (RFC 8555), with the challenge HTTP-01: the authority looks at port 80 of each host for
//! what the nodes answer there in the meantime.

pub mod renewal;

use std::{
    collections::{BTreeSet, HashMap},
    pin::Pin,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AccountCredentials, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, Error,
    ExternalAccountKey, HttpClient, Identifier, NewAccount, NewOrder, OrderStatus, Problem, RetryPolicy,
};
use manager_core::Event;
use model::{
    cluster::sealed::Clear,
    time::ClusterTime,
    traffic::acme::{AcmeSpec, Challenge, Issued, Order, Ordered, Refused},
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use crate::inputs::Input;

/// All of an order. Authorities look several times, some with long pauses.
const LIMIT: Duration = Duration::from_secs(900);
/// One question. Commercial authorities issue while the last one waits.
const ANSWER: Duration = Duration::from_secs(90);
/// Authorities answer with chains of a few KiB.
const MAX_ANSWER: usize = 256 * 1024;
/// How long it is asked whether it has looked, or has issued.
const PATIENCE: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(300)).backoff(1.5);

/// Ours among the fields of an account: the binding with which it was opened.
const KEY_ID: &str = "eab_key_id";
/// Another: the address that the authority was told last.
const EMAIL: &str = "email";

/// Orders that wait until the nodes answer what the authority looks for.
#[derive(Default)]
pub struct Orders(HashMap<u64, oneshot::Sender<()>>);

impl Orders {
    /// Orders a certificate; what comes of it is an input.
    pub fn begin(
        &mut self,
        sockets: &tokio::runtime::Handle,
        job: u64,
        order: Order,
        inputs: mpsc::Sender<Input>,
    ) {
        let (served, serving) = oneshot::channel();
        self.0.retain(|_, waiting| !waiting.is_closed());
        self.0.insert(job, served);
        sockets.spawn(async move {
            let ordered = Box::new(place(&order, Asking { job, inputs: inputs.clone(), serving }).await);
            let _ = inputs.send(Input::Core(Event::CertificateOrdered { job, ordered })).await;
        });
    }

    /// The nodes answer.
    pub fn go_on(&mut self, job: u64) {
        if let Some(waiting) = self.0.remove(&job) {
            let _ = waiting.send(());
        }
    }
}

/// How the nodes come to answer a challenge.
struct Asking {
    job: u64,
    inputs: mpsc::Sender<Input>,
    serving: oneshot::Receiver<()>,
}

impl Asking {
    async fn serve(self, challenges: Vec<Challenge>) -> Result<(), Error> {
        let event = Event::Challenged { job: self.job, challenges };
        let _ = self.inputs.send(Input::Core(event)).await;
        self.serving.await.map_err(|_| "this manager does not lead any more".into())
    }
}

async fn place(order: &Order, asking: Asking) -> Ordered {
    let mut account = None;
    let issued = timeout(LIMIT, issue(order, &mut account, asking)).await;
    let outcome = issued.unwrap_or(Err(Error::Timeout(None))).map_err(|error| match &error {
        Error::Api(problem) => Refused { why: words(problem), too_often: is(problem, "rateLimited") },
        Error::Timeout(_) => Refused { why: "it has not come to an end in time".into(), too_often: false },
        Error::Json(_) => Refused { why: "its answer is none of ACME".into(), too_often: false },
        other => Refused { why: other.to_string(), too_often: false },
    });
    Ordered { account, outcome }
}

async fn issue(order: &Order, fresh: &mut Option<Clear>, asking: Asking) -> Result<Issued, Error> {
    let hosts: Vec<Identifier> = order.hosts.iter().cloned().map(Identifier::Dns).collect();
    let wanted = NewOrder::new(&hosts);
    let client = client(&order.authority).await?;
    check_address(&order.authority.directory)?;
    let http = || Box::new(Http(client.clone()));
    let mut placed = match known(order, fresh, http()).await? {
        Some(account) => match renew(&account, &hosts, order.replaces.as_ref()).await {
            // It has forgotten everything, as one that was set up anew; or it has revoked the account.
            Err(Error::Api(problem))
                if is(&problem, "accountDoesNotExist") || is(&problem, "unauthorized") =>
            {
                open(order, fresh, http()).await?.new_order(&wanted).await?
            }
            placed => placed?,
        },
        None => open(order, fresh, http()).await?.new_order(&wanted).await?,
    };
    // The rest may take minutes. A next leader could not open another account where the authority
    // takes a binding only once.
    if let Some(account) = fresh.take() {
        let event = Event::AccountOpened { authority: order.authority.name.clone(), account };
        let _ = asking.inputs.send(Input::Core(event)).await;
    }
    let mut challenges = Vec::new();
    let mut hosts = placed.authorizations();
    while let Some(host) = hosts.next().await {
        let mut host = host?;
        if host.status == AuthorizationStatus::Pending {
            let challenge = host.challenge(ChallengeType::Http01).ok_or("the challenge http-01")?;
            let answer = challenge.key_authorization().as_str().to_owned();
            challenges.push(Challenge { token: challenge.token.clone(), answer });
        }
    }
    if !challenges.is_empty() {
        asking.serve(challenges).await?;
        let mut hosts = placed.authorizations();
        while let Some(host) = hosts.next().await {
            let mut host = host?;
            if host.status == AuthorizationStatus::Pending {
                host.challenge(ChallengeType::Http01).ok_or("the challenge http-01")?.set_ready().await?;
            }
        }
    }
    if placed.poll_ready(&PATIENCE).await? != OrderStatus::Ready {
        return Err(refusal(&mut placed).await);
    }
    let (key, request) = signing_request(&order.hosts).map_err(|error| Error::Other(error.into()))?;
    placed.finalize_csr(&request).await?;
    let chain = placed.poll_certificate(&PATIENCE).await?;
    let unreadable = |_| Error::Str("a certificate that can be read");
    let leaf = CertificateDer::from_pem_slice(chain.as_bytes()).map_err(|_| Error::Str("a certificate"))?;
    let validity = pki::validity(&leaf).map_err(unreadable)?;
    let life = Duration::from_micros(validity.not_after.0.saturating_sub(validity.not_before.0));
    let value = Clear::new(format!("{}\n{key}", chain.trim_end()));
    Ok(Issued { value, life, ends: ClusterTime(validity.not_after.0) })
}

/// Places an order that names the certificate it replaces, which may exempt it from rate limits.
async fn renew(
    account: &Account,
    hosts: &[Identifier],
    old: Option<&Clear>,
) -> Result<instant_acme::Order, Error> {
    if let Some(id) = old.and_then(renewal::id_of) {
        match account.new_order(&NewOrder::new(hosts).replaces(id)).await {
            Ok(placed) => return Ok(placed),
            Err(Error::Api(problem)) if is(&problem, "rateLimited") => return Err(Error::Api(problem)),
            // The authority lacks the extension, did not issue it to this account, or counts it as replaced.
            Err(error) => tracing::debug!(%error, "ordering without naming the previous certificate"),
        }
    }
    account.new_order(&NewOrder::new(hosts)).await
}

/// A new private key (PEM), and the request for its certificate (DER).
///
/// The library would choose P-384. Nodes sign each new connection with this key, which costs
/// several times as much with that curve.
fn signing_request(hosts: &BTreeSet<String>) -> Result<(String, Vec<u8>), rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut wanted = CertificateParams::new(Vec::from_iter(hosts.iter().cloned()))?;
    wanted.distinguished_name = DistinguishedName::new();
    Ok((key.serialize_pem(), wanted.serialize_request(&key)?.der().to_vec()))
}

/// The account that an earlier order opened, if it is one of this directory; with the address
/// that is declared now.
async fn known(
    order: &Order,
    fresh: &mut Option<Clear>,
    http: Box<dyn HttpClient>,
) -> Result<Option<Account>, Error> {
    let (directory, key_id) = (&order.authority.directory, order.authority.key_id.as_deref());
    let kept = order.account.as_ref().and_then(|kept| serde_json::from_slice(kept.reveal()).ok());
    let Some(mut kept) = kept.filter(|kept| is_account_at(kept, directory, key_id)) else { return Ok(None) };
    if kept[KEY_ID].is_null() && key_id.is_some() {
        kept[KEY_ID] = key_id.into();
        *fresh = Some(Clear::new(serde_json::to_vec(&kept)?));
    }
    let Ok(credentials) = serde_json::from_slice::<AccountCredentials>(&serde_json::to_vec(&kept)?) else {
        return Ok(None);
    };
    let account = Account::builder_with_http(http).from_credentials(credentials).await?;
    if kept[EMAIL].as_str() != order.authority.email.as_deref() {
        match account.update_contacts(mailto(order).as_deref().as_slice()).await {
            Ok(()) => {
                kept[EMAIL] = order.authority.email.clone().into();
                *fresh = Some(Clear::new(serde_json::to_vec(&kept)?));
            }
            // That must cost no certificate. The next order tries again.
            Err(error) => {
                tracing::warn!(authority = order.authority.name, %error, "the account keeps its old email");
            }
        }
    }
    Ok(Some(account))
}

fn mailto(order: &Order) -> Option<String> {
    order.authority.email.as_ref().map(|email| format!("mailto:{email}"))
}

/// One directory may serve many customers, each by a binding of its own. An account that does not
/// say its binding is taken for that of the present one: some authorities take a key only once.
fn is_account_at(account: &serde_json::Value, directory: &str, key_id: Option<&str>) -> bool {
    let is_other = account[KEY_ID].as_str().zip(key_id).is_some_and(|(had, has)| had != has);
    account["directory"] == directory && !is_other
}

async fn open(order: &Order, fresh: &mut Option<Clear>, http: Box<dyn HttpClient>) -> Result<Account, Error> {
    let authority = &order.authority;
    let binding = match (&authority.key_id, &order.key) {
        (Some(id), Some(key)) => {
            let text = String::from_utf8_lossy(key.reveal());
            let key = BASE64_URL_SAFE_NO_PAD.decode(text.trim().trim_end_matches('='));
            let key =
                key.map_err(|_| Error::Other("the key of its account binding is not base64url".into()))?;
            Some(ExternalAccountKey::new(id.clone(), &key))
        }
        _ => None,
    };
    let email = mailto(order);
    let contact: Vec<&str> = email.as_deref().into_iter().collect();
    let account =
        NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
    let builder = Account::builder_with_http(http);
    let (account, credentials) =
        builder.create(&account, authority.directory.clone(), binding.as_ref()).await?;
    let mut kept = serde_json::to_value(&credentials)?;
    kept[KEY_ID] = authority.key_id.clone().into();
    kept[EMAIL] = authority.email.clone().into();
    *fresh = Some(Clear::new(serde_json::to_vec(&kept)?));
    Ok(account)
}

/// Why an order came to nothing: what the authority found at one of the hosts.
async fn refusal(placed: &mut instant_acme::Order) -> Error {
    let mut hosts = placed.authorizations();
    while let Some(Ok(mut host)) = hosts.next().await {
        if host.refresh().await.is_ok()
            && let Some(problem) = host.challenges.iter().find_map(|challenge| challenge.error.clone())
        {
            return Error::Api(problem);
        }
    }
    Error::Other("it refuses the order and does not say why".into())
}

fn is(problem: &Problem, kind: &str) -> bool {
    problem.r#type.as_deref().and_then(|kind| kind.rsplit(':').next()) == Some(kind)
}

fn words(problem: &Problem) -> String {
    let kind = problem.r#type.as_deref().and_then(|kind| kind.rsplit(':').next());
    let said = [problem.detail.clone(), kind.map(|kind| format!("({kind})"))];
    let more = problem.subproblems.iter().filter_map(|one| one.detail.clone());
    let text = said.into_iter().flatten().chain(more).collect::<Vec<_>>().join(" ");
    // It is kept in the cluster's record, and shown in one line.
    text.chars().filter(|letter| !letter.is_control()).take(400).collect()
}

/// The library's questions by our own client, which has the project's one TLS.
struct Http(https::Client);

/// Building one reads the machine's certificates, which must not hold up the threads that carry heartbeats.
async fn client(authority: &AcmeSpec) -> Result<https::Client, Error> {
    let agent = concat!("orch-manager/", env!("CARGO_PKG_VERSION"));
    let trusted = authority.authority.clone();
    let built = tokio::task::spawn_blocking(move || https::client(trusted.as_deref(), agent));
    built.await.map_err(|error| Error::Other(error.into()))?.map_err(|error| Error::Other(error.into()))
}

/// The library panics on a directory or `newNonce` that is no URI, and a panic ends the manager.
fn check_address(address: &str) -> Result<(), Error> {
    let wrong = |_| Error::Other("an address of its directory is malformed".into());
    address.parse::<http::Uri>().map(drop).map_err(wrong)
}

impl HttpClient for Http {
    fn request(
        &self,
        request: http::Request<BodyWrapper<bytes::Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await.map(|body| body.to_bytes());
            let request = client.request(head.method, head.uri.to_string()).headers(head.headers).body(body);
            let answer = https::ask(request.timeout(ANSWER), MAX_ANSWER).await;
            let answer = answer.map_err(|error| Error::Other(error.into()))?;
            if let Ok(directory) = serde_json::from_slice::<serde_json::Value>(&answer.body)
                && let Some(address) = directory["newNonce"].as_str()
            {
                check_address(address)?;
            }
            let mut response = http::Response::new(Full::new(answer.body));
            (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
            Ok(response.into())
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        process::Command,
        sync::{Arc, Mutex},
    };

    use serde_json::{Value, json};

    use super::*;
    use crate::stand_in;

    /// An authority with one answer for everything, which notes what it is told.
    #[derive(Clone, Default)]
    struct Agreeing(Arc<Mutex<Vec<Value>>>);

    impl HttpClient for Agreeing {
        fn request(
            &self,
            request: http::Request<BodyWrapper<bytes::Bytes>>,
        ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
            let told = self.0.clone();
            Box::pin(async move {
                let body = request.into_body().collect().await.expect("a body").to_bytes();
                if let Ok(signed) = serde_json::from_slice::<Value>(&body) {
                    let payload =
                        BASE64_URL_SAFE_NO_PAD.decode(signed["payload"].as_str().expect("a payload"));
                    let payload: Value = serde_json::from_slice(&payload.expect("base64url"))?;
                    told.lock().expect("no panic").push(payload);
                }
                let at = "https://ca";
                let answer = json!({ "newNonce": at, "newAccount": at, "newOrder": at, "status": "valid" });
                let body = Full::new(bytes::Bytes::from(answer.to_string()));
                let response = http::Response::builder().header("replay-nonce", "1").body(body);
                Ok(BytesResponse::from(response.expect("an answer")))
            })
        }
    }

    #[tokio::test]
    async fn another_email_is_told_to_the_authority_once() {
        let (_, key) = instant_acme::Key::generate_pkcs8().expect("a key");
        let key = BASE64_URL_SAFE_NO_PAD.encode(key.secret_pkcs8_der());
        let kept =
            json!({ "id": "https://ca/1", "key_pkcs8": key, "directory": "https://ca", EMAIL: "a@site" });
        let (directory, email) = ("https://ca".into(), Some("b@site".into()));
        let authority = AcmeSpec { directory, email, ..AcmeSpec::default() };
        let account = Some(Clear::new(kept.to_string()));
        let mut order =
            Order { authority, key: None, account, hosts: ["web.site".to_owned()].into(), replaces: None };
        let asked = Agreeing::default();
        for _ in 0..2 {
            let mut fresh = None;
            assert!(known(&order, &mut fresh, Box::new(asked.clone())).await.expect("answers").is_some());
            order.account = fresh.or(order.account);
        }
        assert_eq!(*asked.0.lock().expect("no panic"), [json!({ "contact": ["mailto:b@site"] })]);
    }

    #[test]
    fn another_binding_opens_another_account() {
        let is_kept = |had: Option<&str>, has| {
            is_account_at(&serde_json::json!({ "directory": "https://ca", KEY_ID: had }), "https://ca", has)
        };
        assert!(is_kept(Some("a"), Some("a")) && is_kept(None, Some("b")) && is_kept(Some("a"), None));
        assert!(!is_kept(Some("a"), Some("b")));
    }

    #[tokio::test]
    async fn renewal_names_the_old_certificate_and_goes_on_if_that_is_refused() {
        let (tell, told) = std::sync::mpsc::channel();
        let (directory, trusted) = stand_in::serve(move |own, path, body| {
            let nonce = "replay-nonce: 1\r\n";
            if path != "/order" {
                let order = format!("{own}/order");
                let all =
                    json!({ "newNonce": own, "newAccount": own, "newOrder": order, "renewalInfo": own });
                return stand_in::json(200, nonce, &all);
            }
            let signed: Value = serde_json::from_slice(body).expect("JSON");
            let payload = BASE64_URL_SAFE_NO_PAD.decode(signed["payload"].as_str().expect("a payload"));
            let payload: Value = serde_json::from_slice(&payload.expect("base64url")).expect("JSON");
            tell.send(payload["replaces"].clone()).expect("heard");
            let kind = if payload["replaces"].is_null() { "rateLimited" } else { "alreadyReplaced" };
            stand_in::json(409, nonce, &json!({ "type": format!("urn:ietf:params:acme:error:{kind}") }))
        })
        .await;
        let (_, key) = instant_acme::Key::generate_pkcs8().expect("a key");
        let key = BASE64_URL_SAFE_NO_PAD.encode(key.secret_pkcs8_der());
        let kept = json!({ "id": directory, "key_pkcs8": key, "directory": directory });
        let order = Order {
            authority: AcmeSpec { directory, authority: Some(trusted), ..AcmeSpec::default() },
            key: None,
            account: Some(Clear::new(kept.to_string())),
            hosts: ["web.site".to_owned()].into(),
            replaces: Some(renewal::tests::certificate()),
        };
        let asking = Asking { job: 1, inputs: mpsc::channel(1).0, serving: oneshot::channel().1 };
        let refused = place(&order, asking).await.outcome.expect_err("refused");
        assert!(refused.too_often, "{refused:?}");
        assert_eq!(told.try_iter().collect::<Vec<_>>(), [json!(renewal::tests::ID), Value::Null]);
    }

    #[tokio::test]
    async fn malformed_address_in_a_directory_fails_the_order() {
        let all = |own: &str| json!({ "newNonce": "no address", "newAccount": own, "newOrder": own });
        let (directory, trusted) = stand_in::serve(move |own, _, _| stand_in::json(200, "", &all(own))).await;
        let authority = AcmeSpec { directory, authority: Some(trusted), ..AcmeSpec::default() };
        let order = Order { authority, key: None, account: None, hosts: BTreeSet::new(), replaces: None };
        let asking = Asking { job: 1, inputs: mpsc::channel(1).0, serving: oneshot::channel().1 };
        let refused = place(&order, asking).await.outcome.expect_err("refused");
        assert!(refused.why.contains("malformed"), "{refused:?}");
    }

    /// Runs itself again with a pipe for the machine's certificates, which only the runtime's one thread ends.
    #[tokio::test]
    async fn order_that_waits_for_the_machines_certificates_blocks_no_other_task() {
        const PIPE: &str = "ORCH_TEST_CERTIFICATE_PIPE";
        let Some(pipe) = std::env::var_os(PIPE) else {
            let directory = tempfile::tempdir().expect("a directory");
            let pipe = directory.path().join("certificates");
            assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo").success());
            let mut again = Command::new("timeout");
            again.arg("60").arg(std::env::current_exe().expect("this program"));
            again
                .arg("order_that_waits_for_the_machines_certificates")
                .env(PIPE, &pipe)
                .env("SSL_CERT_FILE", &pipe);
            let output = again.output().expect("it runs");
            assert!(output.status.success(), "{output:?}");
            return;
        };
        let authority = AcmeSpec::default();
        let order = Order { authority, key: None, account: None, hosts: BTreeSet::new(), replaces: None };
        let (inputs, mut ended) = mpsc::channel(1);
        Orders::default().begin(&tokio::runtime::Handle::current(), 1, order, inputs);
        tokio::time::sleep(Duration::from_millis(10)).await;
        std::fs::write(pipe, "").expect("written");
        assert!(ended.recv().await.is_some());
    }
}
