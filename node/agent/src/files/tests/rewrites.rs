//! Tests of files that are overwritten with the same text, or with nearly the same.

use std::fs::{File, FileTimes};
use std::time::Duration;

use super::Site;

const TEXT: &str = "first run\n";
const LINE: [&str; 1] = ["a.log: first run"];

impl Site {
    /// Gives the log a later modification time than it has, and the same access time if it is only touched.
    fn advance_time(&self, seconds: u64, is_touch: bool) {
        let file = File::open(self.path("a.log")).unwrap();
        let time = file.metadata().unwrap().modified().unwrap() + Duration::from_secs(seconds);
        let times = FileTimes::new().set_modified(time);

        let times = if is_touch { times.set_accessed(time) } else { times };
        file.set_times(times).unwrap();
    }
}

#[test]
fn each_run_of_a_job_with_the_same_output_is_read_once() {
    // The periods are around those after which an earlier file and an idle one are closed.
    for period in [4, 30, 57, 58, 59, 60, 61, 62, 63, 400] {
        let mut site = Site::with_read_log(period);

        for run in 1..5 {
            site.overwrite(TEXT);
            site.advance_time(run, false);
            assert_eq!(site.pass(period), LINE, "{period} {run}");
        }
        assert!(site.reasons().is_empty(), "{period}");

        site.restart("*.log", |_| {});
        assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()), "{period}");
    }
}

#[test]
fn the_same_output_during_a_stop_is_read_too() {
    let mut site = Site::with_read_log(1);
    site.restart("*.log", |site| {
        site.overwrite(TEXT);
        site.advance_time(1, false);
    });

    assert_eq!(site.pass(10), LINE);
    assert!(site.reasons().is_empty());
}

#[test]
fn a_touched_file_is_not_read_again() {
    for (idle, is_read_first) in [(2, false), (2, true), (400, false)] {
        let mut site = Site::with_read_log(idle);
        site.advance_time(1, true);
        assert!(!is_read_first || site.tracker.read(site.now).is_none());
        assert!(site.pass(10).is_empty(), "{idle}");

        site.restart("*.log", |site| site.advance_time(2, true));
        assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()), "{idle}");
    }
}

#[test]
fn a_write_that_has_changed_only_the_time_so_far_repeats_nothing() {
    let mut site = Site::with_read_log(10);
    site.advance_time(1, false);
    site.check(&[]);
    site.append("a.log", "more\n");
    assert_eq!(site.pass(10), ["a.log: more"]);

    // On a full disk, the bytes never come.
    site.append("a.log", &TEXT.repeat(200));
    site.advance_time(10, false);
    site.pass(10);
    site.advance_time(2, false);
    assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()));
}

/// The output of a job, with a result after so many of its lines.
fn report(lines: usize, before: usize, result: &str) -> String {
    let mut text: Vec<String> = (0..lines).map(|n| format!("could not copy /srv/data/file-{n}\n")).collect();

    text.insert(before, format!("{result}\n"));
    text.concat()
}

#[test]
fn a_second_run_is_read_whole_wherever_it_differs() {
    for (lines, before) in [(100, 0), (100, 50), (100, 100), (5000, 2500)] {
        for (result, more) in [("good", ""), ("fail", ""), ("failed", ""), ("fail", "more\n")] {
            // The file is open or closed, or the agent is stopped.
            for idle in [10, 400, 0] {
                let mut site = Site::new("*.log");
                site.overwrite(&report(lines, before, "good"));
                site.pass(idle + 1);

                let second = report(lines, before, result) + more;
                site.overwrite(&second);
                site.advance_time(60, false);
                if idle == 0 {
                    site.restart("*.log", |_| {});
                }

                let case = format!("{lines} {before} {result} {more} {idle}");
                assert_eq!(site.pass(10).len(), second.lines().count(), "{case}");
                assert!(idle == 0 || site.reasons().is_empty(), "{case}");
            }
        }
    }
}

#[test]
fn a_replacement_of_the_same_size_is_read_only_where_it_differs() {
    for (result, expected) in [("good", &[][..]), ("fail", &["a.log: fail"])] {
        let mut site = Site::new("*.log");
        site.overwrite(&report(100, 50, "good"));
        site.pass(10);

        site.replace("a.log", &report(100, 50, result));
        assert_eq!(site.pass(10), expected);
    }
}

#[test]
fn a_long_output_is_not_read_again_after_touch_and_dated_lines_never_are() {
    let dated: String = (0..50).map(|n| format!("2027-01-08 13:00:{n:02} step {n} finished\n")).collect();

    for (text, is_touch) in [(report(100, 0, "good"), true), (dated, false)] {
        let mut site = Site::new("*.log");
        site.overwrite(&text);
        site.pass(10);

        site.advance_time(60, is_touch);
        site.tracker.check_truncations(site.now);
        assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()), "{is_touch}");
    }
}

#[test]
fn a_restart_just_after_the_same_output_does_not_lose_it() {
    for scans in 1..5 {
        let mut site = Site::with_read_log(10);
        site.advance_time(1, false);
        let mut lines = site.pass(scans);

        site.restart("*.log", |_| {});
        lines.extend(site.pass(10));
        assert_eq!(lines, LINE, "{scans}");
    }
}
