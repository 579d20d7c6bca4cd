//! Normalizes request paths. It strips the prefix that a reverse proxy leaves in place, such as `/logs`, and the extra slash
//! that results from joining `http://HOST:3100/` and `/loki/api/v1/push`.

use axum::Router;
use axum::extract::Request;
use axum::http::Uri;
use axum::http::uri::PathAndQuery;
use tower::ServiceExt;

use crate::api::routes::table::is_api_path;

/// Also serves the routes under a prefix such as `/logs`. Clients that connect directly may omit the prefix.
pub(crate) fn below(prefix: &str, routes: Router) -> Router {
    let prefix = prefix.trim_end_matches('/').to_owned();
    // This wraps the router, because a layer would run only after routing.
    Router::new().fallback_service(routes.map_request(move |mut request: Request| {
        if let Some(uri) = with_single_slashes(request.uri()) {
            *request.uri_mut() = uri;
        }
        // A prefix such as `/loki` is also the start of paths that are requested without it.
        if !prefix.is_empty()
            && let Some(uri) = without(request.uri(), &prefix)
            && (is_api_path(uri.path()) || !is_api_path(request.uri().path()))
        {
            *request.uri_mut() = uri;
        }
        request
    }))
}

/// Collapses repeated slashes in the path. Returns `None` if there are none.
fn with_single_slashes(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    if !path.contains("//") {
        return None;
    }
    let mut single = String::with_capacity(path.len());
    for c in path.chars() {
        if c != '/' || !single.ends_with('/') {
            single.push(c);
        }
    }
    if let Some(query) = uri.query() {
        single.extend(["?", query]);
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(single.parse().ok()?);
    Uri::from_parts(parts).ok()
}

fn without(uri: &Uri, prefix: &str) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().strip_prefix(prefix)?;
    let rest: PathAndQuery = match rest.chars().next() {
        Some('/') => rest.parse().ok()?,
        None | Some('?') => format!("/{rest}").parse().ok()?,
        Some(_) => return None,
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(rest);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::body::{Body, to_bytes};
    use axum::http::{Request, Uri};
    use tower::ServiceExt;

    use super::{below, with_single_slashes, without};
    use crate::api::routes::table::{endpoints, example_path};

    #[test]
    fn repeated_slashes_are_collapsed_in_the_path_but_not_in_the_query() {
        for (uri, single) in [
            ("//loki/api//v1/labels", Some("/loki/api/v1/labels")),
            ("///ready?a=//b", Some("/ready?a=//b")),
            ("http://host//ready", Some("http://host/ready")),
            ("/ready?a=//b", None),
            ("/ready/", None),
        ] {
            let found = with_single_slashes(&uri.parse().unwrap()).map(|uri| uri.to_string());
            assert_eq!(found.as_deref(), single, "{uri}");
        }
    }

    #[test]
    fn a_prefix_matches_whole_path_segments() {
        for (uri, rest) in [
            ("/logs/loki/api/v1/labels?a=%22/logs", Some("/loki/api/v1/labels?a=%22/logs")),
            ("/logs", Some("/")),
            ("/logs?x=1", Some("/?x=1")),
            ("/logs/", Some("/")),
            ("/logsloki", None),
            ("/loki/logs/x", None),
            ("http://host/logs/ready", Some("http://host/ready")),
        ] {
            let found = without(&uri.parse().unwrap(), "/logs").map(|uri| uri.to_string());
            assert_eq!(found.as_deref(), rest, "{uri}");
        }
    }

    #[tokio::test]
    async fn every_route_works_with_and_without_a_prefix_that_starts_a_route() {
        for prefix in ["/logs", "/loki", "/loki/api", "/api", "/prometheus", "/alertmanager"] {
            let echo = below(prefix, Router::new().fallback(|uri: Uri| async move { uri.to_string() }));
            for (_, pattern, _) in endpoints() {
                let path = example_path(pattern);
                for sent in [path.clone(), format!("{prefix}{path}")] {
                    let request = Request::get(&sent).body(Body::empty()).unwrap();
                    let body = echo.clone().oneshot(request).await.unwrap().into_body();
                    assert_eq!(to_bytes(body, usize::MAX).await.unwrap(), path, "{sent} with {prefix}");
                }
            }
        }
    }
}
