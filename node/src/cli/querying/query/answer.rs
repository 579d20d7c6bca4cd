//! The response of Loki's query API.

use anyhow::{Context, Result};
use grapevine_base::policy::FINGERPRINT_HEADER;
use serde::Deserialize;
use serde_json::Value;

use crate::cli::client::Client;

/// The response to a query.
#[derive(Debug, Deserialize)]
pub(super) struct Answer {
    pub(super) data: Data,
    #[serde(default)]
    pub(super) warnings: Vec<String>,
    /// Identifies the streams that the user may read, unless that is all.
    #[serde(skip)]
    pub(super) access: Option<Vec<u8>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Data {
    pub(super) result_type: String,
    pub(super) result: Value,
    /// The query plan, if it was requested.
    #[serde(default)]
    pub(super) explain: Vec<String>,
}

/// Runs a query. Without categorized labels, lines with different metadata would be in different groups and lose their order.
pub(super) async fn query_range(
    client: &Client,
    query: &str,
    parameters: &[(&str, String)],
) -> Result<Answer> {
    let request = client
        .request(reqwest::Method::GET, "/loki/api/v1/query_range")
        .header("X-Loki-Response-Encoding-Flags", "categorize-labels")
        .query(parameters);
    let response = client.send(request, Some(query)).await?;
    let access = response.headers().get(FINGERPRINT_HEADER).map(|value| value.as_bytes().to_vec());

    let body = response.bytes().await.map_err(|error| client.unreachable(&error))?;
    let answer = serde_json::from_slice(&body).with_context(|| {
        format!(
            "unexpected response from `{}/loki/api/v1/query_range`; check that it is a Grapevine node",
            client.base()
        )
    })?;
    Ok(Answer { access, ..answer })
}
