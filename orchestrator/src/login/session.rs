//! A conversation with a directory: one request at a time, on one connection, with bounds on everything
//! that comes back.
//!
//! `ldap3_proto` reads and writes the messages. The client that is better known, `ldap3`, panics at
//! malformed ones (a message without contents is enough), which would end this process, and reads them
//! without a bound, even before TLS has begun, when anybody on the way may send them.

use std::io;

use futures_util::{SinkExt as _, StreamExt as _};
use ldap3_proto::{
    LdapCodec, LdapMsg, LdapResultCode, LdapSearchResultEntry, LdapSearchScope,
    proto::{
        LdapBindCred, LdapBindRequest, LdapBindResponse, LdapDerefAliases, LdapExtendedRequest,
        LdapExtendedResponse, LdapOp, LdapResult, LdapSearchRequest,
    },
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::codec::Framed;

use super::filter::{self, NoFilter};

/// One message: an entry that names thousands of groups has some hundred kilobytes.
const MAX_MESSAGE: usize = 1 << 20;
/// Elements within each other; entries of a search have six.
const MAX_DEPTH: usize = 16;
/// Messages of one search.
const MAX_MESSAGES: usize = 4_096;
/// Seconds that a directory spends on a search.
const SEARCH: i32 = 5;
/// Asks for TLS (RFC 4511, 4.14).
const START_TLS: &str = "1.3.6.1.4.1.1466.20037";
/// No attribute at all (RFC 4511, 4.5.1.8).
pub(super) const NOTHING: &str = "1.1";

/// Why a conversation ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionError {
    #[error("the connection broke: {0}")]
    Broken(io::Error),
    #[error("it does not speak LDAP")]
    Malformed,
    #[error("it sends more than {MAX_MESSAGE} bytes or {MAX_MESSAGES} messages at once")]
    TooMuch,
    #[error("the base {0} does not exist there, or may not be seen")]
    NoBase(String),
    #[error(transparent)]
    Filter(#[from] NoFilter),
    #[error("it answers {what} with {code:?}{}{said}", if .said.is_empty() { "" } else { ": " })]
    Refused { what: &'static str, code: LdapResultCode, said: String },
}

impl From<io::Error> for SessionError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // So the codec says what it does not read; a socket has kinds of its own.
            io::ErrorKind::Other => Self::Malformed,
            io::ErrorKind::OutOfMemory => Self::TooMuch,
            _ => Self::Broken(error),
        }
    }
}

/// What a search found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    /// All values of the attributes that were asked for.
    pub(super) values: Vec<String>,
}

/// A connection, TLS or, until it is asked for, not.
pub(super) struct Session<S> {
    stream: Framed<S, LdapCodec>,
    last: i32,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    pub(super) fn new(stream: S) -> Self {
        let codec = LdapCodec::new(Some(MAX_MESSAGE), Some(MAX_DEPTH));
        Self { stream: Framed::new(stream, codec), last: 0 }
    }

    /// Asks for TLS. What was sent too early is none of TLS, and ends the conversation.
    pub(super) async fn start_tls(mut self) -> Result<S, SessionError> {
        let request = LdapExtendedRequest { name: START_TLS.into(), value: None };
        let LdapOp::ExtendedResponse(LdapExtendedResponse { res, .. }) =
            self.ask(LdapOp::ExtendedRequest(request)).await?
        else {
            return Err(SessionError::Malformed);
        };
        if res.code != LdapResultCode::Success {
            return Err(refused("StartTLS", res));
        }
        let parts = self.stream.into_parts();
        if parts.read_buf.is_empty() { Ok(parts.io) } else { Err(SessionError::Malformed) }
    }

    /// Logs in. A password that is empty is never sent.
    pub(super) async fn bind(&mut self, name: &str, password: &str) -> Result<LdapResultCode, SessionError> {
        if name.is_empty() || password.is_empty() {
            return Ok(LdapResultCode::InvalidCredentials);
        }
        let cred = LdapBindCred::Simple(password.to_owned());
        let request = LdapBindRequest { version: 3, dn: name.to_owned(), cred };
        match self.ask(LdapOp::BindRequest(request)).await? {
            LdapOp::BindResponse(LdapBindResponse { res, .. }) => Ok(res.code),
            _ => Err(SessionError::Malformed),
        }
    }

