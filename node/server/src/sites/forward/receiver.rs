//! The hub's side of forwarding. It stores a site's lines and compares digests with them.
//!
//! Requests are untrusted. The details of a failure go to the hub's log, because they may describe other data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use grapevine_base::config::limits::TenantLimits;
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_cluster::rpc::message::{compressed, encode};
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use grapevine_ingest::push::error::{ErrorCode, PushError};
use grapevine_ingest::push::formats::lines::StreamLines;
use grapevine_ingest::tenant::{TENANT_BYTES_MAX, check_name};
use grapevine_querier::export::request::{Lines, Selection};
use grapevine_querier::export::revisions::RevisionSubquery;
use grapevine_querier::export::summaries::SummarySubquery;
use grapevine_querier::export::window::Window;
use grapevine_querier::view::labels::of_copy;
use grapevine_querier::{Querier, QueryContext};
use grapevine_storage::durable;
use grapevine_storage::index::Day;
use grapevine_storage::stream::Labels;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::batch::Batch;
use super::message::{Comparison, DIGESTS_MAX, Operation, Request, Response, RestoreId, Verdict, parts};
use crate::backup::status::RESTORE_ID_FILE;
use crate::distributor::Distributor;

/// The number of requests that are decompressed and stored at once. The others wait in their compressed form.
const DECODED_MAX: usize = 8;
/// The number of comparisons that read the store at once. Each uses one core.
const COMPARISONS_MAX: usize = 2;
/// A site sends one request at a time, but one from a broken link may still be running.
const REQUESTS_PER_SITE_MAX: usize = 2;
/// The waits between attempts to store a batch that exceeds a limit. Waiting here saves transferring it again.
const RETRY_WAITS_MS: [u64; 4] = [500, 1000, 2000, 4000];
/// Lines from this many days ago until tomorrow are always accepted.
const USUAL_DAYS: i32 = 1100;
/// Sites can add other days, such as those of a wrong clock, until the hub has this many. Each day has its own index.
pub(super) const UNUSUAL_DAYS_MAX: usize = 64;

/// Serves the forwarding requests of all sites.
#[derive(Debug)]
pub(crate) struct Receiver {
    env: Env,
    distributor: Arc<Distributor>,
    querier: Arc<Querier>,
    limits: Arc<TenantLimits>,
    decoded: Semaphore,
    comparisons: Semaphore,
    /// The sites that have requests running.
    sites: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

impl Receiver {
    pub(crate) fn new(
        env: Env,
        distributor: Arc<Distributor>,
        querier: Arc<Querier>,
        limits: Arc<TenantLimits>,
    ) -> Self {
        let (decoded, comparisons) = (Semaphore::new(DECODED_MAX), Semaphore::new(COMPARISONS_MAX));
        Receiver { env, distributor, querier, limits, decoded, comparisons, sites: Mutex::default() }
    }

    /// Serves one request of an authenticated site. `may_write` says whether the site was invited to a tenant.
    pub(crate) async fn serve(
        &self,
        site: &str,
        may_write: &(dyn Fn(&str) -> bool + Sync),
        body: Bytes,
    ) -> Result<Bytes, Refusal> {
        let _running = self.admit(site)?;
        if body.is_empty() {
            return Ok(encode(&self.restore_id().await)?);
        }
        let mut waits = RETRY_WAITS_MS.into_iter();
        loop {
            match (Box::pin(self.attempt(site, may_write, body.clone())).await?, waits.next()) {
                (Ok(response), _) => return Ok(compressed(encode(&response)?)),
                (Err(error), Some(wait)) if error.code == ErrorCode::RateLimited => {
                    tokio::time::sleep(Duration::from_millis(wait)).await
                }
                (Err(error), _) => return Err(refusal(site, &error)),
            }
        }
    }

    async fn restore_id(&self) -> RestoreId {
        let path = self.env.data_dir.join(RESTORE_ID_FILE);
        let bytes = self.env.exec.run(Lane::Disk, move || durable::read(&path, 8)).await.ok()??;
        Some(u64::from_le_bytes(bytes.try_into().ok()?))
    }

    fn admit(&self, site: &str) -> Result<OwnedSemaphorePermit, Refusal> {
        let mut sites = lock(&self.sites);
        sites.retain(|_, requests| Arc::strong_count(requests) > 1);
        let requests =
            sites.entry(site.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(REQUESTS_PER_SITE_MAX)));
        requests
            .clone()
            .try_acquire_owned()
            .map_err(|_| Refusal::new(RefusalCode::Busy, "earlier requests of this site are still running"))
    }

