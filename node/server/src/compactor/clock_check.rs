//! Keeps the confirmed time up to date: compares the wall clock with uptime and with the other nodes, and reports a
//! jump that holds retention back.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use grapevine_base::clock::confirmation::{Confirmation, PeerTime, Witnesses};
use grapevine_base::clock::{GuardedClock, rfc3339};
use grapevine_base::config::latest::Latest;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::config::units::Period;
use grapevine_base::runtime::env::WallClock;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_base::telemetry::problems::Problem;
use grapevine_cluster::Cluster;
use grapevine_cluster::rpc::methods;
use grapevine_cluster::rpc::typed::{Rpc, live_others};
use grapevine_gossip::rpc::{Handler, Reply, Request, Served};
use grapevine_logql::quantity::format_prometheus_duration;
use grapevine_storage::index::Day;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use crate::packs::catalog::rebuild::Rebuilder;

const CLOCK: Rpc<(), PeerTime> = Rpc::new(methods::CLOCK);

const PROBLEM: &str = "retention_paused";
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How often other nodes and the chunk store are asked, while that is needed.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often the confirmed time is stored. After a restart it lags by up to this much more than the downtime.
const SAVE_INTERVAL: Duration = Duration::from_secs(10 * 60);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const MINUTE: i64 = 60_000_000_000;
/// A larger gap is reported. A smaller one delays retention, which counts in days, by less than a day.
const REPORTED_GAP: i64 = 24 * 60 * MINUTE;

/// The node's times, as `GET /clock` returns them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStatus {
    /// The wall clock, in RFC 3339.
    pub now: String,
    /// The time that retention acts on, in RFC 3339; none on a node that has no evidence of the time yet.
    pub confirmed: Option<String>,
}

/// The task that advances the confirmed time.
#[derive(Debug)]
pub(crate) struct ClockCheck {
    pub(crate) clock: Arc<GuardedClock>,
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) rebuilder: Arc<Rebuilder>,
    pub(crate) retention: Arc<Retention>,
    pub(crate) delay_max: Latest<Period>,
    pub(crate) metrics: Arc<Metrics>,
    /// When the state was last stored.
    pub(crate) saved_at: Mutex<Option<Instant>>,
    /// Whether the node had no data when it first looked for evidence of the time.
    pub(crate) started_empty: OnceLock<bool>,
}

