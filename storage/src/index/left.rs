//! What a search has left of a day once it has asked the filters that speak for many chunks: `shared` and `sliced` ones.

use heed::RoTxn;

use super::env::Tables;
use super::packs::{self, PackId, Place};
use super::sliced::SlicedFolder;
use super::{IndexError, TimeRange, shared};
use crate::scan::LineFilter;
use crate::stream::StreamId;

/// The chunks of a tenant's day that may hold what is sought, by stream.
#[derive(Debug)]
pub struct Left(pub(super) Vec<(Place, PackId)>);

impl Left {
    /// Their streams, ascending.
    pub(super) fn streams(&self) -> Vec<StreamId> {
        self.0
            .chunk_by(|one, other| one.0.stream == other.0.stream)
            .map(|chunks| chunks[0].0.stream)
            .collect()
    }
}

/// None if more than half are left: then looking each up takes longer than going through all.
pub(super) fn left(
    tables: &Tables,
    txn: &RoTxn<'_>,
    sliced: &SlicedFolder,
    (tenant, range): (&str, TimeRange),
    sought: &LineFilter,
) -> Result<Option<Left>, IndexError> {
    if !sought.has_demands() || !sliced.exists() && !shared::has_any(tables, txn)? {
        return Ok(None);
    }
    let mut wanted = Vec::new();
    packs::each(tables.packs, txn, |id, record| {
        if record.tenant == tenant && record.first_ts <= range.last && range.first <= record.last_ts {
            wanted.push((id, record.chunks));
        }
    })?;
    let (mut undecided, mut all, mut out) = (Vec::new(), 0, 0);
    for (id, chunks) in wanted {
        let mut ruled_out = sliced.ruled_out(id, sought);
        for (first, last) in shared::ruled_out(tables, txn, id, sought)? {
            ruled_out.extend(first..chunks.min(last.saturating_add(1)));
        }
        ruled_out.sort();
        ruled_out.dedup();
        (all, out) = (all + chunks as usize, out + ruled_out.len());
        if !ruled_out.iter().copied().eq(0..chunks) {
            undecided.push((id, ruled_out));
        }
    }
    if out * 2 < all {
        return Ok(None);
    }
    let mut left = Vec::new();
    for (id, ruled_out) in undecided {
        packs::each_place(tables.contents, txn, id, |place| {
            if place.first_ts <= range.last && ruled_out.binary_search(&place.number).is_err() {
                left.push((place, id));
            }
        })?;
    }
    left.sort_unstable_by_key(|(place, pack)| (place.stream, place.first_ts, *pack, place.number));
    Ok(Some(Left(left)))
}
