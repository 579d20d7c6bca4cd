//! Runs a scenario from the start of the first node to the final check.
//!
//! First the cluster forms, unless clients start with the nodes. During the faults, queries may fail but must
//! not return wrong results. After the faults, pushes, complete results, uploads and agreement on the ring
//! must recover within a time limit. After a quiet period, storage amplification is measured. Finally all
//! nodes lose power once more, and all data must survive. A scenario with sites has its own phases (`fleet`).

mod backups;
mod clocks;
mod clones;
mod damage;
mod fleet;
mod inflict;
mod moves;
mod rotations;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::agent::Machine;
use crate::alerts::Alerts;
use crate::backups::Backups;
use crate::client::{Clients, Phase};
use crate::copies::Copies;
use crate::effects::Effects;
use crate::fleet::Fleet;
use crate::health::{self, Weight};
use crate::host::{Cluster, Incident, Order};
use crate::invariant::Invariant::{
    Amplification, LogMessages, MemoryRelease, NoCrashes, NoLoopback, Recovery,
};
use crate::logs;
use crate::member::{self, Nodes, Onlookers};
use crate::net::Network;
use crate::report::Outcome;
use crate::rot::Rot;
use crate::scenario::format::StoreKind;
use crate::scenario::{Options, Scenario};
use crate::schedule::{Event, Fault};
use crate::store::{FaultyStore, StoreFaults};
use crate::tails::Tails;
use crate::tiers::Tiers;
use crate::timeline::{self, Mark, Stretch};
use crate::trace;
use crate::watch::{LOOK_EVERY, Watch};

/// The delay before a node that exited is restarted.
const RESTART: Duration = Duration::from_secs(1);
/// How long a node stays down after a power loss in a sweep.
const SWEEP_DOWN: Duration = Duration::from_secs(1);
/// The fraction of unsynced changes that survive a power loss in a sweep, in thousandths.
const SWEEP_KEEP_PERMILLE: u64 = 500;

/// Runs a scenario on a new thread with deterministic time and randomness, and optionally writes the events to a file.
/// It changes the working directory, so a process can run only one scenario at a time.
///
/// # Errors
/// Fails if the simulator itself fails. Violations by the nodes are reported in the outcome.
pub fn run(scenario: Scenario, options: &Options, trace: Option<&Path>) -> Result<Outcome> {
    isolated(options.seed, trace, || run_here(scenario, options, Path::new(".")))
}

/// Runs a simulation on a deterministic thread, in an empty working directory.
pub(crate) fn isolated(
    seed: u64,
    trace: Option<&Path>,
    simulate: impl FnOnce() -> Result<Outcome> + Send,
) -> Result<Outcome> {
    ensure!(
        crate::det::is_linked(),
        "this executable was linked without the simulator's clock and randomness"
    );
    let root = tempfile::Builder::new().prefix("grapevine-sim-").tempdir_in(scratch())?;
    let before = std::env::current_dir()?;
    let ended = std::thread::scope(|scope| {
        let work = || {
            let _entered = crate::det::enter(seed);
            trace::begin(trace).context("failed to create the trace file")?;
            // Responses can contain file paths, so the paths must be the same in every run.
            std::env::set_current_dir(root.path())?;
            simulate()
        };
        // The stack is large enough for the parsers and compressors of a debug build.
        let thread = std::thread::Builder::new().stack_size(64 << 20).spawn_scoped(scope, work)?;
        thread.join().unwrap_or_else(|_| anyhow::bail!("the simulator panicked; see above"))
    });
    std::env::set_current_dir(before)?;
    ended
}

