//! The ruler: runs the queries of rules, stores the state of alerts and sends notifications. The logic without I/O is
//! in `grapevine_ruler`.
//!
//! ```text
//! scheduler     starts the evaluation of each group that is due and assigned to this node
//! evaluation    evaluates a group, with concurrent rules where possible
//! query         runs a rule's query, and finds the lines of its alerts
//! late          repeats evaluations for lines that arrived late
//! built_in      fires the alerts about hosts and sites
//! problems      reads problems and summaries from the logs
//! new_errors    checks for problems, and fires their alerts
//! doctor_alerts fires the alerts for the findings of `doctor`
//! certificates  reports the certificates that are due for renewal
//! ended         stores and finds the history of alerts
//! deleted_text  removes the text of deleted lines from alerts and their history
//! identity      the keys of groups and rules
//! clock_jumps   keeps clock jumps from repeating notifications
//! notifier      queues the notifications that are due, one queue for each `destination`
//! delivery      sends queued notifications in order; `retry` decides about retries
//! external      adds external labels and the tenant
//! alertmanager  sends alerts to Alertmanagers; `received` tracks what each has accepted
//! deadman       calls the dead man's switch
//! health        reports destinations that fail
//! history       remembers recent notifications
//! status        collects the health of receivers from all nodes
//! lease         lets one node at a time notify a tenant's receivers
//! receivers     parses the receivers file
//! outbox        sends over HTTP and `smtp`; `redact` removes secrets from error responses
//! recording     stores recorded series as streams; `remote_write` sends them to a Prometheus
//! directory     loads rule files
//! backtest      finds when rules would have fired, and which cannot fire
//! ```
//!
//! **Invariant.** A partial result resolves no alert, and fires one only if the complete result would.

pub mod backtest;
mod built_in;
pub(crate) mod certificates;
pub(crate) mod deleted_text;
pub mod directory;
pub(crate) mod doctor_alerts;
pub(crate) mod ended;
mod evaluation;
mod health;
pub mod identity;
mod late;
pub(crate) mod new_errors;
pub mod notifications;
pub(crate) mod problems;
mod query;
mod recorded_gaps;
mod recording;
mod remote_write;
mod scheduler;
mod sites;
pub(crate) mod status;
mod stream_checks;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use grapevine_base::config::latest::{Latest, TooOften};
use grapevine_base::config::limits::TenantLimits;
use grapevine_base::config::sections::rules::Rules as RulesConfig;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::lock;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_cluster::doctor::certificate::Expiring;
use grapevine_gossip::ring::NodeId;
use grapevine_macros::compile_once;
use grapevine_querier::Querier;
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::{SECOND, fingerprint};
use grapevine_storage::stream::StreamId;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use self::notifications::clock_jumps::Jumps;
use self::notifications::history::History;
use self::notifications::outbox::{Outbox, SystemOutbox};
use self::notifications::received::Received;
use self::notifications::receivers::Receivers;
use self::notifications::retry::{DeadmanState, DestinationStates};
use self::remote_write::queue::Queue;
use crate::distributor::Distributor;
use crate::metadata::nodes::NodeRecord;
use crate::metadata::rules::Rules;
use crate::metadata::rules::alerts::KnownAlerts;
use crate::metadata::rules::kept::Name;
use crate::metadata::rules::late::LateLines;
use crate::replication::{Placements, Replication};

/// The interval at which the ruler checks for due work.
const TICK: Duration = Duration::from_secs(1);
/// How long evaluations and notifications wait for the other nodes. It is longer than a node needs to notice that it is cut
/// off. After that, a duplicate notification is better than none.
const PEERS_WAIT_MAX: Duration = Duration::from_secs(30);
/// A gap this long (ns) between two passes means that the node was suspended.
const SUSPEND_GAP: i64 = 5 * SECOND;
/// The interval at which changed alerts are saved to disk.
const SAVE_EVERY: Duration = Duration::from_secs(2);
/// The delay before a notification queue from another node is saved. It usually changes twice within this time.
const SAVE_QUEUES_AFTER: Duration = Duration::from_millis(200);
/// After how many periods of `SAVE_EVERY` the state is saved although no alert has changed.
const SAVE_ALL_EVERY: u64 = 15;

