//! Parses the times and durations in Loki's query parameters.
//!
//! The behavior was recorded from Loki 3.8. An integer of up to ten digits is in seconds, and a longer one in nanoseconds (or
//! in milliseconds or microseconds, if it would otherwise fall in the first years after 1970). A decimal number is in seconds.
//! Anything else must be RFC 3339. Error texts are those of Go's standard library, because clients display and match them.

use std::num::{IntErrorKind, ParseIntError};

use grapevine_ingest::push::checks::time_units::{self, NANOSECONDS_FROM};
use grapevine_logql::quantity::parse_prometheus_duration;
use jiff::Timestamp;

const SECOND: i64 = 1_000_000_000;
/// Integers longer than this are nanoseconds.
const SECONDS_DIGITS_MAX: usize = 10;

/// Parses a timestamp into nanoseconds since 1970.
///
/// # Errors
/// Go's error text for an invalid integer.
pub(crate) fn parse_time(text: &str) -> Result<i64, String> {
    if text.contains('.')
        && let Ok(seconds) = text.parse::<f64>()
        && let Some(ns) = from_seconds(seconds)
    {
        return Ok(ns);
    }
    match text.parse::<i64>() {
        Ok(number) if text.len() <= SECONDS_DIGITS_MAX => Ok(number * SECOND),
        Ok(number) if number < NANOSECONDS_FROM => Ok(time_units::meant(number)),
        Ok(number) => Ok(number),
        Err(error) => rfc3339(text)
            .or_else(|| rfc3339(&with_plus(text)?))
            .or_else(|| float(text))
            .ok_or_else(|| go_error("strconv.ParseInt", text, &error)),
    }
}

/// Parses a timestamp with a fraction or an exponent, such as the output of `time.time() * 1000`, or `1.7e18`.
fn float(text: &str) -> Option<i64> {
    text.parse::<f64>().ok()?;
    time_units::read(text).filter(|time| *time >= NANOSECONDS_FROM)
}

/// Restores an unescaped plus sign that URL decoding turned into a space, as in `…T12:00:00 01:00`.
fn with_plus(text: &str) -> Option<String> {
    let (time, zone) = text.rsplit_once(' ')?;
    (zone.len() == "01:00".len()).then(|| format!("{time}+{zone}"))
}

/// Parses RFC 3339 into nanoseconds as strictly as Go does. The underlying parser is more lenient.
pub fn rfc3339(text: &str) -> Option<i64> {
    const SHAPE: &[u8] = b"0000-00-00T00:00:00";
    let shape = text.as_bytes().get(..SHAPE.len())?;
    let fits = |(&byte, &like): (&u8, &u8)| if like == b'0' { byte.is_ascii_digit() } else { byte == like };
    let zone = text.get(SHAPE.len()..)?.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
    let has_zone = zone == "Z" || (zone.len() == "+00:00".len() && zone.as_bytes()[3] == b':');
    if !shape.iter().zip(SHAPE).all(fits) || !has_zone {
        return None;
    }
    i64::try_from(text.parse::<Timestamp>().ok()?.as_nanosecond()).ok()
}

/// Go's error message for an integer that is invalid or exceeds 64 bits.
pub(crate) fn go_error(function: &str, text: &str, error: &ParseIntError) -> String {
    let why = match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
        _ => "invalid syntax",
    };
    format!("{function}: parsing {text:?}: {why}")
}

/// Converts seconds to nanoseconds, rounded to a millisecond as in Loki.
fn from_seconds(seconds: f64) -> Option<i64> {
    let whole = seconds.trunc();
    let fraction = ((seconds - whole) * 1000.0).round() / 1000.0;
    let ns = whole * SECOND as f64;
    (ns.abs() < i64::MAX as f64 / 2.0).then(|| whole as i64 * SECOND + (fraction * SECOND as f64) as i64)
}