fn run_here(scenario: Scenario, options: &Options, root: &Path) -> Result<Outcome> {
    timeline::begin();
    let mut run = Run::new(scenario, options, root)?;
    let has_sites = !run.scenario.sites.is_empty();
    let ended = if has_sites { run.fleet_phases().map(Some) } else { run.all_phases().map(|()| None) };
    let mut violations = run.clients.violations();
    violations.extend(ended.as_ref().err().map(|error| format!("{error:#}")));
    violations.extend(run.judge_logs());
    let loops = run.cluster.network().traffic().links.into_keys().filter(|(from, to)| from == to);
    violations
        .extend(loops.map(|(node, _)| format!("{NoLoopback} node {node} sent to itself over the network")));
    for violation in &violations {
        timeline::mark(Mark::Objection, None, || violation.clone());
    }
    let Run { cluster, clients, scenario, weight, drill_host, fleet, .. } = run;
    let operations: u64 = (0..scenario.nodes.len()).map(|node| cluster.disk(node).operations()).sum();
    let (datagrams, traffic) = (cluster.network().sent(), cluster.network().traffic());
    let counts = if has_sites { fleet.facts() } else { clients.facts() };
    let mut facts = format!("{counts} disk_operations={operations} datagrams={datagrams}");
    let report = ended.ok().flatten();
    facts.extend(report.iter().map(|report| format!(" {}", report.facts())));
    let report = report.map(|report| report.to_string()).unwrap_or_default();
    if let Some(weight) = weight {
        facts += &format!(" amplification={weight:.4}");
    }
    let simulated = cluster.now();
    drop(cluster);
    let names = scenario.nodes.iter().map(|node| node.name.clone()).chain(["clients".into()]);
    let names = names.chain(scenario.expect.agent.then(|| "agent".into()));
    let names = names.chain(drill_host.map(|_| "restored".into())).collect();
    let (timeline, digest) = (timeline::end(), trace::end()?);
    Ok(Outcome { names, timeline, traffic, violations, digest, simulated, facts, report })
}

/// The parent directory of the disks. It is in memory if possible, because LMDB performs real syncs.
fn scratch() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() }
}

struct Run {
    scenario: Arc<Scenario>,
    cluster: Cluster,
    nodes: Nodes,
    tails: Tails,
    alerts: Alerts,
    clients: Clients,
    /// The clients and the model of the sites, if there are any.
    fleet: Rc<Fleet>,
    agent: Option<Machine>,
    backups: Backups,
    /// The host on which backups are restored at the end, if the run makes any.
    drill_host: Option<usize>,
    stores: Vec<FaultyStore>,
    /// The further stores of each node, if the scenario moves packs.
    tiers: Vec<Tiers>,
    seed: u64,
    effects: Effects,
    /// The remaining faults, with the next one last.
    events: Vec<Event>,
    /// Scheduled actions, in no particular order.
    due: Vec<(Duration, Due)>,
    members: Vec<Member>,
    /// The measured storage amplification.
    weight: Option<f64>,
    /// Whether a bug is injected. If so, the run ends at the first violation.
    /// When to sample the primaries and the nodes' resource usage next.
    look_at: Duration,
    watch: Watch,
    copies: Copies,
    /// When the cluster had formed. Fault times are relative to this.
    began: Duration,
    /// When the faults ended.
    healed: Duration,
    rot: Rot,
    rotations: rotations::Rotations,
    /// Nodes whose data may be damaged, so that a warning about them is true.
    damaged: BTreeSet<usize>,
    /// Parts of error messages that the faults so far justify.
    expected_errors: BTreeSet<&'static str>,
}

/// The simulator's state for one node.
#[derive(Clone, Debug, Default)]
struct Member {
    /// Whether the node should be running: it is not a spare and has not left.
    belongs: bool,
    /// Set while the node is stopping: the nodes to restart after it, and the interval between restarts.
    stopping: Option<(Vec<usize>, Duration)>,
    /// How long it stays down after its next clean stop, if not as briefly as usual.
    stays_down: Option<Duration>,
    leaving: bool,
    paused_until: Duration,
    /// How far its wall clock is from the true time, ns.
    skew: i64,
    /// If power is lost at a disk operation: the downtime, and the surviving fraction of unsynced changes.
    dies: (Duration, u64),
}

