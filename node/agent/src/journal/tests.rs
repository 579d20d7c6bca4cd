//! Journals that are damaged, or that change while they are read.

use std::path::Path;

use proptest::prelude::{any, proptest};
use tempfile::TempDir;

use super::directory::Directory;
use super::file::Place;
use crate::files::disk::SystemDisk;
use crate::metrics::Metrics;

const HEADER_BYTES: usize = 256;
const ARRAY_ITEMS: usize = 16;

/// The cursor of entry `number` in the sequence `numbered_by`, written `time` microseconds after boot.
fn place(numbered_by: u8, number: u64, time: u64) -> Place {
    Place {
        numbered_by: [numbered_by; 16],
        number,
        boot: [9; 16],
        monotonic: time,
        realtime: 1000 + time,
        hash: time,
    }
}

fn put(bytes: &mut [u8], at: usize, number: u64) {
    bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
}

/// A journal file with one array of entries whose message is their time; and where the entries are.
fn journal(places: &[Place]) -> (Vec<u8>, Vec<usize>) {
    journal_of(places, |place| vec![format!("MESSAGE={}", place.monotonic)])
}

/// The same with any fields.
pub(crate) fn journal_of<F: AsRef<[u8]>>(
    places: &[Place],
    fields: impl Fn(&Place) -> Vec<F>,
) -> (Vec<u8>, Vec<usize>) {
    let mut bytes = vec![0; HEADER_BYTES + 24 + 8 * ARRAY_ITEMS];
    bytes[..8].copy_from_slice(b"LPKSHHRH");
    bytes[72..88].copy_from_slice(&places[0].numbered_by);
    put(&mut bytes, 176, HEADER_BYTES as u64);
    put(&mut bytes, 192, places[places.len() - 1].realtime);
    bytes[HEADER_BYTES] = 6;
    put(&mut bytes, HEADER_BYTES + 8, 24 + 8 * ARRAY_ITEMS as u64);
    let mut offsets = Vec::new();
    for (index, place) in places.iter().enumerate() {
        let mut items = Vec::new();
        for text in fields(place) {
            let (data, text) = (bytes.len(), text.as_ref());
            bytes.extend([1].into_iter().chain([0; 63]).chain(text.iter().copied()));
            put(&mut bytes, data + 8, 64 + text.len() as u64);
            items.extend([data as u64, 0].into_iter().flat_map(u64::to_le_bytes));
        }
        let (entry, size) = (bytes.len(), 64 + items.len() as u64);
        bytes.extend([3].into_iter().chain([0; 63]).chain(items));
        let numbers = [size, place.number, place.realtime, place.monotonic];
        numbers.into_iter().zip(1..).for_each(|(number, at)| put(&mut bytes, entry + 8 * at, number));
        bytes[entry + 40..entry + 56].copy_from_slice(&place.boot);
        put(&mut bytes, entry + 56, place.hash);
        put(&mut bytes, HEADER_BYTES + 24 + 8 * index, entry as u64);
        offsets.push(entry);
    }
    (bytes, offsets)
}

pub(crate) fn sequence(numbered_by: u8, times: impl IntoIterator<Item = u64>) -> Vec<Place> {
    times.into_iter().zip(1..).map(|(time, number)| place(numbered_by, number, time)).collect()
}

pub(crate) fn write(dir: &Path, name: &str, places: &[Place]) {
    std::fs::write(dir.join(name), journal(places).0).unwrap();
}

fn open(after: Option<Place>, since: u64) -> (TempDir, Directory, Metrics) {
    let (dir, metrics) = (TempDir::new().unwrap(), Metrics::default());
    let directory = Directory::new(dir.path().to_str(), after, since).reporting_to(metrics.clone());
    (dir, directory, metrics)
}

fn read(directory: &mut Directory) -> Vec<u64> {
    directory.look(&SystemDisk);
    std::iter::from_fn(|| directory.read()).map(|entry| entry.place.monotonic).collect()
}

fn dropped(metrics: &Metrics, reason: &str) -> f64 {
    metrics.value("grapevine_input_losses_total", &[("effect", "dropped"), ("reason", reason)]).unwrap_or(0.0)
}

