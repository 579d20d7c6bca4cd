//! Recognizes the parts of a stack trace in a single line, behind the header that another program has given it.

use memchr::memmem;

use super::{TRACEBACK, is_exception_type, name_length};

/// The maximum number of words in a header.
const HEADER_WORDS_MAX: usize = 12;
/// Python indents the source below a frame by this many spaces.
const SOURCE_INDENT: usize = 4;

/// The lines that introduce or connect the parts of a trace.
const TITLES: [&[u8]; 8] = [
    TRACEBACK,
    b"During handling of the above exception, another exception occurred:",
    b"The above exception was the direct cause of the following exception:",
    b"Stack trace:",
    b"PHP Stack trace:",
    b"stack backtrace:",
    b"--- End of inner exception stack trace ---",
    b"--- End of stack trace from previous location ---",
];

/// The keywords of Python that start a statement, those that start a block, and those inside an expression.
const STATEMENTS: [&str; 8] = ["return", "raise", "import", "from", "await", "yield", "assert", "del"];
const BLOCKS: [&str; 8] = ["if", "elif", "for", "while", "with", "async", "def", "class"];
const OPERATORS: [&str; 7] = ["in", "is", "not", "and", "or", "as", "else"];

/// What a runtime writes only if nothing has caught an exception.
const UNCAUGHT_STARTS: [&str; 5] = [
    "Uncaught ",
    "Exception in thread \"",
    "Unhandled exception. ",
    "Unhandled Exception: ",
    "terminate called ",
];
/// PHP, and the words with which nginx and Apache quote all that it has written during a request.
const PHP_STARTS: [&str; 4] = ["PHP ", "Fatal error: ", "FastCGI sent in stderr: \"PHP ", "Got error 'PHP "];

/// Whether a text reports an exception that nothing has caught. Only a header may precede the report, because a visitor can
/// choose later parts of a line.
pub(crate) fn is_uncaught(text: &[u8]) -> bool {
    after_header_words(text, 0).any(|(_, rest)| {
        let starts_with = |start: &&str| rest.starts_with(start.as_bytes());

        UNCAUGHT_STARTS.iter().any(starts_with)
            || PHP_STARTS.iter().any(starts_with) && memmem::find(rest, b"Fatal error:  Uncaught ").is_some()
    })
}

/// Whether a text is only a frame, the source below a frame, or a title. `indent` spaces were removed from its start.
pub(crate) fn is_part_of_trace(text: &[u8], indent: usize) -> bool {
    let text: &[u8] = text.trim_ascii_end();

    after_header_words(text, indent)
        .any(|(indent, rest)| is_frame(rest, indent) || indent == SOURCE_INDENT && is_source(rest))
        && !text.contains(&b'\n')
}

/// The text, and its rest after each word that may belong to a header. Each comes with its indentation.
fn after_header_words(text: &[u8], indent: usize) -> impl Iterator<Item = (usize, &[u8])> {
    let start: &[u8] = text.trim_ascii_start();

    std::iter::successors(Some((indent + text.len() - start.len(), start)), |(_, text)| {
        let after: &[u8] = &text[header_word_length(text)?..];
        let rest: &[u8] = after.trim_ascii_start();

        Some(((after.len() - rest.len()).saturating_sub(usize::from(after.starts_with(b" "))), rest))
    })
    .take(HEADER_WORDS_MAX)
}

/// The length of a leading group in brackets, a time, an ID, a logger, a level or a mark.
fn header_word_length(text: &[u8]) -> Option<usize> {
    if text.starts_with(b"[") {
        return memchr::memchr(b']', text).map(|end| end + 1);
    }

    let word: &[u8] = &text[..text.iter().position(u8::is_ascii_whitespace)?];
    let is_plain: bool = word.iter().any(u8::is_ascii_lowercase)
        && !word.iter().any(|byte| matches!(byte, b'0'..=b'9' | b'.'));

    (!is_plain
        && !word.starts_with(b"/")
        && word.iter().all(|byte| byte.is_ascii_alphanumeric() || b".:_-#*/,+$|".contains(byte))
        && !is_exception_type(word.strip_suffix(b":").unwrap_or(word)))
    .then_some(word.len())
}

/// A title, or a frame of Python, Java, .NET, Node.js, PHP, Ruby or Go.
fn is_frame(text: &[u8], indent: usize) -> bool {
    let words = || text.split(|byte| *byte == b' ');
    let has = |part: &[u8]| memmem::find(text, part).is_some();

    match text {
        [b'F', b'i', b'l', b'e', b' ', b'"', ..] => memmem::find(text, b"\", line ").is_some_and(|at| {
            let mut rest = text[at + b"\", line ".len()..].split(|byte| *byte == b' ').skip(1);
            rest.next().is_none_or(|word| word == b"in" && rest.count() == 1)
        }),
        [b'a', b't', b' ', rest @ ..] => {
            let name: &[u8] = &rest[..memchr::memchr(b'(', rest).unwrap_or(0)];
            // Logback appends the archive, and .NET the file.
            let end: &[u8] = rest.rsplit(|byte| *byte == b')').next().unwrap_or_default();
            let is_method: bool = name.contains(&b'.')
                && !name.contains(&b' ')
                && matches!(end, [] | [b' ', b'~' | b'[' | b'{', ..] | [b' ', b'i', b'n', b' ', ..]);

            is_method || words().count() <= 6 && words().any(is_place)
        }
        [b'.', b'.', b'.', b' ', b'0'..=b'9', ..] => text.ends_with(b" more") || text.ends_with(b" omitted"),
        [b'#', b'0'..=b'9', ..] => {
            text.ends_with(b" {main}") || has(b".php(") || has(b" [internal function]: ")
        }
        [b'/', ..] if indent > 0 && has(b".go:") => words().skip(1).all(|word| word.starts_with(b"+")),
        [.., b'\''] => {
            let place: Option<&[u8]> = words().find(|word| *word != b"from");
            place.is_some_and(|place| place.ends_with(b":in")) && !has(b"': ")
        }
        [.., b':' | b'-'] => TITLES.contains(&text),
        _ => text.starts_with(b"thrown in /") && has(b" on line "),
    }
}

