//! Copies cause no duplicates, and files that only look like copies are read.

use std::fs;
use std::io::Write;
use std::ops::Range;
use std::time::{Duration, UNIX_EPOCH};

use super::{COPY_WAIT, Site, gzip};

/// Lengths in lines, below and above the size of a fingerprint.
const LENGTHS: [u32; 2] = [3, 40];

pub(super) fn text(lines: Range<u32>) -> String {
    lines.map(|n| format!("line {n:04}, with enough text to be an ordinary line of a log\n")).collect()
}

impl Site {
    /// Reads until every wait is over, and expects exactly these lines, whatever their file names.
    #[track_caller]
    pub(super) fn expect(&mut self, expected: &str) {
        let mut found = Vec::new();
        for _ in 0..4 {
            found.extend(self.read().iter().map(|line| line.split_once(": ").unwrap().1.to_owned()));
            self.now += COPY_WAIT / 2;
        }
        let mut expected: Vec<_> = expected.lines().collect();
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected);
    }

    /// Dates a file's last change a second later than it was, since file times are too coarse for a fast test.
    fn postdate(&self, name: &str) {
        let modified = fs::metadata(self.path(name)).unwrap().modified().unwrap();
        self.date(name, (modified + Duration::from_secs(1)).duration_since(UNIX_EPOCH).unwrap().as_secs());
    }

    fn copy(&self, from: &str, to: &str) {
        fs::copy(self.path(from), self.path(to)).unwrap();
        self.postdate(to);
    }

    pub(super) fn compress(&self, name: &str) {
        let compressed = format!("{name}.gz");
        self.append_bytes(&compressed, &gzip(&fs::read(self.path(name)).unwrap()));
        self.postdate(&compressed);
        fs::remove_file(self.path(name)).unwrap();
    }

    pub(super) fn replace(&self, name: &str, text: &str) {
        self.append("next.tmp", text);
        self.rename("next.tmp", name);
    }
}

#[test]
fn copies_are_not_read_after_their_original_was_rotated_or_deleted() {
    for (pattern, length) in ["a.log", "a.log*"].into_iter().flat_map(|pattern| LENGTHS.map(|n| (pattern, n)))
    {
        let mut site = Site::new(pattern);
        site.append("a.log", &text(0..length));
        site.expect(&text(0..length));
        site.copy("a.log", "a.log.bak");
        site.copy("a.log", "a.log.2");
        site.compress("a.log.2");
        site.append("a.log", &text(50..52));
        site.expect(&text(50..52));
        site.rename("a.log", "a.log.1");
        site.append("a.log", &text(52..54));
        site.expect(&text(52..54));
        site.restart(pattern, |site| {
            fs::remove_file(site.path("a.log.1")).unwrap();
            site.compress("a.log.bak");
        });
        site.expect("");
    }
}

#[test]
fn a_copy_and_a_rotation_while_the_agent_is_stopped_cause_no_duplicates() {
    let mut site = Site::new("a.log*");
    site.append("a.log", &text(0..30));
    site.expect(&text(0..30));
    site.restart("a.log*", |site| {
        site.append("a.log", &text(30..35));
        site.copy("a.log", "a.log.bak");
        site.date("a.log.bak", 1);
        site.append("a.log", &text(35..40));
        site.rename("a.log", "a.log.1");
        site.compress("a.log.1");
        site.append("a.log", &text(40..45));
    });
    site.expect(&text(30..45));
}

#[test]
fn a_copy_is_read_on_if_the_original_is_truncated_before_its_lines_were_delivered() {
    let mut site = Site::new("a.log*");
    site.append("a.log", &text(0..30));
    site.expect(&text(0..30));
    site.append("a.log", &text(30..35));
    site.copy("a.log", "a.log.1");
    site.tracker.look(site.now, &super::SystemDisk);
    drop(site.tracker.read(site.now).unwrap());
    site.now += 2 * COPY_WAIT;
    site.check(&[]);
    site.restart("a.log*", |site| fs::write(site.path("a.log"), text(35..36)).unwrap());
    site.expect(&text(30..36));
}

#[test]
fn rotation_into_another_directory_causes_no_duplicates() {
    for (copies, length) in [false, true].into_iter().flat_map(|copies| LENGTHS.map(|n| (copies, n))) {
        let mut site = Site::new("**/*");
        fs::create_dir(site.path("old")).unwrap();
        site.append("a.log", &text(0..length));
        site.expect(&text(0..length));
        let rotate = |site: &Site, name: &str, lines: u32| {
            site.append("a.log", &text(lines..lines + 1));
            if copies {
                site.copy("a.log", name)
            } else {
                site.rename("a.log", name)
            }
            fs::write(site.path("a.log"), text(lines + 1..lines + 2)).unwrap();
            site.compress(name);
        };
        rotate(&site, "old/a.log.1", 50);
        site.expect(&text(50..52));
        site.restart("**/*", |site| rotate(site, "old/a.log.2", 52));
        let lines = site.read();
        assert!(lines.len() == 2 && lines.iter().all(|line| line.starts_with("a.log: ")), "{lines:?}");
        site.expect("");
        assert!(site.reasons().is_empty(), "{:?}", site.reasons());
    }
}

