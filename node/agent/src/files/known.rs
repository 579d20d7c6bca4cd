//! A file that is read or was: how far, and under which name it was seen last.

use std::io;
use std::sync::Arc;

use encoding_rs::Encoding;

use super::disk::{Disk, FileId, Stat};
use super::positions::Record;
use super::rotation::is_rotated_path;
use super::survey::Found;
use super::tail::{Lines, Position, Print, Read, Tail};
use crate::labels::{FILENAME, Labels};
use crate::receipt::Origin;

pub(super) const SECOND: i64 = 1_000_000_000;
/// How long a file without its name is watched after its last line, since a writer may reopen its file late; and how long
/// one that is gone is looked for.
pub(super) const AWAY_WAIT: i64 = 60 * SECOND;
/// How long a file stays open in which nothing is written.
const IDLE_WAIT: i64 = 300 * SECOND;

/// Lines of one file.
#[derive(Debug)]
pub struct Chunk {
    /// The name under which it was written.
    pub path: String,
    /// Their labels.
    pub labels: Arc<Labels>,
    /// The lines.
    pub lines: Lines,
    /// How far it is read now.
    pub offset: u64,
    /// Its bytes.
    pub size: u64,
}

/// A file that is read or was.
#[derive(Debug)]
pub(super) struct Known {
    /// While it is open, how far it is read stands in the tail instead.
    pub(super) record: Record,
    open: Option<Box<Open>>,
    /// What it was when it was seen last, and whether a target named it; none if it was not since the start.
    pub(super) seen: Option<(Stat, bool)>,
    /// Since when it is not found, ns since the Unix epoch.
    pub(super) missing: Option<i64>,
}

#[derive(Debug)]
struct Open {
    /// The target's number and the file's.
    key: (u64, FileId),
    labels: Arc<Labels>,
    tail: Tail,
    state: State,
    /// Since when nothing was written.
    idle: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Reading,
    /// It is opened anew at the next look.
    Failed,
    /// What it held is in a copy, or nowhere.
    Emptied,
}

impl Known {
    pub(super) fn closed(record: Record) -> Known {
        Known { record, open: None, seen: None, missing: None }
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(super) fn is_emptied(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.state == State::Emptied)
    }

    /// Whether it has not been found for so many ns.
    pub(super) fn is_missing_for(&self, wait: i64, now: i64) -> bool {
        self.missing.is_some_and(|since| now - since >= wait)
    }

    /// Whether a file that has its number is this one, as far as that can be told without reading.
    pub(super) fn is_surely(&self, found: &Found<'_>) -> bool {
        match &self.open {
            Some(open) if open.key.1 != found.stat.id => {
                self.seen.is_some_and(|(stat, _)| stat == found.stat)
            }
            Some(open) => open.state == State::Reading && open.key.0 == found.target.number,
            None => self.record.end == Some((found.stat.size, found.stat.modified)),
        }
    }

    /// How it begins, and how far it was read.
    pub(super) fn fingerprint(&self) -> (Print, Position) {
        match &self.open {
            Some(open) => (open.tail.head(), open.tail.position()),
            None => (self.record.head, self.record.position),
        }
    }

    /// Looks whether it was emptied, if it is being read.
    pub(super) fn look_inside(&mut self) {
        let Some(open) = self.open.as_mut().filter(|open| open.state == State::Reading) else { return };
        if open.tail.is_intact().is_ok_and(|is_intact| !is_intact) {
            open.state = State::Emptied;
        }
    }

    /// This file is it, and nothing changes about reading.
    pub(super) fn see(&mut self, found: &Found<'_>) {
        self.record.path.clone_from(&found.path);
        self.record.id = found.stat.id;
        self.record.end = self.open.is_none().then_some((found.stat.size, found.stat.modified));
        (self.seen, self.missing) = (Some((found.stat, found.is_named())), None);
    }

    /// Goes on reading in this file.
    pub(super) fn go_on_in(
        &mut self,
        found: &Found<'_>,
        encoding: &'static Encoding,
        disk: &dyn Disk,
    ) -> io::Result<()> {
        let (file, is_compressed) = found.open(disk)?;
        let origin = Origin::new(self.record.origin.clone());
        let mut tail = Tail::new(file, is_compressed, self.fingerprint().1, encoding, origin)?;
        if let Some(before) = self.open.take() {
            tail.continue_for(before.tail);
        }
        if !is_rotated_path(&found.log, &self.record.log) {
            self.record.log.clone_from(&found.log);
            self.record.since = found.since.unwrap_or(self.record.since);
        }
        let mut labels = found.target.target.labels.clone();
        labels.insert(FILENAME.to_owned(), self.record.log.clone());
        let (key, labels) = ((found.target.number, found.stat.id), Arc::new(labels));
        self.open = Some(Box::new(Open { key, labels, tail, state: State::Reading, idle: None }));
        self.see(found);
        Ok(())
    }

    /// Its next lines. It is closed once none are to be expected and all are done with.
    pub(super) fn read(&mut self, now: i64) -> Option<Chunk> {
        let (record, open) = (&self.record, self.open.as_mut()?);
        let is_away = self.missing.is_some() || record.path != record.log;
        let idle = now - *open.idle.get_or_insert(now);
        let ends = open.tail.is_compressed() || is_away && idle >= AWAY_WAIT;
        let read = if open.state == State::Reading { open.tail.read(ends) } else { Ok(Read::Nothing) };
        match read {
            Ok(Read::Lines(mut lines)) => {
                open.idle = None;
                let skipped = (record.sent_before + 1).saturating_sub(lines.first);
                let skipped = usize::try_from(skipped).unwrap_or(usize::MAX).min(lines.texts.len());
                lines.texts.drain(..skipped);
                lines.first += skipped as u64;
                let (path, labels) = (record.log.clone(), open.labels.clone());
                let size = open.tail.stat().unwrap_or_default().size;
                return Some(Chunk { path, labels, lines, offset: open.tail.position().offset, size });
            }
            Ok(Read::Nothing) if (ends || idle >= IDLE_WAIT) && open.tail.is_settled() => {
                self.record = self.progress();
                self.open = None;
            }
            Ok(Read::Nothing) => {}
            Ok(Read::Emptied) => open.state = State::Emptied,
            Err(error) => {
                tracing::warn!(job = record.job, path = record.path, %error, "reading stops here until the next look");
                open.state = State::Failed;
            }
        }
        None
    }

    /// How far it is done with.
    pub(super) fn progress(&mut self) -> Record {
        let Some(open) = &mut self.open else { return self.record.clone() };
        let position = open.tail.settled();
        let is_done =
            open.state == State::Reading && open.key.1 == self.record.id && position == open.tail.position();
        Record {
            head: open.tail.head(),
            position,
            end: open.tail.end().filter(|_| is_done),
            ..self.record.clone()
        }
    }
}
