//! Decides which errors are new or surging, and orders the rows of the result.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_logql::ast::LogExpr;
use grapevine_logql::formats::client_errors::LOCAL_NETWORKS;
use grapevine_logql::message::{REQUEST_PREFIX, is_frame, restates};

use super::Purpose;
use super::surge::{self, HOUR, Surge};
use super::table::{CLIENT_ERROR, HISTORY, LEARNING, Occurrences, Service, Sighting, Table, Totals};
use crate::changes::selection::{Scope, Subject, all_services, equal, is_refined};
use crate::changes::table::SERVICE_LABEL;
use crate::changes::{Period, families};
use crate::columns::error_summaries::ERROR_TERMS;
use crate::formats::rewrite::search_stage;
use crate::response::warnings::Warning;

/// The maximum number of rows. Services take turns, so that a varied one does not displace the others.
pub(super) const ROWS_MAX: usize = 500;
/// The number of other messages of its family that a row names.
const ALIASES_MAX: usize = 32;
/// A message is a part of a surge if it is its most frequent one, or has at least one in this many of its lines.
const SURGE_SHARE: u64 = 5;

/// The errors of a period.
#[derive(Clone, Debug, Default)]
pub struct ErrorReport {
    /// The new and the surging ones come first, by severity and then by their last line. The others are in the order of the
    /// services, and then of their counts.
    pub rows: Vec<ErrorRow>,
    /// The services that have errors, the one with the most first.
    pub services: Vec<ServiceRow>,
    /// The start of the logs that decide what is new.
    pub history_start: i64,
    /// If not, rows may be missing, and known errors may seem new.
    pub is_complete: bool,
    /// Whether there were too many rows to list all.
    pub is_truncated: bool,
    pub warnings: Vec<Warning>,
}

/// The errors of a service that have one message, or messages that differ only in names.
#[derive(Clone, Debug)]
pub struct ErrorRow {
    pub service: String,
    pub message: String,
    /// The messages of its family, also in the history, and their template. A list has none.
    pub aliases: Vec<String>,
    pub hosts: Vec<String>,
    /// The hosts of the first and the last line.
    pub end_hosts: [String; 2],
    /// The label that names the host of the last line.
    pub host_label: String,
    pub count: u64,
    /// The timestamps of the first and the last line in the period.
    pub first: i64,
    pub last: i64,
    /// The times in the period at which the error was new. A long period can have several.
    pub new_at: Vec<i64>,
    /// The time of one of its last lines before the period, if the history has any.
    pub previous: Option<i64>,
    /// Whether the history lacks it, although its service or host had been logging for an hour.
    pub is_first: bool,
    /// The latest surge of its service that this error is a large part of. In a list, a new error has none.
    pub surge: Option<Surge>,
    /// Whether a line is a crash, a failure, or of the level `critical` or above.
    pub is_severe: bool,
    /// Whether strangers have caused it, as with a failed handshake.
    pub is_client_error: bool,
    /// Whether it cannot be new, because its service had too little history.
    pub is_learning: bool,
    /// If not, the count is a lower bound, and the error may only seem new.
    pub is_exact: bool,
    /// The first line of a new error, and the last one of another. Only the first rows of each service have it.
    pub sample: Option<String>,
    /// What the sample says, with its cause.
    pub summary: Option<String>,
    /// The LogQL that selects the counted lines.
    pub query: String,
    /// The terms that narrow a search to them.
    pub terms: String,
}

impl ErrorRow {
    pub fn is_new(&self) -> bool {
        !self.new_at.is_empty()
    }

    /// Whether it is new or surging.
    pub fn is_unusual(&self) -> bool {
        self.is_new() || self.surge.is_some()
    }
}

/// All errors of a service.
#[derive(Clone, Debug)]
pub struct ServiceRow {
    pub service: String,
    /// Whether its name is that of `detected_service`, and not of the label `service_name`.
    pub is_derived: bool,
    /// The LogQL that selects its errors on all hosts.
    pub query: String,
    pub count: u64,
    /// The numbers of its rows and of its new rows, including those that are not listed.
    pub messages: usize,
    pub new_messages: usize,
    pub is_learning: bool,
    /// The errors in its busiest hour, if they would be a surge for a service that has had none.
    pub peak: Option<u64>,
    /// Whether it has too many different messages, so that its rows are not exact.
    pub is_truncated: bool,
}

