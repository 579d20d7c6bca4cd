//! Combines the records of reads that an open web UI repeats, such as the refreshes of a dashboard.
//!
//! In each window, the first request is recorded at once. Those that differ from it only in their time range become one
//! record, whose range covers all of them. A client that poses as the web UI can therefore hide nothing that it has read.

use std::collections::BTreeMap;

use super::event::{Event, Outcome};

/// Maximum size of the requests that are remembered in a window. Further ones are recorded individually.
const BYTES_MAX: usize = 2 << 20;
/// The length of a timestamp in nanoseconds, as the web UI sends it. Other formats are not combined.
const TIMESTAMP_DIGITS: usize = 19;

/// The outcome, the tenants, the fields without the time range, and the names of the fields with that range.
type Key = (Outcome, Vec<String>, String, Vec<&'static str>);

#[derive(Debug)]
struct Repetitions {
    summary: Event,
    count: u64,
}

/// The requests of the current window.
#[derive(Debug, Default)]
pub(super) struct Polls {
    requests: BTreeMap<Key, Repetitions>,
    bytes: usize,
}

impl Polls {
    /// Counts an event if it repeats an earlier one. Otherwise it returns false, and the caller must record the event.
    pub(super) fn count(&mut self, event: &Event) -> bool {
        let (names, mut summary) = (range_fields(event), event.clone());
        summary.fields.remove("duration_ms");
        names.iter().for_each(|name| summary.fields.remove(name));
        let line = summary.fields.to_line();
        let bytes =
            line.len() + event.tenants.iter().map(|name| name.len() + size_of::<String>()).sum::<usize>();
        let key: Key = (event.outcome, event.tenants.clone(), line, names.to_vec());
        let Some(known) = self.requests.get_mut(&key) else {
            if self.bytes + bytes <= BYTES_MAX {
                self.bytes += bytes;
                self.requests.insert(key, Repetitions { summary, count: 0 });
            }
            return false;
        };
        known.count += 1;
        let fields = &mut known.summary.fields;
        // These timestamps have the order of their text.
        for time in names.iter().filter_map(|name| event.fields.text(name)) {
            if fields.text("start").is_none_or(|start| time < start) {
                fields.set_text("start", time);
            }
            if fields.text("end").is_none_or(|end| time > end) {
                fields.set_text("end", time);
            }
        }
        true
    }

    /// Closes the window, and returns one event for each request that was repeated.
    pub(super) fn close(&mut self) -> Vec<Event> {
        let repeated = std::mem::take(self).requests.into_values().filter(|known| known.count > 0);
        let with_count = |Repetitions { mut summary, count }: Repetitions| {
            summary.fields.set_number("count", count);
            summary
        };
        repeated.map(with_count).collect()
    }
}

/// The fields that have the time range of a query, if it can be combined with other ranges.
fn range_fields(event: &Event) -> &'static [&'static str] {
    let is_timestamp = |text: &str| {
        let is_number = !text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit());
        text == "0" || is_number && text.len() == TIMESTAMP_DIGITS
    };
    match ["start", "end", "time"].map(|name| event.fields.text(name).map(is_timestamp)) {
        [Some(true), Some(true), None] => &["start", "end"],
        [None, None, Some(true)] => &["time"],
        _ => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, Polls};
    use crate::audit::event::{Event, Fields, Outcome};

    fn event(name: &'static str, text: &str) -> Event {
        let mut fields = Fields::default();
        fields.set_text(name, text);
        Event { kind: "query", outcome: Outcome::Success, tenants: Vec::new(), fields }
    }

    #[test]
    fn only_times_in_nanoseconds_are_combined() {
        let mut polls = Polls::default();
        let times = ["1700000000000000005", "1700000000000000009", "1700000000000000001", "1600000000"];
        assert_eq!(times.map(|time| polls.count(&event("time", time))), [false, true, true, false]);
        let lines: Vec<String> = polls.close().iter().map(|event| event.fields.to_line()).collect();
        assert_eq!(lines, [r#"{"start":"1700000000000000001","end":"1700000000000000009","count":2}"#]);
        assert!(!polls.count(&event("time", times[0])), "the next window starts empty");
    }

    #[test]
    fn requests_beyond_the_memory_limit_are_recorded_individually() {
        let (mut polls, last) = (Polls::default(), BYTES_MAX / 10_000);
        let mut count = |number: usize| polls.count(&event("query", &format!("{number:10000}")));
        assert!(!(0..=last).any(&mut count));
        assert!(count(0) && !count(last));
    }
}
