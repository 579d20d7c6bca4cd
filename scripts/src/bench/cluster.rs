//! Measures the cost of replication: three nodes and a single node get the same load and the same queries.
//!
//! The three nodes share one directory for packs. Queries alternate between the two setups, so that noise on
//! the host affects both equally.

use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::time::{Instant, sleep};

use super::server::{Server, Target};
use super::{
    Options, Plan, Pushed, Question, one_app, parameters, push_all, questions, stored_bytes, summary,
};
use crate::cluster::token;

/// The number of nodes, which is also the replication factor.
const NODES: usize = 3;
/// The number of rounds of each query. The median is reported.
const ROUNDS: usize = 3;
/// Queries are repeated this many times as often as in the single-node benchmark, because each process's CPU time has a
/// resolution of 10 ms.
const REPEATS_MORE: u32 = 2;
/// The polling interval, and the maximum number of polls until the nodes have settled.
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(500);
pub(super) const LOOKS_MAX: u32 = 120;
/// The maximum age of a node's head gauges.
const GAUGES_AGE_MAX: Duration = Duration::from_secs(2);
/// How long idle nodes are measured. Their idle usage is included in all other figures too.
const IDLE: Duration = Duration::from_secs(10);

/// Metrics that show whether the replicas kept up, and that only one of them compresses each line.
const WATCHED: [&str; 4] = [
    "grapevine_replica_lags_total",
    "grapevine_replica_failures_total",
    "grapevine_repaired_bytes_total",
    "grapevine_compressed_text_bytes_total",
];

/// Servers that hold the same load.
struct Side {
    name: &'static str,
    servers: Vec<Server>,
}

/// The cost of ingesting the load on one side.
struct Ingested {
    pushed: Pushed,
    cpu_s: Vec<f64>,
    peak_rss_mib: Vec<f64>,
    pack_bytes: u64,
}

/// Measures both sides and prints tables.
pub(super) async fn measure(options: &Options) -> Result<()> {
    let folder = tempfile::tempdir().context("create the data directory")?;
    let plan = Plan::new(options);
    println!("\n## one node and {NODES}: {}", plan.title(options));
    let (one_packs, all_packs) = (folder.path().join("one/packs"), folder.path().join("all/packs"));
    let one = Side { name: "one node", servers: vec![start_one(options, folder.path(), &one_packs).await?] };
    let one_in = one.ingest(&plan, options, &one_packs).await?;
    let all = start_all(options, folder.path(), &all_packs).await?;
    let all = Side { name: "three nodes", servers: all };
    let all_in = all.ingest(&plan, options, &all_packs).await?;
    print_ingest(&one_in, &all_in);
    for metric in WATCHED {
        println!("| `{metric}` | | {} | |", shown(&all.metric(metric).await?, 0));
    }
    let (idle_one, idle_all) = (one.idle().await?, all.idle().await?);
    println!("| idle, CPU ms a second | {} | {} | |", shown(&idle_one, 1), shown(&idle_all, 1));
    let questions = questions(one_app(&plan.load(options)?));
    ask(&one, &all, &questions, &plan).await
}

fn store(packs: &Path) -> String {
    format!("--chunk-store=file://{}", packs.display())
}

async fn start_one(options: &Options, folder: &Path, packs: &Path) -> Result<Server> {
    let mut extra = vec![store(packs)];
    extra.extend_from_slice(&options.extra);
    Server::start_uncached(&options.binary(), folder.join("one/node"), &extra).await
}

/// Starts the cluster and waits until all nodes know each other.
async fn start_all(options: &Options, folder: &Path, packs: &Path) -> Result<Vec<Server>> {
    let all = folder.join("all");
    let mut cluster = Cluster::new(&all, packs, NODES);
    let mut servers = Vec::new();
    for _ in 1..=NODES {
        servers.push(cluster.start_next(options).await?);
    }
    until_active(&servers).await?;
    Ok(servers)
}

