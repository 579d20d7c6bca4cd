//! Timestamp formats: those that are recognized automatically, and the one that a user gives.
//!
//! A format is a regular expression with named groups: `Y` or `y` for the year, `M` or `N` for the month's number or
//! name, `D`, `h`, `m`, `s`, `f` for a fraction, `L` for milliseconds, `p` for AM or PM, `z` for the zone, and `e` for
//! Unix time.

use std::sync::{LazyLock, OnceLock};

use regex::bytes::{Regex, RegexBuilder, RegexSet, RegexSetBuilder};

const CLOCK: &str = r"(?<h>\d{1,2}):(?<m>\d\d):(?<s>\d\d)(?:[.,](?<f>\d{1,9}))?";
/// What separates a date from its time of day.
const GAP: &str = r"(?:[T ]{1,2}|[\t:]| ?[|,;@-] ?|\] ?\[)";
const HALF: &str = r"(?: ?(?<p>[AP]M)\b)?";
const ZONE: &str = r"\s?(?<z>Z|(?:UTC|GMT)(?:[+-]\d{1,2}(?::?\d\d)?\b)?|[+-]\d\d:?\d\d\b|[+-]0\d\b|[A-Z]{2,3}T\b|MSK\b|MES?Z\b)?";
/// The zone that network devices write after a date without a year.
const DEVICE_ZONE: &str = "(?: ?(?<z>UTC|[A-Z]{2,3}T|MES?Z) ?:)?";
/// Unlike [`ZONE`], it does not match a message's first word, such as `GET` or `POST`.
const KNOWN_ZONE: &str = concat!(
    r"(?:(?:Z| ?[+-](?:\d\d:?\d\d|0\d)|[+-]1\d)\b)?",
    r"(?: ?(?:(?:UTC|GMT)(?:[+-]\d\d?(?::?\d\d)?)?|[CEMW]ES?T|MES?Z|MSK|WIB",
    r"|(?:[ABCEHIJKMNP]|A[CEKW]|NZ|SA)[SD]T|(?:[CEW]A|BR|HK|IC|PK|SG)T)\b)?",
);
const MONTH: &str = r"(?<N>(?i:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec))[a-z]{0,6}";
/// A year after the time of day, where syslog has the host. It is not the start of `2001:db8::7` or `2024-core`.
const YEAR: &str = r"(?<Y>(?:19|20)\d\d)(?:$|[^\w:.-]|[:.-](?:\s|$))";
const UNIX_TIME: &str = r"(?<e>\d{10}(?:\d{3}){0,3})(?:\.(?<f>\d{1,9}))?";

/// The number of formats at the start of [`DATES`] that are unambiguous enough for command-line arguments.
pub const COMMON: usize = 3;

