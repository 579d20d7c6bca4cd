//! Journal cursors: their text form, their order and their timestamps.

use std::fmt::Write as _;

use super::file::Place;

impl Place {
    /// As systemd writes it, and as `journalctl --after-cursor` takes it.
    pub fn to_text(self) -> String {
        let mut text = String::from("s=");
        let hex = |text: &mut String, bytes: &[u8]| {
            // Writing to a String cannot fail, here and below.
            for byte in bytes {
                let _ = write!(text, "{byte:02x}");
            }
        };
        hex(&mut text, &self.numbered_by);
        let _ = write!(text, ";i={:x};b=", self.number);
        hex(&mut text, &self.boot);
        let _ = write!(text, ";m={:x};t={:x};x={:x}", self.monotonic, self.realtime, self.hash);
        text
    }

    /// Reads what systemd writes; what is missing is zero.
    pub(crate) fn from_text(text: &str) -> Option<Place> {
        let mut place = Place::default();
        for part in text.split(';') {
            let (name, value) = part.split_once('=')?;
            let number = || u64::from_str_radix(value, 16).ok();
            let bytes = || u128::from_str_radix(value, 16).ok().map(u128::to_be_bytes);
            match name {
                "s" => place.numbered_by = bytes()?,
                "b" => place.boot = bytes()?,
                "i" => place.number = number()?,
                "m" => place.monotonic = number()?,
                "t" => place.realtime = number()?,
                "x" => place.hash = number()?,
                _ => {}
            }
        }
        (place.realtime > 0).then_some(place)
    }

    /// A number that increases with each entry of a host: the timestamp, plus sequence number bits that distinguish
    /// entries of the same microsecond.
    pub(super) fn line_number(&self) -> u64 {
        self.realtime.wrapping_mul(4096) + self.number % 4096
    }

    /// Whether another entry is this one or comes before it. Like systemd, it prefers what a clock jump cannot disturb.
    pub(super) fn covers(&self, other: &Place) -> bool {
        if self.numbered_by == other.numbered_by {
            other.number <= self.number
        } else if self.boot == other.boot {
            other.monotonic <= self.monotonic
        } else {
            other.realtime <= self.realtime
        }
    }

    /// The timestamp of the entry's line, in nanoseconds. journald gives all lines of one read the same microsecond, and
    /// a store would merge the equal ones among them, so all but the first get nanoseconds from their number.
    pub fn timestamp(&self, previous: Option<Place>) -> i64 {
        let shares_time = previous.is_some_and(|previous| previous.realtime == self.realtime);
        let nanos = if shares_time { 1 + self.number % 999 } else { 0 };
        i64::try_from(self.realtime.saturating_mul(1000).saturating_add(nanos)).unwrap_or(i64::MAX)
    }
}
