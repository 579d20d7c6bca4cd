//! What a list shows of a line: its summary or its message, its pattern, and the values that the query has matched.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::ast::Stage;
use crate::formats::summary::shortened;
use crate::formats::{Event, FAILURE_FIELD, Formats};
use crate::message::{self, Definition};
use crate::search::highlight::Highlighter;
use crate::search::level::Level;
use crate::service::StreamServices;
use crate::stage::entry::EntryScratch;
use crate::stage::extract::Flow;

/// The maximum number of matched values of a line.
const MATCHES_MAX: usize = 8;
/// A longer message is not worth repeating in a response.
const MESSAGE_BYTES_MAX: usize = 32 << 10;

/// The `summary` of an entry in a response.
#[derive(Debug, Default, Serialize)]
pub struct LineSummary {
    /// The value of `log_pattern`.
    pattern: String,
    /// The two parts of the format's summary, or else the message and the header that its program has written.
    #[serde(skip_serializing_if = "String::is_empty")]
    text: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    /// If the format has no summary, the line without its envelopes, if it has any.
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    /// What the envelopes say besides the time, the status, a derived service, an exception, and the mark of a failure.
    #[serde(flatten)]
    values: BTreeMap<&'static str, String>,
    /// Names and values. An address in a network has no name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    matches: Vec<(String, String)>,
}

impl LineSummary {
    /// What a row shows instead of the line, if anything.
    pub(crate) fn row(&self) -> String {
        let shown = if self.text.is_empty() { &self.message } else { &self.text };

        format!("{shown} {}", self.detail).trim_end().to_owned()
    }

    fn add_match(&mut self, name: &str, value: &str) {
        let value = shortened(value.as_bytes());

        if !value.is_empty()
            && self.matches.len() < MATCHES_MAX
            && self.matches.iter().all(|(_, known)| *known != value)
        {
            self.matches.push((name.to_owned(), value.into_owned()));
        }
    }
}

/// Summarizes the lines that a query has returned.
#[derive(Debug)]
pub struct Summarizer {
    highlighter: Highlighter,
    entry: EntryScratch,
}

impl Summarizer {
    /// Whether a pipeline returns the stored lines. Other lines have the form that the user has chosen, and no pattern.
    pub fn applies_to(stages: &[Stage]) -> bool {
        !stages.iter().any(|stage| matches!(stage, Stage::LineFormat(_) | Stage::Unpack))
    }

    /// Starts on the lines of a pipeline.
    pub fn new(stages: &[Stage]) -> Self {
        Summarizer { highlighter: Highlighter::new(stages), entry: EntryScratch::default() }
    }

    /// Summarizes a line of the stream with these labels.
    pub fn summarize(
        &mut self,
        formats: &Formats,
        labels: &[(&str, &str)],
        line: &[u8],
        metadata: &[(&str, &str)],
    ) -> LineSummary {
        let Summarizer { highlighter, entry } = self;
        let mut summary = LineSummary::default();
        entry.formats = formats.for_stream(labels);
        let parts = entry.read_parts(line, metadata, Definition::Current);
        message::write(parts, Definition::Current, &mut summary.pattern);
        summary.values.extend(parts.exception().map(|cause| ("cause", shortened(cause).into_owned())));

        let mut services = StreamServices::new(labels);
        let service: &str = services.of_line(line, metadata);
        if !service.is_empty() && !labels.contains(&("service_name", service)) {
            summary.values.insert("service", service.to_owned());
        }

        entry.visit_fields(line, metadata, &mut |mut field| {
            let name = field.name;
            let value = String::from_utf8_lossy(field.value());

            if highlighter.matches_field(name, &value) {
                summary.add_match(name, &value);
            }
            if name == "status" {
                summary.values.entry("status").or_insert_with(|| shortened(value.as_bytes()).into_owned());
            }
            if name == FAILURE_FIELD && value == "true" {
                summary.values.insert("failure", value.into_owned());
            }
            Flow::Continue
        });

        let EntryScratch { formats, event, plain, .. } = entry;
        let line = plain.of(line);
        highlighter
            .addresses(&String::from_utf8_lossy(line))
            .for_each(|address| summary.add_match("", address));

        event.read_fields(formats);
        let values = [
            ("level", event.read_level(formats).map(Level::word).map(str::as_bytes)),
            ("host", event.header_value("host")),
            ("program", event.header_value("program").or_else(|| event.container())),
            ("repeated", event.header_value("repeated")),
        ];
        summary.values.extend(
            values.into_iter().filter_map(|(name, value)| Some((name, shortened(value?).into_owned()))),
        );

        let message = event.displayed_text(formats);
        let form = event.summary(formats);
        if form.is_none() && message != line.trim_ascii() && message.len() <= MESSAGE_BYTES_MAX {
            summary.message = String::from_utf8_lossy(message).into_owned();
        }

        if let Some(form) = form.or_else(|| event.message_before_header(formats)) {
            summary.text = form.text;
            summary.detail = form.detail;
        }
        summary
    }
}

