//! Formats the result of a metric query as a table for a terminal, or as CSV.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde_json::Value;

use super::csv::{Cell, CsvArgs};
use super::table::aligned;
use super::terminal::Destination;
use super::{LabelMap, show_time_in};

/// Unix seconds and a value.
type Sample = (f64, String);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Series {
    metric: LabelMap,
    value: Option<Sample>,
    values: Vec<Sample>,
}

impl Series {
    /// The formatted time and the value of each sample.
    fn samples<'a>(&'a self, zone: &'a TimeZone) -> impl Iterator<Item = (String, &'a str)> {
        self.value.iter().chain(&self.values).map(|(seconds, value)| {
            let time = ((seconds * 1000.0).round() as i64).saturating_mul(1_000_000);
            (show_time_in(time, zone), value.as_str())
        })
    }
}

fn parse_series(result_type: &str, result: &Value) -> Result<Vec<Series>> {
    let all: serde_json::Result<Vec<Series>> = match result_type {
        "scalar" => {
            Sample::deserialize(result).map(|one| vec![Series { value: Some(one), ..Series::default() }])
        }
        _ => Vec::deserialize(result),
    };
    all.context("parse the series in the response")
}

fn label_names(all: &[Series]) -> BTreeSet<&str> {
    all.iter().flat_map(|series| series.metric.keys()).map(String::as_str).collect()
}

fn cell(text: &str) -> String {
    Destination::Terminal.row(text).replace('\t', "\\t")
}

/// Returns a table of an instant query's result, with its values under `heading` and then these labels.
pub(crate) fn group_table(result: &Value, heading: &str, names: &[String]) -> Result<String> {
    let mut rows: Vec<Vec<String>> =
        vec![[heading].into_iter().chain(names.iter().map(String::as_str)).map(cell).collect()];

    for Series { metric, value, .. } in parse_series("vector", result)? {
        let labels = names.iter().map(|name| metric.get(name).map_or("-", String::as_str));
        rows.push(value.iter().map(|(_, value)| value.as_str()).chain(labels).map(cell).collect());
    }
    Ok(aligned(&rows))
}

/// Returns a table with a column for each label and a row for each sample.
pub(crate) fn metric_table(result_type: &str, result: &Value, zone: &TimeZone) -> Result<String> {
    let all = parse_series(result_type, result)?;
    if all.is_empty() {
        return Ok("The result has no series.\n".to_owned());
    }

    let names = label_names(&all);
    let mut rows: Vec<Vec<String>> = vec![names.iter().copied().chain(["TIME", "VALUE"]).map(cell).collect()];

    for series in &all {
        for (time, value) in series.samples(zone) {
            let labels = names.iter().map(|name| series.metric.get(*name).map_or("-", String::as_str));
            rows.push(labels.chain([time.as_str(), value]).map(cell).collect());
        }
    }
    Ok(aligned(&rows))
}

/// Returns the same table as CSV for standard output.
pub(crate) fn metric_csv(result_type: &str, result: &Value, zone: &TimeZone, csv: CsvArgs) -> Result<String> {
    let all = parse_series(result_type, result)?;
    let names = label_names(&all);
    let destination = Destination::stdout();
    let mut text = csv.header(names.iter().copied().chain(["time", "value"]), destination);

    for series in &all {
        for (time, value) in series.samples(zone) {
            let labels = names.iter().map(|name| series.metric.get(*name).map_or("", String::as_str));
            let sample = [Cell::text(time), value.parse().map_or(Cell::text(value), Cell::Number)];
            text += &csv.row(labels.map(Cell::text).chain(sample), destination);
        }
    }
    Ok(text)
}

/// Sorts the series of an instant query by value, largest first and NaN last.
pub(crate) fn sort_by_value(vector: &mut [Value]) {
    let value = |series: &Value| {
        let number = series["value"][1].as_str().and_then(|text| text.parse::<f64>().ok());
        number.filter(|number| !number.is_nan()).unwrap_or(f64::NEG_INFINITY)
    };
    vector.sort_by(|a, b| value(b).total_cmp(&value(a)));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{TimeZone, metric_table};

    #[test]
    fn values_are_sorted_as_numbers() {
        let series = |value: &str| json!({"value": [0, value]});
        let mut vector = ["9", "NaN", "10", "+Inf", "222"].map(series);
        super::sort_by_value(&mut vector);
        assert_eq!(vector, ["+Inf", "222", "10", "9", "NaN"].map(series));
    }

    #[test]
    fn each_sample_is_a_row_under_the_labels_of_all_series() {
        let matrix = json!([
            {"metric": {"app": "café\n"}, "values": [[60, "1"], [120, "2.5"]]},
            {"metric": {"host": "a"}, "values": [[60, "NaN"]]},
        ]);
        let expected = [
            r"app     host  TIME                  VALUE",
            r"café\n  -     1970-01-01T00:01:00Z  1",
            r"café\n  -     1970-01-01T00:02:00Z  2.5",
            r"-       a     1970-01-01T00:01:00Z  NaN",
        ];
        assert_eq!(
            Vec::from_iter(metric_table("matrix", &matrix, &TimeZone::UTC).unwrap().lines()),
            expected
        );
        assert!(
            metric_table("scalar", &json!([0.5, "2"]), &TimeZone::UTC).unwrap().ends_with("00:00:00.5Z  2\n")
        );
        assert_eq!(
            metric_table("vector", &json!([]), &TimeZone::UTC).unwrap(),
            "The result has no series.\n"
        );
    }
}
