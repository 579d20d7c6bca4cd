//! Changes settings in the text of a configuration file, and keeps its comments and layout.

use anyhow::{Context, Result, ensure};
use grapevine_base::config::{Config, variable_of};
use toml_edit::{DocumentMut, Item, Table, TableLike, Value};

use crate::cli::access::user::document::put;
use crate::cli::server::config_sources::Sources;

/// A configuration with changes that have not been written yet.
#[derive(Debug)]
pub(super) struct Settings {
    sources: Sources,
    /// The names of the changed settings.
    pub(super) changed: Vec<&'static str>,
}

impl Settings {
    pub(super) fn new(sources: Sources) -> Self {
        Settings { sources, changed: Vec::new() }
    }

    pub(super) fn text(&self) -> &str {
        &self.sources.file
    }

    pub(super) fn load(&self) -> Result<Config> {
        let Sources { file, variables, flags } = &self.sources;

        Config::load(file, variables.clone(), flags.clone()).context("invalid configuration")
    }

    /// Sets a value, unless the operator has chosen one.
    pub(super) fn set_default(&mut self, key: &'static str, value: impl Into<Value>) -> Result<()> {
        let document: DocumentMut = self.text().parse()?;
        let in_file: Option<&Item> = key.split('.').try_fold(document.as_item(), |item, name| item.get(name));

        if in_file.is_some() || self.is_overridden(key) { Ok(()) } else { self.set(key, value) }
    }

    fn is_overridden(&self, key: &str) -> bool {
        let variable = variable_of(key);

        self.sources
            .variables
            .iter()
            .chain(&self.sources.flags)
            .any(|(name, _)| name == key || *name == variable)
    }

    /// Fails if the value would have no effect, because a variable or a flag overrides the file.
    pub(super) fn set(&mut self, key: &'static str, value: impl Into<Value>) -> Result<()> {
        let value: Value = value.into();
        let variable = variable_of(key);
        ensure!(
            !self.is_overridden(key),
            "cannot set `{key}` to {value}, because the service overrides it with a flag or with {variable}; remove that \
             from /etc/grapevine/environment or from the files that `systemctl cat grapevine` shows"
        );

        let text = with_setting(self.text(), key, value)?;
        if text != self.text() {
            self.sources.file = text;
            self.changed.push(key);
        }
        Ok(())
    }
}

fn with_setting(text: &str, key: &str, value: Value) -> Result<String> {
    let mut document: DocumentMut = text.parse()?;

    if let Some((section, name)) = key.split_once('.') {
        put(section_mut(&mut document, section)?, name, value);
    } else {
        // A setting takes the place of its commented example, as in the file of the package.
        let uncommented =
            text.replacen(&format!("\n# {key} = "), &format!("\n{key} = "), 1).parse::<DocumentMut>();
        if !document.contains_key(key) {
            document = uncommented.ok().filter(|document| document.contains_key(key)).unwrap_or(document);
        }
        put(document.as_table_mut(), key, value);
    }

    Ok(document.to_string())
}

fn section_mut<'a>(document: &'a mut DocumentMut, name: &str) -> Result<&'a mut dyn TableLike> {
    if !document.contains_key(name) {
        // Comments at the end of the file belong to the previous section.
        let mut section = Table::new();
        section.decor_mut().set_prefix(format!("{}\n", document.trailing().as_str().unwrap_or_default()));
        document.set_trailing("");
        document.insert(name, Item::Table(section));
    }

    document
        .get_mut(name)
        .and_then(Item::as_table_like_mut)
        .with_context(|| format!("`{name}` is not a table"))
}
