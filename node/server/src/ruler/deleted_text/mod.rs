//! Removes the text of deleted lines from alerts, queued notifications and the history of alerts.
//!
//! Text is not compared with a request, because a label does not show which line it came from. Instead, [`sources`] looks for it
//! in the lines that remain. That also works on a node that returns after the others have deleted the lines.

mod history;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use grapevine_base::runtime::exec::lock;
use grapevine_ingest::deletes::request::Name;
use grapevine_ingest::deletes::{DeleteRequest, Deletes};
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::selector::Selector;
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::facts::Facts;
use grapevine_storage::index::Day;
use tokio::time::Instant;

use self::sources::Sources;
use super::Ruler;
use crate::compactor::apply_deletes::copies::AlertCopies;
use crate::compactor::disk_eviction::LAST_EVICTION;
use crate::metadata::rules::erasure::{Erasure, identity};

/// How long a request waits for complete results. After that, text that cannot be found counts as deleted, so that a lost pack
/// does not hold the request forever. A shorter time removes more text that should stay.
const INCOMPLETE_WAIT: Duration = Duration::from_secs(10 * 60);

/// Applies delete requests to the alerts.
#[derive(Debug)]
pub(crate) struct AlertEraser {
    ruler: Arc<Ruler>,
    deletes: Arc<Deletes>,
    progress: Mutex<BTreeMap<Name, Progress>>,
}

/// What earlier rounds have found for a request.
#[derive(Debug, Default)]
struct Progress {
    /// The fingerprints of the alerts whose text was found in the remaining lines.
    intact: BTreeSet<u64>,
    /// When a query first had a partial result.
    incomplete_since: Option<Instant>,
}

#[async_trait::async_trait]
impl AlertCopies for AlertEraser {
    async fn erase(&self, request: &DeleteRequest, is_last: bool) -> Result<bool> {
        if injected::is("keeps-deleted-text-in-alerts") {
            return Ok(true);
        }

        let progress: Progress = {
            let mut all = lock(&self.progress);
            all.retain(|name, _| self.deletes.applies(name));
            all.remove(&request.name()).unwrap_or_default()
        };
        let mut sources = Sources::new(&self.ruler, &self.deletes, request, progress)?;
        sources.evicted_until = self.evicted_until(request).await;

        // An alert that has left the state cannot add a record to the history anymore.
        let erased: Result<bool> = async {
            self.erase_state(request, &mut sources, is_last).await?;
            self.erase_history(request, &mut sources).await
        }
        .await;

        let is_complete: bool = sources.is_complete();
        lock(&self.progress).insert(request.name(), sources.into_progress());
        Ok(erased? && is_complete)
    }
}

impl AlertEraser {
    pub(crate) fn new(ruler: Arc<Ruler>, deletes: Arc<Deletes>) -> Self {
        AlertEraser { ruler, deletes, progress: Mutex::default() }
    }

    /// The end of the days that had been evicted when a request was created, ns.
    async fn evicted_until(&self, request: &DeleteRequest) -> i64 {
        let own = LAST_EVICTION.load(&self.ruler.parts.env).await.ok().flatten();
        let Some((day, at)) = own else { return i64::MIN };

        *Day(day.saturating_add((at <= request.created_at).into())).timestamps().start()
    }

    async fn erase_state(
        &self,
        request: &DeleteRequest,
        sources: &mut Sources<'_>,
        is_last: bool,
    ) -> Result<()> {
        let (alerts, tenant) = (self.ruler.alerts(), request.tenant.as_str());
        let mut erasure: Erasure = alerts.look(|facts| late_streams(facts, request))?;

        for alert in alerts.look(|facts| copies(facts, tenant)) {
            if let Some(text) = sources.deleted_text(&alert, None).await {
                erasure.add_alert(identity(tenant, &alert), text);
            }
        }
        alerts.erase(erasure);

        // Without the record of a group, a node would accept an older version from a node that was down, and repeat it.
        if is_last {
            let mut erasure = Erasure::default();
            alerts.look(|facts| erasure.add_unused_groups(facts, tenant, request.start));
            alerts.erase(erasure);
        }
        alerts.save().await
    }
}

/// A tenant's alerts in rules, queues and backlogs. A copy without a query is left out if another one has it.
fn copies(facts: &Facts, tenant: &str) -> Vec<Alert> {
    let alerts =
        facts.iter().filter(|(key, _)| key.tenant() == tenant).flat_map(|(_, fact)| fact.what.alerts());
    let (mut all, bare): (Vec<&Alert>, Vec<&Alert>) = alerts.partition(|alert| !alert.proof.query.is_empty());

    let known: BTreeSet<u64> = all.iter().map(|alert| identity(tenant, alert)).collect();
    all.extend(bare.into_iter().filter(|alert| !known.contains(&identity(tenant, alert))));
    all.into_iter().cloned().collect()
}

/// The labels of the request's streams in the notices of late lines.
fn late_streams(facts: &Facts, request: &DeleteRequest) -> Result<Erasure> {
    let selector = Selector::compile(&parse_any_log(&request.query)?.selector)?;
    let late = facts.late(&request.tenant).flat_map(|(_, late)| late);
    let mut erasure = Erasure::default();

    for labels in
        late.filter(|late| late.from <= request.end && request.start <= late.to).flat_map(|late| &late.labels)
    {
        if selector
            .matches(&Vec::from_iter(labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))))
        {
            erasure.add_stream(labels);
        }
    }
    Ok(erasure)
}