/// The messages of a service in the period that differ only in names.
struct Family {
    template: String,
    aliases: Vec<String>,
    selected: Occurrences,
    previous: Option<i64>,
    is_first: bool,
    /// The times in the period before which the tables have no such error for [`HISTORY`].
    starts: Vec<i64>,
    /// Those at which its service was learned.
    new_at: Vec<i64>,
    is_severe: bool,
    /// Whether the same messages also have lines of the other kind: those of strangers, or the site's own.
    has_twin: bool,
    /// Its occurrences during each surge of its service.
    in_surges: Vec<Occurrences>,
    surge: Option<Surge>,
}

impl Family {
    fn is_usual(&self) -> bool {
        self.new_at.is_empty() && self.surge.is_none()
    }

    /// The most urgent one is the lowest.
    fn urgency(&self) -> (bool, bool, Reverse<i64>) {
        let is_severe: bool = self.is_severe || self.surge.is_some();

        (self.template.starts_with(CLIENT_ERROR), !is_severe, Reverse(self.selected.last()))
    }
}

/// Gives a service's `nth` surge to the families that are a large part of it.
fn mark_surge(families: &mut [Family], (nth, surge): (usize, Surge), is_learned: bool, purpose: Purpose) {
    // Without a baseline, only the errors that have just begun can be a surge.
    let lines_of = |family: &Family| {
        let counts: bool = !family.template.starts_with(CLIENT_ERROR) && (is_learned || family.is_first);
        family.in_surges[nth].lines * u64::from(counts)
    };
    let total: u64 = families.iter().map(lines_of).sum();
    let lines_min: u64 = families.iter().map(lines_of).max().unwrap_or(0).min(total / SURGE_SHARE).max(1);
    if !is_learned && total < surge::LINES_MIN {
        return;
    }

    let is_list: bool = purpose == Purpose::List;
    for family in families.iter_mut().filter(|family| family.new_at.is_empty() || !is_list) {
        // A larger burst in the same hour must not hide an error that has surged by itself.
        let episodes = &family.in_surges[nth].episodes;
        let span = episodes.first().zip(episodes.last()).map(|(first, last)| (first.0, last.1));
        let stands_alone: bool =
            is_list && span.is_some_and(|span| surge.is_caused_by(lines_of(family), span));

        if stands_alone || lines_of(family) >= lines_min {
            family.surge = Some(surge);
        }
    }
}

/// The services that surge, each with its surges and their errors, oldest first.
pub(super) type Surges = BTreeMap<String, Vec<(Surge, Service)>>;

/// What has been read so far.
#[derive(Clone, Copy)]
pub(super) struct Evidence<'a> {
    pub(super) period: Period,
    /// The errors that the query selects.
    pub(super) selected: &'a Table,
    /// Other errors of their services.
    pub(super) history: &'a Table,
    pub(super) surges: &'a Surges,
}

impl<'a> Evidence<'a> {
    pub(super) fn services(self) -> impl Iterator<Item = (&'a str, &'a Service)> {
        let services = self.selected.services.iter().map(|(name, service)| (name.as_str(), service));

        services.filter(|(_, service)| service.totals.lines > 0)
    }

    pub(super) fn totals(self, name: &str) -> Totals {
        let mut totals = Totals::default();
        for service in [self.selected, self.history].into_iter().filter_map(|table| table.services.get(name))
        {
            totals.add(service.totals);
        }
        totals
    }

    /// The hosts on which a service has errors in the period.
    pub(super) fn hosts(self, name: &str) -> impl Iterator<Item = &'a String> + use<'a> {
        let messages =
            self.selected.services.get(name).into_iter().flat_map(|service| service.messages.values());

        messages.flat_map(|occurrences| &occurrences.hosts)
    }

    /// The time from which a service is known to have had enough history. That of a host counts too, because many programs log
    /// only when they fail.
    pub(super) fn learned_from(self, name: &str) -> i64 {
        let of_hosts = self.hosts(name).filter_map(|host| self.history.hosts.get(host).copied());

        of_hosts
            .chain(self.totals(name).oldest)
            .min()
            .map_or(i64::MAX, |oldest| oldest.saturating_add(LEARNING))
    }

    /// The time of the service's first error in the period that has so many lines, and no predecessor.
    pub(super) fn first_start(self, name: &str, lines_min: u64) -> Option<i64> {
        self.families(name)
            .into_iter()
            .filter(|family| family.selected.lines >= lines_min)
            .flat_map(|family| family.starts)
            .min()
    }

