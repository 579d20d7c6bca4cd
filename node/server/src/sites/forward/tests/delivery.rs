//! Every matching line arrives unchanged, or is reported.

use std::sync::atomic::Ordering;

use grapevine_access::hash::new_token;
use grapevine_ingest::push::formats::lines::{self, Line};
use grapevine_ingest::push::labeling::stream_cache::{Naming, StreamCache};
use grapevine_storage::testdata::Random;

use super::{
    ALL, DAY, Forwarding, Hub, NOW, Sent, assert_copied, in_query_order, line, numbered, push, stored, stream,
};
use crate::sites::link::Link;
use crate::testbed::{SECOND, Testbed, with_params};

#[tokio::test]
async fn any_order_of_pushes_flushes_outages_and_restarts_copies_exactly_the_matching_lines() {
    let filtered = [r#"{app=~"a|b"} |= "1""#, r#"{app=~"a|b"} |= "2""#];
    for (seed, rules, query) in [(1, &[ALL][..], ALL), (2, &filtered[..], r#"{app=~"a|b"} |~ "1|2""#)] {
        let (site, hub, mut random) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await, Random(seed));
        let mut forwarding = Forwarding::new(&site, &hub, rules).await;
        for step in 0..80 {
            match random.below(16) {
                0 => site.flush().await,
                1 => hub.bed.flush().await,
                2 | 3 => site.seal(),
                4 => assert!(site.node.compactor.compact().await.is_ok()),
                5 => forwarding = Forwarding::new(&site, &hub, rules).await,
                6 => forwarding.set_online(random.below(2) == 0),
                _ => {
                    let start =
                        NOW + step * SECOND - [0, 0, 0, 60 * SECOND, 30 * DAY][random.below(5) as usize];
                    let app = ["a", "b", "c"][random.below(3) as usize];
                    let lines = (0..20).map(|_| Line {
                        metadata: Vec::from_iter(
                            (random.below(2) == 0).then(|| ("trace".to_owned(), random.below(3).to_string())),
                        ),
                        ..line(start + random.below(8) as i64 * SECOND, format!("{}\n", random.below(30)))
                    });
                    push(&site, app, lines).await;
                }
            }
            forwarding.rounds(random.below(2) as usize).await;
        }
        let mut forwarding = Forwarding::new(&site, &hub, rules).await;
        forwarding.settle().await;
        assert_copied(&site, &hub, query).await;
        assert_eq!(forwarding.dropped("removed"), 0);
        assert_eq!(
            Forwarding::with_invitation(&site, &hub, rules, 2).await.settle().await.lines,
            0,
            "both sides compute the same digests"
        );
    }
}

#[tokio::test]
async fn thirty_days_offline_arrive_once_whatever_the_hub_says_about_old_and_future_lines() {
    let site = Testbed::new(NOW + 400 * DAY, &[]).await;
    let hub = Hub::new(&[
        ("limits.reject_old_samples", "true"),
        ("limits.max_out_of_order_age", "1m"),
        ("limits.increment_duplicate_timestamp", "true"),
    ])
    .await;
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    forwarding.set_online(false);
    push(&site, "a", (0..30).flat_map(|days| numbered(NOW - days * DAY, 3))).await;
    push(
        &site,
        "a",
        [line(5, "1970"), line(NOW + 399 * DAY, "future"), line(NOW, &b"\xff\n"[..]), line(NOW, "")],
    )
    .await;
    assert_eq!(forwarding.settle().await, Sent::default());
    forwarding.set_online(true);
    assert_eq!(forwarding.settle().await.lines, 94);
    assert_copied(&site, &hub, ALL).await;
}

#[tokio::test]
async fn lines_with_one_timestamp_keep_their_order_and_may_exceed_a_page() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "trace", (0..50).map(|n| line(NOW, format!("frame {n}")))).await;
    push(&site, "stuck", (0..1200).map(|n| line(NOW, format!("{n}{}", " ".repeat(4000))))).await;
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    assert_eq!(forwarding.settle().await.lines, 1250);
    push(&site, "stuck", [line(NOW, "one more")]).await;
    assert!(Forwarding::new(&site, &hub, &[ALL]).await.settle().await.lines <= 32);
    assert_copied(&site, &hub, ALL).await;
    assert_eq!(
        in_query_order(&hub.bed, r#"{app="trace"}"#).await,
        in_query_order(&site, r#"{app="trace"}"#).await
    );
}

#[tokio::test]
async fn a_transfer_that_is_interrupted_by_a_refusal_and_a_crash_resumes_where_it_stopped() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "a", numbered(NOW - 6000 * SECOND, 6000)).await;
    hub.requests_left.store(3, Ordering::SeqCst);
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    let first = forwarding.rounds(1).await.lines;
    assert!((1..6000).contains(&first), "{first}");
    assert!(forwarding.error().contains("closed for the test"));
    drop(forwarding);
    let site = site.restart().await;
    hub.requests_left.store(i64::MAX, Ordering::SeqCst);
    assert!(first + Forwarding::new(&site, &hub, &[ALL]).await.settle().await.lines <= 6032);
    assert_copied(&site, &hub, ALL).await;
}

