//! Per-tenant limits: Loki's `limits_config`, with Loki's names, defaults and error texts.
//!
//! `[limits]` applies to all tenants, and `[tenants.<id>.limits]` overrides individual settings. Where a default differs from
//! Loki's, the setting's description says so, and Loki's value gives Loki's behavior.

pub mod blocked;
pub mod elsewhere;
pub mod generic_fields;
pub mod otlp;
pub mod retention;
pub mod service_name;
pub mod soft;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grapevine_logql::level::{LevelSources, USUAL_FIELDS, USUAL_JSON_DEPTH};
use serde::{Deserialize, Serialize};

pub use self::blocked::{BlockedQuery, QueryKind};
use self::generic_fields::GenericFields;
use self::otlp::OtlpConfig;
use self::service_name::DEFAULT_SOURCES;
use self::soft::SoftLimit;
use crate::config::keys::table;
use crate::config::latest::{Latest, TooOften};
use crate::config::sections::audit::AUDIT_TENANT;
use crate::config::sections::server::Tenancy;
use crate::config::units::{ByteSize, Period};

/// Streams with a retention of their own, at most: each is tried on each stream.
const RETENTION_STREAMS_MAX: usize = 256;

table! {
    /// Ingestion, query and retention limits for each tenant. `[tenants.<id>.limits]` accepts the same settings and
    /// overrides them for one tenant. A soft limit rejects entries only if it is set, or if `tenancy` is `header`.
    LimitsWritten => Limits {
        /// Maximum average ingest rate of a tenant, in MB (2^20 bytes) per second. A push above the rate is rejected as a
        /// whole with 429. 0 means no limit, and is the default if `tenancy` is `single`.
        ingestion_rate_mb: f64 = 4.0,
        /// Scope of `ingestion_rate_mb`. With `local` it applies to each node. With `global` it applies to the cluster and
        /// is divided among the live nodes. Loki's default is `global`; here it is `local` because most clients push to one
        /// node.
        ingestion_rate_strategy: RateStrategy = RateStrategy::Local,
        /// Burst size for `ingestion_rate_mb`, in MB (2^20 bytes). A larger push is accepted once half of the burst is
        /// available, and later pushes are rejected until it is paid off.
        ingestion_burst_size_mb: f64 = 6.0,
        /// Maximum ingest rate of one stream, in bytes per second. Entries above the rate are rejected with 429, and the
        /// other streams of the push are stored. 0 means no limit, and is the default if `tenancy` is `single`.
        per_stream_rate_limit: ByteSize = ByteSize::mib(3),
        /// Burst size for `per_stream_rate_limit`.
        per_stream_rate_limit_burst: ByteSize = ByteSize::mib(15),
        /// Maximum number of active streams of a tenant in the whole cluster. Further streams are rejected with 429. Each
        /// active stream uses memory on its replicas. 0 means no limit, and is the default if `tenancy` is `single`.
        max_global_streams_per_user: usize = 5000,
        /// Rejects entries older than `reject_old_samples_max_age`. Loki's default is `true`; here late entries have no
        /// extra cost, so they are accepted within the retention period.
        reject_old_samples: bool = false,
        /// Maximum age of an entry if `reject_old_samples` is on.
        reject_old_samples_max_age: Period = Period::days(7),
        /// How much older an entry may be than the newest entry of its stream. 0 means no limit. Loki uses half of its
        /// `max_chunk_age`, which gives `1h`.
        max_out_of_order_age: Period = Period::ZERO,
        /// How far in the future the timestamp of an entry may be, to allow for clock skew. It is a soft limit: by
        /// default, a later entry gets its arrival time.
        creation_grace_period: Period = Period::seconds(600),
        /// Maximum size of a line. 0 means no limit. It is a soft limit: by default, a longer line is stored in pieces.
        max_line_size: ByteSize = ByteSize::kib(256),
        /// Truncates lines that exceed `max_line_size` instead of splitting or rejecting them.
        max_line_size_truncate: bool = false,
        /// Suffix appended to a truncated line. It counts toward `max_line_size`.
        max_line_size_truncate_identifier: String = String::new(),
        /// Maximum length of a label name, in bytes. It is a soft limit: by default, a longer label becomes structured
        /// metadata.
        max_label_name_length: usize = 1024,
        /// Maximum length of a label value, in bytes. It is a soft limit: by default, a longer label becomes structured
        /// metadata.
        max_label_value_length: usize = 2048,
        /// Maximum number of labels of a stream, not counting `service_name`. It is a soft limit: by default, further
        /// labels become structured metadata.
        max_label_names_per_series: usize = 15,
        /// Labels that every pushed stream must have.
        enforced_labels: Vec<String> = Vec::new(),
        /// Accepts structured metadata. If it is off, entries with structured metadata are rejected.
        allow_structured_metadata: bool = true,
        /// Maximum total size of the names and values in an entry's structured metadata. 0 means no limit. It is a soft
        /// limit: by default, the excess is appended to the line.
        max_structured_metadata_size: ByteSize = ByteSize::kib(64),
        /// Maximum number of name-value pairs in an entry's structured metadata. 0 means no limit. It is a soft limit: by
        /// default, the excess is appended to the line.
        max_structured_metadata_entries_count: usize = 128,
        /// Labels from which `service_name` is derived if a stream does not have it. The first label that is present is
        /// used. An empty list turns this off. Grafana's Logs Drilldown needs `service_name`.
        discover_service_name: Vec<String> = DEFAULT_SOURCES.map(String::from).to_vec(),
        /// Adds `detected_level` to each entry in query results. It is computed at query time and is not stored.
        discover_log_levels: bool = true,
        /// Names of the labels, structured metadata and line fields that contain the log level. The first name that is
        /// present is used. In logfmt the names are case-insensitive. An empty list selects the default.
        log_level_fields: Vec<String> = USUAL_FIELDS.map(String::from).to_vec(),
        /// Maximum nesting depth at which a JSON line is searched for `log_level_fields`. 0 selects the parser's maximum,
        /// which is 64.
        log_level_from_json_max_depth: usize = USUAL_JSON_DEPTH,
        /// Fields to extract from each entry at ingestion and store as structured metadata. The table `fields` maps each
        /// metadata name to a list of source names, which are looked up in the labels, the structured metadata and the line
        /// (as logfmt keys, or as JSON expressions such as `trace.ids[0]`). Each field adds a search of every line.
        discover_generic_fields: GenericFields = GenericFields::default(),
        /// Adds a nanosecond to an entry that has the same timestamp as the previous entry of the push, so that tools that
        /// sort by time keep the order.
        increment_duplicate_timestamp: bool = false,
        /// Rejects all pushes of the tenant until this time, given in RFC 3339 format. If empty, ingestion is not blocked.
        block_ingestion_until: String = String::new(),
        /// HTTP status code for pushes that `block_ingestion_until` blocks. With 200 they are dropped silently.
        block_ingestion_status_code: u16 = 260,
        /// Rules that map OpenTelemetry attributes to labels or structured metadata, as in Loki's `otlp_config`.
        otlp_config: OtlpConfig = OtlpConfig::default(),

        /// Maximum number of entries that a log query may request.
        max_entries_limit_per_query: usize = 5000,
        /// Maximum number of series that a metric query may return.
        max_query_series: usize = 500,
        /// Maximum time range of a query. 0 means no limit.
        max_query_length: Period = Period::hours(30 * 24 + 1),
        /// How far into the past queries can read. 0 means no limit.
        max_query_lookback: Period = Period::ZERO,
        /// Maximum range of a range aggregation, such as `[5m]`. 0 means no limit.
        max_query_range: Period = Period::ZERO,
        /// Maximum time that a query may run.
        query_timeout: Period = Period::seconds(60),
        /// Maximum number of matchers in a stream selector. 0 means no limit.
        max_streams_matchers_per_query: usize = 1000,
        /// Enables the volume endpoints, which Grafana's Logs Drilldown needs.
        volume_enabled: bool = true,
        /// Maximum number of series in a volume response.
        volume_max_series: usize = 1000,
        /// Maximum number of concurrent live tails of a tenant.
        max_concurrent_tail_requests: usize = 10,
        /// Maximum number of bytes that a query may read, as estimated by `index/stats`. 0 means no limit.
        max_query_bytes_read: ByteSize = ByteSize(0),
        /// Maximum number of bytes that each selector of a query may read. 0 means no limit. Loki's default is 150GB.
        /// Setting this, `max_chunks_per_query` or `cardinality_limit` adds an index lookup before each query.
        max_querier_bytes_read: ByteSize = ByteSize(0),
        /// Maximum number of chunks that a query may read, as estimated by `index/stats`. 0 means no limit. Loki's default
        /// is 2000000.
        max_chunks_per_query: usize = 0,
        /// Maximum number of streams that one selector of a query may match. 0 means no limit. Loki's default is 100000.
        cardinality_limit: usize = 0,
        /// Labels that every stream selector must contain.
        required_labels: Vec<String> = Vec::new(),
        /// Minimum number of matchers in a stream selector. 0 means no minimum.
        minimum_labels_number: usize = 0,
        /// Queries to reject. Each entry selects them by `pattern` (a regular expression if `regex` is true), `hash`,
        /// `types` or `tags`, as in Loki.
        blocked_queries: Vec<BlockedQuery> = Vec::new(),
        /// Aggregations that are rejected unless they are listed here, as in Loki. The only one is `approx_topk`, whose
        /// result is computed exactly.
        shard_aggregations: Vec<String> = Vec::new(),

        /// How long entries are kept. The minimum is `1d`. With 0 they are kept indefinitely, unless the settings in
        /// `[disk]` evict them.
        retention_period: Period = Period::ZERO,
        /// Retention periods for individual streams, which override `retention_period`. Each rule has a `selector`, a
        /// `period` and an optional `priority`. If several rules match, the highest priority applies.
        retention_stream: Vec<RetentionStream> = Vec::new(),
        /// Effect of delete requests. `disabled` rejects them, `filter-only` hides the lines from queries, and
        /// `filter-and-delete` also removes them from storage.
        deletion_mode: DeletionMode = DeletionMode::FilterAndDelete,
        /// How long a delete request can be canceled before its lines are removed from storage. Queries hide the lines
        /// immediately.
        delete_request_cancel_period: Period = Period::hours(24),

        /// Maximum number of rules in a rule group. 0 means no limit.
        ruler_max_rules_per_rule_group: usize = 0,
        /// Maximum number of rule groups of a tenant. With 0, only the node's limit for all tenants together applies.
        ruler_max_rule_groups_per_tenant: usize = 0,
    }
    derived {
        /// The limits to which entries are fitted, instead of being rejected.
        soft: BTreeSet<SoftLimit>,
    }
}

