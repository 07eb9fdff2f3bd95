//! Environment variables from flags and from files.

use std::path::Path;

use declaration::Problems;

use crate::Source;

/// Between a name and its value in a file of variables.
const SEPARATORS: [char; 2] = ['=', ':'];

/// Reads `KEY=VALUE` or `KEY`, whose value is then taken from the source.
pub(crate) fn env_pair(text: &str, source: &dyn Source) -> Result<(String, String), String> {
    if text.contains('=') {
        return crate::value::pair(text);
    }
    source
        .variable(text)
        .map(|value| (text.to_owned(), value))
        .ok_or_else(|| format!("\"{text}\" has no value here; write {text}=VALUE"))
}

/// Refuses `NAME VALUE`, which would count as a variable that is not set, and be left out.
///
/// # Errors
/// The name contains a space. The message quotes only a first word in capitals: anything else may be
/// a password.
pub fn check_env_name(name: &str) -> Result<(), String> {
    match name.trim().split_once(char::is_whitespace) {
        Some((first, _)) if first.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_') => {
            Err(format!("the name of variable {first} contains a space; write NAME=VALUE"))
        }
        Some(_) => Err("the name of a variable contains a space; write NAME=VALUE".to_owned()),
        None => Ok(()),
    }
}

/// What a line of a file of variables has.
#[derive(Clone, Copy)]
pub enum Written<'a> {
    /// A value, which may name variables.
    Value(&'a str),
    /// Nothing but the variable's name, in the line of this number.
    Name(&'a str, usize),
}

/// The value of a line, given the lines above; `None` leaves its variable out.
pub type Fill<'a> = &'a dyn Fn(&[(String, String)], Written<'_>) -> Result<Option<String>, String>;

/// Reads a file of `KEY=VALUE` or `KEY: VALUE` lines as Compose does: quotes around a value are no
/// part of it, and ` #` begins a comment. What is in quotes may have several lines, as keys do. A
/// `$` stands for itself unless `fill` is there; in single quotes it always does.
pub fn env_file(
    path: &Path,
    problems: &mut Problems,
    fill: Option<Fill<'_>>,
    source: &dyn Source,
) -> Vec<(String, String)> {
    let text = match source.text(path) {
        Ok(text) => text,
        Err(error) => {
            // A Compose file has its own place for it.
            let flag = if fill.is_none() { "--env-file" } else { "" };
            problems.add(flag, format!("cannot read {}: {error}", path.display()));
            return Vec::new();
        }
    };
    let mut pairs = Vec::new();
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let mut line = line.trim_start().to_owned();
        while is_open(&line)
            && let Some((_, next)) = lines.next()
        {
            line.extend(["\n", next]);
        }
        if !line.is_empty() && !line.starts_with('#') {
            let place = format!("{}:{}", path.display(), number + 1);
            let line = line
                .strip_prefix("export")
                .filter(|rest| rest.starts_with(char::is_whitespace))
                .map_or(&*line, str::trim_start);
            let (key, value) =
                line.split_once(SEPARATORS).map_or((line, None), |(key, value)| (key, Some(value)));
            let key = key.trim_end();
            // Also with a value: the `=` may be one of a password.
            if problems.take(&place, check_env_name(key)).is_none() {
                continue;
            }
            let value = match (value, fill) {
                (Some(_), _) if key.is_empty() => Err("a name is missing before the value".to_owned()),
                (Some(value), Some(fill)) if !value.trim_start().starts_with('\'') => {
                    plain_value(value, "$$").and_then(|value| fill(&pairs, Written::Value(&value)))
                }
                (Some(value), _) => plain_value(value, "$").map(Some),
                (None, Some(fill)) => fill(&pairs, Written::Name(key, number + 1)),
                // What looks like a name may be the next line of a key.
                (None, None) => source.variable(key).map(Some).ok_or_else(|| {
                    "no variable of this name is set here; write NAME=VALUE, and several lines in quotes"
                        .to_owned()
                }),
            };
            pairs.extend(problems.take(&place, value).flatten().map(|value| (key.to_owned(), value)));
        }
    }
    pairs
}

/// Whether a value has begun with a quote that does not end yet.
fn is_open(line: &str) -> bool {
    let value = line.split_once(SEPARATORS).map(|(_, value)| value.trim_start()).unwrap_or_default();
    let mut letters = value.chars();
    let Some(quote) = letters.next().filter(|first| ['"', '\''].contains(first)) else { return false };
    let mut is_escaped = false;
    !line.starts_with('#')
        && !letters.any(|letter| {
            let is_end = letter == quote && !is_escaped;
            is_escaped = letter == '\\' && !is_escaped;
            is_end
        })
}

/// A value without its quotes and the comment behind it. `\$` becomes `dollar`.
fn plain_value(text: &str, dollar: &str) -> Result<String, String> {
    let text = text.trim();
    let Some(quote) = text.chars().next().filter(|first| ['"', '\''].contains(first)) else {
        let end = text.find(" #").unwrap_or(text.len());
        return Ok(text[..end].trim_end().to_owned());
    };
    let mut value = String::new();
    let mut rest = text[1..].chars();
    loop {
        match rest.next() {
            None => return Err(format!("the value begins with {quote} and does not end with it")),
            Some(end) if end == quote => break,
            Some('\\') if quote == '"' => match rest.next() {
                Some('n') => value.push('\n'),
                Some('r') => value.push('\r'),
                Some('t') => value.push('\t'),
                Some('$') => value.push_str(dollar),
                Some(other @ ('"' | '\\')) => value.push(other),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            Some('\\') => match rest.next() {
                Some('\'') => value.push('\''),
                other => value.extend(std::iter::once('\\').chain(other)),
            },
            Some(other) => value.push(other),
        }
    }
    let rest = rest.as_str().trim_start();
    match rest.is_empty() || rest.starts_with('#') {
        true => Ok(value),
        false => Err("text follows the closing quote; put the whole value in quotes".to_owned()),
    }
}
