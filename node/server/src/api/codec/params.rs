//! Parses the parameters that the query endpoints share, from the URL or a form body. Defaults, limits, error texts and the
//! order of the checks are Loki's, so a request with two mistakes gets the same error as from Loki.

use std::collections::BTreeSet;
use std::sync::Arc;

use grapevine_logql::quantity::parse_prometheus_duration;

use super::error::ApiError;
use super::time::{go_error, parse_step, parse_time};

const SECOND: i64 = 1_000_000_000;
/// The default length of a query's time range.
const DEFAULT_SINCE: i64 = 3600 * SECOND;
/// The default number of lines to return.
const DEFAULT_LIMIT: u32 = 100;
/// Maximum number of points per series in a result.
const POINTS_MAX: i64 = 11_000;
/// The target number of points for a query without a step. The step is a whole number of seconds.
const DEFAULT_POINTS: i64 = 250;

/// The request's parameters as names and values, in their original order.
#[derive(Clone, Debug, Default)]
pub struct Params(pub Vec<(String, String)>);

/// Which end of the time range a log query starts from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Direction {
    /// The newest line first.
    #[default]
    Backward,
    /// The oldest line first.
    Forward,
}

/// A time range in nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Inclusive.
    pub start: i64,
    /// Exclusive for log lines.
    pub end: i64,
}

/// The parsed parameters of `query_range`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeParams {
    /// The LogQL text.
    pub query: String,
    /// The time range.
    pub bounds: Bounds,
    /// Maximum number of lines to return.
    pub limit: u32,
    /// The order of lines.
    pub direction: Direction,
    /// The distance between points in nanoseconds. Always positive.
    pub step: i64,
    /// The minimum distance between returned lines in nanoseconds. 0 returns all lines.
    pub interval: i64,
    /// An extension: whether to include the query plan in the response.
    pub explain: bool,
    /// An extension: the cursor of the requested page, if the result is paginated.
    pub cursor: Option<String>,
    /// Whether to return a partial result instead of an error if there are too many series.
    pub in_part: bool,
    /// Whether this is a window of an export, whose `limit` the node has chosen.
    pub is_export: bool,
    /// The comparable names of the parsed labels that an export sends, or `None` for all.
    pub fields: Option<Arc<BTreeSet<String>>>,
    /// The client's `X-Query-Tags` header.
    pub tags: String,
}

/// The parsed parameters of `query`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstantParams {
    /// The LogQL text.
    pub query: String,
    /// The evaluation time in nanoseconds since 1970.
    pub time: i64,
    /// Maximum number of lines to return.
    pub limit: u32,
    /// The order of lines.
    pub direction: Direction,
    /// An extension: whether to include the query plan in the response.
    pub explain: bool,
}

