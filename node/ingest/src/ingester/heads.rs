//! All heads of a node, by tenant, stream and day.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use grapevine_storage::head::{Appended, Head, PushFragment, Source};
use grapevine_storage::index::Day;
use grapevine_storage::push_id::PushId;
use grapevine_storage::stream::StreamId;
use grapevine_storage::wal::{Mark, SegmentRef, Sequence, WalId};

use super::deferred::DeferredPush;
use crate::push::batch::{DayRun, PushBatch, PushStream};
use crate::push::checks::rejection::stream_limit;
use crate::push::error::PushError;

/// The approximate memory of a head without its entries.
pub(super) const HEAD_BYTES: u64 = 1536;

/// Identifies a head.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeadKey {
    /// The tenant.
    pub tenant: Arc<str>,
    /// The UTC day.
    pub day: Day,
    /// The stream.
    pub id: StreamId,
}

/// Every head of the node.
#[derive(Debug, Default)]
pub struct Heads {
    heads: RwLock<BTreeMap<HeadKey, Arc<Head>>>,
    created: AtomicU64,
}

/// The position of a batch in the WAL.
#[derive(Clone, Copy, Debug)]
pub struct LogPlace<'a> {
    /// The ID of the WAL.
    pub wal: WalId,
    /// The record's sequence number.
    pub sequence: Sequence,
    /// The record's segment.
    pub segment: &'a SegmentRef,
    /// The current time on the monotonic clock.
    pub now: Duration,
    /// The push ID. `None` on a single node, which does not need to identify pushes.
    pub push: Option<PushId>,
}

/// Returns how far a stream is already flushed, so that replay skips that part. Called once for each stream and day.
pub type Covered<'a> = dyn Fn(&HeadKey, WalId) -> Mark + 'a;

/// Why the map's locks cannot be poisoned.
const POISON: &str = "no one panics with the map of heads locked";

impl Heads {
    /// Creates an empty set of heads.
    pub fn new() -> Self {
        Heads::default()
    }

    /// Appends the entries of a batch that are not in packs yet, in order. Returns the heads with newly filled
    /// blocks, once for each block.
    pub fn append(
        &self,
        tenant: &Arc<str>,
        batch: &PushBatch,
        place: LogPlace<'_>,
        covered: Option<&Covered<'_>>,
    ) -> Vec<Arc<Head>> {
        self.append_after(0, tenant, batch, place, covered)
    }

    /// The same for a batch that follows `before` entries of its record.
    pub(super) fn append_after(
        &self,
        before: u32,
        tenant: &Arc<str>,
        batch: &PushBatch,
        place: LogPlace<'_>,
        covered: Option<&Covered<'_>>,
    ) -> Vec<Arc<Head>> {
        let mut full = Vec::new();
        let mut ordinal = before;
        for (stream, run) in batch.runs() {
            let key = HeadKey { tenant: tenant.clone(), day: run.day, id: stream.id() };
            let packed = covered.map_or(Mark::default(), |covered| covered(&key, place.wal));
            ordinal = self.append_run((batch, stream, &run), &key, (place, ordinal, packed), &mut full);
        }
        full
    }

    /// Ingests a new replicated push. Streams for which `packs` is true go into blocks, and the rest are deferred.
    /// The return value is as for [`Heads::append`].
    pub fn take_in(
        &self,
        tenant: &Arc<str>,
        batch: &PushBatch,
        place: LogPlace<'_>,
        (waiting, packs): (&Arc<DeferredPush>, &dyn Fn(StreamId) -> bool),
    ) -> Vec<Arc<Head>> {
        let mut full = Vec::new();
        let mut before = Mark { sequence: place.sequence, entries: 0 };
        for (part, (stream, run)) in (0..).zip(batch.runs()) {
            let key = HeadKey { tenant: tenant.clone(), day: run.day, id: stream.id() };
            let is_ours = packs(stream.id());
            let fragment = || waiting.fragment(batch, &run, part, before);
            before.entries = match self.park(&key, stream, is_ours, place, fragment) {
                Some(entries) => before.entries + entries,
                None => {
                    let place = (place, before.entries, Mark::default());
                    self.append_run((batch, stream, &run), &key, place, &mut full)
                }
            };
        }
        full
    }

    /// Defers a run of entries and returns their number, or returns `None` if they must go into blocks. To keep
    /// entries in order, the primary also defers a run if the head already has deferred ones.
    fn park(
        &self,
        key: &HeadKey,
        stream: &PushStream,
        is_ours: bool,
        LogPlace { wal, segment, now, push, .. }: LogPlace<'_>,
        fragment: impl Fn() -> PushFragment,
    ) -> Option<u32> {
        loop {
            let head = self.head(key, stream.labels());
            if is_ours && !head.has_parked() {
                return None;
            }
            let fragment = fragment();
            let entries = fragment.extent.entries as u32;
            if head.park(fragment, Source { wal, segment, now, push }) {
                return Some(entries);
            }
        }
    }

