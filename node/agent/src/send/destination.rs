//! A server with what the agent has learned about it: the speed of its link, its clock, the timestamps that it rejects, and
//! its responses to health reports.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use grapevine_pipeline::clock::{Clock, SECOND, Stamps};
use grapevine_pipeline::entry::Entry;
use grapevine_pipeline::host_protocol::Report;
use grapevine_pipeline::loss::{Effect, Loss};
use grapevine_pipeline::stages::sets_tenants;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, sleep_until, timeout};

use super::body::Line;
use super::cause::Cause;
use super::link::Link;
use super::offset::{ResponseTime, ServerClock};
use super::restamp::{ServerTime, TimeLimits};
use super::store::Store;
use super::verdict::{Answer, Response};
use crate::config::{Client, Config};
use crate::host::lag::CATCH_UP_MAX;
use crate::host::name::reported_name;
use crate::metrics::{BATCH_RETRIES, CLOCK_OFFSET, DROPPED_BYTES, DROPPED_ENTRIES, Metrics};

/// How long the first lines wait for the server's time. It allows for a TLS handshake over a satellite.
const FIRST_CONTACT_WAIT: Duration = Duration::from_secs(3);
/// The maximum size of a request, in seconds of the host's budget. A larger request would delay the other streams.
const BUDGET_SECONDS: u64 = 2;
/// The minimum time between two warnings about the budget.
const BUDGET_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The label that keeps the streams of clones apart.
const CLONE_LABEL: &str = "agent_process";

/// Changes the known time limits after a rejection.
type LimitUpdate<'a> = &'a dyn Fn(&mut TimeLimits, ServerTime);

const RESTAMPED: Loss = Loss {
    effect: Effect::Altered,
    reason: "timestamp_rejected",
    message: "the server rejects the timestamps of lines; sending them with another time and `original_timestamp`",
};
const BEFORE_RETENTION: Loss = Loss {
    effect: Effect::Dropped,
    reason: "before_retention",
    message: "skipped lines that were written before their log was collected, and are older than the server accepts",
};

/// The settings of a destination and the connection that uses them. A reload replaces both.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    /// Whether stages can give lines to other tenants than the client's.
    pub(super) has_tenant_stages: bool,
    pub(super) store: Arc<dyn Store>,
    /// The host's name and the hash of the configuration, or `None` if no health reports are sent.
    pub(super) reported: Option<(String, u32)>,
}

impl Connection {
    pub(crate) fn new(client: &Client, config: &Config, store: Arc<dyn Store>) -> Connection {
        let name = || reported_name(client, &config.jobs).unwrap_or_default();

        Connection {
            client: client.clone(),
            has_tenant_stages: config.jobs.iter().flat_map(|job| &job.stages).any(sets_tenants),
            store,
            reported: config.sends_reports.then(|| (name(), config.digest as u32)),
        }
    }
}

/// The state that the send queues of one client share.
#[derive(Debug)]
pub(crate) struct Destination {
    pub(super) name: String,
    /// For metrics: host and port.
    pub(super) host: String,
    pub(super) metrics: Metrics,
    /// Without a clock, timestamps are never changed.
    clock: Option<Arc<dyn Clock>>,
    stamps: Stamps,
    first_contact: OnceCell<()>,
    retry: Notify,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    connection: Arc<Connection>,
    link: Link,
    /// Whether the last request failed.
    has_failed: bool,
    server_clock: ServerClock,
    /// The offset that was logged last.
    logged_offset: i64,
    /// By tenant.
    time_limits: BTreeMap<Option<String>, TimeLimits>,
    /// The host's budget in bytes of lines per second, or 0 if it has none.
    budget: u64,
    budget_warned: Option<Instant>,
    /// Whether the server has seen another agent with this identity.
    is_cloned: bool,
    /// Whether an operator has acknowledged the losses in the last health report.
    is_loss_acknowledged: bool,
    /// The lag in the last health report.
    lag: Duration,
}

