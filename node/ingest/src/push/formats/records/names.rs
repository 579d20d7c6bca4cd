//! The field names of one request. Each is normalized, and its role is looked up, only once.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::options::Options;
use super::roles::{Role, meaning};
use crate::push::batch::{BatchBuilder, Span};
use crate::push::error::PushError;
use crate::push::labeling::metadata::{may_be_data, normal_name};

/// Maximum number of distinct field names in a request, which limits the table to a few MB. A document with further
/// names is stored as a line of JSON.
pub(super) const NAMES_MAX: usize = 8192;

/// A position in the table of names.
pub(super) type NameId = usize;

/// The name of a field.
#[derive(Debug)]
pub(super) struct Name {
    /// The keys from the root of the document, joined with dots.
    path: Arc<[u8]>,
    /// Where the path begins without the prefix of Splunk's envelope.
    start: usize,
    /// The name as structured metadata.
    pub(super) normal: Span,
    /// The name before normalization, if it [may be data](may_be_data).
    pub(super) data: Option<Span>,
    /// Whether normalization changed the name.
    pub(super) is_renamed: bool,
    pub(super) is_envelope: bool,
    pub(super) role: Option<(Role, usize)>,
    /// The name that followed this one most recently. Documents usually have the same fields in the same order, so this
    /// saves most lookups.
    next: NameId,
}

impl Name {
    /// The name as the sender wrote it, after those of its parents.
    pub(super) fn sent(&self) -> &[u8] {
        &self.path[self.start..]
    }
}

/// The table of names.
#[derive(Debug, Default)]
pub(super) struct Names {
    names: Vec<Name>,
    /// Nothing iterates over this map.
    by_path: HashMap<Arc<[u8]>, NameId>,
    previous: NameId,
}

impl Names {
    pub(super) fn get(&self, id: NameId) -> &Name {
        &self.names[id]
    }

    /// The sender's path for each name that normalization has changed.
    pub(super) fn paths(&self, builder: &BatchBuilder) -> BTreeMap<String, String> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        self.names
            .iter()
            .filter(|name| name.is_renamed)
            .map(|name| (text(builder.text(name.normal)), text(name.sent())))
            .collect()
    }

    /// Adds the name of metadata that is not a field of a document.
    pub(super) fn constant(&mut self, name: &str, builder: &mut BatchBuilder) -> Result<NameId, PushError> {
        // No field has this path, because it is not UTF-8.
        let (path, normal) = (Arc::from([0xFF_u8]), builder.add_text(name.as_bytes())?);
        self.names.push(Name {
            path,
            start: 0,
            normal,
            data: None,
            is_renamed: false,
            is_envelope: true,
            role: None,
            next: 0,
        });
        Ok(self.names.len() - 1)
    }

    /// Finds or adds a path. Returns `None` if the table is full and the field has no role.
    pub(super) fn of_path(
        &mut self,
        path: &[u8],
        options: &Options,
        builder: &mut BatchBuilder,
    ) -> Result<Option<NameId>, PushError> {
        let expected = self.names.get(self.previous).map(|previous| previous.next);
        let id = match expected.filter(|id| *self.names[*id].path == *path) {
            Some(id) => id,
            None => {
                let id = match self.by_path.get(path) {
                    Some(id) => Some(*id),
                    None => self.add(path, options, builder)?,
                };
                let Some(id) = id else { return Ok(None) };
                self.names[self.previous].next = id;
                id
            }
        };
        self.previous = id;
        Ok(Some(id))
    }

    #[cold]
    fn add(
        &mut self,
        path: &[u8],
        options: &Options,
        builder: &mut BatchBuilder,
    ) -> Result<Option<NameId>, PushError> {
        let text = String::from_utf8_lossy(path);
        let meaning = meaning(&text, options);
        if self.names.len() >= NAMES_MAX && meaning.role.is_none() {
            return Ok(None);
        }
        let (normal, path, id) = (normal_name(meaning.name), Arc::<[u8]>::from(path), self.names.len());
        self.names.push(Name {
            path: path.clone(),
            start: text.len() - meaning.name.len(),
            normal: builder.add_text(normal.as_bytes())?,
            data: may_be_data(meaning.name).then(|| builder.add_text(meaning.name.as_bytes())).transpose()?,
            is_renamed: normal != meaning.name,
            is_envelope: meaning.is_envelope,
            role: meaning.role,
            next: 0,
        });
        self.by_path.insert(path, id);
        Ok(Some(id))
    }
}