/// The kind of problem for a receivers file with an error.
const RECEIVERS: &str = "invalid_receivers";

/// The dependencies of the ruler.
#[derive(Debug)]
pub struct Parts {
    /// The clock, the thread pools and the data directory.
    pub env: Env,
    /// The `[rules]` settings.
    pub config: Latest<RulesConfig>,
    /// Whether the node is multi-tenant.
    pub has_tenants: bool,
    /// The limits of tenants.
    pub limits: Arc<TenantLimits>,
    /// Runs the queries of rules.
    pub querier: Arc<Querier>,
    /// Ingests recorded series.
    pub distributor: Arc<Distributor>,
    /// The rule groups.
    pub rules: Arc<Rules>,
    /// The state of alerts.
    pub alerts: Arc<KnownAlerts>,
    /// Assigns work to nodes; `None` on a standalone node.
    pub placements: Option<Arc<Placements>>,
    /// Replicates state to the other nodes.
    pub replication: Option<Arc<Replication>>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
}

/// This node's part in alerting.
#[derive(Debug)]
pub struct Ruler {
    parts: Parts,
    receivers: RwLock<Arc<Receivers>>,
    outbox: OnceLock<Arc<dyn Outbox>>,
    /// The outbox that is used unless another one is set.
    network: Arc<SystemOutbox>,
    /// Groups whose evaluation is under way.
    evaluating: Mutex<BTreeSet<Name>>,
    sending: Mutex<DestinationStates>,
    history: Mutex<History>,
    /// The groups that this node has loaded from `rules.directory`, or `None` before the first scan.
    from_files: Mutex<Option<BTreeSet<Name>>>,
    /// The groups that are no longer in its files, and that it deletes once no other node has them.
    removed_from_files: Mutex<BTreeSet<Name>>,
    /// Held while a notification queue is read and rewritten.
    queue_lock: Mutex<()>,
    alertmanagers: Mutex<BTreeMap<(url::Url, Name), Received>>,
    deadman: Mutex<DeadmanState>,
    jumps: Mutex<Jumps>,
    remote: Option<Queue>,
    /// Whether the warning about missing receivers has been logged.
    complained: AtomicBool,
    absences: sites::Absences,
    late: Arc<LateLines>,
    minority_since: Mutex<Option<Instant>>,
    notified_groups: Mutex<built_in::NotifiedGroups>,
    /// This node's certificates that are due for renewal.
    certificates: Mutex<Vec<Expiring>>,
    unstored: ended::Unstored,
    reloads: Notify,
    finished: CancellationToken,
}

grapevine_base::thread_safe! {
    Ruler: parts receivers outbox evaluating sending history from_files removed_from_files queue_lock alertmanagers deadman
    jumps remote complained absences late minority_since network notified_groups certificates unstored reloads finished
}

impl Ruler {
    /// Creates the ruler. It does nothing until it [runs](Ruler::run).
    ///
    /// # Errors
    /// The receivers file is unreadable or invalid.
    pub async fn open(parts: Parts) -> anyhow::Result<Arc<Self>> {
        Self::open_with(parts, SystemOutbox::default()).await
    }

    pub(crate) async fn open_with(parts: Parts, network: SystemOutbox) -> anyhow::Result<Arc<Self>> {
        let receivers = Receivers::open(&parts.env.exec, &parts.config.receivers).await?;
        let url = parts.config.remote_write().map_err(anyhow::Error::msg)?;
        let remote = url.map(|url| Queue::new(url, &parts.env.data_dir));
        let late = Arc::new(LateLines::new(parts.config.late_lines.nanos()));
        parts.distributor.note_late_lines(late.clone());
        Ok(Arc::new(Ruler {
            parts,
            receivers: RwLock::new(Arc::new(receivers)),
            outbox: OnceLock::new(),
            network: Arc::new(network),
            evaluating: Mutex::default(),
            sending: Mutex::default(),
            history: Mutex::default(),
            from_files: Mutex::default(),
            removed_from_files: Mutex::default(),
            queue_lock: Mutex::default(),
            alertmanagers: Mutex::default(),
            deadman: Mutex::default(),
            jumps: Mutex::default(),
            remote,
            complained: AtomicBool::new(false),
            absences: sites::Absences::default(),
            late,
            minority_since: Mutex::default(),
            notified_groups: Mutex::default(),
            certificates: Mutex::default(),
            unstored: ended::Unstored::default(),
            reloads: Notify::new(),
            finished: CancellationToken::new(),
        }))
    }