#[derive(Clone, Debug)]
enum Due {
    Start(usize),
    Upgrade(Vec<usize>, Duration),
    CorrectClock(usize),
    DestroyClone(usize),
}

impl Run {
    fn new(mut scenario: Scenario, options: &Options, root: &Path) -> Result<Self> {
        let mut events = std::mem::take(&mut scenario.events);
        events.reverse();
        let scenario = Arc::new(scenario);
        let seed = options.seed;
        let count = scenario.nodes.len();
        let buckets: Vec<FaultyStore> = (0..count).map(|node| FaultyStore::new(seed ^ node as u64)).collect();
        let stores: Vec<FaultyStore> = (0..count)
            .map(|node| match scenario.store.kind {
                StoreKind::Shared => {
                    buckets[scenario.cluster_of(node)[0]].another_way(seed, &format!("store {node}"))
                }
                StoreKind::Private => buckets[node].clone(),
            })
            .collect();
        let tiers = moves::tiers(&scenario, &stores, seed)?;
        let alerts = Alerts::default();
        let clients = Clients::new(Arc::clone(&scenario), alerts.clone(), seed);
        let (nodes, tails) = (Nodes::new(count), Tails::new(scenario.expect.resumed_tails));
        let fleet = Rc::new(Fleet::new(Arc::clone(&scenario), clients.clone(), seed)?);
        let mut programs = Vec::new();
        let backups = Backups::new(seed, clients.clone());
        for (node, store) in stores.iter().enumerate() {
            let config = member::configuration(&scenario, node, seed)?;
            let tails = scenario.expect.tails.then(|| tails.clone());
            let alerts = scenario.expect.alerts.then(|| alerts.clone());
            let site = scenario.site_of(node);
            let is_hub = site.is_none() && !scenario.sites.is_empty();
            let onlookers = Onlookers {
                nodes: nodes.clone(),
                tails,
                alerts,
                backups: Some(backups.clone()),
                is_hub,
                tiers: tiers.get(node).cloned(),
            };
            programs.push(match site {
                Some(site) => {
                    member::at_site(store.clone(), Arc::clone(&scenario), seed, fleet.token(site), onlookers)
                }
                None => member::followed(store.clone(), config, onlookers),
            });
        }
        programs.push(if scenario.sites.is_empty() {
            member::clients(clients.clone())
        } else {
            fleet.program()
        });
        let mut links = scenario.links.clone();
        let agent =
            scenario.expect.agent.then(|| Machine::new(programs.len(), clients.collected.clone(), seed));
        let agent =
            agent.map(|agent| if scenario.expect.agent_copies { agent.with_copies(seed) } else { agent });
        let agent =
            agent.map(|agent| if scenario.expect.agent_edits { agent.with_edits(seed) } else { agent });
        let agent = agent.map(|agent| if scenario.expect.agent_at_sea { agent.at_sea() } else { agent });
        let agent = agent.map(|agent| if scenario.expect.agent_has_joined { agent.joined() } else { agent });
        if let Some(agent) = &agent {
            programs.push(agent.program(count));
        }
        let makes_backups = events.iter().any(|event| matches!(event.fault, Fault::Backup { .. }));
        let drill_host = makes_backups.then_some(programs.len());
        programs.extend(makes_backups.then(|| backups.drill_program()));
        // These hosts are in the zone of the clients.
        while links.len() < programs.len() {
            links.push(links[count].clone());
            links.iter_mut().for_each(|from| from.push(from[count]));
        }
        let network = Network::of_links(seed, links);
        scenario.sites.iter().for_each(|site| network.add_uplink(site.nodes.clone(), site.bits_per_second));
        let cluster = Cluster::new(seed, root, network, programs)?;
        for node in 0..count {
            cluster.disk(node).set(|faults| {
                faults.syncs_lie = injected::is("syncs-lie");
                faults.folder_syncs_lie = injected::is("folder-syncs-lie");
            });
        }
        let effects = Effects::new(stores.clone(), good_store(&scenario), scenario.store.kind);
        let member = |node: usize| Member { belongs: !scenario.nodes[node].spare, ..Member::default() };
        let mut members: Vec<Member> = (0..count).map(member).collect();
        if let Some(operations) = options.dies_at {
            members[0].dies = (SWEEP_DOWN, SWEEP_KEEP_PERMILLE);
            cluster.disk(0).set(|faults| faults.dies_in = Some(operations));
        }
        let (due, look_at, watch) = (Vec::new(), Duration::ZERO, Watch::new(count));
        Ok(Run {
            scenario,
            cluster,
            nodes,
            tails,
            alerts,
            clients,
            fleet,
            agent,
            backups,
            drill_host,
            stores,
            tiers,
            seed,
            effects,
            events,
            due,
            members,
            weight: None,
            look_at,
            watch,
            copies: Copies::default(),
            began: Duration::ZERO,
            healed: Duration::ZERO,
            rot: Rot::new(seed),
            rotations: rotations::Rotations::default(),
            damaged: BTreeSet::new(),
            expected_errors: BTreeSet::new(),
        })
    }

