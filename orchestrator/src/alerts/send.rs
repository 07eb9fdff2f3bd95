//! Sends a message: by HTTPS as JSON or as chats take it, or by mail.

use std::time::Duration;

use lettre::{
    AsyncSmtpTransport, AsyncTransport as _, Message as Mail, Tokio1Executor,
    address::Envelope,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        authentication::Credentials,
        client::{Certificate, Tls, TlsParameters},
        response::Category,
    },
};
use model::{
    alert::{AlertForm, AlertSpec, is_https},
    sealed::Clear,
};
use serde_json::json;

use super::message::Message;

/// For all of it.
pub const LIMIT: Duration = Duration::from_secs(10);
/// Letters of a mail's subject.
const MAX_SUBJECT: usize = 150;

/// Sends it, once. Returns which addresses of a mail were refused, if others took it.
///
/// # Errors
/// Why it was not taken, in words without the secret. Limits on time are the caller's.
pub async fn send(
    spec: &AlertSpec,
    secret: Option<&Clear>,
    message: &Message,
) -> Result<Option<String>, String> {
    let secret = secret.map(|secret| std::str::from_utf8(secret.reveal()).map(str::trim));
    let secret = secret.transpose().map_err(|_| "the value of its secret is no text")?;
    match spec.mail_server() {
        Some(server) => mail(spec, server, secret, message).await,
        None => post(spec, secret, message).await.map(|()| None),
    }
}

async fn post(spec: &AlertSpec, secret: Option<&str>, message: &Message) -> Result<(), String> {
    let (url, token) = if spec.url.is_empty() { (secret, None) } else { (Some(&*spec.url), secret) };
    let url =
        url.filter(|url| is_https(url)).ok_or("the value of its secret is no address: write https://…")?;
    let body = match spec.form {
        AlertForm::Json => json!(message),
        AlertForm::Chat => json!({ "text": chat(&message.text) }),
    };
    let client = https::client(spec.authority.as_deref(), crate::USER_AGENT);
    let request = client.map_err(|error| error.to_string())?.post(url);
    let request = request.header("content-type", "application/json").body(body.to_string());
    let request = match token {
        Some(token) => request.bearer_auth(token),
        None => request,
    };
    let status = https::tell(request).await.map_err(|error| error.to_string())?;
    if status.is_success() { Ok(()) } else { Err(format!("it answers {}", status.as_u16())) }
}

/// What comes out of images and containers must not call a whole channel: neither `@all` nor `<!channel>` is one any more
/// with a space of no width in it.
fn chat(text: &str) -> String {
    text.replace('@', "@\u{200b}").replace('<', "<\u{200b}")
}

async fn mail(
    spec: &AlertSpec,
    (server, is_tls): (String, bool),
    password: Option<&str>,
    message: &Message,
) -> Result<Option<String>, String> {
    let (host, port) = server.rsplit_once(':').ok_or("its address has no port")?;
    let host = host.trim_matches(['[', ']']);
    let port: u16 = port.parse().map_err(|_| "its address has no port")?;
    let mut tls = TlsParameters::builder(host.to_owned());
    if let Some(authority) = &spec.authority {
        tls = tls
            .add_root_certificate(Certificate::from_pem(authority.as_bytes()).map_err(|error| why(&error))?);
    }
    let tls = tls.build().map_err(|error| why(&error))?;
    let tls = match (is_tls, password) {
        (true, _) => Tls::Wrapper(tls),
        (false, Some(_)) => Tls::Required(tls),
        // A site's relay on port 25 may speak no TLS at all.
        (false, None) => Tls::Opportunistic(tls),
    };
    let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
        .port(port)
        .tls(tls)
        .timeout(Some(LIMIT));
    if let Some(password) = password {
        let username = spec.username.as_ref().unwrap_or(&spec.from);
        transport = transport.credentials(Credentials::new(username.clone(), password.to_owned()));
    }
    let (transport, mail) = (transport.build(), written(spec, message)?);
    let (envelope, text) = (mail.envelope(), mail.formatted());
    match transport.send_raw(envelope, &text).await {
        Ok(_) => return Ok(None),
        // One mailbox that is gone or full ends the mail for all.
        Err(error) if error.status().is_some_and(|code| code.category == Category::MailSystem) => {}
        Err(error) => return Err(why(&error)),
    }
    let mut refused = Vec::new();
    for to in envelope.to() {
        let alone = Envelope::new(envelope.from().cloned(), vec![to.clone()]).map_err(|error| why(&error))?;
        refused.extend(
            transport.send_raw(&alone, &text).await.err().map(|error| format!("{to}: {}", why(&error))),
        );
    }
    match refused.len() {
        0 => Ok(None),
        all if all == envelope.to().len() => Err(refused.join("; ")),
        _ => Ok(Some(format!("{}; the others have it", refused.join("; ")))),
    }
}

