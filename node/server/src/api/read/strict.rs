//! The `strict` setting, which rejects Grapevine's query extensions and turns partial results into errors.

use grapevine_querier::response::result::QueryResult;

use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::state::QueryService;

/// Parameters that Loki does not know.
const EXTENSIONS: [&str; 2] = ["cursor", "explain"];

/// Rejects parameters that are extensions to Loki's API.
///
/// # Errors
/// 400 if the node is strict and the request has such a parameter.
pub(crate) fn check_params(service: impl Into<QueryService>, params: &Params) -> Result<(), ApiError> {
    let strict = service.into().strict;
    let asked = EXTENSIONS.iter().find(|name| strict && params.get(name).is_some());
    match asked {
        Some(name) => Err(ApiError::bad(format!(
            "`{name}` is an extension that strict mode disables; remove the parameter, or set `strict` to false"
        ))),
        None => Ok(()),
    }
}

/// Rejects a partial result, because Loki returns either a complete result or an error.
///
/// # Errors
/// 500 if the node is strict and the result is partial.
pub(crate) fn check_answer(service: impl Into<QueryService>, answer: &QueryResult) -> Result<(), ApiError> {
    service.into().check_strict(&answer.warnings)
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;

    use crate::testbed::{SECOND, Testbed, with_params};

    const NOW: i64 = 1_700_000_000 * SECOND;

    async fn damaged(flags: &[(&str, &str)]) -> Testbed {
        let bed = Testbed::new(NOW, flags).await;
        bed.push(&[(&[("app", "a")], NOW - SECOND, "gone".into(), Vec::new())]).await;
        bed.flush().await;
        bed.lose_packs();
        bed
    }

    #[tokio::test]
    async fn a_strict_node_rejects_extensions_to_lokis_api() {
        let strict = Testbed::new(NOW, &[("strict", "true")]).await;
        let open = Testbed::new(NOW, &[]).await;
        for (path, param) in [
            ("/loki/api/v1/query_range", ("cursor", "start")),
            ("/loki/api/v1/query_range", ("explain", "true")),
        ] {
            let uri = with_params(path, &[("query", r#"{app="a"}"#), param]);
            assert_eq!(strict.call("GET", &uri, None).await.0, StatusCode::BAD_REQUEST, "{uri}");
            assert_eq!(open.call("GET", &uri, None).await.0, StatusCode::OK, "{uri}");
        }
        let uri = with_params("/loki/api/v1/query", &[("query", "1+1"), ("explain", "true")]);
        assert_eq!(strict.call("GET", &uri, None).await.0, StatusCode::BAD_REQUEST);
    }

    #[tokio::test]
    async fn an_unreadable_chunk_is_a_warning_or_in_strict_mode_an_error() {
        for query in [r#"{app="a"}"#, r#"count_over_time({app="a"} |= "x" [5m])"#] {
            let uri = with_params("/loki/api/v1/query_range", &[("query", query)]);
            let (status, body) = damaged(&[]).await.call("GET", &uri, None).await;
            assert!(status == StatusCode::OK && body.contains("chunks of pack `fake/"), "{body}");
            let (status, body) = damaged(&[("strict", "true")]).await.call("GET", &uri, None).await;
            assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
            assert!(body.starts_with("failed to read chunks of pack `fake/"), "{body}");
        }
    }

    #[tokio::test]
    async fn every_route_of_loki_fails_instead_of_warning() {
        let routes = [
            "/loki/api/v1/labels",
            "/loki/api/v1/label/app/values",
            "/loki/api/v1/series",
            "/loki/api/v1/index/stats",
            "/loki/api/v1/index/shards",
            "/loki/api/v1/index/volume",
            "/loki/api/v1/index/volume_range",
            "/loki/api/v1/patterns",
            "/loki/api/v1/detected_labels",
            "/loki/api/v1/detected_fields",
            "/loki/api/v1/detected_field/a/values",
            "/api/prom/query",
        ];
        let params =
            [("query", r#"{app="a"}"#), ("match[]", r#"{app="a"}"#), ("targetBytesPerShard", "1000")];

        for (strict, expected) in [("false", StatusCode::OK), ("true", StatusCode::INTERNAL_SERVER_ERROR)] {
            let bed = Testbed::new(NOW, &[("strict", strict)]).await;
            bed.node.index.set_unsure(true);

            for route in routes {
                let (status, body) = bed.call("GET", &with_params(route, &params), None).await;
                assert!(status == expected && body.contains("may be incomplete"), "{route}: {status} {body}");
            }
        }
    }
}
