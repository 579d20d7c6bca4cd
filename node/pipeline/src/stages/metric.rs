//! The `metrics` stage, which derives user-defined metrics from lines.

use std::time::Duration;

use grapevine_logql::value::{parse_duration, parse_number};

use super::recorder::{BUCKETS, Change as MetricChange, Kind, Named};
use super::stage::{Change, Now};
use crate::entry::Entry;
use crate::yaml::{Content, Node, Problem, Remarks, Section, Unknown};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Inc,
    Dec,
    Add,
    Sub,
    Set,
    Observe,
}

#[derive(Debug)]
struct Metric {
    named: Named,
    source: String,
    action: Action,
    /// Only this value counts.
    value: Option<String>,
    /// Every line counts, whatever was found in it.
    matches_all: bool,
    counts_bytes: bool,
}

/// The stage.
#[derive(Debug)]
pub(super) struct Count {
    metrics: Vec<Metric>,
}

impl Count {
    pub(super) fn read(config: &Node, remarks: &Remarks) -> Result<Count, Problem> {
        let Content::Map(pairs) = &config.content else {
            return Err(Problem::new(
                config.line,
                "`metrics` must be a map from metric names to their definitions",
            ));
        };
        let read = |(_, name, node): &(usize, String, Node)| Metric::read(name, node, remarks);
        Ok(Count { metrics: pairs.iter().map(read).collect::<Result<_, _>>()? })
    }
}

impl Metric {
    fn read(name: &str, node: &Node, remarks: &Remarks) -> Result<Metric, Problem> {
        let section = Section::new(name, node, remarks)?;
        let line = section.line;
        let wrong = |message: &str| Problem::new(line, format!("metric `{name}`: {message}"));
        let kind = match section.text("type")?.unwrap_or_default().to_lowercase().as_str() {
            "counter" => Kind::Counter,
            "gauge" => Kind::Gauge,
            "histogram" => Kind::Histogram,
            _ => return Err(wrong("`type` must be counter, gauge or histogram")),
        };
        let prefix = section.text("prefix")?.filter(|prefix| !prefix.is_empty());
        let idle = section.duration("max_idle_duration")?.unwrap_or(Duration::from_secs(300));
        if idle < Duration::from_secs(1) {
            return Err(wrong("`max_idle_duration` must be at least 1s"));
        }
        let source = section.text("source")?.unwrap_or_else(|| name.to_owned());
        let help = section.text("description")?.unwrap_or_default();
        let config = section.section("config")?;
        section.end(Unknown::IsRemarked)?;

        let action = match (kind, config.text("action")?.unwrap_or_default().to_lowercase().as_str()) {
            (Kind::Histogram, _) => Action::Observe,
            (_, "inc") => Action::Inc,
            (_, "add") => Action::Add,
            (Kind::Gauge, "dec") => Action::Dec,
            (Kind::Gauge, "sub") => Action::Sub,
            (Kind::Gauge, "set") => Action::Set,
            (Kind::Counter, _) => return Err(wrong("the `action` of a counter must be inc or add")),
            _ => return Err(wrong("the `action` of a gauge must be set, inc, dec, add or sub")),
        };
        let value = config.text("value")?;
        let matches_all = kind == Kind::Counter && config.truth("match_all")?.unwrap_or(false);
        let counts_bytes = kind == Kind::Counter && config.truth("count_entry_bytes")?.unwrap_or(false);
        if matches_all && value.is_some() {
            return Err(wrong("`match_all` and `value` are mutually exclusive"));
        }
        if counts_bytes && !(matches_all && action == Action::Add) {
            return Err(wrong("`count_entry_bytes` requires `match_all: true` and `action: add`"));
        }
        let buckets = config.texts("buckets")?;
        let buckets = buckets.iter().map(|bound| parse_number(bound)).collect::<Result<Vec<f64>, _>>();
        let mut buckets = buckets.map_err(|error| wrong(&error.to_string()))?;
        buckets.sort_unstable_by(f64::total_cmp);
        let named = Named {
            name: format!("{}{name}", prefix.as_deref().unwrap_or("promtail_custom_")),
            help,
            kind,
            buckets: if buckets.is_empty() { BUCKETS.to_vec() } else { buckets },
            idle: i64::try_from(idle.as_nanos()).unwrap_or(i64::MAX),
        };
        config.end(Unknown::IsRemarked)?;
        Ok(Metric { named, source, action, value, matches_all, counts_bytes })
    }

    /// The update for a line, or `None` if the line does not affect the metric.
    fn change_of(&self, entry: &Entry) -> Option<MetricChange> {
        if self.matches_all {
            return match self.action {
                Action::Inc => Some(MetricChange::Add(1.0)),
                _ => self.counts_bytes.then_some(MetricChange::Add(entry.line.len() as f64)),
            };
        }
        if !entry.extracted.has(&self.source) {
            return None;
        }
        let text = entry.extracted.text(&self.source);
        if self.value.is_some() && self.value.as_deref() != text {
            return None;
        }
        let number = || match entry.extracted.truth(&self.source) {
            Some(truth) => Some(f64::from(u8::from(truth))),
            None => text.and_then(to_number),
        };
        Some(match self.action {
            Action::Inc => MetricChange::Add(1.0),
            Action::Dec => MetricChange::Add(-1.0),
            Action::Add if self.named.kind == Kind::Counter => {
                MetricChange::Add(number().filter(|n| *n >= 0.0)?)
            }
            Action::Add => MetricChange::Add(number()?),
            Action::Sub => MetricChange::Add(-number()?),
            Action::Set => MetricChange::Set(number()?),
            Action::Observe => MetricChange::Observe(number()?),
        })
    }
}

/// Parses a number, or a duration as seconds.
fn to_number(text: &str) -> Option<f64> {
    parse_number(text).ok().or_else(|| parse_duration(text).ok().map(|nanos| nanos as f64 / 1e9))
}

impl Change for Count {
    fn change(&mut self, entry: &mut Entry, now: &Now<'_>) {
        for metric in &self.metrics {
            let Some(change) = metric.change_of(entry) else { continue };
            now.change_metric(&metric.named, entry, change);
        }
    }
}
