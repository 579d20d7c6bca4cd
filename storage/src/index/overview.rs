//! Counts about a day that stay in memory while the day is closed, so that periodic work need not open every day.

use std::collections::BTreeMap;

use heed::RoTxn;

use super::catalog::{missing_packs, orphans};
use super::indexed_ranges::{self, TokenRanges};
use super::packs::{self, PackState};
use super::table::Tables;
use super::{IndexError, day};

/// Summary counts for a day. Their size does not depend on the number of packs or streams.
#[derive(Clone, Debug, Default, PartialEq, Eq, bincode::Encode, bincode::Decode)]
pub struct DayOverview {
    /// Number of packs.
    pub packs: u64,
    /// Number of packs that are in the spool.
    pub spooled_packs: u64,
    /// Total size of the packs.
    pub pack_bytes: u64,
    /// Number of entries in the packs.
    pub entries: u64,
    /// Number of streams.
    pub streams: u64,
    /// The tenants that have packs, sorted.
    pub tenants: Box<[Box<str>]>,
    /// Whether the index records which pushes any pack covers.
    pub has_covers: bool,
    /// The number of chunks of each of `tenants`.
    chunks: Box<[u64]>,
    pub(super) is_incomplete: bool,
    pub(super) has_given_up: bool,
    pub(super) has_lost: bool,
    pub(super) has_orphans: bool,
    pub(super) reach: Option<TokenRanges>,
}

impl DayOverview {
    /// Whether any object waits for its deletion.
    pub fn has_marked_objects(&self) -> bool {
        self.has_given_up
    }

    /// An upper bound of the number of a tenant's streams.
    pub fn streams_of(&self, tenant: &str) -> u64 {
        let position = self.tenants.binary_search_by(|other| (**other).cmp(tenant));
        position.ok().and_then(|at| self.chunks.get(at)).map_or(0, |chunks| self.streams.min(*chunks))
    }

    pub(super) fn read(tables: &Tables, txn: &RoTxn<'_>) -> Result<Self, IndexError> {
        let has = |prefix: &[u8]| -> Result<bool, IndexError> {
            Ok(tables.meta.prefix_iter(txn, prefix)?.next().transpose()?.is_some())
        };
        let mut overview = DayOverview {
            streams: tables.streams.len(txn)?,
            has_covers: !tables.covers.is_empty(txn)?,
            is_incomplete: has(day::INCOMPLETE_KEY)?,
            has_given_up: has(day::GIVEN_UP_PREFIX)?,
            has_lost: has(missing_packs::LOST_PREFIX)?,
            has_orphans: has(orphans::ORPHAN_PREFIX)?,
            reach: indexed_ranges::get(tables, txn)?,
            ..DayOverview::default()
        };
        let mut tenants: BTreeMap<Box<str>, u64> = BTreeMap::new();
        packs::each(tables.packs, txn, |_, record| {
            overview.packs += 1;
            overview.spooled_packs += u64::from(record.state == PackState::Spooled);
            overview.pack_bytes = overview.pack_bytes.saturating_add(record.bytes);
            overview.entries = overview.entries.saturating_add(record.entries);
            *tenants.entry(record.tenant.into_boxed_str()).or_default() += u64::from(record.chunks);
        })?;
        overview.chunks = tenants.values().copied().collect();
        overview.tenants = tenants.into_keys().collect();
        Ok(overview)
    }
}
