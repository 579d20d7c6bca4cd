//! Decides whether a line without a header continues an event of an unknown program.
//!
//! After a warning or an error it does, because libraries write any text there. After a routine line, and in a crash that has no
//! header, it needs evidence: indentation, an open bracket, or its place in a stack trace.

use std::sync::{LazyLock, OnceLock};

use grapevine_logql::level::LevelSources;
use regex::bytes::{Regex, RegexBuilder};

use crate::timestamp::is_indented;

/// The most lines of an exception's message that are joined without other evidence. Nothing marks its end, and other output
/// may follow.
const MESSAGE_LINES_MAX: usize = 10;
/// The level of a first line is looked for in this many bytes.
const HEADER_BYTES_MAX: usize = 120;

/// The first lines with which the runtimes of Java, Python, .NET, Rust, Go and Ruby report a crash. They belong to no logged
/// event.
static CRASH: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"^(?:Exception in thread |Unhandled exception\. |thread '.*' (?:\(\d+\) )?panicked at |panic: |fatal error: ",
        r"|\S+:\d+:in [`'].*': .* \([A-Z][\w:]*\)$)",
    ))
});
/// Unindented lines that occur only in the stack traces of Java, .NET, Python, Ruby, PHP, Rust, Go and Node.js.
static TRACE_LINE: LazyLock<Regex> = LazyLock::new(|| {
    compile(concat!(
        r"^(?:Caused by:|Suppressed: |at \S+\(.*\)|\.\.\. \d+ (?:more|common frames)|--- End of ",
        r"|During handling of the above exception|The above exception was the direct cause",
        r"|\S+:\d+:in [`']|Stack trace:$|\[stacktrace\]$|#\d+ (?:\S+\(\d+\): |\[internal function\]|\{main\})",
        r"|stack backtrace:$|note: .*`RUST_BACKTRACE|goroutine \d+ \[|\[signal SIG|Node\.js v\d[\d.]*$)",
    ))
});
static EXCEPTION: LazyLock<Regex> = LazyLock::new(|| compile(r"^[^ :]*(?:Exception|Error)(?::|$| \()"));
/// A Java exception or a Rust panic, whose message comes before the frames.
static MESSAGE_START: LazyLock<Regex> = LazyLock::new(|| {
    compile(
        r#"^(?:(?:Caused by: |Exception in thread "[^"]*" )?(?:\w+\.){2,}[\w$]*(?:Exception|Error):|thread '.* panicked at .*:$)"#,
    )
});
/// Node.js quotes the source of an uncaught exception before its message and its frames.
static NODE_SOURCE: LazyLock<Regex> =
    LazyLock::new(|| compile(r"^(?:node:[\w/]+|(?:file://)?/\S+\.[cm]?[jt]s):\d+$"));
/// What Python writes before the traceback of a thread or a destructor.
static PYTHON_TITLE: LazyLock<Regex> =
    LazyLock::new(|| compile(r#"^Exception (?:in thread [^"].*:$|ignored )"#));
/// A Python exception can have any name.
static CLASS: LazyLock<Regex> = LazyLock::new(|| compile(r"^[A-Za-z_][\w.<>]*(?::|$)"));
/// The exceptions of Python's libraries often have several lines of text, unlike the built-in ones.
static LIBRARY_EXCEPTION: LazyLock<Regex> = LazyLock::new(|| compile(r"^\w+(?:\.\w+)+: "));
static GO_FUNCTION: LazyLock<Regex> =
    LazyLock::new(|| compile(r"^(?:created by .*|panic\(.*\)|[\w./-]+\.[\w.()*\[\]-]+(?:\(.*\))?)$"));
static GO_LOCATION: LazyLock<Regex> = LazyLock::new(|| compile(r"^(?:\t\S+\.(?:go|s):\d+|goroutine \d+ \[)"));

/// Any of the expressions that can apply to plain text. Most lines fail it within their first word.
static ANY_MARK: LazyLock<Regex> = LazyLock::new(|| {
    let all = [&CRASH, &TRACE_LINE, &MESSAGE_START, &NODE_SOURCE, &PYTHON_TITLE];

    compile(&all.map(|pattern| format!("(?:{})", pattern.as_str())).join("|"))
});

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
    /// In the message of an exception, after this many further unindented lines.
    Message(usize),
    /// After the place of an exception of Node.js. It quotes the source, and marks a column.
    NodeSource,
    /// After that mark.
    NodeMarker,
    /// In a Python traceback, which ends with its exception.
    PythonFrames,
    /// After a sentence that introduces a Python traceback.
    PythonLink,
    /// After the location of a Go frame.
    GoFrame,
    /// After any other line, such as the last one of an exception.
    End,
}

/// What the level of a first line says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Severity {
    Routine,
    Unknown,
    Problem,
}

