//! `GET /auth/session`: who is logged in, and which controls the web UI can offer to that user.

use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::Response;
use grapevine_access::login::{Attempt, Denial};
use grapevine_access::principal::{Principal, Privilege};
use grapevine_ingest::tenant::tenants;
use serde_json::json;

use crate::api::codec::header::org_id;
use crate::api::codec::respond;
use crate::api::middleware::credentials::{authenticate, denial_response};
use crate::api::transport::listen::Peer;
use crate::node::Node;

/// Describes the request's user. Missing or wrong credentials are not an error, but wrong ones are throttled and audited.
pub(crate) async fn describe(
    State(node): State<Arc<Node>>,
    peer: Option<Extension<Peer>>,
    headers: HeaderMap,
) -> Response {
    let clustered = node.replication.is_some();
    let sites = node.hub.has_sites();
    let Some(access) = &node.access else {
        let permissions = Privilege::ALL.map(Privilege::name);
        let body = json!({
            "oidc": false, "user": null, "method": "none", "permissions": permissions,
            "clustered": clustered, "sites": sites,
        });
        return respond::json(&node.env.exec, &headers, &body).await;
    };
    let attempt = Attempt { headers: &headers, peer: peer.map(|Extension(peer)| peer.0) };
    let outcome = authenticate(access, &node.env.exec, attempt).await;
    let user = outcome.as_deref().ok();
    // A user who has lost all permissions can still log out.
    let oidc = access.oidc().filter(|_| !headers.contains_key(header::AUTHORIZATION));
    let of_cookie = || Some((oidc?.session(&headers)?.1.identity.name, "oidc"));
    let (name, method) = user.map(|user| (user.name.clone(), user.method)).or_else(of_cookie).unzip();
    let body = json!({
        "oidc": access.oidc().is_some(),
        "user": name,
        "method": method,
        "permissions": user.map(|user| permissions(&node, user, &headers)).unwrap_or_default(),
        "clustered": clustered && user.is_some(),
        "sites": sites && user.is_some(),
    });
    let mut response = match &outcome {
        Err(denial @ (Denial::Busy | Denial::Throttled { .. } | Denial::Unavailable(_))) => {
            denial_response(denial, &headers)
        }
        _ => respond::json(&node.env.exec, &headers, &body).await,
    };
    if let Some(denial) = outcome.err().filter(|denial| !matches!(denial, Denial::Missing)) {
        response.extensions_mut().insert(denial);
    }
    response
}

/// The permissions that a user has for all tenants of the request or, if it names none, for any tenant.
fn permissions(node: &Node, user: &Principal, headers: &HeaderMap) -> Vec<&'static str> {
    let tenants = tenants(node.config.server.tenancy, org_id(headers)).unwrap_or_default();
    let has = |privilege: Privilege| {
        let is_for_tenants = || tenants.iter().all(|tenant| user.has_for(privilege, tenant));
        user.has(privilege) && (!privilege.is_per_tenant() || is_for_tenants())
    };
    Privilege::ALL.into_iter().filter(|privilege| has(*privilege)).map(Privilege::name).collect()
}

#[cfg(test)]
mod tests {
    use grapevine_access::hash::{of_token, token_text};
    use serde_json::{Value, json};

    use crate::testbed::{SECOND, Testbed};

    #[tokio::test]
    async fn only_a_logged_in_user_gets_permissions_and_links() {
        let dir = tempfile::tempdir().unwrap();
        let (path, token) = (dir.path().join("users.toml"), token_text(&of_token("right")));
        let user =
            format!("[users.ops]\ntoken = '{token}'\ntenants = ['a']\npermissions = ['read', 'admin']");
        std::fs::write(&path, user).unwrap();
        let links = ("ui.links", "[{name = 'A', url = 'http://a/'}]");
        let flags = [("http.users", path.to_str().unwrap()), ("tenancy", "header"), links];
        let bed = Testbed::new(1_700_000_000 * SECOND, &flags).await;
        for (token, tenant, expected, links_status) in [
            ("Bearer right", "a", json!(["ops", "token", ["read", "metrics", "admin"]]), 200),
            ("Bearer right", "a|b", json!(["ops", "token", ["metrics", "admin"]]), 403),
            ("Bearer wrong", "a", json!([null, null, []]), 401),
        ] {
            let headers = [("Authorization", token), ("X-Scope-OrgID", tenant)];
            let (_, body) = bed.call_with("GET", "/auth/session", &headers, None).await;
            let body: Value = serde_json::from_str(&body).unwrap();
            assert_eq!(json!([body["user"], body["method"], body["permissions"]]), expected);
            let (status, body) = bed.call_with("GET", "/page/links", &headers, None).await;
            assert_eq!((status.as_u16(), body.contains("http://a/")), (links_status, links_status == 200));
        }
    }
}
