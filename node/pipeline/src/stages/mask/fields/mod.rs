//! Selects the values of fields by name.
//!
//! ```text
//! names     matches the configured names
//! decoded   removes color codes and escapes, and maps positions back
//! scan      finds the keys of a text, and the encoded texts within it
//! syntax    recognizes strings, brackets and pairs
//! bare      finds the end of a value without quotes
//! formats   finds the fields that only a log format names
//! ```

mod bare;
mod decoded;
mod formats;
mod names;
mod scan;
mod syntax;
mod value;

use grapevine_logql::formats::Formats;

use self::decoded::Decoded;
pub(super) use self::formats::CustomFields;
use self::formats::FormatFields;
use self::names::Names;
use self::value::Value;
use super::redact::{Edit, MATCHES_MAX};

/// The setting `fields`.
#[derive(Debug)]
pub(super) struct Fields {
    names: Names,
    formats: FormatFields,
    /// The custom formats for the next texts.
    pub(super) custom: Option<CustomFields>,
}

impl Fields {
    pub(super) fn new(names: &[String]) -> Result<Self, regex::Error> {
        let names = Names::new(names)?;

        Ok(Fields { formats: FormatFields::new(&names), names, custom: None })
    }

    pub(super) fn select_custom(&self, sets: &[Formats]) -> CustomFields {
        CustomFields::new(&self.names, sets)
    }

    /// Whether the whole value of a label or of metadata with this name is selected.
    pub(super) fn selects(&self, path: &str) -> bool {
        self.names.selects(path)
    }

    /// The values of the selected fields of a text, or `None` if the text exceeds a limit.
    pub(super) fn find<'t>(&mut self, text: &'t str) -> Option<Vec<Edit<'t>>> {
        let plain = Decoded::without_colors(text.as_bytes());
        let mut values = scan::find(&self.names, &plain.text)?;
        self.formats.find(self.custom.as_ref(), &plain.text, &mut values);
        if values.len() > MATCHES_MAX {
            return None;
        }

        let edit = |value: Value| {
            let Value { range, quote } = plain.locate(value, 0);
            Some(Edit { range, quote: text.get(quote.unwrap_or_default())? })
        };
        values.into_iter().map(edit).collect()
    }
}
