//! `--month`: measures the web UI's searches on a month of a site's plain-text logs, beside ClickHouse.
//!
//! The stores run one after another. The searches run in a fixed order on a restarted node without a result cache, so a
//! search can benefit from the columns that an earlier one has built. `--only` measures a search in isolation. With
//! `--keep`, the searches run on a copy of the data, so every run starts from the state after ingestion.

mod clickhouse;
mod dataset;
pub(super) mod generator;
mod report;
mod searches;
mod template;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::node::Node;
use super::reads::Reads;
use super::{Options, cold, stored_bytes};
use crate::run::{command, run};
use dataset::Dataset;
use report::{Measurement, Report};
use searches::Search;

/// The default number of days, and the default size of each.
pub(super) const DAYS: u32 = 28;
pub(super) const DAY_MB: u64 = 350;
/// A repeated query must repeat its work, and a slow or long one must finish.
pub(super) const SETTINGS: [&str; 3] = [
    "--set=memory.result_cache_size=0",
    "--set=limits.query_timeout=30m",
    "--set=limits.max_query_length=0s",
];

/// The first use of a search and the later ones.
const RUNS: usize = 4;
/// A later use that takes this long is precise enough without repetition.
const SLOW_MS: f64 = 2000.0;
const DAY_S: i64 = 86_400;
const SECOND_NS: i64 = 1_000_000_000;
const MIB: f64 = 1024.0 * 1024.0;

/// Whole days. The end is excluded.
#[derive(Clone, Copy)]
struct Period {
    start_s: i64,
    end_s: i64,
}

impl Period {
    fn seconds(self) -> i64 {
        self.end_s - self.start_s
    }

    fn days(self) -> i64 {
        self.seconds() / DAY_S
    }

    fn last_day(self) -> Period {
        Period { start_s: self.end_s - DAY_S, ..self }
    }
}

/// Runs the benchmark. Fails at the end if a search failed or its totals differ.
pub(super) async fn measure(options: &Options) -> Result<()> {
    let mut searches = searches::searches(options.corpus.is_some());
    searches.retain(|search| options.only.as_ref().is_none_or(|text| search.name.contains(text)));
    ensure!(!searches.is_empty(), "no search name contains the text given with --only");

    let python = match options.clickhouse.as_deref() {
        Some("off") => None,
        Some(python) => Some(python.to_owned()),
        None => Some(clickhouse::install()?),
    };

    let scratch = tempfile::tempdir().context("create the data directory")?;
    let dataset = Dataset::open(options.keep.as_deref().unwrap_or(scratch.path()), options)?;
    let source = super::source(options.corpus.as_ref());
    println!("\n## {} days: {} MB, {} {source}\n", options.days, options.text_mb, dataset.lines);
    if options.print_queries {
        searches.iter().for_each(|search| print_queries(search, dataset.period));
    }

    let mut reports = Vec::new();
    for (name, binary) in ["new", "old"].into_iter().zip([options.binary()].iter().chain(&options.old)) {
        let fill = async |folder: &Path| ingest(binary, folder, &dataset, options).await;
        let (ingested, mut report) = dataset.ingest_once(name, fill).await?;
        let folder = scratch.path().join(name);
        if ingested != folder {
            run(command("cp", &["-a"]).arg(&ingested).arg(&folder))?;
        }

        let mut node = Node::start(binary, &folder, options).await?;
        println!("{name}: {binary}, process {}", node.server.pid().unwrap_or_default());
        measure_searches(&node, &searches, dataset.period, &mut report).await?;
        measure_disk(&folder.join("grapevine"), &mut report)?;
        for (search, measurement) in searches.iter().zip(&mut report.searches) {
            if !measurement.cpu_ms.is_empty() {
                measure_cold(&mut node, &folder, search, dataset.period, measurement).await?;
            }
        }
        reports.push(report);
    }
    if let Some(python) = python {
        reports.push(clickhouse::measure(&python, &dataset, &searches).await?);
    }

    report::print(&searches, &reports);
    report::check(&searches, &reports)
}

/// Prints the requests as shell commands, and the SQL as a comment.
fn print_queries(search: &Search, period: Period) {
    println!("# {}: {}", search.name, search.sql(period).as_deref().unwrap_or("no SQL"));
    for (path, parameters) in search.requests(period) {
        let arguments: Vec<_> =
            parameters.iter().map(|(name, value)| format!("--data-urlencode '{name}={value}'")).collect();
        println!("curl -sG \"$URL{path}\" {}", arguments.join(" "));
    }
}

