//! The summary of a block: how many lines of each level it has in each hour, or in shorter periods if that takes
//! little more space, as for a low-volume stream. It answers a chart without the block's columns.
//!
//! Windows of LogQL include their end, and those of the web UI their start. The lines at the very start of a period are
//! therefore counted apart from its other lines.

use std::collections::{BTreeMap, BTreeSet};

use bincode::config::standard;
use bincode::{BorrowDecode, Encode};
use xxhash_rust::xxh3::xxh3_64;

use super::aggregate::series_of_level;
use super::block::Column;
use super::evaluate::{Outcomes, StreamColumns};
use super::plan::{ColumnPlan, Source};
use crate::eval_error::EvalError;
use crate::range::{Accumulator, SeriesId, Windows};

const MINUTE: i64 = 60_000_000_000;
/// A block with more lines is never counted by the minute.
const BY_MINUTE_LINES_MAX: usize = 256;
/// A block with more has no summary. A class is a combination of the levels that LogQL and a search see in a line.
const CLASSES_MAX: usize = 64;
const LEVEL_BYTES_MAX: usize = 32;
const METADATA_NAMES_MAX: usize = 256;
/// Above the size of any summary. It limits what a damaged one can allocate.
const BYTES_MAX: usize = 256 << 10;

/// The stored form. A change of it or of its parts needs a new [`super::RULES_VERSION`].
#[derive(Debug, Encode, BorrowDecode)]
struct Summary<'a> {
    /// The encoded [`Classes`]. Most blocks of a stream have the same, so a query rarely decodes them.
    classes: &'a [u8],
    /// The length of the periods.
    minutes: u8,
    /// A sequence of encoded [`Count`]s, in ascending order.
    counts: &'a [u8],
}

/// A [`period`], a class and a number of lines.
type Count = (u16, u8, u32);

#[derive(Debug, Encode, BorrowDecode)]
struct Classes<'a> {
    /// The hashes of the names of structured metadata. A query that reads one of them needs its column.
    metadata_names: Vec<u32>,
    /// The hash of each column's name, and its value in each class.
    columns: Vec<(u64, Vec<Option<&'a str>>)>,
}

/// The lengths that the periods of a block can have, in minutes and the shortest first. Each divides the next.
fn period_lengths(lines: usize) -> &'static [u8] {
    if lines <= BY_MINUTE_LINES_MAX { &[1, 30, 60] } else { &[30, 60] }
}

/// Counts from the first period of a block. The first nanosecond of each has an even number, and its rest the next one.
fn period(timestamp: i64, block_start: i64, length: i64) -> Option<u16> {
    let periods = timestamp.div_euclid(length) - block_start.div_euclid(length);

    u16::try_from(2 * periods + i64::from(timestamp % length != 0)).ok()
}

/// The first and the last timestamp of a period, within those of its block. `origin` is the start of the first period.
fn period_range(period: u16, (origin, length): (i64, i64), (first, last): (i64, i64)) -> (i64, i64) {
    let start = origin.saturating_add(i64::from(period / 2) * length);
    let (from, to) = if period.is_multiple_of(2) { (0, 0) } else { (1, length - 1) };

    (start.saturating_add(from).max(first), start.saturating_add(to).min(last))
}

/// Whether a window starts or ends inside the shortest period that a block can have, so that no summary can count its lines.
pub fn divides_a_period(windows: &Windows, (first, last): (i64, i64), lines: usize) -> bool {
    let length: i64 = i64::from(period_lengths(lines)[0]) * MINUTE;
    let inside = windows.boundaries()[windows.edges_before(first)..].iter().take_while(|edge| **edge < last);

    // An edge is the last nanosecond before the division. Windows have only two series of evenly spaced edges.
    inside.take(4).any(|edge| (1..length - 1).contains(&edge.rem_euclid(length)))
}

/// The number of lines by period and class.
type Counts = BTreeMap<(u16, u8), u32>;

