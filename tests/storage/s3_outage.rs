//! Tests an outage of a real S3 server. No data is lost, the spool grows on disk instead of in memory, queries keep
//! working, and all packs are uploaded after the outage.

use std::ops::Range;

use tempfile::TempDir;

use crate::harness::Random;
use crate::harness::client::{Client, forward};
use crate::harness::files::packs;
use crate::harness::http::Request;
use crate::harness::node::Serve;
use crate::harness::push::{Form, Push};
use crate::harness::s3::S3;
use crate::harness::until;
use crate::harness::workload::{END, START, Workload};

const WORKLOAD: Workload = Workload { seed: 41 };
const LINES: u64 = 100;
const BULK_LINES: usize = 256;
const BULK_LINE_BYTES: usize = 4096;
/// The number of batches during the outage, each of at least 1 MiB.
const BATCHES: u64 = 128;
/// Baseline memory is measured after this many batches, when the buffers have reached their size.
const WARM_BATCHES: u64 = 32;
/// The allowed growth of resident memory after the baseline, which covers allocator fluctuation. The spool grows by
/// more.
const SWING_BYTES: u64 = 40 << 20;

fn serve(dir: &TempDir) -> Serve {
    let serve =
        Serve::on(dir.path()).listing("the chunk store").listing("failed to flush all entries at shutdown");
    ["wal.segment_size", "wal.size_max", "head.open_size_max", "head.sealed_size_max"]
        .into_iter()
        .fold(serve.set("disk.read_cache_percent", "0"), |serve, key| serve.set(key, "1MB"))
}

/// Random hex digits, which compress to half at best. Lines cut from different offsets differ from each other.
fn noise() -> String {
    let mut random = Random(42);
    (0..1 << 17).map(|_| format!("{:016x}", random.draw())).collect()
}

fn bulk(noise: &str, batch: u64) -> Push {
    let mut random = Random(batch);
    let line = |n: usize| {
        let at = random.below((noise.len() - BULK_LINE_BYTES) as u64) as usize;
        let time = START + batch as i64 * 1_000_000_000 + n as i64;
        (time, noise[at..at + BULK_LINE_BYTES].to_owned())
    };
    Push::new([("service_name", "bulk")], (0..BULK_LINES).map(line).collect())
}

fn lines(batch: u64) -> Push {
    WORKLOAD.push(0, batch * LINES..(batch + 1) * LINES)
}

fn push(client: &Client, batch: u64) {
    client.push(Form::Protobuf, &[lines(batch)]);
}

