//! Reports stored logs that every account on the host can read, as earlier releases left them without systemd.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::runtime::exec::Lane;
use grapevine_base::shell::quote;
use grapevine_server::node::Node;

const READABLE_LOGS: &str = "readable_logs";
/// The time between two checks. While there is a finding, they are more frequent, so that it ends soon after its fix.
const INTERVALS: [Duration; 2] = [Duration::from_secs(15 * 60), Duration::from_secs(5)];
/// The number of entries of a directory tree that one check looks at.
const ENTRIES_MAX: usize = 2000;

const OTHERS_READ: u32 = 0o004;
const OTHERS_ENTER: u32 = 0o001;

/// Runs until the future is dropped.
pub(super) async fn watch(node: Arc<Node>) {
    let stores = [&node.config.server.chunk_store, &node.config.cold.store];
    let stores = stores.map(|store| PathBuf::from(store.trim_start_matches("file://")));
    let directories: Vec<PathBuf> =
        stores.into_iter().filter(|store| store.is_absolute()).chain([node.env.data_dir.clone()]).collect();

    loop {
        let all: Vec<PathBuf> = directories.clone();
        let open = move || {
            Vec::from_iter(all.iter().filter(|one| is_open(one)).map(|one| quote(&one.to_string_lossy())))
        };
        let open: Vec<String> = node.env.exec.run(Lane::Disk, open).await;

        let description = (!open.is_empty())
            .then(|| format!("every account on this host can read the logs in {}", open.join(" and ")));
        node.metrics.problems.set(READABLE_LOGS, description, &format!("chmod o-rwx {}", open.join(" ")));
        tokio::time::sleep(INTERVALS[usize::from(!open.is_empty())]).await;
    }
}

fn is_open(directory: &Path) -> bool {
    let Ok(directory) = directory.canonicalize() else { return false };
    let can_enter = |path: &Path| path.metadata().is_ok_and(|found| found.mode() & OTHERS_ENTER != 0);

    directory.ancestors().all(can_enter) && has_readable_logs(directory)
}

fn has_readable_logs(top: PathBuf) -> bool {
    let (mut directories, mut seen) = (vec![top], 0_usize);

    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten().take(ENTRIES_MAX - seen) {
            let (path, Ok(found)) = (entry.path(), entry.metadata()) else { continue };
            seen += 1;

            if found.is_dir() && found.mode() & OTHERS_ENTER != 0 {
                directories.push(path);
            } else if found.mode() & OTHERS_READ != 0
                && path.extension().is_some_and(|end| end == "gz" || end == "wal")
            {
                return true;
            }
        }
    }
    false
}
