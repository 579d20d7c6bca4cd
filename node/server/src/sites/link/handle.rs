//! The handle through which the rest of the node uses a link.

use std::fmt;
use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};
use grapevine_base::runtime::env::ByteStream;
use grapevine_gossip::rpc::{Refusal, RefusalCode};
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::protocol::Role;

use super::call::{LinkError, LinkHandler, Service};
use super::driver::Driver;
use super::frame::CallId;
use super::session::{Session, Traffic};

/// One end of a link. It is cheap to clone, and closes when the last clone and the last call are dropped.
#[derive(Clone)]
pub(crate) struct Link(Arc<CloseOnDrop>);

struct CloseOnDrop {
    driver: Arc<Driver>,
}

/// The responses of a call. Dropping the stream cancels the call.
struct Responses {
    link: Link,
    id: CallId,
}

impl Link {
    /// Starts the link's task. Calls are queued until `upgrade` yields the connection.
    pub(super) fn spawn(
        role: Role,
        upgrade: impl Future<Output = anyhow::Result<Box<dyn ByteStream>>> + Send + 'static,
        handler: Arc<dyn LinkHandler>,
    ) -> Self {
        let driver = Arc::new(Driver::new(role, handler.request_memory()));
        let link = Link(Arc::new(CloseOnDrop { driver: driver.clone() }));
        tokio::spawn(async move {
            match upgrade.await {
                Ok(stream) => driver.run(stream, handler).await,
                Err(error) => driver.close(&format!("the WebSocket upgrade failed: {error}")),
            }
        });
        link
    }

    /// Starts a link on an upgraded connection.
    pub(super) fn over(role: Role, stream: Box<dyn ByteStream>, handler: Arc<dyn LinkHandler>) -> Self {
        Link::spawn(role, ready(Ok(stream)), handler)
    }

    /// Both ends of a link in memory, each with its own handler.
    #[cfg(test)]
    pub(crate) fn pair(first: Arc<dyn LinkHandler>, second: Arc<dyn LinkHandler>) -> (Link, Link) {
        let (near, far) = tokio::io::duplex(64 << 10);
        Link::pair_over([near, far], first, second)
    }

    /// Like [`Link::pair`], on the ends of a given connection.
    #[cfg(test)]
    pub(crate) fn pair_over(
        [near, far]: [tokio::io::DuplexStream; 2],
        first: Arc<dyn LinkHandler>,
        second: Arc<dyn LinkHandler>,
    ) -> (Link, Link) {
        (Link::over(Role::Client, Box::new(near), first), Link::over(Role::Server, Box::new(far), second))
    }

    /// Sends a request and returns its responses. Dropping the stream cancels the peer's handler.
    ///
    /// The call fails with [`LinkError::Silent`] if nothing arrives on the whole link for `silence`. The peer is pinged
    /// meanwhile, so neither a slow transfer nor a slow handler counts as silence.
    pub(crate) fn call(
        &self,
        service: Service,
        body: Bytes,
        silence: Option<Duration>,
    ) -> BoxStream<'static, Result<Bytes, LinkError>> {
        match self.0.driver.update(|session| session.call(Instant::now(), service, body, silence)) {
            Ok(id) => Responses { link: self.clone(), id }.boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        }
    }

    /// Makes a call that has exactly one response.
    pub(crate) async fn request(
        &self,
        service: Service,
        body: Bytes,
        silence: Option<Duration>,
    ) -> Result<Bytes, LinkError> {
        let mut responses = self.call(service, body, silence);
        match (responses.try_next().await?, responses.try_next().await?) {
            (Some(response), None) => Ok(response),
            _ => Err(LinkError::Refused(Refusal::new(RefusalCode::Failed, "expected exactly one response"))),
        }
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.0.driver.inspect(|session| session.traffic)
    }

    /// When the last packet arrived.
    pub(crate) fn last_heard(&self) -> Instant {
        self.0.driver.inspect(Session::last_heard)
    }

    /// Whether a call failed with [`LinkError::Silent`], and nothing has arrived since.
    pub(crate) fn is_silent(&self) -> bool {
        self.0.driver.inspect(Session::is_silent)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.driver.inspect(|session| session.close_reason().is_some())
    }

    /// Fails all calls and cancels all handlers at once. The reason is sent to the peer in the background.
    pub(crate) fn close(&self, reason: &str) {
        self.0.driver.close(reason);
    }

    /// Waits until either end closes the link or the connection is lost, and returns the reason.
    pub(crate) async fn closed(&self) -> String {
        self.0.driver.closed().await
    }
}

impl PartialEq for Link {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").field("is_closed", &self.is_closed()).finish_non_exhaustive()
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.driver.close("the peer disconnected");
    }
}

impl Stream for Responses {
    type Item = Result<Bytes, LinkError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.link.0.driver.poll(|session| session.outbound.poll_response(self.id, cx.waker()))
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.link.0.driver.update(|session| session.outbound.cancel(self.id));
    }
}
