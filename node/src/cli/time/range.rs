//! Parses the time ranges that the web UI's time picker accepts. Both pass `page/tests/ranges.json`.

use std::sync::LazyLock;

use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use regex::Regex;

use super::natural_language::{self, WEEKDAYS};
use super::spelling::{in_full, regex};
use super::{calendar, length, nanoseconds};

static LENGTH: LazyLock<Regex> = LazyLock::new(|| {
    let units = "s|sec|second|m|min|minute|h|hr|hour|d|day|w|week|y|year";
    regex(&format!(r"(?i)^(?:last |past )?([0-9]+(?:\.[0-9]+)?)? ?({units})s?(?: ago)?$"))
});
static SEPARATOR: LazyLock<Regex> = LazyLock::new(|| regex(r"(?i) (to|until|till|-) |–|\.\."));
/// Two times with only a hyphen between them. After a date and a time with seconds, the hyphen starts a UTC offset.
static TWO_TIMES: LazyLock<Regex> = LazyLock::new(|| {
    regex(
        r"^((?:.* )?[0-9]{1,2}:[0-9]{2}|[0-9:.]+|(?:.* )?[0-9:]+ ?[ap]m) ?[-—] ?([0-9]{1,2}:[0-9:.]+|[0-9:]+ ?[ap]m)$",
    )
});
static MONTHS: LazyLock<Regex> =
    LazyLock::new(|| regex(r"(?i)^(?:last |past )?([0-9]{1,4}) ?(?:mo|months?)$"));
static DAY_AND_TIME: LazyLock<Regex> =
    LazyLock::new(|| regex(r"^(?:(.*?)(?:[ ,]+|t))??(?:at )?([0-9]{1,2})(:[0-9:.,]+)? ?(am|pm)?$"));
static DAY_AND_MONTH: LazyLock<Regex> = LazyLock::new(|| regex(r"^([0-9]{1,2})\.?([a-z]{3})"));

/// Parses ranges in one time zone. All times are nanoseconds since 1970, and ends are exclusive.
pub(super) struct RangeParser<'a> {
    pub(super) now: i64,
    pub(super) zone: &'a TimeZone,
}