/// Parses a step or an interval into nanoseconds. It is either a number of seconds or a duration.
///
/// # Errors
/// Loki's error message if the text is neither.
pub(crate) fn parse_step(text: &str) -> Result<i64, String> {
    if let Ok(seconds) = text.parse::<f64>() {
        let ns = seconds * SECOND as f64;
        if ns.is_nan() || ns.abs() >= i64::MAX as f64 {
            return Err(format!("cannot parse {text:?} to a valid duration. It overflows int64"));
        }
        return Ok(ns as i64);
    }
    parse_prometheus_duration(text).map_err(|_| format!("cannot parse {text:?} to a valid duration"))
}

#[cfg(test)]
mod tests {
    use super::{parse_step, parse_time};

    #[test]
    fn the_time_format_is_detected_from_the_text() {
        for (text, ns) in [
            ("1700000000", 1_700_000_000_000_000_000),
            ("1700000000123456789", 1_700_000_000_123_456_789),
            ("1700000000123", 1_700_000_000_123_000_000),
            ("1700000000123456", 1_700_000_000_123_456_000),
            ("1700000000.5", 1_700_000_000_500_000_000),
            ("1700000000.1239", 1_700_000_000_124_000_000),
            ("2023-11-14T22:13:20Z", 1_700_000_000_000_000_000),
            ("2023-11-14T22:13:20.123456789Z", 1_700_000_000_123_456_789),
            ("2023-11-14T23:13:20+01:00", 1_700_000_000_000_000_000),
            ("2023-11-14T23:13:20 01:00", 1_700_000_000_000_000_000),
            ("1700000000123.5", 1_700_000_000_123_500_000),
            ("1.7e18", 1_700_000_000_000_000_000),
            ("-1", -1_000_000_000),
        ] {
            assert_eq!(parse_time(text), Ok(ns), "{text}");
        }
        let range = "strconv.ParseInt: parsing \"99999999999999999999\": value out of range";
        assert_eq!(parse_time("99999999999999999999"), Err(range.into()));
        for text in [
            "",
            "x",
            "1.x",
            "2023-11-14",
            "1e400.",
            "NaN.",
            "2023-11-14 22:13:20Z",
            "2023-11-14t22:13:20Z",
            "2023-11-14T22:13Z",
            "2023-11-14T22:13:20",
            "2023-11-14T22:13:20z",
            "2023-11-14T22:13:20+0100",
            "2023-11-14T22:13:20+01:00[Europe/Berlin]",
            "2023-13-14T22:13:20Z",
        ] {
            let error = format!("strconv.ParseInt: parsing {text:?}: invalid syntax");
            assert_eq!(parse_time(text), Err(error));
        }
    }

    #[test]
    fn steps_are_seconds_or_durations() {
        for (text, ns) in [
            ("60", 60_000_000_000),
            ("37.5", 37_500_000_000),
            ("2m", 120_000_000_000),
            ("-1", -1_000_000_000),
        ] {
            assert_eq!(parse_step(text), Ok(ns), "{text}");
        }
        assert_eq!(parse_step("abc"), Err(r#"cannot parse "abc" to a valid duration"#.into()));
        assert_eq!(
            parse_step("1e300"),
            Err(r#"cannot parse "1e300" to a valid duration. It overflows int64"#.into())
        );
        assert!(parse_step("NaN").is_err());
    }

    #[test]
    fn durations_are_parsed_with_units_in_descending_order() {
        for (text, ms) in
            [("1h30m", 5_400_000), ("1w2d", 777_600_000), ("1y", 31_536_000_000), ("5ms", 5), ("0", 0)]
        {
            assert_eq!(parse_step(text), Ok(ms * 1_000_000), "{text}");
        }
        for text in ["30m1h", "1h1h", "h", "-1h", "1.5h", "99999999999999999999h", "999999999y"] {
            assert!(parse_step(text).is_err(), "{text}");
        }
    }
}
