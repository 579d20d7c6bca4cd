//! Decodes OpenTelemetry pushes (`/otlp/v1/logs`) into streams, lines and structured metadata, as Loki does.
//!
//! A crafted request can make the generated messages a hundred times as large as their encoding, so a request is never decoded
//! as a whole. `request` iterates over it, and `record` maps one resource, scope or record at a time.

mod lenient;
mod names;
mod parts;
mod record;
mod request;
mod value;

use grapevine_base::config::limits::otlp::OtlpConfig;
use grapevine_pipeline::compression::Codec;

use crate::push::batch::{BatchBuilder, PushBatch};
use crate::push::body::content::{self, Encoding, Format};
use crate::push::error::PushError;
use crate::push::labeling::stream_cache::Naming;
use bytes::Bytes;
pub use grapevine_base::config::limits::otlp as attributes;

/// The two formats of a request. Unlike the Loki push, the type must be one of the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtlpFormat {
    /// `application/x-protobuf`.
    Protobuf,
    /// `application/json`.
    Json,
}

impl OtlpFormat {
    /// Reads `Content-Type`, in any case and whatever parameters it has.
    ///
    /// # Errors
    /// Any other type.
    pub fn of(header: Option<&str>) -> Result<Self, PushError> {
        let header = header.unwrap_or_default();
        match content::media_type(header).as_deref() {
            Ok("application/x-protobuf" | "application/protobuf") => Ok(OtlpFormat::Protobuf),
            Ok("application/json") => Ok(OtlpFormat::Json),
            _ => Err(PushError::invalid(format!("content type: {header} is not supported"))),
        }
    }
}

/// Decompresses a body. Unlike in a Loki push, `snappy` applies to both JSON and protobuf. The Collector has used that
/// name for both the block and the framed format.
///
/// # Errors
/// The encoding is not supported, or the body is corrupt or exceeds a limit.
pub fn unpack(body: &Bytes, content_encoding: Option<&str>) -> Result<Bytes, PushError> {
    content::check_compressed_size(body)?;
    let name = content_encoding.unwrap_or_default().trim();
    if name.eq_ignore_ascii_case("snappy") && Codec::of(body) != Some(Codec::Snappy) {
        return content::snappy_block(body);
    }
    match Encoding::of(Some(name)) {
        Ok(Encoding::Plain) => content::decompress_undeclared(body),
        Ok(encoding) => content::unpack(body, encoding, Format::Json),
        Err(_) => Err(PushError::invalid(format!(
            "unsupported content encoding {name}: use gzip, zstd, lz4, snappy, deflate, bzip2 or xz"
        ))),
    }
}

