//! Recorded series, which are stored as streams: `{__recorded__="NAME", …}` with lines `value=NUMBER`.
//!
//! LogQL, Grafana and other rules can query them, but only a selector that names this label matches them. Rules may
//! also use the bare series name, as in Prometheus: [`in_logql`] replaces it with a query for the stream.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_logql::quote::quote;
use grapevine_logql::series::format_value;

/// The label that names the series.
pub const LABEL: &str = "__recorded__";
/// The `service_name` of a series that has none. Without it, one would be derived from the other labels, as for any
/// stream.
pub const SERVICE: &str = "recorded";
/// The labels that a stream has in addition to those of the series.
const ADDED: &str = r#"__recorded__, service_name="recorded", detected_level="unknown""#;
/// The maximum age of the last sample, as in Prometheus' lookback.
const LOOKED_BACK: &str = "5m";
/// The maximum depth to which recorded series are inlined.
const INLINE_DEPTH_MAX: usize = 8;
/// The maximum size of a query with its recorded series inlined, in bytes.
const INLINED_BYTES_MAX: usize = 64 << 10;
/// Range functions that need no unwrapped value.
const COUNTING: [&str; 2] = ["count_over_time", "absent_over_time"];

/// The log line for a sample.
pub fn line(value: f64) -> String {
    format!("value={}", format_value(value))
}

/// Replaces the names of recorded series with the expressions of their rules, where LogQL allows it. This is used for
/// times at which nothing was recorded yet. `rules` maps series names to expressions.
pub fn spelt_out(expr: &str, rules: &BTreeMap<String, String>) -> String {
    let mut expr = expr.to_owned();
    for _ in 0..INLINE_DEPTH_MAX {
        let spelt = replaced(&expr, |name, _, after, out| {
            let rule = rules.get(name)?;
            // A name with a range or with label matchers cannot be inlined.
            let is_whole = !after.trim_start().starts_with(['[', '{']);
            if is_whole {
                out.push_str(&format!("({rule})"));
            }
            is_whole.then_some(0)
        });
        if spelt == expr || spelt.len() > INLINED_BYTES_MAX {
            break;
        }
        expr = spelt;
    }
    expr
}

/// Translates the names of recorded series in a query to LogQL. String literals, selectors and everything else are
/// unchanged.
pub fn in_logql(expr: &str, names: &BTreeSet<String>) -> String {
    replaced(expr, |name, function, after, out| {
        names.contains(name).then(|| series(name, function, after, out))
    })
}

/// Calls `replace` for each word of a query outside string literals and selectors, with the previous word and the
/// remaining text. It may write a replacement, and then returns how many bytes of the remaining text it consumed.
fn replaced(expr: &str, replace: impl Fn(&str, &str, &str, &mut String) -> Option<usize>) -> String {
    let mut out = String::with_capacity(expr.len());
    let mut rest = expr;
    let mut function = "";
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|c: char| !is_of_name(c)).unwrap_or(rest.len());
        let taken = match first {
            '"' | '`' => text_length(rest),
            '{' => selector_length(rest),
            '#' => rest.find('\n').unwrap_or(rest.len()),
            _ if word > 0 => {
                if let Some(after) = replace(&rest[..word], function, &rest[word..], &mut out) {
                    rest = &rest[word + after..];
                    continue;
                }
                function = &rest[..word];
                word
            }
            _ => first.len_utf8(),
        };
        out.push_str(&rest[..taken]);
        rest = &rest[taken..];
    }
    out
}

/// Writes the query for a series whose name is preceded by the word `function` and followed by `after`. Returns how
/// many bytes of `after` were consumed.
fn series(name: &str, function: &str, after: &str, out: &mut String) -> usize {
    let blank = |text: &str| text.len() - text.trim_start().len();
    let mut taken = 0;
    let mut matchers = String::new();
    let start = blank(after);
    if after[start..].starts_with('{') {
        let length = selector_length(&after[start..]);
        matchers = after[start..start + length].trim_matches(['{', '}', ' ', ',']).to_owned();
        taken = start + length;
    }
    let more = if matchers.is_empty() { String::new() } else { format!(", {matchers}") };
    let name = quote(name);
    let selector = format!("{{{LABEL}={name}{more}}}");
    let stream = format!("{selector} | logfmt value | drop {ADDED} | unwrap value");
    let start = taken + blank(&after[taken..]);
    let is_window = after[start..].starts_with('[');
    // LogQL has no `absent`, only `absent_over_time`.
    if function == "absent" && !is_window && out.trim_end().ends_with("absent(") {
        out.truncate(out.trim_end().len() - 1);
        out.push_str(&format!("_over_time({selector} [{LOOKED_BACK}]"));
        return taken;
    }
    match is_window {
        // Each sample is one line, so counting samples means counting lines.
        true if COUNTING.contains(&function) => out.push_str(&format!("{selector} | drop {ADDED} ")),
        // The query already has the range and the function around it.
        true => out.push_str(&format!("{stream} ")),
        false => out.push_str(&format!("last_over_time({stream} [{LOOKED_BACK}])")),
    }
    taken
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == ':'
}

