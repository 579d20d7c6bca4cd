//! `grapevine query -A`, `-B` and `-C`: prints each matching line with its neighbors in the same stream.

use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::ops::Range;

use anyhow::Result;
use grapevine_logql::series::SeriesLabels;

use super::lines::Lines;
use super::neighbors::Reader;
use super::{QueryArgs, warn};
use crate::cli::arguments::OutputFormat;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::{StreamLine, out};

const NOT_FOUND: &str = "some matches are shown without context, because they were not found in their stream; \
    remove the stages that change lines or stream labels";

/// Consecutive lines of a stream, each with whether it matches.
type Group = Vec<(StreamLine, bool)>;

/// Prints the matches with their context, oldest first. Returns the exit status and the number of matches.
pub(super) async fn run(
    client: &Client,
    args: &QueryArgs,
    range: Range<i64>,
    found: &mut Lines<'_>,
) -> Result<(Exit, usize)> {
    let [before, after] =
        [args.before_context, args.after_context].map(|own| usize::from(own.or(args.context).unwrap_or(0)));
    let mut reader = Reader::new(client, range, args.format() == OutputFormat::Summary, [before, after]);
    let mut streams: BTreeMap<SeriesLabels, Vec<StreamLine>> = BTreeMap::new();
    while let Some(lines) = reader.next(found).await? {
        for entry in lines {
            streams.entry(entry.line.labels.sorted().clone()).or_default().push(entry);
        }
    }
    let count = streams.values().map(Vec::len).sum();
    let mut groups: Vec<Group> = Vec::new();
    for (labels, matches) in streams {
        let unmarked = |lines: Vec<StreamLine>| Group::from_iter(lines.into_iter().map(|line| (line, false)));
        let stretches =
            reader.around(&labels, matches.iter().map(|entry| entry.line.timestamp).collect()).await?;
        let mut stretches = Vec::from_iter(stretches.into_iter().map(unmarked));

        for entry in matches {
            if mark(&mut stretches, &entry).is_none() {
                reader.warnings.insert(NOT_FOUND.to_owned());
                groups.push(vec![(entry, true)]);
            }
        }
        groups.extend(stretches.iter().flat_map(|lines| select(lines, before, after)));
    }
    groups.sort_by_key(|group| group.first().map(|(entry, _)| entry.line.timestamp));
    print_groups(&groups, args)?;
    Ok((warn(&Vec::from_iter(reader.warnings), Exit::Done), count))
}

/// Marks a line as a match, or returns `None` if it is not among the lines of its stream.
fn mark(stretches: &mut [Group], entry: &StreamLine) -> Option<()> {
    let is_earlier = |(other, _): &(StreamLine, bool)| other.line.timestamp < entry.line.timestamp;
    let index: usize = stretches.partition_point(|lines| lines.last().is_some_and(is_earlier));
    let lines: &mut Group = stretches.get_mut(index)?;

    let start: usize = lines.partition_point(is_earlier);
    let mut candidates =
        lines[start..].iter_mut().take_while(|(other, _)| other.line.timestamp == entry.line.timestamp);
    candidates.find(|(other, is_match)| !is_match && other.line == entry.line)?.1 = true;
    Some(())
}

/// Selects the matches and their neighbors. Groups that overlap or touch are merged.
fn select<T: Clone>(lines: &[(T, bool)], before: usize, after: usize) -> Vec<Vec<(T, bool)>> {
    let mut ranges: Vec<Range<usize>> = Vec::new();
    for (index, _) in lines.iter().enumerate().filter(|(_, (_, is_match))| *is_match) {
        let range = index.saturating_sub(before)..lines.len().min(index + after + 1);
        match ranges.last_mut() {
            Some(last) if last.end >= range.start => last.end = range.end,
            _ => ranges.push(range),
        }
    }
    ranges.into_iter().map(|range| lines[range].to_vec()).collect()
}

fn print_groups(groups: &[Group], args: &QueryArgs) -> std::io::Result<()> {
    let printer = args.printer();
    let mut out = BufWriter::new(out());

    for (index, group) in groups.iter().enumerate() {
        if index > 0 && args.format() != OutputFormat::Jsonl {
            writeln!(out, "--")?;
        }
        for (entry, is_match) in group {
            printer.entry(&mut out, entry, Some(*is_match))?;
        }
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::select;

    #[test]
    fn groups_that_overlap_or_touch_are_merged() {
        let lines: Vec<(char, bool)> = "AbcDefgHI".chars().map(|c| (c, c.is_uppercase())).collect();
        for (before, after, expected) in
            [(0, 0, "A D HI"), (1, 1, "AbcDe gHI"), (1, 0, "A cD gHI"), (0, 9, "AbcDefgHI")]
        {
            let groups = select(&lines, before, after);
            let texts: Vec<String> =
                groups.iter().map(|group| group.iter().map(|(c, _)| c).collect()).collect();
            assert_eq!(texts.join(" "), expected);
        }
    }
}