/// Checks the lines of some batches, each exactly once, and nothing else.
fn check(client: &Client, batches: Range<u64>) {
    let (from, to) = (batches.start * LINES, batches.end * LINES);
    let lines = client.lines(&forward(r#"{stream="0"}"#, Workload::time(from), END));
    assert_eq!(lines.warnings, [""; 0]);
    WORKLOAD.check(0, &lines.all(), from, to, to);
}

/// The line count of the bulk stream.
fn bulk_lines(client: &Client) -> String {
    let query = r#"sum(count_over_time({service_name="bulk"}[7h]))"#;
    let answer = client.ask("/loki/api/v1/query", &[("query", query), ("time", &END.to_string())]);
    answer.expect(200).json()["data"]["result"][0]["value"][1].as_str().unwrap().to_owned()
}

fn spooled(dir: &TempDir) -> u64 {
    packs(&dir.path().join("spool")).iter().map(|pack| pack.metadata().unwrap().len()).sum()
}

#[test]
fn an_outage_of_the_store_fills_the_disk_not_memory_and_is_made_up_for() {
    let Some(mut store) = S3::start() else { return };
    let dir = TempDir::new().unwrap();
    let node = store.store_of(serve(&dir)).start();
    push(&node, 0);
    node.flush();
    assert_eq!((packs(&store.bucket()).len(), spooled(&dir)), (1, 0), "shipped");
    check(&node, 0..1);

    store.take_away();
    let noise = noise();
    let load = |batch| node.push(Form::Protobuf, &[lines(batch), bulk(&noise, batch)]);
    (1..WARM_BATCHES).for_each(load);
    let ((warm, _), spooled_warm) = (node.memory(), spooled(&dir));
    (WARM_BATCHES..BATCHES).for_each(load);
    let refusal = node.send(Request::post("/flush", "")).unwrap().expect(503).text();
    assert!(refusal.contains("the store is unavailable"), "{refusal}");
    let (after, _) = node.memory();
    assert!(after < warm + SWING_BYTES, "{warm} bytes in memory became {after}");
    let grown = spooled(&dir) - spooled_warm;
    assert!(grown > SWING_BYTES, "the spool grew by {grown} bytes only");
    // The pack that was uploaded before the outage is unavailable. All others are read from the spool.
    check(&node, 1..BATCHES);
    node.kill();

    let node = store.store_of(serve(&dir)).start();
    check(&node, 1..BATCHES);
    let whole = node.lines(&forward(r#"{stream="0"}"#, START, END));
    let cause = "2026-01-01, because the chunk store is unavailable (Connection refused";
    assert_eq!(whole.warnings.iter().filter(|text| text.contains(cause)).count(), 1, "{:?}", whole.warnings);
    WORKLOAD.check(0, &whole.all(), LINES, BATCHES * LINES, BATCHES * LINES);
    push(&node, BATCHES);
    store.bring_back();
    until("an empty spool", || (node.metric("grapevine_spool_packs") == 0.0).then_some(()));
    node.flush();
    assert_eq!(spooled(&dir), 0);
    check(&node, 0..BATCHES + 1);
    assert_eq!(bulk_lines(&node), ((BATCHES - 1) as usize * BULK_LINES).to_string());
}

#[test]
fn compacted_packs_stay_in_the_bucket_until_their_replacement_is_uploaded() {
    let Some(store) = S3::start() else { return };
    let dir = TempDir::new().unwrap();
    let node = store.store_of(serve(&dir).set("housekeeping.delete_after", "0")).start();
    let control =
        |action: &str| drop(node.send(Request::post(format!("/workers/{action}"), "")).unwrap().expect(200));

    control("merge/pause");
    for batch in 0..2 {
        push(&node, batch);
        node.flush();
    }

    ["ship/pause", "merge/resume", "merge/run", "retention/run"].into_iter().for_each(control);
    assert!(spooled(&dir) > 0);
    assert_eq!(packs(&store.bucket()).len(), 2);

    ["ship/resume", "ship/run", "retention/run"].into_iter().for_each(control);
    assert_eq!(packs(&store.bucket()).len(), 1);
    check(&node, 0..2);
}

#[test]
fn wrong_credentials_are_told_clearly_and_lose_nothing() {
    let Some(store) = S3::start() else { return };
    let dir = TempDir::new().unwrap();
    let node = store.store_with_secret(serve(&dir), "not the secret").start();
    push(&node, 0);
    let refusal = node.send(Request::post("/flush", "")).unwrap().expect(503).text();
    assert!(refusal.contains("AWS_SECRET_ACCESS_KEY"), "names the way out: {refusal}");
    let pushed = node.lines(&forward(r#"{stream="0"}"#, START, END));
    // The node must warn, because it cannot know what else the store holds.
    assert!(
        pushed.warnings.iter().all(|text| text.contains("has not been able to scan the chunk store")),
        "{pushed:?}"
    );
    assert_eq!(pushed.warnings.len(), 1);
    WORKLOAD.check(0, &pushed.all(), 0, LINES, LINES);
    node.kill();

    // The index has a day now, but the store has still not been scanned.
    let node = store.store_with_secret(serve(&dir), "not the secret").start();
    assert_eq!(node.lines(&forward(r#"{stream="0"}"#, START, END)).warnings, pushed.warnings);
    node.kill();

    let node = store.store_of(serve(&dir)).start();
    node.flush();
    assert_eq!(spooled(&dir), 0);
    check(&node, 0..1);
}
