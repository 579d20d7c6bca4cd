//! Stores several files at once.

use std::path::PathBuf;

use grapevine_macros::compile_once;

use super::error::{invalid, of_file};
use super::{ChunkStore, StoreError, directory};

impl ChunkStore {
    /// Like [`Self::put_file`] for pairs of a key and a file that is already synced.
    ///
    /// # Errors
    /// A file cannot be stored. Others may have been stored, but not durably.
    #[compile_once]
    pub async fn put_synced_files(&self, files: &[(String, PathBuf)]) -> Result<(), StoreError> {
        let Some((first, _)) = files.first() else { return Ok(()) };
        let Some(root) = &self.inner.directory else {
            for (key, file) in files {
                self.put_file(key, file).await?;
            }
            return Ok(());
        };

        let attempt = || async {
            let mut paths = Vec::new();
            let mut bytes = 0;
            for (key, file) in files {
                if !file.is_file() {
                    return Err(invalid(format!("`{}` is not a file", file.display())));
                }
                bytes += file.metadata().map_err(of_file)?.len();
                paths.push((root.path(&self.key(key)?)?, file.clone()));
            }

            self.ensure_not_empty().await?;
            let shared = self.shared_root();
            let put = move |_| {
                directory::put_synced(&paths)?;
                if let Some(root) = shared {
                    paths.iter().for_each(|(target, _)| directory::share(&root, target));
                }
                Ok(())
            };
            self.change_directory(&self.key(first)?, bytes, put).await
        };
        self.attempts("put", first, attempt).await
    }
}
