//! Prints log lines and metric results to a terminal or a pipe. The reader of a pipe may exit at any time.

pub(super) mod csv;
mod fields;
mod labels;
pub(super) mod metric_table;
pub(super) mod summary;
pub(super) mod table;
pub(super) mod terminal;
#[cfg(test)]
mod web_ui_tests;

use std::borrow::{Borrow, Cow};
use std::io::{self, Write};

use anyhow::Context;
use grapevine_logql::host_labels::HOST_LABELS;
use grapevine_logql::service::StreamServices;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::Serialize;

pub(crate) use self::labels::{LabelMap, Labels, common, show};
use self::summary::Summary;
use self::terminal::Destination;
use crate::cli::arguments::OutputFormat;

/// Standard output. Its reader may exit at any time, as `head` does; see [`reader_is_gone`].
#[derive(Debug)]
pub(crate) struct Out(io::StdoutLock<'static>);

/// The error for a closed output pipe.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the output pipe was closed")]
struct ReaderGone;

/// Locks standard output.
pub(crate) fn out() -> Out {
    Out(io::stdout().lock())
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(gone)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().map_err(gone)
    }
}

fn gone(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::BrokenPipe => io::Error::new(io::ErrorKind::BrokenPipe, ReaderGone),
        _ => error,
    }
}

/// Whether an error only means that the output pipe was closed, which is not a failure.
pub(crate) fn reader_is_gone(error: &anyhow::Error) -> bool {
    let is_ours = |error: &io::Error| error.get_ref().is_some_and(|inner| inner.is::<ReaderGone>());
    error.chain().filter_map(|cause| cause.downcast_ref()).any(is_ours)
}

/// Writes a text to standard output.
///
/// # Errors
/// It cannot be written to.
pub(crate) fn print(text: impl std::fmt::Display) -> anyhow::Result<()> {
    let mut out = out();
    write!(out, "{text}").and_then(|()| out.flush()).context("write to standard output")
}

/// Prints a progress line and ignores write errors, so that the work continues.
pub(crate) fn tell(text: impl std::fmt::Display) {
    // There is nowhere left to report an error.
    let _ = writeln!(io::stdout(), "{text}");
}

/// A number with a regular noun: `1 line` or `2 lines`.
pub(crate) fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// One line, ready to be printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// ns since 1970.
    pub timestamp: i64,
    /// Its stream's labels, and those that the query made.
    pub labels: Labels,
    /// The text.
    pub text: String,
}

impl Line {
    /// The name of its service, unless that is unknown.
    pub(crate) fn service(&self) -> Option<String> {
        let labels = Vec::from_iter(self.labels.iter());
        let name: String = StreamServices::new(&labels).of_line(self.text.as_bytes(), &labels).to_owned();

        Some(name).filter(|name| !name.is_empty() && name != "unknown_service")
    }
}

/// A line, those of its labels that identify its stream, and its summary.
#[derive(Clone)]
pub(crate) struct StreamLine {
    pub(crate) line: Line,
    pub(crate) stream: Labels,
    pub(crate) summary: Option<Box<Summary>>,
}

impl Borrow<Line> for StreamLine {
    fn borrow(&self) -> &Line {
        &self.line
    }
}

/// Writes lines in one format.
#[derive(Debug)]
pub(crate) struct Printer {
    format: OutputFormat,
    colour: bool,
    destination: Destination,
    /// The common labels, which are not repeated on each line.
    hidden: LabelMap,
    zone: TimeZone,
}

/// The length up to which all labels precede the message on a terminal.
const LEADING_LABELS_BYTES_MAX: usize = 80;

/// Colors that are readable on light and dark backgrounds.
const PALETTE: [u8; 6] = [31, 32, 33, 34, 35, 36];

impl Printer {
    /// Colours labels if `colour` is set.
    fn new(format: OutputFormat, colour: bool) -> Self {
        Printer {
            format,
            colour,
            destination: Destination::Other,
            hidden: LabelMap::new(),
            zone: TimeZone::UTC,
        }
    }

    /// A printer for standard output. On a terminal it colors labels and escapes control characters.
    pub(crate) fn for_stdout(format: OutputFormat) -> Self {
        let destination = Destination::stdout();
        let colour = destination == Destination::Terminal && std::env::var_os("NO_COLOR").is_none();
        Printer { destination, zone: stdout_zone(), ..Printer::new(format, colour) }
    }

    /// Sets the time zone of the default format.
    pub(crate) fn in_zone(self, zone: TimeZone) -> Self {
        Printer { zone, ..self }
    }

    /// Omits these common labels from the following lines.
    pub(crate) fn hide(&mut self, common: LabelMap) {
        self.hidden = common;
    }

    /// Writes one line.
    ///
    /// # Errors
    /// Those of `out`.
    pub(crate) fn line(&self, out: &mut impl Write, line: &Line) -> io::Result<()> {
        self.marked_line(out, line, None)
    }

    /// Writes one line or its summary. Among context lines, `is_match` says whether it matches the query.
    pub(crate) fn entry(
        &self,
        out: &mut impl Write,
        entry: &StreamLine,
        is_match: Option<bool>,
    ) -> io::Result<()> {
        if self.format != OutputFormat::Summary {
            return self.marked_line(out, &entry.line, is_match);
        }

        let empty = Summary::default();
        let summary: &Summary = entry.summary.as_deref().unwrap_or(&empty);
        writeln!(out, "{}{}", mark(is_match), summary.row(&entry.line, &self.zone, self.colour))
    }

