//! The TOML format of a scenario. Every setting is documented here and in `three-nodes.toml` or `fleet.toml`.
//!
//! Unknown settings, nodes and zones are errors. `super::read` fills in the defaults and converts the file
//! into a [`Scenario`](super::Scenario).

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use grapevine_base::config::units::{ByteSize, Period};
use serde::Deserialize;

/// The whole file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// A one-sentence description.
    pub about: String,
    /// The simulated duration of the fault phase, not including the recovery.
    #[serde(default = "minute")]
    pub length: Period,
    /// The nodes, in order. The clients have their own host.
    pub node: Vec<Node>,
    /// The sites. If there are any, the nodes are their hub.
    #[serde(default)]
    pub(crate) site: Vec<Site>,
    /// The links between zones. Unlisted links have a latency of 2 ms, or 10 ms in a scenario with sites.
    #[serde(default)]
    pub link: Vec<Link>,
    /// The replication settings.
    #[serde(default)]
    pub cluster: Cluster,
    /// Settings for all nodes, as in their configuration file: `[config.head]`, then `age_max = "10s"`.
    #[serde(default)]
    pub config: toml::Table,
    /// The chunk store.
    #[serde(default)]
    pub store: Store,
    /// The client workload.
    #[serde(default)]
    pub workload: Workload,
    /// Faults drawn from the seed.
    #[serde(default)]
    pub faults: Generator,
    /// Faults at fixed times; one list entry each, in any order.
    #[serde(default)]
    pub fault: Vec<Fault>,
    /// The invariants to check.
    #[serde(default)]
    pub expect: Expect,
}

fn minute() -> Period {
    Period::seconds(60)
}

/// A node, or several nodes that differ only in their names.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// The node's name. With `count`, it is the prefix of the numbered names.
    pub name: String,
    /// The node's zone. Links and faults refer to zones, and replicas are spread across zones first.
    #[serde(default)]
    pub zone: String,
    /// The node's weight in the ring. The default is 100.
    #[serde(default = "hundred")]
    pub weight: u16,
    /// The number of such nodes, named `n1`, `n2` and so on.
    pub count: Option<usize>,
    /// Whether the node is absent at the start, until a `join` fault starts it.
    #[serde(default)]
    pub spare: bool,
    /// Settings for this node, which override the shared ones.
    #[serde(default)]
    pub config: toml::Table,
}

fn hundred() -> u16 {
    100
}

/// A site, or a group of sites that differ only in their names.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Site {
    /// The site's name, or with `count` the prefix of the numbered names. It is also the zone of the nodes.
    pub(crate) name: String,
    /// The number of such sites.
    pub(crate) count: Option<usize>,
    /// The number of nodes at each site.
    #[serde(default = "one")]
    pub(crate) nodes: usize,
    #[serde(default)]
    pub(crate) link: SiteLink,
    /// The forwarding rules, as in `site.forward`.
    #[serde(default)]
    pub(crate) forward: Vec<String>,
    #[serde(default)]
    pub(crate) workload: SiteWorkload,
    /// Settings for the site's nodes, which override the shared ones.
    #[serde(default)]
    pub(crate) config: toml::Table,
}

/// The link between a site and the hub.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct SiteLink {
    /// The bandwidth in each direction, such as `64kbit/s`.
    pub(crate) bandwidth: String,
    pub(crate) round_trip: Period,
    /// The fraction of packets that are lost in each direction.
    pub(crate) loss: f64,
}

impl Default for SiteLink {
    fn default() -> Self {
        SiteLink {
            bandwidth: "10Mbit/s".to_owned(),
            round_trip: Period(Duration::from_millis(40)),
            loss: 0.0,
        }
    }
}

/// The lines that a site ingests during the fault phase.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct SiteWorkload {
    /// The values of the label `app`. Each is one stream.
    pub(crate) apps: Vec<String>,
    /// Lines per second, across all streams.
    pub(crate) lines_per_second: f64,
    /// The fraction of lines that are late.
    pub(crate) late: f64,
    /// The maximum age of a late line.
    pub(crate) late_by: Period,
}

impl Default for SiteWorkload {
    fn default() -> Self {
        SiteWorkload {
            apps: vec!["pos".to_owned(), "web".to_owned()],
            lines_per_second: 2.0,
            late: 0.0,
            late_by: Period::seconds(3600),
        }
    }
}

