//! Reads the lines around given timestamps of a stream, with few requests.
//!
//! The distance between the lines read so far suggests one request for both sides of a match, and for the matches soon after it.
//! Whatever that misses is read from the match outwards, so the estimate never changes the result.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use anyhow::Result;
use grapevine_logql::quote::quote;
use grapevine_logql::series::SeriesLabels;

use super::lines::{Lines, Request};
use crate::cli::client::Client;
use crate::cli::output::{LabelMap, StreamLine};

/// How far from a match its neighbors are searched for outside the range of the query, in nanoseconds.
const DISTANCE_MAX: i64 = 86_400 * 1_000_000_000;
/// The maximum number of neighbors in one request, and the further lines that show where their last timestamp ends.
const NEIGHBORS_MAX: usize = 100;
const SPARE_LINES: usize = 6;

/// All lines of a stream in a time range, by timestamp.
struct Stretch {
    range: Range<i64>,
    lines: BTreeMap<i64, Vec<StreamLine>>,
}

impl Stretch {
    /// Takes the lines that a query has returned so far. Unless those are all, their last timestamp may have more.
    fn new(request: &Request<'_>, mut lines: Vec<StreamLine>, are_all: bool) -> Self {
        let (start, end) = request.range;
        let range: Range<i64> = match lines.last().map(|last| last.line.timestamp) {
            _ if are_all => start..end,
            None => start..start,
            Some(last) if request.forward => start..last,
            Some(last) => last.saturating_add(1)..end,
        };
        if !request.forward {
            lines.reverse();
        }

        let mut by_time: BTreeMap<i64, Vec<StreamLine>> = BTreeMap::new();
        for entry in lines.into_iter().filter(|entry| range.contains(&entry.line.timestamp)) {
            by_time.entry(entry.line.timestamp).or_default().push(entry);
        }
        Stretch { range, lines: by_time }
    }

    /// Whether it has all lines of one side of a match, or more than `count` of the nearest.
    fn covers(&self, side: &Range<i64>, count: usize, forward: bool) -> bool {
        let has_start: bool = self.range.start <= side.start;
        let has_end: bool = self.range.end >= side.end;
        let mut lines = self
            .lines
            .range(side.start.saturating_add(forward.into())..side.end)
            .flat_map(|(_, lines)| lines);

        has_start && has_end || (if forward { has_start } else { has_end }) && lines.nth(count).is_some()
    }

    /// The mean distance between its lines, in nanoseconds.
    fn spacing(&self) -> Option<i64> {
        let (first, last) = self.lines.keys().next().zip(self.lines.keys().next_back())?;
        let lines: usize = self.lines.values().map(Vec::len).sum();

        Some(last.saturating_sub(*first) / lines as i64).filter(|spacing| *spacing > 0)
    }
}

/// Adds a stretch, which must not end before the last one starts, and joins it with those that it touches.
fn add(stretches: &mut Vec<Stretch>, mut new: Stretch) {
    while let Some(mut old) = stretches.pop_if(|old| old.range.end >= new.range.start) {
        old.range = old.range.start.min(new.range.start)..old.range.end.max(new.range.end);
        old.lines.extend(new.lines);
        new = old;
    }
    stretches.push(new);
}

