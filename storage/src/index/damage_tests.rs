//! The index under damage, after a rollback, and with more days than it keeps open.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use heed::types::Bytes;
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, proptest};
use tempfile::TempDir;

use super::env::Env;
use super::pool::{IDLE_TICKS, MAPPED_MAX};
use super::tests::{DAY, OPTIONS, index, labels, pack};
use super::{Day, DayIndex, Index, IndexError, NewPack, PackId, RecoveryAttempt, checksum};
use crate::skip_index::GroupBloomFilter;

const PAGE: usize = 4096;

fn data_file(dir: &TempDir) -> PathBuf {
    dir.path().join(DAY.to_string()).join("data.mdb")
}

fn pack_of(id: u128, streams: std::ops::Range<u32>) -> NewPack {
    let set = |n: u32| labels(&[("all", "x"), ("n", &n.to_string()), ("some", &(n % 20).to_string())]);
    pack(id, "t", &streams.map(set).collect::<Vec<_>>(), 0, 9)
}

/// A closed day with every kind of page and of tombstone.
fn sample() -> TempDir {
    let (dir, index) = index();
    let day = index.day_or_create(DAY).unwrap();
    day.add_pack(&pack_of(1, 0..5)).unwrap();
    day.add_pack(&pack_of(2, 0..3)).unwrap();
    let filter = GroupBloomFilter { first: 0, last: 9, filter: vec![7; 5000].into() };
    day.put_pack(&[PackId(1)], &pack_of(3, 0..270), &[filter], 5).unwrap();
    day.note_erased("t").unwrap();
    day.note_lost(PackId(8), "key").unwrap();
    day.note_made_anew(PackId(8), &RecoveryAttempt { into: Some(PackId(3)), of: [PackId(1)].into() })
        .unwrap();
    day.add_pack(&pack_of(4, 270..272)).unwrap();
    dir
}

/// Every entry, found by a scan and again by its key.
fn entries(day: &DayIndex) -> Vec<(Vec<u8>, Vec<u8>)> {
    let read = day.env.read(|t, txn| {
        let mut all = Vec::new();
        for table in [t.meta, t.streams, t.postings, t.chunks, t.packs, t.contents, t.flushed, t.covers] {
            all.push((Vec::new(), table.len(txn)?.to_le_bytes().to_vec()));
            for entry in table.iter(txn)? {
                let (key, value) = entry?;
                assert!(table.get(txn, key)?.is_some());
                all.extend((key != checksum::KEY).then(|| (key.to_vec(), value.to_vec())));
            }
        }
        Ok(all)
    });
    read.unwrap()
}

fn tombstones(day: &DayIndex) -> String {
    let found = (day.gone(), day.given_up(), day.lost(), day.was_erased("t"), day.made_anew(PackId(8)));
    format!("{found:?}")
}

fn flip(path: &Path, bit: usize) {
    let file = fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, (bit / 8) as u64).unwrap();
    file.write_all_at(&[byte[0] ^ 1 << (bit % 8)], (bit / 8) as u64).unwrap();
}

/// Flips a bit in every copy of a text.
fn flip_text(path: &Path, text: &[u8]) {
    let bytes = fs::read(path).unwrap();
    let places: Vec<_> = memchr::memmem::find_iter(&bytes, text).collect();
    assert!(!places.is_empty());
    places.into_iter().for_each(|at| flip(path, (at + text.len() - 1) * 8));
    // File times may be too coarse to show a write that follows another one closely.
    fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
}

/// Runs a transaction as a release without checksums does.
fn write_without_checksum(dir: &TempDir, key: &[u8], value: Option<&[u8]>) {
    let mut options = heed::EnvOpenOptions::new();
    // SAFETY: nothing else has the directory open.
    let env = unsafe { options.max_dbs(8).map_size(1 << 24).open(data_file(dir).parent().unwrap()) }.unwrap();
    let written = env.create_databases_and_commit(env.write_txn().unwrap(), |opener, txn| {
        let meta = opener.create_database::<Bytes, Bytes>(txn, Some("meta"))?;
        match value {
            Some(value) => meta.put(txn, key, value)?,
            None => assert!(meta.delete(txn, key)?),
        }
        Ok::<_, heed::Error>(heed::CommitOrAbort::<_, ()>::Commit(meta))
    });
    written.unwrap();
}

