//! Decides where reading begins in a file that has taken the place of a known one.
//!
//! An edited file gets a reader and an origin of its own, which starts after the [known lines](super::align) or
//! [leaves them out](super::diff). The earlier reader stays, because a program may keep writing to a file that `sed -i` has
//! replaced.

use std::io;

use super::align::{Change, EarlierText, KnownPart, known_part};
use super::diff::{self, Relation};
use super::disk::{Disk, OpenFile};
use super::known::{Known, SECOND};
use super::summary::{OUTPUT_BYTES_MAX, Summary};
use super::survey::Found;

/// How long a file waits for the last lines of the earlier one. After that, those that it has too are sent twice.
const PREDECESSOR_WAIT: i64 = 10 * SECOND;
/// The number of lines up to which a replaced file that is still open is compared whole. Each takes about 50 bytes meanwhile.
const COMPARED_LINES_MAX: u64 = 1 << 18;

/// Where to begin reading a file.
pub(super) enum Start {
    Beginning,
    /// After the known lines. The summary says what kind of file it is.
    After(KnownPart, Summary),
    /// Decide at the next scan.
    Undecided,
}

/// Decides about a file that is not known. `files` are the known ones of its job.
pub(super) fn start_of<'a>(
    mut files: impl DoubleEndedIterator<Item = &'a mut Known>,
    found: &Found<'_>,
    now: i64,
    disk: &dyn Disk,
) -> io::Result<Start> {
    if found.since.is_none() || !found.is_named() || injected::is("reads-edited-files-again") {
        return Ok(Start::Beginning);
    }

    let is_predecessor = |file: &&mut Known| {
        let has_left =
            file.missing.is_some() && file.record.path == found.path || file.became_backup == Some(now);
        has_left && file.record.log == found.path && !file.is_superseded
    };
    let Some(earlier) = files.rfind(is_predecessor) else { return Ok(Start::Beginning) };

    let start = earlier.start_of_successor(found, now, disk);
    earlier.awaits_successor = matches!(start, Ok(Start::Undecided) | Err(_)).then_some(now);
    start
}

impl Known {
    fn start_of_successor(&mut self, found: &Found<'_>, now: i64, disk: &dyn Disk) -> io::Result<Start> {
        let is_deleted = self.missing.is_some() && !self.is_linked();
        let change = match self.missing {
            None => Change::Replaced,
            Some(_) if self.record.id == found.stat.id => Change::InPlace,
            Some(since) if is_deleted && (since == now || self.awaits_successor.is_some()) => {
                Change::Replaced
            }
            Some(_) => Change::Recreated,
        };

        let may_wait = self.missing.is_some() && !self.is_missing_for(PREDECESSOR_WAIT, now);
        if may_wait && change == Change::Replaced && self.backlog(now).is_some() {
            return Ok(Start::Undecided);
        }

        // A crash loses the lines that are not acknowledged, unless they are read again from the new file.
        let saved = self.progress();
        let is_safe = self.missing.is_none() || saved.position == self.fingerprint().1;
        let earlier = if is_safe || may_wait {
            let (head, position) = self.fingerprint();
            EarlierText { head, position, summary: self.summary().clone() }
        } else {
            EarlierText { head: saved.head, position: saved.position, summary: saved.summary }
        };

        let (mut file, is_compressed) = found.open(disk)?;
        let relation =
            if is_compressed { Relation::Unrelated } else { self.relation(&mut *file, &earlier, change)? };
        Ok(match relation {
            Relation::Edited(_) if may_wait && !is_safe => Start::Undecided,
            Relation::Edited(part) => {
                // An editor has seen the lines that it removed, while a truncation removes whatever is there.
                let is_whole = !part.is_cut_off || change == Change::Replaced && self.end().is_some();
                self.is_examined |= self.missing.is_some() && is_whole;

                let has_grown = earlier.summary.has_grown || part.unchanged.is_empty();
                let is_long_lived = earlier.summary.is_long_lived;
                Start::After(part, Summary { has_grown, is_long_lived, ..Summary::default() })
            }
            // An editor may still be writing it.
            _ if may_wait && file.stat()? != found.stat => Start::Undecided,
            Relation::Similar => {
                self.is_examined |= self.missing.is_some() && self.end().is_some();
                Start::Beginning
            }
            Relation::Unrelated => Start::Beginning,
        })
    }

    /// Only a file that was renamed into place is compared line by line. One that is overwritten is how a job writes its output.
    fn relation(
        &mut self,
        file: &mut dyn OpenFile,
        earlier: &EarlierText,
        change: Change,
    ) -> io::Result<Relation> {
        let part = known_part(file, earlier, change)?;
        if change != Change::Replaced || part.as_ref().is_some_and(|part| !part.is_cut_off) {
            return Ok(part.map_or(Relation::Unrelated, Relation::Edited));
        }

        let EarlierText { position, summary, .. } = earlier;
        let needs_all = !summary.lines.is_empty()
            && (summary.lines.len() as u64 + 1..=COMPARED_LINES_MAX).contains(&position.lines)
            && position.offset <= OUTPUT_BYTES_MAX;
        let all = if needs_all { self.hash_lines(position.offset) } else { None };

        Ok(match (diff::relation(file, earlier, all.as_deref().unwrap_or(&summary.lines))?, part) {
            (Relation::Edited(whole), _) if !whole.is_cut_off => Relation::Edited(whole),
            (_, Some(part)) => Relation::Edited(part),
            (relation, None) => relation,
        })
    }
}
