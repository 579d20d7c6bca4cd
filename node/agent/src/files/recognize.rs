//! Which file on the disk is which that was read.
//!
//! Each that was read stands for one on the disk at most, which begins with what was read. Where several begin so, it does
//! not matter which: the others are read from their start, so every line comes as often as it was written. Those of which
//! most is known choose first.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io;

use encoding_rs::Encoding;

use super::disk::{Disk, FileId};
use super::known::{AWAY_WAIT, Known};
use super::rotation::{is_rotated_path, stem, uncompressed};
use super::survey::Found;
use super::tail::{Likeness, begins_with, compare};
use crate::planted::{self, Bug};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    Free,
    Taken,
    /// Nobody can tell whether it was read.
    Unreadable,
}

/// The files of one look, and which of them are accounted for.
pub(super) struct Recognition<'a> {
    found: &'a [Found<'a>],
    disk: &'a dyn Disk,
    claims: Vec<Claim>,
    by_id: BTreeMap<FileId, Vec<usize>>,
    /// By what rotation leaves of their names; of those the shortest paths first.
    by_stem: BTreeMap<String, Vec<usize>>,
    /// Why files could not be read, by path.
    pub(super) errors: BTreeMap<String, io::Error>,
}

impl<'a> Recognition<'a> {
    /// None is accounted for.
    pub(super) fn of(found: &'a [Found<'a>], disk: &'a dyn Disk) -> Self {
        let (mut by_id, mut by_stem) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (at, file) in found.iter().enumerate() {
            by_id.entry(file.stat.id).or_default().push(at);
            by_stem.entry(stem(&file.log)).or_default().push(at);
        }
        by_stem.values_mut().for_each(|alike| alike.sort_by_key(|at| found[*at].path.len()));
        Recognition {
            found,
            disk,
            claims: vec![Claim::Free; found.len()],
            by_id,
            by_stem,
            errors: BTreeMap::new(),
        }
    }

    /// Finds again what was read, and goes on reading there. What another job has read becomes this one's if it is here.
    pub(super) fn recognize(
        &mut self,
        known: &mut [Known],
        job: &str,
        encoding: &'static Encoding,
        now: i64,
    ) {
        let mut sought = Vec::new();
        for file in known {
            let same = self.untaken(self.by_id.get(&file.record.id));
            match same.into_iter().find(|at| file.record.job == job && file.is_surely(&self.found[*at])) {
                Some(at) => {
                    file.see(&self.found[at]);
                    self.claims[at] = Claim::Taken;
                }
                None => {
                    file.look_inside();
                    file.missing.get_or_insert(now);
                    sought.push(file);
                }
            }
        }
        if !self.claims.contains(&Claim::Free) {
            return;
        }
        sought.sort_by_cached_key(|file| {
            let (head, position) = file.fingerprint();
            (file.record.job != job, Reverse(head.length.max(position.offset)))
        });
        for file in sought {
            let mut candidates = self.untaken(self.by_id.get(&file.record.id).filter(|_| !file.is_emptied()));
            // Most have only grown; their directory may hold thousands with names like theirs.
            if self.try_in(file, &candidates, encoding) {
                job.clone_into(&mut file.record.job);
            } else if file.record.job == job {
                candidates = self.untaken(self.by_stem.get(&stem(&file.record.log)));
                candidates.retain(|at| may_have_become(file, &self.found[*at], now));
                candidates.sort_unstable();
                self.try_in(file, &candidates, encoding);
            }
        }
    }

    fn untaken(&self, some: Option<&Vec<usize>>) -> Vec<usize> {
        some.into_iter().flatten().copied().filter(|at| self.claims[*at] != Claim::Taken).collect()
    }

    /// Goes on in the first candidate that holds what was read; says whether there is one.
    fn try_in(&mut self, file: &mut Known, candidates: &[usize], encoding: &'static Encoding) -> bool {
        let ((head, position), mut shorter) = (file.fingerprint(), None);
        for &at in candidates {
            let found = &self.found[at];
            let tried = found.open(self.disk).and_then(|(mut text, _)| {
                let likeness = match planted::is(Bug::KnowsFilesByInode) && found.stat.id == file.record.id {
                    true => Likeness::Same,
                    false => compare(&mut *text, head, position)?,
                };
                if likeness == Likeness::Same {
                    file.go_on_in(found, encoding, self.disk)?;
                }
                Ok(likeness)
            });
            match tried {
                Ok(Likeness::Same) => {
                    self.claims[at] = Claim::Taken;
                    return true;
                }
                // Lines were written, and read, between copying and emptying.
                Ok(Likeness::Shorter) if is_rotated_from(found, &file.record.log) => {
                    shorter = shorter.or(Some(at))
                }
                Ok(Likeness::Shorter | Likeness::Other) => {}
                Err(error) => {
                    self.errors.insert(found.path.clone(), error);
                    (self.claims[at], file.missing) = (Claim::Unreadable, None);
                }
            }
        }
        let Some(at) = shorter else { return false };
        file.see(&self.found[at]);
        self.claims[at] = Claim::Taken;
        true
    }

    /// The files that nobody has read, the oldest first.
    pub(super) fn unknown(&self) -> impl Iterator<Item = &'a Found<'a>> {
        self.found
            .iter()
            .zip(&self.claims)
            .filter(|(_, claim)| **claim == Claim::Free)
            .map(|(found, _)| found)
    }

    /// The files that one may have been made of, by its name.
    pub(super) fn originals(&self, of: &Found<'_>) -> impl Iterator<Item = &'a Found<'a>> {
        let alike = self.by_stem.get(&stem(&of.log)).into_iter().flatten().map(|at| &self.found[*at]);
        let shorter = alike.take_while(|other| !of.is_named() || other.path.len() < of.path.len());
        shorter
            .filter(|other| is_rotated_from(of, &other.path) || uncompressed(&of.path) == Some(&other.path))
    }

    /// Whether all that a file holds is in the one that it is being copied or compressed from.
    pub(super) fn is_copy(&self, copy: &Found<'_>) -> io::Result<bool> {
        for original in self.originals(copy) {
            if uncompressed(&copy.path) == Some(&original.path) {
                return Ok(true);
            }
            // Rotated files of a program that always writes the same are older than the one that it writes now.
            let may_be = original.is_named() && original.stat.id.born <= copy.stat.modified;
            if may_be
                && let ((mut part, false), (mut whole, _)) =
                    (copy.open(self.disk)?, original.open(self.disk)?)
                && begins_with(&mut *whole, &mut *part)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn is_rotated_from(found: &Found<'_>, log: &str) -> bool {
    if found.is_named() { is_rotated_path(&found.path, log) } else { found.log == log }
}

/// Whether a file with another number is worth a look. A few equal lines prove little, so more must speak for it.
fn may_have_become(file: &Known, found: &Found<'_>, now: i64) -> bool {
    let (before, id) = (file.record.id, found.stat.id);
    let is_remounted = (before.inode, before.born) == (id.inode, id.born);
    let is_rotated = is_rotated_from(found, &file.record.log) || uncompressed(&found.path).is_some();
    let is_replaced = found.path == file.record.path && file.fingerprint().0.is_whole();
    before != id && (is_remounted || is_replaced || is_rotated && !file.is_missing_for(AWAY_WAIT, now))
}
