//! Joins the journal entries into which Podman and Docker split a container's line.
//!
//! Both mark every piece but the last. Podman also marks output that ends without a line break, so the last piece may never
//! come. A line that cannot be completed is passed on as far as it goes.

use std::hash::BuildHasher;
use std::time::Duration;

use xxhash_rust::xxh3::Xxh3DefaultBuilder;

use super::CONTAINER_ID;
use crate::entry::Entry;
use crate::limits::LINE_BYTES_MAX;

/// The field that marks a piece.
pub const PARTIAL_MESSAGE: &str = "CONTAINER_PARTIAL_MESSAGE";
/// The field that Docker gives to all pieces of one line.
pub const PARTIAL_ID: &str = "CONTAINER_PARTIAL_ID";

/// How long a line waits for its last piece. A longer time delays output without a line break, and the saved position.
pub const PIECE_WAIT: Duration = Duration::from_secs(10);
/// Maximum number of unfinished lines. Together they may have [`LINE_BYTES_MAX`].
const LINES_MAX: usize = 256;
/// What a piece counts besides its text, so that the number of empty ones is limited too.
const PIECE_OVERHEAD_BYTES: usize = 64;

/// The place of an entry in a container's output.
#[derive(Clone, Copy, Debug)]
pub struct Piece {
    /// It is the same for the pieces of one line.
    key: u64,
    is_last: bool,
}

impl Piece {
    /// Returns `None` unless the entry is from a container. `field` looks up its fields.
    pub fn of<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Option<Piece> {
        let container = field(CONTAINER_ID)?;
        // Any program can name a container, but it cannot choose its process ID.
        let output = (container, field("PRIORITY"), field("_PID"), field(PARTIAL_ID));

        Some(Piece {
            key: Xxh3DefaultBuilder.hash_one(output),
            is_last: field(PARTIAL_MESSAGE) != Some("true"),
        })
    }
}

/// A line that can be a piece of a longer one.
pub trait Joinable: Sized {
    /// The time of its journal entry, in nanoseconds since the Unix epoch.
    fn timestamp(&self) -> i64;
    fn take_text(&mut self) -> Vec<u8>;
    fn set_text(&mut self, text: Vec<u8>);
    /// Takes over what must outlast a later piece, besides its text.
    fn absorb(&mut self, _later: Self) {}
}

impl Joinable for Entry {
    fn timestamp(&self) -> i64 {
        self.timestamp
    }

    fn take_text(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.line).into()
    }

    fn set_text(&mut self, text: Vec<u8>) {
        self.line = text.into();
    }

    fn absorb(&mut self, later: Entry) {
        self.receipts.join(later.receipts);
    }
}

/// The unfinished lines of one journal, oldest first.
#[derive(Debug)]
pub struct Pieces<T> {
    lines: Vec<Unfinished<T>>,
}

#[derive(Debug)]
struct Unfinished<T> {
    key: u64,
    first: T,
    text: Vec<u8>,
    pieces: usize,
}

impl<T> Default for Pieces<T> {
    fn default() -> Self {
        Pieces { lines: Vec::new() }
    }
}

impl<T: Joinable> Pieces<T> {
    /// Takes the line of the next entry, and appends the lines that are finished.
    pub fn add(&mut self, mut line: T, piece: Option<Piece>, out: &mut Vec<T>) {
        // The times of the entries decide, so that a backlog gives the same lines as a journal that is followed.
        let is_over = |earlier: &mut Unfinished<T>| {
            Duration::from_nanos(earlier.first.timestamp().abs_diff(line.timestamp())) > PIECE_WAIT
        };
        out.extend(self.lines.extract_if(.., is_over).map(Unfinished::finish));
        let Some(Piece { key, is_last }) = piece else { return out.push(line) };

        let text = line.take_text();
        let at = self.lines.iter().position(|earlier| earlier.key == key).unwrap_or(self.lines.len());
        match self.lines.get_mut(at) {
            Some(earlier) => {
                earlier.first.absorb(line);
                earlier.text.extend(text);
                earlier.pieces += 1;
            }
            None => self.lines.push(Unfinished { key, first: line, text, pieces: 1 }),
        }

        if is_last || self.lines.iter().map(Unfinished::bytes).sum::<usize>() >= LINE_BYTES_MAX {
            out.push(self.lines.remove(at).finish());
        } else if self.lines.len() > LINES_MAX {
            out.push(self.lines.remove(0).finish());
        }
    }