    /// Searches, for at most so many entries. A base that is not there is an error, unless it
    /// is itself the entry that is asked for.
    pub(super) async fn search(
        &mut self,
        (base, scope): (&str, LdapSearchScope),
        filter: &str,
        attribute: &str,
        most: i32,
    ) -> Result<Vec<Entry>, SessionError> {
        let is_one_entry = scope == LdapSearchScope::Base;
        let request = LdapSearchRequest {
            base: base.to_owned(),
            scope,
            // They lead where their owner likes.
            aliases: LdapDerefAliases::Never,
            sizelimit: most,
            timelimit: SEARCH,
            typesonly: false,
            filter: filter::parse(filter)?,
            attrs: vec![attribute.to_owned()],
        };
        let mut answer = self.ask(LdapOp::SearchRequest(request)).await?;
        let mut entries = Vec::new();
        for _ in 0..MAX_MESSAGES {
            match answer {
                LdapOp::SearchResultEntry(found) => entries.push(entry(found)?),
                // Elsewhere may be more: nobody is sent there with a password.
                LdapOp::SearchResultReference(_) => {}
                LdapOp::SearchResultDone(result) => {
                    return match result.code {
                        LdapResultCode::Success => Ok(entries),
                        LdapResultCode::NoSuchObject if is_one_entry => Ok(Vec::new()),
                        LdapResultCode::NoSuchObject => Err(SessionError::NoBase(base.to_owned())),
                        _ => Err(refused("the search", result)),
                    };
                }
                _ => return Err(SessionError::Malformed),
            }
            answer = self.answer().await?;
        }
        Err(SessionError::TooMuch)
    }

    /// Says goodbye.
    pub(super) async fn end(mut self) {
        // It may have gone before.
        let _ = self.stream.send(LdapMsg::new(self.last + 1, LdapOp::UnbindRequest)).await;
        let _ = self.stream.close().await;
    }

    /// Sends a request; returns the first answer to it.
    async fn ask(&mut self, request: LdapOp) -> Result<LdapOp, SessionError> {
        self.last += 1;
        self.stream.send(LdapMsg::new(self.last, request)).await?;
        self.answer().await
    }

    async fn answer(&mut self) -> Result<LdapOp, SessionError> {
        let ended = || SessionError::Broken(io::ErrorKind::UnexpectedEof.into());
        match self.stream.next().await.ok_or_else(ended)?? {
            LdapMsg { msgid: 0, op: LdapOp::ExtendedResponse(notice), .. } => {
                Err(refused("the connection", notice.res))
            }
            LdapMsg { msgid, op, .. } if msgid == self.last => Ok(op),
            _ => Err(SessionError::Malformed),
        }
    }
}

fn refused(what: &'static str, result: LdapResult) -> SessionError {
    let said = result.message.chars().filter(|letter| !letter.is_control()).take(200).collect();
    SessionError::Refused { what, code: result.code, said }
}

fn entry(found: LdapSearchResultEntry) -> Result<Entry, SessionError> {
    let values = found.attributes.into_iter().flat_map(|attribute| attribute.vals).map(String::from_utf8);
    let values = values.collect::<Result<_, _>>().map_err(|_| SessionError::Malformed)?;
    Ok(Entry { name: found.dn, values })
}

#[cfg(test)]
mod tests {
    use ldap3_proto::{LdapPartialAttribute, LdapSearchResultReference};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_util::{bytes::BytesMut, codec::Encoder as _};

    use super::*;

    /// A directory that answers with these bytes, whatever it is asked.
    async fn against(answers: Vec<u8>) -> Result<Vec<Entry>, SessionError> {
        let (ours, mut theirs) = tokio::io::duplex(1 << 16);
        theirs.write_all(&answers).await.expect("room");
        theirs.shutdown().await.expect("closed");
        let mut session = Session::new(ours);
        let found = session.search(("dc=x", LdapSearchScope::Subtree), "(uid=a)", "memberOf", 2);
        tokio::time::timeout(std::time::Duration::from_secs(90), found).await.expect("it ends")
    }

