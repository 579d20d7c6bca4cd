//! Explains to a sender, and to the operator, that it uses the wrong path, port or protocol.

use std::net::IpAddr;
use std::sync::LazyLock;

use axum::body::to_bytes;
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderMap, Method, header};
use axum::response::Response;
use grapevine_pipeline::loss::{Effect, Loss, Warnings};
use grapevine_pipeline::syslog::foreign::{binary_protocol, respond};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::api::codec::header::text;

static WARNINGS: LazyLock<Warnings> = LazyLock::new(Warnings::default);

const WRONG_PATH: Loss = Loss {
    effect: Effect::Dropped,
    reason: "unknown_path",
    message: "a client sends to a path that does not exist",
};
const WRONG_PROTOCOL: Loss = Loss {
    effect: Effect::Dropped,
    reason: "wrong_protocol",
    message: "a client uses the wrong protocol for the HTTP port; closing the connection",
};

const ELASTICSEARCH: &str = "Elasticsearch clients must use the URL of this node followed by /elasticsearch";
const ONLY_LOGS: &str = "Grapevine stores only logs; send traces and metrics to another system";
const OTLP: &str =
    "OTLP over HTTP is at /v1/logs; many exporters add that path to the URL that you configure";
const ALL_PATHS: &str = "logs are accepted at /loki/api/v1/push, /v1/logs (OTLP), /ingest/jsonl, /elasticsearch, \
                         /services/collector (Splunk HEC) and /gelf";
/// Parts of unknown paths and their explanations. The first that matches applies.
const HINTS: [(&str, &str); 12] = [
    ("/_bulk", ELASTICSEARCH),
    ("/_doc", ELASTICSEARCH),
    ("/v1/traces", ONLY_LOGS),
    ("/v1/metrics", ONLY_LOGS),
    ("TraceService/", ONLY_LOGS),
    ("MetricsService/", ONLY_LOGS),
    ("/api/v1/write", ONLY_LOGS),
    ("/v1/logs", OTLP),
    ("/otlp", OTLP),
    (
        "/push",
        "Loki's push API is at /loki/api/v1/push; some clients add that path to the URL that you configure",
    ),
    (
        "/collector",
        "Splunk HEC is at /services/collector; many clients add that path to the URL that you configure",
    ),
    ("/gelf", "GELF over HTTP is at /gelf"),
];

/// The explanation for a request that looks like a push to an unknown path.
fn explain(request: &Request) -> Option<&'static str> {
    let (path, headers) = (request.uri().path(), request.headers());
    let is_known = request.extensions().get::<MatchedPath>().is_some_and(|route| route.as_str() != "/");
    if is_known || text(headers, header::ACCEPT.as_str()).is_some_and(|kinds| kinds.contains("text/html")) {
        return None;
    }
    if path.starts_with("/_") || is_elasticsearch_client(headers) {
        return Some(ELASTICSEARCH);
    }
    let hint = HINTS.iter().find(|(part, _)| path.contains(part)).map(|(_, hint)| *hint);
    // Grafana probes for optional parts of Loki's API.
    let hint = hint.or((!path.starts_with("/loki/api/v1/")).then_some(ALL_PATHS));
    hint.filter(|_| [Method::POST, Method::PUT].contains(request.method()))
}

fn is_elasticsearch_client(headers: &HeaderMap) -> bool {
    let agent = text(headers, header::USER_AGENT.as_str()).unwrap_or_default();
    headers.keys().any(|name| name.as_str().starts_with("x-elastic-"))
        || ["Elastic", "elastic", "Logstash", "opensearch"].iter().any(|name| agent.starts_with(name))
}

/// Logs a request that looks like a push to an unknown path, and returns the explanation.
pub(crate) fn unknown_path(request: &Request, peer: Option<IpAddr>) -> Option<&'static str> {
    let hint = explain(request)?;
    // The path is not logged. It may be meant for another service, and contain its token.
    WARNINGS.warn(&WRONG_PATH, &peer.map(|peer| peer.to_string()).unwrap_or_default(), 1, &hint);
    Some(hint)
}

