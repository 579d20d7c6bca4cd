//! Stages that filter lines: `match`, `drop`, `limit` and `sampling`.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use grapevine_logql::formats::Formats;
use grapevine_logql::line_selector::{parse_search, parse_selector};
use grapevine_logql::re2::Re2;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use xxhash_rust::xxh3::xxh3_128;

use super::Pipeline;
use super::buckets::{Bucket, Buckets};
use super::format_source::TenantFormats;
use super::selection::Selection;
use super::stage::{Next, Now, Stage, missing};
use crate::entry::Entry;
use crate::limits::STREAMS_KEPT_MAX;
use crate::loss::{Effect, Loss};
use crate::yaml::{Node, Problem, Section};

const RATE_LIMITED: Loss = Loss {
    effect: Effect::Dropped,
    reason: "rate_limited",
    message: "dropped lines above the configured rate",
};

/// The `match` stage: runs nested stages on the selected lines, or drops them.
#[derive(Debug)]
pub(super) struct Match {
    selection: Selection,
    /// If `None`, the selected lines are dropped.
    stages: Option<Pipeline>,
    reason: String,
}

impl Match {
    pub(super) fn read(section: &Section<'_>) -> Result<Match, Problem> {
        let wrong = |message: String| Problem::new(section.line, message);
        section.text("pipeline_name")?;
        let text = section.text("selector")?.filter(|text| !text.is_empty());
        let text =
            text.ok_or_else(|| missing(section, "a `selector`, such as 'level:debug' or '{app=\"shop\"}'"))?;
        let selection = parse_selector(&text)
            .and_then(|log| Selection::new(&log))
            .map_err(|error| wrong(format!("invalid selector `{text}`: {error}")))?;
        let list = section.get("stages");
        let has_stages = list.is_some_and(|list| !list.items().is_empty());
        let stages = match (section.text("action")?.as_deref(), has_stages) {
            (None | Some("" | "keep"), true) => Some(Pipeline::read_nested(list, section.remarks())?),
            (None | Some("" | "keep"), false) => return Err(missing(section, "`stages`, or `action: drop`")),
            (Some("drop"), false) => None,
            (Some("drop"), true) => {
                return Err(wrong("`stages` cannot be combined with `action: drop`".into()));
            }
            (Some(other), _) => {
                return Err(wrong(format!("invalid `action` `{other}`; expected keep or drop")));
            }
        };
        let reason = reason(section, "match_stage")?;
        Ok(Match { selection, stages, reason })
    }
}

/// The `reason` label under which a stage's drops are counted.
fn reason(section: &Section<'_>, default: &str) -> Result<String, Problem> {
    let given = section.text("drop_counter_reason")?.filter(|reason| !reason.is_empty());
    Ok(given.unwrap_or_else(|| default.to_owned()))
}

impl Stage for Match {
    fn process(&mut self, entry: Entry, now: &Now<'_>, next: Next<'_>) {
        if !self.selection.contains(&entry) {
            return next(entry);
        }
        match &mut self.stages {
            Some(stages) => stages.process(entry, now, next),
            None => now.dropped(entry, &self.reason),
        }
    }

    fn release(&mut self, all: bool, now: &Now<'_>, next: Next<'_>) {
        if let Some(stages) = &mut self.stages {
            stages.release(all, now, next);
        }
    }

    fn due(&self) -> Option<i64> {
        self.stages.as_ref().and_then(Pipeline::due)
    }

    fn reset(&mut self) {
        self.stages.iter_mut().for_each(Pipeline::reset);
    }

    fn visit_limits(&mut self, visit: &mut dyn FnMut(&mut Buckets)) {
        self.stages.iter_mut().for_each(|stages| stages.visit_limits(visit));
    }

    fn formats(&self) -> Vec<Formats> {
        self.stages.iter().flat_map(Pipeline::formats).collect()
    }

    fn set_formats(&mut self, source: &Arc<dyn TenantFormats>, default_tenant: &str) {
        self.selection.set_formats(source, default_tenant);
        self.stages.iter_mut().for_each(|stages| stages.set_formats(source, default_tenant));
    }
}

