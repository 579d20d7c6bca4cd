//! Runs a metric query whose time range is too long in several requests, and joins their series.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use grapevine_logql::quantity::parse_duration;
use serde::Deserialize;
use serde_json::{Value, json};

use super::QueryArgs;
use super::answer::{Answer, Data};
use crate::cli::client::Client;
use crate::cli::output::LabelMap;
use crate::cli::querying::long_range::parts;

const SECOND: i64 = 1_000_000_000;
/// The number of steps that a node chooses by default.
const DEFAULT_STEPS: i64 = 250;

#[derive(Deserialize)]
struct Series {
    metric: LabelMap,
    values: Vec<Value>,
}

/// Returns the points of a single request, from requests that stay within `length_max` nanoseconds.
pub(super) async fn query(
    client: &Client,
    args: &QueryArgs,
    (start, end): (i64, i64),
    length_max: i64,
) -> Result<Answer> {
    let default = (end.saturating_sub(start) / DEFAULT_STEPS / SECOND).max(1);
    let text = args.step.clone().unwrap_or_else(|| default.to_string());
    let step =
        text.parse::<f64>().ok().map(|seconds| (seconds * 1e9) as i64).or_else(|| parse_duration(&text));
    let step = step.filter(|step| *step > 0).with_context(|| format!("invalid step `{text}`"))?;
    // The node widens a range to multiples of the step.
    let down = |time: i64| time.saturating_sub(time.rem_euclid(step));
    let range = (down(start), down(end.saturating_add(step - 1)));
    let mut series: BTreeMap<LabelMap, Vec<Value>> = BTreeMap::new();
    let (mut warnings, mut explain) = (BTreeSet::new(), Vec::new());
    for part in parts(range, down(length_max), step) {
        let mut parameters = args.metric_parameters(part);
        parameters.extend(args.step.is_none().then(|| ("step", text.clone())));
        let answer: Answer = client.get("/loki/api/v1/query_range", &parameters).await?;
        for Series { metric, values } in
            Vec::<Series>::deserialize(answer.data.result).context("unexpected response")?
        {
            series.entry(metric).or_default().extend(values);
        }
        warnings.extend(answer.warnings);
        explain.extend(answer.data.explain);
    }
    let result =
        series.into_iter().map(|(metric, values)| json!({"metric": metric, "values": values})).collect();
    Ok(Answer {
        access: None,
        data: Data { result_type: "matrix".to_owned(), result, explain },
        warnings: Vec::from_iter(warnings),
    })
}
