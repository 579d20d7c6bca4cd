//! Live tail subscriptions: each subscriber receives entries as soon as they are durable and visible.
//!
//! A subscriber must never block the WAL. Its queue is limited in pushes and in bytes. Entries that do not
//! fit are dropped and reported to the subscriber individually. Without subscribers, a push costs one read of
//! a counter.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use grapevine_storage::index::Matcher;
use grapevine_storage::stream::Labels;
use tokio::sync::mpsc;

use crate::push::batch::PushBatch;

/// The maximum number of queued pushes for one subscriber.
const QUEUE_MAX: usize = 1024;
/// The maximum bytes of queued pushes for one subscriber. Subscribers share one copy of each push.
const QUEUE_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of dropped entries that are reported to a subscriber at once. More are only counted.
const MISSED_MAX: usize = 1000;

/// An entry that was dropped for a subscriber.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missed {
    /// Its stream.
    pub labels: Labels,
    /// Its timestamp, in nanoseconds.
    pub timestamp: i64,
}

/// The state that a subscriber shares with the publisher.
#[derive(Debug, Default)]
struct Shared {
    queued_bytes: AtomicU64,
    missed: Mutex<Vec<Missed>>,
    /// The number of dropped entries beyond [`MISSED_MAX`].
    untold: AtomicU64,
}

impl Shared {
    fn missed(&self) -> MutexGuard<'_, Vec<Missed>> {
        self.missed.lock().expect("no one panics with the list of missed lines locked")
    }
}

#[derive(Debug)]
struct Subscriber {
    tenant: Arc<str>,
    matchers: Vec<Matcher>,
    queue: mpsc::Sender<Arc<PushBatch>>,
    shared: Arc<Shared>,
}

/// All live tail subscribers.
#[derive(Debug, Default)]
pub struct Subscribers {
    count: AtomicUsize,
    all: Mutex<BTreeMap<u64, Subscriber>>,
    next: AtomicU64,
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
    queue: mpsc::Receiver<Arc<PushBatch>>,
    shared: Arc<Shared>,
}

impl Subscribers {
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
        let shared = Arc::new(Shared::default());
        let follower = Subscriber { tenant: tenant.clone(), matchers, queue: sender, shared: shared.clone() };
        all.insert(id, follower);
        self.count.store(all.len(), Ordering::Release);
        Ok(Subscription { id, registry: self.clone(), queue, shared })
    }

    /// Sends a durable and visible push to the subscribers.
    pub fn publish(&self, tenant: &Arc<str>, batch: PushBatch) {
        if self.count.load(Ordering::Acquire) == 0 {
            return;
        }
        let all = self.all();
        let batch = Arc::new(batch);
        for follower in all.values().filter(|follower| follower.tenant == *tenant) {
            follower.offer(&batch);
        }
    }
}

impl Subscriber {
    fn wants(&self, labels: &Labels) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
    }

    fn offer(&self, batch: &Arc<PushBatch>) {
        if !batch.streams().iter().any(|stream| self.wants(stream.labels())) {
            return;
        }
        let bytes = batch.memory() as u64;
        // Count it before queueing it, because the receiver may dequeue and subtract it immediately.
        let queued = self.shared.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = queued + bytes <= QUEUE_BYTES_MAX;
        if !fits || self.queue.try_send(batch.clone()).is_err() {
            self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.miss(batch);
        }
    }

    fn miss(&self, batch: &PushBatch) {
        let mut missed = self.shared.missed();
        for stream in batch.streams().iter().filter(|stream| self.wants(stream.labels())) {
            batch.for_each_entry(stream, |entry| {
                if missed.len() < MISSED_MAX {
                    missed.push(Missed { labels: stream.labels().clone(), timestamp: entry.timestamp });
                } else {
                    self.shared.untold.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    }
}

impl Subscription {
    /// Returns the next push that has entries of matching streams. It may contain other streams too.
    pub async fn next(&mut self) -> Option<Arc<PushBatch>> {
        let batch = self.queue.recv().await?;
        self.shared.queued_bytes.fetch_sub(batch.memory() as u64, Ordering::Relaxed);
        Some(batch)
    }

    /// Takes the entries that were dropped since the last call, and the number of further ones that are not listed.
    pub fn take_missed(&self) -> (Vec<Missed>, u64) {
        (std::mem::take(&mut self.shared.missed()), self.shared.untold.swap(0, Ordering::Relaxed))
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

    use super::{MISSED_MAX, QUEUE_MAX, Subscribers, TooMany};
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
        let registry = Arc::new(Subscribers::default());
        let (t, u): (Arc<str>, Arc<str>) = ("t".into(), "u".into());
        let mut one = registry.subscribe(&t, app("a"), 9).unwrap();
        registry.publish(&u, batch("a", 0..1));
        registry.publish(&t, batch("b", 1..2));
        registry.publish(&t, batch("a", 2..4));
        assert_eq!(one.next().await.unwrap().entry_count(), 2);
        drop(one);
        let mut later = registry.subscribe(&t, app("a"), 9).unwrap();
        registry.publish(&t, batch("a", 4..5));
        assert_eq!(later.next().await.unwrap().entry_count(), 1);
    }

    #[test]
    fn subscribers_are_limited_per_tenant() {
        let registry = Arc::new(Subscribers::default());
        let (t, u): (Arc<str>, Arc<str>) = ("t".into(), "u".into());
        let one = registry.subscribe(&t, app("a"), 1).unwrap();
        assert_eq!(registry.subscribe(&t, app("a"), 1).unwrap_err(), TooMany { count: 2 });
        assert!(registry.subscribe(&u, app("a"), 1).is_ok());
        drop(one);
        assert!(registry.subscribe(&t, app("a"), 1).is_ok());
    }

    #[test]
    fn each_line_that_a_slow_subscriber_misses_is_reported() {
        let registry = Arc::new(Subscribers::default());
        let tenant: Arc<str> = "t".into();
        let slow = registry.subscribe(&tenant, app("a"), 1).unwrap();
        for n in 0..QUEUE_MAX as i64 {
            registry.publish(&tenant, batch("a", n..n + 1));
        }
        assert_eq!(slow.take_missed(), (Vec::new(), 0));
        let all = 7000..7000 + MISSED_MAX as i64 + 5;
        registry.publish(&tenant, batch("a", all));
        let (missed, untold) = slow.take_missed();
        assert_eq!((missed.len(), untold), (MISSED_MAX, 5));
        assert_eq!((missed[0].timestamp, missed[0].labels.get("app")), (7000, Some("a")));
        assert_eq!(slow.take_missed(), (Vec::new(), 0));
    }
}
