//! Fits the size, the timeout and the pace of requests to a network link.
//!
//! A sender cannot watch a request cross the link, because socket buffers and relays accept it at once. It only learns how
//! long each request took. Requests therefore start small, grow while they are quick, and shrink when they fail. A slow
//! success does not shrink them, because smaller requests would not help a slow server.

use std::time::Duration;

use tokio::time::Instant;

/// How long a request should take. A shorter one wastes more of a link on round trips, and a longer one loses more when it fails.
const TARGET: Duration = Duration::from_secs(8);
/// The size of the first request, which takes [`TARGET`] at 32 kbit/s.
const FIRST_BYTES: usize = 32_000;
/// Smaller requests would consist mostly of headers.
const BYTES_MIN: usize = 1000;
/// The factors by which one request can raise and lower the size.
const GROWTH_MAX: f64 = 8.0;
const SHRINKAGE: usize = 4;
/// A request may take this multiple of its expected time.
const PATIENCE: f64 = 3.0;
/// The longest time that is allowed for sending one request.
const TRANSFER_MAX: Duration = Duration::from_secs(3600);
/// The approximate size of a request's headers, which count toward the cap.
const HEADER_BYTES: usize = 400;

/// What a sender has learned about its link. All sizes are those of compressed bodies.
#[derive(Debug)]
pub struct Link {
    /// The number of bytes that are expected to cross the link within [`TARGET`].
    bytes: usize,
    /// The maximum average rate, in bytes per second.
    cap: Option<u64>,
    /// When the cap allows the next request.
    free: Option<Instant>,
}

impl Link {
    /// A link of unknown speed, of which at most `cap` bytes per second may be used.
    pub fn new(cap: Option<u64>) -> Link {
        Link { bytes: FIRST_BYTES, cap: cap.filter(|cap| *cap > 0), free: None }
    }

    /// The size that the next request should not exceed.
    pub fn request_bytes(&self) -> usize {
        let Some(cap) = self.cap else { return self.bytes };
        let burst = usize::try_from(cap).unwrap_or(usize::MAX).saturating_mul(2);

        self.bytes.min(burst.max(4 * BYTES_MIN))
    }

    /// The timeout of a request: `base` for the server, and the time that its bytes may need.
    pub fn timeout(&self, base: Duration, bytes: usize) -> Duration {
        let seconds = PATIENCE * TARGET.as_secs_f64() * bytes as f64 / self.bytes as f64;

        base.saturating_add(Duration::from_secs_f64(seconds.min(TRANSFER_MAX.as_secs_f64())))
    }

    /// Charges a request to the cap, and returns when it may start.
    pub fn reserve(&mut self, bytes: usize, now: Instant) -> Instant {
        let Some(cap) = self.cap else { return now };
        let start = self.free.map_or(now, |free| free.max(now));

        self.free = Some(start + Duration::from_secs_f64((bytes + HEADER_BYTES) as f64 / cap as f64));
        start
    }

    /// Records that a request reached the server and got a response.
    pub fn handle_success(&mut self, bytes: usize, elapsed: Duration) {
        let growth = TARGET.div_duration_f64(elapsed).min(GROWTH_MAX);
        // A server that always needs about that long must not keep the requests small.
        let growth = if elapsed < 2 * TARGET { growth.max(1.2) } else { growth };

        self.bytes = self.bytes.max((bytes as f64 * growth) as usize);
    }

    /// Records a failure that the size of the request may have caused.
    pub fn handle_failure(&mut self, bytes: usize) {
        self.bytes = (self.bytes.min(bytes) / SHRINKAGE).max(BYTES_MIN);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::Link;

    const BASE: Duration = Duration::from_secs(10);

    /// Sends a backlog in requests of at least `smallest` bytes, and returns the share of the link that it used.
    fn used_share(link: &mut Link, rate: f64, total: usize, smallest: usize) -> f64 {
        let mut sent = 0;
        let mut time = Duration::ZERO;
        for _ in 0..10_000 {
            let bytes = link.request_bytes().clamp(smallest, 300_000);
            let needed = Duration::from_secs_f64(0.8 + bytes as f64 / rate);
            let allowed = link.timeout(BASE, bytes);

            time += needed.min(allowed);
            if needed > allowed {
                link.handle_failure(bytes);
                continue;
            }
            link.handle_success(bytes, needed);
            sent += bytes;
            if sent >= total {
                break;
            }
        }
        sent as f64 / rate / time.as_secs_f64()
    }

    #[test]
    fn a_backlog_fills_a_thin_link_even_if_the_link_was_fast_before() {
        for rate in [300.0, 1000.0, 4000.0, 32_000.0] {
            let mut link = Link::new(None);
            assert!(used_share(&mut link, rate, 3_000_000, 1) > 0.85, "{rate}");

            used_share(&mut link, 1e8, 3_000_000, 1);
            assert!(link.request_bytes() >= 300_000);
            assert!(used_share(&mut link, rate, 3_000_000, 1) > 0.85, "{rate}");
        }
    }

    #[test]
    fn a_line_that_cannot_be_split_gets_the_time_that_it_needs() {
        assert!(used_share(&mut Link::new(None), 300.0, 2_000_000, 200_000) > 0.5);
    }

    #[test]
    fn the_cap_spaces_requests_and_saves_nothing_up() {
        let mut link = Link::new(Some(5000));
        let now = Instant::now();
        let later = now + Duration::from_secs(3600);

        assert_eq!(link.request_bytes(), 10_000);
        assert_eq!([now; 2].map(|now| link.reserve(9600, now)), [now, now + Duration::from_secs(2)]);
        assert_eq!([later; 2].map(|now| link.reserve(4600, now)), [later, later + Duration::from_secs(1)]);
    }
}