const LAYOUTS: &[&str] = &[
    // Sep 22 04:51:01, [Tue Sep 22 04:51:01.5 2026]
    r"^(?:<\d+>)?\[?(?:[A-Z][a-z]{2} )?MONTH {1,2}(?<D>\d{1,2}) CLOCK(?: YEAR)?DEVICE",
    // 2026-09-22T04:51:01.5+02:00, 2026/09/22 04:51:01,500
    r"\b(?<Y>\d{4})[-/.](?<M>\d{1,2})[-/.](?<D>\d{1,2})GAPCLOCKHALFZONE",
    // [22/Sep/2026:04:51:01 +0200], 22-Sep-2026 04:51:01.123, 22 Sep 2026 04:51:01
    r"\b(?<D>\d{1,2})[-/ ]MONTH[-/ ](?<Y>\d{4})GAPCLOCKHALFZONE",
    // Sep 22, 2026 4:51:01 AM
    r"\bMONTH {1,2}(?<D>\d{1,2}),? (?<Y>\d{4})GAPCLOCK(?: (?<p>[AP]M))?ZONE",
    // Tue Sep 22 04:51:01 UTC 2026
    r"\b[A-Z][a-z]{2} MONTH {1,2}(?<D>\d{1,2}) CLOCK (?:(?<z>[A-Z]{3,5}|[+-]\d\d(?:\d\d)?) )?YEAR",
    // 2026-09-22-04.51.01.123456
    r"\b(?<Y>\d{4})-(?<M>\d\d)-(?<D>\d\d)-(?<h>\d\d)[.:](?<m>\d\d)[.:](?<s>\d\d)(?:\.(?<f>\d{1,9}))?",
    // 20260922-4:51:1:500, 20260922 04:51:01.5
    r"\b(?<Y>(?:19|20)\d\d)(?<M>\d\d)(?<D>\d\d)[-T ](?<h>\d{1,2}):(?<m>\d{1,2}):(?<s>\d{1,2})(?::(?<L>\d{1,3})\b|[.,](?<f>\d{1,9}))?ZONE",
    // 20260922T045101Z, 20260922045101
    r"^\[?(?<Y>(?:19|20)\d\d)(?<M>\d\d)(?<D>\d\d)[-T_ ]?(?<h>\d\d)(?<m>\d\d)(?<s>\d\d)(?:\.(?<f>\d{1,9}))?(?:(?<z>Z|[+-]\d\d:?\d\d\b)|\b)",
    // 260922 045101, 260922  4:51:01
    r"^\[?(?<y>\d\d)(?<M>\d\d)(?<D>\d\d) {1,2}(?<h>\d{1,2}):?(?<m>\d\d):?(?<s>\d\d)\b",
    // 26/09/22 04:51:01
    r"^\[?(?<y>\d\d)[-/](?<M>\d\d)[-/](?<D>\d\d)GAPCLOCKHALFZONE",
    // 09-22 04:51:01.500, [09.22 04:51:01]
    r"^\[?(?<M>\d\d)[-/.](?<D>\d\d) CLOCK",
    // I0922 04:51:01.500000
    r"^[IWEF](?<Y>20\d\d)?(?<M>\d\d)(?<D>\d\d) CLOCK",
    // 22.09.2026 04:51:01
    r"\b(?<D>\d{1,2})\.(?<M>\d{1,2})\.(?<Y>\d{4})GAPCLOCKHALFZONE",
    // 22/09/2026 04:51:01, 09/22/2026:04:51:01 GMT, 22-09-2026 04:51:01
    r"\b(?<M>\d{1,2})[-/](?<D>\d{1,2})[-/](?<Y>\d{4})GAPCLOCKZONE",
    // 9/22/2026 4:51:01 AM
    r"\b(?<M>\d{1,2})/(?<D>\d{1,2})/(?<Y>\d{4})GAPCLOCK (?<p>[AP]M)ZONE",
    // 22 Sep 04:51:01.500
    r"^(?<D>\d\d) MONTH CLOCK",
    // 2026 Sep 22 04:51:01
    r"^(?<Y>20\d\d) MONTH {1,2}(?<D>\d{1,2}) CLOCKZONE",
    // 2026-09-22_04:51:01. Later in a line, it is more likely part of a file name.
    r"^\[?(?<Y>\d{4})-(?<M>\d\d)-(?<D>\d\d)_CLOCKZONE",
];

/// Whether a text can contain one of [`DATES`]. It is much faster than they are, and does not compile them.
pub fn may_have_date(text: &[u8]) -> bool {
    let is_clock = |at: usize| {
        matches!(text[..at], [.., b'0'..=b'9'])
            && matches!(
                text[at..],
                [b':', b'0'..=b'9', b':', b'0'..=b'9', ..]
                    | [_, b'0'..=b'9', b'0'..=b'9', b':' | b'.', b'0'..=b'9', ..]
            )
            && (text[at] == b':' || matches!(text[..at], [.., b'-', _, _]))
    };
    let start = text.strip_prefix(b"[").unwrap_or(text).get(..6);

    start.is_some_and(|start| start.iter().all(u8::is_ascii_digit))
        || memchr::memchr2_iter(b':', b'.', text).any(is_clock)
}

/// Like [`may_have_date`], for [`UNIX`].
pub fn may_have_unix_time(text: &[u8]) -> bool {
    let mut start = 0;
    while let Some(window) = text.get(start..start + 10) {
        match window.iter().rposition(|byte| !byte.is_ascii_digit()) {
            Some(other) => start += other + 1,
            None => return true,
        }
    }
    false
}

/// The format with a calendar date that has this index. Most logs need only one, so each is compiled at its first use.
pub fn date_format(index: usize) -> &'static Regex {
    static FORMATS: [OnceLock<Regex>; LAYOUTS.len()] = [const { OnceLock::new() }; LAYOUTS.len()];

    FORMATS[index]
        .get_or_init(|| compile(&expand(LAYOUTS[index])).expect("the tests compile these constants"))
}

