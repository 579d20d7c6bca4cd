//! The systemd journal source: reads all journal files as one log, in write order.

pub(crate) mod copies;
mod directory;
mod discarded;
pub mod file;
mod gaps;
mod losses;
pub(crate) mod matches;
mod place;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::journal::{Names, PIECE_WAIT, Piece, Pieces, writer};
use grapevine_pipeline::labels::{Labels, visible};
use grapevine_pipeline::relabel::{Rule, relabel};
use grapevine_pipeline::stages::push_text;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

pub use self::directory::Directory;
use self::discarded::Discarded;
use self::file::{JournalEntry, Place, Record};
use self::losses::{NO_LABELS, NO_MESSAGE, NOT_UTF8};
use crate::config::Journal;
use crate::files::disk::Disk;
use crate::host::health::BacklogGauge;
use crate::host::lag::Backlog;
use crate::metrics::{JOURNAL_ERRORS, JOURNAL_LINES};
use crate::run::book::Cursor;
use crate::run::worker::{Pause, Worker};

/// How often the journal is polled for new entries.
const POLL: Duration = Duration::from_millis(250);
/// How often the directories are listed even if their modification times have not changed.
const LOOK: Duration = Duration::from_secs(5);
/// Maximum number of entries passed on at once.
const ENTRIES_MAX: usize = 1000;

/// Maximum number of deleted files that stay open while their entries cannot be saved. Each has up to 128 MiB by default.
const DELETED_FILES_MAX: usize = 8;

/// How often the entries that wait for the destination are counted, and saved if the journal is volatile. A longer interval
/// loses more in a power failure, and a shorter one creates more small batches.
const SECURE_INTERVAL: Duration = Duration::from_secs(30);
/// How long a volatile journal is saved at a time. It must be well below the timeout of a shutdown.
const SAVE_TIME_MAX: Duration = Duration::from_millis(1500);

/// The notes of a cursor: the last gap and the last notice of discarded messages that were counted, the number of entries that
/// were left unread, and the time of the first start while the entries from before it are being read.
const GAP_NOTE: &str = "gap";
const DISCARDED_NOTE: &str = "discarded";
const UNREAD_NOTE: &str = "unread";
const FIRST_START_NOTE: &str = "first_start";
pub(crate) const NOTES: [&str; 4] = [GAP_NOTE, DISCARDED_NOTE, UNREAD_NOTE, FIRST_START_NOTE];

const PRIORITIES: [&str; 8] = ["emerg", "alert", "crit", "error", "warning", "notice", "info", "debug"];

/// Reads a journal for one destination. It has its own thread, because disk reads block.
#[derive(Debug)]
pub(crate) struct JournalReader {
    /// The journal settings.
    pub config: Journal,
    /// The relabeling rules.
    pub rules: Arc<[Rule]>,
    /// The disk.
    pub disk: Arc<dyn Disk>,
    /// The read position.
    pub cursor: Arc<Cursor>,
    /// Stages and destination.
    pub worker: Worker,
    /// Becomes true at shutdown.
    pub end: watch::Receiver<bool>,
    /// The unfinished lines of containers. They hold their receipts, so the position stays before them.
    pub pieces: Pieces<Entry>,
}

impl JournalReader {
    /// In microseconds, like the times of entries.
    fn now(&self) -> u64 {
        u64::try_from(self.worker.shared.clock.now() / 1000).unwrap_or(0)
    }

    /// The time of the oldest entry that `max_age` allows now.
    fn since(&self) -> u64 {
        self.now().saturating_sub(u64::try_from(self.config.max_age.as_micros()).unwrap_or(u64::MAX))
    }

