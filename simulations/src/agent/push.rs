//! Sends a batch of the agent to a node.

use std::time::Duration;

use axum::http::StatusCode;
use grapevine_agent::send::Answer;
use grapevine_pipeline::host_protocol::PUSH_PATH;
use tokio::time::sleep;

use crate::client::server;
use crate::wire;

pub(super) async fn push(client: &wire::Client, node: usize, body: &[u8], patience: Duration) -> Answer {
    // A host that loses power during a disk operation keeps running until the end of the tick. It must not send
    // anything in that time.
    sleep(Duration::from_millis(5)).await;

    let answer = client.call(server(node), wire::POST_PROTOBUF, PUSH_PATH, body, patience).await;
    match answer.and_then(|(status, text)| Some((StatusCode::from_u16(status).ok()?, text))) {
        Some((status, text)) => Answer::of(status, &String::from_utf8_lossy(&text)),
        None => Answer::Later("no answer".into()),
    }
}
