//! Applies steps to running nodes, and checks their disks after each step.
//!
//! Compaction and eviction are paused between the rounds that the test requests, so that the test and the node measure
//! the same disk. Only searches send queries, so a plan without them never makes a node open a pack for a query.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::time::Instant;

use super::eviction::{EvictionInput, Usage};
use super::ledger::{Day, Ledger, query};
use super::plan::Step;
use super::volume::{FileSystem, TOLERANCE, Volume};
use crate::harness::client::target;
use crate::harness::cluster::{Site, agreed};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, request};
use crate::harness::{DEADLINE, until};

const RETENTION_PERCENT: u64 = 70;
const REFUSE_PERCENT: u64 = 92;
/// The days before today that have lines at the start. They must outlast the evictions and expiries of a plan.
const OLD_DAYS: i64 = 16;
const PAUSED_WORKERS: [&str; 2] = ["merge", "relief"];

/// Parts of the warnings that full disks, evictions and killed nodes cause.
const EXPECTED_WARNINGS: [&str; 8] = [
    "disk",
    "evict",
    "No space left on device",
    "write-ahead log",
    "a flush failed",
    "failed to flush all entries at shutdown",
    "incomplete record",
    "index",
];

/// A single node, or a cluster in which each node has all lines on its own disk. Only a single node evicts.
pub struct Run {
    // The nodes are dropped first, so that their disks can be unmounted.
    nodes: Vec<Node>,
    options: Vec<Serve>,
    volumes: Vec<Volume>,
    site: Option<Site>,
    config: NamedTempFile,
    today: Day,
    ledger: Ledger,
    /// The last measured size of each day before today.
    day_bytes: BTreeMap<Day, i64>,
    /// The usage when the disk was last below the eviction limit.
    baseline: Usage,
    has_new_lines: bool,
}

impl Run {
    /// Starts the nodes, and stores lines for today and for the old days.
    pub fn start(file_system: FileSystem, nodes: u8, seed: u64, today: Day) -> Self {
        let mut run = Run {
            nodes: Vec::new(),
            options: Vec::new(),
            volumes: (0..nodes).map(|_| Volume::mount(file_system)).collect(),
            site: (nodes > 1).then(Site::new),
            config: NamedTempFile::new().unwrap(),
            today,
            ledger: Ledger::new(seed),
            day_bytes: BTreeMap::new(),
            baseline: Usage::default(),
            has_new_lines: false,
        };

        run.options = (0..nodes).map(|index| run.prepare_node(index)).collect();
        run.nodes = run.options.iter().map(Serve::start_listening).collect();
        run.await_nodes();

        // The days of a single node must be much larger than the tolerance of the eviction checks.
        let lines = if nodes == 1 { 200 } else { 30 };
        for age in (0..=OLD_DAYS).rev() {
            run.push(Day(today.0 - age), lines, None);
        }

        run.flush();
        run.check_disks();
        run
    }

    fn prepare_node(&self, index: u8) -> Serve {
        let dir = self.volumes[usize::from(index)].data_dir();
        let serve = Serve::on(&dir)
            .with(format!("--config={}", self.config.path().display()))
            .set("wal.segment_size", "1MB")
            .set("disk.refuse_percent", &REFUSE_PERCENT.to_string())
            .set("housekeeping.delete_after", "0s")
            .set("limits.delete_request_cancel_period", "0s");
        let serve = EXPECTED_WARNINGS.into_iter().fold(serve, Serve::listing);

        let Some(site) = &self.site else {
            return serve.set("disk.retention_percent", &RETENTION_PERCENT.to_string());
        };

        let serve = serve.with(format!("--peer-listen={}", site.address(index + 1)));
        if index > 0 {
            return serve.variable("GRAPEVINE_CLUSTER_JOIN", site.token());
        }

        // `cluster init` has prepared the first node's directory on another disk.
        let copy = Command::new("cp").arg("-aT").arg(site.data_dir(1)).arg(&dir).status();
        assert!(copy.unwrap().success());
        serve
    }

