//! Sets up the node's memory budget, and fits the sizes of its buffers into it.

use grapevine_base::config::Config;
use grapevine_base::config::sections::server::Head;
use grapevine_base::config::units::ByteSize;
use grapevine_base::runtime::budget::{Budget, Gauges};
use grapevine_base::runtime::env::Env;
use grapevine_base::telemetry::metrics::{MemoryKindLabel, MemoryRejectionLabel, Metrics};

/// The environment with the configured budget, or with the one that was detected.
pub(super) fn with_budget(env: Env, config: &Config, metrics: &Metrics) -> Env {
    let total = match config.memory.budget.0 {
        0 => env.exec.budget().total(),
        bytes => usize::try_from(bytes).unwrap_or(usize::MAX).min(usize::MAX / 2),
    };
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
pub(super) fn head_sizes(head: &Head, budget: &Budget) -> Head {
    let (defaults, share) = (Head::default(), budget.buffer_bytes() as u64);
    let fit = |size: ByteSize, default, most| if size == default { size.min(ByteSize(most)) } else { size };
    Head {
        open_size_max: fit(head.open_size_max, defaults.open_size_max, share),
        sealed_size_max: fit(head.sealed_size_max, defaults.sealed_size_max, share / 4 * 3),
        inflight_size_max: fit(head.inflight_size_max, defaults.inflight_size_max, share),
        ..head.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, ByteSize, Gauges, Head, head_sizes};

    #[test]
    fn a_small_budget_lowers_default_sizes_but_not_configured_ones() {
        let budget = |megabytes: usize| Budget::new(megabytes << 20, 0, Gauges::default());
        assert_eq!(head_sizes(&Head::default(), &budget(2048)), Head::default());
        let small = head_sizes(&Head { sealed_size_max: ByteSize::mib(40), ..Head::default() }, &budget(256));
        let sizes = [small.open_size_max, small.sealed_size_max, small.inflight_size_max];
        assert_eq!(sizes, [16, 40, 16].map(ByteSize::mib));
    }
}
