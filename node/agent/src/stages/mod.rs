//! Pipeline stages: what happens to a line between its source and the store.
//!
//! A [`Pipeline`] is built from the `pipeline_stages` of a job and given lines one after another. It never waits and asks no
//! clock: the time comes with each call, and a stage that holds lines back (of several lines in one, or above a rate) says
//! until when.

mod extract;
mod filter;
mod join;
mod label;
mod metric;
mod stage;
mod text;
mod time;

pub use self::extract::push_text;
pub use self::stage::Now;
use self::stage::Stage;
use crate::entry::Entry;
use crate::yaml::{Content, Node, Problem, Remarks, Section, Unknown};

/// Stages one after another.
#[derive(Debug, Default)]
pub struct Pipeline {
    stages: Vec<(String, Box<dyn Stage>)>,
}

impl Pipeline {
    /// Builds a pipeline of a list of stages; nothing is an empty one.
    ///
    /// # Errors
    /// A stage that Promtail would refuse too.
    pub fn read(list: Option<&Node>, remarks: &Remarks) -> Result<Pipeline, Problem> {
        let items = match list.map(|list| &list.content) {
            None | Some(Content::Null) => &[][..],
            Some(Content::List(items)) => items,
            Some(_) => {
                let line = list.map_or(0, |list| list.line);
                return Err(Problem::new(line, "`pipeline_stages` is a list: write `- ` before each stage"));
            }
        };
        let stages = items.iter().map(|item| read_stage(item, remarks)).collect::<Result<_, _>>()?;
        Ok(Pipeline { stages })
    }

    /// Holds lines to a rate before all stages: so many a second, and so many at once.
    pub fn hold_to(&mut self, rate: f64, burst: f64, drops: bool) {
        self.stages.insert(0, ("limit".to_owned(), boxed(filter::Limit::new(rate, burst, drops))));
    }

    /// Whether lines pass as they are.
    pub fn is_empty(&self) -> bool {
        self.stages.is_empty()
    }

    /// Takes a line and gives what comes out: one, none or several.
    pub fn process(&mut self, mut entry: Entry, now: &Now<'_>, out: &mut dyn FnMut(Entry)) {
        entry.extracted.take_labels(&entry.labels);
        feed(&mut self.stages, entry, now, out);
    }

    /// Gives what stages have held long enough, or with `all` whatever they hold.
    pub fn release(&mut self, all: bool, now: &Now<'_>, out: &mut dyn FnMut(Entry)) {
        for at in 0..self.stages.len() {
            let (stage, rest) = self.stages[at..].split_first_mut().expect("`at` is a stage");
            stage.1.release(all, now, &mut |entry| feed(rest, entry, now, out));
        }
    }

    /// When something will have been held long enough, ns since the Unix epoch.
    pub fn due(&self) -> Option<i64> {
        self.stages.iter().filter_map(|(_, stage)| stage.due()).min()
    }

    /// Takes a line and tells after each stage what has become of it; for who wonders about a configuration.
    pub fn explain(
        &mut self,
        mut entry: Entry,
        now: &Now<'_>,
        tell: &mut dyn FnMut(&str, &[Entry]),
    ) -> Vec<Entry> {
        entry.extracted.take_labels(&entry.labels);
        let mut entries = vec![entry];
        for (name, stage) in &mut self.stages {
            let mut after = Vec::new();
            for entry in entries {
                stage.process(entry, now, &mut |entry| after.push(entry));
            }
            stage.release(true, now, &mut |entry| after.push(entry));
            tell(name, &after);
            entries = after;
        }
        entries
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
            format!("`{found}` is no stage; a stage ends with a colon: `docker: {{}}`"),
        ));
    };
    let [(line, name, config)] = pairs.as_slice() else {
        return Err(Problem::new(item.line, "each stage is an item of its own: write `- ` before its name"));
    };
    // Those whose names are the user's own.
    let named: Option<Box<dyn Stage>> = match name.as_str() {
        "labels" => Some(boxed(label::FromValues::read(config, false)?)),
        "structured_metadata" | "non_indexed_labels" => Some(boxed(label::FromValues::read(config, true)?)),
        "static_labels" => Some(boxed(label::Fixed::read(config)?)),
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
        "json" => extract::Json::read(&section).map(boxed),
        "logfmt" => extract::Logfmt::read(&section).map(boxed),
        "regex" => extract::Regex::read(&section).map(boxed),
        "eventlogmessage" => extract::EventLogMessage::read(&section).map(boxed),
        "replace" => text::Replace::read(&section).map(boxed),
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
        "pack" => join::Pack::read(&section).map(boxed),
        "docker" => Ok(boxed(join::docker())),
        "cri" => join::Cri::read(&section).map(boxed),
        _ => Err(Problem::new(*line, format!("`{name}` is no stage that the agent has"))),
    };
    let stage = stage?;
    section.end(Unknown::IsRemarked)?;
    Ok((name.clone(), stage))
}

fn boxed<S: Stage + 'static>(stage: S) -> Box<dyn Stage> {
    Box::new(stage)
}
