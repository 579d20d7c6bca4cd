//! Finds the sources and messages of a service that differ between the periods.

use std::collections::{BTreeMap, BTreeSet};

use grapevine_logql::message::ANY_WORD;
use grapevine_logql::reservation::{MemoryExhausted, Reservation};

use super::by_host::{ByHost, Host};
use super::counts::{Series, Timeline};
use super::difference::{Background, Finding, REPEATS_MIN};
use super::fields::{NOMINATIONS_MAX, Nominations};
use super::ranking::Judged;
use super::selection::{HOSTS_MAX, Scope, Subject};
use super::services::{Family, Service};
use super::shortlist::Shortlist;
use super::significance::{RATIO_MIN, RECORD_RATIO, SCORE_MIN, is_bursty, likelihood_ratio, pause, score};
use super::vocabulary::Class;

/// The maximum numbers of findings of one service, and of all. Both exceed the rows that a result can have for them.
const SERVICE_FINDINGS_MAX: usize = 200;
const FINDINGS_MAX: usize = 1500;

/// The differences of all services.
pub(super) struct Found {
    /// The sources and messages, whose counts are exact.
    pub(super) judged: Vec<Judged>,
    pub(super) nominations: Vec<Finding>,
    /// Whether something important may have been left out.
    pub(super) is_truncated: bool,
    pub(super) memory: Reservation,
}

/// Returns the best differences, and reserves their memory.
pub(super) fn find(
    services: impl IntoIterator<Item = Service>,
    timeline: Timeline,
    mut memory: Reservation,
) -> Result<Found, MemoryExhausted> {
    let mut shortlist = Shortlist::new(FINDINGS_MAX);
    let mut nominations = Nominations::default();
    let mut is_truncated = false;

    for service in services {
        let (judged, has_more) = Search::run(&service, timeline, &mut nominations);
        is_truncated |= has_more;

        // Services take turns, so that a varied one does not displace the others.
        for (rank, one) in judged.into_iter().enumerate() {
            shortlist.push(rank, one);
        }
        memory.resize(shortlist.bytes())?;
    }

    let (judged, has_more) = shortlist.finish();
    is_truncated |= has_more || nominations.is_truncated;
    Ok(Found { judged, nominations: nominations.best, is_truncated, memory })
}

fn background(families: impl Iterator<Item = Series>, timeline: Timeline) -> Background {
    let mut novel_periods: BTreeMap<usize, u64> = BTreeMap::new();
    let mut novel_messages = 0_u64;
    let mut repeated_periods: BTreeSet<usize> = BTreeSet::new();
    let mut novel_lines = 0_u64;

    for total in families {
        match total.earlier_periods().count() {
            0 => {
                novel_lines = novel_lines.saturating_add(total.selected.lines);
                novel_messages += 1;
            }
            // A message that was steady in the baseline has ended. It was not a novelty.
            1 if total.selected.lines == 0 && !total.was_steady() => {
                repeated_periods.extend(total.earlier_periods().filter(|_| total.peak() >= REPEATS_MIN));
                total.earlier_periods().for_each(|period| *novel_periods.entry(period).or_default() += 1);
            }
            _ => {}
        }
    }

    let [novelty, repeated_novelty] = [novel_periods.len(), repeated_periods.len()]
        .map(|periods| periods as f64 / (timeline.known_periods().len() + 2) as f64);
    let has_record_novelty: bool =
        novel_messages / RECORD_RATIO >= novel_periods.into_values().max().unwrap_or(1);
    Background { novelty, repeated_novelty, novel_lines, has_record_novelty, ..Background::default() }
}

struct Search<'a> {
    service: &'a Service,
    timeline: Timeline,
    background: Background,
    /// The hosts that have a row for fewer lines, which covers their messages.
    quieter: BTreeSet<Host>,
    /// The hosts that have a row for more lines of a message, which says more than one for all their lines.
    described: BTreeSet<Host>,
    found: Shortlist,
    nominations: &'a mut Nominations,
}

