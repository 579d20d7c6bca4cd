//! Splits a line into words and separators.
//!
//! Lines of one template almost always have the same separators, which form their *shape*. Only lines of the
//! same shape are compared word by word. A timestamp is one word, and repeated spaces between words count as one.

use std::ops::Range;

use xxhash_rust::xxh3::Xxh3;

use super::timestamp;

/// The maximum number of words in a line. The rest of the line counts as one word.
pub const WORDS_MAX: usize = 160;
/// The maximum number of bytes that are split into words. The rest belongs to the last word.
pub const LINE_BYTES_MAX: usize = 2048;

/// Represents a word in the shape. No separator byte is 0.
const WORD_MARK: u8 = 0;

/// Splits a line, and stores the range of each word in `words`. Returns the hash of the shape.
pub fn split(line: &[u8], words: &mut Vec<Range<usize>>) -> u64 {
    words.clear();
    let mut shape = Xxh3::new();
    let mut at = 0;
    while at < line.len() {
        let start = at;
        at += timestamp::length(&line[at..]).unwrap_or(0);
        while at < line.len() && !is_separator(line, at) {
            at += 1;
        }
        if at > start {
            shape.update(&[WORD_MARK]);
            if words.len() + 1 == WORDS_MAX || at > LINE_BYTES_MAX {
                words.push(start..line.len());
                break;
            }
            words.push(start..at);
        }
        let start = at;
        while at < line.len() && is_separator(line, at) {
            at += 1;
        }
        let is_between_words = start > 0 && at < line.len();
        for run in line[start..at].chunk_by(|one, next| is_between_words && [*one, *next] == *b"  ") {
            shape.update(&run[..1]);
        }
    }
    shape.digest()
}

/// A dot is a separator only between letters: `org.apache` is two words, and `10.2` is one.
fn is_separator(line: &[u8], at: usize) -> bool {
    let is_letter = |at: Option<usize>| at.and_then(|at| line.get(at)).is_some_and(u8::is_ascii_alphabetic);
    match line[at] {
        b'.' => is_letter(at.checked_sub(1)) && is_letter(at.checked_add(1)),
        b'(' | b')' | b'[' | b']' | b'{' | b'}' | b'<' | b'>' | b'"' | b'\'' | b'`' => true,
        b',' | b';' | b':' | b'=' | b'|' | b'&' | b'?' | b'!' | b'*' | b'/' | b'@' => true,
        byte => byte.is_ascii_whitespace(),
    }
}

/// Whether a word has a digit. Most such words vary between lines.
pub fn has_digit(word: &[u8]) -> bool {
    word.iter().any(u8::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop, proptest};

    use super::{LINE_BYTES_MAX, WORDS_MAX, split};

    fn words(line: &str) -> Vec<&str> {
        let mut found = Vec::new();
        split(line.as_bytes(), &mut found);
        found.into_iter().map(|range| &line[range]).collect()
    }

    #[test]
    fn punctuation_separates_words() {
        assert_eq!(words(""), [""; 0]);
        assert_eq!(words("a b=c"), ["a", "b", "c"]);
        assert_eq!(words(r#"{"a_b":"x y"}"#), ["a_b", "x", "y"]);
        assert_eq!(
            words("org.apache 10.2.3.4:80 blk_-12 x."),
            ["org", "apache", "10.2.3.4", "80", "blk_-12", "x."]
        );
    }

    #[test]
    fn the_shape_of_a_line_depends_on_its_punctuation_and_not_its_words() {
        let shape = |line: &str| split(line.as_bytes(), &mut Vec::new());
        assert_eq!(shape("took 5 ms"), shape("came   17 m"));
        for other in ["took 5 ms ", "took 5", "took=5 ms", "took 5 ms x"] {
            assert_ne!(shape("took 5 ms"), shape(other), "{other}");
        }
    }

    #[test]
    fn the_end_of_a_long_line_is_one_word() {
        let line = "w ".repeat(WORDS_MAX + 5);
        assert_eq!(words(&line).len(), WORDS_MAX);
        let line = format!("{} a b", "x".repeat(LINE_BYTES_MAX + 1));
        assert_eq!(words(&line), [line.as_str()]);
    }

    proptest! {
        #[test]
        fn words_ascend_and_none_is_empty(line in prop::collection::vec(any::<u8>(), 0..300)) {
            let mut words = Vec::new();
            split(&line, &mut words);
            assert!(words.iter().all(|word| word.start < word.end && word.end <= line.len()));
            assert!(words.windows(2).all(|pair| pair[0].end < pair[1].start));
        }
    }
}