#[test]
fn lines_that_are_written_after_the_compression_are_read_and_repeat_nothing() {
    for (length, scans_before) in LENGTHS.into_iter().flat_map(|length| [(length, 0), (length, 3)]) {
        for is_read_first in [false, true] {
            let mut site = Site::new("*.log");
            site.append("a.log", &text(0..length));
            site.expect(&text(0..length));

            let mut program = fs::File::options().append(true).open(site.path("a.log")).unwrap();
            site.rename("a.log", "a.log.1");
            site.compress("a.log.1");
            site.pass(scans_before);
            program.write_all(text(50..51).as_bytes()).unwrap();
            site.append("a.log", &text(51..52));

            let early = is_read_first.then(|| site.tracker.read(site.now).unwrap().lines.receipts.settle());
            site.expect(&text(50 + u32::from(early.is_some())..52));
            let case = format!("{length} {scans_before} {is_read_first}");
            assert_eq!((site.pass(130), site.reasons()), (Vec::new(), Vec::new()), "{case}");
            site.restart("*.log", |site| site.rename("a.log.1.gz", "a.log.2.gz"));
            assert_eq!((site.pass(10), site.reasons()), (Vec::new(), Vec::new()), "{case}");
        }
    }
}

#[test]
fn a_file_that_rsync_replaces_is_read_on() {
    for length in LENGTHS {
        let mut site = Site::new("*");
        site.append("a.log", &text(0..length));
        site.expect(&text(0..length));
        site.append(".a.log.Xb3kQz", &text(0..length + 1));
        site.expect("");
        site.rename(".a.log.Xb3kQz", "a.log");
        site.expect(&text(length..length + 1));
        site.replace("a.log", &text(0..length + 1));
        site.expect("");
        site.restart("*", |site| site.replace("a.log", &text(0..length + 2)));
        site.expect(&text(length + 1..length + 2));
    }
}

#[test]
fn different_files_that_begin_alike_are_read_whole() {
    for name in ["b.log", "a-2.log", "a.log.1", "a.log.bak", "sub/a.log"] {
        for length in LENGTHS {
            let (mut site, banner) = (Site::new("**/*"), text(0..length));
            fs::create_dir(site.path("sub")).unwrap();
            site.append("a.log", &format!("{banner}first\n"));
            site.expect(&format!("{banner}first\n"));
            // The second file looks like a copy at first.
            site.append(name, &banner);
            site.postdate(name);
            let early = site.read().len();
            site.append(name, "second\n");
            site.expect(&format!("{}second\n", text(early as u32..length)));
        }
    }
}

#[test]
fn identical_files_of_unrelated_names_are_both_read() {
    let mut site = Site::new("**/*.log");
    for directory in ["x", "y"] {
        fs::create_dir(site.path(directory)).unwrap();
    }
    for name in ["x/a.log", "y/a.log", "x/b.log"] {
        site.append(name, &text(0..40));
        site.expect(&text(0..40));
    }
}

#[test]
fn a_program_that_always_writes_the_same_message_is_read_every_time() {
    let mut site = Site::new("a.log*");
    site.append("a.log", "done\n");
    site.date("a.log", 1);
    site.expect("done\n");
    site.replace("a.log", "done\n");
    site.date("a.log", 2);
    site.expect("done\n");
    site.restart("a.log*", |site| {
        for (name, seconds) in [("a.log.2", 3), ("a.log.1", 4)] {
            site.rename("a.log", name);
            site.append("a.log", "done\n");
            site.date("a.log", seconds);
        }
    });
    site.expect("done\ndone\n");
}

#[test]
fn lines_that_were_sent_before_a_crash_keep_their_origin_if_the_next_file_has_the_same_long_header() {
    let header = text(900..940);
    let mut site = Site::new("a.log");
    site.append("a.log", &(header.clone() + &text(0..3)));
    site.tracker.look(site.now, &super::SystemDisk);
    // The lines are read, but the position is saved before they are acknowledged.
    let origin_of = |chunk: &crate::files::Chunk| {
        let receipts = chunk.lines.receipts.line(1);
        receipts.lines().next().unwrap().0.name.clone()
    };
    let origin = origin_of(&site.tracker.read(site.now).unwrap());
    site.restart("a.log", |site| {
        site.copy("a.log", "a.log.1");
        fs::write(site.path("a.log"), header.clone() + &text(3..9)).unwrap();
    });
    site.tracker.look(site.now + 1, &super::SystemDisk);
    let chunks = std::iter::from_fn(|| site.tracker.read(site.now + 1));
    let lines: Vec<_> = chunks.map(|chunk| (origin_of(&chunk) == origin, chunk.lines.texts.len())).collect();
    assert_eq!(lines, [(true, 43), (false, 46)]);
}
