//! What stands behind the `?` of a call: flags as Go and Python write them, and filters in both of their forms.

use std::collections::BTreeMap;

use axum::extract::{FromRequestParts, Query};
use http::request::Parts;
use model::request::ApiError;
use serde_json::Value;

use super::Refusal;

/// The parameters of a call.
#[derive(Debug, Default)]
pub struct Params(BTreeMap<String, String>);

impl<S: Sync> FromRequestParts<S> for Params {
    type Rejection = Refusal;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Refusal> {
        let read = Query::try_from_uri(&parts.uri);
        read.map(|Query(params)| Self(params)).map_err(|error| invalid(error.to_string()).into())
    }
}

impl Params {
    /// A parameter as it stands there.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// `1`, `true` and `True` mean yes.
    pub fn flag(&self, name: &str) -> bool {
        self.text(name).is_some_and(|text| !["0", "false", "no", "none"].contains(&&*text.to_lowercase()))
    }

    /// One of some words.
    ///
    /// # Errors
    /// There is another one.
    pub fn one_of(&self, name: &str, words: &[&str]) -> Result<Option<&str>, ApiError> {
        match self.text(name) {
            Some(text) if !words.contains(&text) => {
                Err(invalid(format!("{name}: \"{text}\" is none; write {}", words.join(" or "))))
            }
            text => Ok(text),
        }
    }

    /// A time, in seconds since 1970 with or without a fraction.
    ///
    /// # Errors
    /// There is something else.
    pub fn seconds(&self, name: &str) -> Result<Option<f64>, ApiError> {
        let read = |text: &str| {
            let seconds = text.parse::<f64>().ok().filter(|seconds| seconds.is_finite());
            seconds.ok_or_else(|| invalid(format!("{name}: \"{text}\" is no number of seconds since 1970")))
        };
        self.text(name).map(read).transpose()
    }

    /// A number.
    ///
    /// # Errors
    /// There is something else.
    pub fn number(&self, name: &str) -> Result<Option<u64>, ApiError> {
        let read = |text: &str| text.parse().map_err(|_| invalid(format!("{name}: \"{text}\" is no number")));
        self.text(name).map(read).transpose()
    }

    /// The filters; `known` are those that the call has.
    ///
    /// # Errors
    /// They are no JSON of that kind, or there is an unknown one.
    pub fn filters(&self, known: &[&str]) -> Result<Filters, ApiError> {
        let Some(text) = self.text("filters") else { return Ok(Filters::default()) };
        let wrong = || invalid(format!("invalid filter: {text}"));
        let Ok(Value::Object(all)) = serde_json::from_str(text) else { return Err(wrong()) };
        let mut filters = BTreeMap::new();
        for (name, values) in all {
            if !known.contains(&name.as_str()) {
                return Err(invalid(format!("invalid filter '{name}'; there are {}", known.join(", "))));
            }
            let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let values: Vec<String> = match values {
                // Go's form: {"web": true}.
                Value::Object(values) => {
                    values.into_iter().filter(|(_, on)| on != &Value::Bool(false)).map(|v| v.0).collect()
                }
                Value::Array(values) => values.into_iter().map(text).collect(),
                Value::Null => Vec::new(),
                one => vec![text(one)],
            };
            filters.insert(name, values);
        }
        Ok(Filters(filters))
    }
}

