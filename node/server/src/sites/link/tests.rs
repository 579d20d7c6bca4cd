//! Tests of links with their tasks and WebSockets, in memory and with paused time.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::call::{LinkError, LinkHandler, RequestMemory, Service};
use super::handle::Link;
use super::limits::{
    BUFFERED_REQUEST_BYTES_MAX, CALL_WINDOW_BYTES, PACKET_BYTES_MAX, REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX,
};

const SECOND: Duration = Duration::from_secs(1);

/// Echoes a query once and a tail forever. `Status` fails after one response, and `Forward` gets one that is too large.
#[derive(Default)]
pub(super) struct Echo {
    tailed_bytes: AtomicUsize,
    /// Each running handler holds a clone.
    running: Arc<()>,
    memory: RequestMemory,
}

#[async_trait::async_trait]
impl LinkHandler for Echo {
    fn request_memory(&self) -> RequestMemory {
        self.memory.clone()
    }

    async fn serve(&self, service: Service, body: Bytes, reply: mpsc::Sender<Bytes>) -> Result<(), Refusal> {
        let _running = self.running.clone();
        let body = if service == Service::Forward { vec![0; RESPONSE_BYTES_MAX + 1].into() } else { body };
        while reply.send(body.clone()).await.is_ok() && service == Service::Tail {
            self.tailed_bytes.fetch_add(body.len(), Ordering::Relaxed);
        }
        if service == Service::Status {
            Err(Refusal::new(RefusalCode::Unavailable, "disk full"))
        } else {
            Ok(())
        }
    }
}

fn pair() -> (Link, Link, Arc<Echo>) {
    let echo = Arc::new(Echo::default());
    let (site, hub) = Link::pair(echo.clone(), echo.clone());
    (site, hub, echo)
}

/// A hub's link whose peer is a bare WebSocket.
async fn with_raw_peer() -> (Link, WebSocketStream<DuplexStream>) {
    let (near, far) = duplex(16 << 10);
    let link = Link::over(Role::Server, Box::new(near), Arc::new(Echo::default()));
    (link, WebSocketStream::from_raw_socket(far, Role::Client, None).await)
}

#[tokio::test(start_paused = true)]
async fn large_calls_cross_on_a_connection_that_takes_a_few_bytes_at_a_time() {
    let ((near, far), echo) = (duplex(61), Arc::new(Echo::default()));
    let site = Link::over(Role::Client, Box::new(near), echo.clone());
    let hub = Link::over(Role::Server, Box::new(far), echo);
    let body: Bytes = (0..300_000_u32).map(|n| (n % 251) as u8).collect();
    let (up, down) = tokio::join!(
        site.request(Service::Query, body.clone(), Some(SECOND)),
        hub.request(Service::Query, body.clone(), Some(SECOND))
    );
    assert!(up.unwrap() == body && down.unwrap() == body);
    sleep(SECOND).await;
    assert_eq!(site.traffic().sent_bytes, hub.traffic().received_bytes);
}

#[tokio::test(start_paused = true)]
async fn a_slow_caller_pauses_only_its_own_handler_and_cancels_it_when_dropped() {
    let (_site, hub, echo) = pair();
    let mut tail = hub.call(Service::Tail, vec![7; 1000].into(), Some(SECOND));
    sleep(300 * SECOND).await;
    assert!(echo.tailed_bytes.load(Ordering::Relaxed) <= CALL_WINDOW_BYTES);
    assert_eq!(hub.request(Service::Query, "q".into(), None).await.unwrap(), "q");
    for _ in 0..1000 {
        assert_eq!(timeout(SECOND, tail.next()).await.unwrap().unwrap().unwrap().len(), 1000);
    }
    assert_eq!(Arc::strong_count(&echo.running), 2);
    drop(tail);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&echo.running), 1);
}

#[tokio::test(start_paused = true)]
async fn an_error_follows_the_responses_before_it() {
    let (site, _hub, _) = pair();
    let items: Vec<Result<Bytes, LinkError>> = site.call(Service::Status, "s".into(), None).collect().await;
    let error = LinkError::Refused(Refusal::new(RefusalCode::Unavailable, "disk full"));
    assert_eq!(items, [Ok("s".into()), Err(error.clone())]);
    assert_eq!(site.request(Service::Status, "s".into(), None).await, Err(error));
}