/// Whether a word is a file with a line and a column, as in `(/app/cart.js:7:9)`.
fn is_place(word: &[u8]) -> bool {
    let mut parts = word.strip_suffix(b")").unwrap_or(word).rsplitn(3, |byte| *byte == b':');
    let mut is_number = || parts.next().is_some_and(|part| part.iter().all(u8::is_ascii_digit));

    is_number() && is_number() && parts.next().is_some_and(|file| file.iter().any(u8::is_ascii_lowercase))
}

/// Whether a text is a statement of Python, or the marks below one. Unlike a sentence, it has no two names in a row.
fn is_source(text: &[u8]) -> bool {
    let is_any = |word: &[u8], lists: &[&[&str]]| {
        lists.iter().any(|list| list.iter().any(|keyword| keyword.as_bytes() == word))
    };
    let first: &[u8] = &text[..name_length(text)];
    if first.is_empty() {
        return !text.is_empty() && text.iter().all(|byte| b"^~".contains(byte));
    }

    if memmem::find(text, b") failed").is_some() || text.ends_with(b" failed") {
        return false;
    }

    // The arguments of a call can be any text.
    let open: Option<usize> = memchr::memchr3(b'(', b'[', b'{', text);
    let outside: &[u8] =
        &text[..memchr::memchr2(b'"', b'\'', text).into_iter().chain(open).min().unwrap_or(text.len())];
    let mut follows_name: bool = false;
    for word in outside.split(|byte| *byte == b' ') {
        let is_name: bool = name_length(word) > 0 && !is_any(word, &[&STATEMENTS, &BLOCKS, &OPERATORS]);
        if is_name && follows_name || word.ends_with(b":") && !outside.ends_with(word) {
            return false;
        }
        follows_name = is_name && !word.ends_with(b",");
    }

    let is_call: bool = open.is_some_and(|open| text[open - 1] != b' ')
        && matches!(text, [.., b'(' | b')' | b'[' | b']' | b'{' | b'}' | b',']);
    // A setting has a plain value.
    let is_assignment: bool = memmem::find(outside, b" = ").is_some_and(|at| {
        let value: &[u8] = &text[at + b" = ".len()..];
        value.first().is_some_and(u8::is_ascii_lowercase) && value.iter().any(|byte| b" .([".contains(byte))
    });

    is_call
        || is_assignment
        || is_any(first, &[&STATEMENTS])
        || is_any(first, &[&BLOCKS]) && text.ends_with(b":")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{is_part_of_trace, is_uncaught};

    const APACHE: &str = "[Mon Jan 04 10:00:00.120000 2027] [php:error] [pid 81] [client 192.0.2.7:4100] ";
    const NGINX: &str = "2027/01/04 10:00:00 [error] 65#65: *30 ";

    #[test]
    fn only_the_report_of_a_runtime_is_an_uncaught_exception() {
        for (header, text, expected) in [
            (APACHE, "PHP Fatal error:  Uncaught Error: a in /srv/a.php:1", true),
            (APACHE, "AH01071: Got error 'PHP message: PHP Fatal error:  Uncaught Error: a'", true),
            (
                NGINX,
                "FastCGI sent in stderr: \"PHP message: a; PHP message: PHP Fatal error:  Uncaught A\"",
                true,
            ),
            ("10:00:00 ERROR [stderr] ", "Exception in thread \"main\" java.lang.Error", true),
            (APACHE, "PHP Warning:  Undefined variable $a", false),
            (APACHE, "PDOException: Too many connections", false),
            (APACHE, "AH00128: File does not exist: /a PHP Fatal error:  Uncaught A", false),
            (NGINX, "\"/srv/1 Uncaught A\" is not found", false),
            ("10:00:00 ERROR ", "request failed\nTraceback (most recent call last):", false),
        ] {
            assert_eq!(is_uncaught(format!("{header}{text}").as_bytes()), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_text_of_several_lines_is_no_part_of_a_trace(
            text in r#"(    |at |File "|", line |[ \[\]():.'#/7aé^]|return| = ){0,12}"#,
        ) {
            is_part_of_trace(text.as_bytes(), 0);

            assert!(!is_part_of_trace(format!("a{text}\n{text}a").as_bytes(), 0));
        }
    }
}
