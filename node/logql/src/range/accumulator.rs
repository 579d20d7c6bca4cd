//! Accumulates the lines of one leaf and turns them into series.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::cell::{Cell as _, Count, Placed};
use super::cells::{Cells, Kind, with_cell};
use super::fragment::Recording;
use super::windows::Windows;
use crate::eval_error::EvalError;
use crate::eval_limits::EvalLimits;
use crate::plan::Leaf;
use crate::reservation::Reservation;
use crate::series::{POINT_BYTES, SeriesLabels, StepMatrix, StepSeries, series_hash};

/// Estimated bytes per series, excluding its labels and pages.
const SERIES_BYTES: usize = 200;

/// Bytes that a series takes in hash and series tables beyond what the limit on state counts.
const SERIES_OVERHEAD_BYTES: usize = 96;

/// Identifies a series within one [`Accumulator`]. It is not valid in any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeriesId(u32);

/// The partial result of a leaf over some of its lines.
///
/// Accumulators of the same leaf and windows [`merge`](Self::merge) in any order and any grouping to the
/// same result: one for each scanning thread, or each node.
#[derive(Clone, Debug)]
pub struct Accumulator {
    pub(super) kind: Kind,
    absent: Option<SeriesLabels>,
    pub(super) windows: Windows,
    pub(super) limits: EvalLimits,
    pub(super) series: Vec<Entry>,
    /// By hash and by the number of earlier series with that hash. The map is never iterated.
    by_hash: HashMap<(u64, u32), u32, RandomState>,
    /// The bytes counted toward the state limit.
    bytes: usize,
    /// The memory in use: the state, and the overhead that the limit does not count.
    pub(super) memory: Reservation,
    origin: u64,
    /// The elementary interval of the last sample: the next one is likely in it too.
    recent: usize,
    pub(super) failure: Option<Failure>,
    pub(super) recording: Option<Recording>,
}

/// The earliest line that failed a stage. It is reported as the query's error.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, bincode::Encode, bincode::Decode)]
pub(super) struct Failure {
    pub(super) interval: u32,
    series: String,
    kind: String,
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) labels: SeriesLabels,
    hash: u64,
    pub(super) cells: Cells,
    /// Whether `cells` holds only the samples of the current recording.
    pub(super) is_recorded: bool,
}

impl SeriesId {
    /// The index of the series.
    pub(super) fn index(self) -> usize {
        self.0 as usize
    }
}

impl Accumulator {
    /// An empty result of `leaf` over `windows`, which must be those of the leaf's interval and offset
    /// ([`Leaf::windows`]).
    pub fn new(leaf: &Leaf, windows: Windows, limits: EvalLimits) -> Self {
        Accumulator {
            kind: Kind::of(leaf),
            absent: leaf.absent_labels(),
            windows,
            limits,
            series: Vec::new(),
            by_hash: HashMap::default(),
            bytes: 0,
            memory: Reservation::default(),
            origin: 0,
            recent: 0,
            failure: None,
            recording: None,
        }
    }

    /// Charges the state of an empty accumulator to a reservation as it grows.
    pub fn with_reservation(self, memory: Reservation) -> Self {
        Accumulator { memory, ..self }
    }

    /// The windows, whose boundaries tell a scanner where to split its counts.
    pub fn windows(&self) -> &Windows {
        &self.windows
    }

    /// Whether the leaf only counts lines, so that [`Self::add_count`] can replace [`Self::add`].
    pub(crate) fn counts_lines(&self) -> bool {
        matches!(self.kind, Kind::Count { .. })
    }

    /// How many series there are so far.
    pub fn series_count(&self) -> usize {
        self.series.len()
    }

    /// The labels of each series.
    pub fn labels(&self) -> impl Iterator<Item = &SeriesLabels> {
        self.series.iter().map(|entry| &entry.labels)
    }

    /// Bytes of state, roughly.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Sets the origin of the following samples. For equal timestamps, the lower origin is the earlier line, and within
    /// one origin, the line added first. This matters only for `first_over_time`, `last_over_time` and `rate_counter`.
    /// Inputs that may share a timestamp need different origins, in line order.
    pub fn set_origin(&mut self, origin: u64) {
        self.origin = origin;
    }