    /// Reads until the job stops, and returns the worker, whose stages may still buffer lines.
    pub(crate) async fn read(mut self) -> Worker {
        self.worker = self.worker.until(self.end.clone());
        let mut previous = self.cursor.reached().and_then(|place| Place::from_text(&place));
        let journal = Directory::new(self.config.path.as_deref(), previous, self.since());
        let mut journal = journal.reporting_to(self.worker.shared.metrics.clone());
        journal.look(&*self.disk);
        journal.report_if_erased(self.cursor.note(UNREAD_NOTE));
        self.cursor.set_note(UNREAD_NOTE, 0);
        if previous.is_none() {
            self.cursor.set_note(FIRST_START_NOTE, self.now());
        }

        let mut next_look = Instant::now() + LOOK;
        let mut next_securing = Instant::now();
        let mut last_read = Instant::now();
        let mut pause = Pause::default();
        let mut is_saving = false;
        let backlog = self.worker.shared.metrics.health.gauge(self.worker.client());

        loop {
            let patience = if is_saving { Duration::ZERO } else { POLL };
            let has_room = timeout(patience, self.worker.wait(&pause)).await.is_ok();
            let is_stopping = self.worker.is_stopping();
            // Before every batch, so that the cursor does not pass the entries of a new file.
            if Instant::now() >= next_look || journal.has_changed(&*self.disk) {
                journal.reach_back_to(self.since());
                journal.look(&*self.disk);
                next_look = Instant::now() + LOOK;
            }

            is_saving = (is_stopping || !has_room) && self.save_deleted(&mut journal, is_stopping).await;
            if !is_saving && (is_stopping || !has_room) {
                if is_stopping || Instant::now() >= next_securing && !pause.is_limited() {
                    let has_more =
                        self.save_volatile(&mut journal, &mut previous, &mut pause, &backlog).await;
                    self.cursor.set_note(UNREAD_NOTE, journal.count_unread());
                    next_securing = Instant::now() + if has_more { Duration::ZERO } else { SECURE_INTERVAL };
                }
                if is_stopping {
                    self.release_pieces();
                    return self.worker;
                }
                continue;
            }

            let Some(next_pause) = self.pass_on(&mut journal, &mut previous, &backlog) else {
                if last_read.elapsed() >= PIECE_WAIT {
                    self.release_pieces();
                }
                self.worker.release_now(false);
                self.save_deleted(&mut journal, false).await;
                sleep(POLL).await;
                continue;
            };
            (pause, last_read) = (next_pause, Instant::now());
            // A long run of entries that do not match must not delay shutdown.
            tokio::task::yield_now().await;
        }
    }

    /// Gives the next entries to the worker. Returns `None` if there are none.
    fn pass_on(
        &mut self,
        journal: &mut Directory,
        previous: &mut Option<Place>,
        backlog: &BacklogGauge,
    ) -> Option<Pause> {
        let first_start = self.cursor.note(FIRST_START_NOTE);
        let mut entries = Vec::new();
        let mut pieces: BTreeMap<u64, Piece> = BTreeMap::new();
        let mut count: usize = 0;
        for record in std::iter::from_fn(|| journal.next_record()).take(ENTRIES_MAX) {
            let place = record.entry.place;
            let timestamp = place.timestamp(previous.replace(place));
            count += 1;
            if place.realtime >= first_start {
                self.report_if_discarded(&record.entry);
            }
            if let Some((entry, piece)) = self.line(record, timestamp) {
                entries.push((place, entry));
                pieces.extend(piece.map(|piece| (place.line_number(), piece)));
            }
        }

        let last = previous.filter(|_| count > 0);
        let behind = last.filter(|_| count == ENTRIES_MAX);
        backlog
            .set(behind.map(|place| Backlog::since(place.timestamp(None), self.worker.shared.clock.now())));
        if behind.is_none() {
            self.cursor.set_note(UNREAD_NOTE, 0);
            self.cursor.set_note(FIRST_START_NOTE, 0);
        }

        let last = last?;
        self.cursor.set_note(GAP_NOTE, journal.report_gaps(&*self.disk, self.cursor.note(GAP_NOTE)));
        let stretch = self.cursor.open(last.to_text(), last.line_number());
        let receive = |(place, mut entry): (Place, Entry)| {
            entry.extracted.is_history = place.realtime < first_start;
            Entry { receipts: stretch.line(place.line_number()), ..entry }
        };
        let entries: Vec<Entry> = entries.into_iter().map(receive).collect();
        stretch.settle();

        self.worker.shared.metrics.add(&JOURNAL_LINES, &[], entries.len() as f64);
        let lines = self.join(entries, &pieces);
        Some(self.process(lines))
    }

