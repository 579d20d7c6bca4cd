//! Sends one batch until each of its lines is accepted, permanently rejected, or has to wait for a hold.
//!
//! A batch is not final. It is sent in parts that fit the link, and rejected timestamps and labels are corrected. A server
//! does not say reliably which lines of a request it has stored. After a rejection, all of them are therefore sent again, and
//! the server merges those that are unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use grapevine_pipeline::clock::SECOND;
use grapevine_pipeline::loss::{Effect, Loss};
use tokio::time::Instant;

use super::body::{self, Line};
use super::cause::{Cause, exceeded_budget};
use super::encoding::unpack;
use super::holds::Scope;
use super::lane::Lane;
use super::outbox::{Addressing, Manifest};
use super::restamp::{self, ServerTime, TimeLimits};
use super::retry::Retry;
use super::sealed::{Contents, SealedBatch};
use super::verdict::{Answer, Response};
use crate::metrics::{BATCH_RETRIES, DROPPED_BYTES, DROPPED_ENTRIES, SENT_BYTES, SENT_ENTRIES};

/// How often the progress within a batch is saved. A longer interval repeats more after a restart.
const SAVE_INTERVAL: Duration = Duration::from_secs(15);
/// After this number of internal errors of the server in a row, the agent checks whether the lines cause them.
const ERRORS_MAX: u32 = 3;
/// After this number of corrections of timestamps without a success, a stream waits before each further one.
const CORRECTIONS_MAX: u32 = 2;

const REJECTED: Loss = Loss {
    effect: Effect::Dropped,
    reason: "rejected_by_store",
    message: "the server rejected lines of a batch",
};
const UNREADABLE: Loss = Loss {
    effect: Effect::Dropped,
    reason: "batch_unreadable",
    message: "dropped a batch that could not be read back from the disk",
};

/// Sends a batch, and returns the holds that its remaining lines wait for.
pub(super) async fn deliver(lane: &Arc<Lane>, sealed: &Arc<SealedBatch>) -> BTreeSet<Scope> {
    match try_deliver(lane, sealed).await {
        Ok(scopes) => scopes,
        Err(reason) => {
            let manifest = lane.with_sealed(sealed, |sealed, _| sealed.saved_manifest()).await;
            count_dropped(lane, &UNREADABLE, &manifest, &reason);
            BTreeSet::new()
        }
    }
}

async fn try_deliver(lane: &Arc<Lane>, sealed: &Arc<SealedBatch>) -> Result<BTreeSet<Scope>, String> {
    let destination = &lane.destination;
    let contents = lane.with_sealed(sealed, SealedBatch::load).await.map_err(|error| error.to_string())?;
    let Contents { manifest, packed, addressing } = contents;
    // All of its lines were skipped.
    if manifest.entries == 0 {
        return Ok(BTreeSet::new());
    }

    // The batch of a replaced client must not reach the new server under the old tenant.
    let is_inherited = addressing.as_ref().is_some_and(|old| {
        old.client != destination.name && old.tenant != destination.connection().client.tenant
    });
    let bytes = packed.len();

    // Nearly every batch is accepted as it is, and need not be decoded.
    let mut first_response = None;
    let fits = bytes <= destination.request_bytes() && manifest.bytes <= destination.budget_bytes();
    if !is_inherited && fits && lane.queue().holds.is_empty() {
        let response = destination.push(manifest.tenant.as_deref(), packed.clone()).await;
        if response.answer == Answer::Taken {
            count_sent(lane, manifest.entries, bytes);
            return Ok(BTreeSet::new());
        }
        first_response = Some(response);
    }

    let lines = lane.exec().run(move || body::decode(unpack(&packed)?.into())).await.ok_or("invalid body")?;
    let mut delivery = Delivery {
        lane,
        sealed,
        manifest,
        addressing,
        compression: lines.iter().map(Line::size).sum::<usize>() as f64 / bytes as f64,
        lines,
        held: Vec::new(),
        scopes: BTreeSet::new(),
        streams_max: usize::MAX,
        accepted_bytes_max: usize::MAX,
        failures: 0,
        retry: None,
        saved: Instant::now(),
    };
    if is_inherited {
        delivery.readdress().await;
    }
    if let Some(response) = first_response.filter(|_| !delivery.lines.is_empty()) {
        delivery.handle(response, delivery.lines.len(), bytes).await;
    }
    Ok(delivery.run().await)
}

