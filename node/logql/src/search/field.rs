//! A search term with a name, such as `level:error`, `status=502` or `took>1s`.

use memchr::memmem::Finder;

use super::lex::{Operator, Prefix, Value};
use super::text::{TextPattern, fold};
use crate::ast::CompareOp;
use crate::level::{self, LEVEL_LABEL};
use crate::stage::label_filter::holds;
use crate::value::{parse_bytes, parse_duration, parse_number};

/// The levels in ascending order of severity.
const SEVERITIES: [&str; 7] = ["trace", "debug", "info", "warn", "error", "critical", "fatal"];

/// Reads a value as one kind of quantity.
type Scale = fn(&str) -> Option<f64>;

/// A comparison uses the first of these that can read the value in the search.
const SCALES: [Scale; 4] = [
    |text| parse_number(text).ok().filter(|number| number.is_finite()),
    |text| parse_duration(text).ok().map(|nanoseconds| nanoseconds as f64),
    |text| parse_bytes(text).ok().map(|bytes| bytes as f64),
    |text| SEVERITIES.iter().position(|known| *known == level::plain(text)).map(|rank| rank as f64),
];

#[derive(Debug)]
enum Test {
    Equals(TextPattern),
    /// With the punctuation that continues a word: `shop` is not a word of `shop-db`, and `5` is not one of `0.5`.
    HasWord(TextPattern, &'static [u8]),
    Compare(CompareOp, f64, Scale),
}

/// A condition on a label, structured metadata or a field of the line.
#[derive(Debug)]
pub(crate) struct FieldTerm {
    /// The name in lower case, as parsers normalize it.
    name: String,
    test: Test,
    /// The whole term, which may also occur as text.
    source: TextPattern,
    /// The longest run of ASCII letters and digits in the value. JSON and logfmt encoders do not escape those, so a line
    /// without it is not parsed.
    literal: Finder<'static>,
}

impl FieldTerm {
    /// Returns `None` for a comparison with something that has no order. The caller negates a term with `!=`.
    pub(super) fn new(prefix: Prefix<'_>, value: &Value<'_>) -> Option<Self> {
        let name = prefix.name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let text = if is_level(&name) { level::plain(&value.text) } else { &value.text };
        let pattern = TextPattern::of(&Value { text: text.to_owned(), ..*value });
        let test = match prefix.operator {
            Operator::Has if parse_number(text).is_ok() => Test::HasWord(pattern, b"_-."),
            Operator::Has if !text.is_empty() => Test::HasWord(pattern, b"_-"),
            Operator::Has | Operator::Compare(CompareOp::Equal | CompareOp::NotEqual) => {
                Test::Equals(pattern)
            }
            Operator::Compare(op) => {
                SCALES.into_iter().find_map(|scale| Some(Test::Compare(op, scale(text)?, scale)))?
            }
        };
        let is_verbatim = !is_level(&name) && !matches!(test, Test::Compare(..));
        let runs = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|_| is_verbatim);
        let literal = runs.max_by_key(|run| run.len()).unwrap_or_default().to_ascii_lowercase();
        let source = prefix.source.replace("!=", "=") + value.source;
        let source = TextPattern::of(&Value { text: source, ..*value });
        Some(FieldTerm { name, test, source, literal: Finder::new(&literal).into_owned() })
    }

    /// Whether the term also applies to the detected level.
    pub(super) fn is_level(&self) -> bool {
        is_level(&self.name)
    }

    /// Whether the term applies to a label of this name. The web UI shows `service_name` as `service`.
    pub(super) fn applies_to(&self, name: &str) -> bool {
        name.eq_ignore_ascii_case(&self.name) || self.name == "service" && name == "service_name"
    }

    /// Whether a JSON object of this name may contain the field.
    pub(super) fn may_be_below(&self, object: &str) -> bool {
        self.name.get(..object.len()).is_some_and(|start| start.eq_ignore_ascii_case(object))
    }

    /// Folded text that every matching value or line contains. It may be empty.
    pub(super) fn literal(&self) -> &Finder<'static> {
        &self.literal
    }

    /// Whether a value of the field matches. `folded` is scratch space.
    pub(super) fn accepts(&self, value: &str, folded: &mut Vec<u8>) -> bool {
        let value = if self.is_level() { level::plain(value) } else { value };
        match &self.test {
            Test::Equals(pattern) => pattern.equals(fold(value.as_bytes(), folded)),
            Test::HasWord(pattern, joiners) => {
                let joins = |byte: &u8| byte.is_ascii_alphanumeric() || joiners.contains(byte);
                let is_word = |before: &[u8], after: &[u8]| {
                    !before.last().is_some_and(joins) && !after.first().is_some_and(joins)
                };
                let value = fold(value.as_bytes(), folded);
                pattern.equals(value) || pattern.is_between(value, is_word)
            }
            // In a sentence, logfmt reads the punctuation after a value as part of it.
            Test::Compare(op, limit, scale) => scale(value.trim_end_matches([',', ';', '.', ')', ']']))
                .is_some_and(|found| holds(*op, &found, limit)),
        }
    }

    /// Whether a folded text contains the term as it was typed. `id=42` is not found in `uid=42`. If the entry has the
    /// field, it is not found in `id=421` either.
    pub(super) fn is_spelled_in(&self, text: &[u8], has_field: bool) -> bool {
        let needs_whole_name = has_field || matches!(self.test, Test::Equals(_));
        self.source.is_between(text, |before, after| {
            let is_whole_name =
                before.last().is_none_or(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
            (is_whole_name || !needs_whole_name) && (!has_field || ends_value(after))
        })
    }
}

fn is_level(name: &str) -> bool {
    name == "level" || name == LEVEL_LABEL
}

/// Whether a value ends before this text.
fn ends_value(after: &[u8]) -> bool {
    let after = after.strip_prefix(b".").or_else(|| after.strip_prefix(b":")).unwrap_or(after);
    after.first().is_none_or(|byte| byte.is_ascii_whitespace() || b",;)]}>\"'&|\\\x1b".contains(byte))
}
