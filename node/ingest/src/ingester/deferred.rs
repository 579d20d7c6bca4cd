//! Deferred pushes. A replica that is not the primary keeps a push in its encoded form, and decodes it only
//! when its entries are needed.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use grapevine_storage::entry::EntryRef;
use grapevine_storage::head::{EncodedPush, PushFragment};
use grapevine_storage::wal::Mark;

use super::policy::FlushLimits;
use crate::push::batch::{DayRun, PushBatch};
use crate::push::labeling::stream_cache::StreamCache;
use crate::push::wal::WalPayload;

/// The maximum bytes of deferred pushes that stay decoded after one head has needed its part, since the other heads
/// usually follow. Above the limit, a push is decoded again for each head.
const UNPACKED_BYTES_MAX: u64 = 128 << 20;

/// The state that all deferred pushes of a node share.
#[derive(Debug)]
pub struct Unpacking {
    cache: StreamCache,
    /// The bytes of the pushes that are kept decoded. `bytes_max` is their limit.
    decoded_bytes: AtomicU64,
    bytes_max: u64,
    /// A fragment counts for at least this many thousandths of its text, because a query can decode all fragments at once.
    text_weight: u64,
}

impl Unpacking {
    /// Limits the decoded pushes to `bytes`, if that is less than the usual limit, and the text of all to `limits`.
    pub(super) fn within(bytes: u64, limits: &FlushLimits) -> Self {
        let text_weight =
            (limits.kept_bytes_max.saturating_mul(1000) / limits.kept_text_bytes_max.max(1)).min(1000);

        Unpacking { bytes_max: bytes.min(UNPACKED_BYTES_MAX), text_weight, ..Unpacking::default() }
    }
}

impl Default for Unpacking {
    fn default() -> Self {
        Unpacking {
            cache: StreamCache::default(),
            decoded_bytes: AtomicU64::new(0),
            bytes_max: UNPACKED_BYTES_MAX,
            text_weight: 0,
        }
    }
}

/// A push in its WAL encoding.
pub struct DeferredPush {
    tenant: Arc<str>,
    shared: Arc<Unpacking>,
    /// The sizes of the payload and of its uncompressed text, in bytes.
    size: (u64, u64),
    content: Mutex<Content>,
}

enum Content {
    Packed(WalPayload),
    Unpacked(Arc<PushBatch>),
}

impl DeferredPush {
    /// Stores the payload of a batch.
    pub fn new(tenant: Arc<str>, batch: &PushBatch, payload: WalPayload, shared: Arc<Unpacking>) -> Self {
        let size = (payload.len() as u64, batch.text_len() as u64);
        DeferredPush { tenant, shared, size, content: Mutex::new(Content::Packed(payload)) }
    }

    /// Creates the fragment for one run of entries. `part` and `before` count the runs and entries that precede it.
    pub fn fragment(
        self: &Arc<Self>,
        batch: &PushBatch,
        run: &DayRun,
        part: u32,
        before: Mark,
    ) -> PushFragment {
        let extent = batch.extent(run);
        let (packed, text) = self.size;
        // Both are far below 2^32.
        let bytes = (extent.text_bytes * packed / text.max(1)).min(packed);
        let bytes = bytes.max(extent.text_bytes * self.shared.text_weight / 1000);
        PushFragment { push: self.clone(), part, extent, bytes, before }
    }

    fn unpack(&self) -> Result<Arc<PushBatch>, String> {
        let mut content = self.content.lock().expect("no one panics with a waiting push locked");
        let payload = match &*content {
            Content::Unpacked(batch) => return Ok(batch.clone()),
            Content::Packed(payload) => payload.to_vec(),
        };
        let batch = PushBatch::from_wal(&self.tenant, payload.into(), &self.shared.cache);
        let batch = Arc::new(batch.map_err(|error| error.to_string())?.without_client_body());
        let bytes = batch.memory() as u64;
        if self.shared.decoded_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= self.shared.bytes_max {
            *content = Content::Unpacked(batch.clone());
        } else {
            self.shared.decoded_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        Ok(batch)
    }
}

impl Drop for DeferredPush {
    fn drop(&mut self) {
        if let Ok(Content::Unpacked(batch)) = self.content.get_mut() {
            self.shared.decoded_bytes.fetch_sub(batch.memory() as u64, Ordering::Relaxed);
        }
    }
}

impl EncodedPush for DeferredPush {
    fn visit(&self, part: u32, visit: &mut dyn FnMut(&EntryRef<'_>)) {
        let batch = match self.unpack() {
            Ok(batch) => batch,
            // The push was decoded successfully before it was deferred.
            Err(error) => {
                return tracing::error!(
                    error,
                    "failed to decode a deferred push; it remains in the write-ahead log"
                );
            }
        };
        if let Some((_, run)) = batch.runs().nth(part as usize) {
            batch.for_each_in_run(&run, |entry| visit(&entry));
        }
    }
}

impl fmt::Debug for DeferredPush {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WaitingPush").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;
    use std::time::Duration;

