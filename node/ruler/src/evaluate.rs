//! From the samples that a rule's expression gives to its alerts, as Prometheus does it.
//!
//! An alert is pending from the first sample on, fires once samples came for as long as `for`, and is resolved when none
//! comes any more, or `keep_firing_for` later. A resolved alert is remembered for a while, so that whoever was told that
//! it fires can be told that it does not.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bincode::{Decode, Encode};
use grapevine_logql::template::{Data, Template};

use crate::group::{Group, Rule};
use crate::recorded::LABEL;
use crate::{Labels, SECOND, cut, fingerprint};

/// How long a resolved alert is remembered, ns.
pub const RESOLVED_FOR: i64 = 15 * 60 * SECOND;
/// How long a late alert fires, ns: until receivers have been told that gather what they are told.
pub const LATE_FIRES_FOR: i64 = 30 * 60 * SECOND;
/// Alerts of one rule, unless its group says less: more are a mistake in the rule, and nobody could read them.
pub const ALERTS_MAX: usize = 10_000;
/// Bytes of a label or an annotation that a template gives.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// The state of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Phase {
    /// Not for long enough.
    Pending,
    /// It fires.
    Firing,
    /// It fired.
    Resolved,
}

/// A log line behind an alert.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Line {
    /// Its time, ns.
    pub at: i64,
    /// Its text.
    pub text: String,
}

/// The lines behind an alert, and where there are more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Proof {
    /// The query that finds them; empty if they were not looked for.
    pub query: String,
    /// The first timestamp that it asked for, ns.
    pub from: i64,
    /// The first that it did not ask for any more, ns.
    pub to: i64,
    /// The last of them, the youngest last.
    pub lines: Vec<Line>,
}

/// One alert: what a rule says for one set of labels.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub struct Alert {
    /// What tells it from others, `alertname` among it.
    pub labels: Labels,
    /// What people are told.
    pub annotations: Labels,
    /// The last sample.
    pub value: f64,
    /// Its state.
    pub phase: Phase,
    /// Since when samples come, ns.
    pub active_at: i64,
    /// When it began to fire, ns; 0 if it has not.
    pub fired_at: i64,
    /// When it was resolved, ns; 0 if it was not.
    pub resolved_at: i64,
    /// Since when no sample comes while it is kept firing, ns; 0 if it is not.
    pub kept_since: i64,
    /// When the lines came by which it fires after the fact, ns; 0 if they came in time.
    pub late_at: i64,
    /// The labels of the sample itself, by which its lines are found.
    pub series: Labels,
    /// The lines behind it.
    pub proof: Proof,
}

/// What an expression says for one set of labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The labels.
    pub labels: Labels,
    /// The number.
    pub value: f64,
}

/// Why samples changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Two samples would be one alert.
    #[error("vector contains metrics with the same labelset after applying alert labels")]
    Twice,
    /// There are more alerts than the group allows; all of them are dropped, as in Prometheus.
    #[error("exceeded limit of {limit} with {alerts} alerts")]
    TooMany {
        /// The most that there may be.
        limit: usize,
        /// How many there are.
        alerts: usize,
    },
}

/// Alerts of one rule by their labels.
pub type Alerts = BTreeMap<Labels, Alert>;

/// The circumstances of an evaluation.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Context<'a> {
    /// What templates know as `$externalURL`.
    pub external_url: &'a str,
    /// What templates know as `$externalLabels`.
    pub external_labels: &'a Labels,
    /// Whether samples may be missing. Alerts without a sample then stay as they are.
    pub is_partial: bool,
}

impl<'a> Context<'a> {
    /// For a complete result.
    pub fn new(external_url: &'a str, external_labels: &'a Labels) -> Self {
        Context { external_url, external_labels, is_partial: false }
    }
}

/// Takes in what an alert's expression gives at the moment `at` (ns). `external_url` is what templates know as
/// `$externalURL`.
///
/// # Errors
/// [`Refused`]; then nothing has changed, but for alerts that are too many.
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
            Phase::Pending => seen || context.is_partial,
            Phase::Resolved => !seen && at.abs_diff(alert.resolved_at) <= RESOLVED_FOR.unsigned_abs(),
            // Its samples are of the past.
            Phase::Firing if alert.late_at != 0 => {
                if at.saturating_sub(alert.late_at) >= LATE_FIRES_FOR {
                    (alert.phase, alert.resolved_at) = (Phase::Resolved, at);
                }
                true
            }
            Phase::Firing => {
                if !seen && !context.is_partial {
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

/// No sample came for an alert that fires.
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
    // `absent_over_time` names what it looked for.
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

/// A label without a value is none.
fn set(labels: &mut Labels, name: &str, value: String) {
    match value.is_empty() {
        true => drop(labels.remove(name)),
        false => drop(labels.insert(name.to_owned(), value)),
    }
}

/// Names that templates use, put before each as Prometheus does.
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

/// A template for one alert. One that fails says so in its place: the alert must leave all the same.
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
    /// Whether it was resolved so long ago that nobody is told of it any more.
    pub fn is_forgotten(&self, now: i64) -> bool {
        self.phase == Phase::Resolved && now.saturating_sub(self.resolved_at) > RESOLVED_FOR
    }

    /// The same for the same labels, in every process.
    pub fn fingerprint(&self) -> u64 {
        fingerprint(&self.labels)
    }

    /// Distinguishes the times that an alert with these labels fired.
    pub fn episode(&self) -> u64 {
        fingerprint(&(&self.labels, self.fired_at))
    }

    /// The alert as it was before it was resolved.
    #[must_use]
    pub fn while_firing(&self) -> Alert {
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
    fn an_alert_fires_once_samples_came_for_as_long_as_it_waits() {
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
    fn labels_and_annotations_are_written_for_each_alert() {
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
    fn too_many_or_equal_alerts_are_refused() {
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
