//! Mappings of a Compose file, read key by key. What becomes of each key is noted, and a key that nobody
//! asked for is a mistake: none is ignored in silence.

use std::collections::BTreeMap;
use std::{
    cell::RefCell,
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};

use model::{message, validate::Problem};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{jobs::path_in_files, origin};
use spec_flags::{Source, value};

/// What became of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "result", content = "text")]
pub enum Verdict {
    /// It means here what it means to Compose.
    Honoured,
    /// It means nearly the same; how.
    Mapped(String),
    /// It has no effect, which changes neither data nor access; why nothing is lost.
    Ignored(String),
    /// It is carried out once an admin has granted it; what, and how.
    NeedsGrant(String),
    /// The stack cannot be deployed with it; what is wrong.
    Refused(String),
}

/// A key and what became of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Remark {
    /// Such as `services.web.image`.
    pub path: String,
    /// What.
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// All that is noted while files are read.
pub struct Notes<'s> {
    /// Where the files come from.
    pub source: &'s dyn Source,
    remarks: RefCell<Vec<Remark>>,
    problems: RefCell<Vec<Problem>>,
    /// Every YAML document that was read, with its file.
    documents: RefCell<Vec<(PathBuf, Value)>>,
    /// The sources of bind mounts that were written as relative paths, made absolute.
    relative: RefCell<BTreeSet<String>>,
    /// The variables that each service's containers get, by the service's path.
    pub environments: RefCell<BTreeMap<String, BTreeMap<String, String>>>,
}

impl<'s> Notes<'s> {
    pub fn new(source: &'s dyn Source) -> Self {
        Self {
            source,
            remarks: RefCell::default(),
            problems: RefCell::default(),
            documents: RefCell::default(),
            relative: RefCell::default(),
            environments: RefCell::default(),
        }
    }

    /// Notes what became of a key. One that is not honoured may have several remarks.
    pub fn remark(&self, path: &str, verdict: Verdict) {
        let mut remarks = self.remarks.borrow_mut();
        let is_replaced = |before: &Verdict| *before == Verdict::Honoured || *before == verdict;
        remarks.retain(|remark| remark.path != path || !is_replaced(&remark.verdict));
        remarks.push(Remark { path: path.to_owned(), verdict });
    }

    /// Notes a mistake.
    pub fn problem(&self, path: &str, message: impl std::fmt::Display) {
        let problem = Problem::invalid(path, message);
        let mut problems = self.problems.borrow_mut();
        // Files that name their project are read twice.
        if !problems.contains(&problem) {
            problems.push(problem);
        }
    }

    /// Records a document, so that problems can name its file.
    pub fn document(&self, file: &Path, tree: Value) {
        self.documents.borrow_mut().push((file.to_owned(), tree));
    }

    /// Records that the source of a bind mount was written as a relative path.
    pub fn note_relative(&self, path: &str) {
        self.relative.borrow_mut().insert(path.to_owned());
    }

    /// Whether the source of a bind mount was written as a relative path.
    pub fn is_relative(&self, path: &str) -> bool {
        self.relative.borrow().contains(path)
    }

    /// The value, or `None` and a mistake more.
    pub fn check<T>(&self, path: &str, value: Result<T, String>) -> Option<T> {
        value.map_err(|message| self.problem(path, message)).ok()
    }

    /// The remarks, and the problems, each with the files that contain its key.
    pub fn into_parts(self, jobs: &BTreeSet<String>) -> (Vec<Remark>, Vec<Problem>) {
        let (documents, mut problems) = (self.documents.into_inner(), self.problems.into_inner());
        self.remarks.borrow_mut().iter_mut().for_each(|remark| path_in_files(&mut remark.path, jobs));
        for problem in &mut problems {
            path_in_files(&mut problem.path, jobs);
            let files = origin::files(&documents, &problem.path);
            if !files.is_empty() {
                problem.message = message!(InFile { cause: problem.message, files: files.join(" or ") });
            }
        }
        (self.remarks.into_inner(), problems)
    }
}

/// One mapping, of which keys are taken until none is left.
pub struct Section<'n> {
    /// Where it stands in the file.
    pub path: String,
    keys: Map<String, Value>,
    /// Shared by all sections.
    pub notes: &'n Notes<'n>,
}

