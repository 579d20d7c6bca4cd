//! Lints rules that cannot fire, or are unlikely to. Each warning gives the reason and the fix.
//!
//! These checks use only the rule itself. Checks that need a query, such as whether a label exists, are done by the
//! node.
//!
//! ```text
//! filters    filters that do not match what they appear to match
//! shares     ratios that are always 1
//! texts      checks of the templates in labels and annotations
//! ```

mod filters;
mod shares;
mod texts;

use grapevine_logql::ast::{Binary, BinaryOp, Expr, RangeAggregation, RangeOp, SampleExpr, VectorOp};
use grapevine_logql::quantity::format_prometheus_duration;

use crate::SECOND;
use crate::group::{Group, Rule};
use crate::recorded::LABEL;

/// An alert with a threshold of up to this many lines is assumed to look for single events, not for a sustained rate.
const FEW_LINES: f64 = 10.0;

/// The phrases of the warnings that assume what the author of a rule means.
const GUESSES: [&str; 4] = [
    "is unlikely to fire",
    "an annotation mentions minutes",
    "must match the whole label value",
    "matches this text literally",
];

/// Whether a rule with this warning may be right. Nodes of all releases send only the text.
pub fn is_guess(warning: &str) -> bool {
    GUESSES.iter().any(|phrase| warning.contains(phrase))
}

/// Returns the lint warnings for a rule. `interval` is its evaluation interval, ns.
pub fn lint(group: &Group, rule: &Rule, expr: &Expr, interval: i64) -> Vec<String> {
    let mut found = Vec::new();
    let Expr::Sample(sample) = expr else {
        if !rule.alert.is_empty() {
            found.push(
                "the expression is a log query; use a metric query such as `count_over_time(… [5m]) > 0`"
                    .into(),
            );
        }
        return found;
    };
    if texts::uses_query_function(group, rule) {
        found.push(
            "a template calls `query`, which is not supported; compute the value in `expr` instead".into(),
        );
    }
    filters::lint(sample, &mut found);
    shares::lint(sample, &mut found);
    if rule.alert.is_empty() {
        return found;
    }
    for label in texts::labels_with_value(group, rule) {
        found.push(format!(
            "the label `{label}` contains `$value`, so every change of the value starts a new alert and restarts \
             `for`; move `$value` to an annotation"
        ));
    }
    comparisons(rule, sample, &mut found);
    if let Some((leaf, lines)) = counted_alone(sample)
        && (0.0..=FEW_LINES).contains(&lines)
    {
        windows(rule, leaf, interval, &mut found);
    }
    found
}

/// A comparison with a number, normalized so that the number is on the right.
struct Threshold<'e> {
    op: BinaryOp,
    side: &'e SampleExpr,
    number: f64,
    return_bool: bool,
}

impl<'e> Threshold<'e> {
    fn of(binary: &'e Binary) -> Option<Self> {
        let return_bool = binary.return_bool;
        if let Some(number) = number(&binary.rhs) {
            return Some(Threshold { op: binary.op, side: &binary.lhs, number, return_bool });
        }
        let op = match binary.op {
            BinaryOp::Greater => BinaryOp::Less,
            BinaryOp::GreaterEqual => BinaryOp::LessEqual,
            BinaryOp::Less => BinaryOp::Greater,
            BinaryOp::LessEqual => BinaryOp::GreaterEqual,
            other => other,
        };
        Some(Threshold { op, side: &binary.rhs, number: number(&binary.lhs)?, return_bool })
    }

    /// Whether a sample of this value passes.
    fn passes(&self, value: f64) -> bool {
        match self.op {
            BinaryOp::Equal => value == self.number,
            BinaryOp::NotEqual => value != self.number,
            BinaryOp::Greater => value > self.number,
            BinaryOp::GreaterEqual => value >= self.number,
            BinaryOp::Less => value < self.number,
            BinaryOp::LessEqual => value <= self.number,
            _ => true,
        }
    }

    fn is_above(&self) -> bool {
        matches!(self.op, BinaryOp::Greater | BinaryOp::GreaterEqual)
    }
}

