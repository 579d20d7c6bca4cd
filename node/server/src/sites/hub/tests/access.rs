//! Tests of what sites and users may do at a hub.

use bytes::Bytes;
use grapevine_access::hash::{of_token, token_text};
use tempfile::NamedTempFile;

use super::{HubNode, NOW, basic, process, until};
use crate::sites::hub::json::SiteList;
use crate::sites::link::{LinkError, Service};
use crate::sites::protocol::Status;
use crate::sites::token::Token;
use crate::testbed::{SECOND, with_params};

/// A hub with tenants and a path prefix, whose users have their names as tokens.
async fn with_users() -> (HubNode, NamedTempFile) {
    let users = [
        ("admin", "tenants = ['*']\npermissions = ['admin']"),
        ("auditor", "tenants = ['a']\npermissions = ['audit']"),
        ("reader", "tenants = ['a']\npermissions = ['read', 'write']"),
        ("sailor", "tenants = ['a']\npermissions = ['read']\nselectors = ['{site=~\"ship.*\"}']"),
    ];
    let users = users
        .map(|(name, rest)| format!("[users.{name}]\ntoken = '{}'\n{rest}\n", token_text(&of_token(name))));
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, users.concat()).unwrap();
    let flags =
        [("tenancy", "header"), ("http.path_prefix", "/logs"), ("http.users", file.path().to_str().unwrap())];
    (HubNode::new(&flags).await, file)
}

async fn call(hub: &HubNode, authorization: &str, method: &str, uri: &str) -> (u16, String) {
    let (status, text) = hub.bed.call_with(method, uri, &[("Authorization", authorization)], None).await;
    (status.as_u16(), text)
}

#[tokio::test]
async fn readers_see_only_the_sites_of_their_tenant_and_selectors() {
    let ((hub, _users), mut nodes) = (with_users().await, Vec::new());
    for (name, tenants) in [("mine", &["b"][..]), ("ship", &["a", "b"]), ("shop", &[])] {
        nodes.push(hub.connect(&hub.invite(name, tenants).await, process(1)).await.unwrap());
    }
    nodes[1].send_status(&Status { forward_error: Some("private".to_owned()), ..Status::default() }).await;
    for (user, expected) in [
        ("admin", "mine:b ship:a,b shop:*"),
        ("reader", "ship:a shop:a"),
        ("sailor", "ship:a"),
        ("auditor", ""),
    ] {
        let (_, text) = call(&hub, &format!("Bearer {user}"), "GET", "/sites").await;
        let SiteList { sites } = serde_json::from_str(&text).expect(&text);
        let shown: Vec<String> =
            sites.iter().map(|site| format!("{}:{}", site.name, site.tenants.join(","))).collect();
        assert_eq!(shown.join(" "), expected);
        assert_eq!(text.contains("private"), user == "admin");
    }
    assert_eq!(["a", "c", "__audit__"].map(|tenant| hub.queried_sites(tenant)), ["ship shop", "shop", ""]);
    assert_eq!(call(&hub, "Bearer reader", "DELETE", "/sites/shop").await.0, 403);
    assert_eq!(call(&hub, "Bearer reader", "POST", "/sites/new/invite").await.0, 403);
}

#[tokio::test]
async fn a_secret_opens_only_the_link_of_its_site_and_failures_are_audited() {
    let (hub, _users) = with_users().await;
    let (shop, ship) = (hub.invite("shop", &[]).await, hub.invite("ship", &[]).await);
    for authorization in [basic(&shop), format!("Bearer {}", shop.secret)] {
        assert_eq!(call(&hub, &authorization, "GET", "/sites").await.0, 401);
    }
    let site = hub.connect(&shop, process(1)).await.unwrap();
    for service in [Service::Query, Service::Tail, Service::Status] {
        assert!(matches!(site.link.request(service, Bytes::new(), None).await, Err(LinkError::Refused(_))));
    }
    assert_eq!(call(&hub, "Bearer admin", "GET", "/sites/connect").await.0, 401);
    assert!(hub.rejection(&Token { secret: shop.secret, ..ship }, process(1)).await.contains("is unknown"));

    let end = (NOW + 60 * SECOND).to_string();
    let uri = with_params("/loki/api/v1/query_range", &[("query", r#"{__audit__=~".+"}"#), ("end", &end)]);
    let is_recorded =
        async || call(&hub, "Bearer auditor", "GET", &uri).await.1.contains("wrong token for site `ship`");
    until("the failure is recorded", is_recorded).await;
}
