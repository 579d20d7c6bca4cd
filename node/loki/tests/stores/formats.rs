//! All formats of chunks, indexes and write-ahead logs yield the entries that were written.

use std::collections::BTreeSet;

use grapevine_loki::testdata::{CODECS, Chunk, DAY, Entry, START, wal};
use grapevine_storage::testdata::Random;
use proptest::prelude::{ProptestConfig, proptest};

use crate::node::Stored;
use crate::site::{Site, chunk};

/// Entries of up to four days, often with equal timestamps or at midnight.
fn entries(random: &mut Random, with_metadata: bool) -> Vec<Entry> {
    let mut entries = BTreeSet::new();
    for _ in 0..=random.below(40) {
        let time =
            random.below(8) as i64 * DAY / 2 + [0, 0, 1, 5_000_001, DAY / 2 - 1][random.below(5) as usize];
        let length = if random.below(50) == 0 { 70_000 } else { 1 + random.below(3) as usize };
        let entry = Entry::new(time, vec![[0, b'\n', 0xFF][random.below(3) as usize]; length]);
        entries.insert(if with_metadata && random.below(2) == 0 {
            entry.with("pod", &random.below(3).to_string())
        } else {
            entry
        });
    }
    Vec::from_iter(entries)
}

/// Writes a store whose replicas each lack entries and cut their chunks at other places. Returns its entries.
pub(crate) fn random_store(site: &Site, random: &mut Random) -> BTreeSet<Stored> {
    let (mut expected, mut flushed, mut checkpoint, mut segment) =
        (BTreeSet::new(), Vec::new(), Vec::new(), Vec::new());
    for (tenant, app) in [("a", "web"), ("a", "db"), ("b", "web")] {
        let version = [1, 2, 3, 4, 4][random.below(5) as usize];
        let all = entries(random, version == 4);
        for replica in 0..=random.below(3) {
            let own = Vec::from_iter(all.iter().filter(|_| replica == 0 || random.below(4) > 0).cloned());
            for part in own.chunks(3 + random.below(20) as usize) {
                let shard =
                    ["__stream_shard__", "__time_shard__", "__backfill_shard__"][random.below(3) as usize];
                let labels = [("app", app), (shard, "1")];
                let mut chunk = Chunk::new(tenant, &labels[..=random.below(2) as usize], part.to_vec());
                (chunk.version, chunk.codec) = (version, CODECS[random.below(9) as usize]);
                (chunk.block_entries, chunk.is_irregular) =
                    (2 + random.below(8) as usize, random.below(4) == 0);
                match random.below(6) {
                    0 => checkpoint.push(wal::checkpoint(&chunk)),
                    1 => segment.extend([wal::stream(&chunk), wal::entries(&chunk)]),
                    2 => flushed.push(Chunk { fingerprint: 1, ..chunk }),
                    _ => flushed.push(chunk),
                }
            }
        }
        expected.extend(all.into_iter().map(|entry| (tenant.to_owned(), format!("{{app={app}}}"), entry)));
    }
    flushed.extend(
        ["__aggregated_metric__", "__pattern__"]
            .map(|name| Chunk::new("a", &[(name, "web")], [Entry::new(0, "derived")])),
    );
    site.flush(&flushed, 1 + random.below(4) as u8);
    site.write("state/wal/checkpoint.000000/00000000", wal::segment(&checkpoint));
    site.write("state/wal/checkpoint.000001.tmp/00000000", "unfinished");
    site.write("state/wal/00000001", wal::segment(&segment));
    expected
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn each_selected_entry_is_sent_once_and_the_newest_day_first(seed: u64, is_partial: bool) {
        let mut site = Site::new("");
        let mut expected = random_store(&site, &mut Random(seed));
        if is_partial {
            site.selection.tenants.insert("a".to_owned());
            site.selection.times = START + DAY / 2 + 1..=START + 3 * DAY;
            expected.retain(|(tenant, _, entry)| tenant == "a" && site.selection.times.contains(&entry.timestamp));
        }
        let outcome = site.import();
        assert!(!outcome.events.contains("Warning"), "{}", outcome.events);
        let (counts, node) = (outcome.expect(0, &[]), site.node());
        assert!(node.stored() == expected);
        assert_eq!([node.received.len(), counts.entries as usize, counts.verified as usize], [expected.len(); 3]);
        assert!(node.received.is_sorted_by_key(|(.., entry)| -(entry.timestamp / DAY)));
    }
}

#[test]
fn empty_lines_before_the_recorded_start_of_a_block_or_chunk_are_imported() {
    let site = Site::new("");
    let across_midnight = Chunk { block_entries: 2, ..chunk("a", -3, &["a", "b", "", "c"]) };
    site.flush(
        &[
            across_midnight,
            chunk("b", -1, &["", "d"]),
            chunk("c", 5, &["e", "", "f"]),
            chunk("c", 6, &["", "f"]),
        ],
        3,
    );
    assert_eq!(site.import().expect(0, &[]).verified, 9);
    assert_eq!(site.lines(), ["a", "b", "", "c", "", "d", "e", "", "f"]);
}

#[test]
fn metadata_is_normalized_and_a_level_is_kept_only_if_the_node_would_detect_another() {
    let site = Site::new("");
    let entry = |time: i64| Entry::new(time, "level=warn");
    let entries = [
        entry(0).with("k8s.pod", "p").with("detected_level", "warn"),
        entry(0).with("k8s_pod", "p"),
        entry(1).with("detected_level", "info"),
    ];
    site.flush(&[Chunk::new("fake", &[("app", "a")], entries.clone())], 3);
    assert_eq!(site.import().expect(0, &[]).duplicates, 1);
    assert_eq!(Vec::from_iter(site.node().stored().into_iter().map(|(.., entry)| entry)), entries[1..]);
}

#[test]
fn a_write_ahead_log_larger_than_the_buffers_is_imported_whole() {
    let site = Site::new("");
    let line = "x".repeat(100_000);
    let chunks = (0..200).map(|n| chunk(&(n % 99).to_string(), n, &[&line]));
    site.write(
        "state/wal/00000000",
        wal::segment(&Vec::from_iter(chunks.flat_map(|chunk| [wal::stream(&chunk), wal::entries(&chunk)]))),
    );
    site.import().expect(0, &[]);
    assert!(site.lines() == vec![line; 200]);
}
