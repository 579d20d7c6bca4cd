//! Stages that set or remove labels: `labels`, `structured_metadata`, `static_labels`, `labeldrop`, `labelallow` and
//! `tenant`.

use std::sync::Arc;

use super::stage::{Change, Now};
use crate::entry::Entry;
use crate::labels::{Labels, TENANT, is_name, to_name};
use crate::yaml::{Content, Node, Problem, Remarks, Section};

/// The names and values of a stage. As in Promtail, there may be none.
fn pairs(config: &Node, remarks: &Remarks) -> Result<Labels, Problem> {
    if !matches!(config.content, Content::Map(_) | Content::Null) {
        return Err(Problem::new(config.line, "this stage needs a map of labels: `name:` or `name: value`"));
    }
    let labels = config.labels()?;
    if labels.is_empty() {
        remarks.add(config.line, "this stage lists no labels and has no effect");
    }
    Ok(labels)
}

fn checked(config: &Node, remarks: &Remarks) -> Result<Labels, Problem> {
    let labels = pairs(config, remarks)?;
    match labels.keys().find(|name| !is_name(name)) {
        Some(name) => Err(Problem::new(config.line, format!("invalid label name `{name}`"))),
        None => Ok(labels),
    }
}

/// Sets a label with copy-on-write, so other lines that share the label set are unaffected.
pub(super) fn set(labels: &mut Arc<Labels>, name: &str, value: &str) {
    if labels.get(name).is_none_or(|known| known != value) {
        Arc::make_mut(labels).insert(name.to_owned(), value.to_owned());
    }
}

/// The `labels` and `structured_metadata` stages, which take their values from extracted values.
#[derive(Debug)]
pub(super) struct FromValues {
    /// Each name and the extracted value that it is taken from.
    pairs: Vec<(String, String)>,
    makes_metadata: bool,
}

impl FromValues {
    pub(super) fn read(
        config: &Node,
        makes_metadata: bool,
        remarks: &Remarks,
    ) -> Result<FromValues, Problem> {
        let named = |(name, of): (String, String)| {
            let of = if of.is_empty() { name.clone() } else { of };
            (name, of)
        };
        Ok(FromValues { pairs: checked(config, remarks)?.into_iter().map(named).collect(), makes_metadata })
    }

    /// Metadata can also be taken from labels, which are then removed.
    fn make_metadata(&self, entry: &mut Entry) {
        let mut made: Vec<(&String, String)> = Vec::new();
        for (name, source) in &self.pairs {
            let value = entry.extracted.text(source).or_else(|| entry.labels.get(source).map(String::as_str));
            if let Some(value) = value.map(str::to_owned) {
                entry.metadata.push((name.clone(), value.clone()));
                made.push((source, value));
            }
        }
        for (source, value) in made {
            if entry.labels.get(source) == Some(&value) {
                Arc::make_mut(&mut entry.labels).remove(source);
            }
        }
    }
}

impl Change for FromValues {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        if self.makes_metadata {
            return self.make_metadata(entry);
        }
        for (name, source) in &self.pairs {
            if let Some(value) = entry.extracted.text(source) {
                set(&mut entry.labels, name, value);
            }
        }
    }
}

/// The `static_labels` stage: sets constant labels.
#[derive(Debug)]
pub(super) struct Fixed {
    labels: Labels,
}

impl Fixed {
    pub(super) fn read(config: &Node, remarks: &Remarks) -> Result<Fixed, Problem> {
        let mut labels = Labels::new();
        // Promtail accepts any name here, but stores reject the stream.
        for (name, value) in pairs(config, remarks)?.into_iter().filter(|(_, value)| !value.is_empty()) {
            let valid = to_name(&name);
            if valid != name {
                remarks.add(config.line, format!("invalid label name `{name}`; using `{valid}` instead"));
            }
            labels.insert(valid, value);
        }
        Ok(Fixed { labels })
    }
}

impl Change for Fixed {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        self.labels.iter().for_each(|(name, value)| set(&mut entry.labels, name, value));
    }
}

/// `labeldrop` and `labelallow`: by name.
#[derive(Debug)]
pub(super) struct Select {
    names: Vec<String>,
    keeps: bool,
}

impl Select {
    pub(super) fn read(config: &Node, keeps: bool) -> Result<Select, Problem> {
        let names: Vec<String> =
            config.items().iter().filter_map(|name| name.text().map(str::to_owned)).collect();
        if names.is_empty() {
            return Err(Problem::new(config.line, "this stage needs a list of labels: `- name`"));
        }
        Ok(Select { names, keeps })
    }
}

impl Change for Select {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        let stays = |name: &String| self.names.contains(name) == self.keeps;
        if !entry.labels.keys().all(stays) {
            Arc::make_mut(&mut entry.labels).retain(|name, _| stays(name));
        }
    }
}

/// The `tenant` stage: sets a line's tenant.
#[derive(Debug)]
pub(super) enum Tenant {
    Label(String),
    Value(String),
    Fixed(String),
}

impl Tenant {
    pub(super) fn read(section: &Section<'_>) -> Result<Tenant, Problem> {
        let given = |name| section.text(name).map(|text| text.filter(|text| !text.is_empty()));
        match (given("label")?, given("source")?, given("value")?) {
            (Some(label), None, None) => Ok(Tenant::Label(label)),
            (None, Some(source), None) => Ok(Tenant::Value(source)),
            (None, None, Some(value)) => Ok(Tenant::Fixed(value)),
            _ => {
                Err(Problem::new(section.line, "`tenant` needs exactly one of `label`, `source` and `value`"))
            }
        }
    }
}

impl Change for Tenant {
    fn change(&mut self, entry: &mut Entry, _: &Now<'_>) {
        let tenant = match self {
            Tenant::Label(name) => entry.labels.get(name).map(String::as_str),
            Tenant::Value(name) => entry.extracted.text(name),
            Tenant::Fixed(tenant) => Some(tenant.as_str()),
        };
        if let Some(tenant) = tenant.filter(|tenant| !tenant.is_empty()).map(str::to_owned) {
            set(&mut entry.labels, TENANT, &tenant);
        }
    }
}
