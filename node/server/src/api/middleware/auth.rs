//! Authentication middleware, which checks the user, the permission and the tenants of each request.
//!
//! A path that is not listed here needs `admin`, so a new endpoint is restricted by default. The tenants are checked here and
//! passed on in the header that all endpoints read, so an endpoint cannot skip the check.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_access::Access;
use grapevine_access::login::{Attempt, Denial};
use grapevine_access::principal::{Principal, Privilege};
use grapevine_access::users::Permission;
use grapevine_base::config::sections::server::Tenancy;
use grapevine_base::runtime::exec::Exec;
use grapevine_ingest::tenant::{SINGLE_TENANT, tenants};

use crate::api::codec::error::ApiError;
use crate::api::codec::header::text;
use crate::api::transport::listen::Peer;
use crate::api::write::grpc;
use crate::api::write::senders::paths::{is_public_probe, is_sender_path};
use crate::sites::link::CONNECT_PATH;

const ORG_ID: &str = "x-scope-orgid";
/// Maximum number of groups that an error message lists.
const GROUPS_LISTED_MAX: usize = 20;
/// Prefixes of read-only paths. [`needed`] checks the exceptions first.
const READ: [&str; 8] = [
    "/alerts/receivers",
    "/alerts/rules",
    "/alerts/summary",
    "/loki/api/v1/",
    "/api/prom/",
    "/prometheus/api/v1/",
    "/alertmanager/api/v2/",
    "/config/tenant/v1/limits",
];
/// Path prefixes of rules and silences. Changing either needs the `write` permission.
const RULES: [&str; 4] = ["/alerts/rules", "/loki/api/v1/rules", "/api/prom/rules", "/alertmanager/api/v2/"];
/// The list of sites, which is open to readers, and to administrators who may not read logs.
const SITES: &str = "/sites";
const LOGIN: [&str; 4] = ["/auth/login", "/auth/callback", "/auth/logout", "/auth/session"];
const PUSH: [&str; 8] = [
    "/loki/api/v1/push",
    "/api/prom/push",
    "/otlp/v1/logs",
    "/v1/logs",
    grpc::OTLP_PATH,
    grpc::LOKI_PATH,
    "/gelf",
    "/upload",
];

/// The permission that a request needs, or `None` if the route is public.
pub(crate) fn needed(method: &Method, path: &str) -> Option<Permission> {
    let reads = method == Method::GET || method == Method::HEAD;
    // The handler checks the site's secret, which is not a user's credential.
    if path == CONNECT_PATH {
        return None;
    }
    if path == SITES && reads {
        return Some(Permission::Read);
    }
    // The links name internal hosts.
    if path == "/page/links" {
        return Some(Permission::Read);
    }
    // The web UI's files are the same for all users and contain no log data. The UI shows its own login form.
    let is_page = path == "/" || path.starts_with("/page/");
    if path == "/ready" || LOGIN.contains(&path) || is_page && reads || is_public_probe(method, path) {
        return None;
    }
    if is_push(path) {
        return Some(Permission::Write);
    }
    if path == "/loki/api/v1/delete" && !reads {
        return Some(Permission::Delete);
    }
    let is_rule = RULES.iter().any(|root| path.starts_with(root));
    if is_rule && !reads {
        return Some(Permission::Write);
    }
    let is_saved = matches!(path.split('/').nth(1), Some("searches" | "dashboards"));
    if is_saved && !reads {
        return Some(Permission::Write);
    }
    match is_saved || READ.iter().any(|root| path.starts_with(root)) {
        true => Some(Permission::Read),
        false => Some(Permission::Admin),
    }
}

/// Whether a path receives log lines.
pub(crate) fn is_push(path: &str) -> bool {
    PUSH.contains(&path) || is_sender_path(path)
}

/// Marks a request whose user does not have the `read` permission. The response must not depend on stored logs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MayNotRead;