    fn await_nodes(&self) {
        for node in &self.nodes {
            until("readiness", || (node.get("/ready").status == 200).then_some(()));

            for worker in PAUSED_WORKERS {
                pause(node, worker);
            }
        }

        if self.site.is_some() {
            agreed(&self.nodes);
        }
    }

    /// The state of the first disk, for the list of steps.
    pub fn summary(&self) -> String {
        let percent = 100.0 * self.volumes[0].used() as f64 / self.volumes[0].percent(100) as f64;

        format!("{percent:.1} % with {} days", self.ledger.days().len())
    }

    pub fn apply(&mut self, step: Step) {
        let volume = &self.volumes[0];

        match step {
            Step::Push => self.push(self.today, 10, None),
            Step::PushAndFlush { day, lines } => {
                let days = self.ledger.days();
                self.push(days[days.len() - 1 - day % days.len()], lines, None);
                self.flush();
            }
            Step::Compact => {
                for node in &self.nodes {
                    run_paused(node, "merge");
                }
            }
            Step::Search { node, user } => self.ledger.check(&self.nodes[node], self.first_day(), user),
            Step::SmallFile { kib } => volume.resize_file("small", (kib << 10) as i64),
            Step::ApproachLimit => self.approach_limit(),
            Step::LargeFile { percent } => {
                volume.resize_file("large", volume.percent(percent) - volume.used())
            }
            Step::FillDisk => volume.fill(),
            Step::RemoveFile => volume.remove_large_files(),
            Step::Delete { user } => self.delete(user),
            Step::Reimport { user } => self.reimport(user),
            Step::ShortenRetention => self.shorten_retention(),
            Step::Restart { node, kill } => self.restart(node, kill),
        }

        self.check_disks();
    }

    /// Gives the workers a last chance to remove or revive lines, and searches all lines on every node.
    pub fn finish(&mut self) {
        self.flush();
        self.run_worker("delete");
        self.check_disks();

        for node in &self.nodes {
            self.ledger.check(node, self.first_day(), None);
        }
    }

    fn first_day(&self) -> Day {
        Day(self.today.0 - OLD_DAYS)
    }

    fn run_worker(&self, worker: &str) {
        self.nodes.iter().for_each(|node| run_round(node, worker));
    }

    fn has_room(&self, node: usize) -> bool {
        self.volumes[node].used() < self.volumes[node].percent(REFUSE_PERCENT) - TOLERANCE
    }

    /// Pushes to the last node. In a cluster, its disk has room, and so has that of a second replica.
    fn push(&mut self, day: Day, lines: u64, user: Option<u64>) {
        let streams = self.ledger.generate(day, lines, user);
        let last = self.nodes.len() - 1;
        let is_full = self.volumes[last].used() > self.volumes[last].percent(REFUSE_PERCENT) + TOLERANCE;

        let mut status = 0;
        eventually(|| {
            let response = self.nodes[last].send(request(Form::Protobuf, &streams)).unwrap();
            status = response.status;

            let is_final = status == 204 || (status == 429 && !self.has_room(last));
            require(is_final, || format!("a push got status {status}: {}", response.text()))
        });

        if status == 204 {
            assert!(!is_full, "a push was accepted above `disk.refuse_percent`");
            self.ledger.record(streams);
            self.has_new_lines = true;
        }
    }

    fn flush(&self) {
        for index in (0..self.nodes.len()).filter(|index| self.has_room(*index)) {
            self.nodes[index].flush();
        }

        self.run_worker("ship");
    }

    fn approach_limit(&self) {
        let volume = &self.volumes[0];

        // The node deletes its caches near the limit, which makes room again.
        for _ in 0..2 {
            volume.resize_file("small", volume.percent(RETENTION_PERCENT) - TOLERANCE - volume.used());
            self.run_worker("slice");
        }
    }

