//! The cursor of one tenant and day, and the decision what to forward. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use grapevine_querier::export::summary::{Digest, Summaries};
use grapevine_querier::export::window::{Key, Window};

/// What has been forwarded of one tenant and day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Cursor {
    /// The fingerprint of the invitation and the settings for which the cursor is valid.
    pub(super) scope: u64,
    /// The day's revision, if all its lines had been forwarded then.
    pub(super) revision: Option<u64>,
    /// The number of matching lines that were found after the marks. If it falls, lines were removed.
    pub(super) unsent: u64,
    marks: BTreeMap<u64, Mark>,
}

/// The progress of one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
struct Mark {
    through: Key,
    /// The lines up to `through` that the hub has acknowledged, or that do not match the rules.
    done: Digest,
    /// The end of the stream when it was last summarized.
    seen: Key,
}

/// The work that a day needs.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// For each stream with lines after its mark, those to send now.
    pub(super) new: Vec<Window>,
    /// The streams whose lines have changed before their mark.
    pub(super) late: Vec<u64>,
    /// Whether some new lines are left for the next round.
    pub(super) holds_back: bool,
}

impl Cursor {
    pub(super) fn new(scope: u64) -> Cursor {
        Cursor { scope, ..Cursor::default() }
    }

    /// The windows before and after each mark.
    pub(super) fn windows(&self) -> Vec<Window> {
        let around = |(&stream, mark): (&u64, &Mark)| {
            [self.marked(stream), Window { stream, first: mark.through.successor(), last: Key::MAX }]
        };
        self.marks.iter().flat_map(around).collect()
    }

    /// The window up to a stream's mark.
    pub(super) fn marked(&self, stream: u64) -> Window {
        Window {
            stream,
            first: Key::MIN,
            last: self.marks.get(&stream).map_or(Key::MIN, |mark| mark.through),
        }
    }

    /// Compares the cursor with the unfiltered summaries of its [windows](Self::windows).
    ///
    /// With `hold_back`, each stream is sent only up to where it ended in the previous round. Lines that arrive slightly out
    /// of order are then still after the mark, and need no comparison with the hub.
    pub(super) fn plan(&mut self, stored: &Summaries, hold_back: bool) -> Plan {
        let mut plan = Plan::default();
        for stream in stored.keys().map(|(stream, _)| *stream).collect::<BTreeSet<u64>>() {
            let first = stored.get(&(stream, Key::MIN));
            let (before, after) = match self.marks.get(&stream) {
                Some(mark) => (first, stored.get(&(stream, mark.through.successor()))),
                None => (None, first),
            };
            let mark = self.marks.entry(stream).or_default();
            if before.map(|before| before.stored).unwrap_or_default() != mark.done
                && !injected::is("skips-late-lines")
            {
                plan.late.push(stream);
            }
            let Some(after) = after else { continue };
            let end = Key::last_at(after.last.timestamp());
            let last = if hold_back { end.min(mark.seen) } else { end };
            mark.seen = end;
            plan.holds_back |= last < end;
            plan.new.extend((last > mark.through).then(|| Window {
                stream,
                first: mark.through.successor(),
                last,
            }));
        }
        plan
    }

    /// Moves a mark to the end of a window. `done` is the digest of the window's lines, or `None` if some of them may not
    /// have been delivered, in which case the next plan lists the stream as late.
    pub(super) fn advance(&mut self, window: Window, done: Option<Digest>) {
        let mark = self.marks.entry(window.stream).or_default();
        mark.through = window.last;
        match done {
            Some(done) if window.first == Key::MIN => mark.done = done,
            Some(done) => mark.done.merge(done),
            None => {}
        }
    }
}
