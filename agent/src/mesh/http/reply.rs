//! What the mesh answers itself.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use mesh::balance::Failure;

/// An answer of ours, in a sentence.
pub type Reply = Response<Bytes>;

/// What is said of a client's body that does not come.
pub const BODY_LATE: &str = "the request's body did not come\n";
/// What is said of a body that is none.
pub const BODY_BROKEN: &str = "the request's body broke off or is malformed\n";
const NO_SERVICE: &str = "no service answers to this host and path; one with .. or // in it may be refused because servers differ in how they read it\n";
const NOT_HTTP1: &str =
    "the replica's answer is no valid HTTP/1.1; does its port speak TLS, HTTP/2 or another protocol?\n";

/// What an authority that issues certificates looks for.
pub fn found(answer: &str) -> Reply {
    Response::new(answer.to_owned().into())
}

/// A refusal in a sentence. A client may come back soon after 503.
pub fn refuse(status: StatusCode, sentence: &'static str) -> Reply {
    let mut response = Response::new(Bytes::from_static(sentence.as_bytes()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// Sends a client to the same host, path and query with TLS on `port`. With 308 it keeps its
/// method and body. 400 for a request without a host, as HTTP/1.0 allows.
pub fn to_https(host: &str, port: u16, target: &str) -> Reply {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = if port == 443 { String::new() } else { format!(":{port}") };
    // The target of `OPTIONS *` is no path.
    let target = if target.starts_with('/') { target } else { "/" };
    let location = HeaderValue::from_bytes(format!("https://{host}{port}{target}").as_bytes());
    let Some(location) = location.ok().filter(|_| !host.is_empty()) else {
        return refuse(StatusCode::BAD_REQUEST, "this service wants HTTPS, and the request names no host\n");
    };
    let mut response = refuse(StatusCode::PERMANENT_REDIRECT, "this service wants HTTPS\n");
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// Why a request is not for any replica.
#[derive(Debug, Clone, Copy)]
pub enum Unrouted {
    /// Its port was published a moment ago.
    Port,
    /// Its port has TLS, perhaps only since the connection began.
    Plain,
    /// No service has its host and path.
    Request,
    /// The service has no replica that takes requests.
    NoReplica,
}

impl Unrouted {
    /// The answer to it.
    pub fn refusal(self) -> Reply {
        match self {
            Self::Port => refuse(StatusCode::SERVICE_UNAVAILABLE, "this port has no HTTP routes any more\n"),
            Self::Plain => refuse(StatusCode::BAD_REQUEST, "this port takes only HTTPS\n"),
            Self::Request => refuse(StatusCode::NOT_FOUND, NO_SERVICE),
            Self::NoReplica => refuse(StatusCode::SERVICE_UNAVAILABLE, "no replica is ready\n"),
        }
    }
}

/// The answer to a request that nobody answered.
pub fn in_words(failure: Failure) -> Reply {
    match failure {
        Failure::Unreachable | Failure::Withdrawn => {
            refuse(StatusCode::SERVICE_UNAVAILABLE, "no replica takes the request\n")
        }
        Failure::Broken => refuse(StatusCode::BAD_GATEWAY, "the replica broke the connection\n"),
        Failure::Malformed => refuse(StatusCode::BAD_GATEWAY, NOT_HTTP1),
        Failure::Late | Failure::Hung => {
            refuse(StatusCode::GATEWAY_TIMEOUT, "the replica did not answer in time\n")
        }
    }
}

/// A refusal as gRPC says it: all in the head, and the transport is fine. Other than HTTP's 504, a
/// status that says that it was too late does not invite a client to do twice what may have been
/// done.
pub fn in_grpc(refusal: &Reply) -> Reply {
    let status = match refusal.status() {
        StatusCode::NOT_FOUND => "12",
        StatusCode::FORBIDDEN => "7",
        StatusCode::TOO_MANY_REQUESTS => "8",
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE => "14",
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => "4",
        _ => "13",
    };
    let mut response = Response::new(Bytes::new());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from_static(status));
    if let Ok(message) = HeaderValue::from_bytes(refusal.body().trim_ascii_end()) {
        headers.insert("grpc-message", message);
    }
    response
}
