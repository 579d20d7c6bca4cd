//! The label filters that extend LogQL. They have reserved names, and test the stored entry instead of a label.

use crate::any_value::{self, ANY_LABEL};
use crate::ast::Stage;
use crate::formats::{self, FORMATS_LABEL};
use crate::search::{self, SEARCH_LABEL};
use crate::stage::entry::FIELDS_LABEL;

/// Whether a label name is reserved for such a filter.
pub(crate) fn is_name(name: &str) -> bool {
    [ANY_LABEL, SEARCH_LABEL, FIELDS_LABEL, FORMATS_LABEL].contains(&name)
}

/// Whether a stage is such a filter.
pub(crate) fn is_stage(stage: &Stage) -> bool {
    any_value::value_of(stage).is_some()
        || search::text_of(stage).is_some()
        || search::is_fields_stage(stage)
        || formats::is_stage(stage)
}