/// A decoded batch. Each request has a prefix of `lines`, whose length is called `count`.
struct Delivery<'a> {
    lane: &'a Arc<Lane>,
    sealed: &'a Arc<SealedBatch>,
    /// The manifest as it was last saved.
    manifest: Manifest,
    addressing: Option<Addressing>,
    lines: Vec<Line>,
    /// The lines that wait for the holds of `scopes`.
    held: Vec<Line>,
    scopes: BTreeSet<Scope>,
    /// The ratio of the size of lines to that of their request.
    compression: f64,
    /// The maximum number of streams in a request. It is halved until a rejected stream is alone.
    streams_max: usize,
    /// The maximum size of the lines in a request, after the server has rejected one as too large.
    accepted_bytes_max: usize,
    /// The number of failures since the last success, and the delays after them.
    failures: u32,
    retry: Option<Retry>,
    saved: Instant,
}

impl Delivery<'_> {
    async fn run(mut self) -> BTreeSet<Scope> {
        while self.set_held_aside() {
            if self.saved.elapsed() >= SAVE_INTERVAL && self.has_progressed() {
                self.save().await;
            }

            let count = self.next_count();
            let body = body::encode(&self.lines[..count]);
            let size = body.len();
            let encoding = self.lane.encoding();
            let packed = self.lane.exec().run(move || encoding.pack(&body)).await;
            let bytes = packed.len();
            self.compression = size as f64 / bytes as f64;

            let response = self.lane.destination.push(self.tenant(), packed).await;
            self.handle(response, count, bytes).await;
        }

        assert_eq!(self.held.is_empty(), self.scopes.is_empty(), "each remaining line waits for a hold");
        if !self.held.is_empty() && self.has_progressed() {
            self.save().await;
        }
        self.scopes
    }

    fn tenant(&self) -> Option<&str> {
        self.manifest.tenant.as_deref()
    }

    fn has_progressed(&self) -> bool {
        self.lines.len() + self.held.len() < self.manifest.entries
    }

    /// Moves the lines that must wait to `held`. Returns whether any others remain.
    fn set_held_aside(&mut self) -> bool {
        let queue = self.lane.queue();
        if queue.holds.is_empty() {
            return !self.lines.is_empty();
        }

        let now = Instant::now();
        for run in body::runs(&std::mem::take(&mut self.lines)) {
            match queue.holds.blocking(self.sealed.number, self.tenant(), &run[0].stream, now) {
                Some(scope) => {
                    self.scopes.insert(scope);
                    self.held.extend_from_slice(run);
                }
                None => self.lines.extend_from_slice(run),
            }
        }
        !self.lines.is_empty()
    }

    /// The number of lines for the next request.
    fn next_count(&self) -> usize {
        let for_link = (self.lane.destination.request_bytes() as f64 * self.compression) as usize;
        let mut room = for_link.min(self.accepted_bytes_max).min(self.lane.destination.budget_bytes());
        let lines = body::runs(&self.lines).take(self.streams_max).flatten();

        let mut count: usize = 0;
        for line in lines.take(self.sealed.lines_max.load(Ordering::Relaxed)) {
            let Some(rest) = room.checked_sub(line.size()) else { break };
            room = rest;
            count += 1;
        }
        count.max(1)
    }

    async fn handle(&mut self, response: Response, count: usize, bytes: usize) {
        if let (Answer::Limited(_), Some(budget)) = (&response.answer, exceeded_budget(&response.text)) {
            return self.handle_over_budget(budget, count);
        }

        let causes = Cause::all(&response.text);
        let drops_when_limited = self.lane.destination.connection().client.drops_when_limited;

        match &response.answer {
            Answer::Taken => self.handle_accepted(count, bytes),
            Answer::TooLarge(_) if count > 1 => {
                self.accepted_bytes_max = self.lines[..count].iter().map(Line::size).sum::<usize>() / 2;
            }
            Answer::TooLarge(reason) => self.drop_lines(count, reason),
            Answer::Limited(reason) if drops_when_limited => self.drop_lines(count, reason),
            Answer::Refused(reason) if !causes.contains(&Cause::Streams) => {
                for cause in causes {
                    if self.correct(cause, count, reason).await {
                        return;
                    }
                }

                // The server does not say which lines it has stored, so the sizes are estimates.
                let stored = response.rejected.map_or(0, |rejected| count.saturating_sub(rejected.max(1)));
                count_sent(self.lane, stored, bytes * stored / count);
                self.lines.drain(..stored);
                self.drop_lines(count - stored, reason);
            }
            Answer::Refused(reason) | Answer::Limited(reason) | Answer::Later(reason) => {
                self.handle_failure(&response, causes.contains(&Cause::Streams), count, reason).await;
            }
        }
    }

    fn handle_accepted(&mut self, count: usize, bytes: usize) {
        count_sent(self.lane, count, bytes);
        for run in body::runs(&self.lines[..count]) {
            self.lane.queue().holds.handle_accepted(self.tenant(), &run[0].stream);
        }

        self.lines.drain(..count);
        self.lane.queue().set_failure(self.sealed.number, None, Instant::now());
        self.failures = 0;
        self.retry = None;
        self.streams_max = self.streams_max.saturating_mul(2);
        self.sealed.lines_max.fetch_max(2 * count, Ordering::Relaxed);
    }

    /// Holds a stream that is rejected on its own. The node accepts the quiet ones if a request has no others.
    fn handle_over_budget(&mut self, budget: u64, count: usize) {
        self.lane.destination.set_budget(budget);
        self.lane.queue().set_failure(self.sealed.number, None, Instant::now());

        if self.narrow(count) {
            // With the small streams together at the front, few requests find the large ones.
            let mut runs: Vec<&[Line]> = body::runs(&self.lines).collect();
            runs.sort_by_cached_key(|run| run.iter().map(Line::size).sum::<usize>());
            self.lines = runs.concat();
            return;
        }

        let stream = &self.lines[0].stream;
        let scope = Scope::new(self.tenant(), Some(stream));
        let backoff = self.lane.destination.connection().client.backoff;
        let jitter: f64 = rand::random_range(0.7..1.3);
        self.lane.queue().holds.handle_over_budget(
            scope,
            self.sealed.number,
            backoff,
            Instant::now(),
            jitter,
        );
        self.lane.destination.warn_over_budget(stream);
    }

    /// Makes a stream, a tenant or the whole destination wait, whichever the failure concerns.
    async fn handle_failure(&mut self, response: &Response, names_streams: bool, count: usize, reason: &str) {
        if response.is_denied() && self.readdress().await {
            return;
        }

        self.failures += 1;
        let was_held = self.lane.queue().holds.watch(self.tenant(), &self.lines[0].stream).is_some();
        let may_be_lines = match response.status {
            403 => true,
            500 => was_held || self.failures >= ERRORS_MAX,
            _ => false,
        };
        let is_of_streams = names_streams || may_be_lines && self.accepts_empty_push().await;
        if is_of_streams && self.narrow(count) {
            return;
        }

        let is_limited = matches!(response.answer, Answer::Limited(_));
        if is_limited && (was_held || self.failures >= ERRORS_MAX) {
            self.sealed.lines_max.store(count.div_ceil(2), Ordering::Relaxed);
        }

        let connection = self.lane.destination.connection();
        let has_several_tenants =
            connection.has_tenant_stages || self.manifest.tenant != connection.client.tenant;
        if is_of_streams {
            self.hold(Some(&self.lines[0].stream), reason);
        } else if has_several_tenants && (is_limited || response.is_denied()) {
            self.hold(None, reason);
        } else {
            let seed = self.manifest.oldest.unsigned_abs() ^ self.manifest.bytes as u64;
            let wait = self.retry.get_or_insert_with(|| Retry::new(connection.client.backoff, seed)).wait();
            self.count_retry(None, reason, wait);
            self.lane.destination.back_off(wait).await;
        }
    }

    async fn accepts_empty_push(&self) -> bool {
        self.lane.destination.push(self.tenant(), self.lane.encoding().pack(&[])).await.is_from_push_api()
    }

    /// If a request had several streams, gives the next one fewer and returns true.
    fn narrow(&mut self, count: usize) -> bool {
        let streams: BTreeSet<&str> = body::runs(&self.lines[..count]).map(|run| &*run[0].stream).collect();
        if streams.len() == 1 {
            return false;
        }

        self.streams_max = streams.len() / 2;
        self.lines.sort_by(|one, other| one.stream.cmp(&other.stream));
        true
    }

    fn hold(&self, stream: Option<&str>, reason: &str) {
        let backoff = self.lane.destination.connection().client.backoff;
        let scope = Scope::new(self.tenant(), stream);
        let wait =
            self.lane.queue().holds.handle_rejected(scope, self.sealed.number, backoff, Instant::now());

        self.count_retry(stream, reason, wait);
    }

    /// Works toward a request that does not have this fault. Returns false if the agent cannot.
    async fn correct(&mut self, cause: Cause, count: usize, reason: &str) -> bool {
        let rejected = match cause {
            Cause::TooNew(time) => time..time.saturating_add(SECOND),
            Cause::TooOld(oldest) => i64::MIN..oldest,
            Cause::Metadata => return self.change(count, restamp::remove_metadata).await,
            Cause::LabelCount => {
                // Another stream may have been stored with the label.
                let has_label = self.lines[..count].iter().any(|line| restamp::is_replaced(&line.stream));
                return has_label && (self.narrow(count) || self.change(count, restamp::remove_label).await);
            }
            Cause::Streams => return false,
        };

        // If no line has such a time, the server has read it from the text.
        let Some(line) =
            self.lines[..count].iter().find(|line| rejected.contains(&line.content().timestamp()))
        else {
            return false;
        };
        let stream = line.stream.clone();
        // Each stream can have its own retention period.
        if matches!(cause, Cause::TooOld(_)) && self.narrow(count) {
            return true;
        }

        let learn = |limits: &mut TimeLimits, time: ServerTime| match cause {
            Cause::TooNew(timestamp) => limits.handle_too_new(timestamp, time),
            _ => limits.handle_too_old(stream.clone(), rejected.end),
        };
        let tenant = self.manifest.tenant.as_deref();
        self.lane.destination.handle_rejected_time(cause);
        let lines_before = self.lines.len();
        let Some(changed) = self.lane.destination.restamp(tenant, &mut self.lines, Some(&learn)) else {
            return false;
        };

        // A server that rejects every correction has not reported its time. The lines then wait for a correct clock.
        let has_skipped = self.lines.len() < lines_before;
        self.failures += u32::from(!has_skipped);
        if !has_skipped && (changed == 0 || self.failures > CORRECTIONS_MAX) {
            self.hold(Some(&stream), reason);
        }
        self.save().await;
        true
    }

    /// Applies a change to the lines of a request, and returns whether it had an effect.
    async fn change(&mut self, count: usize, change: fn(&mut [Line]) -> bool) -> bool {
        let has_changed = change(&mut self.lines[..count]);
        if has_changed {
            self.save().await;
        }

        has_changed
    }

    /// Gives the lines the tenant and the external labels that the client has now. Returns whether those have changed.
    async fn readdress(&mut self) -> bool {
        let current = Addressing::of(&self.lane.destination.connection().client);
        let Some(old) = self.addressing.take_if(|old| *old != current) else { return false };

        let mut streams: BTreeMap<Arc<str>, Arc<str>> = BTreeMap::new();
        self.lines.append(&mut self.held);
        self.scopes.clear();
        for line in &mut self.lines {
            let relabel = |stream: &Arc<str>| current.relabel(stream, &old).map_or(stream.clone(), Arc::from);
            line.stream = streams.entry(line.stream.clone()).or_insert_with_key(relabel).clone();
        }

        if self.manifest.tenant == old.tenant {
            self.manifest.tenant.clone_from(&current.tenant);
        }
        self.addressing = Some(current);
        self.save().await;
        true
    }

    /// Replaces the batch with its remaining lines.
    async fn save(&mut self) {
        let lines = [&self.held[..], &self.lines[..]].concat();
        self.manifest = describe(&lines, &self.manifest);
        self.lane.queue().update(self.sealed.number, &self.manifest);

        let manifest = self.manifest.clone();
        let addressing = self.addressing.clone();
        let encoding = self.lane.encoding();
        let replace = move |sealed: &SealedBatch, storage: &_| {
            sealed.replace(
                Contents { manifest, packed: encoding.pack(&body::encode(&lines)), addressing },
                storage,
            );
        };
        self.lane.with_sealed(self.sealed, replace).await;
        self.saved = Instant::now();
    }

    fn drop_lines(&mut self, count: usize, reason: &str) {
        count_dropped(self.lane, &REJECTED, &describe(&self.lines[..count], &self.manifest), reason);
        self.lines.drain(..count);
    }

    fn count_retry(&self, stream: Option<&str>, reason: &str, wait: Duration) {
        let host = self.lane.host();
        let labels = [("host", host), ("tenant", self.tenant().unwrap_or_default())];

        tracing::warn!(host, stream, %reason, wait_s = wait.as_secs_f64(), "failed to send a batch; retrying");
        self.lane.destination.metrics.add(&BATCH_RETRIES, &labels, 1.0);
        self.lane.queue().set_failure(self.sealed.number, Some(reason), Instant::now());
    }
}

