//! Records the tenants to whose day a delete request was applied. Their older packs still contain the deleted lines,
//! and must not be used to recover a replacement.
//!
//! The records are stored in the table `meta`, by tenant name.

use crate::index::IndexError;
use crate::index::day::DayIndex;

/// The key prefix before the name of a tenant.
pub(super) const ERASED_PREFIX: &[u8] = b"erased/";

impl DayIndex {
    /// Records that a delete request was applied to a tenant's packs of this day.
    ///
    /// # Errors
    /// The index cannot be read or written.
    pub fn note_erased(&self, tenant: &str) -> Result<(), IndexError> {
        if self.was_erased(tenant)? {
            return Ok(());
        }
        self.env.write(|tables, txn| Ok(tables.meta.put(txn, &key(tenant), &[])?))
    }

    /// Whether a delete request was ever applied, even in part, to a tenant's packs of this day.
    ///
    /// # Errors
    /// The index cannot be read.
    pub fn was_erased(&self, tenant: &str) -> Result<bool, IndexError> {
        self.env.read(|tables, txn| Ok(tables.meta.get(txn, &key(tenant))?.is_some()))
    }
}

fn key(tenant: &str) -> Vec<u8> {
    [ERASED_PREFIX, tenant.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use crate::index::Index;
    use crate::index::tests::{DAY, OPTIONS};

    #[test]
    fn a_day_remembers_whose_lines_were_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let erased = |note: &[&str]| {
            let index = Index::open(dir.path(), OPTIONS).unwrap();
            let day = index.day_or_create(DAY).unwrap();
            note.iter().for_each(|tenant| day.note_erased(tenant).unwrap());
            ["a", "b", ""].map(|tenant| day.was_erased(tenant).unwrap())
        };
        assert_eq!(erased(&[]), [false; 3]);
        assert_eq!(erased(&["a", "a"]), [true, false, false]);
        assert_eq!(erased(&[]), [true, false, false], "after a restart");
    }
}
