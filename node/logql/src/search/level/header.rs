//! Reads the level in the header of a line, whichever program has written it.
//!
//! A header is any sequence of times, numbers, groups in brackets, names such as `shop.orders` or `rsync:`, and pairs. It
//! ends with a level, which is a word or a letter. A sentence or a quotation ends it without one, because anyone may have
//! chosen its words.

use super::Level;
use super::visitor_fields::is_visitor_field;
use super::words::is_empty_label;
use crate::severity::Severity;

/// A level starts within this many bytes. A higher value costs time for lines that have no sentence.
const HEADER_BYTES_MAX: usize = 320;
/// A word in capitals of up to this length is an abbreviation such as `PM`, `CEST` or `PHP`, and starts no sentence.
const ABBREVIATION_BYTES_MAX: usize = 4;
const DAYS_AND_MONTHS: &[u8] = b"montuewedthufrisatsunjanfebmaraprmayjunjulaugsepoctnovdec";

/// The level in a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Header {
    /// It is set apart, as by a logger.
    Column(Level),
    /// It introduces the message, as in `rsync error:`. A logger may have given that message another level.
    Label(Level),
}

impl Header {
    pub(crate) fn read(text: &[u8]) -> Option<Self> {
        let mut reader = Reader::default();
        let mut at: usize = 0;

        while at < text.len().min(HEADER_BYTES_MAX) {
            let (before, rest) = text.split_at(at);
            let (text, after) = rest.split_at(word_length(rest));
            let word = Word { before, text, after };

            if rest[0] == b'\n' {
                return second_line(&rest[1..]).filter(|_| reader.has_time).map(Header::Column);
            } else if text.is_empty() {
                at += reader.pass_mark(before, rest)?;
            } else if let Some(header) = reader.level(word) {
                return Some(header);
            } else {
                at += text.len() + reader.pass_word(word)?;
            }
        }
        None
    }

    pub(crate) fn level(self) -> Level {
        let (Header::Column(level) | Header::Label(level)) = self;
        level
    }
}

/// A run of letters and digits, and the text around it.
#[derive(Clone, Copy)]
struct Word<'a> {
    before: &'a [u8],
    text: &'a [u8],
    after: &'a [u8],
}

impl Word<'_> {
    fn follows(self, bytes: &[u8]) -> bool {
        bytes.contains(self.before.last().unwrap_or(&b' '))
    }

    fn precedes(self, bytes: &[u8]) -> bool {
        bytes.contains(self.after.first().unwrap_or(&b' '))
    }

    fn is_any_of(self, words: &[&str]) -> bool {
        words.iter().any(|word| word.as_bytes().eq_ignore_ascii_case(self.text))
    }

    /// Whether it is written like a word of a sentence, and neither as a part of a name nor as a column.
    fn is_plain(self) -> bool {
        let is_column = || matches!(self.after.trim_ascii_start(), [b'|', ..] | [b'-', b' ', ..]);

        self.follows(b" \t[(<{")
            && matches!(self.after, [b' ', ..] | [b',' | b'.' | b'!', b' ', ..])
            && !is_column()
            && !self.text.iter().any(|byte| byte.is_ascii_digit() || *byte == b'_')
    }
}

/// What a header has had so far.
#[derive(Default)]
struct Reader<'a> {
    has_time: bool,
    /// Whether it has had anything but times, numbers and groups.
    has_name: bool,
    /// The plain words outside groups. One may be a host, a program or a thread.
    words: u8,
    /// Whether the last word starts a sentence. Only a label can follow it.
    is_sentence: bool,
    /// The last word, if only spaces have followed it.
    previous: Option<Word<'a>>,
    open_brackets: usize,
    group_has_words: bool,
}