    /// The outer error means that the request is invalid, and the inner one that its lines could not be stored.
    async fn attempt(
        &self,
        site: &str,
        may_write: &(dyn Fn(&str) -> bool + Sync),
        body: Bytes,
    ) -> Result<Result<Response, PushError>, Refusal> {
        let decoded = self.decoded.acquire().await;
        let Request { tenant, day, operation } =
            self.env.exec.run(Lane::Decode, move || Request::decompress(&body)).await?;
        check_name(&tenant).map_err(|_| invalid("invalid tenant name"))?;
        if !may_write(&tenant) {
            return Err(invalid(&format!("the site was not invited to tenant `{tenant}`")));
        }
        let context = QueryContext::of(&self.limits, &[tenant.as_str().into()]);
        let is_expired = self.distributor.is_day_expired(&tenant, Day(day));
        if !is_expired && !self.accepts_day(&context, day).await {
            return Ok(Ok(Response::Postponed(
                "it accepts no more days that far from the current date; check both clocks".to_owned(),
            )));
        }
        match operation {
            Operation::Compare(comparison) => {
                let (selection, digests) =
                    validate(site, day, comparison).ok_or_else(|| invalid("invalid comparison"))?;
                drop(decoded);
                Ok(Ok(match is_expired {
                    true => Response::Compared(vec![Verdict::Expired; digests.len()]),
                    false => self.compare(site, &context, selection, digests).await,
                }))
            }
            Operation::Store(batch) => {
                let site = site.to_owned();
                let streams = self.env.exec.run(Lane::Decode, move || copies(&site, Day(day), &batch)).await;
                let stored = self
                    .distributor
                    .store_forwarded(&tenant, streams.ok_or_else(|| invalid("invalid batch"))?)
                    .await;
                Ok(stored.map(|rejected| {
                    Response::Stored(
                        rejected.into_iter().map(|(reason, lines)| (reason.to_owned(), lines)).collect(),
                    )
                }))
            }
        }
    }

    async fn accepts_day(&self, context: &QueryContext, day: i32) -> bool {
        let today = Day::of(self.env.clock.now()).0;
        let usual = today - USUAL_DAYS..=today + 1;
        if usual.contains(&day) {
            return true;
        }
        let Ok((stored, _)) = self.querier.export(context, &RevisionSubquery).await else { return false };
        let unusual: BTreeSet<i32> =
            stored.into_keys().map(|(day, _)| day).filter(|day| !usual.contains(day)).collect();
        unusual.len() < UNUSUAL_DAYS_MAX || unusual.contains(&day)
    }

    async fn compare(
        &self,
        site: &str,
        context: &QueryContext,
        selection: Selection,
        digests: Vec<u64>,
    ) -> Response {
        let _reading = self.comparisons.acquire().await;
        let subquery = SummarySubquery(selection);
        // A partial result is safe, because it only makes the site send lines again.
        let copies = match self.querier.export(context, &subquery).await {
            Ok((copies, _)) => copies,
            Err(error) => {
                tracing::warn!(site, %error, "failed to read the forwarded lines of a site; the site will retry");
                return Response::Postponed("it failed to read its copies; see its log".to_owned());
            }
        };
        let verdict = |(window, digest): (&Window, u64)| match copies.get(&window.start()) {
            None => Verdict::Empty,
            Some(summary) if summary.stored.xor == digest => Verdict::Equal,
            Some(_) => Verdict::Different,
        };
        Response::Compared(subquery.0.windows.iter().zip(digests).map(verdict).collect())
    }
}

/// The copies that a comparison concerns, and the digest for each window.
fn validate(site: &str, day: i32, comparison: Comparison) -> Option<(Selection, Vec<u64>)> {
    let Comparison { tenant_at_site, windows, digests } = comparison;
    let windows: Vec<Window> = parts(&windows).take(DIGESTS_MAX).collect();
    let is_valid = windows.len() == digests.len()
        && tenant_at_site.len() <= TENANT_BYTES_MAX
        && windows.iter().flat_map(|window| [window.start(), window.end()]).is_sorted();
    is_valid.then(|| {
        (Selection { lines: Lines::Copies { site: site.to_owned(), tenant_at_site }, day, windows }, digests)
    })
}

/// The lines of a batch, under the labels with which the hub stores them.
fn copies(site: &str, day: Day, batch: &Batch) -> Option<Vec<StreamLines>> {
    let mut streams = batch.streams(day).filter(|streams| streams.len() <= DIGESTS_MAX)?;
    for stream in &mut streams {
        let labels = of_copy(&Labels::new(std::mem::take(&mut stream.labels)), site);
        stream.labels = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    }
    Some(streams)
}

fn invalid(text: &str) -> Refusal {
    Refusal::new(RefusalCode::Invalid, text)
}

fn refusal(site: &str, error: &PushError) -> Refusal {
    let text = match error.code {
        ErrorCode::Invalid | ErrorCode::TooLarge => return invalid("invalid batch"),
        ErrorCode::Blocked(_) => {
            return Refusal::new(RefusalCode::Busy, "ingestion is blocked for the tenant");
        }
        ErrorCode::RateLimited => {
            "a rate limit or the stream limit is reached, or its disk is full; see its log"
        }
        _ => "it failed to store them; see its log",
    };
    tracing::warn!(
        site,
        error = format!("{:.500}", error.to_string()),
        "failed to store forwarded lines; the site will retry"
    );
    Refusal::new(RefusalCode::Busy, text)
}
