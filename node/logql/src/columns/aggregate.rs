//! Turns the matching rows of blocks into counts or samples.

use std::ops::Range;

use super::block::{Cell, Column, LazyBlock, Row, only_code};
use super::classes::{Numbers, RowClasses};
use super::evaluate::{Outcome, Outcomes, StreamColumns};
use super::matches::{Matches, Truth};
use super::plan::{Goal, Source};
use super::summary::Fate;
use crate::eval_error::EvalError;
use crate::leaf_scan::{LeafScan, Replayed};
use crate::range::{Accumulator, SeriesId};

/// The outcomes of fewer values are usually in the CPU cache.
const LOOKUPS_TOGETHER_MIN: usize = 64;

/// Why the evaluation of a block has stopped.
enum Stop {
    NeedsLines,
    Failed(EvalError),
}

/// The samples of some blocks. They are added to the result only once it is certain that no line is needed.
struct Aggregation<'a, 'p> {
    stream: &'a mut StreamColumns<'p>,
    scan: &'p LeafScan,
    outcomes: &'a mut Outcomes,
    into: &'a mut Accumulator,
    /// A series, a timestamp and a value.
    samples: Vec<(SeriesId, i64, f64)>,
    /// If the query only counts lines: a series, an elementary interval and a number of lines.
    counts: Vec<(SeriesId, usize, u64)>,
}

impl<'p> StreamColumns<'p> {
    /// Adds the samples of some blocks to `into`, and returns their number. Returns `None`, and adds nothing, if the
    /// lines must be processed instead, or if a part of a block is needed but not available. `outcomes` must always be
    /// used with the same accumulator.
    ///
    /// # Errors
    /// The accumulator has reached its limits.
    ///
    /// # Panics
    /// If the plan does not [aggregate](super::ColumnPlan::aggregates).
    pub fn aggregate(
        &mut self,
        blocks: &[impl LazyBlock],
        outcomes: &mut Outcomes,
        into: &mut Accumulator,
    ) -> Result<Option<u64>, EvalError> {
        let Goal::Samples { scan, .. } = &self.plan.goal else { panic!("the plan must aggregate") };
        let counts = std::mem::take(&mut outcomes.spare_counts);
        let mut all = Aggregation { stream: self, scan, outcomes, into, samples: Vec::new(), counts };
        match blocks.iter().try_for_each(|block| all.add(block)) {
            Ok(()) => {}
            Err(Stop::NeedsLines) => return Ok(None),
            Err(Stop::Failed(error)) => return Err(error),
        }

        let Aggregation { into, samples, mut counts, outcomes, .. } = all;
        counts.iter().try_for_each(|(series, interval, lines)| into.add_count(*series, *interval, *lines))?;
        samples.iter().try_for_each(|(series, ts, value)| into.add(*series, *ts, *value))?;

        let counted: u64 = counts.drain(..).map(|(.., lines)| lines).sum();
        outcomes.spare_counts = counts;
        Ok(Some(samples.len() as u64 + counted))
    }
}

/// What a plan that counts lines does with one that has this level and no metadata, if no other column matters.
pub(super) fn series_of_level(
    stream: &mut StreamColumns<'_>,
    level: Option<&str>,
    outcomes: &mut Outcomes,
    into: &mut Accumulator,
) -> Result<Fate, EvalError> {
    let Goal::Samples { scan, .. } = &stream.plan.goal else { panic!("the plan must aggregate") };
    let cell = |source: &&Source| match source {
        _ if source.is_level() => Some(Cell(level)),
        Source::Metadata(_) => Some(Cell(None)),
        _ => None,
    };
    let row = Row(stream.sources().iter().map(cell).collect());

    let Some(matches) = stream.exact_matches(&row) else { return Ok(Fate::Undecided) };
    if matches.are_all(Truth::No) {
        return Ok(Fate::Dropped);
    }
    let Some(columns) = stream.label_columns(&row) else { return Ok(Fate::Undecided) };

    let mut all = Aggregation { stream, scan, outcomes, into, samples: Vec::new(), counts: Vec::new() };
    match all.sample(&mut None, &columns, &|column| columns[column].distinct(), None) {
        Ok(sample) => Ok(sample.map_or(Fate::Dropped, |(series, _)| Fate::Counted(series))),
        Err(Stop::NeedsLines) => Ok(Fate::Undecided),
        Err(Stop::Failed(error)) => Err(error),
    }
}

