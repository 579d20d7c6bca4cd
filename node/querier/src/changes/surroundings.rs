//! The periods that a comparison reads besides the selected one and its baseline.

use grapevine_logql::ast::LogExpr;

use super::counts::{HISTORY_PERIODS_MAX, Period};

pub(super) const SECOND: i64 = 1_000_000_000;
pub(super) const MINUTE: i64 = 60 * SECOND;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

/// The history is shortened to about this many lines, but not below two periods.
pub(super) const HISTORY_LINES: u64 = 3_000_000;
/// The number of earlier days that are compared.
const DAYS_MAX: i64 = 3;
/// How far the time of a job may vary. It covers the accuracy of systemd's timers, and daylight saving time.
pub(super) const DRIFT: i64 = 65 * MINUTE;
/// How long before a change, or before the selected period, a lead can be.
pub(super) const LEAD_TIME: i64 = 10 * MINUTE;
/// A message is a first-time one if so much time before has no such line. The history includes the daily jobs of the day before.
pub(super) const HISTORY_MAX: i64 = DAY + 2 * HOUR;

/// What a comparison may read besides its two periods. The caller has checked it against the limits of queries.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// One of [`lookback_periods`].
    pub lookback: Option<Period>,
    /// How many of [`earlier_days`].
    pub days: usize,
    /// One of [`wider_queries`](super::wider_queries), in the [`lead_period`].
    pub log: Option<LogExpr>,
}

/// The choices for the history of a baseline, the longest first. That one includes the daily jobs of the day before.
pub fn lookback_periods(baseline: Period) -> [Period; 2] {
    let periods = ((DAY + 2 * HOUR) / baseline.length().max(1)).clamp(3, HISTORY_PERIODS_MAX as i64);

    [periods, 2].map(|periods| {
        let start = baseline.earlier_by(baseline.length().saturating_mul(periods)).start.max(0);
        Period { start, end: baseline.start }
    })
}

/// The periods around the same time of the earlier days, the latest first. A range of a day has no time of day.
pub fn earlier_days(selected: Period) -> Vec<Period> {
    if selected.length() >= DAY {
        return Vec::new();
    }

    let around = around(selected);
    (1..=DAYS_MAX).map(|days| around.earlier_by(days * DAY)).filter(|day| day.start >= 0).collect()
}

/// It includes the time before the period, which shows whether a source had lines before its silence.
fn around(Period { start, end }: Period) -> Period {
    let before: i64 = (end - start).max(DRIFT);

    Period {
        start: start.saturating_sub(before),
        end: end.saturating_add(DRIFT).min(start.saturating_add(DAY)),
    }
}

/// All that the search for leads may read.
pub fn lead_period(selected: Period) -> Period {
    Period { start: selected.start.saturating_sub(LEAD_TIME + HISTORY_MAX).max(0), end: selected.end }
}
