//! Counts the starts that follow no clean stop. A service manager restarts a node so quickly that nothing else shows a crash.
//!
//! The file exists while the node runs, and has the times of those starts.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_ruler::problems::DAY;
use grapevine_storage::durable;

use crate::ruler::doctor_alerts::tracker::REPEATED_CRASHES;

const FILE: &str = "running.json";
const FILE_BYTES_MAX: u64 = 64 << 10;
/// So many crashes in a day are a problem, and so many are counted.
const CRASHES_MIN: usize = 3;
const CRASHES_MAX: usize = 1000;
/// The problem ends once the node has run for so long.
const REPORTED_FOR: Duration = Duration::from_secs(3600);

const ADVICE: &str = "journalctl -b -g 'grapevine|Out of memory' | tail # then remove the cause, such as a lack of \
                      memory; a clean restart resets the count";

/// Records this start, and reports repeated crashes. The result ends that report after a while.
pub(super) async fn on_start(env: &Env, metrics: Arc<Metrics>) -> impl Future<Output = ()> + use<> {
    let (path, now) = (env.data_dir.join(FILE), env.clock.now());
    let (crashes, saved) = env.exec.run(Lane::Disk, move || record_start(&path, now)).await;
    if let Err(error) = saved {
        tracing::warn!(%error, "failed to write {FILE}; a crash may go uncounted");
    }

    let description = (crashes >= CRASHES_MIN)
        .then(|| format!("it has crashed, was killed or has lost power {crashes} times in 24 hours"));
    let is_reported: bool = metrics.problems.set(REPEATED_CRASHES, description, ADVICE);

    async move {
        if is_reported {
            tokio::time::sleep(REPORTED_FOR).await;
            metrics.problems.clear(REPEATED_CRASHES, "");
        }
    }
}

/// Records that a stop was requested, however it ends.
pub(super) async fn on_stop(env: &Env) {
    let dir: PathBuf = env.data_dir.clone();
    let remove = move || std::fs::remove_file(dir.join(FILE)).and_then(|()| durable::sync_dir(&dir));

    if let Err(error) = env.exec.run(Lane::Disk, remove).await {
        tracing::debug!(%error, "failed to delete {FILE}");
    }
}

/// Returns the number of recent crashes, and whether it was saved.
fn record_start(path: &Path, now: i64) -> (usize, io::Result<()>) {
    let mut times: Vec<i64> = Vec::new();
    if let Ok(Some(content)) = durable::read(path, FILE_BYTES_MAX) {
        let earlier: Vec<i64> = serde_json::from_slice(&content).unwrap_or_default();
        let recent = earlier.into_iter().filter(|at| now.abs_diff(*at) < DAY.unsigned_abs());
        times.extend([now].into_iter().chain(recent).take(CRASHES_MAX));
    }

    let content = serde_json::to_vec(&times).map_err(io::Error::other);
    (times.len(), content.and_then(|content| durable::replace(path, &content)))
}

#[cfg(test)]
mod tests {
    use grapevine_ruler::problems::HOUR;

    use super::record_start;

    #[test]
    fn only_the_crashes_of_the_last_day_count_and_a_damaged_file_is_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("running.json");
        let crashes_at = |hour: i64| record_start(&path, hour * HOUR).0;

        assert_eq!([0, 1, 2, 3, 26, 100].map(crashes_at), [0, 1, 2, 3, 2, 1]);

        std::fs::write(&path, b"\0\0").unwrap();
        assert_eq!(crashes_at(101), 1);
    }
}
