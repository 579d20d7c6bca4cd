//! LogQL: lexer, parser, printer, log pipeline and evaluation.
//!
//! This crate has no runtime, clock or IO, and depends on no other Grapevine crate. The caller supplies the lines. See
//! `ARCHITECTURE.md` for where each step of a query runs.

pub mod any_value;
pub mod ast;
mod binary;
pub mod cancellation;
pub mod columns;
pub mod compile_error;
mod digits;
mod entry_filter;
pub mod eval_error;
pub mod eval_limits;
mod evaluate;
mod exception;
pub mod field_sources;
pub mod formats;
pub mod host_labels;
pub mod ip;
mod label_replace;
pub mod labels;
pub mod leaf_scan;
pub mod level;
mod lex;
pub mod limits;
pub mod line_selector;
pub mod line_summary;
pub mod lines;
pub mod log_select;
pub mod memory;
pub mod message;
mod names;
mod number;
pub mod parse;
pub mod pattern;
pub mod pipeline;
pub mod plan;
pub mod print;
pub mod quantity;
pub mod quote;
pub mod range;
pub mod re2;
pub mod regex_cost;
mod regex_stepping;
mod regex_texts;
mod regex_words;
pub mod reservation;
pub mod search;
pub mod selector;
pub mod selector_lint;
pub mod series;
pub mod service;
pub mod severity;
mod stage;
pub mod template;
pub mod timestamp;
pub mod unwrap;
pub mod value;
mod vector;

pub use evaluate::{evaluate, evaluate_within};
