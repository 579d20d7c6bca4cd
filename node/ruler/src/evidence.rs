//! Finds the log lines to attach to an alert: those that the expression counted and that have the alert's labels.

use std::collections::BTreeSet;

use grapevine_logql::ast::{
    Expr, LabelFilter, LogExpr, MatchOp, Matcher, RangeAggregation, RangeOp, SampleExpr, Stage,
};
use grapevine_logql::line_summary::exception_start;
use grapevine_logql::parse::parse;
use grapevine_logql::print::to_query;

use crate::evaluate::Line;
use crate::{Labels, SECOND, cut, cut_middle};

/// How far back to search for the last lines of an `absent_over_time` alert, ns.
const ABSENCE_LOOKBACK: i64 = 86_400 * SECOND;
/// The maximum size of an attached line, in bytes.
pub const LINE_BYTES_MAX: usize = 1000;
/// A longer stack trace loses the frames after its root cause.
const TRACE_BYTES_MAX: usize = 300;
/// How much of each end of a line is read. Color codes may make up most of it.
const READ_BYTES_MAX: usize = 8 * LINE_BYTES_MAX;

/// A log query for the lines of an alert.
#[derive(Clone, Debug, PartialEq)]
pub struct Evidence {
    /// The selector and pipeline.
    pub log: LogExpr,
    /// The start of the time range, inclusive, ns.
    pub start: i64,
    /// The end of the time range, exclusive, ns.
    pub end: i64,
}

impl Evidence {
    /// The query for the lines that an expression counted at the time `at` (ns) for the labels `series`. Returns `None`
    /// if the expression reads no logs.
    ///
    /// Only the first range aggregation is used. For a ratio, that is the numerator.
    pub fn of(expr: &Expr, series: &Labels, at: i64) -> Option<Self> {
        let Expr::Sample(sample) = expr else { return None };
        let mut made = BTreeSet::new();
        let leaf = leaf(sample, &mut made)?;
        let is_silence = leaf.op == RangeOp::AbsentOverTime;
        let mut log = leaf.range.log.clone();
        if !is_silence {
            let of_alert = series.iter().filter(|(name, _)| !made.contains(name.as_str()));
            log.stages.extend(of_alert.map(|(name, value)| {
                let matcher = Matcher { name: name.clone(), op: MatchOp::Equal, value: value.clone() };
                Stage::LabelFilter(LabelFilter::Text(matcher))
            }));
        }
        let end = at.saturating_sub(leaf.range.offset).saturating_add(1);
        let back = if is_silence { ABSENCE_LOOKBACK } else { leaf.range.interval };
        Some(Evidence { log, start: end.saturating_sub(back), end })
    }

    /// The query as LogQL text. It is spelled as users write it, unless that would change its meaning.
    pub fn query(&self) -> String {
        let expr = Expr::Log(self.log.clone());
        let canonical = expr.to_string();

        if parse(&canonical).is_ok_and(|parsed| parsed == expr) { canonical } else { to_query(&expr) }
    }
}

/// Returns the first range aggregation, and collects the labels that `label_replace` adds outside it.
fn leaf<'e>(sample: &'e SampleExpr, made: &mut BTreeSet<&'e str>) -> Option<&'e RangeAggregation> {
    match sample {
        SampleExpr::Range(range) => Some(range),
        SampleExpr::Vector(vector) => leaf(&vector.inner, made),
        SampleExpr::Binary(binary) => leaf(&binary.lhs, made).or_else(|| leaf(&binary.rhs, made)),
        SampleExpr::LabelReplace(replace) => {
            made.insert(&replace.dst);
            leaf(&replace.inner, made)
        }
        SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => None,
    }
}

/// Prepares a line for display: removes control characters, and shortens it in the middle.
pub fn line(at: i64, text: &[u8]) -> Line {
    let (start, rest) = text.split_at(text.len().min(READ_BYTES_MAX));
    let end: &[u8] = &rest[rest.len().saturating_sub(READ_BYTES_MAX)..];
    let whole: String = displayed(&[start, end].concat());

    let text: String = match exception_start(text).filter(|_| whole.len() > TRACE_BYTES_MAX) {
        Some(start) => until_exception(text, start),
        None => cut_middle(&whole, LINE_BYTES_MAX),
    };
    Line { at, text }
}

/// A stack trace that ends with its root cause, which therefore remains if a notification shortens it further.
fn until_exception(text: &[u8], start: usize) -> String {
    let (before, rest) = text.split_at(start);
    let exception: &[u8] = rest.split(|byte| *byte == b'\n').next().unwrap_or(rest);
    let [before, exception] =
        [before, exception].map(|part| displayed(&part[..part.len().min(READ_BYTES_MAX)]));

    let exception: String = cut(&exception, LINE_BYTES_MAX / 2);
    let before: String = cut(&before, LINE_BYTES_MAX - exception.len() - 1);
    format!("{before} {exception}").trim_start().to_owned()
}

