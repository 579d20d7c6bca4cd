//! Validates a search that drops or moves lines.
//!
//! A query accepts unfinished searches and pasted text, because its user sees the result. Here, they are errors.

use super::field::is_level;
use super::level::Level;
use super::lex::{Lexer, Operator, Prefix, Token, Value};
use super::parse::{Condition, Term, parse};

const CONJUNCTIONS: [&str; 4] = ["OR", "||", "AND", "&&"];
const UNFINISHED: &str =
    "the search has an empty group, an unclosed parenthesis or an operator without a term";

/// Checks that a search is complete, and that it selects neither all lines nor none.
///
/// # Errors
/// The message says what is wrong with the search.
pub fn validate(search: &str) -> Result<(), String> {
    if search.trim().is_empty() {
        return Err("the search is empty".to_owned());
    }

    let condition = parse(search).map_err(|error| error.to_string())?;
    check_tokens(search)?;
    check_levels(&condition)
}

fn check_tokens(search: &str) -> Result<(), String> {
    let mut groups: Vec<Option<Prefix<'_>>> = Vec::new();
    let mut needs_term = true;

    for token in Lexer::new(search) {
        let inherited = groups.last().copied().flatten();
        let is_conjunction =
            matches!(&token, Token::Term(None, value) if CONJUNCTIONS.contains(&value.source));
        if needs_term && (is_conjunction || token == Token::Close) {
            return Err(UNFINISHED.to_owned());
        }

        needs_term = match token {
            Token::Open(prefix) => {
                groups.push(prefix.or(inherited));
                true
            }
            Token::Close => {
                groups.pop();
                false
            }
            Token::Minus => true,
            Token::Range(..) => false,
            Token::Term(None, value) if is_conjunction || value.source == "NOT" => true,
            Token::Term(prefix, value) => {
                check_term(prefix.or(inherited), &value)?;
                false
            }
        };
    }

    if needs_term || !groups.is_empty() { Err(UNFINISHED.to_owned()) } else { Ok(()) }
}

fn check_term(prefix: Option<Prefix<'_>>, value: &Value<'_>) -> Result<(), String> {
    let word = value.source;
    if prefix.is_none() && (value.text.is_empty() || word == "*") {
        return Err(format!("the term `{word}` matches every line"));
    }
    if value.is_quoted {
        return Ok(());
    }

    let names_level = prefix
        .is_some_and(|prefix| is_level(prefix.name) && !matches!(prefix.operator, Operator::Regex { .. }));
    let problem =
        if word.contains(['{', '}', '"', '`']) || word.starts_with(['|', '!', '\'']) || word.ends_with(',') {
            "is neither a search term nor part of a LogQL selector such as {app=\"shop\"}"
        } else if prefix.is_none() && (word == "-" || word.ends_with([':', '=', '<', '>', '~'])) {
            "must be followed by a value, without a space"
        } else if names_level
            && word.chars().all(char::is_alphabetic)
            && Level::of_word(word.as_bytes()).is_none()
        {
            "is not a level, such as debug, info, warn or error"
        } else {
            return Ok(());
        };

    Err(format!("`{word}` {problem}; put literal text in double quotes"))
}

/// A line has exactly one level, so terms on the level can decide the result for all lines.
fn check_levels(condition: &Condition) -> Result<(), String> {
    let result_at = |level: Level| {
        condition.evaluate(&mut |term| match term {
            Term::Level(levels) => Some(levels.contains(&level)),
            Term::Text(_) | Term::Field(_) | Term::Message(_) => None,
        })
    };

    if Level::all().all(|level| result_at(level) == Some(false)) {
        return Err("the search can never match, because a line has one level; for several, write \
                    `level:(trace OR debug)`"
            .to_owned());
    }
    if Level::all().all(|level| result_at(level) == Some(true)) {
        return Err("the search matches every line".to_owned());
    }
    Ok(())
}
