//! Push requests that must be rejected, with the expected responses. Unit tests pass them to the decoder, and
//! end-to-end tests send them over a socket.

/// A request that is rejected under Loki's default limits (`reject_old_samples` on).
#[derive(Debug)]
pub struct BadRequest {
    /// The request path.
    pub path: &'static str,
    /// `Content-Type`; empty for none.
    pub content_type: &'static str,
    /// `Content-Encoding`; empty for none.
    pub content_encoding: &'static str,
    /// The body. In a text body, `{NOW}` is replaced with the current time in nanoseconds.
    pub body: &'static [u8],
    /// The expected status.
    pub status: u16,
    /// A substring of the expected response.
    pub text: &'static str,
}

const LOKI: &str = "/loki/api/v1/push";
const PROM: &str = "/api/prom/push";
const OTLP: &str = "/otlp/v1/logs";
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";

const fn bad(
    path: &'static str,
    content_type: &'static str,
    body: &'static [u8],
    status: u16,
    text: &'static str,
) -> BadRequest {
    BadRequest { path, content_type, content_encoding: "", body, status, text }
}

const fn packed(
    path: &'static str,
    content_encoding: &'static str,
    body: &'static [u8],
    text: &'static str,
) -> BadRequest {
    BadRequest { path, content_type: JSON, content_encoding, body, status: 400, text }
}

const NO_STREAMS: &str = "error at least one valid stream is required for ingestion";

