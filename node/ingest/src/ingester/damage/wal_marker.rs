//! An empty file outside the WAL directory which shows that the directory may hold unflushed entries. Without it, a lost
//! directory would look like that of a new node.

use std::io::ErrorKind;
use std::path::Path;

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_storage::durable;

const FILE: &str = "wal.active";

/// Whether the WAL directory has disappeared although it may have held entries.
pub(super) fn is_directory_lost(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists() && !data_dir.join("wal").exists()
}

/// Records whether the WAL may hold unflushed entries. A failure is only logged, because a node must start on a full disk.
pub async fn set_active(env: &Env, is_active: bool) {
    let path = env.data_dir.join(FILE);
    let change = move || match is_active {
        true if path.exists() => Ok(()),
        true => durable::replace(&path, b""),
        false => std::fs::remove_file(&path),
    };
    if let Err(error) = env.exec.run(Lane::Disk, change).await
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, "failed to update {FILE}");
    }
}
