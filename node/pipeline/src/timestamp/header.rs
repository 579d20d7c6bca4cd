//! Tells the header of a line from a message that mentions a date, by the text before that date.

use super::timeline::Place;

const WEEKDAYS: [&[u8]; 7] = [b"Mon", b"Tue", b"Wed", b"Thu", b"Fri", b"Sat", b"Sun"];
const WORDS_MAX: usize = 3;
const TIME_KEYS: [&str; 5] = ["t", "ts", "time", "timestamp", "date"];

pub(crate) fn is_indented(line: &[u8]) -> bool {
    matches!(line.first(), Some(b' ' | b'\t'))
}

/// The kind of place that a date has after this text, if no log format has named it.
pub(super) fn place_after(text: &[u8]) -> Place {
    let words = text.rsplit(|byte| b" \t[(,".contains(byte));
    let last = words
        .map(|word| word.strip_suffix(b":").unwrap_or(word))
        .find(|word| !word.is_empty() && !WEEKDAYS.contains(word));
    let is_word = |word: &[u8]| {
        word[0].is_ascii_alphabetic()
            && word.iter().all(|byte| byte.is_ascii_alphabetic() || b"-_".contains(byte))
    };

    if last.is_some_and(is_word) { Place::Label } else { Place::Plain }
}

/// Whether a line's own date can follow this text.
pub(super) fn precedes_date(text: &[u8]) -> bool {
    if matches!(text, [] | [b'[']) {
        return true;
    }

    let is_code = text.iter().any(|byte| b"'\"={".contains(byte));
    let is_exception = memchr::memmem::find(text, b"Exception").is_some();
    let words: Vec<&[u8]> = text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();

    let is_header = match words[..] {
        [] | [_] | [.., b"[" | [.., b']']] => true,
        [.., last] => words.len() <= WORDS_MAX && !last.iter().all(u8::is_ascii_lowercase),
    };
    !is_exception && (is_header && !is_code || ends_with_time_key(text))
}

/// Whether a line's own Unix time can follow this text. A number needs more evidence than a date.
pub(super) fn precedes_number(text: &[u8]) -> bool {
    !text.iter().any(u8::is_ascii_alphabetic) || ends_with_time_key(text) || text.ends_with(b"audit(")
}

fn ends_with_time_key(text: &[u8]) -> bool {
    let text = String::from_utf8_lossy(text);
    let text = text.trim_end_matches(['"', ' ']);
    let before = text.strip_suffix('=').or_else(|| text.strip_suffix("\":"));
    let key = before.and_then(|before| before.rsplit([' ', '"', '$', '@']).next());

    key.is_some_and(|key| TIME_KEYS.iter().any(|known| known.eq_ignore_ascii_case(key)))
}
