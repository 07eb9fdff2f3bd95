//! The rules of a route, which a request passes before any replica sees it.

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use mesh::{http::without_port, table::HttpRoute};
use model::traffic::rules::allows;

use super::{
    client::Asked,
    reply::{Reply, refuse, to_https},
    state::Arrival,
};

const MAINTENANCE_PAGE: &str = "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
    <title>Maintenance</title>\n<h1>This service is down for maintenance</h1>\n<p>Try again later.\n";

/// The proxy's own response to a request that the route's rules keep from its replicas.
pub fn refusal(arrival: &Arrival, route: &HttpRoute, asked: &Asked) -> Option<Reply> {
    if !allows(&route.allow, asked.client.ip()) {
        return Some(refuse(StatusCode::FORBIDDEN, "your address is not allowed on this route\n"));
    }
    if let Some(port) = route.settings.redirect_https.filter(|_| !asked.secure) {
        return Some(to_https(without_port(asked.request.host()), port, asked.request.target()));
    }
    if let Some(page) = &route.service.maintenance {
        return Some(maintenance(page));
    }
    let limit = route.settings.rate_limit?;
    let now = arrival.proxy.clock.now();
    let wait = arrival.http.rate_limiter().admit(route.key, limit, asked.client.ip(), now).err()?;
    let mut reply = refuse(StatusCode::TOO_MANY_REQUESTS, "too many requests from your address\n");
    let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
    reply.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    Some(reply)
}

fn maintenance(page: &str) -> Reply {
    let mut reply = refuse(StatusCode::SERVICE_UNAVAILABLE, MAINTENANCE_PAGE);
    if !page.is_empty() {
        *reply.body_mut() = Bytes::copy_from_slice(page.as_bytes());
    }
    let headers = reply.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::RETRY_AFTER, HeaderValue::from_static("60"));
    reply
}

/// Gives a response of the proxy the route's headers. Its own go first: a refusal must not be cached for a year.
pub fn add_headers(route: &HttpRoute, reply: &mut Reply) {
    for (name, value) in route.settings.response_headers.iter().filter(|(_, value)| !value.is_empty()) {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value))
            && name != header::CACHE_CONTROL
        {
            reply.headers_mut().entry(name).or_insert(value);
        }
    }
}