/// The state of the auth middleware.
#[derive(Clone, Debug)]
pub struct Door {
    /// Authenticates users.
    pub access: Arc<Access>,
    /// Runs password verification, which is slow.
    pub exec: Exec,
    /// Whether the node is multi-tenant.
    pub tenancy: Tenancy,
}

/// Middleware that authenticates a request and checks the user's permissions.
///
/// The user is added to the extensions of the request and the response. If there is none, the response has the reason.
pub async fn guard(State(door): State<Door>, mut request: Request, next: Next) -> Response {
    let Some(needed) = needed(request.method(), request.uri().path()) else { return next.run(request).await };
    let peer = request.extensions().get::<Peer>().map(|peer| peer.0);
    let attempt = Attempt { headers: request.headers(), peer };
    let user = match door.access.authenticate_throttled(&door.exec, attempt).await {
        Ok(user) => user,
        Err(denial) => {
            let mut response = denial_response(&denial, request.headers());
            response.extensions_mut().insert(denial);
            return response;
        }
    };
    let mut response = match admit(&user, needed, door.tenancy, &mut request) {
        Ok(()) => {
            if !user.has(Privilege::Read) {
                request.extensions_mut().insert(MayNotRead);
            }
            request.extensions_mut().insert(user.clone());
            next.run(request).await
        }
        Err(error) => error.into_response(),
    };
    response.extensions_mut().insert(user);
    response
}

pub(crate) fn denial_response(denial: &Denial, headers: &HeaderMap) -> Response {
    match denial {
        Denial::Missing | Denial::Invalid { .. } => {
            let error = ApiError::new(
                StatusCode::UNAUTHORIZED,
                "authentication required: send a username and password, or a token\n",
            );
            let mut response = error.into_response();
            // A `Basic` challenge would open the browser's login dialog on top of the web UI's login form.
            let asks_itself = text(headers, "X-Requested-With") == Some("XMLHttpRequest");
            let realm = if asks_itself { "Form realm=\"grapevine\"" } else { "Basic realm=\"grapevine\"" };
            let realm = HeaderValue::from_static(realm);
            response.headers_mut().insert(header::WWW_AUTHENTICATE, realm);
            response
        }
        Denial::Throttled { retry_after, .. } => {
            let seconds = retry_after.as_millis().div_ceil(1000).max(1);
            let text = format!("too many failed logins; try again in {seconds} s\n");
            let error = ApiError::new(StatusCode::TOO_MANY_REQUESTS, text);
            ([(header::RETRY_AFTER, seconds.to_string())], error).into_response()
        }
        Denial::Unavailable(text) => {
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n")).into_response()
        }
        Denial::NoGrants { user, groups } => {
            let listed: Vec<&String> = groups.iter().take(GROUPS_LISTED_MAX).collect();
            let text = format!(
                "user `{user}` has no permissions; add a `[groups.\"NAME\"]` table for one of the user's groups \
                 to the users file (the user has {}: {listed:?})\n",
                groups.len()
            );
            ApiError::new(StatusCode::FORBIDDEN, text).into_response()
        }
        Denial::Busy => {
            let error = ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "too many concurrent login attempts; try again\n",
            );
            let mut response = error.into_response();
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            response
        }
    }
}