/// What a line says, in one row of text: its summary or its message, followed by its cause. It keeps names and numbers.
pub fn sentence(
    formats: &Formats,
    labels: &[(&str, &str)],
    line: &[u8],
    metadata: &[(&str, &str)],
) -> String {
    let mut summarizer = Summarizer::new(&[]);
    let summary: LineSummary = summarizer.summarize(formats, labels, line, metadata);
    let parts = summarizer.entry.read_parts(line, metadata, Definition::Current);
    let (field, cause) = parts.sentence();
    let exception: Option<&str> = summary.values.get("cause").map(String::as_str);

    let whole = String::from_utf8_lossy(parts.line);
    let unwrapped = parts.event.filter(|_| cause.is_some() && field.is_none());
    let unwrapped = unwrapped.map(|(event, _)| String::from_utf8_lossy(event.message()));
    let choices = [Some(summary.text.as_str()), field, unwrapped.as_deref(), Some(summary.message.as_str())];
    let text: &str = choices.into_iter().flatten().find(|text| !text.is_empty()).unwrap_or(&whole);
    let first: &str = text.trim().lines().next().unwrap_or_default();
    let with_word = text.lines().find(|line| message::has_word(line.as_bytes()));
    let text: &str = with_word.filter(|_| exception.is_none()).map_or(first, str::trim);

    match cause.or(exception) {
        Some(cause) if text.starts_with('{') => cause.to_owned(),
        Some(cause) if !text.contains(cause) => format!("{}: {cause}", text.trim_end_matches(':')),
        _ => text.to_owned(),
    }
}

/// Where the exception of a text with a stack trace starts.
pub fn exception_start(text: &[u8]) -> Option<usize> {
    text.element_offset(crate::exception::find(text)?.first()?)
}

