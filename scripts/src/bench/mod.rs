//! `cargo xtask bench`: reads the options, selects a benchmark, and runs the one on plain text.
//! `cargo xtask help` lists the benchmarks and their options.
//!
//! The main figures are the server's CPU seconds and peak memory, which a noisy host affects less than wall
//! time. Wall times are printed next to them.

mod aged;
mod agent;
mod clients;
pub(crate) mod cluster;
mod cold;
mod daily;
mod death;
mod faults;
mod join;
mod load;
mod month;
mod multiply;
mod needle;
mod node;
mod reads;
mod rebuild;
mod rules;
mod scale;
pub(crate) mod server;
mod store;
mod streams;
mod structured;
mod upgrade;
mod victoria;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use tokio::sync::Semaphore;

use crate::run::{command, root, run};
use load::{Batch, Load, NEEDLE_SUBSTRING, NEEDLE_WORD, SPAN_S, Shape};
use server::{Server, Target};
use store::Store;
use structured::Layout;

/// The number of concurrent pushes, as from a few agents.
const PUSHES_AT_ONCE: usize = 4;
/// Cheap queries are repeated often enough for the 10 ms resolution of a process's CPU time.
const REPEATS: u32 = 20;
/// The number of repeats for expensive queries.
const REPEATS_HEAVY: u32 = 3;
/// The default lines per second in the fault benchmarks.
const RATE: u64 = 1000;
/// The default size of the load.
const TEXT_MB: u64 = 1074;
/// The default size for `--cluster`, where three nodes and the client share two cores.
const TEXT_MB_CLUSTER: u64 = TEXT_MB / 4;
/// The default size for `--protocols`, which sends it once in each protocol.
const TEXT_MB_PROTOCOLS: u64 = 50;
/// The options that do not select a benchmark. With only these, the search benchmark runs.
const GENERAL_OPTIONS: [&str; 5] = ["--mb", "--old", "--binary", "--keep", "--only"];

/// The command-line options.
struct Options {
    text_mb: u64,
    shape: Shape,
    /// Compare three nodes with one.
    cluster: bool,
    /// Keep the packs in an S3 server.
    s3: bool,
    /// Repeat the queries with cold caches.
    cold: bool,
    /// Push lines to a past day, and repeat the selective queries after compaction.
    merged: bool,
    /// Run selective queries instead of the six standard ones.
    needle: bool,
    /// Measure only this many streams with a few lines each.
    streams: Option<usize>,
    peer: Option<String>,
    peer_pid: Option<u32>,
    /// Measure only an index rebuild of this many chunks.
    rebuild: Option<usize>,
    /// Measure only the data that moves when a node joins this many nodes.
    join: Option<usize>,
    /// Measure only clusters of several sizes on the nodes' own disks.
    scale: bool,
    /// Measure only a cluster with this many days.
    aged: Option<u32>,
    /// Measure only the effect on clients when a node fails and recovers.
    death: bool,
    /// The lines per second that the clients push during that time.
    rate: u64,
    /// The number of nodes.
    members: usize,
    /// A different binary for the nodes without clients, or for comparison.
    old: Option<String>,
    /// Only measure an upgrade, a backup and a restore.
    upgrade: bool,
    /// Only measure the agent.
    agent: bool,
    /// Evaluate this many rules instead of running the six queries.
    rules: Option<usize>,
    /// Repeat the selective queries on this many times the load.
    times: Option<u32>,
    /// Measure only queries on structured logs with this layout.
    structured: Option<Layout>,
    /// Spread the structured load over many streams, and run the queries of the search box.
    search: bool,
    /// Measure only the CPU time of each ingestion protocol.
    protocols: bool,
    /// Measure only the searches on a month of plain text.
    month: bool,
    /// Measure only everyday operations on a small site and a fleet of low-volume streams.
    daily: bool,
    /// The number of days of the month's load.
    days: u32,
    /// Take the plain-text lines from the logs in this directory.
    corpus: Option<PathBuf>,
    /// A Python interpreter that has `chdb`, or `off`.
    clickhouse: Option<String>,
    /// Print the requests and the SQL of each search.
    print_queries: bool,
    /// Store the ingested load in this directory, or reuse it from there.
    keep: Option<PathBuf>,
    /// Run only the queries whose name contains this text.
    only: Option<String>,
    /// Measure this binary instead of building one.
    binary: Option<String>,
    extra: Vec<String>,
}

