//! Sends a message: by HTTPS as JSON or as chats take it, or by mail.

use std::time::Duration;

use lettre::{
    Address, Message as Mail,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        Error as SmtpError,
        authentication::{Credentials, DEFAULT_MECHANISMS},
        client::{AsyncSmtpConnection, Certificate, TlsParameters},
        commands,
        extension::ClientId,
    },
};
use model::cluster::{
    alert::{AlertForm, AlertSpec, MailSecurity, is_https, mailbox},
    sealed::Clear,
};
use serde_json::json;

use super::{chat, message::Message};

/// For a request to a chat or a program.
const POST_LIMIT: Duration = Duration::from_secs(10);
/// For a mail: relays pause before their greeting, and scan before they say that they have it.
const MAIL_LIMIT: Duration = Duration::from_secs(30);
/// For each address of a mail server's name.
const CONNECT_LIMIT: Duration = Duration::from_secs(4);
/// The mail is taken by then, whatever the server says to our end.
const QUIT_LIMIT: Duration = Duration::from_secs(1);
/// Letters of a mail's subject.
const MAX_SUBJECT: usize = 150;

/// A recipient that a mail server did not take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    pub to: Address,
    /// The server's words, after the address.
    pub why: String,
    /// It may be taken later, as after greylisting.
    pub is_transient: bool,
}

/// Who did not get a message.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Sent {
    pub refused: Vec<Refused>,
    /// Others got it.
    pub is_taken: bool,
}

/// Refusals in one line.
pub fn words<'a>(refused: impl IntoIterator<Item = &'a Refused>) -> String {
    refused.into_iter().map(|refused| &*refused.why).collect::<Vec<_>>().join("; ")
}

/// How long the receiver of an alert has for a message.
pub fn limit(spec: &AlertSpec) -> Duration {
    if spec.mail_server().is_some() { MAIL_LIMIT } else { POST_LIMIT }
}

/// Which of a mail's recipients it is sent to.
#[derive(Debug, Clone, Copy)]
pub enum Recipients<'a> {
    Only(&'a [Refused]),
    AllBut(&'a [Refused]),
}

impl Recipients<'_> {
    pub const ALL: Self = Self::AllBut(&[]);

    pub fn include(self, to: &Address) -> bool {
        match self {
            Self::Only(these) => these.iter().any(|one| one.to == *to),
            Self::AllBut(these) => these.iter().all(|one| one.to != *to),
        }
    }
}

/// Sends it, once.
///
/// # Errors
/// Why it was not taken, in words without the secret. Limits on time are the caller's.
pub async fn send(
    spec: &AlertSpec,
    secret: Option<&Clear>,
    message: &Message,
    recipients: Recipients<'_>,
) -> Result<Sent, String> {
    let secret = secret.map(|secret| std::str::from_utf8(secret.reveal()).map(str::trim));
    let secret = secret.transpose().map_err(|_| "the value of its secret is no text")?;
    let Some(server) = spec.mail_server() else {
        return post(spec, secret, message).await.map(|()| Sent { is_taken: true, ..Sent::default() });
    };
    let mail = written(spec, message)?;
    let mut server = connect(spec, server, secret).await?;
    let sent = hand_over(&mut server, &mail, recipients).await.map_err(|error| why(&error))?;
    drop(tokio::time::timeout(QUIT_LIMIT, server.quit()).await);
    Ok(sent)
}

async fn post(spec: &AlertSpec, secret: Option<&str>, message: &Message) -> Result<(), String> {
    let (url, token) = if spec.url.is_empty() { (secret, None) } else { (Some(&*spec.url), secret) };
    let url =
        url.filter(|url| is_https(url)).ok_or("the value of its secret is no address: write https://…")?;
    if token.is_some_and(|token| token.contains(char::is_control)) {
        return Err("the value of its secret is no token: it has more than one line".into());
    }
    let bodies = match spec.form {
        AlertForm::Json => vec![json!(message)],
        AlertForm::Chat => chat::posts(&message.text),
    };
    let client =
        https::client(spec.authority.as_deref(), crate::USER_AGENT).map_err(|error| error.to_string())?;
    for body in bodies {
        let request = client.post(url).header("content-type", "application/json").body(body.to_string());
        let request = match token {
            Some(token) => request.bearer_auth(token),
            None => request,
        };
        let status = https::tell(request).await.map_err(|error| error.to_string())?;
        if !status.is_success() {
            return Err(format!("it answers {}", status.as_u16()));
        }
    }
    Ok(())
}

