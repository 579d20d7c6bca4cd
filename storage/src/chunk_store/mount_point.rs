//! Recognizes the empty directory that takes the place of a store whose volume is not mounted.
//!
//! Objects that are written there disappear with the mount, and those that are absent there are not lost.

use std::sync::PoisonError;

use grapevine_macros::compile_once;

use super::ChunkStore;
use super::error::{ErrorKind, Failure, StoreError};
use crate::error_text::STORE_EMPTY;

#[derive(Debug, thiserror::Error)]
#[error("{STORE_EMPTY}; if its data is lost, run `grapevine store claim`")]
pub(super) struct EmptyStore;

impl StoreError {
    /// Whether the store is unavailable because of [`ChunkStore::expect_marker`].
    pub fn is_empty_store(&self) -> bool {
        self.source.is::<EmptyStore>()
    }
}

impl ChunkStore {
    /// Makes the store unavailable while its root has neither this marker, nor another one, nor a folder. The names of
    /// markers start with `@`.
    pub fn expect_marker(&self, marker: Option<&'static str>) {
        *self.inner.marker.lock().unwrap_or_else(PoisonError::into_inner) = marker;
    }

    #[compile_once]
    pub(super) async fn ensure_not_empty(&self) -> Result<(), Failure> {
        let marker = *self.inner.marker.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(marker) = marker else { return Ok(()) };
        match self.size(&self.key(marker)?).await {
            Err((ErrorKind::NotFound, _)) => {}
            found => return found.map(drop),
        }

        let root = match self.bounded(self.inner.store.list_with_delimiter(Some(&self.key("")?))).await {
            // It has a file with a name that no key can have.
            Err((ErrorKind::Invalid, _)) => return Ok(()),
            root => root?,
        };
        let has_marker =
            root.objects.iter().any(|object| self.without_prefix(&object.location).starts_with('@'));
        let has_folder =
            root.common_prefixes.iter().any(|folder| self.without_prefix(folder) != "lost+found");
        if has_marker || has_folder { Ok(()) } else { Err((ErrorKind::Unavailable, EmptyStore.into())) }
    }
}