/// Decodes a decompressed request. `now` is the timestamp for records that have none, in nanoseconds.
///
/// # Errors
/// The body is not an `ExportLogsServiceRequest`, an attribute name cannot be converted to a label name, or a limit is
/// exceeded.
pub fn decode(
    body: &Bytes,
    format: OtlpFormat,
    config: &OtlpConfig,
    naming: Naming<'_>,
    now: i64,
) -> Result<PushBatch, PushError> {
    let mut mapping = record::Mapping::new(BatchBuilder::new(Bytes::new()), config, naming, now);
    match format {
        OtlpFormat::Protobuf => request::protobuf(body, &mut mapping)?,
        OtlpFormat::Json => request::json(body, &mut mapping)?,
    }
    mapping.finish(body)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use grapevine_base::config::limits::otlp::OtlpConfig;
    use grapevine_pipeline::compression::{Codec, samples};
    use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
    use proptest::prelude::*;
    use prost::Message;

    use super::{OtlpFormat, content, decode, unpack};
    use crate::push::batch::PushBatch;
    use crate::push::error::PushError;
    use crate::push::labeling::service_name::DEFAULT_SOURCES;
    use crate::push::labeling::stream_cache::Naming;

    const NOW: i64 = 99;

    fn read(body: &[u8], format: OtlpFormat, config: &str) -> Result<PushBatch, PushError> {
        let config: OtlpConfig = toml::from_str(config).unwrap();
        let sources = DEFAULT_SOURCES.map(String::from);
        let naming = Naming { tenant: "t", service_name_sources: &sources };
        let mut batch = decode(&Bytes::copy_from_slice(body), format, &config, naming, NOW)?;
        for entry in 0..batch.entries.len() {
            batch.normalise_metadata(entry)?;
        }
        Ok(batch)
    }

    fn print(batch: &PushBatch) -> String {
        let mut out = Vec::new();
        for stream in batch.streams() {
            batch.for_each_entry(stream, |entry| {
                let pairs: String = entry.metadata.iter().map(|(n, v)| format!(" {n}={v}")).collect();
                let line = String::from_utf8_lossy(entry.line);
                out.push(format!("{} {} {line}{pairs}", stream.labels(), entry.timestamp));
            });
        }
        out.join("\n")
    }

    fn check(config: &str, resource: &str, scope: &str, records: &str, expected: &str) {
        let json = format!(
            r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{records}],"scope":{scope}}}],"resource":{resource}}}]}}"#
        );
        let batch =
            read(json.as_bytes(), OtlpFormat::Json, config).unwrap_or_else(|error| panic!("{json}: {error}"));
        assert_eq!(print(&batch), expected, "{json}");
        let request: ExportLogsServiceRequest = serde_json::from_str(&json).unwrap();
        let batch = read(&request.encode_to_vec(), OtlpFormat::Protobuf, config).unwrap();
        assert_eq!(print(&batch), expected, "{json}");
    }

    const EMPTY: &str = "{}";

    #[test]
    fn a_record_becomes_a_line_with_metadata() {
        check(
            "",
            r#"{"attributes":[{"key":"service.name","value":{"stringValue":"web"}},{"key":"host.ip","value":{"intValue":"5"}}]}"#,
            r#"{"name":"lib","version":"2","droppedAttributesCount":3,"attributes":[{"key":"a.b","value":{"boolValue":true}}]}"#,
            r#"{"timeUnixNano":"7","observedTimeUnixNano":"8","severityNumber":9,"severityText":"INFO","body":{"stringValue":"hello"},"attributes":[{"key":"m","value":{"kvlistValue":{"values":[{"key":"x.y","value":{"doubleValue":1.5}}]}}}],"droppedAttributesCount":1,"flags":1,"traceId":"000102030405060708090a0b0c0d0e0f","spanId":"0001020304050607","eventName":"e"}"#,
            r#"{service_name="web"} 7 hello a_b=true dropped_attributes_count=1 event_name=e flags=1 host_ip=5 m_x_y=1.5 observed_timestamp=8 scope_dropped_attributes_count=3 scope_name=lib scope_version=2 severity_number=9 severity_text=INFO span_id=0001020304050607 trace_id=000102030405060708090a0b0c0d0e0f"#,
        );
    }

    #[test]
    fn times_fall_back_to_the_observed_one_and_to_now() {
        let records = r#"{"observedTimeUnixNano":"8","body":{"stringValue":"a"}},{"body":{"intValue":"1"}},{"timeUnixNano":"3"}"#;
        check(
            "",
            EMPTY,
            EMPTY,
            records,
            "{service_name=\"unknown_service\"} 8 a\n{service_name=\"unknown_service\"} 99 1\n\
             {service_name=\"unknown_service\"} 3 ",
        );
    }

    #[test]
    fn fields_and_severities_may_be_named_as_in_the_schema() {
        let body = r#"{"resource_logs":[{"scope_logs":[{"log_records":[{"time_unix_nano":"1",
            "severity_number":"SEVERITY_NUMBER_WARN2","body":{"string_value":"x"}}]}]}]}"#;
        let batch = read(body.as_bytes(), OtlpFormat::Json, "").unwrap();
        assert_eq!(print(&batch), r#"{service_name="unknown_service"} 1 x severity_number=14"#);
    }

    /// Python's `MessageToJson` writes IDs in base64 and severities by name. Scripts compute timestamps by multiplying
    /// seconds.
    #[test]
    fn ids_times_and_severities_are_parsed_in_the_formats_that_clients_send() {
        let check = |record: &str, expected: &str| {
            let body = format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{{{record}}}]}}]}}]}}"#);
            let batch = read(body.as_bytes(), OtlpFormat::Json, "")
                .unwrap_or_else(|error| panic!("{record}: {error}"));
            assert_eq!(
                print(&batch),
                format!(r#"{{service_name="unknown_service"}} {expected}"#),
                "{record}"
            );
        };
        let ids = "1  span_id=eee19b7ec3c1b174 trace_id=5b8efff798038103d269b633813fc60c";
        for (trace, span) in [
            ("5B8EFFF798038103D269B633813FC60C", "EEE19B7EC3C1B174"),
            ("W47/95gDgQPSabYzgT/GDA==", "7uGbfsPBsXQ="),
            ("5b8efff7-9803-8103-d269-b633813fc60c", "eee19b7ec3c1b174"),
        ] {
            check(&format!(r#""timeUnixNano":"1","traceId":"{trace}","spanId":"{span}""#), ids);
        }
        for severity in [r#""SEVERITY_NUMBER_ERROR""#, r#""ERROR""#, r#""17""#, "17", "17.0"] {
            check(&format!(r#""timeUnixNano":"1","severityNumber":{severity}"#), "1  severity_number=17");
        }
        for time in [
            "1.79771085425e18",
            "1797710854250000000.0",
            r#""1797710854.25""#,
            r#""2026-12-19T20:07:34.25Z""#,
        ] {
            check(&format!(r#""timeUnixNano":{time}"#), "1797710854250000000 ");
        }
        check(r#""timeUnixNano":"1","body":{"intValue":5.0}"#, "1 5");
    }

    #[test]
    fn a_misspelt_field_is_rejected_at_every_level_that_would_lose_something() {
        let body = r#"{"resourceLogs":[{"resource":{"attributes":[{"key":"a","value":{"stringValue":"b"}}]},"scopeLogs":[{"logRecords":[
            {"timeUnixNano":"1","body":{"stringValue":"x"}}]}]}]}"#;
        read(body.as_bytes(), OtlpFormat::Json, "").unwrap();
        for name in [
            "resourceLogs",
            "resource",
            "attributes",
            "value",
            "stringValue",
            "scopeLogs",
            "logRecords",
            "body",
        ] {
            for written in [name.replacen('o', "", 1), name.replacen('e', "ee", 1), format!("{name}x")] {
                let misspelt = body.replace(&format!("\"{name}\""), &format!("\"{written}\""));
                if misspelt == body {
                    continue;
                }
                let error = read(misspelt.as_bytes(), OtlpFormat::Json, "").unwrap_err();
                assert!(
                    error.message.contains(&format!("unknown field `{written}`; did you mean `{name}`?")),
                    "{error}"
                );
            }
        }
    }

    #[test]
    fn older_otlp_schemas_are_accepted() {
        let body = r#"{"resourceLogs":[{"instrumentationLibraryLogs":[{"instrumentationLibrary":{"name":"n"},
            "logs":[{"timeUnixNano":"1","body":{"stringValue":"x"}}]}]}]}"#;
        let batch = read(body.as_bytes(), OtlpFormat::Json, "").unwrap();
        assert_eq!(print(&batch), r#"{service_name="unknown_service"} 1 x scope_name=n"#);
    }

    #[test]
    fn attributes_in_any_script_cause_no_line_to_be_lost() {
        let record = r#"{"timeUnixNano":"1","attributes":[{"key":"Москва","value":{"stringValue":"123"}}]}"#;
        check("", EMPTY, EMPTY, record, r#"{service_name="unknown_service"} 1  Moskva=123"#);
    }

    /// Covers fields that protobuf's JSON mapping omits, writes as strings, or writes as `null`.
    #[test]
    fn json_is_read_as_the_collector_writes_it() {
        let written = |record: &str, expected: &str| {
            let body = format!(
                r#"{{"resourceLogs":[null,{{"resource":{{"attributes":null,"entityRefs":[{{"type":"service","idKeys":["a"]}}]}},
                "scopeLogs":[{{"scope":null,"logRecords":[{record}]}}]}}]}}"#
            );
            let batch = read(body.as_bytes(), OtlpFormat::Json, "")
                .unwrap_or_else(|error| panic!("{record}: {error}"));
            let printed = print(&batch);
            assert_eq!(
                printed.strip_prefix(r#"{service_name="unknown_service"} "#),
                Some(expected),
                "{record}"
            );
        };
        let attribute =
            |value: &str| format!(r#"{{"timeUnixNano":"1","attributes":[{{"key":"a","value":{value}}}]}}"#);
        written(&attribute(r#"{"arrayValue":{}}"#), "1  a=[]");
        written(&attribute(r#"{"kvlistValue":{}}"#), "1 ");
        written(&attribute(r#"{"doubleValue":"1.5"}"#), "1  a=1.5");
        written(&attribute(r#"{"doubleValue":"NaN"}"#), "1  a=NaN");
        written(&attribute(r#"{"doubleValue":"-Infinity"}"#), "1  a=-Infinity");
        written(&attribute(r#"{"arrayValue":{"values":[{"doubleValue":"2"},{}]}}"#), "1  a=[2,null]");
        written(&attribute("null"), "1  a=");
        written(
            r#"{"timeUnixNano":1,"severityNumber":"9","flags":"1","droppedAttributesCount":"2"}"#,
            "1  dropped_attributes_count=2 flags=1 severity_number=9",
        );
        written(
            r#"{"timeUnixNano":"1","severityText":null,"traceId":null,"spanId":"","attributes":null,"body":null}"#,
            "1 ",
        );
        written(
            r#"{"timeUnixNano":null,"observedTimeUnixNano":"8","attributes":[{"value":{"stringValue":"x"}}]}"#,
            "8  key_=x",
        );
    }

    #[test]
    fn service_names_come_from_label_attributes() {
        let attribute =
            |key: &str| format!(r#"{{"attributes":[{{"key":"{key}","value":{{"stringValue":"x"}}}}]}}"#);
        let record = r#"{"timeUnixNano":"1"}"#;
        check("", &attribute("k8s.job.name"), EMPTY, record, r#"{k8s_job_name="x", service_name="x"} 1 "#);
        check(
            "",
            &attribute("cloud.region"),
            EMPTY,
            record,
            r#"{cloud_region="x", service_name="unknown_service"} 1 "#,
        );
        check("", &attribute("app"), EMPTY, record, r#"{service_name="unknown_service"} 1  app=x"#);
    }

    #[test]
    fn attribute_rules_drop_attributes_or_make_them_labels() {
        let config = r#"
            resource_attributes.attributes_config = [{ action = "drop", attributes = ["secret"] }]
            log_attributes = [{ action = "index_label", attributes = ["env"] }]
            severity_text_as_label = true
        "#;
        let resource = r#"{"attributes":[{"key":"secret","value":{"stringValue":"x"}}]}"#;
        let record = |env: &str, at: u8| {
            format!(
                r#"{{"timeUnixNano":"{at}","severityText":"W","attributes":[{{"key":"env","value":{{"stringValue":"{env}"}}}}]}}"#
            )
        };
        let records = [record("a", 1), record("b", 2), record("a", 3)].join(",");
        let line = |env, at| {
            format!(
                r#"{{env="{env}", service_name="unknown_service", severity_text="W"}} {at}  severity_text=W"#
            )
        };
        let json = format!(
            r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{records}]}}],"resource":{resource}}}]}}"#
        );
        let batch = read(json.as_bytes(), OtlpFormat::Json, config).unwrap();
        assert_eq!(batch.streams().len(), 2);
        let printed = print(&batch);
        let mut lines: Vec<_> = printed.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, [line("a", 1), line("a", 3), line("b", 2)]);
    }

    #[test]
    fn an_invalid_request_is_rejected() {
        let record =
            |record: &str| format!(r#"{{"resourceLogs":[{{"scopeLogs":[{{"logRecords":[{record}]}}]}}]}}"#);
        for (body, status) in [
            ("{}".to_owned(), 422),
            (record(""), 422),
            (String::new(), 400),
            ("[]".to_owned(), 400),
            ("{".to_owned(), 400),
            (r#"{"resourceLogs":{}}"#.to_owned(), 400),
            (record("5"), 400),
            (record(r#"{"timeUnixNano":"x"}"#), 400),
            (record(r#"{"traceId":"00"}"#), 400),
            (record(r#"{"traceId":"zz"}"#), 400),
            (record(&format!(r#"{{"body":{}}}"#, "[".repeat(100_000))), 400),
        ] {
            let got = read(body.as_bytes(), OtlpFormat::Json, "").map_err(|error| error.code.status()).err();
            assert_eq!(got, Some(status), "{body:.200}");
        }
        for (body, status) in [
            (&b""[..], 422),
            (b"\x0A\x00", 422),
            (b"\xFF", 400),
            (b"\x0A\x05", 400),
            (b"\x0A\x02\x0A\x01", 400),
        ] {
            let got = read(body, OtlpFormat::Protobuf, "").map_err(|error| error.code.status()).err();
            assert_eq!(got, Some(status), "{body:x?}");
        }
    }

    #[test]
    fn only_json_and_protobuf_content_types_are_accepted_in_any_spelling() {
        for json in
            ["application/json", "application/json; charset=utf-8", "Application/JSON", "application/json;"]
        {
            assert_eq!(OtlpFormat::of(Some(json)), Ok(OtlpFormat::Json), "{json}");
        }
        assert_eq!(OtlpFormat::of(Some("application/x-protobuf")), Ok(OtlpFormat::Protobuf));
        for other in [None, Some(""), Some("text/plain"), Some("application/json; charset")] {
            assert_eq!(OtlpFormat::of(other).map_err(|error| error.code.status()), Err(400));
        }
    }

    #[test]
    fn every_compression_of_the_collector_is_accepted() {
        let text = b"\x0Atext text text text";
        for (name, packing) in [
            ("gzip", Codec::Gzip),
            ("zlib", Codec::Zlib),
            ("deflate", Codec::Zlib),
            ("zstd", Codec::Zstd),
            ("lz4", Codec::Lz4),
            ("snappy", Codec::Snappy),
            ("x-snappy-framed", Codec::Snappy),
        ] {
            let body = samples::packed(packing, text).into();
            assert_eq!(unpack(&body, Some(name)).as_deref(), Ok(&text[..]), "{name}");
            assert_eq!(unpack(&body, None).as_deref(), Ok(&text[..]), "{name}, not named");
            let plain = unpack(&Bytes::from_static(b"text that is not packed"), Some(name));
            assert_eq!(plain.unwrap_err().code.status(), 400, "{name}");
        }
        let block = content::compress_snappy(text).into();
        assert_eq!(unpack(&block, Some("snappy")).as_deref(), Ok(&text[..]));
        assert_eq!(unpack(&Bytes::from_static(text), None).as_deref(), Ok(&text[..]));
        let refused = unpack(&Bytes::new(), Some("br")).unwrap_err().message;
        assert!(refused.starts_with("unsupported content encoding br: use gzip"), "{refused}");
    }

    proptest! {
        #[test]
        fn any_body_is_parsed_or_rejected(body in prop::collection::vec(any::<u8>(), 0..150)) {
            let _ = read(&body, OtlpFormat::Protobuf, "");
            let _ = read(&body, OtlpFormat::Json, "");
            for encoding in ["gzip", "zstd", "lz4"] {
                let _ = unpack(&Bytes::from(body.clone()), Some(encoding));
            }
        }

        #[test]
        fn a_damaged_request_is_parsed_or_rejected(at in 0usize..200, to in any::<u8>()) {
            let json = r#"{"resourceLogs":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"w"}}]},"scopeLogs":[{"scope":{"name":"s"},"logRecords":[{"timeUnixNano":"1","body":{"arrayValue":{"values":[{"intValue":"1"}]}},"attributes":[{"key":"a","value":{"boolValue":true}}]}]}]}]}"#;
            let request: ExportLogsServiceRequest = serde_json::from_str(json).unwrap();
            for (mut body, format) in [
                (request.encode_to_vec(), OtlpFormat::Protobuf),
                (json.as_bytes().to_vec(), OtlpFormat::Json)
            ] {
                if let Some(byte) = body.get_mut(at) {
                    *byte = to;
                }
                if let Ok(batch) = read(&body, format, "") {
                    print(&batch);
                }
            }
        }
    }
}
