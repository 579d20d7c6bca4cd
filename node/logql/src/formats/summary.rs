//! The `summary` of a definition: templates such as `{method} {path}[?{query}] | {size} B`.

use std::borrow::Cow;
use std::fmt;

use super::definition::ValueDefinition;
use super::pattern::check_field_name;

/// These two limit the size of a summary, and the time to compute it.
const TEMPLATE_BYTES_MAX: usize = 512;
const TEXT_BYTES_MAX: usize = 1024;
/// A longer value is cut, so that it cannot push the others out of a row.
const VALUE_BYTES_MAX: usize = 200;

/// The short form of one line.
#[derive(Debug, Default)]
pub(crate) struct ShortForm {
    pub(crate) text: String,
    /// The less important part.
    pub(crate) detail: String,
}

impl fmt::Display for ShortForm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.text, if self.detail.is_empty() { "" } else { " | " }, self.detail)
    }
}

#[derive(Debug)]
pub(super) enum Token {
    Literal(char),
    Field(String),
    /// The ends of a part that is omitted if one of its fields has no value.
    Open,
    Close,
    Detail,
}

#[derive(Debug)]
pub(super) enum Summary {
    Template(Vec<Token>),
    Lookup { from: String, values: Vec<(String, Summary)> },
    FirstOf(Vec<Summary>),
}

impl Summary {
    pub(super) fn compile(definition: &ValueDefinition) -> Result<Self, String> {
        match definition {
            ValueDefinition::Template(text) => parse(text),
            ValueDefinition::FirstOf(all) => {
                all.iter().map(Self::compile).collect::<Result<_, _>>().map(Summary::FirstOf)
            }
            ValueDefinition::Lookup { from, values } => {
                check_field_name(from)?;
                let values =
                    values.iter().map(|(key, text)| parse(text).map(|summary| (key.clone(), summary)));

                Ok(Summary::Lookup { from: from.clone(), values: values.collect::<Result<_, _>>()? })
            }
        }
    }

    /// Returns `None` if a required field has no value.
    pub(super) fn render<'a>(&self, field: &impl Fn(&str) -> Option<&'a [u8]>) -> Option<ShortForm> {
        match self {
            Summary::Template(tokens) => render(tokens, field),
            Summary::FirstOf(all) => all.iter().find_map(|one| one.render(field)),
            Summary::Lookup { from, values } => {
                let find =
                    |key: &[u8]| values.iter().find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(key));

                find(field(from)?).or_else(|| find(b"*"))?.1.render(field)
            }
        }
    }
}

fn parse(text: &str) -> Result<Summary, String> {
    if text.len() > TEMPLATE_BYTES_MAX {
        return Err(format!("the summary is longer than {TEMPLATE_BYTES_MAX} bytes"));
    }

    let mut tokens = Vec::new();
    let mut rest = text.chars();
    let mut is_optional = false;
    let mut has_detail = false;

    while let Some(next) = rest.next() {
        let token = match next {
            '\\' => Token::Literal(rest.next().ok_or("the summary ends with a backslash")?),
            '{' => {
                let (name, after) = rest.as_str().split_once('}').ok_or("the field has no closing `}`")?;
                check_field_name(name)?;
                rest = after.chars();
                Token::Field(name.to_owned())
            }
            '[' if !is_optional => Token::Open,
            ']' if is_optional => Token::Close,
            '|' if !is_optional && !has_detail => Token::Detail,
            '[' | ']' | '|' => {
                return Err(format!("unexpected `{next}` in the summary; to show it, write `\\{next}`"));
            }
            _ => Token::Literal(next),
        };

        is_optional ^= matches!(token, Token::Open | Token::Close);
        has_detail |= matches!(token, Token::Detail);
        tokens.push(token);
    }

    if is_optional {
        Err("the optional part has no closing `]`".to_owned())
    } else {
        Ok(Summary::Template(tokens))
    }
}

fn render<'a>(tokens: &[Token], field: &impl Fn(&str) -> Option<&'a [u8]>) -> Option<ShortForm> {
    let mut out = String::new();
    let mut optional_start: Option<usize> = None;
    let mut omitted_from: Option<usize> = None;
    let mut detail_start: Option<usize> = None;

    for token in tokens {
        match token {
            Token::Literal(literal) => out.push(*literal),
            Token::Field(name) => match field(name) {
                Some(value) => out.push_str(&shortened(value)),
                None => omitted_from = Some(optional_start?),
            },
            Token::Open => optional_start = Some(out.len()),
            Token::Close => {
                out.truncate(omitted_from.take().unwrap_or(out.len()));
                optional_start = None;
            }
            Token::Detail => detail_start = Some(out.len()),
        }
    }

    out.truncate(out.floor_char_boundary(TEXT_BYTES_MAX));
    let (text, detail) = out.split_at(detail_start.unwrap_or(usize::MAX).min(out.len()));
    Some(ShortForm { text: text.trim().to_owned(), detail: detail.trim().to_owned() })
        .filter(|form| !form.text.is_empty())
}

/// A value as text, with an ellipsis if it is long.
pub(crate) fn shortened(value: &[u8]) -> Cow<'_, str> {
    if value.len() <= VALUE_BYTES_MAX {
        return String::from_utf8_lossy(value);
    }

    format!(
        "{}…",
        String::from_utf8_lossy(&value[..VALUE_BYTES_MAX]).trim_end_matches(char::REPLACEMENT_CHARACTER)
    )
    .into()
}

#[cfg(test)]
mod tests {
    use proptest::proptest;

    use super::{TEXT_BYTES_MAX, parse};
    use crate::formats::{Format, Formats};

    fn rendered(template: &str, value: &str) -> Result<Option<String>, String> {
        let form = parse(template)?.render(&|name: &str| (name == "a").then_some(value.as_bytes()));

        Ok(form.map(|form| form.to_string()))
    }

    #[test]
    fn a_missing_field_removes_its_optional_part_or_the_summary() {
        assert_eq!(
            rendered(r"\[{a}\][ {a}:{b}][ of {a}] | [{b}]", "{b}"),
            Ok(Some("[{b}] of {b}".to_owned()))
        );
        assert_eq!(rendered("[{a}] {b}", "1"), Ok(None));

        for invalid in ["{a", "[a", "a]", "[[a]]", "[a|b]", "a|b|c", "{a b}", "a\\"] {
            rendered(invalid, "1").unwrap_err();
        }
    }

    #[test]
    fn summaries_are_checked_by_samples_and_are_not_part_of_queries() {
        let plain = "name = 'till'\n[[messages]]\npattern = 'till %{int:till}'\n";
        let stage = |source: &str| Formats::with_custom(&[source]).unwrap().stage();

        for source in
            [format!("summary = 'no. {{till}}'\n{plain}"), format!("{plain}summary = 'no. {{till}}'\n")]
        {
            let check = |expected: &str| {
                Format::parse(&format!("{source}[[samples]]\nline = 'till 7'\nsummary = '{expected}'"))?
                    .check_samples()
            };

            assert_eq!(stage(&source), stage(plain));
            check("no. 7").unwrap();
            check("no. 8").unwrap_err();
        }
    }

    proptest! {
        #[test]
        fn any_template_gives_an_error_or_a_short_text(
            template in r"(\{a\}|\[\{[ab]\}é\]| ){0,20}[\[\]|{}\\é]{0,2}(\{a\}){0,5}",
            value in "[a→]{0,200}",
        ) {
            if let Ok(Some(text)) = rendered(&template, &value) {
                assert!(text.len() <= TEXT_BYTES_MAX + " | ".len());
            }
        }
    }
}
