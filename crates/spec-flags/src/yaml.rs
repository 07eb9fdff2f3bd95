//! What Compose files and declarations share of YAML: unquoted values that look like numbers, and
//! errors that show no value, since it may be a password.

use std::num::IntErrorKind::PosOverflow;

use serde_saphyr::{
    Error,
    granit_parser::{Event, Parser, ScalarStyle, Tag},
};

use crate::without_excerpt;

/// What to write in place of an unquoted value with this tag, if anything.
pub type Spelling = fn(&str, Option<&Tag>) -> Option<String>;

/// The text with unquoted values of one word spelled anew; keys and the numbers of lines stay. From
/// a syntax error on nothing is changed: the reader will name it.
pub fn respell(text: &str, spelling: Spelling) -> String {
    let (mut respelled, mut done) = (String::with_capacity(text.len()), 0);
    // For each collection that is open: whether a key comes next, or `None` for a list.
    let mut open: Vec<Option<bool>> = Vec::new();
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let mut is_key = || {
            let next = open.last_mut().and_then(Option::as_mut);
            next.is_some_and(|is_key| std::mem::replace(is_key, !*is_key))
        };
        match event {
            Event::Scalar { value, style, tag, .. } => {
                if !is_key()
                    && matches!(style, ScalarStyle::Plain { .. })
                    && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte))
                    && let Some(other) = spelling(&value, tag.as_deref())
                    && let Some(place) = span.byte_range()
                    && text.get(place.clone()) == Some(&value)
                {
                    respelled.extend([&text[done..place.start], &other]);
                    done = place.end;
                }
            }
            Event::Alias { .. } => _ = is_key(),
            Event::MappingStart { .. } | Event::SequenceStart { .. } => {
                is_key();
                open.push(matches!(event, Event::MappingStart { .. }).then_some(true));
            }
            Event::MappingEnd { .. } | Event::SequenceEnd { .. } => _ = open.pop(),
            _ => {}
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

/// The reader's message without the text of the file.
pub fn without_values(error: &Error) -> String {
    match error.original_error() {
        Error::InvalidPropertyName { location, .. } => {
            format!("line {}: a $ begins no variable; write ${{NAME}}, or $$ for a $", location.line())
        }
        Error::NonFiniteFloat { location, .. }
        | Error::SerdeInvalidType { location, .. }
        | Error::SerdeInvalidValue { location, .. } => {
            format!("line {}: this value is not what its tag says; put quotes around a text", location.line())
        }
        _ => without_excerpt(error),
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
