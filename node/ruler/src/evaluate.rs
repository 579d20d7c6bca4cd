//! The alert state machine: turns the samples of a rule's expression into alerts, as Prometheus does.
//!
//! An alert is pending from its first sample, and fires once it has had samples for the duration of `for`. It is
//! resolved when its sample disappears, or `keep_firing_for` later. A resolved alert is kept for a while, so that its
//! resolution can be sent to the receivers.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use grapevine_logql::template::{Data, Template};

use crate::group::{Group, Rule};
use crate::recorded::LABEL;
use crate::{Labels, SECOND, cut, fingerprint};

/// How long a resolved alert is remembered, ns.
pub const RESOLVED_FOR: i64 = 15 * 60 * SECOND;
/// How long a late alert fires, ns. It is long enough for receivers that group and delay notifications.
pub const LATE_FIRES_FOR: i64 = 30 * 60 * SECOND;
/// The maximum number of alerts of one rule, unless its group sets a `limit`. More indicate a mistake in the rule.
pub const ALERTS_MAX: usize = 10_000;
/// The maximum size of an expanded label or annotation, in bytes.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// The state of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Phase {
    /// The condition holds, but not yet for the duration of `for`.
    Pending,
    /// The alert is firing.
    Firing,
    /// The alert has stopped firing.
    Resolved,
}

/// A log line that is attached to an alert.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Line {
    /// Its time, ns.
    pub at: i64,
    /// Its text.
    pub text: String,
}

/// The log lines that are attached to an alert, and the query that finds more of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Proof {
    /// The log query; empty if no lines were looked up.
    pub query: String,
    /// The start of the query's time range, inclusive, ns.
    pub from: i64,
    /// The end of the query's time range, exclusive, ns.
    pub to: i64,
    /// The most recent matching lines, oldest first.
    pub lines: Vec<Line>,
}

/// An alert: the state of a rule for one label set.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct Alert {
    /// The labels that identify the alert, including `alertname`.
    pub labels: Labels,
    /// The expanded annotations.
    pub annotations: Labels,
    /// The value of the last sample.
    pub value: f64,
    /// Its state.
    pub phase: Phase,
    /// When the condition began to hold, ns.
    pub active_at: i64,
    /// When it began to fire, ns; 0 if it has not.
    pub fired_at: i64,
    /// When it was resolved, ns; 0 if it was not.
    pub resolved_at: i64,
    /// Since when `keep_firing_for` has kept it firing without a sample, ns; 0 if it has a sample.
    pub kept_since: i64,
    /// For a late alert, the time of the evaluation that discovered it, ns; 0 for other alerts.
    pub late_at: i64,
    /// The labels of the sample itself, which are used to find the alert's lines.
    pub series: Labels,
    /// The attached log lines.
    pub proof: Proof,
}

/// The result of an expression for one label set.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The labels.
    pub labels: Labels,
    /// The value.
    pub value: f64,
}

/// Why the result of an evaluation was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Two samples map to the same alert labels.
    #[error("vector contains metrics with the same labelset after applying alert labels")]
    Twice,
    /// There are more alerts than the group allows; all of them are dropped, as in Prometheus.
    #[error("exceeded limit of {limit} with {alerts} alerts")]
    TooMany {
        /// The maximum number of alerts.
        limit: usize,
        /// The actual number of alerts.
        alerts: usize,
    },
}

/// Alerts of one rule by their labels.
pub type Alerts = BTreeMap<Labels, Alert>;

/// The circumstances of an evaluation.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The value of `$externalURL` in templates.
    pub external_url: &'a str,
    /// The value of `$externalLabels` in templates.
    pub external_labels: &'a Labels,
    /// Whether samples may be missing. Alerts without a sample then stay as they are.
    pub is_partial: bool,
    /// A label and some of its values. The result is partial for the series that have one of them.
    pub partial_for: Option<(&'a str, &'a BTreeSet<String>)>,
}

impl<'a> Context<'a> {
    /// For a complete result.
    pub fn new(external_url: &'a str, external_labels: &'a Labels) -> Self {
        Context { external_url, external_labels, is_partial: false, partial_for: None }
    }

