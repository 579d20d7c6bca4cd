//! Judges the exact counts of the candidates, merges those that describe the same lines, and ranks the rest.

use std::collections::BTreeMap;

use super::candidates::{Candidate, NEW_LINES_MIN};
use super::counts::{CountPair, Kind};
use super::significance::{RATIO_MIN, is_recurring, likelihood_ratio};
use super::tally::Tally;

/// A change is merged into others that account for this part of it.
const EXPLAINED_MIN: f64 = 0.75;
/// The number of messages for each comparison that may be reported as new by chance.
const FALSE_NEW_MAX: f64 = 0.05;

/// What a difference means.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// It exceeds ordinary variation.
    Significant,
    /// The message is not in the baseline, but has too few lines to rule out chance.
    Rare,
    /// Earlier periods had a similar count, as with a periodic job.
    Recurring,
}

/// A row of the result. The numbers are positions among the candidates.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) candidate: usize,
    pub(super) verdict: Verdict,
    /// The candidates whose change is mostly in the same lines.
    pub(super) related: Vec<usize>,
}

/// The exact counts of the candidates in all periods.
pub(super) struct Evidence {
    pub(super) candidates: Vec<Candidate>,
    pub(super) selected: Tally,
    pub(super) baseline: Tally,
    /// Periods before the baseline.
    pub(super) history: Vec<Tally>,
    pub(super) lookups: BTreeMap<usize, Lookup>,
}

/// The result of searching a long time before the baseline for a message.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lookup {
    Found,
    Absent { periods: usize },
}

impl Evidence {
    pub(super) fn new(candidates: Vec<Candidate>, selected: Tally, baseline: Tally) -> Self {
        Evidence { candidates, selected, baseline, history: Vec::new(), lookups: BTreeMap::new() }
    }

    /// The messages that only their novelty can make significant.
    pub(super) fn weak_new_messages(&self) -> Vec<usize> {
        let is_weak = |at: usize| self.is_new_message(at) && !self.exceeds_threshold(at) && self.is_open(at);
        (0..self.candidates.len()).filter(|at| is_weak(*at)).collect()
    }

    pub(super) fn counts(&self, at: usize) -> CountPair {
        CountPair { selected: self.selected.counts[at], baseline: self.baseline.counts[at] }
    }

    /// Whether earlier periods could change any verdict.
    pub(super) fn needs_history(&self) -> bool {
        (0..self.candidates.len()).any(|at| self.is_open(at))
    }

    fn is_open(&self, at: usize) -> bool {
        match self.verdict(at) {
            Some(Verdict::Significant) => true,
            Some(Verdict::Rare) => self.counts(at).selected.total() >= NEW_LINES_MIN,
            Some(Verdict::Recurring) | None => false,
        }
    }

    fn exceeds_threshold(&self, at: usize) -> bool {
        self.candidates[at].background.score(&self.counts(at)) >= self.candidates[at].threshold
    }

    /// Returns the rows, the most significant first.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut judged: Vec<_> =
            (0..self.candidates.len()).filter_map(|at| Some((at, self.verdict(at)?))).collect();
        judged.sort_by(|one, other| self.precision(other.0).total_cmp(&self.precision(one.0)));
        judged.sort_by_key(|(at, _)| !self.is_new_message(*at));

        let mut findings: Vec<Finding> = Vec::new();
        for (candidate, verdict) in judged {
            match self.explanation(candidate, verdict, &findings) {
                Some(row) => findings[row].related.push(candidate),
                None => findings.push(Finding { candidate, verdict, related: Vec::new() }),
            }
        }

