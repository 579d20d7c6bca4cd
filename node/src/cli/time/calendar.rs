//! Parses calendar periods such as `last month` and `2026-11` into dates, like `page/src/calendar.ts`.

use std::ops::Range;

use jiff::ToSpan;
use jiff::civil::Date;

use super::natural_language::{MONTHS, position};

/// Timestamps cannot be negative.
const YEAR_MIN: i16 = 1970;

/// The first day of a period, and the first day after it.
pub(super) fn parse(text: &str, today: Date) -> Option<Range<Date>> {
    let text = text.trim().to_lowercase().replace(", ", " ");
    let words: Vec<&str> = match text.split_once('-') {
        Some((first, rest)) if year(first).is_some() => vec![first, rest],
        _ => text.split_whitespace().collect(),
    };

    match words[..] {
        ["this" | "current", unit] => relative(unit, 0, today),
        ["previous", unit] => relative(unit, 1, today),
        ["last", name] => relative(name, 1, today).or_else(|| latest(name, true, today)),
        ["last", name, number] => named(name, year(number)?),
        [word] => year(word).map_or_else(|| latest(word, false, today), |year| months(year, 0, 12)),
        [first, second] => match (year(first), second.parse::<i8>()) {
            (Some(year), Ok(month @ 1..=12)) => months(year, month - 1, 1),
            (Some(year), _) => named(second, year),
            (None, _) => named(first, year(second)?),
        },
        _ => None,
    }
}

fn year(word: &str) -> Option<i16> {
    word.parse().ok().filter(|year| word.len() == 4 && *year >= YEAR_MIN)
}

/// The `count` months that start `offset` months after the beginning of the year.
fn months(year: i16, offset: i8, count: i8) -> Option<Range<Date>> {
    let start = Date::new(year, 1, 1).ok()?.checked_add(i64::from(offset).months()).ok()?;
    Some(start..start.checked_add(i64::from(count).months()).ok()?)
}

/// The period that is `back` periods before the current one. Weeks start on Monday, as in ISO 8601.
fn relative(unit: &str, back: i8, today: Date) -> Option<Range<Date>> {
    let of_months = |count: i8| months(today.year(), ((today.month() - 1) / count - back) * count, count);
    let of_days = |elapsed: i8, count: i8| {
        let start = today.checked_sub(i64::from(elapsed + back * count).days()).ok()?;
        Some(start..start.checked_add(i64::from(count).days()).ok()?)
    };

    match unit {
        "day" => of_days(0, 1),
        "week" => of_days(today.weekday().to_monday_zero_offset(), 7),
        "month" => of_months(1),
        "quarter" => of_months(3),
        "year" => of_months(12),
        _ => None,
    }
}

/// A month or a quarter of a year.
fn named(name: &str, year: i16) -> Option<Range<Date>> {
    match ["q1", "q2", "q3", "q4"].iter().position(|quarter| *quarter == name) {
        Some(quarter) => months(year, 3 * quarter as i8, 3),
        None => months(year, position(&MONTHS, name)? as i8, 1),
    }
}

/// The latest month or quarter of this name that has begun, or with `has_ended`, that has ended.
fn latest(name: &str, has_ended: bool, today: Date) -> Option<Range<Date>> {
    let period = named(name, today.year())?;
    let bound = if has_ended { period.end } else { period.start };

    if bound <= today { Some(period) } else { named(name, today.year() - 1) }
}
