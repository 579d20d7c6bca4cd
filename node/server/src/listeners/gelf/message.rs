//! Parses one GELF message, which is a flat JSON object, into a line and its metadata.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use grapevine_base::tls::encoding::{UTF_8, decode};
use grapevine_ingest::push::formats::lines::Line;
use grapevine_ingest::push::labeling::metadata::normal_name;
use grapevine_logql::severity::Severity;
use grapevine_pipeline::timestamp;
use jiff::tz::TimeZone;
use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use serde_json::value::RawValue;

/// Maximum number of fields that are parsed. A message with more is not valid.
const FIELDS_MAX: usize = 1000;
/// The fields that can hold the line, in order of preference.
const LINE_FIELDS: [&str; 3] = ["short_message", "message", "full_message"];
/// The metadata that can name the application, in order of preference. Docker sends `container_name`.
const APP_FIELDS: [&str; 7] =
    ["app", "application_name", "application", "service_name", "service", "container_name", "facility"];

/// A parsed message.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Message {
    pub(super) line: String,
    pub(super) host: Option<String>,
    /// The timestamp as it was written, and in nanoseconds if it is valid.
    pub(super) time: Option<(String, Option<i64>)>,
    pub(super) metadata: BTreeMap<String, String>,
    /// For the names in `metadata` that normalization has changed, their earlier form, which the ingest pipeline sees.
    data_names: BTreeMap<String, String>,
}

impl Message {
    /// Parses a message. The error does not quote it.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Message, String> {
        let json = text_of(bytes);
        let Fields(mut fields) = serde_json::from_str(&json).map_err(|error| match error.is_data() {
            true => format!("it is not a JSON object with at most {FIELDS_MAX} fields"),
            false => error.to_string(),
        })?;
        let has_line = fields.iter().any(|(name, _)| LINE_FIELDS.contains(&&**name));
        let mut take = |name: &str| {
            let at = fields.iter().position(|(known, value)| known == name && !value.is_empty())?;
            Some(fields.remove(at).1.into_owned())
        };
        let line = LINE_FIELDS.into_iter().find_map(&mut take).or_else(|| has_line.then(String::new));
        let (host, time, level) = (take("host"), take("timestamp"), take("level"));
        let time = time.map(|written| {
            let nanos = timestamp::of_value(written.as_bytes(), 0, &TimeZone::UTC);
            (written, nanos)
        });
        let mut message =
            Message { line: line.unwrap_or_else(|| json.to_string()), host, time, ..Message::default() };
        if let Some(level) = level {
            message.add_level(level);
        }
        for (name, value) in fields {
            let is_blank_line = value.is_empty() && LINE_FIELDS.contains(&&*name);
            if !is_blank_line && (name != "version" || !["1.0", "1.1"].contains(&&*value)) {
                message.add(name.strip_prefix('_').unwrap_or(&name), value.into_owned());
            }
        }
        Ok(message)
    }

    /// A message that consists of text which is not GELF.
    pub(super) fn of_text(bytes: &[u8]) -> Message {
        Message { line: text_of(bytes).into_owned(), ..Message::default() }
    }

    /// The name of the application, if a field has it.
    pub(super) fn app(&self) -> Option<&str> {
        APP_FIELDS
            .iter()
            .find_map(|name| self.metadata.get(*name).filter(|app| !app.is_empty()))
            .map(String::as_str)
    }

    /// Adds metadata. If the name is taken, it gets a number.
    pub(super) fn add(&mut self, name: &str, value: String) {
        let (mut sent, mut number) = (Cow::Borrowed(name), self.metadata.len());
        let mut unused = normal_name(name).into_owned();
        while self.metadata.contains_key(&unused) {
            number += 1;
            sent = format!("{name}_{number}").into();
            unused = normal_name(&sent).into_owned();
        }
        if sent != unused {
            self.data_names.insert(unused.clone(), sent.into_owned());
        }
        self.metadata.insert(unused, value);
    }

    pub(super) fn into_line(mut self, timestamp: i64) -> Line {
        let pair = |(name, value): (String, String)| (self.data_names.remove(&name).unwrap_or(name), value);
        Line {
            timestamp,
            text: self.line.into_bytes(),
            metadata: self.metadata.into_iter().map(pair).collect(),
        }
    }

    fn add_level(&mut self, level: String) {
        let Some(severity) = level.parse().ok().and_then(Severity::of_syslog) else {
            return self.add("level", level);
        };
        self.add("level", severity.name().to_owned());
        // These share their name with another severity.
        if matches!(level.as_str(), "0" | "1" | "5") {
            self.add("severity_number", level);
        }
    }
}