/// Reads lines with only their stream labels, and collects the warnings of all responses.
pub(super) struct Reader<'a> {
    client: &'a Client,
    /// That of the query.
    range: Range<i64>,
    has_summaries: bool,
    /// The number of neighbors before and after a match.
    counts: [usize; 2],
    /// That of the last response, which may be from another stream.
    spacing: Option<i64>,
    pub(super) warnings: BTreeSet<String>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        client: &'a Client,
        range: Range<i64>,
        has_summaries: bool,
        counts: [usize; 2],
    ) -> Self {
        Reader { client, range, has_summaries, counts, spacing: None, warnings: BTreeSet::new() }
    }

    pub(super) async fn next(&mut self, lines: &mut Lines<'_>) -> Result<Option<Vec<StreamLine>>> {
        Ok(lines.next().await?.map(|batch| {
            self.warnings.extend(batch.warnings);
            batch.lines
        }))
    }

    /// Lists of consecutive lines, oldest first, which include the neighbors of all lines at these times. None is empty.
    pub(super) async fn around(
        &mut self,
        labels: &SeriesLabels,
        times: BTreeSet<i64>,
    ) -> Result<Vec<Vec<StreamLine>>> {
        // A query can drop all labels, and an empty selector is invalid.
        let times = Vec::from_iter(times.into_iter().filter(|_| !labels.is_empty()));
        let [before, after] = self.counts;
        let mut selector = LabelMap::from_iter(labels.to_pairs());
        let mut stretches: Vec<Stretch> = Vec::new();

        for (index, &time) in times.iter().enumerate() {
            let earlier: Range<i64> =
                time.saturating_sub(DISTANCE_MAX).max(0).min(self.range.start).min(time)..time;
            let later: Range<i64> = time..time.saturating_add(DISTANCE_MAX + 1).max(self.range.end);

            if !stretches.last().is_some_and(|last| last.covers(&later, after, true))
                && let Some((start, lines)) = self.estimate(earlier.start, &times[index..])
            {
                let start: i64 = stretches.last().map_or(start, |last| last.range.end.max(start));
                add(&mut stretches, self.read(&mut selector, (start..later.end, true), lines, None).await?);
            }

            for (side, count, forward) in [(earlier, before, false), (later, after, true)] {
                if !stretches.last().is_some_and(|last| last.covers(&side, count, forward)) {
                    let lines: usize = count.min(NEIGHBORS_MAX) + SPARE_LINES;
                    add(&mut stretches, self.read(&mut selector, (side, forward), lines, Some(count)).await?);
                }
            }
        }

        let lists = stretches.into_iter().filter(|stretch| !stretch.lines.is_empty());
        Ok(lists.map(|stretch| stretch.lines.into_values().flatten().collect()).collect())
    }

    /// The start and the number of lines of one request that probably covers the first of these matches.
    fn estimate(&self, earliest: i64, times: &[i64]) -> Option<(i64, usize)> {
        let (spacing, [before, after]) = (self.spacing?, self.counts);
        let start: i64 =
            times[0].saturating_sub(spacing.saturating_mul(2 * (before as i64 + 2))).max(earliest);

        let lines = times.iter().map(|time| (time.abs_diff(start) as f64 / spacing as f64 * 1.5) as usize);
        let lines: usize = lines.take_while(|lines| lines.saturating_add(after) <= NEIGHBORS_MAX).last()?;
        Some((start, lines + after + SPARE_LINES))
    }

    /// Reads pages from one end of a range, until they cover `count` neighbors. Without a count it reads one page.
    async fn read(
        &mut self,
        selector: &mut LabelMap,
        (range, forward): (Range<i64>, bool),
        page_lines: usize,
        count: Option<usize>,
    ) -> Result<Stretch> {
        'restart: loop {
            let matchers =
                Vec::from_iter(selector.iter().map(|(name, value)| format!("{name}={}", quote(value))));
            let query = format!("{{{}}}", matchers.join(","));
            let request = Request {
                query: &query,
                range: (range.start, range.end),
                forward,
                page_lines: Some(page_lines),
                has_summaries: self.has_summaries,
                ..Request::default()
            };
            let mut pages = Lines::open(self.client, request).await?;

            let mut lines: Vec<StreamLine> = Vec::new();
            while let Some(page) = self.next(&mut pages).await? {
                // A selector also matches the streams with additional labels, unless it requires those to be empty.
                let labels = page.iter().flat_map(|entry| entry.line.labels.iter());
                if let Some(name) = labels.map(|(name, _)| name).find(|name| !selector.contains_key(*name)) {
                    selector.insert(name.to_owned(), String::new());
                    continue 'restart;
                }
                lines.extend(page);

                let last: Option<i64> = lines.last().map(|entry| entry.line.timestamp);
                let whole: usize = lines.partition_point(|entry| Some(entry.line.timestamp) != last);
                let own: usize =
                    lines.partition_point(|entry| forward && entry.line.timestamp == range.start);
                if count.is_none_or(|count| whole.saturating_sub(own) > count) {
                    break;
                }
            }

            let stretch = Stretch::new(&request, lines, pages.is_finished());
            self.spacing = stretch.spacing().or(self.spacing);
            return Ok(stretch);
        }
    }
}
