//! Decides whether a field that is named like a host becomes the label `host`. Otherwise it stays an ordinary field.

use std::net::IpAddr;

use super::document::Document;
use super::names::{Name, Names};
use crate::push::labeling::host::Confidence;

/// Names that are also used for the visitor of a web server, or for the site that was requested.
const AMBIGUOUS_FIELDS: [&[u8]; 4] = [b"host", b"hostname", b"HOST", b"Hostname"];
/// Fields that show that a record describes an HTTP request.
const REQUEST_FIELDS: [&[u8]; 8] =
    [b"method", b"verb", b"request", b"request_method", b"request_uri", b"uri", b"url", b"referer"];
/// How the names of fields for a client's address begin.
const CLIENT_PREFIXES: [&[u8]; 2] = [b"remote", b"client"];

/// Judges the value of a field of a document.
pub(super) fn confidence(field: &Name, host: &str, document: &Document, names: &Names) -> Confidence {
    if !AMBIGUOUS_FIELDS.contains(&field.sent()) {
        return Confidence::High;
    }

    let fields = || document.fields.iter().map(|(id, _)| names.get(*id).sent());
    let has = |wanted: &[u8]| fields().any(|name| name == wanted);
    let address: Option<IpAddr> = host.parse().ok();

    let is_request: bool = !field.is_envelope && fields().any(|name| REQUEST_FIELDS.contains(&name));
    if !is_request {
        return if address.is_some_and(is_public) { Confidence::Low } else { Confidence::High };
    }

    let is_visitor: bool = address.is_some()
        && field.sent() == b"host"
        && has(b"method")
        && has(b"path")
        && (has(b"code") || has(b"size"))
        && !fields().any(|name| CLIENT_PREFIXES.iter().any(|prefix| name.starts_with(prefix)));
    if is_visitor { Confidence::Visitor } else { Confidence::Low }
}

fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => !(address.is_private() || address.is_loopback() || address.is_link_local()),
        IpAddr::V6(address) => address.segments()[0] >> 13 == 1,
    }
}

#[cfg(test)]
mod tests {
    use grapevine_base::config::limits::Limits;
    use serde_json::{Value, json};

    use crate::push::formats::records::decode;
    use crate::push::formats::records::options::Protocol;
    use crate::push::formats::records::tests::{Stored, run};

    fn stored(query: &str, document: &Value) -> Stored {
        let body: String = document.to_string();
        run(Protocol::JsonLines, query, &Limits::default(), body.as_bytes(), decode).unwrap().0.remove(0)
    }

    #[test]
    fn placeholders_and_visitors_stay_fields_unless_the_sender_asks_for_the_label() {
        for host in ["-", "Unknown", "(null)", " ", "192.0.2.7", "2001:db8::7"] {
            let document: Value =
                json!({"message": "a", "host": host, "method": "GET", "path": "/", "code": "200"});

            let entry: Stored = stored("", &document);
            assert!(!entry.labels.contains("host="), "{entry:?}");
            assert_eq!(entry.metadata["host"], host);

            assert!(stored("labels=host", &document).labels.contains("host="), "{host}");
        }
    }

    #[test]
    fn the_machine_that_serves_requests_is_a_host() {
        for (host, document) in [
            ("web-1", json!({"host": "web-1", "method": "GET", "path": "/", "code": 200})),
            ("web-1", json!({"host": "-", "fromhost": "web-1"})),
            (
                "web-1",
                json!({"host": "192.0.2.7", "hostname": "web-1", "method": "GET", "path": "/", "code": 200}),
            ),
            (
                "10.0.0.1",
                json!({"host": "10.0.0.1", "remote": "192.0.2.7", "method": "GET", "path": "/", "code": 200}),
            ),
            ("192.0.2.7", json!({"host": "192.0.2.7", "message": "link down"})),
        ] {
            assert!(stored("", &document).labels.contains(&format!("host=\"{host}\"")), "{document}");
        }
    }
}
