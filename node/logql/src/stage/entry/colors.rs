//! Removes color codes from a line, also in the forms in which JSON encoders and rsyslog write them.

/// The spellings of the start of a control sequence.
const INTRODUCERS: [&[u8]; 6] = [b"\x1b[", br"\u001b[", br"\u001B[", br"\x1b[", br"\033[", b"#033["];

/// Whether a byte is part of a word. No encoder escapes those in ASCII, so skip indexes can rely on their runs.
pub fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"._-".contains(&byte)
}

/// The line without color codes. `buffer` is scratch space.
pub(crate) fn strip<'a>(line: &'a [u8], buffer: &'a mut Vec<u8>) -> &'a [u8] {
    let mut copied: usize = 0;
    let mut has_gap = false;

    buffer.clear();
    for at in memchr::memchr3_iter(0x1b, b'\\', b'#', line) {
        if let Some(length) = sequence_length(&line[at..], &INTRODUCERS) {
            let before = &line[copied..at];
            let text = &before[..before.len() - if line[at] == b'\\' { own_backslashes(before) } else { 0 }];
            append(buffer, text, has_gap);
            copied = at + length;

            // The other codes move the cursor.
            has_gap = has_gap && text.is_empty() || !matches!(line[copied - 1], b'm' | b'K');
        }
    }
    if copied == 0 {
        return line;
    }
    append(buffer, &line[copied..], has_gap);
    buffer
}

/// The number of backslashes at the end of a text that belong to the escape after it. Each envelope doubles those of an escape.
fn own_backslashes(text: &[u8]) -> usize {
    let all = 1 + text.iter().rev().take_while(|byte| **byte == b'\\').count();

    (1 << all.trailing_zeros()) - 1
}

fn append(out: &mut Vec<u8>, text: &[u8], has_gap: bool) {
    if has_gap
        && out.last().zip(text.first()).is_some_and(|(last, next)| is_word_byte(*last) && is_word_byte(*next))
    {
        out.push(b' ');
    }
    out.extend_from_slice(text);
}

/// The length of the color code at the start of a text. Besides those that a search ignores, it recognizes two rare spellings.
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
