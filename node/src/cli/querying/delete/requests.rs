//! Lists, creates and cancels delete requests through the API.

use anyhow::{Context, Result};
use grapevine_ruler::cut;
use jiff::tz::TimeZone;
use reqwest::Method;
use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::output::table::aligned;
use crate::cli::output::terminal::Destination;
use crate::cli::output::{show_time, show_time_in};

pub(super) const SECOND: i64 = 1_000_000_000;
const PATH: &str = "/loki/api/v1/delete";
/// Longer queries are shortened in the list.
const QUERY_BYTES_MAX: usize = 120;

/// A delete request. Its times are in seconds.
#[derive(Debug, Deserialize)]
struct Request {
    request_id: String,
    status: String,
    created_at: f64,
    start_time: f64,
    end_time: f64,
    query: String,
}

/// A tenant's requests in the order of their creation, and its settings.
#[derive(Debug)]
pub(super) struct Listing {
    requests: Vec<Request>,
    /// In seconds. Loki does not send it.
    pub(super) cancel_period: Option<i64>,
    pub(super) is_filter_only: bool,
}

impl Listing {
    pub(super) async fn fetch(client: &Client) -> Result<Self> {
        let response = client.send(client.request(Method::GET, PATH), None).await?;
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let cancel_period: Option<i64> =
            header("x-grapevine-cancel-period").and_then(|text| text.parse().ok());
        let is_filter_only: bool = header("x-grapevine-deletion-mode") == Some("filter-only");

        let body = response.bytes().await.context("read the response")?;
        let requests: Vec<Request> = serde_json::from_slice(&body)
            .with_context(|| format!("unexpected response from `{}{PATH}`", client.base()))?;
        Ok(Listing { requests, cancel_period, is_filter_only })
    }

    pub(super) fn table(&self, zone: &TimeZone) -> String {
        if self.requests.is_empty() {
            return "There are no delete requests.\n".to_owned();
        }

        let cells = |request: &Request| {
            let [created, from, to] = [request.created_at, request.start_time, request.end_time]
                .map(|seconds| show_second((seconds as i64).saturating_mul(SECOND), zone));

            [
                &request.request_id,
                &request.status,
                &created,
                &from,
                &to,
                &cut(&request.query, QUERY_BYTES_MAX),
            ]
            .map(|cell| Destination::Terminal.row(cell).into_owned())
        };
        let header: [String; 6] = ["ID", "STATUS", "CREATED", "FROM", "TO", "QUERY"].map(String::from);

        aligned(&Vec::from_iter([header].into_iter().chain(self.requests.iter().map(cells))))
    }
}

/// Creates a request for the lines from a start to an exclusive end, and returns its ID.
pub(super) async fn create(client: &Client, query: &str, (start, end): (i64, i64)) -> Result<String> {
    let parameters = [("query", query.to_owned()), ("start", show_time(start)), ("end", show_time(end - 1))];
    let response =
        client.send(client.request(Method::POST, PATH).query(&parameters).body(Vec::new()), None).await?;
    if let Some(id) = response.headers().get("x-grapevine-request-id").and_then(|id| id.to_str().ok()) {
        return Ok(id.to_owned());
    }

    // Loki's response has no ID.
    let unknown = "the request was created, but its ID is unknown; run `grapevine delete --list`";
    let listing: Listing = Listing::fetch(client).await.context(unknown)?;
    Ok(listing.requests.into_iter().rfind(|request| request.query == query).context(unknown)?.request_id)
}

pub(super) async fn cancel(client: &Client, id: &str) -> Result<()> {
    client.send(client.request(Method::DELETE, PATH).query(&[("request_id", id)]), None).await.map(drop)
}

pub(super) fn show_second(time: i64, zone: &TimeZone) -> String {
    show_time_in(time - time % SECOND, zone)
}
