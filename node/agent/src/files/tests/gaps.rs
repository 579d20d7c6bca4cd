//! Tests of logs that begin and are rotated while the agent cannot see them.

use std::fs;

use grapevine_pipeline::clock::SECOND;

use super::{Site, gzip};

const PATTERN: &str = "**/*.log";
/// The time of the first scan, in seconds since the Unix epoch.
const START: u64 = 1000;

impl Site {
    /// Writes a file that was last modified at a time, and compresses it if its name says so.
    fn write_at(&self, name: &str, seconds: u64) {
        let text = format!("{seconds}\n").into_bytes();

        fs::create_dir_all(std::path::Path::new(&self.path(name)).parent().unwrap()).unwrap();
        fs::write(self.path(name), if name.ends_with(".gz") { gzip(&text) } else { text }).unwrap();
        self.date(name, seconds);
    }

    /// It has read one log, but not the archives from before its start.
    fn with_archives() -> Site {
        let mut site = Site::new(PATTERN);
        site.now = START as i64 * SECOND;
        for (name, seconds) in [("app/day-0.log.gz", 800), ("app/other.log.1", 801), ("app/day-1.log", 900)] {
            site.write_at(name, seconds);
        }

        assert_eq!(site.pass(100), ["day-1.log: 900"]);
        site
    }
}

#[test]
fn logs_that_came_and_were_rotated_in_a_stop_or_a_pause_are_read_once() {
    for is_stop in [true, false] {
        let mut site = Site::with_archives();
        let names = ["app/day-2.log.gz", "app/gone.log.2.gz", "app/gone.log.1", "new/a.log.1", "new/a.log"];
        names.iter().zip(2000..).for_each(|(name, seconds)| site.write_at(name, seconds));
        site.now += 2000 * SECOND;
        if is_stop {
            site.restart(PATTERN, |_| {});
        }

        let mut lines = site.pass(100);
        lines.sort();
        assert_eq!(
            lines,
            ["a.log: 2003", "a.log: 2004", "day-2.log: 2000", "gone.log: 2001", "gone.log: 2002"]
        );

        site.restart(PATTERN, |_| {});
        assert_eq!((site.pass(100), site.reasons()), (Vec::new(), Vec::new()), "{is_stop}");
    }
}

#[test]
fn a_stop_brings_no_backups_and_no_rotated_files_of_other_patterns() {
    let mut site = Site::with_archives();
    site.now += 2000 * SECOND;
    site.restart(PATTERN, |site| {
        for name in ["backup/day-1.log.gz", "app/notes.txt.gz", "app/draft.log~"] {
            site.write_at(name, 2000);
        }
    });

    assert_eq!((site.pass(100), site.reasons()), (Vec::new(), Vec::new()));
}
