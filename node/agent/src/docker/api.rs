//! The requests that the agent makes to a Docker daemon.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde_json::Value;

use crate::config::Docker;
use crate::response::{self, JsonLines};
use crate::send::push::with_tls;

/// Timeout of a request that is not a stream, and of the headers of one that is.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// The daemon does not know the container.
#[derive(Debug, thiserror::Error)]
#[error("the daemon responded with 404: {0}")]
pub(super) struct NotFound(String);

/// A client of one daemon. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Api {
    client: Client,
    base: String,
}

impl Api {
    pub(super) fn new(config: &Docker) -> Result<Api> {
        let builder = with_tls(Client::builder().connect_timeout(TIMEOUT), &config.tls)?;
        let host = config.host.as_str();
        if let Some(path) = host.strip_prefix("unix://") {
            return Ok(Api { client: builder.unix_socket(path).build()?, base: "http://docker".into() });
        }
        let Some((scheme, address)) = host.split_once("://") else {
            bail!("invalid daemon address `{host}`; expected unix:///var/run/docker.sock or tcp://HOST:2375");
        };
        let scheme = match scheme {
            "https" => "https",
            "tcp" if config.tls.certificate.is_some() || config.tls.authorities.is_some() => "https",
            "tcp" | "http" => "http",
            _ => bail!(
                "unsupported scheme `{scheme}` in `{host}`; expected unix://, tcp://, http:// or https://"
            ),
        };
        Ok(Api { client: builder.build()?, base: format!("{scheme}://{}", address.trim_end_matches('/')) })
    }

    /// All containers that pass the filters, stopped ones included.
    pub(super) async fn containers(&self, filters: &[(String, Vec<String>)]) -> Result<Vec<Value>> {
        let mut merged: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
        for (name, values) in filters {
            merged.entry(name).or_default().extend(values);
        }
        let filters = serde_json::to_string(&merged)?;
        match self.json("/containers/json", &[("all", "1"), ("filters", &filters)]).await? {
            Value::Array(containers) => Ok(containers),
            Value::Null => Ok(Vec::new()),
            _ => bail!("the list of containers is not a JSON array"),
        }
    }

    pub(super) async fn networks(&self) -> Result<Value> {
        self.json("/networks", &[]).await
    }

    pub(super) async fn inspect(&self, id: &str) -> Result<Value> {
        self.json(&format!("/containers/{id}/json"), &[]).await
    }

    /// The log of a container from a time on. It ends when the container stops.
    pub(super) async fn log(&self, id: &str, since: &str) -> Result<Response> {
        let parameters =
            [("follow", "1"), ("stdout", "1"), ("stderr", "1"), ("timestamps", "1"), ("since", since)];
        // Some daemons send the headers only with the first line, so there is no timeout.
        send(self.get(&format!("/containers/{id}/logs"), &parameters)).await
    }

    /// An event for each container that starts.
    pub(super) async fn starts(&self) -> Result<JsonLines> {
        let filters = r#"{"type":["container"],"event":["start"]}"#;
        Ok(JsonLines::new(send(self.get("/events", &[("filters", filters)])).await?))
    }

    async fn json(&self, path: &str, parameters: &[(&str, &str)]) -> Result<Value> {
        let response = send(self.get(path, parameters).timeout(TIMEOUT)).await;
        response::json(response.with_context(|| format!("GET {path}"))?).await
    }

    fn get(&self, path: &str, parameters: &[(&str, &str)]) -> RequestBuilder {
        self.client.get(format!("{}{path}", self.base)).query(parameters)
    }
}

async fn send(request: RequestBuilder) -> Result<Response> {
    let response = request.send().await?;
    match response.status() {
        status if status.is_success() => Ok(response),
        StatusCode::NOT_FOUND => Err(NotFound(response::excerpt(response).await).into()),
        status => bail!("the daemon responded with {status}: {}", response::excerpt(response).await),
    }
}