/// All of [`date_format`], to find in one pass those that occur in a text.
pub static DATES: LazyLock<RegexSet> = LazyLock::new(|| {
    let layouts = LAYOUTS.iter().map(|layout| expand(layout));

    RegexSetBuilder::new(layouts).unicode(false).build().expect("the tests compile these constants")
});

/// The pattern type `datetime`, which matches the formats of [`DATES`] without the text around them, and captures nothing.
pub(crate) static DATETIME: LazyLock<String> = LazyLock::new(|| {
    let bare = |layout: &&str| {
        let starts = ["^", r"\b", r"(?:<\d+>)?", r"\[?", "(?:[A-Z][a-z]{2} )?", "[A-Z][a-z]{2} "];
        let layout = starts.iter().fold(*layout, |rest, start| rest.strip_prefix(start).unwrap_or(rest));

        let layout =
            ["HALF", "ZONE", "DEVICE"].iter().fold(layout.to_owned(), |text, end| text.replace(end, ""));

        expand(&layout.replace("YEAR", r"(?:19|20)\d\d\b"))
    };
    // The first format is a prefix of a later one, and the first alternative that matches applies.
    let named = Vec::from_iter(LAYOUTS.iter().rev().map(bare)).join("|");
    let unnamed =
        "YyMNDhmsfLpz".chars().fold(named, |text, name| text.replace(&format!("(?<{name}>"), "(?:"));

    format!("(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun),? )?(?:{}){KNOWN_ZONE}", unnamed.replace("{1,9}", "+"))
});

fn expand(layout: &str) -> String {
    let parts = [
        ("GAP", GAP),
        ("CLOCK", CLOCK),
        ("HALF", HALF),
        ("ZONE", ZONE),
        ("DEVICE", DEVICE_ZONE),
        ("MONTH", MONTH),
        ("YEAR", YEAR),
    ];

    parts.iter().fold(layout.to_owned(), |text, (name, part)| text.replace(name, part))
}

