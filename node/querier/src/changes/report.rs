//! The result of a comparison as the caller receives it.

use std::cmp::Reverse;

use grapevine_logql::ast::LogExpr;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};

use super::SAMPLE_BYTES_MAX;
use super::counts::{BUCKETS, Kind, LEVELS, Period, Series};
use super::events::GROUPS_MAX;
use super::ranking::{Judged, Verdict};
use super::selection::{HOSTS_MAX, Scope, Subject};
use super::services::Service;
use super::vocabulary::Class;
use crate::response::warnings::Warning;

/// The maximum numbers of changes in one group, and of patterns.
const GROUP_ROWS_MAX: usize = 20;
const PATTERNS_MAX: usize = 500;
/// The number of important rows by which all groups together may exceed their size.
const EXTRA_ROWS_MAX: usize = 60;
/// The maximum number of earlier occurrences that a row names.
const ALSO_AT_MAX: usize = 3;
/// The service of a stream without any label that names one.
const UNKNOWN_SERVICE: &str = "unknown_service";

/// The changes or the patterns of a period.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The rows of each event in the order of time, and then those of other sources. No group is empty.
    pub groups: Vec<Vec<Row>>,
    pub count: u64,
    pub baseline_count: u64,
    /// The baseline and the time before it from its first period with lines, if they were read.
    pub baseline: Option<Period>,
    pub history: Option<Period>,
    /// Whether there were too many fields or rows to consider all.
    pub is_truncated: bool,
    /// If there are any, the counts are lower bounds, and nothing is known to be new or gone.
    pub warnings: Vec<Warning>,
}

/// The history of a report in periods of the baseline's length, the latest first.
pub fn history_periods(report: &Report) -> Vec<Period> {
    let (Some(baseline), Some(history)) = (report.baseline, report.history) else { return Vec::new() };
    let length: i64 = baseline.length().max(1);

    (1..=history.length() / length).map(|periods| baseline.earlier_by(periods * length)).collect()
}

/// The lines of a service that have one message or value.
#[derive(Clone, Debug)]
pub struct Row {
    pub kind: Kind,
    /// The label or the field, if any. For a changed message, it is the field that has the message in the sample.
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
    /// What the sample says, without its header and its other fields.
    pub summary: Option<String>,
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
    /// Whether the row is kept even if its source has too many.
    pub is_notable: bool,
    pub is_error: bool,
    /// The approximate start of the change.
    pub since: i64,
    /// The starts of the latest earlier periods with the same change.
    pub also_at: Vec<i64>,
    /// A part of the selected period in which a source has no lines.
    pub pause: Option<Period>,
    /// Whether it is a first-time message before another change. It may lie before the selected period, and outside the search.
    pub is_lead: bool,
    /// The values that have the same lines as the message.
    pub related: Vec<Row>,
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
            Subject::Source if hosts.len() == 1 => {
                (Kind::Label, scope.host_label.as_str(), hosts[0].to_string())
            }
            Subject::Source if scope.service.is_empty() => (Kind::Total, "", String::new()),
            Subject::Source => (Kind::Label, scope.service_label(), scope.service.clone()),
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
            hosts: hosts.into_iter().take(HOSTS_MAX).map(ToString::to_string).collect(),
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
            summary: None,
            query: subject.query(scope, log),
            terms: subject.terms(scope),
            assessment: None,
        }
    }

    fn of_change(judged: &Judged, queries: Queries<'_>) -> Self {
        let Judged { finding, verdict, also_at, began, is_lead, related, .. } = judged;
        let assessment = Assessment {
            title: title(&finding.subject),
            verdict: *verdict,
            is_notable: judged.is_notable(),
            is_error: finding.class == Class::Error,
            since: began.0,
            also_at: also_at[also_at.len().saturating_sub(ALSO_AT_MAX)..].to_vec(),
            pause: finding.pause,
            is_lead: *is_lead,
            related: related.iter().map(|one| Row::of_change(one, queries)).collect(),
        };

        let log: &LogExpr = if *is_lead { queries.of_leads } else { queries.own };
        let row = Row::new(&finding.subject, &finding.scope, &finding.series, log);
        // With a baseline of another day, neither period may have the lines of a lead.
        Row {
            assessment: Some(assessment),
            last: if *is_lead { row.last.max(began.0) } else { row.last },
            ..row
        }
    }

    /// Reserves its memory, including its message and its sample.
    fn reserved(self, memory: &mut Reservation) -> Result<Self, MemoryExhausted> {
        let texts =
            [&self.query, &self.terms, &self.service, &self.site, &self.value].into_iter().chain(&self.hosts);

        memory.grow(size_of::<Row>() + 3 * SAMPLE_BYTES_MAX + texts.map(String::capacity).sum::<usize>())?;
        Ok(self)
    }

    pub fn is_significant(&self) -> bool {
        self.assessment.as_ref().is_some_and(|assessment| assessment.verdict == Verdict::Significant)
    }

    /// The timestamp of the line that says most: the first one of a rise, and the last one before a silence.
    pub(super) fn sample_time(&self) -> i64 {
        if let Some(lead) = self.assessment.as_ref().filter(|one| one.is_lead) {
            return lead.since;
        }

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

/// The rows of each group, and whether any that matters is left out.
pub(super) type Groups = Result<(Vec<Vec<Row>>, bool), MemoryExhausted>;

/// The query of a comparison, and the wider one in which it has searched for leads.
#[derive(Clone, Copy)]
pub(super) struct Queries<'a> {
    pub(super) own: &'a LogExpr,
    pub(super) of_leads: &'a LogExpr,
}

