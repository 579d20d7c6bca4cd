//! Makes room for new logs by releasing the copies that a node holds for absent nodes, or for nodes without room.
//!
//! Unlike other releases, this lowers the number of copies. The replicas that have the pack still confirm theirs.

use std::sync::Arc;

use anyhow::Result;
use grapevine_base::runtime::exec::Lane;
use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::index::Day;
use grapevine_storage::stream::StreamId;

use super::release::Releaser;
use crate::metadata::nodes::WaitingCopies;
use crate::packs::room;
use crate::packs::storage::streams_of;
use crate::replication::pack_sync::layout::ForeignPack;
use crate::replication::placement::Placement;

impl Releaser {
    /// Releases about this many bytes, oldest first.
    pub(super) async fn release_temporary(&self, placement: &Arc<Placement>, mut bytes: u64) -> Result<()> {
        // A running sync may wait for this worker to split packs. Eviction repeats its request.
        let Ok(_no_retry) = self.sync.retrying.try_lock() else { return Ok(()) };
        let exec = &self.storage.env.exec;
        let storage = self.storage.clone();
        let own = self.sync.admission.holding().own();

        for (index, temporary) in exec.run(Lane::Disk, move || room::temporary(&storage, &own)).await? {
            for &id in &temporary.packs {
                if bytes == 0 {
                    return Ok(());
                }
                let day = index.clone();
                let look = move || {
                    day.read(|snapshot| {
                        Ok((snapshot.pack(id)?, streams_of(snapshot, id)?, snapshot.places(id)?.len()))
                    })
                };
                let (Some(record), streams, chunks) = exec.run(Lane::Disk, look).await? else { continue };

                let owners = self.complete_replicas(placement, index.day(), &streams);
                let is_own = streams.iter().any(|stream| self.sync.admission.holding().own().holds(*stream));
                if owners.is_empty() || is_own || chunks < record.chunks as usize {
                    continue;
                }

                self.sync.admission.holding().limit_former(&TokenRangeSet::of([]));

                // Queries must know of the gap before it exists.
                if streams.iter().any(|stream| placement.kept().holds(*stream)) {
                    self.sync.admission.holding().defer(index.day(), record.bytes, placement.kept());
                }
                bytes = bytes.saturating_sub(
                    self.release(&index, &[ForeignPack { id, record, owners }], placement).await?,
                );
            }
        }
        Ok(())
    }

    /// The other live replicas of all these streams that have room for them.
    fn complete_replicas(&self, placement: &Placement, day: Day, streams: &[StreamId]) -> Vec<NodeId> {
        let members = self.sync.owners.placements.members();
        let is_complete = |node: &NodeId| {
            let waiting = members
                .records
                .get(node)
                .map(|record| &record.waiting)
                .filter(|waiting| waiting.days.contains(&day.0));
            let lacking = waiting.map_or_else(|| TokenRangeSet::of([]), WaitingCopies::ranges);
            !streams.is_empty()
                && streams.iter().all(|stream| placement.owns(node, *stream) && !lacking.holds(*stream))
        };
        placement.live_peers().map(|peer| peer.id.clone()).filter(is_complete).collect()
    }
}
