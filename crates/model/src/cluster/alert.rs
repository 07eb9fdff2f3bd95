//! Alerts: who is told, outside the cluster, what needs a person.
//!
//! The manager that leads sends them. What it has told is kept here, so that the next one that leads neither tells it
//! again nor forgets to say that it is over.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    access::{hidden::HIDDEN, scope::Scope},
    cluster::declared::{Declaration, Declared, Unit},
    problems::Problems,
    text,
    time::ClusterTime,
};

/// The verb of the record that somebody has had a test sent.
pub const TEST: &str = "test";
/// Alerts of a cluster at most.
pub const MAX_ALERTS: usize = 128;
/// Causes that are remembered of one alert, and named in one message; more are told as a number.
pub const MAX_TOLD: usize = 64;
/// Addresses of one mail.
const MAX_TO: usize = 32;
/// Names of what an alert is about.
const MAX_ABOUT: usize = 64;
/// Bytes of an address.
const MAX_URL: usize = 512;
/// Nobody waits longer to be told.
const MAX_AFTER: Duration = Duration::from_secs(24 * 3600);

/// What an address of `https` takes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum AlertForm {
    /// An object with all that is known, for programs.
    #[default]
    Json,
    /// What incoming webhooks of Mattermost and Slack take.
    Chat,
}

/// How the connection to a mail server is protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MailSecurity {
    /// `smtps://`: TLS from the first byte, with a verified certificate.
    Tls,
    /// `smtp://`: STARTTLS is required, with a verified certificate.
    StartTls,
    /// `smtp+insecure://`: STARTTLS with any certificate if that works, and otherwise clear text.
    Insecure,
}

/// Where alerts are sent, and about what.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AlertSpec {
    /// Unique in the cluster: a DNS label.
    pub name: String,
    /// Where messages go: `https://…`, or a mail server: `smtps://HOST:PORT`, `smtp://HOST:PORT` with STARTTLS, or
    /// `smtp+insecure://HOST:PORT` for a relay that may get mail in clear text. Empty: the secret's value is an address of `https`.
    pub url: String,
    /// What an address of `https` takes.
    pub form: AlertForm,
    /// The secret of the cluster whose value is the mail server's password, the token of an address of `https`, or that
    /// address itself.
    pub secret: Option<String>,
    /// How to log in to the mail server; `from` if it is not said.
    pub username: Option<String>,
    /// Who mails are from.
    pub from: String,
    /// Who gets them.
    pub to: Vec<String>,
    /// Certificates of the authorities that may vouch for the receiver, PEM, besides those that the managers' machines trust.
    pub authority: Option<String>,
    /// Names of services, nodes and managers, or their beginnings as in `mx-*`; everything when there is none.
    pub about: Vec<String>,
    /// How long something has to last until it is told, and to be well until that is.
    pub after: Duration,
    /// The team that manages this alert, which then reports only on that team's objects; absent: only admins manage it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<Scope>,
}

impl Default for AlertSpec {
    fn default() -> Self {
        Self {
            name: String::new(),
            url: String::new(),
            form: AlertForm::default(),
            secret: None,
            username: None,
            from: String::new(),
            to: Vec::new(),
            authority: None,
            about: Vec::new(),
            // Longer than a replica takes to be replaced elsewhere.
            after: Duration::from_secs(30),
            team: None,
        }
    }
}

impl Declaration for AlertSpec {
    fn name(&self) -> &str {
        &self.name
    }

    fn units(&self) -> &'static [(&'static str, Unit)] {
        &[("after", Unit::Duration)]
    }

    fn check(&self, problems: &mut Problems) {
        problems.judge("name", text::dns_label(&self.name));
        match self.mail_server() {
            Some((_, security)) => {
                let needs_tls = self.secret.is_some() || self.authority.is_some();
                problems.ensure(security != MailSecurity::Insecure || !needs_tls, "url", || {
                    "a password or an authority needs verified TLS; write smtp:// or smtps://".into()
                });
                check_mailbox(problems, "from", &self.from);
                problems
                    .ensure(!self.to.is_empty(), "to", || "write at least one address: --to ADDRESS".into());
            }
            None if self.url.is_empty() => problems.ensure(self.secret.is_some(), "url", || {
                "write where messages go, or name the secret that holds the address".into()
            }),
            None => problems.ensure(is_https(&self.url), "url", || {
                // Not quoted: its login or its path may be a secret.
                "it is no receiver: write https://…, smtps://HOST:PORT or smtp://HOST:PORT, without a login in it".into()
            }),
        }
        problems.ensure(!self.url.ends_with(HIDDEN), "url", || {
            format!("{HIDDEN} stands for a part that its reader may not see; write the whole address")
        });
        if let Some(secret) = &self.secret {
            problems.judge("secret", text::item_name(secret));
        }
        if let Some(username) = &self.username {
            problems.line("username", username, MAX_URL);
        }
        problems.at_most(self.to.len(), MAX_TO, "to", "addresses");
        self.to.iter().for_each(|to| check_mailbox(problems, "to", to));
        check_names(problems, &self.about);
        problems.ensure(self.after <= MAX_AFTER, "after", || "it is at most 24h".into());
        problems.authority("authority", self.authority.as_deref());
    }
}

