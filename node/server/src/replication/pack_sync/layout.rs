//! Finds the packs of a day that do not fit the ring: those that must be split, and those that belong to other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_gossip::ring::{NodeId, RingHash};
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Day, DayIndex, IndexError, PackId, PackRecord};
use tokio::sync::Notify;

use super::origins::Origins;
use crate::packs::storage::{DayCache, streams_of};
use crate::replication::placement::Placement;

/// A pack of a replica set to which this node does not belong.
#[derive(Clone, Debug)]
pub(crate) struct ForeignPack {
    pub(crate) id: PackId,
    pub(crate) record: PackRecord,
    pub(crate) owners: Vec<NodeId>,
}

/// The packs of a day that do not fit a placement, judging by their indexed streams.
#[derive(Debug, Default)]
pub(crate) struct DayLayout {
    /// Packs with streams of several replica sets.
    pub(crate) mixed: BTreeMap<PackId, PackRecord>,
    pub(crate) foreign: Vec<ForeignPack>,
    /// Packs that may be either, because some of their streams are not indexed.
    pub(crate) partly_indexed: Vec<(PackId, PackRecord)>,
}

impl DayLayout {
    /// The packs of all three kinds. One may occur twice.
    pub(crate) fn packs(&self) -> impl Iterator<Item = (PackId, &PackRecord)> {
        let mixed = self.mixed.iter().map(|(id, record)| (*id, record));
        let foreign = self.foreign.iter().map(|pack| (pack.id, &pack.record));
        mixed.chain(foreign).chain(self.partly_indexed.iter().map(|(id, record)| (*id, record)))
    }
}

/// What pack sync and the rebalancer both need to know about this node's packs.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub(crate) days: DayCache<(RingHash, Arc<DayLayout>)>,
    /// Whether the rebalancer cannot split packs at the moment.
    pub(crate) is_blocked: AtomicBool,
    /// The packs that the rebalancer has found damaged or missing.
    pub(crate) damaged: Mutex<BTreeSet<PackId>>,
    /// The sources of the parts that other nodes have listed.
    pub(crate) origins: Mutex<Origins>,
    /// Signals that another node waits for a split.
    pub(crate) awaited: Notify,
    /// The chunk store, whose tiers hold packs for several nodes.
    pub(crate) store: Option<ChunkStore>,
}

impl Layout {
    /// Reads the day, unless neither it nor the placement has changed.
    pub(crate) fn of(&self, day: &DayIndex, placement: &Placement) -> Result<Arc<DayLayout>, IndexError> {
        if self.is_fixed(day.day()) {
            return Ok(Arc::default());
        }
        let version = self.days.version(day);
        if let Some((_, layout)) = self.days.get(version).filter(|(hash, _)| *hash == placement.hash()) {
            return Ok(layout);
        }
        let layout = Arc::new(survey(day, placement)?);
        self.days.put(version, (placement.hash(), layout.clone()));
        Ok(layout)
    }

    /// Whether the packs of a day must be neither split nor released.
    pub(crate) fn is_fixed(&self, day: Day) -> bool {
        self.store.as_ref().is_some_and(|store| store.may_be_in_tier(day))
    }

    /// Whether other nodes can expect this node to split a mixed pack soon.
    pub(crate) fn will_split(&self, day: Day, id: PackId) -> bool {
        !self.is_fixed(day) && !self.is_blocked.load(Ordering::Relaxed) && !lock(&self.damaged).contains(&id)
    }
}

fn survey(day: &DayIndex, placement: &Placement) -> Result<DayLayout, IndexError> {
    day.read(|snapshot| {
        let mut layout = DayLayout::default();
        for (id, record) in snapshot.packs()? {
            let streams = streams_of(snapshot, id)?;
            if placement.is_mixed(&streams) {
                layout.mixed.insert(id, record);
                continue;
            }
            if snapshot.places(id)?.len() < record.chunks as usize {
                layout.partly_indexed.push((id, record.clone()));
            }
            if let Some(first) = streams.first()
                && !streams.iter().any(|stream| placement.kept().holds(*stream))
            {
                layout.foreign.push(ForeignPack {
                    id,
                    record,
                    owners: placement.owners(*first).cloned().collect(),
                });
            }
        }
        Ok(layout)
    })
}
