//! Decodes JSON pushes. Both formats are accepted on every route.
//!
//! ```text
//! v1  {"streams":[{"stream":{"app":"web"},"values":[["<ns>","<line>",{"k":"v"}]]}]}
//! v0  {"streams":[{"labels":"{app=\"web\"}","entries":[{"ts":"<RFC 3339>","line":"<line>"}]}]}
//! ```
//!
//! The parser is hand-written for two reasons. It accepts what real clients send: a label or line may be a number, a line may
//! be missing, `null` counts as absent, and data after the object is ignored. It also records the position of each line instead
//! of copying it, unless the string has escapes. The lenient cases are off the fast path. A misspelled field that would
//! silently lose lines or labels is rejected by name.

mod fields;
pub(crate) mod reader;

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;

use self::fields::{Field, Fields, UnknownFields};
use self::reader::{Container, Reader, Str};
use crate::push::batch::{BatchBuilder, PushBatch, Span};
use crate::push::checks::time_units;
use crate::push::error::{ErrorCode, PushError};
use crate::push::labeling::stream_cache::{Naming, StreamCache};

/// The JSON format that an endpoint expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// `/loki/api/v1/push`.
    V1,
    /// `/api/prom/push`.
    V0,
}

/// Decodes a decompressed JSON body.
///
/// # Errors
/// The body does not match the format, a label string is invalid, or a limit in [`crate::push::batch`] is exceeded.
pub fn decode(
    body: Bytes,
    shape: Shape,
    naming: Naming<'_>,
    cache: &StreamCache,
) -> Result<PushBatch, PushError> {
    let builder = BatchBuilder::new(body);
    let body = builder.body();
    let json = Reader::new(&body);
    let mut decoder = Decoder { json, builder, naming, cache };
    if decoder.json.peek()?.is_none() {
        return Err(PushError::invalid("EOF"));
    }
    let (mut has_streams, mut odd) = (false, UnknownFields::default());
    if !decoder.json.null()? {
        decoder.push(shape, &mut has_streams, &mut odd)?;
        // Accept a file with one push per line. Any other trailing data is ignored, as in Loki.
        while decoder.json.peek()? == Some(b'{') {
            decoder.push(shape, &mut has_streams, &mut odd)?;
        }
    }
    let batch = decoder.builder.finish_any();
    if batch.entry_count() > 0 || (has_streams && !odd.may_hold_lines()) {
        return Ok(batch);
    }
    let error = PushError::no_streams();
    Err(match odd.hint(&["streams"]) {
        Some(hint) => PushError::new(ErrorCode::NoStreams, format!("{error}: {hint}")),
        None => error,
    })
}

struct Decoder<'a> {
    json: Reader<'a>,
    builder: BatchBuilder,
    naming: Naming<'a>,
    cache: &'a StreamCache,
}

impl<'a> Decoder<'a> {
    fn push(
        &mut self,
        shape: Shape,
        has_streams: &mut bool,
        odd: &mut UnknownFields,
    ) -> Result<(), PushError> {
        let mut object = self.json.open(b'{', "an object")?;
        while let Some(key) = self.key(&mut object)? {
            if key.eq_ignore_ascii_case(b"streams") {
                *has_streams = true;
                self.streams(shape)?;
            } else {
                self.odd(&key, odd)?;
            }
        }
        Ok(())
    }

    fn streams(&mut self, shape: Shape) -> Result<(), PushError> {
        if self.json.null()? {
            return Ok(());
        }
        let mut array = self.json.open(b'[', "an array of streams")?;
        while self.json.item(&mut array)? {
            if !self.json.null()? {
                let labels = self.stream(shape)?;
                self.builder.stream(self.cache.stream(self.naming, &labels)?)?;
            }
        }
        Ok(())
    }