async fn connect(
    spec: &AlertSpec,
    (server, security): (String, MailSecurity),
    password: Option<&str>,
) -> Result<AsyncSmtpConnection, String> {
    let (host, port) = server.rsplit_once(':').ok_or("its address has no port")?;
    let host = host.trim_matches(['[', ']']);
    let port: u16 = port.parse().map_err(|_| "its address has no port")?;
    let mut tls = TlsParameters::builder(host.to_owned());
    if let Some(authority) = &spec.authority {
        tls = tls
            .add_root_certificate(Certificate::from_pem(authority.as_bytes()).map_err(|error| why(&error))?);
    }
    let is_tls = security == MailSecurity::Tls;
    let is_optional = security == MailSecurity::Insecure && password.is_none();
    let tls = tls
        .dangerous_accept_invalid_certs(is_optional)
        .dangerous_accept_invalid_hostnames(is_optional)
        .build()
        .map_err(|error| why(&error))?;
    let mut is_starting_tls = false;
    let connecting = async {
        let (name, at_once) = (ClientId::Domain(own_name(&spec.from)), is_tls.then(|| tls.clone()));
        let dial =
            |tls| AsyncSmtpConnection::connect_tokio1((host, port), Some(CONNECT_LIMIT), &name, tls, None);
        let mut server = dial(at_once).await?;
        if !is_tls && (server.can_starttls() || !is_optional) {
            is_starting_tls = !is_optional;
            match server.starttls(tls, &name).await {
                Err(_) if is_optional => server = dial(None).await?,
                started => started?,
            }
        }
        if let Some(password) = password {
            let username = spec.username.as_ref().unwrap_or(&spec.from);
            server.auth(DEFAULT_MECHANISMS, &Credentials::new(username.clone(), password.to_owned())).await?;
        }
        Ok::<_, SmtpError>(server)
    };
    connecting.await.map_err(|error| {
        let of_tls = https::tls_error(&error, "write smtp:// for a port with STARTTLS");
        let cause = of_tls.map_or_else(|| why(&error), |error| error.to_string());
        if is_starting_tls && password.is_none() {
            return format!(
                "STARTTLS failed: {cause}; name the server's authority with --ca, or write smtp+insecure:// to allow clear text"
            );
        }
        cause
    })
}

/// The name to greet with. Some servers hang up on an address, or on a name without a domain.
fn own_name(from: &str) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let domain = mailbox(from).1.split_once('@').filter(|_| !host.contains('.'));
    domain.map_or(host, |(_, domain)| domain.to_owned())
}