/// Checks the user's permissions, and sets the tenant header to exactly the tenants that were checked.
fn admit(
    user: &Principal,
    needed: Permission,
    tenancy: Tenancy,
    request: &mut Request,
) -> Result<(), ApiError> {
    if request.uri().path() == SITES && user.has(Privilege::Admin) {
        return Ok(());
    }
    let forbidden = |text: String| ApiError::new(StatusCode::FORBIDDEN, text);
    // An auditor uses the read routes, and sees no streams but those of the audit trail.
    let privileges: &[Privilege] =
        if needed == Permission::Read { &[Privilege::Read, Privilege::Audit] } else { &[needed.into()] };
    if !privileges.iter().any(|privilege| user.has(*privilege)) {
        let text = format!("user `{}` does not have the `{}` permission\n", user.name, needed.name());
        return Err(forbidden(text));
    }
    let check = |tenant: &str| match privileges.iter().any(|privilege| user.has_for(*privilege, tenant)) {
        true => Ok(()),
        false => Err(forbidden(format!("user `{}` does not have access to tenant `{tenant}`\n", user.name))),
    };
    if needed == Permission::Admin {
        return Ok(());
    }
    if tenancy == Tenancy::Single {
        return check(SINGLE_TENANT);
    }
    let named = text(request.headers(), ORG_ID).filter(|named| !named.is_empty()).map(str::to_owned);
    let Some(named) = named.or_else(|| user.only_tenant().map(str::to_owned)) else {
        request.headers_mut().remove(ORG_ID);
        return Ok(());
    };
    // The handler rejects an invalid tenant list with Loki's error message.
    let list = tenants(tenancy, Some(&named)).unwrap_or_default();
    list.iter().try_for_each(|tenant| check(tenant))?;
    let value = HeaderValue::from_str(&named)
        .map_err(|_| ApiError::bad("the tenant name is not a valid header value\n"))?;
    request.headers_mut().insert(ORG_ID, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use axum::http::StatusCode;
    use grapevine_access::hash::{of_token, token_text};
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed, with_params};

    const NOW: i64 = 1_700_000_000 * SECOND;
    /// A string in labels, lines and metadata that only tenant `a` may see.
    const SECRET: &str = "classified";
    const METHODS: [&str; 4] = ["GET", "POST", "PUT", "DELETE"];

    fn user(name: &str, tenants: &str, may: &str) -> String {
        let token = token_text(&of_token(name));
        format!("[users.{name}]\ntoken = '{token}'\ntenants = [{tenants}]\nmay = [{may}]\n")
    }

    /// A node with lines of tenant `a`, and with users whose tokens equal their names.
    async fn bed() -> (Testbed, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("users.toml");
        let all = "'read', 'write', 'delete'";
        let users = [
            user("a", "'a'", all),
            user("b", "'b'", all),
            user("both", "'a', 'b'", all),
            user("reader", "'*'", "'read'"),
            user("writer", "'*'", "'write'"),
            user("admin", "'b'", "'admin'"),
        ];
        std::fs::write(&path, users.concat()).unwrap();
        let flags = [("http.users", path.to_str().unwrap()), ("tenancy", "header")];
        let bed = Testbed::new(NOW, &flags).await;
        for line in ["one classified", "two classified level=error"] {
            let (status, body) = push(&bed, "a", Some("a"), line).await;
            assert_eq!(status, StatusCode::NO_CONTENT, "{body}");
        }
        let delete = with_params(
            "/loki/api/v1/delete",
            &[("query", r#"{app="classified"} |= "x""#), ("start", "0000000000")],
        );
        assert_eq!(send_request(&bed, "POST", &delete, "a", Some("a")).await.0, StatusCode::NO_CONTENT);
        let rule = json!({"alert": SECRET, "expr": r#"count_over_time({app="classified"}[1m]) > 1"#});
        let group = Some(json!({"name": SECRET, "rules": [rule]}));
        let (status, body) = call(&bed, "POST", "/loki/api/v1/rules/x", "a", Some("a"), group).await;
        assert_eq!(status, StatusCode::ACCEPTED, "{body}");
        (bed, dir)
    }

    async fn push(bed: &Testbed, token: &str, tenant: Option<&str>, line: &str) -> (StatusCode, String) {
        let values = json!([[(NOW - SECOND).to_string(), line, {"id": SECRET}]]);
        let body = json!({"streams": [{"stream": {"app": SECRET}, "values": values}]});
        call(bed, "POST", "/loki/api/v1/push", token, tenant, Some(body)).await
    }

    async fn send_request(
        bed: &Testbed,
        method: &str,
        uri: &str,
        token: &str,
        tenant: Option<&str>,
    ) -> (StatusCode, String) {
        call(bed, method, uri, token, tenant, None).await
    }

    async fn call(
        bed: &Testbed,
        method: &str,
        uri: &str,
        token: &str,
        tenant: Option<&str>,
        body: Option<serde_json::Value>,
    ) -> (StatusCode, String) {
        let bearer = format!("Bearer {token}");
        let mut headers = vec![("Authorization", bearer.as_str())];
        headers.extend(tenant.map(|tenant| ("X-Scope-OrgID", tenant)));
        bed.call_with(method, uri, &headers, body).await
    }

    /// Every path in the router's source, with placeholders filled in and with common parameters appended.
    fn paths() -> Vec<String> {
        let source = include_str!("../server.rs");
        let quoted = source.split('"').skip(1).step_by(2).filter(|text| text.starts_with('/'));
        let mut paths: BTreeSet<String> = quoted.map(str::to_owned).collect();
        for root in ["/loki/api/v1/rules", "/api/prom/rules"] {
            paths.extend([format!("{root}/x"), format!("{root}/x/y")]);
        }
        paths.extend(["/nowhere".to_owned(), "/loki/api/v2/query".to_owned()]);
        assert!(paths.len() > 40, "the source is read: {paths:?}");
        // A response may echo the request, so the parameters do not contain the secret.
        let params =
            [("query", r#"{app=~".+"}"#), ("match[]", r#"{app=~".+"}"#), ("start", "0"), ("limit", "10")];
        let filled =
            |path: &String| with_params(&path.replace("{name}", "app").replace(['{', '}'], ""), &params);
        paths.iter().map(filled).collect()
    }

    fn is_open(path: &str) -> bool {
        path.starts_with("/ready")
    }

    #[tokio::test]
    async fn no_endpoint_exposes_a_tenant_to_an_unauthorized_user() {
        let (bed, _dir) = bed().await;
        for path in paths().iter().filter(|path| !is_open(path)) {
            for method in METHODS {
                for tenant in [Some("a"), Some("a|b"), Some("b|a"), Some("A|a"), None, Some("b")] {
                    let (status, body) = send_request(&bed, method, path, "b", tenant).await;
                    let label = format!("{method} {path} {tenant:?}: {status} {body}");
                    assert!(!body.contains(SECRET), "{label}");
                    if tenant.is_some_and(|tenant| tenant.contains('a')) {
                        assert_eq!(status, StatusCode::FORBIDDEN, "{label}");
                    }
                }
            }
        }
        let (status, body) = send_request(&bed, "GET", &lines(), "a", None).await;
        assert!(status == StatusCode::OK && body.contains(SECRET), "its own user still sees it: {body}");
        let (_, body) = send_request(&bed, "GET", &lines(), "both", Some("a|b")).await;
        assert!(body.contains(SECRET), "{body}");
    }

    fn lines() -> String {
        let start = (NOW - 60 * SECOND).to_string();
        with_params("/loki/api/v1/query_range", &[("query", r#"{app="classified"}"#), ("start", &start)])
    }

    #[tokio::test]
    async fn no_endpoint_shows_logs_to_a_user_who_may_only_write() {
        let (bed, _users) = bed().await;
        let expr =
            r#"sum by (line) (count_over_time({app=~".+"} | label_format line="{{__line__}}" [1h])) > 0"#;
        let group = json!({"name": "g", "rules": [{"alert": "A", "expr": expr}]});
        let backtest = "/loki/api/v1/rules/y?since=1h";
        let (status, body) = call(&bed, "POST", backtest, "a", Some("a"), Some(group.clone())).await;
        assert!(status == StatusCode::ACCEPTED && body.contains(SECRET), "{status} {body}");
        let (status, body) = call(&bed, "POST", backtest, "writer", Some("a"), Some(group.clone())).await;
        assert!(status == StatusCode::ACCEPTED && body.contains("needs the `read` permission"), "{body}");
        for path in paths() {
            let uri = format!("{path}{}since=1h", if path.contains('?') { '&' } else { '?' });
            for (method, sent) in
                METHODS.iter().flat_map(|m| [(m, group.clone()), (m, json!({"groups": [group]}))])
            {
                let (status, body) = call(&bed, method, &uri, "writer", Some("a"), Some(sent)).await;
                assert!(!body.contains(SECRET), "{method} {uri}: {status} {body}");
            }
        }
    }

    #[tokio::test]
    async fn only_public_routes_are_available_without_a_login() {
        let (bed, _dir) = bed().await;
        for path in paths() {
            for method in METHODS {
                for shown in [None, Some("Bearer nobody"), Some("Basic a"), Some("a")] {
                    let mut headers = vec![("X-Scope-OrgID", "a")];
                    headers.extend(shown.map(|shown| ("Authorization", shown)));
                    let (status, body) = bed.call_with(method, &path, &headers, None).await;
                    let is_refused = status == StatusCode::UNAUTHORIZED;
                    assert_eq!(is_refused, !is_open(&path), "{method} {path} {shown:?}: {status} {body}");
                }
            }
        }
    }

    #[tokio::test]
    async fn the_web_ui_is_public_and_prompts_for_the_login_itself() {
        let (bed, _dir) = bed().await;
        for path in ["/", "/page/app.js", "/page/manual"] {
            let (status, body) = bed.call_with("GET", path, &[("Accept", "text/html")], None).await;
            assert_eq!(status, StatusCode::OK, "{path}: {body}");
            assert_eq!(bed.call_with("POST", path, &[], None).await.0, StatusCode::UNAUTHORIZED, "{path}");
        }
        let challenge = bed.header(&lines(), "www-authenticate").await.unwrap();
        assert!(challenge.starts_with("Basic "), "{challenge}");
    }

    #[tokio::test]
    async fn an_unknown_user_is_rejected_with_401() {
        let (bed, _dir) = bed().await;
        let (status, _) = bed.call_with("GET", &lines(), &[("Authorization", "Basic YTph")], None).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED);
    }

    #[tokio::test]
    async fn users_have_exactly_the_permissions_in_the_users_file() {
        let (bed, _dir) = bed().await;
        let delete = "/loki/api/v1/delete";
        for (method, path, token, tenant, allowed) in [
            ("GET", lines().as_str(), "reader", Some("a"), true),
            ("GET", lines().as_str(), "writer", Some("a"), false),
            ("GET", delete, "reader", Some("a"), true),
            ("POST", delete, "reader", Some("a"), false),
            ("POST", delete, "writer", Some("a"), false),
            ("DELETE", delete, "writer", Some("a"), false),
            ("POST", "/flush", "both", Some("a"), false),
            ("POST", "/flush", "admin", None, true),
            ("GET", "/metrics", "reader", None, false),
            ("GET", "/config", "admin", None, true),
            ("GET", lines().as_str(), "admin", Some("b"), false),
        ] {
            let (status, body) = send_request(&bed, method, path, token, tenant).await;
            assert_eq!(status != StatusCode::FORBIDDEN, allowed, "{method} {path} {token}: {status} {body}");
        }
        assert_eq!(push(&bed, "writer", Some("c"), "x").await.0, StatusCode::NO_CONTENT);
        assert_eq!(push(&bed, "reader", Some("c"), "x").await.0, StatusCode::FORBIDDEN);
        assert_eq!(push(&bed, "b", Some("a"), "x").await.0, StatusCode::FORBIDDEN);
        assert_eq!(push(&bed, "reader", None, "x").await.0, StatusCode::FORBIDDEN);
        assert_eq!(
            push(&bed, "writer", None, "x").await.0,
            StatusCode::UNAUTHORIZED,
            "of all tenants, which?"
        );
        let (_, config) = send_request(&bed, "GET", "/config", "admin", None).await;
        assert!(config.contains("users = ") && !config.contains("sha256$"), "{config}");
    }
}