/// Whether a line of this service has the built-in format of a program, and not only envelopes.
pub fn has_built_in_format(service: &str, line: &[u8]) -> bool {
    let formats = Formats::default().for_stream(&[("service_name", service)]);
    let mut event = Event::default();

    formats.read(line, &mut event) && event.is_from_known_program(&formats)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};
    use proptest::sample::{Index, select};
    use serde_json::{Value, json};

    use super::{Summarizer, has_built_in_format, sentence};
    use crate::formats::{Formats, built_in};
    use crate::parse::parse_log;

    const HEADER: &str = "Sep 22 04:51:01 gate app[7]: ";
    const REQUEST: &str = r#"192.0.2.7 - - [22/Sep/2026:04:51:01 +0000] "GET /cart HTTP/1.1" 502 17"#;

    fn summary(search: &str, line: impl AsRef<[u8]>) -> Value {
        let log = parse_log(&format!(r#"{{a="b"}} | __search__={search:?}"#)).unwrap();

        json!(Summarizer::new(&log.stages).summarize(&Formats::default(), &[], line.as_ref(), &[]))
    }

    #[test]
    fn a_message_loses_only_its_envelopes_and_its_time() {
        let document = r#"{"msg":"paid","user":"guest"}"#;
        let embedded = format!("access of {REQUEST}");

        for message in ["disk full", document, &embedded] {
            assert_eq!(summary("", message)["message"], Value::Null);

            for line in [
                format!("{HEADER}{message}"),
                json!({"log": message}).to_string(),
                format!("2026-09-22 04:51:01 {message}"),
            ] {
                assert_eq!(summary("", &line)["message"], message, "{line}");
            }
        }

        for (header, message) in [
            ("[Tue Sep 22 04:51:01 2026]", "[error] [client 192.0.2.7] File does not exist: /a"),
            ("Sep 22 04:51:01", "Backup finished in time"),
            ("2026-09-22T04:51:01+02:00", "read config: done"),
            ("2026-09-22 04:51:01,120 - shop - WARNING -", "slow reply"),
            ("2026-09-22 04:51:01", "POST /cart"),
        ] {
            assert_eq!(summary("", format!("{header} {message}"))["message"], message);
        }
    }

    #[test]
    fn a_message_comes_before_the_header_of_its_program() {
        for (header, message, detail) in [
            ("41:M 03 Jan 2027 01:39:56.099 * ", "10000 changes in 60 seconds. Saving...", "41:M *"),
            ("LOG:  ", "checkpoint starting", "LOG"),
            ("2027/01/03 01:39:56 [error] 61#61: *729 ", "upstream timed out", "[error] 61#61: *729"),
            (
                "2027-01-03 01:39:56.099 UTC [54] shop@shop LOG:  ",
                "checkpoint starting",
                "[54] shop@shop LOG",
            ),
            (
                "2027-01-03T01:39:56.099000Z 0 [System] [MY-010931] [Server] ",
                "ready",
                "0 [System] [MY-010931] [Server]",
            ),
            (
                "[Sun Jan 03 01:39:56 2027] [error] [client 192.0.2.7] ",
                "No such file",
                "[error] [client 192.0.2.7]",
            ),
            ("2027-01-03T01:39:56.099+0000 I NETWORK  [listener] ", "waiting", "I NETWORK [listener]"),
        ] {
            let own = format!("{header}{message}");

            for line in [format!("{HEADER}{own}"), json!({"log": own}).to_string(), own] {
                let summary = summary("", &line);
                assert_eq!([&summary["text"], &summary["detail"]], [message, detail], "{line}");
            }
        }

        for line in [
            "error: maximum authentication attempts exceeded",
            "2026-09-22T04:51:01.120Z [7F2A81C0 error 'Default'] connection lost",
        ] {
            assert_eq!(summary("", line)["text"], Value::Null);
        }
    }

    #[test]
    fn a_sentence_is_the_message_and_its_cause() {
        for (line, expected) in [
            (
                r#"{"pid":7,"err":{"stack":"a\nb","message":"no lock 7"},"msg":"job failed"}"#,
                "job failed: no lock 7",
            ),
            (r#"{"message":"job failed","error":{"message":"no lock 7"}}"#, "job failed: no lock 7"),
            (r#"{"pid":7,"err":{"message":"no lock 7"}}"#, "no lock 7"),
            (r#"ts=1 msg="job done" err=null"#, "job done"),
            (&format!("{HEADER}disk full\n\tat Main.run"), "disk full"),
            (REQUEST, "502 GET /cart"),
            ("[3f0c9a2e] \n[3f0c9a2e] Shop::Gone (no cart):", "[3f0c9a2e] Shop::Gone (no cart):"),
        ] {
            assert_eq!(sentence(&Formats::default(), &[], line.as_bytes(), &[]), expected, "{line}");
        }
    }

    #[test]
    fn an_envelope_is_not_the_format_of_a_program() {
        assert!(has_built_in_format("shop", REQUEST.as_bytes()));
        assert!(!has_built_in_format("shop", format!("{HEADER}sold 7 items").as_bytes()));
    }

    #[test]
    fn the_values_of_removed_headers_are_reported() {
        assert_eq!(
            summary("", format!("{HEADER}message repeated 5 times: [ ERROR disk full]")),
            json!({
                "pattern": "disk full", "message": "disk full",
                "host": "gate", "program": "app", "repeated": "5", "level": "error",
            })
        );
        assert_eq!(summary("", format!("web-1  | {REQUEST}"))["program"], "web-1");
    }

    #[test]
    fn the_fields_of_a_shipper_do_not_replace_those_of_a_summary() {
        let line = json!({"path": "/var/log/access.log", "message": REQUEST}).to_string();

        assert_eq!(summary("", line)["text"], "502 GET /cart");
    }

    #[test]
    fn the_values_of_terms_without_a_negation_are_matches() {
        assert_eq!(
            summary("status>=500 OR size>99 OR -method=GET", REQUEST)["matches"],
            json!([["status", "502"]])
        );
        assert_eq!(
            summary("10.0.0.0/8 2001:db8::/32", "from 110.0.0.1, 10.0.0.1:22 and [2001:db8::7]:22")["matches"],
            json!([["", "10.0.0.1"], ["", "2001:db8::7"]])
        );
    }

    proptest! {
        #[test]
        fn any_part_of_a_sample_has_a_pattern(
            line in select(Vec::from_iter(built_in().iter().flat_map(|format| format.sample_lines()))),
            end in any::<Index>(),
        ) {
            for line in [line.to_owned(), format!("{HEADER}{line}"), json!({"message": line}).to_string()] {
                for part in [line.as_bytes(), &line.as_bytes()[..end.index(line.len())]] {
                    assert_ne!(summary("0.0.0.0/0 user:*", part)["pattern"], "");
                }
            }
        }
    }
}
