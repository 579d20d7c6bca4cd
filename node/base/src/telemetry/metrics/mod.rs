//! The node's Prometheus metrics.
//!
//! Metrics that Loki also has use Loki's names, so that its dashboards and alerts work. The others start with `grapevine_`. The
//! doc comment of each metric is its help text.

#[cfg(test)]
mod reference;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets, linear_buckets};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use crate::config::keys::values;
use crate::config::limits::{Limits, TenantLimits};
use crate::config::units::{ByteSize, Period};
use crate::telemetry::problems::{ProblemLabel, Problems};
use crate::telemetry::version::LOKI_VERSION;

/// Labels of a cluster-wide setting that differs between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct SettingLabel {
    /// The name of the setting.
    pub setting: String,
    /// The nodes that do not have the most common value, separated by commas.
    pub nodes: String,
}

/// Labels of request metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The route's pattern as Loki writes it (`loki_api_v1_push`), not the path: bounded.
    pub route: String,
    /// The status code of the response.
    pub status_code: String,
}

/// Labels of rejected entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Discard {
    /// The reason, named as in Loki.
    pub reason: &'static str,
    /// The tenant.
    pub tenant: String,
}

/// Labels of lines that the ingest pipeline dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PipelineDrop {
    /// The stage's `drop_counter_reason`, or its default.
    pub reason: String,
    /// The tenant that sent the lines.
    pub tenant: String,
}

/// Labels of input that was dropped or altered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LossLabel {
    /// `dropped` or `altered`.
    pub effect: &'static str,
    /// The cause.
    pub reason: &'static str,
}

/// Labels of per-tenant metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Tenant {
    /// The tenant.
    pub tenant: String,
}

/// Labels of a hub's per-site metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct SiteLabel {
    /// The site's name.
    pub site: String,
}

/// Labels of worker metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct HousekeepingLabel {
    /// The worker's name.
    pub worker: &'static str,
}

/// Labels of lines of the node's own log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LevelLabel {
    /// The log level.
    pub level: &'static str,
}

/// Labels of a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct LimitLabel {
    /// The name of the setting in `[limits]`.
    pub limit_name: String,
}

/// Labels of a tenant's own limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct OwnLimitLabel {
    /// The name of the setting in `[limits]`.
    pub limit_name: String,
    /// The tenant.
    pub user: String,
}

/// Labels of a rule group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RuleGroupLabel {
    /// Namespace and group.
    pub rule_group: String,
    /// The tenant.
    pub user: String,
}

/// Labels of notification metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReceiverLabel {
    /// The receiver's name, or the host of an Alertmanager.
    pub alertmanager: String,
}

/// Labels of the build information.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct BuildLabel {
    /// The release.
    pub version: &'static str,
    /// The version of Loki whose API this is.
    pub loki: &'static str,
}

/// Labels of the ring that a node sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RingLabel {
    /// Its digest.
    pub hash: String,
}

/// Labels of the node count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct MemberLabel {
    /// The ring state of the nodes.
    pub state: String,
}

/// Labels of what happens between peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct PeerEventLabel {
    /// What happened.
    pub event: &'static str,
}

/// Labels of reserved memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct MemoryKindLabel {
    /// The kind of work that holds it.
    pub kind: &'static str,
}

/// Labels of queries that were rejected for lack of memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct MemoryRejectionLabel {
    /// `too_large` or `busy`.
    pub reason: &'static str,
}

/// Labels of lines that were merged as retries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ProtocolLabel {
    /// How they were sent.
    pub protocol: &'static str,
}

/// Labels of deleted packs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RemovalLabel {
    /// Why they were deleted.
    pub reason: &'static str,
}

/// Lets a message through once in a while, so that a flood of one kind does not drown the log.
#[derive(Debug, Default)]
pub struct LogGate {
    last: Mutex<Option<Instant>>,
}

/// How often a gate lets a message through.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

