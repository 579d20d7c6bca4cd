//! Reads the systemd journal with the agent's reader, and labels its entries as the embedded agent does.
//!
//! A user who is not in a group such as `systemd-journal` can read only their own entries, or none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use grapevine_agent::config::Journal;
use grapevine_agent::files::disk::SystemDisk;
use grapevine_agent::journal::file::{JournalEntry, Place};
use grapevine_agent::journal::{Directory, entry_labels};
use grapevine_base::runtime::env::{SystemClock, WallClock};
use grapevine_pipeline::relabel::Rule;

use super::feed::{Enough, LINES_MAX, Outlet, Record};
use crate::cli::output::LabelMap;
use crate::cli::server::log_sources::journal_settings;

/// Older entries are not read.
const AGE_MAX: Duration = Duration::from_secs(60 * 86_400);
/// Maximum number of streams. Entries of further units go to the unit `other`.
const STREAMS_MAX: usize = 300;
/// Longer label values are truncated, because the node would reject the whole push.
const LABEL_BYTES_MAX: usize = 256;
/// Maximum number of entries in a poll, so that a busy journal does not hold up the files.
const POLL_ENTRIES_MAX: usize = 50_000;

/// The journal, and how far it has been read.
#[derive(Debug)]
pub(super) struct HostJournal {
    settings: Journal,
    rules: Arc<[Rule]>,
    directory: Directory,
    previous: Option<Place>,
    streams: BTreeSet<Arc<LabelMap>>,
}

fn microseconds_ago(age: Duration) -> u64 {
    u64::try_from(SystemClock.now() / 1000).unwrap_or(0).saturating_sub(age.as_micros() as u64)
}

impl HostJournal {
    /// Reads the newest entries of this host's journal, if there is one.
    pub(super) fn read(outlet: &mut Outlet) -> HostJournal {
        let mut journal = HostJournal::new();
        if journal.directory.limit_to_newest(&SystemDisk, LINES_MAX as u64) {
            outlet.mark_incomplete();
        }
        if journal.send(usize::MAX, outlet) == Err(Enough) {
            // Tailing has no limits, so it must not continue with the remaining entries.
            journal.directory = Directory::new(None, None, microseconds_ago(Duration::ZERO));
        }
        journal
    }

    /// Reads new entries.
    pub(super) fn poll(&mut self, outlet: &mut Outlet) -> Result<(), Enough> {
        self.send(POLL_ENTRIES_MAX, outlet)
    }

    fn new() -> HostJournal {
        let (settings, rules) = journal_settings();
        let directory = Directory::new(None, None, microseconds_ago(AGE_MAX));
        HostJournal { settings, rules, directory, previous: None, streams: BTreeSet::new() }
    }

    fn send(&mut self, entries_max: usize, outlet: &mut Outlet) -> Result<(), Enough> {
        self.directory.look(&SystemDisk);
        for _ in 0..entries_max {
            let Some(entry) = self.directory.read() else { break };
            if let Some(record) = self.record(entry) {
                outlet.put(record)?;
            }
        }
        Ok(())
    }

    fn record(&mut self, JournalEntry { place, mut fields }: JournalEntry) -> Option<Record> {
        let timestamp = place.timestamp(self.previous.replace(place));
        let line = fields.remove("MESSAGE").filter(|line| !line.is_empty())?;
        let mut labels = entry_labels(fields, &self.settings, &self.rules)?;
        // The embedded agent moves these to structured metadata, which a record does not have.
        for name in ["level", "container_id_full", "program", "unit_instance"] {
            labels.remove(name);
        }
        for value in labels.values_mut() {
            value.truncate(value.floor_char_boundary(LABEL_BYTES_MAX));
        }
        if self.streams.len() >= STREAMS_MAX && !self.streams.contains(&labels) {
            labels.insert("unit".to_owned(), "other".to_owned());
        }
        let labels = self.streams.get(&labels).cloned().unwrap_or_else(|| Arc::new(labels));
        if self.streams.len() < STREAMS_MAX {
            self.streams.insert(labels.clone());
        }
        Some(Record { labels, timestamp, line })
    }
}

#[cfg(test)]
mod tests {
    use grapevine_agent::journal::file::{JournalEntry, Place};
    use grapevine_pipeline::labels::to_selector;

    use super::{HostJournal, LABEL_BYTES_MAX, STREAMS_MAX};

    fn entry(realtime: u64, unit: &str) -> JournalEntry {
        let fields = [("MESSAGE", "hi"), ("PRIORITY", "3"), ("_HOSTNAME", "a"), ("SYSLOG_IDENTIFIER", unit)];
        let fields = fields.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        JournalEntry { place: Place { realtime, ..Place::default() }, fields }
    }

    #[test]
    fn an_entry_keeps_its_time_and_gets_the_labels_of_the_embedded_agent() {
        let record = HostJournal::new().record(entry(5, "sudo")).unwrap();
        assert_eq!((record.timestamp, record.line.as_str()), (5000, "hi"));
        assert_eq!(to_selector(&record.labels), r#"{host="a", job="journal", unit="sudo"}"#);
    }

    #[test]
    fn the_number_of_streams_and_the_length_of_labels_are_limited() {
        let mut journal = HostJournal::new();
        let mut unit = |name: &str| journal.record(entry(5, name)).unwrap().labels["unit"].clone();
        assert_eq!(unit(&"x".repeat(5000)).len(), LABEL_BYTES_MAX);
        for number in 1..STREAMS_MAX {
            assert_eq!(unit(&number.to_string()), number.to_string());
        }
        assert_eq!([unit("late"), unit("1")], ["other", "1"]);
    }
}