impl AlertSpec {
    /// The mail server's `HOST:PORT`, and how the connection is protected; `None`: it is none.
    pub fn mail_server(&self) -> Option<(String, MailSecurity)> {
        let (rest, tls, port) = match self.url.split_once("://")? {
            ("smtps", rest) => (rest, MailSecurity::Tls, 465),
            ("smtp", rest) => (rest, MailSecurity::StartTls, 25),
            ("smtp+insecure", rest) => (rest, MailSecurity::Insecure, 25),
            _ => return None,
        };
        let whole = [rest.to_owned(), format!("{rest}:{port}")];
        whole.into_iter().find(|address| text::address(address).is_ok()).map(|address| (address, tls))
    }

    /// Whether it is about something of this name.
    pub fn is_about(&self, name: &str) -> bool {
        self.about.is_empty() || is_among(name, &self.about)
    }
}

/// The name, which may be empty, and the address in `Name <address>` or `address`.
pub fn mailbox(text: &str) -> (&str, &str) {
    let named = text.trim().strip_suffix('>').and_then(|rest| rest.split_once('<'));
    named.map_or(("", text.trim()), |(name, address)| (name.trim().trim_matches('"'), address))
}

/// One address that no server takes would keep the mail from all its recipients.
fn check_mailbox(problems: &mut Problems, path: &str, text: &str) {
    let (name, address) = mailbox(text);
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&byte);
    let is_address = address.split_once('@').is_some_and(|(user, host)| {
        let is_user = user.split('.').all(|part| !part.is_empty() && part.bytes().all(fits));
        is_user && user.len() <= 64 && text::host_name(host).is_ok()
    });
    // Without quotes, a name with an @ is the first of two addresses.
    if is_address && (text.starts_with('"') || name == address || !name.contains('@')) {
        return problems.line(path, text, MAX_URL);
    }
    let forms = "write one it@site.example or Name <it@site.example>, the address in ASCII";
    problems.add(path, format!("{} is no address of mail; {forms}", text::quote(text)));
}

/// Whether a name is one of these; one that ends with `*` stands for all that begin with the rest.
pub(crate) fn is_among(name: &str, names: &[String]) -> bool {
    names.iter().any(|known| match known.strip_suffix('*') {
        Some(beginning) => name.starts_with(beginning),
        None => known == name,
    })
}

/// Of a field `about`.
pub(crate) fn check_names(problems: &mut Problems, names: &[String]) {
    problems.at_most(names.len(), MAX_ABOUT, "about", "names");
    for name in names {
        problems.line("about", name, MAX_URL);
        let can_match = !name.strip_suffix('*').unwrap_or(name).contains([',', '*']);
        problems.ensure(can_match, "about", || {
            format!(
                "{} would match nothing; write one name each time, with a * only at its end",
                text::quote(name)
            )
        });
    }
}

/// Whether managers send something there: by `https`, to a host, without a login that lists would show.
pub fn is_https(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("https://").filter(|_| url.len() <= MAX_URL) else { return false };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let is_host = text::address(authority).is_ok() || text::address(&format!("{authority}:443")).is_ok();
    is_host && rest.bytes().all(|byte| byte.is_ascii_graphic())
}

/// An alert as the cluster keeps it.
pub type Alert = Declared<AlertSpec>;

/// How bad something is, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "OverviewLevel"))]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// A service that nobody serves.
    Down,
    /// Fewer replicas, nodes or managers than wanted.
    Degraded,
    /// Something waits, and everything serves.
    Waits,
}

