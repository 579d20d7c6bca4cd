//! Splits a body into records: JSON objects that follow each other on one or several lines, the items of a JSON array, and
//! lines of text.

use std::ops::Range;

use super::Collector;
use crate::push::batch::Span;
use crate::push::error::{ErrorCode, PushError};
use crate::push::formats::json::reader::{Reader, Str};

/// Adds all records of a body to the collector.
pub(super) fn split(body: &[u8], collector: &mut Collector<'_>) -> Result<(), PushError> {
    let start = if is_array(body) { array(body, collector)? } else { 0 };
    lines(body, start, collector)
}

/// Whether the body is one array of objects or strings. Many lines of text start with a bracket too.
fn is_array(body: &[u8]) -> bool {
    let items = body.trim_ascii_start().strip_prefix(b"[").unwrap_or_default();
    let mut json = Reader::new(body);
    matches!(items.trim_ascii_start().first(), Some(b'{' | b'"' | b']'))
        && json.skip_value().is_ok()
        && json.peek() == Ok(None)
}

/// Adds the items of an array, and returns the offset after the last valid one.
fn array(body: &[u8], collector: &mut Collector<'_>) -> Result<usize, PushError> {
    let (mut json, mut done) = (Reader::new(body), 0);
    let mut items = || {
        let mut array = json.open(b'[', "an array")?;
        while json.item(&mut array)? {
            let (first, start) = (json.peek()?, json.at());
            if first == Some(b'{') {
                collector.scan(&mut json)?;
                collector.add_document(start..json.at())?;
            } else if first == Some(b'"') {
                let line = match json.string()? {
                    Str::Plain { start, end, .. } => Span::new(start, end),
                    Str::Escaped(text) => collector.add_text(&text)?,
                };
                collector.add_line(line)?;
            } else {
                json.skip_value()?;
                collector.add_line(Span::new(start, json.at()))?;
            }
            done = json.at();
        }
        Ok(())
    };
    Ok(if is_valid(items())? { body.len() } else { done })
}

fn lines(body: &[u8], mut at: usize, collector: &mut Collector<'_>) -> Result<(), PushError> {
    // An unclosed object can make a scan run to the end of the body. To keep the total time linear, documents must end on
    // their first line once failed scans have read this many bytes of later lines.
    let mut lookahead = body.len();
    let mut end = line_end(body, at);
    while at < body.len() {
        if at > end {
            end = line_end(body, at);
        }
        let text = body[at..end].trim_ascii_start();
        if text.starts_with(b"{") {
            let start = end - text.len();
            let mut json = Reader::starting_at(if lookahead > 0 { body } else { &body[..end] }, start);
            if is_valid(collector.scan(&mut json))? && ends_document(&body[json.at()..]) {
                at = json.at();
                collector.add_document(start..at)?;
                continue;
            }
            lookahead = lookahead.saturating_sub(json.at().saturating_sub(end));
        }
        if !text.is_empty() {
            collector.add_line(Span::new(at, end - usize::from(text.ends_with(b"\r"))))?;
        }
        at = end + 1;
    }
    Ok(())
}

fn line_end(body: &[u8], at: usize) -> usize {
    memchr::memchr(b'\n', &body[at..]).map_or(body.len(), |len| at + len)
}

/// Whether the text after an object is the end of its line or another object. Otherwise the object only starts a line of text.
fn ends_document(rest: &[u8]) -> bool {
    matches!(rest.iter().find(|byte| !matches!(byte, b' ' | b'\t' | b'\r')), None | Some(b'\n' | b'{'))
}

/// Tells invalid JSON from an exceeded limit.
fn is_valid(result: Result<(), PushError>) -> Result<bool, PushError> {
    match result {
        Ok(()) => Ok(true),
        Err(error) if error.code == ErrorCode::Invalid => Ok(false),
        Err(error) => Err(error),
    }
}

impl Collector<'_> {
    /// Adds a part of the body as exactly one record: a document if it is one JSON object, and a line of text otherwise.
    pub(in crate::push) fn add_record(&mut self, body: &[u8], range: Range<usize>) -> Result<(), PushError> {
        let mut json = Reader::starting_at(&body[..range.end], range.start);
        if is_valid(self.scan(&mut json))? && json.peek()?.is_none() {
            return self.add_document(range);
        }
        self.add_line(Span::new(range.start, range.end))
    }
}