/// A retention for the streams of a selector; of several that match, the highest priority decides.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RetentionStream {
    /// Which streams, such as `{app="web"}`.
    pub selector: String,
    /// Which of several rules decides: the one with the highest priority.
    #[serde(default)]
    pub priority: i64,
    /// How long their entries are kept; a day at least.
    pub period: Period,
}

/// Who is held to a tenant's rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RateStrategy {
    /// Each member for itself.
    Local,
    /// All members together.
    Global,
}

/// What a delete request does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DeletionMode {
    /// It is refused.
    Disabled,
    /// Queries hide what it names; it stays on disk.
    FilterOnly,
    /// Queries hide it at once and it is removed from disk later.
    FilterAndDelete,
}

/// A limit whose value makes no sense.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}` = `{value}` {problem}")]
pub struct LimitError {
    /// The key.
    pub key: &'static str,
    /// Its value.
    pub value: String,
    /// What is wrong with it, and the way out.
    pub problem: String,
}

impl Limits {
    /// Checks what types cannot say.
    ///
    /// # Errors
    /// The first key whose value makes no sense.
    pub fn validate(&self) -> Result<(), LimitError> {
        let error =
            |key, value: String, problem: &str| Err(LimitError { key, value, problem: problem.to_owned() });
        for (key, value) in [
            ("ingestion_rate_mb", self.ingestion_rate_mb),
            ("ingestion_burst_size_mb", self.ingestion_burst_size_mb),
        ] {
            if !(value >= 0.0 && value.is_finite()) {
                return error(key, value.to_string(), "must be a non-negative number");
            }
            if value == 0.0 && key == "ingestion_burst_size_mb" {
                return error(
                    key,
                    value.to_string(),
                    "would reject every push; to remove the limit, set `ingestion_rate_mb = 0`",
                );
            }
        }
        if !(200..=599).contains(&self.block_ingestion_status_code) {
            let value = self.block_ingestion_status_code.to_string();
            return error(
                "block_ingestion_status_code",
                value,
                "must be an HTTP status code from 200 to 599",
            );
        }
        if !self.block_ingestion_until.is_empty() && self.block_ingestion_until_nanos().is_none() {
            let value = self.block_ingestion_until.clone();
            return error(
                "block_ingestion_until",
                value,
                "is not a valid time; use RFC 3339, such as `2026-12-31T00:00:00Z`",
            );
        }
        if self.max_line_size_truncate_identifier.len() > self.max_line_size.bytes() {
            let value = self.max_line_size_truncate_identifier.clone();
            return error("max_line_size_truncate_identifier", value, "is longer than `max_line_size`");
        }
        if let Some((name, problem)) = self.discover_generic_fields.fault() {
            return error("discover_generic_fields", name, problem);
        }
        blocked::validate(&self.blocked_queries)?;
        self.validate_retention()
    }