/// An error with what caused it.
fn why(error: &dyn std::error::Error) -> String {
    let all = std::iter::successors(Some(error), |error| error.source());
    let mut all: Vec<String> = all.map(ToString::to_string).collect();
    // Some say their cause themselves.
    all.dedup_by(|cause, error| error.ends_with(&*cause));
    all.join(": ")
}

fn written(spec: &AlertSpec, message: &Message) -> Result<Mail, String> {
    let mailbox = |text: &String| {
        text.parse::<Mailbox>().map_err(|error| format!("{text:?} is no address of mail: {error}"))
    };
    let subject: String = format!("[Orch] {}", message.summary).chars().take(MAX_SUBJECT).collect();
    let from = mailbox(&spec.from)?;
    let id = format!("<{}.{}@{}>", message.id, message.alert, from.email.domain());
    let mut mail =
        Mail::builder().message_id(Some(id)).from(from).subject(subject.replace(['\r', '\n'], " "));
    for to in &spec.to {
        mail = mail.to(mailbox(to)?);
    }
    mail.header(ContentType::TEXT_PLAIN).body(message.text.clone()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    /// A site's relay, which speaks no TLS: what it was told until the connection ended.
    async fn relay(stream: TcpStream) -> String {
        let mut stream = BufReader::new(stream);
        stream.write_all(b"220 relay\r\n").await.expect("written");
        let (mut told, mut is_data) = (String::new(), false);
        loop {
            let from = told.len();
            if stream.read_line(&mut told).await.expect("text") == 0 {
                return told;
            }
            let answer = match told[from..].trim_end() {
                "." => "250 taken",
                _ if is_data => continue,
                "RCPT TO:<gone@site.example>" => "550 no such user",
                "DATA" => "354 go on",
                "QUIT" => "221 bye",
                _ => "250 well",
            };
            is_data = answer.starts_with("354");
            stream.write_all(format!("{answer}\r\n").as_bytes()).await.expect("written");
        }
    }

    #[tokio::test]
    async fn a_relay_without_tls_gets_the_mail_and_never_a_password() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let spec = AlertSpec {
            url: format!("smtp://{}", listener.local_addr().expect("bound")),
            from: "orch@site.example".into(),
            to: vec!["it@site.example".into()],
            ..AlertSpec::default()
        };
        let message = Message::test("it");
        let password = Clear::new(b"hunter2".to_vec());
        for (secret, is_taken) in [(None, true), (Some(&password), false)] {
            let heard = async { relay(listener.accept().await.expect("a client").0).await };
            let (sent, heard) = tokio::join!(send(&spec, secret, &message), heard);
            assert_eq!(
                (sent.is_ok(), heard.contains("This is a test")),
                (is_taken, is_taken),
                "{sent:?} {heard}"
            );
            assert!(!heard.contains("AUTH"), "{heard}");
        }
    }

    #[tokio::test]
    async fn a_mailbox_that_is_gone_is_named_and_the_others_get_the_mail() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let spec = AlertSpec {
            url: format!("smtp://{}", listener.local_addr().expect("bound")),
            from: "orch@site.example".into(),
            to: vec!["gone@site.example".into(), "it@site.example".into()],
            ..AlertSpec::default()
        };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(relay(stream));
            }
        });
        let refused = "gone@site.example: permanent error (550): no such user; the others have it";
        assert_eq!(send(&spec, None, &Message::test("it")).await, Ok(Some(refused.into())));
    }

    #[test]
    fn a_log_line_calls_nobody_in_a_chat() {
        assert_eq!(chat("mail @all <!channel>"), "mail @\u{200b}all <\u{200b}!channel>");
    }

    #[test]
    fn a_mail_has_the_worst_as_its_subject_and_comes_once_for_the_same_news() {
        let spec = AlertSpec {
            from: "Orch <orch@site.example>".into(),
            to: vec!["it@site.example".into()],
            ..AlertSpec::default()
        };
        let mail = written(&spec, &Message::test("it")).expect("a mail").formatted();
        let mail = String::from_utf8(mail).expect("text");
        for part in [
            "Message-ID: <test-",
            ".it@site.example>\r\n",
            "To: it@site.example\r\n",
            "Subject: [Orch] This is a test",
        ] {
            assert!(mail.contains(part), "{mail}");
        }
        assert!(written(&AlertSpec { to: vec!["it".into()], ..spec }, &Message::test("it")).is_err());
    }
}
