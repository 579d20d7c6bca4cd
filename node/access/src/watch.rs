//! Polls files for changes and reloads them.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use grapevine_base::runtime::exec::{Exec, Lane};

/// How often the files are checked. A removed user keeps access for at most this long.
const INTERVAL: Duration = Duration::from_secs(2);

/// The size and modification time of each file, used to detect changes.
type State = Vec<Option<(u64, SystemTime)>>;

fn state(files: &[PathBuf]) -> State {
    let state = |file: &PathBuf| {
        let meta = std::fs::metadata(file).ok()?;
        Some((meta.len(), meta.modified().ok()?))
    };
    files.iter().map(state).collect()
}

/// Calls `reload` whenever one of the files changes, until the future is dropped. An invalid file is reported once, and
/// is read again after its next change.
pub async fn on_change(
    exec: Exec,
    files: Vec<PathBuf>,
    what: &'static str,
    reload: impl Fn() -> anyhow::Result<()> + Clone + Send + 'static,
) {
    on_change_of(exec, move || files.clone(), what, reload).await;
}

/// Like [`on_change`], for files whose paths can change.
pub async fn on_change_of(
    exec: Exec,
    files: impl Fn() -> Vec<PathBuf>,
    what: &'static str,
    reload: impl Fn() -> anyhow::Result<()> + Clone + Send + 'static,
) {
    let look =
        |exec: Exec, files: Vec<PathBuf>| async move { exec.run(Lane::Disk, move || state(&files)).await };
    let mut known = look(exec.clone(), files()).await;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = look(exec.clone(), files()).await;
        if now == known {
            continue;
        }
        known = now;
        match exec.run(Lane::Disk, reload.clone()).await {
            Ok(()) => tracing::info!(what, "reloaded a changed file"),
            Err(error) => {
                tracing::warn!(
                    what,
                    error = format!("{error:#}"),
                    "failed to reload a changed file; keeping the previous version"
                );
            }
        }
    }
}
