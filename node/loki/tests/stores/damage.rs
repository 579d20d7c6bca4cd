//! Damaged files are named, and everything else is imported.

use grapevine_loki::testdata::{Chunk, DAY, START, delete_requests, index_file, wal};
use grapevine_storage::testdata::Random;
use proptest::prelude::{ProptestConfig, proptest};

use crate::site::{Site, chunk};

fn corrupt(mut data: Vec<u8>, text: &str) -> Vec<u8> {
    let at = data.windows(text.len()).position(|window| window == text.as_bytes()).unwrap();
    data[at] ^= 1;
    data
}

#[test]
fn damaged_and_missing_chunks_are_named_once_in_every_run_until_they_are_restored() {
    let site = Site::new("");
    let chunks = ["empty", "flipped", "missing", "whole"]
        .map(|app| Chunk { codec: 0, ..chunk(app, -1, &[app, "line"]) });
    site.flush(&chunks, 3);
    let paths = chunks.each_ref().map(|chunk| site.store.chunk(chunk).display().to_string());
    std::fs::write(&paths[0], "").unwrap();
    std::fs::write(&paths[1], corrupt(chunks[1].object(), "line")).unwrap();
    std::fs::remove_file(&paths[2]).unwrap();
    for _ in 0..2 {
        site.import().expect(3, &[&paths[0], &paths[1], &paths[2]]);
        assert_eq!(site.lines(), ["whole", "line"]);
    }
    site.flush(&chunks, 3);
    assert_eq!(site.import().expect(0, &[]).verified, 8);
}

#[test]
fn a_damaged_block_does_not_affect_the_other_blocks() {
    let site = Site::new("");
    let chunk = Chunk { codec: 0, block_entries: 1, ..chunk("a", 0, &["first", "second", "third"]) };
    let path = site.store.object(&chunk, &corrupt(chunk.object(), "second"));
    site.import().expect(1, &[path.to_str().unwrap()]);
    assert_eq!(site.lines(), ["first", "third"]);
}

#[test]
fn a_damaged_index_hides_no_chunk() {
    let site = Site::new("");
    site.flush(&[chunk("a", 0, &["line"])], 3);
    site.write("chunks/index/index_20400/ingester.gz", "");
    site.import().expect(0, &["damaged index file"]);
    assert_eq!(site.lines(), ["line"]);
}

#[test]
fn only_the_end_of_a_write_ahead_log_may_be_unfinished() {
    let record = |second: i64, line: &str| wal::entries(&chunk("a", second, &[line]));
    let whole = wal::segment(&[
        wal::stream(&chunk("shop", 0, &[])),
        wal::stream(&chunk("a", 0, &[])),
        record(0, "one"),
        record(1, "two"),
    ]);
    let (torn, later) = (whole[..whole.len() - 3].to_vec(), wal::segment(&[record(2, "three")]));
    let check = |segments: &[(u8, &[u8])], errors: u64, text: &str, lines: &[&str]| {
        let site = Site::new("");
        segments.iter().for_each(|(number, data)| site.write(&format!("state/wal/{number:08}"), data));
        site.import().expect(errors, &[text]);
        assert_eq!(site.lines(), lines);
    };
    check(&[(0, &torn), (1, &[])], 0, "unfinished record", &["one"]);
    check(&[(0, &torn), (1, &later)], 1, "truncated", &["one", "three"]);
    check(&[(0, &corrupt(whole.clone(), "one"))], 1, "00000000", &["two"]);
    check(&[(0, &corrupt(whole.clone(), "two"))], 1, "00000000", &["one"]);
    check(&[(0, &whole), (2, &later)], 1, "segment 00000001", &["one", "two", "three"]);
    check(&[(0, &corrupt(whole.clone(), "app\x01a"))], 2, "no labels for 2", &[]);
    // The length of the third record now points beyond the end of the file.
    let mut overlong = whole.clone();
    overlong[whole.len() - wal::segment(&[record(0, "one"), record(1, "two")]).len() + 1] = 0x10;
    check(&[(0, &overlong)], 1, "00000000", &["two"]);
}

pub(crate) fn mutate(mut data: Vec<u8>, random: &mut Random) -> Vec<u8> {
    for _ in 0..=random.below(data.len() as u64 / 100 + 1) {
        let (at, length) = (random.below(data.len() as u64) as usize, 1 + random.below(9) as usize);
        let value = [0, 2, 0xFF, random.draw() as u8][random.below(4) as usize];
        data.iter_mut().skip(at).take(length).for_each(|byte| *byte = value);
    }
    data.truncate(random.below(8 * data.len() as u64) as usize);
    data
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        failure_persistence: None,
        max_shrink_iters: 0,
        ..ProptestConfig::default()
    })]

    #[test]
    fn arbitrary_damage_behind_valid_checksums_does_not_affect_other_chunks(seed: u64, version in 1..=4_u8) {
        let (mut site, random) = (Site::new(""), &mut Random(seed));
        site.selection.times = START - 99 * DAY..=START + 99 * DAY;
        let victim = Chunk { version, codec: 0, block_entries: 2, ..chunk("victim", 0, &["a", "b", "c"]) };
        site.store.chunk(&chunk("other", 0, &["intact"]));
        site.store.object(&victim, &mutate(victim.object(), random));
        let records = [wal::stream(&victim), wal::entries(&victim), wal::checkpoint(&victim)];
        site.write("state/wal/00000000", wal::segment(&records.map(|record| mutate(record, random))));
        site.write("chunks/index/index_20400/file", mutate(index_file(&vec![victim; 9], version), random));
        site.import().result.unwrap();
        assert!(site.node().received.iter().any(|(.., entry)| entry.line == b"intact"));
        let requests = delete_requests(&[("fake", r#"{app="victim"}"#, START, START, "received"); 5]);
        site.write("chunks/index/delete_requests/delete_requests.gz", mutate(requests, random));
        assert!(site.import().result.err().is_none_or(|error| error.to_string().contains("delete request")));
    }
}
