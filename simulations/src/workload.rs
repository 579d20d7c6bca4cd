//! Generates lines as a function of seed, stream and sequence number, so that any result can be checked
//! without a second store.
//!
//! Some timestamps are equal and some are late, which tests ordering and deduplication. Every other stream is
//! in the past and crosses midnight UTC.

use std::ops::Range;

use crate::det::EPOCH_NANOS;
use crate::random::Random;

/// The number of consecutive lines that share a timestamp.
const TIE: u64 = 3;
/// The interval between two timestamps of a stream.
const STEP_NANOS: i64 = 40_000_000;
/// The fraction of lines that are late, in thousandths.
const LATE_PERMILLE: u64 = 50;
/// The maximum lateness, in steps.
const LATE_STEPS_MAX: u64 = 200;
/// The fraction of lines that are long, in thousandths.
const LONG_PERMILLE: u64 = 20;
/// 30 seconds before the last midnight that precedes the simulation.
const BEFORE_MIDNIGHT_NANOS: i64 = EPOCH_NANOS - EPOCH_NANOS.rem_euclid(DAY_NANOS) - 30_000_000_000;
const DAY_NANOS: i64 = 86_400_000_000_000;

/// The generator of lines.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// The seed, which determines every line.
    pub seed: u64,
}

/// An entry, as it is pushed and as queries must return it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// ns since 1970.
    pub timestamp: i64,
    /// The text: printable ASCII.
    pub line: String,
}

impl Workload {
    /// The timestamp of an entry, and the generator for the rest of it.
    fn begun(&self, stream: u64, sequence: u64) -> (i64, Random) {
        let mut random = Random::of_part(self.seed, "line");
        let mut random = Random::new(random.next() ^ (stream << 40) ^ sequence);
        random.next();
        let late = if random.permille(LATE_PERMILLE) { random.within(1..=LATE_STEPS_MAX) } else { 0 };
        let step = (sequence / TIE) as i64 - late as i64;
        (Self::origin(stream) + step * STEP_NANOS, random)
    }

    /// The timestamp of a stream's entry with this sequence number.
    pub fn timestamp(&self, stream: u64, sequence: u64) -> i64 {
        self.begun(stream, sequence).0
    }

    /// A stream's entry with this sequence number.
    pub fn entry(&self, stream: u64, sequence: u64) -> Entry {
        let (timestamp, mut random) = self.begun(stream, sequence);
        let length = if random.permille(LONG_PERMILLE) { 4000 } else { random.within(0..=200) };
        let mut line = format!("stream={stream} sequence={sequence} text=");
        line.reserve(length as usize);
        (0..length / 16).for_each(|_| push_hex(&mut line, random.next()));
        Entry { timestamp, line }
    }

    /// The time of a stream's first line.
    pub(crate) fn origin(stream: u64) -> i64 {
        if stream.is_multiple_of(2) { EPOCH_NANOS } else { BEFORE_MIDNIGHT_NANOS }
    }

    /// Parses the stream and the sequence number from a line.
    pub fn place_of(line: &str) -> Option<(u64, u64)> {
        let (stream, rest) = line.strip_prefix("stream=")?.split_once(" sequence=")?;
        let (sequence, _) = rest.split_once(" text=")?;
        Some((stream.parse().ok()?, sequence.parse().ok()?))
    }

    /// The JSON body of a push with these ranges of entries.
    pub fn push_body(&self, parts: &[(u64, Range<u64>)]) -> Vec<u8> {
        let streams: Vec<serde_json::Value> =
            parts.iter().map(|(stream, sequences)| self.stream_body(*stream, sequences.clone())).collect();
        serde_json::json!({ "streams": streams }).to_string().into_bytes()
    }

    fn stream_body(&self, stream: u64, sequences: Range<u64>) -> serde_json::Value {
        let values: Vec<[String; 2]> = sequences
            .map(|sequence| self.entry(stream, sequence))
            .map(|entry| [entry.timestamp.to_string(), entry.line])
            .collect();
        let labels = serde_json::json!({ "job": "simulation", "stream": stream.to_string() });
        serde_json::json!({ "stream": labels, "values": values })
    }

    /// A time range that covers all entries.
    pub const ALL: Range<i64> = EPOCH_NANOS - 3 * DAY_NANOS..EPOCH_NANOS + DAY_NANOS;

    /// The target of a query for a stream's lines in a time range, oldest line first.
    pub(crate) fn query_target(stream: u64, time: &Range<i64>, limit: usize) -> String {
        Self::target(&Self::selector(stream), time, limit)
    }

