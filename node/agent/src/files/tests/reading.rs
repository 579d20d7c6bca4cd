//! Formats, unfinished lines, the descriptor limit, and the losses that are reported.

use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use grapevine_pipeline::limits::LINE_BYTES_MAX;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::{Site, gzip};
use crate::files::disk::{Disk, OpenFile, Stat, SystemDisk};
use crate::files::known::{LAST_LINE_WAIT, REPORT_WAIT};

/// `one\ntwo\n`, in the xz format.
const XZ: &[u8] =
    b"\xfd\x37\x7a\x58\x5a\x00\x00\x00\xff\x12\xd9\x41\x02\x00\x21\x01\x0c\x00\x00\x00\x8f\x98\x41\x9c\
    \x01\x00\x07\x6f\x6e\x65\x0a\x74\x77\x6f\x0a\x00\x00\x01\x18\x08\x40\xa5\x46\xac\x06\x72\x9e\x7a\
    \x01\x00\x00\x00\x00\x00\x59\x5a";

impl Site {
    /// Lets time pass in which nothing is written.
    fn rest(&mut self, nanos: i64) -> Vec<String> {
        self.check(&[]);
        self.now += nanos;
        self.read()
    }
}

#[test]
fn the_format_is_detected_when_bytes_arrive_one_at_a_time() {
    let text = "one\ntwo\n";
    let utf16 =
        |bytes: fn(u16) -> [u8; 2]| format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect();
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(text.as_bytes()).unwrap();
    let contents: [Vec<u8>; 7] = [
        format!("\u{feff}{text}").into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        gzip(text.as_bytes()),
        bzip2.finish().unwrap(),
        compress_to_vec(text.as_bytes(), CompressionLevel::Fastest),
        XZ.to_vec(),
    ];
    for (content, restarts) in contents.iter().flat_map(|content| [(content, false), (content, true)]) {
        let (mut site, mut lines) = (Site::new("*"), Vec::new());
        site.append("a", "");
        site.check(&[]);
        for byte in content {
            site.append_bytes("a", &[*byte]);
            lines.extend(site.read());
            if restarts {
                site.restart("*", |_| {});
            }
        }
        lines.extend(site.read());
        assert_eq!(lines, ["a: one", "a: two"], "{content:x?}");
        assert!(site.reasons().is_empty(), "{content:x?}: {:?}", site.reasons());
    }
}

#[test]
fn a_damaged_archive_is_read_up_to_the_damage_and_reported() {
    let mut site = Site::new("*");
    let text: String = (0..5000).map(|n| format!("line {n:04}\n")).collect();
    let archive = gzip(text.as_bytes());
    site.append_bytes("a.gz", &archive[..archive.len() / 2]);
    let first = site.read().len();
    assert!((1000..4000).contains(&first) && site.reasons().is_empty(), "{first}");
    assert!(site.rest(REPORT_WAIT).is_empty());
    assert_eq!(site.reasons(), ["archive_damaged"]);
    site.append_bytes("a.gz", &archive[archive.len() / 2..]);
    assert_eq!(site.read(), (first..5000).map(|n| format!("a.gz: line {n:04}")).collect::<Vec<_>>());
}

#[test]
fn a_last_line_without_a_newline_is_sent_once_the_file_is_at_rest() {
    let mut site = Site::new("*");
    site.append("a", "be");
    assert!(site.rest(LAST_LINE_WAIT / 2).is_empty());
    site.append("a", "gun");
    assert!(site.rest(LAST_LINE_WAIT * 2 / 3).is_empty());
    assert_eq!(site.rest(LAST_LINE_WAIT / 3), ["a: begun"]);
    site.restart("*", |site| site.append("a", "\r\nnext"));
    assert_eq!(site.rest(LAST_LINE_WAIT), ["a: next"]);
    assert!(site.reasons().is_empty());
    site.append("a", " and more\n");
    site.check(&["a:  and more"]);
    assert_eq!(site.reasons(), ["line_continued"]);
}

#[test]
fn reserved_space_after_a_last_line_is_still_read_when_it_is_written() {
    let mut site = Site::new("*");
    site.append("a", &format!("half{}", "\0".repeat(200)));
    assert_eq!(site.rest(LAST_LINE_WAIT), ["a: half"]);
    let file = fs::OpenOptions::new().write(true).open(site.path("a")).unwrap();
    file.write_all_at(b"\nnext\n", 4).unwrap();
    site.check(&["a: next"]);
}