    /// Removes and returns the unfinished lines.
    pub fn release(&mut self) -> Vec<T> {
        self.lines.drain(..).map(Unfinished::finish).collect()
    }
}

impl<T: Joinable> Unfinished<T> {
    fn bytes(&self) -> usize {
        self.text.len() + self.pieces * PIECE_OVERHEAD_BYTES
    }

    /// Podman keeps the line break, which has two characters for a terminal.
    fn finish(mut self) -> T {
        if self.text.pop_if(|byte| *byte == b'\n').is_some() {
            self.text.pop_if(|byte| *byte == b'\r');
        }

        self.first.set_text(self.text);
        self.first
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};

    use super::{LINE_BYTES_MAX, LINES_MAX, Piece, Pieces};
    use crate::clock::SECOND;
    use crate::entry::Entry;
    use crate::journal::sample;

    const WHOLE: &str = "CONTAINER_ID_FULL=a PRIORITY=6 _PID=7";
    const PART: &str = "CONTAINER_ID_FULL=a PRIORITY=6 _PID=7 CONTAINER_PARTIAL_MESSAGE=true";

    /// The lines that entries with these seconds, fields and texts finish, and those that remain.
    fn join<'a>(entries: impl IntoIterator<Item = (i64, &'a str, &'a str)>) -> [Vec<String>; 2] {
        let (mut pieces, mut out) = (Pieces::default(), Vec::new());
        for (seconds, fields, text) in entries {
            let line =
                Entry { timestamp: seconds * SECOND, line: text.to_owned().into(), ..Entry::default() };
            pieces.add(line, Piece::of(sample(fields)), &mut out);
        }

        let text = |entry: Entry| String::from_utf8(entry.line.into()).unwrap();
        [out, pieces.release()].map(|lines| lines.into_iter().map(text).collect())
    }

    #[test]
    fn only_pieces_of_one_output_are_joined() {
        for other in [
            "_PID=7",
            "CONTAINER_ID_FULL=b PRIORITY=6 _PID=7",
            "CONTAINER_ID_FULL=a PRIORITY=3 _PID=7",
            "CONTAINER_ID_FULL=a PRIORITY=6 _PID=8",
            "CONTAINER_ID_FULL=a PRIORITY=6 _PID=7 CONTAINER_PARTIAL_ID=1",
        ] {
            let [lines, _] = join([(0, PART, "a"), (0, other, "x"), (1, PART, "b"), (1, WHOLE, "c\n")]);

            assert_eq!(lines, ["x", "abc"], "{other}");
        }
    }

    #[test]
    fn only_the_line_break_of_a_container_is_removed() {
        let [lines, _] =
            join([(0, WHOLE, "a \r\n"), (0, WHOLE, "\n"), (0, WHOLE, "b"), (0, "_PID=7", "c\n")]);

        assert_eq!(lines, ["a ", "", "b", "c\n"]);
    }

    #[test]
    fn a_line_without_an_end_is_not_joined_with_a_much_later_one() {
        assert_eq!(join([(0, PART, "a"), (11, WHOLE, "b\n"), (11, PART, "c")]), [vec!["a", "b"], vec!["c"]]);
    }

    #[test]
    fn the_size_and_the_number_of_unfinished_lines_are_limited() {
        let half = "x".repeat(LINE_BYTES_MAX / 2);
        let [lines, _] = join([(0, PART, &*half), (0, PART, &half), (0, WHOLE, "end\n")]);
        assert_eq!(lines.iter().map(String::len).collect::<Vec<_>>(), [LINE_BYTES_MAX, 3]);

        let outputs: Vec<String> =
            (0..LINES_MAX + 5).map(|id| format!("CONTAINER_ID_FULL={id} {PART}")).collect();
        assert_eq!(
            join(outputs.iter().map(|fields| (0, &**fields, "a"))).map(|lines| lines.len()),
            [5, LINES_MAX]
        );
    }

    proptest! {
        #[test]
        fn lines_come_back_however_they_are_split(
            lines in prop::collection::vec("[a-z ]{0,30}", 0..8),
            size in 1_usize..12,
        ) {
            let written: Vec<String> = lines.iter().map(|line| format!("{line}\n")).collect();
            let pieces = written.iter().flat_map(|line| line.as_bytes().chunks(size)).map(|piece| {
                (0, if piece.ends_with(b"\n") { WHOLE } else { PART }, str::from_utf8(piece).unwrap())
            });

            assert_eq!(join(pieces), [lines, Vec::new()]);
        }
    }
}
