//! Paginates a log query without losing or repeating lines. It is a state machine that does no I/O.
//!
//! Loki's API has no cursor, so the next page starts at the timestamp of the last line, and lines with that
//! timestamp that were already seen are skipped. If one timestamp has more lines than a page holds, all of
//! them are requested at once, which only Grapevine supports.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use crate::cli::output::Line;

/// The next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    /// ns, inclusive.
    pub start: i64,
    /// ns, exclusive.
    pub end: i64,
    /// The maximum number of lines.
    pub limit: usize,
    /// Whether to request all lines of this one timestamp, regardless of the limit.
    pub whole: bool,
}

/// The state of a paginated query.
#[derive(Debug)]
pub(crate) struct Pages {
    start: i64,
    end: i64,
    forward: bool,
    wanted: usize,
    page_max: usize,
    /// The longest time range of a request, in nanoseconds, if the server has rejected a longer one.
    length_max: Option<i64>,
    /// How often each line of the edge's timestamp has been seen.
    edge: BTreeMap<String, usize>,
    edge_time: Option<i64>,
    /// Whether the edge's timestamp has more lines than a page.
    stuck: bool,
    done: bool,
    /// Whether a response had more lines than were wanted.
    has_surplus: bool,
    /// The access with which the first response was made, which is empty for all streams.
    access: Option<Vec<u8>>,
}

impl Pages {
    /// Fetches `wanted` lines (`0` for all) from `[start, end)`, at most `page_max` per request.
    pub(crate) fn new(start: i64, end: i64, forward: bool, wanted: usize, page_max: usize) -> Self {
        // With one line per page, pagination would never advance.
        let page_max = page_max.max(2);
        let wanted = if wanted == 0 { usize::MAX } else { wanted };
        Pages {
            start,
            end,
            forward,
            wanted,
            page_max,
            length_max: None,
            edge: BTreeMap::new(),
            edge_time: None,
            stuck: false,
            done: start >= end,
            has_surplus: false,
            access: None,
        }
    }

    /// The next request, or `None` at the end.
    pub(crate) fn poll_next(&self) -> Option<Page> {
        if self.done || self.wanted == 0 {
            return None;
        }
        if let Some(time) = self.edge_time.filter(|_| self.stuck) {
            // At least a full page of lines has this timestamp. A server that returns more than the limit has returned
            // all of them.
            let limit = self.page_max - 1;
            return Some(Page { start: time, end: time.saturating_add(1), limit, whole: true });
        }
        let seen: usize = self.edge.values().sum();
        let limit = self.wanted.saturating_add(seen).min(self.page_max);
        let (start, end) = match self.length_max {
            None => (self.start, self.end),
            Some(length) if self.forward => (self.start, self.end.min(self.start.saturating_add(length))),
            Some(length) => (self.start.max(self.end.saturating_sub(length)), self.end),
        };
        Some(Page { start, end, limit, whole: false })
    }

    /// Limits the time range of each request. Returns false if that is not a stricter limit than before.
    pub(crate) fn limit_length(&mut self, length: i64) -> bool {
        let is_stricter = length > 0 && self.length_max.is_none_or(|old| length < old);
        if is_stricter {
            self.length_max = Some(length);
        }
        is_stricter
    }

    /// Takes the fingerprint of the user's access in a response.
    ///
    /// # Errors
    /// It differs from that of the first page.
    pub(crate) fn handle_access(&mut self, access: Option<Vec<u8>>) -> Result<(), String> {
        let access = access.unwrap_or_default();
        if *self.access.get_or_insert_with(|| access.clone()) == access {
            return Ok(());
        }

        Err("your access to streams changed during the query, so its result is incomplete; run it again"
            .to_owned())
    }

    /// Takes the lines of a response in query order, and returns those that are new.
    ///
    /// # Errors
    /// One timestamp has more lines than a page, and the server does not return more than a page.
    pub(crate) fn handle_entries<T: Borrow<Line>>(
        &mut self,
        page: Page,
        lines: Vec<T>,
    ) -> Result<Vec<T>, String> {
        let full = lines.len() >= page.limit;
        if page.whole && lines.len() <= page.limit {
            let time = crate::cli::output::show_time(page.start);
            return Err(format!(
                "more than {} lines have the timestamp {time}; increase --batch, or narrow the query",
                self.page_max
            ));
        }
        let mut skip = self.edge.clone();
        let mut new: Vec<T> = Vec::with_capacity(lines.len());
        for entry in lines {
            let line: &Line = entry.borrow();
            let seen = (Some(line.timestamp) == self.edge_time).then(|| skip.get_mut(&key(line))).flatten();
            match seen {
                Some(left) if *left > 0 => *left -= 1,
                _ => new.push(entry),
            }
        }
        self.has_surplus |= new.len() > self.wanted;
        new.truncate(self.wanted);
        self.wanted -= new.len();
        if page.whole {
            self.pass_moment(page.start);
            return Ok(new);
        }
        if !full {
            self.pass_moment(if self.forward { page.end.saturating_sub(1) } else { page.start });
            return Ok(new);
        }
        match new.last().map(T::borrow).map(|line| line.timestamp) {
            Some(last) => self.move_edge(last, &new),
            None => self.stuck = true,
        }
        Ok(new)
    }

