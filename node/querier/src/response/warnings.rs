//! The warnings of a query result.

/// The maximum number of warnings of one query. Further ones are only counted.
const WARNINGS_MAX: usize = 20;

/// Warnings about data that is missing from a result.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    listed: Vec<String>,
    more: usize,
}

impl Warnings {
    /// Adds a warning, unless it is already present.
    pub fn add(&mut self, text: String) {
        match self.listed.len() < WARNINGS_MAX {
            _ if self.listed.contains(&text) => {}
            true => self.listed.push(text),
            false => self.more += 1,
        }
    }

    /// Adds warnings regardless of the limit. The caller bounds their number.
    pub(crate) fn add_all(&mut self, warnings: impl IntoIterator<Item = String>) {
        self.listed.extend(warnings);
    }

    pub(crate) fn remove(&mut self, text: &str) {
        self.listed.retain(|other| other != text);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.more == 0
    }

    /// Returns the warnings as they appear in the response.
    pub fn into_texts(self) -> Vec<String> {
        let more = (self.more > 0).then(|| format!("{} more warnings are not shown", self.more));
        self.listed.into_iter().chain(more).collect()
    }
}
