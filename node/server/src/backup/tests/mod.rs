//! Backups and restores of real nodes, in one process.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::Config;
use grapevine_base::runtime::env::{Env, WallClock};
use grapevine_ingest::ingester::damage::Verdict;
use grapevine_storage::chunk_store::{ChunkStore, StoreLocation, StoreOptions};
use grapevine_storage::index::Day;
use serde_json::json;
use tempfile::TempDir;

use super::status::Status;
use super::{
    At, BackupOptions, BackupReport, RestoreOptions, RestoreReport, back_up, list, plan_restore, restore,
    verify,
};
use crate::node::open_store;
use crate::testbed::{SECOND, Testbed};

mod advice;
mod reverts;

const NOW: i64 = 1_700_000_000 * SECOND;
const DAY: i64 = 86_400 * SECOND;
const KEEP: Duration = Duration::from_secs(3 * 86_400);
const RULES: &str = "/loki/api/v1/rules/own";
const SILENCES: &str = "/alertmanager/api/v2/silences";

/// The place of a backup.
struct BackupTarget {
    dir: TempDir,
    store: ChunkStore,
}

impl BackupTarget {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store =
            ChunkStore::open(&StoreLocation::Directory(dir.path().to_owned()), StoreOptions::default());
        BackupTarget { store: store.unwrap(), dir }
    }

    async fn take_as(&self, host: &str, bed: &Testbed) -> BackupReport {
        Box::pin(bed.node.back_up(&self.store, &BackupOptions::new(host, KEEP))).await.unwrap()
    }

    async fn take(&self, bed: &Testbed) -> BackupReport {
        self.take_as("n1", bed).await
    }

    /// Stops a node, restores into it and starts it again.
    async fn restore_into(&self, bed: Testbed, at: At) -> (Testbed, RestoreReport) {
        let (env, now) = (bed.node.env.clone(), bed.clock.now());
        let (dir, flags) = bed.stop().await;
        let report = Box::pin(self.restore_offline(&env, at)).await.unwrap();
        (Box::pin(Testbed::open(dir, now, flags)).await, report)
    }

    async fn restore_offline(&self, env: &Env, at: At) -> anyhow::Result<RestoreReport> {
        let config = Config::load(&format!("data_dir = {:?}", env.data_dir), [], []).unwrap();
        let plan = plan_restore(env, &self.store, &RestoreOptions { at, node: None }).await?;
        Box::pin(restore(env, &config, &open_store(&config, 1, |_| None).unwrap(), &self.store, plan)).await
    }

    async fn restore_new(&self, at: At) -> (Testbed, RestoreReport) {
        Box::pin(self.restore_into(node().await, at)).await
    }

    fn files(&self, folder: &str) -> Vec<PathBuf> {
        files(&self.dir.path().join(folder))
    }

    async fn ids(&self) -> Vec<String> {
        list(&self.store).await.unwrap().into_iter().map(|snapshot| snapshot.id).collect()
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let mut all: Vec<_> =
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    all.sort();
    all
}

fn own_packs(bed: &Testbed) -> Vec<PathBuf> {
    files(&bed.dir.path().join("packs"))
}

