//! The alerting logic: evaluation times, alert states, notification grouping and message formats. The crate does no
//! I/O. Its caller runs the queries, sends the notifications, stores the state and passes in the time.
//!
//! ```text
//! group      the definition of a rule group
//! schedule   evaluation times
//! evaluate   from samples to alerts: `for`, `keep_firing_for`, `limit`, labels and annotations
//! monotone   which expressions may fire on a partial result
//! lww        the replicated map that holds alert state, rule groups and saved searches
//! evidence   the log lines that are attached to an alert
//! recorded   recorded series as streams, and rules that refer to them by name
//! state      the state of a group and its rules
//! facts      the replicated state: groups, the notification log, silences
//! stored     the form of that state on disk, in backups and between nodes
//! history    the records of alerts that have ended
//! silence    silences and label matchers
//! notify     which notifications are due: grouping, repeats, silences
//! problems   which errors are problems, and the summary
//! new_errors which problems become alerts; `new_error_labels` has what their notifications need
//! urgent     alerts that do not wait for `group_interval`
//! queue      notifications that wait to be delivered
//! backlog    alerts that wait for an unreachable Alertmanager
//! message    the text and payload of a notification, in each receiver's format
//! lint       lint warnings for rules that cannot fire
//! rehearse   backtesting: when a rule would have fired
//! late       lines that arrive late
//! replay     lines that pass a window again after the clock was set back
//! promql     hints for PromQL expressions in rule files
//! ```

pub mod backlog;
pub mod evaluate;
pub mod evidence;
pub mod facts;
pub mod group;
pub mod history;
pub mod late;
pub mod lint;
pub mod lww;
pub mod message;
pub mod monotone;
mod new_error_labels;
pub mod new_errors;
pub mod notify;
pub mod problems;
pub mod promql;
pub mod queue;
pub mod recorded;
pub mod rehearse;
mod replay;
pub mod schedule;
pub mod silence;
pub mod state;
pub mod stored;
mod urgent;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::Xxh3;

/// A label set.
pub type Labels = BTreeMap<String, String>;

/// One second in ns.
pub const SECOND: i64 = 1_000_000_000;

/// A hash that is stable across processes and releases. It is sent between nodes and stored on disk.
pub fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = Xxh3::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Formats a time (ns) as RFC 3339 in UTC, to the millisecond.
pub fn rfc3339(at: i64) -> String {
    let millis = jiff::Timestamp::from_millisecond(at.div_euclid(1_000_000)).unwrap_or_default();
    format!("{millis:.3}")
}

/// Truncates a text to at most `bytes_max` bytes. A truncated text ends with an ellipsis.
pub fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes_max.saturating_sub('…'.len_utf8()))])
}

/// Shortens a text to at most `bytes_max` bytes, and keeps its start and its end, where an error often has its cause.
pub(crate) fn cut_middle(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }

    let start: String = cut(text, bytes_max / 2);
    let end: usize = text.ceil_char_boundary(text.len() - bytes_max.saturating_sub(start.len()));
    start + &text[end..]
}

#[cfg(test)]
mod tests {
    use super::{cut, rfc3339};

    #[test]
    fn times_are_formatted_as_rfc3339_and_text_is_truncated_with_an_ellipsis() {
        assert_eq!(rfc3339(1_700_000_000_123_456_789), "2023-11-14T22:13:20.123Z");
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(cut("héllo", 6), "héllo");
        assert_eq!(cut("héllo wörld", 9), "héllo…");
        assert!(cut("ééééé", 6).len() <= 6);
    }
}