impl Options {
    /// The program that is measured.
    fn binary(&self) -> String {
        let built = || root().join("target/release/grapevine").to_string_lossy().into_owned();
        self.binary.clone().unwrap_or_else(built)
    }

    /// The other server to compare with, if any.
    async fn peer(&self) -> Option<Server> {
        let mut peer = Server::attach(self.peer.as_ref()?, self.peer_pid);
        peer.target.is_victoria =
            peer.target.text(victoria::QUERY, &[("query", "* | limit 1".into())]).await.is_ok();
        Some(peer)
    }
}

/// One query of the benchmark.
struct Question {
    name: &'static str,
    query: String,
    repeats: u32,
    goal: &'static str,
}

/// Runs the benchmark.
pub(crate) fn bench(arguments: &[&str]) -> Result<()> {
    let options = read(arguments)?;
    // This fails only if a provider is already installed, which is fine.
    #[expect(deprecated, reason = "ring is the one crypto library; see deny.toml")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    if options.binary.is_none() {
        run(&mut command("cargo", &["build", "--release", "--locked", "--package", "grapevine"]))?;
    }
    if options.death || options.agent {
        faults::go_apart(&options.binary())?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        if let Some(count) = options.streams {
            return streams::measure(&options, count).await;
        }
        if let Some(days) = options.aged {
            return aged::measure(&options, days).await;
        }
        if options.month {
            return Box::pin(month::measure(&options)).await;
        }
        if options.daily {
            return Box::pin(daily::measure(&options)).await;
        }
        if options.protocols {
            return structured::protocols::measure(&options).await;
        }
        if let Some(layout) = options.structured {
            return structured::measure(&options, layout).await;
        }
        match (options.rebuild, options.join) {
            _ if options.death => death::measure(&options).await,
            _ if options.upgrade => upgrade::measure(&options).await,
            _ if options.agent => agent::measure(&options).await,
            (Some(chunks), _) => rebuild::measure(&options, chunks).await,
            (None, None) if options.scale => scale::measure(&options).await,
            (None, Some(nodes)) => join::measure(&options, nodes).await,
            (None, None) if options.cluster => cluster::measure(&options).await,
            (None, None) => measure(&options).await,
        }
    })
}

