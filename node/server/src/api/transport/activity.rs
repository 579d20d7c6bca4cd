//! Tells whether a connection waits for its client or for the node.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use tokio::time::sleep;
use tower::ServiceExt;

/// A client that neither sends nor reads for this long has stalled.
const STALL: Duration = Duration::from_secs(5);

/// The state of one connection.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// The number of requests that wait for the node.
    working: AtomicIsize,
    /// Grows with each request and each part of a body.
    steps: AtomicUsize,
}

/// Changes `working` until it is dropped.
struct Share(Arc<Activity>, isize);

/// A body that changes `working` by `weight` while its next part is awaited.
struct Watched {
    body: Body,
    activity: Arc<Activity>,
    weight: isize,
    waiting: Option<Share>,
}

impl Activity {
    /// Serves a request of the connection.
    pub(super) async fn serve(
        self: Arc<Self>,
        routes: Router,
        request: Request,
    ) -> Result<Response, Infallible> {
        let _working: Share = self.add(1);
        let request: Request =
            request.map(|body| if body.is_end_stream() { body } else { self.watch(body, -1) });

        let response: Response = routes.oneshot(request).await?;
        Ok(response.map(|body| if body.size_hint().exact().is_some() { body } else { self.watch(body, 1) }))
    }

    /// Waits until the client has stalled.
    pub(super) async fn stalled(&self) {
        loop {
            let steps: usize = self.steps.load(Ordering::Relaxed);
            sleep(STALL).await;
            if self.working.load(Ordering::Relaxed) <= 0 && self.steps.load(Ordering::Relaxed) == steps {
                return;
            }
        }
    }

    fn add(self: &Arc<Self>, weight: isize) -> Share {
        self.working.fetch_add(weight, Ordering::Relaxed);
        self.steps.fetch_add(1, Ordering::Relaxed);
        Share(self.clone(), weight)
    }

    fn watch(self: &Arc<Self>, body: Body, weight: isize) -> Body {
        Body::new(Watched { body, activity: self.clone(), weight, waiting: None })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.0.working.fetch_sub(self.1, Ordering::Relaxed);
        self.0.steps.fetch_add(1, Ordering::Relaxed);
    }
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Watched { body, activity, weight, waiting } = self.get_mut();
        waiting.get_or_insert_with(|| activity.add(*weight));

        let frame = Pin::new(body).poll_frame(context);
        waiting.take_if(|_| frame.is_ready());
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