/// The length of a string literal in bytes, including its quotes.
fn text_length(text: &str) -> usize {
    let quote = text.as_bytes()[0];
    let mut bytes = text.bytes().enumerate().skip(1);
    while let Some((at, byte)) = bytes.next() {
        if byte == quote {
            return at + 1;
        }
        if byte == b'\\' && quote == b'"' {
            bytes.next();
        }
    }
    text.len()
}

/// The length of `{…}` in bytes. Braces in string literals are skipped.
fn selector_length(text: &str) -> usize {
    let mut at = 1;
    while at < text.len() {
        match text.as_bytes()[at] {
            b'}' => return at + 1,
            b'"' | b'`' => at += text_length(&text[at..]),
            _ => at += text[at..].chars().next().map_or(1, char::len_utf8),
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use grapevine_logql::parse::parse;
    use proptest::{prop_assert_eq, proptest};

    use super::{ADDED, in_logql, spelt_out};

    fn names() -> BTreeSet<String> {
        ["log:errors:rate5m", "total"].map(str::to_owned).into()
    }

    #[test]
    fn a_recorded_name_is_rewritten_to_a_query_of_its_stream() {
        let stream = |name: &str, more: &str| {
            format!("{{__recorded__=\"{name}\"{more}}} | logfmt value | drop {ADDED} | unwrap value")
        };
        let errors = stream("log:errors:rate5m", "");
        for (expr, expected) in [
            ("log:errors:rate5m > 1", format!("last_over_time({errors} [5m]) > 1")),
            ("avg_over_time(log:errors:rate5m[1h]) + 1", format!("avg_over_time({errors} [1h]) + 1")),
            (
                r#"total{app="a}"} / 2"#,
                format!("last_over_time({} [5m]) / 2", stream("total", r#", app="a}""#)),
            ),
        ] {
            let logql = in_logql(expr, &names());
            assert_eq!(logql, expected);
            parse(&logql).unwrap();
        }
        for (expr, expected) in [
            ("absent(total)", r#"absent_over_time({__recorded__="total"} [5m])"#),
            (
                r#"absent( total{a="b"} ) == 1"#,
                r#"absent_over_time({__recorded__="total", a="b"} [5m] ) == 1"#,
            ),
            (
                "count_over_time(total[1h])",
                format!(r#"count_over_time({{__recorded__="total"}} | drop {ADDED} [1h])"#).as_str(),
            ),
        ] {
            let logql = in_logql(expr, &names());
            assert_eq!(logql, expected);
            parse(&logql).unwrap();
        }
    }

    #[test]
    fn recorded_names_are_inlined_as_their_expressions() {
        let rules = [("a:x", r#"sum(rate({a="b"}[5m]))"#), ("a:y", "a:x * 2"), ("a:z", "a:z + a:z + 1")];
        let rules = rules.map(|(name, rule)| (name.to_owned(), rule.to_owned())).into();
        assert_eq!(spelt_out("a:y > 1", &rules), r#"((sum(rate({a="b"}[5m]))) * 2) > 1"#);
        let windows = r#"avg_over_time(a:x[1h]) > a:x{c="d"}"#;
        assert_eq!(spelt_out(windows, &rules), windows);
        assert!(
            spelt_out("a:z", &rules).len() <= super::INLINED_BYTES_MAX,
            "a series that asks for itself ends"
        );
    }

    #[test]
    fn expressions_without_recorded_names_are_unchanged() {
        for expr in [
            r#"sum(rate({total="total"} |= "total" |~ `total` [5m])) by (totals) # total"#,
            "unknown:name > 1",
            "\"total",
            "{total",
        ] {
            assert_eq!(in_logql(expr, &names()), expr);
        }
    }

    proptest! {
        #[test]
        fn rewriting_recorded_names_never_panics(text in "[a-z:{}\"`\\\\#é \n\\[]{0,40}") {
            prop_assert_eq!(in_logql(&text, &BTreeSet::new()), text.clone());
            in_logql(&text, &names());
        }
    }
}
