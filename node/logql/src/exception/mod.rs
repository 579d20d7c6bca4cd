//! Recognizes what the runtimes of programming languages print about an exception or a crash.
//!
//! The level and the message of a line both depend on this, so a change here needs a new version of the columns.

mod lines;

use memchr::memmem;

pub(crate) use self::lines::{is_part_of_trace, is_uncaught};

const TRACEBACK: &[u8] = b"Traceback (most recent call last):";

/// The starts of the reports of Python, Java, .NET, Go, C++, glibc and the shells.
const CRASH_STARTS: [&str; 16] = [
    "Traceback (most recent call last):",
    "+ Exception Group Traceback (",
    "Fatal Python error: ",
    "Exception in thread ",
    "# A fatal error has been detected by the Java",
    "Unhandled exception. ",
    "Unhandled Exception:",
    "panic: ",
    "fatal error: ",
    "SIGSEGV: ",
    "terminate called ",
    "*** stack smashing detected",
    "*** buffer overflow detected",
    "Segmentation fault",
    "Aborted (core dumped)",
    "Illegal instruction (core dumped)",
];

/// The messages with which Perl itself ends a program. One from a program's own `die` looks like a warning.
const PERL_STARTS: [&str; 4] = ["Can't call method ", "Can't locate ", "Can't use ", "Undefined subroutine "];
const PLACE_BYTES_MAX: usize = 512;

/// What precedes the type of an exception that nothing has caught.
const UNCAUGHT: [&str; 3] = ["Unhandled exception. ", "Unhandled Exception: ", "Uncaught "];

/// Whether the first line of a text reports a crash, whatever follows it.
pub(crate) fn starts_crash(line: &[u8]) -> bool {
    let (word, rest) = line.split_at(memchr::memchr(b' ', line).unwrap_or(line.len()));

    CRASH_STARTS.iter().any(|start| line.starts_with(start.as_bytes()))
        || word.strip_suffix(b":").is_some_and(|name| is_exception_type(name) && name != b"Error")
        || PERL_STARTS.iter().any(|start| line.starts_with(start.as_bytes()))
            && memmem::find(line, b" line ").is_some()
        || word.ends_with(b":in") && ruby_exception(line).is_some()
        || word == b"thread" && (is_rust_panic(line) || line.ends_with(b"has overflowed its stack"))
        || rest.starts_with(b" line ") && memmem::find(rest, b" Segmentation fault").is_some()
        || line.ends_with(b"' failed.") && memmem::find(line, b": Assertion `").is_some()
}

/// The type and the text of the exception in a text of several lines, if it has a stack trace.
///
/// Of a chain of exceptions, it is the one that is printed last. That is the root cause in Java, and the final one in Python.
pub(crate) fn find(text: &[u8]) -> Option<&[u8]> {
    memchr::memchr(b'\n', text)?;

    let mut found: Option<&[u8]> = None;
    // It counts once a frame follows.
    let mut candidate: Option<&[u8]> = None;
    let mut is_in_traceback: bool = false;
    // Rust and Node.js say where it happened, and then what.
    let mut follows_place: bool = false;

    for line in text.split(|byte| *byte == b'\n').map(without_group_margin) {
        let trimmed: &[u8] = line.trim_ascii();
        if trimmed.is_empty() {
            continue;
        }

        if std::mem::take(&mut follows_place) {
            found = Some(trimmed.strip_prefix(b"[").unwrap_or(trimmed));
        } else if trimmed.ends_with(TRACEBACK) || line.starts_with(b"  File \"") {
            is_in_traceback = true;
        } else if is_in_traceback {
            is_in_traceback = line[0].is_ascii_whitespace();
            found = (!is_in_traceback && is_whole_type(trimmed)).then_some(trimmed).or(found);
        } else if let Some(cause) = line.strip_prefix(b"Caused by: ").or(trimmed.strip_prefix(b"---> ")) {
            candidate = Some(cause.trim_ascii());
        } else if is_frame(line) {
            found = candidate.take().or(found).or_else(|| ruby_exception(trimmed));
        } else if trimmed.ends_with(b":") && is_rust_panic(trimmed) || is_node_marker(text, trimmed) {
            follows_place = true;
        } else if candidate.is_none() && found.is_none() {
            candidate = thrown(trimmed);
        }
    }
    found
}

