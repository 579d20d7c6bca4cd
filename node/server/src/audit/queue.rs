//! The bounded queue of records that are not stored yet. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub(crate) use grapevine_base::config::sections::audit::OTHER_TENANT;
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_ingest::tenant::AUDIT_LABEL;
use grapevine_storage::index::Day;

use super::event::{Event, Fields, Outcome};

/// Maximum memory of the queue, which is enough for about 30,000 ordinary records. More bridges a longer outage.
pub(super) const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The size at which a batch is closed.
const BATCH_BYTES: usize = 1 << 20;
/// The memory of a record or a tenant name beside its text.
const OVERHEAD_BYTES: usize = 100;
/// Maximum number of tenants of one event that get a record of their own.
const EVENT_TENANTS_MAX: usize = 100;
/// Maximum number of values of the label `tenant` in a day. Clients choose the names, and each name adds streams.
const TENANT_LABELS_MAX: usize = 10_000;
/// Requests that did not succeed add values only up to this number, because they can name any tenant.
const FAILED_TENANT_LABELS_MAX: usize = 1000;

#[derive(Debug)]
struct Record {
    timestamp: i64,
    kind: &'static str,
    outcome: Outcome,
    /// The line is stored once for each of these. `None` leaves out the label `tenant`.
    tenants: Vec<Option<String>>,
    line: String,
}

impl Record {
    fn bytes(&self) -> usize {
        let names = self.tenants.iter().flatten().map(|name| name.len() + OVERHEAD_BYTES);
        self.line.len() + OVERHEAD_BYTES + names.sum::<usize>()
    }
}

/// Records that were dropped, and that the trail does not mention yet.
#[derive(Clone, Copy, Debug)]
struct Gap {
    count: u64,
    first: i64,
    last: i64,
}

/// The records that wait to be stored, oldest first.
#[derive(Debug, Default)]
pub(super) struct Queue {
    records: VecDeque<Record>,
    bytes: usize,
    gap: Option<Gap>,
    /// The values of the label `tenant` that were used on `day`.
    labels: BTreeSet<String>,
    day: Option<Day>,
}

impl Queue {
    /// The number of queued records.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there is room for summarized events. The other half of the queue is kept for all other records.
    pub(super) fn is_below_half(&self) -> bool {
        self.bytes < QUEUE_BYTES_MAX / 2
    }

    /// Adds the records of an event. Returns how many were dropped because the queue is full.
    pub(super) fn push(&mut self, event: Event, now: i64) -> u64 {
        let Event { kind, outcome, tenants, mut fields } = event;
        let record = |tenants: Vec<Option<String>>, fields: &Fields| Record {
            timestamp: now,
            kind,
            outcome,
            tenants,
            line: fields.to_line(),
        };
        if tenants.is_empty() {
            return self.add(record(vec![None], &fields));
        }
        if self.day.replace(Day::of(now)) != Some(Day::of(now)) {
            self.labels.clear();
        }
        let (mut labeled, mut others) = (Vec::new(), Vec::new());
        for tenant in tenants {
            match labeled.len() < EVENT_TENANTS_MAX && self.admit_label(&tenant, outcome) {
                true => labeled.push(Some(tenant)),
                false => others.push(tenant),
            }
        }
        let mut dropped = 0;
        if !labeled.is_empty() {
            dropped += self.add(record(labeled, &fields));
        }
        if !others.is_empty() {
            fields.set_text("tenants", &others.join("|"));
            dropped += self.add(record(vec![Some(OTHER_TENANT.to_owned())], &fields));
        }
        dropped
    }

    fn admit_label(&mut self, tenant: &str, outcome: Outcome) -> bool {
        let limit = if outcome == Outcome::Success { TENANT_LABELS_MAX } else { FAILED_TENANT_LABELS_MAX };
        self.labels.contains(tenant) || self.labels.len() < limit && self.labels.insert(tenant.to_owned())
    }