fn flip(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[20] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

async fn node() -> Testbed {
    Box::pin(Testbed::new(NOW, &[])).await
}

/// Pushes each line into a pack of its own.
async fn fill(bed: &Testbed, lines: &[&str]) {
    for line in lines {
        bed.push(&[(&[("app", "a")], bed.clock.now() - SECOND, (*line).to_owned(), Vec::new())]).await;
        bed.flush().await;
    }
}

async fn lines(bed: &Testbed) -> Vec<String> {
    let mut lines = bed.lines(r#"{app="a"}"#, NOW - DAY, NOW + 20 * DAY).await;
    lines.sort();
    lines
}

async fn warnings(bed: &Testbed) -> String {
    let (start, end) = ((NOW - DAY).to_string(), (NOW + DAY).to_string());
    let params = [("query", r#"{app="a"}"#), ("start", &start), ("end", &end)];
    let response = bed.get("/loki/api/v1/query_range", &params).await;
    response.get("warnings").map(ToString::to_string).unwrap_or_default()
}

fn problems(bed: &Testbed) -> Vec<&'static str> {
    bed.node.metrics.problems.by_kind().into_iter().map(|(kind, _)| kind).collect()
}

async fn set_rule(bed: &Testbed, name: &str, expr: &str) {
    let group = format!("name: {name}\nrules: [{{alert: a, expr: '{expr}'}}]");
    assert_eq!(bed.call_text("POST", RULES, &[], &group).await.0.as_u16(), 202);
}

/// A request is done once the packs that it replaced are deleted.
async fn process_delete_request(bed: &Testbed) {
    for _ in 0..3 {
        Box::pin(bed.node.compactor.erase(&bed.node.ingester)).await.unwrap();
        bed.set_clock(bed.clock.now() + 3600 * SECOND);
        Box::pin(bed.node.compactor.expire()).await.unwrap();
    }
    assert!(bed.node.deletes.is_done_here(&bed.node.deletes.list("fake")[0]));
}

fn number(number: u64) -> At {
    At::Snapshot { node: None, number }
}

#[tokio::test]
async fn every_snapshot_restores_the_lines_of_its_time_even_if_the_clock_went_back() {
    let (bed, place) = (node().await, BackupTarget::new());
    bed.push(&[(&[("app", "a")], NOW, "unflushed".to_owned(), Vec::new())]).await;
    assert!(place.take(&bed).await.is_complete());
    fill(&bed, &["later"]).await;
    bed.set_clock(NOW - DAY);
    let second = place.take(&bed).await;
    assert_eq!((second.snapshot.as_str(), second.copied, second.lines), ("n1/2", 1, 2));

    let both = ["later", "unflushed"].as_slice();
    for (at, expected) in [(At::Latest, both), (number(1), &both[1..]), (At::Time(NOW / SECOND), &both[1..])]
    {
        let (restored, report) = place.restore_new(at).await;
        assert!(report.is_complete(), "{report:?}");
        assert_eq!(lines(&restored).await, expected);
        assert_eq!(warnings(&restored).await, "");
    }
    place.restore_offline(&bed.node.env, number(3)).await.unwrap_err();
}

#[tokio::test]
async fn runs_after_a_data_loss_warn_and_never_expire_the_snapshot_before_it() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["1", "2", "3"]).await;
    place.take(&bed).await;
    let emptied = node().await;
    fill(&emptied, &["new"]).await;
    for day in 1..10 {
        emptied.set_clock(NOW + day * DAY);
        assert!(place.take(&emptied).await.shrinkage.unwrap().contains("n1/1 has 3"));
    }
    assert_eq!(place.ids().await[..2], ["n1/1", "n1/6"]);
    assert_eq!(problems(&emptied), ["failed_backup"]);
    let plan = plan_restore(&emptied.node.env, &place.store, &RestoreOptions::default()).await.unwrap();
    assert!(plan.shrinkage[0].contains("--at n1/1"), "{plan:?}");
    assert_eq!(lines(&place.restore_new(At::All).await.0).await, ["1", "2", "3", "new"]);

    let options = BackupOptions { allow_smaller: true, ..BackupOptions::new("n1", KEEP) };
    assert_eq!(Box::pin(emptied.node.back_up(&place.store, &options)).await.unwrap().shrinkage, None);
    assert_eq!((place.files("packs").len(), problems(&emptied)), (1, vec![]));
}

#[tokio::test]
async fn expiry_keeps_the_packs_of_other_nodes_and_removes_those_of_interrupted_runs() {
    let (one, other, place) = (node().await, node().await, BackupTarget::new());
    fill(&one, &["shared", "own", "stays", "stays too"]).await;
    fill(&other, &["shared"]).await;
    let orphan = place.dir.path().join(format!("packs/fake/2023-01-01/0-0/{:032x}.gz", 1));
    std::fs::create_dir_all(orphan.parent().unwrap()).unwrap();
    std::fs::write(&orphan, "").unwrap();
    place.take(&one).await;
    assert_eq!(place.take_as("n2", &other).await.copied, 0);

    let replaced = node().await;
    fill(&replaced, &["stays", "stays too"]).await;
    for day in 1..=5 {
        assert!(orphan.exists());
        replaced.set_clock(NOW + day * DAY);
        let options = BackupOptions { allow_smaller: day == 1, ..BackupOptions::new("n1", KEEP) };
        let report = Box::pin(replaced.node.back_up(&place.store, &options)).await.unwrap();
        assert_eq!(report.expired, usize::from(day == 5));
    }
    assert_eq!((place.files("packs").len(), place.files("pruning").len()), (3, 0));
    assert_eq!(lines(&place.restore_new(At::Latest).await.0).await, ["shared", "stays", "stays too"]);
}

#[tokio::test]
async fn a_pack_that_another_node_deletes_during_the_run_is_copied_again() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["1"]).await;
    place.take(&bed).await;
    let (pack, marker) = (place.files("packs").remove(0), place.dir.path().join("pruning/other"));
    std::fs::create_dir(marker.parent().unwrap()).unwrap();
    std::fs::write(&marker, json!([pack.strip_prefix(place.dir.path()).unwrap()]).to_string()).unwrap();
    let other_node = async {
        while place.files("snapshots").len() < 4 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        std::fs::remove_file(&pack).unwrap();
        std::fs::remove_file(&marker).unwrap();
    };
    let (report, ()) = tokio::join!(place.take(&bed), other_node);
    assert!(report.is_complete() && pack.exists(), "{report:?}");
}

