//! The flush policy: decides which heads are flushed, and when.
//!
//! There are five triggers: compressed blocks exceed their budget, uncompressed text exceeds its budget, the
//! WAL would take too long to replay, there are too many heads, or a head is too old. The policy does no I/O;
//! it returns actions for the flusher.

use std::time::Duration;

/// When to seal and flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushLimits {
    /// The bytes of compressed blocks in memory that trigger a flush. Larger packs mean fuller chunks and fewer
    /// objects, but more memory: while this amount is being written, the same amount can accumulate again.
    pub sealed_bytes_max: u64,
    /// The maximum bytes of text in open blocks. Above it, the largest are sealed before they are full.
    pub open_bytes_max: u64,
    /// The maximum size of the WAL in bytes. Above it, the heads that refer to its oldest segments are flushed.
    pub wal_bytes_max: u64,
    /// The maximum time before an entry is flushed.
    pub age_max: Duration,
    /// The maximum bytes of text for streams whose primary is another node. Above it, the largest blocks are
    /// compressed on this node too.
    pub kept_bytes_max: u64,
    /// The maximum bytes that this text takes once its deferred pushes are decoded.
    pub kept_text_bytes_max: u64,
    /// The maximum bytes of compressed blocks of those streams. Above it, this node flushes them too.
    pub kept_sealed_bytes_max: u64,
    /// The maximum number of their heads. Above it, this node flushes them too.
    pub kept_heads_max: usize,
    /// The number of heads that fit into the memory budget, for streams of which this node is the primary.
    pub heads_max: usize,
    /// The maximum bytes that pushes add between two runs of the policy, and by which text exceeds its limits.
    pub slack_bytes: u64,
}

/// The statistics of one head that the policy uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeadStats {
    /// Bytes of text that is not compressed yet.
    pub open_bytes: u64,
    /// The part of `open_bytes` that could be compressed now: full blocks and deferred pushes.
    pub waiting_bytes: u64,
    /// Bytes of compressed blocks.
    pub sealed_bytes: u64,
    /// The part of `sealed_bytes` that is in full chunks.
    pub complete_bytes: u64,
    /// The number of chunks, including the incomplete one.
    pub chunks: u64,
    /// The time since the oldest entry arrived.
    pub age: Duration,
    /// The oldest WAL segment that holds an entry of this head.
    pub oldest_segment: u64,
    /// Whether this node is the stream's primary. Otherwise it waits for the primary to flush.
    pub is_ours: bool,
}

impl HeadStats {
    fn is_empty(&self) -> bool {
        self.open_bytes + self.sealed_bytes == 0
    }
}

/// How much of a head to flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// Full chunks.
    CompleteChunks,
    /// Full chunks, and the blocks of the one that is not full yet.
    SealedBlocks,
    /// Everything, including the open block.
    Everything,
}

/// The policy's decision. The numbers are indexes into the list of heads that it was given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Open blocks to seal now.
    pub seal: Vec<usize>,
    /// Heads to flush, and how much of each.
    pub flush: Vec<(usize, Extent)>,
}

/// Open blocks are sealed until this many quarters of their budget are in use, so that the next push does not trigger
/// sealing again.
const OPEN_TARGET_QUARTERS: u64 = 3;

/// The factor by which a node relaxes its flush limits for heads that another node should have flushed.
const NON_PRIMARY_FACTOR: u32 = 2;

/// Even an almost empty head takes a kilobyte. One head is allowed for this many bytes of the budget for open text,
/// and at least `HEADS_ALLOWED_MIN` in total. A lower limit would split active streams into tiny chunks.
const OPEN_BYTES_PER_HEAD: injected::Limit<u64> = injected::Limit { real: 256, simulated: 16 << 10 };
const HEADS_ALLOWED_MIN: injected::Limit<usize> = injected::Limit { real: 1 << 16, simulated: 64 };