impl<'a> Search<'a> {
    /// Returns the best findings of a service, and whether an important one is left out.
    fn run(
        service: &'a Service,
        timeline: Timeline,
        nominations: &'a mut Nominations,
    ) -> (Vec<Judged>, bool) {
        let messages: Vec<Vec<&str>> = service.families();
        let totals = messages.iter().map(|members| service.total(members));
        let bursts = service.totals.values().filter(|series| is_bursty(series, timeline)).map(Series::peak);
        let mut search = Search {
            service,
            timeline,
            background: Background { burst: bursts.max().unwrap_or(0), ..background(totals, timeline) },
            quieter: BTreeSet::new(),
            described: BTreeSet::new(),
            found: Shortlist::new(SERVICE_FINDINGS_MAX),
            nominations,
        };

        search.quieter_sources();
        for family in
            messages.iter().map(|members| service.family(members)).filter(|family| family.total.is_present())
        {
            if !search.message(&family, true) {
                search.members(&family);
                search.errors(&family);
            }
        }
        search.louder_sources();

        let (judged, is_truncated) = search.found.finish();
        search.nominations.add_fields(service, &judged, search.background.burst);
        (judged, is_truncated)
    }

    fn add(&mut self, mut finding: Finding) {
        if finding.series.is_rise() && (finding.class >= Class::Presence || self.has_risen(&finding.series)) {
            self.described.extend(finding.scope.hosts.iter().cloned());
        }

        finding.background.burst = self.background.burst;
        self.found.push(0, Judged::new(finding, self.timeline));
    }

    fn has_risen(&self, series: &Series) -> bool {
        series.is_rise() && score(series, self.timeline) >= SCORE_MIN
    }

    fn has_fallen(&self, series: &Series) -> bool {
        !series.is_rise() && score(series, self.timeline) >= SCORE_MIN
    }

    /// The hosts that pass a test, in as few scopes as possible.
    fn scopes(&self, hosts: &ByHost, test: impl Fn(&str, &Series) -> bool) -> Vec<Scope> {
        let passed =
            Vec::from_iter(hosts.iter().filter(|(host, series)| test(host, series)).map(|(host, _)| host));

        if passed.len() > 1 && passed.len() == hosts.values().filter(|series| series.is_present()).count() {
            return vec![self.service.scope.on_all_hosts(hosts, Series::is_present)];
        }
        passed.chunks(HOSTS_MAX).map(|hosts| self.service.scope.on_hosts(hosts)).collect()
    }

    fn sources(&self, class: Class, test: impl Fn(&str, &Series) -> bool) -> Vec<Finding> {
        let totals = &self.service.totals;
        let finding = |scope: Scope| Finding::new(scope.clone(), Subject::Source, scope.sum(totals), class);

        self.scopes(totals, test).into_iter().map(finding).collect()
    }

    fn quieter_sources(&mut self) {
        let selected = self.timeline.selected;
        let periods = self.timeline.known_periods().len();
        let mut found: Vec<Finding> = Vec::new();

        // A host that always logs must not share a row with those that are often silent.
        for is_steady in [true, false] {
            let fits = |series: &Series| (series.earlier_periods().count() >= periods) == is_steady;
            found.extend(self.sources(Class::Presence, |_, series| series.is_gone() && fits(series)));
        }

        for (host, series) in self.service.totals.iter() {
            if let Some(pause) = pause(series, selected) {
                let finding = Finding::new(
                    self.service.scope.on_hosts(&[host]),
                    Subject::Source,
                    series.clone(),
                    Class::Presence,
                );
                found.push(Finding { pause: Some(pause), ..finding });
            }
        }

        let is_running = |series: &Series| !series.is_gone() && pause(series, selected).is_none();
        found.extend(self.sources(Class::Plain, |_, series| is_running(series) && self.has_fallen(series)));

        for finding in found {
            self.quieter.extend(finding.scope.hosts.iter().cloned());
            self.add(finding);
        }
    }

    /// Adds the sources with more lines, unless a message says more about them.
    fn louder_sources(&mut self) {
        let new =
            self.sources(Class::Presence, |host, series| !self.described.contains(host) && series.is_new());
        let louder = self.sources(Class::Plain, |host, series| {
            !self.described.contains(host) && !series.is_new() && self.has_risen(series)
        });

        new.into_iter().chain(louder).for_each(|finding| self.add(finding));
    }

