//! `get`, `apply`, `diff` and `delete`: objects of every kind that the managers' HTTP API has, whichever those are.
//!
//! Here is what all of them need: the kinds, and one object of a kind. `get` and `apply` have files of their own; `diff` is `apply` that
//! stops before it changes anything.

mod apply;
mod delete;
mod export;
mod get;
mod wait;

use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;

pub use apply::{apply, diff};
pub use delete::delete;
pub use get::get;
pub use wait::wait;

use crate::{
    client::Client,
    exit::{Code, Failure},
    spec::documents::Document,
};

/// A kind as the managers tell of it.
#[derive(Debug, Clone, Deserialize)]
struct Kind {
    /// One of them, such as `service`.
    kind: String,
    /// Several, as in the API's paths.
    path: String,
    short: Vec<String>,
    /// Whether it can be declared.
    declared: bool,
}

/// All of them, in an order in which they can be declared.
async fn kinds(client: &Client) -> Result<Vec<Kind>, Failure> {
    let answer = client.rest(Method::GET, "/v1", None).await?.1;
    serde_json::from_value(answer["kinds"].clone())
        .map_err(|_| Failure::error("the manager returned an invalid list of object kinds"))
}

/// The kind that people call so: one or several, or what Docker and Kubernetes call it.
fn named<'a>(kinds: &'a [Kind], word: &str) -> Result<&'a Kind, Failure> {
    let word = word.to_lowercase();
    let is_it = |kind: &&Kind| {
        let short = kind.short.iter().any(|short| word == *short || word.strip_suffix('s') == Some(short));
        short
            || [&kind.kind, &kind.path]
                .into_iter()
                .any(|known| *known == word || known.replace('-', "") == word)
    };
    kinds.iter().find(is_it).ok_or_else(|| {
        let known: Vec<&str> = kinds.iter().map(|kind| kind.path.as_str()).collect();
        Failure::invalid(format!("\"{word}\" is no kind of object; there are {}", known.join(", ")))
    })
}

/// The kind that a declaration says, which is one word: one of Kubernetes has other fields.
fn declared<'a>(kinds: &'a [Kind], document: &Document) -> Result<&'a Kind, Failure> {
    kinds.iter().find(|kind| kind.kind == document.kind && kind.declared).ok_or_else(|| {
        let Document { kind, name, .. } = document;
        let known = kinds.iter().filter(|kind| kind.declared).map(|kind| kind.kind.as_str());
        let known = known.collect::<Vec<_>>().join(", ");
        Failure::invalid(format!("{kind}/{name}: kind: there is no \"{kind}\"; there are {known}"))
    })
}

/// What `KIND NAME…` or `KIND/NAME…` means; no names stand for all of a kind. Kinds may be listed, `svc,cm`; `all` are those that
/// can be declared.
fn targets<'a>(
    kinds: &'a [Kind],
    first: &str,
    names: &[String],
) -> Result<Vec<(&'a Kind, Option<String>)>, Failure> {
    if !first.contains('/') {
        let wanted: Vec<&Kind> = match first {
            "all" => kinds.iter().filter(|kind| kind.declared).collect(),
            _ => first.split(',').map(|word| named(kinds, word)).collect::<Result<_, _>>()?,
        };
        let names: Vec<Option<String>> =
            if names.is_empty() { vec![None] } else { names.iter().cloned().map(Some).collect() };
        let of = |kind| names.iter().map(move |name| (kind, name.clone()));
        return Ok(wanted.into_iter().flat_map(of).collect());
    }
    let both = |text: &str| {
        let (kind, name) = text
            .split_once('/')
            .ok_or_else(|| Failure::invalid(format!("\"{text}\": write KIND/NAME, as before it")))?;
        Ok((named(kinds, kind)?, Some(name.to_owned())))
    };
    std::iter::once(first).chain(names.iter().map(String::as_str)).map(both).collect()
}

impl Kind {
    /// The path of one of them.
    fn at(&self, name: &str, query: &str) -> String {
        format!("/v1/{}/{}{query}", self.path, escaped(name))
    }

    /// The declarations of all of them that have a label.
    async fn declarations(&self, client: &Client, label: Option<&str>) -> Result<Vec<Document>, Failure> {
        let trees = self.list(client, true, label).await?.into_iter();
        trees.map(|tree| Document::new(tree).map_err(Failure::error)).collect()
    }

    /// All of them that have a label; with `spec` only what was declared of each.
    async fn list(&self, client: &Client, spec: bool, label: Option<&str>) -> Result<Vec<Value>, Failure> {
        let mut all = Vec::new();
        let mut after = String::new();
        loop {
            let label = label.map(|label| format!("&label={}", escaped(label))).unwrap_or_default();
            let page = format!("/v1/{}?spec={spec}{label}{after}", self.path);
            let mut page = client.rest(Method::GET, &page, None).await?.1;
            all.extend(page["items"].as_array_mut().into_iter().flatten().map(Value::take));
            match page["next"].as_str() {
                Some(next) => after = format!("&after={}", escaped(next)),
                None => return Ok(all),
            }
        }
    }

    /// Ends one; whether its containers stop first, which takes its time.
    async fn end(&self, client: &Client, name: &str) -> Result<bool, Failure> {
        let (status, _) = client.rest(Method::DELETE, &self.at(name, ""), None).await?;
        Ok(status == StatusCode::ACCEPTED)
    }
}

/// A name as a part of a URL.
pub fn escaped(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}

/// What the managers say that a change would do.
#[derive(Debug, Clone, Deserialize)]
struct Told {
    /// `created`, `changed`, `unchanged` or `deleted`.
    change: String,
    #[serde(default)]
    before: Value,
    #[serde(default)]
    after: Value,
    #[serde(default)]
    replaced: Vec<model::request::PreviewedTask>,
    #[serde(default)]
    stopped: Vec<model::request::PreviewedTask>,
    #[serde(default)]
    warnings: Vec<String>,
}

fn unreadable(error: impl std::fmt::Display) -> Failure {
    Failure::new(Code::ERROR, format!("the managers answered something else than was asked: {error}"))
}
