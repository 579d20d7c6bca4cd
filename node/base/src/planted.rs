//! Injected bugs for mutation testing: each violates one invariant of the cluster, and the simulator must
//! detect it.
//!
//! They are compiled only with the feature `planted-bugs`, which only the simulator enables. In other builds
//! `is` returns `false` and the compiler removes the code. No setting, flag or environment variable enables
//! them.
//!
//! A new bug is a call such as `planted::is("skips-fsync")`, and a row in `simulations/src/injected_bugs.txt`. This file does
//! not list the names, because a change here rebuilds most of the workspace.

use std::sync::atomic::{AtomicBool, Ordering};

/// A bug that can be injected. This enum is released and cannot grow, so a new bug is only a name.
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

/// A [`Bug`], or the name of any other bug.
pub trait Injectable: Copy {
    /// Its identity among both kinds.
    fn identity(self) -> Identity;
}

/// Identifies an injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    Released(Bug),
    Named(&'static str),
}

impl Injectable for Bug {
    fn identity(self) -> Identity {
        Identity::Released(self)
    }
}

impl Injectable for &'static str {
    fn identity(self) -> Identity {
        Identity::Named(self)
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
static PLANTED: std::sync::RwLock<Option<Identity>> = std::sync::RwLock::new(None);

/// Lets [`is`] skip the lock in runs without a bug.
static IS_ANY_PLANTED: AtomicBool = AtomicBool::new(false);

/// Injects a bug into all nodes of this process.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Bug) {
    inject(bug);
}

/// Like [`plant`], but also accepts a name.
#[cfg(feature = "planted-bugs")]
pub fn inject(bug: impl Injectable) {
    *PLANTED.write().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(bug.identity());
    IS_ANY_PLANTED.store(true, Ordering::Relaxed);
}

/// Whether any bug is injected.
pub fn is_any() -> bool {
    IS_ANY_PLANTED.load(Ordering::Relaxed)
}

/// Whether a bug is injected.
#[cfg(feature = "planted-bugs")]
pub fn is(bug: impl Injectable) -> bool {
    is_any() && PLANTED.read().is_ok_and(|planted| *planted == Some(bug.identity()))
}

/// Whether a bug is injected, which is never the case in this build.
#[cfg(not(feature = "planted-bugs"))]
pub const fn is(_: impl Injectable) -> bool {
    false
}
