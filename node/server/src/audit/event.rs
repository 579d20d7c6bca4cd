//! An audited event, and its encoding as a JSON line of bounded size.

use serde_json::Value;

/// Maximum length of a field that holds queries. Longer text is truncated.
const QUERY_BYTES_MAX: usize = 16 << 10;
/// Maximum length of any other text field.
const TEXT_BYTES_MAX: usize = 512;
/// The fields that are limited by [`QUERY_BYTES_MAX`].
const LONG_FIELDS: [&str; 4] = ["query", "rules", "matchers", "tenants"];

/// The value of the label `outcome`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Success,
    /// The credentials were wrong, or the user lacks a permission.
    Denied,
    /// The credentials were not checked, because there were too many attempts.
    Throttled,
    Error,
    /// The client disconnected before the response. The action may have taken effect.
    Canceled,
}

impl Outcome {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Outcome::Success => "success",
            Outcome::Denied => "denied",
            Outcome::Throttled => "throttled",
            Outcome::Error => "error",
            Outcome::Canceled => "canceled",
        }
    }
}

/// The fields of a record, in the order in which they were first set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields(Vec<(&'static str, Value)>);

impl Fields {
    /// Sets a field, and marks the record as truncated if the text is too long.
    pub(crate) fn set_text(&mut self, name: &'static str, text: &str) {
        let limit = if LONG_FIELDS.contains(&name) { QUERY_BYTES_MAX } else { TEXT_BYTES_MAX };
        let end = (0..=limit.min(text.len())).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
        self.set(name, Value::from(&text[..end]));
        if end < text.len() {
            self.set("truncated", Value::Bool(true));
        }
    }

    pub(crate) fn set_number(&mut self, name: &'static str, number: u64) {
        self.set(name, Value::from(number));
    }

    /// Sets all fields of `other`.
    pub(crate) fn extend(&mut self, other: Fields) {
        other.0.into_iter().for_each(|(name, value)| self.set(name, value));
    }

    fn set(&mut self, name: &'static str, value: Value) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => self.0.push((name, value)),
        }
    }

    /// The value of a text field.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == name)?.1.as_str()
    }

    /// A copy with only these fields.
    pub(super) fn only(&self, names: &[&str]) -> Fields {
        Fields(self.0.iter().filter(|(name, _)| names.contains(name)).cloned().collect())
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.retain(|(known, _)| *known != name);
    }

    /// Encodes the fields as a JSON object on one line.
    pub(super) fn to_line(&self) -> String {
        let members: Vec<String> = self.0.iter().map(|(name, value)| format!("\"{name}\":{value}")).collect();
        format!("{{{}}}", members.join(","))
    }
}

/// Something that happened and is to be recorded.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    /// The value of the label `__audit__`.
    pub(crate) kind: &'static str,
    pub(crate) outcome: Outcome,
    /// The tenants concerned, each of which gets a record. It is empty for an event that concerns the whole node.
    pub(crate) tenants: Vec<String>,
    pub(crate) fields: Fields,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};
    use serde_json::Value;

    use super::{Fields, TEXT_BYTES_MAX};

    proptest! {
        #[test]
        fn any_text_stays_one_bounded_field_of_one_line(text in "[\"\\\\\n\r\0{},:aé😀]{0,600}") {
            let mut fields = Fields::default();
            fields.set_text("user", &text);
            let line = fields.to_line();
            prop_assert!(!line.contains(['\n', '\r']));
            let parsed: Value = serde_json::from_str(&line).unwrap();
            let (kept, is_long) = (parsed["user"].as_str().unwrap(), text.len() > TEXT_BYTES_MAX);
            prop_assert!(text.starts_with(kept) && kept.len() <= TEXT_BYTES_MAX);
            prop_assert_eq!(kept != text, is_long);
            prop_assert_eq!(parsed["truncated"] == true, is_long);
            prop_assert_eq!(parsed.as_object().unwrap().len(), 1 + usize::from(is_long));
        }
    }
}
