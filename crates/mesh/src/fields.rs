//! Header fields that go no further than this proxy: the one list for every version of HTTP.
//!
//! Some belong to one connection. Others are how a proxy tells a server who its client is: servers believe them, so a client's own are
//! dropped, and only the proxy writes the few that it vouches for.
//!
//! Servers that turn fields into variables (CGI, WSGI, PHP) take `X_Forwarded_For` for `X-Forwarded-For`. So names are compared with
//! everything but letters and digits read as `-`.

/// RFC 9110, 7.6.1; `Expect`, which the proxy answers itself; and `HTTP2-Settings`, without which no server changes to HTTP/2
/// (RFC 7540, 3.2): the requests after such a change would pass unseen.
const OF_CONNECTION: [&str; 9] = [
    "connection",
    "expect",
    "http2-settings",
    "keep-alive",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// What some proxy or other says of its client, of the request's first host and path, or of itself.
const CLAIMS: [&str; 11] = [
    "cf-connecting-ip",
    "client-ip",
    "fastly-client-ip",
    "forwarded",
    "forwarded-for",
    "front-end-https",
    // Becomes HTTP_PROXY, by which programs find the proxy for their own requests.
    "proxy",
    "proxy-auth-cert",
    "proxy-ssl-id",
    "remote-addr",
    "true-client-ip",
];

/// The same, after `x-`. Whatever begins with `x-forward` is one as well.
const X_CLAIMS: [&str; 25] = [
    "accel-mapping",
    "client-ip",
    "cluster-client-ip",
    "envoy-external-address",
    "envoy-original-path",
    "host",
    "http-host-override",
    "original-for",
    "original-forwarded-for",
    "original-host",
    "original-proto",
    "original-uri",
    "original-url",
    "originating-ip",
    "proxied-https",
    "proxyuser-ip",
    "real-ip",
    "remote-addr",
    "remote-ip",
    "rewrite-uri",
    "rewrite-url",
    "scheme",
    "sendfile-type",
    "true-client-ip",
    "url-scheme",
];

/// Whether a field, of a request or an answer, is for one connection only.
pub fn is_of_connection(name: &str) -> bool {
    is_one_of(name.as_bytes(), &OF_CONNECTION)
}

/// Whether a field of a client's request is kept from the replica.
pub fn is_withheld(name: &str) -> bool {
    match name.as_bytes() {
        [b'x' | b'X', dash, rest @ ..] if !dash.is_ascii_alphanumeric() => {
            rest.get(..7).is_some_and(|start| reads(start, "forward")) || is_one_of(rest, &X_CLAIMS)
        }
        name => is_one_of(name, &OF_CONNECTION) || is_one_of(name, &CLAIMS),
    }
}

fn is_one_of(name: &[u8], known: &[&str]) -> bool {
    known.iter().any(|known| reads(name, known))
}

fn reads(name: &[u8], known: &str) -> bool {
    let read = |byte: &u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    name.len() == known.len() && name.iter().map(read).eq(known.bytes())
}

/// Whether this is a `Content-Type` of gRPC.
pub fn is_grpc(kind: &[u8]) -> bool {
    kind == b"application/grpc" || kind.starts_with(b"application/grpc+")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_client_says_in_place_of_a_proxy_is_withheld_however_it_is_written() {
        for name in [
            "X-Forwarded-For",
            "X_Forwarded_For",
            "x-forwarded_proto",
            "X.Forwarded.Host",
            "X-Forwarded-Ssl",
            "X-Proxied-Https",
            "X-Forwarded-Prefix",
            "X-Forwarded-Server",
            "X-Forwarded",
            "X-Forward-For",
            "X-Original-URL",
            "X_Rewrite_Url",
            "X-Real-IP",
            "Forwarded",
            "Proxy",
            "Client_IP",
            "HTTP2-Settings",
            "Transfer_Encoding",
            "Keep-Alive",
        ] {
            assert!(is_withheld(name), "{name}");
        }
    }

    #[test]
    fn other_fields_pass() {
        for name in [
            "Accept",
            "X-Requested-With",
            "X-Api-Key",
            "X",
            "X-",
            "Host",
            "Xforwarded",
            "Proxy-Status",
            "",
            "Via",
        ] {
            assert!(!is_withheld(name), "{name}");
        }
    }

    #[test]
    fn an_answer_loses_only_what_is_for_its_connection() {
        assert!(is_of_connection("Keep-Alive") && is_of_connection("upgrade"));
        assert!(!is_of_connection("X-Forwarded-For") && !is_of_connection("Proxy"));
    }
}
