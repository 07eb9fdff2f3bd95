//! Files with declarations of any kind: YAML, where `---` stands between several, JSON or TOML. Each says its `kind` and its `name`;
//! several may also stand together in a list `items`.

use std::path::{Path, PathBuf};

use declaration::{
    Problems,
    text::{json_error, toml_tree},
};
use serde::Serialize;
use serde_json::{Map, Value};
use spec_flags::{Local, file::read_text, yaml};

use crate::exit::Failure;

const ENDINGS: [&str; 4] = ["yaml", "yml", "json", "toml"];

/// A declaration of any kind.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Document {
    /// One word, such as `service`.
    pub kind: String,
    /// Unique among its kind.
    pub name: String,
    /// Everything else.
    #[serde(flatten)]
    pub fields: Map<String, Value>,
}

impl Document {
    /// Takes a tree apart.
    ///
    /// # Errors
    /// It has no kind or no name.
    pub fn new(tree: Value) -> Result<Self, String> {
        let Value::Object(mut fields) = tree else { return Err("a declaration has fields".into()) };
        let mut take = |field: &str| match fields.remove(field) {
            Some(Value::String(text)) if !text.is_empty() => Ok(text),
            Some(other) if !other.is_null() && !other.is_string() => {
                Err(format!("{field}: {other} is no text; put quotes around it"))
            }
            _ => Err(format!("{field} is missing")),
        };
        let kind = take("kind")?;
        let name = take("name").or_else(|missing| take("host").map_err(|_| missing))?;
        // It would pass for one that is left out, and the present value would stay.
        if let Some(field) =
            ["value", "value_base64"].iter().find(|it| fields.get(**it) == Some(&Value::Null))
        {
            return Err(format!(
                "{field} is empty, or begins with # or &; put quotes around it, or leave it out"
            ));
        }
        Ok(Self { kind, name, fields })
    }

    /// As the managers take it.
    pub fn tree(&self) -> Value {
        serde_json::to_value(self).expect("a declaration is plain data")
    }
}

/// Reads all declarations of files, of the files in folders, and of standard input (`-`).
///
/// # Errors
/// Something cannot be read; or all declarations without a kind or name, and those that are there twice.
pub fn load(paths: &[PathBuf]) -> Result<Vec<Document>, Failure> {
    let mut problems = Problems::default();
    let mut documents: Vec<Document> = Vec::new();
    for path in files(paths)? {
        let place = path.display().to_string();
        let trees = parse(&path, &read_text(&path, &Local)?)
            .map_err(|error| Failure::invalid(format!("{place}: {error}")))?;
        for (number, tree) in trees.into_iter().enumerate() {
            let place = format!("{place}, number {}", number + 1);
            let Some(document) = problems.take(&place, Document::new(tree)) else { continue };
            if documents.iter().any(|other| (&other.kind, &other.name) == (&document.kind, &document.name)) {
                problems.add(&place, format!("{} {} is declared twice", document.kind, document.name));
            }
            documents.push(document);
        }
    }
    Ok(problems.finish(documents)?)
}

/// Folders give way to their files, by name.
fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let mut found = below(path)?;
        if found.is_empty() {
            let message = format!("{} has no files that end in {}", path.display(), ENDINGS.join(", "));
            return Err(Failure::invalid(message));
        }
        found.sort();
        files.append(&mut found);
    }
    Ok(files)
}

/// The files of a folder and of those in it, but hidden ones. None is passed over for an error:
/// `--prune` would delete what it declares.
fn below(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let unread = |error| Failure::file("read", folder, &error);
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(unread)? {
        let path = entry.map_err(unread)?.path();
        if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) {
            continue;
        }
        let ending = path.extension().unwrap_or_default();
        if path.is_dir() {
            found.append(&mut below(&path)?);
        } else if ENDINGS.iter().any(|known| ending.eq_ignore_ascii_case(known)) {
            found.push(path);
        }
    }
    Ok(found)
}

fn parse(path: &Path, text: &str) -> Result<Vec<Value>, String> {
    let is_toml = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("toml"));
    // JSON is YAML, but for its errors.
    let trees: Vec<Value> = if is_toml {
        vec![toml_tree(text)?]
    } else if text.trim_start().starts_with('{') {
        yaml::check(text)?;
        serde_json::Deserializer::from_str(text)
            .into_iter()
            .collect::<Result<_, _>>()
            .or_else(|error| from_yaml(text).map_err(|_| json_error(text, &error)))?
    } else {
        match yaml::check(text).and_then(|()| from_yaml(text)) {
            Ok(trees) if trees.iter().all(Value::is_object) => trees,
            wrong => vec![toml_tree(text).map_err(|_| {
                wrong.err().unwrap_or_else(|| "is neither YAML, JSON nor TOML with fields".into())
            })?],
        }
    };
    let apart = |mut tree: Value| match tree["items"].take() {
        Value::Array(items) if tree["kind"].as_str().is_none_or(|kind| kind == "List") => items,
        Value::Null => {
            tree.as_object_mut().map(|fields| fields.remove("items"));
            vec![tree]
        }
        other => {
            tree["items"] = other;
            vec![tree]
        }
    };
    Ok(trees.into_iter().filter(|tree| !tree.is_null()).flat_map(apart).collect())
}

/// The library's own bounds are less than what a large cluster exports. What aliases may grow to is
/// limited all the same.
fn from_yaml(text: &str) -> Result<Vec<Value>, String> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_documents: 100_000,
            max_nodes: 5_000_000,
            max_events: 10_000_000,
            enforce_alias_anchor_ratio: false,
        },
        // What `!vault` has encrypted would become the password.
        tag_policy: serde_saphyr::TagPolicy::RejectUnsupported,
        // As in YAML 1.2: `0X1F` is a text.
        lowercase_radix_prefixes_only: true,
    };
    serde_saphyr::from_multiple_with_options(&yaml::respell(text, yaml::with_all_digits), options)
        .map_err(|error| yaml::without_values(text, &error))
}