/// Decides what to seal and flush. `wal_bytes` is the size of the WAL, and `newest_segment` is the one being written.
pub fn decide(limits: &FlushLimits, heads: &[HeadStats], wal_bytes: u64, newest_segment: u64) -> Decision {
    let mut extents: Vec<Option<Extent>> = vec![None; heads.len()];
    let mut want = |n: usize, extent: Extent| extents[n] = extents[n].max(Some(extent));

    let ours: Vec<&HeadStats> = heads.iter().filter(|head| head.is_ours).collect();
    if let Some(extent) = sealed_extent(limits, &ours) {
        for (n, head) in heads.iter().enumerate().filter(|(_, head)| head.is_ours) {
            let bytes =
                if extent == Extent::CompleteChunks { head.complete_bytes } else { head.sealed_bytes };
            if bytes > 0 {
                want(n, extent);
            }
        }
    }
    // Also flush heads that are half as old, so that low-volume streams share a few packs instead of getting one
    // each.
    let is_old = |head: &HeadStats| head.age >= limits.age_max && !head.is_empty();
    let age_due = ours.iter().copied().any(is_old).then_some(limits.age_max / 2);
    let age_due = age_due.into_iter().chain(eviction_age(limits, &ours)).min();
    let segment_cut = |most: u64| (wal_bytes > most).then(|| segment_cut(heads, newest_segment));
    let (own_cut, any_cut) = (
        segment_cut(limits.wal_bytes_max),
        segment_cut(limits.wal_bytes_max * u64::from(NON_PRIMARY_FACTOR)),
    );
    let keeps_too_much = sealed_bytes(heads, false) >= limits.kept_sealed_bytes_max
        || heads.len() - ours.len() > limits.kept_heads_max;
    for (n, head) in heads.iter().enumerate().filter(|(_, head)| !head.is_empty()) {
        let cut = if head.is_ours { own_cut } else { any_cut };
        let pins_log = cut.is_some_and(|cut| head.oldest_segment <= cut);
        let is_due = match head.is_ours {
            true => age_due.is_some_and(|due| head.age >= due),
            false => keeps_too_much || head.age >= limits.age_max * NON_PRIMARY_FACTOR,
        };
        if pins_log || is_due {
            want(n, Extent::Everything);
        }
    }
    let flush: Vec<_> = extents.iter().enumerate().filter_map(|(n, e)| e.map(|e| (n, e))).collect();
    let mut seal = open_to_seal(limits.open_bytes_max, heads, &extents, true);
    seal.extend(open_to_seal(limits.kept_bytes_max, heads, &extents, false));
    Decision { seal, flush }
}

/// Decides what to seal while a flush is running, and whether pushes must wait for its end.
pub(super) fn decide_while_flushing(limits: &FlushLimits, heads: &[HeadStats]) -> (Vec<usize>, bool) {
    let extents = vec![None; heads.len()];
    let mut seal = open_to_seal(limits.open_bytes_max, heads, &extents, true);
    seal.extend(open_to_seal(limits.kept_bytes_max, heads, &extents, false));

    let is_full = sealed_bytes(heads, true) / 2 >= limits.sealed_bytes_max
        || sealed_bytes(heads, false) >= limits.kept_sealed_bytes_max;
    (seal, is_full)
}

/// The bytes that pushes may add before the policy runs again. It is 0 while the compression lags behind.
pub(super) fn allowance(limits: &FlushLimits, heads: &[HeadStats]) -> u64 {
    let excess = |ours: bool, most: u64| {
        let open: u64 = heads.iter().filter(|head| head.is_ours == ours).map(|head| head.open_bytes).sum();
        open.saturating_sub(most)
    };

    limits
        .slack_bytes
        .saturating_sub(excess(true, limits.open_bytes_max) + excess(false, limits.kept_bytes_max))
}

fn sealed_bytes(heads: &[HeadStats], ours: bool) -> u64 {
    heads.iter().filter(|head| head.is_ours == ours).map(|head| head.sealed_bytes).sum()
}

/// The maximum number of heads of streams for which this node is the primary.
pub(super) fn heads_allowed(limits: &FlushLimits) -> usize {
    usize::try_from(limits.open_bytes_max / OPEN_BYTES_PER_HEAD.get())
        .unwrap_or(usize::MAX)
        .max(HEADS_ALLOWED_MIN.get())
        .min(limits.heads_max)
}

/// If there are too many heads, returns their median age, so that the older half is flushed.
fn eviction_age(limits: &FlushLimits, heads: &[&HeadStats]) -> Option<Duration> {
    (heads.len() > heads_allowed(limits)).then(|| {
        let mut ages: Vec<Duration> = heads.iter().map(|head| head.age).collect();
        *ages.select_nth_unstable(heads.len() / 2).1
    })
}

/// Selects only full chunks if they hold at least half of the compressed data, because their Bloom filters work best.
fn sealed_extent(limits: &FlushLimits, heads: &[&HeadStats]) -> Option<Extent> {
    let sealed: u64 = heads.iter().map(|h| h.sealed_bytes).sum();
    let complete: u64 = heads.iter().map(|h| h.complete_bytes).sum();
    match sealed >= limits.sealed_bytes_max {
        false => None,
        true if complete * 2 >= sealed => Some(Extent::CompleteChunks),
        true => Some(Extent::SealedBlocks),
    }
}

