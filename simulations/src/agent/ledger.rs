//! Records the lines written to the agent's files, for comparison with what the nodes return.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use grapevine_base::runtime::exec::lock;

/// The record of all written lines. It survives crashes and is cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Ledger(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// How many times each line was written.
    written: BTreeMap<String, usize>,
    may_double: bool,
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
    pub fn excuse_doubles(&self) {
        lock(&self.0).may_double = true;
    }

    /// Compares all lines that a node returns with the written lines.
    pub fn verify<'a>(&self, lines: impl Iterator<Item = &'a str>) -> Option<Wrong> {
        let state = lock(&self.0);
        let mut owed = state.written.clone();
        for line in lines {
            match owed.get_mut(line) {
                Some(0) if state.may_double => {}
                None | Some(0) => return Some(Wrong::Surplus(line.to_owned())),
                Some(times) => *times -= 1,
            }
        }
        owed.into_iter().find(|(_, times)| *times > 0).map(|(line, _)| Wrong::Missing(line))
    }
}

#[cfg(test)]
mod tests {
    use super::{Ledger, Wrong};

    #[test]
    fn each_line_is_owed_as_often_as_it_was_written() {
        let ledger = Ledger::default();
        "a b a".split(' ').for_each(|line| drop(ledger.write(line.into())));
        let verify = |lines: &str| ledger.verify(lines.split(' '));
        assert_eq!(verify("a a b"), None);
        assert_eq!(verify("a b"), Some(Wrong::Missing("a".into())));
        assert_eq!(verify("a a b b"), Some(Wrong::Surplus("b".into())));
        ledger.excuse_doubles();
        assert_eq!((verify("a a b b"), verify("a a b c")), (None, Some(Wrong::Surplus("c".into()))));
    }
}
