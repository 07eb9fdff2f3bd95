//! Whole lines out of the pieces in which an engine sends a log.
//!
//! Docker cuts a line every 16 KiB and puts the line's stamp before each part.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use logs::MAX_LINE;

use crate::engine::logs::split_stamp;

/// The length at which Docker cuts a line.
pub const PART: usize = 16 << 10;

/// Text behind its stamp, and whether it is of standard error; or what went wrong.
pub type Stamped = Result<(bool, Bytes), String>;

/// Each line behind one stamp. It has its end, unless it is the last one or has [`MAX_LINE`] bytes
/// and more; then the rest follows like another line. Lines that an error interrupts are dropped.
pub fn lines(pieces: impl Stream<Item = Stamped>) -> impl Stream<Item = Stamped> {
    // What has come of a line, for standard output and standard error.
    let mut begun = [Vec::new(), Vec::new()];
    // Once more for each of the two, after the last piece.
    let ends = [false, true].map(|stderr| (Ok((stderr, Bytes::new())), true));
    pieces.map(|piece| (piece, false)).chain(stream::iter(ends)).filter_map(move |(piece, is_end)| {
        let line = match piece {
            Ok((stderr, piece)) => {
                join(&mut begun[usize::from(stderr)], piece, is_end).map(|line| Ok((stderr, line)))
            }
            Err(why) => {
                begun = Default::default();
                Some(Err(why))
            }
        };
        std::future::ready(line)
    })
}

/// Adds a piece to a line, and gives the line once it is complete.
fn join(line: &mut Vec<u8>, piece: Bytes, is_end: bool) -> Option<Bytes> {
    let has_end = piece.ends_with(b"\n");
    if line.is_empty() && has_end && piece.len() <= PART {
        return Some(piece);
    }
    let text = split_stamp(&piece).1;
    let stamp = &piece[..piece.len() - text.len()];
    if line.is_empty() {
        line.extend_from_slice(stamp);
    }
    line.extend_from_slice(text);
    let is_complete = has_end || is_end || line.len() >= MAX_LINE;
    (is_complete && !line.is_empty()).then(|| std::mem::take(line).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: &str = "2026-01-01T00:00:01.000000000Z ";

    /// Pieces and lines with `@` for the stamp and `#` for a part of 16 KiB; `!` is an error.
    async fn joined(pieces: &[(bool, &str)]) -> Vec<String> {
        let part = "x".repeat(PART);
        let piece = |(stderr, text): &(bool, &str)| match *text {
            "!" => Err("!".to_owned()),
            text => Ok((*stderr, text.replace('@', AT).replace('#', &part).into())),
        };
        let text =
            |(_, line): (bool, Bytes)| String::from_utf8_lossy(&line).replace(AT, "@").replace(&part, "#");
        lines(stream::iter(pieces.iter().map(piece)))
            .map(|line| line.map_or_else(|why| why, text))
            .collect()
            .await
    }

    #[tokio::test]
    async fn a_line_that_the_engine_cut_is_one_again() {
        let mixed = [(false, "@#"), (true, "@wrong\n"), (false, "@end\n")];
        assert_eq!(joined(&mixed).await, ["@wrong\n", "@#end\n"]);
        assert_eq!(joined(&[(false, "@#"); 5]).await, ["@####", "@#"], "too long, and without an end");
        assert_eq!(joined(&[(true, "@#"), (true, "!")]).await, ["!"]);
        let short = [(false, "2026-01-01T00:00:01Z a"), (false, "2026-01-01T00:00:01Z b\n")];
        assert_eq!(joined(&short).await, ["2026-01-01T00:00:01Z ab\n"]);
    }
}
