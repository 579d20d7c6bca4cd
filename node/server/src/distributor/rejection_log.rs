//! Decides which streams with rejected lines are logged, so that one noisy host does not hide the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grapevine_ingest::push::labeling::host::host_label;
use grapevine_ingest::push::labeling::stream_cache::NamedStream;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Each source is logged once in this period for each reason.
const PERIOD: Duration = Duration::from_secs(60);
/// This many sources are logged without delay in each period. A higher value names a large fleet sooner, in longer bursts.
const BURST_SOURCES: usize = 20;

/// The sources that were logged in the current period. A source is a host, or a stream that names no host.
#[derive(Debug, Default)]
pub(super) struct RejectionLog {
    period_end: Option<Instant>,
    /// The hashes of the sources, by reason and by whether they are hosts. One sender can have any number of streams
    /// without a host, which must not use up the burst of the hosts.
    logged: BTreeMap<(&'static str, bool), BTreeSet<u64>>,
}

impl RejectionLog {
    /// Whether to log a stream now. After the burst, `allow_more` limits the rate of new sources.
    pub(super) fn is_due(
        &mut self,
        now: Instant,
        tenant: &str,
        reason: &'static str,
        stream: &NamedStream,
        allow_more: impl FnOnce() -> bool,
    ) -> bool {
        if self.period_end.is_none_or(|end| now >= end) {
            self.period_end = Some(now + PERIOD);
            self.logged.clear();
        }

        let host = host_of(stream);
        let source = host.map_or(stream.id.0 as u64, |host| {
            let names = [tenant, stream.labels.get("site").unwrap_or_default(), host];
            names.iter().fold(0, |hash, name| xxh3_64_with_seed(name.as_bytes(), hash))
        });

        let logged = self.logged.entry((reason, host.is_some())).or_default();
        !logged.contains(&source) && (logged.len() < BURST_SOURCES || allow_more()) && logged.insert(source)
    }
}

pub(super) fn host_of(stream: &NamedStream) -> Option<&str> {
    host_label(&stream.labels).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use grapevine_ingest::push::labeling::stream_cache::Naming;

    use super::{BURST_SOURCES, Instant, PERIOD, RejectionLog};

    #[test]
    fn noisy_senders_neither_flood_the_log_nor_hide_a_host() {
        let start = Instant::now();
        let mut log = RejectionLog::default();
        let mut is_due = |now: Instant, host: &str, file: usize, allow_more: bool| {
            let labels = vec![("host".into(), host.into()), ("file".into(), file.to_string().into())];
            let stream = Naming { tenant: "t", service_name_sources: &[] }.stream(labels);
            log.is_due(now, "t", "line_too_long", &stream, || allow_more)
        };

        assert_eq!((0..100).filter(|file| is_due(start, "noisy", *file, true)).count(), 1);
        assert_eq!((0..100).filter(|file| is_due(start, "", *file, false)).count(), BURST_SOURCES);
        assert!(is_due(start, "quiet", 0, false));
        assert!(is_due(start, "", 99, true));
        assert!(is_due(start + PERIOD, "noisy", 0, false));
    }
}