#[tokio::test(start_paused = true)]
async fn a_message_that_is_too_large_fails_only_its_call() {
    let (site, _hub, _) = pair();
    for (service, bytes) in [(Service::Query, REQUEST_BYTES_MAX + 1), (Service::Forward, 0)] {
        let error = site.request(service, vec![0; bytes].into(), None).await.unwrap_err();
        assert!(error.to_string().contains("exceeds the link's limit"), "{error}");
    }
    assert!(!site.is_closed());
}

#[tokio::test(start_paused = true)]
async fn links_share_the_request_memory_of_their_handler() {
    let (first, _first_hub, echo) = pair();
    let (second, _second_hub) = Link::pair(echo.clone(), echo.clone());
    let _rest = echo.memory.try_reserve(BUFFERED_REQUEST_BYTES_MAX - 15_000).unwrap();
    let body = Bytes::from(vec![7; 10_000]);
    let _tail = first.call(Service::Tail, body.clone(), None);
    sleep(SECOND).await;
    let error = second.request(Service::Query, body.clone(), None).await.unwrap_err();
    assert_eq!(error.to_string(), "too many large requests at once");
    first.close("done");
    sleep(SECOND).await;
    assert_eq!(second.request(Service::Query, body.clone(), None).await, Ok(body));
}

#[tokio::test(start_paused = true)]
async fn closing_fails_calls_releases_handlers_and_sends_the_reason() {
    let (site, hub, echo) = pair();
    let tail = site.call(Service::Tail, vec![7; 1000].into(), None);
    sleep(SECOND).await;
    hub.close("revoked");
    assert_eq!(site.closed().await, "revoked");
    let closed: Result<Bytes, LinkError> = Err(LinkError::Closed("revoked".to_owned()));
    assert_eq!(tail.collect::<Vec<_>>().await.last(), Some(&closed));
    assert_eq!(hub.request(Service::Query, "q".into(), None).await, closed);
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&echo), 1);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_last_handle_closes_the_link() {
    let (site, hub, _) = pair();
    drop(site);
    assert_eq!(timeout(SECOND, hub.closed()).await.unwrap(), "the peer disconnected");
}

#[tokio::test(start_paused = true)]
async fn a_frozen_peer_is_first_silent_and_then_disconnected() {
    let (link, _peer) = with_raw_peer().await;
    sleep(SECOND).await;
    let call = link.request(Service::Query, vec![0; 1 << 20].into(), Some(10 * SECOND));
    assert_eq!(timeout(11 * SECOND, call).await.unwrap(), Err(LinkError::Silent));
    assert!(link.is_silent() && !link.is_closed());
    assert_eq!(link.closed().await, "nothing was received for 80s");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_sends_but_never_reads_is_disconnected() {
    let (link, mut peer) = with_raw_peer().await;
    let _call = link.call(Service::Query, vec![0; 1 << 20].into(), None);
    for _ in 0..92 {
        peer.send(Message::binary(Bytes::new())).await.unwrap();
        sleep(SECOND).await;
    }
    assert_eq!(link.closed().await, "nothing could be sent for 90s");
}

#[tokio::test(start_paused = true)]
async fn unread_websocket_pongs_do_not_accumulate() {
    let (_link, mut peer) = with_raw_peer().await;
    for _ in 0..5000 {
        peer.send(Message::Ping(vec![0; 125].into())).await.unwrap();
    }
    sleep(SECOND).await;
    assert!(peer.take_until(sleep(SECOND)).count().await < 300);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_websocket_message_closes_the_link() {
    let cases: [(Message, &str); 3] = [
        (Message::binary(vec![0; PACKET_BYTES_MAX + 1]), "too long"),
        (Message::binary(vec![0; 7]), "unknown frame type"),
        (Message::text("hello"), "text message"),
    ];
    for (message, expected) in cases {
        let (link, mut peer) = with_raw_peer().await;
        peer.send(message).await.unwrap();
        let reason = link.closed().await;
        assert!(reason.contains(expected), "{reason}");
    }
}
