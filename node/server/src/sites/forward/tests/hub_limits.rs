//! The hub's limits, and requests that a correct site does not send.

use bytes::Bytes;
use grapevine_cluster::rpc::message::decode;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use grapevine_ingest::push::formats::lines::StreamLines;
use grapevine_querier::export::window::Window;
use grapevine_storage::index::Day;

use super::{ALL, DAY, Forwarding, Hub, NOW, Sent, line, numbered, push, stored, stream};
use crate::sites::forward::batch::Batch;
use crate::sites::forward::message::{Comparison, Operation, Request, Response, Verdict};
use crate::sites::forward::receiver::UNUSUAL_DAYS_MAX;
use crate::testbed::{SECOND, Testbed};

async fn serve(hub: &Hub, site: &str, body: Bytes) -> Result<Response, Refusal> {
    Ok(decode(&hub.receiver.serve(site, &|tenant| tenant != "other", body).await?).unwrap())
}

fn store(tenant: &str, streams: &[StreamLines]) -> Bytes {
    let day = Day::of(streams[0].lines[0].timestamp);
    Request {
        tenant: tenant.to_owned(),
        day: day.0,
        operation: Operation::Store(Box::new(Batch::new(day, streams))),
    }
    .compress()
}

fn compare(windows: Vec<(Window, u8)>, digests: usize) -> Bytes {
    let comparison = Comparison { tenant_at_site: "fake".to_owned(), windows, digests: vec![0; digests] };
    Request { tenant: "fake".to_owned(), day: Day::of(NOW).0, operation: Operation::Compare(comparison) }
        .compress()
}

#[tokio::test]
async fn lines_that_the_hub_can_never_accept_are_reported_and_block_nothing() {
    let site = Testbed::new(NOW, &[("limits.max_line_size", "5MB")]).await;
    let hub = Hub::new(&[
        ("limits.max_line_size", "1KB"),
        ("limits.max_line_size_truncate", "true"),
        ("limits.retention_period", "2d"),
    ])
    .await;
    push(&site, "a", numbered(NOW - 9 * DAY, 7).chain(numbered(NOW, 2))).await;
    push(&site, "a", [line(NOW, "x".repeat(2000)), line(NOW, "x".repeat(4 << 20))]).await;
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    assert_eq!(forwarding.settle().await.lines, 3, "expired days are not transferred");
    assert_eq!(
        (hub.copies().await.len(), forwarding.dropped("rejected"), forwarding.dropped("too_large")),
        (2, 8, 1)
    );
    assert_eq!(forwarding.error(), "skipped 1 line of 2026-11-26: too large to be forwarded");
    site.flush().await;
    assert_eq!(forwarding.settle().await, Sent::default());
}

#[tokio::test]
async fn rate_limits_and_the_stream_limit_fail_a_batch_until_it_fits() {
    let tenant = [("limits.ingestion_rate_mb", "0.001"), ("limits.ingestion_burst_size_mb", "0.001")];
    let per_stream = [("limits.per_stream_rate_limit", "1KB"), ("limits.per_stream_rate_limit_burst", "1KB")];
    for (flags, second) in [
        (&tenant[..], "a"),
        (&per_stream[..], "a"),
        (&[("limits.max_global_streams_per_user", "1")][..], "b"),
    ] {
        let hub = Testbed::new(NOW, flags).await;
        let store = |app: &str, start: i64| {
            hub.node.distributor.store_forwarded("fake", vec![stream(app, numbered(start, 500))])
        };
        assert!(store("a", NOW).await.unwrap().is_empty(), "a batch may exceed the burst size");
        assert!(store(second, NOW + 1).await.unwrap_err().code.is_retryable());
        hub.set_clock(NOW + 60 * SECOND);
        hub.flush().await;
        assert!(store(second, NOW + 1).await.unwrap().is_empty());
        assert_eq!(stored(&hub, ALL).await.len(), 1000);
    }
}

#[tokio::test]
async fn a_site_cannot_forge_labels() {
    let hub = Hub::new(&[]).await;
    let streams = ["site", "__forwarded__", "__audit__", "__recorded__"].map(|name| {
        let mut stream = stream("a", [line(NOW, name)]);
        stream.labels.push((name.to_owned(), "forged".to_owned()));
        stream
    });
    assert_eq!(
        serve(&hub, "shop", store("fake", &streams)).await,
        Ok(Response::Stored([("invalid_labels".to_owned(), 2)].into()))
    );
    assert_eq!(
        (hub.copies().await.len(), stored(&hub.bed, r#"{exported_site="forged"}"#).await.len()),
        (2, 1)
    );
}

#[tokio::test]
async fn a_site_cannot_probe_the_lines_of_another_site() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&site, "a", numbered(NOW, 1)).await;
    Forwarding::new(&site, &hub, &[ALL]).await.settle().await;
    let probe = compare(vec![(Window::whole(site.node.ingester.heads().all()[0].0.id.token()), 1)], 1);
    assert_eq!(serve(&hub, "shop", probe.clone()).await, Ok(Response::Compared(vec![Verdict::Different])));
    assert_eq!(serve(&hub, "ship", probe).await, Ok(Response::Compared(vec![Verdict::Empty])));
}

#[tokio::test]
async fn invalid_requests_store_nothing() {
    let hub = Hub::new(&[]).await;
    let streams = [stream("a", numbered(NOW, 1))];
    let invalid = [
        store("other", &streams),
        store(grapevine_ingest::tenant::AUDIT_TENANT, &streams),
        store("../x", &streams),
        store("fake", &streams).slice(..20),
        store("fake", &[stream("a", [line(NOW, "today"), line(NOW + DAY, "tomorrow")])]),
        store("fake", &[stream("a", [line(NOW, vec![0; 8 << 20])])]),
        compare(vec![(Window::whole(2), 1), (Window::whole(1), 1)], 2),
        compare((0..3).map(|stream| (Window::whole(stream), 200)).collect(), 600),
    ];
    for (number, body) in invalid.into_iter().enumerate() {
        assert_eq!(
            serve(&hub, "shop", body).await.unwrap_err().code,
            RefusalCode::Invalid,
            "request {number}"
        );
    }
    assert!(hub.bed.node.ingester.heads().is_empty());
}

#[tokio::test]
async fn the_number_of_days_far_from_today_is_limited_and_other_days_go_on() {
    let (site, hub) = (Testbed::new(NOW, &[]).await, Hub::new(&[]).await);
    push(&hub.bed, "own", (1..UNUSUAL_DAYS_MAX as i64).map(|day| line(day * DAY, "old"))).await;
    push(&site, "a", [line(100 * DAY, "accepted"), line(101 * DAY, "postponed"), line(NOW, "accepted")])
        .await;
    let mut forwarding = Forwarding::new(&site, &hub, &[ALL]).await;
    assert_eq!(forwarding.settle().await.lines, 2);
    assert!(forwarding.error().contains("1970-04-12: the hub postponed them"), "{}", forwarding.error());
}