/// The counts for the shortest periods that need at most half as many again as hours do.
fn counts(timestamps: &[i64], classes: &[u8]) -> Option<(u8, Counts)> {
    let by_period = |minutes: &u8| {
        let mut counts = Counts::new();
        for (timestamp, class) in timestamps.iter().zip(classes) {
            *counts
                .entry((period(*timestamp, timestamps[0], i64::from(*minutes) * MINUTE)?, *class))
                .or_default() += 1;
        }
        Some((*minutes, counts))
    };

    let (hour, shorter) = period_lengths(timestamps.len()).split_last()?;
    let by_hour = by_period(hour)?;
    let is_small = |(_, counts): &(u8, Counts)| counts.len() <= by_hour.1.len() * 3 / 2 + 8;
    shorter.iter().filter_map(by_period).find(is_small).or(Some(by_hour))
}

fn decode<'a, T: BorrowDecode<'a, ()>>(bytes: &mut &'a [u8]) -> Option<T> {
    let (value, length) =
        bincode::borrow_decode_from_slice(bytes, standard().with_limit::<BYTES_MAX>()).ok()?;

    *bytes = &bytes[length..];
    Some(value)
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
    let mut classes: Vec<u8> = Vec::with_capacity(timestamps.len());

    for row in 0..timestamps.len() {
        let known = first_rows.iter().position(|first| codes.iter().all(|codes| codes[*first] == codes[row]));
        let class = Some(known.unwrap_or(first_rows.len())).filter(|class| *class < CLASSES_MAX)?;

        first_rows.extend(known.is_none().then_some(row));
        classes.push(class as u8);
    }
    let (minutes, counts) = counts(timestamps, &classes)?;

    let text = |column: &dyn Column, row: &usize| {
        let code = Some(column.codes()[*row]).filter(|code| *code > 0)?;
        Some(column.text(code, &mut String::new()).to_owned())
    };
    let texts =
        levels.iter().map(|(_, column)| Vec::from_iter(first_rows.iter().map(|row| text(column, row))));
    let texts = Vec::from_iter(texts);

    let metadata_names: BTreeSet<u32> = metadata_names.map(name_hash).collect();
    if metadata_names.len() > METADATA_NAMES_MAX
        || texts.iter().flatten().flatten().any(|text| text.len() > LEVEL_BYTES_MAX)
    {
        return None;
    }

    let columns =
        levels.iter().zip(&texts).map(|((id, _), texts)| (*id, texts.iter().map(Option::as_deref).collect()));
    let classes =
        Classes { metadata_names: metadata_names.into_iter().collect(), columns: columns.collect() };
    let classes = bincode::encode_to_vec(classes, standard()).ok()?;

    let mut encoded = Vec::new();
    for ((period, class), lines) in counts {
        let count: Count = (period, class, lines);
        bincode::encode_into_std_write(count, &mut encoded, standard()).ok()?;
    }
    bincode::encode_to_vec(Summary { classes: &classes, minutes, counts: &encoded }, standard()).ok()
}

/// Whether summaries can spare a plan any columns.
pub fn counts_levels(plan: &ColumnPlan) -> bool {
    plan.aggregates() && plan.sources.iter().any(Source::is_level)
}

/// Whether a plan reads text or columns that summaries lack. They then suffice only where the level excludes all lines.
pub fn reads_more_than_levels(plan: &ColumnPlan) -> bool {
    plan.searches_text()
        || !plan.sources.iter().all(|source| source.is_level() || matches!(source, Source::Metadata(_)))
}

/// A block as its index and its summary describe it.
#[derive(Clone, Copy, Debug)]
pub struct SummarizedBlock<'a> {
    /// The result of [`summarize`].
    pub summary: &'a [u8],
    /// The first and the last timestamp.
    pub time_range: (i64, i64),
}

