//! Tells a host's clock that has fallen behind from a report that has waited, for example while the node was paused.
//!
//! Both make the time in a report seem old. A clock is behind by the same amount in the next report, and a delay is not.

use grapevine_pipeline::host_protocol::REPORT_INTERVAL;

use super::findings::CLOCK_SKEW_MAX;

/// Two measurements of one clock differ by at most this many seconds. Reports that have waited together differ by their interval.
const TOLERANCE: u64 = REPORT_INTERVAL.as_secs() / 2;

/// The measurement that awaits a second one.
#[derive(Debug, Default)]
pub(super) struct SkewFilter {
    /// The skew, and when it was measured, in seconds.
    unconfirmed: Option<(i64, i64)>,
}

impl SkewFilter {
    /// Returns the skew to record. `known` is the recorded one, if the same process has reported before.
    pub(super) fn on_report(&mut self, measured: i64, known: Option<i64>, now: i64) -> i64 {
        let earlier = self.unconfirmed.take();
        let is_behind = |skew: i64| skew < -CLOCK_SKEW_MAX;
        let is_confirmed = earlier
            .is_some_and(|(skew, at)| skew.abs_diff(measured) < TOLERANCE && at.abs_diff(now) >= TOLERANCE);

        match known {
            Some(known)
                if is_behind(measured)
                    && !is_behind(known)
                    && !is_confirmed
                    && !injected::is("counts-delay-as-skew") =>
            {
                self.unconfirmed = Some((measured, now));
                known
            }
            _ => measured,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SkewFilter;

    /// The recorded skew after each report, which is given as the time in it and the time of its arrival.
    fn recorded(reports: &[(i64, i64)]) -> Vec<i64> {
        let mut filter = SkewFilter::default();
        let mut skews: Vec<i64> = Vec::new();

        for (sent, now) in reports {
            skews.push(filter.on_report(sent - now, skews.last().copied(), *now));
        }
        skews
    }

    #[test]
    fn reports_that_have_waited_for_the_node_show_no_skew() {
        assert_eq!(recorded(&[(0, 0), (30, 330), (30, 330), (60, 330), (90, 331), (360, 360)]), [0; 6]);
        assert_eq!(recorded(&[(0, 0), (30, 330), (360, 360), (390, 690)]), [0; 4]);
    }

    #[test]
    fn a_clock_that_is_set_back_shows_in_the_second_report_and_all_other_changes_at_once() {
        assert_eq!(recorded(&[(0, 0), (-270, 30), (-240, 61), (90, 90), (420, 120)]), [0, 0, -301, 0, 300]);
        assert_eq!(recorded(&[(-300, 0), (-570, 30)]), [-300, -600]);
    }
}
