//! The parts of LogQL that the agent uses: line filters, logfmt pairs, decolorizing and date parsing.

use jiff::tz::TimeZone;

use crate::ast::Stage;
use crate::compile_error::CompileError;
pub use crate::formats::requests::{NAMES as ACCESS_LOG_FIELDS, places as access_log_places};
pub use crate::stage::entry::colors::{is_word_byte, nested_color_length};
use crate::stage::line_filter::LineFilter;
use crate::stage::{decolorize, logfmt_pairs};
use crate::template::go_time::{self, Time, Zone};

/// The line filters of a selector: `|= "x" !~ "y"`.
#[derive(Debug)]
pub struct LineFilters {
    filters: Vec<LineFilter>,
}

impl LineFilters {
    /// Compiles stages that are all line filters. Returns `None` if there is any other stage.
    ///
    /// # Errors
    /// A filter cannot be used.
    pub fn compile(stages: &[Stage]) -> Result<Option<LineFilters>, CompileError> {
        let mut filters = Vec::with_capacity(stages.len());
        for stage in stages {
            let Stage::LineFilter(source) = stage else { return Ok(None) };
            filters.push(LineFilter::compile(source)?);
        }
        Ok(Some(LineFilters { filters }))
    }

    /// Whether the line passes all of them.
    pub fn pass(&self, line: &[u8]) -> bool {
        self.filters.iter().all(|filter| filter.passes(line))
    }
}

/// Calls `found` for each pair of a logfmt line, up to the first error. A bare key has an empty value.
pub fn logfmt(line: &[u8], found: &mut dyn FnMut(&[u8], &[u8])) {
    logfmt_pairs(line, found);
}

/// The line without terminal control sequences; `None` if it has none.
pub fn decolorized(line: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    decolorize::decolorize(line, &mut out).then_some(out)
}

/// How far in the future a date without a year may be, in nanoseconds. This allows for time zones and clock errors.
const FUTURE_MAX: i64 = 2 * 86_400 * 1_000_000_000;

/// Dates in one of Go's layouts.
#[derive(Clone, Debug)]
pub struct DateLayout {
    layout: String,
    /// The time zone of dates that do not specify one.
    zone: Zone,
    /// The host's time zone, used to resolve abbreviations.
    local: Zone,
    has_year: bool,
}

impl DateLayout {
    /// Creates a layout. `location` is the tz database name for dates without a zone, and defaults to UTC. Returns
    /// `None` if the zone is unknown.
    pub fn new(layout: &str, location: Option<&str>) -> Option<DateLayout> {
        let zone = match location {
            None | Some("" | "UTC") => Zone::Utc,
            Some("Local") => Zone::Named(TimeZone::system()),
            Some(name) => Zone::Named(TimeZone::get(name).ok()?),
        };
        let (layout, has_year) = (layout.to_owned(), layout.contains("06"));
        Some(DateLayout { layout, zone, local: Zone::Named(TimeZone::system()), has_year })
    }

    /// Whether the layout looks like one of Go's, as opposed to `yyyy-MM-dd`, `%Y-%m-%d` or an example date.
    pub fn is_plausible(&self) -> bool {
        go_time::is_plausible(self.layout.as_bytes())
    }

    /// Parses a date to nanoseconds since the Unix epoch. The result wraps after the year 2262, as in Go. A date
    /// without a year gets the latest year that puts it at most two days after `now`, which is also in nanoseconds.
    pub fn read(&self, text: &str, now: i64) -> Option<i64> {
        if self.has_year {
            return self.parse(&self.layout, text);
        }
        let (layout, latest) = (format!("2006|{}", self.layout), now.saturating_add(FUTURE_MAX));
        let in_year = |year: i64| self.parse(&layout, &format!("{year:04}|{text}"));
        let this_year = Time::from_nanos(latest).civil().year;
        match in_year(this_year) {
            Some(time) if time <= latest => return Some(time),
            // The text is invalid, unless it names 29 February.
            None if in_year(2000).is_none() => return None,
            _ => {}
        }
        (1..=8).find_map(|back| in_year(this_year - back))
    }

