//! `json` and `logfmt` with expressions, and how columns store and replay their output.

use std::collections::BTreeSet;

use super::extract::{Extract, Needs};
use super::fields::{FieldParser, FieldScratch, Fields};
use super::json::JsonScratch;
use super::json_path::JsonPaths;
use super::logfmt::{Logfmt, LogfmtScratch};
use super::path::{Segment, field, json_path};
use super::text::push_name;
use crate::ast::{Extraction, Stage};
use crate::compile_error::CompileError;
use crate::labels::{DUPLICATE_SUFFIX, LabelSet, LineError};

/// The values of the column of errors. `json` sets no label for an empty line, or for one that does not start like JSON.
const EMPTY: &str = "empty";
pub(crate) const REJECTED: &str = "rejected";
const FAILED: &str = "failed";

#[derive(Debug)]
enum Syntax {
    Json(JsonPaths),
    Logfmt(Logfmt),
}

/// The keys that lead to a value, and the name that `json` gives it.
#[derive(Debug, Default)]
pub(crate) struct KeyPath {
    pub(crate) name: String,
    /// Separated by quotation marks.
    pub(crate) keys: String,
}

impl KeyPath {
    /// Returns `None` for a key that would make the path ambiguous.
    pub(crate) fn join(&self, key: &str) -> Option<Self> {
        let prefix = |outer: &str, separator: &str| {
            if self.keys.is_empty() { String::new() } else { [outer, separator].concat() }
        };
        let mut name = prefix(&self.name, "_");
        push_name(&mut name, key.as_bytes());

        (!key.is_empty() && !key.contains('"'))
            .then(|| KeyPath { name, keys: prefix(&self.keys, "\"") + key })
    }

    fn of(extraction: &Extraction, syntax: &Syntax) -> Option<Self> {
        if let Syntax::Logfmt(_) = syntax {
            return field(&extraction.expression).ok().map(|name| KeyPath { keys: name.clone(), name });
        }

        json_path(&extraction.expression).ok()?.iter().try_fold(KeyPath::default(), |path, segment| {
            match segment {
                Segment::Key(key) => path.join(key),
                Segment::Index(_) => None,
            }
        })
    }
}

/// A compiled parser with expressions.
#[derive(Debug)]
pub(crate) struct NamedParser {
    /// `None` if columns do not support the stage.
    pub(crate) id: Option<FieldParser>,
    pub(crate) labels: Vec<String>,
    /// The path of each label, unless one has an index or two are equal.
    paths: Option<Vec<KeyPath>>,
    syntax: Syntax,
}

impl NamedParser {
    pub(super) fn compile(stage: &Stage, extractions: &[Extraction]) -> Result<Self, CompileError> {
        let syntax = match stage {
            Stage::Logfmt { strict, keep_empty, .. } => {
                Syntax::Logfmt(Logfmt::compile(*strict, *keep_empty, extractions)?)
            }
            _ => Syntax::Json(JsonPaths::compile(extractions)?),
        };
        let labels = extractions.iter().map(|extraction| extraction.label.clone()).collect();
        let paths: Option<Vec<KeyPath>> =
            extractions.iter().map(|extraction| KeyPath::of(extraction, &syntax)).collect();
        let paths = paths
            .filter(|paths| BTreeSet::from_iter(paths.iter().map(|path| &path.keys)).len() == paths.len());

        Ok(NamedParser { id: FieldParser::of(stage), labels, paths, syntax })
    }

    pub(crate) fn is_json(&self) -> bool {
        matches!(self.syntax, Syntax::Json(_))
    }

    /// Whether shared columns can have its values.
    pub(crate) fn has_plain_paths(&self) -> bool {
        self.paths.is_some()
    }

    pub(crate) fn path_of(&self, label: &str) -> Option<&KeyPath> {
        self.paths.as_ref()?.get(self.labels.iter().position(|other| other == label)?)
    }

    pub(super) fn apply(
        &self,
        line: &[u8],
        extract: &mut Extract<'_>,
        json: &mut JsonScratch,
        logfmt: &mut LogfmtScratch,
    ) -> bool {
        match &self.syntax {
            Syntax::Json(paths) => paths.apply(line, extract, json),
            Syntax::Logfmt(keys) => return keys.apply(line, extract, logfmt),
        }
        true
    }

    /// A label set for [`Self::read`]. It already has every label, so only the values that a line has get the suffix.
    pub(crate) fn probe(&self) -> LabelSet {
        LabelSet::new(&self.labels.iter().map(|label| (label.as_str(), "")).collect::<Vec<_>>())
    }

    /// Visits the labels for which a line has a value, and returns the value for the column of errors.
    pub(crate) fn read(
        &self,
        line: &[u8],
        probe: &mut LabelSet,
        scratch: &mut FieldScratch,
        mut visit: impl FnMut(&str, &str),
    ) -> Option<&'static str> {
        probe.reset();
        self.apply(
            line,
            &mut Extract { labels: probe, needs: &Needs::All, gates: &[] },
            &mut scratch.json,
            &mut scratch.logfmt,
        );
        for label in probe.visible() {
            label.name.strip_suffix(DUPLICATE_SUFFIX).into_iter().for_each(|name| visit(name, label.value));
        }
        match probe.error() {
            None => (line.is_empty() && self.is_json()).then_some(EMPTY),
            Some(_) => Some(if probe.error_details().is_empty() { REJECTED } else { FAILED }),
        }
    }

    /// Does what [`Self::apply`] would do with the line that `fields` were read from, except that an error has no details.
    pub(super) fn replay(&self, fields: &Fields<'_>, extract: &mut Extract<'_>) {
        let is_json = self.is_json();
        let status =
            fields.failed.iter().find(|(parser, _)| Some(*parser) == self.id).map(|(_, status)| *status);
        if matches!(status, Some(REJECTED | FAILED)) {
            extract.labels.mark_error(if is_json { LineError::Json } else { LineError::Logfmt });
        }
        for label in self.labels.iter().filter(|_| !matches!(status, Some(EMPTY | REJECTED))) {
            let found =
                fields.values.iter().find(|(parser, name, _)| Some(*parser) == self.id && name == label);
            let is_taken =
                if is_json { extract.labels.get(label).is_some() } else { extract.labels.collides(label) };
            if let Some((.., value)) = found {
                extract.set_or_rename(label, |out| out.push_str(value));
            } else if !is_taken {
                extract.labels.set_parsed(label, "");
            }
        }
    }
}
