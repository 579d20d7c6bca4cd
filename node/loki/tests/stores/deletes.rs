//! Lines that Loki has deleted stay deleted, and chunks that its index does not list yet are imported.

use std::process::Command;

use grapevine_loki::testdata::{Chunk, DAY, Entry, START, bbolt, delete_requests, gzip, index_file, wal};
use grapevine_storage::testdata::Random;

use crate::damage::mutate;
use crate::site::{SECOND, Site, chunk};

const UPLOADED: &str = "chunks/index/delete_requests/delete_requests.gz";
const INDEX_WAL: &str = "state/tsdb-shipper-active/wal/filesystem_2020-01-01/1/00000000";

fn hiding(word: &str, status: &str) -> Vec<u8> {
    delete_requests(&[("fake", &format!(r#"{{app="a"}} |= "{word}""#), START, START + DAY, status)])
}

#[test]
fn a_request_hides_exactly_its_entries_in_chunks_and_in_the_write_ahead_log() {
    let site = Site::new("");
    let entry = |time: i64, line: &str| Entry::new(time, line).with("user.id", "7");
    let flushed = [
        entry(-1, "before"),
        entry(0, "start"),
        Entry::new(1, "other user"),
        entry(SECOND, "end"),
        entry(SECOND + 1, "after"),
    ];
    let chunks = [
        Chunk::new("fake", &[("app", "a")], flushed),
        Chunk::new("fake", &[("app", "b")], [entry(0, "other stream")]),
        Chunk::new("other", &[("app", "a")], [entry(0, "other tenant")]),
    ];
    site.flush(&chunks, 3);
    let unflushed = Chunk::new("fake", &[("app", "a")], [entry(2, "unflushed")]);
    site.write("state/wal/00000000", wal::segment(&[wal::stream(&unflushed), wal::entries(&unflushed)]));
    site.write(
        UPLOADED,
        gzip(&delete_requests(&[("fake", r#"{app="a"} | user_id="7""#, START, START + SECOND, "received")])),
    );
    assert_eq!(site.import().expect(0, &[]).deleted, 3);
    assert_eq!(site.lines(), ["before", "other user", "after", "other stream", "other tenant"]);
}

#[test]
fn the_working_copy_of_the_requests_is_preferred_and_must_be_readable() {
    let site = Site::new("");
    site.flush(&[chunk("a", 0, &["canceled", "secret"])], 3);
    site.write(UPLOADED, gzip(&hiding("canceled", "received")));
    site.write("state/compactor/deletion/delete_requests/delete_requests", "damaged");
    site.import().expect_failure("cannot read the delete requests");
    site.write("state/compactor/deletion/delete_requests/delete_requests", hiding("secret", "received"));
    site.import().expect(0, &[]);
    assert_eq!(site.lines(), ["canceled"]);
}

/// Writes interior and overflow pages with the real SQLite, and leaves the last changes in its WAL.
const SQLITE_SCRIPT: &str = r#"
import os, sqlite3, sys
db, start = sqlite3.connect(sys.argv[1], isolation_level=None), int(sys.argv[2])
db.executescript("""PRAGMA page_size=512; PRAGMA synchronous=OFF; PRAGMA journal_mode=WAL;
    CREATE TABLE requests (id TEXT PRIMARY KEY,
    user_id TEXT, created_at INT, completed_at INT, start_time INT, end_time INT,
    total_shards INT, processed_shards INT, query TEXT)""")
for n in range(40):
    query = '{app="a"}' + " " * 37 * n + f'|= "<{n}>"'
    db.execute("INSERT INTO requests VALUES (?, 'fake', 1, NULL, ?, ?, 1, 0, ?)", (n, n % 2 * start, start + 99000, query))
    if n == 35:
        db.execute("PRAGMA wal_checkpoint(RESTART)")
db.execute("DELETE FROM requests WHERE id = '3'")
os._exit(0)
"#;

#[test]
fn requests_in_sqlite_hide_their_entries() {
    let site = Site::new("");
    site.flush(&[Chunk::new("fake", &[("app", "a")], (0..=40).map(|n| Entry::new(n, format!("<{n}>"))))], 3);
    let name = "state/compactor/deletion/delete_requests/delete_requests.sqlite";
    site.write(name, "");
    let (path, start) = (site.dir.path().join(name), (START / 1_000_000).to_string());
    assert!(
        Command::new("python3").args(["-c", SQLITE_SCRIPT]).arg(&path).arg(start).status().unwrap().success()
    );
    site.import().expect(0, &[]);
    assert_eq!(site.lines(), ["<3>", "<40>"]);
    let database = std::fs::read(path).unwrap();
    for seed in 0..100 {
        site.write(name, mutate(database.clone(), &mut Random(seed)));
        assert!(site.import().result.err().is_none_or(|error| error.to_string().contains("delete request")));
    }
}

#[test]
fn a_chunk_in_no_index_is_imported_after_a_crash_or_on_request() {
    for is_crash in [false, true] {
        let mut site = Site::new("");
        site.flush(&[chunk("a", 0, &["listed"])], 3);
        let [local, unlisted] = [chunk("b", 0, &["local"]), chunk("c", 0, &["unlisted"])];
        site.store.chunk(&local);
        site.store.chunk(&unlisted);
        site.write("state/tsdb-shipper-active/multitenant/index_20400/1.tsdb", index_file(&[local], 3));
        site.import().expect(0, &["does not list 1 of the chunks; they were skipped"]);
        assert_eq!(site.lines(), ["listed", "local"]);
        site.write(INDEX_WAL, if is_crash { "records" } else { "" });
        site.unindexed = !is_crash;
        site.import().expect(0, &["they were imported"]);
        assert_eq!(site.lines(), ["listed", "local", "unlisted"]);
    }
}

#[test]
fn replaced_marked_and_expired_chunks_stay_deleted_after_a_crash() {
    let site = Site::new(
        "compactor: {retention_enabled: true}\nlimits_config: {retention_stream: [{selector: '{app=\"old\"}', period: 48h}]}",
    );
    site.flush(&[chunk("a", 0, &["rewritten"]), chunk("old", 0, &["not yet expired"])], 3);
    site.write(INDEX_WAL, "records");
    site.write(UPLOADED, hiding("secret", "processed"));
    let marked = chunk("b", 0, &["marked"]);
    site.write(
        "state/compactor/retention/filesystem_2020-01-01/markers/1",
        bbolt(&[("1".to_owned(), marked.name())]),
    );
    for unlisted in [
        marked,
        chunk("a", 0, &["original", "secret"]),
        chunk("a", 9, &["new"]),
        chunk("old", 9, &["expired"]),
    ] {
        site.store.chunk(&unlisted);
    }
    site.import().expect(0, &["past Loki's retention"]);
    assert_eq!(site.lines(), ["rewritten", "new", "not yet expired"]);
}