    fn message(id: i32, operation: LdapOp) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        LdapCodec::default().encode(LdapMsg::new(id, operation), &mut bytes).expect("a message");
        bytes.to_vec()
    }

    fn done(code: LdapResultCode) -> LdapOp {
        let (matcheddn, message, referral) = (String::new(), "no".into(), Vec::new());
        LdapOp::SearchResultDone(LdapResult { code, matcheddn, message, referral })
    }

    fn found() -> Vec<u8> {
        let member_of = LdapPartialAttribute { atype: "memberOf".into(), vals: vec![b"cn=g".to_vec()] };
        let entry = LdapSearchResultEntry { dn: "uid=a".into(), attributes: vec![member_of] };
        let elsewhere = LdapSearchResultReference { uris: vec!["ldap://elsewhere.example".into()] };
        [
            message(1, LdapOp::SearchResultEntry(entry)),
            message(1, LdapOp::SearchResultReference(elsewhere)),
            message(1, done(LdapResultCode::Success)),
        ]
        .concat()
    }

    #[tokio::test]
    async fn a_search_finds_entries_and_goes_where_nobody_sends_it() {
        let wanted = Entry { name: "uid=a".into(), values: vec!["cn=g".into()] };
        assert_eq!(against(found()).await.expect("found"), [wanted]);
        let no_base = against(message(1, done(LdapResultCode::NoSuchObject))).await;
        assert!(no_base.is_err_and(|error| error.to_string().contains("the base dc=x does not exist")));
        let refused = against(message(1, done(LdapResultCode::SizeLimitExceeded))).await;
        assert!(refused.is_err_and(|error| error.to_string().contains("with SizeLimitExceeded: no")));
    }

    #[tokio::test]
    async fn answers_of_any_bytes_end_in_an_error_and_nothing_worse() {
        let right = found();
        for end in 0..right.len() {
            assert!(against(right[..end].to_vec()).await.is_err(), "cut off after {end}");
        }
        for place in 0..right.len() {
            for bit in 0..8 {
                let mut wrong = right.clone();
                wrong[place] ^= 1 << bit;
                let _ = against(wrong).await;
            }
        }
        for wrong in [&[0x30, 0][..], &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff], &[0x30, 0x80], b"HTTP/1.1 400"] {
            assert!(against(wrong.to_vec()).await.is_err(), "{wrong:?}");
        }
        let other = against(message(2, done(LdapResultCode::Success))).await;
        assert!(matches!(other, Err(SessionError::Malformed)));
    }

    #[tokio::test]
    async fn an_answer_that_never_ends_is_not_kept() {
        let (ours, mut theirs) = tokio::io::duplex(1 << 16);
        let endless = tokio::spawn(async move {
            let _ = theirs.write_all(&[0x30, 0x84, 0x7f, 0xff, 0xff, 0xff]).await;
            while theirs.write_all(&[0; 1 << 16]).await.is_ok() {}
        });
        let refused = Session::new(ours).start_tls().await;
        assert!(matches!(refused, Err(SessionError::TooMuch)));
        endless.await.expect("it was told to stop");
    }

    #[tokio::test]
    async fn what_is_sent_before_tls_begins_counts_for_nothing() {
        let (ours, mut theirs) = tokio::io::duplex(1 << 16);
        let LdapOp::SearchResultDone(res) = done(LdapResultCode::Success) else { panic!("a result") };
        let yes = message(1, LdapOp::ExtendedResponse(LdapExtendedResponse { res, name: None, value: None }));
        theirs.write_all(&[yes, found()].concat()).await.expect("room");
        assert!(matches!(Session::new(ours).start_tls().await, Err(SessionError::Malformed)));
    }

    #[tokio::test]
    async fn an_empty_password_is_never_sent() {
        let (ours, mut theirs) = tokio::io::duplex(1 << 10);
        let mut session = Session::new(ours);
        assert_eq!(session.bind("uid=a", "").await.expect("refused"), LdapResultCode::InvalidCredentials);
        drop(session);
        let mut asked = Vec::new();
        theirs.read_to_end(&mut asked).await.expect("read");
        assert_eq!(asked, b"");
    }
}