    fn parse(&self, layout: &str, text: &str) -> Option<i64> {
        let parse = |zone| go_time::parse(layout.as_bytes(), text.as_bytes(), zone);
        let mut time = parse(&self.zone)?;
        // An abbreviation that the configured zone does not know is looked up in the host's zone.
        if matches!(&time.zone, Zone::Fixed { name, offset: 0 } if !name.is_empty()) {
            time = parse(&self.local).filter(|time| matches!(time.zone, Zone::Named(_))).unwrap_or(time);
        }
        Some(time.unix_nanos())
    }
}

#[cfg(test)]
mod tests {
    use super::{DateLayout, LineFilters, logfmt};
    use crate::parse::parse_any_log;

    #[test]
    fn filters_pass_what_all_of_them_pass() {
        let compile = |query: &str| LineFilters::compile(&parse_any_log(query).unwrap().stages).unwrap();
        let filters = compile(r#"{a="b"} |= "x" !~ "y+""#).unwrap();
        assert!(filters.pass(b"ax") && !filters.pass(b"a") && !filters.pass(b"xyy"));
        assert!(compile(r#"{a="b"} | json"#).is_none());
    }

    #[test]
    fn pairs_are_given_up_to_the_first_error() {
        let mut pairs = Vec::new();
        logfmt(br#"a=1 b="x y" c d==2 e=3"#, &mut |key, value| {
            pairs.push(format!("{}:{}", String::from_utf8_lossy(key), String::from_utf8_lossy(value)));
        });
        assert_eq!(pairs, ["a:1", "b:x y", "c:"]);
    }

    #[test]
    fn a_date_without_a_year_is_not_far_in_the_future() {
        let january = 1_704_153_600_000_000_000; // 2024-01-02
        let layout = DateLayout::new("Jan 2 15:04:05", None).unwrap();
        assert_eq!(layout.read("Dec 31 23:59:59", january), Some(1_704_067_199_000_000_000));
        assert_eq!(layout.read("Jan 2 00:00:00", january), Some(january));
        assert_eq!(layout.read("nonsense", january), None);
        let day = 86_400_000_000_000;
        assert_eq!(layout.read("Jan 20 00:00:00", january - 7 * day), Some(january - 347 * day));
        assert_eq!(layout.read("Jan 1 00:00:00", january - 2 * day), Some(january - day));
        assert_eq!(layout.read("Feb 29 00:00:00", january), Some(1_582_934_400_000_000_000)); // 2020
        let zoned = DateLayout::new("Jan 2 15:04 MST", Some("Europe/Berlin")).unwrap();
        assert_eq!(zoned.read("Jan 2 01:00 CET", january), Some(january));
    }

    #[test]
    fn layouts_of_other_languages_are_implausible() {
        let is_plausible = |layout| DateLayout::new(layout, None).unwrap().is_plausible();
        for layout in
            ["2006-01-02", "15:04", "Jan _2 15:04:05.000", "02/Jan/2006:15:04:05 -0700", "20060102T150405Z"]
        {
            assert!(is_plausible(layout), "{layout}");
        }
        for layout in [
            "yyyy-MM-dd HH:mm:ss",
            "%Y-%m-%d",
            "2006-01-02 HH:mm:ss",
            "ISO8601",
            "rfc3339",
            "2023-11-14 22:13:20",
        ] {
            assert!(!is_plausible(layout), "{layout}");
        }
    }

    #[test]
    fn a_location_is_for_dates_that_name_no_zone() {
        let read = |layout, location, text| DateLayout::new(layout, Some(location)).unwrap().read(text, 0);
        let utc = 1_709_596_800_000_000_000; // 2024-03-05 00:00
        assert_eq!(read("2006-01-02 15:04", "Europe/Berlin", "2024-03-05 01:00"), Some(utc));
        assert_eq!(read("2006-01-02 15:04 -0700", "Europe/Berlin", "2024-03-05 02:00 +0200"), Some(utc));
        assert!(DateLayout::new("2006", Some("No/Where")).is_none());
    }
}
