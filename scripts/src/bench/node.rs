//! A node under test with its optional S3 server: ingestion, background work and precise CPU time.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::bench::load::Batch;
use crate::bench::server::Server;
use crate::bench::store::Store;
use crate::bench::{Options, push_all, stored_bytes};

/// The grace period is short so that compacted packs do not count toward the size on disk.
const SETTINGS: [&str; 2] = ["--set=limits.max_query_series=100000", "--set=housekeeping.delete_after=1s"];
const GRACE_PERIOD_WAIT: Duration = Duration::from_secs(2);
/// The workers that only check or repair data. The benchmark triggers all others.
const PERIODIC_CHECKS: [&str; 7] = ["scrub", "reconcile", "missing", "disk", "relief", "mend", "delete"];
/// A node is idle if it uses less than `IDLE_CPU_MS` within `IDLE_WINDOW`.
const IDLE_WINDOW: Duration = Duration::from_millis(200);
const IDLE_CPU_MS: f64 = 5.0;
const BACKGROUND_ROUNDS_MAX: u32 = 3000;

/// A running node.
pub(super) struct Node {
    pub(super) server: Server,
    store: Option<Store>,
    /// Contains the data directory and the bucket.
    folder: PathBuf,
}

impl Node {
    /// Starts `binary` on the data in `folder`, which may be empty.
    pub(super) async fn start(binary: &str, folder: &Path, options: &Options) -> Result<Self> {
        Self::start_with(binary, folder, options, None).await
    }

    /// Starts `binary` on an empty folder. A node builds columns for old days only if their packs appear after its first round
    /// of background work, so this waits for that.
    pub(super) async fn start_empty(binary: &str, folder: &Path, options: &Options) -> Result<Self> {
        let node = Self::start(binary, folder, options).await?;

        node.finish_background_work().await?;
        Ok(node)
    }

    /// Like `start`, with one more setting in the form `name=value`.
    pub(super) async fn start_with(
        binary: &str,
        folder: &Path,
        options: &Options,
        setting: Option<String>,
    ) -> Result<Self> {
        let store = options.s3.then(|| Store::start(folder.join("s3"))).transpose()?;
        let mut arguments = store.as_ref().map(Store::arguments).unwrap_or_default();
        arguments.extend(SETTINGS.map(str::to_owned));
        arguments.extend(setting.map(|setting| format!("--set={setting}")));
        arguments.extend_from_slice(&options.extra);
        let server = Server::start(binary, folder.join("grapevine"), &arguments).await?;
        Ok(Node { server, store, folder: folder.to_owned() })
    }

    /// Pushes and flushes the load. Returns the CPU time in ms, including the background work that follows.
    pub(super) async fn ingest(&self, load: impl Iterator<Item = Batch>) -> Result<f64> {
        let (target, before) = (&self.server.target, self.cpu_ms()?);
        push_all(std::slice::from_ref(target), load).await?;
        target.flush().await?;
        self.finish_background_work().await?;
        target.flush().await?;
        tokio::time::sleep(GRACE_PERIOD_WAIT).await;
        self.finish_background_work().await?;
        Ok(self.cpu_ms()? - before)
    }

    /// Runs the workers until a round changes nothing and the node is idle. Returns the CPU time in ms.
    pub(super) async fn finish_background_work(&self) -> Result<f64> {
        let (target, start_ms) = (&self.server.target, self.cpu_ms()?);
        for _ in 0..BACKGROUND_ROUNDS_MAX {
            let progress = self.progress().await?;
            let workers = target.get("/workers", &[]).await?;
            let names = workers.as_array().into_iter().flatten().filter_map(|worker| worker["name"].as_str());
            for name in names.filter(|name| !PERIODIC_CHECKS.contains(name)) {
                target.post(&format!("/workers/{name}/run"), "text/plain", "").await?;
            }
            if self.is_idle().await? && self.progress().await? == progress {
                return Ok(self.cpu_ms()? - start_ms);
            }
        }
        bail!("background work did not finish within {BACKGROUND_ROUNDS_MAX} rounds")
    }

    /// Waits for the work that a node does by itself, such as that after a start.
    pub(super) async fn await_idle(&self) -> Result<()> {
        for _ in 0..BACKGROUND_ROUNDS_MAX {
            if self.is_idle().await? {
                return Ok(());
            }
        }
        bail!("the node did not become idle within {:?}", IDLE_WINDOW * BACKGROUND_ROUNDS_MAX)
    }

    async fn is_idle(&self) -> Result<bool> {
        let before_ms = self.cpu_ms()?;
        tokio::time::sleep(IDLE_WINDOW).await;

        Ok(self.cpu_ms()? - before_ms < IDLE_CPU_MS)
    }

    /// Changes when packs are compacted or sidecars are written. Files can disappear while they are listed, in
    /// which case the size is unknown.
    async fn progress(&self) -> Result<(f64, Option<u64>)> {
        let compacted = self.server.target.metric("grapevine_packs_merged_total").await?;
        Ok((compacted, stored_bytes(&self.folder.join("grapevine")).ok().map(|bytes| bytes >> 16)))
    }

    /// The size of the data directory and the bucket, without the WAL.
    pub(super) fn stored_mb(&self) -> Result<f64> {
        Ok(stored_bytes(&self.folder)? as f64 / 1e6)
    }

    /// The number of S3 requests so far, or 0 without S3.
    pub(super) fn s3_requests(&self) -> Result<usize> {
        self.store.as_ref().map_or(Ok(0), Store::requests)
    }

    /// The CPU time of the process, including threads that have exited. `/proc` reports it only in steps of 10 ms.
    pub(super) fn cpu_ms(&self) -> Result<f64> {
        let pid = libc::pid_t::try_from(self.server.pid().context("the node has no process ID")?)?;
        let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
        // SAFETY: each call writes only to the local variable that it is given.
        let is_read = unsafe {
            libc::clock_getcpuclockid(pid, &raw mut clock) == 0
                && libc::clock_gettime(clock, &raw mut time) == 0
        };
        ensure!(is_read, "failed to read the CPU clock of process {pid}");
        Ok(time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6)
    }
}
