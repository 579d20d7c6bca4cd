//! Limits the bytes in flight to about what the path delivers in a round trip.
//!
//! Bytes in the buffers of the kernel, a proxy or a modem can be neither overtaken nor cancelled, and on a slow link
//! these buffers hold minutes of data. Socket options reach only the first of them, so the peer acknowledges fragments
//! end to end. The window is the number of bytes acknowledged during the last round trip plus [`QUEUE_DELAY`]. It grows
//! while the path has spare capacity, and stops growing when the queue on the path is that long.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::sites::link::frame::ProtocolError;
use crate::sites::link::limits::FRAGMENT_BYTES;

/// The receiver sends an acknowledgement as soon as this many bytes are unacknowledged.
pub(super) const ACK_BYTES: usize = FRAGMENT_BYTES;

/// The queueing delay to aim for. A higher value reaches full speed sooner, and delays queries for longer.
const QUEUE_DELAY: Duration = Duration::from_millis(200);

/// The smallest window. It keeps one fragment in transit while another is being acknowledged.
const WINDOW_BYTES_MIN: usize = 2 * ACK_BYTES;

/// How far interactive calls may exceed the window. A result of this size waits for no acknowledgement.
const INTERACTIVE_BYTES: usize = 16 << 10;

/// The number of intervals in which recent acknowledgements are counted.
const INTERVALS: u32 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    Interactive,
    Background,
}

#[derive(Debug)]
pub(super) struct SendWindow {
    in_flight: usize,
    /// The round-trip time plus [`QUEUE_DELAY`].
    period: Duration,
    /// When the fragment that measures the round trip was sent.
    sample_start: Option<Instant>,
    /// The start of each recent interval, and the bytes that were acknowledged in it.
    acknowledged: VecDeque<(Instant, usize)>,
}

impl SendWindow {
    pub(super) fn new() -> Self {
        let period = Duration::from_secs(1);
        SendWindow { in_flight: 0, period, sample_start: None, acknowledged: VecDeque::new() }
    }

    /// Whether another fragment may be sent.
    pub(super) fn is_open(&self, now: Instant, priority: Priority) -> bool {
        let recent = self.acknowledged.iter().filter(|(start, _)| now - *start <= self.period);
        let window = recent.map(|(_, bytes)| bytes).sum::<usize>().max(WINDOW_BYTES_MIN);
        match priority {
            Priority::Interactive => self.in_flight < window + INTERACTIVE_BYTES,
            Priority::Background => self.in_flight < window,
        }
    }

    pub(super) fn handle_sent(&mut self, now: Instant, bytes: usize) {
        // Such a fragment has no queue ahead of it, and is acknowledged at once.
        if self.in_flight < ACK_BYTES && self.in_flight + bytes >= ACK_BYTES {
            self.sample_start = Some(now);
        }
        self.in_flight += bytes;
    }

    pub(super) fn handle_ack(&mut self, now: Instant, bytes: usize) -> Result<(), ProtocolError> {
        self.in_flight =
            self.in_flight.checked_sub(bytes).ok_or(ProtocolError("acknowledgement of unsent data"))?;
        // A smaller acknowledgement responds to a ping.
        if let Some(start) = self.sample_start.take_if(|_| bytes >= ACK_BYTES) {
            // The period rises gradually, because a retransmission may have delayed this sample.
            self.period = (now - start + QUEUE_DELAY).min(self.period * 3 / 2);
        }
        self.acknowledged.retain(|(start, _)| now - *start <= self.period);
        match self.acknowledged.back_mut() {
            Some((start, total)) if now - *start < self.period / INTERVALS => *total += bytes,
            _ => self.acknowledged.push_back((now, bytes)),
        }
        Ok(())
    }
}
