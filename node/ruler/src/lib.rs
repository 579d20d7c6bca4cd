//! What alerting decides: when a rule is looked at, what state its alerts are in, who is told what and when, and in which
//! words. Pure: whoever asks the querier, sends and keeps state drives it, and hands in the time.
//!
//! ```text
//! group      a rule group as it was written
//! schedule   when it is evaluated
//! evaluate   from samples to alerts: `for`, `keep_firing_for`, `limit`, labels and annotations
//! monotone   which expressions may fire on a partial result
//! evidence   which lines stand behind an alert
//! recorded   series that rules record, as streams; and rules that ask for them by name
//! state      what is known of a group and its rules
//! facts      what members tell each other: state of groups, what was told, silences
//! notify     who is to be told now: grouping, repeats, silences
//! queue      notifications that wait to be delivered
//! backlog    alerts that wait for an unreachable Alertmanager
//! message    the same for people, in the form that each receiver wants
//! doubts     rules that cannot fire, with the reason and the mend
//! rehearse   when a rule would have fired
//! late       lines that come late
//! replay     lines that pass a window again after the clock was set back
//! promql     what to say to who asks as one asks Prometheus
//! ```

pub mod backlog;
pub mod doubts;
pub mod evaluate;
pub mod evidence;
pub mod facts;
pub mod group;
pub mod late;
pub mod message;
pub mod monotone;
pub mod notify;
pub mod promql;
pub mod queue;
pub mod recorded;
pub mod rehearse;
mod replay;
pub mod schedule;
pub mod silence;
pub mod state;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::Xxh3;

/// Names and values.
pub type Labels = BTreeMap<String, String>;

/// One second in ns.
pub const SECOND: i64 = 1_000_000_000;

/// The same in every process and release: it travels between members and is kept on disk.
pub fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = Xxh3::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A time for people and programs: RFC 3339 in UTC, to the millisecond.
pub fn rfc3339(at: i64) -> String {
    let millis = jiff::Timestamp::from_millisecond(at.div_euclid(1_000_000)).unwrap_or_default();
    format!("{millis:.3}")
}

/// At most so many bytes of a text, and a sign that there was more.
pub fn cut(text: &str, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text.to_owned();
    }
    format!("{}…", &text[..text.floor_char_boundary(bytes_max.saturating_sub('…'.len_utf8()))])
}

#[cfg(test)]
mod tests {
    use super::{cut, rfc3339};

    #[test]
    fn times_and_cuts_are_for_people() {
        assert_eq!(rfc3339(1_700_000_000_123_456_789), "2023-11-14T22:13:20.123Z");
        assert_eq!(rfc3339(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(cut("héllo", 6), "héllo");
        assert_eq!(cut("héllo wörld", 9), "héllo…");
        assert!(cut("ééééé", 6).len() <= 6);
    }
}