/// Waits until every server sees exactly these servers as active.
pub(crate) async fn until_active(servers: &[Server]) -> Result<()> {
    let nodes = servers.len() as f64;
    let whole = [(r#"grapevine_members{state="active"}"#, nodes), ("grapevine_members_live", nodes)];
    wait_until(servers, &whole).await
}

/// A cluster whose nodes start one after the other and share a directory for packs.
pub(super) struct Cluster<'a> {
    folder: &'a Path,
    /// The shared chunk store, if there is one.
    packs: Option<&'a Path>,
    replicas: usize,
    token: Option<String>,
    /// The peer port of each node.
    pub(super) ports: Vec<u16>,
}

impl<'a> Cluster<'a> {
    /// Creates a cluster without nodes.
    pub(super) fn new(folder: &'a Path, packs: &'a Path, replicas: usize) -> Self {
        Cluster { packs: Some(packs), ..Self::with_own_disks(folder, replicas) }
    }

    /// Like `new`, but each node stores packs in its data directory.
    pub(super) fn with_own_disks(folder: &'a Path, replicas: usize) -> Self {
        Cluster { folder, packs: None, replicas, token: None, ports: Vec::new() }
    }

    /// The data directory of a node. Nodes are numbered from 1.
    pub(super) fn data_dir(&self, number: usize) -> PathBuf {
        self.folder.join(format!("node-{number}"))
    }

    /// Starts one more node, and waits until it is ready.
    pub(super) async fn start_next(&mut self, options: &Options) -> Result<Server> {
        self.start_next_of(&options.binary(), options).await
    }

    /// Like `start_next`, but with another binary.
    pub(super) async fn start_next_of(&mut self, binary: &str, options: &Options) -> Result<Server> {
        let number = self.ports.len() + 1;
        let data_dir = self.data_dir(number);
        let peer_listen = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
        self.ports.push(peer_listen.port());
        let mut extra = vec![format!("--name=node-{number}")];
        extra.extend(self.packs.map(store));
        extra.push(format!("--peer-listen={peer_listen}"));
        extra.push(format!("--replication-factor={}", self.replicas));
        match &self.token {
            Some(token) => extra.push(format!("--join={token}")),
            None => self.token = Some(token(binary.as_ref(), &data_dir, &peer_listen.to_string())?),
        }
        extra.extend_from_slice(&options.extra);
        Server::start_uncached(binary, data_dir, &extra).await
    }
}

/// Waits until the metrics of all servers have these values in the same poll.
pub(super) async fn wait_until(servers: &[Server], wanted: &[(&str, f64)]) -> Result<()> {
    let mut unmet = String::new();
    for _ in 0..LOOKS_MAX {
        unmet.clear();
        for (number, server) in (1..).zip(servers) {
            for (metric, value) in wanted {
                let is = server.target.metric(metric).await?;
                if is != *value {
                    unmet.push_str(&format!("; node {number}: `{metric}` is {is}, not {value}"));
                }
            }
        }
        if unmet.is_empty() {
            return Ok(());
        }
        sleep(LOOK_EVERY).await;
    }
    bail!("the nodes did not settle{unmet}")
}

impl Side {
    /// The value of a metric on each server.
    async fn metric(&self, name: &str) -> Result<Vec<f64>> {
        let mut values = Vec::new();
        for server in &self.servers {
            values.push(server.target.metric(name).await?);
        }
        Ok(values)
    }

    fn cpu_s(&self) -> Result<Vec<f64>> {
        self.servers.iter().map(|server| server.cpu_s().context("a node exited")).collect()
    }

    /// The CPU seconds of each server since the sample `before`.
    fn cpu_s_since(&self, before: &[f64]) -> Result<Vec<f64>> {
        Ok(self.cpu_s()?.iter().zip(before).map(|(after, before)| after - before).collect())
    }

    /// Pushes the load through all nodes in turn, and waits until it is flushed and every node knows the packs.
    async fn ingest(&self, plan: &Plan, options: &Options, packs: &Path) -> Result<Ingested> {
        let before = self.cpu_s()?;
        let targets: Vec<Target> = self.servers.iter().map(|server| server.target.clone()).collect();
        let pushed = push_all(&targets, plan.load(options)?).await?;
        // A push is acknowledged before all replicas have it, so its primary may receive it after the first flush.
        for _ in 0..2 {
            targets[0].flush().await?;
            sleep(GAUGES_AGE_MAX).await;
        }
        let settled = [
            ("grapevine_head_open_bytes", 0.0),
            ("grapevine_head_sealed_bytes", 0.0),
            ("grapevine_replica_deficit", 0.0),
            ("grapevine_spool_packs", 0.0),
        ];
        wait_until(&self.servers, &settled).await?;
        let rss = self.servers.iter().map(|server| server.peak_rss_mib().unwrap_or(f64::NAN));
        Ok(Ingested {
            pushed,
            cpu_s: self.cpu_s_since(&before)?,
            peak_rss_mib: rss.collect(),
            pack_bytes: stored_bytes(packs)?,
        })
    }

    /// The CPU milliseconds per second of each idle node.
    async fn idle(&self) -> Result<Vec<f64>> {
        let before = self.cpu_s()?;
        sleep(IDLE).await;
        let used = self.cpu_s_since(&before)?;
        Ok(used.iter().map(|s| s * 1000.0 / IDLE.as_secs_f64()).collect())
    }

    /// Repeats a query on the first node. Returns each node's CPU ms and the wall ms per query, and a summary of the
    /// result.
    async fn ask(&self, question: &Question, plan: &Plan) -> Result<(Vec<f64>, f64, String)> {
        let parameters = parameters(question, plan.start_ns, plan.end_ns);
        let target = &self.servers[0].target;
        let answer = target.query(&parameters).await?;
        let repeats = question.repeats * REPEATS_MORE;
        let before = self.cpu_s()?;
        let began = Instant::now();
        for _ in 0..repeats {
            let again = target.query(&parameters).await?;
            let warnings = &again["warnings"];
            let quiet = warnings.as_array().map_or(warnings.is_null(), Vec::is_empty);
            ensure!(quiet, "{} returned warnings for `{}`: {warnings}", self.name, question.name);
        }
        let wall = began.elapsed().as_secs_f64() * 1000.0 / f64::from(repeats);
        let cpu = self.cpu_s_since(&before)?;
        let cpu = cpu.iter().map(|s| s * 1000.0 / f64::from(repeats)).collect();
        Ok((cpu, wall, summary(&answer)))
    }
}

fn print_ingest(one: &Ingested, all: &Ingested) {
    let per_gb = |side: &Ingested| side.cpu_s.iter().map(|s| s / side.pushed.gb()).collect::<Vec<f64>>();
    let (gb, lines) = (one.pushed.gb(), one.pushed.lines);
    println!("| ingest of {gb:.3} GB, {lines} lines | one node | three nodes | ratio, target |");
    println!("| --- | --- | --- | --- |");
    let (cpu, cpus) = (per_gb(one), per_gb(all));
    let ratio = sum(&cpus) / sum(&cpu);
    println!("| CPU s per GB, until settled | {} | {} | {ratio:.2} ≤ 1.8 |", shown(&cpu, 2), shown(&cpus, 2));
    println!("| wall s, pushes alone | {:.1} | {:.1} | |", one.pushed.wall_s, all.pushed.wall_s);
    println!("| peak RSS, MiB | {} | {} | |", shown(&one.peak_rss_mib, 0), each(&all.peak_rss_mib, 0));
    let (bytes, shared) = (one.pack_bytes as f64 / 1e6, all.pack_bytes as f64 / 1e6);
    println!("| packs in the store, MB | {bytes:.2} | {shared:.2} | {:.3} ≤ 1.02 |", shared / bytes);
}

/// Runs each query on both sides, and prints a table.
async fn ask(one: &Side, all: &Side, questions: &[Question], plan: &Plan) -> Result<()> {
    println!("\n| query, sent to one node | one node, CPU / wall ms | three nodes | ratio, CPU | result |");
    println!("| --- | --- | --- | --- | --- |");
    for question in questions {
        let (mut alone, mut together) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            alone.push(one.ask(question, plan).await?);
            together.push(all.ask(question, plan).await?);
        }
        let (cpu, wall, answer) = median(alone);
        let (cpus, walls, same) = median(together);
        ensure!(
            answer == same,
            "`{}`: one node returned {answer}, but three nodes returned {same}",
            question.name
        );
        let ratio = sum(&cpus) / sum(&cpu);
        println!(
            "| {} | {} / {wall:.0} | {} / {walls:.0} | {ratio:.2} | {answer} |",
            question.name,
            shown(&cpu, 1),
            shown(&cpus, 1)
        );
    }
    Ok(())
}

/// The round with the median CPU time.
fn median(mut rounds: Vec<(Vec<f64>, f64, String)>) -> (Vec<f64>, f64, String) {
    rounds.sort_by(|a, b| sum(&a.0).total_cmp(&sum(&b.0)));
    rounds.swap_remove(rounds.len() / 2)
}

fn sum(values: &[f64]) -> f64 {
    values.iter().sum()
}

fn each(values: &[f64], digits: usize) -> String {
    values.iter().map(|value| format!("{value:.digits$}")).collect::<Vec<_>>().join(" + ")
}

/// One value, or several and their sum.
fn shown(values: &[f64], digits: usize) -> String {
    match values {
        [one] => format!("{one:.digits$}"),
        _ => format!("{} = {:.digits$}", each(values, digits), sum(values)),
    }
}
