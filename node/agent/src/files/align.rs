//! Finds the place in a changed file up to which it consists of lines that were already read.
//!
//! The file's lines are matched in order against the [`Summary`] of its earlier text. Only a line that a program is unlikely to
//! write again is an *anchor*: one that is dated, or that the summary has once. Reading continues after the last anchor, so a log
//! of repeating lines is read again and loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::dated::{self, DAY_SECONDS, time_of_day};
use super::disk::{OpenFile, Stat};
use super::summary::{LINES_MAX, LineHash, Summary, first_indexes, for_each_line};
use super::tail::{Likeness, Position, Print, compare};
use super::unchanged::Span;

/// The number of known lines that a file without dates needs. A program may well repeat fewer.
pub(super) const UNDATED_LINES_MIN: usize = 8;
/// How much older than the first anchor a changed line before it may be. The header of a job's output has any other time.
const LEAD_SECONDS_MAX: u32 = 60;

/// How a file has taken the place of an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// It is the same file, which is also how a job writes its next output.
    InPlace,
    /// It was renamed over the earlier one, as by `sed -i`.
    Replaced,
    /// The earlier one was moved away, or deleted some time before.
    Recreated,
}

/// The text that was read from the earlier file.
pub(super) struct EarlierText {
    pub(super) head: Print,
    pub(super) position: Position,
    pub(super) summary: Summary,
}

/// The lines of a file that were sent from the earlier one.
#[derive(Debug)]
pub(super) struct KnownPart {
    /// The text up to here needs no reading.
    pub(super) end: Position,
    /// The known lines after that.
    pub(super) unchanged: Vec<Span>,
    /// Only the end of the earlier text is missing, so any number of unread lines may be too.
    pub(super) is_cut_off: bool,
}

/// Returns the known part of a file, or `None` if the file may be new text.
pub(super) fn known_part(
    file: &mut dyn OpenFile,
    earlier: &EarlierText,
    change: Change,
) -> io::Result<Option<KnownPart>> {
    if earlier.summary.lines.is_empty() {
        return Ok(None);
    }
    let has_same_head = compare(file, earlier.head, Position::default())? == Likeness::Same;
    let mut alignment = Alignment::new(earlier, change, file.stat()?, has_same_head);

    for_each_line(file, |line| alignment.add(line))?;
    Ok(alignment.finish())
}

/// The lines since the last anchor, or since the start of the file.
#[derive(Default)]
struct Gap {
    lines: usize,
    /// How many of them are not in the summary.
    unknown: usize,
    /// The most seconds by which one of those is later than [`Alignment::time`]. An undated one has the maximum.
    seconds: u32,
    /// How many of them would be anchors if the lines before them were known.
    stranded: usize,
    /// How many of the first ones follow the anchor in the summary too.
    followers: usize,
}

struct Alignment<'a> {
    earlier: &'a EarlierText,
    change: Change,
    stat: Stat,
    has_same_head: bool,
    indexes: BTreeMap<LineHash, (usize, bool)>,
    /// The number of lines that were read before those of the summary.
    forgotten: usize,
    /// The end of the last line.
    read: Position,
    /// The first line, if it is unknown.
    fragment: Option<Vec<u8>>,
    /// The index in the summary after the last anchor, and the end of that anchor in the file.
    anchor: Option<(usize, Position)>,
    /// The time of the last dated anchor, or else of the first changed line.
    time: Option<u32>,
    gap: Gap,
    anchors: usize,
    dated_anchors: usize,
    is_start_removed: bool,
    /// The lines of the summary that may have been removed between anchors.
    removed: BTreeSet<LineHash>,
    /// Some lines before the last anchor are known only by their place among dated lines.
    relies_on_dates: bool,
}

impl<'a> Alignment<'a> {
    fn new(earlier: &'a EarlierText, change: Change, stat: Stat, has_same_head: bool) -> Self {
        let lines = &earlier.summary.lines;

        Alignment {
            earlier,
            change,
            stat,
            has_same_head,
            indexes: first_indexes(lines),
            forgotten: usize::try_from(earlier.position.lines).unwrap_or(0).saturating_sub(lines.len()),
            read: Position::default(),
            fragment: None,
            anchor: None,
            time: None,
            gap: Gap::default(),
            anchors: 0,
            dated_anchors: 0,
            is_start_removed: false,
            removed: BTreeSet::new(),
            relies_on_dates: false,
        }
    }

    /// The index in the summary after the last anchor.
    fn next(&self) -> usize {
        self.anchor.map_or(0, |(next, _)| next)
    }

    /// Whether the last line of the summary was reached.
    fn is_at_end(&self) -> bool {
        self.next() + self.gap.followers == self.earlier.summary.lines.len()
    }