    fn delete(&mut self, user: u64) {
        let start = (self.first_day().0 * 86_400).to_string();
        let path = target("/loki/api/v1/delete", &[("query", &query(Some(user))), ("start", &start)]);
        self.nodes[0].send(Request::post(path, "")).unwrap().expect(204);
        self.ledger.remove_user(user);

        eventually(|| {
            // Replicas fetch the packs that the primary has rewritten.
            if self.site.is_some() {
                self.run_worker("announce");
                self.run_worker("learn");
                self.run_worker("rebalance");
            }

            self.run_worker("delete");
            self.run_worker("retention");

            let requests = self.nodes[0].get("/loki/api/v1/delete").expect(200).json();
            let is_processed = requests.as_array().unwrap().iter().all(|one| one["status"] == "processed");
            require(is_processed, || format!("the delete request was not processed: {requests}"))
        });
    }

    fn reimport(&mut self, user: u64) {
        for day in self.ledger.days().into_iter().rev().take(3) {
            self.push(day, 6, Some(user));
        }

        self.flush();
        self.run_worker("delete");
    }

    fn shorten_retention(&mut self) {
        let oldest = self.ledger.days()[0];
        let period = self.today.0 - oldest.0 - 1;
        if period < 1 {
            return;
        }

        std::fs::write(self.config.path(), format!("[limits]\nretention_period = \"{period}d\"\n")).unwrap();
        self.nodes.iter().for_each(Node::hang_up);
        self.ledger.remove_day(oldest);
        self.day_bytes.remove(&oldest);

        eventually(|| {
            self.run_worker("retention");

            let is_gone = self.volumes.iter().all(|volume| !volume.has_packs(oldest));
            require(is_gone, || format!("{oldest:?} has expired, but still has packs"))
        });
    }

    fn restart(&mut self, index: usize, kill: bool) {
        let has_room = self.has_room(index);
        let node = self.nodes.remove(index);

        if kill {
            node.kill();
        } else {
            let status = node.stop();
            assert!(status.success() || !has_room, "the node stopped with {status}");
        }

        // The node has deleted its caches since the disk was filled.
        if self.volumes[index].was_filled() {
            self.volumes[index].fill();
        }

        self.nodes.insert(index, self.options[index].start_listening());
        self.await_nodes();
    }

    fn check_disks(&mut self) {
        for worker in ["retention", "slice", "disk"] {
            self.run_worker(worker);
        }

        self.check_space_is_returned();
        if self.site.is_none() {
            self.check_eviction();
            self.check_space_is_returned();
            self.run_worker("disk");
            self.check_eviction_report();
        }

        let kept = self.ledger.days();
        for day in (self.first_day().0..self.today.0).map(Day).filter(|day| !kept.contains(day)) {
            let is_gone = self.volumes.iter().all(|volume| !volume.has_packs(day));
            assert!(is_gone, "{day:?} was removed, but has packs again");
        }
    }

    /// Waits until no node holds a deleted file, and all space in use belongs to files that exist.
    fn check_space_is_returned(&self) {
        for (node, volume) in self.nodes.iter().zip(&self.volumes) {
            eventually(|| {
                let held = volume.deleted_files_held_by(node.pid());
                require(held.is_empty(), || format!("an idle node holds deleted files: {held:#?}"))?;

                let bytes = volume.unaccounted();
                require(bytes <= TOLERANCE, || format!("{bytes} bytes are in use, but belong to no file"))
            });
        }
    }

    /// Runs eviction rounds until one has no effect, checks which days are gone, and removes those from the ledger.
    fn check_eviction(&mut self) {
        let days: Vec<Day> = self.ledger.days().into_iter().filter(|day| *day < self.today).collect();
        let input = self.measure(&days);
        let volume = &self.volumes[0];
        let absent = || days.iter().copied().filter(|day| !volume.has_packs(*day)).collect::<Vec<_>>();

        let mut evicted = absent();
        loop {
            let before = evicted.len();
            let rounds = run_paused(&self.nodes[0], "relief") as usize;
            evicted = absent();

            assert!(evicted.len() <= before + rounds, "{rounds} rounds evicted {:?}", &evicted[before..]);
            if evicted.len() == before {
                break;
            }
        }

        let allowed = input.days_max();
        assert!(volume.has_packs(self.today), "today was evicted");
        assert!(days.starts_with(&evicted), "{evicted:?} are not the oldest of {days:?}");
        assert!(
            evicted.len() <= allowed,
            "{} days were evicted, but {allowed} suffice: {input:?}",
            evicted.len()
        );

        self.check_space_is_returned();
        let usage = Usage::of(volume);
        let is_below = usage.total() < input.limit + TOLERANCE;
        assert!(is_below || !input.must_reach_limit(), "eviction stopped at {usage:?}: {input:?}");

        if usage.total() < input.limit {
            self.baseline = usage;
            self.has_new_lines = false;
        }
        evicted.into_iter().for_each(|day| self.ledger.remove_day(day));
    }