/// The segment number that ends the older half of the segments that heads refer to.
fn segment_cut(heads: &[HeadStats], newest_segment: u64) -> u64 {
    let oldest = heads.iter().filter(|h| !h.is_empty()).map(|h| h.oldest_segment).min();
    let oldest = oldest.unwrap_or(newest_segment);
    oldest + newest_segment.saturating_sub(oldest) / 2
}

/// Selects the largest open blocks that are not flushed anyway, until the rest fit. `ours` selects either the streams
/// of which this node is the primary, or the others.
fn open_to_seal(most: u64, heads: &[HeadStats], extents: &[Option<Extent>], ours: bool) -> Vec<usize> {
    let stays = |n: &usize| heads[*n].is_ours == ours && extents[*n] != Some(Extent::Everything);
    let mut by_size: Vec<usize> = (0..heads.len()).filter(stays).collect();
    let mut open: u64 = by_size.iter().map(|n| heads[*n].open_bytes).sum();
    if open <= most {
        return Vec::new();
    }
    by_size.sort_by_key(|n| std::cmp::Reverse(heads[*n].open_bytes));
    let target = most / 4 * OPEN_TARGET_QUARTERS;
    let mut seal = Vec::new();
    for n in by_size {
        if open <= target {
            break;
        }
        open -= heads[n].open_bytes;
        seal.push(n);
    }
    seal
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Decision, Extent, FlushLimits, HeadStats, allowance, decide, decide_while_flushing};

    const LIMITS: FlushLimits = FlushLimits {
        sealed_bytes_max: 1000,
        open_bytes_max: 400,
        wal_bytes_max: 5000,
        age_max: Duration::from_secs(60),
        kept_bytes_max: 800,
        kept_text_bytes_max: 8000,
        kept_sealed_bytes_max: 3000,
        kept_heads_max: 3,
        heads_max: usize::MAX,
        slack_bytes: 100,
    };
    const EMPTY: HeadStats = HeadStats {
        chunks: 0,
        open_bytes: 0,
        waiting_bytes: 0,
        sealed_bytes: 0,
        complete_bytes: 0,
        age: Duration::ZERO,
        oldest_segment: 9,
        is_ours: true,
    };
    const NON_PRIMARY: HeadStats = HeadStats { is_ours: false, ..EMPTY };

    fn check(heads: &[HeadStats], wal_bytes: u64, seal: &[usize], flush: &[(usize, Extent)]) {
        let want = Decision { seal: seal.to_vec(), flush: flush.to_vec() };
        assert_eq!(decide(&LIMITS, heads, wal_bytes, 9), want);
    }

    #[test]
    fn nothing_is_flushed_below_all_limits() {
        let head = HeadStats { open_bytes: 400, sealed_bytes: 999, complete_bytes: 999, ..EMPTY };
        check(&[head, EMPTY], 5000, &[], &[]);
    }

    #[test]
    fn only_full_chunks_are_flushed_when_they_are_half_of_the_sealed_bytes() {
        let full = HeadStats { sealed_bytes: 600, complete_bytes: 500, ..EMPTY };
        let partial = HeadStats { sealed_bytes: 400, ..EMPTY };
        check(&[full, partial], 0, &[], &[(0, Extent::CompleteChunks)]);
    }

    #[test]
    fn partial_chunks_are_flushed_too_when_few_are_full() {
        let full = HeadStats { sealed_bytes: 600, complete_bytes: 400, ..EMPTY };
        let partial = HeadStats { sealed_bytes: 400, ..EMPTY };
        check(&[full, EMPTY, partial], 0, &[], &[(0, Extent::SealedBlocks), (2, Extent::SealedBlocks)]);
    }

    #[test]
    fn an_old_head_is_flushed_completely_unless_it_is_empty() {
        let old = HeadStats { age: Duration::from_secs(60), ..EMPTY };
        check(&[HeadStats { open_bytes: 1, ..old }, old], 0, &[], &[(0, Extent::Everything)]);
    }

    #[test]
    fn the_older_half_is_flushed_when_there_are_too_many_heads() {
        let roomy = FlushLimits { open_bytes_max: 1 << 25, ..LIMITS };
        let aged = |age| HeadStats { open_bytes: 1, age: Duration::from_micros(age), ..EMPTY };
        let heads: Vec<HeadStats> = (0..=1 << 17).map(aged).collect();
        assert_eq!(decide(&roomy, &heads[1..], 0, 9), Decision::default());
        let older: Vec<_> = (1 << 16..=1 << 17).map(|n| (n, Extent::Everything)).collect();
        assert!(decide(&roomy, &heads, 0, 9).flush == older);
    }

    #[test]
    fn heads_of_half_the_maximum_age_are_flushed_with_an_old_one() {
        let aged = |age| HeadStats { open_bytes: 1, age: Duration::from_secs(age), ..EMPTY };
        check(&[aged(29), aged(30), aged(59)], 0, &[], &[]);
        let whole = Extent::Everything;
        check(&[aged(29), aged(30), aged(60)], 0, &[], &[(1, whole), (2, whole)]);
    }

    #[test]
    fn a_large_wal_flushes_the_heads_that_pin_its_older_half() {
        let at = |oldest_segment| HeadStats { open_bytes: 1, oldest_segment, ..EMPTY };
        check(&[at(1), at(5), at(6), at(9)], 5001, &[], &[(0, Extent::Everything), (1, Extent::Everything)]);
    }

    #[test]
    fn the_largest_open_blocks_are_sealed_until_the_rest_fits() {
        let open = |open_bytes| HeadStats { open_bytes, ..EMPTY };
        check(&[open(50), open(200), open(151)], 0, &[1], &[]);
    }

    #[test]
    fn a_completely_flushed_head_is_not_also_sealed() {
        let old = HeadStats { open_bytes: 401, age: Duration::from_secs(61), ..EMPTY };
        check(&[old], 0, &[], &[(0, Extent::Everything)]);
    }

    #[test]
    fn a_non_primary_replica_waits_twice_as_long_to_flush() {
        let kept = HeadStats { open_bytes: 1, sealed_bytes: 999, complete_bytes: 999, ..NON_PRIMARY };
        let ours = HeadStats { sealed_bytes: 999, complete_bytes: 999, ..EMPTY };
        check(&[kept, ours], 0, &[], &[]);
        let aged = |age| HeadStats { age: Duration::from_secs(age), ..kept };
        check(&[aged(119), aged(120)], 0, &[], &[(1, Extent::Everything)]);
        let pins = HeadStats { oldest_segment: 1, ..kept };
        check(&[pins], 10_000, &[], &[]);
        check(&[pins], 10_001, &[], &[(0, Extent::Everything)]);
    }

    #[test]
    fn non_primary_heads_have_a_separate_memory_limit() {
        let open = |open_bytes| HeadStats { open_bytes, ..NON_PRIMARY };
        let ours = HeadStats { open_bytes: 400, ..EMPTY };
        check(&[open(500), open(300), ours], 0, &[], &[]);
        check(&[open(500), open(301), ours], 0, &[0], &[]);
    }

    #[test]
    fn non_primary_heads_are_flushed_when_they_are_too_large_or_too_many() {
        let sealed = |sealed_bytes| HeadStats { sealed_bytes, ..NON_PRIMARY };
        let ours = HeadStats { open_bytes: 1, ..EMPTY };
        let whole = Extent::Everything;

        check(&[sealed(2000), sealed(999), ours], 0, &[], &[]);
        check(&[sealed(2000), sealed(1000), ours], 0, &[], &[(0, whole), (1, whole)]);

        check(&[sealed(1); 3], 0, &[], &[]);
        check(&[sealed(1); 4], 0, &[], &[0, 1, 2, 3].map(|n| (n, whole)));
    }

    #[test]
    fn text_beyond_its_limits_lowers_the_allowance() {
        let left = |ours, others| {
            let heads =
                [HeadStats { open_bytes: ours, ..EMPTY }, HeadStats { open_bytes: others, ..NON_PRIMARY }];
            allowance(&LIMITS, &heads)
        };

        assert_eq!([left(400, 800), left(430, 0), left(430, 850), left(500, 0)], [100, 70, 20, 0]);
    }

    #[test]
    fn the_limits_also_apply_while_a_flush_is_running() {
        let head = |open_bytes, sealed_bytes| {
            [HeadStats { open_bytes, sealed_bytes, is_ours: true, ..HeadStats::default() }]
        };
        let FlushLimits { open_bytes_max: open, sealed_bytes_max: sealed, .. } = LIMITS;

        assert_eq!(decide_while_flushing(&LIMITS, &head(open + 1, 2 * sealed - 1)), (vec![0], false));
        assert_eq!(decide_while_flushing(&LIMITS, &head(open, 2 * sealed)), (vec![], true));
    }
}
