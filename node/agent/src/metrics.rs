//! The agent's metrics in the Prometheus text format, under Promtail's names.
//!
//! No library is used, for two reasons. A configuration can define metrics whose series expire when idle. And the
//! library that the node uses writes OpenMetrics, which requires every counter name to end in `_total`.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::sync::{Arc, Mutex, MutexGuard};

use grapevine_logql::quote::quote;
use grapevine_pipeline::labels::Labels;
use grapevine_pipeline::loss::{Loss, Warnings};
use grapevine_pipeline::stages::recorder::{BUCKETS, Change, Kind, Named, Recorder};

use crate::host::health::Health;

/// A built-in metric.
#[derive(Debug)]
pub struct Known {
    name: &'static str,
    kind: Kind,
    labels: &'static [&'static str],
    help: &'static str,
}

impl Known {
    /// The names of the labels that its series can have.
    pub fn labels(&self) -> &'static [&'static str] {
        self.labels
    }
}

macro_rules! known {
    ($($name:ident = $kind:ident $text:literal [$($label:ident),*] $help:literal;)*) => {
        $(
            #[doc = $help]
            pub const $name: Known =
                Known { name: $text, kind: Kind::$kind, labels: &[$(stringify!($label)),*], help: $help };
        )*

        /// All built-in metrics, for the metrics reference.
        pub const ALL: &[Known] = &[$($name),*];
    };
}

known! {
    READ_BYTES = Gauge "promtail_read_bytes_total" [path] "Number of bytes read from the file.";
    READ_LINES = Counter "promtail_read_lines_total" [path] "Number of lines read from the file.";
    FILE_BYTES = Gauge "promtail_file_bytes_total" [path] "Size of the file in bytes.";
    FILES_ACTIVE = Gauge "promtail_files_active_total" [job] "Number of files being read.";
    TARGETS_ACTIVE = Gauge "promtail_targets_active_total" [job] "Number of active targets.";
    ENCODED_BYTES = Counter "promtail_encoded_bytes_total" [host] "Number of bytes encoded for sending.";
    SENT_BYTES = Counter "promtail_sent_bytes_total" [host] "Number of bytes that the server accepted.";
    SENT_ENTRIES = Counter "promtail_sent_entries_total" [host] "Number of entries that the server accepted.";
    DROPPED_BYTES = Counter "promtail_dropped_bytes_total" [host, tenant]
        "Number of bytes dropped because the server permanently rejected them.";
    DROPPED_ENTRIES = Counter "promtail_dropped_entries_total" [host, tenant, reason]
        "Number of entries dropped because the server permanently rejected them.";
    BATCH_RETRIES = Counter "promtail_batch_retries_total" [host, tenant] "Number of times that sending a batch was retried.";
    REQUEST_DURATION = Histogram "promtail_request_duration_seconds" [status_code, host] "Duration of push requests in seconds.";
    DROPPED_LINES = Counter "logentry_dropped_lines_total" [reason] "Number of lines dropped by pipeline stages.";
    OLDEST_UNSENT = Gauge "promtail_oldest_unsent_seconds" [host]
        "Age in seconds of the oldest line that was read but not yet acknowledged.";
    SYSLOG_ENTRIES = Counter "promtail_syslog_target_entries_total" [] "Number of syslog messages received.";
    SYSLOG_ERRORS = Counter "promtail_syslog_target_parsing_errors_total" []
        "Number of syslog messages that could not be parsed.";
    SYSLOG_EMPTY = Counter "promtail_syslog_empty_messages_total" [] "Number of empty syslog messages received.";
    JOURNAL_LINES = Counter "promtail_journal_target_lines_total" [] "Number of journal entries read.";
    JOURNAL_ERRORS = Counter "promtail_journal_target_parsing_errors_total" [error] "Number of journal entries skipped.";
    DOCKER_ENTRIES = Counter "promtail_docker_target_entries_total" [] "Number of container log lines read.";
    DOCKER_ERRORS = Counter "promtail_docker_target_parsing_errors_total" []
        "Number of container log lines that could not be parsed.";
    INPUT_LOSSES = Counter "grapevine_input_losses_total" [effect, reason]
        "Number of times that input was dropped or altered, by effect and reason.";
    FILE_LOSSES = Counter "grapevine_agent_file_losses_total" [path, reason]
        "Number of unread lines of a log that were lost. If their number is unknown, each file counts once.";
    CLOCK_OFFSET = Gauge "grapevine_agent_clock_offset_seconds" [host]
        "Seconds by which this host's clock is ahead of the server's, or 0 if they agree within 5 seconds.";
    BUFFER_BYTES = Gauge "grapevine_agent_buffer_bytes" [host] "Disk space of the batches that are not delivered yet.";
    HUNG_SHARES = Gauge "grapevine_agent_unresponsive_mounts" [] "Number of network file systems that do not respond.";
    RELOADS = Counter "promtail_config_reload_success_total" [] "Number of successful reloads of the configuration.";
    RELOAD_FAILURES = Counter "promtail_config_reload_fail_total" [] "Number of failed reloads of the configuration.";
    BUILD_INFO = Gauge "promtail_build_info" [version] "The agent's version, in the `version` label.";
}

