//! The label filters that extend LogQL. They have reserved names, and test the stored entry instead of a label.

use crate::any_value::{self, ANY_LABEL};
use crate::ast::Stage;
use crate::search::{self, SEARCH_LABEL};
use crate::stage::entry::FIELDS_LABEL;

/// Whether a label name is reserved for such a filter.
pub(crate) fn is_name(name: &str) -> bool {
    name == ANY_LABEL || name == SEARCH_LABEL || name == FIELDS_LABEL
}

/// Whether a stage is such a filter.
pub(crate) fn is_stage(stage: &Stage) -> bool {
    any_value::value_of(stage).is_some() || search::text_of(stage).is_some() || search::is_fields_stage(stage)
}
