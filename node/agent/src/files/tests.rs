//! Tests on a real disk that no kind of rotation loses or duplicates a line.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};

use encoding_rs::UTF_8;
use grapevine_pipeline::labels::Labels;
use tempfile::TempDir;

use super::copies::COPY_WAIT;
use super::disk::{Disk, OpenFile, Stat, SystemDisk};
use super::positions::Record;
use super::{Target, Tracker};
use crate::metrics::INPUT_LOSSES;

mod copies;
mod edits;
mod finished;
mod gaps;
mod links;
mod olddir;
mod reading;
mod rewrites;
mod skipped;
mod substitutions;

struct Site {
    dir: TempDir,
    tracker: Tracker,
    now: i64,
    known: BTreeMap<String, String>,
}

impl Site {
    fn new(pattern: &str) -> Site {
        let dir = tempfile::tempdir().unwrap();
        let tracker = tracker(&dir, pattern, Vec::new(), BTreeMap::new());
        Site { dir, tracker, now: 0, known: BTreeMap::new() }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().unwrap().to_owned()
    }

    fn append(&self, name: &str, text: &str) {
        self.append_bytes(name, text.as_bytes());
    }

    fn append_bytes(&self, name: &str, bytes: &[u8]) {
        let mut file = OpenOptions::new().create(true).append(true).open(self.path(name)).unwrap();
        file.write_all(bytes).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    /// Sets a file's modification time, in seconds since the Unix epoch.
    fn date(&self, name: &str, seconds: u64) {
        let written = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
        fs::File::open(self.path(name)).unwrap().set_modified(written).unwrap();
    }

    /// Scans, reads everything, and expects these lines in the form `name: line`.
    #[track_caller]
    fn check(&mut self, expected: &[&str]) {
        assert_eq!(self.read(), expected);
    }

    fn read(&mut self) -> Vec<String> {
        self.now += 1_000_000_000;
        self.tracker.look(self.now, &SystemDisk);
        let mut found = Vec::new();
        while let Some(chunk) = self.tracker.read(self.now) {
            let name = chunk.labels["filename"].rsplit_once('/').unwrap().1.to_owned();
            found.extend(
                chunk.lines.texts.iter().map(|text| format!("{name}: {}", String::from_utf8_lossy(text))),
            );
            chunk.lines.receipts.settle();
        }
        found.sort_unstable();
        found
    }

    /// The reasons of the losses that were reported since the last restart.
    fn reasons(&self) -> Vec<String> {
        let series = self.tracker.metrics.series(&INPUT_LOSSES).into_iter();
        series.map(|(labels, _)| labels.split('"').nth(3).unwrap().to_owned()).collect()
    }

    /// Stops the agent, runs `meanwhile`, and starts it again.
    fn restart(&mut self, pattern: &str, meanwhile: impl FnOnce(&Site)) {
        let records = serde_json::to_string(&self.tracker.progress()).unwrap();
        let records = serde_json::from_str(&records).unwrap();
        let mut numbers = BTreeMap::new();
        self.tracker.save_finished(&mut numbers);

        meanwhile(self);
        self.tracker = tracker(&self.dir, pattern, records, std::mem::take(&mut self.known));
        self.tracker.restore_finished(&numbers);
    }
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(text).unwrap();
    gzip.finish().unwrap()
}

fn tracker(dir: &TempDir, pattern: &str, records: Vec<Record>, known: BTreeMap<String, String>) -> Tracker {
    let root = dir.path().to_str().unwrap().to_owned();
    let mut tracker = Tracker::new("job".into(), UTF_8, root, records, known);
    let target = Target { path: pattern.into(), exclude: "*.tmp".into(), labels: Labels::new() };
    tracker.set_targets(vec![target]).unwrap();
    tracker
}

#[test]
fn a_file_that_is_renamed_is_read_to_its_end() {
    let mut site = Site::new("*.log");
    site.append("a.log", "1\n2\n");
    site.append("b.tmp", "x\n");
    site.check(&["a.log: 1", "a.log: 2"]);
    site.append("a.log", "3\n");
    site.rename("a.log", "a.log.1");
    site.append("a.log.1", "4\n");
    site.append("a.log", "5\n");
    site.check(&["a.log: 3", "a.log: 4", "a.log: 5"]);
    site.append("a.log.1", "late\n");
    site.check(&["a.log: late"]);
}

#[test]
fn a_name_that_matches_after_rotation_brings_nothing_twice() {
    let mut site = Site::new("a.log*");
    site.append("a.log", "1\n");
    site.check(&["a.log: 1"]);
    site.rename("a.log", "a.log.1");
    site.append("a.log", "2\n");
    site.check(&["a.log: 2"]);
    site.restart("a.log*", |site| site.append("a.log", "3\n"));
    site.check(&["a.log: 3"]);
}

#[test]
fn a_file_that_is_copied_and_emptied_goes_on_in_its_copy() {
    for pattern in ["*.log", "a.log*"] {
        let mut site = Site::new(pattern);
        site.append("a.log", "1\n");
        site.check(&["a.log: 1"]);
        site.append("a.log", "2\n");
        fs::copy(site.path("a.log"), site.path("a.log.1")).unwrap();
        fs::write(site.path("a.log"), "").unwrap();
        site.append("a.log", "3 and more\n");
        // The first scan detects the truncation, and reading resumes after it.
        site.check(&[]);
        site.check(&["a.log: 2", "a.log: 3 and more"]);
        site.check(&[]);
    }
}

#[test]
fn a_copy_of_a_file_that_stays_is_not_read() {
    let mut site = Site::new("a.log*");
    site.append("a.log", "1\n");
    site.check(&["a.log: 1"]);
    fs::copy(site.path("a.log"), site.path("a.log.bak")).unwrap();
    site.check(&[]);
    site.now += COPY_WAIT;
    site.check(&[]);
}

#[test]
fn rotations_while_nobody_watched_are_made_up_for() {
    let mut site = Site::new("*.log");
    site.append("a.log", "1\n");
    site.check(&["a.log: 1"]);
    site.restart("*.log", |site| {
        site.append("a.log", "2\n");
        site.rename("a.log", "a.log.2");
        site.append("a.log", "3\n");
        site.rename("a.log", "a.log.1");
        site.append("a.log", "4\n");
    });
    site.check(&["a.log: 2", "a.log: 3", "a.log: 4"]);
    site.check(&[]);
}

#[test]
fn a_file_that_was_rotated_before_brings_nothing_twice_after_a_restart() {
    let mut site = Site::new("*.log");
    site.append("a.log", "1\n");
    site.check(&["a.log: 1"]);
    site.rename("a.log", "a.log.1");
    site.append("a.log", "2\n");
    site.check(&["a.log: 2"]);
    site.restart("*.log", |site| {
        site.rename("a.log", "a.log.2");
        site.append("a.log", "3\n");
    });
    site.check(&["a.log: 3"]);
    site.check(&[]);
}

#[test]
fn a_file_that_was_compressed_while_nobody_watched_is_read_on() {
    let mut site = Site::new("*.log");
    site.append("a.log", "1\n");
    site.check(&["a.log: 1"]);
    site.restart("*.log", |site| {
        let file = fs::File::create(site.path("a.log.1.gz")).unwrap();
        let mut gzip = flate2::write::GzEncoder::new(file, flate2::Compression::fast());
        gzip.write_all(b"1\n2\n3").unwrap();
        gzip.finish().unwrap();
        fs::remove_file(site.path("a.log")).unwrap();
        site.append("a.log", "4\n");
    });
    site.check(&["a.log: 2", "a.log: 3", "a.log: 4"]);
}

#[test]
fn files_with_equal_first_lines_are_not_taken_for_each_other() {
    let mut site = Site::new("*.log");
    site.append("a.log", "start\n");
    site.append("b.log", "start\n");
    site.check(&["a.log: start", "b.log: start"]);
    site.restart("*.log", |site| {
        site.append("c.log", "start\nc\n");
        fs::remove_file(site.path("a.log")).unwrap();
        site.append("a.log", "start again\n");
    });
    site.check(&["a.log: start again", "c.log: c", "c.log: start"]);
}

#[test]
fn a_file_may_take_over_the_number_of_another() {
    let mut site = Site::new("*.log");
    site.append("a.log", "first\n");
    site.check(&["a.log: first"]);
    // A file that is overwritten in place keeps its inode.
    site.restart("*.log", |site| fs::write(site.path("a.log"), "other and longer\n").unwrap());
    site.check(&["a.log: other and longer"]);
}

#[test]
fn positions_of_promtail_are_taken_over() {
    let mut site = Site::new("none");
    site.append("a.log", "1\n2\n");
    site.append("b.log", "1\n");
    site.known = [(site.path("a.log"), "2".into()), (site.path("b.log"), "99".into())].into();
    site.restart("*.log", |_| {});
    site.check(&["a.log: 2", "b.log: 1"]);
    assert_eq!(site.tracker.offsets()[&site.path("a.log")], "4");
}

#[test]
fn what_is_not_done_with_is_read_again() {
    let mut site = Site::new("*.log");
    site.append("a.log", "1\n");
    site.check(&["a.log: 1"]);
    site.append("a.log", "2\n");
    let lost = site.tracker.read(site.now).unwrap();
    assert_eq!(lost.lines.texts.len(), 1);
    site.restart("*.log", |_| {});
    site.check(&["a.log: 2"]);
}

#[test]
fn half_a_line_of_a_file_that_is_gone_is_a_line() {
    let mut site = Site::new("*.log");
    site.append("a.log", "1\nhalf");
    site.check(&["a.log: 1"]);
    fs::remove_file(site.path("a.log")).unwrap();
    site.check(&[]);
    site.now += super::AWAY_WAIT;
    site.check(&["a.log: half"]);
    site.now += super::AWAY_WAIT;
    site.check(&[]);
    assert_eq!(site.tracker.open_files(), 0);
}

#[test]
fn the_agents_own_files_are_never_read() {
    let mut site = Site::new("**/*");
    site.tracker.leave_out(site.path("positions.yaml"));
    fs::create_dir(site.path("positions.yaml.unsent")).unwrap();
    for name in ["positions.yaml", "positions.yaml.agent", "positions.yaml.unsent/1.batch", "a.log"] {
        site.append(name, "x\n");
    }
    site.check(&["a.log: x"]);
}

#[test]
fn lines_keep_their_numbers_and_their_file_its_name_over_a_restart() {
    let mut site = Site::new("*.log");
    site.append("a.log", "1\n2\n");
    site.check(&["a.log: 1", "a.log: 2"]);
    site.append("a.log", "3\n");
    let read = |site: &mut Site| {
        site.tracker.look(site.now, &SystemDisk);
        let chunk = site.tracker.read(site.now).unwrap();
        let line = chunk.lines.receipts.line(chunk.lines.first);
        let known = line.lines().map(|(origin, first, _)| (origin.name.clone(), first)).next();
        known.unwrap()
    };
    let before = read(&mut site);
    site.restart("*.log", |site| site.rename("a.log", "a.log.1"));
    assert_eq!(read(&mut site), before);
    assert_eq!(before.1, 3);
}

#[test]
fn rotations_between_two_looks_are_made_up_for_and_older_ones_are_not() {
    let mut site = Site::new("*.log");
    site.append("a.log.9", "before the agent\n");
    site.date("a.log.9", 1);
    site.append("a.log", "");
    site.check(&[]);
    for n in 1..=3 {
        site.append("a.log", &format!("{n}\n"));
        site.rename("a.log", &format!("a.log.{n}"));
    }
    site.check(&["a.log: 1", "a.log: 2", "a.log: 3"]);
    site.restart("*.log", |_| {});
    site.check(&[]);
}

#[test]
fn another_programs_file_with_a_number_in_its_name_is_left_alone() {
    let mut site = Site::new("app.log");
    site.append("app.log", "1\n");
    site.check(&["app.log: 1"]);
    site.append("app-2.log", "not ours\n");
    site.rename("app.log", "app.log.1");
    site.append("app.log", "2\n");
    site.check(&["app.log: 2"]);
}

#[test]
fn lines_that_were_read_between_copying_and_emptying_do_not_make_the_copy_a_new_file() {
    let mut site = Site::new("*.log");
    let long = "x".repeat(2000);
    site.append("a.log", &format!("{long}\n"));
    site.check(&[&format!("a.log: {long}")]);
    fs::copy(site.path("a.log"), site.path("a.log.1")).unwrap();
    site.append("a.log", "between\n");
    site.check(&["a.log: between"]);
    fs::write(site.path("a.log"), "after\n").unwrap();
    site.check(&[]);
    site.check(&["a.log: after"]);
    site.restart("*.log", |_| {});
    site.check(&[]);
}

#[test]
fn a_link_that_was_turned_while_nobody_watched_is_read_to_its_end() {
    let mut site = Site::new("current");
    let turn = |site: &Site, to: &str| {
        std::os::unix::fs::symlink(to, site.path("next")).unwrap();
        site.rename("next", "current");
    };
    site.append("monday", "1\n");
    turn(&site, "monday");
    site.check(&["current: 1"]);
    site.restart("current", |site| {
        site.append("monday", "2\n");
        site.append("tuesday", "3\n");
        turn(site, "tuesday");
    });
    site.check(&["current: 2", "current: 3"]);
}

#[test]
fn positions_of_promtail_wait_for_targets_that_are_discovered_later() {
    let mut site = Site::new("none");
    site.append("a.log", "1\n2\n");
    site.known = [(site.path("a.log"), "2".into())].into();
    site.restart("none", |_| {});
    site.check(&[]);
    let target = |pod: &str| Target {
        path: "*.log".into(),
        exclude: String::new(),
        labels: [("pod".to_owned(), pod.to_owned())].into(),
    };
    site.tracker.set_targets(vec![target("a")]).unwrap();
    site.check(&["a.log: 2"]);
    // Changing the labels does not make it a different file.
    site.tracker.set_targets(vec![target("b")]).unwrap();
    site.append("a.log", "3\n");
    site.check(&["a.log: 3"]);
}

#[test]
fn what_is_remembered_does_not_grow_with_the_rotated_files_that_are_kept() {
    let mut site = Site::new("*.log");
    for n in 1..100 {
        site.append("a.log", &format!("{n}\n"));
        site.date("a.log", n);
        site.check(&[&format!("a.log: {n}")]);
        site.rename("a.log", &format!("a.log.{n}"));
        site.now += super::AWAY_WAIT;
    }
    assert!(site.tracker.progress().len() <= super::ROTATED_KEPT + 3);
    site.restart("*.log", |_| {});
    site.check(&[]);
}

/// A disk that denies the opening of paths with this text. File modes cannot be used for this, because root ignores them.
#[derive(Debug)]
struct Forbidden(&'static str);

impl Disk for Forbidden {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        SystemDisk.list(directory)
    }

    fn stat(&self, path: &str) -> io::Result<Stat> {
        SystemDisk.stat(path)
    }

    fn is_own_dir(&self, path: &str) -> bool {
        SystemDisk.is_own_dir(path)
    }

    fn link(&self, path: &str) -> Option<String> {
        SystemDisk.link(path)
    }

    fn open(&self, path: &str) -> io::Result<Box<dyn OpenFile>> {
        if path.contains(self.0) {
            Err(io::ErrorKind::PermissionDenied.into())
        } else {
            SystemDisk.open(path)
        }
    }
}

#[test]
fn a_file_that_may_not_be_read_is_named_once_and_read_when_it_may() {
    let mut site = Site::new("*.log");
    site.append("a.log", "one\n");
    let named: Vec<String> =
        (0..3).flat_map(|_| site.tracker.look(0, &Forbidden("a.log")).into_keys()).collect();
    assert_eq!(named, [site.path("a.log")]);
    site.check(&["a.log: one"]);
}

#[test]
fn an_old_offset_for_promtail_does_not_cut_into_the_next_file_of_that_name() {
    let mut site = Site::new("a.log*");
    site.append("a.log", "one\n");
    site.check(&["a.log: one"]);
    site.known.insert(site.path("a.log.1"), "2".into());
    site.restart("a.log*", |site| site.append("a.log.1", "another\n"));
    site.check(&["a.log.1: another"]);
}
