//! Files as editors save them. Errors name a line and never quote a value, which may be a password.

use std::{io, path::Path};

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::Segment;
use toml::de::{DeTable, DeValue};

use crate::typed::from_tree;

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark. Its lines end in `\n`.
///
/// # Errors
/// It has another encoding.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if is_malformed {
        let line = line_at(&text, text.find(char::REPLACEMENT_CHARACTER).unwrap_or_default());
        let why = format!("line {line}: a character is in another encoding; save the file as UTF-8");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(text)
}

/// Reads a file with [`decode`].
///
/// # Errors
/// It cannot be read, or has another encoding.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// The number of the line that has this byte.
fn line_at(text: &str, at: usize) -> usize {
    text.get(..at).unwrap_or(text).split('\n').count()
}

/// Whether it looks like a space, or like nothing, and is a letter to YAML, TOML and JSON.
pub fn is_special_space(letter: char) -> bool {
    letter.is_whitespace() && !letter.is_ascii() || matches!(letter, '\u{200b}' | '\u{feff}')
}

/// A syntax error in a line, counted from 1. The cause is `why`, unless the line has a special space.
pub fn syntax_error(text: &str, line: usize, why: &str) -> String {
    let letters = text.lines().nth(line.saturating_sub(1)).unwrap_or_default().chars();
    match (1_usize..).zip(letters).find(|(_, letter)| is_special_space(*letter)) {
        Some((column, space)) => format!(
            "line {line}: column {column} has a no-break or other special space (U+{:04X}); type an ordinary one",
            u32::from(space)
        ),
        None => format!("line {line}: {why}"),
    }
}

/// What is wrong with a text that was to be JSON.
pub fn json_error(text: &str, error: &serde_json::Error) -> String {
    let why = "this is no JSON; look for a comma, quote or bracket that is missing or left over";
    syntax_error(text, error.line(), why)
}

/// Reads TOML as a tree.
///
/// # Errors
/// The line that is no TOML, and why.
pub fn toml_tree(text: &str) -> Result<Value, String> {
    let mut tree = toml::from_str(text).map_err(|error| {
        let span = error.span().unwrap_or_default();
        let line = line_at(text, span.start);
        let start = text.split_inclusive('\n').take(line - 1).map(str::len).sum();
        let (above, rest) = text.split_at(start);
        // A line that is right without those above it repeats one of their keys.
        let is_right = DeTable::parse(rest).err().and_then(|error| error.span());
        let is_right = is_right.is_none_or(|wrong| line_at(rest, wrong.start) > 1);
        match text.get(span).filter(|_| is_right && DeTable::parse(above).is_ok()) {
            Some(key) => format!("line {line}: {key} is there twice; keep one"),
            None => syntax_error(text, line, "this is no TOML; write KEY = VALUE, with quotes around a text"),
        }
    })?;
    // TOML has no null: it was `inf` or `nan`, which must not pass for a value that is left out. No
    // field takes a fraction.
    crate::visit(&mut tree, &mut String::new(), &mut |_, value| {
        if value.is_null() {
            *value = 0.5.into();
        }
    });
    Ok(tree)
}

/// Reads TOML as a type.
///
/// # Errors
/// The line and the key of the first mistake, and its cause.
pub fn from_toml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    from_tree(toml_tree(text)?).map_err(|error| {
        let root = DeValue::Table(DeTable::parse_recoverable(text).0.into_inner());
        let (mut value, mut at) = (&root, 0);
        for segment in error.path() {
            let below = match segment {
                Segment::Seq { index } => value.get(*index),
                key => value.get(key.to_string()),
            };
            let Some(below) = below else { break };
            (value, at) = (below.get_ref(), below.span().start);
        }
        format!("line {}: {error}", line_at(text, at))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn encodings_and_line_ends_give_one_text() {
        let wide: Vec<u8> = "\u{feff}é\r\nb\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [&wide, "\u{feff}é\nb\n".as_bytes(), "é\rb\r".as_bytes()] {
            assert_eq!(decode(bytes).unwrap(), "é\nb\n");
        }
        assert!(decode(b"a\n\xe9\n").unwrap_err().to_string().starts_with("line 2: "));
    }

    #[test]
    fn a_mistake_in_toml_is_told_by_its_line_and_cause_without_the_value() {
        for (wrong, says) in [
            ("a = 'hunter2'", "line 3: a is there twice"),
            ("a = [\n'hunter2']", "line 3: a is there twice"),
            ("[t]", "line 3: t is there twice"),
            ("b =\u{a0}'hunter2'", "line 3: column 4 has a no-break"),
            ("b = hunter2", "line 3: this is no TOML"),
            ("b = [\nhunter2 = 1\n]", "line 4: this is no TOML"),
            ("b = 'hunter2'", "line 3: t.b: a whole number from 0 to 255 is expected here"),
            ("b = '010'", "line 3: t.b: a whole number from 0 to 255 without leading zeros"),
            ("b = inf", "line 3: t.b: a whole number"),
        ] {
            let text = format!("[t]\na = '1'\n{wrong}\n");
            let told = from_toml::<BTreeMap<String, BTreeMap<String, Option<u8>>>>(&text).unwrap_err();
            assert!(told.starts_with(says) && !told.contains("hunter"), "{wrong}: {told}");
        }
    }
}
