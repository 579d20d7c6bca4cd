//! The agent's `tls_config`, with nginx as a server that requires a client certificate.

use grapevine_agent::config::{Secret, Tls};
use grapevine_agent::send::push::{client_builder, with_tls};
use tempfile::TempDir;

use crate::harness::proxies::nginx;
use crate::harness::tls::certificates;

#[tokio::test]
async fn the_agent_verifies_servers_as_a_node_does_and_presents_its_certificate() {
    let dir = TempDir::new().unwrap();
    let settings = "ssl_client_certificate ca.pem; ssl_verify_client on; location / { return 204; }";
    let Some((_server, port)) = nginx(dir.path(), settings) else { return };
    let file = |name: &str| Some(Secret::File(dir.path().join(name)));
    let text = |text: &str| Some(Secret::Text(text.to_owned()));
    let [other_ca, ..] = certificates();

    for (authorities, trusts_anyone, key, expected) in [
        (file("ca.pem"), false, file("key.pem"), Some(204)),
        (file("ca.pem"), false, None, Some(400)),
        (file("cert.pem"), false, file("key.pem"), Some(204)),
        (text(&other_ca), false, None, None),
        (text(&other_ca), true, file("key.pem"), Some(204)),
        (text(""), false, None, None),
        (None, false, None, None),
    ] {
        let tls = Tls { authorities, certificate: file("cert.pem"), key, trusts_anyone };
        let client = with_tls(client_builder().no_proxy(), &tls).unwrap().build().unwrap();
        let response = client.get(format!("https://127.0.0.1:{port}/")).send().await;

        assert_eq!(response.ok().map(|response| response.status().as_u16()), expected, "{tls:?}");
    }
}
