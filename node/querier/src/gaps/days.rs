//! The UTC days of a gap.

use std::collections::BTreeSet;
use std::fmt;

use grapevine_storage::index::{Day, TimeRange};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Days {
    Listed(BTreeSet<i32>),
    /// The first and the last day. `None` leaves that end open.
    Span(Option<i32>, Option<i32>),
}

impl Days {
    pub const ALL: Days = Days::Span(None, None);

    pub fn bounds(&self) -> [Option<Day>; 2] {
        match self {
            Days::Listed(days) => [days.first(), days.last()].map(|day| day.copied().map(Day)),
            Days::Span(first, last) => [first.map(Day), last.map(Day)],
        }
    }

    /// Returns `None` unless a day is in the time range. A span stays whole, so that a warning says where the gap ends.
    pub(super) fn within(self, time: TimeRange) -> Option<Days> {
        let from = Day::of(time.first).0;
        let to = Day::of(time.last).0;

        match self {
            _ if time.first > time.last => None,
            Days::Listed(mut days) => {
                days.retain(|day| (from..=to).contains(day));
                (!days.is_empty()).then_some(Days::Listed(days))
            }
            Days::Span(first, last) => {
                (first.unwrap_or(to) <= to && from <= last.unwrap_or(from)).then_some(self)
            }
        }
    }
}

impl fmt::Display for Days {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bounds() {
            [Some(first), Some(last)] if first == last => write!(f, "{first}"),
            [Some(first), Some(last)] => write!(f, "{first} to {last}"),
            [None, Some(last)] => write!(f, "the days up to {last}"),
            [_, None] => f.write_str("any day"),
        }
    }
}
