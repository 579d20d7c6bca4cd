//! The fault schedule, which is scripted by the scenario or drawn from the seed.
//!
//! It is drawn before the run, so that a failing seed can be minimized by removing faults without changing
//! the others.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::net::Outage;
use crate::random::Random;
use crate::scenario::format::{Kind, Target};

/// A fault of nodes, disks, links or the chunk store. Hosts are given by number, and the clients' host follows the last
/// node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nodes lose power. Each unsynced change survives with a probability of `keep_permille` thousandths.
    PowerLoss { nodes: Vec<usize>, down: Duration, keep_permille: u64 },
    /// A node loses power after this many more disk operations.
    DiskDies { node: usize, operations: u64, down: Duration, keep_permille: u64 },
    /// Processes are killed.
    Crash { nodes: Vec<usize>, down: Duration },
    /// Hosts are suspended.
    Pause { nodes: Vec<usize>, length: Duration },
    /// Wall clocks have this offset from now on.
    ClockJump { nodes: Vec<usize>, nanos: i64 },
    /// Disks have only `room` bytes of free space.
    DiskFull { nodes: Vec<usize>, room: u64, length: Duration },
    /// The given numbers of syncs and writes fail.
    DiskErrors { nodes: Vec<usize>, syncs: u32, writes: u32 },
    /// The chunk store is unavailable to these nodes.
    StoreOut { nodes: Vec<usize>, length: Duration },
    /// The chunk store is slow, and requests fail before or after they take effect.
    StoreSlow { latency: Duration, before_permille: u64, after_permille: u64, length: Duration },
    /// The links of these nodes drop, duplicate and reorder datagrams.
    BadWeather {
        nodes: Vec<usize>,
        loss_permille: u64,
        duplicate_permille: u64,
        jitter: Duration,
        length: Duration,
    },
    /// Traffic from `from` to `to` is blocked, and in the other direction too unless `one_way` is set.
    Partition { from: Vec<usize>, to: Vec<usize>, one_way: bool, length: Duration },
    /// Spare nodes, or nodes that left, are started.
    Join { nodes: Vec<usize> },
    /// Nodes are decommissioned.
    Leave { nodes: Vec<usize> },
    /// Nodes are stopped cleanly, and started after `down`.
    Stop { nodes: Vec<usize>, down: Duration },
    /// Nodes are restarted cleanly, one at a time.
    Upgrade { nodes: Vec<usize>, apart: Duration },
    /// Wall clocks are wrong for a while. With `down`, the nodes lose power and start with the wrong time.
    WrongClock { nodes: Vec<usize>, nanos: i64, length: Duration, down: Option<Duration> },
    /// All nodes lose power, and this much true time passes before they start again.
    SwitchedOff { length: Duration },
    /// Bits flip in one file of each node. With `down`, the nodes are killed first.
    Rot { nodes: Vec<usize>, target: Target, bits: u32, down: Option<Duration> },
    /// This fraction of disk reads fails, in thousandths.
    ReadErrors { nodes: Vec<usize>, permille: u64, length: Duration },
    /// Disk work takes about this long.
    SlowDisk { nodes: Vec<usize>, latency: Duration, length: Duration },
    /// Disk work waits without an error.
    HungDisk { nodes: Vec<usize>, length: Duration },
    /// Copies of these nodes run beside them.
    Clone { nodes: Vec<usize>, length: Duration },
    /// Running nodes are backed up.
    Backup { nodes: Vec<usize> },
    /// Nodes are killed, and start again after a restore of their last backup.
    Restore { nodes: Vec<usize>, down: Duration },
    /// Each of these nodes rotates the cluster key.
    RotateKey { nodes: Vec<usize> },
    /// The node `through` revokes another node, which keeps running.
    Revoke { node: usize, through: usize },
    /// The links of these sites fail. Sites are numbered in the order of the scenario.
    Link { sites: Vec<usize>, outage: Outage, length: Duration },
    /// Sites lose all their disks and chunk stores, and are reinstalled with their tokens. Without sites, these are nodes.
    Wipe { sites: Vec<usize>, down: Duration },
    /// Each site ingests lines whose timestamps are spread over the past.
    Backfill { sites: Vec<usize>, lines: u64, over: Duration },
}

/// A scheduled fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The position in the schedule, as used by `--skip`.
    pub number: usize,
    /// The start time.
    pub at: Duration,
    /// The fault to inject.
    pub fault: Fault,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}: {:?}", self.number, self.fault)
    }
}

