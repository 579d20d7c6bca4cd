//! Records the lines written to the agent's files, for comparison with what the nodes return.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;
use grapevine_pipeline::host_protocol::Report;

/// The record of all written lines. It survives crashes and is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Ledger(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// How many times each line was written.
    written: BTreeMap<String, usize>,
    may_double: bool,
    /// By the name of the log.
    losses: BTreeMap<&'static str, Losses>,
    /// The number of losses of which the server must hear.
    announced: u64,
    /// The number of losses in the last report of each process that has arrived.
    heard: BTreeMap<u32, u64>,
}

/// The lines of one log that the agent may have lost, and what it has reported.
#[derive(Debug, Default)]
struct Losses {
    /// The lines of deleted files, in the order of their deletion.
    deleted: Vec<String>,
    /// How many of them had been deleted when the agent last reported a lost file of unknown length.
    reported: usize,
    /// The number of lines that it has counted as lost.
    counted: usize,
}

/// A mismatch between the written lines and the lines that a node returns.
#[derive(Debug, PartialEq, Eq)]
pub enum Wrong {
    /// The line was returned fewer times than it was written. It may still arrive.
    Missing(String),
    /// The line was returned more times than it was written.
    Surplus(String),
}

impl Ledger {
    /// Records a line and returns its bytes, including the newline.
    pub fn write(&self, line: String) -> Vec<u8> {
        let bytes = format!("{line}\n").into_bytes();
        *lock(&self.0).written.entry(line).or_default() += 1;
        bytes
    }

    /// Allows duplicates, because the agent exited without being able to save its positions. Delaying lines would be
    /// worse than duplicating them.
    pub(crate) fn excuse_doubles(&self) {
        lock(&self.0).may_double = true;
    }

    /// Records that a rotated file with this text was deleted.
    pub(super) fn delete(&self, log: &'static str, text: &str) {
        lock(&self.0).losses.entry(log).or_default().deleted.extend(text.lines().map(str::to_owned));
    }

    /// Records that the agent has counted more lost lines, and whether it has reported a lost file of unknown length.
    pub(super) fn report(&self, log: &'static str, lines: usize, has_lost_file: bool) {
        let mut state = lock(&self.0);
        let losses = state.losses.entry(log).or_default();

        losses.counted += lines;
        if has_lost_file {
            losses.reported = losses.deleted.len();
        }
    }

    /// Records that the agent has had the time to save these losses, so that no crash excuses forgetting them.
    pub(super) fn expect_in_reports(&self, losses: u64) {
        lock(&self.0).announced += losses;
    }

    /// Records that a health report has arrived.
    pub(super) fn hear(&self, report: &Report) {
        lock(&self.0).heard.insert(report.process, report.losses.values().sum());
    }

    /// Compares all lines that a node returns with the written lines. A missing line goes before a surplus one.
    pub fn verify<'a>(&self, lines: impl Iterator<Item = &'a str>) -> Option<Wrong> {
        let state = lock(&self.0);
        let mut owed = state.written.clone();
        let mut surplus = None;
        for line in lines {
            match owed.get_mut(line) {
                Some(0) if state.may_double => {}
                None | Some(0) => surplus = surplus.or(Some(line)),
                Some(times) => *times -= 1,
            }
        }

        for losses in state.losses.values() {
            let mut counted = losses.counted;
            for (at, line) in losses.deleted.iter().enumerate() {
                let times = owed.get_mut(line).expect("a deleted line was written");
                if *times > 0 && (at < losses.reported || counted > 0) {
                    counted -= usize::from(at >= losses.reported);
                    *times -= 1;
                }
            }
        }

        let missing = owed.into_iter().find(|(_, times)| *times > 0).map(|(line, _)| Wrong::Missing(line));
        let unheard = state.announced.saturating_sub(state.heard.values().sum());
        let missing =
            missing.or((unheard > 0).then(|| Wrong::Missing(format!("the report of {unheard} losses"))));
        missing.or_else(|| surplus.map(|line| Wrong::Surplus(line.to_owned())))
    }
}

#[cfg(test)]
mod tests {
    use super::{Ledger, Wrong};

    #[test]
    fn a_line_may_be_missing_only_if_its_file_was_deleted_and_the_loss_was_reported() {
        let ledger = Ledger::default();
        "a b c d".split(' ').for_each(|line| drop(ledger.write(line.into())));
        let verify = |lines: &str| ledger.verify(lines.split(' '));

        ledger.delete("log", "a\n");
        assert_eq!(verify("b c d"), Some(Wrong::Missing("a".into())));
        ledger.report("log", 1, true);
        ledger.delete("log", "b\nc\n");
        assert_eq!(verify("c d"), None);
        assert_eq!(verify("d"), Some(Wrong::Missing("c".into())));
        assert_eq!(verify("b c"), Some(Wrong::Missing("d".into())));
    }

    #[test]
    fn each_line_is_owed_as_often_as_it_was_written() {
        let ledger = Ledger::default();
        "a b a".split(' ').for_each(|line| drop(ledger.write(line.into())));
        let verify = |lines: &str| ledger.verify(lines.split(' '));
        assert_eq!(verify("a a b"), None);
        assert_eq!(verify("a b"), Some(Wrong::Missing("a".into())));
        assert_eq!(verify("a a b b"), Some(Wrong::Surplus("b".into())));
        assert_eq!(verify("a b b"), Some(Wrong::Missing("a".into())));
        ledger.excuse_doubles();
        assert_eq!((verify("a a b b"), verify("a a b c")), (None, Some(Wrong::Surplus("c".into()))));
    }
}