fn read(arguments: &[&str]) -> Result<Options> {
    let cluster = arguments.contains(&"--cluster");
    let protocols = arguments.contains(&"--protocols");
    let mut flags = arguments.iter().take_while(|word| **word != "--").filter(|word| word.starts_with("--"));
    let search = arguments.contains(&"--search") || flags.all(|flag| GENERAL_OPTIONS.contains(flag));
    let text_mb = if protocols {
        TEXT_MB_PROTOCOLS
    } else if search || arguments.contains(&"--structured") {
        structured::TEXT_MB
    } else {
        TEXT_MB
    };
    let mut options = Options {
        text_mb: if cluster { TEXT_MB_CLUSTER } else { text_mb },
        shape: Shape::Plain,
        cluster,
        s3: false,
        cold: false,
        merged: false,
        needle: false,
        streams: None,
        peer: None,
        peer_pid: None,
        rebuild: None,
        join: None,
        scale: false,
        aged: None,
        death: false,
        rate: RATE,
        members: 3,
        old: None,
        upgrade: false,
        agent: false,
        rules: None,
        times: None,
        structured: search.then_some(Layout::Flat),
        search,
        protocols,
        month: false,
        daily: false,
        days: month::DAYS,
        corpus: None,
        clickhouse: None,
        print_queries: false,
        keep: None,
        only: None,
        binary: None,
        extra: Vec::new(),
    };
    let mut words = arguments.iter().peekable();
    while let Some(word) = words.next() {
        let mut value = || words.next().with_context(|| format!("`{word}` needs a value"));
        match *word {
            "--hard" => options.shape = Shape::Hard,
            "--s3" => options.s3 = true,
            "--cold" => options.cold = true,
            "--merged" => options.merged = true,
            "--needle" => options.needle = true,
            "--streams" => options.streams = Some(value()?.parse().context("--streams")?),
            "--structured" => {
                let is_nested = words.next_if_eq(&&"nested").is_some();
                options.structured = Some(if is_nested { Layout::Nested } else { Layout::Flat });
            }
            "--month" => options.month = true,
            "--daily" => options.daily = true,
            "--days" => options.days = value()?.parse().context("--days")?,
            "--corpus" => options.corpus = Some(PathBuf::from(value()?)),
            "--clickhouse" => options.clickhouse = Some((*value()?).to_owned()),
            "--print-queries" => options.print_queries = true,
            "--keep" => options.keep = Some(PathBuf::from(value()?)),
            "--only" => options.only = Some((*value()?).to_owned()),
            "--cluster" | "--plain" | "--protocols" | "--search" => {}
            "--death" => options.death = true,
            "--rate" => options.rate = value()?.parse().context("--rate")?,
            "--members" => options.members = value()?.parse().context("--members")?,
            "--old" => options.old = Some((*value()?).to_owned()),
            "--upgrade" => options.upgrade = true,
            "--agent" => options.agent = true,
            "--rules" => options.rules = Some(value()?.parse().context("--rules")?),
            "--times" => options.times = Some(value()?.parse().context("--times")?),
            "--mb" => options.text_mb = value()?.parse().context("--mb")?,
            "--peer" => options.peer = Some((*value()?).to_owned()),
            "--rebuild" => options.rebuild = Some(value()?.parse().context("--rebuild")?),
            "--aged" => options.aged = Some(value()?.parse().context("--aged")?),
            "--scale" => options.scale = true,
            "--join" => options.join = Some(value()?.parse().context("--join")?),
            "--binary" => options.binary = Some((*value()?).to_owned()),
            "--peer-pid" => options.peer_pid = Some(value()?.parse().context("--peer-pid")?),
            "--" => options.extra = words.by_ref().map(|w| (*w).to_owned()).collect(),
            _ => bail!("unknown option `{word}`; see `cargo xtask help`"),
        }
    }
    if options.aged.is_some() {
        options.extra.extend(aged::SETTINGS.map(str::to_owned));
    }
    if options.daily {
        options.extra.splice(..0, month::SETTINGS.map(str::to_owned));
    }
    if options.month {
        ensure!((1..=365).contains(&options.days), "--days must be between 1 and 365");
        ensure!(!options.s3, "--month cannot be combined with --s3");
        if !arguments.contains(&"--mb") {
            options.text_mb = month::DAY_MB * u64::from(options.days);
        }
        options.extra.splice(..0, month::SETTINGS.map(str::to_owned));
    } else if let Some(flag) =
        ["--days", "--clickhouse", "--print-queries"].iter().find(|flag| arguments.contains(flag))
    {
        bail!("{flag} requires --month");
    }
    let others = options.s3 || options.cold || options.peer.is_some();
    ensure!(
        !(cluster && others),
        "--cluster can be combined only with --hard, --mb, --binary and -- SERVE-OPTIONS"
    );
    ensure!(
        options.times.is_none() || options.needle && !options.s3,
        "--times requires --needle and cannot be combined with --s3"
    );
    ensure!(
        options.month
            || options.structured.is_some()
            || options.keep.is_none() && (options.daily || options.only.is_none()),
        "--keep and --only require --month, --search or --structured; --daily accepts --only"
    );
    Ok(options)
}

