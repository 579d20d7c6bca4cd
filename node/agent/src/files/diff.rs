//! Compares a file that was renamed over a log with the lines that were read from that log.
//!
//! Nothing tells a line that `sed -i` has changed from a job's new result, unless it is [dated](super::align). Both are therefore
//! sent, and only the lines that are still there in the same order are skipped. A repeated line counts once a unique one follows.

use std::collections::BTreeMap;
use std::io;

use super::align::{EarlierText, KnownPart, UNDATED_LINES_MIN};
use super::disk::OpenFile;
use super::summary::{LINES_MAX, LineHash, first_indexes, for_each_line};
use super::tail::Position;
use super::unchanged::Unchanged;

/// What a file has in common with the earlier one.
pub(super) enum Relation {
    Unrelated,
    /// It has most of the earlier lines up to their end, so none are lost. It may still be the next output of a job.
    Similar,
    Edited(KnownPart),
}

/// Compares a file with the earlier text, of which `lines` are the last ones.
pub(super) fn relation(
    file: &mut dyn OpenFile,
    earlier: &EarlierText,
    lines: &[LineHash],
) -> io::Result<Relation> {
    if lines.is_empty() {
        return Ok(Relation::Unrelated);
    }

    let forgotten = earlier.position.lines.saturating_sub(lines.len() as u64);
    let mut diff = Diff { lines, indexes: first_indexes(lines), ..Diff::default() };
    let mut start = Position::default();
    for_each_line(file, |line| {
        if start.lines == forgotten {
            return diff.add(start.offset, line);
        }

        start.offset += line.len() as u64;
        start.lines += 1;
        true
    })?;

    Ok(diff.finish(start, earlier.summary.is_long_lived))
}

/// How much of the earlier text was found.
#[derive(Clone, Copy, Default)]
struct Matches {
    count: usize,
    /// The index after the last one in the earlier lines.
    next: usize,
}

#[derive(Default)]
struct Diff<'a> {
    lines: &'a [LineHash],
    indexes: BTreeMap<LineHash, (usize, bool)>,
    /// The number of bytes that were compared.
    length: u64,
    unchanged: Unchanged,
    matches: Matches,
    /// The matches up to the last anchor, which is a unique line in its place.
    confirmed: Matches,
    anchors: usize,
    /// The number of other lines since the last match, and of matches since the last other line.
    gap: usize,
    run: usize,
    is_first_changed: bool,
    is_start_longer: bool,
    has_removals: bool,
}

impl Diff<'_> {
    /// Takes the next line of a comparison that has begun at the offset `start`. Returns whether a later one can still match.
    fn add(&mut self, start: u64, line: &[u8]) -> bool {
        let (hash, next, offset) = (LineHash::of(line), self.matches.next, start + self.length);
        self.length += line.len() as u64;

        let in_place = next + self.gap;
        let unique = self.indexes.get(&hash).filter(|(index, is_unique)| *is_unique && *index >= next);
        let unique: Option<usize> = unique.map(|(index, _)| *index);
        let repeated = || [in_place, next].into_iter().find(|index| self.lines.get(*index) == Some(&hash));
        let Some(index) = unique.or_else(repeated) else {
            if injected::is("skips-changed-lines") {
                self.unchanged.add(offset, line);
            }
            self.is_first_changed |= self.matches.count == 0;
            (self.gap, self.run) = (self.gap + 1, 0);
            return self.gap <= LINES_MAX;
        };

        self.is_start_longer |= self.matches.count == 0 && index < in_place;
        self.has_removals |= index > in_place;
        (self.gap, self.run) = (0, self.run + 1);
        self.matches = Matches { count: self.matches.count + 1, next: index + 1 };
        self.unchanged.add(offset, line);

        // A line after inserted ones may have been changed, and written again since.
        let is_anchor = unique.is_some() && index >= in_place;
        let is_at_end = self.matches.next == self.lines.len();
        let is_in_sequence = self.run >= UNDATED_LINES_MIN
            || self.anchors > 0 && self.run > self.matches.count - self.confirmed.count;
        if is_anchor || is_at_end && is_in_sequence && !self.has_removals {
            self.anchors += usize::from(is_anchor);
            self.confirmed = self.matches;
            self.unchanged.confirm();
        }
        !is_at_end
    }

    /// The lines before `start` have no hashes.
    fn finish(self, start: Position, is_long_lived: bool) -> Relation {
        let (Matches { count, next }, total) = (self.confirmed, self.lines.len());
        if count < 2 || count * 2 < total || total - next > (total / 10).max(1) {
            return Relation::Unrelated;
        }

        // A job's next output often has another first line, and may differ in any line that cannot be compared.
        let is_log = is_long_lived && self.anchors >= UNDATED_LINES_MIN;
        let is_start_known = match start.lines {
            0 => is_log || !self.is_first_changed,
            _ => is_log && !self.is_start_longer,
        };
        if !is_start_known || count < UNDATED_LINES_MIN {
            return Relation::Similar;
        }

        let unchanged = self.unchanged.into_confirmed();
        Relation::Edited(KnownPart { end: start, unchanged, is_cut_off: next < total })
    }
}