#[test]
fn a_file_that_is_found_late_is_read_from_its_beginning() {
    let (dir, mut directory, _) = open(Some(place(1, 1, 10)), 0);
    write(dir.path(), "system.journal", &sequence(1, [10, 20, 50]));
    assert_eq!(read(&mut directory), [20, 50]);
    write(dir.path(), "user-1000.journal", &sequence(2, [30, 40, 60]));
    assert_eq!(read(&mut directory), [30, 40, 60]);
}

#[test]
fn a_limit_on_entries_keeps_the_newest_of_all_files() {
    for (entries_max, expected) in [(0, &[][..]), (3, &[40, 50, 60]), (6, &[10, 20, 30, 40, 50, 60])] {
        let (dir, mut directory, _) = open(None, 0);
        write(dir.path(), "system.journal", &sequence(1, [10, 20, 50]));
        write(dir.path(), "user-1000.journal", &sequence(2, [30, 40, 60]));
        assert_eq!(directory.limit_to_newest(&SystemDisk, entries_max), entries_max < 6);
        assert_eq!(read(&mut directory), expected);
    }
}

#[test]
fn a_file_that_was_empty_at_first_is_read_once_it_has_a_header() {
    let (dir, mut directory, metrics) = open(None, 0);
    std::fs::write(dir.path().join("system.journal"), "").unwrap();
    assert_eq!(read(&mut directory), [0; 0]);
    write(dir.path(), "system.journal", &sequence(1, [10]));
    assert_eq!((read(&mut directory), dropped(&metrics, "journal_file_damaged")), (vec![10], 0.0));
}

#[test]
fn copied_entries_are_read_once_and_equal_ones_each_time() {
    let (dir, mut directory, _) = open(None, 0);
    write(dir.path(), "volatile.journal", &sequence(1, [10, 20]));
    assert_eq!(read(&mut directory), [10, 20]);
    write(dir.path(), "flushed.journal", &sequence(2, [10, 20, 30, 30]));
    assert_eq!(read(&mut directory), [30, 30]);
    write(dir.path(), "copy.journal", &sequence(2, [10, 20, 30, 30, 40]));
    assert_eq!(read(&mut directory), [40]);
}

#[test]
fn a_file_that_is_deleted_while_it_is_read_is_read_to_its_end() {
    let (dir, mut directory, _) = open(None, 0);
    write(dir.path(), "system.journal", &sequence(1, [10, 20]));
    directory.look(&SystemDisk);
    std::fs::remove_file(dir.path().join("system.journal")).unwrap();
    assert_eq!(read(&mut directory), [10, 20]);
}

#[test]
fn entries_after_the_clock_was_set_back_follow_the_cursor() {
    let (dir, mut directory, _) = open(Some(place(1, 1, 500)), 0);
    write(dir.path(), "user-1000.journal", &[Place { realtime: 5, ..place(2, 1, 600) }]);
    assert_eq!(read(&mut directory), [600]);
}

#[test]
fn a_damaged_entry_hides_no_other_wherever_the_cursor_is() {
    let places = sequence(1, 1..=12);
    let (whole, offsets) = journal(&places);
    for (damaged, offset) in (1..).zip(offsets) {
        let item = HEADER_BYTES + 24 + 8 * (damaged as usize - 1);
        for (zeroed, cursor) in [offset..offset + 80, item..item + 8]
            .into_iter()
            .flat_map(|range| places.iter().map(move |cursor| (range.clone(), cursor)))
        {
            let (dir, mut directory, metrics) = open(Some(*cursor), 0);
            let mut bytes = whole.clone();
            bytes[zeroed].fill(0);
            std::fs::write(dir.path().join("system.journal"), bytes).unwrap();
            let expected: Vec<u64> = (cursor.number + 1..=12).filter(|time| *time != damaged).collect();
            assert_eq!(read(&mut directory), expected, "entry {damaged}, cursor {}", cursor.number);
            // An empty last slot is what the end of a file looks like.
            assert!(
                damaged <= cursor.number
                    || damaged == 12
                    || dropped(&metrics, "journal_entry_damaged") == 1.0
            );
        }
    }
}