    /// Evaluates rules, sends notifications and saves the state until the future is dropped.
    #[compile_once]
    pub async fn run(self: Arc<Self>) {
        if !self.parts.config.evaluate {
            tracing::info!(
                "this node stores rules but does not evaluate them, because `rules.evaluate` is off"
            );
            // The nodes that evaluate rules still need to know about this node's late lines.
            return self.announce_late_lines().await;
        }
        tokio::join!(
            self.finished.run_until_cancelled(self.clone().begin_rounds()),
            self.clone().run_notifier(),
            self.keep_saving(),
            self.watch_directory(),
            self.announce_late_lines(),
            self.send_series(),
            self.keep_storing_ended_alerts(),
        );
    }

    /// Ends the evaluations, and saves and replicates what would otherwise be lost when the node stops.
    pub(crate) async fn finish(&self) {
        // The node is about to close its connections, after which a rule would find all other nodes unreachable.
        self.finished.cancel();

        self.publish_late_lines().await;
        if let Err(error) = self.parts.alerts.save().await {
            tracing::warn!(error = format!("{error:#}"), "failed to save the state of alerts");
        }
    }

    /// Sends notifications through `outbox` instead of the network.
    ///
    /// # Panics
    /// If something was sent already.
    pub fn send_by(&self, outbox: Arc<dyn Outbox>) {
        assert!(self.outbox.set(outbox).is_ok(), "the outbox must be set before anything is sent");
    }

    fn outbox(&self) -> Arc<dyn Outbox> {
        self.outbox.get_or_init(|| self.network.clone()).clone()
    }

    /// The current receivers.
    pub fn receivers(&self) -> Arc<Receivers> {
        self.receivers.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reloads the receivers file.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The previous receivers then stay in use.
    pub fn reload(&self) -> anyhow::Result<()> {
        let receivers = Receivers::read(&self.parts.config.receivers);
        self.report_invalid_files(RECEIVERS, receivers.as_ref().err().map(|error| format!("{error:#}")));
        self.tell_these(receivers?);
        Ok(())
    }

    /// Replaces the receivers.
    pub fn tell_these(&self, receivers: Receivers) {
        *self.receivers.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(receivers);
        self.reloads.notify_waiters();
    }

    /// Applies new settings, except those that are read only at startup.
    ///
    /// # Errors
    /// The settings have been replaced too often.
    pub fn take_over(&self, config: RulesConfig) -> Result<(), TooOften> {
        self.parts.config.replace(config)?;
        self.reloads.notify_waiters();
        Ok(())
    }

    /// Completes when the settings or the receivers are replaced after this call.
    pub(crate) fn reloaded(&self) -> Notified<'_> {
        self.reloads.notified()
    }

    /// Syncs with the other nodes if this node was suspended, since they may have acted meanwhile. `last` is the time
    /// of the previous call, ns.
    async fn sync_after_suspend(&self, last: &mut i64) {
        let now = self.parts.env.clock.now();
        let was_asleep = *last != 0 && now.abs_diff(*last) > SUSPEND_GAP.unsigned_abs();
        *last = now;
        if was_asleep {
            self.sync_with_peers().await;
            *last = self.parts.env.clock.now();
        }
    }

    /// Syncs the state of alerts with the other nodes. Returns whether enough of them responded, or the wait for them is over.
    async fn sync_with_peers(&self) -> bool {
        match &self.parts.replication {
            Some(replication) => {
                replication.swap_alerts().await
                    || self.time_in_minority().is_some_and(|time| time >= PEERS_WAIT_MAX)
            }
            None => true,
        }
    }