    /// Returns the lines that these entries finish. `pieces` has those of containers, by their line numbers.
    fn join(&mut self, mut entries: Vec<Entry>, pieces: &BTreeMap<u64, Piece>) -> Vec<Entry> {
        // This comes first, because the beginning of a line may have been sent alone before a restart.
        self.worker.skip_sent(&mut entries);

        let mut lines = Vec::with_capacity(entries.len());
        for entry in entries {
            let piece = entry.receipts.lines().next().and_then(|(_, number, _)| pieces.get(&number).copied());
            self.pieces.add(entry, piece, &mut lines);
        }
        lines
    }

    fn release_pieces(&mut self) {
        let lines = self.pieces.release();
        if !lines.is_empty() {
            self.process(lines);
        }
    }

    /// Gives whole lines to the worker.
    fn process(&mut self, mut lines: Vec<Entry>) -> Pause {
        for entry in lines.iter_mut().filter(|entry| str::from_utf8(&entry.line).is_err()) {
            self.worker.shared.metrics.report(&NOT_UTF8, self.source(), 1, &"");
            entry.line = String::from_utf8_lossy(&entry.line).into_owned().into();
        }

        self.worker.process(lines)
    }

    /// The name of the journal in warnings.
    fn source(&self) -> &str {
        self.config.path.as_deref().unwrap_or("journal")
    }

    /// Reports the messages of which an entry says that journald has discarded them, if this job could have collected them.
    fn report_if_discarded(&self, entry: &JournalEntry) {
        let Some(discarded) = Discarded::of(&entry.fields) else { return };

        // A restart reads the unsent entries again. A note in the future is from a clock that was wrong.
        let counted = self.cursor.note(DISCARDED_NOTE);
        if (entry.place.realtime..=self.now()).contains(&counted) {
            return;
        }
        self.cursor.set_note(DISCARDED_NOTE, entry.place.realtime);

        if matches::passes(&self.config.matches, |name, value| discarded.may_have(name, value))
            && entry_labels(discarded.fields, &self.config, &self.rules).is_some()
        {
            self.worker.shared.metrics.report(discarded.loss, &discarded.source, discarded.count, &"");
        }
    }

    /// Saves the unsent entries if a reboot would erase them. At shutdown, those that were read are saved for any journal,
    /// because only the unread ones are counted if it vanishes. Returns whether the time ran out before all were saved.
    async fn save_volatile(
        &mut self,
        journal: &mut Directory,
        previous: &mut Option<Place>,
        pause: &mut Pause,
        backlog: &BacklogGauge,
    ) -> bool {
        let is_stopping = self.worker.is_stopping();
        let is_volatile = journal.is_volatile();
        let Some(lane) = self.worker.lane().filter(|_| is_volatile || is_stopping).cloned() else {
            return false;
        };
        let deadline = Instant::now() + SAVE_TIME_MAX;

        while is_volatile
            && lane.detach_all(Duration::ZERO).await
            && (is_stopping || lane.has_buffer_space() && !pause.is_limited())
            && Instant::now() < deadline
            && let Some(next_pause) = self.pass_on(journal, previous, backlog)
        {
            *pause = next_pause;
        }

        if is_stopping {
            self.release_pieces();
        }
        self.worker.release_now(is_stopping && is_volatile);
        lane.detach_all(Duration::ZERO).await;
        Instant::now() >= deadline
    }

    /// Saves the unsent entries if journald has deleted a file. Returns whether to read on even if the destination is full.
    async fn save_deleted(&mut self, journal: &mut Directory, is_stopping: bool) -> bool {
        let Some(lane) = self.worker.lane().filter(|_| journal.take_deletion()) else { return false };
        let can_save = lane.detach_all(Duration::ZERO).await && (is_stopping || lane.has_buffer_space());
        if !can_save {
            journal.discard_deleted(if is_stopping { 0 } else { DELETED_FILES_MAX });
        }

        can_save && journal.deleted_files() > 0
    }

