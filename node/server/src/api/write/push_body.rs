//! Reads the body of a push within the memory limit, however slowly it arrives.
//!
//! The memory for bodies has two halves. In the first, a body pays only for the bytes that have arrived, so slow senders do not
//! delay others. Incomplete bodies can fill that half, and would deadlock if they waited for more of it. A body that finds it
//! full therefore waits to reserve its whole size in the second half. Others may be waiting for that memory, so the body must
//! then arrive at a minimum rate until the first half has room again.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use grapevine_ingest::push::body::content::PACKED_BYTES_MAX;
use grapevine_ingest::push::error::{ErrorCode, PushError};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::codec::body::{BodyReader, read_deadline};
use crate::api::codec::error::ApiError;
use crate::api::transport::stopping::Stopping;
use crate::distributor::Distributor;

/// The assumed size of a body without `Content-Length`.
const UNDECLARED_BYTES: usize = 4 << 20;
/// The longest pause in a body. TCP waits up to two minutes between retransmissions.
const IDLE_TIMEOUT: Duration = Duration::from_secs(150);
/// How long an incomplete body may delay a shutdown.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(20);

/// Reads a body. Hold the permit for as long as the body.
pub(super) async fn read(
    distributor: &Distributor,
    request: Request,
) -> Result<(Bytes, OwnedSemaphorePermit), PushError> {
    let stopping = request.extensions().get::<Stopping>().cloned();
    let stopped = async {
        Stopping::wait(stopping).await;
        sleep(SHUTDOWN_WAIT).await;
    };

    tokio::select! {
        biased;
        body = read_parts(distributor, request) => body,
        () = stopped => Err(PushError::new(ErrorCode::TooSlow, "the node is shutting down; send the request again")),
    }
}

async fn read_parts(
    distributor: &Distributor,
    request: Request,
) -> Result<(Bytes, OwnedSemaphorePermit), PushError> {
    let most = PACKED_BYTES_MAX.min(distributor.push_bytes_max());
    let mut body = BodyReader::new(request, most).map_err(to_push_error)?;
    let declared = body.declared();
    let mut memory = Memory::acquire(distributor, declared).await;

    loop {
        let deadline = memory.deadline(body.received());
        let read = timeout_at(deadline, body.read_part()).await;
        let has_part = read.map_err(|_| memory.timeout_error())?.map_err(to_push_error)?;
        if !has_part {
            return Ok((body.finish(), memory.permit));
        }

        memory.grow(distributor, declared, body.received()).await;
    }
}

/// The memory of one body.
struct Memory {
    permit: OwnedSemaphorePermit,
    /// If the permit covers the whole body: when it was granted, and how many bytes had arrived by then.
    reservation: Option<(Instant, usize)>,
}

impl Memory {
    async fn acquire(distributor: &Distributor, declared: Option<usize>) -> Memory {
        // Asking for one byte leaves the body unread while the memory is full.
        match distributor.try_admit_received(None, 1) {
            Some(permit) => Memory { permit, reservation: None },
            None => Memory::reserve(distributor, declared, 0).await,
        }
    }

    async fn reserve(distributor: &Distributor, declared: Option<usize>, received: usize) -> Memory {
        let whole = declared.unwrap_or(received + UNDECLARED_BYTES);
        let permit = distributor.admit_body(whole).await;

        Memory { permit, reservation: Some((Instant::now(), received)) }
    }

    /// Covers the bytes that have arrived.
    async fn grow(&mut self, distributor: &Distributor, declared: Option<usize>, received: usize) {
        if self.reservation.is_none() {
            match distributor.try_admit_received(Some(&self.permit), received) {
                Some(more) => self.permit.merge(more),
                None => *self = Memory::reserve(distributor, declared, received).await,
            }
        } else if let Some(permit) = distributor.try_admit_received(None, received) {
            *self = Memory { permit, reservation: None };
        }
    }

    /// When the next part must have arrived.
    fn deadline(&self, received: usize) -> Instant {
        let idle = Instant::now() + IDLE_TIMEOUT;

        self.reservation.map_or(idle, |(since, before)| idle.min(since + read_deadline(received - before)))
    }