    fn all_phases(&mut self) -> Result<()> {
        let bound = self.scenario.expect.recovery.0;
        self.start_all()?;
        if !self.scenario.workload.at_once {
            self.settle(bound)?;
        }
        self.cluster.start(self.scenario.clients())?;
        self.until(Phase::Faults, bound, "the data that is stored before the faults")?;
        self.fault_phase()?;
        self.await_rotations(bound)?;
        self.await_repair()?;
        self.clients.enter(Phase::Recovering);
        self.until(Phase::Recovered, bound, "pushes, complete query results and a flush")?;
        self.settle(bound)?;
        self.clients.hold_tails(&self.tails, self.began);
        self.await_expiry()?;
        self.await_balance()?;
        self.weigh()?;
        self.drill()?;
        self.await_released_memory(bound)?;
        if self.scenario.expect.alerts {
            self.alerts.judge_by(&self.scenario.expect).iter().for_each(|wrong| self.clients.tell(wrong));
        }
        state(None, "the cluster has recovered; all nodes lose power once more");
        for node in self.belonging() {
            self.lose_power(node, 0, None)?;
        }
        self.start_all()?;
        self.clients.enter(Phase::LastLook);
        self.until(Phase::Done, bound, "complete query results after the last power loss")
    }

    /// Injects the faults for the length of the scenario, and then ends them.
    fn fault_phase(&mut self) -> Result<()> {
        self.began = self.cluster.now();
        self.agent.iter_mut().for_each(|agent| agent.begin(self.began));
        self.move_packs()?;
        while self.cluster.now() < self.began + self.scenario.length {
            self.begin_faults()?;
            self.step()?;
        }
        self.heal()
    }

