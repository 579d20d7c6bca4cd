//! A custom log format as an entry of the replicated store.

use bincode::{Decode, Encode};
use grapevine_cluster::rpc::methods::FORMATS;
use grapevine_gossip::rpc::Method;
use grapevine_ruler::lww::Deletable;
use serde::{Deserialize, Serialize};

use crate::metadata::saved::{Entry, quota};

/// A definition or its tombstone. In a conflict the greater value wins, which is the later write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedFormat {
    /// When the format was saved or deleted, in nanoseconds.
    pub(super) at: i64,
    /// The TOML text, or `None` if the format was deleted.
    pub(super) definition: Option<String>,
}

/// Why a format cannot be saved or deleted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("{0}")]
    Invalid(String),
    #[error("custom log format not found; list the formats with `grapevine formats list`")]
    NotFound,
    #[error("the limit for log formats is reached ({} MB per tenant); delete some", quota::TENANT_BYTES_MAX >> 20)]
    Full,
    #[error("failed to store the log formats: {0:#}")]
    Storage(#[from] anyhow::Error),
}

impl Deletable for SavedFormat {
    fn deleted_at(&self) -> Option<i64> {
        self.definition.is_none().then_some(self.at)
    }
}

impl Entry for SavedFormat {
    type Error = ChangeError;

    const FILE_NAME: &'static str = "formats.json";
    const SYNC_METHOD: Method = FORMATS;
    const SINGULAR: &'static str = "log format";
    const PLURAL: &'static str = "log formats";
    const OVERHEAD_BYTES: usize = 100;
    const FULL: ChangeError = ChangeError::Full;

    fn time(&self) -> i64 {
        self.at
    }

    fn with_time(self, at: i64) -> Self {
        SavedFormat { at, ..self }
    }

    fn content(&self) -> Option<&str> {
        self.definition.as_deref()
    }
}
