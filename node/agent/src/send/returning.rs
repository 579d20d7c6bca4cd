//! Skips lines that are read again after a restart but are already in a batch on disk.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::receipt::Receipts;

use super::outbox::{Found, Row};

/// The lines of the batches that were on disk at startup.
#[derive(Debug, Default)]
pub struct Returning {
    /// Whether any line may still need to be skipped. This is usually false.
    is_watched: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Ranges of line numbers by origin, in ascending order.
    lines: BTreeMap<String, Vec<Row>>,
    /// The number of undelivered batches. `receipts` holds the receipts of skipped lines that they may contain.
    waiting: usize,
    receipts: Receipts,
}

impl Returning {
    /// Creates a filter for the lines of these batches.
    pub fn new(found: &Found) -> Returning {
        let state =
            State { lines: found.lines.clone(), waiting: found.waiting.len(), receipts: Receipts::default() };
        Returning { is_watched: AtomicBool::new(!found.lines.is_empty()), state: Mutex::new(state) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no one panics with what returns locked")
    }

    /// Removes the lines that are already in a batch, and returns them without their receipts. They are acknowledged once all
    /// batches from startup are delivered.
    pub(crate) fn take_out(&self, entries: &mut Vec<Entry>) -> Vec<Entry> {
        let mut taken = Vec::new();
        if !self.is_watched.load(Ordering::Relaxed) {
            return taken;
        }
        let mut state = self.lock();
        entries.retain_mut(|entry| {
            let is_new = !state.has(&entry.receipts);
            if !is_new {
                state.receipts.join(std::mem::take(&mut entry.receipts));
                taken.push(std::mem::take(entry));
            }
            is_new
        });
        self.settle(&mut state);
        taken
    }

    /// Records that one of the batches from startup was delivered.
    pub fn arrived(&self) {
        let mut state = self.lock();
        state.waiting = state.waiting.saturating_sub(1);
        self.settle(&mut state);
    }

    fn settle(&self, state: &mut State) {
        if state.waiting == 0 {
            std::mem::take(&mut state.receipts).settle();
            self.is_watched.store(!state.lines.is_empty(), Ordering::Relaxed);
        }
    }
}

impl State {
    fn has(&mut self, receipts: &Receipts) -> bool {
        let Some((origin, number, _)) = receipts.lines().next() else { return false };
        let Some(rows) = self.lines.get(&origin.name) else { return false };
        let at = rows.partition_point(|(_, last)| *last < number);
        if at == rows.len() {
            // Line numbers only increase, so no later line of this origin needs to be skipped.
            self.lines.remove(&origin.name);
            return false;
        }
        rows[at].0 <= number
    }
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::entry::Entry;
    use grapevine_pipeline::receipt::{Ledger, Origin};

    use super::Returning;
    use crate::send::outbox::{Found, Manifest};

    #[test]
    fn lines_of_batches_are_left_out_and_done_with_when_those_have_arrived() {
        let lines = [("a/1".to_owned(), vec![(2, 3), (5, 5)])].into();
        let returning = Returning::new(&Found { waiting: vec![(0, Manifest::default())], lines });
        let mut ledger = Ledger::new(Origin::new("a/1".into()));
        let stretch = ledger.open(());
        let entry = |number: u64| Entry {
            line: number.to_string().into(),
            receipts: stretch.line(number),
            ..Entry::default()
        };
        let mut entries: Vec<Entry> = (1..8).map(entry).collect();
        stretch.settle();
        returning.take_out(&mut entries);
        assert_eq!(entries.iter().map(|entry| &*entry.line).collect::<Vec<_>>(), [b"1", b"4", b"6", b"7"]);
        entries.into_iter().for_each(|entry| entry.receipts.settle());
        assert!(ledger.settled().is_none());
        returning.arrived();
        assert!(ledger.settled().is_some());
    }
}
