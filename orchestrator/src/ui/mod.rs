//! The dashboard: files that browsers run, compiled into this program. Everything that they show
//! comes from `/v1`, for whoever is logged in.
//!
//! In a debug build they are read from here at each request: change one, and reload the page.
//!
//! Read in this order: `index.html`, `app.js` (which page is shown, and when it is drawn anew),
//! `dom.js` (how), `api.js` (what managers are asked), `actions.js` (every button), then the pages:
//! `overview.js`, `service.js`, `release.js`, `stack.js`, `node.js`, `crons.js`, `volumes.js`, `users.js`, `audit.js`,
//! `login.js`; and what several of them show:
//! `traffic.js` (curves), `logs.js`.

use std::{borrow::Cow, sync::LazyLock};

use ::http::{
    HeaderMap, HeaderValue, StatusCode,
    header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH},
};
use axum::{
    Router,
    extract::Path,
    response::{IntoResponse, Response},
    routing::get,
};

/// Nothing from elsewhere, no text that runs, and no other page around it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'none'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

struct File {
    name: &'static str,
    kind: &'static str,
    text: &'static str,
}

macro_rules! files {
    ($($name:literal $kind:expr,)*) => {
        [$(File { name: $name, kind: $kind, text: include_str!($name) },)*]
    };
}

static FILES: [File; 21] = files! {
    "index.html" HTML,
    "style.css" CSS,
    "icon.svg" "image/svg+xml",
    "app.js" SCRIPT,
    "dom.js" SCRIPT,
    "api.js" SCRIPT,
    "words.js" SCRIPT,
    "actions.js" SCRIPT,
    "search.js" SCRIPT,
    "logs.js" SCRIPT,
    "overview.js" SCRIPT,
    "service.js" SCRIPT,
    "node.js" SCRIPT,
    "audit.js" SCRIPT,
    "release.js" SCRIPT,
    "stack.js" SCRIPT,
    "users.js" SCRIPT,
    "volumes.js" SCRIPT,
    "crons.js" SCRIPT,
    "traffic.js" SCRIPT,
    "login.js" SCRIPT,
};

/// What all files are together. Their addresses hold it, so that browsers ask for none of them twice.
static VERSION: LazyLock<String> = LazyLock::new(|| hash(&FILES.each_ref().map(|file| file.text).concat()));

/// `/` and the files below `/ui`, for everybody: they say nothing of the cluster.
pub fn router() -> Router {
    let router = FILES.iter().fold(Router::new(), |router, file| {
        router.route(&format!("/ui/{}", file.name), get(async |headers: HeaderMap| file.answer(&headers)))
    });
    router.route("/", get(async |headers: HeaderMap| FILES[0].answer(&headers))).route(
        "/ui/{version}/{name}",
        get(async |Path((version, name)): Path<(String, String)>, headers: HeaderMap| {
            let file = FILES.iter().find(|file| file.name == name).ok_or(StatusCode::NOT_FOUND)?;
            let mut answer = file.answer(&headers);
            // While managers are upgraded, the page may come from one and its scripts from another.
            if version == *VERSION && !cfg!(debug_assertions) {
                let for_good = HeaderValue::from_static("max-age=31536000, immutable");
                answer.headers_mut().insert(CACHE_CONTROL, for_good);
            }
            Ok::<_, StatusCode>(answer)
        }),
    )
}

fn hash(text: &str) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

impl File {
    fn text(&self) -> Cow<'static, str> {
        let text = self.as_written();
        if self.kind == HTML { text.replace("\"/ui/", &format!("\"/ui/{}/", *VERSION)).into() } else { text }
    }

    fn as_written(&self) -> Cow<'static, str> {
        if cfg!(debug_assertions)
            && let Ok(text) = std::fs::read_to_string(
                concat!(env!("CARGO_MANIFEST_DIR"), "/src/ui/").to_owned() + self.name,
            )
        {
            return text.into();
        }
        self.text.into()
    }

    fn answer(&self, headers: &HeaderMap) -> Response {
        let text = self.text();
        let tag = HeaderValue::from_str(&format!("\"{}\"", hash(&text))).expect("hex");
        let is_known = headers.get(IF_NONE_MATCH) == Some(&tag);
        let mut response = match is_known {
            true => StatusCode::NOT_MODIFIED.into_response(),
            false => text.into_owned().into_response(),
        };
        let fixed = [
            (CONTENT_TYPE, self.kind),
            // Asked for again each time, and sent again only after an upgrade.
            (CACHE_CONTROL, "no-cache"),
            (::http::header::CONTENT_SECURITY_POLICY, POLICY),
            (::http::header::X_FRAME_OPTIONS, "DENY"),
            (::http::header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (::http::header::REFERRER_POLICY, "no-referrer"),
        ];
        let headers = response.headers_mut();
        headers.extend(fixed.map(|(name, value)| (name, HeaderValue::from_static(value))));
        headers.insert(ETAG, tag);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_sent_once_and_all_of_them_are_small() {
        let file = &FILES[0];
        let first = file.answer(&HeaderMap::new());
        let known = HeaderMap::from_iter([(IF_NONE_MATCH, first.headers()[ETAG].clone())]);
        assert_eq!(
            (first.status(), file.answer(&known).status()),
            (StatusCode::OK, StatusCode::NOT_MODIFIED)
        );
        let page = file.text();
        assert!(page.contains(&format!("src=\"/ui/{}/app.js\"", *VERSION)), "{page}");
        for script in FILES.iter().filter(|file| file.kind == SCRIPT) {
            assert!(
                FILES[0].text.contains(&format!("\"/ui/{}\"", script.name)),
                "{} is fetched late",
                script.name
            );
        }
        let sum: usize = FILES.iter().map(|file| file.text.len()).sum();
        assert!(sum < 100_000, "{sum} bytes");
    }
}
