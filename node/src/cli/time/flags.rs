//! The flags that select a time range and a time zone.

use anyhow::Result;
use clap::Args;
use jiff::tz::TimeZone;

use super::length;
use super::range::RangeParser;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::{show_time, show_time_in};

const TIME_EXAMPLES: &str = "yesterday, 18:30, '2 hours ago' or '2026-01-31 12:00'";

/// A time range and a time zone.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct TimeArgs {
    /// Start of the time range: a time as for --from, or a length such as 15m or 7d, which is counted back from
    /// the end.
    #[arg(long, value_name = "TIME", default_value = "1h", allow_hyphen_values = true)]
    pub(crate) since: String,
    /// Start of the time range, as in journalctl: yesterday, 18:30, "2 hours ago", -2h, "2026-01-31 12:00" or a
    /// Unix timestamp. Times without a time zone are local.
    #[arg(long, value_name = "TIME", conflicts_with = "since", allow_hyphen_values = true)]
    pub(crate) from: Option<String>,
    /// End of the time range, exclusive [default: now].
    #[arg(long, visible_alias = "until", value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) to: Option<String>,
    /// Time range as in the web UI, such as "last month", 2026-11, yesterday or "2026-11-01 to 2026-11-30".
    /// It includes its last day.
    #[arg(long, conflicts_with_all = ["since", "from", "to"], allow_hyphen_values = true)]
    pub(crate) range: Option<String>,
    /// Time zone of the time range and of printed times, such as Europe/Berlin or UTC [default: local].
    #[arg(long, value_name = "ZONE", value_parser = parse_zone)]
    pub(crate) timezone: Option<TimeZone>,
}

impl TimeArgs {
    pub(crate) fn zone(&self) -> TimeZone {
        self.timezone.clone().unwrap_or_else(TimeZone::system)
    }

    /// The start and the exclusive end, in nanoseconds.
    pub(crate) fn resolve(&self, now: i64) -> Result<(i64, i64)> {
        let zone = &self.zone();
        let Some(text) = &self.range else { return self.resolve_bounds(now, zone) };

        RangeParser { now, zone }.parse(text).ok_or_else(|| {
            usage(format!(
                "--range: `{text}` is invalid, empty or in the future; use a value such as 'last month', \
                 2026-11 or '2026-11-01 to 2026-11-30'"
            ))
        })
    }

    /// Says how the flags were understood, if the user may have expected another range.
    pub(crate) fn note(&self, now: i64) -> Option<String> {
        let zone = &self.zone();
        let (start, end) = self.resolve(now).ok()?;
        let show = |time: i64| show_time_in(time - time % 1_000_000_000, zone);

        if self.range.is_some() {
            return Some(format!("Time range: {} to {}", show(start), show(end)));
        }

        let since = &self.since;
        if since.contains(':') && self.has_length() {
            return Some(format!(
                "note: --since {since} is a length of time; for a time of day, use --from {since}"
            ));
        }

        let to = self.to.as_ref()?;
        let (midnight, _) = RangeParser { now, zone }.whole_days(to)?;
        let from = self.from.as_deref().unwrap_or(if self.has_length() { "START" } else { since });
        (midnight == end)
            .then(|| format!("note: --to excludes {to}; use --range '{from} to {to}' to include it"))
    }

    /// Whether `--since` is a length of time, and not a point in time.
    pub(crate) fn has_length(&self) -> bool {
        length::parse(&self.since).is_some()
    }

    fn resolve_bounds(&self, now: i64, zone: &TimeZone) -> Result<(i64, i64)> {
        let time = |name: &str, text: &String| {
            super::parse(text, now, zone).ok_or_else(|| {
                usage(format!("{name}: invalid time `{text}`; use a value such as {TIME_EXAMPLES}"))
            })
        };

        let end = self.to.as_ref().map(|text| time("--to", text)).transpose()?.unwrap_or(now);
        let start = match &self.from {
            Some(text) => time("--from", text)?,
            None => since(&self.since, end, now, zone)?,
        };

        if start > end {
            let [start, end] = [start, end].map(show_time);
            return Err(usage(format!("invalid time range: the start {start} is after the end {end}")));
        }
        Ok((start, end))
    }
}

fn usage(message: String) -> anyhow::Error {
    ExitError { exit: Exit::Usage, message }.into()
}

fn parse_zone(name: &str) -> Result<TimeZone, &'static str> {
    if name.eq_ignore_ascii_case("local") {
        return Ok(TimeZone::system());
    }
    TimeZone::get(name).ok().ok_or("unknown time zone; use a name such as Europe/Berlin or UTC")
}

