//! Hints for PromQL expressions, which appear in rule files that were copied from Prometheus.

/// PromQL functions that LogQL lacks, and their replacements.
const FUNCTIONS: [(&str, &str); 12] = [
    ("absent", "`absent_over_time({…}[5m])`"),
    ("increase", "`count_over_time({…}[5m])`"),
    ("irate", "`rate({…}[1m])`"),
    ("present_over_time", "`count_over_time({…}[5m]) > 0`"),
    ("histogram_quantile", "`quantile_over_time(0.9, {…} | unwrap LABEL [5m])`"),
    ("changes", "`count_over_time` of the lines that report the event"),
    ("resets", "`count_over_time` of the lines that report the event"),
    ("delta", "the difference of two `last_over_time` queries, one with `offset`"),
    ("idelta", "the difference of two `last_over_time` queries, one with `offset`"),
    ("deriv", "the difference of two `last_over_time` queries, one with `offset`"),
    ("predict_linear", "a comparison with an earlier value, using `offset`"),
    ("group", "`count`"),
];

/// A hint for an expression that is not valid LogQL, if it looks like PromQL.
pub fn mend(expr: &str) -> Option<String> {
    let words = words(expr);
    let function = words.iter().find_map(|(word, next)| {
        let (_, instead) = FUNCTIONS.iter().find(|(name, _)| name == word && *next == Some('('))?;
        Some(format!("LogQL has no function `{word}`; use {instead}"))
    });
    let series = || {
        if selects_streams(expr) {
            return None;
        }
        let (name, _) = words.iter().find(|(word, next)| {
            let is_name = word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_' || c == ':');
            is_name && (word.contains(':') || matches!(next, Some('{' | '[' | '>' | '<' | '=' | '!') | None))
        })?;
        Some(format!(
            "`{name}` is a metric name, not a stream selector; move the rule to the Prometheus that has this \
             metric, or add a recording rule for it"
        ))
    };
    function.or_else(series)
}

/// Whether there is a `{…}` without a metric name before it, which is rare in PromQL.
fn selects_streams(expr: &str) -> bool {
    let before = |(at, _): (usize, &str)| expr[..at].trim_end().chars().next_back();
    expr.match_indices('{').map(before).any(|c| !c.is_some_and(|c| c.is_ascii_alphanumeric() || c == '_'))
}

/// The words outside string literals and braces, each with the next character that is not whitespace.
fn words(expr: &str) -> Vec<(&str, Option<char>)> {
    let is_of_word = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    let (mut words, mut quote, mut depth) = (Vec::new(), None, 0_usize);
    let mut chars = expr.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        if let Some(open) = quote {
            match c {
                '\\' if open != '`' => drop(chars.next()),
                _ if c == open => quote = None,
                _ => {}
            }
            continue;
        }
        match c {
            '"' | '`' | '\'' => quote = Some(c),
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            _ if depth == 0 && is_of_word(c) => {
                while chars.next_if(|(_, c)| is_of_word(*c)).is_some() {}
                let end = chars.peek().map_or(expr.len(), |(end, _)| *end);
                words.push((&expr[at..end], expr[end..].trim_start().chars().next()));
            }
            _ => {}
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    use super::mend;

    #[test]
    fn promql_expressions_are_recognized() {
        for (expr, expected) in [
            (r#"absent(rate({app="a"}[5m]))"#, "`absent_over_time({…}[5m])`"),
            (r#"increase({app="a"}[5m]) > 3"#, "`count_over_time({…}[5m])`"),
            (r#"up{job="a b"} == 0"#, "`up` is a metric name"),
            ("up", "`up` is a metric name"),
            ("sum(log:errors:rate5m) by (app) > 1", "`log:errors:rate5m` is a metric name"),
            ("rate(http_requests_total[5m]) > 1", "`http_requests_total` is a metric name"),
        ] {
            assert!(mend(expr).is_some_and(|mend| mend.contains(expected)), "{expr}: {:?}", mend(expr));
        }
        for expr in [
            r#"sum(rate({a="b"} | json | status = 500 [5m))"#,
            r#"rate({app="up > 1"}[5m]"#,
            r#"sum({a="b"} |= "absent(x)""#,
            "",
            "(",
            "5 >",
        ] {
            assert_eq!(mend(expr), None, "{expr}");
        }
    }

    proptest! {
        #[test]
        fn promql_detection_never_panics(text in "[a-z:{}\"`\\\\'#é (\\[>]{0,40}") {
            mend(&text);
        }
    }
}
