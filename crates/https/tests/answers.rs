//! Servers that are not as one would like, and what is said of them.

use std::sync::Arc;

use https::{Answer, Error, ask, client};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::{
    ServerConfig,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

/// What a server says to whatever it is asked.
const MOVED: &[u8] =
    b"HTTP/1.1 307 Moved\r\nlocation: https://elsewhere.example/\r\ncontent-length: 5\r\n\r\nthere";

async fn say(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let mut asked = [0; 4096];
    let _ = stream.read(&mut asked).await;
    let _ = stream.write_all(MOVED).await;
    let _ = stream.shutdown().await;
}

/// Asks a server of its own, with TLS or without; `known`: its certificate is declared.
async fn asked(encrypted: bool, known: bool, most: usize) -> Result<Answer, Error> {
    asked_with(named("127.0.0.1"), encrypted, known, most).await
}

fn named(name: &str) -> CertificateParams {
    CertificateParams::new([name.to_owned()]).expect("a name")
}

async fn asked_with(
    of: CertificateParams,
    encrypted: bool,
    known: bool,
    most: usize,
) -> Result<Answer, Error> {
    let key = KeyPair::generate().expect("a key");
    let certificate = of.self_signed(&key).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let config = ServerConfig::builder_with_provider(https::provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)
        .expect("a key");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}/secret", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("somebody");
        if !encrypted {
            return say(stream).await;
        }
        if let Ok(stream) = TlsAcceptor::from(Arc::new(config)).accept(stream).await {
            say(stream).await;
        }
    });
    let authority = certificate.pem();
    let client = client(known.then_some(&*authority), "test").expect("a client");
    ask(client.get(url), most).await
}

#[tokio::test]
async fn redirect_is_an_answer_and_is_not_followed() {
    let answer = asked(true, true, 5).await.expect("an answer");
    assert_eq!((answer.status.as_u16(), &answer.body[..]), (307, &b"there"[..]));
}

#[tokio::test]
async fn what_is_wrong_with_a_server_is_told_apart() {
    assert!(matches!(asked(true, true, 4).await, Err(Error::TooLong(4))));
    let unknown = asked(true, false, 5).await.expect_err("nobody vouches for it");
    assert!(matches!(unknown, Error::Certificate(_)) && unknown.to_string().contains("--ca"), "{unknown}");
    let plain = asked(false, true, 5).await.expect_err("it speaks no TLS");
    assert!(matches!(plain, Error::NoTls(_)), "{plain}");

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    drop(listener);
    let gone = client(None, "test").expect("a client").get(format!("https://{address}/secret"));
    let gone = ask(gone, 5).await.expect_err("nobody is there").to_string();
    assert!(
        gone.starts_with("it cannot be reached: Connection refused") && !gone.contains("secret"),
        "{gone}"
    );
}

#[tokio::test]
async fn a_certificate_that_no_authority_can_help_says_what_is_wrong_with_it() {
    let said = async |of| asked_with(of, true, true, 5).await.expect_err("refused").to_string();
    let misnamed = said(named("other.example")).await;
    assert!(misnamed.contains("other.example") && !misnamed.contains("--ca"), "{misnamed}");
    let mut authority = named("127.0.0.1");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = said(authority).await;
    assert!(authority.contains("CA:TRUE"), "{authority}");
}

#[tokio::test]
async fn a_proxy_is_asked_for_a_tunnel_and_sees_no_request() {
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let heard = std::thread::spawn(move || {
        let mut line = String::new();
        let mut reader = std::io::BufReader::new(proxy.accept().unwrap().0);
        std::io::BufRead::read_line(&mut reader, &mut line).unwrap();
        line
    });
    let client = https::client_through(Some(&url), None, "test").unwrap();
    https::ask(client.get("https://acme.invalid/directory"), 100).await.expect_err("it hangs up");
    // Ends the wait of a proxy that was not asked.
    drop(std::net::TcpStream::connect(url.trim_start_matches("http://")));
    assert_eq!(heard.join().unwrap(), "CONNECT acme.invalid:443 HTTP/1.1\r\n");
}

#[tokio::test]
async fn a_proxy_that_fails_is_named_as_the_cause_without_its_password() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://orch:hunter2@{}", proxy.local_addr().unwrap());
    let client = https::client_through(Some(&url), None, "test").unwrap();
    let said = async || ask(client.get("https://acme.invalid/"), 100).await.unwrap_err().to_string();
    for (status, words) in [(403, "refuses this host"), (407, "wants a login")] {
        let answers = async {
            let mut stream = proxy.accept().await.unwrap().0;
            assert_ne!(stream.read(&mut [0; 1024]).await.unwrap(), 0);
            stream.write_all(format!("HTTP/1.1 {status} No\r\n\r\n").as_bytes()).await.unwrap();
            stream
        };
        let (said, _open) = tokio::join!(said(), answers);
        assert!(said.starts_with(&format!("the proxy of ORCH_HTTPS_PROXY {words}")), "{said}");
    }
    drop(proxy);
    assert!(said().await.contains("ORCH_HTTPS_PROXY does not answer: Connection refused"));
    for mistyped in ["http://orch:hunter#2@proxy:3128", "htp://orch:hunter2@proxy:3128"] {
        let said = https::client_through(Some(mistyped), None, "test").unwrap_err().to_string();
        assert!(said.contains("ORCH_HTTPS_PROXY is no URL") && !said.contains("hunter"), "{said}");
    }
}
