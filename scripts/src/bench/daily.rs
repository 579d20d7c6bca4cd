//! `--daily`: measures everyday operations through the API and the command line, on a small site and on a large fleet.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use grapevine_storage::testdata::Random;

use super::load::Batch;
use super::month::generator::Site;
use super::node::Node;
use super::{Options, first_and_later, wall_now_ns};
use crate::proto;
use crate::run::command;

const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;
const ALL: &str = r#"{service_name=~".+"}"#;
const JSON: &str = r#"{format="json"} | json"#;
/// The first use of an operation and the later ones.
const RUNS: usize = 4;

/// The streams of a site.
struct Layout {
    name: &'static str,
    days: i64,
    hosts: usize,
    services: usize,
    /// The number of services that write JSON, and also of those that write logfmt.
    structured: usize,
    /// The lines of each stream in a day.
    lines: i64,
}

const LAYOUTS: [Layout; 2] = [
    Layout { name: "a week", days: 7, hosts: 10, services: 16, structured: 5, lines: 850 },
    Layout { name: "a fleet", days: 2, hosts: 200, services: 100, structured: 0, lines: 24 },
];

enum Action {
    Get(&'static str, Vec<(&'static str, String)>),
    /// The arguments of `grapevine`.
    Run(Vec<String>),
}

struct Operation {
    name: &'static str,
    action: Action,
}

/// The operation that runs while a delete request is pending.
const AFTER_DELETE: &str = "chart after a delete request";

/// Runs the benchmark.
pub(super) async fn measure(options: &Options) -> Result<()> {
    let site = Site::new(options.corpus.as_deref())?;
    // Compaction treats all days as ended, whatever the time of the run.
    let end: i64 = (wall_now_ns() / DAY - 1) * DAY;

    for layout in &LAYOUTS {
        let mut operations = operations(layout, end);
        operations.retain(|operation| options.only.as_ref().is_none_or(|text| operation.name.contains(text)));

        for binary in [options.binary()].iter().chain(&options.old) {
            let folder = tempfile::tempdir().context("create the data directory")?;
            println!("\n## {}: {binary}\n", layout.name);
            let node = ingest(binary, folder.path(), layout.pushes(&site, end), options).await?;

            println!(
                "\n| operation | CPU ms of node and command: first use; later | bytes |\n| --- | --- | --- |"
            );
            for operation in &operations {
                let cells = time(&node, binary, operation, end)
                    .await
                    .unwrap_or_else(|error| format!("failed | {error:#}"));
                println!("| {} | {cells} |", operation.name);
            }
        }
    }
    Ok(())
}

async fn ingest(
    binary: &str,
    folder: &Path,
    pushes: impl Iterator<Item = Batch>,
    options: &Options,
) -> Result<Node> {
    let node = Node::start_empty(binary, folder, options).await?;

    let cpu_ms: f64 = node.ingest(pushes).await?;
    println!(
        "Ingestion takes {:.1} s of CPU time, and the data {:.0} MB.",
        cpu_ms / 1000.0,
        node.stored_mb()?
    );
    Ok(node)
}

/// Returns the cells of a row.
async fn time(node: &Node, binary: &str, operation: &Operation, end: i64) -> Result<String> {
    if operation.name == AFTER_DELETE {
        let query = "%7Bhost%3D~%22.%2B%22%7D%7C%3D%22account731%22";
        let path = format!("/loki/api/v1/delete?query={query}&start={}", (end - DAY) / SECOND);
        node.server.target.post(&path, "text/plain", "").await?;
    }

    let (mut times, mut bytes) = (Vec::new(), 0);
    for run in 0..RUNS {
        let before: f64 = node.cpu_ms()? + children_cpu_ms();
        bytes = perform(node, binary, &operation.action).await?;
        times.push(node.cpu_ms()? + children_cpu_ms() - before);

        if run == 0 {
            node.finish_background_work().await?;
        }
    }

    Ok(format!("{} | {bytes}", first_and_later(&times)))
}

/// Returns the size of the result.
async fn perform(node: &Node, binary: &str, action: &Action) -> Result<usize> {
    match action {
        Action::Get(path, parameters) => Ok(node.server.target.text(path, parameters).await?.len()),
        Action::Run(arguments) => {
            let mut command = command(binary, &[]);
            let output = command
                .args(arguments)
                .env("GRAPEVINE_ADDR", node.server.target.url())
                .stdin(Stdio::null())
                .output()?;

            ensure!(
                output.status.success(),
                "{}",
                String::from_utf8_lossy(&output.stderr).replace('\n', " ")
            );
            Ok(output.stdout.len())
        }
    }
}

/// The CPU time of all commands that have ended.
fn children_cpu_ms() -> f64 {
    // SAFETY: zero is a valid value of all fields, and the call writes only to the local variable.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage);
        usage
    };

    [usage.ru_utime, usage.ru_stime]
        .iter()
        .map(|time| time.tv_sec as f64 * 1e3 + time.tv_usec as f64 / 1e3)
        .sum()
}

