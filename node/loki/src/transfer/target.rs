//! The requests that an import sends to the node, and their retries.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use grapevine_storage::chunk_store::{Backoff, BackoffPolicy};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::limits::Limits;
use crate::format::key::MILLISECOND;
use crate::report::{Failure, Reporter};

/// Retries outlast a restart of the node, including the replay of its WAL.
const RETRIES: BackoffPolicy = BackoffPolicy {
    first: Duration::from_millis(100),
    longest: Duration::from_secs(5),
    give_up_after: Duration::from_secs(600),
};
/// How long one attempt may take. It is above the node's default `query_timeout`.
const TIMEOUT: Duration = Duration::from_secs(120);
/// Retries are reported after this time, because short waits for a rate limit are normal.
const QUIET_RETRIES: Duration = Duration::from_secs(3);
/// How much of a response is quoted in a message.
const QUOTED_BYTES_MAX: usize = 400;
const LIMITS_PATH: &str = "/loki/api/v1/drilldown-limits";

/// An HTTP request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The value of `X-Scope-OrgID`.
    pub tenant: String,
    /// The path with its parameters.
    pub path: String,
    /// The content type and body of a POST request. Without them, the method is GET.
    pub body: Option<(&'static str, Bytes)>,
}

/// An HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body.
    pub text: String,
}

impl Response {
    pub(super) fn describe(&self) -> String {
        let line = self.text.lines().next().unwrap_or_default().trim_end_matches(',');
        format!("the node returned {}: {}", self.status, &line[..line.floor_char_boundary(QUOTED_BYTES_MAX)])
    }
}

/// Sends requests to the node.
#[async_trait]
pub trait Transport: Debug + Send + Sync {
    /// Makes one attempt. The error says why there was no response.
    async fn send(&self, request: Request) -> Result<Response, String>;
}

/// One tenant of the node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Target {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) tenant: String,
    pub(super) reporter: Reporter,
}

impl Target {
    /// Whether the node ignores tenants, in which case it accepts even an invalid name.
    pub(super) async fn is_single_tenant(&self) -> Result<bool> {
        let probe = Target { tenant: "..".to_owned(), ..self.clone() };
        Ok(probe.send(LIMITS_PATH, None).await?.status == 200)
    }

    /// Reads the tenant's limits. It does not retry, so that a wrong address fails at once.
    pub(super) async fn limits(&self) -> Result<Limits> {
        let response = self.attempt(LIMITS_PATH, None).await.map_err(Failure::Unreachable)?;
        let failed = |advice: &str| {
            format!("cannot read the limits of tenant `{}`: {}{advice}", self.tenant, response.describe())
        };
        Ok(match response.status {
            401 | 403 => Err(Failure::Rejected(failed(
                "; use --username or --bearer-token for a user with the `read` and `write` permissions",
            ))),
            502..=504 => Err(Failure::Unreachable(failed(""))),
            _ => Limits::parse(&response.text)
                .ok_or_else(|| Failure::Rejected(failed("; check that --addr is a Grapevine node"))),
        }?)
    }

    /// Pushes a batch. Returns the response if the node rejected some of its entries.
    pub(super) async fn push(&self, body: Bytes) -> Result<Option<Response>> {
        let response = self.send("/loki/api/v1/push", Some(("application/x-protobuf", body))).await?;
        match response.status {
            204 => Ok(None),
            400 | 413 => Ok(Some(response)),
            _ => bail!(Failure::Rejected(format!(
                "cannot push to tenant `{}`: {}",
                self.tenant,
                response.describe()
            ))),
        }
    }

    /// Counts the entries of a selector in an inclusive time range.
    pub(super) async fn count(&self, selector: &str, (first, last): (i64, i64)) -> Result<u64> {
        // A range has whole milliseconds and excludes its start. Ending one nanosecond early keeps it within the day.
        let (start, end) = (first.div_euclid(MILLISECOND), last.div_euclid(MILLISECOND) + 1);
        let query = encode(&format!("sum(count_over_time({selector}[{}ms]))", end - start));
        let path = format!("/loki/api/v1/query?query={query}&time={}", end.saturating_mul(MILLISECOND) - 1);
        let response = self.send(&path, None).await?;
        parse_count(&response.text).with_context(|| response.describe())
    }