#[test]
fn names_need_not_be_utf_8() {
    let mut site = Site::new("*/pr?fung.log");
    let directory = site.dir.path().join(OsStr::from_bytes(b"\xe4"));
    fs::create_dir(&directory).unwrap();
    let path = |name: &[u8]| directory.join(OsStr::from_bytes(name));
    fs::write(path(b"pr\xfcfung.log"), "1\n").unwrap();
    fs::write(path(b"pr\xf6fung.log"), "2\n").unwrap();
    site.check(&["pr%F6fung.log: 2", "pr%FCfung.log: 1"]);
    site.restart("*/pr?fung.log", |_| fs::write(path(b"pr\xfcfung.log"), "1\n3\n").unwrap());
    site.check(&["pr%FCfung.log: 3"]);
}

#[test]
fn losses_are_counted_by_reason() {
    type Change = fn(&mut Site);
    let cases: [(&str, Change); 6] = [
        ("invalid_encoding", |site| site.append_bytes("a.log", b"caf\xe9\n")),
        ("nul_bytes", |site| site.append("a.log", "\0\0\0text\n")),
        ("line_split", |site| site.append("a.log", &format!("x{}\n", "é".repeat(LINE_BYTES_MAX / 2)))),
        ("file_truncated", |site| fs::write(site.path("a.log"), "").unwrap()),
        ("file_truncated", |site| {
            site.restart("*.log", |site| fs::write(site.path("a.log"), "2\n").unwrap())
        }),
        ("file_gone", |site| {
            site.restart("*.log", |site| {
                site.rename("a.log", "elsewhere");
                site.append("a.log", "2\n");
            });
        }),
    ];
    for (reason, change) in cases {
        let mut site = Site::new("*.log");
        site.append("a.log", "1\n");
        site.check(&["a.log: 1"]);
        change(&mut site);
        site.read();
        site.now += REPORT_WAIT;
        site.read();
        assert_eq!(site.reasons(), [reason]);
    }
}

#[test]
fn paths_that_cannot_be_examined_are_reported() {
    let mut site = Site::new("{*.log,loop/*.log}");
    std::os::unix::fs::symlink("loop", site.path("loop")).unwrap();
    std::os::unix::fs::symlink("/dev/null", site.path("device.log")).unwrap();
    let reported: Vec<_> = site.tracker.look(0, &SystemDisk).into_keys().collect();
    assert_eq!(reported, [site.path("loop")]);
}

#[test]
fn the_first_read_after_a_restart_provides_the_preceding_lines() {
    let mut site = Site::new("*");
    site.append("a", "1\n2\n");
    site.check(&["a: 1", "a: 2"]);
    site.restart("*", |site| site.append("a", "3\n"));
    site.tracker.look(site.now, &SystemDisk);
    assert_eq!(site.tracker.read(site.now).unwrap().lines.texts, ["3"]);
    assert_eq!(site.tracker.take_context(), ["1", "2"]);
}

/// Is short of descriptors at four open files, and fails at eight.
#[derive(Debug, Default)]
struct FewDescriptors(Arc<()>);

#[derive(Debug)]
struct Counted {
    file: Box<dyn OpenFile>,
    _count: Arc<()>,
}

impl OpenFile for Counted {
    fn stat(&self) -> io::Result<Stat> {
        self.file.stat()
    }

    fn read_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }
}

impl Disk for FewDescriptors {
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
        assert!(Arc::strong_count(&self.0) <= 8, "too many open files");
        Ok(Box::new(Counted { file: SystemDisk.open(path)?, _count: self.0.clone() }))
    }

    fn is_short_of_descriptors(&self) -> bool {
        Arc::strong_count(&self.0) > 4
    }
}

#[test]
fn files_take_turns_within_the_descriptor_limit_even_if_nothing_is_acknowledged() {
    let (mut site, disk) = (Site::new("*.log"), FewDescriptors::default());
    let read = |site: &mut Site, wait: i64| {
        site.now += wait;
        site.tracker.look(site.now, &disk);
        let mut lines = Vec::new();
        loop {
            match site.tracker.read(site.now) {
                Some(chunk) => lines.extend(chunk.lines.texts),
                None if site.tracker.share_descriptors(site.now, &disk) => {}
                None => break,
            }
        }
        lines.sort_unstable();
        lines
    };
    let numbered = |word: &str| (10..60).map(|n| format!("{word} {n}")).collect::<Vec<_>>();
    (10..60).for_each(|n| site.append(&format!("f{n}.log"), &format!("first {n}\n")));
    assert_eq!(read(&mut site, 1), numbered("first"));
    for n in 10..60 {
        site.append(&format!("f{n}.log"), &format!("second {n}\n"));
        site.rename(&format!("f{n}.log"), &format!("f{n}.log.1"));
        site.append(&format!("f{n}.log"), &format!("last {n}"));
    }
    assert_eq!(read(&mut site, 1), numbered("second"));
    assert_eq!(read(&mut site, LAST_LINE_WAIT), numbered("last"));
    assert!(read(&mut site, LAST_LINE_WAIT).is_empty() && site.reasons().is_empty());
}