    fn families(self, name: &str) -> Vec<Family> {
        let none = Service::default();
        let [service, earlier] =
            [self.selected, self.history].map(|table| table.services.get(name).unwrap_or(&none));
        let [selected, history] = [&service.messages, &earlier.messages];
        let has_twin = |text: &&str| match text.strip_prefix(CLIENT_ERROR) {
            Some(own) => selected.contains_key(own),
            None => selected.contains_key(&format!("{CLIENT_ERROR}{text}")),
        };
        let messages = BTreeSet::from_iter(selected.keys().chain(history.keys()).map(String::as_str));

        let family = |mut members: Vec<&str>| {
            let mut all = Occurrences::default();
            members.iter().filter_map(|text| history.get(*text)).for_each(|occurrences| all.add(occurrences));

            let previous: Option<i64> =
                all.episodes.last().map(|episode| episode.1).filter(|last| *last < self.period.start);
            let whole = (members.len() > 1).then(|| families::template(members.iter().copied()));
            members.sort_by_key(|text| !selected.contains_key(*text));
            let aliases = whole.map(|whole| {
                members.iter().take(ALIASES_MAX).map(|text| (*text).to_owned()).chain([whole]).collect()
            });

            let mut own = Occurrences::default();
            members.retain(|text| selected.contains_key(*text));
            members.iter().for_each(|text| own.add(&selected[*text]));
            own.episodes.iter().for_each(|episode| all.add_episode(*episode));

            let is_selected = |(first, last): &&(i64, i64)| {
                own.episodes.iter().any(|own| (*first..=*last).contains(&own.0))
            };
            let starts = all.episodes.iter().filter(is_selected).map(|episode| episode.0);
            let starts: Vec<i64> = starts.filter(|start| *start >= self.period.start).collect();

            let during = |(_, service): &(Surge, Service)| {
                let mut sum = Occurrences::default();
                members.iter().filter_map(|text| service.messages.get(*text)).for_each(|one| sum.add(one));
                sum
            };
            let in_surges = self.surges.get(name).into_iter().flatten().map(during).collect();

            (!members.is_empty()).then(|| Family {
                is_severe: members.iter().any(|text| service.severe.contains(*text)),
                has_twin: members.iter().any(has_twin),
                in_surges,
                template: families::template(members.into_iter()),
                aliases: aliases.unwrap_or_default(),
                selected: own,
                previous,
                is_first: false,
                starts,
                new_at: Vec::new(),
                surge: None,
            })
        };
        let mut families =
            Vec::from_iter(families::group(messages.into_iter()).into_iter().filter_map(family));

        // The frames of a trace, and a second report of a failure, are no errors of their own.
        let own = || selected.keys().filter(|text| !text.starts_with(CLIENT_ERROR));
        families.retain(|Family { template, .. }| match is_frame(template) {
            true => own().all(|other| is_frame(other)),
            false => !(template.starts_with("Failed to ") && own().any(|other| restates(template, other))),
        });
        families
    }

    /// The families of a service, with what is new or surging. Those come first.
    fn judged_families(self, name: &str, purpose: Purpose) -> Vec<Family> {
        let learned_from: i64 = self.learned_from(name);
        let mut families: Vec<Family> = self.families(name);

        for family in &mut families {
            family.new_at = family.starts.iter().copied().filter(|start| *start >= learned_from).collect();
            family.is_first =
                family.starts.iter().any(|start| *start >= learned_from.saturating_sub(LEARNING - HOUR));
        }
        for (nth, (surge, _)) in self.surges.get(name).into_iter().flatten().enumerate() {
            mark_surge(&mut families, (nth, *surge), learned_from < surge.end, purpose);
        }

        families.sort_by_key(|family| {
            (family.is_usual(), !family.is_usual() && !family.is_severe, Reverse(family.selected.lines))
        });
        families
    }