async fn measure(options: &Options) -> Result<()> {
    let folder = tempfile::tempdir().context("create the data directory")?;
    let binary = &options.binary();
    let store = options.s3.then(|| Store::start(folder.path().join("s3"))).transpose()?;
    let mut extra = store.as_ref().map(Store::arguments).unwrap_or_default();
    if options.times.is_some() {
        extra.extend(multiply::SETTINGS.map(|setting| format!("--set={setting}")));
    }
    if options.merged {
        extra.push("--set=housekeeping.delete_after=1s".to_owned());
    }
    extra.extend_from_slice(&options.extra);
    let data_dir = folder.path().join("grapevine");
    let mut ours = Server::start_uncached(binary, data_dir.clone(), &extra).await?;
    // This directory contains all stored data, including the S3 server's.
    ours.data_dir = Some(folder.path().to_owned());
    let name = if options.s3 { "grapevine, packs in S3" } else { "grapevine" };
    let Asked { questions, range, rare } = measure_server(name, &ours, options).await?;
    if let Some(store) = store.as_ref().filter(|_| options.needle) {
        needle::requests(&mut ours, store, range).await?;
    }
    if options.merged {
        let before = ours.cpu_s();
        ours.target.merge().await?;
        ours.target.slice_filters().await?;
        let cpu = ours.cpu_s().zip(before).map_or(f64::NAN, |(after, before)| after - before);
        println!(
            "\n## compacted in {cpu:.0} CPU s: {:.1} MB stored",
            stored_bytes(folder.path())? as f64 / 1e6
        );
        needle::measure(&ours, needle::needles(), range).await?;
    }
    if let Some(times) = options.times {
        multiply::multiply(&mut ours, &data_dir, times, range.0).await?;
        needle::measure(&ours, rare, range).await?;
    }
    if options.cold {
        let folders: Vec<&Path> = [Some(&data_dir), store.as_ref().map(Store::folder)]
            .into_iter()
            .flatten()
            .map(PathBuf::as_path)
            .collect();
        cold::measure(&mut ours, &questions, range, &folders).await?;
    }
    drop(ours);
    if let Some(peer) = options.peer().await {
        measure_server(peer.target.url(), &peer, options).await?;
    }
    Ok(())
}

/// The queries that a server ran, and their time range.
struct Asked {
    questions: [Question; 6],
    range: (i64, i64),
    /// The search terms that passed no Bloom filter.
    rare: Vec<needle::Needle>,
}

/// Measures everything except the cold-cache figures.
async fn measure_server(name: &str, server: &Server, options: &Options) -> Result<Asked> {
    let plan = Plan::new(options);
    let load = plan.load(options)?;
    let questions = questions(one_app(&load));
    println!("\n## {name}: {}", plan.title(options));
    let apps: Vec<String> = load.apps().map(str::to_owned).collect();
    ingest(server, load).await?;
    let (range, mut rare) = ((plan.start_ns, plan.end_ns), Vec::new());
    match options.rules {
        _ if server.target.is_victoria => victoria::needles(server).await?,
        Some(count) => rules::measure(server, &apps, count).await?,
        None if options.needle => rare = needle::measure(server, needle::needles(), range).await?,
        None => queries(server, &questions, plan.start_ns, plan.end_ns).await?,
    }
    Ok(Asked { questions, range, rare })
}

/// The source and the time range of the load.
struct Plan {
    corpus: Option<PathBuf>,
    start_ns: i64,
    end_ns: i64,
}

impl Plan {
    /// The load ends now, or at noon two days ago if it is to be compacted.
    fn new(options: &Options) -> Self {
        const DAY_NS: i64 = 86_400_000_000_000;
        let corpus = root().join("../shared/corpus");
        let corpus = options.corpus.clone().or(corpus.is_dir().then_some(corpus));
        let now = wall_now_ns();
        let end_ns = if options.merged { now - now % DAY_NS - DAY_NS * 3 / 2 } else { now };
        Plan { corpus, start_ns: end_ns - (SPAN_S + 60) * 1_000_000_000, end_ns }
    }

