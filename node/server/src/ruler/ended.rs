//! The history of alerts: stores a log line for each alert that ends, and finds those lines.
//!
//! The node that ends an alert writes its record. Records are stored in the tenant of the audit trail, which no client can push
//! to and no query of a user's tenant reads. Their label `tenant` is not a valid tenant name, so queries and rules on the audit
//! trail do not match them either, in any release.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use grapevine_base::policy::{Policy, selectors, selects_audit};
use grapevine_base::runtime::exec::{Lane, lock};
use grapevine_base::telemetry::metrics::LogGate;
use grapevine_ingest::push::error::PushError;
use grapevine_ingest::push::formats::lines::{Line, StreamLines};
use grapevine_ingest::tenant::{AUDIT_LABEL, AUDIT_TENANT};
use grapevine_logql::ast::Expr;
use grapevine_logql::print::to_query;
use grapevine_logql::quote::quote;
use grapevine_querier::response::error::QueryError;
use grapevine_querier::response::result::Value;
use grapevine_querier::response::warnings::texts_of;
use grapevine_querier::{LogQuery, Querier, QueryContext};
use grapevine_ruler::evaluate::Alert;
use grapevine_ruler::facts::{Key, What};
use grapevine_ruler::history::{Record, ended};
use grapevine_ruler::new_errors::service_of;
use grapevine_ruler::{Labels, SECOND, evidence, rfc3339};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::Ruler;
use super::identity::identified;
use crate::metadata::rules::kept::Name;

/// The value of the label `__audit__`.
const KIND: &str = "alert";
/// Maximum size of the records that wait to be stored. More bridges a longer outage.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// Maximum size of one write, unless a single record is larger.
const BATCH_BYTES: usize = 1 << 20;
/// The pause after a failed write.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a shutdown waits for the queued records to be stored.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of records that one request reads.
pub(super) const RECORDS_MAX: usize = 10_000;
/// How far the clock of the node that wrote a record may have been ahead, ns.
pub(super) const CLOCK_LEAD: i64 = 3600 * SECOND;
/// The number of alerts whose lines are looked up concurrently.
const LOOKUPS_AT_ONCE: usize = 4;

/// The records that are not stored yet.
#[derive(Debug, Default)]
pub(super) struct Unstored {
    queue: Mutex<Queue>,
    queued: Notify,
    /// Held during a write, so that no record is written twice.
    writing: tokio::sync::Mutex<()>,
    drop_log: LogGate,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<QueuedLine>,
    bytes: usize,
    /// When a record was last dropped, ns.
    dropped_at: Option<i64>,
}

#[derive(Debug)]
struct QueuedLine {
    tenant: String,
    at: i64,
    text: Vec<u8>,
}

/// The ended alerts that a request has found.
#[derive(Debug)]
pub(crate) struct EndedAlerts {
    pub(crate) records: Vec<Record>,
    /// Whether there are more than could be read.
    pub(crate) is_truncated: bool,
    pub(crate) warnings: Vec<String>,
}

impl Ruler {
    /// Queues the records of the alerts that these facts are about to end.
    pub(super) fn record_ended_alerts(&self, news: &[(Key, What)]) {
        for (key, what) in news {
            let (Key::Group { tenant, namespace, group }, What::Group(new)) = (key, what) else { continue };
            let now: i64 = self.parts.env.clock.now();
            let alerts: Option<Vec<(u64, Alert)>> =
                self.parts.alerts.look(|facts| Some(ended((namespace, group), facts.group(key)?, new, now)));

            let mut exprs: BTreeMap<u64, Option<String>> = BTreeMap::new();
            for (identity, alert) in alerts.into_iter().flatten() {
                let expr: &Option<String> = exprs.entry(identity).or_insert_with(|| {
                    let name =
                        Name { tenant: tenant.clone(), namespace: namespace.clone(), group: group.clone() };
                    self.expr_of(&name, identity)
                });
                self.queue_record(tenant, &Record::new(&self.exported(&alert, tenant), expr.clone()));
            }
        }
    }

