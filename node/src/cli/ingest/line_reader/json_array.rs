//! Splits a JSON array of objects into lines, with one item in memory at a time.
//!
//! A pipe cannot be read again, so the invalid parts of an array are passed on as text, and the error is reported at the end.

use std::io::{self, BufRead, Cursor, Read};

use serde::de::IgnoredAny;

/// How much input is inspected at most to tell an array from lines that start with one.
const PROBE_BYTES_MAX: usize = 256 << 10;
/// The maximum size of an item, with its indentation. A larger one is passed on as text.
const ITEM_BYTES_MAX: usize = 8 << 20;
/// Invalid text is cut into lines of this size, which is below a node's default `max_line_size`.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// The first fault of an array. Reading returns it once, after all of the input.
#[derive(Debug, thiserror::Error)]
#[error("{reason} (line {line}, byte {byte})")]
pub(super) struct InvalidArray {
    reason: &'static str,
    line: u64,
    byte: u64,
}

/// Moves input that starts with `[` to `head` until it is clear whether it is an array of objects.
pub(super) fn detect(text: &mut impl BufRead, head: &mut Vec<u8>) -> io::Result<bool> {
    loop {
        let more = text.fill_buf()?;
        let length = more.len();
        head.extend_from_slice(more);
        text.consume(length);

        match is_array(head) {
            Some(verdict) => return Ok(verdict),
            None if length == 0 => return Ok(!has_text_after_value(head)),
            None if head.len() >= PROBE_BYTES_MAX => return Ok(true),
            None => {}
        }
    }
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Returns `None` if that depends on further input.
fn is_array(head: &[u8]) -> Option<bool> {
    let head = head.trim_ascii_start();
    let mut tokens = head.iter().filter(|byte| !byte.is_ascii_whitespace());
    if *tokens.next()? != b'[' || *tokens.next()? != b'{' {
        return Some(false);
    }

    // A log line such as `[{main}] started` is not JSON.
    let is_indented = head.iter().take_while(|byte| **byte != b'{').any(is_line_end);
    if is_indented || !matches!(tokens.next()?, b'"' | b'}') {
        return Some(is_indented);
    }

    let (first, rest) = head.split_at(head.iter().position(is_line_end)?);
    let next = *rest.trim_ascii_start().first()?;
    Some(next != b'[' && value_length(first).is_none())
}

/// The length of the JSON value with which the text starts, if it is complete and valid.
fn value_length(text: &[u8]) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();

    values.next()?.ok().map(|_| values.byte_offset())
}

fn has_text_after_value(text: &[u8]) -> bool {
    value_length(text).is_some_and(|length| !text[length..].trim_ascii().is_empty())
}

/// Reads an array, or several in a row, as one item on each line.
pub(super) struct Splitter<R> {
    source: R,
    scanner: Scanner,
    ready: Cursor<Vec<u8>>,
}

impl<R> Splitter<R> {
    pub(super) fn new(source: R) -> Self {
        Splitter { source, scanner: Scanner::default(), ready: Cursor::default() }
    }
}

impl<R: BufRead> Read for Splitter<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.ready.fill_buf()?.is_empty() {
            if self.scanner.has_ended {
                return self.scanner.fault.take().map_or(Ok(0), |fault| Err(io::Error::other(fault)));
            }

            let input = self.source.fill_buf()?;
            let length = input.len();
            self.scanner.scan(input);
            self.source.consume(length);
            self.ready = Cursor::new(std::mem::take(&mut self.scanner.lines));
        }
        self.ready.read(buffer)
    }
}

/// Follows the strings of JSON text.
#[derive(Default)]
struct Quoting {
    is_in_string: bool,
    is_escaped: bool,
}

impl Quoting {
    /// Returns whether the next byte belongs to a string. A line feed ends one, so that a missing quote affects one line.
    fn advance(&mut self, byte: u8) -> bool {
        if !self.is_in_string {
            self.is_in_string = byte == b'"';
            return self.is_in_string;
        }

        self.is_in_string = byte != b'\n' && (self.is_escaped || byte != b'"');
        self.is_escaped = !self.is_escaped && byte == b'\\';
        true
    }
}

/// The last element of the array itself.
#[derive(Default, PartialEq)]
enum Token {
    #[default]
    Bracket,
    Item,
    Comma,
}

#[derive(Default)]
struct Scanner {
    /// The output that has not been taken yet.
    lines: Vec<u8>,
    item: Vec<u8>,
    /// The number of open brackets and braces, including that of the array.
    depth: u64,
    quoting: Quoting,
    previous: Token,
    /// Whether other text has followed the array.
    is_text: bool,
    has_ended: bool,
    line_feeds: u64,
    bytes: u64,
    fault: Option<InvalidArray>,
}

impl Scanner {
    /// Empty input stands for the end.
    fn scan(&mut self, input: &[u8]) {
        if input.is_empty() {
            if self.depth > 0 {
                self.fail("it ends before its closing bracket");
            }
            self.end_item();
            self.has_ended = true;
        }

        for (at, &byte) in input.iter().enumerate() {
            self.bytes += 1;
            if self.depth > 0 {
                self.scan_inside(byte);
            } else if self.is_text {
                self.lines.push(byte);
            } else if !byte.is_ascii_whitespace() {
                self.scan_outside(&input[at..]);
            }
            self.line_feeds += u64::from(byte == b'\n');
        }
    }

    /// Handles the first byte of `rest`, which starts either an array or other text.
    fn scan_outside(&mut self, rest: &[u8]) {
        let items = rest.strip_prefix(b"[").map(<[u8]>::trim_ascii_start);

        if matches!(items, Some([] | [b'{' | b']', ..])) {
            self.depth = 1;
            self.previous = Token::Bracket;
        } else {
            self.fail("other text follows it");
            self.is_text = true;
            self.lines.extend(rest.first());
        }
    }

