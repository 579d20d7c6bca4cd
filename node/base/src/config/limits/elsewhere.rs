//! Loki's limits that Grapevine does not support, each with an explanation for users who migrate a configuration.

/// Loki's limits without a meaning here, by the reason.
const REASONS: [(&str, &[&str]); 12] = [
    (
        "queries are not split by time or queued for queriers; remove the setting",
        &[
            "max_query_parallelism",
            "tsdb_max_query_parallelism",
            "tsdb_max_bytes_per_shard",
            "tsdb_sharding_strategy",
            "tsdb_precompute_chunks",
            "min_sharding_lookback",
            "split_queries_by_interval",
            "split_metadata_queries_by_interval",
            "split_recent_metadata_queries_by_interval",
            "split_instant_metric_queries_by_interval",
            "split_ingester_queries_by_interval",
            "recent_metadata_query_window",
            "max_queriers_per_tenant",
            "max_query_capacity",
        ],
    ),
    (
        "cached results never become stale; remove the setting",
        &["max_cache_freshness_per_query", "max_metadata_cache_freshness", "max_stats_cache_freshness"],
    ),
    ("the index is local; remove the setting", &["query_ready_index_num_days", "index_gateway_shard_size"]),
    (
        "alerting is configured in `[rules]`, and each rule group has its own `query_offset`; remove the \
         setting",
        &[
            "ruler_alertmanager_config",
            "ruler_tenant_shard_size",
            "ruler_remote_write_disabled",
            "ruler_remote_write_config",
            "ruler_remote_evaluation_timeout",
            "ruler_remote_evaluation_max_response_size",
            "ruler_enable_wal_replay",
            "ruler_evaluation_delay_duration",
        ],
    ),
    (
        "streams are not sharded; remove the setting",
        &[
            "shard_streams",
            "time_sharding",
            "use_owned_stream_count",
            "ingestion_partitions_tenant_shard_size",
        ],
    ),
    (
        "out-of-order entries are accepted by default; remove the setting, or use `max_out_of_order_age`",
        &["unordered_writes"],
    ),
    (
        "Bloom filters are always built and stored in the packs; remove the setting",
        &[
            "bloom_creation_enabled",
            "bloom_gateway_enable_filtering",
            "bloom_gateway_shard_size",
            "bloom_split_series_keyspace_by",
            "bloom_block_encoding",
            "bloom_max_block_size",
            "bloom_max_bloom_size",
        ],
    ),
    (
        "put per-tenant overrides in `[tenants.<id>.limits]` in this file",
        &["per_tenant_override_config", "per_tenant_override_period"],
    ),
    ("use `max_global_streams_per_user` instead", &["max_streams_per_user", "max_local_streams_per_user"]),
    (
        "there are no ingestion policies, and a tenant's limits apply to all of its streams; remove the \
         setting",
        &["policy_stream_mapping", "policy_enforced_labels", "block_ingestion_policy_until"],
    ),
    (
        "patterns and volumes are computed at query time; remove the setting",
        &["metric_aggregation_enabled", "pattern_persistence_enabled"],
    ),
    ("use `deletion_mode` instead", &["allow_deletes", "compactor_deletion_enabled"]),
];

/// Why there is no such limit, if Loki has one of this name.
pub fn reason(name: &str) -> Option<&'static str> {
    REASONS.iter().find(|(_, names)| names.contains(&name)).map(|(reason, _)| *reason)
}

#[cfg(test)]
mod tests {
    use super::{REASONS, reason};
    use crate::config::limits::Limits;

    #[test]
    fn limits_listed_as_unsupported_are_not_settings() {
        let keys = Limits::table("limits").keys;
        for name in REASONS.iter().flat_map(|(_, names)| *names) {
            assert!(keys.iter().all(|key| key.name != *name), "{name}");
        }
        assert!(reason("split_queries_by_interval").is_some_and(|why| why.contains("not split")));
        assert_eq!(reason("max_query_series"), None);
    }
}