    /// Adds the changes of a family, and returns whether it has risen anywhere.
    fn message(&mut self, family: &Family<'_>, may_be_new: bool) -> bool {
        let Family { hosts, total, .. } = family;
        let is_new_source = |host: &str| self.service.totals[host].is_new();
        let class = Class::of_message(&family.template(&self.service.scope), &total.selected);

        // A new host logs what its peers do, and a rare message reaches other hosts in each period.
        let is_new =
            |series: &Series| may_be_new && series.is_new() && (total.is_new() || class == Class::Error);
        let has_risen = |host: &str, series: &Series| !is_new_source(host) && self.has_risen(series);

        // A stray line elsewhere must not blur where and when a flood began.
        let mut rises = self.scopes(hosts, has_risen);
        let lines_max = hosts.values().map(|series| series.selected.lines).max().unwrap_or(0);
        if rises.is_empty()
            || hosts.values().all(|series| !is_new(series) || series.selected.lines >= lines_max / 10)
        {
            rises = self.scopes(hosts, |host, series| is_new(series) || has_risen(host, series));
        } else {
            rises.extend(self.scopes(hosts, |host, series| is_new(series) && !has_risen(host, series)));
        }
        if rises.is_empty() && self.has_risen(total) {
            rises.push(self.service.scope.on_all_hosts(hosts, Series::is_present));
        }

        let has_rises = !rises.is_empty();
        let falls = self.scopes(hosts, |host, series| {
            may_be_new && !self.quieter.contains(host) && self.has_fallen(series)
        });
        let peak = hosts.values().map(Series::peak).max().unwrap_or(0);
        let background = Background { periods: total.earlier_periods().count(), peak, ..self.background };

        for scope in rises.into_iter().chain(falls) {
            let series = scope.sum(hosts);
            let template = family.template(&scope);
            let class = match Class::of_message(&template, &series.selected) {
                Class::Probe => Class::Probe,
                _ if !series.is_rise() => Class::Plain,
                class if scope.hosts.iter().all(|host| self.service.totals[&**host].is_new()) => {
                    class.max(Class::Presence)
                }
                class => class,
            };

            self.add(Finding {
                background,
                ..Finding::new(scope, Subject::Message(template), series, class)
            });
        }
        has_rises
    }

    /// Looks inside a family that has not changed as a whole, for a word such as the state `broken`.
    fn members(&mut self, family: &Family<'_>) {
        // Some lines of a member may have been counted for a template.
        if family.members.len() == 1 || family.members.iter().any(|member| member.0.contains(ANY_WORD)) {
            return;
        }

        let members = || family.members.iter().map(|member| Family::new(vec![*member]));
        let is_steady = members().all(|member| member.total.selected.lines > 0);
        let usual = Class::of_message(&family.template(&self.service.scope), &family.total.baseline);

        for member in members().filter(|member| member.total.is_rise()) {
            let is_worse = Class::of_message(member.members[0].0, &member.total.selected) > usual;
            self.message(&member, is_steady || is_worse);
        }
    }

    /// Nominates the errors of a message that occurs with several levels.
    fn errors(&mut self, family: &Family<'_>) {
        let errors = |series: &Series| (series.selected.errors as f64, series.baseline.errors as f64);
        let has_more = |_: &str, series: &Series| {
            let (selected, baseline) = errors(series);

            series.baseline.errors < series.baseline.lines
                && selected > RATIO_MIN * baseline
                && (baseline == 0.0 || likelihood_ratio((selected, baseline), 1.0) >= SCORE_MIN)
        };

        for scope in self.scopes(&family.hosts, has_more) {
            let estimate = likelihood_ratio(errors(&scope.sum(&family.hosts)), 1.0);
            let subject = Subject::Errors(family.template(&scope));
            let background = Background { burst: self.background.burst, ..Background::default() };
            let finding = Finding::new(scope, subject, Series::default(), Class::Error);

            self.nominations.push(Finding { estimate, background, ..finding }, NOMINATIONS_MAX);
        }
    }
}
