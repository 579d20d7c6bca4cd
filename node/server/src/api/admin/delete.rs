//! `/loki/api/v1/delete`: creates, lists and cancels delete requests.

use std::sync::Arc;

use axum::extract::{FromRef, State};
use axum::http::{Extensions, HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use grapevine_access::principal::{Principal, Privilege};
use grapevine_base::config::limits::{DeletionMode, TenantLimits};
use grapevine_base::policy::stream_filter::StreamFilter;
use grapevine_base::runtime::env::Env;
use grapevine_cluster::Cluster;
use grapevine_ingest::deletes::comparisons::without_errors;
use grapevine_ingest::deletes::line_set::LineSet;
use grapevine_ingest::deletes::stored::is_inexact;
use grapevine_ingest::deletes::{DeleteError, DeleteRequest, Deletes, SPENT_QUERY, Status};
use grapevine_ingest::tenant::AUDIT_LABEL;
use grapevine_logql::ast::{LineOp, LineOperand, LogExpr, MatchOp, Matcher, Stage};
use grapevine_logql::parse::parse_any_log;
use grapevine_logql::quantity::format_go_duration;
use grapevine_logql::{formats, search};
use grapevine_querier::{Querier, QueryContext};
use grapevine_storage::index::TimeRange;
use serde_json::{Value, json};

use super::delete_search::stored_query;
use crate::api::codec::error::ApiError;
use crate::api::codec::params::Params;
use crate::api::codec::request::{Tenants, UrlParams};
use crate::api::codec::respond::json as respond;
use crate::api::codec::time::rfc3339;
use crate::api::middleware::audit::Notes;
use crate::api::stream_access::{contains, not_contained};
use crate::node::Node;
use crate::replication::Replication;

const SECOND: i64 = 1_000_000_000;
/// Loki's maximum shard length for a delete request (`compactor.delete-max-interval`), in nanoseconds.
const INTERVAL_MAX: i64 = 24 * 3600 * SECOND;
/// The list has this in place of a query that the user may not see, or that is no longer stored.
const HIDDEN: &str = "[hidden]";

impl From<DeleteError> for ApiError {
    fn from(error: DeleteError) -> Self {
        let status = match &error {
            DeleteError::Query(_) | DeleteError::Processed | DeleteError::TooLate(_) => {
                StatusCode::BAD_REQUEST
            }
            DeleteError::Unknown => StatusCode::NOT_FOUND,
            DeleteError::TooMany => StatusCode::TOO_MANY_REQUESTS,
            DeleteError::Storage(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        ApiError::new(status, format!("{error}\n"))
    }
}

fn bad(text: impl Into<String>) -> ApiError {
    ApiError::bad(format!("{}\n", text.into()))
}

/// The components that the delete handlers use.
#[derive(Clone, Debug)]
pub struct Service {
    cluster: Option<Arc<Cluster>>,
    deletes: Arc<Deletes>,
    env: Env,
    has_audit_trail: bool,
    limits: Arc<TenantLimits>,
    querier: Arc<Querier>,
    replication: Option<Arc<Replication>>,
}

impl FromRef<Arc<Node>> for Service {
    fn from_ref(node: &Arc<Node>) -> Self {
        Service {
            cluster: node.cluster.clone(),
            deletes: node.deletes.clone(),
            env: node.env.clone(),
            has_audit_trail: node.audit.is_some(),
            limits: node.limits.clone(),
            querier: node.querier.clone(),
            replication: node.replication.clone(),
        }
    }
}

/// Returns the tenant of the request. There must be exactly one, and it must be allowed to delete.
fn tenant(service: &Service, tenants: &Tenants) -> Result<Arc<str>, ApiError> {
    let [tenant] = &tenants.0[..] else { return Err(bad("multiple org IDs present")) };
    match service.limits.of(tenant).deletion_mode {
        DeletionMode::Disabled => {
            Err(ApiError::new(StatusCode::FORBIDDEN, "deletion is not available for this tenant\n"))
        }
        DeletionMode::FilterOnly | DeletionMode::FilterAndDelete => Ok(tenant.clone()),
    }
}

/// `POST` and `PUT`: creates a delete request.
pub async fn create(
    State(service): State<Service>,
    tenants: Tenants,
    extensions: Extensions,
    UrlParams(params): UrlParams,
) -> Result<Response, ApiError> {
    let tenant = tenant(&service, &tenants)?;
    let query = params.get("query").ok_or_else(|| bad("query not set"))?;
    // Loki does not include the parse error either.
    let log = parse_any_log(query).map_err(|_| bad("invalid query expression"))?;
    if service.has_audit_trail && log.selector.iter().any(|matcher| matcher.name == AUDIT_LABEL) {
        let text = "audit records cannot be deleted; they expire after `audit.retention_period`\n";
        return Err(ApiError::new(StatusCode::FORBIDDEN, text));
    }
    if !contains(&tenant, &log.selector) {
        return Err(not_contained(&tenant, "the selector"));
    }
    let (start, end) = bounds(&params, service.env.clock.now())?;
    if filters(&log) {
        check_interval(&params, end - start)?;
    }
    check_exact(query, &log)?;
    let range = TimeRange { first: start, last: end };
    let context = QueryContext::of(&service.limits, std::slice::from_ref(&tenant));
    Box::pin(check_sites(&service, &context, &log, range)).await?;

    let query: String = match formats::are_used_by(&log.stages) {
        true => Box::pin(stored_query(&service.querier, &context, &tenant, &log, range)).await?,
        false => without_errors(query, &log),
    };
    let id = service.deletes.create(&tenant, &query, start, end).await?;
    Notes::of(&extensions).set("request_id", || id.clone());
    notify_peers(&service, &tenant, &id).await;
    Ok((StatusCode::NO_CONTENT, [("x-grapevine-request-id", id)]).into_response())
}

/// Rejects a request whose lines the hub would go on showing, because a hub cannot delete at its sites.
async fn check_sites(
    service: &Service,
    context: &QueryContext,
    log: &LogExpr,
    range: TimeRange,
) -> Result<(), ApiError> {
    let sites = service.querier.sites_with_lines(context, log, range).await?;
    if sites.is_empty() {
        return Ok(());
    }
    Err(bad(format!(
        "these sites have matching lines or did not respond: {}; delete the lines there first, or limit the request to \
         the hub's copies with `__forwarded__=\"true\"` or to its own streams with `site=\"\"`",
        sites.join(", ")
    )))
}

/// Rejects a request whose lines cannot be told from others later.
fn check_exact(query: &str, log: &LogExpr) -> Result<(), ApiError> {
    let is_search = |stage: &Stage| search::text_of(stage).is_some();

    // An empty variable in a script turns `{app="$APP"}` into such a selector, and no query can show its lines.
    let is_empty =
        |matcher: &Matcher| matcher.value.is_empty() && matches!(matcher.op, MatchOp::Equal | MatchOp::Regex);
    if log.stages.is_empty() && !log.selector.is_empty() && log.selector.iter().all(is_empty) {
        return Err(bad(
            "empty values select all streams that lack these labels; if that is intended, add `service_name=~\".+\"`",
        ));
    }
    if is_inexact(query) {
        return Err(bad("`grapevine delete` of release 0.7.0 can delete too much; use that of this release"));
    }
    if log.stages.iter().any(formats::is_stage)
        || formats::are_used_by(&log.stages) && !log.stages.iter().all(is_search)
    {
        return Err(bad(
            "a delete request cannot use __fields__ or __formats__, or combine __search__ with other stages; use only \
             a search, or only line and label filters",
        ));
    }
    Ok(())
}

/// Notifies the other nodes. The request stays valid if that fails, because they receive it in a later sync.
async fn notify_peers(service: &Service, tenant: &str, id: &str) {
    if let Some(replication) = &service.replication {
        replication.tell_delete(tenant, id).await;
    }
}

fn bounds(params: &Params, now: i64) -> Result<(i64, i64), ApiError> {
    let wrong = |name: &str| bad(format!("invalid {name} time: require unix seconds or RFC3339 format"));
    let time =
        |name: &str| params.get(name).map(|text| parse_time(text).ok_or_else(|| wrong(name))).transpose();
    let start = time("start")?.ok_or_else(|| bad("start time not set"))?;
    let end = time("end")?.unwrap_or(now);
    if end > now {
        return Err(bad("deletes in the future are not allowed"));
    }
    if start >= end {
        return Err(bad("start time can't be greater than or equal to end time"));
    }
    Ok((start, end))
}

/// Whether the query filters lines, rather than selecting whole streams.
fn filters(log: &LogExpr) -> bool {
    log.stages.iter().any(|stage| match stage {
        Stage::LabelFilter(_) => true,
        Stage::LineFilter(filter) => {
            let keeps = matches!(filter.op, LineOp::Contains | LineOp::Regex);
            !keeps || !matches!(&filter.operands[..], [LineOperand::Text(text)] if text.is_empty())
        }
        _ => false,
    })
}

/// Loki splits a request with line filters into shards of `max_interval`. Grapevine never splits a request, so the
/// parameter is validated but has no effect.
fn check_interval(params: &Params, length: i64) -> Result<(), ApiError> {
    let Some(text) = params.get("max_interval") else { return Ok(()) };
    let interval = grapevine_logql::value::parse_duration(text).ok().filter(|interval| *interval >= SECOND);
    let interval = interval.ok_or_else(|| bad("invalid max_interval: valid time units are 's', 'm', 'h'"))?;
    let over = |what: String| Err(bad(format!("max_interval can't be greater than {what}")));
    if interval > INTERVAL_MAX {
        return over(format_go_duration(INTERVAL_MAX));
    }
    if interval > length {
        return over(format!("the interval to be deleted ({})", format_go_duration(length)));
    }
    Ok(())
}

/// Parses ten-digit Unix seconds or RFC 3339 into nanoseconds.
fn parse_time(text: &str) -> Option<i64> {
    const DIGITS: usize = 10;
    match text.parse::<i64>() {
        Ok(seconds) if text.len() == DIGITS => seconds.checked_mul(SECOND),
        Ok(_) => None,
        Err(_) => rfc3339(text),
    }
}

/// `GET`: lists the tenant's delete requests.
pub async fn list(
    State(service): State<Service>,
    tenants: Tenants,
    extensions: Extensions,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let tenant = tenant(&service, &tenants)?;
    let deletable: Option<StreamFilter> = deletable_streams(extensions.get::<Arc<Principal>>(), &tenant);

    let mut requests = service.deletes.list(&tenant);
    requests.retain(is_accessible);
    let json = |request| request_json(&service, request, &shown_query(request, deletable.as_ref()));
    let body: Vec<Value> = requests.iter().map(json).collect();
    let mut response = respond(&service.env.exec, &headers, &body).await;

    // The body is a list, as in Loki, so it has no place for the settings.
    let limits = service.limits.of(&tenant);
    let period: i64 = limits.delete_request_cancel_period.nanos() / SECOND;
    response.headers_mut().insert("x-grapevine-cancel-period", period.into());
    if limits.deletion_mode == DeletionMode::FilterOnly {
        response.headers_mut().insert("x-grapevine-deletion-mode", HeaderValue::from_static("filter-only"));
    }
    Ok(response)
}

/// Whether a delete request is limited to the streams that the current request may access.
fn is_accessible(request: &DeleteRequest) -> bool {
    let selector = parse_any_log(&request.query).map(|log| log.selector).unwrap_or_default();
    contains(&request.tenant, &selector)
}

/// The streams whose lines a user may delete, if any. A node without users allows everything.
fn deletable_streams(user: Option<&Arc<Principal>>, tenant: &str) -> Option<StreamFilter> {
    let mut streams = StreamFilter::default();
    let Some(user) = user else { return Some(streams) };

    if let Some(selectors) = user.selectors(Privilege::Delete, tenant) {
        streams.narrow(selectors).ok()?;
    }
    user.has_for(Privilege::Delete, tenant).then_some(streams)
}

/// A filter may contain the secret that it deletes, so only those who could have sent it see it.
fn shown_query(request: &DeleteRequest, deletable: Option<&StreamFilter>) -> String {
    let is_shown = |log: &LogExpr| {
        request.query != SPENT_QUERY && deletable.is_some_and(|streams| streams.contains(&log.selector))
    };
    let Some(mut log) = parse_any_log(&request.query).ok().filter(is_shown) else { return HIDDEN.to_owned() };

    if let Ok(Some(lines)) = LineSet::of_query(&log) {
        log.stages.clear();
        format!("{log} [lines: {}]", lines.count())
    } else if formats::are_used_by(&log.stages) {
        log.stages.clear();
        format!("{log} {HIDDEN}")
    } else {
        request.query.clone()
    }
}

fn request_json(service: &Service, request: &DeleteRequest, query: &str) -> Value {
    // The disk of a forgotten node still has the lines.
    let mut forgotten = service.cluster.iter().flat_map(|cluster| cluster.forgotten());
    let is_everywhere = forgotten.all(|node| request.confirmed_at(node.as_str()).is_some());
    let status = match (service.deletes.status(request), service.deletes.cluster_progress(request)) {
        (Status::Processed, _) if is_everywhere => "processed".to_owned(),
        (Status::Received, 0) => "received".to_owned(),
        // The replaced packs still have the lines.
        (_, percent) => format!("{}% Complete", percent.min(99)),
    };
    json!({
        "request_id": request.id,
        "start_time": seconds(request.start),
        "end_time": seconds(request.end),
        "query": query,
        "status": status,
        "created_at": seconds(request.created_at),
        "user_id": request.tenant,
    })
}

/// Converts nanoseconds to seconds, with a millisecond fraction unless it is zero.
fn seconds(ns: i64) -> Value {
    let ms = ns.div_euclid(1_000_000);
    if ms % 1000 == 0 { json!(ms / 1000) } else { json!(ms as f64 / 1000.0) }
}

/// `DELETE`: cancels a delete request.
pub async fn cancel(
    State(service): State<Service>,
    tenants: Tenants,
    UrlParams(params): UrlParams,
) -> Result<StatusCode, ApiError> {
    let tenant = tenant(&service, &tenants)?;
    let id = params.get("request_id").unwrap_or_default();
    let force = params.get("force") == Some("true");
    if service.deletes.find(&tenant, id).is_some_and(|request| !is_accessible(&request)) {
        return Err(DeleteError::Unknown.into());
    }
    service.deletes.cancel(&tenant, id, force).await?;

    if let Some(replication) = &service.replication
        && !replication.send_cancellation(&tenant, id).await
    {
        let text = "fewer than half of the nodes have stored the cancellation; the others may delete the lines unless they \
                        reach this node before the cancel period ends\n";
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use grapevine_access::hash::{of_token, token_text};
    use grapevine_ingest::deletes::line_set::LINES_MAX;
    use serde_json::json;

    use crate::testbed::{SECOND, Testbed, with_params};

    const PATH: &str = "/loki/api/v1/delete";
    const NOW: i64 = 1_700_000_000 * SECOND;
    const EPOCH: &str = "0000000000";
    const DAY: i64 = 24 * 3600 * SECOND;

    async fn delete(bed: &Testbed, params: &[(&str, &str)]) -> (StatusCode, String) {
        bed.call("POST", &with_params(PATH, params), None).await
    }

    /// A node with two streams whose lines are in a pack, in sealed blocks and in open blocks.
    async fn bed(flags: &[(&str, &str)]) -> Testbed {
        let bed = Testbed::new(NOW, flags).await;
        for round in 0..3 {
            let at = NOW - (30 - round) * SECOND;
            bed.push(&[
                (&[("app", "a")], at, format!("keep {round}"), Vec::new()),
                (&[("app", "a")], at + 1, format!("secret {round}"), Vec::new()),
                (&[("app", "b")], at, format!("secret b{round}"), Vec::new()),
            ])
            .await;
            match round {
                0 => bed.flush().await,
                1 => bed.seal(),
                _ => {}
            }
        }
        bed
    }

    async fn all(bed: &Testbed) -> Vec<String> {
        bed.lines(r#"{app=~".+"}"#, NOW - DAY, NOW + DAY).await
    }

    const LEFT: [&str; 6] = ["keep 0", "secret b0", "keep 1", "secret b1", "keep 2", "secret b2"];

    #[tokio::test]
    async fn deleted_lines_are_hidden_at_once_and_after_a_restart() {
        let bed = bed(&[]).await;
        assert_eq!(all(&bed).await.len(), 9);
        let request = [("query", r#"{app="a"} |= "secret""#), ("start", EPOCH)];
        assert_eq!(delete(&bed, &request).await.0, StatusCode::NO_CONTENT);
        assert_eq!(all(&bed).await, LEFT);
        let bed = bed.restart().await;
        assert_eq!(all(&bed).await, LEFT);
        bed.flush().await;
        assert_eq!(all(&bed).await, LEFT);
    }

    #[tokio::test]
    async fn a_selector_with_only_empty_values_deletes_only_with_a_filter() {
        let bed = bed(&[]).await;
        for query in [r#"{host=""}"#, r#"{host=~"", job=""}"#] {
            assert_eq!(delete(&bed, &[("query", query), ("start", EPOCH)]).await.0, StatusCode::BAD_REQUEST);
        }
        assert_eq!(all(&bed).await.len(), 9);

        delete(&bed, &[("query", r#"{host=""} |= "secret""#), ("start", EPOCH)]).await;
        assert_eq!(all(&bed).await, ["keep 0", "keep 1", "keep 2"]);
    }

    #[tokio::test]
    async fn a_search_deletes_only_the_lines_that_it_matches_at_that_time() {
        let bed = bed(&[]).await;
        let late = |app, at: i64, text: &str, trace: &str| {
            (app, NOW - at * SECOND, text.to_owned(), vec![("trace".to_owned(), trace.to_owned())])
        };
        let (a, b): (&[_], &[_]) = (&[("app", "a")], &[("app", "b")]);
        bed.push(&[late(a, 20, "twin", "secret"), late(a, 20, "twin", "other")]).await;

        let search =
            [("query", r#"{app=~".+"} | __search__="app=a (secret OR trace=secret)""#), ("start", EPOCH)];
        assert_eq!(delete(&bed, &search).await, (StatusCode::NO_CONTENT, String::new()));
        bed.push(&[late(a, 19, "secret late", "x"), late(b, 18, "twin", "secret")]).await;

        let expected = [&LEFT[..], &["twin", "secret late", "twin"]].concat();
        assert_eq!(all(&bed).await, expected);
        assert_eq!(bed.get(PATH, &[]).await[0]["query"], r#"{app=~".+"} [lines: 4]"#);
        assert_eq!(all(&bed.restart().await).await, expected);
    }

    #[tokio::test]
    async fn a_search_with_more_lines_than_a_request_can_list_deletes_all_of_them() {
        let bed = bed(&[]).await;
        let line =
            |n: usize| (&[("app", "a")][..], NOW - SECOND - n as i64, format!("secret {n}"), Vec::new());
        bed.push(&Vec::from_iter((0..LINES_MAX).map(line))).await;

        delete(&bed, &[("query", r#"{app=~".+"} | __search__="app=a secret""#), ("start", EPOCH)]).await;

        assert_eq!(all(&bed).await, LEFT);
        assert_eq!(bed.get(PATH, &[]).await[0]["query"], r#"{app=~".+"} [hidden]"#);
    }

    #[tokio::test]
    async fn only_users_who_may_delete_its_streams_see_the_query_of_a_request() {
        let dir = tempfile::tempdir().unwrap();
        let user = |name: &str, permissions: &str| {
            let token = token_text(&of_token(name));
            format!("[users.{name}]\ntoken = '{token}'\ntenants = ['fake']\npermissions = [{permissions}]\n")
        };
        let path = dir.path().join("users.toml");
        std::fs::write(&path, user("reader", "'read', 'audit'") + &user("deleter", "'read', 'delete'"))
            .unwrap();
        let bed = Testbed::new(NOW, &[("http.users", path.to_str().unwrap())]).await;
        let call = async |name: &str, method: &str, target: &str| {
            bed.call_with(method, target, &[("Authorization", &format!("Bearer {name}"))], None).await.1
        };

        let request = [("query", r#"{app="a"} |= "Tr0ub4dor""#), ("start", EPOCH)];
        assert_eq!(call("deleter", "POST", &with_params(PATH, &request)).await, "");

        assert!(call("deleter", "GET", PATH).await.contains("Tr0ub4dor"));
        assert!(call("reader", "GET", PATH).await.contains(r#""query":"[hidden]""#));
    }

    #[tokio::test]
    async fn labels_series_and_volumes_hide_a_stream_where_all_its_lines_are_deleted() {
        let bed = bed(&[]).await;
        let seconds = |ago: i64| (NOW / SECOND - ago).to_string();
        let lists_a = async |from: i64| {
            let (start, all) = (seconds(from), r#"{app=~".+"}"#);
            let mut found = Vec::new();
            for (route, name) in [("label/app/values", "x"), ("series", "match[]"), ("index/volume", "query")]
            {
                let params = [(name, all), ("start", &start), ("end", &seconds(0))];
                let body = bed.get(&format!("/loki/api/v1/{route}"), &params).await.to_string();
                assert!(body.contains(r#""b""#), "{body}");
                found.push(body.contains(r#""a""#));
            }
            found
        };

        delete(&bed, &[("query", r#"{app="a"} |= "secret""#), ("start", EPOCH)]).await;
        assert_eq!(lists_a(60).await, [true; 3]);
        delete(&bed, &[("query", r#"{app="a"}"#), ("start", &seconds(29))]).await;
        assert_eq!((lists_a(60).await, lists_a(29).await), (vec![true; 3], vec![false; 3]));
        delete(&bed, &[("query", r#"{app="a"}"#), ("start", EPOCH), ("end", &seconds(29))]).await;
        assert_eq!(lists_a(60).await, [false; 3]);
    }

    #[tokio::test]
    async fn metric_queries_do_not_count_deleted_lines() {
        let bed = bed(&[]).await;
        delete(&bed, &[("query", r#"{app="a"} |= "secret""#), ("start", EPOCH)]).await;
        for (query, expected) in [
            (r#"sum(count_over_time({app="a"}[1h]))"#, "3"),
            (r#"sum(count_over_time({app=~".+"} |= "secret"[1h]))"#, "3"),
            (r#"sum(bytes_over_time({app="a"}[1h]))"#, "18"),
        ] {
            let found = bed.get("/loki/api/v1/query", &[("query", query)]).await;
            assert_eq!(found["data"]["result"][0]["value"][1], expected, "{query}");
        }
    }

    #[tokio::test]
    async fn a_delete_request_includes_its_start_and_end() {
        let bed = bed(&[]).await;
        let (start, end) = ((NOW / SECOND - 29).to_string(), (NOW / SECOND - 28).to_string());
        delete(&bed, &[("query", r#"{app="a"}"#), ("start", &start), ("end", &end)]).await;
        assert_eq!(
            all(&bed).await,
            ["keep 0", "secret b0", "secret 0", "secret b1", "secret b2", "secret 2"]
        );
    }

    #[tokio::test]
    async fn a_cancelled_request_shows_its_lines_again() {
        let bed = bed(&[]).await;
        delete(&bed, &[("query", r#"{app="a"}"#), ("start", EPOCH)]).await;
        let list = bed.get(PATH, &[]).await;
        let id = list[0]["request_id"].as_str().unwrap().to_owned();
        let expected = json!([{
            "request_id": id, "start_time": 0, "end_time": NOW / SECOND, "query": r#"{app="a"}"#,
            "status": "received", "created_at": NOW / SECOND, "user_id": "fake",
        }]);
        assert_eq!(list, expected);
        let cancel = |params: Vec<(&'static str, String)>| {
            let pairs: Vec<(&str, &str)> = params.iter().map(|(n, v)| (*n, v.as_str())).collect();
            with_params(PATH, &pairs)
        };
        let unknown = bed.call("DELETE", &cancel(vec![("request_id", "nope".into())]), None).await;
        assert_eq!(unknown, (StatusCode::NOT_FOUND, "could not find delete request with given id\n".into()));
        bed.set_clock(NOW + DAY + SECOND);
        let (late, _) = bed.call("DELETE", &cancel(vec![("request_id", id.clone())]), None).await;
        assert_eq!(late, StatusCode::BAD_REQUEST);
        let forced = cancel(vec![("request_id", id), ("force", "true".into())]);
        assert_eq!(bed.call("DELETE", &forced, None).await.0, StatusCode::NO_CONTENT);
        assert_eq!(all(&bed).await.len(), 9);
        assert_eq!(bed.get(PATH, &[]).await, json!([]));
    }

    #[tokio::test]
    async fn invalid_delete_requests_get_lokis_error_messages() {
        let bed = bed(&[]).await;
        let query = ("query", r#"{app="a"}"#);
        for (params, text) in [
            (vec![("start", EPOCH)], "query not set"),
            (vec![query], "start time not set"),
            (vec![query, ("start", "x")], "invalid start time: require unix seconds or RFC3339 format"),
            (vec![query, ("start", EPOCH), ("end", "1700000001")], "deletes in the future are not allowed"),
            (vec![query, ("start", "9")], "invalid start time: require unix seconds or RFC3339 format"),
            (
                vec![query, ("start", "1600000000000")],
                "invalid start time: require unix seconds or RFC3339 format",
            ),
            (
                vec![query, ("start", EPOCH), ("end", "8")],
                "invalid end time: require unix seconds or RFC3339 format",
            ),
            (
                vec![query, ("start", "1600000009"), ("end", "1600000009")],
                "start time can't be greater than or equal to end time",
            ),
            (vec![("query", "{"), ("start", "x")], "invalid query expression"),
            (vec![("query", r#"sum(rate({a="b"}[1m]))"#), ("start", EPOCH)], "invalid query expression"),
        ] {
            assert_eq!(delete(&bed, &params).await, (StatusCode::BAD_REQUEST, format!("{text}\n")));
        }
    }

    #[tokio::test]
    async fn max_interval_is_validated_only_for_requests_with_a_line_filter() {
        let bed = bed(&[]).await;
        let range = [("start", "1600000000"), ("end", "1600003600")];
        let ask = async |query: &'static str, interval: &'static str| {
            let params = [&range[..], &[("query", query), ("max_interval", interval)]].concat();
            let (status, text) = delete(&bed, &params).await;
            (status.as_u16(), text)
        };
        const ALL: &str = r#"{app="none"}"#;
        const FILTERED: &str = r#"{app="none"} |= "x""#;
        let bad = |text: &str| (400, format!("{text}\n"));
        let units = bad("invalid max_interval: valid time units are 's', 'm', 'h'");
        assert_eq!(ask(ALL, "1x").await, (204, String::new()));
        assert_eq!(ask(r#"{app="none"} |= """#, "1x").await, (204, String::new()));
        assert_eq!(ask(FILTERED, "1h").await, (204, String::new()));
        assert_eq!(ask(FILTERED, "1x").await, units);
        assert_eq!(ask(FILTERED, "1ms").await, units);
        assert_eq!(ask(r#"{app="none"} | a="b""#, "1x").await, units);
        let too_long = "max_interval can't be greater than the interval to be deleted (1h0m0s)";
        assert_eq!(ask(FILTERED, "2h").await, bad(too_long));
        assert_eq!(ask(FILTERED, "25h").await, bad("max_interval can't be greater than 24h0m0s"));
        let params = [("query", FILTERED), ("start", "1600000000"), ("end", "2020-09-13T12:26:40.5Z")];
        assert_eq!(delete(&bed, &params).await, (StatusCode::NO_CONTENT, String::new()));
    }

    #[tokio::test]
    async fn a_delete_request_may_select_all_streams_or_exclude_some() {
        for (query, left) in [
            (r#"{app!="b"}"#, &["secret b0", "secret b1", "secret b2"][..]),
            (r#"{} |= "secret""#, &["keep 0", "keep 1", "keep 2"]),
            ("{}", &[]),
        ] {
            let bed = bed(&[]).await;
            assert_eq!(delete(&bed, &[("query", query), ("start", EPOCH)]).await.0, StatusCode::NO_CONTENT);
            assert_eq!(all(&bed).await, left, "{query}");
        }
    }

    #[tokio::test]
    async fn a_tenant_with_deletion_disabled_gets_an_error() {
        let bed = bed(&[("limits.deletion_mode", "disabled")]).await;
        let (status, text) = delete(&bed, &[("query", r#"{app="a"}"#), ("start", EPOCH)]).await;
        assert_eq!(
            (status, text.as_str()),
            (StatusCode::FORBIDDEN, "deletion is not available for this tenant\n")
        );
    }
}
