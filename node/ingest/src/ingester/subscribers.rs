//! Live tail subscriptions: each subscriber receives entries as soon as they are durable and visible.
//!
//! A subscriber must never block the WAL. Its queue is limited in pushes and in bytes, and all queues share a part of the
//! memory budget. Entries that do not fit are dropped and reported to the subscriber. Without subscribers, a push costs two
//! reads of a counter.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::exec::lock;
use grapevine_storage::index::Matcher;
use grapevine_storage::stream::Labels;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::tail::cursor::Cursor;
use super::tail::memory::{Charge, TailMemory};
use crate::push::batch::PushBatch;

/// The maximum number of queued pushes for one subscriber.
const QUEUE_MAX: usize = 1024;
/// The maximum bytes of queued pushes for one subscriber. Subscribers share one copy of each push.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// How often a subscription without matching pushes reports its cursor.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of dropped entries that are reported to a subscriber at once. More are only counted.
pub const MISSED_MAX: usize = 1000;

/// An entry that was dropped for a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missed {
    /// Its stream.
    pub labels: Labels,
    /// Its timestamp, in nanoseconds.
    pub timestamp: i64,
}

/// Entries that were dropped for a tail.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// The first [`MISSED_MAX`] of them.
    pub listed: Vec<Missed>,
    /// The number of further ones.
    pub unlisted: u64,
}

impl Dropped {
    /// Adds an entry. It is described only if it can be listed.
    pub fn add(&mut self, missed: impl FnOnce() -> Missed) {
        match self.listed.len() < MISSED_MAX {
            true => self.listed.push(missed()),
            false => self.unlisted = self.unlisted.saturating_add(1),
        }
    }

    /// Adds other entries.
    pub fn merge(&mut self, Dropped { listed, unlisted }: Dropped) {
        self.unlisted = self.unlisted.saturating_add(unlisted);
        listed.into_iter().for_each(|missed| self.add(|| missed));
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.unlisted == 0
    }
}

/// A push that counts toward the memory of tails.
#[derive(Debug)]
pub struct ChargedPush {
    pub batch: PushBatch,
    charge: Charge,
}

/// The next event of a subscription.
#[derive(Debug)]
pub struct Arrival {
    /// A push with entries of matching streams. It may contain other streams too.
    pub push: Option<Arc<ChargedPush>>,
    /// All pushes up to here have now been returned or dropped.
    pub cursor: Option<Cursor>,
}

/// The state that a subscriber shares with the publisher.
#[derive(Debug)]
struct Shared {
    matchers: Vec<Matcher>,
    visible: OnceLock<StreamFilter>,
    queued_bytes: AtomicUsize,
    dropped: Mutex<Dropped>,
}

#[derive(Debug)]
struct Subscriber {
    tenant: Arc<str>,
    queue: mpsc::Sender<Arrival>,
    shared: Arc<Shared>,
}

/// All live tail subscribers.
#[derive(Debug)]
pub struct Subscribers {
    count: AtomicUsize,
    all: Mutex<BTreeMap<u64, Subscriber>>,
    next: AtomicU64,
    /// All pushes up to here are queued or dropped. It advances only while there are subscribers.
    published: Mutex<Option<Cursor>>,
    /// The memory of all tails.
    pub memory: TailMemory,
}

/// The error for a subscription that would exceed the tenant's limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooMany {
    /// The number of subscriptions, including the rejected one.
    pub count: usize,
}

/// A subscription. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription {
    id: u64,
    registry: Arc<Subscribers>,
    queue: mpsc::Receiver<Arrival>,
    shared: Arc<Shared>,
}

