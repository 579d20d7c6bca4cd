//! Records the stores that a data directory has inherited, because it was copied or restored from a backup.

use std::collections::BTreeSet;

use grapevine_base::state_file::StateFile;
use serde::{Deserialize, Serialize};

pub(crate) const ORIGIN: StateFile<Origin> = StateFile::json("stores.origin", 1 << 20);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The identity of the data directory at the last start.
    pub(crate) identity: u64,
    /// Its path and creation time, which release 0.4.0 did not record.
    #[serde(default)]
    pub(crate) place: Option<u64>,
    /// The names of the stores that the directory has used under another identity.
    pub(crate) inherited: BTreeSet<String>,
}

impl Origin {
    /// The identity of a new data directory that was restored beside stores in use. It inherits them at its first start.
    pub(crate) const RESTORED: u64 = u64::MAX;
}