impl<'n> Section<'n> {
    /// The mapping at a place; a mistake when it is none.
    pub fn new(path: &str, value: Value, notes: &'n Notes<'n>) -> Self {
        let keys = match value {
            Value::Object(keys) => keys,
            Value::Null => Map::new(),
            _ => {
                notes.problem(path, "a mapping is expected here");
                Map::new()
            }
        };
        Self { path: path.to_owned(), keys, notes }
    }

    /// The path of one of its keys.
    pub fn at(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// A value that is honoured.
    pub fn take(&mut self, key: &str) -> Option<Value> {
        let value = self.keys.remove(key)?;
        self.notes.remark(&self.at(key), Verdict::Honoured);
        (!value.is_null()).then_some(value)
    }

    /// A value that stays to be taken.
    pub fn peek(&self, key: &str) -> Option<&Value> {
        self.keys.get(key)
    }

    /// Whether it says something of a key.
    pub fn has(&self, key: &str) -> bool {
        self.keys.get(key).is_some_and(|value| !value.is_null())
    }

    /// A value that is honoured in another way, if it is there.
    pub fn take_mapped(&mut self, key: &str, how: &str) -> Option<Value> {
        let value = self.take(key)?;
        self.notes.remark(&self.at(key), Verdict::Mapped(how.to_owned()));
        Some(value)
    }

    /// Refuses keys that are not implemented, each with what to write instead. A key whose value
    /// is empty, false, 0 or `default` asks for nothing, and is accepted.
    pub fn refuse(&mut self, keys: &[(&str, &str)]) {
        for (key, instead) in keys {
            if self.keys.remove(*key).is_some_and(|value| !is_unset(&value)) {
                self.notes.problem(&self.at(key), format!("not supported; {instead}"));
            }
        }
    }

    /// Takes a key if its value is one of `defaults`, which describe what the cluster does anyway.
    pub fn accept(&mut self, key: &str, defaults: &[&str]) {
        if self.keys.get(key).and_then(scalar).is_some_and(|value| defaults.contains(&&*value)) {
            self.take(key);
        }
    }

    /// The keys that have not been taken yet.
    pub fn remaining(&self) -> impl Iterator<Item = &String> {
        self.keys.iter().filter(|(key, value)| !key.starts_with("x-") && !value.is_null()).map(|(key, _)| key)
    }

    /// Keys that have no effect, each with the reason. Only for keys that change neither data nor
    /// access; all others go to [`refuse`](Self::refuse).
    pub fn ignore(&mut self, keys: &[(&str, &str)]) {
        for (key, instead) in keys {
            if self.keys.remove(*key).is_some() {
                self.notes.remark(&self.at(key), Verdict::Ignored((*instead).to_owned()));
            }
        }
    }

    /// A text, or a number or truth as a text.
    pub fn text(&mut self, key: &str) -> Option<String> {
        let value = self.take(key)?;
        let text = scalar(&value);
        self.notes.check(&self.at(key), text.ok_or_else(|| "a text is expected here".to_owned()))
    }

    /// A truth.
    pub fn flag(&mut self, key: &str) -> Option<bool> {
        self.read(key, truth)
    }

    /// A value that is read from its text.
    pub fn read<T>(&mut self, key: &str, read: impl Fn(&str) -> Result<T, String>) -> Option<T> {
        let text = self.text(key)?;
        self.notes.check(&self.at(key), read(&text))
    }

    /// One of a few words.
    pub fn choice<T: Copy>(&mut self, key: &str, words: &[(&str, T)]) -> Option<T> {
        self.read(key, |text| {
            let found = words.iter().find(|(word, _)| *word == text);
            found.map(|(_, value)| *value).ok_or_else(|| {
                let known: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
                format!("\"{text}\" is none of {}", known.join(", "))
            })
        })
    }

    /// A whole number.
    pub fn count(&mut self, key: &str) -> Option<u32> {
        self.read(key, |text| text.parse().map_err(|_| format!("\"{text}\" is no whole number")))
    }

    /// A span such as `1m30s`.
    pub fn duration(&mut self, key: &str) -> Option<Duration> {
        self.read(key, value::duration)
    }

    /// A size such as `512m`.
    pub fn bytes(&mut self, key: &str) -> Option<u64> {
        self.read(key, value::bytes)
    }

    /// A list, of which one value may stand alone.
    pub fn list(&mut self, key: &str) -> Vec<Value> {
        match self.take(key) {
            None => Vec::new(),
            Some(Value::Array(values)) => values,
            Some(value) => vec![value],
        }
    }

    /// A list of texts.
    pub fn texts(&mut self, key: &str) -> Vec<String> {
        let values = self.list(key);
        self.all_texts(key, &values)
    }

    /// The values of a list, which are all texts: `- --level: debug` would be a mapping, and lost.
    pub fn all_texts(&self, key: &str, values: &[Value]) -> Vec<String> {
        let one = |(position, value): (usize, &Value)| {
            let text = scalar(value).ok_or_else(|| "a text is expected here; put it in quotes".to_owned());
            self.notes.check(&format!("{}[{position}]", self.at(key)), text)
        };
        values.iter().enumerate().filter_map(one).collect()
    }

    /// A mapping of texts, which may also be a list of `KEY=VALUE`; what has no value is `None`.
    pub fn pairs(&mut self, key: &str) -> Vec<(String, Option<String>)> {
        match self.take(key) {
            None => Vec::new(),
            Some(Value::Object(pairs)) => {
                for (name, _) in pairs.iter().filter(|(_, value)| value.is_array() || value.is_object()) {
                    self.notes.problem(&format!("{}.{name}", self.at(key)), "one value is expected here");
                }
                pairs.into_iter().map(|(name, value)| (name, scalar(&value))).collect()
            }
            Some(Value::Array(lines)) => self.all_texts(key, &lines).iter().map(|line| pair(line)).collect(),
            Some(_) => {
                self.notes.problem(&self.at(key), "a mapping or a list of KEY=VALUE is expected here");
                Vec::new()
            }
        }
    }

    /// The same, where nothing is as good as an empty text.
    pub fn labels(&mut self, key: &str) -> Vec<(String, String)> {
        self.pairs(key).into_iter().map(|(name, value)| (name, value.unwrap_or_default())).collect()
    }

    /// A mapping below this one.
    pub fn section(&mut self, key: &str) -> Option<Section<'n>> {
        let value = self.take(key)?;
        Some(Section::new(&self.at(key), value, self.notes))
    }

