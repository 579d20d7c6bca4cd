//! Tests of the listeners on the loopback interface.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, proptest};
use proptest::sample::select;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{RwLock, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Bounds, Listener, Take, finish};
use super::{Frame, Transport};
use crate::loss::Loss;

const LONG: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
struct Collector {
    messages: Mutex<Vec<Bytes>>,
    batch_sizes: Mutex<Vec<usize>>,
    losses: Mutex<BTreeMap<&'static str, u64>>,
    /// Processing waits while a test holds the write lock.
    gate: RwLock<()>,
}

#[async_trait::async_trait]
impl Take for Collector {
    async fn take(&self, frames: Vec<(IpAddr, Frame)>, _: Transport) {
        drop(self.gate.read().await);
        self.batch_sizes.lock().unwrap().push(frames.len());
        self.messages.lock().unwrap().extend(frames.into_iter().map(|(_, frame)| frame.bytes));
    }

    fn report(&self, loss: &Loss, _: &str, count: u64, _: &dyn Display) {
        *self.losses.lock().unwrap().entry(loss.reason).or_default() += count;
    }
}

impl Collector {
    fn messages(&self) -> Vec<Bytes> {
        self.messages.lock().unwrap().clone()
    }

    fn lost(&self, reason: &str) -> u64 {
        self.losses.lock().unwrap().get(reason).copied().unwrap_or_default()
    }
}

fn listener() -> (Listener, Arc<Collector>) {
    let collector = Arc::new(Collector::default());
    (
        Listener::new(Bounds { message_bytes: 8192, idle: Duration::from_secs(1) }, collector.clone()),
        collector,
    )
}

async fn tcp(listener: Listener, tasks: &mut JoinSet<()>) -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tasks.spawn(listener.connections(socket, None));
    address
}

/// Returns a socket that is connected to the listener.
async fn udp(listener: Listener, tasks: &mut JoinSet<()>) -> UdpSocket {
    let (socket, sender) =
        (UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap());
    sender.connect(socket.local_addr().unwrap()).await.unwrap();
    tasks.spawn(listener.datagrams(socket));
    sender
}

async fn send(address: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    stream
}

async fn until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LONG, wait).await.unwrap();
}

