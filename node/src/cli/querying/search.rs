//! Turns the arguments of `query` and `tail`, which are LogQL or search terms, into LogQL.

use std::borrow::Cow;
use std::ffi::OsString;
use std::sync::LazyLock;

use anyhow::Result;
use clap::ValueEnum;
use grapevine_logql::parse::parse;
use grapevine_logql::quote::quote;
use grapevine_logql::search::SEARCH_LABEL;
use regex::Regex;

use crate::cli::arguments::OutputFormat;
use crate::cli::exit::{Exit, ExitError};

/// The selector of a search, and the query of a command without one.
pub(super) const ALL_STREAMS: &str = r#"{service_name=~".+"}"#;

/// The commands whose arguments are a search.
pub(crate) const SEARCH_COMMANDS: [&str; 6] = ["query", "tail", "changes", "errors", "patterns", "delete"];

/// Recognizes LogQL with a mistake, which must fail instead of being searched for as text: a selector at the start or after
/// a parenthesis, a line filter or a range. It also matches a blank or percent-encoded query.
static LOGQL: LazyLock<Regex> = LazyLock::new(|| {
    let selector = r"(^|\()\s*\{\s*([a-zA-Z_][\w.-]*\s*[=!~,}]|\}|\w*$)";
    Regex::new(&format!(r#"{selector}|\|[=~]\s*["`]|\[\d+[a-z]+\]\s*\)|^\s*$|(^|\(|%28)%7[Bb]"#))
        .expect("the expression is valid")
});

/// Text in double quotes, such as a pattern, which may look like LogQL.
static PHRASE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"(?s)"([^"\\]|\\.)*""#).expect("the expression is valid"));

/// Short flags with a number, without the dash. Unknown ones must fail instead of silently excluding lines.
static NUMERIC_FLAG: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^q?([a-zA-Z][0-9]+|[ABCn](=[0-9]+)?)$").expect("the expression is valid"));

/// A query with nothing between its double quotes.
pub(super) fn without_phrases(query: &str) -> Cow<'_, str> {
    PHRASE.replace_all(query, "\"\"")
}

/// Whether a query is meant as LogQL: it has a stream selector, or is a complete expression without one. `502`, `2026-12-18` and
/// `count (5)` parse too, but are meant as text.
fn is_logql(query: &str, is_metric: bool) -> bool {
    let is_complete = || {
        let is_arithmetic: bool =
            !query.contains(char::is_alphabetic) && (is_metric || query.contains(['+', '*']));
        is_arithmetic || query.contains('{') || query.to_ascii_lowercase().contains("vector")
    };

    LOGQL.is_match(&without_phrases(query)) || parse(query).is_ok() && is_complete()
}

/// The LogQL for the positional arguments. `is_metric` says that the flags ask for a metric query.
pub(crate) fn to_logql(query: &str, terms: &[String], is_metric: bool) -> Result<String> {
    match (is_logql(query, is_metric), terms.first()) {
        (true, None) => Ok(query.to_owned()),
        (true, Some(term)) => {
            let message =
                format!("unexpected argument {term:?} after LogQL; put the whole query in single quotes");
            Err(ExitError { exit: Exit::Usage, message }.into())
        }
        (false, _) => {
            let terms: Vec<&str> =
                [query].into_iter().chain(terms.iter().map(String::as_str)).map(str::trim).collect();
            Ok(format!("{ALL_STREAMS} | {SEARCH_LABEL}={}", quote(&terms.join(" "))))
        }
    }
}

/// Puts a space before each argument like `-healthz`, so that it is parsed as a term and not as a row of short flags.
/// Returns `None` for commands that take no search.
pub(crate) fn with_negated_terms(arguments: &[OsString]) -> Option<Vec<OsString>> {
    let is_term = |argument: &&str| {
        let Some(word) = argument.strip_prefix('-').filter(|word| !word.starts_with('-')) else {
            return false;
        };
        let format = word.trim_start_matches('q').strip_prefix('o').map(|rest| rest.trim_start_matches('='));
        let is_format = format.is_some_and(|name| {
            ["", "json", "table"].contains(&name) || OutputFormat::from_str(name, false).is_ok()
        });
        word.len() > 1 && word != "help" && !is_format && !NUMERIC_FLAG.is_match(word)
    };
    let protect = |argument: &OsString| match argument.to_str().filter(is_term) {
        Some(term) => format!(" {term}").into(),
        None => argument.clone(),
    };
    let command = arguments.get(1)?;
    SEARCH_COMMANDS.iter().any(|name| command == name).then(|| arguments.iter().map(protect).collect())
}

#[cfg(test)]
mod tests {
    use super::is_logql;

    #[test]
    fn logql_with_a_mistake_is_not_searched_for_as_text() {
        let valid = [r#"{a="b"}"#, "# note\n{a=`b`}", r#"2 * rate({a="b"}[1m])"#, "vector(1)", "1+1"];
        let invalid = ["", "{", "{app=shop}", r#"rat({a="b"}[1m]"#, "rate(app[5m])", r#"a="b" |= "c""#];
        for query in valid.into_iter().chain(invalid) {
            assert!(is_logql(query, false), "{query}");
        }
        for search in [
            "502",
            "-404",
            "2026-12-18",
            "rate limit",
            r#"{"a":1}"#,
            "count(*)",
            "(a OR b)",
            "/a/{id}",
            "max(retries)",
            "count (5)",
            "sum(1 + 2)",
            "(404)",
        ] {
            assert!(!is_logql(search, false), "{search}");
        }
        assert!(!is_logql(r#"log_pattern="call({id=<_>})""#, false));
        assert!(is_logql("502", true));
    }
}
