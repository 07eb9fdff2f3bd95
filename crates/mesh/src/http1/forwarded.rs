//! Who asks, as the replica is told.

use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
};

use super::{request::Request, tokens};

/// What a replica is told of the client.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    /// The address.
    pub address: &'a str,
    /// Over TLS.
    pub secure: bool,
    /// The host that it asked for, where that is another one than the request's.
    pub host: Option<&'a str>,
    /// The port that it asked, where a trusted proxy says so.
    pub port: Option<u16>,
}

/// A client as a trusted proxy tells of it.
#[derive(Debug, PartialEq, Eq)]
pub struct Told<'b> {
    /// From where.
    pub address: IpAddr,
    /// Over TLS, as far as the proxy says.
    pub secure: Option<bool>,
    /// The host that it asked for.
    pub host: Option<Cow<'b, str>>,
    /// The port that it asked.
    pub port: Option<u16>,
}

impl<'b> Told<'b> {
    /// What the proxies between a client and `address`, which is trusted, have written into its
    /// request. Only that counts which was written by a trusted one: the addresses are read from
    /// the last to the first.
    pub fn by(request: &Request<'_, 'b>, address: IpAddr, is_trusted: impl Fn(IpAddr) -> bool) -> Self {
        let mut client = address;
        for before in
            request.values("x-forwarded-for").rev().flat_map(|value| value.rsplit(|byte| *byte == b','))
        {
            let Some(before) = address_of(before) else { break };
            client = before;
            if !is_trusted(before) {
                break;
            }
        }
        let scheme = request.values("x-forwarded-proto").flat_map(tokens).last();
        let port = request.values("x-forwarded-port").flat_map(tokens).last();
        Self {
            address: client,
            port: port.and_then(|port| str::from_utf8(port).ok()?.parse().ok()),
            // The latter is Traefik's word for a WebSocket.
            secure: scheme.map(|it| it.eq_ignore_ascii_case(b"https") || it.eq_ignore_ascii_case(b"wss")),
            host: request.values("x-forwarded-host").flat_map(tokens).last().map(String::from_utf8_lossy),
        }
    }
}

/// `10.1.2.3`, `10.1.2.3:4567`, `2001:db8::1` or `[2001:db8::1]:4567`.
fn address_of(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let bare = || text.parse::<SocketAddr>().map(|address| address.ip());
    let bracketed = text.trim_start_matches('[').trim_end_matches(']');
    let address = bracketed.parse().or_else(|_| bare()).ok()?;
    Some(IpAddr::to_canonical(&address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http1::{Reading, space};

    #[test]
    fn the_port_that_a_proxy_tells_goes_before_that_of_the_host() {
        let (head, mut space) =
            (b"GET / HTTP/1.1\r\nHost: inner:8081\r\nX-Forwarded-Port: 443\r\n\r\n", space());
        let Reading::Whole(request) = Request::read(head, &mut space) else { panic!("a request") };
        let port = Told::by(&request, [10, 1, 0, 5].into(), |_| true).port;
        let sent = request.forward(Client { address: "10.1.0.5", secure: true, host: None, port });
        assert!(sent.bytes.ends_with(b"inner:8081\r\nx-forwarded-port: 443\r\n\r\n"));
    }

    #[test]
    fn only_trusted_proxies_are_believed() {
        let told = |fields: &str| {
            let head = format!("GET / HTTP/1.1\r\nHost: inner\r\n{fields}\r\n");
            let mut space = space();
            let Reading::Whole(request) = Request::read(head.as_bytes(), &mut space) else {
                panic!("{head}")
            };
            let is_trusted = |address: IpAddr| address.to_string().starts_with("10.1.");
            let told = Told::by(&request, "10.1.0.5".parse().unwrap(), is_trusted);
            (told.address.to_string(), told.secure, told.host.map(Cow::into_owned))
        };
        let fields = "X-Forwarded-For: 6.6.6.6, 192.0.2.7\r\nX-Forwarded-For: 10.1.0.9\r\n\
                      X-Forwarded-Proto: https\r\nX-Forwarded-Host: ispyb.example.org\r\n";
        assert_eq!(told(fields), ("192.0.2.7".into(), Some(true), Some("ispyb.example.org".into())));
        let hosts = "X-Forwarded-Host: first.example\r\nX-Forwarded-Host: far.example, near.example\r\n";
        assert_eq!(told(hosts).2.as_deref(), Some("near.example"));
        assert_eq!(told("X-Forwarded-Proto: wss\r\n").1, Some(true));
        assert_eq!(told(""), ("10.1.0.5".into(), None, None));
        for (written, read) in [
            ("192.0.2.7:4711", "192.0.2.7"),
            ("[2001:db9::1]:80", "2001:db9::1"),
            ("[2001:db9::1]", "2001:db9::1"),
            ("::ffff:192.0.2.7", "192.0.2.7"),
            ("unknown", "10.1.0.5"),
        ] {
            assert_eq!(told(&format!("X-Forwarded-For: {written}\r\n")).0, read, "{written}");
        }
    }
}