    /// Appends a run of entries that follows `before` entries of the push, and returns the number that precede the
    /// next run. Entries up to the mark `packed` are skipped.
    fn append_run(
        &self,
        (batch, stream, run): (&PushBatch, &PushStream, &DayRun),
        key: &HeadKey,
        (place, before, packed): (LogPlace<'_>, u32, Mark),
        full: &mut Vec<Arc<Head>>,
    ) -> u32 {
        let LogPlace { wal, sequence, segment, now, push } = place;
        let mut mark = Mark { sequence, entries: before };
        loop {
            let head = self.head(key, stream.labels());
            // The head was retired and removed from the map after the lookup.
            let Some(mut appending) = head.appending(Source { wal, segment, now, push }) else { continue };
            batch.for_each_in_run(run, |entry| {
                mark.entries += 1;
                if mark <= packed {
                    return;
                }
                match appending.append(&entry, mark) {
                    Appended::Taken => {}
                    Appended::TakenAndFull => full.push(head.clone()),
                    // The line size limits are far lower. No release has accepted a line this large into its WAL.
                    Appended::TooLarge => {
                        tracing::error!(
                            stream = %stream.labels(),
                            bytes = entry.line.len(),
                            "dropped an entry that is too large for a block"
                        );
                    }
                }
            });
            return mark.entries;
        }
    }

    fn head(&self, key: &HeadKey, labels: &grapevine_storage::stream::Labels) -> Arc<Head> {
        if let Some(head) = self.heads.read().expect(POISON).get(key) {
            return head.clone();
        }
        let mut heads = self.heads.write().expect(POISON);
        let new = || {
            self.created.fetch_add(1, Ordering::Relaxed);
            Arc::new(Head::new(key.tenant.clone(), labels.clone(), key.id))
        };
        heads.entry(key.clone()).or_insert_with(new).clone()
    }

    /// A head, if there is one.
    pub fn get(&self, key: &HeadKey) -> Option<Arc<Head>> {
        self.heads.read().expect(POISON).get(key).cloned()
    }

    /// Returns all heads in key order.
    pub fn all(&self) -> Vec<(HeadKey, Arc<Head>)> {
        let heads = self.heads.read().expect(POISON);
        heads.iter().map(|(key, head)| (key.clone(), head.clone())).collect()
    }

    /// The heads of a tenant on days from `first` to `last`, both inclusive.
    pub fn of_tenant(&self, tenant: &str, first: Day, last: Day) -> Vec<Arc<Head>> {
        self.within(tenant, first..=last, &StreamId::ALL).into_iter().map(|(_, head)| head).collect()
    }

    /// Returns a tenant's heads within a range of days and a range of stream IDs, in key order.
    pub fn within(
        &self,
        tenant: &str,
        days: RangeInclusive<Day>,
        ids: &RangeInclusive<StreamId>,
    ) -> Vec<(HeadKey, Arc<Head>)> {
        let tenant: Arc<str> = tenant.into();
        let key = |day, id: &StreamId| HeadKey { tenant: tenant.clone(), day, id: *id };
        let (heads, mut found, mut from) =
            (self.heads.read().expect(POISON), Vec::new(), Some(*days.start()));
        while let Some((next, _)) = from.and_then(|day| heads.range(key(day, ids.start())..).next())
            && next.tenant == tenant
            && days.contains(&next.day)
        {
            let of_day = heads.range(key(next.day, ids.start())..=key(next.day, ids.end()));
            found.extend(of_day.map(|(key, head)| (key.clone(), head.clone())));
            from = next.day.0.checked_add(1).map(Day);
        }
        found
    }

    /// The newest timestamp in any head of a stream.
    pub fn newest(&self, tenant: &str, stream: StreamId) -> Option<i64> {
        let own = self.within(tenant, Day(i32::MIN)..=Day(i32::MAX), &(stream..=stream));
        own.iter().filter_map(|(_, head)| head.time_range()).map(|(_, last)| last).max()
    }

    /// Checks that a batch would not exceed its tenant's stream limit.
    ///
    /// # Errors
    /// A 429 error for the first stream over the limit. The whole batch must be rejected.
    pub fn admit_streams(&self, batch: &PushBatch, tenant: &str, most: usize) -> Result<(), PushError> {
        let Some(mut active) = self.active_near(batch, tenant, most) else { return Ok(()) };
        for stream in batch.streams() {
            if active.insert(stream.id()) && active.len() > most {
                return Err(stream_limit(tenant, stream.named()));
            }
        }
        Ok(())
    }

    /// A tenant's active streams, unless they certainly stay within `most` with those of a batch.
    pub fn active_near(&self, batch: &PushBatch, tenant: &str, most: usize) -> Option<BTreeSet<StreamId>> {
        (most < usize::MAX && self.len().saturating_add(batch.streams().len()) > most).then(|| {
            self.of_tenant(tenant, Day(i32::MIN), Day(i32::MAX)).iter().map(|head| head.id).collect()
        })
    }

    /// The number of heads, which is one for each stream and day.
    pub fn len(&self) -> usize {
        self.heads.read().expect(POISON).len()
    }

    /// The number of heads created since the process started.
    pub fn created(&self) -> u64 {
        self.created.load(Ordering::Relaxed)
    }

    /// Whether there is no head.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes the given heads if they are empty.
    pub(super) fn retire(&self, keys: &[HeadKey]) {
        for key in keys {
            let mut heads = self.heads.write().expect(POISON);
            if heads.get(key).is_some_and(|head| head.retire_if_empty()) || injected::is("retires-full-heads")
            {
                heads.remove(key);
            }
        }
    }

    /// Removes all empty heads.
    pub fn retire_empty(&self) {
        self.heads.write().expect(POISON).retain(|_, head| !head.retire_if_empty());
    }
}
