//! What Compose files and declarations share of YAML: unquoted values that look like numbers, and
//! errors in plain words that show no value, since it may be a password.

use std::{collections::HashMap, num::IntErrorKind::PosOverflow};

use declaration::text::{is_special_space, syntax_error};
use serde_saphyr::{
    Error, ExternalMessageSource,
    granit_parser::{ErrorKind, Event, Parser, ScalarStyle, Span, Tag},
};

const NO_YAML: &str = "this is no YAML; look at the indentation, and at quotes and brackets";

/// What to write in place of an unquoted value with this tag, if anything.
pub type Spelling = fn(&str, Option<&Tag>) -> Option<String>;

/// The events up to a syntax error. That of a key comes with a number that stands for its mapping.
fn events(text: &str) -> impl Iterator<Item = (Event<'_>, Span, Option<usize>)> {
    // For each collection that is open: its number and whether a key comes next, or `None` for a list.
    let mut open: Vec<Option<(usize, bool)>> = Vec::new();
    Parser::new_from_str(text).map_while(Result::ok).enumerate().map(move |(number, (event, span))| {
        let mut take_turn = || {
            let (mapping, is_key) = open.last_mut()?.as_mut()?;
            std::mem::replace(is_key, !*is_key).then_some(*mapping)
        };
        let mut key_of = None;
        match event {
            Event::Scalar { .. } | Event::Alias { .. } => key_of = take_turn(),
            Event::MappingStart { .. } | Event::SequenceStart { .. } => {
                take_turn();
                open.push(matches!(event, Event::MappingStart { .. }).then_some((number, true)));
            }
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => _ = open.pop(),
            _ => {}
        }
        (event, span, key_of)
    })
}

/// Finds what a reader of YAML or JSON would misread, or blame on another line.
///
/// # Errors
/// A special space stands where an ordinary one belongs, or a mapping has a key twice.
pub fn check(text: &str) -> Result<(), String> {
    let (mut keys, mut twice, mut quoted) = (HashMap::new(), None, Vec::new());
    for (event, span, key_of) in events(text) {
        let Event::Scalar { value, style, .. } = event else { continue };
        if !matches!(style, ScalarStyle::Plain { .. }) {
            quoted.extend(span.byte_range());
        }
        let line = span.start.line();
        if let Some(mapping) = key_of.filter(|_| value != "<<" && twice.is_none())
            && let Some(first) = keys.insert((mapping, value.clone()), line)
        {
            twice = Some(format!("line {line}: {value} is there twice, first in line {first}; keep one"));
        }
    }
    let mut start = 0;
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        if let Some(at) = special_space(line).map(|at| start + at)
            && quoted.get(quoted.partition_point(|span| span.end <= at)).is_none_or(|span| at < span.start)
        {
            return Err(syntax_error(text, number, NO_YAML));
        }
        start += line.len();
    }
    twice.map_or(Ok(()), Err)
}

/// Where a line has a special space in its indentation, behind its `-`, or beside its key's colon.
fn special_space(line: &str) -> Option<usize> {
    let key = line.trim_start_matches([' ', '\t', '-']);
    let behind =
        key.trim_start_matches(|letter: char| letter.is_alphanumeric() || "_-./\"'".contains(letter));
    let has_colon = behind.trim_start_matches(is_special_space).starts_with(':');
    let rest = behind.strip_prefix(':').unwrap_or(behind);
    (rest.starts_with(is_special_space) && (has_colon || behind.len() == key.len()))
        .then_some(line.len() - rest.len())
}

/// The text with unquoted values of one word rewritten; keys and the numbers of lines stay. From
/// a syntax error on nothing is changed: the reader will name it.
pub fn respell(text: &str, spelling: Spelling) -> String {
    let (mut respelled, mut done) = (String::with_capacity(text.len()), 0);
    for (event, span, key_of) in events(text) {
        if let Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag, .. } = event
            && key_of.is_none()
            && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte))
            && let Some(other) = spelling(&value, tag.as_deref())
            && let Some(place) = span.byte_range()
            && text.get(place.clone()) == Some(&value)
        {
            respelled.extend([&text[done..place.start], &other]);
            done = place.end;
        }
    }
    respelled + &text[done..]
}

/// Quotes what does not fit a number of 64 bits. It is a key, a serial number or the id of a commit
/// (`1234e567`), of which every digit counts.
pub fn with_all_digits(value: &str, _: Option<&Tag>) -> Option<String> {
    let bare = value.strip_prefix(['-', '+']).unwrap_or(value).replace('_', "").to_ascii_lowercase();
    let (digits, radix) = match bare.split_at_checked(2) {
        Some(("0x", digits)) => (digits, 16),
        Some(("0o", digits)) => (digits, 8),
        Some(("0b", digits)) => (digits, 2),
        _ => (bare.as_str(), 10),
    };
    let is_too_large = match u64::from_str_radix(digits, radix) {
        Ok(number) => value.starts_with('-') && number > i64::MIN.unsigned_abs(),
        Err(error) => *error.kind() == PosOverflow || bare.parse().is_ok_and(f64::is_infinite),
    };
    (is_too_large || [".inf", ".nan"].contains(&bare.as_str())).then(|| format!("'{value}'"))
}

/// The same, and numbers as Docker Compose 5.5 reads them.
pub fn as_compose(value: &str, tag: Option<&Tag>) -> Option<String> {
    let unsigned = value.strip_prefix(['-', '+']).unwrap_or(value);
    // After `!override` it is a text.
    if tag.is_some_and(Tag::is_custom) && unsigned.starts_with(|first: char| first.is_ascii_digit()) {
        return Some(format!("'{value}'"));
    }
    // `0089` is no octal number, so it is 89. A database that was set up with that as its password
    // needs it here too.
    let is_decimal = unsigned.bytes().all(|byte| byte.is_ascii_digit()) && unsigned.contains(['8', '9']);
    let is_padded = is_decimal && unsigned.starts_with('0') && !tag.is_some_and(is_text);
    with_all_digits(value, tag)
        .or_else(|| is_padded.then(|| value.replacen(unsigned, unsigned.trim_start_matches('0'), 1)))
}