impl ClockCheck {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        loop {
            let is_settled = self.check().await;
            sleep(if is_settled { CHECK_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Checks the clock as the node starts, unless the chunk store or other nodes hold that up.
    pub(crate) async fn check_at_start(&self) {
        // `run` retries the check.
        let _ = timeout(CALL_TIMEOUT, self.check()).await;
    }

    /// Checks the clock once. Returns false if that required other nodes or the chunk store.
    async fn check(&self) -> bool {
        let before = self.clock.state();
        let is_settled = before.is_some_and(|state| !state.needs_witnesses(self.clock.now()));
        let witnesses = self.witnesses(!is_settled).await;
        let start = match before {
            Some(state) => Some(state.confirmed()),
            None => self.first_evidence(&witnesses).await,
        };
        let Some(start) = start else { return false };
        let delay_max = self.delay_max.nanos();
        let state = self.clock.update(start, |state, wall| state.observe(wall, &witnesses, delay_max));
        self.report(&state);

        let has_moved =
            before.is_none_or(|before| before.confirmed().abs_diff(state.confirmed()) > MINUTE as u64);
        if has_moved || lock(&self.saved_at).is_none_or(|at| at.elapsed() >= SAVE_INTERVAL) {
            *lock(&self.saved_at) = Some(Instant::now());
            // An outdated file only makes retention wait a little after the next start.
            if let Err(error) = self.clock.save().await {
                tracing::info!(%error, "failed to store the confirmed time; retrying later");
            }
        }
        is_settled
    }

    /// The node's times.
    pub(crate) fn status(&self) -> ClockStatus {
        let confirmed = self.clock.state().map(|_| rfc3339(self.clock.confirmed()));
        ClockStatus { now: rfc3339(self.clock.now()), confirmed }
    }

    /// Accepts the wall clock because an operator confirmed it. The other nodes follow at their next check.
    pub(crate) async fn confirm(&self) {
        let state = self.clock.update(self.clock.now(), Confirmation::accept);
        tracing::info!(now = rfc3339(state.confirmed()), "an operator confirmed the clock");
        self.report(&state);
        // The disk may be full precisely because retention was paused.
        if let Err(error) = self.clock.save().await {
            tracing::warn!(%error, "failed to store the confirmed time; retrying later");
        }
    }

    /// The time to start from on a node that has no confirmed time: a new one, a restored or an upgraded one.
    async fn first_evidence(&self, witnesses: &Witnesses) -> Option<i64> {
        let now = self.clock.now();
        if let Some(vouched) = witnesses.times.iter().filter_map(|peer| peer.confirmed).max() {
            return Some(vouched.min(now));
        }
        let days = self.rebuilder.stored_days().await.ok()?;
        let agreeing = witnesses.times.iter().filter(|peer| peer.wall.abs_diff(now) <= MINUTE.unsigned_abs());
        // The first lines of a new cluster may be old, and are then no evidence of the time.
        if *self.started_empty.get_or_init(|| days.is_empty()) && agreeing.count() == witnesses.others {
            return Some(now);
        }
        match days.last() {
            Some(newest) => Some(end_of(*newest).min(now)),
            // A node that joins a cluster is about to be given data that it must not expire by its own clock.
            None => (witnesses.others == 0).then_some(now),
        }
    }

    async fn witnesses(&self, ask: bool) -> Witnesses {
        let Some(cluster) = &self.cluster else { return Witnesses::default() };
        let view = cluster.view();
        let asked = if ask { live_others(&view, cluster.me()) } else { Vec::new() };
        let responses = CLOCK.call_each(cluster.peers(), asked, &(), CALL_TIMEOUT).await;
        let times = responses.into_iter().filter_map(|(_, time)| time.ok()).collect();
        // A node with a wrong clock rejects the certificates of the others, and in time forgets those nodes.
        Witnesses { others: cluster.size() - 1 + cluster.forgotten().len(), times }
    }

    fn report(&self, state: &Confirmation) {
        let gap = state.gap(self.clock.now());
        if gap.saturating_abs() <= REPORTED_GAP || !self.retention.is_configured() {
            if self.metrics.problems.clear(PROBLEM, "") {
                tracing::info!("retention resumed");
            }
            return;
        }
        let description = describe(gap, state.wait_left(self.delay_max.nanos()), state.confirmed());
        let fix = "date; sudo timedatectl set-ntp true # or, if the date is right: grapevine clock confirm";
        let problem = Problem { description: description.clone(), fix: fix.to_owned() };
        if self.metrics.problems.report(PROBLEM, "", problem) {
            tracing::warn!("{description}; if the clock is right, run `grapevine clock confirm`");
        }
    }
}

fn describe(gap: i64, wait_left: i64, confirmed: i64) -> String {
    let rounded = |nanos: i64| format_prometheus_duration((nanos / MINUTE).max(1) * MINUTE);
    let (size, confirmed) = (rounded(gap.saturating_abs()), rfc3339(confirmed));
    if gap < 0 {
        return format!("retention is paused: the clock is {size} behind the confirmed time, {confirmed}");
    }
    let until = match wait_left {
        0 => "when most nodes of the cluster have the same time".to_owned(),
        left => format!("after {} more of uptime", rounded(left)),
    };
    format!(
        "retention is paused: the clock is {size} ahead of the confirmed time, {confirmed}, because it jumped or \
         the node was off; the new time is accepted {until}"
    )
}

fn end_of(day: Day) -> i64 {
    *day.timestamps().end()
}

/// Handles the method `CLOCK`.
#[derive(Debug)]
pub(crate) struct ClockHandler(pub(crate) Arc<GuardedClock>);

impl Handler for ClockHandler {
    fn serve<'a>(&'a self, request: Request, reply: &'a mut Reply) -> Served<'a> {
        CLOCK.serve(request, reply, move |()| async move {
            Ok(PeerTime { wall: self.0.now(), confirmed: self.0.state().map(|_| self.0.confirmed()) })
        })
    }
}