    /// A rule's expression in LogQL, without the bare names of recorded series.
    fn expr_of(&self, name: &Name, identity: u64) -> Option<String> {
        let groups = self.parts.rules.known();
        let (_, rule) = identified(groups.get(name)?.group.as_ref()?).find(|(own, _)| *own == identity)?;

        Some(to_query(&self.parts.rules.parse(&name.tenant, &rule.expr).ok()?))
    }

    pub(super) fn queue_record(&self, tenant: &str, record: &Record) {
        let text: Vec<u8> = serde_json::to_vec(record).expect("a record has only text keys");
        let mut queue = lock(&self.unstored.queue);

        if queue.bytes + text.len() > QUEUE_BYTES_MAX {
            queue.dropped_at = Some(record.ended);
            if self.unstored.drop_log.allow() {
                tracing::warn!(
                    "dropped the records of ended alerts, because too many are waiting to be stored"
                );
            }
            return;
        }

        queue.bytes += text.len();
        queue.lines.push_back(QueuedLine { tenant: tenant.to_owned(), at: record.ended, text });
        self.unstored.queued.notify_one();
    }

    /// Stores records as they are queued, until the future is dropped.
    pub(super) async fn keep_storing_ended_alerts(&self) {
        loop {
            self.unstored.queued.notified().await;

            let mut has_failed: bool = false;
            while let Err(error) = self.store_ended_alerts().await {
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(%error, "failed to store the history of alerts; retrying");
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Stores the queued records at shutdown.
    pub(crate) async fn finish_ended_alerts(&self) {
        if !matches!(timeout(FLUSH_TIMEOUT, self.store_ended_alerts()).await, Ok(Ok(()))) {
            let records: usize = lock(&self.unstored.queue).lines.len();
            tracing::warn!(
                records,
                "failed to store the records of ended alerts before the shutdown; they are lost"
            );
        }
    }

    pub(super) async fn store_ended_alerts(&self) -> Result<(), PushError> {
        let _writing = self.unstored.writing.lock().await;

        loop {
            let (streams, count) = lock(&self.unstored.queue).batch();
            if count == 0 {
                return Ok(());
            }

            Box::pin(self.parts.distributor.store_audit_records(streams)).await?;
            lock(&self.unstored.queue).remove(count);
        }
    }

    /// The ended alerts that fired at some time from `start` to the exclusive `end` (ns), and that a policy may see. An alert can
    /// have several records after a network partition.
    pub(crate) async fn ended_alerts(
        &self,
        tenant: &str,
        policy: Arc<Policy>,
        (start, end): (i64, i64),
    ) -> Result<EndedAlerts, QueryError> {
        // The queue is read first, so that a record which is stored meanwhile is not missed.
        let (mut lines, dropped_at): (Vec<Vec<u8>>, Option<i64>) = {
            let queue = lock(&self.unstored.queue);
            let own = queue.lines.iter().filter(|line| line.tenant == tenant);
            (own.map(|line| line.text.clone()).collect(), queue.dropped_at)
        };

        let selector: String = selector(tenant);
        let Expr::Log(log) =
            Querier::parse(&format!("{selector} | json since=\"since\" | since <= {}", end.max(0)))?
        else {
            unreachable!("the text is a log query")
        };
        let until: i64 = self.parts.env.clock.now().max(end).saturating_add(CLOCK_LEAD);
        let query = LogQuery { log, start, end: until, limit: RECORDS_MAX, forward: false, interval: 0 };
        let context = QueryContext::of(&self.parts.limits, &[Arc::from(AUDIT_TENANT)]);
        let querier: Querier = self.parts.querier.restricted(Arc::new(Policy::unrestricted()));
        let result = Box::pin(querier.lines(&context, query)).await?;

        let mut warnings = texts_of(&result.warnings);
        warnings.extend(dropped_at.filter(|at| *at >= start).map(|at| {
            format!(
                "some alerts that ended until {} are missing, because their records could not be stored",
                rfc3339(at)
            )
        }));
        let stored = if let Value::Lines(stored) = result.value { stored } else { Vec::new() };
        let is_truncated: bool = stored.len() >= RECORDS_MAX;

        let tenant: String = tenant.to_owned();
        let read = move || {
            lines.extend(stored.iter().map(|found| found.line.to_vec()));
            let records = lines.iter().filter_map(|line| serde_json::from_slice::<Record>(line).ok());
            records
                .filter(|one| one.since < end && one.ended >= start && may_see(&policy, &tenant, one))
                .collect()
        };
        Ok(EndedAlerts { records: self.parts.env.exec.run(Lane::Scan, read).await, is_truncated, warnings })
    }

    /// The alerts of these records with the lines that are still stored, and warnings about lines that could not be read.
    pub(crate) async fn with_lines(&self, tenant: &str, records: Vec<Record>) -> (Vec<Alert>, Vec<String>) {
        let context = &QueryContext::of(&self.parts.limits, &[Arc::from(tenant)]);
        let lookups =
            stream::iter(records).map(|record: Record| Box::pin(self.alert_with_lines(context, record)));
        let (alerts, warnings): (Vec<Alert>, Vec<Vec<String>>) =
            lookups.buffered(LOOKUPS_AT_ONCE).unzip().await;

        (alerts, warnings.concat())
    }

    async fn alert_with_lines(&self, context: &QueryContext, record: Record) -> (Alert, Vec<String>) {
        let mut alert: Alert = record.alert();
        let (Ok(Expr::Log(log)), Some(&start), Some(last)) =
            (Querier::parse(&record.query), record.lines.first(), record.lines.last())
        else {
            return (alert, Vec::new());
        };

        let end: i64 = last.saturating_add(1);
        let query = LogQuery { log, start, end, limit: record.lines.len(), forward: false, interval: 0 };
        match self.querier(context).lines(context, query).await {
            Ok(result) => {
                if let Value::Lines(lines) = result.value {
                    alert.proof.lines =
                        lines.iter().rev().map(|one| evidence::line(one.timestamp, &one.line)).collect();
                }
                (alert, texts_of(&result.warnings))
            }
            Err(error) => (alert, vec![format!("failed to read the lines of an alert: {error}")]),
        }
    }
}

impl Queue {
    /// The oldest lines as streams, and their number.
    fn batch(&self) -> (Vec<StreamLines>, usize) {
        let mut tenants: BTreeMap<&str, Vec<Line>> = BTreeMap::new();
        let mut bytes: usize = 0;

        for QueuedLine { tenant, at, text } in &self.lines {
            if bytes >= BATCH_BYTES {
                break;
            }
            bytes += text.len();
            tenants.entry(tenant).or_default().push(Line {
                timestamp: *at,
                text: text.clone(),
                metadata: Vec::new(),
            });
        }

        let count: usize = tenants.values().map(Vec::len).sum();
        let streams = tenants.into_iter().map(|(tenant, lines)| {
            let labels =
                Labels::from([(AUDIT_LABEL.into(), KIND.into()), ("tenant".into(), tenant_label(tenant))]);
            StreamLines { labels: labels.into_iter().collect(), lines }
        });
        (streams.collect(), count)
    }

    fn remove(&mut self, count: usize) {
        self.bytes -= self.lines.drain(..count).map(|line| line.text.len()).sum::<usize>();
    }
}

/// The selector for the records of a tenant.
pub(super) fn selector(tenant: &str) -> String {
    format!("{{{AUDIT_LABEL}=\"{KIND}\", tenant={}}}", quote(&tenant_label(tenant)))
}

fn tenant_label(tenant: &str) -> String {
    format!("alerts/{tenant}")
}

/// Whether a policy allows everything that an alert's rule could read. Without the rule, it must allow all streams of the tenant,
/// or those of the service whose errors the alert is about.
fn may_see(policy: &Policy, tenant: &str, record: &Record) -> bool {
    let is_open: bool = policy.filter(tenant).is_open();
    let allows = |text: &str| match Querier::parse(text) {
        Ok(expr) if is_open && !selectors(&expr).into_iter().any(selects_audit) => true,
        Ok(expr) => policy.contains(tenant, &expr),
        Err(_) => false,
    };

    policy.is_unrestricted()
        || record.expr.is_none()
            && service_of(&record.labels).is_some_and(|name| policy.filter(tenant).contains_service(name))
        || record.expr.as_deref().map_or(is_open, allows)
            && (record.query.is_empty() || allows(&record.query))
}