#[test]
fn a_flipped_bit_anywhere_is_detected_or_changes_nothing() {
    let dir = sample();
    let (path, open) = (data_file(&dir), || Index::open(dir.path(), OPTIONS).unwrap());
    let (whole, expected) = (fs::read(&path).unwrap(), entries(&open().day(DAY).unwrap().unwrap()));
    let mut seed = 29_u64;
    let mut draw = |below: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % below
    };
    // The low bits of both transaction IDs, a bit of each byte of both meta pages, page headers, and any other place.
    let mut bits: Vec<usize> =
        [0, PAGE].iter().flat_map(|page| (0..8).map(move |n| (page + 144) * 8 + n)).collect();
    bits.extend((0..152).chain(PAGE..PAGE + 152).map(|byte| byte * 8 + draw(8)));
    for page in (2 * PAGE..whole.len()).step_by(PAGE) {
        bits.extend((0..3).map(|_| (page + 8) * 8 + draw(12 * 8)));
        bits.extend((0..3).map(|_| (page + PAGE - 64) * 8 + draw(64 * 8)));
        bits.extend((0..3).map(|_| page * 8 + draw(PAGE * 8)));
    }
    let mut detected = 0;
    for &bit in &bits {
        fs::write(&path, &whole).unwrap();
        flip(&path, bit);
        match DayIndex::open(DAY, path.parent().unwrap(), 1 << 20, Default::default()) {
            Err(IndexError::Corrupt { .. }) => detected += 1,
            opened => {
                let day = opened.unwrap();
                assert!(entries(&day) == expected, "bit {bit} changed the entries");
                day.put_pack(&[PackId(4)], &pack_of(9, 268..274), &[], 9).unwrap();
                day.env.verify().unwrap_or_else(|error| panic!("bit {bit} damaged a later write: {error}"));
            }
        }
    }
    assert!(detected > bits.len() / 3 && detected < bits.len(), "{detected} of {}", bits.len());
}

#[test]
fn a_fallback_to_the_older_meta_page_is_detected_whatever_the_transaction_id() {
    let dir = sample();
    let path = data_file(&dir);
    let open = || Env::open(path.parent().unwrap(), 1 << 20);
    for round in 0..4_u8 {
        open().unwrap().write(|tables, txn| Ok(tables.meta.put(txn, b"orphan/x", &[round])?)).unwrap();
        for bit in [0, PAGE].into_iter().flat_map(|page| (0..64).map(move |n| (page + 144) * 8 + n)) {
            flip(&path, bit);
            assert!(matches!(open(), Err(IndexError::Corrupt { .. })), "bit {bit} in round {round}");
            flip(&path, bit);
        }
    }
}

#[test]
fn a_damaged_lock_file_changes_nothing() {
    let dir = sample();
    let read = || entries(&Index::open(dir.path(), OPTIONS).unwrap().day(DAY).unwrap().unwrap());
    let (expected, lock) = (read(), data_file(&dir).with_file_name("lock.mdb"));
    (0..256).for_each(|byte| flip(&lock, byte * 8 + byte % 8));
    assert!(read() == expected);
}

#[test]
fn tombstones_survive_damage_and_a_rebuild() {
    let dir = sample();
    let expected = tombstones(&Index::open(dir.path(), OPTIONS).unwrap().day(DAY).unwrap().unwrap());
    flip_text(&data_file(&dir), b"erased/t");
    let index = Index::open(dir.path(), OPTIONS).unwrap();
    let day = index.day(DAY).unwrap().unwrap();
    assert_eq!((day.is_incomplete().unwrap(), index.damaged_days()), (true, 1));
    assert_eq!(tombstones(&day), expected);
    index.rebuild(DAY, [Ok::<_, IndexError>(pack_of(3, 0..9))]).unwrap();
    assert_eq!(tombstones(&index.day(DAY).unwrap().unwrap()), expected);
    assert!(index.days_without_tombstones().is_empty());
}

