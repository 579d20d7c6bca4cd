//! Fills a cluster with many small days, and measures what a day costs on the disks and at a restart.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use grapevine_storage::testdata::LogLines;
use serde_json::json;
use tokio::time::sleep;

use super::cluster::{Cluster, until_active, wait_until};
use super::server::Server;
use super::{Options, wall_now_ns};

pub(super) const SETTINGS: [&str; 2] =
    ["--set=limits.max_query_length=0s", "--set=housekeeping.delete_after=1s"];
const REPLICAS: usize = 3;
const STREAMS: u64 = 40;
/// The lines of each stream and day.
const LINES: u64 = 3;
const DAY_NS: i64 = 86_400_000_000_000;
const SETTLE_SECONDS_MAX: u32 = 600;

/// What the nodes have on their disks.
#[derive(Default)]
struct Usage {
    packs: u64,
    inodes: u64,
    bytes: u64,
}

/// Measures at a tenth of the days, and at all of them.
pub(super) async fn measure(options: &Options, days: u32) -> Result<()> {
    ensure!(
        (10..=3650).contains(&days) && options.members > 0,
        "--aged needs 10 to 3650 days and at least one node"
    );
    let folder = tempfile::tempdir().context("create the data directory")?;
    let mut cluster = Cluster::with_own_disks(folder.path(), REPLICAS);
    let mut servers = Vec::new();
    for _ in 0..options.members {
        servers.push(cluster.start_next(options).await?);
    }
    until_active(&servers).await?;

    println!("Sizes are for one node and day. CPU times are the sum of all nodes.\n");
    println!("| Days | Packs | Inodes | Chunk store | Index | Restart of one node | Count of all days |");
    println!("| --- | --- | --- | --- | --- | --- | --- |");
    for ages in [0..days / 10, days / 10..days] {
        let days = ages.end;
        for age in ages {
            push_day(&servers[0], age).await?;
        }
        settle(&servers).await?;

        let mut store = Usage::default();
        let mut index = Usage::default();
        for dir in (1..=servers.len()).map(|number| cluster.data_dir(number)) {
            store.add(&dir.join("packs"))?;
            index.add(&dir.join("index"))?;
        }

        let restart = restart(&mut servers).await?;
        let count = count(&servers, days).await?;
        let [packs, inodes, store, index] =
            [store.packs, store.inodes + index.inodes, store.bytes / 1000, index.bytes / 1000]
                .map(|total| total as f64 / f64::from(days) / servers.len() as f64);
        println!(
            "| {days} | {packs:.0} | {inodes:.0} | {store:.0} KB | {index:.0} KB | {restart:.1} s | {count:.2} s |"
        );
    }
    Ok(())
}

async fn push_day(server: &Server, age: u32) -> Result<()> {
    let midnight = (wall_now_ns() / DAY_NS - 2 - i64::from(age)) * DAY_NS;
    let mut lines = LogLines::new(age as usize, 1);
    let stream = |host: u64| {
        let times = (midnight..).take(LINES as usize);
        let values: Vec<_> = times.map(|time| json!([time.to_string(), lines.next_entry().1])).collect();
        json!({"stream": {"site": "bench", "host": format!("host-{host}")}, "values": values})
    };

    server.target.push_json(json!({"streams": Vec::from_iter((0..STREAMS).map(stream))}).to_string()).await?;
    if age.is_multiple_of(20) {
        server.target.flush().await?;
    }
    Ok(())
}

/// Flushes and compacts everything, and deletes the sources.
async fn settle(servers: &[Server]) -> Result<()> {
    servers[0].target.flush().await?;
    until_idle(servers).await?;

    // The second pass deletes the copies of packs that later nodes have compacted.
    for server in servers.iter().chain(servers) {
        server.target.merge().await?;
    }
    wait_until(servers, &[("grapevine_spool_packs", 0.0)]).await?;
    until_idle(servers).await
}

async fn until_idle(servers: &[Server]) -> Result<()> {
    for _ in 0..SETTLE_SECONDS_MAX {
        sleep(Duration::from_secs(1)).await;

        let mut is_working = false;
        for server in servers {
            is_working |= server.target.text("/workers", &[]).await?.contains(r#""working""#);
        }
        if !is_working {
            return Ok(());
        }
    }
    bail!("the workers did not become idle")
}

/// Returns the CPU seconds until all nodes are idle again.
async fn restart(servers: &mut [Server]) -> Result<f64> {
    servers[0].stop()?;
    let before = cpu_s(&servers[1..])?;

    servers[0].launch().await?;
    until_active(servers).await?;
    until_idle(servers).await?;
    Ok(cpu_s(servers)? - before)
}

/// Checks the number of lines, and returns the CPU seconds of that query.
async fn count(servers: &[Server], days: u32) -> Result<f64> {
    let query = format!(r#"sum(count_over_time({{site="bench"}}[{}d]))"#, days + 3);
    let before = cpu_s(servers)?;
    let response = servers[0].target.get("/loki/api/v1/query", &[("query", query)]).await?;

    let expected = (u64::from(days) * STREAMS * LINES).to_string();
    ensure!(
        response["data"]["result"][0]["value"][1] == expected,
        "expected {expected} lines, got {response}"
    );
    Ok(cpu_s(servers)? - before)
}

fn cpu_s(servers: &[Server]) -> Result<f64> {
    servers.iter().map(|server| server.cpu_s().context("a node exited")).sum()
}

impl Usage {
    fn add(&mut self, folder: &Path) -> Result<()> {
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let file = path.symlink_metadata()?;

            self.inodes += 1;
            self.bytes += file.blocks() * 512;
            self.packs += u64::from(path.extension().is_some_and(|extension| extension == "gz"));
            if file.is_dir() {
                self.add(&path)?;
            }
        }
        Ok(())
    }
}
