//! The result of a comparison as the caller receives it.

use std::cmp::Reverse;

use grapevine_logql::ast::LogExpr;

use super::counts::{BUCKETS, Kind, LEVELS, Period, Series};
use super::ranking::{Judged, Verdict};
use super::selection::{HOSTS_MAX, Scope, Subject};
use super::services::Service;
use super::table::SERVICE_LABEL;
use super::vocabulary::Class;

/// The maximum numbers of groups, of changes in one group, and of patterns.
const GROUPS_MAX: usize = 60;
const GROUP_ROWS_MAX: usize = 20;
const PATTERNS_MAX: usize = 500;
/// The maximum number of earlier occurrences that a row names.
const ALSO_AT_MAX: usize = 3;
/// The service of a stream without any label that names one.
const UNKNOWN_SERVICE: &str = "unknown_service";

/// The changes or the patterns of a period.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The rows of each source, the most important first. No group is empty.
    pub groups: Vec<Vec<Row>>,
    pub count: u64,
    pub baseline_count: u64,
    /// The baseline and the time before it, if they were read.
    pub baseline: Option<Period>,
    pub history: Option<Period>,
    /// Whether there were too many fields or rows to consider all.
    pub is_truncated: bool,
    /// If there are any, the counts are lower bounds, and nothing is known to be new or gone.
    pub warnings: Vec<String>,
}

/// The lines of a service that have one message or value.
#[derive(Clone, Debug)]
pub struct Row {
    pub kind: Kind,
    /// The label or the field, if any.
    pub name: String,
    /// The message, the value, or a limit such as `>=2s`.
    pub value: String,
    pub site: String,
    pub service: String,
    /// The first hosts, and the number of all.
    pub hosts: Vec<String>,
    pub host_count: usize,
    pub levels: Vec<&'static str>,
    pub count: u64,
    pub baseline_count: u64,
    pub chart: [u32; BUCKETS],
    pub baseline_chart: [u32; BUCKETS],
    /// The timestamp of the first line in the selected period.
    pub first: Option<i64>,
    /// The timestamp of the last line, which is in the baseline if the selected period has none.
    pub last: i64,
    pub sample: Option<String>,
    /// The LogQL that selects the counted lines, in either period.
    pub query: String,
    pub terms: String,
    /// A pattern has none.
    pub assessment: Option<Assessment>,
}

/// What a comparison says about a row.
#[derive(Clone, Debug)]
pub struct Assessment {
    /// What has changed, in a few words.
    pub title: String,
    pub verdict: Verdict,
    /// Whether the row should be shown even if it is not among the first.
    pub is_notable: bool,
    pub is_error: bool,
    /// The approximate start of the change.
    pub since: i64,
    /// The starts of the latest earlier periods with the same change.
    pub also_at: Vec<i64>,
    /// A part of the selected period in which a source has no lines.
    pub pause: Option<Period>,
}

impl Row {
    fn new(
        subject: &Subject,
        scope: &Scope,
        Series { selected, baseline, .. }: &Series,
        log: &LogExpr,
    ) -> Self {
        let hosts = Vec::from_iter(scope.hosts.iter().filter(|host| !host.is_empty()));
        let latest = if selected.lines > 0 { selected } else { baseline };

        let (kind, name, value) = match subject {
            Subject::Source if hosts.len() == 1 => (Kind::Label, scope.host_label.as_str(), hosts[0].clone()),
            Subject::Source if scope.service.is_empty() => (Kind::Total, "", String::new()),
            Subject::Source => (Kind::Label, SERVICE_LABEL, scope.service.clone()),
            Subject::Message(template) | Subject::Errors(template) => (Kind::Message, "", template.clone()),
            Subject::Label { name, value } => (Kind::Label, name.as_str(), value.clone()),
            Subject::Field { name, value } => (Kind::Field, name.as_str(), value.clone()),
            Subject::AtLeast { name, limit, .. } => (Kind::Field, name.as_str(), format!(">={limit}")),
        };

        Row {
            kind,
            name: name.to_owned(),
            value,
            site: scope.site.clone(),
            service: if scope.service == UNKNOWN_SERVICE { String::new() } else { scope.service.clone() },
            host_count: hosts.len(),
            hosts: hosts.into_iter().take(HOSTS_MAX).cloned().collect(),
            levels: (0..LEVELS.len())
                .filter(|bit| latest.levels & (1 << bit) != 0)
                .map(|bit| LEVELS[bit])
                .collect(),
            count: selected.lines,
            baseline_count: baseline.lines,
            chart: selected.chart(),
            baseline_chart: baseline.chart(),
            first: (selected.lines > 0).then_some(selected.first),
            last: latest.last,
            sample: None,
            query: subject.query(scope, log),
            terms: subject.terms(scope),
            assessment: None,
        }
    }