        findings.sort_by(|one, other| self.rank(other.candidate).total_cmp(&self.rank(one.candidate)));
        findings.sort_by_key(|finding| finding.verdict);
        findings
    }

    fn is_new_message(&self, at: usize) -> bool {
        self.candidates[at].new_by_chance.is_some() && self.baseline.counts[at].total() == 0
    }

    fn verdict(&self, at: usize) -> Option<Verdict> {
        let candidate = &self.candidates[at];
        let counts = self.counts(at);
        let history: Vec<_> = self.history.iter().map(|tally| tally.counts[at]).collect();

        let is_significant = self.exceeds_threshold(at);
        let is_new = self.is_new_message(at) && counts.is_rise();
        if !is_significant && !is_new {
            return None;
        }
        if is_recurring(&counts, &history) {
            return Some(Verdict::Recurring);
        }

        // Each further period without the message makes it less likely that all its lines fell into this one by chance.
        let periods = match self.lookups.get(&at) {
            Some(Lookup::Found) => return Some(Verdict::Recurring),
            Some(Lookup::Absent { periods }) => history.len().max(*periods),
            None => history.len(),
        };
        let events = counts.selected.total().min(counts.selected.bursts() + 2);
        let chance = (2.0 / (2.0 + periods as f64)).powi(events as i32);
        let is_beyond_chance =
            events >= NEW_LINES_MIN && candidate.new_by_chance.unwrap_or(0) as f64 * chance <= FALSE_NEW_MAX;

        Some(if is_significant || is_beyond_chance { Verdict::Significant } else { Verdict::Rare })
    }

    /// This is highest for the subject that has most of a change and the fewest other lines. Among similar ones, a message
    /// describes a rise best, and a source a fall.
    fn precision(&self, at: usize) -> f64 {
        let counts = self.counts(at);
        let weight = match (self.candidates[at].subject.kind, counts.is_rise()) {
            (Kind::Message, true) | (Kind::Label, false) => 1.3,
            (Kind::Label | Kind::Message | Kind::Total, _) => 1.1,
            (Kind::Field, _) => 1.0,
        };
        weight * likelihood_ratio(counts.totals(), 1.0)
    }

    fn rank(&self, at: usize) -> f64 {
        let Candidate { background, threshold, subject, estimate, .. } = &self.candidates[at];
        let novelty = if self.is_new_message(at) { 2.0 * threshold } else { 0.0 };
        let is_error = subject.kind == Kind::Message && estimate.is_rise() && estimate.selected.has_errors;

        (background.score(&self.counts(at)) + novelty) * if is_error { 3.0 } else { 1.0 }
    }

    /// The part of a candidate's change that is in the lines of another.
    fn overlap(&self, at: usize, other: usize) -> f64 {
        let (selected, baseline) = self.counts(at).totals();
        (self.selected.shared(at, other) as f64 - self.baseline.shared(at, other) as f64)
            / (selected - baseline)
    }

    /// The row that a candidate is merged into. The rows of one property have different lines, so their parts add up.
    fn explanation(&self, at: usize, verdict: Verdict, findings: &[Finding]) -> Option<usize> {
        let counts = self.counts(at);
        let mut parts: BTreeMap<(Kind, &str), Vec<(usize, f64)>> = BTreeMap::new();

        for (row, finding) in findings.iter().enumerate() {
            let other = self.counts(finding.candidate);
            let overlap = self.overlap(at, finding.candidate);

            // A sharp change within a broad one keeps its row, such as a silent host in a quiet hour.
            let residual = likelihood_ratio(counts.totals(), other.ratio());
            let factor = if counts.is_rise() {
                counts.ratio() / other.ratio()
            } else {
                other.ratio() / counts.ratio()
            };
            let is_distinct = factor > RATIO_MIN
                && residual > self.candidates[at].threshold
                && self.overlap(finding.candidate, at) < EXPLAINED_MIN;

            if finding.verdict <= verdict
                && counts.is_rise() == other.is_rise()
                && overlap > 0.0
                && !is_distinct
            {
                let subject = &self.candidates[finding.candidate].subject;
                parts.entry((subject.kind, &subject.name)).or_default().push((row, overlap));
            }
        }

        let sufficient =
            parts.into_values().filter(|rows| rows.iter().map(|row| row.1).sum::<f64>() >= EXPLAINED_MIN);
        sufficient.flatten().min_by(|one, other| other.1.total_cmp(&one.1)).map(|(row, _)| row)
    }
}
