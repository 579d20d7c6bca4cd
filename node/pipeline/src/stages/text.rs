//! Stages that write text: `replace`, `template`, `output`, `decolorize`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use grapevine_logql::lines;
use grapevine_logql::re2::{Re2, lossy};
use grapevine_logql::template::{Context, Template as Text};

use super::extract::{expression, groups};
use super::stage::{Change, Now, missing, source};
use crate::entry::{Entry, Extracted, Value};
use crate::limits::LINE_BYTES_MAX;
use crate::loss::{Effect, Loss};
use crate::yaml::{Problem, Section};

const TEMPLATE_FAILED: Loss = Loss {
    effect: Effect::Altered,
    reason: "template_failed",
    message: "failed to render the template of a stage; the line skipped that stage",
};

/// The new text, and the replacement of each captured text.
type Replaced = (String, BTreeMap<String, String>);

/// What a template may read.
struct Scope<'s> {
    extracted: &'s Extracted,
    /// `.Value`
    value: Option<&'s str>,
    /// `.Entry`; none where there is no such name.
    entry: Option<&'s str>,
    now: i64,
}

impl Context for Scope<'_> {
    fn label(&self, name: &str) -> Option<&str> {
        match name {
            "Entry" if self.entry.is_some() => self.entry,
            "Value" if self.value.is_some() => self.value,
            name => self.extracted.text(name),
        }
    }

    fn labels(&self) -> Vec<(&str, &str)> {
        let mut all = self.extracted.texts();
        all.retain(|(name, _)| !matches!(*name, "Entry" | "Value"));
        all.extend(self.entry.map(|entry| ("Entry", entry)));
        all.extend(self.value.map(|value| ("Value", value)));
        all.sort_unstable();
        all
    }

    fn line(&self) -> &[u8] {
        self.entry.unwrap_or_default().as_bytes()
    }

    fn timestamp(&self) -> i64 {
        self.now
    }

    fn now(&self) -> i64 {
        self.now
    }

    fn environment(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn is_sparse(&self) -> bool {
        // `replace` gives its template a map of texts, in which a missing name is an empty one.
        self.entry.is_some()
    }
}

/// The `template` stage: computes a value from other values.
#[derive(Debug)]
pub(super) struct Template {
    source: Arc<str>,
    template: Text,
}

fn template(section: &Section<'_>, text: &str) -> Result<Text, Problem> {
    Text::parse_for_agents(text).map_err(|error| Problem::new(section.line, error.to_string()))
}

impl Template {
    pub(super) fn read(section: &Section<'_>) -> Result<Template, Problem> {
        let source = section.text("source")?.filter(|source| !source.is_empty());
        let source =
            source.ok_or_else(|| missing(section, "a `source`, the name of the extracted value to set"))?;
        let text = section.text("template")?.unwrap_or_default();
        Ok(Template { source: source.into(), template: template(section, &text)? })
    }
}

impl Change for Template {
    fn change(&mut self, entry: &mut Entry, now: &Now<'_>) {
        let line = lossy(&entry.line);
        let value = entry.extracted.text(&self.source);
        let scope = Scope { extracted: &entry.extracted, value, entry: Some(&line), now: now.time };
        let mut out = Vec::new();
        if let Err(error) = self.template.render(&scope, &mut out) {
            return now.report(&TEMPLATE_FAILED, entry, &error);
        }
        if out.is_empty() {
            entry.extracted.remove(&self.source);
        } else {
            entry.extracted.set(&self.source, Value::Text(String::from_utf8_lossy(&out).into_owned()));
        }
    }
}

/// The `replace` stage: replaces the capture groups of a regular expression.
#[derive(Debug)]
pub(super) struct Replace {
    regex: Re2,
    groups: Vec<(usize, Arc<str>)>,
    source: Option<Arc<str>>,
    template: Text,
}

impl Replace {
    pub(super) fn read(section: &Section<'_>) -> Result<Replace, Problem> {
        let regex = expression(section)?;
        let text = section.text("replace")?.unwrap_or_default();
        let source = source(section)?.map(Arc::from);
        Ok(Replace { groups: groups(&regex), regex, source, template: template(section, &text)? })
    }

    /// Returns the text with each group replaced, and the replacement of each captured text. Returns `None` if nothing
    /// matches.
    fn replaced(&self, text: &str, extracted: &Extracted, now: i64) -> Result<Option<Replaced>, String> {
        let (mut out, mut end, mut became) = (String::new(), 0, BTreeMap::new());
        let (mut matches, mut added) = (false, 0);
        for captures in self.regex.regex().captures_iter(text.as_bytes()) {
            matches = true;
            for group in captures.iter().skip(1).flatten() {
                let Some(before) = text.get(group.range()) else { continue };
                let scope = Scope { extracted, value: Some(before), entry: None, now };
                let mut new = Vec::new();
                self.template.render(&scope, &mut new).map_err(|error| error.to_string())?;
                added += new.len().saturating_sub(before.len());
                if added > LINE_BYTES_MAX {
                    return Err(format!("the replacements add more than {LINE_BYTES_MAX} bytes"));
                }
                let new = String::from_utf8_lossy(&new).into_owned();
                // Skip a group that is nested in one that was already replaced.
                if let Some(between) = text.get(end..group.start()) {
                    out.push_str(between);
                    out.push_str(&new);
                    end = group.end();
                }
                became.insert(before.to_owned(), new);
            }
        }
        out.push_str(&text[end..]);
        Ok(matches.then_some((out, became)))
    }
}

impl Change for Replace {
    fn change(&mut self, entry: &mut Entry, now: &Now<'_>) {
        let text = match &self.source {
            Some(name) => entry.extracted.text(name).map(str::to_owned),
            None => Some(lossy(&entry.line).into_owned()),
        };
        let Some(text) = text else { return };
        let (new, became) = match self.replaced(&text, &entry.extracted, now.time) {
            Ok(Some(replaced)) => replaced,
            Ok(None) => return,
            Err(error) => return now.report(&TEMPLATE_FAILED, entry, &error),
        };
        if let Some(first) = self.regex.regex().captures(text.as_bytes()) {
            for (at, name) in &self.groups {
                let group = first.get(*at).map_or("", |group| text.get(group.range()).unwrap_or_default());
                if let Some(value) = became.get(group) {
                    entry.extracted.set(name, Value::Text(value.clone()));
                }
            }
        }
        match &self.source {
            Some(name) => entry.extracted.set(name, Value::Text(new)),
            None => entry.line = Bytes::from(new),
        }
    }
}

/// The `output` stage: replaces the line with an extracted value.
#[derive(Debug)]
pub(super) struct Output {
    source: String,
}

impl Output {
    pub(super) fn read(section: &Section<'_>) -> Result<Output, Problem> {
        let source = section.text("source")?.filter(|source| !source.is_empty());
        Ok(Output {
            source: source.ok_or_else(|| missing(section, "a `source`, the name of an extracted value"))?,
        })
    }

    /// Creates the stage for use inside another stage.
    pub(super) fn of(source: &str) -> Output {
        Output { source: source.to_owned() }
    }
}

impl Change for Output {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        if let Some(text) = entry.extracted.text(&self.source) {
            entry.line = Bytes::copy_from_slice(text.as_bytes());
        }
    }
}

/// `decolorize`: the line without terminal control sequences.
#[derive(Debug)]
pub(super) struct Decolorize;

impl Change for Decolorize {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        if let Some(plain) = lines::decolorized(&entry.line) {
            entry.line = Bytes::from(plain);
        }
    }
}
