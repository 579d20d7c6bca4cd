//! Decides what to do with a pack, given its status in the index and an observation about it.
//!
//! | Observation | `Unknown` | `Missing` | `PartlyMissing` | `Spooled` | `Uploaded` | `Replaced` | `LastCopy` | `Deleted` |
//! | --- | --- | --- | --- | --- | --- | --- | --- | --- |
//! | `Announced` | index | index | update | update | update | update | update | update |
//! | `Announced`, wins a cycle | index | index | update | update | update | index | index | update |
//! | `InStore` | index | index | index | | | source | index | |
//! | `InSpool` | | | | | | | | |
//! | `InSpool`, rebuilding | index | index | index | | | | index | |
//! | `InSpoolAtStartup` | discard | discard | | | upload | | | |
//! | `NotInStore`, spooled copy | | | | | upload | | | |
//! | `NotInStore`, no copy | | | missing | missing | missing | | | |
//! | `Recompacted`, complete | replace | replace | replace | replace | replace | | | |
//! | `Recompacted`, incomplete | index | index | index | index | index | | | |
//! | `Recompacted`, incomplete, after a delete request | | | | | | | | |
//!
//! An empty cell is [`Action::Ignore`]. The table has these safety properties:
//!
//! - A deleted pack is never indexed again.
//! - A replaced pack is indexed again only if it wins a cycle of replacements, or if it is the last copy of its lines.
//! - An unknown pack in the chunk store is indexed, never discarded, because it may be the only copy of its lines.

use grapevine_storage::index::PackStatus;

/// What one source has observed about a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Observation {
    /// Another node announced the pack or included it in its pack list. For `wins_cycle`, see
    /// [`break_cycle`](super::replacements::break_cycle).
    Announced { wins_cycle: bool },
    /// A listing of the chunk store contains the pack.
    InStore,
    /// A listing of the spool contains the pack. Unless the day's index is being rebuilt, an unindexed pack there belongs
    /// to a flush, compaction or download that is about to index it.
    InSpool { is_rebuilding: bool },
    /// The pack is in the spool before the first flush, and the day's index is complete.
    InSpoolAtStartup,
    /// The chunk store does not have an indexed pack. A copy in the spool may have come from another node.
    NotInStore { has_spooled_copy: bool },
    /// The pack was compacted from the restored sources of a missing pack, and is complete if it holds exactly as much
    /// as that pack. After a delete request (`was_erased`), any other result may contain deleted lines.
    Recompacted { is_complete: bool, was_erased: bool },
}

/// What the caller must do with the pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Leave the pack as it is.
    Ignore,
    /// Read the pack and add this node's streams of it to the index.
    Index,
    /// Record which pushes the pack covers and which packs it replaces, without reading it.
    UpdateRecords,
    /// Do not index the pack, but offer it as a source for the recovery of a missing replacement.
    OfferAsSource,
    /// Remove the pack from the spool.
    Discard,
    /// Mark the pack as spooled, so that it is uploaded again.
    UploadAgain,
    /// Report the pack as missing.
    ReportMissing,
    /// Index the pack in place of the missing pack that it recovers.
    ReplaceMissing,
}

/// Returns the action for a pack. The module's documentation shows the result as a table.
pub(crate) fn decide(status: PackStatus, observation: Observation) -> Action {
    use PackStatus::{Deleted, LastCopy, Missing, PartlyMissing, Replaced, Spooled, Unknown, Uploaded};

    match observation {
        Observation::Announced { wins_cycle } => match status {
            Unknown | Missing => Action::Index,
            Replaced | LastCopy if wins_cycle => Action::Index,
            PartlyMissing | Spooled | Uploaded | Replaced | LastCopy | Deleted => Action::UpdateRecords,
        },
        Observation::InStore => match status {
            Unknown | Missing | PartlyMissing | LastCopy => Action::Index,
            Replaced => Action::OfferAsSource,
            Spooled | Uploaded | Deleted => Action::Ignore,
        },
        Observation::InSpool { is_rebuilding } => match status {
            Unknown | Missing | PartlyMissing | LastCopy if is_rebuilding => Action::Index,
            _ => Action::Ignore,
        },
        Observation::InSpoolAtStartup => match status {
            Unknown | Missing => Action::Discard,
            // A power failure has undone its removal from the spool, which the uploader repeats.
            Uploaded => Action::UploadAgain,
            PartlyMissing | Spooled | Replaced | LastCopy | Deleted => Action::Ignore,
        },
        Observation::NotInStore { has_spooled_copy } => match status {
            Uploaded if has_spooled_copy => Action::UploadAgain,
            PartlyMissing | Spooled | Uploaded if !has_spooled_copy => Action::ReportMissing,
            _ => Action::Ignore,
        },
        Observation::Recompacted { is_complete, was_erased } => match status {
            Replaced | LastCopy | Deleted => Action::Ignore,
            _ if is_complete => Action::ReplaceMissing,
            _ if was_erased => Action::Ignore,
            _ => Action::Index,
        },
    }
}