/// The manifest of some lines of a batch. It keeps all line numbers, because none of those lines may be read again.
pub(super) fn describe(lines: &[Line], batch: &Manifest) -> Manifest {
    let mut manifest = Manifest { entries: lines.len(), bytes: 0, oldest: i64::MAX, ..batch.clone() };
    for content in lines.iter().map(Line::content) {
        manifest.bytes += content.text.len();
        manifest.oldest = manifest.oldest.min(content.timestamp());
    }

    manifest
}

fn count_sent(lane: &Lane, lines: usize, bytes: usize) {
    let labels = [("host", lane.host())];

    lane.destination.metrics.add(&SENT_BYTES, &labels, bytes as f64);
    lane.destination.metrics.add(&SENT_ENTRIES, &labels, lines as f64);
}

fn count_dropped(lane: &Lane, loss: &Loss, lines: &Manifest, reason: &str) {
    let metrics = &lane.destination.metrics;
    let labels = [("host", lane.host()), ("tenant", lines.tenant.as_deref().unwrap_or_default())];

    metrics.report(loss, lane.host(), lines.entries as u64, &reason);
    metrics.add(&DROPPED_ENTRIES, &labels, lines.entries as f64);
    metrics.add(&DROPPED_BYTES, &labels, lines.bytes as f64);
}
