//! An HTTPS server on loopback that stands in for issuers and authorities in tests.

use std::sync::Arc;

use rcgen::{CertificateParams, KeyPair};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};

/// Answers with what `answer` makes of its own URL, a request's path and its body. Returns the URL
/// and its certificate (PEM).
pub async fn serve(answer: impl Fn(&str, &str, &[u8]) -> String + Send + 'static) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}", listener.local_addr().expect("an address"));
    let key = KeyPair::generate().expect("a key");
    let mut named = CertificateParams::new(["127.0.0.1".to_owned()]).expect("a name");
    named.distinguished_name.push(rcgen::DnType::CommonName, &url);
    let certificate = named.self_signed(&key).expect("a certificate");
    let config = ServerConfig::builder_with_provider(https::provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        );
    let (acceptor, own) = (TlsAcceptor::from(Arc::new(config.expect("a key"))), url.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.expect("a line") > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a number"))];
            stream.read_exact(&mut body).await.expect("a body");
            let text = answer(&own, head.split(' ').nth(1).expect("a path"), &body);
            stream.write_all(text.as_bytes()).await.expect("sent");
            let _ = stream.shutdown().await;
        }
    });
    (url, certificate.pem())
}

/// An answer; each of `headers` ends with CRLF.
pub fn json(status: u16, headers: &str, body: &serde_json::Value) -> String {
    let body = body.to_string();
    format!("HTTP/1.1 {status} -\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}