/// What is asked for. Values of one filter are alternatives, but labels must all be there.
#[derive(Debug, Default)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// The values of one; empty when it is not there.
    pub fn of(&self, name: &str) -> &[String] {
        self.0.get(name).map(Vec::as_slice).unwrap_or_default()
    }

    /// Puts an id where a filter has its name.
    pub fn replace(&mut self, filter: &str, name: &str, id: &str) {
        for value in self.0.get_mut(filter).into_iter().flatten() {
            if value == name {
                id.clone_into(value);
            }
        }
    }

    /// Whether one of the values passes, or there is none.
    pub fn admits(&self, name: &str, passes: impl Fn(&str) -> bool) -> bool {
        let values = self.of(name);
        values.is_empty() || values.iter().any(|value| passes(value))
    }

    /// Whether a text is one of the values.
    pub fn is(&self, name: &str, text: &str) -> bool {
        self.admits(name, |value| value == text)
    }

    /// The same in any case, as in Swarm: docker prints states with a capital.
    pub fn is_word(&self, name: &str, word: &str) -> bool {
        self.admits(name, |value| value.eq_ignore_ascii_case(word))
    }

    /// Whether one of the values is a part of a text. Docker takes regular expressions there, of
    /// which scripts use `^` and `$`.
    pub fn is_in(&self, name: &str, text: &str) -> bool {
        let anchored = format!("^{text}$");
        self.admits(name, |part| anchored.contains(part))
    }

    /// Whether a text begins with one of the values.
    pub fn begins(&self, name: &str, text: &str) -> bool {
        self.admits(name, |value| text.starts_with(value))
    }

    /// Whether all of the labels are there: `key`, or `key=value`.
    pub fn labels(&self, name: &str, labels: &BTreeMap<String, String>) -> bool {
        self.of(name).iter().all(|wanted| match wanted.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|known| known == value),
            None => labels.contains_key(wanted),
        })
    }
}

fn invalid(message: String) -> ApiError {
    ApiError::malformed(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filters(text: &str) -> Result<Filters, ApiError> {
        Params([("filters".to_owned(), text.to_owned())].into()).filters(&["name", "label"])
    }

    #[test]
    fn filters_are_read_as_go_and_as_python_write_them() {
        for text in [
            r#"{"name":{"web":true},"label":{"a=1":true,"b":true}}"#,
            r#"{"name":["web"],"label":["a=1","b"]}"#,
        ] {
            let filters = filters(text).expect(text);
            assert!(filters.begins("name", "web2") && !filters.begins("name", "we"), "{text}");
            assert!(
                filters.labels("label", &[("a".into(), "1".into()), ("b".into(), "".into())].into()),
                "{text}"
            );
            assert!(!filters.labels("label", &[("a".into(), "1".into())].into()), "{text}");
        }
        assert!(filters(r#"{"nmae":["web"]}"#).is_err() && filters("web").is_err());
    }

    #[test]
    fn only_a_whole_name_is_replaced_by_its_id() {
        let mut filters = filters(r#"{"name":["n1","n10"]}"#).expect("filters");
        filters.replace("name", "n1", "4f2a");
        assert_eq!(filters.of("name"), ["4f2a", "n10"]);
    }

    #[test]
    fn the_network_of_the_host_is_listed_but_not_as_one_of_a_stack() {
        let is_listed = |text| crate::docker::networks::admits_host(&filters(text).expect(text));
        assert!(is_listed("{}") && is_listed(r#"{"name":["host"]}"#));
        assert!(!is_listed(r#"{"name":["front"]}"#) && !is_listed(r#"{"label":["stack=shop"]}"#));
    }

    #[test]
    fn flags_are_read_as_go_and_as_python_write_them() {
        let flag = |text: &str| Params([("follow".to_owned(), text.to_owned())].into()).flag("follow");
        assert!(flag("1") && flag("true") && flag("True"));
        assert!(!flag("0") && !flag("false") && !flag("False") && !flag(""));
    }

    #[test]
    fn a_word_may_have_capitals_and_a_part_may_have_anchors() {
        let of = |value: &str| Filters([("name".to_owned(), vec![value.to_owned()])].into());
        assert!(of("Running").is_word("name", "running") && !of("run").is_word("name", "running"));
        assert!(["ron", "^fr", "^front$"].iter().all(|part| of(part).is_in("name", "front")));
        assert!(!of("^front$").is_in("name", "front2") && !of("^ron").is_in("name", "front"));
    }

    #[test]
    fn a_word_or_a_time_that_is_none_is_refused() {
        let of = |text: &str| Params([("it".to_owned(), text.to_owned())].into());
        assert_eq!(of("previous").one_of("it", &["previous"]).ok(), Some(Some("previous")));
        assert!(of("true").one_of("it", &["previous"]).is_err());
        assert_eq!(of("1.5").seconds("it").ok(), Some(Some(1.5)));
        assert!(of("2027-01-01").seconds("it").is_err() && of("inf").seconds("it").is_err());
    }
}
