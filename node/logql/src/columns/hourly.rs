//! The summary of a block: how many lines of each level it has in each hour. It answers a chart without the block's columns.
//!
//! Windows of LogQL include their end, and those of the web UI their start. The lines at the very start of an hour are
//! therefore counted apart from its other lines.

use std::collections::BTreeMap;

use bincode::config::standard;
use bincode::{BorrowDecode, Encode};
use xxhash_rust::xxh3::xxh3_64;

use super::aggregate::series_of_level;
use super::block::Column;
use super::evaluate::{Outcomes, StreamColumns};
use super::plan::{ColumnPlan, Source};
use crate::eval_error::EvalError;
use crate::range::{Accumulator, SeriesId};

const HOUR: i64 = 3_600_000_000_000;
/// A block with more has no summary. A class is a combination of the levels that LogQL and a search see in a line.
const CLASSES_MAX: usize = 64;
const LEVEL_BYTES_MAX: usize = 32;
const METADATA_NAMES_MAX: usize = 256;
/// Above the size of any summary. It limits what a damaged one can allocate.
const BYTES_MAX: usize = 256 << 10;

/// The stored form. A change needs a new [`super::RULES_VERSION`].
#[derive(Debug, Encode, BorrowDecode)]
struct Summary<'a> {
    /// The hashes of the names of structured metadata. A query that reads one of them needs its column.
    metadata_names: Vec<u32>,
    /// The hash of each column's name, and its value in each class.
    columns: Vec<(u64, Vec<Option<&'a str>>)>,
    /// A [`period`], a class and a number of lines, in ascending order.
    counts: Vec<(u8, u8, u32)>,
}

/// Counts from the first hour of a block. The first nanosecond of each hour has an even number, and its rest the next one.
fn period(timestamp: i64, block_start: i64) -> Option<u8> {
    let hours = timestamp.div_euclid(HOUR) - block_start.div_euclid(HOUR);

    u8::try_from(2 * hours + i64::from(timestamp % HOUR != 0)).ok()
}

/// The first and the last timestamp of a period, within those of its block.
fn period_range(period: u8, (first, last): (i64, i64)) -> (i64, i64) {
    let hour = (first.div_euclid(HOUR) + i64::from(period / 2)).saturating_mul(HOUR);
    let (start, end) = if period.is_multiple_of(2) { (0, 0) } else { (1, HOUR - 1) };

    (hour.saturating_add(start).max(first), hour.saturating_add(end).min(last))
}

fn name_hash(name: &str) -> u32 {
    xxh3_64(name.as_bytes()) as u32
}

/// The column of levels that a plan reads in a stream: its index among the inputs, and the hash of its name.
pub fn level_column(stream: &StreamColumns<'_>) -> Option<(usize, u64)> {
    let index = stream.sources().iter().position(|source| source.is_level())?;

    Some((index, xxh3_64(stream.names().nth(index)?.as_bytes())))
}

/// Encodes the summary of a block from its [level columns](level_column). It is `None` if it would be too large.
pub fn summarize<'n>(
    timestamps: &[i64],
    levels: &[(u64, impl Column)],
    metadata_names: impl Iterator<Item = &'n str>,
) -> Option<Vec<u8>> {
    let codes = Vec::from_iter(levels.iter().map(|(_, column)| column.codes()));
    let mut first_rows: Vec<usize> = Vec::new();
    let mut counts: BTreeMap<(u8, u8), u32> = BTreeMap::new();

    for (row, timestamp) in timestamps.iter().enumerate() {
        let known = first_rows.iter().position(|first| codes.iter().all(|codes| codes[*first] == codes[row]));
        let class = Some(known.unwrap_or(first_rows.len())).filter(|class| *class < CLASSES_MAX)?;

        first_rows.extend(known.is_none().then_some(row));
        *counts.entry((period(*timestamp, timestamps[0])?, class as u8)).or_default() += 1;
    }

    let text = |column: &dyn Column, row: &usize| {
        let code = Some(column.codes()[*row]).filter(|code| *code > 0)?;
        Some(column.text(code, &mut String::new()).to_owned())
    };
    let texts =
        levels.iter().map(|(_, column)| Vec::from_iter(first_rows.iter().map(|row| text(column, row))));
    let texts = Vec::from_iter(texts);

    let mut metadata_names = Vec::from_iter(metadata_names.map(name_hash));
    metadata_names.sort_unstable();
    metadata_names.dedup();
    if metadata_names.len() > METADATA_NAMES_MAX
        || texts.iter().flatten().flatten().any(|text| text.len() > LEVEL_BYTES_MAX)
    {
        return None;
    }

    let columns =
        levels.iter().zip(&texts).map(|((id, _), texts)| (*id, texts.iter().map(Option::as_deref).collect()));
    let counts = counts.into_iter().map(|((period, class), lines)| (period, class, lines)).collect();
    bincode::encode_to_vec(Summary { metadata_names, columns: columns.collect(), counts }, standard()).ok()
}

/// Whether summaries can spare a plan any columns.
pub fn counts_levels(plan: &ColumnPlan) -> bool {
    plan.aggregates() && plan.sources.iter().any(Source::is_level)
}

/// A block as its index and its summary describe it.
#[derive(Clone, Copy, Debug)]
pub struct SummarizedBlock<'a> {
    /// The result of [`summarize`].
    pub summary: &'a [u8],
    /// The first and the last timestamp.
    pub time_range: (i64, i64),
}