/// The text without a byte order mark and trailing delimiters.
fn text_of(bytes: &[u8]) -> Cow<'_, str> {
    let bytes = &bytes[..bytes.iter().rposition(|byte| !b"\0\r\n".contains(byte)).map_or(0, |last| last + 1)];
    decode(bytes, UTF_8).text
}

/// The fields of an object in their order, repeated names included. A value that is not a string is its JSON text.
struct Fields<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Deserialize<'a> for Fields<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Fields(Vec::with_capacity(16)))
    }
}

impl<'a> Visitor<'a> for Fields<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut map: M) -> Result<Self, M::Error> {
        while let Some((Name(name), value)) = map.next_entry::<Name<'a>, &'a RawValue>()? {
            if self.0.len() == FIELDS_MAX {
                return Err(M::Error::custom("too many fields"));
            }
            let json = value.get();
            if json == "null" {
                continue;
            }
            let value = match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
                // An escape that is half a surrogate pair stays as it was written.
                Some(text) if text.contains('\\') => {
                    serde_json::from_str(json).map_or(text.into(), Cow::Owned)
                }
                text => text.unwrap_or(json).into(),
            };
            self.0.push((name, value));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::proptest;
    use proptest::sample::Index;
    use serde_json::json;

    use super::Message;

    const DOCKER: &str = r#"{"version":"1.1","host":"edge-1","short_message":"a \"b\"","full_message":"a\nb",
        "timestamp":1700000000.123456,"level":5,"_container_name":"web","_level":"x","_a.b":{"c":[1]},"_id":null}"#;

    #[test]
    fn fields_become_the_line_the_time_and_metadata() {
        let message = Message::parse(format!("\u{feff}{DOCKER}\0").as_bytes()).unwrap();
        assert_eq!(
            (&*message.line, message.host.as_deref(), message.app()),
            ("a \"b\"", Some("edge-1"), Some("web"))
        );
        assert_eq!(message.time.unwrap().1, Some(1_700_000_000_123_456_000));
        let metadata = json!({"level": "info", "severity_number": "5", "full_message": "a\nb", "container_name": "web",
            "level_5": "x", "a_b": r#"{"c":[1]}"#});
        assert_eq!(json!(message.metadata), metadata);
    }

    #[test]
    fn what_senders_get_wrong_is_kept() {
        let parse = |json: &[u8]| Message::parse(json).unwrap();
        assert_eq!(parse(br#"{"short_message":"","full_message":"full"}"#).line, "full");
        assert_eq!(parse(br#"{"_only":1}"#).line, r#"{"_only":1}"#);
        assert_eq!(parse(b"{\"short_message\":\"caf\xe9\"}").line, "caf\u{fffd}");
        assert_eq!(parse(br#"{"short_message":"\ud83d"}"#).line, r"\ud83d");
        assert_eq!(parse(br#"{"level":"WARN"}"#).metadata["level"], "WARN");
        assert_eq!(
            parse(br#"{"timestamp":"1700000000123"}"#).time.unwrap().1,
            Some(1_700_000_000_123_000_000)
        );
        assert_eq!(parse(br#"{"timestamp":0}"#).time, Some(("0".to_owned(), None)));
        let deep = format!(r#"{{"_a":{}{}}}"#, "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(parse(deep.as_bytes()).metadata["a"].len(), 200_000);
        for invalid in [r#""secret""#.to_owned(), format!("{{{}\"a\":1}}", "\"a\":1,".repeat(1000))] {
            assert_eq!(
                Message::parse(invalid.as_bytes()).unwrap_err(),
                "it is not a JSON object with at most 1000 fields"
            );
        }
    }

    proptest! {
        #[test]
        fn every_value_is_kept_under_a_valid_name(line in ".+", fields in vec(("_[a_.2é]{0,3}", ".*"), 0..30)) {
            let written: String = fields.iter().map(|(name, value)| format!(",{}:{}", json!(name), json!(value))).collect();
            let message = Message::parse(format!(r#"{{"short_message":{}{written}}}"#, json!(line)).as_bytes()).unwrap();
            assert!(message.metadata.keys().all(|name| super::normal_name(name) == *name), "{message:?}");
            let mut values = [message.metadata.into_values().collect(), fields.into_iter().map(|(_, value)| value).collect()];
            values.iter_mut().for_each(|values: &mut Vec<String>| values.sort());
            assert_eq!((message.line, &values[0]), (line, &values[1]));
        }

        #[test]
        fn a_damaged_message_is_parsed_or_rejected(damage in vec(proptest::arbitrary::any::<(Index, u8)>(), 1..4)) {
            let mut bytes = DOCKER.as_bytes().to_vec();
            damage.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
            assert!(Message::parse(&bytes).ok().is_none_or(|message| !message.line.is_empty()));
        }
    }
}
