//! How long the records and the filters of processed and canceled delete requests are kept.
//!
//! A record is needed as long as a node that missed it might return. A node that is down eventually leaves the ring, and the
//! others finish without it, so it may come back with deleted lines or a canceled request. A record is therefore kept until the
//! tenant's retention has expired the last day that it covers. Without retention, the oldest records are evicted when there are
//! too many.

use std::collections::BTreeSet;

use grapevine_base::config::limits::retention::Retention;
use grapevine_logql::parse::parse_any_log;
use grapevine_storage::index::Day;

use super::line_set::{LINES_LABEL, LineSet};
use super::request::{DeleteRequest, Name, Requests};

/// How long a request stays listed after it was processed, and the minimum time that its record is kept.
pub(super) const LISTED_FOR: i64 = 30 * 86_400 * 1_000_000_000;

/// How long a canceled request keeps its filter, because a node that has missed the cancellation may have processed it.
const CANCELED_FOR: i64 = 86_400 * 1_000_000_000;

/// The start of a query from which a filter was dropped. Of two versions of a request, the one whose query sorts first wins.
const SHORTENED: char = '\t';
/// The query of a request that will never run again. It selects nothing, and sorts before every other shortened query.
pub const SPENT_QUERY: &str = "\t\t{__lines__=\"none\"}";

/// Whether a request still has a query, although it cannot be needed again.
pub(super) fn is_spent(
    request: &DeleteRequest,
    members: &BTreeSet<String>,
    retention: &Retention,
    now: i64,
) -> bool {
    let is_over = |at: i64| {
        request.is_cancelled() && now.saturating_sub(at) > CANCELED_FOR
            || retention.is_day_expired(&request.tenant, Day::of(request.end), now)
    };

    request.query != SPENT_QUERY && ended_at(request, members).is_some_and(is_over)
}

/// Drops the filters that cannot be needed again, because they may contain the secret that was deleted.
pub(super) fn drop_filters(
    requests: &mut Requests,
    members: &BTreeSet<String>,
    retention: &Retention,
    now: i64,
) {
    for request in requests.values_mut() {
        if is_spent(request, members, retention, now) {
            SPENT_QUERY.clone_into(&mut request.query);
        } else if (request.was_finished() || request.is_cancelled())
            && !request.query.starts_with(SHORTENED)
            && request.query.contains(LINES_LABEL)
            && let Ok(log) = parse_any_log(&request.query)
            && let Ok(Some(lines)) = LineSet::of_query(&log)
        {
            request.query = format!("{SHORTENED}{}", lines.query_without_search(log.selector));
        }
    }
}

/// When a request was processed or canceled, or `None` if it is still active.
pub(super) fn ended_at(request: &DeleteRequest, members: &BTreeSet<String>) -> Option<i64> {
    if request.is_cancelled() {
        request.cancelled_at
    } else {
        request.done_at(members).or(request.finished_at().filter(|_| request.has_new_lines()))
    }
}

/// Whether a request ended too long ago to be listed.
pub(super) fn is_past(request: &DeleteRequest, members: &BTreeSet<String>, now: i64) -> bool {
    ended_at(request, members).is_some_and(|at| now.saturating_sub(at) > LISTED_FOR)
}

/// Removes the records that are no longer needed. If more than `most` remain, it also removes the oldest unlisted
/// ones.
pub(super) fn forget(
    requests: &mut Requests,
    members: &BTreeSet<String>,
    retention: &Retention,
    now: i64,
    most: usize,
) {
    let is_past = |request: &DeleteRequest| is_past(request, members, now);
    requests.retain(|_, request| {
        !(is_past(request) && retention.is_day_expired(&request.tenant, Day::of(request.end), now))
    });
    let excess = requests.len().saturating_sub(most);
    if excess == 0 {
        return;
    }
    let past = requests.values().filter(|request| is_past(request));
    let mut past: Vec<(Option<i64>, Name)> =
        past.map(|request| (ended_at(request, members), request.name())).collect();
    past.sort_unstable();
    past.truncate(excess);
    past.iter().for_each(|(_, name)| drop(requests.remove(name)));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use grapevine_base::config::Config;
    use grapevine_base::config::limits::retention::Retention;

    use super::{LISTED_FOR, forget};
    use crate::deletes::request::{DeleteRequest, Requests};

    const DAY_NS: i64 = 86_400_000_000_000;

    /// A request created at time 0, with the times at which it was processed or canceled.
    fn request(id: &str, end: i64, done_at: Option<i64>, cancelled_at: Option<i64>) -> DeleteRequest {
        DeleteRequest {
            id: id.into(),
            tenant: "t".into(),
            query: "{}".into(),
            start: 0,
            end,
            created_at: 0,
            cancelled_at,
            processed: done_at.map(|at| ("m".to_owned(), at)).into_iter().collect::<BTreeMap<_, _>>(),
        }
    }

    fn check(all: &[DeleteRequest], period: &str, now: i64, most: usize, left: &[&str]) {
        let flags = [("limits.retention_period".to_owned(), period.to_owned())];
        let limits = Config::load("", [], flags).unwrap().tenant_limits();
        let mut requests: Requests = all.iter().map(|request| (request.name(), request.clone())).collect();
        let members = ["m".to_owned()].into();
        forget(&mut requests, &members, &Retention::new(&limits).unwrap(), now, most);
        assert_eq!(requests.values().map(|request| request.id.as_str()).collect::<Vec<_>>(), left);
    }

    #[test]
    fn a_finished_request_is_kept_until_its_lines_have_expired() {
        let all = [
            request("cancelled", DAY_NS, None, Some(5)),
            request("done", DAY_NS, Some(5), None),
            request("due", DAY_NS, None, None),
            request("later", 80 * DAY_NS, Some(5), None),
        ];
        check(&all, "5d", LISTED_FOR, usize::MAX, &["cancelled", "done", "due", "later"]);
        check(&all, "5d", LISTED_FOR + 6, usize::MAX, &["due", "later"]);
        check(&all, "60d", LISTED_FOR + 6, usize::MAX, &["cancelled", "done", "due", "later"]);
        check(&all, "60d", 70 * DAY_NS, usize::MAX, &["due", "later"]);
        check(&all, "0s", 9_000 * DAY_NS, usize::MAX, &["cancelled", "done", "due", "later"]);
    }

    #[test]
    fn the_limit_evicts_only_long_finished_requests_oldest_first() {
        let all = [
            request("1", DAY_NS, Some(7), None),
            request("2", DAY_NS, None, Some(6)),
            request("3", DAY_NS, None, None),
            request("4", DAY_NS, Some(DAY_NS), None),
        ];
        let now = LISTED_FOR + 8;
        check(&all, "0s", now, 4, &["1", "2", "3", "4"]);
        check(&all, "0s", now, 3, &["1", "3", "4"]);
        check(&all, "0s", now, 1, &["3", "4"]);
    }
}
