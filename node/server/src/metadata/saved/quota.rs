//! Limits on the entries of a store, and on the tombstones of deleted ones.

use std::collections::BTreeMap;

use super::{Entries, Entry, Name};

/// The number and the total size of one tenant's entries.
pub(crate) const TENANT_ENTRIES_MAX: usize = 5_000;
pub(crate) const TENANT_BYTES_MAX: usize = 4 << 20;
/// The entries of all tenants: with the tombstones, they must fit one file and one exchange between nodes.
const ALL_ENTRIES_MAX: usize = 80_000;
const ALL_BYTES_MAX: usize = 96 << 20;
/// Half of those limits is reserved for the first entries of each tenant, up to this number.
const RESERVED_ENTRIES: usize = 50;
/// The tombstones of one tenant, and of all. A node that was down for more deletions may restore a deleted entry.
pub(crate) const TOMBSTONES_MAX: usize = 1_000;
const ALL_TOMBSTONES_MAX: usize = 10_000;

/// An upper bound on the size of an entry in the file.
pub(crate) fn bytes<E: Entry>(name: &Name, entry: &E) -> usize {
    let escaped = |byte: u8| if byte < 0x20 { 6 } else { 1 + usize::from(matches!(byte, b'"' | b'\\')) };
    let texts = [&name.tenant, &name.name, entry.content().unwrap_or_default()];
    E::OVERHEAD_BYTES + texts.into_iter().flat_map(str::bytes).map(escaped).sum::<usize>()
}

/// Whether an entry may be saved under a name. Tombstones do not count.
pub(super) fn has_room<E: Entry>(known: &Entries<E>, name: &Name, entry: &E) -> bool {
    let (size, is_live) = (bytes(name, entry), |entry: &E| entry.content().is_some());
    if !is_live(entry) || known.get(name).is_some_and(|old| is_live(old) && size <= bytes(name, old)) {
        return true;
    }
    let (mut own, mut all) = ((1, size), (1, size));
    for (other, entry) in known.iter().filter(|(other, entry)| *other != name && is_live(entry)) {
        let size = bytes(other, entry);
        all = (all.0 + 1, all.1 + size);
        if other.tenant == name.tenant {
            own = (own.0 + 1, own.1 + size);
        }
    }
    let divisor = if own.0 <= RESERVED_ENTRIES { 1 } else { 2 };
    let fits_tenant = own.0 <= TENANT_ENTRIES_MAX && own.1 <= TENANT_BYTES_MAX;
    fits_tenant && all.0 <= ALL_ENTRIES_MAX / divisor && all.1 <= ALL_BYTES_MAX / divisor
}

/// Whether entries that other nodes accepted can be stored. Concurrent saves may exceed a quota, so there is slack.
pub(super) fn can_store<E: Entry>(known: &Entries<E>) -> bool {
    known.iter().map(|(name, entry)| bytes(name, entry)).sum::<usize>() <= ALL_BYTES_MAX / 4 * 5
}

/// Drops the oldest tombstones beyond the limits. All nodes drop the same ones.
pub(super) fn limit_tombstones<E: Entry>(known: &mut Entries<E>) {
    let deleted = known.iter().filter_map(|(name, entry)| Some((entry.deleted_at()?, name.clone())));
    let mut deleted: Vec<(i64, Name)> = deleted.collect();
    deleted.sort_unstable();
    let (mut counts, mut total) = (BTreeMap::<&str, usize>::new(), 0);
    for (_, name) in deleted.iter().rev() {
        let count = counts.entry(&name.tenant).or_default();
        if *count < TOMBSTONES_MAX && total < ALL_TOMBSTONES_MAX {
            *count += 1;
            total += 1;
        } else {
            known.remove(name);
        }
    }
}
