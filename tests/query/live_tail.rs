//! Tests live tail over real sockets. No line is lost or duplicated between stored and live lines, and the client gets
//! the reason when a tail ends.

use std::time::Duration;

use futures_util::StreamExt;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

use crate::harness::multi_tenant::Node;

/// Only a broken node takes longer to send a frame.
const DEADLINE: Duration = Duration::from_secs(30);

pub type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

async fn tail(node: &Node, parameters: &str) -> Result<Socket, tungstenite::Error> {
    let url = format!("ws://{}/loki/api/v1/tail?{parameters}", node.address);
    let mut request = url.into_client_request().unwrap();
    request.headers_mut().insert("X-Scope-OrgID", "t".parse().unwrap());
    connect_async(request).await.map(|(socket, _)| socket)
}

async fn push(node: &Node, app: &str, texts: &[String]) {
    let now = jiff::Timestamp::now().as_nanosecond();
    let lines = texts.iter().enumerate().map(|(n, text)| json!([(now + n as i128).to_string(), text]));
    let body = json!({"streams": [{"stream": {"app": app}, "values": lines.collect::<Vec<_>>()}]});
    let url = format!("http://{}/loki/api/v1/push", node.address);
    let client = reqwest::Client::new();
    let request = client.post(url).header("X-Scope-OrgID", "t").json(&body);
    assert_eq!(request.send().await.unwrap().status().as_u16(), 204);
}

/// The next frame, or the close reason.
pub async fn next(socket: &mut Socket) -> Result<Value, String> {
    loop {
        let message = tokio::time::timeout(DEADLINE, socket.next()).await.expect("a frame comes");
        match message.expect("the node does not just hang up").unwrap() {
            Message::Text(text) => return Ok(serde_json::from_str(text.as_str()).unwrap()),
            Message::Close(Some(close)) => return Err(format!("{} {}", u16::from(close.code), close.reason)),
            _ => {}
        }
    }
}

/// The texts of the next `count` lines.
async fn texts(socket: &mut Socket, count: usize) -> Vec<String> {
    let mut found = Vec::new();
    while found.len() < count {
        let frame = next(socket).await.expect("the tail goes on");
        assert!(frame.get("dropped_entries").is_none(), "{frame}");
        for stream in frame["streams"].as_array().unwrap() {
            let values = stream["values"].as_array().unwrap();
            found.extend(values.iter().map(|value| value[1].as_str().unwrap().to_owned()));
        }
    }
    found
}

fn numbered(lines: std::ops::Range<usize>) -> Vec<String> {
    lines.map(|n| format!("line {n}")).collect()
}

const APP: &str = "query=%7Bapp%3D%22a%22%7D";

#[tokio::test]
async fn a_tail_tells_each_line_once_while_pushes_go_on() {
    grapevine_base::tls::install_crypto();
    let node = Node::start(&[]);
    push(&node, "a", &numbered(0..10)).await;
    // The tail starts during the pushes, so some lines are already stored, some arrive live, and some are both.
    let pushing = async {
        for n in 1..20 {
            push(&node, "a", &numbered(n * 10..n * 10 + 10)).await;
            push(&node, "b", &["of another stream".to_owned()]).await;
        }
    };
    let reading = async {
        let mut socket = tail(&node, &format!("{APP}&limit=1000")).await.unwrap();
        texts(&mut socket, 200).await
    };
    let (mut found, ()) = tokio::join!(reading, pushing);
    let mut expected = numbered(0..200);
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn a_tail_that_cannot_be_is_ended_in_lokis_words() {
    grapevine_base::tls::install_crypto();
    let node = Node::start(&["limits.max_concurrent_tail_requests=1"]);
    let mut socket = tail(&node, "query=rate(%7Bapp%3D%22a%22%7D%5B1m%5D)").await.unwrap();
    assert_eq!(next(&mut socket).await.unwrap_err(), "1011 only log selector is supported");
    let mut one = tail(&node, APP).await.unwrap();
    push(&node, "a", &numbered(0..1)).await;
    assert_eq!(texts(&mut one, 1).await, ["line 0"]);
    let mut two = tail(&node, APP).await.unwrap();
    let expected = "1011 rpc error: code = Code(400) desc = max concurrent tail requests limit exceeded, \
                    count > limit (2 > 1)";
    assert_eq!(next(&mut two).await.unwrap_err(), expected);
    let refused = tail(&node, "query=%7B").await.unwrap_err();
    assert!(matches!(refused, tungstenite::Error::Http(answer) if answer.status().as_u16() == 400));
}

/// The next position, and the lines and warnings before it.
async fn until_position(socket: &mut Socket) -> (String, Vec<Value>) {
    let mut frames = Vec::new();
    loop {
        let frame = next(socket).await.expect("the tail goes on");
        match frame["position"].as_str() {
            Some(position) => return (position.to_owned(), frames),
            None => frames.push(frame),
        }
    }
}

#[tokio::test]
async fn a_tail_resumes_from_its_position_and_warns_about_that_of_another_node() {
    grapevine_base::tls::install_crypto();
    let (node, other) = (Node::start(&[]), Node::start(&[]));
    push(&node, "a", &numbered(0..1)).await;
    let mut first = tail(&node, &format!("{APP}&position=start")).await.unwrap();
    let (position, history) = until_position(&mut first).await;
    assert_eq!(history.len(), 1);
    drop(first);

    push(&node, "b", &numbered(1..2)).await;
    push(&node, "a", &numbered(2..4)).await;
    let resumed = format!("{APP}&position={position}");
    assert_eq!(texts(&mut tail(&node, &resumed).await.unwrap(), 2).await, numbered(2..4));

    let (_, frames) = until_position(&mut tail(&other, &resumed).await.unwrap()).await;
    assert_eq!(frames[0]["warningDetails"][0]["kind"], "tail_gap");
    let refused = tail(&node, &format!("{APP}&position=x")).await.unwrap_err();
    assert!(matches!(refused, tungstenite::Error::Http(answer) if answer.status().as_u16() == 400));
}

#[tokio::test]
async fn tails_beyond_the_memory_of_a_small_node_account_for_every_line() {
    const LINES: usize = 4000;
    grapevine_base::tls::install_crypto();
    let node = Node::start(&["memory.budget=256MB"]);
    let mut sockets = Vec::new();
    for _ in 0..8 {
        let mut socket = tail(&node, &format!("{APP}%7Cjson&delay_for=5&position=start")).await.unwrap();
        until_position(&mut socket).await;
        sockets.push(socket);
    }

    let line = |n: usize| json!({"a": n, "b": 2, "c": 3, "d": 4, "e": 5, "f": 6, "g": 7, "h": 8}).to_string();
    push(&node, "a", &Vec::from_iter((0..LINES).map(line))).await;

    let read = async |mut socket: Socket| {
        let (mut sent, mut dropped) = (0, 0);
        while sent + dropped < LINES {
            let frame = next(&mut socket).await.expect("the tail goes on");
            let length = |list: &Value| list.as_array().map_or(0, Vec::len);
            let unlisted =
                frame["warnings"][0].as_str().map(|text| text.split(' ').nth(2).unwrap().parse().unwrap());

            sent += frame["streams"]
                .as_array()
                .unwrap()
                .iter()
                .map(|stream| length(&stream["values"]))
                .sum::<usize>();
            dropped += length(&frame["dropped_entries"]) + unlisted.unwrap_or(0);
        }
        assert_eq!(sent + dropped, LINES);
        dropped
    };
    let dropped: Vec<usize> = futures_util::future::join_all(sockets.into_iter().map(read)).await;
    assert!(dropped.iter().sum::<usize>() > 0);
}