/// Terminal color sequences are removed entirely. Other control characters become spaces.
fn displayed(text: &[u8]) -> String {
    let plain: Vec<u8> = strip_ansi_colors(String::from_utf8_lossy(text).as_bytes());
    let shown: String = String::from_utf8_lossy(&plain).replace(is_invisible, " ");

    shown.trim_end().to_owned()
}

/// Whether a character is a control character, a line separator or a bidirectional override.
fn is_invisible(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{2028}' | '\u{2029}')
}

/// Drops `ESC [ … letter`.
fn strip_ansi_colors(text: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.iter().position(|byte| *byte == 0x1b) {
        kept.extend_from_slice(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(sequence) = rest.strip_prefix(b"[") {
            let end = sequence.iter().position(|byte| (0x40..=0x7e).contains(byte));
            rest = end.map_or(&[], |end| &sequence[end + 1..]);
        }
    }
    kept.extend_from_slice(rest);
    kept
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse;

    use super::{Evidence, line};
    use crate::{Labels, SECOND};

    fn check(expr: &str, series: &[(&str, &str)], expected: Option<(&str, i64)>) {
        let series: Labels = series.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        let found = Evidence::of(&parse(expr).unwrap(), &series, 1_000_000 * SECOND);
        let found = found.map(|evidence| {
            assert_eq!(evidence.end, 1_000_000 * SECOND + 1);
            (evidence.query(), (evidence.end - evidence.start) / SECOND)
        });
        assert_eq!(found, expected.map(|(query, seconds)| (query.to_owned(), seconds)), "{expr}");
    }

    #[test]
    fn the_evidence_query_selects_the_lines_that_the_alert_counted() {
        check(
            r#"sum by (ip) (count_over_time({a="b"} |= "x" | json ip="c.ip" [5m])) > 10"#,
            &[("ip", "1.2.3.4")],
            Some((r#"{a="b"} |= "x" | json ip="c.ip" | ip="1.2.3.4""#, 300)),
        );
        check(
            r#"sum(rate({a="b"} |= "x" [1m])) / sum(rate({a="b"}[1m])) > 0.1"#,
            &[],
            Some((r#"{a="b"} |= "x""#, 60)),
        );
        check(r#"absent_over_time({a="b"}[15m])"#, &[("a", "b")], Some((r#"{a="b"}"#, 86_400)));
        check(
            r#"label_replace(rate({a="b"}[1m]), "c", "$1", "a", "(.*)")"#,
            &[("a", "b"), ("c", "b")],
            Some((r#"{a="b"} | a="b""#, 60)),
        );
        check("vector(1)", &[], None);
    }

    #[test]
    fn a_search_keeps_its_spelling_and_a_size_its_value() {
        let search = r#"{a="b"} | __search__="level>=warn (x OR y)" | __fields__="*""#;
        check(&format!("rate({search} [1m])"), &[], Some((search, 60)));

        let sized = r#"{a="b"} | size>1234B"#;
        let evidence =
            Evidence::of(&parse(&format!("rate({sized} [1m])")).unwrap(), &Labels::new(), 0).unwrap();
        assert_eq!(parse(&evidence.query()).unwrap(), parse(sized).unwrap());
    }

    #[test]
    fn a_long_line_keeps_its_start_and_its_exception() {
        let [python, java] =
            ["  File \"é.py\", line 5\n", "\tat a.B.c(B.java:7)\n"].map(|frame| frame.repeat(900));

        for text in [
            format!("failed\nTraceback (most recent call last):\n{python}OSError: read-only"),
            format!("failed\na.Wrapper: no\n{java}Caused by: a.OSError: read-only\n{java}"),
            format!("failed {} OSError: read-only", "é".repeat(9000)),
        ] {
            let shown: String = line(1, text.as_bytes()).text;

            assert!(shown.starts_with("failed ") && shown.contains("OSError: read-only"), "{shown}");
            assert!(shown.contains('…') && shown.len() <= super::LINE_BYTES_MAX);
        }
    }

    #[test]
    fn evidence_lines_have_no_terminal_control_sequences() {
        for (text, expected) in [
            (&b"\x1b[31;1mred\x1b[0m\tand\r\n"[..], "red and"),
            (b"a\x1b]0;title\x07b", "a]0;title b"),
            (b"\xff\xe2\x80\xaeabc", "\u{fffd} abc"),
            (b"cut \x1b[3", "cut"),
        ] {
            assert_eq!(line(1, text).text, expected);
        }
        assert!(line(1, &[b'x'; 100_000]).text.len() <= super::LINE_BYTES_MAX);
    }
}
