//! Accepts connections and reads their frames.

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::SemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::{ERROR_PAUSE, InFlight, Listener, SHUTDOWN, SOCKET_ERROR, Splitter, Stopped, Transport};
use crate::loss::{Effect, Loss};
use crate::syslog::foreign::{begins_like_http, respond};
use crate::syslog::frame::Frame;

/// Buffer space for the first read of a batch, and for each further one.
const READ_BYTES_MIN: usize = 2 << 10;
const READ_BYTES_MAX: usize = 32 << 10;
/// A batch of a busy connection grows to either size. A connection waits for one sync of the disk for each batch.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_FRAMES: usize = 2048;
const HANDSHAKE_MAX: Duration = Duration::from_secs(60);
/// How long a message may be incomplete before a warning is logged. The message is not affected.
const STALL_WARNING: Duration = Duration::from_secs(10);

const CONNECTION_LIMIT: Loss = Loss {
    effect: Effect::Altered,
    reason: "connection_limit",
    message: "reached the connection limit of a listener; new connections are not read until another one closes",
};
const STALLED: Loss = Loss {
    effect: Effect::Altered,
    reason: "unterminated_message",
    message: "a message is delayed because its end has not arrived; check that the sender ends messages with a \
              newline or, for syslog, uses octet counting",
};
const HANDSHAKE: Loss = Loss {
    effect: Effect::Dropped,
    reason: "tls_handshake",
    message: "the TLS handshake with a syslog sender failed; closing the connection",
};

