//! Injected bugs for mutation testing: each violates one invariant of the cluster, and the simulator must
//! detect it.
//!
//! They are compiled only with the feature `planted-bugs`, which only the simulator enables. In other builds
//! `is` returns `false` and the compiler removes the code. No setting, flag or environment variable enables
//! them.

use std::sync::atomic::{AtomicBool, Ordering};

/// A bug that can be injected. This enum is released and cannot grow, so new bugs belong in [`Mutation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// In a cluster, pushes are acknowledged without syncing the WAL.
    AnswersUnsynced = 1,
    /// A push is acknowledged before any replica has stored it.
    AnswersUnheld,
    /// Anti-entropy marks a missing push as confirmed instead of sending it.
    ForgetsRepairs,
    /// Pack sync omits the packs of the latest day.
    ForgetsADay,
    /// A node that joins or returns considers its pack sync complete.
    ReadsUnlearnt,
    /// Heads release the entries of another node's pack although the index does not have that pack.
    LetsGoUnindexed,
    /// Queries skip read repair.
    DoubtsNothing,
    /// A query requests the unconfirmed pushes only once, even if a push moved into a pack meanwhile.
    AsksReplicasOnce,
    /// `cluster.strict_quorum` has no effect.
    IgnoresStrictQuorum,
    /// A query does not warn about unreachable nodes.
    KeepsSilent,
    /// Two replicas read the same token range, and both results count.
    ReadsTwice,
    /// A call waits for an unresponsive node until gossip or the connection times out.
    WaitsForTheDead,
    /// A live tail does not deduplicate the entries of different replicas.
    TellsWhatWasTold,
    /// A live tail does not warn about an unreachable node.
    HidesGaps,
    /// Every node evaluates every rule group and sends its notifications.
    AlertsWithOthers,
    /// A node that takes over a rule group does not know its alert state.
    BeginsAlertsAnew,
    /// After each pack of a large flush, its heads are removed even if they still hold entries.
    RetiresFullHeads,
    /// A sidecar's data for each chunk belongs to the previous chunk.
    MisnumbersChunks,
    /// The scrub reads packs but ignores their damage.
    ScrubsNothing,
    /// A damaged pack is not fetched from a replica.
    RepairsNothing,
    /// A query omits the warning about a chunk that it could not read.
    HidesDamagedPacks,
    /// A repair does not verify the copy that another node sends.
    AcceptsDamagedCopies,
    /// Acknowledged records that the replay of the WAL could not read are not reported.
    HidesWalLoss,
    /// A state file is used although its checksum does not match.
    SkipsStateChecksum,
    /// Retention acts on the wall clock without waiting for a jump to be confirmed.
    TrustsTheClock,
    /// Two nodes with the same identity both keep running.
    IgnoresClones,
    /// The checksum of the index is not compared, so damaged entries are used.
    SkipsIndexChecksum,
    /// A query that is cancelled does not release its memory.
    LeaksCancelledQueries,
    /// A backup leaves out a pack and reports its snapshot as complete.
    SkipsPackInBackup,
    /// No alert fires on a partial result.
    WaitsForCompleteResults,
    /// A notification that fails is removed from its queue.
    DropsFailedNotifications,
    /// Recent evaluations are not repeated, so a line that is a few seconds late can miss its window.
    MissesDelayedLines,
    /// After the clock was set back, a group is not evaluated until the clock has caught up.
    StallsAfterSetBack,
    /// The time that the clock skips counts toward `repeat_interval`.
    RepeatsAfterJumps,
    /// A node that stopped cleanly acknowledges pushes alone after its restart.
    BreaksStopPromise,
    /// A query counts a block whose columns are not in the cache as empty.
    TrustsMissingColumns,
    /// The cached result of a chunk is also used for the chunks with the same number in other packs.
    CachesAcrossPacks,
    /// Of two concurrent edits of a dashboard, the earlier one is discarded.
    DropsConflictingEdits,
    /// A key rotation leaves out the members that seem dead, without being told to.
    RotatesWithoutDeadNodes,
    /// Nodes still accept the old key after a rotation.
    TrustsRetiredKeys,
    /// A new node founds a ring although it has not found its peers.
    FoundsRingAlone,
    /// A node that has taken over the address of another is treated as that other node.
    TrustsAddresses,
    /// A site advances its forwarding cursor before the hub has acknowledged the lines.
    AdvancesCursorEarly,
    /// A site does not forward lines that arrive behind its cursor.
    SkipsLateLines,
    /// A hub counts its copies of forwarded lines although their site has counted them.
    CountsCopiesTwice,
    /// A query does not warn about sites that did not respond.
    HidesAbsentSites,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Bug; 46] = [
        Bug::AnswersUnsynced,
        Bug::AnswersUnheld,
        Bug::ForgetsRepairs,
        Bug::ForgetsADay,
        Bug::ReadsUnlearnt,
        Bug::LetsGoUnindexed,
        Bug::DoubtsNothing,
        Bug::AsksReplicasOnce,
        Bug::IgnoresStrictQuorum,
        Bug::KeepsSilent,
        Bug::ReadsTwice,
        Bug::WaitsForTheDead,
        Bug::TellsWhatWasTold,
        Bug::HidesGaps,
        Bug::AlertsWithOthers,
        Bug::BeginsAlertsAnew,
        Bug::RetiresFullHeads,
        Bug::MisnumbersChunks,
        Bug::ScrubsNothing,
        Bug::RepairsNothing,
        Bug::HidesDamagedPacks,
        Bug::AcceptsDamagedCopies,
        Bug::HidesWalLoss,
        Bug::SkipsStateChecksum,
        Bug::TrustsTheClock,
        Bug::IgnoresClones,
        Bug::SkipsIndexChecksum,
        Bug::LeaksCancelledQueries,
        Bug::SkipsPackInBackup,
        Bug::WaitsForCompleteResults,
        Bug::DropsFailedNotifications,
        Bug::MissesDelayedLines,
        Bug::StallsAfterSetBack,
        Bug::RepeatsAfterJumps,
        Bug::BreaksStopPromise,
        Bug::TrustsMissingColumns,
        Bug::CachesAcrossPacks,
        Bug::DropsConflictingEdits,
        Bug::RotatesWithoutDeadNodes,
        Bug::TrustsRetiredKeys,
        Bug::FoundsRingAlone,
        Bug::TrustsAddresses,
        Bug::AdvancesCursorEarly,
        Bug::SkipsLateLines,
        Bug::CountsCopiesTwice,
        Bug::HidesAbsentSites,
    ];
}

