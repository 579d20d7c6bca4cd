//! Finds the lines of a request that repeat a run of an earlier request.
//!
//! The evidence is an *anchor*: a line that occurs once in the request, and that was one event so far. Equal lines are
//! matched only as part of a run with an anchor. A run with many anchors is always a retry. A shorter one could be a
//! coincidence, so it must also look like a piece of the sender's queue: at both ends, it reaches the end of one of the
//! two requests. A part of a short request does not count if the stream logs the same texts at other times too.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;

use super::request::{Line, Request};

/// With fewer anchors, a busy stream with few different lines produces a run by chance, and would lose it.
pub(super) const LONG_RUN_MIN: usize = 8;

/// A line of a recent request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// Request numbers wrap around.
    pub(super) request: u32,
    pub(super) line: u32,
}

/// The first and the latest line with an ID.
#[derive(Clone, Copy, Debug)]
struct Occurrences {
    first: Position,
    latest: Position,
    /// Whether several events have this ID.
    is_repeated: bool,
}

#[derive(Debug)]
struct Recorded {
    request: Request,
    /// The number of its lines that equaled no other event.
    distinct: usize,
    /// The end of the part that was last retried.
    retried_until: usize,
}

/// Consecutive lines that an earlier request has too.
#[derive(Clone, Debug)]
struct Run {
    lines: Range<usize>,
    source: Position,
    anchors: usize,
    /// Whether it extends as far as both requests allow.
    is_complete: bool,
    /// Whether it is a part of a short request, and has only texts that the stream logs again and again.
    is_routine: bool,
}

/// The recent requests, indexed by their lines. Nothing iterates over the maps.
#[derive(Debug, Default)]
pub(super) struct RecentRequests {
    requests: VecDeque<Recorded>,
    oldest: u32,
    ids: HashMap<u64, Occurrences>,
    /// For each stored text, its latest request, and a hash of its timestamp, which is 0 if it has had several.
    texts: HashMap<u64, (u32, u32)>,
}

impl RecentRequests {
    pub(super) fn next_number(&self) -> u32 {
        self.oldest.wrapping_add(self.requests.len() as u32)
    }

    fn index(&self, number: u32) -> usize {
        number.wrapping_sub(self.oldest) as usize
    }

    pub(super) fn lines_mut(&mut self, number: u32) -> &mut [Line] {
        let index = self.index(number);
        &mut self.requests[index].request.lines
    }

    pub(super) fn line(&self, position: Position) -> Option<Line> {
        self.requests.get(self.index(position.request))?.request.lines.get(position.line as usize).copied()
    }

    pub(super) fn contains(&self, id: u64) -> bool {
        self.ids.contains_key(&id)
    }

    pub(super) fn push(&mut self, request: Request) {
        let number = self.next_number();
        let mut distinct = 0;
        for (line, at) in request.lines.iter().zip(0..) {
            let here = Position { request: number, line: at };
            let known = self.ids.entry(line.id).or_insert(Occurrences {
                first: here,
                latest: here,
                is_repeated: false,
            });
            known.latest = here;
            known.is_repeated |= !line.is_unique || known.first != here && !line.is_retry;
            distinct += usize::from(!known.is_repeated);

            let time = line.slot as u32 | 1;
            let text = self.texts.entry(line.stored).or_insert((number, time));
            *text = (number, if text.1 == time { time } else { 0 });
        }
        self.requests.push_back(Recorded { request, distinct, retried_until: 0 });
    }

    /// Removes the oldest request, and returns it with its number.
    pub(super) fn pop(&mut self) -> Option<(u32, Request)> {
        let request = self.requests.pop_front()?.request;
        let number = self.oldest;
        self.oldest = number.wrapping_add(1);

        for line in &request.lines {
            match self.ids.get_mut(&line.id) {
                Some(known) if known.latest.request == number => _ = self.ids.remove(&line.id),
                Some(known) if known.first.request == number => known.first = known.latest,
                _ => {}
            }
            if self.texts.get(&line.stored).is_some_and(|(latest, _)| *latest == number) {
                self.texts.remove(&line.stored);
            }
        }
        Some((number, request))
    }

    /// For each line, the earlier line of which it is a retry.
    pub(super) fn find_retries(&mut self, lines: &[Line]) -> Vec<Option<Position>> {
        let anchor = |line: &Line| {
            self.ids.get(&line.id).filter(|known| line.is_unique && !known.is_repeated).copied()
        };
        let anchors: Vec<Option<Occurrences>> = lines.iter().map(anchor).collect();
        let runs = self.runs(lines, &anchors);

        let mut sources = vec![None; lines.len()];
        for (at, run) in runs.iter().enumerate() {
            let is_joined = runs[at.saturating_sub(1)..runs.len().min(at + 2)]
                .windows(2)
                .any(|pair| self.are_consecutive(&pair[0], &pair[1], &anchors));
            let is_retry = is_joined || self.is_retry(run, lines.len());

            let index = self.index(run.source.request);
            let end = run.source.line as usize + run.lines.len();
            if is_retry {
                self.requests[index].retried_until = end;
                for (source, line) in sources[run.lines.clone()].iter_mut().zip(run.source.line..) {
                    *source = Some(Position { line, ..run.source });
                }
            }
        }

        self.add_reordered(&anchors, &mut sources);
        sources
    }