/// The evidence in the lines of one event.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    position: Position,
    /// The start of the first line, if it has a time or a level.
    header: Vec<u8>,
    /// It is examined only if a line without a header follows, which is rare.
    severity: OnceLock<Severity>,
    /// Whether the previous line ends with a colon.
    is_introducing: bool,
    /// The number of lines that have opened a bracket at their end, which no line has closed at its start.
    open_brackets: usize,
    has_traceback: bool,
    is_from_node: bool,
}

impl Evidence {
    /// Starts an event with a line that has no trailing spaces.
    pub(super) fn start(&mut self, line: &[u8], has_header: bool) {
        self.header.clear();
        self.severity.take();
        self.has_traceback = is_traceback(line);
        self.is_introducing = has_header && line.ends_with(b":");
        self.open_brackets = usize::from(has_header && opens_bracket(line));

        self.position = if has_header {
            self.header.extend(line.iter().take(HEADER_BYTES_MAX));
            Position::Header
        } else if self.has_traceback {
            Position::PythonFrames
        } else if is_exception_group(line) {
            Position::Body
        } else if !ANY_MARK.is_match(line) {
            Position::Text
        } else if MESSAGE_START.is_match(line) {
            Position::Message(0)
        } else if NODE_SOURCE.is_match(line) {
            Position::NodeSource
        } else if PYTHON_TITLE.is_match(line) {
            Position::PythonLink
        } else if CRASH.is_match(line) {
            Position::Body
        } else {
            Position::Text
        };
        self.is_from_node = self.position == Position::NodeSource;
    }

    /// Whether a line is the exception that must come next, even if it looks like a line with a level, as `Error: no port` does.
    pub(super) fn expects(&self, line: &[u8]) -> bool {
        self.position == Position::NodeMarker
            || self.position == Position::PythonFrames && CLASS.is_match(line)
    }

    /// Whether a line starts a crash directly after a routine line, although a format may take it for that line's stack trace.
    pub(super) fn rejects(&self, line: &[u8]) -> bool {
        self.position == Position::Header
            && !self.is_introducing
            && (is_exception_group(line) || EXCEPTION.is_match(line) && !has_package(line))
            && self.severity() == Severity::Routine
    }

    /// Whether a line that starts no event of its own continues this one.
    pub(super) fn accepts(&self, line: &[u8]) -> bool {
        if line.is_empty() {
            return self.position != Position::Text;
        }
        if is_traceback(line) || is_exception_group(line) {
            return self.accepts_traceback();
        }
        if is_indented(line) {
            return true;
        }

        let has_mark = ANY_MARK.is_match(line);
        if has_mark && (CRASH.is_match(line) || NODE_SOURCE.is_match(line)) {
            return self.is_introducing;
        }
        if self.is_introducing
            || self.open_brackets > 0
            || has_mark && TRACE_LINE.is_match(line)
            || self.severity() == Severity::Problem
        {
            return true;
        }

        match self.position {
            Position::Text | Position::PythonLink | Position::End => false,
            // zap separates its header with tabs, and its stack trace has no title.
            Position::Header => {
                opens_bracket(line)
                    || EXCEPTION.is_match(line) && !self.rejects(line)
                    || self.header.contains(&b'\t') && GO_FUNCTION.is_match(line)
            }
            Position::Body => EXCEPTION.is_match(line) || is_closing(line),
            Position::Message(lines) => lines < MESSAGE_LINES_MAX,
            Position::NodeSource | Position::NodeMarker => true,
            Position::PythonFrames => CLASS.is_match(line),
            Position::GoFrame => GO_FUNCTION.is_match(line),
        }
    }

