//! Receives syslog, or messages with another [`Framing`], over UDP, TCP and TLS, and passes the frames to a [`Take`].

mod framing;
mod tcp;
mod udp;

use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

pub use self::framing::{Foreign, Framing, Splitter};
use super::frame::Frame;
use crate::loss::{Effect, Loss};

/// Default maximum number of open connections.
const CONNECTIONS_MAX: usize = 2000;
/// How many connections can have a large batch at once. It limits the memory while lines cannot be stored.
const LARGE_BATCHES_MAX: usize = 4;
/// How many others can have a batch of medium size. The rest read a few lines at a time.
const MEDIUM_BATCHES_MAX: usize = 32;
/// The pause after a socket error.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// During shutdown, a socket counts as drained after this much silence.
const DRAIN_SILENCE: Duration = Duration::from_millis(50);
/// During shutdown, sockets are read for at most this long.
const DRAIN_MAX: Duration = Duration::from_secs(1);

const SHUTDOWN: Loss = Loss {
    effect: Effect::Dropped,
    reason: "shutdown",
    message: "dropped received messages that were in flight at shutdown",
};
const SOCKET_ERROR: Loss = Loss {
    effect: Effect::Dropped,
    reason: "socket_error",
    message: "failed to read from a socket; messages may be lost",
};

/// How frames arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// Over a connection, whose sender waits while the frames are processed.
    Tcp,
    /// As datagrams. All senders share one queue, which overflows if processing waits.
    Udp,
}

/// Processes messages, each with its sender's address. A connection is not read until the call returns.
#[async_trait::async_trait]
pub trait Take: Debug + Send + Sync + 'static {
    /// Processes frames.
    async fn take(&self, frames: Vec<(IpAddr, Frame)>, transport: Transport);

    /// Reports input that was dropped or altered.
    fn report(&self, loss: &Loss, source: &str, count: u64, detail: &dyn Display);
}

/// Limits for senders.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum length of a message. Longer messages are split.
    pub message_bytes: usize,
    /// How long a connection is silent before TCP keepalive probes start.
    pub idle: Duration,
}

/// Reads sockets.
#[derive(Clone, Debug)]
pub struct Listener {
    bounds: Bounds,
    taker: Arc<dyn Take>,
    framing: Arc<dyn Framing>,
    http: Option<mpsc::Sender<TcpStream>>,
    connections_max: usize,
    /// A permit lets a connection combine several reads into one batch.
    large_batches: Arc<Semaphore>,
    medium_batches: Arc<Semaphore>,
    stop: Option<watch::Receiver<bool>>,
}

impl Listener {
    /// A listener that runs until its future is dropped.
    pub fn new(bounds: Bounds, taker: Arc<dyn Take>) -> Listener {
        let framing = Arc::new(framing::Syslog);
        let large_batches = Arc::new(Semaphore::new(LARGE_BATCHES_MAX));
        Listener {
            bounds,
            taker,
            framing,
            http: None,
            connections_max: CONNECTIONS_MAX,
            large_batches,
            medium_batches: Arc::new(Semaphore::new(MEDIUM_BATCHES_MAX)),
            stop: None,
        }
    }

    /// Replaces syslog's framing.
    #[must_use]
    pub fn with_framing(self, framing: Arc<dyn Framing>) -> Listener {
        Listener { framing, ..self }
    }

    /// Sends unencrypted connections that begin with an HTTP request to `http`, unread.
    #[must_use]
    pub fn with_http(self, http: mpsc::Sender<TcpStream>) -> Listener {
        Listener { http: Some(http), ..self }
    }

    /// Sets the maximum number of open connections. Further connections wait.
    #[must_use]
    pub fn with_connections_max(self, connections_max: usize) -> Listener {
        Listener { connections_max, ..self }
    }

    /// When `stop` becomes true or its sender is dropped, the listener processes what has arrived and returns.
    #[must_use]
    pub fn until(self, stop: watch::Receiver<bool>) -> Listener {
        Listener { stop: Some(stop), ..self }
    }

    fn report_foreign(&self, foreign: Foreign, sender: IpAddr) {
        self.taker.report(
            foreign.loss,
            &sender.to_string(),
            1,
            &format_args!("it looks like {}", foreign.protocol),
        );
    }

    fn shutdown(&self) -> Shutdown {
        Shutdown { stop: self.stop.clone(), deadline: None }
    }
}

/// Waits up to `wait` for listeners that were told to stop, and then cancels them. They report what they drop.
pub async fn finish(tasks: &mut JoinSet<()>, wait: Duration) {
    let _ = timeout(wait, async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}

/// Receives datagrams until the future is dropped.
pub async fn datagrams(socket: UdpSocket, bounds: Bounds, taker: Arc<dyn Take>) {
    Listener::new(bounds, taker).datagrams(socket).await;
}

/// Accepts connections until the future is dropped.
pub async fn connections(
    listener: TcpListener,
    acceptor: Option<TlsAcceptor>,
    bounds: Bounds,
    taker: Arc<dyn Take>,
) {
    Listener::new(bounds, taker).connections(listener, acceptor).await;
}

/// Why a socket is no longer read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stopped {
    Drained,
    /// The sender was still sending at the deadline.
    Busy,
}

/// Tracks the shutdown of one socket.
struct Shutdown {
    stop: Option<watch::Receiver<bool>>,
    deadline: Option<Instant>,
}

impl Shutdown {
    /// Waits for `input`. After the stop signal it waits only briefly, so that buffered input is still read.
    async fn read<T>(&mut self, input: impl Future<Output = T>) -> Result<T, Stopped> {
        let Some(stop) = &mut self.stop else { return Ok(input.await) };
        tokio::pin!(input);
        if self.deadline.is_none() {
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => {}
                input = &mut input => return Ok(input),
            }
        }
        if Instant::now() > *self.deadline.get_or_insert_with(|| Instant::now() + DRAIN_MAX) {
            return Err(Stopped::Busy);
        }
        timeout(DRAIN_SILENCE, input).await.map_err(|_| Stopped::Drained)
    }
}

/// Reports the messages that a task holds when it is cancelled.
struct InFlight<'l> {
    taker: &'l dyn Take,
    source: &'l str,
    count: usize,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if self.count > 0 {
            self.taker.report(&SHUTDOWN, self.source, self.count as u64, &"");
        }
    }
}

#[cfg(test)]
mod tests;