    /// Returns the same load on every call.
    fn load(&self, options: &Options) -> Result<Load> {
        Load::new(self.corpus.as_deref(), options.shape, options.text_mb * 1_000_000, self.start_ns)
    }

    fn title(&self, options: &Options) -> String {
        format!("{} MB, {:?}, {}", options.text_mb, options.shape, source(self.corpus.as_ref()))
    }
}

/// The kind of log that the parsing query reads.
fn one_app(load: &Load) -> &str {
    load.apps().find(|app| *app == "openstack").or(load.apps().next()).unwrap_or("")
}

fn source(corpus: Option<&PathBuf>) -> &'static str {
    if corpus.is_some() { "lines of the real corpus" } else { "generated lines" }
}

#[expect(clippy::disallowed_methods, reason = "a benchmark of real processes lives in real time")]
pub(crate) fn wall_now_ns() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// The totals of a pushed load.
#[derive(Default)]
struct Pushed {
    text: u64,
    lines: u64,
    wire: usize,
    wall_s: f64,
}

impl Pushed {
    fn gb(&self) -> f64 {
        self.text as f64 / 1e9
    }
}

/// Pushes all of a load to the targets in turn.
async fn push_all(targets: &[Target], load: impl Iterator<Item = Batch>) -> Result<Pushed> {
    let mut pushed = Pushed::default();
    let places = Arc::new(Semaphore::new(PUSHES_AT_ONCE));
    let mut pushes = tokio::task::JoinSet::new();
    let began = tokio::time::Instant::now();
    for (batch, target) in load.zip(targets.iter().cycle()) {
        pushed.text += batch.text_bytes;
        pushed.lines += batch.lines;
        pushed.wire += batch.body.len();
        let place = places.clone().acquire_owned().await?;
        let target = target.clone();
        pushes.spawn(async move {
            let done = target.push(batch.body).await;
            drop(place);
            done
        });
        while let Some(done) = pushes.try_join_next() {
            done??;
        }
    }
    while let Some(done) = pushes.join_next().await {
        done??;
    }
    pushed.wall_s = began.elapsed().as_secs_f64();
    Ok(pushed)
}

async fn ingest(server: &Server, load: Load) -> Result<()> {
    server.target.pause_workers().await;
    let before = server.cpu_s();
    let pushed = push_all(std::slice::from_ref(&server.target), load).await?;
    server.target.flush().await?;
    let (gb, lines, wire) = (pushed.gb(), pushed.lines, pushed.wire as f64 / 1e6);
    println!("| ingest | value | target |\n| --- | --- | --- |");
    println!("| text | {gb:.3} GB, {lines} lines, {wire:.0} MB on the wire | |");
    if let (Some(before), Some(after)) = (before, server.cpu_s()) {
        println!("| CPU s per GB, flush included | {:.2} | ≤ 10 |", (after - before) / gb);
    }
    println!("| wall s, pushes alone | {:.1} | |", pushed.wall_s);
    if let Some(rss) = server.peak_rss_mib() {
        println!("| peak RSS, MiB | {rss:.0} | ≤ 256 |");
    }
    let stored = |what: &str| {
        if let Some(folder) = &server.data_dir {
            println!(
                "| {what}, MB per 1,074 MB | {:.1} | ≤ 170 |",
                stored_bytes(folder)? as f64 / 1e6 * 1.074 / gb
            );
        }
        anyhow::Ok(())
    };
    stored("stored")?;
    let before = server.cpu_s();
    if server.target.slice_filters().await? {
        let cpu = server.cpu_s().zip(before).map_or(f64::NAN, |(after, before)| after - before);
        println!("| sidecars, CPU s per GB | {:.2} | |", cpu / gb);
        stored("stored with sidecars")?;
    }
    Ok(())
}