/// The `drop` stage: drops lines that meet all of its conditions.
#[derive(Debug)]
pub(super) struct Drop {
    /// The names of extracted values, or `None` to test the line.
    sources: Option<Vec<String>>,
    separator: String,
    regex: Option<Re2>,
    older_than: Option<Duration>,
    longer_than: Option<usize>,
    search: Option<Selection>,
    reason: String,
}

impl Drop {
    pub(super) fn read(section: &Section<'_>) -> Result<Drop, Problem> {
        let sources = section.get("source").map(names);
        let (value, expression) = (section.text("value")?, section.text("expression")?);
        let (older_than, longer_than) = (section.duration("older_than")?, section.bytes("longer_than")?);
        let search = read_search(section)?;
        if search.is_none()
            && sources.is_none()
            && expression.is_none()
            && older_than.is_none()
            && longer_than.is_none()
        {
            return Err(missing(
                section,
                "at least one of `search`, `source`, `expression`, `older_than` and `longer_than`",
            ));
        }
        let regex = match (value, expression) {
            (Some(_), Some(_)) => return Err(missing(section, "either `value` or `expression`, not both")),
            (Some(value), None) => Some(format!("^{}$", regex::escape(&value))),
            (None, expression) => expression,
        };
        let compile =
            |text: String| Re2::new(&text).map_err(|error| Problem::new(section.line, error.to_string()));
        Ok(Drop {
            sources,
            separator: section.text("separator")?.unwrap_or_else(|| ";".into()),
            regex: regex.map(compile).transpose()?,
            older_than,
            longer_than,
            search,
            reason: reason(section, "drop_stage")?,
        })
    }

    fn drops(&self, entry: &Entry, now: i64) -> bool {
        if self.longer_than.is_some_and(|most| entry.line.len() <= most) {
            return false;
        }
        let age = i128::from(now) - i128::from(entry.timestamp);
        if self.older_than.is_some_and(|most| age <= most.as_nanos().try_into().unwrap_or(i128::MAX)) {
            return false;
        }
        match (&self.sources, &self.regex) {
            (None, None) => true,
            (None, Some(regex)) => regex.is_match(&entry.line),
            (Some(sources), None) => sources.iter().all(|name| entry.extracted.has(name)),
            (Some(sources), Some(regex)) => {
                let present = sources.iter().filter(|name| entry.extracted.has(name));
                let texts: Option<Vec<&str>> = present.map(|name| entry.extracted.text(name)).collect();
                texts.is_some_and(|texts| regex.is_match(texts.join(&self.separator).as_bytes()))
            }
        }
    }
}

/// A `search` without a value is an error, because the other conditions alone would drop more lines.
fn read_search(section: &Section<'_>) -> Result<Option<Selection>, Problem> {
    let Some(node) = section.find("search") else { return Ok(None) };
    let text = section.text("search")?.unwrap_or_default();

    parse_search(&text)
        .and_then(|log| Selection::new(&log))
        .map(Some)
        .map_err(|error| Problem::new(node.line, format!("invalid search `{text}`: {error}")))
}

/// Names in a list, or in a text with commas.
fn names(node: &Node) -> Vec<String> {
    let texts = node.items().iter().filter_map(Node::text);
    texts.flat_map(|text| text.split(',')).map(|name| name.trim().to_owned()).collect()
}

impl Stage for Drop {
    fn process(&mut self, entry: Entry, now: &Now<'_>, next: Next<'_>) {
        let drops =
            self.drops(&entry, now.time) && self.search.as_mut().is_none_or(|search| search.contains(&entry));

        if drops { now.dropped(entry, &self.reason) } else { next(entry) }
    }

    fn set_formats(&mut self, source: &Arc<dyn TenantFormats>, default_tenant: &str) {
        self.search.iter_mut().for_each(|search| search.set_formats(source, default_tenant));
    }
}

/// A time that is at most this far before a bucket's last use, in nanoseconds, is that of a concurrent request. An
/// earlier one means that the clock was set back.
const OVERLAP_MAX: i64 = 10_000_000_000;

/// The `limit` stage: rate-limits lines.
#[derive(Debug)]
pub(super) struct Limit {
    rate: f64,
    burst: f64,
    drops: bool,
    by_label: Option<String>,
    buckets: Buckets,
}