impl Params {
    /// The first value of a parameter. An empty value is treated as absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(n, _)| n == name)?;
        (!value.is_empty()).then_some(value)
    }

    /// Every value of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, value)| value.as_str())
    }

    /// Parses `start`, `end` and `since`.
    pub fn bounds(&self, now: i64) -> Result<Bounds, ApiError> {
        let wrong =
            |name: &str, why: String| ApiError::bad(format!("could not parse '{name}' parameter: {why}"));
        let time =
            |name: &str| self.get(name).map(|t| parse_time(t).map_err(|why| wrong(name, why))).transpose();
        let since = self.get("since").map(parse_prometheus_duration).transpose();
        let since = since.map_err(|error| wrong("since", error.to_string()))?;
        let end = time("end")?;
        let default_start = end.unwrap_or(now).min(now).saturating_sub(since.unwrap_or(DEFAULT_SINCE));
        let start = time("start")?.unwrap_or(default_start);
        // A client whose clock is ahead may send a start in the future. It gets an empty range.
        Ok(Bounds { start, end: end.unwrap_or_else(|| now.max(start)) })
    }

    /// Parses the time range, and rejects it if `end` is before `start`.
    pub(crate) fn ascending_bounds(&self, now: i64) -> Result<Bounds, ApiError> {
        let bounds = self.bounds(now)?;
        match bounds.end < bounds.start {
            true => Err(ApiError::bad("end timestamp must not be before or equal to start time")),
            false => Ok(bounds),
        }
    }

    /// The same parameters as if no `limit` had been given.
    pub(crate) fn without_limit(&self) -> Self {
        Params(self.0.iter().filter(|(name, _)| name != "limit").cloned().collect())
    }

    /// Parses the parameters of `query_range`.
    pub fn range(&self, now: i64) -> Result<RangeParams, ApiError> {
        let bounds = self.ascending_bounds(now)?;
        let limit = self.limit()?;
        let direction = self.direction()?;
        let step = self.step(bounds)?;
        let interval = self.get("interval").map_or(Ok(0), parse_step).map_err(ApiError::bad)?;
        if interval < 0 {
            return Err(ApiError::bad("interval must be >= 0"));
        }
        Ok(RangeParams {
            query: self.query(),
            bounds,
            limit,
            direction,
            step,
            interval,
            explain: self.explain(),
            cursor: self.get("cursor").map(str::to_owned),
            in_part: false,
            is_export: false,
            fields: None,
            tags: String::new(),
        })
    }

    /// Parses the parameters of `query`.
    pub fn instant(&self, now: i64) -> Result<InstantParams, ApiError> {
        let limit = self.limit()?;
        Ok(InstantParams {
            query: self.query(),
            time: self.time(now)?,
            limit,
            direction: self.direction()?,
            explain: self.explain(),
        })
    }

    /// Parses `time`.
    pub fn time(&self, now: i64) -> Result<i64, ApiError> {
        let wrong = |why| ApiError::bad(format!("could not parse 'time' parameter: {why}"));
        self.get("time").map_or(Ok(now), |text| parse_time(text).map_err(wrong))
    }

    fn explain(&self) -> bool {
        self.get("explain") == Some("true")
    }

    pub(crate) fn wants_summaries(&self) -> bool {
        self.get("summaries") == Some("true")
    }

    /// The LogQL text, or an empty string, which the parser rejects. A query that was percent-encoded twice is decoded
    /// again. It is recognized by having `%7B` but no opening brace.
    pub fn query(&self) -> String {
        let query = self.get("query").unwrap_or_default();
        let is_escaped = !query.contains('{') && ["%7B", "%7b"].iter().any(|brace| query.contains(brace));
        match percent_encoding::percent_decode_str(query).decode_utf8() {
            Ok(plain) if is_escaped => plain.into_owned(),
            _ => query.to_owned(),
        }
    }

    /// Parses `limit`, which must be positive.
    pub fn limit(&self) -> Result<u32, ApiError> {
        Self::limit_of(self.get("limit"), DEFAULT_LIMIT)
    }

    /// Parses a limit from any parameter. As in Loki, the error does not give the parameter's actual name.
    pub(crate) fn limit_of(text: Option<&str>, default: u32) -> Result<u32, ApiError> {
        let Some(text) = text else { return Ok(default) };
        let number: i64 =
            text.parse().map_err(|error| ApiError::bad(go_error("strconv.Atoi", text, &error)))?;
        match u32::try_from(number) {
            Ok(0) | Err(_) if number <= 0 => Err(ApiError::bad("limit must be a positive value")),
            Ok(number) => Ok(number),
            Err(_) => Ok(u32::MAX),
        }
    }

    /// Parses `direction`.
    pub fn direction(&self) -> Result<Direction, ApiError> {
        match self.get("direction").map(str::to_uppercase).as_deref() {
            None | Some("BACKWARD") => Ok(Direction::Backward),
            Some("FORWARD") => Ok(Direction::Forward),
            Some(_) => {
                let text = self.get("direction").unwrap_or_default();
                Err(ApiError::bad(format!("invalid direction '{text}'")))
            }
        }
    }

    /// Parses `step`, which must be positive and must not produce too many points per series.
    pub fn step(&self, bounds: Bounds) -> Result<i64, ApiError> {
        let length = bounds.end.saturating_sub(bounds.start);
        let default = (length / SECOND / DEFAULT_POINTS).max(1) * SECOND;
        let step = self.get("step").map_or(Ok(default), parse_step).map_err(ApiError::bad)?;
        if step <= 0 {
            let text =
                "zero or negative query resolution step widths are not accepted. Try a positive integer";
            return Err(ApiError::bad(text));
        }
        if length / step > POINTS_MAX {
            let text = "exceeded maximum resolution of 11,000 points per time series. \
                        Try increasing the value of the step parameter";
            return Err(ApiError::bad(text));
        }
        Ok(step)
    }
}