    /// Takes the next line of the file. Returns whether a later one can still be known.
    fn add(&mut self, line: &[u8]) -> bool {
        self.read.offset += line.len() as u64;
        self.read.lines += 1;

        let hash = LineHash::of(line);
        match self.indexes.get(&hash).copied() {
            None => self.add_unknown(line),
            Some((index, is_unique)) if index >= self.next() => {
                let time = time_of_day(line, self.stat.modified);
                if (is_unique || time.is_some()) && self.accept_gap(index, time) {
                    self.add_anchor(index, is_unique, time);
                    return !self.is_at_end();
                }
                if time.is_some() {
                    return false;
                }
                self.gap.stranded += usize::from(is_unique);
            }
            Some(_) => {}
        }

        let expected = self.earlier.summary.lines.get(self.next() + self.gap.lines);
        if self.anchor.is_some() && self.gap.followers == self.gap.lines && expected == Some(&hash) {
            self.gap.followers += 1;
        }
        self.gap.lines += 1;
        !self.is_at_end() && self.gap.lines <= LINES_MAX + self.anchor.map_or(self.forgotten, |_| 0)
    }

    fn add_unknown(&mut self, line: &[u8]) {
        self.gap.unknown += 1;
        if self.read.lines == 1 {
            self.fragment = Some(line.to_vec());
        }

        if self.anchor.is_some() || self.forgotten == 0 {
            let time = time_of_day(line, self.stat.modified);
            self.time = self.time.or(time);
            self.gap.seconds = self.gap.seconds.max(self.seconds_until(time).unwrap_or(u32::MAX));
        }
    }

    fn seconds_until(&self, time: Option<u32>) -> Option<u32> {
        Some((time? + DAY_SECONDS - self.time?) % DAY_SECONDS)
    }

    /// Whether the lines of the gap were read before, if the line after it has this index in the summary and this time.
    fn accept_gap(&mut self, index: usize, time: Option<u32>) -> bool {
        let Gap { lines, unknown, seconds, .. } = self.gap;
        let room = index - self.next();
        let is_first = self.anchor.is_none();

        let is_fragment =
            |part: &Vec<u8>| lines < index && self.earlier.summary.lines[index - lines].ends_like(part);
        if lines <= room
            && unknown == usize::from(is_first && self.fragment.as_ref().is_some_and(is_fragment))
        {
            return true;
        }

        let is_known = if is_first && self.forgotten > 0 {
            // A job's next output can have as many lines as its last one, and another beginning.
            let may_be_output = self.change == Change::InPlace && !self.has_same_head;
            time.is_some() && lines + usize::from(may_be_output) <= self.forgotten + room
        } else {
            // A line that was changed has kept its time, which lies between those of its neighbors.
            let most = if is_first { LEAD_SECONDS_MAX } else { DAY_SECONDS / 2 };
            lines <= room && self.seconds_until(time).is_some_and(|until| (seconds..=most).contains(&until))
        };
        self.relies_on_dates |= is_known;
        is_known
    }

    fn add_anchor(&mut self, index: usize, is_unique: bool, time: Option<u32>) {
        match self.anchor {
            None => self.is_start_removed = self.gap.lines < self.forgotten + index,
            Some((next, _)) if next + self.gap.lines < index => {
                self.removed.extend(&self.earlier.summary.lines[next..index]);
            }
            Some(_) => {}
        }

        // Repeated lines with the same timestamp cannot be distinguished.
        let has_advanced = self.seconds_until(time).is_some_and(|seconds| seconds > 0);
        self.dated_anchors += usize::from(time.is_some() && is_unique || has_advanced);
        self.anchors += 1;
        self.anchor = Some((index + 1, self.read));
        self.time = time.or(self.time);
        self.gap = Gap::default();
    }

    fn finish(self) -> Option<KnownPart> {
        let (EarlierText { position, summary, .. }, (mut next, mut end)) = (self.earlier, self.anchor?);
        // Repeated lines after the last anchor may be new, unless all are there and the edit has removed none like them.
        let are_followers_known = self.is_at_end()
            && !summary.lines[next..].iter().any(|hash| self.removed.contains(hash))
            || injected::is("takes-repeated-lines-as-known") && self.gap.followers > 0;
        if are_followers_known {
            (next, end) = (summary.lines.len(), self.read);
        }

        let is_in_place = self.change == Change::InPlace;
        let is_cut_off = next < summary.lines.len() && !self.is_start_removed && self.removed.is_empty();
        let is_edit = if dated::is_enough(self.dated_anchors, self.anchors) {
            let is_header = is_cut_off && end.lines * 2 < position.lines;
            let is_overwritten = is_in_place && !self.is_start_removed && self.stat.size == position.offset;
            !is_header && !is_overwritten
        } else {
            // A job's next output begins with the same line, or has new lines among the known ones, or is still being written.
            (self.change == Change::Replaced || is_in_place && self.is_start_removed)
                && !self.relies_on_dates
                && self.gap.stranded <= 1
                && next * 10 >= summary.lines.len() * 9
                && self.anchors >= UNDATED_LINES_MIN
        };

        is_edit.then_some(KnownPart { end, unchanged: Vec::new(), is_cut_off })
    }
}
