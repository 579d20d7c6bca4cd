//! Reads and writes the JSON files in which the damage registry and the scrub keep their state.

use std::io;
use std::path::Path;

use grapevine_base::state_file::{self, StateError};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Maximum size of a file. The list of damaged packs stays well below it.
const BYTES_MAX: u64 = 32 << 20;

/// Reads a file. Returns `None` if it does not exist.
pub fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, StateError> {
    state_file::load(path, BYTES_MAX, |bytes| Ok(serde_json::from_slice(bytes)?))
}

/// Like [`load`], for a file that belongs to another process. It changes nothing on the disk.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, StateError> {
    state_file::read(path, BYTES_MAX, |bytes| Ok(serde_json::from_slice(bytes)?))
}

/// Replaces a file durably.
pub fn save(path: &Path, content: &impl Serialize) -> io::Result<()> {
    state_file::write(path, &serde_json::to_vec(content)?)
}
