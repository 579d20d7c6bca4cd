//! Pipeline stages, which transform lines between the source and the destination.
//!
//! A [`Pipeline`] is built from a job's `pipeline_stages` and processes one line at a time. It never sleeps or reads a
//! clock. Each call passes the current time, and a stage that buffers lines (`multiline`, `limit`) reports its next
//! deadline.

mod buckets;
mod container;
mod extract;
mod filter;
mod format_source;
mod join;
mod json;
mod label;
pub mod lint;
mod log_format;
mod mask;
mod metric;
mod ordered_times;
mod pieces;
pub mod recorder;
mod selection;
mod shared;
mod stage;
#[cfg(test)]
mod tests;
mod text;
mod time;

use std::sync::Arc;

use grapevine_logql::formats::Formats;

pub use self::format_source::TenantFormats;
pub use self::json::push_text;
pub use self::mask::mask_credentials;
use self::ordered_times::OrderedTimes;
pub use self::shared::{Dropped, Run, SharedPipeline};
pub use self::stage::Now;
use self::stage::Stage;
use crate::entry::Entry;
use crate::labels::TENANT;
use crate::yaml::{Content, Node, Problem, Remarks, Section, Unknown};

/// A sequence of stages.
#[derive(Debug, Default)]
pub struct Pipeline {
    stages: Vec<(String, Box<dyn Stage>)>,
    /// Present if a stage can give the same timestamp to several lines.
    repeats: Option<Box<Repeats>>,
}

/// Keeps lines apart that leave the pipeline with the same stream, timestamp and text; a store would keep only one.
#[derive(Debug)]
struct Repeats {
    times: OrderedTimes,
    /// The configuration of the stages, and a second instance of them for [`Pipeline::replay`].
    config: Node,
    replayer: Option<Pipeline>,
}

/// The last step for every line that leaves a pipeline.
#[inline]
fn finish(repeats: &mut Option<Box<Repeats>>, mut entry: Entry) -> Entry {
    if let Some(repeats) = repeats {
        repeats.times.assign(&mut entry);
    }
    entry
}

/// Whether a list of stages has one that reads timestamps from lines, at any depth.
fn reads_timestamps(node: &Node) -> bool {
    match &node.content {
        Content::List(items) => items.iter().any(reads_timestamps),
        Content::Map(pairs) => pairs.iter().any(|(_, name, config)| match name.as_str() {
            "match" | "stages" => reads_timestamps(config),
            name => matches!(name, "timestamp" | "log_format" | "cri" | "docker"),
        }),
        _ => false,
    }
}

/// Whether a list of stages may choose the tenant of a line.
pub fn sets_tenants(node: &Node) -> bool {
    match &node.content {
        Content::List(items) => items.iter().any(sets_tenants),
        Content::Map(pairs) => {
            pairs.iter().any(|(_, name, config)| name == "tenant" || name == TENANT || sets_tenants(config))
        }
        _ => false,
    }
}

impl Pipeline {
    /// Builds a pipeline from a list of stages. `None` gives an empty pipeline.
    ///
    /// # Errors
    /// A stage is invalid, and Promtail would reject it too.
    pub fn read(list: Option<&Node>, remarks: &Remarks) -> Result<Pipeline, Problem> {
        let repeats = list.filter(|list| reads_timestamps(list)).map(|list| {
            Box::new(Repeats { times: OrderedTimes::default(), config: list.clone(), replayer: None })
        });
        Ok(Pipeline { repeats, ..Pipeline::read_nested(list, remarks)? })
    }

    /// Builds a pipeline whose output is not final.
    fn read_nested(list: Option<&Node>, remarks: &Remarks) -> Result<Pipeline, Problem> {
        let items = match list.map(|list| &list.content) {
            None | Some(Content::Null) => &[][..],
            Some(Content::List(items)) => items,
            Some(_) => {
                let line = list.map_or(0, |list| list.line);
                return Err(Problem::new(
                    line,
                    "`pipeline_stages` must be a list; put `- ` before each stage",
                ));
            }
        };
        let stages = items.iter().map(|item| read_stage(item, remarks)).collect::<Result<_, _>>()?;
        let mut pipeline = Pipeline { stages, repeats: None };

        // The outermost pipeline does this last, so every stage gets the formats of the whole job.
        let formats: Arc<dyn TenantFormats> = Arc::new(pipeline.formats());
        pipeline.set_formats(&formats, "");
        Ok(pipeline)
    }

