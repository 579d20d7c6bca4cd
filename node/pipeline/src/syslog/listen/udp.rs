//! Receives datagrams, and reports those that the kernel dropped.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use socket2::SockRef;
use tokio::net::UdpSocket;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;

use super::{ERROR_PAUSE, InFlight, Listener, SHUTDOWN, SOCKET_ERROR, Stopped, Transport};
use crate::loss::{Effect, Loss};
use crate::syslog::frame::Frame;

const DATAGRAM_BYTES_MAX: usize = 64 << 10;
/// Limits of the queue between the socket and processing. While it is full, datagrams wait in the kernel's buffer.
const QUEUE_FRAMES_MAX: usize = 8000;
const QUEUE_BYTES_MAX: usize = 4 << 20;
/// The kernel buffer that is requested. Linux grants at most `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// Maximum number of frames that are processed at once.
const BATCH_FRAMES_MAX: usize = 1000;
/// How often the kernel's count of dropped datagrams is read.
const DROPS_INTERVAL: Duration = Duration::from_secs(2);

const KERNEL_DROPS: Loss = Loss {
    effect: Effect::Dropped,
    reason: "receive_buffer_full",
    message: "the kernel dropped datagrams because they arrived faster than they were processed; use TCP, \
              or raise net.core.rmem_max",
};

/// Reports the frames that are still queued when the listener is cancelled.
struct Queued<'l> {
    report: InFlight<'l>,
    count: AtomicUsize,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.report.count = *self.count.get_mut();
    }
}

impl Listener {
    /// Receives datagrams.
    pub async fn datagrams(self, socket: UdpSocket) {
        if let Err(error) = SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES) {
            tracing::debug!(target: "grapevine_agent::syslog", %error, "failed to enlarge the UDP receive buffer");
        }
        let local = socket.local_addr().map(|address| format!("udp://{address}")).unwrap_or_default();
        let report = InFlight { taker: &*self.taker, source: &local, count: 0 };
        let queued = Queued { report, count: AtomicUsize::new(0) };
        let (queue, mut waiting) = mpsc::channel::<(IpAddr, Frame)>(QUEUE_FRAMES_MAX);
        let (room, last_sender) = (Semaphore::new(QUEUE_BYTES_MAX), Mutex::new(None));
        let receive = async {
            let (queue, mut shutdown, mut buffer) = (queue, self.shutdown(), vec![0; DATAGRAM_BYTES_MAX]);
            loop {
                let (length, sender) = match shutdown.read(socket.recv_from(&mut buffer)).await {
                    Ok(Ok((length, address))) => (length, address.ip().to_canonical()),
                    Ok(Err(error)) => {
                        self.taker.report(&SOCKET_ERROR, &local, 1, &error);
                        sleep(ERROR_PAUSE).await;
                        continue;
                    }
                    Err(Stopped::Busy) => {
                        return self.taker.report(&SHUTDOWN, &local, 1, &"datagrams were still arriving");
                    }
                    Err(Stopped::Drained) => return,
                };
                *last_sender.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
                let frames = match self.framing.of_datagram(&buffer[..length], self.bounds.message_bytes) {
                    Ok(frames) => frames,
                    Err(foreign) => {
                        self.report_foreign(foreign, sender);
                        continue;
                    }
                };
                queued.count.fetch_add(frames.len(), Ordering::Relaxed);
                for frame in frames {
                    let Ok(permit) = room.acquire_many(frame.bytes.len() as u32).await else { return };
                    permit.forget();
                    if queue.send((sender, frame)).await.is_err() {
                        return;
                    }
                }
            }
        };
        let process = async {
            let mut batch = Vec::new();
            while waiting.recv_many(&mut batch, BATCH_FRAMES_MAX).await > 0 {
                let (count, bytes) = (batch.len(), batch.iter().map(|(_, frame)| frame.bytes.len()).sum());
                self.taker.take(std::mem::take(&mut batch), Transport::Udp).await;
                queued.count.fetch_sub(count, Ordering::Relaxed);
                room.add_permits(bytes);
            }
        };
        let work = async { tokio::join!(receive, process) };
        let reported = AtomicUsize::new(0);
        let report_drops = || async {
            let Some(total) = kernel_drops(&socket).await else { return };
            let new = total.saturating_sub(reported.swap(total, Ordering::Relaxed));
            if new > 0 {
                let last = *last_sender.lock().unwrap_or_else(PoisonError::into_inner);
                let detail = last.map(|sender: IpAddr| format!("the most recent sender is {sender}"));
                self.taker.report(&KERNEL_DROPS, &local, new as u64, &detail.unwrap_or_default());
            }
        };
        let watch = async {
            loop {
                sleep(DROPS_INTERVAL).await;
                report_drops().await;
            }
        };
        tokio::select! {
            _ = work => report_drops().await,
            () = watch => {}
        }
    }
}

/// The number of datagrams that the kernel has dropped for this socket. Only Linux provides it.
async fn kernel_drops(socket: &UdpSocket) -> Option<usize> {
    let inode = rustix::fs::fstat(socket).ok()?.st_ino.to_string();
    let path = if socket.local_addr().ok()?.is_ipv4() { "/proc/net/udp" } else { "/proc/net/udp6" };
    let read = move || {
        let table = std::fs::read_to_string(path).ok()?;
        let row = table.lines().find(|row| row.split_ascii_whitespace().nth(9) == Some(inode.as_str()))?;
        row.split_ascii_whitespace().nth(12)?.parse().ok()
    };
    tokio::task::spawn_blocking(read).await.ok()?
}