/// The link between two zones, or within one zone (`between = ["a", "a"]`). The clients' zone is `clients`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// The two zones.
    pub between: [String; 2],
    /// The minimum delay of a datagram, at least 2 ms.
    pub latency: Period,
    /// The maximum additional delay. The default is a tenth of the latency.
    pub jitter: Option<Period>,
    /// The fraction of datagrams that are lost, such as 0.01.
    #[serde(default)]
    pub loss: f64,
    /// The fraction of datagrams that are duplicated.
    #[serde(default)]
    pub duplicates: f64,
}

/// The replication settings. A single node runs without a cluster.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// The number of replicas of each stream.
    pub replication_factor: usize,
    /// The number of replicas that must have a push on disk before it is acknowledged.
    pub write_acks: usize,
    /// Whether the nodes run like pods: each start draws a new address, and they find each other through DNS.
    pub(crate) discovery: bool,
}

impl Default for Cluster {
    fn default() -> Self {
        Cluster { replication_factor: 3, write_acks: 2, discovery: false }
    }
}

/// Whether the nodes share a chunk store.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum StoreKind {
    /// One bucket for all nodes.
    #[default]
    Shared,
    /// A directory for each node.
    Private,
}

/// The baseline behavior of the chunk store, without scheduled faults.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Store {
    /// Whether the store is shared or private.
    pub kind: StoreKind,
    /// The minimum duration of a request.
    pub latency: Period,
    /// The maximum additional delay.
    pub jitter: Period,
    /// The fraction of requests that fail. Half of them fail after taking effect.
    pub failures: f64,
}

/// The client workload during the fault phase.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Workload {
    /// The number of active streams. A stream is replaced by a new one after a few thousand lines.
    pub streams: u64,
    /// Lines per second, across all streams.
    pub lines_per_second: f64,
    /// Maximum number of lines per stream in one push.
    pub batch: u64,
    /// Queries per second, including log queries and counts.
    pub queries_per_second: f64,
    /// The length of each period with pushes.
    pub busy: Period,
    /// The pause between two `busy` periods. 0 means no pause.
    pub quiet: Period,
    /// The clients' request timeout.
    pub patience: Period,
    /// Whether clients start together with the nodes, instead of after the cluster has formed.
    pub at_once: bool,
    /// Whether every other query searches for one line by its text.
    pub needles: bool,
    /// Whether lines are counted through a parsed field, so that nodes cache columns and results.
    pub fields: bool,
    /// Right after a push is acknowledged, every node is queried for its first stream.
    pub read_back: bool,
    /// Each query is preceded by one whose client disconnects at once.
    pub(crate) abandoned_queries: bool,
    /// Every other query is an export.
    pub(crate) exports: bool,
}

impl Default for Workload {
    fn default() -> Self {
        Workload {
            streams: 6,
            lines_per_second: 60.0,
            batch: 12,
            queries_per_second: 1.2,
            busy: Period::seconds(60),
            quiet: Period::ZERO,
            patience: Period::seconds(5),
            at_once: false,
            needles: false,
            fields: false,
            read_back: false,
            abandoned_queries: false,
            exports: false,
        }
    }
}

/// A kind of fault, as on the command line.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
#[value(rename_all = "kebab-case")]
pub enum Kind {
    /// The network is partitioned, in one or both directions.
    Partition,
    /// A process is killed.
    Crash,
    /// A host loses power, usually at a chosen disk operation.
    Power,
    /// A disk is full.
    DiskFull,
    /// Syncs and writes fail.
    DiskError,
    /// A wall clock jumps.
    Clock,
    /// The chunk store is unavailable, or slow and unreliable.
    Store,
    /// Links drop packets.
    Loss,
    /// Links duplicate packets.
    Dup,
    /// Links reorder packets.
    Reorder,
    /// A host is suspended.
    Pause,
    /// A spare node joins, or one that left comes back.
    Join,
    /// A node is decommissioned.
    Leave,
    /// A node is stopped cleanly and restarted.
    Upgrade,
    /// Bits flip in a pack, a sidecar, the index, the WAL or a state file.
    Rot,
    /// Bits flip in a pack in the chunk store.
    RotPack,
    /// Bits flip in a sidecar.
    RotSidecar,
    /// Bits flip in the index.
    RotIndex,
    /// Bits flip in the write-ahead log, and the node restarts.
    RotWal,
    /// Bits flip in a state file, and the node restarts.
    RotState,
    /// Reads from a disk fail.
    ReadError,
    /// A disk is slow.
    SlowDisk,
    /// The clock of one node or of all is wrong by minutes to years, and is corrected later.
    WrongClock,
    /// A copy of a node's data directory runs beside the original.
    Clone,
    /// A node is backed up.
    Backup,
    /// A node is killed, and its last backup is restored over its data.
    Restore,
    /// A site's link is down, and its connections are reset.
    LinkDown,
    /// A site's link drops all packets.
    LinkSilent,
    /// A site loses all its data. Without sites, a node does.
    Wipe,
}