    /// Whether the sample of an alert may be missing.
    fn may_miss(&self, alert: &Alert) -> bool {
        self.is_partial
            || self.partial_for.is_some_and(|(label, values)| {
                alert.series.get(label).is_some_and(|value| values.contains(value))
            })
    }
}

/// Updates a rule's alerts with the samples of its evaluation at the time `at` (ns). `external_url` is the value of
/// `$externalURL` in templates.
///
/// # Errors
/// [`Refused`]. The alerts are then unchanged, or cleared if there are too many.
pub fn evaluate(
    rule: (&Group, &Rule),
    alerts: &mut Alerts,
    samples: Vec<Sample>,
    at: i64,
    external_url: &str,
) -> Result<(), Refused> {
    evaluate_in(rule, alerts, samples, at, Context::new(external_url, &Labels::new()))
}

/// Like [`evaluate`], with external labels and for results that may be partial.
///
/// # Errors
/// As [`evaluate`].
pub fn evaluate_in(
    (group, rule): (&Group, &Rule),
    alerts: &mut Alerts,
    samples: Vec<Sample>,
    at: i64,
    context: Context<'_>,
) -> Result<(), Refused> {
    let mut active: Alerts = BTreeMap::new();
    for sample in samples {
        let alert = alert(group, rule, sample, at, context);
        match active.entry(alert.labels.clone()) {
            Entry::Occupied(_) => return Err(Refused::Twice),
            Entry::Vacant(place) => {
                place.insert(alert);
            }
        }
    }
    alerts.retain(|labels, alert| {
        let seen = active.contains_key(labels);
        match alert.phase {
            Phase::Pending => seen || context.may_miss(alert),
            Phase::Resolved => !seen && at.abs_diff(alert.resolved_at) <= RESOLVED_FOR.unsigned_abs(),
            // A late alert has no current samples. It is resolved after a fixed time.
            Phase::Firing if alert.late_at != 0 => {
                if at.saturating_sub(alert.late_at) >= LATE_FIRES_FOR {
                    (alert.phase, alert.resolved_at) = (Phase::Resolved, at);
                }
                true
            }
            Phase::Firing => {
                if !seen && !context.may_miss(alert) {
                    miss(alert, rule.keep_firing, at);
                }
                true
            }
        }
    });
    for (labels, new) in active {
        let alert = match alerts.entry(labels) {
            Entry::Vacant(place) => place.insert(new),
            Entry::Occupied(known) => {
                let known = known.into_mut();
                (known.value, known.annotations, known.kept_since) = (new.value, new.annotations, 0);
                known
            }
        };
        if alert.phase == Phase::Pending && at.saturating_sub(alert.active_at) >= rule.hold {
            (alert.phase, alert.fired_at) = (Phase::Firing, at);
        }
    }
    let living = alerts.values().filter(|alert| alert.phase != Phase::Resolved && alert.late_at == 0).count();
    let limit = usize::try_from(group.limit).ok().filter(|limit| *limit > 0).unwrap_or(ALERTS_MAX);
    if living > limit {
        alerts.clear();
        return Err(Refused::TooMany { limit, alerts: living });
    }
    Ok(())
}

/// Handles a firing alert that has no sample in this evaluation.
fn miss(alert: &mut Alert, keep_firing: i64, at: i64) {
    if keep_firing > 0 {
        if alert.kept_since == 0 {
            alert.kept_since = at;
        }
        if at.saturating_sub(alert.kept_since) < keep_firing {
            return;
        }
    }
    (alert.phase, alert.resolved_at) = (Phase::Resolved, at);
}

