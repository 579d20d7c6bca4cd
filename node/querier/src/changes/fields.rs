//! Nominates the values and numbers of a service that may have changed. Their lines are counted afterwards.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::by_host::{ByHost, Host};
use super::counts::Series;
use super::difference::{Finding, Role};
use super::numbers::shift;
use super::ranking::{Judged, Verdict};
use super::selection::{HOSTS_MAX, Scope, Subject};
use super::services::Service;
use super::significance::{RATIO_MIN, SCORE_MIN, likelihood_ratio};
use super::table::{FieldCounts, Scale};
use super::vocabulary::{Class, is_client, is_duration, is_sender, repeats_message};

/// The maximum number of nominations, and of details among them. Each reads its source again.
pub(super) const NOMINATIONS_MAX: usize = 12;
pub(super) const DETAILS_MAX: usize = 3;
/// The number of ordinary values of one service. Lines have many fields, which mostly describe the same change.
const SERVICE_VALUES_MAX: usize = 5;
/// A field with more values, such as a path, has some that come and go in any period.
const FEW_VALUES_MAX: usize = 20;
/// The part of such a field's lines that the rise of one value must account for.
const SHARE_MIN: f64 = 0.2;
/// Shorter durations vary by several times with the load of a machine.
const JITTER_SECONDS: f64 = 0.01;

/// The selected period and the baseline.
type Pair = [FieldCounts; 2];

/// The most promising nominations.
#[derive(Default)]
pub(super) struct Nominations {
    /// The best comes first.
    pub(super) best: Vec<Finding>,
    /// Whether one that could be significant is left out.
    pub(super) is_truncated: bool,
}

impl Nominations {
    pub(super) fn push(&mut self, finding: Finding, limit: usize) {
        let key = |one: &Finding| (one.role, Reverse(one.class));
        let is_ahead = |one: &Finding| {
            key(one).cmp(&key(&finding)).then(finding.estimate.total_cmp(&one.estimate)).is_le()
        };

        let position: usize = self.best.partition_point(is_ahead);
        self.best.insert(position, finding);
        self.truncate(limit);
    }

    fn truncate(&mut self, limit: usize) {
        self.is_truncated |= self.best.get(limit).is_some_and(|finding| finding.role != Role::Detail);
        self.best.truncate(limit);
    }

    /// Nominates the values and numbers of a service. `known` are its other findings.
    pub(super) fn add_fields(&mut self, service: &Service, known: &[Judged], burst: u64) {
        let mut own = Nominations::default();
        for ((scale, name), hosts) in &service.fields {
            let field = Field { service, known, scale: *scale, name, hosts };
            let mut push = |finding: Finding| own.push(finding, NOMINATIONS_MAX);

            if matches!(scale, Scale::Number | Scale::Duration) {
                field.numbers().into_iter().for_each(&mut push);
            }
            if *scale != Scale::Number || !is_duration(name) {
                field.values().for_each(push);
            }
        }

        let urgent: usize = own
            .best
            .partition_point(|finding| finding.class >= Class::Presence && finding.role == Role::Main);
        own.truncate(SERVICE_VALUES_MAX.max(urgent));
        self.is_truncated |= own.is_truncated;

        for (rank, mut finding) in own.best.into_iter().enumerate() {
            if rank > 0 && finding.class == Class::Plain {
                finding.role = finding.role.max(Role::Secondary);
            }

            finding.background.burst = burst;
            if rank < DETAILS_MAX || finding.role != Role::Detail {
                self.push(finding, NOMINATIONS_MAX);
            }
        }
    }
}

struct Field<'a> {
    service: &'a Service,
    known: &'a [Judged],
    scale: Scale,
    name: &'a str,
    hosts: &'a ByHost<Pair>,
}