#[test]
fn what_is_not_read_is_reported() {
    let (dir, mut directory, metrics) = open(Some(place(1, 1, 10)), 1040);
    assert_eq!((read(&mut directory), dropped(&metrics, "journal_not_found")), (vec![], 1.0));
    write(dir.path(), "system.journal", &sequence(1, [10, 20, 30, 40]));
    std::fs::write(dir.path().join("noise.journal"), [7; 300]).unwrap();
    assert_eq!(read(&mut directory), [40]);
    assert_eq!((dropped(&metrics, "journal_max_age"), dropped(&metrics, "journal_file_damaged")), (2.0, 1.0));
}

/// The number of entries that count as deleted if these files remain. Each has its sequence and the numbers of its entries.
fn gap(cursor: Option<Place>, since: u64, files: &[(&str, u8, &[u64])]) -> f64 {
    let (dir, mut directory, metrics) = open(cursor, since);
    for (name, numbered_by, numbers) in files {
        let places: Vec<Place> = numbers.iter().map(|number| place(*numbered_by, *number, *number)).collect();
        write(dir.path(), &format!("{name}.journal"), &places);
    }

    read(&mut directory);
    directory.report_gaps(&SystemDisk, 0);
    dropped(&metrics, "journal_gap")
}

#[test]
fn deleted_entries_are_counted_without_those_that_remain() {
    let cursor = Some(place(1, 2, 2));

    assert_eq!(gap(cursor, 0, &[("system", 1, &[4])]), 1.0);
    assert_eq!(gap(cursor, 0, &[("system", 1, &[10, 11]), ("user-7", 2, &[1, 5, 9])]), 5.0);
    assert_eq!(gap(cursor, 0, &[("system@a", 1, &[2, 3]), ("system", 1, &[10])]), 6.0);
    assert_eq!(gap(Some(place(2, 2, 2)), 0, &[("system", 1, &[10]), ("user-7", 2, &[2])]), 7.0);
}

#[test]
fn numbers_that_jump_without_a_deletion_are_no_gap() {
    let cursor = Some(place(1, 2, 2));
    let other_boot = Some(Place { boot: [8; 16], ..place(1, 2, 2) });

    for (case, lost) in [
        ("first start", gap(None, 0, &[("system", 1, &[500])])),
        ("rotation", gap(cursor, 0, &[("system@a", 1, &[2, 3]), ("system", 1, &[5])])),
        ("user", gap(cursor, 0, &[("system", 1, &[6]), ("user-7", 2, &[3, 4, 5])])),
        (
            "user's own numbers",
            gap(cursor, 0, &[("system@a", 1, &[3]), ("user-7", 2, &[90]), ("system", 1, &[91])]),
        ),
        ("within a file", gap(cursor, 0, &[("system", 1, &[2, 50])])),
        ("max_age", gap(cursor, 1006, &[("system@a", 1, &[2, 3, 4, 5]), ("system", 1, &[6])])),
        ("reboot", gap(other_boot, 0, &[("system@a", 1, &[2]), ("system", 2, &[500])])),
        ("flush", gap(Some(place(1, 2, 900)), 0, &[("system", 1, &[500])])),
    ] {
        assert_eq!(lost, 0.0, "{case}");
    }
}

#[test]
fn cursors_are_those_of_systemd() {
    let text = "s=0639f0b04bcb4dd6abb5f6fd0bf0a2a2;i=1f;b=9c7d7a2a2a6d4c0c8f0e8d9b6d1a2b3c;m=5;t=60a;x=ff";
    let place = Place::from_text(text).unwrap();
    assert_eq!((place.number, place.realtime), (31, 0x60a));
    assert_eq!(place.to_text(), text);
    assert!(Place::from_text("x").is_none() && Place::from_text("i=zz").is_none());
}

proptest! {
    #[test]
    fn no_damage_causes_a_panic(changes in proptest::collection::vec((0..1200_usize, any::<u64>()), 1..4)) {
        let (dir, mut directory, _) = open(Some(place(1, 2, 2)), 0);
        let mut bytes = journal(&sequence(1, 1..=8)).0;
        changes.into_iter().for_each(|(at, number)| put(&mut bytes, at / 8 * 8, number));
        std::fs::write(dir.path().join("system.journal"), bytes).unwrap();
        read(&mut directory);
    }
}