    fn formats(&self) -> Vec<Formats> {
        self.stages.iter().flat_map(|(_, stage)| stage.formats()).collect()
    }

    fn set_formats(&mut self, source: &Arc<dyn TenantFormats>, default_tenant: &str) {
        self.stages.iter_mut().for_each(|(_, stage)| stage.set_formats(source, default_tenant));
    }

    /// Adds a rate limit before all stages, with `rate` in lines per second.
    pub fn hold_to(&mut self, rate: f64, burst: f64, drops: bool) {
        self.stages.insert(0, ("limit".to_owned(), boxed(filter::Limit::new(rate, burst, drops))));
    }

    /// Whether the pipeline has no stages.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }

    /// Processes a line and passes zero or more entries to `out`.
    #[inline]
    pub fn process(&mut self, mut entry: Entry, now: &Now<'_>, out: &mut dyn FnMut(Entry)) {
        entry.extracted.take_labels(&entry.labels);
        feed(&mut self.stages, entry, now, &mut |entry| out(finish(&mut self.repeats, entry)));
    }

    /// Takes lines that were sent before a restart, so that later repetitions of them get other timestamps. Nothing
    /// is sent or counted.
    pub fn replay(&mut self, entries: Vec<Entry>, time: i64) {
        let Some(repeats) = self.repeats.as_deref_mut().filter(|_| !entries.is_empty()) else { return };
        let Repeats { times, config, replayer } = repeats;
        let build = || Pipeline::read_nested(Some(&*config), &Remarks::default()).unwrap_or_default();
        let replayer = replayer.get_or_insert_with(build);
        let now = Now::silent(time);
        let mut note = |mut entry: Entry| times.assign(&mut entry);
        for entry in entries {
            replayer.process(entry, &now, &mut note);
        }
        replayer.release(true, &now, &mut note);
    }

    /// Continues to keep apart the repetitions of lines that an earlier pipeline of the job has sent.
    pub fn succeed(&mut self, earlier: Pipeline) {
        if let (Some(own), Some(earlier)) = (&mut self.repeats, earlier.repeats) {
            own.times = earlier.times;
        }
    }

    /// Flushes the buffered lines that are due, or all of them if `all` is set.
    pub fn release(&mut self, all: bool, now: &Now<'_>, out: &mut dyn FnMut(Entry)) {
        let mut out = |entry| out(finish(&mut self.repeats, entry));
        for at in 0..self.stages.len() {
            let (stage, rest) = self.stages[at..].split_first_mut().expect("`at` is a stage");
            stage.1.release(all, now, &mut |entry| feed(rest, entry, now, &mut out));
        }
    }

    fn reset(&mut self) {
        self.stages.iter_mut().for_each(|(_, stage)| stage.reset());
    }

    fn visit_limits(&mut self, visit: &mut dyn FnMut(&mut buckets::Buckets)) {
        self.stages.iter_mut().for_each(|(_, stage)| stage.visit_limits(visit));
    }

    /// When the next buffered line is due, in nanoseconds since the Unix epoch.
    pub fn due(&self) -> Option<i64> {
        self.stages.iter().filter_map(|(_, stage)| stage.due()).min()
    }

    /// Processes a line and reports the output of each stage, for debugging a configuration. A stage may buffer the
    /// line, as it does in [`Self::process`].
    pub fn explain(
        &mut self,
        mut entry: Entry,
        now: &Now<'_>,
        tell: &mut dyn FnMut(&str, &[Entry]),
    ) -> Vec<Entry> {
        entry.extracted.take_labels(&entry.labels);
        self.trace(vec![entry], false, now, tell)
    }

    /// Like [`Self::explain`], for the lines that stages still hold at the end of the input.
    pub fn explain_end(&mut self, now: &Now<'_>, tell: &mut dyn FnMut(&str, &[Entry])) -> Vec<Entry> {
        self.trace(Vec::new(), true, now, tell)
    }

