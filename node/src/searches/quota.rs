//! Limits on saved searches, and on the tombstones of deleted ones.

use std::collections::BTreeMap;

use super::{Kept, Known, Name, SEARCHES_MAX};

/// The total size of one tenant's searches.
pub(super) const TENANT_BYTES_MAX: usize = 4 << 20;
/// The searches of all tenants: with the tombstones, they must fit one file and one exchange between nodes.
const ALL_SEARCHES_MAX: usize = 80_000;
const ALL_BYTES_MAX: usize = 96 << 20;
/// Half of those limits is reserved for the first searches of each tenant, up to this number.
const RESERVED_SEARCHES: usize = 50;
/// The tombstones of one tenant, and of all. A node that was down for more deletions may restore a deleted search.
const TOMBSTONES_MAX: usize = 1_000;
const ALL_TOMBSTONES_MAX: usize = 10_000;

/// An upper bound on the size of a search in the file.
fn bytes(name: &Name, search: &str) -> usize {
    let escaped = |byte: u8| if byte < 0x20 { 6 } else { 1 + usize::from(matches!(byte, b'"' | b'\\')) };
    100 + [&name.tenant, &name.name, search].into_iter().flat_map(str::bytes).map(escaped).sum::<usize>()
}

/// Whether a search may be saved under a name. Only searches that are not deleted count.
pub(super) fn has_room(known: &Known, name: &Name, search: &str) -> bool {
    let size = bytes(name, search);
    if known.get(name).and_then(|kept| kept.search.as_deref()).is_some_and(|old| size <= bytes(name, old)) {
        return true;
    }
    let (mut own, mut all) = ((1, size), (1, size));
    for (other, Kept { search, .. }) in known.iter().filter(|(other, _)| *other != name) {
        let Some(size) = search.as_deref().map(|search| bytes(other, search)) else { continue };
        all = (all.0 + 1, all.1 + size);
        if other.tenant == name.tenant {
            own = (own.0 + 1, own.1 + size);
        }
    }
    let divisor = if own.0 <= RESERVED_SEARCHES { 1 } else { 2 };
    let fits_tenant = own.0 <= SEARCHES_MAX && own.1 <= TENANT_BYTES_MAX;
    fits_tenant && all.0 <= ALL_SEARCHES_MAX / divisor && all.1 <= ALL_BYTES_MAX / divisor
}

/// Whether searches that other nodes accepted can be stored. Concurrent saves may exceed a quota, so there is slack.
pub(super) fn can_store(known: &Known) -> bool {
    let sizes = known.iter().map(|(name, kept)| bytes(name, kept.search.as_deref().unwrap_or_default()));
    sizes.sum::<usize>() <= ALL_BYTES_MAX / 4 * 5
}

/// Drops the oldest tombstones beyond the limits. All nodes drop the same ones.
pub(super) fn limit_tombstones(known: &mut Known) {
    let deleted = known.iter().filter(|(_, kept)| kept.search.is_none());
    let mut deleted: Vec<(i64, Name)> = deleted.map(|(name, kept)| (kept.at, name.clone())).collect();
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

#[cfg(test)]
mod tests {
    use super::{Kept, Name, SEARCHES_MAX, TOMBSTONES_MAX};
    use crate::testbed::{SECOND, Testbed};

    const NOW: i64 = 1_700_000_000 * SECOND;

    fn name(tenant: &str, number: usize) -> Name {
        Name { tenant: tenant.into(), name: number.to_string() }
    }

    #[tokio::test]
    async fn only_a_tenants_own_live_searches_count_toward_its_quota() {
        let bed = Testbed::new(NOW, &[]).await;
        let searches = &bed.node.searches;
        let entry = |n: usize| {
            let search = (n < SEARCHES_MAX).then(|| "q=x".to_owned());
            (name("a", n), Kept { at: NOW - n as i64, search })
        };
        searches.learn((0..2 * SEARCHES_MAX).map(entry).collect()).await.unwrap();
        let known = searches.known();
        assert_eq!(known.len(), SEARCHES_MAX + TOMBSTONES_MAX);
        assert!(known.contains_key(&name("a", SEARCHES_MAX)), "the newest tombstone is kept");
        let save =
            async |tenant, number| searches.set(name(tenant, number), Some("q=new".into())).await.is_ok();
        assert_eq!([save("a", 99_999).await, save("a", 1).await, save("b", 1).await], [false, true, true]);
        searches.set(name("a", 2), None).await.unwrap();
        assert_eq!([save("a", 99_999).await, save("a", 2).await], [true, false]);
    }
}