/// Unix time as one of the first six fields of a line, or after a key that names a time.
pub static UNIX: LazyLock<Regex> = LazyLock::new(|| {
    let before = r#"(?:^(?:[^\s,|]+[\s,|]+){0,5}?\[?|(?i:\b(?:ts|time|timestamp))"?[:=] ?"?|audit\()"#;
    compile(&format!(r#"{before}{UNIX_TIME}(?:$|[\s\],|:;"}}])"#)).expect("the tests compile this constant")
});

const HOUR: &str = r"(?<h>\d{1,2})";
const MINUTE: &str = r"(?<m>\d{1,2})";
const SECOND: &str = r"(?<s>\d{1,2})";
const DAY: &str = r" ?(?<D>\d{1,2})";
const MONTH_NUMBER: &str = r"(?<M>\d{1,2})";
const FRACTION: &str = r"(?:[.,](?<f>\d{1,9}))?";
const OFFSET: &str = r"(?<z>Z|[+-]\d\d(?::?\d\d)?)";
const ZONE_NAME: &str = r"(?<z>[A-Za-z]+|[+-]\d\d(?:\d\d)?)";
const WEEKDAY: &str = "[A-Za-z]{3,9}";
const HALF_DAY: &str = "(?<p>[AaPp][Mm])";

const STRFTIME: &[(&str, &str)] = &[
    ("%Y", r"(?<Y>\d{4})"),
    ("%y", r"(?<y>\d\d)"),
    ("%m", MONTH_NUMBER),
    ("%b", MONTH),
    ("%B", MONTH),
    ("%d", DAY),
    ("%e", DAY),
    ("%a", WEEKDAY),
    ("%A", WEEKDAY),
    ("%H", HOUR),
    ("%I", HOUR),
    ("%M", MINUTE),
    ("%S", SECOND),
    ("%f", r"(?<f>\d{1,9})"),
    ("%3f", r"(?<f>\d{3})"),
    ("%6f", r"(?<f>\d{6})"),
    ("%9f", r"(?<f>\d{9})"),
    ("%.f", FRACTION),
    ("%.3f", FRACTION),
    ("%.6f", FRACTION),
    ("%.9f", FRACTION),
    ("%L", r"(?<L>\d{1,3})"),
    ("%p", HALF_DAY),
    ("%z", OFFSET),
    ("%:z", OFFSET),
    ("%Z", ZONE_NAME),
    ("%s", UNIX_TIME),
    ("%F", r"(?<Y>\d{4})-(?<M>\d\d)-(?<D>\d\d)"),
    ("%T", r"(?<h>\d{1,2}):(?<m>\d\d):(?<s>\d\d)"),
    ("%%", "%"),
];

/// The parts of Go's reference time, longest first. As in Go, a fraction may always follow the seconds.
const GO: &[(&str, &str)] = &[
    ("January", MONTH),
    ("Monday", WEEKDAY),
    ("Z07:00", OFFSET),
    ("-07:00", OFFSET),
    ("Z0700", OFFSET),
    ("-0700", OFFSET),
    ("2006", r"(?<Y>\d{4})"),
    ("Jan", MONTH),
    ("Mon", WEEKDAY),
    ("MST", ZONE_NAME),
    ("-07", OFFSET),
    ("01", MONTH_NUMBER),
    ("02", DAY),
    ("_2", DAY),
    ("03", HOUR),
    ("15", HOUR),
    ("04", MINUTE),
    ("05", r"(?<s>\d{1,2})(?:[.,](?<f>\d{1,9}))?"),
    ("06", r"(?<y>\d\d)"),
    ("PM", HALF_DAY),
    ("1", MONTH_NUMBER),
    ("2", DAY),
    ("3", HOUR),
    ("4", MINUTE),
    ("5", r"(?<s>\d{1,2})(?:[.,](?<f>\d{1,9}))?"),
];

/// A format that the user gave.
#[derive(Clone, Debug)]
pub struct TimeFormat(Regex);

impl TimeFormat {
    /// Parses a strftime format or a Go layout.
    pub fn parse(format: &str) -> Result<TimeFormat, String> {
        let format = match format {
            "RFC3339" | "RFC3339Nano" => "2006-01-02T15:04:05Z07:00",
            "Unix" | "UnixMs" | "UnixUs" | "UnixNs" => "%s",
            other => other,
        };
        let is_strftime = format.contains('%');
        // The timestamp does not start or end in the middle of a number.
        let (mut pattern, mut rest) = (String::from(r"(?:^|\D)"), format);
        while let Some(first) = rest.chars().next() {
            let parts = if is_strftime { STRFTIME } else { GO };
            if let Some((name, part)) = parts.iter().find(|(name, _)| rest.starts_with(name)) {
                pattern.push_str(part);
                rest = &rest[name.len()..];
                let digits =
                    rest.strip_prefix(['.', ',']).map(|digits| digits.trim_start_matches(['0', '9']));
                if let Some(after) = digits.filter(|after| *name == "05" && after.len() + 1 < rest.len()) {
                    rest = after;
                }
            } else if first == '%' {
                return Err(format!("unsupported directive at `{rest}`"));
            } else {
                pattern.push_str(&regex::escape(first.encode_utf8(&mut [0; 4])));
                rest = &rest[first.len_utf8()..];
            }
        }
        pattern.push_str(r"(?:$|\D)");
        let regex = compile(&pattern).map_err(|_| "the format repeats a field or is too long".to_owned())?;
        let has = |name: &str| regex.capture_names().flatten().any(|found| found == name);
        if has("e") || has("D") && (has("M") || has("N")) {
            return Ok(TimeFormat(regex));
        }
        Err("the format needs a month and a day, as in '%d/%m/%Y %H:%M:%S' or '02/01/2006 15:04:05'".into())
    }

    /// The expression, with the groups that this module describes.
    pub fn regex(&self) -> &Regex {
        &self.0
    }
}

fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(pattern).unicode(false).build()
}

#[cfg(test)]
mod tests {
    use super::TimeFormat;

    #[test]
    fn a_fraction_can_have_a_width() {
        for (layout, text) in
            [("%F %T:%3f", "2026-09-22 04:51:01:458"), ("%F %T%.3f", "2026-09-22 04:51:01.458")]
        {
            let format = TimeFormat::parse(layout).unwrap();

            assert_eq!(&format.0.captures(text.as_bytes()).unwrap()["f"], b"458");
        }
    }
}
