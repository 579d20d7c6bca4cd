//! Finds the packs of a day that do not fit the ring: those that must be split, and those that belong to other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use grapevine_base::runtime::exec::lock;
use grapevine_gossip::ring::NodeId;
use grapevine_storage::chunk_store::ChunkStore;
use grapevine_storage::index::{Day, DayIndex, IndexError, PackId, PackRecord};
use grapevine_storage::stream::StreamId;
use tokio::sync::Notify;

use super::origins::Origins;
use crate::packs::storage::{Memo, streams_of};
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
    pub(crate) fn of(&self, day: &DayIndex, placement: &Placement) -> Result<DayLayout, IndexError> {
        if self.is_fixed(day.day()) {
            return Ok(DayLayout::default());
        }

        let (mixed, foreign, partly_indexed) =
            Memo::Layout.get_or_compute(day, placement.identity(), || survey(day, placement))?;
        let foreign = foreign.into_iter().map(|(id, record, stream)| ForeignPack {
            id,
            record,
            owners: placement.owners(StreamId(stream)).cloned().collect(),
        });
        Ok(DayLayout { mixed, foreign: foreign.collect(), partly_indexed })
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

/// A [`DayLayout`] as it is stored, with the first stream of each foreign pack instead of its replicas.
type StoredLayout =
    (BTreeMap<PackId, PackRecord>, Vec<(PackId, PackRecord, u128)>, Vec<(PackId, PackRecord)>);

fn survey(day: &DayIndex, placement: &Placement) -> Result<StoredLayout, IndexError> {
    day.read(|snapshot| {
        let (mut mixed, mut foreign, mut partly_indexed) = StoredLayout::default();
        for (id, record) in snapshot.packs()? {
            let streams = streams_of(snapshot, id)?;
            if placement.is_mixed(&streams) {
                mixed.insert(id, record);
                continue;
            }
            if snapshot.places(id)?.len() < record.chunks as usize {
                partly_indexed.push((id, record.clone()));
            }
            if let Some(first) = streams.first()
                && !streams.iter().any(|stream| placement.kept().holds(*stream))
            {
                foreign.push((id, record, first.0));
            }
        }
        Ok((mixed, foreign, partly_indexed))
    })
}