impl Field<'_> {
    /// The scope and the counts of some hosts. It has all hosts if none or too many are given.
    fn on(&self, hosts: &[&Host]) -> (Scope, Pair) {
        let scope = match hosts.len() {
            1..=HOSTS_MAX => self.service.scope.on_hosts(hosts),
            _ => self.service.scope.on_all_hosts(&self.service.totals, Series::is_present),
        };

        let mut sum = Pair::default();
        for (_, pair) in self.hosts.iter().filter(|(host, _)| scope.includes(host)) {
            sum.iter_mut().zip(pair).for_each(|(sum, field)| sum.add(field));
        }
        (scope, sum)
    }

    fn numbers(&self) -> Option<Finding> {
        let hosts = self.hosts.iter().filter(|(_, [selected, baseline])| shift(selected, baseline).is_some());
        let (scope, [selected, baseline]) = self.on(&Vec::from_iter(hosts.map(|(host, _)| host)));
        let shift = shift(&selected, &baseline)?;

        let limit = format!("{}{}", shift.limit, if self.scale == Scale::Duration { "s" } else { "" });
        let subject = Subject::AtLeast { name: self.name.to_owned(), limit, factor: shift.factor };
        let is_time = self.scale == Scale::Duration || is_duration(self.name);
        let is_jitter = self.scale == Scale::Duration && shift.limit < JITTER_SECONDS && shift.factor < 10.0;
        let class = if is_time { Class::Warning } else { Class::Plain };

        Some(Finding {
            estimate: shift.score,
            role: if is_time && !is_jitter { Role::Main } else { Role::Detail },
            ..Finding::new(scope, subject, Series::default(), class)
        })
    }

    fn values(&self) -> impl Iterator<Item = Finding> {
        let (_, all) = self.on(&[]);
        let owned = |(value, is_rise): (&str, bool)| (value.to_owned(), is_rise);
        let mut changed =
            BTreeMap::from_iter(self.changed_values(&all).map(|change| (owned(change), Vec::new())));

        for (host, pair) in self.hosts.iter() {
            self.changed_values(pair).for_each(|change| changed.entry(owned(change)).or_default().push(host));
        }
        changed.into_iter().filter_map(|((value, _), hosts)| self.value(&value, &hosts))
    }

    fn is_varied(&self, [selected, baseline]: &Pair) -> bool {
        let gone = baseline.values.keys().filter(|value| !selected.values.contains_key(*value)).count();

        is_client(self.name)
            || is_incomplete(baseline)
            || !is_sender(self.name) && (gone > 2 || baseline.values.len() > FEW_VALUES_MAX)
    }

    /// The values whose share has risen and the senders that have stopped, each with whether it is a rise.
    fn changed_values<'p>(&self, pair: &'p Pair) -> impl Iterator<Item = (&'p str, bool)> {
        let [selected, baseline] = pair;
        let is_varied = self.is_varied(pair);
        let values = BTreeSet::from_iter(selected.values.keys().chain(baseline.values.keys()));

        values.into_iter().filter_map(move |value| {
            let (now, before) = lines(pair, value);
            let expected = before * (selected.lines as f64 / baseline.lines.max(1) as f64).max(1.0);
            let is_clear = likelihood_ratio((now, before), 1.0) >= SCORE_MIN;

            let has_risen = now >= RATIO_MIN * expected
                && (!is_varied || now - before >= SHARE_MIN * selected.lines as f64)
                && (is_clear || before == 0.0 && Class::of_value(self.name, value) == Class::Error);
            let has_stopped =
                now == 0.0 && selected.lines > 0 && is_clear && !is_varied && is_sender(self.name);

            (has_risen || has_stopped).then_some((value.as_str(), has_risen))
        })
    }

    fn probe_lines(&self, scope: &Scope) -> f64 {
        let messages = self.service.messages.iter().map(|(text, hosts)| (text, scope.sum(hosts).selected));
        let probes = messages
            .filter(|(text, counts)| counts.lines > 0 && Class::of_message(text, counts) == Class::Probe);

        probes.map(|(_, counts)| counts.lines as f64).sum()
    }

    fn value(&self, value: &str, hosts: &[&Host]) -> Option<Finding> {
        let (scope, pair) = self.on(hosts);
        let (now, before) = lines(&pair, value);
        let class = if now == 0.0 { Class::Presence } else { Class::of_value(self.name, value) };

        let nearby = || self.known.iter().filter(|one| !one.finding.scope.hosts.is_disjoint(&scope.hosts));
        let is_explained_by = |weakest: Verdict| {
            let causes = nearby()
                .filter(|one| one.verdict <= weakest && one.finding.class.max(Class::Warning) >= class);
            let rises =
                causes.map(|one| one.finding.series.totals()).map(|(now, before)| (now - before).max(0.0));

            now > before && rises.sum::<f64>() * RATIO_MIN >= now - before
        };
        let is_explained: bool = is_explained_by(Verdict::Recurring);
        let is_varied: bool = self.is_varied(&pair);

        // Numbers are amounts, unless there are so few that all were counted.
        let is_number: bool = self.scale == Scale::Number;
        if is_number && (is_varied || is_incomplete(&pair[0])) {
            return None;
        }

        // A new message brings its own fields and numbers.
        let is_redundant: bool = is_number || repeats_message(self.name) || pair[1].lines == 0 && !is_varied;
        let is_silent = |one: &Judged| one.finding.subject == Subject::Source && one.finding.series.is_gone();
        if is_explained && is_redundant || now == 0.0 && nearby().any(is_silent) {
            return None;
        }

        // One client that outnumbers the whole baseline is more than turnover, unless it is a scanner.
        let usual = scope.sum(&self.service.totals).totals().1;
        let is_flood = usual > 0.0 && now - before >= usual && self.probe_lines(&scope) * RATIO_MIN < now;

        let role: Role = match is_explained {
            true if (!is_varied || is_flood) && is_explained_by(Verdict::Significant) => Role::Secondary,
            true => Role::Detail,
            false if class <= Class::Plain && is_varied && !is_flood => Role::Detail,
            false => Role::Main,
        };

        let name = self.name.to_owned();
        let value = value.to_owned();
        let subject = if self.scale == Scale::Label {
            Subject::Label { name, value }
        } else {
            Subject::Field { name, value }
        };
        Some(Finding {
            estimate: likelihood_ratio((now, before), 1.0),
            role,
            ..Finding::new(scope, subject, Series::default(), class)
        })
    }
}

/// Whether the values of some lines were not counted.
fn is_incomplete(field: &FieldCounts) -> bool {
    field.values.values().copied().fold(0, u64::saturating_add) < field.lines
}

fn lines(pair: &Pair, value: &str) -> (f64, f64) {
    pair.each_ref().map(|field| field.values.get(value).copied().unwrap_or(0) as f64).into()
}
