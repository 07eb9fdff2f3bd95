//! Text from elsewhere, made fit for a terminal.
//!
//! Names, errors and logs come from images and containers: whoever writes them must not move an admin's cursor, hide lines, set a
//! title or fill the clipboard. Everything that people read goes through [`printable`]; letters of all scripts stay.

use std::borrow::Cow;

/// The text without what a terminal obeys in place of showing it: escape sequences, control characters but line feeds and tabs,
/// and characters that reverse the direction of what follows. A sequence that does not end is shown without its beginning, so that
/// none hides the text behind it.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_obeyed) {
        return Cow::Borrowed(text);
    }
    let (mut kept, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find(is_obeyed) {
        kept.push_str(&rest[..at]);
        rest = after_sequence(&rest[at..]);
    }
    kept.push_str(rest);
    Cow::Owned(kept)
}

/// The same on one line, as for a cell of a table or an error.
pub fn on_one_line(text: &str) -> String {
    printable(text).trim_end().replace(['\n', '\t'], " ")
}

/// Whether a terminal obeys a character in place of showing it; line feeds and tabs are shown.
pub fn is_obeyed(character: char) -> bool {
    match character {
        '\n' | '\t' => false,
        // Overrides and isolates of direction, separators of lines and paragraphs.
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{2028}' | '\u{2029}' => true,
        other => other.is_control(),
    }
}

/// What follows the control character, or the whole sequence (ECMA-48), at the beginning.
fn after_sequence(text: &str) -> &str {
    const ESCAPE: char = '\u{1b}';
    let mut rest = text.chars();
    let Some(first) = rest.next() else { return text };
    let introducer = if first == ESCAPE {
        match rest.clone().next() {
            // Two characters for one of the second set of control characters.
            Some(second @ '@'..='_') => {
                rest.next();
                char::from_u32(u32::from(second) + 0x40).unwrap_or(first)
            }
            Some(' '..='~') => {
                let tail = rest.as_str().trim_start_matches(|c| (' '..='/').contains(&c));
                return tail.strip_prefix(|c| ('0'..='~').contains(&c)).unwrap_or(tail);
            }
            _ => return rest.as_str(),
        }
    } else {
        first
    };
    let body = rest.as_str();
    let end = match introducer {
        // CSI: parameters, and a letter for what to do.
        '\u{9b}' => body
            .find(|c| !(' '..='?').contains(&c))
            .filter(|end| body[*end..].starts_with(|c| ('@'..='~').contains(&c)))
            .map(|end| end + 1),
        // DCS, SOS, OSC, PM, APC: a text up to its terminator, on the same line. The search ends at
        // the next sequence, or a line of many would be read once for each.
        '\u{90}' | '\u{98}' | '\u{9d}'..='\u{9f}' => {
            let stop = body.find(|c| matches!(c, '\n' | '\u{7}' | ESCAPE | '\u{80}'..='\u{9f}'));
            let ends = ["\u{1b}\\", "\u{9c}", "\u{7}"];
            stop.and_then(|at| Some(at + ends.iter().find(|end| body[at..].starts_with(**end))?.len()))
        }
        _ => None,
    };
    end.map_or(body, |end| &body[end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_is_told_nothing_by_text_from_elsewhere() {
        for (text, shown) in [
            ("\u{1b}[31mred\u{1b}[0m", "red"),
            ("a\u{1b}[2J\u{1b}[1;1Hb", "ab"),
            ("\u{1b}]0;title\u{7}text", "text"),
            ("\u{1b}]52;c;ZXZpbA==\u{1b}\\text", "text"),
            ("\u{1b}]8;;http://x\u{1b}\\link\u{1b}]8;;\u{1b}\\", "link"),
            ("\u{9b}31mred\u{9d}0;t\u{9c}", "red"),
            ("\u{1b}Pq#0\u{1b}\\picture", "picture"),
            ("\u{1b}c\u{1b}(B\u{1b}#8\u{1b}7x", "x"),
            ("over\rwritten\u{8}\u{0}\u{7f}", "overwritten"),
            ("user\u{202e}txt.exe", "usertxt.exe"),
        ] {
            assert_eq!(printable(text), shown, "{text:?}");
        }
    }

    #[test]
    fn a_sequence_without_an_end_hides_nothing() {
        for (text, shown) in [
            ("\u{1b}]0;error: no space\nnext\u{7}", "0;error: no space\nnext"),
            ("\u{1b}]one\u{1b}]two\u{7}", "one"),
            ("\u{1b}[31", "31"),
            ("\u{1b}[3é", "3é"),
            ("\u{1b}", ""),
            ("\u{1b}\u{1b}[1mx", "x"),
        ] {
            assert_eq!(printable(text), shown, "{text:?}");
        }
    }

    #[test]
    fn letters_of_all_scripts_lines_and_tabs_stay() {
        let text = "Grüße\tлаборатория 実験 עברית 👩‍🔬\nnext";
        assert!(matches!(printable(text), Cow::Borrowed(same) if same == text));
        assert_eq!(on_one_line("one\ntwo\u{1b}[K\n"), "one two");
    }
}