#[test]
fn a_damaged_copy_of_the_tombstones_is_rewritten_and_the_loss_of_both_is_reported() {
    let dir = sample();
    let copy = data_file(&dir).with_file_name("tombstones");
    let whole = fs::read(&copy).unwrap();
    let index = Index::open(dir.path(), OPTIONS).unwrap();
    index.day(DAY).unwrap();
    flip(&copy, 100);
    assert!(!index.verify(DAY).unwrap().is_damaged);
    assert_eq!(fs::read(&copy).unwrap(), whole);
    flip(&copy, 100);
    flip_text(&data_file(&dir), b"erased/t");
    assert!(index.verify(DAY).unwrap().is_damaged);
    assert_eq!(index.days_without_tombstones(), [DAY].into());
}

#[test]
fn tombstones_that_become_readable_again_are_recovered_unless_the_rebuild_has_used_their_packs() {
    for (rebuilt_from, is_recovered) in [(3, true), (1, false)] {
        let dir = sample();
        flip(&data_file(&dir).with_file_name("tombstones"), 100);
        flip_text(&data_file(&dir), b"erased/t");

        let index = Index::open(dir.path(), OPTIONS).unwrap();
        index.rebuild(DAY, [Ok::<_, IndexError>(pack_of(rebuilt_from, 0..9))]).unwrap();
        index.tick();
        assert_eq!(index.days_without_tombstones(), [DAY].into());

        flip(&dir.path().join(format!("{DAY}.corrupt-1/tombstones")), 100);
        index.tick();
        assert_eq!(index.days_without_tombstones().is_empty(), is_recovered);
        assert_eq!(index.day(DAY).unwrap().unwrap().is_gone(PackId(1)).unwrap(), is_recovered);
    }
}

#[test]
fn a_replacement_that_a_crash_interrupted_is_finished_with_its_tombstones() {
    let dir = sample();
    let folder = dir.path().join(DAY.to_string());
    Index::open(dir.path(), OPTIONS).unwrap().clear_day(DAY).unwrap();
    fs::rename(&folder, dir.path().join(format!("{DAY}.replacement"))).unwrap();
    let index = Index::open(dir.path(), OPTIONS).unwrap();
    let day = index.day(DAY).unwrap().unwrap();
    assert!(day.is_incomplete().unwrap() && day.is_gone(PackId(1)).unwrap());
}

#[test]
fn an_open_day_that_is_changed_cut_deleted_or_made_older_gives_no_result() {
    let damages: [fn(&Path, &[u8]); 4] = [
        |path, _| flip_text(path, b"some"),
        |path, _| fs::File::options().write(true).open(path).unwrap().set_len(3 * PAGE as u64).unwrap(),
        |path, _| fs::remove_dir_all(path.parent().unwrap()).unwrap(),
        |path, older| {
            fs::write(path, older).unwrap();
            fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        },
    ];
    for damage in damages {
        let dir = sample();
        let older = fs::read(data_file(&dir)).unwrap();
        let index = Index::open(dir.path(), OPTIONS).unwrap();
        let day = index.day(DAY).unwrap().unwrap();
        day.add_pack(&pack_of(5, 0..1)).unwrap();
        damage(&data_file(&dir), &older);
        assert!(matches!(day.read(|snapshot| snapshot.packs()), Err(IndexError::Corrupt { .. })));
        assert_eq!(index.days().unwrap(), [DAY]);
        assert!(index.day(DAY).unwrap().unwrap().is_incomplete().unwrap());
        assert_eq!(index.take_set_aside().len(), 1);
    }
}

#[test]
fn an_index_of_an_older_release_opens_whole_and_gets_a_checksum() {
    // Without a checksum, and with a stale one after a rollback.
    for (key, value) in [(checksum::KEY, None), (&b"erased/u"[..], Some(&[][..]))] {
        let dir = sample();
        write_without_checksum(&dir, key, value);
        let index = Index::open(dir.path(), OPTIONS).unwrap();
        let day = index.day(DAY).unwrap().unwrap();
        assert_eq!((day.overview().unwrap().streams, index.damaged_days()), (272, 0));
        assert_eq!(day.was_erased("u").unwrap(), value.is_some());
        drop(index);
        // No other table contradicts this change.
        flip_text(&data_file(&dir), b"erased/t");
        assert!(Index::open(dir.path(), OPTIONS).unwrap().verify(DAY).unwrap().is_damaged);
    }
}