#[tokio::test]
async fn a_damaged_pack_of_the_node_never_replaces_a_good_copy() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["1", "2", "3"]).await;
    place.take(&bed).await;
    let packs = own_packs(&bed);
    flip(&packs[0]);
    std::fs::write(&packs[1], "cut").unwrap();
    std::fs::remove_file(&packs[2]).unwrap();
    let report = place.take(&bed).await;
    assert_eq!((report.is_complete(), report.lines, report.warnings.len()), (true, 3, 2), "{report:?}");

    let (bed, report) = place.restore_into(bed, At::Latest).await;
    assert_eq!((report.is_complete(), report.replaced, report.copied), (true, 2, 1), "{report:?}");
    assert_eq!(lines(&bed).await, ["1", "2", "3"]);
}

#[tokio::test]
async fn a_snapshot_without_some_pack_says_so_and_so_does_its_restore() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["1", "2", "3"]).await;
    flip(&own_packs(&bed)[0]);
    std::fs::remove_file(&own_packs(&bed)[1]).unwrap();
    let report = place.take(&bed).await;
    assert!(
        report.missing[0].contains("is damaged") && report.missing[1].contains("is missing"),
        "{report:?}"
    );
    assert_eq!((report.packs, problems(&bed).contains(&"failed_backup")), (1, true));
    assert_eq!(place.restore_new(At::Latest).await.1.missing.len(), 2);
}

#[tokio::test]
async fn an_unreachable_node_is_only_backed_up_completely_without_unflushed_lines() {
    let (bed, place) = (node().await, BackupTarget::new());
    let options = BackupOptions::new("n1", KEEP);
    let take = async || {
        Box::pin(back_up(&bed.node.env, &bed.node.store, &place.store, &options, None)).await.unwrap()
    };
    fill(&bed, &["1"]).await;
    assert_eq!(take().await.missing, [""; 0]);
    bed.lose_packs();
    assert!(take().await.missing[0].contains("no packs"));
    bed.push(&[(&[("app", "a")], NOW, "unflushed".to_owned(), Vec::new())]).await;
    assert!(take().await.missing[0].contains("write-ahead log"));
}

