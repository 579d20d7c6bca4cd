//! The stages of a log pipeline, one per file.
//!
//! A stage is compiled once per query and shared by all threads. Its scratch space belongs to the
//! [`StreamPipeline`](crate::pipeline::StreamPipeline) that runs it. Parsers pass their labels to `extract`.

pub(crate) mod decolorize;
mod drop;
pub(crate) mod entry;
pub(crate) mod extract;
pub(crate) mod fields;
pub(crate) mod gate;
mod json;
mod json_path;
pub(crate) mod json_scan;
mod keep;
pub(crate) mod label_filter;
mod label_format;
pub(crate) mod line_filter;
mod line_format;
mod logfmt;
mod logfmt_scan;
pub(crate) mod named;
mod path;
mod pattern;
mod regexp;
mod step;
mod text;
mod unpack;

pub(crate) use json::json_strings;
pub(crate) use json_scan::DEPTH_MAX as JSON_DEPTH_MAX;
pub(crate) use logfmt::{logfmt_pairs, logfmt_value};
pub use path::PathError;
pub(crate) use path::{JsonPath, json_value};
pub(crate) use step::{Scratch, Step};
