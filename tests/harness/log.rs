//! Captures the output of a process, so that tests can wait for lines and detect unexpected warnings.

use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex};

use super::DEADLINE;

/// The lines so far. A separate thread reads them, so that the process never blocks on a full pipe.
#[derive(Clone, Debug)]
pub struct Log(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<String>,
    ended: bool,
}

impl Log {
    /// Reads until the process closes the pipe.
    pub fn read(pipe: impl Read + Send + 'static) -> Self {
        let log = Log(Arc::default());
        let shared = log.0.clone();
        std::thread::spawn(move || {
            let mut lines = BufReader::new(pipe).split(b'\n');
            while let Some(Ok(line)) = lines.next() {
                shared.state.lock().unwrap().lines.push(String::from_utf8_lossy(&line).into_owned());
                shared.changed.notify_all();
            }
            shared.state.lock().unwrap().ended = true;
            shared.changed.notify_all();
        });
        log
    }

    /// Waits for a line that contains `text`. Returns `None` if the process exits without logging it.
    ///
    /// # Panics
    /// Panics if neither happens before the deadline.
    pub fn line_with(&self, text: &str) -> Option<String> {
        let found = |state: &State| state.lines.iter().find(|line| line.contains(text)).cloned();
        let state = self.0.state.lock().unwrap();
        let waits = |state: &mut State| !state.ended && found(state).is_none();
        let (state, timeout) = self.0.changed.wait_timeout_while(state, DEADLINE, waits).unwrap();
        if timeout.timed_out() {
            let lines = state.lines.join("\n");
            // With a poisoned lock, dropping the node would panic again and abort all tests.
            drop(state);
            panic!("never said: {text}\n{lines}");
        }
        found(&state)
    }

    /// Waits for the process to exit, and returns all lines.
    pub fn whole(&self) -> Vec<String> {
        let state = self.0.state.lock().unwrap();
        let (state, timeout) =
            self.0.changed.wait_timeout_while(state, DEADLINE, |state| !state.ended).unwrap();
        assert!(!timeout.timed_out(), "the process does not end:\n{}", state.lines.join("\n"));
        state.lines.clone()
    }
}

/// Returns true if the line is a warning, an error or a panic.
pub fn is_trouble(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let level = words.nth(1).unwrap_or_default();
    matches!(level, "WARN" | "ERROR") || line.contains("panicked at")
}