#[test]
fn an_index_of_an_older_release_that_contradicts_itself_gets_no_checksum() {
    let dir = sample();
    write_without_checksum(&dir, b"erased/u", Some(&[]));
    flip_text(&data_file(&dir), b"\x01n\x03123");
    assert!(Index::open(dir.path(), OPTIONS).unwrap().verify(DAY).unwrap().is_damaged);
}

#[test]
fn a_rebuild_that_is_completed_during_a_read_is_reported() {
    let (_dir, index) = index();
    let day = index.day_or_create(DAY).unwrap();
    day.set_incomplete(true).unwrap();
    let before = index.moment();
    day.set_incomplete(false).unwrap();
    assert_eq!((index.completed_since(before), index.completed_since(index.moment())), (vec![DAY], vec![]));
}

#[test]
fn few_days_are_open_at_a_time_and_none_when_idle() {
    let (dir, index) = index();
    let index = index.with_locks_in_memory(true);
    let root = dir.path().canonicalize().unwrap();
    let open_days = || {
        let links =
            fs::read_dir("/proc/self/fd").unwrap().filter_map(|fd| fs::read_link(fd.ok()?.path()).ok());
        links.filter(|file| file.starts_with(&root) && file.ends_with("data.mdb")).count() / 2
    };
    let create = |number| index.day_or_create(Day(number)).unwrap();
    let days: Vec<_> = (0..MAPPED_MAX as i32 + 8).map(create).collect();
    days.iter().for_each(|day| day.note_erased("t").unwrap());
    assert!(days.iter().all(|day| day.was_erased("t").unwrap() && !day.is_incomplete().unwrap()));
    assert_eq!(open_days(), MAPPED_MAX);
    for _ in 0..IDLE_TICKS {
        days[0].was_erased("t").unwrap();
        index.tick();
    }
    assert_eq!(open_days(), 1);
    let opens = index.opens();
    for day in index.days().unwrap() {
        let day = index.day(day).unwrap().unwrap();
        assert!(day.lost().unwrap().is_empty() && day.given_up().unwrap().is_empty());
        assert_eq!((day.reach().unwrap(), day.note_orphans(&[], 0).unwrap()), (None, vec![]));
    }
    assert_eq!(index.opens(), opens, "periodic checks open no day");
}

#[test]
fn concurrent_reads_and_writes_of_more_days_than_are_open_lose_nothing() {
    let (_dir, index) = index();
    let days = 0..MAPPED_MAX as i32 + 4;
    std::thread::scope(|scope| {
        for tenant in ["a", "b", "c", "d"] {
            let (index, days) = (&index, days.clone());
            scope.spawn(move || {
                for day in days.clone() {
                    index.day_or_create(Day(day)).unwrap().note_erased(tenant).unwrap();
                    index.tick();
                }
                for day in days {
                    assert!(!index.verify(Day(day)).unwrap().is_damaged);
                    assert!(index.day(Day(day)).unwrap().unwrap().was_erased(tenant).unwrap());
                }
            });
        }
    });
    assert_eq!(index.damaged_days(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn whatever_is_written_passes_verification(
        transactions in vec(vec((0..6_u8, 0..40_u32, 0..900_u32, any::<u8>()), 1..8), 1..12)
    ) {
        let dir = tempfile::tempdir().unwrap();
        let env = Env::open(dir.path(), 1 << 18).unwrap();
        for changes in transactions {
            env.write(|tables, txn| {
                for &(change, key, count, byte) in &changes {
                    let few = (key % 3).to_be_bytes();
                    for n in key..key + count {
                        let (long, value) = ([n.to_be_bytes(); 20].concat(), u128::from(n).to_be_bytes());
                        let size = if n % 97 == 0 { 9000 } else { usize::from(byte) };
                        match change {
                            0 => tables.chunks.put(txn, &long, &vec![byte; size])?,
                            1 => drop(tables.chunks.delete(txn, &long)?),
                            2 => tables.postings.put(txn, &few, &value)?,
                            3 => drop(tables.postings.delete_one_duplicate(txn, &few, &value)?),
                            4 => tables.postings.put(txn, &(n % 50).to_be_bytes(), &value)?,
                            _ => drop(tables.postings.delete(txn, &(key + n % 2).to_be_bytes())?),
                        }
                    }
                }
                Ok(())
            })
            .unwrap();
            env.verify().unwrap();
        }
    }
}
