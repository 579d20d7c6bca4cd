//! The queue of pending pack announcements and pack requests.
//!
//! A pack is announced once it is in the chunk store, or after it has waited for upload for some time. The
//! announcement is retried until every affected node has acknowledged it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use grapevine_base::runtime::exec::lock;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::{Day, PackId};
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a pack may wait for upload before it is announced anyway. The replicas then fetch it from this node.
const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(20);
/// Maximum number of queued announcements. Beyond it the oldest are dropped, and anti-entropy finds those packs.
const PENDING_MAX: usize = 4096;

/// The pending announcements and requests.
#[derive(Debug, Default)]
pub struct Pending {
    packs: Mutex<BTreeMap<(Day, PackId), Waiting>>,
    /// The packs that were deleted without a replacement.
    deleted: Mutex<Vec<(Day, PackId)>>,
    /// Days whose pack lists must be requested from the other nodes.
    queued_days: Mutex<BTreeSet<Day>>,
    /// Packs that are missing from this node's chunk store, and that other nodes may have.
    missing_packs: Mutex<BTreeSet<String>>,
    wake: Notify,
}

#[derive(Clone, Debug, Default)]
struct Waiting {
    /// When the pack may be announced even if it is not uploaded. `None` once it is uploaded.
    not_before: Option<Instant>,
    acknowledged_by: BTreeSet<NodeId>,
    /// The nodes that needed the pack at the last attempt. A node that gains its streams later finds it through pack sync.
    recipients: Option<BTreeSet<NodeId>>,
    /// Whether the pack has replaced others since the last attempt began.
    is_outdated: bool,
}

impl Pending {
    /// Queues the announcement of a pack that is durable on this node.
    pub fn on_packed(&self, day: Day, pack: PackId) {
        let waiting = Waiting { not_before: Some(Instant::now() + UPLOAD_WAIT_MAX), ..Waiting::default() };
        let mut packs = lock(&self.packs);
        packs.entry((day, pack)).or_insert(waiting);
        while packs.len() > PENDING_MAX {
            packs.pop_first();
        }
    }

    /// The same for the result of a rewrite. It can equal a pack that is being announced, which now replaces more.
    pub(crate) fn on_replaced(&self, day: Day, by: PackId) {
        lock(&self.packs).entry((day, by)).and_modify(|waiting| {
            *waiting = Waiting { not_before: waiting.not_before, is_outdated: true, ..Waiting::default() };
        });
        self.on_packed(day, by);
    }

    /// Makes the announcement of an uploaded pack due. Packs that came from other nodes are not queued, and are
    /// ignored.
    pub fn on_shipped(&self, day: Day, pack: PackId) {
        if let Some(waiting) = lock(&self.packs).get_mut(&(day, pack)) {
            waiting.not_before = None;
            self.wake.notify_one();
        }
    }

    /// Makes all announcements due, including those that wait for an upload.
    pub(crate) fn announce_now(&self) {
        for waiting in lock(&self.packs).values_mut() {
            waiting.not_before = waiting.not_before.map(|_| Instant::now());
        }
        self.wake.notify_one();
    }

    /// Queues the announcement of a pack that was deleted without a replacement.
    pub(crate) fn on_deleted(&self, day: Day, pack: PackId) {
        let mut deleted = lock(&self.deleted);
        if deleted.len() < PENDING_MAX {
            deleted.push((day, pack));
        }
        self.wake.notify_one();
    }

    /// Removes and returns the deleted packs that are queued.
    pub(super) fn take_deleted(&self) -> Vec<(Day, PackId)> {
        std::mem::take(&mut *lock(&self.deleted))
    }

    /// Queues a pack sync of a day for which this node may have missed announcements.
    pub(crate) fn ask_about(&self, day: Day) {
        lock(&self.queued_days).insert(day);
    }

    /// Removes and returns the days that are queued for pack sync.
    pub(crate) fn take_queued_days(&self) -> BTreeSet<Day> {
        std::mem::take(&mut *lock(&self.queued_days))
    }

    /// Begins an attempt. Returns the announcements that are due, each with the nodes that have acknowledged it.
    pub(crate) fn due(&self, now: Instant) -> Vec<((Day, PackId), BTreeSet<NodeId>)> {
        let mut packs = lock(&self.packs);
        packs.values_mut().for_each(|waiting| waiting.is_outdated = false);

        let due = packs.iter().filter(|(_, waiting)| waiting.not_before.is_none_or(|at| at <= now));
        due.map(|(key, waiting)| (*key, waiting.acknowledged_by.clone())).collect()
    }

    /// The days with announcements that a node needs and has not acknowledged.
    pub(crate) fn unheard_by(&self, member: &NodeId) -> BTreeSet<Day> {
        let packs = lock(&self.packs);
        packs
            .iter()
            .filter(|(_, waiting)| !waiting.acknowledged_by.contains(member))
            .filter(|(_, waiting)| waiting.recipients.as_ref().is_none_or(|nodes| nodes.contains(member)))
            .map(|((day, _), _)| *day)
            .collect()
    }