    fn scan_inside(&mut self, byte: u8) {
        // The cut waits for the end of a character of UTF-8, which has at most three continuation bytes.
        if self.item.len() >= ITEM_BYTES_MAX + if byte & 0xC0 == 0x80 { 3 } else { 0 } {
            self.fail("an item is larger than 8 MiB, or is not closed");
            self.end_item();
        }
        if self.quoting.advance(byte) {
            self.item.push(byte);
            return;
        }

        match (byte, self.depth) {
            (b',', 1) => {
                self.end_item();
                if std::mem::replace(&mut self.previous, Token::Comma) != Token::Item {
                    self.fail("an item is missing before a comma");
                }
            }
            (b']', 1) => {
                self.end_item();
                self.depth = 0;
                if self.previous == Token::Comma {
                    self.fail("an item is missing after a comma");
                }
            }
            (b'[' | b'{', _) => {
                self.item.push(byte);
                self.depth += 1;
            }
            (b']' | b'}', 2..) => {
                self.item.push(byte);
                self.depth -= 1;
                if self.depth == 1 {
                    self.end_item();
                }
            }
            _ if self.item.is_empty() && byte.is_ascii_whitespace() => {}
            _ => self.item.push(byte),
        }
    }

    fn end_item(&mut self) {
        let mut item = std::mem::take(&mut self.item);
        if item.is_empty() {
            return;
        }

        if std::mem::replace(&mut self.previous, Token::Item) == Token::Item {
            self.fail("a comma is missing between two items");
        }
        let is_valid = serde_json::from_slice::<IgnoredAny>(&item).is_ok();

        if is_valid {
            let mut quoting = Quoting::default();
            item.retain(|byte| quoting.advance(*byte) || !byte.is_ascii_whitespace());
            self.lines.append(&mut item);
            self.lines.push(b'\n');
        } else {
            self.fail("an item is not valid JSON");
            self.write_text(&item);
        }
    }

    /// Writes invalid text as one line, or as several if it is long.
    fn write_text(&mut self, mut text: &[u8]) {
        while !text.is_empty() {
            let is_boundary = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xC0 != 0x80);
            let end = (PIECE_BYTES_MAX - 3..=PIECE_BYTES_MAX).rfind(is_boundary).unwrap_or(PIECE_BYTES_MAX);
            let (piece, rest) = text.split_at(end.min(text.len()));

            self.lines.extend(piece.iter().map(|byte| if is_line_end(byte) { b' ' } else { *byte }));
            self.lines.push(b'\n');
            text = rest;
        }
    }

    fn fail(&mut self, reason: &'static str) {
        self.fault.get_or_insert(InvalidArray { reason, line: self.line_feeds + 1, byte: self.bytes });
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Cursor, Read};

    use super::super::Lines;
    use super::{ITEM_BYTES_MAX, PIECE_BYTES_MAX};

    fn read(text: &str) -> (Vec<String>, Option<String>) {
        let mut lines = Lines::new(Box::new(Cursor::new(text.to_owned())), "a.json", None).unwrap();
        let all = std::iter::from_fn(|| lines.line().unwrap()).collect();

        (all, lines.array_error)
    }

    #[test]
    fn a_broken_array_keeps_all_of_its_text_and_is_reported() {
        for (text, expected, reason) in [
            (
                "[\n {\"a\": 1},\n {\n\"a\": \"x",
                &["{\"a\":1}", "{ \"a\": \"x"][..],
                "closing bracket (line 4",
            ),
            ("[{\"a\":1},{\"a\":2}", &["{\"a\":1}", "{\"a\":2}"], "closing bracket"),
            ("[{\"a\":1 2},{}]", &["{\"a\":1 2}", "{}"], "not valid JSON"),
            ("[\n{\"a\":\"x\n},\n{}]", &["{\"a\":\"x }", "{}"], "not valid JSON"),
            ("[{} {}]", &["{}", "{}"], "comma is missing"),
            ("[{},]", &["{}"], "item is missing"),
            ("[\n{}\n]\n[INFO] done", &["{}", "[INFO] done"], "other text"),
        ] {
            let (lines, error) = read(text);

            assert_eq!(lines, expected, "{text}");
            assert!(error.as_ref().is_some_and(|error| error.contains(reason)), "{text}: {error:?}");
        }
    }

    #[test]
    fn lines_that_only_start_like_an_array_stay_lines() {
        for text in
            ["[{main}] a\nb", "[{\"a\":1}] b\nc", "[{\"a\":1}] b", "[{}]\n[{}]", "[{\"a\n[{}]", "[]", "[1] a"]
        {
            assert_eq!(read(text), (text.lines().map(str::to_owned).collect(), None));
        }
    }

    #[test]
    fn the_items_of_an_endless_array_are_read_as_they_arrive() {
        let source = Cursor::new("[{\"a\": 1},").chain(io::repeat(b' '));
        let mut lines = Lines::new(Box::new(source), "-", None).unwrap();

        assert_eq!(lines.line().unwrap().unwrap(), "{\"a\":1}");
    }

    #[test]
    fn an_item_without_an_end_is_cut_into_lines_that_a_node_accepts() {
        let item = format!("{{\"a\":\"{}", "ä".repeat(ITEM_BYTES_MAX / 2));
        let (lines, error) = read(&format!("[{item}"));

        assert!(lines.concat() == item && lines.iter().all(|line| line.len() <= PIECE_BYTES_MAX));
        assert!(error.unwrap().contains("8 MiB"));
    }
}
