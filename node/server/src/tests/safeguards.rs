//! Tests of a single node's safeguards against lost files, a wrong clock and queries beyond the limits.

use grapevine_base::clock::GuardedClock;
use grapevine_ingest::ingester::damage::verify::Condition;
use grapevine_ingest::ingester::damage::{Verdict, wal_marker};
use grapevine_storage::index::Day;
use serde_json::json;

use crate::metadata::searches::{Name, Searches};
use crate::replication::tests::NOW;
use crate::stores::tests::query;
use crate::testbed::{SECOND, Testbed};

const DAY: i64 = 86_400 * SECOND;

#[tokio::test]
async fn queries_warn_about_a_lost_wal_directory_until_the_loss_is_acknowledged() {
    let bed = Testbed::new(NOW, &[]).await;
    bed.push(&[(&[("app", "a")], NOW - SECOND, "line".into(), Vec::new())]).await;
    let (dir, flags) = bed.stop().await;
    std::fs::remove_dir_all(dir.path().join("wal")).unwrap();
    let bed = Testbed::open(dir, NOW + SECOND, flags).await.restart().await;
    let query = || bed.get("/loki/api/v1/query_range", &[("query", r#"{app="a"}"#)]);
    assert!(query().await["warnings"].to_string().contains("write-ahead log"));
    bed.call("POST", "/damage/acknowledge", None).await;
    assert_eq!(query().await["warnings"], json!(null));
}

#[tokio::test]
async fn an_instant_query_before_the_lookback_is_empty() {
    let bed = Testbed::new(NOW, &[("limits.max_query_lookback", "2d")]).await;
    bed.push(&[(&[("app", "a")], NOW - SECOND, "line".into(), Vec::new())]).await;
    let params = [("query", r#"count_over_time({app="a"}[1h])"#), ("time", &NOW.to_string())];
    for (days, series) in [(1, 1), (3, 0)] {
        bed.set_clock(NOW + days * DAY);
        let data = &bed.get("/loki/api/v1/query", &params).await["data"];
        assert_eq!(
            (data["resultType"].as_str(), data["result"].as_array().unwrap().len()),
            (Some("vector"), series)
        );
    }
}

#[tokio::test]
async fn tombstones_outlast_an_unconfirmed_clock_jump() {
    let bed = Testbed::new(NOW, &[]).await;
    let mut env = bed.node.env.clone();
    GuardedClock::install(&mut env).await.update(NOW, |_, _| ());
    let searches = Searches::open(env).await.unwrap();
    let name = |name: &str| Name { tenant: "fake".into(), name: name.into() };
    searches.set(name("deleted"), None).await.unwrap();
    bed.set_clock(NOW + 400 * DAY);
    searches.set(name("new"), Some("q=a".into())).await.unwrap();
    assert!(searches.known().contains_key(&name("deleted")));
}

#[tokio::test]
async fn a_missing_pack_is_only_information_for_doctor_once_its_loss_is_acknowledged() {
    let bed = Testbed::new(NOW, &[]).await;
    bed.push(&[(&[("app", "a")], NOW - SECOND, "line".into(), Vec::new())]).await;
    bed.flush().await;
    bed.lose_packs();
    bed.node.compactor.reconcile().await.unwrap();
    let (key, _) = bed.node.damage.next_suspect().unwrap();
    bed.node
        .damage
        .resolve(&key, Verdict::Damaged { reason: Condition::Missing.reason(), is_conclusive: true });
    assert_eq!(bed.node.checkup().findings().await.len(), 2);
    bed.call("POST", "/damage/acknowledge", None).await;

    let found = bed.node.checkup().findings().await;
    assert_eq!(Vec::from_iter(found.iter().map(|one| one.kind.as_str())), ["accepted_loss"]);
    assert!(bed.call("POST", "/doctor?information=true", None).await.1.contains(&key));
    assert!(!bed.call("POST", "/doctor", None).await.1.contains(&key));

    bed.node.damage.resolve(&key, Verdict::Healthy);
    assert!(!bed.call("POST", "/doctor?information=true", None).await.1.contains(&key));
}

#[tokio::test]
async fn a_missing_pack_causes_one_warning_for_all_its_streams() {
    let bed = Testbed::new(NOW, &[]).await;
    for app in ["a", "b", "c"] {
        bed.push(&[(&[("app", app)], NOW - SECOND, "line".into(), Vec::new())]).await;
    }
    bed.flush().await;
    bed.lose_packs();

    let body = bed.get("/loki/api/v1/query_range", &[("query", r#"{app=~".+"}"#)]).await;
    assert_eq!(body["warnings"].as_array().unwrap().len(), 1, "{body}");
}

#[tokio::test]
async fn a_pack_without_its_footer_is_indexed_again() {
    let bed = Testbed::new(NOW, &[]).await;
    bed.push(&[(&[("app", "a")], NOW - SECOND, "line".into(), Vec::new())]).await;
    bed.flush().await;
    let pack = bed.node.store.list("fake").await.unwrap().remove(0);
    let file = std::fs::File::options().write(true).open(bed.node.store.local_path(&pack.key).unwrap());
    file.unwrap().set_len(pack.bytes - 20).unwrap();
    assert_eq!(bed.node.compactor.rebuild_day(Day::of(NOW)).await.unwrap().added, [pack.key]);
    assert_eq!(bed.lines(r#"{app="a"}"#, NOW - DAY, NOW).await, ["line"]);
}

#[tokio::test]
async fn a_wal_volume_that_is_not_mounted_is_reported_until_it_is_back() {
    let bed = Testbed::new(NOW, &[]).await;
    bed.push(&[(&[("app", "a")], NOW - SECOND, "line".into(), Vec::new())]).await;
    let (dir, flags) = bed.stop().await;
    let [wal, volume] = ["wal", "volume"].map(|name| dir.path().join(name));
    std::fs::rename(&wal, &volume).unwrap();
    std::fs::create_dir(&wal).unwrap();

    let bed = Testbed::open(dir, NOW + SECOND, flags).await;
    assert!(query(&bed, NOW - DAY).await.1.contains("write-ahead log"));

    // This is what a clean stop does.
    wal_marker::set_active(&bed.node.env, false).await;
    let (dir, flags) = bed.stop().await;
    std::fs::remove_dir_all(&wal).unwrap();
    std::fs::rename(&volume, &wal).unwrap();
    let bed = Testbed::open(dir, NOW + SECOND, flags).await;
    assert_eq!(query(&bed, NOW - DAY).await, (1, String::new()));
}
