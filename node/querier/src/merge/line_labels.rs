//! Builds the labels of the lines in a result. Lines with equal labels share them.
//!
//! The maps are never iterated, so their random seeds affect no result.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use foldhash::fast::RandomState;
use grapevine_logql::labels::{Category, Label, LabelSet, comparable_name};
use grapevine_logql::series::SeriesLabels;

use crate::response::result::LineLabels;

/// The maximum number of label sets, and of names, that are remembered.
const CACHED_MAX: usize = 1024;

/// Tells which parsed labels a result has.
#[derive(Debug, Default)]
pub(crate) struct FieldFilter {
    /// See [`QueryContext::fields`](crate::request::context::QueryContext::fields).
    wanted: Option<Arc<BTreeSet<String>>>,
    verdicts: HashMap<String, bool, RandomState>,
}

impl FieldFilter {
    pub(crate) fn new(wanted: Option<Arc<BTreeSet<String>>>) -> Self {
        FieldFilter { wanted, verdicts: HashMap::default() }
    }

    pub(crate) fn keeps(&mut self, name: &str) -> bool {
        let Some(wanted) = &self.wanted else { return true };
        if let Some(is_kept) = self.verdicts.get(name) {
            return *is_kept;
        }

        let is_kept: bool = wanted.contains(&comparable_name(name));
        if self.verdicts.len() < CACHED_MAX {
            self.verdicts.insert(name.to_owned(), is_kept);
        }
        is_kept
    }
}

/// The labels of the lines so far.
#[derive(Debug, Default)]
pub(crate) struct SharedLabels {
    fields: FieldFilter,
    by_hash: HashMap<u128, Arc<LineLabels>, RandomState>,
    /// Those that were built last. The next ones usually have the same stream labels.
    last: Option<Arc<LineLabels>>,
}

impl SharedLabels {
    pub(crate) fn new(fields: FieldFilter) -> Self {
        SharedLabels { fields, ..SharedLabels::default() }
    }

    /// The labels of a line, and their memory unless an earlier line has them too.
    pub(crate) fn of(&mut self, labels: &LabelSet) -> (Arc<LineLabels>, usize) {
        let hash: u128 = labels.hash_with_categories(|name| self.fields.keeps(name));
        if let Some(found) = self.by_hash.get(&hash) {
            return (found.clone(), 0);
        }
        if self.by_hash.len() >= CACHED_MAX {
            self.by_hash.clear();
        }

        let mut kept: Vec<Label<'_>> = Vec::with_capacity(16);
        kept.extend(
            labels.iter().filter(|label| label.category != Category::Parsed || self.fields.keeps(label.name)),
        );

        let last: Option<&LineLabels> = self.last.as_deref();
        let list = |category: Category, last: Option<&SeriesLabels>| {
            let own =
                kept.iter().filter(|label| label.category == category).map(|label| (label.name, label.value));

            last.filter(|last| last.iter().eq(own.clone())).cloned().unwrap_or_else(|| own.collect())
        };
        let made = Arc::new(LineLabels::new([
            list(Category::Stream, last.map(|last| &last.stream)),
            list(Category::Metadata, last.map(|last| &last.metadata)),
            list(Category::Parsed, last.map(|last| &last.parsed)),
        ]));

        self.by_hash.insert(hash, made.clone());
        self.last = Some(made.clone());
        let bytes: usize = made.bytes();
        (made, bytes)
    }
}
