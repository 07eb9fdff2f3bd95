//! A name and a password, judged by a directory: who has the password logs in there, and has its groups read.
//!
//! Everything goes over TLS, from the first byte (ldaps) or after StartTLS, whose failure ends the conversation. What a
//! directory says against a name or against a password is one and the same answer, and where it knows no such name it is asked
//! all the same, so that the time that it takes does not tell.

use std::{collections::BTreeSet, sync::Arc};

use https::Trust;
use ldap3_proto::{LdapResultCode as Code, LdapSearchScope as Scope};
use manager_core::{LoginAnswer, LoginRefusal, Proven, WRONG};
use model::login::{Directory, Dn, Password, People, Search};
use rpc::tls::connect_to_any;
use rustls_pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::{
    filter::{in_filter, in_name},
    session::{Entry, NOTHING, Session, SessionError},
};

/// Groups of one person.
const MAX_GROUPS: i32 = 1_000;
/// Said only to somebody who had the password.
const TOO_MANY_GROUPS: &str = "you are in more groups than the directory lists at once; an admin of the \
                               cluster narrows --group-filter, or leaves --group-base out to read memberOf";
/// Any entry.
const ANY: &str = "(objectClass=*)";
const MEMBER_OF: &str = "memberOf";
/// What `memberUid` of a group repeats (RFC 2307).
const UID: &str = "uid";

type Conversation = Session<TlsStream<TcpStream>>;

/// Judges a name and a password; `account` is the password of the account that searches, if one does.
pub(super) async fn judge(
    directory: &Directory,
    account: Option<&Password>,
    user: &str,
    password: &Password,
) -> LoginAnswer {
    if password.reveal().is_empty() {
        return Err(wrong());
    }
    let mut session = connect(directory).await.map_err(LoginRefusal::Unreachable)?;
    let judged = converse(&mut session, directory, account, user, password).await;
    session.end().await;
    judged
}

fn wrong() -> LoginRefusal {
    LoginRefusal::Wrong(WRONG.into())
}

fn unreachable(error: SessionError) -> LoginRefusal {
    LoginRefusal::Unreachable(error.to_string())
}

async fn converse(
    session: &mut Conversation,
    directory: &Directory,
    secret: Option<&Password>,
    user: &str,
    password: &Password,
) -> LoginAnswer {
    let user = user.to_ascii_lowercase();
    let name = match &directory.people {
        People::At(template) => template.replace("{user}", &in_name(&user)),
        People::Found { search, account } => {
            log_in(session, account, secret).await?;
            match find(session, search, &user).await? {
                Some(name) => name,
                // Nobody has this name; somebody's password is asked about as ever.
                None => format!("cn=nobody,{}", search.base),
            }
        }
    };
    match session.bind(&name, password.reveal()).await.map_err(unreachable)? {
        Code::Success => {}
        Code::InvalidCredentials
        | Code::NoSuchObject
        | Code::InvalidDNSyntax
        | Code::InappropriateAuthentication
        | Code::ConstraintViolation
        | Code::UnwillingToPerform => return Err(wrong()),
        code => return Err(LoginRefusal::Unreachable(format!("it answers a login with {code:?}"))),
    }
    // People may not be allowed to see their groups.
    if let People::Found { account, .. } = &directory.people {
        log_in(session, account, secret).await?;
    }
    let attribute = if directory.groups.is_some() { UID } else { MEMBER_OF };
    let entries = session.search((&name, Scope::Base), ANY, attribute, 1).await.map_err(unreachable)?;
    let entry = entries.into_iter().next();
    let values = entry.as_ref().map(|entry| entry.values.clone()).unwrap_or_default();
    let groups = match &directory.groups {
        None => values,
        Some(search) => {
            let names = own_names(&directory.people, (&user, &name), &values);
            let filters: String = names.iter().map(|own| fill(&search.filter, own, &name)).collect();
            let filter = if names.len() > 1 { format!("(|{filters})") } else { filters };
            match session.search((&search.base, Scope::Subtree), &filter, NOTHING, MAX_GROUPS).await {
                // Others can log in, so this is no fault of the method.
                Err(SessionError::Refused { code: Code::SizeLimitExceeded, .. }) => {
                    return Err(LoginRefusal::Unusable(TOO_MANY_GROUPS.into()));
                }
                found => found.map_err(unreachable)?.into_iter().map(|entry| entry.name).collect(),
            }
        }
    };
    // As the directory writes it, where it may be seen.
    let name = entry.map_or(name, |Entry { name, .. }| name);
    let subject = Dn::parse(&name).map_or(name, |name| name.to_string());
    Ok(Proven { user, subject, groups, once: None })
}

/// The names by which groups may know the entry `name` with these `uids`; never none.
///
/// Where a search looks at several attributes, what was `typed` may be a mail address or an alias,
/// and another person's `uid`. People may be able to add values to their own `uid`, so only those
/// count that name the entry, or that found no other entry.
fn own_names(people: &People, (typed, name): (&str, &str), uids: &[String]) -> BTreeSet<String> {
    let is_ambiguous =
        matches!(people, People::Found { search, .. } if search.filter.matches("{user}").count() > 1);
    let names_it =
        |uid: &str| name.to_ascii_lowercase().starts_with(&format!("{UID}={},", uid.to_ascii_lowercase()));
    let own = uids.iter().filter(|uid| uid.eq_ignore_ascii_case(typed) || (is_ambiguous && names_it(uid)));
    // A directory ignores case in `uid`, but not in `memberUid`.
    let mut names: BTreeSet<String> = own.flat_map(|uid| [uid.clone(), uid.to_ascii_lowercase()]).collect();
    if names.is_empty() {
        // The entry's whole name is nobody's `uid`.
        names.insert(if is_ambiguous { name } else { typed }.to_owned());
    }
    names
}

