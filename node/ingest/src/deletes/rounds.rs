//! Decides when a round of a delete request has ended, and whether another one may run. It does no I/O.
//!
//! Each node *confirms* a round when it has no matching line. It may still receive some from a node that has not finished, so
//! after all have confirmed, each one *verifies* that once more. The round is then *finished*, and the request has no effect.
//!
//! Old data can make another round necessary. If matching lines were pushed in between, no node can tell them from the deleted
//! ones, so that round is *held* until an operator decides.
//!
//! Each fact is a key in [`DeleteRequest::processed`], so that it merges like a confirmation and older releases pass it on.

use std::collections::BTreeSet;

use super::request::DeleteRequest;

/// These precede the key of a confirmation. Older releases do not verify, and so do not promise it.
const WILL_VERIFY: char = '>';
const VERIFIED: char = '=';
/// These precede the number of a round.
const FINISHED: char = '!';
const HELD: char = '?';
/// No node needs to run the round.
const WAIVED: char = '*';
/// Matching lines have arrived that must stay.
const HAS_NEW_LINES: &str = "+";
/// An operator has given up a request that never finished.
const WITHDRAWN: &str = "-";

/// The nodes that must process requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Members {
    pub(super) names: BTreeSet<String>,
    /// After its start, a cluster node has only its own name at first.
    pub(super) are_known: bool,
    /// How long a round waits for a verification after the last confirmation, in nanoseconds.
    pub(super) patience: i64,
}

impl DeleteRequest {
    fn round_fact(&self, fact: char) -> Option<i64> {
        self.processed.get(&format!("{fact}{}", self.round())).copied()
    }

    fn add_round_fact(&mut self, fact: char, now: i64) {
        self.processed.entry(format!("{fact}{}", self.round())).or_insert(now);
    }

    fn has_member_fact(&self, fact: char, member: &str) -> bool {
        self.processed.contains_key(&format!("{fact}{}", self.confirmation_key(member)))
    }

    fn add_member_fact(&mut self, fact: char, member: &str, now: i64) {
        self.processed.entry(format!("{fact}{}", self.confirmation_key(member))).or_insert(now);
    }

    pub(super) fn promise_verification(&mut self, member: &str, now: i64) {
        self.add_member_fact(WILL_VERIFY, member, now);
    }

    pub(super) fn verify(&mut self, member: &str, now: i64) {
        self.add_member_fact(VERIFIED, member, now);
    }

    /// Whether the current round no longer waits for a node.
    pub fn is_finished_by(&self, member: &str) -> bool {
        self.confirmed_at(member).is_some()
            && (self.has_member_fact(VERIFIED, member) || !self.has_member_fact(WILL_VERIFY, member))
    }

    /// When the current round was finished.
    pub(super) fn finished_at(&self) -> Option<i64> {
        self.round_fact(FINISHED)
    }

    pub(super) fn finish(&mut self, now: i64) {
        self.add_round_fact(FINISHED, now);
    }

    /// Whether any round was finished.
    pub fn was_finished(&self) -> bool {
        self.processed.keys().any(|key| key.starts_with(FINISHED))
    }

    /// Whether matching lines have arrived since it was processed.
    pub fn has_new_lines(&self) -> bool {
        self.processed.contains_key(HAS_NEW_LINES)
    }

    pub(super) fn note_new_lines(&mut self, now: i64) {
        self.processed.entry(HAS_NEW_LINES.to_owned()).or_insert(now);
    }

    /// Whether it waits for an operator, and neither hides nor deletes anything.
    pub(super) fn is_held(&self) -> bool {
        self.round_fact(HELD).is_some() && self.finished_at().is_none() && !self.is_cancelled()
    }

    pub(super) fn hold(&mut self, now: i64) {
        self.add_round_fact(HELD, now);
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.processed.contains_key(WITHDRAWN)
    }

    /// Ends a held round without running it.
    pub(super) fn give_up(&mut self, now: i64) {
        if self.was_finished() {
            self.add_round_fact(WAIVED, now);
            self.finish(now);
        } else {
            self.processed.insert(WITHDRAWN.to_owned(), now);
            self.cancelled_at.get_or_insert(now);
        }
    }

    /// Prepares a request for restored packs. `are_clean` says that they have none of its deleted lines.
    pub fn on_restore(&mut self, are_clean: bool, now: i64) {
        if self.processed.is_empty() || self.is_cancelled() || self.is_held() {
            return;
        }

        if !are_clean {
            self.reopen(now);
        } else if self.finished_at().is_some() && self.has_new_lines() {
            // The nodes may have other names now.
            self.add_round_fact(WAIVED, now);
        }
    }

    /// Holds a request from a backup, because the store has matching lines that were written after the snapshot.
    pub fn on_later_lines(&mut self, now: i64) {
        self.note_new_lines(now);
        if self.finished_at().is_some() {
            self.reopen(now);
        }

        self.hold(now);
    }

    pub(super) fn on_returned_pack(&mut self, knows_all: bool, now: i64) {
        // The packs of new lines are expected while their announcements can be missed.
        if self.finished_at().is_none() || (self.has_new_lines() && !knows_all) {
            return;
        }

        // Older releases did not record new lines.
        let was_watched = self.processed.keys().any(|key| key.starts_with(WILL_VERIFY));
        if !knows_all || !was_watched {
            self.note_new_lines(now);
        }
        self.reopen(now);
    }

    /// When the current round ends by the confirmations of these nodes, as far as is known.
    fn ends_at(&self, members: &Members) -> i64 {
        let is_verified = || members.are_known && members.names.iter().all(|name| self.is_finished_by(name));

        match self.done_at(&members.names) {
            None => i64::MAX,
            Some(_) if is_verified() => i64::MIN,
            Some(at) => at.saturating_add(members.patience),
        }
    }

    /// The time until which its lines are hidden and searched for, as far as is known.
    pub(super) fn applies_until(&self, members: &Members) -> i64 {
        if self.is_cancelled() || self.is_held() {
            return i64::MIN;
        }
        if self.finished_at().is_none() {
            return self.ends_at(members);
        }

        // A node that was forgotten has deleted lines, and other nodes can fetch them before it has begun a new round.
        let may_return = self.done_at(&members.names).is_none() && !self.has_new_lines();
        if may_return { i64::MAX } else { i64::MIN }
    }

    /// Adds the facts that follow from the others, on the node `me`.
    pub(super) fn advance(&mut self, me: &str, members: &Members, now: i64) {
        if self.processed.is_empty() || self.is_cancelled() {
            return;
        }

        if let Some(at) = self.finished_at().filter(|_| self.confirmed_at(me).is_none()) {
            match self.round_fact(WAIVED) {
                Some(_) => self.confirm(me, at),
                None => self.reopen(now),
            }
        }

        if members.are_known && self.ends_at(members) <= now {
            self.finish(now);
        }
        if self.has_new_lines() && self.was_finished() && self.finished_at().is_none() {
            self.hold(now);
        }
    }
}
