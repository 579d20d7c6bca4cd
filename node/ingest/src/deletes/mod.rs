//! Delete requests. They are stored durably, applied to queries immediately, and applied to packs after the cancel period.
//!
//! Every node stores all requests and applies them to its own data. A request is processed once all nodes have finished it, and
//! then has no effect on new lines. It runs again when old data returns, unless that could delete such lines; see `rounds`.

pub mod comparisons;
pub mod file;
pub mod line_set;
pub mod matcher;
mod memory;
mod new_lines;
pub mod request;
mod rounds;
pub mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::Context;
use grapevine_base::config::limits::retention::Retention;
use grapevine_base::config::limits::{DeletionMode, TenantLimits};
use grapevine_base::runtime::env::Env;
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file::StateFile;
use grapevine_base::state_store::{Durability, StateStore};
use grapevine_logql::quantity::format_go_duration;
use grapevine_macros::compile_once;
use grapevine_storage::index::{Day, TimeRange};
use tokio::time::Instant;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use self::matcher::Deletion;
pub use self::memory::SPENT_QUERY;
use self::new_lines::{Arrival, Watched};
pub use self::request::{DeleteRequest, Status};
use self::request::{Name, Requests, merge};
use self::rounds::Members;
use crate::ingester::covered;
use crate::tenant::{AUDIT_LABEL, AUDIT_TENANT};

/// The maximum number of listed requests of all tenants. Each unprocessed one slows every query that it overlaps.
pub const REQUESTS_MAX: usize = 10_000;
/// The maximum number of stored records. They keep a returning node from restoring lines or requests, but all are
/// rewritten whenever one changes.
const RECORDS_MAX: usize = 2 * REQUESTS_MAX;

/// Why a request cannot be created or canceled.
#[derive(Debug, thiserror::Error)]
pub enum DeleteError {
    /// The query is invalid.
    #[error("invalid query expression: {0}")]
    Query(String),
    /// There are too many requests.
    #[error(
        "the limit of {REQUESTS_MAX} delete requests is reached; cancel some, or combine them into fewer \
         requests"
    )]
    TooMany,
    /// There is no such request.
    #[error("could not find delete request with given id")]
    Unknown,
    /// The request was already processed.
    #[error("deletion of request which is in process or already processed is not allowed")]
    Processed,
    /// The cancel period has passed.
    #[error(
        "Cancellation of partially completed delete request or delete request past the deadline of {0} since its \
         creation is not allowed. To force, use the ?force query parameter"
    )]
    TooLate(String),
    /// The file cannot be written.
    #[error("failed to store the delete request: {0:#}")]
    Storage(#[from] anyhow::Error),
}

/// A node's set of delete requests.
#[derive(Debug)]
pub struct Deletes {
    env: Env,
    limits: Arc<TenantLimits>,
    retention: Arc<Retention>,

    /// This node's name. Empty on a standalone node.
    me: String,
    /// The requests that this process has confirmed.
    confirmed: Mutex<BTreeSet<Name>>,
    /// When this process first saw each request whose creation time was in the future.
    postdated: Mutex<BTreeMap<Name, Instant>>,
    /// Set if the node has joined its cluster with logs, or has started without any.
    arrival: OnceLock<Arrival>,
    /// The days of which the node had data when this process started.
    days_at_start: OnceLock<Vec<Day>>,
    state: StateStore<State>,
    /// The percentage of each request's packs that are done.
    progress: Mutex<BTreeMap<Name, u8>>,
}

#[derive(Clone, Debug, Default)]
struct State {
    requests: Requests,
    members: Members,
    /// The requests that queries apply, by tenant.
    active: BTreeMap<String, Vec<ActiveDeletion>>,
    /// The processed requests for which no matching line has arrived yet, by tenant.
    watched: BTreeMap<String, Vec<Arc<Watched>>>,
    held: Vec<DeleteRequest>,
    /// A hash of the requests.
    digest: u64,
}

/// Only the requests are stored.
impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.requests == other.requests
    }
}