async fn log_in(
    session: &mut Conversation,
    account: &str,
    secret: Option<&Password>,
) -> Result<(), LoginRefusal> {
    // Without one a directory would take it for a stranger, and say yes.
    let none = || LoginRefusal::Unreachable(format!("there is no password of {account}"));
    let secret = secret.map(Password::reveal).filter(|secret| !secret.is_empty()).ok_or_else(none)?;
    match session.bind(account, secret).await.map_err(unreachable)? {
        Code::Success => Ok(()),
        code => Err(LoginRefusal::Unreachable(format!("it refuses the login of {account} ({code:?})"))),
    }
}

async fn find(
    session: &mut Conversation,
    search: &Search,
    user: &str,
) -> Result<Option<String>, LoginRefusal> {
    let filter = fill(&search.filter, user, "");
    let several = || LoginRefusal::Unreachable(format!("{} fits several entries of one name", search.filter));
    match session.search((&search.base, Scope::Subtree), &filter, NOTHING, 2).await {
        Ok(entries) if entries.len() > 1 => Err(several()),
        Ok(entries) => Ok(entries.into_iter().next().map(|entry| entry.name)),
        Err(SessionError::Refused { code: Code::SizeLimitExceeded, .. }) => Err(several()),
        Err(error) => Err(unreachable(error)),
    }
}

fn fill(template: &str, user: &str, name: &str) -> String {
    let (user, name) = (in_filter(user), in_filter(name));
    // In one go: what is filled in is not looked at again.
    let mut out = String::with_capacity(template.len() + user.len() + name.len());
    let mut rest = template;
    while let Some(at) = rest.find('{') {
        out.push_str(&rest[..at]);
        let (value, length) = match &rest[at..] {
            tail if tail.starts_with("{user}") => (user.as_str(), 6),
            tail if tail.starts_with("{dn}") => (name.as_str(), 4),
            _ => ("{", 1),
        };
        out.push_str(value);
        rest = &rest[at + length..];
    }
    out + rest
}

async fn connect(directory: &Directory) -> Result<Conversation, String> {
    let (encrypted, address) = match directory.url.split_once("://") {
        Some(("ldaps", address)) => (true, address),
        Some(("ldap", address)) => (false, address),
        _ => return Err(format!("{} is no directory", directory.url)),
    };
    let port = if encrypted { 636 } else { 389 };
    let (host, port) = match address.rsplit_once(':') {
        Some((host, text)) if !host.ends_with(':') && !text.ends_with(']') => {
            (host, text.parse().map_err(|_| format!("{address} has no port"))?)
        }
        _ => (address, port),
    };
    let host = host.trim_matches(['[', ']']);
    // Where an authority is declared, no other vouches for a directory: it says who is who.
    let trust = directory.authority.as_deref().map_or(Trust::MachineAnd(None), Trust::Only);
    let config = https::tls(trust).map_err(|error| error.to_string())?;
    let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
    let connecting = async { connect_to_any(&lookup_host((host, port)).await?.collect::<Vec<_>>()).await };
    let stream = connecting.await.map_err(|error| format!("{host} cannot be reached: {error}"))?;
    let stream = match encrypted {
        true => stream,
        false => Session::new(stream).start_tls().await.map_err(|error| error.to_string())?,
    };
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
    stream.map(Session::new).map_err(|error| format!("TLS with {host} fails: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_searched_by_no_name_that_may_be_another_persons() {
        let names = |filter: &str, typed, name, uids: &[&str]| {
            let search = Search { base: String::new(), filter: filter.into() };
            let uids: Vec<String> = uids.iter().map(|uid| (*uid).to_owned()).collect();
            let names = own_names(&People::Found { search, account: String::new() }, (typed, name), &uids);
            names.into_iter().collect::<Vec<_>>().join(" ")
        };
        let either = "(|(uid={user})(mail={user}))";
        assert_eq!(names("(cn={user})", "ann", "cn=ann,o=x", &["root"]), "ann");
        assert_eq!(names(either, "ann", "uid=u12,o=x", &["u12", "Ann", "root"]), "Ann ann u12");
        assert_eq!(names(either, "root", "cn=ann,o=x", &["admin"]), "cn=ann,o=x");
    }

    #[test]
    fn what_is_filled_in_is_not_looked_at_again() {
        assert_eq!(fill("(&(uid={user})(member={dn}))", "a", "cn=x"), "(&(uid=a)(member=cn=x))");
        assert_eq!(fill("(a={user})", "{dn}", "cn=x"), "(a={dn})");
        assert_eq!(fill("(a={x}{dn})", "u", "cn=a\\2cb*"), "(a={x}cn=a\\5c2cb\\2a)");
    }
}
