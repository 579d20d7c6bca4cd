//! Decides which findings of `doctor` become alerts, and when they resolve. It does no I/O.
//!
//! Only firing and resolved alerts are replicated. The timers are in memory, so a restart of another node writes nothing, and a
//! node that takes over begins them again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grapevine_base::telemetry::problem_kinds::{Kind, Per, Risk};
use grapevine_cluster::doctor::causes::{Observation, group};
use grapevine_cluster::doctor::survey::Survey;
use grapevine_ruler::evaluate::{Alert, Alerts, Phase, Proof, RESOLVED_FOR};
use grapevine_ruler::{Labels, cut};

pub(super) const ALERT_NAME: &str = "NodeProblem";
pub(crate) const NODE_DOWN: &str = "node_down";
/// It fires at once, because the next crash would reset its timer.
pub(crate) const REPEATED_CRASHES: &str = "repeated_crashes";

/// The kinds that describe how a site was built. They would fire for ever.
const PERMANENT: [&str; 3] = ["too_few_nodes", "few_open_files", "unsuitable_disk"];
/// The prefixes of the kinds that have their own alerts.
const ANNOUNCED_ELSEWHERE: [&str; 3] = ["host_", "site_", "certificate_"];
/// The kinds that need not outlast a restart, because no restart causes them.
const URGENT: [&str; 5] = ["disk_full", "wal_failing", "node_stuck", "data_dir_lost", "failed_backup"];

/// How long a finding lasts before it fires. A node that restarts in less time causes no alert.
const WAIT: Duration = Duration::from_secs(3 * 60);
/// The same for the urgent kinds. Eviction makes room well within this time.
const WAIT_IF_URGENT: Duration = Duration::from_secs(45);
/// The same if the risk depends on the error. Workers retry, and most of their errors pass.
const WAIT_IF_UNKNOWN: Duration = Duration::from_secs(15 * 60);
/// A shorter interruption does not restart the wait.
const INTERRUPTION_MAX: Duration = Duration::from_secs(30);
/// How long an alert outlasts its finding when it has fired once, twice, or more often within [`FLAP_WINDOW`].
const KEEP_FIRING: [Duration; 3] =
    [Duration::from_secs(45), Duration::from_secs(5 * 60), Duration::from_secs(60 * 60)];
const FLAP_WINDOW: Duration = Duration::from_secs(24 * 60 * 60);
/// The most that the timers advance between two surveys. In a longer pause, this node was probably suspended.
const STEP_MAX: Duration = Duration::from_secs(30);

/// Maximum number of firing alerts. Further findings wait until one resolves.
const ALERTS_MAX: usize = 500;
/// Maximum size of a description, and of a list of nodes.
const TEXT_BYTES_MAX: usize = 1000;

/// The timers of the findings. Each is identified by the labels of its alert.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    now: Duration,
    /// All problems of the last survey, including the consequences of others.
    present: BTreeMap<Labels, Report>,
    /// When each finding that can fire was first and last seen.
    seen: BTreeMap<Labels, (Duration, Duration)>,
    /// Since when the finding of a firing alert is known to be gone.
    gone_since: BTreeMap<Labels, Duration>,
    /// The recent values of `fired_at` of each alert, and when each was last seen firing.
    firings: BTreeMap<Labels, BTreeMap<i64, Duration>>,
}

#[derive(Debug)]
struct Report {
    annotations: Labels,
    /// The node that must respond before the problem counts as gone.
    node: String,
    /// `None` if the problem starts no alert, although it keeps one firing.
    wait: Option<Duration>,
}

impl Tracker {
    /// Advances the timers to a survey that was made this long after the previous one.
    pub(super) fn observe(&mut self, survey: Survey, alerts: &Alerts, passed: Duration) {
        let Survey { observations, unanswered, starting } = survey;
        self.now += passed.min(STEP_MAX);
        self.present = reports(observations);
        let now = self.now;

        for (labels, _) in self.present.iter().filter(|(_, report)| report.wait.is_some()) {
            self.seen.entry(labels.clone()).or_insert((now, now)).1 = now;
        }
        self.seen.retain(|_, (_, last)| *last + INTERRUPTION_MAX > now);

        let mut gone_since = BTreeMap::new();
        for alert in alerts.values().filter(|alert| alert.phase == Phase::Firing) {
            self.firings.entry(alert.labels.clone()).or_default().insert(alert.fired_at, now);

            let node = alert.series.get("node").map_or("", String::as_str);
            let is_about_absence = alert.labels.get("finding").is_some_and(|kind| kind == NODE_DOWN);
            let may_be_hidden = unanswered.contains(node) || starting.contains(node) && !is_about_absence;
            let is_unknown = may_be_hidden && !injected::is("resolves-unasked-findings");

            if !is_unknown && !self.present.contains_key(&alert.labels) {
                gone_since.insert(alert.labels.clone(), *self.gone_since.get(&alert.labels).unwrap_or(&now));
            }
        }
        self.gone_since = gone_since;

        self.firings.retain(|_, firings| {
            firings.retain(|_, last| *last + FLAP_WINDOW > now);
            !firings.is_empty()
        });
    }

