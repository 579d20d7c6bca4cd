//! Converts input whose records do not end in a line feed: a JSON array of objects, and lines that end in CR alone.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use serde::de::IgnoredAny;

/// Maximum size of an array. It is held in memory, because only its end shows that the input is one array.
const ARRAY_BYTES_MAX: u64 = 256 << 20;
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
    let items = start.trim_ascii_start().strip_prefix(b"[").map(<[u8]>::trim_ascii_start);
    let mut head = Vec::new();
    if start.is_empty() {
        return buffered(Box::new(io::empty()));
    } else if matches!(items, Some([] | [b'{', ..])) {
        if read_array(&mut text, &mut head)? {
            split_array(&mut head);
            return buffered(Box::new(Cursor::new(head)));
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

/// Copies the input for as long as it is valid JSON, and returns whether all of it is one array that starts with an object.
fn read_array(text: &mut Text, copy: &mut Vec<u8>) -> io::Result<bool> {
    let reader = BufReader::new(Tee { source: text.take(ARRAY_BYTES_MAX), copy });
    let parsed = serde_json::from_reader::<_, IgnoredAny>(reader);

    match parsed {
        _ if copy.len() as u64 == ARRAY_BYTES_MAX => Err(io::Error::other(
            "the JSON array is larger than 256 MiB; convert it to lines with `jq -c '.[]'`",
        )),
        Err(error) if error.is_io() => Err(error.into()),
        Err(_) => Ok(false),
        Ok(_) => Ok(copy.iter().filter(|byte| !byte.is_ascii_whitespace()).nth(1) == Some(&b'{')),
    }
}

/// Rewrites a valid array as one item on each line, without white space between tokens.
fn split_array(json: &mut Vec<u8>) {
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut is_escaped = false;

    json.retain_mut(|byte| {
        if is_in_string {
            is_in_string = is_escaped || *byte != b'"';
            is_escaped = !is_escaped && *byte == b'\\';
            return true;
        }

        let is_inside = depth > 0 && !byte.is_ascii_whitespace();
        match *byte {
            b'"' => is_in_string = true,
            b',' if depth == 1 => *byte = b'\n',
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        is_inside && depth > 0
    });
}

struct Tee<'c, R> {
    source: R,
    copy: &'c mut Vec<u8>,
}

impl<R: Read> Read for Tee<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.source.read(buffer)?;
        self.copy.extend_from_slice(&buffer[..length]);
        Ok(length)
    }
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