    fn of_change(judged: &Judged, log: &LogExpr) -> Self {
        let Judged { finding, verdict, also_at, began, .. } = judged;
        let assessment = Assessment {
            title: title(&finding.subject),
            verdict: *verdict,
            is_notable: judged.is_notable(),
            is_error: finding.class == Class::Error,
            since: began.0,
            also_at: also_at[also_at.len().saturating_sub(ALSO_AT_MAX)..].to_vec(),
            pause: finding.pause,
        };

        Row {
            assessment: Some(assessment),
            ..Row::new(&finding.subject, &finding.scope, &finding.series, log)
        }
    }

    pub fn is_significant(&self) -> bool {
        self.assessment.as_ref().is_some_and(|assessment| assessment.verdict == Verdict::Significant)
    }

    /// The timestamp of the line that says most: the first one of a rise, and the last one before a silence.
    pub(super) fn sample_time(&self) -> i64 {
        let is_first = |first: &i64| {
            self.assessment.as_ref().is_some_and(|one| one.pause.is_none() && one.since <= *first)
        };
        self.first.filter(is_first).unwrap_or(self.last)
    }
}

fn title(subject: &Subject) -> String {
    match subject {
        Subject::Source => "all lines".to_owned(),
        Subject::Message(template) => template.clone(),
        Subject::Errors(template) => format!("{template} (as an error)"),
        Subject::Label { name, value } | Subject::Field { name, value } => format!("{name}={value}"),
        Subject::AtLeast { name, limit, factor } if factor.is_finite() => {
            format!("{name}>={limit} ({factor:.0} times the usual)")
        }
        Subject::AtLeast { name, limit, .. } => format!("{name}>={limit}"),
    }
}

/// Returns the rows of ranked groups, and whether a notable one is left out.
pub(super) fn changes(groups: &[Vec<Judged>], log: &LogExpr) -> (Vec<Vec<Row>>, bool) {
    let mut is_truncated = groups
        .get(GROUPS_MAX)
        .is_some_and(|group| group[0].verdict == Verdict::Significant || group[0].is_notable());
    let mut rows = Vec::new();

    for group in groups.iter().take(GROUPS_MAX) {
        let mut kept = Vec::from_iter(0..group.len());
        kept[1..].sort_by_key(|at| {
            Reverse((
                group[*at].is_notable(),
                group[*at].verdict == Verdict::Significant,
                group[*at].finding.class,
            ))
        });
        is_truncated |= kept.get(GROUP_ROWS_MAX).is_some_and(|at| group[*at].is_notable());

        kept.truncate(GROUP_ROWS_MAX);
        kept.sort_unstable();
        rows.push(kept.into_iter().map(|at| Row::of_change(&group[at], log)).collect());
    }
    (rows, is_truncated)
}

/// Returns the messages of each service, the most frequent first, and whether any is left out.
pub(super) fn patterns(services: &[Service], log: &LogExpr) -> (Vec<Vec<Row>>, bool) {
    let mut all = Vec::new();
    for (at, service) in services.iter().enumerate() {
        let mut families =
            Vec::from_iter(service.families().filter(|family| family.total.selected.lines > 0));
        families.sort_by_key(|family| Reverse(family.total.selected.lines));
        all.extend(families.into_iter().enumerate().map(|(rank, family)| (rank, at, family)));
    }

    // Services take turns, so that a varied one does not displace the others.
    all.sort_by_key(|(rank, _, family)| (*rank, Reverse(family.total.selected.lines)));
    let mut groups = vec![Vec::new(); services.len()];
    for (_, at, family) in all.iter().take(PATTERNS_MAX) {
        let scope = services[*at].scope.on_all_hosts(&family.hosts, |series| series.selected.lines > 0);
        groups[*at].push(Row::new(&Subject::Message(family.template(&scope)), &scope, &family.total, log));
    }

    groups.retain(|group| !group.is_empty());
    groups.sort_by_key(|group| Reverse(group[0].count));
    (groups, all.len() > PATTERNS_MAX)
}
