//! Tests that every push route of the table applies the selectors of a user who may only push.

use axum::body::Body;
use axum::http::Request;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use prost::Message;
use serde_json::json;
use tower::ServiceExt;

use super::{NOW, Site, stream};
use crate::api::routes::class::Need;
use crate::api::routes::table::endpoints;
use crate::api::server::router;
use crate::api::write::grpc::{LOKI_PATH, OTLP_PATH};
use crate::testbed::{SECOND, with_params};

/// A protobuf field with a length.
fn field(number: u32, bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(number, &bytes.to_vec(), &mut encoded);
    encoded
}

/// The content type and the body that push a line through a route, or `None` if the route stores nothing.
fn push_of(pattern: &str, line: &str) -> Option<(&'static str, Vec<u8>)> {
    let grpc = |message: Vec<u8>| {
        Some(("application/grpc", [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()))
    };
    let record = json!({"timeUnixNano": NOW.to_string(), "body": {"stringValue": line}});
    let otlp = json!({"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]});
    let body = match pattern {
        "/services/collector/ack" | "/host/leave" | "/host/report" => return None,
        OTLP_PATH => {
            return grpc(serde_json::from_value::<ExportLogsServiceRequest>(otlp).unwrap().encode_to_vec());
        }
        LOKI_PATH => {
            let entry = [field(1, &(NOW / SECOND).encode_to_vec()), field(2, line.as_bytes())].concat();
            return grpc(field(1, &[field(1, br#"{app="bank"}"#), field(2, &entry)].concat()));
        }
        "/upload" => {
            let entry = format!("__REALTIME_TIMESTAMP={}\n_HOSTNAME=bank\nMESSAGE={line}\n\n", NOW / 1000);
            return Some(("application/vnd.fdo.journal", entry.into_bytes()));
        }
        "/loki/api/v1/push" => json!({"streams": [stream(json!({"app": "bank"}), NOW, line)]}),
        "/api/prom/push" => {
            let entry = json!({"ts": grapevine_ruler::rfc3339(NOW), "line": line});
            json!({"streams": [{"labels": r#"{app="bank"}"#, "entries": [entry]}]})
        }
        "/otlp/v1/logs" | "/v1/logs" => otlp,
        "/gelf" => json!({"version": "1.1", "host": "bank", "short_message": line}),
        _ if pattern.starts_with("/services/collector") => json!({"event": line}),
        _ => json!({"message": line}),
    };
    Some(("application/json", body.to_string().into_bytes()))
}

#[tokio::test]
async fn every_push_route_stores_only_permitted_streams() {
    let site = Site::new(&[]).await;
    let pushes =
        endpoints().into_iter().filter(|(method, _, class)| class.need == Need::Push && *method != "GET");
    for (number, (method, pattern, _)) in pushes.enumerate() {
        let line = format!("line-{number}-");
        let Some((content_type, body)) = push_of(pattern, &line) else { continue };
        for (user, expected) in [("shop-agent", 0), ("agent", 1)] {
            let request = Request::builder()
                .method(method)
                .uri(pattern.replace("{*path}", "logs/_doc/1"))
                .header("Authorization", format!("Bearer {user}"))
                .header("Content-Type", content_type);
            let request = request.body(Body::from(body.clone())).unwrap();
            let status = router(site.bed.node.clone()).oneshot(request).await.unwrap().status();
            let query = format!(r#"{{service_name=~".+"}} |= "{line}""#);
            let end = (NOW + 60 * SECOND).to_string();
            let uri = with_params("/loki/api/v1/query_range", &[("query", &query), ("end", &end)]);
            let (_, found) = site.call("root", "GET", &uri, "").await;
            let found: serde_json::Value = serde_json::from_str(&found).unwrap();
            let stored = found["data"]["result"].as_array().unwrap();
            assert_eq!(stored.len(), expected, "{method} {pattern} by {user}: {status}");
        }
    }
}