/// The name of the file in the data directory.
pub const FILE_NAME: &str = "deletes.json";
const FILE: StateFile<State> = StateFile {
    name: FILE_NAME,
    bytes_max: file::FILE_BYTES_MAX,
    decode: |text| {
        let requests = file::parse_file(text, "")?.into_iter().map(|request| (request.name(), request));
        Ok(State { requests: requests.collect(), ..State::default() })
    },
    encode: |state| file::encode(&state.requests),
};

#[derive(Clone, Debug)]
struct ActiveDeletion {
    deletion: Arc<Deletion>,
    until: i64,
}

const POISON: &str = "no one panics with the delete requests locked";

impl Deletes {
    /// The retention rules in effect.
    pub fn retention(&self) -> &Retention {
        &self.retention
    }

    /// Loads the stored requests, for the cluster node `me` or for a standalone node.
    ///
    /// # Errors
    /// The file cannot be read. Continuing without it would make deleted lines visible again.
    #[compile_once(Self)]
    pub async fn open(
        env: Env,
        limits: Arc<TenantLimits>,
        retention: Arc<Retention>,
        me: Option<&str>,
    ) -> anyhow::Result<Self> {
        let members = Members {
            names: [me.unwrap_or_default().to_owned()].into(),
            are_known: me.is_none(),
            patience: covered::MEMORY.as_nanos() as i64,
        };
        let me = me.unwrap_or_default().to_owned();
        let (from, name) = (env.data_dir.join(FILE_NAME), me.clone());
        let requests = env.exec.run(Lane::Disk, move || file::read(&from, &name)).await?;
        let state = State::of(requests, &me, members, env.clock.now(), &limits);
        let state = state.context("failed to load the delete requests")?;
        let state = StateStore::new(&env, FILE, Durability::Required, state);
        Ok(Deletes {
            env,
            limits,
            retention,
            me,
            arrival: OnceLock::new(),
            confirmed: Mutex::default(),
            postdated: Mutex::default(),
            days_at_start: OnceLock::new(),
            state,
            progress: Mutex::default(),
        })
    }

    /// Brings the stored requests up to date when the node starts. A full disk only postpones that.
    pub async fn review(&self) {
        self.load_arrival().await;

        if self.me.is_empty()
            && let Err(error) = self.change(|_| Ok(())).await
        {
            tracing::info!(%error, "failed to update the delete requests; retrying at their next change");
        }
    }

    /// Drops the filters and the records that have become unnecessary since the last change.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn drop_expired(&self) -> Result<(), DeleteError> {
        let (state, now) = (self.state.get(), self.env.clock.confirmed());
        let is_spent = |request| memory::is_spent(request, &state.members.names, &self.retention, now);

