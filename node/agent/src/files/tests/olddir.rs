//! Tests of files that are rotated into a directory that no pattern matches.

use std::fs;
use std::os::unix::fs::symlink;

use super::copies::text;
use super::{Forbidden, Site, gzip};
use crate::files::known::SECOND;

const PATTERN: &str = "logs/**/*.log";
const LOG: &str = "logs/shop/a.log";

impl Site {
    /// It has read 40 lines of its log.
    fn with_directories(directories: &[&str]) -> Site {
        let mut site = Site::new(PATTERN);
        for directory in directories.iter().chain(&["logs/shop"]) {
            fs::create_dir_all(site.path(directory)).unwrap();
        }

        site.append(LOG, &text(0..40));
        site.expect(&text(0..40));
        site
    }

    /// Adds a line to the log, rotates it, and adds the next line.
    fn rotate_to(&self, name: &str, copies: bool, compresses: bool, line: u32) {
        self.append(LOG, &text(line..line + 1));
        if copies {
            fs::copy(self.path(LOG), self.path(name)).unwrap();
        } else {
            self.rename(LOG, name);
        }

        fs::write(self.path(LOG), text(line + 1..line + 2)).unwrap();
        if compresses {
            let compressed = gzip(&fs::read(self.path(name)).unwrap());
            self.append_bytes(&format!("{name}.gz"), &compressed);
            fs::remove_file(self.path(name)).unwrap();
        }
    }
}

#[test]
fn rotated_files_are_found_below_beside_and_above_their_log_and_older_ones_are_not_read() {
    for directory in ["logs/shop/archive", "logs/archive/shop", "logs"] {
        for (copies, compresses) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut site = Site::with_directories(&[directory]);
            let name = |number: u32| format!("{directory}/a.log.{number}");
            site.append(&name(9), "from before the agent\n");
            site.date(&name(9), 1);

            site.restart(PATTERN, |site| {
                site.rotate_to(&name(1), copies, compresses, 40);
                site.rotate_to(&name(2), copies, compresses, 42);
            });
            site.expect(&text(40..44));
            site.rotate_to(&name(3), copies, compresses, 44);
            site.expect(&text(44..46));

            let case = format!("{directory} {copies} {compresses}");
            assert_eq!((site.pass(130), site.reasons()), (Vec::new(), Vec::new()), "{case}");
            site.restart(PATTERN, |_| {});
            assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()), "{case}");
        }
    }
}

#[test]
fn the_first_copy_is_found_although_a_scan_has_seen_the_truncated_log() {
    let mut site = Site::with_directories(&["logs/shop/archive"]);

    site.rotate_to("logs/shop/archive/a.log.1", true, false, 40);
    site.date(LOG, 4_000_000_000);
    site.expect(&text(40..42));
    assert_eq!(site.reasons(), [""; 0]);
}

#[test]
fn a_file_outside_the_jobs_directory_or_behind_a_link_is_a_loss() {
    let mut site = Site::with_directories(&["outside"]);
    symlink("../../outside", site.path("logs/shop/archive")).unwrap();

    site.restart(PATTERN, |site| site.rotate_to("outside/a.log.1", false, false, 40));
    site.expect(&text(41..42));
    assert_eq!(site.reasons(), ["file_gone"]);
}

#[test]
fn other_files_with_the_logs_name_are_not_read() {
    let mut site = Site::with_directories(&["logs/blog/archive", "logs/private"]);
    site.append("logs/blog/a.log", "");

    site.restart(PATTERN, |site| {
        site.append("logs/blog/archive/a.log.1", &text(0..41));
        site.append("logs/private/a.log.1", &text(1..50));
        site.replace(LOG, &text(60..61));
    });
    site.expect(&text(60..61));
    assert_eq!(site.reasons(), ["file_gone"]);
}

#[test]
fn the_first_copy_is_found_although_lines_were_read_between_the_copy_and_the_truncation() {
    for (length, directory) in [(40, "logs/shop/archive"), (40, "logs/archive"), (5, "logs/shop/archive")] {
        let mut site = Site::new(PATTERN);
        let copy = format!("{directory}/a.log.1");
        for directory in ["logs/shop", directory] {
            fs::create_dir_all(site.path(directory)).unwrap();
        }
        site.append(LOG, &text(0..length));
        site.date(LOG, 1000);
        site.expect(&text(0..length));

        fs::copy(site.path(LOG), site.path(&copy)).unwrap();
        site.date(&copy, 1000);
        site.append(LOG, &text(50..51));
        site.date(LOG, 1001);
        assert_eq!(site.read().len(), 1);

        fs::write(site.path(LOG), text(51..52)).unwrap();
        site.expect(&text(51..52));
        assert_eq!((site.pass(130), site.reasons()), (Vec::new(), Vec::new()), "{length} {directory}");
    }
}

#[test]
fn a_short_log_whose_copy_has_just_the_lines_that_were_read_is_no_loss() {
    for (unread, expected) in [(0, &[][..]), (1, &["file_truncated"])] {
        let mut site = Site::new(PATTERN);
        for directory in ["logs/shop", "logs/archive"] {
            fs::create_dir_all(site.path(directory)).unwrap();
        }
        site.append(LOG, &text(0..1));
        site.expect(&text(0..1));

        site.restart(PATTERN, |site| {
            site.append(LOG, &text(1..1 + unread));
            fs::copy(site.path(LOG), site.path("logs/archive/a.log.1")).unwrap();
            fs::write(site.path(LOG), text(5..6)).unwrap();
        });
        site.expect(&text(5..6));
        assert_eq!(site.reasons(), expected);
    }
}

#[test]
fn a_truncation_is_a_loss_if_the_copy_is_out_of_reach_or_from_an_earlier_rotation() {
    let mut site = Site::with_directories(&["outside", "logs/shop/archive"]);
    site.append("logs/shop/archive/a.log.2", &text(0..30));
    site.date("logs/shop/archive/a.log.2", 1000);

    site.restart(PATTERN, |site| site.rotate_to("outside/a.log.1", true, false, 40));
    site.expect(&text(41..42));
    assert_eq!(site.reasons(), ["file_truncated"]);
}

#[test]
fn a_truncation_is_a_loss_only_if_its_copy_stays_unreadable() {
    for (scans, expected) in [(1, &[][..]), (10, &["file_truncated"])] {
        let mut site = Site::with_directories(&["logs/shop/archive"]);
        site.tracker.handle_stall();
        site.rotate_to("logs/shop/archive/a.log.1", true, false, 40);
        assert!(site.tracker.read(site.now).is_none());

        for _ in 0..scans {
            site.now += SECOND;
            site.tracker.look(site.now, &Forbidden("archive"));
        }
        site.expect(&text(40..42));
        assert_eq!(site.reasons(), expected);
    }
}
