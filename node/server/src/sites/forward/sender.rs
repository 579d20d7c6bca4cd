//! Sends requests to the hub, one at a time: limits their rate, adapts the size of batches to the link, and backs off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::runtime::exec::{Exec, Lane};
use grapevine_cluster::rpc::message::decode;
use grapevine_querier::response::error::QueryError;
use grapevine_storage::backoff;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::message::{Operation, Request, Response, RestoreId};
use super::status::Reporter;
use crate::sites::link::{Link, LinkError, Service};

/// The weight of a batch on a slow link. It compresses well, and takes about three seconds at 64 kbit/s.
const BATCH_BYTES_USUAL: usize = 192 << 10;
/// Each failure halves the batches, down to this weight.
const BATCH_BYTES_MIN: usize = 384;
/// Batches grow to this weight on a fast link, where round trips limit the throughput.
const BATCH_BYTES_FAST: usize = 1536 << 10;
/// Batches grow while they take less than this, and shrink if they take three times as long.
const BATCH_TIME: Duration = Duration::from_secs(3);
/// How long a transfer waits for a new link. After that, it has to find its place again by comparing digests.
const RECONNECT_WAIT: Duration = Duration::from_secs(60);
/// How long the hub may take to process a request. The link detects a dead hub much earlier.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(900);
/// A request also gets the time that its transfer takes at this rate, because a large line cannot be split.
const LINK_BYTES_PER_SECOND_MIN: u64 = 128;
const BACKOFF_FIRST: Duration = Duration::from_secs(2);
/// The longest wait after the hub has refused the lines of a tenant.
const BACKOFF_MAX: Duration = Duration::from_secs(120);

/// Why a day was not forwarded.
#[derive(Debug)]
pub(super) enum Failure {
    /// There is no link, or the hub refuses the tenant's lines. [`Sender::is_ready`] says when to retry.
    Unavailable,
    /// The failure concerns only this day.
    Day(String),
}

impl From<QueryError> for Failure {
    fn from(error: QueryError) -> Self {
        Failure::Day(error.to_string())
    }
}

impl Failure {
    pub(super) fn invalid_response() -> Self {
        Failure::Day("the hub sent an invalid response".to_owned())
    }
}

/// A wait that doubles with each failure.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    failures: u32,
    until: Option<Instant>,
}

impl Backoff {
    pub(super) fn on_failure(&mut self, longest: Duration) {
        self.until = Some(Instant::now() + backoff::delay(BACKOFF_FIRST, longest, self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn is_over(&self) -> bool {
        self.until.is_none_or(|until| Instant::now() >= until)
    }
}

/// The client of the hub's receiver.
#[derive(Debug)]
pub(super) struct Sender {
    exec: Exec,
    link: watch::Receiver<Option<Link>>,
    /// The link on which the hub was last asked whether it has been restored.
    checked_link: Option<Link>,
    reporter: Arc<Reporter>,
    /// In bytes per second, or 0 for no limit.
    rate: u64,
    sent_at: Instant,
    batch_bytes: usize,
    /// The hub's tenants whose lines it has refused since it last stored some.
    refused: BTreeMap<String, Backoff>,
}

impl Sender {
    pub(super) fn new(
        exec: Exec,
        link: watch::Receiver<Option<Link>>,
        reporter: Arc<Reporter>,
        rate: u64,
    ) -> Self {
        Sender {
            exec,
            link,
            checked_link: None,
            reporter,
            rate,
            sent_at: Instant::now(),
            batch_bytes: BATCH_BYTES_USUAL,
            refused: BTreeMap::new(),
        }
    }

    /// Whether requests for a tenant of the hub can be sent now.
    pub(super) fn is_ready(&self, tenant: &str) -> bool {
        is_open(&self.link.borrow()) && self.refused.get(tenant).is_none_or(Backoff::is_over)
    }

    /// Asks the hub for its last restore, once on each link.
    pub(super) async fn poll_restore(&mut self) -> RestoreId {
        let link = self.link.borrow().clone().filter(|link| Some(link) != self.checked_link.as_ref())?;
        let response =
            timeout(REQUEST_TIMEOUT, link.request(Service::Forward, Bytes::new(), None)).await.ok()?.ok()?;
        self.checked_link = Some(link);
        decode(&response).ok()?
    }

    /// The weight that the next batch should have.
    pub(super) fn batch_bytes(&self) -> usize {
        self.batch_bytes
    }

    /// Adapts the size of batches after one was stored.
    pub(super) fn on_stored(&mut self, was_full: bool, took: Duration) {
        if self.batch_bytes < BATCH_BYTES_USUAL || was_full && took < BATCH_TIME {
            self.batch_bytes = BATCH_BYTES_FAST.min(2 * self.batch_bytes);
        } else if took > 3 * BATCH_TIME {
            self.batch_bytes = BATCH_BYTES_USUAL.max(self.batch_bytes / 2);
        }
    }

    /// Sends the operation that `build` returns. Returns `None` if the link broke, and the call should be repeated.
    pub(super) async fn call(
        &mut self,
        tenant: &str,
        day: i32,
        build: impl FnOnce() -> Operation + Send + 'static,
    ) -> Result<Option<Response>, Failure> {
        let name = tenant.to_owned();
        let body = self
            .exec
            .run(Lane::Scan, move || Request { tenant: name, day, operation: build() }.compress())
            .await;
        if self.rate > 0 {
            sleep_until(self.sent_at + Duration::from_secs_f64(body.len() as f64 / self.rate as f64)).await;
        }
        let link = self.open_link().await.ok_or(Failure::Unavailable)?;
        self.sent_at = Instant::now();
        self.reporter.metrics.forward_bytes.inc_by(body.len() as u64);

        let allowed = REQUEST_TIMEOUT + Duration::from_secs(body.len() as u64 / LINK_BYTES_PER_SECOND_MIN);
        let refusal = match timeout(allowed, link.request(Service::Forward, body, None)).await {
            Ok(Ok(response)) => return self.on_response(tenant, &response).map(Some),
            Ok(Err(LinkError::Closed(_))) if link.is_closed() => None,
            Ok(Err(error)) => Some(error.to_string()),
            Err(_) => Some("the request timed out".to_owned()),
        };
        self.batch_bytes = BATCH_BYTES_MIN.max(BATCH_BYTES_USUAL.min(self.batch_bytes / 2));
        let Some(refusal) = refusal else { return Ok(None) };
        self.refused.entry(tenant.to_owned()).or_default().on_failure(BACKOFF_MAX);
        self.reporter
            .on_refusal(Some(format!("the hub does not accept lines of tenant `{tenant}`: {refusal:.300}")));
        Err(Failure::Unavailable)
    }

    async fn open_link(&mut self) -> Option<Link> {
        timeout(RECONNECT_WAIT, self.link.wait_for(is_open)).await.ok()?.ok()?.clone()
    }

    fn on_response(&mut self, tenant: &str, body: &[u8]) -> Result<Response, Failure> {
        let response: Response = decode(body).map_err(|_| Failure::invalid_response())?;
        match &response {
            Response::Postponed(reason) => {
                return Err(Failure::Day(format!("the hub postponed them: {reason:.300}")));
            }
            Response::Stored(_) => self.refused.retain(|refused, _| refused != tenant),
            Response::Compared(_) => {}
        }
        if self.refused.is_empty() {
            self.reporter.on_refusal(None);
        }
        Ok(response)
    }
}

fn is_open(link: &Option<Link>) -> bool {
    link.as_ref().is_some_and(|link| !link.is_closed())
}