/// The files that bit rot damages.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    /// A pack in the node's chunk store, which may be the shared one.
    Pack,
    /// A pack that waits for its upload.
    Spool,
    /// A sidecar.
    Sidecar,
    /// The LMDB file of a day.
    Index,
    /// A segment of the write-ahead log.
    Wal,
    /// Any other file of the data directory: rules, searches, delete requests, the node's identity.
    State,
}

/// Faults drawn from the seed.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Generator {
    /// The kinds of faults. A kind that is listed twice is drawn twice as often.
    pub kinds: Vec<Kind>,
    /// The number of faults per simulated minute.
    pub per_minute: f64,
    /// Swarm testing: each seed uses its own random subset of `kinds`.
    pub swarm: bool,
}

/// Selects nodes by name, by site, by zone as in `zone:kitchen`, or with `all` or `clients`.
pub type Nodes = Vec<String>;

/// A scripted fault. `at` is relative to when the cluster has formed, and `down` and `length` are durations.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Fault {
    /// Kills processes. All written data stays on their disks.
    Crash { at: Period, nodes: Nodes, down: Period },
    /// Cuts the power. A random fraction `keep` of the unsynced changes survives.
    Power {
        at: Period,
        nodes: Nodes,
        down: Period,
        #[serde(default)]
        keep: f64,
    },
    /// Suspends hosts.
    Pause { at: Period, nodes: Nodes, length: Period },
    /// Offsets wall clocks by `by`, such as `-5m` or `2y`. They are corrected after `length`, or when all faults end.
    Clock { at: Period, nodes: Nodes, by: String, length: Option<Period> },
    /// Cuts the power of all nodes for a time that may be days or years. Their clocks are right when they start again.
    SwitchedOff { at: Period, length: Period },
    /// Flips bits in one file of each node; a pack is the same on all. With `down`, the node is killed first
    /// and restarts after that time.
    Rot {
        at: Period,
        nodes: Nodes,
        target: Target,
        #[serde(default = "one")]
        bits: u32,
        down: Option<Period>,
    },
    /// The fraction `failures` of disk reads fails. A private chunk store is on the same disk.
    ReadError { at: Period, nodes: Nodes, failures: f64, length: Period },
    /// Each piece of disk work takes between half and one and a half times `latency`.
    SlowDisk { at: Period, nodes: Nodes, latency: Period, length: Period },
    /// No disk work completes, and none fails.
    HungDisk { at: Period, nodes: Nodes, length: Period },
    /// Starts a copy of each node's disk on another host, named as in `n1-clone`, and destroys it after `length`.
    Clone { at: Period, nodes: Nodes, length: Period },
    /// Backs up running nodes. If no node holds every stream, all nodes are backed up.
    Backup { at: Period, nodes: Nodes },
    /// Kills nodes, and after `down` restores their last complete backup over their data and starts them.
    Restore { at: Period, nodes: Nodes, down: Period },
    /// Limits the free disk space to `room`.
    DiskFull { at: Period, nodes: Nodes, room: ByteSize, length: Period },
    /// Makes the given numbers of syncs and writes fail.
    DiskError { at: Period, nodes: Nodes, syncs: u32, writes: u32 },
    /// Makes the chunk store unavailable to these nodes, or to all if none is named.
    StoreOut {
        at: Period,
        #[serde(default)]
        nodes: Nodes,
        length: Period,
    },
    /// Slows the chunk store down, and makes the fraction `failures` of requests fail.
    StoreSlow { at: Period, latency: Period, failures: f64, length: Period },
    /// All links of these nodes drop and duplicate the given fractions of datagrams, and add a delay of up to `jitter`.
    Weather {
        at: Period,
        nodes: Nodes,
        #[serde(default)]
        loss: f64,
        #[serde(default)]
        duplicates: f64,
        #[serde(default)]
        jitter: Period,
        length: Period,
    },
    /// Blocks traffic from `from` to `to`, and in the other direction too unless `one_way` is set.
    Partition {
        at: Period,
        from: Nodes,
        to: Nodes,
        #[serde(default)]
        one_way: bool,
        length: Period,
    },
    /// Starts spare nodes, or nodes that left.
    Join { at: Period, nodes: Nodes },
    /// Decommissions nodes.
    Leave { at: Period, nodes: Nodes },
    /// Stops nodes cleanly, all at once, and starts them after `down`.
    Stop { at: Period, nodes: Nodes, down: Period },
    /// Restarts nodes cleanly, one at a time. Each stops once the previous one has been up for `apart`.
    Upgrade { at: Period, nodes: Nodes, apart: Period },
    /// Runs `grapevine cluster rotate-key` on each of these nodes at once, and repeats it until it succeeds.
    RotateKey { at: Period, nodes: Nodes },
    /// Runs `grapevine cluster revoke NODE` on the node `through`, and repeats it until it succeeds.
    Revoke { at: Period, node: String, through: String },
    /// Resets the connections of sites, and makes new ones fail. `sites` has names of sites or groups, or `all`.
    LinkDown { at: Period, sites: Vec<String>, length: Period },
    /// Drops all packets between sites and the hub.
    LinkSilent { at: Period, sites: Vec<String>, length: Period },
    /// Destroys all data of sites. After `down`, they start empty with the same tokens.
    /// Without sites, this destroys the disks of `nodes` instead.
    Wipe {
        at: Period,
        #[serde(alias = "nodes")]
        sites: Vec<String>,
        down: Period,
    },
    /// Pushes `lines` lines to each site, with timestamps that are spread over the last `over`.
    Backfill { at: Period, sites: Vec<String>, lines: u64, over: Period },
}

