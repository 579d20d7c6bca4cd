//! The *shape* of an entry: its text with `0` in place of each number and hexadecimal ID.
//!
//! A block has few distinct shapes, so testing each once is much faster than reading its lines. A shape starts with the line
//! as it is written, which line filters test. What else a search sees follows after a NUL. If a search does not see the line
//! itself in lower case, two NULs precede all that it sees.
//!
//! **Invariant:** a shape decides a term only if the blanked text cannot change the result. Letters are blanked only in words
//! that consist of hexadecimal digits, so `account731` becomes `account0`.

use std::borrow::Cow;

use memchr::memmem::Finder;

use super::text::{FoldedLine, fold};

/// Ends the line in a shape.
const END: u8 = 0;

const DIGIT: u8 = 1;
const HEX_LETTER: u8 = 2;
const OTHER_LETTER: u8 = 4;

/// The class of each byte. It is 0 for those that separate words.
static CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0;
    while byte < classes.len() {
        classes[byte] = match byte as u8 {
            b'0'..=b'9' => DIGIT,
            b'a'..=b'f' | b'A'..=b'F' => HEX_LETTER,
            b'g'..=b'z' | b'G'..=b'Z' => OTHER_LETTER,
            _ => 0,
        };
        byte += 1;
    }
    classes
};

fn class(byte: &u8) -> u8 {
    CLASSES[usize::from(*byte)]
}

/// Computes shapes, with buffers that are kept from line to line.
#[derive(Debug, Default)]
pub struct ShapeReader {
    line: FoldedLine,
    value: Vec<u8>,
    shape: Vec<u8>,
}

impl ShapeReader {
    /// The shape of an entry. Each metadata value has a line of its own.
    pub fn read(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> Cow<'_, str> {
        self.line.reset();
        self.shape.clear();

        push_blanked(line, &mut self.shape);
        let has_end: bool = memchr::memchr(END, &self.shape).is_some();
        if has_end {
            // It becomes a replacement character.
            self.shape.iter_mut().filter(|byte| **byte == END).for_each(|byte| *byte = u8::MAX);
        }

        let searched: &[u8] = self.line.of(line);
        let is_same = |start: &[u8]| {
            start.iter().zip(line).fold(true, |all, (a, b)| all & (*a == b.to_ascii_lowercase()))
        };
        let (ends, rest) = match searched.split_at_checked(line.len()) {
            Some((start, rest @ ([] | [b'\n', ..]))) if !has_end && is_same(start) => {
                (usize::from(!rest.is_empty() || !metadata.is_empty()), rest)
            }
            _ => (2, searched),
        };
        self.shape.extend(&[END; 2][..ends]);
        push_blanked(rest, &mut self.shape);

        for (_, value) in metadata {
            self.shape.push(b'\n');
            push_blanked(fold(value.as_bytes(), &mut self.value), &mut self.shape);
        }
        str::from_utf8(&self.shape).map_or_else(|_| String::from_utf8_lossy(&self.shape), Cow::Borrowed)
    }
}

/// The part of a shape that stands for the line as it is written.
pub(crate) fn of_line(shape: &str) -> &str {
    memchr::memchr(END, shape.as_bytes()).map_or(shape, |end| &shape[..end])
}

/// The part of a shape that stands for the text in which a search looks for words.
pub(crate) fn searched<'a>(shape: &'a str, buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let (line, rest) = shape.as_bytes().split_at(of_line(shape).len());
    if let [END, END, all @ ..] = rest {
        return all;
    }

    buffer.clear();
    buffer.extend(line.iter().map(u8::to_ascii_lowercase));
    buffer.extend_from_slice(rest.get(1..).unwrap_or_default());
    buffer
}

/// The bytes of a log line are hard to predict, so this moves the end of the output instead of branching on them.
fn push_blanked(text: &[u8], out: &mut Vec<u8>) {
    let mut end = out.len();
    let mut word_start = end;
    let mut word: u8 = 0;
    let mut previous: u8 = 0;
    let mut continues_id = false;

    out.resize(end + text.len() + 1, 0);
    for byte in text.iter().chain(b" ") {
        let current = class(byte);
        let is_separator = current == 0;

        // A group of a UUID or of a MAC address can lack a digit by chance.
        let is_id = (word == DIGIT | HEX_LETTER) | (word == HEX_LETTER) & continues_id;
        if is_separator & is_id {
            out[word_start] = b'0';
            end = word_start + 1;
        }

        out[end] = if current == DIGIT { b'0' } else { *byte };
        end += usize::from(current & previous != DIGIT);

        let joins_id = (is_id | (word == DIGIT)) & ((*byte == b'-') | (*byte == b':'));
        continues_id = std::hint::select_unpredictable(is_separator, joins_id, continues_id);
        word_start = std::hint::select_unpredictable(is_separator, end, word_start);
        word = std::hint::select_unpredictable(is_separator, 0, word | current);
        previous = current;
    }
    out.truncate(end - 1);
}