const _: () = assert!(Bug::HidesAbsentSites as usize == Bug::ALL.len(), "the last bug is the last of all");

/// Defines [`Mutation`] and the list of its variants.
macro_rules! mutations {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A bug that can be injected, in addition to those of [`Bug`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Mutation {
            $($(#[$doc])+ $name,)+
        }

        impl Mutation {
            /// All mutations.
            pub const ALL: &[Mutation] = &[$(Mutation::$name),+];
        }
    };
}

mutations! {
    /// A replica reads without the packs whose announcements it has missed.
    IgnoresUnannouncedPacks,
    /// A replica reads before it has synced the packs of a node that has returned.
    ReadsBeforePackSync,
    /// A replica learns only through gossip that another node has restarted, and not from its responses.
    IgnoresRestarts,
    /// Read repair fetches a push from only one node, which may not have all of its streams.
    AsksOneHolder,
    /// A replica that gets another node's part of a push assumes that it has its own part too.
    TrustsFallbackWrites,
    /// A decommissioned node keeps its tokens, and so accepts pushes before it has rejoined.
    KeepsTokensAfterLeaving,
    /// A node that shuts down keeps running for as long as its connections take to close.
    ClosesWithoutTimeout,
    /// A node of a cluster assumes that its index has all streams.
    AssumesFullIndex,
    /// A node that has not seen the others yet assumes that its index has all streams.
    AssumesFullIndexAtStart,
    /// Packs count as unreadable after a transient error during their compaction.
    AbandonsCompactions,
    /// Concurrent compactions of the same packs give different results, which can replace each other.
    AllowsReplacementCycles,
    /// A pack counts as damaged if the index fails while the pack is added.
    BlamesPacksForIndexErrors,
    /// Packs are reported as missing although their streams have moved to other nodes.
    ExpectsMovedPacks,
    /// Packs are reported as missing before pack sync has shown whether they were replaced.
    ReportsMissingPacksEarly,
    /// A node releases packs without confirmations from their replicas.
    ReleasesEarly,
    /// A node keeps the packs of other replica sets.
    NeverReleases,
    /// A replica also scans the chunks that another replica has scanned for it.
    ScansSharedChunksTwice,
    /// A node applies its own retention although other nodes have a longer one.
    FollowsOwnRetention,
    /// Queries read from a node that has evicted their days, and do not warn.
    IgnoresEvictions,
    /// Fewer than half of the nodes never evaluate rules.
    SilencesMinority,
    /// Queries do not warn after all replicas have returned with empty disks.
    IgnoresLostDisks,
    /// A pack with a damaged footer is neither indexed nor repaired without another copy.
    NeedsIntactFooters,
    /// A node claims timestamps from its own ledger instead of the stream's.
    ClaimsLocally,
    /// Only one node records a request, so its retry is not recognized while that node is down.
    KeepsOneHistory,
    /// A pack is deleted from its store before its copy in another store is verified.
    DeletesBeforeVerifying,
    /// Retention and eviction delete every file in the folders of a day.
    DeletesForeignFiles,
    /// Every folder in the root of a store is taken for a tenant's.
    ListsForeignFolders,
    /// A node deletes in a store that another node has claimed.
    IgnoresStoreOwner,
    /// An empty mount point is taken for the store.
    WritesToMountPoint,
    /// A store that appears after the start is not scanned.
    IgnoresLateMounts,
    /// Copies are fetched whatever the limits of the disk, and days are evicted to make room for them.
    EvictsForCopies,
    /// A replica serves a day without a warning, although its copies still wait for room.
    HidesWaitingCopies,
    /// `doctor` does not report zones that give a node far more than its share.
    HidesZoneImbalance,
    /// A reverted node believes the other nodes that it has processed a delete request.
    TrustsOwnConfirmation,
    /// A backup ignores the days that the cluster has lost.
    HidesLossInBackup,
    /// Any restore of the cluster ends the warnings about lost days.
    RestoreClearsLosses,
    /// Each node of a restored cluster moves its own cut of a pack to the cold store.
    KeepsColdCopies,
    /// A late line is compacted with all small packs of its cold day.
    RewritesColdDays,
    /// A node that cannot reach the cold store fetches its packs through the other nodes.
    DownloadsColdDays,
    /// A rewrite may produce a pack that its source has replaced.
    ReusesPackIds,
    /// Each request to a hung share takes another thread.
    UnlimitedStoreThreads,
    /// A replica serves no query until it has fetched the packs of all its new token ranges.
    WaitsForCopies,
    /// Queries warn about forgotten nodes although every token range had another replica.
    CountsForgottenNodes,
    /// A node compacts the packs of a restarting node with its own.
    CompactsInheritedPacks,
    /// Pack sync skips an old day that both nodes have, whatever their digests are.
    TrustsAnyDigest,
    /// What a worker remembers about a day stays valid when the ring, the time or a setting changes.
    IgnoresMemoInputs,
    /// A batch of packs is indexed before the directory of the spool is synced.
    IndexesUnsyncedBatch,
    /// After a start, the nodes that have not booted yet lose their token ranges at once.
    DropsAbsentNodes,
    /// A node that has missed a decommission reports that node as forgotten.
    ReportsDepartedNodes,
    /// Anti-entropy fetches packs right after a start, while the ring lacks the absent nodes.
    SyncsInPartialRing,
    /// A cold pack is left out of the list for a node that has split it.
    WithholdsColdPacks,
    /// The copies on a node that is leaving do not count.
    IgnoresLeavingCopies,
    /// The deletion of a whole pack is not announced.
    HidesDeletedPacks,
    /// The copies of other nodes are taken for those of an operator, so the previous store is not emptied.
    LeavesPreviousStore,
    /// A fallback replica fetches the rewritten packs of the node that it stands in for.
    CopiesRewritesToFallbacks,
    /// The packs in a shared or cold store are not read while all their replicas are down.
    IgnoresUnservedRanges,
    /// A comparison drops the warnings of its subqueries.
    HidesComparisonWarnings,
    /// A query reads only one replica of a token range, even if that one is known to lack lines.
    ReadsOnlyReplicas,
    /// The columns that are built in the background lack the first line of each block.
    SkipsFirstLineOfColumns,
    /// A node without an index does not warn after it has scanned a mount point instead of the shared store.
    TrustsEmptyMountPoint,
    /// A node that has moved packs to the cold store does not ask whether others have replaced them.
    MovesOutdatedPacks,
    /// A new node does not warn about the absent nodes that the other members expect.
    IgnoresAwaitedNodes,
    /// A replica never compacts the duplicate packs that its primary lacks.
    LeavesDuplicatesToPrimary,
    /// A node without room fetches the parts of a pack that it has whole.
    FetchesOwnParts,
    /// A node that was suspended syncs only the most recent days.
    SkipsSyncAfterPause,
    /// A node does not look for the pack that has replaced a missing one behind a partition.
    IgnoresUnknownReplacements,
    /// A delete request does not wait for the WAL segments that have its flushed lines.
    KeepsDeletedLinesInWal,
    /// A node applies a delete request although the nodes that it cannot reach may have cancelled it.
    DeletesWithoutMajority,
    /// A replica looks a new pack up in the shared store before anything else, however long that takes.
    WaitsForHungStore,
}

/// A [`Bug`] or a [`Mutation`].
pub trait Injectable: Copy {
    /// A number that identifies it among both, and is never 0.
    fn code(self) -> usize;
}

impl Injectable for Bug {
    fn code(self) -> usize {
        self as usize
    }
}

impl Injectable for Mutation {
    fn code(self) -> usize {
        Bug::ALL.len() + 1 + self as usize
    }
}

/// A limit, and the lower value that replaces it in simulations, which would never reach the real one.
#[derive(Clone, Copy, Debug)]
pub struct Limit<T> {
    pub real: T,
    pub simulated: T,
}

impl<T> Limit<T> {
    /// The value that applies in this process.
    pub fn get(self) -> T {
        let is_simulated = cfg!(feature = "planted-bugs") && HAS_LOWER_LIMITS.load(Ordering::Relaxed);

        if is_simulated { self.simulated } else { self.real }
    }
}

static HAS_LOWER_LIMITS: AtomicBool = AtomicBool::new(false);

/// Selects the simulated value of each [`Limit`] for all nodes of this process.
#[cfg(feature = "planted-bugs")]
pub fn lower_limits() {
    HAS_LOWER_LIMITS.store(true, Ordering::Relaxed);
}

#[cfg(feature = "planted-bugs")]
static PLANTED: std::sync::atomic::AtomicUsize = std::sync::atomic::AtomicUsize::new(0);

/// Injects a bug into all nodes of this process.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Bug) {
    inject(bug);
}

/// Like [`plant`], but also accepts a [`Mutation`].
#[cfg(feature = "planted-bugs")]
pub fn inject(bug: impl Injectable) {
    PLANTED.store(bug.code(), Ordering::Relaxed);
}

/// Whether a bug is injected.
#[cfg(feature = "planted-bugs")]
pub fn is(bug: impl Injectable) -> bool {
    PLANTED.load(Ordering::Relaxed) == bug.code()
}

/// Whether a bug is injected, which is never the case in this build.
#[cfg(not(feature = "planted-bugs"))]
pub const fn is(_: impl Injectable) -> bool {
    false
}