impl RangeParser<'_> {
    /// Returns `None` if the text is invalid or the range is empty.
    pub(super) fn parse(&self, text: &str) -> Option<(i64, i64)> {
        let text = text.split_whitespace().collect::<Vec<&str>>().join(" ");
        let until_now = |start: i64| (start, self.now);

        let range = if ["all", "everything", "ever"].contains(&text.to_lowercase().as_str()) {
            until_now(0)
        } else if let Some(start) = self.ago(&text) {
            until_now(start)
        } else if let Some(separator) = SEPARATOR.find(&text) {
            self.bounds(text[..separator.start()].trim(), text[separator.end()..].trim())?
        } else if let Some(times) = TWO_TIMES.captures(&text) {
            self.bounds(&times[1], &times[2])?
        } else if let Some((start, end)) = self.whole_days(&text) {
            (start, end.min(self.now))
        } else {
            until_now(self.moment(&text, None)?)
        };
        Some(range).filter(|(start, end)| (0..*end).contains(start))
    }

    /// The range of a day, or the part of a longer calendar period that is in the past.
    pub(super) fn whole_days(&self, text: &str) -> Option<(i64, i64)> {
        let midnight = |date: Date| self.at(date, Time::default());

        if let Some(period) = calendar::parse(text, self.date_of(self.now)?) {
            let start = midnight(period.start).filter(|start| *start < self.now)?;
            return Some((start.max(0), midnight(period.end)?.min(self.now)));
        }

        let day = self.day(&text.to_lowercase())?;
        Some((midnight(day)?, midnight(day.tomorrow().ok()?)?))
    }

    /// The two sides of "A to B". An end that names a day or a longer period includes all of it.
    fn bounds(&self, start: &str, end: &str) -> Option<(i64, i64)> {
        let start = self.whole_days(start).map(|days| days.0).or_else(|| self.moment(start, None))?;
        if let Some((_, end)) = self.whole_days(end) {
            return Some((start, end));
        }

        // `22:00 to 6:00` ends on the next day, but `15:20 to 15:10` is more likely a mistake than almost a day.
        let date: Date = self.date_of(start)?;
        let on_same_day: i64 = self.moment(end, Some(date))?;
        let is_overnight: bool = start.saturating_sub(on_same_day) >= 3_600_000_000_000;
        Some((start, if is_overnight { self.moment(end, date.tomorrow().ok())? } else { on_same_day }))
    }

    /// The start of a range such as `15m` or `last 2 weeks`, in which a day has 24 hours.
    fn ago(&self, text: &str) -> Option<i64> {
        if let Some(found) = MONTHS.captures(text) {
            let now = self.zone.to_datetime(Timestamp::from_nanosecond(self.now.into()).ok()?);
            let date: Date = now.date().checked_sub(found[1].parse::<i32>().ok()?.months()).ok()?;
            return Some(self.at(date, now.time()).unwrap_or(0).max(0));
        }

        let found = LENGTH.captures(text)?;
        let count: f64 = found.get(1).map_or("1", |count| count.as_str()).parse().ok()?;
        let seconds = match found[2].chars().next()?.to_ascii_lowercase() {
            'm' => 60,
            'h' => 3600,
            'd' => 86_400,
            'w' => 7 * 86_400,
            'y' => 365 * 86_400,
            _ => 1,
        };
        Some(self.now.saturating_sub((count * f64::from(seconds) * 1e9) as i64).max(0))
    }

    /// A point in time. A time of day without a date is on `date`, or else the latest one in the past.
    fn moment(&self, text: &str, date: Option<Date>) -> Option<i64> {
        if let Some(time) = self.ago(text).or_else(|| self.local_time(text, date)) {
            return Some(time);
        }

        let lower = text.to_lowercase();
        let is_relative = lower.starts_with("now") || lower.ends_with(" ago");
        let text = if is_relative { &lower } else { text };

        // `--from` would read `2099` as a Unix time, and a date with a zone as only the start of that day.
        let is_exact = match text.parse::<f64>() {
            Ok(_) => text.len() >= 9,
            Err(_) => is_relative || in_full(text).contains(':') || text.starts_with(['-', '+', '@']),
        };

        let time = super::parse(text, self.now, self.zone).filter(|_| is_exact);
        time.or_else(|| self.now.checked_sub(length::parse(text).filter(|_| !is_exact)?))
    }

    fn local_time(&self, text: &str, date: Option<Date>) -> Option<i64> {
        let text = text.to_lowercase().replace("noon", "12:00").replace("midnight", "0:00");
        let found = DAY_AND_TIME.captures(&text)?;

        let hour: u8 = found[2].parse().ok()?;
        let minutes = found.get(3).map(|minutes| minutes.as_str());
        let hour = match (found.get(4).map(|half| half.as_str()), hour) {
            (Some("am"), 1..=12) => hour % 12,
            (Some("pm"), 1..=12) => hour % 12 + 12,
            (None, _) if minutes.is_some() => hour,
            _ => return None,
        };
        let time: Time = format!("{hour:02}{}", minutes.unwrap_or(":00")).parse().ok()?;

        match (found.get(1), date) {
            (Some(day), _) => self.at(self.day(day.as_str())?, time),
            (None, Some(date)) => self.at(date, time),
            (None, None) => {
                let today = self.date_of(self.now)?;
                let past = self.at(today, time).filter(|at| *at <= self.now);
                past.or_else(|| self.at(today.yesterday().ok()?, time))
            }
        }
    }

    /// Parses a date in lower case, without a time. A weekday is the latest one before today.
    fn day(&self, text: &str) -> Option<Date> {
        let today = self.date_of(self.now)?;

        if let Some(weekday) = natural_language::position(&WEEKDAYS, text.trim_start_matches("last ")) {
            let back = (i64::from(today.weekday().to_monday_zero_offset()) + 6 - weekday as i64) % 7 + 1;
            return today.checked_sub(back.days()).ok();
        }
        if let [year, month, day] = in_full(text).split('-').collect::<Vec<&str>>()[..] {
            return Date::new(year.parse().ok()?, month.parse().ok()?, day.parse().ok()?).ok();
        }
        if text.contains(':') || text.ends_with(" ago") {
            return None;
        }

        let now = Timestamp::from_nanosecond(self.now.into()).ok()?;
        let start =
            nanoseconds(natural_language::parse(&DAY_AND_MONTH.replace(text, "$1 $2"), now, self.zone)?)?;
        self.date_of(start).filter(|date| self.at(*date, Time::default()) == Some(start))
    }

    fn date_of(&self, time: i64) -> Option<Date> {
        Some(self.zone.to_datetime(Timestamp::from_nanosecond(time.into()).ok()?).date())
    }

    /// When the clocks change, a repeated time means its first occurrence, and a skipped time moves forward.
    fn at(&self, date: Date, time: Time) -> Option<i64> {
        nanoseconds(self.zone.to_timestamp(date.to_datetime(time)).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jiff::tz::TimeZone;
    use proptest::prelude::*;

    use super::RangeParser;
    use crate::cli::output::show_time;

    const NOW: i64 = 1_797_603_000_000_000_000; // 2026-12-18T14:10:00Z
    const TOKEN: &str = "last |this |month|week|nov|q4|1970|2026|9999|[0-9]{1,2}|[-:. y]| to |pm|fri|\\PC";

    #[test]
    fn a_range_means_the_same_as_in_the_web_ui() {
        let zones: BTreeMap<String, BTreeMap<String, Vec<String>>> =
            serde_json::from_str(include_str!("../../../page/tests/ranges.json")).unwrap();
        let show = |(start, end)| format!("{:.16} {:.16}", show_time(start), show_time(end));

        for (name, ranges) in zones {
            let parser = RangeParser { now: NOW, zone: &TimeZone::get(&name).unwrap() };

            for (expected, texts) in ranges {
                for text in texts {
                    assert_eq!(parser.parse(&text).map_or("invalid".into(), show), expected, "{text}");
                }
            }
        }
    }

    proptest! {
        #[test]
        fn any_text_is_a_valid_range_or_none(tokens in prop::collection::vec(TOKEN, 0..7), now in 0..i64::MAX) {
            let parser = RangeParser { now, zone: &TimeZone::get("America/Havana").unwrap() };
            prop_assert!(parser.parse(&tokens.concat()).is_none_or(|(start, end)| 0 <= start && start < end));
        }
    }
}
