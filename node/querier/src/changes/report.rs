//! The rows of a comparison as the caller receives them.

use grapevine_logql::ast::LogExpr;

use super::counts::Kind;
use super::ranking::{Evidence, Finding, Verdict};
use super::template;

/// The number of other descriptions of a row's lines. More would bury the next row.
const RELATED_MAX: usize = 4;

/// A message or a value whose number of lines has changed.
#[derive(Clone, Debug)]
pub struct Change {
    pub kind: Kind,
    /// The label or the field. It is empty for the total, and for a message that is the whole line.
    pub name: String,
    /// The value, or the message with `<_>` for the parts that vary.
    pub value: String,
    pub verdict: Verdict,
    pub count: u64,
    pub baseline_count: u64,
    /// The timestamp of the first line in the selected period.
    pub first: Option<i64>,
    /// The LogQL that selects the counted lines, in either period.
    pub query: String,
    /// Changes that are mostly in the same lines.
    pub related: Vec<Change>,
}

/// Returns the rows, the most significant first.
pub(super) fn changes(evidence: &Evidence, log: &LogExpr) -> Vec<Change> {
    let change = |at: usize, verdict: Verdict| {
        let subject = &evidence.candidates[at].subject;
        let counts = evidence.counts(at);
        let is_message = subject.kind == Kind::Message;

        Change {
            kind: subject.kind,
            name: subject.name.clone(),
            value: if is_message { template::display(&subject.value) } else { subject.value.clone() },
            verdict,
            count: counts.selected.total(),
            baseline_count: counts.baseline.total(),
            first: Some(evidence.selected.first[at]).filter(|first| *first < i64::MAX),
            query: subject.query(log),
            related: Vec::new(),
        }
    };

    let row = |Finding { candidate, verdict, related }| {
        let row = change(candidate, verdict);
        let related = most_telling(&row, related.into_iter().map(|at| change(at, verdict)).collect());
        Change { related, ..row }
    };
    evidence.findings().into_iter().map(row).collect()
}

/// Prefers sources, and leaves out other names for the same value, such as `level` beside `detected_level`.
fn most_telling(row: &Change, mut related: Vec<Change>) -> Vec<Change> {
    related.sort_by_key(|change| change.kind != Kind::Label);

    let mut kept: Vec<Change> = Vec::new();
    for change in related.into_iter().filter(|change| change.kind != Kind::Total) {
        let is_same = |other: &Change| {
            other.count.abs_diff(change.count) <= change.count / 10
                && other.value.eq_ignore_ascii_case(&change.value)
        };
        if kept.len() < RELATED_MAX && !is_same(row) && !kept.iter().any(is_same) {
            kept.push(change);
        }
    }
    kept
}