/// One transaction for all recipients. The library's own ends at the first one that is refused.
async fn hand_over(
    server: &mut AsyncSmtpConnection,
    mail: &Mail,
    recipients: Recipients<'_>,
) -> Result<Sent, SmtpError> {
    let (envelope, mut taken, mut refused) = (mail.envelope(), Vec::new(), Vec::new());
    let refusal = |to: &Address, error: &SmtpError| Refused {
        to: to.clone(),
        why: format!("{to}: {}", why(error)),
        is_transient: error.is_transient(),
    };
    server.command(commands::Mail::new(envelope.from().cloned(), Vec::new())).await?;
    for to in envelope.to().iter().filter(|to| recipients.include(to)) {
        match server.command(commands::Rcpt::new(to.clone(), Vec::new())).await {
            Ok(_) => taken.push(to),
            Err(error) if error.status().is_some() => refused.push(refusal(to, &error)),
            Err(error) => return Err(error),
        }
    }
    if !taken.is_empty() {
        let data = async {
            server.command(commands::Data).await?;
            server.message(&mail.formatted()).await
        };
        match data.await {
            Ok(_) => {}
            // As by a filter of contents: another try would not help.
            Err(error) if error.is_permanent() => {
                refused.extend(taken.drain(..).map(|to| refusal(to, &error)))
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Sent { refused, is_taken: !taken.is_empty() })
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
        let (name, address) = mailbox(text);
        let address = address.parse().map_err(|error| format!("{text:?} is no address of mail: {error}"))?;
        Ok::<_, String>(Mailbox::new((!name.is_empty()).then(|| name.to_owned()), address))
    };
    // The count at its end tells an outage of many from that of one.
    let count = message.summary.rfind(" (and ").filter(|_| message.summary.ends_with(" more)"));
    let (first, count) = message.summary.split_at(count.unwrap_or(message.summary.len()));
    let subject = format!("[Orch] {first}").chars().take(MAX_SUBJECT).collect::<String>() + count;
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

    /// A site's relay, which speaks no TLS although it may offer it: what it was told until the
    /// connection ended.
    async fn relay(stream: TcpStream, offers_tls: bool) -> String {
        let mut stream = BufReader::new(stream);
        stream.write_all(b"220 relay\r\n").await.expect("written");
        let (mut told, mut is_data) = (String::new(), false);
        loop {
            let from = told.len();
            if stream.read_line(&mut told).await.expect("text") == 0 {
                return told;
            }
            let answer = match told[from..].trim_end() {
                "." if told.contains("RCPT TO:<filtered@") => "554 not wanted",
                "." => "250 taken",
                _ if is_data => continue,
                "RCPT TO:<gone@site.example>" => "550 no such user",
                "RCPT TO:<short@localhost>" => "504 need a full address",
                "RCPT TO:<grey@site.example>" => "450 greylisted",
                line if offers_tls && line.starts_with("EHLO") => "250-relay\r\n250 STARTTLS",
                "STARTTLS" => "454 no certificate",
                "DATA" => "354 go on",
                "QUIT" => "221 bye",
                _ => "250 well",
            };
            is_data = answer.starts_with("354");
            stream.write_all(format!("{answer}\r\n").as_bytes()).await.expect("written");
        }
    }

    #[tokio::test]
    async fn an_insecure_relay_gets_the_mail_and_never_a_password() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let spec = AlertSpec {
            url: format!("smtp+insecure://{}", listener.local_addr().expect("bound")),
            from: "orch@site.example".into(),
            to: vec!["it@site.example".into()],
            ..AlertSpec::default()
        };
        let message = Message::test("it");
        let password = Clear::new(b"hunter2".to_vec());
        for (secret, is_taken) in [(None, true), (Some(&password), false)] {
            let heard = async { relay(listener.accept().await.expect("a client").0, false).await };
            let (sent, heard) = tokio::join!(send(&spec, secret, &message, Recipients::ALL), heard);
            assert_eq!(
                (sent.is_ok(), heard.contains("This is a test")),
                (is_taken, is_taken),
                "{sent:?} {heard}"
            );
            assert!(!heard.contains("AUTH"), "{heard}");
            assert_eq!(heard.contains("MIME-Version: 1.0"), is_taken, "{heard}");
        }
        let spec = AlertSpec { url: spec.url.replace("smtp+insecure:", "smtps:"), ..spec };
        let greeted = async {
            let mut stream = listener.accept().await.expect("a client").0;
            stream.write_all(b"220 relay\r\n").await.map(|()| stream)
        };
        let (sent, _open) = tokio::join!(send(&spec, None, &message, Recipients::ALL), greeted);
        assert!(format!("{sent:?}").contains("write smtp:// for a port with STARTTLS"), "{sent:?}");
    }

    #[tokio::test]
    async fn mail_goes_in_clear_text_only_where_that_is_declared() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut spec = AlertSpec {
            url: format!("smtp+insecure://{}", listener.local_addr().expect("bound")),
            from: "orch@site.example".into(),
            to: vec!["it@site.example".into()],
            ..AlertSpec::default()
        };
        let message = Message::test("it");
        let heard = async |offers_tls| relay(listener.accept().await.expect("a client").0, offers_tls).await;
        let twice = async { heard(true).await + &heard(true).await };
        let (sent, told) = tokio::join!(send(&spec, None, &message, Recipients::ALL), twice);
        assert!(sent.is_ok() && told.contains("This is a test"), "{sent:?} {told}");

        spec.url = spec.url.replace("+insecure", "");
        for offers_tls in [true, false] {
            let (sent, told) = tokio::join!(send(&spec, None, &message, Recipients::ALL), heard(offers_tls));
            assert!(
                sent.expect_err("no TLS").contains("smtp+insecure://") && !told.contains("MAIL"),
                "{told}"
            );
        }
    }

    #[tokio::test]
    async fn recipients_that_are_refused_are_named_and_the_others_get_one_mail() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let to = ["gone@site.example", "short@localhost", "grey@site.example", "it@site.example"];
        let spec = AlertSpec {
            url: format!("smtp+insecure://{}", listener.local_addr().expect("bound")),
            from: "orch@site.example".into(),
            to: to.map(str::to_owned).into(),
            ..AlertSpec::default()
        };
        let message = Message::test("it");
        let heard = async || relay(listener.accept().await.expect("a client").0, false).await;
        let (sent, told) = tokio::join!(send(&spec, None, &message, Recipients::ALL), heard());
        let Sent { refused, is_taken } = sent.expect("sent");
        assert!(is_taken && told.matches("\r\nDATA").count() == 1, "{told}");
        assert_eq!(refused[0].why, "gone@site.example: permanent error (550): no such user");
        assert_eq!(refused.iter().map(|one| one.is_transient).collect::<Vec<_>>(), [false, false, true]);

        let (sent, told) =
            tokio::join!(send(&spec, None, &message, Recipients::Only(&refused[2..])), heard());
        assert_eq!(sent, Ok(Sent { refused: refused[2..].to_vec(), is_taken: false }));
        assert!(told.matches("RCPT").count() == 1 && !told.contains("DATA"), "{told}");

        // Or a deferred mail that can never go would hold the later ones back.
        let spec = AlertSpec { to: vec!["filtered@site.example".into()], ..spec };
        let sent = tokio::join!(send(&spec, None, &message, Recipients::ALL), heard()).0.expect("an answer");
        assert!(!sent.is_taken && !sent.refused[0].is_transient, "{sent:?}");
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
            "MIME-Version: 1.0\r\n",
        ] {
            assert!(mail.contains(part), "{mail}");
        }
        // The library reads its own header again for each further recipient.
        let names = ["Smith, Dr. J. (IT)", "Müller, Jörg", "J. \"Jo\" S.", "a\\b; c: d>", "\"IT @ x\"", ""];
        let hosts = ["site.example", "m-1.example"].iter().cycle();
        let to =
            names.iter().zip(hosts).map(|(name, host)| format!("{name} <u{}@{host}>", name.len())).collect();
        let mail = written(&AlertSpec { to, ..spec.clone() }, &Message::test("it")).expect("a mail");
        assert_eq!(mail.envelope().to().len(), names.len());
        assert!(written(&AlertSpec { to: vec!["it".into()], ..spec }, &Message::test("it")).is_err());
    }
}
