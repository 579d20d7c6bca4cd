//! Checks each tenant for new and surging errors, and fires the alert `NewError`.
//!
//! A *check* lists the errors of the last minutes, and reads the history only for services with an error that it does not know.
//! A *sweep* reads the last day, and so finds what checks have missed because lines arrived late, no node was running or the
//! result was partial. No position has to be saved or handed over.
//!
//! The node that notifies a tenant's receivers also checks it. An older release in that role does neither, so no alert ends
//! unsent; the sweep of its successor catches up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use grapevine_base::runtime::scan_queue::Client;
use grapevine_ingest::ingester::Ingester;
use grapevine_ingest::tenant::{SINGLE_TENANT, check_name};
use grapevine_logql::ast::{MatchOp, Matcher};
use grapevine_logql::service::is_collection;
use grapevine_querier::QueryContext;
use grapevine_querier::changes::Period;
use grapevine_querier::errors::{self, ErrorQuery, ErrorReport, ErrorRow, ServiceRow, Services, streams_of};
use grapevine_querier::response::error::QueryError;
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::new_errors::{
    Announced, Announcement, Candidate, KnownErrors, NAME, NewError, Texts, end_alerts, muted_service,
};
use grapevine_ruler::notify::is_silenced;
use grapevine_ruler::silence::Silence;
use grapevine_ruler::state::{GroupState, Health, RuleState};
use grapevine_ruler::{Labels, SECOND, cut};

use super::Ruler;
use super::built_in::{NEW_ERRORS, named};
use super::identity::key_of;

const MINUTE: i64 = 60 * SECOND;
const DAY: i64 = 24 * 60 * MINUTE;

/// The longest interval between two checks.
const INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How far most checks look back, ns. Their CPU time is proportional to it.
const SHORT_WINDOW: i64 = 2 * MINUTE;
/// How far the other checks look back, and how far all look ahead for hosts whose clocks are fast, ns.
const CHECK_WINDOW: i64 = 10 * MINUTE;
/// One in this many checks has the longer window.
const LONG_EVERY: u32 = 4;
/// The number of intervals between two sweeps. A lower value finds late lines sooner, and takes more CPU time.
const SWEEP_EVERY: u32 = 20;
/// The same after a sweep has failed.
const SWEEP_RETRY: u32 = 4;
/// The least that a sweep looks back, ns.
const SWEEP_WINDOW_MIN: i64 = 60 * MINUTE;
/// How long lesser errors wait for a complete history before they are announced as possibly new, ns.
const INCOMPLETE_WAIT: i64 = 5 * MINUTE;
/// The number of tenants that are checked concurrently.
const TENANTS_AT_ONCE: usize = 4;
/// The number of alerts in a batch that get their lines. The others have only their message.
const ALERTS_WITH_LINES_MAX: usize = 200;
/// Maximum size of the reason for a failure.
const PROBLEM_BYTES_MAX: usize = 1000;

/// This node's progress with the tenants that it checks.
#[derive(Debug, Default)]
pub(crate) struct ErrorChecks(BTreeMap<String, Progress>);

#[derive(Debug, Default)]
struct Progress {
    /// The number of checks before the next sweep.
    until_sweep: u32,
    /// Why the last sweep failed.
    sweep_problem: Option<String>,
    /// Since when all results have been partial, ns.
    partial_since: Option<i64>,
    known: KnownErrors,
    /// The busy services, each with its errors in the window of its last check for a surge.
    calm: BTreeMap<String, u64>,
}

impl Progress {
    /// The services that have enough errors for a surge, unless they had about as many when that was last checked.
    /// A sweep checks all of them.
    fn rising(&mut self, services: &[ServiceRow]) -> Vec<String> {
        let busy: BTreeMap<&String, u64> =
            services.iter().filter_map(|row| Some((&row.service, row.peak?))).collect();
        self.calm.retain(|service, _| busy.contains_key(service));

        let mut rising: Vec<String> = Vec::new();
        for (service, peak) in busy {
            if self.calm.get(service).is_none_or(|before| peak / 2 >= *before) {
                self.calm.insert(service.clone(), peak);
                rising.push(service.clone());
            }
        }
        rising
    }
}

/// The outcome of a check or a sweep.
#[derive(Debug, Default)]
struct Findings {
    services: Vec<Candidate>,
    /// Whether it has listed the errors of all services whose wait is over.
    is_conclusive: bool,
    problem: Option<String>,
}