impl Subscribers {
    /// The subscribers of a node with a memory budget of so many bytes.
    pub fn new(budget_bytes: usize) -> Self {
        let (count, all, next, published) = Default::default();
        Subscribers { count, all, next, published, memory: TailMemory::of_budget(budget_bytes) }
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, Subscriber>> {
        self.all.lock().expect("no one panics with the followers locked")
    }

    /// The number of subscribers.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Subscribes to new entries of a tenant's matching streams.
    ///
    /// # Errors
    /// The tenant already has `most` subscriptions.
    pub fn subscribe(
        self: &Arc<Self>,
        tenant: &Arc<str>,
        matchers: Vec<Matcher>,
        most: usize,
    ) -> Result<Subscription, TooMany> {
        let mut all = self.all();
        let count = all.values().filter(|follower| follower.tenant == *tenant).count();
        if count >= most {
            return Err(TooMany { count: count + 1 });
        }
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let shared = Arc::new(Shared {
            matchers,
            visible: OnceLock::new(),
            queued_bytes: AtomicUsize::new(0),
            dropped: Mutex::default(),
        });
        let follower = Subscriber { tenant: tenant.clone(), queue: sender, shared: shared.clone() };
        all.insert(id, follower);
        self.count.store(all.len(), Ordering::Release);
        Ok(Subscription { id, registry: self.clone(), queue, shared })
    }

    /// Sends a durable and visible push to the subscribers.
    pub fn publish(&self, tenant: &Arc<str>, batch: PushBatch) {
        self.publish_at(tenant, batch, None);
    }

    pub(super) fn publish_at(&self, tenant: &Arc<str>, batch: PushBatch, cursor: Option<Cursor>) {
        if self.count() == 0 {
            return;
        }
        let all = self.all();
        let is_wanted =
            |follower: &&Subscriber| follower.tenant == *tenant && follower.shared.wants_any(&batch);
        let wanting = Vec::from_iter(all.values().filter(is_wanted));

        let Some(charge) = self.memory.pushes.charge(batch.memory()) else {
            return wanting.iter().for_each(|follower| follower.shared.miss(&batch));
        };
        // One slow client must leave room for the pushes of the others.
        let bytes_max: usize = QUEUE_BYTES_MAX.min(self.memory.pushes.limit() / 4);
        let push = Arc::new(ChargedPush { batch, charge });
        wanting.iter().for_each(|follower| follower.offer(&push, cursor, bytes_max));
    }

    /// Records that all pushes up to a cursor were published.
    pub(super) fn on_published(&self, cursor: Cursor) {
        if self.count() > 0 {
            *lock(&self.published) = Some(cursor);
        }
    }
}

impl Subscriber {
    fn offer(&self, push: &Arc<ChargedPush>, cursor: Option<Cursor>, bytes_max: usize) {
        let bytes: usize = push.charge.bytes();
        // Count it before queueing it, because the receiver may dequeue and subtract it immediately.
        let queued: usize = self.shared.queued_bytes.fetch_add(bytes, Ordering::Relaxed);

        if queued >= bytes_max || self.queue.try_send(Arrival { push: Some(push.clone()), cursor }).is_err() {
            self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.shared.miss(&push.batch);
        }
    }
}

impl Shared {
    fn wants(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
            && self.visible.get().is_none_or(|visible| visible.allows(labels))
    }

    fn wants_any(&self, batch: &PushBatch) -> bool {
        batch.streams().iter().any(|stream| self.wants(stream.labels()))
    }

    fn miss(&self, batch: &PushBatch) {
        let mut dropped = lock(&self.dropped);
        for stream in batch.streams().iter().filter(|stream| self.wants(stream.labels())) {
            batch.for_each_entry(stream, |entry| {
                dropped.add(|| Missed { labels: stream.labels().clone(), timestamp: entry.timestamp });
            });
        }
    }
}

impl Subscription {
    /// Ignores the streams that the subscriber may not see, so that it does not learn how many of their entries were dropped.
    pub fn restricted(self, visible: StreamFilter) -> Self {
        self.shared.visible.get_or_init(|| visible);
        self
    }

    /// Returns the next push, or after a second without one only a cursor.
    pub async fn next(&mut self) -> Option<Arrival> {
        let arrival = match timeout(IDLE_INTERVAL, self.queue.recv()).await {
            Ok(arrival) => arrival?,
            Err(_) => {
                let cursor = *lock(&self.registry.published);
                Arrival { push: None, cursor: cursor.filter(|_| self.queue.is_empty()) }
            }
        };

        let bytes: usize = arrival.push.as_ref().map_or(0, |push| push.charge.bytes());
        self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        Some(arrival)
    }

    /// Treats a push from the WAL like a new one, without queueing it.
    pub fn admit(&self, batch: PushBatch, cursor: Cursor) -> Arrival {
        let charge = self.registry.memory.pushes.charge(batch.memory());
        if charge.is_none() {
            self.shared.miss(&batch);
        }

        Arrival { push: charge.map(|charge| Arc::new(ChargedPush { batch, charge })), cursor: Some(cursor) }
    }