impl Limit {
    pub(super) fn read(section: &Section<'_>) -> Result<Limit, Problem> {
        let rate: f64 = section.number("rate")?.unwrap_or(0.0);
        let burst: u32 = section.number("burst")?.unwrap_or(0);
        if !(rate > 0.0 && rate.is_finite()) || burst == 0 {
            return Err(missing(section, "a `rate` and a `burst` above 0"));
        }
        let drops = section.truth("drop")?.unwrap_or(false);
        let limit = Limit::new(rate, f64::from(burst), drops);
        let by_label = section.text("by_label_name")?.filter(|name| !name.is_empty());
        section.number::<u64>("max_distinct_labels")?;
        if by_label.is_some() && !drops {
            return Err(missing(section, "`drop: true` when `by_label_name` is set"));
        }
        Ok(Limit { by_label, ..limit })
    }

    /// Creates one limit that applies to all lines.
    pub(super) fn new(rate: f64, burst: f64, drops: bool) -> Limit {
        Limit { rate, burst, drops, by_label: None, buckets: Buckets::default() }
    }

    /// Takes a token. If none is available, returns the time to wait.
    fn take(&mut self, key: &str, now: i64) -> Option<Duration> {
        let (key, mut buckets) =
            (xxh3_128(key.as_bytes()), self.buckets.0.lock().unwrap_or_else(PoisonError::into_inner));
        if buckets.len() >= STREAMS_KEPT_MAX && !buckets.contains_key(&key) {
            buckets.clear();
        }
        let full = Bucket { tokens: self.burst, filled: now };
        let bucket = buckets.entry(key).or_insert(full);
        let passed = now.saturating_sub(bucket.filled).max(0) as f64 / 1e9;
        bucket.tokens = (bucket.tokens + passed * self.rate).min(self.burst);
        if !(0..=OVERLAP_MAX).contains(&bucket.filled.saturating_sub(now)) {
            bucket.filled = now;
        }
        if bucket.tokens < 1.0 && self.drops {
            return Some(Duration::ZERO);
        }
        bucket.tokens -= 1.0;
        // A waiting line takes its token in advance, and waits until it is refilled.
        (bucket.tokens < 0.0).then(|| Duration::from_secs_f64((-bucket.tokens / self.rate).min(3600.0)))
    }
}

impl Stage for Limit {
    fn process(&mut self, entry: Entry, now: &Now<'_>, next: Next<'_>) {
        let key = match &self.by_label {
            None => String::new(),
            Some(name) => match entry.labels.get(name) {
                Some(value) => value.clone(),
                None => return next(entry),
            },
        };
        match self.take(&key, now.time) {
            Some(_) if self.drops => {
                now.report(&RATE_LIMITED, &entry, &"");
                now.dropped(entry, "ratelimit_drop_stage");
            }
            Some(wait) => {
                now.pause.set(now.pause.get().max(wait));
                next(entry);
            }
            None => next(entry),
        }
    }

    fn visit_limits(&mut self, visit: &mut dyn FnMut(&mut Buckets)) {
        visit(&mut self.buckets);
    }
}

/// `sampling`: lets a share of the lines pass.
#[derive(Debug)]
pub(super) struct Sampling {
    rate: f64,
    reason: String,
    random: StdRng,
}

impl Sampling {
    pub(super) fn read(section: &Section<'_>) -> Result<Sampling, Problem> {
        let rate: f64 = section.number("rate")?.unwrap_or(0.0);
        if !(0.0..=1.0).contains(&rate) {
            return Err(missing(section, "a `rate` from 0 to 1"));
        }
        // Which lines pass need not be secret, and with the same seed a run can be repeated.
        let random = StdRng::seed_from_u64(section.line as u64);
        Ok(Sampling { rate, reason: reason(section, "sampling_stage")?, random })
    }
}

impl Stage for Sampling {
    fn process(&mut self, entry: Entry, now: &Now<'_>, next: Next<'_>) {
        if self.random.random_bool(self.rate) { next(entry) } else { now.dropped(entry, &self.reason) }
    }
}
