//! Decodes a container's log stream: multiplexed stdout and stderr frames, or plain text if the container has a TTY.
//! Every line has a timestamp, and long lines arrive in pieces.

use bytes::{Buf, Bytes, BytesMut};
use grapevine_pipeline::limits::LINE_BYTES_MAX;
use jiff::Timestamp;

/// The size at which Docker cuts a line into pieces, each of which it sends with the line's timestamp.
pub(super) const PIECE_BYTES: usize = 16 << 10;
/// The driver `json-file` replaces each byte that is not UTF-8, such as those of a character that it has cut, with three.
const PIECE_BYTES_MAX: usize = 3 * PIECE_BYTES;
/// Podman cuts the output of a terminal wherever a read ends. A timestamp this far into a piece is taken to be Podman's,
/// if it is at most [`PODMAN_PIECE_NANOS`] later; one closer to the start is more likely the program's own.
const PODMAN_PIECE_BYTES_MIN: usize = 1024;
const PODMAN_PIECE_NANOS: i64 = 2_000_000_000;
/// The stream on which the daemon reports its own errors.
const DAEMON_ERRORS: u8 = 3;
/// How such an error begins. With a terminal, only this and the missing timestamp identify it.
const DAEMON_ERROR_START: &[u8] = b"Error grabbing logs: ";

/// A line of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Whether it was written to standard error.
    pub is_error: bool,
    /// The timestamp in nanoseconds since the Unix epoch, or 0 if there is none.
    pub timestamp: i64,
    /// Its text.
    pub text: Bytes,
}

/// Formats a timestamp as the daemon expects it: seconds with a nine-digit fraction.
pub(crate) fn nanos_to_place(nanos: i64) -> String {
    format!("{}.{:09}", nanos.div_euclid(1_000_000_000), nanos.rem_euclid(1_000_000_000))
}

/// Parses a timestamp in that format to nanoseconds.
pub(crate) fn place_to_nanos(place: &str) -> i64 {
    let (seconds, nanos) = place.split_once('.').unwrap_or((place, "0"));
    let seconds = seconds.parse::<i64>().unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos.parse().unwrap_or(0))
}

/// Decodes a log stream into lines.
#[derive(Debug)]
pub struct Frames {
    has_terminal: bool,
    buffer: BytesMut,
    /// The stream and the unprocessed text of the current frame.
    frame: (bool, Bytes),
    /// The unfinished line of each stream.
    pieces: [Option<(i64, BytesMut)>; 2],
    /// Whether the daemon is Podman, whose pieces of one line may have different timestamps.
    is_podman: bool,
    /// What the daemon reported instead of lines.
    error: Option<String>,
}

impl Frames {
    /// Creates a decoder for a container with or without a TTY.
    pub fn new(has_terminal: bool) -> Frames {
        let (buffer, frame, pieces) = Default::default();
        Frames { has_terminal, buffer, frame, pieces, is_podman: false, error: None }
    }

    /// For Podman, which gives each piece of a line the time at which it was written.
    pub(super) fn expect_podman(&mut self) {
        self.is_podman = true;
    }

    /// The error with which the daemon ended the log, if any.
    pub(super) fn take_error(&mut self) -> Option<String> {
        self.error.take()
    }

    /// Whether a line that is not complete began at or before a time.
    pub(super) fn has_piece_until(&self, time: i64) -> bool {
        self.pieces.iter().flatten().any(|(begun, _)| *begun <= time)
    }