    /// Returns the series for a label set, which must be sorted by name and already reduced by [`Leaf::by`].
    ///
    /// # Errors
    /// There would be more series or bytes than allowed.
    pub fn series<'a>(
        &mut self,
        labels: impl Iterator<Item = (&'a str, &'a str)> + Clone,
    ) -> Result<SeriesId, EvalError> {
        self.find(series_hash(labels.clone()), &labels).or_else(|key| self.insert(key, labels.collect()))
    }

    /// The series with these labels, or else the key for it.
    fn find<'a>(
        &self,
        hash: u64,
        labels: &(impl Iterator<Item = (&'a str, &'a str)> + Clone),
    ) -> Result<SeriesId, (u64, u32)> {
        let mut key = (hash, 0);
        while let Some(&id) = self.by_hash.get(&key) {
            if self.series[id as usize].labels.is(labels.clone()) {
                return Ok(SeriesId(id));
            }
            key.1 += 1;
        }
        Err(key)
    }

    fn insert(&mut self, key: (u64, u32), labels: SeriesLabels) -> Result<SeriesId, EvalError> {
        let limit = self.limits.leaf_series_max;
        let id = u32::try_from(self.series.len()).map_err(|_| EvalError::TooManyGroups { limit })?;
        if self.series.len() >= limit {
            return Err(EvalError::TooManyGroups { limit });
        }
        self.charge(labels.joined_bytes() + SERIES_BYTES)?;
        let windows = if self.series.is_empty() { self.windows.bytes() } else { 0 };
        self.memory.grow(windows + SERIES_OVERHEAD_BYTES)?;
        self.series.push(Entry { labels, hash: key.0, cells: self.kind.cells(), is_recorded: false });
        self.by_hash.insert(key, id);
        Ok(SeriesId(id))
    }

    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), EvalError> {
        self.bytes = self.bytes.saturating_add(bytes);
        let limit = self.limits.leaf_bytes_max;
        if self.bytes > limit {
            return Err(EvalError::TooMuchState { limit });
        }
        Ok(self.memory.grow(self.memory_for(bytes))?)
    }

    /// Undoes a [`charge`](Self::charge).
    pub(super) fn release(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.memory.shrink(self.memory_for(bytes));
    }

    fn memory_for(&self, bytes: usize) -> usize {
        // Lists of samples have spare capacity, and `finish` copies those of one window.
        let keeps_samples = matches!(self.kind, Kind::Quantile(_) | Kind::Counter);
        if keeps_samples { bytes.saturating_mul(2) } else { bytes }
    }

    /// Changes the cells of a series. `change` returns the additional bytes that they use.
    #[inline]
    fn change_cells(
        &mut self,
        series: SeriesId,
        change: impl FnOnce(&mut Cells) -> usize,
    ) -> Result<(), EvalError> {
        let entry = &mut self.series[series.index()];
        if let Some(recording) = self.recording.as_mut().filter(|_| !entry.is_recorded) {
            entry.is_recorded = true;
            recording.earlier.push((series, std::mem::replace(&mut entry.cells, self.kind.cells())));
        }
        let grown = change(&mut entry.cells);
        if grown == 0 {
            return Ok(());
        }
        self.recording.iter_mut().for_each(|recording| recording.bytes += grown);
        self.charge(grown)
    }

    /// Whether some window holds a line of this timestamp (Unix ns).
    pub fn wants(&self, ts: i64) -> bool {
        self.windows.interval_near(ts, self.recent).is_some()
    }

    /// Adds a line at `ts` (Unix ns). A line outside every window is ignored. `value` is the unwrapped value, or the
    /// line length for the bytes functions. Functions that count lines ignore it.
    ///
    /// # Errors
    /// The state would exceed its size limit.
    pub fn add(&mut self, series: SeriesId, ts: i64, value: f64) -> Result<(), EvalError> {
        let Some(interval) = self.windows.interval_near(ts, self.recent) else { return Ok(()) };
        self.recent = interval;
        let sample = Placed { ts, origin: self.origin, value };
        self.change_cells(series, |cells| cells.add(interval, sample))
    }

    /// Adds a count of lines to an elementary interval, for `rate`, `count_over_time` and `absent_over_time` without
    /// `unwrap`. An interval outside every window is ignored.
    ///
    /// # Errors
    /// The state would exceed its size limit.
    ///
    /// # Panics
    /// If the leaf's function does not just count lines.
    pub fn add_count(&mut self, series: SeriesId, interval: usize, lines: u64) -> Result<(), EvalError> {
        if lines == 0 || !self.windows.is_covered(interval) {
            return Ok(());
        }
        self.change_cells(series, |cells| {
            let Cells::Count(pages) = cells else { panic!("add_count is for functions that count lines") };
            with_cell(pages, interval, |cell| cell.merge(&Count(lines)))
        })
    }

    /// Records a line that failed a stage, which fails the query if the line is in a window. If the leaf [keeps
    /// errors](Leaf::keeps_errors), add the line normally instead. `kind` is its `__error__`, and `labels` are all of
    /// its labels, sorted and including the error labels.
    pub fn add_failure<'a>(&mut self, ts: i64, kind: &str, labels: impl Iterator<Item = (&'a str, &'a str)>) {
        let Some(interval) = self.windows.interval_near(ts, self.recent) else { return };
        let interval = interval as u32;
        if self.failure.as_ref().is_some_and(|held| held.interval < interval) {
            return;
        }
        let shown: Vec<String> = labels.map(|(name, value)| format!("{name}={value:?}")).collect();
        let series = format!("{{{}}}", shown.join(", "));
        self.note(Failure { interval, series, kind: kind.to_owned() });
    }

    pub(super) fn note(&mut self, failure: Failure) {
        if self.failure.as_ref().is_none_or(|held| failure < *held) {
            self.failure = Some(failure);
        }
    }

    /// Merges another partial result of the same leaf and windows into this one.
    ///
    /// # Errors
    /// Together there are more series or bytes than allowed.
    ///
    /// # Panics
    /// If the other's windows or function differ.
    pub fn merge(&mut self, mut other: Accumulator) -> Result<(), EvalError> {
        assert_eq!(self.windows, other.windows, "partial results of different windows do not merge");
        other.failure.into_iter().for_each(|failure| self.note(failure));
        if self.series.is_empty() && self.kind == other.kind && self.limits == other.limits {
            (self.series, self.by_hash, self.bytes) = (other.series, other.by_hash, other.bytes);
            self.memory.absorb(other.memory);
            return Ok(());
        }
        drop(other.by_hash);
        let share = other.memory.bytes() / other.series.len().max(1);
        for entry in other.series {
            let found = self.find(entry.hash, &entry.labels.iter());
            let id = found.or_else(|key| self.insert(key, entry.labels))?;
            let grown = self.series[id.index()].cells.merge(&entry.cells);
            self.charge(grown)?;
            other.memory.shrink(share);
        }
        Ok(())
    }

    pub(super) fn check_failure(&mut self) -> Result<(), EvalError> {
        self.failure
            .take()
            .map_or(Ok(()), |Failure { kind, series, .. }| Err(EvalError::Pipeline { kind, series }))
    }

    /// The series, sorted by labels, with a point for each step whose window holds a line.
    ///
    /// # Errors
    /// A line that failed a stage is in a window, or there are more points than allowed.
    pub fn finish(mut self) -> Result<StepMatrix, EvalError> {
        self.check_failure()?;
        let (kind, windows, limit) = (self.kind, &self.windows, self.limits.points_max);
        if let Some(labels) = self.absent {
            return Ok(absent(labels, windows, &mut self.series));
        }
        self.series.sort_by(|a, b| a.labels.cmp(&b.labels));
        let mut matrix = StepMatrix::default();
        let mut held = 0;
        let share = self.memory.bytes() / self.series.len().max(1);
        for mut entry in self.series {
            let mut points = entry.cells.points(kind, windows);
            points.shrink_to_fit();
            self.memory.grow(
                points.len() * POINT_BYTES + entry.labels.joined_bytes() + 2 * size_of::<StepSeries>(),
            )?;
            self.memory.shrink(share);
            held += points.len();
            if held > limit {
                return Err(EvalError::TooManyPoints { limit });
            }
            if !points.is_empty() {
                matrix.series.push(StepSeries { labels: entry.labels, points });
            }
        }
        Ok(matrix)
    }
}

/// A 1 at each step whose window holds no line of any series.
fn absent(labels: SeriesLabels, windows: &Windows, series: &mut [Entry]) -> StepMatrix {
    let mut filled = vec![false; windows.spans().len()];
    for entry in series {
        let points = entry.cells.points(Kind::Count { per_second: false }, windows);
        points.iter().for_each(|&(step, _)| filled[step as usize] = true);
    }
    let steps = filled.iter().zip(0u32..).filter(|(filled, _)| !**filled);
    let points: Vec<_> = steps.map(|(_, step)| (step, 1.0)).collect();
    let series = if points.is_empty() { Vec::new() } else { vec![StepSeries { labels, points }] };
    StepMatrix { series }
}

#[cfg(test)]
pub(super) mod tests;
