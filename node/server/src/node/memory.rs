//! Sets up the node's memory budget, and fits the sizes of its buffers into it.

use grapevine_base::config::Config;
use grapevine_base::config::sections::server::Head;
use grapevine_base::config::units::ByteSize;
use grapevine_base::runtime::budget::{Budget, Gauges};
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::{MemoryKindLabel, MemoryRejectionLabel, Metrics};
use grapevine_cluster::Cluster;
use grapevine_ingest::ingester::IngesterOptions;
use grapevine_ingest::ingester::policy::FlushLimits;
use grapevine_storage::pack::Level;

/// The memory that a node needs whatever its budget is: thread stacks, compression tables and compiled formats.
const FIXED_BYTES: u64 = 80 << 20;
/// Below this budget, a cluster node halves its buffers for text and pushes to make room for replication.
const SMALL_BUDGET: usize = 512 << 20;
/// A node without a cluster has one head for this many bytes of its budget.
const BUDGET_PER_HEAD: usize = 8 << 10;

/// The configured budget, or else the one that was detected.
pub fn budget_bytes(env: &Env, config: &Config) -> usize {
    match config.memory.budget.0 {
        0 => env.exec.budget().total(),
        bytes => usize::try_from(bytes).unwrap_or(usize::MAX).min(usize::MAX / 2),
    }
}

/// The environment with that budget.
pub(super) fn with_budget(env: Env, config: &Config, metrics: &Metrics) -> Env {
    let total = budget_bytes(&env, config);
    let background =
        |kind| metrics.memory_reserved_background.get_or_create(&MemoryKindLabel { kind }).clone();
    let rejections =
        |reason| metrics.memory_rejections.get_or_create(&MemoryRejectionLabel { reason }).clone();
    let gauges = Gauges {
        queries: metrics.memory_reserved_queries.clone(),
        flushes: background("flush"),
        compactions: background("compaction"),
        waiting: metrics.memory_waiting.clone(),
        restarts: metrics.memory_restarts.clone(),
        too_large: rejections("too_large"),
        busy: rejections("busy"),
    };
    metrics.memory_budget.set(total as i64);
    Env { exec: env.exec.with_budget(Budget::new(total, env.seed, gauges)), ..env }
}

/// The sizes of `[head]` that are in effect. Only those that the operator left at their defaults are lowered.
pub(super) fn head_sizes(head: &Head, budget: &Budget, is_in_cluster: bool) -> Head {
    let (defaults, share) = (Head::default(), buffer_bytes(budget, is_in_cluster));
    let fit = |size: ByteSize, default, most| if size == default { size.min(ByteSize(most)) } else { size };
    Head {
        open_size_max: fit(head.open_size_max, defaults.open_size_max, share),
        sealed_size_max: fit(
            head.sealed_size_max,
            defaults.sealed_size_max,
            budget.buffer_bytes() as u64 / 4 * 3,
        ),
        inflight_size_max: fit(head.inflight_size_max, defaults.inflight_size_max, share),
        ..head.clone()
    }
}

fn buffer_bytes(budget: &Budget, is_in_cluster: bool) -> u64 {
    budget.buffer_bytes() as u64 / if is_in_cluster && budget.total() < SMALL_BUDGET { 2 } else { 1 }
}

/// Builds the ingester options. A cluster node flushes sooner, because the other replicas hold its pushes until then,
/// and each holds the streams of as many nodes as there are replicas.
pub(super) fn ingester_options(
    config: &Config,
    head: &Head,
    budget: &Budget,
    cluster: Option<&Cluster>,
) -> IngesterOptions {
    let replicas = cluster.map_or(1, Cluster::replication_factor);
    let (total, buffer) = (budget.total() as u64, buffer_bytes(budget, cluster.is_some()));
    // A small node needs most of its memory for other things.
    let kept_text_bytes_max = (total / 3).saturating_sub(FIXED_BYTES).max(buffer);
    let heads_max = budget.total() / BUDGET_PER_HEAD / replicas.min(2);

    let flush = FlushLimits {
        sealed_bytes_max: head.sealed_size_max.0 / replicas as u64,
        open_bytes_max: head.open_size_max.0,
        wal_bytes_max: config.wal.size_max.0,
        age_max: head.age_max.0,
        kept_bytes_max: (head.open_size_max.0 * 2).min(kept_text_bytes_max),
        kept_text_bytes_max,
        kept_sealed_bytes_max: buffer.max(head.sealed_size_max.0),
        kept_heads_max: heads_max * replicas,
        heads_max,
        slack_bytes: (head.open_size_max.0 / 2).max(buffer / 2),
    };
    IngesterOptions { flush, segment_bytes: config.wal.segment_size.0, level: Level::default() }
}

#[cfg(test)]
mod tests {
    use super::{Budget, ByteSize, Gauges, Head, head_sizes};

    #[test]
    fn a_small_budget_lowers_default_sizes_but_not_configured_ones() {
        let budget = |megabytes: usize| Budget::new(megabytes << 20, 0, Gauges::default());
        let configured = Head { sealed_size_max: ByteSize::mib(40), ..Head::default() };

        for (is_in_cluster, expected) in [(false, [16, 40, 16]), (true, [8, 40, 8])] {
            assert_eq!(head_sizes(&Head::default(), &budget(2048), is_in_cluster), Head::default());

            let small = head_sizes(&configured, &budget(256), is_in_cluster);
            let sizes = [small.open_size_max, small.sealed_size_max, small.inflight_size_max];
            assert_eq!(sizes, expected.map(ByteSize::mib));
        }
    }
}
