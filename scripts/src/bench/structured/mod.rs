//! `--search` and `--structured`: measure queries on a day of JSON, logfmt and structured metadata.
//!
//! The queries run in a fixed order on a restarted node, so a query can benefit from what an earlier one has
//! cached. `--only` measures a query in isolation. With `--keep`, the queries run on a copy of the data, so
//! every run starts from the state after ingestion.

mod dataset;
mod generator;
mod overload;
pub(super) mod protocols;
mod queries;
mod results;

use anyhow::{Context, Result, ensure};

use super::Options;
use super::node::Node;
use crate::run::{command, run};
use dataset::Dataset;
pub(super) use generator::Layout;
use queries::{Phase, Query, Request};
use results::QueryResult;

/// The default size of the load.
pub(super) const TEXT_MB: u64 = 939;
/// The names of the measured binary and of the one given with `--old`, in tables and directories.
const NAMES: [&str; 2] = ["new", "old"];

/// The cost and the result of one request.
struct Sample {
    phase: Phase,
    cpu_ms: f64,
    s3_requests: f64,
    result: Result<QueryResult>,
}

/// The measurements of one query on one node.
#[derive(Default)]
struct Measurement {
    samples: Vec<Sample>,
    /// The CPU time of the workers after the first and after the last request.
    background_ms: f64,
    /// The error response that ended the measurement.
    rejection: Option<String>,
}

impl Measurement {
    /// The values of a phase in ascending order.
    fn sorted(&self, phase: Phase, value: fn(&Sample) -> f64) -> Vec<f64> {
        let mut values: Vec<f64> = self.samples.iter().filter(|s| s.phase == phase).map(value).collect();
        values.sort_by(f64::total_cmp);
        values
    }

    /// The cells of a table row. A cell is `None` if the query was rejected before that phase.
    fn cells(&self, with_s3: bool) -> Vec<Option<f64>> {
        let medians = |value: fn(&Sample) -> f64| {
            [Phase::First, Phase::Later, Phase::Refresh].map(|phase| {
                let values = self.sorted(phase, value);
                values.get(values.len() / 2).copied()
            })
        };
        let [first, later, refresh] = medians(|sample| sample.cpu_ms);
        let slowest = self.sorted(Phase::Later, |sample| sample.cpu_ms).pop();
        let mut cells = vec![first, later, slowest, refresh, first.and(Some(self.background_ms))];
        if with_s3 {
            cells.extend(medians(|sample| sample.s3_requests));
        }
        cells
    }
}

