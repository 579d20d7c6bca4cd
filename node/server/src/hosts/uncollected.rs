//! Reads an agent's note about the files that no job reads.

use std::collections::BTreeSet;

use grapevine_pipeline::host_protocol::{TEXT_BYTES_MAX, UNCOLLECTED_PREFIX};
use grapevine_ruler::fingerprint;

use crate::metadata::hosts::sighting::Health;

pub(super) fn is_uncollected_note(problem: &str) -> bool {
    problem.starts_with(UNCOLLECTED_PREFIX)
}

/// The fingerprints of the files that an agent names as uncollected. Digits do not count, so that a log with a date in its name
/// stays acknowledged.
pub(super) fn uncollected_files(health: &Health) -> BTreeSet<u64> {
    let Some(note) = health.problems.iter().find(|problem| is_uncollected_note(problem)) else {
        return BTreeSet::new();
    };
    let mut paths = Vec::from_iter(note.split_once(": ").map_or("", |(_, paths)| paths).split(", "));

    // The last path of a long note may be cut anywhere.
    if note.len() + char::MAX.len_utf8() > TEXT_BYTES_MAX && paths.len() > 1 {
        paths.pop();
    }
    paths.into_iter().map(|path| fingerprint(&path.replace(|c: char| c.is_ascii_digit(), ""))).collect()
}