/// Something that was told and is not over, as far as the receiver knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Told {
    /// `service`, `job`, `cron`, `node`, `manager` or another part of the cluster.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// It was told that nobody serves.
    pub down: bool,
    /// It was told that there are fewer replicas, nodes or managers than wanted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub degraded: bool,
    /// Since when something is wrong.
    pub since: ClusterTime,
}

impl Told {
    /// How bad the receiver takes it to be.
    pub fn level(&self) -> Level {
        match (self.down, self.degraded) {
            (true, _) => Level::Down,
            (false, true) => Level::Degraded,
            (false, false) => Level::Waits,
        }
    }

    /// The same at another level.
    #[must_use]
    pub fn at(self, level: Level) -> Self {
        Self { down: level == Level::Down, degraded: level == Level::Degraded, ..self }
    }
}

/// An alert and what it has told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlertView {
    /// The alert.
    pub alert: Alert,
    /// What was told and is not over.
    pub told: Vec<Told>,
    /// Why its last message was not taken; empty: it was.
    pub problem: String,
}

/// What became of one alert's messages, as the cluster keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The alert's name.
    pub alert: String,
    /// What was told and is not over; at most [`MAX_TOLD`].
    pub told: Vec<Told>,
    /// Why the last message was not taken; empty: it was.
    pub problem: String,
    /// Since when it is so.
    pub since: ClusterTime,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::Object, request::Request, validate::validate_request};

    fn wrong(spec: &AlertSpec) -> Vec<String> {
        let put = Request::put(Object::Alert(Box::new(spec.clone())));
        validate_request(&put).into_iter().map(|problem| problem.path).collect()
    }

    #[test]
    fn a_receiver_is_reached_by_tls_or_is_a_mail_server_and_shows_no_login() {
        let spec = |url: &str| AlertSpec { name: "it".into(), url: url.into(), ..AlertSpec::default() };
        for url in ["https://chat.example/hooks/x", "https://[::1]:8443?a=b"] {
            assert_eq!(wrong(&spec(url)), [""; 0], "{url}");
        }
        for url in [
            "http://chat.example",
            "https://",
            "https://me:pw@chat.example",
            "https://a b",
            "ftp://a",
            "",
            "https://a/(hidden)",
        ] {
            assert_eq!(wrong(&spec(url)), ["url"], "{url}");
        }
        let hidden = AlertSpec { secret: Some("hook".into()), ..spec("") };
        assert_eq!(wrong(&hidden), [""; 0]);
        assert_eq!(wrong(&spec("smtp://mail.example")), ["from", "to"]);
        let server = |url: &str| spec(url).mail_server();
        assert_eq!(server("smtps://mail.example"), Some(("mail.example:465".into(), MailSecurity::Tls)));
        assert_eq!(
            server("smtp://mail.example:587"),
            Some(("mail.example:587".into(), MailSecurity::StartTls))
        );
        let with_password = AlertSpec { secret: Some("pw".into()), ..spec("smtp+insecure://mail.example") };
        assert_eq!(wrong(&with_password), ["url", "from", "to"]);
    }

    #[test]
    fn each_address_of_a_mail_is_one_that_can_be_sent_to() {
        let spec = |to: &str| AlertSpec {
            name: "it".into(),
            url: "smtp://mail.example".into(),
            from: "Orch <orch@site.example>".into(),
            to: vec![to.into()],
            ..AlertSpec::default()
        };
        for to in [
            "root@localhost",
            "\"Orch @ site\" <a@m-1.example>",
            "o'brien+it@Site.example",
            "Müller, Jörg (IT) <j.m@site.example>",
        ] {
            assert_eq!(wrong(&spec(to)), [""; 0], "{to}");
        }
        for to in [
            "root",
            "a@x,b@x",
            "a@x, B <b@x>",
            "A <a@x>, B <b@x>",
            "a..b@x",
            "a@x y",
            "a@m_1",
            "jörg@x",
            "a@zürich",
        ] {
            assert_eq!(wrong(&spec(to)), ["to"], "{to}");
        }
    }

    #[test]
    fn an_alert_is_about_names_and_their_beginnings() {
        let spec = |about: &[&str]| AlertSpec {
            about: about.iter().map(ToString::to_string).collect(),
            ..AlertSpec::default()
        };
        assert!(spec(&[]).is_about("web"));
        let some = spec(&["ispyb", "mx-*"]);
        assert_eq!(
            ["ispyb", "ispyb2", "mx-db", "web"].map(|name| some.is_about(name)),
            [true, false, true, false]
        );
    }
}
