//! The pack catalog: what a day's index records about packs beyond their contents.
//!
//! An indexed pack has a [`PackRecord`](super::PackRecord), whose state says whether it is spooled or uploaded. The records
//! of this module are in the table `meta`. No pack contains them, so a rebuild cannot recover them from the chunk store.
//!
//! | module | records |
//! | --- | --- |
//! | `tombstones` | packs that were replaced or deleted, and must not be indexed again |
//! | `missing_packs` | packs that another node announced but that cannot be found |
//! | `moved_packs` | packs that were split, or released to other nodes |
//! | `recovery_attempts` | attempts to rebuild a lost compacted pack from its source packs |
//! | `erased_tenants` | tenants to whose day a delete request was applied |
//! | `orphans` | objects that are named like a pack but are not one |
//!
//! `tombstone_file` keeps a second copy of all but the orphans and the moved packs.
//! `status` derives one status for each pack from the records.

mod erased_tenants;
pub(super) mod late_tombstones;
pub(super) mod missing_packs;
pub(super) mod moved_packs;
pub(super) mod orphans;
pub(super) mod recovery_attempts;
pub(super) mod status;
pub(super) mod tombstone_file;
pub(super) mod tombstones;
