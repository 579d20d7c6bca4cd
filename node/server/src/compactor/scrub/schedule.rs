//! When the scrub runs and where it continues. This state machine does no I/O, and counts uptime instead of reading the
//! wall clock.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The uptime after which a node without a saved state starts its first pass.
const FIRST_PASS_AFTER: Duration = Duration::from_secs(3600);
/// How much uptime may pass before it is saved.
const SAVE_EVERY: Duration = Duration::from_secs(3600);

/// The position of a pass.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    /// The day that is being verified, in days since 1970. `None` before the first day.
    pub(crate) day: Option<i64>,
    /// The last verified pack of that day, as its hexadecimal ID.
    pub(crate) pack: Option<String>,
    /// Whether an operator requested the pass. Such a pass downloads every pack from a bucket.
    pub(crate) is_full: bool,
}

/// The content of `scrub.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    /// The number of completed scheduled passes.
    passes: u64,
    /// The uptime since the last pass started. `None` if no pass has started yet.
    since_pass: Option<Duration>,
    /// The total uptime.
    uptime: Duration,
    /// The pass in progress.
    pub(crate) cursor: Option<Cursor>,
}

impl Schedule {
    /// Counts uptime.
    pub(crate) fn advance(&mut self, elapsed: Duration) {
        self.uptime = self.uptime.saturating_add(elapsed);
        self.since_pass = self.since_pass.map(|since| since.saturating_add(elapsed));
    }

    /// Counts the uptime that the previous run did not save, so that a node that always restarts early makes progress.
    pub(crate) fn on_restart(&mut self) {
        self.advance(SAVE_EVERY / 2);
    }

    /// Whether a scheduled pass should start. An interval of zero turns them off.
    pub(crate) fn is_due(&self, interval: Duration) -> bool {
        let is_late = match self.since_pass {
            Some(since) => since >= interval,
            None => self.uptime >= interval.min(FIRST_PASS_AFTER),
        };
        is_late && self.cursor.is_none() && !interval.is_zero()
    }

    /// Starts a pass at the first day.
    pub(crate) fn start(&mut self, is_full: bool) {
        (self.since_pass, self.cursor) =
            (Some(Duration::ZERO), Some(Cursor { is_full, ..Cursor::default() }));
    }

    /// Ends the pass.
    pub(crate) fn finish(&mut self) {
        if self.cursor.take().is_some_and(|cursor| !cursor.is_full) {
            self.passes = self.passes.wrapping_add(1);
        }
    }

    /// Whether the current pass downloads a pack from a bucket whose packs are spread over `passes`.
    pub(crate) fn downloads(&self, pack: u128, passes: u32) -> bool {
        let is_its_turn = || pack % u128::from(passes) == u128::from(self.passes % u64::from(passes));
        self.cursor.as_ref().is_some_and(|cursor| cursor.is_full) || (passes > 0 && is_its_turn())
    }

    /// Whether the state differs enough from the saved one to be written.
    pub(crate) fn is_worth_saving(&self, saved: &Schedule) -> bool {
        let has_new_pass = self.passes != saved.passes || self.since_pass < saved.since_pass;
        has_new_pass || self.cursor != saved.cursor || self.uptime.saturating_sub(saved.uptime) >= SAVE_EVERY
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Schedule;

    const MINUTE: Duration = Duration::from_secs(60);
    const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

    /// The number of passes in 30 days of uptime, for a node that restarts every `minutes`.
    fn passes(minutes: u32) -> u64 {
        let mut saved = Schedule::default();
        for _ in 0..30 * 24 * 60 / minutes {
            saved.on_restart();
            let mut schedule = saved.clone();
            for _ in 0..minutes {
                schedule.advance(MINUTE);
                if schedule.is_due(WEEK) {
                    schedule.start(false);
                    schedule.finish();
                }
                if schedule.is_worth_saving(&saved) {
                    saved = schedule.clone();
                }
            }
        }
        saved.passes
    }

    #[test]
    fn a_node_scrubs_about_once_per_interval_however_often_it_restarts() {
        assert_eq!([30 * 24 * 60, 24 * 60, 30].map(passes), [5; 3]);
    }

    #[test]
    fn each_pack_of_a_bucket_is_downloaded_once_in_the_configured_number_of_passes() {
        let (mut schedule, mut downloads) = (Schedule::default(), [0; 100]);
        for _ in 0..12 {
            schedule.start(false);
            (0..100).for_each(|pack| downloads[pack] += u32::from(schedule.downloads(pack as u128, 12)));
            assert!(!schedule.downloads(0, 0));
            schedule.finish();
        }
        assert_eq!(downloads, [1; 100]);
        schedule.start(true);
        assert!(
            schedule.downloads(5, 12) && schedule.downloads(5, 0),
            "a requested pass downloads everything"
        );
    }
}
