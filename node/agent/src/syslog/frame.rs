//! Where one message ends and the next begins in a stream of syslog (RFC 6587).

use bytes::{Buf, Bytes, BytesMut};

/// Messages out of a stream: with their length before them, or with a line end behind.
#[derive(Debug)]
pub struct Frames {
    buffer: BytesMut,
    bytes_max: usize,
}

impl Frames {
    /// For messages of so many bytes; longer ones come in pieces.
    pub fn new(bytes_max: usize) -> Frames {
        Frames { buffer: BytesMut::new(), bytes_max }
    }

    /// Where what is received goes.
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// The next message, if it is there as a whole. With `ends` nothing more will come soon, so that what stands behind the
    /// last line end is complete: a line within a message cannot be told from its end until then.
    pub fn next(&mut self, ends: bool) -> Option<Bytes> {
        while matches!(self.buffer.first(), Some(b'\n' | b'\r' | 0)) {
            self.buffer.advance(1);
        }
        if let Some((start, length)) = counted(&self.buffer) {
            let length = length.min(self.bytes_max);
            if self.buffer.len() < start + length && !ends {
                return None;
            }
            self.buffer.advance(start);
            let length = length.min(self.buffer.len());
            let message = self.buffer.split_to(length).freeze();
            // rsyslog counts the line end of its template along.
            return Some(message.slice(..length - usize::from(message.ends_with(b"\n"))));
        }
        let has_priority = self.buffer.first() == Some(&b'<');
        let mut from = 0;
        while let Some(at) = memchr::memchr2(b'\n', 0, &self.buffer[from..]) {
            let end = from + at;
            let behind = self.buffer.get(end + 1);
            let is_end = match behind {
                Some(next) => !has_priority || *next == b'<' || self.buffer[end] == 0,
                None => ends || !has_priority,
            };
            if is_end {
                let message = self.buffer.split_to(end).freeze();
                return Some(message.slice(..message.len() - usize::from(message.ends_with(b"\r"))));
            }
            from = end + 1;
        }
        let is_over = self.buffer.len() >= self.bytes_max;
        if is_over || ends && !self.buffer.is_empty() {
            let length = self.buffer.len().min(self.bytes_max);
            let message = self.buffer.split_to(length).freeze();
            return Some(message.slice(..message.trim_ascii_end().len()));
        }
        None
    }
}

/// `LENGTH <PRIORITY>…`: where the message begins, and its length.
fn counted(buffer: &[u8]) -> Option<(usize, usize)> {
    let digits = buffer.iter().take(10).take_while(|byte| byte.is_ascii_digit()).count();
    let is_counted = digits > 0
        && buffer.get(digits) == Some(&b' ')
        && matches!(buffer.get(digits + 1), None | Some(b'<'));
    let length = std::str::from_utf8(&buffer[..digits]).ok()?.parse().ok()?;
    is_counted.then_some((digits + 1, length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::Frames;

    #[track_caller]
    fn check(pieces: &[&str], expected: &[&str]) {
        let (mut frames, mut found) = (Frames::new(20), Vec::new());
        for piece in pieces {
            frames.buffer().extend_from_slice(piece.as_bytes());
            found.extend(std::iter::from_fn(|| frames.next(false)));
        }
        found.extend(std::iter::from_fn(|| frames.next(true)));
        assert_eq!(found, expected);
    }

    #[test]
    fn messages_end_by_their_length_or_at_a_line_end() {
        check(&["5 <1>ab6 <2>", "abc<3>x\n"], &["<1>ab", "<2>abc", "<3>x"]);
        check(&["<1>a\r\n<2>b", "b\n"], &["<1>a", "<2>bb"]);
        check(&["<1>a\n  more\n<2>b\n"], &["<1>a\n  more", "<2>b"]);
        check(&["plain\nlines\n"], &["plain", "lines"]);
        check(&["<1>a\0<2>b\0"], &["<1>a", "<2>b"]);
    }

    #[test]
    fn what_is_too_long_comes_in_pieces() {
        check(&["<1>456789012345678901234\n"], &["<1>45678901234567890", "1234"]);
    }

    proptest! {
        #[test]
        fn no_stream_makes_it_panic_or_stay(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let mut frames = Frames::new(10);
            frames.buffer().extend_from_slice(&bytes);
            let found = std::iter::from_fn(|| frames.next(true)).take(1000).count();
            assert!(found < 1000 && frames.buffer().is_empty());
        }
    }
}