/// The parts of a pattern that the shape of every matching entry contains.
#[derive(Debug)]
pub(crate) struct KeptParts {
    /// The longest first.
    parts: Vec<Finder<'static>>,
    /// Whether they are the whole pattern, which then occurs in a shape exactly if it occurs in the entry.
    pub(crate) are_whole: bool,
}

impl KeptParts {
    /// More parts would exclude few more shapes.
    const COUNT_MAX: usize = 8;

    pub(crate) fn of<'p>(literals: impl Iterator<Item = &'p str>) -> Self {
        let mut parts: Vec<String> = Vec::new();
        let mut are_whole = true;

        for literal in literals {
            let kept = without_blankable(literal);
            are_whole &= !kept.contains('\n');
            parts.extend(kept.split('\n').filter(|part| !part.is_empty()).map(str::to_owned));
        }

        parts.sort_by_key(|part| std::cmp::Reverse(part.len()));
        KeptParts {
            are_whole: are_whole && !parts.is_empty(),
            parts: parts.iter().take(Self::COUNT_MAX).map(|part| Finder::new(part).into_owned()).collect(),
        }
    }

    /// Whether testing them is worth reading the shapes. The dots of an address are in too many.
    pub(crate) fn are_selective(&self) -> bool {
        self.are_whole || self.parts.first().is_some_and(|longest| longest.needle().len() > 1)
    }

    pub(crate) fn are_in(&self, shape: &[u8]) -> bool {
        self.parts.iter().all(|part| part.find(shape).is_some())
    }
}

/// Puts a line break in place of the text that a shape may lack or may have gained.
fn without_blankable(literal: &str) -> String {
    let mut kept = String::new();
    let mut at: usize = 0;

    for run in literal.as_bytes().chunk_by(|one, next| (class(one) == 0) == (class(next) == 0)) {
        let classes = run.iter().fold(0, |all, byte| all | class(byte));
        let end = at + run.len();
        let is_whole_word = literal[..at].ends_with(' ') && end < literal.len();

        if classes == 0 || classes & OTHER_LETTER != 0 || classes == HEX_LETTER && is_whole_word {
            kept += &literal[at..end].replace(
                |c: char| c.is_ascii_digit() || c == char::REPLACEMENT_CHARACTER || c == END.into(),
                "\n",
            );
        } else {
            kept.push('\n');
        }
        at = end;
    }
    kept
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, any, prop, proptest};
    use proptest::sample::select;

    use super::{ShapeReader, searched};
    use crate::search::lex::Value;
    use crate::search::text::{FoldedLine, TextPattern, fold};

    const PIECES: &[&str] = &[
        "a", "B", "x", "x", "K", "0", "17", " ", " ", "-", ":", "*", "\n", "É", r"\n", r"\u00e9", "\x1b[1m",
        "\u{fffd}", "\0", "F",
    ];

    fn pattern(text: &str, is_quoted: bool) -> TextPattern {
        TextPattern::of(&Value { is_quoted, ..Value::word(text) })
    }

    #[test]
    fn numbers_and_ids_are_blanked_and_words_stay() {
        let line = b"10:01 Bad account731 from 52:54:ab:0c, 1f3a-dead-beef";

        assert_eq!(
            ShapeReader::default().read(line, &[("pid", "41")]),
            "0:0 Bad account0 from 0:0:0:0, 0-0-0\0\n0"
        );
    }

    #[test]
    fn a_shape_decides_words_and_excludes_other_messages() {
        let shape = ShapeReader::default().read(b"account731 is not a member of 12face", &[]).into_owned();

        for (text, expected) in [
            ("account", Some(true)),
            ("not a member", Some(true)),
            ("timeout", Some(false)),
            ("user731", Some(false)),
            ("account731", None),
            ("face", None),
        ] {
            assert_eq!(
                pattern(text, true).is_in_shape(searched(&shape, &mut Vec::new())),
                expected,
                "{text}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3000))]

        #[test]
        fn a_shape_never_contradicts_its_entry(
            pieces in prop::collection::vec(select(PIECES), 0..4),
            is_quoted in any::<bool>(),
            others in prop::collection::vec(prop::collection::vec(select(PIECES), 0..3), 6),
        ) {
            let text = pieces.concat();
            let pattern = pattern(&text, is_quoted);

            for around in others.windows(3) {
                let [before, inner, after] = [0, 1, 2].map(|at| around[at].concat());
                let near = [before.as_str(), &text.replace(['*', '0'], &inner), &after].concat();
                let (start, end) = near.split_once('\n').unwrap_or_default();

                for (line, value) in [(near.as_str(), ""), (&before, &near), (start, end)] {
                    let matches = pattern.is_in(FoldedLine::default().of(line.as_bytes()))
                        || pattern.is_in_metadata(fold(value.as_bytes(), &mut Vec::new()));
                    let shape = ShapeReader::default().read(line.as_bytes(), &[("name", value)]).into_owned();

                    let verdict = pattern.is_in_shape(searched(&shape, &mut Vec::new()));
                    assert_ne!(verdict, Some(!matches), "{text:?} {line:?} {value:?}");
                }
            }
        }
    }
}
