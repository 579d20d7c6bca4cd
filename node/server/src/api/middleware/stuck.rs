//! Middleware that ends the requests for which a node that is stuck would make its clients wait.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use grapevine_base::runtime::health::{Health, Stuck, Work};
use tokio::time::sleep;

use crate::api::routes::class::{Class, Memory};

/// How long a request may still take. Many need no disk, and a disk that only blocks writes can serve some queries.
const GRACE: Duration = Duration::from_secs(3);

pub(crate) async fn give_up(State(health): State<Arc<Health>>, request: Request, next: Next) -> Response {
    // The reads of a chunk store pass through no pool, so a query that waits must start a probe itself.
    let is_query: bool = Class::of(request.extensions()).memory == Memory::QueryBudget;
    let _pending = is_query.then(|| health.begin(Work::Other));

    tokio::select! {
        biased;
        response = next.run(request) => response,
        stuck = lasting(&health) => {
            (StatusCode::SERVICE_UNAVAILABLE, [(header::RETRY_AFTER, "5")], format!("{stuck}\n")).into_response()
        }
    }
}

async fn lasting(health: &Health) -> Stuck {
    loop {
        health.stuck().await;
        sleep(GRACE).await;

        if let Err(stuck) = health.check() {
            return stuck;
        }
    }
}
