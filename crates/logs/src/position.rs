//! How far a container's log was read, so that another reading goes on exactly there.

use std::{fmt, str::FromStr};

use crate::Stamp;

/// A place between two pieces of a log. A stamp alone is not enough: it repeats in the parts of a
/// long line, and those of standard output and standard error are not quite in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The stamp of the last piece.
    last: Stamp,
    /// Pieces that had it.
    repeats: u32,
    newest: Stamp,
    /// Of standard output and error: the last stamp, and how many pieces in a row had it. Lines of
    /// the one come between the parts of a long line of the other. Not in the position's text.
    streams: [(Stamp, u32); 2],
}

/// Where a piece stands to a [`Position`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece {
    /// Before it.
    Read,
    /// Behind it.
    Unread,
    /// The first behind it, though the log no longer has the piece at the position.
    AfterGap,
}

impl Position {
    /// Before all pieces.
    pub const START: Self =
        Self { last: Stamp::FIRST, repeats: 0, newest: Stamp::FIRST, streams: [(Stamp::FIRST, 0); 2] };

    /// The stamp from which on the log is to be read again; `None`: there is nothing to skip.
    pub fn last(&self) -> Option<Stamp> {
        (self.repeats > 0).then_some(self.last)
    }

    /// Moves behind the next piece, which has this stamp.
    pub fn advance(&mut self, at: Stamp, stderr: bool) {
        let counted = |(stamp, pieces): (Stamp, u32)| if stamp == at { pieces } else { 0 };
        let stream = &mut self.streams[usize::from(stderr)];
        *stream = (at, counted(*stream).saturating_add(1));
        let in_a_row = counted((self.last, self.repeats)).saturating_add(1);
        self.repeats = in_a_row.max(counted(self.streams[0]).saturating_add(counted(self.streams[1])));
        (self.last, self.newest) = (at, self.newest.max(at));
    }

    /// Takes the stamp of the next piece of another reading. This uses the position up: once it is
    /// passed, every piece is unread.
    pub fn skip(&mut self, at: Stamp) -> Piece {
        if self.repeats == 0 {
            return Piece::Unread;
        }
        if at > self.newest {
            self.repeats = 0;
            return Piece::AfterGap;
        }
        self.repeats -= u32::from(at == self.last);
        Piece::Read
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.last, self.repeats, self.newest)
    }
}

/// Reads what `Display` writes.
impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [last, repeats, newest] = text.split(' ').collect::<Vec<_>>()[..] else { return Err(()) };
        let stamp = |text: &str| Stamp::of(text.as_bytes()).ok_or(());
        Ok(Self {
            last: stamp(last)?,
            repeats: repeats.parse().map_err(drop)?,
            newest: stamp(newest)?,
            ..Self::START
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    /// What the second reading adds to the first; pieces by the nanoseconds of their stamps, and 0
    /// for a gap. Odd ones are of standard error.
    fn rest(first: &[u64], second: &[u64]) -> Vec<u64> {
        let stamp = |nanos| Stamp::from(UNIX_EPOCH + Duration::from_nanos(nanos));
        let mut read = Position::START;
        first.iter().for_each(|at| read.advance(stamp(*at), at % 2 == 1));
        let mut read: Position = read.to_string().parse().unwrap();
        let added = |at: &u64| match read.skip(stamp(*at)) {
            Piece::Read => vec![],
            Piece::Unread => vec![*at],
            Piece::AfterGap => vec![0, *at],
        };
        second.iter().flat_map(added).collect()
    }

    #[test]
    fn a_second_reading_goes_on_where_the_first_ended() {
        assert_eq!(rest(&[], &[1, 2]), [1, 2]);
        assert_eq!(rest(&[1, 2, 2], &[1, 2, 2, 2, 3]), [2, 3], "in the middle of a long line");
        assert_eq!(rest(&[1, 2, 1, 4, 1], &[1, 2, 1, 4, 1, 6]), [6], "lines between the parts of one");
        assert_eq!(rest(&[1, 4, 3], &[1, 4, 3, 2, 5]), [2, 5], "two streams out of order");
        assert_eq!(rest(&[1, 2], &[7, 6]), [0, 7, 6], "the last piece was rotated away");
    }
}
