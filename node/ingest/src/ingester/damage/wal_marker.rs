//! A file outside the WAL directory which shows that the directory may hold unflushed entries. Without it, a lost
//! directory would look like that of a new node.
//!
//! Its content is the name of an empty file inside the directory, which an empty mount point does not have.

use std::io::ErrorKind;
use std::path::Path;

use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_storage::durable;

const FILE: &str = "wal.active";
/// How the name of the file inside the directory starts.
const ID_PREFIX: &str = "directory-";
const ID_BYTES_MAX: u64 = 256;

/// The ID of the WAL directory, if that has disappeared although it may have held entries. Release 0.3.0 left it empty.
pub(super) fn lost_directory(data_dir: &Path) -> Option<String> {
    let path = data_dir.join(FILE);
    let content = durable::read(&path, ID_BYTES_MAX).unwrap_or_else(|_| Some(Vec::new()))?;
    let id = String::from_utf8_lossy(&content).into_owned();

    (!data_dir.join("wal").join(&id).exists()).then_some(id)
}

/// The ID of the WAL directory that is there now.
pub(super) fn directory_id(data_dir: &Path) -> Option<String> {
    let names = std::fs::read_dir(data_dir.join("wal"))
        .ok()?
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with(ID_PREFIX)).min()
}

fn activate(data_dir: &Path, now: i64) -> std::io::Result<()> {
    let id = directory_id(data_dir).unwrap_or_else(|| format!("{ID_PREFIX}{now}"));
    let path = data_dir.join(FILE);
    if durable::read(&path, ID_BYTES_MAX).is_ok_and(|content| content.as_deref() == Some(id.as_bytes()))
        && lost_directory(data_dir).is_none()
    {
        return Ok(());
    }

    let wal = data_dir.join("wal");
    std::fs::File::create(wal.join(&id))?.sync_all()?;
    durable::sync_dir(&wal)?;
    durable::replace(&path, id.as_bytes())
}

/// Records whether the WAL may hold unflushed entries. A failure is only logged, because a node must start on a full disk.
pub async fn set_active(env: &Env, is_active: bool) {
    let dir = env.data_dir.clone();
    let now = env.clock.now();
    let change = move || match is_active {
        true => activate(&dir, now),
        false => std::fs::remove_file(dir.join(FILE)),
    };
    if let Err(error) = env.exec.run(Lane::Disk, change).await
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, "failed to update {FILE}");
    }
}