impl<'a> Reader<'a> {
    /// Returns the number of bytes to skip, or `None` if the header ends.
    fn pass_mark(&mut self, before: &[u8], rest: &[u8]) -> Option<usize> {
        if rest[0].is_ascii_whitespace() {
            return Some(1);
        }
        if self.is_sentence {
            return None;
        }

        let previous: Option<Word<'_>> = self.previous.take();
        match rest[0] {
            b'[' | b'(' | b'<' | b'{' => {
                self.group_has_words &= self.open_brackets > 0;
                self.open_brackets += 1;
            }
            b']' | b')' | b'>' | b'}' => self.open_brackets = self.open_brackets.saturating_sub(1),
            // The start of a document.
            b'"' if matches!(before.trim_ascii_end(), [.., b'{' | b'[']) => return None,
            b'"' | b'\'' | b'`' | b'?' => return self.skip_group(rest),
            // After a method, it is the path of a request.
            b'/' if previous.is_some_and(|word| word.precedes(b" ") && word.text[0].is_ascii_uppercase()) => {
                return None;
            }
            b'/' if matches!(before, [] | [.., b' ' | b'/']) => return Some(length_until(rest, b" \t\n]")),
            _ => {}
        }
        Some(1)
    }

    /// Returns the number of bytes to skip after a word that is no level, or `None` if the header ends.
    fn pass_word(&mut self, word: Word<'a>) -> Option<usize> {
        if self.is_sentence {
            return None;
        }
        self.previous = Some(word);

        if word.text[0].is_ascii_digit() {
            self.has_time |= matches!(word.after, [b':', b'0'..=b'9', b'0'..=b'9', ..])
                || word.text.len() >= 6 && is_number(word.text);
            // In an access log, the user name follows.
            return (!word.before.is_empty() || !is_rest_of_address(word.after)).then_some(0);
        }
        if word.precedes(b"=") {
            return self.skip_value(word);
        }

        let is_plain: bool = word.is_plain();
        let has_colon: bool = word.after.starts_with(b": ") || self.open_brackets > 0 && word.precedes(b":");
        if word.text.len() <= ABBREVIATION_BYTES_MAX && is_capital(word.text)
            || word.text.len() == 3
                && DAYS_AND_MONTHS.chunks(3).any(|name| name.eq_ignore_ascii_case(word.text))
        {
            return Some(0);
        }

        let names_visitor = || word.follows(b" [(") && is_visitor_field(word.text);
        if has_colon
            && (names_visitor() || word.text.ends_with(b"Error") || word.text.ends_with(b"Exception"))
        {
            return self.skip_group(word.after);
        }
        if self.open_brackets > 0 {
            self.group_has_words |= is_plain;
            return Some(0);
        }

        self.has_name = true;
        if is_plain {
            let is_verb: bool = word.text.ends_with(b"ed") || word.text.ends_with(b"ing");
            let is_capitalized: bool = word.text[0].is_ascii_uppercase() && !is_capital(word.text);

            self.words += 1;
            self.is_sentence = is_capitalized || is_verb || names_visitor();
        }
        (self.words <= 1 + u8::from(self.has_time)).then_some(0)
    }

    /// The length of the rest of the open group. Outside a group, the header ends.
    fn skip_group(&mut self, rest: &[u8]) -> Option<usize> {
        self.open_brackets = self.open_brackets.checked_sub(1).map(|_| 1)?;

        Some(length_until(rest, b"]\n")).filter(|length| rest.get(*length) == Some(&b']'))
    }

    /// The length of the value of a pair, with its `=`.
    fn skip_value(&mut self, name: Word<'_>) -> Option<usize> {
        let is_column: bool = name.follows(b"|");
        let is_free_text = || (self.words > 0 || !self.has_time) && is_visitor_field(name.text);
        if name.before.is_empty() || !is_column && is_free_text() {
            return self.skip_group(name.after);
        }

        let ends: &[u8] = match (is_column, self.open_brackets) {
            (true, _) => b"|\n",
            (false, 0) => b" \t\n\"'",
            (false, _) => b" \t\n\"'])}",
        };
        Some(length_until(name.after, ends))
    }

