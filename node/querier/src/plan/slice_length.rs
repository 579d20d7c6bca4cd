//! Chooses how many steps of a range query to evaluate at once.
//!
//! Short slices read blocks and overlapping windows repeatedly, and a slice that is too long is wasted work. The length
//! therefore drops sharply after a failure, and then grows until a slice uses a good part of the limits.

/// A failed slice is divided by this, unless the one before it succeeded and so shows that less is enough.
const FAILURE_DIVISOR: u32 = 16;
/// A slice is at most this many times as long as the one before it, which may have covered a quiet period.
const GROWTH_MAX: f64 = 4.0;
/// The load to aim for. The rest is headroom for a rising number of lines.
const TARGET_LOAD: f64 = 0.6;
/// The load to aim for if a slice reads almost only what the slice before it has read too.
const OVERLAP_TARGET_LOAD: f64 = 0.95;
/// The factor by which the ceiling rises with each slice that succeeds.
const CEILING_GROWTH: f64 = 1.0625;

/// The length of the next slice.
#[derive(Debug)]
pub(super) struct SliceLength {
    steps: u32,
    /// Keeps slices well below a length that failed. The load does not show the limits of other nodes.
    ceiling: f64,
    /// By how many steps the longest window reaches into the previous slice.
    overlap: f64,
    last_succeeded: bool,
}

impl SliceLength {
    /// Starts with all steps. `window` is the longest window and `step` the step, in the same unit.
    pub(super) fn new(steps: u32, window: i64, step: i64) -> Self {
        let overlap = (window as f64 / step.max(1) as f64 - 1.0).max(0.0);
        SliceLength { steps, ceiling: f64::INFINITY, overlap, last_succeeded: false }
    }

    pub(super) fn steps(&self) -> u32 {
        self.steps
    }

    /// Records that a slice of so many steps exceeded a limit.
    pub(super) fn on_failure(&mut self, steps: u32) {
        let divisor = if std::mem::take(&mut self.last_succeeded) { 2 } else { FAILURE_DIVISOR };
        self.steps = (steps / divisor).max(1);
        self.ceiling = f64::from(steps) / 2.0;
    }

    /// Records that a slice succeeded. `load` is the largest fraction of any limit that it used.
    pub(super) fn on_success(&mut self, load: f64) {
        let steps = f64::from(self.steps);
        let reread = self.overlap / (self.overlap + steps);
        let target = TARGET_LOAD + (OVERLAP_TARGET_LOAD - TARGET_LOAD) * reread;
        let wanted = steps * (target / load).min(GROWTH_MAX);
        // One more step adds little to a slice that is mostly overlap.
        let wanted = if reread > 0.5 { wanted.ceil() } else { wanted };
        self.ceiling *= CEILING_GROWTH;
        // Slices do not shrink, because a load that comes from long-lived series would stay the same.
        self.steps = self.steps.max(wanted.min(self.ceiling) as u32);
        self.last_succeeded = true;
    }
}

#[cfg(test)]
mod tests {
    use super::SliceLength;

    /// Runs a query whose slices have the load `load(first step, steps)`, of which the querying node sees the
    /// fraction `seen`. Returns the number of slices that succeeded and that failed.
    fn run(steps: u32, window: i64, seen: f64, load: impl Fn(u32, u32) -> f64) -> (u32, u32) {
        let (mut length, mut done, mut counts) = (SliceLength::new(steps, window, 1), 0, (0, 0));
        while done < steps {
            let count = length.steps().min(steps - done);
            if load(done, count) > 1.0 {
                assert!(count > 1);
                length.on_failure(count);
                counts.1 += 1;
            } else {
                length.on_success(load(done, count) * seen);
                (done, counts.0) = (done + count, counts.0 + 1);
            }
        }
        counts
    }

    #[test]
    fn a_steady_load_fails_only_at_the_start() {
        let (slices, failures) = run(10_000, 1, 1.0, |_, steps| f64::from(steps) / 100.0);
        assert!(slices < 180 && failures == 2, "{slices} {failures}");
    }

    #[test]
    fn long_windows_that_use_most_of_the_limit_are_not_read_for_each_step() {
        let (slices, failures) = run(10_000, 700, 1.0, |_, steps| f64::from(699 + steps) / 1000.0);
        assert!(slices < 80 && failures < 5, "{slices} {failures}");
    }

    #[test]
    fn a_limit_that_only_another_node_knows_is_rarely_exceeded() {
        let (slices, failures) = run(10_000, 1, 0.01, |_, steps| f64::from(steps) / 100.0);
        assert!(slices < 200 && failures * 8 < slices, "{slices} {failures}");
    }

    #[test]
    fn slices_grow_again_after_a_burst() {
        let load = |first: u32, steps: u32| (first..first + steps).filter(|at| *at < 20).count() as f64 * 0.9;
        let (slices, failures) = run(10_000, 1, 1.0, load);
        // The burst itself needs one slice for each of its steps.
        assert!(slices < 20 + 100 && failures < 6, "{slices} {failures}");
    }
}
