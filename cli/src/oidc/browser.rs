//! A browser on this machine, which comes back to a port that only this machine reaches (RFC 8252), with PKCE (RFC 7636): who
//! catches the code on its way has nothing of it.

use std::{collections::BTreeMap, process::Stdio, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    process::Command,
    time::{Instant, timeout_at},
};

use super::{
    Asking, Refusal, Tokens,
    client::{read, refusal},
    peer::accept_own,
    proof_key, refused, secret,
};
use crate::{exit::Failure, output};

/// A person finds the password and the telephone.
const PATIENCE: Duration = Duration::from_secs(300);
/// A request's head; ours has some hundred bytes.
const MAX_HEAD: usize = 16 << 10;
/// One that connects and says nothing.
const MAX_SILENCE: Duration = Duration::from_secs(5);
const PATH: &str = "/callback";

pub(super) async fn ask(asking: &Asking<'_>) -> Result<Tokens, Failure> {
    let broken =
        |error: std::io::Error| Failure::error(format!("no port for the browser to come back to: {error}"));
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(broken)?;
    let redirect = format!("http://127.0.0.1:{}{PATH}", listener.local_addr().map_err(broken)?.port());
    let (state, (verifier, challenge)) = (secret()?, proof_key()?);
    let scope = asking.scope();
    let query = https::form(&[
        ("response_type", "code"),
        ("client_id", &asking.issuer.client),
        ("redirect_uri", &redirect),
        ("scope", &scope),
        ("state", &state),
        ("nonce", &asking.nonce),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
    ]);
    let endpoint = &asking.discovery.authorization_endpoint;
    let link = format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' });
    output::note(format!("Open this in a browser on this machine, if none opens by itself:\n\n    {link}\n"));
    open(&link);
    let code = come_back(&listener, &state).await?;
    let form: [(&str, &str); 5] = [
        ("grant_type", "authorization_code"),
        ("code", code.as_str()),
        ("redirect_uri", &redirect),
        ("client_id", &asking.issuer.client),
        ("code_verifier", &verifier),
    ];
    let at = &asking.discovery.token_endpoint;
    let answer = asking.client.post(at, &form).await?;
    match refusal(&answer) {
        Some(refusal) => Err(refused(&refusal)),
        None => read(&answer, at),
    }
}

/// Whether a browser opened cannot be known; the link is on the screen.
fn open(link: &str) {
    let mut command = Command::new("xdg-open");
    command.arg(link).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    drop(command.spawn());
}

/// The code with which the browser comes back. Whoever else knocks is told so, and waited past.
async fn come_back(listener: &TcpListener, state: &str) -> Result<String, Failure> {
    let until = Instant::now() + PATIENCE;
    loop {
        let late = |_| Failure::error("nobody came back from the browser in time: log in again");
        let Some(stream) = timeout_at(until, accept_own(listener)).await.map_err(late)? else { continue };
        let heard = timeout_at((Instant::now() + MAX_SILENCE).min(until), answer(stream, state)).await;
        match heard {
            Ok(Some(Ok(code))) => return Ok(code),
            Ok(Some(Err(refusal))) => return Err(refused(&refusal)),
            Ok(None) | Err(_) => {}
        }
    }
}

/// The head of a browser's request; `None` for what is none.
async fn head(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.windows(4).any(|window| window == b"\r\n\r\n") {
        let mut buffer = [0; 2048];
        let count = stream.read(&mut buffer).await.ok().filter(|count| *count > 0)?;
        head.extend_from_slice(&buffer[..count]);
        if head.len() > MAX_HEAD {
            return None;
        }
    }
    Some(String::from_utf8_lossy(&head).into_owned())
}

/// Opens a browser on this machine that is led to `link`, which other users of the machine do not
/// see: the browser's command line shows an address that leads there once, and only this user.
///
/// # Errors
/// No browser comes in time.
pub async fn lead_to(link: &str) -> Result<(), Failure> {
    let broken =
        |error: std::io::Error| Failure::error(format!("no port for the browser to come to: {error}"));
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(broken)?;
    let path = format!("/{}", secret()?);
    let first = format!("http://{}{path}", listener.local_addr().map_err(broken)?);
    output::note(format!(
        "Open this in a browser on this machine, if none opens by itself:\n\n    {first}\n"
    ));
    open(&first);
    let until = Instant::now() + PATIENCE;
    loop {
        let late = |_| Failure::error("no browser came in time");
        let Some(mut stream) = timeout_at(until, accept_own(&listener)).await.map_err(late)? else {
            continue;
        };
        let asked = timeout_at((Instant::now() + MAX_SILENCE).min(until), head(&mut stream)).await;
        let is_right = asked.ok().flatten().is_some_and(|head| head.starts_with(&format!("GET {path} ")));
        let answer = match is_right {
            true => format!("303 See Other\r\nLocation: {link}\r\nCache-Control: no-store"),
            false => "404 Not Found".to_owned(),
        };
        let answer = format!("HTTP/1.1 {answer}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
        let sent = stream.write_all(answer.as_bytes()).await.is_ok() && stream.shutdown().await.is_ok();
        if is_right && sent {
            return Ok(());
        }
    }
}

async fn answer(mut stream: TcpStream, state: &str) -> Option<Result<String, Refusal>> {
    let found = outcome(&head(&mut stream).await?, state);
    let (status, words) = match &found {
        Some(Ok(_)) => ("200 OK", "You are logged in: this page may be closed."),
        Some(Err(_)) => ("200 OK", "You are not logged in: see the terminal."),
        None => ("404 Not Found", "Nothing is here."),
    };
    let answer = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\nCache-Control: no-store\r\n\
         Connection: close\r\n\r\n{words}",
        words.len()
    );
    let _ = stream.write_all(answer.as_bytes()).await;
    let _ = stream.shutdown().await;
    found
}

/// What a request of a browser says; `None`: it is not the one that is waited for.
fn outcome(head: &str, state: &str) -> Option<Result<String, Refusal>> {
    let target = head.strip_prefix("GET ")?.split(' ').next()?;
    let (path, query) = target.split_once('?')?;
    let fields: BTreeMap<_, _> = https::parse_form(query.as_bytes()).into_owned().collect();
    // Somebody else's answer could log us in as somebody else.
    if path != PATH || fields.get("state").is_none_or(|found| found != state) {
        return None;
    }
    match (fields.get("code"), fields.get("error")) {
        (Some(code), None) => Some(Ok(code.clone())),
        (_, Some(error)) => Some(Err(Refusal {
            error: error.clone(),
            error_description: fields.get("error_description").cloned().unwrap_or_default(),
        })),
        (None, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_answer_to_our_own_question_is_taken() {
        let get = |target: &str| outcome(&format!("GET {target} HTTP/1.1\r\nHost: x\r\n\r\n"), "s+1");
        assert!(matches!(get("/callback?code=a%2Fb&state=s%2B1"), Some(Ok(code)) if code == "a/b"));
        assert!(
            matches!(get("/callback?error=access_denied&state=s%2B1"), Some(Err(no)) if no.error == "access_denied")
        );
        for target in [
            "/callback?code=a&state=other",
            "/callback?code=a",
            "/favicon.ico",
            "/?code=a&state=s%2B1",
            "/callback?state=s%2B1",
        ] {
            assert!(get(target).is_none(), "{target}");
        }
        assert!(outcome("POST /callback?code=a&state=s%2B1 HTTP/1.1\r\n\r\n", "s+1").is_none());
    }
}