    /// Appends received bytes.
    pub fn add(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next whole line.
    pub fn next_line(&mut self) -> Option<Line> {
        loop {
            while !self.frame.1.is_empty() {
                let is_error = self.frame.0;
                let end = memchr::memchr(b'\n', &self.frame.1).map(|end| end + 1);
                let part = self.frame.1.split_to(end.unwrap_or(self.frame.1.len()));
                if let Some(line) = self.take(is_error, part) {
                    return Some(line);
                }
            }
            self.frame = self.next_frame()?;
        }
    }

    /// Returns the remaining lines, including unterminated ones, after the log has ended.
    pub fn rest(&mut self) -> Vec<Line> {
        if self.has_terminal && !self.buffer.is_empty() {
            self.buffer.extend_from_slice(b"\n");
        }
        let mut lines: Vec<Line> = std::iter::from_fn(|| self.next_line()).collect();
        for (is_error, piece) in [false, true].into_iter().zip(std::mem::take(&mut self.pieces)) {
            lines.extend(piece.map(|(timestamp, text)| Line { is_error, timestamp, text: text.freeze() }));
        }
        lines
    }

    /// Returns the next frame's stream and text. With a TTY, the text is a line or a piece of one.
    fn next_frame(&mut self) -> Option<(bool, Bytes)> {
        if self.has_terminal {
            let text = self.next_of_terminal()?;
            return Some(if text.starts_with(DAEMON_ERROR_START) { self.fail(&text) } else { (false, text) });
        }
        let header = self.buffer.get(..8)?;
        let (stream, length) =
            (header[0], u32::from_be_bytes([header[4], header[5], header[6], header[7]]) as usize);
        if length > LINE_BYTES_MAX {
            // No daemon sends frames this large, so treat the stream as plain text.
            self.has_terminal = true;
            return self.next_frame();
        }
        if self.buffer.len() < 8 + length {
            return None;
        }
        self.buffer.advance(8);
        let frame = self.buffer.split_to(length).freeze();
        Some(if stream == DAEMON_ERRORS { self.fail(&frame) } else { (stream == 2, frame) })
    }

    /// Keeps an error of the daemon, and returns an empty frame.
    fn fail(&mut self, error: &[u8]) -> (bool, Bytes) {
        self.error = Some(String::from_utf8_lossy(error).trim().to_owned());
        (false, Bytes::new())
    }

    /// With a terminal there are no frames: a piece ends at a line break, or where the line's timestamp is repeated.
    fn next_of_terminal(&mut self) -> Option<Bytes> {
        let line_end = memchr::memchr(b'\n', &self.buffer).map(|end| end + 1);
        let line = &self.buffer[..line_end.unwrap_or(self.buffer.len())];
        let piece_end = split_time(line).and_then(|(time, length)| {
            let next_at = |end: usize| split_time(line.get(end..)?).filter(|next| next.1 == length);
            if !self.is_podman {
                return docker_piece_end(line, length).or_else(|| {
                    // The driver `local` omits the line feed after the last piece, but the carriage return remains.
                    let (_, before) = self.pieces[0].as_ref()?;
                    let returns = memchr::memchr_iter(b'\r', line).map(|at| at + 1);
                    let mut ends = before.ends_with(b"\r").then_some(length).into_iter().chain(returns);
                    ends.find(|end| next_at(*end).is_some_and(|next| next.0 >= time))
                });
            }
            let from = length + PODMAN_PIECE_BYTES_MIN;
            // Timestamps begin with the year and a hyphen.
            let mut starts = memchr::memmem::find_iter(line.get(from..)?, &line[..5]).map(|at| from + at);
            let is_soon = |next: i64| (0..=PODMAN_PIECE_NANOS).contains(&next.saturating_sub(time));
            starts.find(|end| next_at(*end).is_some_and(|next| is_soon(next.0)))
        });
        let end = piece_end.or(line_end).or((line.len() >= LINE_BYTES_MAX).then_some(line.len()))?;
        Some(self.buffer.split_to(end).freeze())
    }

    /// `TIME TEXT`, with a line end or as a piece of a longer line.
    fn take(&mut self, is_error: bool, part: Bytes) -> Option<Line> {
        let has_end = part.ends_with(b"\n");
        let (time, length) = split_time(&part).unzip();
        let text = part.slice(length.unwrap_or(0)..);
        let piece = &mut self.pieces[usize::from(is_error)];
        let Some((begun, mut before)) = piece.take() else {
            let timestamp = time.unwrap_or(0);
            if has_end || text.len() >= LINE_BYTES_MAX {
                return Some(Line { is_error, timestamp, text: without_line_end(text) });
            }
            *piece = Some((timestamp, BytesMut::from(&text[..])));
            return None;
        };
        let is_cut = !before.is_empty() && before.len() % PIECE_BYTES == 0;
        let is_continued = self.is_podman || is_cut && time > Some(begun);
        if !is_continued && time.is_some_and(|time| time != begun) {
            // The previous line was never terminated.
            self.frame.1 = Bytes::from([&part[..], &self.frame.1].concat());
            return Some(Line { is_error, timestamp: begun, text: before.freeze() });
        }
        // The driver `local` omits the line end after the last piece.
        let is_last_piece = !self.is_podman && before.len() >= PIECE_BYTES && text.len() < PIECE_BYTES;
        before.extend_from_slice(&text);
        // The position must pass the last piece, or that piece would be read again as a line of its own.
        let timestamp = time.unwrap_or(begun);
        if has_end || is_last_piece || before.len() >= LINE_BYTES_MAX {
            return Some(Line { is_error, timestamp, text: without_line_end(before.freeze()) });
        }
        *piece = Some((timestamp, before));
        None
    }
}

/// Where Docker repeats the timestamp that takes up the first `length` bytes of a line.
fn docker_piece_end(line: &[u8], length: usize) -> Option<usize> {
    let from = length + PIECE_BYTES;
    let range = line.get(from..line.len().min(2 * length + PIECE_BYTES_MAX))?;

    memchr::memmem::find(range, &line[..length]).map(|at| from + at)
}

/// The timestamp at the start of a piece, and its length with the space after it.
fn split_time(piece: &[u8]) -> Option<(i64, usize)> {
    let end = piece.iter().take(64).position(|byte| *byte == b' ')?;
    let time = std::str::from_utf8(&piece[..end]).ok()?.parse::<Timestamp>().ok()?;
    Some((i64::try_from(time.as_nanosecond()).ok()?, end + 1))
}

fn without_line_end(text: Bytes) -> Bytes {
    text.slice(..text.len() - text.iter().rev().take_while(|byte| matches!(byte, b'\r' | b'\n')).count())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{Frames, nanos_to_place, place_to_nanos};

    const TIME: &str = "2023-11-14T22:13:20.000000005Z";

    fn frame(stream: u8, text: &str) -> Vec<u8> {
        [&[stream, 0, 0, 0][..], &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat()
    }

    #[track_caller]
    fn check(has_terminal: bool, log: &[u8], expected: &[(bool, i64, &str)]) {
        // In one piece, and byte by byte.
        for size in [log.len(), 1] {
            let (mut frames, mut found) = (Frames::new(has_terminal), Vec::new());
            for piece in log.chunks(size) {
                frames.add(piece);
                found.extend(std::iter::from_fn(|| frames.next_line()));
            }
            found.extend(frames.rest());
            let found: Vec<_> = found
                .iter()
                .map(|line| (line.is_error, line.timestamp % 1000, std::str::from_utf8(&line.text).unwrap()))
                .collect();
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn lines_come_with_their_stream_and_time() {
        let log =
            [frame(1, &format!("{TIME} one\n")), frame(2, &format!("{TIME} \n")), frame(1, "no time\n")]
                .concat();
        check(false, &log, &[(false, 5, "one"), (true, 5, ""), (false, 0, "no time")]);
        check(
            true,
            format!("{TIME} one\r\n{TIME} two\r\n").as_bytes(),
            &[(false, 5, "one"), (false, 5, "two")],
        );
    }

    #[test]
    fn pieces_of_a_line_are_put_together() {
        let later = TIME.replace("5Z", "6Z");
        let log = [
            frame(1, &format!("{TIME} one ")),
            frame(2, &format!("{TIME} error\n")),
            frame(1, &format!("{TIME} more\n")),
            frame(1, &format!("{TIME} cut")),
            frame(1, &format!("{later} next\n")),
            frame(1, &format!("{later} last")),
        ];
        let expected = [
            (true, 5, "error"),
            (false, 5, "one more"),
            (false, 5, "cut"),
            (false, 6, "next"),
            (false, 6, "last"),
        ];
        check(false, &log.concat(), &expected);
    }

    #[test]
    fn a_long_line_of_a_terminal_has_no_timestamps_in_its_middle_and_a_last_one_needs_no_end() {
        let piece = "x".repeat(16 << 10);
        let log = format!("{TIME} {piece}{TIME} {piece}{TIME} end\r\n{TIME} {piece}{TIME} \r\n{TIME} last");
        let long = format!("{piece}{piece}end");
        check(true, log.as_bytes(), &[(false, 5, &long), (false, 5, &piece), (false, 5, "last")]);
    }

    #[test]
    fn a_piece_of_a_terminal_can_have_grown_by_replacement_characters() {
        for replaced in [1, 3, 16 << 10] {
            let piece = "x".repeat((16 << 10) - replaced) + &"\u{fffd}".repeat(replaced);
            let mut frames = Frames::new(true);

            frames.add(format!("{TIME} {piece}{TIME} {piece}{TIME} end\r\n").as_bytes());
            assert!(frames.next_line().unwrap().text == format!("{piece}{piece}end"), "{replaced}");
        }
    }

    #[test]
    fn a_long_line_of_the_local_driver_ends_without_a_line_feed() {
        let later = TIME.replace("5Z", "6Z");
        let piece = "x".repeat(16 << 10);

        for end in ["", "end"] {
            let long = format!("{piece}{end}");
            let expected = [(false, 5, long.as_str()), (false, 6, "next")];
            let parts = [format!("{TIME} {piece}"), format!("{TIME} {end}"), format!("{later} next\n")];

            check(false, &parts.map(|part| frame(1, &part)).concat(), &expected);
            check(true, format!("{TIME} {piece}{TIME} {end}\r{later} next\r\n").as_bytes(), &expected);
        }

        let log = format!("{TIME} {}\r{TIME} {later} next\r\n", &piece[1..]);
        check(true, log.as_bytes(), &[(false, 5, &piece[1..]), (false, 6, "next")]);
    }

    #[test]
    fn an_error_of_the_daemon_is_not_a_line() {
        let log =
            [frame(1, &format!("{TIME} one\n")), frame(3, "Error grabbing logs: invalid character\n\n")]
                .concat();
        check(false, &log, &[(false, 5, "one")]);
        check(true, format!("{TIME} one\r\nError grabbing logs: EOF\n").as_bytes(), &[(false, 5, "one")]);
        let mut frames = Frames::new(false);
        frames.add(&log);
        frames.rest();
        assert_eq!(frames.take_error().as_deref(), Some("Error grabbing logs: invalid character"));
    }

    #[test]
    fn places_are_times() {
        assert_eq!(nanos_to_place(1_700_000_000_000_000_005), "1700000000.000000005");
        assert_eq!(place_to_nanos("1700000000.000000005"), 1_700_000_000_000_000_005);
        assert_eq!(place_to_nanos("1700000000"), 1_700_000_000_000_000_000);
    }

    proptest! {
        #[test]
        fn no_log_makes_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let mut frames = Frames::new(false);
            frames.add(&bytes);
            std::iter::from_fn(|| frames.next_line()).for_each(drop);
        }
    }
}