    /// The names of the tenant's labels in an inclusive time range.
    pub(super) async fn label_names(&self, (first, last): (i64, i64)) -> Result<Vec<String>> {
        let path = format!("/loki/api/v1/labels?start={first}&end={}", last.saturating_add(MILLISECOND));
        let response = self.send(&path, None).await?;
        let body: Value = serde_json::from_str(&response.text).with_context(|| response.describe())?;
        Ok(body["data"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect())
    }

    /// Creates a rule group from its YAML, unless the node has a group of that name. Returns whether the node now has
    /// this group; if not, the reason has been reported.
    ///
    /// # Errors
    /// The node stays unavailable.
    pub async fn create_rule_group(&self, namespace: &str, name: &str, yaml: String) -> Result<bool> {
        let path = format!("/loki/api/v1/rules/{}", encode(namespace));
        let group = format!("the rule group `{name}` in `{namespace}` of tenant `{}`", self.tenant);
        let existing = self.send(&format!("{path}/{}", encode(name)), None).await?;
        if existing.status == 200 {
            if existing.text != yaml {
                self.reporter.warn(format!("the node has another version of {group}; keeping that version"));
            }
            return Ok(existing.text == yaml);
        }
        let response = self.send(&path, Some(("application/yaml", yaml.into()))).await?;
        if response.status != 202 {
            self.reporter.error(format!("cannot create {group}: {}", response.describe()));
        }
        Ok(response.status == 202)
    }

    async fn attempt(&self, path: &str, body: Option<(&'static str, Bytes)>) -> Result<Response, String> {
        let request = Request { tenant: self.tenant.clone(), path: path.to_owned(), body };
        let response = timeout(TIMEOUT, self.transport.send(request)).await;
        response
            .unwrap_or_else(|_| Err(format!("the node did not respond within {} seconds", TIMEOUT.as_secs())))
    }

    /// Sends a request until the response is final. The node deduplicates entries, so a push can be repeated.
    async fn send(&self, path: &str, body: Option<(&'static str, Bytes)>) -> Result<Response> {
        let (started, mut backoff, mut has_warned) =
            (Instant::now(), Backoff::new(RETRIES, Duration::ZERO), false);
        loop {
            let failure = match self.attempt(path, body.clone()).await {
                Err(reason) => Failure::Unreachable(reason),
                Ok(response) => match response.status {
                    429 if response.text.contains("active stream limit") => self.release_streams().await?,
                    408 | 429 | 500 => Failure::Rejected(response.describe()),
                    502..=504 => Failure::Unreachable(response.describe()),
                    _ => return Ok(response),
                },
            };
            let Some(wait) = backoff.on_failure(started.elapsed(), u64::MAX) else { bail!(failure) };
            if started.elapsed() >= QUIET_RETRIES && !std::mem::replace(&mut has_warned, true) {
                self.reporter.warn(format!(
                    "{failure}; retrying for up to {} minutes",
                    RETRIES.give_up_after.as_secs() / 60
                ));
            }
            sleep(wait).await;
        }
    }

    /// Imported streams count as active until they are flushed, which could take hours. Returns the failure to retry.
    async fn release_streams(&self) -> Result<Failure> {
        let reached =
            format!("tenant `{}` has reached the node's `limits.max_global_streams_per_user`", self.tenant);
        if let Ok(Response { status: 401 | 403, .. }) =
            self.attempt("/flush", Some(("text/plain", Bytes::new()))).await
        {
            bail!(Failure::Rejected(format!(
                "{reached}; raise it, or import with the `admin` permission so that streams can be flushed"
            )));
        }
        Ok(Failure::Rejected(reached))
    }
}

fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn parse_count(response: &str) -> Option<u64> {
    let response: Value = serde_json::from_str(response).ok()?;
    let Some(sample) = response["data"]["result"].as_array()?.first() else { return Some(0) };
    sample["value"][1].as_str()?.parse::<f64>().ok().map(|count| count as u64)
}