    /// Returns a report without samples and warnings, and the sample that each row should get. `now` is the time for which it
    /// says whether a service is learned.
    pub(super) fn report(
        self,
        log: &LogExpr,
        now: i64,
        purpose: Purpose,
        is_complete: bool,
    ) -> (ErrorReport, Vec<Option<Sighting>>) {
        let mut names = Vec::from_iter(self.services());
        names.sort_by_key(|(_, service)| Reverse(service.totals.lines));

        let mut services: Vec<ServiceRow> = Vec::new();
        let mut scopes: Vec<Scope> = Vec::new();
        let mut listed: Vec<(usize, usize, Family)> = Vec::new();
        let mut wanted_rows: usize = 0;
        let rows_max: usize = if purpose == Purpose::List { ROWS_MAX } else { usize::MAX };
        for (name, service) in names {
            let scope: Scope = scope(name, service);
            let families: Vec<Family> = self.judged_families(name, purpose);

            let new_messages: usize = families.iter().filter(|family| !family.new_at.is_empty()).count();
            let row = ServiceRow {
                service: name.to_owned(),
                is_derived: service.is_derived,
                query: Subject::Source.query(&scope, &all_errors()),
                count: service.totals.lines,
                messages: families.len(),
                new_messages,
                is_learning: now < self.learned_from(name),
                peak: surge::find(&service.activity, 0).map(|surge| surge.peak),
                // Messages that the history lacks cannot make a known error unknown.
                is_truncated: service.totals.is_truncated
                    || new_messages > 0 && self.totals(name).is_truncated,
            };

            wanted_rows += families.len();
            if !families.is_empty() {
                listed
                    .extend((0..rows_max).zip(families).map(|(rank, family)| (services.len(), rank, family)));
                services.push(row);
                scopes.push(scope);
            }
        }

        listed.sort_by_key(|(service, rank, family)| (family.is_usual(), *rank, *service));
        listed.truncate(rows_max);
        listed.sort_by_key(|(service, rank, family)| {
            (family.is_usual(), (!family.is_usual()).then(|| family.urgency()), *service, *rank)
        });

        let samples = listed.iter().map(|(.., family)| {
            family.selected.ends.as_ref().map(|ends| ends[usize::from(family.new_at.is_empty())].clone())
        });
        let samples: Vec<Option<Sighting>> = samples.collect();

        let report = ErrorReport {
            is_truncated: wanted_rows > listed.len(),
            rows: listed
                .into_iter()
                .map(|(service, _, family)| {
                    row((&services[service], &scopes[service]), family, (log, purpose), is_complete)
                })
                .collect(),
            services,
            history_start: self.period.start.saturating_sub(HISTORY).max(0),
            is_complete,
            warnings: Vec::new(),
        };
        (report, samples)
    }
}

fn all_errors() -> LogExpr {
    LogExpr { selector: vec![all_services()], stages: vec![search_stage(ERROR_TERMS)] }
}

/// The streams of a service on all hosts.
fn scope(name: &str, service: &Service) -> Scope {
    let clauses = service.messages.keys().filter(|text| is_refined(text));
    let clauses = clauses.map(|text| text.trim_start_matches(CLIENT_ERROR).to_owned());

    Scope {
        service: name.to_owned(),
        is_derived: service.is_derived,
        matchers: Vec::from_iter((!service.is_derived).then(|| equal(SERVICE_LABEL, name))),
        clauses: Arc::new(clauses.collect()),
        ..Scope::default()
    }
}

fn row(
    (service, scope): (&ServiceRow, &Scope),
    family: Family,
    (log, purpose): (&LogExpr, Purpose),
    is_complete: bool,
) -> ErrorRow {
    let Family {
        template,
        aliases,
        selected,
        previous,
        is_first,
        starts,
        new_at,
        is_severe,
        has_twin,
        surge,
        ..
    } = family;
    let is_client_error: bool = template.starts_with(CLIENT_ERROR);
    let template: String = template.trim_start_matches(CLIENT_ERROR).to_owned();

    let subject =
        if selected.has_lower_levels { Subject::Message } else { Subject::Errors }(template.clone());
    let mut terms: String = subject.terms(scope);
    let mut log: LogExpr = log.clone();
    // The message of a request has its status.
    if selected.has_lower_levels
        && purpose.stage().is_none()
        && !template.starts_with(&format!("{REQUEST_PREFIX}5"))
    {
        terms += &format!(" ({ERROR_TERMS})");
        log.stages.insert(0, search_stage(ERROR_TERMS));
    }

    if has_twin {
        let of_strangers =
            format!("log_client_error=true OR (outcome=failure client_ip:* -client_ip:({LOCAL_NETWORKS}))");
        let kind = format!("{}({of_strangers})", if is_client_error { "" } else { "-" });

        terms += &format!(" {kind}");
        log.stages.insert(0, search_stage(&kind));
    }

    ErrorRow {
        surge,
        is_severe,
        is_client_error,
        summary: None,
        service: service.service.clone(),
        message: template,
        aliases: if purpose == Purpose::List { Vec::new() } else { aliases },
        end_hosts: selected.ends.clone().map(|ends| ends.map(|end| end.host)).unwrap_or_default(),
        host_label: selected.ends.as_ref().map(|[_, last]| last.host_label.clone()).unwrap_or_default(),
        previous,
        is_first,
        count: selected.lines,
        first: selected.episodes[0].0,
        last: selected.last(),
        hosts: selected.hosts.into_iter().collect(),
        is_learning: new_at.is_empty() && (service.is_learning || !starts.is_empty()),
        new_at,
        is_exact: is_complete && !service.is_truncated,
        sample: None,
        query: subject.query(scope, &log),
        terms,
    }
}