/// What a query does with the lines of each level in the streams of one [class](ColumnPlan::stream_class). It is valid for
/// one plan and one accumulator.
#[derive(Debug)]
pub struct LevelSeries {
    column: Option<u64>,
    metadata_names: Vec<u32>,
    known: Vec<(Option<String>, Fate)>,
    /// The hash of a summary's classes, one class, and its fate.
    known_classes: Vec<(u64, u8, Fate)>,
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
            known_classes: Vec::new(),
        }
    }

    /// Adds the lines of some blocks to `into`, and returns their number. Returns `None`, and adds nothing, if their
    /// summaries do not suffice. `stream` is called only for a level that is new.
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

        count(blocks, into, |classes, class, into| {
            let hash = xxh3_64(classes);
            if let Some((.., fate)) =
                self.known_classes.iter().find(|known| (known.0, known.1) == (hash, class))
            {
                return Ok(*fate);
            }

            let Some(level) = self.level(classes, class) else { return Ok(Fate::Undecided) };
            let known = self.known.iter().find(|(known, _)| known.as_deref() == level).map(|(_, fate)| *fate);
            let fate = match known {
                Some(fate) => fate,
                None => series_of_level(started.get_or_insert_with(&stream), level, outcomes, into)?,
            };

            if known.is_none() && self.known.len() < CLASSES_MAX {
                self.known.push((level.map(str::to_owned), fate));
            }
            if self.known_classes.len() < CLASSES_MAX {
                self.known_classes.push((hash, class, fate));
            }
            Ok(fate)
        })
    }

    /// The value of the plan's level column in a class, unless the block has other values that the plan reads.
    fn level<'a>(&self, mut classes: &'a [u8], class: u8) -> Option<Option<&'a str>> {
        let classes: Classes<'a> = decode(&mut classes)?;
        if self.metadata_names.iter().any(|name| classes.metadata_names.contains(name)) {
            return None;
        }
        let Some(wanted) = self.column else { return Some(None) };

        classes.columns.iter().find(|(id, _)| *id == wanted)?.1.get(usize::from(class)).copied()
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
    mut fate_of: impl FnMut(&[u8], u8, &mut Accumulator) -> Result<Fate, EvalError>,
) -> Result<Option<u64>, EvalError> {
    if !into.counts_lines() {
        return Ok(None);
    }

    let mut counted: Vec<(SeriesId, usize, u64)> = Vec::with_capacity(CLASSES_MAX);
    let mut current = Interval::NONE;
    for block in blocks {
        let Some(Summary { classes, minutes: minutes @ 1.., mut counts }) = decode(&mut { block.summary })
        else {
            return Ok(None);
        };
        let length: i64 = i64::from(minutes) * MINUTE;
        let origin: i64 = block.time_range.0.saturating_sub(block.time_range.0.rem_euclid(length));
        let mut fates: [Option<Fate>; CLASSES_MAX] = [None; CLASSES_MAX];

        while !counts.is_empty() {
            let Some((period, class, lines)): Option<Count> = decode(&mut counts) else { return Ok(None) };
            let (first, last) = period_range(period, (origin, length), block.time_range);
            if first <= current.after || first > current.until {
                current = Interval::at(first, into.windows());
            }

            let is_divided = last > current.until;
            if current.number.is_none() && !is_divided {
                continue;
            }

            let Some(known) = fates.get_mut(usize::from(class)) else { return Ok(None) };
            let fate = match *known {
                Some(fate) => fate,
                None => *known.insert(fate_of(classes, class, into)?),
            };
            match (fate, current.number.filter(|_| !is_divided)) {
                (Fate::Dropped, _) => {}
                (Fate::Counted(series), Some(interval)) => {
                    add(&mut counted, (series, interval, lines.into()))
                }
                _ => return Ok(None),
            }
        }
    }

    counted.iter().try_for_each(|(series, interval, lines)| into.add_count(*series, *interval, *lines))?;
    Ok(Some(counted.iter().map(|(.., lines)| lines).sum()))
}

/// The time between two edges of windows.
struct Interval {
    after: i64,
    until: i64,
    /// Its number as an elementary interval, if it is in a window.
    number: Option<usize>,
}

impl Interval {
    /// It contains no timestamp.
    const NONE: Interval = Interval { after: i64::MAX, until: i64::MAX, number: None };

    fn at(timestamp: i64, windows: &Windows) -> Self {
        let edge = windows.edges_before(timestamp);
        let previous = edge.checked_sub(1);

        Interval {
            after: previous.map_or(i64::MIN, |edge| windows.boundaries()[edge]),
            until: windows.boundaries().get(edge).copied().unwrap_or(i64::MAX),
            number: previous.filter(|interval| windows.is_covered(*interval)),
        }
    }
}

/// Intervals come in ascending order, and most have several periods.
fn add(counted: &mut Vec<(SeriesId, usize, u64)>, (series, interval, lines): (SeriesId, usize, u64)) {
    let mut latest = counted.iter_mut().rev().take_while(|(_, other, _)| *other == interval);

    match latest.find(|(other, ..)| *other == series) {
        Some((.., sum)) => *sum += lines,
        None => counted.push((series, interval, lines)),
    }
}
