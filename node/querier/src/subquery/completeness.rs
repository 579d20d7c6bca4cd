//! Warnings about stored data that a query result may be missing: days with an incomplete index, missing
//! packs, and a chunk store that has not been scanned yet.
//!
//! Packs that are indexed but unreadable are reported by the scan that tries to read them.

use std::sync::Arc;

use grapevine_cluster::token_ranges::TokenRangeSet;
use grapevine_ingest::ingester::packs::pack_name::PackName;
use grapevine_storage::index::{Day, Index, IndexError, TimeRange};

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
    if range.first > range.last {
        return Ok(Vec::new());
    }
    let days = days(index, range)?;
    let mut warnings = incomplete(index, &days)?;
    for day in days {
        let Some(open) = index.day(day)? else { continue };
        let lost = open.lost()?.into_iter().map(|(_, object_key)| object_key);
        let lost: Vec<String> = lost.filter(|key| concerns(key, tenants, share)).collect();
        let named = lost.iter().take(NAMED_MAX);
        warnings.extend(named.map(|key| {
            format!(
                "pack `{key}` is missing from the chunk store and no node has a copy; its lines are missing \
                 from the results"
            )
        }));
        if let Some(more @ 1..) = lost.len().checked_sub(NAMED_MAX) {
            warnings.push(format!(
                "{more} more packs of {day} are missing; their lines are missing from the results"
            ));
        }
    }
    Ok(warnings)
}

/// Returns warnings for the days of a range whose index is incomplete, and for days that may not be indexed at all.
///
/// # Errors
/// The index cannot be read.
pub fn incomplete_days(index: &Index, range: TimeRange) -> Result<Vec<String>, IndexError> {
    incomplete(index, &days(index, range)?)
}

fn incomplete(index: &Index, days: &[Day]) -> Result<Vec<String>, IndexError> {
    let mut warnings = Vec::new();
    if index.is_unsure() {
        warnings.push(
            "the node started without an index and has not been able to scan the chunk store yet; results \
             may be incomplete"
                .to_owned(),
        );
    } else if index.is_search_due() {
        warnings.push(
            "the last nodes that indexed some packs may have left the cluster, and the chunk store has not \
             been scanned yet; results may be incomplete"
                .to_owned(),
        );
    }
    for day in days {
        let Some(open) = index.day(*day)? else { continue };
        if open.is_incomplete()? {
            warnings.push(format!(
                "the index of {day} is incomplete until it is rebuilt; results may be missing entries of \
                 that day"
            ));
        }
    }
    Ok(warnings)
}

fn days(index: &Index, range: TimeRange) -> Result<Vec<Day>, IndexError> {
    let wanted = Day::of(range.first)..=Day::of(range.last);
    Ok(index.days()?.into_iter().filter(|day| wanted.contains(day)).collect())
}

fn concerns(object_key: &str, tenants: &[Arc<str>], share: &TokenRangeSet) -> bool {
    PackName::parse(object_key).is_none_or(|name| {
        tenants.iter().any(|tenant| **tenant == *name.tenant) && !share.and(&name.span()).is_empty()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use grapevine_storage::index::{Day, Index, IndexOptions, PackId, TimeRange};

    use super::{TokenRangeSet, lacks};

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