/// Evaluates a literal number or an arithmetic expression of literals.
fn number(sample: &SampleExpr) -> Option<f64> {
    match sample {
        SampleExpr::Literal(number) => Some(*number),
        SampleExpr::Binary(binary) => {
            let (a, b) = (number(&binary.lhs)?, number(&binary.rhs)?);
            match binary.op {
                BinaryOp::Add => Some(a + b),
                BinaryOp::Sub => Some(a - b),
                BinaryOp::Mul => Some(a * b),
                BinaryOp::Div => Some(a / b),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Finds comparisons that test for absence with a count of 0, or that compare a rate with a per-minute threshold.
fn comparisons(rule: &Rule, sample: &SampleExpr, found: &mut Vec<String>) {
    let SampleExpr::Binary(binary) = sample else { return };
    match binary.op {
        BinaryOp::And => {
            comparisons(rule, &binary.lhs, found);
            comparisons(rule, &binary.rhs, found);
            return;
        }
        BinaryOp::Unless => {
            comparisons(rule, &binary.lhs, found);
            return;
        }
        BinaryOp::Or => {
            // Either side can fire the alert, so warn only if both have a problem.
            let (mut left, mut right) = (Vec::new(), Vec::new());
            comparisons(rule, &binary.lhs, &mut left);
            comparisons(rule, &binary.rhs, &mut right);
            if !left.is_empty() && !right.is_empty() {
                found.extend(left);
                found.extend(right);
            }
            return;
        }
        _ => {}
    }
    let Some(compared) = Threshold::of(binary) else { return };
    if compared.return_bool {
        found.push(
            "the alert fires for any value: `bool` returns 0 if the comparison is false, and every returned \
             series is an alert; remove `bool`"
                .into(),
        );
        return;
    }
    // The smallest possible result: one line for a count, and any positive number for a rate.
    let least = if counted(compared.side).is_some() { 1.0 } else { f64::MIN_POSITIVE };
    let is_silence = compared.passes(0.0)
        && !compared.passes(least)
        && matches!(compared.op, BinaryOp::Equal | BinaryOp::Less | BinaryOp::LessEqual);
    let is_impossible = matches!(compared.op, BinaryOp::Less) && compared.number <= 0.0;
    if is_silence
        && let SampleExpr::Range(range) = compared.side
        && range.range.log.selector.iter().any(|matcher| matcher.name == LABEL)
    {
        found.push(
            "the alert is unlikely to fire: without log lines, a recorded count is absent instead of 0; use \
             `absent_over_time` on the log lines"
                .into(),
        );
    }
    if let SampleExpr::Range(range) = compared.side
        && range.op == RangeOp::AbsentOverTime
        && !compared.passes(1.0)
    {
        found.push(
            "the alert can never fire: `absent_over_time` returns 1 or nothing; remove the comparison".into(),
        );
    }
    let Some(leaf) = counts(compared.side) else { return };
    if is_silence || is_impossible {
        let window = format_prometheus_duration(leaf.range.interval);
        found.push(format!(
            "the alert can never fire: without log lines, the query returns no series instead of 0; use \
             `absent_over_time({{…}}[{window}])`"
        ));
    }
    let number = compared.number;
    let is_plain = counted_alone(sample).is_some() && leaf.op == RangeOp::Rate;
    if is_plain && compared.is_above() && number >= 1.0 && texts::count_minutes(rule) {
        found.push(format!(
            "`rate` is per second, but an annotation mentions minutes: the threshold is {} lines per minute; \
             compare with `{number} / 60`",
            number * 60.0
        ));
    }
}

/// The range aggregation of an expression that only counts lines or bytes, and so returns no series if there are none.
fn counts(sample: &SampleExpr) -> Option<&RangeAggregation> {
    match sample {
        SampleExpr::Binary(binary) => match binary.op {
            // A scaled count is still a count, and a ratio is 0 only if its numerator is.
            BinaryOp::Div => counts(&binary.lhs),
            BinaryOp::Mul if number(&binary.lhs).is_some() => counts(&binary.rhs),
            BinaryOp::Mul => counts(&binary.lhs),
            BinaryOp::Add => counts(&binary.lhs).filter(|_| counts(&binary.rhs).is_some()),
            _ => None,
        },
        SampleExpr::LabelReplace(replace) => counts(&replace.inner),
        _ => counted_by(sample, &|op| {
            matches!(op, RangeOp::Rate | RangeOp::CountOverTime | RangeOp::BytesRate | RangeOp::BytesOverTime)
        }),
    }
}

/// Like `counts`, but only for `count_over_time` without arithmetic.
fn counted(sample: &SampleExpr) -> Option<&RangeAggregation> {
    counted_by(sample, &|op| op == RangeOp::CountOverTime)
}

fn counted_by<'e>(
    sample: &'e SampleExpr,
    is_wanted: &dyn Fn(RangeOp) -> bool,
) -> Option<&'e RangeAggregation> {
    match sample {
        SampleExpr::Range(range) => (is_wanted(range.op) && range.range.unwrap.is_none()).then_some(range),
        SampleExpr::Vector(vector) => {
            let keeps = !matches!(vector.op, VectorOp::Stddev | VectorOp::Stdvar);
            if keeps { counted_by(&vector.inner, is_wanted) } else { None }
        }
        _ => None,
    }
}

/// For a count or rate that must exceed a threshold, returns the range aggregation and the threshold in lines per
/// window.
fn counted_alone(sample: &SampleExpr) -> Option<(&RangeAggregation, f64)> {
    let SampleExpr::Binary(binary) = sample else { return None };
    let compared = Threshold::of(binary).filter(Threshold::is_above)?;
    let leaf = counted_by(compared.side, &|op| matches!(op, RangeOp::Rate | RangeOp::CountOverTime))?;
    let seconds = leaf.range.interval as f64 / SECOND as f64;
    let lines = if leaf.op == RangeOp::Rate { compared.number * seconds } else { compared.number };
    Some((leaf, lines))
}

/// Finds windows that are too short for the rule's `for` or evaluation interval.
fn windows(rule: &Rule, leaf: &RangeAggregation, interval: i64, found: &mut Vec<String>) {
    let window = leaf.range.interval;
    // `for` is effectively rounded up to a multiple of the evaluation interval.
    let interval = interval.max(1);
    let wait = rule.hold.saturating_add(interval - 1) / interval * interval;
    let [shown, hold, waits, every] = [window, rule.hold, wait, interval].map(format_prometheus_duration);
    if rule.hold > 0 && window <= wait {
        let why = if wait == rule.hold {
            String::new()
        } else {
            format!(" (`for: {hold}`, evaluated every {every})")
        };
        found.push(format!(
            "the alert is unlikely to fire: a line leaves the range after {shown}, but the alert is pending for \
             {waits}{why}, so matching lines must keep arriving; remove `for`, or use a range longer than [{waits}]"
        ));
    } else if window < interval {
        found.push(format!(
            "the range is {shown}, but the rule is evaluated every {every} and misses the lines in between; use [{every}]"
        ));
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse;

    use super::lint;
    use crate::group::{Group, Rule};
    use crate::{Labels, SECOND};

    /// `expected` has a fragment of each warning.
    fn check(expr: &str, hold: i64, annotation: &str, expected: &[&str]) {
        let rule = Rule {
            alert: "A".into(),
            expr: expr.into(),
            hold: hold * 60 * SECOND,
            annotations: Labels::from([("text".into(), annotation.into())]),
            ..Rule::default()
        };
        let found = lint(&Group::default(), &rule, &parse(expr).unwrap(), 60 * SECOND);
        assert_eq!(found.len(), expected.len(), "{expr}: {found:#?}");
        for (found, expected) in found.iter().zip(expected) {
            assert!(found.contains(expected), "{expr}: {found}");
        }
    }

    #[test]
    fn rules_that_cannot_fire_get_a_warning() {
        check(r#"sum(rate({a="b"}[5m])) == 0"#, 5, "", &["absent_over_time({…}[5m])"]);
        check(r#"count_over_time({a="b"}[5m]) < 0"#, 0, "", &["never"]);
        check(r#"count_over_time({a="b"} |= "x" [5m]) > 0"#, 5, "", &["unlikely to fire"]);
        check(
            r#"count_over_time({a="b"}[1m]) > 0"#,
            15,
            "",
            &["range after 1m, but the alert is pending for 15m"],
        );
        check(r#"count_over_time({a="b"}[10s]) > 0"#, 0, "", &["evaluated every 1m"]);
        check(r#"{a="b"}"#, 0, "", &["is a log query"]);
        check(
            r#"rate({a="b"} | json | message =~ "(?i)out of stock" [5m]) > 5"#,
            0,
            "",
            &[r#""(?i).*(out of stock).*""#],
        );
        check(
            r#"sum(rate({a="b"}[5m])) > 3"#,
            1,
            "{{ $value }} errors per Minute",
            &["180 lines per minute"],
        );
        let recorded = r#"last_over_time({__recorded__="a:b"} | logfmt value | unwrap value [5m]) == 0"#;
        check(recorded, 5, "", &["a recorded count"]);
        check(r#"rate({a="b"}[5m]) > 0"#, 0, "{{ query \"x\" | first }}", &["`query`"]);
        check(r#"0 == sum(rate({a="b"}[5m]))"#, 0, "", &["absent_over_time({…}[5m])"]);
        check(r#"sum(count_over_time({a="b"}[24h])) < 1"#, 0, "", &["absent_over_time({…}[1d])"]);
        check(r#"sum(rate({a="b"}[5m])) * 60 <= 0"#, 0, "", &["never"]);
        check(r#"absent_over_time({a="b"}[5m]) == 0"#, 0, "", &["returns 1 or nothing"]);
        check(r#"sum(rate({a="b"}[5m])) > bool 5"#, 0, "", &["remove `bool`"]);
        check(
            r#"rate({a="b"} |= "x" [1m]) > 0"#,
            5,
            "",
            &["range after 1m, but the alert is pending for 5m"],
        );
    }

    #[test]
    fn rules_that_can_fire_get_no_warning() {
        for (expr, hold) in [
            (r#"absent_over_time({a="b"}[15m])"#, 5),
            (r#"absent_over_time({a="b"}[15m]) > 0"#, 5),
            (r#"sum(rate({a="b"}[5m])) == 0 or absent_over_time({a="b"}[5m])"#, 5),
            (r#"sum(count_over_time({a="b"}[5m])) < 2"#, 0),
            (r#"rate({a="b"} |= "x" [5m]) > 0.2"#, 5),
            (r#"(sum(rate({a="b"}[5m])) or vector(0)) == 0"#, 5),
            (r#"sum(rate({a="b"}[1m])) / sum(rate({a="b"}[1m])) > 0.01"#, 1),
            (r#"count_over_time({a="b"} | json | status =~ "401|423" [5m]) > 10"#, 1),
            (r#"sum_over_time({a="b"} | json | unwrap free [5m]) == 0"#, 0),
            (r#"rate({a="b"}[5m]) < 5"#, 1),
        ] {
            check(expr, hold, "the query {{ $labels.query }} took a minute", &[]);
        }
    }

    #[test]
    fn the_pending_period_is_rounded_up_to_the_evaluation_interval() {
        let rule = Rule { alert: "A".into(), hold: 5 * SECOND, ..Rule::default() };
        let found = |window: &str| {
            let expr = parse(&format!(r#"count_over_time({{a="b"}}[{window}]) > 0"#)).unwrap();
            lint(&Group::default(), &rule, &expr, 60 * SECOND)
        };
        assert!(
            found("10s")[0].contains("pending for 1m (`for: 5s`, evaluated every 1m)"),
            "{:?}",
            found("10s")
        );
        assert_eq!(found("2m"), Vec::<String>::new());
    }

    #[test]
    fn the_value_in_a_label_is_reported() {
        let expr = parse(r#"count_over_time({a="b"}[5m]) > 0"#).unwrap();
        for (text, count) in [
            ("{{ $value }}", 1),
            ("{{.Value|humanize}}", 1),
            ("{{ $labels.value }} $value", 0),
            ("{{- if gt $value 9.0 }}high{{ else }}low{{ end }}", 0),
        ] {
            let rule =
                Rule { alert: "A".into(), labels: [("n".into(), text.into())].into(), ..Rule::default() };
            let found = lint(&Group::default(), &rule, &expr, 60 * SECOND);
            assert_eq!(found.iter().filter(|warning| warning.contains("label `n`")).count(), count, "{text}");
        }
    }
}