    fn add(&mut self, record: Record) -> u64 {
        if self.bytes + record.bytes() > QUEUE_BYTES_MAX {
            let gap = self.gap.get_or_insert(Gap { count: 0, first: record.timestamp, last: 0 });
            (gap.count, gap.last) = (gap.count + 1, record.timestamp);
            return 1;
        }
        self.bytes += record.bytes();
        self.records.push_back(record);
        0
    }

    /// The oldest records as streams, and their number. They stay queued until [`Self::remove`] is called.
    pub(super) fn batch(&self) -> (Vec<StreamLines>, usize) {
        let mut streams: BTreeMap<(&str, Outcome, Option<&str>), Vec<Line>> = BTreeMap::new();
        let (mut bytes, mut count) = (0, 0);
        for record in &self.records {
            if bytes >= BATCH_BYTES {
                break;
            }
            for tenant in &record.tenants {
                let text = record.line.clone().into_bytes();
                bytes += text.len();
                let line = Line { timestamp: record.timestamp, text, metadata: Vec::new() };
                streams.entry((record.kind, record.outcome, tenant.as_deref())).or_default().push(line);
            }
            count += 1;
        }
        let streams = streams.into_iter().map(|((kind, outcome, tenant), lines)| {
            let labels = [(AUDIT_LABEL, kind), ("outcome", outcome.name())];
            let labels = labels.into_iter().chain(tenant.map(|tenant| ("tenant", tenant)));
            StreamLines { labels: labels.map(|(name, value)| (name.into(), value.into())).collect(), lines }
        });
        (streams.collect(), count)
    }

    /// Removes the oldest records.
    pub(super) fn remove(&mut self, count: usize) {
        self.bytes -= self.records.drain(..count).map(|record| record.bytes()).sum::<usize>();
    }

    /// An event that reports the records that were dropped, once there is room for it.
    pub(super) fn take_gap(&mut self) -> Option<Event> {
        let has_room = self.is_below_half();
        let Gap { count, first, last } = self.gap.take_if(|_| has_room)?;
        let mut fields = Fields::default();
        fields.set_text("reason", "records were dropped because the queue was full");
        fields.set_number("count", count);
        for (name, time) in [("start", first), ("end", last)] {
            fields.set_text(name, &grapevine_ruler::rfc3339(time));
        }
        Some(Event { kind: "gap", outcome: Outcome::Error, tenants: Vec::new(), fields })
    }
}

#[cfg(test)]
mod tests {
    use super::{EVENT_TENANTS_MAX, FAILED_TENANT_LABELS_MAX, OTHER_TENANT, Queue};
    use crate::audit::event::{Event, Fields, Outcome};

    fn event(outcome: Outcome, tenants: std::ops::Range<usize>) -> Event {
        let tenants = tenants.map(|number| format!("t{number}")).collect();
        Event { kind: "query", outcome, tenants, fields: Fields::default() }
    }

    /// The label `tenant` and the first line of each queued stream.
    fn streams(queue: &Queue) -> Vec<(String, String)> {
        let streams = queue.batch().0.into_iter();
        streams
            .map(|s| (s.labels[2].1.clone(), String::from_utf8(s.lines[0].text.clone()).unwrap()))
            .collect()
    }

    #[test]
    fn tenants_beyond_the_limits_share_one_stream_and_are_named_in_the_line() {
        let mut queue = Queue::default();
        queue.push(event(Outcome::Success, 0..EVENT_TENANTS_MAX + 2), 0);
        let found = streams(&queue);
        assert_eq!(found.len(), EVENT_TENANTS_MAX + 1);
        assert_eq!(found[0], (OTHER_TENANT.to_owned(), r#"{"tenants":"t100|t101"}"#.to_owned()));
        assert_eq!(found[1], ("t0".to_owned(), "{}".to_owned()), "a record names no other tenant");

        let mut queue = Queue::default();
        for number in 0..3 * FAILED_TENANT_LABELS_MAX {
            queue.push(event(Outcome::Denied, number..number + 1), 0);
        }
        queue.push(event(Outcome::Success, 9999..10_000), 0);
        let found = streams(&queue);
        assert_eq!(found.len(), FAILED_TENANT_LABELS_MAX + 2);
        assert_eq!(found[0].0, "t9999", "rejected requests leave room for real tenants");
    }
}