impl Aggregation<'_, '_> {
    fn add(&mut self, block: &impl LazyBlock) -> Result<(), Stop> {
        let rows = block.rows();
        let matches = self.stream.exact_matches(block).ok_or(Stop::NeedsLines)?;
        if rows == 0 || matches.are_all(Truth::No) {
            return Ok(());
        }

        let columns = self.stream.label_columns(block).ok_or(Stop::NeedsLines)?;
        let timestamps = || block.timestamps().ok_or(Stop::NeedsLines);
        if !self.into.counts_lines() {
            return self.add_samples(&columns, &matches.into_rows(rows), timestamps()?);
        }

        let windows = self.into.windows();
        let (first, last) = block.time_range();
        let intervals = match windows
            .interval_of(first)
            .filter(|interval| windows.interval_of(last) == Some(*interval))
        {
            Some(interval) => vec![(interval, 0..rows)],
            None => windows.covered_rows(timestamps()?),
        };

        let mut varying = columns.iter().copied().filter(|column| only_code(*column).is_none());
        let key = if let Matches::ByCode(column, _) = matches { Some(column) } else { varying.next() };
        let has_one_key = varying.all(|column| key.is_some_and(|key| std::ptr::eq(column, key)));
        match matches {
            Matches::All(_) if has_one_key => self.count_codes(&columns, key, None, &intervals, rows),
            Matches::ByCode(_, truths) if has_one_key => {
                self.count_codes(&columns, key, Some(&truths), &intervals, rows)
            }
            _ => self.count_rows(&columns, &matches.into_rows(rows), intervals),
        }
    }

    /// Counts a block in which at most one column matters. If it lies in one interval, that column's summary suffices.
    fn count_codes<C: Column>(
        &mut self,
        columns: &[&C],
        key: Option<&C>,
        truths: Option<&[Truth]>,
        intervals: &[(usize, Range<usize>)],
        block_rows: usize,
    ) -> Result<(), Stop> {
        let constants: Vec<Option<u32>> = columns.iter().map(|column| only_code(*column)).collect();
        let mut tally = Tally::new(key.map_or(0, C::distinct) as usize + 1);
        let mut known = vec![None; tally.lines.len()];
        let is_match = |code: &u32| truths.is_none_or(|truths| truths[*code as usize] == Truth::Yes);

        for (interval, rows) in intervals {
            match (key, key.and_then(C::rows_by_code).filter(|_| rows.len() == block_rows)) {
                (None, _) => tally.add(0, 0, rows.len() as u32),
                (_, Some(counts)) => (0_u32..)
                    .zip(counts)
                    .filter(|(code, _)| is_match(code))
                    .for_each(|(code, lines)| tally.add(code, 0, *lines)),
                (Some(key), None) => key.codes()[rows.clone()]
                    .iter()
                    .copied()
                    .filter(is_match)
                    .for_each(|code| tally.add(code, 0, 1)),
            }

            if tally.used.len() >= LOOKUPS_TOGETHER_MIN {
                self.look_up(&tally, columns, &constants, &mut known);
            }

            for (code, _, lines) in tally.drain() {
                let codes = |column: usize| constants[column].unwrap_or(code);
                let sample = self.sample(&mut known[code as usize], columns, &codes, None)?;
                self.counts.extend(sample.map(|(series, _)| (series, *interval, lines)));
            }
        }
        Ok(())
    }

    /// Looks up the outcomes of many codes in a loop of its own, in which the CPU waits for several cache misses at once.
    fn look_up<C: Column>(
        &mut self,
        tally: &Tally,
        columns: &[&C],
        constants: &[Option<u32>],
        known: &mut [Option<Outcome>],
    ) {
        let unknown = tally.used.iter().map(|(code, _)| *code).filter(|code| known[*code as usize].is_none());
        let key =
            |code: u32| (code, self.stream.key(columns, &|column| constants[column].unwrap_or(code), None));

        for (code, key) in Vec::from_iter(unknown.map(key)) {
            known[code as usize] = self.outcomes.get(key);
        }
    }

    fn count_rows<C: Column>(
        &mut self,
        columns: &[&C],
        truths: &[Truth],
        intervals: Vec<(usize, Range<usize>)>,
    ) -> Result<(), Stop> {
        let classes = RowClasses::new(columns, None, truths.len());
        let mut tally = Tally::new(classes.count);
        let mut known = vec![None; classes.count];

        for (interval, rows) in intervals {
            rows.filter(|row| truths[*row] == Truth::Yes)
                .for_each(|row| tally.add(classes.of_row[row], row, 1));

            for (class, row, lines) in tally.drain() {
                let sample = self.sample(&mut known[class as usize], columns, &classes.codes(row), None)?;
                self.counts.extend(sample.map(|(series, _)| (series, interval, lines)));
            }
        }
        Ok(())
    }