    fn validate_retention(&self) -> Result<(), LimitError> {
        let error =
            |key, value: String, problem: &str| Err(LimitError { key, value, problem: problem.to_owned() });
        if self.retention_stream.len() > RETENTION_STREAMS_MAX {
            let value = self.retention_stream.len().to_string();
            return error(
                "retention_stream",
                value,
                &format!("rules exceed the limit of {RETENTION_STREAMS_MAX}"),
            );
        }
        let periods = self.retention_stream.iter().map(|rule| ("retention_stream.period", rule.period));
        for (key, period) in periods.chain([("retention_period", self.retention_period)]) {
            let forever = key == "retention_period" && period.is_zero();
            if period < Period::days(1) && !forever {
                return error(
                    key,
                    period.to_string(),
                    "is too short; retention works in whole days, so the minimum is `1d`",
                );
            }
        }
        Ok(())
    }

    /// Until when pushes are refused, in nanoseconds since 1970.
    pub fn block_ingestion_until_nanos(&self) -> Option<i64> {
        let time: jiff::Timestamp = self.block_ingestion_until.parse().ok()?;
        i64::try_from(time.as_nanosecond()).ok()
    }
}

impl Limits {
    /// Where the level of lines is looked for.
    pub fn levels(&self) -> Arc<LevelSources> {
        Arc::new(LevelSources::new(self.log_level_fields.clone(), self.log_level_from_json_max_depth))
    }

