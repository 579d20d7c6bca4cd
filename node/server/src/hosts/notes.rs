//! Reads the entries among an agent's problems that are only notes: the files that no job reads, and altered lines.

use std::collections::BTreeSet;

use grapevine_pipeline::host_protocol::{TEXT_BYTES_MAX, UNCOLLECTED_PREFIX};
use grapevine_ruler::fingerprint;

use crate::metadata::hosts::sighting::Health;

/// Marks the alterations of a report. They are kept among its problems, because [`Health`] cannot gain a field.
pub(super) const ALTERED_PREFIX: &str = "altered lines of ";

pub(super) fn is_note(problem: &str) -> bool {
    problem.starts_with(UNCOLLECTED_PREFIX) || problem.starts_with(ALTERED_PREFIX)
}

/// One note of an agent.
pub(super) struct Note<'a> {
    pub(super) text: &'a str,
    /// The fingerprints by which it is acknowledged. Digits do not count, so that a log with a date in its name stays
    /// acknowledged.
    pub(super) subjects: BTreeSet<u64>,
}

/// The notes that begin with a prefix.
pub(super) fn notes<'a>(health: &'a Health, prefix: &'a str) -> impl Iterator<Item = Note<'a>> {
    health.problems.iter().filter(move |text| text.starts_with(prefix)).map(move |text| {
        let subjects = if prefix == UNCOLLECTED_PREFIX { paths(text) } else { vec![text.as_str()] };
        let hash = |subject: &str| fingerprint(&subject.replace(|c: char| c.is_ascii_digit(), ""));

        Note { text, subjects: subjects.into_iter().map(hash).collect() }
    })
}

/// The files that an agent names as uncollected.
fn paths(note: &str) -> Vec<&str> {
    let mut paths = Vec::from_iter(note.split_once(": ").map_or("", |(_, paths)| paths).split(", "));

    // The last path of a long note may be cut anywhere.
    if note.len() + char::MAX.len_utf8() > TEXT_BYTES_MAX && paths.len() > 1 {
        paths.pop();
    }
    paths
}