fn alert(group: &Group, rule: &Rule, sample: Sample, at: i64, context: Context<'_>) -> Alert {
    let mut series = sample.labels;
    series.remove("__name__");
    // `absent_over_time` copies the selector's labels, including the internal one of a recorded series.
    series.remove(LABEL);
    let root = data(&series, sample.value, context);
    let mut labels = series.clone();
    for (name, text) in group.labels.iter().chain(&rule.labels) {
        set(&mut labels, name, expanded(text, &root, at));
    }
    set(&mut labels, "alertname", rule.alert.clone());
    let annotations = rule.annotations.iter().map(|(name, text)| (name.clone(), expanded(text, &root, at)));
    Alert {
        annotations: annotations.collect(),
        labels,
        value: sample.value,
        phase: Phase::Pending,
        active_at: at,
        fired_at: 0,
        resolved_at: 0,
        kept_since: 0,
        late_at: 0,
        series,
        proof: Proof::default(),
    }
}

/// Sets a label. An empty value removes it.
fn set(labels: &mut Labels, name: &str, value: String) {
    match value.is_empty() {
        true => drop(labels.remove(name)),
        false => drop(labels.insert(name.to_owned(), value)),
    }
}

/// The variable definitions that are prepended to each template, as in Prometheus.
const VARIABLES: &str = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}\
                         {{$externalURL := .ExternalURL}}{{$value := .Value}}";

fn data(labels: &Labels, value: f64, context: Context<'_>) -> Data {
    Data::map([
        ("Labels", Data::texts(labels)),
        ("ExternalLabels", Data::texts(context.external_labels)),
        ("ExternalURL", context.external_url.into()),
        ("Value", Data::Number(value)),
    ])
}

/// Expands a template for one alert. If that fails, the result is the error message, because the alert must still be
/// sent.
fn expanded(text: &str, root: &Data, at: i64) -> String {
    if !text.contains("{{") {
        return text.to_owned();
    }
    let mut out = Vec::new();
    let rendered = Template::parse_alert(&format!("{VARIABLES}{text}"))
        .and_then(|template| template.render_data(root, at, &mut out));
    match rendered {
        Ok(()) => cut(&String::from_utf8_lossy(&out), TEXT_BYTES_MAX),
        Err(error) => format!("<error expanding template: {error}>"),
    }
}

impl Alert {
    /// Whether it was resolved so long ago that it is no longer reported.
    pub fn is_forgotten(&self, now: i64) -> bool {
        self.phase == Phase::Resolved && now.saturating_sub(self.resolved_at) > RESOLVED_FOR
    }

    /// A hash of the labels that is stable across processes.
    pub fn fingerprint(&self) -> u64 {
        fingerprint(&self.labels)
    }

    /// Distinguishes the times that an alert with these labels fired.
    pub fn episode(&self) -> u64 {
        fingerprint(&(&self.labels, self.fired_at))
    }

