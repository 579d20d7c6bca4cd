//! The end of a soak test: every line is read back, expired lines are gone, the stores are intact and the backup restores.

use std::ops::Range;
use std::process::Command;

use anyhow::{Result, bail, ensure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::alerts::Alerts;
use super::faults::Fault;
use super::ledger::{EXPIRING, WRITERS};
use super::load::{Found, LINES_MAX, count, read};
use super::nodes::{Nodes, PATIENCE, POLL_INTERVAL};
use super::options::Options;
use super::state::{NODES, State};
use crate::bench::server::{Server, Target};
use crate::bench::wall_now_ns;

/// Runs all checks, after the faults and the writers have ended.
pub(super) async fn check(
    nodes: &mut Nodes<'_>,
    options: &Options,
    state: &State,
    alerts: &Alerts,
) -> Result<()> {
    state.log("reading every line back");
    nodes.until_healthy().await?;
    let mut targets = (0..NODES).cycle().map(|node| nodes.target(node));
    let mut expired = Vec::new();
    for writer in 0..WRITERS {
        for (numbers, target) in windows(state).zip(&mut targets) {
            let lines = complete(async || read(state, target, writer, &numbers).await).await?;
            if state.schedule.may_have_expired(writer, numbers.start, wall_now_ns()) {
                expired.push(numbers);
            } else {
                state.counts().lines_read_back += lines;
            }
        }
    }
    for node in 0..NODES {
        count_kept(state, nodes.target(node)).await?;
    }
    state.log("waiting for retention and alerts");
    for numbers in expired {
        until_expired(nodes, state, &numbers).await?;
        state.counts().lines_expired += numbers.end - numbers.start;
    }
    alerts.finish(state).await;

    let has_backups = options.faults.contains(&Fault::Backup);
    if has_backups {
        nodes.back_up().await?;
    }
    state.log("stopping the nodes and checking their files");
    nodes.ensure_running()?;
    for node in 0..NODES {
        nodes.stop(node, Signal::TERM).await?;
    }
    for node in 0..NODES {
        nodes.fsck(node).await.unwrap_or_else(|error| state.violation(format!("{error:#}")));
    }
    // An older release cannot confirm that the other nodes have all of its packs, so a restore would report a possible gap.
    if has_backups && options.old.is_none() {
        state.log("restoring the backup");
        let restored = nodes.folder.join("restored");
        let mut restore = Command::new(&options.binary);
        nodes.run(restore.args(["restore", "--data-dir"]).arg(&restored).arg(nodes.backup_dir())).await?;
        let server = Server::start(&options.binary, restored, &[]).await?;
        let lines = count_kept(state, &server.target).await?;
        state.counts().lines_restored = lines;
    }
    Ok(())
}

/// All line numbers of a writer, in ranges that fit a query.
fn windows(state: &State) -> impl Iterator<Item = Range<u64>> {
    state.schedule.generations().flat_map(|generation| {
        let Range { start, end } = state.schedule.lines_of(generation);
        (start..end).step_by(LINES_MAX as usize).map(move |first| first..end.min(first + LINES_MAX))
    })
}

/// Repeats a query until its response has no warning, and returns the number of lines.
async fn complete(query: impl AsyncFn() -> Result<Found>) -> Result<u64> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let problem = match query().await {
            Ok(Found { lines, warning: None }) => return Ok(lines),
            Ok(Found { warning: Some(warning), .. }) => warning,
            Err(error) => format!("{error:#}"),
        };
        ensure!(
            Instant::now() < deadline,
            "no complete response {PATIENCE:?} after the last fault: {problem}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

/// Counts the lines that do not expire.
async fn count_kept(state: &State, target: &Target) -> Result<u64> {
    let mut lines = 0;
    for writer in (0..WRITERS).filter(|writer| *writer != EXPIRING) {
        lines += complete(async || count(state, target, writer).await).await?;
    }
    Ok(lines)
}

/// Waits until no query returns these lines any more.
async fn until_expired(nodes: &Nodes<'_>, state: &State, numbers: &Range<u64>) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let lines = complete(async || read(state, nodes.target(0), EXPIRING, numbers).await).await?;
        if lines == 0 {
            return Ok(());
        }
        if Instant::now() >= deadline {
            bail!("retention left {lines} of the expired lines {numbers:?} for more than {PATIENCE:?}");
        }
        for node in 0..NODES {
            timeout(PATIENCE, nodes.target(node).post("/workers/retention/run", "text/plain", "")).await??;
        }
        sleep(POLL_INTERVAL * 4).await;
    }
}
