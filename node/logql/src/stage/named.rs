//! `json` and `logfmt` with expressions, and how columns store and replay their output.

use super::extract::{Extract, Needs};
use super::fields::{FieldParser, FieldScratch, Fields};
use super::json::JsonScratch;
use super::json_path::JsonPaths;
use super::logfmt::{Logfmt, LogfmtScratch};
use crate::ast::{Extraction, Stage};
use crate::compile_error::CompileError;
use crate::labels::{DUPLICATE_SUFFIX, LabelSet, LineError};

/// The values of the column of errors. `json` sets no label for an empty line, or for one that does not start like JSON.
const EMPTY: &str = "empty";
const REJECTED: &str = "rejected";
const FAILED: &str = "failed";

#[derive(Debug)]
enum Syntax {
    Json(JsonPaths),
    Logfmt(Logfmt),
}

/// A compiled parser with expressions.
#[derive(Debug)]
pub(crate) struct NamedParser {
    /// `None` if columns do not support the stage.
    pub(crate) id: Option<FieldParser>,
    pub(crate) labels: Vec<String>,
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
        Ok(NamedParser { id: FieldParser::of(stage), labels, syntax })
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
            None => (line.is_empty() && matches!(self.syntax, Syntax::Json(_))).then_some(EMPTY),
            Some(_) => Some(if probe.error_details().is_empty() { REJECTED } else { FAILED }),
        }
    }

    /// Does what [`Self::apply`] would do with the line that `fields` were read from, except that an error has no details.
    pub(super) fn replay(&self, fields: &Fields<'_>, extract: &mut Extract<'_>) {
        let is_json = matches!(self.syntax, Syntax::Json(_));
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