    /// The next key of an object.
    fn key(&mut self, object: &mut Container) -> Result<Option<Cow<'a, [u8]>>, PushError> {
        if !self.json.item(object)? {
            return Ok(None);
        }
        let key = self.json.string()?;
        self.json.expect(b':')?;
        Ok(Some(key.text()))
    }

    /// Reads a stream and returns its labels, which may follow the entries.
    fn stream(&mut self, shape: Shape) -> Result<String, PushError> {
        let mut object = self.json.open(b'{', "a stream object")?;
        let (mut labels, mut has_entries, mut odd) = (None, false, UnknownFields::default());
        while let Some(key) = self.key(&mut object)? {
            match Field::of(&key) {
                Field::Labels if self.json.null()? => {}
                Field::Labels if &*key == b"labels" && self.json.peek()? == Some(b'"') => {
                    labels = Some(utf8(&self.json.string()?.text())?);
                }
                Field::Labels => labels = Some(self.label_set()?),
                Field::Entries => {
                    has_entries = true;
                    self.entries()?;
                }
                Field::Other => self.odd(&key, &mut odd)?,
            }
        }
        odd.check(&Fields::of(shape), labels.is_some(), has_entries)?;
        Ok(labels.unwrap_or_else(|| "{}".to_owned()))
    }

    /// Skips an unknown field, and records the type of its value.
    #[cold]
    fn odd(&mut self, key: &[u8], odd: &mut UnknownFields) -> Result<(), PushError> {
        self.json.peek()?;
        let start = self.json.at();
        self.json.skip_value()?;
        odd.note(key, self.json.since(start));
        Ok(())
    }

    /// Reads labels into the string that a protobuf push would carry, so that label names are validated in one place.
    fn label_set(&mut self) -> Result<String, PushError> {
        let mut labels = BTreeMap::new();
        let mut object = self.json.open(b'{', "an object of labels")?;
        while let Some(key) = self.key(&mut object)? {
            let value = self.label_value()?;
            labels.insert(utf8(&key)?, utf8(&value)?);
        }
        let mut text = String::from("{");
        for (name, value) in &labels {
            let separator = if text.len() > 1 { ", " } else { "" };
            text.extend([separator, name, "=", &crate::push::labeling::labels::quoted(value)]);
        }
        text.push('}');
        Ok(text)
    }

    /// Reads a string, or the JSON text of any other value. `null` becomes an empty value.
    fn label_value(&mut self) -> Result<Cow<'a, [u8]>, PushError> {
        if self.json.peek()? == Some(b'"') {
            return Ok(self.json.string()?.text());
        }
        let other = self.other()?;
        Ok(Cow::Borrowed(self.json.body(other)))
    }

    /// The span of a value that is not a string. It is empty for `null`.
    #[cold]
    fn other(&mut self) -> Result<Span, PushError> {
        if self.json.null()? {
            return Ok(Span::default());
        }
        let start = self.json.at();
        self.json.skip_value()?;
        Ok(Span::new(start, self.json.at()))
    }

    fn entries(&mut self) -> Result<(), PushError> {
        if self.json.null()? {
            return Ok(());
        }
        let mut array = self.json.open(b'[', "an array of entries")?;
        while self.json.item(&mut array)? {
            match self.json.peek()? {
                Some(b'{') => self.entry_v0()?,
                _ if self.json.null()? => {}
                _ => self.entry_v1()?,
            }
        }
        Ok(())
    }

    fn entry_v1(&mut self) -> Result<(), PushError> {
        let mut array = self.json.open(b'[', "an entry `[\"<ns>\", \"<line>\"]`")?;
        let mark = self.builder.metadata_mark();
        let mut line = Span::default();
        if !self.json.item(&mut array)? {
            return Err(self.json.error("an entry needs a timestamp"));
        }
        let timestamp = self.nanoseconds()?;
        if self.json.item(&mut array)? {
            line = self.text()?;
            if self.json.item(&mut array)? {
                if !self.json.null()? {
                    self.metadata()?;
                }
                while self.json.item(&mut array)? {
                    self.json.skip_value()?;
                }
            }
        }
        self.builder.entry(timestamp, line, mark)
    }

    fn nanoseconds(&mut self) -> Result<i64, PushError> {
        if self.json.peek()? != Some(b'"') {
            return Err(self.unquoted_time()?);
        }
        let text = self.json.string()?.text();
        number(&text).ok_or_else(|| {
            let text = String::from_utf8_lossy(&text);
            let way_out = time_units::read(&text).map(|time| format!("; write it as \"{time}\""));
            PushError::invalid(format!(
                "timestamp `{text}` is not a string of nanoseconds since 1970{}",
                way_out.unwrap_or_default()
            ))
        })
    }

    /// The error for a timestamp that is not a string.
    #[cold]
    fn unquoted_time(&mut self) -> Result<PushError, PushError> {
        let start = self.json.at();
        self.json.skip_value()?;
        let text = String::from_utf8_lossy(self.json.since(start));
        let time = time_units::read(&text).map_or("1767225600000000000".to_owned(), |time| time.to_string());
        let why =
            format!("timestamp `{text}` is not a string: write it as \"{time}\", nanoseconds since 1970");
        Ok(self.json.error(&why))
    }

    fn metadata(&mut self) -> Result<(), PushError> {
        let mut object = self.json.open(b'{', "an object of structured metadata")?;
        while self.json.item(&mut object)? {
            let name = self.string_span()?;
            self.json.expect(b':')?;
            if self.json.peek()? == Some(b'n') && self.json.null()? {
                continue;
            }
            let value = self.text()?;
            let (name, value) = (self.builder.utf8(name)?, self.builder.utf8(value)?);
            self.builder.metadata(name, value)?;
        }
        Ok(())
    }

    fn entry_v0(&mut self) -> Result<(), PushError> {
        let mark = self.builder.metadata_mark();
        let (mut timestamp, mut line) = (0, Span::default());
        let mut object = self.json.open(b'{', "an entry object")?;
        let (mut has_line, mut odd) = (false, UnknownFields::default());
        while let Some(key) = self.key(&mut object)? {
            match &*key {
                b"ts" | b"timestamp" => timestamp = self.rfc3339()?,
                b"line" => {
                    has_line = true;
                    line = self.text()?;
                }
                b"structuredMetadata" | b"structured_metadata" | b"metadata" => {
                    if !self.json.null()? {
                        self.metadata()?;
                    }
                }
                _ => self.odd(&key, &mut odd)?,
            }
        }
        odd.check_line(has_line)?;
        self.builder.entry(timestamp, line, mark)
    }

    /// Reads the timestamp of a legacy entry: RFC 3339 or nanoseconds.
    fn rfc3339(&mut self) -> Result<i64, PushError> {
        if self.json.peek()? != Some(b'"') {
            return Err(self.unquoted_time()?);
        }
        let text = self.json.string()?.text();
        if let Some(time) = number(&text) {
            return Ok(time);
        }
        let text = String::from_utf8_lossy(&text);
        let time: Option<jiff::Timestamp> = text.parse().ok();
        // An RFC 3339 time is unambiguous, so the unit need not be guessed.
        self.builder.times_are_exact();
        time.and_then(|time| i64::try_from(time.as_nanosecond()).ok()).ok_or_else(|| {
            PushError::invalid(format!("timestamp `{text}` is not a time such as `2026-01-31T12:00:00.5Z`"))
        })
    }

    fn string_span(&mut self) -> Result<Span, PushError> {
        match self.json.string()? {
            Str::Plain { start, end, .. } => Ok(Span::new(start, end)),
            Str::Escaped(text) => self.builder.add_text(&text),
        }
    }

    /// Reads a string, or the JSON text of any other value.
    fn text(&mut self) -> Result<Span, PushError> {
        if self.json.peek()? == Some(b'"') { self.string_span() } else { self.other() }
    }
}