/// The hosts that faults can affect.
#[derive(Clone, Debug)]
pub struct Actors {
    /// The number of nodes, including spares. The clients' host follows them.
    pub nodes: usize,
    /// How many of `nodes`, the last ones, are hosts for clones.
    pub clones: usize,
    /// The nodes that run from the start.
    pub present: BTreeSet<usize>,
    /// The minimum number of nodes that remain after decommissions.
    pub keep: usize,
    /// The number of sites.
    pub sites: usize,
}

/// Draws up to `events` faults of the given kinds, at random times within `length`.
pub fn draw(
    seed: u64,
    actors: &Actors,
    kinds: &[Kind],
    events: usize,
    length: Duration,
) -> Vec<(Duration, Fault)> {
    if kinds.is_empty() {
        return Vec::new();
    }
    let mut random = Random::of_part(seed, "schedule");
    let mut times: Vec<Duration> =
        (0..events).map(|_| millis(&mut random, 500, length.as_millis() as u64)).collect();
    times.sort_unstable();
    let mut artist = Artist {
        random,
        actors: actors.clone(),
        present: actors.present.clone(),
        rotting: None,
        backed_up: None,
    };
    times.into_iter().filter_map(|at| Some((at, artist.fault(kinds)?))).collect()
}

/// A random subset of the kinds that is not empty. Without the other kinds in their way, rare combinations of faults become
/// likely (Groce et al.: "Swarm Testing", ISSTA 2012).
pub fn swarm(seed: u64, kinds: &[Kind]) -> Vec<Kind> {
    let mut random = Random::of_part(seed, "swarm");
    let distinct: BTreeSet<Kind> = kinds.iter().copied().collect();
    loop {
        let chosen: BTreeSet<Kind> = distinct.iter().copied().filter(|_| random.permille(500)).collect();
        if !chosen.is_empty() || kinds.is_empty() {
            return kinds.iter().copied().filter(|kind| chosen.contains(kind)).collect();
        }
    }
}

fn millis(random: &mut Random, least: u64, most: u64) -> Duration {
    Duration::from_millis(random.within(least..=most.max(least)))
}

struct Artist {
    random: Random,
    actors: Actors,
    /// The nodes in the cluster after the faults drawn so far.
    present: BTreeSet<usize>,
    /// The one node whose packs and WAL rot or are wiped, so that other replicas survive.
    rotting: Option<usize>,
    /// The node that was last backed up.
    backed_up: Option<usize>,
}

impl Artist {
    fn fault(&mut self, kinds: &[Kind]) -> Option<Fault> {
        let kind = kinds[self.random.below(kinds.len() as u64) as usize];
        let down = millis(&mut self.random, 10, 3000);
        let length = millis(&mut self.random, 500, 12_000);
        let keep_permille = [0, 100, 500, 900][self.random.below(4) as usize];
        let node = self.member()?;
        let nodes = vec![node];
        Some(match kind {
            Kind::Power => match self.random.below(5) {
                0 => Fault::PowerLoss { nodes, down, keep_permille },
                _ => Fault::DiskDies { node, operations: self.random.within(0..=120), down, keep_permille },
            },
            Kind::Crash => Fault::Crash { nodes, down },
            Kind::Pause => Fault::Pause { nodes, length },
            Kind::Clock => Fault::ClockJump { nodes, nanos: clock_jump(&mut self.random) },
            Kind::DiskFull => Fault::DiskFull { nodes, room: self.random.below(200_000), length },
            Kind::DiskError => {
                let (syncs, writes) = (self.random.below(3) as u32, self.random.below(3) as u32);
                Fault::DiskErrors { nodes, syncs, writes }
            }
            Kind::Store => self.store(length),
            Kind::Loss | Kind::Dup | Kind::Reorder => self.weather(kind, length),
            Kind::Partition => self.partition(length),
            Kind::Join => return self.join(),
            Kind::Leave => return self.leave(node),
            Kind::Upgrade => Fault::Upgrade { nodes, apart: down },
            Kind::Rot => {
                let targets = [Target::Pack, Target::Sidecar, Target::Index, Target::Wal, Target::State];
                let target = targets[self.random.below(targets.len() as u64) as usize];
                self.rot(node, target, down)
            }
            Kind::RotPack => self.rot(node, Target::Pack, down),
            Kind::RotSidecar => self.rot(node, Target::Sidecar, down),
            Kind::RotIndex => self.rot(node, Target::Index, down),
            Kind::RotWal => self.rot(node, Target::Wal, down),
            Kind::RotState => self.rot(node, Target::State, down),
            Kind::ReadError => {
                let permille = [20, 200, 1000][self.random.below(3) as usize];
                Fault::ReadErrors { nodes, permille, length }
            }
            Kind::SlowDisk => {
                let most = [20, 200, 2000][self.random.below(3) as usize];
                Fault::SlowDisk { nodes, latency: millis(&mut self.random, 2, most), length: length * 2 }
            }
            Kind::WrongClock => self.wrong_clock(nodes, length, down),
            Kind::Clone => Fault::Clone { nodes, length: length * 2 },
            Kind::LinkDown => Fault::Link { sites: self.site(), outage: Outage::Down, length: length * 3 },
            Kind::LinkSilent => {
                Fault::Link { sites: self.site(), outage: Outage::Silent, length: length * 3 }
            }
            Kind::Wipe if self.actors.sites == 0 => {
                Fault::Wipe { sites: vec![*self.rotting.get_or_insert(node)], down }
            }
            Kind::Wipe => Fault::Wipe { sites: self.site(), down },
            Kind::Backup => {
                self.backed_up = Some(node);
                Fault::Backup { nodes }
            }
            Kind::Restore => Fault::Restore { nodes: vec![self.backed_up.unwrap_or(node)], down },
        })
    }