#[cfg(test)]
mod tests {
    use super::{Bounds, Direction, Params, SECOND};

    const NOW: i64 = 1_700_000_000 * SECOND;

    fn params(text: &str) -> Params {
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Params(pairs.map(|(n, v)| (n.into(), v.into())).collect())
    }

    #[test]
    fn bounds_default_to_the_last_hour() {
        let check = |text: &str, start: i64, end: i64| {
            assert_eq!(params(text).bounds(NOW).unwrap(), Bounds { start, end }, "{text}");
        };
        check("", NOW - 3600 * SECOND, NOW);
        check("since=5m", NOW - 300 * SECOND, NOW);
        check("end=1600000000", 1_600_000_000 * SECOND - 3600 * SECOND, 1_600_000_000 * SECOND);
        // An end in the future does not move the start.
        check("end=1700009999&since=5m", NOW - 300 * SECOND, 1_700_009_999 * SECOND);
        check("start=5&end=6", 5 * SECOND, 6 * SECOND);
        check("start=1700003600", 1_700_003_600 * SECOND, 1_700_003_600 * SECOND);
    }

    #[test]
    fn a_query_that_was_escaped_twice_is_read() {
        let twice = params("query=%7bapp%3D%22x%22%7D%20%7C%3D%20%22a%2Bb%22").query();
        assert_eq!(twice, r#"{app="x"} |= "a+b""#);
        assert_eq!(params(r#"query={app="x"} |= "%7B""#).query(), r#"{app="x"} |= "%7B""#);
    }

    #[test]
    fn the_step_follows_the_range() {
        let step = |text: &str| params(text).range(NOW).unwrap().step / SECOND;
        assert_eq!(step("start=0&end=10"), 1);
        assert_eq!(step("start=0&end=86400"), 345);
        assert_eq!(step("start=0&end=86400&step=1h"), 3600);
    }

    #[test]
    fn limit_and_direction_are_read() {
        let range = params("limit=7&direction=FORWARD").range(NOW).unwrap();
        assert_eq!((range.limit, range.direction), (7, Direction::Forward));
        let range = params("").range(NOW).unwrap();
        assert_eq!((range.limit, range.direction), (100, Direction::Backward));
    }

    #[test]
    fn out_of_range_parameters_get_lokis_error_messages() {
        for (text, error) in [
            ("start=x", "could not parse 'start' parameter: strconv.ParseInt: parsing \"x\": invalid syntax"),
            ("since=1x", "could not parse 'since' parameter: unknown unit \"x\" in duration \"1x\""),
            ("start=2&end=1", "end timestamp must not be before or equal to start time"),
            ("limit=0", "limit must be a positive value"),
            ("limit=-1", "limit must be a positive value"),
            ("limit=abc", "strconv.Atoi: parsing \"abc\": invalid syntax"),
            (
                "limit=9999999999999999999",
                "strconv.Atoi: parsing \"9999999999999999999\": value out of range",
            ),
            ("direction=up", "invalid direction 'up'"),
            (
                "step=0",
                "zero or negative query resolution step widths are not accepted. Try a positive integer",
            ),
            ("step=abc", "cannot parse \"abc\" to a valid duration"),
            (
                "start=0&end=11001&step=1",
                "exceeded maximum resolution of 11,000 points per time series. Try increasing the value of the step parameter",
            ),
            ("interval=-1", "interval must be >= 0"),
        ] {
            assert_eq!(params(text).range(NOW).unwrap_err().to_string(), error, "{text}");
        }
    }
}