    fn level(&self, word: Word<'_>) -> Option<Header> {
        match word.text {
            [b'0'..=b'9', ..] => return None,
            [letter] => return self.of_letter(*letter, word),
            // klog and glog write the letter before the date.
            [letter, date @ ..] if matches!(date.len(), 4 | 8) && is_number(date) => {
                let is_klog: bool = self.words == 0 && word.precedes(b" ") && starts_with_time(word.after);
                return level_of_letter(*letter, b"IWEF").filter(|_| is_klog).map(Header::Column);
            }
            _ => {}
        }

        let level: Level = match word.text {
            // logrus and .NET cut their levels to four letters.
            b"DEBU" => Level::DEBUG,
            b"FATA" => Level::FATAL,
            b"fail" if !self.has_name && word.precedes(b":") => Level::ERROR,
            text => Severity::of_word(text).and_then(|_| Level::of_word(text))?,
        };

        if self.previous.is_some_and(|previous| is_negation(previous.text)) {
            None
        } else if self.open_brackets > 0 {
            self.is_level_of_group(word).then(|| self.set_apart(level))
        } else if is_capital(word.text) {
            self.of_capitals(word, level)
        } else {
            self.of_lowercase(word, level)
        }
    }

    /// After a plain word, a logger may not have written the level.
    fn set_apart(&self, level: Level) -> Header {
        if self.words == 0 { Header::Column(level) } else { Header::Label(level) }
    }

    /// Accepts `E [22/Sep/2026`, `E: `, `<E>2026-09-22`, and `[E]` or `E` after a time.
    fn of_letter(&self, letter: u8, word: Word<'_>) -> Option<Header> {
        let letters: &[u8] = match (word.before, word.after) {
            ([], [b':', b' ', ..]) => return level_of_letter(letter, b"WE").map(Header::Label),
            ([], after) | ([b'[' | b'<'], [b']' | b'>', after @ ..]) if starts_with_time(after) => {
                b"TDINWECF"
            }
            ([b'['], [b']', b' ', ..]) => b"DIWE",
            _ if !self.has_time || self.words > 1 => return None,
            ([.., b' ' | b']', b'[' | b'<'], [b']' | b'>', ..]) => b"TDINWECF",
            ([.., b' ' | b'|' | b'\t'], [b' ' | b'|' | b'\t' | b'!', ..])
                if !self.has_name && self.open_brackets == 0 =>
            {
                b"DIWE"
            }
            _ => return None,
        };

        level_of_letter(letter, letters).map(|level| self.set_apart(level))
    }

    /// Accepts `[error]`, `<warn>`, `[core:error]`, `[Server thread/ERROR]` and `[12:00:00 ERR shop]`.
    fn is_level_of_group(&self, word: Word<'_>) -> bool {
        let is_whole: bool = match (word.before.trim_ascii_end(), word.after.trim_ascii_start()) {
            // An index in source code, and an element of XML.
            ([.., b'a'..=b'z', b'['], _) | (_, [b'>', b'!'..=b'~', ..]) => false,
            ([.., b'[' | b'<'], [b']' | b'>', ..]) => true,
            _ => false,
        };
        let is_last: bool =
            word.precedes(b"]") && word.follows(if is_capital(word.text) { b":/" } else { b":" });
        let is_first: bool = is_capital(word.text) && word.follows(b" [(<") && word.precedes(b" ])>/:|");

        self.words <= 1 && (is_last || !self.group_has_words && (is_whole || is_first))
    }

    fn of_capitals(&self, word: Word<'_>, level: Level) -> Option<Header> {
        let is_apart: bool = word.follows(b" \t|:])>}@*") && word.precedes(b" \t\r\n|:[(/>!*")
            || word.follows(b".") && (word.precedes(b":") || word.before.ends_with(b"]."))
            || self.has_time && word.follows(b"-,;") && word.before.last() == word.after.first();
        let is_method: bool = word.text == b"TRACE"
            && [&b" /"[..], b" * ", b" http"].iter().any(|start| word.after.starts_with(start));
        let is_setting: bool = word.after.starts_with(b" =")
            || word.before.ends_with(b": ") && word.after.trim_ascii().is_empty();
        let is_counted: bool = (self.words > 0 || !self.has_time)
            && self.previous.is_some_and(|previous| previous.follows(b" ") && is_number(previous.text));
        if !is_apart || is_method || is_setting || is_counted {
            return None;
        }

        let is_level: bool = match self.words {
            0 => true,
            1 if self.is_sentence => word.precedes(b":") && level >= Level::WARN && level != Level::ALERT,
            1 => self.has_time || self.previous.is_some_and(Word::is_plain) && level <= Level::ERROR,
            _ => word.after.trim_ascii_start().starts_with(b"["),
        };
        is_level.then(|| self.set_apart(level))
    }