    fn rot(&mut self, node: usize, target: Target, down: Duration) -> Fault {
        // Some files are read only at startup.
        let (node, restart_permille) = match target {
            Target::Pack | Target::Spool => (*self.rotting.get_or_insert(node), 200),
            Target::Wal => (*self.rotting.get_or_insert(node), 1000),
            Target::Sidecar => (node, 200),
            Target::Index => (node, 500),
            Target::State => (node, 1000),
        };
        // Most pages of an LMDB file are old versions, in which a flipped bit has no effect.
        let most = if target == Target::Index { 24 } else { 2 };
        let (bits, restarts) = (self.random.within(1..=most) as u32, self.random.permille(restart_permille));
        Fault::Rot { nodes: vec![node], target, bits, down: restarts.then_some(down) }
    }

    /// On one node or on all, by up to an hour, a day, two months or ten years, and more often ahead than behind.
    fn wrong_clock(&mut self, one: Vec<usize>, length: Duration, down: Duration) -> Fault {
        let nodes = if self.random.permille(400) { (0..self.actors.nodes).collect() } else { one };
        let most = [3600, 86_400, 60 * 86_400, 3650 * 86_400][self.random.below(4) as usize];
        let nanos = self.random.within(60..=most) as i64 * 1_000_000_000;
        let nanos = if self.random.permille(350) { -nanos } else { nanos };
        // Long enough, at times, to include a round of retention.
        let length = if self.random.permille(300) { length * 10 } else { length };
        Fault::WrongClock { nodes, nanos, length, down: self.random.permille(500).then_some(down) }
    }

    fn site(&mut self) -> Vec<usize> {
        vec![self.random.below(self.actors.sites as u64) as usize]
    }

    fn member(&mut self) -> Option<usize> {
        let place = self.random.below(self.present.len().max(1) as u64) as usize;
        self.present.iter().nth(place).copied()
    }

    fn store(&mut self, length: Duration) -> Fault {
        let nodes = (0..self.actors.nodes).collect();
        if self.random.permille(500) {
            return Fault::StoreOut { nodes, length };
        }
        Fault::StoreSlow {
            latency: millis(&mut self.random, 0, 2000),
            before_permille: self.random.below(400),
            after_permille: self.random.below(400),
            length,
        }
    }

    /// Degrades all links, or those of one host.
    fn weather(&mut self, kind: Kind, length: Duration) -> Fault {
        let hosts = self.actors.nodes as u64 + 1;
        let one = self.random.permille(500).then(|| self.random.below(hosts) as usize);
        let nodes = one.map_or_else(|| (0..=self.actors.nodes).collect(), |node| vec![node]);
        let part = 1 + self.random.below(300);
        let (loss_permille, duplicate_permille) = match kind {
            Kind::Loss => (part, 0),
            Kind::Dup => (0, part),
            _ => (0, 0),
        };
        let most = if kind == Kind::Reorder { 400 } else { 10 };
        let jitter = millis(&mut self.random, 1, most);
        Fault::BadWeather { nodes, loss_permille, duplicate_permille, jitter, length }
    }