fn number(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let number = std::str::from_utf8(text).ok().filter(|_| digits.iter().all(u8::is_ascii_digit));
    number.and_then(|number| number.parse().ok())
}

fn utf8(text: &[u8]) -> Result<String, PushError> {
    match std::str::from_utf8(text) {
        Ok(text) => Ok(text.to_owned()),
        Err(error) => Err(PushError::invalid(format!("couldn't parse labels: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::{Shape, decode};
    use crate::push::batch::PushBatch;
    use crate::push::error::PushError;
    use crate::push::labeling::stream_cache::{Naming, StreamCache};

    fn read(body: &str, shape: Shape) -> Result<PushBatch, PushError> {
        let naming = Naming { tenant: "t", service_name_sources: &[] };
        decode(Bytes::copy_from_slice(body.as_bytes()), shape, naming, &StreamCache::default())
    }

    /// Prints a batch as `labels timestamp line key=value…`, one entry a line.
    fn print(batch: &PushBatch) -> String {
        let mut out = Vec::new();
        for stream in batch.streams() {
            batch.for_each_entry(stream, |entry| {
                let pairs: String = entry.metadata.iter().map(|(n, v)| format!(" {n}={v}")).collect();
                let line = String::from_utf8_lossy(entry.line);
                out.push(format!("{} {} {line:?}{pairs}", stream.labels(), entry.timestamp));
            });
        }
        out.join("\n")
    }

    fn check(body: &str, expected: &str) {
        let batch = read(body, Shape::V1).unwrap_or_else(|error| panic!("{body}: {error}"));
        assert_eq!(print(&batch), expected, "{body}");
    }

    fn values(values: &str) -> String {
        format!(r#"{{"streams":[{{"stream":{{"a":"b"}},"values":[{values}]}}]}}"#)
    }

    fn labels(labels: &str) -> String {
        format!(r#"{{"streams":[{{"values":[["1","x"]],"stream":{labels}}}]}}"#)
    }

    #[test]
    fn entries_are_read() {
        check(&values(r#"["1","x"]"#), r#"{a="b"} 1 "x""#);
        check(&values(r#"["-1","x",{"k":"v","l":""}]"#), r#"{a="b"} -1 "x" k=v l="#);
        check(&values(r#"["1"]"#), r#"{a="b"} 1 """#);
        check(&values(r#"["1","x",{},"more",[{}]]"#), r#"{a="b"} 1 "x""#);
        check(&values(r#"null,["1","x"],null"#), r#"{a="b"} 1 "x""#);
        check(&values(" [ \"1\" ,\n\"x\" ] "), r#"{a="b"} 1 "x""#);
        check(&values(""), "");
        check(
            &values(r#"["1","a\"b\\c\/\n\t\u00e9\ud83d\ude00\ud83d!"]"#),
            "{a=\"b\"} 1 \"a\\\"b\\\\c/\\n\\té😀\u{FFFD}!\"",
        );
    }

    #[test]
    fn labels_are_read_leniently() {
        check(&labels(r#"{"a":5,"b":true}"#), r#"{a="5", b="true"} 1 "x""#);
        check(&labels(r#"{"a":"b","a":"c"}"#), r#"{a="c"} 1 "x""#);
        check(&labels(r#"{"a":"","b":"c"}"#), r#"{b="c"} 1 "x""#);
        check(&labels("{}"), r#"{} 1 "x""#);
        check(r#"{"foo":[{"x":"]"}],"streams":[{"x":1,"values":[["1","x"]]}]} zzz"#, r#"{} 1 "x""#);
        check(r#"{"streams":[{"stream":{"a":"b"},"values":null}]}"#, "");
        check(&labels(r#"{"a":"日本 \"q\" \\ \n"}"#), r#"{a="日本 \"q\" \\ \n"} 1 "x""#);
    }

    #[test]
    fn the_legacy_format_is_parsed() {
        check(
            &values(
                r#"{"ts":"1","line":"x","structuredMetadata":{"k":"v"}},{"ts":"2","metadata":null,"line":"y"}"#,
            ),
            "{a=\"b\"} 1 \"x\" k=v\n{a=\"b\"} 2 \"y\"",
        );
        let body = r#"{"streams":[{"labels":"{a=\"b\"}","entries":[{"ts":"1970-01-01T00:00:01.5Z","line":"x","y":1},{"line":"z"}]}]}"#;
        for shape in [Shape::V0, Shape::V1] {
            assert_eq!(print(&read(body, shape).unwrap()), "{a=\"b\"} 1500000000 \"x\"\n{a=\"b\"} 0 \"z\"");
        }
    }

    #[test]
    fn an_empty_stream_list_is_not_an_error() {
        for body in [
            r#"{"streams":[]}"#,
            r#"{"streams":null}"#,
            r#"{"Streams":[null]}"#,
            r#"{"x":1,"streams":[]}"#,
            r#"{"from":{"host":"a"},"streams":[]}"#,
        ] {
            check(body, "");
        }
    }

    #[test]
    fn values_of_any_json_type_are_accepted_as_text() {
        check(
            &values(
                r#"["1","x",{"n":5.5,"t":true,"o":{"city":"Ghent"},"l":[1,"a"],"nothing":null,"s":"v"}]"#,
            ),
            r#"{a="b"} 1 "x" n=5.5 t=true o={"city":"Ghent"} l=[1,"a"] s=v"#,
        );
        check(
            &values(r#"["1",5],["2",{"a":1}],["3",null],["4","x",null]"#),
            "{a=\"b\"} 1 \"5\"\n{a=\"b\"} 2 \"{\\\"a\\\":1}\"\n{a=\"b\"} 3 \"\"\n{a=\"b\"} 4 \"x\"",
        );
        check(&labels(r#"{"a":{"b":1},"c":null}"#), r#"{a="{\"b\":1}"} 1 "x""#);
        check(&labels("null"), r#"{} 1 "x""#);
    }

    #[test]
    fn field_names_of_either_format_and_capitalized_ones_are_accepted() {
        check(r#"{"Streams":[{"Stream":{"a":"b"},"Values":[["1","x"]]}]}"#, r#"{a="b"} 1 "x""#);
        check(
            r#"{"streams":[{"labels":{"a":"b"},"entries":[["1","x"],{"ts":"2","line":"y"}]}]}"#,
            "{a=\"b\"} 1 \"x\"\n{a=\"b\"} 2 \"y\"",
        );
    }

    #[test]
    fn concatenated_pushes_are_accepted() {
        let [first, second] = [r#"["1","x"]"#, r#"["2","y"]"#].map(values);
        check(&format!("{first}\n{second}\n"), "{a=\"b\"} 1 \"x\"\n{a=\"b\"} 2 \"y\"");
    }

    #[test]
    fn a_timestamp_in_the_wrong_format_is_rejected_with_a_correction() {
        let nanoseconds = "1797710854250000000";
        for time in [r#""1797710854.25""#, "1797710854.25", "1797710854250", r#""2026-12-19T20:07:34.25Z""#] {
            let error = read(&values(&format!(r#"[{time},"x"]"#)), Shape::V1).unwrap_err();
            let said = error.message.contains("timestamp") && error.message.contains(nanoseconds);
            assert!(said, "{time}: {error}");
        }
        let old = r#"{"streams":[{"labels":"{}","entries":[{"ts":1797710854.25,"line":"x"}]}]}"#;
        let error = read(old, Shape::V0).unwrap_err();
        assert!(error.message.contains(nanoseconds), "{error}");
    }

    #[test]
    fn malformed_pushes_are_rejected() {
        for (body, status) in [
            ("{}", 422),
            ("null", 422),
            (r#"{"steams":[]}"#, 422),
            (r#"{"streams":null,"logs":[{"stream":{"a":"b"},"values":[["1","x"]]}]}"#, 422),
            ("", 400),
            ("  ", 400),
            ("hello", 400),
            ("[]", 400),
            (r#"{"streams""#, 400),
            (r#"{"streams":{}}"#, 400),
            (r#"{"streams":[{"stream":"{}"}]}"#, 400),
            (r#"{"streams":[{"stream":{"a":"b"},"values":[["1","x"]"#, 400),
            (r#"{"streams":[{"stream":{"a":"b"},"values":{}}]}"#, 400),
            (r#"{"streams":[{"stream":{"a":"b"},"lines":["x"]}]}"#, 400),
            (r#"{"streams":[{"lables":{"a":"b"},"values":[["1","x"]]}]}"#, 400),
            (&values(r#"[1,"x"]"#), 400),
            (&values(r#"["","x"]"#), 400),
            (&values(r#"["1.5","x"]"#), 400),
            (&values(r#"["+1","x"]"#), 400),
            (&values(r#"["99999999999999999999","x"]"#), 400),
            (&values(r#"["2024-01-01T00:00:00Z","x"]"#), 400),
            (&values("[]"), 400),
            (&values(r#"["1","x","k"]"#), 400),
            (&values(r#"["1","x\q"]"#), 400),
            (&values(r#"["1","x\u12"]"#), 400),
            (&values(r#"{"ts":"1","text":"x"}"#), 400),
            (&labels(r#"{"a.b":"c"}"#), 400),
            (&labels(r#"{"é":"c"}"#), 400),
        ] {
            let got = read(body, Shape::V1).map_err(|error| error.code.status()).err();
            assert_eq!(got, Some(status), "{body}");
        }
        let old = |entry: &str| format!(r#"{{"streams":[{{"labels":"{{}}","entries":[{entry}]}}]}}"#);
        for entry in [r#"{"ts":"yesterday"}"#, r#"{"ts":1}"#, "[]"] {
            assert!(read(&old(entry), Shape::V0).is_err(), "{entry}");
        }
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        let deep = format!(r#"{{"x":{}"#, "[".repeat(1 << 20));
        assert!(read(&deep, Shape::V1).is_err());
    }

    fn json() -> impl Strategy<Value = serde_json::Value> {
        let leaf = prop_oneof![
            Just(serde_json::Value::Null),
            any::<bool>().prop_map(Into::into),
            any::<i32>().prop_map(Into::into),
            "\\PC{0,5}".prop_map(Into::into),
        ];
        leaf.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Into::into),
                prop::collection::btree_map("[a-z]{1,3}", inner, 0..3)
                    .prop_map(|fields| serde_json::Value::Object(fields.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn no_json_value_type_causes_a_line_to_be_lost(line in json(), value in json(), label in json()) {
            let body = serde_json::json!({"streams": [
                {"stream": {"a": "b", "c": label}, "values": [["1", "neighbour"], ["2", line, {"k": value}]]},
            ]});
            let batch = read(&body.to_string(), Shape::V1).unwrap();
            prop_assert_eq!(batch.entry_count(), 2);
            prop_assert!(print(&batch).contains("neighbour"));
        }

        #[test]
        fn any_text_is_parsed_or_rejected(body in "[\\[\\]{}\",:0-9 \\\\untraslev\u{e9}]{0,60}") {
            let _ = read(&body, Shape::V1);
            let _ = read(&body, Shape::V0);
        }

        #[test]
        fn a_damaged_push_is_parsed_or_rejected(at in 0usize..90, with in "[\\[\\]{}\",:\\\\\u{e9}x]?") {
            let mut body = values(r#"["1","x\u00e9\n",{"k":"v"}],["2","y"]"#);
            if body.is_char_boundary(at) && at < body.len() {
                body.replace_range(at..at + 1, &with);
            }
            if let Ok(batch) = read(&body, Shape::V1) {
                print(&batch);
            }
        }

        #[test]
        fn entries_survive_any_json_writer(line in any::<String>(), name in "[a-z]{1,4}", value in any::<String>()) {
            let entry = serde_json::json!(["7", line, {name.clone(): value}]).to_string();
            let batch = read(&values(&entry), Shape::V1).unwrap();
            batch.for_each_entry(&batch.streams()[0], |entry| {
                assert_eq!((entry.timestamp, entry.line), (7, line.as_bytes()));
                assert_eq!(entry.metadata, [(name.as_str(), value.as_str())]);
            });
        }
    }
}
