//! Handles unknown fields in a JSON push. They are ignored, unless lines or labels would be lost.

use grapevine_base::config::suggest::nearest;

use super::Shape;
use crate::push::error::PushError;

/// Maximum length of a name that an error message quotes.
const NAME_BYTES_MAX: usize = 40;

/// A stream's field, identified by its name. .NET clients capitalize the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Labels,
    Entries,
    Other,
}

impl Field {
    pub(super) fn of(key: &[u8]) -> Self {
        match key {
            b"stream" | b"labels" => Field::Labels,
            b"values" | b"entries" => Field::Entries,
            _ => Self::in_any_case(key),
        }
    }

    #[cold]
    fn in_any_case(key: &[u8]) -> Self {
        let is = |names: [&str; 2]| names.iter().any(|name| key.eq_ignore_ascii_case(name.as_bytes()));
        if is(["stream", "labels"]) {
            Field::Labels
        } else if is(["values", "entries"]) {
            Field::Entries
        } else {
            Field::Other
        }
    }
}

/// The names of a stream's fields in an endpoint's own format.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields {
    labels: &'static str,
    entries: &'static str,
}

impl Fields {
    pub(super) fn of(shape: Shape) -> Self {
        match shape {
            Shape::V1 => Fields { labels: "stream", entries: "values" },
            Shape::V0 => Fields { labels: "labels", entries: "entries" },
        }
    }
}

/// The first unknown fields of an object that hold an array, an object and a string.
#[derive(Debug, Default)]
pub(super) struct UnknownFields {
    array: Option<String>,
    object: Option<String>,
    text: Option<String>,
}

impl UnknownFields {
    /// Records an unknown field, given the JSON text of its value.
    pub(super) fn note(&mut self, key: &[u8], value: &[u8]) {
        let is_empty = value.len() <= 2 || value[1..value.len() - 1].trim_ascii().is_empty();
        let place = match value.first() {
            Some(b'[') if !is_empty => &mut self.array,
            Some(b'{') if !is_empty => &mut self.object,
            Some(b'"') if !is_empty => &mut self.text,
            _ => return,
        };
        place.get_or_insert_with(|| {
            String::from_utf8_lossy(&key[..key.len().min(NAME_BYTES_MAX)]).into_owned()
        });
    }

    /// Whether an unknown field could contain lines.
    pub(super) fn may_hold_lines(&self) -> bool {
        self.array.is_some()
    }

    /// Suggests the name that an unknown field was probably meant to have.
    pub(super) fn hint(&self, names: &[&'static str]) -> Option<String> {
        let written = [&self.array, &self.object].into_iter().flatten().next()?;
        Some(match nearest(written, names.iter().copied()) {
            Some(name) => format!("unknown field `{written}`; did you mean `{name}`?"),
            None => format!("unknown field `{written}`; the fields are `{}`", names.join("`, `")),
        })
    }

    /// Rejects a stream that lacks entries or labels if an unknown field may contain them.
    pub(super) fn check(
        &self,
        fields: &Fields,
        has_labels: bool,
        has_entries: bool,
    ) -> Result<(), PushError> {
        let lost = |what: &str, written: &Option<String>, name: &str| match written {
            Some(written) => Err(PushError::invalid(format!(
                "a stream has no {what}, but an unknown field `{written}`; did you mean `{name}`?"
            ))),
            None => Ok(()),
        };
        match (has_labels, has_entries) {
            (_, false) => lost("lines", &self.array, fields.entries),
            (false, true) => lost("labels", &self.object, fields.labels),
            (true, true) => Ok(()),
        }
    }

    /// Rejects an entry that has no line but has text in an unknown field.
    pub(super) fn check_line(&self, has_line: bool) -> Result<(), PushError> {
        match &self.text {
            Some(written) if !has_line => Err(PushError::invalid(format!(
                "an entry has no line, but an unknown field `{written}`; did you mean `line`?"
            ))),
            _ => Ok(()),
        }
    }
}
