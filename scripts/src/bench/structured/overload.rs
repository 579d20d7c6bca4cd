//! Measures the latency of a short query, alone and while twenty long queries run.

use std::time::Duration;

use anyhow::Result;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::cell;
use super::generator::DAY_S;
use super::queries::STEP_S;
use super::results::QueryResult;
use crate::bench::node::Node;
use crate::bench::server::Target;

const PATH: &str = "/loki/api/v1/query_range";
const LONG_QUERIES: usize = 20;
const REPEATS_ALONE: usize = 15;
/// The pause before each short query.
const PAUSE: Duration = Duration::from_millis(50);
const ROWS: [&str; 6] = [
    "short query alone, median ms",
    "short query beside 20 long ones, median ms",
    "short query beside 20 long ones, slowest ms",
    "first long query finished, s",
    "last long query finished, s",
    "failed queries",
];

/// Measures one node after the other, and prints a table.
pub(super) async fn measure(nodes: &[Node], end_s: i64, legend: &str) -> Result<()> {
    let mut columns = Vec::new();
    for node in nodes {
        columns.push(measure_node(&node.server.target, end_s).await?);
        node.finish_background_work().await?;
    }
    println!("| overload, wall time | value{legend} |\n| --- | --- |");
    for (n, row) in ROWS.iter().enumerate() {
        println!("| {row} | {} |", cell(&columns.iter().map(|column| column[n]).collect::<Vec<_>>(), "none"));
    }
    Ok(())
}

/// Returns the value of each of `ROWS`.
async fn measure_node(target: &Target, end_s: i64) -> Result<[Option<f64>; 6]> {
    // Each query has a different filter, so that the result cache cannot answer it.
    let short = |n: usize| {
        let query = format!(r#"{{service="gateway", host="host-0"}} != "segfault{n}""#);
        wall_ms(target.clone(), query, end_s - 3600, end_s)
    };
    let (mut alone, mut beside, mut long) = (Vec::new(), Vec::new(), Vec::new());
    for n in 0..REPEATS_ALONE {
        sleep(PAUSE).await;
        alone.push(short(n).await);
    }
    let mut running = JoinSet::new();
    for n in 0..LONG_QUERIES {
        // Neither columns nor skip indexes can answer a search for a common word.
        let logs = format!(r#"{{site="bench"}} | __search__="orders -segfault{n}""#);
        let query = format!("sum by (detected_level) (count_over_time({logs} [{STEP_S}s]))");
        running.spawn(wall_ms(target.clone(), query, end_s - DAY_S, end_s));
    }
    // Sampling stops halfway, because the samples of a nearly idle node would lower the median.
    while running.len() > LONG_QUERIES / 2 {
        sleep(PAUSE).await;
        beside.push(short(REPEATS_ALONE + beside.len()).await);
        while let Some(finished) = running.try_join_next() {
            long.push(finished?);
        }
    }
    long.extend(running.join_all().await);
    let errors: Vec<_> =
        alone.iter().chain(&beside).chain(&long).filter_map(|ms| ms.as_ref().err()).collect();
    if let Some(error) = errors.first() {
        println!("First failure under overload: {error:#}\n");
    }
    let failed = errors.len() as f64;
    let [alone, beside, long] = [alone, beside, long].map(|times| {
        let mut times: Vec<f64> = times.into_iter().flatten().collect();
        times.sort_by(f64::total_cmp);
        times
    });
    let median = |times: &[f64]| times.get(times.len() / 2).copied();
    let [first_s, last_s] = [long.first(), long.last()].map(|ms| ms.map(|ms| ms / 1000.0));
    Ok([median(&alone), median(&beside), beside.last().copied(), first_s, last_s, Some(failed)])
}

/// The latency of a query. Fails if the query is rejected, or if its result is partial or empty.
async fn wall_ms(target: Target, query: String, start_s: i64, end_s: i64) -> Result<f64> {
    let mut parameters = vec![("query", query)];
    let numbers = [("start", start_s), ("end", end_s), ("step", STEP_S), ("limit", 1000)];
    parameters.extend(numbers.map(|(name, number)| (name, number.to_string())));
    let began = Instant::now();
    let body = target.text(PATH, &parameters).await?;
    let elapsed = began.elapsed();
    QueryResult::parse(&body)?;
    Ok(elapsed.as_secs_f64() * 1000.0)
}