/// The type of an exception and the rest of its line. The type is empty if the line starts with none.
pub(crate) fn split_type(line: &[u8]) -> (&[u8], &[u8]) {
    line.split_at(if is_whole_type(line) { name_length(line) } else { 0 })
}

/// Python draws a line to the left of a group of exceptions.
fn without_group_margin(line: &[u8]) -> &[u8] {
    line.trim_ascii_start().strip_prefix(b"| ").filter(|_| line.starts_with(b"  ")).unwrap_or(line)
}

fn name_length(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"_.$".contains(byte)).count()
}

/// Whether a line is a name, which a colon and a text may follow.
fn is_whole_type(line: &[u8]) -> bool {
    let name: usize =
        line.iter().take_while(|byte| name_length(&[**byte]) > 0 || b"<>".contains(byte)).count();

    matches!(line.first(), Some(b'A'..=b'Z' | b'a'..=b'z' | b'_')) && matches!(line[name..], [] | [b':', ..])
}

pub(crate) fn is_exception_type(name: &[u8]) -> bool {
    (name.ends_with(b"Error") || name.ends_with(b"Exception")) && name_length(name) == name.len()
}

/// The exception of a line, in the languages that print it before the frames.
fn thrown(line: &[u8]) -> Option<&[u8]> {
    let in_thread = line.strip_prefix(b"Exception in thread \"");
    let in_thread = in_thread.and_then(|rest| Some(&rest[memmem::find(rest, b"\" ")? + 2..]));
    let uncaught = UNCAUGHT.iter().find_map(|start| line.strip_prefix(start.as_bytes()));
    let line: &[u8] = in_thread.or(uncaught).unwrap_or(line);

    let (name, rest) = line.split_at(name_length(line));
    let class: &[u8] = name.rsplit(|byte| *byte == b'.').next().unwrap_or_default();
    let is_qualified: bool = class.len() < name.len() && class.first().is_some_and(u8::is_ascii_uppercase);

    // Node.js and .NET add a code, and Rails puts the text in parentheses.
    match rest {
        [] | [b':', ..] => is_exception_type(name) || is_qualified,
        _ => is_exception_type(name) && (rest.starts_with(b" [") || rest.starts_with(b" (")),
    }
    .then_some(line)
}

/// A frame of Java, .NET, Node.js or Ruby.
fn is_frame(line: &[u8]) -> bool {
    let trimmed: &[u8] = line.trim_ascii_start();
    let place: &[u8] = trimmed.strip_prefix(b"from ").unwrap_or(trimmed);

    trimmed.starts_with(b"at ") && trimmed.len() < line.len()
        || place.split(|byte| *byte == b' ').next().is_some_and(|word| word.ends_with(b":in"))
}

/// The end of a line such as `cart.rb:3:in 'load': no shelf (RuntimeError)`.
fn ruby_exception(line: &[u8]) -> Option<&[u8]> {
    Some(&line[memmem::find(line, b"': ")? + 3..]).filter(|text| text.ends_with(b")"))
}

/// Whether a line marks a column, in a text that starts with a place in a script such as `/app/cart.js:7`.
fn is_node_marker(text: &[u8], line: &[u8]) -> bool {
    let is_place = || {
        let first: &[u8] = text[..text.len().min(PLACE_BYTES_MAX)].split(|byte| *byte == b'\n').next()?;
        let (path, number) = first.trim_ascii_end().split_at(memchr::memrchr(b':', first)?);

        Some(
            (path.starts_with(b"node:") || path.ends_with(b"js") || path.ends_with(b".ts"))
                && number[1..].iter().all(u8::is_ascii_digit),
        )
    };

    line.iter().all(|byte| *byte == b'^') && is_place() == Some(true)
}