/// Returns the rows of arranged groups.
pub(super) fn changes(groups: &[Vec<Judged>], queries: Queries<'_>, memory: &mut Reservation) -> Groups {
    let mut is_truncated = groups.iter().skip(GROUPS_MAX).flatten().any(Judged::is_important);
    let mut extra_rows = EXTRA_ROWS_MAX;
    let mut rows = Vec::new();

    for group in groups.iter().take(GROUPS_MAX) {
        let important: usize = group.iter().filter(|one| one.is_important()).count();
        let size: usize = important.clamp(GROUP_ROWS_MAX, GROUP_ROWS_MAX + extra_rows);
        extra_rows -= size - GROUP_ROWS_MAX;
        is_truncated |= important > size;

        let mut kept = Vec::from_iter(0..group.len());
        kept[1..].sort_by_key(|at| {
            Reverse((
                group[*at].is_notable(),
                group[*at].verdict == Verdict::Significant,
                group[*at].finding.class,
            ))
        });

        kept.truncate(size);
        kept.sort_unstable();
        rows.push(
            kept.into_iter()
                .map(|at| Row::of_change(&group[at], queries).reserved(memory))
                .collect::<Result<_, _>>()?,
        );
    }
    Ok((rows, is_truncated))
}

/// Returns the messages of each service, the most frequent first.
pub(super) fn patterns(services: &[Service], log: &LogExpr, memory: &mut Reservation) -> Groups {
    let mut all = Vec::new();
    for (at, service) in services.iter().enumerate() {
        let counted =
            service.families().into_iter().map(|members| (service.total(&members).selected.lines, members));
        let mut families = Vec::from_iter(counted.filter(|(lines, _)| *lines > 0));

        families.sort_by_key(|(lines, _)| Reverse(*lines));
        all.extend(
            families.into_iter().enumerate().map(|(rank, (lines, members))| (rank, lines, at, members)),
        );
    }

    // Services take turns, so that a varied one does not displace the others.
    all.sort_by_key(|(rank, lines, ..)| (*rank, Reverse(*lines)));
    let mut groups = vec![Vec::new(); services.len()];
    for (_, _, at, members) in all.iter().take(PATTERNS_MAX) {
        let family = services[*at].family(members);
        let scope = services[*at].scope.on_all_hosts(&family.hosts, |series| series.selected.lines > 0);

        groups[*at].push(
            Row::new(&Subject::Message(family.template(&scope)), &scope, &family.total, log)
                .reserved(memory)?,
        );
    }

    groups.retain(|group| !group.is_empty());
    groups.sort_by_key(|group| Reverse(group[0].count));
    Ok((groups, all.len() > PATTERNS_MAX))
}
