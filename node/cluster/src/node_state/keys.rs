//! Stores the state of key rotations in `keys.json`, which does not exist before the first one.
//!
//! The active key stays in the file `key`, where releases without key rotation read it.

use std::path::{Path, PathBuf};

use grapevine_gossip::identity::{ClusterKey, KeySet};
use serde::{Deserialize, Serialize};

use super::files::{self, FileError};
use super::{VERSION, write_key};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KeysFile {
    version: u32,
    /// All trusted keys during a rotation, and otherwise none.
    trusted: Vec<String>,
    retired: Vec<u64>,
}

/// Reads the keys that accompany the active one.
pub(super) fn read(dir: &Path, active: ClusterKey) -> Result<KeySet, FileError> {
    let Some(file) = files::read_json::<KeysFile>(&path(dir))? else { return Ok(KeySet::new(active)) };
    let damaged = |reason: String| FileError::Damaged { path: path(dir), reason };
    if file.version != VERSION {
        return Err(damaged(format!("unsupported version `{}`", file.version)));
    }
    let trusted: Result<Vec<ClusterKey>, _> = file.trusted.iter().map(|text| text.parse()).collect();
    let trusted = trusted.map_err(|_| damaged("it contains an invalid key".to_owned()))?;
    Ok(KeySet::from_parts(active, trusted, file.retired))
}

/// Stores the keys. The active key is written last, so a crash leaves the former one active and the step can be repeated.
pub(super) fn write(dir: &Path, keys: &KeySet, former: &ClusterKey) -> Result<(), FileError> {
    let trusted = keys.trusted().iter().filter(|_| keys.is_rotating()).map(ClusterKey::expose).collect();
    files::write_json(&path(dir), &KeysFile { version: VERSION, trusted, retired: keys.retired().to_vec() })?;
    if keys.active() == former { Ok(()) } else { write_key(dir, keys.active()) }
}

/// Stores the key of a directory that has none, and drops the keys of any earlier membership.
pub(super) fn write_first(dir: &Path, key: &ClusterKey) -> Result<(), FileError> {
    if path(dir).exists() {
        write(dir, &KeySet::new(key.clone()), key)?;
    }
    write_key(dir, key)
}

fn path(dir: &Path) -> PathBuf {
    dir.join("keys.json")
}
