//! Decides where reading begins in a file that has taken the place of a known one.
//!
//! An edited file gets a reader and an origin of its own, which starts after the [known lines](super::align). The earlier reader
//! stays, because a program may keep writing to a file that `sed -i` has replaced.

use std::io;

use super::align::{Change, EarlierText, known_part};
use super::disk::Disk;
use super::known::{Known, SECOND};
use super::survey::Found;
use super::tail::Position;

/// How long a file waits for the last lines of the earlier one. After that, those that it has too are sent twice.
const PREDECESSOR_WAIT: i64 = 10 * SECOND;

/// Where to begin reading a file.
pub(super) enum Start {
    Beginning,
    After(Position),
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
        let part = if is_compressed { None } else { known_part(&mut *file, &earlier, change)? };
        Ok(match part {
            // An editor may still be writing it.
            None if may_wait && file.stat()? != found.stat => Start::Undecided,
            None => Start::Beginning,
            Some(_) if may_wait && !is_safe => Start::Undecided,
            Some(part) => {
                self.is_examined |= self.missing.is_some() && !part.is_cut_off;
                Start::After(part.end)
            }
        })
    }
}