fn one<T: From<u8>>() -> T {
    T::from(1)
}

/// Which lines with equal timestamps must keep their arrival order.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Ties {
    /// Lines of the same push.
    #[default]
    WithinPushes,
    /// Also lines of different pushes, if the earlier push was acknowledged before the later one was sent.
    AcrossPushes,
}

/// The scenario's invariants, in addition to those that every run checks.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Expect {
    /// The time limit for recovery after the faults end.
    pub recovery: Period,
    /// The time limit for a query on a healthy node, regardless of faults on other nodes.
    pub answers_within: Option<Period>,
    /// Whether the faults are only planned work, so that no query or tail may warn or fail before the final power loss.
    pub(crate) no_warnings: bool,
    /// The time limit for a push on any node.
    pub pushes_within: Option<Period>,
    /// Whether each node has a live tail. Tails on healthy nodes must send each line exactly once. Other tails that
    /// stayed open may miss lines if they sent a warning.
    pub tails: bool,
    /// Whether those tails resume from their positions when their nodes return. No warning then excuses a missing line.
    pub(crate) resumed_tails: bool,
    /// Whether clients push alarms. Each must cause one firing and one resolved notification. Alarms last two minutes,
    /// so `quiet` must be longer.
    pub alerts: bool,
    /// With `alerts`: whether the alarms are new errors, each of which must be announced once and never resolved.
    pub(crate) new_errors: bool,
    /// With `alerts`: the findings of `doctor` that must be announced, and no others. There are no alarms then.
    pub(crate) findings: Vec<ExpectedFinding>,
    /// How long it may take from an alarm's line to its notification. With this, the receiver has no outages.
    pub(crate) alerts_within: Option<Period>,
    /// With private stores: checks every deletion of a pack, and that each line is on exactly as many disks as it has
    /// replicas this long after the cluster has recovered.
    pub(crate) balanced_within: Option<Period>,
    /// Moves the packs to a new store, to a cold store and back, each within this time. The fault phase lasts until then.
    pub(crate) moves_within: Option<Period>,
    /// How long rules may go without an evaluation.
    pub(crate) evaluations_within: Option<Period>,
    /// Whether an alarm may fire again, as it does when a clock jumps over its line and back.
    pub(crate) alarms_may_refire: bool,
    /// Whether a host runs an agent, which must deliver each line of its logs once. The fault phase may then last at
    /// most four minutes.
    pub agent: bool,
    /// Whether the agent's logs are also copied, replaced by longer copies and rotated into another directory.
    pub(crate) agent_copies: bool,
    /// Whether the agent also has logs that are edited, overwritten, or rotated to where no pattern leads. It needs healthy
    /// nodes.
    pub(crate) agent_edits: bool,
    /// Whether the agent also has thin links, wrong clocks, a share that hangs and reloads, and rotated files may be deleted.
    pub(crate) agent_at_sea: bool,
    /// Whether the agent knows only the first node, and must learn the others.
    pub(crate) agent_has_joined: bool,
    /// Whether clients save a rule group, a search and a delete request, which every node must return unchanged at the end.
    pub state: bool,
    /// Whether clients edit a dashboard through all nodes. No acknowledged edit may be lost.
    pub(crate) dashboards: bool,
    /// Whether clients send equal JSON lines and retry each request. None may be lost, and only faults may duplicate them.
    pub(crate) equal_lines: bool,
    /// Damaged packs are repaired within this time after the faults end, and results are complete again. Without it, results
    /// may stay partial, with a warning, after bit rot in a pack or the WAL.
    pub repair_within: Option<Period>,
    /// Clients push lines to the oldest day that `limits.retention_period` keeps. These must stay until they expire by the
    /// true time, and be deleted within this time after they expired and the faults ended.
    pub expiry_within: Option<Period>,
    /// How strictly order is checked.
    pub ties: Ties,
    /// The time without pushes before the storage amplification is measured. Required for `amplification`.
    pub quiet: Period,
    /// The maximum ratio of the text in the chunk store to the text that clients sent.
    pub amplification: Option<f64>,
    /// Substrings of the ERROR messages that nodes may log.
    pub errors: Vec<String>,
    /// Substrings of the WARN or ERROR messages that some node must log.
    pub messages: Vec<String>,
}

