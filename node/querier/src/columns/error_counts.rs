//! Adds up the errors among some rows by message, and tells which are severe and which a stranger has caused.

use std::collections::BTreeMap;

use bincode::{BorrowDecode, Encode};
use grapevine_logql::formats::client_errors::{is_listed, is_local};

use super::rows::{Rows, WantedFields};

pub(crate) const MINUTE: i64 = 60_000_000_000;
const MINUTES_PER_DAY: i64 = 1440;

/// The fields that decide the kind of an error.
pub(super) const FIELDS: WantedFields =
    WantedFields::Only(&["log_failure", "log_client_error", "log_format", "action", "outcome", "client_ip"]);

/// The errors with one service and message in one block or batch. Those lie within a day.
#[derive(Clone, Copy, Debug, Encode, BorrowDecode)]
pub(crate) struct ErrorCount<'a> {
    /// Empty if the stream has only one service.
    pub(crate) service: &'a str,
    pub(crate) message: &'a str,
    /// Whether strangers have caused them. The site's own errors with the same message are counted apart.
    pub(crate) is_client_error: bool,
    pub(crate) lines: u64,
    pub(crate) first: i64,
    pub(crate) last: i64,
    /// Whether a line is an error only because of its status or its format.
    pub(crate) has_lower_levels: bool,
    /// Whether a line is a crash, a failure, or of the level `critical` or above.
    pub(crate) is_severe: bool,
    /// Pairs of a minute of the day and its number of lines, each in two bytes. Few queries decode them.
    minutes: &'a [u8],
}

impl ErrorCount<'_> {
    /// The start of each minute that has lines, and their number. A minute may occur several times.
    pub(crate) fn minutes(&self) -> impl Iterator<Item = (i64, u64)> {
        let midnight: i64 = self.first.div_euclid(MINUTES_PER_DAY * MINUTE) * MINUTES_PER_DAY;

        self.minutes.as_chunks().0.iter().map(move |&[a, b, c, d]| {
            let minute: i64 = midnight + i64::from(u16::from_le_bytes([a, b]));
            (minute.saturating_mul(MINUTE), u16::from_le_bytes([c, d]).into())
        })
    }
}

/// An [`ErrorCount`] that is being built.
#[derive(Debug)]
struct Sum {
    lines: u64,
    first: i64,
    last: i64,
    has_lower_levels: bool,
    is_severe: bool,
    minutes: Vec<[u8; 4]>,
}

impl Sum {
    const NONE: Sum = Sum {
        lines: 0,
        first: i64::MAX,
        last: i64::MIN,
        has_lower_levels: false,
        is_severe: false,
        minutes: Vec::new(),
    };

    fn add_line(&mut self, time: i64) {
        self.lines += 1;
        self.first = self.first.min(time);
        self.last = self.last.max(time);

        let [a, b] = (time.div_euclid(MINUTE).rem_euclid(MINUTES_PER_DAY) as u16).to_le_bytes();
        let earlier = self.minutes.pop_if(|last| last[..2] == [a, b] && last[2..] != [u8::MAX; 2]);
        let [c, d] = (1 + earlier.map_or(0, |[.., c, d]| u16::from_le_bytes([c, d]))).to_le_bytes();
        self.minutes.push([a, b, c, d]);
    }

    fn add(&mut self, other: Sum) {
        self.lines += other.lines;
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.has_lower_levels |= other.has_lower_levels;
        self.is_severe |= other.is_severe;
        self.minutes.extend(other.minutes);
    }
}

/// Errors by their service, their message, and whether strangers have caused them.
#[derive(Debug, Default)]
pub(super) struct ErrorSums(BTreeMap<(String, String, bool), Sum>);

impl ErrorSums {
    pub(super) fn of(rows: &Rows) -> Self {
        let mut sums = ErrorSums::default();

        sums.add(rows);
        sums
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds the selected rows.
    pub(super) fn add(&mut self, rows: &Rows) {
        let mut buffer = String::new();

        for ((code, level, is_marked), sum) in by_code(rows) {
            let message: &str = rows.messages.text(code, &mut buffer);
            let key = (rows.service.clone(), message.to_owned(), is_marked || is_listed(level, message));

            self.0.entry(key).or_insert(Sum::NONE).add(sum);
        }
    }

    pub(super) fn counts(&self) -> impl Iterator<Item = ErrorCount<'_>> {
        self.0.iter().map(|((service, message, is_client_error), sum)| ErrorCount {
            service,
            message,
            is_client_error: *is_client_error,
            lines: sum.lines,
            first: sum.first,
            last: sum.last,
            has_lower_levels: sum.has_lower_levels,
            is_severe: sum.is_severe,
            minutes: sum.minutes.as_flattened(),
        })
    }
}

/// Adds up the selected rows by the code of their message, their level, and whether their fields show a stranger.
fn by_code(rows: &Rows) -> BTreeMap<(u32, &'static str, bool), Sum> {
    let mut sums: BTreeMap<(u32, &'static str, bool), Sum> = BTreeMap::new();
    let mut buffer = String::new();

    for &row in &rows.selected {
        let mut has = |name: &str, test: fn(&str) -> bool| {
            let values = rows.fields.iter().find(|field| field.0 == name).map(|field| &field.1);
            values.is_some_and(|values| {
                values.codes()[row] > 0 && test(values.text(values.codes()[row], &mut buffer))
            })
        };
        // Without an address, the login may be that of the site's own application. Of sshd's lines about one login, only one
        // has that action.
        let is_marked: bool = has("log_client_error", |value| value == "true")
            || has("outcome", |value| value == "failure")
                && (has("action", |value| value == "login") || has("log_format", |value| value == "sshd"))
                && has("client_ip", |value| value.parse().is_ok_and(|address| !is_local(address)));

        let level: &'static str = rows.level(row);
        let sum: &mut Sum = sums.entry((rows.messages.codes()[row], level, is_marked)).or_insert(Sum::NONE);
        sum.add_line(rows.timestamps[row]);
        sum.has_lower_levels |= !matches!(level, "error" | "critical" | "fatal");
        sum.is_severe |= matches!(level, "critical" | "fatal")
            || rows.is_crash(row)
            || has("log_failure", |value| value == "true");
    }
    sums
}
