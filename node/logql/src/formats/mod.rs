//! Log formats: definitions that give the lines of a program their fields, their level and their time.
//!
//! A format is recognized from a line and its metadata. Where labels matter too, they are part of the names of the columns.
//!
//! ```text
//! definition   the TOML file, as it is written
//! pattern      expands placeholders into a regular expression
//! grok         the types of Grok, and a matcher with its meaning
//! program      compiles a pattern for `backtrack`
//! backtrack    finds the captures of a match
//! derived      values that are computed from other fields
//! summary      the templates for the short form of a line
//! format       a compiled definition
//! matcher      finds the first of many patterns that matches
//! signature    the start of a pattern that identifies its message
//! near_match   reads a text that differs from a pattern in one detail
//! text_index   finds the built-in message of a text
//! set          the built-in formats and those of a tenant
//! document     looks up the values of a JSON document
//! transport    what relays and collectors do to a message
//! ordinary     recognizes JSON that needs no unwrapping
//! requests     finds the request of an access log inside a line
//! event        unwraps a line, and applies a set to it
//! client_errors  the errors that a stranger can cause
//! samples      checks the samples of a definition
//! ```

mod backtrack;
mod built_in;
pub mod client_errors;
mod definition;
mod derived;
mod document;
#[cfg(test)]
mod envelope_tests;
mod event;
mod format;
mod grok;
#[cfg(test)]
mod login_tests;
mod matcher;
#[cfg(test)]
mod mutation_tests;
mod near_match;
mod ordinary;
mod pattern;
mod program;
#[cfg(test)]
mod reference;
pub(crate) mod requests;
mod samples;
mod scratch_pool;
mod set;
mod signature;
pub(crate) mod summary;
#[cfg(test)]
mod tests;
mod text_index;
pub(crate) mod transport;
#[cfg(test)]
mod visitor_tests;

pub use self::built_in::built_in;
pub use self::definition::FormatError;
pub(crate) use self::derived::FORMAT_FIELD;
pub use self::derived::is_generated;
pub(crate) use self::derived::{FAILURE_FIELD, may_be_generated};
pub use self::document::MESSAGE_FIELDS;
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