    /// The alerts after the last survey. `at` is the wall clock, ns.
    pub(super) fn next_alerts(&self, mut alerts: Alerts, at: i64) -> Alerts {
        alerts.retain(|_, alert| {
            alert.phase == Phase::Firing || at.abs_diff(alert.resolved_at) <= RESOLVED_FOR.unsigned_abs()
        });

        let mut room = ALERTS_MAX;
        for alert in alerts.values_mut().filter(|alert| alert.phase == Phase::Firing) {
            if let Some(report) = self.present.get(&alert.labels) {
                (alert.annotations, alert.series) = (report.annotations.clone(), report.series());
            } else if self.has_ended(&alert.labels) {
                (alert.phase, alert.resolved_at) = (Phase::Resolved, at);
            }
            room = room.saturating_sub(1);
        }

        let is_firing =
            |labels: &Labels| alerts.get(labels).is_some_and(|alert| alert.phase == Phase::Firing);
        let due =
            self.present.iter().filter(|(labels, report)| self.is_due(labels, report) && !is_firing(labels));
        let fired: Alerts =
            due.take(room).map(|(labels, report)| (labels.clone(), report.fire(labels, at))).collect();

        alerts.extend(fired);
        alerts
    }

    fn is_due(&self, labels: &Labels, report: &Report) -> bool {
        self.seen.get(labels).zip(report.wait).is_some_and(|((first, _), wait)| *first + wait <= self.now)
    }

    fn has_ended(&self, labels: &Labels) -> bool {
        let firings = self.firings.get(labels).map_or(0, BTreeMap::len);
        let keep = KEEP_FIRING[firings.clamp(1, KEEP_FIRING.len()) - 1];

        self.gone_since.get(labels).is_some_and(|since| *since + keep <= self.now)
    }
}

impl Report {
    fn series(&self) -> Labels {
        Labels::from([("node".to_owned(), self.node.clone())])
    }

    fn fire(&self, labels: &Labels, at: i64) -> Alert {
        Alert {
            labels: labels.clone(),
            annotations: self.annotations.clone(),
            value: 1.0,
            phase: Phase::Firing,
            active_at: at,
            fired_at: at,
            resolved_at: 0,
            kept_since: 0,
            late_at: 0,
            series: self.series(),
            proof: Proof::default(),
        }
    }
}

/// How long a finding must last before it fires, or `None` if it never does.
pub(crate) fn wait_for(finding: &Observation) -> Option<Duration> {
    let kind = finding.kind.as_str();
    if PERMANENT.contains(&kind) || ANNOUNCED_ELSEWHERE.iter().any(|prefix| kind.starts_with(prefix)) {
        return None;
    }

    match finding.risk {
        Risk::Intended | Risk::None => None,
        _ if kind == REPEATED_CRASHES || injected::is("announces-restarts") => Some(Duration::ZERO),
        Risk::Unknown => Some(WAIT_IF_UNKNOWN),
        _ if URGENT.contains(&kind) => Some(WAIT_IF_URGENT),
        _ => Some(WAIT),
    }
}

fn reports(mut observations: Vec<Observation>) -> BTreeMap<Labels, Report> {
    // The first node leads its finding, which must not depend on the node that has asked.
    observations.sort_by(|one, other| one.finding.node.cmp(&other.finding.node));
    let grouped = group(observations);
    let mut reports = BTreeMap::new();

    for finding in grouped.chunk_by(|_, next| next.cause.is_some()) {
        let (cause, consequences) = (&finding[0], &finding[1..]);
        let report = |one: &Observation, others: &[Observation], wait: Option<Duration>| Report {
            annotations: annotations(one, others),
            node: absent_node(one).unwrap_or(&one.finding.node).to_owned(),
            wait,
        };

        reports.insert(labels(cause), report(cause, consequences, wait_for(cause)));
        for one in consequences {
            reports.entry(labels(one)).or_insert_with(|| report(one, &[], None));
        }
    }
    reports
}

/// The node whose absence a problem reports. Its alert goes on when the cluster forgets it.
fn absent_node(problem: &Observation) -> Option<&str> {
    [NODE_DOWN, "forgotten_node"].contains(&problem.kind.as_str()).then_some(problem.subject.as_str())
}

fn labels(problem: &Observation) -> Labels {
    let is_per_node = Kind::named(&problem.kind).is_some_and(|kind| kind.per == Per::Node);
    let (kind, source) = match absent_node(problem) {
        Some(node) => (NODE_DOWN, ("node", node)),
        None if is_per_node => (problem.kind.as_str(), ("node", problem.finding.node.as_str())),
        None => (problem.kind.as_str(), ("subject", problem.subject.as_str())),
    };

    let pairs = [("alertname", ALERT_NAME), ("severity", "critical"), ("finding", kind), source];
    let pairs = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn annotations(problem: &Observation, consequences: &[Observation]) -> Labels {
    let node = problem.finding.node.as_str();
    let alike = consequences.iter().filter(|one| one.kind == problem.kind || one.kind == NODE_DOWN);
    let others: BTreeSet<&str> =
        alike.map(|one| one.finding.node.as_str()).filter(|other| *other != node).collect();

    let mut sentences = vec![format!("{node}: {}.", cut(&problem.finding.problem, TEXT_BYTES_MAX))];
    if !others.is_empty() {
        sentences
            .push(format!("It also affects {}.", cut(&Vec::from_iter(others).join(", "), TEXT_BYTES_MAX)));
    }
    sentences.push(problem.risk.text().to_owned());

    Labels::from([
        ("summary".to_owned(), sentences.join(" ")),
        ("fix".to_owned(), problem.finding.mend.clone()),
    ])
}
