//! Keeps the best findings while they are produced, because each line of a period can be one.

use super::ranking::Judged;

/// The memory of a finding without the names of its source: its counts, matchers and message, and its copies while it is sorted.
const FINDING_BYTES: usize = 4096;
/// The memory of an entry in a set of hosts.
const HOST_BYTES: usize = 64;

/// It holds fewer than twice as many findings as it returns.
pub(super) struct Shortlist {
    /// Each finding has a turn, such as its rank within its service.
    entries: Vec<(usize, Judged)>,
    limit: usize,
    bytes: usize,
    is_truncated: bool,
}

fn bytes_of(judged: &Judged) -> usize {
    let scope = &judged.finding.scope;

    FINDING_BYTES + 3 * (scope.service.len() + scope.site.len()) + HOST_BYTES * scope.hosts.len()
}

impl Shortlist {
    pub(super) fn new(limit: usize) -> Self {
        Shortlist { entries: Vec::new(), limit, bytes: 0, is_truncated: false }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Among equally important findings, those with the lowest turns are kept.
    pub(super) fn push(&mut self, turn: usize, judged: Judged) {
        self.bytes += bytes_of(&judged);
        self.entries.push((turn, judged));

        if self.entries.len() >= 2 * self.limit {
            self.trim();
        }
    }

    /// Returns the findings, the best first, and whether an important one is left out.
    pub(super) fn finish(mut self) -> (Vec<Judged>, bool) {
        self.trim();

        (self.entries.into_iter().map(|(_, judged)| judged).collect(), self.is_truncated)
    }

    fn trim(&mut self) {
        let key = |(turn, judged): &(usize, Judged)| (!judged.is_notable(), !judged.is_important(), *turn);
        self.entries
            .sort_by(|one, other| key(one).cmp(&key(other)).then(other.1.weight.total_cmp(&one.1.weight)));

        let kept: usize = self.limit.min(self.entries.len());
        for (_, judged) in self.entries.drain(kept..) {
            self.bytes -= bytes_of(&judged);
            self.is_truncated |= judged.is_important();
        }
    }
}