    fn marked_line(&self, out: &mut impl Write, line: &Line, is_match: Option<bool>) -> io::Result<()> {
        match self.format {
            OutputFormat::Raw => writeln!(out, "{}", self.destination.log_line(&line.text)),
            OutputFormat::Jsonl => {
                let timestamp = show_time(line.timestamp);
                let json = serde_json::to_string(&JsonLine {
                    labels: &line.labels,
                    line: &line.text,
                    is_match,
                    timestamp,
                })?;
                writeln!(out, "{}", self.destination.json(&json))
            }
            OutputFormat::Default | OutputFormat::Summary | OutputFormat::Csv => {
                let (leading, trailing) = self.split_labels(&line.labels);
                let time = show_time_in(line.timestamp, &self.zone);
                let text = self.destination.log_entry(&line.text);

                for part in [mark(is_match), &time, " ", &self.styled_labels(&leading), " ", &text] {
                    out.write_all(part.as_bytes())?;
                }
                if let Some(trailing) = trailing {
                    write!(out, " {}", self.styled_labels(&trailing))?;
                }
                writeln!(out)
            }
        }
    }

    /// The labels before and after the message. Scripts rely on the format of logcli, which has none after it.
    fn split_labels<'l>(&self, labels: &'l Labels) -> (Cow<'l, str>, Option<String>) {
        let shown = labels.iter().filter(|(name, _)| !self.hidden.contains_key(*name));
        let all: Cow<'_, str> =
            if self.hidden.is_empty() { labels.text().into() } else { show(shown.clone()).into() };
        if self.destination == Destination::Other || all.len() <= LEADING_LABELS_BYTES_MAX {
            return (all, None);
        }

        let host = HOST_LABELS.into_iter().find(|name| labels.get(name).is_some());
        let source = [Some("site"), host, Some("service_name")];
        let (leading, trailing): (Vec<_>, Vec<_>) =
            shown.partition(|(name, _)| source.contains(&Some(*name)));
        (show(leading).into(), (!trailing.is_empty()).then(|| show(trailing)))
    }

    fn styled_labels<'t>(&self, labels: &'t str) -> Cow<'t, str> {
        let text = self.destination.row(labels);
        if !self.colour {
            return text;
        }
        let colour = PALETTE[text.bytes().map(usize::from).sum::<usize>() % PALETTE.len()];
        format!("\u{1b}[{colour}m{text}\u{1b}[0m").into()
    }
}

/// A line in the format `jsonl`.
#[derive(Serialize)]
struct JsonLine<'a> {
    labels: &'a Labels,
    line: &'a str,
    #[serde(rename = "match", skip_serializing_if = "Option::is_none")]
    is_match: Option<bool>,
    timestamp: String,
}

/// The start of a row among context lines.
fn mark(is_match: Option<bool>) -> &'static str {
    is_match.map_or("", |is_match| if is_match { "> " } else { "  " })
}

/// RFC 3339 in UTC, as many digits as needed.
pub(crate) fn show_time(ns: i64) -> String {
    Timestamp::from_nanosecond(i128::from(ns)).map_or_else(|_| ns.to_string(), |time| time.to_string())
}

/// RFC 3339 with the offset of a time zone.
pub(crate) fn show_time_in(ns: i64, zone: &TimeZone) -> String {
    match Timestamp::from_nanosecond(i128::from(ns)).map(|time| (time, zone.to_offset(time))) {
        Ok((time, offset)) if offset.seconds() != 0 => time.display_with_offset(offset).to_string(),
        _ => show_time(ns),
    }
}

/// The time zone of standard output: local on a terminal, and otherwise UTC.
pub(crate) fn stdout_zone() -> TimeZone {
    if Destination::stdout() == Destination::Terminal { TimeZone::system() } else { TimeZone::UTC }
}

#[cfg(test)]
mod tests {
    use super::{LabelMap, Line, Printer, gone, reader_is_gone};
    use crate::cli::arguments::OutputFormat;

    fn labels(pairs: &[(&str, &str)]) -> LabelMap {
        pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect()
    }

    fn check(printer: &Printer, want: &str) {
        let line = Line {
            timestamp: 1_700_000_000_500_000_000,
            labels: labels(&[("app", "api"), ("pod", "a\"1")]).into(),
            text: "hello \"you\"".into(),
        };
        let mut out = Vec::new();
        printer.line(&mut out, &line).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), want);
    }

    #[test]
    fn each_format_prints_the_line_its_own_way() {
        check(&Printer::new(OutputFormat::Raw, true), "hello \"you\"\n");
        check(
            &Printer::new(OutputFormat::Default, false),
            "2023-11-14T22:13:20.5Z {app=\"api\", pod=\"a\\\"1\"} hello \"you\"\n",
        );
        check(
            &Printer::new(OutputFormat::Jsonl, true),
            "{\"labels\":{\"app\":\"api\",\"pod\":\"a\\\"1\"},\"line\":\"hello \
             \\\"you\\\"\",\"timestamp\":\"2023-11-14T22:13:20.5Z\"}\n",
        );
    }

    #[test]
    fn only_a_reader_that_has_ended_is_no_failure() {
        use std::io::{Error, ErrorKind};
        let error = |kind: ErrorKind| anyhow::Error::from(gone(Error::from(kind))).context("write");
        assert!(reader_is_gone(&error(ErrorKind::BrokenPipe)));
        assert!(!reader_is_gone(&error(ErrorKind::StorageFull)));
        // A broken network connection does not count.
        assert!(!reader_is_gone(&Error::from(ErrorKind::BrokenPipe).into()));
    }

    #[test]
    fn common_labels_are_not_repeated() {
        let mut printer = Printer::new(OutputFormat::Default, false);
        printer.hide(labels(&[("app", "api")]));
        check(&printer, "2023-11-14T22:13:20.5Z {pod=\"a\\\"1\"} hello \"you\"\n");
    }
}
