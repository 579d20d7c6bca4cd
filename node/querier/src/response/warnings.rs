//! The warnings of a query result. Code acts on their kinds and subjects; only people read their texts.

use std::sync::Arc;

/// The maximum number of warnings of one query. Further ones are only counted.
const WARNINGS_MAX: usize = 20;

/// What a warning is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WarningKind {
    /// This site did not respond.
    AbsentSite(Arc<str>),
    /// The result of this site is partial.
    PartialSite(Arc<str>),
    /// Data of the node's own ring is missing.
    MissingData,
}

/// Warnings about data that is missing from a result.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    listed: Vec<(WarningKind, String)>,
    more: usize,
}

impl Warnings {
    /// Adds a warning, unless it is already present.
    pub fn add(&mut self, text: String) {
        let warning = (WarningKind::MissingData, text);
        match self.listed.len() < WARNINGS_MAX {
            _ if self.listed.contains(&warning) => {}
            true => self.listed.push(warning),
            false => self.more += 1,
        }
    }

    /// Adds warnings regardless of the limit. The caller bounds their number.
    pub(crate) fn add_all(&mut self, warnings: impl IntoIterator<Item = (WarningKind, String)>) {
        self.listed.extend(warnings);
    }

    pub(crate) fn remove(&mut self, text: &str) {
        self.listed.retain(|(_, other)| other != text);
    }

    /// The kinds, in the order of [`Self::into_texts`].
    pub(crate) fn kinds(&self) -> Vec<WarningKind> {
        self.listed
            .iter()
            .map(|(kind, _)| kind.clone())
            .chain((self.more > 0).then_some(WarningKind::MissingData))
            .collect()
    }

    /// Returns the warnings as they appear in the response.
    pub fn into_texts(self) -> Vec<String> {
        let more = (self.more > 0).then(|| format!("{} more warnings are not shown", self.more));
        self.listed.into_iter().map(|(_, text)| text).chain(more).collect()
    }
}