impl Ruler {
    /// The pause between two calls of [`Self::check_new_errors`].
    pub(crate) fn error_check_interval(&self) -> Duration {
        self.parts.config.evaluation_interval.0.min(INTERVAL_MAX)
    }

    /// Checks the tenants that are assigned to this node. If that is not `is_enabled`, it only ends their alerts.
    pub(crate) async fn check_new_errors(
        &self,
        checks: &mut ErrorChecks,
        ingester: &Ingester,
        is_enabled: bool,
    ) {
        let mut tenants: BTreeSet<String> = self.tenants_with_group(NEW_ERRORS);
        if is_enabled {
            tenants.extend(self.active_tenants(ingester).await);
        }
        tenants.retain(|tenant| self.parts.config.evaluate && self.is_notifier(tenant));

        checks.0.retain(|tenant, _| is_enabled && tenants.contains(tenant));
        let work: Vec<(Progress, String)> = tenants
            .into_iter()
            .map(|tenant| (checks.0.remove(&tenant).unwrap_or_default(), tenant))
            .collect();
        let check = |(mut progress, tenant): (Progress, String)| {
            Box::pin(async move {
                let now: i64 = self.parts.env.clock.now();
                let findings: Findings = if is_enabled {
                    self.find_errors(&tenant, &mut progress, now).await
                } else {
                    Findings::default()
                };

                self.announce_errors(&tenant, &findings, now).await;
                (tenant, progress)
            })
        };
        checks.0 = stream::iter(work).map(check).buffer_unordered(TENANTS_AT_ONCE).collect().await;
    }

    /// The tenants that have recently sent lines to any node. The node that checks a tenant may have none of its streams.
    async fn active_tenants(&self, ingester: &Ingester) -> Vec<String> {
        if !self.parts.has_tenants {
            return vec![SINGLE_TENANT.to_owned()];
        }

        let now: i64 = self.parts.env.clock.now();
        let key = |tenant: &str| Key::Active { tenant: tenant.to_owned() };
        let local: BTreeSet<Arc<str>> =
            ingester.heads().all().iter().map(|(_, head)| head.tenant.clone()).collect();
        let news: Vec<(Key, What)> = self.parts.alerts.look(|facts| {
            let is_stale = |key: &Key| match facts.get(key).map(|fact| &fact.what) {
                Some(What::Active { seen_at }) => now.abs_diff(*seen_at) > DAY.unsigned_abs(),
                _ => true,
            };
            let keys = local.iter().filter(|tenant| check_name(tenant).is_ok()).map(|tenant| key(tenant));
            keys.filter(is_stale).map(|key| (key, What::Active { seen_at: now })).collect()
        });
        if !news.is_empty() {
            self.note(news).await;
        }

        self.parts.alerts.look(|facts| {
            let active = facts.iter().filter(|(key, _)| matches!(key, Key::Active { .. }));
            active.map(|(key, _)| key.tenant().to_owned()).collect()
        })
    }

    async fn find_errors(&self, tenant: &str, progress: &mut Progress, now: i64) -> Findings {
        let is_sweep: bool = progress.until_sweep == 0 && !injected::is("skips-error-sweeps");
        progress.until_sweep = progress.until_sweep.saturating_sub(1);

        let (query, held) = self.error_query(tenant, is_sweep, now);
        let result: Result<Option<ErrorReport>, QueryError> = match is_sweep {
            true => self.error_report(tenant, query).await.map(Some),
            false => self.unknown_errors(tenant, (query, &held), progress, now).await,
        };

        let problem: Option<String> =
            result.as_ref().err().map(|error| cut(&error.to_string(), PROBLEM_BYTES_MAX));
        if is_sweep {
            progress.until_sweep = if problem.is_some() { SWEEP_RETRY } else { SWEEP_EVERY };
            progress.sweep_problem.clone_from(&problem);
        }
        let problem: Option<String> = problem.or_else(|| progress.sweep_problem.clone());
        let Ok(Some(report)) = result else { return Findings { problem, ..Findings::default() } };

        if !report.is_complete {
            progress.partial_since.get_or_insert(now);
        } else if progress.partial_since.take().is_some() && !is_sweep {
            progress.until_sweep = 0;
        }
        let may_wait: bool =
            progress.partial_since.is_some_and(|since| now.abs_diff(since) < INCOMPLETE_WAIT.unsigned_abs());

        Findings { services: by_service(report, may_wait), is_conclusive: is_sweep && !may_wait, problem }
    }