    fn belonging(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|node| self.members[*node].belongs).collect()
    }

    fn start_all(&mut self) -> Result<()> {
        self.belonging().into_iter().try_for_each(|node| self.start(node))
    }

    /// Steps until the clients reach a phase.
    fn until(&mut self, phase: Phase, bound: Duration, what: &str) -> Result<()> {
        let deadline = self.cluster.now() + bound;
        while self.clients.phase() < phase {
            self.step()?;
            let waiting = self.clients.waits_for();
            ensure!(self.cluster.now() < deadline, "{Recovery} not within {bound:?}: {what} ({waiting})");
        }
        Ok(())
    }

    /// Steps until the nodes agree on the ring and no replica is missing.
    fn settle(&mut self, bound: Duration) -> Result<()> {
        self.settle_nodes(bound, Self::belonging)
    }

    /// Like `settle`, for the nodes of one cluster.
    fn settle_nodes(&mut self, bound: Duration, nodes: impl Fn(&Self) -> Vec<usize>) -> Result<()> {
        let deadline = self.cluster.now() + bound;
        while let Some(unwell) = health::look(&self.nodes, &nodes(self)) {
            ensure!(self.cluster.now() < deadline, "not within {bound:?}: {unwell}");
            self.pass(LOOK_EVERY)?;
        }
        Ok(())
    }

    /// Steps until no node has memory reserved for queries. The clients are idle.
    fn await_released_memory(&mut self, bound: Duration) -> Result<()> {
        let deadline = self.cluster.now() + bound;
        while let Some(reserved) = health::reserved_memory(&self.nodes) {
            ensure!(self.cluster.now() < deadline, "{MemoryRelease} not within {bound:?}: {reserved}");
            self.pass(LOOK_EVERY)?;
        }
        Ok(())
    }

    fn pass(&mut self, time: Duration) -> Result<()> {
        let until = self.cluster.now() + time;
        while self.cluster.now() < until {
            self.step()?;
        }
        Ok(())
    }

    /// Steps until each line is on as many disks as it has replicas.
    fn await_balance(&mut self) -> Result<()> {
        let Some(bound) = self.scenario.expect.balanced_within else { return Ok(()) };
        let deadline = self.cluster.now() + bound.0;
        while let Some(misplaced) = self.copies.misplaced(&self.belonging(), self.scenario.replication_factor)
        {
            ensure!(self.cluster.now() < deadline, "not within {bound}: {misplaced}");
            self.pass(10 * LOOK_EVERY)?;
        }
        Ok(())
    }

    /// Waits for the quiet period, then checks the storage amplification.
    fn weigh(&mut self) -> Result<()> {
        let quiet = self.scenario.expect.quiet.0;
        self.pass(quiet)?;
        let Some(most) = self.scenario.expect.amplification else { return Ok(()) };
        if self.rot.has_damaged_packs() {
            return Ok(()); // The lines of a damaged pack cannot be counted.
        }
        let Weight { factor, surplus } = health::weigh(&self.stores[0], quiet, &self.nodes, &self.clients)?;
        self.weight = Some(factor);
        if factor > most {
            let surplus = surplus.join("; ");
            self.clients.tell(&format!(
                "{Amplification} the chunk store holds {factor:.3} times the pushed text; the limit is {most}: {surplus}"
            ));
        }
        Ok(())
    }

    fn step(&mut self) -> Result<()> {
        ensure!(!injected::is_any() || self.clients.violations().is_empty(), "the injected bug was found");
        self.effects.end_due(&self.cluster);
        self.do_due()?;
        self.retry_rotations();
        if self.cluster.now() >= self.look_at {
            self.look_at = self.cluster.now() + LOOK_EVERY;
            let excesses = self.watch.look(&self.nodes, &self.scenario);
            excesses.iter().for_each(|excess| self.clients.tell(excess));
            if self.scenario.expect.balanced_within.is_some() {
                let lost = self.copies.look(&self.stores, &self.nodes, self.scenario.replication_factor);
                lost.iter().for_each(|lost| self.clients.tell(lost));
            }
            if self.scenario.expect.alerts {
                self.alerts.look(&self.nodes).iter().for_each(|wrong| self.clients.tell(wrong));
                let stall =
                    self.scenario.expect.evaluations_within.and_then(|limit| self.alerts.stall(limit.0));
                stall.iter().for_each(|stall| self.clients.tell(stall));
            }
        }
        self.note_trouble();
        self.observe_links();
        self.agent.iter_mut().try_for_each(|agent| agent.step(&mut self.cluster))?;
        for (host, incident) in self.cluster.step()? {
            if let Some(agent) = self.agent.as_mut().filter(|agent| agent.host() == host) {
                agent.on_incident(&mut self.cluster, incident)?;
                continue;
            }
            match incident {
                Incident::DiskDied => {
                    let (down, keep_permille) = self.members[host].dies;
                    self.lose_power(host, keep_permille, Some(down))?;
                }
                Incident::Ended(result) if Some(host) == self.drill_host => {
                    self.cluster.crash(host);
                    result?;
                }
                Incident::Ended(result) => self.ended(host, result)?,
            }
        }
        Ok(())
    }

    fn ended(&mut self, node: usize, result: Result<()>) -> Result<()> {
        ensure!(node < self.members.len(), "the clients exited unexpectedly: {result:?}");
        self.nodes.let_go(node);
        self.cluster.crash(node);
        timeline::open(Stretch::Down, node, "stopped");
        let told = std::mem::take(&mut self.members[node].stopping);
        let leaving = std::mem::take(&mut self.members[node].leaving);
        self.clients.note_trouble(node);
        if let Err(error) = &result {
            state(Some(node), &format!("ended: {error:#}"));
            self.clients.node_ended();
            self.restore_state_files(node, &format!("{error:#}"))?;
        } else if leaving {
            state(Some(node), "has left");
            self.clients.set_member(node, false);
            self.members[node] = Member::default();
            return Ok(());
        } else {
            ensure!(told.is_some(), "{NoCrashes} node {node} exited unexpectedly");
            state(Some(node), "has stopped");
        }
        let restart = self.cluster.now() + self.members[node].stays_down.take().unwrap_or(RESTART);
        self.due.push((restart, Due::Start(node)));
        self.upgrade_next(restart, told);
        Ok(())
    }

    fn upgrade_next(&mut self, after: Duration, told: Option<(Vec<usize>, Duration)>) {
        if let Some((rest, apart)) = told {
            self.due.push((after + apart, Due::Upgrade(rest, apart)));
        }
    }

    /// Handles a crashed process. A pending stop or decommission is abandoned.
    fn crashed(&mut self, node: usize, why: &str, down: Option<Duration>) {
        timeline::open(Stretch::Down, node, why);
        let now = self.cluster.now();
        let told = std::mem::take(&mut self.members[node].stopping);
        self.members[node].leaving = false;
        self.members[node].paused_until = Duration::ZERO;
        timeline::close(Stretch::Paused, node);
        self.upgrade_next(now, told);
        if let Some(down) = down.filter(|_| self.members[node].belongs) {
            self.due.push((now + down, Due::Start(node)));
        }
    }

    fn lose_power(&mut self, node: usize, keep_permille: u64, down: Option<Duration>) -> Result<()> {
        state(Some(node), &format!("loses power; {keep_permille} ‰ of unsynced writes survive"));
        self.nodes.let_go(node);
        self.cluster.lose_power(node, keep_permille)?;
        self.crashed(node, "power", down);
        Ok(())
    }

    fn start(&mut self, node: usize) -> Result<()> {
        if self.cluster.is_up(node) || !self.members[node].belongs {
            return Ok(());
        }
        state(Some(node), "starts");
        timeline::close(Stretch::Down, node);
        self.clients.set_member(node, true);
        self.clients.note_trouble(node);
        if self.scenario.discovery {
            self.cluster.network().pods(|pods| pods.start(node, self.cluster.now()));
        }
        self.cluster.start(node)
    }

    fn do_due(&mut self) -> Result<()> {
        let now = self.cluster.now();
        if self.due.iter().all(|(at, _)| *at > now) {
            return Ok(());
        }
        let (over, later): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.due).into_iter().partition(|(at, _)| *at <= now);
        self.due = later;
        over.into_iter().try_for_each(|(_, due)| match due {
            Due::Start(node) => self.start(node),
            Due::CorrectClock(node) => {
                self.correct_clock(node);
                Ok(())
            }
            Due::DestroyClone(host) => {
                self.destroy_clone(host);
                Ok(())
            }
            Due::Upgrade(mut nodes, apart) => {
                if nodes.is_empty() {
                    return Ok(());
                }
                let (node, told) = (nodes.remove(0), Some((nodes, apart)));
                let is_going = self.members[node].stopping.is_some() || self.members[node].leaving;
                if self.cluster.is_up(node) && !is_going {
                    state(Some(node), "begins a clean shutdown");
                    self.members[node].stopping = told;
                    self.cluster.order(node, Order::Stop);
                } else {
                    self.upgrade_next(now, told);
                }
                Ok(())
            }
        })
    }

    fn note_trouble(&mut self) {
        self.effects.note_trouble(&self.clients);
        self.damaged.iter().for_each(|node| self.clients.note_trouble(*node));
        for (_, due) in &self.due {
            match due {
                Due::CorrectClock(node) => self.clients.note_trouble(*node),
                Due::DestroyClone(host) => {
                    let original = self.scenario.nodes[*host].clone_of;
                    original.into_iter().chain([*host]).for_each(|node| self.clients.note_trouble(node));
                }
                Due::Start(_) | Due::Upgrade(..) => {}
            }
        }
        let now = self.cluster.now();
        for node in 0..self.members.len() {
            if self.cluster.is_up(node) {
                self.clients.note_running(node);
            }
            let paused = self.members[node].paused_until > now;
            if !paused {
                timeline::close(Stretch::Paused, node);
            }
            if paused || !self.cluster.is_up(node) || self.cluster.disk(node).is_failing() {
                self.clients.note_trouble(node);
            }
        }
    }

    /// Ends all faults at once.
    fn heal(&mut self) -> Result<()> {
        state(None, "all faults end");
        self.healed = self.cluster.now();
        self.effects.end_all(&self.cluster);
        self.destroy_clones();
        (0..self.members.len()).for_each(|node| self.correct_clock(node));
        self.agent.iter_mut().for_each(|agent| agent.heal(&self.cluster));
        for (node, member) in self.members.iter_mut().enumerate() {
            if member.leaving {
                // Requests must succeed from now on, so clients use only the nodes that stay.
                self.clients.set_member(node, false);
            }
            member.paused_until = Duration::ZERO;
            self.cluster.resume(node);
            self.cluster.disk(node).set(|faults| {
                (faults.dies_in, faults.room) = (None, None);
                (faults.failing_syncs, faults.failing_writes) = (0, 0);
            });
        }
        self.note_trouble();
        self.clients.enter(Phase::Repairing);
        self.start_all()
    }

    /// Reports unexpected errors in the logs, and expected messages that are missing.
    fn judge_logs(&self) -> Vec<String> {
        let expect = &self.scenario.expect;
        let lines = logs::take();
        let has = |line: &logs::Line, part: &String| line.text.contains(part.as_str());
        let mut unexpected: BTreeMap<String, usize> = BTreeMap::new();
        for line in lines.iter().filter(|line| line.is_error) {
            let is_justified = self.expected_errors.iter().any(|part| line.text.contains(part));
            if !is_justified && !expect.errors.iter().chain(&expect.messages).any(|part| has(line, part)) {
                *unexpected.entry(line.text.clone()).or_default() += 1;
            }
        }
        let missing = expect.messages.iter().filter(|part| !lines.iter().any(|line| has(line, part)));
        let missing = missing.map(|part| format!("{LogMessages} no node logged `{part}`"));
        let told = |(text, count)| format!("{LogMessages} logged as an error ({count} times): {text}");
        unexpected.into_iter().map(told).chain(missing).collect()
    }
}

fn state(node: Option<usize>, text: &str) {
    timeline::mark(Mark::State, node, || text.to_owned());
}

/// The baseline behavior of the chunk store, without scheduled faults.
fn good_store(scenario: &Scenario) -> StoreFaults {
    let half = (scenario.store.failures * 500.0) as u64;
    StoreFaults {
        latency: scenario.store.latency.0,
        jitter: scenario.store.jitter.0,
        fail_before_permille: half,
        fail_after_permille: half,
        puts_lie: injected::is("puts-lie"),
        ..StoreFaults::default()
    }
}
