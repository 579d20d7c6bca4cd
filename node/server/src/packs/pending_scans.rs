//! Tracks the pending scan of each store outside the data directory. It does no I/O.
//!
//! This only schedules work. Whether queries warn is a property of the index, which covers all stores: it may lack whole days
//! (`Index::is_unsure`) or single packs (`Index::is_search_due`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use grapevine_base::runtime::exec::lock;
use tokio::sync::Notify;

/// A store without an entry is due for a scan, as all are at the start: unreachable nodes may have written to them. A store
/// moves from `Changed` to due to `Done`, and a change resets any state to `Changed`.
///
/// **Invariant.** A scan never clears `Changed`, because it may have read the former volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scan {
    /// Another volume may have taken the store's place, so its days must be listed again.
    Changed,
    Done,
}

/// The state of each store, by its name.
#[derive(Debug, Default)]
pub(crate) struct PendingScans {
    states: Mutex<BTreeMap<String, Scan>>,
    changed: Notify,
}

impl PendingScans {
    pub(crate) fn on_changed(&self, store: &str) {
        lock(&self.states).insert(store.to_owned(), Scan::Changed);
        self.changed.notify_one();
    }

    /// Waits for a change. If an outage begins before its store has been listed, queries must warn.
    pub(crate) async fn await_change(&self) {
        self.changed.notified().await;
    }

    /// Returns the changed stores, whose days the caller must list.
    pub(crate) fn take_changed(&self) -> BTreeSet<String> {
        lock(&self.states).extract_if(.., |_, scan| *scan == Scan::Changed).map(|(store, _)| store).collect()
    }

    pub(crate) fn on_scanned(&self, store: &str) {
        lock(&self.states).entry(store.to_owned()).or_insert(Scan::Done);
    }

    pub(crate) fn is_pending(&self, store: &str) -> bool {
        lock(&self.states).get(store) != Some(&Scan::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::PendingScans;

    #[test]
    fn a_change_is_reported_once_even_if_a_scan_ends_first() {
        let scans = PendingScans::default();
        assert!(scans.is_pending("a"));

        scans.on_scanned("a");
        scans.on_changed("b");
        scans.on_scanned("b");
        assert_eq!(Vec::from_iter(scans.take_changed()), ["b"]);
        assert!(scans.take_changed().is_empty());
        assert!(!scans.is_pending("a") && scans.is_pending("b"));

        scans.on_scanned("b");
        scans.on_changed("a");
        assert!(scans.is_pending("a") && !scans.is_pending("b"));
    }
}
