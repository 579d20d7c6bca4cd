//! The queries of the clients, and what a program can read from their responses.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Result;
use grapevine_storage::index::Day;
use serde::Deserialize;
use serde_json::Value;

use super::census::{LineId, line_id};

pub(super) const SECOND: i64 = 1_000_000_000;
/// The query reads every line, but returns only its number. It uses the columns that were built in the background.
pub(super) const LOG_QUERY: &str = concat!(
    r#"{app="mill"} |= "line=" | __search__="line" | logfmt | n="1" | keep app, unit"#,
    r#" | line_format "{{ __line__ | trunc 12 }}""#
);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Form {
    #[default]
    Logs,
    /// A metric query that parses the lines, and has one series for each.
    CountByLine,
    /// A metric query without a filter, which nodes can answer from the index.
    CountByStream,
}

/// The kind of a warning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    NodeUnreachable,
    RangesUnavailable,
    ReplicationLag,
    DuplicateNode,
    MissingNode,
    Minority,
    TailGap,
    Site,
    /// The query has returned an error.
    Failed,
    /// The manual says to treat an unknown kind like this one.
    #[default]
    #[serde(other)]
    Incomplete,
}

/// An element of `warningDetails`.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Warning {
    pub(super) kind: Kind,
    pub(super) subject: Option<String>,
    pub(super) cause: Option<String>,
    /// `None` stands for all tenants.
    pub(super) tenant: Option<String>,
    /// `None` leaves that end open.
    pub(super) first_day: Option<String>,
    pub(super) last_day: Option<String>,
    #[serde(rename = "warning")]
    pub(super) text: String,
}

impl Warning {
    /// Whether it is about this tenant and any of these times.
    pub(super) fn overlaps(&self, tenant: &str, times: RangeInclusive<i64>) -> bool {
        let has_begun = |first: &str| first.parse::<Day>().is_ok_and(|first| first <= Day::of(*times.end()));
        let lasts = |last: &str| last.parse::<Day>().is_ok_and(|last| last >= Day::of(*times.start()));

        self.tenant.as_ref().is_none_or(|own| own == tenant)
            && self.first_day.as_deref().is_none_or(has_begun)
            && self.last_day.as_deref().is_none_or(lasts)
    }
}

impl fmt::Debug for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.kind)?;
        if let Some(tenant) = &self.tenant {
            write!(f, " of {tenant}")?;
        }
        if let Some(last) = &self.last_day {
            write!(f, " until {last}")?;
        }
        write!(f, ": {}", self.text)
    }
}

/// A query and its result.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    pub(super) form: Form,
    /// Whether [`Form::CountByStream`] has a filter on the level that passes all lines. Summaries can answer it.
    pub(super) needs_levels: bool,
    pub(super) tenant: usize,
    /// The name under which the nodes store that tenant.
    pub(super) tenant_name: String,
    /// The start and the end of the time range. For a metric query, both are whole seconds.
    pub(super) from: i64,
    pub(super) to: i64,
    pub(super) sent: Duration,
    pub(super) lines: Vec<LineId>,
    /// The result of [`Form::CountByStream`].
    pub(super) counts: BTreeMap<usize, usize>,
    pub(super) warnings: Vec<Warning>,
}

impl Observation {
    pub(super) fn request(&self) -> String {
        let Observation { from, to, .. } = self;
        let (label, stages) = match self.form {
            Form::Logs => {
                let query = encoded(LOG_QUERY);
                return format!(
                    "GET /loki/api/v1/query_range?query={query}&start={from}&end={to}&limit=1000000"
                );
            }
            Form::CountByLine => ("line", r#"|= "line=" | logfmt line"#),
            Form::CountByStream if self.needs_levels => ("unit", r#"| detected_level!="none""#),
            Form::CountByStream => ("unit", ""),
        };
        assert!(from % SECOND == 0 && to % SECOND == 0, "the range of a metric query has whole seconds");

        let seconds = (to - from) / SECOND;
        let query = format!(r#"sum by ({label}) (count_over_time({{app="mill"}} {stages} [{seconds}s]))"#);
        format!("GET /loki/api/v1/query?query={}&time={to}", encoded(&query))
    }

    /// Whether the time range has this time. A metric query includes its end instead of its start.
    pub(super) fn includes(&self, time: i64) -> bool {
        match self.form {
            Form::Logs => self.from <= time && time < self.to,
            Form::CountByLine | Form::CountByStream => self.from < time && time <= self.to,
        }
    }

    /// Adds the result.
    pub(super) fn with_response(mut self, response: Result<String>) -> Self {
        let body = match response.and_then(|text| Ok(serde_json::from_str::<Value>(&text)?)) {
            Ok(body) => body,
            Err(error) => {
                self.warnings.push(Warning {
                    kind: Kind::Failed,
                    text: format!("{error:#}"),
                    ..Warning::default()
                });
                return self;
            }
        };

        for details in items(&body["warningDetails"]) {
            self.warnings.push(Warning::deserialize(details).expect("a warning has the documented fields"));
        }
        assert_eq!(self.warnings.len(), items(&body["warnings"]).count(), "each warning has details");

        for series in items(&body["data"]["result"]) {
            self.add_series(series);
        }
        self
    }

    fn add_series(&mut self, series: &Value) {
        let count = last_number(&series["value"][1]);

        match self.form {
            Form::Logs => {
                let ids = items(&series["values"]).map(|entry| entry[1].as_str().and_then(line_id));
                self.lines.extend(ids.map(|id| id.unwrap_or(LineId::MAX)));
            }
            // Two are enough to show a duplicate.
            Form::CountByLine => {
                self.lines.extend(vec![last_number(&series["metric"]["line"]); count.min(2)])
            }
            Form::CountByStream => {
                self.counts.insert(last_number(&series["metric"]["unit"]), count);
            }
        }
    }

    /// The warnings that apply to a line of this time.
    pub(super) fn warnings_at(&self, time: i64) -> impl Iterator<Item = &Warning> {
        self.warnings.iter().filter(move |warning| warning.overlaps(&self.tenant_name, time..=time))
    }

    /// A warning about another tenant, or only about days that the query does not read.
    pub(super) fn unrelated_warning(&self) -> Option<&Warning> {
        self.warnings.iter().find(|warning| !warning.overlaps(&self.tenant_name, self.from..=self.to))
    }
}

impl fmt::Display for Observation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} of {} from {} to {}",
            self.form,
            self.tenant_name,
            Day::of(self.from),
            Day::of(self.to)
        )
    }
}

/// Encodes the value of a URL parameter.
pub(super) fn encoded(text: &str) -> String {
    text.bytes().fold(String::new(), |mut encoded, byte| {
        let _ = write!(encoded, "%{byte:02X}");
        encoded
    })
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The number at the end of a string such as `12` or `u7-12`. Anything else gives a number that the model rejects.
fn last_number(text: &Value) -> usize {
    text.as_str().and_then(|text| text.rsplit('-').next()?.parse().ok()).unwrap_or(usize::MAX)
}