    /// Records acknowledgements. The announcement is removed once all recipients have it and the pack is uploaded.
    /// `is_shipped` is the pack's state in the index, which is needed because an upload can finish before the pack is
    /// queued here.
    pub(crate) fn on_acknowledged(
        &self,
        pack: (Day, PackId),
        is_shipped: bool,
        told: BTreeSet<NodeId>,
        recipients: BTreeSet<NodeId>,
    ) {
        let mut packs = lock(&self.packs);
        let Some(waiting) = packs.get_mut(&pack).filter(|waiting| !waiting.is_outdated) else { return };
        waiting.acknowledged_by.extend(told);
        waiting.not_before.take_if(|_| is_shipped);
        if waiting.recipients.insert(recipients).is_subset(&waiting.acknowledged_by)
            && waiting.not_before.is_none()
        {
            packs.remove(&pack);
        }
    }

    /// Whether a node has yet to acknowledge the announcement of a pack.
    pub(crate) fn contains(&self, day: Day, pack: PackId) -> bool {
        lock(&self.packs).contains_key(&(day, pack))
    }

    /// Whether the first attempt to announce a pack has not ended yet.
    pub(crate) fn is_untried(&self, day: Day, pack: PackId) -> bool {
        lock(&self.packs).get(&(day, pack)).is_some_and(|waiting| waiting.recipients.is_none())
    }

    /// Removes the announcement of a pack.
    pub(crate) fn forget(&self, day: Day, pack: PackId) {
        lock(&self.packs).remove(&(day, pack));
    }

    /// Queues packs that are missing from this node's chunk store, to be requested from the other nodes.
    pub fn seek(&self, object_keys: impl IntoIterator<Item = String>) {
        lock(&self.missing_packs).extend(object_keys);
    }

    /// Removes and returns the packs that must be requested from the other nodes.
    pub(crate) fn take_missing_packs(&self) -> BTreeSet<String> {
        std::mem::take(&mut *lock(&self.missing_packs))
    }

    /// Waits until there is something to announce.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// The number of pending announcements.
    pub fn len(&self) -> usize {
        lock(&self.packs).len()
    }

    /// Whether no announcement is pending.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use grapevine_gossip::ring::NodeId;
    use grapevine_storage::index::{Day, PackId};
    use tokio::time::Instant;

    use super::{Pending, UPLOAD_WAIT_MAX};

    const PACK: (Day, PackId) = (Day(1), PackId(7));

    fn acknowledge_all(pending: &Pending, is_shipped: bool) {
        let told: BTreeSet<NodeId> = ["a".parse().unwrap()].into();
        pending.on_acknowledged(PACK, is_shipped, told.clone(), told);
    }

    #[test]
    fn a_pack_is_pending_until_all_nodes_acknowledge_it_and_it_is_uploaded() {
        let pending = Pending::default();
        pending.on_packed(PACK.0, PACK.1);
        assert_eq!(pending.due(Instant::now()).len(), 0, "it is not in the store yet");
        assert_eq!(pending.due(Instant::now() + UPLOAD_WAIT_MAX).len(), 1);
        acknowledge_all(&pending, false);
        assert_eq!(pending.len(), 1, "others may have to fetch it from here");
        pending.on_shipped(PACK.0, PACK.1);
        assert_eq!(pending.due(Instant::now()).len(), 1);
        acknowledge_all(&pending, false);
        assert!(pending.is_empty());
    }

    #[test]
    fn a_pack_that_replaces_another_during_its_announcement_is_announced_again() {
        let pending = Pending::default();
        pending.on_replaced(PACK.0, PACK.1);
        pending.on_shipped(PACK.0, PACK.1);
        let first = pending.due(Instant::now());

        pending.on_replaced(PACK.0, PACK.1);
        acknowledge_all(&pending, true);
        assert_eq!(pending.due(Instant::now()), first);

        acknowledge_all(&pending, true);
        assert!(pending.is_empty());
    }

    #[test]
    fn a_pack_uploaded_before_it_was_registered_does_not_stay_pending() {
        let pending = Pending::default();
        pending.on_shipped(PACK.0, PACK.1);
        pending.on_packed(PACK.0, PACK.1);
        acknowledge_all(&pending, true);
        assert!(pending.is_empty());
    }

    #[test]
    fn a_pack_that_waits_for_a_stopped_node_concerns_no_other() {
        let [up, down, other]: [NodeId; 3] = ["up", "down", "other"].map(|name| name.parse().unwrap());
        let pending = Pending::default();
        pending.on_packed(PACK.0, PACK.1);
        assert_eq!(pending.unheard_by(&other).len(), 1);

        pending.on_acknowledged(PACK, true, [up.clone()].into(), [up.clone(), down.clone()].into());
        assert_eq!([up, down, other].map(|node| pending.unheard_by(&node).len()), [0, 1, 0]);
    }
}