    fn of_lowercase(&self, word: Word<'_>, level: Level) -> Option<Header> {
        if !word.follows(b" \t|:])>@") || word.is_any_of(&["fine", "finer", "finest", "verbose", "alert"]) {
            return None;
        }

        if matches!(word.after, [b':', b' ' | b'\t' | b'\r' | b'\n', ..] | [b' ', b':', b' ', ..]) {
            let is_level: bool = self.words == 0 || self.words == 1 && level >= Level::WARN;

            return (is_level && !is_empty_label(word.after)).then_some(Header::Label(level));
        }
        if self.words > 0 || word.follows(b":") {
            return None;
        }

        let is_column: bool =
            matches!(word.after, [b'\t' | b'|', ..] | [b' ', b' ' | b'|', ..] | [b' ', b'-', b' ', ..])
                || word.before.ends_with(b"] ") && word.precedes(b"/");
        if self.has_time && is_column {
            return Some(Header::Column(level));
        }

        let follows_time: bool = self.has_time && !self.has_name && word.text[0].is_ascii_lowercase();
        let starts_message: bool = self.previous.is_none() || !self.has_name;
        (word.precedes(b" ") && (follows_time || starts_message && reports_failure(level, word.after)))
            .then_some(Header::Label(level))
    }
}

/// Whether a message that starts with a level says what has failed, as `Error opening` does and `Error rate` does not.
fn reports_failure(level: Level, after: &[u8]) -> bool {
    let after: &[u8] = after.trim_ascii_start();

    match (level, &after[..word_length(after)]) {
        (Level::ERROR, b"reporting" | b"logging" | b"tracking" | b"checking") => false,
        (Level::FATAL, b"error" | b"Error")
        | (Level::ERROR, b"while" | b"when" | b"during" | b"occurred") => true,
        (_, next) => level == Level::ERROR && next.ends_with(b"ing"),
    }
}

/// Whether a word says that the level after it is not that of the line, as in `no error` and `non-fatal error`.
fn is_negation(word: &[u8]) -> bool {
    ["no", "without", "fatal", "last", "ignoring", "ignored"]
        .iter()
        .any(|known| known.as_bytes().eq_ignore_ascii_case(word))
}

/// java.util.logging writes the level at the start of a second line.
fn second_line(line: &[u8]) -> Option<Level> {
    let (word, after) = line.split_at(word_length(line));
    let level: Level = if word == b"CONFIG" { Level::INFO } else { Level::of_word(word)? };

    (is_capital(word) && after.starts_with(b": ")).then_some(level)
}

fn level_of_letter(letter: u8, accepted: &[u8]) -> Option<Level> {
    const WORDS: [&str; 8] = ["trace", "debug", "info", "notice", "warn", "error", "critical", "fatal"];

    let word = WORDS.iter().find(|word| word.as_bytes()[0].to_ascii_uppercase() == letter)?;
    Level::exactly(word.as_bytes()).filter(|_| accepted.contains(&letter))
}

/// Whether a date or a clock follows, perhaps in brackets.
fn starts_with_time(text: &[u8]) -> bool {
    let text: &[u8] = &text[text.iter().take(3).take_while(|byte| b", [".contains(byte)).count()..];
    let digits: usize = text.iter().take_while(|byte| byte.is_ascii_digit()).count();

    matches!(digits, 2 | 4) && matches!(text[digits..], [b'/' | b'-' | b':', ..])
}

/// Whether a text continues the first number of an IPv4 address, which ` - ` follows.
fn is_rest_of_address(text: &[u8]) -> bool {
    let (address, rest) =
        text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b'.').count());

    rest.starts_with(b" - ") && memchr::memchr_iter(b'.', address).count() == 3
}

fn word_length(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_' || !byte.is_ascii()).count()
}

fn length_until(text: &[u8], ends: &[u8]) -> usize {
    text.iter().take(HEADER_BYTES_MAX).take_while(|byte| !ends.contains(byte)).count()
}

fn is_capital(word: &[u8]) -> bool {
    !word.iter().any(u8::is_ascii_lowercase)
}

fn is_number(word: &[u8]) -> bool {
    word.iter().all(u8::is_ascii_digit)
}