#[cfg(test)]
mod tests {
    use grapevine_storage::index::PackStatus::{
        self, Deleted, LastCopy, Missing, PartlyMissing, Replaced, Spooled, Unknown, Uploaded,
    };

    use super::Action::{
        self, Discard, Ignore, Index, OfferAsSource as Source, ReplaceMissing as Replace,
        ReportMissing as Report, UpdateRecords as Update, UploadAgain as Upload,
    };
    use super::Observation::{self, Announced, InSpool, InSpoolAtStartup, InStore, NotInStore, Recompacted};
    use super::decide;

    const STATUSES: [PackStatus; 8] =
        [Unknown, Missing, PartlyMissing, Spooled, Uploaded, Replaced, LastCopy, Deleted];

    /// Every observation, with the action for each of [`STATUSES`].
    const TABLE: [(Observation, [Action; 8]); 12] = [
        (Announced { wins_cycle: false }, [Index, Index, Update, Update, Update, Update, Update, Update]),
        (Announced { wins_cycle: true }, [Index, Index, Update, Update, Update, Index, Index, Update]),
        (InStore, [Index, Index, Index, Ignore, Ignore, Source, Index, Ignore]),
        (InSpool { is_rebuilding: false }, [Ignore; 8]),
        (InSpool { is_rebuilding: true }, [Index, Index, Index, Ignore, Ignore, Ignore, Index, Ignore]),
        (InSpoolAtStartup, [Discard, Discard, Ignore, Ignore, Upload, Ignore, Ignore, Ignore]),
        (
            NotInStore { has_spooled_copy: true },
            [Ignore, Ignore, Ignore, Ignore, Upload, Ignore, Ignore, Ignore],
        ),
        (
            NotInStore { has_spooled_copy: false },
            [Ignore, Ignore, Report, Report, Report, Ignore, Ignore, Ignore],
        ),
        (
            Recompacted { is_complete: true, was_erased: false },
            [Replace, Replace, Replace, Replace, Replace, Ignore, Ignore, Ignore],
        ),
        (
            Recompacted { is_complete: true, was_erased: true },
            [Replace, Replace, Replace, Replace, Replace, Ignore, Ignore, Ignore],
        ),
        (
            Recompacted { is_complete: false, was_erased: false },
            [Index, Index, Index, Index, Index, Ignore, Ignore, Ignore],
        ),
        (Recompacted { is_complete: false, was_erased: true }, [Ignore; 8]),
    ];

    /// The observations for which a pack with this status gets one of these actions.
    fn causes(status: PackStatus, actions: &[Action]) -> Vec<Observation> {
        let observations = TABLE.into_iter().map(|(observation, _)| observation);
        observations.filter(|observation| actions.contains(&decide(status, *observation))).collect()
    }

    #[test]
    fn every_decision_matches_the_table() {
        for (observation, actions) in TABLE {
            assert_eq!(STATUSES.map(|status| decide(status, observation)), actions, "{observation:?}");
        }
    }

    #[test]
    fn a_deleted_pack_is_never_indexed_uploaded_or_used_for_recovery() {
        assert!(causes(Deleted, &[Index, Replace, Upload, Source]).is_empty());
    }

    #[test]
    fn a_replaced_pack_returns_only_if_it_wins_a_cycle() {
        assert_eq!(causes(Replaced, &[Index, Replace, Upload]), [Announced { wins_cycle: true }]);
    }

    #[test]
    fn a_pack_with_a_tombstone_is_never_reported_as_missing() {
        for status in [Replaced, LastCopy, Deleted] {
            assert!(causes(status, &[Report]).is_empty(), "{status:?}");
        }
    }

    #[test]
    fn an_unknown_pack_is_discarded_only_at_startup_and_an_indexed_one_never() {
        assert_eq!(causes(Unknown, &[Discard]), [InSpoolAtStartup]);
        for status in [PartlyMissing, Spooled, Uploaded] {
            assert!(causes(status, &[Discard]).is_empty(), "{status:?}");
        }
    }
}