#[derive(Debug)]
struct Series {
    value: f64,
    /// For a histogram, the cumulative count of each bucket. `count` is the total.
    counts: Vec<u64>,
    count: u64,
    changed: i64,
}

#[derive(Debug)]
struct Family {
    kind: Kind,
    help: String,
    buckets: Vec<f64>,
    idle: i64,
    series: BTreeMap<String, Series>,
}

/// All metrics of an agent. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    families: Arc<Mutex<BTreeMap<String, Family>>>,
    warnings: Warnings,
    pub(crate) health: Health,
}

impl Metrics {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Family>> {
        self.families.lock().expect("no one panics with the metrics locked")
    }

    /// Adds to one of the agent's own metrics.
    pub fn add(&self, known: &Known, labels: &[(&str, &str)], value: f64) {
        self.change_known(known, labels, Change::Add(value));
    }

    /// Counts `count` cases of dropped or altered input and logs a rate-limited warning. `source` names the file or
    /// sender, and `detail` is added to the warning unless it is empty.
    pub fn report(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display) {
        self.add(&INPUT_LOSSES, &[("effect", loss.effect.name()), ("reason", loss.reason)], count as f64);
        self.health.handle_loss(loss, source, count);
        self.warnings.warn(loss, source, count, detail);
    }

    /// Sets one of the agent's own metrics.
    pub fn set(&self, known: &Known, labels: &[(&str, &str)], value: f64) {
        self.change_known(known, labels, Change::Set(value));
    }

    /// Counts a value in one of the agent's own histograms.
    pub fn observe(&self, known: &Known, labels: &[(&str, &str)], value: f64) {
        self.change_known(known, labels, Change::Observe(value));
    }

    /// Removes a series.
    pub fn remove(&self, known: &Known, labels: &[(&str, &str)]) {
        if let Some(family) = self.lock().get_mut(known.name) {
            family.series.remove(&written(labels.iter().copied()));
        }
    }

    fn change_known(&self, known: &Known, labels: &[(&str, &str)], change: Change) {
        // The metrics reference lists the declared labels, so the tests check that no others are used.
        #[cfg(test)]
        assert!(labels.iter().all(|(name, _)| known.labels.contains(name)), "{}: {labels:?}", known.name);
        let mut families = self.lock();
        if !families.contains_key(known.name) {
            let (help, buckets) = (known.help.to_owned(), BUCKETS.to_vec());
            let family = Family { kind: known.kind, help, buckets, idle: i64::MAX, series: BTreeMap::new() };
            families.insert(known.name.to_owned(), family);
        }
        if let Some(family) = families.get_mut(known.name) {
            family.change(written(labels.iter().copied()), change, 0);
        }
    }

    /// The value of a series, for tests and endpoints. For a histogram, this is the sum.
    pub fn value(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        let families = self.lock();
        families.get(name)?.series.get(&written(labels.iter().copied())).map(|series| series.value)
    }

    /// The labels, as they are rendered, and the value of each series of a counter.
    pub(crate) fn series(&self, known: &Known) -> Vec<(String, f64)> {
        let families = self.lock();
        let series = families.get(known.name).into_iter().flat_map(|family| &family.series);
        series.map(|(labels, series)| (labels.clone(), series.value)).collect()
    }

    /// The sum of all series of a counter.
    pub(crate) fn total(&self, known: &Known) -> f64 {
        self.series(known).iter().map(|(_, value)| value).sum()
    }

    /// Renders all metrics in the Prometheus text format, and removes series that are idle at `now` (in nanoseconds).
    pub fn render(&self, now: i64) -> String {
        let mut out = String::new();
        for (name, family) in self.lock().iter_mut() {
            let idle = family.idle;
            family.series.retain(|_, series| now.saturating_sub(series.changed) < idle);
            if family.series.is_empty() {
                continue;
            }
            let kind = match family.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram => "histogram",
            };
            let help = family.help.replace('\\', "\\\\").replace('\n', "\\n");
            // Writing to a String cannot fail, here and below.
            let _ = write!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
            for (labels, series) in &family.series {
                family.write(&mut out, name, labels, series);
            }
        }
        out
    }
}

impl Recorder for Metrics {
    fn record_loss(&self, loss: &Loss, source: &str, detail: &dyn Display) {
        self.report(loss, source, 1, detail);
    }

    fn record_drop(&self, reason: &str) {
        self.add(&DROPPED_LINES, &[("reason", reason)], 1.0);
    }

