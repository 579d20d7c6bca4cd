//! The old stored form of this crate: version 1 of the file of delete requests.

use serde::Deserialize;

use super::request::{DeleteRequest, Status};

/// A request as version 1 wrote it, when each node had requests of its own.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RequestV1 {
    id: String,
    tenant: String,
    query: String,
    start: i64,
    end: i64,
    created_at: i64,
    status: Status,
}

impl RequestV1 {
    pub(super) fn upgrade(self, me: &str) -> DeleteRequest {
        let RequestV1 { id, tenant, query, start, end, created_at, status } = self;
        // Version 1 did not store the time of processing.
        let processed = (status == Status::Processed).then(|| (me.to_owned(), created_at));
        let processed = processed.into_iter().collect();
        DeleteRequest { id, tenant, query, start, end, created_at, cancelled_at: None, processed }
    }
}