    /// The target of an export of a whole stream.
    pub(crate) fn export_target(stream: u64, cursor: &str) -> String {
        let (query, Range { start, end }) = (Self::selector(stream), Self::ALL);

        format!("/loki/api/v1/export?query={query}&start={start}&end={end}&direction=forward&cursor={cursor}")
    }

    /// The target of a query for one line of a stream: by its text, or by a label that is parsed from it.
    pub(crate) fn needle_target(&self, stream: u64, sequence: u64, is_parsed: bool) -> String {
        let line = self.entry(stream, sequence).line;
        let stage = match line.rsplit_once('=') {
            Some((_, text)) if is_parsed && (1..100).contains(&text.len()) => {
                format!("logfmt%7Ctext%3D%22{text}%22")
            }
            _ => format!("%3D%22sequence%3D{sequence}%20%22"),
        };
        Self::target(&format!("{}%7C{stage}", Self::selector(stream)), &Self::ALL, 10)
    }

    fn target(query: &str, Range { start, end }: &Range<i64>, limit: usize) -> String {
        format!(
            "/loki/api/v1/query_range?query={query}&start={start}&end={end}&limit={limit}&direction=forward"
        )
    }

    /// The target of a query that counts all lines of a stream.
    pub(crate) fn count_target(stream: u64) -> String {
        Self::filtered_count_target(stream, "")
    }

    /// Like [`Self::count_target`], with a filter on a parsed field that all lines pass. The filter has a few variants, so
    /// that some queries find their result in a cache, and others only the columns.
    pub(crate) fn field_count_target(stream: u64, variant: u64) -> String {
        Self::filtered_count_target(stream, &format!("%7Clogfmt%7Csequence%3E-{}", 1 + variant % 4))
    }

    fn filtered_count_target(stream: u64, stages: &str) -> String {
        let query = format!("sum(count_over_time({}{stages}%5B4d%5D))", Self::selector(stream));
        format!("/loki/api/v1/query?query={query}&time={}", EPOCH_NANOS + DAY_NANOS)
    }

    /// The stream selector, URL-encoded.
    pub(crate) fn selector(stream: u64) -> String {
        format!("%7Bjob%3D%22simulation%22%2Cstream%3D%22{stream}%22%7D")
    }
}

/// Appends a number as sixteen hexadecimal digits. The standard formatter takes several times as long, and
/// lines are regenerated for every result that is checked.
fn push_hex(line: &mut String, number: u64) {
    let digit = |place: usize| b"0123456789abcdef"[(number >> (60 - 4 * place)) as usize & 15];
    let digits: [u8; 16] = std::array::from_fn(digit);
    line.push_str(str::from_utf8(&digits).expect("digits are ASCII"));
}

#[cfg(test)]
mod tests {
    use super::{Workload, push_hex};

    #[test]
    fn hexadecimal_digits_are_those_of_the_standard_library() {
        for number in [0, 1, 0xfedc_ba98_7654_3210, u64::MAX] {
            let mut line = String::new();
            push_hex(&mut line, number);
            assert_eq!(line, format!("{number:016x}"));
        }
    }

    #[test]
    fn lines_follow_from_seed_stream_and_sequence_and_name_them() {
        let workload = Workload { seed: 1 };
        let other = Workload { seed: 2 };
        for (stream, sequence) in [(0, 0), (0, 1), (1, 0), (7, 12_345)] {
            let entry = workload.entry(stream, sequence);
            assert_eq!(entry, workload.entry(stream, sequence));
            assert_eq!(Workload::place_of(&entry.line), Some((stream, sequence)));
        }
        let text = |workload: &Workload| (0..20).map(|n| workload.entry(0, n).line).collect::<String>();
        assert_ne!(text(&workload), text(&other));
        assert_eq!(Workload::place_of("stream=1 sequence=x text="), None);
    }

    #[test]
    fn timestamps_tie_come_late_and_cross_midnight() {
        let workload = Workload { seed: 1 };
        let times: Vec<i64> = (0..4000).map(|n| workload.entry(1, n).timestamp).collect();
        assert!(times.windows(2).any(|pair| pair[0] == pair[1]));
        assert!(times.windows(2).any(|pair| pair[0] > pair[1]));
        let days: std::collections::BTreeSet<i64> =
            times.iter().map(|t| t.div_euclid(super::DAY_NANOS)).collect();
        assert_eq!(days.len(), 2);
    }
}
