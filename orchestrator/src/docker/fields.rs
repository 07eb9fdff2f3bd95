//! Declarations as Go's decoder takes them: names of fields without regard to case, `null` as absent.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use model::{request::ApiError, validate::Problem};
use serde_json::{Map, Value};

/// What Go leaves out, or could as well.
pub fn says_nothing(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty() || text == "default",
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.values().all(says_nothing),
    }
}

/// What is to be said of a declaration.
#[derive(Debug, Default)]
pub struct Notes {
    /// Why it is refused.
    pub problems: RefCell<Vec<Problem>>,
    /// What is done without.
    pub warnings: RefCell<Vec<String>>,
}

impl Notes {
    /// Refuses it because of the field at `path`.
    pub fn problem(&self, path: &str, message: impl Into<String>) {
        self.problems.borrow_mut().push(Problem::invalid(path, message.into()));
    }

    /// Goes on, and says so.
    pub fn warn(&self, message: impl Into<String>) {
        self.warnings.borrow_mut().push(message.into());
    }

    /// What was read, with the warnings.
    ///
    /// # Errors
    /// All problems.
    pub fn finish<T>(self, read: T) -> Result<(T, Vec<String>), ApiError> {
        let problems = self.problems.into_inner();
        if problems.is_empty() { Ok((read, self.warnings.into_inner())) } else { Err(problems.into()) }
    }

    /// A value, or a problem.
    pub fn check<T>(&self, path: &str, result: Result<T, impl ToString>) -> Option<T> {
        result.map_err(|error| self.problem(path, error.to_string())).ok()
    }
}

/// An object of a declaration; one that is absent is empty.
#[derive(Clone)]
pub struct Fields<'a> {
    path: String,
    object: Option<&'a Map<String, Value>>,
    /// Where problems go.
    pub notes: &'a Notes,
}

impl<'a> Fields<'a> {
    /// The whole declaration.
    pub fn new(value: &'a Value, notes: &'a Notes) -> Self {
        Self::at(String::new(), Some(value), notes)
    }

    fn at(path: String, value: Option<&'a Value>, notes: &'a Notes) -> Self {
        let object = value.and_then(Value::as_object);
        if value.is_some() && object.is_none() {
            notes.problem(&path, "an object is expected here");
        }
        Self { path, object, notes }
    }

    /// The path of a field, for people.
    pub fn path(&self, name: &str) -> String {
        if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) }
    }

    /// A field as it is; `None` also for `null`.
    pub fn get(&self, name: &str) -> Option<&'a Value> {
        let object = self.object?;
        let found = object.get(name).or_else(|| {
            object.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
        });
        found.filter(|value| !value.is_null())
    }

    /// Whether there is such a field.
    pub fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Whether it says anything at all.
    pub fn is_empty(&self) -> bool {
        self.object.is_none_or(|object| object.values().all(says_nothing))
    }

    /// Refuses fields other than the `known` ones, unless they are empty. Go's decoder would drop
    /// them, and a mistyped `ReadOnly` would leave a mount writable.
    pub fn refuse_unknown(&self, known: &[&str]) {
        for (name, value) in self.object.into_iter().flatten() {
            if !says_nothing(value) && !known.iter().any(|known| known.eq_ignore_ascii_case(name)) {
                self.notes
                    .problem(&self.path(name), format!("unknown field; write one of {}", known.join(", ")));
            }
        }
    }

    /// Refuses a flag that is set, with what to write `instead`.
    pub fn refuse_flag(&self, name: &str, instead: &str) {
        if self.flag(name) {
            self.notes.problem(&self.path(name), format!("not supported; {instead}"));
        }
    }

    /// An object in it.
    pub fn section(&self, name: &str) -> Self {
        Self::at(self.path(name), self.get(name), self.notes)
    }

    /// Objects in it.
    pub fn sections(&self, name: &str) -> Vec<Self> {
        let entries = self.list(name).iter().enumerate();
        entries
            .map(|(at, value)| Self::at(format!("{}[{at}]", self.path(name)), Some(value), self.notes))
            .collect()
    }

    /// A list; empty when absent.
    pub fn list(&self, name: &str) -> &'a [Value] {
        self.typed(name, "a list", |value| value.as_array().map(Vec::as_slice)).unwrap_or_default()
    }

    /// A text; `None` also for an empty one, which Go writes for none.
    pub fn text(&self, name: &str) -> Option<String> {
        let text = self.typed(name, "a text", Value::as_str).filter(|text| !text.is_empty());
        text.map(str::to_owned)
    }

    /// Texts; empty when absent.
    pub fn texts(&self, name: &str) -> Vec<String> {
        let text = |value: &Value| match value.as_str() {
            Some(text) => Some(text.to_owned()),
            None => {
                self.notes.problem(&self.path(name), "texts are expected here");
                None
            }
        };
        self.list(name).iter().filter_map(text).collect()
    }

    /// Texts by name, such as labels.
    pub fn map(&self, name: &str) -> BTreeMap<String, String> {
        let Some(object) = self.typed(name, "an object", Value::as_object) else { return BTreeMap::new() };
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        object
            .iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(key, value)| (key.clone(), text(value)))
            .collect()
    }

    /// A number that is not negative; Go writes 0 for none.
    pub fn number(&self, name: &str) -> u64 {
        self.typed(name, "a number that is not negative", Value::as_u64).unwrap_or_default()
    }

    /// The same where a smaller one is enough.
    pub fn count(&self, name: &str) -> u32 {
        u32::try_from(self.number(name)).unwrap_or(u32::MAX)
    }

    /// Nanoseconds.
    pub fn duration(&self, name: &str) -> Option<Duration> {
        self.get(name)?;
        Some(Duration::from_nanos(self.number(name)))
    }

    /// Whether something is so; not when absent.
    pub fn flag(&self, name: &str) -> bool {
        self.typed(name, "true or false", Value::as_bool).unwrap_or_default()
    }

    fn typed<T>(&self, name: &str, expected: &str, read: impl Fn(&'a Value) -> Option<T>) -> Option<T> {
        let value = self.get(name)?;
        let read = read(value);
        if read.is_none() {
            self.notes.problem(&self.path(name), format!("{expected} is expected here"));
        }
        read
    }
}
