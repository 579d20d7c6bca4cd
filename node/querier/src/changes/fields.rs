//! Nominates the values and numbers of a service that may have changed. Their lines are counted afterwards.

use std::collections::{BTreeMap, BTreeSet};

use super::counts::Series;
use super::findings::Finding;
use super::numbers::shift;
use super::selection::{HOSTS_MAX, Scope, Subject};
use super::services::{ByHost, Service};
use super::significance::{RATIO_MIN, SCORE_MIN, likelihood_ratio};
use super::table::{FieldCounts, Scale};
use super::vocabulary::{Class, is_client, is_duration, is_sender, repeats_message};

/// The number of nominations of one service. Lines have many fields, which mostly describe the same change.
const NOMINATIONS_MAX: usize = 3;
/// A field with more values, such as a path, has some that come and go in any period.
const FEW_VALUES_MAX: usize = 20;
/// The part of such a field's lines that the rise of one value must account for.
const SHARE_MIN: f64 = 0.2;
/// Shorter durations vary by several times with the load of a machine.
const JITTER_SECONDS: f64 = 0.01;

/// The selected period and the baseline.
type Pair = [FieldCounts; 2];

/// `known` are the service's other findings.
pub(super) fn nominate(service: &Service, known: &[Finding]) -> Vec<Finding> {
    let mut found = Vec::new();

    for ((scale, name), hosts) in &service.fields {
        let field = Field { service, known, scale: *scale, name, hosts };
        match scale {
            Scale::Label | Scale::Text => found.extend(field.values()),
            Scale::Number | Scale::Duration => found.extend(field.numbers()),
        }
    }

    sort(&mut found);
    let kept = found.iter().filter(|finding| finding.class >= Class::Presence && !finding.is_detail).count();
    found.truncate(NOMINATIONS_MAX.max(kept.min(HOSTS_MAX)));
    for finding in found.iter_mut().skip(1).filter(|finding| finding.class == Class::Plain) {
        finding.is_detail = true;
    }
    found
}

/// Puts the most promising nominations first.
pub(super) fn sort(nominations: &mut [Finding]) {
    nominations.sort_by(|one, other| {
        (one.is_detail, other.class)
            .cmp(&(other.is_detail, one.class))
            .then(other.estimate.total_cmp(&one.estimate))
    });
}

struct Field<'a> {
    service: &'a Service,
    known: &'a [Finding],
    scale: Scale,
    name: &'a str,
    hosts: &'a ByHost<Pair>,
}

impl Field<'_> {
    /// The scope and the counts of some hosts. It has all hosts if none or too many are given.
    fn on(&self, hosts: &[&String]) -> (Scope, Pair) {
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
            is_detail: !is_time || is_jitter,
            ..Finding::new(scope, subject, Series::default(), class)
        })
    }

    fn values(&self) -> Vec<Finding> {
        let (_, all) = self.on(&[]);
        let mut changed = BTreeMap::from_iter(self.changed_values(&all).map(|change| (change, Vec::new())));

        for (host, pair) in self.hosts {
            self.changed_values(pair).for_each(|change| changed.entry(change).or_default().push(host));
        }
        changed.into_iter().filter_map(|((value, _), hosts)| self.value(value, &hosts)).collect()
    }

    fn is_varied(&self, [selected, baseline]: &Pair) -> bool {
        let gone = baseline.values.keys().filter(|value| !selected.values.contains_key(*value)).count();
        let counted = baseline.values.values().copied().fold(0, u64::saturating_add);

        is_client(self.name)
            || counted < baseline.lines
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
                && (baseline.lines > 0 || is_varied)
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

    fn value(&self, value: &str, hosts: &[&String]) -> Option<Finding> {
        let (scope, pair) = self.on(hosts);
        let (now, before) = lines(&pair, value);
        let class = if now == 0.0 { Class::Presence } else { Class::of_value(self.name, value) };

        let nearby = || self.known.iter().filter(|finding| !finding.scope.hosts.is_disjoint(&scope.hosts));
        let rises = nearby()
            .filter(|finding| finding.class.max(Class::Warning) >= class)
            .map(|finding| finding.series.totals());
        let explained: f64 = rises.map(|(now, before)| (now - before).max(0.0)).sum();
        let is_explained = now > before && explained * RATIO_MIN >= now - before;

        let is_silent = |finding: &Finding| finding.subject == Subject::Source && finding.series.is_gone();
        if is_explained && repeats_message(self.name) || now == 0.0 && nearby().any(is_silent) {
            return None;
        }

        // One client that outnumbers the whole baseline is more than turnover, unless it is a scanner.
        let usual = scope.sum(&self.service.totals).totals().1;
        let is_flood = usual > 0.0 && now - before >= usual && self.probe_lines(&scope) * RATIO_MIN < now;

        let name = self.name.to_owned();
        let value = value.to_owned();
        let subject = if self.scale == Scale::Label {
            Subject::Label { name, value }
        } else {
            Subject::Field { name, value }
        };
        Some(Finding {
            estimate: likelihood_ratio((now, before), 1.0),
            is_detail: is_explained || class <= Class::Plain && self.is_varied(&pair) && !is_flood,
            ..Finding::new(scope, subject, Series::default(), class)
        })
    }
}

fn lines(pair: &Pair, value: &str) -> (f64, f64) {
    pair.each_ref().map(|field| field.values.get(value).copied().unwrap_or(0) as f64).into()
}
