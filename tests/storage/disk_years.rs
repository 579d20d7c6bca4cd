//! Passes five disks' worth of unequal days through nodes that evict, on small real file systems.
//!
//! The days have past timestamps and arrive in order, so that years take minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::harness::client::forward;
use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::disk::{SmallDisk, allocated, walk};
use crate::harness::http::Request;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push, request};
use crate::harness::{Random, until};

const LIMIT_PERCENT: u64 = 75;
const DAY_NS: i64 = 86_400_000_000_000;
const FIRST_DAY: i64 = 19_000;
/// A line takes about half of this in a pack.
const LINE_BYTES: u64 = 2000;
/// From this many lines, a pack is large enough for a search index and for columns.
const INDEXED_LINES: u64 = 600;
/// A push takes about 4 % of a disk in the WAL.
const PUSH_LINES: u64 = 400;

#[test]
fn a_node_on_ext4_stays_healthy_at_its_limit() {
    Run::start(vec![SmallDisk::mount_ext4(24)]).pass_five_disks();
}

#[test]
fn a_node_on_btrfs_stays_healthy_at_its_limit() {
    let Some(disk) = SmallDisk::mount_small_btrfs() else { return };

    Run::start(vec![disk]).pass_five_disks();
}

#[test]
fn a_cluster_on_ext4_stays_healthy_at_its_limit() {
    Run::start(Vec::from_iter((0..3).map(|_| SmallDisk::mount_ext4(24)))).pass_five_disks();
}

#[test]
fn another_file_costs_one_day_each_day_and_new_lines_still_arrive() {
    let mut run = Run::start(vec![SmallDisk::mount_ext4(24)]);
    for day in FIRST_DAY..FIRST_DAY + 12 {
        run.store(day, INDEXED_LINES);
    }
    run.evict();

    let disk = &run.disks[0];
    let (used, total) = usage(disk.path());
    fs::write(disk.path().join("other"), vec![1; (total * 93 / 100 - used) as usize]).unwrap();
    run.evict();
    assert_eq!(run.stored_days(0).len(), 12);
    assert_eq!(run.findings(), ["eviction_stopped"]);

    // This line is above `disk.refuse_percent`, and displaces the oldest day.
    run.store(FIRST_DAY + 12, 1);
    run.evict();
    assert_eq!(run.stored_days(0).len(), 12);

    let mut counts = Vec::new();
    for hours in (25..).step_by(25).take(9) {
        run.options[0] = run.options[0].clone().with_clock(&format!("+{hours}h")).listing("clock");
        run.restart(0, false);
        run.evict();
        counts.push(run.stored_days(0).len());
    }

    let (used, total) = usage(run.disks[0].path());
    assert!(counts[0] >= 11 && counts.windows(2).all(|pair| pair[0] - pair[1] <= 1), "{counts:?}");
    assert!(used * 100 <= total * LIMIT_PERCENT && counts[7] == counts[8], "{counts:?}");
}

#[test]
fn a_burst_that_fills_the_disk_with_its_wal_displaces_old_days() {
    let mut run = Run::start(vec![SmallDisk::mount_ext4(24)]);
    for day in FIRST_DAY..FIRST_DAY + 12 {
        run.store(day, INDEXED_LINES);
    }
    run.evict();

    run.options[0] = ["disk", "write-ahead log", "flush", "index"]
        .into_iter()
        .fold(run.options[0].clone(), Serve::listing);
    run.restart(0, false);
    let node = &run.nodes[0];
    let now = node.now_ns();
    let mut number = 0;
    let mut push = || {
        number += 1;
        let text: String = (0..12_000).map(|_| format!("{:016x}", run.random.draw())).collect();
        node.send(request(Form::Json, &[Push::new([("app", "api")], vec![(now + number, text)])]))
            .unwrap()
            .status
    };

    // Nothing measures the disk until it is full.
    node.send(Request::post("/workers/disk/pause", "")).unwrap().expect(200);
    node.send(Request::post("/workers/relief/pause", "")).unwrap().expect(200);
    while push() == 204 {}
    for worker in ["disk", "relief"] {
        node.send(Request::post(format!("/workers/{worker}/resume"), "")).unwrap().expect(200);
    }

    until("a flush", || (node.metric("grapevine_wal_bytes") < 1e6).then_some(()));
    until("an accepted push", || (push() == 204).then_some(()));
    assert!(run.stored_days(0).len() >= 4, "{:?}", run.stored_days(0));
}