    /// The mappings below this one, by name.
    pub fn sections(&mut self, key: &str) -> Vec<(String, Section<'n>)> {
        let Some(all) = self.section(key) else { return Vec::new() };
        let (path, notes) = (all.path, all.notes);
        let one = |(name, value)| {
            let section = Section::new(&format!("{path}.{name}"), value, notes);
            (name, section)
        };
        all.keys.into_iter().map(one).collect()
    }

    /// Nothing may be left: a key that Compose does not know is a slip of the pen.
    pub fn finish(mut self) {
        // At the top it may hold an anchor.
        if !self.path.is_empty() {
            self.refuse(&[("x-orch", "move x-orch into a service, beside image")]);
        }
        for key in self.keys.keys().filter(|key| !key.starts_with("x-")) {
            self.notes.problem(&self.at(key), "there is no such key in the Compose specification");
        }
    }
}

/// Whether a value asks for nothing.
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Array(list) => list.iter().all(is_unset),
        Value::Object(keys) => keys.values().all(is_unset),
        other => scalar(other)
            .is_none_or(|text| ["", "0", "default"].contains(&&*text) || truth(&text) == Ok(false)),
    }
}

/// `KEY=VALUE` or `KEY`
pub fn pair(line: &str) -> (String, Option<String>) {
    match line.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (line.to_owned(), None),
    }
}

/// The parts of `SOURCE:TARGET[:OPTIONS]`. An absolute source ends only at `:/`, since `./data` has
/// got the project's directory before it, whose name may have colons.
pub fn short_volume(text: &str) -> Vec<&str> {
    match text.find(":/").filter(|_| text.starts_with('/')) {
        Some(end) => std::iter::once(&text[..end]).chain(text[end + 1..].split(':')).collect(),
        None => text.split(':').collect(),
    }
}

/// What is no list and no mapping, as people wrote it.
pub fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        // `12e3` is a float to YAML, and 12000 to Compose.
        Value::Number(number) if number.is_f64() => number.as_f64().map(|float| float.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(truth) => Some(truth.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Reads true or false, in the words that Compose takes.
///
/// # Errors
/// It is neither.
pub fn truth(text: &str) -> Result<bool, String> {
    match &*text.to_ascii_lowercase() {
        "true" | "yes" | "on" => Ok(true),
        "false" | "no" | "off" => Ok(false),
        _ => Err(format!("\"{text}\" is neither true nor false")),
    }
}
