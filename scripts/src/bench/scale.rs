//! Grows a cluster on the nodes' own disks, and measures at each size what it stores and what a push costs.
#![allow(clippy::disallowed_methods, reason = "this measures real time")]

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use grapevine_storage::testdata::LogLines;
use serde_json::json;
use tokio::time::sleep;

use super::cluster::{Cluster, until_active};
use super::server::Server;
use super::{Options, wall_now_ns};

const SIZES: [usize; 4] = [1, 3, 9, 18];
const REPLICAS: usize = 3;
/// At each size, every stream gets one push of this many lines.
const STREAMS: usize = 2000;
const LINES: usize = 20;
const CLIENTS: usize = 4;
const IDLE: Duration = Duration::from_secs(10);
const SETTLE_SECONDS_MAX: u32 = 600;

pub(super) async fn measure(options: &Options) -> Result<()> {
    let folder = tempfile::tempdir().context("create the data directory")?;
    let (mut cluster, mut servers, mut lines) =
        (Cluster::with_own_disks(folder.path(), REPLICAS), Vec::new(), 0);
    println!(
        "| Nodes | Copies | Fullest node ÷ average | Packs on a node | CPU time per push | Idle CPU time per node and second |"
    );
    println!("| --- | --- | --- | --- | --- | --- |");
    for size in SIZES {
        while servers.len() < size {
            servers.push(cluster.start_next(options).await?);
        }
        until_active(&servers).await?;
        settled(&servers, lines).await?;
        let before = cpu_ms(&servers)?;
        sleep(IDLE).await;
        let (after, began) = (cpu_ms(&servers)?, Instant::now());
        let idle = (after - before) / IDLE.as_secs_f64();
        try_join_all((0..CLIENTS).map(|client| push(&servers, client))).await?;
        let push = (cpu_ms(&servers)? - after - idle * began.elapsed().as_secs_f64()) / STREAMS as f64;
        lines += (STREAMS * LINES) as u64;
        servers[0].target.flush().await?;
        let copies = settled(&servers, lines).await?;
        let (counted, _) = servers[0].target.count(r#"{site="bench"}"#).await?;
        ensure!(counted == lines, "a query counted {counted} of {lines} lines");
        let (bytes, packs) = (
            loads(&servers, "pack_bytes").await?,
            loads(&servers, "packs").await?.iter().sum::<f64>() / size as f64,
        );
        let fullest = bytes.iter().copied().fold(0.0, f64::max) * size as f64 / bytes.iter().sum::<f64>();
        println!(
            "| {size} | {copies:.2} | {fullest:.2} | {packs:.0} | {push:.1} ms | {:.1} ms |",
            idle / size as f64
        );
    }
    Ok(())
}

fn cpu_ms(servers: &[Server]) -> Result<f64> {
    servers.iter().map(|server| Ok(server.cpu_s().context("a node exited")? * 1000.0)).sum()
}

/// Sends one client's pushes to all nodes in turn.
async fn push(servers: &[Server], client: usize) -> Result<()> {
    let mut lines = LogLines::new(client, 1);
    for stream in (client..STREAMS).step_by(CLIENTS) {
        let values: Vec<_> = (wall_now_ns()..)
            .take(LINES)
            .map(|time| json!([time.to_string(), lines.next_entry().1]))
            .collect();
        let body = json!({"streams": [{"stream": {"site": "bench", "host": format!("host-{stream}")}, "values": values}]});
        servers[stream % servers.len()].target.push_json(body.to_string()).await?;
    }
    Ok(())
}

/// One figure of each node's load in the ring report.
async fn loads(servers: &[Server], figure: &str) -> Result<Vec<f64>> {
    let ring = servers[0].target.get("/ring", &[]).await?;
    let members = ring["members"].as_array().context("the ring has no node list")?;
    Ok(members.iter().map(|member| member["load"][figure].as_f64().unwrap_or(f64::NAN)).collect())
}

/// Waits until the packs hold all replicas and less than 1 % more. Returns the copies of each line.
async fn settled(servers: &[Server], lines: u64) -> Result<f64> {
    let (wanted, mut copies) = (REPLICAS.min(servers.len()) as f64, 0.0);
    for _ in 0..SETTLE_SECONDS_MAX {
        copies = loads(servers, "pack_lines").await?.iter().sum::<f64>() / lines as f64;
        if lines == 0 || (wanted..wanted * 1.01).contains(&copies) {
            return Ok(copies);
        }
        sleep(Duration::from_secs(1)).await;
    }
    bail!("{} nodes still hold {copies:.2} copies", servers.len())
}
