//! The old stored forms of this crate: version 1 of the file of delete requests, and the requests that 0.7.0 made from searches.

use serde::Deserialize;

use super::request::{DeleteRequest, Requests, Status};

/// What `grapevine delete` of 0.7.0 wrote in place of a search: a list of timestamps, or filters that it had guessed.
const INEXACT_FORMS: [&str; 2] = [
    r#"| label_format line_time="{{ __timestamp__ | unixEpochNanos }}" | line_time=~""#,
    "| json json_field_",
];

/// Whether that command has written a query. It matched the same lines as its search only until others arrived.
pub fn is_inexact(query: &str) -> bool {
    query.starts_with("{service_name=") && INEXACT_FORMS.iter().any(|form| query.contains(form))
}

/// Holds such requests for an operator, unless they are over.
pub(super) fn hold_inexact(requests: &mut Requests, now: i64) {
    for request in requests.values_mut() {
        if !request.was_finished() && !request.is_cancelled() && is_inexact(&request.query) {
            request.hold(now);
        }
    }
}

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
