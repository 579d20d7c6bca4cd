//! Converts input whose records do not end in a line feed: a JSON array of objects, and lines that end in CR alone.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use super::json_array::{self, Splitter};

/// Input without a line feed in this many bytes has lines that end in CR. A node would reject it as one line.
const FIRST_LINE_BYTES_MAX: u64 = 256 << 10;

type Text = BufReader<Box<dyn Read + Send>>;

/// Returns the input with one record on each line.
pub(super) fn into_lines(mut text: Text) -> io::Result<Text> {
    let capacity = text.capacity();
    let buffered = |source: Box<dyn Read + Send>| Ok(BufReader::with_capacity(capacity, source));
    if text.fill_buf()?.starts_with("\u{feff}".as_bytes()) {
        text.consume(3);
        text.fill_buf()?;
    }

    let start = text.buffer();
    let mut head = Vec::new();
    if start.is_empty() {
        return buffered(Box::new(io::empty()));
    } else if start.trim_ascii_start().starts_with(b"[") {
        if json_array::detect(&mut text, &mut head)? {
            return buffered(Box::new(Splitter::new(Cursor::new(head).chain(text))));
        }
    } else if start.contains(&b'\n') {
        return Ok(text);
    }

    if !head.contains(&b'\n') {
        text.by_ref().take(FIRST_LINE_BYTES_MAX).read_until(b'\n', &mut head)?;
    }
    let ends_in_cr = head.contains(&b'\r') && !head.contains(&b'\n');
    let source = Cursor::new(head).chain(text);
    buffered(if ends_in_cr {
        Box::new(CarriageReturns { source, follows_cr: false })
    } else {
        Box::new(source)
    })
}

/// Replaces CR and CR LF with LF.
struct CarriageReturns<R> {
    source: R,
    follows_cr: bool,
}

impl<R: Read> Read for CarriageReturns<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let length = self.source.read(buffer)?;
            let mut kept = 0;

            for at in 0..length {
                let byte = buffer[at];
                buffer[kept] = if byte == b'\r' { b'\n' } else { byte };
                kept += usize::from(byte != b'\n' || !self.follows_cr);
                self.follows_cr = byte == b'\r';
            }
            if kept > 0 || length == 0 {
                return Ok(kept);
            }
        }
    }
}