fn is_text(tag: &Tag) -> bool {
    !matches!(tag.core_suffix(), Some("int" | "float"))
}

/// The line and the cause of an error in `text`.
pub fn without_values(text: &str, error: &Error) -> String {
    let error = error.original_error();
    let line = error.location().and_then(|location| usize::try_from(location.line()).ok());
    let why = match error {
        Error::ExternalMessage { source, .. } if let ExternalMessageSource::Parser(error) = &**source => {
            let mut line = error.marker().line();
            // This one is reported at the value above the tab.
            if matches!(error.kind(), ErrorKind::TabInPlainScalar) {
                let mut below = text.lines().skip(line);
                line +=
                    below.position(|it| it.trim_start_matches(' ').starts_with('\t')).map_or(0, |at| at + 1);
            }
            return syntax_error(text, line, syntax(error.kind()));
        }
        // From the type that is read, which has only the place of the collection.
        Error::Message { msg, .. } => return format!("line {} or below: {msg}", line.unwrap_or(1)),
        Error::InvalidPropertyName { .. } => "a $ begins no variable; write ${NAME}, or $$ for a $",
        Error::NonFiniteFloat { .. }
        | Error::InvalidScalar { .. }
        | Error::SerdeInvalidType { .. }
        | Error::SerdeInvalidValue { .. } => "this value is not what its tag says; put quotes around a text",
        Error::UnsupportedTag { .. } => "a tag (!) means nothing here; put quotes around a text",
        Error::UnknownAnchor { .. } => "a * names no anchor (&) above it; put quotes around a text",
        Error::DuplicateMappingKey { .. } => "a key is there twice; keep one",
        Error::MergeValueNotMapOrSeqOfMaps { .. } => "<< takes a mapping, or a list of mappings",
        Error::Unexpected { .. } | Error::NullIntoString { .. } => {
            "a key is missing or is no text; put quotes around a text that begins with { or ["
        }
        Error::Budget { .. }
        | Error::AliasReplayLimitExceeded { .. }
        | Error::AliasExpansionLimitExceeded { .. }
        | Error::AliasReplayStackDepthExceeded { .. } => {
            "the file is too large or too deeply nested, with all that its aliases (*) stand for"
        }
        _ => NO_YAML,
    };
    line.map_or_else(|| why.to_owned(), |line| format!("line {line}: {why}"))
}

fn syntax(kind: &ErrorKind) -> &'static str {
    match kind {
        ErrorKind::TabNotAllowed
        | ErrorKind::TabInBlockIndentation
        | ErrorKind::TabInIndentation
        | ErrorKind::TabInPlainScalar
        | ErrorKind::TabAtBlockScalarStart => "there is a tab; indent with spaces",
        ErrorKind::MappingValueNotAllowed | ErrorKind::InvalidColonPlacement => {
            "a colon is out of place; indent the key like those beside it, or put quotes around a text with a colon"
        }
        ErrorKind::SimpleKeyExpected | ErrorKind::InvalidSimpleKey => {
            "a key lacks its colon, or the space behind it; write KEY: VALUE"
        }
        ErrorKind::ExpectedBlockMappingKey
        | ErrorKind::ExpectedBlockSequenceEntry
        | ErrorKind::InvalidIndentation => "the indentation does not match that of the lines above",
        ErrorKind::UnclosedQuotedScalar
        | ErrorKind::InvalidQuotedScalarIndent
        | ErrorKind::DocumentIndicatorInQuotedScalar => "a quote here or above is not closed",
        ErrorKind::InvalidTrailingSingleQuotedScalar | ErrorKind::InvalidTrailingDoubleQuotedScalar => {
            "text follows the closing quote; put the whole value in quotes"
        }
        ErrorKind::UnknownQuotedScalarEscape | ErrorKind::InvalidQuotedScalarHexEscape => {
            r"a \ in double quotes begins an escape; write \\, or use single quotes"
        }
        ErrorKind::UnclosedFlowCollection { .. }
        | ErrorKind::MismatchedFlowCollectionEnd { .. }
        | ErrorKind::ExpectedFlowMappingSeparator
        | ErrorKind::ExpectedFlowSequenceSeparator => "a comma or a closing bracket is missing here or above",
        ErrorKind::UnexpectedCharacter { .. } => {
            "a character such as @, % or ` is out of place; remove it, or put quotes around the text"
        }
        _ => NO_YAML,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unquoted_values_are_respelled() {
        for (before, after) in [
            (
                "\u{feff}# é 09\r\na: [09, '09', &x -08, 0440, 09 b]",
                "\u{feff}# é 09\r\na: [9, '09', &x -8, 0440, 09 b]",
            ),
            (
                "a: |\n  09\n---\nb: 0x112233445566778899 # 09",
                "a: |\n  09\n---\nb: '0x112233445566778899' # 09",
            ),
            (
                "08: {09: 09}\n09: &x [09]\n018: *x\n019:\n028: 08",
                "08: {09: 9}\n09: &x [9]\n018: *x\n019:\n028: 8",
            ),
            (
                "[!!str 09, !!float 09, !override 09, !reset 1e999]",
                "[!!str 09, !!float 9, !override '09', !reset '1e999']",
            ),
            ("a: 09\nb: ]", "a: 9\nb: ]"),
        ] {
            assert_eq!(respell(before, as_compose), after);
        }
    }
}
