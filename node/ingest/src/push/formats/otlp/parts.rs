//! Splits an OTLP JSON object into unparsed fields, under their current or former names. The specification requires ignoring
//! unknown fields, but a misspelled field that would lose lines is rejected.

use std::borrow::Cow;
use std::fmt;

use grapevine_base::config::suggest::nearest;
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::request::invalid;
use crate::push::error::PushError;

/// Maximum length of a name that an error message quotes.
const NAME_BYTES_MAX: usize = 40;

/// The accepted names of one part, starting with the current one.
type Names = &'static [&'static str];

/// The value of each part, and a message if data in an unknown field would be lost.
type Parts<'a, const N: usize> = ([Option<&'a RawValue>; N], Option<String>);

/// Reads an object whose last part holds the lines.
///
/// # Errors
/// The text is not an object, or contains a part twice.
pub(super) fn parts<const N: usize>(text: &str, names: [Names; N]) -> Result<Parts<'_, N>, PushError> {
    let mut json = serde_json::Deserializer::from_str(text);
    let found = json.deserialize_map(Object { names }).map_err(|error| invalid(&error))?;
    json.end().map_err(|error| invalid(&error))?;
    Ok(found)
}

struct Object<const N: usize> {
    names: [Names; N],
}

/// A key, copied only if it has escapes.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a, const N: usize> Visitor<'a> for Object<N> {
    type Value = Parts<'a, N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut fields: M) -> Result<Self::Value, M::Error> {
        let (mut found, mut unknown): ([Option<&RawValue>; N], Option<(String, bool)>) = ([None; N], None);
        while let Some(Key(key)) = fields.next_key()? {
            let value: &RawValue = fields.next_value()?;
            let part = self.names.iter().position(|names| names.iter().any(|name| is_called(name, &key)));
            let is_list = value.get().starts_with('[');
            match part {
                Some(part) if found[part].is_some() => {
                    return Err(M::Error::custom(format!("duplicate field `{}`", self.names[part][0])));
                }
                Some(part) => found[part] = Some(value).filter(|value| value.get() != "null"),
                None if value.get().len() > 2 && (is_list || value.get().starts_with('{')) => {
                    let name = &key[..key.floor_char_boundary(NAME_BYTES_MAX)];
                    unknown.get_or_insert_with(|| (name.to_owned(), is_list));
                }
                None => {}
            }
        }
        let lacking = self.names.iter().zip(&found).filter(|(_, found)| found.is_none());
        let lost = unknown.and_then(|(written, is_list)| {
            let lines = self.names[N - 1][0];
            match nearest(&written, lacking.map(|(names, _)| names[0])) {
                Some(name) => Some(format!("unknown field `{written}`; did you mean `{name}`?")),
                None if is_list && found[N - 1].is_none() => {
                    Some(format!("unknown field `{written}`; lines are expected in `{lines}`"))
                }
                None => None,
            }
        });
        Ok((found, lost))
    }
}

/// Whether a key matches a name, either exactly or in its `snake_case` form.
fn is_called(name: &str, key: &str) -> bool {
    name == key || (key.contains('_') && super::names::camel_case(key) == name)
}

#[cfg(test)]
mod tests {
    use super::parts;

    const NAMES: [super::Names; 2] = [&["scope"], &["logRecords", "logs"]];

    fn check(text: &str, found: [Option<&str>; 2], lost: Option<&str>) {
        let (parts, said) = parts(text, NAMES).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!((parts.map(|part| part.map(|part| part.get())), said.as_deref()), (found, lost), "{text}");
    }

    #[test]
    fn legacy_field_names_are_accepted_and_wrong_ones_are_reported() {
        check(r#"{"scope":{},"logRecords":[1]}"#, [Some("{}"), Some("[1]")], None);
        check(r#"{"log_records":[1],"x":[2],"schemaUrl":"u"}"#, [None, Some("[1]")], None);
        check(r#"{"logs":[1],"scope":null}"#, [None, Some("[1]")], None);
        check(
            r#"{"logRecord":[1]}"#,
            [None; 2],
            Some("unknown field `logRecord`; did you mean `logRecords`?"),
        );
        check(
            r#"{"Scope":{"a":1},"logs":[]}"#,
            [None, Some("[]")],
            Some("unknown field `Scope`; did you mean `scope`?"),
        );
        check(
            r#"{"entries":[1]}"#,
            [None; 2],
            Some("unknown field `entries`; lines are expected in `logRecords`"),
        );
        check(r#"{"entries":[]}"#, [None; 2], None);
        for text in ["null", "[]", "{", r#"{"logs":1,"logRecords":2}"#, "{} x"] {
            assert!(parts(text, NAMES).is_err(), "{text}");
        }
    }
}
