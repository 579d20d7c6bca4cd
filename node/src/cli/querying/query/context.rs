//! `grapevine query -A`, `-B` and `-C`: prints each matching line with its neighbors in the same stream.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufWriter, Write};
use std::sync::Arc;

use anyhow::Result;
use grapevine_logql::quote::quote;

use super::lines::{Lines, Request};
use super::{QueryArgs, warn};
use crate::cli::arguments::OutputFormat;
use crate::cli::client::Client;
use crate::cli::exit::Exit;
use crate::cli::output::{LabelMap, StreamLine, out};

/// How far from a match its neighbors are searched for, in nanoseconds.
const DISTANCE_MAX: i64 = 86_400 * 1_000_000_000;
/// The maximum number of neighbors in one request, and the further lines that show where their last timestamp ends.
const PAGE_LINES_MAX: usize = 100;
const SPARE_LINES: usize = 6;
const NOT_FOUND: &str = "some matches are shown without context, because they were not found in their stream; \
    remove the stages that change lines or stream labels";

/// Consecutive lines of a stream, each with whether it matches.
type Group = Vec<(StreamLine, bool)>;

/// Prints the matches with their context, oldest first. Returns the exit status and the number of matches.
pub(super) async fn run(client: &Client, args: &QueryArgs, found: &mut Lines<'_>) -> Result<(Exit, usize)> {
    let [before, after] =
        [args.before_context, args.after_context].map(|own| usize::from(own.or(args.context).unwrap_or(0)));
    let mut reader = Reader { client, format: args.format(), warnings: BTreeSet::new() };
    let mut streams: BTreeMap<Arc<LabelMap>, Vec<StreamLine>> = BTreeMap::new();
    while let Some(lines) = reader.next(found).await? {
        for entry in lines {
            streams.entry(entry.line.labels.clone()).or_default().push(entry);
        }
    }
    let count = streams.values().map(Vec::len).sum();
    let mut groups: Vec<Group> = Vec::new();
    for (labels, matches) in streams {
        let mut known = reader.surroundings(&labels, &matches, before, after).await?;
        for entry in matches {
            let mut candidates = known.get_mut(&entry.line.timestamp).into_iter().flatten();
            if let Some((_, is_match)) =
                candidates.find(|(other, is_match)| !is_match && other.line == entry.line)
            {
                *is_match = true;
            } else {
                reader.warnings.insert(NOT_FOUND.to_owned());
                groups.push(vec![(entry, true)]);
            }
        }
        groups.extend(select(&known.into_values().flatten().collect::<Group>(), before, after));
    }
    groups.sort_by_key(|group| group.first().map(|(entry, _)| entry.line.timestamp));
    print_groups(&groups, args)?;
    Ok((warn(&Vec::from_iter(reader.warnings), Exit::Done), count))
}

/// Reads lines with only their stream labels, and collects the warnings of all responses.
struct Reader<'a> {
    client: &'a Client,
    format: OutputFormat,
    warnings: BTreeSet<String>,
}

impl Reader<'_> {
    async fn next(&mut self, lines: &mut Lines<'_>) -> Result<Option<Vec<StreamLine>>> {
        Ok(lines.next().await?.map(|batch| {
            self.warnings.extend(batch.warnings);
            batch.lines
        }))
    }

    /// The lines around the matches of one stream, by timestamp. Each side has at least one line more than is printed, so
    /// that lines which are not adjacent never end up in one group.
    async fn surroundings(
        &mut self,
        labels: &LabelMap,
        matches: &[StreamLine],
        before: usize,
        after: usize,
    ) -> Result<BTreeMap<i64, Group>> {
        let mut known = BTreeMap::new();
        // A query can drop all labels, and an empty selector is invalid.
        if labels.is_empty() {
            return Ok(known);
        }
        let mut selector = labels.clone();
        for time in matches.iter().map(|entry| entry.line.timestamp).collect::<BTreeSet<i64>>() {
            let mut lines = self.neighbors(&mut selector, time, before, false).await?;
            lines.reverse();
            lines.extend(self.neighbors(&mut selector, time, after, true).await?);
            for run in lines.chunk_by(|a, b| a.line.timestamp == b.line.timestamp) {
                known.insert(run[0].line.timestamp, run.iter().map(|entry| (entry.clone(), false)).collect());
            }
        }
        Ok(known)
    }

    /// Reads more than `count` lines on one side of `time`, nearest first, and never only some of the lines of a timestamp.
    /// The lines at `time` come in addition when reading forward.
    async fn neighbors(
        &mut self,
        selector: &mut LabelMap,
        time: i64,
        count: usize,
        forward: bool,
    ) -> Result<Vec<StreamLine>> {
        let (start, end) = if forward {
            (time, time.saturating_add(DISTANCE_MAX + 1))
        } else {
            (time.saturating_sub(DISTANCE_MAX).max(0), time)
        };
        'restart: loop {
            let matchers: Vec<String> =
                selector.iter().map(|(name, value)| format!("{name}={}", quote(value))).collect();
            let query = format!("{{{}}}", matchers.join(","));
            let request = Request {
                query: &query,
                range: (start, end),
                forward,
                page_lines: Some(count.min(PAGE_LINES_MAX) + SPARE_LINES),
                has_summaries: self.format == OutputFormat::Summary,
                ..Request::default()
            };
            let mut pages = Lines::open(self.client, request).await?;

            let mut lines: Vec<StreamLine> = Vec::new();
            let mut found = 0;
            while let Some(page) = self.next(&mut pages).await? {
                for entry in page {
                    let line = &entry.line;
                    // A selector also matches the streams with additional labels, unless it requires those to be empty.
                    if let Some(name) = line.labels.keys().find(|name| !selector.contains_key(*name)) {
                        selector.insert(name.clone(), String::new());
                        continue 'restart;
                    }
                    if found > count && lines.last().is_some_and(|last| last.line.timestamp != line.timestamp)
                    {
                        return Ok(lines);
                    }
                    found += usize::from(line.timestamp != time);
                    lines.push(entry);
                }
            }
            return Ok(lines);
        }
    }
}

/// Selects the matches and their neighbors. Groups that overlap or touch are merged.
fn select<T: Clone>(lines: &[(T, bool)], before: usize, after: usize) -> Vec<Vec<(T, bool)>> {
    let mut ranges: Vec<std::ops::Range<usize>> = Vec::new();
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
