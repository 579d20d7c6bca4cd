//! Drives alerting: asks the querier what rules ask, keeps what follows, and tells people. What decides is in
//! `grapevine_ruler`.
//!
//! ```text
//! rounds     begins the evaluation of each group that is due and this member's
//! evaluation evaluates a group: its rules beside each other where they may
//! asking     asks what a rule asks, and finds the lines behind alerts
//! late       looks at alerts again for lines that came late
//! jumps      keeps clock jumps from repeating notifications
//! telling    queues the notifications that are due, one queue for each `destination`
//! delivery   sends queued notifications in order; `sending` decides about retries
//! external   adds external labels and the tenant
//! alertmanager, deadman   send alerts to Alertmanagers, and call the dead man's switch
//! health     reports destinations that fail
//! lease      lets one node at a time notify a tenant's receivers
//! receivers  who is told, and how: a file of the operator's
//! outbox     sends over HTTP and `smtp`
//! recording  keeps recorded series as streams; what waits in `queue`, `remote` sends to a Prometheus
//! directory  brings in rule files
//! trial      when rules would have fired, and which cannot
//! ```
//!
//! **Invariant.** A partial result resolves no alert, and fires one only if the complete result would.

mod alertmanager;
mod asking;
mod deadman;
mod delivery;
mod destination;
pub(crate) mod directory;
mod evaluation;
mod external;
mod health;
pub mod identity;
mod jumps;
mod late;
mod lease;
pub mod outbox;
mod queue;
mod received;
pub mod receivers;
mod recording;
mod remote;
mod rounds;
mod sending;
mod smtp;
mod telling;
#[cfg(test)]
mod tests;
pub mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use std::time::Duration;

use grapevine_gossip::membership::State;
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::{SECOND, fingerprint};
use grapevine_storage::stream::StreamId;
use tokio::time::sleep;

use self::jumps::Jumps;
use self::outbox::{Outbox, SystemOutbox};
use self::queue::Queue;
use self::received::Received;
use self::receivers::Receivers;
use self::sending::{DeadmanState, Sending};
use crate::config::latest::{Latest, TooOften};
use crate::config::rules::Rules as RulesConfig;
use crate::distributor::Distributor;
use crate::env::Env;
use crate::limits::TenantLimits;
use crate::metrics::Metrics;
use crate::planted::{self, Bug};
use crate::querier::Querier;
use crate::replication::{Placements, Replication};
use crate::rules::Rules;
use crate::rules::alerts::KnownAlerts;
use crate::rules::kept::Name;
use crate::rules::late::LateLines;

/// How often it is looked whether something is due.
const TICK: Duration = Duration::from_secs(1);
/// How long evaluations and notifications wait for the other nodes. It is longer than a node needs to notice that it is cut
/// off. After that, a duplicate notification is better than none.
const HELD_MAX: Duration = Duration::from_secs(30);
/// After so long without a look this node was asleep, ns.
const ASLEEP: i64 = 5 * SECOND;
/// How long what is known may be on no disk.
const SAVE_EVERY: Duration = Duration::from_secs(2);
/// How long a notification queue from another node may be on no disk. It usually changes twice within this time.
const SAVE_QUEUES_AFTER: Duration = Duration::from_millis(200);
/// After how many periods of `SAVE_EVERY` the state is saved although no alert has changed.
const SAVE_ALL_EVERY: u64 = 15;

/// The kind of problem for a receivers file with an error.
const RECEIVERS: &str = "invalid_receivers";

/// What alerting works with.
#[derive(Debug)]
pub struct Parts {
    /// Time, threads, the node's directory.
    pub env: Env,
    /// What the operator wants.
    pub config: Latest<RulesConfig>,
    /// Whether tenants are told apart.
    pub has_tenants: bool,
    /// The limits of tenants.
    pub limits: Arc<TenantLimits>,
    /// Answers what rules ask.
    pub querier: Arc<Querier>,
    /// Takes recorded series.
    pub distributor: Arc<Distributor>,
    /// The rule groups.
    pub rules: Arc<Rules>,
    /// How alerts are.
    pub alerts: Arc<KnownAlerts>,
    /// Who does what in a cluster; none for a node that stands alone.
    pub placements: Option<Arc<Placements>>,
    /// Tells the other members.
    pub replication: Option<Arc<Replication>>,
    /// What is counted.
    pub metrics: Arc<Metrics>,
}

/// This node's part in alerting.
#[derive(Debug)]
pub struct Ruler {
    parts: Parts,
    receivers: RwLock<Arc<Receivers>>,
    outbox: OnceLock<Arc<dyn Outbox>>,
    /// Groups whose evaluation is under way.
    evaluating: Mutex<BTreeSet<Name>>,
    sending: Mutex<Sending>,
    /// Held while a notification queue is read and rewritten.
    queue_lock: Mutex<()>,
    alertmanagers: Mutex<BTreeMap<(url::Url, Name), Received>>,
    deadman: Mutex<DeadmanState>,
    jumps: Mutex<Jumps>,
    remote: Option<Queue>,
    /// Whether it was said that alerts reach nobody.
    complained: AtomicBool,
    late: Arc<LateLines>,
}