    /// Whether the limit is known to have cut the result.
    pub(crate) fn has_surplus(&self) -> bool {
        self.has_surplus
    }

    /// Raises the limit by one line.
    pub(crate) fn want_another(&mut self) {
        self.wanted = self.wanted.saturating_add(1);
    }

    /// Moves past a timestamp whose lines have all been returned.
    fn pass_moment(&mut self, time: i64) {
        self.edge.clear();
        (self.edge_time, self.stuck) = (None, false);
        if self.forward {
            self.start = time.saturating_add(1);
        } else {
            self.end = time;
        }
        self.done = self.start >= self.end;
    }

    fn move_edge<T: Borrow<Line>>(&mut self, last: i64, new: &[T]) {
        if self.edge_time != Some(last) {
            self.edge.clear();
            self.edge_time = Some(last);
        }
        for line in new.iter().map(T::borrow).filter(|line| line.timestamp == last) {
            *self.edge.entry(key(line)).or_default() += 1;
        }
        if self.forward {
            self.start = last;
        } else {
            self.end = last.saturating_add(1);
        }
    }
}

fn key(line: &Line) -> String {
    format!("{}{}", line.labels.text(), line.text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{Strategy, any, prop, proptest};

    use super::{Line, Page, Pages};
    use crate::cli::output::LabelMap;

    fn line(timestamp: i64, text: &str) -> Line {
        Line { timestamp, labels: LabelMap::new().into(), text: text.into() }
    }

    /// What a server would say.
    fn answer(all: &[Line], page: Page, forward: bool, tells_whole: bool) -> Vec<Line> {
        let mut lines: Vec<Line> =
            all.iter().filter(|l| (page.start..page.end).contains(&l.timestamp)).cloned().collect();
        if !forward {
            lines.reverse();
        }
        lines.truncate(if page.whole && tells_whole { usize::MAX } else { page.limit });
        lines
    }

    fn fetch(
        all: &[Line],
        forward: bool,
        wanted: usize,
        page_max: usize,
        whole: bool,
    ) -> Result<Vec<Line>, String> {
        let mut pages = Pages::new(0, 100, forward, wanted, page_max);
        let mut got = Vec::new();
        while let Some(page) = pages.poll_next() {
            got.extend(pages.handle_entries(page, answer(all, page, forward, whole))?);
        }
        Ok(got)
    }

    fn lines() -> impl Strategy<Value = Vec<Line>> {
        prop::collection::vec((0..10i64, 0..20u8), 0..90).prop_map(|mut parts| {
            parts.sort();
            parts.dedup();
            parts.into_iter().map(|(time, text)| line(time, &text.to_string())).collect()
        })
    }

    proptest! {
        #[test]
        fn a_split_range_has_the_same_lines(
            all in lines(),
            forward in any::<bool>(),
            page_max in 1..30usize,
            length in 1..12i64
        ) {
            let mut pages = Pages::new(0, 100, forward, 0, page_max);
            assert!(pages.limit_length(length) && !pages.limit_length(length));
            let mut got = Vec::new();
            while let Some(page) = pages.poll_next() {
                assert!(page.end - page.start <= length);
                got.extend(pages.handle_entries(page, answer(&all, page, forward, true)).unwrap());
            }
            if !forward {
                got.reverse();
            }
            assert_eq!(got, all);
        }

        #[test]
        fn pages_together_are_the_whole_answer(
            all in lines(),
            forward in any::<bool>(),
            page_max in 1..9usize,
            wanted in 0..70usize
        ) {
            let mut whole = all.clone();
            if !forward {
                whole.reverse();
            }
            if wanted > 0 {
                whole.truncate(wanted);
            }
            assert_eq!(fetch(&all, forward, wanted, page_max, true), Ok(whole));
        }
    }

    #[test]
    fn a_timestamp_fuller_than_a_page_is_reported_where_the_server_tells_no_more() {
        let all = [line(1, "a"), line(1, "b"), line(1, "c")];
        assert!(fetch(&all, true, 0, 2, false).unwrap_err().contains("more than 2 lines"));
    }
}