/// Adds an explanation to the text of an error.
pub(crate) async fn append(response: Response, hint: Option<&str>) -> Response {
    let Some(hint) = hint.filter(|_| response.status().is_client_error()) else { return response };
    let (mut head, body) = response.into_parts();
    let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
    head.headers.remove(header::CONTENT_LENGTH);
    let text = format!("{}this path does not exist: {hint}\n", String::from_utf8_lossy(&text));
    Response::from_parts(head, text.into())
}

/// Names the protocol that a connection begins with, if it is recognizably not HTTP.
pub(crate) fn other_protocol(start: &[u8]) -> Option<&'static str> {
    let digits = start.iter().take_while(|byte| byte.is_ascii_digit()).count();
    match &start[digits..] {
        [b'<', b'0'..=b'9', ..] | [b' ', b'<', ..] => Some("syslog; send it to syslog.listen_address"),
        [b'{', ..] => {
            Some("JSON without HTTP; send GELF to gelf.listen_address, or POST JSON lines to /ingest/jsonl")
        }
        _ if start.starts_with(b"PROXY ") => Some("the PROXY protocol; turn it off in the proxy"),
        _ if start.first().is_some_and(u8::is_ascii_uppercase) => None,
        _ => binary_protocol(start),
    }
}

/// Logs a connection in another protocol, and responds in HTTP, which TLS clients recognize too.
pub(crate) async fn reject(connection: impl AsyncRead + AsyncWrite + Unpin, peer: IpAddr, protocol: &str) {
    let text = format!("it looks like {protocol}");
    WARNINGS.warn(&WRONG_PROTOCOL, &peer.to_string(), 1, &text);
    // After a 4xx, agents would drop their lines instead of keeping them until the address is corrected.
    let head = "HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n";
    respond(connection, format!("{head}wrong protocol for this port: {text}\n").as_bytes()).await;
}

#[cfg(test)]
mod tests {
    use super::other_protocol;
    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn a_push_to_an_unknown_path_is_explained_even_without_a_login() {
        let dir = tempfile::tempdir().unwrap();
        let users = dir.path().join("users.toml");
        std::fs::write(&users, "[users]\n").unwrap();
        let bed = Testbed::new(SECOND, &[("http.users", users.to_str().unwrap())]).await;
        let beat = [("User-Agent", "Elastic-winlogbeat/8.15.0")];
        for (method, path, headers, status, expected) in [
            ("POST", "/logs/_bulk", &[][..], 401, "followed by /elasticsearch"),
            ("GET", "/", &beat, 404, "followed by /elasticsearch"),
            ("GET", "/_license", &[], 401, "followed by /elasticsearch"),
            ("POST", "/loki/api/v1/push/loki/api/v1/push", &[], 401, "Loki's push API is at"),
            ("POST", "/v1/logs/v1/logs", &[], 401, "OTLP over HTTP is at"),
            ("POST", "/v1/traces", &[], 401, "only logs"),
            ("POST", "/", &[], 401, "logs are accepted at"),
            ("GET", "/nowhere", &[], 401, "authentication required"),
            ("POST", "/v1/logs", &beat, 401, "authentication required"),
        ] {
            let (found, text) = bed.call_text(method, path, headers, "").await;
            assert!(found == status && text.contains(expected), "{method} {path}: {found} {text}");
            assert_eq!(text.contains("does not exist"), expected != "authentication required", "{text}");
        }
    }

    #[test]
    fn other_protocols_are_named() {
        let starts: [(&[u8], &str); 5] = [
            (b"\x16\x03\x01\x02\0", "TLS"),
            (b"<13>a", "syslog"),
            (b"25 <13>a", "syslog"),
            (b"{\"a\"", "GELF"),
            (b"2W\0\0\0\x01", "Beats"),
        ];
        starts
            .iter()
            .for_each(|(start, name)| assert!(other_protocol(start).unwrap().contains(name), "{name}"));
        let http: [&[u8]; 3] = [b"POST / HTTP/1.1\r\n\r\n\xff\x01\x02", b"\r\nGET /", b""];
        assert_eq!(http.map(other_protocol), [None; 3]);
    }
}
