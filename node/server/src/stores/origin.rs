//! Detects a copy of a data directory, which must not move the packs out of the stores of the original.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use anyhow::{Result, bail};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::known::{Address, KnownStores};
use crate::packs::origin::{ORIGIN, Origin};

/// Numbers that differ in most copies of a data directory. Equal numbers prove nothing, so the stores are stamped too.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identity {
    /// Of the inode and the machine ID.
    pub(super) inode: u64,
    /// Of the path and the creation time. The roots of all volumes have the same inode, and a snapshot keeps the time.
    pub(super) place: u64,
}

impl Identity {
    pub(super) fn of(data_dir: &Path) -> Result<Self> {
        // Most containers have no machine ID, and some file systems have no creation time.
        let machine = std::fs::read("/etc/machine-id").unwrap_or_default();
        let metadata = std::fs::metadata(data_dir)?;
        let created = metadata.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let path = data_dir.canonicalize()?;

        Ok(Identity {
            inode: xxh3_64_with_seed(&machine, metadata.ino()),
            place: xxh3_64_with_seed(
                path.as_os_str().as_bytes(),
                created.unwrap_or_default().as_nanos() as u64,
            ),
        })
    }

    fn matches(self, origin: &Origin) -> bool {
        origin.identity == self.inode && origin.place.is_none_or(|place| place == self.place)
    }
}

/// Fails if the node would empty a store that it has inherited. `before` has the stores of the last start.
pub(super) fn check(dir: &Path, identity: Identity, before: &KnownStores, now: &KnownStores) -> Result<()> {
    let (recorded, in_use) = (ORIGIN.load_blocking(dir)?, external(now, dir));
    let mut inherited = match &recorded {
        None if in_use.is_empty() => return Ok(()),
        None => BTreeSet::new(),
        Some(origin) if identity.matches(origin) => origin.inherited.clone(),
        Some(origin) if origin.identity == Origin::RESTORED => in_use.clone(),
        Some(_) => external(before, dir),
    };
    inherited.retain(|name| in_use.contains(name));
    let exists = |address: &&Address| !matches!(address, Address::Directory(path) if !path.is_dir());
    let mut emptied = now.previous.iter().filter(exists).map(|address| address.name(dir));
    if let Some(store) = emptied.find(|name| inherited.contains(name)) {
        bail!(
            "the data directory was copied or moved, and this node would empty its previous store `{store}`; if the original \
             is no longer in use, run `rm stores.origin` in the data directory, and otherwise `rm stores.json \
             storage.settings`"
        );
    }
    if !inherited.is_empty() {
        tracing::info!(
            "the data directory was copied, moved or restored; if the original is no longer in use, run `grapevine store \
             claim`, so that this node deletes expired packs"
        );
    }

    let origin = Origin { identity: identity.inode, place: Some(identity.place), inherited };
    // A full disk must not prevent the start. The next start writes the file.
    if recorded.as_ref() != Some(&origin)
        && let Err(error) = ORIGIN.write_blocking(dir, &origin)
    {
        tracing::warn!(%error, "failed to write `stores.origin`");
    }
    Ok(())
}

/// The names of the stores outside the data directory.
fn external(stores: &KnownStores, dir: &Path) -> BTreeSet<String> {
    let all = stores.current.iter().chain(&stores.previous);
    all.filter(|address| **address != Address::Own).map(|address| address.name(dir)).collect()
}

#[cfg(test)]
mod tests {
    use super::{Address, Identity, KnownStores};

    /// All data directories are the roots of their volumes.
    fn check(
        dir: &std::path::Path,
        place: u64,
        before: &KnownStores,
        now: &KnownStores,
    ) -> anyhow::Result<()> {
        super::check(dir, Identity { inode: 2, place }, before, now)
    }

    #[test]
    fn a_copy_empties_an_inherited_store_only_after_a_confirmation() {
        let store = tempfile::tempdir().unwrap();
        let stores = vec![Address::Directory(store.path().to_owned())];
        let using = &KnownStores { current: stores.clone(), ..KnownStores::default() };
        let moving = &KnownStores { current: vec![Address::Own], previous: stores, ..KnownStores::default() };
        // The copy was made before the move, was first started with the former settings, or was made during the move.
        for (identity, last) in [(1, using), (2, using), (1, moving)] {
            let dir = tempfile::tempdir().unwrap();
            check(dir.path(), 1, &KnownStores::default(), using).unwrap();
            check(dir.path(), identity, using, last).unwrap();
            for _ in 0..2 {
                assert!(check(dir.path(), 2, last, moving).unwrap_err().to_string().contains("was copied"));
            }
            std::fs::remove_file(dir.path().join("stores.origin")).unwrap();
            check(dir.path(), 2, last, moving).unwrap();
            check(dir.path(), 2, moving, moving).unwrap();
        }
    }
}
