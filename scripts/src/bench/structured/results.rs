//! Validates query responses and compares the results of two binaries.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// The relative difference up to which two samples are equal. The order of additions affects the last digits.
const TOLERANCE: f64 = 1e-9;

/// The result of a query, independent of the order of its series.
#[derive(Debug)]
pub(super) struct QueryResult {
    /// `streams`, `matrix` or `vector`.
    kind: String,
    /// The timestamp and value pairs of each label set.
    series: BTreeMap<String, Vec<Value>>,
}

impl QueryResult {
    /// Parses a response. Fails if it has warnings or an empty result.
    pub(super) fn parse(body: &str) -> Result<Self> {
        Self::parse_expecting(body, false)
    }

    /// Parses a response. Fails if it has warnings or any result.
    pub(super) fn parse_empty(body: &str) -> Result<Self> {
        Self::parse_expecting(body, true)
    }

    fn parse_expecting(body: &str, expects_empty: bool) -> Result<Self> {
        let response: Value = serde_json::from_str(body).context("the response is not JSON")?;
        let warnings = &response["warnings"];
        ensure!(warnings.as_array().is_none_or(Vec::is_empty), "the response has warnings: {warnings}");
        let kind = response["data"]["resultType"].as_str().context("the response has no result type")?;
        let mut series: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for item in response["data"]["result"].as_array().context("the response has no result")? {
            let labels = item[if kind == "streams" { "stream" } else { "metric" }].as_object();
            let labels: BTreeMap<_, _> = labels.context("a series has no labels")?.iter().collect();
            let points =
                item["values"].as_array().cloned().or_else(|| Some(vec![item.get("value")?.clone()]));
            series.entry(serde_json::to_string(&labels)?).or_default().extend(points.into_iter().flatten());
        }
        let is_empty = series.values().all(Vec::is_empty);
        ensure!(is_empty == expects_empty, "the result is {}", if is_empty { "empty" } else { "not empty" });
        Ok(QueryResult { kind: kind.to_owned(), series })
    }

    /// Fails with the first difference. In an instant `topk` result, the series that tie for the last place may
    /// differ.
    pub(super) fn compare(&self, other: &Self, is_topk: bool) -> Result<()> {
        ensure!(self.kind == other.kind, "the result types are {} and {}", self.kind, other.kind);
        let counts = (self.series.len(), other.series.len());
        ensure!(counts.0 == counts.1, "the results have {} and {} series", counts.0, counts.1);
        for (one, another) in [(self, other), (other, self)] {
            let last_place =
                another.series.values().flatten().filter_map(sample).fold(f64::INFINITY, f64::min);
            for (labels, points) in &one.series {
                let Some(others) = another.series.get(labels) else {
                    let ties = |point: &Value| sample(point).is_some_and(|value| is_close(value, last_place));
                    ensure!(is_topk && points.iter().all(ties), "only one result has the series {labels}");
                    continue;
                };
                ensure!(
                    points.len() == others.len(),
                    "{labels} has {} and {} values",
                    points.len(),
                    others.len()
                );
                for (a, b) in points.iter().zip(others) {
                    ensure!(self.is_same_point(a, b), "{labels} has the values {a} and {b}");
                }
            }
        }
        Ok(())
    }

    fn is_same_point(&self, a: &Value, b: &Value) -> bool {
        a == b
            || self.kind != "streams"
                && a[0].as_f64() == b[0].as_f64()
                && sample(a).zip(sample(b)).is_some_and(|(a, b)| is_close(a, b))
    }
}

fn sample(point: &Value) -> Option<f64> {
    point[1].as_str()?.parse().ok()
}

fn is_close(a: f64, b: f64) -> bool {
    (a - b).is_finite() && (a - b).abs() <= TOLERANCE * a.abs().max(b.abs())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::QueryResult;

    fn result(kind: &str, series: Value) -> QueryResult {
        QueryResult::parse(&json!({"data": {"resultType": kind, "result": series}}).to_string()).unwrap()
    }

    fn vector(samples: &[(&str, &str)]) -> QueryResult {
        let series = samples.iter().map(|(user, value)| json!({"metric": {"u": user}, "value": [1, value]}));
        result("vector", series.collect())
    }

    #[test]
    fn samples_are_equal_within_the_tolerance() {
        let matrix = |values: Value| result("matrix", json!([{"metric": {}, "values": values}]));
        let base = matrix(json!([[1, "1000"], [2, "NaN"]]));
        let equals = |values: Value| base.compare(&matrix(values), false).is_ok();
        assert!(equals(json!([[1, "1000.0000001"], [2, "NaN"]])));
        assert!(!equals(json!([[1, "1000.00001"], [2, "NaN"]])));
        assert!(!equals(json!([[1, "+Inf"], [2, "NaN"]])));
        assert!(!equals(json!([[0, "1000"], [2, "NaN"]])));
        assert!(!equals(json!([[1, "1000"], [2, "0"]])));
        assert!(!equals(json!([[1, "1000"]])));
    }

    #[test]
    fn only_ties_for_the_last_place_of_topk_may_differ() {
        let base = vector(&[("a", "9"), ("b", "5")]);
        assert!(base.compare(&vector(&[("b", "5"), ("a", "9")]), false).is_ok());
        assert!(base.compare(&vector(&[("a", "9"), ("c", "5")]), true).is_ok());
        assert!(base.compare(&vector(&[("a", "9"), ("c", "5")]), false).is_err());
        assert!(base.compare(&vector(&[("a", "9"), ("c", "4")]), true).is_err());
        assert!(base.compare(&vector(&[("c", "9"), ("b", "5")]), true).is_err());
        assert!(base.compare(&vector(&[("a", "9"), ("b", "5"), ("c", "5")]), true).is_err());
    }

    #[test]
    fn log_lines_are_compared_as_text() {
        let line = |text: &str| result("streams", json!([{"stream": {"a": "b"}, "values": [["1", text]]}]));
        assert!(line("1").compare(&line("1"), false).is_ok());
        assert!(line("1").compare(&line("1.0"), false).is_err());
    }

    #[test]
    fn warnings_and_empty_results_are_errors() {
        let error = |response: Value| QueryResult::parse(&response.to_string()).unwrap_err().to_string();
        assert_eq!(error(json!({"data": {"resultType": "matrix", "result": []}})), "the result is empty");
        let data = json!({"resultType": "vector", "result": [{"metric": {}, "value": [1, "1"]}]});
        assert!(error(json!({"data": data, "warnings": ["partial"]})).contains("partial"));
    }
}
