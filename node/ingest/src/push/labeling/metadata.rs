//! Normalizes structured metadata names to valid label names, as Loki does.
//!
//! The rule is the permissive form of Prometheus' `otlptranslator`: each run of invalid characters or underscores becomes one
//! `_`, and a leading digit gets the prefix `key_`. It also applies to OpenTelemetry attributes.
//!
//! This rule leaves nothing of a name without Latin letters or digits, and Loki rejects the whole push. Grapevine
//! transliterates such a name instead, so `Москва` becomes `Moskva`.

use std::borrow::Cow;

use grapevine_base::config::limits::generic_fields::is_metadata_name;

/// Normalizes a metadata name for storage. The result is borrowed if the name is unchanged.
pub fn normal_name(name: &str) -> Cow<'_, str> {
    if is_metadata_name(name.as_bytes()) {
        return Cow::Borrowed(name);
    }
    Cow::Owned(if is_lokis(name) { rewrite(name) } else { transliterate(name) })
}

/// Whether a name may be data, such as an email address or a card number that is the key of a map. Decoders leave its
/// normalization to validation, because the ingest pipeline could not mask it afterwards.
pub(crate) fn may_be_data(name: &str) -> bool {
    is_lokis(name)
        && (name.bytes().skip(1).any(|byte| byte == b'@')
            || name.bytes().filter(u8::is_ascii_digit).count() >= 4)
}

/// Whether Loki's rule can normalize the name, which requires an ASCII letter or digit.
pub(crate) fn is_lokis(name: &str) -> bool {
    name.bytes().any(|byte| byte.is_ascii_alphanumeric())
}

#[cold]
fn transliterate(name: &str) -> String {
    match deunicode::deunicode(name) {
        // A name of only punctuation and spaces gets a placeholder.
        spelled if !is_lokis(&spelled) => "key_".to_owned(),
        spelled => rewrite(spelled.trim()),
    }
}

fn rewrite(name: &str) -> String {
    let mut normal = String::with_capacity(name.len() + 4);
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        normal.push_str("key_");
    }
    for c in name.chars() {
        if c.is_ascii_alphanumeric() {
            normal.push(c);
        } else if !normal.ends_with('_') {
            normal.push('_');
        }
    }
    normal
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{is_lokis, normal_name};

    fn check(name: &str, expected: &str) {
        assert_eq!(normal_name(name), expected, "{name:?}");
    }

    #[test]
    fn names_are_normalized_as_in_loki() {
        for (name, normal) in [
            ("trace.id", "trace_id"),
            ("1k", "key_1k"),
            ("k-k", "k_k"),
            ("k k", "k_k"),
            ("a", "a"),
            ("_x", "_x"),
            ("__y", "_y"),
            ("aé", "a_"),
            ("a..b", "a_b"),
            ("a__b", "a_b"),
            ("a_", "a_"),
        ] {
            check(name, normal);
        }
    }

    #[test]
    fn names_in_any_script_stay_distinct_and_queryable() {
        check("Москва", "Moskva");
        check("Γιώργος", "Giorgos");
        check("é", "e");
        check("北京", "Bei_Jing");
        for name in ["", "_", "___", " ", "…"] {
            assert!(normal_name(name).starts_with(|c: char| c.is_ascii_alphabetic()), "{name:?}");
        }
    }

    proptest! {
        #[test]
        fn name_normalization_is_idempotent_and_yields_valid_names(name in "\\PC{0,12}") {
            let once = normal_name(&name);
            prop_assert!(matches!(normal_name(&once), std::borrow::Cow::Borrowed(_)), "{} {}", name, once);
            // Nodes of earlier versions must also accept the name when they read the WAL payload.
            prop_assert!(is_lokis(&once) && once.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_'));
        }
    }
}
