//! Label filters that a parser evaluates as soon as it extracts their label, so that it can stop early on a rejected
//! line.
//!
//! Loki does this for filters anywhere in the query, which can change the result: both `| a="" | logfmt` and `| logfmt
//! | label_format a="2" | a="2"` drop a line with `a=1`. Only the first filter on a label is used. Compound filters are
//! not, including several filters after `unwrap`. If lines are grouped by labels, all filters run in their normal
//! position.

use super::entry::is_fields_stage;
use crate::ast::{LabelFilter as Source, Stage};
use crate::compile_error::CompileError;
use crate::labels::{ERROR_DETAILS_LABEL, ERROR_LABEL, LabelSet};
use crate::stage::label_filter::LabelFilter;

/// When label filters are evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Asked<'q> {
    /// As soon as a parser has found their label.
    AtOnce {
        /// The filters after `unwrap`, which are not stages.
        behind: &'q [Source],
    },
    /// At their position in the pipeline.
    InTurn,
}

/// A filter, and the label whose extraction triggers it.
#[derive(Debug)]
pub(crate) struct Gate {
    label: String,
    filter: LabelFilter,
}

impl Gate {
    fn new(label: &str, source: &Source) -> Result<Gate, CompileError> {
        Ok(Gate { label: label.into(), filter: LabelFilter::compile(source)? })
    }

    /// Whether the line still passes, now that it has a label of this name. May set the line's error.
    pub(super) fn passes(&self, name: &str, labels: &mut LabelSet) -> bool {
        self.label != name || self.filter.passes(labels)
    }
}

/// The filters that the stage at index `place` evaluates early.
pub(crate) fn gates(stages: &[&Stage], place: usize, asked: Asked<'_>) -> Result<Vec<Gate>, CompileError> {
    let mut gates: Vec<Gate> = Vec::new();
    if !asks(stages[place]) {
        return Ok(gates);
    }
    if let Asked::AtOnce { behind } = asked {
        let behind = if let [alone] = behind { Some(alone) } else { None };
        for filter in stages.iter().filter_map(filter).chain(behind) {
            let Some(label) = filter.label() else { continue };
            if !gates.iter().any(|gate| gate.label == label) {
                gates.extend(Some(Gate::new(label, filter)?).filter(|gate| !gate.filter.passes_all()));
            }
        }
    }
    // Evaluating the conditions directly after the parser early cannot change the result, unless they test error
    // labels.
    for condition in stages[place + 1..].iter().map_while(filter).flat_map(conditions) {
        let Source::Text(matcher) = condition else { continue };
        let label = matcher.name.as_str();
        let is_asked = gates.iter().any(|gate| gate.label == label);
        if !is_asked && !matches!(label, ERROR_LABEL | ERROR_DETAILS_LABEL) {
            gates.push(Gate::new(label, condition)?);
        }
    }
    Ok(gates)
}

fn filter<'s>(stage: &&'s Stage) -> Option<&'s Source> {
    match stage {
        Stage::LabelFilter(filter) if !is_fields_stage(stage) => Some(filter),
        _ => None,
    }
}

/// Whether a stage is a parser that evaluates filters early. Parsers with explicit extraction expressions do not.
fn asks(stage: &Stage) -> bool {
    match stage {
        Stage::Json(told) | Stage::Logfmt { extractions: told, .. } => told.is_empty(),
        Stage::Pattern(_) | Stage::Regexp(_) | Stage::Unpack => true,
        _ => false,
    }
}

/// Splits a filter into its conjuncts.
fn conditions(filter: &Source) -> Vec<&Source> {
    match filter {
        Source::And(a, b) => [conditions(a), conditions(b)].concat(),
        other => vec![other],
    }
}
