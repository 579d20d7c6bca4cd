//! The memory of a hub with many connected sites. The sites are WebSockets over TLS that respond to nothing.

use std::net::TcpStream;
use std::path::Path;

use serde_json::json;
use tempfile::TempDir;
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, WebSocket};

use super::lines::{ALL, read};
use super::setup::{authorization, node, sites};
use crate::harness::client::Client;
use crate::harness::http::Request;
use crate::harness::tls::{TlsStream, secure};

const SITES: usize = 500;
const MEMORY_MIB_MAX: u64 = 200;

fn invite(hub: &Client, number: usize) -> String {
    let request =
        Request::post(format!("/sites/shop-{number}/invite"), json!({"urls": [hub.url()]}).to_string());
    hub.send(request).unwrap().expect(200).json()["token"].as_str().unwrap().to_owned()
}

fn connect(hub: &Client, token: &str, ca_file: &Path) -> WebSocket<TlsStream> {
    let request =
        ClientRequestBuilder::new(format!("wss://{}/sites/connect", hub.address()).parse().unwrap())
            .with_sub_protocol("grapevine-link.1")
            .with_header("Authorization", authorization(token))
            .with_header("Grapevine-Site-Node", r#"{"process": 1}"#);
    tungstenite::client(request, secure(TcpStream::connect(hub.address()).unwrap(), ca_file)).unwrap().0
}

#[test]
fn five_hundred_sites_take_at_most_200_mib_at_the_hub() {
    let dir = TempDir::new().unwrap();
    let hub = node(dir.path(), "hub").with_tls(dir.path()).set("hub.site_timeout", "1s").start();
    read(&hub, ALL);
    let (before, _) = hub.memory();

    let tokens: Vec<String> = (0..SITES).map(|number| invite(&hub, number)).collect();
    let _links: Vec<_> =
        tokens.iter().map(|token| connect(&hub, token, &dir.path().join("ca.pem"))).collect();
    assert_eq!(sites(&hub).iter().filter(|site| site["state"] == "online").count(), SITES);
    let (idle, _) = hub.memory();
    let (_, warnings) = read(&hub, ALL);
    assert_eq!(warnings.iter().filter(|warning| warning.contains("last seen")).count(), SITES);
    let (_, peak) = hub.memory();

    let [idle, peak] = [idle, peak].map(|bytes| bytes.saturating_sub(before) >> 20);
    println!("{SITES} sites take {idle} MiB when idle, and {peak} MiB during a query");
    assert!(peak <= MEMORY_MIB_MAX);
}
