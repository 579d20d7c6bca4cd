//! Reads the gaps that a node's index records.
//!
//! Packs that are indexed but unreadable are reported by the scan that tries to read them.

use std::sync::Arc;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, Index, IndexError, TimeRange};

use crate::gaps::{Cause, Days, Gap, Scope};

/// The maximum number of a day's missing packs that a warning names. Further ones are only counted.
const NAMED_MAX: usize = 3;

/// Returns warnings about data that may be missing for these tenants, within a time range and a shard.
///
/// # Errors
/// The index cannot be read.
pub fn lacks(
    index: &Index,
    tenants: &[Arc<str>],
    range: TimeRange,
    share: &TokenRangeSet,
) -> Result<Vec<String>, IndexError> {
    let scope = Scope { tenants: Some(tenants), time: range, ranges: share.clone() };

    Ok(index_gaps(index, &scope, index.moment())?.iter().map(Gap::to_string).collect())
}

/// Returns warnings for the days of a range whose index is incomplete, and for days that may not be indexed at all.
///
/// # Errors
/// The index cannot be read.
pub fn incomplete_days(index: &Index, range: TimeRange) -> Result<Vec<String>, IndexError> {
    let mut gaps = index_gaps(index, &Scope::of(range), index.moment())?;
    gaps.retain(|gap| !matches!(gap.cause, Cause::MissingPack | Cause::MoreMissingPacks));

    Ok(gaps.iter().map(Gap::to_string).collect())
}

/// The gaps of a read that began at a moment of the index. It blocks.
pub(super) fn index_gaps(index: &Index, scope: &Scope<'_>, began: u64) -> Result<Vec<Gap>, IndexError> {
    let of_day = |cause: Cause, day: Day| Gap::new(cause, Days::Listed([day.0].into()));
    let of_pack = |cause: Cause, day: Day, key: &str| {
        let mut gap = of_day(cause, day).naming([key]);
        if let Some(name) = PackName::parse(key) {
            gap.tenant = Some(name.tenant.to_owned());
            gap.ranges = name.span();
        }
        scope.overlap(gap)
    };

    let mut gaps = Vec::new();
    if index.is_unsure() {
        gaps.push(Gap::new(Cause::NoIndex, Days::ALL));
    } else if index.is_search_due() {
        gaps.push(Gap::new(Cause::UnscannedStore, Days::ALL));
    }

    for day in index.days()?.into_iter().filter(|day| scope.days().contains(&day.0)) {
        let Some(open) = index.day(day)? else { continue };
        if let Some(keys) = open.unindexed(began) {
            gaps.extend(keys.iter().filter_map(|key| of_pack(Cause::IncompleteIndex, day, key)));
        } else if open.is_incomplete()? {
            gaps.push(of_day(Cause::IncompleteIndex, day));
        }

        let mut packs =
            open.lost()?.into_iter().filter_map(|(_, key)| of_pack(Cause::MissingPack, day, &key));
        gaps.extend(packs.by_ref().take(NAMED_MAX));
        if let more @ 1.. = packs.count() {
            gaps.push(of_day(Cause::MoreMissingPacks, day).naming([more]));
        }
    }

    gaps.extend(index.completed_since(began).into_iter().map(|day| of_day(Cause::IncompleteIndex, day)));
    Ok(gaps.into_iter().filter_map(|gap| scope.overlap(gap)).collect())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_storage::index::{Day, Index, IndexOptions, PackId, TimeRange};

    use super::{Scope, TokenRangeSet, incomplete_days, index_gaps, lacks};

    #[test]
    fn an_unindexable_pack_affects_other_tenants_only_during_a_rebuild() {
        let dir = tempfile::tempdir().unwrap();
        let index = Index::open(dir.path(), IndexOptions { map_bytes: 1 << 20 }).unwrap();
        let day = index.day_or_create(Day(20_000)).unwrap();
        let gaps_since = |moment| {
            ["a", "b"].map(|tenant| {
                let scope = Scope { tenants: Some(&[Arc::from(tenant)]), ..Scope::of(TimeRange::ALL) };
                index_gaps(&index, &scope, moment).unwrap().len()
            })
        };

        day.set_incomplete(true).unwrap();
        let during_rebuild = index.moment();
        day.set_unindexed([format!("a/{}/0100-01ff/{:032x}.gz", day.day(), 1)].into(), index.moment());
        assert_eq!(gaps_since(during_rebuild), [1, 1]);
        assert_eq!(gaps_since(index.moment()), [1, 0]);
        assert_eq!(incomplete_days(&index, TimeRange::ALL).unwrap().len(), 1);

        day.set_incomplete(true).unwrap();
        assert_eq!(gaps_since(index.moment()), [1, 1]);
    }

    #[test]
    fn a_limited_number_of_missing_packs_is_reported_to_the_affected_queries() {
        let dir = tempfile::tempdir().unwrap();
        let index = Index::open(dir.path(), IndexOptions { map_bytes: 1 << 20 }).unwrap();
        let day = Day(20_000);
        let key = |tenant: &str, id: u128| format!("{tenant}/{day}/0100-01ff/{id:032x}.gz");
        let open = index.day_or_create(day).unwrap();
        open.note_lost(PackId(1), &key("a", 1)).unwrap();
        for id in 2..8 {
            open.note_lost(PackId(id), &key("b", id)).unwrap();
        }
        let said = |tenant: &str, range, share: &TokenRangeSet| {
            lacks(&index, &[Arc::from(tenant)], range, share).unwrap()
        };
        let of_a = said("a", TimeRange::ALL, &TokenRangeSet::all());
        assert!(of_a.len() == 1 && of_a[0].contains(&key("a", 1)), "{of_a:?}");
        assert_eq!(said("c", TimeRange::ALL, &TokenRangeSet::all()), [""; 0]);
        let many = said("b", TimeRange::ALL, &TokenRangeSet::all());
        assert!(many.len() == 4 && many[3].starts_with("3 more packs"), "{many:?}");
        assert_eq!(
            said("a", TimeRange::ALL, &TokenRangeSet::of_arcs(&[(0, 0x00ff << 48)])),
            [""; 0],
            "not its share"
        );
        let next = *Day(20_001).timestamps().start();
        assert_eq!(
            said("a", TimeRange { first: next, last: next }, &TokenRangeSet::all()),
            [""; 0],
            "not its day"
        );
    }
}