/// All bad requests.
pub const BAD_REQUESTS: &[BadRequest] = &[
    // Headers.
    bad(LOKI, "", b"{}", 400, "mime: no media type"),
    bad(LOKI, "application/", b"{}", 400, "mime: expected token after slash"),
    bad(LOKI, "a b/c", b"{}", 400, "mime: expected slash after first token"),
    bad(LOKI, "a/b/c", b"{}", 400, "mime: unexpected content after media subtype"),
    bad(LOKI, "application/json; charset", b"{}", 400, "mime: invalid media parameter"),
    bad(LOKI, "text/plain", b"{}", 400, "snappy: corrupt input"),
    packed(LOKI, "br", b"{}", "Content-Encoding \"br\" not supported"),
    packed(LOKI, "zstd", b"{}", "zstd: "),
    packed(LOKI, "gzip, br", b"{}", "Content-Encoding \"gzip, br\" not supported"),
    packed(LOKI, "gzip", b"{}", "gzip: "),
    packed(LOKI, "gzip", b"\x1F\x8B\x08\0\0\0\0\0\0\xFF", "gzip: "),
    packed(LOKI, "deflate", b"\x78\x9C\x03\0\0\0\0\x02", "flate: "),
    // Invalid JSON, or JSON of the wrong shape.
    bad(LOKI, JSON, b"", 400, "EOF"),
    bad(LOKI, JSON, b" \n", 400, "EOF"),
    bad(LOKI, JSON, b"hello", 400, "expected an object"),
    bad(LOKI, JSON, b"[]", 400, "expected an object"),
    bad(LOKI, JSON, b"5", 400, "expected an object"),
    bad(LOKI, JSON, b"{", 400, "expected `,` or `}`"),
    bad(LOKI, JSON, b"{\"streams\"", 400, "expected `:`"),
    bad(LOKI, JSON, b"{\"streams\":[", 400, "expected `,` or `]`"),
    bad(LOKI, JSON, b"{\"streams\":{}}", 400, "expected an array of streams"),
    bad(LOKI, JSON, b"{\"streams\":[5]}", 400, "expected a stream object"),
    bad(LOKI, JSON, br#"{"streams":[{"stream":"{a=\"b\"}"}]}"#, 400, "expected an object of labels"),
    bad(LOKI, JSON, br#"{"streams":[{"stream":{"a":"b}]}"#, 400, "unterminated string"),
    bad(LOKI, JSON, br#"{"streams":[{"stream":{"a":"\x"}}]}"#, 400, "unknown escape"),
    bad(LOKI, JSON, br#"{"streams":[{"stream":{"a":"\u00g0"}}]}"#, 400, "expected four hex digits"),
    bad(LOKI, JSON, br#"{"streams":[{"values":{}}]}"#, 400, "expected an array of entries"),
    bad(LOKI, JSON, b"{}", 422, NO_STREAMS),
    bad(LOKI, JSON, b"null", 422, NO_STREAMS),
    // Misspelled fields that would cause lines or labels to be lost.
    bad(LOKI, JSON, br#"{"steams":[{"values":[["1","x"]]}]}"#, 422, "did you mean `streams`?"),
    bad(LOKI, JSON, br#"{"logs":[{"values":[["1","x"]]}]}"#, 422, "the fields are `streams`"),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"stream":{"a":"b"},"valeus":[["1","x"]]}]}"#,
        400,
        "did you mean `values`?",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"stram":{"a":"b"},"values":[["1","x"]]}]}"#,
        400,
        "did you mean `stream`?",
    ),
    bad(
        PROM,
        JSON,
        br#"{"streams":[{"labels":"{}","entires":[{"line":"x"}]}]}"#,
        400,
        "did you mean `entries`?",
    ),
    bad(
        PROM,
        JSON,
        br#"{"streams":[{"labels":"{}","entries":[{"lien":"x"}]}]}"#,
        400,
        "did you mean `line`?",
    ),
    // Entries.
    bad(LOKI, JSON, br#"{"streams":[{"values":["x"]}]}"#, 400, "expected an entry"),
    bad(LOKI, JSON, br#"{"streams":[{"values":[[]]}]}"#, 400, "an entry needs a timestamp"),
    bad(LOKI, JSON, br#"{"streams":[{"values":[[1,"x"]]}]}"#, 400, "timestamp `1` is not a string"),
    bad(LOKI, JSON, br#"{"streams":[{"values":[["","x"]]}]}"#, 400, "timestamp `` is not"),
    bad(LOKI, JSON, br#"{"streams":[{"values":[["1.5","x"]]}]}"#, 400, "timestamp `1.5` is not"),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"values":[["2024-01-01T00:00:00Z","x"]]}]}"#,
        400,
        "is not a string of nanoseconds",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"values":[["99999999999999999999","x"]]}]}"#,
        400,
        "is not a string of nanoseconds",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"values":[["1","x","k"]]}]}"#,
        400,
        "expected an object of structured metadata",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"values":[["1","x"]]}]}"#,
        400,
        "has timestamp too old: 1970-01-01T00:00:00Z",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"values":[["9000000000000000000","x"]]}]}"#,
        400,
        "has timestamp too new: 2255-03-14T16:00:00Z",
    ),
    // Labels.
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"stream":{"a.b":"c"}}]}"#,
        400,
        "couldn't parse labels: 1:3: parse error: unexpected character inside braces: '.'",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"stream":{"1a":"c"}}]}"#,
        400,
        "couldn't parse labels: 1:2: parse error: unexpected character inside braces: '1'",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"stream":{"":"c"}}]}"#,
        400,
        "couldn't parse labels: 1:2: parse error: unexpected character inside braces: '='",
    ),
    bad(
        LOKI,
        JSON,
        br#"{"streams":[{"stream":{"__backfill__":"true"},"values":[["{NOW}","x"]]}]}"#,
        400,
        "must not contain the reserved labels",
    ),
    bad(
        PROM,
        JSON,
        br#"{"streams":[{"labels":"{a","entries":[]}]}"#,
        400,
        "couldn't parse labels: 1:3: parse error",
    ),
    bad(PROM, JSON, br#"{"streams":[{"labels":5}]}"#, 400, "expected an object of labels"),
    bad(
        PROM,
        JSON,
        br#"{"streams":[{"labels":"{}","entries":[{"ts":"yesterday"}]}]}"#,
        400,
        "timestamp `yesterday` is not a time",
    ),
    // Protobuf. A snappy block begins with its decompressed length.
    bad(LOKI, PROTOBUF, b"", 400, "snappy: corrupt input"),
    bad(LOKI, PROTOBUF, b"\x00", 422, NO_STREAMS),
    bad(LOKI, PROTOBUF, b"\x80\x80\x80\x40\x00\x00", 400, "snappy: corrupt input"),
    bad(LOKI, PROTOBUF, b"\xFF\xFF\xFF\xFF\xFF", 400, "snappy: corrupt input"),
    bad(LOKI, PROTOBUF, b"\x01\x00\x0A", 400, "proto: unexpected end of message"),
    bad(LOKI, PROTOBUF, b"\x02\x04\x0A\x05", 400, "proto: unexpected end of message"),
    bad(LOKI, PROTOBUF, b"\x02\x04\x08\x01", 400, "proto: wrong wire type for field `streams`"),
    bad(LOKI, PROTOBUF, b"\x01\x00\x0B", 400, "proto: unsupported wire type `3`"),
    bad(LOKI, PROTOBUF, b"\x02\x04\x00\x00", 400, "proto: illegal field number `0`"),
    bad(LOKI, PROTOBUF, b"\x04\x0C\x0A\x02\x08\x01", 400, "proto: wrong wire type for field `labels`"),
    bad(LOKI, PROTOBUF, b"\x05\x10\x0A\x03\x0A\x01{", 400, "couldn't parse labels"),
    bad(LOKI, PROTOBUF, b"\x05\x10\x0A\x03\x0A\x01\xFF", 400, "couldn't parse labels"),
    // OpenTelemetry.
    bad(OTLP, "", b"{}", 400, "is not supported"),
    packed(OTLP, "br", b"{}", "unsupported content encoding br: use gzip"),
    packed(OTLP, "gzip", b"{}", "gzip: "),
    packed(OTLP, "zstd", b"no zstandard frame", "zstd: "),
    packed(OTLP, "lz4", b"no frame of lz4", "lz4: "),
    bad(OTLP, JSON, b"", 400, "invalid JSON"),
    bad(OTLP, JSON, b"[]", 400, "expected an object"),
    bad(OTLP, JSON, b"{}", 422, NO_STREAMS),
    bad(OTLP, JSON, br#"{"resourceLogs":{}}"#, 400, "invalid JSON"),
    bad(
        OTLP,
        JSON,
        br#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"traceId":"00"}]}]}]}"#,
        400,
        "invalid length for TraceID",
    ),
    bad(
        OTLP,
        JSON,
        br#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"timeUnixNano":"1"}]}]}]}"#,
        400,
        "has timestamp too old",
    ),
    bad(OTLP, PROTOBUF, b"", 422, NO_STREAMS),
    bad(OTLP, PROTOBUF, b"\xFF", 400, "proto: "),
    bad(OTLP, PROTOBUF, b"\x0A\x02\x0A\x01", 400, "proto: "),
];
