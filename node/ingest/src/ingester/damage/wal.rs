//! A loss of acknowledged WAL records, and the queries that it may affect.

use grapevine_storage::index::TimeRange;
use grapevine_storage::wal::Loss;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// How far the timestamp of an entry may be ahead of the clock, in nanoseconds. This is well above the default of
/// `creation_grace_period`.
pub const FUTURE_MAX: i64 = 3600 * 1_000_000_000;

/// Acknowledged records that are damaged or missing in one WAL segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalLoss {
    /// The number of lost bytes, if it is known.
    pub(crate) bytes: Option<u64>,
    /// The earliest timestamp that a lost entry can have, in nanoseconds, if there is a limit.
    pub first: Option<i64>,
    /// The latest timestamp that a lost entry can have, in nanoseconds.
    pub last: i64,
    /// Whether a lost record may have had no copy on another node.
    pub(crate) has_sole_copy: bool,
    /// Whether the other replicas have resent the records.
    pub(crate) recovered: bool,
    /// Whether an operator has accepted the loss.
    pub acknowledged: bool,
}

impl WalLoss {
    /// A loss of which only the time of its detection is known.
    pub(super) fn unknown(now: i64) -> Self {
        let last = now.saturating_add(FUTURE_MAX);
        WalLoss { bytes: None, first: None, last, has_sole_copy: true, recovered: false, acknowledged: false }
    }

    /// The record of a loss that replay found, and its ID. The ID changes if the same segment loses more.
    pub(super) fn of(loss: &Loss, now: i64) -> (String, Self) {
        let id = format!("{}-{:032x}-{}", loss.segment.0, loss.wal_id.map_or(0, |id| id.0), loss.bytes);
        let unknown = Self::unknown(now);
        let (first, last) = loss.timestamps.map_or((None, unknown.last), |(first, last)| (Some(first), last));
        (id, WalLoss { bytes: Some(loss.bytes), first, last, has_sole_copy: loss.has_sole_copy, ..unknown })
    }

    /// Whether the loss is still reported.
    pub(super) fn is_open(&self) -> bool {
        !self.recovered && !self.acknowledged
    }

    /// Whether a query over the range gets a warning.
    pub(super) fn affects(&self, range: TimeRange) -> bool {
        self.is_open() && range.first <= self.last && self.first.is_none_or(|first| first <= range.last)
    }

    /// The text of the warning and of the problem.
    pub fn description(&self) -> String {
        let time = |ns: i64| Timestamp::from_nanosecond(ns.into()).unwrap_or_default();
        let bytes =
            self.bytes.map_or("may have lost records".to_owned(), |bytes| format!("lost {bytes} bytes"));
        let range = match self.first {
            Some(first) => format!("from {} to {}", time(first), time(self.last)),
            None => format!("before {}", time(self.last)),
        };
        format!("a damaged write-ahead log {bytes}; entries {range} may be missing")
    }
}
