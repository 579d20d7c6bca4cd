//! Lints filters that do not match what they appear to match.

use grapevine_logql::ast::{
    LabelFilter, LineFilter, LineOp, LineOperand, LogExpr, MatchOp, Matcher, SampleExpr, Stage,
};

/// The last words of label names whose values are usually free text.
const FREE_TEXT_LABELS: [&str; 10] =
    ["message", "msg", "log", "text", "error", "err", "body", "line", "exception", "description"];

/// Adds a warning for each suspicious filter in an expression.
pub(super) fn lint(sample: &SampleExpr, found: &mut Vec<String>) {
    match sample {
        SampleExpr::Range(range) => in_stages(&range.range.log, found),
        SampleExpr::Vector(vector) => lint(&vector.inner, found),
        SampleExpr::LabelReplace(replace) => lint(&replace.inner, found),
        SampleExpr::Binary(binary) => {
            lint(&binary.lhs, found);
            lint(&binary.rhs, found);
        }
        SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => {}
    }
}

fn in_stages(log: &LogExpr, found: &mut Vec<String>) {
    for stage in &log.stages {
        let mut warnings = Vec::new();
        match stage {
            Stage::LabelFilter(filter) => lint_anchored_regexes(filter, &mut warnings),
            Stage::LineFilter(filter) => lint_literal_filters(filter, &mut warnings),
            _ => {}
        }
        for warning in warnings {
            if !found.contains(&warning) {
                found.push(warning);
            }
        }
    }
}

/// Finds regex label filters that require a free-text label to equal a single word or phrase.
fn lint_anchored_regexes(filter: &LabelFilter, found: &mut Vec<String>) {
    match filter {
        LabelFilter::And(a, b) | LabelFilter::Or(a, b) => {
            lint_anchored_regexes(a, found);
            lint_anchored_regexes(b, found);
        }
        LabelFilter::Text(matcher) => found.extend(whole_sentence(matcher)),
        _ => {}
    }
}

fn whole_sentence(matcher: &Matcher) -> Option<String> {
    let Matcher { name, op, value } = matcher;
    let sign = match op {
        MatchOp::Regex => "=~",
        MatchOp::NotRegex => "!~",
        MatchOp::Equal | MatchOp::NotEqual => return None,
    };
    let lower = name.to_lowercase();
    let last = lower.rsplit('_').next().unwrap_or_default();
    let words = value.trim_start_matches("(?i)");
    // A regex that is anchored at both ends is meant to match the whole value.
    let is_whole = words.starts_with('^') && words.ends_with('$');
    let bare = words.trim_start_matches('^').trim_end_matches('$');
    let is_plain = bare.chars().all(|c| c.is_alphanumeric() || " _-|:".contains(c));
    if !is_plain || is_whole || bare.is_empty() || !FREE_TEXT_LABELS.contains(&last) {
        return None;
    }
    let case = &value[..value.len() - words.len()];
    let before = if words.starts_with('^') { "" } else { ".*" };
    let after = if words.ends_with('$') { "" } else { ".*" };
    Some(format!(
        "`{name} {sign} \"{value}\"` must match the whole label value; to match a part of it, use \
         `{name} {sign} \"{case}{before}({bare}){after}\"`"
    ))
}

/// Finds literal line filters that were probably meant as regular expressions.
fn lint_literal_filters(filter: &LineFilter, found: &mut Vec<String>) {
    let (sign, other) = match filter.op {
        LineOp::Contains => ("|=", "|~"),
        LineOp::NotContains => ("!=", "!~"),
        _ => return,
    };
    for operand in &filter.operands {
        if let LineOperand::Text(text) = operand
            && looks_like_regex(text)
        {
            found.push(format!(
                "`{sign} \"{text}\"` matches this text literally; use `{other} \"{text}\"` for a regular expression"
            ));
        }
    }
}

/// Whether a string looks like a regular expression: `(?i)x`, `.*x`, `error|fatal`.
fn looks_like_regex(text: &str) -> bool {
    let is_word = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_alphabetic() || c == ' ');
    let mut parts = text.split('|');
    text.starts_with("(?i)")
        || text.contains(".*")
        || (text.contains('|') && parts.all(|part| is_word(part) && part.trim() == part))
}

#[cfg(test)]
mod tests {
    use grapevine_logql::ast::Expr;
    use grapevine_logql::parse::parse;

    use super::lint;

    fn check(stages: &str, expected: &[&str]) {
        let expr = parse(&format!(r#"count_over_time({{a="b"}} {stages} [5m])"#)).unwrap();
        let Expr::Sample(sample) = expr else { panic!("it gives numbers") };
        let mut found = Vec::new();
        lint(&sample, &mut found);
        assert_eq!(found.len(), expected.len(), "{stages}: {found:#?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.contains(expected), "{stages}: {found}");
        }
    }

    #[test]
    fn misleading_filters_get_a_warning_with_a_correction() {
        check(r#"| json | log_message =~ "timeout""#, &[r#"`log_message =~ ".*(timeout).*"`"#]);
        check(r#"| json | msg !~ "health|ready""#, &[r#"`msg !~ ".*(health|ready).*"`"#]);
        check(r#"| json | err =~ "^no space""#, &[r#"`err =~ "(no space).*"`"#]);
        check(r#"|= "error|fatal""#, &[r#"use `|~ "error|fatal"`"#]);
        check(r#"!= "(?i)debug" |= "a.*b""#, &[r#"`!~ "(?i)debug"`"#, r#"`|~ "a.*b"`"#]);
    }

    #[test]
    fn correct_filters_get_no_warning() {
        check(r#"| json | level =~ "error|fatal" | message =~ ".*timeout.*""#, &[]);
        check(r#"| json | message =~ "^ready$" | msg = "done""#, &[]);
        check(r#"|= "GET /a | 500 |" |= "a|" |~ "error|fatal" |= "user|7""#, &[]);
    }
}
