//! Stops the running turns of a scan when its query is dropped, for example after `query_timeout`.
//!
//! A turn on the blocking pool outlives the future that started it. With a slow regular expression, it could occupy its
//! thread for minutes. A cancelled turn computes wrong results, so it must not add anything to a cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use grapevine_logql::cancellation::is_cancelled;

/// The cancellation flag of one scan.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cancellation(Arc<AtomicBool>);

/// Cancels a scan when it is dropped.
pub(crate) struct CancelOnDrop(pub(crate) Cancellation);

impl Cancellation {
    /// Runs a turn, whose line filters and pipelines stop matching once the scan is cancelled.
    pub(crate) fn run<T>(&self, turn: impl FnOnce() -> T) -> T {
        let _line_filters = grapevine_storage::scan::CancellationScope::enter(self.0.clone());
        let _pipelines = grapevine_logql::cancellation::CancellationScope::enter(self.0.clone());

        turn()
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use grapevine_logql::re2::Re2;
    use grapevine_storage::scan::{LineFilter, Needle, Predicate};

    use super::{CancelOnDrop, Cancellation, is_cancelled};

    #[test]
    fn dropping_a_scan_stops_the_regular_expressions_of_its_turn_only() {
        let predicate = Predicate { negated: false, any_of: vec![Needle::Regex("a.c".to_owned())] };
        let filter = LineFilter::new(&[predicate]).unwrap();
        let regex = Re2::new("a.c").unwrap();
        let is_running = || [!is_cancelled(), filter.is_match(b"abc"), regex.is_match(b"abc")];
        let cancellation = Cancellation::default();
        let scan = CancelOnDrop(cancellation.clone());

        cancellation.run(|| {
            assert_eq!(is_running(), [true; 3]);
            drop(scan);
            assert_eq!(is_running(), [false; 3]);
        });
        assert_eq!(is_running(), [true; 3]);
    }
}