#[tokio::test]
async fn verify_replaces_damaged_objects_and_reports_those_that_it_cannot() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["1", "2"]).await;
    set_rule(&bed, "g", "vector(1)").await;
    place.take(&bed).await;
    let check = async |source| Box::pin(verify(&bed.node.env, &place.store, source)).await.unwrap();
    ["packs", "state", "snapshots"].iter().for_each(|folder| flip(&place.files(folder)[0]));
    std::fs::remove_file(&place.files("packs")[1]).unwrap();
    let report = check(Some(&bed.node.store)).await;
    assert_eq!((report.repaired.len(), report.is_complete()), (4, true), "{report:?}");
    let report = check(None).await;
    assert_eq!((report.repaired.len(), report.is_complete()), (0, true), "{report:?}");

    flip(&place.files("packs")[0]);
    assert!(check(None).await.damaged[1].contains("n1/1 needs 1"));
    let (restored, report) = place.restore_new(At::Latest).await;
    assert!(report.missing[0].contains("is damaged in the backup"), "{report:?}");
    assert!(warnings(&restored).await.contains(".gz"), "queries name the pack");
    assert_eq!(place.take(&bed).await.copied, 1, "the next run does not trust that copy");
    assert!(check(None).await.is_complete());
}

#[tokio::test]
async fn a_latest_snapshot_that_is_damaged_is_not_silently_replaced_by_the_one_before() {
    let (bed, place) = (node().await, BackupTarget::new());
    for line in ["1", "2"] {
        fill(&bed, &[line]).await;
        place.take(&bed).await;
    }
    place.files("snapshots")[2..].iter().for_each(|path| flip(path));
    let (restored, report) = place.restore_new(At::Latest).await;
    assert!(report.missing[0].contains("n1/2 cannot be used"), "{report:?}");
    assert_eq!(lines(&restored).await, ["1", "2"], "the list for older releases still names all packs");
}

#[tokio::test]
async fn deleted_rules_searches_and_silences_come_back_and_newer_ones_stay() {
    let (bed, place) = (node().await, BackupTarget::new());
    set_rule(&bed, "deleted", "vector(1)").await;
    set_rule(&bed, "edited", "vector(2)").await;
    assert!(bed.call("PUT", "/searches/s", Some(json!({"search": "q=x"}))).await.0.is_success());
    let matchers = json!([{"name": "alertname", "value": "a", "isRegex": false}]);
    let silence = json!({"matchers": matchers, "startsAt": "2023-01-01T00:00:00Z", "endsAt": "2099-01-01T00:00:00Z",
        "createdBy": "ops", "comment": "known"});
    assert!(bed.call("POST", SILENCES, Some(silence)).await.0.is_success());
    place.take(&bed).await;

    let id = bed.get(SILENCES, &[]).await[0]["id"].as_str().unwrap().to_owned();
    for path in
        [format!("{RULES}/deleted"), "/searches/s".to_owned(), format!("/alertmanager/api/v2/silence/{id}")]
    {
        assert!(bed.call("DELETE", &path, None).await.0.is_success(), "{path}");
    }
    set_rule(&bed, "edited", "vector(3)").await;
    set_rule(&bed, "added", "vector(4)").await;
    let (bed, report) = place.restore_into(bed, At::Latest).await;
    assert_eq!(report.state, ["rule groups: 1", "saved searches: 1", "silences: 1"]);
    assert!(report.is_complete() && report.warnings[0].contains("own/edited"), "{report:?}");
    let rules = bed.call("GET", RULES, None).await.1;
    assert_eq!([1, 2, 3, 4].map(|n| rules.contains(&format!("vector({n})"))), [true, false, true, true]);
    assert!(bed.call("GET", "/searches", None).await.1.contains("q=x"));
    assert_eq!(bed.get(SILENCES, &[]).await[0]["status"]["state"], "active");
}