impl Destination {
    pub(crate) fn new(
        connection: Connection,
        clock: Option<Arc<dyn Clock>>,
        metrics: Metrics,
    ) -> Destination {
        let url = connection.client.urls.first();
        let host = url.and_then(|url| url.host_str()).unwrap_or_default();
        let port = url.and_then(url::Url::port).map_or_else(String::new, |port| format!(":{port}"));
        let host = format!("{host}{port}");

        // Prometheus does not see the first increase of a counter that did not start at 0.
        let labels =
            [("host", host.as_str()), ("tenant", connection.client.tenant.as_deref().unwrap_or_default())];
        for counter in [&DROPPED_ENTRIES, &DROPPED_BYTES, &BATCH_RETRIES] {
            metrics.add(counter, &labels, 0.0);
        }

        Destination {
            name: connection.client.name.clone(),
            host,
            metrics,
            clock,
            stamps: Stamps::default(),
            first_contact: OnceCell::new(),
            retry: Notify::new(),
            state: Mutex::new(State {
                link: Link::new(connection.client.limits.bytes_per_second),
                connection: Arc::new(connection),
                has_failed: false,
                server_clock: ServerClock::default(),
                logged_offset: 0,
                time_limits: BTreeMap::new(),
                budget: 0,
                budget_warned: None,
                is_cloned: false,
                is_loss_acknowledged: false,
                lag: Duration::ZERO,
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no one panics with a destination locked")
    }

    pub(super) fn connection(&self) -> Arc<Connection> {
        self.lock().connection.clone()
    }

    /// Replaces the settings, and ends the current delays between retries.
    pub(crate) fn reconfigure(&self, connection: Connection) {
        let mut state = self.lock();
        if connection.client.limits != state.connection.client.limits {
            state.link = Link::new(connection.client.limits.bytes_per_second);
        }
        if !connection.client.limits.corrects_clock {
            state.server_clock.stop_applying();
        }
        state.connection = Arc::new(connection);
        state.time_limits.clear();

        self.retry_now();
    }

    /// Ends the current delays between retries.
    pub(crate) fn retry_now(&self) {
        self.retry.notify_waiters();
    }

    /// Completes and sends a health report, and learns from the response. Returns whether the server takes reports.
    pub(crate) async fn report(&self, mut report: Report) -> Result<bool, String> {
        self.lock().lag = Duration::from_secs(report.lag_seconds);
        let connection = self.connection();
        let Some((name, config)) = connection.reported.clone() else { return Ok(false) };
        report.name = name;
        report.config = config;

        let tenant = connection.client.tenant.as_deref();
        let Some(response) = connection.store.report(tenant, &report).await? else {
            return Ok(false);
        };

        self.set_budget(response.budget);
        self.lock().is_loss_acknowledged = response.is_loss_acknowledged;
        if response.is_cloned && !std::mem::replace(&mut self.lock().is_cloned, true) {
            tracing::warn!(
                host = self.host,
                "another agent has the identity of this host; adding the label `{CLONE_LABEL}` to new lines. \
                 On the clone, run `grapevine agent join --name NAME`"
            );
        }
        Ok(true)
    }

    pub(super) fn is_loss_acknowledged(&self) -> bool {
        self.lock().is_loss_acknowledged
    }

    /// What the server alerts on, although lines are delivered.
    pub(super) fn warnings(&self) -> Vec<String> {
        let state = self.lock();
        let clone = "another agent has used this host's identity; on the clone, run `grapevine agent join --name NAME`";
        let lag = format!("lines wait for {} minutes before they are delivered", state.lag.as_secs() / 60);

        state
            .is_cloned
            .then(|| clone.to_owned())
            .into_iter()
            .chain((state.lag > CATCH_UP_MAX).then_some(lag))
            .collect()
    }

    /// Gives a clone its own streams, because the server merges equal lines that have the same stream and time.
    pub(super) fn label_if_cloned(&self, entries: &mut [Entry]) {
        if !self.lock().is_cloned {
            return;
        }

        let process = format!("{:08x}", self.metrics.health.process());
        for run in entries.chunk_by_mut(|one, next| one.labels == next.labels) {
            let mut labels = run[0].labels.clone();
            Arc::make_mut(&mut labels).insert(CLONE_LABEL.to_owned(), process.clone());
            run.iter_mut().for_each(|entry| entry.labels = labels.clone());
        }
    }

    pub(super) fn set_budget(&self, bytes_per_second: u64) {
        self.lock().budget = bytes_per_second;
    }

    /// The size that the lines of a request should not exceed because of the host's budget.
    pub(super) fn budget_bytes(&self) -> usize {
        match self.lock().budget {
            0 => usize::MAX,
            budget => usize::try_from(budget.saturating_mul(BUDGET_SECONDS)).unwrap_or(usize::MAX),
        }
    }

    pub(super) fn warn_over_budget(&self, stream: &str) {
        let mut state = self.lock();
        if state.budget_warned.is_none_or(|warned| warned.elapsed() >= BUDGET_WARNING_INTERVAL) {
            state.budget_warned = Some(Instant::now());
            let bytes_per_second = state.budget;
            tracing::warn!(
                host = self.host,
                stream,
                bytes_per_second,
                "this host exceeded its budget; delaying the stream"
            );
        }
    }

    /// Waits before a retry.
    pub(super) async fn back_off(&self, wait: Duration) {
        // The timeout is the usual end.
        let _ = timeout(wait, self.retry.notified()).await;
    }

    /// The size that a compressed request should not exceed.
    pub(super) fn request_bytes(&self) -> usize {
        self.lock().link.request_bytes()
    }

    /// Sends one request as soon as the cap allows it, and learns from the response.
    pub(super) async fn push(&self, tenant: Option<&str>, packed: Bytes) -> Response {
        let bytes = packed.len();
        let allowed = self.lock().link.reserve(bytes, Instant::now());
        if allowed > Instant::now() {
            sleep_until(allowed).await;
        }

        let connection = self.connection();
        let timed_bytes = if injected::is("times-out-slow-requests") { 0 } else { bytes };
        let patience = self.lock().link.timeout(connection.client.timeout, timed_bytes);
        let start = Instant::now();
        let response = connection.store.exchange(tenant, packed, patience).await;

        let has_failed = matches!(response.answer, Answer::Later(_)) && !response.is_denied();
        {
            let mut state = self.lock();
            let had_failed = std::mem::replace(&mut state.has_failed, has_failed);
            // After one quick failure, the same request is sent again, which a node recognizes by its key.
            if has_failed && (had_failed || start.elapsed() >= connection.client.timeout) {
                state.link.handle_failure(bytes);
            } else if !has_failed {
                state.link.handle_success(bytes, start.elapsed());
            }
        }

        // Other responses may come from a proxy or a login page.
        if let (Some(time), Answer::Taken | Answer::Refused(_)) = (response.time, &response.answer) {
            self.handle_time(time, start);
        }
        response
    }

    /// Asks once for the server's time, so that the first lines get the right time too.
    pub(crate) async fn make_contact(&self) {
        let ask = async || {
            let start = Instant::now();
            if let Ok(Some(date)) = timeout(FIRST_CONTACT_WAIT, self.connection().store.time()).await {
                self.handle_time(ResponseTime::Stated(date), start);
            }
        };

        if !self.has_tried_contact() {
            self.first_contact.get_or_init(ask).await;
        }
    }

    pub(super) fn has_tried_contact(&self) -> bool {
        self.clock.is_none() || self.first_contact.initialized()
    }

    fn handle_time(&self, time: ResponseTime, start: Instant) {
        let Some(clock) = &self.clock else { return };
        let mut state = self.lock();
        let may_apply = state.connection.client.limits.corrects_clock;
        state.server_clock.handle_response(time, start.elapsed(), clock.now(), may_apply);

        let ahead_s = -(state.server_clock.apparent_time(clock.now()).offset / SECOND);
        self.metrics.set(&CLOCK_OFFSET, &[("host", &self.host)], ahead_s as f64);

        let offset = state.server_clock.time(clock.now()).offset;
        if std::mem::replace(&mut state.logged_offset, offset) == offset {
            return;
        }

        if offset == 0 {
            tracing::info!(host = self.host, "using the clock of this host again");
        } else {
            let message = "the clock of this host has an offset from the server's; using the server's time";
            tracing::warn!(host = self.host, ahead_s, "{message}");
        }
    }

    /// The server's time, as far as it is known.
    pub(super) fn time(&self) -> Option<ServerTime> {
        Some(self.lock().server_clock.time(self.clock.as_ref()?.now()))
    }

    /// Learns from the rejection of a timestamp whether the host's clock is wrong.
    pub(super) fn handle_rejected_time(&self, cause: Cause) {
        if let Some(clock) = &self.clock {
            self.lock().server_clock.handle_rejection(cause, clock.now());
        }
    }

    /// Whether the server has rejected timestamps recently, or would not keep those of a tenant's new lines.
    pub(super) fn has_time_limits(&self, tenant: Option<&str>) -> bool {
        let is_far_ahead = self.time().is_some_and(ServerTime::is_host_far_ahead);
        let mut state = self.lock();
        state.time_limits.retain(|_, limits| limits.is_current(Instant::now()));
        if state.time_limits.is_empty() {
            state.server_clock.forget_rejections();
        }
        if is_far_ahead {
            let limits = state.time_limits.entry(tenant.map(str::to_owned));
            limits.or_insert(TimeLimits::new(Instant::now())).expect_too_new();
        }

        !state.time_limits.is_empty()
    }

    /// Lets `learn` add to the limits of a tenant, and skips or changes the lines that are beyond them. Returns the number of
    /// changed lines, or `None` if this destination does not change timestamps.
    pub(super) fn restamp(
        &self,
        tenant: Option<&str>,
        lines: &mut Vec<Line>,
        learn: Option<LimitUpdate<'_>>,
    ) -> Option<u64> {
        let clock = self.clock.as_ref().filter(|_| !injected::is("drops-rejected-timestamps"))?;
        let tenant = tenant.map(str::to_owned);
        let mut state = self.lock();
        let time = state.server_clock.time_for_rejected(clock.now());
        if let Some(learn) = learn {
            learn(state.time_limits.entry(tenant.clone()).or_insert(TimeLimits::new(Instant::now())), time);
        }

        let Some(limits) = state.time_limits.get(&tenant) else { return Some(0) };
        for (stream, count) in limits.skip_history(lines, time) {
            self.metrics.report(&BEFORE_RETENTION, &stream, count, &"");
        }

        let counts = limits.apply(lines, time, &self.stamps);
        for (stream, count) in &counts {
            self.metrics.report(&RESTAMPED, stream, *count, &"");
        }
        Some(counts.values().sum())
    }
}