    /// Runs the query of a check for the services that have an unknown error or may surge. Returns `None` if there are none.
    /// Of the `held` services, only severe errors count.
    async fn unknown_errors(
        &self,
        tenant: &str,
        (mut query, held): (ErrorQuery, &BTreeSet<String>),
        progress: &mut Progress,
        now: i64,
    ) -> Result<Option<ErrorReport>, QueryError> {
        let is_long: bool = progress.until_sweep.is_multiple_of(LONG_EVERY);
        let start: i64 = if is_long { query.period.start } else { now.saturating_sub(SHORT_WINDOW) };
        let period = Period { start, ..query.period };
        let without_history = ErrorQuery { period, earliest: start, only_unusual: false, ..query.clone() };

        let recent: ErrorReport = self.error_report(tenant, without_history).await?;
        let mut unknown: Vec<ErrorRow> = recent.rows;
        progress.known.expire(now);
        unknown.retain(|row| !row.is_client_error && (row.is_severe || !held.contains(&row.service)));
        unknown.retain(|row| !progress.known.refresh(&row.service, &row.message, now));

        let mut services: BTreeSet<String> = unknown.iter().map(|row| row.service.clone()).collect();
        if is_long {
            services.extend(progress.rising(&recent.services));
        }
        if services.is_empty() {
            return Ok(None);
        }

        let has_derived: bool =
            recent.services.iter().any(|row| row.is_derived && services.contains(&row.service));
        query.log.selector.push(streams_of(&Vec::from_iter(services.iter().cloned()), has_derived));
        query.services = Services::Only(services);
        let report: ErrorReport = self.error_report(tenant, query).await?;

        // The history can give an error another template, so nothing is cached that may be one of the new ones.
        let may_be_new = |row: &ErrorRow| {
            report.rows.iter().any(|new| new.service == row.service && (new.is_severe || !row.is_severe))
        };
        unknown.retain(|row| report.is_complete && !may_be_new(row));
        unknown.iter().for_each(|row| progress.known.insert(&row.service, &row.message, now));
        Ok(Some(report))
    }

    async fn error_report(&self, tenant: &str, query: ErrorQuery) -> Result<ErrorReport, QueryError> {
        let context = QueryContext::of(&self.parts.limits, &[Arc::from(tenant)]);

        Client::Ruler.scope(Box::pin(errors::find(&self.querier(&context), &context, query))).await
    }

    /// The query of a check or a sweep, and the held services. A sweep leaves those out, unless their wait is over.
    fn error_query(&self, tenant: &str, is_sweep: bool, now: i64) -> (ErrorQuery, BTreeSet<String>) {
        let announced = Announced::of(&self.error_state(tenant));
        let silences: Vec<Silence> = self.silences(tenant);

        let back: i64 =
            if is_sweep { self.parts.config.late_lines.nanos().max(SWEEP_WINDOW_MIN) } else { CHECK_WINDOW };
        let due_from: Option<i64> = announced.due_from(now).filter(|_| is_sweep);
        let start: i64 = now.saturating_sub(back).min(due_from.unwrap_or(now));
        let period = Period { start, end: now.saturating_add(CHECK_WINDOW) };
        let mut query = ErrorQuery { only_unusual: true, has_samples: false, ..ErrorQuery::all(period) };

        // These services are the expensive ones, since each of their errors is looked up in the whole history.
        let muted = silences.iter().filter_map(|silence| muted_service(silence, now));
        let held: BTreeSet<String> = announced.held(is_sweep.then_some(now)).map(str::to_owned).collect();
        let mut excluded: BTreeSet<&str> = muted.collect();
        excluded.extend(held.iter().map(String::as_str).filter(|_| is_sweep));
        query.services = Services::Except(excluded.iter().map(|name| (*name).to_owned()).collect());

        // Their streams need no scan either, unless those have other services too.
        let has_own_streams = |name: &&str| !is_collection(name);
        let except = |name: &str| Matcher {
            name: "service_name".into(),
            op: MatchOp::NotEqual,
            value: name.to_owned(),
        };
        query.log.selector.extend(excluded.into_iter().filter(has_own_streams).map(except));

        (query, held)
    }

