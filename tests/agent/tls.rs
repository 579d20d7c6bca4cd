//! The agent's `tls_config`, with nginx as a server that requires a client certificate.

use grapevine_agent::config::Tls;
use grapevine_agent::send::push::{client_builder, with_tls};
use grapevine_base::tls::secret::Secret;
use grapevine_pipeline::syslog::tls::reloading_acceptor;
use tempfile::TempDir;

use crate::harness::proxies::nginx;
use crate::harness::tls::{certificates, secure, write_certificates};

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

#[tokio::test]
async fn a_renewed_client_certificate_is_used_once_its_key_matches() {
    let server = TempDir::new().unwrap();
    let settings = "ssl_client_certificate ca.pem; ssl_verify_client on; keepalive_timeout 0; location / { return 204; }";
    let Some((_server, port)) = nginx(server.path(), settings) else { return };

    let agent = TempDir::new().unwrap();
    write_certificates(agent.path());
    let file = |name: &str| Some(Secret::File(agent.path().join(name)));
    let tls =
        Tls { authorities: None, certificate: file("cert.pem"), key: file("key.pem"), trusts_anyone: true };
    let client = with_tls(client_builder().no_proxy(), &tls).unwrap().build().unwrap();
    let status = async || client.get(format!("https://127.0.0.1:{port}/")).send().await.unwrap().status();

    for (name, expected) in [("cert.pem", 400), ("key.pem", 204)] {
        std::fs::copy(server.path().join(name), agent.path().join(name)).unwrap();
        assert_eq!(status().await, expected, "{name}");
    }

    std::fs::remove_file(agent.path().join("key.pem")).unwrap();
    assert_eq!(status().await, 204);
}

#[tokio::test]
async fn a_syslog_port_presents_a_renewed_certificate() {
    let dir = TempDir::new().unwrap();
    write_certificates(dir.path());
    let file = |name: &str| Secret::File(dir.path().join(name));
    let acceptor = reloading_acceptor(&file("cert.pem"), &file("key.pem"), None).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();

    write_certificates(dir.path());
    let socket = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let mut stream = secure(socket, &dir.path().join("ca.pem"));
    let sender = tokio::task::spawn_blocking(move || stream.conn.complete_io(&mut stream.sock));

    let _connection = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
    sender.await.unwrap().unwrap();
}