#[test]
fn capacity_expects_no_full_disk_with_eviction() {
    let mut run = Run::start(vec![SmallDisk::mount_ext4(24)]);
    let today = run.nodes[0].now_ns() / DAY_NS;
    for day in today - 5..today {
        run.store(day, INDEXED_LINES);
    }
    run.evict();

    let table = printed(&run.nodes[0].run(&["capacity"]));
    let row = Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace());
    assert_eq!(row[5], "never", "{table}");
}

#[test]
fn a_node_without_eviction_flushes_to_accept_pushes() {
    let Some(disk) = SmallDisk::mount(32) else { return };
    let node = Serve::on(&disk.path().join("data")).listing("disk").start();
    let (used, total) = usage(disk.path());
    fs::write(disk.path().join("other"), vec![1; (total * 88 / 100 - used) as usize]).unwrap();

    let lines = (0..1000).map(|n| (FIRST_DAY * DAY_NS + n, "x".repeat(LINE_BYTES as usize))).collect();
    node.push(Form::Json, &[Push::new([("app", "api")], lines)]);

    until("a flush", || (node.metric("grapevine_wal_bytes") < 100_000.0).then_some(()));
    until("room for pushes", || (node.metric("grapevine_disk_watermark") < 2.0).then_some(()));
    assert_eq!(
        node.lines(&forward(r#"{app="api"}"#, FIRST_DAY * DAY_NS, (FIRST_DAY + 1) * DAY_NS)).all().len(),
        1000
    );
}

/// Nodes that each have all lines on their own disk.
struct Run {
    // The nodes are dropped first, so that their disks can be unmounted.
    nodes: Vec<Node>,
    options: Vec<Serve>,
    disks: Vec<SmallDisk>,
    site: Option<Site>,
    random: Random,
    /// The number of lines of each day.
    lines: BTreeMap<i64, u64>,
}

impl Run {
    fn start(disks: Vec<SmallDisk>) -> Run {
        let site = (disks.len() > 1).then(Site::new);
        let options: Vec<Serve> = (1..)
            .zip(&disks)
            .map(|(number, disk)| serve(&disk.path().join("data"), site.as_ref(), number))
            .collect();
        let nodes = options.iter().map(Serve::start_listening).collect();

        let run = Run { nodes, options, disks, site, random: Random(1), lines: BTreeMap::new() };
        run.await_nodes();
        run
    }

    fn await_nodes(&self) {
        for node in &self.nodes {
            until("readiness", || (node.get("/ready").status == 200).then_some(()));
        }
        if self.site.is_some() {
            agreed(&self.nodes);
        }
    }

    fn pass_five_disks(&mut self) {
        let total = usage(self.disks[0].path()).1;
        let other = self.disks[0].path().join("other");
        let mut largest_day = 0;
        let mut passed = 0;

        for day in FIRST_DAY.. {
            if passed >= 5 * total {
                break;
            }

            // Another program's file grows to 8 % of the first disk, and is then deleted.
            let phase = (day - FIRST_DAY) as u64 % 30;
            let other_percent = if (18..28).contains(&phase) { 2 * (phase - 17).min(4) } else { 0 };
            let before = self.stored_days(0);
            self.resize_file(&other, total * other_percent / 100);

            // Lines that were waiting for a whole day may take it now. After the file's deletion, a minute's worth may.
            // Days of a few lines free almost nothing, so several of them can be evicted in place of one.
            let is_first_file = day < FIRST_DAY + 30;
            let evicted = &before[..before.len() - self.stored_days(0).len()];
            let large_days = evicted.iter().filter(|day| self.lines[day] >= INDEXED_LINES).count();
            assert!(!is_first_file || large_days <= 1, "another file has cost the days {evicted:?}");
            self.check_history(0, &before, largest_day);

            let lines = [1, 40, 700, 900, 1100, 1300, 1500, 1700][self.random.below(8) as usize];
            let before = Vec::from_iter((0..self.nodes.len()).map(|node| self.stored_days(node)));
            self.store(day, lines);
            self.check_caches(day);

            let bytes = allocated(&self.disks[0].path().join("data"), &date(day)) as u64;
            largest_day = largest_day.max(bytes);
            passed += bytes;

            self.evict();
            (0..self.nodes.len()).for_each(|node| self.check_history(node, &before[node], largest_day));
            if other_percent == 0 {
                until("the end of all findings", || self.findings().is_empty().then_some(()));
            }
            if day % 23 == 0 {
                self.restart(day as usize % self.nodes.len(), day % 2 == 0);
            }
        }

        self.check_end();
    }

    /// Pushes a day in several parts, which must be accepted at once, and compacts it.
    fn store(&mut self, day: i64, lines: u64) {
        for first in (0..lines).step_by(PUSH_LINES as usize) {
            let part = first..lines.min(first + PUSH_LINES);
            let entries = part.map(|n| {
                let padding: String =
                    (0..LINE_BYTES / 16).map(|_| format!("{:016x}", self.random.draw())).collect();
                (day * DAY_NS + n as i64, format!("level=info user=u{} id={padding}", n % 5))
            });

            let push = Push::new([("app", "api")], entries.collect());
            self.nodes[day as usize % self.nodes.len()].push(Form::Protobuf, &[push]);
            until("a flush", || {
                (self.nodes[0].send(Request::post("/flush", "")).unwrap().status == 204).then_some(())
            });
            self.await_replicas(day);
        }

        self.lines.insert(day, lines);
        self.work(&["merge", "ship"]);
        self.await_replicas(day);
        self.work(&["slice"]);
    }

    /// Waits until all nodes have the same packs of a day, and have freed their WAL, as they would within a real day.
    fn await_replicas(&self, day: i64) {
        until("equal replicas", || {
            self.work(&["ship", "retention", "relief"]);

            let is_equal = (1..self.nodes.len()).all(|node| self.packs(node, day) == self.packs(0, day));
            let is_flushed = self.nodes.iter().all(|node| node.metric("grapevine_wal_bytes") < 1e6);
            (is_equal && is_flushed).then_some(())
        });
    }

    fn work(&self, workers: &[&str]) {
        for worker in workers {
            for node in &self.nodes {
                node.send(Request::post(format!("/workers/{worker}/run"), "")).unwrap().expect(200);
            }
        }
    }

    /// Runs eviction until it has no effect.
    fn evict(&self) {
        let stored = || Vec::from_iter((0..self.nodes.len()).map(|node| self.stored_days(node)));

        until("the end of eviction", || {
            let before = stored();
            self.work(&["relief", "disk"]);
            (stored() == before).then_some(())
        });
    }

    fn resize_file(&self, path: &Path, bytes: u64) {
        if path.metadata().map_or(0, |file| file.len()) == bytes {
            return;
        }

        fs::write(path, vec![1; bytes as usize]).unwrap();
        rustix::fs::syncfs(File::open(path).unwrap()).unwrap();
        self.evict();
    }

    fn restart(&mut self, index: usize, kill: bool) {
        let node = self.nodes.remove(index);
        if kill {
            node.kill();
        } else {
            assert!(node.stop().success());
        }

        self.nodes.insert(index, self.options[index].start_listening());
        self.await_nodes();
    }

    fn packs(&self, node: usize, day: i64) -> BTreeSet<OsString> {
        let files = walk(&self.disks[node].path().join("data/packs/fake").join(date(day))).into_iter();
        let packs = files.filter(|path| path.extension().is_some_and(|ending| ending == "gz"));

        packs.map(|path| path.file_name().unwrap().to_owned()).collect()
    }

    fn stored_days(&self, node: usize) -> Vec<i64> {
        self.lines.keys().copied().filter(|day| !self.packs(node, *day).is_empty()).collect()
    }

    /// The kinds of the findings that ask for action.
    fn findings(&self) -> Vec<String> {
        let found = self.nodes[0].send(Request::post("/doctor", "")).unwrap().expect(200).json();
        let kinds = found.as_array().unwrap().iter().map(|one| one["kind"].as_str().unwrap().to_owned());

        kinds.filter(|kind| kind != "few_open_files").collect()
    }

    /// Counts a day's lines by a field, and checks that the day then has its search index and its columns.
    fn check_caches(&self, day: i64) {
        let lines = self.lines[&day];
        let end = ((day + 1) * DAY_NS - 1).to_string();
        let query = r#"sum by (user) (count_over_time({app="api"} | logfmt [1d]))"#;
        let has_files = |kind: &str| {
            let folder = |disk: &SmallDisk| disk.path().join("data/index").join(date(day)).join(kind);
            self.disks.iter().any(|disk| walk(&folder(disk)).len() > 1)
        };

        until(&format!("the caches of {}", date(day)), || {
            let result = self.nodes[0]
                .ask("/loki/api/v1/query", &[("query", query), ("time", &end)])
                .expect(200)
                .json();
            let count = |series: &Value| series["value"][1].as_str().unwrap().parse::<u64>().unwrap();
            assert_eq!(result["data"]["result"].as_array().unwrap().iter().map(count).sum::<u64>(), lines);

            let has_all = lines < INDEXED_LINES || (has_files("inverted") && has_files("columns"));
            has_all.then_some(()).or_else(|| {
                self.work(&["merge", "ship", "retention", "relief", "slice"]);
                None
            })
        });
    }

    /// Checks that only the oldest days are gone, and only if the disk has no room for one more.
    fn check_history(&self, node: usize, before: &[i64], largest_day: u64) {
        let stored = self.stored_days(node);
        let all = Vec::from_iter(self.lines.keys().copied());
        assert!(all.ends_with(&stored), "node {node} has the days {stored:?}");

        let disk = self.disks[node].path();
        if before.first().is_some_and(|oldest| !stored.contains(oldest)) {
            let (used, total) = usage(disk);
            let slack = total * 6 / 100;
            assert!(
                used + largest_day + slack >= total * LIMIT_PERCENT / 100,
                "{used} of {total} bytes are in use"
            );
        }

        // btrfs reports its usage as of its last commit, which would otherwise be months of these days ago.
        if all.len() % 2 == 0 {
            rustix::fs::syncfs(File::open(disk).unwrap()).unwrap();
        }
    }

    fn check_end(&self) {
        let first = (0..self.nodes.len()).map(|node| self.stored_days(node)[0]).max().unwrap();
        let end = (FIRST_DAY + self.lines.len() as i64) * DAY_NS;
        let expected: u64 = self.lines.range(first..).map(|(_, lines)| lines).sum();
        assert!(self.lines.range(..first).count() > 3 * self.lines.range(first..).count());

        for node in &self.nodes {
            let result = node.lines(&forward(r#"{app="api"} |= "user=""#, first * DAY_NS, end));
            assert_eq!((result.all().len() as u64, &result.warnings[..]), (expected, &[][..]));
        }

        let doctor = self.nodes[0].send(Request::post("/doctor?information=true", "")).unwrap().text();
        assert!(doctor.contains("days of logs fit"), "{doctor}");
    }
}

fn serve(dir: &Path, site: Option<&Site>, number: u8) -> Serve {
    let serve = Serve::on(dir)
        .set("disk.retention_percent", &LIMIT_PERCENT.to_string())
        .set("limits.max_query_length", "0s")
        .set("memory.result_cache_size", "0")
        .set("housekeeping.delete_after", "0s");
    let serve = ["evict", "incomplete record"].into_iter().fold(serve, Serve::listing);
    let Some(site) = site else { return serve };

    let serve = serve.with(format!("--peer-listen={}", site.address(number)));
    if number > 1 {
        return serve.variable("GRAPEVINE_CLUSTER_JOIN", site.token());
    }

    // `cluster init` has prepared the first node's directory on another disk.
    assert!(Command::new("cp").arg("-aT").arg(site.data_dir(1)).arg(dir).status().unwrap().success());
    serve
}

fn date(day: i64) -> String {
    jiff::Timestamp::from_second(day * 86_400).unwrap().to_string()[..10].to_owned()
}

/// The used and the total bytes, as `df` calculates them.
fn usage(disk: &Path) -> (u64, u64) {
    let found = rustix::fs::statvfs(disk).unwrap();
    let used = (found.f_blocks - found.f_bfree) * found.f_frsize;

    (used, used + found.f_bavail * found.f_frsize)
}
