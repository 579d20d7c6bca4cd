//! Scenarios: the cluster, its faults and its invariants.
//!
//! A scenario is a file ([`mod@format`]). It is either built in ([`SCENARIOS`]) or given by its path.

pub mod format;
mod read;
mod sites;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use grapevine_base::config::units::Period;

use self::format::{Expect, File, Generator, Kind, Store, Workload};
pub(crate) use self::sites::SitePlan;
use crate::net::Weather;
use crate::schedule::{self, Actors, Event, Fault};

/// Options that override or extend a scenario.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The seed, which determines the whole run.
    pub seed: u64,
    /// Overrides the number of nodes.
    pub nodes: Option<usize>,
    /// Overrides the duration of the fault phase.
    pub length: Option<Duration>,
    /// Overrides the kinds of random faults.
    pub kinds: Option<Vec<Kind>>,
    /// Whether each seed uses its own subset of the fault kinds, even if the scenario does not ask for it.
    pub swarm: bool,
    /// Overrides the number of random faults.
    pub events: Option<usize>,
    /// Faults to skip, by number.
    pub skip: Vec<usize>,
    /// Cuts the first node's power after this many disk operations, counted from its start.
    pub dies_at: Option<u64>,
}

/// A built-in scenario.
#[derive(Clone, Copy, Debug)]
pub struct Shipped {
    /// The name of the scenario.
    pub name: &'static str,
    /// The contents of its file.
    pub text: &'static str,
}

macro_rules! shipped {
    ($($name:literal),+ $(,)?) => {
        [$(Shipped { name: $name, text: include_str!(concat!("scenarios/", $name, ".toml")) }),+]
    };
}

/// All built-in scenarios.
pub const SCENARIOS: &[Shipped] = &shipped![
    "lone-node",
    "three-nodes",
    "five-nodes-two-zones",
    "grows-and-shrinks",
    "two-flaky-shops-and-a-head-office",
    "rolling-upgrade-at-peak",
    "ship-at-sea",
    "one-rack-loses-power",
    "all-power-lost",
    "partition-and-heal",
    "restart-behind-a-broken-switch",
    "leaves-as-a-switch-breaks",
    "little-memory",
    "flush-during-replay",
    "needles-in-many-streams",
    "field-queries",
    "exports",
    "young-cluster",
    "flush-during-query",
    "strict-quorum",
    "cut-off-while-joining",
    "one-of-three-goes-and-comes",
    "five-are-cut-in-two",
    "alerts-as-members-die",
    "alerts-without-a-node",
    "alerts-as-clocks-jump",
    "clean-stop-behind-a-partition",
    "agent-through-rotations",
    "agent-through-copies",
    "agent-through-edits",
    "bit-rot",
    "bit-rot-on-one-node",
    "two-damaged-replicas",
    "wrong-clocks",
    "switched-off",
    "cloned-node",
    "backups",
    "dashboard-edits",
    "key-rotation",
    "pods",
    "reused-addresses",
    "fleet",
    "month-offline",
    "fifty-slow-sites",
    "forwarding-cost",
    "scale-out",
    "differing-retention",
    "unequal-disks",
    "empty-disks",
    "moving-packs",
    "agent-follows-nodes",
    "agent-at-sea",
    "new-errors",
    "hung-disks",
    "node-problems"
];

/// A node of a scenario.
#[derive(Clone, Debug, PartialEq)]
pub struct NodePlan {
    /// The name of the node.
    pub name: String,
    /// The zone of the node.
    pub zone: String,
    /// The weight of the node in the ring.
    pub weight: u16,
    /// Whether the node is absent at the start.
    pub spare: bool,
    /// For the host on which a clone runs: the node that it copies.
    pub clone_of: Option<usize>,
    /// The node's settings and their values, as for `--set`.
    pub config: BTreeMap<String, String>,
}

