//! Tests of overloaded replicas: one is skipped and repaired later, and pushes are rejected if all are
//! overloaded.

use axum::body::Body;
use axum::http::{Request, StatusCode, header};
use tokio::sync::OwnedSemaphorePermit;
use tower::ServiceExt;

use super::{NOW, STREAMS, Trio, in_heads};
use crate::api::server::router;
use crate::replication::write::coordinator::{LAG_BYTES_MAX, LAG_UNIT};

/// Uses up the first node's limit on in-flight bytes to another node.
async fn lag_of(trio: &Trio, member: &str) -> OwnedSemaphorePermit {
    let lag =
        trio.bed(0).node.replication.as_ref().unwrap().write_coordinator.lag_of(&member.parse().unwrap());
    lag.acquire_many_owned((LAG_BYTES_MAX / LAG_UNIT) as u32).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_replica_does_not_delay_pushes_and_is_repaired() {
    let trio = Trio::new(true).await;
    let lag = lag_of(&trio, "n2").await;
    // Every push is acknowledged.
    trio.push(0, 1).await;
    assert_eq!(trio.bed(0).node.metrics.replica_lags.get(), STREAMS as u64, "it was passed over each time");
    trio.until("each node holds all lines", |node| in_heads(node) == STREAMS as u64).await;
    drop(lag);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_are_rejected_with_retry_after_when_too_few_replicas_keep_up() {
    let trio = Trio::new(true).await;
    let lags = [lag_of(&trio, "n1").await, lag_of(&trio, "n2").await];
    let push = || {
        let body = format!(r#"{{"streams":[{{"stream":{{"app":"s1"}},"values":[["{NOW}","line"]]}}]}}"#);
        let request = Request::post("/loki/api/v1/push").header(header::CONTENT_TYPE, "application/json");
        router(trio.bed(0).node.clone()).oneshot(request.body(Body::from(body)).unwrap())
    };
    let refused = push().await.unwrap();
    assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS);
    assert_eq!(refused.headers().get(header::RETRY_AFTER).unwrap(), "1");
    drop(lags);
    assert_eq!(push().await.unwrap().status(), StatusCode::NO_CONTENT);
    trio.until("each node holds the line", |node| in_heads(node) >= 1).await;
}
