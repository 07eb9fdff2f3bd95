//! Unquoted values that look like numbers, where our reader of YAML and Compose's disagree.

use std::num::IntErrorKind::PosOverflow;

use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

/// The text with such values spelled so that they are read as they should be. Lines stay where
/// they are. From a syntax error on nothing is changed: the reader will name it.
pub(super) fn respell(text: &str) -> String {
    let (mut respelled, mut done) = (String::with_capacity(text.len()), 0);
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        if let Event::Scalar { value, style: ScalarStyle::Plain { .. }, tag: None, .. } = event
            && let Some(other) = spelling(&value)
            && let Some(place) = span.byte_range()
            && text.get(place.clone()) == Some(&value)
        {
            respelled.extend([&text[done..place.start], &other]);
            done = place.end;
        }
    }
    respelled + &text[done..]
}

/// What to write in place of an unquoted value, if anything.
fn spelling(value: &str) -> Option<String> {
    if !value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._+-".contains(&byte)) {
        return None;
    }
    let unsigned = value.strip_prefix(['-', '+']).unwrap_or(value);
    let sign = &value[..value.len() - unsigned.len()];
    let bare = unsigned.replace('_', "").to_ascii_lowercase();
    let (digits, radix) = match bare.split_at_checked(2) {
        Some(("0x", digits)) => (digits, 16),
        Some(("0o", digits)) => (digits, 8),
        Some(("0b", digits)) => (digits, 2),
        _ => (bare.as_str(), 10),
    };
    let is_too_large = match u64::from_str_radix(digits, radix) {
        Ok(number) => sign == "-" && number > i64::MIN.unsigned_abs(),
        Err(error) => *error.kind() == PosOverflow || bare.parse().is_ok_and(f64::is_infinite),
    };
    // A key, a serial number or the id of a commit (`1234e567`): every digit counts.
    if is_too_large || [".inf", ".nan"].contains(&bare.as_str()) {
        return Some(format!("'{value}'"));
    }
    // `0089` is no octal number, so Compose takes it for 89. A database that was set up with that
    // as its password needs it here too.
    let is_decimal = unsigned.bytes().all(|byte| byte.is_ascii_digit()) && unsigned.contains(['8', '9']);
    (is_decimal && unsigned.starts_with('0')).then(|| format!("{sign}{}", unsigned.trim_start_matches('0')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unquoted_values_without_a_tag_are_respelled() {
        let before = "\u{feff}# é 0089\r\na: [0089, '0089', !!str 0089, &x -08, 0440, 0089 b]\r\n\
                      b: |\r\n  0089\r\n---\r\nc: 0x112233445566778899 # 09\r\nd: [09";
        let after = "\u{feff}# é 0089\r\na: [89, '0089', !!str 0089, &x -8, 0440, 0089 b]\r\n\
                     b: |\r\n  0089\r\n---\r\nc: '0x112233445566778899' # 09\r\nd: [";
        assert!(respell(before).starts_with(after), "{:?}", respell(before));
    }
}
