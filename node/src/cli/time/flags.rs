//! The flags that select a time range and a time zone.

use anyhow::Result;
use clap::Args;
use grapevine_logql::quantity::parse_duration;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo};

use super::range::RangeParser;
use crate::cli::arguments::RangeArgs;
use crate::cli::exit::{Exit, ExitError};
use crate::cli::output::{show_time, show_time_in};

/// [`RangeArgs`], which is released and cannot grow, with the flags that were added to it.
#[derive(Clone, Debug, Args)]
pub(crate) struct TimeArgs {
    #[command(flatten)]
    pub(crate) bounds: RangeArgs,
    /// Time range as in the web UI, such as "last month", 2026-11, yesterday or "2026-11-01 to 2026-11-30".
    /// It includes its last day.
    #[arg(long, conflicts_with_all = ["since", "from", "to"])]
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
        let Some(text) = &self.range else { return self.bounds.resolve_in(now, zone) };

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

        let to = self.bounds.to.as_ref()?;
        let (midnight, _) = RangeParser { now, zone }.whole_days(to)?;
        let from = self.bounds.from.as_deref().unwrap_or("START");
        (midnight == end)
            .then(|| format!("note: --to excludes {to}; use --range '{from} to {to}' to include it"))
    }
}

impl RangeArgs {
    /// Start and end in ns.
    ///
    /// # Errors
    /// Where a time or a duration cannot be read.
    pub fn resolve(&self, now: i64) -> Result<(i64, i64)> {
        self.resolve_in(now, &TimeZone::system())
    }

    fn resolve_in(&self, now: i64, zone: &TimeZone) -> Result<(i64, i64)> {
        let time = |name: &str, text: &String| {
            let first_day = || RangeParser { now, zone }.whole_days(text).map(|(start, _)| start);

            super::parse(text, now, zone).or_else(first_day).ok_or_else(|| {
                usage(format!(
                    "{name}: invalid time `{text}`; use a value such as 2026-01-31T12:00, 18:30, now-2h \
                     or a Unix timestamp"
                ))
            })
        };

        let end = self.to.as_ref().map(|text| time("--to", text)).transpose()?.unwrap_or(now);
        let start = match &self.from {
            Some(text) => time("--from", text)?,
            None => end.saturating_sub(since(&self.since)?),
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

fn since(text: &str) -> Result<i64> {
    let in_words = || {
        let length = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        i64::try_from(length.as_nanos()).ok()
    };
    parse_duration(text).or_else(in_words).filter(|ns| *ns >= 0).ok_or_else(|| {
        usage(format!(
            "--since: invalid duration `{text}`; use a value such as 90s, 15m or 1d12h, or --range for a \
             calendar period"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::since;

    #[test]
    fn a_distance_may_be_in_words() {
        for (text, seconds) in
            [("90s", 90), ("1d12h", 129_600), ("2 hours", 7200), ("1 day 5 min", 86_700), ("1w", 604_800)]
        {
            assert_eq!(since(text).ok(), Some(seconds * 1_000_000_000), "{text}");
        }
        for text in ["yesterday", "", "-1h", "1 month", "5"] {
            assert!(since(text).is_err(), "{text}");
        }
    }
}