    /// The alert as it was before it was resolved.
    #[must_use]
    pub(crate) fn while_firing(&self) -> Alert {
        Alert { phase: Phase::Firing, resolved_at: 0, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::{Alerts, Phase, RESOLVED_FOR, Refused, Sample, evaluate};
    use crate::group::{Group, Rule};
    use crate::{Labels, SECOND};

    const MINUTE: i64 = 60 * SECOND;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn sample(app: &str, value: f64) -> Sample {
        Sample { labels: labels(&[("app", app)]), value }
    }

    fn rule(hold: i64, keep_firing: i64) -> Rule {
        Rule { alert: "A".into(), hold: hold * MINUTE, keep_firing: keep_firing * MINUTE, ..Rule::default() }
    }

    /// The phases of `app=x` when it has a sample at the minutes marked `x`.
    fn phases(rule: &Rule, minutes: &str) -> String {
        let (group, mut alerts) = (Group::default(), Alerts::new());
        let phase = |(minute, seen): (usize, char)| {
            let samples = if seen == 'x' { vec![sample("x", 1.0)] } else { Vec::new() };
            evaluate((&group, rule), &mut alerts, samples, minute as i64 * MINUTE + 1, "").unwrap();
            match alerts.values().next().map(|alert| alert.phase) {
                None => '.',
                Some(Phase::Pending) => 'p',
                Some(Phase::Firing) => 'F',
                Some(Phase::Resolved) => 'r',
            }
        };
        minutes.chars().enumerate().map(phase).collect()
    }

    #[test]
    fn an_alert_fires_after_its_pending_period() {
        for (hold, keep, minutes, expected) in [
            (0, 0, "xx-", "FFr"),
            (2, 0, "xxxx-", "ppFFr"),
            (2, 0, "xx-xxx", "pp.ppF"),
            (0, 2, "x-x---", "FFFFFr"),
            (0, 2, "x--x--", "FFFFFF"),
            (0, 0, "x-x", "FrF"),
        ] {
            assert_eq!(phases(&rule(hold, keep), minutes), expected, "{hold} {keep} {minutes}");
        }
    }

    #[test]
    fn a_partial_result_fires_an_alert_but_neither_resolves_it_nor_ends_its_wait() {
        let (group, rule, none, mut alerts) = (Group::default(), rule(2, 0), Labels::new(), Alerts::new());
        let context = super::Context { is_partial: true, ..super::Context::new("", &none) };
        let phases = "x--x-".chars().zip(0..).map(|(seen, minute)| {
            let samples = Vec::from_iter((seen == 'x').then(|| sample("x", 1.0)));
            super::evaluate_in((&group, &rule), &mut alerts, samples, minute * MINUTE + 1, context).unwrap();
            alerts.values().next().unwrap().phase
        });
        let (pending, firing) = (Phase::Pending, Phase::Firing);
        assert_eq!(phases.collect::<Vec<_>>(), [pending, pending, pending, firing, firing]);
    }

    #[test]
    fn a_resolved_alert_is_forgotten_after_a_while() {
        let (group, rule, mut alerts) = (Group::default(), rule(0, 0), Alerts::new());
        let mut at =
            |samples, at| evaluate((&group, &rule), &mut alerts, samples, at, "").map(|()| alerts.len());
        assert_eq!(at(vec![sample("x", 1.0)], 1), Ok(1));
        assert_eq!(at(vec![], 2), Ok(1));
        assert_eq!(at(vec![], 2 + RESOLVED_FOR), Ok(1));
        assert_eq!(at(vec![], 3 + RESOLVED_FOR), Ok(0));
    }

    #[test]
    fn labels_and_annotations_are_expanded_for_each_alert() {
        let group = Group { labels: labels(&[("team", "group"), ("site", "a")]), ..Group::default() };
        let rule = Rule {
            labels: labels(&[("team", "{{ $labels.app }}s"), ("app", ""), ("alertname", "no")]),
            annotations: labels(&[
                (
                    "summary",
                    "{{ $labels.app }}{{ $labels.none }}: {{ $value | humanizePercentage }} {{ .ExternalURL }}",
                ),
                ("wrong", "{{ query \"x\" }}"),
            ]),
            ..rule(0, 0)
        };
        let mut alerts = Alerts::new();
        evaluate((&group, &rule), &mut alerts, vec![sample("web", 0.25)], 1, "http://here").unwrap();
        let alert = alerts.values().next().unwrap();
        assert_eq!(alert.labels, labels(&[("alertname", "A"), ("site", "a"), ("team", "webs")]));
        assert_eq!(alert.annotations["summary"], "web: 25% http://here");
        assert!(alert.annotations["wrong"].starts_with("<error expanding template:"), "{alert:?}");
        assert_eq!(alert.series, labels(&[("app", "web")]));
    }

    #[test]
    fn too_many_or_duplicate_alerts_are_rejected() {
        let (group, rule) = (Group { limit: 1, ..Group::default() }, rule(0, 0));
        let mut alerts = Alerts::new();
        evaluate((&group, &rule), &mut alerts, vec![sample("a", 1.0)], 1, "").unwrap();
        let twice = vec![sample("a", 1.0), sample("a", 2.0)];
        assert_eq!(evaluate((&group, &rule), &mut alerts, twice, 2, ""), Err(Refused::Twice));
        assert_eq!(alerts.len(), 1, "nothing has changed");
        let two = vec![sample("a", 1.0), sample("b", 2.0)];
        let refused = evaluate((&group, &rule), &mut alerts, two, 3, "");
        assert_eq!(refused, Err(Refused::TooMany { limit: 1, alerts: 2 }));
        assert!(alerts.is_empty());
    }
}
