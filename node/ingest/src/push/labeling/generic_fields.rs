//! Extracts the fields of `discover_generic_fields` from an entry's labels, structured metadata or line, and stores them as
//! structured metadata, as Loki does.

pub use grapevine_base::config::limits::generic_fields::GenericFields;
use grapevine_logql::field_sources::FieldSources;

use super::stream_cache::NamedStream;
use crate::push::batch::PushBatch;
use crate::push::error::PushError;

/// Compiles the configured fields for lookup.
pub(crate) fn compile(wanted: &GenericFields) -> Vec<(&str, FieldSources)> {
    let fields = wanted.fields.iter();
    fields.map(|(name, sources)| (name.as_str(), FieldSources::new(sources.clone()))).collect()
}

/// Adds the detected fields to an entry's metadata, and returns whether there were any. Existing metadata with the same
/// name is kept.
pub(crate) fn discover(
    fields: &[(&str, FieldSources)],
    batch: &mut PushBatch,
    named: &NamedStream,
    entry: usize,
) -> Result<bool, PushError> {
    let mut found_any = false;
    for (name, sources) in fields {
        let Some(value) = value(batch, named, entry, name, sources) else { continue };
        batch.add_metadata(entry, name, &String::from_utf8_lossy(&value))?;
        found_any = true;
    }
    Ok(found_any)
}

fn value(
    batch: &PushBatch,
    named: &NamedStream,
    entry: usize,
    name: &str,
    sources: &FieldSources,
) -> Option<Vec<u8>> {
    let metadata = |wanted: &str| batch.metadata_of(entry).find(|(name, _)| *name == wanted).map(|(_, v)| v);
    if metadata(name).is_some() {
        return None;
    }
    let found = sources.find(|name| named.labels.get(name), metadata, batch.line_of(entry))?;
    Some(found.into_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use grapevine_base::config::limits::Limits;

    use super::GenericFields;
    use crate::push::checks::validate::validate;
    use crate::push::testing::{NOW, batch};

    fn limits() -> Limits {
        let trace = vec!["trace_id".to_owned(), "trace.id".to_owned()];
        let fields = BTreeMap::from([("trace".to_owned(), trace), ("who".to_owned(), vec!["a".to_owned()])]);
        Limits { discover_generic_fields: GenericFields { fields }, ..Limits::default() }
    }

    /// The metadata of a JSON entry in the stream `{a="b"}`, after validation.
    fn metadata(entry: &str, limits: &Limits) -> Vec<(String, String)> {
        let mut batch = batch(&format!(r#"{{"stream":{{"a":"b"}},"values":[["{NOW}",{entry}]]}}"#));
        validate(&mut batch, "t", limits, NOW).unwrap();
        assert!(batch.replayable.is_none(), "the body that was sent does not say what is stored");
        let mut found = Vec::new();
        batch.for_each_entry(&batch.streams()[0], |entry| {
            found.extend(entry.metadata.iter().map(|(name, value)| (name.to_string(), value.to_string())));
        });
        found
    }

    #[track_caller]
    fn check(entry: &str, expected: &[(&str, &str)]) {
        let expected: Vec<_> = expected.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        assert_eq!(metadata(entry, &limits()), expected, "{entry}");
    }

    #[test]
    fn discovered_fields_are_added_to_the_existing_metadata() {
        check(r#""TRACE_ID=7 x""#, &[("trace", "7"), ("who", "b")]);
        check(r#""{\"trace\":{\"id\":9}}""#, &[("trace", "9"), ("who", "b")]);
        check(
            r#""trace_id=7",{"zone":"z","trace_id":"8","a0":"1"}"#,
            &[("a0", "1"), ("trace", "8"), ("trace_id", "8"), ("who", "b"), ("zone", "z")],
        );
        check(r#""trace_id=7",{"trace":"mine"}"#, &[("trace", "mine"), ("who", "b")]);
        check(r#""nothing""#, &[("who", "b")]);
    }

    #[test]
    fn no_fields_are_discovered_when_metadata_is_disabled() {
        let limits = Limits { allow_structured_metadata: false, ..limits() };
        assert_eq!(metadata(r#""trace_id=7""#, &limits), []);
    }

    #[test]
    fn a_field_name_must_be_a_valid_metadata_name() {
        let of = |name: &str| GenericFields { fields: BTreeMap::from([(name.to_owned(), Vec::new())]) };
        assert_eq!(of("trace_id").fault(), None);
        for name in ["trace.id", "1a", "", "a__b"] {
            assert!(of(name).fault().is_some(), "{name}");
        }
        let fields = (0..33).map(|n| (format!("f{n}"), Vec::new())).collect();
        assert!(GenericFields { fields }.fault().is_some());
    }
}