    use grapevine_base::config::limits::Limits;
    use grapevine_storage::push_id::PushId;
    use grapevine_storage::stream::StreamId;
    use grapevine_storage::wal::{Options, Replayed, WalId, Writer};

    use super::{Content, DeferredPush, EncodedPush, Unpacking};
    use crate::ingester::heads::{Heads, LogPlace};
    use crate::push::batch::PushBatch;
    use crate::push::labeling::stream_cache::StreamCache;
    use crate::push::request::{Context, Endpoint, Headers, accept};

    const DAY: i64 = 86_400_000_000_000;
    const NOW: i64 = 20_000 * DAY + DAY / 2;

    /// Two streams whose entries alternate between two days. One stream appears twice.
    fn batch(push: u64) -> PushBatch {
        let values = |days: &[i64]| {
            let value = |(n, day): (usize, &i64)| {
                let at = NOW - day * DAY + n as i64;
                serde_json::json!([at.to_string(), format!("{push}/{days:?}/{n}"), {"k": format!("v{n}")}])
            };
            days.iter().enumerate().map(value).collect::<Vec<_>>()
        };
        let stream =
            |app: &str, days: &[i64]| serde_json::json!({"stream": {"app": app}, "values": values(days)});
        let streams = [stream("a", &[0, 1, 0, 0]), stream("b", &[1]), stream("a", &[1, 1])];
        let body = serde_json::json!({ "streams": streams }).to_string();
        let context =
            Context { tenant: "t", limits: &Limits::default(), cache: &StreamCache::default(), now: NOW };
        let headers =
            Headers { content_type: Some("application/json"), content_encoding: None, backfill_shard: None };
        accept(Endpoint::Loki, headers, &body.into(), &context).unwrap().0
    }

    /// Dumps the lines and push IDs in the heads. `packs` says for which pushes and streams the node is the primary.
    fn dump_heads(packs: impl Fn(u64, StreamId) -> bool) -> String {
        let (heads, tenant) = (Heads::new(), Arc::from("t"));
        let dir = tempfile::tempdir().unwrap();
        let mut log = Writer::open(dir.path(), WalId(1), Options::default(), Replayed::default()).unwrap();
        for n in 0..3 {
            let batch = batch(n);
            let push = Some(PushId { origin: 1, sequence: n });
            let written = log.append(1, &[]).unwrap();
            let (sequence, segment) = (written.sequence, &written.segment);
            let place = LogPlace { wal: WalId(1), sequence, segment, now: Duration::ZERO, push };
            let waiting = Arc::new(DeferredPush::new("t".into(), &batch, batch.to_wal(), Arc::default()));
            heads.take_in(&tenant, &batch, place, (&waiting, &|stream| packs(n, stream)));
        }
        let mut seen = String::new();
        for (key, head) in heads.all() {
            seen.push_str(&format!("{key:?} {:?} {:?}\n", head.pushes(), head.time_range()));
            let mut entries = Vec::new();
            for block in head.snapshot(i64::MIN, i64::MAX).open {
                block.for_each(|entry| entries.push((entry.timestamp, format!("{entry:?}\n"))));
            }
            // Sort as queries do when they merge overlapping blocks.
            entries.sort_by_key(|(timestamp, _)| *timestamp);
            seen.extend(entries.into_iter().map(|(_, entry)| entry));
            let all = head.pushes().into_iter().collect();
            seen.push_str(&format!("{:?}\n", head.begin_leaving(&all)));
        }
        seen
    }

    #[test]
    fn deferred_pushes_stay_decoded_within_a_memory_limit() {
        let check = |bytes_max, expected: &[bool]| {
            let shared = Arc::new(Unpacking { bytes_max, ..Unpacking::default() });
            let wait = || {
                let batch = batch(1);
                Arc::new(DeferredPush::new("t".into(), &batch, batch.to_wal(), shared.clone()))
            };
            let waiting = [wait(), wait()];
            for (push, is_kept) in waiting.iter().zip(expected) {
                let mut entries = 0;
                push.visit(0, &mut |_| entries += 1);
                assert_eq!(entries, 1);
                let is_unpacked = matches!(*push.content.lock().unwrap(), Content::Unpacked(_));
                assert_eq!(is_unpacked, *is_kept);
            }
            drop(waiting);
            assert_eq!(shared.decoded_bytes.load(Ordering::Relaxed), 0);
        };
        let bytes = batch(1).memory() as u64;
        check(0, &[false, false]);
        check(bytes * 3 / 2, &[true, false]);
        check(bytes * 3, &[true, true]);
    }

    #[test]
    fn deferred_pushes_yield_the_same_entries_as_directly_appended_ones() {
        let expected = dump_heads(|_, _| true);
        assert_eq!(expected.lines().filter(|line| line.contains("EntryRef")).count(), 3 * 7);
        assert_eq!(dump_heads(|_, _| false), expected);
        assert_eq!(dump_heads(|push, _| push == 1), expected, "who becomes primary keeps the order");
        assert_eq!(dump_heads(|push, stream| push == 0 || stream.0 % 2 == 0), expected);
    }
}
