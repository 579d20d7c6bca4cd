//! Names numeric levels for Grafana's log volume chart, which prefers `level` to `detected_level`.

use grapevine_logql::series::QueryValue;
use grapevine_querier::response::result::{QueryResult, Value};

/// The query tag that identifies the chart.
const SOURCE: &str = "source=logvolhist";

/// Replaces a numeric `level` with the detected one. The number moves to `level_number`, so series stay distinct.
pub(super) fn name_levels(result: &mut QueryResult, tags: &str) {
    let Value::Numbers(QueryValue::Matrix(matrix)) = &mut result.value else { return };
    if !tags.split(',').any(|tag| tag.trim().eq_ignore_ascii_case(SOURCE)) {
        return;
    }

    for series in matrix {
        let level = series.labels.get("level");
        let detected = series.labels.get("detected_level");
        if level.parse::<i64>().is_ok() && !["", "unknown", level].contains(&detected) {
            series.labels = series.labels.with("level_number", level).with("level", detected);
        }
    }
}
