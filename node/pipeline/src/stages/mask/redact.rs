//! Replaces ranges of a text without breaking its JSON or logfmt syntax.

use std::ops::Range;

use serde::de::IgnoredAny;

use super::escapes;
use crate::limits::LINE_BYTES_MAX;

/// Maximum number of matches in one text, each of which takes 16 bytes. A text with more is replaced as a whole.
pub(super) const MATCHES_MAX: usize = 1 << 16;

/// The smallest part of a text that is replaced or kept as a whole.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unit {
    /// A character or an escape.
    Text,
    /// A JSON number, `true`, `false` or `null`. Its replacement needs quotes.
    Literal,
    /// A quote, or punctuation between values. It is always kept.
    Syntax,
}

/// A range to replace.
pub(super) struct Edit<'t> {
    pub(super) range: Range<usize>,
    /// Written before and after the replacement.
    pub(super) quote: &'t str,
}

/// The edits that replace sorted, disjoint ranges except for their syntax. Returns `None` if there are too many.
pub(super) fn edits(text: &str, ranges: &[Range<usize>]) -> Option<Vec<Edit<'static>>> {
    let is_json = !ranges.is_empty()
        && text.trim_start().starts_with(['{', '['])
        && serde_json::from_str::<IgnoredAny>(text).is_ok();
    let mut edits: Vec<Edit<'_>> = Vec::new();
    let mut ranges = ranges.iter().peekable();
    let mut at = 0;
    let mut is_quoted = false;

    while let Some(range) = ranges.peek() {
        let Some((len, unit)) = first_unit(&text[at..], is_json, is_quoted) else { break };
        let end = at + len;
        is_quoted ^= text.as_bytes()[at] == b'"';

        if range.start < end && unit != Unit::Syntax {
            match edits.last_mut().filter(|last| last.range.end == at) {
                Some(last) => last.range.end = end,
                None => {
                    edits.push(Edit { range: at..end, quote: if unit == Unit::Literal { "\"" } else { "" } })
                }
            }
            if edits.len() > MATCHES_MAX {
                return None;
            }
        }

        at = end;
        while ranges.next_if(|range| range.end <= at).is_some() {}
    }
    Some(edits)
}

/// Edits that overlap or touch share one replacement. Returns `None` if the text would grow by more than [`LINE_BYTES_MAX`].
pub(super) fn apply(text: &str, mut edits: Vec<Edit<'_>>, replacement: &str) -> Option<String> {
    let mut out = String::with_capacity(text.len());
    let mut copied = 0;

    edits.sort_unstable_by_key(|edit| (edit.range.start, edit.quote.is_empty()));
    for Edit { range, quote } in edits {
        if copied < range.start || out.is_empty() {
            out.extend([text.get(copied..range.start)?, quote, replacement, quote]);
        }
        copied = copied.max(range.end);
        if out.len() > copied + LINE_BYTES_MAX {
            return None;
        }
    }

    out.push_str(text.get(copied..)?);
    Some(out)
}

/// The length and kind of the unit at the start of a text.
fn first_unit(text: &str, is_json: bool, is_quoted: bool) -> Option<(usize, Unit)> {
    let is_literal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.');
    let c = text.chars().next()?;
    Some(match c {
        '"' => (1, Unit::Syntax),
        '\\' => (escapes::backslash(text).0, Unit::Text),
        _ if is_quoted => (c.len_utf8(), Unit::Text),
        _ if is_json && is_literal(c) => {
            (text.len() - text.trim_start_matches(is_literal).len(), Unit::Literal)
        }
        _ if is_json || text.starts_with("=\"") => (c.len_utf8(), Unit::Syntax),
        _ => (c.len_utf8(), Unit::Text),
    })
}
