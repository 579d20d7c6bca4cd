//! Collects the streams that received late lines on the write path, until the ruler picks them up.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::{Mutex, PoisonError, RwLock};

use grapevine_ingest::push::batch::PushBatch;
use grapevine_ruler::Labels;
use grapevine_ruler::late::Late;
use grapevine_ruler::recorded::LABEL;

/// The age from which a line counts as late, ns. A group with a short interval may have missed it by then.
const LATE_AFTER: i64 = 15_000_000_000;
/// The maximum number of streams that are tracked for a tenant. Beyond it, all the tenant's rules are evaluated again.
const STREAMS_MAX: usize = 1000;

/// The timestamps of the oldest and the newest late line of each stream, ns.
pub type Spans = BTreeMap<Option<Labels>, (i64, i64)>;

/// The late lines that the ruler has not picked up yet.
#[derive(Debug)]
pub struct LateLines {
    /// The maximum age of lines that are tracked, ns.
    back: i64,
    /// The tenants that have rules. Other tenants are not tracked.
    watched: RwLock<BTreeSet<String>>,
    tenants: Mutex<BTreeMap<String, Spans>>,
}

impl LateLines {
    /// Tracks lines that are at most `back` ns old.
    pub fn new(back: i64) -> Self {
        LateLines { back, watched: RwLock::default(), tenants: Mutex::default() }
    }

    /// Sets the tenants whose lines are tracked.
    pub fn watch(&self, tenants: BTreeSet<String>) {
        *self.watched.write().unwrap_or_else(PoisonError::into_inner) = tenants;
    }

    /// The late lines of a push.
    pub fn find(&self, tenant: &str, batch: &PushBatch, now: i64) -> Spans {
        let mut found = Spans::new();
        if self.back == 0 || !self.watched.read().unwrap_or_else(PoisonError::into_inner).contains(tenant) {
            return found;
        }
        let range = now.saturating_sub(self.back)..now.saturating_sub(LATE_AFTER);
        for stream in batch.streams() {
            let Some(span) = batch.span_within(stream, &range) else { continue };
            // Recorded samples carry their evaluation time, so they do not count as late.
            if stream.labels().iter().all(|(name, _)| name != LABEL) {
                let labels = stream.labels().iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
                add(&mut found, Some(labels.collect()), span);
            }
        }
        found
    }

    /// Stores late lines until `take` is called.
    pub fn note(&self, tenant: &str, found: Spans) {
        if found.is_empty() {
            return;
        }
        let mut tenants = self.tenants.lock().unwrap_or_else(PoisonError::into_inner);
        let known = tenants.entry(tenant.to_owned()).or_default();
        found.into_iter().for_each(|(labels, span)| add(known, labels, span));
    }

    /// Removes and returns the late lines of each tenant, with `now` (ns) as their arrival time.
    pub fn take(&self, now: i64) -> BTreeMap<String, Vec<Late>> {
        let tenants = take(&mut *self.tenants.lock().unwrap_or_else(PoisonError::into_inner));
        let late = |spans: Spans| {
            let spans = spans.into_iter();
            spans.map(|(labels, (from, to))| Late { labels, from, to, came_at: now }).collect()
        };
        tenants.into_iter().map(|(tenant, spans)| (tenant, late(spans))).collect()
    }
}

fn add(spans: &mut Spans, labels: Option<Labels>, (from, to): (i64, i64)) {
    let is_full = spans.len() >= STREAMS_MAX && !spans.contains_key(&labels);
    let known = spans.entry(labels.filter(|_| !is_full)).or_insert((from, to));
    *known = (known.0.min(from), known.1.max(to));
}

#[cfg(test)]
mod tests {
    use super::{STREAMS_MAX, Spans, add};

    #[test]
    fn too_many_late_streams_collapse_into_a_wildcard() {
        let mut spans = Spans::new();
        for n in 0..2 * STREAMS_MAX as i64 {
            add(&mut spans, Some([("app".to_owned(), n.to_string())].into()), (n, n));
        }
        assert_eq!((spans.len(), spans[&None].1), (STREAMS_MAX + 1, 2 * STREAMS_MAX as i64 - 1));
    }
}