        if state.members.are_known && state.requests.values().any(is_spent) {
            self.change(|_| Ok(())).await?;
        }
        Ok(())
    }

    /// Records that the node has no data, so that it can skip the requests that other nodes finished earlier.
    pub fn begin_empty(&self) {
        self.arrival.get_or_init(|| Arrival { at: self.env.clock.now(), days: Vec::new() });
    }

    /// Records the days of which the node has data. They may be older than what the other nodes know of this one.
    pub fn begin_with(&self, days: Vec<Day>) {
        self.days_at_start.get_or_init(|| days);
    }

    /// Creates a request. Once this returns, queries apply it, even after a crash. Identical requests within the same
    /// millisecond count as one.
    ///
    /// # Errors
    /// [`DeleteError`]. Nothing has changed then, unless the disk failed.
    pub async fn create(
        &self,
        tenant: &str,
        query: &str,
        start: i64,
        end: i64,
    ) -> Result<String, DeleteError> {
        let created_at = self.env.clock.now();
        let mut name = format!("{tenant}\n{query}\n{start}\n{end}\n{}", created_at / 1_000_000);
        let mut request = DeleteRequest {
            id: String::new(),
            tenant: tenant.to_owned(),
            query: query.to_owned(),
            start,
            end,
            created_at,
            cancelled_at: None,
            processed: BTreeMap::new(),
        };
        self.compile(&request).map_err(DeleteError::Query)?;
        let members = self.state.get().members.names.clone();
        self.change(|requests| {
            if requests.values().filter(|request| self.is_listed(request, &members)).count() >= REQUESTS_MAX {
                return Err(DeleteError::TooMany);
            }
            loop {
                request.id = format!("{:08x}", xxh3_64(name.as_bytes()) as u32);
                match requests.get(&request.name()) {
                    None => break,
                    Some(known) if !known.is_cancelled() && known.is_same(&request) => {
                        return Ok(request.id);
                    }
                    // The ID belongs to a different or a canceled request.
                    Some(_) => name.push('\n'),
                }
            }
            let id = request.id.clone();
            requests.insert(request.name(), request);
            Ok(id)
        })
        .await
    }

    /// Cancels a request, or gives up a held one. `force` allows the former after the cancel period too.
    ///
    /// # Errors
    /// [`DeleteError`]
    pub async fn cancel(&self, tenant: &str, id: &str, force: bool) -> Result<(), DeleteError> {
        let now = self.env.clock.now();
        let period = self.cancel_period(tenant);
        self.change(|requests| {
            let request = uncancelled(requests, tenant, id)?;
            if request.is_held() {
                request.give_up(now);
                return Ok(());
            }
            if !request.processed.is_empty() {
                return Err(DeleteError::Processed);
            }
            if !force && self.age(request, now) > period {
                return Err(DeleteError::TooLate(format_go_duration(period)));
            }
            request.cancelled_at = Some(now);
            Ok(())
        })
        .await
    }

    /// Records that this node has processed a request.
    ///
    /// # Errors
    /// The request was canceled in the meantime, or the file cannot be written.
    pub async fn mark_processed(&self, tenant: &str, id: &str) -> Result<(), DeleteError> {
        let now = self.env.clock.now();
        self.change(|requests| {
            let request = uncancelled(requests, tenant, id)?;
            request.confirm(&self.me, now);
            if !self.me.is_empty() {
                request.promise_verification(&self.me, now);
            }
            Ok(())
        })
        .await?;

        let name = (tenant.to_owned(), id.to_owned());
        self.progress.lock().expect(POISON).remove(&name);
        self.confirmed.lock().expect(POISON).insert(name);
        Ok(())
    }

    /// Whether all nodes have confirmed a request, and this one must look for its lines once more.
    pub fn needs_verification(&self, request: &DeleteRequest) -> bool {
        let state = self.state.get();

        state.members.are_known
            && request.done_at(&state.members.names).is_some()
            && !request.is_finished_by(&self.me)
    }

    /// Records that this node has done that, for the round of this record.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn mark_verified(&self, request: &DeleteRequest) -> Result<(), DeleteError> {
        let mut verified = request.clone();
        verified.verify(&self.me, self.env.clock.now());

        self.change(|requests| {
            *requests = merge(std::mem::take(requests), [(verified.name(), verified)].into());
            Ok(())
        })
        .await
    }

    /// Whether a request still deletes lines, by this node's latest record.
    pub fn applies(&self, name: &Name) -> bool {
        let state = self.state.get();

        state
            .requests
            .get(name)
            .is_some_and(|request| self.env.clock.now() < request.applies_until(&state.members))
    }

    /// Calls `on_change` after each change of the requests. It never returns.
    pub async fn watch(&self, on_change: &(dyn Fn() + Sync)) {
        let mut states = self.state.subscribe();

        while states.changed().await.is_ok() {
            on_change();
        }
    }

    /// Processes the requests again that this process has confirmed without these days, because their store was not mounted.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn reopen_for(&self, days: &[Day]) -> Result<(), DeleteError> {
        let now = self.env.clock.now();
        let confirmed = self.confirmed.lock().expect(POISON).clone();

        self.change(|requests| {
            for (name, request) in requests {
                if confirmed.contains(name) && self.covers_any(request, days, now) {
                    request.reopen(now);
                }
            }
            Ok(())
        })
        .await
    }

    /// Whether a request covers one of these days, and retention has not removed that day.
    fn covers_any(&self, request: &DeleteRequest, days: &[Day], now: i64) -> bool {
        let covered = Day::of(request.start)..=Day::of(request.end);
        days.iter()
            .any(|day| covered.contains(day) && !self.retention.is_day_expired(&request.tenant, *day, now))
    }

    /// A tenant's requests, in order of creation.
    pub fn list(&self, tenant: &str) -> Vec<DeleteRequest> {
        let state = self.state.get();
        let own = state.requests.values().filter(|request| request.tenant == tenant);
        let own = own.filter(|request| self.is_listed(request, &state.members.names));
        let mut own: Vec<DeleteRequest> = own.cloned().collect();
        own.sort_by_key(|request| request.created_at);
        own
    }

    fn is_listed(&self, request: &DeleteRequest, members: &BTreeSet<String>) -> bool {
        !request.is_cancelled() && !memory::is_past(request, members, self.env.clock.now())
    }

    /// The status of a request. It is processed only once every node has processed it.
    pub fn status(&self, request: &DeleteRequest) -> Status {
        let applies = self.env.clock.now() < request.applies_until(&self.state.get().members);

        if applies || request.is_held() || request.is_cancelled() {
            Status::Received
        } else {
            Status::Processed
        }
    }

    /// Whether this node has processed a request.
    pub fn is_done_here(&self, request: &DeleteRequest) -> bool {
        request.confirmed_at(&self.me).is_some()
    }

    /// The requests whose cancel period has passed and that must be processed, or processed again for late data.
    pub fn due(&self) -> Vec<DeleteRequest> {
        let (now, confirmed) = (self.env.clock.now(), self.env.clock.confirmed());
        let state = self.state.get();
        let is_due = |request: &&DeleteRequest| {
            now < request.applies_until(&state.members)
                && (is_for_alert_history(request)
                    || self.age(request, confirmed) > self.cancel_period(&request.tenant)
                        && self.limits.of(&request.tenant).deletion_mode == DeletionMode::FilterAndDelete)
        };
        state.requests.values().filter(is_due).cloned().collect()
    }

    /// Whether any node has processed a request that overlaps a tenant's day.
    pub fn concern(&self, tenant: &str, day: Day) -> bool {
        let times = day.timestamps();
        let overlaps =
            |request: &DeleteRequest| request.start <= *times.end() && *times.start() <= request.end;
        let state = self.state.get();
        let mut own = state.requests.values().filter(|request| request.tenant == tenant);
        own.any(|request| !request.processed.is_empty() && overlaps(request))
    }

    /// All records, including canceled requests. This is the state that nodes exchange.
    pub fn known(&self) -> Requests {
        self.state.get().requests.clone()
    }

    /// Looks up one request.
    pub fn find(&self, tenant: &str, id: &str) -> Option<DeleteRequest> {
        let name = (tenant.to_owned(), id.to_owned());
        self.state.get().requests.get(&name).cloned()
    }

    /// A hash that is equal on nodes with the same records.
    pub fn digest(&self) -> u64 {
        self.state.get().digest
    }

    /// Compiles a request into the selection of lines that it deletes.
    ///
    /// # Errors
    /// The query is invalid.
    pub fn compile(&self, request: &DeleteRequest) -> Result<Deletion, String> {
        compile(request, &self.limits)
    }

    /// Merges another node's records. Once this returns, queries apply them. A request that this release cannot
    /// compile is skipped.
    ///
    /// # Errors
    /// There are too many requests, or the file cannot be written.
    pub async fn learn(&self, mut theirs: Requests) -> Result<(), DeleteError> {
        theirs.retain(|_, request| match self.compile(request) {
            Ok(_) => true,
            Err(error) => {
                tracing::warn!(id = request.id, error, "ignored an invalid delete request from another node");
                false
            }
        });
        self.change(|requests| {
            let own = std::mem::take(requests);
            *requests = merge(own.clone(), theirs);
            self.reopen_after_revert(requests, &own);
            self.meet_older_requests(requests, &own);
            Ok(())
        })
        .await
    }

    /// Has all nodes process those requests again that this node confirmed with a disk that it no longer has. Its packs may
    /// have the deleted lines, and the other nodes will fetch them.
    fn reopen_after_revert(&self, requests: &mut Requests, own: &Requests) {
        let Some(days) = self.days_at_start.get().filter(|_| !injected::is("trusts-own-confirmation")) else {
            return;
        };
        let now = self.env.clock.now();

        for (name, request) in requests {
            if self.covers_any(request, days, now) && request.reopen_if_reverted(&self.me, own.get(name), now)
            {
                tracing::info!(
                    tenant = request.tenant,
                    id = request.id,
                    "processing a delete request again for older data"
                );
            }
        }
    }

    /// The processed requests that cover a tenant's day. They apply to a pack that turns up from outside.
    pub fn processed(&self, tenant: &str, day: Day) -> Result<Vec<Arc<Deletion>>, String> {
        Ok(self.processed_by_name(tenant, day)?.into_values().collect())
    }

    /// Like [`Self::processed`], with the names of the requests.
    pub fn processed_by_name(&self, tenant: &str, day: Day) -> Result<BTreeMap<Name, Arc<Deletion>>, String> {
        let applies = |request: &&DeleteRequest| {
            request.tenant == tenant
                && !request.processed.is_empty()
                && !request.is_cancelled()
                && (request.was_finished() || !request.is_held())
                && (Day::of(request.start)..=Day::of(request.end)).contains(&day)
        };
        self.state
            .get()
            .requests
            .values()
            .filter(applies)
            .map(|request| Ok((request.name(), Arc::new(self.compile(request)?))))
            .collect()
    }

    /// Sets the nodes that must process requests from now on.
    ///
    /// # Errors
    /// A previously valid request no longer compiles, or the file cannot be written.
    pub async fn set_members(&self, members: BTreeSet<String>) -> anyhow::Result<()> {
        let known = self.state.get().members.clone();
        if known.are_known && known.names == members {
            return Ok(());
        }

        let members = Members { names: members, are_known: true, ..known };
        let transaction = self.state.begin().await;
        transaction
            .commit(State::of(self.known(), &self.me, members, self.env.clock.now(), &self.limits)?)
            .await?;
        // State may have arrived before the cluster membership was known.
        Ok(self.change(|_| Ok(())).await?)
    }

    /// Marks the requests as processed here that were over before this node started empty. Older releases do not record that.
    fn take_over(&self, requests: &mut Requests, members: &Members) {
        let Some(arrival) = self.arrival.get().filter(|arrival| arrival.days.is_empty()) else { return };
        let others = members.names.iter().filter(|member| **member != self.me).cloned().collect();

        for request in requests.values_mut() {
            let over =
                request.done_at(&others).filter(|at| at.saturating_add(members.patience) <= arrival.at);
            if let Some(at) = over {
                request.confirm(&self.me, at);
            }
        }
    }

    /// The nanoseconds since a request was created. If it is dated in the future, either clock may be the wrong one, so only
    /// the time for which this process has known it is certain.
    fn age(&self, request: &DeleteRequest, now: i64) -> i64 {
        let mut postdated = self.postdated.lock().expect(POISON);
        if request.created_at > self.env.clock.now() && !injected::is("awaits-postdated-requests") {
            postdated.entry(request.name()).or_insert_with(Instant::now);
        }

        let known_for = postdated.get(&request.name()).map_or(0, |since| since.elapsed().as_nanos() as i64);
        known_for.max(now.saturating_sub(request.created_at))
    }

    fn cancel_period(&self, tenant: &str) -> i64 {
        self.limits.of(tenant).delete_request_cancel_period.nanos()
    }

    /// Records that `clean` of the request's `packs` have no matching lines left.
    pub fn note_progress(&self, request: &DeleteRequest, clean: usize, packs: usize) {
        let percent = (clean * 100).checked_div(packs).unwrap_or(0) as u8;
        self.progress.lock().expect(POISON).insert(request.name(), percent);
    }

    /// The percentage of the request's packs on this node that have no matching lines left.
    pub fn progress(&self, request: &DeleteRequest) -> u8 {
        if self.is_done_here(request) {
            return 100;
        }
        self.progress.lock().expect(POISON).get(&request.name()).copied().unwrap_or(0)
    }

    /// The progress in the whole cluster. A node that has not finished counts as not having begun, except for this one.
    pub fn cluster_progress(&self, request: &DeleteRequest) -> u8 {
        let state = self.state.get();
        let others = state.members.names.iter().filter(|member| **member != self.me);
        let done = others.clone().filter(|member| request.confirmed_at(member).is_some()).count();
        ((done * 100 + usize::from(self.progress(request))) / (others.count() + 1)) as u8
    }

    /// The deletions that a tenant's queries must apply in a range. There are usually none. They apply whatever this
    /// node's `deletion_mode` is, because the node that accepted a request may have another.
    pub fn overlapping(&self, tenant: &str, range: TimeRange) -> Vec<Arc<Deletion>> {
        let now = self.env.clock.now();
        let state = self.state.get();
        let active = state.active.get(tenant).into_iter().flatten();
        let active = active.filter(|hiding| now < hiding.until).map(|hiding| &hiding.deletion);
        active.filter(|deletion| deletion.overlaps(range.first, range.last)).cloned().collect()
    }

    async fn change<T>(
        &self,
        change: impl FnOnce(&mut Requests) -> Result<T, DeleteError>,
    ) -> Result<T, DeleteError> {
        let transaction = self.state.begin().await;
        let State { requests: before, members, .. } = State::clone(&self.state.get());
        let now = self.env.clock.now();
        let mut requests = before.clone();
        let outcome = change(&mut requests)?;
        self.take_over(&mut requests, &members);
        requests.values_mut().for_each(|request| request.advance(&self.me, &members, now));
        stored::hold_inexact(&mut requests, now);
        memory::drop_filters(&mut requests, &members.names, &self.retention, self.env.clock.confirmed());
        memory::forget(
            &mut requests,
            &members.names,
            &self.retention,
            self.env.clock.confirmed(),
            RECORDS_MAX,
        );
        self.postdated.lock().expect(POISON).retain(|name, _| requests.contains_key(name));

        if requests == before {
            return Ok(outcome);
        }
        if requests.len() > RECORDS_MAX.max(before.len()) {
            return Err(DeleteError::TooMany);
        }
        transaction.commit(State::of(requests, &self.me, members, now, &self.limits)?).await?;
        Ok(outcome)
    }
}