    /// This node's name; empty on a standalone node.
    fn me(&self) -> String {
        self.parts.placements.as_ref().map(|all| all.now().me().as_str().to_owned()).unwrap_or_default()
    }

    /// Whether any receiver or Alertmanager is configured.
    pub(crate) fn has_listeners(&self) -> bool {
        !self.receivers().list.is_empty() || !self.parts.config.alertmanager_url.is_empty()
    }

    /// The state of alerts.
    pub fn alerts(&self) -> &KnownAlerts {
        &self.parts.alerts
    }

    /// Writes facts locally and replicates them to all nodes.
    pub async fn note(&self, news: Vec<(Key, What)>) {
        self.record_ended_alerts(&news);

        let news = self.parts.alerts.put(news);
        if let Some(replication) = &self.parts.replication {
            replication.tell_alerts(news).await;
        }
    }

    /// Whether this node evaluates a group, which includes sending its alerts to Alertmanagers.
    fn is_responsible_for(&self, name: &Name) -> bool {
        // Nodes of different releases must make the same choice.
        let (namespace, group) = grapevine_ruler::stored::group_name(&name.namespace, &name.group);

        self.is_chosen_for(&(&name.tenant, namespace, group), |node| node.settings.has_alertmanager)
    }

    /// Whether this node performs a task that only one node should. Nodes that are configured for it are preferred.
    fn is_chosen_for(&self, what: &impl Hash, is_configured: fn(&NodeRecord) -> bool) -> bool {
        let Some(placements) = &self.parts.placements else { return true };
        if !placements.knows_others() {
            return false;
        }
        if injected::is("alerts-with-others") {
            return true;
        }
        let placement = placements.now();
        if self.time_in_minority().is_some_and(|time| time < PEERS_WAIT_MAX) {
            return false;
        }
        let place = StreamId(u128::from(fingerprint(what)) << 64);
        let (members, preferred) = (placements.members(), placement.candidates(place));
        let live =
            placement.ring().members().iter().map(|member| &member.id).filter(|node| placement.is_live(node));
        let flaws = |node: &NodeId| {
            let record = members.records.get(node);
            record.map_or((false, true), |node| (!node.settings.evaluates_rules, !is_configured(node)))
        };
        // The others take a node that is stuck for one that is down. It goes on only if none of them can.
        let is_stuck = |node: &NodeId| {
            node == placement.me() && self.is_stuck() && !injected::is("keeps-rules-while-stuck")
        };
        let candidates = preferred.into_iter().chain(live);
        candidates.min_by_key(|node| (flaws(node), is_stuck(node), !placement.is_active(node)))
            == Some(placement.me())
    }

    fn is_stuck(&self) -> bool {
        self.parts.env.exec.health().check().is_err()
    }

    /// For how long fewer than half of the nodes have been live. A minority leaves the work to the others at first. It cannot
    /// tell whether they still run, so it then continues alone: a duplicate notification is better than none.
    fn time_in_minority(&self) -> Option<Duration> {
        let is_minority = self.parts.placements.as_ref()?.is_minority();
        let mut since = lock(&self.minority_since);
        *since = is_minority.then(|| since.unwrap_or_else(Instant::now));
        since.map(|since| if injected::is("silences-minority") { Duration::ZERO } else { since.elapsed() })
    }

    async fn keep_saving(&self) {
        for nth in 1_u64.. {
            tokio::select! {
                biased;
                () = sleep(SAVE_EVERY) => {}
                // If this node forgot in a crash what another one has sent, it would send that again after a failover.
                () = self.parts.alerts.queue_replicated() => sleep(SAVE_QUEUES_AFTER).await,
            }
            if !self.parts.alerts.is_urgent() && !nth.is_multiple_of(SAVE_ALL_EVERY) {
                continue;
            }
            if let Err(error) = self.parts.alerts.save().await {
                tracing::warn!(error = format!("{error:#}"), "failed to save the state of alerts; retrying");
            }
        }
    }
}
