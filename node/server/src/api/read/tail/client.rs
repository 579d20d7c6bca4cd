//! The connection of a live tail: a WebSocket, or a response with one frame on each line. Browsers cannot set headers on a
//! WebSocket, and some proxies do not forward it.

use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, WebSocket};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::api::codec::ndjson;

/// The timeout for sending one frame. A slower client is disconnected.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client has to confirm the end of a tail.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The close code for a server error (RFC 6455 §7.4.1).
const INTERNAL_ERROR: u16 = 1011;

/// Why a tail ended.
pub(super) enum EndReason {
    /// The client is sent this reason.
    Said(String),
    /// The client disconnected or stopped reading.
    Disconnected,
}

pub(super) enum Client {
    Socket(Box<WebSocket>),
    Lines(mpsc::Sender<String>),
}

impl Client {
    /// A client without a WebSocket, and the response that it reads.
    pub(super) fn with_response() -> (Self, Response) {
        let (sender, mut frames) = mpsc::channel::<String>(1);
        let frames =
            stream::poll_fn(move |cx| frames.poll_recv(cx).map(|frame| frame.map(|text| Ok(text.into()))));

        (Client::Lines(sender), ndjson::response(frames.boxed(), false))
    }

    pub(super) async fn send(&mut self, frame: String) -> Result<(), EndReason> {
        match self {
            Client::Socket(socket) => in_time(socket.send(Message::Text(frame.into()))).await,
            Client::Lines(sender) => in_time(sender.send(frame + "\n")).await,
        }
    }

    pub(super) async fn ping(&mut self) -> Result<(), EndReason> {
        match self {
            Client::Socket(socket) => in_time(socket.send(Message::Ping(Default::default()))).await,
            Client::Lines(_) => Ok(()),
        }
    }

    /// Returns when the client has disconnected.
    pub(super) async fn closed(&mut self) {
        match self {
            Client::Socket(socket) => {
                while !matches!(socket.recv().await, Some(Ok(Message::Close(_)) | Err(_)) | None) {}
            }
            Client::Lines(sender) => sender.closed().await,
        }
    }

    /// Ends the tail with a reason.
    pub(super) async fn close(mut self, reason: String) {
        let closing = async {
            let Client::Socket(socket) = &mut self else {
                return drop(self.send(json!({"streams": [], "error": reason}).to_string()).await);
            };

            // A client that answers an earlier ping on a closed connection would get an error instead of the reason.
            let close = CloseFrame { code: INTERNAL_ERROR, reason: reason.into() };
            if socket.send(Message::Close(Some(close))).await.is_ok() {
                while let Some(Ok(_)) = socket.recv().await {}
            }
        };
        let _ = timeout(CLOSE_TIMEOUT, closing).await;
    }
}

async fn in_time<E>(sending: impl Future<Output = Result<(), E>>) -> Result<(), EndReason> {
    timeout(SEND_TIMEOUT, sending).await.ok().and_then(Result::ok).ok_or(EndReason::Disconnected)
}
