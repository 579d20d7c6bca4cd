//! Detects that a restore brings back streams which the cluster has removed on purpose.
//!
//! The indexes of the other nodes still hide those streams, and their tombstones would delete the packs again.

use std::collections::BTreeSet;

use grapevine_storage::index::{Day, DayIndex, Index, IndexError, PackId, TokenRanges, holds};
use grapevine_storage::stream::StreamId;

/// What the index of a day knew before the restore.
pub(super) struct DayBefore {
    /// The packs that were indexed or had a tombstone.
    packs: BTreeSet<PackId>,
    streams: BTreeSet<StreamId>,
    ranges: Option<TokenRanges>,
}

impl DayBefore {
    /// Returns `None` if the day has no complete index.
    pub(super) fn read(index: &Index, day: Day) -> Option<Self> {
        let day = index.day(day).ok()?.filter(|day| matches!(day.is_incomplete(), Ok(false)))?;
        let (mut packs, streams): (BTreeSet<PackId>, BTreeSet<StreamId>) =
            contents(&day).ok()?.into_iter().unzip();
        packs.extend(day.read(|snapshot| snapshot.packs()).ok()?.into_iter().map(|(id, _)| id));
        packs.extend(day.gone().ok()?.into_iter().map(|(id, _)| id));
        Some(DayBefore { packs, streams, ranges: day.reach().ok()? })
    }

    /// Whether a pack that the old index knew now adds a stream that it lacked.
    pub(super) fn has_revived_streams(&self, index: &Index, day: Day) -> Result<bool, IndexError> {
        let Some(day) = index.day(day)? else { return Ok(false) };
        Ok(contents(&day)?.iter().any(|(pack, stream)| {
            self.packs.contains(pack)
                && !self.streams.contains(stream)
                && self.ranges.as_ref().is_none_or(|ranges| holds(ranges, stream.token()))
        }))
    }
}

fn contents(day: &DayIndex) -> Result<Vec<(PackId, StreamId)>, IndexError> {
    day.read(|snapshot| {
        let mut contents = Vec::new();
        for (id, _) in snapshot.packs()? {
            contents.extend(snapshot.places(id)?.into_iter().map(|(stream, _)| (id, stream)));
        }
        Ok(contents)
    })
}