fn is_rust_panic(line: &[u8]) -> bool {
    line.starts_with(b"thread '") && memmem::find(line, b" panicked at ").is_some()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::proptest;
    use proptest::sample::select;

    use super::{find, split_type, starts_crash};

    const FRAMES: &str =
        "Traceback (most recent call last):\n  File \"/srv/a.py\", line 5, in <module>\n    load()\n";

    #[test]
    fn the_exception_is_the_one_that_is_printed_last() {
        let chained =
            format!("{FRAMES}KeyError: 'a'\n\nDuring handling, another one occurred:\n\n{FRAMES}shop.Gone");
        let detailed =
            format!("request failed\n{FRAMES}sqlite3.OperationalError: locked\n[SQL: SELECT 1]\nhint: retry");

        for (text, expected) in [
            (chained.as_str(), "shop.Gone"),
            (&detailed, "sqlite3.OperationalError: locked"),
            (
                "  File \"a.py\", line 1\n    def\n       ^\nSyntaxError: invalid syntax",
                "SyntaxError: invalid syntax",
            ),
            (
                "  + Exception Group Traceback (most recent call last):\n  |   File \"a.py\", line 2\n  \
                 | ExceptionGroup: all\n  +-+--- 1 ---\n    | Traceback (most recent call last):\n    \
                 |   File \"a.py\", line 1\n    | OSError: full\n    +---",
                "OSError: full",
            ),
            (
                "failed\nshop.Missing: no shelf\nsecond line\n\tat shop.Cart.load(Cart.java:7)",
                "shop.Missing: no shelf",
            ),
            (
                "Exception in thread \"main\" java.lang.RuntimeException: a\n\tat A.b(A.java:1)\n\
                 Caused by: java.io.IOException: full\n\tat A.c(A.java:2)\n\t... 1 more",
                "java.io.IOException: full",
            ),
            (
                "fail: Shop[1]\n      System.Exception: a\n       ---> System.IO.IOException: full\n         at Shop.Load()\n   \
                 --- End of inner exception stack trace ---\n         at Shop.Main()",
                "System.IO.IOException: full",
            ),
            (
                "/app/a.js:3\n  throw error;\n  ^\n\nError [ERR_X]: no port\n    at load (/app/a.js:3:9)\n\nNode.js v20.1.0",
                "Error [ERR_X]: no port",
            ),
            (
                "thread 'main' panicked at src/a.rs:7:18:\nno shelf\nnote: run with `RUST_BACKTRACE=1`",
                "no shelf",
            ),
            (
                "job failed\na.rb:3:in `load': no shelf (KeyError)\n\tfrom a.rb:6:in `<main>'",
                "no shelf (KeyError)",
            ),
            (
                "request failed\nNoMethodError (no total):\n\napp/cart.rb:3:in `show'",
                "NoMethodError (no total):",
            ),
            (
                "node:internal/process/promises:288\n  trigger(err);\n  ^\n\n[Error: ENOENT] {\n  errno: -2\n}",
                "Error: ENOENT] {",
            ),
            ("query.sql:3\n  SELECT\n  ^\nunused column", ""),
            ("usage:\n  shop [OPTION]\n  at most one", ""),
            ("settings\nOnError: retry\nretries: 3", ""),
            ("KeyError: 'a'", ""),
            (FRAMES, ""),
        ] {
            assert_eq!(str::from_utf8(find(text.as_bytes()).unwrap_or_default()), Ok(expected), "{text}");
        }
    }

    #[test]
    fn only_the_words_of_a_runtime_start_a_crash() {
        for line in [
            "Traceback (most recent call last):",
            "java.lang.OutOfMemoryError: Java heap space",
            "thread 'main' (71) panicked at src/a.rs:7:18:",
            "Can't call method \"prepare\" on an undefined value at /opt/jobs.pl line 6.",
            "a.rb:3:in 'Object#load': no shelf (RuntimeError)",
            "/srv/run.sh: line 3:   412 Segmentation fault      ./meter",
            "meter: meter.c:5: main: Assertion `count > 0' failed.",
        ] {
            assert!(starts_crash(line.as_bytes()), "{line}");
        }

        for line in [
            "Error: 0 of 3 checks",
            "retrying after TimeoutError: no reply",
            "thread 'main' has started",
            "a.rb:3:in 'load'",
            "no Segmentation fault today",
            "",
        ] {
            assert!(!starts_crash(line.as_bytes()), "{line}");
        }
    }

    proptest! {
        #[test]
        fn any_text_gives_one_line_or_none(
            parts in vec(select(vec![
                FRAMES, "\n", " ", "  | ", "\tat ", "Caused by: ", "---> ", "Error", "a.B", ":", "é", "\r", ":in", "': ", ")",
                "thread '", " panicked at ", "Exception in thread \"", "\" ",
            ]), 0..12),
        ) {
            let text = parts.concat();
            starts_crash(text.as_bytes());

            let line = find(text.as_bytes()).unwrap_or_default();
            let (name, rest) = split_type(line);
            assert!(!line.contains(&b'\n') && name.is_ascii());
            assert_eq!([name, rest].concat(), line);
        }
    }
}
