//! Tests that a file counts as lost exactly if the agent cannot know that it has read all of it.

use std::fs;

use grapevine_pipeline::clock::SECOND;

use super::{Site, SystemDisk};
use crate::files::idle::{IDLE_MIN, SCAN_GAP_MAX};

const NONE: [&str; 0] = [];
/// In seconds: the shortest idle time that counts, and one after which the file is closed.
const IDLE_TIMES: [i64; 2] = [IDLE_MIN / SECOND + 1, 400];

impl Site {
    pub(super) fn with_read_log(idle_seconds: i64) -> Site {
        let mut site = Site::new("*.log");
        site.append("a.log", "first run\n");
        site.check(&["a.log: first run"]);
        site.pass(idle_seconds);
        site
    }

    /// Scans and reads once a second, and returns the lines.
    pub(super) fn pass(&mut self, seconds: i64) -> Vec<String> {
        (0..seconds).flat_map(|_| self.read()).collect()
    }

    pub(super) fn overwrite(&self, text: &str) {
        fs::write(self.path("a.log"), text).unwrap();
    }

    fn switch_to(&self, release: &str) {
        fs::create_dir_all(self.path(release)).unwrap();
        self.append(&format!("{release}/a.log"), &format!("{release}\n"));
        std::os::unix::fs::symlink(release, self.path("next")).unwrap();
        self.rename("next", "current");
    }
}

#[test]
fn overwriting_an_idle_file_is_no_loss_now_or_after_a_restart() {
    for (idle, text) in
        IDLE_TIMES.into_iter().flat_map(|idle| ["", "2\n", "a longer second run\n"].map(|text| (idle, text)))
    {
        let mut site = Site::with_read_log(idle);
        site.overwrite(text);
        assert_eq!(site.pass(3).len(), text.lines().count());
        assert_eq!(site.reasons(), NONE, "{idle} {text}");

        for _ in 0..2 {
            site.restart("*.log", |_| {});
            assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()), "{idle} {text}");
        }

        site.overwrite("3\n");
        assert_eq!(site.pass(3), ["a.log: 3"]);
        assert_eq!(site.reasons(), NONE, "{idle} {text}");
    }
}

#[test]
fn overwriting_a_file_that_was_busy_or_not_watched_is_one_loss() {
    type Change = fn(&mut Site);
    let cases: [(&str, Change); 6] = [
        ("paused", |site| site.tracker.handle_stall()),
        ("read just now", |site| {
            site.append("a.log", "more\n");
            site.pass(2);
        }),
        ("not read", |site| {
            site.append("a.log", "more\n");
            for _ in 0..10 {
                site.now += SECOND;
                site.tracker.look(site.now, &SystemDisk);
            }
        }),
        ("half a line", |site| {
            site.append("a.log", "half");
            site.pass(10);
        }),
        ("not scanned", |site| site.now += SCAN_GAP_MAX),
        ("stopped", |site| site.restart("*.log", |_| {})),
    ];

    for (idle, (name, change)) in IDLE_TIMES.into_iter().flat_map(|idle| cases.map(|case| (idle, case))) {
        let mut site = Site::with_read_log(idle);
        change(&mut site);
        site.overwrite("2\n");
        site.pass(3);
        assert_eq!(site.reasons(), ["file_truncated"], "{idle} {name}");

        site.restart("*.log", |_| {});
        site.pass(10);
        assert_eq!(site.reasons(), NONE, "{idle} {name}");
    }
}

#[test]
fn lines_of_an_overwritten_file_that_were_never_delivered_are_a_loss_after_a_restart() {
    let mut site = Site::with_read_log(0);
    site.append("a.log", "undelivered\n");
    let _unacknowledged = site.tracker.read(site.now).unwrap();
    site.pass(10);
    site.overwrite("2\n");
    site.pass(3);

    site.restart("*.log", |_| {});
    site.pass(10);
    assert_eq!(site.reasons(), ["file_truncated"]);
}

#[test]
fn reads_show_that_a_file_is_idle_if_scans_are_rare() {
    let mut site = Site::with_read_log(0);
    for _ in 0..=IDLE_MIN / SECOND {
        site.now += SECOND;
        assert!(site.tracker.read(site.now).is_none());
    }

    site.overwrite("2\n");
    assert_eq!((site.pass(3), site.reasons()), (vec!["a.log: 2".to_owned()], Vec::new()));
}

#[test]
fn a_file_is_read_to_its_end_if_a_link_to_its_directory_was_switched_during_a_stop() {
    const PATTERN: &str = "current/a.log";
    let mut site = Site::new(PATTERN);
    site.switch_to("one");
    site.check(&["a.log: one"]);

    site.restart(PATTERN, |site| {
        site.append("one/a.log", "stopping\n");
        site.switch_to("two");
    });
    assert_eq!(site.pass(10), ["a.log: stopping", "a.log: two"]);

    site.restart(PATTERN, |site| site.switch_to("one"));
    assert_eq!((site.pass(10), site.reasons()), (vec!["a.log: one".to_owned()], Vec::new()));
}

#[test]
fn removing_a_link_to_a_directory_ends_the_collection_of_its_files() {
    let mut site = Site::new("current/a.log");
    site.switch_to("one");
    site.check(&["a.log: one"]);

    fs::remove_file(site.path("current")).unwrap();
    site.pass(70);
    site.append("one/a.log", "private\n");
    assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()));
}

#[test]
fn a_removed_release_is_a_loss_only_if_the_agent_has_not_seen_its_file_stay_idle() {
    const PATTERN: &str = "current/a.log";

    for (before, after, expected) in [
        (10, 1, &[][..]),
        (0, 10, &[]),
        (400, 1, &[]),
        (400, 30, &[]),
        (0, 1, &["file_gone"]),
        (400, 0, &["file_gone"]),
    ] {
        let mut site = Site::new(PATTERN);
        site.switch_to("one");
        site.pass(1 + before);
        site.switch_to("two");
        fs::remove_dir_all(site.path("one")).unwrap();
        site.pass(after);

        site.restart(PATTERN, |_| {});
        site.pass(10);
        assert_eq!(site.reasons(), expected, "{before} {after}");
    }
}

#[test]
fn a_file_that_has_come_back_is_no_longer_finished() {
    const PATTERN: &str = "current/a.log";
    let mut site = Site::new(PATTERN);
    site.switch_to("one");
    assert_eq!(site.pass(10), ["a.log: one"]);
    site.rename("one", "away");
    site.switch_to("two");
    assert_eq!(site.pass(10), ["a.log: two"]);
    site.rename("away", "one");
    site.switch_to("one");
    assert_eq!(site.pass(10), ["a.log: one"]);

    site.restart(PATTERN, |site| {
        site.switch_to("three");
        site.rename("one", "away");
    });
    site.pass(10);
    assert_eq!(site.reasons(), ["file_gone"]);
}