/// A finding of `doctor` that must fire once and resolve once. Its times count from the start of the nodes.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExpectedFinding {
    pub(crate) kind: String,
    pub(crate) node: String,
    pub(crate) fires_by: Period,
    pub(crate) lasts_until: Period,
}

impl Default for Expect {
    fn default() -> Self {
        Expect {
            recovery: Period::seconds(120),
            answers_within: None,
            no_warnings: false,
            pushes_within: None,
            agent: false,
            agent_copies: false,
            agent_edits: false,
            agent_at_sea: false,
            agent_has_joined: false,
            state: false,
            dashboards: false,
            equal_lines: false,
            repair_within: None,
            expiry_within: None,
            tails: false,
            resumed_tails: false,
            alerts: false,
            new_errors: false,
            findings: Vec::new(),
            alerts_within: None,
            balanced_within: None,
            moves_within: None,
            evaluations_within: None,
            alarms_may_refire: false,
            ties: Ties::default(),
            quiet: Period::ZERO,
            amplification: None,
            errors: Vec::new(),
            messages: Vec::new(),
        }
    }
}

/// Converts a fraction to thousandths.
pub(super) fn permille(key: &str, part: f64) -> Result<u64> {
    ensure!(
        (0.0..=1.0).contains(&part),
        "`{key}` = `{part}` is invalid; it must be a fraction from 0.0 to 1.0"
    );
    Ok((part * 1000.0).round() as u64)
}

/// Settings of the configuration as `--set` would give them.
pub(crate) fn flattened(config: &toml::Table) -> BTreeMap<String, String> {
    let mut flat = BTreeMap::new();
    for (key, value) in config {
        match value {
            toml::Value::Table(inner) => {
                flat.extend(inner.iter().map(|(name, value)| (format!("{key}.{name}"), text(value))));
            }
            value => _ = flat.insert(key.clone(), text(value)),
        }
    }
    flat
}

fn text(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}