    /// A traceback after a routine line, or after another one, is more likely a crash than a part of the event.
    fn accepts_traceback(&self) -> bool {
        match self.severity() {
            _ if self.position == Position::PythonLink => true,
            Severity::Problem => !self.has_traceback,
            Severity::Unknown => self.position == Position::Header,
            Severity::Routine => false,
        }
    }

    /// Adds a line to the event.
    pub(super) fn add(&mut self, line: &[u8]) {
        if line.is_empty() {
            return;
        }

        self.position = match self.position {
            _ if is_traceback(line) => Position::PythonFrames,
            Position::NodeSource | Position::Message(_) if is_marker(line) && self.is_from_node => {
                Position::NodeMarker
            }
            Position::NodeSource | Position::NodeMarker => Position::Message(0),
            Position::PythonFrames if is_indented(line) => Position::PythonFrames,
            Position::PythonFrames if LIBRARY_EXCEPTION.is_match(line) => Position::Message(0),
            Position::PythonFrames => Position::End,
            _ if line.starts_with(b"During handling ") || line.starts_with(b"The above ") => {
                Position::PythonLink
            }
            _ if GO_LOCATION.is_match(line) => Position::GoFrame,
            _ if MESSAGE_START.is_match(line) => Position::Message(0),
            _ if line.trim_ascii_start().starts_with(b"at ") || TRACE_LINE.is_match(line) => Position::Body,
            Position::Message(lines) => Position::Message(lines + usize::from(!is_indented(line))),
            _ if is_indented(line) => Position::Body,
            _ => Position::End,
        };

        self.has_traceback |= is_traceback(line);
        if !self.header.is_empty() {
            self.is_introducing = line.ends_with(b":");
            self.open_brackets = self.open_brackets.saturating_sub(usize::from(closes_bracket(line)));
            self.open_brackets += usize::from(opens_bracket(line));
        }
    }

    fn severity(&self) -> Severity {
        let examine = || match LevelSources::usual().detect(&[], &[], &self.header, &mut Vec::new()) {
            "trace" | "debug" | "info" => Severity::Routine,
            "warn" | "error" | "critical" | "fatal" => Severity::Problem,
            _ => Severity::Unknown,
        };

        if self.header.is_empty() { Severity::Unknown } else { *self.severity.get_or_init(examine) }
    }
}

/// Java and .NET announce an uncaught exception, so a bare one was logged. Those of Node.js have no package, and no such title.
fn has_package(exception: &[u8]) -> bool {
    exception.iter().take_while(|byte| !b": ".contains(byte)).any(|byte| *byte == b'.')
}

fn is_traceback(line: &[u8]) -> bool {
    line.starts_with(b"Traceback (")
}

/// Python indents all lines of a group of exceptions, even the first.
pub(super) fn is_exception_group(line: &[u8]) -> bool {
    line.starts_with(b"  + Exception Group Traceback (")
}

fn is_marker(line: &[u8]) -> bool {
    line.trim_ascii_start().iter().all(|byte| *byte == b'^')
}

fn opens_bracket(line: &[u8]) -> bool {
    matches!(line.last(), Some(b'{' | b'[' | b'('))
}

/// Whether a line starts with a closing bracket, or ends with one that it has not opened.
fn closes_bracket(line: &[u8]) -> bool {
    let count = |brackets: &[u8]| line.iter().filter(|byte| brackets.contains(byte)).count();

    matches!(line.trim_ascii_start().first(), Some(b'}' | b']' | b')')) || count(b"}])") > count(b"{[(")
}

/// Whether a line only ends an indented block.
fn is_closing(line: &[u8]) -> bool {
    line.iter().all(|byte| b"}])\",;".contains(byte))
}
