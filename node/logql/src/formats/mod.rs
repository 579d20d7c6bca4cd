//! Log formats: definitions that give the lines of a program their fields, their level and their time.
//!
//! A format is recognized from the text of a line alone, so a block's columns do not depend on its stream.
//!
//! ```text
//! definition   the TOML file, as it is written
//! pattern      expands placeholders into a regular expression
//! backtrack    finds the captures of a match
//! derived      values that are computed from other fields
//! format       a compiled definition
//! matcher      finds the first of many patterns that matches
//! set          the built-in formats and those of a tenant
//! event        applies a set to a line
//! samples      checks the samples of a definition
//! ```

mod backtrack;
mod built_in;
mod definition;
mod derived;
mod event;
mod format;
mod matcher;
mod pattern;
#[cfg(test)]
mod reference;
mod samples;
mod set;
#[cfg(test)]
mod tests;

pub use self::built_in::built_in;
pub use self::definition::FormatError;
pub use self::derived::is_generated;
pub(crate) use self::derived::may_be_generated;
pub use self::event::Event;
pub use self::format::Format;
pub(crate) use self::set::FORMATS_LABEL;
pub use self::set::{Formats, is_stage};
use crate::ast::Stage;
use crate::search;

/// Whether formats can affect the result of a pipeline.
pub fn are_used_by(stages: &[Stage]) -> bool {
    stages.iter().any(|stage| search::text_of(stage).is_some() || search::is_fields_stage(stage))
}
