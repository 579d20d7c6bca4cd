//! The union of two log results, of which one may contain forwarded copies of the other's lines.

use std::collections::BTreeMap;

use grapevine_storage::stream::StreamId;

use crate::response::result::{LineLabels, LogLine};

type Lines = Vec<(StreamId, LogLine)>;

/// Returns the lines of both results, oldest first. A pipeline can make different entries equal, so a line is kept as
/// often as it occurs in the result that has more of it.
pub(super) fn without_copies(one: Lines, other: Lines) -> Lines {
    let mut places: BTreeMap<(i64, StreamId), [Vec<LogLine>; 2]> = BTreeMap::new();
    for (side, lines) in [one, other].into_iter().enumerate() {
        for (stream, line) in lines {
            places.entry((line.timestamp, stream)).or_default()[side].push(line);
        }
    }
    let lines_of = |((_, stream), sides): ((i64, StreamId), [Vec<LogLine>; 2])| {
        unite(sides).into_iter().map(move |line| (stream, line))
    };
    places.into_iter().flat_map(lines_of).collect()
}

/// Unites the lines of one stream and timestamp. The longer list keeps its order, so that pages do not depend on which
/// result arrived first.
fn unite(mut sides: [Vec<LogLine>; 2]) -> Vec<LogLine> {
    sides
        .sort_by(|a, b| a.len().cmp(&b.len()).then_with(|| a.iter().map(content).cmp(b.iter().map(content))));
    let [shorter, mut longer] = sides;
    if shorter.is_empty() || injected::is("counts-copies-twice") {
        longer.extend(shorter);
        return longer;
    }
    let mut unmatched: BTreeMap<(&[u8], &LineLabels), isize> = BTreeMap::new();
    longer.iter().for_each(|line| *unmatched.entry(content(line)).or_default() += 1);
    let mut extra = Vec::new();
    for line in &shorter {
        let count = unmatched.entry(content(line)).or_default();
        *count -= 1;
        if *count < 0 {
            extra.push(line.clone());
        }
    }
    longer.extend(extra);
    longer
}

fn content(line: &LogLine) -> (&[u8], &LineLabels) {
    (&line.line, &line.labels)
}
