//! Remembers where the lines of recent requests were stored, and gives a retry the same timestamps. It does no I/O.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use super::forgotten::ForgottenLines;
use super::matching::{LONG_RUN_MIN, Position, RecentRequests};
use super::request::{Line, Pass, Request};

/// The number of lines that are remembered, at about 250 bytes each. With fewer, a late retry of equal lines is stored again.
pub(super) const LINES_MAX: usize = 100_000;

/// The memory of a request, in lines.
pub(super) fn weight(request: &Request) -> usize {
    request.lines.len() + 1
}

/// The recent requests. Each map has the number of the latest request that used an entry, and nothing iterates over them.
#[derive(Debug, Default)]
pub struct History {
    recent: RecentRequests,
    weight: usize,
    /// The attempts, names and keyed contents of the requests.
    names: HashMap<u64, u32>,
    places: HashMap<u64, u32>,
    /// The highest offset of each slot in which a line has moved.
    moved: HashMap<u64, (u32, i64)>,
    forgotten: ForgottenLines,
}

impl History {
    /// Decides the timestamps of a request, and records them.
    pub fn resolve(&mut self, request: &mut Request) {
        if let Some(number) = self.names.get(&request.attempt).copied() {
            return self.correct(number, request);
        }

        // The file has the lines of private requests under their places.
        for line in request.lines.iter_mut().filter(|_| request.is_private) {
            if !self.recent.contains(line.id) && self.recent.contains(line.own_place()) {
                line.id = line.own_place();
            }
        }

        let number = self.recent.next_number();
        let sources = self.sources(request);
        let new_lines = self.place_retries(request, &sources, number);
        self.place_new(request, &new_lines, number);

        self.names.extend(names(request).map(|name| (name, number)));
        self.weight += weight(request);
        self.recent.push(request.clone());
        while self.weight > LINES_MAX
            && let Some((number, oldest)) = self.recent.pop()
        {
            self.forget(number, &oldest);
        }
    }

    /// For each line, the earlier line of which it is a retry.
    fn sources(&mut self, request: &Request) -> Vec<Option<Position>> {
        let find = |name: Option<u64>| self.names.get(&name?).copied();
        if let Some(earlier) = find(request.name) {
            (0..request.lines.len() as u32).map(|line| Some(Position { request: earlier, line })).collect()
        } else if find(request.keyed_content).is_some() {
            vec![None; request.lines.len()]
        } else {
            self.recent.find_retries(&request.lines)
        }
    }

    /// Moves the retried lines to their earlier places, and returns the positions of the lines that still need one.
    fn place_retries(
        &mut self,
        request: &mut Request,
        sources: &[Option<Position>],
        number: u32,
    ) -> Vec<usize> {
        let mut used: HashSet<u64> =
            request.lines.iter().filter(|line| line.is_retry).map(Line::place).collect();
        let mut new_lines = Vec::new();
        for (at, line) in request.lines.iter_mut().enumerate() {
            let mut is_placed = line.is_retry || request.pass == Pass::Final;
            match sources[at].and_then(|source| self.recent.line(source)) {
                // A limit rejects this attempt, but the next one needs the place.
                Some(earlier) if line.stored == 0 => {
                    *line = Line { stored: earlier.stored, is_retry: true, ..*line };
                    line.set_time(earlier.time());
                    is_placed = true;
                }
                Some(earlier) if !is_placed && earlier.stored == 0 => line.is_retry = true,
                // Two lines of one request are never one event.
                Some(earlier) if !is_placed && used.insert(earlier.place()) => {
                    line.set_time(earlier.time());
                    line.is_retry = true;
                    is_placed = true;
                }
                _ => {}
            }

            if is_placed {
                self.occupy(line, number);
            } else if line.stored != 0 {
                new_lines.push(at);
            }
        }
        new_lines
    }

    fn place_new(&mut self, request: &mut Request, positions: &[usize], number: u32) {
        let may_move_back = request.pass == Pass::First && request.lines.len() > 1;
        let recurring = self.recurring(&request.lines);
        // In a check, the next nanoseconds may belong to lines that this history lacks.
        let gap = if request.pass == Pass::First { 1 } else { 10_000 + (request.attempt % 80_000) as i64 };

        // The lines that follow a collision stay behind it.
        let mut floors: HashMap<u64, i64> = HashMap::new();
        for at in positions {
            let line = &mut request.lines[*at];
            let highest = self.moved.get(&line.slot).map(|(_, offset)| *offset);
            let is_free =
                highest.is_none() && !recurring[*at] && !self.places.contains_key(&line.own_place());
            if line.is_coarse() && line.is_unique && may_move_back && is_free {
                line.offset = 0;
            } else if line.is_coarse() {
                line.offset = line.offset.max(floors.get(&line.slot).copied().unwrap_or(0));
                while self.places.contains_key(&line.place()) && line.offset < i64::MAX {
                    let step = if floors.contains_key(&line.slot) { 1 } else { gap };
                    line.offset = line.offset.max(highest.unwrap_or(0)).saturating_add(step);
                    floors.insert(line.slot, line.offset);
                }
            }
            self.occupy(line, number);
        }
    }

    /// For each line, whether it equals a forgotten one without being part of a run of such lines.
    fn recurring(&self, lines: &[Line]) -> Vec<bool> {
        let mut found: Vec<bool> =
            lines.iter().map(|line| self.forgotten.contains(line.own_place())).collect();
        for run in found.chunk_by_mut(bool::eq).filter(|run| run.len() >= LONG_RUN_MIN.min(lines.len())) {
            run.fill(false);
        }
        found
    }

    fn occupy(&mut self, line: &Line, number: u32) {
        self.places.insert(line.place(), number);
        if line.offset > 0 {
            let (latest, highest) = self.moved.entry(line.slot).or_default();
            *latest = number;
            *highest = line.offset.max(*highest);
        }
    }

    /// Replaces the timestamps of a recorded request.
    fn correct(&mut self, number: u32, request: &Request) {
        let mut changes = Vec::new();
        for (own, line) in self.recent.lines_mut(number).iter_mut().zip(&request.lines) {
            if own.offset != line.offset {
                let before = own.place();
                own.offset = line.offset;
                changes.push((before, *own));
            }
        }

        changes.iter().for_each(|(before, _)| _ = remove_if_last(&mut self.places, *before, number));
        changes.iter().for_each(|(_, line)| self.occupy(line, number));
    }

    fn forget(&mut self, number: u32, request: &Request) {
        self.weight -= weight(request);
        for name in names(request) {
            remove_if_last(&mut self.names, name, number);
        }

        for line in &request.lines {
            if remove_if_last(&mut self.places, line.place(), number) {
                self.forgotten.insert(line.own_place());
            }
            if self.moved.get(&line.slot).is_some_and(|(latest, _)| *latest == number) {
                self.moved.remove(&line.slot);
            }
        }
    }
}

fn names(request: &Request) -> impl Iterator<Item = u64> {
    [Some(request.attempt), request.name, request.keyed_content].into_iter().flatten()
}

/// Removes an entry unless a later request has used it, and returns whether it did.
fn remove_if_last(map: &mut HashMap<u64, u32>, key: u64, number: u32) -> bool {
    match map.entry(key) {
        Entry::Occupied(entry) if *entry.get() == number => {
            entry.remove();
            true
        }
        _ => false,
    }
}