    async fn announce_errors(&self, tenant: &str, findings: &Findings, now: i64) {
        if self.next_error_state(tenant, findings, now).is_none() {
            return;
        }

        // Another node may have announced the errors already. If this one cannot tell, a later check tries again.
        if !self.sync_with_peers().await || !self.is_notifier(tenant) {
            return;
        }
        let Some((mut rule, announcements)) = self.next_error_state(tenant, findings, now) else { return };

        for (position, Announcement { mut alert, query, first }) in announcements.into_iter().enumerate() {
            if position < ALERTS_WITH_LINES_MAX {
                Box::pin(self.attach_lines(tenant, &mut alert, &query, first)).await;
            }
            rule.alerts.insert(alert.labels.clone(), alert);
        }

        let state =
            GroupState { evaluated_at: now, by: self.me(), rules: vec![rule], ..GroupState::default() };
        self.note(vec![(key_of(&named(tenant, NEW_ERRORS)), What::Group(state))]).await;
    }

    /// The state to write and the alerts to add to it, or `None` if nothing changes.
    fn next_error_state(
        &self,
        tenant: &str,
        findings: &Findings,
        now: i64,
    ) -> Option<(RuleState, Vec<Announcement>)> {
        let old: RuleState = self.error_state(tenant);
        let silences: Vec<Silence> = self.silences(tenant);
        let silences: Vec<&Silence> = silences.iter().collect();
        let external: Labels = self.external_labels(tenant);
        let is_silenced = &|alert: &Alert, at: i64| is_silenced(&silences, alert, &external, at);
        let texts = Texts {
            tenant: self.parts.has_tenants.then_some(tenant),
            external_url: &self.parts.config.external_url,
        };

        let mut announced = Announced::of(&old);
        announced.expire(now);
        let announcements: Vec<Announcement> =
            announced.announce_batch(&findings.services, &texts, is_silenced, now);
        if findings.is_conclusive {
            announced.release(now);
        }

        let mut new: RuleState = old.clone();
        announced.store(&mut new);
        end_alerts(&mut new, now);
        let health: Health = if findings.problem.is_some() { Health::Bad } else { Health::Good };
        new.note(health, findings.problem.clone().unwrap_or_default(), now);

        (new != old || health == Health::Bad).then_some((new, announcements))
    }

    fn error_state(&self, tenant: &str) -> RuleState {
        let key: Key = key_of(&named(tenant, NEW_ERRORS));
        let stored: Option<RuleState> =
            self.parts.alerts.look(|facts| facts.group(&key)?.rules.first().cloned());

        stored.unwrap_or_else(|| RuleState {
            name: NAME.to_owned(),
            health: Health::Good,
            ..RuleState::default()
        })
    }

    fn silences(&self, tenant: &str) -> Vec<Silence> {
        self.parts.alerts.look(|facts| facts.silences(tenant).map(|(_, silence)| silence.clone()).collect())
    }
}

/// The new and the surging errors of a report. If they `may_wait`, those that are not certain are left for a later check.
fn by_service(report: ErrorReport, may_wait: bool) -> Vec<Candidate> {
    let mut candidates: BTreeMap<String, Candidate> = BTreeMap::new();
    for row in report.rows.into_iter().filter(|row| row.is_exact || row.is_severe || !may_wait) {
        let Some(first) = row.new_at.first().copied().or(row.surge.map(|surge| surge.start)) else {
            continue;
        };
        let candidate: &mut Candidate = candidates.entry(row.service).or_default();

        candidate.severe.extend(row.is_severe.then(|| row.message.clone()));
        candidate.surges.extend(row.surge.map(|surge| (row.message.clone(), (surge.peak, surge.usual))));
        candidate.found.errors.push(NewError {
            message: row.message,
            hosts: row.hosts,
            count: row.count,
            first,
            last: row.last,
            is_certain: row.is_exact,
            query: row.query,
        });
    }

    let services = report.services.into_iter().filter_map(|row| {
        let mut candidate: Candidate = candidates.remove(&row.service)?;
        let listed: usize = candidate.found.errors.len() - candidate.surges.len();

        candidate.found.omitted = row.new_messages.saturating_sub(listed);
        (candidate.found.service, candidate.found.query) = (row.service, row.query);
        Some(candidate)
    });
    services.collect()
}