#[tokio::test]
async fn a_wider_rule_and_a_new_hub_get_the_history() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "a", numbered(NOW - DAY, 100)).await;
    site.flush().await;
    for rule in [r#"{app="a"} |= "77""#, r#"{app="a"} |= "7""#, ALL] {
        Forwarding::new(&site, &hub, &[rule]).await.settle().await;
        assert_copied(&site, &hub, rule).await;
    }
    let other = Hub::new(&[]).await;
    Forwarding::with_invitation(&site, &other, &[ALL], 2).await.settle().await;
    assert_copied(&site, &other, ALL).await;
}

#[tokio::test]
async fn a_restored_hub_gets_the_lines_that_it_lost_and_is_compared_only_once() {
    let (site, restored) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "a", numbered(NOW - DAY, 10)).await;
    let mut forwarding = Forwarding::new(&site, &Hub::new(&[]).await, &[ALL]).await;
    forwarding.settle().await;
    std::fs::write(restored.bed.dir.path().join("restore.id"), [7; 8]).unwrap();
    forwarding.ends = Link::pair(restored.clone(), restored.clone());
    forwarding.set_online(true);
    forwarding.settle().await;
    assert_copied(&site, &restored, ALL).await;
    assert_eq!(Forwarding::new(&site, &restored, &[ALL]).await.settle().await, Sent::default());
}

#[tokio::test]
async fn a_late_line_arrives_although_a_deletion_keeps_the_count_the_same() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "a", numbered(NOW - DAY, 100)).await;
    site.flush().await;
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    forwarding.settle().await;
    push(&site, "a", [line(NOW - DAY + 1, "late"), line(NOW - DAY + 2, "deleted 77")]).await;
    let start = ((NOW - 2 * DAY) / SECOND).to_string();
    let uri = with_params("/loki/api/v1/delete", &[("query", r#"{app="a"} |= "77""#), ("start", &start)]);
    assert!(site.call("POST", &uri, None).await.0.is_success());
    forwarding.settle().await;
    assert_eq!((stored(&site, ALL).await.len(), hub.copies().await.len()), (100, 101));
    site.flush().await;
    assert_eq!(forwarding.settle().await, Sent::default(), "the hub's extra line causes no more traffic");
}

#[tokio::test]
async fn an_unreadable_pack_is_reported_blocks_nothing_and_is_sent_once_it_is_back() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "a", numbered(NOW - 100 * SECOND, 50)).await;
    site.flush().await;
    push(&site, "a", numbered(NOW, 5)).await;
    let [packs, hidden] = ["packs", "hidden"].map(|name| site.dir.path().join(name));
    std::fs::rename(&packs, &hidden).unwrap();
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    assert_eq!(forwarding.rounds(1).await.lines, 5);
    assert!(forwarding.error().contains("may not have been forwarded"), "{}", forwarding.error());
    drop(forwarding);
    std::fs::rename(&hidden, &packs).unwrap();
    let site = site.restart().await;
    Forwarding::new(&site, &hub, &[ALL]).await.settle().await;
    assert_eq!(hub.copies().await.len(), 55);
}

#[tokio::test]
async fn lines_that_expire_while_the_site_is_offline_are_reported_and_their_cursor_is_removed() {
    let (site, hub) = (Testbed::new(NOW, &[("limits.retention_period", "2d")]).await, Hub::new(&[]).await);
    let rules = [r#"{app="a"} |= "7""#];
    let mut forwarding = Forwarding::new(&site, &hub, &rules).await;
    forwarding.set_online(false);
    push(&site, "a", numbered(NOW, 30)).await;
    site.flush().await;
    forwarding.settle().await;
    site.set_clock(NOW + 4 * DAY);
    site.node.compactor.expire().await.unwrap();
    let mut forwarding = Forwarding::new(&site, &hub, &rules).await;
    forwarding.settle().await;
    assert_eq!(forwarding.dropped("removed"), 3);
    assert_eq!(
        forwarding.error(),
        "skipped 3 lines of 2026-11-26: expired or deleted without confirmation from the hub"
    );
    assert_eq!(std::fs::read_dir(site.dir.path().join("forward")).unwrap().count(), 0);
}

#[tokio::test]
async fn the_hub_redacts_what_a_site_stored_earlier_and_forwarding_still_ends() {
    let site = Testbed::new(NOW, &[]).await;
    let hub = Hub::new(&[]).await;
    let secret = line(NOW - DAY / 1000, new_token().unwrap());
    let streams = [stream("a", numbered(NOW - 200 * SECOND, 200).chain([secret]))];
    let naming = Naming { tenant: "fake", service_name_sources: &[] };
    let unredacted = lines::batch(&streams, naming, &StreamCache::default()).unwrap();
    site.node.ingester.push("fake".into(), None, unredacted).await.unwrap();

    // With another invitation, the site has no cursor and compares everything.
    for (invitation, sent) in [(1, 201..=201), (2, 1..=32)] {
        let mut forwarding = Forwarding::with_invitation(&site, &hub, &[ALL], invitation).await;
        assert!(sent.contains(&forwarding.settle().await.lines));
        assert_eq!(forwarding.settle().await.lines, 0);

        let copies = hub.copies().await;
        assert_eq!(copies.len(), 201);
        assert!(copies.iter().any(|(_, line)| line.text == b"gv_REDACTED"));
    }
}