proptest! {
    // The pauses are real, so there are few cases. The tests of `frame` cover many more splits.
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn pauses_do_not_change_the_messages(
        messages in vec(("<1[0-9]>[a-z<>0-9 ]{0,20}", select(vec!["", "\n", "\r\n", "\0"])), 1..8),
        writes in vec((3_usize..20, select(vec![0, 0, 1, 150])), 4..8),
    ) {
        let framed = messages.iter().map(|(message, end)| match *end {
            "" => format!("{} {message}", message.len()),
            end => format!("{message}{end}"),
        });
        let (stream, (listener, collector)) = (framed.collect::<String>(), listener());
        let (mut writer, reader) = tokio::io::duplex(64);
        let write = async move {
            let mut rest = stream.as_bytes();
            for (size, pause) in writes.into_iter().cycle() {
                let part;
                (part, rest) = rest.split_at(size.min(rest.len()));
                writer.write_all(part).await.unwrap();
                sleep(Duration::from_millis(pause)).await;
                if rest.is_empty() {
                    break;
                }
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async { tokio::join!(write, listener.read(reader, [127, 0, 0, 1].into())) });
        assert_eq!(collector.messages(), messages.into_iter().map(|(message, _)| message).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_connection_beyond_the_limit_is_reported_and_read_later() {
    let ((listener, collector), mut tasks) = (listener(), JoinSet::new());
    let address = tcp(listener.with_connections_max(1), &mut tasks).await;
    let (first, _second) = (send(address, b"<1>a\n").await, send(address, b"<1>b\n").await);
    until(|| collector.lost("connection_limit") == 1).await;
    drop(first);
    until(|| collector.messages() == ["<1>a", "<1>b"]).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_connection_has_a_keepalive_timer() {
    let ((listener, _), mut tasks) = (listener(), JoinSet::new());
    let address = tcp(listener, &mut tasks).await;
    let _stream = send(address, b"<1>a\n").await;
    let port = format!(":{:04X}", address.port());
    let has_timer = |row: &str| {
        let fields: Vec<_> = row.split_ascii_whitespace().collect();
        fields[1].ends_with(&port) && fields[5].starts_with("02:")
    };
    until(|| std::fs::read_to_string("/proc/net/tcp").unwrap().lines().any(has_timer)).await;
}

#[tokio::test]
async fn other_protocols_are_reported_and_not_stored() {
    let ((listener, collector), mut tasks) = (listener(), JoinSet::new());
    let _forward = send(tcp(listener.clone(), &mut tasks).await, b"\x93\xA3app\x01\x81\xA1a\xA1\n").await;
    udp(listener, &mut tasks).await.send(b"\x1F\x8B\x08\0").await.unwrap();
    until(|| collector.lost("not_syslog") == 2).await;
    assert!(collector.messages().is_empty());
}

#[tokio::test]
async fn what_arrived_before_a_shutdown_is_processed() {
    let ((listener, collector), mut tasks, (stop, stopped)) =
        (listener(), JoinSet::new(), watch::channel(false));
    let listener = listener.until(stopped);
    let _open = send(tcp(listener.clone(), &mut tasks).await, b"<1>a\n<1>b").await;
    udp(listener, &mut tasks).await.send(b"<1>c").await.unwrap();
    stop.send(true).unwrap();
    finish(&mut tasks, LONG).await;
    let mut messages = collector.messages();
    messages.sort();
    assert_eq!(messages, ["<1>a", "<1>b", "<1>c"]);
}

#[tokio::test]
async fn an_http_client_gets_an_explanation_and_binary_text_after_a_priority_is_kept() {
    let ((listener, collector), mut tasks) = (listener(), JoinSet::new());
    let address = tcp(listener, &mut tasks).await;
    let (mut client, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
    client.write_all(b"POST /push HTTP/1.1\r\nAuthorization: secret\r\n\r\n{}").await.unwrap();
    client.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 503") && response.contains("syslog port"), "{response}");
    TcpStream::connect(address).await.unwrap().write_all(b"\xff\x01\x02\n").await.unwrap();
    TcpStream::connect(address).await.unwrap().write_all(b"<1>\xff\x01\x02\n").await.unwrap();
    until(|| collector.lost("not_syslog") == 2 && !collector.messages().is_empty()).await;
    assert_eq!(collector.messages(), [&b"<1>\xff\x01\x02"[..]]);
}

#[tokio::test]
async fn what_cannot_be_processed_at_shutdown_is_counted() {
    let ((listener, collector), mut tasks) = (listener(), JoinSet::new());
    let _closed = collector.gate.write().await;
    let sender = udp(listener, &mut tasks).await;
    for datagram in [&b"<1>a"[..], b"<1>b", b"\x1F\x8B"] {
        sender.send(datagram).await.unwrap();
    }
    until(|| collector.lost("not_syslog") == 1).await;
    finish(&mut tasks, Duration::ZERO).await;
    assert_eq!(collector.lost("shutdown"), 2);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn every_datagram_of_a_flood_is_processed_or_counted() {
    const SENT: u64 = 4000;
    let ((listener, collector), mut tasks) = (listener(), JoinSet::new());
    let closed = collector.gate.write().await;
    let sender = udp(listener, &mut tasks).await;
    for _ in 0..SENT {
        sender.send(&[b'x'; 8000]).await.unwrap();
    }
    drop(closed);
    until(|| collector.messages().len() as u64 + collector.lost("receive_buffer_full") == SENT).await;
    assert!(collector.lost("receive_buffer_full") > 0);
}

#[tokio::test]
async fn a_backlog_is_stored_in_large_batches_unless_other_connections_use_the_memory() {
    let messages: Vec<String> = (0..1000).map(|n| format!("<14>{n:01020}")).collect();
    for (taken, largest) in [(0, 256..400), (super::LARGE_BATCHES_MAX as u32, 1..70)] {
        let (listener, collector) = listener();
        let _others = listener.large_batches.try_acquire_many(taken).unwrap();
        listener.read(std::io::Cursor::new(messages.join("\n").into_bytes()), [127, 0, 0, 1].into()).await;
        assert_eq!(collector.messages(), messages);
        let sizes = collector.batch_sizes.lock().unwrap();
        assert!(largest.contains(sizes.iter().max().unwrap()), "{sizes:?}");
    }
}
