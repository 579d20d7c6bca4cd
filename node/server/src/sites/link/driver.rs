//! The task that does a link's I/O: it reads and writes the WebSocket, runs the timers and starts handlers.

use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt, StreamExt};
use grapevine_base::runtime::env::ByteStream;
use grapevine_base::runtime::exec::lock;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError::ResetWithoutClosingHandshake;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;

use super::call::{LinkHandler, RequestMemory};
use super::frame::Frame;
use super::limits::PACKET_BYTES_MAX;
use super::session::{Request, Session};

/// The link closes if the socket accepts no packet for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(90);

/// How long a closed link tries to deliver the reason to the peer. Nothing waits for this.
const LINGER: Duration = Duration::from_secs(5);

type Socket = WebSocketStream<Box<dyn ByteStream>>;

/// The state that a link's task shares with callers and handlers.
pub(super) struct Driver {
    role: Role,
    session: Mutex<Session>,
    wake_writer: Notify,
    wake_timer: Notify,
    closed: CancellationToken,
}

impl Driver {
    pub(super) fn new(role: Role, memory: RequestMemory) -> Self {
        Driver {
            role,
            session: Mutex::new(Session::new(Instant::now(), role, memory)),
            wake_writer: Notify::new(),
            wake_timer: Notify::new(),
            closed: CancellationToken::new(),
        }
    }

    pub(super) fn inspect<T>(&self, read: impl FnOnce(&Session) -> T) -> T {
        read(&lock(&self.session))
    }

    /// Changes the session, and wakes the task to act on the change.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Session) -> T) -> T {
        let result = change(&mut lock(&self.session));
        self.wake();
        result
    }

    /// Like [`Driver::update`], for an operation that has no effect while it is pending.
    pub(super) fn poll<T>(&self, change: impl FnOnce(&mut Session) -> Poll<T>) -> Poll<T> {
        let result = change(&mut lock(&self.session));
        if result.is_ready() {
            self.wake();
        }
        result
    }

    fn wake(&self) {
        self.wake_writer.notify_one();
        self.wake_timer.notify_one();
        if self.inspect(|session| session.close_reason().is_some()) {
            self.closed.cancel();
        }
    }

    pub(super) fn close(&self, reason: &str) {
        self.update(|session| session.close(reason));
    }

    pub(super) async fn closed(&self) -> String {
        self.closed.cancelled().await;
        self.inspect(|session| session.close_reason().unwrap_or_default().to_owned())
    }

    /// Runs the link on an upgraded connection until it closes.
    pub(super) async fn run(self: Arc<Self>, stream: Box<dyn ByteStream>, handler: Arc<dyn LinkHandler>) {
        // By default, each buffer takes 128 KiB, and unsent pongs accumulate without a limit.
        let config = WebSocketConfig::default()
            .read_buffer_size(PACKET_BYTES_MAX)
            .write_buffer_size(0)
            .max_write_buffer_size(2 * PACKET_BYTES_MAX)
            .max_frame_size(Some(PACKET_BYTES_MAX))
            .max_message_size(Some(PACKET_BYTES_MAX));
        let (mut sink, mut source) = Socket::from_raw_socket(stream, self.role, Some(config)).await.split();
        let reason = tokio::select! {
            biased;
            reason = self.closed() => reason,
            reason = self.read(&mut source, handler) => reason,
            reason = self.write(&mut sink) => reason,
            reason = self.run_timers() => reason,
        };
        self.close(&reason);
        let _ = timeout(LINGER, async {
            let mut packet: Vec<u8> = Vec::new();
            Frame::Close(reason).encode(&mut packet);
            if sink.send(Message::binary(packet)).await.is_ok() && sink.close().await.is_ok() {
                // Closing a socket with unread data would reset the connection and discard the reason.
                while let Some(Ok(_)) = source.next().await {}
            }
        })
        .await;
    }

    async fn read(
        self: &Arc<Self>,
        source: &mut SplitStream<Socket>,
        handler: Arc<dyn LinkHandler>,
    ) -> String {
        loop {
            match source.next().await {
                Some(Ok(Message::Binary(packet))) => {
                    for request in self.update(|session| session.handle_packet(Instant::now(), packet)) {
                        tokio::spawn(self.clone().serve(handler.clone(), request));
                    }
                }
                // These may come from a proxy, so they do not show that the peer is alive.
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
                Some(Ok(Message::Text(_) | Message::Frame(_))) => {
                    return "protocol error: text message".to_owned();
                }
                Some(Ok(Message::Close(_))) | None => return describe(&Error::ConnectionClosed),
                Some(Err(error)) => return describe(&error),
            }
            // A peer that sends without a pause must not starve the writer or other tasks.
            tokio::task::yield_now().await;
        }
    }

    async fn write(&self, sink: &mut SplitSink<Socket, Message>) -> String {
        loop {
            let packet = lock(&self.session).poll_packet(Instant::now());
            let Some(packet) = packet else {
                self.wake_writer.notified().await;
                continue;
            };
            match timeout(WRITE_TIMEOUT, sink.send(Message::Binary(packet))).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return describe(&error),
                Err(_) => return format!("nothing could be sent for {WRITE_TIMEOUT:?}"),
            }
        }
    }

    async fn run_timers(&self) -> String {
        while !self.closed.is_cancelled() {
            let deadline = self.inspect(Session::deadline);
            if Instant::now() >= deadline {
                self.update(|session| session.handle_timeout(Instant::now()));
            }
            let _ = timeout_at(deadline, self.wake_timer.notified()).await;
        }
        self.closed().await
    }

    /// Runs the handler of one call, and passes its responses to the session.
    async fn serve(self: Arc<Self>, handler: Arc<dyn LinkHandler>, request: Request) {
        let Request { id, service, body, cancelled } = request;
        let (reply, mut responses) = mpsc::channel(1);
        let respond = async {
            while let Some(response) = responses.recv().await {
                poll_fn(|cx| self.poll(|session| session.inbound.poll_respond(id, &response, cx.waker())))
                    .await;
            }
        };
        let work = futures_util::future::join(handler.serve(service, body, reply), respond);
        if let Some((result, ())) = cancelled.run_until_cancelled(work).await {
            self.update(|session| session.inbound.finish(id, result));
        }
    }
}

/// The reason for closing the link after a WebSocket error.
fn describe(error: &Error) -> String {
    match error {
        Error::Io(error) if error.kind() != std::io::ErrorKind::UnexpectedEof => {
            format!("the connection was lost: {error}")
        }
        Error::Io(_) | Error::ConnectionClosed | Error::Protocol(ResetWithoutClosingHandshake) => {
            "the connection was closed by the peer or a proxy".to_owned()
        }
        error => format!("the connection failed: {error}"),
    }
}