    fn record_metric(&self, named: &Named, labels: &Labels, change: Change, now: i64) {
        let mut families = self.lock();
        if !families.contains_key(&named.name) {
            let (help, buckets) = (named.help.clone(), named.buckets.clone());
            let family =
                Family { kind: named.kind, help, buckets, idle: named.idle, series: BTreeMap::new() };
            families.insert(named.name.clone(), family);
        }

        if let Some(family) = families.get_mut(&named.name) {
            let visible = labels.iter().filter(|(name, _)| !name.starts_with("__"));
            family.change(written(visible.map(|(name, value)| (name.as_str(), value.as_str()))), change, now);
        }
    }
}

impl Family {
    fn change(&mut self, labels: String, change: Change, now: i64) {
        let buckets = self.buckets.len();
        let new = || Series { value: 0.0, counts: vec![0; buckets], count: 0, changed: now };
        let series = self.series.entry(labels).or_insert_with(new);
        series.changed = now;
        match change {
            Change::Add(value) => series.value += value,
            Change::Set(value) => series.value = value,
            Change::Observe(value) => {
                series.value += value;
                series.count += 1;
                for (bound, count) in self.buckets.iter().zip(&mut series.counts) {
                    *count += u64::from(value <= *bound);
                }
            }
        }
    }

    fn write(&self, out: &mut String, name: &str, labels: &str, series: &Series) {
        let braces = |inner: &str| if inner.is_empty() { String::new() } else { format!("{{{inner}}}") };
        if self.kind != Kind::Histogram {
            let _ = writeln!(out, "{name}{} {}", braces(labels), series.value);
            return;
        }
        let comma = if labels.is_empty() { "" } else { "," };
        for (bound, count) in self.buckets.iter().zip(&series.counts) {
            let _ = writeln!(out, "{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {count}");
        }
        let _ = writeln!(out, "{name}_bucket{{{labels}{comma}le=\"+Inf\"}} {}", series.count);
        let _ = writeln!(out, "{name}_sum{} {}", braces(labels), series.value);
        let _ = writeln!(out, "{name}_count{} {}", braces(labels), series.count);
    }
}

/// Formats labels as they appear between the braces.
fn written<'l>(labels: impl Iterator<Item = (&'l str, &'l str)>) -> String {
    let mut out = String::new();
    for (name, value) in labels {
        let _ = write!(out, "{}{name}={}", if out.is_empty() { "" } else { "," }, quote(value));
    }
    out
}

#[cfg(test)]
mod tests {
    use grapevine_pipeline::labels::Labels;
    use grapevine_pipeline::loss::{Effect, Loss};
    use grapevine_pipeline::stages::recorder::{Change, Kind, Named, Recorder};

    use super::{Metrics, SENT_ENTRIES};

    #[test]
    fn metrics_are_written_as_prometheus_reads_them() {
        let metrics = Metrics::default();
        metrics.add(&SENT_ENTRIES, &[("host", "a")], 2.0);
        metrics.add(&SENT_ENTRIES, &[("host", "a")], 1.0);
        let expected = "# HELP promtail_sent_entries_total Number of entries that the server accepted.\n\
                        # TYPE promtail_sent_entries_total counter\n\
                        promtail_sent_entries_total{host=\"a\"} 3\n";
        assert_eq!(metrics.render(0), expected);
    }

    #[test]
    fn a_histogram_counts_up_to_its_bounds_and_ends_when_idle() {
        let metrics = Metrics::default();
        let named = Named {
            name: "h".into(),
            help: "x\ny".into(),
            kind: Kind::Histogram,
            buckets: vec![1.0, 2.5],
            idle: 10,
        };
        let labels = Labels::from([("a".into(), "b".into()), ("__internal".into(), "c".into())]);
        for value in [1.0, 2.0, 9.0] {
            metrics.record_metric(&named, &labels, Change::Observe(value), 5);
        }
        let expected = "# HELP h x\\ny\n# TYPE h histogram\n\
                        h_bucket{a=\"b\",le=\"1\"} 1\nh_bucket{a=\"b\",le=\"2.5\"} 2\nh_bucket{a=\"b\",le=\"+Inf\"} 3\n\
                        h_sum{a=\"b\"} 12\nh_count{a=\"b\"} 3\n";
        assert_eq!(metrics.render(14), expected);
        assert_eq!(metrics.render(15), "");
    }

    #[test]
    fn every_case_is_counted_even_if_it_is_not_logged() {
        let loss = Loss { effect: Effect::Dropped, reason: "too_long", message: "dropped a long line" };
        let metrics = Metrics::default();
        metrics.report(&loss, "a.log", 2, &"");
        metrics.report(&loss, "a.log", 1, &"");
        let labels = [("effect", "dropped"), ("reason", "too_long")];
        assert_eq!(metrics.value("grapevine_input_losses_total", &labels), Some(3.0));
    }
}