    /// Converts a journal entry to a log entry. Returns `None` if it is filtered out, has no message, or has no labels
    /// after relabeling.
    fn line(&self, record: Record, timestamp: i64) -> Option<(Entry, Option<Piece>)> {
        let Record { entry, repeated, raw_message } = record;
        let (fields, metrics) = (entry.fields, &self.worker.shared.metrics);
        let has = |name: &str, value: &str| {
            fields.get(name).is_some_and(|own| own == value)
                || repeated.iter().any(|(own, own_value)| own == name && own_value == value)
        };
        if !matches::passes(&self.config.matches, has) {
            return None;
        }

        let source = self.source();
        let line: Vec<u8> = if self.config.json {
            if raw_message.is_some() {
                metrics.report(&NOT_UTF8, source, 1, &"");
            }
            to_json(&fields, &repeated).into()
        } else if let Some(message) = fields.get("MESSAGE") {
            let mut messages: Vec<&str> = repeated
                .iter()
                .filter(|(name, _)| name == "MESSAGE")
                .map(|(_, value)| value.as_str())
                .collect();
            messages.push(message);
            raw_message.filter(|_| messages.len() == 1).unwrap_or_else(|| messages.join("\n").into())
        } else {
            metrics.add(&JOURNAL_ERRORS, &[("error", "no_message")], 1.0);
            metrics.report(&NO_MESSAGE, source, 1, &entry.place.to_text());
            return None;
        };

        let field = |name: &str| fields.get(name).map(String::as_str);
        let (writer, piece) = (writer(field), Piece::of(field).filter(|_| !self.config.json));
        let labels = entry_labels(fields, &self.config, &self.rules);
        if labels.as_ref().is_none_or(Labels::is_empty) {
            metrics.add(&JOURNAL_ERRORS, &[("error", "empty_labels")], 1.0);
            // A rule that drops an entry does so on purpose.
            if labels.is_some() {
                metrics.report(&NO_LABELS, source, 1, &"");
            }
            return None;
        }

        let mut entry = Entry { labels: Arc::new(labels?), timestamp, line: line.into(), ..Entry::default() };
        entry.extracted.writer = writer;
        Some((entry, piece))
    }
}

/// The stream labels of an entry with these fields, or `None` if a rule drops it.
pub fn entry_labels(fields: BTreeMap<String, String>, config: &Journal, rules: &[Rule]) -> Option<Labels> {
    let names = Names::of(|name| fields.get(name).map(String::as_str));
    let derived = [
        ("__meta_journal_unit", names.unit.as_deref()),
        ("__meta_journal_unit_instance", names.unit_instance),
        ("__meta_journal_program", names.program),
        ("__meta_journal_described_unit", names.described_unit),
    ];
    let mut labels: Labels =
        derived.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned()))).collect();

    for (name, value) in fields {
        if name == "PRIORITY" {
            let keyword = value.parse::<usize>().ok().and_then(|priority| PRIORITIES.get(priority));
            let keyword = keyword.map_or(value.clone(), |keyword| (*keyword).to_owned());
            labels.insert("__journal_priority_keyword".into(), keyword);
        }
        labels.insert(format!("__journal_{}", name.to_lowercase()), value);
    }
    labels.extend(config.labels.clone());
    relabel(labels, rules).map(visible)
}

/// All fields as a JSON object. A field that occurs several times has an array of values, as in `journalctl -o json`.
fn to_json(fields: &BTreeMap<String, String>, repeated: &[(String, String)]) -> String {
    let mut out = String::from("{");
    for (at, (name, value)) in fields.iter().enumerate() {
        out.push_str(if at > 0 { "," } else { "" });
        push_text(&mut out, name);
        out.push(':');
        let mut is_array = false;
        for (_, earlier) in repeated.iter().filter(|(other, _)| other == name) {
            out.push_str(if is_array { "" } else { "[" });
            push_text(&mut out, earlier);
            out.push(',');
            is_array = true;
        }
        push_text(&mut out, value);
        out.push_str(if is_array { "]" } else { "" });
    }
    out.push('}');
    out
}