/// The size of all files except the WAL, which shrinks over time rather than at a flush.
fn stored_bytes(folder: &Path) -> Result<u64> {
    let mut total = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() && entry.file_name() != "wal" {
            total += stored_bytes(&entry.path())?;
        } else if kind.is_file() {
            // Count allocated blocks rather than the length, because LMDB files are sparse.
            total += std::os::unix::fs::MetadataExt::blocks(&entry.metadata()?) * 512;
        }
    }
    Ok(total)
}

fn parameters(question: &Question, start_ns: i64, end_ns: i64) -> [(&'static str, String); 5] {
    [
        ("query", question.query.clone()),
        ("start", start_ns.to_string()),
        ("end", end_ns.to_string()),
        ("step", "60".to_owned()),
        ("limit", "1000".to_owned()),
    ]
}

async fn queries(server: &Server, questions: &[Question], start_ns: i64, end_ns: i64) -> Result<()> {
    println!("\n| query | CPU ms | wall ms | target, CPU | result |\n| --- | --- | --- | --- | --- |");
    for question in questions {
        let parameters = parameters(question, start_ns, end_ns);
        let answer = server.target.query(&parameters).await?;
        let (cpu, wall) = server.time(&parameters, question.repeats).await?;
        let cpu = if cpu.is_nan() { "?".to_owned() } else { format!("{cpu:.1}") };
        let (name, goal) = (question.name, question.goal);
        println!("| {name} | {cpu} | {wall:.1} | {goal} | {} |", summary(&answer));
    }
    Ok(())
}

fn questions(one_app: &str) -> [Question; 6] {
    let all = r#"{site="bench"}"#;
    let question = |name, query, repeats, goal| Question { name, query, repeats, goal };
    let parse = match one_app {
        "openstack" => r#"regexp "status: (?P<status>[0-9]+)""#,
        _ => r#"pattern "<_> <status> <_>""#,
    };
    let wanted = if one_app == "openstack" { r#"|= "status: " "# } else { "" };
    [
        question("needle, word", format!("{all} |= \"{NEEDLE_WORD}\""), REPEATS, "≤ 8"),
        question("needle, substring", format!("{all} |= \"{NEEDLE_SUBSTRING}\""), REPEATS, "≤ 30"),
        question(
            "regex count",
            format!(r#"sum by (app, host) (count_over_time({all} |~ "(?i)error|timed? ?out" [1m]))"#),
            REPEATS_HEAVY,
            "≤ 1000",
        ),
        question("rate", format!("sum by (app) (rate({all}[1m]))"), REPEATS, "≤ 50"),
        question(
            "parse and count, 1/16",
            format!(r#"sum by (status) (count_over_time({{app="{one_app}"}} {wanted}| {parse} [1m]))"#),
            REPEATS,
            "≤ 120",
        ),
        question("last 1000 lines", all.to_owned(), REPEATS, ""),
    ]
}

/// Summarizes a result for comparing two servers: the number of lines, or the number of series and their sum.
fn summary(answer: &serde_json::Value) -> String {
    let empty = Vec::new();
    let result = answer["data"]["result"].as_array().unwrap_or(&empty);
    let values = || result.iter().flat_map(|series| series["values"].as_array().unwrap_or(&empty));
    let sum: f64 = values().filter_map(|pair| pair[1].as_str()?.parse::<f64>().ok()).sum();
    match answer["data"]["resultType"].as_str() {
        Some("streams") => format!("{} lines", values().count()),
        _ => format!("{} series, sum {sum:.0}", result.len()),
    }
}

/// The time of the first use and the median of the later ones. It is empty without later ones.
fn first_and_later(times: &[f64]) -> String {
    let mut later: Vec<f64> = times.iter().skip(1).copied().collect();
    later.sort_by(f64::total_cmp);

    later.get(later.len() / 2).map_or_else(String::new, |median| format!("{:.0}; {median:.0}", times[0]))
}