impl Ruler {
    /// Puts it together; nothing happens until it [runs](Ruler::run).
    ///
    /// # Errors
    /// The file of receivers cannot be used.
    pub async fn open(parts: Parts) -> anyhow::Result<Arc<Self>> {
        let receivers = Receivers::open(&parts.env.exec, &parts.config.receivers).await?;
        let url = parts.config.remote_write().map_err(anyhow::Error::msg)?;
        let remote = url.map(|url| Queue::new(url, &parts.env.data_dir));
        let late = Arc::new(LateLines::new(parts.config.late_lines.nanos()));
        parts.distributor.note_late_lines(late.clone());
        Ok(Arc::new(Ruler {
            parts,
            receivers: RwLock::new(Arc::new(receivers)),
            outbox: OnceLock::new(),
            evaluating: Mutex::default(),
            sending: Mutex::default(),
            queue_lock: Mutex::default(),
            alertmanagers: Mutex::default(),
            deadman: Mutex::default(),
            jumps: Mutex::default(),
            remote,
            complained: AtomicBool::new(false),
            late,
        }))
    }

    /// Evaluates, tells and keeps until it is dropped.
    pub async fn run(self: Arc<Self>) {
        if !self.parts.config.evaluate {
            tracing::info!("rules are kept and not evaluated here: `rules.evaluate` is off");
            // Those that evaluate them want to know all the same.
            return self.tell_of_late_lines().await;
        }
        tokio::join!(
            self.clone().begin_rounds(),
            self.clone().keep_telling(),
            self.keep_saving(),
            self.watch_directory(),
            self.tell_of_late_lines(),
            self.send_series(),
        );
    }

    /// Saves and replicates what would otherwise be lost when the node stops.
    pub(crate) async fn finish(&self) {
        self.pass_on_late_lines().await;
        if let Err(error) = self.parts.alerts.save().await {
            tracing::warn!(error = format!("{error:#}"), "failed to save the state of alerts");
        }
    }

    /// Sends by this instead of over the network.
    ///
    /// # Panics
    /// If something was sent already.
    pub fn send_by(&self, outbox: Arc<dyn Outbox>) {
        assert!(self.outbox.set(outbox).is_ok(), "there is one way out, from the beginning");
    }

    fn outbox(&self) -> Arc<dyn Outbox> {
        self.outbox.get_or_init(|| Arc::new(SystemOutbox::default())).clone()
    }

    /// Who is told now.
    pub fn receivers(&self) -> Arc<Receivers> {
        self.receivers.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the file of receivers again.
    ///
    /// # Errors
    /// It cannot be used; then the receivers stay.
    pub fn reload(&self) -> anyhow::Result<()> {
        let receivers = Receivers::read(&self.parts.config.receivers);
        self.report_invalid_files(RECEIVERS, receivers.as_ref().err().map(|error| format!("{error:#}")));
        self.tell_these(receivers?);
        Ok(())
    }

    /// Tells these from now on.
    pub fn tell_these(&self, receivers: Receivers) {
        *self.receivers.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(receivers);
    }

    /// Goes by other wishes of the operator from now on, but for those that are read once, as it starts.
    ///
    /// # Errors
    /// That was done too often.
    pub fn take_over(&self, config: RulesConfig) -> Result<(), TooOften> {
        self.parts.config.replace(config)
    }

    /// Whoever was asleep does not know what others did meanwhile, and asks them before it goes on. `last` is when this was
    /// called last, ns.
    async fn ask_after_sleep(&self, last: &mut i64) {
        let now = self.parts.env.clock.now();
        let was_asleep = *last != 0 && now.abs_diff(*last) > ASLEEP.unsigned_abs();
        *last = now;
        if was_asleep {
            self.ask_others().await;
            *last = self.parts.env.clock.now();
        }
    }

    /// Learns what the other members know of alerts; says whether enough of them answered.
    async fn ask_others(&self) -> bool {
        match &self.parts.replication {
            Some(replication) => replication.swap_alerts().await,
            None => true,
        }
    }

    /// This member's name; empty for a node that stands alone.
    fn me(&self) -> String {
        self.parts.placements.as_ref().map(|all| all.now().me().as_str().to_owned()).unwrap_or_default()
    }

    /// Whether anybody is told of alerts.
    pub fn has_listeners(&self) -> bool {
        !self.receivers().list.is_empty() || !self.parts.config.alertmanager_url.is_empty()
    }

    /// How alerts are.
    pub fn alerts(&self) -> &KnownAlerts {
        &self.parts.alerts
    }

    /// Notes what is so from now on, here and with all members.
    pub async fn note(&self, news: Vec<(Key, What)>) {
        let news = self.parts.alerts.put(news);
        if let Some(replication) = &self.parts.replication {
            replication.tell_alerts(news).await;
        }
    }

    /// Whether this member does something that one member is to do.
    fn is_mine(&self, what: &impl Hash) -> bool {
        let Some(placements) = &self.parts.placements else { return true };
        if !placements.knows_others() {
            return false;
        }
        if planted::is(Bug::AlertsWithOthers) {
            return true;
        }
        let placement = placements.now();
        let members = placement.view().peers().values().filter(|peer| peer.profile.state != State::Left);
        // Who is cut off with few others leaves it to the many. Of two each goes on alone: better told twice than never.
        if !placements.are_half(members.filter(|peer| placement.is_live(&peer.id)).count()) {
            return false;
        }
        let place = StreamId(u128::from(fingerprint(what)) << 64);
        let able = placement.candidates(place);
        let able = able.into_iter().filter(|member| self.parts.alerts.takes_part(member));
        let mut able: Vec<_> = able.collect();
        able.sort_by_key(|member| !placement.is_active(member));
        able.first().is_some_and(|first| *first == placement.me())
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
                tracing::warn!(error = format!("{error:#}"), "how alerts are cannot be written");
            }
        }
    }
}
