//! The simulated clients, which push to and query any node, and check each result against the ledger.

mod alarm;
mod ask;
mod dashboards;
mod equal_lines;
mod expiring;
mod export;
mod measure;
mod push;
mod saved;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::sleep;

use crate::agent;
use crate::alerts::Alerts;
use crate::check::Ledger;
use crate::det;
use crate::invariant::Invariant::{Coverage, JustifiedWarnings};
use crate::net::address;
use crate::random::Random;
use crate::scenario::Scenario;
use crate::tails::Tails;
use crate::wire::Client;
use crate::workload::Workload;

/// The port on which nodes serve clients.
pub const HTTP_PORT: u16 = 3100;
/// The delay between retries of an operation that must eventually succeed.
const AGAIN: Duration = Duration::from_millis(500);
/// With more counts than this, each stream is counted by one node instead of all.
const COUNTS_MAX: usize = 200;

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Clients store the data that must exist before the first fault.
    Preparing,
    /// Faults are injected. Requests may fail, but no result may be wrong.
    Faults,
    /// The faults are over, and clients are idle while the nodes repair damage.
    Repairing,
    /// All faults have ended, and every operation must start to succeed again.
    Recovering,
    /// Every operation has succeeded again.
    Recovered,
    /// The final check, after one more power loss.
    LastLook,
    /// All checks are complete.
    Done,
}

/// The clients and their shared state. They survive node crashes and are cheap to clone.
#[derive(Clone, Debug)]
pub struct Clients {
    scenario: Arc<Scenario>,
    lines: Workload,
    alerts: Alerts,
    /// The lines that the agent must deliver, if the scenario has an agent.
    pub(crate) collected: agent::ledger::Ledger,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    ledger: Ledger,
    violations: Vec<String>,
    /// The violations already reported, so that later results do not repeat them.
    told: BTreeSet<String>,
    waits_for: String,
    /// The nodes that can be queried: those that have started and have not been removed.
    members: BTreeSet<usize>,
    /// When each node last had a fault. The last element is for the chunk store.
    trouble: Vec<Option<Duration>>,
    /// When each node's process was last seen running.
    ran_at: Vec<Option<Duration>>,
    counts: Counts,
    /// Whether data may have been destroyed, so that results may stay partial.
    accepts_partial: bool,
    /// How far the true time is ahead of the simulated time, ns.
    switched_off: i64,
    /// The titles of the dashboard panels whose addition was acknowledged.
    panels: Vec<String>,
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Pushes sent, including retries.
    pub pushes: u64,
    /// Push attempts that did not succeed.
    pub refused: u64,
    /// Query responses that could be parsed.
    pub answers: u64,
    /// Query responses with a warning.
    pub incomplete: u64,
    /// Queries that failed or got no response.
    pub unanswered: u64,
    /// Nodes that exited with an error.
    pub ended: u64,
}

impl State {
    fn tell(&mut self, violation: &str) {
        let phase = self.phase;
        if self.told.insert(format!("{phase:?}: {violation}")) {
            let at = det::elapsed().as_secs_f64();
            self.violations.push(format!("at {at:.3} s, {violation}"));
        }
    }
}