    fn add_samples<C: Column>(
        &mut self,
        columns: &[&C],
        truths: &[Truth],
        timestamps: &[i64],
    ) -> Result<(), Stop> {
        let numbers = self.numbers(columns);
        let classes = RowClasses::new(columns, numbers.as_ref(), truths.len());
        let mut known = vec![None; classes.count];

        let covered = self.into.windows().covered_rows(timestamps).into_iter().flat_map(|(_, rows)| rows);
        for row in covered.filter(|row| truths[*row] == Truth::Yes) {
            let codes = classes.codes(row);
            let own = numbers.as_ref().and_then(|numbers| numbers.by_code[codes(numbers.column) as usize]);
            let number_column = own.and(numbers.as_ref()).map(|numbers| numbers.column);

            let sample =
                self.sample(&mut known[classes.of_row[row] as usize], columns, &codes, number_column)?;
            self.samples
                .extend(sample.map(|(series, value)| (series, timestamps[row], own.unwrap_or(value))));
        }
        Ok(())
    }

    /// Converts the dictionary of the column that holds the samples' values, if there is exactly one such column.
    fn numbers<C: Column>(&self, columns: &[&C]) -> Option<Numbers> {
        let value_label = self.stream.value_label;
        let holds_values = |column: &usize| match self.stream.label_sources[*column].1 {
            Source::Length => true,
            source => {
                value_label.is_some() && source.label() == value_label && columns[*column].distinct() > 0
            }
        };
        let mut candidates = (0..columns.len()).filter(holds_values);
        let column = candidates.next().filter(|_| candidates.next().is_none())?;

        let values = columns[column];
        let mut buffer = String::new();
        let is_plain = self.scan.unwrap().is_none_or(|unwrap| unwrap.takes_numbers());
        let number = |code: u32| match (values.number(code).filter(|_| is_plain), self.scan.unwrap()) {
            (Some(number), _) => Some(number),
            (None, Some(unwrap)) => unwrap.convert(values.text(code, &mut buffer)),
            (None, None) => values.text(code, &mut buffer).parse().ok(),
        };
        Some(Numbers {
            column,
            by_code: [None].into_iter().chain((1..=values.distinct()).map(number)).collect(),
        })
    }

    /// The series and the value of rows with these codes, unless they are dropped. `known` remembers that within a block.
    #[inline]
    fn sample<C: Column>(
        &mut self,
        known: &mut Option<Outcome>,
        columns: &[&C],
        codes: &impl Fn(usize) -> u32,
        number_column: Option<usize>,
    ) -> Result<Option<(SeriesId, f64)>, Stop> {
        if known.is_none() {
            let key = self.stream.key(columns, codes, number_column);
            *known = match self.outcomes.get(key) {
                None => Some(self.replay(key, columns, codes).map_err(Stop::Failed)?),
                outcome => outcome,
            };
        }

        match *known {
            Some(Outcome::Dropped) => Ok(None),
            Some(Outcome::Sample(series, value)) => Ok(Some((series, value))),
            _ => Err(Stop::NeedsLines),
        }
    }

    fn replay<C: Column>(
        &mut self,
        key: u128,
        columns: &[&C],
        codes: &dyn Fn(usize) -> u32,
    ) -> Result<Outcome, EvalError> {
        let replayed = self.stream.replay(columns, codes, |pipeline, metadata, fields| {
            self.scan.replay(pipeline, metadata, fields, self.into)
        });

        let outcome = match replayed.transpose()? {
            Some(Replayed::Dropped) => Outcome::Dropped,
            Some(Replayed::Sample(series, value)) => Outcome::Sample(series, value),
            Some(Replayed::NeedsLine) | None => Outcome::Undecided,
        };
        Ok(self.outcomes.insert(key, outcome))
    }
}

/// Counts the lines of each class in one interval, in a time that does not depend on the classes without lines.
struct Tally {
    lines: Vec<u32>,
    /// Each class that has lines, with one of its rows.
    used: Vec<(u32, usize)>,
}

impl Tally {
    fn new(classes: usize) -> Self {
        Tally { lines: vec![0; classes], used: Vec::with_capacity(classes) }
    }

    #[inline]
    fn add(&mut self, class: u32, row: usize, lines: u32) {
        let sum = &mut self.lines[class as usize];
        if *sum == 0 && lines > 0 {
            self.used.push((class, row));
        }
        *sum += lines;
    }

    /// Removes each class with its row and its number of lines.
    fn drain(&mut self) -> impl Iterator<Item = (u32, usize, u64)> {
        self.used
            .drain(..)
            .map(|(class, row)| (class, row, std::mem::take(&mut self.lines[class as usize]).into()))
    }
}