    /// Takes the entries that were dropped since the last call.
    pub fn take_dropped(&self) -> Dropped {
        std::mem::take(&mut lock(&self.shared.dropped))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut all = self.registry.all();
        all.remove(&self.id);
        self.registry.count.store(all.len(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use grapevine_storage::index::{Matcher, Test};

    use super::{Dropped, MISSED_MAX, QUEUE_MAX, Subscribers, TooMany};
    use crate::push::batch::{BatchBuilder, PushBatch};
    use crate::push::labeling::stream_cache::Naming;

    fn batch(app: &str, timestamps: std::ops::Range<i64>) -> PushBatch {
        let mut builder = BatchBuilder::new(Bytes::new());
        for timestamp in timestamps {
            let line = builder.add_text(b"line").unwrap();
            let mark = builder.metadata_mark();
            builder.entry(timestamp, line, mark).unwrap();
        }
        let naming = Naming { tenant: "t", service_name_sources: &[] };
        builder.stream(Arc::new(naming.stream(vec![("app".into(), app.into())]))).unwrap();
        builder.finish().unwrap()
    }

    fn app(value: &str) -> Vec<Matcher> {
        vec![Matcher { name: "app".into(), test: Test::Equal(value.into()) }]
    }

    #[tokio::test]
    async fn a_subscriber_gets_only_matching_pushes_of_its_tenant() {
        let registry = Arc::new(Subscribers::new(1 << 30));
        let (t, u): (Arc<str>, Arc<str>) = ("t".into(), "u".into());
        let mut one = registry.subscribe(&t, app("a"), 9).unwrap();
        registry.publish(&u, batch("a", 0..1));
        registry.publish(&t, batch("b", 1..2));
        registry.publish(&t, batch("a", 2..4));
        assert_eq!(one.next().await.unwrap().push.unwrap().batch.entry_count(), 2);
        drop(one);
        let mut later = registry.subscribe(&t, app("a"), 9).unwrap();
        registry.publish(&t, batch("a", 4..5));
        assert_eq!(later.next().await.unwrap().push.unwrap().batch.entry_count(), 1);
    }

    #[test]
    fn subscribers_are_limited_per_tenant() {
        let registry = Arc::new(Subscribers::new(1 << 30));
        let (t, u): (Arc<str>, Arc<str>) = ("t".into(), "u".into());
        let one = registry.subscribe(&t, app("a"), 1).unwrap();
        assert_eq!(registry.subscribe(&t, app("a"), 1).unwrap_err(), TooMany { count: 2 });
        assert!(registry.subscribe(&u, app("a"), 1).is_ok());
        drop(one);
        assert!(registry.subscribe(&t, app("a"), 1).is_ok());
    }

    #[test]
    fn each_line_that_a_slow_subscriber_misses_is_reported() {
        let registry = Arc::new(Subscribers::new(1 << 30));
        let tenant: Arc<str> = "t".into();
        let slow = registry.subscribe(&tenant, app("a"), 1).unwrap();
        for n in 0..QUEUE_MAX as i64 {
            registry.publish(&tenant, batch("a", n..n + 1));
        }
        assert!(slow.take_dropped().is_empty());
        let all = 7000..7000 + MISSED_MAX as i64 + 5;
        registry.publish(&tenant, batch("a", all));
        let Dropped { listed: missed, unlisted: untold } = slow.take_dropped();
        assert_eq!((missed.len(), untold), (MISSED_MAX, 5));
        assert_eq!((missed[0].timestamp, missed[0].labels.get("app")), (7000, Some("a")));
        assert!(slow.take_dropped().is_empty());
    }

    #[test]
    fn all_queues_together_stay_within_the_budget_and_one_leaves_room_for_others() {
        let bytes: usize = batch("a", 0..10).memory();
        let registry = Arc::new(Subscribers::new(32 * 8 * bytes));
        let tenant: Arc<str> = "t".into();
        let apps = ["a", "b", "c", "d", "e"];
        let tails = apps.map(|name| registry.subscribe(&tenant, app(name), 9).unwrap());

        for name in apps {
            (0..3).for_each(|_| registry.publish(&tenant, batch(name, 0..10)));
        }
        assert_eq!(tails.each_ref().map(|tail| tail.take_dropped().listed.len()), [10, 10, 10, 10, 30]);

        drop(tails);
        assert!(registry.memory.pushes.charge(8 * bytes).is_some());
    }
}
