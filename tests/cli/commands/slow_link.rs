//! Tests how `grapevine push` divides its input among requests.

use std::process::Command;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::StatusCode;
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::net::TcpListener;

use crate::harness::node::GRAPEVINE;

fn line(number: usize) -> String {
    format!("line {number:095}")
}

/// Pushes lines of 100 bytes to a server that lets one request time out. Returns the entries of each request.
async fn requests(lines: usize, failing: Option<usize>, flags: &[&str]) -> Vec<Vec<Value>> {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let received = requests.clone();
    let routes = Router::new().fallback(move |body: String| async move {
        let body: Value = serde_json::from_str(&body).unwrap();
        let mut received = received.lock().unwrap();
        let fails = failing == Some(received.len());

        received.push(body["streams"][0]["values"].as_array().unwrap().clone());
        if fails { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::NO_CONTENT }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());

    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, (0..lines).map(|number| line(number) + "\n").collect::<String>()).unwrap();

    let mut command = Command::new(GRAPEVINE);
    command.args(["push", "--addr", &url]).args(flags).arg(file.path());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    assert!(output.status.success(), "{output:?}");

    requests.lock().unwrap().clone()
}

#[tokio::test]
async fn a_request_that_times_out_is_repeated_in_parts_with_the_same_timestamps() {
    let mut requests = requests(500, Some(1), &[]).await;
    let failed = requests.remove(1);

    assert!(requests[1].len() < failed.len());
    assert!(requests[1..].concat().starts_with(&failed));
    assert!(requests.concat().iter().map(|entry| entry[1].as_str().unwrap()).eq((0..500).map(line)));
}

#[tokio::test]
async fn a_rate_limit_keeps_bursts_small() {
    let requests = requests(100, None, &["--max-bytes-per-second=4KB"]).await;

    assert!(requests.iter().all(|entries| entries.len() < 80));
    assert_eq!(requests.concat().len(), 100);
}
