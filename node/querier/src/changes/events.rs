//! Joins the findings into events, and puts those in the order in which they happened.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::by_host::Host;
use super::counts::{BUCKETS, Timeline};
use super::difference::{Finding, Role};
use super::ranking::{Judged, Verdict};
use super::selection::Subject;
use super::surroundings::SECOND;

/// The maximum number of events and other groups in a result.
pub(super) const GROUPS_MAX: usize = 60;
/// The changes of a source are one event while each begins within this time after the last one.
const PAUSE_MAX: i64 = 30 * SECOND;
/// A value describes the lines of a message if their counts differ by at most this fraction.
const MISMATCH_MAX: f64 = 0.1;

/// The site, the service and the hosts.
type SourceKey = (String, Option<String>, BTreeSet<Host>);

/// Returns the significant events in the order of time, and then the other findings by service. The first finding of an event is
/// its headline. If there are too many events, the least important ones come last.
pub(super) fn arrange(mut judged: Vec<Judged>, timeline: Timeline) -> Vec<Vec<Judged>> {
    judged.sort_by(|one, other| other.weight.total_cmp(&one.weight));
    let (significant, mut ordinary): (Vec<_>, Vec<_>) =
        judged.into_iter().partition(|one| one.verdict == Verdict::Significant);

    let mut groups: Vec<Vec<Judged>> = events(without_repetitions(significant), timeline);
    let weight = |event: &[Judged]| event.iter().map(|one| one.weight).fold(0.0, f64::max);
    groups.sort_by(|one, other| weight(other).total_cmp(&weight(one)));

    let shown: usize = groups.len().min(GROUPS_MAX);
    groups[..shown].sort_by_key(|event| (event[0].began.1, event[0].is_lead));
    align_starts(&mut groups[..shown]);

    // The other findings join the last event of their source, or else those of their service.
    let of_search = groups.iter().enumerate().filter(|(_, event)| event.iter().any(|one| !one.is_lead));
    let mut positions = BTreeMap::from_iter(of_search.map(|(at, event)| (source_key(&event[0].finding), at)));
    ordinary.sort_by_key(|one| (!one.is_notable(), one.finding.role == Role::Secondary));

    for one in ordinary {
        let mut key: SourceKey = source_key(&one.finding);
        if !positions.contains_key(&key) {
            key = (key.0, Some(one.finding.scope.service.clone()), BTreeSet::new());
        }

        let position: usize = *positions.entry(key).or_insert(groups.len());
        if position == groups.len() {
            groups.push(Vec::new());
        }
        groups[position].push(one);
    }
    groups
}

/// All services of a dead host are one source.
fn source_key(Finding { scope, subject, series, .. }: &Finding) -> SourceKey {
    let is_dead: bool = *subject == Subject::Source && series.is_gone() && !scope.host_label.is_empty();

    (scope.site.clone(), (!is_dead).then(|| scope.service.clone()), scope.hosts.clone())
}

/// Moves each value that has the lines of a message, such as the status of an error, to the finding of that message.
fn without_repetitions(significant: Vec<Judged>) -> Vec<Judged> {
    let is_value = |one: &Judged| {
        matches!(one.finding.subject, Subject::Field { .. } | Subject::Label { .. } | Subject::AtLeast { .. })
    };
    let (values, mut kept): (Vec<_>, Vec<_>) = significant.into_iter().partition(is_value);
    let messages: usize = kept.len();

    for value in values {
        match kept[..messages].iter_mut().find(|message| has_same_lines(&message.finding, &value.finding)) {
            Some(message) => message.related.push(value),
            None => kept.push(value),
        }
    }
    kept
}

fn has_same_lines(message: &Finding, value: &Finding) -> bool {
    // The usual lines of each are spread evenly.
    let excess = |finding: &Finding, buckets: usize| {
        let lines: f64 =
            finding.series.selected.chart()[..buckets].iter().map(|lines| f64::from(*lines)).sum();
        lines - finding.series.totals().1 * buckets as f64 / BUCKETS as f64
    };
    let total: f64 = excess(message, BUCKETS);

    matches!(message.subject, Subject::Message(_))
        && message.scope.overlaps(&value.scope)
        && total > 0.0
        && (1..=BUCKETS).all(|end| (excess(message, end) - excess(value, end)).abs() <= MISMATCH_MAX * total)
}

fn events(significant: Vec<Judged>, timeline: Timeline) -> Vec<Vec<Judged>> {
    let mut sources: BTreeMap<SourceKey, Vec<Judged>> = BTreeMap::new();
    for one in significant {
        sources.entry(source_key(&one.finding)).or_default().push(one);
    }

    let interval: i64 = timeline.selected.length() / BUCKETS as i64;
    let mut events: Vec<Vec<Judged>> = Vec::new();
    for mut findings in sources.into_values() {
        findings.sort_by_key(|one| (one.began.1, !one.is_lead, one.finding.role, Reverse(one.finding.class)));

        let mut last: Option<(i64, i64)> = None;
        for one in findings {
            // Only the start of a new message is known exactly.
            let continues = |(start, end): (i64, i64)| {
                one.began.0 - end <= if start == end { PAUSE_MAX } else { PAUSE_MAX.max(interval) }
            };
            if !last.replace(one.began).is_some_and(continues) {
                events.push(Vec::new());
            }
            events.last_mut().expect("the first finding of a source starts an event").push(one);
        }
    }

    for event in &mut events {
        event.sort_by_key(|one| one.finding.role);
    }
    events
}

/// A start that is known only roughly is ordered by its latest time, so it must not be shown as earlier than the event before it.
fn align_starts(events: &mut [Vec<Judged>]) {
    let mut start: i64 = i64::MIN;

    for event in events {
        for one in event.iter_mut() {
            one.began.0 = one.began.0.max(start).min(one.began.1);
        }
        start = event[0].began.0;
    }
}