    /// The same, if entries show a `detected_level`.
    pub fn level_sources(&self) -> Option<Arc<LevelSources>> {
        (self.discover_log_levels && self.allow_structured_metadata).then(|| self.levels())
    }

    /// The same values, in which the limits that `written` sets reject entries.
    pub(crate) fn hardened_by(&self, written: &LimitsWritten) -> Limits {
        let is_set = |limit: SoftLimit| match limit {
            SoftLimit::FutureTime => written.creation_grace_period.is_some(),
            SoftLimit::LineSize => written.max_line_size.is_some(),
            SoftLimit::LabelCount => written.max_label_names_per_series.is_some(),
            SoftLimit::LabelNameLength => written.max_label_name_length.is_some(),
            SoftLimit::LabelValueLength => written.max_label_value_length.is_some(),
            SoftLimit::MetadataCount => written.max_structured_metadata_entries_count.is_some(),
            SoftLimit::MetadataSize => written.max_structured_metadata_size.is_some(),
        };

        Limits { soft: self.soft.iter().copied().filter(|limit| !is_set(*limit)).collect(), ..self.clone() }
    }

    /// The defaults under a tenancy. Limits that protect tenants from each other are off where there is one, and
    /// none of the others drops text.
    pub fn default_for(tenancy: Tenancy) -> Self {
        match tenancy {
            Tenancy::Header => Limits::default(),
            Tenancy::Single => Limits {
                ingestion_rate_mb: 0.0,
                per_stream_rate_limit: ByteSize(0),
                max_global_streams_per_user: 0,
                soft: SoftLimit::ALL.into(),
                ..Limits::default()
            },
        }
    }
}

/// The limits of every tenant: those of `[limits]`, and those of tenants with limits of their own.
#[derive(Debug, Default)]
pub struct TenantLimits(Latest<LimitsByTenant>);

/// What holds for whom.
#[derive(Clone, Debug, Default)]
struct LimitsByTenant {
    everyone: Arc<Limits>,
    own: BTreeMap<String, Arc<Limits>>,
}

impl TenantLimits {
    /// Puts defaults and overrides together.
    pub fn new(everyone: Limits, own: impl IntoIterator<Item = (String, Limits)>) -> Self {
        let own = own.into_iter().map(|(tenant, limits)| (tenant, Arc::new(limits))).collect();
        TenantLimits(Latest::from(LimitsByTenant { everyone: Arc::new(everyone), own }))
    }

