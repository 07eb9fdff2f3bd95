//! How a browser shows its [dashboard session](model::access::dashboard) in each request.
//!
//! The certificate lies in a cookie that no script can read, and the session's key, a random secret,
//! in the page's own storage, from where the page sends it as a header. Cookies go to every port of a
//! host, so a service published on a manager's machine gets the certificate; a page of another site
//! can neither send the header nor read the storage.

use ::http::{HeaderMap, HeaderValue, header::COOKIE};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

/// Browsers take a cookie of this name only over TLS, for exactly this host and all of its paths.
const NAME: &str = "__Host-orch";
/// Where the page shows the key.
const KEY: &str = "orch-key";
/// Where it says which port the browser has it from, which tunnels and proxies hide from us.
const PORT: &str = "orch-port";

/// Each port has a cookie of its own, as it has a storage: tunnels lead to several clusters on one
/// host name.
fn cookie_name(headers: &HeaderMap) -> String {
    let port = headers.get(PORT).and_then(|port| port.to_str().ok()?.parse::<u16>().ok());
    port.map_or_else(|| NAME.to_owned(), |port| format!("{NAME}-{port}"))
}

/// The certificate (DER) and the key that a request shows; not verified yet.
pub fn shown(headers: &HeaderMap) -> Option<(Vec<u8>, [u8; 32])> {
    let key = URL_SAFE_NO_PAD.decode(headers.get(KEY)?).ok()?.try_into().ok()?;
    // As bytes: the cookies of other applications on this host name need not be ASCII.
    let cookies = headers.get_all(COOKIE).iter().flat_map(|all| all.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = cookies.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
    let ours = cookie_name(headers);
    let (_, certificate) = pairs.find(|(name, _)| *name == ours)?;
    Some((URL_SAFE_NO_PAD.decode(certificate).ok()?, key))
}

/// The cookie that holds a certificate (DER) until the browser is closed; without one it ends at
/// once. `headers` are those of the request.
pub fn cookie(headers: &HeaderMap, certificate: Option<&[u8]>) -> HeaderValue {
    let (value, life) = match certificate {
        Some(certificate) => (URL_SAFE_NO_PAD.encode(certificate), ""),
        None => (String::new(), "; Max-Age=0"),
    };
    let name = cookie_name(headers);
    let text = format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Strict{life}");
    let mut cookie = HeaderValue::from_str(&text).expect("base64 and plain words");
    cookie.set_sensitive(true);
    cookie
}

/// A key as the page keeps and shows it.
pub fn written(key: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(key)
}

/// What [`written`] wrote.
pub fn read(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_read_only_where_both_halves_are_shown() {
        let headers = |pairs: &[(&'static str, String)]| {
            let pairs = pairs.iter().map(|(name, value)| {
                (name.parse().expect("a name"), HeaderValue::from_bytes(value.as_bytes()).expect("a value"))
            });
            pairs.collect::<HeaderMap>()
        };
        let cookie = cookie(&HeaderMap::new(), Some(b"certificate"));
        let cookie = cookie.to_str().expect("text").split(';').next().expect("a pair");
        let (cookies, key) = (("cookie", format!("user=René; {cookie}")), (KEY, written(&[7; 32])));
        let both = shown(&headers(&[cookies.clone(), key.clone()]));
        assert_eq!(both, Some((b"certificate".to_vec(), [7; 32])));
        assert_eq!(shown(&headers(&[cookies])), None);
        assert_eq!(shown(&headers(std::slice::from_ref(&key))), None);

        let ports = ["8443", "9443"];
        let jar = ports.map(|port| {
            let set = super::cookie(&headers(&[(PORT, port.to_owned())]), Some(port.as_bytes()));
            set.to_str().expect("text").split(';').next().expect("a pair").to_owned()
        });
        for port in ports {
            let asked = headers(&[("cookie", jar.join("; ")), key.clone(), (PORT, port.to_owned())]);
            assert_eq!(shown(&asked).expect("a login").0, port.as_bytes(), "each port has its own");
        }
    }
}