/// What a query does with the lines of each level in one stream. It is valid for one plan and one accumulator.
#[derive(Debug)]
pub struct LevelSeries {
    column: Option<u64>,
    metadata_names: Vec<u32>,
    known: Vec<(Option<String>, Fate)>,
}

/// What becomes of the lines of one class.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fate {
    Dropped,
    Counted(SeriesId),
    /// More than their level matters.
    Undecided,
}

impl LevelSeries {
    /// Starts on a stream of a plan that [counts levels](counts_levels).
    pub fn new(stream: &StreamColumns<'_>) -> Self {
        let name =
            |source: &&Source| if let Source::Metadata(name) = source { Some(name_hash(name)) } else { None };

        LevelSeries {
            column: level_column(stream).map(|(_, id)| id),
            metadata_names: stream.sources().iter().filter_map(name).collect(),
            known: Vec::new(),
        }
    }

    /// Adds the lines of some blocks to `into`, and returns their number. Returns `None`, and adds nothing, if their
    /// summaries do not suffice. `stream` is called only for a level that is new in this stream.
    ///
    /// # Errors
    /// The accumulator has reached its limits.
    pub fn count<'p>(
        &mut self,
        blocks: &[SummarizedBlock<'_>],
        stream: impl Fn() -> StreamColumns<'p>,
        outcomes: &mut Outcomes,
        into: &mut Accumulator,
    ) -> Result<Option<u64>, EvalError> {
        let mut started: Option<StreamColumns<'p>> = None;

        count(blocks, into, |summary, class, into| {
            let Some(level) = self.level(summary, class) else { return Ok(Fate::Undecided) };
            if let Some((_, fate)) = self.known.iter().find(|(known, _)| known.as_deref() == level) {
                return Ok(*fate);
            }

            let fate = series_of_level(started.get_or_insert_with(&stream), level, outcomes, into)?;
            if self.known.len() < CLASSES_MAX {
                self.known.push((level.map(str::to_owned), fate));
            }
            Ok(fate)
        })
    }

    /// The value of the plan's level column in a class, unless the block has other values that the plan reads.
    fn level<'a>(&self, summary: &Summary<'a>, class: usize) -> Option<Option<&'a str>> {
        if self.metadata_names.iter().any(|name| summary.metadata_names.contains(name)) {
            return None;
        }
        let Some(wanted) = self.column else { return Some(None) };

        summary.columns.iter().find(|(id, _)| *id == wanted)?.1.get(class).copied()
    }
}

/// Like [`LevelSeries::count`], if all lines belong to one series.
///
/// # Errors
/// The accumulator has reached its limits.
pub fn count_all(
    blocks: &[SummarizedBlock<'_>],
    series: SeriesId,
    into: &mut Accumulator,
) -> Result<Option<u64>, EvalError> {
    count(blocks, into, |_, _, _| Ok(Fate::Counted(series)))
}

fn count(
    blocks: &[SummarizedBlock<'_>],
    into: &mut Accumulator,
    mut fate_of: impl FnMut(&Summary<'_>, usize, &mut Accumulator) -> Result<Fate, EvalError>,
) -> Result<Option<u64>, EvalError> {
    if !into.counts_lines() {
        return Ok(None);
    }

    let mut counted: Vec<(SeriesId, usize, u64)> = Vec::new();
    for block in blocks {
        let decoded = bincode::borrow_decode_from_slice(block.summary, standard().with_limit::<BYTES_MAX>());
        let Ok((summary, _)): Result<(Summary<'_>, usize), _> = decoded else { return Ok(None) };
        let mut fates: [Option<Fate>; CLASSES_MAX] = [None; CLASSES_MAX];

        for of_period in summary.counts.chunk_by(|one, next| one.0 == next.0) {
            let (first, last) = period_range(of_period[0].0, block.time_range);
            let windows = into.windows();
            let is_divided =
                windows.boundaries().get(windows.edges_before(first)).is_some_and(|end| *end < last);
            let interval = windows.interval_of(first);
            if interval.is_none() && !is_divided {
                continue;
            }

            for (_, class, lines) in of_period {
                let Some(known) = fates.get_mut(usize::from(*class)) else { return Ok(None) };
                let fate = match *known {
                    Some(fate) => fate,
                    None => *known.insert(fate_of(&summary, usize::from(*class), into)?),
                };

                match (fate, interval.filter(|_| !is_divided)) {
                    (Fate::Dropped, _) => {}
                    (Fate::Counted(series), Some(interval)) => {
                        add(&mut counted, (series, interval, u64::from(*lines)))
                    }
                    _ => return Ok(None),
                }
            }
        }
    }

    counted.iter().try_for_each(|(series, interval, lines)| into.add_count(*series, *interval, *lines))?;
    Ok(Some(counted.iter().map(|(.., lines)| lines).sum()))
}

/// Intervals come in ascending order, and most have several hours.
fn add(counted: &mut Vec<(SeriesId, usize, u64)>, (series, interval, lines): (SeriesId, usize, u64)) {
    let mut latest = counted.iter_mut().rev().take_while(|(_, other, _)| *other == interval);

    match latest.find(|(other, ..)| *other == series) {
        Some((.., sum)) => *sum += lines,
        None => counted.push((series, interval, lines)),
    }
}
