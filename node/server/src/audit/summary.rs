//! Limits the records of events that anybody can cause at any rate, such as failed logins.
//!
//! In each window, the first events of a source are recorded one by one. The others are counted, and each count becomes
//! one record when the window closes. This module does no I/O.

use std::collections::BTreeMap;

use super::event::{Event, Outcome};

/// Maximum number of events of one source that are recorded individually in a window.
pub(super) const PER_SOURCE_MAX: u64 = 10;
/// Maximum number of events of all sources that are recorded individually in a window.
const INDIVIDUAL_MAX: u64 = 200;
/// Maximum number of sources that are told apart in a window. Further ones share one count for each kind and outcome.
const SOURCES_MAX: usize = 200;
/// The fields that identify a source, and that its summary has.
const SOURCE_FIELDS: [&str; 4] = ["user", "user_hash", "address", "reason"];

/// The kind, the outcome, the tenants and the source fields of an event.
type SourceKey = (&'static str, Outcome, Vec<String>, String);

#[derive(Debug)]
struct Source {
    summary: Event,
    recorded: u64,
    counted: u64,
}

/// The counts of the current window.
#[derive(Debug, Default)]
pub(super) struct Summaries {
    sources: BTreeMap<SourceKey, Source>,
    recorded: u64,
}

impl Summaries {
    /// Returns the event if it is to be recorded now, and otherwise counts it. Without `has_room` it is always counted.
    pub(super) fn offer(&mut self, mut event: Event, has_room: bool) -> Option<Event> {
        // Only a query can concern several tenants, and queries are not summarized.
        event.tenants.truncate(1);
        let key_of =
            |event: &Event| (event.kind, event.outcome, event.tenants.clone(), event.fields.to_line());
        let mut summary = Event { fields: event.fields.only(&SOURCE_FIELDS), ..event.clone() };
        if self.sources.len() >= SOURCES_MAX && !self.sources.contains_key(&key_of(&summary)) {
            summary = Event { tenants: Vec::new(), fields: summary.fields.only(&[]), ..summary };
        }
        let source =
            self.sources.entry(key_of(&summary)).or_insert(Source { summary, recorded: 0, counted: 0 });
        if !has_room || source.recorded >= PER_SOURCE_MAX || self.recorded >= INDIVIDUAL_MAX {
            source.counted += 1;
            return None;
        }
        source.recorded += 1;
        self.recorded += 1;
        event.fields.set_number("count", 1);
        Some(event)
    }

    /// Closes the window, and returns one event for each source with events that were only counted.
    pub(super) fn close(&mut self) -> Vec<Event> {
        let sources = std::mem::take(self).sources.into_values().filter(|source| source.counted > 0);
        let with_count = |Source { mut summary, counted, .. }: Source| {
            summary.fields.set_number("count", counted);
            summary
        };
        sources.map(with_count).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::{INDIVIDUAL_MAX, SOURCES_MAX, Summaries};
    use crate::audit::event::{Event, Fields, Outcome};

    fn failure(address: usize) -> Event {
        let mut fields = Fields::default();
        fields.set_text("address", &address.to_string());
        Event { kind: "login", outcome: Outcome::Denied, tenants: Vec::new(), fields }
    }

    #[test]
    fn a_flood_from_many_addresses_makes_few_records_whose_counts_add_up() {
        let mut summaries = Summaries::default();
        let mut events: Vec<Event> =
            (0..20_000).filter_map(|number| summaries.offer(failure(number % 5000), true)).collect();
        events.extend(summaries.close());
        assert_eq!(events.len(), INDIVIDUAL_MAX as usize + SOURCES_MAX + 1);
        let count = |event: &Event| {
            serde_json::from_str::<Value>(&event.fields.to_line()).unwrap()["count"].as_u64().unwrap()
        };
        assert_eq!(events.iter().map(count).sum::<u64>(), 20_000);
        assert!(summaries.offer(failure(0), true).is_some(), "the next window starts empty");
        assert!(summaries.offer(failure(1), false).is_none(), "the queue is kept for other records");
    }
}
