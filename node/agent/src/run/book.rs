//! Checkpoints the positions of all sources, periodically and at shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::Result;
use grapevine_pipeline::receipt::{Ledger, Origin, Receipts};

use crate::files::disk::{Disk, SystemDisk};
use crate::files::positions::{self, Positions, Progress};
use crate::files::{Tracker, finished, history};
use crate::host::health::Health;

/// A source whose position is checkpointed.
pub trait Kept: Debug + Send + Sync {
    /// Adds the source's position to the agent's state and to Promtail's positions.
    fn keep(&self, progress: &mut Progress, known: &mut BTreeMap<String, String>);

    /// The name of its cursor, if it is one.
    fn cursor_name(&self) -> Option<&str> {
        None
    }
}

/// The files of a job, shared by the reader and the checkpoint task.
pub type SharedTracker = Mutex<Tracker>;

/// Locks a tracker.
pub fn lock(tracker: &SharedTracker) -> MutexGuard<'_, Tracker> {
    tracker.lock().expect("no one panics with the files locked")
}

impl Kept for SharedTracker {
    fn keep(&self, progress: &mut Progress, known: &mut BTreeMap<String, String>) {
        let mut tracker = lock(self);
        progress.files.extend(tracker.progress());
        progress.numbers.extend(tracker.history());
        tracker.save_finished(&mut progress.numbers);
        known.extend(tracker.offsets());
    }
}

/// The position in a source that has its own cursor format, such as the journal or a container.
#[derive(Debug)]
pub struct Cursor {
    name: String,
    state: Mutex<State>,
    /// Converts a cursor to Promtail's format.
    for_promtail: fn(&str) -> String,
}

#[derive(Debug)]
struct State {
    ledger: Ledger<(String, u64)>,
    /// The cursor after the last acknowledged line, and the number of that line.
    settled: (Option<String>, u64),
    /// The cursor after the last line that was read.
    reached: Option<String>,
    /// Further numbers that the source saves with its cursor, by name.
    notes: BTreeMap<&'static str, u64>,
}

impl Cursor {
    /// Starts at `place`, or at the beginning if it is `None`.
    pub fn new(name: String, place: Option<String>, for_promtail: fn(&str) -> String) -> Cursor {
        let ledger = Ledger::new(Origin::new(name.clone()));
        let state = State { ledger, settled: (place.clone(), 0), reached: place, notes: BTreeMap::new() };
        Cursor { name, state: Mutex::new(state), for_promtail }
    }

    /// Sets the number of the line at the cursor.
    pub(crate) fn numbered(self, number: u64) -> Cursor {
        self.lock().settled.1 = number;
        self
    }

