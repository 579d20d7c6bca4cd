//! The human-readable timeline of a run: events and intervals, for one node or for all.
//!
//! Like the trace it is thread-local, so that any part of the simulator can add to it. It does not affect the
//! run.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use crate::det;

/// Maximum number of events that are kept. A run of several days has too many puts to read.
const MOMENTS_MAX: usize = 100_000;

/// The number of equal slices of the ring. The timeline records the primary of each slice's midpoint.
pub(crate) const SLICES: usize = 256;

thread_local! {
    static TIMELINE: RefCell<Timeline> = RefCell::new(Timeline::default());
}

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// A fault begins.
    Fault,
    /// A node starts, stops or exits, or a phase begins.
    State,
    /// A push or a query succeeded.
    Answered,
    /// A node stored an object.
    Stored,
    /// A node repaired another replica, or fetched packs from one.
    Moved,
    /// A node logged a warning.
    Warning,
    /// A node logged an error.
    Error,
    /// The checker found a violation.
    Objection,
}

/// The kind of an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stretch {
    /// A node is down.
    Down,
    /// A node is suspended.
    Paused,
    /// A node's disk is full.
    DiskFull,
    /// The chunk store is unavailable or slow for a node.
    Store,
    /// A node's links are degraded.
    Weather,
    /// A node is partitioned from some other hosts.
    Partition,
    /// A node's disk is slow, or reads fail.
    BadDisk,
    /// A node's wall clock is wrong.
    WrongClock,
}

/// An event on the timeline.
#[derive(Clone, Debug)]
pub struct Moment {
    /// The simulated time.
    pub at: Duration,
    /// The kind of event.
    pub mark: Mark,
    /// The affected node, or `None` for all nodes.
    pub node: Option<usize>,
    /// The description.
    pub text: String,
}

/// An interval on the timeline.
#[derive(Clone, Debug)]
pub struct Span {
    /// When it began.
    pub from: Duration,
    /// When it ended.
    pub to: Duration,
    /// The kind of interval.
    pub stretch: Stretch,
    /// The affected node.
    pub node: usize,
    /// The description.
    pub text: String,
}

/// The events and intervals of a run.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// The events, in order.
    pub moments: Vec<Moment>,
    /// The closed intervals, ordered by end time.
    pub spans: Vec<Span>,
    /// Each change of primaries: its time, and the primary of each of the [`SLICES`] slices of the ring.
    pub leads: Vec<(Duration, Vec<Option<usize>>)>,
    pub(crate) open: Vec<Span>,
}

/// Begins this thread's timeline.
pub fn begin() {
    TIMELINE.set(Timeline::default());
}

/// Ends this thread's timeline and closes all open intervals.
pub fn end() -> Timeline {
    let mut timeline = TIMELINE.take();
    let now = det::elapsed();
    let open = std::mem::take(&mut timeline.open);
    timeline.spans.extend(open.into_iter().map(|span| Span { to: now, ..span }));
    timeline
}

/// Records an event at the current time.
pub fn mark(mark: Mark, node: Option<usize>, text: impl FnOnce() -> String) {
    let _ = TIMELINE.try_with(|timeline| {
        if let Ok(mut timeline) = timeline.try_borrow_mut()
            && timeline.moments.len() < MOMENTS_MAX
        {
            timeline.moments.push(Moment { at: det::elapsed(), mark, node, text: text() });
        }
    });
}

/// Records the current primary of each slice of the ring.
pub fn lead(leaders: Vec<Option<usize>>) {
    TIMELINE.with_borrow_mut(|timeline| {
        let is_new = timeline.leads.last().is_none_or(|(_, last)| *last != leaders);
        if is_new && timeline.leads.len() < MOMENTS_MAX {
            timeline.leads.push((det::elapsed(), leaders));
        }
    });
}

/// Opens an interval on a node, unless one of that kind is already open.
pub fn open(stretch: Stretch, node: usize, text: &str) {
    TIMELINE.with_borrow_mut(|timeline| {
        let is_open = timeline.open.iter().any(|span| (span.stretch, span.node) == (stretch, node));
        if !is_open {
            let now = det::elapsed();
            timeline.open.push(Span { from: now, to: now, stretch, node, text: text.to_owned() });
        }
    });
}

/// Closes the node's open interval of that kind, if there is one.
pub fn close(stretch: Stretch, node: usize) {
    TIMELINE.with_borrow_mut(|timeline| {
        let is_it = |span: &Span| (span.stretch, span.node) == (stretch, node);
        if let Some(place) = timeline.open.iter().position(is_it) {
            let span = timeline.open.swap_remove(place);
            timeline.spans.push(Span { to: det::elapsed(), ..span });
        }
    });
}

impl Timeline {
    /// Formats the events, one per line, with node names. Routine events are omitted unless `all` is set.
    pub fn told<'a>(&'a self, names: &'a [String], all: bool) -> Told<'a> {
        Told { timeline: self, names, all }
    }
}

/// See [`Timeline::told`].
#[derive(Debug)]
pub struct Told<'a> {
    timeline: &'a Timeline,
    names: &'a [String],
    all: bool,
}

impl fmt::Display for Told<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for moment in &self.timeline.moments {
            if !self.all && matches!(moment.mark, Mark::Stored | Mark::Moved | Mark::Warning | Mark::Answered)
            {
                continue;
            }
            let name = moment.node.and_then(|node| self.names.get(node)).map_or("", String::as_str);
            writeln!(f, "{:>11.3} s  {name:>8}  {}", moment.at.as_secs_f64(), moment.text)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Mark, Stretch, begin, close, end, mark, open};

    #[test]
    fn moments_and_stretches_are_kept_and_open_ones_end_with_the_run() {
        begin();
        mark(Mark::Fault, Some(0), || "crash".into());
        mark(Mark::Stored, Some(1), || "put".into());
        open(Stretch::Down, 0, "crash");
        open(Stretch::Down, 0, "again");
        open(Stretch::Paused, 1, "pause");
        close(Stretch::Down, 0);
        close(Stretch::Down, 0);
        let timeline = end();
        assert_eq!((timeline.moments.len(), timeline.spans.len()), (2, 2));
        let names = ["a".to_owned(), "b".to_owned()];
        assert_eq!(timeline.told(&names, false).to_string().lines().count(), 1);
        assert!(timeline.told(&names, true).to_string().contains("b  put"));
        assert!(end().moments.is_empty());
    }
}
