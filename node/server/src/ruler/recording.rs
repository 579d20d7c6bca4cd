//! Stores the results of recording rules as streams of the tenant, and queues them for remote write if it is
//! configured.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_ruler::Labels;
use grapevine_ruler::evaluate::{Phase, Sample};
use grapevine_ruler::facts::What;
use grapevine_ruler::group::{Group, Rule};
use grapevine_ruler::recorded::{LABEL, SERVICE, line};
use grapevine_ruler::state::GroupState;

use super::Ruler;
use super::identity::recorded_key;
use super::remote_write::queue::Series;
use crate::metadata::rules::kept::Name;

/// A sample to be recorded.
#[derive(Clone, Debug)]
pub(super) struct Recorded {
    /// The series' name.
    name: String,
    /// Its labels.
    labels: Labels,
    value: f64,
}

impl Recorded {
    pub(super) fn new(group: &Group, rule: &Rule, sample: Sample) -> Self {
        let mut labels = sample.labels;
        labels.extend(
            group.labels.iter().chain(&rule.labels).map(|(name, value)| (name.clone(), value.clone())),
        );
        labels.remove("__name__");
        labels.retain(|_, value| !value.is_empty());
        Recorded { name: rule.record.clone(), labels, value: sample.value }
    }

    /// The series, with its name among the labels.
    pub(super) fn series(&self) -> Labels {
        let mut labels = self.labels.clone();
        labels.insert("__name__".into(), self.name.clone());
        labels
    }

    fn stream(&self, at: i64) -> StreamLines {
        let name = (LABEL.to_owned(), self.name.clone());
        let text = line(self.value).into_bytes();
        let mut labels = self.labels.clone();
        labels.entry("service_name".into()).or_insert_with(|| SERVICE.into());
        StreamLines {
            labels: labels.into_iter().chain([name]).collect(),
            lines: vec![Line { timestamp: at, text, metadata: Vec::new() }],
        }
    }
}

impl Ruler {
    /// Stores the samples that a rule recorded at the time `at` (ns).
    pub(super) async fn record(&self, name: &Name, samples: Vec<Recorded>, at: i64) {
        if samples.is_empty() {
            return;
        }
        if self.remote.is_some() {
            let all = samples.iter().map(|sample| Series::new(sample.series(), sample.value, at));
            self.queue_remote_write(name, all.collect()).await;
        }
        let streams = samples.iter().map(|sample| sample.stream(at)).collect();
        let taken = self.parts.distributor.ingest_recorded(name.tenant.clone(), streams).await;
        if let Err(error) = taken {
            let group = format!("{};{}", name.namespace, name.group);
            tracing::warn!(group, error = error.to_string(), "failed to store recorded series");
        }
    }

    /// Queues the `ALERTS` series of a group for remote write, with staleness markers for those that have ended since
    /// `before`.
    pub(super) async fn record_alerts(&self, name: &Name, before: &GroupState, state: &GroupState, at: i64) {
        if self.remote.is_none() {
            return;
        }
        let now = alerts_as_series(state);
        let ended = alerts_as_series(before).into_keys().filter(|labels| !now.contains_key(labels));
        let ended: Vec<Series> = ended.map(|labels| Series::new(labels, stale(), at)).collect();
        let living = now.iter().map(|(labels, value)| Series::new(labels.clone(), *value, at));
        self.queue_remote_write(name, living.chain(ended).collect()).await;
    }

    /// Queues staleness markers for the recorded series of a group that have ended. `recorded` has the series of the
    /// rules that were just evaluated. Rules that are not in `present` were removed, and all other rules keep their
    /// previous series.
    pub(super) async fn end_series(
        &self,
        name: &Name,
        present: &BTreeSet<u64>,
        recorded: BTreeMap<u64, BTreeSet<Labels>>,
        at: i64,
    ) {
        if self.remote.is_none() {
            return;
        }
        let key = recorded_key(name);
        let before = self.parts.alerts.look(|facts| match facts.get(&key).map(|fact| &fact.what) {
            Some(What::Recorded(before)) => before.clone(),
            _ => BTreeMap::new(),
        });
        let mut after = before.clone();
        after.extend(recorded);
        after.retain(|identity, series| present.contains(identity) && !series.is_empty());
        if after == before {
            return;
        }
        let living: BTreeSet<&Labels> = after.values().flatten().collect();
        let ended: BTreeSet<&Labels> =
            before.values().flatten().filter(|series| !living.contains(series)).collect();
        let ended = ended.into_iter().map(|labels| Series::new(labels.clone(), stale(), at)).collect();
        self.queue_remote_write(name, ended).await;
        self.note(vec![(key, What::Recorded(after))]).await;
    }

    async fn queue_remote_write(&self, name: &Name, all: Vec<Series>) {
        let Some(queue) = self.remote.as_ref().filter(|_| !all.is_empty()) else { return };
        if let Err(error) = queue.add(&self.parts.env.exec, &name.tenant, all).await {
            tracing::warn!(error = format!("{error:#}"), "failed to queue recorded series for remote write");
        }
    }
}

/// Prometheus' staleness marker, a special NaN that ends a series.
fn stale() -> f64 {
    f64::from_bits(0x7ff0_0000_0000_0002)
}

/// `ALERTS` and `ALERTS_FOR_STATE`, as Prometheus writes them, with their values.
fn alerts_as_series(state: &GroupState) -> BTreeMap<Labels, f64> {
    let active = state.alerts().filter(|alert| alert.phase != Phase::Resolved);
    let both = active.flat_map(|alert| {
        let state = if alert.phase == Phase::Firing { "firing" } else { "pending" };
        let named = |name: &str, more: Option<(String, String)>| -> Labels {
            let name = ("__name__".to_owned(), name.to_owned());
            alert.labels.clone().into_iter().chain([name]).chain(more).collect()
        };
        let since = (alert.active_at / grapevine_ruler::SECOND) as f64;
        let state = ("alertstate".to_owned(), state.to_owned());
        [(named("ALERTS", Some(state)), 1.0), (named("ALERTS_FOR_STATE", None), since)]
    });
    both.collect()
}

#[cfg(test)]
mod tests {
    use super::stale;

    #[test]
    fn the_stale_marker_keeps_its_bit_pattern() {
        assert!(stale().is_nan());
        assert_eq!(stale().to_bits(), 0x7ff0_0000_0000_0002);
    }
}