    /// Restores these notes from the checkpoint of the cursor that was named `earlier`.
    pub(super) fn with_notes(self, notes: &[&'static str], earlier: &str, progress: &Progress) -> Cursor {
        for note in notes {
            self.set_note(note, progress.numbers.get(&format!("{note}:{earlier}")).copied().unwrap_or(0));
        }
        self
    }

    pub(crate) fn note(&self, name: &str) -> u64 {
        self.lock().notes.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn set_note(&self, name: &'static str, value: u64) {
        self.lock().notes.insert(name, value);
    }

    /// The number of the last acknowledged line.
    pub(crate) fn number(&self) -> u64 {
        self.settled().1
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no one panics with a cursor locked")
    }

    /// Opens a span that ends at cursor `end` and line `number`. Returns the reader's receipt.
    pub fn open(&self, end: String, number: u64) -> Receipts {
        let mut state = self.lock();
        state.reached = Some(end.clone());
        state.ledger.open((end, number))
    }

    /// The cursor after the last line that was read, from which reading continues.
    pub fn reached(&self) -> Option<String> {
        self.lock().reached.clone()
    }

    /// The cursor after the last acknowledged line, and the number of that line.
    fn settled(&self) -> (Option<String>, u64) {
        let mut state = self.lock();
        if let Some((place, number)) = state.ledger.settled() {
            state.settled = (Some(place), number);
        }
        state.settled.clone()
    }
}

impl Kept for Cursor {
    fn cursor_name(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn keep(&self, progress: &mut Progress, known: &mut BTreeMap<String, String>) {
        let (place, number) = self.settled();
        progress.numbers.insert(self.name.clone(), number);
        for (note, value) in &self.lock().notes {
            progress.numbers.insert(format!("{note}:{}", self.name), *value);
        }

        if let Some(place) = place {
            known.insert(self.name.clone(), (self.for_promtail)(&place));
            progress.cursors.insert(self.name.clone(), place);
        }
    }
}

/// The checkpoint of all sources.
#[derive(Debug)]
pub struct Book {
    path: PathBuf,
    /// The content of Promtail's file at startup.
    known: BTreeMap<String, String>,
    /// What the files contain, if this process has written them. The lock is held while positions are collected and saved, so
    /// that older ones never overwrite newer ones.
    written: Mutex<Option<Positions>>,
    health: Health,
    contents: Mutex<Contents>,
}

#[derive(Clone, Debug)]
struct Contents {
    /// The positions at the start or at the last reload, from which new sources begin.
    before: Positions,
    /// Each with the name of its destination.
    sources: Vec<(String, Arc<dyn Kept>)>,
    /// Whether jobs are being replaced. A file that no job tracks then keeps its record.
    is_changing: bool,
    /// The disk that has the logs.
    disk: Arc<dyn Disk>,
}

impl Book {
    /// Loads the positions file.
    ///
    /// # Errors
    /// The file cannot be read or parsed.
    pub fn open(path: PathBuf, ignores_damage: bool) -> Result<Book> {
        let before = Positions::load(&path, ignores_damage)?;
        let known = before.known.clone();
        let contents =
            Contents { before, sources: Vec::new(), is_changing: false, disk: Arc::new(SystemDisk) };

        Ok(Book {
            path,
            known,
            written: Mutex::default(),
            health: Health::default(),
            contents: Mutex::new(contents),
        })
    }

    /// Sets the disk that has the logs.
    pub(super) fn on(self, disk: Arc<dyn Disk>) -> Book {
        self.lock().disk = disk;
        self
    }

    /// Gives the saved losses to `health`, and saves those that it has from now on.
    pub(super) fn with_health(self, health: Health) -> Book {
        for (client, progress) in &self.lock().before.clients {
            health.with_losses(|losses| losses.restore(client, &progress.numbers));
        }

        Book { health, ..self }
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().expect("no one panics with the sources locked")
    }

    /// The progress of a destination at the start or at the last reload.
    pub fn progress(&self, client: &str) -> Progress {
        self.lock().before.clients.get(client).cloned().unwrap_or_default()
    }

    /// The content of Promtail's positions file at startup.
    pub fn known(&self) -> &BTreeMap<String, String> {
        &self.known
    }

    /// The content of Promtail's positions file at the start or at the last reload.
    pub(super) fn offsets(&self) -> BTreeMap<String, String> {
        self.lock().before.known.clone()
    }

    /// The cursor of the named source at the start or at the last reload.
    pub fn cursor(&self, client: &str, name: &str) -> Option<String> {
        let before = &self.lock().before;
        let own = before.clients.get(client).and_then(|progress| progress.cursors.get(name));

        own.or_else(|| before.known.get(name)).cloned()
    }

    /// The number of the line at that cursor, or 0.
    pub(crate) fn number(&self, client: &str, name: &str) -> u64 {
        self.lock()
            .before
            .clients
            .get(client)
            .and_then(|progress| progress.numbers.get(name))
            .copied()
            .unwrap_or(0)
    }

    /// Includes a source in future checkpoints. A cursor replaces an earlier one with its name.
    pub fn add(&self, client: &str, source: Arc<dyn Kept>) {
        let mut contents = self.lock();
        if let Some(name) = source.cursor_name() {
            contents.remove_cursor(client, name);
        }

        contents.sources.push((client.to_owned(), source));
    }

    /// Drops the cursor of a source that is gone, such as a container that was removed.
    pub(crate) fn retire(&self, client: &str, name: &str) {
        let mut contents = self.lock();
        contents.remove_cursor(client, name);

        contents.before.known.remove(name);
        if let Some(progress) = contents.before.clients.get_mut(client) {
            progress.cursors.remove(name);
            progress.numbers.remove(name);
        }
    }

    /// Removes the sources of stopped jobs. Sources that are added later begin at the current positions.
    pub(super) fn begin_change(&self, stopped: &[Arc<dyn Kept>]) {
        let _written = self.written.lock().expect("no one panics with the positions locked");
        let positions = self.current();

        let mut contents = self.lock();
        contents.before = positions;
        contents.sources.retain(|(_, source)| !stopped.iter().any(|one| Arc::ptr_eq(one, source)));
        contents.is_changing = true;
    }

    /// Records that all new jobs have added their sources.
    pub(super) fn end_change(&self) {
        self.lock().is_changing = false;
    }

    /// The names of the destinations that have positions, including removed ones.
    pub(super) fn clients(&self) -> Vec<String> {
        self.lock().before.clients.keys().cloned().collect()
    }

    /// Records the names of the destinations, and removes the sources of all others.
    pub(super) fn set_clients(&self, names: &[String]) {
        let mut contents = self.lock();
        contents.sources.retain(|(client, _)| names.contains(client));

        for name in names {
            contents.before.clients.entry(name.clone()).or_default();
        }
    }

    pub(super) fn rename_client(&self, old: &str, new: &str) {
        let mut contents = self.lock();
        assert!(contents.is_changing, "the jobs of the client have stopped");

        let progress = contents.before.clients.remove(old).unwrap_or_default();
        contents.before.clients.insert(new.to_owned(), progress);
        contents.sources.retain(|(client, _)| client != old);
        drop(contents);

        self.health.with_losses(|losses| losses.handle_client_renamed(old, new));
    }

    /// The path of the positions file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Collects the positions without saving them. This waits for the readers and for the disk.
    pub(super) fn current(&self) -> Positions {
        let current = self.lock().clone();

        current.into_positions()
    }

    /// Saves all positions unless they are unchanged, and returns them.
    ///
    /// # Errors
    /// Returns file system errors.
    pub fn save(&self) -> Result<Positions> {
        let mut written = self.written.lock().expect("no one panics with the positions locked");
        let mut positions = self.current();
        // The losses come last, so that no position passes a loss that is not saved with it.
        for (client, progress) in &mut positions.clients {
            self.health.with_losses(|losses| losses.keep(client, &mut progress.numbers));
        }

        if written.as_ref() != Some(&positions) || !positions::exist(&self.path) {
            *written = None;
            positions.save(&self.path)?;
            *written = Some(positions.clone());
        }
        Ok(positions)
    }
}

impl Contents {
    fn remove_cursor(&mut self, client: &str, name: &str) {
        self.sources.retain(|(owner, source)| owner != client || source.cursor_name() != Some(name));
    }

    /// Collects the current positions. This waits for the readers and for the disk.
    fn into_positions(self) -> Positions {
        let mut positions = Positions { known: BTreeMap::new(), clients: self.before.clients };
        let mut earlier_files = BTreeMap::new();
        for (client, source) in &self.sources {
            // Keep the cursors of inactive sources. File records are rebuilt from the trackers.
            let progress = positions.clients.entry(client.clone()).or_default();
            earlier_files.entry(client).or_insert_with(|| std::mem::take(&mut progress.files));

            let mut known = BTreeMap::new();
            source.keep(progress, &mut known);
            for (name, place) in known {
                keep_earlier(&mut positions.known, name, place);
            }
        }

        for (client, mut earlier) in earlier_files.into_iter().filter(|_| self.is_changing) {
            let files = &mut positions.clients.entry(client.clone()).or_default().files;
            let jobs: BTreeSet<&String> = files.iter().map(|record| &record.job).collect();
            earlier.retain(|record| !jobs.contains(&record.job));
            files.append(&mut earlier);
        }

        positions.clients.values_mut().for_each(history::forget_finished);
        positions.clients.values_mut().for_each(finished::forget_untracked);

        for (name, place) in self.before.known {
            // Keep the positions of files that no job reads now, unless they were deleted, as Promtail does.
            let is_deleted = || self.disk.stat(&name).is_err_and(|error| error.kind() == ErrorKind::NotFound);
            let is_outdated = positions.known.contains_key(&name) || name.starts_with('/') && is_deleted();
            if !is_outdated {
                positions.known.insert(name, place);
            }
        }
        positions
    }
}

/// Promtail has one position for all destinations, so keep the earliest.
fn keep_earlier(known: &mut BTreeMap<String, String>, name: String, place: String) {
    let number = |text: &String| text.parse::<u64>().ok();
    let is_later = known
        .get(&name)
        .and_then(number)
        .is_some_and(|before| number(&place).is_none_or(|new| new >= before));
    if !is_later {
        known.insert(name, place);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Book, Cursor};

    #[test]
    fn places_are_kept_when_their_lines_are_done_with() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("positions.yaml");
        let book = Book::open(path.clone(), false).unwrap();
        let cursor = Arc::new(Cursor::new("cursor-x".into(), Some("1".into()), str::to_owned));
        book.add("store", cursor.clone());
        let (first, second) = (cursor.open("2".into(), 2), cursor.open("3".into(), 3));
        first.settle();
        let written = book.save().unwrap();
        assert_eq!(written.clients["store"].reached(), [("cursor-x", 2)].into());
        assert_eq!(cursor.reached().as_deref(), Some("3"));
        assert_eq!(
            Book::open(path.clone(), false).unwrap().cursor("store", "cursor-x").as_deref(),
            Some("2")
        );
        second.settle();
        book.save().unwrap();
        let book = Book::open(path, false).unwrap();
        assert_eq!(book.cursor("other", "cursor-x").as_deref(), Some("3"));

        book.add("store", cursor);
        book.retire("store", "cursor-x");
        let written = book.save().unwrap();
        assert!(written.known.is_empty() && written.clients["store"].cursors.is_empty(), "{written:?}");
    }
}
