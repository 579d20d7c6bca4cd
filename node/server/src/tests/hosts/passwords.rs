//! Tests of tokens that are sent as the password.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use grapevine_access::hash::{new_token, of_token, token_text};
use serde_json::json;

use super::{NOW, Server};
use crate::testbed::Testbed;

async fn push(bed: &Testbed, password: &str) -> u16 {
    let basic: String = format!("Basic {}", STANDARD.encode(format!("any:{password}")));

    bed.call_with("POST", "/ingest/jsonl", &[("Authorization", &basic)], Some(json!({"log": "a"})))
        .await
        .0
        .as_u16()
}

#[tokio::test]
async fn a_host_credential_works_as_the_password() {
    let server: Server = Server::new().await;
    let credential: String = server.join("web").await;

    assert_eq!(push(&server.bed, &credential).await, 204);
    assert_eq!(push(&server.bed, &format!("{credential}x")).await, 401);
    assert_eq!(server.values("host").await, json!(["web"]));
}

#[tokio::test]
async fn no_token_is_sent_to_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users.toml");
    let hash: String = token_text(&of_token("t"));
    std::fs::write(&users, format!("[users.a]\ntoken = '{hash}'\ntenants = ['*']\nmay = ['write']")).unwrap();

    // This directory never responds.
    let directory = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let urls: String = format!("['ldaps://{}']", directory.local_addr().unwrap());
    let settings = [
        ("http.users", users.to_str().unwrap()),
        ("ldap.urls", urls.as_str()),
        ("ldap.user_base", "dc=example"),
        ("ldap.timeout", "1s"),
    ];
    let bed: Testbed = Testbed::new(NOW, &settings).await;

    assert_eq!(push(&bed, "t").await, 204);
    assert_eq!(push(&bed, &new_token().unwrap()).await, 401);
    assert_eq!(push(&bed, "password").await, 503);
}