/// Whether a node has created a request for records of ended alerts, on behalf of another one that can no longer be canceled.
pub fn is_for_alert_history(request: &DeleteRequest) -> bool {
    request.tenant == AUDIT_TENANT && request.query.starts_with(&format!("{{{AUDIT_LABEL}=\"alert\""))
}

/// Looks up a request that is not canceled.
fn uncancelled<'r>(
    requests: &'r mut Requests,
    tenant: &str,
    id: &str,
) -> Result<&'r mut DeleteRequest, DeleteError> {
    let request = requests.get_mut(&(tenant.to_owned(), id.to_owned()));
    request.filter(|request| !request.is_cancelled()).ok_or(DeleteError::Unknown)
}

fn compile(request: &DeleteRequest, limits: &TenantLimits) -> Result<Deletion, String> {
    Deletion::compile(request, limits.of(&request.tenant))
}

impl State {
    fn of(
        requests: Requests,
        me: &str,
        members: Members,
        now: i64,
        limits: &TenantLimits,
    ) -> anyhow::Result<Self> {
        let mut active: BTreeMap<String, Vec<ActiveDeletion>> = BTreeMap::new();
        let mut watched: BTreeMap<String, Vec<Arc<Watched>>> = BTreeMap::new();
        for request in requests.values() {
            // Another node may already report it as processed.
            let may_be_over = request.was_finished() || request.is_finished_by(me);
            if may_be_over && !request.has_new_lines() && !request.is_cancelled() {
                watched.entry(request.tenant.clone()).or_default().push(Watched::new(request.clone()));
            }

            let until = request.applies_until(&members);
            if until <= now {
                continue;
            }
            let deletion = compile(request, limits).map_err(anyhow::Error::msg);
            let deletion =
                deletion.with_context(|| format!("failed to compile the delete request `{}`", request.id))?;
            let hiding = ActiveDeletion { deletion: Arc::new(deletion), until };
            active.entry(request.tenant.clone()).or_default().push(hiding);
        }

        let held = requests.values().filter(|request| request.is_held()).cloned().collect();
        let mut hasher = Xxh3::new();
        requests.hash(&mut hasher);
        Ok(State { requests, members, active, watched, held, digest: hasher.finish() })
    }
}

#[cfg(test)]
mod tests;