    fn measure(&mut self, days: &[Day]) -> EvictionInput {
        let volume = &self.volumes[0];
        let mut usage = Usage::of(volume);

        for &day in days {
            if volume.has_packs(day) {
                self.day_bytes.insert(day, volume.day_bytes(day));
            } else {
                // A node that has just started can evict a day before the test pauses the worker.
                usage.own += self.day_bytes[&day];
            }
        }

        EvictionInput {
            limit: volume.percent(RETENTION_PERCENT),
            usage,
            baseline: self.baseline,
            has_new_lines: self.has_new_lines,
            days: days.iter().map(|day| self.day_bytes[day]).collect(),
        }
    }

    /// A node that keeps old days on a disk above the limit must report that, and only such a node. An excess of up to a
    /// day needs no report, because the next eviction ends it.
    fn check_eviction_report(&self) {
        let node = &self.nodes[0];
        let excess = self.volumes[0].used() - self.volumes[0].percent(RETENTION_PERCENT);
        let days = self.day_bytes.values().copied().chain([self.volumes[0].day_bytes(self.today)]);
        let day = days.max().unwrap().max(self.volumes[0].percent(1));
        if (-TOLERANCE..=day + TOLERANCE).contains(&excess) || self.ledger.days() == [self.today] {
            return;
        }

        let is_problem = |line: &str| {
            line.starts_with("grapevine_problems{")
                && line.contains("\"eviction_stopped\"")
                && !line.ends_with(" 0")
        };
        let is_reported = node.get("/metrics").expect(200).text().lines().any(is_problem);
        assert_eq!(is_reported, excess > 0, "`eviction_stopped` is wrong at {excess} bytes above the limit");

        if is_reported {
            let findings = String::from_utf8(node.run(&["doctor"]).stdout).unwrap();
            assert!(findings.contains("evict"), "`doctor` does not report the stopped eviction: {findings}");
        }
    }
}

/// Pauses a worker, waits for the end of its current round, and returns the number of its rounds so far.
fn pause(node: &Node, worker: &str) -> u64 {
    until("the end of a round", || {
        let response = node.send(Request::post(format!("/workers/{worker}/pause"), "")).unwrap();
        let report = response.expect(200).json();

        (report["state"] != "working").then(|| report["rounds"].as_u64().unwrap())
    })
}

/// Runs a round of a worker. A round may fail on a full disk, so the callers check only its effects.
fn run_round(node: &Node, worker: &str) {
    let response = node.send(Request::post(format!("/workers/{worker}/run"), "")).unwrap();

    assert!(matches!(response.status, 200 | 500 | 503), "{worker}: {}", response.text());
}

/// Runs a round of a paused worker, which may add rounds of its own. Returns the number of rounds.
fn run_paused(node: &Node, worker: &str) -> u64 {
    let before = pause(node, worker);

    node.send(Request::post(format!("/workers/{worker}/resume"), "")).unwrap().expect(200);
    run_round(node, worker);

    pause(node, worker) - before
}

fn require(holds: bool, error: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(error()) }
}

/// Like `until`, but panics with the last error, and polls less often because a check can run workers.
fn eventually(mut check: impl FnMut() -> Result<(), String>) {
    let began = Instant::now();

    while let Err(error) = check() {
        assert!(began.elapsed() < DEADLINE, "{error}");
        std::thread::park_timeout(
            (began.elapsed() / 2).clamp(Duration::from_millis(20), Duration::from_secs(1)),
        );
    }
}
