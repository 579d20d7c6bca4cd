//! Lints ratios that are always 1. A parser alone keeps every line, so both sides count the same lines.

use grapevine_logql::ast::{BinaryOp, Grouping, RangeAggregation, SampleExpr, Stage, VectorOp};
use grapevine_logql::pattern::Pattern;
use grapevine_logql::re2::Re2;

/// Adds a warning for each ratio in an expression that is always 1.
pub(super) fn lint(sample: &SampleExpr, found: &mut Vec<String>) {
    match sample {
        SampleExpr::Vector(vector) => lint(&vector.inner, found),
        SampleExpr::LabelReplace(replace) => lint(&replace.inner, found),
        SampleExpr::Binary(binary) => {
            if binary.op == BinaryOp::Div
                && let Some(warning) = always_one(&binary.lhs, &binary.rhs)
            {
                found.push(warning);
            }
            lint(&binary.lhs, found);
            lint(&binary.rhs, found);
        }
        SampleExpr::Range(_) | SampleExpr::Literal(_) | SampleExpr::VectorLiteral(_) => {}
    }
}

fn always_one(part: &SampleExpr, whole: &SampleExpr) -> Option<String> {
    let ((part, grouping), (whole, other)) = (summed(part)?, summed(whole)?);
    let is_alike = grouping == other
        && part.op == whole.op
        && part.range.unwrap.is_none()
        && whole.range.unwrap.is_none()
        && (part.range.interval, part.range.offset) == (whole.range.interval, whole.range.offset)
        && part.range.log.selector == whole.range.log.selector;
    let (filters, idle) = split(&part.range.log.stages);
    if !is_alike || filters != split(&whole.range.log.stages).0 {
        return None;
    }
    let parser = idle.iter().rev().find_map(name)?;
    let makes: Option<Vec<Vec<String>>> = idle.iter().map(extracted_labels).collect();
    let makes = makes.map(|makes| makes.concat());
    // If the grouping uses a label that only one side extracts, the series of the two sides do not match.
    let meet = |grouping: &Grouping| {
        let is_known = |name: &String| makes.as_ref().is_some_and(|makes| !makes.contains(name));
        !grouping.without && grouping.labels.iter().all(is_known)
    };
    if !grouping.is_none_or(meet) {
        return None;
    }
    let mend = match makes.as_ref().and_then(|makes| makes.last()) {
        Some(label) => format!("`| {label} != \"\"`"),
        None => "a filter".to_owned(),
    };
    Some(format!(
        "the ratio is always 1, because both sides count the same lines: `{parser}` filters nothing; add {mend} after it"
    ))
}

/// The range aggregation inside `sum by (…) (…)`, and the grouping.
fn summed(sample: &SampleExpr) -> Option<(&RangeAggregation, Option<&Grouping>)> {
    let SampleExpr::Vector(vector) = sample else { return None };
    match &*vector.inner {
        SampleExpr::Range(range) if vector.op == VectorOp::Sum => Some((range, vector.grouping.as_ref())),
        _ => None,
    }
}

/// Splits a pipeline after its last filter. The stages after it do not change the number of lines.
fn split(stages: &[Stage]) -> (&[Stage], &[Stage]) {
    let filters = |stage: &Stage| matches!(stage, Stage::LineFilter(_) | Stage::LabelFilter(_));
    stages.split_at(stages.iter().rposition(filters).map_or(0, |last| last + 1))
}

/// The name of a parser stage.
fn name(stage: &Stage) -> Option<&'static str> {
    match stage {
        Stage::Regexp(_) => Some("regexp"),
        Stage::Pattern(_) => Some("pattern"),
        Stage::Json(_) => Some("json"),
        Stage::Logfmt { .. } => Some("logfmt"),
        Stage::Unpack => Some("unpack"),
        _ => None,
    }
}

/// The labels that a parser extracts, if they are known without reading any line.
fn extracted_labels(stage: &Stage) -> Option<Vec<String>> {
    match stage {
        Stage::Regexp(expression) => {
            let expression = Re2::with_names(expression).ok()?;
            Some(expression.group_names().filter_map(|(_, name)| name.map(str::to_owned)).collect())
        }
        Stage::Pattern(pattern) => Some(Pattern::parser(pattern).ok()?.names().map(str::to_owned).collect()),
        Stage::Json(extractions) | Stage::Logfmt { extractions, .. } if !extractions.is_empty() => {
            Some(extractions.iter().map(|extraction| extraction.label.clone()).collect())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::ast::Expr;
    use grapevine_logql::parse::parse;

    use super::lint;

    fn warnings(expr: &str) -> Vec<String> {
        let Expr::Sample(sample) = parse(expr).unwrap() else { panic!("it gives numbers") };
        let mut found = Vec::new();
        lint(&sample, &mut found);
        found
    }

    #[test]
    fn a_ratio_whose_sides_differ_only_by_a_parser_gets_a_warning() {
        let found = warnings(
            r#"(sum by (app) (rate({app=~".+"} | regexp `status=(?P<status>5\d+)` [1m])) / sum by (app) (rate({app=~".+"}[1m]))) * 100"#,
        );
        assert!(found.len() == 1 && found[0].ends_with(r#"add `| status != ""` after it"#), "{found:?}");
        let found = warnings(r#"sum(rate({a="b"} | json [1m])) / sum(rate({a="b"}[1m]))"#);
        assert!(found.len() == 1 && found[0].contains("add a filter after it"), "{found:?}");
        let found = warnings(
            r#"sum(rate({a="b"} |= "x" | pattern "<_> <code>" [1m])) / sum(rate({a="b"} |= "x" [1m])) > 0.1"#,
        );
        assert!(found.len() == 1 && found[0].contains("`pattern` filters nothing"), "{found:?}");
    }

    #[test]
    fn a_ratio_that_can_be_below_one_gets_no_warning() {
        for expr in [
            r#"sum(rate({a="b"} | regexp `(?P<c>5\d+)` | c != "" [1m])) / sum(rate({a="b"}[1m]))"#,
            r#"sum by (c) (rate({a="b"} | regexp `(?P<c>5\d+)` [1m])) / sum by (c) (rate({a="b"}[1m]))"#,
            r#"sum(rate({a="b"} |= "x" [1m])) / sum(rate({a="b"}[1m]))"#,
            r#"sum(rate({a="b"} | regexp `(?P<c>5\d+)` [5m])) / sum(rate({a="b"}[1h]))"#,
            r#"sum by (c) (rate({a="b"} | json [1m])) / sum by (c) (rate({a="b"}[1m]))"#,
            r#"sum(rate({a="b"}[1m])) / sum(rate({a="b"}[1m]))"#,
        ] {
            assert_eq!(warnings(expr), Vec::<String>::new(), "{expr}");
        }
    }
}