impl LogGate {
    /// Whether to log now.
    pub fn allow(&self) -> bool {
        let now = Instant::now();
        let mut last = self.last.lock().expect("no one panics with the gate locked");
        let allowed = last.is_none_or(|last| now.duration_since(last) >= LOG_INTERVAL);
        if allowed {
            *last = Some(now);
        }
        allowed
    }
}

/// A duration's histogram: 1 ms to 32 s, doubling.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 16))
}

/// Labels of the number of hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct HostStateLabel {
    pub state: &'static str,
}

/// Labels of a host's problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, EncodeLabelSet)]
pub struct HostProblemLabel {
    pub host: String,
    pub kind: &'static str,
    pub tenant: String,
}

const PROBLEMS_HELP: &str = "Number of open problems that `grapevine doctor` reports for this node, by kind";

macro_rules! metrics {
    ($($(#[doc = $doc:literal])+ $field:ident: $kind:ty = $make:expr, $name:literal;)+) => {
        /// Every metric of a node. Cheap to share; each is counted without a lock.
        #[derive(Debug)]
        pub struct Metrics {
            registry: Registry,
            /// Lets one line about refusals into the log a second.
            pub discard_log: LogGate,
            /// The problems that need an operator.
            pub problems: Problems,
            $($(#[doc = $doc])+ pub $field: $kind,)+
        }

        impl Metrics {
            /// All at zero.
            pub fn new() -> Arc<Self> {
                let mut registry = Registry::default();
                $(
                    let $field: $kind = $make;
                    registry.register($name, concat!($($doc),+).trim().trim_end_matches('.'), $field.clone());
                )+
                let open = Family::<ProblemLabel, Gauge>::default();
                registry.register("grapevine_problems", PROBLEMS_HELP, open.clone());
                let problems = Problems::new(open);
                let metrics = Metrics { registry, discard_log: LogGate::default(), problems, $($field,)+ };
                let build = BuildLabel { version: env!("CARGO_PKG_VERSION"), loki: LOKI_VERSION };
                metrics.build_info.get_or_create(&build).set(1);
                Arc::new(metrics)
            }

            /// Gives every family a series.
            #[cfg(test)]
            fn populate(&self) {
                $(reference::Populate::populate(&self.$field);)+
            }
        }
    };
}

metrics! {
    /// Always 1. The labels give the Grapevine release and the Loki version whose API it implements.
    build_info: Family<BuildLabel, Gauge> = Family::default(), "loki_build_info";
    /// Unix time of this node's last complete backup, or 0 if there was none.
    backup_last_success: Gauge = Gauge::default(), "grapevine_backup_last_success_timestamp_seconds";
    /// 1 if this node of a site is connected to its hub, and otherwise 0. It is absent on a node without a hub.
    hub_link_up: Family<SiteLabel, Gauge> = Family::default(), "grapevine_hub_link_up";
    /// Duration of HTTP requests in seconds.
    request_seconds: Family<Request, Histogram> = Family::new_with_constructor(seconds), "loki_request_duration_seconds";
    /// Bytes of log lines received, excluding structured metadata.
    received_bytes: Family<Tenant, Counter> = Family::default(), "loki_distributor_bytes_received";
    /// Bytes of structured metadata received.
    received_metadata_bytes: Family<Tenant, Counter> = Family::default(), "loki_distributor_structured_metadata_bytes_received";
    /// Number of log lines received.
    received_lines: Family<Tenant, Counter> = Family::default(), "loki_distributor_lines_received";
    /// Number of log lines rejected.
    discarded_lines: Family<Discard, Counter> = Family::default(), "loki_discarded_samples";
    /// Bytes of log lines rejected.
    discarded_bytes: Family<Discard, Counter> = Family::default(), "loki_discarded_bytes";
    /// Number of log lines that stages of the ingest pipeline dropped.
    pipeline_dropped_lines: Family<PipelineDrop, Counter> = Family::default(), "grapevine_pipeline_dropped_lines";
    /// Number of received lines that were altered, or that a listener or the ingest pipeline dropped.
    input_losses: Family<LossLabel, Counter> = Family::default(), "grapevine_input_losses";
    /// Number of lines that were merged as retries of one of the latest 100,000 lines that this node received, by protocol.
    retried_lines: Family<ProtocolLabel, Counter> = Family::default(), "grapevine_retried_lines";
    /// Number of Grapevine's own tokens and keys that were replaced in lines, structured metadata and labels.
    /// A retry counts again.
    redacted_secrets: Family<Tenant, Counter> = Family::default(), "grapevine_redacted_secrets";
    /// Number of lines that this node has forwarded to its hub. A line that is sent again counts again.
    forward_lines: Counter = Counter::default(), "grapevine_forward_lines";
    /// Compressed bytes of the lines and digests that this node has sent to its hub for forwarding.
    forward_bytes: Counter = Counter::default(), "grapevine_forward_bytes";
    /// Number of lines that match a forwarding rule but were `rejected` by the hub, `too_large`, or `removed`
    /// before they were confirmed.
    forward_dropped_lines: Family<Discard, Counter> = Family::default(), "grapevine_forward_dropped_lines";
    /// Age in seconds of the oldest line that waits to be forwarded, or 0 while forwarding keeps up.
    forward_lag: Gauge = Gauge::default(), "grapevine_forward_lag_seconds";
    /// Number of audit records that this node has stored. A record counts once, even if it concerns several tenants.
    audit_stored: Counter = Counter::default(), "grapevine_audit_records_stored";
    /// Number of audit records that are waiting in memory to be stored.
    audit_queued: Gauge = Gauge::default(), "grapevine_audit_records_queued";
    /// Number of audit records that were dropped because the queue was full.
    audit_dropped: Counter = Counter::default(), "grapevine_audit_records_dropped";
    /// Number of open journal uploads.
    journal_uploads: Gauge = Gauge::default(), "grapevine_journal_uploads";
    /// Number of streams with entries in memory, counted once per UTC day.
    memory_streams: Gauge = Gauge::default(), "loki_ingester_memory_streams";
    /// Number of chunks in memory, including those that are not full.
    memory_chunks: Gauge = Gauge::default(), "loki_ingester_memory_chunks";
    /// Number of streams created in memory, counted once per UTC day.
    streams_created: Counter = Counter::default(), "loki_ingester_streams_created";
    /// Bytes of uncompressed blocks in memory.
    head_open_bytes: Gauge = Gauge::default(), "grapevine_head_open_bytes";
    /// Bytes of compressed blocks in memory that have not been flushed.
    head_sealed_bytes: Gauge = Gauge::default(), "grapevine_head_sealed_bytes";
    /// Bytes of text compressed into blocks. In a cluster, only one replica of a stream compresses it.
    compressed_bytes: Counter = Counter::default(), "grapevine_compressed_text_bytes";
    /// Size of the WAL on disk in bytes.
    wal_bytes: Gauge = Gauge::default(), "grapevine_wal_bytes";
    /// Number of times the WAL was synced to disk.
    wal_syncs: Counter = Counter::default(), "grapevine_wal_syncs";
    /// Number of WAL segments in which acknowledged records were damaged or missing.
    wal_corruptions: Counter = Counter::default(), "loki_ingester_wal_corruptions";
    /// Number of damaged or missing packs that were replaced with a verified copy from another node.
    repaired_packs: Counter = Counter::default(), "grapevine_repaired_packs";
    /// Number of completed scrub passes.
    scrub_passes: Counter = Counter::default(), "grapevine_scrub_passes";
    /// Number of exact duplicate lines dropped before compression.
    duplicates: Counter = Counter::default(), "grapevine_duplicate_lines";
    /// Number of packs written by flushes.
    packs_written: Counter = Counter::default(), "grapevine_packs_written";
    /// Number of chunks flushed.
    chunks_flushed: Counter = Counter::default(), "loki_ingester_chunks_flushed";
    /// Number of entries per flushed chunk.
    chunk_entries: Histogram = Histogram::new(exponential_buckets(1.0, 4.0, 10)), "loki_ingester_chunk_entries";
    /// Compressed size of flushed chunks in bytes.
    chunk_bytes: Histogram = Histogram::new(exponential_buckets(1024.0, 2.0, 12)), "loki_ingester_chunk_size_bytes";
    /// Number of blocks in a flushed chunk, as a fraction of the maximum.
    chunk_utilization: Histogram = Histogram::new(linear_buckets(0.25, 0.25, 4)), "loki_ingester_chunk_utilization";
    /// Age of the first entry of a chunk when it is flushed, in seconds.
    chunk_age: Histogram = Histogram::new(exponential_buckets(60.0, 2.0, 10)), "loki_ingester_chunk_age_seconds";
    /// Number of packs in the spool that are waiting to be uploaded to the chunk store.
    spool_packs: Gauge = Gauge::default(), "grapevine_spool_packs";
    /// Alias of `grapevine_spool_packs`.
    flush_queue: Gauge = spool_packs.clone(), "loki_ingester_flush_queue_length";
    /// Bytes of packs in the spool that are waiting to be uploaded to the chunk store.
    spool_bytes: Gauge = Gauge::default(), "grapevine_spool_bytes";
    /// Number of failed uploads to the chunk store.
    store_errors: Counter = Counter::default(), "grapevine_chunk_store_errors";
    /// Number of queries that returned a partial result with a warning.
    incomplete_answers: Counter = Counter::default(), "grapevine_incomplete_answers";
    /// Number of subqueries that were retried after a node failed to run them.
    pieces_retried: Counter = Counter::default(), "grapevine_query_pieces_retried";
    /// Memory budget of the node in bytes.
    memory_budget: Gauge = Gauge::default(), "grapevine_memory_budget_bytes";
    /// Bytes of the memory budget reserved by queries.
    memory_reserved_queries: Gauge = Gauge::default(), "grapevine_memory_query_bytes";
    /// Bytes of the memory budget reserved by flushes and compactions.
    memory_reserved_background: Family<MemoryKindLabel, Gauge> = Family::default(), "grapevine_memory_background_bytes";
    /// Number of queries that are waiting for memory.
    memory_waiting: Gauge = Gauge::default(), "grapevine_memory_waiting_queries";
    /// Number of times a query was restarted because other queries were using the memory that it needed.
    memory_restarts: Counter = Counter::default(), "grapevine_memory_query_restarts";
    /// Number of queries and subqueries rejected for lack of memory.
    memory_rejections: Family<MemoryRejectionLabel, Counter> = Family::default(), "grapevine_memory_rejected_queries";
    /// Used fraction of the file system that holds the data directory, from 0 to 1.
    disk_used: Gauge<f64, AtomicU64> = Gauge::default(), "grapevine_disk_used_ratio";
    /// Bytes of old days that eviction can free on the file system of the data directory. It is 0 without eviction.
    disk_evictable: Gauge = Gauge::default(), "grapevine_disk_evictable_bytes";
    /// Highest disk threshold exceeded: 0 for none, 1 for evicting old days, 2 for rejecting pushes, 3 for read-only.
    disk_watermark: Gauge = Gauge::default(), "grapevine_disk_watermark";
    /// Alias of `grapevine_disk_watermark`.
    disk_rung: Gauge = disk_watermark.clone(), "grapevine_disk_rung";
    /// Number of rounds that a background worker has run.
    housekeeping_rounds: Family<HousekeepingLabel, Counter> = Family::default(), "grapevine_housekeeping_rounds";
    /// Number of failed rounds of a background worker.
    housekeeping_errors: Family<HousekeepingLabel, Counter> = Family::default(), "grapevine_housekeeping_errors";
    /// Number of known steps that remain in the current round of a background worker.
    worker_steps_left: Family<HousekeepingLabel, Gauge> = Family::default(), "grapevine_worker_steps_left";
    /// Bytes processed by a background worker that supports a rate limit.
    worker_bytes: Family<HousekeepingLabel, Counter> = Family::default(), "grapevine_worker_bytes";
    /// Number of times a day of data was deleted by retention or disk eviction.
    days_dropped: Counter = Counter::default(), "grapevine_days_dropped";
    /// Number of pack files deleted from any store, by reason.
    packs_deleted: Family<RemovalLabel, Counter> = Family::default(), "grapevine_packs_deleted";
    /// Number of damaged daily index files that were moved aside to be rebuilt.
    index_days_damaged: Counter = Counter::default(), "grapevine_index_damaged_days";
    /// Number of packs replaced by compaction or a rewrite.
    packs_merged: Counter = Counter::default(), "grapevine_packs_merged";
    /// Number of packs rewritten to apply delete requests.
    packs_erased: Counter = Counter::default(), "grapevine_packs_erased";
    /// Number of delete requests processed.
    deletes_processed: Counter = Counter::default(), "loki_compactor_delete_requests_processed";
    /// Number of objects in the chunk store that are not indexed and cannot be read as packs.
    orphans: Gauge = Gauge::default(), "grapevine_chunk_store_orphans";
    /// Number of indexed packs that were missing from the chunk store at the last check.
    missing_packs: Gauge = Gauge::default(), "grapevine_chunk_store_missing_packs";
    /// Always 1. The label is a hash of the ring, which is equal on nodes that have the same view of the cluster.
    ring: Family<RingLabel, Gauge> = Family::default(), "grapevine_ring_hash";
    /// Number of nodes in the cluster, by ring state.
    members: Family<MemberLabel, Gauge> = Family::default(), "grapevine_members";
    /// Number of live nodes in the cluster, including this one.
    members_live: Gauge = Gauge::default(), "grapevine_members_live";
    /// Number of peers with an open connection.
    peers_connected: Gauge = Gauge::default(), "grapevine_peers_connected";
    /// Number of events on the peer port. Connection attempts without the cluster key are only visible here.
    peer_events: Family<PeerEventLabel, Counter> = Family::default(), "grapevine_peer_events";
    /// Number of pushes on this node that another replica had not confirmed in the last anti-entropy round, counted once
    /// for each such replica.
    replica_deficit: Gauge = Gauge::default(), "grapevine_replica_deficit";
    /// Number of failed writes to a replica.
    replica_failures: Counter = Counter::default(), "grapevine_replica_failures";
    /// Number of writes that skipped a replica because too much data was already in flight to it.
    replica_lags: Counter = Counter::default(), "grapevine_replica_lags";
    /// Number of push fragments that anti-entropy sent to replicas that were missing them.
    repaired_pushes: Counter = Counter::default(), "grapevine_repaired_pushes";
    /// Bytes that anti-entropy sent to replicas that were missing them.
    repaired_bytes: Counter = Counter::default(), "grapevine_repaired_bytes";
    /// Number of failed announcements of a pack to another node. They are retried.
    announce_failures: Counter = Counter::default(), "grapevine_announce_failures";
    /// Bytes of packs fetched from other nodes.
    fetched_bytes: Counter = Counter::default(), "grapevine_fetched_pack_bytes";
    /// Number of messages in the node's own log.
    log_messages: Family<LevelLabel, Counter> = Family::default(), "loki_internal_log_messages";
    /// Values of the numeric and Boolean settings in `[limits]`. Sizes are in bytes and durations in seconds.
    limits: Family<LimitLabel, Gauge<f64, AtomicU64>> = Family::default(), "loki_overrides_defaults";
    /// Values of the numeric and Boolean limits of tenants that have overrides.
    own_limits: Family<OwnLimitLabel, Gauge<f64, AtomicU64>> = Family::default(), "loki_overrides";
    /// Number of rules in a rule group.
    rules: Family<RuleGroupLabel, Gauge> = Family::default(), "loki_prometheus_rule_group_rules";
    /// Number of rule evaluations.
    rule_evaluations: Family<RuleGroupLabel, Counter> = Family::default(), "loki_prometheus_rule_evaluations";
    /// Number of rule evaluations that failed or returned a partial result.
    rule_failures: Family<RuleGroupLabel, Counter> = Family::default(), "loki_prometheus_rule_evaluation_failures";
    /// Number of rule group evaluations.
    rule_rounds: Family<RuleGroupLabel, Counter> = Family::default(), "loki_prometheus_rule_group_iterations";
    /// Number of scheduled rule group evaluations that were skipped.
    rule_rounds_missed: Family<RuleGroupLabel, Counter> = Family::default(), "loki_prometheus_rule_group_iterations_missed";
    /// Unix time of the last evaluation of a rule group.
    rule_last_at: Family<RuleGroupLabel, Gauge<f64, AtomicU64>> = Family::default(),
        "loki_prometheus_rule_group_last_evaluation_timestamp_seconds";
    /// Duration of the last evaluation of a rule group in seconds.
    rule_last_took: Family<RuleGroupLabel, Gauge<f64, AtomicU64>> = Family::default(),
        "loki_prometheus_rule_group_last_duration_seconds";
    /// Evaluation interval of a rule group in seconds.
    rule_interval: Family<RuleGroupLabel, Gauge<f64, AtomicU64>> = Family::default(),
        "loki_prometheus_rule_group_interval_seconds";
    /// Number of notifications that a receiver or an Alertmanager accepted.
    notifications: Family<ReceiverLabel, Counter> = Family::default(), "loki_prometheus_notifications_sent";
    /// Number of failed attempts to send a notification.
    notification_errors: Family<ReceiverLabel, Counter> = Family::default(), "loki_prometheus_notifications_errors";
    /// Number of notifications that are queued on this node.
    notifications_queued: Family<ReceiverLabel, Gauge> = Family::default(), "loki_prometheus_notifications_queue_length";
    /// Number of notifications dropped because the queue was full or the receiver rejected their content.
    notifications_dropped: Family<ReceiverLabel, Counter> = Family::default(), "loki_prometheus_notifications_dropped";
    /// Number of listed hosts, by state.
    hosts: Family<HostStateLabel, Gauge> = Family::default(), "grapevine_hosts";
    /// 1 for each problem that a host currently has.
    host_problems: Family<HostProblemLabel, Gauge> = Family::default(), "grapevine_host_problem";
    /// 1 if a site has a responsive link to any node of this hub, and otherwise 0.
    site_up: Family<SiteLabel, Gauge> = Family::default(), "grapevine_hub_site_up";
    /// Unix time at which any node of this hub last heard from a site.
    site_last_seen: Family<SiteLabel, Gauge> = Family::default(), "grapevine_hub_site_last_seen_timestamp_seconds";
    /// Forwarding lag in seconds that a connected site reports.
    site_lag: Family<SiteLabel, Gauge> = Family::default(), "grapevine_hub_site_lag_seconds";
    /// Number of bytes that this node sent to a site.
    site_sent: Family<SiteLabel, Counter> = Family::default(), "grapevine_hub_site_sent_bytes";
    /// Number of bytes that this node received from a site.
    site_received: Family<SiteLabel, Counter> = Family::default(), "grapevine_hub_site_received_bytes";
    /// Number of connections from sites that this node rejected.
    site_rejections: Counter = Counter::default(), "grapevine_hub_rejected_connections";
    /// The value of `hub.alert_after` in seconds, or 0 on a node without sites.
    site_alert_after: Gauge = Gauge::default(), "grapevine_hub_alert_after_seconds";
    /// 1 for each cluster-wide setting that differs between nodes.
    differing_settings: Family<SettingLabel, Gauge> = Family::default(), "grapevine_cluster_setting_differs";
    /// Always 0, because a panic ends the process. It exists for Loki's dashboards and alerts.
    panics: Counter = Counter::default(), "loki_panic";
}

impl Metrics {
    /// Shows what limits there are.
    pub fn show_limits(&self, limits: &TenantLimits) {
        for (limit_name, value) in numbers(limits.everyone()) {
            self.limits.get_or_create(&LimitLabel { limit_name }).set(value);
        }
        // A tenant may have had limits of its own before.
        self.own_limits.clear();
        for (user, own) in limits.overridden() {
            for (limit_name, value) in numbers(own) {
                let label = OwnLimitLabel { limit_name, user: user.to_owned() };
                self.own_limits.get_or_create(&label).set(value);
            }
        }
    }

    /// Everything, as `/metrics` shows it.
    pub fn text(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("a String takes whatever is written to it");
        text
    }
}

/// Limits that are numbers: sizes in bytes, periods in seconds, switches as 0 or 1.
fn numbers(limits: &Limits) -> Vec<(String, f64)> {
    let number = |value: &toml::Value| match value {
        toml::Value::Integer(number) => Some(*number as f64),
        toml::Value::Float(number) => Some(*number),
        toml::Value::Boolean(is_on) => Some(f64::from(u8::from(*is_on))),
        toml::Value::String(text) => {
            let period = text.parse::<Period>().ok().map(|period| period.0.as_secs_f64());
            period.or_else(|| text.parse::<ByteSize>().ok().map(|size| size.0 as f64))
        }
        _ => None,
    };
    let all = values(limits).into_iter();
    all.filter_map(|(name, value)| Some((name, number(&value)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::{Discard, Metrics};
    use crate::config::limits::{Limits, TenantLimits};
    use crate::config::units::ByteSize;

    #[test]
    fn limits_are_shown_as_numbers() {
        let own = Limits { max_line_size: ByteSize(7), volume_enabled: false, ..Limits::default() };
        let metrics = Metrics::new();
        metrics.show_limits(&TenantLimits::new(Limits::default(), [("a".to_owned(), own)]));
        let text = metrics.text();
        for line in [
            "loki_overrides_defaults{limit_name=\"max_line_size\"} 262144.0\n",
            "loki_overrides_defaults{limit_name=\"query_timeout\"} 60.0\n",
            "loki_overrides_defaults{limit_name=\"max_query_series\"} 500.0\n",
            "loki_overrides_defaults{limit_name=\"ingestion_rate_mb\"} 4.0\n",
            "loki_overrides{limit_name=\"max_line_size\",user=\"a\"} 7.0\n",
            "loki_overrides{limit_name=\"volume_enabled\",user=\"a\"} 0.0\n",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }

    #[test]
    fn counters_appear_under_lokis_names() {
        let metrics = Metrics::new();
        let discard = Discard { reason: "line_too_long", tenant: "fake".into() };
        metrics.discarded_lines.get_or_create(&discard).inc_by(3);
        let text = metrics.text();
        let line = r#"loki_discarded_samples_total{reason="line_too_long",tenant="fake"} 3"#;
        assert!(text.contains(line), "{text}");
    }

    /// What packages bring for Prometheus and Grafana.
    #[test]
    fn the_alerts_and_the_dashboard_use_only_existing_metrics() {
        let alerts = include_str!("../../../../../scripts/packages/alerts.yml");
        let dashboard = include_str!("../../../../../scripts/packages/dashboard.json");
        serde_json::from_str::<serde_json::Value>(dashboard).unwrap();
        assert!((1..=17).contains(&alerts.matches("- alert: ").count()), "nobody heeds more");
        // Families that have no member yet are not in the text.
        let there_are = include_str!("mod.rs");
        let metric = regex::Regex::new("(grapevine|loki)_[a-z_]+").unwrap();
        let asked = alerts.lines().filter(|line| line.contains("expr: ")).chain(dashboard.lines());
        let names: Vec<&str> =
            asked.flat_map(|line| metric.find_iter(line)).map(|name| name.as_str()).collect();
        assert!(names.len() > 25, "both were read: {names:?}");
        for name in names {
            let own = name.trim_end_matches("_total").trim_end_matches("_bucket");
            let is_registered = |form: String| there_are.contains(&form);
            assert!(
                is_registered(format!(", {own:?};")) || is_registered(format!("register({own:?}")),
                "{name}"
            );
        }
    }
}
