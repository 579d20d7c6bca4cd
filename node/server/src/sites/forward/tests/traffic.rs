//! Forwarding sends little more than the lines themselves.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use grapevine_base::runtime::exec::Exec;
use grapevine_base::telemetry::metrics::Metrics;
use grapevine_storage::testdata::{KINDS, LogLines};
use tokio::time::{Instant, advance};

use super::{ALL, DAY, Forwarding, Hub, NOW, Sent, assert_copied, line, numbered, push, stream};
use crate::sites::forward::message::Operation;
use crate::sites::forward::sender::Sender;
use crate::sites::forward::status::Reporter;
use crate::testbed::{SECOND, TestClock, Testbed};

#[tokio::test]
async fn a_backlog_takes_at_most_a_fifth_more_than_its_packs() {
    let (site, hub) = (Testbed::new(NOW + 400 * DAY, &[]).await, Hub::new(&[]).await);
    for kind in 0..KINDS {
        let mut lines = LogLines::new(kind, 1);
        push(
            &site,
            &kind.to_string(),
            (0..2500).map(|_| lines.next_entry()).map(|(time, text)| line(time, text)),
        )
        .await;
    }
    site.flush().await;
    let index = &site.node.index;
    let packs: u64 = index
        .days()
        .unwrap()
        .into_iter()
        .map(|day| index.day(day).unwrap().unwrap().overview().unwrap().pack_bytes)
        .sum();
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    assert_eq!(forwarding.settle().await.lines, 2500 * KINDS as u64);
    let traffic = forwarding.ends.0.traffic();
    println!("{traffic:?} for {packs} bytes of packs");
    assert!(traffic.sent_bytes + traffic.received_bytes <= packs * 12 / 10);
}

#[tokio::test]
async fn flushes_compaction_restarts_and_other_lines_cause_no_traffic() {
    let (site, hub, rules) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await, [r#"{app="a"} |= "line""#]);
    for offset in 0..3 {
        site.flush().await;
        push(&site, "a", numbered(NOW - 3 * DAY + offset, 100)).await;
    }
    let mut forwarding = Forwarding::new(&site, &hub, &rules).await;
    assert_eq!(forwarding.settle().await.lines, 300);
    push(&site, "a", numbered(NOW - 3 * DAY, 10).chain([line(NOW, "no match")])).await;
    push(&site, "b", numbered(NOW, 10)).await;
    site.flush().await;
    assert_eq!(forwarding.settle().await, Sent::default());
    site.node.compactor.compact().await.unwrap();
    drop(forwarding);
    let site = site.restart().await;
    assert_eq!(Forwarding::new(&site, &hub, &rules).await.settle().await, Sent::default());
}

#[tokio::test]
async fn lagging_and_slightly_unordered_streams_are_sent_once() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    push(&site, "a", [line(NOW - SECOND, "first")]).await;
    for round in 0..8 {
        forwarding.rounds(1).await;
        push(&site, "a", numbered(NOW + round * (4 * SECOND + 1), 6)).await;
        push(&site, "lagging", numbered(NOW + (round * 4 - 3600) * SECOND, 4)).await;
    }
    forwarding.settle().await;
    assert_eq!(site.node.metrics.forward_lines.get(), 81);
    assert_eq!(
        i64::MAX - hub.requests_left.load(Ordering::SeqCst),
        3 + 8,
        "after the first round, each needs only its batch"
    );
    assert_copied(&site, &hub, ALL).await;
}

#[tokio::test]
async fn a_late_line_resends_at_most_its_neighbors() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "a", numbered(NOW - 20 * DAY, 5000)).await;
    site.flush().await;
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    forwarding.settle().await;
    push(&site, "a", [line(NOW - 20 * DAY + 1234 * SECOND, "late")]).await;
    assert_eq!(forwarding.settle().await.lines, 1, "the neighbors were sent recently");
    push(&site, "a", [line(NOW - 20 * DAY + 4321 * SECOND, "late")]).await;
    let sent = Forwarding::new(&site, &hub, &[ALL]).await.settle().await;
    assert!(sent.lines <= 32 && sent.bytes < 1000, "{sent:?}");
    assert_copied(&site, &hub, ALL).await;
}

#[tokio::test]
async fn a_damaged_cursor_of_many_streams_costs_only_digests() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    let mut streams: Vec<_> = (0..1100).map(|app| stream(&app.to_string(), numbered(NOW, 1))).collect();
    streams[0].labels.push(("site".to_owned(), "other".to_owned()));
    site.node.distributor.take("fake".to_owned(), streams).await.unwrap();
    assert_eq!(Forwarding::new(&site, &hub, &[ALL]).await.settle().await.lines, 1100);
    let path = site.dir.path().join("forward/fake.2026-11-26");
    let mut bytes = std::fs::read(&path).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(path, bytes).unwrap();
    let sent = Forwarding::new(&site, &hub, &[ALL]).await.settle().await;
    assert!(sent.lines == 0 && (1..1100 * 25).contains(&sent.bytes), "{sent:?}");
}

#[tokio::test]
async fn requests_wait_for_the_rate_limit_and_back_off_after_a_refusal() {
    let hub = Hub::new(&[]).await;
    let forwarding = Forwarding::new(&hub.bed, &hub, &[]).await;
    tokio::time::pause();
    let (started, mut sender) = (
        Instant::now(),
        Sender::new(Exec::inline(), forwarding.link.subscribe(), forwarding.reporter.clone(), 10),
    );
    let size = sender.batch_bytes();
    assert!(sender.call("other", 0, || Operation::Store(Box::default())).await.is_err());
    assert!(started.elapsed() >= Duration::from_millis(100 * hub.bed.node.metrics.forward_bytes.get()));
    assert_eq!(
        (sender.is_ready("other"), sender.is_ready("fake"), sender.batch_bytes()),
        (false, true, size / 2)
    );
    advance(Duration::from_secs(2)).await;
    assert!(sender.is_ready("other"));
}

#[tokio::test(start_paused = true)]
async fn the_status_changes_only_when_lines_keep_waiting() {
    let reporter = Reporter::new(Arc::new(TestClock::default()), Metrics::new());
    for (oldest, lag) in [(Some(-DAY), 0), (Some(-DAY), 86_400), (Some(DAY), 40), (None, 0)] {
        reporter.on_round(oldest, None);
        assert_eq!(reporter.status.borrow().lag_seconds, Some(lag));
        advance(Duration::from_secs(20)).await;
    }
}