    /// The longest run around each anchor. The runs do not overlap.
    fn runs(&self, lines: &[Line], anchors: &[Option<Occurrences>]) -> Vec<Run> {
        let mut runs: Vec<Run> = Vec::new();
        for (at, anchor) in anchors.iter().enumerate() {
            let free = runs.last().map_or(0, |run| run.lines.end);
            let Some(anchor) = anchor.filter(|_| at >= free) else { continue };
            let follows_complete = runs.last().is_none_or(|run| run.is_complete);

            let [first, latest] = [anchor.first, anchor.latest].map(|position| {
                let earlier = &self.requests[self.index(position.request)];
                let (head, tail) = earlier.request.lines.split_at(position.line as usize);
                let is_equal = |(one, other): &(&Line, &Line)| one.id == other.id;
                let before = lines[free..at].iter().rev().zip(head.iter().rev()).take_while(is_equal).count();
                let after = lines[at..].iter().zip(tail).take_while(is_equal).count();
                Run {
                    lines: at - before..at + after,
                    source: Position { line: position.line - before as u32, ..position },
                    anchors: anchors[at..at + after].iter().flatten().count(),
                    is_routine: earlier.distinct < LONG_RUN_MIN
                        && before + after < earlier.request.lines.len().max(2)
                        && lines[at - before..at + after].iter().all(|line| self.has_other_times(line)),
                    is_complete: (before == head.len() || at - before == free && follows_complete)
                        && (after == tail.len() || at + after == lines.len()),
                }
            });
            let rank = |run: &Run| (self.is_retry(run, lines.len()), run.lines.len());
            runs.push(if rank(&first) > rank(&latest) { first } else { latest });
        }
        runs
    }

    fn has_other_times(&self, line: &Line) -> bool {
        self.texts.get(&line.stored).is_some_and(|(_, time)| *time == 0)
    }

    /// Whether a run resumes a request: the lines before it came again, back to an anchor, but its own anchor did not.
    fn resumes(&self, run: &Run) -> bool {
        let earlier = &self.requests[self.index(run.source.request)].request.lines;
        let (head, tail) = earlier.split_at(run.source.line as usize);
        let occurrences = |line: &Line| self.ids.get(&line.id);
        let came_again = |known: &Occurrences| known.latest.request != run.source.request;
        head.last().and_then(occurrences).is_some_and(came_again)
            && head
                .iter()
                .rev()
                .filter_map(occurrences)
                .find(|known| !known.is_repeated)
                .is_none_or(came_again)
            && !tail.iter().filter_map(occurrences).find(|known| !known.is_repeated).is_some_and(came_again)
    }

    fn is_retry(&self, run: &Run, request_len: usize) -> bool {
        if !run.is_complete || run.is_routine {
            return run.anchors >= LONG_RUN_MIN;
        }

        let earlier = &self.requests[self.index(run.source.request)];
        let earlier_len = earlier.request.lines.len();
        let start = run.source.line as usize;
        // rsyslog sends the lines of a failed batch one by one, and each of those requests can fail too.
        let repeats_singly =
            request_len == 1 && start + 1 == earlier.retried_until && start + 1 < earlier_len;
        let starts_singly = request_len == 1
            && earlier.retried_until == 0
            && earlier.distinct == earlier_len
            && (earlier_len >= LONG_RUN_MIN || earlier.request.advances);
        run.anchors > 1
            || repeats_singly
            || self.resumes(run)
            || start == 0 && (run.lines.len() > 1 || starts_singly)
    }

    /// Whether two runs are one, which was first sent in two requests.
    fn are_consecutive(&self, one: &Run, next: &Run, anchors: &[Option<Occurrences>]) -> bool {
        let first_sent = |run: &Run| {
            anchors[run.lines.clone()]
                .iter()
                .flatten()
                .next()
                .map(|known| (self.index(known.first.request), known.first.line))
        };
        one.is_complete
            && next.is_complete
            && !(one.is_routine && next.is_routine)
            && one.lines.end == next.lines.start
            && first_sent(one) < first_sent(next)
    }

    /// Matches anchors in any order, if there are many in a row, or if they are all that an earlier request had.
    fn add_reordered(&self, anchors: &[Option<Occurrences>], sources: &mut [Option<Position>]) {
        let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
        for anchor in anchors.iter().flatten() {
            *counts.entry(anchor.latest.request).or_default() += 1;
        }
        counts.retain(|number, count| {
            let Recorded { request, distinct, .. } = &self.requests[self.index(*number)];
            *count >= LONG_RUN_MIN.max(*distinct) || request.advances && *count == request.lines.len()
        });

        let mut start = 0;
        for row in anchors.chunk_by(|one, other| one.is_some() == other.is_some()) {
            let sources = &mut sources[start..start + row.len()];
            start += row.len();

            // One anchor beside a retry is more likely a new event.
            let is_long =
                row.len() >= LONG_RUN_MIN && sources.iter().filter(|source| source.is_none()).count() > 2;
            for (source, anchor) in sources.iter_mut().zip(row.iter().flatten()) {
                if is_long || counts.contains_key(&anchor.latest.request) {
                    source.get_or_insert(anchor.latest);
                }
            }
        }
    }
}
