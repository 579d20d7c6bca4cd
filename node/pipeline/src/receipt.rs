//! Tracks acknowledgments, so that a position only advances past lines that were delivered or dropped.
//!
//! A source opens a span for each read, and every line of it carries a receipt. The receipt is acknowledged (`settle`)
//! when the server accepts the line or a stage drops it. A lost receipt holds the position back, so the lines after it
//! are read again after a restart.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The source of a line, under a name that is stable across restarts.
#[derive(Debug, Default)]
pub struct Origin {
    /// The name, or empty if the lines cannot be read again.
    pub name: String,
    /// Whether the origin is in the saved positions, so that a batch that refers to it can be resolved after a restart.
    pub is_written: AtomicBool,
}

impl Origin {
    /// Creates an origin that has not been saved yet.
    pub fn new(name: String) -> Arc<Origin> {
        Arc::new(Origin { name, is_written: AtomicBool::new(false) })
    }
}

/// A span of a source, with its number of unacknowledged receipts.
#[derive(Debug)]
struct Mark {
    origin: Arc<Origin>,
    open: AtomicUsize,
}

/// The open spans of one source in order, each with its end position.
#[derive(Debug)]
pub struct Ledger<P> {
    origin: Arc<Origin>,
    marks: VecDeque<(Arc<Mark>, P)>,
}

impl<P> Ledger<P> {
    /// Creates an empty ledger.
    pub fn new(origin: Arc<Origin>) -> Self {
        Ledger { origin, marks: VecDeque::new() }
    }

    /// The origin of the lines.
    pub fn origin(&self) -> &Arc<Origin> {
        &self.origin
    }

    /// Opens a span that ends at `end`. Returns the reader's own receipt, which it settles after every line of the span
    /// has been given a receipt.
    pub fn open(&mut self, end: P) -> Receipts {
        let mark = Arc::new(Mark { origin: self.origin.clone(), open: AtomicUsize::new(1) });
        self.marks.push_back((mark.clone(), end));
        Receipts { first: Some(Span { mark, receipts: 1, first: 0, last: 0 }), rest: Vec::new() }
    }

    /// Returns the position after the last fully acknowledged span, if it has advanced since the last call.
    pub fn settled(&mut self) -> Option<P> {
        let mut last = None;
        while let Some((mark, _)) = self.marks.front() {
            if mark.open.load(Ordering::Acquire) > 0 {
                break;
            }
            last = self.marks.pop_front().map(|(_, end)| end);
        }
        last
    }

    /// Whether there are no open spans.
    pub fn is_settled(&self) -> bool {
        self.marks.is_empty()
    }
}

/// Receipts for consecutively numbered lines of one read.
#[derive(Debug)]
struct Span {
    mark: Arc<Mark>,
    receipts: usize,
    /// The numbers of the first and last line, or 0 for unnumbered lines.
    first: u64,
    last: u64,
}

impl Span {
    /// Absorbs `next` if it continues this range. Returns whether it did.
    #[inline]
    fn extend(&mut self, next: &Span) -> bool {
        let follows = next.first == 0 || self.first == 0 || next.first == self.last + 1;
        if !follows || !Arc::ptr_eq(&self.mark, &next.mark) {
            return false;
        }
        self.receipts += next.receipts;
        if next.first > 0 {
            self.first = if self.first > 0 { self.first } else { next.first };
            self.last = next.last;
        }
        true
    }
}

/// The acknowledgment tokens of a line. A line that was joined from several carries all of their tokens.
#[derive(Debug, Default)]
#[must_use = "an unacknowledged receipt keeps its source's position from advancing"]
pub struct Receipts {
    first: Option<Span>,
    rest: Vec<Span>,
}

impl Receipts {
    /// Creates a receipt for a line of the same span. `number` must exceed the numbers of earlier lines and be the same
    /// when the line is read again, or be 0 for an unnumbered line.
    #[inline]
    pub fn line(&self, number: u64) -> Receipts {
        let first = self.first.as_ref().map(|span| {
            span.mark.open.fetch_add(1, Ordering::Relaxed);
            Span { mark: span.mark.clone(), receipts: 1, first: number, last: number }
        });
        Receipts { first, rest: Vec::new() }
    }

    /// Whether there is no token, as for a line that cannot be read again.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    /// Merges `other` into these receipts.
    #[inline]
    pub fn join(&mut self, other: Receipts) {
        for span in other.first.into_iter().chain(other.rest) {
            let last = self.rest.last_mut().or(self.first.as_mut());
            if last.is_some_and(|last| last.extend(&span)) {
                continue;
            }
            match self.first {
                Some(_) => self.rest.push(span),
                None => self.first = Some(span),
            }
        }
    }

    /// Returns the origin and the first and last line number of each range of lines that can be read again.
    pub fn lines(&self) -> impl Iterator<Item = (&Arc<Origin>, u64, u64)> {
        let spans = self.first.iter().chain(&self.rest);
        let known = spans.filter(|span| span.first > 0 && !span.mark.origin.name.is_empty());
        known.map(|span| (&span.mark.origin, span.first, span.last))
    }

    /// Acknowledges the lines.
    #[inline]
    pub fn settle(self) {
        for span in self.first.into_iter().chain(self.rest) {
            let open = span.mark.open.fetch_sub(span.receipts, Ordering::Release);
            assert!(open >= span.receipts, "a line must be acknowledged only once");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Ledger, Origin, Receipts};

    fn ledger() -> Ledger<u32> {
        Ledger::new(Origin::new("file".into()))
    }

    #[test]
    fn a_position_moves_on_behind_what_is_done_with_and_no_further() {
        let mut ledger = ledger();
        let (first, second) = (ledger.open(10), ledger.open(20));
        let (line, other) = (first.line(1), second.line(2));
        first.settle();
        second.settle();
        other.settle();
        assert_eq!(ledger.settled(), None);
        line.settle();
        assert_eq!(ledger.settled(), Some(20));
        assert!(ledger.is_settled());
    }

    #[test]
    fn a_receipt_that_is_lost_holds_the_position() {
        let mut ledger = ledger();
        let stretch = ledger.open(10);
        drop(stretch.line(1));
        stretch.settle();
        assert_eq!(ledger.settled(), None);
    }

    #[test]
    fn joined_receipts_settle_all_that_they_are_of_and_know_which_lines() {
        let mut ledger = ledger();
        let (first, second) = (ledger.open(1), ledger.open(2));
        let mut joined = Receipts::default();
        for receipt in [first.line(1), first.line(2), first.line(4), second.line(5), second.line(0)] {
            joined.join(receipt);
        }
        joined.join(first);
        joined.join(second);
        let lines: Vec<_> = joined.lines().map(|(_, first, last)| (first, last)).collect();
        assert_eq!(lines, [(1, 2), (4, 4), (5, 5)]);
        assert_eq!(ledger.settled(), None);
        joined.settle();
        assert_eq!(ledger.settled(), Some(2));
    }
}