/// Declarations as one YAML text.
pub fn to_yaml(documents: &[Document]) -> String {
    serde_saphyr::to_string_multiple(documents).expect("plain data is YAML")
}

/// Declarations as one TOML text, in a list `items` when there are several.
pub fn to_toml(documents: &[Document]) -> String {
    let text = match documents {
        [only] => toml::to_string_pretty(&only.tree()),
        all => toml::to_string_pretty(&serde_json::json!({ "items": all })),
    };
    text.expect("a declaration without null is TOML")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_syntax_error_names_its_line_and_quotes_none() {
        for (file, text) in
            [("a.yaml", "kind: secret\nvalue: pa55\nlabels: {a: b\n"), ("a.toml", "\n\nvalue = pa55\n")]
        {
            let error = parse(Path::new(file), text).unwrap_err();
            assert!(error.contains("line ") && !error.contains("pa55"), "{error}");
        }
    }

    #[test]
    fn a_doubled_key_and_a_no_break_space_are_named_in_every_format() {
        for (file, text, says) in [
            ("a.yaml", "value: pa55\nvalue: pa55\n", "line 2: value is there twice"),
            ("a.json", "{\"value\": \"pa55\",\n\"value\": \"pa55\"}", "line 2: value is there twice"),
            ("a.toml", "value = 'pa55'\nvalue = 'pa55'\n", "line 2: value is there twice"),
            ("a.yaml", "env:\n  PW:\u{a0}pa55\n", "line 2: column 6 has a no-break"),
            ("a.json", "{\n\"value\":\u{a0}\"pa55\"}", "line 2: column 9 has a no-break"),
            ("a.toml", "\nvalue =\u{a0}'pa55'\n", "line 2: column 8 has a no-break"),
        ] {
            let error = parse(Path::new(file), text).unwrap_err();
            assert!(error.starts_with(says) && !error.contains("pa55"), "{file}: {error}");
        }
    }

    #[test]
    fn a_value_that_yaml_takes_for_something_else_is_refused_without_being_shown() {
        for value in ["", "#pa55", "&pa55", "!pa55", "!vault pa55"] {
            let trees = parse(Path::new("a.yaml"), &format!("kind: secret\nname: a\nvalue: {value}\n"));
            let error = trees.and_then(|mut trees| Document::new(trees.remove(0))).unwrap_err();
            assert!(!error.contains("pa55"), "{error}");
        }
    }

    #[test]
    fn a_key_that_looks_like_a_number_is_stored_as_written_and_shown_in_no_error() {
        let read = |value: &str| parse(Path::new("a.yaml"), &format!("kind: secret\nvalue: {value}\n"));
        for value in ["0x00112233445566778899aabbccddeeff", "1234e567", "0X1F", "123456789012345678901"] {
            assert_eq!(read(value).unwrap()[0]["value"], value);
        }
        for value in ["!!int 123456789012345678901", "!!float 1234e567"] {
            let error = read(value).unwrap_err();
            assert!(error.contains("line 2") && !error.contains("1234"), "{error}");
        }
    }

    #[test]
    fn declarations_read_back_from_every_format_as_they_were() {
        let trees = [
            json!({ "kind": "config", "name": "app", "value": "a: 1\n# no comment\n\tb\n", "labels": { "on": "yes", "0440": "~" } }),
            json!({ "kind": "service", "name": "web", "mode": { "replicated": 2 }, "template": { "container": { "env": [["A", "1e3"]] } } }),
        ];
        let documents: Vec<Document> =
            trees.into_iter().map(|tree| Document::new(tree).expect("one")).collect();
        for some in [&documents[..1], &documents[..]] {
            let json = json!({ "items": some }).to_string();
            for (name, text) in
                [("a.yaml", to_yaml(some)), ("a.toml", to_toml(some)), ("-", to_toml(some)), ("-", json)]
            {
                let read = parse(Path::new(name), &text).unwrap_or_else(|error| panic!("{error}\n{text}"));
                let read: Vec<Document> =
                    read.into_iter().map(|tree| Document::new(tree).expect("one")).collect();
                assert_eq!(read, some, "{name}:\n{text}");
            }
        }
    }

    #[test]
    fn yaml_may_have_many_declarations_and_name_one_anchor_often() {
        let count = |text: &str| parse(Path::new("a.yaml"), text).map(|trees| trees.len());
        assert_eq!(count(&"---\nname: a\n".repeat(1_100)), Ok(1_100));
        assert_eq!(count(&format!("items:\n- labels: &l {{}}\n{}", "- labels: *l\n".repeat(100))), Ok(101));
    }

    #[test]
    fn yaml_may_begin_like_json() {
        let trees = parse(Path::new("a.yaml"), "{\"name\": \"a\"}\n---\n{name: b}\n");
        assert_eq!(trees, Ok(vec![json!({ "name": "a" }), json!({ "name": "b" })]));
    }

    #[test]
    fn every_declaration_without_a_kind_or_name_is_told() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(
            dir.path().join("a.yaml"),
            "kind: service\n---\nname: web\n---\nkind: user\nname: 7\n",
        )
        .expect("written");
        let failure = load(&[dir.path().to_owned()]).expect_err("wrong");
        let told: Vec<&str> = failure.problems.iter().map(|problem| problem.message.as_str()).collect();
        assert_eq!(told, ["name is missing", "kind is missing", "name: 7 is no text; put quotes around it"]);
    }
}