async fn ingest(binary: &str, folder: &Path, dataset: &Dataset, options: &Options) -> Result<Value> {
    let mut node = Node::start_empty(binary, folder, options).await?;

    let mut read = Ok(());
    let cpu_ms =
        node.ingest(dataset.pushes().map_while(|push| push.map_err(|error| read = Err(error)).ok())).await?;
    read.context("read the generated pushes")?;

    let cost = json!({"cpu_s": cpu_ms / 1000.0, "peak_mib": node.server.peak_rss_mib()});
    node.server.stop()?;
    Ok(cost)
}

async fn measure_searches(
    node: &Node,
    searches: &[Search],
    period: Period,
    report: &mut Report,
) -> Result<()> {
    let is_current = report.name == "new";
    node.finish_background_work().await?;
    let start_ms = node.cpu_ms()?;

    let mut background_ms = 0.0;
    for search in searches {
        let mut measurement = Measurement::default();
        for n in 0..RUNS {
            let before_ms = node.cpu_ms()?;
            match total(node, search, period).await {
                Ok(total) => measurement.totals.extend(total),
                Err(error) if !is_current && is_unknown_route(&error) => break,
                Err(error) => measurement.error = Some(format!("{error:#}")),
            }
            measurement.cpu_ms.push(node.cpu_ms()? - before_ms);

            if n == 0 {
                background_ms += node.finish_background_work().await?;
            } else if measurement.cpu_ms[n] > SLOW_MS {
                break;
            }
        }

        eprintln!("  {}: {}", search.name, measurement.cell());
        report.searches.push(measurement);
    }
    background_ms += node.finish_background_work().await?;

    report.resources.extend([
        ("restart with background work, CPU s", Some(start_ms / 1000.0)),
        ("background work between the queries, CPU s", Some(background_ms / 1000.0)),
        ("peak RSS during the queries, MiB", node.server.peak_rss_mib()),
    ]);
    Ok(())
}

/// Runs a search once more, on a restarted node with an empty page cache.
async fn measure_cold(
    node: &mut Node,
    folder: &Path,
    search: &Search,
    period: Period,
    measurement: &mut Measurement,
) -> Result<()> {
    // The kernel keeps the pages of the indexes as long as a process has mapped them.
    node.server.stop()?;
    cold::forget(folder)?;
    node.server.launch().await?;
    node.await_idle().await?;
    cold::forget(folder)?;

    let pid = node.server.pid().context("the node has no process ID")?;
    let before = Reads::of(pid)?;
    match total(node, search, period).await {
        Ok(total) => measurement.totals.extend(total),
        Err(error) => measurement.error = Some(format!("{error:#}")),
    }

    measurement.cold = Some(Reads::of(pid)?.since(before));
    Ok(())
}

/// Sends the requests of a search, and adds up their totals.
async fn total(node: &Node, search: &Search, period: Period) -> Result<Option<u64>> {
    let mut totals = Vec::new();
    for (path, parameters) in search.requests(period) {
        let response = match node.server.target.get(path, &parameters).await {
            Err(error) if path == "/messages" && is_unknown_route(&error) => {
                node.server.target.get("/loki/api/v1/patterns", &parameters).await
            }
            response => response,
        };
        totals.push(search.total(&response?)?);
    }
    Ok(totals.into_iter().sum())
}

fn is_unknown_route(error: &anyhow::Error) -> bool {
    format!("{error:#}").contains("404 Not Found")
}

fn measure_disk(data_dir: &Path, report: &mut Report) -> Result<()> {
    let all = stored_bytes(data_dir)? as f64 / MIB;
    let packs = bytes_in_folders(data_dir, "packs")? as f64 / MIB;
    let columns = bytes_in_folders(data_dir, "columns")? as f64 / MIB;

    report.resources.extend([
        ("disk after the queries, MiB", Some(all)),
        ("packs, MiB", Some(packs)),
        ("columns, MiB", Some(columns)),
        ("indexes and other files, MiB", Some(all - packs - columns)),
    ]);
    Ok(())
}

/// The size of all directories with a name, at any depth.
fn bytes_in_folders(parent: &Path, name: &str) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(parent)? {
        let path = entry?.path();
        if path.is_dir() {
            bytes += if path.ends_with(name) { stored_bytes(&path)? } else { bytes_in_folders(&path, name)? };
        }
    }
    Ok(bytes)
}
