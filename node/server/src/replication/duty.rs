//! Gives the ingester its role for each stream in a cluster.

use std::sync::Arc;

use grapevine_ingest::ingester::duty::Duty;
use grapevine_storage::index::{Day, PackId};
use grapevine_storage::stream::StreamId;

use super::current_placement::Placements;
use super::pack_sync::pending::Pending;

/// The ingester's role in a cluster: it flushes the streams of which the node is the primary, and has their
/// packs announced.
#[derive(Debug)]
pub(crate) struct OwnersDuty {
    /// The stream placement.
    pub placement: Arc<Placements>,
    /// The pending pack announcements.
    pub announcing: Arc<Pending>,
}

impl Duty for OwnersDuty {
    fn packs(&self, stream: StreamId) -> bool {
        let (placement, full) = (self.placement.now(), self.placement.members().relieved_of_flushing());
        // A primary with a full disk rejects new entries, so the next replica flushes them.
        let substitute =
            || placement.owners(stream).find(|owner| placement.is_live(owner) && !full.contains(*owner));
        placement.primary(stream).is_some_and(|primary| {
            primary == placement.me() || full.contains(primary) && substitute() == Some(placement.me())
        })
    }

    fn replica_set(&self, stream: StreamId) -> u64 {
        let placement = self.placement.now();
        if self.placement.divides_packs(&placement) { placement.replica_set(stream) } else { 0 }
    }

    fn names_pushes(&self) -> bool {
        true
    }

    fn on_packed(&self, day: Day, pack: PackId) {
        self.announcing.on_packed(day, pack);
    }

    fn on_shipped(&self, day: Day, pack: PackId) {
        self.announcing.on_shipped(day, pack);
    }
}