/// Runs the benchmark. Fails at the end if a result was invalid, or differed between the binaries.
pub(super) async fn measure(options: &Options, layout: Layout) -> Result<()> {
    let mut queries = if options.search { queries::search_queries() } else { queries::queries(layout) };
    queries.retain(|query| options.only.as_ref().is_none_or(|text| query.name.contains(text)));
    ensure!(!queries.is_empty(), "no query name contains the text given with --only");
    let scratch = tempfile::tempdir().context("create the data directory")?;
    let dataset = Dataset::open(options.keep.as_deref().unwrap_or(scratch.path()), layout, options)?;
    let title = if options.search { "Search in 2,400 streams" } else { "Structured logs" };
    println!("\n## {title}: {} MB, {} lines, {layout:?}", options.text_mb, dataset.load.entries);

    let (mut nodes, mut ingest_s, mut stored_mb) = (Vec::new(), Vec::new(), Vec::new());
    let mut ingest_rss = Vec::new();
    for (name, binary) in NAMES.into_iter().zip([options.binary()].iter().chain(&options.old)) {
        let (ingested, cost) = dataset.ingest(name, binary, options).await?;
        let folder = scratch.path().join(name);
        if ingested != folder {
            run(command("cp", &["-a"]).arg(&ingested).arg(&folder))?;
        }
        let node = Node::start(binary, &folder, options).await?;
        node.finish_background_work().await?;
        println!("{name}: {binary}, process {}", node.server.pid().unwrap_or_default());
        ingest_s.push(cost.map(|cost| cost.cpu_ms / 1000.0));
        ingest_rss.push(cost.and_then(|cost| cost.peak_rss_mib));
        stored_mb.push(Some(node.stored_mb()?));
        nodes.push(node);
    }

    let mut columns = vec!["first use", "later uses, median", "slowest later use", "refresh", "background"];
    if options.s3 {
        columns.extend(["S3 requests, first use", "S3 requests, later use", "S3 requests, refresh"]);
    }
    let legend = if nodes.len() > 1 { ": new / old (ratio)" } else { "" };
    println!(
        "\n| query, CPU ms{legend} | {} |\n|{}",
        columns.join(" | "),
        " --- |".repeat(columns.len() + 1)
    );
    let (mut rejections, mut failures) = (Vec::new(), Vec::new());
    for query in &queries {
        let requests = query.requests(&dataset.load);
        let mut measurements = Vec::new();
        for (name, node) in NAMES.into_iter().zip(&nodes) {
            let measurement = measure_query(node, query, &requests).await?;
            rejections
                .extend(measurement.rejection.iter().map(|why| format!("{}, {name}: {why}", query.name)));
            measurements.push(measurement);
        }
        let rows: Vec<_> = measurements.iter().map(|measurement| measurement.cells(options.s3)).collect();
        let column = |n: usize| cell(&rows.iter().map(|row| row[n]).collect::<Vec<_>>(), "rejected");
        println!("| {} | {} |", query.name, (0..columns.len()).map(column).collect::<Vec<_>>().join(" | "));
        failures.extend(check_results(query, &requests, &measurements));
    }

    let stored_after: Vec<_> = nodes.iter().map(|node| node.stored_mb().map(Some)).collect::<Result<_>>()?;
    let peak_rss: Vec<_> = nodes.iter().map(|node| node.server.peak_rss_mib()).collect();
    println!("\n| resource | value{legend} |\n| --- | --- |");
    println!("| ingest with background work, CPU s | {} |", cell(&ingest_s, "reused"));
    println!("| peak RSS during ingest, MiB | {} |", cell(&ingest_rss, "reused"));
    println!("| stored before the queries, MB | {} |", cell(&stored_mb, "?"));
    println!("| stored after the queries, MB | {} |", cell(&stored_after, "?"));
    println!("| peak RSS during the queries, MiB | {} |\n", cell(&peak_rss, "?"));
    if options.search && options.only.is_none() {
        overload::measure(&nodes, dataset.load.end_s, legend).await?;
    }
    for rejection in rejections {
        println!("Rejected: {rejection}");
    }
    ensure!(failures.is_empty(), "invalid or different results:\n{}", failures.join("\n"));
    Ok(())
}

async fn measure_query(node: &Node, query: &Query, requests: &[Request]) -> Result<Measurement> {
    let parse = if query.matches_nothing() { QueryResult::parse_empty } else { QueryResult::parse };
    let mut measurement = Measurement::default();
    for request in requests {
        let (s3_before, cpu_before) = (node.s3_requests()?, node.cpu_ms()?);
        let (status, body) = node.server.target.response(request.path, &request.parameters).await?;
        let cpu_ms = node.cpu_ms()? - cpu_before;
        if !status.is_success() {
            measurement.rejection = Some(format!("{status}: {}", body.trim()));
            break;
        }
        let s3_requests = (node.s3_requests()? - s3_before) as f64;
        let (phase, result) = (request.phase, parse(&body));
        measurement.samples.push(Sample { phase, cpu_ms, s3_requests, result });
        if phase == Phase::First {
            measurement.background_ms += node.finish_background_work().await?;
        }
    }
    measurement.background_ms += node.finish_background_work().await?;
    Ok(measurement)
}

/// Describes each invalid result, and each difference between the results that both binaries returned.
fn check_results(query: &Query, requests: &[Request], measurements: &[Measurement]) -> Vec<String> {
    let mut failures = Vec::new();
    for (n, request) in requests.iter().enumerate() {
        let context = format!("{} {:?}", query.name, request.parameters);
        let mut results = Vec::new();
        for (name, measurement) in NAMES.into_iter().zip(measurements) {
            match measurement.samples.get(n).map(|sample| &sample.result) {
                Some(Ok(result)) => results.push(result),
                Some(Err(error)) => failures.push(format!("{context}, {name}: {error:#}")),
                None => {}
            }
        }
        if let [new, old] = results[..]
            && let Err(error) = new.compare(old, query.is_topk())
        {
            failures.push(format!("{context}: {error:#}"));
        }
    }
    failures
}

/// Formats the value of each binary, and their ratio if there are two.
fn cell(values: &[Option<f64>], missing: &str) -> String {
    let show = |value: &Option<f64>| value.map_or(missing.to_owned(), |value| format!("{value:.1}"));
    let text = values.iter().map(show).collect::<Vec<_>>().join(" / ");
    match values {
        [Some(new), Some(old)] if *old > 0.0 => format!("{text} ({:.3})", new / old),
        _ => text,
    }
}
