//! `discover_generic_fields`: the fields that are stored as structured metadata with each entry.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Fields looked for, at most: each is looked for in each line.
const FIELDS_MAX: usize = 32;

/// Fields by name, and the names under which each is looked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct GenericFields {
    /// As Loki's file has it.
    pub fields: BTreeMap<String, Vec<String>>,
}

impl GenericFields {
    /// What is wrong with them: the name at fault, and why.
    pub fn fault(&self) -> Option<(String, &'static str)> {
        if self.fields.len() > FIELDS_MAX {
            return Some((self.fields.len().to_string(), "fields exceed the limit of 32"));
        }
        let wrong = self.fields.keys().find(|name| !is_metadata_name(name.as_bytes()));
        wrong.map(|name| {
            (
                name.clone(),
                "is not a valid structured metadata name; use letters, digits and single underscores",
            )
        })
    }
}

/// Whether structured metadata may have this name as it is: letters, digits and single `_`, no digit first.
pub fn is_metadata_name(name: &[u8]) -> bool {
    let mut before = b'_';
    let mut letters = false;
    for (at, &byte) in name.iter().enumerate() {
        if byte.is_ascii_alphanumeric() {
            letters = true;
        } else if byte != b'_' || (at > 0 && before == b'_') {
            return false;
        }
        before = byte;
    }
    letters && !name[0].is_ascii_digit()
}
