//! Divides a scan task of overlapping chunks by time.
//!
//! If each chunk of a stream overlaps the next one, a whole day is a single task. A new line changes only its last slice.

use std::ops::Range;

use crate::scan::scan_task::{ScanTask, Source};

/// A task stays whole if its slices would read its parts more often than this on average.
const READS_PER_PART_MAX: usize = 4;

/// Cuts a task where each of its parts begins. A slice must be read only from its `first` to its `last` timestamp.
pub(super) fn slices(task: ScanTask) -> Vec<ScanTask> {
    if task.parts.len() == 1 {
        return vec![task];
    }
    let times: Vec<Vec<(i64, i64)>> = task.parts.iter().map(|(source, _)| source.times()).collect();
    let mut starts: Vec<i64> =
        task.parts.iter().zip(&times).map(|((_, blocks), times)| times[blocks.start].0).collect();
    starts.sort_unstable();
    starts.dedup();
    let ends = starts.iter().skip(1).map(|next| next - 1).chain([task.last]);
    let empty = |(&first, last): (&i64, i64)| ScanTask {
        is_spared: task.is_spared,
        ..ScanTask::new(&task.stream, Default::default(), (first, last))
    };
    let mut slices: Vec<ScanTask> = starts.iter().zip(ends).map(empty).collect();
    let mut reads = 0;
    for (part @ (_, blocks), times) in task.parts.iter().zip(&times) {
        let (first, last) = (times[blocks.start].0, times[blocks.end - 1].1);
        for slice in slices[starts.partition_point(|start| *start < first)..]
            .iter_mut()
            .take_while(|slice| slice.first <= last)
        {
            slice.parts.extend(within(part, times, slice.first, slice.last));
            reads += 1;
        }
        if reads > READS_PER_PART_MAX * task.parts.len() {
            return vec![task];
        }
    }
    slices
}

/// The blocks of a part that overlap a time range.
fn within(
    (source, blocks): &(Source, Range<usize>),
    times: &[(i64, i64)],
    first: i64,
    last: i64,
) -> Option<(Source, Range<usize>)> {
    let overlaps = |block: &usize| times[*block].0 <= last && first <= times[*block].1;
    Some((source.clone(), blocks.clone().find(overlaps)?..blocks.clone().rfind(overlaps)? + 1))
}
