//! Keeps the cost of a request linear in the number of layers.
//!
//! For each request, every layer of an axum router clones all layers inside it twice. A reference count ends that recursion.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::extract::Request;
use axum::response::Response;
use axum::routing::Route;
use axum::routing::future::RouteFuture;
use tower::{Layer, Service};

/// Applies a layer, or a tuple of layers with the outermost first, to a route that its clones share.
#[derive(Clone)]
pub(crate) struct Shared<L>(pub(crate) L);

impl<L: Layer<SharedRoute>> Layer<Route> for Shared<L> {
    type Service = L::Service;

    fn layer(&self, route: Route) -> L::Service {
        self.0.layer(SharedRoute(Arc::new(route)))
    }
}

/// A route that is cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedRoute(Arc<Route>);

impl Service<Request> for SharedRoute {
    type Response = Response;
    type Error = Infallible;
    type Future = RouteFuture<Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        Route::clone(&self.0).call(request)
    }
}