impl Listener {
    /// Accepts connections, with TLS if there is an `acceptor`.
    pub async fn connections(self, listener: TcpListener, acceptor: Option<TlsAcceptor>) {
        let local = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
        let (mut connections, mut shutdown) = (JoinSet::new(), self.shutdown());
        while let Ok(accepted) = shutdown.read(listener.accept()).await {
            let (stream, sender) = match accepted {
                Ok((stream, address)) => (stream, address.ip().to_canonical()),
                Err(error) => {
                    self.taker.report(&SOCKET_ERROR, &local, 1, &error);
                    sleep(ERROR_PAUSE).await;
                    continue;
                }
            };
            while connections.try_join_next().is_some() {}
            // Closing the connection would lose what the sender has written, so it waits instead.
            if connections.len() >= self.connections_max {
                let detail = format!("the limit is {}", self.connections_max);
                self.taker.report(&CONNECTION_LIMIT, &sender.to_string(), 1, &detail);
                connections.join_next().await;
            }
            connections.spawn(self.clone().connection(stream, sender, acceptor.clone()));
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
    }

    async fn connection(self, stream: TcpStream, sender: IpAddr, acceptor: Option<TlsAcceptor>) {
        // Syslog has no acknowledgements, so the first message after an idle timeout would be lost. Keepalive closes
        // only the connections whose sender is gone.
        let idle = self.bounds.idle.clamp(Duration::from_secs(1), Duration::from_secs(7200));
        if let Err(error) = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(idle)) {
            tracing::debug!(target: "grapevine_agent::syslog", %error, %sender, "failed to enable TCP keepalive");
        }
        let Some(acceptor) = acceptor else {
            if let Some(http) = &self.http {
                let mut start = [0; 8];
                let Ok(peeked) = self.shutdown().read(stream.peek(&mut start)).await else { return };
                if peeked.is_ok_and(|length| begins_like_http(&start[..length])) {
                    // The server is gone only during shutdown, and the sender then sees the connection close.
                    return drop(http.send(stream).await);
                }
            }
            return self.read(stream, sender).await;
        };
        let handshake = Box::pin(timeout(HANDSHAKE_MAX, acceptor.accept(stream)));
        let Ok(handshake) = self.shutdown().read(handshake).await else { return };
        match handshake.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(stream) => self.read(Box::new(stream), sender).await,
            Err(error) => self.taker.report(&HANDSHAKE, &sender.to_string(), 1, &error),
        }
    }

    /// Reads a connection to its end.
    pub(super) async fn read(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin, sender: IpAddr) {
        let (mut frames, mut shutdown) = (self.framing.splitter(self.bounds.message_bytes), self.shutdown());
        let source = sender.to_string();
        let mut in_flight = InFlight { taker: &*self.taker, source: &source, count: 0 };
        let (mut has_frames, mut ends) = (false, false);
        while !ends {
            let is_partial = !frames.buffer().is_empty();
            in_flight.count = usize::from(is_partial);
            frames.buffer().reserve(READ_BYTES_MIN);
            let read = async {
                if is_partial {
                    match timeout(STALL_WARNING, stream.read_buf(frames.buffer())).await {
                        Ok(read) => return read,
                        Err(_) => self.taker.report(&STALLED, &source, 1, &""),
                    }
                }
                stream.read_buf(frames.buffer()).await
            };
            let length = match shutdown.read(read).await {
                Ok(read) => self.length_of(read, sender),
                Err(stopped) => {
                    if stopped == Stopped::Busy || is_partial {
                        self.taker.report(&SHUTDOWN, &source, 1, &"the sender was still sending");
                    }
                    0
                }
            };
            ends = length == 0;
            if !has_frames && let Some(foreign) = self.framing.foreign(frames.buffer()) {
                in_flight.count = 0;
                self.report_foreign(foreign, sender);
                return respond(stream, foreign.response).await;
            }
            let mut batch: Vec<_> =
                std::iter::from_fn(|| frames.next_frame(ends)).map(|frame| (sender, frame)).collect();
            let permit = if length >= READ_BYTES_MIN { self.try_grow_batch() } else { None };
            if let Some((_, bytes_max)) = permit {
                ends = self.read_backlog(&mut stream, &mut *frames, sender, &mut batch, bytes_max);
                // The connection must not keep the large buffer. A long message is not copied again and again.
                if frames.buffer().len() < READ_BYTES_MAX {
                    let rest = BytesMut::from(&frames.buffer()[..]);
                    *frames.buffer() = rest;
                }
            }
            if !batch.is_empty() {
                (has_frames, in_flight.count) = (true, batch.len());
                self.taker.take(batch, Transport::Tcp).await;
            }
        }
        in_flight.count = 0;
    }

    /// A permit for a larger batch, and the size at which that is full.
    fn try_grow_batch(&self) -> Option<(SemaphorePermit<'_>, usize)> {
        let large = self.large_batches.try_acquire().map(|permit| (permit, BATCH_BYTES));

        large.or_else(|_| self.medium_batches.try_acquire().map(|permit| (permit, READ_BYTES_MAX))).ok()
    }

    /// Adds the frames that have already arrived to a batch. Returns whether the connection has ended.
    fn read_backlog(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        frames: &mut dyn Splitter,
        sender: IpAddr,
        batch: &mut Vec<(IpAddr, Frame)>,
        bytes_max: usize,
    ) -> bool {
        let (mut bytes, mut ends) = (0, false);
        while !ends && bytes < bytes_max && batch.len() < BATCH_FRAMES {
            frames.buffer().reserve(READ_BYTES_MAX);
            let polled = pin!(stream.read_buf(frames.buffer())).poll(&mut Context::from_waker(Waker::noop()));
            let Poll::Ready(read) = polled else { break };
            let length = self.length_of(read, sender);
            (bytes, ends) = (bytes + length, length == 0);
            batch.extend(std::iter::from_fn(|| frames.next_frame(ends)).map(|frame| (sender, frame)));
        }
        ends
    }

    /// The number of bytes that were read. An error is reported, and counts as the end of the connection.
    fn length_of(&self, read: io::Result<usize>, sender: IpAddr) -> usize {
        read.unwrap_or_else(|error| {
            // Many senders close a TLS connection without announcing it.
            if error.kind() != io::ErrorKind::UnexpectedEof {
                self.taker.report(&SOCKET_ERROR, &sender.to_string(), 1, &error);
            }
            0
        })
    }
}