    /// Splits the hosts, including the clients, into two sides, or separates a single pair. Some partitions outlast
    /// QUIC's idle timeout.
    fn partition(&mut self, length: Duration) -> Fault {
        let length = if self.random.permille(300) { length * 4 } else { length };
        let hosts = self.actors.nodes + 1;
        let one_way = self.random.permille(400);
        if self.random.permille(400) {
            let from = self.random.below(hosts as u64) as usize;
            let to = (from + 1 + self.random.below(hosts as u64 - 1) as usize) % hosts;
            return Fault::Partition { from: vec![from], to: vec![to], one_way, length };
        }
        let (mut from, mut to): (Vec<_>, Vec<_>) = (0..hosts).partition(|_| self.random.permille(500));
        if from.is_empty() || to.is_empty() {
            (from, to) = ((1..hosts).collect(), vec![0]);
        }
        Fault::Partition { from, to, one_way, length }
    }

    fn join(&mut self) -> Option<Fault> {
        let node = (0..self.actors.nodes - self.actors.clones).find(|node| !self.present.contains(node))?;
        self.present.insert(node);
        Some(Fault::Join { nodes: vec![node] })
    }

    fn leave(&mut self, node: usize) -> Option<Fault> {
        if self.present.len() <= self.actors.keep {
            return None;
        }
        self.present.remove(&node);
        Some(Fault::Leave { nodes: vec![node] })
    }
}

/// Usually minutes, as with a wrong time server, and sometimes hours, as with a dead clock battery.
fn clock_jump(random: &mut Random) -> i64 {
    let most = if random.permille(250) { 10_800 } else { 300 };
    (random.within(0..=2 * most) as i64 - most as i64) * 1_000_000_000
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use clap::ValueEnum;

    use super::{Actors, Fault, draw, swarm};
    use crate::scenario::format::Kind;

    const MINUTE: Duration = Duration::from_secs(60);

    fn actors() -> Actors {
        Actors { nodes: 5, clones: 0, present: (0..4).collect(), keep: 3, sites: 2 }
    }

    #[test]
    fn schedule_is_of_its_seed_in_order_and_within_its_time() {
        let of = |seed| draw(seed, &actors(), Kind::value_variants(), 30, MINUTE);
        assert_eq!(of(1), of(1));
        assert_ne!(of(1), of(2));
        assert!(of(1).is_sorted_by_key(|(at, _)| *at) && of(1).iter().all(|(at, _)| *at <= MINUTE));
        assert_eq!(draw(1, &actors(), &[], 30, MINUTE), []);
    }

    #[test]
    fn every_kind_of_fault_is_drawn_sooner_or_later() {
        let kinds: BTreeSet<String> = (0..50)
            .flat_map(|seed| draw(seed, &actors(), Kind::value_variants(), 20, MINUTE))
            .map(|(_, fault)| format!("{fault:?}").split(' ').next().unwrap_or_default().to_owned())
            .collect();
        assert_eq!(kinds.len(), 23, "{kinds:?}");
    }

    #[test]
    fn a_swarm_covers_every_subset_but_the_empty_one_and_keeps_the_weights() {
        let kinds = [Kind::Crash, Kind::Rot, Kind::Crash, Kind::Clone];
        let subsets: BTreeSet<Vec<Kind>> = (0..100).map(|seed| swarm(seed, &kinds)).collect();
        assert_eq!(subsets.len(), 7, "{subsets:?}");
        assert!(subsets.contains(&vec![Kind::Crash, Kind::Crash]) && !subsets.contains(&Vec::new()));
        assert_eq!(swarm(1, &[]), []);
    }

    #[test]
    fn packs_and_wal_rot_on_one_node_only() {
        for seed in 0..20 {
            let faults = draw(seed, &actors(), &[Kind::RotPack, Kind::RotWal], 30, MINUTE);
            let nodes = faults.into_iter().flat_map(|(_, fault)| match fault {
                Fault::Rot { nodes, .. } => nodes,
                other => panic!("{other:?} was not requested"),
            });
            assert_eq!(nodes.collect::<BTreeSet<_>>().len(), 1);
        }
    }

    #[test]
    fn no_more_nodes_leave_than_may_and_only_who_is_away_joins() {
        for seed in 0..50 {
            let mut present = actors().present;
            for (_, fault) in draw(seed, &actors(), &[Kind::Join, Kind::Leave], 30, MINUTE) {
                match fault {
                    Fault::Join { nodes } => assert!(nodes.into_iter().all(|node| present.insert(node))),
                    Fault::Leave { nodes } => assert!(nodes.iter().all(|node| present.remove(node))),
                    other => panic!("{other:?} was not asked for"),
                }
                assert!(present.len() >= 3);
            }
        }
    }
}
