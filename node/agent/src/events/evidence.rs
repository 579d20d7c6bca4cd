//! Finds evidence that a line without a header continues an event of an unknown program: indentation, an open bracket, or the
//! syntax of a stack trace.

use std::sync::LazyLock;

use grapevine_logql::level::LevelSources;
use regex::bytes::{Regex, RegexBuilder};

use crate::timestamp::is_indented;

/// The most lines between a Java exception and its first frame. The JVM can omit the frames, and other output then follows.
const MESSAGE_LINES_MAX: usize = 10;
/// The level of a first line is looked for in this many bytes.
const HEADER_BYTES_MAX: usize = 120;

/// Unindented lines that occur only in the stack traces of Java, .NET, Python, Ruby, PHP, Rust and Go.
static TRACE_LINE: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"^(?:Caused by:|Suppressed: |at \S+\(.*\)|\.\.\. \d+ (?:more|common frames)|--- End of ",
        r"|During handling of the above exception|The above exception was the direct cause",
        r"|\S+:\d+:in [`']|Stack trace:$|\[stacktrace\]$|#\d+ (?:\S+\(\d+\): |\[internal function\]|\{main\})",
        r"|stack backtrace:$|goroutine \d+ \[)",
    ))
});
/// The details that database drivers append to the message of an exception.
static DETAIL: LazyLock<Regex> =
    LazyLock::new(|| compile(r"^(?:(?:DETAIL|HINT|CONTEXT|LINE \d+|\[SQL|\[parameters): |\(Background on )"));
static EXCEPTION: LazyLock<Regex> = LazyLock::new(|| compile(r"^[^ :]*(?:Exception|Error)(?::|$| \()"));
static JAVA_EXCEPTION: LazyLock<Regex> = LazyLock::new(|| {
    compile(r#"^(?:Caused by: |Exception in thread "[^"]*" )?(?:\w+\.){2,}[\w$]*(?:Exception|Error):"#)
});
/// A Python exception can have any name.
static CLASS: LazyLock<Regex> = LazyLock::new(|| compile(r"^[A-Za-z_][\w.<>]*(?::|$)"));
static GO_FUNCTION: LazyLock<Regex> =
    LazyLock::new(|| compile(r"^(?:created by .*|panic\(.*\)|[\w./-]+\.[\w.()*\[\]-]+(?:\(.*\))?)$"));
static GO_LOCATION: LazyLock<Regex> = LazyLock::new(|| compile(r"^(?:\t\S+\.(?:go|s):\d+|goroutine \d+ \[)"));

pub(super) fn compile(pattern: &str) -> Regex {
    RegexBuilder::new(pattern).unicode(false).build().expect("the pattern is valid")
}

/// What the lines so far let one expect next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// After a first line without a time or a level.
    #[default]
    Text,
    /// After a first line with a time or a level.
    Header,
    /// After an indented line, or another part of a stack trace.
    Body,
    /// In the message of a Java exception, after this many further lines.
    JavaMessage(usize),
    /// In a Python traceback, which ends with its exception.
    PythonFrames,
    /// After the sentence that links a Python traceback to the next one.
    PythonLink,
    /// After the location of a Go frame.
    GoFrame,
    /// After the last line of an exception.
    Exception,
}

/// The evidence in the lines of one event.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    position: Position,
    /// The start of the first line, if it has a time or a level.
    header: Vec<u8>,
    /// Whether the previous line ends with a colon or an opening bracket.
    is_open: bool,
}

impl Evidence {
    /// Starts an event with a line that has no trailing spaces.
    pub(super) fn start(&mut self, line: &[u8], has_header: bool) {
        self.header.clear();
        self.position = Position::Text;

        if has_header {
            self.header.extend(line.iter().take(HEADER_BYTES_MAX));
            self.position = Position::Header;
        } else if is_traceback(line) {
            self.position = Position::PythonFrames;
        } else if JAVA_EXCEPTION.is_match(line) {
            self.position = Position::JavaMessage(0);
        }
        self.is_open = has_header && is_open(line);
    }

    /// Whether a line that starts no event of its own continues this one.
    pub(super) fn accepts(&self, line: &[u8]) -> bool {
        if line.is_empty() {
            return self.position != Position::Text;
        }
        if is_traceback(line) {
            return self.position == Position::PythonLink
                || self.position == Position::Header && !self.is_routine();
        }
        if self.is_open || is_indented(line) || TRACE_LINE.is_match(line) {
            return true;
        }

        match self.position {
            Position::Text | Position::PythonLink => false,
            // zap separates its header with tabs, and its stack trace has no title.
            Position::Header => {
                EXCEPTION.is_match(line) || self.header.contains(&b'\t') && GO_FUNCTION.is_match(line)
            }
            Position::Body => EXCEPTION.is_match(line) || is_closing(line) || DETAIL.is_match(line),
            Position::JavaMessage(lines) => lines < MESSAGE_LINES_MAX,
            Position::PythonFrames => CLASS.is_match(line),
            Position::GoFrame => GO_FUNCTION.is_match(line),
            Position::Exception => DETAIL.is_match(line),
        }
    }

    /// Adds a line to the event.
    pub(super) fn add(&mut self, line: &[u8]) {
        if line.is_empty() {
            return;
        }

        self.position = match self.position {
            _ if is_traceback(line) => Position::PythonFrames,
            Position::PythonFrames if is_indented(line) => Position::PythonFrames,
            Position::PythonFrames => Position::Exception,
            _ if line.starts_with(b"During handling ") || line.starts_with(b"The above ") => {
                Position::PythonLink
            }
            _ if GO_LOCATION.is_match(line) => Position::GoFrame,
            _ if JAVA_EXCEPTION.is_match(line) => Position::JavaMessage(0),
            _ if line.trim_ascii_start().starts_with(b"at ") => Position::Body,
            Position::JavaMessage(lines) => Position::JavaMessage(lines + 1),
            _ if is_indented(line) || TRACE_LINE.is_match(line) => Position::Body,
            _ => Position::Exception,
        };
        self.is_open = !self.header.is_empty() && is_open(line);
    }

    /// Whether the first line has a level below `warn`. A traceback after it is more likely a crash than a part of it.
    fn is_routine(&self) -> bool {
        let level = LevelSources::usual().detect(&[], &[], &self.header, &mut Vec::new());

        matches!(level, "trace" | "debug" | "info")
    }
}

fn is_traceback(line: &[u8]) -> bool {
    line.starts_with(b"Traceback (")
}

fn is_open(line: &[u8]) -> bool {
    matches!(line.last(), Some(b':' | b'{' | b'[' | b'('))
}

/// Whether a line only ends an indented block.
fn is_closing(line: &[u8]) -> bool {
    line.iter().all(|byte| b"}])\",;".contains(byte))
}