    fn timeout_error(&self) -> PushError {
        let cause = match self.reservation {
            Some(_) => "other pushes need its memory; retry, or raise `head.inflight_size_max`".to_owned(),
            None => format!("no data was received for {} s", IDLE_TIMEOUT.as_secs()),
        };

        PushError::new(ErrorCode::TooSlow, format!("the request body arrived too slowly: {cause}"))
    }
}

fn to_push_error(error: ApiError) -> PushError {
    let code =
        if error.status == StatusCode::PAYLOAD_TOO_LARGE { ErrorCode::TooLarge } else { ErrorCode::Invalid };

    PushError::new(code, error.message)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::body::Body;
    use futures_util::future::join_all;
    use futures_util::{StreamExt, stream};

    use super::{Duration, ErrorCode, IDLE_TIMEOUT, Request, Stopping, read, sleep};
    use crate::testbed::Testbed;

    const SECOND: Duration = Duration::from_secs(1);

    async fn node() -> Testbed {
        let bed = Testbed::new(0, &[("head.inflight_size_max", "1MB")]).await;
        tokio::time::pause();
        bed
    }

    /// A request whose body has a pause before each KiB.
    fn request(kib: usize, pause: Duration) -> Request {
        let parts = stream::iter(0..kib).then(move |_| async move {
            sleep(pause).await;
            Ok::<_, Infallible>(vec![b'x'; 1024])
        });

        Request::builder().header("content-length", kib << 10).body(Body::from_stream(parts)).unwrap()
    }

    async fn kib_read(bed: &Testbed, request: Request) -> Result<usize, ErrorCode> {
        read(&bed.node.distributor, request)
            .await
            .map(|(body, _)| body.len() >> 10)
            .map_err(|error| error.code)
    }

    #[tokio::test]
    async fn a_body_is_read_for_as_long_as_it_makes_progress() {
        let bed = node().await;

        assert_eq!(kib_read(&bed, request(5, IDLE_TIMEOUT / 2)).await, Ok(5));
        assert_eq!(kib_read(&bed, request(5, IDLE_TIMEOUT * 2)).await, Err(ErrorCode::TooSlow));
    }

    #[tokio::test]
    async fn slow_bodies_do_not_delay_another_push() {
        let bed = node().await;
        let slow = join_all((0..10).map(|_| kib_read(&bed, request(500, SECOND))));

        tokio::select! {
            biased;
            _ = slow => panic!("the slow bodies ended first"),
            fast = kib_read(&bed, request(100, SECOND / 100)) => assert_eq!(fast, Ok(100)),
        }
    }

    #[tokio::test]
    async fn bodies_that_exceed_the_memory_together_take_turns() {
        let bed = node().await;
        let sizes = [400, 400, 2000, 400, 400];

        let results = join_all(sizes.map(|kib| kib_read(&bed, request(kib, SECOND / 100)))).await;
        assert_eq!(results, sizes.map(Ok));
    }

    #[tokio::test]
    async fn a_slow_body_is_cut_off_only_if_the_memory_stays_full() {
        let bed = node().await;
        let full = bed.node.distributor.try_admit_received(None, 512 << 10).unwrap();
        assert_eq!(kib_read(&bed, request(60, SECOND)).await, Err(ErrorCode::TooSlow));

        tokio::spawn(async move {
            sleep(10 * SECOND).await;
            drop(full);
        });
        assert_eq!(kib_read(&bed, request(60, SECOND)).await, Ok(60));
    }

    #[tokio::test]
    async fn a_shutdown_waits_only_for_bodies_that_end_soon() {
        let bed = node().await;

        for (kib, expected) in [(5, Ok(5)), (60, Err(ErrorCode::TooSlow))] {
            let mut request = request(kib, SECOND);
            request.extensions_mut().insert(Stopping::already());
            assert_eq!(kib_read(&bed, request).await, expected);
        }
    }
}
