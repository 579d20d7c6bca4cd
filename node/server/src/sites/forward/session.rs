//! Forwards all days that have changed, oldest first, for as long as the invitation and the settings stay the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use grapevine_base::config::limits::TenantLimits;
use grapevine_base::runtime::env::Env;
use grapevine_ingest::tenant::SINGLE_TENANT;
use grapevine_querier::export::fingerprint;
use grapevine_querier::export::revisions::{RevisionSubquery, TenantDay};
use grapevine_querier::scan::lru::Cache;
use grapevine_querier::{Querier, QueryContext};
use tokio::sync::watch;
use tokio::time::Instant;

use super::cursor::Cursor;
use super::cursor_files::CursorFiles;
use super::day::DayState;
use super::sender::Sender;
use super::status::Reporter;
use super::transfer::Transfer;
use crate::sites::access::HubAccess;
use crate::sites::link::Link;

/// How often a changing cursor is saved. After a crash, the lines of this period are compared with the hub.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// The timeout of one read, which may have to filter a whole day.
const READ_TIMEOUT: Duration = Duration::from_secs(600);
/// The number of acknowledged lines that are remembered, at about 30 bytes each.
const RECENT_LINES_MAX: usize = 64 << 10;

/// The parts of the node that forwarding uses.
#[derive(Clone, Debug)]
pub(super) struct Parts {
    pub(super) env: Env,
    pub(super) querier: Arc<Querier>,
    pub(super) limits: Arc<TenantLimits>,
    pub(super) reporter: Arc<Reporter>,
}

impl Parts {
    fn context(&self, tenant: &str) -> QueryContext {
        QueryContext { timeout: READ_TIMEOUT, ..QueryContext::of(&self.limits, &[tenant.into()]) }
    }
}

/// A site's settings for its hub, and the ID of its invitation.
pub(super) type Joined = (Arc<HubAccess>, u64);

/// The state of the node that forwards.
#[derive(Debug)]
pub(super) struct Session {
    parts: Parts,
    joined: Joined,
    /// Whether another node has been forwarding since the cursors were saved.
    is_takeover: bool,
    sender: Sender,
    recent: Cache<u64, ()>,
    files: CursorFiles,
    days: BTreeMap<TenantDay, DayState>,
    /// The cursors that may differ from their files, and when to save them. The others are not kept in memory.
    unsaved: BTreeMap<TenantDay, (Cursor, Instant)>,
}

impl Session {
    pub(super) async fn open(
        parts: Parts,
        joined: Joined,
        link: watch::Receiver<Option<Link>>,
        is_takeover: bool,
    ) -> Self {
        let sender =
            Sender::new(parts.env.exec.clone(), link, parts.reporter.clone(), joined.0.forward_rate());
        let files = CursorFiles::new(&parts.env);
        let days = files.list().await.into_iter().map(|day| (day, DayState::default())).collect();
        Session {
            parts,
            joined,
            is_takeover,
            sender,
            recent: Cache::new(RECENT_LINES_MAX),
            files,
            days,
            unsaved: BTreeMap::new(),
        }
    }

    /// Checks every day once.
    pub(super) async fn round(&mut self) {
        if let Some(restore_id) = self.sender.poll_restore().await
            && self.files.discard_once(restore_id).await
        {
            tracing::info!("the hub was restored from a backup; comparing all forwarded lines with it");
            self.days.clear();
            self.unsaved.clear();
            self.recent = Cache::new(RECENT_LINES_MAX);
        }
        let stored = self.parts.querier.export(&self.parts.context(SINGLE_TENANT), &RevisionSubquery).await;
        let error = match stored {
            Ok((revisions, _)) => {
                let mut days: BTreeMap<TenantDay, Option<u64>> =
                    self.days.keys().map(|day| (day.clone(), None)).collect();
                days.extend(revisions.into_iter().map(|(day, revision)| (day, Some(revision))));
                for (day, revision) in days {
                    self.check(&day, revision).await;
                }
                self.days.values().find_map(|state| state.error.clone())
            }
            Err(error) => Some(format!("failed to check for new lines: {error}")),
        };
        self.parts.reporter.on_round(self.days.values().find_map(|state| state.oldest_unsent), error);
    }

    /// Checks one day. It has no revision if it is no longer stored.
    async fn check(&mut self, day: &TenantDay, revision: Option<u64>) {
        let rules = self.joined.0.forward_rules(&day.1);
        let Some(hub_tenant) = self.joined.0.hub_tenant(&day.1).filter(|_| !rules.is_empty()) else {
            return self.forget(day).await;
        };
        if self
            .days
            .entry(day.clone())
            .or_default()
            .is_due(revision.unwrap_or(0), self.sender.is_ready(&hub_tenant))
        {
            self.forward(day, revision.unwrap_or(0), &hub_tenant, &rules).await;
        }
        if revision.is_none() && self.days[day].is_complete {
            self.forget(day).await;
        }
        if let Some((cursor, save_at)) =
            self.unsaved.get_mut(day).filter(|(_, save_at)| *save_at <= Instant::now())
        {
            *save_at = Instant::now() + SAVE_INTERVAL;
            if self.files.save(day, cursor.clone()).await {
                self.unsaved.remove(day);
            }
        }
    }

    async fn forward(&mut self, day: &TenantDay, revision: u64, hub_tenant: &str, rules: &[String]) {
        let (mut cursor, save_at) = match self.unsaved.remove(day) {
            Some(unsaved) => unsaved,
            None => {
                let scope = fingerprint((self.joined.1, hub_tenant, rules));
                let saved = self.files.load(day).await.filter(|cursor| cursor.scope == scope);
                (saved.unwrap_or_else(|| Cursor::new(scope)), Instant::now() + SAVE_INTERVAL)
            }
        };
        let backlog = self.days.range::<TenantDay, _>(..day).find_map(|(_, state)| state.oldest_unsent);
        let state = self.days.entry(day.clone()).or_default();
        let (is_first, was_current) = (state.revision.is_none(), state.is_current);
        if is_first && cursor.revision == Some(revision) {
            (state.revision, state.is_complete) = (Some(revision), true);
            return;
        }
        if is_first && self.is_takeover {
            cursor.unsent = 0;
        }
        let transfer = Transfer {
            querier: &self.parts.querier,
            context: self.parts.context(&day.1),
            sender: &mut self.sender,
            recent: &mut self.recent,
            reporter: &self.parts.reporter,
            day,
            hub_tenant,
            rules,
            warning: None,
        };
        Box::pin(state.forward(transfer, &mut cursor, revision, backlog)).await;
        // Only days that keep changing stay in memory, however long the history is.
        let keeps_changing = !is_first && was_current == state.is_current;
        self.unsaved.insert(day.clone(), (cursor, if keeps_changing { save_at } else { Instant::now() }));
    }

    async fn forget(&mut self, day: &TenantDay) {
        self.unsaved.remove(day);
        if self.days.remove(day).is_some() {
            self.files.remove(day).await;
        }
    }
}
