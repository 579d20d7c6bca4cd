//! Decides whether an expression is monotone: every series that it returns for a partial result, it also returns for the
//! complete one. An alert with such an expression may fire although lines are missing.

use grapevine_logql::ast::{Binary, BinaryOp, Expr, RangeAggregation, RangeOp, SampleExpr, VectorOp};

/// How the value of a series changes as lines are added. In all cases the series stays in the result.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Trend {
    /// It is a literal number.
    Constant(f64),
    /// It never falls, and is never negative.
    Count,
    Rising,
    Falling,
    Unknown,
}

impl Trend {
    fn rises(self) -> bool {
        matches!(self, Trend::Count | Trend::Rising)
    }

    fn when(self, holds: bool) -> Trend {
        if holds { self } else { Trend::Unknown }
    }
}

/// Whether additional lines can only add series to the result of an expression.
pub fn is_monotone(expr: &Expr) -> bool {
    matches!(expr, Expr::Sample(sample) if trend(sample).is_some())
}

/// Returns `None` if additional lines can remove a series.
fn trend(sample: &SampleExpr) -> Option<Trend> {
    match sample {
        SampleExpr::Literal(number) => Some(Trend::Constant(*number)),
        SampleExpr::VectorLiteral(number) => Some(if *number >= 0.0 { Trend::Count } else { Trend::Rising }),
        SampleExpr::Range(range) => of_range(range),
        SampleExpr::LabelReplace(replace) => trend(&replace.inner),
        SampleExpr::Binary(binary) => of_binary(binary),
        SampleExpr::Vector(vector) => {
            let inner = trend(&vector.inner)?;
            match vector.op {
                VectorOp::Count => Some(Trend::Count),
                VectorOp::Sum => Some(inner.when(inner == Trend::Count)),
                VectorOp::Max => Some(inner.when(inner.rises())),
                VectorOp::Min => Some(inner.when(inner == Trend::Falling)),
                VectorOp::Sort | VectorOp::SortDesc => Some(inner),
                VectorOp::Avg | VectorOp::Stddev | VectorOp::Stdvar => Some(Trend::Unknown),
                VectorOp::TopK | VectorOp::BottomK | VectorOp::ApproxTopK => None,
            }
        }
    }
}

fn of_range(range: &RangeAggregation) -> Option<Trend> {
    Some(match range.op {
        RangeOp::AbsentOverTime => return None,
        RangeOp::CountOverTime | RangeOp::BytesOverTime | RangeOp::BytesRate => Trend::Count,
        // Unwrapped values can be negative.
        RangeOp::Rate => Trend::Count.when(range.range.unwrap.is_none()),
        RangeOp::MaxOverTime => Trend::Rising,
        RangeOp::MinOverTime => Trend::Falling,
        _ => Trend::Unknown,
    })
}

fn of_binary(binary: &Binary) -> Option<Trend> {
    use Trend::{Constant, Count, Falling, Rising, Unknown};
    let (left, right) = (trend(&binary.lhs)?, trend(&binary.rhs)?);
    let keeps_distance = |high: Trend, low: Trend| {
        (high.rises() || matches!(high, Constant(_))) && matches!(low, Falling | Constant(_))
    };
    let compared = if matches!(left, Constant(_)) { right } else { left };
    Some(match (binary.op, left, right) {
        (BinaryOp::Unless, ..) => return None,
        (BinaryOp::And, ..) => left,
        (BinaryOp::Or, ..) => Count.when(left == Count && binary.rhs == SampleExpr::VectorLiteral(0.0)),
        _ if binary.return_bool => Unknown,
        (BinaryOp::Greater | BinaryOp::GreaterEqual, ..) => {
            keeps_distance(left, right).then_some(compared)?
        }
        (BinaryOp::Less | BinaryOp::LessEqual, ..) => keeps_distance(right, left).then_some(compared)?,
        (BinaryOp::NotEqual, Count, Constant(0.0)) => Count,
        (BinaryOp::Equal | BinaryOp::NotEqual, ..) => return None,
        (BinaryOp::Add, Count, Count) => Count,
        (BinaryOp::Add, Constant(left), Constant(right)) => Constant(left + right),
        (BinaryOp::Sub, Constant(left), Constant(right)) => Constant(left - right),
        (BinaryOp::Mul, Constant(left), Constant(right)) => Constant(left * right),
        (BinaryOp::Div, Constant(left), Constant(right)) => Constant(left / right),
        (BinaryOp::Add | BinaryOp::Sub, series, Constant(_)) | (BinaryOp::Add, Constant(_), series) => {
            if series == Count {
                Rising
            } else {
                series
            }
        }
        (BinaryOp::Mul | BinaryOp::Div, series, Constant(factor))
        | (BinaryOp::Mul, Constant(factor), series) => series.when(factor > 0.0),
        _ => Unknown,
    })
}

#[cfg(test)]
mod tests {
    use grapevine_logql::parse::parse;

    fn is_monotone(query: &str) -> bool {
        let query =
            query.replace('N', r#"count_over_time({a="b"}[1m])"#).replace('V', r#"{a="b"} | unwrap v [1m]"#);
        super::is_monotone(&parse(&query).unwrap())
    }

    #[test]
    fn conditions_that_more_lines_cannot_undo_are_monotone() {
        for query in [
            "N",
            "sum by (host) (N) > 5",
            "5 * 2 <= sum(N)",
            "sum(N) * 60 - 1 > 3",
            "(sum(N) or vector(0)) > 0",
            "sum(N) != 0",
            "sum(N) + sum(N) > 5 and max(N) > 1",
            "count(N > 3) > 2 or N > 9",
            "max(max_over_time(V)) > 5",
            "min_over_time(V) < 5",
        ] {
            assert!(is_monotone(query), "{query}");
        }
    }

    #[test]
    fn absence_ratios_and_upper_bounds_are_not_monotone() {
        for query in [
            r#"absent_over_time({a="b"}[1m])"#,
            "sum(N) < 5",
            "sum(N) == 5",
            "sum(N) / sum(N) > 0.1",
            "sum(N) > sum(N)",
            "sum(N) - sum(N) > 1",
            "sum(N) * -1 > -5",
            "10 - sum(N) > 5",
            "(sum(N) or vector(9)) > 5",
            "N unless N > 5",
            "avg(N) > 5",
            "min(N) > 5",
            "topk(1, N) > 5",
            "sum_over_time(V) > 5",
            "sum(max_over_time(V)) > 5",
            "quantile_over_time(0.9, V) > 5",
        ] {
            assert!(!is_monotone(query), "{query}");
        }
    }
}
