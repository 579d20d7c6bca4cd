//! Chooses the order of day, month and year in dates such as `24/12/26`, which can be read in several ways.

use super::timeline::DAY_NS;

/// A reading is clearly better than another if it is so many times closer.
const CLEARLY: u64 = 8;
/// A line that is closer to the one before it confirms their order. In a wrong one, the next day is a month or a year away.
const STEP_MAX_NS: u64 = 20 * DAY_NS.unsigned_abs();

/// The time of a date in each order, if it is possible. The first order is that of the layout.
pub(super) type Readings = [Option<i64>; 3];

/// The year, the month and the day in each order, given those of the layout. Only a year of two digits can change its place.
pub(super) fn alternatives(
    short_year: Option<i64>,
    month: i64,
    day: i64,
) -> [Option<(Option<i64>, i64, i64)>; 3] {
    match short_year {
        Some(first) => {
            [(Some(first), month, day), (Some(day), month, first), (Some(day), first, month)].map(Some)
        }
        None => [Some((None, month, day)), Some((None, day, month)), None],
    }
}

/// What the order of a layout is worth if nothing else decides.
#[derive(Clone, Copy, Debug)]
pub(super) enum Usual {
    Assumed,
    /// It is a guess if another reading is closer to the file's time.
    Likely,
    /// It is a guess if there is another reading.
    Unknown,
}

/// What the dates of one file have shown about their order.
#[derive(Clone, Debug, Default)]
pub(super) struct DateOrder {
    /// The order that an earlier pass over the whole file has found.
    fixed: Option<usize>,
    /// The order of the previous date.
    current: Option<usize>,
    /// The readings of the previous date, in the orders in which all dates were possible.
    last: Option<Readings>,
    /// For each order, the sum of the steps between lines.
    travel: [u64; 3],
    is_guess: bool,
}

impl DateOrder {
    /// Returns the order for the next date of a file that was last written at `written`.
    pub(super) fn choose(
        &mut self,
        readings: Readings,
        usual: Usual,
        previous: Option<i64>,
        written: i64,
    ) -> Option<usize> {
        readings.iter().flatten().next()?;
        self.record(readings);

        let is_near = |order: usize, to: i64, distance: u64| {
            readings[order].is_some_and(|time| time.abs_diff(to) < distance)
        };
        let current = self.current.filter(|order| readings[*order].is_some());
        let order = self
            .fixed
            .filter(|order| readings[*order].is_some())
            .or_else(|| {
                current.filter(|order| previous.is_some_and(|time| is_near(*order, time, STEP_MAX_NS)))
            })
            .or_else(|| (0..3).find(|order| is_near(*order, written, DAY_NS.unsigned_abs())))
            .or(current)
            .or_else(|| clearly_least(distances(readings, written), readings));

        let first = readings.iter().position(Option::is_some);
        self.is_guess |= order.is_none()
            && match usual {
                Usual::Assumed => false,
                Usual::Likely => least(distances(readings, written)) != first,
                Usual::Unknown => true,
            };
        self.current = order.or(first);
        self.current
    }

    fn record(&mut self, readings: Readings) {
        let last = self.last.get_or_insert(readings);

        for order in 0..3 {
            let step = last[order].zip(readings[order]).map_or(0, |(last, time)| last.abs_diff(time));
            self.travel[order] = self.travel[order].saturating_add(step);
            last[order] = last[order].and(readings[order]);
        }
    }

    /// Whether there was a date that can be read in several ways.
    pub(super) fn is_needed(&self) -> bool {
        self.last.is_some()
    }

    /// Whether the order of a date was a guess.
    pub(super) fn is_guess(&self) -> bool {
        self.is_guess
    }

    /// The state for reading a file again, after all of its dates were seen.
    pub(super) fn for_second_pass(&self, written: i64) -> DateOrder {
        let last = self.last.unwrap_or_default();
        let travel =
            [0, 1, 2].map(|order| last[order].map(|_| self.travel[order].max(DAY_NS.unsigned_abs())));
        let fixed = (0..3)
            .find(|order| last[*order].is_some_and(|time| time.abs_diff(written) < DAY_NS.unsigned_abs()))
            .or_else(|| clearly_least(travel, [Some(0), Some(1), Some(2)]))
            .or_else(|| clearly_least(distances(last, written), last));

        DateOrder { fixed, ..DateOrder::default() }
    }
}

fn distances(readings: Readings, written: i64) -> [Option<u64>; 3] {
    readings.map(|time| Some(time?.abs_diff(written)))
}

fn least(values: [Option<u64>; 3]) -> Option<usize> {
    (0..3).filter(|order| values[*order].is_some()).min_by_key(|order| values[*order])
}

/// The order whose value is far below those of all orders with another reading.
fn clearly_least(values: [Option<u64>; 3], readings: Readings) -> Option<usize> {
    let best = least(values)?;
    let limit = values[best]?.saturating_mul(CLEARLY);

    (0..3)
        .all(|order| readings[order] == readings[best] || values[order].is_none_or(|value| value > limit))
        .then_some(best)
}