/// A validated scenario, with all names resolved.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The name or path of the scenario.
    pub name: String,
    /// A short description.
    pub about: String,
    /// The duration of the fault phase.
    pub length: Duration,
    /// The nodes. Those of sites come last.
    pub nodes: Vec<NodePlan>,
    /// The sites, whose hub is formed by the other nodes.
    pub(crate) sites: Vec<SitePlan>,
    /// The links, indexed by sender and receiver. The clients' host is last.
    pub links: Vec<Vec<Weather>>,
    /// The number of replicas of each stream.
    pub replication_factor: usize,
    /// The number of replicas that must acknowledge a push.
    pub write_acks: usize,
    /// Whether the nodes find each other through DNS, and change their addresses.
    pub(crate) discovery: bool,
    /// The chunk store.
    pub store: Store,
    /// The client workload.
    pub workload: Workload,
    /// The invariants to check.
    pub expect: Expect,
    /// The faults, in order of time.
    pub events: Vec<Event>,
}

impl Scenario {
    /// Loads a built-in scenario by name, or a scenario file by path, and applies the options.
    ///
    /// # Errors
    /// Fails if the scenario does not exist or is invalid.
    pub fn load(name: &str, options: &Options) -> Result<Self> {
        Self::parse(name, &text_of(name)?, options)
    }

    fn parse(name: &str, text: &str, options: &Options) -> Result<Self> {
        let file: File = toml::from_str(text).with_context(|| format!("failed to read scenario `{name}`"))?;
        sites::check_supported(&file, &text.parse()?, options)
            .and_then(|()| read::scenario(name, file, options))
            .with_context(|| format!("scenario `{name}`"))
    }

    /// The host number of the clients.
    pub fn clients(&self) -> usize {
        self.nodes.len()
    }

    /// Whether the scenario has more than one node.
    pub fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    /// The site that a node belongs to, if any.
    pub(crate) fn site_of(&self, node: usize) -> Option<usize> {
        self.sites.iter().position(|site| site.nodes.contains(&node))
    }

    /// All nodes of a node's cluster. Each site is a cluster, and so are the remaining nodes, which include node 0.
    pub(crate) fn cluster_of(&self, node: usize) -> Vec<usize> {
        match self.site_of(node) {
            Some(site) => self.sites[site].nodes.clone(),
            None => (0..self.sites.first().map_or(self.nodes.len(), |site| site.nodes[0])).collect(),
        }
    }

    /// The retention period of the first node; none if lines are kept indefinitely.
    pub(crate) fn retention(&self) -> Option<Duration> {
        let period: Period = self.nodes.first()?.config.get("limits.retention_period")?.parse().ok()?;
        (!period.is_zero()).then_some(period.0)
    }

    /// Merges the scripted and the random faults, numbers them in order of time, and removes the skipped ones.
    fn schedule(&mut self, mut fixed: Vec<(Duration, Fault)>, generator: &Generator, options: &Options) {
        let minutes = self.length.as_secs_f64() / 60.0;
        let count = options.events.unwrap_or((generator.per_minute * minutes).round() as usize);
        let present = (0..self.nodes.len()).filter(|node| !self.nodes[*node].spare).collect();
        let clones = self.nodes.iter().filter(|node| node.clone_of.is_some()).count();
        let keep = self.replication_factor.min(self.nodes.len() - clones);
        let actors = Actors { nodes: self.nodes.len(), clones, present, keep, sites: self.sites.len() };
        let kinds = match generator.swarm {
            true => schedule::swarm(options.seed, &generator.kinds),
            false => generator.kinds.clone(),
        };
        fixed.extend(schedule::draw(options.seed, &actors, &kinds, count, self.length));
        fixed.sort_by_key(|(at, _)| *at);
        let events = fixed.into_iter().enumerate().map(|(number, (at, fault))| Event { number, at, fault });
        self.events = events.filter(|event| !options.skip.contains(&event.number)).collect();
    }
}

/// The text of a built-in scenario or of a scenario file.
///
/// # Errors
/// Fails if the name is unknown or the file cannot be read.
pub fn text_of(name: &str) -> Result<String> {
    if let Some(shipped) = SCENARIOS.iter().find(|shipped| shipped.name == name) {
        return Ok(shipped.text.to_owned());
    }
    if !name.contains(['/', '.']) {
        bail!(
            "unknown scenario `{name}`; run `grapevine-sim list` to see the names, or give the path of a \
             file"
        );
    }
    std::fs::read_to_string(PathBuf::from(name))
        .with_context(|| format!("failed to read the scenario `{}`", Path::new(name).display()))
}