/// The start that a value of `--since` means. A length is counted back from `end`.
pub(crate) fn since(text: &str, end: i64, now: i64, zone: &TimeZone) -> Result<i64> {
    // `--since 5` lacks a unit. As a Unix time, it would select all logs.
    let lacks_unit = text.trim().len() < "20260131".len() && text.trim().parse::<f64>().is_ok();

    let start = length::parse(text).map(|length| end.saturating_sub(length));
    start.or_else(|| super::parse(text, now, zone).filter(|_| !lacks_unit)).ok_or_else(|| {
        usage(format!(
            "--since: invalid duration or time `{text}`; use a value such as 15m, 7d, {TIME_EXAMPLES}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::TimeZone;
    use proptest::prelude::*;

    use super::TimeArgs;

    const SECOND: i64 = 1_000_000_000;
    const HOUR: i64 = 3600 * SECOND;
    const NOW: i64 = 1_797_602_400 * SECOND; // 2026-12-18T14:00:00Z
    const TOKEN: &str = "[-+@:. ]|[0-9]{1,4}|9{19}|now| ago| left|at |noon|pm|M|y|h|µs|fri|UTC|\\PC";

    fn flags(pairs: &[(&str, &str)]) -> TimeArgs {
        let value =
            |flag: &str| pairs.iter().find(|(name, _)| *name == flag).map(|(_, text)| (*text).to_owned());
        let since = value("since").unwrap_or("1h".to_owned());

        TimeArgs {
            since,
            from: value("from"),
            to: value("to"),
            range: value("range"),
            timezone: Some(TimeZone::UTC),
        }
    }

    fn hours_ago(pairs: &[(&str, &str)]) -> Option<[i64; 2]> {
        let (start, end) = flags(pairs).resolve(NOW).ok()?;
        Some([start, end].map(|time| (NOW - time) / HOUR))
    }

    #[test]
    fn only_a_length_is_counted_back_from_the_end() {
        assert_eq!(hours_ago(&[("since", "2h"), ("to", "today")]), Some([16, 14]));
        assert_eq!(hours_ago(&[("since", "yesterday"), ("to", "today")]), Some([38, 14]));
        assert_eq!(hours_ago(&[("since", "-2h"), ("to", "-1h")]), Some([2, 1]));
        assert_eq!(hours_ago(&[("since", "09:00"), ("to", "10am")]), Some([5, 4]));
    }

    #[test]
    fn a_number_without_a_unit_and_a_start_in_the_future_are_rejected() {
        for text in ["5", "-5", "1.5", "2026", "", "soon", "tomorrow"] {
            assert_eq!(hours_ago(&[("since", text)]), None, "{text}");
        }
    }

    #[test]
    fn hours_minutes_and_seconds_stay_a_length_and_get_a_note() {
        assert_eq!(hours_ago(&[("since", "09:00:00")]), Some([9, 0]));
        assert!(flags(&[("since", "09:00:00")]).note(NOW).unwrap().contains("--from 09:00:00"));
        assert_eq!(flags(&[("since", "09:00")]).note(NOW), None);
    }

    proptest! {
        #[test]
        fn every_flag_reads_every_spelling_of_a_time_alike(minutes in 1..5_000_000_i64) {
            let time = NOW - minutes * 60 * SECOND;
            let formats = ["%F %T", "%a %F %H:%M UTC", "%y-%-m-%-d %-H:%-M", "%FT%TZ", "%F at %-I:%M%P", "@%s", "%s"];
            let dates = formats.map(|format| Timestamp::from_nanosecond(time.into()).unwrap().strftime(format).to_string());
            let (hours, rest) = (minutes / 60, minutes % 60);
            let distances = [format!("-{hours}h {rest}min"), format!("{minutes} minutes ago"), format!("now-{minutes}m")];

            for text in dates.iter().chain(&distances) {
                for flag in ["since", "from", "range"] {
                    prop_assert_eq!(flags(&[(flag, text)]).resolve(NOW).ok(), Some((time, NOW)), "--{} {}", flag, text);
                }
                prop_assert_eq!(flags(&[("to", text)]).resolve(NOW).ok(), Some((time - HOUR, time)), "--to {}", text);
            }
        }

        #[test]
        fn any_text_gives_an_ordered_range_or_an_error(tokens in prop::collection::vec(TOKEN, 0..7)) {
            for flag in ["since", "from", "to", "range"] {
                let range = flags(&[(flag, &tokens.concat())]).resolve(NOW).ok();
                prop_assert!(range.is_none_or(|(start, end)| start <= end));
            }
        }
    }
}
