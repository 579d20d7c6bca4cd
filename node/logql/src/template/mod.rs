//! The template language of `line_format` and `label_format`: Go's `text/template` with Loki's functions.
//!
//! A [`Template`] is parsed once per query and rendered once per line. Strings are bytes and are borrowed where
//! possible, so a template of text and `{{.field}}`s allocates only its output. Every render is limited (see `limits`),
//! because anyone who can query can write a template.
//!
//! No existing crate is used, because they store strings as `str`, need all data to be built before a render, and lack
//! Go's `time.Time` and integer types, which determine what a call accepts. The rules come from the documentation of
//! Go's `text/template`, `fmt`, `strconv`, `strings` and `time` packages, of the sprig function library, and of Loki's
//! template functions.

use std::collections::BTreeSet;

mod ast;
mod call;
mod data;
mod date;
mod exec;
mod fields;
mod float_verb;
mod functions;
mod layout;
mod lex;
mod limits;
mod number;
mod parse;
mod print;
mod printf;
mod runes;
mod time;
mod unquote;
mod value;
mod verb;

/// Go's times and how they are read, for the rest of the crate.
pub(crate) mod go_time {
    pub(crate) use super::date::parse;
    pub(crate) use super::layout::is_plausible;
    pub(crate) use super::time::{Time, Zone};
}

#[cfg(test)]
mod tests;

pub use data::Data;

/// What a template may read: one line as it is when the stage runs.
pub trait Context {
    /// The value of a label; `None` if the line has no such label.
    fn label(&self, name: &str) -> Option<&str>;
    /// All labels, sorted by name.
    fn labels(&self) -> Vec<(&str, &str)>;
    /// The line, any bytes.
    fn line(&self) -> &[u8];
    /// The line's timestamp, in nanoseconds since the Unix epoch.
    fn timestamp(&self) -> i64;
    /// The wall clock's time for `now`, in nanoseconds since the Unix epoch.
    fn now(&self) -> i64;
    /// The value of an environment variable, for `env` in the templates of agents.
    fn environment(&self, _name: &str) -> Option<String> {
        None
    }
    /// Whether a missing map key yields an empty string instead of `<no value>`.
    fn missing_is_empty(&self) -> bool {
        false
    }
    /// Whether a missing label yields nil, as in a Go `map[string]any`, instead of an empty string.
    fn is_sparse(&self) -> bool {
        false
    }
}

/// Why a template could not be parsed, or not be rendered for a line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The template is invalid, so the query that contains it is rejected.
    #[error("template: line:{line}: {problem}")]
    Parse {
        /// Line of the source the problem is on, from 1.
        line: usize,
        /// What is wrong there.
        problem: String,
    },
    /// A call or a lookup failed for this line; the stage keeps the line and marks it `TemplateFormatErr`.
    #[error("template: {problem}")]
    Render {
        /// What failed.
        problem: String,
    },
}

impl TemplateError {
    fn parse(source: &str, at: usize, problem: impl Into<String>) -> Self {
        let before = &source.as_bytes()[..at.min(source.len())];
        let line = 1 + memchr::memchr_iter(b'\n', before).count();
        TemplateError::Parse { line, problem: problem.into() }
    }

    fn render(problem: impl Into<String>) -> Self {
        TemplateError::Render { problem: problem.into() }
    }
}

/// A parsed template.
#[derive(Debug)]
pub struct Template {
    parsed: parse::Parsed,
}

impl Template {
    /// Parses a template.
    ///
    /// # Errors
    /// Bad syntax, an unknown function or variable, or a source beyond the bounds on length and nesting.
    pub fn parse(src: &str) -> Result<Self, TemplateError> {
        Ok(Template { parsed: parse::parse(src, parse::Vocabulary::Loki)? })
    }

    /// Parses a template of the agent's pipeline, which has more functions than queries do: `Hash`, `Sha2Hash` and more
    /// of the sprig library.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_for_agents(src: &str) -> Result<Self, TemplateError> {
        Ok(Template { parsed: parse::parse(src, parse::Vocabulary::Agent)? })
    }

    /// Checks the syntax of a template that is rendered elsewhere. It may call Go's built-in functions and those in
    /// `functions`.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn check(src: &str, functions: &[&str]) -> Result<(), TemplateError> {
        parse::parse(src, parse::Vocabulary::Named(functions)).map(drop)
    }

    /// Parses an alert or notification template, which may call Go's built-in functions and those of Prometheus.
    /// [`Self::render_data`] renders it.
    ///
    /// # Errors
    /// As [`Self::parse`].
    pub fn parse_alert(src: &str) -> Result<Self, TemplateError> {
        Ok(Template { parsed: parse::parse(src, parse::Vocabulary::Alert)? })
    }

    /// Renders the template with `root` as its data and appends the output to `out`. `now` is in nanoseconds since the
    /// Unix epoch. On an error, `out` is unchanged.
    ///
    /// # Errors
    /// As [`Self::render`].
    pub fn render_data(&self, root: &Data, now: i64, out: &mut Vec<u8>) -> Result<(), TemplateError> {
        let start = out.len();
        let done = exec::Exec::new(&self.parsed, &data::At(now), out).run_on(root.value());
        if done.is_err() {
            out.truncate(start);
        }
        done
    }

    /// Appends the output for one line to `out`. On an error `out` is left as it was.
    ///
    /// # Errors
    /// A failing call or lookup, or a render beyond the bounds on output, depth and work.
    pub fn render(&self, context: &dyn Context, out: &mut Vec<u8>) -> Result<(), TemplateError> {
        let start = out.len();
        let done = exec::Exec::new(&self.parsed, context, out).run();
        if done.is_err() {
            out.truncate(start);
        }
        done
    }

    /// The labels that this template can read, or `None` if it may read any because it uses all of `.` or `$`. The set
    /// may include names that are not labels, such as keys of decoded JSON.
    pub fn label_names(&self) -> Option<BTreeSet<String>> {
        fields::label_names(&self.parsed)
    }

    /// The label name, if the template consists only of `{{.name}}`, with or without a variable assignment.
    pub(crate) fn only_label(&self) -> Option<&str> {
        fields::only_label(&self.parsed)
    }
}