impl Clients {
    /// Creates the clients for a scenario.
    pub fn new(scenario: Arc<Scenario>, alerts: Alerts, seed: u64) -> Self {
        let lines = Workload { seed };
        let nodes = &scenario.nodes;
        let prepares = scenario.expect.state || scenario.expect.expiry_within.is_some();
        let state = State {
            phase: if prepares { Phase::Preparing } else { Phase::Faults },
            ledger: Ledger::new(lines, scenario.expect.ties),
            violations: Vec::new(),
            told: BTreeSet::new(),
            waits_for: String::new(),
            members: (0..nodes.len()).filter(|node| !nodes[*node].spare).collect(),
            trouble: vec![None; nodes.len() + 1],
            ran_at: vec![None; nodes.len()],
            counts: Counts::default(),
            accepts_partial: false,
            switched_off: 0,
            panels: Vec::new(),
        };
        Clients { scenario, lines, alerts, collected: Default::default(), state: Arc::new(Mutex::new(state)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current phase.
    pub fn phase(&self) -> Phase {
        self.state().phase
    }

    /// Sets the current phase.
    pub fn enter(&self, phase: Phase) {
        self.state().phase = phase;
    }

    /// Sets whether the clients may send requests to a node.
    pub(crate) fn set_member(&self, node: usize, is_member: bool) {
        let mut state = self.state();
        if is_member { _ = state.members.insert(node) } else { _ = state.members.remove(&node) }
    }

    /// Records that a node has a fault now. The number after the last node stands for the chunk store.
    pub(crate) fn note_trouble(&self, node: usize) {
        self.state().trouble[node] = Some(det::elapsed());
        self.alerts.note_trouble(node);
    }

    /// When any of these nodes last had a fault.
    pub(crate) fn last_trouble(&self, nodes: &[usize]) -> Option<Duration> {
        let state = self.state();
        nodes.iter().filter_map(|node| state.trouble[*node]).max()
    }

    /// Data may have been destroyed: from now on, a result with a warning need not become complete.
    pub(crate) fn accept_partial_results(&self) {
        self.state().accepts_partial = true;
    }

    pub(crate) fn accepts_partial_results(&self) -> bool {
        self.state().accepts_partial
    }

    /// A node's process is running now, so it can store pushes.
    pub(crate) fn note_running(&self, node: usize) {
        self.state().ran_at[node] = Some(det::elapsed());
    }

    /// The violations so far.
    pub fn violations(&self) -> Vec<String> {
        self.state().violations.clone()
    }

    /// Reports a violation.
    pub fn tell(&self, violation: &str) {
        self.state().tell(violation);
    }

    /// Describes the clients' current operation and the last response.
    pub fn waits_for(&self) -> String {
        self.state().waits_for.clone()
    }

    /// Counts a node that exited with an error. The clients do not decide whether that is a violation.
    pub(crate) fn node_ended(&self) {
        self.state().counts.ended += 1;
    }

    /// The statistics so far.
    pub fn counts(&self) -> Counts {
        self.state().counts
    }

    /// How many times a line was sent.
    pub(crate) fn times_sent(&self, line: &str) -> usize {
        self.state().ledger.times_sent(line)
    }

    /// Checks the live tails that have been open since `since` against the acknowledged lines, if the scenario has
    /// tails.
    pub(crate) fn hold_tails(&self, tails: &Tails, since: Duration) {
        if !self.scenario.expect.tails {
            return;
        }
        let mut state = self.state();
        let nodes = tails.begun_by(since);
        for stream in state.ledger.streams() {
            for &node in &nodes {
                let may_lack = !self.scenario.expect.resumed_tails
                    && tails.warning_since(node, since).is_some()
                    && state.trouble[node].is_some_and(|at| at > since);
                let owed = if may_lack { BTreeSet::new() } else { state.ledger.owed(stream) };
                tails.verify(node, stream, &owed).iter().for_each(|wrong| state.tell(wrong));
            }
        }
        for &node in nodes.iter().filter(|_| self.scenario.expect.no_warnings) {
            if let Some(warning) = tails.warning_since(node, since) {
                state.tell(&format!(
                    "{JustifiedWarnings} planned work has affected the tail on node {node}: {warning}"
                ));
            }
        }
        if nodes.is_empty() {
            state.tell(&format!("{Coverage} no live tail was checked, because every node restarted"));
        }
    }

    /// The statistics as text.
    pub fn facts(&self) -> String {
        let state = self.state();
        let lines = state.ledger.acknowledged();
        let Counts { pushes, refused, answers, incomplete, unanswered, ended } = state.counts;
        format!(
            "acknowledged_lines={lines} pushes={pushes} refused={refused} answers={answers} \
             incomplete={incomplete} unanswered={unanswered} ended={ended}"
        )
    }

    /// Pushes and queries through all phases. Never returns.
    pub async fn run(&self, client: Client) {
        if self.phase() == Phase::Preparing {
            self.save_state(&client).await;
            self.push_expiring(&client).await;
            self.enter(Phase::Faults);
        }
        let pushers = (0..self.pushers()).map(|pusher| self.push_all(&client, pusher));
        // Requests in flight when the faults end are finished first. Pushes to one stream never overlap, so their order
        // is known.
        tokio::join!(
            join_all(pushers),
            self.ask_all(&client),
            join(self.alarm_all(&client), self.edit_dashboards(&client)),
            join(self.watch_expiring(&client), self.push_equal_lines(&client)),
            self.wait_for(Phase::Recovering),
        );
        self.recover(&client).await;
        self.enter(Phase::Recovered);
        self.wait_for(Phase::LastLook).await;
        self.look_at_all(&client).await;
        self.enter(Phase::Done);
        std::future::pending().await
    }

    fn patience(&self) -> Duration {
        self.scenario.workload.patience.0
    }

    async fn wait_for(&self, phase: Phase) {
        while self.phase() < phase {
            sleep(Duration::from_millis(10)).await;
        }
    }

    fn members(&self) -> Vec<usize> {
        self.state().members.iter().copied().collect()
    }

    fn any_member(&self, random: &mut Random) -> Option<usize> {
        let members = self.members();
        let place = random.below(members.len().max(1) as u64) as usize;
        members.get(place).copied()
    }

    /// Checks every stream: its lines on one node, a metric query on another, and its line count on every node. The
    /// lines are read only once, because reading whole streams dominates the cost of a run.
    async fn look_at_all(&self, client: &Client) {
        while self.scenario.expect.agent && !self.has_collected(client).await {
            sleep(4 * AGAIN).await;
        }
        self.check_saved_state(client).await;
        self.check_dashboards(client).await;
        for node in self.members() {
            self.check_expiring(client, node).await;
        }
        let streams = self.state().ledger.streams();
        let members = self.members();
        let counted = if streams.len() * members.len() <= COUNTS_MAX { members.len() } else { 1 };
        for (place, stream) in streams.into_iter().enumerate() {
            let mut nodes = members.iter().copied().cycle().skip(place % members.len());
            for node in nodes.clone().take(counted) {
                self.must_count(client, node, stream).await;
            }
            if let (Some(of_lines), Some(of_measure)) = (nodes.next(), nodes.next()) {
                self.must_measure(client, of_lines, of_measure, stream).await;
            }
        }
    }

    async fn must_count(&self, client: &Client, node: usize, stream: u64) {
        while !self.count(client, node, stream).await {
            sleep(AGAIN).await;
        }
    }

    /// Waits until everything succeeds again: pushes to every stream and through every node, and complete results
    /// before and after a flush of every node.
    async fn recover(&self, client: &Client) {
        let streams = match &self.state().ledger.streams()[..] {
            [] => (0..self.scenario.workload.streams).collect(),
            streams => streams.to_vec(),
        };
        let members = self.members();
        for place in 0..streams.len().max(members.len()) {
            let Some(stream) = streams.get(place % streams.len().max(1)) else { break };
            self.must_push(client, members[place % members.len()], *stream).await;
        }
        self.look_at_all(client).await;
        for node in members {
            loop {
                let answer = client.call(server(node), "POST", "/flush", &[], self.patience()).await;
                if answer.as_ref().is_some_and(|(status, _)| *status == 204) {
                    break;
                }
                self.state().waits_for = format!("a flush of node {node}: {}", told(answer.as_ref()));
                sleep(AGAIN).await;
            }
        }
        self.look_at_all(client).await;
    }
}

/// The address on which a node serves clients.
pub(crate) fn server(node: usize) -> SocketAddr {
    (address(node), HTTP_PORT).into()
}

/// Describes a response for a message.
pub(crate) fn told(answer: Option<&(u16, bytes::Bytes)>) -> String {
    match answer {
        None => "no response".into(),
        Some((status, body)) => {
            let text: String = String::from_utf8_lossy(body).chars().take(200).collect();
            format!("{status} {text}")
        }
    }
}