/// The operations in the order in which they run. They cover the last day, unless their name says otherwise.
fn operations(layout: &Layout, end: i64) -> Vec<Operation> {
    let get = |name, path, start: i64, more: &[(&'static str, &str)]| {
        let mut parameters = vec![("start", start.to_string()), ("end", end.to_string())];
        parameters.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
        Operation { name, action: Action::Get(path, parameters) }
    };
    let range = |name, start: i64, step_s: i64, query: &str| {
        get(
            name,
            "/loki/api/v1/query_range",
            start + step_s * SECOND,
            &[("query", query), ("step", &step_s.to_string())],
        )
    };
    let instant = |name, query: &str| {
        get(name, "/loki/api/v1/query", end, &[("query", query), ("time", &end.to_string())])
    };
    let run = |name, arguments: &[&str]| {
        let range = [format!("--from={}", end - DAY), format!("--to={end}")];
        Operation {
            name,
            action: Action::Run(arguments.iter().map(|word| (*word).to_owned()).chain(range).collect()),
        }
    };

    let (day, first) = (end - DAY, end - layout.days * DAY);
    let search = |terms: &str| format!("{ALL} | __search__={terms:?}");
    let chart = |name, logs: &str| {
        range(name, day, 1800, &format!("sum by (detected_level) (count_over_time({logs} [30m] offset 1ns))"))
    };
    let addresses = Vec::from_iter((0..200).map(|n| format!("10.3.{}.{n}", n % 40))).join(" OR ");

    let mut all = vec![
        chart("chart", &search("")),
        chart("chart of a word", &search("timeout")),
        chart("chart of a line filter, as from Grafana", &format!(r#"{ALL} |= "Timeout" | drop __error__"#)),
        get("Errors", "/errors", day, &[]),
        get("Problems", "/problems", day, &[]),
        get("Patterns", "/messages", day, &[("query", &search(""))]),
        get("What changed", "/changes", day, &[("query", &search("")), ("baseline", "previous")]),
        run("summary", &["summary"]),
        run("query --by", &["query", "--by=status", ALL]),
        run("export", &["query", "--forward", "--limit=0", ALL]),
    ];
    if layout.structured > 0 {
        all.extend([
            run(
                "export as CSV with two fields",
                &["query", "--forward", "--output=csv", "--columns=user,status", ALL],
            ),
            run(
                "query -C 3 with 300 matches",
                &["query", "-C3", "--limit=300", &format!(r#"{ALL} |= "10.3.7.1""#)],
            ),
            chart("chart of 200 addresses", &search(&addresses)),
            instant(
                "average over json, all days",
                &format!("avg(avg_over_time({JSON} | unwrap duration_ms [7d]))"),
            ),
            instant(
                "distinct IDs, all days",
                &format!("count(sum by (request_id) (count_over_time({JSON} [7d])))"),
            ),
            range(
                "top 10 of each day, all days",
                first,
                600,
                &format!("topk(10, sum by (client_ip) (count_over_time({JSON} [1d])))"),
            ),
        ]);
    }
    all.push(chart(AFTER_DELETE, &search("")));
    all
}

impl Layout {
    /// One push for each host and day.
    fn pushes(&self, site: &Site, end: i64) -> impl Iterator<Item = Batch> {
        let days = (1..=self.days).rev().map(move |days| end - days * DAY);

        days.flat_map(move |start| (0..self.hosts).map(move |host| self.push(site, start, host)))
    }

    fn push(&self, site: &Site, start: i64, host: usize) -> Batch {
        let mut random = Random((start / DAY) as u64 * 1000 + host as u64);
        let gap: i64 = DAY / self.lines;

        let mut request = Vec::new();
        for service in 0..self.services {
            let format =
                ["json", "logfmt"].get(service.checked_div(self.structured).unwrap_or(2)).unwrap_or(&"text");
            let mut text = site.writer(service, host, random.draw());
            let lines = Vec::from_iter((0..self.lines).map(|n| {
                let time: i64 = start + n * gap + random.below(gap as u64) as i64;
                (if *format == "text" { text(time) } else { structured_line(format, &mut random) }, time)
            }));

            let labels =
                format!(r#"{{format="{format}", host="host-{host}", service_name="service-{service}"}}"#);
            proto::stream(&mut request, &labels, lines.iter().map(|(line, time)| (line.as_bytes(), *time)));
        }

        let body = snap::raw::Encoder::new()
            .compress_vec(&request)
            .expect("a push is far below the limit of Snappy");
        Batch { body, text_bytes: 0, lines: 0 }
    }
}

fn structured_line(format: &str, random: &mut Random) -> String {
    let (level, message, status) = match random.below(20) {
        0 => ("error", "Timeout while reading from upstream", 504),
        1 | 2 => ("warn", "retrying the connection", 200),
        3..=6 => ("info", "cache miss", 200),
        _ => ("info", "request completed", 200),
    };
    let fields = [
        ("level", format!("{level:?}")),
        ("msg", format!("{message:?}")),
        ("status", status.to_string()),
        ("duration_ms", random.below(900).to_string()),
        ("client_ip", format!(r#""10.3.{}.{}""#, random.below(40), random.below(250))),
        ("user", format!(r#""account{}""#, random.below(5000))),
        ("request_id", format!(r#""{:016x}""#, random.draw())),
    ];

    match format {
        "json" => format!("{{{}}}", fields.map(|(name, value)| format!("{name:?}:{value}")).join(",")),
        _ => fields.map(|(name, value)| format!("{name}={value}")).join(" "),
    }
}