#[tokio::test]
async fn sites_are_restored_and_a_revoked_one_stays_revoked() {
    let (bed, place) = (node().await, BackupTarget::new());
    for path in ["/sites/early/invite", "/sites/late/invite"] {
        assert_eq!(bed.call("POST", path, Some(json!({"urls": ["https://hub.example.com"]}))).await.0, 200);
    }
    assert_eq!(bed.call("DELETE", "/sites/early", None).await.0, 200);
    place.take(&bed).await;
    assert_eq!(bed.call("DELETE", "/sites/late", None).await.0, 200);
    let (same, _) = place.restore_into(bed, At::Latest).await;
    let (new, report) = place.restore_new(At::Latest).await;
    assert_eq!(report.state, ["sites: 2"]);
    assert!(report.warnings.iter().any(|text| text.contains("site revoke")), "{report:?}");
    for (bed, expected) in [(same, ["revoked", "revoked"]), (new, ["revoked", "invited"])] {
        let sites = &bed.get("/sites", &[]).await["sites"];
        assert_eq!([&sites[0]["state"], &sites[1]["state"]], expected);
        assert!(bed.dir.path().join("restore.id").exists());
    }
}

#[tokio::test]
async fn a_deleted_dashboard_comes_back_and_an_edited_one_stays() {
    let (bed, place) = (node().await, BackupTarget::new());
    let save = async |name: &str, range: &str| {
        let path = format!("/dashboards/{name}?overwrite=true");
        assert!(bed.call("PUT", &path, Some(json!({"range": range, "panels": []}))).await.0.is_success());
    };
    save("deleted", "2h").await;
    save("edited", "3h").await;
    place.take(&bed).await;
    save("edited", "4h").await;
    assert!(bed.call("DELETE", "/dashboards/deleted", None).await.0.is_success());
    let (bed, report) = place.restore_into(bed, At::Latest).await;
    assert_eq!(report.state, ["dashboards: 1"]);
    assert!(report.warnings[0].contains(r#"dashboard "edited""#), "{report:?}");
    let listing = bed.get("/dashboards", &[]).await;
    let ranges = listing["dashboards"].as_array().unwrap().iter().map(|one| &one["definition"]["range"]);
    assert_eq!(ranges.collect::<Vec<_>>(), ["2h", "4h"]);
    assert_eq!(place.restore_new(At::Latest).await.1.state, ["dashboards: 2"]);
}

#[tokio::test]
async fn lines_that_were_deleted_on_request_stay_deleted_after_restoring_an_earlier_snapshot() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["card", "fine"]).await;
    place.take(&bed).await;
    bed.node.deletes.create("fake", r#"{app="a"} |= "card""#, NOW - DAY, NOW).await.unwrap();
    bed.set_clock(NOW + 2 * DAY);
    process_delete_request(&bed).await;

    let (bed, _) = place.restore_into(bed, At::Latest).await;
    assert_eq!(lines(&bed).await, ["fine"]);
    process_delete_request(&bed).await;
    assert_eq!(lines(&bed).await, ["fine"]);
}

#[tokio::test]
async fn a_restore_brings_no_deleted_line_back_and_spares_those_that_were_imported_again() {
    for has_later_snapshot in [false, true] {
        let (bed, place) = (node().await, BackupTarget::new());
        fill(&bed, &["card 1", "fine"]).await;
        place.take(&bed).await;
        bed.node.deletes.create("fake", r#"{app="a"} |= "card""#, NOW - DAY, NOW).await.unwrap();
        bed.set_clock(NOW + 2 * DAY);
        process_delete_request(&bed).await;

        bed.push(&[(&[("app", "a")], NOW - SECOND, "card 2".to_owned(), Vec::new())]).await;
        bed.flush().await;
        if has_later_snapshot {
            place.take(&bed).await;
        }
        let (bed, _) = place.restore_into(bed, At::Latest).await;
        process_delete_request(&bed).await;

        assert_eq!(lines(&bed).await, ["card 2", "fine"]);
        assert_eq!(warnings(&bed).await, "");
    }
}

#[tokio::test]
async fn a_restored_request_is_held_only_if_a_surviving_store_has_later_matching_lines() {
    for (was_processed, later) in [(true, "card 2"), (false, "card 2"), (true, "cash"), (false, "cash")] {
        let bed = node().await;
        let place = BackupTarget::new();
        fill(&bed, &["card 1", "fine"]).await;
        bed.node.deletes.create("fake", r#"{app="a"} |= "card""#, NOW - DAY, NOW).await.unwrap();
        place.take(&bed).await;
        bed.set_clock(NOW + 2 * DAY);
        process_delete_request(&bed).await;
        if was_processed {
            place.take(&bed).await;
        }
        bed.push(&[(&[("app", "a")], NOW - SECOND, later.to_owned(), Vec::new())]).await;
        bed.flush().await;

        std::fs::remove_file(bed.dir.path().join(super::state::DELETES)).unwrap();
        let (bed, report) = place.restore_into(bed, At::Latest).await;
        Box::pin(bed.node.compactor.erase(&bed.node.ingester)).await.unwrap();

        let is_held = later == "card 2";
        let found = lines(&bed).await;
        assert!(found.contains(&later.to_owned()), "{found:?}");
        assert!(is_held || found == ["cash", "fine"], "{found:?}");
        assert_eq!(report.warnings.concat().contains("is held"), is_held);
        assert_eq!(warnings(&bed).await.contains("is held"), is_held);
    }
}

#[tokio::test]
async fn a_node_warns_about_the_days_of_an_interrupted_restore_until_it_is_finished() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["1"]).await;
    place.take(&bed).await;
    let new = node().await;
    let env = new.node.env.clone();
    let (dir, flags) = new.stop().await;
    // A file in the place of the tenant's folder makes the copy fail.
    std::fs::write(dir.path().join("packs/fake"), "").unwrap();
    place.restore_offline(&env, At::Latest).await.unwrap_err();
    std::fs::remove_file(dir.path().join("packs/fake")).unwrap();

    let half = Box::pin(Testbed::open(dir, NOW, flags)).await;
    assert!(warnings(&half).await.contains("restore of this node did not finish"));
    let tomorrow = (NOW + crate::stores::tests::DAY).to_string();
    let later = half
        .get("/loki/api/v1/query", &[("query", r#"count_over_time({app=~".+"}[5m])"#), ("time", &tomorrow)])
        .await;
    assert!(later["status"] == "success" && later["warnings"].is_null(), "{later}");
    assert_eq!(problems(&half), ["incomplete_restore"]);
    assert!(!BackupTarget::new().take(&half).await.is_complete());
    let (whole, _) = place.restore_into(half, At::Latest).await;
    assert_eq!((lines(&whole).await, warnings(&whole).await), (vec!["1".to_owned()], String::new()));
}

#[tokio::test]
async fn a_backup_without_snapshots_is_restored_with_its_retained_packs_and_continued() {
    let (bed, place) = (node().await, BackupTarget::new());
    fill(&bed, &["1", "2"]).await;
    set_rule(&bed, "g", "vector(1)").await;
    place.take(&bed).await;
    // This is what an older release leaves after a run on the emptied node.
    ["snapshots", "state"]
        .iter()
        .for_each(|folder| std::fs::remove_dir_all(place.dir.path().join(folder)).unwrap());
    let path = place.dir.path().join("lists/n1.json");
    let read = || {
        serde_json::from_slice::<serde_json::Value>(&std::fs::read(&path).unwrap()).unwrap()["packs"].clone()
    };
    let mut packs = read();
    packs.as_object_mut().unwrap().values_mut().for_each(|pack| pack["gone"] = json!(5));
    std::fs::write(&path, json!({"packs": packs}).to_string()).unwrap();

    let (restored, report) = place.restore_new(At::Latest).await;
    assert_eq!((report.is_complete(), report.state), (true, vec!["rule groups: 1".to_owned()]));
    assert_eq!(lines(&restored).await, ["1", "2"]);
    fill(&restored, &["3"]).await;
    let report = place.take_as("renamed", &restored).await;
    assert_eq!((report.copied, place.ids().await), (1, vec!["n1/1".to_owned(), "n1/2".to_owned()]));
    assert_eq!(read().as_object().unwrap().values().filter(|pack| pack["gone"].is_null()).count(), 3);
    assert_eq!(place.restore_new(number(1)).await.1.state, ["rule groups: 1"]);
}

#[tokio::test]
async fn two_nodes_on_one_host_do_not_hide_each_other_in_a_store_that_is_not_a_directory() {
    let memory = Arc::new(object_store::memory::InMemory::new());
    let place = BackupTarget {
        store: ChunkStore::from_object_store(memory, StoreOptions::default()),
        ..BackupTarget::new()
    };
    let beds = [node().await, node().await];
    for (bed, line) in [(&beds[0], "1"), (&beds[1], "2"), (&beds[0], "3"), (&beds[1], "4")] {
        fill(bed, &[line]).await;
        let data_dir = bed.dir.path().display().to_string();
        let options = BackupOptions { data_dir, ..BackupOptions::new("host", KEEP) };
        assert!(Box::pin(bed.node.back_up(&place.store, &options)).await.unwrap().is_complete());
    }
    assert_eq!(lines(&place.restore_new(At::Latest).await.0).await, ["1", "2", "3", "4"]);
}

#[tokio::test]
async fn a_backup_becomes_stale_only_on_a_node_that_has_had_one() {
    let (bed, place) = (node().await, BackupTarget::new());
    bed.set_clock(NOW + 9 * DAY);
    bed.node.check_backups().await;
    assert_eq!(problems(&bed), [""; 0]);
    place.take(&bed).await;
    bed.set_clock(NOW + 10 * DAY);
    let bed = Box::pin(bed.restart()).await;
    let metric = format!("grapevine_backup_last_success_timestamp_seconds {}\n", (NOW + 9 * DAY) / SECOND);
    assert!(bed.node.metrics.text().contains(&metric) && problems(&bed).is_empty());
    bed.set_clock(NOW + 12 * DAY);
    bed.node.check_backups().await;
    assert_eq!(problems(&bed), ["stale_backup"]);
    place.take(&bed).await;
    assert_eq!(problems(&bed), [""; 0]);
}

#[tokio::test]
async fn a_restore_can_be_limited_to_a_tenant_and_days() {
    let (bed, place) = (node().await, BackupTarget::new());
    for (day, line) in [(0, "first"), (1, "second"), (2, "third")] {
        bed.set_clock(NOW + day * DAY);
        fill(&bed, &[line]).await;
    }
    place.take(&bed).await;
    let empty = node().await;
    let (env, config, store) = (empty.node.env.clone(), empty.node.config.clone(), empty.node.store.clone());
    let ((dir, flags), day) = (empty.stop().await, Day::of(NOW + DAY));
    let mut plan = plan_restore(&env, &place.store, &RestoreOptions::default()).await.unwrap();
    plan.clone().limit(Some("other"), day..=day).unwrap_err();
    plan.limit(Some("fake"), day..=day).unwrap();
    assert!(Box::pin(restore(&env, &config, &store, &place.store, plan)).await.unwrap().is_complete());
    assert_eq!(lines(&Box::pin(Testbed::open(dir, NOW + 2 * DAY, flags)).await).await, ["second"]);
}

#[tokio::test]
async fn a_run_reads_an_old_manifest_only_when_it_expires() {
    let bed = node().await;
    let place = BackupTarget::new();
    fill(&bed, &["1"]).await;
    for day in 0..2 {
        bed.set_clock(NOW + day * DAY);
        place.take(&bed).await;
    }

    // A run that noticed this would not count the snapshot as expired.
    place.files("snapshots")[..2].iter().for_each(|path| flip(path));
    for day in 2..=5 {
        assert!(list(&place.store).await.unwrap()[0].error.is_some());
        bed.set_clock(NOW + day * DAY);
        let report = place.take(&bed).await;
        assert_eq!((report.expired, report.prune_error), (usize::from(day == 5), None));
    }
    assert_eq!(lines(&place.restore_new(At::Latest).await.0).await, ["1"]);
}

#[tokio::test]
async fn a_restore_keeps_the_sources_of_a_compacted_pack_only_if_that_is_damaged() {
    for (is_damaged, expected) in [(false, 1), (true, 3)] {
        let target = BackupTarget::new();
        let bed = node().await;
        fill(&bed, &["one", "two"]).await;
        let sources = own_packs(&bed);
        target.take(&bed).await;

        bed.set_clock(NOW + DAY);
        bed.node.compactor.compact().await.unwrap();
        bed.flush().await;
        own_packs(&bed)
            .iter()
            .filter(|path| is_damaged && !sources.contains(path))
            .for_each(|path| flip(path));

        let (bed, _) = target.restore_into(bed, At::Latest).await;
        let day = bed.node.index.day(Day::of(NOW)).unwrap().unwrap();
        assert_eq!(day.overview().unwrap().packs, expected);
        assert_eq!(lines(&bed).await, ["one", "two"]);
    }
}

#[tokio::test]
async fn a_lost_pack_stays_reported_after_a_restore_unless_its_lines_are_back() {
    for newer in [&[][..], &["three"]] {
        let target = BackupTarget::new();
        let mut bed = node().await;
        fill(&bed, &["one", "two"]).await;
        target.take(&bed).await;

        fill(&bed, newer).await;
        bed.set_clock(NOW + DAY);
        bed.node.compactor.compact().await.unwrap();
        bed.flush().await;
        bed.lose_packs();

        for _ in 0..2 {
            let report;
            (bed, report) = target.restore_into(bed, At::Latest).await;
            assert_eq!(
                report.warnings.concat().contains("not in the backup"),
                !newer.is_empty(),
                "{report:?}"
            );
            assert_eq!(warnings(&bed).await.is_empty(), newer.is_empty());
        }

        assert_eq!(lines(&bed).await, ["one", "two"]);
    }
}

#[tokio::test]
async fn a_new_node_warns_about_the_packs_that_its_snapshot_lacked() {
    let target = BackupTarget::new();
    let bed = node().await;
    fill(&bed, &["only line of its day"]).await;
    bed.lose_packs();

    bed.set_clock(NOW + DAY);
    fill(&bed, &["kept"]).await;
    target.take(&bed).await;

    let (restored, report) = target.restore_new(At::Latest).await;
    assert!(report.warnings.concat().contains("not in the backup"), "{report:?}");
    assert!(warnings(&restored).await.contains("pack `fake/2023-11-14/"));
}

#[tokio::test]
async fn hosts_and_their_settings_are_restored_but_a_retired_host_is_not() {
    let place = BackupTarget::new();
    let bed = node().await;
    bed.push(&[(&[("host", "switch")], NOW, "a".to_owned(), Vec::new())]).await;
    bed.call("POST", "/hosts/switch/settings", Some(json!({"silent_after_seconds": 7}))).await;
    place.take(&bed).await;

    let (restored, _) = place.restore_new(At::default()).await;
    assert_eq!(restored.get("/hosts", &[]).await["hosts"][0]["silent_after_seconds"], 7);

    bed.call("DELETE", "/hosts/switch", None).await;
    let (bed, _) = Box::pin(place.restore_into(bed, At::default())).await;
    assert_eq!(bed.get("/hosts", &[]).await["hosts"], json!([]));
}

#[tokio::test]
async fn a_pack_without_a_good_copy_fails_backups_until_its_loss_is_accepted() {
    for harm in [flip, |path: &Path| std::fs::remove_file(path).unwrap()] {
        let bed = node().await;
        let place = BackupTarget::new();
        fill(&bed, &["1", "2"]).await;
        let path = own_packs(&bed).remove(0);
        let key = path.strip_prefix(bed.dir.path().join("packs")).unwrap().to_str().unwrap();

        harm(&path);
        bed.node.damage.resolve(key, Verdict::Damaged { reason: "harmed".to_owned(), is_conclusive: true });
        assert!(!place.take(&bed).await.is_complete());

        bed.call("POST", "/damage/acknowledge", None).await;
        let report = place.take(&bed).await;
        assert!(report.is_complete() && report.warnings.concat().contains(key), "{report:?}");
        assert!(warnings(&place.restore_new(At::Latest).await.0).await.contains(key));
    }
}