    fn trace(
        &mut self,
        mut entries: Vec<Entry>,
        ends: bool,
        now: &Now<'_>,
        tell: &mut dyn FnMut(&str, &[Entry]),
    ) -> Vec<Entry> {
        for (name, stage) in &mut self.stages {
            let (has_input, mut after) = (!entries.is_empty(), Vec::new());
            for entry in entries {
                stage.process(entry, now, &mut |entry| after.push(entry));
            }
            if ends {
                stage.release(true, now, &mut |entry| after.push(entry));
            }
            if has_input || !after.is_empty() {
                tell(name, &after);
            }
            entries = after;
        }
        entries.into_iter().map(|entry| finish(&mut self.repeats, entry)).collect()
    }
}

fn feed(stages: &mut [(String, Box<dyn Stage>)], entry: Entry, now: &Now<'_>, out: &mut dyn FnMut(Entry)) {
    match stages.split_first_mut() {
        Some(((_, stage), rest)) => stage.process(entry, now, &mut |entry| feed(rest, entry, now, out)),
        None => out(entry),
    }
}

fn read_stage(item: &Node, remarks: &Remarks) -> Result<(String, Box<dyn Stage>), Problem> {
    let Content::Map(pairs) = &item.content else {
        let found = item.text().unwrap_or("a list");
        return Err(Problem::new(
            item.line,
            format!(
                "invalid stage `{found}`; a stage name must be followed by a colon, as in `docker: {{}}`"
            ),
        ));
    };
    let [(line, name, config)] = pairs.as_slice() else {
        return Err(Problem::new(
            item.line,
            "each stage must be a separate list item; put `- ` before its name",
        ));
    };
    // The keys of these stages are user-defined names.
    let named: Option<Box<dyn Stage>> = match name.as_str() {
        "labels" => Some(boxed(label::FromValues::read(config, false, remarks)?)),
        "structured_metadata" | "non_indexed_labels" => {
            Some(boxed(label::FromValues::read(config, true, remarks)?))
        }
        "static_labels" => Some(boxed(label::Fixed::read(config, remarks)?)),
        "labeldrop" => Some(boxed(label::Select::read(config, false)?)),
        "labelallow" => Some(boxed(label::Select::read(config, true)?)),
        "metrics" => Some(boxed(metric::Count::read(config, remarks)?)),
        _ => None,
    };
    if let Some(stage) = named {
        return Ok((name.clone(), stage));
    }
    let section = Section::new(name.as_str(), config, remarks)?;
    let stage: Result<Box<dyn Stage>, Problem> = match name.as_str() {
        "json" => json::Json::read(&section).map(boxed),
        "logfmt" => extract::Logfmt::read(&section).map(boxed),
        "regex" => extract::Regex::read(&section).map(boxed),
        "eventlogmessage" => extract::EventLogMessage::read(&section).map(boxed),
        "replace" => text::Replace::read(&section).map(boxed),
        "mask" => mask::Mask::read(&section).map(boxed),
        "template" => text::Template::read(&section).map(boxed),
        "output" => text::Output::read(&section).map(boxed),
        "decolorize" => Ok(boxed(text::Decolorize)),
        "timestamp" => time::Timestamp::read(&section).map(boxed),
        "tenant" => label::Tenant::read(&section).map(boxed),
        "match" => filter::Match::read(&section).map(boxed),
        "drop" => filter::Drop::read(&section).map(boxed),
        "limit" => filter::Limit::read(&section).map(boxed),
        "sampling" => filter::Sampling::read(&section).map(boxed),
        "multiline" => join::Multiline::read(&section).map(boxed),
        "log_format" => log_format::LogFormat::read(&section).map(boxed),
        "pack" => join::Pack::read(&section).map(boxed),
        "docker" => Ok(boxed(container::Docker::new())),
        "cri" => container::Cri::read(&section).map(boxed),
        _ => Err(Problem::new(*line, format!("unknown stage `{name}`"))),
    };
    let stage = stage?;
    // A misspelled setting of `mask` would let the values through.
    section.end(if name == "mask" { Unknown::Matters } else { Unknown::IsRemarked })?;
    Ok((name.clone(), stage))
}

fn boxed<S: Stage + 'static>(stage: S) -> Box<dyn Stage> {
    Box::new(stage)
}
