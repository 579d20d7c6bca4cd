//! Detects timestamps in seconds, milliseconds or microseconds, such as those of `date +%s`, `time.time()` and `Date.now()`.
//!
//! Loki stores such entries in January 1970, or rejects them as too old. No log is from the first three years after 1970, so in
//! that range the magnitude of the number gives its unit. With `reject_old_samples` they are rejected, as in Loki.

/// Timestamps from this value on are in nanoseconds. It corresponds to March 3, 1973.
pub const NANOSECONDS_FROM: i64 = 100_000_000_000_000_000;

/// Converts a timestamp below [`NANOSECONDS_FROM`] from its likely unit to nanoseconds. Values that are too small to be
/// a real time in any unit are unchanged.
#[cold]
pub fn meant(time: i64) -> i64 {
    time.saturating_mul(unit(time))
}

/// The likely unit of a timestamp, in nanoseconds.
fn unit(time: i64) -> i64 {
    match time {
        100_000_000..100_000_000_000 => 1_000_000_000,
        100_000_000_000..100_000_000_000_000 => 1_000_000,
        100_000_000_000_000..NANOSECONDS_FROM => 1_000,
        _ => 1,
    }
}

/// Parses a timestamp that is not an integer in nanoseconds: one in another unit, with a fraction or an exponent, or a
/// date with a time zone.
pub fn read(text: &str) -> Option<i64> {
    let text = text.trim();
    if let Some((whole, fraction)) = decimal(text) {
        let unit = unit(whole);
        let digits = unit.ilog10() as usize;
        let fraction: i64 = format!("{fraction:0<digits$}")[..digits].parse().unwrap_or(0);
        return whole.checked_mul(unit)?.checked_add(fraction);
    }
    let time: jiff::Timestamp = text.parse().ok()?;
    i64::try_from(time.as_nanosecond()).ok()
}

/// Splits a number such as `1.5` or `1.7e18` into its integer part and fractional digits, without the rounding of a
/// float.
fn decimal(text: &str) -> Option<(i64, String)> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let point = usize::try_from(exponent.parse::<i64>().ok()?.checked_add(whole.len() as i64)?).ok()?;
    // The largest timestamp has 19 digits.
    if point > 19 || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let digits = format!("{digits:0<point$}");
    Some((digits[..point].parse().ok()?, digits[point..].to_owned()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{NANOSECONDS_FROM, meant, read};

    #[test]
    fn fractions_floats_and_dates_are_parsed_as_timestamps() {
        for (text, time) in [
            ("1797710854.25", Some(1_797_710_854_250_000_000)),
            ("1797710854250.5", Some(1_797_710_854_250_500_000)),
            ("1797710854250000000.0", Some(1_797_710_854_250_000_000)),
            (" 1797710854 ", Some(1_797_710_854_000_000_000)),
            ("1.7977108545e+18", Some(1_797_710_854_500_000_000)),
            ("2026-12-19T20:07:34.25Z", Some(1_797_710_854_250_000_000)),
            ("2026-12-19 21:07:34+01:00", Some(1_797_710_854_000_000_000)),
            ("1.79771085425e18", Some(1_797_710_854_250_000_000)),
            ("17977108542500E5", Some(1_797_710_854_250_000_000)),
            ("1e300", None),
            ("1e-5", None),
            ("NaN", None),
            ("-1", None),
            ("2026-12-19 20:07:34", None),
            ("yesterday", None),
            ("", None),
        ] {
            assert_eq!(read(text), time, "{text}");
        }
    }

    #[test]
    fn the_unit_of_a_timestamp_is_inferred_from_its_magnitude() {
        let now = 1_797_710_854;
        for (time, seconds) in
            [(now, now), (now * 1_000, now), (now * 1_000_000, now), (946_684_800, 946_684_800)]
        {
            assert_eq!(meant(time), seconds * 1_000_000_000, "{time}");
        }
        for time in [0, 1, 99_999_999, -1, -now, i64::MIN] {
            assert_eq!(meant(time), time);
        }
    }

    proptest! {
        #[test]
        fn parsing_a_timestamp_never_panics(text in "[-+0-9.eT:Z ]{0,40}") {
            let _ = read(&text);
        }

        #[test]
        fn any_second_from_1974_to_2200_round_trips_in_each_unit(
            second in 126_230_400i64..7_258_118_400, fraction in 0i64..1_000_000_000,
        ) {
            let time = second * 1_000_000_000 + fraction;
            for unit in [1, 1_000, 1_000_000, 1_000_000_000] {
                let written = time / unit;
                let read = if written < NANOSECONDS_FROM { meant(written) } else { written };
                prop_assert_eq!(read, written * unit);
            }
        }
    }
}
