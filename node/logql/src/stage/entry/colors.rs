//! Removes color codes from a line, also in the forms in which JSON encoders and rsyslog write them.

/// The spellings of the start of a control sequence.
const INTRODUCERS: [&[u8]; 6] = [b"\x1b[", br"\u001b[", br"\u001B[", br"\x1b[", br"\033[", b"#033["];

/// Whether a byte is part of a word. Removing colors never joins two of these, so skip indexes can rely on their runs.
pub fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"._-".contains(&byte)
}

/// The line without color codes. `buffer` is scratch space.
pub(crate) fn strip<'a>(line: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let mut copied: usize = 0;
    buffer.clear();
    for at in memchr::memchr3_iter(0x1b, b'\\', b'#', line) {
        if let Some(length) = sequence_length(&line[at..], &INTRODUCERS) {
            append(buffer, &line[copied..at]);
            copied = at + length;
        }
    }
    if copied == 0 {
        return line;
    }
    append(buffer, &line[copied..]);
    buffer
}

fn append(out: &mut Vec<u8>, text: &[u8]) {
    if out.last().zip(text.first()).is_some_and(|(last, next)| is_word_byte(*last) && is_word_byte(*next)) {
        out.push(b' ');
    }
    out.extend_from_slice(text);
}

/// The length of the color code at the start of a text. Besides those that a search ignores, it recognizes two rare spellings,
/// and backslashes that enclosing strings have doubled.
pub fn nested_color_length(text: &[u8]) -> Option<usize> {
    let doubled = text.iter().take_while(|byte| **byte == b'\\').count().saturating_sub(1);
    let code = &text[doubled..];
    let length =
        sequence_length(code, &INTRODUCERS).or_else(|| sequence_length(code, &[br"\x1B[", br"\e["]))?;

    Some(doubled + length)
}

fn sequence_length(text: &[u8], introducers: &[&[u8]]) -> Option<usize> {
    let rest = introducers.iter().find_map(|start| text.strip_prefix(*start))?;
    let parameters = rest.iter().position(|byte| !byte.is_ascii_digit() && !b";:?".contains(byte))?;
    rest[parameters].is_ascii_alphabetic().then_some(text.len() - rest.len() + parameters + 1)
}
