//! Tracks up to which moment each reader has read its source, so that `agent leave` knows when the backlog is gone.
//!
//! An empty backlog would not tell: a busy source never has one, and a reader that has not started has none yet.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::lag::Backlog;

/// A stream that has given no lines for this long has none left.
const STREAM_QUIET: Duration = Duration::from_secs(2);

/// The progress of all readers, by the number of their gauge.
#[derive(Debug, Default)]
pub(super) struct Progress(BTreeMap<u64, Reader>);

#[derive(Debug)]
struct Reader {
    /// Whether the source delivers its lines unasked, so that there are no samples while it is idle.
    is_stream: bool,
    /// When it was known how old the first unread line is, and that age.
    reached: Option<(Instant, Duration)>,
    /// Since when it has had no backlog.
    idle_since: Option<Instant>,
}

impl Progress {
    pub(super) fn add(&mut self, number: u64, is_stream: bool, now: Instant) {
        self.0.insert(number, Reader { is_stream, reached: None, idle_since: Some(now) });
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0.remove(&number);
    }

    pub(super) fn handle_sample(&mut self, number: u64, backlog: Option<Backlog>, now: Instant) {
        let Some(reader) = self.0.get_mut(&number) else { return };
        reader.idle_since = backlog.is_none().then_some(now);

        match backlog {
            None if !reader.is_stream => reader.reached = Some((now, Duration::ZERO)),
            // The age of journal entries is zero if the clock was set back, so only the end of the journal counts.
            Some(backlog) if reader.is_stream || backlog.bytes > 0 => {
                reader.reached = Some((now, backlog.age))
            }
            _ => {}
        }
    }

    /// The time since the moment up to which all sources are read, or `None` if a reader has not come that far yet.
    pub(super) fn delay(&self, now: Instant) -> Option<Duration> {
        let delay = |reader: &Reader| match reader.idle_since {
            Some(since) if reader.is_stream && now >= since + STREAM_QUIET => Some(Duration::ZERO),
            _ => reader.reached.map(|(sampled, age)| age.saturating_add(now - sampled)),
        };

        self.0.values().try_fold(Duration::ZERO, |longest, reader| Some(longest.max(delay(reader)?)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{Backlog, Progress};

    #[test]
    fn a_reader_is_only_as_far_as_its_samples_prove() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let behind = |bytes: u64, age: u64| {
            Some(Backlog { bytes, age: Duration::from_secs(age), ..Backlog::default() })
        };

        // The samples are a second apart, and the delay is that at second 3.
        for (is_stream, samples, expected) in [
            (false, vec![], None),
            (false, vec![None], Some(3)),
            (false, vec![None, behind(10, 60)], Some(62)),
            (false, vec![None, behind(0, 0), behind(0, 0)], Some(3)),
            (true, vec![], Some(0)),
            (true, vec![behind(0, 60)], Some(63)),
            (true, vec![None, behind(0, 60), None], Some(62)),
            (true, vec![behind(0, 60), None], Some(0)),
        ] {
            let mut progress = Progress::default();
            progress.add(1, is_stream, start);
            (0..).zip(&samples).for_each(|(second, sample)| progress.handle_sample(1, *sample, at(second)));

            assert_eq!(
                progress.delay(at(3)).map(|delay| delay.as_secs()),
                expected,
                "{is_stream} {samples:?}"
            );
        }
    }
}