    /// Lets others hold from now on, for all who have these.
    ///
    /// # Errors
    /// That was done too often.
    pub fn replace(&self, limits: &TenantLimits) -> Result<(), TooOften> {
        let mut book = LimitsByTenant::clone(&limits.0);
        // Unchanged limits share the existing allocation.
        for (tenant, limits) in &mut book.own {
            if let Some(known) = self.0.own.get(tenant).filter(|known| *known == limits) {
                *limits = known.clone();
            }
        }
        self.0.replace(book)
    }

    /// The limits of a tenant.
    pub fn of(&self, tenant: &str) -> &Arc<Limits> {
        let book: &LimitsByTenant = &self.0;
        book.own.get(tenant).unwrap_or(&book.everyone)
    }

    /// The limits of tenants without any of their own.
    pub fn everyone(&self) -> &Limits {
        &self.0.everyone
    }

    /// Tenants with limits of their own, in order.
    pub fn overridden(&self) -> impl Iterator<Item = (&str, &Limits)> {
        self.with_internal().filter(|(tenant, _)| *tenant != AUDIT_TENANT)
    }

    /// Like [`Self::overridden`], including the tenant of the audit trail.
    fn with_internal(&self) -> impl Iterator<Item = (&str, &Limits)> {
        self.0.own.iter().map(|(tenant, limits)| (tenant.as_str(), &**limits))
    }
}

impl Clone for TenantLimits {
    fn clone(&self) -> Self {
        TenantLimits(Latest::from(LimitsByTenant::clone(&self.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Limits, LimitsWritten, TenantLimits};
    use crate::config::units::{ByteSize, Period};

    fn written(text: &str) -> LimitsWritten {
        toml::from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn overrides_apply_per_key() {
        let everyone = written("max_line_size = '1MB'\nquery_timeout = '5m'").over(&Limits::default());
        let own = written("query_timeout = '10s'").over(&everyone);
        assert_eq!((own.max_line_size, own.query_timeout), (ByteSize::mib(1), Period::seconds(10)));
        let limits = TenantLimits::new(everyone.clone(), [("a".to_owned(), own.clone())]);
        assert_eq!((&**limits.of("a"), &**limits.of("b")), (&own, &everyone));
        limits.replace(&TenantLimits::new(own.clone(), [("b".to_owned(), everyone.clone())])).unwrap();
        assert_eq!((&**limits.of("a"), &**limits.of("b")), (&own, &everyone));
    }

    #[test]
    fn defaults_match_loki_except_for_old_samples() {
        let limits = Limits::default();
        assert!(!limits.reject_old_samples);
        assert_eq!(limits.max_line_size.bytes(), 262_144);
        assert_eq!(limits.max_query_length.to_string(), "30d1h");
        assert_eq!(limits.discover_service_name[0], "service");
        limits.validate().unwrap();
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (text, key) in [
            ("ingestion_rate_mb = -1.0", "ingestion_rate_mb"),
            ("ingestion_burst_size_mb = 0.0", "ingestion_burst_size_mb"),
            ("ingestion_burst_size_mb = nan", "ingestion_burst_size_mb"),
            ("block_ingestion_status_code = 99", "block_ingestion_status_code"),
            ("block_ingestion_until = 'soon'", "block_ingestion_until"),
            ("discover_generic_fields.fields = {'a.b' = ['c']}", "discover_generic_fields"),
            ("blocked_queries = [{}]", "blocked_queries"),
            ("blocked_queries = [{pattern = '(', regex = true}]", "blocked_queries"),
            ("retention_period = '1h'", "retention_period"),
            ("retention_stream = [{selector = '{}', period = '0'}]", "retention_stream.period"),
            (
                "max_line_size = 2\nmax_line_size_truncate_identifier = '...'",
                "max_line_size_truncate_identifier",
            ),
        ] {
            let error = written(text).over(&Limits::default()).validate().unwrap_err();
            assert_eq!(error.key, key, "{text}");
        }
    }

    #[test]
    fn every_key_is_documented_with_its_default() {
        let table = Limits::table("limits");
        assert!(!table.keys.is_empty());
        for key in &table.keys {
            assert!(key.doc.len() > 15 && !key.default.is_empty(), "{}", key.name);
        }
        let size = table.keys.iter().find(|key| key.name == "max_line_size").unwrap();
        assert_eq!((size.default.as_str(), size.kind), ("\"256KB\"", "ByteSize"));
    }
}
