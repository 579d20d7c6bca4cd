//! Decides when a batch is sent: when it is full or has waited long enough.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::labels::{Labels, TENANT};
use tokio::time::Instant;

use super::batch::Batch;
use crate::limits::BATCHES_WAITING_MAX;

/// Batching settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Maximum size of the lines in a batch, in bytes.
    pub bytes: usize,
    /// Maximum time that the first line waits before its batch is sent.
    pub wait: Duration,
    /// The tenant of lines that have no tenant label.
    pub tenant: Option<String>,
    /// Labels added to every stream that does not already have them.
    pub external: Labels,
}

/// Collects lines into batches.
#[derive(Debug)]
pub struct Batcher {
    settings: Settings,
    /// The open batch of each tenant, with the time at which its first line was added.
    filling: BTreeMap<Option<String>, (Instant, Batch)>,
    ready: VecDeque<Batch>,
    /// The labels of the last line, and their tenant.
    last: Option<(Arc<Labels>, Option<String>)>,
}

impl Batcher {
    /// Creates an empty batcher.
    pub fn new(settings: Settings) -> Batcher {
        Batcher { settings, filling: BTreeMap::new(), ready: VecDeque::new(), last: None }
    }

    /// Whether readers should wait because batches are filled faster than they are sent.
    pub fn is_full(&self) -> bool {
        self.ready.len() >= BATCHES_WAITING_MAX
    }

    /// Whether the batcher holds no lines.
    pub fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.filling.is_empty()
    }

    /// Adds an entry.
    pub fn add(&mut self, entry: Entry, now: Instant) {
        let is_same = self.last.as_ref().is_some_and(|(labels, _)| Arc::ptr_eq(labels, &entry.labels));
        if !is_same {
            let tenant = entry.labels.get(TENANT).or(self.settings.tenant.as_ref()).cloned();
            self.last = Some((entry.labels.clone(), tenant));
        }
        let tenant = self.last.as_ref().and_then(|(_, tenant)| tenant.as_ref());
        let is_over =
            |batch: &Batch| batch.bytes + entry.line.len() > self.settings.bytes && batch.entries > 0;
        // A look-up by reference needs an owned key of the same type.
        let tenant = tenant.cloned();
        if let Some((_, batch)) = self.filling.get(&tenant)
            && is_over(batch)
        {
            self.ready.extend(self.filling.remove(&tenant).map(|(_, batch)| batch));
        }
        let new = || (now, Batch::new(tenant.clone()));
        let (_, batch) = self.filling.entry(tenant.clone()).or_insert_with(new);
        batch.add(entry, &self.settings.external);
    }

    /// Returns a batch that is due. With `all`, returns any batch.
    pub fn poll(&mut self, all: bool, now: Instant) -> Option<Batch> {
        if let Some(batch) = self.ready.pop_front() {
            return Some(batch);
        }
        let is_due = |since: &Instant| all || now.saturating_duration_since(*since) >= self.settings.wait;
        let tenant = self.filling.iter().find(|(_, (since, _))| is_due(since))?.0.clone();
        self.filling.remove(&tenant).map(|(_, batch)| batch)
    }

    /// When the next batch is due.
    pub fn due(&self) -> Option<Instant> {
        let first = self.filling.values().map(|(since, _)| *since).min();
        first.map(|first| first + self.settings.wait)
    }

    /// From when on [`Self::poll`] returns a batch, or `None` if there are no lines.
    pub(super) fn next_due(&self, all: bool, now: Instant) -> Option<Instant> {
        if !self.ready.is_empty() {
            return Some(now);
        }

        self.due().map(|due| if all { now } else { due })
    }

    /// Changes the maximum size of the lines in a batch.
    pub(super) fn set_bytes(&mut self, bytes: usize) {
        self.settings.bytes = bytes;
    }

    /// The size of all lines.
    pub(super) fn bytes(&self) -> usize {
        self.filling.values().map(|(_, batch)| batch).chain(&self.ready).map(|batch| batch.bytes).sum()
    }

    /// The oldest timestamp of all lines, in nanoseconds since the Unix epoch.
    pub fn oldest(&self) -> Option<i64> {
        let filling = self.filling.values().map(|(_, batch)| batch.oldest);
        filling.chain(self.ready.iter().map(|batch| batch.oldest)).min()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use grapevine_pipeline::entry::Entry;
    use grapevine_pipeline::labels::{Labels, TENANT};
    use tokio::time::Instant;

    use super::{Batcher, Settings};

    fn line(tenant: &str, text: &'static str) -> Entry {
        let labels: Labels = [(TENANT.to_owned(), tenant.to_owned())].into();
        let labels = Arc::new(if tenant.is_empty() { Labels::new() } else { labels });
        Entry { labels, line: text.as_bytes().into(), ..Entry::default() }
    }

    fn batcher() -> Batcher {
        let tenant = Some("default".to_owned());
        Batcher::new(Settings { bytes: 10, wait: Duration::from_secs(1), tenant, external: Labels::new() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_leaves_when_it_is_full_or_has_waited() {
        let (mut batcher, start) = (batcher(), Instant::now());
        batcher.add(line("", "123456"), start);
        assert!(batcher.poll(false, start).is_none());
        batcher.add(line("", "78901"), start + Duration::from_millis(500));
        assert_eq!(batcher.poll(false, start).unwrap().entries, 1);
        let due = batcher.due().unwrap();
        assert!(batcher.poll(false, due - Duration::from_millis(1)).is_none());
        assert_eq!(batcher.poll(false, due).unwrap().bytes, 5);
        assert!(batcher.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn each_tenant_has_batches_of_its_own() {
        let (mut batcher, now) = (batcher(), Instant::now());
        for (tenant, text) in [("a", "1"), ("", "2"), ("a", "3")] {
            batcher.add(line(tenant, text), now);
        }
        let mut batches = Vec::new();
        while let Some(batch) = batcher.poll(true, now) {
            batches.push((batch.tenant.unwrap(), batch.entries));
        }
        assert_eq!(batches, [("a".to_owned(), 2), ("default".to_owned(), 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_full_when_batches_wait() {
        let (mut batcher, now) = (batcher(), Instant::now());
        for _ in 0..=super::BATCHES_WAITING_MAX {
            assert!(!batcher.is_full());
            batcher.add(line("", "1234567890"), now);
        }
        assert!(batcher.is_full());
    }
}
