//! Applies the skip indexes to all packs of a tenant's day, and collects the chunks that they do not prune.

use std::collections::BTreeSet;

use heed::RoTxn;

use super::group_filters::GroupFilters;
use super::packs::{self, PackId, Place};
use super::table::Tables;
use super::{IndexError, TimeRange, postings};
use crate::scan::{LineFilter, ParsedLabel};
use crate::skip_index::{RemainingChunks, Sidecars, TextScope, ValueOrigin, prune_pack};
use crate::stream::StreamId;

/// The chunks of a tenant's day that may match a query, ordered by stream.
#[derive(Debug)]
pub struct CandidateChunks(Vec<(Place, PackId)>);

impl CandidateChunks {
    /// The candidates of one stream, ordered by first timestamp.
    pub(super) fn of(&self, stream: StreamId) -> impl Iterator<Item = &(Place, PackId)> {
        let from = self.0.partition_point(|(place, _)| place.stream < stream);
        self.0[from..].iter().take_while(move |(place, _)| place.stream == stream)
    }

    /// The streams that have candidates, sorted by ID.
    pub(super) fn streams(&self) -> Vec<StreamId> {
        self.0
            .chunk_by(|one, other| one.0.stream == other.0.stream)
            .map(|chunks| chunks[0].0.stream)
            .collect()
    }
}

/// At least one chunk in this many must be pruned. Otherwise looking up each candidate costs more than it saves.
const RULED_OUT_ONE_IN: usize = 8;

/// Whether the labels of any stream may satisfy `label`.
fn is_stream_label(
    tables: &Tables,
    txn: &RoTxn<'_>,
    tenant: &str,
    label: &ParsedLabel,
) -> Result<bool, IndexError> {
    let Some(lookup) = label.lookup() else {
        return match label.text.scope {
            Some(TextScope::Metadata) => Ok(false),
            Some(TextScope::MetadataAndLabels) => is_in_label_value(tables, txn, tenant, &label.text),
            None => postings::has_name(tables.postings, txn, tenant, &label.name),
        };
    };
    let mut names = BTreeSet::new();
    match lookup.origin {
        ValueOrigin::Anywhere => postings::names(tables, txn, tenant, &mut names)?,
        ValueOrigin::Stored | ValueOrigin::Parsed => names.extend([label.name.clone()]),
    }
    for name in names {
        if postings::of_value(tables.postings, txn, tenant, &name, &lookup.value)?
            .next()
            .transpose()?
            .is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the value of any stream label matches a filter.
fn is_in_label_value(
    tables: &Tables,
    txn: &RoTxn<'_>,
    tenant: &str,
    text: &LineFilter,
) -> Result<bool, IndexError> {
    let (mut names, mut is_found) = (BTreeSet::new(), false);
    postings::names(tables, txn, tenant, &mut names)?;
    for name in names {
        postings::each_value(tables, txn, tenant, &name, |value, _| {
            is_found = is_found || text.is_match(value.as_bytes());
            Ok(())
        })?;
    }
    Ok(is_found)
}

/// Returns `None` if too few chunks are pruned.
pub(super) fn find(
    tables: &Tables,
    txn: &RoTxn<'_>,
    sidecars: &Sidecars,
    (tenant, range): (&str, TimeRange),
    (sought, parsed): (&LineFilter, &[ParsedLabel]),
) -> Result<Option<CandidateChunks>, IndexError> {
    // Skip the values that a stream label supplies. Those are checked against each chunk's own Bloom filter.
    let mut of_lines = Vec::new();
    for label in parsed {
        of_lines.extend((!is_stream_label(tables, txn, tenant, label)?).then_some(label));
    }
    if !sought.can_rule_out() && of_lines.is_empty() {
        return Ok(None);
    }
    let group_filters = GroupFilters { tables, txn };
    let mut wanted = Vec::new();
    packs::each(tables.packs, txn, |id, record| {
        if record.tenant == tenant && record.first_ts <= range.last && range.first <= record.last_ts {
            wanted.push((id, record.chunks));
        }
    })?;
    let (mut undecided, mut out, mut is_any_out) = (Vec::new(), 0, false);
    sidecars.with_indexes(|of_sidecars| {
        let indexes = [of_sidecars, &[&group_filters]].concat();
        for (id, chunks) in wanted {
            let mut remaining = RemainingChunks::all(chunks);
            prune_pack(&indexes, id, sought, &of_lines, &mut remaining)?;
            is_any_out |= remaining.count() < chunks;
            match remaining.count() {
                0 => out += chunks as usize,
                _ => undecided.push((id, remaining)),
            }
        }
        Ok::<(), IndexError>(())
    })?;
    if !is_any_out {
        return Ok(None);
    }
    let mut left = Vec::new();
    for (id, remaining) in undecided {
        packs::each_place(tables.contents, txn, id, |place| match remaining.has(place.number) {
            true => left.extend((place.first_ts <= range.last).then_some((place, id))),
            false => out += 1,
        })?;
    }
    if out * RULED_OUT_ONE_IN < left.len() + out {
        return Ok(None);
    }
    left.sort_unstable_by_key(|(place, pack)| (place.stream, place.first_ts, *pack, place.number));
    Ok(Some(CandidateChunks(left)))
}
